//! Clients trade with a group, the leader dies, and another one leads.

use super::by_hand::{CLIENTS, Client};
use super::group::Group;
use lockstep_api::admin::protocol::{
    Command, MemberView, NodeRole, Outcome, ProblemCode, TransferLeadership, TransferView,
};
use std::time::Duration;

/// The venue was one process: when its machine died, so did the trading day.
#[test]
fn clients_trade_on_when_the_leader_dies_and_miss_nothing() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();

    let dead = group.leader().unwrap();
    group.nodes[dead].running = None;
    let gap = group.run("another leader", |group| group.leader().is_some());
    assert!(gap < Duration::from_millis(100), "{gap:?} without a leader");
    group.run("lost connections", |_| {
        clients.iter_mut().all(|client| {
            client.hear();
            client.is_lost
        })
    });
    let told = clients.map(|client| client.told);
    let mut clients = group.log_in(told);
    group.trade(&mut clients, 2);

    // The dead node comes back and has everything.
    group.nodes[dead].start();
    group.agree();
    group.trade(&mut clients, 3);
    group.agree();
    for client in clients {
        let kinds: Vec<_> = client
            .told
            .iter()
            .map(|message| char::from(message[0]))
            .collect();
        let text: String = kinds.into_iter().collect();
        assert!(["SAEAEAE", "SAEAEAE"].contains(&text.as_str()), "{text}");
    }
    // The clients have gone: that is in the log too.
    (0..20).for_each(|_| group.step());
    group.agree();
    // The leader last: it would hand over, and the next one begins a term that those who have stopped do not hear of.
    let leader = group.leader().unwrap();
    let ends = [1, 2, 3].map(|after| group.stop((leader + after) % group.nodes.len()));
    assert!(ends.iter().all(|end| *end == ends[0]), "{ends:?}");
}

/// Of five nodes, two leaders die one after the other. Clients find the third one, and miss nothing (S17).
#[test]
fn a_group_of_five_outlives_two_leaders() {
    let mut group = Group::of(&[1, 2, 3, 4, 5], |_| ());
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let mut dead = Vec::new();
    for trades in [2, 3] {
        let leader = group.leader().unwrap();
        group.nodes[leader].running = None;
        dead.push(leader);
        clients = group.log_in(clients.map(|client| client.told));
        group.trade(&mut clients, trades);
    }
    // Without a third node the group has no majority, and nobody is served.
    let third = group.leader().unwrap();
    group.nodes[third].running = None;
    group.run_for(Duration::from_secs(2));
    assert_eq!(group.leader(), None);
    for node in [dead[0], dead[1], third] {
        group.nodes[node].start();
    }
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 4);
    group.agree();
}

/// A leader that was stopped cleanly had simply gone, and nobody took over for seconds.
#[test]
fn a_leader_that_stops_in_order_hands_over_first() {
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
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 2);
}

/// A client cannot know who leads: it asks any node, and is told at once.
#[test]
fn a_node_that_does_not_lead_says_who_does() {
    let mut group = Group::new();
    group.run("a leader", |group| group.leader().is_some());
    let leader = group.leader().unwrap();
    let follower = (leader + 1) % group.nodes.len();
    let address = group.nodes[follower].address();
    let mut client = Client::connect(&group.network, address, "ALICE", Vec::new());
    group.run("an answer", |_| {
        client.hear();
        client.is_lost
    });
    let number = group.nodes[leader].number;
    let expected = format!("node {number} leads: {}S", group.nodes[leader].address());
    assert_eq!(client.said, expected);
    assert!(!client.is_in && CLIENTS.is_ipv4());
}

/// After a failover clients came back before a leader was elected. Every node refused them, and they lost time with further
/// attempts.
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
    group.run("answers", |_| {
        clients
            .iter_mut()
            .for_each(|(_, client)| drop(client.hear()));
        clients
            .iter()
            .all(|(_, client)| client.is_in || client.is_lost)
    });
    let leader = group.leader().unwrap();
    for (at, client) in clients {
        assert_eq!(client.is_in, at == leader);
        let told = format!("node {} leads: ", leader + 1);
        assert_eq!(
            client.said.starts_with(&told),
            at != leader,
            "{}",
            client.said
        );
    }
}

/// Before maintenance nobody could see whether the group would survive, nor move its leader without an outage.
#[test]
fn an_operator_sees_what_a_loss_would_do_and_moves_the_leadership() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let leader = group.leader().unwrap();
    let view = group.view(leader);
    assert_eq!(
        (view.role, view.leader),
        (NodeRole::Leader, Some(view.node))
    );
    let is_well = |member: &MemberView| {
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
        others.clone().count() == 2 && others.clone().all(is_well),
        "{view:?}"
    );

    // With one node down, the loss of another one would stop the group.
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
        panic!("a follower moved the leadership");
    };
    assert_eq!(refused.code, ProblemCode::NotLeader);
    let Outcome::Ok(told) = group.command(leader, to(other)) else {
        panic!("the leadership stayed");
    };
    let told: TransferView = told.try_into().unwrap();
    assert_eq!((told.from, told.to), (leader as u64 + 1, other as u64 + 1));
    let mut clients = group.log_in(clients.map(|client| client.told));
    assert_eq!(group.leader(), Some(other));
    group.trade(&mut clients, 2);

    // An operator who got no response repeats the command.
    let Outcome::Ok(repeated) = group.command(other, to(other)) else {
        panic!("a transfer to the leader was refused");
    };
    let repeated: TransferView = repeated.try_into().unwrap();
    assert_eq!((repeated.from, repeated.to), (told.to, told.to));
    group.trade(&mut clients, 2);
}

/// Story: an operator asked a node that reached a follower but not the leader, and read that no node leads.
#[test]
fn a_node_that_does_not_reach_the_leader_knows_it_from_another_one() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let leader = group.leader().unwrap();
    let apart = (leader + 1) % 3;
    let hosts = [leader, apart].map(|at| group.nodes[at].address().ip());
    group.network.partition(&hosts[..1], &hosts[1..]);
    group.run("the leader, as another node says", |group| {
        let view = group.view(apart);
        let mut members = view.members.iter();
        let reached = members.find(|m| Some(m.node) == view.leader);
        view.leader == Some(leader as u64 + 1) && reached.is_some_and(|m| !m.connected)
    });
    group.trade(&mut clients, 2);
    group.network.heal_all();
    group.agree();
}
