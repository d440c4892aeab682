//! Keeps a copy of the whole venue in the archive, a second behind at most (`archive.continuous`).
//!
//! The archive's disk may be remote, slow or away for a while. So this helper has a thread of its own, and an error only delays it.

use lockstep_journal::LogBuffer;
use lockstep_journal::archive::{Archive, ArchiveError, LiveCopy};
use lockstep_journal::folder::JournalMeta;
use lockstep_journal::storage::Storage;
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::helper::{Helper, Turn};
use std::sync::Arc;
use std::time::Duration;

/// Between two looks for new batches.
const PERIOD: Duration = Duration::from_millis(500);
/// Between two pieces of a longer work.
const PAUSE: Duration = Duration::from_millis(2);
/// After an error.
const RETRY: Duration = Duration::from_secs(5);
/// If the archive has another log, because a whole segment is read to find this out.
const OTHER_LOG_RETRY: Duration = Duration::from_secs(60);
/// After so many steps in which the copy had more than this node, people are told.
const AHEAD_MAX: u32 = 20;
/// So many steps complete the copy when the node stops. The next start goes on with the rest.
const LAST_STEPS_MAX: usize = 1_000;

/// See the module.
#[derive(Debug)]
pub struct LiveCopyHelper<S: Storage> {
    journal: S,
    meta: JournalMeta,
    archive: S,
    buffer: Arc<LogBuffer>,
    /// `None` before the first step and after an error.
    copy: Option<LiveCopy<S, S>>,
    has_failed: bool,
    /// How often in succession the copy had more than this node.
    was_ahead: u32,
    copied: Counter,
}

impl<S: Storage> LiveCopyHelper<S> {
    pub fn new(
        journal: &S,
        meta: &JournalMeta,
        archive: S,
        buffer: Arc<LogBuffer>,
        counters: &Counters,
    ) -> Self {
        Self {
            journal: journal.clone(),
            meta: *meta,
            archive,
            buffer,
            copy: None,
            has_failed: false,
            was_ahead: 0,
            copied: counters.counter(CounterId::CopiedSequence),
        }
    }

    /// Returns whether there is more to do at once.
    fn step(&mut self) -> Result<bool, ArchiveError> {
        let copy = match &mut self.copy {
            Some(copy) => copy,
            None => {
                let archive = Archive::open(self.archive.clone())?;
                let copy = LiveCopy::new(&self.journal, &self.meta, archive);
                self.copy.insert(copy)
            }
        };
        let copied = copy.step(self.buffer.commit_index())?;
        self.was_ahead = 0;
        self.copied.set(copied.tail.next_sequence.saturating_sub(1));
        if std::mem::take(&mut self.has_failed) {
            tracing::info!("archive: the live copy goes on");
        }
        Ok(copied.has_more)
    }

    fn fail(&mut self, error: &ArchiveError) {
        self.copy = None;
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::error!(
                "archive: the live copy waits, and grows old: {error}; the venue trades on, and this is tried again"
            );
        }
    }
}

impl<S: Storage> Helper for LiveCopyHelper<S> {
    fn name(&self) -> &'static str {
        "live-copy"
    }

    fn do_work(&mut self, _: Now) -> Turn {
        match self.step() {
            Ok(true) => Turn::After(PAUSE),
            Ok(false) => Turn::After(PERIOD),
            // After its start, a node needs a moment to know what is committed.
            Err(ArchiveError::Ahead { .. }) if self.was_ahead < AHEAD_MAX => {
                self.was_ahead += 1;
                Turn::After(PERIOD)
            }
            Err(error) => {
                self.fail(&error);
                match error {
                    ArchiveError::OtherLog { .. } => Turn::After(OTHER_LOG_RETRY),
                    _ => Turn::After(RETRY),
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
