//! One Raft node. The caller reports events to it, and polls it for actions.
//!
//! `elections.rs` has timers and votes, `follower.rs` and `leader.rs` the two sides of replication,
//! `round.rs` the catch-up test, `change.rs` membership changes, and `restriction.rs` elections
//! after possible data loss. `states.rs` has the state machines that all roles share, and `distance.rs` adapts
//! the timeouts to round trips.

mod change;
mod distance;
mod elections;
mod follower;
mod leader;
mod restriction;
mod round;
mod states;

use crate::log::Log;
use crate::message::{Message, NodeState, Outgoing};
use crate::store::Store;
use crate::{AcknowledgePolicy, Health, LogEnd, LogEntry, LogIndex, Membership, NodeId, NodeSet, Restriction, Term};
use follower::{FollowerState, Recovery};
pub use leader::TransferRefused;
use leader::{LeaderState, Peer};
use raft::{Raft, StateRole};
pub use restriction::Vote;
use restriction::{Ballot, Doubts};
use states::{AckSource, Lifecycle, NextReply, Sequencer, StorageKind, Truncation};
use std::collections::VecDeque;
use thiserror::Error;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    pub node: NodeId,
    /// The leader's heartbeat interval; at least a millisecond.
    pub heartbeat_ns: u64,
    /// A follower campaigns after one to two times this time without a message from the leader. A
    /// leader steps down after this time without a quorum (CheckQuorum). It must be longer than
    /// `heartbeat_ns`, preferably at least three times as long. For distant peers it is extended.
    pub election_timeout_ns: u64,
}

/// The state that must be on stable storage before any message that depends on it is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    pub term: Term,
    /// The candidate that this node voted for in `term`.
    pub vote: Option<NodeId>,
}

/// The content of the journal, as recovery found it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogState {
    /// The first batch of each term up to `committed`, ascending. The first entry is the oldest batch whose term is
    /// known, even if its term began earlier.
    pub terms: Vec<(LogIndex, Term)>,
    /// The end of the batches that are known to be committed and are on stable storage here.
    pub committed: LogEnd,
    /// The last membership batch in `tail` that a later header or the hard state proves to be committed; 0 = none.
    pub committed_membership: LogIndex,
    /// The membership after the batch `committed`.
    pub membership: Membership,
    /// The batches after `committed`, in order. Those after `committed_membership` may still be
    /// truncated.
    pub tail: Vec<TailBatch>,
    /// All bytes before this position are on stable storage.
    pub stored_position: u64,
    /// Why this node may have lost acknowledged batches. If there are several reasons, this is the
    /// most severe one.
    pub restriction: Option<Restriction>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TailBatch {
    pub entry: LogEntry,
    /// The new membership, if this batch changes it.
    pub membership: Option<Membership>,
}

/// The batches of a message that the caller must append to its log. After each one, call
/// [`RaftNode::handle_appended`]; make no other call before the last one. The leader retransmits
/// missing batches, but if the log buffer is full, it is better to stop reading from the leader's
/// connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batches {
    pub first: LogIndex,
    pub last: LogIndex,
}

/// Why a peer's message was refused. Each reason shows that a node is faulty or misconfigured, so
/// count and log it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Refused {
    #[error("the sender has this node's id")]
    FromItself,
    #[error("term {found} is too far above this node's ({ours})")]
    TermJump { ours: Term, found: Term },
    #[error("node {other} is already the leader of term {term}")]
    SecondLeader { term: Term, other: NodeId },
    #[error(
        "batch {index} is committed here with term {ours}, but has term {theirs} on the leader: the logs have diverged"
    )]
    ConflictsWithCommitted { index: LogIndex, ours: Term, theirs: Term },
    #[error("the peer acknowledges batch {index}, but the log ends at {last}")]
    BeyondLog { index: LogIndex, last: LogIndex },
}

/// A vote that this node will probably grant soon. It is stored in advance, so that the election
/// waits for fewer disk writes.
///
/// It is not granted yet. Another vote can still be stored in its place; if none is, the actual
/// hard state is restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct EarlyVote {
    state: HardState,
    until_ns: u64,
}

