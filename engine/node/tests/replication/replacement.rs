//! `cluster replace`, `add` and `remove`: membership changes while clients trade.

use crate::support::environment::formatted;
use crate::support::harness::{Cluster, host_ip};
use crate::support::leadership::switch_to;
use crate::support::membership::{add_standby, members, repeat_until, step, trade_until};
use crate::support::snapshots::stop_with_snapshot;
use lockstep_admin_api::protocol::{AddNode, ChangeState, Command, Outcome, RemoveNode, ReplaceNode};
use lockstep_config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::archive::{Archive, ArchiveKind};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_net::Link;
use lockstep_runtime::fatal::ExitCode;
use std::assert_matches;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

#[track_caller]
fn assert_removed(cluster: &Cluster, at: usize) {
    let exit = cluster.nodes[at].exit.as_ref().expect("it exits");
    assert_eq!(exit.code, ExitCode::Removed, "{exit}");
    assert!(exit.message.contains("cluster add"), "{exit}");
}

/// Regression: a host was destroyed with its disk. The node could not be replaced, so the cluster of three could not
/// tolerate another failure.
#[test]
fn replacement_restores_fault_tolerance() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);
    let leader = cluster.leader().unwrap();
    let lost = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.nodes[lost].running = None;

    let node = cluster.nodes[lost].id.into();
    let request = Command::ReplaceNode(ReplaceNode { node, by: None });
    let proposed = step(&mut cluster, other, &request).unwrap();
    assert_eq!(proposed.state, ChangeState::Proposed);
    let by = trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
    assert_eq!(by, 4, "an id is never reused");
    let by = Some(by);
    let request = Command::ReplaceNode(ReplaceNode { node, by });
    let members = members(&cluster, lost, 4);
    cluster.add(4, &members);
    trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::Done);
    cluster.await_convergence();

    // The new node is one of the two survivors.
    cluster.nodes[leader].running = None;
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    trades += 1;
    cluster.trade(&mut clients, trades);
    // New clients read the same streams from their start.
    let received = clients.map(|client| client.messages);
    let mut clients = cluster.log_in(Default::default());
    trades += 1;
    cluster.trade(&mut clients, trades);
    assert!(clients.iter().zip(&received).all(|(client, received)| client.messages.starts_with(received)));
    cluster.await_convergence();

    // The replaced node returns with its old disk. It is notified of its removal, and exits.
    cluster.nodes[lost].may_exit = true;
    cluster.nodes[lost].start();
    cluster.run_for(LONG);
    assert_removed(&cluster, lost);
    let serving = cluster.await_leader();
    assert_ne!(serving, lost);
    let view = cluster.view(serving);
    let voters = view.members.iter().map(|member| member.node);
    assert!(voters.eq(members.iter().map(|n| u64::from(*n))), "{view:?}");
    let gone = if serving == 3 { other } else { 3 };
    cluster.nodes[gone].running = None;
    cluster.run_for(LONG);
    assert_eq!(cluster.leader(), None, "an old vote counted");

    // The membership survives a restart, although two configuration files still list the old nodes.
    for at in [leader, other, 3] {
        cluster.nodes[at].running = None;
        cluster.nodes[at].start();
    }
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    trades += 1;
    cluster.trade(&mut clients, trades);
    cluster.await_convergence();
}

/// During state sync the new node loses its disk too, and the leader changes. The operator repeats
/// the command.
#[test]
fn interrupted_replacement_resumes() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);
    let leader = cluster.leader().unwrap();
    let lost = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.nodes[lost].running = None;
    let request = Command::ReplaceNode(ReplaceNode { node: cluster.nodes[lost].id.into(), by: Some(7) });
    trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
    let members = members(&cluster, lost, 7);
    cluster.add(7, &members);
    (0..40).for_each(|_| cluster.step());
    cluster.nodes[3].lose_power();
    cluster.nodes[3].disk = formatted(1, 99);

    cluster.nodes[leader].running = None;
    cluster.run_for(LONG);
    assert_eq!(cluster.leader(), None, "one of three is left");
    cluster.nodes[leader].start();
    let to = cluster.nodes[other].id;
    let before = cluster.await_leader();
    if before != other {
        cluster.admin(before, &format!(r#"{{"transfer_leadership":{{"to":{to}}}}}"#));
    }
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.nodes[3].start();
    trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::Done);
    cluster.await_convergence();
    cluster.nodes[other].running = None;
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    trades += 1;
    cluster.trade(&mut clients, trades);
}

