//! Nodes repair the damage that a reader or a start finds. The scrub is off here, so that it cannot get there first.

use crate::support::client::Client;
use crate::support::days::single_node;
use crate::support::disks::{HEADER, newest_batches};
use crate::support::harness::{Cluster, Node};
use crate::support::leadership::leads;
use crate::support::snapshots::stop_with_snapshot;
use lockstep_admin_api::protocol::{MemberView, NodeRole};
use lockstep_config::{JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::BLOCK_LENGTH;
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{MemoryStorage, Storage, StorageFile, WriteMode};
use lockstep_runtime::counters::CounterId;
use std::time::Duration;

fn without_scrub() -> Cluster {
    Cluster::with(|config| config.journal.scrub_bytes_per_second = 0)
}

fn journal(node: &Node) -> MemoryStorage {
    node.disk.open_directory(JOURNAL_DIRECTORY).unwrap()
}

fn flip(directory: &MemoryStorage, name: &str, offset: usize) {
    let byte = directory.get(name).unwrap()[offset];
    let file = directory.open(name, WriteMode::Buffered).unwrap();
    file.write_at(offset as u64, &[byte ^ 1]).unwrap();
}

fn repaired(node: &Node) -> u64 {
    node.counter(CounterId::RepairedFiles)
}

/// A cluster whose log has left its first segment while one node was down. Returns the leader, the follower and that
/// node.
fn with_absent_node() -> (Cluster, [usize; 3]) {
    const ORDERS: u32 = 14_000;
    let mut cluster = without_scrub();
    let [mut buyer, _] = cluster.log_in(Default::default());
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let nodes @ [_, _, absent] = [0, 1, 2].map(|after| (leader + after) % 3);
    cluster.stop(absent);
    (1..=ORDERS).for_each(|number| buyer.order(number, b'B'));
    cluster.run("responses", |_| buyer.poll().len() > ORDERS as usize);
    cluster.await_convergence();
    (cluster, nodes)
}

/// Regression: one bit had flipped in an old batch on the leader's disk. A returning follower stopped there, although
/// the other follower had the batch. Nothing was logged, and the status showed a healthy cluster.
#[test]
fn a_leader_repairs_a_batch_that_it_cannot_send() {
    let (mut cluster, [leader, follower, absent]) = with_absent_node();
    let name = segment_name(0);
    let intact = journal(&cluster.nodes[leader]).get(&name);
    for at in [leader, follower] {
        flip(&journal(&cluster.nodes[at]), &name, 300_000);
    }
    cluster.nodes[absent].start();
    cluster.run_for(Duration::from_secs(2));
    let view = cluster.view(leader);
    let [damage] = &view.damage[..] else {
        panic!("{view:?}");
    };
    for part in [&name, "missing from batch", "has no intact copy"] {
        assert!(damage.contains(part), "{damage}");
    }
    let problems = &cluster.view(follower).members[leader].problems;
    assert!(problems.contains(&MemberView::DAMAGED_FILES.to_owned()));

    flip(&journal(&cluster.nodes[follower]), &name, 300_000);
    cluster.await_convergence();
    assert!(journal(&cluster.nodes[leader]).get(&name) == intact);
    let view = cluster.view(leader);
    assert_eq!((view.damage.len(), view.members[leader].repaired_files), (0, 1));
}

/// Regression: one bit had flipped in the padding of an old batch. The leader sent it, and the follower refused it for
/// ever.
#[test]
fn damaged_padding_does_not_block_a_follower() {
    let (mut cluster, [leader, _, absent]) = with_absent_node();
    let files = journal(&cluster.nodes[leader]);
    let name = segment_name(0);
    let intact = files.get(&name).unwrap();
    let mut reader = JournalReader::new(files.clone(), &read_meta(&files).unwrap(), ReadOptions::ALL);
    let mut flipped = 0;
    while let Some(batch) = reader.next_batch().unwrap().filter(|batch| batch.end().0 < 1 << 20) {
        if batch.header.body_length % 64 != 0 {
            flip(&files, &name, 4096 + batch.end().0 as usize - 1);
            flipped += 1;
        }
    }
    assert!(flipped > 0);
    cluster.nodes[absent].start();
    cluster.await_convergence();
    assert_eq!(cluster.leader(), Some(leader));
    cluster.stop(absent);
    assert!(journal(&cluster.nodes[absent]).get(&name).unwrap()[4096..] == intact[4096..]);
}

/// Regression: a node that could not recover looked like a running one with a damaged file.
#[test]
fn peers_show_a_node_that_repairs_instead_of_running() {
    let mut cluster = without_scrub();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let at = (leader + 1) % 3;
    cluster.stop(at);
    cluster.nodes.iter().for_each(|node| flip(&journal(node), &segment_name(0), 4096 + 100));
    cluster.nodes[at].start();
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.nodes[at].repairing.is_some());
    let problems = &cluster.view(leader).members[at].problems;
    assert!(problems.iter().any(|problem| problem == "repairing"), "{problems:?}");
}

