//! Order rules in a running cluster: through the admin protocol, on open connections, and beside an older release.

use crate::support::audit::recorded;
use crate::support::harness::Cluster;
use crate::support::rules::{ENABLE, apply, define, deploy, order};
use lockstep_admin_api::protocol::{Command, IdempotencyKey, Outcome, Reply, Request};
use lockstep_core::REGISTRY;
use lockstep_record::Kind;
use serde_json::{Value, json};
use std::time::Duration;

const COUNTER: &str = "state count: number = 0
next count = count + 1";
const WITH_RESET: &str = "upgrades 1
state count: number = 0
next count = if quantity == 7 then 0 else count + 1";
const WITH_FLAG: &str = "upgrades 2
state count: number = 0
state is_busy: bool = false
reject message_rate if is_busy and quantity > 100
next count = if quantity == 7 then 0 else count + 1
next is_busy = count >= 3
migrate is_busy = old.count >= 4";

#[track_caller]
fn refusal(cluster: &mut Cluster, at: usize, command: Command) -> String {
    match cluster.command(at, command) {
        Outcome::Error(problem) => problem.message,
        Outcome::Ok(reply) => panic!("not refused: {reply:?}"),
    }
}

/// Asserts the state of AAAA on every node.
#[track_caller]
fn assert_state(cluster: &mut Cluster, rule: u32, values: &[(&str, &str)]) {
    cluster.await_convergence();
    let values = Vec::from_iter(values.iter().map(|(name, value)| json!({"name": name, "value": value})));
    for at in 0..cluster.nodes.len() {
        let shown = cluster.admin(at, r#"{"show_rule_state":{}}"#);
        assert_eq!(shown[0], json!({"symbol": "AAAA", "rule": rule, "values": values}), "node {at}");
    }
}

#[test]
fn an_order_counter_is_upgraded_twice_and_reverted_on_one_connection() {
    let cluster = &mut Cluster::new();
    let [mut client, _] = cluster.log_in(Default::default());
    // A follower forwards every command.
    let at = (cluster.await_leader() + 1) % 3;
    let mut orders = |cluster: &mut Cluster, quantities: &[u32]| {
        String::from_iter(quantities.iter().map(|quantity| order(cluster, &mut client, *quantity)))
    };
    apply(cluster, at, ENABLE);
    deploy(cluster, at, COUNTER);
    assert_eq!(orders(cluster, &[100, 7, 100]), "AAA");

    deploy(cluster, at, WITH_RESET);
    assert_state(cluster, 2, &[("count", "3")]);
    assert_eq!(orders(cluster, &[7, 100, 100, 100, 200]), "AAAAA");

    let ill_typed = define(&WITH_FLAG.replace("old.count >= 4", "old.count"));
    assert!(refusal(cluster, at, ill_typed).starts_with("line 7, column 19"));
    assert_state(cluster, 2, &[("count", "4")]);

    deploy(cluster, at, WITH_FLAG);
    assert_state(cluster, 3, &[("count", "4"), ("is_busy", "true")]);
    assert_eq!(orders(cluster, &[200, 100]), "JA");

    apply(cluster, at, r#"{"revert_feature":{"name":"order_rule"}}"#);
    assert_state(cluster, 2, &[("count", "5")]);
    assert_eq!(orders(cluster, &[200]), "A");
    assert_state(cluster, 2, &[("count", "6")]);
    assert!(!client.is_disconnected);

    let rules = cluster.admin(at, r#""show_rules""#);
    assert_eq!([0, 1, 2].map(|index| &rules[index]["status"]), ["defined", "in_force", "defined"]);
    assert_eq!((&rules[2]["source"], &rules[2]["upgrades"]), (&json!(WITH_FLAG), &json!(2)));
    assert_eq!(rules[2]["fields"][1], json!({"name": "is_busy", "type": "bool"}));
}

/// Regressions: a swap and its revert reset a rule's state without a word, a guard that could never be exceeded got no
/// warning, and a refused revert did not name the feature that prevented it.
#[test]
fn responses_name_lost_state_ineffective_guards_and_dependent_features() {
    let cluster = &mut Cluster::new();
    let at = cluster.await_leader();
    apply(cluster, at, ENABLE);
    deploy(cluster, at, COUNTER);
    for source in [WITH_RESET, "reject restricted if is_short"] {
        apply(cluster, at, &json!(define(source)).to_string());
    }
    let mut notes = |command: &Value| apply(cluster, at, &command.to_string())["notes"].to_string();
    let revert = json!({"revert_feature": {"name": "order_rule"}});
    let activate = |rule: &str, reason: u16| {
        let guard = json!({"counts": "rejects", "reason": reason, "threshold": 1, "window_ns": 1, "firms": 1});
        json!({"activate_feature": {"name": "order_rule", "value": rule, "guards": [guard]}})
    };
    for (command, present, absent) in [
        (&activate("2", 0x22), "rule 2 has no `reject` statement", "the state"),
        (&revert, "order_rule is 1", "the state"),
        (&activate("3", 0x22), "the state of rule 1 is discarded, because rule 3 has no `upgrades 1`", "never"),
        (&revert, "the state of rule 1 is reset to its initial values", "discarded"),
        (&activate("3", 0x13), "rule 3 never rejects with 0x13, only with 0x22 (restricted)", "reset"),
    ] {
        let notes = notes(command);
        assert!(notes.contains(present) && !notes.contains(absent), "{command}: {notes}");
    }
    let why = cluster.admin(at, r#"{"revert_feature":{"name":"rules"}}"#)["records"][0]["reason"].to_string();
    assert!(why.contains("needs rules: first run `lockstep feature revert order_rule --default`"), "{why}");
}

#[test]
fn a_node_with_the_features_of_0_1_0_blocks_rules_and_is_named() {
    let cluster = &mut Cluster::new();
    let leader = cluster.await_leader();
    let old = (leader + 1) % 3;
    let install = |cluster: &mut Cluster, features: u32, lacking: Value| {
        cluster.stop(old);
        cluster.nodes[old].machine.install(features);
        cluster.nodes[old].start();
        let has_reported = (0..100).any(|_| {
            cluster.run_for(Duration::from_millis(100));
            cluster.admin(leader, r#""show_feature_nodes""#)[old]["unsupported"] == lacking
        });
        assert!(has_reported, "the node has not reported {features} features");
    };
    let newer = Value::from_iter(REGISTRY[11..].iter().map(|feature| feature.name));
    install(cluster, 11, newer.clone());
    let why = cluster.admin(leader, ENABLE)["records"][0]["reason"].to_string();
    assert!(why.contains(&format!("node {} runs release", old + 1)) && why.contains("lacks rules"), "{why}");
    assert!(refusal(cluster, leader, define(COUNTER)).contains("feature activate rules=on"));

    // The cluster can be rolled back until `rules` is active. An old binary would stop at this record, although it is
    // refused.
    install(cluster, REGISTRY.len() as u32, Value::Null);
    let early = serde_json::from_str(r#"{"activate_feature":{"name":"order_rule","value":"1"}}"#).unwrap();
    assert!(refusal(cluster, leader, early).contains("needs rules"));
    install(cluster, 11, newer);
    cluster.await_convergence();
    let counts = [Kind::ACTIVATE_FEATURE, Kind::DEFINE_RULE].map(|kind| recorded(cluster, old, kind).len());
    assert_eq!(counts, [1, 0], "only the activation that the old node has blocked is in the log");
}

#[test]
fn a_retried_definition_of_the_largest_size_gets_the_same_number() {
    let cluster = &mut Cluster::new();
    let follower = (cluster.await_leader() + 1) % 3;
    apply(cluster, follower, ENABLE);
    let source = format!("{:\t<3584}", format!("{COUNTER} # "));
    for (key, number) in [(1, 1), (2, 2), (1, 1)] {
        let request = Request { idempotency_key: Some(IdempotencyKey(key)), ..Request::new(define(&source)) };
        // The longest identity.
        let sent = cluster.nodes[follower].running.as_ref().unwrap().commands.request(request, &"n".repeat(256));
        let mut outcome = None;
        cluster.run("a response", |_| {
            outcome = sent.try_recv().ok();
            outcome.is_some()
        });
        let Some(Outcome::Ok(Reply::Records(result))) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!(result.rule, Some(number), "{result:?}");
    }
    assert!(refusal(cluster, follower, define(&source.repeat(2))).starts_with("line "));
}
