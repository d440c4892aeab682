//! Known failures of other replicated systems, one test each, with three and with five nodes.
//! docs/design/simulator.md lists the tests that cover them with whole nodes.

use crate::node::{Disk, MS};
use crate::world::{Mutant, World};
use lockstep_raft::message::{Body, HeartbeatReply, NodeState};
use lockstep_raft::{AcknowledgePolicy, Health, LogIndex, MembershipChange, Message, NodeId, Role, Term};
use lockstep_test_support::sized;

const DURABLE: AcknowledgePolicy = AcknowledgePolicy::Durable;
const REPLICATED: AcknowledgePolicy = AcknowledgePolicy::Replicated;

fn serving(voters: u64, policy: AcknowledgePolicy, seed: u64) -> (World, NodeId) {
    let mut world = World::new(voters, policy, seed);
    let (leader, _) = world.run_until_serving(1_000 * MS);
    world.run_for(20 * MS);
    (world, leader)
}

/// The number of voters and the seed, for clusters of three and of five.
fn clusters(each: u64) -> impl Iterator<Item = (u64, u64)> {
    (0..each).flat_map(|seed| [3, 5].map(|voters| (voters, seed)))
}

fn others(world: &World, leader: NodeId) -> Vec<NodeId> {
    let ids = world.nodes.iter().map(|node| node.id);
    ids.filter(|id| *id != leader).collect()
}

/// A node returned with a longer log of an older term. The new leader took this length as an
/// acknowledgement of new orders, and the next failure lost them (aeron#2147).
#[test]
fn longer_log_of_older_term_does_not_count() {
    for (voters, seed) in clusters(20) {
        let (mut world, old) = serving(voters, DURABLE, seed);
        // The isolated leader keeps appending batches that no other node receives.
        world.isolate(old);
        world.run_for(70 * MS);
        let long = world.node(old).disk.last();
        world.kill(old);
        let (leader, _) = world.run_until_serving(1_000 * MS);
        assert!(world.node(leader).disk.last() < long, "the old log must be longer");
        world.heal();
        world.start(old);
        // The invariants check at each commit that a quorum has the same batch on stable storage.
        world.run_for(200 * MS);
        assert!(world.committed(old) + 10 > world.committed(leader));
    }
}

/// A fast follower restarted and applied everything that it had, including uncommitted batches (aeron#1898).
#[test]
fn restart_applies_only_committed_batches() {
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let follower = others(&world, leader)[0];
        // Nothing more is committed: some followers are down, and the leader's disk hangs.
        for gone in &others(&world, leader)[1..=voters as usize / 2] {
            world.kill(*gone);
        }
        world.node_mut(leader).disk_hangs_until = world.now + 1_000 * MS;
        world.run_for(30 * MS);
        let known = world.invariants.committed();
        assert!(world.node(follower).disk.last() > known);
        world.kill(follower);
        world.isolate(follower);
        world.start(follower);
        assert!(world.committed(follower) <= known);
        world.run_for(300 * MS);
        assert!(world.committed(follower) <= known, "an isolated node commits nothing");
    }
}

/// A follower whose engine lagged was elected, and served with a gap (aeron#1923).
#[test]
fn lagging_node_leads_only_as_last_resort() {
    let lags = Health { engine_lags: true, ..Health::default() };
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let followers = others(&world, leader);
        let (slow, healthy) = followers.split_at(voters as usize / 2);
        for node in slow {
            world.with_raft(*node, |raft| raft.set_health(lags));
        }
        world.run_for(20 * MS);
        world.kill(leader);
        let (next, _) = world.run_until_serving(1_000 * MS);
        assert!(healthy.contains(&next));
        // A slow leader is better than none.
        healthy.iter().for_each(|node| world.kill(*node));
        world.start(leader);
        world.with_raft(leader, |raft| raft.set_health(lags));
        world.run_until_serving(2_000 * MS);
    }
}

