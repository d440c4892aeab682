//! Divides an aggressor's quantity among the displayed orders of one price, for instruments that do not use price-time
//! priority.
//!
//! If the aggressor wants everything that is displayed, all orders trade in order of time. Otherwise the instrument's
//! allocation decides how many whole lots each order gives, and the oldest orders get the remainder from rounding. An
//! order of the aggressor's own party gets a share too; self-trade prevention then decides what it loses. Only orders
//! that get a share are visited; `sizes.rs` finds them by their size.

use super::ladder::{Best, Level};
use super::pool::{Book, LANES, OrderPool};
use super::take::{Fill, FillSink, Limit};
use crate::table::NONE;
use lockstep_record::Side;

/// The allocation of an instrument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allocation {
    /// First come first served.
    PriceTime,
    /// Proportional to size. A share below `minimum` becomes 0.
    ProRata { minimum: u32 },
    /// The first order gives up to this percentage of what the aggressor wants, the others give the rest.
    TopShare { percent: u32 },
}

impl Allocation {
    /// Reads the allocation from the letter and the values of a definition. `None` if they are not valid together.
    pub fn of(letter: u8, minimum: u32, percent: u32) -> Option<Self> {
        match (letter, minimum, percent) {
            (b'F', 0, 0) => Some(Self::PriceTime),
            (b'P', minimum, 0) => Some(Self::ProRata { minimum }),
            (b'T', 0, percent @ 1..=100) => Some(Self::TopShare { percent }),
            _ => None,
        }
    }

    /// The letter, the minimum and the percentage. A value that this allocation does not use is 0.
    pub fn parts(self) -> (u8, u32, u32) {
        match self {
            Self::PriceTime => (b'F', 0, 0),
            Self::ProRata { minimum } => (b'P', minimum, 0),
            Self::TopShare { percent } => (b'T', 0, percent),
        }
    }
}

/// An allocation together with the lot size in which it counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sharing {
    pub allocation: Allocation,
    pub lot_size: u32,
}

/// One round of a pro-rata allocation.
#[derive(Clone, Copy, Debug)]
struct Round {
    /// Shares that the aggressor wants.
    wanted: u64,
    /// Shares of all orders at the price. This is more than `wanted`.
    displayed: u64,
    lot_size: u64,
    minimum: u64,
}

impl Round {
    /// The share of an order, before the remainder from rounding is given out.
    fn share(&self, open: u32) -> u32 {
        let share = u64::from(open) * self.wanted / self.displayed;
        let share = share - share % self.lot_size;
        // This is at most what the aggressor wants.
        if share < self.minimum {
            0
        } else {
            share as u32
        }
    }

    /// The smallest size of an order that gets a share.
    fn open_min(&self) -> i32 {
        let share_min = self.minimum.max(1).next_multiple_of(self.lot_size);
        let open =
            (u128::from(share_min) * u128::from(self.displayed)).div_ceil(u128::from(self.wanted));
        i32::try_from(open).unwrap_or(i32::MAX)
    }
}

impl OrderPool {
    /// Lets an aggressor take from displayed orders with an allocation other than price-time. Otherwise like `take`.
    pub fn take_shared<S: FillSink>(
        &mut self,
        book: &mut Book,
        side: Side,
        limit: Limit,
        mut open: u32,
        sharing: &Sharing,
        sink: &mut S,
    ) -> u32 {
        let against = side.opposite();
        let limit = limit.key(against);
        while open != 0 && sink.executions_left() != 0 {
            let lane = book.next_lane(against);
            if book.best[lane].key > limit {
                break;
            }
            open = if lane & 2 != 0 {
                self.take_level(book, lane, open, sink)
            } else {
                self.share_level(book, lane, open, sharing, sink)
            };
        }
        open
    }

