//! The leader's side of replication, and leadership transfer.

use super::elections::TICK_NS;
use super::round::Rounds;
use super::states::{Lifecycle, Sequencer, StorageKind};
use super::{AcknowledgePolicy, RaftNode, Refused, RoleState};
use crate::message::{APPEND_BATCHES_MAX, Append, AppendReply, Body, HeartbeatReply, Mismatch, NodeState};
use crate::status::{PeerStatus, Role, Status};
use crate::{LogIndex, NodeId, NodeSet, Term};
use raft::{ProgressState, StateRole};
use thiserror::Error;

/// A learner with a longer round trip gets its batches once in each tick. No commit waits for it, and a packet for each
/// order would cost the leader's time and the line's bandwidth.
const DISTANT_NS: u64 = 10 * TICK_NS;
/// A peer that lags by more batches gets the commit index only with appends and heartbeats, because it is late anyway.
const PROMPT_COMMIT_LAG_MAX: u64 = 64;
/// An unhealthy leader retries a leadership transfer after this many election timeouts, because
/// each attempt stops the sequencer.
const TRANSFER_RETRY_TIMEOUTS: u64 = 20;
/// In election timeouts: how long a leader waits for the voters to store their votes for its successor. It keeps
/// serving meanwhile, and then gives the transfer up.
const LEADERSHIP_TRANSFER_LEAD_TIMEOUTS: u64 = 8;
/// In heartbeat intervals: the same wait for a leader that is stopping or unhealthy. It may serve nobody, so it then
/// transfers leadership without the votes.
const URGENT_LEAD_HEARTBEATS: u64 = 2;
/// In election timeouts, plus the round trip: a peer that needs longer for a catch-up round lags. If a quorum comes to
/// depend on a peer that does not lag, clients wait at most that long.
const ROUND_TIMEOUTS: u64 = 5;
/// In election timeouts: a peer that responds and lags for this long without acknowledging another batch is stalled.
const STALL_TIMEOUTS: u64 = 10;

/// Why a leadership transfer is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum TransferRefused {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("no other voter can become leader")]
    NoSuccessor,
    #[error("node {0} is not a voter, or is already the leader")]
    NotVoter(NodeId),
    #[error("node {0} does not respond")]
    Unresponsive(NodeId),
    #[error("node {0} cannot lead yet: it is still catching up")]
    Recovering(NodeId),
    #[error("node {0} cannot lead: it lags and makes no progress. `lockstep cluster status` shows its state")]
    Stalled(NodeId),
    #[error("node {0} cannot lead: it lags too far. `lockstep cluster status` shows its state")]
    Lagging(NodeId),
}

/// The state of a leader. It starts afresh with each election that this node wins.
pub(super) struct LeaderState {
    pub peers: Vec<Peer>,
    pub send_due: bool,
    /// Nothing of this term is committed yet.
    pub awaits_commit: bool,
    /// The transferee, until the voters have stored their votes for it.
    successor: Option<Successor>,
    /// When an unhealthy leader may next try to transfer leadership.
    next_attempt_ns: u64,
    /// The [`RaftNode::membership_at`] for which the batch that leaves the joint configuration was requested.
    pub completion_requested: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Successor {
    node: NodeId,
    chosen_ns: u64,
    /// When the voters were last asked to store their votes.
    announced_ns: u64,
}

/// The leader's view of a peer. The next index and the match index are in the progress tracker of
/// `raft`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    node: NodeId,
    buffered: u64,
    stored: u64,
    last_contact_ns: Option<u64>,
    state: NodeState,
    incarnation: u64,
    commit_sent: u64,
    /// See [`DISTANT_NS`].
    is_distant_learner: bool,
    /// The tick in which it was last sent batches.
    sent_ns: u64,
    needs_state_sync: bool,
    rounds: Rounds,
    /// Its acknowledged index at the last tick, and how long it has responded and lagged since that last rose.
    progress: (u64, u64),
    /// The peer has rejected an append on the current connection.
    has_refused: bool,
    /// The peer has stored its vote for the successor.
    is_ready: bool,
}

