//! Bugs that users have reported against other venues' feeds and their clients.

use crate::harness::{BTC, SESSION, Venue, instrument, subscribe};
use lockstep_web::Limits;
use std::collections::BTreeMap;

/// <https://github.com/bitfinexcom/api_docs/issues/9>: an order that traded at once first appeared in the book.
#[test]
fn an_aggressor_never_shows_as_a_crossed_book() {
    let mut venue = Venue::live();
    let bid = venue.add(b'B', 100, 5);
    let mut client = venue.subscriber(&["level2"]);
    // A sell of 8 at 0.99 takes the bid and rests below it. Both changes share an update.
    venue.execute(bid, 5);
    let ask = venue.add(b'S', 99, 3);
    venue.tick();
    let changes = client.read()[0]["changes"].to_string();
    assert_eq!(changes, r#"[["buy","1.00","0.000"],["sell","0.99","0.003"]]"#);
    venue.execute(ask, 3);
    venue.add(b'B', 101, 1);
    venue.tick();
    let changes = client.read()[0]["changes"].to_string();
    assert_eq!(changes, r#"[["sell","0.99","0.000"],["buy","1.01","0.001"]]"#);
}

/// <https://github.com/Kucoin/kucoin-api-docs/issues/44>: the server dropped messages for a slow reader, and continued.
#[test]
fn a_slow_reader_never_gets_a_silent_gap() {
    let limits = Limits { backlog_bytes_max: 10_000, ..Limits::default() };
    let mut venue = Venue::live_with(limits, vec![instrument(1, BTC)]);
    let mut slow = venue.subscriber(&["matches"]);
    let mut fast = venue.subscriber(&["matches"]);
    for count in 1..=300 {
        venue.trade_hidden(100, 1);
        fast.read();
        if count == 20 || count > 200 {
            slow.read();
        }
    }
    assert_eq!((fast.view.match_count, fast.close), (300, None));
    assert_eq!(slow.view.match_count, 20);
    let (code, reason) = slow.close.unwrap();
    assert!(code == 1008 && reason.starts_with("slow consumer"), "{reason}");
}

/// <https://github.com/bmoscon/cryptofeed/issues/1016>: updates between the snapshot and the stream were lost.
#[test]
fn joining_under_load_leaves_no_hole() {
    let mut venue = Venue::live();
    let mut clients = Vec::new();
    let mut orders = Vec::new();
    let mut sizes = BTreeMap::new();
    for step in 0..600usize {
        if step % 3 == 2 {
            let (order, price) = orders.swap_remove(step * 31 % orders.len());
            venue.delete(order);
            *sizes.entry(price).or_insert(0) -= 1;
        } else {
            let price = 10 + (step * 7 % 89) as i32;
            orders.push((venue.add(b'B', price * 100, 1_000), price));
            *sizes.entry(price).or_insert(0) += 1;
        }
        if step % 13 == 0 {
            clients.push(venue.connect());
            venue.request(clients.last().unwrap(), &subscribe(BTC, &["level2"]));
        }
        // Joins, flushes and snapshots fall at all distances from each other.
        venue.advance(step as u64 % 5 * 1_500_000);
    }
    venue.tick();
    sizes.retain(|_, size| *size > 0);
    let expected: Vec<_> = sizes.iter().map(|(price, size)| format!("buy {price}.00 {size}.000")).collect();
    for client in &mut clients {
        client.read();
        assert_eq!(client.view.book(), expected);
    }
}

/// <https://github.com/ccxt/ccxt/issues/29210>: levels from before a reconnect stayed in the book.
#[test]
fn no_old_level_survives_a_reconnect() {
    let mut venue = Venue::live();
    venue.add(b'B', 100, 1);
    let mut client = venue.subscriber(&["level2"]);
    venue.add(b'S', 300, 1);
    venue.join(SESSION, 9_000, &[(b'B', 200, 2)]);
    venue.add(b'S', 400, 4);
    venue.tick();
    client.read();
    assert_eq!(client.view.book(), ["buy 2.00 0.002", "sell 4.00 0.004"]);
}

/// <https://github.com/coinbase/coinbase-pro-trading-toolkit/issues/195>: "100.5" and "100.50000000" were two levels.
#[test]
fn snapshot_and_update_spell_a_price_alike() {
    let mut venue = Venue::live();
    let orders = [10_000, 10_050, 0, -10].map(|price| venue.add(b'B', price, 1_000));
    let mut client = venue.subscriber(&["level2"]);
    assert_eq!(client.view.book(), ["buy -0.10 1.000", "buy 0.00 1.000", "buy 100.00 1.000", "buy 100.50 1.000"]);
    orders.into_iter().for_each(|order| venue.delete(order));
    venue.tick();
    assert_eq!(client.read_types(), ["l2update"]);
    assert!(client.view.levels.is_empty());
}

/// <https://github.com/bitfinexcom/bitfinex-api-node/issues/328>: 0.00000017 arrived as 1.7e-7.
#[test]
fn a_small_price_never_gets_an_exponent() {
    let mut shib = instrument(1, "SHIB-USD");
    shib.price_decimals = 8;
    shib.quantity_exponent = 3;
    let mut venue = Venue::live_with(Limits::default(), vec![shib]);
    let mut client = venue.subscriber(&["level2", "matches", "ticker"]);
    let order = venue.add(b'B', 17, 2_000_000_000);
    venue.execute(order, 1);
    venue.tick();
    let [trade, _, ticker] = &client.read()[..] else { panic!("a match, an update and a ticker") };
    assert_eq!([&trade["price"], &ticker["low_24h"]], ["0.00000017"; 2]);
    assert_eq!(client.view.book(), ["buy 0.00000017 1999999999000"]);
}

/// A level that came and went between two updates was sent with size 0, on which cryptofeed reconnects.
#[test]
fn a_level_that_was_never_sent_is_not_removed() {
    let mut venue = Venue::live();
    let known = venue.add(b'B', 100, 1);
    let mut client = venue.subscriber(&["level2"]);
    let order = venue.add(b'B', 200, 1);
    let order = venue.replace(order, 300, 1);
    venue.delete(order);
    venue.tick();
    assert!(client.read().is_empty());

    // A replace at the same price empties the level for a moment, but the subscriber has it.
    let known = venue.replace(known, 100, 2);
    venue.delete(known);
    venue.tick();
    assert_eq!(client.read()[0]["changes"].to_string(), r#"[["buy","1.00","0.000"]]"#);
}
