//! Shows the state, in pages.

mod book;
mod funds;
mod instrument;
mod orders;
mod risk;
mod session;

use crate::schedule::Schedule;
pub use book::book;
pub use funds::{PendingTransfers, accounts, balance_view};
pub use instrument::{collar_warning, definition, instrument, instruments, name_in_event_log, statistics, symbols};
use lockstep_admin_api::protocol::ObstructedView;
use lockstep_admin_api::protocol::{DayView, ENTRIES_MAX, FirmView, Problem, ProblemCode};
use lockstep_config::definition::padded;
pub use lockstep_config::proposals::instrument_named;
use lockstep_core::inspect::Obstacle;
use lockstep_core::{Bounds, RiskBounds, StateMachine, inspect};
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES, PAGE_SCAN};
use lockstep_record::event::Refusal;
use lockstep_record::{InstrumentId, Locate, SessionId};
use lockstep_runtime::notation::escaped;
pub use orders::orders;
pub use risk::{find_firm, firm, positions, trade};
pub use session::{find_session, session, session_id, sessions, users};
use std::collections::BTreeMap;

pub fn timed_out() -> Problem {
    let what = "timed out waiting for the engine; the node may be overloaded or stopping";
    Problem::new(ProblemCode::TimedOut, what)
}

pub fn not_found(what: impl Into<String>) -> Problem {
    Problem::new(ProblemCode::NotFound, what)
}

pub fn unknown_user(user: &str) -> Problem {
    not_found(format!("no session with user {}", escaped(user)))
}

pub fn unknown_firm(code: &str) -> Problem {
    not_found(format!("no firm {}", escaped(code)))
}

/// Text without the padding on its right.
pub fn text(padded: &[u8]) -> String {
    let text = String::from_utf8_lossy(padded);
    text.trim_end_matches([' ', '\0']).to_owned()
}

pub fn letter(byte: u8) -> String {
    char::from(byte).to_string()
}

/// A part of a list by id.
#[derive(Debug)]
pub struct Page<T> {
    pub entries: Vec<T>,
    /// The last id that was examined, if higher ones remain.
    pub next: Option<u32>,
}

impl<T> Page<T> {
    pub fn map<V>(self, view: impl Fn(&T) -> V) -> Page<V> {
        Page { entries: self.entries.iter().map(view).collect(), next: self.next }
    }
}

/// Highest number of ids that one page examines, so that a sparse table does not delay other operators' commands.
const PAGE_IDS_MAX: u32 = 1 << 16;

/// Entries with ids above `after`, up to `last`. Different parts of the page may show different moments.
pub async fn by_id<R: Send + Copy + 'static>(
    queries: &EngineQueries,
    (after, last): (u32, u32),
    read: impl Fn(&StateMachine, u32) -> Option<R> + Send + Copy + 'static,
) -> Result<Page<R>, Problem> {
    let page_end = after.saturating_add(PAGE_IDS_MAX).min(last);
    let mut found = Vec::new();
    let mut done = after;
    while done < page_end && found.len() < ENTRIES_MAX {
        let most = PAGE_ENTRIES.min(ENTRIES_MAX - found.len());
        let end = done.saturating_add(PAGE_SCAN).min(page_end);
        let (entries, examined) = queries
            .ask((Vec::with_capacity(most), done), move |machine, (entries, id)| {
                while *id < end && entries.len() < most {
                    *id += 1;
                    entries.extend(read(machine, *id));
                }
            })
            .await
            .ok_or_else(timed_out)?;
        found.extend(entries);
        done = examined;
    }
    Ok(Page { entries: found, next: (done < last).then_some(done) })
}

/// Visits these ids in the engine, [`PAGE_SCAN`] in each query. `visit` must not allocate.
pub async fn scan<S: Send + 'static>(
    queries: &EngineQueries,
    mut ids: impl Iterator<Item = u32>,
    mut state: S,
    visit: impl Fn(&StateMachine, u32, &mut S) + Send + Copy + 'static,
) -> Result<S, Problem> {
    loop {
        let some: Vec<u32> = ids.by_ref().take(PAGE_SCAN as usize).collect();
        if some.is_empty() {
            return Ok(state);
        }
        let result = queries.ask(state, move |machine, state| {
            some.iter().for_each(|id| visit(machine, *id, state));
        });
        state = result.await.ok_or_else(timed_out)?;
    }
}

/// The names of those ids that exist.
async fn names<const N: usize>(
    queries: &EngineQueries,
    ids: &[u32],
    name_of: fn(&StateMachine, u32) -> Option<[u8; N]>,
) -> Result<BTreeMap<u32, String>, Problem> {
    let add = move |machine: &StateMachine, id, found: &mut Vec<_>| {
        found.extend(name_of(machine, id).map(|name| (id, name)));
    };
    let found = Vec::with_capacity(ids.len());
    let found = scan(queries, ids.iter().copied(), found, add).await?;
    Ok(found.iter().map(|(id, name)| (*id, text(name))).collect())
}

