//! The journal records who gave each cluster command.

use super::group::Group;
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

/// Each record of this kind in a node's journal, as `COMMAND by OPERATOR`.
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

fn give(group: &Group, at: usize, command: &str) -> Receiver<Outcome> {
    let command: Command = serde_json::from_str(command).expect(command);
    group.nodes[at]
        .running
        .as_ref()
        .unwrap()
        .commands
        .give(command, ANN)
}

/// Returns whether the node accepted the command.
fn ask(group: &mut Group, at: usize, command: &str) -> bool {
    let (response, mut outcome) = (give(group, at, command), None);
    group.run("a response", |_| {
        outcome = response.try_recv().ok();
        outcome.is_some()
    });
    matches!(outcome, Some(Outcome::Ok(_)))
}

const REPLICATED: &str = r#"{"set_policy":{"policy":"replicated"}}"#;

/// Story: an operator weakened durability and moved the site. The journal named `consensus` as the operator, and had no note.
#[test]
fn each_command_is_recorded_once_however_often_it_polls() {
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
        assert!(ask(group, leader, command), "{command}");
        for _ in 0..3 * usize::from(command.contains("add_node")) {
            assert!(ask(group, leader, command));
        }
        group.run_for(LONG);
    }
    // Like a refused admin command, a refused one is recorded too. The refusal ends it, so its repetition is a new command.
    for _ in 0..2 {
        assert!(!ask(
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
fn a_change_that_outlives_its_leader_has_its_record() {
    let (mut lost, mut survived) = (0, 0);
    for steps in 0..100 {
        let mut group = Group::new();
        let leader = group.await_leader();
        // A sequencer that finds both the change and the record takes the change first.
        group.nodes[leader].hanging = Some(AgentName::Sequencer);
        let _response = give(&group, leader, REPLICATED);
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
fn a_promotion_has_its_operator() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the site burned").unwrap();
    venue.await_standby();
    let found = recorded(&mut venue.group, STANDBY, Kind::SET_MEMBERS);
    assert_eq!(found.last().unwrap(), " by a test");
}

/// No node leads when the loss is accepted, and the node that accepts it dies before the election.
#[test]
fn an_accepted_loss_is_recorded_once_by_whichever_node_leads_next() {
    let mut group = Group::new();
    let leader = group.await_leader();
    assert!(ask(&mut group, leader, REPLICATED));
    group.run_for(LONG);
    for node in &mut group.nodes {
        node.lose_power();
        node.start();
    }
    group.run_for(2 * LONG);
    assert_eq!(group.leader(), None);
    let asked = (0..3)
        .find(|at| ask(&mut group, *at, r#"{"accept_loss":{"records":"unknown"}}"#))
        .unwrap();
    group.step();
    assert_eq!(group.leader(), None);
    group.nodes[asked].running = None;
    let first = group.await_leader();
    group.nodes[asked].start();
    group.run_for(LONG);
    // The other node that has the entry leads later, and does not write it again.
    let second = 3 - asked - first;
    let transfer = format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, second + 1);
    assert!(ask(&mut group, first, &transfer));
    let mut found = recorded(&mut group, second, Kind::CLUSTER_COMMAND);
    found.retain(|line| line.starts_with("accept_loss"));
    assert!(found.len() == 1 && found[0].ends_with(ANN), "{found:?}");
}

/// Story: the leader's disk stalled, and its log buffer filled up. `cluster transfer` was refused, because its audit record could
/// not be written.
#[test]
fn a_leader_with_a_full_log_buffer_hands_over_and_its_successor_records_that() {
    // The health check hands over by itself after four election timeouts.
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
        buyer.hear();
        group.nodes[leader].counter(CounterId::LogBufferFull) > 0
    });
    let batches = group.nodes[leader].counter(CounterId::Batches);
    let next = (leader + 1) % 3;
    let transfer = format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, next + 1);
    assert!(ask(&mut group, leader, &transfer));
    assert_eq!(group.await_leader(), next);
    assert_eq!(group.nodes[leader].counter(CounterId::Batches), batches);
    assert_eq!(
        recorded(&mut group, next, Kind::CLUSTER_COMMAND),
        [format!("transfer_leadership to={} by {ANN}", next + 1)]
    );
}
