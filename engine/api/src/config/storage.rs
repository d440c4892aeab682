//! The sections about stored data: data folder, acknowledgement, journal, snapshots, seals and archive; and the log's
//! bounds.

use super::check::power_of_two;
use super::written::{self, Notation};
use lockstep_journal::storage::LANE_DEPTH_MAX;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct DataConfig {
    /// Folder of journal, stream files and counters. Relative paths begin at the folder of the configuration file.
    pub directory: PathBuf,
    /// Path of the log buffer. By default a file with a random name in /dev/shm, which is new at each start.
    #[serde(default)]
    pub log_buffer: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum AcknowledgePolicy {
    /// A message is acknowledged when it is on stable storage.
    Durable,
    /// A message is acknowledged when it is in this machine's log buffer; the disk follows soon after. This survives
    /// the end of the process, not of the machine.
    Local,
    /// In the log buffers of a majority of the group; their disks follow right behind.
    Replicated,
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeConfig {
    pub policy: AcknowledgePolicy,
    /// Allows `durable` on a file system in memory, for tests and demonstrations.
    #[serde(default)]
    pub allow_volatile: bool,
}

impl Default for AcknowledgeConfig {
    fn default() -> Self {
        Self {
            policy: AcknowledgePolicy::Durable,
            allow_volatile: false,
        }
    }
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields, default)]
pub struct JournalConfig {
    /// Data bytes of a segment file; a power of two.
    pub segment_bytes: u64,
    /// Bytes of the log buffer; a power of two, at most a segment.
    pub log_buffer_bytes: u64,
    /// A batch is closed at this number of records or bytes, even if more input is waiting.
    pub batch_records_max: u32,
    pub batch_bytes_max: u32,
    /// Number of journal writes that may be in progress together, 1 to 4.
    pub writes_in_flight: u32,
}

impl Default for JournalConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            log_buffer_bytes: 64 << 20,
            batch_records_max: 4096,
            batch_bytes_max: 256 << 10,
            writes_in_flight: 1,
        }
    }
}

/// When the agent `snapshot` takes snapshots. Without either interval it takes them only on request.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct SnapshotConfig {
    /// A snapshot after this number of records; 0 = no limit by records.
    pub every_records: u64,
    /// A snapshot after this time, if anything happened; 0 = no limit by time.
    #[serde(rename = "every", with = "written::Seconds")]
    pub every_seconds: u64,
    /// Number of the newest snapshots that are never removed.
    pub keep: u32,
    /// Snapshots younger than this are never removed.
    #[serde(rename = "keep_for", with = "written::Seconds")]
    pub keep_seconds: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            every_records: 0,
            every_seconds: 0,
            keep: 3,
            keep_seconds: 0,
        }
    }
}

/// Limits for free space on the disks of journal and streams. Defaults follow from `journal.segment_bytes`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct DiskConfig {
    /// Below this number of free bytes a warning is logged; by default 16 segments.
    pub warn_bytes: Option<u64>,
    /// If the free space will last for fewer days than this at the rate of the last 24 hours, a warning is logged.
    pub warn_days: u32,
    /// Below this number of free bytes new orders are refused, and cancels still work; by default two segments, 0 =
    /// never.
    pub cancel_only_bytes: Option<u64>,
}

impl Default for DiskConfig {
    fn default() -> Self {
        Self {
            warn_bytes: None,
            warn_days: 7,
            cancel_only_bytes: None,
        }
    }
}

/// How long outbound streams are kept, so that clients can ask for earlier trading days.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct StreamsConfig {
    /// Number of trading days before the current one whose streams are kept.
    pub keep_days: u32,
    /// If all streams together are larger than this, the oldest days are removed earlier; 0 = no limit.
    pub keep_bytes: u64,
    /// Number of connections that may read earlier days at the same time.
    pub readers_max: u32,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            keep_days: 7,
            keep_bytes: 0,
            readers_max: 64,
        }
    }
}

/// Seals, which prove that segments and snapshots were not changed.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct SealConfig {
    pub enabled: bool,
    /// File with the key: 16 bytes or more, all of which are used. Without a key, a seal proves only what was exported.
    pub key_file: Option<PathBuf>,
}

/// Where segments and snapshots are moved when the node does not need them any more. Without a folder they stay in the
/// journal.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct ArchiveConfig {
    pub directory: Option<PathBuf>,
    /// The archive also gets what the journal still needs, so that a venue can start from it alone.
    pub live: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct BoundsConfig {
    pub open_orders_max: u32,
    pub instruments_max: u32,
    pub sessions_max: u32,
    pub firms_max: u32,
    pub price_levels_max: u32,
    /// Number of positions of firms in instruments; 0 = positions are not kept and cannot be limited. The default
    /// is in [`Self::positions_max`].
    pub positions_max: Option<u32>,
    /// Number of the day's latest trades that can be broken; 0 = none.
    pub trades_max: u32,
    /// Number of market-maker protections of all sessions together; 0 = none.
    pub protections_max: u32,
}

impl Default for BoundsConfig {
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
        }
    }
}

impl JournalConfig {
    /// The shortest log buffer that works if there is little memory: room for four batches.
    pub fn log_buffer_bytes_min(&self) -> u64 {
        let batch = lockstep_journal::batch_length(u64::from(self.batch_bytes_max));
        let least = (4 * batch).next_power_of_two();
        least.max(lockstep_journal::RING_LENGTH_MIN)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        power_of_two("journal.segment_bytes", self.segment_bytes, 1 << 20)?;
        power_of_two("journal.log_buffer_bytes", self.log_buffer_bytes, 1 << 20)?;
        let depth = self.writes_in_flight;
        if !(1..=LANE_DEPTH_MAX as u32).contains(&depth) {
            return Err(format!(
                "journal.writes_in_flight = {depth}: must be 1 to {LANE_DEPTH_MAX}"
            ));
        }
        let batch = u64::from(self.batch_bytes_max);
        // The header counts, too. Story: a batch of exactly a quarter of the ring passed this check, and then failed at
        // the first batch.
        let length = lockstep_journal::batch_length(batch);
        if batch < 8192
            || length > lockstep_journal::BATCH_LENGTH_MAX
            || length * 4 > self.log_buffer_bytes
            || length * 4 > self.segment_bytes
        {
            return Err(format!(
                "journal.batch_bytes_max = {batch}: must be at least 8192 and, with a batch's header, at \
                 most {} and a quarter of log_buffer_bytes and of segment_bytes",
                lockstep_journal::BATCH_LENGTH_MAX
            ));
        }
        if self.batch_records_max == 0 {
            return Err("journal.batch_records_max = 0: must be at least 1".into());
        }
        Ok(())
    }
}

impl StreamsConfig {
    pub(super) fn check(&self) -> Result<(), String> {
        if !(1..=4096).contains(&self.readers_max) {
            return Err("streams.readers_max: must be 1 to 4096".into());
        }
        Ok(())
    }
}

impl BoundsConfig {
    /// A full table of positions rejects orders, so by default every firm has room in every instrument, up to 128 MiB.
    pub fn positions_max(&self) -> u32 {
        let pairs = self.firms_max.saturating_mul(self.instruments_max);
        self.positions_max.unwrap_or(pairs.min(1 << 20))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        // There is one stream file for each session; id 0 is not used.
        if self.sessions_max as usize >= lockstep_journal::stream::STREAM_SESSIONS_MAX {
            return Err("bounds.sessions_max: must be below 4096".into());
        }
        Ok(())
    }
}
