//! Feature changes: the responses that operators get, and the dry run against open orders.

use crate::support::client::Client;
use crate::support::environment::{Environment, STEP, TEN_O_CLOCK_NS, config_text, formatted};
use lockstep_admin_api::protocol::{Command, Outcome, Request};
use lockstep_config::Config;
use lockstep_journal::storage::MemoryStorage;
use lockstep_net::MemoryNetwork;
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_runtime::platform::SimulatedMachine;
use serde_json::Value;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// A thread layout with the snapshot agent, which runs feature checks against open orders.
const WITH_SNAPSHOTS: &str = "[[thread]]\nidle = \"park\"\n\
    agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]\n\
    [[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]\n";

struct Venue {
    node: SteppedNode<MemoryStorage>,
    machine: Arc<SimulatedMachine>,
    network: MemoryNetwork,
    _memory: TempDir,
}

impl Venue {
    fn new(more: &str) -> Self {
        let network = MemoryNetwork::new(1);
        let memory = tempfile::tempdir().unwrap();
        let host = MemoryHost { network: network.clone(), address: Ipv4Addr::new(10, 0, 0, 1).into() };
        let config = Config::parse(&config_text(host.address, more)).unwrap();
        let machine = Arc::new(SimulatedMachine::new(1, TEN_O_CLOCK_NS, memory.path()));
        let environment = Environment {
            config: &config,
            disk: &formatted(1, 1),
            machine: &machine,
            host: &host,
            memory: &memory,
            archive: None,
            repaired: Default::default(),
        };
        let node = environment.start(None, |state| state);
        Self { node, machine, network, _memory: memory }
    }

    /// Runs the node until there is a result.
    #[track_caller]
    fn run<T>(&mut self, what: &str, mut poll: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..20_000 {
            if let Some(found) = poll(self) {
                return found;
            }
            self.machine.advance(STEP);
            let now = self.machine.now();
            self.network.advance(Duration::from_nanos(now.monotonic_ns));
            self.node.cycle(now).unwrap();
        }
        panic!("timed out waiting for {what}");
    }

    /// Executes a command as `user`. Returns the reply, or the error message.
    #[track_caller]
    fn execute(&mut self, user: &str, command: &str) -> Result<Value, String> {
        let text = format!(r#"{{"version":0,"command":{command}}}"#);
        let command: Command = Request::parse(text.as_bytes()).expect(command).command;
        let outcome = self.node.commands.give(command, user);
        match self.run("a response", |_| outcome.try_recv().ok()) {
            Outcome::Ok(reply) => Ok(serde_json::json!(reply)),
            Outcome::Error(problem) => Err(problem.message),
        }
    }

    #[track_caller]
    fn apply(&mut self, command: &str) {
        let response = self.execute("ann", command).unwrap();
        assert_eq!(response["records"][0]["outcome"], "applied", "{response}");
    }

    /// Returns the text that an operator sees: the notes of an applied command, or the reason for
    /// its refusal.
    #[track_caller]
    fn output(&mut self, user: &str, command: &str) -> String {
        let response = match self.execute(user, command) {
            Ok(response) => response,
            Err(problem) => return problem,
        };
        match response["records"][0]["reason"].as_str() {
            Some(reason) => reason.to_owned(),
            None => response["notes"].to_string(),
        }
    }
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing: {text}");
    }
}

