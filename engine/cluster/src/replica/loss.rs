//! Decides whether a cluster may have lost acknowledged batches, and so must start a new timeline (decision 0126).
//!
//! # The loss term
//! The result of the decision is one number, the *loss term*: acknowledged batches of earlier terms may be lost. A
//! leader whose log has no batch of the loss term or a later one starts a new timeline, which suspends trading. A loss
//! in term T is therefore *covered* once the loss term is above T. Every node stores the highest loss term that it has
//! seen, and sends it to its peers.
//!
//! # The grounds for raising it
//! | ground | when | decided by |
//! |---|---|---|
//! | a quorum may have acknowledged more than the winner has | at an election | `check_election` |
//! | two logs, or a log and its backup, differ in a committed batch | at any time | `handle_conflicting_commit` |
//! | a quorum's state contradicts what clients received (decision 0127) | at any time | `handle_contradiction` |
//!
//! An operator also raises it, with `lockstep cluster recover` (`commands.rs`). A leader raises it again if its log
//! has reached the loss term without a timeline (`check_missed_timeline`).
//!
//! A node is *restricted* while its log may lack batches that it has acknowledged ([`Restriction`]). An election is
//! checked only if one of its votes was restricted; Raft reports those votes as a *unanimous ballot*.
//!
//! # Invariants
//! - The loss term never decreases.
//! - A leader steps down when the loss term rises above its term.
//! - A node that wins an election without a batch that is known to be committed raises the loss term above that batch.

use super::Replica;
use crate::membership::loss::ElectionWait;
use crate::protocol::control::{ControlMessage, LogReport, LossEvidence};
use lockstep_journal::directory::{Evidence, is_possible_data_loss};
use lockstep_net::Driver;
use lockstep_raft::{LogIndex, NodeId, NodeSet, Restriction, Term, Vote};

/// This node's own part of the decision. The peers' evidence and the current loss term are in `Replica::peers`.
#[derive(Debug, Default)]
pub(super) struct LossState {
    /// This node's [`Evidence::truncated_end`]; 0 once the node is no longer restricted.
    truncated_end: u64,
    /// The loss term on which this node has last acted. A higher one awaits [`Replica::handle_loss_term`].
    handled_loss_term: Term,
    /// The result of [`Replica::longer_standby`] at the last health check.
    longer_standby: Option<NodeId>,
    /// The monotonic time until which a standby that has not reported its log is assumed to have a longer one.
    standbys_until_ns: u64,
}

impl LossState {
    pub fn new(truncated_end: u64, loss_term: Term, standbys_until_ns: u64) -> Self {
        Self { truncated_end, handled_loss_term: loss_term, longer_standby: None, standbys_until_ns }
    }
}

impl<D: Driver> Replica<D> {
    /// Checks all three grounds, and acts on a loss term that has risen, here or on a peer.
    ///
    /// Call it after Raft may have won an election or received a commit position, and before anything is stored, sent
    /// or sequenced. A victory ends the restrictions that are the evidence, so the loss term must be stored with it.
    #[inline]
    pub(super) fn check_loss(&mut self) {
        let ballot = self.log.raft.take_unanimous_ballot();
        if let Some(ballot) = &ballot {
            self.check_election(ballot);
        }
        if let Some((term, index)) = self.log.raft.poll_conflicting_commit() {
            // A commit position from a peer, the hard state or the backup conflicts with this node's committed log.
            self.handle_conflicting_commit(term, index);
        } else if let Some((term, index)) = self.log.contradicted_commit() {
            // The leader lacks a batch that this node has committed.
            self.handle_conflicting_commit(term, index);
        }
        if let Some(term) = self.health.reference.lost_term() {
            self.handle_contradiction(term);
        }
        if self.peers.loss_term != self.loss.handled_loss_term {
            self.handle_loss_term();
        }
        assert!(
            ballot.is_none() || self.log.raft.missing_commit().is_none(),
            "this node has won without a committed batch, and no loss term covers it"
        );
    }

    /// Whether this node's log may lack acknowledged batches, if the node wins an election with `ballot`.
    fn may_be_incomplete(&self, ballot: &[Vote]) -> bool {
        if self.log.raft.missing_commit().is_some() {
            return true;
        }
        // `leaving_voters` is empty except during a membership change, when both sets of voters are checked.
        let membership = self.log.raft.membership();
        self.may_quorum_have_had_more(membership.voters, ballot)
            || self.may_quorum_have_had_more(membership.leaving_voters, ballot)
    }

    /// Whether a quorum of `voters` may have acknowledged a batch after the end of this node's log.
    fn may_quorum_have_had_more(&self, voters: NodeSet, ballot: &[Vote]) -> bool {
        let evidence: Vec<_> = voters.iter().map(|voter| self.evidence_of(voter, ballot)).collect();
        is_possible_data_loss(&evidence, self.log.last_tail().position)
    }

    /// What `voter` may have lost, according to its vote and its [`LossEvidence`] message.
    fn evidence_of(&self, voter: NodeId, ballot: &[Vote]) -> Evidence {
        let has_lost_writes = ballot.contains(&Vote { voter, restriction: Some(Restriction::DataLoss) });
        let truncated_end = if voter == self.node { self.loss.truncated_end } else { self.peers.truncated_end(voter) };
        Evidence { has_lost_writes, truncated_end }
    }