/// How many entries the venue has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub firms: u32,
    pub sessions: u32,
    pub sessions_connected: u32,
    pub sessions_through_gateway: u32,
    pub instruments: u32,
    pub contracts_unsettled: u32,
    /// In the order of [`Obstacle::ALL`]: the number of such instruments, and the first symbols.
    obstructed: [(u32, [[u8; 8]; 5]); Obstacle::ALL.len()],
}

impl Counts {
    pub fn obstructed(&self) -> Vec<ObstructedView> {
        let mut views = Vec::new();
        for (cause, (count, symbols)) in Obstacle::NAMES.into_iter().zip(self.obstructed) {
            if count != 0 {
                let symbols = symbols.iter().take(count as usize).map(|symbol| text(symbol)).collect();
                views.push(ObstructedView { cause: cause.to_owned(), count, symbols });
            }
        }
        views
    }
}

pub async fn counts(queries: &EngineQueries) -> Result<Counts, Problem> {
    let bounds = capacity(queries).await?;
    let last = bounds.sessions_max.max(bounds.instruments_max);
    let count = |machine: &StateMachine, id, counts: &mut Counts| {
        let session = machine.session(SessionId(id));
        counts.firms = machine.firm_count();
        counts.sessions += u32::from(session.is_some());
        counts.sessions_connected += u32::from(session.is_some_and(|it| it.connected));
        counts.sessions_through_gateway +=
            u32::from(session.is_some_and(|it| it.connected && it.gateway_requests.is_some()));
        let instrument = instrument_at(machine, id);
        counts.instruments += u32::from(instrument.is_some());
        counts.contracts_unsettled += u32::from(instrument.is_some_and(|it| it.awaits_settlement()));
        if let Some(instrument) = instrument
            && let Some(obstacle) = machine.obstacle_at(Locate(id))
        {
            let (count, symbols) = &mut counts.obstructed[obstacle as usize];
            if let Some(symbol) = symbols.get_mut(*count as usize) {
                *symbol = instrument.symbol;
            }
            *count += 1;
        }
    };
    scan(queries, 1..=last, Counts::default(), count).await
}

/// The instrument with this locate. Lists visit locates, because ids have no useful limit.
fn instrument_at(machine: &StateMachine, locate: u32) -> Option<inspect::InstrumentView> {
    machine.instrument(machine.instrument_at(Locate(locate))?)
}

/// The ids of the instruments that `selects` chooses, in ascending order.
pub async fn instrument_ids(
    queries: &EngineQueries,
    selects: fn(&inspect::InstrumentView) -> bool,
) -> Result<Vec<u32>, Problem> {
    let last = capacity(queries).await?.instruments_max;
    let add = move |machine: &StateMachine, locate, ids: &mut Vec<u32>| {
        let selected = instrument_at(machine, locate).filter(selects);
        ids.extend(selected.map(|it| it.instrument.0));
    };
    let mut ids = scan(queries, 1..=last, Vec::with_capacity(last as usize), add).await?;
    ids.sort_unstable();
    Ok(ids)
}

/// For each of these instruments, whether it is in an auction or crossed, so that a change of its state may trade.
pub async fn may_uncross(queries: &EngineQueries, ids: &[u32]) -> Result<Vec<bool>, Problem> {
    let visit = |machine: &StateMachine, id, found: &mut Vec<bool>| {
        let phase = machine.instrument(InstrumentId(id)).and_then(|it| machine.phase_at(it.locate));
        found.push(phase.is_some_and(|it| it.is_crossed || it.state.is_auction()));
    };
    scan(queries, ids.iter().copied(), Vec::with_capacity(ids.len()), visit).await
}

/// Looks a name up in an index of the engine.
async fn id_named<const N: usize>(
    queries: &EngineQueries,
    name: &str,
    find: fn(&StateMachine, [u8; N]) -> Option<u32>,
) -> Result<Option<u32>, Problem> {
    if name.len() > N {
        return Ok(None);
    }
    let name = padded(name);
    queries.ask(None, move |machine, found| *found = find(machine, name)).await.ok_or_else(timed_out)
}

/// The capacities in force.
pub async fn all_bounds(queries: &EngineQueries) -> Result<(Bounds, RiskBounds), Problem> {
    let bounds = queries
        .ask(None, |machine: &StateMachine, result| {
            *result = Some((machine.bounds(), machine.risk_bounds()));
        })
        .await;
    bounds.flatten().ok_or_else(timed_out)
}

pub async fn capacity(queries: &EngineQueries) -> Result<Bounds, Problem> {
    Ok(all_bounds(queries).await?.0)
}

