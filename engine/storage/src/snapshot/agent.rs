//! The snapshot agent: runs a state copy on a thread of its own, inside the node's process.
//!
//! It may block on the disk, so it shares its thread with no other agent. A failed snapshot is
//! logged and retried: trading does not need it, but without it the next start takes longer.

use super::backoff::Backoff;
use super::gauges::NewestSnapshot;
use super::scrub::Scrub;
use super::state_copy::StateCopy;
use super::trial::{Trial, TrialRequest};
use lockstep_config::SnapshotConfig;
use lockstep_core::Capacity;
use lockstep_journal::LogBuffer;
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::pages::StatePages;
use lockstep_runtime::agent::{Agent, Now, WaitSet};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Most batches applied in one duty cycle.
const BATCHES_MAX: usize = 256;
/// Interval between polls for new batches in the segments. Each poll maps pages that the journal's
/// next direct write must invalidate.
const POLL_NS: u64 = 50_000_000;
const PARK: Duration = Duration::from_nanos(POLL_NS);

/// Requests a snapshot, which the agent takes as soon as it has reached the end of the log.
#[derive(Debug, Default)]
pub struct SnapshotRequest {
    wanted: AtomicU64,
    /// Highest ticket that is finished. It is stored after the next two values.
    done: AtomicU64,
    /// Highest ticket whose snapshot failed.
    failed: AtomicU64,
    /// Index of the last batch in the newest snapshot. It is stored before `done`.
    index: AtomicU64,
    /// Requests a dry run of a feature on all live orders.
    pub trials: TrialRequest,
}

impl SnapshotRequest {
    /// Requests a snapshot. Returns the ticket to wait for.
    pub fn ask(&self) -> u64 {
        self.wanted.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// The result for a ticket. `None`: pending. `Some(None)`: failed. Otherwise the index of the
    /// last batch in a snapshot that was started after the ticket was issued.
    pub fn result(&self, ticket: u64) -> Option<Option<u64>> {
        if self.done.load(Ordering::Acquire) < ticket {
            return None;
        }
        let failed = self.failed.load(Ordering::Relaxed) >= ticket;
        Some((!failed).then(|| self.index.load(Ordering::Relaxed)))
    }

    /// Returns the highest ticket that is not finished, if there is one.
    fn waiting(&self) -> Option<u64> {
        let wanted = self.wanted.load(Ordering::Acquire);
        (wanted > self.done.load(Ordering::Relaxed)).then_some(wanted)
    }

    fn complete(&self, wanted: u64, taken: Option<u64>) {
        match taken {
            Some(index) => self.index.store(index, Ordering::Relaxed),
            None => self.failed.store(wanted, Ordering::Relaxed),
        }
        self.done.store(wanted, Ordering::Release);
    }
}

/// Reads the agent's copy of the state between two batches, so that no thread with prompt work has to.
pub trait StateReader<S: Storage>: Send {
    /// Called in each duty cycle, after any snapshot that was due. It must limit the share of the time that it takes.
    fn poll(&mut self, state_copy: &StateCopy<S>);
}

pub struct SnapshotAgent<S: Storage> {
    storage: S,
    meta: JournalMeta,
    config: SnapshotConfig,
    buffer: Arc<LogBuffer>,
    request: Arc<SnapshotRequest>,
    is_clustered: bool,
    scrub: Scrub,
    capacity: Capacity,
    /// `None` before the first duty cycle, and after an error in following the log, until the next attempt.
    state_copy: Option<StateCopy<S>>,
    /// While a dry run is in progress, the state copy applies no batches.
    trial: Option<Trial>,
    reader: Option<Box<dyn StateReader<S>>>,
    backoff: Backoff,
    next_poll_ns: u64,
    next_time_ns: u64,
    records_at_last: u64,
    newest: NewestSnapshot,
    failures: Counter,
}

impl<S: Storage> std::fmt::Debug for SnapshotAgent<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotAgent").finish_non_exhaustive()
    }
}

impl<S: Storage> SnapshotAgent<S> {
    pub fn new(
        storage: S,
        meta: JournalMeta,
        config: SnapshotConfig,
        buffer: Arc<LogBuffer>,
        request: Arc<SnapshotRequest>,
        counters: &Counters,
    ) -> Self {
        Self {
            storage,
            meta,
            next_time_ns: config.every_seconds.saturating_mul(1_000_000_000),
            config,
            buffer,
            request,
            is_clustered: false,
            scrub: Scrub::new(counters.counter(CounterId::ScrubPasses)),
            capacity: Capacity::default(),
            state_copy: None,
            trial: None,
            reader: None,
            backoff: Backoff::default(),
            next_poll_ns: 0,
            records_at_last: 0,
            newest: NewestSnapshot::new(counters),
            failures: counters.counter(CounterId::SnapshotFailures),
        }
    }

    /// Enables the scrub, which compares the engine's state with the state copy's.
    pub fn scrubbing(mut self, pages: Arc<StatePages>) -> Self {
        self.scrub.begin(pages);
        self
    }

    /// See [`StateCopy::clustered`].
    pub fn clustered(mut self, is_clustered: bool) -> Self {
        self.is_clustered = is_clustered;
        self
    }