/// A leader counted batches that it had appended but its successor did not have. So the two states
/// diverged permanently (aeron#1903, #1739, #1918). Here only committed batches are applied, and
/// these are the same on all nodes.
#[test]
fn deposed_leader_tail_is_truncated() {
    for (voters, seed) in clusters(20) {
        let (mut world, old) = serving(voters, DURABLE, seed);
        world.isolate(old);
        let sealed_before = world.node(old).disk.last();
        world.run_for(60 * MS);
        assert!(world.node(old).disk.last() > sealed_before);
        world.run_until_serving(1_000 * MS);
        world.heal();
        world.run_for(300 * MS);
        let end = world.invariants.committed() as usize - 10;
        let logs: Vec<_> = world.nodes.iter().map(|n| n.disk.log[end].chain).collect();
        assert!(logs.iter().all(|chain| *chain == logs[0]), "{logs:x?}");
    }
}

/// The leader shut down cleanly, and no node took over for ten seconds (aeron#1472).
#[test]
fn shutdown_transfers_leadership() {
    let mut gaps = Vec::new();
    for (voters, seed) in clusters(50) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let begun = world.now;
        world.run_until(50 * MS, "the leader may stop", |world| world.with_raft(leader, |raft| raft.stop()));
        world.kill(leader);
        let (next, _) = world.run_until_serving(50 * MS);
        assert_ne!(next, leader);
        gaps.push(world.now - begun);
    }
    gaps.sort_unstable();
    assert!(gaps[50] < 10 * MS, "median {} us", gaps[50] / 1_000);
}

/// A node returned with its old id and an empty log. It crashed at each heartbeat, whose commit
/// index was beyond its log (curvine#1715, #1718). Here it catches up first. A node that has lost
/// its vote too does not start at all, because it could vote twice.
#[test]
fn node_with_lost_log_catches_up_before_it_counts() {
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let emptied = others(&world, leader)[0];
        world.kill(emptied);
        let disk = &mut world.node_mut(emptied).disk;
        *disk = Disk { has_data_loss: true, hard_state: disk.hard_state, ..Disk::new(disk.first_membership) };
        world.start(emptied);
        assert_eq!(world.raft(emptied).status().role, Role::Recovering);
        world.run_for(200 * MS);
        assert_eq!(world.raft(emptied).status().role, Role::Follower);
        assert!(world.committed(emptied) + 10 > world.committed(leader));
    }
}

/// A node restored from a backup has a stale vote too. When it has caught up, it must not vote a
/// second time in the leader's term.
#[test]
fn restored_node_records_vote_for_current_leader() {
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let restored = others(&world, leader)[0];
        world.kill(restored);
        let disk = &mut world.node_mut(restored).disk;
        *disk = Disk { has_data_loss: true, ..Disk::new(disk.first_membership) };
        world.start(restored);
        world.run_for(200 * MS);
        assert_eq!(world.raft(restored).status().role, Role::Follower);
        let state = world.node(restored).disk.hard_state;
        assert_eq!((state.term, state.vote), (world.raft(leader).term(), Some(leader)));
    }
}

/// Until it has caught up, a node with data loss must not help to elect a leader without
/// acknowledged batches.
#[test]
fn node_with_data_loss_elects_no_stale_leader() {
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, REPLICATED, seed);
        let followers = others(&world, leader);
        let (lossy, behind) = followers.split_at(voters as usize / 2);
        // Only the leader and the nodes that will lose power have the newest batches, and the
        // latter have them only in memory.
        for node in lossy {
            world.node_mut(*node).disk_hangs_until = world.now + 100 * MS;
        }
        world.run_for(MS);
        behind.iter().for_each(|node| world.kill(*node));
        world.run_for(50 * MS);
        let known = world.invariants.committed();
        for node in lossy {
            world.cut_power(*node);
            let disk = &mut world.node_mut(*node).disk;
            disk.log.truncate(disk.synced as usize);
        }
        world.kill(leader);
        let last = |world: &World, node: &NodeId| world.node(*node).disk.last();
        assert!(followers.iter().all(|node| last(&world, node) < known));
        followers.iter().for_each(|node| world.start(*node));
        world.run_for(1_000 * MS);
        assert_eq!(world.leader(), None, "better no leader than one without acknowledged orders");
        let role = |world: &World, node: &NodeId| world.raft(*node).status().role;
        let are = |world: &World, expected| lossy.iter().all(|n| role(world, n) == expected);
        assert!(are(&world, Role::Recovering));
        world.start(leader);
        world.run_until_serving(1_000 * MS);
        world.run_for(100 * MS);
        assert!(are(&world, Role::Follower));
    }
}

