//! The rule for possible data loss (decision 0126): after a power loss and a disk fault, a venue either has every
//! acknowledged order, or it is suspended on a new timeline.

use crate::support::client::Client;
use crate::support::disks::{
    HEADER, RECORDS, drop_writes, has_in, journal, last_batch, lose_power_and_damage, lose_power_and_streams,
    newest_batches, tear_before_last_batch,
};
use crate::support::harness::{Cluster, Node};
use crate::support::leadership::switch_to;
use crate::support::loss::{LONG, Trading, outcome, trading, trading_after};
use crate::support::recovery::ACCEPT_ANY_LOSS;
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::Outcome;
use lockstep_config::AgentName;
use lockstep_journal::directory::{HardState, HardStateFile, read_meta};
use lockstep_journal::recovery::cut_at;
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{LogPosition, LogTail};
use lockstep_runtime::fatal::ExitCode;
use std::assert_matches;
use std::cmp::Ordering;
use std::ops::Range;
use std::time::Duration;

/// Shorter than the default of `cluster.peer_wait`.
const IN_TIME: Duration = Duration::from_secs(5);

/// Drops the last batch of a node that had not yet stored that it was synced.
fn drop_last_second(node: &Node) {
    drop_writes(node, 1);
    let journal = journal(node);
    let without_witness = |state| HardState { acknowledged: Default::default(), ..state };
    HardStateFile::update(&journal, &read_meta(&journal).unwrap(), without_witness).unwrap();
}

/// A cluster of one node, which has a continuous backup if `has_backup`. Returns its last batch too.
fn sole_copy(has_backup: bool) -> (Cluster, Vec<u8>) {
    let mut cluster = Cluster::of(&[1], |config| config.archive.continuous = has_backup);
    cluster.nodes[0].running = None;
    cluster.nodes[0].archive = has_backup.then(MemoryStorage::new);
    cluster.nodes[0].start();
    let (mut cluster, _connected_clients, _) = trading(cluster);
    cluster.run_for(LONG);
    let last = last_batch(&cluster.nodes[0]);
    (cluster, last)
}

/// Regression: on a promoted standby, one flipped bit let a cancelled order trade, and an emptied segment lost all
/// orders.
#[test]
fn a_sole_copy_that_may_have_lost_its_end_is_suspended() {
    let flipped_bit: fn(&mut Node) = |node| lose_power_and_damage(node, 0, RECORDS);
    let emptied_segment: fn(&mut Node) = |node| journal(node).put(&segment_name(0), &[]);
    for (damage, is_cut) in [(flipped_bit, true), (emptied_segment, false)] {
        let (mut cluster, last) = sole_copy(false);
        lose_power_and_streams(&mut cluster.nodes[0]);
        damage(&mut cluster.nodes[0]);
        cluster.nodes[0].start();
        assert_eq!(outcome(&mut cluster, &last), (Trading::Suspended, false));
        assert_eq!(has_in(&cluster.nodes[0], ".cut", &last[..RECORDS]), is_cut);

        // The evidence is used up.
        cluster.resume_trading();
        cluster.run_for(LONG);
        cluster.nodes[0].lose_power();
        cluster.nodes[0].start();
        assert_eq!(outcome(&mut cluster, &last).0, Trading::Continues);
    }
}

#[test]
fn the_backup_of_one_voter_restores_what_all_three_disks_have_lost() {
    let flipped_bit: fn(&mut Node) = |node| lose_power_and_damage(node, 0, HEADER);
    let dropped_write: fn(&mut Node) = |node| drop_last_second(node);
    for damage in [flipped_bit, dropped_write] {
        let mut cluster = Cluster::with(|config| config.archive.continuous = true);
        cluster.nodes[2].running = None;
        cluster.nodes[2].archive = Some(MemoryStorage::new());
        cluster.nodes[2].start();
        let (mut cluster, _connected_clients, _) = trading(cluster);
        cluster.run_for(LONG);
        let last = last_batch(&cluster.nodes[2]);
        cluster.nodes.iter_mut().for_each(lose_power_and_streams);
        cluster.nodes.iter_mut().for_each(damage);
        assert!(!cluster.nodes.iter().any(|node| has_in(node, ".segment", &last)));
        cluster.nodes[..2].iter_mut().for_each(Node::start);
        cluster.run_for(IN_TIME);
        cluster.nodes[2].start();
        let (_, has_batch) = outcome(&mut cluster, &last);
        assert!(has_batch);
    }
}

#[test]
fn the_stream_files_of_a_sole_voter_expose_a_dropped_write() {
    let (mut cluster, last) = sole_copy(false);
    cluster.nodes[0].lose_power();
    drop_last_second(&cluster.nodes[0]);
    cluster.nodes[0].start();
    assert_eq!(outcome(&mut cluster, &last), (Trading::Suspended, false));
}

