//! The sections on stored data: data directory, acknowledgement, journal, snapshots, streams, disk space, seals,
//! archive and the capacity of the state.

use crate::error::SettingError;
use crate::values::units::{Bytes, Seconds, Unit};
use crate::values::validate;
use lockstep_core::{ASSETS_DEFAULT, Bounds, RiskBounds};
use lockstep_journal::BATCH_LENGTH_MAX;
use lockstep_journal::directory::AcknowledgementPolicy;
use lockstep_journal::storage::LANE_DEPTH_MAX;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Where the node stores its data.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DataConfig {
    /// Directory for the journal, the stream files and the admin socket.
    pub directory: PathBuf,
    /// Path of the log buffer, which holds the tail of the log; by default `/dev/shm/lockstep-<random id>.log`, new at
    /// each start. It must be on a memory file system to be fast, and survives a process crash but not a reboot. Two
    /// data directories cannot share one log buffer, so omit this key if you may run a copy of the directory on this
    /// host. The metrics file is created in the same directory.
    #[serde(default)]
    pub log_buffer: Option<PathBuf>,
}

// A remote derive, so that the journal crate does not depend on serde.
#[derive(Deserialize, Serialize)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(remote = "AcknowledgementPolicy", rename_all = "snake_case")]
enum PolicyDef {
    /// When it is on stable storage; in a cluster, on that of a quorum.
    Durable,
    /// Standalone only: when it is in the log buffer, which survives a process crash but not a power failure. The disk
    /// lags by at most 50 ms or 256 KiB, plus the write in progress.
    Local,
    /// Cluster only: when it is in the log buffers of a quorum. The disks follow shortly after.
    Replicated,
}

/// Durability of acknowledged requests.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct AcknowledgeConfig {
    /// When a request is acknowledged. In a cluster this is only the initial policy; `lockstep cluster policy` changes
    /// it.
    #[serde(with = "PolicyDef")]
    pub policy: AcknowledgementPolicy,
    /// Allow `durable` on a memory file system, for tests and demonstrations.
    pub allow_volatile: bool,
}

impl Default for AcknowledgeConfig {
    fn default() -> Self {
        Self { policy: AcknowledgementPolicy::Durable, allow_volatile: false }
    }
}

/// Segments, log buffer and batches.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct JournalConfig {
    /// Data size of a segment file; a power of two, at least 1MiB.
    #[serde(with = "Bytes")]
    pub segment_bytes: u64,
    /// Size of the log buffer; a power of two, at least 1MiB. If its file system is too small
    /// (Docker provides 64MiB), the node halves the size until it fits, down to four batches, and reports that.
    #[serde(with = "Bytes")]
    pub log_buffer_bytes: u64,
    /// A batch is closed at this number of records, 1 to 65,536, even if more input is waiting. A batch is applied
    /// without interruption, and 512 orders take about 1 ms.
    pub batch_records_max: u32,
    /// A batch is also closed at this size. At least 8KiB; with its header, at most a quarter of the log buffer and of
    /// a segment.
    #[serde(with = "Bytes")]
    pub batch_bytes_max: u32,
    /// Number of concurrent journal writes, 1 to 4. More than 1 helps only if batches arrive faster than the disk can
    /// write them.
    pub writes_in_flight: u32,
    /// Read rate of the scrub, the background task that verifies segments, snapshots and stream files. 0 disables the
    /// scrub; damage is then found and repaired only when the node needs the data.
    #[serde(with = "Bytes")]
    pub scrub_bytes_per_second: u64,
    /// Interval between the starts of two scrubs of all files. A scrub that takes longer delays the next one. The first
    /// scrub begins when the node starts.
    #[serde(rename = "scrub_every", with = "Seconds")]
    pub scrub_every_seconds: u64,
}

impl Default for JournalConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            log_buffer_bytes: 64 << 20,
            batch_records_max: 512,
            batch_bytes_max: 256 << 10,
            writes_in_flight: 1,
            scrub_bytes_per_second: 1 << 20,
            scrub_every_seconds: 3_600,
        }
    }
}

