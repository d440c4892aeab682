//! Forced promotion: which nodes may be promoted, and how two competing promotions are resolved.

use crate::support::harness::{Cluster, host_ip};
use crate::support::leadership::{leads, serves};
use crate::support::membership::repeat_until;
use crate::support::recovery::{fenced_nodes, promote_with_any_loss};
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{AcceptedLoss, AddNode, ChangeState, Command, Outcome, PromoteNode};
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::directory::{HardStateLoad, read_meta};
use lockstep_journal::storage::Storage;
use lockstep_runtime::platform::Platform;
use std::assert_matches;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

/// Regression: a standby's key file was replaced. After its next start every peer rejected it, so
/// the cluster appeared lost, and the standby was promoted while the cluster traded.
#[test]
fn standby_with_wrong_key_is_not_promoted() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let standby = &mut cluster.nodes[STANDBY];
    standby.running = None;
    standby.set_keys(b"the key of last year", None);
    standby.start();
    cluster.run_for(LONG);
    let reason = promote_with_any_loss(cluster, STANDBY).expect("it was promoted");
    assert!(reason.contains("may be healthy") && reason.contains("unauthenticated"), "{reason}");
    assert!(reason.contains("another cluster key"), "{reason}");
    venue.trade();
}

/// Regression: a copy of a standby's directory was started on another host for inspection. The
/// peers rejected it because the real standby was connected, so to the copy the cluster appeared
/// lost.
#[test]
fn stray_copy_of_standby_is_not_promoted() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    cluster.stop(STANDBY);
    let copy = cluster.nodes[STANDBY].disk.copy();
    cluster.nodes[STANDBY].start();
    cluster.await_convergence();
    cluster.add(9, &[1, 2, 3, 9]);
    let stray = cluster.nodes.last_mut().unwrap();
    stray.running = None;
    stray.disk = copy;
    stray.config.cluster.node = 4;
    let mut members = stray.config.cluster.nodes.iter_mut();
    members.find(|member| member.node == 9).unwrap().node = 4;
    stray.start();
    cluster.run_for(LONG);
    let reason = promote_with_any_loss(cluster, STANDBY + 1).expect("it was promoted");
    assert!(reason.contains("does not accept this one"), "{reason}");
    assert!(reason.contains("another node with this id is already connected"), "{reason}");
    venue.trade();
}

/// Regression: the longer log was looked at only after the probes of the lost site. If its node crashed in that second,
/// the promotion gave up records that a restart would have saved.
#[test]
fn a_longer_log_refuses_a_promotion_even_if_its_node_crashes_during_the_command() {
    let mut venue = Venue::with_standby();
    venue.cluster.network.partition(&[1, 2, 3].map(host_ip), &[host_ip(4)]);
    venue.trade();
    let cluster = &mut venue.cluster;
    cluster.run_for(LONG);
    cluster.network.heal_all();
    cluster.network.partition(&[1, 2].map(host_ip), &[3, 4].map(host_ip));
    (0..STANDBY).for_each(|at| cluster.nodes[at].running = None);
    cluster.nodes[2].start();
    cluster.run_for(2 * LONG);
    let request =
        PromoteNode { fenced_by: "a test".to_owned(), accept_loss: AcceptedLoss::Unknown, ..PromoteNode::default() };
    let reply = cluster.nodes[STANDBY].running.as_ref().unwrap().commands.give(Command::PromoteNode(request), "a test");
    cluster.run_for(Duration::from_millis(200));
    cluster.nodes[2].running = None;
    cluster.run_for(2 * LONG);
    let outcome = reply.try_recv().unwrap();
    assert_matches!(&outcome, Outcome::Error(it) if it.message.contains("node 3 has"));
    // If that node stays down, the operator must still get a leader.
    assert_eq!(promote_with_any_loss(cluster, STANDBY), None);
}

fn timeline_id(cluster: &Cluster, at: usize) -> u64 {
    let journal = cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let meta = read_meta(&journal).unwrap();
    let load = HardStateLoad::read(&journal, &meta).unwrap();
    load.state.membership.timeline_id
}

