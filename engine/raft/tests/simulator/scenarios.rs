//! Failures that other systems had, one test each, with three and with five nodes. The numbers are those of the project's
//! list of stories; docs/simulator.md says which other tests tell them.

use crate::node::{Disk, MS};
use crate::world::{Mutant, World};
use lockstep_raft::message::{Body, HeartbeatReply, NodeState};
use lockstep_raft::{
    AcknowledgePolicy, Health, LogIndex, MembershipChange, Message, NodeId, Role, Term,
};

const DURABLE: AcknowledgePolicy = AcknowledgePolicy::Durable;
const REPLICATED: AcknowledgePolicy = AcknowledgePolicy::Replicated;

fn serving(voters: u64, policy: AcknowledgePolicy, seed: u64) -> (World, NodeId) {
    let mut world = World::new(voters, policy, seed);
    let (leader, _) = world.run_until_serving(1_000 * MS);
    world.run_for(20 * MS);
    (world, leader)
}

/// Groups of three and of five, with different random numbers: the number of voters, and the seed.
fn groups(each: u64) -> impl Iterator<Item = (u64, u64)> {
    (0..each).flat_map(|seed| [3, 5].map(|voters| (voters, seed)))
}

fn others(world: &World, leader: NodeId) -> Vec<NodeId> {
    let ids = world.nodes.iter().map(|node| node.id);
    ids.filter(|id| *id != leader).collect()
}

/// S1. A node came back with a longer log of an older term. The new leader took this length as a confirmation of new
/// orders, and the next failure lost them (aeron#2147).
#[test]
fn s1_a_longer_log_of_an_older_term_confirms_nothing() {
    for (voters, seed) in groups(20) {
        let (mut world, old) = serving(voters, DURABLE, seed);
        // The old leader continues alone, and writes batches that no other node gets.
        world.isolate(old);
        world.run_for(70 * MS);
        let long = world.node(old).disk.last();
        world.kill(old);
        let (leader, _) = world.run_until_serving(1_000 * MS);
        assert!(
            world.node(leader).disk.last() < long,
            "the old log must be longer"
        );
        world.heal();
        world.start(old);
        // The rules check at each commit that a majority has the batch on stable storage, with the same content.
        world.run_for(200 * MS);
        assert!(world.committed(old) + 10 > world.committed(leader));
    }
}

/// S2. A fast follower restarted and applied everything that it had, including uncommitted batches (aeron#1898).
#[test]
fn s2_a_restart_applies_only_what_is_committed() {
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let follower = others(&world, leader)[0];
        // Nothing more is committed: some followers are gone, and the leader's disk hangs.
        for gone in &others(&world, leader)[1..=voters as usize / 2] {
            world.kill(*gone);
        }
        world.node_mut(leader).disk_hangs_until = world.now + 1_000 * MS;
        world.run_for(30 * MS);
        let known = world.rules.committed();
        assert!(world.node(follower).disk.last() > known);
        world.kill(follower);
        world.isolate(follower);
        world.start(follower);
        assert!(world.committed(follower) <= known);
        world.run_for(300 * MS);
        assert!(
            world.committed(follower) <= known,
            "alone it learns nothing"
        );
    }
}

/// S3. A follower whose engine was far behind was elected, and served with a gap (aeron#1923).
#[test]
fn s3_a_node_whose_engine_lags_leaves_the_lead_to_others() {
    let lags = Health {
        engine_lags: true,
        ..Health::default()
    };
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let followers = others(&world, leader);
        let (slow, fit) = followers.split_at(voters as usize / 2);
        for node in slow {
            world.with_member(*node, |member| member.set_health(lags));
        }
        world.run_for(20 * MS);
        world.kill(leader);
        let (next, _) = world.run_until_serving(1_000 * MS);
        assert!(fit.contains(&next));
        // A slow leader is better than none.
        fit.iter().for_each(|node| world.kill(*node));
        world.start(leader);
        world.with_member(leader, |member| member.set_health(lags));
        world.run_until_serving(2_000 * MS);
    }
}

/// S4, S5. A leader counted batches that it had appended but its successor did not have. So the two states differed for
/// ever (aeron#1903, #1739, #1918). Here only committed batches are applied, and these are the same on all nodes.
#[test]
fn s4_s5_what_a_deposed_leader_wrote_leaves_no_trace() {
    for (voters, seed) in groups(20) {
        let (mut world, old) = serving(voters, DURABLE, seed);
        world.isolate(old);
        let sealed_before = world.node(old).disk.last();
        world.run_for(60 * MS);
        assert!(world.node(old).disk.last() > sealed_before);
        world.run_until_serving(1_000 * MS);
        world.heal();
        world.run_for(300 * MS);
        let end = world.rules.committed() as usize - 10;
        let logs: Vec<_> = world.nodes.iter().map(|n| n.disk.log[end].chain).collect();
        assert!(logs.iter().all(|chain| *chain == logs[0]), "{logs:x?}");
    }
}