impl Peer {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            buffered: 0,
            stored: 0,
            last_contact_ns: None,
            state: NodeState::default(),
            incarnation: 0,
            commit_sent: 0,
            is_distant_learner: false,
            sent_ns: 0,
            needs_state_sync: false,
            rounds: Rounds::default(),
            progress: (0, 0),
            has_refused: false,
            is_ready: false,
        }
    }

    fn counts(&self) -> bool {
        !self.state.is_recovering && self.state.health.counts()
    }

    /// The match index of this peer under `policy`.
    fn counted(&self, policy: AcknowledgePolicy) -> u64 {
        if self.counts() { self.acknowledged(policy) } else { 0 }
    }

    /// The last batch that the peer holds as `policy` requires.
    fn acknowledged(&self, policy: AcknowledgePolicy) -> u64 {
        match policy {
            AcknowledgePolicy::Replicated if self.state.acks_from_memory => self.buffered,
            _ => self.stored,
        }
    }
}

impl RaftNode {
    /// Updates the list of peers from the membership.
    pub(super) fn update_peers(&mut self) {
        let membership = self.membership;
        let this = self.config.node;
        self.peer_order.retain(|node| membership.is_member(*node));
        if let RoleState::Leader(leader) = &mut self.role {
            leader.peers.retain(|peer| membership.is_member(peer.node));
        }
        for node in membership.nodes() {
            if node != this && !self.peer_order.contains(&node) {
                self.peer_order.push(node);
                if let RoleState::Leader(leader) = &mut self.role {
                    leader.peers.push(Peer::new(node));
                }
            }
        }
    }

    pub(super) fn begin_leading(&mut self) {
        assert!(self.log().last_term() < self.raft.term, "term {} has had another leader", self.raft.term);
        // `raft` has appended an empty entry. Here the sequencer writes the first batch of the term instead.
        let unstable = &mut self.raft.raft_log.unstable;
        unstable.entries.clear();
        unstable.entries_size = 0;
        for (_, progress) in self.raft.mut_prs().iter_mut() {
            progress.resume();
        }
        // `raft` counts the leader's whole log as stored. This commits nothing, because there is no batch of this term
        // yet.
        self.role = RoleState::Leader(LeaderState {
            peers: self.peer_order.iter().copied().map(Peer::new).collect(),
            send_due: true,
            awaits_commit: true,
            successor: None,
            next_attempt_ns: 0,
            completion_requested: None,
        });
    }

    fn own_counted(&self) -> u64 {
        if !self.relies_on_memory() { self.log().stored() } else { self.log().last() }
    }

    /// Updates the leader's own match index like that of any peer. A quorum may have a batch before
    /// the leader has stored it.
    pub(super) fn count_own(&mut self) {
        let this = self.config.node;
        let own = self.own_counted();
        self.count(this, own);
        self.advance();
    }

    fn count(&mut self, node: NodeId, up_to: u64) {
        assert!(up_to <= self.log().last(), "node {node} counts for batch {up_to}, which this log does not have");
        let Some(progress) = self.raft.mut_prs().get_mut(node.0) else {
            return;
        };
        // `raft` commits a batch only together with one of the current term.
        if progress.maybe_update(up_to) {
            self.raft.maybe_commit();
        }
    }

    /// Updates all match indices after the policy became weaker. When it becomes stricter, no match
    /// index is lowered: what was counted earlier precedes the batch that changes the policy.
    pub(super) fn count_all(&mut self) {
        let policy = self.policy();
        for at in 0..self.role.peers().len() {
            let peer = self.role.peers()[at];
            self.count(peer.node, peer.counted(policy));
        }
        self.count(self.config.node, self.own_counted());
    }

    pub(super) fn handle_reply(&mut self, from: NodeId, body: &Body) -> Result<(), Refused> {
        let now_ns = self.now_ns;
        let Some(at) = self.role.peers().iter().position(|peer| peer.node == from) else {
            return Ok(());
        };
        self.role.leader_mut().peers[at].last_contact_ns = Some(now_ns);
        match body {
            Body::AppendReply(reply) => self.handle_append_reply(at, reply),
            Body::Mismatch(mismatch) => {
                self.handle_mismatch(at, mismatch);
                Ok(())
            }
            Body::HeartbeatReply(reply) => {
                self.handle_heartbeat_reply(at, reply);
                Ok(())
            }
            _ => unreachable!("only replies get here"),
        }
    }

