//! `cluster replace` and `cluster add`: new nodes come into a group while clients trade.

use super::by_hand::{Client, formatted};
use super::failures::stop_with_snapshot;
use super::group::Group;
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

/// Takes the next step, if the node leads.
pub fn step(group: &mut Group, at: usize, asked: &Command) -> Result<MembershipChange, String> {
    match group.command(at, asked.clone()) {
        Outcome::Ok(view) => Ok(view.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem.message),
    }
}

/// Clients trade until the new node is in `state`. Returns the number of the new node.
#[track_caller]
pub fn trade_until(
    group: &mut Group,
    clients: &mut [Client; 2],
    trades: &mut u32,
    asked: &Command,
    state: ChangeState,
) -> u64 {
    let mut asked = asked.clone();
    for _ in 0..100 {
        let leader = group.await_leader();
        let view = step(group, leader, &asked).unwrap();
        if let (
            ChangeState::Proposed,
            Command::AddNode(AddNode { node: new, .. })
            | Command::ReplaceNode(ReplaceNode { by: new, .. }),
        ) = (view.state, &mut asked)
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
fn hears_that_it_was_removed(group: &Group, at: usize) {
    let ended = group.nodes[at].ended.as_ref().expect("it ends");
    assert_eq!(ended.code, ExitCode::Removed, "{ended}");
    assert!(ended.message.contains("cluster add"), "{ended}");
}

/// The numbers of the nodes that are left, and that of the new one.
fn members(group: &Group, lost: usize, new: u8) -> Vec<u8> {
    let mut members: Vec<_> = group.nodes.iter().map(|node| node.number).collect();
    members.remove(lost);
    members.push(new);
    members
}

#[test]
fn a_new_node_takes_the_place_of_one_that_lost_its_disk_and_then_the_leader_may_die() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[lost].running = None;

    let node = group.nodes[lost].number.into();
    let asked = Command::ReplaceNode(ReplaceNode { node, by: None });
    let refused = step(&mut group, other, &asked).unwrap_err();
    assert!(refused.contains("give the command there"), "{refused}");
    let by = trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::AwaitingNode,
    );
    assert_eq!(by, 4, "a number is never used twice");
    let by = Some(by);
    let asked = Command::ReplaceNode(ReplaceNode { node, by });
    let members = members(&group, lost, 4);
    group.add(4, &members);
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::Done,
    );
    group.agree();

    // The new node is one of the two that are left.
    group.nodes[leader].running = None;
    let mut clients = group.log_in(clients.map(|client| client.told));
    trades += 1;
    group.trade(&mut clients, trades);

    // The old one comes back with its old disk and its old vote. It hears that its place was taken, and ends.
    group.nodes[lost].may_end = true;
    group.nodes[lost].start();
    group.run_for(LONG);
    hears_that_it_was_removed(&group, lost);
    let serving = group.await_leader();
    assert_ne!(serving, lost);
    let view = group.view(serving);
    let voters = view.members.iter().map(|member| member.node);
    assert!(voters.eq(members.iter().map(|n| u64::from(*n))), "{view:?}");
    let gone = if serving == 3 { other } else { 3 };
    group.nodes[gone].running = None;
    group.run_for(LONG);
    assert_eq!(group.leader(), None, "an old vote counted");

    // Everybody knows the members after a restart, although two files still name the old ones.
    for at in [leader, other, 3] {
        group.nodes[at].running = None;
        group.nodes[at].start();
    }
    let mut clients = group.log_in(clients.map(|client| client.told));
    trades += 1;
    group.trade(&mut clients, trades);
    group.agree();
}

/// While the new node was being filled, its disk broke too, and the leader changed. The operator repeats the command.
#[test]
fn a_replacement_that_was_interrupted_goes_on() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[lost].running = None;
    let asked = Command::ReplaceNode(ReplaceNode {
        node: group.nodes[lost].number.into(),
        by: Some(7),
    });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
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
    let to = group.nodes[other].number;
    let before = group.await_leader();
    if before != other {
        group.tell(
            before,
            &format!(r#"{{"transfer_leadership":{{"to":{to}}}}}"#),
        );
    }
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.nodes[3].start();
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::Done,
    );
    group.agree();
    group.nodes[other].running = None;
    let mut clients = group.log_in(clients.map(|client| client.told));
    trades += 1;
    group.trade(&mut clients, trades);
}

