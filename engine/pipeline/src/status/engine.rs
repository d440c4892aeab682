//! The values that the engine writes. Nothing else may call the setters of this file.

use super::Status;
use lockstep_record::{LogIndex, Sequence, Timestamp};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering, fence};

/// The engine's digest, and the batch to which it belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppliedDigest {
    pub index: LogIndex,
    pub digest: u64,
    /// The features that were active after this batch (`Features::set_version`).
    pub feature_set: u64,
}

/// The final state of the state machine after a graceful shutdown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FinalState {
    /// SHA-256 over every field of the state.
    pub hash: [u8; 32],
    /// Sequence of the last applied record.
    pub sequence: Sequence,
}

#[derive(Debug, Default)]
pub(super) struct EngineStatus {
    /// An even value means that the three words below are stable (a seqlock). They must belong to the same batch.
    version: AtomicU64,
    applied_index: AtomicU64,
    digest: AtomicU64,
    feature_set: AtomicU64,
    /// ns since the Unix epoch; `u64::MAX` = none.
    deadline_ns: AtomicU64,
    applied_sequence: AtomicU64,
    /// Increases while the engine applies a long batch or drains its events.
    engine_progress: AtomicU64,
    /// [`StateMachine::access_sequence`](lockstep_core::StateMachine::access_sequence) of the applied state.
    access_sequence: AtomicU64,
    final_state: OnceLock<FinalState>,
    /// The poison record before which the engine holds; 0 = none.
    held_sequence: AtomicU64,
    /// The batch that contains that record, once the engine has reached it; 0 = not yet.
    held_index: AtomicU64,
}

impl EngineStatus {
    pub(super) fn new(applied: AppliedDigest) -> Self {
        Self {
            applied_index: AtomicU64::new(applied.index.0),
            digest: AtomicU64::new(applied.digest),
            feature_set: AtomicU64::new(applied.feature_set),
            deadline_ns: AtomicU64::new(u64::MAX),
            ..Self::default()
        }
    }
}

impl Status {
    pub fn set_applied(&self, applied: AppliedDigest, sequence: Sequence, next_deadline: Option<Timestamp>) {
        let version = self.engine.version.load(Ordering::Relaxed);
        self.engine.version.store(version + 1, Ordering::Relaxed);
        fence(Ordering::Release);
        self.engine.applied_index.store(applied.index.0, Ordering::Relaxed);
        self.engine.digest.store(applied.digest, Ordering::Relaxed);
        self.engine.feature_set.store(applied.feature_set, Ordering::Relaxed);
        self.engine.version.store(version + 2, Ordering::Release);
        self.engine.applied_sequence.store(sequence.0, Ordering::Release);
        self.engine.deadline_ns.store(next_deadline.map_or(u64::MAX, |t| t.0), Ordering::Relaxed);
    }

    /// A new value shows that the engine is not hung, even if it has completed no batch.
    pub fn set_engine_progress(&self, progress: u64) {
        self.engine.engine_progress.store(progress, Ordering::Relaxed);
    }

    pub fn engine_progress(&self) -> u64 {
        self.engine.engine_progress.load(Ordering::Relaxed)
    }

    pub fn set_access_sequence(&self, sequence: Sequence) {
        self.engine.access_sequence.store(sequence.0, Ordering::Relaxed);
    }

    /// The last applied record that changed a credential or the calendar.
    pub fn access_sequence(&self) -> Sequence {
        Sequence(self.engine.access_sequence.load(Ordering::Relaxed))
    }

    /// `sequence` is the poison record before which the engine holds ([`crate::poison`]); 0 = none. `index` is the
    /// record's batch once the engine has reached it, else 0.
    pub fn set_held(&self, sequence: Sequence, index: LogIndex) {
        self.engine.held_index.store(index.0, Ordering::Relaxed);
        self.engine.held_sequence.store(sequence.0, Ordering::Release);
    }

    /// The poison record before which the engine holds.
    pub fn held(&self) -> Option<Sequence> {
        let sequence = self.engine.held_sequence.load(Ordering::Acquire);
        (sequence != 0).then_some(Sequence(sequence))
    }

    /// The batch that contains that record, once the engine has reached it.
    pub fn held_index(&self) -> Option<LogIndex> {
        let index = self.engine.held_index.load(Ordering::Relaxed);
        (index != 0).then_some(LogIndex(index))
    }

    /// The latest applied digest, read without blocking. `index` is 0 if the engine is updating it
    /// concurrently.
    #[inline]
    pub fn applied(&self) -> AppliedDigest {
        let before = self.engine.version.load(Ordering::Acquire);
        let applied = AppliedDigest {
            index: LogIndex(self.engine.applied_index.load(Ordering::Relaxed)),
            digest: self.engine.digest.load(Ordering::Relaxed),
            feature_set: self.engine.feature_set.load(Ordering::Relaxed),
        };
        fence(Ordering::Acquire);
        let stable = before.is_multiple_of(2) && before == self.engine.version.load(Ordering::Relaxed);
        if stable { applied } else { AppliedDigest::default() }
    }

    #[inline]
    pub fn applied_index(&self) -> LogIndex {
        LogIndex(self.engine.applied_index.load(Ordering::Relaxed))
    }

    /// Every record up to this one has been applied, and its events are in the egress ring.
    #[inline]
    pub fn applied_sequence(&self) -> Sequence {
        Sequence(self.engine.applied_sequence.load(Ordering::Acquire))
    }

    #[inline]
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let at = self.engine.deadline_ns.load(Ordering::Relaxed);
        (at != u64::MAX).then_some(Timestamp(at))
    }

    /// Called once, when a graceful shutdown has applied everything.
    pub fn set_final(&self, state: FinalState) {
        // The first value stays: the engine applies nothing between two calls.
        let _ = self.engine.final_state.set(state);
    }

    /// `None` until a graceful shutdown is complete.
    pub fn final_state(&self) -> Option<FinalState> {
        self.engine.final_state.get().copied()
    }
}
