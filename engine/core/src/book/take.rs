//! Matching: an aggressor trades with the opposite side of the book.
//!
//! The best price trades first, displayed orders before hidden ones, then older orders before newer ones. The caller's
//! sink decides what happens when two orders meet and how much a reserve order displays next. This module only keeps
//! the price levels correct.

use super::ladder::{Best, Key, TICK_MAX};
use super::pool::{Book, OrderPool, side_of};
use crate::table::NONE;
use lockstep_prefetch::{prefetch, work};
use lockstep_record::Side;

/// The worst price at which an aggressor trades.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// No worse than this price, in ticks.
    Tick(u32),
    /// Any price.
    Market,
}

impl Limit {
    #[inline(always)]
    pub(super) fn key(self, against: Side) -> Key {
        match self {
            Self::Tick(tick) => Key::of(against, tick),
            Self::Market => Key(TICK_MAX),
        }
    }

    /// Whether an aggressor of `side` with this limit may trade at a price.
    pub(crate) fn allows(self, side: Side, tick: u32) -> bool {
        match (self, side) {
            (Self::Market, _) => true,
            (Self::Tick(limit), Side::Buy) => tick <= limit,
            (Self::Tick(limit), Side::Sell) => tick >= limit,
        }
    }
}

/// What happens when an aggressor meets a resting order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Meeting {
    Trade,
    /// The aggressor's remaining shares are cancelled.
    CancelAggressor,
    /// The whole resting order is cancelled.
    CancelResting,
    CancelBoth,
    /// Both lose the shares that they would have traded.
    Decrement,
}

/// One meeting of two orders. It is reported before a finished resting order leaves the book.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fill {
    pub meeting: Meeting,
    pub slot: u32,
    pub owner: u32,
    pub number: u32,
    /// Shares that trade, or would have traded without self-trade prevention.
    pub quantity: u32,
    /// Shares that the resting order loses.
    pub resting_loss: u32,
    /// Shares that the aggressor loses.
    pub aggressor_loss: u32,
    /// The resting order's price.
    pub tick: u32,
    /// Open shares of the resting order afterwards.
    pub resting_open: u32,
    pub hidden: bool,
}

/// Decides what happens when two orders meet, and receives the result.
pub(crate) trait FillSink {
    #[inline(always)]
    fn meets(&mut self, _owner: u32) -> Meeting {
        Meeting::Trade
    }

    /// How many more orders the aggressor may meet. At 0 matching stops, even if the aggressor could trade on.
    #[inline(always)]
    fn executions_left(&self) -> u32 {
        u32::MAX
    }

    /// Announces the order which may be met next; it may be `NONE`. The sink can prefetch its data. This changes no
    /// result.
    #[inline(always)]
    fn comes(&mut self, _slot: u32) {}

    /// Reports a fill. If the resting order has nothing open left, returns how many shares it displays next; 0 removes
    /// the order.
    fn filled(&mut self, fill: &Fill) -> u32;
}

impl Book {
    /// Returns whether an order would trade with any other within its limit.
    #[inline(always)]
    pub fn would_meet(&self, side: Side, limit: Limit) -> bool {
        let against = side.opposite();
        self.best[self.next_lane(against)].key <= limit.key(against)
    }
}

impl OrderPool {
    /// Lets an order take from the opposite side up to `limit`: best price first, displayed before hidden orders, then
    /// first come first served. Returns the shares that are left.
    #[inline]
    pub fn take<S: FillSink>(
        &mut self,
        book: &mut Book,
        side: Side,
        limit: Limit,
        mut open: u32,
        sink: &mut S,
    ) -> u32 {
        let against = side.opposite();
        let limit = limit.key(against);
        while open != 0 && sink.executions_left() != 0 {
            let lane = book.next_lane(against);
            // The best key of an empty ladder is worse than every limit.
            if book.best[lane].key > limit {
                break;
            }
            open = self.take_level(book, lane, open, sink);
        }
        open
    }

