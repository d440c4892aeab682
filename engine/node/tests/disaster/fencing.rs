//! Fencing: when a lost site returns after a forced promotion, any node that knows of the promotion
//! fences it.

use crate::support::harness::{Cluster, host_ip};
use crate::support::leadership::{leads, serves};
use crate::support::membership::repeat_until;
use crate::support::recovery::fenced_nodes;
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{
    AcceptedLoss, AddNode, ChangeState, Command, FencedView, Outcome, PromoteNode, RemoveNode, ReplaceNode,
    TransferLeadership,
};
use lockstep_cluster::fencing::marker;
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_runtime::counters::CounterId;
use std::assert_matches;
use std::time::Duration;

/// A returning node is fenced within this time.
const FENCED_WITHIN: Duration = Duration::from_secs(3);

/// Adds a voter through the leader at `at`. Returns the new node's index.
fn add_voter(cluster: &mut Cluster, at: usize, id: u8, members: &[u8]) -> usize {
    let request = Command::AddNode(AddNode { node: Some(id.into()), standby: false });
    repeat_until(cluster, at, &request, ChangeState::AwaitingNode);
    cluster.add(id, members);
    repeat_until(cluster, at, &request, ChangeState::Done);
    cluster.nodes.len() - 1
}

fn remove(cluster: &mut Cluster, at: usize, node: u64) {
    let request = Command::RemoveNode(RemoveNode { node });
    repeat_until(cluster, at, &request, ChangeState::Done);
}

/// Restarts the nodes at `old`. Asserts that none of them ever serves a client, and that all exit
/// in time.
fn restart_and_assert_fenced(cluster: &mut Cluster, old: &[usize]) {
    for at in old {
        cluster.nodes[*at].may_exit = true;
        cluster.nodes[*at].exit = None;
        cluster.nodes[*at].start();
    }
    let took = cluster.run("the old site to exit", |cluster| {
        assert!(!old.iter().any(|at| serves(cluster, *at)), "split brain");
        old.iter().all(|at| cluster.nodes[*at].running.is_none())
    });
    assert!(took <= FENCED_WITHIN, "{took:?}");
    for at in old {
        let reason = cluster.nodes[*at].exit.as_ref().unwrap().to_string();
        assert!(reason.contains("cluster rejoin"), "{reason}");
    }
}

/// Loses the site of nodes 1 to 3, promotes node 4, and replaces it with nodes 5 and 6, at indices
/// 4 and 5.
fn promoted_and_replaced() -> Venue {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let cluster = &mut venue.cluster;
    let five = add_voter(cluster, STANDBY, 5, &[4, 5]);
    let six = add_voter(cluster, STANDBY, 6, &[4, 5, 6]);
    let to = Command::TransferLeadership(TransferLeadership { to: Some(6), force: false });
    assert_matches!(cluster.command(STANDBY, to), Outcome::Ok(_));
    leads(cluster, six);
    cluster.nodes[STANDBY].may_exit = true;
    remove(cluster, six, 4);
    cluster.run("node 4 to exit", |cluster| cluster.nodes[STANDBY].running.is_none());
    // The fenced nodes' addresses must survive a restart.
    for at in [five, six] {
        cluster.nodes[at].running = None;
    }
    for at in [five, six] {
        cluster.nodes[at].start();
    }
    cluster.await_leader();
    venue
}

/// Regression: site A was lost and node 4 at site B was promoted. Later, new nodes replaced node 4.
/// When site A returned, its nodes knew only each other and node 4, and no node at site B knew
/// them. They elected a leader and accepted orders.
#[test]
fn lost_site_is_fenced_after_all_its_peers_were_replaced() {
    let mut venue = promoted_and_replaced();
    let cluster = &mut venue.cluster;
    let leader = cluster.await_leader();
    let expected = |is_notified| [1, 2, 3].map(|node| (node, is_notified));
    assert_eq!(fenced_nodes(cluster, leader), expected(false));
    let address = cluster.view(leader).fenced[0].address.clone();
    assert_eq!(address.as_deref(), Some("10.0.0.1:9000"));

    // Regression: an operator removed node 3 from the list as permanently lost. It returned, and
    // was never fenced.
    remove(cluster, leader, 3);
    assert_eq!(fenced_nodes(cluster, leader), expected(false)[..2]);
    restart_and_assert_fenced(cluster, &[0, 1, 2]);
    cluster.run("the notifications", |cluster| fenced_nodes(cluster, leader) == expected(true)[..2]);
    let at_leader: Vec<FencedView> = cluster.view(leader).fenced;
    let other = if leader == 4 { 5 } else { 4 };
    cluster.run("the follower's status", |cluster| {
        let view = cluster.view(other).fenced;
        view.iter().map(|v| v.notified).eq(at_leader.iter().map(|v| v.notified))
    });

    // Node 1 is decommissioned. The removal reaches the follower, and survives its restart.
    remove(cluster, leader, 1);
    let left = [(2, true)];
    cluster.run("the follower's status", |cluster| fenced_nodes(cluster, other) == left);
    cluster.nodes[other].running = None;
    cluster.nodes[other].start();
    cluster.await_convergence();
    assert_eq!(fenced_nodes(cluster, other), left);
}

