//! `cluster replace`, `add` and `remove`: membership changes while clients trade.

use super::failures::stop_with_snapshot;
use super::harness::Group;
use super::stepped::{Client, formatted};
use lockstep_api::admin::protocol::{
    AddNode, ChangeState, Command, MembershipChange, Outcome, RemoveNode, ReplaceNode,
};
use lockstep_api::config::JOURNAL_DIRECTORY;
use lockstep_journal::archive::{Archive, ArchiveKind};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_runtime::fatal::ExitCode;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

/// Sends one request of a membership change. Returns its progress, or the error message.
pub fn step(group: &mut Group, at: usize, request: &Command) -> Result<MembershipChange, String> {
    match group.command(at, request.clone()) {
        Outcome::Ok(view) => Ok(view.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem.message),
    }
}

/// Trades and repeats the request until the change reaches `state`. Returns the id of the affected
/// node.
#[track_caller]
pub fn trade_until(
    group: &mut Group,
    clients: &mut [Client; 2],
    trades: &mut u32,
    request: &Command,
    state: ChangeState,
) -> u64 {
    let mut request = request.clone();
    for _ in 0..100 {
        let leader = group.await_leader();
        let view = step(group, leader, &request).unwrap();
        if let (
            ChangeState::Proposed,
            Command::AddNode(AddNode { node: new, .. })
            | Command::ReplaceNode(ReplaceNode { by: new, .. }),
        ) = (view.state, &mut request)
        {
            *new = Some(view.node);
        }
        if view.state == state {
            return view.node;
        }
        *trades += 1;
        group.trade(clients, *trades);
    }
    panic!("never {state:?}");
}

#[track_caller]
fn assert_removed(group: &Group, at: usize) {
    let exit = group.nodes[at].exit.as_ref().expect("it exits");
    assert_eq!(exit.code, ExitCode::Removed, "{exit}");
    assert!(exit.message.contains("cluster add"), "{exit}");
}

/// Returns the ids of the remaining nodes and of the new one.
fn members(group: &Group, lost: usize, new: u8) -> Vec<u8> {
    let mut members: Vec<_> = group.nodes.iter().map(|node| node.id).collect();
    members.remove(lost);
    members.push(new);
    members
}

#[test]
fn replacement_restores_fault_tolerance() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[lost].running = None;

    let node = group.nodes[lost].id.into();
    let request = Command::ReplaceNode(ReplaceNode { node, by: None });
    let refused = step(&mut group, other, &request).unwrap_err();
    assert!(refused.contains("run the command there"), "{refused}");
    let by = trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::AwaitingNode,
    );
    assert_eq!(by, 4, "an id is never reused");
    let by = Some(by);
    let request = Command::ReplaceNode(ReplaceNode { node, by });
    let members = members(&group, lost, 4);
    group.add(4, &members);
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::Done,
    );
    group.await_convergence();

    // The new node is one of the two survivors.
    group.nodes[leader].running = None;
    let mut clients = group.log_in(clients.map(|client| client.messages));
    trades += 1;
    group.trade(&mut clients, trades);

    // The replaced node returns with its old disk. It is notified of its removal, and exits.
    group.nodes[lost].may_exit = true;
    group.nodes[lost].start();
    group.run_for(LONG);
    assert_removed(&group, lost);
    let serving = group.await_leader();
    assert_ne!(serving, lost);
    let view = group.view(serving);
    let voters = view.members.iter().map(|member| member.node);
    assert!(voters.eq(members.iter().map(|n| u64::from(*n))), "{view:?}");
    let gone = if serving == 3 { other } else { 3 };
    group.nodes[gone].running = None;
    group.run_for(LONG);
    assert_eq!(group.leader(), None, "an old vote counted");

    // The membership survives a restart, although two configuration files still list the old nodes.
    for at in [leader, other, 3] {
        group.nodes[at].running = None;
        group.nodes[at].start();
    }
    let mut clients = group.log_in(clients.map(|client| client.messages));
    trades += 1;
    group.trade(&mut clients, trades);
    group.await_convergence();
}

