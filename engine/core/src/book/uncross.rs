//! Auction uncrossing: finds the price that maximizes the executed volume of a crossed book, and
//! the execution priority.
//!
//! An auction may combine several books of one instrument. This module works with ticks and
//! quantities, and is independent of trading states, days and protocols.

use super::ladder::{Best, Key, Ladder, market_tick};
use super::pool::{Book, LANES, Order, OrderPool, side_of};
use crate::table::NONE;
use core::cmp::Ordering;
use lockstep_record::{Quantity, Side};

/// The participating books: the instrument's continuous book, then the books of auction-only
/// orders.
pub(crate) type Books<'a> = [&'a Book; BOOKS];
pub(crate) const BOOKS: usize = 3;
/// Number of ladders on one side.
const WALKS: usize = BOOKS * LANES / 2;

/// The result of an uncrossing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Equilibrium {
    pub tick: u32,
    /// Executable volume; never 0.
    pub quantity: u64,
    /// Unmatched quantity at this price or better.
    pub imbalance: u64,
    /// The side of the imbalance.
    pub surplus: Option<Side>,
}

/// Walks over all orders of one side, best price first: level by level, or much faster by the ladders' leaves.
#[derive(Clone, Copy)]
struct Walk<'a> {
    pool: &'a OrderPool,
    books: Books<'a>,
    side: Side,
    /// The next level of each ladder.
    at: [Best; WALKS],
    /// The total quantity before those levels.
    passed: u64,
}

/// The ladder of a side at position `at`: displayed orders of each book, then hidden ones.
fn ladder_at(side: Side, at: usize) -> (usize, usize) {
    (at % BOOKS, side as usize | (at / BOOKS) << 1)
}

/// The best level of each ladder of a side, in the order of [`ladder_at`].
fn best_levels(books: Books<'_>, side: Side) -> [Best; WALKS] {
    core::array::from_fn(|at| {
        let (book, lane) = ladder_at(side, at);
        books[book].best[lane]
    })
}

/// The first of the levels with the best price.
fn best_of(levels: &[Best; WALKS]) -> Best {
    let mut best = Best::NONE;
    for &level in levels {
        if level.key < best.key {
            best = level;
        }
    }
    best
}

/// Returns whether orders of these books would trade with each other.
pub(crate) fn is_crossed(books: Books<'_>) -> bool {
    let bid = best_of(&best_levels(books, Side::Buy));
    let ask = best_of(&best_levels(books, Side::Sell));
    !bid.is_none() && !ask.is_none() && bid.key.tick(Side::Buy) >= ask.key.tick(Side::Sell)
}

impl<'a> Walk<'a> {
    fn new(pool: &'a OrderPool, books: Books<'a>, side: Side) -> Self {
        Self { pool, books, side, at: best_levels(books, side), passed: 0 }
    }

    fn best(&self) -> Option<Key> {
        let best = best_of(&self.at);
        (!best.is_none()).then_some(best.key)
    }

    fn ladder(&self, at: usize) -> &'a Ladder {
        let (book, lane) = ladder_at(self.side, at);
        &self.books[book].ladders[lane]
    }

    fn move_to(&mut self, at: usize, level: u32) {
        self.at[at] = if level == NONE { Best::NONE } else { Best { key: self.pool.levels.key(level), level } };
    }

    /// The next price in ticks, and the total quantity at it.
    fn next(&mut self) -> Option<(u32, u64)> {
        let best = self.best()?;
        let before = self.passed;
        for at in 0..WALKS {
            let Best { key, level } = self.at[at];
            if key == best {
                self.passed += self.pool.level(level).quantity;
                self.move_to(at, self.pool.levels.behind(self.ladder(at), level));
            }
        }
        Some((best.tick(self.side), self.passed - before))
    }

    /// Passes the remaining prices of the next leaf. Returns the worst tick that this leaf could hold.
    fn next_leaf(&mut self) -> Option<u32> {
        let end = self.best()?.leaf_end();
        for at in 0..WALKS {
            let Best { key, level } = self.at[at];
            if key <= end {
                lockstep_prefetch::work::step();
                let (quantity, behind) = self.pool.levels.sum_to_leaf_end(self.ladder(at), level);
                self.passed += quantity;
                self.move_to(at, behind);
            }
        }
        Some(end.tick(self.side))
    }

    /// The total quantity at a price or better, and the first level after that price. The walk must not have passed
    /// that level.
    fn up_to(&mut self, tick: u32) -> (u64, Option<(u32, u64)>) {
        let limit = Key::of(self.side, tick);
        while let Some(best) = self.best().filter(|best| *best <= limit) {
            if best.leaf_end() <= limit {
                self.next_leaf();
            } else {
                self.next();
            }
        }
        (self.passed, self.next())
    }

    /// Best and worst limit price.
    fn limits(mut self) -> Option<(u32, u32)> {
        let (mut best, _) = self.next()?;
        if best == market_tick(self.side) {
            (best, _) = self.next()?;
        }
        let mut worst = None;
        for at in 0..WALKS {
            worst = worst.max(self.pool.levels.worst_key(self.ladder(at)));
        }
        Some((best, worst?.tick(self.side)))
    }
}

