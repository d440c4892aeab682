//! An instrument's prices and volume of the day.

use crate::image::walk::Walk;
use crate::state::market::statistics::Statistics;

pub(crate) fn walk_statistics(walk: &mut impl Walk, statistics: &mut Statistics) {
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