/// S6. The leader stopped cleanly, and nobody took over for ten seconds (aeron#1472).
#[test]
fn s6_a_leader_that_stops_hands_over_at_once() {
    let mut gaps = Vec::new();
    for (voters, seed) in groups(50) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let begun = world.now;
        world.run_until(50 * MS, "the leader may stop", |world| {
            world.with_member(leader, |member| member.stop())
        });
        world.kill(leader);
        let (next, _) = world.run_until_serving(50 * MS);
        assert_ne!(next, leader);
        gaps.push(world.now - begun);
    }
    gaps.sort_unstable();
    assert!(gaps[50] < 10 * MS, "median {} us", gaps[50] / 1_000);
}

/// S7. A node came back with its old number and an empty log. It crashed at each heartbeat, because this named a commit
/// index that the node did not have (curvine#1715, #1718). Here it catches up first. A node whose vote is lost too does
/// not start at all, because it could vote twice.
#[test]
fn s7_a_node_that_lost_its_log_catches_up_before_it_counts() {
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let emptied = others(&world, leader)[0];
        world.kill(emptied);
        let disk = &mut world.node_mut(emptied).disk;
        *disk = Disk {
            has_data_loss: true,
            hard_state: disk.hard_state,
            ..Disk::new(disk.first_membership)
        };
        world.start(emptied);
        assert_eq!(world.member(emptied).status().role, Role::Recovering);
        world.run_for(200 * MS);
        assert_eq!(world.member(emptied).status().role, Role::Follower);
        assert!(world.committed(emptied) + 10 > world.committed(leader));
    }
}

/// S7 with a folder from a backup: the node has an older vote too. When it has caught up it must not vote a second time in the
/// leader's term.
#[test]
fn s7_a_node_with_an_old_vote_has_voted_for_the_leader_that_fills_it() {
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let restored = others(&world, leader)[0];
        world.kill(restored);
        let disk = &mut world.node_mut(restored).disk;
        *disk = Disk {
            has_data_loss: true,
            ..Disk::new(disk.first_membership)
        };
        world.start(restored);
        world.run_for(200 * MS);
        assert_eq!(world.member(restored).status().role, Role::Follower);
        let state = world.node(restored).disk.hard_state;
        assert_eq!(
            (state.term, state.vote),
            (world.member(leader).term(), Some(leader))
        );
    }
}

/// S7, second part: until it has caught up, such a node must not help another node to lead which lacks confirmed
/// batches.
#[test]
fn s7_a_node_with_data_loss_does_not_vote() {
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, REPLICATED, seed);
        let followers = others(&world, leader);
        let (forgetful, behind) = followers.split_at(voters as usize / 2);
        // Only the leader and the forgetful nodes have the newest batches, and the latter have them only in memory.
        for node in forgetful {
            world.node_mut(*node).disk_hangs_until = world.now + 100 * MS;
        }
        world.run_for(MS);
        behind.iter().for_each(|node| world.kill(*node));
        world.run_for(50 * MS);
        let known = world.rules.committed();
        for node in forgetful {
            world.cut_power(*node);
            let disk = &mut world.node_mut(*node).disk;
            disk.log.truncate(disk.synced as usize);
        }
        world.kill(leader);
        let last = |world: &World, node: &NodeId| world.node(*node).disk.last();
        assert!(followers.iter().all(|node| last(&world, node) < known));
        followers.iter().for_each(|node| world.start(*node));
        world.run_for(1_000 * MS);
        assert_eq!(
            world.leader(),
            None,
            "better no leader than one without orders that were confirmed"
        );
        let role = |world: &World, node: &NodeId| world.member(*node).status().role;
        let are = |world: &World, expected| forgetful.iter().all(|n| role(world, n) == expected);
        assert!(are(&world, Role::Recovering));
        world.start(leader);
        world.run_until_serving(1_000 * MS);
        world.run_for(100 * MS);
        assert!(are(&world, Role::Follower));
    }
}

/// S8. A snapshot replaced a log that held an uncommitted membership, and the node voted according to this membership,
/// which never became valid (openraft#1808). Here a membership is valid only when it is committed.
#[test]
fn s8_an_uncommitted_membership_has_no_force() {
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        world.isolate(leader);
        world
            .change(MembershipChange::RemoveVoter(others(&world, leader)[0]))
            .unwrap();
        world.run_for(5 * MS);
        assert_eq!(
            world.member(leader).membership().voters.len() as u64,
            voters
        );
        world.kill(leader);
        world.run_until_serving(1_000 * MS);
        world.start(leader);
        assert_eq!(
            world.member(leader).membership().voters.len() as u64,
            voters
        );
        world.heal();
        world.run_for(200 * MS);
        assert!(!world.member(leader).membership().is_joint());
        assert_eq!(
            world.member(leader).membership().voters.len() as u64,
            voters
        );
    }
}