/// A venue starts on a single node. Its journal, with its trading days and open orders, becomes the
/// cluster's log.
#[test]
fn single_node_grows_into_cluster_in_place() {
    let mut cluster = Cluster::of(&[1], |_| ());
    let node = &mut cluster.nodes[0];
    node.running = None;
    let written = std::mem::take(&mut node.config.cluster);
    node.disk = formatted(1, 9);
    node.start();
    cluster.run("order entry", |cluster| {
        let status = cluster.nodes[0].status().unwrap();
        status.listening().is_some()
    });
    let mut clients = cluster.log_in_at(0, Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);

    let node = &mut cluster.nodes[0];
    node.running = None;
    node.config.cluster = written;
    node.start();
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    for id in 2..=3 {
        let request = Command::AddNode(AddNode { node: Some(id.into()), standby: false });
        trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
        let members: Vec<_> = (1..=id).collect();
        cluster.add(id, &members);
        trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::Done);
    }
    cluster.await_convergence();
    cluster.nodes[0].running = None;
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    trades += 1;
    cluster.trade(&mut clients, trades);

    // Removing the `[cluster]` section must not turn a replica back into a single node.
    let refused =
        lockstep_cluster::membership::bootstrap::refuse_single_node_start(&cluster.nodes[0].disk).unwrap_err();
    assert!(refused.message.contains("[cluster]"), "{refused}");
}

/// The start of the log has been moved to the archives. A new node needs all of it.
#[test]
fn new_node_syncs_from_archive() {
    const ORDERS: u32 = 14_000;
    let mut cluster = Cluster::new();
    let [mut buyer, _] = cluster.log_in(Default::default());
    (1..=ORDERS).for_each(|number| buyer.order(number, b'B'));
    cluster.run("responses", |_| buyer.poll().len() > ORDERS as usize);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let lost = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.nodes[lost].running = None;
    for at in [other, leader] {
        stop_with_snapshot(&mut cluster, at);
        let node = &mut cluster.nodes[at];
        let journal = node.disk.open_directory(JOURNAL_DIRECTORY).unwrap();
        let directory = MemoryStorage::new();
        let mut archive = Archive::open(directory.clone()).unwrap();
        archive.add(&journal, ArchiveKind::Segment, 0).unwrap();
        journal.delete(&ArchiveKind::Segment.name(0)).unwrap();
        node.archive = Some(directory);
        node.start();
    }

    let request = Command::ReplaceNode(ReplaceNode { node: cluster.nodes[lost].id.into(), by: Some(4) });
    let until = |cluster: &mut Cluster, state: ChangeState| {
        for _ in 0..200 {
            let leader = cluster.await_leader();
            let view = step(cluster, leader, &request).unwrap();
            assert_ne!(view.state, ChangeState::Stuck);
            if view.state == state {
                return;
            }
            cluster.run_for(Duration::from_millis(50));
        }
        panic!("never {state:?}");
    };
    until(&mut cluster, ChangeState::AwaitingNode);
    let members = members(&cluster, lost, 4);
    cluster.add(4, &members);
    until(&mut cluster, ChangeState::Done);
    cluster.await_convergence();
}

/// A venue decommissions its second site, one node at a time. Node ids are never reused.
#[test]
fn cluster_shrinks_online_without_losing_quorum() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4, 5], |_| ());
    let mut clients = cluster.log_in(Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);
    let leader = cluster.leader().unwrap();
    let [last, other, third, fourth] = [4, 3, 2, 1].map(|after| (leader + after) % 5);
    let remove = |cluster: &Cluster, at: usize| {
        let node = cluster.nodes[at].id.into();
        Command::RemoveNode(RemoveNode { node })
    };
    let request = remove(&cluster, leader);
    let refused = step(&mut cluster, leader, &request).unwrap_err();
    assert!(refused.contains("transfer"), "{refused}");
    for at in [last, other] {
        let request = remove(&cluster, at);
        cluster.nodes[at].may_exit = true;
        trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::Done);
        cluster.run_for(LONG);
        assert_removed(&cluster, at);
    }
    assert_eq!(cluster.view(leader).members.len(), 3);
    cluster.nodes[third].running = None;
    cluster.run_for(LONG);
    trades += 1;
    cluster.trade(&mut clients, trades);
    // Two voters would remain, and one of them is down.
    let request = remove(&cluster, fourth);
    let refused = step(&mut cluster, leader, &request).unwrap_err();
    assert!(refused.contains("quorum would be lost"), "{refused}");
    let request = Command::AddNode(AddNode::default());
    let by = trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
    assert_eq!(by, 6, "an id is never reused");
}