    fn handle_append_reply(&mut self, at: usize, reply: &AppendReply) -> Result<(), Refused> {
        let last = self.log().last();
        if reply.buffered.0 > last {
            let index = reply.buffered;
            let last = LogIndex(last);
            return Err(Refused::BeyondLog { index, last });
        }
        let policy = self.policy();
        let peer = &mut self.role.leader_mut().peers[at];
        peer.state = reply.state;
        // These may decrease: a peer may have lost batches in a restart.
        if reply.buffered.0 < peer.buffered {
            peer.rounds = Rounds::default();
        }
        peer.buffered = reply.buffered.0;
        peer.stored = reply.stored.0;
        peer.needs_state_sync = false;
        peer.has_refused = false;
        let node = peer.node;
        let buffered = peer.buffered;
        let counted = peer.counted(policy);
        let Some(progress) = self.raft.mut_prs().get_mut(node.0) else {
            return Ok(());
        };
        progress.recent_active = true;
        match progress.state {
            ProgressState::Replicate => progress.ins.free_to(buffered),
            _ => {
                progress.become_replicate();
                progress.next_idx = buffered + 1;
            }
        }
        self.role.leader_mut().send_due |= progress.next_idx <= last;
        self.count(node, counted);
        self.notify_transferee();
        Ok(())
    }

