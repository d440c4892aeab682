//! Timers, votes and changes of role.

use super::states::{Lifecycle, Sequencer, Truncation};
use super::{Batches, Config, HardState, LogState, RaftNode, Refused};
use crate::log::Log;
use crate::message::{Body, Heartbeat, HeartbeatReply, Message, VoteReply, VoteRequest};
use crate::store::Store;
use crate::{LogIndex, NodeId, Term};
use lockstep_random::Random;
use raft::eraftpb::{Message as RaftMessage, MessageType};
use raft::{Raft, StateRole};
use std::collections::VecDeque;

/// `raft` counts time in ticks.
pub(super) const TICK_NS: u64 = 1_000_000;
/// The maximum number of appends that wait to be sent to one peer. Further batches wait in the log, and are then sent
/// together.
const APPENDS_IN_FLIGHT_MAX: usize = 256;
/// Elections cannot raise a term by more than this.
const TERM_JUMP_MAX: u64 = 1 << 32;
/// How many elections an unhealthy node skips before it campaigns.
const SKIPPED_ELECTIONS_MAX: u32 = 4;
/// After the leader has failed: the number of fast campaign retries, and the ticks between them.
/// Peers may detect the failure a little later, and reject PreVote requests until then.
const QUICK_ATTEMPTS: u32 = 8;
const QUICK_ATTEMPT_TICKS: usize = 2;
/// Ticks between the first campaigns of two followers that lost the same leader. The stagger avoids
/// split votes.
const RANK_TICKS: usize = 10;
/// In heartbeats: the timeout of a node that has no leader to wait for, unless the election timeout is shorter.
const LEADERLESS_HEARTBEATS: usize = 10;
/// The context with which `raft` marks the election of a leadership transfer.
const CAMPAIGN_TRANSFER: &[u8] = b"CampaignTransfer";

pub(super) fn new_raft(config: &Config, hard_state: HardState, log: &LogState) -> Raft<Store> {
    assert!(config.node.0 != 0, "node 0");
    let heartbeat = (config.heartbeat_ns / TICK_NS).max(1) as usize;
    let election = ((config.election_timeout_ns / TICK_NS) as usize).max(heartbeat + 1);
    let raft_config = raft::Config {
        id: config.node.0,
        election_tick: election,
        heartbeat_tick: heartbeat,
        max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
        check_quorum: true,
        pre_vote: true,
        // The commit index is sent with the next batches or at the next tick.
        skip_bcast_commit: true,
        ..raft::Config::default()
    };
    let terms = Log::new(&log.terms, log.committed);
    let last_term = log.tail.last().map_or(terms.last_term(), |b| b.entry.term.0);
    let mut initial = raft::eraftpb::HardState { commit: log.committed.index.0, ..raft::eraftpb::HardState::default() };
    if last_term > hard_state.term.0 {
        // A batch of a new term was stored before the term itself. This node had sent no message in that term, so it
        // has not voted in it.
        initial.term = last_term;
    } else {
        initial.term = hard_state.term.0;
        initial.vote = hard_state.vote.map_or(0, |node| node.0);
    }
    let store = Store { log: terms, memberships: VecDeque::new(), start: initial, membership: log.membership };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut raft = Raft::new(&raft_config, store, &logger).expect("the configuration was validated");
    raft.raft_log.applied = log.committed.index.0;
    raft
}

impl RaftNode {
    /// Reports the time. Call it at least every few milliseconds, after handling all messages that have arrived.
    pub fn tick(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
        let passed = now_ns.saturating_sub(self.ticked_ns) / TICK_NS;
        if passed == 0 {
            return;
        }
        self.ticked_ns += passed * TICK_NS;
        // If the process was frozen for longer than this, the rest of the time changes nothing.
        let enough = 2 * self.current_timeout_ns() / TICK_NS;
        for _ in 0..passed.min(enough) {
            self.tick_once();
            self.advance();
        }
        self.next_reply.handle_tick();
        self.early_vote.take_if(|early_vote| now_ns > early_vote.until_ns);
        if self.is_leader() {
            self.track_progress(passed.min(enough) * TICK_NS);
            self.transfer_if_unhealthy();
            self.await_votes();
            // A voter gets the commit with the next append or heartbeat. A standby gets it at each tick, because
            // clients wait for the standby's state before they pay out.
            let standbys = self.membership.standbys;
            for standby in standbys.iter() {
                self.send_commit_to(standby);
            }
        }
    }

