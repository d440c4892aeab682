//! The membership of a cluster: voters, learners and the acknowledgement policy.

use crate::NodeId;
use std::fmt;
use thiserror::Error;

/// The maximum number of voters, and also of learners.
pub const VOTERS_MAX: usize = 7;

/// When a node's copy of a batch counts towards a quorum. The policy is part of the cluster's
/// [`Membership`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AcknowledgePolicy {
    /// When it is on stable storage.
    #[default]
    Durable,
    /// When it is in the log buffer, which survives a process crash but not a power loss. On a single
    /// node, this policy is called `local`.
    Replicated,
}

impl fmt::Display for AcknowledgePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Durable => "durable",
            Self::Replicated => "replicated",
        })
    }
}

/// Up to [`VOTERS_MAX`] nodes in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeSet {
    nodes: [NodeId; VOTERS_MAX],
    count: u8,
}

impl NodeSet {
    pub const EMPTY: Self = Self { nodes: [NodeId(0); VOTERS_MAX], count: 0 };

    /// `None` if an id is 0, or if there are more than [`VOTERS_MAX`]. Duplicates are ignored.
    pub fn new(nodes: &[NodeId]) -> Option<Self> {
        let mut set = Self::EMPTY;
        nodes.iter().all(|node| set.insert(*node)).then_some(set)
    }

    pub fn as_slice(&self) -> &[NodeId] {
        &self.nodes[..usize::from(self.count)]
    }

    pub fn iter(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.as_slice().iter().copied()
    }

    pub fn len(&self) -> usize {
        usize::from(self.count)
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.as_slice().contains(&node)
    }

    /// Returns false if the set is full, or if the id is 0.
    #[must_use]
    pub fn insert(&mut self, node: NodeId) -> bool {
        if self.contains(node) {
            return true;
        }
        if node.0 == 0 || self.len() == VOTERS_MAX {
            return false;
        }
        self.nodes[self.len()] = node;
        self.count += 1;
        self.nodes[..usize::from(self.count)].sort_unstable();
        true
    }

    pub fn remove(&mut self, node: NodeId) {
        let Some(at) = self.as_slice().iter().position(|n| *n == node) else {
            return;
        };
        self.nodes.copy_within(at + 1.., at);
        self.nodes[VOTERS_MAX - 1] = NodeId(0);
        self.count -= 1;
    }
}

/// `1,2,3`, or `none`.
impl fmt::Display for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, others)) = self.as_slice().split_first() else {
            return f.write_str("none");
        };
        write!(f, "{first}")?;
        others.iter().try_for_each(|node| write!(f, ",{node}"))
    }
}

impl fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|n| n.0)).finish()
    }
}

/// The members of a cluster. Each change is a batch of the log.
///
/// Voters change by joint consensus: there are two sets of voters, and every decision needs a
/// quorum of each. The leader leaves the joint configuration with a second batch, which it writes
/// when the first one is committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    pub voters: NodeSet,
    /// The old voters in a joint configuration; otherwise empty.
    pub leaving_voters: NodeSet,
    /// Nodes that replicate the log, but neither vote nor count towards a quorum: standbys, and
    /// nodes that are catching up.
    pub learners: NodeSet,
    /// The learners that are not promoted when they have caught up: the standbys at another site.
    pub standbys: NodeSet,
    /// Whether the leaving voters become standbys, as in a site switch. Otherwise they are removed.
    pub leaving_stay: bool,
    pub policy: AcknowledgePolicy,
    /// The timeline id; 0 for the first timeline. Each forced promotion starts a new one. Nodes of
    /// different timelines refuse each other.
    pub timeline_id: u64,
    /// The highest id of any present or former member. A new node needs a higher one: replaying the log under a used
    /// id, it would take the former node's entries for its own.
    pub highest_node: NodeId,
}

/// One change of the membership.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MembershipChange {
    AddLearner(NodeId),
    /// Adds a standby, or makes a learner a standby.
    AddStandby(NodeId),
    RemoveLearner(NodeId),
    /// Makes a learner a voter.
    Promote(NodeId),
    RemoveVoter(NodeId),
    /// The learner `new` replaces the voter `old`.
    Replace {
        old: NodeId,
        new: NodeId,
    },
    /// The standbys become the voters, and the voters become standbys.
    SwitchSite,
    SetPolicy(AcknowledgePolicy),
}