/// Regression: the node with the lowest id was removed while it was down, and dropped from its
/// peers' configuration. That node only accepts connections, and no peer dialled it. It ran for
/// weeks without an error, and its operator believed that it was still a member.
#[test]
fn removed_node_with_lowest_id_exits_on_return() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4], |_| ());
    let mut clients = cluster.log_in(Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);
    cluster.await_convergence();
    if cluster.leader() == Some(0) {
        cluster.admin(0, r#"{"transfer_leadership":{"to":2}}"#);
        clients = cluster.log_in(clients.map(|client| client.messages));
    }
    cluster.nodes[0].running = None;
    let request = Command::RemoveNode(RemoveNode { node: 1 });
    trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::Done);
    for node in &mut cluster.nodes[1..4] {
        node.config.cluster.nodes.retain(|member| member.node != 1);
        node.running = None;
        node.start();
    }
    cluster.await_leader();
    cluster.nodes[0].may_exit = true;
    cluster.nodes[0].start();
    cluster.run("its exit", |cluster| cluster.nodes[0].exit.is_some());
    assert_removed(&cluster, 0);
    // It exits in the same way at every start.
    cluster.nodes[0].exit = None;
    cluster.nodes[0].start();
    cluster.run("its exit", |cluster| cluster.nodes[0].exit.is_some());
    assert_removed(&cluster, 0);
}

/// Regression: a node was down when the operator added a fourth. The new voter's vote did not
/// count, because it had never reached that node. That left two of four, and quorum was lost.
#[test]
fn learner_gets_no_vote_if_that_could_lose_quorum() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);
    let leader = cluster.leader().unwrap();
    let down = (leader + 1) % 3;
    cluster.nodes[down].running = None;
    let request = Command::AddNode(AddNode { node: Some(4), standby: false });
    trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
    cluster.add(4, &[1, 2, 3, 4]);
    let mut refused = None;
    for _ in 0..100 {
        cluster.run_for(Duration::from_millis(50));
        match step(&mut cluster, leader, &request) {
            Ok(view) => assert_ne!(view.state, ChangeState::Done),
            Err(reason) => refused = Some(reason),
        }
        if refused.is_some() {
            break;
        }
    }
    let missing = format!("check that node {} runs", cluster.nodes[down].id);
    assert!(refused.as_ref().is_some_and(|reason| reason.contains(&missing)), "{refused:?}");
    trades += 1;
    cluster.trade(&mut clients, trades);
    cluster.nodes[down].start();
    // The command is still refused until the leader has reconnected to that node.
    cluster.run_for(Duration::from_millis(100));
    trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::Done);
    cluster.await_convergence();
}

/// The standby has reached the missing voter earlier, so both would count.
#[test]
fn standby_gets_a_vote_while_a_voter_that_it_has_reached_is_down() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4], |config| config.cluster.standbys = vec![4]);
    let leader = cluster.await_leader();
    cluster.run_for(Duration::from_millis(300));
    cluster.nodes[(leader + 1) % 3].running = None;
    cluster.run_for(Duration::from_millis(500));
    repeat_until(&mut cluster, leader, &Command::AddNode(AddNode { node: Some(4), standby: false }), ChangeState::Done);
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
}

/// Regression: a firewall let a standby reach only the leader. In a site switch, the followers stopped counting because
/// they had never connected to the new voter. The joint configuration then had no quorum, and could never end.
#[test]
fn site_switch_completes_although_the_followers_never_reached_the_standby() {
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    let followers = [1, 2].map(|offset| host_ip(cluster.nodes[(leader + offset) % 3].id));
    cluster.network.partition(&followers, &[host_ip(4)]);
    repeat_until(&mut cluster, leader, &add_standby(Some(4)), ChangeState::AwaitingNode);
    cluster.add(4, &[1, 2, 3, 4]);
    repeat_until(&mut cluster, leader, &add_standby(Some(4)), ChangeState::Done);
    // The followers check their health before they have stored the batch that ends the joint configuration.
    for follower in followers {
        let link = Link { delay: Duration::from_millis(20), ..Link::default() };
        cluster.network.set_link(follower, host_ip(cluster.nodes[leader].id), link);
    }
    let outcome = cluster.command(leader, switch_to(4));
    assert_matches!(outcome, Outcome::Ok(_));
    cluster.run("the standby to lead", |cluster| cluster.leader() == Some(3));
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
}