    fn tick_once(&mut self) {
        self.stretch_timeout();
        let timeout = self.raft.randomized_election_timeout();
        if self.quick_attempts > 0
            && self.raft.state == StateRole::PreCandidate
            && self.raft.election_elapsed >= QUICK_ATTEMPT_TICKS
        {
            self.quick_attempts -= 1;
            self.raft.election_elapsed = timeout;
        }
        if self.is_leaderless() && self.raft.election_elapsed + 1 >= self.leaderless_timeout() {
            self.raft.election_elapsed = timeout;
        }
        let times_out = !self.is_leader() && self.raft.election_elapsed + 1 >= timeout;
        if times_out && !self.may_begin_election() {
            // The node still responds to vote requests, so it must clear the leader that has timed
            // out.
            self.raft.leader_id = 0;
            self.raft.election_elapsed = 0;
        }
        self.raft.tick();
    }

    /// Whether this node has seen neither a leader nor an election since its start, or its PreVote has not succeeded.
    /// The election timeout protects a slow leader or candidate, so it need not pass then. If there is a leader after
    /// all, its followers ignore the PreVote.
    fn is_leaderless(&self) -> bool {
        let term = Some(self.term());
        self.start_term == term || self.gave_way_in == term || self.raft.state == StateRole::PreCandidate
    }

    /// In ticks. The voters' timeouts are staggered in the same proportion as their election timeouts.
    fn leaderless_timeout(&self) -> usize {
        let least = LEADERLESS_HEARTBEATS * self.raft.heartbeat_timeout();
        least * self.raft.randomized_election_timeout() / self.raft.election_timeout()
    }

    /// Whether this node may lead and should campaign now.
    fn may_begin_election(&mut self) -> bool {
        if !self.may_lead() {
            return false;
        }
        if self.health.is_healthy() || self.skipped_elections >= SKIPPED_ELECTIONS_MAX {
            return true;
        }
        self.skipped_elections += 1;
        false
    }

    fn may_lead(&self) -> bool {
        self.raft.promotable()
            && self.takes_part_in_elections()
            && !self.health.lacks_cluster_time
            && !self.doubts.defers_to_learner
            && self.lifecycle == Lifecycle::Running
            && self.sequencer == Sequencer::Stopped
            && self.truncation == Truncation::None
    }

    /// Whether this node's acknowledgements and votes count towards a quorum.
    pub(super) fn counts(&self) -> bool {
        self.recovery.is_none() && self.health.counts()
    }

    /// Reports that the connection to `peer` was reset or refused. Unlike a timeout, this shows
    /// that its process has exited. If `peer` was the leader, the followers now campaign, one after
    /// another. Call it after handling the messages that arrived on this connection.
    pub fn handle_link_lost(&mut self, peer: NodeId) {
        self.reset_in_flight(peer);
        self.round_trips.retain(|(node, _)| *node != peer);
        if self.raft.leader_id != peer.0 || self.is_leader() {
            return;
        }
        let rank = self.rank();
        self.raft.leader_id = 0;
        // Distant voters must be a round trip apart, to avoid a split vote.
        let round_trip_ns = self.quorum_round_trip_ns().unwrap_or(0);
        let round_trip_ticks = round_trip_ns * self.raft.election_timeout() as u64 / self.current_timeout_ns();
        let wait = 1 + rank * RANK_TICKS.max(round_trip_ticks as usize);
        self.randomize_timeout();
        let timeout = self.raft.randomized_election_timeout();
        self.raft.election_elapsed = timeout.saturating_sub(wait);
    }