/// A snapshot replaced a log that held an uncommitted membership, and the node voted according to
/// this membership, which was never committed (openraft#1808). Here a membership takes effect only
/// when it is committed.
#[test]
fn uncommitted_membership_has_no_effect() {
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        world.isolate(leader);
        world.change(MembershipChange::RemoveVoter(others(&world, leader)[0])).unwrap();
        world.run_for(5 * MS);
        assert_eq!(world.raft(leader).membership().voters.len() as u64, voters);
        world.kill(leader);
        world.run_until_serving(1_000 * MS);
        world.start(leader);
        assert_eq!(world.raft(leader).membership().voters.len() as u64, voters);
        world.heal();
        world.run_for(200 * MS);
        assert!(!world.raft(leader).membership().is_joint());
        assert_eq!(world.raft(leader).membership().voters.len() as u64, voters);
    }
}

/// Regression: leaving the joint configuration was requested only once in a term, so a leader's
/// second change was never completed.
#[test]
fn a_leader_completes_each_change_of_voters() {
    let (mut world, leader) = serving(5, DURABLE, 1);
    let leaving = others(&world, leader);
    for (gone, node) in leaving[..2].iter().enumerate() {
        world.change(MembershipChange::RemoveVoter(*node)).unwrap();
        world.run_until(100 * MS, "the change is complete", |world| {
            let membership = world.raft(leader).membership();
            !membership.is_joint() && membership.voters.len() == 4 - gone
        });
    }
    assert_eq!(world.leader(), Some(leader));
}

/// A node had seen a higher term, and this counted as if it had voted in it. So the shorter log won
/// (databend#16175).
#[test]
fn observed_term_is_not_a_vote() {
    for (voters, seed) in clusters(1) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let follower = others(&world, leader)[0];
        let seen = Term(world.raft(follower).term().0 + 5);
        let reply = HeartbeatReply { commit: LogIndex(0), incarnation: 1, state: NodeState::default() };
        let message = Message { term: seen, body: Body::HeartbeatReply(reply) };
        world.isolate(follower);
        let clock = world.now;
        world.with_raft(follower, |m| m.handle_message(leader, &message, clock)).unwrap();
        let state = world.with_raft(follower, |raft| raft.poll_hard_state());
        assert_eq!(state, None, "the write is already in flight");
        world.run_for(10 * MS);
        let state = world.node(follower).disk.hard_state;
        assert_eq!((state.term, state.vote), (seen, None));
        world.heal();
        world.run_until_serving(1_000 * MS);
    }
}

/// A quorum lost its unsynced batches in a power cut, and then overwrote what the third node still had as
/// committed (yugabyte#23453, etcd#14143).
#[test]
fn durable_survives_power_cut_of_all_nodes() {
    for (voters, seed) in clusters(50) {
        let (mut world, _) = serving(voters, DURABLE, seed);
        for round in 0..3 {
            let known = world.invariants.committed();
            for node in 1..=voters {
                world.cut_power(NodeId(node));
            }
            (1..=voters).for_each(|node| world.start(NodeId(node)));
            // The invariants check that every leader has all committed batches.
            world.run_until_serving(1_000 * MS);
            assert!(world.invariants.committed() > known, "round {round}");
        }
    }
}

/// The leader's disk hung, but its heartbeats continued. So no node took over, and acknowledgements
/// stalled (hashicorp/raft#503, lavinmq#2151).
#[test]
fn leader_with_hung_disk_commits_and_transfers_leadership() {
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let known = world.invariants.committed();
        world.node_mut(leader).disk_hangs_until = world.now + 10_000 * MS;
        world.run_for(20 * MS);
        assert!(world.invariants.committed() > known + 10, "the other disks are a quorum");
        // The node's health check detects the stall.
        let fails = Health { disk_is_stalled: true, ..Health::default() };
        world.with_raft(leader, |raft| raft.set_health(fails));
        world.run_until(20 * MS, "another node leads", |world| world.leader().is_some_and(|next| next != leader));
        world.run_until_serving(20 * MS);
    }
}