/// Story: the end of a change of voters was requested only once in a term, so a leader's second change was never
/// completed.
#[test]
fn a_leader_completes_each_change_of_voters() {
    let (mut world, leader) = serving(5, DURABLE, 1);
    let leaving = others(&world, leader);
    for (gone, node) in leaving[..2].iter().enumerate() {
        world.change(MembershipChange::RemoveVoter(*node)).unwrap();
        world.run_until(100 * MS, "the change is complete", |world| {
            let membership = world.member(leader).membership();
            !membership.is_joint() && membership.voters.len() == 4 - gone
        });
    }
    assert_eq!(world.leader(), Some(leader));
}

/// S9. A node had seen a higher term, and this counted as if it had voted in it. So the shorter log won
/// (databend#16175).
#[test]
fn s9_a_term_that_is_only_seen_is_no_vote() {
    for (voters, seed) in groups(1) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let follower = others(&world, leader)[0];
        let seen = Term(world.member(follower).term().0 + 5);
        let reply = HeartbeatReply {
            commit: LogIndex(0),
            start: 1,
            state: NodeState::default(),
        };
        let message = Message {
            term: seen,
            body: Body::HeartbeatReply(reply),
        };
        world.isolate(follower);
        let clock = world.now;
        world
            .with_member(follower, |m| m.handle_message(leader, &message, clock))
            .unwrap();
        let state = world.with_member(follower, |member| member.poll_hard_state());
        assert_eq!(state, None, "the node writes it by itself");
        world.run_for(10 * MS);
        let state = world.node(follower).disk.hard_state;
        assert_eq!((state.term, state.vote), (seen, None));
        world.heal();
        world.run_until_serving(1_000 * MS);
    }
}

/// S12. A majority lost its unsynced batches in a power cut, and then overwrote what the third node still had as
/// committed (yugabyte#23453, etcd#14143).
#[test]
fn s12_a_power_cut_of_all_nodes_loses_nothing_that_durable_confirmed() {
    for (voters, seed) in groups(50) {
        let (mut world, _) = serving(voters, DURABLE, seed);
        for round in 0..3 {
            let known = world.rules.committed();
            for node in 1..=voters {
                world.cut_power(NodeId(node));
            }
            (1..=voters).for_each(|node| world.start(NodeId(node)));
            // The rules check that every leader has all committed batches.
            world.run_until_serving(1_000 * MS);
            assert!(world.rules.committed() > known, "round {round}");
        }
    }
}

/// S13. The leader's disk hung, but its heartbeats continued. So nobody took over, and confirmations hung
/// (hashicorp/raft#503, lavinmq#2151).
#[test]
fn s13_a_leader_whose_disk_hangs_delays_nobody_and_hands_over() {
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let known = world.rules.committed();
        world.node_mut(leader).disk_hangs_until = world.now + 10_000 * MS;
        world.run_for(20 * MS);
        assert!(
            world.rules.committed() > known + 10,
            "the other disks are a majority"
        );
        // The node notices this and reports it.
        let fails = Health {
            disk_fails: true,
            ..Health::default()
        };
        world.with_member(leader, |member| member.set_health(fails));
        world.run_until(20 * MS, "another node leads", |world| {
            world.leader().is_some_and(|next| next != leader)
        });
        world.run_until_serving(20 * MS);
    }
}

/// The only fit node does not take over. Each attempt stops the sequencer, so there must be few of them.
#[test]
fn an_unhealthy_leader_without_a_successor_stays() {
    let (mut world, leader) = serving(3, DURABLE, 3);
    let (fit, gone) = (others(&world, leader)[0], others(&world, leader)[1]);
    world.kill(gone);
    assert!(world.with_member(fit, |member| member.stop()));
    let lags = Health {
        engine_lags: true,
        ..Health::default()
    };
    world.with_member(leader, |member| member.set_health(lags));
    let known = world.rules.committed();
    world.run_for(5_000 * MS);
    assert_eq!(world.leader(), Some(leader));
    assert!(
        world.rules.committed() > known + 4_500,
        "a batch a millisecond"
    );
}

