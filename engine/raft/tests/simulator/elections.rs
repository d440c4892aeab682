//! Clusters that repeatedly lose power just after an election. Each time a different quorum
//! restarts.
//!
//! Every leader leaves votes and batches on only some nodes. So each run exercises many times what
//! an election must keep and what it may truncate.

use crate::faults::recover;
use crate::node::{MS, US};
use crate::random::Random;
use crate::world::{Mutant, World};
use lockstep_raft::{AcknowledgePolicy, NodeId};

const POWER_CUTS: u64 = 40;

pub fn run(seed: u64, mutant: Mutant) -> u64 {
    let mut choice = Random::new(seed ^ 0xe1ec);
    let voters = *choice.pick(&[3, 5]);
    let mut world = World::new(voters, AcknowledgePolicy::Durable, seed);
    world.mutant = mutant;
    for _ in 0..POWER_CUTS {
        for node in 1..=voters {
            world.cut_power(NodeId(node));
            world.node_mut(NodeId(node)).write_ns = *choice.pick(&[100 * US, MS, 20 * MS]);
        }
        let first = choice.range(0, voters);
        let step = choice.range(1, voters);
        for at in 0..=voters / 2 {
            world.start(NodeId((first + at * step) % voters + 1));
        }
        world.run_until(2_000 * MS, "a leader", |world| world.leader().is_some());
        let lasts = *choice.pick(&[500 * US, 5 * MS, 30 * MS]);
        world.run_for(choice.range(0, lasts));
    }
    recover(&mut world);
    world.trace
}

/// Each seed simulates one cluster.
#[test]
fn short_lived_leaders_lose_nothing() {
    crate::faults::try_seeds(100, run);
}