/// The only healthy node does not take over. Each transfer attempt stops the sequencer, so attempts
/// must be rare.
#[test]
fn an_unhealthy_leader_without_a_successor_stays() {
    let (mut world, leader) = serving(3, DURABLE, 3);
    let healthy = others(&world, leader)[0];
    let gone = others(&world, leader)[1];
    world.kill(gone);
    assert!(world.with_raft(healthy, |raft| raft.stop()));
    let lags = Health { engine_lags: true, ..Health::default() };
    world.with_raft(leader, |raft| raft.set_health(lags));
    let known = world.invariants.committed();
    world.run_for(5_000 * MS);
    assert_eq!(world.leader(), Some(leader));
    assert!(world.invariants.committed() > known + 4_500, "a batch a millisecond");
}

/// Two nodes could not reach each other, but both reached a third one. Leadership flapped for six
/// hours (Cloudflare, 2020).
#[test]
fn partial_partition_changes_leader_at_most_once() {
    for (voters, seed) in clusters(sized(6, 30)) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let follower = others(&world, leader)[seed as usize % 2];
        world.cut_link(leader, follower);
        // The link is broken in one direction or in both.
        if seed % 3 != 0 {
            world.cut_link(follower, leader);
        }
        let terms = world.invariants.terms_led();
        world.run_for(5_000 * MS);
        assert!(world.invariants.terms_led() <= terms + 1);
        let known = world.invariants.committed();
        world.run_for(20 * MS);
        assert!(world.invariants.committed() > known);
    }
}

/// Asymmetric partitions: a leader that cannot send, or cannot receive, must not block the other
/// nodes. When the links heal, all nodes must catch up.
#[test]
fn asymmetric_partitions_do_not_block_progress() {
    for (voters, seed) in clusters(10) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let followers = others(&world, leader);
        for follower in &followers {
            match seed % 2 {
                0 => world.cut_link(leader, *follower),
                _ => world.cut_link(*follower, leader),
            }
        }
        let (next, took) = {
            let changed = |world: &mut World| world.leader().is_some_and(|next| next != leader);
            let took = world.run_until(400 * MS, "another node leads", changed);
            (world.leader().unwrap(), took)
        };
        assert!(followers.contains(&next), "after {took} ns");
        world.run_until_serving(100 * MS);

        // Links stall briefly, each in one direction, and never more than a minority of nodes is
        // affected.
        let flaky = &followers[..voters as usize / 2];
        for _ in 0..20 {
            world.heal();
            let node = flaky[world.random.range(0, flaky.len() as u64) as usize];
            for other in 1..=voters {
                match world.random.range(0, 3) {
                    0 => world.cut_link(node, NodeId(other)),
                    1 => world.cut_link(NodeId(other), node),
                    _ => {}
                }
            }
            let stalls = world.random.range(MS, 150 * MS);
            world.run_for(stalls);
        }
        world.heal();
        world.run_until_serving(400 * MS);
        world.run_for(100 * MS);
        let known = world.invariants.committed();
        let nodes = world.nodes.iter();
        assert!(nodes.map(|node| world.committed(node.id)).all(|end| end + 10 > known));
    }
}