/// A venue began with one node. Its journal, with its days and open orders, becomes the first copy of a group's log.
#[test]
fn a_node_that_ran_alone_becomes_the_first_of_three_without_a_copy() {
    let mut group = Group::of(&[1], |_| ());
    let node = &mut group.nodes[0];
    node.running = None;
    let written = std::mem::take(&mut node.config.cluster);
    node.disk = formatted(1, 9);
    node.start();
    group.run("a gateway", |group| {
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
    let mut clients = group.log_in(clients.map(|client| client.told));
    for number in 2..=3 {
        let asked = Command::AddNode(AddNode {
            node: Some(number.into()),
            standby: false,
        });
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &asked,
            ChangeState::AwaitingNode,
        );
        let members: Vec<_> = (1..=number).collect();
        group.add(number, &members);
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &asked,
            ChangeState::Done,
        );
    }
    group.agree();
    group.nodes[0].running = None;
    let mut clients = group.log_in(clients.map(|client| client.told));
    trades += 1;
    group.trade(&mut clients, trades);

    // Somebody removes the section `[cluster]`, because it seems to be the quickest way out of a trouble.
    let refused =
        lockstep_cluster::membership::bootstrap::refuse_to_run_alone(&group.nodes[0].disk)
            .unwrap_err();
    assert!(refused.message.contains("[cluster]"), "{refused}");
}

/// The venue keeps its log for years, and the nodes moved its beginning to their archives. A new node needs all of it.
#[test]
fn a_new_node_is_filled_from_the_archive() {
    const ORDERS: u32 = 14_000;
    let mut group = Group::new();
    let [mut buyer, _] = group.log_in(Default::default());
    (1..=ORDERS).for_each(|number| buyer.order(number, b'B'));
    group.run("answers", |_| buyer.hear().len() > ORDERS as usize);
    group.agree();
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

    let asked = Command::ReplaceNode(ReplaceNode {
        node: group.nodes[lost].number.into(),
        by: Some(4),
    });
    let until = |group: &mut Group, state: ChangeState| {
        for _ in 0..200 {
            let leader = group.await_leader();
            let view = step(group, leader, &asked).unwrap();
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
    group.agree();
}

/// A venue gives up its second site. The group gets smaller, one node after the other, and a number is never used again.
#[test]
fn a_group_shrinks_while_it_trades_and_never_below_what_it_needs() {
    let mut group = Group::of(&[1, 2, 3, 4, 5], |_| ());
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let [last, other, third, fourth] = [4, 3, 2, 1].map(|after| (leader + after) % 5);
    let remove = |group: &Group, at: usize| {
        let node = group.nodes[at].number.into();
        Command::RemoveNode(RemoveNode { node })
    };
    let asked = remove(&group, leader);
    let refused = step(&mut group, leader, &asked).unwrap_err();
    assert!(refused.contains("transfer"), "{refused}");
    for at in [last, other] {
        let asked = remove(&group, at);
        group.nodes[at].may_end = true;
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &asked,
            ChangeState::Done,
        );
        group.run_for(LONG);
        hears_that_it_was_removed(&group, at);
    }
    assert_eq!(group.view(leader).members.len(), 3);
    group.nodes[third].running = None;
    group.run_for(LONG);
    trades += 1;
    group.trade(&mut clients, trades);
    // Two would be left, and one of them is dead.
    let asked = remove(&group, fourth);
    let refused = step(&mut group, leader, &asked).unwrap_err();
    assert!(refused.contains("stand still"), "{refused}");
    let asked = Command::AddNode(AddNode::default());
    let by = trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::AwaitingNode,
    );
    assert_eq!(by, 6, "a number is never used twice");
}

/// Story: the node with the lowest number was removed while it was down, and the others' files no longer named it. It waits for the others
/// to connect, and nobody did. So it ran for weeks without a word, and its operator believed that it was a member.
#[test]
fn a_removed_node_with_the_lowest_number_hears_it_when_it_comes_back() {
    let mut group = Group::of(&[1, 2, 3, 4], |_| ());
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    group.agree();
    if group.leader() == Some(0) {
        group.tell(0, r#"{"transfer_leadership":{"to":2}}"#);
        clients = group.log_in(clients.map(|client| client.told));
    }
    group.nodes[0].running = None;
    let asked = Command::RemoveNode(RemoveNode { node: 1 });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::Done,
    );
    for at in 1..4 {
        let members = &mut group.nodes[at].config.cluster.nodes;
        members.retain(|member| member.node != 1);
        group.nodes[at].running = None;
        group.nodes[at].start();
    }
    group.await_leader();
    group.nodes[0].may_end = true;
    group.nodes[0].start();
    group.run("its end", |group| group.nodes[0].ended.is_some());
    hears_that_it_was_removed(&group, 0);
    // It says the same at each start.
    group.nodes[0].ended = None;
    group.nodes[0].start();
    group.run("its end", |group| group.nodes[0].ended.is_some());
    hears_that_it_was_removed(&group, 0);
}