    /// Sets the capacity of the state copy's state machine.
    pub fn with_capacity(mut self, capacity: Capacity) -> Self {
        self.capacity = capacity;
        self
    }

    pub fn with_reader(mut self, reader: Option<Box<dyn StateReader<S>>>) -> Self {
        self.reader = reader;
        self
    }

    fn begin(&mut self) -> Result<(), Fatal> {
        let mut report = |line: &str| tracing::warn!("{line}");
        let state_copy = StateCopy::start(&self.storage, &self.meta, self.capacity, &mut report)?;
        let state_copy = state_copy.clustered(self.is_clustered);
        self.records_at_last = state_copy.tail().next_sequence;
        self.newest.set(&self.storage, state_copy.last_saved());
        tracing::debug!(index = state_copy.tail().index, "snapshot worker started");
        self.state_copy = Some(state_copy);
        Ok(())
    }

    fn work(&mut self, now: Now) -> Result<usize, Fatal> {
        let Some(state_copy) = &mut self.state_copy else {
            return self.begin().map(|()| 1);
        };
        if let Some(mut trial) = self.trial.take() {
            if trial.step(state_copy.machine()) {
                trial.complete(&self.request.trials)
            } else {
                self.trial = Some(trial)
            }
            return Ok(1);
        }
        if now.monotonic_ns < self.next_poll_ns {
            return Ok(0);
        }
        // Read requests before the commit index, so that the snapshot covers everything committed
        // before the request.
        let wanted = self.request.waiting();
        let tried = self.request.trials.requested();
        let committed = self.buffer.commit_index();
        let stop = self.scrub.stop().unwrap_or(u64::MAX);
        let applied = state_copy.follow(committed.min(stop), BATCHES_MAX)?;
        self.scrub.compare(state_copy)?;
        // After pausing for the scrub, continue at once instead of at the next poll.
        let has_stopped = stop < committed && state_copy.tail().index == stop;
        let caught_up = applied < BATCHES_MAX && !has_stopped;
        if caught_up {
            self.next_poll_ns = now.monotonic_ns + POLL_NS;
            self.trial = tried.map(Trial::new);
        }
        let index = state_copy.tail().index;
        let records = state_copy.tail().next_sequence;
        let by_records = self.config.every_records != 0 && records - self.records_at_last >= self.config.every_records;
        let by_time = self.config.every_seconds != 0 && now.monotonic_ns >= self.next_time_ns;
        let requested = wanted.filter(|_| caught_up);
        let again = self.backoff.is_due(now.monotonic_ns);
        let by_roll = state_copy.has_rolled() && !self.backoff.is_pending();
        if !(by_records || by_time || by_roll || again || requested.is_some()) {
            return Ok(applied + usize::from(has_stopped || self.trial.is_some()));
        }
        tracing::debug!(
            index,
            by_records,
            by_time,
            by_roll,
            retry = again,
            requested = requested.is_some(),
            "snapshot due"
        );
        self.records_at_last = records;
        let period = self.config.every_seconds.saturating_mul(1_000_000_000);
        self.next_time_ns = now.monotonic_ns.saturating_add(period);
        let saved = index == state_copy.last_saved() || self.save(now);
        if saved {
            self.backoff.on_success();
        }
        if let Some(wanted) = requested {
            self.request.complete(wanted, saved.then_some(index));
        }
        Ok(applied + 1)
    }

    /// Writes a snapshot. Returns whether it succeeded.
    fn save(&mut self, now: Now) -> bool {
        let Some(state_copy) = &mut self.state_copy else {
            return false;
        };
        match self.newest.save(&self.storage, state_copy) {
            Ok(()) => true,
            Err(fatal) => {
                self.failures.add(1);
                let seconds = self.backoff.on_failure(now.monotonic_ns);
                tracing::error!(again_in_seconds = seconds, "snapshot failed: {fatal}");
                false
            }
        }
    }
}

impl<S: Storage> Agent for SnapshotAgent<S> {
    fn name(&self) -> &'static str {
        "snapshot"
    }

    /// This agent is alone on its thread and polls the log only periodically. A stop unparks the thread.
    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        std::thread::park_timeout(PARK);
        wait.skip();
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        if self.state_copy.is_none() && self.backoff.is_pending() && !self.backoff.is_due(now.monotonic_ns) {
            if let Some(wanted) = self.request.waiting() {
                self.request.complete(wanted, None);
            }
            if let Some(feature) = self.request.trials.requested() {
                self.request.trials.complete(feature, None);
            }
            return Ok(0);
        }
        match self.work(now) {
            // The only other copy of the state disagrees with the log: trading must not continue.
            Err(fatal) if fatal.code == ExitCode::Diverged => Err(fatal),
            Err(fatal) => {
                self.failures.add(1);
                let seconds = self.backoff.on_failure(now.monotonic_ns);
                tracing::error!(again_in_seconds = seconds, "no snapshots: {fatal}");
                self.state_copy = None;
                self.trial = None;
                Ok(0)
            }
            Ok(work) => {
                if let Some((reader, state_copy)) = self.reader.as_mut().zip(self.state_copy.as_ref()) {
                    reader.poll(state_copy);
                }
                Ok(work)
            }
        }
    }
}
