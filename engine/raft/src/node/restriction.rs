//! Elections with nodes that may have lost acknowledged batches (decision 0056).
//!
//! Raft assumes that a voter still has what it acknowledged. A node that cannot be sure of this is *restricted* until it has caught
//! up: its acknowledgements do not count, and its vote counts only in a unanimous election. The winner of such an election has a log
//! at least as up to date as that of every voter, so it has each committed batch of which one copy is left.

use super::RaftNode;
use crate::message::{Body, RestrictedVote, VoteReply};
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

    /// Handles the last batch that a peer has stored as committed. A sole voter has stored each committed batch, and its own vote is
    /// unanimous. So if it has truncated that batch, the write was not torn, and nothing else would keep it from replacing the batch.
    pub fn handle_committed_at_peer(&mut self, batch: (Term, LogIndex)) {
        let is_sole_voter = self.membership.voters.as_slice() == [self.config.node] && !self.membership.is_joint();
        if is_sole_voter && self.restriction() == Some(Restriction::TruncatedTail) && self.is_behind(batch) {
            self.handle_disk_rollback();
        }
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
        all.all(|voter| votes().any(|(node, _)| *node == voter)) && self.tolerates_loss(has_loss)
    }

    /// Whether every quorum has a node without data loss.
    fn tolerates_loss(&self, has_loss: impl Fn(NodeId) -> bool) -> bool {
        let is_no_quorum = |set: &NodeSet| set.iter().filter(|node| has_loss(*node)).count() <= set.len() / 2;
        is_no_quorum(&self.membership.voters) && is_no_quorum(&self.membership.leaving_voters)
    }
}