    /// The number of voters that campaign before this one when the leader fails.
    fn rank(&self) -> usize {
        let is_before = |node: &NodeId| node.0 != self.raft.leader_id && *node < self.config.node;
        self.membership.voters.iter().filter(is_before).count()
    }

    /// Handles a message from the authenticated peer `from`. Returns which of the message's batches
    /// must be written. If it returns none, discard them.
    pub fn handle_message(&mut self, from: NodeId, message: &Message, now_ns: u64) -> Result<Option<Batches>, Refused> {
        self.now_ns = self.now_ns.max(now_ns);
        let ours = Term(self.raft.term);
        if from == self.config.node || from.0 == 0 {
            return Err(Refused::FromItself);
        }
        if self.is_unreachable(message.term) {
            let found = message.term;
            return Err(Refused::TermJump { ours, found });
        }
        let result = self.follow(from, message);
        self.advance();
        result
    }

    /// Whether a term is so far ahead that no elections can have led to it. A peer that reports one is faulty.
    pub fn is_unreachable(&self, term: Term) -> bool {
        term.0.saturating_sub(self.raft.term) > TERM_JUMP_MAX
    }

    fn follow(&mut self, from: NodeId, message: &Message) -> Result<Option<Batches>, Refused> {
        let term = message.term;
        match message.body {
            Body::PreVote(request) | Body::Vote(request) => {
                self.learn_commit(request.commit.0, request.commit_term);
                if self.takes_part_in_elections() {
                    self.skip_rolled_back_terms();
                    self.refuse_repeated_vote(from, term);
                    self.compare_candidate(&request);
                    self.step_request(from, message, &request);
                    if self.has_granted_pre_vote() {
                        // The vote request will follow.
                        self.store_vote_early(term, from);
                        self.give_way_to(from, &request);
                    }
                }
            }
            Body::PreVoteReply(reply) => self.handle_vote_reply(from, None, term, true, &reply),
            Body::VoteReply(reply) => self.handle_vote_reply(from, None, term, false, &reply),
            Body::RestrictedVote(vote) => {
                let reply = VoteReply { granted: true, commit: vote.commit, commit_term: vote.commit_term };
                self.handle_vote_reply(from, Some(vote.restriction), term, vote.is_pre_vote, &reply);
            }
            Body::Append(append) => {
                self.check_leader(from, term)?;
                return self.handle_append(from, term, &append);
            }
            Body::Heartbeat(heartbeat) => {
                self.check_leader(from, term)?;
                self.handle_heartbeat(from, term, &heartbeat);
            }
            Body::TimeoutNow => {
                if self.may_lead() && self.counts() {
                    self.step(raft_message(from, term, MessageType::MsgTimeoutNow));
                    if self.term() == term.next() && self.raft.vote == self.raft.id {
                        self.transfer_term = self.term();
                    }
                }
            }
            Body::Successor(node) => {
                if term == self.term() && self.is_leader() {
                    self.handle_vote_stored(from);
                } else if term == self.term() && from.0 == self.raft.leader_id && self.counts() {
                    self.store_vote_early(term.next(), node);
                    self.confirm_successor();
                }
            }
            Body::AppendReply(_) | Body::Mismatch(_) | Body::HeartbeatReply(_) => {
                if term > self.term() {
                    // This kind of message changes nothing but the term.
                    self.step(raft_message(from, term, MessageType::MsgHeartbeatResponse));
                } else if term == self.term() && self.is_leader() {
                    return self.handle_reply(from, &message.body).map(|()| None);
                }
            }
        }
        Ok(None)
    }

    /// Refuses a second leader in the same term.
    fn check_leader(&self, from: NodeId, term: Term) -> Result<(), Refused> {
        let other = self.raft.leader_id;
        if term == self.term() && other != 0 && other != from.0 {
            return Err(Refused::SecondLeader { term, other: NodeId(other) });
        }
        Ok(())
    }