/// During state sync the new node loses its disk too, and the leader changes. The operator repeats
/// the command.
#[test]
fn interrupted_replacement_resumes() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[lost].running = None;
    let request = Command::ReplaceNode(ReplaceNode {
        node: group.nodes[lost].id.into(),
        by: Some(7),
    });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::AwaitingNode,
    );
    let members = members(&group, lost, 7);
    group.add(7, &members);
    (0..40).for_each(|_| group.step());
    group.nodes[3].lose_power();
    group.nodes[3].disk = formatted(1, 99);

    group.nodes[leader].running = None;
    group.run_for(LONG);
    assert_eq!(group.leader(), None, "one of three is left");
    group.nodes[leader].start();
    let to = group.nodes[other].id;
    let before = group.await_leader();
    if before != other {
        group.admin(
            before,
            &format!(r#"{{"transfer_leadership":{{"to":{to}}}}}"#),
        );
    }
    let mut clients = group.log_in(clients.map(|client| client.messages));
    group.nodes[3].start();
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::Done,
    );
    group.await_convergence();
    group.nodes[other].running = None;
    let mut clients = group.log_in(clients.map(|client| client.messages));
    trades += 1;
    group.trade(&mut clients, trades);
}

/// A venue starts on a single node. Its journal, with its trading days and open orders, becomes the
/// cluster's log.
#[test]
fn single_node_grows_into_cluster_in_place() {
    let mut group = Group::of(&[1], |_| ());
    let node = &mut group.nodes[0];
    node.running = None;
    let written = std::mem::take(&mut node.config.cluster);
    node.disk = formatted(1, 9);
    node.start();
    group.run("order entry", |group| {
        let status = group.nodes[0].status().unwrap();
        status.listening().is_some()
    });
    let mut clients = group.log_in_at(0, Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);

    let node = &mut group.nodes[0];
    node.running = None;
    node.config.cluster = written;
    node.start();
    let mut clients = group.log_in(clients.map(|client| client.messages));
    for id in 2..=3 {
        let request = Command::AddNode(AddNode {
            node: Some(id.into()),
            standby: false,
        });
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &request,
            ChangeState::AwaitingNode,
        );
        let members: Vec<_> = (1..=id).collect();
        group.add(id, &members);
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &request,
            ChangeState::Done,
        );
    }
    group.await_convergence();
    group.nodes[0].running = None;
    let mut clients = group.log_in(clients.map(|client| client.messages));
    trades += 1;
    group.trade(&mut clients, trades);

    // Removing the `[cluster]` section must not turn a replica back into a single node.
    let refused =
        lockstep_cluster::membership::bootstrap::refuse_single_node_start(&group.nodes[0].disk)
            .unwrap_err();
    assert!(refused.message.contains("[cluster]"), "{refused}");
}

/// The start of the log has been moved to the archives. A new node needs all of it.
#[test]
fn new_node_syncs_from_archive() {
    const ORDERS: u32 = 14_000;
    let mut group = Group::new();
    let [mut buyer, _] = group.log_in(Default::default());
    (1..=ORDERS).for_each(|number| buyer.order(number, b'B'));
    group.run("responses", |_| buyer.poll().len() > ORDERS as usize);
    group.await_convergence();
    let leader = group.leader().unwrap();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[lost].running = None;
    for at in [other, leader] {
        stop_with_snapshot(&mut group, at);
        let node = &mut group.nodes[at];
        let journal = node.disk.open_folder(JOURNAL_DIRECTORY).unwrap();
        let folder = MemoryStorage::new();
        let mut archive = Archive::open(folder.clone()).unwrap();
        archive.add(&journal, ArchiveKind::Segment, 0).unwrap();
        journal.delete(&ArchiveKind::Segment.name(0)).unwrap();
        node.archive = Some(folder);
        node.start();
    }

    let request = Command::ReplaceNode(ReplaceNode {
        node: group.nodes[lost].id.into(),
        by: Some(4),
    });
    let until = |group: &mut Group, state: ChangeState| {
        for _ in 0..200 {
            let leader = group.await_leader();
            let view = step(group, leader, &request).unwrap();
            assert_ne!(view.state, ChangeState::Stuck);
            if view.state == state {
                return;
            }
            group.run_for(Duration::from_millis(50));
        }
        panic!("never {state:?}");
    };
    until(&mut group, ChangeState::AwaitingNode);
    let members = members(&group, lost, 4);
    group.add(4, &members);
    until(&mut group, ChangeState::Done);
    group.await_convergence();
}

