//! Runs docs/how-to/rules.md as it is written, and checks each rule with orders.

use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::guides::{blocks, run_page};
use crate::support::process::{shell, succeed};
use crate::support::wait::wait_until;
use lockstep_venue_runner::child::WithDeadline;
use serde_json::{Value, json};
use std::path::Path;

const GUIDE: &str = include_str!("../../../../../docs/how-to/rules.md");

/// Runs a script that must exit with `code`. Returns its standard output followed by its standard error.
#[track_caller]
fn exits(code: i32, script: &str, directory: &Path) -> String {
    let output = shell(script, directory).output_in_time().expect("bash");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{script}\n{text}");
    text
}

fn squeezed(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// Ignores the padding of tables.
#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    let words = squeezed(text);
    for part in parts {
        assert!(words.contains(part), "{part:?} is missing: {text}");
    }
}

#[track_caller]
fn json_of(script: &str, directory: &Path) -> Value {
    serde_json::from_str(&succeed(&mut shell(script, directory))).expect("one JSON value")
}

#[test]
fn every_example_of_the_guide_works_as_written() {
    let (fixture, venue) = Fixture::serving(plan());
    let path = fixture.directory.path.as_path();
    let password = &fixture.directory.password;
    let address = venue.address;
    let order = |code: i32, arguments: &str| {
        let command = format!("lockstep order --address {address} --timeout 60s {arguments}");
        exits(code, &format!("LOCKSTEP_PASSWORD='{password}' {command}"), path)
    };
    order(0, "--user T1 buy 1 AAPL 100");
    assert_contains(&order(0, "--user T2 sell 1 AAPL 100"), &["executed"]);
    order(0, "--user T1 buy 1 AAPL 90");

    let printed = run_page("Reject orders far from the last trade", path);
    assert_contains(&printed, &["band.rule is valid", "rejected: 0x06", "stored as rule 1", "its initial state"]);
    order(0, "--user T1 buy 1 AAPL 95");
    assert_contains(&order(1, "--user T1 buy 1 AAPL 94.99"), &["(0x06)"]);

    let printed = run_page("Keep state for each instrument", path);
    assert_contains(
        &printed,
        &["1 previous", "2 in force", "source of rule 2: version 2 state", "symbol largest AAPL 100"],
    );
    assert_contains(&order(1, "--user T1 buy 1001 AAPL 99"), &["(0x22)"]);
    // Regression: the example's state followed resting orders, so other firms could probe it for hidden ones.
    order(0, "--user T1 buy 1000 AAPL 99");
    order(1, "--user T1 buy 1001 AAPL 99");
    order(0, "--user T2 sell 1000 AAPL 99");

    let printed = run_page("Upgrade a rule with its state", path);
    assert_contains(&printed, &["can upgrade rule 2", "stored as rule 3", "the state migrated from rule 2"]);
    order(0, "--user T1 buy 605 AAPL 99");
    order(0, "--user T2 sell 605 AAPL 99");
    let shown = json_of("lockstep rule show 3 --json", path);
    assert_eq!(shown["rules"][0]["status"], "in_force");
    assert_eq!(
        shown["state"][0],
        json!({"symbol": "AAPL", "rule": 3, "values": [{"name": "typical", "value": "510.5"}]})
    );

    let reverted = ["2 in force", "symbol largest", "AAPL 1021", "MSFT 100"];
    assert_contains(&run_page("Revert a rule", path), &reverted);
    assert_eq!(blocks(GUIDE, "sh").len(), 4, "the guide has a block that this test does not run");

    stop_cleanly(venue);
    assert_contains(&exits(0, "lockstep rule show --dir data", path), &reverted);
    exits(0, "lockstep rule check band.rule && lockstep rule check typical.rule --dir data", path);
    assert_contains(&exits(24, "lockstep rule check typical.rule", path), &["cannot look up rule 2"]);
}

