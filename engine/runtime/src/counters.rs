//! Counters in a shared file. Each is written by one thread, and any process can read them without cost for the node.
//!
//! ```text
//! file, little-endian: header 128 bytes: magic "LKSCOUNT" · u32 version 0 · u32 capacity · u32 count
//!   · u32 pid · zeros
//! then per counter 128 bytes: u64 value · u32 id · u32 label length · label (UTF-8, at most 112 bytes)
//! ```
//! An id never changes between releases, and the id of a removed counter is never used again.
#![allow(unsafe_code)]

use memmap2::{Mmap, MmapMut};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const LINE: usize = 128;
const LABEL_MAX: usize = LINE - 16;
const MAGIC: &[u8; 8] = b"LKSCOUNT";

macro_rules! counter_ids {
    ($($variant:ident = $id:literal, $name:literal, $help:literal;)*) => {
        /// Every counter of the node. The discriminant is its id, which never changes.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u32)]
        pub enum CounterId { $(#[doc = $help] $variant = $id,)* }

        /// Id and name of every counter, in file order.
        pub const COUNTERS: &[(CounterId, &str)] = &[$((CounterId::$variant, $name),)*];

        /// The description of a counter. `None` if only another release has that name.
        pub fn help(name: &str) -> Option<&'static str> {
            match name {
                $($name => Some($help),)*
                _ => None,
            }
        }
    };
}

// Names follow Prometheus: the unit comes last, and `_total` marks a count that only grows.
counter_ids! {
    ConnectionsAccepted = 1, "connections_accepted_total", "Client connections accepted";
    ConnectionsOpen = 2, "connections_open", "Client connections currently open";
    LoginsAccepted = 3, "logins_accepted_total", "Logins accepted";
    LoginsRejected = 4, "logins_rejected_total", "Logins rejected";
    Violations = 5, "protocol_violations_total", "Connections closed for a protocol violation";
    MessagesIn = 6, "messages_received_total", "Order-entry messages received";
    MessagesOut = 7, "messages_sent_total", "Sequenced messages sent live";
    MessagesReplayed = 8, "replayed_bytes_total", "Bytes replayed to clients from stream files";
    IngressFull = 9, "ingress_ring_full_total", "Times the ingress ring was full";
    SessionsReplaying = 10, "sessions_replaying", "Sessions currently reading from stream files";
    HeartbeatsOut = 11, "heartbeats_sent_total", "Heartbeats sent to clients";
    PeersTimedOut = 12, "connection_timeouts_total", "Client connections that timed out";
    LoginsLimited = 13, "logins_rate_limited_total", "Logins rejected by a rate limit";
    EarlierDayReaders = 14, "previous_day_readers", "Connections currently reading an earlier trading day";
    PasswordsHashed = 15, "password_hashes_total", "Passwords hashed; other logins hit the login cache or were rejected without hashing";
    ConnectionsEvicted = 16, "connections_evicted_total", "Unauthenticated connections closed to free a slot";
    ConnectionsRefused = 17, "connections_refused_total", "Connections refused because all slots were in use";
    BypassRefused = 18, "bypass_unavailable", "1 if kernel bypass is configured but this host does not allow it";
    ConnectionsThrottled = 19, "connections_throttled_total", "Times a connection exceeded requests_per_second_max";
    BypassFallbacksFailed = 29, "bypass_fallback_failures_total", "Failed attempts of bypassed connections to fall back to the kernel";
    Batches = 20, "batches_sealed_total", "Batches sealed by the sequencer";
    Records = 21, "records_sequenced_total", "Records sequenced";
    LogBufferFull = 22, "log_buffer_full_total", "Times the log buffer was full";
    RecordsMalformed = 23, "records_malformed_total", "Malformed records rejected by the sequencer";
    RecordsOutdated = 26, "records_stale_term_total", "Records dropped because they belong to another term";
    ClockSteps = 24, "clock_steps_total", "Clock steps detected by the sequencer";
    ClockStepsBack = 25, "clock_steps_backward_total", "Times the wall clock was set back";
    CommitIndex = 30, "commit_index", "Highest committed batch index";
    PeersConnected = 31, "peers_connected", "Cluster peers currently connected";
    PeerRejections = 32, "peer_rejections_total", "Peer handshakes and messages rejected";
    StandbysReady = 33, "standbys_ready", "Standbys that could take over now";
    StandbyLagRecords = 34, "standby_lag_records", "Records lost if the best standby were promoted now (RPO)";
    StandbyLagMs = 35, "standby_lag_ms", "The same lag as time, from the oldest of those records (RPO)";
    DurablePosition = 40, "journal_durable_position_bytes", "Log position up to which the journal is durable";
    JournalWrites = 41, "journal_writes_total", "Journal writes completed";
    JournalStalls = 42, "journal_stalls_total", "Duty cycles in which the journal waited for a segment";
    SegmentChanges = 43, "segment_rollovers_total", "Rollovers to the next journal segment";
    AppliedIndex = 50, "applied_index", "Index of the last batch applied by the engine";
    AppliedSequence = 51, "applied_sequence", "Sequence number of the last record applied by the engine";
    Events = 52, "events_total", "Events emitted by the engine";
    EgressFull = 53, "egress_ring_full_total", "Times the egress ring was full";
    OpenOrders = 54, "open_orders", "Open orders";
    SnapshotIndex = 56, "snapshot_index", "Batch index of the newest snapshot";
    SnapshotFailures = 57, "snapshot_failures_total", "Failed snapshots";
    ScrubPasses = 58, "scrub_passes_total", "Scrub passes in which the engine's memory matched the log";
    BackupSequence = 59, "backup_sequence", "Sequence number of the last record in the continuous backup";
    StreamBytes = 60, "stream_written_bytes_total", "Bytes written to stream files";
    Allocations = 70, "heap_allocations_total", "Heap allocations of the process";
    ResidentBytes = 71, "resident_memory_bytes", "Resident set size, including mapped pages";
    MinorFaults = 72, "minor_page_faults_total", "Minor page faults of the process";
    UptimeMs = 73, "uptime_ms", "Time since the process started";
    DiskFreeBytes = 80, "disk_free_bytes", "Free space on the fuller of the journal and stream file systems";
    DiskDaysLeft = 81, "disk_remaining_days", "Time until the disk is full at the rate of the last 24 hours";
    DamagedFiles = 120, "damaged_files", "Segments, snapshots and stream files that are known to be damaged or missing";
    RepairedFiles = 121, "repaired_files_total", "Files that were restored from a peer, the archive or the log";
    DiskScrubBytes = 122, "disk_scrub_read_bytes_total", "Bytes that the scrub and repairs have read";
    DiskScrubPasses = 123, "disk_scrub_passes_total", "Completed scrubs of all files";
    FeedIndex = 140, "feed_index", "Index of the last batch that the publisher has applied";
    FeedMessages = 141, "feed_messages", "Number of the last ITCH message in the current session";
    FeedLive = 142, "feed_live", "1 if the node has a leader and the publisher has caught up";
    FeedDatagrams = 143, "feed_datagrams_total", "MoldUDP64 datagrams multicast, including heartbeats";
    FeedDatagramsDropped = 144, "feed_datagrams_dropped_total", "MoldUDP64 datagrams that could not be sent";
    FeedSegmentBatches = 145, "feed_segment_batches_total", "Batches that the publisher read from segments because the log buffer had moved on";
    FeedFailures = 146, "feed_failures_total", "Failures after which the publisher resumed from a checkpoint";
    FeedMismatches = 147, "feed_checksum_mismatches_total", "Times a peer's feed was found to differ from this node's";
    FeedConnections = 150, "feed_connections_open", "Feed and drop copy connections currently open";
    FeedConnectionsRefused = 151, "feed_connections_refused_total", "Feed connections refused by feed.networks or a connection limit";
    FeedLogins = 152, "feed_logins_accepted_total", "Feed and drop copy logins accepted";
    FeedLoginsRejected = 153, "feed_logins_rejected_total", "Feed and drop copy logins rejected";
    FeedDisconnects = 154, "feed_disconnects_total", "Feed connections closed for a timeout, a stall, a violation, a revocation or loss of liveness";
    FeedSentBytes = 155, "feed_sent_bytes_total", "Bytes sent to feed and drop copy subscribers over TCP";
    FeedReadFailures = 156, "feed_read_failures_total", "Reads of the feed store that found damage or an I/O error";
    FeedRetransmits = 157, "feed_retransmits_total", "Retransmission requests answered";
    FeedRetransmitsLimited = 158, "feed_retransmits_rate_limited_total", "Retransmission requests dropped by a rate limit";
    FeedRetransmitsIgnored = 159, "feed_retransmits_ignored_total", "Retransmission requests that were malformed, from another network, or for a message that is not stored";
    DropCopyLoginsDenied = 164, "drop_copy_logins_denied_total", "Drop copy logins rejected for wrong credentials or by a login limit";
    DropCopyRevoked = 165, "drop_copy_connections_revoked_total", "Drop copy connections ended by a changed credential, an operator or the limit per user";
    LogLinesLost = 82, "log_lines_dropped_total", "Event log lines that could not be written";
}

/// The counters file as the node writes it.
#[derive(Clone, Debug)]
pub struct Counters {
    map: Arc<MmapMut>,
}

/// Writes one counter. Each counter must have exactly one writing thread.
#[derive(Clone, Debug)]
pub struct Counter {
    map: Arc<MmapMut>,
    offset: usize,
}

impl Counters {
    /// Creates the counters file at `path`, or replaces it.
    #[expect(
        clippy::disallowed_methods,
        reason = "counters are a shared mapping of a real file"
    )]
    pub fn create(path: &Path) -> io::Result<Self> {
        // Removing it first creates a new inode, so that a reader of the previous run keeps its last values.
        let _ = std::fs::remove_file(path);
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(path)?;
        // The zeros are written, instead of only setting the length. So a full disk causes an error here, and not a
        // SIGBUS later.
        file.write_all(&[0; LINE * (1 + COUNTERS.len())])?;
        // SAFETY: this process has just created the file, and nothing truncates it while the node
        // runs.
        let mut map = unsafe { MmapMut::map_mut(&file)? };
        map[0..8].copy_from_slice(MAGIC);
        map[12..16].copy_from_slice(&(COUNTERS.len() as u32).to_le_bytes());
        map[16..20].copy_from_slice(&(COUNTERS.len() as u32).to_le_bytes());
        map[20..24].copy_from_slice(&std::process::id().to_le_bytes());
        for (i, (id, label)) in COUNTERS.iter().enumerate() {
            let at = LINE * (1 + i);
            assert!(label.len() <= LABEL_MAX);
            map[at + 8..at + 12].copy_from_slice(&(*id as u32).to_le_bytes());
            map[at + 12..at + 16].copy_from_slice(&(label.len() as u32).to_le_bytes());
            map[at + 16..at + 16 + label.len()].copy_from_slice(label.as_bytes());
        }
        Ok(Self { map: Arc::new(map) })
    }

    /// The writer for `id`. Give it to one thread only, because adding is a plain load and store.
    pub fn counter(&self, id: CounterId) -> Counter {
        let i = COUNTERS.iter().position(|(c, _)| *c == id);
        let offset = LINE * (1 + i.unwrap_or_else(|| unreachable!("every id is listed")));
        Counter {
            map: Arc::clone(&self.map),
            offset,
        }
    }
}

