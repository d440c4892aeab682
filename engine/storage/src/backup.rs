//! Continuous backup: keeps a full copy of the venue in the archive, with at most a second of lag
//! (`archive.continuous`).
//!
//! The archive's disk may be remote, slow or temporarily unavailable. This worker therefore has its
//! own thread, and an error only delays it.

use lockstep_journal::LogBuffer;
use lockstep_journal::archive::{Archive, ArchiveError, ContinuousBackup};
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::storage::Storage;
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::worker::{Wake, Worker};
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

/// The continuous backup worker.
#[derive(Debug)]
pub struct BackupWorker<S: Storage> {
    journal: S,
    meta: JournalMeta,
    archive: S,
    buffer: Arc<LogBuffer>,
    /// `None` before the first step and after an error.
    copy: Option<ContinuousBackup<S, S>>,
    has_failed: bool,
    /// Consecutive steps in which the backup was ahead of this node.
    was_ahead: u32,
    copied: Counter,
}

impl<S: Storage> BackupWorker<S> {
    pub fn new(journal: &S, meta: &JournalMeta, archive: S, buffer: Arc<LogBuffer>, counters: &Counters) -> Self {
        let copied = counters.counter(CounterId::BackupSequence);
        // The series must exist even if no step ever succeeds.
        copied.set(0);
        Self {
            journal: journal.clone(),
            meta: *meta,
            archive,
            buffer,
            copy: None,
            has_failed: false,
            was_ahead: 0,
            copied,
        }
    }

    /// Returns whether more work is pending.
    fn step(&mut self) -> Result<bool, ArchiveError> {
        let copy = match &mut self.copy {
            Some(copy) => copy,
            None => {
                let archive = Archive::open(self.archive.clone())?;
                let copy = ContinuousBackup::new(&self.journal, &self.meta, archive);
                self.copy.insert(copy)
            }
        };
        let copied = copy.step(self.buffer.commit_index())?;
        self.was_ahead = 0;
        self.copied.set(copied.tail.next_sequence.saturating_sub(1));
        if std::mem::take(&mut self.has_failed) {
            tracing::info!("archive: continuous backup resumed");
        }
        Ok(copied.has_more)
    }

    fn fail(&mut self, error: &ArchiveError) {
        self.copy = None;
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::error!(
                "archive: continuous backup is stalled and its lag is growing: {error}; trading continues, retrying"
            );
        }
    }
}

impl<S: Storage> Worker for BackupWorker<S> {
    fn name(&self) -> &'static str {
        "backup"
    }

    fn do_work(&mut self, _: Now) -> Wake {
        match self.step() {
            Ok(true) => Wake::After(PAUSE),
            Ok(false) => Wake::After(PERIOD),
            // The journal has these batches, but the node does not know yet that they are committed. Without a quorum, as after
            // a restore, that lasts until an operator acts.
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
                    _ => Wake::After(RETRY),
                }
            }
        }
    }

    fn finish(&mut self, _: Now) {
        for _ in 0..LAST_STEPS_MAX {
            match self.step() {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return self.fail(&error),
            }
        }
    }
}
