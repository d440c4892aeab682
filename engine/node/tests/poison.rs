//! A record that aborts every node which applies it.

use super::by_hand::Client;
use super::group::Group;
use lockstep_api::admin::protocol::{Command, Outcome, SkipPoison};
use lockstep_api::config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::folder::SKIPPED_NAME;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::{Poison, write_poison};
use lockstep_runtime::platform::Platform;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// Of an order that aborts every node.
const CLIENT_ORDER_ID: &[u8; 14] = b"poison-planted";

/// A supervisor starts each node that is down.
fn supervise(group: &mut Group) {
    let down = group.nodes.iter_mut().filter(|node| node.running.is_none());
    down.for_each(super::group::Node::start);
}

fn held(group: &Group, at: usize) -> Option<u64> {
    let held = group.nodes[at].status().and_then(|status| status.held());
    held.map(|sequence| sequence.0)
}

/// The node that leads, whether it serves clients or not.
fn leading(group: &Group) -> Option<usize> {
    let mut nodes = group.nodes.iter();
    nodes.position(|node| node.status().is_some_and(|s| s.leading().is_some()))
}

fn skip(group: &mut Group, at: usize, sequence: u64) -> Result<serde_json::Value, String> {
    match group.command(at, Command::SkipPoison(SkipPoison { sequence })) {
        Outcome::Ok(reply) => Ok(serde_json::json!(reply)),
        Outcome::Error(problem) => Err(problem.message),
    }
}

/// Both trade with each other, after one order was rejected.
fn trade(group: &mut Group, [buyer, seller]: &mut [Client; 2], number: u32) {
    buyer.order(number, b'B');
    seller.order(number, b'S');
    group.run("executions", |_| {
        let executions = |client: &mut Client| {
            let told = client.hear();
            told.iter().filter(|kind| **kind == b'E').count()
        };
        executions(buyer) + executions(seller) == 2 * (number as usize - 1)
    });
}

/// Story: one order made an assertion fail. The leader died of it, then the next one, and each start ended at the same record: the
/// venue was down until somebody had built another program.
#[test]
fn a_record_that_aborts_every_node_is_taken_out_of_the_log_and_of_every_later_replay() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let [alice, _] = &mut clients;
    alice.named_order(2, b'B', *CLIENT_ORDER_ID);
    alice.hear();
    group.run("all nodes wait before the record", |group| {
        supervise(group);
        (0..3).all(|at| held(group, at).is_some())
    });
    let poison = held(&group, 0).unwrap();
    assert_eq!([1, 2].map(|at| held(&group, at)), [Some(poison); 2]);
    assert!(group.nodes.iter().all(|node| node.aborts == 1));

    // One of them leads, and serves nobody.
    group.run("a leader", |group| leading(group).is_some());
    group.run_for(2 * SECOND);
    assert_eq!(group.leader(), None);
    let leader = leading(&group).unwrap();
    let view = group.view(leader);
    let problems = &view.members[leader].problems;
    assert!(
        problems.iter().any(|a| a.contains(&poison.to_string())),
        "{view:?}"
    );
    let refused = |group: &mut Group, at, sequence| skip(group, at, sequence).unwrap_err();
    assert!(refused(&mut group, leader, poison - 1).contains("was applied"));
    assert!(refused(&mut group, leader, poison + 900).contains("waits before record"));
    let other = (leader + 1) % 3;
    assert!(refused(&mut group, other, poison).contains("leads the group"));

    skip(&mut group, leader, poison).unwrap();
    let leader = group.await_leader();
    assert_eq!(group.nodes[leader].aborts, 1);
    assert!(refused(&mut group, leader, poison).contains("was applied"));
    assert!(refused(&mut group, leader, poison + 900).contains("never committed"));

    // The client that had sent it sends it again. Its session may enter nothing until an operator permits it.
    let [mut alice, bob] = group.log_in(clients.map(|client| client.told));
    let session = group.tell(leader, r#"{"show_session":{"session":1}}"#);
    assert_eq!(session["session"]["entry"], "disabled", "{session}");
    let enable = r#"{"enable":{"session":1}}"#;
    group.tell(leader, enable);
    assert!(alice.hear().contains(&b'J'), "it was rejected");
    let mut clients = [alice, bob];
    trade(&mut group, &mut clients, 3);
    group.agree();

    // A node that starts again replays the log without the record; also if it has only the log itself, as a copy may.
    for at in 0..3 {
        group.nodes[at].running = None;
        if at == 2 {
            let journal = group.nodes[at].disk.open_folder(JOURNAL_DIRECTORY).unwrap();
            journal.delete(SKIPPED_NAME).unwrap();
        }
        group.run("one state", |group| {
            supervise(group);
            let applied = |at: usize| group.nodes[at].status().map(|status| status.applied());
            applied(0).is_some() && applied(0) == applied(1) && applied(1) == applied(2)
        });
    }
    let aborts: Vec<_> = group.nodes.iter().map(|node| node.aborts).collect();
    assert_eq!(
        aborts,
        [1, 1, 2],
        "the log says it too, but only after the record"
    );
    let mut clients = group.log_in(clients.map(|client| client.told));
    trade(&mut group, &mut clients, 4);
    group.agree();
}

/// The memory of one machine had a fault, and no record was to blame. The others have applied it, so this node does too.
#[test]
fn a_record_that_the_others_have_applied_is_applied_again() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let at = (group.leader().unwrap() + 1) % 3;
    let node = &mut group.nodes[at];
    let last = node.status().unwrap().applied_sequence().0;
    node.running = None;
    let poison = Poison {
        sequence: last - 1,
        program: node.machine.program(),
        boot: node.machine.boot_id().unwrap(),
        why: "an impossible value".to_owned(),
    };
    let journal = node.disk.open_folder(JOURNAL_DIRECTORY).unwrap();
    write_poison(&journal, &poison).unwrap();
    node.start();
    assert_eq!(held(&group, at), Some(last - 1));
    group.run("the end of its waiting", |group| held(group, at).is_none());
    group.trade(&mut clients, 2);
    group.agree();
    assert_eq!(group.nodes[at].aborts, 0);
}

/// Story: an operator took the record out of the log. Two nodes went on without it. The third one was slow, heard that the others were past the record,
/// and applied it: the process ended again, at each start.
#[test]
fn a_slow_node_does_not_apply_what_the_others_have_left_out() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let [alice, _] = &mut clients;
    alice.named_order(2, b'B', *CLIENT_ORDER_ID);
    alice.hear();
    group.run("all nodes wait before the record", |group| {
        supervise(group);
        (0..3).all(|at| held(group, at).is_some())
    });
    let poison = held(&group, 0).unwrap();
    group.run("a leader", |group| leading(group).is_some());
    let waits = |group: &Group, at: usize| {
        let status = group.nodes[at].status();
        status.is_some_and(|status| status.held_index().is_some())
    };
    group.run("all have come to it", |group| {
        (0..3).all(|at| waits(group, at))
    });
    let leader = leading(&group).unwrap();
    let slow = (leader + 1) % 3;
    group.nodes[slow].hanging = Some(AgentName::Engine);
    skip(&mut group, leader, poison).unwrap();
    group.await_leader();
    group.run_for(SECOND);
    assert_eq!(held(&group, slow), Some(poison));
    group.nodes[slow].hanging = None;
    group.agree();
    assert!(group.nodes.iter().all(|node| node.aborts == 1));
}
