//! One member of a group. Its node reports events to it, and asks it what to do.
//!
//! `elections.rs` has timers and votes, `follower.rs` a follower's log, `leader.rs` what a leader sends and counts,
//! `round.rs` which members keep up with it, `change.rs` the group's membership, `restriction.rs` elections after a
//! possible loss of acknowledged batches.

mod change;
mod elections;
mod follower;
mod leader;
mod restriction;
mod round;

use crate::log::Log;
use crate::message::{Message, NodeState, Outgoing};
use crate::store::Store;
use crate::{Health, LogEnd, LogEntry, LogIndex, Membership, NodeId, Term};
use follower::{Recovery, Taking};
use leader::Peer;
pub use leader::TransferRefused;
use raft::{Raft, StateRole};
use restriction::Ballot;
pub use restriction::Restriction;
use std::collections::VecDeque;
use thiserror::Error;

/// When a batch counts as stored by a member. The whole group has the same policy, which is a part of its [`Membership`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AcknowledgePolicy {
    /// When it is on stable storage.
    #[default]
    Durable,
    /// When it is in the log buffer, which survives the process but not a power failure. In a group of one, this policy
    /// is called `local`.
    Replicated,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    pub node: NodeId,
    /// Time between two heartbeats of a leader; at least a millisecond.
    pub heartbeat_ns: u64,
    /// A follower that hears nothing from a leader asks for votes after one to two times this time. A leader that
    /// cannot reach a majority for this time steps down. It must be longer than `heartbeat_ns`; at least three times as
    /// long is sensible.
    pub election_timeout_ns: u64,
}

/// The state that must be on stable storage before any message about it is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    pub term: Term,
    /// The node that got this node's vote in `term`.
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
    /// The members of the group after the batch `committed`.
    pub membership: Membership,
    /// The batches after `committed`, in order. The group may still drop those after `committed_membership`.
    pub tail: Vec<TailBatch>,
    /// All bytes before this position are on stable storage.
    pub stored_position: u64,
    /// Why this node may lack batches that it acknowledged. If there are several reasons, this is the most severe one.
    pub restriction: Option<Restriction>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TailBatch {
    pub entry: LogEntry,
    /// The new membership, if this batch changes it.
    pub membership: Option<Membership>,
}

/// The batches of a message that the node must write at the end of its log. After each one, call
/// [`RaftNode::handle_appended`]; make no other call before the last one. The leader sends missing batches again, but if
/// the log buffer is full, it is better to stop reading from the leader's connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batches {
    pub first: LogIndex,
    pub last: LogIndex,
}

/// Why a message of a peer was refused. Each reason shows that a member is broken or wrongly configured, so count and
/// report it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Refused {
    #[error("it names this node as its sender")]
    FromItself,
    #[error("its term {found} is impossibly far above ours ({ours})")]
    TermJump { ours: Term, found: Term },
    #[error("node {other} leads term {term} already")]
    SecondLeader { term: Term, other: NodeId },
    #[error(
        "batch {index} is committed here with term {ours}, and the leader has it with term {theirs}: the logs of this \
         group differ"
    )]
    ConflictsWithCommitted {
        index: LogIndex,
        ours: Term,
        theirs: Term,
    },
    #[error("it confirms batch {index}, and the log ends at {last}")]
    BeyondLog { index: LogIndex, last: LogIndex },
}

/// A vote that this node will probably give soon. It is stored in advance, so that an election waits for fewer disks.
///
/// Nobody is told of it. If another vote is due, that one is stored as always, and if none is, the true state comes back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Expected {
    state: HardState,
    until_ns: u64,
}

/// After this number of missing heartbeats, a leader may be lost.
const SILENT_HEARTBEATS: usize = 3;
/// The most messages that wait for the node, or until term and vote are stored. Further ones are dropped, as a network
/// may do.
const OUTBOX_MAX: usize = 1024;