    /// Starts or stops ranking the displayed orders of a book by size.
    pub fn set_ranked(&mut self, book: &Book, books_max: u32, ranked: bool) {
        self.sizes.set_ranked(book.id, books_max, ranked);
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
                }
            }
        }
    }

    /// Takes one round at the best price. Returns the shares that the aggressor still wants.
    fn share_level<S: FillSink>(
        &mut self,
        book: &mut Book,
        lane: usize,
        open: u32,
        sharing: &Sharing,
        sink: &mut S,
    ) -> u32 {
        let Best { key, level } = book.best[lane];
        let tick = key.tick(super::pool::side_of(lane));
        let displayed = self.levels.level(level).quantity;
        let open = if u64::from(open) >= displayed {
            self.give_all(level, lane, tick, open, sink)
        } else if let Allocation::TopShare { percent } = sharing.allocation {
            self.give_top_share(level, lane, tick, open, (percent, sharing.lot_size), sink)
        } else {
            self.give_shares(level, lane, tick, open, sharing, sink)
        };
        if self.levels.level(level).head == NONE {
            self.levels
                .vacate(&mut book.best[lane], &mut book.ladders[lane], level);
        }
        open
    }

    /// Takes everything that is displayed, because the aggressor wants at least this much.
    fn give_all<S: FillSink>(
        &mut self,
        level: u32,
        lane: usize,
        tick: u32,
        mut open: u32,
        sink: &mut S,
    ) -> u32 {
        // Reserve orders then display new shares at the end of the level; the next round takes those.
        let last = self.levels.level(level).tail;
        let mut slot = self.levels.level(level).head;
        loop {
            let next = self.orders[slot as usize].next;
            open = self.give(level, slot, lane, tick, open, open, sink);
            if slot == last || open == 0 || sink.executions_left() == 0 {
                return open;
            }
            slot = next;
        }
    }

    /// Takes the first order's percentage, then the rest from the others, and what is still missing from the first
    /// order again.
    fn give_top_share<S: FillSink>(
        &mut self,
        level: u32,
        lane: usize,
        tick: u32,
        wanted: u32,
        (percent, lot_size): (u32, u32),
        sink: &mut S,
    ) -> u32 {
        let Level { head, quantity, .. } = *self.level(level);
        let first = u64::from(self.order(head).open);
        let lot = u64::from(lot_size);
        let lots = (u64::from(wanted) * u64::from(percent)).div_ceil(100 * lot);
        // Rounded up to a lot, but at most what the order has.
        let share = (lots * lot).min(u64::from(wanted)).min(first);
        let over = u64::from(wanted) - share;
        // The other orders give what is left over, and the first order what they cannot give.
        let back = over.saturating_sub(quantity - first);
        let (mut open, mut left) = (wanted, wanted);
        let (mut slot, mut gives) = (head, (share + back) as u32);
        loop {
            let next = self.orders[slot as usize].next;
            open = self.give(level, slot, lane, tick, open, gives, sink);
            left -= gives;
            if left == 0 || open == 0 || sink.executions_left() == 0 {
                return open;
            }
            slot = next;
            gives = left.min(self.order(slot).open);
        }
    }

    /// Takes its share from each order, and the remainder from rounding from the oldest orders.
    fn give_shares<S: FillSink>(
        &mut self,
        level: u32,
        lane: usize,
        tick: u32,
        wanted: u32,
        sharing: &Sharing,
        sink: &mut S,
    ) -> u32 {
        let Level { head, quantity, .. } = *self.level(level);
        let Allocation::ProRata { minimum } = sharing.allocation else {
            return self.give_all(level, lane, tick, wanted, sink);
        };
        let round = Round {
            wanted: u64::from(wanted),
            displayed: quantity,
            lot_size: u64::from(sharing.lot_size),
            minimum: u64::from(minimum),
        };
        let open_min = round.open_min();
        let first = self.sizes.first(self.order(head), open_min);
        let mut over = wanted;
        let mut slot = first;
        let mut executions = sink.executions_left();
        while slot != NONE {
            if executions == 0 {
                // The round cannot be completed, and its remainder is unknown without a visit to all other orders.
                over = 0;
                break;
            }
            executions -= 1;
            over -= round.share(self.order(slot).open);
            slot = self.sizes.next(slot, open_min);
        }
        let (mut open, mut left) = (wanted, wanted);
        slot = if over == 0 { first } else { head };
        while left != 0 && open != 0 && sink.executions_left() != 0 {
            let order = self.orders[slot as usize];
            let share = round.share(order.open);
            let more = over.min(order.open - share);
            over -= more;
            let next = if over == 0 {
                self.sizes.next(slot, open_min)
            } else {
                order.next
            };
            open = self.give(level, slot, lane, tick, open, share + more, sink);
            left -= share + more;
            slot = next;
        }
        open
    }

    /// Takes at most this many shares from an order. Returns what the aggressor still wants.
    #[allow(clippy::too_many_arguments)]
    fn give<S: FillSink>(
        &mut self,
        level: u32,
        slot: u32,
        lane: usize,
        tick: u32,
        open: u32,
        gives: u32,
        sink: &mut S,
    ) -> u32 {
        let fill = self.meet(slot, lane, tick, (open, gives), sink);
        self.settle_fill(level, &fill, sink);
        open - fill.aggressor_loss
    }

    /// Reports a fill, subtracts the lost shares from the level, and removes the order if nothing of it is left.
    fn settle_fill<S: FillSink>(&mut self, level: u32, fill: &Fill, sink: &mut S) {
        let displays_next = sink.filled(fill);
        self.levels.level_mut(level).quantity -= u64::from(fill.resting_loss);
        let order = self.orders[fill.slot as usize];
        if fill.resting_open != 0 {
            self.sizes.change(fill.slot, &order);
            return;
        }
        self.sizes.leave(fill.slot, &order);
        self.detach(level, fill.slot);
        if displays_next == 0 {
            self.index.remove(fill.owner, fill.number, fill.slot);
            self.release(fill.slot);
        } else {
            self.attach(level, fill.slot, displays_next);
            let key = self.levels.key(level);
            self.sizes
                .enter(fill.slot, &self.orders[fill.slot as usize], key);
        }
    }

    /// Removes an order with nothing open from its level's list.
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

    /// Puts an order after all others of its level.
    fn attach(&mut self, level: u32, slot: u32, open: u32) {
        let entry = self.levels.level_mut(level);
        entry.quantity += u64::from(open);
        let last = entry.tail;
        entry.tail = slot;
        let order = &mut self.orders[slot as usize];
        (order.open, order.prev, order.next) = (open, last, NONE);
        if last == NONE {
            self.levels.level_mut(level).head = slot;
        } else {
            self.orders[last as usize].next = slot;
        }
    }
}
