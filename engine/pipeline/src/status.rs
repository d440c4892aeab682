//! A few shared values by which agents inform each other, in addition to rings and the log buffer. Each has one writer.

use crate::addresses::Addresses;
use crate::audit::PendingAudit;
use crate::succession::Succession;
use lockstep_net::Waker;
use lockstep_record::{LogIndex, Sequence, Term, Timestamp};
use lockstep_runtime::clock;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};

/// The engine's digest, and the batch to which it belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppliedDigest {
    pub index: LogIndex,
    pub digest: u64,
    /// The features that were active after this batch (`Features::set_version`).
    pub feature_set: u64,
}

/// The result of the state machine when the node stopped cleanly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FinalState {
    /// SHA-256 over every field of the state.
    pub hash: [u8; 32],
    /// Sequence of the last applied record.
    pub sequence: Sequence,
}

/// Shared values. The engine writes the applied batch and the deadline, consensus the commit index, the sequencer the
/// clock and the leadership.
#[derive(Debug)]
pub struct Status {
    /// An even value means that the three words below are stable (a seqlock). They must belong to the same batch.
    version: AtomicU64,
    applied_index: AtomicU64,
    digest: AtomicU64,
    feature_set: AtomicU64,
    /// ns since the Unix epoch; `u64::MAX` = none.
    deadline_ns: AtomicU64,
    commit_index: AtomicU64,
    applied_sequence: AtomicU64,
    /// Rises while the engine works on a long batch or hands on its events.
    engine_progress: AtomicU64,
    clock_agrees_at_ns: AtomicU64,
    /// The term in which this node leads; 0 = it does not lead.
    leading_term: AtomicU64,
    /// True when the operator's thread knows which logins are in force.
    logins_settled: AtomicBool,
    /// In a group: the node that leads; 0 = nobody, as far as this node knows.
    leader: AtomicU64,
    /// In a group: the leaders before this node.
    pub succession: Succession,
    /// In a group: where its nodes are.
    pub addresses: Addresses,
    /// In a cluster: who accepted a data loss, until the log has it.
    pub audit: PendingAudit,
    /// In a group: the disk is nearly full, so another node should lead.
    disk_is_full: AtomicBool,
    /// In a group: the term in which this node has seen to definitions and calendar, and takes logins.
    serving_term: AtomicU64,
    /// In a group: this node's state may be wrong, so clients are told nothing.
    is_silent: AtomicBool,
    /// In a group: the last batch after which a majority had the same state.
    confirmed_index: AtomicU64,
    /// Batches are acknowledged before they are on disk, so the journal may gather what it writes.
    may_write_late: AtomicBool,
    /// The address where clients are served, and the name of the driver.
    listening: OnceLock<(SocketAddr, &'static str)>,
    final_state: OnceLock<FinalState>,
    /// In a group: the leader that this node knows has been silent for a while.
    is_leader_silent: AtomicBool,
    /// The record before which the engine waits, because applying it aborted the last run; 0 = none.
    held_sequence: AtomicU64,
    /// The batch with that record, when the engine has come to it; 0 = not yet.
    held_index: AtomicU64,
    /// Most other nodes have applied that record.
    may_apply_held: AtomicBool,
    /// In a group: wakes the thread of consensus, if it sleeps.
    consensus_waker: OnceLock<Waker>,
    /// Wakes the gateway's thread, if it sleeps.
    gateway_waker: OnceLock<Waker>,
}

impl Status {
    pub fn new(applied: AppliedDigest, commit_index: LogIndex) -> Self {
        Self {
            version: AtomicU64::new(0),
            applied_index: AtomicU64::new(applied.index.0),
            digest: AtomicU64::new(applied.digest),
            feature_set: AtomicU64::new(applied.feature_set),
            deadline_ns: AtomicU64::new(u64::MAX),
            commit_index: AtomicU64::new(commit_index.0),
            applied_sequence: AtomicU64::new(0),
            engine_progress: AtomicU64::new(0),
            clock_agrees_at_ns: AtomicU64::new(0),
            leading_term: AtomicU64::new(0),
            logins_settled: AtomicBool::new(false),
            leader: AtomicU64::new(0),
            succession: Succession::default(),
            addresses: Addresses::default(),
            audit: PendingAudit::default(),
            disk_is_full: AtomicBool::new(false),
            serving_term: AtomicU64::new(0),
            is_silent: AtomicBool::new(false),
            confirmed_index: AtomicU64::new(0),
            may_write_late: AtomicBool::new(false),
            listening: OnceLock::new(),
            final_state: OnceLock::new(),
            is_leader_silent: AtomicBool::new(false),
            held_sequence: AtomicU64::new(0),
            held_index: AtomicU64::new(0),
            may_apply_held: AtomicBool::new(false),
            consensus_waker: OnceLock::new(),
            gateway_waker: OnceLock::new(),
        }
    }

