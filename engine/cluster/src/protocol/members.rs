//! The membership as a log record and in the hard state.
//!
//! A batch of the kind `Membership` has one record, which only consensus reads. It takes effect when it is committed.

use lockstep_config::definition::record;
use lockstep_journal::directory::{NodeIds, StoredMembership};
use lockstep_raft::{AcknowledgePolicy, Membership, NodeId, NodeSet};
use lockstep_record::batch::BatchKind;
use lockstep_record::codes::acknowledge_policy;
use lockstep_record::command::SetMembers;
use lockstep_record::{Body, PartTag, Record};
use thiserror::Error;

const _: () = assert!(size_of::<NodeIds>() == 8 * lockstep_raft::VOTERS_MAX);

/// The records of a batch of the kind `Membership` are not valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("an invalid membership record")]
pub struct Unreadable;

pub fn to_record(membership: &Membership) -> Vec<u8> {
    signed_record(membership, &[], "consensus")
}

/// Like [`to_record`], with additional parts and the identity of the requester.
pub fn signed_record(membership: &Membership, parts: &[(PartTag, Vec<u8>)], identity: &str) -> Vec<u8> {
    let stored = to_stored(0, membership);
    let body = SetMembers {
        voters: stored.voters,
        leaving_voters: stored.leaving_voters,
        learners: stored.learners,
        policy: match membership.policy {
            AcknowledgePolicy::Durable => acknowledge_policy::DURABLE,
            AcknowledgePolicy::Replicated => acknowledge_policy::REPLICATED,
        },
        standbys: stored.standbys,
        leaving_stay: stored.leaving_stay.into(),
        _reserved: [0; 5],
        timeline_id: stored.timeline_id,
        highest_node: stored.highest_node,
    };
    record(&body, parts, identity)
}

/// The membership in a batch, if it is of that kind. `body`: its records.
pub fn of_batch(kind: u8, body: &[u8]) -> Result<Option<Membership>, Unreadable> {
    if kind != BatchKind::Membership as u8 {
        return Ok(None);
    }
    // The parser needs 8-byte alignment, which a receive buffer does not guarantee.
    let mut memory = vec![0; body.len() + 8];
    let at = memory.as_ptr().align_offset(8);
    let aligned = memory.get_mut(at..at + body.len()).ok_or(Unreadable)?;
    aligned.copy_from_slice(body);
    let (record, _) = Record::parse(aligned).map_err(|_| Unreadable)?;
    let body = record.body::<SetMembers>().ok_or(Unreadable)?;
    let body = SetMembers::from_archived(body);
    let membership = of_stored(&StoredMembership {
        index: 0,
        voters: body.voters,
        leaving_voters: body.leaving_voters,
        learners: body.learners,
        is_replicated: match body.policy {
            acknowledge_policy::DURABLE => false,
            acknowledge_policy::REPLICATED => true,
            _ => return Err(Unreadable),
        },
        standbys: body.standbys,
        leaving_stay: body.leaving_stay == 1,
        timeline_id: body.timeline_id,
        highest_node: body.highest_node,
    });
    let membership = membership.filter(Membership::is_valid);
    membership.map(Some).ok_or(Unreadable)
}

/// `index`: of the batch that set the membership; 0 for the bootstrap membership.
pub fn to_stored(index: u64, membership: &Membership) -> StoredMembership {
    let numbers = |set: &NodeSet| {
        let mut numbers = NodeIds::default();
        let slots = numbers.iter_mut().zip(set.iter());
        slots.for_each(|(slot, node)| *slot = node.0);
        numbers
    };
    StoredMembership {
        index,
        voters: numbers(&membership.voters),
        leaving_voters: numbers(&membership.leaving_voters),
        learners: numbers(&membership.learners),
        standbys: bits(membership),
        leaving_stay: membership.leaving_stay,
        timeline_id: membership.timeline_id,
        highest_node: membership.highest_node.0,
        is_replicated: membership.policy == AcknowledgePolicy::Replicated,
    }
}

