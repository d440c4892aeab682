//! A fault of one disk loses no acknowledged order, and a power loss on all nodes needs no operator.

use crate::support::client::Client;
use crate::support::disks::{HEADER, RECORDS, first_segment, lose_power_and_damage, newest_batches};
use crate::support::harness::{Cluster, Node};
use crate::support::leadership::switch_to;
use crate::support::loss::{LONG, trading};
use crate::support::recovery::{ACCEPT_ANY_LOSS, restored};
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{MemberView, NodeRole, Outcome};
use lockstep_config::{AcknowledgementPolicy, AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_test_support::sized;
use std::assert_matches;
use std::time::Duration;

/// Where a bit flips: in the last byte of the log, or where the next batch would begin.
const LAST_BATCH: usize = 0;
const AFTER_THE_LOG: usize = 1;

fn lose_power_and_flip(node: &mut Node, place: usize) {
    node.lose_power();
    let journal = node.disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let mut bytes = journal.get(&segment_name(0)).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[if place == LAST_BATCH { last } else { (last + 1).next_multiple_of(64) }] ^= 1;
    journal.put(&segment_name(0), &bytes);
}

fn has_problem(cluster: &mut Cluster, at: usize, name: &str) -> bool {
    let problems = &cluster.view(at).members[at].problems;
    problems.iter().any(|problem| problem == name)
}

/// Asserts that no leader is elected and that the node reports the reason, even after a restart.
#[track_caller]
fn assert_waits(cluster: &mut Cluster, at: usize, problem: &str) {
    for _ in 0..2 {
        cluster.nodes[at].start();
        cluster.run_for(LONG);
        assert_eq!(cluster.view(at).leader, None, "elected without an acknowledged order");
        assert!(has_problem(cluster, at, problem));
        cluster.stop(at);
    }
    cluster.nodes[at].start();
}

/// The clients resume at their last sequence numbers, so this fails if a message was lost.
#[track_caller]
fn assert_resumes(cluster: &mut Cluster, clients: [Client; 2], trades: u32) {
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, trades);
    cluster.await_convergence();
    cluster.run_for(Duration::from_millis(300));
    for at in 0..cluster.nodes.len() {
        if cluster.nodes[at].running.is_some() {
            assert_ne!(cluster.view(at).role, NodeRole::Recovering);
        }
    }
}

/// Regression: one node was down for maintenance, and the other two lost power. A bit had flipped in the follower's
/// last batch. Recovery truncated it as a torn write, the follower voted, and the last trade was lost although the
/// leader's disk had it.
#[test]
fn a_node_that_truncated_its_tail_votes_only_when_all_voters_are_present() {
    let (mut cluster, mut clients, [leader, damaged, behind]) = trading(Cluster::new());
    cluster.stop(behind);
    cluster.trade(&mut clients, 2);
    cluster.nodes[leader].lose_power();
    lose_power_and_flip(&mut cluster.nodes[damaged], LAST_BATCH);
    cluster.nodes[behind].start();
    assert_waits(&mut cluster, damaged, MemberView::TRUNCATED_TAIL);
    cluster.nodes[leader].start();
    assert_resumes(&mut cluster, clients, 3);
}

/// Regression: a follower's volume was rolled back to a snapshot taken while it ran. Its peers had stored only its last
/// start, which was the same. It voted, and 101 of 206 acknowledged trades were lost.
#[test]
fn a_node_that_is_behind_its_acknowledgements_does_not_vote() {
    let (mut cluster, mut clients, [leader, rolled_back, witness]) = trading(Cluster::new());
    cluster.run_for(LONG);
    let snapshot = cluster.nodes[rolled_back].disk.copy();
    cluster.trade(&mut clients, 2);
    cluster.run_for(LONG);
    cluster.nodes[witness].lose_power();
    cluster.trade(&mut clients, 3);
    cluster.nodes[leader].lose_power();
    cluster.nodes[rolled_back].lose_power();
    cluster.nodes[rolled_back].disk = snapshot;
    cluster.nodes[witness].start();
    assert_waits(&mut cluster, rolled_back, MemberView::DATA_LOSS);
    cluster.nodes[leader].start();
    assert_resumes(&mut cluster, clients, 4);
}

