//! Random faults, then none: the cluster must always become available again.

use crate::node::{MS, US};
use crate::world::{Mutant, Network, World};
use lockstep_raft::{AcknowledgePolicy, Health, MembershipChange, NodeId};
use lockstep_test_support::sized;

/// After the last fault, the cluster must commit within this time, and all members must catch up
/// within the same time again.
pub const SERVES_WITHIN: u64 = 2_000 * MS;

/// Simulates one cluster. Returns its trace hash.
pub fn run(seed: u64, mutant: Mutant) -> u64 {
    let mut choice = crate::random::Random::new(seed ^ 0x5eed);
    let voters = *choice.pick(&[1, 3, 3, 3, 5, 5, 7]);
    let policy = *choice.pick(&[AcknowledgePolicy::Durable, AcknowledgePolicy::Replicated]);
    // The limit on power cuts below assumes that a cluster under `replicated` does not shrink.
    let changes_members = policy == AcknowledgePolicy::Durable && choice.chance(60);
    let mut world = World::new(voters, policy, seed);
    world.mutant = mutant;
    world.batch_every = *choice.pick(&[100 * US, MS, 20 * MS]);
    world.network = Network {
        delay_least: 20 * US,
        delay_most: *choice.pick(&[100 * US, MS, 20 * MS]),
        loss_percent: *choice.pick(&[0, 0, 1, 10]),
        reorders: choice.chance(30),
    };
    world.sequencer_stops_within = *choice.pick(&[US, 300 * US, 300 * MS]);
    for _ in 0..choice.range(5, 30) {
        fault(&mut world, &mut choice, changes_members);
        let pause = *choice.pick(&[MS / 2, 5 * MS, 50 * MS, 300 * MS]);
        world.run_for(choice.range(0, pause));
    }
    recover(&mut world);
    world.trace
}

fn fault(world: &mut World, choice: &mut crate::random::Random, changes_members: bool) {
    let nodes = world.nodes.len() as u64;
    let other = NodeId(choice.range(1, nodes + 1));
    // Faults at the leader are the most interesting ones.
    let victim = world.leader().filter(|_| choice.chance(50)).unwrap_or(other);
    match choice.range(0, 18) {
        0 | 1 => world.kill(victim),
        2 if may_lose_power(world, victim) => world.cut_power(victim),
        3 if may_lose_power(world, victim) => world.tear_tail(victim, 0),
        4 | 5 => world.start(victim),
        6 => world.cut_link(victim, other),
        7 => world.isolate(victim),
        8 => world.heal(),
        9 => world.node_mut(victim).disk_hangs_until = world.now + choice.range(0, 500 * MS),
        10 => world.node_mut(victim).write_ns = *choice.pick(&[20 * US, MS, 20 * MS]),
        11 => world.freeze(victim, choice.range(0, 400 * MS)),
        12 => {
            if world.node(victim).process.is_some() {
                let health = Health { engine_lags: choice.chance(50), ..Health::default() };
                world.with_raft(victim, |raft| raft.set_health(health));
            }
        }
        13 | 14 => {
            let change = match choice.range(0, 4) {
                at if !changes_members => MembershipChange::SetPolicy(match at % 2 {
                    0 => AcknowledgePolicy::Durable,
                    _ => AcknowledgePolicy::Replicated,
                }),
                0 => MembershipChange::AddLearner(other),
                1 => MembershipChange::Promote(other),
                2 => MembershipChange::RemoveLearner(other),
                _ => MembershipChange::RemoveVoter(other),
            };
            if world.leader().is_some() {
                // Most of these changes are invalid, and are refused.
                let _ = world.change(change);
            }
        }
        15 => {
            if let Some(leader) = world.leader() {
                let _ = world.with_raft(leader, |raft| raft.transfer(Some(other)));
            }
        }
        _ => {
            (1..=nodes).for_each(|node| world.start(NodeId(node)));
            world.heal();
        }
    }
}

/// Keeps data loss to a minority. If a quorum loses unsynced acknowledgements, the cluster stops
/// until an operator accepts the loss.
pub fn may_lose_power(world: &World, victim: NodeId) -> bool {
    let with_loss = world.nodes.iter().filter(|node| node.disk.has_data_loss);
    let with_loss = with_loss.filter(|node| node.id != victim).count();
    !world.node(victim).disk.has_unsynced_acks || (with_loss + 1) * 2 < world.nodes.len()
}

/// Ends all faults, and waits until all members have the whole log.
pub fn recover(world: &mut World) {
    world.heal();
    world.network.loss_percent = 0;
    world.network.delay_most = 200 * US;
    for node in 1..=world.nodes.len() as u64 {
        let node = NodeId(node);
        world.node_mut(node).write_ns = 100 * US;
        world.node_mut(node).disk_hangs_until = 0;
        world.node_mut(node).frozen_until = 0;
        world.start(node);
        world.with_raft(node, |raft| raft.set_health(Health::default()));
    }
    world.batch_every = MS;
    world.run_until_serving(SERVES_WITHIN);
    let known = world.invariants.committed();
    world.run_until(SERVES_WITHIN, "all members have all batches", |world| {
        let Some(leader) = world.leader() else {
            return false;
        };
        let members = *world.raft(leader).membership();
        let mut nodes = world.nodes.iter().filter(|node| members.is_member(node.id));
        !members.is_joint() && nodes.all(|node| world.committed(node.id) >= known)
    });
    assert_eq!(world.refusals, []);
}

/// Each seed simulates one cluster with its own size, policy, network and faults.
#[test]
fn invariants_hold_under_random_faults() {
    try_seeds(300, run);
}

/// Runs `LOCKSTEP_RAFT_SEEDS` seeds, from `LOCKSTEP_RAFT_SEED` on. By default, a fifth of `seeds`.
pub fn try_seeds(seeds: u64, run: fn(u64, Mutant) -> u64) {
    let number = |name| std::env::var(name).map(|n| n.parse::<u64>().unwrap());
    let seeds = number("LOCKSTEP_RAFT_SEEDS").unwrap_or(sized(seeds / 5, seeds));
    let first = number("LOCKSTEP_RAFT_SEED").unwrap_or(0);
    for seed in first..first + seeds {
        let run = std::panic::catch_unwind(|| run(seed, Mutant::None));
        assert!(
            run.is_ok(),
            "repeat it with LOCKSTEP_RAFT_SEED={seed} LOCKSTEP_RAFT_SEEDS=1, and LOCKSTEP_RAFT_MESSAGES=1 to see \
             the messages"
        );
    }
}

#[test]
fn runs_are_deterministic() {
    for seed in 0..10 {
        assert_eq!(run(seed, Mutant::None), run(seed, Mutant::None), "seed {seed}");
    }
}
