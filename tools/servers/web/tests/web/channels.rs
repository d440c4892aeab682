//! Requests, and the messages of each channel.

use crate::harness::{BTC, HOUR, SECOND, Venue, encode, instrument, padded, subscribe, text};
use lockstep_client::feed::FeedEvent;
use lockstep_web::{Limits, Request, SUBSCRIPTIONS_MAX};
use lockstep_wire::itch;
use proptest::prelude::*;
use serde_json::{Value, json};

#[test]
fn messages_have_coinbases_shapes() {
    let mut venue = Venue::live();
    let order = venue.add(b'S', 10_050, 2_000);
    venue.add(b'B', -25, 1);
    let mut client = venue.connect();
    let request = r#"{"type":"subscribe","product_ids":["BTC-USD"],"key":"k","signature":"s","timestamp":1,
        "channels":["level2_batch","matches",{"name":"ticker","product_ids":["ETH-USD"]}]}"#;
    venue.request(&client, request);
    venue.tick();
    let first = client.read();
    let channels = json!([
        {"name": "level2", "product_ids": [BTC]},
        {"name": "matches", "product_ids": [BTC]},
        {"name": "ticker", "product_ids": [BTC, "ETH-USD"]},
    ]);
    assert_eq!(first[0], json!({"type": "subscriptions", "channels": channels}));
    assert_eq!((&first[1]["type"], &first[1]["price"]), (&json!("ticker"), &Value::Null));
    let start = "2026-01-02T10:00:00.000000Z";
    let snapshot = json!({"type": "snapshot", "product_id": BTC, "sequence": 1, "itch_sequence": 101, "time": start,
        "bids": [["-0.25", "0.001"]], "asks": [["100.50", "2.000"]]});
    assert_eq!(first[3..], [snapshot]);

    venue.time_ns += SECOND + 1_999;
    venue.execute(order, 500);
    venue.tick();
    let time = "2026-01-02T10:00:01.000001Z";
    let expected = [
        json!({"type": "match", "product_id": BTC, "sequence": 1, "itch_sequence": 102, "time": time, "trade_id": 1,
            "maker_order_id": "1", "taker_order_id": "0", "side": "sell", "price": "100.50", "size": "0.500"}),
        json!({"type": "l2update", "product_id": BTC, "sequence": 2, "itch_sequence": 102, "time": time,
            "changes": [["sell", "100.50", "1.500"]]}),
        json!({"type": "ticker", "product_id": BTC, "sequence": 1, "itch_sequence": 102, "time": time, "trade_id": 1,
            "price": "100.50", "last_size": "0.500", "side": "buy", "best_bid": "-0.25", "best_bid_size": "0.001",
            "best_ask": "100.50", "best_ask_size": "1.500", "open_24h": "100.50", "low_24h": "100.50",
            "high_24h": "100.50", "volume_24h": "0.500", "window_start": start}),
    ];
    assert_eq!(client.read(), expected);
}