/// A venue decommissions its second site, one node at a time. Node ids are never reused.
#[test]
fn cluster_shrinks_online_without_losing_quorum() {
    let mut group = Group::of(&[1, 2, 3, 4, 5], |_| ());
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let [last, other, third, fourth] = [4, 3, 2, 1].map(|after| (leader + after) % 5);
    let remove = |group: &Group, at: usize| {
        let node = group.nodes[at].id.into();
        Command::RemoveNode(RemoveNode { node })
    };
    let request = remove(&group, leader);
    let refused = step(&mut group, leader, &request).unwrap_err();
    assert!(refused.contains("transfer"), "{refused}");
    for at in [last, other] {
        let request = remove(&group, at);
        group.nodes[at].may_exit = true;
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &request,
            ChangeState::Done,
        );
        group.run_for(LONG);
        assert_removed(&group, at);
    }
    assert_eq!(group.view(leader).members.len(), 3);
    group.nodes[third].running = None;
    group.run_for(LONG);
    trades += 1;
    group.trade(&mut clients, trades);
    // Two voters would remain, and one of them is down.
    let request = remove(&group, fourth);
    let refused = step(&mut group, leader, &request).unwrap_err();
    assert!(refused.contains("quorum would be lost"), "{refused}");
    let request = Command::AddNode(AddNode::default());
    let by = trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::AwaitingNode,
    );
    assert_eq!(by, 6, "an id is never reused");
}

/// Regression: the node with the lowest id was removed while it was down, and dropped from its
/// peers' configuration. That node only accepts connections, and no peer dialled it. It ran for
/// weeks without an error, and its operator believed that it was still a member.
#[test]
fn removed_node_with_lowest_id_exits_on_return() {
    let mut group = Group::of(&[1, 2, 3, 4], |_| ());
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    group.await_convergence();
    if group.leader() == Some(0) {
        group.admin(0, r#"{"transfer_leadership":{"to":2}}"#);
        clients = group.log_in(clients.map(|client| client.messages));
    }
    group.nodes[0].running = None;
    let request = Command::RemoveNode(RemoveNode { node: 1 });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::Done,
    );
    for at in 1..4 {
        let members = &mut group.nodes[at].config.cluster.nodes;
        members.retain(|member| member.node != 1);
        group.nodes[at].running = None;
        group.nodes[at].start();
    }
    group.await_leader();
    group.nodes[0].may_exit = true;
    group.nodes[0].start();
    group.run("its exit", |group| group.nodes[0].exit.is_some());
    assert_removed(&group, 0);
    // It exits in the same way at every start.
    group.nodes[0].exit = None;
    group.nodes[0].start();
    group.run("its exit", |group| group.nodes[0].exit.is_some());
    assert_removed(&group, 0);
}