/// The highest quantity that can trade, and the range of ticks at which it can.
struct Range {
    quantity: u64,
    low: u32,
    high: u32,
}

impl OrderPool {
    /// Finds the auction price by these criteria, in order: maximum volume, minimum imbalance,
    /// market pressure, proximity to the reference price. Without a reference price the last
    /// criterion picks the midpoint.
    ///
    /// Visits only the price levels that would trade and their neighbours, and most of them only to add them up.
    pub fn equilibrium(&self, books: Books<'_>, reference: Option<u32>) -> Option<Equilibrium> {
        let mut bids = Walk::new(self, books, Side::Buy);
        let mut asks = Walk::new(self, books, Side::Sell);
        // Whole leaves bring both walks close to the price.
        max_volume(&mut bids, &mut asks, Walk::next_leaf);
        let range = max_volume(&mut bids, &mut asks, |walk| walk.next().map(|(tick, _)| tick))?;
        let quantity = range.quantity;
        let Some(Range { low, high, .. }) = self.within_limits(books, &range) else {
            // Only market orders match, so the reference price applies.
            return self.uncross_at(books, reference?);
        };
        let (bid_sum, next_bid) = bids.up_to(high);
        let (ask_sum, next_ask) = asks.up_to(low);
        let of = |tick, imbalance, side| Equilibrium {
            tick,
            quantity,
            imbalance,
            surplus: (imbalance != 0).then_some(side),
        };
        if bid_sum > quantity {
            return Some(of(high, bid_sum - quantity, Side::Buy));
        }
        if ask_sum > quantity {
            return Some(of(low, ask_sum - quantity, Side::Sell));
        }
        let nearest = |low: u32, high: u32| {
            let middle = low + (high - low) / 2;
            reference.map_or(middle, |tick| tick.clamp(low, high))
        };
        let from = next_bid.map_or(low, |(tick, _)| low.max(tick + 1));
        let to = next_ask.map_or(high, |(tick, _)| high.min(tick - 1));
        let (Some((bid, bid_over)), Some((ask, ask_over))) = (next_bid, next_ask) else {
            return Some(of(nearest(from, to), 0, Side::Buy));
        };
        if from <= to {
            // Between the next bid and the next ask there is no imbalance.
            return Some(of(nearest(from, to), 0, Side::Buy));
        }
        // The two prices are neighbours, so each of them leaves an imbalance.
        let lowest = bids.next().map_or(low, |(tick, _)| low.max(tick + 1));
        let highest = asks.next().map_or(high, |(tick, _)| high.min(tick - 1));
        let tick = match bid_over.cmp(&ask_over) {
            Ordering::Less => bid,
            Ordering::Greater => ask,
            Ordering::Equal => nearest(lowest, highest),
        };
        Some(if tick <= bid { of(tick, bid_over, Side::Buy) } else { of(tick, ask_over, Side::Sell) })
    }

    /// The range without prices beyond all limits. `None` if there is no limit order.
    fn within_limits(&self, books: Books<'_>, range: &Range) -> Option<Range> {
        let Range { quantity, low, high } = *range;
        let open = low == market_tick(Side::Sell) || high == market_tick(Side::Buy);
        let mut lowest = low;
        let mut highest = high;
        if open {
            let bids = Walk::new(self, books, Side::Buy).limits();
            let asks = Walk::new(self, books, Side::Sell).limits();
            let ticks = [bids, asks].into_iter().flatten();
            let first = ticks.clone().map(|(best, worst)| best.min(worst)).min()?;
            let last = ticks.map(|(best, worst)| best.max(worst)).max()?;
            lowest = first;
            highest = last;
        }
        Some(Range { quantity, low: low.max(lowest), high: high.min(highest) })
    }

