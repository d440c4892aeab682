//! Recovery truncates the tail of a log, and cannot distinguish a torn write from corruption of an
//! acknowledged batch.

use crate::faults::{recover, try_seeds};
use crate::node::MS;
use crate::random::Random;
use crate::world::{Mutant, World};
use lockstep_raft::{AcknowledgePolicy, NodeId};

/// A cluster that has served for a while, its leader, and the followers.
fn serving(voters: u64, seed: u64) -> (World, NodeId, Vec<NodeId>) {
    let mut world = World::new(voters, AcknowledgePolicy::Durable, seed);
    let (leader, _) = world.run_until_serving(1_000 * MS);
    world.run_for(20 * MS);
    let followers = (1..=voters).map(NodeId).filter(|node| *node != leader);
    (world, leader, followers.collect())
}

/// Regression: one node was down, and the other two lost power. A bit had flipped in the follower's last batch, which
/// recovery truncated. That node voted for the one that had been down, and an acknowledged trade was lost.
#[test]
fn a_node_that_truncated_its_tail_waits_for_the_voter_with_the_last_copy() {
    for seed in 0..20 {
        let (mut world, leader, followers) = serving(3, seed);
        let damaged = followers[0];
        let behind = followers[1];
        world.kill(behind);
        world.run_for(20 * MS);
        world.cut_power(leader);
        world.tear_tail(damaged, 5);
        assert!(world.node(damaged).disk.last() < world.invariants.committed());
        for _restart in 0..2 {
            followers.iter().for_each(|node| world.start(*node));
            world.run_for(1_000 * MS);
            assert_eq!(world.leader(), None);
            world.kill(damaged);
        }
        recover(&mut world);
        let has_caught_up = |world: &mut World| !world.raft(damaged).is_recovering();
        world.run_until(1_000 * MS, "the restriction ends", has_caught_up);
    }
}

#[test]
fn a_power_loss_with_torn_tails_on_any_nodes_needs_no_operator() {
    for voters in [1, 2, 3, 5] {
        for torn in 0..1 << voters {
            let (mut world, _, _) = serving(voters, torn);
            for node in 1..=voters {
                match torn >> (node - 1) & 1 {
                    0 => world.cut_power(NodeId(node)),
                    _ => world.tear_tail(NodeId(node), 0),
                }
            }
            recover(&mut world);
        }
    }
}

/// Power losses with torn tails on all nodes, while a minority of disks has also lost acknowledged batches. Nodes come
/// back in any order.
fn run(seed: u64, _: Mutant) -> u64 {
    let mut choice = Random::new(seed ^ 0x7a11);
    let voters = *choice.pick(&[3, 3, 5]);
    let (mut world, _, _) = serving(voters, seed);
    for _ in 0..30 {
        let node = NodeId(choice.range(1, voters + 1));
        let damaged = world.nodes.iter().filter(|node| node.disk.is_damaged);
        let may_damage = (damaged.count() as u64) < voters / 2;
        match choice.range(0, 10) {
            0 => world.kill(node),
            1 => world.tear_tail(node, 0),
            2 | 3 if may_damage => {
                let leader = world.leader().filter(|_| choice.chance(50));
                leader.into_iter().for_each(|leader| world.cut_power(leader));
                world.tear_tail(node, choice.range(1, 50));
                world.start(node);
            }
            4 => (1..=voters).for_each(|node| world.tear_tail(NodeId(node), 0)),
            5 | 6 => world.start(node),
            _ => (1..=voters).for_each(|node| world.start(NodeId(node))),
        }
        world.run_for(*choice.pick(&[MS / 2, 20 * MS, 300 * MS]));
    }
    recover(&mut world);
    world.trace
}

#[test]
fn damage_to_a_minority_of_disks_loses_no_committed_batch() {
    try_seeds(60, run);
}
