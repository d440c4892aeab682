//! Snapshots from a separate process: `lockstep snapshotter DIR`, and one snapshot on demand.
//!
//! It locks only the snapshot that it writes. It works alongside a running node, or on a directory
//! that no node uses.
#![expect(clippy::disallowed_methods, reason = "runs as a separate process beside the node")]

use super::backoff::Backoff;
use super::state_copy::StateCopy;
use lockstep_core::Capacity;
use lockstep_journal::directory::{HardStateLoad, JournalMeta, read_meta};
use lockstep_journal::journal::own_log_buffer;
use lockstep_journal::log_buffer::ObservedLogBuffer;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::snapshot::{self, SnapshotHeader};
use lockstep_journal::storage::Storage;
use lockstep_journal::{BootId, LogTail};
use lockstep_pipeline::journal::{directory_fatal, read_fatal, storage_fatal};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const BATCHES_MAX: usize = 4096;
const POLL: Duration = Duration::from_millis(50);

/// When a process that follows the log takes snapshots.
#[derive(Clone, Debug)]
pub struct FollowOptions {
    /// 0 = no limit by records.
    pub every_records: u64,
    /// Zero = no limit by time.
    pub every: Duration,
    /// Overrides the log buffer path that the journal records.
    pub log_buffer: Option<PathBuf>,
}

/// Determines the commit index from the log buffer, the hard state and later batches.
#[derive(Debug)]
struct CommitWatch<S: Storage> {
    storage: S,
    meta: JournalMeta,
    /// Path of the log buffer, if the hard state does not name it.
    log_buffer: Option<PathBuf>,
    lookahead: JournalReader<S>,
    commit_index: u64,
}

impl<S: Storage> CommitWatch<S> {
    fn new(storage: &S, meta: &JournalMeta, log_buffer: Option<PathBuf>, from: LogTail) -> Self {
        let options = ReadOptions { from, until: None, verify: true };
        Self {
            storage: storage.clone(),
            meta: *meta,
            log_buffer,
            lookahead: JournalReader::concurrent(storage.clone(), meta, options),
            commit_index: 0,
        }
    }

    fn poll(&mut self) -> Result<u64, Fatal> {
        if let Ok(load) = HardStateLoad::read(&self.storage, &self.meta) {
            self.commit_index = self.commit_index.max(load.state.commit_index);
            // Read the path each time, because a restarted node has a new log buffer.
            if let Ok(Some(path)) = own_log_buffer(&load, self.log_buffer.as_deref()) {
                self.poll_log_buffer(&path);
            }
        }
        while let Some(batch) = self.lookahead.next_batch().map_err(|e| read_fatal(&e))? {
            self.commit_index = self.commit_index.max(batch.header.commit_index);
        }
        Ok(self.commit_index)
    }
}

impl<S: Storage> CommitWatch<S> {
    fn poll_log_buffer(&mut self, log_buffer: &Path) {
        // A log buffer from an earlier boot may refer to batches lost in a power failure.
        if let Ok(Some(observed)) = ObservedLogBuffer::open_positions(log_buffer)
            && BootId::current().is_ok_and(|boot| boot == observed.identity.boot_id)
        {
            self.commit_index = self.commit_index.max(observed.commit_index);
        }
    }
}

/// Starts at the newest usable snapshot. In a cluster, a digest mismatch is not fatal, because the log may have the
/// digests of an outvoted leader.
fn start_state_copy<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    report: &mut dyn FnMut(&str),
) -> Result<StateCopy<S>, Fatal> {
    let is_clustered = HardStateLoad::read(storage, meta).is_ok_and(|load| load.state.membership.is_cluster());
    Ok(StateCopy::start(storage, meta, Capacity::default(), report)?.clustered(is_clustered))
}

