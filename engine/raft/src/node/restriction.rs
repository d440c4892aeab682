//! Elections with nodes that may have lost acknowledged batches (decisions 0056 and 0126).
//!
//! Raft assumes that a voter still has what it acknowledged. A node that cannot be sure of this is *restricted* until
//! it has caught up: its acknowledgements do not count, and its vote counts only in a unanimous election. The winner of
//! such an election has a log at least as up to date as that of every voter, so it has each committed batch of which a
//! voter has a copy. The caller then decides from the [`Ballot`] whether that log may be incomplete.
//!
//! A vote is also restricted for a while after a power loss, and if the candidate lacks a batch that is known to be
//! committed.

use super::RaftNode;
use crate::message::{Body, RestrictedVote, VoteReply, VoteRequest};
use crate::{LogIndex, NodeId, Restriction, Term};
use lockstep_random::Random;
use raft::StateRole;
use raft::eraftpb::MessageType;

/// A vote that was granted to a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Vote {
    pub voter: NodeId,
    /// Why the vote counts only in a unanimous election. `None`: it counts in full.
    pub restriction: Option<Restriction>,
}

/// The votes that a candidate has received in one role and term.
pub type Ballot = Vec<Vote>;

/// The most terms for which a commit position waits to be compared with the log.
const COMMITS_MAX: usize = 64;
/// More elections than a disk rollback is expected to undo. See [`RaftNode::skip_rolled_back_terms`].
const ROLLED_BACK_TERMS_MAX: u64 = 1_000;

/// What a node knows that can restrict its vote, although it may have lost nothing itself.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Commit positions of other nodes that this node's committed log has not confirmed: the highest one of each term.
    commits: Vec<(Term, LogIndex)>,
    /// See [`RaftNode::set_commit_bound`].
    commit_bound: (Term, LogIndex),
    /// The loss of batches of earlier terms is accepted.
    loss_term: Term,
    /// See [`RaftNode::await_voters`]. The deadline stays set after it has passed, until the node has a leader or has
    /// skipped terms.
    voters_until_ns: Option<u64>,
    /// The term that the disk had after the power loss.
    stored_term: Term,
    /// The candidate whose request is being handled lacks one of `commits`.
    is_candidate_behind: bool,
    /// See [`RaftNode::set_defers_to_learner`].
    pub defers_to_learner: bool,
    /// See [`RaftNode::take_unanimous_ballot`].
    won_with: Option<Ballot>,
}

impl RaftNode {
    /// Why this node may have lost acknowledged batches. The caller must keep this on stable
    /// storage.
    pub fn restriction(&self) -> Option<Restriction> {
        self.recovery.map(|recovery| recovery.restriction)
    }

    /// Restricts this node's vote until `until_ns`, or until it has a leader. After a power loss a disk may have
    /// dropped writes without a trace, and only a unanimous election then finds the voter that still has them.
    pub fn await_voters(&mut self, until_ns: u64) {
        self.doubts.voters_until_ns = Some(until_ns);
        self.doubts.stored_term = self.term();
        // A sole voter needs no other vote. But after a disk rollback, only an absent standby may know its last term.
        if self.membership.voters.as_slice() == [self.config.node] && !self.membership.learners.is_empty() {
            self.end_wait();
            self.skip_rolled_back_terms();
            self.raft.election_elapsed = self.raft.randomized_election_timeout();
        }
    }

    /// Whether [`Self::await_voters`] must be called again after a restart. The caller must store this.
    pub fn doubts_its_disk(&self) -> bool {
        self.doubts.voters_until_ns.is_some()
    }

    /// Whether the wait of [`Self::await_voters`] goes on.
    pub fn awaits_voters(&self) -> bool {
        self.doubts.voters_until_ns.is_some_and(|until_ns| self.now_ns < until_ns)
    }

    pub(super) fn stop_awaiting_voters(&mut self) {
        self.doubts.voters_until_ns = None;
    }