/// The state that exists only in one role.
///
/// [`RaftNode::handle_role_change`] replaces it after `raft` has changed the role. So a leader that has just stepped
/// down still has its `Leader` state: [`RaftNode::is_leader`] decides whether it may act on it.
enum RoleState {
    /// Also the state of a candidate, because a follower that loses a PreVote continues in the same term.
    Follower(FollowerState),
    Leader(LeaderState),
}

impl RoleState {
    #[inline]
    fn follower_mut(&mut self) -> &mut FollowerState {
        let Self::Follower(follower) = self else { panic!("a leader has no follower state") };
        follower
    }

    #[inline]
    fn leader(&self) -> &LeaderState {
        let Self::Leader(leader) = self else { panic!("a follower has no leader state") };
        leader
    }

    #[inline]
    fn leader_mut(&mut self) -> &mut LeaderState {
        let Self::Leader(leader) = self else { panic!("a follower has no leader state") };
        leader
    }

    /// The leader's view of its peers; empty on a follower.
    #[inline]
    fn peers(&self) -> &[Peer] {
        match self {
            Self::Follower(_) => &[],
            Self::Leader(leader) => &leader.peers,
        }
    }
}

/// After this many missed heartbeats, the leader is suspected to have failed.
const SILENT_HEARTBEATS: usize = 3;
/// The maximum number of messages that wait to be polled, or for the hard state to be stored.
/// Further ones are dropped, as a network may do.
const OUTBOX_MAX: usize = 1024;

/// The Raft state machine of one node.
pub struct RaftNode {
    config: Config,
    raft: Raft<Store>,
    /// Role and term at the last call.
    known: (StateRole, Term),
    membership: Membership,
    /// Index of the batch that set this membership; 0 if it is unchanged since start-up.
    membership_at: u64,
    /// See [`RaftNode::set_acks_from_memory`].
    ack_source: AckSource,
    /// The last batch that this node may have acknowledged from memory.
    memory_ack_index: u64,
    storage: StorageKind,
    health: Health,
    /// Distinguishes this process from earlier ones. It is also the seed of the election timeouts.
    incarnation: u64,
    now_ns: u64,
    ticked_ns: u64,
    /// See [`RaftNode::stretch_timeout`].
    tick_credit_ns: u64,
    /// The round trips to this node itself and to its connected peers, in ns, ascending.
    round_trips: Vec<(NodeId, u64)>,
    hard_state_requested: HardState,
    hard_state_stored: HardState,
    early_vote: Option<EarlyVote>,
    /// See [`RaftNode::transfer_term`].
    transfer_term: Term,
    outbox: VecDeque<Outgoing>,
    committed: LogEnd,
    sequencer: Sequencer,
    lifecycle: Lifecycle,
    /// The term in which this process started; `None` once it has known a leader.
    start_term: Option<Term>,
    /// The term in which this node has abandoned a PreVote for a rival's; `None` once it knows a leader.
    gave_way_in: Option<Term>,
    /// How many elections this node has left to healthy nodes.
    skipped_elections: u32,
    /// How many fast campaign retries are left after the leader's connection was reset.
    quick_attempts: u32,
    ballot: Ballot,
    doubts: Doubts,
    role: RoleState,

    // The remaining fields serve mainly one role, but must survive a change of role.
    /// The last batch that is known to match the log of this term's leader. A leader also reports it, to a stale one.
    matched: u64,
    truncation: Truncation,
    /// A reply that becomes due while this node leads is sent to the next leader.
    next_reply: NextReply,
    recovery: Option<Recovery>,
    /// The peers in the order in which they joined. A leader sends in this order, and it breaks ties among successors.
    peer_order: Vec<NodeId>,
    /// See [`Self::avoid_successors`].
    avoided: [NodeSet; 2],
}