impl Counter {
    fn cell(&self) -> &AtomicU64 {
        // SAFETY: offset is a multiple of 128 inside the mapping; the value's 8 bytes are only ever
        // accessed as AtomicU64 after `create`.
        unsafe { &*self.map.as_ptr().add(self.offset).cast::<AtomicU64>() }
    }

    #[inline(always)]
    pub fn add(&self, n: u64) {
        let cell = self.cell();
        cell.store(
            cell.load(Ordering::Relaxed).wrapping_add(n),
            Ordering::Relaxed,
        );
    }

    #[inline(always)]
    pub fn set(&self, value: u64) {
        self.cell().store(value, Ordering::Relaxed);
    }

    #[inline(always)]
    pub fn get(&self) -> u64 {
        self.cell().load(Ordering::Relaxed)
    }
}

/// One counter with its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CounterValue {
    pub id: u32,
    pub name: String,
    pub value: u64,
}

/// The offset of a counter in a [`CountersView`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CounterOffset(usize);

/// A mapped counters file of a running or ended node. Reading a counter allocates nothing and does not disturb the
/// node.
#[derive(Debug)]
pub struct CountersView {
    map: Mmap,
}

impl CountersView {
    #[expect(
        clippy::disallowed_methods,
        reason = "counters are a shared mapping of a real file"
    )]
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = std::fs::File::open(path)?;
        // SAFETY: read-only view; the node never truncates the file, and values may change under us.
        let map = unsafe { Mmap::map(&file)? };
        if map.len() < LINE || &map[0..8] != MAGIC {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{} is not a counters file", path.display()),
            ));
        }
        Ok(Self { map })
    }

    fn word(&self, at: usize) -> u32 {
        let bytes = &self.map[at..at + 4];
        u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
    }

    /// Where each counter begins, whichever version wrote the file.
    fn lines(&self) -> impl Iterator<Item = usize> + use<> {
        let count = (self.word(16) as usize).min(self.map.len() / LINE - 1);
        (0..count).map(|i| LINE * (1 + i))
    }

    fn value_at(&self, line: usize) -> u64 {
        let value = self.map[line..line + 8].as_ptr();
        // SAFETY: `line` is a multiple of 128 in a mapping that begins at a page: 8-aligned, and inside by the slice.
        unsafe { &*value.cast::<AtomicU64>() }.load(Ordering::Relaxed)
    }

    /// Finds a counter. `None`: the node that wrote the file did not have it. Finding it reads a cache line of every
    /// counter, which the writing threads then need back; reading its value needs only one. So find it once.
    pub fn find(&self, id: CounterId) -> Option<CounterOffset> {
        let line = self.lines().find(|line| self.word(line + 8) == id as u32);
        line.map(CounterOffset)
    }

    /// The value at an offset that [`Self::find`] returned.
    pub fn value(&self, offset: CounterOffset) -> u64 {
        self.value_at(offset.0)
    }

    /// All counters. Damaged labels are skipped.
    pub fn values(&self) -> Vec<CounterValue> {
        self.lines()
            .filter_map(|line| {
                let length = (self.word(line + 12) as usize).min(LABEL_MAX);
                let label = std::str::from_utf8(&self.map[line + 16..line + 16 + length]).ok()?;
                Some(CounterValue {
                    id: self.word(line + 8),
                    name: label.to_owned(),
                    value: self.value_at(line),
                })
            })
            .collect()
    }
}

/// Reads the counters file of a running or ended node.
pub fn read_counters(path: &Path) -> io::Result<Vec<CounterValue>> {
    CountersView::open(path).map(|view| view.values())
}

/// The value of one counter in a file.
pub fn read_counter(path: &Path, id: CounterId) -> io::Result<u64> {
    let view = CountersView::open(path)?;
    let found = view.find(id).map(|offset| view.value(offset));
    found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no such counter in the file"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_unique_and_values_are_read_from_outside() {
        for (i, (a, name)) in COUNTERS.iter().enumerate() {
            let is_unique = COUNTERS[..i]
                .iter()
                .all(|(b, other)| a != b && name != other);
            assert!(is_unique, "{a:?} twice");
            assert!(
                name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'_')),
                "{name}"
            );
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("counters");
        let counters = Counters::create(&path).unwrap();
        counters.counter(CounterId::Records).add(5);
        counters.counter(CounterId::Records).add(2);
        assert_eq!(read_counter(&path, CounterId::Records).unwrap(), 7);
        assert_eq!(read_counters(&path).unwrap().len(), COUNTERS.len());
        std::fs::write(&path, b"nonsense").unwrap();
        assert!(read_counters(&path).is_err());
    }
}
