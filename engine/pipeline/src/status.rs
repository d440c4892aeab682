//! Values that agents share outside the rings and the log buffer. Each has one writer.

use crate::addresses::Addresses;
use crate::audit::PendingAudit;
use crate::batch_times::BatchTimes;
use crate::feed_status::FeedStatus;
use crate::gateway_keys::GatewayKeys;
use crate::leader_history::LeaderHistory;
use crate::repairs::Repairs;
use crate::stream_status::StreamStatus;
use crate::suspension::SuspensionStatus;
use crate::wakers::Wakers;
use crossbeam_utils::CachePadded;
use lockstep_api::config::AgentName;
use lockstep_record::{LogIndex, Sequence, Term, Timestamp};
use lockstep_runtime::clock;
use lockstep_runtime::counters::ChecksumHistory;
use lockstep_runtime::pulse::Pulse;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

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
    /// Increases while the engine applies a long batch or drains its events.
    engine_progress: AtomicU64,
    clock_agrees_at_ns: AtomicU64,
    /// The term in which this node leads; 0 = it does not lead.
    leading_term: AtomicU64,
    /// How often the sequencer has begun to lead. After a failed leadership transfer, it does so again in the same term.
    sequencer_starts: AtomicU64,
    /// [`StateMachine::access_sequence`](lockstep_core::StateMachine::access_sequence) of the applied state.
    access_sequence: AtomicU64,
    /// True once the records that the node writes at its start are applied, so that it may listen for clients.
    is_started: AtomicBool,
    /// Cluster only: the known leader; 0 = none.
    leader: AtomicU64,
    /// Cluster only: the history of previous leaders.
    pub leader_history: LeaderHistory,
    /// Cluster only: the addresses of the nodes.
    pub addresses: Addresses,
    /// Cluster only: the id and the order port of each member, for gateways.
    pub order_ports: crate::published::Published<(u64, String)>,
    /// The gateway keys that this node accepts.
    pub gateway_keys: GatewayKeys,
    /// Cluster only: the key fingerprint of a connected gateway; 0 = none.
    gateway: AtomicU64,
    /// Damaged files, and the requests of the worker that repairs them.
    pub repairs: Arc<Repairs>,
    /// Cluster only: the audit entry for an accepted data loss, until it is in the log.
    pub audit: PendingAudit,
    /// Cluster only: the disk is nearly full, so another node should lead.
    disk_is_full: AtomicBool,
    /// Cluster only: the interface for clients is down.
    client_interface_is_down: AtomicBool,
    /// Cluster only: the IP addresses in this node's advertised address for clients.
    client_ips: Mutex<Vec<IpAddr>>,
    /// Changes at least every 100 ms, unless the stream agent hangs.
    pub stream_progress: AtomicU64,
    /// Changes at least once a second, unless the control thread is stuck.
    pub control_pulse: Arc<Pulse>,
    /// Cluster only: the term in which this node has taken over as leader, and
    /// accepts logins.
    serving_term: AtomicU64,
    promotions: AtomicU64,
    /// Cluster only: this node's state may have diverged, so output to clients is suppressed.
    is_silent: AtomicBool,
    /// Cluster only: the id of the restart for which this node has a turn; 0 = none.
    restart_id: AtomicU64,
    /// Cluster only: the last batch after which a quorum had the same state and streams.
    confirmed_index: AtomicU64,
    /// Batches are acknowledged before they are on disk, so the journal may defer and coalesce
    /// writes.
    may_defer_writes: AtomicBool,
    /// The address where clients are served, and the name of the driver.
    listening: OnceLock<(SocketAddr, &'static str)>,
    final_state: OnceLock<FinalState>,
    /// Cluster only: the known leader has sent nothing for a while.
    is_leader_silent: AtomicBool,
    /// The poison record before which the engine holds; 0 = none.
    held_sequence: AtomicU64,
    /// The batch that contains that record, once the engine has reached it; 0 = not yet.
    held_index: AtomicU64,
    /// A majority of the peers has applied that record.
    may_apply_held: AtomicBool,
    /// The engine's digest after recent batches.
    pub digests: ChecksumHistory,
    pub streams: StreamStatus,
    /// The suspension of trading after possible data loss.
    pub suspension: SuspensionStatus,
    /// Only with `[feed]`. Padded, because the publisher writes it in every duty cycle.
    pub feed: CachePadded<FeedStatus>,
    /// For the latency histograms.
    pub batch_times: BatchTimes,
    /// Wake the threads that park.
    pub wakers: Wakers,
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
            sequencer_starts: AtomicU64::new(0),
            access_sequence: AtomicU64::new(0),
            is_started: AtomicBool::new(false),
            leader: AtomicU64::new(0),
            leader_history: LeaderHistory::default(),
            addresses: Addresses::default(),
            order_ports: Default::default(),
            gateway_keys: GatewayKeys::default(),
            gateway: AtomicU64::new(0),
            repairs: Arc::default(),
            audit: PendingAudit::default(),
            disk_is_full: AtomicBool::new(false),
            client_interface_is_down: AtomicBool::new(false),
            client_ips: Mutex::default(),
            stream_progress: AtomicU64::new(0),
            control_pulse: Arc::default(),
            serving_term: AtomicU64::new(0),
            promotions: AtomicU64::new(0),
            is_silent: AtomicBool::new(false),
            restart_id: AtomicU64::new(0),
            confirmed_index: AtomicU64::new(0),
            may_defer_writes: AtomicBool::new(false),
            listening: OnceLock::new(),
            final_state: OnceLock::new(),
            is_leader_silent: AtomicBool::new(false),
            held_sequence: AtomicU64::new(0),
            held_index: AtomicU64::new(0),
            may_apply_held: AtomicBool::new(false),
            digests: ChecksumHistory::default(),
            streams: StreamStatus::default(),
            suspension: SuspensionStatus::default(),
            feed: CachePadded::default(),
            batch_times: BatchTimes::new(None),
            wakers: Wakers::default(),
        }
    }

    /// Signals that there are new batches to write, unless no acknowledgement waits for them.
    #[inline]
    pub fn wake_journal(&self) {
        if !self.may_defer_writes() {
            self.wakers.wake(AgentName::Journal);
        }
    }

    /// Only the engine calls this.
    pub fn set_applied(&self, applied: AppliedDigest, sequence: Sequence, next_deadline: Option<Timestamp>) {
        let version = self.version.load(Ordering::Relaxed);
        self.version.store(version + 1, Ordering::Relaxed);
        fence(Ordering::Release);
        self.applied_index.store(applied.index.0, Ordering::Relaxed);
        self.digest.store(applied.digest, Ordering::Relaxed);
        self.feature_set.store(applied.feature_set, Ordering::Relaxed);
        self.version.store(version + 2, Ordering::Release);
        self.applied_sequence.store(sequence.0, Ordering::Release);
        self.deadline_ns.store(next_deadline.map_or(u64::MAX, |t| t.0), Ordering::Relaxed);
    }

    /// Only the engine calls this. A new value shows that it is not hung, even if it has completed
    /// no batch.
    pub fn set_engine_progress(&self, progress: u64) {
        self.engine_progress.store(progress, Ordering::Relaxed);
    }

    pub fn engine_progress(&self) -> u64 {
        self.engine_progress.load(Ordering::Relaxed)
    }

    /// Only the engine calls this.
    pub fn set_access_sequence(&self, sequence: Sequence) {
        self.access_sequence.store(sequence.0, Ordering::Relaxed);
    }

    /// The last applied record that changed a credential or the calendar.
    pub fn access_sequence(&self) -> Sequence {
        Sequence(self.access_sequence.load(Ordering::Relaxed))
    }

    /// Only the control thread calls this, once.
    pub fn set_started(&self) {
        self.is_started.store(true, Ordering::Release);
    }

    pub fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Acquire)
    }

    /// Only cluster consensus calls this. `term` is the leader's term; 0 if there is no leader.
    pub fn set_leader(&self, node: u64, term: u64) {
        if self.leader() != node || self.leader_history.leader_term() != term {
            self.leader.store(node, Ordering::Relaxed);
            self.leader_history.set_leader_term(term);
        }
    }

    /// Only cluster consensus calls this. Clients are not redirected to a leader that may have
    /// failed.
    pub fn set_leader_silent(&self, is_silent: bool) {
        self.is_leader_silent.store(is_silent, Ordering::Relaxed);
    }

    pub fn is_leader_silent(&self) -> bool {
        self.is_leader_silent.load(Ordering::Relaxed)
    }

    /// Only the engine calls this. `sequence` is the poison record before which it holds
    /// ([`crate::poison`]); 0 = none. `index` is the record's batch once the engine has reached it,
    /// else 0.
    pub fn set_held(&self, sequence: Sequence, index: LogIndex) {
        self.held_index.store(index.0, Ordering::Relaxed);
        self.held_sequence.store(sequence.0, Ordering::Release);
    }

    /// The poison record before which the engine holds.
    pub fn held(&self) -> Option<Sequence> {
        let sequence = self.held_sequence.load(Ordering::Acquire);
        (sequence != 0).then_some(Sequence(sequence))
    }

    /// The batch that contains that record, once the engine has reached it.
    pub fn held_index(&self) -> Option<LogIndex> {
        let index = self.held_index.load(Ordering::Relaxed);
        (index != 0).then_some(LogIndex(index))
    }

    /// Only cluster consensus calls this: a majority of the peers has applied the record, so it is
    /// safe to retry.
    pub fn permit_held(&self) {
        self.may_apply_held.store(true, Ordering::Release);
    }

    pub fn may_apply_held(&self) -> bool {
        self.may_apply_held.load(Ordering::Acquire)
    }

    /// Cluster only: the known leader; 0 = none.
    pub fn leader(&self) -> u64 {
        self.leader.load(Ordering::Relaxed)
    }

    /// Only the control thread of a cluster node calls this.
    pub fn set_disk_full(&self, is_full: bool) {
        self.disk_is_full.store(is_full, Ordering::Relaxed);
    }

    /// Cluster only: whether the disk has too little space for new orders, so that another node
    /// should lead.
    pub fn is_disk_full(&self) -> bool {
        self.disk_is_full.load(Ordering::Relaxed)
    }

    /// Only the control thread of a cluster node calls this. Returns the previous value.
    pub fn set_client_interface_down(&self, is_down: bool) -> bool {
        self.client_interface_is_down.swap(is_down, Ordering::Relaxed)
    }

    pub fn is_client_interface_down(&self) -> bool {
        self.client_interface_is_down.load(Ordering::Relaxed)
    }

    /// The IP addresses in this node's advertised address for clients. Consensus resolves them, and control watches them.
    pub fn client_ips(&self) -> MutexGuard<'_, Vec<IpAddr>> {
        self.client_ips.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Only the control thread of a cluster node calls this: the node accepts logins in `term`.
    pub fn set_serving(&self, term: Term) {
        self.serving_term.store(term.0, Ordering::Release);
        self.wakers.wake(AgentName::OrderEntry);
    }

    /// Only cluster consensus calls this.
    pub fn set_promotions(&self, promotions: u64) {
        self.promotions.store(promotions, Ordering::Relaxed);
    }

    /// The number of forced promotions of the cluster.
    pub fn promotions(&self) -> u64 {
        self.promotions.load(Ordering::Relaxed)
    }

    /// Cluster only: whether this node accepts logins.
    pub fn is_serving(&self) -> bool {
        let term = self.serving_term.load(Ordering::Acquire);
        term != 0 && term == self.leading_term.load(Ordering::Relaxed) && !self.is_silent()
    }

    /// Only cluster consensus calls this. Suppresses all responses, because this node's state may
    /// have diverged.
    pub fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Release);
    }

    #[inline]
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Acquire)
    }

    /// Only the control worker calls this.
    pub fn set_restart_id(&self, id: u64) {
        self.restart_id.store(id, Ordering::Relaxed);
    }

    /// The id of the restart for which this node has a turn; 0 = none.
    pub fn restart_id(&self) -> u64 {
        self.restart_id.load(Ordering::Relaxed)
    }

    /// Only cluster consensus calls this: a quorum has the same state and streams up to this batch.
    pub fn set_confirmed_index(&self, index: u64) {
        self.confirmed_index.store(index, Ordering::Release);
    }

    pub fn confirmed_index(&self) -> LogIndex {
        LogIndex(self.confirmed_index.load(Ordering::Acquire))
    }

    /// In a cluster, consensus calls this whenever the policy changes. A standalone node sets it
    /// once.
    pub fn set_may_defer_writes(&self, may_defer_writes: bool) {
        if may_defer_writes != self.may_defer_writes() {
            self.may_defer_writes.store(may_defer_writes, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn may_defer_writes(&self) -> bool {
        self.may_defer_writes.load(Ordering::Relaxed)
    }

    /// Only order entry calls this. It writes only a changed value, so that other threads keep their cached copy.
    pub fn set_gateway(&self, fingerprint: u64) {
        if fingerprint != self.gateway() {
            self.gateway.store(fingerprint, Ordering::Relaxed);
        }
    }

    /// Cluster only: the key fingerprint of a connected gateway; 0 = none.
    pub fn gateway(&self) -> u64 {
        self.gateway.load(Ordering::Relaxed)
    }

    /// Only order entry calls this, once.
    pub fn set_listening(&self, address: SocketAddr, driver: &'static str) {
        let _ = self.listening.set((address, driver));
    }

    /// Address and driver. `None` until clients are served.
    pub fn listening(&self) -> Option<(SocketAddr, &'static str)> {
        self.listening.get().copied()
    }

    /// The latest applied digest, read without blocking. `index` is 0 if the engine is updating it
    /// concurrently.
    pub fn applied(&self) -> AppliedDigest {
        let before = self.version.load(Ordering::Acquire);
        let applied = AppliedDigest {
            index: LogIndex(self.applied_index.load(Ordering::Relaxed)),
            digest: self.digest.load(Ordering::Relaxed),
            feature_set: self.feature_set.load(Ordering::Relaxed),
        };
        fence(Ordering::Acquire);
        let stable = before.is_multiple_of(2) && before == self.version.load(Ordering::Relaxed);
        if stable { applied } else { AppliedDigest::default() }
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

    /// Only the engine calls this, once, when a graceful shutdown has applied everything.
    pub fn set_final(&self, state: FinalState) {
        // The first value stays: the engine applies nothing between two calls.
        let _ = self.final_state.set(state);
    }

    /// `None` until a graceful shutdown is complete.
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
        self.leading_term.store(term.map_or(0, |term| term.0), Ordering::Release);
    }

    /// Only the sequencer calls this, before [`Self::set_leading`].
    pub fn set_sequencer_starts(&self, count: u64) {
        self.sequencer_starts.store(count, Ordering::Relaxed);
    }

    /// Read it after the term. Each start ends all connections in the log, even if the term is the same.
    #[inline]
    pub fn sequencer_starts(&self) -> u64 {
        self.sequencer_starts.load(Ordering::Relaxed)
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

    /// [`Self::term_tag`] for order entry: also 0 while output to clients is suppressed.
    #[inline]
    pub fn client_tag(&self) -> u32 {
        if !self.is_silent() { self.term_tag() } else { 0 }
    }

    /// Only consensus calls this.
    pub fn set_commit_index(&self, index: LogIndex) {
        self.commit_index.store(index.0, Ordering::Relaxed);
    }

    pub fn commit_index(&self) -> LogIndex {
        LogIndex(self.commit_index.load(Ordering::Relaxed))
    }
}
