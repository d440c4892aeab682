//! Named rules through the admin protocol: names in place of features, consent, two operators, and failovers.

use crate::support::harness::Cluster;
use crate::support::rules::{ENABLE, apply, define, order};
use crate::support::snapshots::stop_with_snapshot;
use lockstep_admin_api::protocol::{Outcome, Request};
use lockstep_random::Random;
use lockstep_test_support::sized;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const FIELDS: &str = "state count: number = 0 state blocked: bool = false per firm next count = count + 1";

fn allowed() -> Cluster {
    let mut cluster = Cluster::new();
    let at = cluster.await_leader();
    apply(&mut cluster, at, ENABLE);
    apply(&mut cluster, at, r#"{"activate_feature":{"name":"named_rules","value":"on"}}"#);
    cluster
}

/// The notes of an applied command, or why it was refused. A follower forwards it.
fn run_as(cluster: &mut Cluster, operator: &str, command: &Value) -> Result<String, String> {
    let at = (cluster.await_leader() + 1) % 3;
    let request = Request::parse(json!({"version": 0, "command": command}).to_string().as_bytes()).unwrap();
    let response = cluster.nodes[at].running.as_ref().unwrap().commands.give(request.command, operator);
    let mut outcome = None;
    cluster.run("a response", |_| {
        outcome = response.try_recv().ok();
        outcome.is_some()
    });
    match outcome.unwrap() {
        Outcome::Error(problem) => Err(problem.message),
        Outcome::Ok(reply) => match json!(reply) {
            reply if reply["records"][0]["outcome"] == "applied" => Ok(reply["notes"].to_string()),
            reply => Err(reply["records"][0]["reason"].to_string()),
        },
    }
}

fn run(cluster: &mut Cluster, command: &Value) -> Result<String, String> {
    run_as(cluster, "anna", command)
}

#[track_caller]
fn assert_refused(result: Result<String, String>, expected: &str) {
    let why = result.expect_err(expected);
    assert!(why.contains(expected), "{expected:?}: {why}");
}

fn store(cluster: &mut Cluster, source: &str) -> u64 {
    let at = cluster.await_leader();
    apply(cluster, at, &json!(define(source)).to_string())["rule"].as_u64().unwrap()
}

fn activation(name: &str, number: u64) -> Value {
    json!({"activate_feature": {"name": name, "value": number.to_string()}})
}

fn deploy(cluster: &mut Cluster, name: &str, body: &str) -> Result<String, String> {
    let number = store(cluster, &format!("rule {name} {body}"));
    run(cluster, &activation(name, number))
}

fn set(rule: (&str, u64), owner: (&str, &str), name: &str, value: &str) -> Value {
    let values = json!([{"name": name, "value": value}]);
    json!({"set_rule_fields": {"name": rule.0, "rule": rule.1, owner.0: owner.1, "values": values}})
}

const FIRM: (&str, &str) = ("firm", "ACME");
const SYMBOL: (&str, &str) = ("symbol", "AAAA");

#[test]
fn a_refusal_names_the_rule_the_limit_and_the_remedy() {
    let cluster = &mut allowed();
    let large = format!("let a = time{}", " + time".repeat(190));
    for (name, body) in [("a", FIELDS), ("b", &large), ("c", &large)] {
        deploy(cluster, name, body).unwrap();
    }
    assert_refused(deploy(cluster, "d", &large), "has 190 operations and literals, but the other rules take 384 of");
    deploy(cluster, "d", "let a = 1").unwrap();
    assert_refused(deploy(cluster, "e", "let a = 1"), "four rules are in force");
    let unnamed = store(cluster, "let a = 1");
    let upgrade = store(cluster, &format!("rule a upgrades 1 {FIELDS}"));
    for (command, expected) in [
        (json!(define("rule funds let a = 1")), "cannot be called `funds`"),
        (activation("order_rule", unnamed), "has the rule d, which an unnamed rule cannot replace"),
        (activation("a", 2), "its stored versions are 1"),
        (activation("order_rule_3", upgrade), "order_rule_3 is 2, and cannot become 8"),
        (activation("f", 2), "no feature \"f\""),
        (json!({"revert_feature": {"name": "e"}}), "no rule e is in force"),
        (json!({"revert_feature": {"name": "named_rules"}}), "a named rule is in force"),
        (set(("a", 1), FIRM, "count", "1"), "use --symbol"),
        (set(("a", 1), SYMBOL, "blocked", "true"), "use --firm"),
        (set(("a", 1), FIRM, "locked", "true"), "those of a firm are blocked"),
        (set(("b", 2), FIRM, "blocked", "true"), "no fields for a firm"),
        (set(("a", 1), FIRM, "blocked", "1"), "`blocked=1`: the value must be `true` or `false`"),
        (set(("a", 1), SYMBOL, "count", "1e9"), "invalid number"),
        (set(("a", 1), SYMBOL, "count", "1 count=2"), "one value for each field"),
        (set(("a", 1), ("firm", "NONE"), "blocked", "true"), "no firm NONE"),
        // Regression: a number that was mistyped or used again reached another team's rule with the same field.
        (set(("b", 1), FIRM, "blocked", "true"), "rule 1 is a, not b"),
        (set(("d", 4), FIRM, "blocked", "true"), "rule 4 is not in force, because d is now rule 5"),
    ] {
        assert_refused(run(cluster, &command), expected);
    }
    let long = format!("{}7.50", "0".repeat(9_000));
    assert_eq!(
        run(cluster, &set(("a", 1), SYMBOL, "count", &long)).unwrap(),
        r#"["count of a is 7.5 for AAAA; it was 0"]"#
    );
}

/// Regression: the new name stood for the feature `order_rule`, so its revert switched off the rule in force.
#[test]
fn a_name_that_is_only_scheduled_does_not_reach_the_unnamed_rule() {
    let cluster = &mut allowed();
    store(cluster, "let a = 1");
    run(cluster, &activation("order_rule", 1)).unwrap();
    let mut planned = activation("band", store(cluster, "rule band upgrades 1 let a = 1"));
    planned["activate_feature"]["at"] = json!("day_open");
    run(cluster, &planned).unwrap();
    for command in ["revert_feature", "finalise_feature"] {
        assert_refused(run(cluster, &json!({command: {"name": "band"}})), "band is not in force yet");
    }
    let notes = run(cluster, &json!({"revert_feature": {"name": "band", "planned": true}})).unwrap();
    assert!(notes.contains("order_rule is 1, as before"), "{notes}");
    run(cluster, &activation("band", 2)).unwrap();
    let notes = run(cluster, &json!({"revert_feature": {"name": "band"}})).unwrap();
    assert!(notes.contains("order_rule is 1; it was 2"), "{notes}");
}

/// Regression: the reply promised a revert, although the earlier version rejects the same orders with that state.
#[test]
fn a_guarded_upgrade_says_which_mistakes_its_guard_cannot_see() {
    let cluster = &mut allowed();
    let mut notes = |source: &str| {
        let mut guarded = activation("r", store(cluster, &format!("rule r {source}")));
        guarded["activate_feature"]["guards"] =
            json!([{"counts": "rejects", "threshold": 9, "window_ns": 1_000_000_000}]);
        run(cluster, &guarded).unwrap()
    };
    assert!(!notes(FIELDS).contains("does not notice"));
    assert!(notes(&format!("upgrades 1 {FIELDS}")).contains("does not notice a mistake in `next`"));
}

/// Regression: an old script's `feature revert order_rule` switched off the named rule that had got that feature.
#[test]
fn the_name_of_the_unnamed_rule_does_not_reach_a_named_one() {
    let cluster = &mut allowed();
    for name in ["a", "b", "c", "d"] {
        deploy(cluster, name, "let a = 1").unwrap();
    }
    for command in ["revert_feature", "finalise_feature"] {
        assert_refused(run(cluster, &json!({command: {"name": "order_rule"}})), "order_rule has the rule d");
    }
    assert_refused(
        run(cluster, &json!({"revert_feature": {"name": "rules"}})),
        "`lockstep feature revert d --default`",
    );
    run(cluster, &json!({"revert_feature": {"name": "d"}})).unwrap();
}

/// Regression: only the rule in force was checked. If the scheduled one took effect before the record did, the earlier
/// version began with its initial state.
#[test]
fn going_back_by_number_needs_consent_while_another_version_is_scheduled() {
    let cluster = &mut allowed();
    deploy(cluster, "r", FIELDS).unwrap();
    deploy(cluster, "r", &format!("upgrades 1 {FIELDS}")).unwrap();
    let mut planned = activation("r", store(cluster, &format!("rule r upgrades 2 {FIELDS}")));
    planned["activate_feature"]["at"] = json!("day_open");
    run(cluster, &planned).unwrap();
    assert_refused(run(cluster, &activation("r", 1)), "rule 3 is scheduled");
    deploy(cluster, "r", &format!("upgrades 2 {FIELDS}")).unwrap();
    run(cluster, &activation("r", 2)).unwrap();
}

#[test]
fn the_leader_refuses_every_loss_of_state_without_consent() {
    let cluster = &mut allowed();
    deploy(cluster, "r", FIELDS).unwrap();
    deploy(cluster, "r", &format!("upgrades 1 {FIELDS} state added: number = 0")).unwrap();
    let fresh = store(cluster, &format!("rule r {FIELDS}"));
    let lossy = store(cluster, &format!("rule r upgrades 2 {FIELDS} revert added = 0"));
    for (command, lost) in [
        (activation("r", fresh), "count, added, blocked."),
        (activation("order_rule_2", lossy), "restricts: added."),
        (activation("r", 1), "restricts: added."),
        (json!({"revert_feature": {"name": "r"}}), "restricts: added."),
        (json!({"revert_feature": {"name": "r", "default": true, "at": "day_open"}}), "count, added, blocked."),
    ] {
        assert_refused(run(cluster, &command), lost);
    }
    run(cluster, &json!({"revert_feature": {"name": "r", "discard_state": true}})).unwrap();
}

#[test]
fn a_second_operator_confirms_by_name_and_never_what_the_first_did_not_mean() {
    let cluster = &mut allowed();
    let at = cluster.await_leader();
    deploy(cluster, "a", FIELDS).unwrap();
    deploy(cluster, "b", "let a = 1").unwrap();
    let mut planned = activation("b", store(cluster, &format!("rule b {FIELDS}")));
    let now = cluster.admin(at, r#""show_status""#)["timestamp"].as_u64().unwrap();
    planned["activate_feature"]["at"] = json!({"time": now + 5_000_000_000});
    run(cluster, &planned).unwrap();
    run(cluster, &json!({"set_feature_operators": {"operators": 2}})).unwrap();
    let confirm =
        |cluster: &mut Cluster, name: &str| run_as(cluster, "ben", &json!({"confirm_feature": {"name": name}}));

    assert!(run(cluster, &set(("a", 1), FIRM, "blocked", "true")).unwrap().contains("`lockstep feature confirm a`"));
    assert_refused(
        run_as(cluster, "ben", &set(("a", 1), FIRM, "blocked", "false")),
        "blocked=true of rule 1 (a) for firm ACME",
    );
    assert_refused(confirm(cluster, "b"), "no change of b awaits confirmation");
    assert!(confirm(cluster, "a").unwrap().contains("blocked=true of rule 1 (a) for firm ACME"));

    // The rule in force has no state yet, so the request needs no consent.
    let request = run(cluster, &json!({"revert_feature": {"name": "b", "default": true, "at": "day_open"}}));
    assert!(request.unwrap().contains("`lockstep feature confirm b`"));
    cluster.run_for(Duration::from_secs(6));
    assert_refused(confirm(cluster, "b"), "rule 3 has come into force since the request");
}

/// A rule of the model: it rejects a blocked firm and an order above its limit, and counts accepted orders.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Modelled {
    number: u64,
    limit: u32,
    /// The number and the limit that a revert restores.
    previous: Option<(u64, u32)>,
    count: u64,
    is_blocked: bool,
}

#[test]
fn random_commands_agree_with_a_model_across_failovers_and_snapshots() {
    let cluster = &mut allowed();
    let random = &mut Random(1);
    let [mut client, _] = cluster.log_in(Default::default());
    let mut model = BTreeMap::<&str, Modelled>::new();
    let mut seen = BTreeMap::<&str, u32>::new();
    for _ in 0..sized(250, 3_000) {
        let name = *random.pick(&["a", "b", "c", "d"]);
        let case = match (random.below(20), model.get(name).copied()) {
            (0..=3, old) => {
                let limit = 6 + random.below(5) as u32;
                let upgrades = old.map_or_else(String::new, |old| format!("upgrades {}", old.number));
                let reject = format!("reject restricted if blocked or quantity > {limit}");
                let number = store(cluster, &format!("rule {name} {upgrades} {FIELDS} {reject}"));
                run(cluster, &activation(name, number)).unwrap();
                let fresh = Modelled { number, limit, previous: None, count: 0, is_blocked: false };
                let upgraded =
                    |old: Modelled| Modelled { number, limit, previous: Some((old.number, old.limit)), ..old };
                model.insert(name, old.map_or(fresh, upgraded));
                "deploy"
            }
            (4..=5, Some(old @ Modelled { previous: Some((number, limit)), .. })) => {
                run(cluster, &json!({"revert_feature": {"name": name}})).unwrap();
                model.insert(name, Modelled { number, limit, previous: None, ..old });
                "revert"
            }
            (6, Some(_)) => {
                run(cluster, &json!({"revert_feature": {"name": name, "default": true, "discard_state": true}}))
                    .unwrap();
                model.remove(name);
                "switch off"
            }
            (7..=9, Some(old)) => {
                let is_blocked = random.below(5) == 0;
                run(cluster, &set((name, old.number), FIRM, "blocked", &is_blocked.to_string())).unwrap();
                model.insert(name, Modelled { is_blocked, ..old });
                "set"
            }
            (10, _) => {
                let leader = cluster.await_leader();
                let is_clean = random.below(2) == 0;
                if is_clean {
                    stop_with_snapshot(cluster, leader);
                } else {
                    cluster.nodes[leader].lose_power();
                }
                [client, _] = cluster.log_in([std::mem::take(&mut client.messages), Vec::new()]);
                cluster.nodes[leader].start();
                cluster.await_convergence();
                if is_clean { "snapshot" } else { "power loss" }
            }
            _ => {
                let quantity = 1 + random.below(9) as u32;
                let is_accepted = model.values().all(|rule| !rule.is_blocked && quantity <= rule.limit);
                assert_eq!(order(cluster, &mut client, quantity), if is_accepted { 'A' } else { 'J' });
                let at = cluster.await_leader();
                cluster.admin(at, r#"{"mass_cancel":{"symbol":"AAAA"}}"#);
                model.values_mut().for_each(|rule| rule.count += u64::from(is_accepted));
                if is_accepted { "accepted" } else { "rejected" }
            }
        };
        *seen.entry(case).or_default() += 1;
        cluster.await_convergence();
        let at = random.below(3) as usize;
        for rule in model.values() {
            let mut value = |firms: bool| {
                let query = json!({"show_rule_state": {"rule": rule.number, "firms": firms}});
                cluster.admin(at, &query.to_string())[0]["values"][0]["value"].clone()
            };
            assert_eq!([value(false), value(true)], [rule.count.to_string(), rule.is_blocked.to_string()], "{case}");
        }
    }
    assert!(seen.len() == 8 && seen.values().all(|count| *count >= 2), "{seen:?}");
}
