//! Membership and policy changes, one at a time. Each is a batch of the log, and takes effect when
//! it is committed.

use super::RaftNode;
use super::states::StorageKind;
use crate::{AcknowledgePolicy, ChangeRefused, Health, LogIndex, Membership, MembershipChange, Term};
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

impl RaftNode {
    /// Returns the membership after a change. The sequencer must write it in a batch of its own, and the node then
    /// passes both to [`Self::handle_appended_membership`]. The node must not call this before
    /// [`Self::covers_membership`] holds for the commit index that it writes into headers.
    pub fn propose_change(&self, change: MembershipChange) -> Result<Membership, ChangeRefused> {
        if self.leadership().is_none() {
            return Err(ChangeRefused::NotLeader);
        }
        // A leader can rule out an unfinished change by a predecessor only after it has committed a
        // batch of its own term.
        if !self.is_stable() {
            return Err(ChangeRefused::InProgress);
        }
        let next = self.membership.with(change)?;
        if matches!(change, MembershipChange::SwitchSite)
            && let Some(lagging) = next.voters.iter().find(|node| !self.peer_is_caught_up(*node))
        {
            return Err(ChangeRefused::NotCaughtUp(lagging));
        }
        if next.policy == AcknowledgePolicy::Durable
            && self.membership.policy != next.policy
            && let Some(node) = self.volatile_voter(&next.voters)
        {
            return Err(ChangeRefused::Volatile(node));
        }
        match change {
            MembershipChange::Promote(new) | MembershipChange::Replace { new, .. } if !self.peer_is_caught_up(new) => {
                Err(ChangeRefused::NotCaughtUp(new))
            }
            // The batch that leaves the joint configuration could never be committed.
            _ if next.is_joint() && !self.is_quorum_up(&next.voters) => {
                Err(ChangeRefused::NoQuorum(self.unresponsive_of(next.voters)))
            }
            _ => Ok(next),
        }
    }

    /// Returns the membership that leaves the joint configuration, when it is due. Write it like
    /// the first batch of the change. Each leader requests it once. `published`: the commit index
    /// that the header of the next batch will carry.
    pub fn poll_membership(&mut self, published: LogIndex) -> Option<Membership> {
        let request = Some(self.membership_at);
        let is_due = self.membership.is_joint()
            && self.leadership().is_some()
            && self.role.leader().completion_requested != request
            && self.is_stable()
            && self.covers_membership(published, self.term());
        if !is_due {
            return None;
        }
        self.role.leader_mut().completion_requested = request;
        Some(self.membership.completed())
    }

    /// Whether a header of `term` with this commit index proves that the current membership is committed. Every
    /// membership batch needs such a header: a node that restarts with it would otherwise count quorums of a membership
    /// that is two changes old (decision 0053).
    pub fn covers_membership(&self, commit: LogIndex, term: Term) -> bool {
        // `membership_at` is 0 for a membership from before the start, which precedes every batch of this leader's
        // term.
        commit.0 >= self.membership_at && self.log().term(commit.0) == Some(term.0)
    }

    /// Makes this node the only voter, in a new timeline, and campaigns immediately. The operator
    /// asserts that the other voters are lost or fenced: this node cannot verify it.
    ///
    /// The sequencer must write the returned membership in a batch of its own, and nothing may be
    /// applied before that batch is committed. A restart without that batch undoes the promotion.
    /// The node will lead in `term_min` or a later term.
    pub fn force_promote(&mut self, timeline_id: u64, term_min: Term) -> Membership {
        assert!(!self.is_leader(), "a leader has a quorum, and needs no promotion");
        if self.raft.term + 1 < term_min.0 {
            self.raft.become_follower(term_min.0 - 1, 0);
        }
        self.step_down();
        let latest = self.pending_membership().unwrap_or(self.membership);
        // Pending memberships stay in the log, and the new one supersedes them.
        self.store_mut().memberships.clear();
        let mut next = self.membership.with_sole_voter(self.config.node, timeline_id);
        next.highest_node = next.highest_node.max(latest.highest_node);
        next.policy = self.policy_after_promotion();
        self.apply_membership(next);
        self.recovery = None;
        // What other nodes have committed belongs to the timeline that ends here.
        self.doubts = Default::default();
        self.discard_incoming();
        self.health = Health::default();
        self.raft.leader_id = 0;
        self.outbox.clear();
        self.advance();
        self.raft.election_elapsed = self.raft.randomized_election_timeout();
        next
    }

