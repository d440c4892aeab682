//! A session against a scripted venue. `tools/checks/interop/trading.py` tests the whole API with ccxt.

use super::history::CLIENT_IDS_MAX;
use super::http::lists::Filter;
use super::products::{LastTrade, Prices};
use super::rows::Status;
use super::script::{MARKER, Script, convert, request, scale};
use super::session::Phase;
use super::store::Statuses;
use lockstep_record::{Price, Quantity};
use lockstep_server_common::translator::wire_client_id;
use lockstep_wire::ouch::outbound::{Rejected, SelfMatchCanceled};
use lockstep_wire::ouch::{AppendageBuffer, OptionTag};
use serde_json::{Value, json};
use std::assert_matches;

#[test]
fn an_order_is_taken_exactly_or_refused_with_its_field() {
    let entry = convert(&json!({"price": "100.050", "size": "0.0001"})).unwrap();
    assert_eq!((entry.instructions.price, entry.quantity), (Some(10_005), Quantity(10)));
    let entry = convert(&json!({"price": 100.05, "size": "1.0e-04", "stp": "co"})).unwrap();
    assert_eq!(
        (entry.instructions.price, entry.quantity, entry.instructions.self_trade),
        (Some(10_005), Quantity(10), Some(b'O'))
    );
    for (changes, reason) in [
        (json!({"price": "100.01"}), "price 100.01 must be a multiple of the tick size 0.05"),
        (json!({"price": "100.051"}), "price 100.051 must be"),
        (json!({"price": "-1"}), "price -1 must be"),
        (json!({"price": 100.051}), "price 100.051 must be"),
        (json!({"price": true}), "is not a decimal"),
        (json!({"price": "1e99"}), "is not a decimal"),
        (json!({"size": "0.00011"}), "size 0.00011 must be a multiple of the lot size"),
        (json!({"size": "0"}), "size 0 must be"),
        (json!({"size": "42949.6730"}), "size 42949.6730 must be"),
        (json!({"price": null}), "`price` is required"),
        (json!({"type": "market"}), "`price` is required with type limit, and allowed with no other"),
        (json!({"funds": "5"}), "`funds` is only for a market order"),
        (json!({"post_only": true, "time_in_force": "IOC"}), "post-only"),
        (json!({"stop": "loss", "stop_price": "90"}), "entry for a buy"),
        (json!({"client_oid": ""}), "1 to 64 bytes"),
        (json!({"stp": "xx"}), "dc, co, cn or cb"),
        (json!({"max_floor": "1"}), "unknown field `max_floor`"),
    ] {
        let why = convert(&changes).unwrap_err();
        assert!(why.contains(reason), "{changes}: {why}");
    }
}

#[test]
fn a_retry_sends_nothing_whether_its_order_is_in_flight_live_or_done() {
    let mut script = Script::new();
    assert_eq!(script.enter("a"), (None, true));
    assert_eq!(script.enter("a"), (None, false));
    script.accept(1, "a");
    assert_eq!(script.enter("a"), (Some(101), false));
    script.execute(1, 100_000);
    assert_eq!(script.enter("a"), (Some(101), false));
    assert_eq!(script.enter("b"), (None, true));
}

#[test]
fn after_a_lost_connection_a_retry_is_sent_only_if_the_stream_lacks_its_order() {
    let long = "0b1f6a52-7c1e-4a0f-9d55-6f1d2c3b4a59";
    let mut script = Script::new();
    script.enter(long);
    script.enter("lost");
    script.session.handle_disconnect();
    script.log_in(2);
    script.accept(1, long);
    script.execute(1, 100_000);
    script.restate_nothing(2);
    assert_eq!(script.enter(long), (Some(101), false));
    assert_eq!(script.enter("lost"), (None, true));
}

/// Regression: it took orders before it had read those of an instance that had logged in just before it.
#[test]
fn another_instances_restatement_does_not_complete_the_history() {
    let mut script = Script::new();
    script.session.handle_disconnect();
    script.log_in(0);
    script.answer_query(OptionTag::USER_REF_IDX, MARKER + 1, 1);
    for mark in *b"BE" {
        script.answer_query(OptionTag::OPEN_ORDERS, mark, 1);
    }
    assert_ne!(script.session.phase, Phase::Ready);
    script.accept(1, "a");
    script.restate_nothing(2);
    assert_eq!(script.enter("a"), (Some(101), false));
}