/// Snapshot schedule and retention. A snapshot is taken after each day roll, and on request. Set `every` or
/// `every_records` for more.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SnapshotConfig {
    /// Take a snapshot after this many records. 0 disables this trigger.
    pub every_records: u64,
    /// Take a snapshot after this time if the log has grown. 0s disables this trigger.
    #[serde(rename = "every", with = "Seconds")]
    pub every_seconds: u64,
    /// Number of most recent snapshots to retain. Older ones are removed, after being archived if there is an
    /// archive.
    pub keep: u32,
    /// Snapshots younger than this are retained.
    #[serde(rename = "keep_for", with = "Seconds")]
    pub keep_seconds: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self { every_records: 0, every_seconds: 0, keep: 3, keep_seconds: 0 }
    }
}

/// Free-space thresholds. If the journal and the stream files are on different file systems, the one with less free
/// space counts.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct DiskConfig {
    /// Below this free space, a warning is logged every hour. By default, 16 segments.
    #[serde(with = "Bytes")]
    pub warn_bytes: Option<u64>,
    /// The warning is also logged if the free space will last fewer days than this at the rate of the last 24 hours.
    pub warn_days: u32,
    /// Below this free space, new orders are rejected and cancels are still accepted, until the free space is back at
    /// 1.5 times this threshold. By default, 2 segments; 0 disables it.
    #[serde(with = "Bytes")]
    pub cancel_only_bytes: Option<u64>,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self { warn_bytes: None, warn_days: 7, cancel_only_bytes: None }
    }
}

/// Retention of outbound streams, from which clients can replay earlier trading days. The same limits apply separately
/// to the stored market data.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct StreamsConfig {
    /// Number of trading days before the current one whose streams are retained. A date that was reopened counts as one
    /// day.
    pub keep_days: u32,
    /// If the stream files exceed this total size, the oldest days are removed early. 0 disables the limit.
    #[serde(with = "Bytes")]
    pub keep_bytes: u64,
    /// Maximum number of connections that replay earlier days at the same time, 1 to 4096.
    pub readers_max: u32,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self { keep_days: 7, keep_bytes: 0, readers_max: 64 }
    }
}

/// Seals: a chain of hashes over the segments and snapshots, which makes later changes to those files detectable.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SealConfig {
    /// Seal each finished segment and each snapshot.
    pub enabled: bool,
    /// File whose whole content, at least 16 bytes, is the key of the seals. Keep a copy elsewhere. Without a key,
    /// anyone who can change the files can also compute new seals, so only seals that you have copied elsewhere prove
    /// anything.
    pub key_file: Option<PathBuf>,
}

/// Archiving of segments and snapshots that the node no longer needs.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ArchiveConfig {
    /// Directory for compressed copies of the files that are removed from the journal. If the key is absent, a venue
    /// that never closes uses `archive` in the data directory. A venue that closes then has no archive and retains the
    /// whole log, which grows until the disk is full.
    pub directory: Option<PathBuf>,
    /// Continuous backup: also archive the live part of the journal, half a second after it is committed, so that a
    /// venue can be restored from the archive alone ([backup.md](../how-to/backup.md)).
    pub continuous: bool,
    /// Number of trading days to keep in the archive. Older files are deleted, but only when they are also at least
    /// this many times 24 hours old. With 0, nothing is ever deleted.
    pub keep_days: u32,
}

/// Sizes of the state's tables. An order that would exceed one is rejected. The values are stored in the log. They can
/// be raised while the venue trades, but never lowered ([operations.md](../reference/operations.md#capacities)).
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct CapacityConfig {
    /// Open orders of all sessions. A quarter of them can be iceberg, stop or pegged orders.
    pub open_orders_max: u32,
    /// Number of instruments. Retired and unsettled instruments count until they are deleted. An instrument's id may be
    /// higher than this number.
    pub instruments_max: u32,
    /// Highest session id; at most 16,777,215. Each API key is a session.
    pub sessions_max: u32,
    /// Highest firm id; at most 65,535.
    pub firms_max: u32,
    /// Price levels of all order books.
    pub price_levels_max: u32,
    /// Tracked positions (pairs of firm and instrument), 128 to 256 bytes each. At the limit, orders for further pairs
    /// are rejected. By default `firms_max` × `instruments_max`, at most 1,048,576; 32 MiB with their defaults.
    /// 0 disables positions and position limits, which saves up to 330 instructions per order.
    pub positions_max: Option<u32>,
    /// Number of the day's most recent trades that can be broken, 80 bytes each in memory and 70 in a snapshot. Older
    /// trades can no longer be broken. With 0, no trade can be broken.
    pub trades_max: u32,
    /// Market-maker protections of all sessions.
    pub protections_max: u32,
    /// Assets of funded instruments, including deleted ones; 256 to 4,096. More than 256 can prevent a rollback
    /// (docs/reference/corrections.md).
    pub assets_max: u32,
}

