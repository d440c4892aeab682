//! Operator commands for the instruments, sessions and auctions of a running venue, and the
//! corresponding views.

use crate::support::admin::{admin, apply, bad, good, json};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::run;
use crate::support::raw::{Raw, bid, order};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_record::Scale;
use lockstep_record::Side;
use lockstep_runtime::notation::Decimal;
use serde_json::Value;

/// A venue that records positions, trades and protections.
fn guarded() -> VenueOptions {
    VenueOptions { bounds: "positions_max = 64\ntrades_max = 64\nprotections_max = 8".to_owned(), ..plan() }
}

/// Runs a command that the state machine must reject with this reason.
#[track_caller]
fn refused(directory: &VenueDir, arguments: &[&str], why: &str) {
    let output = admin(directory, arguments);
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {printed}");
    assert!(printed.contains(why), "{printed} should contain {why:?}");
}

#[test]
fn an_operator_calls_auctions_and_sees_their_results() {
    let (fixture, venue) = Fixture::serving(guarded());
    let directory = &fixture.directory;
    let mut buyer = Raw::logged_in(venue.address, directory, 1, 1);
    let mut seller = Raw::logged_in(venue.address, directory, 2, 1);
    good(directory, &["set-reference-price", "AAPL", "1.00"]);
    let called = ["start-auction", "AAPL", "volatility", "--duration", "1h"];
    assert!(good(directory, &called).contains("the volatility auction of AAPL has started"));
    buyer.message(&bid(1));
    buyer.receive_for(b'A', 1);
    let orders = json(directory, &["show", "orders", "1"]);
    assert_eq!(orders["orders"][0]["cross_type"], "N");
    seller.message(&order(1, Side::Sell, 9_900));
    seller.receive_for(b'A', 1);
    let shown = json(directory, &["show", "instrument", "AAPL"]);
    assert_eq!(shown["state"], "volatility_auction");
    assert!(shown["call_ends"].as_u64().expect("a time") > 0);
    assert_eq!(shown["outcome"]["price"], "1.0000");
    assert_eq!(shown["outcome"]["quantity"], "100");
    assert!(good(directory, &["show", "instrument", "AAPL"]).contains("100 at 1.0000"));
    let opening = ["start-auction", "AAPL", "opening", "--duration", "5ms"];
    refused(directory, &opening, "invalid transition from the current trading state");
    bad(directory, &["set-reference-price", "AAPL", "0.00"], 2, "price = 0.00: must be 0.01 to 199999.99");
    let late = ["set-schedule", "AAPL", "--closed", "10:00", "--trading", "11:00"];
    bad(directory, &late, 2, "must ascend from 00:00");
    bad(directory, &["set-schedule", "AAPL"], 2, "--none");
    bad(directory, &["set-schedule", "AAPL", "--closed", "25"], 2, "not a time of day");
    bad(directory, &["start-auction", "NONE", "closing", "--duration", "5ms"], 1, "NONE");
    good(directory, &["set-schedule", "AAPL", "--closed", "23:59:59.999"]);
    assert!(good(directory, &["show", "instrument", "AAPL"]).contains("closed 23:59:59.999"));
    // The operator ends the auction call, and the orders trade.
    good(directory, &["set-state", "trading", "AAPL"]);
    buyer.receive_for(b'E', 1);
    seller.receive_for(b'E', 1);
    let day = json(directory, &["show", "statistics", "AAPL"]);
    assert_eq!((&day[0]["open_price"], &day[0]["volume"]), (&"1.0000".into(), &"100".into()));
    assert_eq!(json(directory, &["show", "statistics"]).as_array().expect("all").len(), 3);
    assert!(good(directory, &["show", "statistics"]).contains("1.0000"));
    // The same firm bought and sold: its net position is zero, and both sides are shown.
    let positions = json(directory, &["show", "positions", "--firm", "1"]);
    assert_eq!(positions[0]["net"], "0");
    assert_eq!((&positions[0]["bought"], &positions[0]["sold"]), (&"100".into(), &"100".into()));
    assert_eq!(positions, json(directory, &["show", "positions", "--symbol", "AAPL"]));
    good(directory, &["set-position", "1", "AAPL", "-300"]);
    assert!(good(directory, &["show", "positions", "--firm", "1", "--symbol", "AAPL"]).contains("-300"));
    bad(directory, &["show", "positions"], 2, "--firm");
    bad(directory, &["show", "positions", "--firm", "7"], 1, "firm 7");
    stop_cleanly(venue);
    in_the_journal(directory);
}

