//! Passes leadership decisions from consensus to the sequencer: whether it may append, and where
//! the log continues.
//!
//! The sequencer reads one word in each duty cycle, and takes a lock only when this word has changed.
//!
//! After consensus revokes leadership, the sequencer may still append a batch of the old term.
//! Consensus therefore waits for its acknowledgement ([`Leadership::is_followed`]) before any other
//! writer may use the log.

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
    /// The record of that batch, if acknowledged batches may have been lost. It thus precedes every
    /// batch after the fork, in every log.
    pub timeline: Option<StartTimeline>,
    /// Venue time stands still until the control worker has halted the instruments of a suspended venue. Timers fire
    /// before a batch's records, so an auction that is due would otherwise trade before its halt.
    pub freezes_time: bool,
}

/// The latest decision of consensus, and the latest that the sequencer has acknowledged.
#[derive(Debug, Default)]
pub struct Leadership {
    /// Counts the decisions of consensus; 0 = none yet.
    decisions: AtomicU64,
    /// The number of the last decision that the sequencer has acknowledged.
    followed: AtomicU64,
    /// The last decision and its number. They are read together, because consensus may decide again
    /// at any time.
    decision: Mutex<(u64, Option<Lead>)>,
    /// A record that consensus has proposed for a `Membership` batch.
    proposal: Mutex<Option<Vec<u8>>>,
    has_proposal: AtomicBool,
    /// Whether this node must transfer leadership before it stops.
    is_clustered: bool,
}

impl Leadership {
    fn lock(&self) -> MutexGuard<'_, (u64, Option<Lead>)> {
        self.decision.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Creates the value for a cluster node.
    pub fn clustered() -> Self {
        Self { is_clustered: true, ..Self::default() }
    }

    /// Whether consensus revokes leadership before the node stops.
    pub fn is_clustered(&self) -> bool {
        self.is_clustered
    }

    /// Called by consensus. The sequencer writes the record next, unless its term ends first.
    pub fn propose(&self, record: Vec<u8>) {
        *self.proposal.lock().unwrap_or_else(|e| e.into_inner()) = Some(record);
        self.has_proposal.store(true, Ordering::Release);
    }

    /// Called by the sequencer. Takes the proposed record, if any.
    #[inline(always)]
    pub fn take_proposal(&self) -> Option<Vec<u8>> {
        if !self.has_proposal.load(Ordering::Acquire) { None } else { self.take() }
    }

    #[cold]
    fn take(&self) -> Option<Vec<u8>> {
        self.has_proposal.store(false, Ordering::Relaxed);
        self.proposal.lock().unwrap_or_else(|e| e.into_inner()).take()
    }

    /// Called by consensus. `None`: this node does not lead.
    pub fn decide(&self, decision: Option<Lead>) {
        // A proposal is valid only in its term.
        self.take();
        let mut last = self.lock();
        *last = (last.0 + 1, decision);
        self.decisions.store(last.0, Ordering::Release);
    }

    /// Called by consensus. Whether the sequencer has acknowledged the last decision. If so, all
    /// batches that it sealed before are published.
    pub fn is_followed(&self) -> bool {
        self.followed.load(Ordering::Acquire) == self.decisions.load(Ordering::Relaxed)
    }

    /// Called by the sequencer. The number of the last decision.
    #[inline(always)]
    pub fn decisions(&self) -> u64 {
        self.decisions.load(Ordering::Acquire)
    }

    /// Called by the sequencer. The last decision and its number.
    pub fn decision(&self) -> (u64, Option<Lead>) {
        *self.lock()
    }

    /// Called by the sequencer to acknowledge a decision.
    pub fn set_followed(&self, decision: u64) {
        self.followed.store(decision, Ordering::Release);
    }
}
