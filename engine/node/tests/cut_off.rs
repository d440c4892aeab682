//! A site that was cut off comes back, and hears that the group has gone on without it, whoever is left to tell it.

use super::group::Group;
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

/// An old node that comes back hears it within this time.
const HEARS_WITHIN: Duration = Duration::from_secs(3);

pub fn serves(group: &Group, at: usize) -> bool {
    group.nodes[at].status().is_some_and(Status::is_serving)
}

/// The node at this place leads.
pub fn leads(group: &mut Group, at: usize) {
    group.run("its leadership", |group| serves(group, at));
}

pub fn host(number: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, number])
}

/// The operator of the node at `at` repeats a command until it is done.
pub fn until_done(group: &mut Group, at: usize, asked: &Command, state: ChangeState) {
    for _ in 0..200 {
        leads(group, at);
        if step(group, at, asked).unwrap().state == state {
            return;
        }
        group.run_for(Duration::from_millis(20));
    }
    panic!("{asked:?}: never {state:?}");
}

/// A further voter comes in. `at`: the leader. Returns the new node's place.
fn bring_in(group: &mut Group, at: usize, number: u8, members: &[u8]) -> usize {
    let asked = Command::AddNode(AddNode {
        node: Some(number.into()),
        standby: false,
    });
    until_done(group, at, &asked, ChangeState::AwaitingNode);
    group.add(number, members);
    until_done(group, at, &asked, ChangeState::Done);
    group.nodes.len() - 1
}

fn remove(group: &mut Group, at: usize, node: u64) {
    let asked = Command::RemoveNode(RemoveNode { node });
    until_done(group, at, &asked, ChangeState::Done);
}

/// Which nodes the status names as cut off, and whether they have heard.
pub fn cut_off(group: &mut Group, at: usize) -> Vec<(u64, bool)> {
    let view = group.view(at).fenced;
    view.iter()
        .map(|known| (known.node, known.notified))
        .collect()
}

/// The old nodes at `old` get their power back. None of them ever serves a client, and all end in time.
fn return_in_vain(group: &mut Group, old: &[usize]) {
    for at in old {
        group.nodes[*at].may_end = true;
        group.nodes[*at].ended = None;
        group.nodes[*at].start();
    }
    let took = group.run("the end of the old site", |group| {
        assert!(!old.iter().any(|at| serves(group, *at)), "two venues");
        old.iter().all(|at| group.nodes[*at].running.is_none())
    });
    assert!(took <= HEARS_WITHIN, "{took:?}");
    for at in old {
        let why = group.nodes[*at].ended.as_ref().unwrap().to_string();
        assert!(why.contains("cluster rejoin"), "{why}");
    }
}

/// The site of nodes 1 to 3 is lost, node 4 goes on alone, and nodes 5 and 6 take its place. They are at the places 4 and 5.
fn exchanged() -> Venue {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let group = &mut venue.group;
    let five = bring_in(group, STANDBY, 5, &[4, 5]);
    let six = bring_in(group, STANDBY, 6, &[4, 5, 6]);
    let to = Command::TransferLeadership(TransferLeadership { to: Some(6) });
    assert!(matches!(group.command(STANDBY, to), Outcome::Ok(_)));
    leads(group, six);
    group.nodes[STANDBY].may_end = true;
    remove(group, six, 4);
    group.run("the end of node 4", |group| {
        group.nodes[STANDBY].running.is_none()
    });
    // A restart must not take the addresses with it.
    for at in [five, six] {
        group.nodes[at].running = None;
    }
    for at in [five, six] {
        group.nodes[at].start();
    }
    group.await_leader();
    venue
}

/// Story: site A burned, and node 4 of site B went on alone. Later, newer machines took its place, and it was switched off. Then site A got
/// its power back. Its nodes knew only each other and node 4, and nobody of site B knew them. They elected a leader and took orders.
#[test]
fn a_lost_site_is_told_although_all_whom_it_knew_were_exchanged() {
    let mut venue = exchanged();
    let group = &mut venue.group;
    let leader = group.await_leader();
    let told = |is_told| [1, 2, 3].map(|node| (node, is_told));
    assert_eq!(cut_off(group, leader), told(false));
    let address = group.view(leader).fenced[0].address.clone();
    assert_eq!(address.as_deref(), Some("10.0.0.1:9000"));

    // Story: an operator took node 3 off the list, because it would never come back. It did, and nobody told it.
    remove(group, leader, 3);
    assert_eq!(cut_off(group, leader), told(false)[..2]);
    return_in_vain(group, &[0, 1, 2]);
    group.run("the news", |group| {
        cut_off(group, leader) == told(true)[..2]
    });
    let told_by: Vec<FencedView> = group.view(leader).fenced;
    let other = if leader == 4 { 5 } else { 4 };
    group.run("the news elsewhere", |group| {
        let view = group.view(other).fenced;
        view.iter()
            .map(|v| v.notified)
            .eq(told_by.iter().map(|v| v.notified))
    });

    // Nobody will ever start node 1 again. The other node hears that too, and a restart changes nothing.
    remove(group, leader, 1);
    let left = [(2, true)];
    group.run("the news elsewhere", |group| cut_off(group, other) == left);
    group.nodes[other].running = None;
    group.nodes[other].start();
    group.agree();
    assert_eq!(cut_off(group, other), left);
}

