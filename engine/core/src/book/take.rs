//! Matching: an aggressor trades with the opposite side of the book.
//!
//! Priority is price, then displayed before hidden, then time. The caller's sink decides the
//! outcome of each match (self-trade prevention) and how much a reserve order displays next. This
//! module only maintains the price levels.

use super::ladder::{Best, Key, TICK_MAX};
use super::pool::{Book, OrderPool, side_of};
use crate::table::NONE;
use lockstep_prefetch::{prefetch, work};
use lockstep_record::{Quantity, Side};

/// The worst price at which an aggressor trades.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// No worse than this price, in ticks.
    Tick(u32),
    /// Any price: a market order.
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

    /// The limit of an aggressor of `side` that must not trade beyond the tick `edge` either.
    pub(crate) fn within(self, side: Side, edge: u32) -> Self {
        if self.allows(side, edge) { Self::Tick(edge) } else { self }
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

/// The outcome when an aggressor matches a resting order: a trade, or a self-trade prevention
/// action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MatchAction {
    Trade,
    /// The aggressor's remaining quantity is cancelled.
    CancelAggressor,
    /// The whole resting order is cancelled.
    CancelResting,
    CancelBoth,
    /// Both orders are reduced by the quantity that would have traded. An iceberg order then displays its next slice.
    DecrementSlice,
    /// Both orders are reduced in one step, as [`FillSink::decrement`] decides.
    Decrement,
}

/// The result of [`MatchAction::Decrement`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decrement {
    /// The quantity that the aggressor loses.
    pub quantity: Quantity,
    /// What is left of the resting order, including its reserve.
    pub left: Quantity,
}

/// One match of two orders. It is reported before an exhausted resting order leaves the book.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fill {
    pub action: MatchAction,
    pub slot: u32,
    pub owner: u32,
    pub number: u32,
    /// Quantity that trades, or would have traded without self-trade prevention.
    pub quantity: Quantity,
    /// Quantity removed from the resting order, without its reserve.
    pub resting_loss: Quantity,
    /// Quantity removed from the aggressor.
    pub aggressor_loss: Quantity,
    /// The resting order's price.
    pub tick: u32,
    /// Open quantity of the resting order after the match.
    pub resting_open: Quantity,
    pub hidden: bool,
}

impl Fill {
    /// Returns whether self-trade prevention removes the resting order together with its reserve.
    pub fn cancels_resting(&self) -> bool {
        match self.action {
            MatchAction::CancelResting | MatchAction::CancelBoth => true,
            MatchAction::Decrement => self.resting_open.is_zero(),
            MatchAction::Trade | MatchAction::DecrementSlice | MatchAction::CancelAggressor => false,
        }
    }
}

/// Decides the outcome of each match, and receives the result.
pub(crate) trait FillSink {
    #[inline(always)]
    fn action_for(&mut self, _owner: u32, _slot: u32) -> MatchAction {
        MatchAction::Trade
    }

    /// Decides [`MatchAction::Decrement`] for the order in `slot`, which has `open` in the book at `tick`. The
    /// aggressor loses at most `wanted`.
    fn decrement(&self, _slot: u32, _tick: u32, open: Quantity, wanted: Quantity) -> Decrement {
        let quantity = wanted.min(open);
        Decrement { quantity, left: open - quantity }
    }

    /// How many more orders the aggressor may match. At 0 matching stops, even if the aggressor is
    /// still marketable.
    #[inline(always)]
    fn executions_left(&self) -> u32 {
        u32::MAX
    }

    /// Hints the slot that may match next, or `NONE`, so that the sink can prefetch its data. It
    /// changes no result.
    #[inline(always)]
    fn prefetch_next(&mut self, _slot: u32) {}

    /// Reports a fill. If the resting order has no open quantity left, returns its next display
    /// quantity; 0 removes the order.
    fn filled(&mut self, fill: &Fill) -> Quantity;
}

impl Book {
    /// Returns whether an order with this limit would match any resting order.
    #[inline(always)]
    pub fn would_match(&self, side: Side, limit: Limit) -> bool {
        let against = side.opposite();
        self.best[self.next_lane(against)].key <= limit.key(against)
    }
}

