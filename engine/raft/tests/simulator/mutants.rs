//! Faults planted in the node around the core. The rules must find each of them, or they prove nothing.

use crate::faults;
use crate::node::MS;
use crate::world::{Mutant, World};
use lockstep_raft::{AcknowledgePolicy, MembershipChange, NodeId};

/// Runs until a rule breaks. The message must name `rule`, so that another failure is not mistaken for this one.
fn is_found(mutant: Mutant, rule: &str, seeds_max: u64, run: fn(u64, Mutant)) {
    for seed in 0..seeds_max {
        let Err(panic) = std::panic::catch_unwind(|| run(seed, mutant)) else {
            continue;
        };
        let text = panic.downcast_ref::<String>().expect("a rule's text");
        assert!(
            text.contains(rule),
            "seed {seed} broke another rule: {text}"
        );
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
fn a_vote_spoken_before_it_is_stored_is_found() {
    let mutant = Mutant::VoteSpokenBeforeStored;
    is_found(mutant, "RULE one leader a term", 500, elections);
}

#[test]
fn a_commit_of_an_older_term_is_found() {
    let mutant = Mutant::CommitOfOlderTerm;
    is_found(mutant, "RULE committed batches stay", 500, elections);
}

#[test]
fn durable_confirmed_from_memory_is_found() {
    let rule = "RULE confirmed batches are at a majority";
    is_found(Mutant::DurableFromMemory, rule, 500, any_faults);
}

#[test]
fn a_commit_without_a_majority_is_found() {
    let rule = "RULE confirmed batches are at a majority";
    is_found(Mutant::CommitWithoutMajority, rule, 500, any_faults);
}

/// Story: a group changed to `replicated`, and at once a follower lost power. It had confirmed batches from memory, and its disk
/// still said that this cannot happen. So it voted for a node that lacked them.
fn power_cut_after_a_looser_policy(seed: u64, mutant: Mutant) {
    const REPLICATED: AcknowledgePolicy = AcknowledgePolicy::Replicated;
    let mut world = World::new(3, AcknowledgePolicy::Durable, seed);
    world.mutant = mutant;
    let (leader, _) = world.run_until_serving(1_000 * MS);
    world.run_for(20 * MS);
    (1..=3).for_each(|node| world.node_mut(NodeId(node)).write_ns = 20 * MS);
    let followers = (1..=3).map(NodeId).filter(|node| *node != leader);
    let followers: Vec<_> = followers.collect();
    let (forgetful, behind) = (followers[0], followers[1]);
    world
        .change(MembershipChange::SetPolicy(REPLICATED))
        .unwrap();
    world.run_until(1_000 * MS, "the policy", |world| {
        world.member(forgetful).membership().policy == REPLICATED
    });
    world.kill(behind);
    world.run_for(seed % 8 * MS);
    world.cut_power(forgetful);
    world.kill(leader);
    world.start(forgetful);
    world.start(behind);
    world.run_for(500 * MS);
    faults::recover(&mut world);
}

#[test]
fn memory_that_counts_before_the_disk_knows_it_is_found() {
    (0..50).for_each(|seed| power_cut_after_a_looser_policy(seed, Mutant::None));
    let rule = "RULE committed batches stay";
    let mutant = Mutant::MemoryCountsAtOnce;
    is_found(mutant, rule, 50, power_cut_after_a_looser_policy);
}