/// A replica that was still in state sync counted as up to date (tigerbeetle#2221).
#[test]
fn node_in_state_sync_does_not_count() {
    for (voters, seed) in clusters(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let lost = others(&world, leader)[0];
        let new = NodeId(voters + 1);
        world.kill(lost);
        world.change(MembershipChange::AddLearner(new)).unwrap();
        let mut disk = Disk::new(world.node(lost).disk.first_membership);
        disk.has_data_loss = false;
        world.add_node(new, disk);
        let catching_up = Health { is_catching_up: true, ..Health::default() };
        world.with_raft(new, |raft| raft.set_health(catching_up));
        world.run_for(200 * MS);
        assert!(world.committed(new) > 0, "it replicates the log");
        let replace = MembershipChange::Replace { old: lost, new };
        assert!(world.change(replace).is_err(), "it has not caught up");
        world.with_raft(new, |raft| raft.set_health(Health::default()));
        world.run_for(20 * MS);
        world.change(replace).unwrap();
        world.run_until(200 * MS, "the change is complete", |world| {
            world.nodes.iter().filter(|n| n.process.is_some()).all(|node| {
                let membership = world.raft(node.id).membership();
                !membership.is_joint() && membership.voters.contains(new)
            })
        });
        assert!(!world.raft(leader).membership().is_member(lost));
        // It counts now: the cluster survives the loss of as many nodes as before.
        for gone in &others(&world, leader)[1..=voters as usize / 2] {
            world.kill(*gone);
        }
        world.run_until_serving(1_000 * MS);
    }
}

/// Figure 8 of the Raft paper: why older batches are committed only together with one of the
/// current term. A leader replicates an old batch to a quorum and dies. Then a node whose log has a
/// later term, but not that batch, is allowed to win.
#[test]
fn older_term_batch_on_quorum_is_not_committed() {
    for seed in 0..10 {
        older_term(seed, Mutant::None);
    }
}

#[test]
fn detects_commit_of_older_term_batch() {
    let broken = |seed| std::panic::catch_unwind(|| older_term(seed, Mutant::CommitOfOlderTerm));
    let found = (0..50).find_map(|seed| broken(seed).err());
    let text = found.expect("some seed finds it");
    let text = text.downcast_ref::<String>().expect("a violation's message");
    assert!(text.contains("INVARIANT"), "{text}");
}

fn older_term(seed: u64, mutant: Mutant) {
    let (mut world, first) = serving(5, DURABLE, seed);
    world.mutant = mutant;
    // The first leader sends its last batches to only one other node.
    let second = others(&world, first)[0];
    let rest = others(&world, first)[1..].to_vec();
    rest.iter().for_each(|node| world.cut_link(first, *node));
    world.run_for(20 * MS);
    let old = world.node(first).disk.last();
    world.run_until(MS, "two nodes have the old batch", |world| world.node(second).disk.synced >= old);
    world.kill(first);
    world.kill(second);
    // One of the remaining nodes wins, and is isolated after the first batch of its term.
    let voted = |world: &World, node: NodeId| {
        // A vote that is only stored in advance belongs to a later term than the voter's.
        let has_voted = |other: &&NodeId| {
            let state = world.node(**other).disk.hard_state;
            state.vote == Some(node) && state.term == world.raft(**other).term()
        };
        rest.iter().filter(has_voted).count() == 3
    };
    let elected = |world: &World| rest.iter().copied().find(|node| voted(world, *node));
    world.run_until(1_000 * MS, "three votes", |world| elected(world).is_some());
    let younger = elected(&world).unwrap();
    world.isolate(younger);
    world.run_for(5 * MS);
    world.kill(younger);
    // A node with the old batch leads again. The other two store slowly, so the old batch reaches a
    // quorum before the new one.
    let slow: Vec<_> = rest.into_iter().filter(|node| *node != younger).collect();
    slow.iter().for_each(|node| world.node_mut(*node).write_ns = 4 * MS);
    world.heal();
    world.start(first);
    world.start(second);
    world.run_until(1_000 * MS, "three nodes have the old batch", |world| {
        slow.iter().any(|node| world.node(*node).disk.synced >= old)
    });
    world.run_for(MS / 2);
    // All nodes lose power. The two nodes without the old batch elect the one whose log has the later term.
    for node in 1..=5 {
        world.cut_power(NodeId(node));
        let disk = &mut world.node_mut(NodeId(node)).disk;
        disk.log.truncate(disk.synced as usize);
    }
    world.start(younger);
    slow.iter().for_each(|node| world.start(*node));
    let (leader, _) = world.run_until_serving(2_000 * MS);
    assert_eq!(leader, younger);
}
