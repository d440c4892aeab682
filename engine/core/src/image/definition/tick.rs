//! An instrument's tick table.

use crate::image::walk::Walk;
use crate::state::definition::tick::{TICK_BANDS_MAX, TickBand, TickTable};

pub(crate) fn walk_ticks(walk: &mut impl Walk, ticks: &mut TickTable) {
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