impl RaftNode {
    /// `seed` must differ for every start of every node. `now_ns`, like every time in this crate,
    /// is from a monotonic clock.
    pub fn new(config: Config, hard_state: HardState, log: &LogState, seed: u64, now_ns: u64) -> Self {
        let raft = elections::new_raft(&config, hard_state, log);
        let incarnation = seed.max(1);
        let mut raft_node = Self {
            known: (raft.state, Term(raft.term)),
            start_term: Some(Term(raft.term)),
            gave_way_in: None,
            raft,
            config,
            membership: log.membership,
            membership_at: 0,
            ack_source: AckSource::Disk,
            memory_ack_index: 0,
            storage: StorageKind::Stable,
            health: Health::default(),
            incarnation,
            now_ns,
            ticked_ns: now_ns,
            tick_credit_ns: 0,
            round_trips: vec![(config.node, 0)],
            hard_state_requested: hard_state,
            hard_state_stored: hard_state,
            early_vote: None,
            transfer_term: Term(0),
            outbox: VecDeque::with_capacity(OUTBOX_MAX),
            committed: log.committed,
            sequencer: Sequencer::Stopped,
            lifecycle: Lifecycle::Running,
            skipped_elections: 0,
            quick_attempts: 0,
            ballot: Ballot::with_capacity(2 * crate::VOTERS_MAX),
            doubts: Doubts::default(),
            role: RoleState::Follower(FollowerState::default()),
            matched: log.committed.index.0,
            truncation: Truncation::None,
            next_reply: NextReply::None,
            recovery: log.restriction.map(Recovery::new),
            peer_order: Vec::new(),
            avoided: Default::default(),
        };
        for batch in &log.tail {
            if let Some(membership) = batch.membership {
                let entry = (batch.entry.index.0, membership);
                raft_node.store_mut().memberships.push_back(entry);
            }
            raft_node.log_mut().push(batch.entry);
        }
        raft_node.log_mut().store(log.stored_position);
        raft_node.log_changed();
        raft_node.raft.raft_log.commit_to(log.committed_membership.0);
        raft_node.update_peers();
        raft_node.advance();
        if log.membership.voters.as_slice() == [config.node] {
            // A sole voter campaigns immediately.
            raft_node.raft.election_elapsed = raft_node.raft.randomized_election_timeout();
        }
        raft_node
    }

    /// Returns the term in which the sequencer may append, or `None` if it must not. It must write the first batch of a
    /// term at once, even without input, because batches of earlier terms are committed only together with it. When the
    /// result becomes `None`, stop the sequencer and call [`Self::handle_sequencer_stopped`].
    #[inline]
    pub fn poll_leadership(&mut self) -> Option<Term> {
        let term = self.leadership();
        if term.is_some() {
            self.sequencer = Sequencer::Running;
        }
        term
    }

    /// Like [`Self::poll_leadership`], but without side effects.
    #[inline]
    pub fn leadership(&self) -> Option<Term> {
        let leads =
            self.raft.state == StateRole::Leader && self.raft.lead_transferee.is_none() && self.is_hard_state_safe();
        leads.then_some(Term(self.raft.term))
    }

    /// Reports that the sequencer has stopped, and appends only after [`Self::poll_leadership`]
    /// allows it again. Until this call the node accepts no batches from another leader, and does
    /// not become leader.
    pub fn handle_sequencer_stopped(&mut self) {
        if self.sequencer == Sequencer::Running {
            self.sequencer = Sequencer::Stopped;
            // The sequencer may not have written the batch that leaves the joint configuration.
            if let RoleState::Leader(leader) = &mut self.role {
                leader.completion_requested = None;
            }
            self.request_retransmission();
            self.notify_transferee();
            self.advance();
        }
    }

    /// Reports a batch in this node's log buffer, either sealed by the sequencer or replicated from
    /// the leader.
    pub fn handle_appended(&mut self, entry: LogEntry) {
        assert!(self.truncation == Truncation::None, "a batch was appended during a truncation");
        self.log_mut().push(entry);
        self.log_changed();
        if self.raft.state == StateRole::Leader {
            assert_eq!(entry.term.0, self.raft.term, "the leader appended a batch of another term");
            self.role.leader_mut().send_due = true;
            if self.relies_on_memory() {
                self.count_own();
            }
        } else {
            self.handle_follower_append(entry);
        }
    }

