//! Shows instruments: a list by locate, one with its rules and trading state, and statistics.

use super::{
    Page, by_id, capacity, find_instrument, instrument_at, letter, lower, names, not_found, scan, text, timed_out,
};
use lockstep_admin_api::protocol::{
    BandView, DefineInstrument, HaltedAuctionView, InstrumentDetail, InstrumentView, OutcomeView, Problem,
    ShowStatistics, StatisticsView,
};
use lockstep_config::definition::{CollarAction, Expiry, InstrumentDefinition};
use lockstep_core::inspect::{self, Schedule, Statistics};
use lockstep_core::{FeatureLimits, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::Scale;
use lockstep_record::{InstrumentId, Locate};
use lockstep_runtime::event_log;
use lockstep_runtime::notation::Decimal;
use std::collections::BTreeMap;

pub async fn instruments(queries: &EngineQueries, after: u32) -> Result<Page<InstrumentView>, Problem> {
    let last = capacity(queries).await?.instruments_max;
    let read = |machine: &StateMachine, locate| {
        let instrument = instrument_at(machine, locate)?;
        let is_funded = machine.funding(instrument.instrument).is_some();
        let funded = if machine.features().funds { Some(is_funded) } else { None };
        Some((instrument, funded))
    };
    let instruments = by_id(queries, (after, last), read).await?;
    let view = |(instrument, funded): &(inspect::InstrumentView, Option<bool>)| InstrumentView {
        id: instrument.instrument.0,
        symbol: text(&instrument.symbol),
        name: instrument.name.get().map(str::to_owned),
        tick_size: Decimal::price(instrument.tick_size, instrument.scale),
        lot_size: Decimal::quantity(instrument.lot_size, instrument.scale),
        state: lower(instrument.state),
        locate: instrument.locate.0,
        retired: instrument.retired,
        expires_at: Expiry(instrument.expires_at),
        settlement_price: settlement_price(instrument),
        funded: *funded,
    };
    Ok(instruments.map(view))
}

fn settlement_price(instrument: &inspect::InstrumentView) -> Option<Decimal> {
    Some(Decimal::price(instrument.settlement_price?.0, instrument.scale))
}

/// Registers the symbols of these instruments in the event log. If the engine does not answer, lines show their ids.
pub async fn name_in_event_log(queries: &EngineQueries, ids: &[u32]) {
    let add = |machine: &StateMachine, id, found: &mut Vec<_>| {
        let instrument = machine.instrument(InstrumentId(id));
        found.extend(instrument.map(|it| (it.instrument, it.locate, it.symbol)));
    };
    let found = scan(queries, ids.iter().copied(), Vec::with_capacity(ids.len()), add);
    event_log::name_instruments(found.await.unwrap_or_default());
}

/// An instrument's definition, and the features that limit its orders. `None` also if the engine does not answer.
pub async fn definition(queries: &EngineQueries, id: u32) -> Option<(InstrumentDefinition, FeatureLimits)> {
    let result = queries.ask(None, move |machine: &StateMachine, result| {
        let limits = machine.feature_limits(InstrumentId(id));
        *result = InstrumentDefinition::of(machine, id).map(|it| (it, limits));
    });
    result.await.flatten()
}

/// The symbols of these instruments.
pub async fn symbols(queries: &EngineQueries, ids: &[u32]) -> Result<BTreeMap<u32, String>, Problem> {
    let symbol_of = |machine: &StateMachine, id| Some(machine.instrument(InstrumentId(id))?.symbol);
    names(queries, ids, symbol_of).await
}

#[derive(Clone, Copy)]
struct Details {
    definition: InstrumentDefinition,
    limits: FeatureLimits,
    schedule: Schedule,
    listing: inspect::InstrumentView,
    auction: inspect::AuctionView,
    collars: Option<inspect::CollarView>,
    statistics: Statistics,
}

fn details(machine: &StateMachine, id: InstrumentId) -> Option<Details> {
    Some(Details {
        definition: InstrumentDefinition::of(machine, id.0)?,
        limits: machine.feature_limits(id),
        schedule: machine.schedule(id)?,
        listing: machine.instrument(id)?,
        auction: machine.auction(id)?,
        collars: machine.collars(id),
        statistics: machine.statistics_of_date(id)?,
    })
}

/// What is wrong with a collar, if anything.
fn collar_fault(machine: &StateMachine, id: InstrumentId) -> Option<&'static str> {
    let collars = machine.collars(id)?;
    let is_funded = machine.funding(id).is_some();
    match (collars.static_band, collars.notional_min) {
        (None, Some(_)) if is_funded => Some(
            "every order is rejected until there is a reference price; set one with \
             `lockstep admin set-reference-price`",
        ),
        (None, _) if collars.parameters.has_static_collar() => Some(
            "the static collar limits no price until there is a reference price; set one with \
             `lockstep admin set-reference-price`, or open with an auction",
        ),
        (_, Some(0)) if is_funded => Some("an order of any size can move the price band; set reference_notional_min"),
        (_, Some(_)) if is_funded && collars.parameters.collar_action == CollarAction::Reject as u8 => Some(
            "if the market price jumps out of the price band, orders at the new price are rejected; set \
             collar_action = \"reprice\"",
        ),
        _ => None,
    }
}