#[test]
fn a_rejected_order_may_be_sent_again() {
    let mut script = Script::new();
    script.enter("a");
    let rejected = Rejected { timestamp: 0, user_ref_num: 1, reason: 1, client_order_id: wire_client_id("a") };
    script.receive(|bytes| rejected.encode(AppendageBuffer::new().appendage(), bytes));
    assert_eq!(script.enter("a"), (None, true));
}

#[test]
fn an_order_sums_its_fills_and_states_no_outcome_if_its_end_is_missing() {
    let mut script = Script::new();
    script.accept(1, "a");
    script.accept(2, "b");
    script.execute(1, 40_000);
    script.cancel(1, 60_000);
    let order = script.order(101);
    assert_eq!([&order["done_reason"], &order["filled_size"]], ["canceled", "0.40000"]);
    assert_eq!(order["executed_value"].as_str().unwrap().parse(), Ok(36.0));

    script.session.handle_disconnect();
    script.log_in(0);
    script.restate_nothing(3);
    assert_matches!(script.session.history.get(102).unwrap().status, Status::EndedInGap(_));
    assert_eq!(script.order(102), Value::Null);
}

/// Regression: after a decrement, an order kept its size. It seemed to have more open than it had, and ended as
/// `canceled` when the rest was filled.
#[test]
fn a_partial_cancel_lowers_the_size_and_a_retry_has_the_original_one() {
    let decrement = |script: &mut Script| {
        let message = SelfMatchCanceled {
            timestamp: 0,
            user_ref_num: 1,
            decrement: 30_000,
            reason: b'Q',
            quantity_prevented: 30_000,
            price: Price(10_000),
            liquidity: b'A',
            strategy: b'D',
        };
        script.receive(|bytes| message.encode(AppendageBuffer::new().appendage(), bytes));
    };
    for (executed, reason) in [(30_000, "filled"), (0, "canceled")] {
        let mut script = Script::new();
        script.accept(1, "a");
        script.execute(1, 20_000);
        decrement(&mut script);
        assert_eq!(script.order(101)["size"], "0.70000");
        script.cancel(1, 20_000);
        if executed == 0 {
            decrement(&mut script);
        } else {
            script.execute(1, executed);
        }
        let order = script.order(101);
        assert_eq!([&order["size"], &order["done_reason"]], ["0.50000", reason]);
        let order = script.session.history.get(101).unwrap();
        assert_eq!(
            ["1", "0.5"].map(|size| request(&json!({"size": size})).unwrap().repeats(order, scale())),
            [true, false]
        );
    }
}

#[test]
fn a_restatement_undoes_a_partial_cancel_that_was_lost() {
    let mut script = Script::new();
    script.accept(1, "1");
    script.cancel(1, 20_000);
    script.return_after_trim(false, Some(0));
    script.log_in(0);
    script.restate(2, &[(1, 101, 10)]);
    assert_eq!(script.order(101)["size"], "1.00000");
}

/// Regression: after a restart of the API, the fills of an order that was older than the venue's streams were missing.
#[test]
fn open_orders_are_restated_after_each_roll_until_the_venue_agrees() {
    let mut script = Script::new();
    let asks = |script: &mut Script| {
        script.session.handle_tick();
        !std::mem::take(&mut script.session.output).is_empty()
    };
    script.accept(1, "a");
    assert!(!asks(&mut script));
    script.roll();
    assert!(asks(&mut script) && asks(&mut script));
    script.restate_nothing(2);
    assert!(!asks(&mut script));
}

#[test]
fn the_window_for_retries_is_bounded_and_has_every_live_order() {
    let mut script = Script::new();
    script.accept(1, "live");
    let last = CLIENT_IDS_MAX as u32 + 10;
    for number in 2..=last {
        script.accept(number, &number.to_string());
        script.execute(number, 100_000);
    }
    assert_eq!(script.enter("live"), (Some(101), false));
    let oldest = last + 1 - CLIENT_IDS_MAX as u32;
    assert_eq!(script.enter(&oldest.to_string()), (Some(100 + u64::from(oldest)), false));
    assert_eq!(script.enter("2"), (None, true));
}

