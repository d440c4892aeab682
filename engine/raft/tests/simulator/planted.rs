//! Faults planted in the node around the core. The rules must find each of them, or they prove nothing.

use crate::faults;
use crate::node::MS;
use crate::world::{Plant, World};
use lockstep_raft::{AcknowledgePolicy, MembershipChange, NodeId};

/// Runs until a rule breaks. The message must name `rule`, so that another failure is not mistaken for this one.
fn is_found(plant: Plant, rule: &str, seeds_max: u64, run: fn(u64, Plant)) {
    for seed in 0..seeds_max {
        let Err(panic) = std::panic::catch_unwind(|| run(seed, plant)) else {
            continue;
        };
        let text = panic.downcast_ref::<String>().expect("a rule's text");
        assert!(
            text.contains(rule),
            "seed {seed} broke another rule: {text}"
        );
        println!("{plant:?}: found by seed {seed}");
        return;
    }
    panic!("{plant:?}: not found in {seeds_max} seeds");
}

fn any_faults(seed: u64, plant: Plant) {
    faults::run(seed, plant);
}

fn elections(seed: u64, plant: Plant) {
    crate::elections::run(seed, plant);
}

#[test]
fn a_vote_spoken_before_it_is_stored_is_found() {
    let plant = Plant::VoteSpokenBeforeStored;
    is_found(plant, "RULE one leader a term", 500, elections);
}

#[test]
fn a_commit_of_an_older_term_is_found() {
    let plant = Plant::CommitOfOlderTerm;
    is_found(plant, "RULE committed batches stay", 500, elections);
}

#[test]
fn durable_confirmed_from_memory_is_found() {
    let rule = "RULE confirmed batches are at a majority";
    is_found(Plant::DurableFromMemory, rule, 500, any_faults);
}

#[test]
fn a_commit_without_a_majority_is_found() {
    let rule = "RULE confirmed batches are at a majority";
    is_found(Plant::CommitWithoutMajority, rule, 500, any_faults);
}

/// Story: a group changed to `replicated`, and at once a follower lost power. It had confirmed batches from memory, and its disk
/// still said that this cannot happen. So it voted for a node that lacked them.
fn power_cut_after_a_looser_policy(seed: u64, plant: Plant) {
    const REPLICATED: AcknowledgePolicy = AcknowledgePolicy::Replicated;
    let mut world = World::new(3, AcknowledgePolicy::Durable, seed);
    world.plant = plant;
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
    (0..50).for_each(|seed| power_cut_after_a_looser_policy(seed, Plant::None));
    let rule = "RULE committed batches stay";
    let plant = Plant::MemoryCountsAtOnce;
    is_found(plant, rule, 50, power_cut_after_a_looser_policy);
}
