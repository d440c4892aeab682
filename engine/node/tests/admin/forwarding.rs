//! Any node accepts commands and forwards them to the leader. A retry takes effect once.

use crate::support::audit::recorded;
use crate::support::harness::Cluster;
use crate::support::leadership::switch_to;
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{
    CommandResult, IdempotencyKey, Outcome, Problem, ProblemCode, RecordOutcome, Reply, Request,
};
use lockstep_config::AgentName;
use lockstep_record::Kind;
use std::assert_matches;
use std::net::IpAddr;
use std::sync::mpsc::Receiver;
use std::time::Duration;

const HALT: &str = r#"{"halt":{"symbol":"AAAA"}}"#;
const RESUME: &str = r#"{"resume":{"symbol":"AAAA"}}"#;

fn request(command: &str, key: u64) -> Request {
    Request {
        idempotency_key: Some(IdempotencyKey(key)),
        ..Request::new(serde_json::from_str(command).expect(command))
    }
}

fn send(cluster: &Cluster, at: usize, request: Request, identity: &str) -> Receiver<Outcome> {
    let node = cluster.nodes[at].running.as_ref().unwrap();
    node.commands.request(request, identity)
}

#[track_caller]
fn response(cluster: &mut Cluster, sent: &Receiver<Outcome>) -> Result<CommandResult, Problem> {
    let mut outcome = None;
    cluster.run("a response", |_| {
        outcome = sent.try_recv().ok();
        outcome.is_some()
    });
    match outcome.unwrap() {
        Outcome::Ok(reply) => Ok(reply.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem),
    }
}

#[track_caller]
fn execute(cluster: &mut Cluster, at: usize, command: &str, key: u64) -> Result<CommandResult, Problem> {
    let sent = send(cluster, at, request(command, key), "anna");
    response(cluster, &sent)
}

/// Returns the sequence of the command's record.
#[track_caller]
fn applied(cluster: &mut Cluster, at: usize, command: &str, key: u64) -> u64 {
    let result = execute(cluster, at, command, key).unwrap();
    assert_eq!(result.records[0].outcome, RecordOutcome::Applied, "{result:?}");
    result.records[0].sequence
}