#[test]
fn a_power_loss_with_damaged_tails_and_new_device_numbers_loses_nothing_and_suspends_only_for_a_quorum() {
    for torn in 1..=3 {
        let (mut cluster, clients, nodes) = trading(Cluster::new());
        cluster.run_for(LONG);
        for (count, at) in nodes.into_iter().enumerate() {
            if count < torn {
                lose_power_and_flip(&mut cluster.nodes[at], AFTER_THE_LOG)
            } else {
                cluster.nodes[at].lose_power()
            }
            cluster.nodes[at].disk.renumber_device();
        }
        cluster.nodes[nodes[0]].start();
        assert!(has_problem(&mut cluster, nodes[0], MemberView::TRUNCATED_TAIL));
        nodes[1..].iter().for_each(|at| cluster.nodes[*at].start());
        let leader = cluster.await_leader();
        assert_eq!(cluster.view(leader).suspended, torn > 1);
        assert_resumes(&mut cluster, clients, 2);
    }
}

#[test]
fn accepting_loss_recovers_without_lost_voter() {
    let (mut cluster, _, [lost, torn, other]) = trading(Cluster::new());
    cluster.nodes[lost].lose_power();
    cluster.nodes[other].lose_power();
    lose_power_and_flip(&mut cluster.nodes[torn], AFTER_THE_LOG);
    cluster.nodes[torn].start();
    cluster.nodes[other].start();
    cluster.run_for(LONG);
    assert_eq!(cluster.view(torn).leader, None);
    let accepts = |at| matches!(cluster.command(at, ACCEPT_ANY_LOSS), Outcome::Ok(_));
    assert!([torn, other].into_iter().any(accepts));
    cluster.await_leader();
}

/// Regression: `cluster recover` lifted all restrictions at once. The two short logs elected one of themselves, and the
/// intact node had to exit with its acknowledged orders.
#[test]
fn a_quorum_with_data_loss_continues_from_the_longest_log() {
    let all = (0..3).flat_map(|at| [(at, false), (at, true)]).collect();
    for (longest, is_interrupted) in sized(vec![(0, true), (1, false), (2, true)], all) {
        let (mut cluster, mut clients, _) = trading(Cluster::new());
        cluster.run_for(LONG);
        let short = [1, 2].map(|after| (longest + after) % 3);
        let backups = short.map(|at| restored(&cluster.nodes[at].disk));
        cluster.trade(&mut clients, 2);
        cluster.await_convergence();
        cluster.run_for(LONG);
        let committed = cluster.view(longest).committed;
        for (at, backup) in short.into_iter().zip(backups) {
            cluster.nodes[at].lose_power();
            cluster.nodes[at].disk = backup;
        }
        // A leader that is still in office would repair them.
        cluster.run_for(LONG);
        cluster.nodes[longest].hanging_worker = is_interrupted.then_some("hard-state");
        short.iter().for_each(|at| cluster.nodes[*at].start());
        if is_interrupted {
            // It cannot store its vote, so the others have every chance to win, also after an operator's command and a
            // restart.
            cluster.run_for(LONG);
            assert!(short.into_iter().all(|at| has_problem(&mut cluster, at, MemberView::DATA_LOSS)));
            let accepted = cluster.command(longest, ACCEPT_ANY_LOSS);
            assert_matches!(accepted, Outcome::Ok(_));
            for _ in 0..2 {
                cluster.run_for(LONG);
                assert_eq!(cluster.leader(), None, "longest: {longest}");
                for at in short {
                    cluster.nodes[at].running = None;
                    cluster.nodes[at].start();
                }
            }
            cluster.nodes[longest].hanging_worker = None;
        }
        assert_eq!(cluster.await_leader(), longest);
        assert!(cluster.nodes[longest].status().unwrap().suspension.is_suspended());
        // A node that exits fails the test.
        cluster.run_for(LONG);
        cluster.await_convergence();
        for at in 0..3 {
            let view = cluster.view(at);
            assert!(view.committed > committed && view.role != NodeRole::Recovering);
        }
    }
}

