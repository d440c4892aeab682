//! Operations that are long only in an unusual state of the venue.

use super::calendar::{roll, settle};
use super::definitions::{RATES, apply};
use super::trading::{CALL_PHASE, cross_deep_book, list_unfunded, set_reference_price, start_auction};
use crate::pauses::case::{Case, Start, case};
use crate::pauses::definition::{define_instruments, instrument};
use crate::pauses::order::{BROKER, DEEP, MAKER, Order, QUANTITY, REFERENCE_PRICE, TAKER, symbol};
use crate::pauses::venue::{OPERATOR, Venue};
use anyhow::{Context, Result, ensure};
use lockstep_config::definition::InstrumentDefinition;
use lockstep_record::ouch::tif;
use lockstep_record::{InstrumentId, Price};
use lockstep_wire::ouch::outbound;
use serde_json::json;
use std::time::Duration;

pub const CASES: &[Case] = &[
    case("100 executions of a session with 4,096 protections", &[], execute_with_protections).atomic("visit"),
    case("uncross the deep book while it is cancelled", &[], |venue| {
        cross_deep_book(venue)?;
        venue.measure_items(venue.size.deep, |venue| {
            venue.admin(json!({"mass_cancel": {"session": MAKER}}))?;
            venue.wait(CALL_PHASE)
        })?;
        venue.expect_messages(outbound::Executed::TYPE, 0)
    })
    .atomic("order"),
    case("a pro-rata order while cancelled orders wait", &[], |venue| {
        venue.admin(r#"{"define_instrument": {"id": 1, "allocation": "pro-rata"}}"#)?;
        venue.enter(venue.size.deep, |_| Order::bid(0))?;
        let cancelled = venue.size.deep / 5;
        venue.enter(cancelled, |_| Order { session: TAKER, ..Order::bid(2) })?;
        venue.measure_items(venue.size.deep, |venue| {
            venue.admin(json!({"mass_cancel": {"session": TAKER}}))?;
            venue.enter(1, |_| Order { quantity: 10, ..Order::sell(1) })
        })?;
        define_instruments(venue, DEEP..=DEEP)?;
        venue.expect_messages(outbound::Canceled::TYPE, cancelled)?;
        venue.expect_messages(outbound::Executed::TYPE, 2)
    })
    .starting(Start::NoDeepBook)
    .atomic("order"),
    case("an uncrossing that cancels a deep book at its notional limit", &[], uncross_at_notional_limit)
        .starting(Start::NoDeepBook)
        .atomic("order"),
    case("a step of a price band through dust", &[], step_through_dust).starting(Start::NoDeepBook).atomic("order"),
    case("list in the locate of a contract that every firm held", &[], list_in_freed_locate)
        .starting(Start::NoDeepBook)
        .atomic("firm"),
];

fn execute_with_protections(venue: &mut Venue) -> Result<()> {
    const EXECUTIONS: u32 = 100;
    let groups = venue.machine().risk_bounds().protections_max.min(venue.size.sessions);
    for group in 1..=groups {
        let protection = json!({"session": MAKER, "group_id": group, "window_ns": 1_000_000, "executions_max": 1});
        venue.admin(json!({"set_protection": protection}))?;
    }
    venue.measure_items(EXECUTIONS * groups, |venue| venue.enter(1, |_| Order::sell(EXECUTIONS)))?;
    for group in 1..=groups {
        venue.admin(json!({"set_protection": {"session": MAKER, "group_id": group, "window_ns": 0}}))?;
    }
    venue.expect_messages(outbound::Executed::TYPE, 2 * EXECUTIONS)
}

/// A larger bid takes the auction's price above the limit of every sell.
fn uncross_at_notional_limit(venue: &mut Venue) -> Result<()> {
    let sells = venue.size.deep;
    apply(venue, RATES)?;
    start_auction(venue)?;
    venue.enter(1, |_| Order { quantity: 2 * sells * QUANTITY, ..Order::bid(0) })?;
    venue.enter(sells, |index| Order { quantity: QUANTITY, time_in_force: tif::GTC, ..Order::sell(index + 1) })?;
    venue.admin(json!({"set_limits": {"session": TAKER, "order_notional_max": "1"}}))?;
    venue.measure_items(sells, |venue| venue.wait(CALL_PHASE))?;
    venue.admin(json!({"set_limits": {"session": TAKER, "order_notional_max": "0"}}))?;
    venue.expect_messages(outbound::Canceled::TYPE, sells)
}

/// All bids are more than a step above the reference price, but worth too little to move it.
fn step_through_dust(venue: &mut Venue) -> Result<()> {
    venue.admin(json!({"define_instrument": {"id": DEEP, "reference_notional_min": "100000000"}}))?;
    set_reference_price(venue, "100000")?;
    let bid = |level| Order { price: Order::bid(level).price + REFERENCE_PRICE / 25, ..Order::bid(level) };
    venue.enter(venue.size.deep, bid)?;
    venue.measure_items(venue.size.deep, |venue| venue.wait(Duration::from_secs(8)))?;
    let collars = venue.machine().collars(InstrumentId(DEEP)).context("no collar")?;
    ensure!(collars.reference_price == Some(Price(REFERENCE_PRICE)), "the band has moved");
    define_instruments(venue, DEEP..=DEEP)
}

fn list_in_freed_locate(venue: &mut Venue) -> Result<()> {
    // An id above all locates gets the lowest free one. So does every later id.
    let id = 2 * u32::from(u16::MAX);
    roll(venue)?;
    venue.submit(&[InstrumentDefinition { id, symbol: symbol(id), ..instrument(json!({}))? }.record(OPERATOR)])?;
    let holders = venue.size.firms - BROKER;
    settle(venue, holders)?;
    let locate = |venue: &Venue, id| venue.machine().instrument(InstrumentId(id)).map(|view| view.locate);
    let freed = locate(venue, id + 1).context("no contract")?;
    roll(venue)?;
    venue.measure_during_slices(|venue| list_unfunded(venue).map(drop))?;
    venue.measurement.as_mut().context("nothing was measured")?.items = holders;
    ensure!(locate(venue, id + 2) == Some(freed), "the locate was not reused");
    Ok(())
}