impl OrderPool {
    /// Matches an order against the opposite side up to `limit`, by price, then displayed before
    /// hidden, then time. Returns the unfilled quantity.
    #[inline]
    pub fn take<S: FillSink>(
        &mut self,
        book: &mut Book,
        side: Side,
        limit: Limit,
        mut open: Quantity,
        sink: &mut S,
    ) -> Quantity {
        let against = side.opposite();
        let limit = limit.key(against);
        while !open.is_zero() && sink.executions_left() != 0 {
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
        mut open: Quantity,
        sink: &mut S,
    ) -> Quantity {
        let Best { key, level } = book.best[lane];
        let tick = key.tick(side_of(lane));
        let mut lost = 0;
        let mut slot = self.levels.level(level).head;
        while slot != NONE && !open.is_zero() && sink.executions_left() != 0 {
            let next = self.orders[slot as usize].next;
            prefetch(&self.orders, next as usize);
            sink.prefetch_next(next);
            let fill = self.match_order(slot, lane, tick, open, open, sink);
            open -= fill.aggressor_loss;
            lost += u64::from(fill.resting_loss);
            let refresh_quantity = sink.filled(&fill);
            if !fill.resting_open.is_zero() {
                break;
            }
            slot = if refresh_quantity.is_zero() {
                self.leave(&fill)
            } else {
                self.move_back(level, slot, refresh_quantity)
            };
        }
        let entry = self.levels.level_mut(level);
        entry.head = slot;
        entry.quantity -= lost;
        if slot == NONE {
            entry.tail = NONE;
            self.levels.vacate(&mut book.best[lane], &mut book.ladders[lane], level);
        } else {
            self.orders[slot as usize].prev = NONE;
        }
        open
    }

    /// Matches an aggressor against a held order at `tick`. A held order never refreshes. Returns
    /// the aggressor's remaining quantity.
    pub fn take_held<S: FillSink>(&mut self, slot: u32, tick: u32, open: Quantity, sink: &mut S) -> Quantity {
        let lane = self.orders[slot as usize].lane();
        let fill = self.match_order(slot, lane, tick, open, open, sink);
        let refresh_quantity = sink.filled(&fill);
        debug_assert!(refresh_quantity.is_zero());
        if fill.resting_open.is_zero() {
            self.leave(&fill);
        }
        open - fill.aggressor_loss
    }

    /// Matches up to `wanted` of an aggressor's `open` quantity against one order.
    #[inline(always)]
    pub(super) fn match_order<S: FillSink>(
        &mut self,
        slot: u32,
        lane: usize,
        tick: u32,
        open: Quantity,
        wanted: Quantity,
        sink: &mut S,
    ) -> Fill {
        work::step();
        let order = &mut self.orders[slot as usize];
        let action = sink.action_for(order.owner, slot);
        let mut quantity = wanted.min(order.open);
        let (resting_loss, aggressor_loss) = match action {
            MatchAction::Trade | MatchAction::DecrementSlice => (quantity, quantity),
            MatchAction::Decrement => {
                let decrement = sink.decrement(slot, tick, order.open, wanted);
                quantity = decrement.quantity;
                // The reserve goes first, so the display changes only if less than it is left.
                (order.open.saturating_sub(decrement.left), quantity)
            }
            MatchAction::CancelAggressor => (Quantity::ZERO, open),
            MatchAction::CancelResting => (order.open, Quantity::ZERO),
            MatchAction::CancelBoth => (order.open, open),
        };
        order.open -= resting_loss;
        if action == MatchAction::Trade {
            order.executed += quantity;
        }
        Fill {
            action,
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

    /// Removes the exhausted first order of a level. Returns the next order.
    #[inline(always)]
    fn leave(&mut self, fill: &Fill) -> u32 {
        let next = self.orders[fill.slot as usize].next;
        self.index.remove(fill.owner, fill.number, fill.slot);
        self.release(fill.slot);
        next
    }

    /// Moves the first order of a level to the back with a new open quantity. Returns the new first
    /// order.
    #[cold]
    fn move_back(&mut self, level: u32, slot: u32, open: Quantity) -> u32 {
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
