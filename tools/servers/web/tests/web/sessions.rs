//! What subscribers see when the day, the upstream or the products change.

use crate::harness::{BTC, HOUR, SECOND, SESSION, Venue, encode, instrument, padded, subscribe, text};
use lockstep_client::feed::{FeedEvent, Start};
use lockstep_record::{OrderReference, SessionName};
use lockstep_web::{Checkpoint, CheckpointError, HubError, Limits, SharedHub};
use lockstep_wire::itch;
use serde_json::json;
use std::assert_matches;

const NEXT_SESSION: [u8; 10] = *b"  20260103";

fn end_session(venue: &Venue) {
    venue.event(FeedEvent::SessionEnd { next_number: venue.next_number });
}

fn is_live(venue: &Venue) -> bool {
    venue.hub.lock().is_live(venue.now())
}

#[test]
fn times_are_right_across_a_roll() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["level2", "matches"]);
    let order = venue.add(b'B', 100, 5);
    venue.time_ns = 24 * HOUR - SECOND;
    venue.execute(order, 1);
    // The next day's midnight is not 24 hours later, as at a change to summer time.
    venue.midnight += 23 * HOUR;
    venue.time_ns = HOUR;
    venue.send(&encode!(itch::SystemEvent { header: venue.header(), code: b'S' }));
    venue.list(0);
    venue.execute(order, 1);
    venue.tick();
    assert_eq!(client.read()[0]["time"], "2026-01-02T23:59:59.000000Z");
    assert_eq!(client.view.match_count, 1, "the second trade waits for its date");
    venue.advance(3 * SECOND);
    assert!(!is_live(&venue));

    venue.reference_data();
    venue.tick();
    let [trade, update] = &client.read()[..] else { panic!("no snapshot or error at a roll") };
    assert_eq!((&trade["time"], &update["type"]), (&json!("2026-01-03T00:00:00.000000Z"), &json!("l2update")));
    assert_eq!(client.view.book(), ["buy 1.00 0.003"]);
    assert!(is_live(&venue));
}

#[test]
fn a_join_just_before_a_roll_dates_nothing_a_day_ahead() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["matches"]);
    venue.time_ns = 24 * HOUR - 1_000;
    venue.reset(SESSION, venue.next_number, &[]);
    venue.trade_hidden(100, 1);
    venue.midnight += 24 * HOUR;
    venue.time_ns = 0;
    venue.send(&encode!(itch::SystemEvent { header: venue.header(), code: b'S' }));
    venue.reference_data();
    assert_eq!(client.read()[0]["time"], "2026-01-03T00:00:00.000000Z");
}

#[test]
fn reference_data_from_before_the_snapshot_is_not_used() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["matches"]);
    let yesterday = [itch::InstrumentReference { midnight: venue.midnight - 24 * HOUR, ..venue.instruments[1] }];
    venue.reset(SESSION, venue.next_number, &[]);
    venue.event(FeedEvent::ReferenceData { next_number: venue.next_number - 1, instruments: &yesterday });
    venue.trade_hidden(100, 1);
    venue.reference_data();
    let trade = &client.read()[0];
    assert_eq!(trade["type"], "match", "{trade}");
    assert_eq!(trade["time"], "2026-01-02T10:00:00.000000Z");
}

#[test]
fn subscribers_stay_over_close_and_open() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["level2", "matches"]);
    venue.add(b'B', 100, 5);
    venue.trade_hidden(100, 1);
    end_session(&venue);
    venue.advance(8 * HOUR);
    assert!(!is_live(&venue), "no node has responded");
    venue.hub.lock().handle_contact(venue.now());
    assert!(is_live(&venue));
    client.read();

    venue.join(NEXT_SESSION, 1, &[]);
    venue.add(b'S', 200, 7);
    venue.tick();
    venue.trade_hidden(100, 1);
    assert_eq!(client.read_types(), ["snapshot", "match"]);
    assert_eq!(client.view.book(), ["sell 2.00 0.007"]);
}

#[test]
fn the_end_of_a_session_empties_the_book() {
    for is_held in [false, true] {
        let mut venue = Venue::live();
        let mut client = venue.subscriber(&["level2", "matches"]);
        if is_held {
            venue.send(&encode!(itch::SystemEvent { header: venue.header(), code: b'S' }));
        }
        let order = venue.add(b'B', 100, 5);
        venue.execute(order, 1);
        end_session(&venue);
        venue.reference_data();
        venue.tick();
        assert_eq!(client.read_types(), ["match", "l2update", "snapshot"]);
        assert!(client.view.levels.is_empty());
    }
}