/// The standbys as a bit mask over the list of learners.
fn bits(membership: &Membership) -> u8 {
    let learners = membership.learners.iter().enumerate();
    let standbys = learners.filter(|(_, node)| membership.standbys.contains(*node));
    standbys.fold(0, |bits, (position, _)| bits | 1 << position)
}

/// `None`: the node has never been part of a cluster.
pub fn of_stored(stored: &StoredMembership) -> Option<Membership> {
    let learners = stored.learners.iter().enumerate();
    let standbys = learners.filter(|(position, _)| stored.standbys & 1 << position != 0);
    let mut numbers = NodeIds::default();
    let slots = numbers.iter_mut().zip(standbys);
    slots.for_each(|(slot, (_, node))| *slot = *node);
    let membership = Membership {
        voters: set(&stored.voters),
        leaving_voters: set(&stored.leaving_voters),
        learners: set(&stored.learners),
        standbys: set(&numbers),
        leaving_stay: stored.leaving_stay,
        policy: policy(stored),
        timeline_id: stored.timeline_id,
        highest_node: NodeId(stored.highest_node),
    };
    Some(membership).filter(|membership| !membership.voters.is_empty())
}

/// The cluster's acknowledgement policy.
pub fn policy(stored: &StoredMembership) -> AcknowledgePolicy {
    if stored.is_replicated { AcknowledgePolicy::Replicated } else { AcknowledgePolicy::Durable }
}

pub fn set(numbers: &NodeIds) -> NodeSet {
    let mut nodes = numbers.map(NodeId);
    nodes.sort_unstable();
    let unused = nodes.partition_point(|node| node.0 == 0);
    // All ids fit, and none is 0.
    NodeSet::new(&nodes[unused..]).unwrap_or_default()
}

/// Whether `node` votes now, or did before a change that is in progress.
pub fn is_voter(membership: &StoredMembership, node: NodeId) -> bool {
    let voters = [membership.voters, membership.leaving_voters];
    voters.iter().flatten().any(|voter| *voter == node.0)
}

pub fn is_member(membership: &StoredMembership, node: NodeId) -> bool {
    is_voter(membership, node) || membership.learners.contains(&node.0)
}

/// Whether the node has a timeline, by which peers may refuse it. A node that is catching up has
/// only a membership from before it joined, perhaps from before the loss of a site.
pub fn has_timeline(membership: &StoredMembership, node: NodeId) -> bool {
    membership.is_cluster() && is_member(membership, node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_raft::MembershipChange;

    #[test]
    fn membership_round_trips() {
        let membership = Membership::with_voters(&[1, 2, 3].map(NodeId)).unwrap();
        let learner = membership.with(MembershipChange::AddLearner(NodeId(4))).unwrap();
        let joint = learner.with(MembershipChange::Replace { old: NodeId(2), new: NodeId(4) });
        let replicated = membership.with_policy(AcknowledgePolicy::Replicated);
        let standby = learner.with(MembershipChange::AddStandby(NodeId(7)));
        let standby = standby.unwrap();
        let moving = standby.with(MembershipChange::SwitchSite).unwrap();
        let promoted = standby.with_sole_voter(NodeId(7), 0x0020_0000_feed_0001);
        let usual = [membership, learner, joint.unwrap(), replicated];
        for membership in usual.into_iter().chain([standby, moving, promoted]) {
            let stored = to_stored(7, &membership);
            assert_eq!((stored.index, of_stored(&stored)), (7, Some(membership)));
            let record = to_record(&membership);
            let kind = BatchKind::Membership as u8;
            assert_eq!(of_batch(kind, &record), Ok(Some(membership)));
            assert_eq!(of_batch(1, &record), Ok(None));
            assert_eq!(of_batch(kind, &record[..40]), Err(Unreadable));
        }
        assert_eq!(of_stored(&StoredMembership::default()), None);
    }
}