    /// Lets the wait expire now. Unlike [`Self::stop_awaiting_voters`], the next election still skips terms.
    pub(super) fn end_wait(&mut self) {
        if let Some(until_ns) = &mut self.doubts.voters_until_ns {
            *until_ns = 0;
        }
    }

    /// Skips the terms that a disk rollback may have lost, before the first election in which this node no longer waits
    /// for absent voters.
    ///
    /// A disk rollback may have lost a vote, and only an absent node may know that term. A second leader in it would
    /// write batches that Raft takes for those of the first, which hides their loss. The distance is random, because
    /// the rollback may also have undone such a skip.
    ///
    /// Call it only when a peer has no leader either. Otherwise an isolated node would later depose the leader.
    pub(super) fn skip_rolled_back_terms(&mut self) {
        if self.awaits_voters() || !self.doubts_its_disk() {
            return;
        }
        self.stop_awaiting_voters();
        let unused = self.doubts.stored_term.0 + ROLLED_BACK_TERMS_MAX;
        if self.raft.term < unused {
            self.skip_to_term(Term(unused + Random(self.incarnation).next() % ROLLED_BACK_TERMS_MAX));
        }
    }

    /// Ends `term` if `candidate` requests a vote again that this node granted before a power loss.
    ///
    /// Raft would repeat the vote. But the candidate's disk may be rolled back to before it led `term`, and it would
    /// then lead that term twice. The refusal carries the new term to the candidate.
    pub(super) fn refuse_repeated_vote(&mut self, candidate: NodeId, term: Term) {
        let is_repeated = (term.0, candidate.0) == (self.raft.term, self.raft.vote);
        if is_repeated && self.doubts_its_disk() && term == self.doubts.stored_term {
            self.skip_to_term(term.next());
        }
    }

    /// Keeps this node from campaigning while `defers` is true, because its victory would give up batches that a
    /// learner has.
    pub fn set_defers_to_learner(&mut self, defers: bool) {
        self.doubts.defers_to_learner = defers;
    }

    /// Handles the term and index of a batch that some node of this timeline has reported as committed, now or before
    /// this start. A term that no election can have reached is ignored.
    pub fn handle_known_commit(&mut self, term: Term, index: LogIndex) {
        if self.is_unreachable(term) {
            return;
        }
        let commits = &mut self.doubts.commits;
        if let Some((_, known)) = commits.iter_mut().find(|(known, _)| *known == term) {
            *known = index.max(*known);
        } else if index.0 != 0 && term >= self.doubts.loss_term && commits.len() < COMMITS_MAX {
            commits.push((term, index));
        }
    }

    /// Reports that batch `index` was committed in `term` or an earlier one. The batch's own term is unknown, so this
    /// restricts no vote.
    pub fn set_commit_bound(&mut self, term: Term, index: LogIndex) {
        self.doubts.commit_bound = (term, index);
    }

    /// Compares the committed log with [`Self::set_commit_bound`]. Terms never decrease along a log, so a later term up
    /// to that index proves a loss, which [`Self::poll_conflicting_commit`] then returns.
    pub fn check_commit_bound(&mut self) {
        let (term, index) = self.doubts.commit_bound;
        let own_term = self.log().term(index.0.min(self.raft.raft_log.committed));
        if own_term.is_some_and(|own| own > term.0) {
            self.handle_known_commit(term, index);
        }
    }

    /// Reports that a timeline starts in `loss_term` or later, so that commit positions of earlier terms no longer bind
    /// any log.
    pub fn handle_loss_term(&mut self, loss_term: Term) {
        self.doubts.loss_term = loss_term;
        self.doubts.commits.retain(|(term, _)| *term >= loss_term);
    }