/// S14. Two nodes could not reach each other, but both reached a third one. Leaders changed for six hours (Cloudflare,
/// 2020).
#[test]
fn s14_a_broken_link_between_two_nodes_changes_the_leader_once_at_most() {
    for (voters, seed) in groups(30) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let follower = others(&world, leader)[seed as usize % 2];
        world.cut_link(leader, follower);
        // The link is broken in one direction or in both.
        if seed % 3 != 0 {
            world.cut_link(follower, leader);
        }
        let terms = world.rules.terms_led();
        world.run_for(5_000 * MS);
        assert!(world.rules.terms_led() <= terms + 1);
        let known = world.rules.committed();
        world.run_for(20 * MS);
        assert!(world.rules.committed() > known);
    }
}

/// Links stalled, broke and healed in one direction. A leader that nobody hears, or that hears nobody, must not keep the
/// others from going on; and each time that a link heals, all of them must.
#[test]
fn links_that_break_in_one_direction_keep_nobody_from_going_on() {
    for (voters, seed) in groups(10) {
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

        // Links stall for moments, each in one direction, and never more than a minority of nodes is affected.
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
        let known = world.rules.committed();
        let nodes = world.nodes.iter();
        assert!(
            nodes
                .map(|node| world.committed(node.id))
                .all(|end| end + 10 > known)
        );
    }
}

/// S16. A replica that was still getting its data counted as if it had it already (tigerbeetle#2221).
#[test]
fn s16_a_node_in_state_sync_does_not_count() {
    for (voters, seed) in groups(20) {
        let (mut world, leader) = serving(voters, DURABLE, seed);
        let lost = others(&world, leader)[0];
        let new = NodeId(voters + 1);
        world.kill(lost);
        world.change(MembershipChange::AddLearner(new)).unwrap();
        let mut disk = Disk::new(world.node(lost).disk.first_membership);
        disk.has_data_loss = false;
        world.add_node(new, disk);
        let filling = Health {
            is_catching_up: true,
            ..Health::default()
        };
        world.with_member(new, |member| member.set_health(filling));
        world.run_for(200 * MS);
        assert!(world.committed(new) > 0, "it gets the log");
        let replace = MembershipChange::Replace { old: lost, new };
        assert!(world.change(replace).is_err(), "it is not filled");
        world.with_member(new, |member| member.set_health(Health::default()));
        world.run_for(20 * MS);
        world.change(replace).unwrap();
        world.run_until(200 * MS, "the change is complete", |world| {
            world
                .nodes
                .iter()
                .filter(|n| n.process.is_some())
                .all(|node| {
                    let membership = world.member(node.id).membership();
                    !membership.is_joint() && membership.voters.contains(new)
                })
        });
        assert!(!world.member(leader).membership().is_member(lost));
        // It counts now: the group survives the loss of as many nodes as before.
        for gone in &others(&world, leader)[1..=voters as usize / 2] {
            world.kill(*gone);
        }
        world.run_until_serving(1_000 * MS);
    }
}

/// This is why Raft commits older batches only together with one of the present term. A leader brings an old batch to a
/// majority and dies. Then a node whose log has a later term, but not that batch, is allowed to win.
#[test]
fn an_older_batch_at_a_majority_is_not_yet_committed() {
    for seed in 0..10 {
        older_term(seed, Mutant::None);
    }
}

#[test]
fn a_leader_that_commits_it_is_found() {
    let broken = |seed| std::panic::catch_unwind(|| older_term(seed, Mutant::CommitOfOlderTerm));
    let found = (0..50).find_map(|seed| broken(seed).err());
    let text = found.expect("some seed finds it");
    let text = text.downcast_ref::<String>().expect("a rule's text");
    assert!(text.contains("RULE"), "{text}");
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
    world.run_until(MS, "two nodes have the old batch", |world| {
        world.node(second).disk.synced >= old
    });
    world.kill(first);
    world.kill(second);
    // One of the others wins, and is cut off after the first batch of its term.
    let voted = |world: &World, node: NodeId| {
        // A vote that is only stored in advance belongs to a later term than the voter's.
        let has_voted = |other: &&NodeId| {
            let state = world.node(**other).disk.hard_state;
            state.vote == Some(node) && state.term == world.member(**other).term()
        };
        rest.iter().filter(has_voted).count() == 3
    };
    let elected = |world: &World| rest.iter().copied().find(|node| voted(world, *node));
    world.run_until(1_000 * MS, "three votes", |world| elected(world).is_some());
    let younger = elected(&world).unwrap();
    world.isolate(younger);
    world.run_for(5 * MS);
    world.kill(younger);
    // A node with the old batch leads again. The other two store slowly, so the old batch reaches a majority before the
    // new one.
    let slow: Vec<_> = rest.into_iter().filter(|node| *node != younger).collect();
    slow.iter()
        .for_each(|node| world.node_mut(*node).write_ns = 4 * MS);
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
