//! Health is true: stalled replicas, lost client interfaces and hung stream writes.

use super::harness::Cluster;
use lockstep_api::admin::protocol::{Command, MemberView, Outcome, RemoveNode, TransferLeadership};
use lockstep_api::config::AgentName;
use lockstep_runtime::platform::Interface;
use std::time::Duration;

/// Gives a node's host one interface, with the address for clients unless `has_address` is false.
fn set_interface(cluster: &Cluster, at: usize, has_address: bool, is_up: bool) {
    let node = &cluster.nodes[at];
    node.machine.network().interfaces = vec![Interface {
        name: "eth0".to_owned(),
        address: has_address.then(|| node.address().ip()),
        is_up,
    }];
}

/// A cluster whose nodes have seen their interfaces, and its leader.
fn with_interfaces() -> (Cluster, usize) {
    let mut cluster = Cluster::new();
    (0..3).for_each(|at| set_interface(&cluster, at, true, true));
    cluster.run_for(Duration::from_millis(1_500));
    let leader = cluster.await_leader();
    (cluster, leader)
}

#[track_caller]
fn refusal(cluster: &mut Cluster, at: usize, command: Command) -> String {
    match cluster.command(at, command) {
        Outcome::Error(problem) => problem.message,
        Outcome::Ok(reply) => panic!("not refused: {reply:?}"),
    }
}

/// Regression: a follower answered heartbeats, but its log did not advance. The status called it healthy and promised that the
/// cluster would survive the loss of the other follower, after which nothing was acknowledged.
#[test]
fn stalled_follower_is_no_redundancy() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    let (stalled, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let survives = |cluster: &mut Cluster| {
        let members = cluster.view(leader).members;
        [leader, stalled, other].map(|at| members[at].quorum_survives.unwrap())
    };
    cluster.run_for(Duration::from_millis(100));
    cluster.nodes[stalled].hanging = Some(AgentName::Journal);
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(survives(&mut cluster), [true; 3], "idle is not stalled");

    cluster.trade(&mut clients, 2);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(survives(&mut cluster), [false, true, false]);
    let member = &cluster.view(leader).members[stalled];
    let has_no_progress = member
        .problems
        .contains(&MemberView::NO_PROGRESS.to_owned());
    assert!(member.connected && has_no_progress, "{member:?}");
    let to = Some(stalled as u64 + 1);
    let transfer = Command::TransferLeadership(TransferLeadership { to });
    let why = refusal(&mut cluster, leader, transfer);
    assert!(why.contains("makes no progress"), "{why}");
    let node = other as u64 + 1;
    let why = refusal(
        &mut cluster,
        leader,
        Command::RemoveNode(RemoveNode { node }),
    );
    assert!(why.contains("quorum would be lost"), "{why}");

    cluster.nodes[stalled].hanging = None;
    cluster.run("redundancy", |cluster| survives(cluster) == [true; 3]);
}

/// Regression: a leader whose NIC for clients was gone kept leading, and the followers kept redirecting clients to it.
#[test]
fn leader_without_client_interface_hands_over() {
    for (has_address, is_up) in [(false, true), (true, false)] {
        let (mut cluster, lost) = with_interfaces();
        set_interface(&cluster, lost, has_address, is_up);
        cluster.run("another leader", |cluster| {
            cluster.leader().is_some_and(|leader| leader != lost)
        });
        let leader = cluster.leader().unwrap();
        let member = &cluster.view(leader).members[lost];
        assert_eq!(member.problems, [MemberView::CLIENT_INTERFACE_DOWN]);
        set_interface(&cluster, lost, true, true);
        cluster.run_for(Duration::from_secs(12));
        assert!(cluster.view(leader).members[lost].problems.is_empty());
    }
}

/// A switch restarts. The leader's port goes down first and comes up last.
#[test]
fn leader_stays_if_all_nodes_lose_their_client_interface() {
    let (mut cluster, leader) = with_interfaces();
    let term = cluster.view(leader).term;
    for (is_up, order) in [(false, [0, 1, 2]), (true, [2, 1, 0])] {
        for after in order {
            set_interface(&cluster, (leader + after) % 3, true, is_up);
            cluster.run_for(Duration::from_millis(200));
        }
        cluster.run_for(Duration::from_secs(12));
        let view = cluster.view(leader);
        assert_eq!(view.term, term);
        let mut members = view.members.iter();
        assert!(members.all(|m| m.problems.is_empty() == is_up), "{view:?}");
    }
}

/// Regression: a node whose stream disk was frozen counted as healthy until its egress ring was full.
#[test]
fn leader_whose_stream_writes_hang_hands_over() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let hung = cluster.leader().unwrap();
    cluster.nodes[hung].hanging = Some(AgentName::Stream);
    cluster.run("another leader", |cluster| {
        cluster.leader().is_some_and(|leader| leader != hung)
    });
    let leader = cluster.leader().unwrap();
    let member = &cluster.view(leader).members[hung];
    assert_eq!(member.problems, [MemberView::DISK_FAILING]);
}