    /// The highest commit position that this node knows, from its own log or from others.
    pub fn known_commit(&self) -> (Term, LogIndex) {
        let index = self.raft.raft_log.committed;
        let own = (Term(self.log().term(index).unwrap_or(0)), LogIndex(index));
        self.doubts.commits.iter().copied().fold(own, Ord::max)
    }

    /// A batch that is known to be committed, and that this log does not have. If this node leads, the batch is lost.
    pub fn missing_commit(&self) -> Option<(Term, LogIndex)> {
        let is_missing = |(term, index): &(Term, LogIndex)| {
            index.0 > self.log().last() || self.log().term(index.0).is_some_and(|own| own != term.0)
        };
        self.doubts.commits.iter().copied().filter(is_missing).max()
    }

    /// A batch that is known to be committed, and that no log can have together with this node's committed batches.
    /// Raft excludes that, so it proves that a history was lost: the one of the earlier term, which is returned.
    /// Positions that the log has confirmed are dropped.
    #[inline]
    pub fn poll_conflicting_commit(&mut self) -> Option<(Term, LogIndex)> {
        if self.doubts.commits.is_empty() {
            return None;
        }
        let log = &self.raft.raft_log.store.log;
        let committed = self.raft.raft_log.committed;
        let conflicts = |(term, index): &(Term, LogIndex)| {
            if index.0 <= committed {
                log.term(index.0).is_some_and(|own| own != term.0)
            } else {
                log.term(committed).is_some_and(|own| own > term.0)
            }
        };
        self.doubts.commits.retain(|commit| commit.1.0 > committed || conflicts(commit));
        let (term, index) = self.doubts.commits.iter().copied().find(conflicts)?;
        let lost_term = match log.term(index.0) {
            // Two batches are committed at this index, so the later term has replaced the earlier one.
            Some(own_term) if index.0 <= committed => term.min(Term(own_term)),
            // This log has committed a later term before this index, so it can never get the reported batch.
            _ => term,
        };
        Some((lost_term, index))
    }

    /// Returns the votes, with its own, once after this node has won an election in which one of them was restricted.
    /// Call it before [`Self::poll_hard_state`] and [`Self::poll_message`]: the victory has ended this node's
    /// restriction, and ends those of its peers.
    #[inline]
    pub fn take_unanimous_ballot(&mut self) -> Option<Ballot> {
        self.doubts.won_with.take()
    }

    /// Ends the current term, and the leadership in it. The next election is for a term after `term`.
    pub fn skip_to_term(&mut self, term: Term) {
        assert!(term.0 > self.raft.term, "the term does not increase");
        self.raft.become_follower(term.0, 0);
        self.advance();
    }

    /// Reports that an operator has accepted the possible data loss at `chosen`, which has the longest log. This node's
    /// vote for it counts in full. Otherwise this node stays restricted until it has caught up, so that shorter logs
    /// cannot form a quorum. A restart forgets the choice.
    pub fn accept_loss_at(&mut self, chosen: NodeId) {
        self.end_wait();
        if let Some(recovery) = &mut self.recovery {
            recovery.chosen = Some(chosen);
        }
    }

    /// Whether this node responds to vote requests and may campaign.
    pub(super) fn takes_part_in_elections(&self) -> bool {
        match self.restriction() {
            None | Some(Restriction::TruncatedTail) => self.health.counts(),
            // Peers do not store the incarnation of such a node, so `is_bootstrapping` stays set
            // until it has caught up.
            Some(Restriction::DataLoss) => !self.health.is_catching_up,
        }
    }

    /// The restriction of this node's vote for a candidate. A doubt is sent as the mildest restriction that every
    /// release knows.
    fn vote_restriction(&self, is_candidate_behind: bool) -> Option<Restriction> {
        match self.restriction() {
            Some(restriction) => Some(restriction),
            None if is_candidate_behind || self.awaits_voters() => Some(Restriction::TruncatedTail),
            None => None,
        }
    }