/// Takes one snapshot of everything that is known to be committed. `None` if the newest snapshot already has it.
pub fn take<S: Storage>(
    storage: &S,
    log_buffer: Option<PathBuf>,
    report: &mut dyn FnMut(&str),
) -> Result<Option<SnapshotHeader>, Fatal> {
    let meta = read_meta(storage).map_err(|e| directory_fatal(&e))?;
    let mut state_copy = start_state_copy(storage, &meta, report)?;
    let mut watch = CommitWatch::new(storage, &meta, log_buffer, *state_copy.tail());
    let commit_index = watch.poll()?;
    while state_copy.follow(commit_index, BATCHES_MAX)? > 0 {}
    if state_copy.tail().index <= state_copy.last_saved() {
        return Ok(None);
    }
    state_copy.save_replayed().map(Some)
}

/// Takes the snapshot after exactly batch `index`, the last one that a backed-out release applies. Removes its later
/// snapshots, which the snapshot agent may have written because it runs ahead of the engine. The node must be stopped.
pub fn take_floor<S: Storage>(storage: &S, index: u64, report: &mut dyn FnMut(&str)) -> Result<(), Fatal> {
    let meta = read_meta(storage).map_err(|e| directory_fatal(&e))?;
    let snapshots = snapshot::list(storage).map_err(|e| storage_fatal(&e))?;
    for later in snapshots.into_iter().rev().filter(|other| *other > index) {
        storage.delete(&snapshot::snapshot_name(later)).map_err(|e| storage_fatal(&e))?;
    }
    let mut state_copy = start_state_copy(storage, &meta, report)?;
    while state_copy.follow(index, BATCHES_MAX)? > 0 {}
    if state_copy.tail().index != index {
        let what = format!("the log ends after batch {}, before batch {index}", state_copy.tail().index);
        return Err(Fatal::new(ExitCode::Incomplete, what));
    }
    if state_copy.last_saved() == index { Ok(()) } else { state_copy.save_replayed().map(drop) }
}

/// Follows the log and takes snapshots until `stop` returns true. A failed snapshot is reported and
/// retried.
pub fn follow<S: Storage>(
    storage: &S,
    options: &FollowOptions,
    report: &mut dyn FnMut(&str),
    stop: &dyn Fn() -> bool,
) -> Result<(), Fatal> {
    let meta = read_meta(storage).map_err(|e| directory_fatal(&e))?;
    let mut state_copy = start_state_copy(storage, &meta, report)?;
    let log_buffer = options.log_buffer.clone();
    let mut watch = CommitWatch::new(storage, &meta, log_buffer, *state_copy.tail());
    let begun = Instant::now();
    let mut backoff = Backoff::default();
    let mut due = begun + options.every;
    let mut records = state_copy.tail().next_sequence;
    let mut commit_index = 0;
    while !stop() {
        if state_copy.tail().index >= commit_index {
            commit_index = watch.poll()?;
        }
        let applied = state_copy.follow(commit_index, BATCHES_MAX)?;
        // A snapshot that is due is taken even if many batches still have to be applied.
        let tail = *state_copy.tail();
        let by_time = !options.every.is_zero() && Instant::now() >= due;
        let by_records = options.every_records != 0 && tail.next_sequence - records >= options.every_records;
        let now_ns = begun.elapsed().as_nanos() as u64;
        let by_roll = state_copy.has_rolled() && !backoff.is_pending();
        let is_due = by_time || by_records || by_roll || backoff.is_due(now_ns);
        if is_due && tail.index > state_copy.last_saved() {
            due = Instant::now() + options.every;
            records = tail.next_sequence;
            let result = state_copy.save();
            match result {
                Ok(_) => backoff.on_success(),
                Err(_) => {
                    backoff.on_failure(now_ns);
                }
            }
            report(&saved(result, &tail));
        }
        if applied == 0 {
            // Committed batches may not be in the segments yet.
            commit_index = 0;
            std::thread::sleep(POLL);
        }
    }
    Ok(())
}

fn saved(result: Result<SnapshotHeader, Fatal>, tail: &LogTail) -> String {
    let index = tail.index;
    let sequence = tail.next_sequence - 1;
    match result {
        Ok(header) => {
            let bytes = header.file_length;
            format!("snapshot after batch {index}, record {sequence}: {bytes} bytes")
        }
        Err(fatal) => format!("snapshot failed: {fatal}"),
    }
}