    /// Raises the loss term if this node, which has just won a unanimous election, may lack acknowledged batches.
    #[cold]
    fn check_election(&mut self, ballot: &[Vote]) {
        let term = self.log.raft.term();
        let missing = self.log.raft.missing_commit();
        // Nothing is acknowledged before the first term. But if a batch is known to be committed, the voters have lost
        // their terms too, and the cluster only looks new.
        let is_new_cluster = term <= Term(1) && missing.is_none();
        if is_new_cluster || !self.may_be_incomplete(ballot) {
            return;
        }
        let restricted = ballot.iter().filter(|vote| vote.restriction.is_some());
        tracing::error!(
            nodes = ?restricted.map(|vote| vote.voter.0).collect::<Vec<_>>(),
            committed_batch = missing.map(|(_, index)| index.0),
            "cluster: possible data loss: the longest log ends with record {}, and these voters may have acknowledged more. Check \
             their disks; any truncated bytes are in their `.cut` files",
            self.log.last_tail().next_sequence - 1
        );
        // The term that was just won has no batch yet, so it can start the new timeline itself.
        self.peers.loss_term = self.peers.loss_term.max(term);
        if let Some((missing_term, _)) = missing {
            // After a disk rollback, the missing batch can be of this term or a later one.
            self.peers.loss_term = self.peers.loss_term.max(missing_term.next());
        }
        assert!(self.peers.loss_term >= self.log.last_term(), "the loss term precedes the log's last batch");
    }

    /// Raises the loss term above `term`, whose committed batch `index` is missing from some copy of the log. Raft
    /// never removes a committed batch, so this loss is certain. Does nothing while no leader is known.
    #[cold]
    fn handle_conflicting_commit(&mut self, term: Term, index: LogIndex) {
        let is_covered = term < self.peers.loss_term;
        if is_covered || !self.knows_leader() {
            return;
        }
        tracing::error!(
            "cluster: data loss: the nodes or their backups disagree on committed batch {index} of term {term}, so a disk has lost acknowledged \
             records. Keep the journals and backups of all nodes: `lockstep cluster loss` lists those records"
        );
        self.peers.loss_term = self.next_loss_term();
        assert!(self.peers.loss_term > term, "the loss term does not cover batch {index} of term {term}");
    }

    /// Raises the loss term because the leader of `term` has responded to clients from another state than a quorum has
    /// now. Does nothing if a later timeline has begun or is about to, or while no leader is known.
    #[cold]
    fn handle_contradiction(&mut self, term: Term) {
        let served = &self.host.status.served;
        // A loss term above `term` helps only while the engine has yet to reach it. A leader may have begun the loss
        // term without a new timeline, and failed before it learned of the loss. The loss term must then rise again.
        let is_timeline_pending = term.max(served.applied_term()) < self.peers.loss_term;
        if is_timeline_pending || served.has_timeline_after(term) {
            return;
        }
        if !self.knows_leader() {
            return;
        }
        tracing::error!(
            "cluster: possible data loss: the leader of term {term} has answered clients from another state than a quorum has \
             now. A release or a host matches differently: keep the journals, and see docs/how-to/wrong-release.md"
        );
        self.peers.loss_term = self.next_loss_term();
    }

    /// Raises the loss term again if an earlier leader has begun that term before it learned of the loss, and has then
    /// failed. The loss would otherwise count as covered, although no timeline has begun. The state says when its
    /// timeline began, so this also works after a start from a snapshot (decision 0054).
    pub(super) fn check_missed_timeline(&mut self) {
        let loss_term = self.peers.loss_term;
        if loss_term == Term(0) || !self.log.raft.is_leader() {
            return;
        }
        let served = &self.host.status.served;
        // Until the engine has reached this leader's term, a batch that is not applied yet may start the timeline.
        if served.applied_term() == self.log.raft.term() && served.has_reached_without_timeline(loss_term) {
            tracing::error!(
                loss_term = loss_term.0,
                "cluster: possible data loss: an earlier leader failed before it could start a new timeline"
            );
            self.peers.loss_term = self.next_loss_term();
        }
    }

    /// Whether this node or a connected peer knows a leader.
    ///
    /// Without a leader, the cluster's current term is unknown. The loss term could then be set to a term that already
    /// has batches, and no leader would start a timeline for it.
    fn knows_leader(&self) -> bool {
        let raft = &self.log.raft;
        raft.leader().is_some() || self.health.peer_reports.leader(raft.term()).is_some()
    }

    /// The first term that no leader has begun, as far as the connected nodes know, or the current loss term if that is
    /// higher.
    pub(super) fn next_loss_term(&self) -> Term {
        let raft = &self.log.raft;
        let mut highest_term = raft.term();
        for (_, report) in self.log_reports() {
            highest_term = highest_term.max(Term(report.term));
        }
        let (commit_term, _) = raft.known_commit();
        highest_term = highest_term.max(commit_term);
        let next = self.peers.loss_term.max(highest_term.next());
        assert!(next > self.log.last_term(), "the log has a batch of term {next}, which no leader has begun");
        next
    }