/// Regression: a log that ended in zeros was trusted, and eight orders were lost that the backup had. The backup is
/// asynchronous, so it cannot show that nothing else was dropped.
#[test]
fn the_backup_is_asked_after_every_power_loss() {
    let flipped_bit: fn(&mut Node) = |node| lose_power_and_damage(node, 0, HEADER);
    let dropped_write: fn(&mut Node) = |node| drop_last_second(node);
    let nothing: fn(&mut Node) = |_| ();
    for (damage, trading) in
        [(dropped_write, Trading::Suspended), (flipped_bit, Trading::Continues), (nothing, Trading::Continues)]
    {
        let (mut cluster, last) = sole_copy(true);
        lose_power_and_streams(&mut cluster.nodes[0]);
        damage(&mut cluster.nodes[0]);
        cluster.nodes[0].start();
        assert_eq!(outcome(&mut cluster, &last), (trading, true));
    }
}

/// After a site switch, node 4 is the sole voter. Standby 1 has missed its last batch, which is returned. All hosts
/// have lost power.
fn sole_voter_with_a_lagging_standby() -> (Cluster, Vec<u8>) {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    assert_matches!(venue.cluster.command(leader, switch_to(4)), Outcome::Ok(_));
    venue.await_standby();
    venue.log_in_at(STANDBY);
    venue.cluster.run_for(LONG);
    venue.cluster.nodes[0].lose_power();
    venue.trade();
    let mut cluster = venue.cluster;
    cluster.run_for(LONG);
    let last = last_batch(&cluster.nodes[STANDBY]);
    cluster.nodes.iter_mut().for_each(lose_power_and_streams);
    (cluster, last)
}

/// Regression: the voter believed the first standby, truncated its damaged batch, and the other two overwrote their
/// copies.
#[test]
fn a_sole_voter_asks_all_its_standbys() {
    let (mut cluster, last) = sole_voter_with_a_lagging_standby();
    lose_power_and_damage(&mut cluster.nodes[STANDBY], 0, RECORDS);
    [0, STANDBY].into_iter().for_each(|at| cluster.nodes[at].start());
    cluster.run_for(IN_TIME);
    [1, 2].into_iter().for_each(|at| cluster.nodes[at].start());
    assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, true));
}

/// Regression: it stopped although its connected standbys had the missing write.
#[test]
fn a_sole_voter_fetches_dropped_writes_from_a_standby() {
    let (mut cluster, last) = sole_voter_with_a_lagging_standby();
    drop_last_second(&cluster.nodes[STANDBY]);
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_eq!(outcome(&mut cluster, &last), (Trading::Suspended, true));
}

/// Regression: after a torn write it waited for ever.
#[test]
fn a_sole_voter_waits_for_its_standbys_only_for_a_while() {
    for is_damaged in [true, false] {
        let (mut cluster, last) = sole_voter_with_a_lagging_standby();
        if is_damaged {
            lose_power_and_damage(&mut cluster.nodes[STANDBY], 0, RECORDS);
        }
        cluster.nodes[STANDBY].start();
        let trading = if is_damaged { Trading::Suspended } else { Trading::Continues };
        assert_eq!(outcome(&mut cluster, &last), (trading, !is_damaged));
    }
}

/// Regression: a standby truncated a torn write with the only copy of the last batch, as soon as the voter could not
/// repair it. The other standby, which had the batches before that one, booted a moment later.
#[test]
fn a_standby_keeps_intact_batches_until_its_other_peers_have_booted() {
    for does_other_boot in [true, false] {
        let mut cluster = Cluster::of(&[1, 2, 3], |config| config.cluster.standbys = vec![2, 3]);
        let mut clients = cluster.log_in(Default::default());
        cluster.run_for(LONG);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("hard-state"));
        let before = newest_batches(&cluster.nodes[0]).len();
        (1..4).for_each(|number| cluster.trade(&mut clients, number));
        cluster.await_convergence();
        cluster.nodes.iter_mut().for_each(lose_power_and_streams);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = None);
        let [voter, torn, other] = &cluster.nodes[..] else { unreachable!() };
        let last = last_batch(torn);
        let count = newest_batches(voter).len() - before;
        drop_writes(voter, count);
        tear_before_last_batch(torn, count - 1);
        drop_writes(other, 1);

        cluster.nodes[..2].iter_mut().for_each(Node::start);
        cluster.run_for(IN_TIME);
        if does_other_boot {
            cluster.nodes[2].start();
        }
        assert_eq!(outcome(&mut cluster, &last).1, does_other_boot);
        assert!(cluster.nodes[1].running.is_some(), "the standby still waits");
        assert_eq!(has_in(&cluster.nodes[1], ".cut", &last), !does_other_boot);
    }
}

