//! Instruments: definition, tick table, statistics and trading phase.

use super::Walk;
use crate::book::allocation::Allocation;
use crate::state::instrument::Instrument;
use crate::state::schedule::{AuctionParameters, Contract, Phase, Schedule};
use crate::state::statistics::Statistics;
use crate::state::tick::{TICK_BANDS_MAX, TickBand, TickTable};
use crate::state::trading_state::TradingState;
use lockstep_record::{Price, Timestamp};

/// Set in the byte of `Phase::next_scheduled` if `Phase::recentred_at` follows, which needs the feature
/// `corrections_0_3`.
const IS_RECENTRED: u8 = 0x80;

pub(super) fn walk_instrument(walk: &mut impl Walk, instrument: &mut Instrument) {
    let Instrument {
        symbol,
        tick_size,
        origin,
        lot_size,
        banded: _, // follows from its tick table
        retired,
        state,
        last_price,
        allocation,
        collared: _, // follows from its parameters
        book: _,     // written level by level
        statistics,
    } = instrument;
    walk.bytes(symbol);
    walk.u32(tick_size);
    walk.i32(origin);
    walk.u32(lot_size);
    walk.flag(retired);
    walk.i32(&mut last_price.0);
    let (mut kind, mut minimum, mut percent) = allocation.parts();
    walk.u8(&mut kind);
    walk.u32(&mut minimum);
    walk.u32(&mut percent);
    match Allocation::of(kind, minimum, percent) {
        Some(known) => *allocation = known,
        None => walk.refuse("an allocation is unknown"),
    }
    let mut letter = *state as u8;
    walk.u8(&mut letter);
    match TradingState::from_u8(letter) {
        Some(known) => *state = known,
        None => walk.refuse("a trading state is unknown"),
    }
    walk_statistics(walk, statistics);
}

pub(super) fn walk_ticks(walk: &mut impl Walk, ticks: &mut TickTable) {
    let TickTable { bands, count } = ticks;
    walk.u8(count);
    if usize::from(*count) > TICK_BANDS_MAX {
        walk.refuse("a tick table has too many bands");
        *count = 0;
    }
    for band in &mut bands[..usize::from(*count)] {
        let TickBand { from_price, tick_size } = band;
        walk.u32(from_price);
        walk.u32(tick_size);
    }
}

pub(super) fn walk_statistics(walk: &mut impl Walk, statistics: &mut Statistics) {
    let Statistics {
        open_price,
        high_price,
        low_price,
        last_price,
        closing_price,
        previous_close_price,
        trade_count,
        volume,
    } = statistics;
    walk.i32(&mut open_price.0);
    walk.i32(&mut high_price.0);
    walk.i32(&mut low_price.0);
    walk.i32(&mut last_price.0);
    walk.i32(&mut closing_price.0);
    walk.i32(&mut previous_close_price.0);
    walk.u32(trade_count);
    walk.u64(volume);
}

pub(super) fn walk_phase(walk: &mut impl Walk, phase: &mut Phase) {
    let Phase {
        schedule: Schedule { times_ms, random_end_ms: schedule_random_end_ms },
        next_scheduled,
        call_ends,
        next_state,
        call_ms,
        interrupted,
        indicates,
        parameters,
        reference_price,
        recentred_at,
        band: _,              // written by write_corrections_0_4
        close_before_date: _, // written by write_corrections_0_4
        contract,
        call: _, // written level by level after the instrument's own book
        close: _,
    } = phase;
    for time in times_ms {
        walk.u32(time);
    }
    walk.u32(schedule_random_end_ms);
    let mut packed = *next_scheduled | if recentred_at.is_some() { IS_RECENTRED } else { 0 };
    walk.u8(&mut packed);
    *next_scheduled = packed & !IS_RECENTRED;
    *recentred_at = (packed & IS_RECENTRED != 0).then(|| recentred_at.unwrap_or(0));
    if let Some(trade_count) = recentred_at {
        walk.u32(trade_count);
    }
    walk.u64(&mut call_ends.0);
    let mut letter = *next_state as u8;
    walk.u8(&mut letter);
    match TradingState::from_u8(letter) {
        Some(known @ (TradingState::Trading | TradingState::Closed)) => *next_state = known,
        _ => walk.refuse("an auction has an invalid next state"),
    }
    walk.u32(call_ms);
    let mut letter = *interrupted as u8;
    walk.u8(&mut letter);
    match TradingState::from_u8(letter) {
        Some(known) => *interrupted = known,
        None => walk.refuse("an interrupted auction has an unknown state"),
    }
    walk.u64(&mut indicates.0);
    walk_parameters(walk, parameters);
    walk.i32(&mut reference_price.0);
    walk_contract(walk, contract);
    if !phase.is_legal() {
        walk.refuse("a schedule or an auction rule is invalid");
    }
}

fn walk_contract(walk: &mut impl Walk, contract: &mut Contract) {
    let Contract { expires_at, settlement_price } = contract;
    let mut time = expires_at.map_or(0, |time| time.0);
    walk.u64(&mut time);
    *expires_at = (time != 0).then_some(Timestamp(time));
    let mut bits = settlement_price.unwrap_or(Price::NONE).0.cast_unsigned();
    walk.u64(&mut bits);
    *settlement_price = Some(Price(bits.cast_signed())).filter(|price| *price != Price::NONE);
}

pub(super) fn walk_parameters(walk: &mut impl Walk, parameters: &mut AuctionParameters) {
    let AuctionParameters {
        static_collar,
        dynamic_collar,
        static_collar_ticks,
        dynamic_collar_ticks,
        collar_action,
        duration_ms,
        random_end_ms,
        indication_interval_ms,
    } = parameters;
    walk.u32(static_collar);
    walk.u32(dynamic_collar);
    walk.u32(static_collar_ticks);
    walk.u32(dynamic_collar_ticks);
    walk.u8(collar_action);
    walk.u32(duration_ms);
    walk.u32(random_end_ms);
    walk.u32(indication_interval_ms);
}
