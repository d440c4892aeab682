//! Allocates an aggressor's quantity among the displayed orders of one price, for instruments that
//! do not use price-time priority.
//!
//! If the aggressor covers the whole displayed quantity, all orders trade in time priority.
//! Otherwise the instrument's algorithm allocates whole lots to each order, and the oldest orders
//! get the rounding remainder. An order of the aggressor's own party gets an allocation too, to
//! which self-trade prevention then applies. Only orders that get an allocation are visited;
//! `sizes.rs` finds them by size.

use super::ladder::{Best, Level};
use super::pool::{Book, LANES, OrderPool};
use super::take::{Fill, FillSink, Limit};
use crate::table::{NONE, Progress};
use lockstep_record::codes::allocation_method;
use lockstep_record::{Quantity, Side};

/// The allocation algorithm of an instrument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allocation {
    /// First in, first out (FIFO).
    PriceTime,
    /// Proportional to size. An allocation below `minimum` becomes 0.
    ProRata {
        /// The smallest nonzero allocation, as a quantity.
        minimum: Quantity,
    },
    /// The first order gets up to this percentage of the aggressor's quantity; the orders behind it
    /// get the rest.
    TopShare {
        /// The first order's percentage of the aggressor's quantity, rounded up.
        percent: u32,
    },
}

impl Allocation {
    /// Reads the allocation from the code and the parameters of a definition. `None` if the
    /// combination is invalid.
    pub fn of(letter: u8, minimum: Quantity, percent: u32) -> Option<Self> {
        match (letter, minimum, percent) {
            (allocation_method::PRICE_TIME, Quantity::ZERO, 0) => Some(Self::PriceTime),
            (allocation_method::PRO_RATA, minimum, 0) => Some(Self::ProRata { minimum }),
            (allocation_method::TOP_SHARE, Quantity::ZERO, percent @ 1..=100) => Some(Self::TopShare { percent }),
            _ => None,
        }
    }

    /// The code, the minimum and the percentage. A parameter that this allocation does not use is
    /// 0.
    pub fn parts(self) -> (u8, u32, u32) {
        match self {
            Self::PriceTime => (allocation_method::PRICE_TIME, 0, 0),
            Self::ProRata { minimum } => (allocation_method::PRO_RATA, minimum.0, 0),
            Self::TopShare { percent } => (allocation_method::TOP_SHARE, 0, percent),
        }
    }
}

/// An allocation algorithm and the lot size to which it rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AllocationPolicy {
    pub allocation: Allocation,
    pub lot_size: Quantity,
}

/// One round of a pro-rata allocation.
#[derive(Clone, Copy, Debug)]
struct Round {
    /// The aggressor's remaining quantity.
    wanted: u64,
    /// Total displayed quantity at the price; more than `wanted`.
    displayed: u64,
    lot_size: u64,
    minimum: u64,
}

impl Round {
    /// An order's pro-rata share, before the rounding remainder is distributed.
    fn share(&self, open: Quantity) -> Quantity {
        let share = u64::from(open) * self.wanted / self.displayed;
        let share = share - share % self.lot_size;
        // The share is at most the aggressor's quantity, so it fits in a u32.
        if share < self.minimum { Quantity::ZERO } else { Quantity(share as u32) }
    }

    /// The smallest size of an order that gets a share; `None` if no order is that large.
    fn open_min(&self) -> Option<i32> {
        let share_min = self.minimum.max(1).next_multiple_of(self.lot_size);
        let open = (u128::from(share_min) * u128::from(self.displayed)).div_ceil(u128::from(self.wanted));
        i32::try_from(open).ok()
    }
}

impl OrderPool {
    /// Like `take`, for an allocation other than price-time.
    pub fn take_allocated<S: FillSink>(
        &mut self,
        book: &mut Book,
        side: Side,
        limit: Limit,
        mut open: Quantity,
        policy: &AllocationPolicy,
        sink: &mut S,
    ) -> Quantity {
        let against = side.opposite();
        let limit = limit.key(against);
        while !open.is_zero() && sink.executions_left() != 0 {
            let lane = book.next_lane(against);
            if book.best[lane].key > limit {
                break;
            }
            open = if lane & 2 != 0 {
                self.take_level(book, lane, open, sink)
            } else {
                self.allocate_level(book, lane, open, policy, sink)
            };
        }
        open
    }