/// Why a membership change is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ChangeRefused {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("another membership change is in progress")]
    InProgress,
    #[error("node {0} is already a member")]
    IsMember(NodeId),
    #[error("node {0} is not a voter")]
    NotVoter(NodeId),
    #[error("node {0} is not a learner: add it as one first, and wait until it has caught up")]
    NotLearner(NodeId),
    #[error("node {0} has not caught up yet")]
    NotCaughtUp(NodeId),
    #[error("node id {node} is taken or was removed, and ids are never reused: a new node needs an id above {highest}")]
    Used { node: NodeId, highest: NodeId },
    #[error(
        "too few of the new voters respond and make progress, so quorum would be lost: start the nodes {0:?}, or repair them"
    )]
    NoQuorum(NodeSet),
    #[error("node {0} is the leader: transfer leadership first (`lockstep cluster transfer`)")]
    Leads(NodeId),
    #[error(
        "node {0} is alive: stop it first. To replace a running node, use `lockstep cluster add`, then `lockstep cluster remove {0}`"
    )]
    Alive(NodeId),
    #[error(
        "node {0} is not a member, and has never connected to the leader: `lockstep cluster status` shows the members"
    )]
    Unknown(NodeId),
    #[error("this node is a drill, which no other node can join")]
    Drill,
    #[error("no voter would be left")]
    NoVoter,
    #[error("the cluster has no standby: add one with `lockstep cluster add --standby`")]
    NoStandby,
    #[error(
        "the journal of node {0} is on a file system that loses its data at a power failure, so nothing is durable there"
    )]
    Volatile(NodeId),
    #[error(
        "node {new} has not reached node {missing} since it started, so one of the two might not count as a voter, and quorum could be lost: check that node \
         {missing} runs, that each of the two has the other's address in `cluster.nodes`, and that no firewall separates them. If node \
         {missing} is lost, remove or replace it first"
    )]
    NotReached { new: NodeId, missing: NodeId },
    #[error("node {0} is neither a standby nor a voter: `lockstep cluster status` shows the standbys")]
    NotStandby(NodeId),
    #[error(
        "standby {0} does not respond: start it or repair the network to it. If it is lost: `lockstep cluster remove {0}`"
    )]
    Unresponsive(NodeId),
    #[error(
        "with one voter, `replicated` would keep acknowledged orders in the memory of one machine: add voters first (`lockstep cluster add`)"
    )]
    QuorumOfOne,
    #[error("no standby is healthy, and `lockstep cluster status` shows why: correct that first")]
    NoneHealthy,
    #[error("the cluster already has this policy")]
    HasPolicy,
    #[error("a cluster has at most {VOTERS_MAX} voters and as many learners")]
    Full,
}

impl Membership {
    /// A membership with these voters. `None` if there are none, if there are more than
    /// [`VOTERS_MAX`], or if an id is 0.
    pub fn with_voters(voters: &[NodeId]) -> Option<Self> {
        let voters = NodeSet::new(voters).filter(|set| !set.is_empty())?;
        Some(Self { voters, highest_node: voters.iter().max()?, ..Self::default() })
    }