/// The log buffer survives a process kill and still holds the unsynced acknowledgements, so no data
/// is lost.
#[test]
fn a_kill_with_unsynced_acknowledgements_restricts_no_vote() {
    let replicated = Cluster::with(|config| config.acknowledge.policy = AcknowledgementPolicy::Replicated);
    let (mut cluster, mut clients, [leader, slow, _]) = trading(replicated);
    cluster.run_for(LONG);
    cluster.nodes[slow].hanging = Some(AgentName::Journal);
    cluster.trade(&mut clients, 2);
    cluster.run_for(LONG);
    cluster.nodes[leader].running = None;
    cluster.nodes[slow].running = None;
    cluster.nodes[slow].hanging = None;
    cluster.nodes[slow].start();
    assert_resumes(&mut cluster, clients, 3);
}

/// Longer than a starting node waits for peers that it can do without.
const LATE: Duration = Duration::from_secs(5);

/// Regression: all nodes lost power, and a quorum had a flipped bit. Each took it for a torn write, and truncated its
/// log there. No leader was elected, and `cluster recover` left 29 of 60 acknowledged orders, although every batch had
/// an intact copy.
#[test]
fn nodes_that_are_damaged_after_a_power_loss_need_one_copy_of_each_batch() {
    for damage in [
        [Some((1, RECORDS)), Some((2, HEADER)), Some((3, RECORDS))],
        [Some((2, HEADER)), Some((2, RECORDS)), None],
        [Some((0, HEADER)), Some((0, RECORDS)), None],
        [Some((0, RECORDS)), Some((0, HEADER)), Some((1, HEADER))],
    ] {
        let (mut cluster, mut clients, _) = trading(Cluster::new());
        (2..=4).for_each(|trades| cluster.trade(&mut clients, trades));
        cluster.run_for(LONG);
        for (node, damage) in cluster.nodes.iter_mut().zip(damage) {
            match damage {
                Some((later, offset)) => lose_power_and_damage(node, later, offset),
                None => node.lose_power(),
            }
        }
        (0..2).for_each(|at| cluster.nodes[at].start());
        cluster.run_for(LATE);
        cluster.nodes[2].start();
        assert_resumes(&mut cluster, clients, 5);
    }
}

/// Has the leader seal two batches, of which the second does not show that the first is committed.
fn send_two_pipelined_orders(cluster: &mut Cluster, [buyer, seller]: &mut [Client; 2], leader: usize) {
    cluster.nodes.iter_mut().for_each(|node| node.hanging = Some(AgentName::Journal));
    for (client, side) in [(buyer, b'B'), (seller, b'S')] {
        client.order(2, side);
        client.poll();
        cluster.run_for(Duration::from_millis(5));
    }
    cluster.nodes.iter_mut().for_each(|node| node.hanging = None);
    cluster.run_for(Duration::from_millis(10));
    let batches = newest_batches(&cluster.nodes[leader]);
    assert!(batches[0].commit_index < batches[1].index, "{batches:?}");
}

/// Nothing on any disk shows that the last two batches are committed, and each has one intact copy.
#[test]
fn batches_acknowledged_just_before_a_power_loss_are_kept_until_their_quorum_is_asked() {
    let (mut cluster, mut clients, [leader, follower, behind]) = trading(Cluster::new());
    cluster.stop(behind);
    send_two_pipelined_orders(&mut cluster, &mut clients, leader);
    assert_eq!(clients[1].poll().last(), Some(&b'E'), "the trade is acknowledged");
    lose_power_and_damage(&mut cluster.nodes[leader], 1, RECORDS);
    lose_power_and_damage(&mut cluster.nodes[follower], 0, RECORDS);
    let damaged = first_segment(&cluster.nodes[leader]);
    [leader, behind].into_iter().for_each(|at| cluster.nodes[at].start());
    cluster.run_for(LATE);
    assert!(first_segment(&cluster.nodes[leader]) == damaged, "the log was truncated");
    cluster.nodes[follower].start();
    assert_resumes(&mut cluster, clients, 3);
}