    pub(super) fn take_level<S: FillSink>(
        &mut self,
        book: &mut Book,
        lane: usize,
        mut open: u32,
        sink: &mut S,
    ) -> u32 {
        let Best { key, level } = book.best[lane];
        let tick = key.tick(side_of(lane));
        let mut lost = 0;
        let mut slot = self.levels.level(level).head;
        while slot != NONE && open != 0 && sink.executions_left() != 0 {
            let next = self.orders[slot as usize].next;
            prefetch(&self.orders, next as usize);
            sink.comes(next);
            let fill = self.meet(slot, lane, tick, (open, open), sink);
            open -= fill.aggressor_loss;
            lost += u64::from(fill.resting_loss);
            let displays_next = sink.filled(&fill);
            if fill.resting_open != 0 {
                break;
            }
            slot = if displays_next == 0 {
                self.leave(&fill)
            } else {
                self.move_back(level, slot, displays_next)
            };
        }
        let entry = self.levels.level_mut(level);
        entry.head = slot;
        entry.quantity -= lost;
        if slot == NONE {
            entry.tail = NONE;
            self.levels
                .vacate(&mut book.best[lane], &mut book.ladders[lane], level);
        } else {
            self.orders[slot as usize].prev = NONE;
        }
        open
    }

    /// Lets an aggressor take, at this price, from an order which is in no book. That order displays nothing
    /// afterwards. Returns what is left of the aggressor.
    pub fn take_held<S: FillSink>(&mut self, slot: u32, tick: u32, open: u32, sink: &mut S) -> u32 {
        let lane = self.orders[slot as usize].lane();
        let fill = self.meet(slot, lane, tick, (open, open), sink);
        let displays_next = sink.filled(&fill);
        debug_assert!(displays_next == 0);
        if fill.resting_open == 0 {
            self.leave(&fill);
        }
        open - fill.aggressor_loss
    }

    /// Lets an order and an aggressor with `open` shares meet for `wanted` of them. Returns what each of the two loses.
    #[inline(always)]
    pub(super) fn meet<S: FillSink>(
        &mut self,
        slot: u32,
        lane: usize,
        tick: u32,
        (open, wanted): (u32, u32),
        sink: &mut S,
    ) -> Fill {
        work::step();
        let order = &mut self.orders[slot as usize];
        let meeting = sink.meets(order.owner);
        let quantity = wanted.min(order.open);
        let (resting_loss, aggressor_loss) = match meeting {
            Meeting::Trade | Meeting::Decrement => (quantity, quantity),
            Meeting::CancelAggressor => (0, open),
            Meeting::CancelResting => (order.open, 0),
            Meeting::CancelBoth => (order.open, open),
        };
        order.open -= resting_loss;
        if meeting == Meeting::Trade {
            order.executed += quantity;
        }
        Fill {
            meeting,
            slot,
            owner: order.owner,
            number: order.number,
            quantity,
            resting_loss,
            aggressor_loss,
            tick,
            resting_open: order.open,
            hidden: lane & 2 != 0,
        }
    }

    /// Removes the first order of a level, which is finished. Returns the next order.
    #[inline(always)]
    fn leave(&mut self, fill: &Fill) -> u32 {
        let next = self.orders[fill.slot as usize].next;
        self.index.remove(fill.owner, fill.number, fill.slot);
        self.release(fill.slot);
        next
    }

    /// Moves the first order of a level to the end, with new open shares. Returns the order which is then the first.
    #[cold]
    fn move_back(&mut self, level: u32, slot: u32, open: u32) -> u32 {
        let entry = self.levels.level_mut(level);
        entry.quantity += u64::from(open);
        let last = entry.tail;
        let order = &mut self.orders[slot as usize];
        order.open = open;
        if last == slot {
            return slot;
        }
        entry.tail = slot;
        let first = order.next;
        order.next = NONE;
        order.prev = last;
        self.orders[last as usize].next = slot;
        first
    }
}
