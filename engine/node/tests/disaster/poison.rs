//! Poison records: a record that aborts every node that applies it.

use crate::support::client::Client;
use crate::support::harness::Cluster;
use lockstep_admin_api::protocol::{Command, Outcome, SkipPoison};
use lockstep_config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::directory::SKIPPED_NAME;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::mark::arm_poison;
use lockstep_pipeline::poison::{Poison, write_poison};
use lockstep_runtime::platform::Platform;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Restarts each node that is down, as a supervisor would.
fn supervise(cluster: &mut Cluster) {
    let down = cluster.nodes.iter_mut().filter(|node| node.running.is_none());
    down.for_each(crate::support::harness::Node::start);
}

fn held(cluster: &Cluster, at: usize) -> Option<u64> {
    let held = cluster.nodes[at].status().and_then(|status| status.held());
    held.map(|sequence| sequence.0)
}

/// Returns the Raft leader, whether or not it serves clients.
fn leading(cluster: &Cluster) -> Option<usize> {
    let mut nodes = cluster.nodes.iter();
    nodes.position(|node| node.status().is_some_and(|s| s.leading().is_some()))
}

fn skip(cluster: &mut Cluster, at: usize, sequence: u64) -> Result<serde_json::Value, String> {
    match cluster.command(at, Command::SkipPoison(SkipPoison { sequence })) {
        Outcome::Ok(reply) => Ok(serde_json::json!(reply)),
        Outcome::Error(problem) => Err(problem.message),
    }
}

/// Makes the clients trade once more, allowing for one rejected order.
fn trade(cluster: &mut Cluster, [buyer, seller]: &mut [Client; 2], number: u32) {
    buyer.order(number, b'B');
    seller.order(number, b'S');
    cluster.run("executions", |_| {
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
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let [alice, _] = &mut clients;
    alice.named_order(2, b'B', arm_poison());
    alice.poll();
    cluster.run("all nodes wait before the record", |cluster| {
        supervise(cluster);
        (0..3).all(|at| held(cluster, at).is_some())
    });
    let poison = held(&cluster, 0).unwrap();
    assert_eq!([1, 2].map(|at| held(&cluster, at)), [Some(poison); 2]);
    assert!(cluster.nodes.iter().all(|node| node.aborts == 1));

    // A leader is elected, but serves no clients.
    cluster.run("a leader", |cluster| leading(cluster).is_some());
    cluster.run_for(2 * SECOND);
    assert_eq!(cluster.leader(), None);
    let leader = leading(&cluster).unwrap();
    let view = cluster.view(leader);
    let problems = &view.members[leader].problems;
    assert!(problems.iter().any(|a| a.contains(&poison.to_string())), "{view:?}");
    let refused = |cluster: &mut Cluster, at, sequence| skip(cluster, at, sequence).unwrap_err();
    assert!(refused(&mut cluster, leader, poison - 1).contains("was applied"));
    assert!(refused(&mut cluster, leader, poison + 900).contains("holds at record"));
    let other = (leader + 1) % 3;
    skip(&mut cluster, other, poison).unwrap();
    let leader = cluster.await_leader();
    assert_eq!(cluster.nodes[leader].aborts, 1);
    assert!(refused(&mut cluster, leader, poison).contains("was applied"));
    assert!(refused(&mut cluster, leader, poison + 900).contains("never committed"));

    // The client resends the order. Its session is disabled until an operator enables it.
    let [mut alice, bob] = cluster.log_in(clients.map(|client| client.messages));
    let session = cluster.admin(leader, r#"{"show_session":{"session":1}}"#);
    assert_eq!(session["session"]["entry"], "disabled", "{session}");
    let enable = r#"{"enable":{"session":1}}"#;
    cluster.admin(leader, enable);
    assert!(alice.poll().contains(&b'J'), "it was rejected");
    let mut clients = [alice, bob];
    trade(&mut cluster, &mut clients, 3);
    cluster.await_convergence();

    // A restarted node replays the log without the record, even if the skip file is missing, as it
    // may be in a copy.
    for at in 0..3 {
        cluster.nodes[at].running = None;
        if at == 2 {
            let journal = cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
            journal.delete(SKIPPED_NAME).unwrap();
        }
        cluster.run("convergence", |cluster| {
            supervise(cluster);
            let applied = |at: usize| cluster.nodes[at].status().map(|status| status.applied());
            applied(0).is_some() && applied(0) == applied(1) && applied(1) == applied(2)
        });
    }
    let aborts: Vec<_> = cluster.nodes.iter().map(|node| node.aborts).collect();
    assert_eq!(aborts, [1, 1, 2], "the skip is in the log too, but only after the record");
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    trade(&mut cluster, &mut clients, 4);
    cluster.await_convergence();
}

/// The panic came from a memory fault on one host, not from the record. The peers have applied it,
/// so this node retries it.
#[test]
fn retries_record_that_peers_have_applied() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let at = (cluster.leader().unwrap() + 1) % 3;
    let node = &mut cluster.nodes[at];
    let last = node.status().unwrap().applied_sequence().0;
    node.running = None;
    let poison = Poison {
        sequence: last - 1,
        binary_hash: node.machine.binary_hash(),
        boot: node.machine.boot_id().unwrap(),
        why: "an impossible value".to_owned(),
    };
    let journal = node.disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    write_poison(&journal, &poison).unwrap();
    node.start();
    assert_eq!(held(&cluster, at), Some(last - 1));
    cluster.run("the hold to be released", |cluster| held(cluster, at).is_none());
    cluster.trade(&mut clients, 2);
    cluster.await_convergence();
    assert_eq!(cluster.nodes[at].aborts, 0);
}

/// Regression: an operator skipped the record, and two nodes continued without it. The third was
/// slow, saw that its peers were past the record, and applied it. It then aborted at every start.
#[test]
fn slow_node_does_not_apply_skipped_record() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let [alice, _] = &mut clients;
    alice.named_order(2, b'B', arm_poison());
    alice.poll();
    cluster.run("all nodes wait before the record", |cluster| {
        supervise(cluster);
        (0..3).all(|at| held(cluster, at).is_some())
    });
    let poison = held(&cluster, 0).unwrap();
    cluster.run("a leader", |cluster| leading(cluster).is_some());
    let waits = |cluster: &Cluster, at: usize| {
        let status = cluster.nodes[at].status();
        status.is_some_and(|status| status.held_index().is_some())
    };
    cluster.run("all nodes to reach the record", |cluster| (0..3).all(|at| waits(cluster, at)));
    let leader = leading(&cluster).unwrap();
    let slow = (leader + 1) % 3;
    cluster.nodes[slow].hanging = Some(AgentName::Engine);
    skip(&mut cluster, leader, poison).unwrap();
    cluster.await_leader();
    cluster.run_for(SECOND);
    assert_eq!(held(&cluster, slow), Some(poison));
    cluster.nodes[slow].hanging = None;
    cluster.await_convergence();
    assert!(cluster.nodes.iter().all(|node| node.aborts == 1));
}