#[test]
fn a_bad_request_gets_an_error_and_changes_nothing() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["matches"]);
    let many = json!({"type": "subscribe", "channels": ["ticker"], "product_ids": vec![BTC; SUBSCRIPTIONS_MAX + 1]});
    for (request, reason) in [
        ("{".to_owned(), "EOF while parsing"),
        (r#"{"type":"order","channels":["ticker"]}"#.to_owned(), "unknown variant `order`"),
        (r#"{"type":"subscribe","channels":[]}"#.to_owned(), "`channels` is empty"),
        (r#"{"type":"subscribe","channels":[7]}"#.to_owned(), "a channel must be a name"),
        (r#"{"type":"subscribe","channels":["ticker"]}"#.to_owned(), "`product_ids` is empty"),
        (subscribe(BTC, &["ticker", "full"]), "full is not a valid channel"),
        (subscribe(BTC, &["ticker"]).replace(BTC, "BTC-USD\",\"NO-PE"), "NO-PE is not a valid product"),
        (many.to_string(), "at most 1024"),
    ] {
        venue.request(&client, &request);
        let [error] = &client.read()[..] else { panic!("{request}") };
        assert_eq!(error["type"], "error");
        assert!(text(&error["reason"]).contains(reason), "{error}");
    }
    venue.trade_hidden(100, 1);
    venue.tick();
    assert_eq!(client.read_types(), ["match"]);
}

#[test]
fn unsubscribing_ends_only_the_named_channels() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["level2", "matches", "ticker"]);
    venue.request(
        &client,
        r#"{"type":"unsubscribe","channels":["level2",{"name":"ticker","product_ids":["BTC-USD"]}]}"#,
    );
    assert_eq!(client.read()[0]["channels"], json!([{"name": "matches", "product_ids": [BTC]}]));
    let order = venue.add(b'B', 100, 2);
    venue.execute(order, 1);
    venue.tick();
    assert_eq!(client.read_types(), ["match"]);
    venue.hub.lock().disconnect(client.id);
    venue.execute(order, 1);
    assert!(client.read().is_empty());
}

#[test]
fn hidden_trades_and_auctions_count_once_and_a_bust_is_reported() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["level2", "matches", "ticker"]);
    venue.trade_hidden(9_900, 1_000);
    venue.send(&venue.action(b'Q'));
    let orders = [venue.add(b'B', 10_100, 3_000), venue.add(b'S', 9_900, 3_000)];
    venue.tick();
    assert_eq!(client.read()[0]["side"], Value::Null);
    assert_eq!(client.view.book(), ["buy 101.00 3.000", "sell 99.00 3.000"]);

    let header = venue.header();
    let stock = venue.stock();
    let match_number = venue.match_number();
    let price = 10_000;
    for order_reference in orders {
        let shares = 3_000;
        let printable = b'N';
        venue.send(&encode!(itch::OrderExecutedWithPrice {
            header,
            order_reference,
            shares,
            match_number,
            printable,
            price
        }));
    }
    venue.send(&encode!(itch::CrossTrade { header, shares: 3_000, stock, price, match_number, cross_type: b'O' }));
    venue.tick();
    let [trade, _, ticker] = &client.read()[..] else { panic!("one match, an update and a ticker") };
    assert_eq!((&trade["price"], &trade["size"]), (&json!("100.00"), &json!("3.000")));
    assert_eq!(ticker["volume_24h"], "4.000");
    assert!(client.view.levels.is_empty());

    venue.send(&encode!(itch::BrokenTrade { header, match_number }));
    let bust = &client.read()[0];
    assert_eq!((&bust["type"], &bust["trade_id"]), (&json!("broken_match"), &json!(2)));
    let mut late = venue.connect();
    venue.request(&late, &subscribe(BTC, &["matches"]));
    let last = &late.read()[1];
    assert_eq!(
        (&last["type"], &last["trade_id"]),
        (&json!("last_match"), &json!(2)),
        "only the auction's first trade is broken"
    );
    venue.trade_hidden(1, 1);
    let match_number = lockstep_record::MatchNumber(3);
    venue.send(&encode!(itch::BrokenTrade { header, match_number }));
    assert_eq!(late.read_types(), ["match", "broken_match"]);
    let mut later = venue.connect();
    venue.request(&later, &subscribe(BTC, &["matches"]));
    assert_eq!(later.read()[1]["trade_id"], 2);
}

/// The last trade was broken, and subscribers of the ticker kept its price until the next trade.
#[test]
fn breaking_the_last_trade_corrects_the_ticker() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["ticker"]);
    venue.trade_hidden(200_000, 1);
    venue.trade_hidden(100, 1);
    venue.tick();
    assert_eq!(client.read().last().unwrap()["price"], "1.00");
    let header = venue.header();
    let match_number = lockstep_record::MatchNumber(2);
    venue.send(&encode!(itch::BrokenTrade { header, match_number }));
    venue.tick();
    let [ticker] = &client.read()[..] else { panic!("one ticker") };
    assert_eq!((&ticker["price"], &ticker["trade_id"]), (&json!("2000.00"), &json!(1)));
}

#[test]
fn the_ticker_covers_24_hours() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["ticker"]);
    for (hours, price) in [(1, 900), (1, 300), (1, 100), (23, 200)] {
        venue.time_ns += hours * HOUR;
        venue.trade_hidden(price, 1_000);
    }
    venue.tick();
    let ticker = &client.read()[0];
    let fields = ["open_24h", "low_24h", "high_24h", "volume_24h", "window_start"].map(|name| text(&ticker[name]));
    assert_eq!(fields, ["3.00", "1.00", "3.00", "3.000", "2026-01-02T12:00:00.000000Z"]);
}

