//! Takes the snapshot after a day roll on a node that has no snapshot agent. Without it the log could never be trimmed.
//!
//! Its state copy exists only until that snapshot is written, so the node holds no second state for the rest of the
//! day.

use super::gauges::NewestSnapshot;
use super::{Backoff, STREAMS_TAG, StateCopy};
use lockstep_core::Capacity;
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::snapshot::{self, SnapshotFile};
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::{StreamDay, StreamMarks};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::Fatal;

/// Most batches applied in one step.
const BATCHES_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct RollSnapshots<S: Storage> {
    storage: S,
    meta: JournalMeta,
    capacity: Capacity,
    is_clustered: bool,
    /// The state copy, and the day for whose snapshot it follows the log.
    state_copy: Option<(StateCopy<S>, StreamDay)>,
    backoff: Backoff,
    newest: NewestSnapshot,
    failures: Counter,
}

impl<S: Storage> RollSnapshots<S> {
    pub fn new(storage: &S, meta: &JournalMeta, capacity: Capacity, is_clustered: bool, counters: &Counters) -> Self {
        let newest = NewestSnapshot::new(counters);
        let indices = snapshot::list(storage).unwrap_or_default();
        newest.set(storage, indices.last().copied().unwrap_or(0));
        Self {
            storage: storage.clone(),
            meta: *meta,
            capacity,
            is_clustered,
            state_copy: None,
            backoff: Backoff::default(),
            newest,
            failures: counters.counter(CounterId::SnapshotFailures),
        }
    }

    /// Begins a snapshot unless `day`, which a roll began, has one.
    pub fn request(&mut self, day: StreamDay, now_ns: u64) {
        let may_try = !self.backoff.is_pending() || self.backoff.is_due(now_ns);
        if self.state_copy.is_some() || !may_try || self.newest_day() >= Some(day) {
            return;
        }
        let mut report = |line: &str| tracing::warn!("{line}");
        match StateCopy::start(&self.storage, &self.meta, self.capacity, &mut report) {
            Ok(state_copy) => self.state_copy = Some((state_copy.clustered(self.is_clustered), day)),
            Err(fatal) => self.fail(&fatal, now_ns),
        }
    }

    /// Continues the snapshot. Returns whether there was any progress.
    pub fn do_work(&mut self, commit_index: u64, now_ns: u64) -> bool {
        self.step(commit_index).unwrap_or_else(|fatal| {
            self.fail(&fatal, now_ns);
            false
        })
    }

    fn step(&mut self, commit_index: u64) -> Result<bool, Fatal> {
        let Some((state_copy, day)) = &mut self.state_copy else {
            return Ok(false);
        };
        let applied = state_copy.follow(commit_index, BATCHES_MAX)?;
        if state_copy.day() < *day {
            // The roll may not be in the segments yet.
            return Ok(applied != 0);
        }
        self.newest.save(&self.storage, state_copy)?;
        self.state_copy = None;
        self.backoff.on_success();
        Ok(true)
    }

    fn fail(&mut self, fatal: &Fatal, now_ns: u64) {
        self.state_copy = None;
        self.failures.add(1);
        let again_in_seconds = self.backoff.on_failure(now_ns);
        tracing::error!(again_in_seconds, "snapshot failed, the log is not trimmed: {fatal}");
    }

    fn newest_day(&self) -> Option<StreamDay> {
        let indices = snapshot::list(&self.storage).ok()?;
        indices.into_iter().rev().find_map(|index| {
            let file = SnapshotFile::open(&self.storage, index, self.meta.cluster_id).ok()?;
            Some(StreamMarks::decode(file.verified_section(STREAMS_TAG)?)?.day())
        })
    }
}
