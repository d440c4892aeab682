//! The exact messages of short scripts. Every batch also passes the checks of `replay.rs`.

use crate::common::funded::fund_small_venue;
use crate::common::scaled::with_scale;
use crate::common::script::{Line, parse};
use crate::common::{
    Command, Driver, activate, break_trade, define_contract, define_instrument, lines, risk_bounds, roll_day_at,
    set_entry_state, settle_instrument, start_cancel_only, venue_of,
};
use crate::replay::{Node, Replay};
use lockstep_feed::{Checkpoint, Mark, StreamId};
use lockstep_record::{PartTag, SessionId};
use lockstep_wire::itch::{EndOfSnapshot, InstrumentReference, Message};

/// The small venue of the core's scenarios.
struct Venue {
    driver: Driver,
    replay: Replay,
    /// The private events of the last batch.
    private: Vec<String>,
}

impl Venue {
    fn new() -> Self {
        let mut venue = Self { driver: venue_of(Driver::logging()), replay: Replay::default(), private: Vec::new() };
        venue.send(&[risk_bounds(8, 64, 0)]);
        venue
    }

    /// Returns the messages since the last call.
    fn messages(&mut self) -> Vec<String> {
        let log = self.driver.log.replace(Vec::new()).unwrap();
        let batches = log.iter();
        batches.flat_map(|(batch, records)| self.replay.apply(batch, records)).collect()
    }

    fn send(&mut self, commands: &[Command]) -> Vec<String> {
        self.private = lines(&self.driver.send(commands));
        self.messages()
    }

    /// Sends lines of the scenario notation as one batch.
    fn play(&mut self, script: &[&str]) -> Vec<String> {
        let command = |line: &&str| {
            let Ok(Line::Command(mut command)) = parse(line) else {
                panic!("not a command: {line}");
            };
            let session = self.driver.machine.session(SessionId(command.session));
            command.epoch = session.map_or(0, |session| session.epoch.0);
            command
        };
        let commands: Vec<_> = script.iter().map(command).collect();
        self.send(&commands)
    }
}

/// Each refresh was once added under the order's first reference, which showed the market that it had a reserve.
#[test]
fn a_refreshed_iceberg_has_a_new_reference() {
    let mut venue = Venue::new();
    venue.play(&["1 enter #1 S 25 AAAA @10000 shows=10"]);
    let wanted = ["E 1 10 match 1", "A 3 S 10 @10000", "E 3 10 match 2", "A 4 S 5 @10000"];
    assert_eq!(venue.play(&["2 enter #1 B 20 AAAA @10000"]), wanted);
    assert_eq!(venue.private.last().unwrap(), "1: restated #1 R shows 5 ref 4");
    assert_eq!(venue.play(&["1 cancel #1 0"]), ["D 4"]);
}

/// Carried orders were once added by session, so the feed's queue was 2, 1, although 1 traded first.
#[test]
fn carried_orders_are_added_in_priority_order() {
    let mut venue = Venue::new();
    venue.play(&["2 enter #1 S 10 AAAA @10000 tif=1", "1 enter #1 S 20 AAAA @10000 tif=1"]);
    assert_eq!(venue.play(&["operator close-day"]), ["S M", "S E", "S C"]);
    let wanted = ["S O", "S S", "R [1]", "R [2]", "A 1 S 10 @10000", "A 2 S 20 @10000", "H [1] T", "H [2] T", "S Q"];
    assert_eq!(venue.play(&["operator open-day 20250102"]), wanted);
    venue.play(&["3 login"]);
    assert_eq!(venue.play(&["3 enter #1 B 5 AAAA @10000"]), ["E 1 5 match 1"]);
}

/// Such an order was once added at the end of its batch, behind later orders, and its trades printed as hidden.
#[test]
fn a_stop_limit_that_triggers_at_once_is_added_at_once() {
    let mut venue = Venue::new();
    venue.play(&["1 enter #1 S 1 AAAA @10000", "2 enter #1 B 1 AAAA @10000"]);
    let messages = venue.play(&[
        "2 enter #2 B 10 AAAA @9900 stop=10000",
        "3 enter #1 B 10 AAAA @9900",
        "1 enter #2 S 4 AAAA @9900",
    ]);
    assert_eq!(messages, ["A 3 B 10 @9900", "A 4 B 10 @9900", "E 3 4 match 2"]);
}

/// It once had locate 0, so a subscriber that filters by instrument missed it.
#[test]
fn a_broken_trade_has_its_instruments_locate() {
    let mut venue = Venue::new();
    venue.play(&["1 enter #1 S 10 BBBB @10000", "2 enter #1 B 10 BBBB @10000"]);
    assert_eq!(venue.send(&[break_trade(1)]), ["B [2] match 1"]);
}

