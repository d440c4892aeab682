//! Elections with nodes that may have lost acknowledged batches (decision 0056).
//!
//! Raft assumes that a voter still has what it acknowledged. A node that cannot be sure of this is *restricted* until it has caught
//! up: its acknowledgements do not count, and its vote counts only in a unanimous election. The winner of such an election has a log
//! at least as up to date as that of every voter, so it has each committed batch of which one copy is left.

use super::RaftNode;
use super::follower::Recovery;
use crate::message::{Body, RestrictedVote, VoteReply, VoteRequest};
use crate::{LogIndex, NodeId, NodeSet, Restriction, Term};
use raft::StateRole;
use raft::eraftpb::MessageType;

/// The votes that a candidate has received in its current role and term, with the restriction of each voter.
pub(super) type Ballot = Vec<(NodeId, Option<Restriction>)>;

impl RaftNode {
    /// Why this node may have lost acknowledged batches. The caller must keep this on stable
    /// storage.
    pub fn restriction(&self) -> Option<Restriction> {
        self.recovery.map(|recovery| recovery.restriction)
    }

    /// Handles the last batch that a peer has stored as committed. If this node has truncated its tail, no leader may be elected
    /// without that batch.
    pub fn handle_committed_at_peer(&mut self, batch: (Term, LogIndex)) {
        if self.restriction() == Some(Restriction::TruncatedTail) && self.is_behind(batch) {
            self.handle_lost_batch(batch);
        }
    }

    /// Reports a committed batch that this node has lost. If a truncated tail explains that, another voter's copy is enough
    /// (decision 0108). A sole voter has no other, and its own vote is unanimous.
    pub fn handle_lost_batch(&mut self, batch: (Term, LogIndex)) {
        assert!(self.is_behind(batch), "the log has the batch");
        let is_sole_voter = self.membership.voters.as_slice() == [self.config.node] && !self.membership.is_joint();
        match &mut self.recovery {
            Some(recovery) if recovery.restriction == Restriction::TruncatedTail && !is_sole_voter => {
                recovery.missing = recovery.missing.max(batch);
            }
            _ => self.handle_disk_rollback(),
        }
    }

    /// Whether `candidate` lacks a committed batch that this node has lost. Once all voters do, the loss needs an operator.
    pub(super) fn refuses_candidate(&mut self, candidate: NodeId, request: &VoteRequest) -> bool {
        let last = (request.last_term, request.last_index);
        let is_refused = |recovery: &&mut Recovery| last < recovery.missing && recovery.chosen != Some(candidate);
        let Some(recovery) = self.recovery.as_mut().filter(is_refused) else {
            return false;
        };
        let _ = recovery.also_missing.insert(candidate);
        let Recovery { missing, also_missing, chosen, .. } = *recovery;
        let is_missing = |voter| voter == self.config.node || also_missing.contains(voter);
        if chosen.is_none() && self.is_behind(missing) && self.membership.voters.iter().all(is_missing) {
            self.handle_disk_rollback();
        }
        true
    }

    /// Reports that an operator has accepted the possible data loss at `chosen`, which has the longest log. This node's vote for it
    /// counts in full. Otherwise this node stays restricted until it has caught up, so that shorter logs cannot form a quorum.
    /// A restart forgets the choice.
    pub fn accept_loss_at(&mut self, chosen: NodeId) {
        if let Some(recovery) = &mut self.recovery {
            recovery.chosen = Some(chosen);
        }
    }

    fn chosen(&self) -> Option<NodeId> {
        self.recovery?.chosen
    }

    /// Whether this node responds to vote requests and may campaign.
    pub(super) fn takes_part_in_elections(&self) -> bool {
        match self.restriction() {
            None | Some(Restriction::TruncatedTail) => self.health.counts(),
            // Peers do not store the incarnation of such a node, so `is_bootstrapping` stays set
            // until it has caught up.
            Some(Restriction::DataLoss) => {
                let may_count = self.chosen().is_some() || self.tolerates_loss(|node| node == self.config.node);
                !self.health.is_catching_up && may_count
            }
        }
    }

    /// Translates the response of `raft` to a vote request of `candidate`.
    pub(super) fn vote_reply(&self, candidate: NodeId, reply: VoteReply, is_pre_vote: bool) -> Body {
        let is_restricted = reply.granted && self.chosen() != Some(candidate);
        match self.restriction().filter(|_| is_restricted) {
            Some(restriction) => Body::RestrictedVote(RestrictedVote {
                is_pre_vote,
                restriction,
                commit: reply.commit,
                commit_term: reply.commit_term,
            }),
            None if is_pre_vote => Body::PreVoteReply(reply),
            None => Body::VoteReply(reply),
        }
    }

    /// Handles a vote reply. `raft` receives a vote from or for a restricted node only when all
    /// voters have granted theirs.
    pub(super) fn handle_vote_reply(
        &mut self,
        (from, restriction): (NodeId, Option<Restriction>),
        term: u64,
        is_pre_vote: bool,
        reply: &VoteReply,
    ) {
        self.learn_commit(reply.commit.0, reply.commit_term.0);
        let (kind, election) = if is_pre_vote {
            (MessageType::MsgRequestPreVoteResponse, (StateRole::PreCandidate, self.raft.term + 1))
        } else {
            (MessageType::MsgRequestVoteResponse, (StateRole::Candidate, self.raft.term))
        };
        let is_current = (self.raft.state, term) == election && self.membership.is_voter(from);
        if !reply.granted || restriction.or(self.restriction()).is_none() {
            self.step_reply(from, term, kind, reply);
        }
        if !reply.granted || !is_current || self.raft.state != election.0 {
            return;
        }
        self.ballot.retain(|(node, _)| *node != from);
        self.ballot.push((from, restriction));
        if self.is_unanimous() {
            for at in 0..self.ballot.len() {
                self.step_reply(self.ballot[at].0, term, kind, reply);
            }
        }
    }

    fn is_unanimous(&self) -> bool {
        let own = (self.config.node, self.restriction());
        let votes = || self.ballot.iter().chain([&own]);
        let (voters, leaving) = (self.membership.voters, self.membership.leaving_voters);
        let mut all = voters.iter().chain(leaving.iter());
        let has_loss = |node| votes().any(|vote| *vote == (node, Some(Restriction::DataLoss)));
        let is_complete = self.recovery.is_none_or(|recovery| !self.is_behind(recovery.missing));
        is_complete && all.all(|voter| votes().any(|(node, _)| *node == voter)) && self.tolerates_loss(has_loss)
    }

    /// Whether every quorum has a node without data loss.
    fn tolerates_loss(&self, has_loss: impl Fn(NodeId) -> bool) -> bool {
        let is_no_quorum = |set: &NodeSet| set.iter().filter(|node| has_loss(*node)).count() <= set.len() / 2;
        is_no_quorum(&self.membership.voters) && is_no_quorum(&self.membership.leaving_voters)
    }
}
