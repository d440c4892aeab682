//! The live orders of many books in one array, linked in price-time order.
//!
//! An order takes 32 bytes and is identified by its *slot* in the array. The most recently freed
//! slot is reused first, because it is still cached. Adding, reducing and removing an order take
//! constant time. Prices are ticks and clients are an opaque (owner, number); this module is
//! independent of sessions, days and protocols.

mod retick;
mod sizes;

use super::LiveOrder;
use super::index::{Bucket, OrderIndex};
use super::ladder::{Best, Key, Ladder, Level, LevelPool, TICK_MAX};
use crate::table::{NONE, Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use core::hint::select_unpredictable;
use lockstep_prefetch::work;
use lockstep_record::{Quantity, Side};
use sizes::Sizes;

/// Maximum number of live orders. Slots are `u32`, and `u32::MAX` is reserved for "no slot".
pub const ORDERS_MAX: u32 = (1 << 27) - 1;

/// A live order. In a free slot `next` is the next free one and `open` is 0.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(32))]
pub(crate) struct Order {
    /// The next order on its level.
    pub next: u32,
    /// The previous order on its level.
    pub prev: u32,
    pub level: u32,
    /// Open quantity; never 0 in a live order.
    pub open: Quantity,
    /// Executed quantity, cumulative over the replace chain.
    pub executed: Quantity,
    pub number: u32,
    pub owner: u32,
    /// `book << 2 | hidden << 1 | side`.
    pub location: u32,
}
const _: () = assert!(size_of::<Order>() == 32);

pub(crate) const FREE_ORDER: Order = Order {
    next: NONE,
    prev: NONE,
    level: NONE,
    open: Quantity::ZERO,
    executed: Quantity::ZERO,
    number: 0,
    owner: 0,
    location: 0,
};

impl Order {
    #[inline(always)]
    pub fn side(&self) -> Side {
        if self.location & 1 == 0 { Side::Buy } else { Side::Sell }
    }

    #[inline(always)]
    pub fn book(&self) -> u32 {
        self.location >> 2
    }

    /// Index of its ladder in its book.
    #[inline(always)]
    pub fn lane(&self) -> usize {
        self.location as usize & 3
    }

    /// Returns whether the order is live but held outside the book, like an untriggered stop.
    #[inline(always)]
    pub fn is_held(&self) -> bool {
        self.level == NONE
    }

    #[inline(always)]
    pub fn is_hidden(&self) -> bool {
        self.location & 2 != 0
    }
}

/// An order that is about to rest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewOrder {
    pub owner: u32,
    pub number: u32,
    pub open: Quantity,
    pub executed: Quantity,
    /// Not displayed: trades after all displayed orders of its price.
    pub hidden: bool,
}

/// Both sides of one instrument. Each ladder fills a cache line; one more line holds the best
/// levels and leaves space for fields of the enclosing struct.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct Book {
    /// Displayed bids, displayed asks, hidden bids, hidden asks.
    pub ladders: [Ladder; LANES],
    /// Best level of each ladder, in the same order.
    pub best: [Best; LANES],
    /// Its index among the books of the pool.
    pub id: u32,
}

pub(crate) const LANES: usize = 4;

/// Index of a ladder in its book.
#[inline(always)]
pub(crate) fn lane(side: Side, hidden: bool) -> usize {
    side as usize | usize::from(hidden) << 1
}

impl Book {
    pub const fn new(id: u32) -> Self {
        Self { ladders: [Ladder::EMPTY; LANES], best: [Best::NONE; LANES], id }
    }

    /// Price of the best displayed level, in ticks.
    pub fn best(&self, side: Side) -> Option<u32> {
        let best = &self.best[lane(side, false)];
        (!best.is_none()).then(|| best.key.tick(side))
    }

    /// Price of the best level, displayed or hidden, in ticks.
    pub fn best_of_all(&self, side: Side) -> Option<u32> {
        let best = &self.best[self.next_lane(side)];
        (!best.is_none()).then(|| best.key.tick(side))
    }

    pub fn is_empty(&self) -> bool {
        self.best.iter().all(Best::is_none)
    }

