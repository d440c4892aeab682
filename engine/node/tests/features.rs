//! Operators change the features of a node: what each of them is told, and what they learn of live orders beforehand.

use crate::by_hand::{Client, Place, STEP, TEN_O_CLOCK_NS, config_text, formatted};
use lockstep_api::admin::protocol::{Command, Outcome, Request};
use lockstep_api::config::Config;
use lockstep_journal::storage::MemoryStorage;
use lockstep_net::MemoryNetwork;
use lockstep_node::by_hand::NodeByHand;
use lockstep_order_entry::MemoryHost;
use lockstep_runtime::platform::SimulatedMachine;
use serde_json::Value;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// All agents, and the one that tries features on live orders.
const WITH_SNAPSHOTS: &str = "[[thread]]\nidle = \"park\"\n\
    agents = [\"gateway\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]\n\
    [[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]\n";

struct Venue {
    node: NodeByHand<MemoryStorage>,
    machine: Arc<SimulatedMachine>,
    network: MemoryNetwork,
    _memory: TempDir,
}

impl Venue {
    fn new(more: &str) -> Self {
        let (network, memory) = (MemoryNetwork::new(1), tempfile::tempdir().unwrap());
        let host = MemoryHost {
            network: network.clone(),
            address: Ipv4Addr::new(10, 0, 0, 1).into(),
        };
        let config = Config::parse(&config_text(host.address, more)).unwrap();
        let machine = Arc::new(SimulatedMachine::new(1, TEN_O_CLOCK_NS, memory.path()));
        let place = Place {
            config: &config,
            disk: &formatted(1, 1),
            machine: &machine,
            host: &host,
            memory: &memory,
            archive: None,
        };
        let node = place.start(None, |state| state);
        Self {
            node,
            machine,
            network,
            _memory: memory,
        }
    }

    /// Runs the node until there is a result.
    #[track_caller]
    fn run<T>(&mut self, what: &str, mut look: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..20_000 {
            if let Some(found) = look(self) {
                return found;
            }
            self.machine.advance(STEP);
            let now = self.machine.now();
            self.network.advance(Duration::from_nanos(now.monotonic_ns));
            self.node.cycle(now).unwrap();
        }
        panic!("waited in vain for {what}");
    }

    /// Gives a command as the user `who`. Returns the answer, or the message of a problem.
    #[track_caller]
    fn ask(&mut self, who: &str, command: &str) -> Result<Value, String> {
        let text = format!(r#"{{"version":0,"command":{command}}}"#);
        let command: Command = Request::parse(text.as_bytes()).expect(command).command;
        let told = self.node.commands.give(command, who);
        match self.run("an answer", |_| told.try_recv().ok()) {
            Outcome::Ok(reply) => Ok(serde_json::json!(reply)),
            Outcome::Error(problem) => Err(problem.message),
        }
    }

    /// The text that an operator reads: the notes of a command that was applied, or why it was refused.
    #[track_caller]
    fn told(&mut self, who: &str, command: &str) -> String {
        let answer = match self.ask(who, command) {
            Ok(answer) => answer,
            Err(problem) => return problem,
        };
        match answer["records"][0]["reason"].as_str() {
            Some(reason) => reason.to_owned(),
            None => answer["notes"].to_string(),
        }
    }
}

#[track_caller]
fn has(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "{part:?} is missing: {said}");
    }
}