    /// Like [`Self::handle_appended`], for a batch that changes the membership.
    pub fn handle_appended_membership(&mut self, entry: LogEntry, membership: Membership) {
        let carried = (entry.index.0, membership);
        self.store_mut().memberships.push_back(carried);
        self.handle_appended(entry);
        self.advance();
    }

    /// Reports that all bytes of the log before `position` are on stable storage.
    pub fn handle_stored(&mut self, position: u64) {
        if !self.log_mut().store(position) {
            return;
        }
        if self.raft.state == StateRole::Leader {
            if !self.relies_on_memory() {
                self.count_own();
            }
        } else {
            self.handle_follower_stored();
        }
    }

    /// Returns the end of the committed log. It never decreases.
    #[inline]
    pub fn poll_commit(&mut self) -> LogEnd {
        let committed = self.raft.raft_log.committed;
        if committed > self.committed.index.0 {
            self.committed = self.log_mut().commit(committed);
            if self.is_leader() && std::mem::take(&mut self.role.leader_mut().awaits_commit) {
                // Clients are admitted only when the followers have applied this batch too.
                self.send_commit();
            }
            self.advance();
        }
        self.committed
    }

    /// Returns a state that must be written to stable storage. Then call [`Self::handle_hard_state_stored`]. Until then
    /// no message is sent and no other state is returned, so writes cannot overtake each other.
    pub fn poll_hard_state(&mut self) -> Option<HardState> {
        let current = self.hard_state();
        let is_being_written = self.hard_state_requested != self.hard_state_stored;
        let early_vote = self.early_vote.map(|early_vote| early_vote.state);
        let next = early_vote.filter(|state| state.term > current.term);
        let next = next.unwrap_or(current);
        if is_being_written || next == self.hard_state_stored {
            return None;
        }
        self.hard_state_requested = next;
        Some(next)
    }

    /// Whether messages may depend on term and vote. If stable storage has a later term, a restart
    /// would begin in that term, so this node could not contradict what it sends now.
    #[inline]
    fn is_hard_state_safe(&self) -> bool {
        let current = self.hard_state();
        // During a write, the disk may have either state.
        let states = [self.hard_state_stored, self.hard_state_requested];
        let is_safe = |state: &HardState| current == *state || current.term < state.term;
        states.iter().all(is_safe)
    }

    /// Stores a vote in advance.
    fn store_vote_early(&mut self, term: Term, node: NodeId) {
        let state = HardState { term, vote: Some(node) };
        let until_ns = self.now_ns + self.current_timeout_ns().max(self.timeout_ns(node));
        self.early_vote = (term > self.term()).then_some(EarlyVote { state, until_ns });
    }

    pub fn handle_hard_state_stored(&mut self, state: HardState) {
        self.hard_state_stored = state;
        self.confirm_successor();
        self.advance();
    }

    /// Returns an index after which the log must be truncated, as the journal format requires. Then
    /// call [`Self::handle_truncated`].
    pub fn poll_truncation(&mut self) -> Option<LogIndex> {
        let Truncation::Due { after } = self.truncation else {
            return None;
        };
        self.truncation = Truncation::InProgress;
        Some(LogIndex(after))
    }

    /// Returns the next message to a peer.
    #[inline]
    pub fn poll_message(&mut self) -> Option<Outgoing> {
        if !self.is_hard_state_safe() {
            return None;
        }
        if self.outbox.is_empty() {
            self.send_replies();
            self.send_batches();
        }
        self.outbox.pop_front()
    }

    /// Sets the health of this node. An unhealthy leader transfers leadership to a healthy node.
    pub fn set_health(&mut self, health: Health) {
        if health != self.health {
            self.health = health;
            self.next_reply.schedule_at_tick();
            self.transfer_if_unhealthy();
            self.advance();
        }
    }

    pub fn health(&self) -> Health {
        self.health
    }

