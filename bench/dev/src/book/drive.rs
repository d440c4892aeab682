//! Runs a stream through the order book and hashes its trades.
//!
//! Timed and untimed passes share this code. Only the validation pass checks each result.

use crate::workload::record::{Operation, TradeHash, WorkRecord};
use lockstep_core::book::{
    BookCapacity, BookError, OrderBook, OrderBooks, OrderKey, PrefetchHint, Prefetcher, TICK_MAX, Trade, TradeSink,
};
use lockstep_record::Quantity;
use std::hint::select_unpredictable;
use thiserror::Error;

/// Why a stream is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum StreamError {
    #[error("record {number}: order id {id}; the low half of an id must not be 0")]
    Id { number: usize, id: u64 },
    #[error("record {number}: price {price} is outside the tick range 0 to {TICK_MAX}")]
    Price { number: usize, price: i64 },
    #[error("record {number} adds order {id}, which is already live")]
    Live { number: usize, id: u64 },
    #[error("record {number} refers to order {id}, which is not live")]
    NotLive { number: usize, id: u64 },
    #[error("record {number}: {error}")]
    Refused { number: usize, error: BookError },
}

/// Hashes trades in the same way as the reference generator.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trades(pub TradeHash);

fn id(key: OrderKey) -> u64 {
    u64::from(key.owner - OWNER) << 32 | u64::from(key.number)
}

impl TradeSink for Trades {
    #[inline(always)]
    fn traded(&mut self, trade: &Trade) {
        let taker = id(trade.aggressor);
        let maker = id(trade.resting);
        self.0.trade(taker, maker, trade.quantity.0, i64::from(trade.tick));
    }
}

/// Owner of the ids below 2^32. The next 2^32 ids belong to the next owner, and so on.
const OWNER: u32 = 1;

#[inline(always)]
fn key(record: &WorkRecord) -> OrderKey {
    OrderKey { owner: OWNER.wrapping_add((record.id >> 32) as u32), number: record.id as u32 }
}

/// One or many books that execute records.
pub trait Driven {
    fn new(capacity: BookCapacity, books: u32) -> Self;
    /// Executes a record. `at` is its index in the stream. Returns false if the book rejects it.
    fn play(&mut self, at: usize, record: &WorkRecord, trades: &mut Trades) -> bool;
    /// Prefetches for the record at index `at`.
    fn prefetch_for(&self, ahead: &mut Prefetcher, at: usize, record: &WorkRecord);
    fn is_live(&self, key: OrderKey) -> bool;
    fn live(&self) -> u32;
}

#[inline(always)]
fn coming(record: &WorkRecord) -> PrefetchHint {
    PrefetchHint { key: key(record), side: record.side, tick: record.price as u32 }
}

/// A single book.
#[derive(Debug)]
pub struct One(pub OrderBook);

/// Many books, to which the stream's records are assigned round-robin.
#[derive(Debug)]
pub struct Many {
    books: OrderBooks,
    count: u32,
}

impl Many {
    /// The book for record number `at`. A stream has fewer than 2^32 records.
    #[inline(always)]
    fn book_of(&self, at: usize) -> u32 {
        at as u32 % self.count
    }
}

impl Driven for One {
    fn new(capacity: BookCapacity, _: u32) -> Self {
        Self(OrderBook::new(capacity))
    }

    #[inline(always)]
    fn play(&mut self, _: usize, record: &WorkRecord, trades: &mut Trades) -> bool {
        let key = key(record);
        let side = record.side;
        let tick = record.price as u32;
        let quantity = Quantity(record.quantity);
        // Uses comparisons instead of a jump table, so that a branch misprediction is resolved
        // earlier.
        match record.operation {
            Operation::Cancel => self.0.cancel(key).is_some(),
            Operation::Replace => self.0.replace(key, key, tick, quantity, trades).is_ok(),
            _ => self.0.add(key, side, tick, quantity, trades).is_ok(),
        }
    }

    #[inline(always)]
    fn prefetch_for(&self, ahead: &mut Prefetcher, _: usize, record: &WorkRecord) {
        self.0.prefetch_for(ahead, &coming(record));
    }

    fn is_live(&self, key: OrderKey) -> bool {
        self.0.order(key).is_some()
    }

    fn live(&self) -> u32 {
        self.0.len()
    }
}

impl Driven for Many {
    fn new(capacity: BookCapacity, books: u32) -> Self {
        Self { books: OrderBooks::new(capacity, books), count: books }
    }

    #[inline(always)]
    fn play(&mut self, at: usize, record: &WorkRecord, trades: &mut Trades) -> bool {
        let key = key(record);
        let tick = record.price as u32;
        let quantity = Quantity(record.quantity);
        match record.operation {
            Operation::Cancel => self.books.cancel(key).is_some(),
            Operation::Replace => self.books.replace(key, key, tick, quantity, trades).is_ok(),
            _ => {
                let book = self.book_of(at);
                let added = self.books.add(book, key, record.side, tick, quantity, trades);
                added.is_ok()
            }
        }
    }

    #[inline(always)]
    fn prefetch_for(&self, ahead: &mut Prefetcher, at: usize, record: &WorkRecord) {
        // A cancel does not specify its book. A branch on the kind of operation would be
        // unpredictable, so there is none.
        let rests = matches!(record.operation, Operation::Add | Operation::Aggress);
        let book = select_unpredictable(rests, self.book_of(at), 0);
        self.books.prefetch_for(ahead, book, &coming(record));
    }

    fn is_live(&self, key: OrderKey) -> bool {
        self.books.order(key).is_some()
    }

    fn live(&self) -> u32 {
        self.books.len()
    }
}

/// Results of the validation pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checked {
    pub trades: TradeHash,
    /// Peak number of live orders.
    pub live_max: u32,
    /// Live orders at the end.
    pub live_end: u32,
}

/// Checks that the book accepts every record. `capacity` applies to this pass only.
pub fn check<B: Driven>(
    records: &[WorkRecord],
    capacity: BookCapacity,
    books: u32,
) -> Result<(B, Checked), StreamError> {
    let mut book = B::new(capacity, books);
    let mut trades = Trades::default();
    let mut live_max = 0;
    for (number, record) in records.iter().enumerate() {
        let id = record.id;
        let price = record.price;
        let key = key(record);
        if key.number == 0 || key.owner < OWNER {
            return Err(StreamError::Id { number, id });
        }
        let names_live = book.is_live(key);
        let must_live = matches!(record.operation, Operation::Cancel | Operation::Replace);
        match (names_live, must_live) {
            (true, false) => return Err(StreamError::Live { number, id }),
            (false, true) => return Err(StreamError::NotLive { number, id }),
            _ => {}
        }
        if record.operation != Operation::Cancel && !(0..=i64::from(TICK_MAX)).contains(&price) {
            return Err(StreamError::Price { number, price });
        }
        if !book.play(number, record, &mut trades) {
            // The checks above rule out all other errors.
            let error = BookError::OrdersFull;
            return Err(StreamError::Refused { number, error });
        }
        live_max = live_max.max(book.live());
    }
    let checked = Checked { trades: trades.0, live_max, live_end: book.live() };
    Ok((book, checked))
}
