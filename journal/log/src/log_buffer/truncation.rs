//! Truncates uncommitted batches from the end of the log. The follower and the journal's writer
//! alternate:
//!
//! | step | actor | action |
//! |---|---|---|
//! | `Wanted` | writer | once no write is in flight, rewinds the durable position |
//! | `Quiet` | follower | rewinds the published position; once no reader holds truncated bytes, zeroes them |
//! | `Zeroed` | writer | writes the zeros over the dropped batches, and syncs them |
//! | `None` | follower | accepts new batches |
//!
//! If the process dies before the zeros are on disk, a prefix of the old end is left; afterwards it is gone. No new
//! batch is published in between, so the end is never a mixture of old and new batches.

use crate::LogPosition;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    None,
    Wanted,
    Quiet,
    Zeroed,
}

const STEPS: [Step; 4] = [Step::None, Step::Wanted, Step::Quiet, Step::Zeroed];

#[derive(Debug, Default)]
pub struct Truncation {
    step: AtomicU32,
    end: AtomicU64,
    first_dropped: AtomicU64,
}

impl Truncation {
    /// The follower calls it in step `None`.
    pub(super) fn begin(&self, end: LogPosition, first_dropped: LogPosition) {
        assert_eq!(self.step(), Step::None, "a truncation is in progress");
        self.end.store(end.0, Ordering::Relaxed);
        self.first_dropped.store(first_dropped.0, Ordering::Relaxed);
        self.advance_to(Step::Wanted);
    }

    #[inline]
    pub fn step(&self) -> Step {
        STEPS[self.step.load(Ordering::Acquire) as usize % STEPS.len()]
    }

    /// Only the actor of the current step may call this.
    pub fn advance_to(&self, step: Step) {
        self.step.store(step as u32, Ordering::Release);
    }

    /// The end of the log after the truncation.
    pub fn end(&self) -> LogPosition {
        LogPosition(self.end.load(Ordering::Relaxed))
    }

    /// The start of the first dropped batch: at the new end of the log, or at the start of the next segment.
    pub fn first_dropped(&self) -> LogPosition {
        LogPosition(self.first_dropped.load(Ordering::Relaxed))
    }
}