/// One member of a group.
pub struct RaftNode {
    config: Config,
    raft: Raft<Store>,
    /// Role and term at the last call.
    known: (StateRole, u64),
    membership: Membership,
    /// Index of the batch that brought this membership; 0 if it is known from the start.
    membership_at: u64,
    /// See [`RaftNode::set_memory_counts`].
    memory_counts: bool,
    /// The last batch that others may have counted because this node's log buffer had it.
    claimed: u64,
    is_volatile: bool,
    health: Health,
    /// Distinguishes this start from earlier ones. It is also the seed of the election timeouts.
    start: u64,
    now_ns: u64,
    ticked_ns: u64,
    hard_state_requested: HardState,
    hard_state_stored: HardState,
    expected: Option<Expected>,
    outbox: VecDeque<Outgoing>,
    committed: LogEnd,
    /// The sequencer may append, or has not yet reported that it stopped.
    sequencer_runs: bool,
    is_stopping: bool,
    /// How many elections this node has left to fitter nodes.
    passed_over: u32,
    /// How many quick attempts are left after the leader's connection was reset.
    quick_attempts: u32,
    ballot: Ballot,
    // Used while following.
    matched: u64,
    leader_commit: u64,
    taking: Option<Taking>,
    truncating: Option<u64>,
    truncation_requested: bool,
    reply_due: bool,
    reply_stale: bool,
    recovery: Option<Recovery>,
    // Used while leading.
    peers: Vec<Peer>,
    send_due: bool,
    /// Nothing of this term is committed yet.
    awaits_commit: bool,
    /// The node that takes over, and when it is asked to.
    successor: Option<(NodeId, u64)>,
    /// When an unfit leader may try again to hand over leadership.
    next_attempt_ns: u64,
    /// Term and [`Self::membership_at`] for which the second batch of a change of voters was requested.
    completion_requested: (u64, u64),
}

impl RaftNode {
    /// `seed` must be different at every start of every node. `now_ns` comes from a monotonic clock, as everywhere
    /// here.
    pub fn new(
        config: Config,
        hard_state: HardState,
        log: &LogState,
        seed: u64,
        now_ns: u64,
    ) -> Self {
        let raft = elections::new_raft(&config, hard_state, log);
        let start = seed.max(1);
        let mut member = Self {
            known: (raft.state, raft.term),
            raft,
            config,
            membership: log.membership,
            membership_at: 0,
            memory_counts: false,
            claimed: 0,
            is_volatile: false,
            health: Health::default(),
            start,
            now_ns,
            ticked_ns: now_ns,
            hard_state_requested: hard_state,
            hard_state_stored: hard_state,
            expected: None,
            outbox: VecDeque::with_capacity(OUTBOX_MAX),
            committed: log.committed,
            sequencer_runs: false,
            is_stopping: false,
            passed_over: 0,
            quick_attempts: 0,
            ballot: Ballot::with_capacity(2 * crate::VOTERS_MAX),
            matched: log.committed.index.0,
            leader_commit: 0,
            taking: None,
            truncating: None,
            truncation_requested: false,
            reply_due: false,
            reply_stale: false,
            recovery: log.restriction.map(Recovery::new),
            peers: Vec::new(),
            send_due: false,
            awaits_commit: false,
            successor: None,
            next_attempt_ns: 0,
            completion_requested: (0, 0),
        };
        for batch in &log.tail {
            if let Some(membership) = batch.membership {
                let entry = (batch.entry.index.0, membership);
                member.store_mut().memberships.push_back(entry);
            }
            member.log_mut().push(batch.entry);
        }
        member.log_mut().store(log.stored_position);
        member.log_changed();
        member.raft.raft_log.commit_to(log.committed_membership.0);
        member.list_peers();
        member.settle();
        if log.membership.voters.as_slice() == [config.node] {
            // No other node could lead, so the election begins at once.
            member.raft.election_elapsed = member.raft.randomized_election_timeout();
        }
        member
    }

    /// Returns the term in which the sequencer may append, or `None` if it must not. It must write the first batch of a
    /// term at once, even without input, because batches of earlier terms are committed only together with it. When the
    /// result becomes `None`, stop the sequencer and call [`Self::handle_sequencer_stopped`].
    #[inline]
    pub fn poll_leadership(&mut self) -> Option<Term> {
        let term = self.leadership();
        self.sequencer_runs |= term.is_some();
        term
    }

    /// Like [`Self::poll_leadership`], but only for information.
    #[inline]
    pub fn leadership(&self) -> Option<Term> {
        let leads = self.raft.state == StateRole::Leader
            && self.raft.lead_transferee.is_none()
            && self.is_hard_state_safe();
        leads.then_some(Term(self.raft.term))
    }

    /// Reports that the sequencer has stopped, and appends only after [`Self::poll_leadership`] allows it again. Until
    /// this call the node takes no batches of another leader, and does not become leader.
    pub fn handle_sequencer_stopped(&mut self) {
        if std::mem::take(&mut self.sequencer_runs) {
            // It may not have written the second batch of a change.
            self.completion_requested = (0, 0);
            self.request_retransmission();
            self.call_transferee();
            self.settle();
        }
    }

