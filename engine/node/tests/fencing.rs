//! Fencing: when a lost site returns after a forced promotion, any node that knows of the promotion
//! fences it.

use super::harness::Group;
use super::replacement::step;
use super::site::{STANDBY, Venue};
use lockstep_api::admin::protocol::{
    AcceptedLoss, AddNode, ChangeState, Command, FencedView, Outcome, PromoteNode, RemoveNode,
    ReplaceNode, TransferLeadership,
};
use lockstep_pipeline::status::Status;
use lockstep_runtime::counters::CounterId;
use std::net::IpAddr;
use std::time::Duration;

/// A returning node is fenced within this time.
const FENCED_WITHIN: Duration = Duration::from_secs(3);

pub fn serves(group: &Group, at: usize) -> bool {
    group.nodes[at].status().is_some_and(Status::is_serving)
}

/// Waits until the node at index `at` is the serving leader.
pub fn leads(group: &mut Group, at: usize) {
    group.run("its leadership", |group| serves(group, at));
}

pub fn host(id: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, id])
}

/// Repeats a membership command on the node at `at` until the change reaches `state`.
pub fn repeat_until(group: &mut Group, at: usize, request: &Command, state: ChangeState) {
    for _ in 0..200 {
        leads(group, at);
        if step(group, at, request).unwrap().state == state {
            return;
        }
        group.run_for(Duration::from_millis(20));
    }
    panic!("{request:?}: never {state:?}");
}

/// Adds a voter through the leader at `at`. Returns the new node's index.
fn add_voter(group: &mut Group, at: usize, id: u8, members: &[u8]) -> usize {
    let request = Command::AddNode(AddNode {
        node: Some(id.into()),
        standby: false,
    });
    repeat_until(group, at, &request, ChangeState::AwaitingNode);
    group.add(id, members);
    repeat_until(group, at, &request, ChangeState::Done);
    group.nodes.len() - 1
}

fn remove(group: &mut Group, at: usize, node: u64) {
    let request = Command::RemoveNode(RemoveNode { node });
    repeat_until(group, at, &request, ChangeState::Done);
}

/// Returns the fenced nodes in the cluster status, and whether each has been notified.
pub fn fenced_nodes(group: &mut Group, at: usize) -> Vec<(u64, bool)> {
    let view = group.view(at).fenced;
    view.iter()
        .map(|known| (known.node, known.notified))
        .collect()
}

/// Restarts the nodes at `old`. Asserts that none of them ever serves a client, and that all exit
/// in time.
fn restart_and_assert_fenced(group: &mut Group, old: &[usize]) {
    for at in old {
        group.nodes[*at].may_exit = true;
        group.nodes[*at].exit = None;
        group.nodes[*at].start();
    }
    let took = group.run("the old site to exit", |group| {
        assert!(!old.iter().any(|at| serves(group, *at)), "split brain");
        old.iter().all(|at| group.nodes[*at].running.is_none())
    });
    assert!(took <= FENCED_WITHIN, "{took:?}");
    for at in old {
        let reason = group.nodes[*at].exit.as_ref().unwrap().to_string();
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
    let group = &mut venue.group;
    let five = add_voter(group, STANDBY, 5, &[4, 5]);
    let six = add_voter(group, STANDBY, 6, &[4, 5, 6]);
    let to = Command::TransferLeadership(TransferLeadership { to: Some(6) });
    assert!(matches!(group.command(STANDBY, to), Outcome::Ok(_)));
    leads(group, six);
    group.nodes[STANDBY].may_exit = true;
    remove(group, six, 4);
    group.run("node 4 to exit", |group| {
        group.nodes[STANDBY].running.is_none()
    });
    // The fenced nodes' addresses must survive a restart.
    for at in [five, six] {
        group.nodes[at].running = None;
    }
    for at in [five, six] {
        group.nodes[at].start();
    }
    group.await_leader();
    venue
}

/// Regression: site A was lost and node 4 at site B was promoted. Later, new nodes replaced node 4.
/// When site A returned, its nodes knew only each other and node 4, and no node at site B knew
/// them. They elected a leader and accepted orders.
#[test]
fn lost_site_is_fenced_after_all_its_peers_were_replaced() {
    let mut venue = promoted_and_replaced();
    let group = &mut venue.group;
    let leader = group.await_leader();
    let expected = |is_notified| [1, 2, 3].map(|node| (node, is_notified));
    assert_eq!(fenced_nodes(group, leader), expected(false));
    let address = group.view(leader).fenced[0].address.clone();
    assert_eq!(address.as_deref(), Some("10.0.0.1:9000"));

    // Regression: an operator removed node 3 from the list as permanently lost. It returned, and
    // was never fenced.
    remove(group, leader, 3);
    assert_eq!(fenced_nodes(group, leader), expected(false)[..2]);
    restart_and_assert_fenced(group, &[0, 1, 2]);
    group.run("the notifications", |group| {
        fenced_nodes(group, leader) == expected(true)[..2]
    });
    let at_leader: Vec<FencedView> = group.view(leader).fenced;
    let other = if leader == 4 { 5 } else { 4 };
    group.run("the follower's status", |group| {
        let view = group.view(other).fenced;
        view.iter()
            .map(|v| v.notified)
            .eq(at_leader.iter().map(|v| v.notified))
    });

    // Node 1 is decommissioned. The removal reaches the follower, and survives its restart.
    remove(group, leader, 1);
    let left = [(2, true)];
    group.run("the follower's status", |group| {
        fenced_nodes(group, other) == left
    });
    group.nodes[other].running = None;
    group.nodes[other].start();
    group.await_convergence();
    assert_eq!(fenced_nodes(group, other), left);
}

/// A second site is lost in the same way, and the promoted node is replaced again. Both old sites
/// are fenced.
#[test]
fn two_lost_sites_are_both_fenced() {
    let mut venue = promoted_and_replaced();
    let group = &mut venue.group;
    group.nodes[4].running = None;
    group.run_for(Duration::from_secs(2));
    let request = Command::PromoteNode(PromoteNode {
        fenced_by: "node 5 burned".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: false,
        dry_run: false,
    });
    let promoted = group.command(5, request);
    assert!(matches!(promoted, Outcome::Ok(_)), "{promoted:?}");
    leads(group, 5);
    let seven = add_voter(group, 5, 7, &[6, 7]);
    let to = Command::TransferLeadership(TransferLeadership { to: Some(7) });
    assert!(matches!(group.command(5, to), Outcome::Ok(_)));
    leads(group, seven);
    group.nodes[5].may_exit = true;
    remove(group, seven, 6);
    let all = fenced_nodes(group, seven);
    assert!(
        all.iter().map(|(node, _)| *node).eq([1, 2, 3, 5]),
        "{all:?}"
    );
    restart_and_assert_fenced(group, &[0, 1, 2]);
    restart_and_assert_fenced(group, &[4]);
    assert!(serves(group, seven));
}

/// Only one node of the old site is reachable. It fences its peers before it exits.
#[test]
fn fenced_node_fences_its_whole_site() {
    let mut venue = promoted_and_replaced();
    let group = &mut venue.group;
    let new = [5, 6].map(host);
    group.network.partition(&new, &[host(1), host(3)]);
    restart_and_assert_fenced(group, &[0, 1, 2]);
}

/// After a full restart with all nodes present, the cluster serves at once. An absent node may have
/// been promoted, so clients then wait long enough for it to fence its peers.
#[test]
fn only_full_restart_with_absent_member_delays_service() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    let restart = |group: &mut Group, all: &[usize]| {
        group.nodes.iter_mut().for_each(|node| node.running = None);
        group.run_for(Duration::from_secs(1));
        all.iter().for_each(|at| group.nodes[*at].start());
        group.run("a leader", |group| group.leader().is_some())
    };
    let whole = restart(group, &[0, 1, 2, 3]);
    assert!(whole < Duration::from_millis(500), "{whole:?}");
    let without_standby = restart(group, &[0, 1, 2]);
    assert!(without_standby >= FENCED_WITHIN, "{without_standby:?}");

    // A failover is not a full restart: it does not wait, although nodes are absent.
    let leader = group.await_leader();
    let fresh = (leader + 1) % 3;
    group.nodes[fresh].running = None;
    group.nodes[fresh].start();
    group.run_for(Duration::from_millis(300));
    group.nodes[leader].running = None;
    let failover = group.run("the next leader", |group| group.leader().is_some());
    assert!(failover < Duration::from_millis(500), "{failover:?}");
}