    /// Consensus of a group only, once.
    pub fn set_consensus_waker(&self, waker: Waker) {
        let _ = self.consensus_waker.set(waker);
    }

    /// There is a new batch for the other nodes. If consensus does not sleep, this costs a fence.
    #[inline]
    pub fn wake_consensus(&self) {
        if let Some(waker) = self.consensus_waker.get() {
            waker.wake();
        }
    }

    /// Once, before any thread runs.
    pub fn set_gateway_waker(&self, waker: Waker) {
        let _ = self.gateway_waker.set(waker);
    }

    /// Only the engine calls this.
    pub fn set_applied(
        &self,
        applied: AppliedDigest,
        sequence: Sequence,
        next_deadline: Option<Timestamp>,
    ) {
        let version = self.version.load(Ordering::Relaxed);
        self.version.store(version + 1, Ordering::Relaxed);
        fence(Ordering::Release);
        self.applied_index.store(applied.index.0, Ordering::Relaxed);
        self.digest.store(applied.digest, Ordering::Relaxed);
        self.feature_set
            .store(applied.feature_set, Ordering::Relaxed);
        self.version.store(version + 2, Ordering::Release);
        self.applied_sequence.store(sequence.0, Ordering::Release);
        self.deadline_ns
            .store(next_deadline.map_or(u64::MAX, |t| t.0), Ordering::Relaxed);
    }

    /// Only the engine calls this. A new value shows that it does not hang, although it has completed no batch.
    pub fn set_engine_progress(&self, progress: u64) {
        self.engine_progress.store(progress, Ordering::Relaxed);
    }

    pub fn engine_progress(&self) -> u64 {
        self.engine_progress.load(Ordering::Relaxed)
    }

    /// Only the operator's thread calls this, when the results of the start's definitions are known.
    pub fn set_logins_settled(&self) {
        self.logins_settled.store(true, Ordering::Release);
    }

    pub fn are_logins_settled(&self) -> bool {
        self.logins_settled.load(Ordering::Acquire)
    }

    /// Consensus of a group only. `term`: of this leader; 0 if there is none.
    pub fn set_leader(&self, node: u64, term: u64) {
        if self.leader() != node || self.succession.leader_term() != term {
            self.leader.store(node, Ordering::Relaxed);
            self.succession.set_leader_term(term);
        }
    }

    /// Consensus of a group only. Clients are not sent to a leader that may be lost.
    pub fn set_leader_silent(&self, is_silent: bool) {
        self.is_leader_silent.store(is_silent, Ordering::Relaxed);
    }

    pub fn is_leader_silent(&self) -> bool {
        self.is_leader_silent.load(Ordering::Relaxed)
    }

    /// Only the engine calls this: it waits before a record (`pipeline::poison`); 0 = no longer. `index`: of the batch with the
    /// record, if the engine has come to it, else 0.
    pub fn set_held(&self, sequence: Sequence, index: LogIndex) {
        self.held_index.store(index.0, Ordering::Relaxed);
        self.held_sequence.store(sequence.0, Ordering::Release);
    }

    /// The record before which the engine waits.
    pub fn held(&self) -> Option<Sequence> {
        let sequence = self.held_sequence.load(Ordering::Acquire);
        (sequence != 0).then_some(Sequence(sequence))
    }

    /// The batch before which the engine waits because of that record.
    pub fn held_index(&self) -> Option<LogIndex> {
        let index = self.held_index.load(Ordering::Relaxed);
        (index != 0).then_some(LogIndex(index))
    }

    /// Consensus of a group only: most other nodes have applied the record, so it is not at fault.
    pub fn permit_held(&self) {
        self.may_apply_held.store(true, Ordering::Release);
    }

    pub fn may_apply_held(&self) -> bool {
        self.may_apply_held.load(Ordering::Acquire)
    }

    /// In a group: the node that leads, as far as this one knows; 0 = nobody.
    pub fn leader(&self) -> u64 {
        self.leader.load(Ordering::Relaxed)
    }

    /// Operator's thread of a group only.
    pub fn set_disk_full(&self, is_full: bool) {
        self.disk_is_full.store(is_full, Ordering::Relaxed);
    }

    /// In a group: whether the disk has too little room for new orders, so that another node should lead.
    pub fn is_disk_full(&self) -> bool {
        self.disk_is_full.load(Ordering::Relaxed)
    }

    /// Operator's thread of a group only: this node takes logins in `term`.
    pub fn set_serving(&self, term: Term) {
        self.serving_term.store(term.0, Ordering::Release);
        if let Some(waker) = self.gateway_waker.get() {
            waker.wake();
        }
    }

    /// In a group: whether this node takes logins.
    pub fn is_serving(&self) -> bool {
        let term = self.serving_term.load(Ordering::Acquire);
        term != 0 && term == self.leading_term.load(Ordering::Relaxed) && !self.is_silent()
    }