/// Story: a node was down when the operator added a fourth one. The new node got a vote that did not count, because it had never
/// reached the one that was down. Two of four were left, and the group stood still.
#[test]
fn a_further_node_gets_no_vote_while_it_could_stop_the_group() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let away = (leader + 1) % 3;
    group.nodes[away].running = None;
    let asked = Command::AddNode(AddNode {
        node: Some(4),
        standby: false,
    });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::AwaitingNode,
    );
    group.add(4, &[1, 2, 3, 4]);
    let mut refused = None;
    for _ in 0..100 {
        group.run_for(Duration::from_millis(50));
        match step(&mut group, leader, &asked) {
            Ok(view) => assert_ne!(view.state, ChangeState::Done),
            Err(why) => refused = Some(why),
        }
        if refused.is_some() {
            break;
        }
    }
    let missing = format!("check that node {} runs", group.nodes[away].number);
    assert!(
        refused.as_ref().is_some_and(|why| why.contains(&missing)),
        "{refused:?}"
    );
    trades += 1;
    group.trade(&mut clients, trades);
    group.nodes[away].start();
    // Before the leader has heard of it, the command still says that it must be started.
    group.run_for(Duration::from_millis(100));
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::Done,
    );
    group.agree();
}

/// Story: an operator mistyped a number, and `replace` took the vote of a healthy node for good. For the leader the command never
/// ended. Given again after its success, it said that nothing was done; and `remove 9` succeeded in a group of three.
#[test]
fn only_a_lost_node_is_replaced_and_repeated_commands_tell_the_truth() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    group.agree();
    let leader = group.leader().unwrap();
    let lost = (leader + 1) % 3;
    let number = |group: &Group, at: usize| u64::from(group.nodes[at].number);
    let replace = |node| Command::ReplaceNode(ReplaceNode { node, by: None });
    let old = number(&group, lost);
    let cases = [
        (replace(old), "is alive: stop it first"),
        (replace(number(&group, leader)), "transfer"),
        (replace(9), "never met"),
        (Command::RemoveNode(RemoveNode { node: 9 }), "never met"),
    ];
    for (asked, why) in cases {
        let refused = step(&mut group, leader, &asked).unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
    assert_eq!(group.view(leader).members.len(), 3, "nothing was done");

    group.nodes[lost].running = None;
    let asked = replace(old);
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::AwaitingNode,
    );
    // The number was a mistake, and nobody has ever met this node.
    let dismiss = Command::RemoveNode(RemoveNode { node: 4 });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &dismiss,
        ChangeState::Done,
    );
    let by = trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &asked,
        ChangeState::AwaitingNode,
    );
    assert_eq!(by, 5, "a removed node does not come back");
    let members = members(&group, lost, 5);
    group.add(5, &members);
    let by = Some(by);
    let go_on = Command::ReplaceNode(ReplaceNode { node: old, by });
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &go_on,
        ChangeState::Done,
    );
    let leader = group.await_leader();
    let again = step(&mut group, leader, &asked).unwrap();
    assert_eq!((again.node, again.state), (old, ChangeState::Done));
    assert_eq!(group.view(leader).members.len(), 3, "no further node");
}

/// Story: a client repeated `add_node` without an id until it was done. Its standby caught up between two requests, so the next
/// one added another standby, which did not exist.
#[test]
fn a_request_without_a_node_id_proposes_one_and_changes_nothing() {
    let mut group = Group::new();
    let leader = group.await_leader();
    group.agree();
    let lost = (leader + 1) % 3;
    group.nodes[lost].running = None;
    group.run_for(LONG);
    let node = group.nodes[lost].number.into();
    let add = |standby| {
        Command::AddNode(AddNode {
            node: None,
            standby,
        })
    };
    for asked in [
        add(true),
        add(false),
        Command::ReplaceNode(ReplaceNode { node, by: None }),
    ] {
        let view = step(&mut group, leader, &asked).unwrap();
        assert_eq!((view.node, view.state), (4, ChangeState::Proposed));
        group.run_for(Duration::from_millis(100));
        assert_eq!(group.view(leader).members.len(), 3, "{asked:?}");
    }
}
