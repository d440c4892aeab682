//! Auction uncrossing: finds the price that maximizes the executed volume of a crossed book, and
//! the execution priority.
//!
//! An auction may combine several books of one instrument. This module works with ticks and
//! quantities, and is independent of trading states, days and protocols.

use super::ladder::{Key, market_tick};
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

/// Walks over all orders of one side, level by level, best price first.
struct Walk<'a> {
    pool: &'a OrderPool,
    books: Books<'a>,
    side: Side,
    /// The next level of each ladder, or `NONE`.
    at: [u32; WALKS],
}

/// The ladder of a side at position `at`: displayed orders of each book, then hidden ones.
fn ladder_at(side: Side, at: usize) -> (usize, usize) {
    (at % BOOKS, side as usize | (at / BOOKS) << 1)
}

impl<'a> Walk<'a> {
    fn new(pool: &'a OrderPool, books: Books<'a>, side: Side) -> Self {
        let mut at = [NONE; WALKS];
        for (index, level) in at.iter_mut().enumerate() {
            let (book, lane) = ladder_at(side, index);
            *level = books[book].best[lane].level;
        }
        Self { pool, books, side, at }
    }

    fn best(&self) -> Key {
        let keys = self.at.iter().map(|&level| match level {
            NONE => Key(NONE),
            level => self.pool.levels.key(level),
        });
        keys.min().unwrap_or(Key(NONE))
    }

    /// The next price in ticks, and the total quantity at it.
    fn next(&mut self) -> Option<(u32, u64)> {
        let best = self.best();
        if best == Key(NONE) {
            return None;
        }
        let mut quantity = 0;
        for at in 0..WALKS {
            let level = self.at[at];
            if level == NONE || self.pool.levels.key(level) != best {
                continue;
            }
            quantity += self.pool.level(level).quantity;
            let (book, lane) = ladder_at(self.side, at);
            self.at[at] = self.pool.levels.behind(&self.books[book].ladders[lane], level);
        }
        Some((best.tick(self.side), quantity))
    }

    /// The total quantity at a price or better, and the first level after that price.
    fn up_to(&mut self, tick: u32) -> (u64, Option<(u32, u64)>) {
        let mut sum = 0;
        while let Some((next, quantity)) = self.next() {
            let behind = match self.side {
                Side::Buy => next < tick,
                Side::Sell => next > tick,
            };
            if behind {
                return (sum, Some((next, quantity)));
            }
            sum += quantity;
        }
        (sum, None)
    }

    /// Best and worst limit price.
    fn limits(mut self) -> Option<(u32, u32)> {
        let mut limits = None;
        while let Some((tick, _)) = self.next() {
            if tick != market_tick(self.side) {
                let (best, _) = limits.unwrap_or((tick, tick));
                limits = Some((best, tick));
            }
        }
        limits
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
    /// Visits only price levels, each of them a few times.
    pub fn equilibrium(&self, books: Books<'_>, reference: Option<u32>) -> Option<Equilibrium> {
        let range = self.max_volume(books)?;
        let quantity = range.quantity;
        let Some(Range { low, high, .. }) = self.within_limits(books, &range) else {
            // Only market orders match, so the reference price applies.
            return self.uncross_at(books, reference?);
        };
        let mut bids = Walk::new(self, books, Side::Buy);
        let mut asks = Walk::new(self, books, Side::Sell);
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

    /// Matches the best bid with the best ask while they cross.
    fn max_volume(&self, books: Books<'_>) -> Option<Range> {
        let mut bids = Walk::new(self, books, Side::Buy);
        let mut asks = Walk::new(self, books, Side::Sell);
        let mut bid = bids.next();
        let mut ask = asks.next();
        let mut range = None;
        while let (Some((high, bid_left)), Some((low, ask_left))) = (bid, ask)
            && high >= low
        {
            let matched = bid_left.min(ask_left);
            let quantity = range.map_or(0, |range: Range| range.quantity) + matched;
            range = Some(Range { quantity, low, high });
            bid = step(&mut bids, high, bid_left - matched);
            ask = step(&mut asks, low, ask_left - matched);
        }
        range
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

    /// Returns whether orders of these books would trade with each other.
    pub fn is_crossed(&self, books: Books<'_>) -> bool {
        let bid = Walk::new(self, books, Side::Buy).best();
        let ask = Walk::new(self, books, Side::Sell).best();
        bid != Key(NONE) && ask != Key(NONE) && bid.tick(Side::Buy) >= ask.tick(Side::Sell)
    }

    /// The order of a side that executes first: by price, then displayed before hidden, then the
    /// continuous book before auction-only orders, then time.
    pub fn first_in_auction(&self, books: Books<'_>, side: Side) -> u32 {
        let walk = Walk::new(self, books, side);
        let best = walk.best();
        let at = walk.at.iter().find(|&&level| level != NONE && self.levels.key(level) == best);
        at.map_or(NONE, |&level| self.levels.level(level).head)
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
        while quantity != 0 && walk.at[0] != NONE {
            let level = walk.at[0];
            let at_price = walk.next().map_or(0, |(_, quantity)| quantity);
            // That ladder has a level at this price only if it has advanced, and it has the highest priority there.
            let mut left = if walk.at[0] == level { 0 } else { quantity };
            for slot in self.level_orders(level) {
                if left == 0 {
                    break;
                }
                let fill = left.min(self.order(slot).open.into());
                visit(slot, Quantity(fill as u32));
                left -= fill;
            }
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

fn step(walk: &mut Walk<'_>, tick: u32, left: u64) -> Option<(u32, u64)> {
    if left == 0 { walk.next() } else { Some((tick, left)) }
}
