//! Prefetches the memory that the next operations on a book will need.
//!
//! A cancel reads the index, the order, its price level and its neighbours in a chain of dependent
//! loads. In a large book each load misses the cache, so the loads of later operations are
//! pipelined in four steps while earlier operations execute. The steps are the same for all
//! operations, because an unnecessary prefetch costs less than a mispredicted branch. This module
//! never changes a book, and no outcome depends on what it reads.

pub(crate) use super::index::Bucket;
use super::ladder::Key;
use super::pool::{Book, Order, OrderPool, lane};
use super::{Limit, OrderKey, Side};
use crate::table::NONE;
use core::hint::select_unpredictable;
use lockstep_prefetch::{prefetch, prefetch_line};

/// Describes an upcoming operation, so that its memory can be prefetched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PrefetchHint {
    /// Key of the order to cancel, reduce or replace, or of the new order.
    pub key: OrderKey,
    /// Side of a new order.
    pub side: Side,
    /// Limit price of a new order, in ticks.
    pub tick: u32,
}

/// What the prefetch steps have resolved so far for one operation. The size is a power of two, so
/// that indexing is a shift.
#[derive(Clone, Copy, Debug)]
#[repr(align(32))]
struct Resolved {
    bucket: Bucket,
    /// Slot of the order with this key, or `NONE` for a new order.
    slot: u32,
    /// The book of a new order.
    book: u32,
    side: Side,
    tick: u32,
    /// Level of the order, or the level that a new order would join if its price is near the best.
    level: u32,
    /// First level of the other side with which a new order would trade, or `NONE`.
    match_level: u32,
}

const UNRESOLVED: Resolved =
    Resolved { bucket: Bucket::FIRST, slot: NONE, book: 0, side: Side::Buy, tick: 0, level: NONE, match_level: NONE };

/// Number of operations between two steps of the same operation.
pub(crate) const STEP: usize = 4;
pub(crate) const RING: usize = 16;

/// The prefetch pipeline: operations that were hinted and are not yet executed.
#[derive(Clone, Debug)]
pub struct Prefetcher {
    ring: [Resolved; RING],
    hinted: usize,
}

impl Default for Prefetcher {
    fn default() -> Self {
        Self { ring: [UNRESOLVED; RING], hinted: 0 }
    }
}

impl Prefetcher {
    /// How many operations ahead of its execution an operation should be hinted.
    pub const DISTANCE: usize = 4 * STEP - 1;

    /// Takes the first step of an operation and the next step of each operation hinted before it.
    /// `book` must return a book for any id.
    ///
    /// `MANY` means that the pool has many books. A marketable operation then also prefetches the
    /// orders that it will match. In a single book those are usually cached, and the prefetch costs
    /// more than it saves.
    #[inline(always)]
    pub(super) fn prefetch_for<'a, const MANY: bool>(
        &mut self,
        pool: &OrderPool,
        id: u32,
        hint: &PrefetchHint,
        book: impl Fn(u32) -> &'a Book,
    ) {
        let now = self.hinted;
        self.hinted = now.wrapping_add(1);
        book(id).warm(lane(hint.side, false));
        self.ring[now % RING] = Resolved {
            bucket: pool.warm_key(hint.key.owner, hint.key.number),
            book: id,
            side: hint.side,
            tick: hint.tick,
            ..UNRESOLVED
        };
        let second = &mut self.ring[now.wrapping_sub(STEP) % RING];
        second.slot = pool.warm_order(second.bucket);
        if MANY {
            // Few new orders trade, so the processor predicts the branch below well. A branch on `slot` would be
            // unpredictable.
            let matched = book(second.book).first_match_level(second.side, second.tick);
            let matched = select_unpredictable(second.slot == NONE, matched, NONE);
            if matched != NONE {
                pool.levels.warm(matched);
                second.match_level = matched;
            }
        }
        let third = &mut self.ring[now.wrapping_sub(2 * STEP) % RING];
        let order = pool.warm_links(third.slot);
        book(order.book()).warm(order.lane());
        let rests = pool.level_at(book(third.book), third.side, third.tick);
        third.level = select_unpredictable(third.slot == NONE, rests, order.level);
        pool.levels.warm(third.level);
        if MANY && third.match_level != NONE {
            pool.warm_match_first(third.match_level);
        }
        let fourth = self.ring[now.wrapping_sub(3 * STEP) % RING];
        pool.warm_tail(fourth.level, fourth.slot);
        if MANY && fourth.match_level != NONE {
            pool.warm_match_next(fourth.match_level);
        }
    }
}

impl Book {
    /// Prefetches the lines with the best prices and with one ladder.
    #[inline(always)]
    pub fn warm(&self, lane: usize) {
        prefetch_line(&self.best);
        prefetch_line(&self.ladders[lane]);
    }

    /// First level with which an order of this side and price would trade, or `NONE`.
    #[inline(always)]
    fn first_match_level(&self, side: Side, tick: u32) -> u32 {
        let against = side.opposite();
        let best = self.best[self.next_lane(against)];
        let limit = Limit::Tick(tick & super::TICK_MAX).key(against);
        select_unpredictable(best.key <= limit, best.level, NONE)
    }
}

/// The prefetch steps of an operation. Each step reads what the previous one prefetched.
impl OrderPool {
    /// Prefetches the index's line for a key.
    #[inline(always)]
    pub fn warm_key(&self, owner: u32, number: u32) -> Bucket {
        self.index.warm(owner, number)
    }