/// Story: two operators changed the same limit within a second. The second one overruled the first, and neither knew.
#[test]
fn the_second_operator_is_told_who_was_first() {
    let mut venue = Venue::new("");
    let (ann, ben) = ("uid 1 pid 5", "uid 2 pid 6");
    let limit = |value: u32| {
        format!(r#"{{"activate_feature":{{"name":"quantity_max","value":"{value}"}}}}"#)
    };
    has(&venue.told(ann, &limit(500)), &["is 500; it was 999999"]);
    let said = venue.told(ben, &limit(400));
    has(
        &said,
        &["is 400; it was 500", "since record", "by uid 1 pid 5"],
    );
    has(
        &venue.told(ben, &limit(999_999)),
        &["feature revert quantity_max"],
    );
    // A retry has one effect.
    let said = venue.told(ben, &limit(400));
    has(&said, &["already since record", "by uid 2 pid 6"]);

    let two = r#"{"set_feature_operators":{"operators":2}}"#;
    has(&venue.told(ann, two), &["two operators"]);
    // Nobody is called to confirm what would be refused.
    has(&venue.told(ann, &limit(0)), &["1 to 999999"]);
    let finalise = r#"{"finalise_feature":{"name":"price_max"}}"#;
    has(&venue.told(ann, finalise), &["price_max is not active"]);
    let finalise = r#"{"finalise_feature":{"name":"quantity_max"}}"#;
    has(
        &venue.told(ann, finalise),
        &["feature confirm quantity_max"],
    );
    let said = venue.told(ben, &limit(300));
    has(&said, &["uid 1 pid 5 asked for", "for ever"]);

    // Story: the first operator asked for something else after the second one had looked.
    let confirm = |record: u64| {
        format!(r#"{{"confirm_feature":{{"name":"quantity_max","record":{record}}}}}"#)
    };
    let shown = venue.ask(ben, r#""show_feature_operators""#).unwrap();
    assert_eq!(shown["operators"], 2);
    assert_eq!(shown["pending"]["action"], "finalise");
    let record = shown["pending"]["record"].as_u64().unwrap();
    has(&venue.told(ben, &confirm(record - 1)), &["another change"]);
    has(&venue.told(ann, &confirm(record)), &["another user"]);
    has(&venue.told(ben, &confirm(record)), &["is 400 for ever"]);
    has(&venue.told(ann, &limit(300)), &["is final"]);
}

/// The agent for snapshots tries the feature, so the engine has no more work than with any other question.
#[test]
fn a_check_tries_every_live_order_and_names_those_that_a_revert_would_cancel() {
    let mut venue = Venue::new(WITH_SNAPSHOTS);
    let operator = "uid 1 pid 5";
    let on = r#"{"activate_feature":{"name":"professional_customers","value":"on"}}"#;
    venue.told(operator, on);
    let address = venue.run("an address", |venue| {
        venue.node.status.listening().map(|(address, _)| address)
    });
    let network = venue.network.clone();
    let mut client = Client::connect(&network, address, "ALICE", Vec::new());
    venue.run("a login", |_| {
        client.hear();
        client.is_in.then_some(())
    });
    client.order(1, b'B');
    for user_ref in 2..=3 {
        client.professional_order(user_ref, b'B');
    }
    venue.run("three orders", |_| {
        let accepted = client.hear().iter().filter(|kind| **kind == b'A').count();
        (accepted == 3).then_some(())
    });
    let migration = r#"{"check_feature":{"name":"reduced_percent_min","value":"10"}}"#;
    let checked = venue.ask(operator, migration).unwrap();
    assert_eq!(checked["orders"]["checked"], 3, "{checked}");
    assert_eq!(checked["orders"]["unmigratable"], 0, "{checked}");
    assert_eq!(checked.get("refusal"), None, "{checked}");
    let show = r#"{"show_feature_orders":{"name":"professional_customers"}}"#;
    let orders = venue.ask(operator, show).unwrap();
    assert_eq!(orders["cancelled_by_revert"], 2, "{orders}");
    let row = &orders["rows"][0];
    assert_eq!(
        (&row["symbol"], &row["firm"]),
        (&"AAAA".into(), &"ACME".into())
    );
    assert_eq!(
        (&row["orders"], &row["first"]),
        (&2.into(), &vec!["2", "3"].into())
    );
    // Features for new requests need no look at the live ones.
    let limit = r#"{"check_feature":{"name":"quantity_max","value":"10"}}"#;
    assert_eq!(venue.ask(operator, limit).unwrap().get("orders"), None);
}

#[test]
fn a_node_without_the_agent_says_that_no_order_was_tried() {
    let mut venue = Venue::new("");
    let migration = r#"{"check_feature":{"name":"reduced_percent_min","value":"10"}}"#;
    let checked = venue.ask("uid 1", migration).unwrap();
    let why = checked["not_checked"].as_str().unwrap();
    assert!(why.contains("--dir"), "{why}");
}

/// Story: a highest price of 130 was raised to 1,000 with a guard, and the answer did not say what the guard would do. It removed the
/// limit altogether. And an operator who took back a value ended the change that a colleague had planned, without a word.
#[test]
fn an_operator_is_told_to_which_value_a_change_goes_back() {
    let mut venue = Venue::new("");
    let (ann, ben) = ("uid 1 pid 5", "uid 2 pid 6");
    let set = |value: &str, more: &str| {
        format!(r#"{{"activate_feature":{{"name":"price_max","value":"{value}"{more}}}}}"#)
    };
    let guard = r#","guards":[{"counts":"rejects","threshold":3,"window_ns":1000}]"#;
    let said = venue.told(ann, &set("130", guard));
    has(&said, &["is exceeded, it is 199999.99 again, as without"]);
    let said = venue.told(ann, &set("1000", guard));
    has(&said, &["if a guard is exceeded, it is 130.00 again\""]);
    venue.told(ann, &set("900", r#","at":"day_open""#));
    let revert = r#"{"revert_feature":{"name":"price_max"}}"#;
    let said = venue.told(ben, revert);
    has(&said, &["is 130.00; it was 1000.00"]);
    has(&said, &["900.00 when the next day opens", "by uid 1 pid 5"]);
    has(
        &venue.told(ben, revert),
        &["already", "130.00", "--default"],
    );
    let end = r#"{"revert_feature":{"name":"price_max","default":true}}"#;
    has(
        &venue.told(ben, end),
        &["199999.99, as without the feature"],
    );
}

/// Stories: `price_max=0.0001` passed `check` and `activate` without a warning, and then every order was rejected. `--without 9` was
/// accepted on a venue without such a node.
#[test]
fn a_value_or_guard_that_cannot_be_meant_is_refused_or_warned_about() {
    let mut venue = Venue::new("");
    let guard = r#","guards":[{"counts":"rejects","threshold":3,"window_ns":1000}]"#;
    let reference = r#"{"set_reference_price":{"symbol":"AAAA","price":1000000}}"#;
    for (name, value, more, expected) in [
        ("price_max", "0.0001", "", "tick size exceeds this limit"),
        ("price_max", "0.05", "", "leaves AAAA only 5 prices"),
        ("quantity_max", "1", "", "more than one lot in AAAA"),
        ("looks_max", "5", guard, "from 1000 to 5 causes none"),
        ("displays_max", "5", guard, "requires 3 firms"),
        (
            "looks_max",
            "6",
            r#","without":[9]"#,
            "node 9 is not in the cluster",
        ),
    ] {
        let wanted = format!(r#"{{"name":"{name}","value":"{value}"{more}}}"#);
        let checked = venue.ask("uid 1", &format!(r#"{{"check_feature":{wanted}}}"#));
        has(&checked.unwrap().to_string(), &[expected]);
        let activate = format!(r#"{{"activate_feature":{wanted}}}"#);
        has(&venue.told("uid 1", &activate), &[expected]);
    }
    venue.told("uid 1", r#"{"revert_feature":{"name":"price_max"}}"#);
    venue.told("uid 1", reference);
    let check = |venue: &mut Venue, value: &str| {
        let check = format!(r#"{{"check_feature":{{"name":"price_max","value":"{value}"}}}}"#);
        venue.ask("uid 1", &check).unwrap()["warnings"].to_string()
    };
    has(&check(&mut venue, "99"), &["AAAA's market price of 100.00"]);
    assert_eq!(check(&mut venue, "100"), "null");
}

/// Story: one operator removed a limit with `revert --default` where every activation needed two.
#[test]
fn a_revert_that_needs_two_operators_shows_the_value_that_it_restores() {
    let mut venue = Venue::new("");
    let (ann, ben) = ("uid 1 pid 5", "uid 2 pid 6");
    for value in [500, 1_000] {
        let set = format!(r#""name":"quantity_max","value":"{value}","symbol":"AAAA""#);
        venue.told(ann, &format!(r#"{{"activate_feature":{{{set}}}}}"#));
    }
    venue.told(ann, r#"{"set_feature_operators":{"operators":2}}"#);
    let last = r#"{"revert_feature":{"name":"quantity_max","symbol":"AAAA"}}"#;
    has(&venue.told(ann, last), &["for AAAA is 500; it was 1000"]);
    has(
        &venue.told(ann, last),
        &["already", "--symbol AAAA --default"],
    );
    let end = r#"{"revert_feature":{"name":"quantity_max","symbol":"AAAA","default":true}}"#;
    has(&venue.told(ann, end), &["no effect until", "needs two"]);
    let shown = venue.ask(ben, r#""show_feature_operators""#).unwrap();
    assert_eq!(shown["pending"]["action"], "revert");
    assert_eq!(shown["pending"]["feature"]["value"], "999999");
    let confirm = r#"{"confirm_feature":{"name":"quantity_max"}}"#;
    has(
        &venue.told(ben, confirm),
        &["for AAAA is 999999; it was 500"],
    );
}