/// Regression: a voter takes a batch that is not known to be committed only when its wait for the absent standby ends.
/// The standby that had offered the batch restarted at that moment, and the voter gave the batch up.
#[test]
fn a_voter_waits_longer_for_a_standby_that_has_responded() {
    for does_return in [true, false] {
        let mut cluster = Cluster::of(&[1, 2, 3], |config| config.cluster.standbys = vec![2, 3]);
        let mut clients = cluster.log_in(Default::default());
        cluster.run_for(LONG);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("hard-state"));
        cluster.trade(&mut clients, 1);
        cluster.await_convergence();
        cluster.nodes.iter_mut().for_each(lose_power_and_streams);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = None);
        let last = last_batch(&cluster.nodes[1]);
        drop_writes(&cluster.nodes[0], 1);

        cluster.nodes[..2].iter_mut().for_each(Node::start);
        cluster.run_for(IN_TIME);
        assert!(!has_in(&cluster.nodes[0], ".segment", &last));
        cluster.nodes[1].running.take().expect("the standby has started");
        cluster.run_for(2 * IN_TIME);
        if does_return {
            cluster.nodes[1].start();
        }
        assert_eq!(outcome(&mut cluster, &last).1, does_return);
    }
}

/// Node 1 is the sole voter. Its standby's last batch is returned, with its position. The standby does not know that
/// this batch is committed, and has missed at least two more. Both hosts have lost power.
fn sole_voter_ahead_of_its_standby() -> (Cluster, Vec<u8>, LogPosition) {
    let mut cluster = Cluster::of(&[1, 2], |config| config.cluster.standbys = vec![2]);
    let mut clients = cluster.log_in(Default::default());
    cluster.await_convergence();
    cluster.nodes[1].hanging_worker = Some("hard-state");
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    lose_power_and_streams(&mut cluster.nodes[1]);
    cluster.nodes[1].hanging_worker = None;
    (2..5).for_each(|number| cluster.trade(&mut clients, number));
    lose_power_and_streams(&mut cluster.nodes[0]);
    let last = last_batch(&cluster.nodes[1]);
    let position = newest_batches(&cluster.nodes[1])[0].position;
    (cluster, last, position)
}

/// What `journal repair --cut-at` does.
fn cut(node: &mut Node, position: LogPosition) {
    node.repairing = None;
    let journal = journal(node);
    cut_at(&journal, &read_meta(&journal).unwrap(), &LogTail::EMPTY, position, 0).unwrap();
}

/// Regression: the standby had only the first of the damaged batches, so the repair failed, and the operator cut the
/// log. The next start did not ask the standby, and gave that batch up as soon as the standby was disconnected.
#[test]
fn after_a_cut_at_damage_a_voter_fetches_what_its_standby_has() {
    for has_standby in [true, false] {
        let (mut cluster, last, position) = sole_voter_ahead_of_its_standby();
        let batches = newest_batches(&cluster.nodes[0]);
        let later = batches.iter().position(|batch| batch.position == position).unwrap();
        lose_power_and_damage(&mut cluster.nodes[0], later - 1, RECORDS);
        lose_power_and_damage(&mut cluster.nodes[0], 0, RECORDS);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.run_for(3 * IN_TIME);
        assert!(cluster.nodes[0].repairing.is_some());

        cluster.nodes[1].lose_power();
        cut(&mut cluster.nodes[0], position);
        cluster.nodes[0].start();
        cluster.run_for(IN_TIME);
        if has_standby {
            cluster.nodes[1].start();
        }
        assert_eq!(outcome(&mut cluster, &last), (Trading::Suspended, has_standby));
    }
}

/// A repeated cut finds no intact batch any more.
#[test]
fn a_start_does_not_undo_a_cut_of_intact_batches() {
    for cuts in [1, 2] {
        let (mut cluster, last, position) = sole_voter_ahead_of_its_standby();
        (0..cuts).for_each(|_| cut(&mut cluster.nodes[0], position));
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.run_for(IN_TIME);
        assert!(cluster.nodes[0].running.is_some());
        assert!(!has_in(&cluster.nodes[0], ".segment", &last), "after {cuts} cuts");
    }
}