    /// Returns whether an order of this side at this price would trade with a resting order.
    #[inline(always)]
    pub fn crosses(&self, side: Side, tick: u32) -> bool {
        let against = side as usize ^ 1;
        let displayed = &self.best[against];
        let hidden = &self.best[against | 2];
        // A key counts from the best price of its own side. The limit on the other side is therefore the mirrored key.
        let limit = Key(Key::of(side, tick).0 ^ TICK_MAX);
        displayed.key.min(hidden.key) <= limit
    }

    /// The ladder of a side from which an aggressor takes next. The hidden ladder comes first only if its price is
    /// better.
    #[inline(always)]
    pub(super) fn next_lane(&self, side: Side) -> usize {
        let displayed = lane(side, false);
        let hidden = lane(side, true);
        let hidden_is_better = self.best[hidden].key < self.best[displayed].key;
        if hidden_is_better { hidden } else { displayed }
    }
}

/// All live orders, their levels and their index.
#[derive(Debug)]
pub(crate) struct OrderPool {
    /// The orders, by slot, followed by one dummy order. The dummy stands in for `NONE`, so that
    /// links can be written without a branch.
    pub(super) orders: Vec<Order>,
    free: u32,
    live: u32,
    orders_max: u32,
    pub(super) index: OrderIndex,
    pub levels: LevelPool,
    pub(super) sizes: Sizes,
}

impl OrderPool {
    pub fn new() -> Self {
        Self {
            orders: Vec::new(),
            free: NONE,
            live: 0,
            orders_max: 0,
            index: OrderIndex::new(),
            levels: LevelPool::new(),
            sizes: Sizes::new(),
        }
    }

    /// Bytes per order of capacity, including its index entry.
    pub const fn bytes_per_order() -> usize {
        size_of::<Order>() + OrderIndex::bytes_per_order()
    }

    /// Grows the capacity for orders and levels, and sets the hash seed of an empty index. Allocates and
    /// pre-faults the memory, so it must not run on the hot path.
    pub fn grow(&mut self, orders_max: u32, levels_max: u32, seed: u64, progress: Progress<'_>) {
        assert!(orders_max >= self.orders_max && orders_max <= ORDERS_MAX);
        let from = self.orders_max;
        self.orders_max = orders_max;
        grow_in_steps(&mut self.orders, orders_max as usize + 1, FREE_ORDER, progress);
        for slot in in_steps((from..orders_max).rev(), progress) {
            self.orders[slot as usize].next = self.free;
            self.free = slot;
        }
        self.index.grow(orders_max, seed, progress);
        self.levels.grow(levels_max, progress);
        self.sizes.grow(orders_max, seed, progress);
    }

    #[inline(always)]
    pub fn live(&self) -> u32 {
        self.live
    }

    /// The slots of all live orders, in ascending order. That order differs between replicas, so it must not influence
    /// an outcome. Unlike a walk along links, this does not miss the cache at every order.
    pub fn live_slots(&self, progress: Progress<'_>) -> impl Iterator<Item = u32> {
        let slots = in_steps(0..self.orders_max, progress);
        slots.filter(|&slot| !self.orders[slot as usize].open.is_zero()).take(self.live as usize)
    }

    #[inline(always)]
    pub fn is_full(&self) -> bool {
        self.free == NONE
    }

    #[inline(always)]
    pub fn order(&self, slot: u32) -> &Order {
        work::step();
        &self.orders[slot as usize]
    }

    #[cfg(test)]
    pub fn order_mut(&mut self, slot: u32) -> &mut Order {
        &mut self.orders[slot as usize]
    }

    /// Price of a live order, in ticks.
    #[inline(always)]
    pub fn tick(&self, order: &Order) -> u32 {
        self.levels.key(order.level).tick(order.side())
    }

    /// The public view of a resting order.
    #[inline(always)]
    pub fn live_order(&self, slot: u32) -> LiveOrder {
        let order = self.order(slot);
        LiveOrder { side: order.side(), tick: self.tick(order), quantity: order.open }
    }

    /// Slot of the live order of this key, or `NONE`.
    #[inline(always)]
    pub fn find(&self, owner: u32, number: u32) -> u32 {
        self.find_with_bucket(owner, number).0
    }

    /// Finds the order with this key, and its index bucket. The bucket is valid for the next
    /// `remove_at`.
    #[inline(always)]
    pub fn find_with_bucket(&self, owner: u32, number: u32) -> (u32, Bucket) {
        let has_key = |slot: u32| {
            let order = &self.orders[slot as usize];
            (order.number ^ number) | (order.owner ^ owner) == 0
        };
        self.index.find(owner, number, has_key)
    }