/// A second site is lost in the same way, and the promoted node is replaced again. Both old sites
/// are fenced.
#[test]
fn two_lost_sites_are_both_fenced() {
    let mut venue = promoted_and_replaced();
    let cluster = &mut venue.cluster;
    cluster.nodes[4].running = None;
    cluster.run_for(Duration::from_secs(2));
    let request = Command::PromoteNode(PromoteNode {
        fenced_by: "node 5 burned".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: false,
        ..PromoteNode::default()
    });
    let promoted = cluster.command(5, request);
    assert_matches!(promoted, Outcome::Ok(_));
    leads(cluster, 5);
    let seven = add_voter(cluster, 5, 7, &[6, 7]);
    let to = Command::TransferLeadership(TransferLeadership { to: Some(7), force: false });
    assert_matches!(cluster.command(5, to), Outcome::Ok(_));
    leads(cluster, seven);
    cluster.nodes[5].may_exit = true;
    remove(cluster, seven, 6);
    let all = fenced_nodes(cluster, seven);
    assert!(all.iter().map(|(node, _)| *node).eq([1, 2, 3, 5]), "{all:?}");
    restart_and_assert_fenced(cluster, &[0, 1, 2]);
    restart_and_assert_fenced(cluster, &[4]);
    assert!(serves(cluster, seven));
}

/// Only one node of the old site is reachable. It fences its peers before it exits.
#[test]
fn fenced_node_fences_its_whole_site() {
    let mut venue = promoted_and_replaced();
    let cluster = &mut venue.cluster;
    let new = [5, 6].map(host_ip);
    cluster.network.partition(&new, &[host_ip(1), host_ip(3)]);
    restart_and_assert_fenced(cluster, &[0, 1, 2]);
}

/// After a full restart with all nodes present, the cluster serves at once. An absent node may have
/// been promoted, so clients then wait long enough for it to fence its peers.
#[test]
fn only_full_restart_with_absent_member_delays_service() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let restart = |cluster: &mut Cluster, all: &[usize]| {
        cluster.nodes.iter_mut().for_each(|node| node.running = None);
        cluster.run_for(Duration::from_secs(1));
        all.iter().for_each(|at| cluster.nodes[*at].start());
        cluster.run("a leader", |cluster| cluster.leader().is_some())
    };
    let whole = restart(cluster, &[0, 1, 2, 3]);
    assert!(whole < Duration::from_millis(500), "{whole:?}");
    let without_standby = restart(cluster, &[0, 1, 2]);
    assert!(without_standby >= FENCED_WITHIN, "{without_standby:?}");

    // A failover is not a full restart: it does not wait, although nodes are absent.
    let leader = cluster.await_leader();
    let fresh = (leader + 1) % 3;
    cluster.nodes[fresh].running = None;
    cluster.nodes[fresh].start();
    cluster.run_for(Duration::from_millis(300));
    cluster.nodes[leader].running = None;
    let failover = cluster.run("the next leader", |cluster| cluster.leader().is_some());
    assert!(failover < Duration::from_millis(500), "{failover:?}");
}

/// Regression: only node 2 of the old site was reachable. It was fenced, and exited. Then nodes 1
/// and 3 returned. Node 2 exited immediately at every start, and the other two traded.
#[test]
fn fenced_node_fences_peers_that_start_later() {
    let mut venue = promoted_and_replaced();
    let cluster = &mut venue.cluster;
    cluster.network.partition(&[5, 6].map(host_ip), &[host_ip(1), host_ip(3)]);
    restart_and_assert_fenced(cluster, &[1]);
    restart_and_assert_fenced(cluster, &[0, 1, 2]);
}