/// Two nodes acknowledge `orders` orders while the third is down. Then the power fails, and the follower's disk has
/// dropped their writes. `has_stored_commit` tells for the leader and the follower whether they had the time to store
/// the other's commit position. Returns the last batch, and the leader, the follower and the third node.
fn lose_a_followers_writes(orders: u32, has_stored_commit: [bool; 2]) -> (Cluster, Vec<u8>, [usize; 3]) {
    let (mut cluster, [mut buyer, _], nodes @ [leader, follower, behind]): (_, [Client; 2], _) =
        trading(Cluster::new());
    cluster.run_for(LONG);
    cluster.stop(behind);
    for (at, has_stored) in [leader, follower].into_iter().zip(has_stored_commit) {
        cluster.nodes[at].hanging_worker = (!has_stored).then_some("hard-state");
    }
    let before = newest_batches(&cluster.nodes[leader]).len();
    for number in 2..2 + orders {
        buyer.order(number, b'B');
        cluster.run("an acknowledgement", |_| {
            buyer.poll().iter().filter(|kind| **kind == b'A').count() == number as usize
        });
    }
    cluster.run_for(LONG);
    let last = last_batch(&cluster.nodes[leader]);
    for node in &mut cluster.nodes {
        lose_power_and_streams(node);
        node.hanging_worker = None;
        node.may_exit = true;
    }
    drop_writes(&cluster.nodes[follower], newest_batches(&cluster.nodes[leader]).len() - before);
    (cluster, last, nodes)
}

/// Regression: the two short logs elected a leader, and the third node overwrote the only copy of an order. Later a
/// restart during the wait ended it, because the new log buffer seemed to prove the end of the log.
#[test]
fn after_a_power_loss_the_voters_wait_for_each_other() {
    let (mut cluster, last, [intact, short, behind]) = lose_a_followers_writes(1, [false, false]);
    for _ in 0..2 {
        for at in [short, behind] {
            cluster.nodes[at].running = None;
            cluster.nodes[at].start();
        }
        cluster.run_for(IN_TIME);
        assert_eq!(cluster.leader(), None);
    }
    assert!(cluster.admin(short, "\"show_cluster\"")["waiting"].as_str().unwrap().contains("cluster.peer_wait"));
    cluster.nodes[intact].start();
    assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, true));
}

#[test]
fn a_voter_that_knows_of_a_missing_batch_waits_for_its_copy() {
    let (mut cluster, last, [intact, short, behind]) = lose_a_followers_writes(1, [true, true]);
    [short, behind].into_iter().for_each(|at| cluster.nodes[at].start());
    cluster.run_for(3 * IN_TIME);
    assert_eq!(cluster.leader(), None);
    cluster.nodes[intact].start();
    assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, true));
}

/// Regression: the cluster kept trading after it had seen the proof, and the late node overwrote the order or
/// "diverged".
#[test]
fn a_late_node_suspends_trading_only_with_proof_and_keeps_its_batches() {
    // With five orders, the later batches show that the earlier ones are committed, so the node applies them at its
    // start.
    for (orders, has_stored_commit, trading, exit) in [
        (1, true, Trading::Suspended, None),
        (5, false, Trading::Suspended, Some(ExitCode::Removed)),
        (1, false, Trading::Continues, None),
    ] {
        let (mut cluster, last, [late, short, behind]) = lose_a_followers_writes(orders, [has_stored_commit, false]);
        [short, behind].into_iter().for_each(|at| cluster.nodes[at].start());
        assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, false));
        cluster.nodes[late].start();
        assert_eq!(outcome(&mut cluster, &last), (trading, false), "{orders} orders");
        let late = &cluster.nodes[late];
        assert_eq!(late.exit.as_ref().map(|fatal| fatal.code), exit);
        assert!(has_in(late, if exit.is_some() { ".segment" } else { ".cut" }, &last));
    }
}

/// Starts the sole voter, which trades because it knows of no loss, and then its standby.
#[track_caller]
fn assert_that_late_standby_suspends_only_after_a_loss(mut cluster: Cluster, acknowledged: &[u8], is_lost: bool) {
    cluster.nodes[0].start();
    assert_eq!(outcome(&mut cluster, acknowledged), (Trading::Continues, !is_lost));
    cluster.nodes[1].start();
    let trading = if is_lost { Trading::Suspended } else { Trading::Continues };
    assert_eq!(outcome(&mut cluster, acknowledged), (trading, !is_lost));
}

