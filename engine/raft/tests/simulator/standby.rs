//! Tests of policies, learners, nodes that need removed batches, and data loss on a quorum.

use crate::node::{Disk, MS};
use crate::world::World;
use lockstep_raft::{AcknowledgePolicy, LogIndex, MembershipChange, NodeId, Role};

fn serving(voters: u64, policy: AcknowledgePolicy) -> (World, NodeId, Vec<NodeId>) {
    let mut world = World::new(voters, policy, 7);
    let (leader, _) = world.run_until_serving(1_000 * MS);
    world.run_for(20 * MS);
    let ids = world.nodes.iter().map(|node| node.id);
    let others = ids.filter(|id| *id != leader).collect();
    (world, leader, others)
}

fn hang_disks(world: &mut World, ns: u64) {
    let until = world.now + ns;
    let nodes = world.nodes.iter_mut();
    nodes.for_each(|node| node.disk_hangs_until = until);
}

#[test]
fn commit_follows_the_policy() {
    let (mut world, _, _) = serving(3, AcknowledgePolicy::Replicated);
    hang_disks(&mut world, 1_000 * MS);
    world.run_for(20 * MS);
    let known = world.invariants.committed();
    world.run_for(20 * MS);
    assert!(world.invariants.committed() >= known + 10, "memory is enough");
    // The cluster changes to `durable`. From now on, batches that are only in memory are not
    // committed.
    let change = MembershipChange::SetPolicy;
    world.change(change(AcknowledgePolicy::Durable)).unwrap();
    world.run_for(20 * MS);
    let known = world.invariants.committed();
    world.run_for(50 * MS);
    assert_eq!(world.invariants.committed(), known);
    world.run_for(1_000 * MS);
    assert!(world.invariants.committed() > known + 50, "the disks are back");

    world.change(change(AcknowledgePolicy::Replicated)).unwrap();
    world.run_for(20 * MS);
    hang_disks(&mut world, 1_000 * MS);
    let known = world.invariants.committed();
    world.run_for(50 * MS);
    assert!(world.invariants.committed() > known + 30, "memory is enough");
}

/// A learner replicates the log. It does not count towards a quorum, so its failure does not stop
/// the cluster.
#[test]
fn a_learner_has_the_log_and_no_vote() {
    let (mut world, leader, others) = serving(3, AcknowledgePolicy::Durable);
    let standby = NodeId(4);
    world.change(MembershipChange::AddLearner(standby)).unwrap();
    let membership = world.node(leader).disk.first_membership;
    world.add_node(standby, Disk::new(membership));
    world.run_for(100 * MS);
    assert_eq!(world.raft(standby).status().role, Role::Learner);
    assert!(world.committed(standby) + 10 > world.committed(leader));
    others.iter().for_each(|node| world.kill(*node));
    let known = world.invariants.committed();
    world.run_for(1_000 * MS);
    assert!(world.invariants.committed() <= known + 1, "one voter of three");
    assert_eq!(world.leader(), None);
    world.start(others[0]);
    world.run_until_serving(1_000 * MS);
    assert_ne!(world.leader(), Some(standby));
}

/// Regression: a standby was 30 ms away, and the cluster wrote 20 batches each millisecond. Its lag
/// was always above the limit, so `cluster add --standby` never ended, and a site switch was
/// impossible.
#[test]
fn a_distant_standby_of_a_busy_cluster_can_take_over() {
    let (mut world, leader, _) = serving(1, AcknowledgePolicy::Durable);
    let standby = NodeId(2);
    world.change(MembershipChange::AddStandby(standby)).unwrap();
    world.run_for(10 * MS);
    world.network.delay_least = 30 * MS;
    world.network.delay_most = 31 * MS;
    world.batch_every = MS / 20;
    // The log is long before the standby begins to follow.
    world.run_for(500 * MS);
    let membership = world.node(leader).disk.first_membership;
    world.add_node(standby, Disk::new(membership));
    assert!(world.change(MembershipChange::SwitchSite).is_err());
    world.run_until(5_000 * MS, "the standby can take over", |world| world.raft(leader).is_caught_up(standby));
    world.run_for(200 * MS);
    let lag = world.node(leader).disk.last() - world.node(standby).disk.last();
    assert!(lag > 500, "the lag is only {lag} batches");
    assert!(world.raft(leader).is_caught_up(standby));
    world.change(MembershipChange::SwitchSite).unwrap();
    world.run_until(1_000 * MS, "the standby leads", |world| world.leader() == Some(standby));
    world.run_until_serving(1_000 * MS);
}