    /// Prefetches the first order of an index bucket. Returns its slot, or `NONE`.
    #[inline(always)]
    pub fn warm_order(&self, bucket: Bucket) -> u32 {
        let slot = self.index.at(bucket);
        prefetch(&self.orders, slot as usize);
        self.index.warm_next(slot);
        slot
    }

    /// The order in any slot. For `NONE` it returns the dummy order at the end, so that callers need no branch.
    #[inline(always)]
    fn order_for(&self, slot: u32) -> &Order {
        let dummy = self.orders.len() - 1;
        &self.orders[(slot as usize).min(dummy)]
    }

    /// Prefetches the first order of a level that will trade, and the next level.
    #[inline(never)]
    fn warm_match_first(&self, level: u32) {
        let (head, _) = self.levels.ends(level);
        prefetch(&self.orders, head as usize);
        self.levels.warm(self.levels.behind_in_leaf(level));
    }

    /// Prefetches the index entry of a level's first order, and the orders that follow it in
    /// priority.
    #[inline(never)]
    fn warm_match_next(&self, level: u32) {
        let (head, _) = self.levels.ends(level);
        let order = self.order_for(head);
        self.index.warm(order.owner, order.number);
        prefetch(&self.orders, order.next as usize);
        let (head, _) = self.levels.ends(self.levels.behind_in_leaf(level));
        prefetch(&self.orders, head as usize);
    }

    /// Prefetches an order's neighbours. Returns the order, or the dummy order for `NONE`.
    #[inline(always)]
    pub fn warm_links(&self, slot: u32) -> &Order {
        let order = self.order_for(slot);
        prefetch(&self.orders, order.prev as usize);
        prefetch(&self.orders, order.next as usize);
        order
    }

    /// The level at a price, if the price is near the best. Otherwise it returns another level or `NONE`.
    #[inline(always)]
    pub fn level_at(&self, book: &Book, side: Side, tick: u32) -> u32 {
        let key = Key::of(side, tick & super::TICK_MAX);
        book.ladders[lane(side, false)].near_level(key)
    }

    /// Prefetches the last order of a level, after which a new order will rest. Does nothing useful unless `slot` is
    /// `NONE`.
    #[inline(always)]
    pub fn warm_tail(&self, level: u32, slot: u32) {
        let (_, tail) = self.levels.ends(level);
        let behind = select_unpredictable(slot == NONE, tail, NONE);
        prefetch(&self.orders, behind as usize);
    }

    /// Prefetches the order with which an aggressor would trade first. Returns its slot, or `NONE`.
    #[inline(always)]
    pub fn warm_first(&self, book: &Book, side: Side, limit: Limit) -> u32 {
        if !book.would_match(side, limit) {
            return NONE;
        }
        let best = book.best[book.next_lane(side.opposite())];
        let first = self.levels.level(best.level).head;
        prefetch(&self.orders, first as usize);
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::book::{BookCapacity, BookError, OrderBooks, Trade};
    use alloc::vec::Vec;
    use lockstep_record::Quantity;
    use proptest::prelude::*;

    const BOOKS: u32 = 3;

    type Command = (u8, u32, u32, u32);

    fn play(commands: &[Command], hinted: &[Command]) -> (Vec<Trade>, Vec<Option<Quantity>>) {
        let bounds = BookCapacity { orders_max: 40, levels_max: 30 };
        let mut books = OrderBooks::new(bounds, BOOKS);
        let mut ahead = Prefetcher::default();
        let mut trades = Vec::new();
        let mut left = Vec::new();
        let mut sink = |trade: &Trade| trades.push(*trade);
        for (at, &(what, book, number, tick)) in commands.iter().enumerate() {
            if let Some(hint) = hinted.get(at) {
                let (book, hint) = hint_of(*hint);
                books.prefetch_for(&mut ahead, book, &hint);
            }
            let key = OrderKey { owner: 1, number };
            let side = if what & 1 == 0 { Side::Buy } else { Side::Sell };
            let live = books.order(key).is_some();
            left.push(match what / 2 {
                0 if live => books.cancel(key).map(|order| order.quantity),
                0 => None,
                1 if live => books.replace(key, key, tick, Quantity(7), &mut sink).ok(),
                _ if live => books.reduce(key, Quantity(2)).ok(),
                _ => match books.add(book, key, side, tick, Quantity(number % 9 + 1), &mut sink) {
                    Ok(left) => Some(left),
                    Err(BookError::OrdersFull | BookError::LevelsFull) => None,
                    Err(error) => panic!("{error}"),
                },
            });
            books.check_invariants().unwrap();
        }
        (trades, left)
    }

    fn hint_of((what, book, number, tick): Command) -> (u32, PrefetchHint) {
        let hint = PrefetchHint {
            key: OrderKey { owner: 1, number },
            side: if what & 1 == 0 { Side::Buy } else { Side::Sell },
            tick,
        };
        (book, hint)
    }

    fn command() -> impl Strategy<Value = Command> {
        (0..8u8, 0..BOOKS, 1..70u32, 90..130u32)
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Results do not depend on hints, whether they are right, wrong or for a book that does
        /// not exist.
        #[test]
        fn hints_do_not_change_results(
            commands in proptest::collection::vec(command(), 100..400),
            noise in proptest::collection::vec(
                (0..8u8, any::<u32>(), any::<u32>(), any::<u32>()), 400),
        ) {
            let plain = play(&commands, &[]);
            let right: Vec<_> = commands.iter().skip(Prefetcher::DISTANCE).copied().collect();
            prop_assert_eq!(&play(&commands, &right), &plain);
            prop_assert_eq!(&play(&commands, &noise), &plain);
        }
    }
}
