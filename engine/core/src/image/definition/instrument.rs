//! An instrument's own fields. `image/book.rs` lists the instruments.

use crate::book::allocation::Allocation;
use crate::image::market::statistics::walk_statistics;
use crate::image::walk::Walk;
use crate::state::definition::instrument::Instrument;
use crate::state::market::trading_state::TradingState;
use lockstep_record::Quantity;

pub(crate) fn walk_instrument(walk: &mut impl Walk, instrument: &mut Instrument) {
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
    walk.u32(&mut lot_size.0);
    walk.flag(retired);
    walk.i32(&mut last_price.0);
    let (mut kind, mut minimum, mut percent) = allocation.parts();
    walk.u8(&mut kind);
    walk.u32(&mut minimum);
    walk.u32(&mut percent);
    match Allocation::of(kind, Quantity(minimum), percent) {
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