impl Default for CapacityConfig {
    fn default() -> Self {
        Self {
            open_orders_max: 1 << 20,
            instruments_max: 1024,
            sessions_max: 1024,
            firms_max: 256,
            price_levels_max: 1 << 18,
            positions_max: None,
            trades_max: 1 << 18,
            protections_max: 4096,
            assets_max: ASSETS_DEFAULT,
        }
    }
}

impl JournalConfig {
    /// The smallest usable log buffer, which holds four batches.
    pub fn log_buffer_bytes_min(&self) -> u64 {
        let batch = lockstep_journal::batch_length(u64::from(self.batch_bytes_max));
        let least = (4 * batch).next_power_of_two();
        least.max(lockstep_journal::RING_LENGTH_MIN)
    }

    pub(crate) fn check(&self) -> Result<(), SettingError> {
        validate::power_of_two("journal.segment_bytes", self.segment_bytes, 1 << 20)?;
        validate::power_of_two("journal.log_buffer_bytes", self.log_buffer_bytes, 1 << 20)?;
        validate::range("journal.writes_in_flight", self.writes_in_flight, 1..=LANE_DEPTH_MAX as u32)?;
        if self.scrub_every_seconds == 0 {
            return Err(SettingError::ScrubIntervalZero);
        }
        let batch = u64::from(self.batch_bytes_max);
        // Includes the header: a payload of exactly a quarter of the log buffer does not fit.
        let length = lockstep_journal::batch_length(batch);
        if batch < 8 << 10
            || length > BATCH_LENGTH_MAX
            || length * 4 > self.log_buffer_bytes
            || length * 4 > self.segment_bytes
        {
            let [batch, max] = [batch, BATCH_LENGTH_MAX].map(Bytes::format);
            return Err(SettingError::BatchSize { batch, max });
        }
        validate::range("journal.batch_records_max", self.batch_records_max, 1..=65_536)
    }
}

impl StreamsConfig {
    pub(crate) fn check(&self) -> Result<(), SettingError> {
        validate::range("streams.readers_max", self.readers_max, 1..=4096)
    }
}

impl CapacityConfig {
    /// A full position table rejects orders, so the default covers every firm in every instrument, up to 128 MiB.
    pub fn positions_max(&self) -> u32 {
        let pairs = self.firms_max.saturating_mul(self.instruments_max);
        self.positions_max.unwrap_or(pairs.min(1 << 20))
    }

    /// The limits as the state machine has them.
    pub fn bounds(&self) -> (Bounds, RiskBounds) {
        let bounds = Bounds {
            open_orders_max: self.open_orders_max,
            instruments_max: self.instruments_max,
            sessions_max: self.sessions_max,
            firms_max: self.firms_max,
            price_levels_max: self.price_levels_max,
        };
        let risk = RiskBounds {
            positions_max: self.positions_max(),
            trades_max: self.trades_max,
            protections_max: self.protections_max,
            assets_max: self.assets_max,
        };
        (bounds, risk)
    }

    pub(crate) fn check(&self) -> Result<(), SettingError> {
        let (bounds, risk) = self.bounds();
        for (key, value, max) in bounds.rows() {
            validate::range(&format!("capacity.{key}"), value, 1..=max)?;
        }
        // The minimum of each risk capacity is its value in `RiskBounds::default`.
        for ((key, value, max), (_, min, _)) in risk.rows().into_iter().zip(RiskBounds::default().rows()) {
            validate::range(&format!("capacity.{key}"), value, min..=max)?;
        }
        Ok(())
    }
}
