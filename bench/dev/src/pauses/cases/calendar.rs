//! Trading days, schedules, contracts, terms and logins.

use super::features::{define_rules, delete_named_rules, delete_rules, deploy_named_rules, swap_rules};
use super::trading::{RESUME_ALL, list_unfunded};
use crate::pauses::case::{Case, Start, case};
use crate::pauses::definition::instrument;
use crate::pauses::order::{BROKER, Order, firm_code, symbol};
use crate::pauses::venue::{OPERATOR, Venue};
use anyhow::{Context, Result, ensure};
use lockstep_config::definition::{InstrumentDefinition, record};
use lockstep_core::inspect::TradingState;
use lockstep_pipeline::timeline;
use lockstep_record::command::{Handover, Resume, SetDayTimes, SetSchedule, SettleInstrument};
use lockstep_record::{InstrumentId, PartTag, Timestamp};
use serde_json::json;
use std::ops::Range;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const DAY_NS: u64 = 86_400_000_000_000;
/// A time of a schedule that is not set.
const NEVER: u32 = u32::MAX;

pub const CASES: &[Case] = &[
    case("start and end a cancel-only window", &["start_cancel_only"], |venue| {
        venue.measure_items(venue.size.sessions, |venue| {
            venue.admin(r#"{"disable": {"venue": true, "duration_ms": 1000}}"#)?;
            venue.wait(SECOND)
        })?;
        ensure!(venue.machine().cancel_only_until().is_none(), "the window has not ended");
        Ok(())
    }),
    case("announce and cancel a close", &["handover", "CloseDayIn", "KeepDay"], |venue| {
        venue.measure(|venue| {
            venue.admin(r#"{"close_day_in": {"delay_ms": 60000}}"#)?;
            venue.admin(r#""keep_day""#)?;
            venue.submit_one(&Handover { closes_at: 0 })
        })
    }),
    case("schedule all instruments", &["set_schedule", "SetSchedule"], |venue| {
        venue.measure(|venue| {
            schedule_close(venue)?;
            venue.admin(r#"{"set_schedule": {"symbol": "I1", "none": true}}"#)
        })?;
        remove_schedules(venue)
    }),
    case("move the day's times, with all instruments scheduled", &["set_day_times"], |venue| {
        schedule_close(venue)?;
        let times = venue.machine().day().times;
        venue.measure_items(venue.size.instruments, |venue| venue.submit_one(&SetDayTimes { early_ms: 1, ..times }))?;
        venue.submit_one(&times)?;
        remove_schedules(venue)
    }),
    case("all instruments begin an auction at one time", &[], |venue| {
        measure_schedule(venue, 1, TradingState::ClosingAuction)
    }),
    case("an operator's record while all instruments begin an auction", &[], |venue| {
        schedule_close(venue)?;
        venue.measure_items(venue.size.instruments, |venue| {
            venue.agents.clock.advance(SECOND);
            venue.submit_one(&Handover { closes_at: 0 })
        })?;
        let last = venue.machine().instrument(InstrumentId(venue.size.instruments)).context("no instrument")?;
        ensure!(last.state == TradingState::ClosingAuction, "the state is {:?}", last.state);
        remove_schedules(venue)
    })
    .atomic("instrument"),
    case("all instruments publish an indication at one time", &[], |venue| {
        measure_schedule(venue, 2, TradingState::ClosingAuction)
    }),
    case("all instruments close at one time", &[], |venue| measure_schedule(venue, 3, TradingState::Closed))
        .atomic("instrument"),
    case("a new term", &[], |venue| venue.measure_items(venue.size.sessions, |venue| venue.begin_term(None))),
    case("all sessions log in at once", &["login"], |venue| reconnect(venue, Venue::log_in)),
    case("all sessions resume at once", &["resume"], |venue| reconnect(venue, resume)),
    case("roll the day", &["day_roll", "OpenDay"], |venue| venue.measure_items(venue.size.instruments, roll))
        .listing_drop_copy(),
    case("list an instrument directly after a roll", &[], |venue| {
        roll(venue)?;
        venue.measure_during_slices(|venue| list_unfunded(venue).map(drop))
    }),
    case("roll the day, with schedules and a rule", &[], |venue| roll_with_schedules(venue, 1_000))
        .atomic("instrument"),
    case("roll the day, with a rule and schedules that keep trading", &[], |venue| roll_with_schedules(venue, 0))
        .atomic("instrument"),
    case("roll the day, with four rules", &[], |venue| {
        deploy_named_rules(venue)?;
        venue.measure_items(venue.size.instruments, roll)?;
        delete_named_rules(venue)
    })
    .atomic("instrument"),
    case("5,000 contracts expire at one time", &[], |venue| {
        let ids = list_contracts(venue, venue.size.contracts())?;
        venue.measure_items(venue.size.contracts(), |venue| venue.wait(SECOND))?;
        ensure!(expired_contracts(venue) == Vec::from_iter(ids), "not all have expired");
        Ok(())
    }),
    case("roll the day, and delete 5,000 contracts", &[], |venue| {
        if expired_contracts(venue).is_empty() {
            list_contracts(venue, venue.size.contracts())?;
            venue.wait(SECOND)?;
        }
        let settle = |instrument| record(&SettleInstrument { price: 1, instrument, _reserved: 0 }, &[], OPERATOR);
        venue.submit(&Vec::from_iter(expired_contracts(venue).into_iter().map(settle)))?;
        venue.measure_items(venue.size.instruments + venue.size.contracts(), roll)?;
        ensure!(expired_contracts(venue).is_empty(), "not all were deleted");
        Ok(())
    })
    .listing_drop_copy(),
    case("settle a contract without positions", &[], |venue| settle(venue, 0)),
    case("open the day, with GTC orders", &["day_open", "ReopenDay"], |venue| {
        venue.admin(r#""close_day""#)?;
        venue.measure_items(venue.size.orders, |venue| venue.admin(r#""reopen_day""#))?;
        ensure!(venue.machine().open_order_count() == venue.size.orders, "orders were cancelled");
        Ok(())
    })
    .atomic("order"),
    case("a new timeline", &["start_timeline"], |venue| {
        let start = timeline::start(&*venue.agents.clock);
        venue.measure_items(venue.size.orders, |venue| venue.begin_term(Some(start)))?;
        ensure!(venue.machine().day().timeline == start.timeline, "the timeline has not begun");
        venue.admin(r#"{"enable": {"venue": true}}"#)
    })
    .atomic("order"),
    case("settle a contract that every firm holds", &["settle_instrument", "SettleInstrument"], |venue| {
        settle(venue, venue.size.firms - BROKER)
    })
    .starting(Start::NoDeepBook),
];

/// Waits for midnight, and rolls the day.
pub fn roll(venue: &mut Venue) -> Result<()> {
    let day = venue.machine().day();
    venue.wait(Duration::from_nanos(day.midnight + DAY_NS - venue.now_ns()))?;
    venue.admin(json!({"open_day": {"date": day.date + 1}}))
}

/// Measures a roll under a rule with `on day` statements. All instruments are closed from the roll until `trading_ms`.
fn roll_with_schedules(venue: &mut Venue, trading_ms: u32) -> Result<()> {
    define_rules(venue)?;
    swap_rules(venue, 1)?;
    set_schedules(venue, [trading_ms, NEVER, NEVER])?;
    venue.measure_items(venue.size.instruments, roll)?;
    delete_rules(venue)?;
    remove_schedules(venue)
}

/// Gives all instruments these times of day, in ms.
fn set_schedules(venue: &mut Venue, [trading_ms, closing_auction_ms, closed_ms]: [u32; 3]) -> Result<()> {
    let schedule = |instrument| SetSchedule {
        instrument,
        pre_open_ms: NEVER,
        opening_auction_ms: NEVER,
        trading_ms,
        closing_auction_ms,
        closed_ms,
        random_end_ms: 0,
        _reserved: 0,
    };
    venue.submit(&Vec::from_iter((1..=venue.size.instruments).map(|id| record(&schedule(id), &[], OPERATOR))))
}

/// Every closing auction begins in the first second from now, has an indication in the next, and ends in the third.
fn schedule_close(venue: &mut Venue) -> Result<()> {
    let now_ms = ((venue.now_ns() - venue.machine().day().midnight) / 1_000_000) as u32;
    set_schedules(venue, [0, now_ms + 900, now_ms + 2_500])
}

fn remove_schedules(venue: &mut Venue) -> Result<()> {
    set_schedules(venue, [NEVER; 3])?;
    venue.admin(RESUME_ALL)
}

/// Measures this second of [`schedule_close`], from 1.
fn measure_schedule(venue: &mut Venue, second: u32, expected: TradingState) -> Result<()> {
    schedule_close(venue)?;
    (1..second).try_for_each(|_| venue.wait(SECOND))?;
    venue.measure_items(venue.size.instruments, |venue| venue.wait(SECOND))?;
    let last = InstrumentId(venue.size.instruments);
    let state = venue.machine().instrument(last).context("no instrument")?.state;
    remove_schedules(venue)?;
    ensure!(state == expected, "the state is {state:?}");
    Ok(())
}

fn reconnect(venue: &mut Venue, connect: fn(&mut Venue, u32) -> Result<()>) -> Result<()> {
    venue.begin_term(None)?;
    let sessions = venue.size.sessions;
    venue.measure_items(sessions, |venue| (1..=sessions).try_for_each(|session| connect(venue, session)))?;
    ensure!((1..=sessions).all(|session| venue.session(session).connected), "not all are connected");
    Ok(())
}

fn resume(venue: &mut Venue, session: u32) -> Result<()> {
    let resume = Resume {
        connection: venue.agents.connections.open(session),
        requested_number: venue.session(session).next_outbound.0,
        peer_address: [0; 16],
        peer_port: 0,
        _reserved: [0; 6],
        token: session.into(),
    };
    venue.request(session, &resume, &[])
}

/// Lists contracts that expire in a second. Returns their ids.
fn list_contracts(venue: &mut Venue, count: u32) -> Result<Range<u32>> {
    let first = venue.machine().next_instrument_id().context("no instrument id")?.0;
    let mut template = instrument(json!({"price_decimals": 2, "quantity_decimals": 5}))?;
    template.expires_at = Some(Timestamp(venue.now_ns() + SECOND.as_nanos() as u64));
    let mut records = Vec::new();
    for id in first..first + count {
        records.push(InstrumentDefinition { id, symbol: symbol(id), ..template }.record(OPERATOR));
    }
    venue.submit(&records)?;
    Ok(first..first + count)
}

fn expired_contracts(venue: &Venue) -> Vec<u32> {
    venue.machine().instruments().filter(|view| view.retired).map(|view| view.instrument.0).collect()
}

/// Settles a contract that this many customers of the broker have bought.
pub fn settle(venue: &mut Venue, holders: u32) -> Result<()> {
    let instrument = list_contracts(venue, 1)?.start;
    let bid = |firm| Order { session: BROKER, instrument, ..Order::bid(0) }.with(PartTag::FIRM, &firm_code(firm));
    venue.enter(holders, |index| bid(BROKER + 1 + index))?;
    venue.enter(holders, |_| Order { instrument, ..Order::sell(1) })?;
    venue.wait(SECOND)?;
    let command = json!({"settle_instrument": {"symbol": format!("I{instrument}"), "price": "1"}});
    venue.measure_items(holders, |venue| venue.admin(command))
}
