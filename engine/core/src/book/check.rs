//! Consistency checks of whole books, for tests and the simulator. They read every order, so they are slow.

use super::pool::{Book, LANES, OrderPool};
use crate::table::NONE;

impl OrderPool {
    /// Checks one book. Returns its numbers of orders and levels, or the violated invariant.
    pub fn check_book(&self, book: &Book) -> Result<(u32, u32), &'static str> {
        let mut counts = (0, 0);
        for lane in 0..LANES {
            let occupied = self.levels.check(&book.best[lane], &book.ladders[lane])?;
            let mut levels = 0;
            let mut at = None;
            while let Some((level, tick)) = self.next_level(book, lane, at) {
                at = Some(level);
                levels += 1;
                counts.0 += self.check_level(book, lane, level, tick)?;
            }
            if levels != occupied {
                return Err("walking the levels does not visit each once");
            }
            counts.1 += levels;
            self.check_sizes(book, lane)?;
        }
        Ok(counts)
    }

    fn check_sizes(&self, book: &Book, lane: usize) -> Result<(), &'static str> {
        let mut at = None;
        let levels = core::iter::from_fn(|| {
            let (level, _) = self.next_level(book, lane, at)?;
            at = Some(level);
            at
        });
        let slots = levels.flat_map(|level| self.level_orders(level));
        let orders = slots.map(|slot| (slot, self.order(slot).open.0));
        self.sizes.check((book.id, lane), orders)
    }

    fn check_level(&self, book: &Book, lane: usize, id: u32, tick: u32) -> Result<u32, &'static str> {
        let level = self.level(id);
        let mut count = 0;
        let mut quantity = 0u64;
        let mut last = NONE;
        for slot in self.level_orders(id) {
            let order = self.order(slot);
            if order.open.is_zero() {
                return Err("a resting order has no open quantity");
            }
            if order.level != id || order.book() != book.id || order.lane() != lane {
                return Err("an order is not on the level that holds it");
            }
            if self.tick(order) != tick || order.prev != last {
                return Err("an order's price or link is wrong");
            }
            if self.find(order.owner, order.number) != slot {
                return Err("the index does not find a live order");
            }
            count += 1;
            quantity += u64::from(order.open);
            last = slot;
        }
        if level.tail != last || level.quantity != quantity {
            return Err("a level's tail or quantity does not match its orders");
        }
        Ok(count)
    }
}