    /// Loads the index bucket of a key. The cache misses of consecutive calls overlap.
    #[inline(always)]
    pub fn touch_bucket(&self, owner: u32, number: u32) -> u32 {
        self.index.touch_bucket(owner, number)
    }

    /// Returns whether an order at this price needs a new level while all levels are in use.
    #[inline(always)]
    pub fn lacks_level(&self, book: &Book, lane: usize, tick: u32) -> bool {
        self.levels.is_full() && {
            let key = Key::of(side_of(lane), tick);
            self.levels.find_occupied(&book.ladders[lane], key) == NONE
        }
    }

    /// Appends an order to the queue at its price. Returns its slot.
    ///
    /// The caller has checked that neither orders nor levels are full, and that the key is not live.
    #[inline(always)]
    pub fn rest(&mut self, book: &mut Book, side: Side, tick: u32, new: &NewOrder) -> u32 {
        debug_assert!(!new.open.is_zero() && self.free != NONE);
        let slot = self.free;
        let lane = lane(side, new.hidden);
        let level = self.levels.occupy(&mut book.best[lane], &mut book.ladders[lane], Key::of(side, tick));
        let entry = self.levels.level_mut(level);
        let last = entry.tail;
        entry.tail = slot;
        entry.quantity += u64::from(new.open);
        if last == NONE {
            entry.head = slot;
        }
        let order = &mut self.orders[slot as usize];
        self.free = order.next;
        *order = Order {
            next: NONE,
            prev: last,
            level,
            open: new.open,
            executed: new.executed,
            number: new.number,
            owner: new.owner,
            location: (book.id << 2) | lane as u32,
        };
        self.neighbour(last).next = slot;
        self.live += 1;
        self.sizes.enter(slot, &self.orders[slot as usize], Key::of(side, tick));
        self.list(new.owner, new.number, slot);
        slot
    }

    /// Stores a live order outside the book. Returns its slot. The caller has checked that the pool
    /// is not full and that the key is not live.
    pub fn hold(&mut self, book: &Book, side: Side, new: &NewOrder) -> u32 {
        debug_assert!(!new.open.is_zero());
        let slot = self.free;
        let order = &mut self.orders[slot as usize];
        self.free = order.next;
        *order = Order {
            open: new.open,
            executed: new.executed,
            number: new.number,
            owner: new.owner,
            location: (book.id << 2) | lane(side, new.hidden) as u32,
            ..FREE_ORDER
        };
        self.live += 1;
        self.list(new.owner, new.number, slot);
        slot
    }

    /// Adds an order to the index.
    #[inline(always)]
    fn list(&mut self, owner: u32, number: u32, slot: u32) {
        let orders = &self.orders;
        self.index.insert(owner, number, slot, |slot| {
            let order = &orders[slot as usize];
            (order.owner, order.number)
        });
    }

    /// Gives a live order another number. The caller has checked that the new key is not live.
    pub fn renumber(&mut self, slot: u32, number: u32) {
        debug_assert_eq!(self.find(self.orders[slot as usize].owner, number), NONE);
        let order = &mut self.orders[slot as usize];
        self.index.remove(order.owner, order.number, slot);
        order.number = number;
        let owner = order.owner;
        self.list(owner, number, slot);
    }

    /// Removes a held order.
    pub fn remove_held(&mut self, slot: u32) -> Order {
        let order = self.orders[slot as usize];
        debug_assert!(!order.open.is_zero() && order.is_held());
        self.index.remove(order.owner, order.number, slot);
        self.release(slot);
        order
    }

    /// Reduces the open quantity of a held order.
    pub fn reduce_held(&mut self, slot: u32, open: Quantity) {
        let order = &mut self.orders[slot as usize];
        debug_assert!(!open.is_zero() && open < order.open && order.is_held());
        order.open = open;
    }

    /// Records a partial fill of a held order, which leaves `open`.
    pub fn fill_held(&mut self, slot: u32, open: Quantity, traded: Quantity) {
        let order = &mut self.orders[slot as usize];
        debug_assert!(!open.is_zero() && open < order.open && order.is_held());
        order.open = open;
        order.executed += traded;
    }

