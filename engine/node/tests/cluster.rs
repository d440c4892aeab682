//! Failover, leadership transfer and redirects while clients trade.

use super::harness::Group;
use super::stepped::{CLIENTS, Client};
use lockstep_api::admin::protocol::{
    Command, MemberView, NodeRole, Outcome, ProblemCode, TransferLeadership, TransferView,
};
use std::time::Duration;

/// The loss of the leader's host must not end the trading day.
#[test]
fn clients_miss_no_message_in_failover() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.await_convergence();

    let dead = group.leader().unwrap();
    group.nodes[dead].running = None;
    let gap = group.run("another leader", |group| group.leader().is_some());
    assert!(gap < Duration::from_millis(100), "{gap:?} without a leader");
    group.run("lost connections", |_| {
        clients.iter_mut().all(|client| {
            client.poll();
            client.is_disconnected
        })
    });
    let messages = clients.map(|client| client.messages);
    let mut clients = group.log_in(messages);
    group.trade(&mut clients, 2);

    // The old leader restarts and catches up.
    group.nodes[dead].start();
    group.await_convergence();
    group.trade(&mut clients, 3);
    group.await_convergence();
    for client in clients {
        let kinds: Vec<_> = client
            .messages
            .iter()
            .map(|message| char::from(message[0]))
            .collect();
        let text: String = kinds.into_iter().collect();
        assert!(["SAEAEAE", "SAEAEAE"].contains(&text.as_str()), "{text}");
    }
    // The clients' disconnects are logged too.
    (0..20).for_each(|_| group.step());
    group.await_convergence();
    // Stop the leader last. Otherwise it would transfer leadership, and the stopped nodes would
    // miss the new term.
    let leader = group.leader().unwrap();
    let ends = [1, 2, 3].map(|after| group.stop((leader + after) % group.nodes.len()));
    assert!(ends.iter().all(|end| *end == ends[0]), "{ends:?}");
}

/// Two successive leaders of five nodes die. Clients find the third and miss no message.
#[test]
fn five_nodes_survive_two_leader_failures() {
    let mut group = Group::of(&[1, 2, 3, 4, 5], |_| ());
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let mut dead = Vec::new();
    for trades in [2, 3] {
        let leader = group.leader().unwrap();
        group.nodes[leader].running = None;
        dead.push(leader);
        clients = group.log_in(clients.map(|client| client.messages));
        group.trade(&mut clients, trades);
    }
    // A third failure loses quorum, and no client is served.
    let third = group.leader().unwrap();
    group.nodes[third].running = None;
    group.run_for(Duration::from_secs(2));
    assert_eq!(group.leader(), None);
    for node in [dead[0], dead[1], third] {
        group.nodes[node].start();
    }
    let mut clients = group.log_in(clients.map(|client| client.messages));
    group.trade(&mut clients, 4);
    group.await_convergence();
}

/// Regression: after a clean shutdown of the leader, the cluster had no leader for seconds.
#[test]
fn leader_transfers_leadership_before_clean_shutdown() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let before = group.leader().unwrap();
    group.nodes[before].running.as_ref().unwrap().stop.request();
    let gap = group.run("another leader", |group| {
        group.leader().is_some_and(|leader| leader != before)
    });
    assert!(gap < Duration::from_millis(30), "{gap:?} without a leader");
    group.stop(before);
    let mut clients = group.log_in(clients.map(|client| client.messages));
    group.trade(&mut clients, 2);
}

/// A client may connect to any node, and is redirected to the leader at once.
#[test]
fn follower_redirects_client_to_leader() {
    let mut group = Group::new();
    group.run("a leader", |group| group.leader().is_some());
    let leader = group.leader().unwrap();
    let follower = (leader + 1) % group.nodes.len();
    let address = group.nodes[follower].address();
    let mut client = Client::connect(&group.network, address, "ALICE", Vec::new());
    group.run("a response", |_| {
        client.poll();
        client.is_disconnected
    });
    let id = group.nodes[leader].id;
    let expected = format!("node {id} leads: {}S", group.nodes[leader].address());
    assert_eq!(client.text, expected);
    assert!(!client.is_logged_in && CLIENTS.is_ipv4());
}