/// A call phase once raised the display of a partly filled iceberg order to its full size.
#[test]
fn an_iceberg_looks_like_a_plain_order_while_its_display_lasts() {
    let messages = |first: &str| {
        let mut venue = Venue::new();
        venue.play(&[
            first,
            "3 enter #1 S 10 AAAA @10000",
            "2 enter #1 B 3 AAAA @10000",
            "1 enter #2 B 1 AAAA @10000 stp=D",
            "operator state 1 V",
            "2 enter #2 B 2 AAAA @10000",
            "operator state 1 T",
            "2 enter #3 B 1 AAAA @10000",
            "1 cancel #1 0",
        ])
    };
    let plain = messages("1 enter #1 S 10 AAAA @10000");
    assert_eq!(messages("1 enter #1 S 90 AAAA @10000 shows=10"), plain);
    assert_eq!(plain[plain.len() - 2..], ["E 1 1 match 3", "D 1"]);
}

#[test]
fn an_auction_reports_each_displayed_order_once() {
    let mut venue = Venue::new();
    venue.play(&[
        "operator state 1 V",
        "1 enter #1 S 90 AAAA @10000 shows=10",
        "3 enter #1 S 10 AAAA @10000",
        "2 enter #1 B 4 AAAA @10000",
        "2 enter #2 B 30 AAAA @10000",
    ]);
    let wanted = ["C 3 4 match 1", "C 4 30 match 1", "C 1 10 match 1", "Q 34 match 1", "A 5 S 10 @10000", "H [1] T"];
    assert_eq!(venue.play(&["operator state 1 T"]), wanted);
    assert_eq!(venue.play(&["2 enter #3 B 1 AAAA @10000"]), ["E 2 1 match 3"]);
}

#[test]
fn what_is_not_displayed_sends_nothing_until_it_trades() {
    let mut venue = Venue::new();
    venue.play(&["1 enter #1 S 50 AAAA @10100 shows=10"]);
    let silent = venue.play(&[
        "1 cancel #1 30",
        "1 enter #2 S 10 AAAA @10000 hidden",
        "1 cancel #2 8",
        "1 enter #3 B 1 AAAA @10000 stp=D",
        "1 enter #4 B 10 AAAA @9000 stop=20000",
        "1 enter #5 B 10 AAAA @20000 cross=C",
        "1 cancel #4 0",
        "1 cancel #5 0",
    ]);
    assert_eq!(silent, [""; 0]);
    assert_eq!(venue.play(&["2 enter #1 B 7 AAAA @10000"]), ["P 7 match 1"]);
}

#[test]
fn a_replacement_that_trades_is_a_delete_and_an_add() {
    let mut venue = Venue::new();
    venue.play(&["1 enter #1 S 5 AAAA @10100", "2 enter #1 B 10 AAAA @9900"]);
    assert_eq!(venue.play(&["2 replace #1 #2 10 @10000"]), ["U 2 to 3 10 @10000"]);
    let wanted = ["D 3", "E 1 5 match 1", "A 4 B 5 @10100"];
    assert_eq!(venue.play(&["2 replace #2 #3 10 @10100"]), wanted);
    assert_eq!(venue.play(&["2 replace #3 #4 10 @10100 hidden"]), ["D 4"]);
}

#[test]
fn a_volatility_auction_is_announced_before_the_order_that_crosses() {
    let mut venue = Venue::new();
    let collared = define_instrument(1, b"AAAA    ", 100, 1)
        .option(PartTag::DYNAMIC_COLLAR_TICKS, 1u32.to_le_bytes())
        .option(PartTag::COLLAR_ACTION, "V")
        .option(PartTag::AUCTION_DURATION, 3u32.to_le_bytes());
    assert_eq!(venue.send(&[collared]), ["R [1]"]);
    venue.play(&["1 enter #1 S 1 AAAA @10000", "1 enter #2 S 5 AAAA @11000", "2 enter #1 B 1 AAAA @10000"]);
    let wanted = ["H [1] Q", "A 4 B 5 @11000", "I 5 paired"];
    assert_eq!(venue.play(&["2 enter #2 B 5 AAAA @11000"]), wanted);
}

