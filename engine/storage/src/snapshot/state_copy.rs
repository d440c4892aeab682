//! A second state machine, which follows the committed log in the segments.
//!
//! It never applies an uncommitted batch, and its snapshots never cover more than what is durable. It compares its
//! digests with those in the log, and writes no snapshot if they differ, or if its ledger is corrupt. A ledger whose
//! running sums show that it does not add up is saved, because every node has that state, and a back-out needs it.

use super::content::{LoadedSnapshot, StreamMarkSink, Unusable, check_no_floor, load, open_newest, save};
use super::sink::SnapshotSink;
use crate::replay::Replayer;
use lockstep_core::inspect::AssetView;
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::Checkpoint;
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::reader::{EndReason, JournalReader, ReadOptions};
use lockstep_journal::segment::{segment_name, segment_number};
use lockstep_journal::snapshot::{self, SnapshotFile, SnapshotHeader, read_back};
use lockstep_journal::storage::{Storage, StorageFile, WriteMode};
use lockstep_journal::stream::StreamDay;
use lockstep_journal::{LogTail, TimelineId};
use lockstep_pipeline::journal::{read_fatal, storage_fatal};
use lockstep_pipeline::poison::Exclusions;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::injected;

#[derive(Debug)]
pub struct StateCopy<S: Storage> {
    storage: S,
    /// The directory for new snapshots.
    target: S,
    meta: JournalMeta,
    replayer: Replayer,
    sink: SnapshotSink,
    reader: JournalReader<S>,
    /// The timeline of the last applied batch.
    timeline_id: TimelineId,
    /// Segments before this one are known to be synced.
    synced: u64,
    /// Index of the last known snapshot; 0 = none.
    last_saved: u64,
    has_scan_failed: bool,
}

impl<S: Storage> StateCopy<S> {
    /// Starts from the newest usable snapshot, or from the beginning of the log. `report` is called
    /// for each unusable one.
    pub fn start(
        storage: &S,
        meta: &JournalMeta,
        capacity: Capacity,
        report: &mut dyn FnMut(&str),
    ) -> Result<Self, Fatal> {
        let mut on_report = |unusable: &Unusable| report(&format!("snapshot: {unusable}"));
        let newest = open_newest(storage, meta.cluster_id, capacity, &mut on_report).map_err(|e| storage_fatal(&e))?;
        Self::after(storage, meta, capacity, newest)
    }

    /// Starts as early as the segments allow, but not before the log time `since_ns`: at the beginning of the log, or
    /// else from the oldest usable snapshot. If all of those are before `since_ns`, it starts from the latest of them.
    /// It never starts before the [replay floor](snapshot::floor).
    pub fn start_since(storage: &S, meta: &JournalMeta, capacity: Capacity, since_ns: u64) -> Result<Self, Fatal> {
        let first = first_segment(storage)?;
        if first == 0 && check_no_floor(storage).is_ok() && begins_since(storage, meta, since_ns)? {
            return Self::after(storage, meta, capacity, None);
        }
        let mut what = format!("the log is trimmed to segment {first}, and no snapshot from there on is usable");
        let indexes = snapshot::list_from_floor(storage).map_err(|e| storage_fatal(&e))?;
        let is_earlier = |index: u64| {
            SnapshotFile::open(storage, index, meta.cluster_id)
                .is_ok_and(|file| file.header().info.tail.timestamp < since_ns)
        };
        // The snapshots from `since_ns` on are tried oldest first, and then the earlier ones newest first.
        let (earlier, later): (Vec<u64>, Vec<u64>) = indexes.into_iter().partition(|index| is_earlier(*index));
        for index in later.into_iter().chain(earlier.into_iter().rev()) {
            let loaded = match SnapshotFile::open(storage, index, meta.cluster_id) {
                Ok(file) if file.header().info.tail.position.segment(meta.segment_data_length) < first => continue,
                Ok(file) => load(&file, capacity),
                Err(error) => Err(error.into()),
            };
            match loaded {
                Ok(loaded) => return Self::after(storage, meta, capacity, Some(loaded)),
                Err(unusable) => {
                    unusable.check_supported()?;
                    what += &format!("; {unusable}");
                }
            }
        }
        if first == 0 {
            Self::after(storage, meta, capacity, None)
        } else {
            Err(Fatal::new(ExitCode::Incomplete, what))
        }
    }