/// Regression: only node 2 of the old site was reachable. It was fenced, and exited. Then nodes 1
/// and 3 returned. Node 2 exited immediately at every start, and the other two traded.
#[test]
fn fenced_node_fences_peers_that_start_later() {
    let mut venue = promoted_and_replaced();
    let group = &mut venue.group;
    group
        .network
        .partition(&[5, 6].map(host), &[host(1), host(3)]);
    restart_and_assert_fenced(group, &[1]);
    restart_and_assert_fenced(group, &[0, 1, 2]);
}

/// Asserts that no running node refuses a handshake, or is refused, once the cluster has settled.
#[track_caller]
fn assert_no_refusals(group: &mut Group) {
    let refusals = |group: &Group| -> Vec<_> {
        let running = group.nodes.iter().filter(|node| node.running.is_some());
        let count = running.map(|node| (node.id, node.counter(CounterId::PeerRejections)));
        count.collect()
    };
    group.run_for(Duration::from_secs(1));
    let before = refusals(group);
    // Longer than the longest backoff between two connection attempts.
    group.run_for(Duration::from_secs(11));
    assert_eq!(refusals(group), before);
}

/// Story: a machine of the lost site rejoined as node 5. Node 4 kept connecting to its address to reach node 1, five times a
/// second, and both nodes logged the refusal until they were restarted.
#[test]
fn a_rejoined_machine_is_not_contacted_under_its_old_id() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let group = &mut venue.group;
    let add = Command::AddNode(AddNode {
        node: Some(5),
        standby: true,
    });
    repeat_until(group, STANDBY, &add, ChangeState::AwaitingNode);
    group.add_at(5, 1, &[4, 5]);
    repeat_until(group, STANDBY, &add, ChangeState::Done);
    assert_no_refusals(group);
}

/// Regression: the same happened when a host with a new disk replaced its own former node.
#[test]
fn a_replacement_at_the_same_address_is_not_contacted_under_the_old_id() {
    let mut group = Group::new();
    group.await_leader();
    group.await_convergence();
    group.nodes[0].running = None;
    group.run_for(Duration::from_secs(2));
    let leader = group.await_leader();
    let replace = Command::ReplaceNode(ReplaceNode {
        node: 1,
        by: Some(4),
    });
    repeat_until(&mut group, leader, &replace, ChangeState::AwaitingNode);
    group.add_at(4, 1, &[2, 3, 4]);
    repeat_until(&mut group, leader, &replace, ChangeState::Done);
    assert_no_refusals(&mut group);
}