/// Regression: only a batch behind a torn write showed that the standby's last intact batch was committed. Recovery
/// truncated that proof, so the voter's new log replaced an acknowledged order, and trading continued.
#[test]
fn a_late_standby_keeps_the_proof_of_the_batches_that_it_truncates() {
    for is_lost in [true, false] {
        let mut cluster = Cluster::of(&[1, 2], |config| config.cluster.standbys = vec![2]);
        let [mut buyer, _seller] = cluster.log_in(Default::default());
        cluster.run_for(LONG);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("hard-state"));
        let mut enter = |cluster: &mut Cluster, numbers: Range<u32>| {
            numbers.for_each(|number| buyer.order(number, b'B'));
            buyer.poll();
            cluster.run_for(Duration::from_millis(20));
        };
        enter(&mut cluster, 1..2);
        let acknowledged = last_batch(&cluster.nodes[0]);
        // The next two batches reach only the standby's disk, so neither is committed.
        cluster.nodes[0].hanging = Some(AgentName::Journal);
        enter(&mut cluster, 2..12);
        enter(&mut cluster, 12..13);
        for node in &mut cluster.nodes {
            lose_power_and_streams(node);
            (node.hanging, node.hanging_worker) = (None, None);
        }
        let batches = newest_batches(&cluster.nodes[1]);
        assert_eq!(batches[0].commit_index, batches[2].index);
        assert_eq!(batches[2], newest_batches(&cluster.nodes[0])[0]);
        tear_before_last_batch(&cluster.nodes[1], 1);
        if is_lost {
            drop_writes(&cluster.nodes[0], 1);
        }
        assert_that_late_standby_suspends_only_after_a_loss(cluster, &acknowledged, is_lost);
    }
}

/// Regression: the repair of a damaged batch overwrote the later one that showed its commit, with the batches that the
/// voter had written in their place.
#[test]
fn a_late_standby_keeps_the_proof_of_the_batches_that_it_overwrites() {
    for is_lost in [true, false] {
        let mut cluster = Cluster::of(&[1, 2], |config| config.cluster.standbys = vec![2]);
        let [mut buyer, _seller] = cluster.log_in(Default::default());
        cluster.run_for(LONG);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("hard-state"));
        let [acknowledged, _] = [1, 2].map(|number| {
            buyer.order(number, b'B');
            buyer.poll();
            cluster.run_for(Duration::from_millis(20));
            last_batch(&cluster.nodes[0])
        });
        for node in &mut cluster.nodes {
            lose_power_and_streams(node);
            node.hanging_worker = None;
        }
        lose_power_and_damage(&mut cluster.nodes[1], 1, RECORDS);
        if is_lost {
            drop_writes(&cluster.nodes[0], 2);
        }
        assert_that_late_standby_suspends_only_after_a_loss(cluster, &acknowledged, is_lost);
    }
}

const LOST_ORDERS: u32 = 3;
/// The log that continues becomes shorter than the lost one, as long, and longer.
const LATER_ORDERS: [u32; 3] = [0, LOST_ORDERS, LOST_ORDERS + 1];

/// Enters orders, each in a batch of its own, after the one of [`trading`]. Returns the leader, and the connection.
fn enter(cluster: &mut Cluster, orders: u32, side: u8) -> (usize, Client) {
    let [mut client, _] = cluster.log_in(Default::default());
    let accepted = |client: &mut Client| client.poll().iter().filter(|kind| **kind == b'A').count();
    cluster.run_for(Duration::from_millis(10));
    let before = accepted(&mut client);
    for count in 1..=orders {
        client.order(100 + count, side);
        cluster.run("an acknowledgement", |_| accepted(&mut client) == before + count as usize);
    }
    cluster.run_for(LONG);
    (cluster.await_leader(), client)
}

/// All hosts have lost power. Only the late node knows the last term, in which it led: the first leader was down, and
/// the follower's disk is rolled back to before its vote. Returns the late node's last batch too.
fn roll_back_a_vote() -> (Cluster, Vec<u8>, [usize; 3]) {
    let (mut cluster, _, [first, ..]) = trading(Cluster::new());
    cluster.run_for(LONG);
    let images = Vec::from_iter(cluster.nodes.iter().map(|node| node.disk.power_cut(|| true)));
    cluster.nodes[first].lose_power();
    let (late, _connected) = enter(&mut cluster, LOST_ORDERS, b'B');
    let last = last_batch(&cluster.nodes[late]);
    let follower = 3 - first - late;
    cluster.nodes.iter_mut().for_each(Node::lose_power);
    cluster.nodes[follower].disk = images[follower].clone();
    (cluster, last, [first, follower, late])
}

/// The other two nodes trade until `late` returns with `last`.
#[track_caller]
fn assert_that_late_leader_suspends(mut cluster: Cluster, last: &[u8], late: usize, later_orders: u32) {
    let _connected = enter(&mut cluster, later_orders, b'S');
    assert_eq!(outcome(&mut cluster, last), (Trading::Continues, false));
    cluster.nodes[late].may_exit = true;
    cluster.nodes[late].start();
    assert_eq!(outcome(&mut cluster, last), (Trading::Suspended, false), "{later_orders} orders");
    assert_eq!(cluster.nodes[late].exit.as_ref().map(|fatal| fatal.code), Some(ExitCode::Removed));
}

