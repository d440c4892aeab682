//! Shows instruments: a list by locate, one with its rules and trading state, and statistics.

use super::{
    Page, by_id, capacity, find_instrument, instrument_at, letter, lower, names, not_found, scan,
    text, timed_out,
};
use lockstep_api::admin::protocol::{
    DefineInstrument, InstrumentDetail, InstrumentView, OutcomeView, Problem, ShowStatistics,
    StatisticsView,
};
use lockstep_api::config::definition::{Expiry, InstrumentDefinition};
use lockstep_core::StateMachine;
use lockstep_core::inspect::{self, Schedule, Statistics};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::{InstrumentId, Locate};
use lockstep_runtime::event_log;
use std::collections::BTreeMap;

pub async fn instruments(
    queries: &EngineQueries,
    after: u32,
) -> Result<Page<InstrumentView>, Problem> {
    let last = capacity(queries).await?.instruments_max;
    let instruments = by_id(queries, (after, last), instrument_at).await?;
    let view = |instrument: &inspect::InstrumentView| InstrumentView {
        id: instrument.instrument.0,
        symbol: text(&instrument.symbol),
        tick_size: instrument.tick_size,
        lot_size: instrument.lot_size,
        state: lower(instrument.state),
        locate: instrument.locate.0,
        retired: instrument.retired,
        expires_at: Expiry(instrument.expires_at),
        settlement_price: settlement_price(instrument),
    };
    Ok(instruments.map(view))
}

fn settlement_price(instrument: &inspect::InstrumentView) -> Option<String> {
    let price = instrument.settlement_price?.0;
    Some(lockstep_runtime::notation::Decimal::price(price, instrument.scale).to_string())
}

/// Registers the symbols of these instruments in the event log. If the engine does not answer, lines show their ids.
pub async fn name_in_event_log(queries: &EngineQueries, ids: &[u32]) {
    let add = |machine: &StateMachine, id, found: &mut Vec<_>| {
        let instrument = machine.instrument(InstrumentId(id));
        found.extend(instrument.map(|it| (it.instrument, it.locate, it.symbol)));
    };
    let found = scan(
        queries,
        ids.iter().copied(),
        Vec::with_capacity(ids.len()),
        add,
    );
    event_log::name_instruments(found.await.unwrap_or_default());
}

/// The symbols of these instruments.
pub async fn symbols(
    queries: &EngineQueries,
    ids: &[u32],
) -> Result<BTreeMap<u32, String>, Problem> {
    let symbol_of = |machine: &StateMachine, id| Some(machine.instrument(InstrumentId(id))?.symbol);
    names(queries, ids, symbol_of).await
}

#[derive(Clone, Copy)]
struct Details {
    definition: InstrumentDefinition,
    schedule: Schedule,
    listing: inspect::InstrumentView,
    auction: inspect::AuctionView,
    statistics: Statistics,
}

fn details(machine: &StateMachine, id: InstrumentId) -> Option<Details> {
    Some(Details {
        definition: InstrumentDefinition::of(machine, id.0)?,
        schedule: machine.schedule(id)?,
        listing: machine.instrument(id)?,
        auction: machine.auction(id)?,
        statistics: machine.statistics(id)?,
    })
}

/// A warning if any of these instruments has a static collar but no reference price. Such a collar limits nothing.
pub async fn collar_warning(queries: &EngineQueries, ids: Vec<u32>) -> Option<String> {
    let visit = |machine: &StateMachine, id, (count, first): &mut (u32, Option<[u8; 8]>)| {
        let id = InstrumentId(id);
        let has_collar = machine
            .auction_rules(id)
            .is_some_and(|it| it.static_collar != 0 || it.static_collar_ticks != 0);
        if has_collar
            && machine
                .auction(id)
                .is_some_and(|it| it.reference_price.is_none())
        {
            *count += 1;
            *first = first.or(machine.instrument(id).map(|it| it.symbol));
        }
    };
    let (count, first) = scan(queries, ids.into_iter(), (0, None), visit)
        .await
        .ok()?;
    let symbol = text(&first?);
    let others = match count - 1 {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    Some(format!(
        "warning: {symbol}{others}: the static collar limits no price until there is a reference price; set one with \
         `lockstep admin set-reference-price`, or open with an auction"
    ))
}

pub async fn instrument(
    queries: &EngineQueries,
    symbol: &str,
) -> Result<InstrumentDetail, Problem> {
    let id = find_instrument(queries, symbol).await?;
    let result = queries
        .ask(None, move |machine, result| *result = details(machine, id))
        .await;
    let result = result.ok_or_else(timed_out)?;
    let details = result.ok_or_else(|| not_found(format!("no instrument {symbol:?}")))?;
    Ok(InstrumentDetail {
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
        reference_price: details
            .auction
            .reference_price
            .map_or(0, |price| price.0.cast_unsigned()),
        call_ends: details.auction.call_ends.0,
        outcome: details.auction.outcome.map(|outcome| OutcomeView {
            price: outcome.price.0.cast_unsigned(),
            quantity: outcome.quantity,
            imbalance: outcome.imbalance,
            imbalance_side: letter(outcome.imbalance_side),
        }),
        statistics: statistics_view(&(details.definition.symbol, details.statistics)),
    })
}

type Day = ([u8; 8], Statistics);

fn day_of(machine: &StateMachine, id: InstrumentId) -> Option<Day> {
    Some((machine.instrument(id)?.symbol, machine.statistics(id)?))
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
    let read = move |machine: &StateMachine, locate| {
        day_of(
            machine,
            only.or_else(|| machine.instrument_at(Locate(locate)))?,
        )
    };
    Ok(by_id(queries, locates, read).await?.map(statistics_view))
}

fn statistics_view((symbol, day): &Day) -> StatisticsView {
    StatisticsView {
        symbol: text(symbol),
        open_price: day.open_price.get().unwrap_or(0) as u32,
        high_price: day.high_price.get().unwrap_or(0) as u32,
        low_price: day.low_price.get().unwrap_or(0) as u32,
        last_price: day.last_price.get().unwrap_or(0) as u32,
        closing_price: day.closing_price.get().unwrap_or(0) as u32,
        previous_close_price: day.previous_close_price.get().unwrap_or(0) as u32,
        trade_count: day.trade_count,
        volume: day.volume,
    }
}