/// Regression: a node was down when the operator added a fourth. The new voter's vote did not
/// count, because it had never reached that node. That left two of four, and quorum was lost.
#[test]
fn learner_gets_no_vote_if_that_could_lose_quorum() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let down = (leader + 1) % 3;
    group.nodes[down].running = None;
    let request = Command::AddNode(AddNode {
        node: Some(4),
        standby: false,
    });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::AwaitingNode,
    );
    group.add(4, &[1, 2, 3, 4]);
    let mut refused = None;
    for _ in 0..100 {
        group.run_for(Duration::from_millis(50));
        match step(&mut group, leader, &request) {
            Ok(view) => assert_ne!(view.state, ChangeState::Done),
            Err(reason) => refused = Some(reason),
        }
        if refused.is_some() {
            break;
        }
    }
    let missing = format!("check that node {} runs", group.nodes[down].id);
    assert!(
        refused
            .as_ref()
            .is_some_and(|reason| reason.contains(&missing)),
        "{refused:?}"
    );
    trades += 1;
    group.trade(&mut clients, trades);
    group.nodes[down].start();
    // The command is still refused until the leader has reconnected to that node.
    group.run_for(Duration::from_millis(100));
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::Done,
    );
    group.await_convergence();
}

/// Regression: an operator mistyped an id, and `replace` permanently removed a healthy voter.
/// Applied to the leader, the command never completed. Repeated after success, it reported that
/// nothing was done. `remove 9` succeeded in a cluster of three.
#[test]
fn replace_refuses_live_node_and_is_idempotent() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    group.await_convergence();
    let leader = group.leader().unwrap();
    let lost = (leader + 1) % 3;
    let id = |group: &Group, at: usize| u64::from(group.nodes[at].id);
    let replace = |node| Command::ReplaceNode(ReplaceNode { node, by: None });
    let old = id(&group, lost);
    let cases = [
        (replace(old), "is alive: stop it first"),
        (replace(id(&group, leader)), "transfer"),
        (replace(9), "never connected"),
        (
            Command::RemoveNode(RemoveNode { node: 9 }),
            "never connected",
        ),
    ];
    for (request, reason) in cases {
        let refused = step(&mut group, leader, &request).unwrap_err();
        assert!(refused.contains(reason), "{refused}");
    }
    assert_eq!(group.view(leader).members.len(), 3, "nothing was done");

    group.nodes[lost].running = None;
    let request = replace(old);
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::AwaitingNode,
    );
    // The id was a mistake, and that node has never connected.
    let remove = Command::RemoveNode(RemoveNode { node: 4 });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &remove,
        ChangeState::Done,
    );
    let by = trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &request,
        ChangeState::AwaitingNode,
    );
    assert_eq!(by, 5, "a removed node does not come back");
    let members = members(&group, lost, 5);
    group.add(5, &members);
    let by = Some(by);
    let resume = Command::ReplaceNode(ReplaceNode { node: old, by });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &resume,
        ChangeState::Done,
    );
    let leader = group.await_leader();
    let again = step(&mut group, leader, &request).unwrap();
    assert_eq!((again.node, again.state), (old, ChangeState::Done));
    assert_eq!(group.view(leader).members.len(), 3, "no further node");
}

/// Story: a client repeated `add_node` without an id until it was done. Its standby caught up between two requests, so the next
/// one added another standby, which did not exist.
#[test]
fn a_request_without_a_node_id_proposes_one_and_changes_nothing() {
    let mut group = Group::new();
    let leader = group.await_leader();
    group.await_convergence();
    let lost = (leader + 1) % 3;
    group.nodes[lost].running = None;
    group.run_for(LONG);
    let node = group.nodes[lost].id.into();
    let add = |standby| {
        Command::AddNode(AddNode {
            node: None,
            standby,
        })
    };
    for request in [
        add(true),
        add(false),
        Command::ReplaceNode(ReplaceNode { node, by: None }),
    ] {
        let view = step(&mut group, leader, &request).unwrap();
        assert_eq!((view.node, view.state), (4, ChangeState::Proposed));
        group.run_for(Duration::from_millis(100));
        assert_eq!(group.view(leader).members.len(), 3, "{request:?}");
    }
}