#[test]
fn a_crossed_carried_book_is_uncrossed_before_it_trades() {
    let mut venue = Venue::new();
    venue.play(&[
        "operator state 1 V",
        "1 enter #1 S 5 AAAA @10000 tif=1",
        "2 enter #1 B 5 AAAA @10000 tif=1",
        "operator state 1 H",
        "operator close-day",
        "operator state 1 T",
    ]);
    let messages = venue.play(&["operator open-day 20250102"]);
    assert_eq!(messages[8..], ["Q 5 match 1", "H [1] T", "H [2] T", "S Q"]);
}

#[test]
fn a_roll_keeps_the_session_and_the_book_and_restarts_the_time() {
    let mut venue = Venue::new();
    venue.play(&["1 enter #1 S 5 AAAA @10000 tif=1", "1 enter #2 S 5 AAAA @10000"]);
    let count = |venue: &Venue| venue.replay.node.feed.checkpoint().mark(StreamId::ITCH).count;
    let before = count(&venue);
    venue.driver.timestamp = 1_006;
    let wanted = ["S S", "R [1]", "R [2]", "H [1] T", "H [2] T"];
    assert_eq!(venue.send(&[roll_day_at(20_250_102, 1_000)]), wanted);
    assert_eq!((count(&venue), venue.replay.reader.time_ns), (before + 5, 7));
    assert_eq!(venue.send(&[]), ["D 2"]);
}

/// After the first roll, the last System Event was `S` for ever, so receivers showed a market before its open.
#[test]
fn with_market_status_the_market_is_open_after_a_roll() {
    let mut venue = Venue::new();
    assert!(venue.send(&[activate("market_status", 1)]).is_empty());
    venue.driver.timestamp = 1_006;
    assert_eq!(venue.send(&[roll_day_at(20_250_102, 1_000)]), ["S S", "S Q", "R [1]", "R [2]", "H [1] T", "H [2] T"]);
}

/// The stream said "trading" while the venue rejected every order.
#[test]
fn with_market_status_cancel_only_periods_are_trading_actions() {
    let mut venue = Venue::new();
    venue.play(&["operator state 2 V"]);
    assert!(venue.send(&[set_entry_state(b'V', 0, b'D')]).is_empty(), "the bytes of release 0.1.0");
    let restricted = ["H [1] P CXL", "H [2] Q CXL"];
    let open = ["H [1] T", "H [2] Q"];
    assert_eq!(venue.send(&[activate("market_status", 1)]), restricted);
    assert_eq!(venue.send(&[set_entry_state(b'V', 0, b'E')]), open);
    assert_eq!(venue.send(&[start_cancel_only(100)]), restricted);
    venue.driver.timestamp += 100;
    assert_eq!(venue.send(&[]), open);

    // Low disk space. A halted instrument stays halted, and a closed session gets no message.
    venue.play(&["operator state 2 H"]);
    assert_eq!(venue.send(&[set_entry_state(b'N', 0, b'D')]), ["H [1] P CXL"]);
    venue.play(&["operator close-day"]);
    assert!(venue.send(&[set_entry_state(b'N', 0, b'E')]).is_empty());
    assert!(venue.play(&["operator open-day 20250102"]).contains(&"H [1] T".to_owned()));
}

/// The numbers after the fork may have had other messages, so the old session gets none, not even End of Messages.
#[test]
fn a_timeline_begins_a_session_without_ending_the_last() {
    let mut venue = Venue::new();
    venue.play(&["1 enter #1 S 25 AAAA @10000 shows=10", "2 enter #1 B 10 AAAA @10000"]);
    let before = venue.replay.node.feed.checkpoint().day.unwrap();
    let private = lines(&venue.driver.start_timeline(7, 1_000));
    assert_eq!(private.last().unwrap(), "1: restated #1 R shows 10 ref 3");
    let messages = venue.messages();
    assert_eq!([&messages[0], &messages[4]], ["S O", "A 3 S 10 @10000"]);
    let after = venue.replay.node.feed.checkpoint();
    assert_ne!(after.day.unwrap().session_name, before.session_name);
    assert_eq!(after.mark(StreamId::ITCH).count, messages.len() as u64);
}

#[test]
fn time_wraps_on_a_day_that_never_ends() {
    let mut driver = venue_of(Driver::logging());
    driver.timestamp = (1 << 48) + 4;
    driver.send(&[define_instrument(1, b"AAAA    ", 100, 1)]);
    let mut node = Node::default();
    let log = driver.log.unwrap();
    let messages = log.iter().flat_map(|(batch, records)| node.apply(batch, records));
    let last = messages.last().unwrap();
    assert_eq!(Message::parse(&last).unwrap().header().time_ns, 5);
}