/// Clients keep the first two parts of an id, so BTC-USD-26MAR27 replaced their market BTC/USD.
#[test]
fn product_ids_have_two_parts_and_a_contract_never_takes_that_of_a_pair() {
    // Name, base, quote, expiry, and the id.
    let cases = [
        ("BTC/USD", "BTC", "USD", 1, "BTC_1-USD"),
        ("BTC-USD-26MAR27", "BTC", "USD", 1, "BTC_26MAR27-USD"),
        ("BTC-USD", "BTC", "USD", 0, "BTC-USD"),
        ("BTC-27DEC26-100000-C", "", "", 0, "BTC_27DEC26_100000_C-XXX"),
        ("BTC-PERP", "BTC", "USD", 0, "BTC_PERP-USD"),
        ("ETH/USD", "", "", 0, "ETH-USD"),
        ("SOLUSD", "SOL", "USD", 0, "SOL-USD"),
        ("MSFT", "", "USD", 0, "MSFT-USD"),
        ("MSFT-USD", "", "", 0, "MSFT_9-USD"),
        ("A?B#C", "", "", 0, "A_B_C-XXX"),
    ];
    let instruments = (1u16..).zip(cases).map(|(id, (name, base, quote, expires_at, _))| itch::InstrumentReference {
        name: padded(name),
        base_currency: padded(base),
        quote_currency: padded(quote),
        expires_at,
        ..instrument(id, &format!("S{id}"))
    });
    let venue = Venue::live_with(Limits::default(), instruments.collect());
    let mut client = venue.connect();
    venue.request(&client, r#"{"type":"subscribe","channels":[{"name":"status"}]}"#);
    let mut products: Vec<_> = client.read()[1..].iter().map(|it| it["products"][0].clone()).collect();
    products.sort_by_key(|it| it["instrument_id"].as_u64());
    assert_eq!(products.iter().map(|it| text(&it["id"])).collect::<Vec<_>>(), cases.map(|case| case.4));
}

/// The WebSocket did not report a halt, `cancel_only` was a constant, and `quote_increment` ignored tick bands.
#[test]
fn the_status_channel_reports_halts_cancel_only_periods_and_the_tick_size() {
    let mut btc = instrument(1, BTC);
    btc.tick_bands.0[0] = (10_000, 5);
    let mut venue = Venue::live_with(Limits::default(), vec![btc]);
    let mut client = venue.subscriber(&["status"]);
    let mut check = |venue: &mut Venue, expected: &[&str]| {
        venue.tick();
        let fields = ["trading_disabled", "cancel_only", "quote_increment"];
        let row = |it: &Value| fields.map(|name| it["products"][0][name].to_string()).join(" ").replace('"', "");
        assert_eq!(client.read().iter().map(row).collect::<Vec<_>>(), expected);
    };
    venue.send(&venue.action(b'H'));
    check(&mut venue, &["true false 0.01"]);
    let header = venue.header();
    let stock = venue.stock();
    let reason = itch::TradingAction::CANCEL_ONLY;
    venue.send(&encode!(itch::TradingAction { header, stock, state: b'P', reserved: b' ', reason }));
    check(&mut venue, &["false true 0.01"]);
    venue.send(&venue.action(b'T'));
    venue.add(b'B', 15_000, 1);
    check(&mut venue, &["false false 0.05"]);
    venue.trade_hidden(-10_000, 1);
    check(&mut venue, &[]);
    venue.trade_hidden(9_999, 1);
    check(&mut venue, &["false false 0.01"]);
    venue.event(FeedEvent::SessionEnd { next_number: venue.next_number });
    check(&mut venue, &["true false 0.01"]);
}

#[test]
fn a_message_is_serialised_once_for_all_subscribers() {
    let mut venue = Venue::live();
    let mut clients: Vec<_> = (0..50).map(|_| venue.subscriber(&["matches"])).collect();
    assert_eq!(venue.hub.lock().unsent_bytes(), 0);
    venue.trade_hidden(100, 1);
    assert!((100..1000).contains(&venue.hub.lock().unsent_bytes()));
    clients.iter_mut().for_each(|client| assert_eq!(client.read().len(), 1));
    assert_eq!(venue.hub.lock().unsent_bytes(), 0);
}

#[test]
fn snapshots_held_by_stalled_subscribers_are_limited_in_total() {
    let limits = Limits { memory_bytes_max: 200 << 10, ..Limits::default() };
    let mut venue = Venue::live_with(limits, vec![instrument(1, BTC)]);
    for price in 1..2_000 {
        venue.add(b'B', price, 1);
    }
    let mut healthy = venue.subscriber(&["level2"]);
    let mut stalled = Vec::new();
    for _ in 0..12 {
        venue.add(b'B', 1, 1);
        stalled.push(venue.connect());
        venue.request(stalled.last().unwrap(), &subscribe(BTC, &["level2"]));
        venue.advance(SECOND);
        healthy.read();
        assert!(venue.hub.lock().unsent_bytes() < 300 << 10);
    }
    assert_eq!((&healthy.close, healthy.view.levels.len()), (&None, 1_999));
    assert!(stalled[0].outbox.is_closed() && !stalled[11].outbox.is_closed());
    stalled[0].read();
    assert!(stalled[0].close.as_ref().unwrap().1.contains("memory"));
}

/// Regression: the memory of stalled subscribers without a key closed a connection of the channel `user`.
#[test]
fn a_signed_subscriber_is_closed_only_for_the_memory_of_signed_ones() {
    let limits = Limits { memory_bytes_max: 64 << 10, ..Limits::default() };
    let mut venue = Venue::live_with(limits, vec![instrument(1, BTC)]);
    let signed = venue.subscriber(&["ticker"]);
    signed.outbox.mark_signed();
    venue.trade_hidden(100, 1);
    venue.tick();
    let anonymous = venue.subscriber(&["matches"]);
    (0..1_000).for_each(|_| venue.trade_hidden(100, 1));
    // Closing the queue does not release the frames that are being written.
    let mut unwritten = Vec::new();
    (0..5).for_each(|_| anonymous.outbox.take(&mut unwritten));
    venue.tick();
    assert_eq!([anonymous.outbox.is_closed(), signed.outbox.is_closed()], [true, false]);
    venue.request(&signed, &subscribe(BTC, &["matches"]));
    (0..1_000).for_each(|_| venue.trade_hidden(100, 1));
    venue.tick();
    assert!(signed.outbox.is_closed());
}

/// Regression: a subscription to the status of all products omitted later listings.
#[test]
fn the_status_of_all_products_follows_listings_and_changes_during_its_first_messages() {
    let listing = |id| instrument(id, &format!("M{id}"));
    let limits = Limits { backlog_bytes_max: 16 << 10, ..Limits::default() };
    let mut venue = Venue::live_with(limits, (1..=100).map(listing).collect());
    let mut client = venue.connect();
    let ids = |messages: Vec<Value>| {
        Vec::from_iter(messages.iter().filter_map(|it| it["products"][0]["instrument_id"].as_u64()))
    };
    let retire = |venue: &mut Venue, id: usize| {
        venue.instruments[id - 1].retired = b'Y';
        venue.reference_data();
    };
    venue.request(&client, &subscribe("M1-XXX", &["status"]));
    venue.request(&client, r#"{"type":"subscribe","channels":["status"]}"#);
    assert!(venue.hub.lock().send_first_statuses(client.id, venue.now()), "the queue is full");
    assert_eq!(ids(client.read()), Vec::from_iter(1..=64));
    [1, 64, 65].into_iter().for_each(|id| retire(&mut venue, id));
    assert_eq!(ids(client.read()), [1, 64]);
    assert!(!venue.hub.lock().send_first_statuses(client.id, venue.now()));
    assert_eq!(ids(client.read()), Vec::from_iter(65..=100));

    // Together they exceed the backlog.
    venue.instruments.extend((101..=200).map(listing));
    (100..200).for_each(|at| venue.list(at));
    venue.reference_data();
    assert_eq!(ids(client.read()), Vec::from_iter(101..=200));
    venue.request(&client, r#"{"type":"unsubscribe","channels":["status"]}"#);
    retire(&mut venue, 2);
    assert_eq!(client.read_types(), ["subscriptions"]);
}

#[test]
fn repeated_subscriptions_cannot_keep_the_hub_building_snapshots() {
    let mut venue = Venue::live();
    for price in 1..=10_000 {
        venue.add(b'B', price, 1);
    }
    let mut greedy = venue.connect();
    let mut other = venue.connect();
    venue.request(&other, &subscribe("ETH-USD", &["level2"]));
    let mut snapshot_count = 0;
    for _ in 0..20 {
        venue.request(&greedy, r#"{"type":"unsubscribe","channels":["level2"]}"#);
        venue.request(&greedy, &subscribe(BTC, &["level2"]));
        venue.tick();
        snapshot_count += greedy.read_types().iter().filter(|it| *it == "snapshot").count();
    }
    assert!((3..=7).contains(&snapshot_count), "{snapshot_count}");
    assert_eq!(other.read_types(), ["subscriptions", "snapshot"]);
}

/// Regression: one address subscribed 1,900 connections to the heartbeats of 500 products, and delayed every key's
/// fills.
#[test]
fn beside_the_trading_api_many_subscriptions_need_a_key() {
    let ids = Vec::from_iter((1..=544).map(|number| format!("P{number}-USD")));
    let instruments = Vec::from_iter((1..).zip(&ids).map(|(number, id)| instrument(number, id)));
    let venue = Venue::live_with(Limits::default(), instruments);
    let subscribe = |host, count: usize, has_key| {
        let mut client = venue.connect_from(host);
        if has_key {
            client.outbox.mark_signed();
        }
        let request = json!({"type": "subscribe", "channels": ["heartbeat"], "product_ids": ids[..count]});
        venue.request(&client, &request.to_string());
        client.read()[0]["reason"].as_str().map(str::to_owned)
    };
    venue.hub.lock().is_beside_trading = true;
    for host in 1..=4 {
        // Each connection has 512 pairs that count.
        for _ in 0..32 {
            assert_eq!(subscribe(host, 544, false), None);
        }
        assert!(subscribe(host, 33, false).unwrap().contains("one address may have 16384"));
    }
    assert!(subscribe(5, 33, false).unwrap().contains("all addresses may have 65536"));
    assert_eq!([subscribe(1, 32, false), subscribe(1, 544, true)], [None, None]);

    venue.hub.lock().is_beside_trading = false;
    assert_eq!(subscribe(1, 544, false), None, "a feed without the trading API has no such limit");
}

proptest! {
    #[test]
    fn any_request_gets_exactly_one_response(at in 0..80usize, length in 0..4usize, noise in ".{0,6}") {
        let venue = Venue::live();
        let mut bytes = subscribe(BTC, &["matches", "heartbeat"]).into_bytes();
        let at = at.min(bytes.len());
        bytes.splice(at..bytes.len().min(at + length), noise.bytes());
        let mut client = venue.connect();
        venue.hub.lock().handle_request(client.id, Request::parse(&bytes), venue.now());
        prop_assert_eq!(client.read().len(), 1);
    }
}

/// With the partition in its top bits, JavaScript would read many consecutive trades under one id.
#[test]
fn a_trade_id_has_no_partition() {
    let mut venue = Venue::live();
    let order_reference = venue.add(b'S', 10_050, 2_000);
    let mut client = venue.connect();
    venue.request(&client, &subscribe(BTC, &["matches"]));
    client.read();
    let header = venue.header();
    let match_number = lockstep_record::MatchNumber((127 << 56) + 9);
    venue.send(&encode!(itch::OrderExecuted { header, order_reference, shares: 1_000, match_number }));
    venue.send(&encode!(itch::BrokenTrade { header, match_number }));
    let messages = client.read();
    assert_eq!(Vec::from_iter(messages.iter().map(|message| &message["trade_id"])), [&json!(9); 2]);
}

/// A contract's result reached only the operator's export: `/products` had no settlement price.
#[test]
fn a_product_has_its_settlement_price_fees_and_limits() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["status"]);
    venue.instruments[0].extended = itch::ExtendedTerms {
        funding: Some(lockstep_record::Funding { maker_fee: 0, taker_fee: 2_500, quote_fee_max: 3_000 }),
        settlement_price: Some(lockstep_record::Price(-525)),
        position_max: 9_000,
        order_notional_min: 150_000,
    };
    venue.list(0);
    venue.reference_data();
    venue.tick();
    let product = &client.read()[0]["products"][0];
    let fields = ["settlement_price", "maker_fee_rate", "taker_fee_rate", "position_max", "min_market_funds"];
    assert_eq!(fields.map(|name| text(&product[name])), ["-5.25", "0.000000", "0.002500", "9.000", "1.50000"]);
    assert_eq!(product["funded"], true);
    assert_eq!(product["quote_fee_max"], "0.003000");
}

#[test]
fn a_move_of_the_collar_is_sent_as_a_status() {
    let mut venue = Venue::live();
    let mut client = venue.subscriber(&["status"]);
    venue.instruments[0].collars = Some(itch::Collars {
        action: b'V',
        reference_price: Some(10_000),
        static_band: Some((9_500, 10_500)),
        dynamic_centre: Some(10_000),
        dynamic_width: 200,
        dynamic_ticks: 0,
    });
    venue.list(0);
    venue.reference_data();
    venue.tick();
    let expected = json!({
        "action": "auction", "reference_price": "100.00", "low": "95.00", "high": "105.00",
        "dynamic_rate": "0.0200", "dynamic_ticks": null,
    });
    assert_eq!(client.read()[0]["products"][0]["price_collar"], expected);
}