/// Regression: a follower's disk was rolled back to before its vote, so it elected a second leader for that term.
/// Batches of the two had the same index and term. When the first leader returned, it "diverged" while the venue kept
/// trading, or both other nodes exited.
#[test]
fn a_late_leader_of_a_rolled_back_term_suspends_trading() {
    for later_orders in LATER_ORDERS {
        let (mut cluster, last, [first, follower, late]) = roll_back_a_vote();
        [first, follower].into_iter().for_each(|at| cluster.nodes[at].start());
        assert_that_late_leader_suspends(cluster, &last, late, later_orders);
    }
}

/// Each node's wait expires while it is alone, and the election follows an orderly restart.
#[test]
fn a_restart_after_the_wait_does_not_repeat_a_rolled_back_term() {
    let (mut cluster, last, [first, follower, late]) = roll_back_a_vote();
    for at in [first, follower] {
        cluster.nodes[at].start();
        cluster.run_for(5 * IN_TIME);
        cluster.stop(at);
    }
    [first, follower].into_iter().for_each(|at| cluster.nodes[at].start());
    assert_that_late_leader_suspends(cluster, &last, late, LOST_ORDERS);
}

#[test]
fn ending_the_wait_by_command_also_skips_terms() {
    let (mut cluster, _, [first, follower, _]) = roll_back_a_vote();
    let known_term = newest_batches(&cluster.nodes[first])[0].term;
    // The command is refused unless a voter is restricted.
    lose_power_and_damage(&mut cluster.nodes[first], 0, RECORDS);
    [first, follower].into_iter().for_each(|at| cluster.nodes[at].start());
    cluster.run_for(LONG);
    assert_eq!(cluster.leader(), None);
    assert!([first, follower].into_iter().any(|at| matches!(cluster.command(at, ACCEPT_ANY_LOSS), Outcome::Ok(_))));
    let leader = cluster.await_leader();
    cluster.run_for(LONG);
    assert!(newest_batches(&cluster.nodes[leader])[0].term > known_term + 1_000);
}

/// The same for a sole voter, which elects itself for a new term at each start. That term is random. If it is lower
/// than the lost one and has no orders, the voter leaves the choice to the operator, because the standby's log is
/// longer.
#[test]
#[ignore = "slow: CI runs it"]
fn a_late_standby_of_a_rolled_back_term_stops_trading() {
    let cases = [Ordering::Greater, Ordering::Less].map(|term| LATER_ORDERS.map(|orders| (orders, term)));
    for (later_orders, later_term) in cases.concat() {
        let (mut cluster, _) = sole_voter_with_a_lagging_standby();
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.await_leader();
        cluster.await_convergence();
        cluster.run_for(LONG);
        let image = cluster.nodes[STANDBY].disk.power_cut(|| true);
        cluster.nodes[1..].iter_mut().for_each(Node::lose_power);
        cluster.nodes[STANDBY].start();
        let _connected = enter(&mut cluster, LOST_ORDERS, b'B');
        let last = last_batch(&cluster.nodes[STANDBY]);
        let lost_term = cluster.view(STANDBY).term;
        let rolls_back = |_| {
            cluster.nodes.iter_mut().for_each(Node::lose_power);
            cluster.nodes[STANDBY].disk = image.power_cut(|| true);
            cluster.nodes[STANDBY].start();
            cluster.await_leader();
            cluster.view(STANDBY).term.cmp(&lost_term) == later_term
        };
        assert!((0..1_000).any(rolls_back), "no term was {later_term:?} than {lost_term}");

        let _connected = enter(&mut cluster, later_orders, b'S');
        assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, false));
        cluster.nodes[0].may_exit = true;
        cluster.nodes[0].start();
        if later_term == Ordering::Greater || later_orders > 0 {
            assert_eq!(outcome(&mut cluster, &last), (Trading::Suspended, false), "{later_orders} orders");
        } else {
            cluster.run_for(LONG);
            assert_eq!(cluster.leader(), None);
            assert!(cluster.view(STANDBY).waiting.is_some_and(|why| why.contains("standby 1 may have")));
        }
    }
}

/// A node that skips terms on its own would depose the leader when it reconnects.
#[test]
fn a_node_that_is_isolated_after_a_power_loss_causes_no_election() {
    let (mut cluster, _, [leader, isolated, third]) = trading(Cluster::new());
    let term = cluster.nodes[leader].status().unwrap().leading();
    let host = |at: usize| cluster.nodes[at].address().ip();
    cluster.network.partition(&[host(isolated)], &[host(leader), host(third)]);
    cluster.nodes[isolated].lose_power();
    cluster.nodes[isolated].start();
    cluster.run_for(5 * IN_TIME);
    cluster.network.heal_all();
    cluster.run_for(LONG);
    cluster.await_convergence();
    assert_eq!(cluster.nodes[leader].status().unwrap().leading(), term);
}

