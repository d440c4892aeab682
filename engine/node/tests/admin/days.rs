//! Trading days of a running venue: the calendar, outages, and days closed by mistake.

use crate::support::client::Client;
use crate::support::days::single_node;
use crate::support::environment::TEN_O_CLOCK_NS;
use crate::support::harness::Cluster;
use crate::support::login::log_in;
use lockstep_admin_api::protocol::{ApplyDefinition, Command, CommandResult, Outcome, ProblemCode, Reply};
use serde_json::{Value, json};
use std::assert_matches;
use std::time::Duration;

const HOUR_NS: u64 = 3_600_000_000_000;
/// The schedule polls several times within it.
const POLLS: Duration = Duration::from_secs(3);
const CLOSE: &str = r#""close_day""#;
const REOPEN: &str = r#""reopen_day""#;

/// A single node with this `[day]` section, at 10:00 UTC on 2026-12-17.
fn venue(calendar: &str) -> Cluster {
    let mut venue = single_node(|config| {
        config.day = toml::from_str(calendar).unwrap();
        config.streams.keep_days = 1;
    });
    venue.run_for(POLLS);
    venue
}

fn restart(venue: &mut Cluster) {
    venue.stop(0);
    venue.nodes[0].start();
    venue.run_for(POLLS);
}