    fn after(
        storage: &S,
        meta: &JournalMeta,
        capacity: Capacity,
        snapshot: Option<LoadedSnapshot>,
    ) -> Result<Self, Fatal> {
        let (replayer, sink, from, timeline_id) = match snapshot {
            Some(loaded) => {
                let info = &loaded.header.info;
                let sink = SnapshotSink::new(&loaded.machine, loaded.streams, loaded.checkpoint);
                let replayer = Replayer::after_snapshot(loaded.machine);
                (replayer, sink, info.tail, info.timeline_id)
            }
            None => {
                check_no_floor(storage)?;
                let replayer = Replayer::new(StateMachine::new(capacity));
                let streams = StreamMarkSink::default();
                let sink = SnapshotSink::new(&replayer.machine, streams, Checkpoint::default());
                (replayer, sink, LogTail::EMPTY, meta.timeline_id)
            }
        };
        let options = ReadOptions { from, until: None, verify: true };
        Ok(Self {
            reader: JournalReader::concurrent(storage.clone(), meta, options),
            storage: storage.clone(),
            target: storage.clone(),
            meta: *meta,
            replayer: replayer.excluding(Exclusions::read(storage)?),
            sink,
            timeline_id,
            synced: from.position.segment(meta.segment_data_length),
            last_saved: from.index,
            has_scan_failed: false,
        })
    }

    /// Follows a cluster's log, whose digests come from several nodes.
    pub fn clustered(mut self, is_clustered: bool) -> Self {
        self.replayer = self.replayer.clustered(is_clustered);
        self
    }

    /// Writes its snapshots into another directory than the journal, where no start would load them.
    pub fn saving_to(mut self, target: S) -> Self {
        self.target = target;
        self
    }

    /// Applies batches up to `commit_index`, at most `batches_max`. Returns how many.
    pub fn follow(&mut self, commit_index: u64, batches_max: usize) -> Result<usize, Fatal> {
        let mut applied = 0;
        while applied < batches_max {
            let next = self.reader.next_committed(commit_index);
            let Some(batch) = next.map_err(|e| read_fatal(&e))? else {
                break;
            };
            self.timeline_id = batch.header.timeline_id;
            self.sink.apply(&mut self.replayer, &batch)?;
            applied += 1;
        }
        Ok(applied)
    }

    /// The end of the last applied batch.
    pub fn tail(&self) -> &LogTail {
        self.reader.tail()
    }

    pub fn machine(&self) -> &StateMachine {
        &self.replayer.machine
    }

    pub fn sink(&self) -> &SnapshotSink {
        &self.sink
    }

    /// Why the last attempt to read a batch has found none.
    pub fn end_reason(&self) -> Option<EndReason> {
        self.reader.end_reason()
    }

    /// Whether retention has removed the segment that this state copy has reached.
    pub fn is_trimmed(&self) -> Result<bool, Fatal> {
        Ok(self.tail().position.segment(self.meta.segment_data_length) < first_segment(&self.storage)?)
    }

    /// Index of the last snapshot that this state copy loaded or wrote; 0 = none.
    pub fn last_saved(&self) -> u64 {
        self.last_saved
    }

    /// The trading day of the last applied batch.
    pub fn day(&self) -> StreamDay {
        self.sink.streams.marks.day()
    }

    /// Whether the day has rolled since the last snapshot. Only a new one lets retention trim the log before the roll.
    pub fn has_rolled(&self) -> bool {
        self.day().is_rolled() && self.last_saved < self.sink.streams.stream_index
    }