/// Regression: a leader that had restarted no longer knew the index of the newest membership, so it gave a vote to a
/// node that lacked that membership. The node then restarted, and took no part in the election that needed its vote.
#[test]
fn restarted_leader_gives_no_vote_before_the_newest_membership_is_applied() {
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    repeat_until(&mut cluster, leader, &add_standby(Some(4)), ChangeState::AwaitingNode);
    cluster.add(4, &[1, 2, 3, 4]);
    // After this time, the new node would itself report that its engine lags.
    cluster.nodes[3].running = None;
    cluster.nodes[3].config.cluster.election_timeout_ms = 10_000;
    cluster.nodes[3].start();
    repeat_until(&mut cluster, leader, &add_standby(Some(4)), ChangeState::Done);
    cluster.nodes[3].hanging = Some(AgentName::Engine);
    repeat_until(&mut cluster, leader, &add_standby(Some(5)), ChangeState::AwaitingNode);
    cluster.run_for(Duration::from_millis(20));
    for node in &mut cluster.nodes[..3] {
        node.running = None;
        node.start();
    }
    let leader = cluster.await_leader();
    let promote = Command::AddNode(AddNode { node: Some(4), standby: false });
    for _ in 0..25 {
        assert_eq!(step(&mut cluster, leader, &promote).unwrap().state, ChangeState::CatchingUp);
        cluster.run_for(Duration::from_millis(20));
    }
    cluster.nodes[3].hanging = None;
    repeat_until(&mut cluster, leader, &promote, ChangeState::Done);
}

/// Regression: an operator mistyped an id, and `replace` permanently removed a healthy voter.
/// Applied to the leader, the command never completed. Repeated after success, it reported that
/// nothing was done. `remove 9` succeeded in a cluster of three.
#[test]
fn replace_refuses_live_node_and_is_idempotent() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let lost = (leader + 1) % 3;
    let id = |cluster: &Cluster, at: usize| u64::from(cluster.nodes[at].id);
    let replace = |node| Command::ReplaceNode(ReplaceNode { node, by: None });
    let old = id(&cluster, lost);
    let cases = [
        (replace(old), "is alive: stop it first"),
        (replace(id(&cluster, leader)), "transfer"),
        (replace(9), "never connected"),
        (Command::RemoveNode(RemoveNode { node: 9 }), "never connected"),
    ];
    for (request, reason) in cases {
        let refused = step(&mut cluster, leader, &request).unwrap_err();
        assert!(refused.contains(reason), "{refused}");
    }
    assert_eq!(cluster.view(leader).members.len(), 3, "nothing was done");

    cluster.nodes[lost].running = None;
    let request = replace(old);
    trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
    // The id was a mistake, and that node has never connected.
    let remove = Command::RemoveNode(RemoveNode { node: 4 });
    trade_until(&mut cluster, &mut clients, &mut trades, &remove, ChangeState::Done);
    let by = trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
    assert_eq!(by, 5, "a removed node does not come back");
    let members = members(&cluster, lost, 5);
    cluster.add(5, &members);
    let by = Some(by);
    let resume = Command::ReplaceNode(ReplaceNode { node: old, by });
    trade_until(&mut cluster, &mut clients, &mut trades, &resume, ChangeState::Done);
    let leader = cluster.await_leader();
    let again = step(&mut cluster, leader, &request).unwrap();
    assert_eq!((again.node, again.state), (old, ChangeState::Done));
    assert_eq!(cluster.view(leader).members.len(), 3, "no further node");
}

/// Regression: a client repeated `add_node` without an id until it was done. Its standby caught up between two
/// requests, so the next one added another standby, which did not exist.
#[test]
fn a_request_without_a_node_id_proposes_one_and_changes_nothing() {
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    cluster.await_convergence();
    let lost = (leader + 1) % 3;
    cluster.nodes[lost].running = None;
    cluster.run_for(LONG);
    let node = cluster.nodes[lost].id.into();
    let add = |standby| Command::AddNode(AddNode { node: None, standby });
    for request in [add(true), add(false), Command::ReplaceNode(ReplaceNode { node, by: None })] {
        let view = step(&mut cluster, leader, &request).unwrap();
        assert_eq!((view.node, view.state), (4, ChangeState::Proposed));
        cluster.run_for(Duration::from_millis(100));
        assert_eq!(cluster.view(leader).members.len(), 3, "{request:?}");
    }
}