    /// Consensus of a group only: nobody gets an answer of this node, because its state may be wrong.
    pub fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Release);
    }

    #[inline]
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Acquire)
    }

    /// Consensus of a group only: up to this batch a majority has the same state.
    pub fn set_confirmed_index(&self, index: u64) {
        self.confirmed_index.store(index, Ordering::Release);
    }

    pub fn confirmed_index(&self) -> LogIndex {
        LogIndex(self.confirmed_index.load(Ordering::Acquire))
    }

    /// In a group consensus calls this, because the policy may change. Otherwise it is set once.
    pub fn set_may_write_late(&self, may_write_late: bool) {
        if may_write_late != self.may_write_late() {
            self.may_write_late.store(may_write_late, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn may_write_late(&self) -> bool {
        self.may_write_late.load(Ordering::Relaxed)
    }

    /// Only the gateway calls this, once.
    pub fn set_listening(&self, address: SocketAddr, driver: &'static str) {
        let _ = self.listening.set((address, driver));
    }

    /// Address and driver. `None` until clients are served.
    pub fn listening(&self) -> Option<(SocketAddr, &'static str)> {
        self.listening.get().copied()
    }

    /// The newest pair that can be read without waiting. `index` is 0 if the engine is writing one at this moment.
    pub fn applied(&self) -> AppliedDigest {
        let before = self.version.load(Ordering::Acquire);
        let applied = AppliedDigest {
            index: LogIndex(self.applied_index.load(Ordering::Relaxed)),
            digest: self.digest.load(Ordering::Relaxed),
            feature_set: self.feature_set.load(Ordering::Relaxed),
        };
        fence(Ordering::Acquire);
        let stable = before.is_multiple_of(2) && before == self.version.load(Ordering::Relaxed);
        if stable {
            applied
        } else {
            AppliedDigest::default()
        }
    }

    pub fn applied_index(&self) -> LogIndex {
        LogIndex(self.applied_index.load(Ordering::Relaxed))
    }

    /// Every record up to this one has been applied, and its events are in the egress ring.
    pub fn applied_sequence(&self) -> Sequence {
        Sequence(self.applied_sequence.load(Ordering::Acquire))
    }

    pub fn next_deadline(&self) -> Option<Timestamp> {
        let at = self.deadline_ns.load(Ordering::Relaxed);
        (at != u64::MAX).then_some(Timestamp(at))
    }

    /// Only the engine calls this, once, when the node stops cleanly and everything is applied.
    pub fn set_final(&self, state: FinalState) {
        // The first value stays. If the engine is asked twice, it has applied nothing in between.
        let _ = self.final_state.set(state);
    }

    /// `None` until a clean stop is complete.
    pub fn final_state(&self) -> Option<FinalState> {
        self.final_state.get().copied()
    }

    /// Stores `BatchClock::agrees_at_ns`. Only the sequencer calls this. It writes only a changed value, so that other
    /// threads keep their cached copy.
    pub fn set_clock_agrees_at_ns(&self, at_ns: u64) {
        if at_ns != self.clock_agrees_at_ns.load(Ordering::Relaxed) {
            self.clock_agrees_at_ns.store(at_ns, Ordering::Relaxed);
        }
    }

    /// How far venue time is ahead of a wall clock that shows `wall_ns`; 0 = not ahead.
    pub fn clock_ahead_ns(&self, wall_ns: u64) -> u64 {
        clock::ahead_at(wall_ns, self.clock_agrees_at_ns.load(Ordering::Relaxed))
    }

    /// Sets the term whose records the sequencer accepts, or none. Only the sequencer calls this.
    pub fn set_leading(&self, term: Option<Term>) {
        self.leading_term
            .store(term.map_or(0, |term| term.0), Ordering::Release);
    }

    /// The term in which this node leads. `None` if it does not lead.
    pub fn leading(&self) -> Option<Term> {
        let term = self.leading_term.load(Ordering::Acquire);
        (term != 0).then_some(Term(term))
    }

    /// The tag for records in a ring to the sequencer: the term in which they are written. The sequencer drops records
    /// with another tag.
    #[inline]
    pub fn term_tag(&self) -> u32 {
        self.leading_term.load(Ordering::Acquire) as u32
    }

    /// [`Self::term_tag`] for the gateway: 0 also while this node must be silent.
    #[inline]
    pub fn client_tag(&self) -> u32 {
        match self.is_silent() {
            false => self.term_tag(),
            true => 0,
        }
    }

    /// Only consensus calls this.
    pub fn set_commit_index(&self, index: LogIndex) {
        self.commit_index.store(index.0, Ordering::Relaxed);
    }

    pub fn commit_index(&self) -> LogIndex {
        LogIndex(self.commit_index.load(Ordering::Relaxed))
    }
}