    /// `durable` if the disk permits it, because no other node would have a copy of this node's memory.
    pub fn policy_after_promotion(&self) -> AcknowledgePolicy {
        match self.storage {
            StorageKind::Stable => AcknowledgePolicy::Durable,
            StorageKind::Volatile => self.membership.policy,
        }
    }

    /// The last membership in this node's log that is not known to be committed.
    pub fn pending_membership(&self) -> Option<Membership> {
        let pending = self.raft.raft_log.store.memberships.back();
        pending.map(|(_, membership)| *membership)
    }

    fn is_stable(&self) -> bool {
        self.raft.commit_to_current_term() && self.raft.raft_log.store.memberships.is_empty()
    }

    pub(super) fn apply_memberships(&mut self) {
        let committed = self.raft.raft_log.committed;
        if self.raft.raft_log.applied == committed {
            return;
        }
        self.raft.raft_log.applied = committed;
        let before = self.membership.policy;
        while let Some((at, next)) = self.store_mut().memberships.front().copied() {
            if at > committed {
                break;
            }
            self.store_mut().memberships.pop_front();
            self.membership_at = at;
            self.apply_membership(next);
        }
        if self.membership.policy == AcknowledgePolicy::Durable {
            self.stop_acks_from_memory();
        }
        if self.is_leader() && self.membership.policy != before {
            self.count_all();
        }
    }

    fn apply_membership(&mut self, next: Membership) {
        let is_leaving = self.is_leader() && !next.is_voter(self.config.node);
        if is_leaving {
            // Otherwise the successor would still need a quorum of the old voters, which may be
            // switched off next. This comes first, because the change resets the progress in `raft`
            // of the peers that lose their vote.
            self.send_commit();
        }
        for change in steps_between(&self.membership, &next) {
            self.raft.apply_conf_change(&change).expect("each step is a valid configuration change");
        }
        self.membership = next;
        self.update_peers();
        if self.is_leader() {
            self.role.leader_mut().send_due = true;
        }
        if is_leaving {
            self.notify_successor();
            self.step_down();
        }
    }
}

/// The configuration changes of `raft` that lead from one membership to another. Normally one step
/// suffices. A joining node may need more: it starts from its configuration file, and then replays
/// all earlier memberships from the log.
fn steps_between(from: &Membership, to: &Membership) -> Vec<ConfChangeV2> {
    let mut steps = Vec::new();
    let mut at = *from;
    if at.is_joint() {
        // In `raft`, an empty change leaves the joint configuration.
        steps.push(ConfChangeV2::default());
        at = at.without_leaving();
    }
    if to.is_joint() && at.voters != to.leaving_voters {
        let before = Membership { voters: to.leaving_voters, ..at };
        steps.extend(steps_between(&at, &before));
        at = before;
    }
    let changes = changes_between(&at, to);
    if changes.is_empty() {
        return steps;
    }
    // In `raft`, several changes at once need joint consensus, as changes of voters do.
    let is_joint = at.voters != to.voters || changes.len() > 1;
    let mut step = ConfChangeV2::default();
    step.set_changes(changes.into());
    if is_joint {
        step.set_transition(ConfChangeTransition::Explicit);
    }
    steps.push(step);
    if is_joint && !to.is_joint() {
        steps.push(ConfChangeV2::default());
    }
    steps
}

fn changes_between(from: &Membership, to: &Membership) -> Vec<ConfChangeSingle> {
    let mut changes = Vec::new();
    let mut change = |node: crate::NodeId, kind| {
        let mut single = ConfChangeSingle { node_id: node.0, ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        changes.push(single);
    };
    let joined = to.voters.iter().filter(|n| !from.voters.contains(*n));
    joined.for_each(|node| change(node, ConfChangeType::AddNode));
    let learners = to.learners.iter().filter(|n| !from.learners.contains(*n));
    learners.for_each(|node| change(node, ConfChangeType::AddLearnerNode));
    let all = [from.voters, from.learners];
    let left = all.iter().flat_map(crate::NodeSet::iter);
    left.filter(|n| !to.voters.contains(*n) && !to.learners.contains(*n))
        .for_each(|node| change(node, ConfChangeType::RemoveNode));
    changes
}
