//! Timers, votes and changes of role.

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
const TICK_NS: u64 = 1_000_000;
/// The most append messages in flight to one peer. Further batches wait and are then sent together.
const APPENDS_IN_FLIGHT_MAX: usize = 256;
/// Elections cannot raise a term by more than this.
const TERM_JUMP_MAX: u64 = 1 << 32;
/// How many elections an unfit node leaves to others before it tries itself.
const PASSED_OVER_MAX: u32 = 4;
/// When the leader is lost: the number of quick attempts to be elected, and the ticks between them. Others may notice the loss
/// a little later, and refuse until then.
const QUICK_ATTEMPTS: u32 = 8;
const QUICK_ATTEMPT_TICKS: usize = 2;
/// Ticks between the first attempts of two followers which lost the same leader. Without it they would split the votes.
const RANK_TICKS: usize = 10;
/// How `raft` marks an election that the leader asked for.
const HANDED_OVER: &[u8] = b"CampaignTransfer";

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
    let last_term = log
        .tail
        .last()
        .map_or(terms.last_term(), |b| b.entry.term.0);
    let mut start = raft::eraftpb::HardState {
        commit: log.committed.index.0,
        ..raft::eraftpb::HardState::default()
    };
    if last_term > hard_state.term.0 {
        // A batch of a new term was stored before the term itself. This node had sent no message in that term, so it
        // has not voted in it.
        start.term = last_term;
    } else {
        start.term = hard_state.term.0;
        start.vote = hard_state.vote.map_or(0, |node| node.0);
    }
    let store = Store {
        log: terms,
        memberships: VecDeque::new(),
        start,
        membership: log.membership,
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut raft = Raft::new(&raft_config, store, &logger).expect("a checked configuration");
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
        let enough = 2 * self.raft.election_timeout() as u64;
        for _ in 0..passed.min(enough) {
            self.tick_once();
            self.settle();
        }
        self.reply_due |= std::mem::take(&mut self.reply_stale);
        self.expected.take_if(|expected| now_ns > expected.until_ns);
        if self.is_leader() {
            self.transfer_if_unhealthy();
            self.begin_handover();
            self.send_commit();
        }
    }

    fn tick_once(&mut self) {
        let timeout = self.raft.randomized_election_timeout();
        if self.quick_attempts > 0
            && self.raft.state == StateRole::PreCandidate
            && self.raft.election_elapsed >= QUICK_ATTEMPT_TICKS
        {
            self.quick_attempts -= 1;
            self.raft.election_elapsed = timeout;
        }
        let times_out = !self.is_leader() && self.raft.election_elapsed + 1 >= timeout;
        if times_out && !self.may_begin_election() {
            // The node still answers requests for votes, so it must forget the leader that it no longer hears.
            self.raft.leader_id = 0;
            self.raft.election_elapsed = 0;
        }
        self.raft.tick();
    }

    /// Whether this node may lead and should try now.
    fn may_begin_election(&mut self) -> bool {
        if !self.may_lead() {
            return false;
        }
        if self.health.is_healthy() || self.passed_over >= PASSED_OVER_MAX {
            return true;
        }
        self.passed_over += 1;
        false
    }

    fn may_lead(&self) -> bool {
        self.raft.promotable()
            && self.takes_part_in_elections()
            && !self.health.lacks_cluster_time
            && !self.is_stopping
            && !self.sequencer_runs
            && self.truncating.is_none()
    }

    /// Whether this node's log and votes count for others.
    pub(super) fn counts(&self) -> bool {
        self.recovery.is_none() && self.health.counts()
    }

    /// Reports that the connection to `peer` was reset or refused. This means that the process is gone, which silence
    /// does not. If `peer` led, the others now try to be elected, one after another. Call it after handling the
    /// messages that came over this connection.
    pub fn handle_link_lost(&mut self, peer: NodeId) {
        self.reset_in_flight(peer);
        if self.raft.leader_id != peer.0 || self.is_leader() {
            return;
        }
        let wait = 1 + self.rank() * RANK_TICKS;
        self.raft.leader_id = 0;
        self.draw_timeout();
        let timeout = self.raft.randomized_election_timeout();
        self.raft.election_elapsed = timeout.saturating_sub(wait);
    }

    /// The number of voters that try to be elected before this one when the leader is lost.
    fn rank(&self) -> usize {
        let is_before = |node: &NodeId| node.0 != self.raft.leader_id && *node < self.config.node;
        self.membership.voters.iter().filter(is_before).count()
    }

    /// Handles a message of the member `from`, whose identity the connection has proven. Returns which of the batches
    /// in the message must be written. If it returns none, drop them.
    pub fn handle_message(
        &mut self,
        from: NodeId,
        message: &Message,
        now_ns: u64,
    ) -> Result<Option<Batches>, Refused> {
        self.now_ns = self.now_ns.max(now_ns);
        let ours = Term(self.raft.term);
        if from == self.config.node || from.0 == 0 {
            return Err(Refused::FromItself);
        }
        if message.term.0 > ours.0 + TERM_JUMP_MAX {
            let found = message.term;
            return Err(Refused::TermJump { ours, found });
        }
        let result = self.follow(from, message);
        self.settle();
        result
    }

    fn follow(&mut self, from: NodeId, message: &Message) -> Result<Option<Batches>, Refused> {
        let term = message.term.0;
        match message.body {
            Body::PreVote(request) | Body::Vote(request) => {
                self.learn_commit(request.commit.0, request.commit_term.0);
                if self.takes_part_in_elections() {
                    self.step_request(from, message, &request);
                    self.expect_request(from, message);
                }
            }
            Body::PreVoteReply(reply) => self.handle_vote_reply((from, None), term, true, &reply),
            Body::VoteReply(reply) => self.handle_vote_reply((from, None), term, false, &reply),
            Body::RestrictedVote(vote) => {
                let reply = VoteReply {
                    granted: true,
                    commit: vote.commit,
                    commit_term: vote.commit_term,
                };
                let voter = (from, Some(vote.restriction));
                self.handle_vote_reply(voter, term, vote.is_preliminary, &reply);
            }
            Body::Append(append) => {
                self.check_leader(from, term)?;
                return self.handle_append(from, term, &append);
            }
            Body::Heartbeat(heartbeat) => {
                self.check_leader(from, term)?;
                self.handle_heartbeat(from, term, &heartbeat);
            }
            Body::TakeOver => {
                if self.may_lead() && self.counts() {
                    self.step(raft_message(from, term, MessageType::MsgTimeoutNow));
                }
            }
            Body::Successor(node) => {
                if term == self.raft.term && self.is_leader() {
                    self.note_ready(from);
                } else if term == self.raft.term && from.0 == self.raft.leader_id && self.counts() {
                    self.expect_vote(term + 1, node);
                    self.confirm_successor();
                }
            }
            Body::AppendReply(_) | Body::Mismatch(_) | Body::HeartbeatReply(_) => {
                if term > self.raft.term {
                    // This kind of message changes nothing but the term.
                    self.step(raft_message(from, term, MessageType::MsgHeartbeatResponse));
                } else if term == self.raft.term && self.is_leader() {
                    return self.handle_reply(from, &message.body).map(|()| None);
                }
            }
        }
        Ok(None)
    }

    /// Refuses a second leader in the same term.
    fn check_leader(&self, from: NodeId, term: u64) -> Result<(), Refused> {
        let other = self.raft.leader_id;
        if term == self.raft.term && other != 0 && other != from.0 {
            return Err(Refused::SecondLeader {
                term: Term(term),
                other: NodeId(other),
            });
        }
        Ok(())
    }

    pub(super) fn step(&mut self, message: RaftMessage) {
        // Its only errors concern proposals, which are never made here.
        let stepped = self.raft.step(message);
        debug_assert!(stepped.is_ok());
    }

    /// Learns that the batch with this index and term is committed, whatever the term of the sender. A node may need
    /// this to notice that it waits for votes of nodes that are no longer voters.
    pub(super) fn learn_commit(&mut self, index: u64, term: u64) {
        let is_news = index > self.raft.raft_log.committed && !self.is_leader();
        if !is_news || self.log().term(index) != Some(term) {
            return;
        }
        self.raft.raft_log.commit_to(index);
        let before = self.membership_at;
        self.apply_memberships();
        if self.membership_at != before {
            // Votes that were given under two memberships must not be added up.
            self.step_down();
        }
    }

    /// Gives up leadership or a candidacy, in the same term.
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
        let mut asked = raft_message(from, message.term.0, kind);
        asked.index = request.last_index.0;
        asked.log_term = request.last_term.0;
        asked.commit = request.commit.0;
        asked.commit_term = request.commit_term.0;
        if request.handed_over {
            asked.context = HANDED_OVER.into();
        }
        self.step(asked);
    }

    /// Tells the leader if the vote for its successor is stored.
    pub(super) fn confirm_successor(&mut self) {
        let leader = NodeId(self.raft.leader_id);
        let stored = self.hard_state_stored;
        let is_stored = self
            .expected
            .is_some_and(|expected| expected.state == stored);
        match stored.vote.filter(|_| is_stored && leader.0 != 0) {
            Some(_) if self.is_leader() => self.note_ready(leader),
            Some(node) => self.send_body(leader, Body::Successor(node)),
            None => {}
        }
    }

    /// After a preliminary vote for a node, it will ask for the true one.
    fn expect_request(&mut self, from: NodeId, message: &Message) {
        let is_granted = |answer: &RaftMessage| {
            answer.get_msg_type() == MessageType::MsgRequestPreVoteResponse && !answer.reject
        };
        if self.raft.msgs.last().is_some_and(is_granted) {
            self.expect_vote(message.term.0, from);
        }
    }

    pub(super) fn step_reply(
        &mut self,
        from: NodeId,
        term: u64,
        kind: MessageType,
        reply: &VoteReply,
    ) {
        let mut answer = raft_message(from, term, kind);
        answer.reject = !reply.granted;
        answer.commit = reply.commit.0;
        answer.commit_term = reply.commit_term.0;
        self.step(answer);
    }

    /// Begins or ends leadership after `raft` has changed the role or the term.
    pub(super) fn handle_role_change(&mut self) {
        let now = (self.raft.state, self.raft.term);
        if now == self.known {
            return;
        }
        let before = std::mem::replace(&mut self.known, now);
        self.ballot.clear();
        if now.0 == StateRole::Leader {
            // A restricted node wins only unanimously, so no voter has a log from which it could catch up.
            self.recovery = None;
        }
        if before.1 != now.1 {
            self.begin_term();
        }
        if now.0 == StateRole::PreCandidate {
            self.quick_attempts = QUICK_ATTEMPTS;
            self.expect_vote(now.1 + 1, self.config.node);
        }
        match now.0 {
            StateRole::Leader => self.begin_leading(),
            _ if before.0 == StateRole::Leader => self.end_leading(),
            _ => {}
        }
    }

    /// Sets the election timeout. The voters time out one after another, so that the first one is elected soon and votes are
    /// seldom split. `raft` would use the thread's random numbers for it; here it depends only on the seed and the term, so
    /// that a simulated run can be repeated.
    pub(super) fn draw_timeout(&mut self) {
        let least = self.raft.election_timeout();
        let step = least / self.membership.voters.len().max(4);
        let term = Random(self.raft.term).next();
        let drawn = Random(self.start ^ term).next() % (step as u64 / 2 + 1);
        let timeout = least + self.rank() * step + drawn as usize;
        // Only a learner's can be longer than `raft` allows.
        self.raft
            .set_randomized_election_timeout(timeout.min(2 * least - 1));
        if self.raft.leader_id != 0 {
            (self.quick_attempts, self.passed_over) = (0, 0);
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
        let request = || VoteRequest {
            last_index: LogIndex(message.index),
            last_term: Term(message.log_term),
            commit: LogIndex(message.commit),
            commit_term: Term(message.commit_term),
            handed_over: message.context == HANDED_OVER,
        };
        let reply = || VoteReply {
            granted: !message.reject,
            commit: LogIndex(message.commit),
            commit_term: Term(message.commit_term),
        };
        match message.get_msg_type() {
            MessageType::MsgRequestPreVote => Some(Body::PreVote(request())),
            MessageType::MsgRequestPreVoteResponse => Some(self.vote_reply(reply(), true)),
            MessageType::MsgRequestVote => Some(Body::Vote(request())),
            MessageType::MsgRequestVoteResponse => Some(self.vote_reply(reply(), false)),
            MessageType::MsgHeartbeat => Some(Body::Heartbeat(Heartbeat {
                commit: LogIndex(message.commit),
                last: LogIndex(self.log().last()),
                start: self.start_of(NodeId(message.to)),
            })),
            MessageType::MsgHeartbeatResponse => Some(Body::HeartbeatReply(HeartbeatReply {
                commit: LogIndex(message.commit),
                start: self.start,
                state: self.state(),
            })),
            MessageType::MsgTimeoutNow => Some(Body::TakeOver),
            _ => None,
        }
    }
}

pub(super) fn raft_message(from: NodeId, term: u64, kind: MessageType) -> RaftMessage {
    let mut message = RaftMessage {
        from: from.0,
        term,
        ..RaftMessage::default()
    };
    message.set_msg_type(kind);
    message
}
