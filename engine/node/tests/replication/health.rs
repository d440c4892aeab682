//! Health is true: stalled replicas, lost client interfaces and hung stream writes.

use crate::support::harness::{Cluster, Node};
use crate::support::membership::step;
use lockstep_admin_api::protocol::{
    AddNode, ChangeState, Command, MemberView, Outcome, RemoveNode, SwitchSite, TransferLeadership,
};
use lockstep_config::AgentName;
use lockstep_journal::storage::MemoryStorage;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::platform::Interface;
use std::assert_matches;
use std::time::Duration;

/// Gives a node's host one interface, with the address for clients unless `has_address` is false.
fn set_interface(cluster: &Cluster, at: usize, has_address: bool, is_up: bool) {
    let node = &cluster.nodes[at];
    node.machine.network().interfaces =
        vec![Interface { name: "eth0".to_owned(), address: has_address.then(|| node.address().ip()), is_up }];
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

/// Regression: a follower answered heartbeats, but its log did not advance. The status called it healthy and promised
/// that the cluster would survive the loss of the other follower, after which nothing was acknowledged.
#[test]
fn stalled_follower_is_no_redundancy() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    let stalled = (leader + 1) % 3;
    let other = (leader + 2) % 3;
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
    let has_no_progress = member.problems.contains(&MemberView::NO_PROGRESS.to_owned());
    assert!(member.connected && has_no_progress, "{member:?}");
    let to = Some(stalled as u64 + 1);
    let transfer = Command::TransferLeadership(TransferLeadership { to, force: false });
    let why = refusal(&mut cluster, leader, transfer);
    assert!(why.contains("makes no progress"), "{why}");
    let node = other as u64 + 1;
    let why = refusal(&mut cluster, leader, Command::RemoveNode(RemoveNode { node }));
    assert!(why.contains("quorum would be lost"), "{why}");

    cluster.nodes[stalled].hanging = None;
    cluster.run("redundancy", |cluster| survives(cluster) == [true; 3]);
}

/// Regression: a leader whose NIC for clients was gone kept leading, and the followers kept redirecting clients to it.
#[test]
#[ignore = "slow: CI runs it"]
fn leader_without_client_interface_hands_over() {
    for (has_address, is_up) in [(false, true), (true, false)] {
        let (mut cluster, lost) = with_interfaces();
        set_interface(&cluster, lost, has_address, is_up);
        cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != lost));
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
    cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != hung));
    let leader = cluster.leader().unwrap();
    let member = &cluster.view(leader).members[hung];
    assert_eq!(member.problems, [MemberView::DISK_STALLED]);
}

/// Regression: a new standby counted as caught up once it had replicated the log, while its engine still allocated the
/// state. The site switch that `cluster rejoin` requested next was refused.
#[test]
#[ignore = "slow: CI runs it"]
fn new_node_has_caught_up_only_when_it_has_applied_the_log() {
    for standby in [true, false] {
        let mut cluster = Cluster::new();
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
        let leader = cluster.leader().unwrap();
        let add = Command::AddNode(AddNode { node: Some(4), standby });
        let state = |cluster: &mut Cluster| step(cluster, leader, &add).unwrap().state;
        cluster.run("the learner", |cluster| state(cluster) == ChangeState::AwaitingNode);
        cluster.add(4, &[1, 2, 3, 4]);
        cluster.nodes[3].hanging = Some(AgentName::Engine);
        let waiting = [ChangeState::AwaitingNode, ChangeState::Copying, ChangeState::CatchingUp];
        for _ in 0..500 {
            let state = state(&mut cluster);
            assert!(waiting.contains(&state), "{state:?}");
        }
        let members = cluster.view(leader).members;
        assert_eq!(members[3].lag_batches, Some(0), "it has replicated everything");
        cluster.nodes[3].hanging = None;
        cluster.run("the new node", |cluster| state(cluster) == ChangeState::Done);
        if standby {
            let moved = cluster.command(leader, Command::SwitchSite(SwitchSite { to: 4, force: false }));
            assert_matches!(moved, Outcome::Ok(_));
        }
    }
}

/// Regression: `admin status` did not show which node had responded, nor its role.
#[test]
fn status_names_the_node_and_its_role() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    for at in 0..3 {
        let status = cluster.admin(at, r#""show_status""#);
        assert_eq!(status["node"], at + 1);
        assert_eq!(status["role"], if at == leader { "leader" } else { "follower" });
    }
}

/// Regression: a restored node that waited for its promotion logged that its backup was stalled and ahead of its
/// journal. The journal had every batch; the node only did not know yet that the last one was committed.
#[test]
fn backup_does_not_fail_while_the_node_waits_for_a_quorum() {
    let mut cluster = Cluster::with(|config| config.archive.continuous = true);
    cluster.nodes[0].running = None;
    cluster.nodes[0].archive = Some(MemoryStorage::new());
    cluster.nodes[0].start();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.run_for(Duration::from_millis(1_100));
    let copied = cluster.nodes[0].counter(CounterId::BackupSequence);
    cluster.nodes.iter_mut().for_each(Node::lose_power);
    cluster.nodes[0].start();
    for _ in 0..30 {
        cluster.run_for(Duration::from_millis(500));
        let node = &cluster.nodes[0];
        assert!(node.counter(CounterId::AppliedSequence) < copied);
        let mut workers = node.running.as_ref().unwrap().workers.iter();
        let backup = workers.find(|worker| worker.name() == "backup").unwrap();
        let pause_ns = backup.due_ns().unwrap() - node.machine.now().monotonic_ns;
        assert!(pause_ns < 1_000_000_000, "it backs off after a failure");
    }
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.run("the backup", |cluster| cluster.nodes[0].counter(CounterId::BackupSequence) >= copied);
}

/// Regression: a node whose control thread was stuck counted as healthy, although it could neither roll a day nor
/// execute a command.
#[test]
#[ignore = "slow: CI runs it"]
fn leader_with_a_stuck_control_thread_hands_over() {
    let mut cluster = Cluster::new();
    let stuck = cluster.await_leader();
    let run_seconds = |cluster: &mut Cluster, seconds| {
        (0..200 * seconds).for_each(|_| cluster.step_by(Duration::from_millis(5)));
    };
    cluster.nodes[stuck].hanging_worker = Some("operator");
    run_seconds(&mut cluster, 14);
    assert_eq!(cluster.leader(), Some(stuck), "an overloaded host is no reason");
    run_seconds(&mut cluster, 8);
    let leader = cluster.await_leader();
    assert_ne!(leader, stuck);
    assert_eq!(cluster.view(leader).members[stuck].problems, ["control thread stalled"]);
    cluster.nodes[stuck].hanging_worker = None;
    run_seconds(&mut cluster, 11);
    assert!(cluster.view(leader).members[stuck].problems.is_empty());
}