    /// Sends a raised loss term to the peers and to Raft. If this node leads, and can no longer start a timeline in its
    /// term, it steps down so that the next leader does.
    #[cold]
    fn handle_loss_term(&mut self) {
        if self.log.has_begun_leading() {
            // Only the first batch of a term can start a timeline, and this leader has already decided on that batch.
            // A peer may have chosen the loss term without knowing of this term, so it is moved past it.
            self.peers.loss_term = self.next_loss_term();
        }
        let loss_term = self.peers.loss_term;
        assert!(loss_term > self.loss.handled_loss_term, "the loss term decreased to {loss_term}");
        self.loss.handled_loss_term = loss_term;
        self.peers.send_loss_term(self.driver.connections(), |_| true);
        let raft = &mut self.log.raft;
        raft.handle_loss_term(loss_term);
        if raft.is_leader() && raft.term() < loss_term {
            raft.skip_to_term(loss_term);
        }
        assert!(!raft.is_leader() || raft.term() >= loss_term, "this node leads a timeline that has ended");
    }

    /// Sends this node's truncated end and highest known commit to all peers, for their [`Self::check_election`].
    pub(super) fn send_loss_evidence(&mut self) {
        let (term, index) = self.log.raft.known_commit();
        let evidence =
            LossEvidence { truncated_end: self.loss.truncated_end, commit_term: term.0, commit_index: index.0 };
        self.peers.send_control(self.driver.connections(), |_| Some(ControlMessage::LossEvidence(evidence)));
    }

    /// Updates the inputs of the decision, in each health check: reports a commit that only the backup or a truncated
    /// batch has shown, clears this node's evidence once it has caught up, and keeps it from campaigning while a
    /// standby could reduce a loss.
    pub(super) fn update_loss_evidence(&mut self, now_ns: u64) {
        if let Some(lost) = self.host.status.repairs.lost_batch() {
            // Raft ignores a commit of a term below the loss term, as covered. This loss is covered if the log has
            // begun a timeline since it forked from the backup. So Raft gets the term of the last batch before the
            // fork. The lost batch's own term may be higher, and would let the same loss start a second timeline.
            self.log.raft.handle_known_commit(lost.common_term, LogIndex(lost.index));
        }

        self.log.raft.check_commit_bound();

        let has_caught_up = self.log.raft.restriction().is_none();
        if has_caught_up && self.loss.truncated_end != 0 {
            self.loss.truncated_end = 0;
            self.send_loss_evidence();
        }

        self.loss.longer_standby = self.longer_standby(now_ns);
        self.log.raft.set_defers_to_learner(self.loss.longer_standby.is_some());
    }

    /// Why this node holds an election back, if it does. The result only informs the operator.
    pub(super) fn election_wait(&self) -> Option<ElectionWait> {
        let raft = &self.log.raft;
        if raft.leader().is_some() {
            return None;
        }
        if let Some(standby) = self.loss.longer_standby {
            return Some(ElectionWait::LongerStandby(standby));
        }
        if let Some((term, index)) = raft.missing_commit()
            && !self.does_connected_voter_reach(term, index)
        {
            return Some(ElectionWait::MissingBatch(index.0));
        }
        if raft.awaits_voters() {
            return Some(ElectionWait::PowerLoss);
        }
        None
    }

    /// Whether the log of a connected voter is at least as up to date as batch `index` of `term`.
    fn does_connected_voter_reach(&self, term: Term, index: LogIndex) -> bool {
        let voters = self.log.raft.membership().voters;
        self.log_reports().any(|(node, report)| voters.contains(node) && report.order() >= (term.0, index.0))
    }

    /// A standby that may have acknowledged batches which a victory of this node would give up. `None` while there is a
    /// leader. Raft never copies from a standby: only a restart of this node fetches those batches.
    fn longer_standby(&self, now_ns: u64) -> Option<NodeId> {
        if self.log.raft.leader().is_some() {
            return None;
        }
        let own = self.health.position(&self.log);
        let may_be_longer = |standby: &NodeId| match self.log_reports().find(|(node, _)| node == standby) {
            Some((_, report)) => report.order() > own.order(),
            None => now_ns < self.loss.standbys_until_ns,
        };
        let standby = self.log.raft.membership().learners.iter().find(may_be_longer)?;

        // If the voters have lost nothing, the election finds every acknowledged batch without the standby.
        let mut expected_ballot = vec![Vote { voter: self.node, restriction: own.restriction }];
        for (voter, report) in self.log_reports() {
            expected_ballot.push(Vote { voter, restriction: report.restriction });
        }
        if self.may_be_incomplete(&expected_ballot) { Some(standby) } else { None }
    }

    /// The connected peers that have reported their log, each with its latest report.
    fn log_reports(&self) -> impl Iterator<Item = (NodeId, LogReport)> {
        self.health.peer_reports.iter().filter_map(|peer| Some((peer.node, peer.position?)))
    }
}
