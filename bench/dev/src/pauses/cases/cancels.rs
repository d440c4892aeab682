//! Whatever cancels many orders.

use super::calendar::roll;
use super::trading::{BURST_ORDERS, list_unfunded};
use crate::pauses::case::{Case, Start, case};
use crate::pauses::definition::ordinary_order;
use crate::pauses::order::{BROKER, MAKER, Order, firm_code};
use crate::pauses::venue::{GRACE, Venue};
use anyhow::Result;
use lockstep_pipeline::sequencer::MASS_CANCELS_MAX;
use lockstep_record::PartTag;
use lockstep_record::command::{Disconnect, DisconnectReason, Logout, MassCancel};
use lockstep_record::ouch::{cross, tif};
use lockstep_wire::ouch::outbound;
use serde_json::json;
use std::time::Duration;

pub const CASES: &[Case] = &[
    case("operator's mass cancels that match nothing", &[], |venue| {
        venue.measure_commands(&[
            r#"{"mass_cancel": {"side": "S"}}"#,
            r#"{"mass_cancel": {"group_id": 7}}"#,
            r#"{"mass_cancel": {"firm": 2}}"#,
            r#"{"mass_cancel": {"firm": 2, "symbol": "I1"}}"#,
            r#"{"mass_cancel": {"session": 1, "symbol": "I2"}}"#,
        ])?;
        venue.expect_messages(outbound::Canceled::TYPE, 0)
    }),
    case("kill a firm without orders", &[], |venue| {
        venue.measure_commands(&[r#"{"kill": {"firm": 2}}"#, r#"{"enable": {"firm": 2}}"#])
    }),
    case("mass cancel of the deep book", &["mass_cancel"], |venue| {
        cancel_deep_book(venue, |venue| mass_cancel(venue, MAKER))
    }),
    case("256 orders during a mass cancel", &[], |venue| trade_during_sweep(venue, 256)),
    case("a burst of 3,600 orders during a mass cancel", &[], |venue| trade_during_sweep(venue, BURST_ORDERS)),
    case("logout with the deep book", &["logout"], |venue| {
        cancel_deep_book(venue, |venue| venue.request(MAKER, &Logout { connection: MAKER.into() }, &[]))
    }),
    case("operator's disconnect with the deep book", &["operator_disconnect", "DisconnectSession"], |venue| {
        cancel_deep_book(venue, |venue| venue.admin(r#"{"disconnect_session": {"session": 1}}"#))
    }),
    case("operator's mass cancel of the deep book", &["operator_mass_cancel", "MassCancel"], |venue| {
        cancel_deep_book(venue, |venue| venue.admin(r#"{"mass_cancel": {"symbol": "I1"}}"#))
    }),
    case("kill and enable the deep book's firm", &[], |venue| {
        venue.measure_commands(&[r#"{"kill": {"firm": 1}}"#, r#"{"enable": {"firm": 1}}"#])?;
        venue.expect_messages(outbound::Canceled::TYPE, venue.size.deep)
    }),
    case("an order that reaches the killed deep book", &[], |venue| {
        let bids = venue.size.deep;
        venue.measure_items(venue.machine().features().work_max, |venue| {
            venue.admin(r#"{"kill": {"session": 1}}"#)?;
            venue.enter(1, |_| Order::sell(bids))
        })?;
        venue.admin(r#"{"enable": {"session": 1}}"#)?;
        venue.expect_messages(outbound::Canceled::TYPE, bids + 1)
    })
    .atomic("order"),
    case(
        "a protection of the deep book trips",
        &["set_protection", "SetProtection", "reset_protection", "ResetProtection"],
        |venue| {
            cancel_deep_book(venue, |venue| {
                venue.admin(r#"{"set_protection": {"session": 1, "window_ns": 1000000000, "executions_max": 1}}"#)?;
                venue.enter(1, |_| Order { quantity: 10, ..Order::sell(1) })?;
                venue.admin(r#"{"reset_protection": {"session": 1}}"#)?;
                venue.admin(r#"{"set_protection": {"session": 1, "window_ns": 0}}"#)
            })
        },
    ),
    case("kill a broker's customer, and the broker", &[], |venue| {
        let firms = venue.size.firms;
        let bid = |level| Order { session: BROKER, ..Order::bid(level) };
        venue.enter(venue.size.deep, |level| bid(level).with(PartTag::FIRM, &firm_code(1 + level % firms)))?;
        cancel_deep_book(venue, |venue| {
            for scope in [json!({"firm": firms}), json!({"session": BROKER})] {
                venue.admin(json!({"kill": scope}))?;
                venue.admin(json!({"enable": scope}))?;
            }
            Ok(())
        })
    })
    .starting(Start::NoDeepBook),
    case("a deep book expires at one time", &[], |venue| {
        let expiry = (venue.now_ns() + 1_000_000_000).to_le_bytes();
        let bid =
            |level| Order { time_in_force: tif::GTD, ..Order::bid(level) }.with(PartTag::EXPIRE_DATE_TIME, &expiry);
        venue.enter(venue.size.deep, bid)?;
        cancel_deep_book(venue, |venue| venue.wait(Duration::from_secs(1)))
    })
    .starting(Start::NoDeepBook),
    case("retire an instrument with a deep book", &["retire_instrument", "RetireInstrument"], |venue| {
        let instrument = list_unfunded(venue)?;
        venue.enter(venue.size.deep, |level| Order { instrument, ..Order::bid(level) })?;
        cancel_deep_book(venue, |venue| venue.admin(json!({"retire_instrument": {"symbol": format!("I{instrument}")}})))
    })
    .starting(Start::NoDeepBook),
    case("close an instrument with a deep book of on-close orders", &[], |venue| {
        venue.enter(venue.size.deep, |level| Order {
            time_in_force: tif::DAY,
            cross_type: cross::CLOSING,
            ..Order::bid(level)
        })?;
        cancel_deep_book(venue, |venue| venue.admin(r#"{"close": {"symbol": "I1"}}"#))?;
        venue.admin(r#"{"resume": {"symbol": "I1"}}"#)
    })
    .starting(Start::NoDeepBook),
    case("mass cancels of 256 sessions at one time", &[], |venue| mass_cancel_sessions(venue, 256, 0)),
    case("16 mass cancels of 1,000 orders in one batch", &[], |venue| {
        let orders = venue.machine().features().sweep_first.min(venue.size.deep / MASS_CANCELS_MAX);
        mass_cancel_sessions(venue, MASS_CANCELS_MAX, orders)
    })
    .starting(Start::NoDeepBook)
    .atomic("order"),
    case("kill the venue", &["set_entry_state", "Kill"], |venue| {
        cancel_all(venue, |venue| venue.admin(r#"{"kill": {"venue": true}}"#))?;
        venue.admin(r#"{"enable": {"venue": true}}"#)
    }),
    case("all sessions disconnect", &["disconnect"], |venue| {
        cancel_all(venue, |venue| {
            (1..=venue.size.sessions).try_for_each(|id| disconnect(venue, id, DisconnectReason::PeerClosed))
        })
    }),
    case("the grace periods of all sessions end", &[], |venue| {
        cancel_all(venue, |venue| {
            // Each session has a deadline of its own.
            for session in 1..=venue.size.sessions {
                disconnect(venue, session, DisconnectReason::LinkLost)?;
                venue.settle()?;
            }
            venue.wait(GRACE)
        })
    }),
    case("expire all orders after a roll", &[], |venue| {
        enter_day_orders(venue)?;
        roll(venue)?;
        let left = venue.machine().open_order_count();
        venue.measure_during_slices(|_| Ok(()))?;
        venue.expect_messages(outbound::Canceled::TYPE, left)
    })
    .starting(Start::NoOrders),
    case("close the day, with day orders", &["day_close", "CloseDay"], |venue| {
        enter_day_orders(venue)?;
        cancel_all(venue, |venue| venue.admin(r#""close_day""#))?;
        venue.admin(r#""reopen_day""#)
    })
    .starting(Start::NoOrders)
    .atomic("order"),
];

fn cancel_deep_book(venue: &mut Venue, cancel: impl FnOnce(&mut Venue) -> Result<()>) -> Result<()> {
    venue.measure(cancel)?;
    venue.expect_messages(outbound::Canceled::TYPE, venue.size.deep)
}

fn cancel_all(venue: &mut Venue, cancel: fn(&mut Venue) -> Result<()>) -> Result<()> {
    venue.measure_items(venue.size.orders, cancel)?;
    venue.expect_messages(outbound::Canceled::TYPE, venue.size.orders)
}

fn mass_cancel(venue: &mut Venue, session: u32) -> Result<()> {
    let cancel = MassCancel { user_ref_num: venue.next_number(), firm: [b' '; 4], symbol: [b' '; 8] };
    venue.request(session, &cancel, &[])
}

/// Each of `count` ordinary sessions repeats its orders until it has `orders_min`, and then cancels them all.
fn mass_cancel_sessions(venue: &mut Venue, count: u32, orders_min: u32) -> Result<()> {
    let size = venue.size;
    let sessions = Vec::from_iter((BROKER + 1..=size.sessions).take(count as usize));
    let mut indexes = Vec::from_iter(0..size.orders - size.deep);
    indexes.retain(|index| sessions.binary_search(&ordinary_order(size, *index).session).is_ok());
    for &session in &sessions {
        let own = indexes.iter().filter(|index| ordinary_order(size, **index).session == session);
        let missing = orders_min.saturating_sub(venue.session(session).open_orders);
        let repeated = Vec::from_iter(own.cycle().take(missing as usize));
        venue.enter(repeated.len() as u32, |at| ordinary_order(size, *repeated[at as usize]))?;
    }
    let orders = sessions.iter().map(|session| venue.session(*session).open_orders).sum();
    venue.measure_items(orders, |venue| sessions.iter().try_for_each(|session| mass_cancel(venue, *session)))?;
    venue.enter(indexes.len() as u32, |at| ordinary_order(size, indexes[at as usize]))?;
    venue.expect_messages(outbound::Canceled::TYPE, orders)
}

/// Measures orders that share a batch with a mass cancel of the deep book.
fn trade_during_sweep(venue: &mut Venue, orders: u32) -> Result<()> {
    let size = venue.size;
    let orders = orders.min(size.deep);
    venue.measure_items(orders, |venue| {
        mass_cancel(venue, MAKER)?;
        venue.enter(orders, |index| Order { time_in_force: tif::IOC, ..ordinary_order(size, index) })
    })?;
    venue.expect_messages(outbound::Canceled::TYPE, size.deep + orders)
}

fn disconnect(venue: &mut Venue, session: u32, reason: DisconnectReason) -> Result<()> {
    venue.request(session, &Disconnect { connection: session.into(), reason: reason as u8, _reserved: [0; 7] }, &[])
}

fn enter_day_orders(venue: &mut Venue) -> Result<()> {
    let size = venue.size;
    venue.enter(size.orders, |index| Order { time_in_force: tif::DAY, ..ordinary_order(size, index) })
}