/// Regression: two operators changed the same limit within a second. The second overrode the first,
/// and neither was informed.
#[test]
fn reply_names_operator_of_previous_change() {
    let mut venue = Venue::new("");
    let ann = "ann (pid 5)";
    let ben = "ben (pid 6)";
    let limit = |value: u32| format!(r#"{{"activate_feature":{{"name":"quantity_max","value":"{value}"}}}}"#);
    assert_contains(&venue.output(ann, &limit(500)), &["is 500; it was 999999"]);
    let text = venue.output(ben, &limit(400));
    assert_contains(&text, &["is 400; it was 500", "since record", "by ann (pid 5)"]);
    assert_contains(&venue.output(ben, &limit(999_999)), &["feature revert quantity_max"]);
    // A retry is idempotent.
    let text = venue.output(ben, &limit(400));
    assert_contains(&text, &["has this value since record", "by ben (pid 6)"]);

    let two = r#"{"set_feature_operators":{"operators":2}}"#;
    assert_contains(&venue.output(ann, two), &["two operators"]);
    // An invalid change is refused at once, not left for confirmation.
    assert_contains(&venue.output(ann, &limit(0)), &["1 to 999999"]);
    let finalise = r#"{"finalise_feature":{"name":"price_max"}}"#;
    assert_contains(&venue.output(ann, finalise), &["price_max is not active"]);
    let finalise = r#"{"finalise_feature":{"name":"quantity_max"}}"#;
    assert_contains(&venue.output(ann, finalise), &["feature confirm quantity_max"]);
    let text = venue.output(ben, &limit(300));
    assert_contains(&text, &["ann (pid 5) requested", "finalising"]);
    // Regression: a check took all named operators for the same one. Only the requester may replace a pending change.
    let check = r#"{"check_feature":{"name":"quantity_max","value":"300"}}"#;
    assert_contains(&venue.execute(ben, check).unwrap().to_string(), &["ann (pid 5) requested"]);
    assert!(venue.execute(ann, check).unwrap()["refusal"].is_null());

    // Regression: the first operator changed the request after the second had reviewed it.
    let confirm = |record: u64| format!(r#"{{"confirm_feature":{{"name":"quantity_max","record":{record}}}}}"#);
    let shown = venue.execute(ben, r#""show_feature_operators""#).unwrap();
    assert_eq!(shown["operators"], 2);
    assert_eq!(shown["pending"]["action"], "finalise");
    let record = shown["pending"]["record"].as_u64().unwrap();
    assert_contains(&venue.output(ben, &confirm(record - 1)), &["a different change"]);
    assert_contains(&venue.output(ann, &confirm(record)), &["another user"]);
    assert_contains(&venue.output(ben, &confirm(record)), &["is 400 permanently"]);
    assert_contains(&venue.output(ann, &limit(300)), &["is final"]);
}

/// The snapshot agent runs the check, so it costs the engine no more than any other query.
#[test]
fn check_scans_open_orders_and_lists_those_a_revert_cancels() {
    let mut venue = Venue::new(WITH_SNAPSHOTS);
    let operator = "ann (pid 5)";
    let on = r#"{"activate_feature":{"name":"professional_customers","value":"on"}}"#;
    venue.output(operator, on);
    let address = venue.run("an address", |venue| venue.node.status.listening().map(|(address, _)| address));
    let network = venue.network.clone();
    let mut client = Client::connect(&network, address, "ALICE", Vec::new());
    venue.run("a login", |_| {
        client.poll();
        client.is_logged_in.then_some(())
    });
    client.order(1, b'B');
    for user_ref in 2..=3 {
        client.professional_order(user_ref, b'B');
    }
    venue.run("three orders", |_| {
        let accepted = client.poll().iter().filter(|kind| **kind == b'A').count();
        (accepted == 3).then_some(())
    });
    let migration = r#"{"check_feature":{"name":"reduced_percent_min","value":"10"}}"#;
    let checked = venue.execute(operator, migration).unwrap();
    assert_eq!(checked["orders"]["checked"], 3, "{checked}");
    assert_eq!(checked["orders"]["unmigratable"], 0, "{checked}");
    assert_eq!(checked.get("refusal"), None, "{checked}");
    let show = r#"{"show_feature_orders":{"name":"professional_customers"}}"#;
    let orders = venue.execute(operator, show).unwrap();
    assert_eq!(orders["cancelled_by_revert"], 2, "{orders}");
    let row = &orders["rows"][0];
    assert_eq!((&row["symbol"], &row["firm"]), (&"AAAA".into(), &"ACME".into()));
    assert_eq!((&row["orders"], &row["first"]), (&2.into(), &vec!["2", "3"].into()));
    // A feature that affects only new requests needs no scan of open orders.
    let limit = r#"{"check_feature":{"name":"quantity_max","value":"10"}}"#;
    assert_eq!(venue.execute(operator, limit).unwrap().get("orders"), None);
}

#[test]
fn check_without_snapshot_agent_reports_orders_not_checked() {
    let mut venue = Venue::new("");
    let migration = r#"{"check_feature":{"name":"reduced_percent_min","value":"10"}}"#;
    let checked = venue.execute("ann", migration).unwrap();
    let reason = checked["not_checked"].as_str().unwrap();
    assert!(reason.contains("--dir"), "{reason}");
}

/// Regression: a price limit of 130 was raised to 1,000 with a guard, and the reply did not state
/// the guard's fallback: it removed the limit altogether. Also, a revert silently cancelled a
/// change that another operator had scheduled.
#[test]
fn reply_shows_fallback_value() {
    let mut venue = Venue::new("");
    let ann = "ann (pid 5)";
    let ben = "ben (pid 6)";
    let set =
        |value: &str, more: &str| format!(r#"{{"activate_feature":{{"name":"price_max","value":"{value}"{more}}}}}"#);
    let guard = r#","guards":[{"counts":"rejects","threshold":3,"window_ns":1000}]"#;
    let text = venue.output(ann, &set("130", guard));
    assert_contains(&text, &["is exceeded, it reverts to 199999.99, as without"]);
    let text = venue.output(ann, &set("1000", guard));
    assert_contains(&text, &["if a guard is exceeded, it reverts to 130.00\""]);
    venue.output(ann, &set("900", r#","at":"day_open""#));
    let revert = r#"{"revert_feature":{"name":"price_max"}}"#;
    let text = venue.output(ben, revert);
    assert_contains(&text, &["is 130.00; it was 1000.00"]);
    assert_contains(&text, &["900.00 when the next day opens", "by ann (pid 5)"]);
    assert_contains(&venue.output(ben, revert), &["already", "130.00", "--default"]);
    let end = r#"{"revert_feature":{"name":"price_max","default":true}}"#;
    assert_contains(&venue.output(ben, end), &["199999.99, as without the feature"]);
}

/// Regression: `price_max=0.0001` passed `check` and `activate` without a warning, and then every
/// order was rejected. `--without 9` was accepted on a venue without such a node.
#[test]
fn implausible_value_or_guard_is_refused_or_warned_about() {
    let mut venue = Venue::new("");
    let guard = r#","guards":[{"counts":"rejects","threshold":3,"window_ns":1000}]"#;
    let reference = r#"{"set_reference_price":{"symbol":"AAAA","price":"100.00"}}"#;
    for (name, value, more, expected) in [
        ("price_max", "0.0001", "", "tick size exceeds this limit"),
        ("price_max", "0.05", "", "leaves AAAA only 5 prices"),
        ("quantity_max", "1", "", "more than one lot in AAAA"),
        ("looks_max", "5", guard, "from 1000 to 5 causes none"),
        ("displays_max", "5", guard, "requires 3 firms"),
        ("looks_max", "6", r#","without":[9]"#, "node 9 is not in the cluster"),
    ] {
        let wanted = format!(r#"{{"name":"{name}","value":"{value}"{more}}}"#);
        let checked = venue.execute("ann", &format!(r#"{{"check_feature":{wanted}}}"#));
        assert_contains(&checked.unwrap().to_string(), &[expected]);
        let activate = format!(r#"{{"activate_feature":{wanted}}}"#);
        assert_contains(&venue.output("ann", &activate), &[expected]);
    }
    venue.output("ann", r#"{"revert_feature":{"name":"price_max"}}"#);
    venue.output("ann", reference);
    let check = |venue: &mut Venue, value: &str| {
        let check = format!(r#"{{"check_feature":{{"name":"price_max","value":"{value}"}}}}"#);
        venue.execute("ann", &check).unwrap()["warnings"].to_string()
    };
    assert_contains(&check(&mut venue, "99"), &["AAAA's market price of 100.00"]);
    assert_eq!(check(&mut venue, "100"), "null");
}

/// Regression: `price_max=500000` was refused for BTC-USD, and `quantity_max=50000` limited orders in SHIB-USDT to half
/// a dollar without a warning.
#[test]
fn limits_are_checked_in_the_units_of_their_instrument() {
    let mut venue = Venue::new("");
    for command in [
        r#"{"define_instrument":{"symbol":"BTCUSD","price_decimals":2,"quantity_decimals":5}}"#,
        r#"{"define_instrument":{"symbol":"SHIBUSDT","price_decimals":8,"quantity_unit":"1000"}}"#,
        r#"{"set_reference_price":{"symbol":"SHIBUSDT","price":"0.00001"}}"#,
    ] {
        venue.execute("ann", command).unwrap();
    }
    let checked = venue.execute("ann", r#"{"check_feature":{"name":"quantity_max","value":"50000"}}"#).unwrap();
    assert_contains(&checked.to_string(), &["SHIBUSDT from 2147483647000 to 50000, worth 0.50 "]);
    let cap = |value| format!(r#"{{"activate_feature":{{"name":"price_max","value":"{value}","symbol":"BTCUSD"}}}}"#);
    let define = r#"{"define_instrument":{"symbol":"BTCUSD","price_max":"400000","order_notional_min":"10"}}"#;
    for command in [&cap("500000"), define] {
        assert_contains(&venue.output("ann", command), &["the feature instrument_limits"]);
    }
    venue.output("ann", r#"{"activate_feature":{"name":"instrument_limits","value":"on"}}"#);
    assert_contains(&venue.output("ann", &cap("20000000")), &["0.0001 to 19999999.00 for BTCUSD"]);
    assert_contains(&venue.output("ann", &cap("500000")), &["price_max for BTCUSD is 500000.00"]);
    assert_contains(&venue.output("ann", define), &["prices from 0.01 to 400000.00 "]);
    let revert = r#"{"revert_feature":{"name":"instrument_limits"}}"#;
    assert_contains(&venue.output("ann", revert), &["limits of all instruments are deleted"]);
}

/// Regression: one operator removed a limit with `revert --default` where every activation needed two.
#[test]
fn a_revert_that_needs_two_operators_shows_the_value_that_it_restores() {
    let mut venue = Venue::new("");
    let ann = "ann (pid 5)";
    let ben = "ben (pid 6)";
    for value in [500, 1_000] {
        let set = format!(r#""name":"quantity_max","value":"{value}","symbol":"AAAA""#);
        venue.output(ann, &format!(r#"{{"activate_feature":{{{set}}}}}"#));
    }
    venue.output(ann, r#"{"set_feature_operators":{"operators":2}}"#);
    let last = r#"{"revert_feature":{"name":"quantity_max","symbol":"AAAA"}}"#;
    assert_contains(&venue.output(ann, last), &["for AAAA is 500; it was 1000"]);
    assert_contains(&venue.output(ann, last), &["already", "--symbol AAAA --default"]);
    let end = r#"{"revert_feature":{"name":"quantity_max","symbol":"AAAA","default":true}}"#;
    assert_contains(&venue.output(ann, end), &["no effect until", "needs two"]);
    let shown = venue.execute(ben, r#""show_feature_operators""#).unwrap();
    assert_eq!(shown["pending"]["action"], "revert");
    assert_eq!(shown["pending"]["feature"]["value"], "999999");
    let confirm = r#"{"confirm_feature":{"name":"quantity_max"}}"#;
    assert_contains(&venue.output(ben, confirm), &["for AAAA is 999999; it was 500"]);
}

/// Regression: an instrument lost the only override under which one lot of it could trade.
#[test]
fn the_revert_of_a_needed_override_is_refused() {
    let mut venue = Venue::new("");
    let limit = |fields: &str| format!(r#"{{"activate_feature":{{"name":"quantity_max",{fields}}}}}"#);
    venue.apply(&limit(r#""value":"99""#));
    venue.apply(&limit(r#""value":"600","symbol":"AAAA""#));
    venue.apply(r#"{"define_instrument":{"id":1,"lot_size":100}}"#);
    let revert = r#"{"revert_feature":{"name":"quantity_max","symbol":"AAAA"}}"#;
    assert_contains(&venue.execute("ann", revert).unwrap_err(), &["AAAA could not trade", "99"]);
    venue.apply(&limit(r#""value":"100""#));
    venue.apply(revert);
}

/// Regression: while a finalisation waited for the second operator, a guard changed the value, and the confirmation
/// made that value permanent.
#[test]
fn a_stale_finalisation_is_refused() {
    let mut venue = Venue::new("");
    venue.apply(r#"{"activate_feature":{"name":"price_max","value":"500"}}"#);
    let guard = r#"{"counts":"rejects","threshold":0,"window_ns":3600000000000,"firms":1}"#;
    venue.apply(&format!(r#"{{"activate_feature":{{"name":"price_max","value":"0.01","guards":[{guard}]}}}}"#));
    venue.apply(r#"{"set_feature_operators":{"operators":2}}"#);
    venue.apply(r#"{"finalise_feature":{"name":"price_max"}}"#);
    let address = venue.run("an address", |venue| venue.node.status.listening().map(|(address, _)| address));
    let mut client = Client::connect(&venue.network, address, "ALICE", Vec::new());
    client.order(1, b'B');
    venue.run("the reject", |_| client.poll().contains(&b'J').then_some(()));
    let refusal = venue.execute("ann", r#"{"confirm_feature":{"name":"price_max"}}"#).unwrap_err();
    assert_contains(&refusal, &["has changed since", "500.00 now"]);
}