/// Regression: the leader died of SIGBUS when a returning follower needed a batch in a bad sector.
#[test]
fn a_leader_repairs_a_block_that_it_cannot_read() {
    let (mut cluster, [leader, follower, absent]) = with_absent_node();
    let name = segment_name(0);
    let intact = journal(&cluster.nodes[leader]).get(&name);
    assert!(journal(&cluster.nodes[leader]).make_unreadable(&name, 300_000));
    assert!(journal(&cluster.nodes[follower]).make_unreadable(&name, 4096));
    cluster.nodes[absent].start();
    cluster.await_convergence();
    assert_eq!(cluster.leader(), Some(leader));
    assert!(journal(&cluster.nodes[leader]).get(&name) == intact);
}

/// Regression: two nodes with one bad sector each died at every start, so there was no leader.
#[test]
fn stopped_nodes_repair_unreadable_blocks() {
    let (mut cluster, [leader, follower, _]) = with_absent_node();
    let name = segment_name(0);
    let intact = [leader, follower].map(|at| journal(&cluster.nodes[at]).get(&name));
    for (at, offset) in [(leader, 100_000), (follower, 900_000)] {
        cluster.stop(at);
        assert!(journal(&cluster.nodes[at]).make_unreadable(&name, offset));
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.await_leader();
    cluster.await_convergence();
    assert!([leader, follower].map(|at| journal(&cluster.nodes[at]).get(&name)) == intact);
}

/// Regression: the leader had joined from a snapshot. A node that needed older batches never caught up, although a
/// follower had them.
#[test]
fn a_leader_fetches_old_batches_for_a_lagging_node() {
    let (mut cluster, [first, second, absent]) = with_absent_node();
    stop_with_snapshot(&mut cluster, first);
    journal(&cluster.nodes[first]).delete(&segment_name(0)).unwrap();
    cluster.nodes[first].start();
    if cluster.await_leader() == second {
        cluster.await_convergence();
        let to = cluster.nodes[first].id;
        cluster.admin(second, &format!(r#"{{"transfer_leadership":{{"to":{to}}}}}"#));
    }
    cluster.run("its leadership", |cluster| cluster.leader() == Some(first));
    cluster.nodes[absent].start();
    cluster.await_convergence();
    assert_eq!(cluster.leader(), Some(first));
    assert_eq!(repaired(&cluster.nodes[first]), 1);
}

/// Regression: a client asked for a replay from a damaged stream file, and the leader exited.
#[test]
fn a_damaged_stream_is_repaired_for_the_client_that_reads_it() {
    let mut cluster = without_scrub();
    let mut clients = cluster.log_in(Default::default());
    let leader = cluster.leader().unwrap();
    let today = |node: &Node| {
        let root = node.disk.open_directory(STREAM_DIRECTORY).unwrap();
        root.open_directory("20261217").unwrap()
    };
    for round in 1..=2 {
        cluster.trade(&mut clients, round);
        cluster.run_for(Duration::from_millis(500));
        // In the second round no peer can help, so the stream is rebuilt from the log.
        for at in (0..3).filter(|at| *at == leader || round == 2) {
            flip(&today(&cluster.nodes[at]), "1.stream", 20);
        }
        let address = cluster.nodes[leader].address();
        let mut again = Client::connect(&cluster.network, address, "ALICE", Vec::new());
        let sent = clients[0].messages.clone();
        cluster.run("the replay", |_| again.poll().len() >= sent.len());
        assert_eq!(again.messages, sent);
        clients[0] = again;
        assert_eq!(cluster.leader(), Some(leader));
        assert_eq!(repaired(&cluster.nodes[leader]), u64::from(round));
    }
}

/// Regression: a majority acknowledged orders into deleted segments, and then discarded its log buffers in a clean
/// stop.
#[test]
fn a_node_ends_when_an_open_segment_is_deleted() {
    let mut cluster = without_scrub();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.run_for(Duration::from_millis(1100));
    // Node 3 loses only the prepared segment.
    for (node, first) in cluster.nodes.iter_mut().zip([0, 0, 1]) {
        (first..2).for_each(|number| journal(node).delete(&segment_name(number)).unwrap());
        node.may_exit = true;
    }
    cluster.run("the exits", |cluster| cluster.nodes.iter().all(|node| node.exit.is_some()));
    for node in &mut cluster.nodes {
        let exit = node.exit.take().unwrap().to_string();
        assert!(exit.contains("was deleted while it was in use"), "{exit}");
        node.may_exit = false;
        node.start();
    }
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
    cluster.await_convergence();
}

#[test]
fn a_stop_is_not_clean_if_the_last_segment_is_deleted() {
    let mut cluster = without_scrub();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let at = (cluster.leader().unwrap() + 1) % 3;
    let node = &mut cluster.nodes[at];
    node.hanging_worker = Some("repair");
    node.running.as_ref().unwrap().stop.request();
    cluster.run("the stop", |cluster| cluster.nodes[at].running.as_ref().unwrap().is_stopped());
    let node = &mut cluster.nodes[at];
    journal(node).delete(&segment_name(0)).unwrap();
    let exit = node.running.take().unwrap().finish().err().unwrap();
    assert!(exit.to_string().contains("was deleted"), "{exit}");
    node.start();
    cluster.await_convergence();
}

/// Restarts a node that is down, with a bit flipped in the header of the batch that `later` batches follow. Asserts
/// that the node gets all its batches back.
fn repair_header(cluster: &mut Cluster, at: usize, later: usize) {
    let node = &mut cluster.nodes[at];
    let intact = newest_batches(node);
    flip(&journal(node), &segment_name(0), (BLOCK_LENGTH + intact[later].position.0) as usize + HEADER);
    node.start();
    cluster.run_for(Duration::from_secs(2));
    assert!(newest_batches(&cluster.nodes[at]).ends_with(&intact));
}

/// New clients receive the streams of `clients` from their start, and trade.
fn assert_serves(cluster: &mut Cluster, at: usize, clients: &[Client; 2], trades: u32) {
    let mut readers = cluster.log_in_at(at, Default::default());
    cluster.trade(&mut readers, trades);
    assert!(readers.iter().zip(clients).all(|(reader, client)| reader.messages.starts_with(&client.messages)));
}

#[test]
fn a_damaged_tail_that_the_log_buffer_holds_is_repaired() {
    let mut venue = single_node(|config| config.journal.scrub_bytes_per_second = 0);
    venue.run_for(Duration::from_millis(100));
    let mut clients = venue.log_in_at(0, Default::default());
    venue.trade(&mut clients, 1);
    venue.nodes[0].running = None;
    repair_header(&mut venue, 0, 0);
    assert!(!venue.nodes[0].status().unwrap().suspension.is_suspended());
    assert_serves(&mut venue, 0, &clients, 2);
}

/// Regression: a follower's last batches were damaged after a clean stop. Its start advised `journal repair --cut-at`,
/// which refused because of the clean stop. The node had to be replaced. It now fetches them.
#[test]
fn follower_with_damaged_tail_repairs_it() {
    let mut cluster = without_scrub();
    let mut clients = cluster.log_in(Default::default());
    (1..=20).for_each(|trades| cluster.trade(&mut clients, trades));
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let follower = (leader + 1) % 3;
    cluster.stop(follower);
    repair_header(&mut cluster, follower, 10);
    assert_eq!(repaired(&cluster.nodes[follower]), 1, "a peer must be the source, not the log buffer");
    let view = cluster.view(follower);
    assert_eq!((view.role, view.leader), (NodeRole::Follower, Some(leader as u64 + 1)));

    cluster.admin(leader, &format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, follower + 1));
    leads(&mut cluster, follower);
    assert_serves(&mut cluster, follower, &clients, 21);
}