pub fn day_view(day: &inspect::DayView, schedule: &Schedule) -> DayView {
    let closes_at = schedule.closes_at_ns().filter(|_| day.open);
    DayView {
        open: day.open,
        date: day.date,
        midnight: day.midnight,
        session_name: text(&day.session_name).trim_start().to_owned(),
        opening: format!("{:?}", schedule.calendar().opening).to_lowercase(),
        closes_at,
        opens_at: schedule.opens_at_ns(),
        rolls_at: schedule.rolls_at_ns(),
    }
}

pub async fn open_order_count(queries: &EngineQueries) -> Result<u32, Problem> {
    let count = queries
        .ask(None, |machine, result| {
            *result = Some(machine.open_order_count());
        })
        .await;
    count.flatten().ok_or_else(timed_out)
}

/// The text that is added to a refusal which open orders cause, while the venue still removes cancelled ones.
pub const REMOVAL_HINT: &str = "Cancelled or expired orders are still being removed, and count until then: try again \
                                when `lockstep admin status` no longer reports that";

/// Formats a refusal. The text of a capacity refusal ends with the configuration key; this adds its
/// value and the remedy.
pub async fn refusal_text(queries: &EngineQueries, why: Refusal) -> String {
    let text = why.text();
    let is_caused_by_orders = matches!(
        why,
        Refusal::LiveOrders
            | Refusal::OrdersAbovePriceMax
            | Refusal::OrdersOffGrid
            | Refusal::QuoteFeeFixed
            | Refusal::BrokerBusy
            | Refusal::CustomerBusy
    );
    if is_caused_by_orders {
        let is_removing = queries.ask(false, |machine: &StateMachine, it| *it = machine.is_removing_orders());
        if is_removing.await == Some(true) {
            return format!("{text}. {REMOVAL_HINT}");
        }
    }
    if why == Refusal::NoRate {
        let lacking = queries.ask(None, |machine: &StateMachine, first| {
            let rates = machine.rates();
            *first = machine.quote_currencies().find(|it| !rates.covers(*it));
        });
        if let Some(currency) = lacking.await.flatten() {
            return format!("{text} ({currency} has none)");
        }
    }
    let value: fn((Bounds, RiskBounds)) -> u32 = match why {
        Refusal::FirmCapacity => |(bounds, _)| bounds.firms_max,
        Refusal::SessionCapacity => |(bounds, _)| bounds.sessions_max,
        Refusal::InstrumentCapacity => |(bounds, _)| bounds.instruments_max,
        Refusal::PositionCapacity => |(_, risk)| risk.positions_max,
        Refusal::ProtectionCapacity => |(_, risk)| risk.protections_max,
        Refusal::AssetCapacity => |(_, risk)| risk.assets_max,
        Refusal::TradeCapacity => |(_, risk)| risk.trades_max,
        _ => return text.to_owned(),
    };
    let remedy = match why {
        Refusal::TradeCapacity => {
            "If `lockstep journal export` lists the trade, settle it outside the venue. To keep more trades \
             breakable, raise it"
        }
        _ => "Raise it",
    };
    let value = all_bounds(queries).await.map(value);
    let value = value.map_or_else(|_| "see `show capacity`".to_owned(), |value| value.to_string());
    format!("{text} ({value}). {remedy} with `lockstep admin set-capacity`")
}

/// The open day, or the last one.
pub async fn last_day(queries: &EngineQueries) -> Result<inspect::DayView, Problem> {
    let day = queries.ask(None, |machine, result| *result = Some(machine.day())).await;
    day.flatten().ok_or_else(timed_out)
}

pub async fn firms(queries: &EngineQueries, after: u32) -> Result<Page<FirmView>, Problem> {
    let last = capacity(queries).await?.firms_max;
    let firms = by_id(queries, (after, last), StateMachine::firm_of).await?;
    Ok(firms.map(firm_view))
}

fn firm_view(firm: &inspect::FirmView) -> FirmView {
    FirmView { id: firm.firm.0, code: text(&firm.code), entry: lower(firm.entry) }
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

/// A symbol or a name, padded for [`instrument_named`].
pub fn symbol(name: &str) -> Result<[u8; 32], Problem> {
    let fits = (name.len() <= 32).then(|| padded(name));
    fits.ok_or_else(|| not_found(format!("no instrument {name:?}")))
}

/// The instrument with this symbol or name.
pub async fn find_instrument(queries: &EngineQueries, name: &str) -> Result<InstrumentId, Problem> {
    let symbol = symbol(name)?;
    let found = queries
        .ask(None, move |machine: &StateMachine, result| {
            *result = instrument_named(machine, symbol);
        })
        .await;
    let found = found.ok_or_else(timed_out)?;
    found.ok_or_else(|| not_found(format!("no instrument {name:?}")))
}