fn day(venue: &mut Cluster) -> Value {
    venue.admin(0, r#""show_day""#)
}

fn open_orders(venue: &mut Cluster) -> Value {
    venue.admin(0, r#""show_status""#)["open_orders"].take()
}

fn open_day(date: u32) -> String {
    json!({"open_day": {"date": date}}).to_string()
}

#[track_caller]
fn assert_refused(venue: &mut Cluster, command: &str, code: ProblemCode, why: &str) {
    let outcome = venue.command(0, serde_json::from_str(command).unwrap());
    assert_matches!(&outcome, Outcome::Error(it) if it.code == code && it.message.contains(why));
}

fn apply_calendar(venue: &mut Cluster, calendar: &str, dry_run: bool) -> CommandResult {
    let (request, _) = ApplyDefinition::new("new.toml", &format!("[day]\n{calendar}"));
    match venue.command(0, Command::ApplyDefinition(ApplyDefinition { dry_run, ..request })) {
        Outcome::Ok(Reply::Records(result)) => result,
        other => panic!("{other:?}"),
    }
}

/// Reads a trading session of Alice from its first message. An empty name is the current session.
fn fetch(venue: &mut Cluster, session: &str) -> Client {
    let name = format!("{session:>10}").into_bytes().try_into().unwrap();
    log_in(venue, 0, "ALICE", (name, 1))
}

#[track_caller]
fn await_message(venue: &mut Cluster, client: &mut Client, kind: u8) {
    let known = client.messages.len();
    venue.run("a message", |_| client.poll()[known..].contains(&kind));
}

/// Logs Alice in, and enters her first order.
fn with_order(venue: &mut Cluster) -> Client {
    let mut alice = fetch(venue, "");
    alice.order(1, b'B');
    await_message(venue, &mut alice, b'A');
    alice
}

/// Returns the messages of a session that has ended with the cancel of an order.
#[track_caller]
fn whole_session(venue: &mut Cluster, session: &str) -> Vec<Vec<u8>> {
    let mut client = fetch(venue, session);
    venue.run("the end of the connection", |_| {
        client.poll();
        client.is_disconnected
    });
    assert_eq!((client.accepted.map(|(_, number)| number), client.has_ended), (Some(1), true), "{session}");
    assert!(client.poll().contains(&b'C'), "{session}: {:?}", client.messages);
    client.messages
}

/// Regression: at the end of summer time, the operator corrected the offset in the configuration and restarted the
/// venue. The day was closed in the middle of trading, its orders were cancelled, and no other day opened until
/// tomorrow.
#[test]
fn time_zone_change_keeps_day_open() {
    const WINTER: &str = "time_zone = \"Etc/GMT-1\"";
    let venue = &mut venue("time_zone = \"Etc/GMT-2\"");
    let _alice = with_order(venue);
    let before = day(venue);
    venue.nodes[0].config.day = toml::from_str(WINTER).unwrap();
    restart(venue);
    assert_eq!((day(venue), open_orders(venue)), (before, json!(1)));

    assert_eq!(apply_calendar(venue, WINTER, false).difference.unwrap().changed, 1);
    assert_eq!(apply_calendar(venue, WINTER, true).difference.unwrap().changes, []);
    venue.run_for(POLLS);
    assert_eq!((&day(venue)["open"], open_orders(venue)), (&json!(true), json!(1)));
}

/// Regression: an operator opened a day in the evening, with tomorrow's date. It was closed at midnight, because the
/// schedule mistook the day's midnight for its closing time.
#[test]
fn a_day_opened_for_tomorrow_closes_tomorrow() {
    let venue = &mut venue("close_at = \"23:00\"");
    venue.admin(0, CLOSE);
    venue.admin(0, &open_day(20_261_218));
    let opened = day(venue);
    assert_eq!([&opened["date"], &opened["closes_at"]], [20_261_218, TEN_O_CLOCK_NS + 37 * HOUR_NS]);
    let _alice = with_order(venue);
    for hours in [0, 15] {
        venue.advance(Duration::from_nanos(hours * HOUR_NS));
        venue.run_for(POLLS);
        assert_eq!(day(venue)["open"], true, "after {hours} hours");
    }
}

/// Regression: an auction became due while the venue was down. It uncrossed immediately after start-up, before any
/// participant could reconnect.
#[test]
fn after_outage_setting_controls_overdue_auctions() {
    let market = |venue: &mut Cluster| {
        let state = venue.admin(0, r#""show_instruments""#)[0]["state"].take();
        (state, venue.admin(0, r#"{"show_statistics":{}}"#)[0]["trade_count"].take())
    };
    let killed_in_a_call = |calendar| {
        let mut venue = venue(calendar);
        venue.admin(0, r#"{"start_auction":{"symbol":"AAAA","auction":"volatility","duration_ms":60000}}"#);
        let _alice = with_order(&mut venue);
        let mut bob = log_in(&mut venue, 0, "BOB", ([b' '; 10], 1));
        bob.order(1, b'S');
        await_message(&mut venue, &mut bob, b'A');
        assert_eq!(market(&mut venue), (json!("volatility_auction"), json!(0)));
        venue.nodes[0].running = None;
        venue.advance(Duration::from_secs(60));
        venue.nodes[0].start();
        venue.run_for(POLLS);
        venue
    };
    assert_eq!(market(&mut killed_in_a_call("after_outage = \"trade\"")), (json!("trading"), json!(1)));

    let venue = &mut killed_in_a_call("");
    assert_eq!(market(venue), (json!("halted"), json!(0)));
    let mut alice = fetch(venue, "");
    alice.cancel(1);
    await_message(venue, &mut alice, b'C');
    venue.admin(0, r#"{"resume":{"symbol":"AAAA"}}"#);
    assert_eq!(market(venue), (json!("trading"), json!(0)));
}

/// Regression: an operator closed the day by mistake and lost a day of trading, because the same date could not be
/// opened again.
#[test]
fn a_closed_date_is_reopened_with_a_new_session() {
    let venue = &mut venue("");
    let mut alice = with_order(venue);
    let known = alice.messages.len();
    venue.admin(0, r#"{"close_day_in":{"delay_ms":0}}"#);
    venue.run("the end of the connection", |_| {
        alice.poll();
        alice.is_disconnected
    });
    assert!(alice.messages[known][0] == b'C' && alice.has_ended, "{:?}", alice.messages);
    assert_eq!(day(venue)["open"], false);

    for [last, next] in [["20261217", "20261217B"], ["20261217B", "20261217C"]] {
        venue.admin(0, REOPEN);
        assert_eq!(day(venue)["session_name"], next);
        // A client that missed the end of the previous session can still read its stream.
        whole_session(venue, last);
        assert_eq!(with_order(venue).poll(), b"SA", "a stream of its own");
        venue.admin(0, CLOSE);
    }
    restart(venue);
    assert_eq!(day(venue)["session_name"], "20261217C");
}

/// Regression: a participant was disconnected when the day was closed by mistake. During the second session of that
/// date, no client could fetch the stream of the first. After the next date had opened, no client could fetch the
/// stream of the second.
#[test]
fn all_sessions_of_reopened_date_can_be_fetched() {
    let venue = &mut venue("opening = \"operator\"");
    venue.admin(0, &open_day(20_260_105));
    drop(with_order(venue));
    venue.admin(0, CLOSE);
    venue.admin(0, REOPEN);

    let mut live = with_order(venue);
    live.order(2, b'B');
    await_message(venue, &mut live, b'A');
    let first = whole_session(venue, "20260105");
    live.cancel(1);
    await_message(venue, &mut live, b'C');
    for never in ["20260105A", "20260105C", "20260106"] {
        let refused = fetch(venue, never);
        assert!(refused.text == "S" && refused.is_disconnected && !refused.is_logged_in, "{never}: {}", refused.text);
    }
    drop(live);
    venue.admin(0, CLOSE);
    venue.admin(0, &open_day(20_260_106));

    let second = whole_session(venue, "20260105B");
    assert_ne!(first, second);
    assert_eq!(whole_session(venue, "20260105"), first);
    restart(venue);
    assert_eq!(["20260105", "20260105B"].map(|session| whole_session(venue, session)), [first, second]);
}

/// Regression: an operator opened a day after its usual closing time. The command reported success, but the schedule
/// closed the day again within a tenth of a second.
#[test]
fn open_day_after_closing_time_is_rejected() {
    let venue = &mut venue("close_at = \"01:00\"");
    assert_refused(venue, r#"{"open_day":{}}"#, ProblemCode::NotFound, "has ended according to the calendar");
    apply_calendar(venue, "close_at = \"23:00\"", false);
    venue.run_for(POLLS);
    assert_eq!(day(venue)["open"], true);
}

/// Regression: an operator entered a half day whose closing time had passed. Applying it closed the day immediately and
/// cancelled all day orders.
#[test]
fn apply_never_closes_open_day_immediately() {
    let venue = &mut venue("close_at = \"23:00\"");
    let _alice = with_order(venue);
    let before = day(venue);
    for dry_run in [true, false] {
        let half_day = "close_at = \"23:00\"\nhalf_days = { 2026-12-17 = \"06:00\" }";
        let notes = apply_calendar(venue, half_day, dry_run).notes.concat();
        for part in ["is not applied", "06:00:00", "with 1 open orders", "close-day"] {
            assert!(notes.contains(part), "{part}: {notes}");
        }
    }
    venue.run_for(POLLS);
    assert_eq!((day(venue), open_orders(venue)), (before, json!(1)));
}

/// A venue with opening hours becomes one that never closes. An operator rolls its day, closes it and reopens it.
#[test]
fn a_running_venue_stops_closing_and_rolls_on_command() {
    let venue = &mut venue("close_at = \"23:00\"");
    let mut alice = with_order(venue);
    let notes = apply_calendar(venue, "close_at = \"never\"", false).notes.concat();
    assert!(notes.contains("does not close: it rolls at"), "{notes}");
    let before = day(venue);
    assert!(before["closes_at"].is_null() && before["rolls_at"].is_u64(), "{before}");

    let roll = open_day(20_261_218);
    assert_refused(venue, r#"{"open_day":{}}"#, ProblemCode::Refused, "--date 20261218");
    venue.admin(0, &roll);
    assert_refused(venue, &open_day(20_261_219), ProblemCode::Refused, "more than one day ahead");
    assert_refused(venue, &roll, ProblemCode::Refused, "day 20261218 is open");
    await_message(venue, &mut alice, b'C');
    alice.order(2, b'B');
    await_message(venue, &mut alice, b'A');
    let after = day(venue);
    assert_eq!((&after["date"], &after["session_name"]), (&json!(20_261_218), &before["session_name"]));

    // No session has the name of the rolled date, but only `reopen_day` may open it again.
    venue.admin(0, CLOSE);
    let refused = venue.admin(0, &roll);
    assert_eq!(refused["records"].as_array().unwrap().last().unwrap()["outcome"], "refused");
    venue.admin(0, REOPEN);
    assert_eq!(day(venue)["session_name"], "20261218B");
}