/// A second site is lost in the same way, and its successors are exchanged too. Both old sites are told.
#[test]
fn the_nodes_of_two_lost_sites_are_told() {
    let mut venue = exchanged();
    let group = &mut venue.group;
    group.nodes[4].running = None;
    group.run_for(Duration::from_secs(2));
    let asked = Command::PromoteNode(PromoteNode {
        fenced_by: "node 5 burned".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: false,
        dry_run: false,
    });
    let promoted = group.command(5, asked);
    assert!(matches!(promoted, Outcome::Ok(_)), "{promoted:?}");
    leads(group, 5);
    let seven = bring_in(group, 5, 7, &[6, 7]);
    let to = Command::TransferLeadership(TransferLeadership { to: Some(7) });
    assert!(matches!(group.command(5, to), Outcome::Ok(_)));
    leads(group, seven);
    group.nodes[5].may_end = true;
    remove(group, seven, 6);
    let all = cut_off(group, seven);
    assert!(
        all.iter().map(|(node, _)| *node).eq([1, 2, 3, 5]),
        "{all:?}"
    );
    return_in_vain(group, &[0, 1, 2]);
    return_in_vain(group, &[4]);
    assert!(serves(group, seven));
}

/// Only one node of the old site can be reached. It tells the others before it ends.
#[test]
fn one_node_that_hears_it_tells_its_whole_site() {
    let mut venue = exchanged();
    let group = &mut venue.group;
    let new = [5, 6].map(host);
    group.network.partition(&new, &[host(1), host(3)]);
    return_in_vain(group, &[0, 1, 2]);
}

/// A group that was stopped and is started again waits for nobody, if all are there. If one is away, that one may have gone on without the
/// others, so clients wait until it could have told them.
#[test]
fn only_a_group_that_starts_without_one_of_its_members_waits_for_it() {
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
    assert!(without_standby >= HEARS_WITHIN, "{without_standby:?}");

    // A change of the leader is no start of the group: nobody waits, although members are away.
    let leader = group.await_leader();
    let fresh = (leader + 1) % 3;
    group.nodes[fresh].running = None;
    group.nodes[fresh].start();
    group.run_for(Duration::from_millis(300));
    group.nodes[leader].running = None;
    let failover = group.run("the next leader", |group| group.leader().is_some());
    assert!(failover < Duration::from_millis(500), "{failover:?}");
}

/// Story: only node 2 of the old site could be reached. It heard that the group had gone on, and ended. Then nodes 1 and 3 got their power back. Whenever node 2 was
/// started, it ended at once, and the other two traded.
#[test]
fn a_node_that_has_heard_it_tells_those_that_start_later() {
    let mut venue = exchanged();
    let group = &mut venue.group;
    group
        .network
        .partition(&[5, 6].map(host), &[host(1), host(3)]);
    return_in_vain(group, &[1]);
    return_in_vain(group, &[0, 1, 2]);
}

/// Asserts that no running node refuses a handshake, or is refused, once the cluster has settled.
#[track_caller]
fn assert_no_refusals(group: &mut Group) {
    let refusals = |group: &Group| -> Vec<_> {
        let running = group.nodes.iter().filter(|node| node.running.is_some());
        let count = running.map(|node| (node.number, node.counter(CounterId::PeerRejections)));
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
    until_done(group, STANDBY, &add, ChangeState::AwaitingNode);
    group.add_at(5, 1, &[4, 5]);
    until_done(group, STANDBY, &add, ChangeState::Done);
    assert_no_refusals(group);
}

/// Story: the same happened when a machine with a new disk replaced the node that it had been.
#[test]
fn a_replacement_at_the_same_address_is_not_contacted_under_the_old_id() {
    let mut group = Group::new();
    group.await_leader();
    group.agree();
    group.nodes[0].running = None;
    group.run_for(Duration::from_secs(2));
    let leader = group.await_leader();
    let replace = Command::ReplaceNode(ReplaceNode {
        node: 1,
        by: Some(4),
    });
    until_done(&mut group, leader, &replace, ChangeState::AwaitingNode);
    group.add_at(4, 1, &[2, 3, 4]);
    until_done(&mut group, leader, &replace, ChangeState::Done);
    assert_no_refusals(&mut group);
}