    pub(super) fn step(&mut self, message: RaftMessage) {
        // Its only errors concern proposals, which are never made here.
        let stepped = self.raft.step(message);
        debug_assert!(stepped.is_ok());
    }

    /// Commits the batch with this index and term, whatever the sender's term. Without this, a
    /// candidate could wait for the votes of nodes that are no longer voters.
    pub(super) fn learn_commit(&mut self, index: u64, term: Term) {
        let is_newer = index > self.raft.raft_log.committed && !self.is_leader();
        if !is_newer || self.log().term(index) != Some(term.0) {
            return;
        }
        self.raft.raft_log.commit_to(index);
        let before = self.membership_at;
        self.apply_memberships();
        if self.membership_at != before {
            // Votes granted under two different memberships must not be added up.
            self.step_down();
        }
    }

    /// Becomes a follower in the same term.
    pub(super) fn step_down(&mut self) {
        if self.raft.state != StateRole::Follower {
            let term = self.raft.term;
            self.raft.become_follower(term, 0);
        }
    }

    fn step_request(&mut self, from: NodeId, message: &Message, request: &VoteRequest) {
        let kind = match message.body {
            Body::Vote(_) => MessageType::MsgRequestVote,
            _ => MessageType::MsgRequestPreVote,
        };
        let mut input = raft_message(from, message.term, kind);
        input.index = request.last_index.0;
        input.log_term = request.last_term.0;
        input.commit = request.commit.0;
        input.commit_term = request.commit_term.0;
        if request.is_transfer {
            input.context = CAMPAIGN_TRANSFER.into();
            self.transfer_term = self.transfer_term.max(message.term);
        }
        self.step(input);
    }

    /// Notifies the leader if the vote for its successor is stored.
    pub(super) fn confirm_successor(&mut self) {
        let leader = NodeId(self.raft.leader_id);
        let stored = self.hard_state_stored;
        let is_stored = self.early_vote.is_some_and(|early_vote| early_vote.state == stored);
        match stored.vote.filter(|_| is_stored && leader.0 != 0) {
            Some(_) if self.is_leader() => self.handle_vote_stored(leader),
            Some(node) => self.send_body(leader, Body::Successor(node)),
            None => {}
        }
    }

    /// Whether the request that `raft` has just handled is a PreVote, and was granted.
    fn has_granted_pre_vote(&self) -> bool {
        let is_granted = |response: &RaftMessage| {
            response.get_msg_type() == MessageType::MsgRequestPreVoteResponse && !response.reject
        };
        self.raft.msgs.last().is_some_and(is_granted)
    }

    /// Abandons this node's PreVote if `rival`, whose PreVote it has granted, has a longer log or a lower id.
    ///
    /// A pause of the hosts can make two voters campaign at the same time. If both went on, each would vote for itself,
    /// and the cluster would wait for the election timeout. A node gives way only once, because the rival may be unable
    /// to win.
    fn give_way_to(&mut self, rival: NodeId, request: &VoteRequest) {
        let is_longer = self.is_behind((request.last_term, request.last_index));
        let may_give_way = self.raft.state == StateRole::PreCandidate && self.gave_way_in != Some(self.term());
        if may_give_way && (is_longer || rival < self.config.node) {
            self.gave_way_in = Some(self.term());
            self.step_down();
        }
    }

    pub(super) fn step_reply(&mut self, from: NodeId, term: Term, kind: MessageType, reply: &VoteReply) {
        let mut response = raft_message(from, term, kind);
        response.reject = !reply.granted;
        response.commit = reply.commit.0;
        response.commit_term = reply.commit_term.0;
        self.step(response);
    }