    /// What would trade at a given price. `None` if nothing would.
    pub fn uncross_at(&self, books: Books<'_>, tick: u32) -> Option<Equilibrium> {
        let (bids, _) = Walk::new(self, books, Side::Buy).up_to(tick);
        let (asks, _) = Walk::new(self, books, Side::Sell).up_to(tick);
        let surplus = match bids.cmp(&asks) {
            Ordering::Less => Some(Side::Sell),
            Ordering::Equal => None,
            Ordering::Greater => Some(Side::Buy),
        };
        let quantity = bids.min(asks);
        (quantity != 0).then_some(Equilibrium { tick, quantity, imbalance: bids.abs_diff(asks), surplus })
    }

    /// The order of a side that executes first: by price, then displayed before hidden, then the
    /// continuous book before auction-only orders, then time.
    pub fn first_in_auction(&self, books: Books<'_>, side: Side) -> u32 {
        let best = best_of(&best_levels(books, side));
        if best.is_none() { NONE } else { self.levels.level(best.level).head }
    }

    /// Visits the orders in the displayed ladder of the continuous book that execute if `quantity` of a side does, in
    /// the order of [`Self::first_in_auction`], each with its total fill.
    pub fn displayed_fills(
        &self,
        books: Books<'_>,
        side: Side,
        mut quantity: u64,
        mut visit: impl FnMut(u32, Quantity),
    ) {
        let mut walk = Walk::new(self, books, side);
        while quantity != 0 && !walk.at[0].is_none() {
            let level = walk.at[0].level;
            let at_price = walk.next().map_or(0, |(_, quantity)| quantity);
            // The displayed ladder has a level at this price only if it has advanced, and it has the highest priority
            // there.
            let mut left = if walk.at[0].level == level { 0 } else { quantity };
            for slot in self.level_orders(level) {
                if left == 0 {
                    break;
                }
                let fill = left.min(self.order(slot).open.into());
                visit(slot, Quantity(fill as u32));
                left -= fill;
            }
            // The last price may have more quantity than executes.
            quantity = quantity.saturating_sub(at_price);
        }
    }

    /// Records a partial fill of a live order, which keeps its priority. Some quantity must remain.
    pub fn fill(&mut self, slot: u32, quantity: Quantity) {
        let order = &mut self.orders[slot as usize];
        debug_assert!(!quantity.is_zero() && quantity < order.open);
        order.open -= quantity;
        order.executed += quantity;
        self.levels.level_mut(order.level).quantity -= u64::from(quantity);
        self.sizes.change(slot, order);
    }

    /// Increases the open quantity of a live order, which keeps its priority.
    pub fn raise(&mut self, slot: u32, quantity: Quantity) {
        let order = &mut self.orders[slot as usize];
        debug_assert!(!order.open.is_zero());
        order.open += quantity;
        self.levels.level_mut(order.level).quantity += u64::from(quantity);
        self.sizes.change(slot, order);
    }

    /// Returns whether a live order in an auction-only book is a market order.
    pub fn is_at_market(&self, order: &Order) -> bool {
        self.tick(order) == market_tick(side_of(order.lane()))
    }
}

/// Matches the best bids with the best asks while they cross, in steps. `next` advances a walk by one step, and returns
/// its worst tick. Both walks are left before the last two steps that matched, so smaller steps can continue from
/// there.
fn max_volume<'a>(
    bids: &mut Walk<'a>,
    asks: &mut Walk<'a>,
    next: impl Fn(&mut Walk<'a>) -> Option<u32>,
) -> Option<Range> {
    let (mut before_bid, mut before_ask) = (*bids, *asks);
    let (mut after_bid, mut after_ask) = (*bids, *asks);
    let (mut bid, mut ask) = (next(&mut after_bid), next(&mut after_ask));
    let mut range = None;
    while let (Some(high), Some(low)) = (bid, ask)
        && high >= low
    {
        (*bids, *asks) = (before_bid, before_ask);
        let quantity = after_bid.passed.min(after_ask.passed);
        range = Some(Range { quantity, low, high });
        if after_bid.passed == quantity {
            before_bid = after_bid;
            bid = next(&mut after_bid);
        }
        if after_ask.passed == quantity {
            before_ask = after_ask;
            ask = next(&mut after_ask);
        }
    }
    range
}