    /// The order in a slot, or the dummy order for `NONE`, so that a link can be written without an
    /// unpredictable branch on whether there is a neighbour.
    #[inline(always)]
    fn neighbour(&mut self, slot: u32) -> &mut Order {
        let dummy = self.orders.len() - 1;
        &mut self.orders[(slot as usize).min(dummy)]
    }

    /// Removes an order from the book, its level and the index.
    #[inline(always)]
    pub fn remove(&mut self, book: &mut Book, slot: u32) -> Order {
        let order = self.orders[slot as usize];
        self.index.remove(order.owner, order.number, slot);
        self.unlink(book, slot, order)
    }

    /// Removes an order whose index bucket is known, which saves a lookup.
    #[inline(always)]
    pub fn remove_at(&mut self, book: &mut Book, slot: u32, bucket: Bucket) -> Order {
        let order = self.orders[slot as usize];
        self.index.remove_at(bucket, slot);
        self.unlink(book, slot, order)
    }

    #[inline(always)]
    fn unlink(&mut self, book: &mut Book, slot: u32, order: Order) -> Order {
        self.sizes.leave(slot, &order);
        self.leave_level(book, &order);
        self.release(slot);
        order
    }

    #[inline(always)]
    fn leave_level(&mut self, book: &mut Book, order: &Order) {
        debug_assert!(!order.open.is_zero() && order.book() == book.id);
        let is_first = order.prev == NONE;
        let is_last = order.next == NONE;
        let entry = self.levels.level_mut(order.level);
        entry.quantity -= u64::from(order.open);
        entry.head = select_unpredictable(is_first, order.next, entry.head);
        self.neighbour(order.prev).next = order.next;
        self.neighbour(order.next).prev = order.prev;
        let entry = self.levels.level_mut(order.level);
        entry.tail = select_unpredictable(is_last, order.prev, entry.tail);
        if is_first & is_last {
            let lane = order.lane();
            self.levels.vacate(&mut book.best[lane], &mut book.ladders[lane], order.level);
        }
    }

    #[inline(always)]
    pub(super) fn release(&mut self, slot: u32) {
        let order = &mut self.orders[slot as usize];
        order.open = Quantity::ZERO;
        order.next = self.free;
        self.free = slot;
        self.live -= 1;
    }

    /// Reduces an order's open quantity and keeps its priority. `open` must be above 0 and below
    /// the current quantity.
    #[inline(always)]
    pub fn reduce(&mut self, slot: u32, open: Quantity) {
        let order = &mut self.orders[slot as usize];
        debug_assert!(!open.is_zero() && open < order.open);
        self.levels.level_mut(order.level).quantity -= u64::from(order.open - open);
        order.open = open;
        self.sizes.change(slot, order);
    }

    /// The next level of a ladder after `level` (`None`: the best level), with its price in ticks.
    pub fn next_level(&self, book: &Book, lane: usize, level: Option<u32>) -> Option<(u32, u32)> {
        let next = match level {
            None => book.best[lane].level,
            Some(level) => self.levels.behind(&book.ladders[lane], level),
        };
        (next != NONE).then(|| (next, self.levels.key(next).tick(side_of(lane))))
    }

    /// The best level of a ladder that is worse than `tick`. There need not be a level at `tick`.
    pub fn level_behind(&self, book: &Book, lane: usize, tick: u32) -> Option<(u32, u32)> {
        let side = side_of(lane);
        let behind = Key(Key::of(side, tick).0 + 1);
        let next = self.levels.at_or_behind(&book.ladders[lane], behind);
        (next != NONE).then(|| (next, self.levels.key(next).tick(side)))
    }

    pub fn level(&self, level: u32) -> &Level {
        work::step();
        self.levels.level(level)
    }

    /// Slots of a level's orders, in order of priority.
    pub fn level_orders(&self, level: u32) -> impl Iterator<Item = u32> + '_ {
        let mut slot = self.levels.level(level).head;
        core::iter::from_fn(move || {
            let this = slot;
            if this == NONE {
                return None;
            }
            work::step();
            slot = self.orders[this as usize].next;
            Some(this)
        })
    }
}

/// The side of a ladder of a book.
#[inline(always)]
pub(crate) fn side_of(lane: usize) -> Side {
    if lane & 1 == 0 { Side::Buy } else { Side::Sell }
}