#[test]
fn a_torn_write_with_an_intact_batch_after_it_needs_no_operator() {
    let (mut cluster, mut clients, [leader, first, second]) = trading(Cluster::new());
    [first, second].into_iter().for_each(|at| lose_power_and_flip(&mut cluster.nodes[at], AFTER_THE_LOG));
    send_two_pipelined_orders(&mut cluster, &mut clients, leader);
    lose_power_and_damage(&mut cluster.nodes[leader], 1, HEADER);
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_resumes(&mut cluster, clients, 2);
}

/// Without an intact copy, a node keeps the batches after the damage. If there are none, the cluster suspends trading.
#[test]
fn a_committed_batch_that_is_damaged_on_every_disk_stops_trading() {
    for later in [0, 2] {
        let (mut cluster, mut clients, nodes) = trading(Cluster::new());
        (2..=3).for_each(|trades| cluster.trade(&mut clients, trades));
        cluster.run_for(LONG);
        cluster.nodes.iter_mut().for_each(|node| lose_power_and_damage(node, later, HEADER));
        let damaged = cluster.nodes.iter().map(first_segment).collect::<Vec<_>>();
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.run_for(LATE);
        assert_eq!(cluster.leader().is_some(), later == 0);
        for at in nodes {
            match later {
                0 => assert!(cluster.nodes[at].status().unwrap().suspension.is_suspended()),
                _ => assert!(first_segment(&cluster.nodes[at]) == damaged[at], "the log was truncated"),
            }
        }
    }
}

/// Regression: after a site switch, the sole voter's log was damaged in a power loss. It truncated acknowledged batches
/// that its standbys had. Then it either replaced them, or waited for a forced promotion.
#[test]
fn a_sole_voter_waits_for_a_standby_and_repairs_its_log() {
    for later in [0, 1] {
        let mut venue = Venue::with_standby();
        let leader = venue.cluster.leader().unwrap();
        let moved = venue.cluster.command(leader, switch_to(4));
        assert_matches!(moved, Outcome::Ok(_));
        venue.await_standby();
        venue.log_in_at(STANDBY);
        venue.cluster.run_for(LONG);
        venue.trade();
        let cluster = &mut venue.cluster;
        cluster.await_convergence();
        cluster.run_for(Duration::from_millis(10));
        cluster.nodes[..STANDBY].iter_mut().for_each(Node::lose_power);
        lose_power_and_damage(&mut cluster.nodes[STANDBY], later, RECORDS);
        cluster.nodes[STANDBY].start();
        cluster.run_for(LATE);
        assert_eq!(cluster.leader(), None);
        cluster.nodes[0].start();
        assert_resumes(cluster, venue.clients, venue.trades + 1);
    }
}

/// Regression: the only node truncated its damaged last batch, although the continuous backup had it.
#[test]
fn the_last_batch_is_restored_from_the_continuous_backup() {
    let mut cluster = Cluster::of(&[1], |config| config.archive.continuous = true);
    (cluster.nodes[0].running, cluster.nodes[0].archive) = (None, Some(MemoryStorage::new()));
    cluster.nodes[0].start();
    let (mut cluster, clients, _) = trading(cluster);
    cluster.run_for(LONG);
    let last = newest_batches(&cluster.nodes[0])[0];
    lose_power_and_damage(&mut cluster.nodes[0], 0, HEADER);
    cluster.nodes[0].start();
    assert_resumes(&mut cluster, clients, 2);
    assert!(newest_batches(&cluster.nodes[0]).contains(&last));
}
