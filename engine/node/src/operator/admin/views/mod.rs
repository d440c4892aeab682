//! Shows the state, in pages.

mod book;
mod instrument;
mod orders;
mod risk;
mod session;

use super::protocol::{BoundsView, DayView, FirmView, Problem, ProblemCode};
use crate::config::DayConfig;
use crate::operator::schedule::Schedule;
use crate::pipeline::questions::{EngineQueries, PAGE_ENTRIES, PAGE_SCAN};
pub use book::book;
pub use instrument::{instrument, instruments, statistics};
use lockstep_core::{StateMachine, inspect};
use lockstep_record::InstrumentId;
use lockstep_record::event::Refusal;
pub use orders::orders;
pub use risk::{firm, positions, trade};
pub use session::{session, sessions};

pub fn timed_out() -> Problem {
    let what = "the engine did not answer in time; is the node overloaded or stopping?";
    Problem::new(ProblemCode::TimedOut, what)
}

pub fn not_found(what: impl Into<String>) -> Problem {
    Problem::new(ProblemCode::NotFound, what)
}

/// Text without the padding on its right.
pub fn text(padded: &[u8]) -> String {
    let text = String::from_utf8_lossy(padded);
    text.trim_end_matches([' ', '\0']).to_owned()
}

pub fn letter(byte: u8) -> String {
    char::from(byte).to_string()
}

/// Entries with ids 1, 2, … Each page shows one moment, but different pages may show different moments.
pub async fn by_id<R: Send + Copy + 'static>(
    queries: &EngineQueries,
    ids_end: u32,
    look: fn(&StateMachine, u32) -> Option<R>,
) -> Result<Vec<R>, Problem> {
    let mut found = Vec::new();
    let mut from = 1;
    while from < ids_end {
        let page = (Vec::with_capacity(PAGE_ENTRIES), from);
        let (entries, next) = queries
            .ask(page, move |machine, (entries, next)| {
                let end = from.saturating_add(PAGE_SCAN).min(ids_end);
                while *next < end && entries.len() < PAGE_ENTRIES {
                    entries.extend(look(machine, *next));
                    *next += 1;
                }
            })
            .await
            .ok_or_else(timed_out)?;
        found.extend(entries);
        from = next;
    }
    Ok(found)
}

pub async fn bounds(queries: &EngineQueries) -> Result<BoundsView, Problem> {
    let bounds = queries
        .ask(None, |machine: &StateMachine, answer| {
            *answer = Some((machine.bounds(), machine.risk_bounds()));
        })
        .await;
    let (bounds, risk) = bounds.flatten().ok_or_else(timed_out)?;
    Ok(BoundsView {
        open_orders_max: bounds.open_orders_max,
        instruments_max: bounds.instruments_max,
        sessions_max: bounds.sessions_max,
        firms_max: bounds.firms_max,
        price_levels_max: bounds.price_levels_max,
        positions_max: risk.positions_max,
        trades_max: risk.trades_max,
        protections_max: risk.protections_max,
    })
}

pub fn day_view(day: &inspect::DayView, config: &DayConfig, schedule: &Schedule) -> DayView {
    let closes_at = schedule.closes_at_ns().filter(|_| day.open);
    DayView {
        open: day.open,
        date: day.date,
        midnight: day.midnight,
        session_name: text(&day.session_name).trim_start().to_owned(),
        opening: format!("{:?}", config.opening).to_lowercase(),
        closes_at,
        opens_at: schedule.opens_at_ns(),
    }
}

pub async fn open_order_count(queries: &EngineQueries) -> Result<u32, Problem> {
    let count = queries
        .ask(None, |machine, answer| {
            *answer = Some(machine.open_order_count());
        })
        .await;
    count.flatten().ok_or_else(timed_out)
}

/// A refusal in words. The text of one that a capacity causes ends with the key; this adds its value and the remedy.
pub async fn refusal_text(queries: &EngineQueries, why: Refusal) -> String {
    let text = why.text();
    let value: fn(BoundsView) -> u32 = match why {
        Refusal::FirmCapacity => |bounds| bounds.firms_max,
        Refusal::SessionCapacity => |bounds| bounds.sessions_max,
        Refusal::InstrumentCapacity => |bounds| bounds.instruments_max,
        Refusal::PositionCapacity => |bounds| bounds.positions_max,
        Refusal::ProtectionCapacity => |bounds| bounds.protections_max,
        Refusal::TradeCapacity => |bounds| bounds.trades_max,
        _ => return text.to_owned(),
    };
    let remedy = match why {
        Refusal::TradeCapacity => {
            "Settle this trade outside the venue. To store more, raise the key"
        }
        _ => "Raise the key",
    };
    let value = bounds(queries).await.map(value);
    let value = value.map_or_else(
        |_| "see `show bounds`".to_owned(),
        |value| value.to_string(),
    );
    format!("{text} ({value}). {remedy} in the configuration file of every node and restart")
}

/// The open day, or the last one.
pub async fn last_day(queries: &EngineQueries) -> Result<inspect::DayView, Problem> {
    let day = queries
        .ask(None, |machine, answer| *answer = Some(machine.day()))
        .await;
    day.flatten().ok_or_else(timed_out)
}

pub async fn day(
    queries: &EngineQueries,
    config: &DayConfig,
    schedule: &Schedule,
) -> Result<DayView, Problem> {
    Ok(day_view(&last_day(queries).await?, config, schedule))
}

pub async fn firms(queries: &EngineQueries) -> Result<Vec<FirmView>, Problem> {
    let end = bounds(queries).await?.firms_max.saturating_add(1);
    let firms = by_id(queries, end, |machine, id| machine.firm_of(id)).await?;
    Ok(firms.iter().map(firm_view).collect())
}

fn firm_view(firm: &inspect::FirmView) -> FirmView {
    FirmView {
        id: firm.firm.0,
        code: text(&firm.code),
        entry: lower(firm.entry),
    }
}

/// A state's name in the notation of the protocol.
pub fn lower(state: impl std::fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{state:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// A symbol, padded as in the state.
pub fn symbol(name: &str) -> Result<[u8; 8], Problem> {
    let unknown = || not_found(format!("no instrument {name:?}"));
    let mut symbol = [b' '; 8];
    let field = symbol.get_mut(..name.len()).ok_or_else(unknown)?;
    field.copy_from_slice(name.as_bytes());
    Ok(symbol)
}

/// The instrument with this symbol. If there is none, the only one whose symbol differs just in upper and lower case.
pub fn instrument_named(machine: &StateMachine, symbol: [u8; 8]) -> Option<InstrumentId> {
    machine.find_instrument(symbol).or_else(|| {
        let all = machine.instruments().filter(|seen| !seen.retired);
        let mut alike = all.filter(|seen| seen.symbol.eq_ignore_ascii_case(&symbol));
        let only = alike.next()?;
        alike.next().is_none().then_some(only.instrument)
    })
}

/// The instrument with this symbol.
pub async fn find_instrument(queries: &EngineQueries, name: &str) -> Result<InstrumentId, Problem> {
    let symbol = symbol(name)?;
    let found = queries
        .ask(None, move |machine: &StateMachine, answer| {
            *answer = instrument_named(machine, symbol);
        })
        .await;
    let found = found.ok_or_else(timed_out)?;
    found.ok_or_else(|| not_found(format!("no instrument {name:?}")))
}
