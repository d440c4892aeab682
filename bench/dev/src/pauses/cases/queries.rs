//! Admin queries, and the engine's periodic work. The first page of each list has its largest entries.

use crate::pauses::case::{Case, Start, case};
use crate::pauses::order::Order;
use crate::pauses::venue::{OPERATOR, Venue};
use anyhow::{Context, Result};
use lockstep_admin_api::protocol::{Command, Request};
use lockstep_core::image::PageCursor;
use std::time::Duration;

pub const CASES: &[Case] = &[
    case("show book, with all orders at one price", &[], |venue| {
        venue.enter(venue.size.deep, |_| Order::bid(0))?;
        venue.measure_commands(&[r#"{"show_book": {"symbol": "I1", "levels": 1000}}"#])
    })
    .starting(Start::NoDeepBook),
    case("show book and orders", &["ShowBook", "ShowOrders"], |venue| {
        venue.measure_commands(&[
            r#"{"show_book": {"symbol": "I1", "levels": 1000, "bids_below": "98100"}}"#,
            r#"{"show_orders": {"session": 1}}"#,
        ])
    }),
    case("show status, day and capacity", &["ShowStatus", "ShowDay", "ShowCapacity", "ShowCounters"], |venue| {
        venue.measure_commands(&[r#""show_status""#, r#""show_day""#, r#""show_capacity""#, r#""show_counters""#])
    }),
    case("show firms", &["ShowFirms", "ShowFirm"], |venue| {
        venue.measure_commands(&[r#""show_firms""#, r#"{"show_firm": {"firm": 1}}"#])
    }),
    case("show sessions", &["ShowSessions", "ShowSession"], |venue| {
        venue.measure_commands(&[r#""show_sessions""#, r#"{"show_session": {"session": 1}}"#])
    }),
    case("show instruments", &["ShowInstruments", "ShowInstrument", "ShowStatistics"], |venue| {
        venue.measure_commands(&[
            r#""show_instruments""#,
            r#"{"show_instrument": {"symbol": "I1"}}"#,
            r#"{"show_statistics": {}}"#,
        ])
    }),
    case("look up an unknown symbol", &[], |venue| {
        venue.measure(|venue| {
            let error = venue.admin(r#"{"show_instrument": {"symbol": "none"}}"#).err().context("it was found")?;
            if error.to_string().contains("not_found") { Ok(()) } else { Err(error) }
        })
    }),
    case("show positions", &["ShowPositions"], |venue| {
        venue.measure_commands(&[r#"{"show_positions": {"firm": 1}}"#, r#"{"show_positions": {"symbol": "I1"}}"#])
    }),
    case("show balances", &["ShowBalances"], |venue| {
        venue.measure_commands(&[r#"{"show_balances": {}}"#, r#"{"show_balances": {"firm": 1}}"#])
    }),
    case("export the definition", &["ExportDefinition"], |venue| venue.measure(export)),
    case("publish metrics for a minute", &[], |venue| {
        venue.measure(|venue| (0..600).try_for_each(|_| venue.wait(Duration::from_millis(100))))
    }),
];

fn export(venue: &mut Venue) -> Result<()> {
    let mut request = Request::new(Command::ExportDefinition);
    while let Some(next) = venue.call(OPERATOR, request.clone())?["next"].as_u64() {
        request.after = Some(next as u32);
    }
    Ok(())
}

/// Has the engine checksum every page of its state.
pub fn scrub(venue: &mut Venue) -> Result<()> {
    let mut cursor = PageCursor::default();
    loop {
        venue.agents.engine.pages().ask(cursor, 1);
        venue.agents.cycle()?;
        cursor = venue.agents.engine.pages().take().context("the engine served no page")?[0].page.next;
        if cursor == PageCursor::default() {
            return Ok(());
        }
    }
}
