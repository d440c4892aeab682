//! Clusters that switch their policy back and forth while some disks are slow. Then those nodes
//! lose power, and the leader dies.
//!
//! A copy in memory counts under one policy and not under the other. A change must neither weaken
//! an earlier guarantee, nor leave a node's data loss undetected.

use crate::faults::{may_lose_power, recover, try_seeds};
use crate::node::{MS, US};
use crate::random::Random;
use crate::world::{Mutant, World};
use lockstep_raft::{AcknowledgePolicy, MembershipChange, NodeId};

const POWER_CUTS: u64 = 20;
const POLICIES: [AcknowledgePolicy; 2] = [AcknowledgePolicy::Durable, AcknowledgePolicy::Replicated];

pub fn run(seed: u64, mutant: Mutant) -> u64 {
    let mut choice = Random::new(seed ^ 0x9011);
    let voters = *choice.pick(&[3, 3, 5]);
    let mut world = World::new(voters, *choice.pick(&POLICIES), seed);
    world.mutant = mutant;
    for _ in 0..POWER_CUTS {
        let (leader, _) = world.run_until_serving(2_000 * MS);
        world.run_for(choice.range(0, 50 * MS));
        let mut others: Vec<_> = (1..=voters).map(NodeId).filter(|n| *n != leader).collect();
        let at = choice.range(0, voters - 1) as usize;
        others.rotate_left(at);
        let (slow, fast) = others.split_at(voters as usize / 2);
        for node in slow {
            world.node_mut(*node).write_ns = *choice.pick(&[MS, 5 * MS, 20 * MS]);
            world.node_mut(*node).disk_hangs_until = world.now + choice.range(0, 40 * MS);
        }
        change_policies(&mut world, &mut choice);
        // From now on, a quorum needs the slow nodes.
        fast.iter().for_each(|node| world.kill(*node));
        world.run_for(choice.range(0, 20 * MS));
        for node in slow {
            if may_lose_power(&world, *node) {
                world.cut_power(*node);
            }
            world.node_mut(*node).write_ns = 100 * US;
            world.node_mut(*node).disk_hangs_until = 0;
        }
        world.kill(leader);
        others.iter().for_each(|node| world.start(*node));
        world.run_for(300 * MS);
        world.start(leader);
    }
    recover(&mut world);
    world.trace
}

fn change_policies(world: &mut World, choice: &mut Random) {
    for _ in 0..choice.range(1, 5) {
        if world.leader().is_some() {
            // It is refused if the cluster has this policy, or if the last change is not complete.
            let _ = world.change(MembershipChange::SetPolicy(*choice.pick(&POLICIES)));
        }
        let pause = *choice.pick(&[500 * US, 5 * MS, 20 * MS]);
        world.run_for(choice.range(0, pause));
    }
}

/// Each seed simulates one cluster.
#[test]
fn repeated_policy_changes_lose_nothing() {
    try_seeds(200, run);
}