fn state(cluster: &mut Cluster, at: usize) -> serde_json::Value {
    cluster.admin(at, r#""show_instruments""#)[0]["state"].clone()
}

fn ip(cluster: &Cluster, at: usize) -> IpAddr {
    cluster.nodes[at].address().ip()
}

/// A cluster, its leader and a follower.
fn started() -> (Cluster, usize, usize) {
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    cluster.run_for(Duration::from_secs(2));
    (cluster, leader, (leader + 1) % 3)
}

/// Users with the role *view* can reach the leader, but cannot fill the queue that a halt needs.
#[test]
fn queries_for_the_leader_leave_capacity_for_commands() {
    let (mut cluster, leader, follower) = started();
    assert_eq!(cluster.admin(follower, r#""show_leader_view""#)["node"], leader + 1);
    let query = |_| send(&cluster, follower, request(r#""show_leader_view""#, 0), "viewer");
    let queries = Vec::from_iter((0..20).map(query));
    applied(&mut cluster, follower, HALT, 1);
    let is_refused = |sent: &Receiver<Outcome>| matches!(sent.try_recv(), Ok(Outcome::Error(it)) if it.message.contains("limit for a query"));
    assert!(queries.iter().any(is_refused));
}

#[test]
fn standby_forwards_venue_and_membership_commands() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    applied(cluster, STANDBY, HALT, 1);
    assert_eq!(state(cluster, STANDBY), "halted");
    let policy = r#"{"set_policy":{"policy":"replicated"}}"#;
    assert!((0..100).any(|_| cluster.admin(STANDBY, policy)["done"] == true));
    assert_eq!(cluster.admin(STANDBY, r#""show_cluster""#)["policy"], "replicated");
    let refused = execute(cluster, STANDBY, r#"{"remove_node":{"node":4}}"#, 2).unwrap_err();
    assert!(refused.message.contains("a node that stays"), "{refused:?}");
    let switched = cluster.command(STANDBY, switch_to(4));
    assert_matches!(&switched, Outcome::Ok(Reply::Switch(view)) if view.moved && view.to == 4);
    let commands = recorded(cluster, STANDBY, Kind::CLUSTER_COMMAND);
    assert_eq!(commands.last().unwrap(), "switch_site to=4 by a test");
}

#[test]
fn response_waits_until_the_follower_has_applied_the_command() {
    let (mut cluster, leader, follower) = started();
    cluster.nodes[follower].hanging = Some(AgentName::Engine);
    let sent = send(&cluster, follower, request(HALT, 1), "anna");
    cluster.run_for(Duration::from_millis(200));
    assert_eq!(state(&mut cluster, leader), "halted");
    assert!(sent.try_recv().is_err(), "a query would not see the halt");
    cluster.nodes[follower].hanging = None;
    response(&mut cluster, &sent).unwrap();
    assert_eq!(state(&mut cluster, follower), "halted");
}

/// One of the two nodes that hold a command becomes the leader itself.
#[test]
fn command_waits_through_an_election_but_not_for_a_lost_quorum() {
    let (mut cluster, leader, _) = started();
    cluster.nodes[leader].running = None;
    cluster.run_for(Duration::from_millis(3));
    assert_eq!(cluster.leader(), None);
    let others = [1, 2].map(|after| (leader + after) % 3);
    let sent = others.map(|at| send(&cluster, at, request(HALT, at as u64), "anna"));
    for sent in &sent {
        let result = response(&mut cluster, sent).unwrap();
        assert_eq!(result.count(RecordOutcome::Applied), 1);
    }

    let next = cluster.leader().unwrap();
    let last = 3 - leader - next;
    cluster.nodes[next].running = None;
    cluster.run_for(Duration::from_millis(100));
    let refused = execute(&mut cluster, last, RESUME, 7).unwrap_err();
    assert_eq!(refused.code, ProblemCode::NotLeader);
    // A command about one node needs no leader.
    let local = execute(&mut cluster, last, r#""take_snapshot""#, 8).unwrap_err();
    assert!(local.message.contains("not running on this node"), "{local:?}");
    cluster.nodes[next].start();
    cluster.await_leader();
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(state(&mut cluster, last), "halted", "nothing was done");
}

/// The leader commits a setting and dies before it responds. Another operator changes the setting. The retries must not
/// change it back.
#[test]
fn retry_takes_effect_once_across_failover_and_restart() {
    let (mut cluster, leader, follower) = started();
    let before = cluster.nodes[leader].status().unwrap().applied_sequence();
    let sent = send(&cluster, follower, request(r#"{"set_grace":{"grace_ns":7000000000}}"#, 1), "anna");
    cluster.run("the commit", |cluster| {
        let status = cluster.nodes[leader].status().unwrap();
        status.applied_sequence() > before
    });
    cluster.nodes[leader].running = None;
    assert_eq!(response(&mut cluster, &sent).unwrap_err().code, ProblemCode::TimedOut);

    let grace = |cluster: &mut Cluster| cluster.admin(follower, r#""show_status""#)["grace_ns"].clone();
    let retry = |cluster: &mut Cluster, at| applied(cluster, at, r#"{"set_grace":{"grace_ns":7000000000}}"#, 1);
    applied(&mut cluster, follower, r#"{"set_grace":{"grace_ns":9000000000}}"#, 2);
    assert_eq!(retry(&mut cluster, follower), before.0 + 1);
    assert_eq!(grace(&mut cluster), 9_000_000_000u64);

    cluster.nodes[leader].start();
    cluster.await_convergence();
    for node in &mut cluster.nodes {
        node.lose_power();
    }
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.await_leader();
    for at in 0..3 {
        assert_eq!(retry(&mut cluster, at), before.0 + 1);
    }
    assert_eq!(grace(&mut cluster), 9_000_000_000u64);
    let reused = execute(&mut cluster, follower, HALT, 1).unwrap_err();
    assert!(reused.message.contains("belongs to a different command"), "{reused:?}");
}

/// The first attempt is still waiting for the sequencer, so only the state machine can detect the duplicate.
#[test]
fn retry_behind_its_first_attempt_reports_the_first_result() {
    let (mut cluster, leader, follower) = started();
    let before = cluster.nodes[leader].status().unwrap().applied_sequence().0;
    cluster.nodes[leader].hanging = Some(AgentName::Sequencer);
    let first = execute(&mut cluster, follower, HALT, 1).unwrap();
    assert_eq!(first.count(RecordOutcome::Unknown), 1);
    let sent = send(&cluster, follower, request(HALT, 1), "anna");
    cluster.run_for(Duration::from_millis(100));
    cluster.nodes[leader].hanging = None;
    let record = response(&mut cluster, &sent).unwrap().records.remove(0);
    assert_eq!((record.outcome, record.sequence), (RecordOutcome::Applied, before + 1));
    assert_eq!(recorded(&mut cluster, leader, Kind::SET_INSTRUMENT_STATE).len(), 2);
}

/// Regression: both got the same free id, so the second renamed the first.
#[test]
fn definition_waits_for_an_earlier_one_that_has_timed_out() {
    let (mut cluster, leader, _) = started();
    let raise = r#"{"set_capacity":{"instruments_max":2000}}"#;
    applied(&mut cluster, leader, raise, 9);
    let define = |symbol| format!(r#"{{"define_instrument":{{"symbol":"{symbol}"}}}}"#);
    cluster.nodes[leader].hanging = Some(AgentName::Sequencer);
    let first = execute(&mut cluster, leader, &define("FIRST"), 1).unwrap();
    assert_eq!(first.count(RecordOutcome::Unknown), 1);
    let second = execute(&mut cluster, leader, &define("SECOND"), 2).unwrap_err();
    assert_eq!(second.code, ProblemCode::TimedOut);
    cluster.nodes[leader].hanging = None;
    cluster.run_for(Duration::from_millis(100));
    applied(&mut cluster, leader, &define("SECOND"), 2);
    let shown = cluster.admin(leader, r#""show_instruments""#).to_string();
    assert!(shown.contains("FIRST") && shown.contains("SECOND"), "{shown}");
}

/// Regression: the schedule did not learn of the day, and so did not close it.
#[test]
fn day_that_opens_after_a_timeout_is_in_the_schedule() {
    let (mut cluster, leader, _) = started();
    applied(&mut cluster, leader, r#""close_day""#, 1);
    assert!(!cluster.admin(leader, r#""show_day""#)["opens_at"].is_null());
    cluster.nodes[leader].hanging = Some(AgentName::Sequencer);
    let first = execute(&mut cluster, leader, r#""reopen_day""#, 2).unwrap();
    assert_eq!(first.count(RecordOutcome::Unknown), 2);
    cluster.nodes[leader].hanging = None;
    cluster.run_for(Duration::from_millis(100));
    applied(&mut cluster, leader, r#""reopen_day""#, 2);
    let day = cluster.admin(leader, r#""show_day""#);
    assert!(day["open"] == true && day["opens_at"].is_null(), "{day}");
}

/// Regression: the schedule still considered the day open.
#[test]
fn day_that_closes_after_a_timeout_is_closed_in_the_schedule() {
    let (mut cluster, leader, _) = started();
    cluster.nodes[leader].hanging = Some(AgentName::Sequencer);
    let first = execute(&mut cluster, leader, r#""close_day""#, 1).unwrap();
    assert_eq!(first.count(RecordOutcome::Unknown), 1);
    cluster.nodes[leader].hanging = None;
    cluster.run_for(Duration::from_millis(100));
    let day = cluster.admin(leader, r#""show_day""#);
    assert!(day["open"] == false && !day["opens_at"].is_null(), "{day}");
}

#[test]
fn long_request_does_not_disturb_trading() {
    let (mut cluster, leader, follower) = started();
    let mut clients = cluster.log_in(Default::default());
    let term = cluster.view(leader).term;
    let mut long = request(r#"{"set_grace":{"grace_ns":1000000000}}"#, 1);
    long.note = Some("x".repeat(2 << 20));
    let sent = send(&cluster, follower, long, "anna");
    for trades in 1..=3 {
        cluster.trade(&mut clients, trades);
    }
    assert!(sent.try_recv().is_err(), "the transfer is still running");
    assert_eq!(response(&mut cluster, &sent).unwrap().count(RecordOutcome::Applied), 1);
    assert_eq!(cluster.view(leader).term, term);
}

#[test]
fn partitioned_leader_yields_an_unknown_outcome_and_the_retry_succeeds() {
    let (mut cluster, leader, follower) = started();
    let others = [ip(&cluster, follower), ip(&cluster, 3 - leader - follower)];
    cluster.network.partition(&[ip(&cluster, leader)], &others);
    let unknown = execute(&mut cluster, follower, HALT, 1).unwrap_err();
    assert_eq!(unknown.code, ProblemCode::TimedOut);
    applied(&mut cluster, follower, HALT, 1);
    cluster.network.heal_all();
    assert_eq!(recorded(&mut cluster, follower, Kind::SET_INSTRUMENT_STATE).len(), 1);
}

#[test]
fn two_operator_rule_compares_names_across_nodes() {
    let (mut cluster, leader, follower) = started();
    let mut run = |at, identity, command, key| {
        let sent = send(&cluster, at, request(command, key), identity);
        response(&mut cluster, &sent).unwrap()
    };
    let anna_here = "anna (uid 1001, pid 5, node 1)";
    let anna_there = "anna (uid 1002, pid 6, node 2)";
    run(follower, anna_here, r#"{"set_feature_operators":{"operators":2}}"#, 1);
    let activate = r#"{"activate_feature":{"name":"quantity_max","value":"500"}}"#;
    assert!(run(follower, anna_here, activate, 2).pending);
    assert!(run(leader, anna_here, activate, 2).pending, "a retry");
    let confirm = r#"{"confirm_feature":{"name":"quantity_max"}}"#;
    assert_eq!(run(leader, anna_there, confirm, 3).count(RecordOutcome::Refused), 1);
    let ben = "ben (uid 1001, pid 7, node 3)";
    assert_eq!(run(follower, ben, confirm, 4).count(RecordOutcome::Applied), 1);
    assert_eq!(recorded(&mut cluster, leader, Kind::CONFIRM_FEATURE)[1], format!(" by {ben}"));
}

#[test]
fn command_of_a_later_release_is_forwarded_with_its_identity_and_key() {
    let (mut cluster, leader, follower) = started();
    let unknown_at = |cluster: &mut Cluster, at: usize, command, key| {
        let commands = &cluster.nodes[at].running.as_ref().unwrap().commands;
        let sent = commands.request_of_later_release(&request(command, key), "anna");
        response(cluster, &sent)
    };
    let first = unknown_at(&mut cluster, follower, HALT, 1).unwrap();
    let retry = unknown_at(&mut cluster, follower, HALT, 1).unwrap();
    assert_eq!(first.records[0].sequence, retry.records[0].sequence);
    let logged = recorded(&mut cluster, leader, Kind::SET_INSTRUMENT_STATE);
    assert_eq!(logged, [" by anna"]);

    // A command about one node must not act on the leader instead.
    let local = unknown_at(&mut cluster, follower, r#""take_snapshot""#, 2).unwrap_err();
    assert!(local.message.contains("only the addressed node"), "{local:?}");
    let older = unknown_at(&mut cluster, leader, RESUME, 3).unwrap_err();
    let named = format!("node {} runs release", leader + 1);
    assert!(older.message.contains(&named), "{older:?}");

    // A later attempt may succeed, so the code must not be final.
    for at in (0..3).filter(|at| *at != follower) {
        cluster.nodes[at].running = None;
    }
    cluster.run_for(Duration::from_millis(100));
    let alone = unknown_at(&mut cluster, follower, RESUME, 4).unwrap_err();
    assert_eq!(alone.code, ProblemCode::NotLeader);
}

#[test]
fn leader_without_a_feature_names_itself() {
    let (mut cluster, leader, follower) = started();
    let activate = r#"{"activate_feature":{"name":"of_a_later_release","value":"on"}}"#;
    let refused = execute(&mut cluster, follower, activate, 1).unwrap_err();
    let named = format!("node {} runs release", leader + 1);
    assert!(refused.message.contains(&named), "{refused:?}");
}