    /// Begins or ends leadership after `raft` has changed the role or the term.
    pub(super) fn handle_role_change(&mut self) {
        let role = self.raft.state;
        let term = self.term();
        if (role, term) == self.known {
            return;
        }
        let (previous_role, previous_term) = std::mem::replace(&mut self.known, (role, term));
        if role == StateRole::Leader {
            self.handle_victory();
        }
        self.ballot.clear();
        if previous_term != term {
            self.begin_term();
        }
        if role == StateRole::PreCandidate {
            self.quick_attempts = QUICK_ATTEMPTS;
            self.store_vote_early(term.next(), self.config.node);
        } else if previous_role == StateRole::PreCandidate && self.leader().is_some() {
            // With that vote on its disk, this node would restart in a later term, and depose the leader.
            self.early_vote = None;
        }
        if role == StateRole::Leader {
            self.begin_leading();
        } else if previous_role == StateRole::Leader || previous_term != term {
            self.begin_following();
        }
    }

    /// Sets the election timeout. The voters' timeouts are staggered, so that the first one is
    /// elected quickly and split votes are rare. `raft` would use the thread's random number
    /// generator; here the timeout depends only on the seed and the term, so that a simulation is
    /// reproducible.
    pub(super) fn randomize_timeout(&mut self) {
        let least = self.raft.election_timeout();
        let step = least / self.membership.voters.len().max(4);
        let term = Random(self.raft.term).next();
        let drawn = Random(self.incarnation ^ term).next() % (step as u64 / 2 + 1);
        let timeout = least + self.rank() * step + drawn as usize;
        // Only a learner's timeout can exceed the range that `raft` allows.
        self.raft.set_randomized_election_timeout(timeout.min(2 * least - 1));
        if self.raft.leader_id != 0 {
            self.start_term = None;
            self.gave_way_in = None;
            self.quick_attempts = 0;
            self.skipped_elections = 0;
            self.stop_awaiting_voters();
        }
    }

    /// Translates the messages of `raft` into those of this crate. It never sends batches: [`Self::send_batches`] does.
    pub(super) fn translate_messages(&mut self) {
        if self.raft.msgs.is_empty() {
            return;
        }
        let messages = std::mem::take(&mut self.raft.msgs);
        for message in &messages {
            if let Some(body) = self.translate(message) {
                let term = Term(message.term);
                self.send(NodeId(message.to), Message { term, body });
            }
        }
        self.raft.msgs = messages;
        self.raft.msgs.clear();
    }

    fn translate(&self, message: &RaftMessage) -> Option<Body> {
        let to = NodeId(message.to);
        let request = || VoteRequest {
            last_index: LogIndex(message.index),
            last_term: Term(message.log_term),
            commit: LogIndex(message.commit),
            commit_term: Term(message.commit_term),
            is_transfer: message.context == CAMPAIGN_TRANSFER,
        };
        // `raft` omits the commit from a granted vote. A candidate needs it to learn of a committed membership.
        let reply = || {
            let (commit, commit_term) = self.raft.raft_log.commit_info();
            VoteReply { granted: !message.reject, commit: LogIndex(commit), commit_term: Term(commit_term) }
        };
        match message.get_msg_type() {
            MessageType::MsgRequestPreVote => Some(Body::PreVote(request())),
            MessageType::MsgRequestPreVoteResponse => Some(self.vote_reply(to, reply(), true)),
            MessageType::MsgRequestVote => Some(Body::Vote(request())),
            MessageType::MsgRequestVoteResponse => Some(self.vote_reply(to, reply(), false)),
            MessageType::MsgHeartbeat => Some(Body::Heartbeat(Heartbeat {
                commit: LogIndex(message.commit),
                last: LogIndex(self.log().last()),
                incarnation: self.incarnation_of(to),
            })),
            MessageType::MsgHeartbeatResponse => Some(Body::HeartbeatReply(HeartbeatReply {
                commit: LogIndex(message.commit),
                incarnation: self.incarnation,
                state: self.state(),
            })),
            MessageType::MsgTimeoutNow => Some(Body::TimeoutNow),
            _ => None,
        }
    }
}

pub(super) fn raft_message(from: NodeId, term: Term, kind: MessageType) -> RaftMessage {
    let mut message = RaftMessage { from: from.0, term: term.0, ..RaftMessage::default() };
    message.set_msg_type(kind);
    message
}