/// Checks that `journal inspect` finds all records of an instrument by its symbol, and names their
/// kinds.
fn in_the_journal(directory: &VenueDir) {
    let journal = directory.journal();
    let journal = journal.to_str().expect("UTF-8");
    let kinds = |symbol: &str| -> Vec<String> {
        let shown = run(&["journal", "inspect", journal, "--show=records", "--json", "--symbol", symbol]);
        let shown = String::from_utf8(shown.stdout).expect("UTF-8");
        let record = |line: &str| serde_json::from_str::<Value>(line).expect("JSON");
        let kind = |line| record(line)["kind"].as_str().expect("a kind").to_owned();
        shown.lines().map(kind).collect()
    };
    let about = kinds("AAPL");
    let other = kinds("MSFT");
    for (kind, count) in [
        ("start_auction", 2),
        ("set_schedule", 1),
        ("set_reference_price", 1),
        ("set_instrument_state", 1),
        ("set_position", 1),
    ] {
        let found = about.iter().filter(|found| *found == kind).count();
        assert_eq!(found, count, "{kind} in {about:?}");
        assert!(!other.iter().any(|found| found == kind), "{kind} in {other:?}");
    }
}

/// Regression: an operator changed one rule of an instrument, and the command reset all other rules to their defaults.
#[test]
fn a_change_names_one_rule_and_keeps_the_rest() {
    let (fixture, venue) = Fixture::serving(guarded());
    let directory = &fixture.directory;
    let all = [
        "define",
        "instrument",
        "--id",
        "1",
        "--tick-size",
        "0.005",
        "--lot-size",
        "10",
        "--tick-bands",
        "10.00:0.05,50.00:0.10",
        "--allocation",
        "pro-rata",
        "--allocation-minimum",
        "20",
        "--static-collar",
        "10%",
        "--dynamic-collar",
        "3%",
        "--collar-action",
        "auction",
        "--auction-duration",
        "5s",
        "--auction-random-end",
        "100ms",
        "--indication-interval",
        "500ms",
    ];
    let printed = good(directory, &all);
    for part in ["instrument AAPL is defined", "static collar 10%", "collar action auction"] {
        assert!(printed.contains(part), "{printed} should name {part}");
    }
    let definition = |directory| json(directory, &["show", "instrument", "AAPL"])["definition"].clone();
    let mut wanted = definition(directory);
    assert_eq!(wanted["tick_bands"][1]["tick_size"], "0.10");
    assert_eq!(wanted["allocation_minimum"], "20");
    good(directory, &["define", "instrument", "--id", "1", "--static-collar", "15%"]);
    wanted["static_collar"] = "15%".into();
    assert_eq!(definition(directory), wanted);
    // The file does not mention these rules, so applying it does not remove them.
    assert_eq!(apply(directory, &["--dry-run"]), "no changes\n");
    bad(directory, &["define", "instrument", "--id", "1"], 2, "at least one field");
    // If the file sets a rule to another value, the difference shows it.
    let text = std::fs::read_to_string(directory.config()).expect("read");
    let more = "symbol = \"AAPL\"\nstatic_collar = \"7%\"";
    let printed = text.replace("symbol = \"AAPL\"", more);
    std::fs::write(directory.config(), printed).expect("write");
    let shown = apply(directory, &["--dry-run"]);
    assert!(shown.contains("\n    static_collar 15% -> 7%\n"), "{shown}");
    assert_eq!(shown.lines().count(), 3, "{shown}");
    std::fs::write(directory.config(), text).expect("write");
    let session = ["define", "session", "--id", "2", "--self-trade-group", "5"];
    good(directory, &session);
    good(directory, &["define", "session", "--id", "2", "--self-trade-mode", "oldest"]);
    good(directory, &["define", "session", "--id", "2", "--cancel-on-disconnect"]);
    let shown = |directory| json(directory, &["show", "session", "2"])["session"].clone();
    assert_eq!(shown(directory)["self_trade_group"], 5);
    assert_eq!(shown(directory)["self_trade_mode"], "oldest");
    assert_eq!(shown(directory)["cancel_on_disconnect"], true);
    let before = shown(directory);
    stop_cleanly(venue);
    let venue = fixture.start();
    assert_eq!(definition(directory), wanted);
    assert_eq!(shown(directory), before);
    stop_cleanly(venue);
}

/// Returns the columns after a name in a table.
#[track_caller]
fn row(text: &str, name: &str) -> Vec<String> {
    let mut rows = text.lines().map(|line| line.split_whitespace());
    let row = rows.find_map(|mut words| (words.next() == Some(name)).then_some(words));
    row.unwrap_or_else(|| panic!("no {name} in {text}")).map(str::to_owned).collect()
}