    /// The policy in effect. A policy change is a batch of the log: a stricter policy applies as
    /// soon as that batch is appended, a weaker one when it is committed. So no batch gets a weaker
    /// guarantee than was promised.
    pub fn policy(&self) -> AcknowledgePolicy {
        let is_durable = |membership: &Membership| membership.policy == AcknowledgePolicy::Durable;
        let mut coming = self.raft.raft_log.store.memberships.iter();
        if is_durable(&self.membership) || coming.any(|(_, next)| is_durable(next)) {
            AcknowledgePolicy::Durable
        } else {
            AcknowledgePolicy::Replicated
        }
    }

    /// Whether peers may rely on batches that are only in this node's log buffer. The hard state
    /// must record this, because a power loss erases such batches. An old acknowledgement may be
    /// counted later, so this stays true until all acknowledged batches are stored.
    pub fn has_unsynced_acks(&self) -> bool {
        self.membership.policy == AcknowledgePolicy::Replicated || self.log().stored() < self.memory_ack_index
    }

    /// Reports the value of [`Self::has_unsynced_acks`] that is in the hard state; do not call it
    /// while that is being written. This node's log buffer counts under
    /// [`AcknowledgePolicy::Replicated`] only if the value is true.
    pub fn set_acks_from_memory(&mut self, has_unsynced_acks: bool) {
        let acks_from_memory = has_unsynced_acks && self.membership.policy == AcknowledgePolicy::Replicated;
        if !acks_from_memory {
            self.stop_acks_from_memory();
        } else if self.ack_source == AckSource::Disk {
            self.ack_source = AckSource::Memory;
            self.next_reply = NextReply::Now;
            if self.is_leader() {
                self.count_own();
            }
        }
    }

    /// From now on, only stored batches are acknowledged.
    fn stop_acks_from_memory(&mut self) {
        if self.ack_source == AckSource::Memory {
            self.ack_source = AckSource::Disk;
            self.memory_ack_index = self.log().last();
            self.next_reply = NextReply::Now;
        }
    }

    /// Sets whether a power loss erases this node's storage, and the configuration does not allow
    /// that.
    pub fn set_volatile(&mut self, is_volatile: bool) {
        self.storage = if is_volatile { StorageKind::Volatile } else { StorageKind::Stable };
    }

    /// Whether this node's copy of a batch counts before it is on stable storage.
    fn relies_on_memory(&self) -> bool {
        self.ack_source == AckSource::Memory && self.policy() == AcknowledgePolicy::Replicated
    }

    /// Reports that retention has removed the segments with the batches before `first`.
    pub fn handle_trimmed(&mut self, first: LogIndex) {
        let first = first.0.min(self.committed.index.0);
        self.log_mut().trim(first);
    }

    pub fn node(&self) -> NodeId {
        self.config.node
    }

    pub fn is_leader(&self) -> bool {
        self.raft.state == StateRole::Leader
    }

    /// Lifts the restriction, so that this node votes and counts with the log that it has. An
    /// operator accepts the possible data loss if it affects a quorum (`cluster recover
    /// --accept-loss`). Only for the node with the longest log: its peers call [`Self::accept_loss_at`].
    pub fn accept_loss(&mut self) {
        self.end_wait();
        self.recovery = None;
        self.next_reply.schedule_at_tick();
    }

    /// Reports that a peer has seen a later state of this node than its disk has. So this node may
    /// have lost acknowledged batches.
    pub fn handle_disk_rollback(&mut self) {
        self.recovery = Some(Recovery::new(Restriction::DataLoss));
        self.next_reply.schedule_at_tick();
        self.step_down();
        self.advance();
    }

    /// Term and index of the last batch that is committed and on stable storage here. No leader truncates this batch,
    /// and no power loss erases it under any policy, so only a faulty disk can make the log end before it. `None` while
    /// this node is restricted.
    pub fn acknowledged(&self) -> Option<(Term, LogIndex)> {
        if self.is_recovering() {
            return None;
        }
        let index = self.raft.raft_log.committed.min(self.log().stored());
        let term = self.log().term(index)?;
        Some((Term(term), LogIndex(index)))
    }

