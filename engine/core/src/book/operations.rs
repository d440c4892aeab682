//! The operations of the public order books, shared by [`super::OrderBook`] and [`super::OrderBooks`].

use super::index::Bucket;
use super::ladder::TICK_MAX;
use super::pool::{Book, NewOrder, OrderPool, lane};
use super::take::{Fill, FillSink, Limit};
use super::{BookError, OrderKey, Side, Trade, TradeSink};
use crate::table::NONE;
use lockstep_record::Quantity;

impl OrderPool {
    /// Validates the values of a new order.
    #[inline(always)]
    pub(super) fn check(number: u32, tick: u32, quantity: Quantity) -> Result<(), BookError> {
        if (number == 0) | quantity.is_zero() | (tick > TICK_MAX) {
            return Err(refusal(tick));
        }
        Ok(())
    }

    /// Adds an order, as [`super::OrderBook::add`] does.
    #[inline(always)]
    pub(super) fn add<S: TradeSink>(
        &mut self,
        book: &mut Book,
        key: OrderKey,
        side: Side,
        tick: u32,
        quantity: Quantity,
        sink: &mut S,
    ) -> Result<Quantity, BookError> {
        Self::check(key.number, tick, quantity)?;
        if self.is_full() {
            return Err(BookError::OrdersFull);
        }
        if self.lacks_level(book, lane(side, false), tick) {
            return Err(BookError::LevelsFull);
        }
        Ok(self.enter(book, key, side, tick, quantity, sink))
    }

    #[inline(always)]
    fn enter<S: TradeSink>(
        &mut self,
        book: &mut Book,
        key: OrderKey,
        side: Side,
        tick: u32,
        quantity: Quantity,
        sink: &mut S,
    ) -> Quantity {
        debug_assert!(self.find(key.owner, key.number) == NONE, "the key is live");
        let mut open = quantity;
        if book.crosses(side, tick) {
            open = self.take_for(book, key, side, Limit::Tick(tick), quantity, sink);
        }
        if !open.is_zero() {
            let new = NewOrder { owner: key.owner, number: key.number, open, executed: Quantity::ZERO, hidden: false };
            self.rest(book, side, tick, &new);
        }
        open
    }

    /// Executes an order, as [`super::OrderBook::take`] does.
    #[inline(never)]
    pub(super) fn take_for<S: TradeSink>(
        &mut self,
        book: &mut Book,
        key: OrderKey,
        side: Side,
        limit: Limit,
        quantity: Quantity,
        sink: &mut S,
    ) -> Quantity {
        let mut trades = Trades { aggressor: key, sink };
        self.take(book, side, limit, quantity, &mut trades)
    }

    /// Reduces a live order, as [`super::OrderBook::reduce`] does.
    pub(super) fn lower(&mut self, book: &mut Book, slot: u32, bucket: Bucket, open: Quantity) -> Quantity {
        let before = self.order(slot).open;
        if open.is_zero() {
            self.remove_at(book, slot, bucket);
        } else if open < before {
            self.reduce(slot, open);
        }
        before.saturating_sub(open)
    }

    /// Replaces a live order, as [`super::OrderBook::replace`] does. The values have been checked.
    #[inline(always)]
    #[allow(clippy::too_many_arguments)]
    pub(super) fn replace_at<S: TradeSink>(
        &mut self,
        book: &mut Book,
        slot: u32,
        bucket: Bucket,
        new: OrderKey,
        tick: u32,
        quantity: Quantity,
        sink: &mut S,
    ) -> Result<Quantity, BookError> {
        let order = *self.order(slot);
        let side = order.side();
        let is_only_order = order.prev == NONE && order.next == NONE;
        if !is_only_order && self.lacks_level(book, lane(side, false), tick) {
            return Err(BookError::LevelsFull);
        }
        self.remove_at(book, slot, bucket);
        Ok(self.enter(book, new, side, tick, quantity, sink))
    }
}

#[cold]
fn refusal(tick: u32) -> BookError {
    if tick > TICK_MAX { BookError::Tick(tick) } else { BookError::Zero }
}

struct Trades<'a, S> {
    aggressor: OrderKey,
    sink: &'a mut S,
}

impl<S: TradeSink> FillSink for Trades<'_, S> {
    #[inline(always)]
    fn filled(&mut self, fill: &Fill) -> Quantity {
        self.sink.traded(&Trade {
            resting: OrderKey { owner: fill.owner, number: fill.number },
            aggressor: self.aggressor,
            tick: fill.tick,
            quantity: fill.quantity,
            resting_open: fill.resting_open,
        });
        Quantity::ZERO
    }
}