#[test]
fn matches_that_may_have_been_missed_are_an_error() {
    type Interruption = fn(&mut Venue);
    let interruptions: [(&str, Interruption); 4] = [
        ("trimmed", |venue| venue.join(SESSION, 5_000, &[])),
        ("no end of session", |venue| venue.join(NEXT_SESSION, 1, &[])),
        ("lossy recovery", |venue| {
            end_session(venue);
            venue.join(SessionName::following(&SESSION, 20260102, 1), 1, &[]);
        }),
        ("next session not named", |venue| {
            end_session(venue);
            venue.event(FeedEvent::Stale);
            venue.join(*b"  20260104", 1, &[]);
        }),
    ];
    for (name, interrupt) in interruptions {
        let mut venue = Venue::live();
        let mut client = venue.subscriber(&["matches", "ticker"]);
        venue.trade_hidden(100, 1_000);
        venue.tick();
        client.read();
        venue.time_ns += HOUR;
        interrupt(&mut venue);
        venue.trade_hidden(100, 2_000);
        venue.tick();
        let [error, _, ticker] = &client.read()[..] else { panic!("{name}") };
        assert_eq!(error["message"], "Matches may have been missed", "{name}");
        assert_eq!(ticker["volume_24h"], "2.000", "{name}");
        assert_eq!(ticker["window_start"], "2026-01-02T11:00:00.000000Z", "{name}");
    }
}

#[test]
fn heartbeats_and_snapshots_stop_while_the_upstream_is_stale() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["heartbeat"]);
    venue.trade_hidden(100, 1);
    venue.advance(SECOND);
    assert_eq!(client.read()[0]["last_trade_id"], 1);
    venue.event(FeedEvent::Stale);
    venue.request(&client, &subscribe(BTC, &["level2"]));
    venue.advance(10 * SECOND);
    assert_eq!(client.read_types(), ["subscriptions"]);
    venue.event(FeedEvent::InSync);
    venue.tick();
    assert_eq!(client.read_types(), ["snapshot", "heartbeat"]);
}

#[test]
fn a_contradictory_message_makes_the_data_stale_until_a_reset() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["level2", "matches"]);
    let payload = &encode!(itch::OrderDelete { header: venue.header(), order_reference: OrderReference(77) });
    let event = FeedEvent::Message { number: venue.next_number, payload };
    let result = venue.hub.lock().handle_event(&event, venue.now());
    assert_matches!(result, Err(HubError::Book(_)));
    venue.trade_hidden(100, 1);
    venue.event(FeedEvent::InSync);
    assert!(!is_live(&venue));
    venue.join(SESSION, 101, &[]);
    venue.tick();
    assert_eq!(client.read_types(), ["error", "snapshot"]);
}

#[test]
fn products_are_listed_and_renamed() {
    let mut venue = Venue::new(Limits::default(), vec![instrument(1, BTC)]);
    let mut client = venue.connect();
    venue.request(&client, &subscribe(BTC, &["level2"]));
    assert!(text(&client.read()[0]["reason"]).contains("GET /ready"));
    venue.join(SESSION, 100, &[(b'B', 100, 1)]);
    let mut old = venue.subscriber(&["level2", "matches"]);

    venue.instruments.push(instrument(2, "SOL-USD"));
    venue.instruments[0].name = padded("XBT-USD");
    venue.list(1);
    venue.list(0);
    venue.reference_data();
    assert_eq!(old.read_types(), ["snapshot", "error", "error"]);
    assert!(old.view.levels.is_empty());
    venue.request(&old, &subscribe("SOL-USD", &["matches"]));
    assert_eq!(old.read()[0]["channels"], json!([{"name": "matches", "product_ids": ["SOL-USD"]}]));
    venue.request(&client, &subscribe("XBT-USD", &["level2"]));
    venue.tick();
    client.read();
    assert_eq!(client.view.book(), ["buy 1.00 0.001"]);
}

#[test]
fn no_price_is_sent_in_an_outdated_scale() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["level2"]);
    venue.instruments[0].price_decimals = 4;
    venue.list(0);
    venue.add(b'B', 100, 1);
    venue.tick();
    assert!(client.read().is_empty());
    venue.reference_data();
    venue.tick();
    client.read();
    assert_eq!(client.view.book(), ["buy 0.0100 0.001"]);
}