    fn handle_mismatch(&mut self, at: usize, mismatch: &Mismatch) {
        let peer = &mut self.role.leader_mut().peers[at];
        peer.state = mismatch.state;
        peer.has_refused = true;
        let node = peer.node;
        let counts = peer.counts();
        let (hint, _) = self.raft.raft_log.find_conflict_by_term(mismatch.hint.0, mismatch.hint_term.0);
        let Some(progress) = self.raft.mut_prs().get_mut(node.0) else {
            return;
        };
        progress.recent_active = true;
        if !counts {
            // The peer may have lost acknowledged batches, which `raft` considers impossible.
            progress.matched = 0;
        }
        if progress.maybe_decr_to(mismatch.refused.0, hint, 0) {
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
            }
            self.role.leader_mut().send_due = true;
        }
    }

    fn handle_heartbeat_reply(&mut self, at: usize, reply: &HeartbeatReply) {
        let peer = &mut self.role.leader_mut().peers[at];
        peer.state = reply.state;
        let node = peer.node;
        let restarted = peer.incarnation != reply.incarnation && peer.incarnation != 0;
        peer.incarnation = reply.incarnation;
        if restarted {
            self.reset_in_flight(node);
        }
        // `raft` is not given the reply. It would allow one more append each time, however many wait to be sent.
        if let Some(progress) = self.raft.mut_prs().get_mut(node.0) {
            progress.recent_active = true;
            progress.resume();
        }
        self.probe_log_end(at);
        self.role.leader_mut().send_due = true;
    }

    /// Probes for the last batch that was sent. Messages can be lost even if the connection stays
    /// up.
    fn probe_log_end(&mut self, at: usize) {
        let peer = &self.role.peers()[at];
        let Some(progress) = self.raft.prs().get(peer.node.0) else {
            return;
        };
        let sent = progress.next_idx - 1;
        if progress.state == ProgressState::Replicate && peer.buffered < sent {
            self.send_probe(at, sent);
        }
    }

    /// Reports that no append waits to be sent to `peer`. More may then follow without an acknowledgement, so that only
    /// the connection limits what is in flight.
    pub fn handle_appends_sent(&mut self, peer: NodeId) {
        if self.is_leader()
            && let Some(progress) = self.raft.mut_prs().get_mut(peer.0)
        {
            self.role.leader_mut().send_due |= progress.ins.full();
            progress.ins.free_to(u64::MAX);
        }
    }

    /// Reports a new connection to `peer`. Messages on the old one may be lost.
    pub fn handle_messages_lost(&mut self, peer: NodeId) {
        self.reset_in_flight(peer);
    }

    pub(super) fn reset_in_flight(&mut self, peer: NodeId) {
        if !self.is_leader() {
            return;
        }
        if let Some(peer) = self.role.leader_mut().peers.iter_mut().find(|known| known.node == peer) {
            peer.has_refused = false;
        }
        if let Some(progress) = self.raft.mut_prs().get_mut(peer.0) {
            progress.become_probe();
            self.role.leader_mut().send_due = true;
        }
    }

    /// The peer's incarnation, as last received.
    pub(super) fn incarnation_of(&self, node: NodeId) -> u64 {
        let peer = self.role.peers().iter().find(|peer| peer.node == node);
        peer.map_or(0, |peer| peer.incarnation)
    }

    /// Sends each peer one append with all batches since the last call, or one for each term if
    /// they span several.
    pub(super) fn send_batches(&mut self) {
        if !self.is_leader() || !std::mem::take(&mut self.role.leader_mut().send_due) {
            return;
        }
        for at in 0..self.role.peers().len() {
            self.send_batches_to(at);
        }
    }

    fn send_batches_to(&mut self, at: usize) {
        let node = self.role.peers()[at].node;
        let last = self.log().last();
        let first_to_send = self.log().first_to_send();
        loop {
            let Some(progress) = self.raft.mut_prs().get_mut(node.0) else {
                return;
            };
            let next = progress.next_idx;
            if progress.is_paused() {
                return;
            }
            if next < first_to_send {
                // The peer needs removed batches, which it must get by state sync. Until then, it
                // is probed after each heartbeat.
                progress.become_probe();
                progress.pause();
                self.role.leader_mut().peers[at].needs_state_sync = true;
                return self.send_probe(at, first_to_send - 1);
            }
            if progress.state == ProgressState::Probe {
                progress.pause();
                return self.send_probe(at, next - 1);
            }
            let peer = &mut self.role.leader_mut().peers[at];
            let awaits_tick = peer.is_distant_learner && peer.sent_ns == self.ticked_ns;
            if next > last || awaits_tick && last - next < APPEND_BATCHES_MAX {
                return;
            }
            peer.sent_ns = self.ticked_ns;
            let end = self.log().end_of_term_of(next);
            let end = end.min(next - 1 + APPEND_BATCHES_MAX);
            let progress = self.raft.mut_prs().get_mut(node.0).expect("found above");
            progress.update_state(end);
            self.send_append(at, next - 1, end);
        }
    }

    /// Sends an empty append, to check whether the peer has batch `previous`.
    fn send_probe(&mut self, at: usize, previous: u64) {
        // Retention may have removed batch `previous` since it was sent. The next append then finds that the peer
        // needs a state sync.
        if self.log().term(previous).is_some() {
            self.send_append(at, previous, previous);
        }
    }

    fn send_append(&mut self, at: usize, previous: u64, last: u64) {
        assert!(
            (previous..=previous + APPEND_BATCHES_MAX).contains(&last),
            "an append of the batches {previous} to {last}"
        );
        let term = |index| Term(self.log().term(index).expect("a batch of this log"));
        let commit = self.raft.raft_log.committed;
        let append = Append {
            previous: LogIndex(previous),
            previous_term: term(previous),
            last: LogIndex(last),
            batch_term: term(last),
            commit: LogIndex(commit),
        };
        self.role.leader_mut().peers[at].commit_sent = commit;
        self.send_body(self.role.peers()[at].node, Body::Append(append));
    }

    /// Sends the commit index to followers, unless an append has carried it.
    pub(super) fn send_commit(&mut self) {
        let commit = self.raft.raft_log.committed;
        for at in 0..self.role.peers().len() {
            let peer = &self.role.peers()[at];
            if peer.commit_sent < commit && peer.buffered > peer.commit_sent {
                self.send_commit_probe(at);
            }
        }
    }

    /// Sends a new commit index to `node` now instead of with the next append or heartbeat, even if it has not
    /// acknowledged those batches yet. Does nothing unless this node leads.
    pub fn send_commit_to(&mut self, node: NodeId) {
        let commit = self.raft.raft_log.committed;
        let is_due = |peer: &Peer| {
            peer.node == node && peer.commit_sent < commit && commit <= peer.buffered + PROMPT_COMMIT_LAG_MAX
        };
        if self.is_leader()
            && let Some(at) = self.role.peers().iter().position(is_due)
        {
            self.send_commit_probe(at);
        }
    }

    fn send_commit_probe(&mut self, at: usize) {
        let progress = self.raft.prs().get(self.role.peers()[at].node.0);
        if let Some(progress) = progress.filter(|p| p.state == ProgressState::Replicate) {
            self.send_probe(at, progress.next_idx - 1);
        }
    }

    /// Transfers leadership to `to`, or to the best successor. First the voters are notified, so
    /// that they can store their votes. Then nothing is appended until that node leads, or until
    /// the election timeout has passed.
    pub fn transfer(&mut self, to: Option<NodeId>) -> Result<(), TransferRefused> {
        if !self.is_leader() {
            return Err(TransferRefused::NotLeader);
        }
        let at = match to {
            Some(node) => self.check_successor(node)?,
            None => self.successor(false).ok_or(TransferRefused::NoSuccessor)?,
        };
        let node = self.role.peers()[at].node;
        let is_in_progress = self.raft.lead_transferee == Some(node.0)
            || self.role.leader().successor.is_some_and(|successor| successor.node == node);
        if !is_in_progress {
            self.role.leader_mut().peers.iter_mut().for_each(|peer| peer.is_ready = false);
            self.announce(Successor { node, chosen_ns: self.now_ns, announced_ns: self.now_ns });
        }
        Ok(())
    }

    /// Asks the voters to store their votes. They retract them unless this is repeated within an election timeout.
    fn announce(&mut self, successor: Successor) {
        self.role.leader_mut().successor = Some(successor);
        for at in 0..self.role.peers().len() {
            self.send_body(self.role.peers()[at].node, Body::Successor(successor.node));
        }
        self.store_vote_early(self.term().next(), successor.node);
    }

    /// Records that a voter has stored its vote for the successor. When a quorum has, the transfer
    /// begins.
    pub(super) fn handle_vote_stored(&mut self, from: NodeId) {
        if let Some(peer) = self.role.leader_mut().peers.iter_mut().find(|peer| peer.node == from) {
            peer.is_ready = true;
        }
        let Some(Successor { node: to, .. }) = self.role.leader().successor else {
            return;
        };
        let voters = self.membership.voters;
        let is_ready = |peer: &&Peer| peer.is_ready && voters.contains(peer.node);
        let ready = self.role.peers().iter().filter(is_ready);
        let own = self.early_vote.map(|early_vote| early_vote.state) == Some(self.hard_state_stored);
        let has_successor = ready.clone().any(|peer| peer.node == to);
        if has_successor && ready.count() + usize::from(own) > voters.len() / 2 {
            self.begin_leadership_transfer(to);
        }
    }

    /// Repeats the request for votes, until they are overdue. Without them the venue would stop for as long as the
    /// successor's disk takes, which may be longer than a failover.
    pub(super) fn await_votes(&mut self) {
        let Some(successor) = self.role.leader().successor else {
            return;
        };
        let waited_ns = self.now_ns.saturating_sub(successor.chosen_ns);
        let is_urgent = self.lifecycle == Lifecycle::Stopping || !self.health.is_healthy();
        let lead_ns = LEADERSHIP_TRANSFER_LEAD_TIMEOUTS * self.config.election_timeout_ns;
        if is_urgent && waited_ns >= URGENT_LEAD_HEARTBEATS * self.config.heartbeat_ns {
            self.begin_leadership_transfer(successor.node);
        } else if waited_ns >= lead_ns + self.round_trip_ns(successor.node) {
            self.role.leader_mut().successor = None;
        } else if self.now_ns >= successor.announced_ns + self.config.heartbeat_ns {
            self.announce(Successor { announced_ns: self.now_ns, ..successor });
        }
    }

    /// Stops the sequencer. `TimeoutNow` is sent when the successor has the whole log.
    fn begin_leadership_transfer(&mut self, to: NodeId) {
        self.role.leader_mut().successor = None;
        self.raft.lead_transferee = Some(to.0);
        self.raft.election_elapsed = 0;
        self.notify_transferee();
        self.role.leader_mut().send_due = true;
        self.advance();
    }

    /// Whether a leadership transfer is in progress.
    fn is_leaving(&self) -> bool {
        self.raft.lead_transferee.is_some() || self.role.leader().successor.is_some()
    }

    /// Sends `TimeoutNow` to the transferee. It must have the whole log, and nothing more may be
    /// appended: otherwise it would lose the election.
    pub(super) fn notify_transferee(&mut self) {
        let last = self.log().last();
        let Some(to) = self.raft.lead_transferee else {
            return;
        };
        if self.sequencer == Sequencer::Running {
            return;
        }
        if self.role.peers().iter().any(|peer| peer.node.0 == to && peer.buffered == last) {
            self.raft.send_timeout_now(to);
        }
    }

    /// The index of `node` among the peers, if it can take over the leadership now.
    fn check_successor(&self, node: NodeId) -> Result<usize, TransferRefused> {
        let Some(at) = self.role.peers().iter().position(|peer| peer.node == node) else {
            return Err(TransferRefused::NotVoter(node));
        };
        if !self.membership.voters.contains(node) {
            return Err(TransferRefused::NotVoter(node));
        }
        let peer = &self.role.peers()[at];
        if self.may_succeed(peer) {
            Ok(at)
        } else if !peer.counts() {
            Err(TransferRefused::Recovering(node))
        } else if self.is_stalled(peer) {
            Err(TransferRefused::Stalled(node))
        } else if self.is_in_contact(peer) {
            Err(TransferRefused::Lagging(node))
        } else {
            Err(TransferRefused::Unresponsive(node))
        }
    }

    /// Call it before shutdown. A leader transfers leadership, and any other node stops
    /// campaigning. Returns whether the node may stop now. If not, keep running and call it again.
    pub fn stop(&mut self) -> bool {
        self.lifecycle = Lifecycle::Stopping;
        !self.is_leader() || !self.is_leaving() && self.transfer(None).is_err()
    }

    fn may_succeed(&self, peer: &Peer) -> bool {
        self.membership.voters.contains(peer.node) && self.is_responsive(peer)
    }

    /// Whether a peer counts towards a quorum, has replied within its timeout, and keeps up with the log.
    fn is_responsive(&self, peer: &Peer) -> bool {
        peer.counts() && self.is_in_contact(peer) && !self.is_stalled(peer) && !self.lags(peer)
    }

    fn is_in_contact(&self, peer: &Peer) -> bool {
        let silence_max = self.timeout_ns(peer.node);
        let is_recent = |at| self.now_ns.saturating_sub(at) <= silence_max;
        peer.last_contact_ns.is_some_and(is_recent)
    }

    /// Measures how long each peer has lagged without progress. The time in which it is silent neither counts nor
    /// clears a stall.
    pub(super) fn track_progress(&mut self, passed_ns: u64) {
        let policy = self.policy();
        let last = self.log().last();
        for at in 0..self.role.peers().len() {
            let peer = &self.role.peers()[at];
            let acknowledged = peer.acknowledged(policy);
            let (before, waited_ns) = peer.progress;
            let waited_ns = if acknowledged > before || acknowledged >= last {
                0
            } else if self.is_in_contact(peer) {
                waited_ns + passed_ns
            } else {
                waited_ns
            };
            let is_distant_learner = !self.membership.is_voter(peer.node) && self.round_trip_ns(peer.node) > DISTANT_NS;
            let leader = self.role.leader_mut();
            let peer = &mut leader.peers[at];
            leader.send_due |= std::mem::replace(&mut peer.is_distant_learner, is_distant_learner);
            peer.progress = (acknowledged, waited_ns);
            // The first round begins with the first reply, because a new leader must first find the end of its log.
            if peer.last_contact_ns.is_some() {
                peer.rounds.record(acknowledged, self.raft.raft_log.committed, self.now_ns);
            }
        }
    }

    /// Whether the peer is further behind the quorum than its distance explains.
    fn lags(&self, peer: &Peer) -> bool {
        let round_ns_max = ROUND_TIMEOUTS * self.config.election_timeout_ns + self.round_trip_ns(peer.node);
        peer.rounds.longest_ns(self.now_ns) > round_ns_max
    }

    fn is_stalled(&self, peer: &Peer) -> bool {
        let (_, waited_ns) = peer.progress;
        waited_ns > STALL_TIMEOUTS * self.config.election_timeout_ns
    }

    /// The peers that lag and make no progress. Empty unless this node is the leader.
    pub fn stalled_peers(&self) -> impl Iterator<Item = NodeId> {
        let is_stalled = |peer: &&Peer| self.is_leader() && self.is_stalled(peer);
        self.role.peers().iter().filter(is_stalled).map(|peer| peer.node)
    }

    /// A transfer without a target chooses one of these voters only if no other is as healthy. The first set is the
    /// worse choice.
    pub fn avoid_successors(&mut self, nodes: [NodeSet; 2]) {
        self.avoided = nodes;
    }

    /// The node that a transfer without a target would choose now.
    pub fn best_successor(&self) -> Option<NodeId> {
        if !self.is_leader() {
            return None;
        }
        let at = self.successor(false)?;
        Some(self.role.peers()[at].node)
    }

    /// The responsive voter with the longest log. Healthy voters come first, among them those that are not avoided,
    /// and then those that are near.
    fn successor(&self, only_healthy: bool) -> Option<usize> {
        let is_candidate = |peer: &Peer| self.may_succeed(peer) && (!only_healthy || peer.state.health.is_healthy());
        let candidates = self.role.peers().iter().enumerate().filter(|(_, peer)| is_candidate(peer));
        let nearest_ns = candidates.clone().map(|(_, peer)| self.round_trip_ns(peer.node)).min()?;
        candidates
            .max_by_key(|(_, peer)| {
                let is_preferred = self.avoided.map(|nodes| !nodes.contains(peer.node));
                // Jitter must not outweigh a longer log.
                let is_near = self.round_trip_ns(peer.node) <= 2 * nearest_ns + DISTANT_NS;
                (peer.state.health.is_healthy(), is_preferred, is_near, peer.buffered, peer.stored)
            })
            .map(|(at, _)| at)
    }

    pub(super) fn transfer_if_unhealthy(&mut self) {
        let wants = self.is_leader()
            && !self.health.is_healthy()
            && !self.is_leaving()
            && self.now_ns >= self.role.leader().next_attempt_ns;
        if wants && let Some(at) = self.successor(true) {
            self.role.leader_mut().next_attempt_ns =
                self.now_ns + TRANSFER_RETRY_TIMEOUTS * self.config.election_timeout_ns;
            // The successor was checked just now.
            let _ = self.transfer(Some(self.role.peers()[at].node));
        }
    }

    pub fn role(&self) -> Role {
        match self.raft.state {
            StateRole::Leader => Role::Leader,
            _ if !self.counts() => Role::Recovering,
            _ if !self.membership.is_voter(self.config.node) => Role::Learner,
            StateRole::Follower => Role::Follower,
            _ => Role::Candidate,
        }
    }

    /// The leader's view of its peers. Empty unless this node is the leader.
    pub fn peer_statuses(&self) -> impl Iterator<Item = PeerStatus> {
        let to_status = |peer: &Peer| PeerStatus {
            node: peer.node,
            buffered: LogIndex(peer.buffered),
            stored: LogIndex(peer.stored),
            last_contact_ns: peer.last_contact_ns,
            health: peer.state.health,
            is_recovering: peer.state.is_recovering,
            // The peer's log is unknown until it replies: it may have completed a state sync.
            needs_state_sync: peer.needs_state_sync && peer.has_refused,
            is_stalled: self.is_stalled(peer),
            lags: self.is_in_contact(peer) && self.lags(peer),
            supports_quorum: self.is_responsive(peer),
        };
        let is_leader = self.role() == Role::Leader;
        self.role.peers().iter().filter(move |_| is_leader).map(to_status)
    }

    /// The status for operators. It allocates.
    pub fn status(&self) -> Status {
        Status {
            node: self.config.node,
            role: self.role(),
            term: self.term(),
            leader: self.leader(),
            policy: self.policy(),
            health: self.health,
            membership: self.membership,
            committed: LogIndex(self.raft.raft_log.committed),
            last: LogIndex(self.log().last()),
            stored: LogIndex(self.log().stored()),
            peers: self.peer_statuses().collect(),
        }
    }

    /// Reports that this node can send batches before its oldest known one, because the archive has
    /// them. `terms`: as in [`LogState::terms`](crate::LogState::terms).
    pub fn handle_archived_terms(&mut self, terms: &[(LogIndex, Term)]) {
        self.log_mut().prepend_terms(terms);
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        // Peers that needed a state sync may now catch up from the archive.
        for peer in &mut leader.peers {
            peer.needs_state_sync = false;
        }
        leader.send_due = true;
    }

    /// If followers need batches that this leader cannot send: the oldest batch whose term it must know to send them.
    pub fn needed_archived_index(&self) -> Option<LogIndex> {
        if !self.is_leader() {
            return None;
        }
        let behind = self.role.peers().iter().filter(|peer| peer.needs_state_sync);
        let next = behind.filter_map(|peer| Some(self.raft.prs().get(peer.node.0)?.next_idx));
        next.min().map(|next| LogIndex(next.saturating_sub(1)))
    }

    /// Returns a voter whose storage is volatile.
    pub(super) fn volatile_voter(&self, voters: &NodeSet) -> Option<NodeId> {
        if self.storage == StorageKind::Volatile && voters.contains(self.config.node) {
            return Some(self.config.node);
        }
        let volatile = self.role.peers().iter().filter(|peer| peer.state.is_volatile);
        volatile.map(|peer| peer.node).find(|node| voters.contains(*node))
    }

    /// Whether a quorum of `voters` is responsive.
    pub(super) fn is_quorum_up(&self, voters: &NodeSet) -> bool {
        let is_up = |peer: &&Peer| voters.contains(peer.node) && self.is_responsive(peer);
        let others = self.role.peers().iter().filter(is_up).count();
        others + usize::from(voters.contains(self.config.node)) > voters.len() / 2
    }

    /// The unresponsive nodes among `voters`.
    pub(super) fn unresponsive_of(&self, voters: NodeSet) -> NodeSet {
        let mut silent = voters;
        silent.remove(self.config.node);
        let responsive = self.role.peers().iter().filter(|peer| self.is_responsive(peer));
        responsive.for_each(|peer| silent.remove(peer.node));
        silent
    }

    /// Whether a peer is responsive and caught up. Always false on a follower.
    pub fn is_caught_up(&self, node: NodeId) -> bool {
        let mut peers = self.role.peers().iter();
        let is_responsive = peers.any(|peer| peer.node == node && self.is_responsive(peer));
        self.is_leader() && is_responsive && self.peer_is_caught_up(node)
    }

    /// Whether a peer has replicated and applied the whole log, except for what is in flight.
    pub(super) fn peer_is_caught_up(&self, node: NodeId) -> bool {
        let peer = self.role.peers().iter().find(|peer| peer.node == node);
        peer.is_some_and(|peer| {
            let is_at_end = peer.buffered + APPEND_BATCHES_MAX >= self.log().last();
            // The rounds of a silent peer say nothing about its speed. The check of the quorum reports its silence.
            let keeps_up = if self.lags(peer) {
                is_at_end && !self.is_in_contact(peer)
            } else {
                is_at_end || peer.rounds.has_completed()
            };
            peer.counts()
                && !self.is_stalled(peer)
                && !peer.state.health.engine_lags
                && keeps_up
                && peer.last_contact_ns.is_some()
        })
    }

    /// Sends `TimeoutNow` to the best successor of a leader that loses its vote.
    pub(super) fn notify_successor(&mut self) {
        if let Some(at) = self.successor(false) {
            // It needs the commit of its membership, even if it has not acknowledged that batch yet.
            if self.role.peers()[at].commit_sent < self.raft.raft_log.committed {
                self.send_commit_probe(at);
            }
            self.raft.send_timeout_now(self.role.peers()[at].node.0);
        }
    }
}