    /// Starts or stops ranking the displayed orders of a book by size.
    pub fn set_ranked(&mut self, book: &Book, books_max: u32, ranked: bool, progress: Progress<'_>) {
        self.sizes.set_ranked(book.id, books_max, ranked, progress);
        if !ranked {
            return;
        }
        for lane in 0..LANES {
            let mut at = None;
            while let Some((level, _)) = self.next_level(book, lane, at) {
                at = Some(level);
                let key = self.levels.key(level);
                let mut slot = self.level(level).head;
                while slot != NONE {
                    let order = self.orders[slot as usize];
                    self.sizes.enter(slot, &order, key);
                    slot = order.next;
                    progress();
                }
            }
        }
    }

    /// Runs one allocation round at the best price. Returns the aggressor's remaining quantity.
    fn allocate_level<S: FillSink>(
        &mut self,
        book: &mut Book,
        lane: usize,
        open: Quantity,
        policy: &AllocationPolicy,
        sink: &mut S,
    ) -> Quantity {
        let Best { key, level } = book.best[lane];
        let tick = key.tick(super::pool::side_of(lane));
        let displayed = self.levels.level(level).quantity;
        let open = if u64::from(open) >= displayed {
            self.fill_all(level, lane, tick, open, sink)
        } else if let Allocation::TopShare { percent } = policy.allocation {
            self.fill_top_share(level, lane, tick, open, (percent, policy.lot_size), sink)
        } else {
            self.fill_pro_rata(level, lane, tick, open, policy, sink)
        };
        if self.levels.level(level).head == NONE {
            self.levels.vacate(&mut book.best[lane], &mut book.ladders[lane], level);
        }
        open
    }

    /// Fills every displayed order of a level. The aggressor's quantity covers them all.
    fn fill_all<S: FillSink>(
        &mut self,
        level: u32,
        lane: usize,
        tick: u32,
        mut open: Quantity,
        sink: &mut S,
    ) -> Quantity {
        // Reserve orders refresh at the back of the queue; the next round matches them.
        let last = self.levels.level(level).tail;
        let mut slot = self.levels.level(level).head;
        loop {
            let next = self.orders[slot as usize].next;
            open = self.fill_order(level, slot, lane, tick, open, open, sink);
            if slot == last || open.is_zero() || sink.executions_left() == 0 {
                return open;
            }
            slot = next;
        }
    }

    /// Allocates the percentage to the first order, the rest to the orders behind it, and any
    /// surplus to the first order again.
    fn fill_top_share<S: FillSink>(
        &mut self,
        level: u32,
        lane: usize,
        tick: u32,
        wanted: Quantity,
        (percent, lot_size): (u32, Quantity),
        sink: &mut S,
    ) -> Quantity {
        let Level { head, quantity, .. } = *self.level(level);
        let first = u64::from(self.order(head).open);
        let lot = u64::from(lot_size);
        let lots = (u64::from(wanted) * u64::from(percent)).div_ceil(100 * lot);
        // Rounded up to a lot, but at most the order's open quantity.
        let share = (lots * lot).min(u64::from(wanted)).min(first);
        let over = u64::from(wanted) - share;
        // The first order also gets what the orders behind it cannot absorb.
        let back = over.saturating_sub(quantity - first);
        let mut open = wanted;
        let mut left = wanted;
        let mut slot = head;
        let mut allocated = Quantity((share + back) as u32);
        loop {
            let next = self.orders[slot as usize].next;
            open = self.fill_order(level, slot, lane, tick, open, allocated, sink);
            left -= allocated;
            if left.is_zero() || open.is_zero() || sink.executions_left() == 0 {
                return open;
            }
            slot = next;
            allocated = left.min(self.order(slot).open);
        }
    }

