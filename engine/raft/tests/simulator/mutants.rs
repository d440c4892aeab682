//! Mutants of the node around the Raft core. The invariants must detect each of them, or they prove
//! nothing.

use crate::faults;
use crate::node::MS;
use crate::world::{Mutant, World};
use lockstep_raft::{AcknowledgePolicy, MembershipChange, NodeId};

/// Runs until an invariant is violated. The message must name `invariant`, so that another failure is
/// not mistaken for this one.
fn assert_killed(mutant: Mutant, invariant: &str, seeds_max: u64, run: fn(u64, Mutant)) {
    for seed in 0..seeds_max {
        let Err(panic) = std::panic::catch_unwind(|| run(seed, mutant)) else {
            continue;
        };
        let text = panic.downcast_ref::<String>().expect("a violation's message");
        assert!(text.contains(invariant), "seed {seed} violated another invariant: {text}");
        println!("{mutant:?}: found by seed {seed}");
        return;
    }
    panic!("{mutant:?}: not found in {seeds_max} seeds");
}

fn any_faults(seed: u64, mutant: Mutant) {
    faults::run(seed, mutant);
}

fn elections(seed: u64, mutant: Mutant) {
    crate::elections::run(seed, mutant);
}

#[test]
fn kills_vote_sent_before_stored() {
    let mutant = Mutant::VoteSentBeforeStored;
    assert_killed(mutant, "INVARIANT election-safety", 500, elections);
}

#[test]
fn kills_commit_of_older_term() {
    let mutant = Mutant::CommitOfOlderTerm;
    assert_killed(mutant, "INVARIANT leader-completeness", 500, elections);
}

#[test]
fn kills_durable_ack_from_memory() {
    let invariant = "INVARIANT quorum-durability";
    assert_killed(Mutant::DurableFromMemory, invariant, 500, any_faults);
}

#[test]
fn kills_commit_without_quorum() {
    let invariant = "INVARIANT quorum-durability";
    assert_killed(Mutant::CommitWithoutQuorum, invariant, 500, any_faults);
}

/// Regression: a cluster changed to `replicated`, and a follower lost power right afterwards. It
/// had acknowledged batches from memory before its hard state recorded that. So it was not
/// restricted, and voted for a node without those batches.
fn power_cut_after_weaker_policy(seed: u64, mutant: Mutant) {
    const REPLICATED: AcknowledgePolicy = AcknowledgePolicy::Replicated;
    let mut world = World::new(3, AcknowledgePolicy::Durable, seed);
    world.mutant = mutant;
    let (leader, _) = world.run_until_serving(1_000 * MS);
    world.run_for(20 * MS);
    (1..=3).for_each(|node| world.node_mut(NodeId(node)).write_ns = 20 * MS);
    let followers = (1..=3).map(NodeId).filter(|node| *node != leader);
    let followers: Vec<_> = followers.collect();
    let lossy = followers[0];
    let behind = followers[1];
    world.change(MembershipChange::SetPolicy(REPLICATED)).unwrap();
    world.run_until(1_000 * MS, "the policy", |world| world.raft(lossy).membership().policy == REPLICATED);
    world.kill(behind);
    world.run_for(seed % 8 * MS);
    world.cut_power(lossy);
    world.kill(leader);
    world.start(lossy);
    world.start(behind);
    world.run_for(500 * MS);
    faults::recover(&mut world);
}

#[test]
fn kills_early_ack_from_memory() {
    (0..50).for_each(|seed| power_cut_after_weaker_policy(seed, Mutant::None));
    let invariant = "INVARIANT leader-completeness";
    let mutant = Mutant::EarlyAckFromMemory;
    assert_killed(mutant, invariant, 50, power_cut_after_weaker_policy);
}