#[test]
fn the_guide_to_version_2_works_as_written() {
    let (fixture, venue) = Fixture::serving(plan());
    let path = fixture.directory.path.as_path();
    let order = |code: i32, arguments: &str| {
        let command = format!("lockstep order --address {} --timeout 60s {arguments}", venue.address);
        exits(code, &format!("LOCKSTEP_PASSWORD='{}' {command}", fixture.directory.password), path)
    };
    let printed = run_page("Limit what a firm buys in a day", path);
    assert_contains(&printed, &["bought: number per firm", "stored as rule 1", "firm bought"]);
    order(0, "--user T1 buy 9000 AAPL 100");
    assert_contains(&order(0, "--user T2 sell 9000 AAPL 100"), &["executed"]);
    assert_contains(&order(1, "--user T1 buy 1001 AAPL 100"), &["(0x22)"]);
    order(0, "--user T1 buy 1000 AAPL 100");
    let shown = json_of("lockstep rule show --json", path);
    let is_buyer = |entry: &Value| entry["firm"].is_string() && entry["values"][0]["value"] == "900000";
    assert!(shown["state"].as_array().expect("a list").iter().any(is_buyer), "{shown}");
    assert_contains(&exits(1, "lockstep feature revert rules_2 --timeout 60s", path), &["revert order_rule --default"]);

    // Regression: after an edit that left the fields alone, a blocked firm could trade again.
    let edit =
        "echo 'reject fat_finger if quantity > 100_000' >>daily.rule && lockstep rule deploy daily.rule --timeout 60s";
    assert_contains(&exits(0, edit, path), &["the state migrated from rule 1"]);
    order(1, "--user T1 buy 1001 AAPL 100");
    let rename = "sed s/bought/spent/g daily.rule >renamed.rule && lockstep rule deploy renamed.rule";
    assert_contains(&exits(1, &format!("{rename} --timeout 60s"), path), &["bought: number", "--discard-state"]);
    // Regression: with the `revert` that the checker asks for, a renamed field lost its values unasked.
    let upgrade = "sed '1a upgrades 2' renamed.rule >lossy.rule && echo 'revert bought = spent' >>lossy.rule";
    let refusal = exits(1, &format!("{upgrade} && lockstep rule deploy lossy.rule --timeout 60s"), path);
    assert_contains(&refusal, &["`migrate FIELD = old.bought`"]);
    assert_contains(&exits(1, "lockstep feature activate order_rule=3 --timeout 60s", path), &["--discard-state"]);
    order(1, "--user T1 buy 1001 AAPL 100");

    // Regression: a revert dropped the firms' state without a word, and the guide's way to version 1 was refused.
    std::fs::write(path.join("old.rule"), "reject restricted if quantity > 5000").expect("write");
    std::fs::write(path.join("new.rule"), "version 2\nupgrades 4\nstate n: number = 0 per firm").expect("write");
    exits(
        0,
        "lockstep rule deploy old.rule --discard-state --timeout 60s && lockstep rule deploy new.rule --timeout 60s",
        path,
    );
    // Regression: a revert discarded state without the consent that a deployment needs.
    for option in ["", "--default", "--default --yes", "--default --at day-open"] {
        let refusal = exits(1, &format!("lockstep feature revert order_rule {option} --timeout 60s"), path);
        assert_contains(&refusal, &["state of rule 5 for good", "restricts: n.", "--discard-state"]);
    }
    let reverted = exits(0, "lockstep feature revert order_rule --discard-state --timeout 60s", path);
    assert_contains(&reverted, &["the firms' state of rule 5 is discarded"]);
    run_page("Return to version 1", path);

    let source = r#"reject restricted if firm == "ALFA01" or symbol == "AAPL" or symbol == "APPL""#;
    std::fs::write(path.join("names.rule"), source).expect("write");
    let warnings = |options: &str| {
        json_of(&format!("lockstep rule check names.rule --json {options}"), path)["warnings"].to_string()
    };
    let online = warnings("");
    assert!(online.contains("ALFA01") && online.contains("APPL") && !online.contains("AAPL"), "{online}");
    stop_cleanly(venue);
    assert_eq!(warnings("--dir data"), online);
    assert_contains(&warnings(""), &["not compared"]);
}

