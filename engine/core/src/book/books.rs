//! `OrderBooks`: the books of many instruments in one pool, as the state machine uses them.

use super::pool::{Book, OrderPool, lane};
use super::{BookCapacity, BookError, LiveOrder, OrderKey, PrefetchHint, Prefetcher, Side, TradeSink, depth};
use crate::table::NONE;
use alloc::vec::Vec;
use lockstep_record::Quantity;

/// The books of many instruments, numbered from 0. A key can be live in only one of them.
///
/// ```
/// use lockstep_core::book::{BookCapacity, BookError, OrderBooks, OrderKey, Quantity, Side, Trade};
///
/// let mut books = OrderBooks::new(BookCapacity { orders_max: 1_000, levels_max: 100 }, 2);
/// let mut sink = |_: &Trade| {};
/// let key = |number| OrderKey { owner: 7, number };
/// books.add(0, key(1), Side::Sell, 100, Quantity(30), &mut sink).unwrap();
/// // Orders of different instruments do not trade with each other.
/// assert_eq!(books.add(1, key(2), Side::Buy, 100, Quantity(40), &mut sink), Ok(Quantity(40)));
/// // An order is found without naming its book.
/// assert_eq!(books.cancel(key(1)).unwrap().quantity, Quantity(30));
/// assert_eq!(books.best(1, Side::Buy), Some(100));
/// assert_eq!(books.add(2, key(3), Side::Buy, 1, Quantity(1), &mut sink), Err(BookError::NoBook(2)));
/// ```
#[derive(Debug)]
pub struct OrderBooks {
    pool: OrderPool,
    books: Vec<Lines>,
}

/// A book that shares no cache line with another book.
#[derive(Debug)]
#[repr(C, align(64))]
struct Lines(Book);

impl OrderBooks {
    /// Creates the books and allocates all memory that they will ever use. The capacity is shared
    /// by all books.
    ///
    /// # Panics
    ///
    /// If a capacity exceeds [`super::ORDERS_MAX`] or [`super::LEVELS_MAX`], or if `books` is 0 or
    /// above 2^30.
    pub fn new(bounds: BookCapacity, books: u32) -> Self {
        assert!((1..=1 << 30).contains(&books), "the number of books must be between 1 and 2^30, got {books}");
        let mut pool = OrderPool::new();
        pool.grow(bounds.orders_max, bounds.levels_max, 0, &mut || ());
        Self { pool, books: (0..books).map(Book::new).map(Lines).collect() }
    }

    /// Adds a limit order to a book, like [`super::OrderBook::add`].
    ///
    /// # Errors
    ///
    /// [`BookError::NoBook`] if `book` is out of range, and the errors of
    /// [`super::OrderBook::add`].
    #[inline(always)]
    pub fn add<S: TradeSink>(
        &mut self,
        book: u32,
        key: OrderKey,
        side: Side,
        tick: u32,
        quantity: Quantity,
        sink: &mut S,
    ) -> Result<Quantity, BookError> {
        let Some(Lines(at)) = self.books.get_mut(book as usize) else {
            return Err(BookError::NoBook(book));
        };
        self.pool.add(at, key, side, tick, quantity, sink)
    }

    /// Cancels an order in any book, like [`super::OrderBook::cancel`].
    #[inline(always)]
    pub fn cancel(&mut self, key: OrderKey) -> Option<LiveOrder> {
        let (slot, bucket) = self.pool.find_with_bucket(key.owner, key.number);
        (slot != NONE).then(|| {
            let book = &mut self.books[self.pool.order(slot).book() as usize].0;
            let order = self.pool.live_order(slot);
            self.pool.remove_at(book, slot, bucket);
            order
        })
    }

    /// Reduces an order in any book, like [`super::OrderBook::reduce`] and with the same errors.
    pub fn reduce(&mut self, key: OrderKey, open: Quantity) -> Result<Quantity, BookError> {
        let (slot, bucket) = self.pool.find_with_bucket(key.owner, key.number);
        if slot == NONE {
            return Err(BookError::NotLive);
        }
        let book = &mut self.books[self.pool.order(slot).book() as usize].0;
        Ok(self.pool.lower(book, slot, bucket, open))
    }

    /// Replaces an order within its book, like [`super::OrderBook::replace`] and with the same
    /// errors.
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
        let book = &mut self.books[self.pool.order(slot).book() as usize].0;
        self.pool.replace_at(book, slot, bucket, new, tick, quantity, sink)
    }

    /// Hints an upcoming operation, like [`super::OrderBook::prefetch_for`]. `book` is the book of a
    /// new order; for other operations it may be any number.
    #[inline(always)]
    pub fn prefetch_for(&self, ahead: &mut Prefetcher, book: u32, hint: &PrefetchHint) {
        let last = self.books.len() - 1;
        let at = |id: u32| &self.books[(id as usize).min(last)].0;
        ahead.prefetch_for::<true>(&self.pool, book, hint, at);
    }

    /// Side, price and open quantity of a live order in any book.
    #[inline]
    pub fn order(&self, key: OrderKey) -> Option<LiveOrder> {
        let slot = self.pool.find(key.owner, key.number);
        (slot != NONE).then(|| self.pool.live_order(slot))
    }

    /// Price of a book's best level, in ticks. `None` if the side is empty or the book does not exist.
    pub fn best(&self, book: u32, side: Side) -> Option<u32> {
        self.books.get(book as usize)?.0.best(side)
    }

    /// Price levels of one side of a book, best first, as (tick, open quantity, order count).
    pub fn depth(&self, book: u32, side: Side) -> impl Iterator<Item = (u32, u64, u32)> + '_ {
        let book = self.books.get(book as usize).into_iter();
        book.flat_map(move |book| depth(&self.pool, &book.0, lane(side, false)))
    }

    /// Number of live orders in all books.
    pub fn len(&self) -> u32 {
        self.pool.live()
    }

    /// Returns whether no book has a live order.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Checks every book in linear time. The error describes the violated invariant.
    pub fn check_invariants(&self) -> Result<(), &'static str> {
        let mut orders = 0;
        let mut levels = 0;
        for Lines(book) in &self.books {
            let counts = self.pool.check_book(book)?;
            orders += counts.0;
            levels += counts.1;
        }
        if orders != self.pool.live() {
            return Err("the slab and the books disagree on the number of orders");
        }
        if levels != self.pool.levels.occupied() {
            return Err("the pool and the books disagree on the number of levels");
        }
        Ok(())
    }
}