/// A warning about the first of these instruments whose collar does not protect it, and how many are like it.
pub async fn collar_warning(queries: &EngineQueries, ids: Vec<u32>) -> Option<String> {
    let visit = |machine: &StateMachine, id, (count, first): &mut (u32, Option<([u8; 8], &'static str)>)| {
        let id = InstrumentId(id);
        let Some(fault) = collar_fault(machine, id) else { return };
        if first.is_none() {
            *first = machine.instrument(id).map(|instrument| (instrument.symbol, fault));
        }
        if first.is_some_and(|(_, first_fault)| first_fault == fault) {
            *count += 1;
        }
    };
    let (count, first) = scan(queries, ids.into_iter(), (0, None), visit).await.ok()?;
    let (symbol, fault) = first?;
    let others = match count - 1 {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    Some(format!("warning: {}{others}: {fault}", text(&symbol)))
}

pub async fn instrument(queries: &EngineQueries, symbol: &str) -> Result<InstrumentDetail, Problem> {
    let id = find_instrument(queries, symbol).await?;
    let result = queries.ask(None, move |machine, result| *result = details(machine, id)).await;
    let result = result.ok_or_else(timed_out)?;
    let details = result.ok_or_else(|| not_found(format!("no instrument {symbol:?}")))?;
    let scale = details.definition.scale();
    let (price_max, quantity_max) = details.definition.range(details.limits);
    Ok(InstrumentDetail {
        price_max,
        quantity_max,
        definition: DefineInstrument {
            id: Some(id.0),
            rename: false,
            symbol: Some(text(&details.definition.symbol)),
            fields: details.definition.fields(),
        },
        schedule: details.schedule.into(),
        retired: details.listing.retired,
        settlement_price: settlement_price(&details.listing),
        state: lower(details.auction.state),
        reference_price: details.auction.reference_price.map(|price| Decimal::price(price.0, scale)),
        band: details.collars.and_then(|collars| band_view(&collars, scale)),
        call_ends: details.auction.call_ends.0,
        outcome: details.auction.outcome.map(|outcome| OutcomeView {
            price: Decimal::price(outcome.price.0, scale),
            quantity: Decimal::quantity(outcome.quantity, scale),
            imbalance: Decimal::quantity(outcome.imbalance, scale),
            imbalance_side: letter(outcome.imbalance_side),
        }),
        statistics: statistics_view(&(details.definition.symbol, scale, details.statistics)),
    })
}

fn band_view(collars: &inspect::CollarView, scale: Scale) -> Option<BandView> {
    let (low, high) = collars.static_band?;
    let (drift_low, drift_high) = collars.drift_range?;
    let [low, high, drift_low, drift_high] = [low, high, drift_low, drift_high].map(|it| Decimal::price(it.0, scale));
    let halted_auction = collars.halted_auction.map(|it| HaltedAuctionView {
        price: Decimal::price(it.price.0, scale),
        quantity: (it.quantity != 0).then(|| Decimal::quantity(it.quantity, scale)),
    });
    Some(BandView { low, high, drift_low, drift_high, halted_auction })
}

type Day = ([u8; 8], Scale, Statistics);

fn day_of(machine: &StateMachine, id: InstrumentId) -> Option<Day> {
    let instrument = machine.instrument(id)?;
    Some((instrument.symbol, instrument.scale, machine.statistics_of_date(id)?))
}

pub async fn statistics(
    queries: &EngineQueries,
    request: &ShowStatistics,
    after: u32,
) -> Result<Page<StatisticsView>, Problem> {
    let (only, locates) = match &request.symbol {
        Some(symbol) => (Some(find_instrument(queries, symbol).await?), (0, 1)),
        None => (None, (after, capacity(queries).await?.instruments_max)),
    };
    let read =
        move |machine: &StateMachine, locate| day_of(machine, only.or_else(|| machine.instrument_at(Locate(locate)))?);
    Ok(by_id(queries, locates, read).await?.map(statistics_view))
}

fn statistics_view((symbol, scale, day): &Day) -> StatisticsView {
    let price = |units: i64| Decimal::price(units, *scale);
    StatisticsView {
        symbol: text(symbol),
        open_price: day.open_price.get().map(price),
        high_price: day.high_price.get().map(price),
        low_price: day.low_price.get().map(price),
        last_price: day.last_price.get().map(price),
        closing_price: day.closing_price.get().map(price),
        previous_close_price: day.previous_close_price.get().map(price),
        trade_count: day.trade_count,
        volume: Decimal::quantity(day.volume, *scale),
    }
}