#[test]
fn the_guides_to_several_rules_and_their_fields_work_as_written() {
    let (fixture, venue) = Fixture::serving(plan());
    let path = fixture.directory.path.as_path();
    let order = |code: i32, arguments: &str| {
        let command = format!("lockstep order --address {} --timeout 60s {arguments}", venue.address);
        exits(code, &format!("LOCKSTEP_PASSWORD='{}' {command}", fixture.directory.password), path)
    };
    let printed = run_page("Deploy two rules", path);
    assert_contains(&printed, &["unchanged: rule 1 (throttle)", "throttle 1 in force", "credit 2 in force"]);
    order(0, "--user T1 buy 900 AAPL 100");
    assert_contains(&order(0, "--user T2 sell 900 AAPL 100"), &["executed"]);
    let throttle = || json_of("lockstep rule show throttle --json", path)["state"].clone();
    let before = throttle();
    assert_contains(&order(1, "--user T1 buy 101 AAPL 100"), &["(0x22)"]);
    assert_eq!(throttle(), before);

    let printed = run_page("Change one rule", path);
    let expected = ["credit will be 3", "throttle: 1 -> throttle.rule", "throttle is 1; it was 4", "scheduled 3 when"];
    assert_contains(&printed, &expected);
    assert_eq!(throttle(), before);

    let printed = run_page("Set a field of a rule", path);
    let guide = include_str!("../../../../../docs/how-to/set-rule-field.md");
    assert!(printed.ends_with(blocks(guide, "text")[0]), "{printed}");
    order(0, "--user T1 buy 2500 AAPL 100");
    order(1, "--user T1 buy 2501 AAPL 100");
    assert_contains(&exits(2, "lockstep rule set credit limit=1 bought=0 --firm DEMO", path), &["the rule's number"]);

    let counters = || exits(0, "lockstep counters", path);
    let has_both = |text: &str| ["credit\"} 2", "throttle\"} 0"].iter().all(|it| squeezed(text).contains(it));
    wait_until("the rejects of each rule", || has_both(&counters()));
    stop_cleanly(venue);
    assert_contains(&exits(0, "lockstep journal trace data T1:2", path), &["rule=credit rule_number=2"]);
    let history = exits(0, "lockstep feature history data", path);
    assert_contains(
        &history,
        &["(throttle) reverted: 4 -> 1", "rule set credit 2 limit=250000 bought=0 --firm DEMO by"],
    );
    let export =
        "lockstep journal export data --format csv --out out >/dev/null && cat out/rejects.csv out/operator.csv";
    assert_contains(&exits(0, export, path), &[",credit,2", "set_rule_fields", "limit=250000 bought=0"]);
}

#[test]
fn a_refused_or_repeated_deployment_leaves_the_rule_in_force() {
    let (fixture, venue) = Fixture::serving(plan());
    let path = fixture.directory.path.as_path();
    let rule = |code: i32, arguments: &str| exits(code, &format!("lockstep rule --timeout 60s {arguments}"), path);
    let diagnostic = blocks(GUIDE, "text")[0];
    let ill_typed = diagnostic.lines().find_map(|line| line.strip_prefix("1 | ")).expect("the source line");
    let files =
        [("bad.rule", ill_typed), ("a.rule", "state a: bool = true"), ("b.rule", "upgrades 1 revert a = false")];
    for (name, source) in files {
        std::fs::write(path.join(name), source).expect("write");
    }
    assert_contains(&rule(1, "deploy a.rule"), &["lockstep feature activate rules=on"]);
    exits(0, "lockstep feature activate rules=on --timeout 60s", path);

    for command in ["check bad.rule", "deploy bad.rule"] {
        let printed = rule(1, command);
        assert!(diagnostic.lines().all(|line| printed.lines().any(|it| it == line)), "{printed}");
    }
    assert_contains(&rule(1, "deploy b.rule"), &["rule 1 is not defined", "b.rule:1:10"]);
    assert_contains(&rule(2, "deploy a.rule --symbol AAPL"), &["omit `--symbol`"]);
    assert_contains(&rule(0, "show"), &["no rule is stored"]);

    for _ in 0..2 {
        let result = json_of("lockstep rule deploy a.rule --idempotency-key 7 --json --timeout 60s", path);
        assert_eq!((&result["rule"], &result["records"][0]["outcome"]), (&json!(1), &json!("applied")));
    }
    // Regression: the message had the complement of the key.
    assert_contains(
        &rule(1, "deploy b.rule --idempotency-key 7"),
        &["idempotency key 7 belongs to a different command"],
    );
    assert_contains(&rule(0, "deploy a.rule"), &["stored as rule 2"]);
    assert_contains(&rule(1, "deploy b.rule"), &["stored as rule 3, but is not in force"]);
    let scheduled = rule(0, "deploy a.rule --at 2099-01-01T00:00:00Z");
    assert!(scheduled.contains("order_rule will be 4") && !scheduled.contains("took effect"), "{scheduled}");
    assert_contains(&rule(0, "show"), &["2 in force", "3 unused", "4 scheduled"]);
    assert_contains(&rule(1, "show 5"), &["no rule 5 is stored"]);

    // Regression: the second operator saw only the rule's number, and without a terminal confirmed it unasked.
    exits(0, "lockstep feature operators 2 --timeout 60s", path);
    std::fs::write(path.join("c.rule"), "reject restricted if is_short").expect("write");
    rule(0, "deploy c.rule --discard-state");
    let printed = exits(2, "lockstep feature confirm order_rule --timeout 60s </dev/null", path);
    assert_contains(
        &printed,
        &["set order_rule to 5", "source of rule 5: reject restricted if is_short", "`--record "],
    );
    stop_cleanly(venue);
}
