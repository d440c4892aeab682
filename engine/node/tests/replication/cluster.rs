//! Failover, leadership transfer and redirects while clients trade.

use crate::support::client::{CLIENTS, Client};
use crate::support::harness::Cluster;
use lockstep_admin_api::protocol::{
    Command, MemberView, NodeRole, Outcome, ProblemCode, TransferLeadership, TransferView,
};
use std::time::Duration;

/// The loss of the leader's host must not end the trading day.
#[test]
fn clients_miss_no_message_in_failover() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();

    let dead = cluster.leader().unwrap();
    cluster.nodes[dead].running = None;
    let gap = cluster.run("another leader", |cluster| cluster.leader().is_some());
    assert!(gap < Duration::from_millis(100), "{gap:?} without a leader");
    cluster.run("lost connections", |_| {
        clients.iter_mut().all(|client| {
            client.poll();
            client.is_disconnected
        })
    });
    let messages = clients.map(|client| client.messages);
    let mut clients = cluster.log_in(messages);
    cluster.trade(&mut clients, 2);

    // The old leader restarts and catches up.
    cluster.nodes[dead].start();
    cluster.await_convergence();
    cluster.trade(&mut clients, 3);
    cluster.await_convergence();
    for client in clients {
        let kinds: Vec<_> = client.messages.iter().map(|message| char::from(message[0])).collect();
        let text: String = kinds.into_iter().collect();
        assert!(["SAEAEAE", "SAEAEAE"].contains(&text.as_str()), "{text}");
    }
    // The clients' disconnects are logged too.
    (0..20).for_each(|_| cluster.step());
    cluster.await_convergence();
    // Stop the leader last. Otherwise it would transfer leadership, and the stopped nodes would
    // miss the new term.
    let leader = cluster.leader().unwrap();
    let ends = [1, 2, 3].map(|after| cluster.stop((leader + after) % cluster.nodes.len()));
    assert!(ends.iter().all(|end| *end == ends[0]), "{ends:?}");
}

/// Two successive leaders of five nodes die. Clients find the third and miss no message.
#[test]
fn five_nodes_survive_two_leader_failures() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4, 5], |_| ());
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let mut dead = Vec::new();
    for trades in [2, 3] {
        let leader = cluster.leader().unwrap();
        cluster.nodes[leader].running = None;
        dead.push(leader);
        clients = cluster.log_in(clients.map(|client| client.messages));
        cluster.trade(&mut clients, trades);
    }
    // A third failure loses quorum, and no client is served.
    let third = cluster.leader().unwrap();
    cluster.nodes[third].running = None;
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(cluster.leader(), None);
    for node in [dead[0], dead[1], third] {
        cluster.nodes[node].start();
    }
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 4);
    cluster.await_convergence();
}

/// Regression: after a clean shutdown of the leader, the cluster had no leader for seconds.
#[test]
fn leader_transfers_leadership_before_clean_shutdown() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let before = cluster.leader().unwrap();
    cluster.nodes[before].running.as_ref().unwrap().stop.request();
    let gap = cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != before));
    assert!(gap < Duration::from_millis(30), "{gap:?} without a leader");
    cluster.stop(before);
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
}

/// A client may connect to any node, and is redirected to the leader at once.
#[test]
fn follower_redirects_client_to_leader() {
    let mut cluster = Cluster::new();
    cluster.run("a leader", |cluster| cluster.leader().is_some());
    let leader = cluster.leader().unwrap();
    let follower = (leader + 1) % cluster.nodes.len();
    let address = cluster.nodes[follower].address();
    let mut client = Client::connect(&cluster.network, address, "ALICE", Vec::new());
    cluster.run("a response", |_| {
        client.poll();
        client.is_disconnected
    });
    let id = cluster.nodes[leader].id;
    let expected = format!("node {id} leads: {}S", cluster.nodes[leader].address());
    assert_eq!(client.text, expected);
    assert!(!client.is_logged_in && CLIENTS.is_ipv4());
}