/// Regression: an old node stated no timeline while it repaired its files. The new site took it for a foreign service
/// and paused for ten seconds, which is longer than the old site waits before it serves.
#[test]
fn a_node_that_stated_no_timeline_is_fenced_in_time() {
    let mut venue = promoted_and_replaced();
    let cluster = &mut venue.cluster;
    // An empty node states none either.
    cluster.add(1, &[1, 2, 3]);
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.nodes.pop().unwrap().counter(CounterId::PeerRejections) >= 2);
    restart_and_assert_fenced(cluster, &[0]);
}

/// Asserts that no running node refuses a handshake, or is refused, once the cluster is stable.
#[track_caller]
fn assert_no_refusals(cluster: &mut Cluster) {
    let refusals = |cluster: &Cluster| -> Vec<_> {
        let running = cluster.nodes.iter().filter(|node| node.running.is_some());
        let count = running.map(|node| (node.id, node.counter(CounterId::PeerRejections)));
        count.collect()
    };
    cluster.run_for(Duration::from_secs(1));
    let before = refusals(cluster);
    // Longer than the longest backoff between two connection attempts.
    cluster.run_for(Duration::from_secs(11));
    assert_eq!(refusals(cluster), before);
}

/// Regression: a machine of the lost site rejoined as node 5. Node 4 kept connecting to its address to reach node 1,
/// five times a second, and both nodes logged the refusal until they were restarted.
#[test]
fn a_rejoined_machine_is_not_contacted_under_its_old_id() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let cluster = &mut venue.cluster;
    let add = Command::AddNode(AddNode { node: Some(5), standby: true });
    repeat_until(cluster, STANDBY, &add, ChangeState::AwaitingNode);
    cluster.add_at(5, 1, &[4, 5]);
    repeat_until(cluster, STANDBY, &add, ChangeState::Done);
    assert_no_refusals(cluster);
}

/// Regression: the same happened when a host with a new disk replaced its own former node.
#[test]
fn a_replacement_at_the_same_address_is_not_contacted_under_the_old_id() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.await_convergence();
    cluster.nodes[0].running = None;
    cluster.run_for(Duration::from_secs(2));
    let leader = cluster.await_leader();
    let replace = Command::ReplaceNode(ReplaceNode { node: 1, by: Some(4) });
    repeat_until(&mut cluster, leader, &replace, ChangeState::AwaitingNode);
    cluster.add_at(4, 1, &[2, 3, 4]);
    repeat_until(&mut cluster, leader, &replace, ChangeState::Done);
    assert_no_refusals(&mut cluster);
}

/// Regression: a fenced node kept accepting batches until it exited, although nothing would have carried out a
/// truncation.
#[test]
fn a_fenced_node_accepts_no_batches() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.await_leader();
    let fenced = (leader + 1) % STANDBY;
    let other = (leader + 2) % STANDBY;
    let hosts = |nodes: &[usize]| nodes.iter().map(|at| host_ip(*at as u8 + 1)).collect::<Vec<_>>();
    let network = venue.cluster.network.clone();
    network.partition(&hosts(&[STANDBY]), &hosts(&[0, 1, 2]));
    venue.cluster.run_for(Duration::from_secs(2));
    venue.promote("the operator is mistaken").unwrap();
    venue.await_standby();
    let disk = &venue.cluster.nodes[fenced].disk;
    let journal = disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let end = |journal: &MemoryStorage| {
        let meta = read_meta(journal).unwrap();
        let mut reader = JournalReader::new(journal.clone(), &meta, ReadOptions::ALL);
        while reader.next_batch().unwrap().is_some() {}
        reader.tail().index
    };
    let before = end(&journal);

    // The leader's next batches are in flight while the promoted node fences the follower.
    network.heal_all();
    network.partition(&hosts(&[STANDBY, fenced]), &hosts(&[leader, other]));
    venue.trade();
    let cluster = &mut venue.cluster;
    cluster.run("its fencing", |_| marker::read(&journal).unwrap().is_some());
    assert!(serves(cluster, leader));
    (0..STANDBY).for_each(|at| cluster.nodes[at].may_exit = true);
    network.heal_all();
    cluster.run("its exit", |cluster| cluster.nodes[fenced].exit.is_some());
    assert_eq!(end(&journal), before);
}