    /// Reports a batch in this node's log buffer. The sequencer sealed it, or the node took it from the leader.
    pub fn handle_appended(&mut self, entry: LogEntry) {
        assert!(
            self.truncating.is_none(),
            "a batch while the end is dropped"
        );
        self.log_mut().push(entry);
        self.log_changed();
        if self.raft.state == StateRole::Leader {
            assert_eq!(entry.term.0, self.raft.term, "a batch of another term");
            self.send_due = true;
            if self.relies_on_memory() {
                self.count_own();
            }
        } else {
            self.note_taken(entry);
        }
    }

    /// Like [`Self::handle_appended`], for a batch that changes the membership.
    pub fn handle_appended_membership(&mut self, entry: LogEntry, membership: Membership) {
        let carried = (entry.index.0, membership);
        self.store_mut().memberships.push_back(carried);
        self.handle_appended(entry);
        self.settle();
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
            self.note_stored();
        }
    }

    /// Returns the end of the committed log. It never goes back.
    #[inline]
    pub fn poll_commit(&mut self) -> LogEnd {
        let committed = self.raft.raft_log.committed;
        if committed > self.committed.index.0 {
            self.committed = self.log_mut().commit(committed);
            if std::mem::take(&mut self.awaits_commit) && self.is_leader() {
                // Clients are let in when the others have applied this batch too.
                self.send_commit();
            }
            self.settle();
        }
        self.committed
    }

    /// Returns a state that must be written to stable storage. Then call [`Self::handle_hard_state_stored`]. Until then
    /// no message is sent and no other state is returned, so writes cannot overtake each other.
    pub fn poll_hard_state(&mut self) -> Option<HardState> {
        let current = self.hard_state();
        let is_being_written = self.hard_state_requested != self.hard_state_stored;
        let expected = self.expected.map(|expected| expected.state);
        let next = expected.filter(|state| state.term > current.term);
        let next = next.unwrap_or(current);
        if is_being_written || next == self.hard_state_stored {
            return None;
        }
        self.hard_state_requested = next;
        Some(next)
    }

    /// Whether messages may depend on term and vote. If stable storage has a later term, a restart would begin there, so this
    /// node would not contradict what it says now.
    #[inline]
    fn is_hard_state_safe(&self) -> bool {
        let current = self.hard_state();
        // While the disk writes, it may have either state.
        let states = [self.hard_state_stored, self.hard_state_requested];
        let is_safe = |state: &HardState| current == *state || current.term < state.term;
        states.iter().all(is_safe)
    }

    /// Stores a vote in advance.
    fn expect_vote(&mut self, term: u64, node: NodeId) {
        let state = HardState {
            term: Term(term),
            vote: Some(node),
        };
        let until_ns = self.now_ns + self.config.election_timeout_ns;
        self.expected = (term > self.raft.term).then_some(Expected { state, until_ns });
    }

    pub fn handle_hard_state_stored(&mut self, state: HardState) {
        self.hard_state_stored = state;
        self.confirm_successor();
        self.settle();
    }

    /// Returns an index after which all batches must be removed, as the journal's format demands. Then call
    /// [`Self::handle_truncated`].
    pub fn poll_truncation(&mut self) -> Option<LogIndex> {
        if std::mem::replace(&mut self.truncation_requested, true) {
            return None;
        }
        self.truncating.map(LogIndex)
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

    /// Sets the health of this node. An unfit leader hands leadership to a fit node.
    pub fn set_health(&mut self, health: Health) {
        if health != self.health {
            self.health = health;
            self.reply_stale = true;
            self.transfer_if_unhealthy();
            self.settle();
        }
    }

    pub fn health(&self) -> Health {
        self.health
    }

    /// What a batch needs now to be committed. A change of the policy is a batch of the log. If it asks for more, it counts as
    /// soon as it is in the log; if it asks for less, when it is committed. So no batch gets less than it was promised.
    pub fn policy(&self) -> AcknowledgePolicy {
        let is_durable = |membership: &Membership| membership.policy == AcknowledgePolicy::Durable;
        let mut coming = self.raft.raft_log.store.memberships.iter();
        match is_durable(&self.membership) || coming.any(|(_, next)| is_durable(next)) {
            true => AcknowledgePolicy::Durable,
            false => AcknowledgePolicy::Replicated,
        }
    }

    /// Whether others may rely on batches that only this node's log buffer has. The node must remember this on stable storage,
    /// because a power cut takes such batches. What it said once may be counted later, so this stays true until all of it is stored.
    pub fn has_unsynced_acks(&self) -> bool {
        self.membership.policy == AcknowledgePolicy::Replicated
            || self.log().stored() < self.claimed
    }

    /// Reports what stable storage says about [`Self::has_unsynced_acks`]; not while that is being written. The log buffer of this node
    /// counts under [`AcknowledgePolicy::Replicated`] only if it is true.
    pub fn set_memory_counts(&mut self, has_unsynced_acks: bool) {
        let memory_counts =
            has_unsynced_acks && self.membership.policy == AcknowledgePolicy::Replicated;
        if !memory_counts {
            self.end_claims();
        } else if !self.memory_counts {
            self.memory_counts = true;
            self.reply_due = true;
            if self.is_leader() {
                self.count_own();
            }
        }
    }

    /// From now on, only what is stored counts.
    fn end_claims(&mut self) {
        if std::mem::take(&mut self.memory_counts) {
            self.claimed = self.log().last();
            self.reply_due = true;
        }
    }

    /// Sets whether a power cut takes what this node calls stored, and the operator has not allowed that.
    pub fn set_volatile(&mut self, is_volatile: bool) {
        self.is_volatile = is_volatile;
    }

    /// Whether a batch of this node counts before it is on stable storage.
    fn relies_on_memory(&self) -> bool {
        self.memory_counts && self.policy() == AcknowledgePolicy::Replicated
    }

    /// Reports that this node has no segment with batches before `first` any more.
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

    /// Makes this node vote and count again with the log that it has. The operator calls it and accepts the loss of
    /// what this node may have forgotten, if too many nodes have forgotten something (`cluster recover --accept-loss`).
    pub fn accept_loss(&mut self) {
        self.recovery = None;
        self.reply_stale = true;
    }

    /// Another member has seen a later state of this node than its disk has. So it may have confirmed more than it knows.
    pub fn handle_disk_rollback(&mut self) {
        self.recovery = Some(Recovery::new(Restriction::DataLoss));
        self.reply_stale = true;
        self.step_down();
        self.settle();
    }

    /// Term and index of the last batch that is committed and on stable storage here. No leader truncates this batch, and no power
    /// loss takes it under any policy, so only a faulty disk can make the log end before it. `None` while this node is restricted.
    pub fn acknowledged(&self) -> Option<(Term, LogIndex)> {
        let index = self.raft.raft_log.committed.min(self.log().stored());
        let term = self.log().term(index).filter(|_| self.recovery.is_none())?;
        Some((Term(term), LogIndex(index)))
    }

    /// Whether the log ends before a position that [`Self::acknowledged`] once returned.
    pub fn is_behind(&self, (term, index): (Term, LogIndex)) -> bool {
        (self.log().last_term(), self.log().last()) < (term.0, index.0)
    }

    /// Whether the node may have lost batches that it confirmed. Until this is false, it must remember that over
    /// restarts.
    pub fn is_recovering(&self) -> bool {
        self.recovery.is_some()
    }

    pub fn term(&self) -> Term {
        Term(self.raft.term)
    }

    /// Whether this node follows a leader that has been silent for a number of heartbeats, so that it may be lost.
    pub fn is_leader_silent(&self) -> bool {
        let silent =
            self.raft.election_elapsed >= SILENT_HEARTBEATS * self.raft.heartbeat_timeout();
        !self.is_leader() && silent
    }

    /// The leader, if this node knows it.
    pub fn leader(&self) -> Option<NodeId> {
        (self.raft.leader_id != 0).then_some(NodeId(self.raft.leader_id))
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Index of the batch that brought the membership; 0 if it has not changed since the start.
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
        HardState {
            term: Term(self.raft.term),
            vote: (self.raft.vote != 0).then_some(NodeId(self.raft.vote)),
        }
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
            memory_counts: self.memory_counts,
            is_volatile: self.is_volatile,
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

    /// Tells `raft` where the log ends. `raft` never holds entries, and this crate counts what is on stable storage.
    /// For `raft`, everything is: otherwise a node could not win an election while a write is in flight.
    #[inline]
    fn log_changed(&mut self) {
        let last = self.log().last();
        let log = &mut self.raft.raft_log;
        log.unstable.offset = last + 1;
        log.persisted = last;
    }

    /// Call it after every input that may change role, term or membership.
    fn settle(&mut self) {
        self.handle_role_change();
        self.apply_memberships();
        self.translate_messages();
        self.draw_timeout();
    }
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Member")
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