/// Replaces the hub by one that has only its encoded checkpoint, after this downtime.
fn restart(venue: &mut Venue, downtime_ns: u64) -> Start {
    let bytes = venue.hub.lock().checkpoint(venue.now()).unwrap().encode();
    (venue.hub, venue.time_ns) = (SharedHub::new(Limits::default()), venue.time_ns + downtime_ns);
    venue.hub.lock().restore(Checkpoint::decode(&bytes).unwrap(), venue.now()).unwrap()
}

/// The state file of one partition was continued with the stream of another.
#[test]
fn a_checkpoint_keeps_its_partition() {
    let mut venue = Venue::live();
    venue.hub.lock().partition = Some(2);
    restart(&mut venue, HOUR);
    assert_eq!(venue.hub.lock().partition, Some(2));
}

/// A restart emptied the last price and the 24-hour statistics.
#[test]
fn a_restored_hub_continues_the_stream_across_a_roll() {
    let mut venue = Venue::live();
    let order = venue.add(b'B', -25, 5_000);
    venue.trade_hidden(300, 1_000);
    assert_eq!(restart(&mut venue, HOUR), Start::Resume { session: SESSION, number: venue.next_number });
    venue.execute(order, 1_000);
    venue.midnight += 24 * HOUR;
    venue.time_ns = HOUR;
    venue.send(&encode!(itch::SystemEvent { header: venue.header(), code: b'S' }));
    venue.execute(order, 1_000);
    assert!(venue.hub.lock().checkpoint(venue.now()).is_none(), "the data is not live");
    venue.reference_data();
    venue.event(FeedEvent::InSync);

    let mut client = venue.connect();
    venue.request(&client, &subscribe(BTC, &["level2", "ticker"]));
    venue.tick();
    let ticker = &client.read()[1];
    let fields = ["open_24h", "price", "volume_24h", "window_start", "time"].map(|name| text(&ticker[name]));
    assert_eq!(fields, ["3.00", "-0.25", "3.000", "2026-01-02T10:00:00.000000Z", "2026-01-03T01:00:00.000000Z"]);
    assert_eq!(client.view.book(), ["buy -0.25 3.000"]);
}

/// A process that was stopped while its nodes were down saved nothing. The next one lacked the trades since the last
/// checkpoint.
#[test]
fn a_stale_hub_has_a_checkpoint_unless_its_snapshot_is_incomplete() {
    let mut venue = Venue::live();
    venue.trade_hidden(300, 1_000);
    venue.event(FeedEvent::Stale);
    assert_eq!(restart(&mut venue, HOUR), Start::Resume { session: SESSION, number: venue.next_number });
    venue.event(FeedEvent::InSync);
    let mut client = venue.connect();
    venue.request(&client, &subscribe(BTC, &["ticker"]));
    assert_eq!(client.read()[1]["volume_24h"], "1.000");

    venue.event(FeedEvent::Reset { session: NEXT_SESSION, next_number: venue.next_number });
    venue.reference_data();
    assert!(venue.hub.lock().checkpoint(venue.now()).is_none());
}

/// After a promotion, the trades that preceded the reference data were in the volume, but the ticker had no price.
#[test]
fn trades_between_a_gap_and_the_reference_data_are_kept() {
    let mut venue = Venue::live();
    venue.trade_hidden(100, 1_000);
    venue.time_ns += HOUR;
    venue.reset(NEXT_SESSION, 1, &[]);
    venue.trade_hidden(300, 2_000);
    venue.time_ns += HOUR;
    venue.reference_data();
    venue.event(FeedEvent::InSync);
    let mut client = venue.connect();
    venue.request(&client, &subscribe(BTC, &["ticker"]));
    let ticker = &client.read()[1];
    assert_eq!([&ticker["price"], &ticker["volume_24h"]], ["3.00", "2.000"]);
}

#[test]
fn an_old_checkpoint_is_followed_by_a_gap() {
    let mut venue = Venue::live();
    venue.trade_hidden(300, 1_000);
    assert_eq!(restart(&mut venue, 23 * HOUR + SECOND), Start::Snapshot);
    venue.join(SESSION, 5_000, &[]);
    let mut client = venue.connect();
    venue.request(&client, &subscribe(BTC, &["ticker"]));
    let ticker = &client.read()[1];
    assert_eq!([&ticker["volume_24h"], &ticker["window_start"]], ["0.000", "2026-01-03T09:00:01.000000Z"]);
}

#[test]
fn a_damaged_checkpoint_is_refused() {
    let venue = Venue::live();
    let bytes = venue.hub.lock().checkpoint(venue.now()).unwrap().encode();
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        for damaged in [&bytes[..at], &flipped] {
            assert_eq!(Checkpoint::decode(damaged).unwrap_err(), CheckpointError::Checksum);
        }
    }
}
