//! Continuous backup: keeps a full copy of the venue in the archive, with at most a second of lag
//! (`archive.continuous`).
//!
//! The archive's disk may be remote, slow or temporarily unavailable. This worker therefore has its
//! own thread, and an error only delays it.
//!
//! A backup that was absent at the start may prove later that the log has lost committed batches (decision 0126). It is
//! then never written again, because it may be their only copy.

use crate::recovery::OpenLog;
use crate::witness::SharedHardState;
use lockstep_journal::archive::{Archive, ArchiveError, ContinuousBackup, Fork, find_fork, set_archive_location};
use lockstep_journal::directory::{HardState, JournalMeta};
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::Storage;
use lockstep_journal::{LogBuffer, LogPosition};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::status::Status;
use lockstep_pipeline::status::repairs::LostBatch;
use lockstep_record::{Kind, Record, Term};
use lockstep_runtime::agent::{Now, Stop};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::worker::{Wake, Worker};
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

/// Interval between polls for new batches.
const PERIOD: Duration = Duration::from_millis(500);
/// Pause between two chunks of a long copy.
const PAUSE: Duration = Duration::from_millis(2);
/// Retry interval after an error.
const RETRY: Duration = Duration::from_secs(5);
/// Retry interval if the archive holds a different log. Detecting this reads a whole segment.
const OTHER_LOG_RETRY: Duration = Duration::from_secs(60);
/// An error is logged once the backup has been ahead of this node for this many steps.
const AHEAD_MAX: u32 = 20;
/// Most steps spent on completing the backup at shutdown. The next start copies the rest.
const LAST_STEPS_MAX: usize = 1_000;

/// What acts on a backup that proves a loss.
#[derive(Debug)]
pub enum LossHandler<S: Storage> {
    /// Consensus decides, and starts the term of the new timeline.
    Cluster(Arc<Status>),
    /// A single node starts a term only at its start, so it stores the loss term and stops.
    SingleNode { hard_state: SharedHardState<S>, term: Term, loss_term: Term, stop: Arc<Stop> },
}

/// Makes the term of a starting single node begin a timeline if its backup proves a loss. This saves the worker's
/// restart.
pub fn check_backup<S: Storage>(
    log: &mut OpenLog<S>,
    archive: &S,
    hard_state: &SharedHardState<S>,
) -> Result<(), Fatal> {
    // The worker reports a backup that cannot be read, and tries again.
    let Ok(Some(fork)) = find_fork(&log.storage, &log.meta, archive, log.committed.index) else {
        return Ok(());
    };
    let is_covered = Term(fork.common_term) < log.loss_term;
    if is_loss(&fork) && !is_covered {
        tracing::error!("archive: {}", describe_loss(&fork, archive));
        store_loss_term(hard_state, log.term)?;
        log.loss_term = log.term;
    }
    Ok(())
}

/// Whether `fork` shows that the log has lost the backup's batch. The caller checks whether a loss term already covers
/// that loss.
///
/// A batch of another timeline is no loss. It was either written by a copy of the data directory, whose first own batch
/// starts a timeline, or given up by a forced promotion.
fn is_loss(fork: &Fork) -> bool {
    let starts_timeline = Record::parse(&fork.body).is_ok_and(|(first, _)| first.header().kind == Kind::START_TIMELINE);
    !starts_timeline && !fork.is_other_timeline
}

fn describe_loss<S: Storage>(fork: &Fork, archive: &S) -> String {
    format!(
        "data loss: the backup in {} has committed records from sequence {} on that this journal has lost. Keep it: it may be their \
         only copy (docs/reference/recovery.md, \"The backup is ahead of the journal\")",
        archive.describe(),
        fork.header.first_sequence
    )
}

fn store_loss_term<S: Storage>(hard_state: &SharedHardState<S>, loss_term: Term) -> Result<(), Fatal> {
    hard_state.update(|state| HardState { loss_term: loss_term.0, ..state }).map_err(|e| storage_fatal(&e))
}

#[derive(Clone, Copy, Debug)]
struct AwaitedCommit {
    index: u64,
    /// The end of the log when `index` was read.
    log_end: LogPosition,
}

/// The continuous backup worker.
#[derive(Debug)]
pub struct BackupWorker<S: Storage> {
    journal: S,
    meta: JournalMeta,
    archive: S,
    buffer: Arc<LogBuffer>,
    /// The commit up to which the next step copies, once the journal has synced it.
    awaited_commit: Option<AwaitedCommit>,
    /// `None` before the first step and after an error.
    copy: Option<ContinuousBackup<S, S>>,
    /// Whether the last step has shown that the backup is a prefix of the log.
    is_prefix: bool,
    /// The commit index at the last search for a fork. A backup that is ahead is searched again only when the log has
    /// grown.
    searched_index: Option<u64>,
    loss_handler: LossHandler<S>,
    /// The kind of the error that was logged last, until a step succeeds.
    failure: Option<Discriminant<ArchiveError>>,
    /// Consecutive steps in which the backup was ahead of this node.
    was_ahead: u32,
    copied: Counter,
}