    /// The last batch that is committed here, and that a peer's [`Self::acknowledged`] proves to be on that peer's
    /// stable storage. Batches of one term come from one log, so the peer may be ahead of this node within its term.
    pub fn stored_by_peer(&self, (term, index): (Term, LogIndex)) -> Option<LogIndex> {
        let index = index.0.min(self.raft.raft_log.committed);
        (self.log().term(index) == Some(term.0)).then_some(LogIndex(index))
    }

    /// Whether the log ends before a position, such as one that [`Self::acknowledged`] once returned.
    pub fn is_behind(&self, (term, index): (Term, LogIndex)) -> bool {
        (self.log().last_term(), self.log().last()) < (term.0, index.0)
    }

    /// Whether the node may have lost acknowledged batches. The caller must persist this until it
    /// is false.
    pub fn is_recovering(&self) -> bool {
        self.recovery.is_some()
    }

    pub fn term(&self) -> Term {
        Term(self.raft.term)
    }

    /// Whether this node follows a leader that has missed several heartbeats, and may have failed.
    pub fn is_leader_silent(&self) -> bool {
        let silent = self.raft.election_elapsed >= SILENT_HEARTBEATS * self.raft.heartbeat_timeout();
        !self.is_leader() && silent
    }

    /// The last term whose election a leadership transfer started; 0 if none. Only voters see elections.
    pub fn transfer_term(&self) -> Term {
        self.transfer_term
    }

    /// Whether a batch of the current term is known to be committed, which proves that its leader has a quorum.
    pub fn has_commit_in_term(&self) -> bool {
        self.raft.commit_to_current_term()
    }

    /// The leader, if it is known.
    pub fn leader(&self) -> Option<NodeId> {
        (self.raft.leader_id != 0).then_some(NodeId(self.raft.leader_id))
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Index of the batch that set the membership; 0 if it is unchanged since start-up.
    pub fn membership_index(&self) -> LogIndex {
        LogIndex(self.membership_at)
    }

    /// The last batch on this node's disk.
    pub fn stored_index(&self) -> LogIndex {
        LogIndex(self.log().stored())
    }

    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.log().last())
    }

    #[inline]
    fn hard_state(&self) -> HardState {
        HardState { term: Term(self.raft.term), vote: (self.raft.vote != 0).then_some(NodeId(self.raft.vote)) }
    }

    fn send(&mut self, to: NodeId, message: Message) {
        if self.outbox.len() < OUTBOX_MAX {
            self.outbox.push_back(Outgoing { to, message });
        }
    }

    fn state(&self) -> NodeState {
        NodeState {
            health: self.health,
            is_recovering: self.recovery.is_some(),
            acks_from_memory: self.ack_source == AckSource::Memory,
            is_volatile: self.storage == StorageKind::Volatile,
        }
    }

    #[inline]
    fn log(&self) -> &Log {
        &self.raft.raft_log.store.log
    }

    #[inline]
    fn log_mut(&mut self) -> &mut Log {
        &mut self.raft.raft_log.store.log
    }

    fn store_mut(&mut self) -> &mut Store {
        &mut self.raft.raft_log.store
    }

    /// Passes the last index to `raft`, which never holds entries. This crate tracks what is on
    /// stable storage. `raft` treats everything as persisted: otherwise a node could not win an
    /// election while a write is in flight.
    #[inline]
    fn log_changed(&mut self) {
        let last = self.log().last();
        let log = &mut self.raft.raft_log;
        log.unstable.offset = last + 1;
        log.persisted = last;
    }

    /// Call it after every input that may change role, term or membership.
    fn advance(&mut self) {
        self.handle_role_change();
        self.apply_memberships();
        self.translate_messages();
        self.randomize_timeout();
    }
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode")
            .field("node", &self.config.node)
            .field("role", &self.raft.state)
            .field("term", &self.raft.term)
            .field("vote", &self.raft.vote)
            .field("leader", &self.raft.leader_id)
            .field("membership", &self.membership)
            .field("is_recovering", &self.is_recovering())
            .field("committed", &self.raft.raft_log.committed)
            .field("last", &self.log().last())
            .field("stored", &self.log().stored())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
