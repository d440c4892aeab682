//! An instrument's market phase: its schedule, auction parameters, collars and contract.

use super::collar::walk_parameters;
use crate::image::walk::Walk;
use crate::state::market::schedule::{Contract, Phase, Schedule};
use crate::state::market::trading_state::TradingState;
use lockstep_record::{Price, Timestamp};

/// Set in the byte of `Phase::next_scheduled` if `Phase::recentred_at` follows, which needs the feature
/// `corrections_0_3`.
const IS_RECENTRED: u8 = 0x80;

pub(crate) fn walk_phase(walk: &mut impl Walk, phase: &mut Phase) {
    let Phase {
        schedule: Schedule { times_ms, random_end_ms: schedule_random_end_ms },
        next_scheduled,
        call_ends,
        next_state,
        call_ms,
        interrupted,
        had_closing_auction: _, // written by write_bands
        indicates,
        parameters,
        reference_price,
        recentred_at,
        band: _,              // written by write_bands
        close_before_date: _, // written by write_bands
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
    if packed & IS_RECENTRED == 0 {
        *recentred_at = None;
    } else {
        walk.u32(recentred_at.get_or_insert(0));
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