#[test]
fn reference_data_follows_definitions_and_limits() {
    let mut venue = Venue::new();
    let named = with_scale(define_instrument(3, b"BTC     ", 5, 10), (2, -5))
        .option(PartTag::INSTRUMENT_NAME, "BTC-USD")
        .option(PartTag::BASE_CURRENCY, "BTC");
    assert_eq!(venue.send(&[named]), ["R [3]", "H [3] T"]);
    let messages = venue.send(&[activate("quantity_max", 50)]);
    assert_eq!(messages, ["R [1]", "R [2]", "R [3]"]);
    let node = &venue.replay.node;
    let mut messages = Vec::new();
    node.feed.reference_data(node.machine(), |it| messages.push(it.to_vec()));
    let end = EndOfSnapshot::parse(&messages.pop().unwrap()).unwrap();
    assert_eq!(end.next_number, node.feed.checkpoint().mark(StreamId::ITCH).count + 1);
    assert_eq!(messages.len(), 3);
    let it = InstrumentReference::parse(&messages[2]).unwrap();
    assert_eq!((it.instrument, it.header.locate, it.date), (3, 3, 20_250_101));
    assert_eq!((it.name.trim_ascii(), &it.base_currency), (&b"BTC-USD"[..], b"BTC     "));
    assert_eq!((it.price_decimals, it.quantity_exponent), (2, -5));
    assert_eq!((it.tick_size, it.lot_size, it.price_min), (5, 10, 5));
    assert_eq!((it.quantity_max, it.state, it.retired), (5_000_000, b'T', b'N'));
}

#[test]
fn a_new_tick_and_floor_repeat_only_the_directory() {
    let mut venue = Venue::new();
    venue.play(&["operator activate live_prices 1", "1 enter #1 B 5 AAAA @100"]);
    assert_eq!(venue.play(&["operator instrument 1 AAAA 10 1 price-min=-1000"]), ["R [1]"]);
    assert_eq!(venue.play(&["2 enter #1 S 8 AAAA @-10"]), ["E 1 5 match 1", "A 2 S 3 @-10"]);
    let node = &venue.replay.node;
    let mut messages = Vec::new();
    node.feed.reference_data(node.machine(), |it| messages.push(it.to_vec()));
    let it = InstrumentReference::parse(&messages[0]).unwrap();
    assert_eq!((it.tick_size, it.price_min), (10, -1000));
}

/// A contract's settlement price reached only the operator's export.
#[test]
fn reference_data_has_a_settlement_price_under_live_prices() {
    let mut venue = Venue::new();
    let contract = |venue: &Venue| {
        let node = &venue.replay.node;
        let mut messages = Vec::new();
        node.feed.reference_data(node.machine(), |it| messages.push(it.to_vec()));
        (messages[2].len(), InstrumentReference::parse(&messages[2]).unwrap().extended.settlement_price.map(|it| it.0))
    };
    let expires_at = venue.driver.timestamp + 1_000_000_000;
    venue.send(&[define_contract(3, b"RAIN    ", expires_at)]);
    venue.driver.timestamp = expires_at;
    venue.send(&[settle_instrument(3, 10_000)]);
    assert!(venue.send(&[settle_instrument(3, 5_000)]).is_empty());
    assert_eq!(contract(&venue), (287, None));
    venue.send(&[activate("live_prices", 1)]);
    assert_eq!(venue.send(&[settle_instrument(3, 0)]), ["R [3]"]);
    assert_eq!(contract(&venue), (321, Some(0)));
}

/// Participants could not learn the prices at which a collar would stop their orders.
#[test]
fn every_move_of_a_static_collar_is_announced_and_in_reference_data() {
    let mut venue = Venue::new();
    let band = |venue: &Venue| {
        let node = &venue.replay.node;
        let mut messages = Vec::new();
        node.feed.reference_data(node.machine(), |it| messages.push(it.to_vec()));
        InstrumentReference::parse(&messages[0]).unwrap().collars.map(|it| it.static_band)
    };
    venue.play(&["operator instrument 1 AAAA 100 1 static=500 collar-action=V auction-ms=1000"]);
    assert_eq!(band(&venue), None);
    let steps: [(&[&str], _); 5] = [
        (&["operator activate corrections_0_3 1"], None),
        (&["1 enter #1 S 1 AAAA @10000", "2 enter #1 B 1 AAAA @10000"], Some((9_500, 10_500))),
        (&["operator reference 1 @20000"], Some((19_000, 21_000))),
        (&["1 enter #2 S 1 AAAA @40000", "2 enter #2 B 1 AAAA @market"], Some((20_000, 22_000))),
        (&["2 enter #3 B 1 AAAA @40000", "operator state 1 T"], Some((38_000, 42_000))),
    ];
    for (script, wanted) in steps {
        let messages = venue.play(script);
        assert!(messages.iter().any(|text| text == "R [1]"), "{script:?}: {messages:?}");
        assert_eq!(band(&venue), Some(wanted), "{script:?}");
    }
}