/// Regression: no leader was elected although one node was complete. It cannot prove that, because the other two are a
/// quorum.
#[test]
fn two_short_logs_are_repaired_from_the_third() {
    let dropped_write: fn(&Node) = |node| drop_writes(node, 1);
    let deleted_segment: fn(&Node) = |node| journal(node).delete(&segment_name(0)).unwrap();
    for damage in [dropped_write, deleted_segment] {
        let (mut cluster, _, _) = trading(Cluster::new());
        cluster.run_for(LONG);
        let last = last_batch(&cluster.nodes[2]);
        cluster.nodes.iter_mut().for_each(Node::lose_power);
        cluster.nodes[..2].iter().for_each(damage);
        cluster.nodes.iter_mut().for_each(Node::start);
        assert_eq!(outcome(&mut cluster, &last), (Trading::Suspended, true));
        assert!(cluster.nodes.iter().all(|node| has_in(node, ".segment", &last)));
    }
}

/// Nothing on any disk shows that the batch was committed.
#[test]
fn a_last_batch_that_is_damaged_on_a_quorum_needs_an_intact_copy() {
    for has_copy in [false, true] {
        let (mut cluster, mut clients, [leader, follower, third]) = trading(Cluster::new());
        cluster.run_for(LONG);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("hard-state"));
        cluster.nodes[third].hanging = (!has_copy).then_some(AgentName::Journal);
        clients[0].order(2, b'B');
        cluster.run("an acknowledgement", |_| clients[0].poll().iter().filter(|kind| **kind == b'A').count() == 2);
        cluster.run_for(Duration::from_millis(10));
        let last = last_batch(&cluster.nodes[leader]);
        for node in &mut cluster.nodes {
            lose_power_and_streams(node);
            node.hanging = None;
            node.hanging_worker = None;
        }
        [leader, follower].into_iter().for_each(|at| lose_power_and_damage(&mut cluster.nodes[at], 0, HEADER));
        cluster.nodes.iter_mut().for_each(Node::start);
        let trading = if has_copy { Trading::Continues } else { Trading::Suspended };
        assert_eq!(outcome(&mut cluster, &last), (trading, has_copy));
    }
}

/// Regression: the only node that knew of the last batch's commit refused the one intact copy, because its source did
/// not know of that commit. The two others could elect no leader without it.
#[test]
fn a_last_batch_is_repaired_although_only_the_damaged_node_knows_of_its_commit() {
    for has_restarted in [false, true] {
        let (mut cluster, mut clients, [leader, follower, third]) = trading(Cluster::new());
        cluster.run_for(LONG);
        [leader, third].into_iter().for_each(|at| cluster.nodes[at].hanging_worker = Some("hard-state"));
        clients[0].order(2, b'B');
        cluster.run("an acknowledgement", |_| clients[0].poll().iter().filter(|kind| **kind == b'A').count() == 2);
        cluster.run_for(Duration::from_millis(30));
        let last = last_batch(&cluster.nodes[leader]);
        cluster.stop(follower);
        for at in [leader, third] {
            lose_power_and_streams(&mut cluster.nodes[at]);
            cluster.nodes[at].hanging_worker = None;
        }
        if has_restarted {
            cluster.nodes[follower].start();
            cluster.run_for(Duration::from_millis(30));
        }
        [follower, third].into_iter().for_each(|at| lose_power_and_damage(&mut cluster.nodes[at], 0, HEADER));
        cluster.nodes.iter_mut().for_each(Node::start);
        assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, true), "{has_restarted}");
    }
}

#[test]
fn a_power_loss_that_damaged_nothing_needs_no_operator_although_a_voter_is_gone() {
    let (mut cluster, _, _) = trading(Cluster::new());
    let last = last_batch(&cluster.nodes[0]);
    cluster.nodes.iter_mut().for_each(Node::lose_power);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, true));
}

/// A sole voter, or a single node, whose disk has dropped a write that its backup has. The power is off. Returns that
/// batch too.
fn sole_copy_behind_its_backup(is_single: bool) -> (Cluster, Vec<u8>) {
    let mut cluster = backed_up(is_single);
    let last = last_batch(&cluster.nodes[0]);
    lose_power_and_streams(&mut cluster.nodes[0]);
    drop_last_second(&cluster.nodes[0]);
    (cluster, last)
}

/// A sole voter, or a single node, that has traded and has a complete backup.
fn backed_up(is_single: bool) -> Cluster {
    let mut cluster = Cluster::of(&[1], |config| {
        config.archive.continuous = true;
        if is_single {
            config.cluster = Default::default();
        }
    });
    cluster.nodes[0].running = None;
    cluster.nodes[0].archive = Some(MemoryStorage::new());
    cluster.nodes[0].start();
    cluster.run_for(LONG);
    let mut clients = cluster.log_in_at(0, Default::default());
    cluster.trade(&mut clients, 1);
    cluster.run_for(LONG);
    cluster
}

