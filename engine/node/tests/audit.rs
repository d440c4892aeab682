//! The journal records who issued each cluster command.

use super::harness::Group;
use super::site::{STANDBY, Venue};
use lockstep_api::admin::protocol::{ClusterPolicy, Command, Outcome};
use lockstep_api::config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::folder::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::Storage;
use lockstep_record::{Kind, PartTag, Record};
use lockstep_runtime::counters::CounterId;
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);
const ANN: &str =
    "uid 7 pid 8: TICKET-1, with a note that is too long for one control message between the nodes";

/// Returns each record of this kind in a node's journal, as `COMMAND by OPERATOR`.
fn recorded(group: &mut Group, at: usize, kind: Kind) -> Vec<String> {
    group.run_for(LONG);
    let journal = group.nodes[at].disk.open_folder(JOURNAL_DIRECTORY).unwrap();
    let meta = read_meta(&journal).unwrap();
    let mut reader = JournalReader::new(journal, &meta, ReadOptions::ALL);
    let mut found = Vec::new();
    while let Some(batch) = reader.next_batch().unwrap() {
        let mut rest = batch.body();
        while let Ok((record, after)) = Record::parse(rest) {
            let text = |tag| {
                String::from_utf8_lossy(record.parts().find(tag).map_or(&[], |part| part.value))
            };
            if record.header().kind == kind {
                found.push(format!(
                    "{} by {}",
                    text(PartTag::COMMAND),
                    text(PartTag::OPERATOR)
                ));
            }
            rest = after;
        }
    }
    found
}

fn submit(group: &Group, at: usize, command: &str) -> Receiver<Outcome> {
    let command: Command = serde_json::from_str(command).expect(command);
    group.nodes[at]
        .running
        .as_ref()
        .unwrap()
        .commands
        .give(command, ANN)
}

/// Returns whether the node accepted the command.
fn execute(group: &mut Group, at: usize, command: &str) -> bool {
    let (response, mut outcome) = (submit(group, at, command), None);
    group.run("a response", |_| {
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
    let group = &mut venue.group;
    let commands = [
        (r#"{"transfer_leadership":{}}"#, "transfer_leadership"),
        (r#"{"add_node":{"node":5}}"#, "add_node node=5"),
        (r#"{"remove_node":{"node":5}}"#, "remove_node node=5"),
        (REPLICATED, "set_policy policy=replicated"),
        (r#"{"switch_site":{"to":4}}"#, "switch_site to=4"),
    ];
    for (command, _) in commands {
        let leader = group.await_leader();
        assert!(execute(group, leader, command), "{command}");
        for _ in 0..3 * usize::from(command.contains("add_node")) {
            assert!(execute(group, leader, command));
        }
        group.run_for(LONG);
    }
    // A refused command is recorded too, as admin commands are. The refusal completes it, so a
    // retry is a new command.
    for _ in 0..2 {
        assert!(!execute(
            group,
            STANDBY,
            r#"{"replace_node":{"by":6,"node":4}}"#
        ));
    }
    let mut expected = vec!["add_node node=4 standby=true by a test".to_owned()];
    expected.extend(commands.map(|(_, words)| format!("{words} by {ANN}")));
    let mut found = recorded(group, 0, Kind::CLUSTER_COMMAND);
    for _ in 0..2 {
        assert!(found.pop().unwrap().starts_with("replace_node "));
    }
    assert_eq!(found, expected);
}

#[test]
fn change_that_survives_failover_has_audit_record() {
    let (mut lost, mut survived) = (0, 0);
    for steps in 0..100 {
        let mut group = Group::new();
        let leader = group.await_leader();
        // If both are pending, the sequencer takes the membership change before the audit record.
        group.nodes[leader].hanging = Some(AgentName::Sequencer);
        let _response = submit(&group, leader, REPLICATED);
        group.run_for(Duration::from_millis(20));
        group.nodes[leader].hanging = None;
        (0..steps).for_each(|_| group.step());
        group.nodes[leader].running = None;
        let next = group.await_leader();
        let found = recorded(&mut group, next, Kind::CLUSTER_COMMAND);
        if group.view(next).policy == ClusterPolicy::Durable {
            lost += 1;
            continue;
        }
        assert_eq!(
            found,
            [format!("set_policy policy=replicated by {ANN}")],
            "after {steps} steps"
        );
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
    let found = recorded(&mut venue.group, STANDBY, Kind::SET_MEMBERS);
    assert_eq!(found.last().unwrap(), " by a test");
}

/// There is no leader when the loss is accepted, and the node that accepts it is killed before the
/// election.
#[test]
fn next_leader_records_accepted_loss_once() {
    let mut group = Group::new();
    let leader = group.await_leader();
    assert!(execute(&mut group, leader, REPLICATED));
    group.run_for(LONG);
    for node in &mut group.nodes {
        node.lose_power();
        node.start();
    }
    group.run_for(2 * LONG);
    assert_eq!(group.leader(), None);
    let accepting = (0..3)
        .find(|at| execute(&mut group, *at, r#"{"accept_loss":{"records":"unknown"}}"#))
        .unwrap();
    group.step();
    assert_eq!(group.leader(), None);
    group.nodes[accepting].running = None;
    let first = group.await_leader();
    group.nodes[accepting].start();
    group.run_for(LONG);
    // The other node that has the entry becomes leader later, and does not record it again.
    let second = 3 - accepting - first;
    let transfer = format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, second + 1);
    assert!(execute(&mut group, first, &transfer));
    let mut found = recorded(&mut group, second, Kind::CLUSTER_COMMAND);
    found.retain(|line| line.starts_with("accept_loss"));
    assert!(found.len() == 1 && found[0].ends_with(ANN), "{found:?}");
}

/// Story: the leader's disk stalled, and its log buffer filled up. `cluster transfer` was refused, because its audit record could
/// not be written.
#[test]
fn successor_records_transfer_from_leader_with_full_log_buffer() {
    // The health check would transfer leadership after four election timeouts.
    let mut group = Group::with(|config| config.cluster.election_timeout_ms = 1_000);
    let [mut buyer, _seller] = group.log_in(Default::default());
    let leader = group.leader().unwrap();
    group.nodes[leader].hanging = Some(AgentName::Journal);
    let mut orders = 0;
    group.run("a full log buffer", |group| {
        for _ in 0..50 {
            orders += 1;
            buyer.order(orders, b'B');
        }
        buyer.poll();
        group.nodes[leader].counter(CounterId::LogBufferFull) > 0
    });
    let batches = group.nodes[leader].counter(CounterId::Batches);
    let next = (leader + 1) % 3;
    let transfer = format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, next + 1);
    assert!(execute(&mut group, leader, &transfer));
    assert_eq!(group.await_leader(), next);
    assert_eq!(group.nodes[leader].counter(CounterId::Batches), batches);
    assert_eq!(
        recorded(&mut group, next, Kind::CLUSTER_COMMAND),
        [format!("transfer_leadership to={} by {ANN}", next + 1)]
    );
}
