//! The order book as a library, usable without sessions, trading days or records.
//!
//! [`OrderBook`] is the book of one instrument, [`OrderBooks`] holds many. Both use the same pool, price levels and
//! index as the state machine. Call `add`, `cancel`, `reduce` and `replace`; a [`TradeSink`]
//! receives the trades.
//!
//! Prices are in ticks, from 0 to [`TICK_MAX`], and quantities are in whole units. Matching follows
//! price-time priority, and each trade is at the resting order's price (`docs/reference/matching.md`). All
//! memory is allocated on construction.
//!
//! ```
//! use lockstep_core::book::{BookCapacity, OrderBook, OrderKey, Quantity, Side, Trade};
//!
//! let mut book = OrderBook::new(BookCapacity { orders_max: 1_000, levels_max: 100 });
//! let mut trades = Vec::new();
//! let mut sink = |trade: &Trade| trades.push(*trade);
//! let key = |number| OrderKey { owner: 1, number };
//! book.add(key(1), Side::Sell, 100, Quantity(30), &mut sink).unwrap();
//! book.add(key(2), Side::Sell, 101, Quantity(30), &mut sink).unwrap();
//! // Takes 30 at 100 and 10 at 101; nothing is left to rest.
//! assert_eq!(book.add(key(3), Side::Buy, 101, Quantity(40), &mut sink), Ok(Quantity::ZERO));
//! assert_eq!(book.best(Side::Sell), Some(101));
//! let cancelled = book.cancel(key(2)).unwrap();
//! assert_eq!((cancelled.side, cancelled.tick, cancelled.quantity), (Side::Sell, 101, Quantity(20)));
//! assert_eq!((trades[0].tick, trades[0].quantity, trades[1].quantity), (100, Quantity(30), Quantity(10)));
//! ```

#![warn(missing_docs)]

pub(crate) mod allocation;
mod books;
mod check;
mod index;
pub(crate) mod ladder;
mod operations;
pub(crate) mod pool;
pub(crate) mod prefetcher;
pub(crate) mod ranking;
pub(crate) mod take;
pub(crate) mod uncross;

pub use books::OrderBooks;
pub use ladder::{LEVELS_MAX, TICK_MAX};
pub use lockstep_record::{Quantity, Side};
pub use pool::ORDERS_MAX;
pub use prefetcher::{PrefetchHint, Prefetcher};
pub use take::Limit;

use crate::table::NONE;
use pool::{Book, OrderPool, lane};
use thiserror::Error;

/// The capacity of a book. An operation that would exceed it fails and leaves the book unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BookCapacity {
    /// Live orders, at most [`ORDERS_MAX`].
    pub orders_max: u32,
    /// Occupied price levels of both sides together, at most [`LEVELS_MAX`].
    pub levels_max: u32,
}

/// Identifies a live order. The caller chooses it, like OUCH's UserRefNum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OrderKey {
    /// Opaque id of the order's owner, such as a session.
    pub owner: u32,
    /// The owner's number for the order; never 0.
    pub number: u32,
}

/// A live order, or one that has just been cancelled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LiveOrder {
    /// Buy or sell.
    pub side: Side,
    /// Limit price, in ticks.
    pub tick: u32,
    /// Open quantity.
    pub quantity: Quantity,
}

/// One trade, at the resting order's price.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Trade {
    /// The order that was in the book (maker).
    pub resting: OrderKey,
    /// The incoming order (taker).
    pub aggressor: OrderKey,
    /// Price, in ticks.
    pub tick: u32,
    /// Traded quantity.
    pub quantity: Quantity,
    /// Open quantity of the resting order after the trade; 0 if it is filled.
    pub resting_open: Quantity,
}

/// Receives the trades in the order in which they happen.
pub trait TradeSink {
    /// Called once per trade, before the operation that caused it returns.
    fn traded(&mut self, trade: &Trade);
}

impl<F: FnMut(&Trade)> TradeSink for F {
    #[inline(always)]
    fn traded(&mut self, trade: &Trade) {
        self(trade);
    }
}

/// Why an operation failed. The book is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum BookError {
    /// The order number or the quantity is 0.
    #[error("order number and quantity must not be 0")]
    Zero,
    /// The price is above [`TICK_MAX`].
    #[error("tick {0} is above the maximum, 2,147,483,647")]
    Tick(u32),
    /// The book holds [`BookCapacity::orders_max`] orders.
    #[error("the book is full: orders_max is reached")]
    OrdersFull,
    /// The order needs a new price level, and [`BookCapacity::levels_max`] levels are occupied.
    #[error("the book is full: levels_max is reached")]
    LevelsFull,
    /// The order was filled, cancelled or never added.
    #[error("no live order has this key")]
    NotLive,
    /// The book id is out of range for these [`OrderBooks`].
    #[error("there is no book {0}")]
    NoBook(u32),
}

/// One instrument's book in price-time priority.
#[derive(Debug)]
pub struct OrderBook {
    pool: OrderPool,
    book: Book,
}

impl OrderBook {
    /// Creates the book and allocates all memory that it will ever use.
    ///
    /// # Panics
    ///
    /// If a capacity exceeds [`ORDERS_MAX`] or [`LEVELS_MAX`].
    pub fn new(bounds: BookCapacity) -> Self {
        let mut pool = OrderPool::new();
        pool.grow(bounds.orders_max, bounds.levels_max, 0, &mut || ());
        Self { pool, book: Book::new(0) }
    }

