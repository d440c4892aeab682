//! Tells the sequencer whether it may append, and where the log continues. Consensus decides this.
//!
//! The sequencer reads one word in each duty cycle, and takes a lock only when this word has changed.
//!
//! When consensus takes the right to append away, the sequencer may still add a batch of the old term. So consensus
//! waits until the sequencer has seen the change ([`Leadership::is_followed`]). Only then may other code write to the
//! log.

use super::consensus::LogEnd;
use lockstep_record::Term;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::StartTimeline;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

/// The right to append to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lead {
    pub term: Term,
    /// The end of the log, which the term's first batch continues.
    pub end: LogEnd,
    /// Kind of the first batch. The sequencer seals it at once, because batches of earlier terms are committed only
    /// together with it.
    pub begins_with: BatchKind,
    /// The record of that batch, if acknowledged batches may have been lost. So no log has a batch after the fork without it.
    pub timeline: Option<StartTimeline>,
}

/// The last decision of consensus, and the last one that the sequencer has seen.
#[derive(Debug, Default)]
pub struct Leadership {
    /// Counts the decisions of consensus; 0 = none yet.
    decisions: AtomicU64,
    /// The number of the last decision that the sequencer acts on.
    followed: AtomicU64,
    /// The last decision and its number. The sequencer must follow both or neither, and consensus may decide again while it
    /// reads them.
    decision: Mutex<(u64, Option<Lead>)>,
    /// A record that consensus wants in a batch of the kind `Membership`.
    order: Mutex<Option<Vec<u8>>>,
    has_order: AtomicBool,
    /// Whether another node must lead before this node stops.
    is_of_group: bool,
}

impl Leadership {
    fn lock(&self) -> MutexGuard<'_, (u64, Option<Lead>)> {
        self.decision.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Creates the value for a member of a group.
    pub fn of_group() -> Self {
        Self {
            is_of_group: true,
            ..Self::default()
        }
    }

    /// Whether consensus withdraws the right to append before the node stops.
    pub fn is_of_group(&self) -> bool {
        self.is_of_group
    }

    /// Consensus calls this. The sequencer writes the record next, unless its term ends first.
    pub fn order(&self, record: Vec<u8>) {
        *self.order.lock().unwrap_or_else(|e| e.into_inner()) = Some(record);
        self.has_order.store(true, Ordering::Release);
    }

    /// The sequencer calls this. The record to write now.
    #[inline(always)]
    pub fn take_order(&self) -> Option<Vec<u8>> {
        match self.has_order.load(Ordering::Acquire) {
            false => None,
            true => self.take(),
        }
    }

    #[cold]
    fn take(&self) -> Option<Vec<u8>> {
        self.has_order.store(false, Ordering::Relaxed);
        self.order.lock().unwrap_or_else(|e| e.into_inner()).take()
    }

    /// Consensus calls this. `None`: this node does not lead.
    pub fn decide(&self, decision: Option<Lead>) {
        // An order belongs to a term.
        self.take();
        let mut last = self.lock();
        *last = (last.0 + 1, decision);
        self.decisions.store(last.0, Ordering::Release);
    }

    /// Consensus calls this. Whether the sequencer acts on the last decision. Then every batch that it sealed before is
    /// published.
    pub fn is_followed(&self) -> bool {
        self.followed.load(Ordering::Acquire) == self.decisions.load(Ordering::Relaxed)
    }

    /// The sequencer calls this. The number of the last decision.
    #[inline(always)]
    pub fn decisions(&self) -> u64 {
        self.decisions.load(Ordering::Acquire)
    }

    /// The sequencer calls this. The last decision and its number.
    pub fn decision(&self) -> (u64, Option<Lead>) {
        *self.lock()
    }

    /// The sequencer calls this when it acts on a decision.
    pub fn set_followed(&self, decision: u64) {
        self.followed.store(decision, Ordering::Release);
    }
}
