//! The values that the sequencer writes. Nothing else may call the setters of this file.

use super::Status;
use lockstep_record::Term;
use lockstep_runtime::clock;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct SequencerStatus {
    clock_agrees_at_ns: AtomicU64,
    /// The term in which this node leads; 0 = it does not lead.
    leading_term: AtomicU64,
    /// How often the sequencer has begun to lead. After a failed leadership transfer, it does so again in the same
    /// term.
    sequencer_starts: AtomicU64,
}

impl Status {
    /// Stores `BatchClock::agrees_at_ns`. It writes only a changed value, so that other threads keep their cached copy.
    #[inline]
    pub fn set_clock_agrees_at_ns(&self, at_ns: u64) {
        if at_ns != self.sequencer.clock_agrees_at_ns.load(Ordering::Relaxed) {
            self.sequencer.clock_agrees_at_ns.store(at_ns, Ordering::Relaxed);
        }
    }

    /// How far venue time is ahead of a wall clock that shows `wall_ns`; 0 = not ahead.
    pub fn clock_ahead_ns(&self, wall_ns: u64) -> u64 {
        clock::ahead_at(wall_ns, self.sequencer.clock_agrees_at_ns.load(Ordering::Relaxed))
    }

    /// Sets the term whose records the sequencer accepts, or none.
    pub fn set_leading(&self, term: Option<Term>) {
        self.sequencer.leading_term.store(term.map_or(0, |term| term.0), Ordering::Release);
    }

    /// Called before [`Self::set_leading`].
    pub fn set_sequencer_starts(&self, count: u64) {
        self.sequencer.sequencer_starts.store(count, Ordering::Relaxed);
    }

    /// Read it after the term. Each start ends all connections in the log, even if the term is the same.
    #[inline]
    pub fn sequencer_starts(&self) -> u64 {
        self.sequencer.sequencer_starts.load(Ordering::Relaxed)
    }

    /// The term in which this node leads. `None` if it does not lead.
    #[inline]
    pub fn leading(&self) -> Option<Term> {
        let term = self.sequencer.leading_term.load(Ordering::Acquire);
        (term != 0).then_some(Term(term))
    }

    /// The tag for records in a ring to the sequencer: the term in which they are written. The sequencer drops records
    /// with another tag.
    #[inline]
    pub fn term_tag(&self) -> u32 {
        self.sequencer.leading_term.load(Ordering::Acquire) as u32
    }
}
