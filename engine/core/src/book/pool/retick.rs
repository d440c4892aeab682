//! Moves all price levels of a book to other ticks.

use super::{Book, LANES, OrderPool, side_of};
use crate::book::ladder::{Best, EMPTY_LEVEL, Key, Ladder, market_tick};
use crate::table::{NONE, Progress};
use core::mem::replace;

impl OrderPool {
    /// Moves each level to the tick that `convert` returns, which must preserve their order. Market orders stay. Orders
    /// keep their slots and their priority. Visits each order once, and works in a full pool.
    pub fn retick(&mut self, book: &mut Book, convert: impl Fn(u32) -> u32, progress: Progress<'_>) {
        for lane in 0..LANES {
            let side = side_of(lane);
            let mut old_best = replace(&mut book.best[lane], Best::NONE);
            let mut old_ladder = replace(&mut book.ladders[lane], Ladder::EMPTY);
            while !old_best.is_none() {
                let from = old_best.level;
                let tick = old_best.key.tick(side);
                let key = Key::of(side, if tick == market_tick(side) { tick } else { convert(tick) });
                // Vacating first frees the level that the new ladder needs.
                let level = replace(self.levels.level_mut(from), EMPTY_LEVEL);
                self.levels.vacate(&mut old_best, &mut old_ladder, from);
                let to = self.levels.occupy(&mut book.best[lane], &mut book.ladders[lane], key);
                let displaced = replace(self.levels.level_mut(to), level);
                assert!(displaced.head == NONE, "two price levels were moved to one tick");
                let mut slot = level.head;
                while slot != NONE {
                    let order = &mut self.orders[slot as usize];
                    order.level = to;
                    self.sizes.leave(slot, order);
                    self.sizes.enter(slot, order, key);
                    slot = order.next;
                    progress();
                }
            }
        }
    }
}
