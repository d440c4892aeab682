//! Poison records: a record that aborts every node that applies it.

use super::harness::Group;
use super::stepped::Client;
use lockstep_api::admin::protocol::{Command, Outcome, SkipPoison};
use lockstep_api::config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::folder::SKIPPED_NAME;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::{Poison, write_poison};
use lockstep_runtime::platform::Platform;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// The client order id that triggers the injected panic.
const CLIENT_ORDER_ID: &[u8; 14] = b"poison-planted";

/// Restarts each node that is down, as a supervisor would.
fn supervise(group: &mut Group) {
    let down = group.nodes.iter_mut().filter(|node| node.running.is_none());
    down.for_each(super::harness::Node::start);
}

fn held(group: &Group, at: usize) -> Option<u64> {
    let held = group.nodes[at].status().and_then(|status| status.held());
    held.map(|sequence| sequence.0)
}

/// Returns the Raft leader, whether or not it serves clients.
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

/// Makes the clients trade once more, allowing for one rejected order.
fn trade(group: &mut Group, [buyer, seller]: &mut [Client; 2], number: u32) {
    buyer.order(number, b'B');
    seller.order(number, b'S');
    group.run("executions", |_| {
        let executions = |client: &mut Client| {
            let kinds = client.poll();
            kinds.iter().filter(|kind| **kind == b'E').count()
        };
        executions(buyer) + executions(seller) == 2 * (number as usize - 1)
    });
}

/// Regression: one order made an assertion fail. It killed the leader, then its successor, and
/// every restart aborted at the same record. The venue was down until a fixed binary was built.
#[test]
fn skipped_poison_record_stays_skipped_in_every_replay() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let [alice, _] = &mut clients;
    alice.named_order(2, b'B', *CLIENT_ORDER_ID);
    alice.poll();
    group.run("all nodes wait before the record", |group| {
        supervise(group);
        (0..3).all(|at| held(group, at).is_some())
    });
    let poison = held(&group, 0).unwrap();
    assert_eq!([1, 2].map(|at| held(&group, at)), [Some(poison); 2]);
    assert!(group.nodes.iter().all(|node| node.aborts == 1));

    // A leader is elected, but serves no clients.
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
    assert!(refused(&mut group, leader, poison + 900).contains("holds at record"));
    let other = (leader + 1) % 3;
    assert!(refused(&mut group, other, poison).contains("is the leader"));

    skip(&mut group, leader, poison).unwrap();
    let leader = group.await_leader();
    assert_eq!(group.nodes[leader].aborts, 1);
    assert!(refused(&mut group, leader, poison).contains("was applied"));
    assert!(refused(&mut group, leader, poison + 900).contains("never committed"));

    // The client resends the order. Its session is disabled until an operator enables it.
    let [mut alice, bob] = group.log_in(clients.map(|client| client.messages));
    let session = group.admin(leader, r#"{"show_session":{"session":1}}"#);
    assert_eq!(session["session"]["entry"], "disabled", "{session}");
    let enable = r#"{"enable":{"session":1}}"#;
    group.admin(leader, enable);
    assert!(alice.poll().contains(&b'J'), "it was rejected");
    let mut clients = [alice, bob];
    trade(&mut group, &mut clients, 3);
    group.await_convergence();

    // A restarted node replays the log without the record, even if the skip file is missing, as it
    // may be in a copy.
    for at in 0..3 {
        group.nodes[at].running = None;
        if at == 2 {
            let journal = group.nodes[at].disk.open_folder(JOURNAL_DIRECTORY).unwrap();
            journal.delete(SKIPPED_NAME).unwrap();
        }
        group.run("convergence", |group| {
            supervise(group);
            let applied = |at: usize| group.nodes[at].status().map(|status| status.applied());
            applied(0).is_some() && applied(0) == applied(1) && applied(1) == applied(2)
        });
    }
    let aborts: Vec<_> = group.nodes.iter().map(|node| node.aborts).collect();
    assert_eq!(
        aborts,
        [1, 1, 2],
        "the skip is in the log too, but only after the record"
    );
    let mut clients = group.log_in(clients.map(|client| client.messages));
    trade(&mut group, &mut clients, 4);
    group.await_convergence();
}

/// The panic came from a memory fault on one host, not from the record. The peers have applied it,
/// so this node retries it.
#[test]
fn retries_record_that_peers_have_applied() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.await_convergence();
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
    group.run("the hold to be released", |group| held(group, at).is_none());
    group.trade(&mut clients, 2);
    group.await_convergence();
    assert_eq!(group.nodes[at].aborts, 0);
}

/// Regression: an operator skipped the record, and two nodes continued without it. The third was
/// slow, saw that its peers were past the record, and applied it. It then aborted at every start.
#[test]
fn slow_node_does_not_apply_skipped_record() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let [alice, _] = &mut clients;
    alice.named_order(2, b'B', *CLIENT_ORDER_ID);
    alice.poll();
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
    group.run("all nodes to reach the record", |group| {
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
    group.await_convergence();
    assert!(group.nodes.iter().all(|node| node.aborts == 1));
}