    /// Whether the scan of the ledger has prevented the last [`Self::save`].
    pub fn has_scan_failed(&self) -> bool {
        self.has_scan_failed
    }

    /// Scans the ledger, writes a snapshot of the current state, and reads it back.
    pub fn save(&mut self) -> Result<SnapshotHeader, Fatal> {
        let miscounted = self.machine().find_miscounted_asset();
        self.has_scan_failed = miscounted.is_some();
        if let Some(AssetView { asset, supply, sum }) = miscounted {
            return Err(
                self.ledger_fatal(&format!("the balances of {asset} add up to {sum}, and its supply is {supply}"))
            );
        }
        self.save_replayed()
    }

    /// Like [`Self::save`], for a state copy that was started for this snapshot. If its balances differ from their
    /// running sum, that is due to the release and not to this host's memory, and must not prevent a back-out.
    pub fn save_replayed(&mut self) -> Result<SnapshotHeader, Fatal> {
        assert!(!injected::has("crashes-at-snapshot"), "a test has injected a crash");
        if let Some(difference) = self.replayer.difference() {
            let what = format!("the state does not match the log: {difference}");
            return Err(Fatal::new(ExitCode::CheckFailed, what));
        }
        if let Err(violation) = self.replayer.machine.check_ledger() {
            self.has_scan_failed = true;
            return Err(self.ledger_fatal(violation));
        }
        if self.target.describe() == self.storage.describe() {
            self.sync_log().map_err(|e| storage_fatal(&e))?;
        }
        let ids = (self.meta.cluster_id, self.timeline_id);
        let machine = &self.replayer.machine;
        let tail = *self.reader.tail();
        let header = save(&self.target, machine, &self.sink.streams, self.sink.checkpoint(), &tail, ids)
            .map_err(|e| storage_fatal(&e))?;
        if let Err(error) = read_back(&self.target, &header) {
            let what = format!("a snapshot just written does not read back: {error}");
            return Err(Fatal::new(ExitCode::Io, what));
        }
        self.last_saved = tail.index;
        Ok(header)
    }

    fn ledger_fatal(&self, violation: &str) -> Fatal {
        let index = self.tail().index;
        let what =
            format!("the ledger is inconsistent after batch {index}: {violation}. Follow docs/how-to/wrong-ledger.md");
        Fatal::new(ExitCode::CheckFailed, what)
    }

    /// Syncs the log up to the current state. With the policy `local` it may not be on disk yet,
    /// and a snapshot on disk must never be ahead of the log.
    fn sync_log(&mut self) -> Result<(), lockstep_journal::storage::StorageError> {
        let last = self.tail().position.segment(self.meta.segment_data_length);
        for number in self.synced..=last {
            match self.storage.open(&segment_name(number), WriteMode::Buffered) {
                Ok(file) => file.sync()?,
                // The segment was removed, so it was synced long ago; or the log ends at the end of a segment.
                Err(lockstep_journal::storage::StorageError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.synced = last;
        Ok(())
    }
}

/// Whether the log has no batch before the time `since_ns`. Its first segment must exist.
fn begins_since(storage: &impl Storage, meta: &JournalMeta, since_ns: u64) -> Result<bool, Fatal> {
    let options = ReadOptions { from: LogTail::EMPTY, until: None, verify: true };
    let mut reader = JournalReader::concurrent(storage.clone(), meta, options);
    let first = reader.next_committed(1).map_err(|e| read_fatal(&e))?;
    Ok(first.is_none_or(|batch| batch.header.timestamp >= since_ns))
}

/// The number of the oldest segment; 0 if there is none.
fn first_segment(storage: &impl Storage) -> Result<u64, Fatal> {
    let names = storage.list().map_err(|e| storage_fatal(&e))?;
    Ok(names.iter().filter_map(|name| segment_number(name)).min().unwrap_or(0))
}