#[test]
fn a_truncated_or_extended_checkpoint_is_refused() {
    let bytes = Venue::new().replay.node.feed.checkpoint().encode();
    assert!((0..bytes.len()).all(|length| Checkpoint::decode(&bytes[..length]).is_err()));
    assert!(Checkpoint::decode(&[&bytes[..], &[0]].concat()).is_err());
    let empty = Checkpoint::default();
    assert_eq!(Checkpoint::decode(&empty.encode()), Ok(empty));
}

/// Nodes of different releases must send the same bytes under the same numbers. Once a release is out, a change of
/// these values needs a feature (decision 0086).
#[test]
fn the_bytes_of_every_message_type_are_frozen() {
    let mut venue = Venue::new();
    let mut messages = venue.play(&[
        "1 enter #1 S 25 AAAA @10000 shows=10 tif=1",
        "1 enter #2 S 5 AAAA @9900 hidden",
        "2 enter #1 B 17 AAAA @10000",
        "2 enter #2 B 20 BBBB @500",
        "2 cancel #2 10",
        "2 replace #2 #3 30 @505",
        "2 cancel #3 0",
        "3 enter #1 B 3 AAAA @9000 tif=1",
        "operator state 1 V",
        "2 enter #4 B 9 AAAA @10000",
        "operator state 1 T",
    ]);
    messages.extend(venue.send(&[break_trade(1), roll_day_at(20_250_102, 2)]));
    let node = &venue.replay.node;
    let mut snapshots = Mark::default();
    node.feed.glimpse(node.machine(), |it| snapshots.add(it));
    node.feed.reference_data(node.machine(), |it| snapshots.add(it));
    messages.extend(venue.play(&["operator close-day"]));
    for kind in "SRHAECXDUPQIB".chars() {
        assert!(messages.iter().any(|text| text.starts_with(kind)), "{kind}");
    }
    let checkpoint = venue.replay.node.feed.checkpoint();
    let stream = checkpoint.mark(StreamId::ITCH);
    let found =
        format!("{} {:016x} {:016x} {:016x}", stream.count, stream.checksum, checkpoint.checksum(), snapshots.checksum);
    assert_eq!(found, "34 1594f6e25d8ea8c8 d722dcd0b122e211 33a999737c516884");
}

/// The same for release 0.2.0: a cancel-only period, a roll, and reference data with fees, limits and a settlement
/// price.
#[test]
fn the_bytes_under_features_15_to_18_are_frozen() {
    let mut venue = Venue::new();
    venue.send(&["market_status", "instrument_limits", "live_prices"].map(|name| activate(name, 1)));
    venue.send(&fund_small_venue(1_000, 2_500));
    let mut messages = venue.play(&[
        "operator instrument 2 BBBB 5 10 price-max=10000 notional-min=100000 position-max=900000",
        "1 enter #1 S 25 AAAA @10000 tif=1",
        "2 enter #1 B 17 AAAA @10000",
    ]);
    for command in [set_entry_state(b'V', 0, b'D'), set_entry_state(b'V', 0, b'E'), roll_day_at(20_250_102, 2)] {
        messages.extend(venue.send(&[command]));
    }
    let expires_at = venue.driver.timestamp + 1_000_000_000;
    venue.send(&[define_contract(3, b"RAIN    ", expires_at)]);
    venue.driver.timestamp = expires_at;
    messages.extend(venue.send(&[settle_instrument(3, 5_000)]));
    assert_eq!(venue.driver.machine.counters().refused, 0);
    for wanted in ["E 1 17 match 1", "H [1] P CXL", "S Q", "R [3]"] {
        assert!(messages.iter().any(|text| text == wanted), "no {wanted:?} in {messages:?}");
    }
    let node = &venue.replay.node;
    let mut snapshots = Mark::default();
    node.feed.glimpse(node.machine(), |it| snapshots.add(it));
    node.feed.reference_data(node.machine(), |it| snapshots.add(it));
    let checkpoint = node.feed.checkpoint();
    let stream = checkpoint.mark(StreamId::ITCH);
    let found =
        format!("{} {:016x} {:016x} {:016x}", stream.count, stream.checksum, checkpoint.checksum(), snapshots.checksum);
    assert_eq!(found, "26 4a2779aca02ddca9 fa96803f8f0586e6 44256854b036f856");
}
