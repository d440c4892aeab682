//! Clients' requests, auctions and trading states.

use crate::pauses::case::{Case, Start, case};
use crate::pauses::definition::{define_instruments, instrument, ordinary_order};
use crate::pauses::order::{DEEP, MAKER, MARKET_PRICE, Order, QUANTITY, REFERENCE_PRICE, TAKER, symbol};
use crate::pauses::venue::{OPERATOR, Venue};
use anyhow::{Context, Result, ensure};
use lockstep_config::definition::InstrumentDefinition;
use lockstep_core::COMMAND_RESULTS_MAX;
use lockstep_record::command::{AccountQuery, CancelOrder, DisableEntry, EnableEntry, ModifyOrder, ReplaceOrder};
use lockstep_record::ouch::{display, flag, price_type, side, tif};
use lockstep_record::{InstrumentId, PartTag, Price, SessionId};
use lockstep_wire::ouch::outbound;
use serde_json::json;
use std::time::Duration;

/// Orders that arrive together. They fill several batches of the default `journal.batch_records_max`.
pub const BURST_ORDERS: u32 = 3_600;
pub const CALL_PHASE: Duration = Duration::from_secs(2);

pub const CASES: &[Case] = &[
    case("a burst of 3,600 orders", &["enter_order"], |venue| {
        let size = venue.size;
        let count = BURST_ORDERS.min(size.deep);
        let order = |index| Order { time_in_force: tif::IOC, ..ordinary_order(size, index) };
        venue.measure_items(count, |venue| venue.enter(count, order))?;
        venue.expect_messages(outbound::Accepted::TYPE, count)
    }),
    case("disable and enable order entry", &["disable_entry", "enable_entry", "Disable", "Enable"], |venue| {
        venue.measure(switch_order_entry)
    }),
    case("restate the deep book and all balances", &["account_query"], |venue| {
        let before = venue.session(MAKER).next_outbound.0;
        let options = [(PartTag::OPEN_ORDERS, vec![flag::YES]), (PartTag::BALANCES, vec![flag::YES])];
        venue.measure(|venue| venue.request(MAKER, &AccountQuery { _reserved: 0 }, &options))?;
        let sent = venue.session(MAKER).next_outbound.0 - before;
        ensure!(sent > u64::from(venue.size.deep + venue.size.assets), "only {sent} messages were sent");
        Ok(())
    }),
    case("halt, close and resume all instruments", &["set_instrument_state", "Halt", "Close", "Resume"], |venue| {
        // Each record searches the stored idempotency keys.
        for _ in 0..COMMAND_RESULTS_MAX.min(venue.size.sessions as usize) {
            venue.admin(r#"{"enable": {"session": 2}}"#)?;
        }
        venue.measure_commands(&[r#"{"halt": {"all": true}}"#, r#"{"close": {"all": true}}"#, RESUME_ALL])
    }),
    case("a FOK order that the deep book cannot fill", &[], |venue| {
        let bids = venue.size.deep + 1;
        let order = |_| Order::sell(bids).with(PartTag::MIN_QUANTITY, &(bids * QUANTITY).to_le_bytes());
        venue.measure(|venue| venue.enter(1, order))?;
        venue.expect_messages(outbound::Executed::TYPE, 0)
    }),
    case("break the last trade", &["break_trade", "BreakTrade", "ShowTrade"], break_trade),
    case(
        "modify, replace and cancel an order",
        &["modify_order", "replace_order", "cancel_order", "operator_cancel", "CancelOrder"],
        |venue| {
            venue.measure(change_orders)?;
            venue.expect_messages(outbound::Canceled::TYPE, 2)
        },
    ),
    case("an order that reaches the work limit", &[], take_work_max).atomic("execution"),
    case("an order that reaches the work limit against pegged orders", &[], |venue| {
        venue.enter(1, |_| Order::bid(0))?;
        venue.enter(1, |_| Order { price: REFERENCE_PRICE + 100, time_in_force: tif::GTC, ..Order::sell(1) })?;
        let peg = |_| Order { price: REFERENCE_PRICE + 100, display: display::HIDDEN, ..Order::bid(0) };
        venue.enter(venue.size.deep, |index| peg(index).with(PartTag::PRICE_TYPE, &[price_type::MIDPOINT_PEG]))?;
        take_work_max(venue)
    })
    .starting(Start::NoDeepBook)
    .atomic("execution"),
    case("a small order against a deep pro-rata level", &[], |venue| {
        venue.admin(r#"{"define_instrument": {"id": 1, "allocation": "pro-rata"}}"#)?;
        venue.enter(venue.size.deep, |_| Order::bid(0))?;
        venue.measure(|venue| venue.enter(1, |_| Order { quantity: 10, ..Order::sell(1) }))?;
        define_instruments(venue, DEEP..=DEEP)?;
        venue.expect_messages(outbound::Executed::TYPE, 2)
    })
    .starting(Start::NoDeepBook),
    case("a cascade of stop orders", &[], |venue| {
        let stops = venue.size.deep / 2;
        venue.enter(stops + 2, Order::bid)?;
        venue.enter(1, |_| Order::sell(1))?;
        let trigger = Order::bid(1).price.to_le_bytes();
        let stop = |_| Order { price: MARKET_PRICE, time_in_force: tif::GTC, ..Order::sell(1) };
        venue.enter(stops, |index| stop(index).with(PartTag::STOP_PRICE, &trigger))?;
        venue.measure_items(work_max(venue), |venue| venue.enter(1, |_| Order::sell(1)))?;
        venue.expect_messages(outbound::Executed::TYPE, 2 * (stops + 1))
    })
    .starting(Start::NoDeepBook)
    .atomic("unit of work"),
    case("a step of every price band", &[], step_all_bands).starting(Start::NoDeepBook),
    case("an auction of a deep book of iceberg orders", &["SetState"], |venue| {
        let displayed = (QUANTITY / 2).to_le_bytes();
        venue.enter(venue.size.deep, |level| Order::bid(level).with(PartTag::MAX_FLOOR, &displayed))?;
        venue.measure_items(venue.size.deep, |venue| {
            venue.admin(r#"{"set_state": {"symbol": "I1", "state": "volatility_auction"}}"#)?;
            venue.admin(r#"{"resume": {"symbol": "I1"}}"#)
        })
    })
    .starting(Start::NoDeepBook)
    .atomic("iceberg order"),
    case("start an auction of the deep book", &["start_auction", "StartAuction"], |venue| {
        venue.measure(start_auction)?;
        venue.wait(CALL_PHASE)
    }),
    case("an indication of the crossed deep book", &[], |venue| {
        cross_deep_book(venue)?;
        venue.measure(|venue| venue.wait(CALL_PHASE / 2))?;
        abandon_auction(venue)
    }),
    case("show instrument, with the crossed deep book", &[], |venue| {
        cross_deep_book(venue)?;
        venue.measure(|venue| venue.admin(r#"{"show_instrument": {"symbol": "I1"}}"#))?;
        abandon_auction(venue)
    }),
    case("an indication of a crossed deep book with wide gaps", &[], indicate_sparse_book)
        .starting(Start::NoDeepBook)
        .atomic("crossed level"),
    case("uncross the deep book", &[], |venue| {
        cross_deep_book(venue)?;
        venue.measure_items(venue.size.deep, |venue| venue.wait(CALL_PHASE))?;
        set_reference_price(venue, "100000")?;
        venue.expect_messages(outbound::Executed::TYPE, 2 * venue.size.deep)
    })
    .atomic("execution"),
    case("a reference price that passes the deep book", &["set_reference_price", "SetReferencePrice"], |venue| {
        venue.measure_items(venue.size.deep, |venue| set_reference_price(venue, "50000"))?;
        set_reference_price(venue, "100000")?;
        venue.expect_messages(outbound::Canceled::TYPE, venue.size.deep)
    })
    .atomic("order"),
];

pub const RESUME_ALL: &str = r#"{"resume": {"all": true}}"#;

fn work_max(venue: &Venue) -> u32 {
    venue.machine().features().work_max.min(venue.size.deep)
}

fn take_work_max(venue: &mut Venue) -> Result<()> {
    let executions = work_max(venue);
    venue.measure_items(executions, |venue| venue.enter(1, |_| Order::sell(executions)))?;
    venue.expect_messages(outbound::Executed::TYPE, 2 * executions)
}

fn switch_order_entry(venue: &mut Venue) -> Result<()> {
    let disable = DisableEntry { user_ref_num: venue.next_number(), firm: [b' '; 4] };
    venue.request(MAKER, &disable, &[])?;
    let enable = EnableEntry { user_ref_num: venue.next_number(), firm: [b' '; 4] };
    venue.request(MAKER, &enable, &[])?;
    for scope in [json!({"session": MAKER}), json!({"firm": MAKER}), json!({"venue": true})] {
        venue.admin(json!({"disable": scope}))?;
        venue.admin(json!({"enable": scope}))?;
    }
    Ok(())
}

fn change_orders(venue: &mut Venue) -> Result<()> {
    let first = venue.machine().open_orders(SessionId(MAKER)).next().context("no order")?.user_ref.number;
    let modify = ModifyOrder { user_ref_num: first, quantity: QUANTITY / 2, side: side::BUY, _reserved: [0; 7] };
    venue.request(MAKER, &modify, &[])?;
    let replace = ReplaceOrder {
        price: Order::bid(venue.size.deep).price,
        original_user_ref_num: first,
        user_ref_num: venue.next_number(),
        quantity: QUANTITY,
        time_in_force: tif::GTC,
        display: display::VISIBLE,
        intermarket_sweep: flag::NO,
        client_order_id: [b' '; 14],
        _reserved: [0; 3],
    };
    venue.request(MAKER, &replace, &[])?;
    venue.request(MAKER, &CancelOrder { user_ref_num: replace.user_ref_num, quantity: 0 }, &[])?;
    venue.admin(json!({"cancel_order": {"session": MAKER, "user_ref": first + 1}}))
}

/// Funded trades cannot be broken, so this lists two other instruments. One fills the ring of trades, in which the
/// break then finds no earlier price of the other.
fn break_trade(venue: &mut Venue) -> Result<()> {
    for trades in [venue.size.deep, 1] {
        let id = list_unfunded(venue)?;
        venue.enter(1, |_| Order { instrument: id, quantity: trades * QUANTITY, ..Order::bid(0) })?;
        venue.enter(trades, |_| Order { instrument: id, ..Order::sell(1) })?;
    }
    let last = venue.machine().breakable_trades().max().context("no trade")?.0.to_string();
    venue.measure(|venue| {
        venue.admin(json!({"show_trade": {"match_number": last}}))?;
        venue.admin(json!({"break_trade": {"match_number": last, "reason": "S"}}))
    })
}

/// Returns the id of the new instrument.
pub fn list_unfunded(venue: &mut Venue) -> Result<u32> {
    let id = venue.machine().next_instrument_id().context("no instrument id")?.0;
    let template = instrument(json!({"price_decimals": 2, "quantity_decimals": 5}))?;
    venue.submit(&[InstrumentDefinition { id, symbol: symbol(id), ..template }.record(OPERATOR)])?;
    Ok(id)
}

/// The market rises by more than a step in every instrument. Each takes its step at a random time.
fn step_all_bands(venue: &mut Venue) -> Result<()> {
    let price = REFERENCE_PRICE + REFERENCE_PRICE / 80;
    let bid = |index| Order { instrument: index + 1, price, quantity: 10 * QUANTITY, ..Order::bid(0) };
    venue.enter(venue.size.instruments, bid)?;
    venue.measure(|venue| (0..800).try_for_each(|_| venue.wait(Duration::from_millis(10))))?;
    let collars = venue.machine().collars(InstrumentId(DEEP)).context("no collar")?;
    ensure!(collars.reference_price > Some(Price(REFERENCE_PRICE)), "the band has not moved");
    set_reference_price(venue, "100000")
}

pub fn set_reference_price(venue: &mut Venue, price: &str) -> Result<()> {
    venue.admin(json!({"set_reference_price": {"symbol": "I1", "price": price}}))
}

pub fn start_auction(venue: &mut Venue) -> Result<()> {
    let duration_ms = CALL_PHASE.as_millis() as u64;
    let auction = json!({"symbol": "I1", "auction": "closing", "duration_ms": duration_ms, "next_state": "trading"});
    venue.admin(json!({"start_auction": auction}))
}

pub fn cross_deep_book(venue: &mut Venue) -> Result<()> {
    start_auction(venue)?;
    let bids = venue.size.deep;
    venue.enter(1, |_| Order { price: MARKET_PRICE, time_in_force: tif::DAY, ..Order::sell(bids) })
}

/// No two levels share a leaf of the price ladder. So many of them fit only into an instrument without a price band.
fn indicate_sparse_book(venue: &mut Venue) -> Result<()> {
    let instrument = list_unfunded(venue)?;
    let bids = venue.size.deep;
    let symbol = format!("I{instrument}");
    venue.enter(bids, |level| Order { instrument, ..Order::bid(16 * level) })?;
    venue.admin(json!({"set_state": {"symbol": symbol, "state": "volatility_auction"}}))?;
    venue.enter(1, |_| Order { instrument, price: MARKET_PRICE, time_in_force: tif::DAY, ..Order::sell(bids) })?;
    venue.measure_items(bids, |venue| venue.admin(json!({"show_instrument": {"symbol": symbol}})))?;
    let open = [MAKER, TAKER].map(|id| venue.session(id).open_orders);
    ensure!(open == [bids, 1], "the book was not crossed: its sides have {open:?} orders");
    venue.admin(json!({"mass_cancel": {"symbol": symbol}}))?;
    venue.settle()?;
    venue.admin(json!({"resume": {"symbol": symbol}}))
}

/// Ends the auction without a trade, so that the next case can use the deep book.
fn abandon_auction(venue: &mut Venue) -> Result<()> {
    venue.admin(json!({"mass_cancel": {"session": TAKER}}))?;
    venue.wait(CALL_PHASE)
}