    pub fn with_policy(self, policy: AcknowledgePolicy) -> Self {
        Self { policy, ..self }
    }

    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(node) || self.leaving_voters.contains(node)
    }

    /// Whether the nodes for which `counts` is true are a majority of the voters. A joint configuration also needs a
    /// majority of the leaving voters.
    pub fn has_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let has_majority = |set: &NodeSet| set.iter().filter(|node| counts(*node)).count() > set.len() / 2;
        [self.voters, self.leaving_voters].iter().all(|set| set.is_empty() || has_majority(set))
    }

    /// The voters that `node` must be in touch with: the old ones if it is leaving, and otherwise the new ones.
    pub fn voters_for(&self, node: NodeId) -> NodeSet {
        let is_leaving = self.leaving_voters.contains(node) && !self.voters.contains(node);
        if is_leaving { self.leaving_voters } else { self.voters }
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.contains(node)
    }

    /// All members, in ascending order.
    pub fn nodes(&self) -> Vec<NodeId> {
        let sets = [&self.voters, &self.leaving_voters, &self.learners];
        let mut nodes: Vec<_> = sets.into_iter().flat_map(NodeSet::iter).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        !self.leaving_voters.is_empty()
    }

    /// The membership after leaving the joint configuration.
    pub fn completed(self) -> Self {
        let mut next = self.without_leaving();
        if self.leaving_stay {
            let leaving = self.leaving_voters.iter();
            for node in leaving.filter(|node| !self.voters.contains(*node)) {
                // `with` has checked the capacity.
                let _ = next.learners.insert(node) && next.standbys.insert(node);
            }
        }
        next
    }

    /// This membership without the leaving voters.
    pub(crate) fn without_leaving(self) -> Self {
        Self { leaving_voters: NodeSet::EMPTY, leaving_stay: false, ..self }
    }

    /// The membership after the forced promotion of `node`, in a new timeline.
    pub fn with_sole_voter(self, node: NodeId, timeline_id: u64) -> Self {
        let mut voters = NodeSet::EMPTY;
        let fits = voters.insert(node);
        debug_assert!(fits, "node 0");
        Self { voters, policy: self.policy, timeline_id, highest_node: self.highest_node.max(node), ..Self::default() }
    }

    /// Whether this membership is consistent. Check each one that comes from a file or a peer.
    pub fn is_valid(&self) -> bool {
        let is_learner = |node| self.learners.contains(node);
        !self.voters.is_empty()
            && self.standbys.iter().all(is_learner)
            && (!self.leaving_stay || self.is_joint())
            && !self.voters.iter().any(is_learner)
            && !self.leaving_voters.iter().any(is_learner)
    }

    /// Returns the membership after a change, for the next batch.
    pub fn with(self, change: MembershipChange) -> Result<Self, ChangeRefused> {
        use ChangeRefused::{Full, InProgress, IsMember, NoVoter, NotLearner};
        if self.is_joint() {
            return Err(InProgress);
        }
        let mut next = self;
        match change {
            MembershipChange::AddLearner(node) => {
                if self.is_member(node) {
                    return Err(IsMember(node));
                }
                next.highest_node = self.highest_node.max(node);
                return next.learners.insert(node).then_some(next).ok_or(Full);
            }
            MembershipChange::AddStandby(node) => {
                if self.is_voter(node) || self.standbys.contains(node) {
                    return Err(IsMember(node));
                }
                next.highest_node = self.highest_node.max(node);
                let fits = next.learners.insert(node) && next.standbys.insert(node);
                return fits.then_some(next).ok_or(Full);
            }
            MembershipChange::RemoveLearner(node) => {
                if !self.learners.contains(node) {
                    return Err(NotLearner(node));
                }
                next.learners.remove(node);
                next.standbys.remove(node);
                return Ok(next);
            }
            MembershipChange::SetPolicy(policy) if policy == self.policy => {
                return Err(ChangeRefused::HasPolicy);
            }
            MembershipChange::SetPolicy(AcknowledgePolicy::Replicated) if self.voters.len() == 1 => {
                return Err(ChangeRefused::QuorumOfOne);
            }
            MembershipChange::SetPolicy(policy) => return Ok(self.with_policy(policy)),
            MembershipChange::Promote(node) => next.promote(node)?,
            MembershipChange::RemoveVoter(node) => next.remove_voter(node)?,
            MembershipChange::Replace { old, new } => {
                next.remove_voter(old)?;
                next.promote(new)?;
            }
            MembershipChange::SwitchSite => next.switch_site()?,
        }
        if next.voters.is_empty() {
            return Err(NoVoter);
        }
        if next.voters.len() == 1 {
            // `replicated` would mean the memory of one machine. The same entry changes both, so no crash can separate
            // them.
            next.policy = AcknowledgePolicy::Durable;
        }
        next.leaving_voters = self.voters;
        Ok(next)
    }

    fn promote(&mut self, node: NodeId) -> Result<(), ChangeRefused> {
        if !self.learners.contains(node) {
            return Err(ChangeRefused::NotLearner(node));
        }
        self.learners.remove(node);
        self.standbys.remove(node);
        self.voters.insert(node).then_some(()).ok_or(ChangeRefused::Full)
    }

    fn switch_site(&mut self) -> Result<(), ChangeRefused> {
        if self.standbys.is_empty() {
            return Err(ChangeRefused::NoStandby);
        }
        let before = self.voters;
        self.voters = self.standbys;
        for node in self.standbys.iter() {
            self.learners.remove(node);
        }
        self.standbys = NodeSet::EMPTY;
        self.leaving_stay = true;
        if self.learners.len() + before.len() > VOTERS_MAX { Err(ChangeRefused::Full) } else { Ok(()) }
    }

    fn remove_voter(&mut self, node: NodeId) -> Result<(), ChangeRefused> {
        if !self.voters.contains(node) {
            return Err(ChangeRefused::NotVoter(node));
        }
        self.voters.remove(node);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn cluster() -> Membership {
        Membership::with_voters(&nodes(&[3, 1, 2])).unwrap()
    }

    #[test]
    fn a_node_is_replaced_in_two_steps() {
        let with_learner = cluster().with(MembershipChange::AddLearner(NodeId(9))).unwrap();
        assert!(!with_learner.is_voter(NodeId(9)));
        let replace = MembershipChange::Replace { old: NodeId(2), new: NodeId(9) };
        let joint = with_learner.with(replace).unwrap();
        assert_eq!(joint.voters.as_slice(), nodes(&[1, 3, 9]));
        assert_eq!(joint.leaving_voters.as_slice(), nodes(&[1, 2, 3]));
        assert!(joint.learners.is_empty() && joint.is_voter(NodeId(2)));
        assert_eq!(joint.with(replace), Err(ChangeRefused::InProgress));
        assert!(!joint.completed().is_member(NodeId(2)));
    }

    /// A node counts only after it has met these voters. Only the old ones know whether a leaving voter has lost its
    /// disk.
    #[test]
    fn only_a_leaving_voter_counts_among_the_old_voters() {
        let with_learner = cluster().with(MembershipChange::AddLearner(NodeId(9))).unwrap();
        let joint = with_learner.with(MembershipChange::Replace { old: NodeId(2), new: NodeId(9) }).unwrap();
        assert_eq!(joint.voters_for(NodeId(2)).as_slice(), nodes(&[1, 2, 3]));
        for node in nodes(&[1, 3, 9]) {
            assert_eq!(joint.voters_for(node).as_slice(), nodes(&[1, 3, 9]));
        }
        assert_eq!(with_learner.voters_for(NodeId(9)).as_slice(), nodes(&[1, 2, 3]));
    }

    /// Two sites swap their roles, and swap them back.
    #[test]
    fn site_switch_is_reversible() {
        assert_eq!(cluster().with(MembershipChange::SwitchSite), Err(ChangeRefused::NoStandby));
        let both = [4, 5]
            .into_iter()
            .fold(cluster(), |cluster, node| cluster.with(MembershipChange::AddStandby(NodeId(node))).unwrap());
        let joint = both.with(MembershipChange::SwitchSite).unwrap();
        assert!(joint.is_valid() && joint.learners.is_empty());
        assert_eq!(joint.leaving_voters.as_slice(), nodes(&[1, 2, 3]));
        let moved = joint.completed();
        assert_eq!(moved.voters.as_slice(), nodes(&[4, 5]));
        assert_eq!(moved.standbys.as_slice(), nodes(&[1, 2, 3]));
        assert!(moved.is_valid() && moved.standbys == moved.learners);
        let back = moved.with(MembershipChange::SwitchSite).unwrap();
        assert_eq!(back.completed(), both);
        let voter = both.with(MembershipChange::Promote(NodeId(4))).unwrap();
        assert_eq!(voter.completed().standbys.as_slice(), nodes(&[5]));
    }

    /// Regression: after a switch to a site with one node, `replicated` meant the memory of that node. A power cut lost
    /// acknowledged orders.
    #[test]
    fn no_change_leaves_replicated_with_a_quorum_of_one() {
        use MembershipChange::{AddStandby, RemoveVoter, SetPolicy, SwitchSite};
        let replicated = AcknowledgePolicy::Replicated;
        let three = cluster().with_policy(replicated);
        let two = three.with(RemoveVoter(NodeId(3))).unwrap().completed();
        assert_eq!(two.policy, replicated);
        let with_standby = three.with(AddStandby(NodeId(4))).unwrap();
        for joint in [two.with(RemoveVoter(NodeId(2))), with_standby.with(SwitchSite)] {
            let joint = joint.unwrap();
            assert_eq!(joint.policy, AcknowledgePolicy::Durable);
            let weakened = joint.completed().with(SetPolicy(replicated));
            assert_eq!(weakened, Err(ChangeRefused::QuorumOfOne));
        }
    }

    #[test]
    fn refuses_invalid_changes() {
        let two = NodeId(2);
        let check = |membership: Membership, change, refused| {
            assert_eq!(membership.with(change), Err(refused));
        };
        check(cluster(), MembershipChange::AddLearner(two), ChangeRefused::IsMember(two));
        check(cluster(), MembershipChange::Promote(two), ChangeRefused::NotLearner(two));
        check(cluster(), MembershipChange::RemoveLearner(two), ChangeRefused::NotLearner(two));
        let nine = NodeId(9);
        check(cluster(), MembershipChange::RemoveVoter(nine), ChangeRefused::NotVoter(nine));
        let single = Membership::with_voters(&nodes(&[2])).unwrap();
        check(single, MembershipChange::RemoveVoter(two), ChangeRefused::NoVoter);
        let full = Membership::with_voters(&nodes(&[1, 2, 3, 4, 5, 6, 7])).unwrap();
        let more = full.with(MembershipChange::AddLearner(nine)).unwrap();
        check(more, MembershipChange::Promote(nine), ChangeRefused::Full);
        assert_eq!(Membership::with_voters(&[]), None);
        assert_eq!(Membership::with_voters(&nodes(&[0, 1])), None);
    }
}
