//! Measures failover in simulated time. Disk writes take 50 to 200 µs, messages 20 to 200 µs.

use crate::node::MS;
use crate::world::World;
use lockstep_raft::{AcknowledgePolicy, NodeId};

/// The median and the 99th percentile of the time from `fail` to the first new commit, in ms.
fn gaps(voters: u64, fail: fn(&mut World, NodeId)) -> (u64, u64) {
    let mut gaps: Vec<_> = (0..200)
        .map(|seed| {
            let policy = match seed % 2 {
                0 => AcknowledgePolicy::Durable,
                _ => AcknowledgePolicy::Replicated,
            };
            let mut world = World::new(voters, policy, seed);
            let (leader, _) = world.run_until_serving(1_000 * MS);
            world.run_for(50 * MS + seed * MS / 7);
            fail(&mut world, leader);
            let (next, took) = world.run_until_serving(2_000 * MS);
            assert_ne!(next, leader);
            took / MS
        })
        .collect();
    gaps.sort_unstable();
    println!("{voters} voters: median {} ms, p99 {} ms", gaps[100], gaps[197]);
    (gaps[100], gaps[197])
}

#[test]
fn a_killed_leader_is_replaced_at_once() {
    for voters in [3, 5, 7] {
        let (median, p99) = gaps(voters, |world, leader| world.kill(leader));
        assert!(median <= 10 && p99 <= 100);
    }
}

/// Regression: the pause hid the interval between the campaigns. Both voters granted each other's PreVote and then
/// voted for themselves, so the cluster waited for the election timeout.
#[test]
fn a_pause_of_all_hosts_after_a_kill_splits_no_vote() {
    const PAUSE_MS: u64 = 30;
    let (_, p99) = gaps(3, |world, leader| {
        world.kill(leader);
        world.run_for(MS / 2);
        (1..=3).for_each(|node| world.freeze(NodeId(node), PAUSE_MS * MS));
    });
    assert!((PAUSE_MS..PAUSE_MS + 10).contains(&p99), "{p99} ms");
}

#[test]
fn a_frozen_leader_is_replaced_after_the_election_timeout() {
    for voters in [3, 5] {
        let (median, p99) = gaps(voters, |world, leader| world.freeze(leader, 10_000 * MS));
        assert!(median <= 140 && p99 <= 300);
    }
}

/// CheckQuorum: clients may still reach an isolated leader, so it must step down by itself.
#[test]
fn isolated_leader_steps_down() {
    let mut world = World::new(3, AcknowledgePolicy::Durable, 1);
    let (leader, _) = world.run_until_serving(1_000 * MS);
    world.isolate(leader);
    world.run_until(200 * MS, "the old leader steps down", |world| !world.raft(leader).is_leader());
}
