//! The journal records who issued each cluster command.

use crate::support::audit::recorded;
use crate::support::harness::Cluster;
use crate::support::leadership::LONG;
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{ClusterPolicy, Command, Outcome};
use lockstep_config::AgentName;
use lockstep_record::Kind;
use lockstep_runtime::counters::CounterId;
use std::sync::mpsc::Receiver;
use std::time::Duration;

const ANN: &str = "uid 7 pid 8: TICKET-1, with a note that is too long for one control message between the nodes";

fn submit(cluster: &Cluster, at: usize, command: &str) -> Receiver<Outcome> {
    let command: Command = serde_json::from_str(command).expect(command);
    cluster.nodes[at].running.as_ref().unwrap().commands.give(command, ANN)
}

/// Returns whether the node accepted the command.
fn execute(cluster: &mut Cluster, at: usize, command: &str) -> bool {
    let response = submit(cluster, at, command);
    let mut outcome = None;
    cluster.run("a response", |_| {
        outcome = response.try_recv().ok();
        outcome.is_some()
    });
    matches!(outcome, Some(Outcome::Ok(_)))
}

const REPLICATED: &str = r#"{"set_policy":{"policy":"replicated"}}"#;

/// Regression: an operator weakened durability and switched sites. The journal named `consensus` as
/// the operator, and had no note.
#[test]
fn records_each_command_once_despite_polling() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let commands = [
        (r#"{"transfer_leadership":{}}"#, "transfer_leadership"),
        (r#"{"add_node":{"node":5}}"#, "add_node node=5"),
        (r#"{"remove_node":{"node":5}}"#, "remove_node node=5"),
        (REPLICATED, "set_policy policy=replicated"),
        (r#"{"switch_site":{"to":4}}"#, "switch_site to=4"),
    ];
    for (command, _) in commands {
        let leader = cluster.await_leader();
        assert!(execute(cluster, leader, command), "{command}");
        for _ in 0..3 * usize::from(command.contains("add_node")) {
            assert!(execute(cluster, leader, command));
        }
        cluster.run_for(LONG);
    }
    // A refused command is recorded too, as admin commands are. The refusal completes it, so a
    // retry is a new command.
    for _ in 0..2 {
        assert!(!execute(cluster, STANDBY, r#"{"replace_node":{"by":6,"node":4}}"#));
    }
    let mut expected = vec!["add_node node=4 standby=true by a test".to_owned()];
    expected.extend(commands.map(|(_, words)| format!("{words} by {ANN}")));
    let mut found = recorded(cluster, 0, Kind::CLUSTER_COMMAND);
    for _ in 0..2 {
        assert!(found.pop().unwrap().starts_with("replace_node "));
    }
    assert_eq!(found, expected);
}

#[test]
fn change_that_survives_failover_has_audit_record() {
    let mut lost = 0;
    let mut survived = 0;
    for steps in 0..100 {
        let mut cluster = Cluster::new();
        let leader = cluster.await_leader();
        // If both are pending, the sequencer takes the membership change before the audit record.
        cluster.nodes[leader].hanging = Some(AgentName::Sequencer);
        let _response = submit(&cluster, leader, REPLICATED);
        cluster.run_for(Duration::from_millis(20));
        cluster.nodes[leader].hanging = None;
        (0..steps).for_each(|_| cluster.step());
        cluster.nodes[leader].running = None;
        let next = cluster.await_leader();
        let found = recorded(&mut cluster, next, Kind::CLUSTER_COMMAND);
        if cluster.view(next).policy == ClusterPolicy::Durable {
            lost += 1;
            continue;
        }
        assert_eq!(found, [format!("set_policy policy=replicated by {ANN}")], "after {steps} steps");
        survived += 1;
        if survived == 3 {
            break;
        }
    }
    assert!(lost > 0 && survived == 3, "{lost} {survived}");
}

#[test]
fn promotion_records_its_operator() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the site burned").unwrap();
    venue.await_standby();
    let found = recorded(&mut venue.cluster, STANDBY, Kind::SET_MEMBERS);
    assert_eq!(found.last().unwrap(), " by a test");
}

/// There is no leader when the loss is accepted, and the node that accepts it is killed after its
/// election, before it has written the record.
#[test]
fn next_leader_records_accepted_loss_once() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4, 5], |_| ());
    let leader = cluster.await_leader();
    assert!(execute(&mut cluster, leader, REPLICATED));
    cluster.run_for(LONG);
    cluster.nodes.iter_mut().for_each(|node| node.lose_power());
    // With all voters, the cluster would need no operator.
    cluster.nodes[..4].iter_mut().for_each(|node| node.start());
    cluster.run_for(2 * LONG);
    assert_eq!(cluster.leader(), None);
    let accepting = (0..4).find(|at| execute(&mut cluster, *at, r#"{"accept_loss":{"records":"unknown"}}"#)).unwrap();
    cluster.nodes[accepting].hanging_worker = Some("operator");
    cluster.run_for(LONG);
    assert!(cluster.nodes[accepting].status().unwrap().leading().is_some());
    assert_eq!(cluster.leader(), None);
    cluster.nodes[accepting].running = None;
    cluster.nodes[accepting].hanging_worker = None;
    let first = cluster.await_leader();
    cluster.nodes[accepting].start();
    cluster.run_for(LONG);
    // Another node that has the entry becomes leader later, and does not record it again.
    let second = (0..4).find(|at| ![accepting, first].contains(at)).unwrap();
    let transfer = format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, second + 1);
    assert!(execute(&mut cluster, first, &transfer));
    let mut found = recorded(&mut cluster, second, Kind::CLUSTER_COMMAND);
    found.retain(|line| line.starts_with("accept_loss"));
    assert!(found.len() == 1 && found[0].ends_with(ANN), "{found:?}");
}

/// Regression: the leader's disk stalled, and its log buffer filled up. `cluster transfer` was refused, because its
/// audit record could not be written.
#[test]
fn successor_records_transfer_from_leader_with_full_log_buffer() {
    // The health check would transfer leadership after four election timeouts.
    let mut cluster = Cluster::with(|config| config.cluster.election_timeout_ms = 1_000);
    let [mut buyer, _seller] = cluster.log_in(Default::default());
    let leader = cluster.leader().unwrap();
    cluster.nodes[leader].hanging = Some(AgentName::Journal);
    let mut orders = 0;
    buyer.quantity = 1;
    cluster.run("a full log buffer", |cluster| {
        for _ in 0..50 {
            orders += 1;
            buyer.order(orders, b'B');
        }
        buyer.poll();
        cluster.nodes[leader].counter(CounterId::LogBufferFull) > 0
    });
    let batches = cluster.nodes[leader].counter(CounterId::Batches);
    let next = (leader + 1) % 3;
    let transfer = format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, next + 1);
    assert!(execute(&mut cluster, leader, &transfer));
    assert_eq!(cluster.await_leader(), next);
    assert_eq!(cluster.nodes[leader].counter(CounterId::Batches), batches);
    assert_eq!(
        recorded(&mut cluster, next, Kind::CLUSTER_COMMAND),
        [format!("transfer_leadership to={} by {ANN}", next + 1)]
    );
}