#[test]
fn limits_throttles_and_protections_show_usage() {
    let (fixture, venue) = Fixture::serving(guarded());
    let directory = &fixture.directory;
    good(directory, &["set-limits", "--firm", "1", "--open-orders-max", "9", "--long-max", "5000"]);
    good(directory, &["set-limits", "--firm", "1", "--order-quantity-max", "500"]);
    good(directory, &["set-limits", "--session", "1", "--open-notional-max", "500.00"]);
    good(directory, &["set-throttle", "T1", "100", "--window", "1m"]);
    good(directory, &["set-protection", "1", "--executions-max", "3"]);
    good(directory, &["set-protection", "1", "--group-id", "7", "--quantity-max", "900"]);
    good(directory, &["set-grace", "5s"]);
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in 1..=4 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    let firm = json(directory, &["show", "firm", "1"]);
    let limits = &firm["limits"];
    assert_eq!(limits["open_orders_max"], 9, "the earlier limit is kept");
    assert_eq!((&limits["long_max"], &limits["order_quantity_max"]), (&"5000".into(), &"500".into()));
    assert_eq!(limits["used"]["open_orders"], 4);
    assert_eq!(limits["used"]["open_notional"], "400.0000");
    let session = json(directory, &["show", "session", "1"]);
    assert_eq!(session["throttle"]["messages"], 4);
    assert_eq!(session["throttle"]["window_ns"], 60_000_000_000u64);
    let protections = session["protections"].as_array().expect("a list");
    assert_eq!(protections.len(), 2);
    assert_eq!(protections[0]["group_id"], Value::Null);
    assert_eq!(protections[1]["group_id"], 7);
    assert_eq!(protections[1]["tripped"], false);
    // One more bid exceeds the session's notional limit.
    client.message(&bid(5));
    client.receive_for(b'A', 5);
    client.message(&bid(6));
    client.receive_for(b'J', 6);
    let text = good(directory, &["show", "session", "1"]);
    assert_eq!(row(&text, "open_notional_max"), ["500.0000", "500.0000"]);
    assert_eq!(row(&text, "open_orders_max"), ["-", "5"]);
    for words in ["100 messages in 1m, 6 used", "group 7"] {
        assert!(text.contains(words), "{text} should contain {words:?}");
    }
    let text = good(directory, &["show", "firm", "1"]);
    assert_eq!(row(&text, "order_quantity_max"), ["500"]);
    assert_eq!(json(directory, &["show", "status"])["grace_ns"], 5_000_000_000u64);
    assert_eq!(json(directory, &["show", "capacity"])["positions_max"], 64);
    bad(directory, &["show", "session", "99"], 1, "session 99");
    stop_cleanly(venue);
}

/// A book can have more levels than fit in one engine query or one request.
#[test]
fn show_book_paginates_to_last_level() {
    const LEVELS: u32 = 1_150;
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let price = |level: u32| 200_000 - u64::from(level) * 100;
    for level in 0..LEVELS {
        client.message(&order(level + 1, Side::Buy, price(level)));
    }
    // Many orders at one price: they are counted only up to a limit.
    for more in 0..600 {
        client.message(&order(LEVELS + more + 1, Side::Sell, 300_000));
    }
    client.message(&order(LEVELS + 601, Side::Sell, 310_000));
    client.receive_for(b'A', LEVELS + 601);
    let book = json(directory, &["show", "book", "AAPL", "--levels", "5000"]);
    let units = |price: Decimal| price.to_price::<u64>(Scale::DEFAULT).unwrap();
    let bids = book["bids"].as_array().expect("bids");
    let prices: Vec<u64> = bids.iter().map(|b| units(b["price"].as_str().expect("a price").parse().unwrap())).collect();
    assert_eq!(prices, (0..LEVELS).map(price).collect::<Vec<u64>>());
    assert!(bids.iter().all(|b| b["orders"] == 1 && b["quantity"] == "100"));
    let asks = book["asks"].as_array().expect("asks");
    assert_eq!(asks.len(), 2);
    assert_eq!((&asks[0]["orders"], &asks[0]["quantity"]), (&Value::Null, &"60000".into()));
    assert_eq!((&asks[1]["orders"], &asks[1]["quantity"]), (&1.into(), &"100".into()));
    assert!(good(directory, &["show", "book", "AAPL"]).contains("many"));
    stop_cleanly(venue);
}

/// Regression: when the configuration contradicted the venue at start-up, only a counter showed it.
#[test]
fn start_up_logs_a_conflicting_definition() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    stop_cleanly(venue);
    let text = std::fs::read_to_string(directory.config()).expect("read");
    // MSFT is removed from the file, and a new instrument gets its symbol.
    let changed = text.replace("id = 2\nsymbol = \"MSFT\"", "id = 9\nsymbol = \"MSFT\"");
    assert_ne!(changed, text);
    std::fs::write(directory.config(), changed).expect("write");
    let venue = fixture.start();
    assert_eq!(json(directory, &["show", "instruments"]).as_array().expect("all").len(), 3);
    let ended = stop_cleanly(venue);
    let conflict = "instrument MSFT: id = 9: the venue has this instrument under id 2";
    assert!(ended.log.contains(conflict), "{}", ended.log);
}