/// A follower was down so long that its peers have removed the segments that it needs. The leader
/// reports this, and the follower catches up after a state sync.
#[test]
fn a_follower_that_needs_removed_batches_gets_a_state_sync() {
    let (mut world, leader, others) = serving(3, AcknowledgePolicy::Durable);
    let stopped = others[0];
    world.kill(stopped);
    world.run_for(100 * MS);
    let trimmed = LogIndex(world.committed(leader) - 5);
    for node in [leader, others[1]] {
        world.with_raft(node, |raft| raft.handle_trimmed(trimmed));
    }
    world.start(stopped);
    world.run_for(100 * MS);
    let status = world.raft(leader).status();
    let peer = status.peers.iter().find(|peer| peer.node == stopped).unwrap();
    assert!(peer.needs_state_sync && world.committed(stopped) < trimmed.0);
    // Simulates the state sync.
    world.kill(stopped);
    let mut log = world.node(leader).disk.log.clone();
    log.truncate(world.committed(leader) as usize);
    world.node_mut(stopped).disk.log = log;
    world.start(stopped);
    world.run_for(100 * MS);
    assert!(world.committed(stopped) + 10 > world.committed(leader));
}

/// With the policy `replicated`, all nodes lost power. The loss is unknown, so a cluster that lacks a voter waits
/// until an operator accepts it.
#[test]
fn a_cluster_whose_quorum_lost_data_waits_for_an_operator() {
    let (mut world, _, _) = serving(3, AcknowledgePolicy::Replicated);
    for node in 1..=3 {
        world.cut_power(NodeId(node));
    }
    (1..=2).for_each(|node| world.start(NodeId(node)));
    world.run_for(1_000 * MS);
    assert_eq!(world.leader(), None);
    for node in 1..=2 {
        assert_eq!(world.raft(NodeId(node)).status().role, Role::Recovering);
    }
    // Two nodes accept the loss. That is enough, because they are a quorum.
    let longest = (1..=2).map(NodeId).max_by_key(|node| world.node(*node).disk.last());
    let longest = longest.unwrap();
    let second = NodeId(3 - longest.0);
    world.invariants.accept_loss(&world.nodes, longest);
    world.with_raft(longest, |raft| raft.accept_loss());
    world.with_raft(second, |raft| raft.accept_loss_at(longest));
    world.run_until_serving(1_000 * MS);
    let third = NodeId(3);
    world.start(third);
    world.run_for(300 * MS);
    assert_eq!(world.raft(third).status().role, Role::Follower, "it has caught up");
}

#[test]
fn transfers_leadership_to_named_node() {
    let (mut world, leader, others) = serving(5, AcknowledgePolicy::Durable);
    for to in others {
        let from = world.leader().unwrap();
        world.with_raft(from, |raft| raft.transfer(Some(to))).unwrap();
        let took = world.run_until(10 * MS, "it leads", |world| world.leader() == Some(to));
        assert!(took < 5 * MS);
        world.run_until_serving(10 * MS);
    }
    let last = world.leader().unwrap();
    world.kill(leader);
    world.run_for(200 * MS);
    let refused = world.with_raft(last, |raft| raft.transfer(Some(leader)));
    assert_eq!(refused, Err(lockstep_raft::TransferRefused::Unresponsive(leader)));
    assert_eq!(world.leader(), Some(last));
}