/// Regression: only side, price and size were compared, and a sell by funds returned an earlier buy.
#[test]
fn a_retry_has_every_term_of_its_order() {
    let market = |more: Value| {
        let mut order = json!({"type": "market", "price": null});
        order.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        order
    };
    let requests = [
        json!({}),
        json!({"side": "sell"}),
        json!({"price": "101"}),
        json!({"size": "2"}),
        json!({"stop_price": "110"}),
        json!({"stop_price": "120"}),
        json!({"time_in_force": "IOC"}),
        json!({"time_in_force": "FOK"}),
        json!({"post_only": true}),
        json!({"stp": "dc"}),
        json!({"stp": "cb"}),
        market(json!({})),
        market(json!({"funds": "10"})),
        market(json!({"funds": "10", "size": null})),
        market(json!({"funds": "500", "size": null})),
        market(json!({"side": "sell"})),
        market(json!({"side": "sell", "funds": "10", "size": null})),
        market(json!({"side": "sell", "funds": "500", "size": null})),
    ];
    for first in &requests {
        let mut script = Script::new();
        script.session.enter(&convert(first).unwrap(), Some("a"));
        script.accept(1, "a");
        let order = script.session.history.get(101).unwrap();
        for second in &requests {
            assert_eq!(request(second).unwrap().repeats(order, scale()), first == second, "{first}, then {second}");
        }
    }
    // An order that another process has entered, and the same terms in other words.
    let mut script = Script::new();
    script.accept(1, "a");
    let repeats = |changes| request(changes).unwrap().repeats(script.session.history.get(101).unwrap(), scale());
    let reworded = json!({"price": 100.0, "size": "1.000", "time_in_force": "GTC", "post_only": false});
    assert!(repeats(&reworded));
    assert!(!requests[1..].iter().any(repeats));
}

/// Regression: a sell that was to take a profit above the market was taken for a stop-loss, and sold at once.
#[test]
fn a_stop_is_refused_if_and_only_if_it_is_reached() {
    let accepted = |side: &str, prices| {
        ["99.95", "100", "100.05"]
            .map(|stop| convert(&json!({"side": side, "stop_price": stop})).unwrap().check_stop(prices).is_ok())
    };
    let traded = Prices {
        best_bid: Some(5),
        best_ask: Some(20_000),
        last_trade: Some(LastTrade { id: 1, price: 10_000 }),
        last_close: Some(10_000),
    };
    assert_eq!(accepted("sell", traded), [true, false, false]);
    assert_eq!(accepted("buy", traded), [false, false, true]);
    assert_eq!(accepted("sell", Prices { best_bid: Some(10_000), ..Prices::default() }), [true, false, false]);
    assert_eq!(accepted("buy", Prices { best_ask: Some(10_000), ..Prices::default() }), [false, false, true]);
    // A promotion is a gap in the market data.
    assert_eq!(accepted("sell", Prices { best_bid: Some(15_000), last_trade: None, ..traded }), [true, false, false]);
    assert_eq!(accepted("sell", Prices::default()), [true; 3]);
    let stop = convert(&json!({"side": "sell", "stop_price": "120"})).unwrap();
    for (best_bid, verdict) in [(15_000, "may be already reached"), (11_000, "is already reached")] {
        let refusal = stop.check_stop(Prices { best_bid: Some(best_bid), last_trade: None, ..traded }).unwrap_err();
        assert!(refusal.1.contains(verdict), "{}", refusal.1);
    }
}

#[test]
fn a_connection_is_left_only_after_its_orders_have_their_responses() {
    let mut script = Script::new();
    script.enter("a");
    script.session.leave();
    script.accept(1, "a");
    assert_eq!(script.session.phase, Phase::Leaving);
    assert!(script.session.history.get(101).unwrap().requested.is_some());
    script.answer_query(OptionTag::USER_REF_IDX, 0, 2);
    assert_eq!(script.session.phase, Phase::Down);
}

#[test]
fn a_list_ignores_only_the_parameters_that_coinbase_does_not_define() {
    let parse = |query: &str| {
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap());
        Filter::parse(&Vec::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))))
    };
    for (query, statuses) in [
        ("no-cache=1&after=", Some(Statuses::Open)),
        ("status=open&status=pending&status=active", Some(Statuses::Open)),
        ("status=open&status=done", Some(Statuses::All)),
        ("status=rejected&status=done", Some(Statuses::Done)),
        ("status=rejected", None),
    ] {
        assert_eq!(parse(query).unwrap().statuses, statuses, "{query}");
    }
    let page = parse("start_date=1.0&end_date=1970-01-01T00:00:02.123Z&limit=5000").unwrap().page;
    assert_eq!((page.times_ns, page.limit), (1_000_000_000..=2_123_999_999, 1_000));
    for query in ["sorting=asc", "sortedBy=price", "limit=0", "after=x", "status=x", "end_date=x"] {
        assert!(parse(query).unwrap_err().1.starts_with(query.split('=').next().unwrap()));
    }
}
