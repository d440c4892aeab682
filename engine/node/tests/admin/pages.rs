//! Queries whose response continues at a cursor.

use crate::support::days::single_node;
use crate::support::login::log_in;
use lockstep_record::Price;
use lockstep_wire::ouch::AppendageBuffer;
use serde_json::{Value, json};

const FROM_THE_START: ([u8; 10], u64) = ([b' '; 10], 1);

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

/// A page continues after the last order of the previous page, even if that order has since been cancelled.
#[test]
fn order_pagination_survives_cancels() {
    let mut venue = single_node(|_| ());
    let mut alice = log_in(&mut venue, 0, "ALICE", FROM_THE_START);
    (1..=50).for_each(|number| alice.order(number, b'B'));
    venue.run("the orders", |_| alice.poll().ends_with(&[b'A'; 50]));
    let after = |page: &Value| json!({"show_orders": {"session": 1, "after": page["next"], "limit": 20}}).to_string();
    let first = venue.admin(0, &after(&Value::Null));
    assert_eq!(column(&first["orders"], "user_ref"), Value::from_iter(1..=20));

    [20, 21].into_iter().for_each(|number| alice.cancel(number));
    venue.run("the cancels", |_| alice.poll().ends_with(b"CC"));
    let second = venue.admin(0, &after(&first));
    assert_eq!(column(&second["orders"], "user_ref"), Value::from_iter(22..=41));
    let third = venue.admin(0, &after(&second));
    assert_eq!(column(&third["orders"], "user_ref"), Value::from_iter(42..=50));
    assert_eq!(third["next"], Value::Null);
}

#[test]
fn a_book_continues_from_any_price() {
    let mut venue = single_node(|_| ());
    let mut alice = log_in(&mut venue, 0, "ALICE", FROM_THE_START);
    let orders = [(b'B', 20), (b'B', 19), (b'B', 18), (b'B', 17), (b'S', 30), (b'S', 31)];
    for (number, (side, dollars)) in (1..).zip(orders) {
        alice.order_where(number, side, &AppendageBuffer::new(), |order| order.price = Price(dollars * 10_000));
    }
    venue.run("the orders", |_| alice.poll().ends_with(&[b'A'; 6]));
    // `u64::MAX / 2` in the instrument's units.
    let highest = "922337203685477.5807";
    for (bids_below, asks_above, expected) in [
        ("18.995", "30.5", json!([["18.0000", "17.0000"], ["31.0000"]])),
        ("0", highest, json!([[], []])),
        ("0.0001", highest, json!([[], []])),
        (highest, "0", json!([["20.0000", "19.0000", "18.0000"], ["30.0000", "31.0000"]])),
    ] {
        let query = json!({"symbol": "AAAA", "levels": 3, "bids_below": bids_below, "asks_above": asks_above});
        let book = venue.admin(0, &json!({"show_book": query}).to_string());
        assert_eq!(json!(["bids", "asks"].map(|side| column(&book[side], "price"))), expected, "{query}");
    }
}