    /// This node's vote for itself.
    fn own_vote(&self) -> Vote {
        let is_behind = self.missing_commit().is_some();
        Vote { voter: self.config.node, restriction: self.vote_restriction(is_behind) }
    }

    /// Records whether the candidate's log ends before a known commit, which restricts this node's vote for it. Call it
    /// before `raft` handles `request`.
    pub(super) fn compare_candidate(&mut self, request: &VoteRequest) {
        let last = (request.last_term, request.last_index);
        self.doubts.is_candidate_behind = self.doubts.commits.iter().any(|commit| last < *commit);
    }

    /// Translates the response of `raft` to a vote request of `candidate`.
    pub(super) fn vote_reply(&self, candidate: NodeId, reply: VoteReply, is_pre_vote: bool) -> Body {
        let is_chosen = self.recovery.is_some_and(|recovery| recovery.chosen == Some(candidate));
        let restriction = self.vote_restriction(self.doubts.is_candidate_behind);
        match restriction {
            Some(restriction) if reply.granted && !is_chosen => Body::RestrictedVote(RestrictedVote {
                is_pre_vote,
                restriction,
                commit: reply.commit,
                commit_term: reply.commit_term,
            }),
            _ if is_pre_vote => Body::PreVoteReply(reply),
            _ => Body::VoteReply(reply),
        }
    }

    /// Handles a vote reply. `raft` receives a vote from or for a restricted node only when all
    /// voters have granted theirs.
    pub(super) fn handle_vote_reply(
        &mut self,
        from: NodeId,
        restriction: Option<Restriction>,
        term: Term,
        is_pre_vote: bool,
        reply: &VoteReply,
    ) {
        let role = self.raft.state;
        self.learn_commit(reply.commit.0, reply.commit_term);
        if self.raft.state != role {
            // A new membership has ended the campaign. The next one begins at the next tick.
            self.raft.election_elapsed = 2 * self.raft.election_timeout();
        }
        if reply.granted {
            self.skip_rolled_back_terms();
        }
        let (kind, election_role, election_term) = if is_pre_vote {
            (MessageType::MsgRequestPreVoteResponse, StateRole::PreCandidate, self.term().next())
        } else {
            (MessageType::MsgRequestVoteResponse, StateRole::Candidate, self.term())
        };
        if !reply.granted {
            self.step_reply(from, term, kind, reply);
            return;
        }
        let is_current = self.raft.state == election_role && term == election_term && self.membership.is_voter(from);
        let counts_in_full = restriction.is_none() && self.own_vote().restriction.is_none();
        if counts_in_full {
            self.step_reply(from, term, kind, reply);
        }
        // A full vote may just have completed a quorum, which changes the role.
        if !is_current || self.raft.state != election_role {
            return;
        }
        self.ballot.retain(|vote| vote.voter != from);
        self.ballot.push(Vote { voter: from, restriction });
        if self.is_unanimous() {
            for at in 0..self.ballot.len() {
                self.step_reply(self.ballot[at].voter, term, kind, reply);
            }
        }
    }

    fn is_unanimous(&self) -> bool {
        let has_voted = |voter| voter == self.config.node || self.ballot.iter().any(|vote| vote.voter == voter);
        self.membership.voters.iter().chain(self.membership.leaving_voters.iter()).all(has_voted)
    }

    /// Ends the winner's restriction, and keeps the votes for [`Self::take_unanimous_ballot`] if the election was
    /// unanimous and one of them was restricted. Call it before the ballot is cleared.
    pub(super) fn handle_victory(&mut self) {
        let own = self.own_vote();
        let is_restricted = self.ballot.iter().chain([&own]).any(|vote| vote.restriction.is_some());
        if is_restricted && self.is_unanimous() {
            self.doubts.won_with = Some([&self.ballot[..], &[own]].concat());
        }
        // A restricted node wins only unanimously, so no voter has a log from which it could catch up.
        self.recovery = None;
    }
}