/// Regression: after a failover, clients reconnected before a leader was elected. Every node
/// rejected them, and the retries cost time.
#[test]
fn a_login_waits_for_the_election_and_is_not_refused_before_it() {
    let mut group = Group::new();
    group.log_in(Default::default());
    let dead = group.leader().unwrap();
    group.nodes[dead].running = None;
    let others = [1, 2].map(|after| (dead + after) % 3);
    group.run("the loss to be noticed", |group| {
        let leader = |at: &usize| group.nodes[*at].status().unwrap().leader();
        others.iter().all(|at| leader(at) == 0)
    });
    let connect = |(at, user): (usize, _)| {
        let address = group.nodes[at].address();
        (
            at,
            Client::connect(&group.network, address, user, Vec::new()),
        )
    };
    let mut clients = [(others[0], "ALICE"), (others[1], "BOB")].map(connect);
    group.run("responses", |_| {
        clients
            .iter_mut()
            .for_each(|(_, client)| drop(client.poll()));
        clients
            .iter()
            .all(|(_, client)| client.is_logged_in || client.is_disconnected)
    });
    let leader = group.leader().unwrap();
    for (at, client) in clients {
        assert_eq!(client.is_logged_in, at == leader);
        let redirect = format!("node {} leads: ", leader + 1);
        assert_eq!(
            client.text.starts_with(&redirect),
            at != leader,
            "{}",
            client.text
        );
    }
}

/// Before maintenance, an operator can check whether quorum would survive, and transfer leadership
/// without an outage.
#[test]
fn status_shows_fault_tolerance_and_leadership_can_be_transferred() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.await_convergence();
    let leader = group.leader().unwrap();
    let view = group.view(leader);
    assert_eq!(
        (view.role, view.leader),
        (NodeRole::Leader, Some(view.node))
    );
    let is_healthy = |member: &MemberView| {
        member.connected && member.problems.is_empty() && member.lag_batches == Some(0)
    };
    assert!(
        view.members[1..]
            .iter()
            .all(|m| m.quorum_survives == Some(true))
    );
    let others = view
        .members
        .iter()
        .filter(|member| member.node != view.node);
    assert!(
        others.clone().count() == 2 && others.clone().all(is_healthy),
        "{view:?}"
    );

    // With one node down, a second failure would lose quorum.
    let (down, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[down].running = None;
    (0..300).for_each(|_| group.step());
    let view = group.view(leader);
    let expendable = view
        .members
        .iter()
        .map(|member| member.quorum_survives.unwrap());
    let expected = (0..3).map(|at| at == down);
    assert!(expendable.eq(expected), "{view:?}");
    assert!(!view.members[down].connected);

    let to = |at: usize| {
        Command::TransferLeadership(TransferLeadership {
            to: Some(at as u64 + 1),
        })
    };
    let Outcome::Error(refused) = group.command(leader, to(down)) else {
        panic!("a dead node was made the leader");
    };
    assert_eq!(refused.code, ProblemCode::Refused);
    let Outcome::Error(refused) = group.command(other, to(leader)) else {
        panic!("a follower transferred leadership");
    };
    assert_eq!(refused.code, ProblemCode::NotLeader);
    let Outcome::Ok(transfer) = group.command(leader, to(other)) else {
        panic!("the transfer was refused");
    };
    let transfer: TransferView = transfer.try_into().unwrap();
    assert_eq!(
        (transfer.from, transfer.to),
        (leader as u64 + 1, other as u64 + 1)
    );
    let mut clients = group.log_in(clients.map(|client| client.messages));
    assert_eq!(group.leader(), Some(other));
    group.trade(&mut clients, 2);

    // An operator who got no response repeats the command.
    let Outcome::Ok(repeated) = group.command(other, to(other)) else {
        panic!("a transfer to the leader was refused");
    };
    let repeated: TransferView = repeated.try_into().unwrap();
    assert_eq!((repeated.from, repeated.to), (transfer.to, transfer.to));
    group.trade(&mut clients, 2);
}

/// Regression: the status of a node that could reach a follower but not the leader reported no
/// leader.
#[test]
fn partitioned_node_learns_leader_by_gossip() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let leader = group.leader().unwrap();
    let partitioned = (leader + 1) % 3;
    let hosts = [leader, partitioned].map(|at| group.nodes[at].address().ip());
    group.network.partition(&hosts[..1], &hosts[1..]);
    group.run("the leader's id by gossip", |group| {
        let view = group.view(partitioned);
        let mut members = view.members.iter();
        let reached = members.find(|m| Some(m.node) == view.leader);
        view.leader == Some(leader as u64 + 1) && reached.is_some_and(|m| !m.connected)
    });
    group.trade(&mut clients, 2);
    group.network.heal_all();
    group.await_convergence();
}
