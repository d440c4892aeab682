//! Decides whether a cluster may have lost acknowledged batches, and so must start a new timeline (decision 0126).
//!
//! There are three grounds. At an election, the voters' [`Evidence`] may show that a quorum had more than the winner.
//! At any time, a commit position of some node may prove that the log lacks a committed batch, or a quorum's state may
//! contradict what clients were told (decision 0127). The result is always a higher loss term.

use super::Replica;
use crate::membership::loss::ElectionWait;
use crate::protocol::control::{ControlMessage, LossEvidence};
use lockstep_journal::directory::{Evidence, is_possible_data_loss};
use lockstep_net::Driver;
use lockstep_raft::{LogIndex, NodeId, NodeSet, Restriction, Term};

/// The vote of one node, with its restriction.
type Vote = (NodeId, Option<Restriction>);

#[derive(Debug, Default)]
pub(super) struct LossState {
    /// See [`Evidence::truncated_end`]. It is 0 once this node is no longer restricted.
    truncated_end: u64,
    /// The loss term on which this node has acted.
    loss_term: u64,
    /// See [`Replica::longer_standby`].
    longer_standby: Option<NodeId>,
    /// Until then, a standby that has not reported its log counts as longer.
    standbys_until_ns: u64,
}

impl LossState {
    pub fn new(truncated_end: u64, loss_term: u64, standbys_until_ns: u64) -> Self {
        Self { truncated_end, loss_term, longer_standby: None, standbys_until_ns }
    }
}

impl<D: Driver> Replica<D> {
    /// Call it after Raft may have won an election or received a commit position, before anything is stored, sent or
    /// sequenced.
    #[inline]
    pub(super) fn check_loss(&mut self) {
        let ballot = self.log.raft.take_unanimous_ballot();
        if let Some(ballot) = &ballot {
            self.judge_election(ballot);
        }
        let contradicted = self.log.contradicted_commit();
        if let Some(batch) = self.log.raft.poll_conflicting_commit().or(contradicted) {
            self.handle_proof(batch);
        }
        if let Some(term) = self.health.reference.lost_term() {
            self.handle_contradiction(term);
        }
        if self.peers.loss_term != self.loss.loss_term {
            self.handle_loss_term();
        }
        assert!(
            ballot.is_none() || self.log.raft.missing_commit().is_none(),
            "this node has won without a committed batch, and no loss term covers it"
        );
    }

    /// Whether acknowledged batches may be missing from this log, if it wins with these votes.
    fn may_be_incomplete(&self, ballot: &[Vote]) -> bool {
        let evidence = |voter| {
            let is_lost = ballot.contains(&(voter, Some(Restriction::DataLoss)));
            let truncated_end =
                if voter == self.node { self.loss.truncated_end } else { self.peers.truncated_end(voter) };
            Evidence { has_lost_writes: is_lost, truncated_end }
        };
        let is_quorum_affected = |voters: NodeSet| {
            is_possible_data_loss(&voters.iter().map(evidence).collect::<Vec<_>>(), self.log.last_tail().position)
        };
        let raft = &self.log.raft;
        let membership = raft.membership();
        raft.missing_commit().is_some()
            || [membership.voters, membership.leaving_voters].into_iter().any(is_quorum_affected)
    }

    #[cold]
    fn judge_election(&mut self, ballot: &[Vote]) {
        let term = self.log.raft.term().0;
        let missing = self.log.raft.missing_commit();
        // Nothing is acknowledged before the first term.
        if (term > 1 || missing.is_some()) && self.may_be_incomplete(ballot) {
            let restricted = ballot.iter().filter(|(_, restriction)| restriction.is_some());
            tracing::error!(
                nodes = ?restricted.map(|(node, _)| node.0).collect::<Vec<_>>(),
                committed_batch = missing.map(|(_, index)| index.0),
                "cluster: possible data loss: the longest log ends with record {}, and these voters may have acknowledged more. Check \
                 their disks; any truncated bytes are in their `.cut` files",
                self.log.last_tail().next_sequence - 1
            );
            let after_missing = missing.map_or(0, |(term, _)| term.0 + 1);
            self.peers.loss_term = self.peers.loss_term.max(term).max(after_missing);
            assert!(self.peers.loss_term >= self.log.last_tail().term, "the loss term precedes the log's last batch");
        }
    }

    /// Handles a committed batch that either this node or the rest of its cluster does not have.
    #[cold]
    fn handle_proof(&mut self, (term, index): (Term, LogIndex)) {
        if self.knows_leader() && term.0 >= self.peers.loss_term {
            tracing::error!(
                "cluster: data loss: the nodes or their backups disagree on committed batch {index} of term {term}, so a disk has lost acknowledged \
                 records. Keep the journals and backups of all nodes: `lockstep cluster loss` lists those records"
            );
            self.peers.loss_term = self.next_loss_term();
            assert!(self.peers.loss_term > term.0, "the loss term does not cover batch {index} of term {term}");
        }
    }