    /// Adds a limit order. It matches at prices up to `tick`, and the remainder rests. Returns the
    /// resting quantity.
    ///
    /// `key` must not be live; only debug builds check this.
    ///
    /// # Errors
    ///
    /// [`BookError::Zero`] or [`BookError::Tick`] for an invalid order. [`BookError::OrdersFull`]
    /// or [`BookError::LevelsFull`] if a remainder could not rest, even if the order would have
    /// filled completely.
    #[inline(always)]
    pub fn add<S: TradeSink>(
        &mut self,
        key: OrderKey,
        side: Side,
        tick: u32,
        quantity: Quantity,
        sink: &mut S,
    ) -> Result<Quantity, BookError> {
        self.pool.add(&mut self.book, key, side, tick, quantity, sink)
    }

    /// Executes an immediate-or-cancel (IOC) order up to `limit`. Returns the unfilled quantity,
    /// which does not rest.
    #[inline]
    pub fn take<S: TradeSink>(
        &mut self,
        key: OrderKey,
        side: Side,
        limit: Limit,
        quantity: Quantity,
        sink: &mut S,
    ) -> Quantity {
        self.pool.take_for(&mut self.book, key, side, limit, quantity, sink)
    }

    /// Cancels an order. Returns the cancelled order, or `None` if it is not live.
    #[inline(always)]
    pub fn cancel(&mut self, key: OrderKey) -> Option<LiveOrder> {
        let (slot, bucket) = self.pool.find_with_bucket(key.owner, key.number);
        (slot != NONE).then(|| {
            let order = self.pool.live_order(slot);
            self.pool.remove_at(&mut self.book, slot, bucket);
            order
        })
    }

    /// Reduces the open quantity of an order to `open`, keeping its time priority, and returns the
    /// removed quantity. 0 cancels the order. Does nothing unless `open` is below the current
    /// quantity.
    ///
    /// # Errors
    ///
    /// [`BookError::NotLive`] if no live order has this key.
    pub fn reduce(&mut self, key: OrderKey, open: Quantity) -> Result<Quantity, BookError> {
        let (slot, bucket) = self.pool.find_with_bucket(key.owner, key.number);
        if slot == NONE {
            return Err(BookError::NotLive);
        }
        Ok(self.pool.lower(&mut self.book, slot, bucket, open))
    }

    /// Cancels an order and enters a new one on the same side, which loses time priority and may
    /// trade, as with OUCH's Replace Order. Returns the resting quantity. `new` is either the old
    /// key or a key that is not live.
    ///
    /// # Errors
    ///
    /// [`BookError::Zero`], [`BookError::Tick`], [`BookError::NotLive`] or
    /// [`BookError::LevelsFull`]. The original order stays in the book.
    #[inline(always)]
    pub fn replace<S: TradeSink>(
        &mut self,
        key: OrderKey,
        new: OrderKey,
        tick: u32,
        quantity: Quantity,
        sink: &mut S,
    ) -> Result<Quantity, BookError> {
        OrderPool::check(new.number, tick, quantity)?;
        let (slot, bucket) = self.pool.find_with_bucket(key.owner, key.number);
        if slot == NONE {
            return Err(BookError::NotLive);
        }
        self.pool.replace_at(&mut self.book, slot, bucket, new, tick, quantity, sink)
    }

    /// Prefetches for the operation that comes [`Prefetcher::DISTANCE`] operations after the next one. A
    /// wrong hint costs time but changes no result.
    #[inline(always)]
    pub fn prefetch_for(&self, ahead: &mut Prefetcher, hint: &PrefetchHint) {
        ahead.prefetch_for::<false>(&self.pool, 0, hint, |_| &self.book);
    }

    /// Price of the best level, in ticks. `None` if the side is empty.
    #[inline]
    pub fn best(&self, side: Side) -> Option<u32> {
        self.book.best(side)
    }

    /// Number of live orders.
    pub fn len(&self) -> u32 {
        self.pool.live()
    }

    /// Returns whether the book has no live order.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Side, price and open quantity of a live order.
    #[inline]
    pub fn order(&self, key: OrderKey) -> Option<LiveOrder> {
        let slot = self.pool.find(key.owner, key.number);
        (slot != NONE).then(|| self.pool.live_order(slot))
    }

    /// Price levels of one side, best first, as (tick, open quantity, order count). Counting visits
    /// every order.
    pub fn depth(&self, side: Side) -> impl Iterator<Item = (u32, u64, u32)> + '_ {
        depth(&self.pool, &self.book, lane(side, false))
    }

    /// Bytes of memory per order of capacity, including its index entry but not its price level.
    pub const fn bytes_per_order() -> usize {
        OrderPool::bytes_per_order()
    }

    /// Checks the whole book in linear time. The error describes the violated invariant.
    pub fn check_invariants(&self) -> Result<(), &'static str> {
        let (orders, levels) = self.pool.check_book(&self.book)?;
        if orders != self.pool.live() {
            return Err("the slab and the book disagree on the number of orders");
        }
        if levels != self.pool.levels.occupied() {
            return Err("the pool and the book disagree on the number of levels");
        }
        Ok(())
    }
}

/// Levels of a ladder, best first, as (tick, open quantity, order count). Counting visits every
/// order.
pub(crate) fn depth<'a>(
    pool: &'a OrderPool,
    book: &'a Book,
    lane: usize,
) -> impl Iterator<Item = (u32, u64, u32)> + 'a {
    let mut at = None;
    core::iter::from_fn(move || {
        let (level, tick) = pool.next_level(book, lane, at)?;
        at = Some(level);
        let orders = pool.level_orders(level).count() as u32;
        Some((tick, pool.level(level).quantity, orders))
    })
}