    /// Allocates each order its pro-rata share, and the rounding remainder to the oldest orders.
    fn fill_pro_rata<S: FillSink>(
        &mut self,
        level: u32,
        lane: usize,
        tick: u32,
        wanted: Quantity,
        policy: &AllocationPolicy,
        sink: &mut S,
    ) -> Quantity {
        let Level { head, quantity, .. } = *self.level(level);
        let Allocation::ProRata { minimum } = policy.allocation else {
            return self.fill_all(level, lane, tick, wanted, sink);
        };
        let round = Round {
            wanted: u64::from(wanted),
            displayed: quantity,
            lot_size: u64::from(policy.lot_size),
            minimum: u64::from(minimum),
        };
        let (first, open_min) = match round.open_min() {
            Some(open_min) => (self.sizes.first(self.order(head), open_min), open_min),
            None => (NONE, i32::MAX),
        };
        let mut over = wanted;
        let mut slot = first;
        let mut executions = sink.executions_left();
        while slot != NONE {
            if executions == 0 {
                // The work limit cuts the round short, and computing the remainder would visit all
                // remaining orders.
                over = Quantity::ZERO;
                break;
            }
            executions -= 1;
            over -= round.share(self.order(slot).open);
            slot = self.sizes.next(slot, open_min);
        }
        let mut open = wanted;
        let mut left = wanted;
        slot = if over.is_zero() { first } else { head };
        while !left.is_zero() && !open.is_zero() && sink.executions_left() != 0 {
            let order = self.orders[slot as usize];
            let share = round.share(order.open);
            let more = over.min(order.open - share);
            over -= more;
            let next = if over.is_zero() { self.sizes.next(slot, open_min) } else { order.next };
            open = self.fill_order(level, slot, lane, tick, open, share + more, sink);
            left -= share + more;
            slot = next;
        }
        open
    }

    /// Matches up to `allocated` against one order. Returns the aggressor's remaining quantity.
    #[allow(clippy::too_many_arguments)]
    fn fill_order<S: FillSink>(
        &mut self,
        level: u32,
        slot: u32,
        lane: usize,
        tick: u32,
        open: Quantity,
        allocated: Quantity,
        sink: &mut S,
    ) -> Quantity {
        let fill = self.match_order(slot, lane, tick, open, allocated, sink);
        self.apply_fill(level, &fill, sink);
        open - fill.aggressor_loss
    }

    /// Reports a fill, subtracts its quantity from the level, and removes the order if it is
    /// exhausted.
    fn apply_fill<S: FillSink>(&mut self, level: u32, fill: &Fill, sink: &mut S) {
        let refresh_quantity = sink.filled(fill);
        self.levels.level_mut(level).quantity -= u64::from(fill.resting_loss);
        let order = self.orders[fill.slot as usize];
        if !fill.resting_open.is_zero() {
            self.sizes.change(fill.slot, &order);
            return;
        }
        self.sizes.leave(fill.slot, &order);
        self.detach(level, fill.slot);
        if refresh_quantity.is_zero() {
            self.index.remove(fill.owner, fill.number, fill.slot);
            self.release(fill.slot);
        } else {
            self.attach(level, fill.slot, refresh_quantity);
            let key = self.levels.key(level);
            self.sizes.enter(fill.slot, &self.orders[fill.slot as usize], key);
        }
    }

    /// Moves a resting order to the back of its level, with a new open quantity.
    pub fn requeue(&mut self, slot: u32, open: Quantity) {
        let order = self.orders[slot as usize];
        self.levels.level_mut(order.level).quantity -= u64::from(order.open);
        self.sizes.leave(slot, &order);
        self.detach(order.level, slot);
        self.attach(order.level, slot, open);
        let key = self.levels.key(order.level);
        self.sizes.enter(slot, &self.orders[slot as usize], key);
    }

    /// Unlinks an order from its level. The level's quantity does not change.
    fn detach(&mut self, level: u32, slot: u32) {
        let order = self.orders[slot as usize];
        if order.prev == NONE {
            self.levels.level_mut(level).head = order.next;
        } else {
            self.orders[order.prev as usize].next = order.next;
        }
        if order.next == NONE {
            self.levels.level_mut(level).tail = order.prev;
        } else {
            self.orders[order.next as usize].prev = order.prev;
        }
    }

    /// Appends an order to the queue of its level.
    fn attach(&mut self, level: u32, slot: u32, open: Quantity) {
        let entry = self.levels.level_mut(level);
        entry.quantity += u64::from(open);
        let last = entry.tail;
        entry.tail = slot;
        let order = &mut self.orders[slot as usize];
        order.open = open;
        order.prev = last;
        order.next = NONE;
        if last == NONE {
            self.levels.level_mut(level).head = slot;
        } else {
            self.orders[last as usize].next = slot;
        }
    }
}