/// Regression: a standby was copied to a second host, and both were promoted within minutes. They
/// chose the same timeline id, so the divergence of their logs went undetected.
#[test]
fn two_copies_of_one_node_start_different_timelines() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    let cluster = &mut venue.cluster;
    cluster.stop(STANDBY);
    let copy = cluster.nodes[STANDBY].disk.copy();
    let now_ns = cluster.nodes[STANDBY].machine.wall_ns();
    let mut begun = Vec::new();
    for disk in [copy.copy(), copy] {
        let node = &mut cluster.nodes[STANDBY];
        // Each copy runs on its own host, with its own log buffer.
        node.lose_power();
        node.disk = disk;
        node.machine.set_wall_ns(now_ns);
        node.start();
        cluster.run_for(Duration::from_millis(100));
        assert_eq!(promote_with_any_loss(cluster, STANDBY), None);
        leads(cluster, STANDBY);
        begun.push(timeline_id(cluster, STANDBY));
    }
    assert!(begun[0] != 0 && begun[0] != begun[1], "{begun:x?}");
}

/// Regression: two operators each promoted a standby, and both traded (split brain). The later one
/// exits once they connect, even if it is not in the earlier one's configuration.
#[test]
fn later_of_two_promoted_standbys_is_fenced() {
    const OTHER: usize = STANDBY + 1;
    for order in [[STANDBY, OTHER], [OTHER, STANDBY]] {
        let mut venue = Venue::with_standby();
        let cluster = &mut venue.cluster;
        let leader = cluster.await_leader();
        let request = Command::AddNode(AddNode { node: Some(5), standby: true });
        repeat_until(cluster, leader, &request, ChangeState::AwaitingNode);
        cluster.add(5, &[1, 2, 3, 4, 5]);
        repeat_until(cluster, leader, &request, ChangeState::Done);
        cluster.await_convergence();
        cluster.network.partition(&[host_ip(4)], &[host_ip(5)]);
        venue.lose_site();
        let cluster = &mut venue.cluster;
        for at in order {
            assert_eq!(promote_with_any_loss(cluster, at), None);
            leads(cluster, at);
            cluster.run_for(LONG);
        }
        let [first, second] = order;
        assert!(serves(cluster, first) && serves(cluster, second));
        cluster.nodes[second].may_exit = true;
        cluster.network.heal_all();
        cluster.run("the later one to exit", |cluster| cluster.nodes[second].running.is_none());
        let reason = cluster.nodes[second].exit.as_ref().unwrap().to_string();
        assert!(reason.contains("cluster loss"), "{reason}");
        let node = u64::from(cluster.nodes[second].id);
        cluster.run("the notification", |cluster| fenced_nodes(cluster, first).contains(&(node, true)));
        venue.log_in_at(first);
        venue.trade();
    }
}

/// Regression: the wrong node was promoted, and powered off two seconds later. Then the right one
/// was promoted, and traded. Weeks later the first one was powered on. Its promotion was earlier,
/// so it fenced the live cluster, and everything since was undone.
#[test]
fn mistaken_promotion_does_not_fence_live_cluster() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let mistaken = (cluster.leader().unwrap() + 1) % STANDBY;
    let all: Vec<_> = (1..=4).map(host_ip).collect();
    cluster.network.partition(&all[..STANDBY], &all[STANDBY..]);
    (0..STANDBY).filter(|at| *at != mistaken).for_each(|at| cluster.nodes[at].running = None);
    cluster.run_for(LONG);
    assert_eq!(promote_with_any_loss(cluster, mistaken), None);
    leads(cluster, mistaken);
    cluster.run_for(LONG);
    cluster.nodes[mistaken].running = None;
    assert_eq!(promote_with_any_loss(cluster, STANDBY), None);
    leads(cluster, STANDBY);
    venue.log_in_at(STANDBY);
    (0..30).for_each(|_| venue.trade());

    let cluster = &mut venue.cluster;
    cluster.network.heal_all();
    let old = &mut cluster.nodes[mistaken];
    old.may_exit = true;
    old.start();
    cluster.run("the mistaken node to exit", |cluster| cluster.nodes[mistaken].running.is_none());
    let reason = cluster.nodes[mistaken].exit.as_ref().unwrap().to_string();
    assert!(reason.contains("is fenced"), "{reason}");
    cluster.run_for(LONG);
    assert!(serves(cluster, STANDBY));
    venue.trade();
}