    /// Handles a quorum whose state is not the one from which the leader of `term` has answered clients.
    #[cold]
    fn handle_contradiction(&mut self, term: u64) {
        let served = &self.host.status.served;
        // A leader may have begun the loss term without a new timeline, and died before it learned of the loss. The
        // loss term must then be raised again.
        let is_due = term.max(served.applied_term()) < self.peers.loss_term;
        if !is_due && !served.has_timeline_after(term) && self.knows_leader() {
            tracing::error!(
                "cluster: possible data loss: the leader of term {term} has answered clients from another state than a quorum has \
                 now. A release or a host matches differently: keep the journals, and see docs/how-to/wrong-release.md"
            );
            self.peers.loss_term = self.next_loss_term();
        }
    }

    /// Without a leader the current term is unknown, and a loss term that is too low would count as served.
    fn knows_leader(&self) -> bool {
        let raft = &self.log.raft;
        raft.leader().is_some() || self.health.peer_reports.leader(raft.term().0).is_some()
    }

    /// A term that no leader has begun, as far as the connected nodes know.
    pub(super) fn next_loss_term(&self) -> u64 {
        let raft = &self.log.raft;
        let reported = self.health.peer_reports.iter().filter_map(|report| Some(report.position?.term));
        let known = reported.chain([raft.term().0, raft.known_commit().0.0]);
        let next = known.fold(self.peers.loss_term.saturating_sub(1), u64::max) + 1;
        assert!(next > self.log.last_tail().term, "the log has a batch of term {next}, which no leader has begun");
        next
    }

    /// Passes a new loss term on, and ends a leadership that has begun without it.
    #[cold]
    fn handle_loss_term(&mut self) {
        if self.log.has_begun_leading() {
            // The sender did not know of this term, whose first batch starts no timeline.
            self.peers.loss_term = self.next_loss_term();
        }
        let loss_term = Term(self.peers.loss_term);
        assert!(loss_term.0 > self.loss.loss_term, "the loss term decreased to {loss_term}");
        self.loss.loss_term = loss_term.0;
        self.peers.send_loss_term(self.driver.connections(), |_| true);
        let raft = &mut self.log.raft;
        raft.handle_loss_term(loss_term);
        if raft.is_leader() && raft.term() < loss_term {
            raft.skip_to_term(loss_term);
        }
        assert!(!raft.is_leader() || raft.term() >= loss_term, "this node leads a timeline that has ended");
    }

    /// Sends all peers what they need to judge an election.
    pub(super) fn send_loss_evidence(&mut self) {
        let (term, index) = self.log.raft.known_commit();
        let evidence =
            LossEvidence { truncated_end: self.loss.truncated_end, commit_term: term.0, commit_index: index.0 };
        self.peers.send_control(self.driver.connections(), |_| Some(ControlMessage::LossEvidence(evidence)));
    }

    /// Withdraws this node's evidence once it has caught up, and keeps it from leading while a standby has more. Adds
    /// the backup's.
    pub(super) fn update_loss_evidence(&mut self, now_ns: u64) {
        // The last common term stands for the batch's own, because only a timeline that began after the fork covers the
        // loss.
        if let Some((term, index)) = self.host.status.repairs.lost_batch() {
            self.log.raft.handle_known_commit(Term(term), LogIndex(index));
        }
        if self.loss.truncated_end != 0 && self.log.raft.restriction().is_none() {
            self.loss.truncated_end = 0;
            self.send_loss_evidence();
        }
        self.loss.longer_standby = self.log.raft.leader().is_none().then(|| self.longer_standby(now_ns)).flatten();
        self.log.raft.set_defers_to_learner(self.loss.longer_standby.is_some());
    }

    /// Why this node holds an election back, if it does.
    pub(super) fn election_wait(&self) -> Option<ElectionWait> {
        let raft = &self.log.raft;
        if raft.leader().is_some() {
            return None;
        }
        let voters = raft.membership().voters;
        let voting = self.health.peer_reports.iter().filter(|report| voters.contains(report.node));
        let longest = voting.filter_map(|report| Some(report.position?.order())).max().unwrap_or_default();
        let missing = raft.missing_commit().filter(|(term, index)| longest < (term.0, index.0));
        self.loss
            .longer_standby
            .map(ElectionWait::LongerStandby)
            .or(missing.map(|(_, index)| ElectionWait::MissingBatch(index.0)))
            .or(raft.awaits_voters().then_some(ElectionWait::PowerLoss))
    }

    /// A standby with batches that a victory of this node would give up. Only a starting node can fetch them.
    fn longer_standby(&self, now_ns: u64) -> Option<NodeId> {
        let own = self.health.position(&self.log);
        let reports = || self.health.peer_reports.iter().filter_map(|report| Some((report.node, report.position?)));
        let is_longer = |standby: &NodeId| match reports().find(|(node, _)| node == standby) {
            Some((_, position)) => position.order() > own.order(),
            None => now_ns < self.loss.standbys_until_ns,
        };
        let standby = self.log.raft.membership().learners.iter().find(is_longer)?;
        let votes = reports().chain([(self.node, own)]).map(|(node, position)| (node, position.restriction));
        self.may_be_incomplete(&votes.collect::<Vec<_>>()).then_some(standby)
    }
}