type Files = Vec<(String, Vec<u8>)>;

fn files(directory: &MemoryStorage) -> Files {
    directory.list().unwrap().into_iter().map(|name| (name.clone(), directory.get(&name).unwrap())).collect()
}

/// Empties the node's archive directory, and returns what it had.
fn unmount(node: &Node) -> Files {
    let archive = node.archive.as_ref().unwrap();
    let files = files(archive);
    files.iter().for_each(|(name, _)| archive.delete(name).unwrap());
    files
}

fn mount(node: &Node, files: &Files) {
    files.iter().for_each(|(name, bytes)| node.archive.as_ref().unwrap().put(name, bytes));
}

/// Regression: the backup's disk was mounted a moment after the start, and the node had already continued without its
/// orders.
#[test]
fn a_start_waits_for_a_backup_that_is_not_mounted() {
    for is_single in [false, true] {
        let (mut cluster, last) = sole_copy_behind_its_backup(is_single);
        let backup = unmount(&cluster.nodes[0]);
        cluster.nodes[0].start();
        cluster.run_for(IN_TIME);
        assert!(cluster.nodes[0].running.is_none());
        mount(&cluster.nodes[0], &backup);
        assert_eq!(trading_after(&mut cluster, LONG), Trading::Suspended);
        assert!(has_in(&cluster.nodes[0], ".segment", &last));
    }
}

/// Regression: the node only logged that the backup belonged to another log, and kept trading.
#[test]
fn a_late_backup_that_proves_a_loss_suspends_trading_once_and_is_kept() {
    for (is_single, is_restarted) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut cluster, _) = sole_copy_behind_its_backup(is_single);
        let backup = unmount(&cluster.nodes[0]);
        cluster.nodes[0].start();
        assert_eq!(trading_after(&mut cluster, 3 * IN_TIME), Trading::Continues);
        if is_restarted {
            cluster.stop(0);
        }
        mount(&cluster.nodes[0], &backup);
        if is_single && !is_restarted {
            cluster.run("the node to stop", |cluster| cluster.nodes[0].running.as_ref().unwrap().is_stopped());
            let fatal = cluster.nodes[0].running.take().unwrap().finish().unwrap_err();
            assert!(!fatal.code.needs_operator(), "{fatal}");
        }
        if cluster.nodes[0].running.is_none() {
            cluster.nodes[0].start();
        }
        assert_eq!(trading_after(&mut cluster, LONG), Trading::Suspended, "{is_single} {is_restarted}");

        cluster.resume_trading();
        assert_eq!(trading_after(&mut cluster, LONG), Trading::Continues);
        cluster.nodes[0].lose_power();
        cluster.nodes[0].start();
        assert_eq!(trading_after(&mut cluster, LONG), Trading::Continues);
        assert!(files(cluster.nodes[0].archive.as_ref().unwrap()) == backup, "the backup has changed");
    }
}

#[test]
fn a_late_backup_that_the_log_continues_is_resumed() {
    for is_single in [false, true] {
        let mut cluster = backed_up(is_single);
        cluster.nodes[0].lose_power();
        let backup = unmount(&cluster.nodes[0]);
        cluster.nodes[0].start();
        cluster.run_for(3 * IN_TIME);
        mount(&cluster.nodes[0], &backup);
        assert_eq!(trading_after(&mut cluster, LONG), Trading::Continues);
        assert!(files(cluster.nodes[0].archive.as_ref().unwrap()) != backup, "the backup is stalled");
    }
}

/// Both directories have the same journal id, and their next runs have the same term.
#[test]
fn a_copied_directory_that_shares_the_archive_proves_no_loss() {
    for (is_single, is_copy_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut cluster = backed_up(is_single);
        cluster.stop(0);
        let copy = cluster.nodes[0].disk.backup();
        let mut disks = [(cluster.nodes[0].disk.clone(), Trading::Continues), (copy, Trading::Suspended)];
        disks.rotate_left(usize::from(is_copy_first));
        for (disk, at_first) in disks {
            cluster.nodes[0].disk = disk;
            for trading in [at_first, Trading::Continues] {
                cluster.nodes[0].lose_power();
                cluster.nodes[0].start();
                assert_eq!(trading_after(&mut cluster, LONG), trading, "{is_single} {is_copy_first}");
                cluster.resume_trading();
                assert_eq!(trading_after(&mut cluster, LONG), Trading::Continues);
                cluster.stop(0);
            }
        }
    }
}