impl<S: Storage> BackupWorker<S> {
    pub fn new(
        journal: &S,
        meta: &JournalMeta,
        archive: S,
        buffer: Arc<LogBuffer>,
        loss_handler: LossHandler<S>,
        counters: &Counters,
    ) -> Self {
        let copied = counters.counter(CounterId::BackupSequence);
        // The series must exist even if no step ever succeeds.
        copied.set(0);
        Self {
            journal: journal.clone(),
            meta: *meta,
            archive,
            awaited_commit: None,
            buffer,
            copy: None,
            is_prefix: false,
            searched_index: None,
            loss_handler,
            failure: None,
            was_ahead: 0,
            copied,
        }
    }

    /// Returns a commit index once the journal is synced up to it. Peers can commit a batch that this disk is still
    /// writing. If the backup had it, a power loss that tears that write would look like a disk that has dropped it.
    fn poll_synced_commit(&mut self) -> Option<u64> {
        let buffer = &self.buffer;
        let current = || AwaitedCommit { index: buffer.commit_index(), log_end: buffer.published_position() };
        let awaited = *self.awaited_commit.get_or_insert_with(current);
        // A truncation lowers the published position, but not below the commit.
        let needed = buffer.published_position().min(awaited.log_end);
        if buffer.durable_position() < needed {
            return None;
        }
        self.awaited_commit = None;
        Some(awaited.index)
    }

    /// Copies the log up to `commit_index`. Returns whether more work is pending.
    fn step(&mut self, commit_index: u64) -> Result<bool, ArchiveError> {
        let was_prefix = std::mem::take(&mut self.is_prefix);
        if !was_prefix && self.searched_index != Some(commit_index) {
            self.searched_index = Some(commit_index);
            set_archive_location(&self.journal, &self.archive)?;
            // The search comes first: a step would delete the backup of a segment that the log has finished since.
            if let Some(fork) = find_fork(&self.journal, &self.meta, &self.archive, commit_index)? {
                self.handle_fork(&fork);
                let name = segment_name(fork.header.position.segment(self.meta.segment_data_length));
                return Err(ArchiveError::OtherLog { directory: self.archive.describe(), name });
            }
        }
        let copy = match &mut self.copy {
            Some(copy) => copy,
            None => {
                let archive = Archive::open(self.archive.clone())?;
                let copy = ContinuousBackup::new(&self.journal, &self.meta, archive);
                self.copy.insert(copy)
            }
        };
        let copied = copy.step(commit_index)?;
        self.is_prefix = true;
        self.was_ahead = 0;
        self.copied.set(copied.tail.next_sequence.saturating_sub(1));
        if self.failure.take().is_some() {
            tracing::info!("archive: continuous backup resumed");
        }
        Ok(copied.has_more)
    }

    fn handle_fork(&self, fork: &Fork) {
        if !is_loss(fork) {
            return;
        }
        let common_term = Term(fork.common_term);
        match &self.loss_handler {
            LossHandler::Cluster(status) => {
                status.repairs.report_lost_batch(LostBatch { index: fork.header.index, common_term })
            }
            // A timeline that began after the fork already covers the loss.
            LossHandler::SingleNode { loss_term, .. } if common_term < *loss_term => {}
            LossHandler::SingleNode { hard_state, term, stop, .. } => {
                let loss = describe_loss(fork, &self.archive);
                let what = format!("{loss}. Start the node again: it begins a new timeline, with trading suspended");
                match store_loss_term(hard_state, term.next()) {
                    Ok(()) => stop.request_with(Fatal::new(ExitCode::Io, what)),
                    Err(fatal) => stop.request_with(fatal),
                }
            }
        }
    }

    fn fail(&mut self, error: &ArchiveError) {
        self.copy = None;
        self.searched_index = None;
        if self.failure.replace(discriminant(error)) != Some(discriminant(error)) {
            tracing::error!("archive: continuous backup is stalled and its lag is growing: {error}; retrying");
        }
    }
}

impl<S: Storage> Worker for BackupWorker<S> {
    fn name(&self) -> &'static str {
        "backup"
    }

    fn do_work(&mut self, _: Now) -> Wake {
        let Some(commit_index) = self.poll_synced_commit() else {
            return Wake::After(PAUSE);
        };
        match self.step(commit_index) {
            Ok(true) => Wake::After(PAUSE),
            Ok(false) => Wake::After(PERIOD),
            // The journal has these batches, but the node does not know yet that they are committed. Without a quorum,
            // as after a restore, that lasts until an operator acts.
            Err(ArchiveError::Ahead { end, .. }) if end <= self.buffer.published_position() => Wake::After(PERIOD),
            // After a start, the node takes a moment to catch up with its leader.
            Err(ArchiveError::Ahead { .. }) if self.was_ahead < AHEAD_MAX => {
                self.was_ahead += 1;
                Wake::After(PERIOD)
            }
            Err(error) => {
                self.fail(&error);
                match error {
                    ArchiveError::OtherLog { .. } => Wake::After(OTHER_LOG_RETRY),
                    ArchiveError::NotMounted { .. } => Wake::After(PERIOD),
                    _ => Wake::After(RETRY),
                }
            }
        }
    }

    fn finish(&mut self, _: Now) {
        for _ in 0..LAST_STEPS_MAX {
            match self.step(self.buffer.commit_index()) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return self.fail(&error),
            }
        }
    }
}
