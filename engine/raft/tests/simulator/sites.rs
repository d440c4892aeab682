//! Site switches under faults.

use crate::node::{Disk, MS};
use crate::world::World;
use lockstep_raft::message::{Body, VoteReply};
use lockstep_raft::{AcknowledgePolicy, MembershipChange, Message, NodeId, Role};

const SEEDS: u64 = 20;

/// Three voters, and three standbys that have the whole log. Returns the leader and the other two voters.
fn two_sites(seed: u64) -> (World, NodeId, [NodeId; 2]) {
    let mut world = World::new(3, AcknowledgePolicy::Durable, seed);
    let (leader, _) = world.run_until_serving(1_000 * MS);
    for standby in [4, 5, 6].map(NodeId) {
        world.change(MembershipChange::AddStandby(standby)).unwrap();
        let membership = world.node(leader).disk.first_membership;
        world.add_node(standby, Disk::new(membership));
        world.run_for(50 * MS);
    }
    let others = [1, 2].map(|after| NodeId((leader.0 - 1 + after) % 3 + 1));
    (world, leader, others)
}

fn voters(world: &World, node: u64) -> Vec<u64> {
    let membership = world.raft(NodeId(node)).membership();
    assert!(!membership.is_joint(), "node {node}: {membership:?}");
    membership.voters.iter().map(|voter| voter.0).collect()
}

/// A cluster changed to new voters, and used only these before a quorum of the old ones had agreed.
/// The remaining old voters, which had not received the change, elected a leader of their own
/// (camunda#61854).
#[test]
fn site_switch_needs_quorum_of_old_voters() {
    for seed in 0..SEEDS {
        let (mut world, leader, others) = two_sites(seed);
        for old in others {
            for node in [leader.0, 4, 5, 6].map(NodeId) {
                world.cut_link(old, node);
                world.cut_link(node, old);
            }
        }
        world.change(MembershipChange::SwitchSite).unwrap();
        world.run_until(1_000 * MS, "the old site leads", |world| {
            world.leader().is_some_and(|leader| others.contains(&leader))
        });
        world.run_for(100 * MS);
        world.heal();
        world.run_for(300 * MS);
        for node in 1..=6 {
            assert_eq!(voters(&world, node), [1, 2, 3], "seed {seed}, node {node}");
        }
    }
}

/// The leader dies at different points of the switch, and never returns. Either site then leads,
/// and all nodes agree on the voters.
#[test]
fn site_switch_is_atomic_when_leader_dies() {
    for seed in 0..SEEDS {
        let (mut world, leader, _) = two_sites(seed);
        // In every second run, no peer receives the change.
        let is_replicated = seed % 2 == 0;
        if !is_replicated {
            world.isolate(leader);
        }
        world.change(MembershipChange::SwitchSite).unwrap();
        world.run_for(seed * MS / 10);
        world.kill(leader);
        world.run_until_serving(1_000 * MS);
        world.run_for(300 * MS);
        let left: Vec<_> = (1..=6).filter(|node| *node != leader.0).collect();
        let now = voters(&world, left[0]);
        assert!([[1, 2, 3], [4, 5, 6]].iter().any(|site| now == site), "{now:?}");
        assert!(left.iter().all(|node| voters(&world, *node) == now));
        assert_eq!(now == [4, 5, 6], is_replicated, "seed {seed}");
    }
}

/// A leader of release 0.4.0 can send `TimeoutNow` before the commit of the new membership.
#[test]
fn a_successor_that_learns_its_membership_from_a_vote_campaigns_again_at_once() {
    let (mut world, leader, _) = two_sites(0);
    let successor = NodeId(4);
    world.change(MembershipChange::SwitchSite).unwrap();
    world.run_until(100 * MS, "the last membership", |world| {
        world.raft(successor).pending_membership().is_some_and(|pending| !pending.is_joint())
    });
    world.isolate(successor);
    world.run_until(50 * MS, "its commit", |world| !world.raft(leader).membership().is_joint());
    let (term, commit) = (world.raft(successor).term(), world.raft(successor).last_index());
    let vote = Body::VoteReply(VoteReply { granted: true, commit, commit_term: term });
    let raft = &mut world.node_mut(successor).process.as_mut().unwrap().raft;
    raft.handle_message(leader, &Message { term, body: Body::TimeoutNow }, 0).unwrap();
    assert!(raft.role() == Role::Candidate && raft.membership().is_joint());
    raft.handle_message(NodeId(5), &Message { term: raft.term(), body: vote }, 0).unwrap();
    assert!(raft.role() == Role::Follower && !raft.membership().is_joint());
    world.run_until(5 * MS, "the next campaign", |world| world.raft(successor).role() == Role::Candidate);
}