/// Regression: after a failover, clients reconnected before a leader was elected. Every node
/// rejected them, and the retries cost time.
#[test]
fn a_login_waits_for_the_election_and_is_not_refused_before_it() {
    let mut cluster = Cluster::new();
    cluster.log_in(Default::default());
    let dead = cluster.leader().unwrap();
    cluster.nodes[dead].running = None;
    let others = [1, 2].map(|after| (dead + after) % 3);
    cluster.run("the loss to be noticed", |cluster| {
        let leader = |at: &usize| cluster.nodes[*at].status().unwrap().leader();
        others.iter().all(|at| leader(at) == 0)
    });
    let connect = |(at, user): (usize, _)| {
        let address = cluster.nodes[at].address();
        (at, Client::connect(&cluster.network, address, user, Vec::new()))
    };
    let mut clients = [(others[0], "ALICE"), (others[1], "BOB")].map(connect);
    cluster.run("responses", |_| {
        clients.iter_mut().for_each(|(_, client)| drop(client.poll()));
        clients.iter().all(|(_, client)| client.is_logged_in || client.is_disconnected)
    });
    let leader = cluster.leader().unwrap();
    for (at, client) in clients {
        assert_eq!(client.is_logged_in, at == leader);
        let redirect = format!("node {} leads: ", leader + 1);
        assert_eq!(client.text.starts_with(&redirect), at != leader, "{}", client.text);
    }
}

/// Before maintenance, an operator can check whether quorum would survive, and transfer leadership
/// without an outage.
#[test]
fn status_shows_fault_tolerance_and_leadership_can_be_transferred() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let view = cluster.view(leader);
    assert_eq!((view.role, view.leader), (NodeRole::Leader, Some(view.node)));
    let is_healthy =
        |member: &MemberView| member.connected && member.problems.is_empty() && member.lag_batches == Some(0);
    assert!(view.members[1..].iter().all(|m| m.quorum_survives == Some(true)));
    let others = view.members.iter().filter(|member| member.node != view.node);
    assert!(others.clone().count() == 2 && others.clone().all(is_healthy), "{view:?}");

    // With one node down, a second failure would lose quorum.
    let down = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.nodes[down].running = None;
    (0..300).for_each(|_| cluster.step());
    let view = cluster.view(leader);
    let expendable = view.members.iter().map(|member| member.quorum_survives.unwrap());
    let expected = (0..3).map(|at| at == down);
    assert!(expendable.eq(expected), "{view:?}");
    assert!(!view.members[down].connected);

    let to = |at: usize| Command::TransferLeadership(TransferLeadership { to: Some(at as u64 + 1), force: false });
    let Outcome::Error(refused) = cluster.command(leader, to(down)) else {
        panic!("a dead node was made the leader");
    };
    assert_eq!(refused.code, ProblemCode::Refused);
    let Outcome::Ok(transfer) = cluster.command(other, to(other)) else {
        panic!("the transfer was refused");
    };
    let transfer: TransferView = transfer.try_into().unwrap();
    assert_eq!((transfer.from, transfer.to), (leader as u64 + 1, other as u64 + 1));
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    assert_eq!(cluster.leader(), Some(other));
    cluster.trade(&mut clients, 2);

    // An operator who got no response repeats the command.
    let Outcome::Ok(repeated) = cluster.command(other, to(other)) else {
        panic!("a transfer to the leader was refused");
    };
    let repeated: TransferView = repeated.try_into().unwrap();
    assert_eq!((repeated.from, repeated.to), (transfer.to, transfer.to));
    cluster.trade(&mut clients, 2);
}

/// Regression: the status of a node that could reach a follower but not the leader reported no
/// leader.
#[test]
fn partitioned_node_learns_leader_by_gossip() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    let partitioned = (leader + 1) % 3;
    let hosts = [leader, partitioned].map(|at| cluster.nodes[at].address().ip());
    cluster.network.partition(&hosts[..1], &hosts[1..]);
    cluster.run("the leader's id by gossip", |cluster| {
        let view = cluster.view(partitioned);
        let mut members = view.members.iter();
        let reached = members.find(|m| Some(m.node) == view.leader);
        view.leader == Some(leader as u64 + 1) && reached.is_some_and(|m| !m.connected)
    });
    cluster.trade(&mut clients, 2);
    cluster.network.heal_all();
    cluster.await_convergence();
}
