//! Finds displayed orders that are large enough for a pro-rata share, without visiting the smaller
//! ones.
//!
//! Only instruments with pro-rata allocation are ranked. The first such instrument allocates the
//! memory: 24 bytes per order of capacity. `allocation.rs` calculates the shares.

use super::{LANES, Order};
use crate::book::ladder::Key;
use crate::book::ranking::Rankings;
use crate::table::{NONE, Progress, grow_table};
use alloc::vec::Vec;

/// The rankings of one book: displayed bids, displayed asks.
#[derive(Clone, Copy, Debug)]
struct Sides {
    ranked: bool,
    roots: [u32; 2],
}

const UNRANKED: Sides = Sides { ranked: false, roots: [NONE; 2] };

#[derive(Debug)]
pub(crate) struct Sizes {
    /// True if any book is ranked or was ranked.
    any: bool,
    orders_max: u32,
    seed: u64,
    rankings: Rankings,
    /// Rankings by book. Shorter than the number of books if the last ones were never ranked.
    books: Vec<Sides>,
}

impl Sizes {
    pub fn new() -> Self {
        Self { any: false, orders_max: 0, seed: 0, rankings: Rankings::new(), books: Vec::new() }
    }

    pub fn grow(&mut self, orders_max: u32, seed: u64, progress: Progress<'_>) {
        self.orders_max = orders_max;
        self.seed = seed;
        if self.any {
            self.rankings.grow(orders_max, seed, progress);
        }
    }

    /// Sets whether the orders of a book are ranked. The book must be empty, or the caller must
    /// reinsert each order.
    pub fn set_ranked(&mut self, book: u32, books_max: u32, ranked: bool, progress: Progress<'_>) {
        if ranked && !self.any {
            self.any = true;
            self.rankings.grow(self.orders_max, self.seed, progress);
        }
        if self.any {
            let length = self.books.len().max(books_max as usize + 1);
            grow_table(&mut self.books, length, UNRANKED);
            self.books[book as usize] = Sides { ranked, ..UNRANKED };
        }
    }

    /// The ranking to which an order belongs. `None` if its book is not ranked or the order is hidden.
    #[inline(always)]
    fn root(&mut self, order: &Order) -> Option<(&mut Rankings, &mut u32)> {
        if !self.any {
            return None;
        }
        let sides = self.books.get_mut(order.book() as usize)?;
        let root = sides.roots.get_mut(order.lane())?;
        sides.ranked.then_some((&mut self.rankings, root))
    }

    /// Adds an order that was appended to the queue at its price.
    #[inline(always)]
    pub fn enter(&mut self, slot: u32, order: &Order, key: Key) {
        if let Some((rankings, root)) = self.root(order) {
            // Keys and open quantities are below 2^31.
            rankings.enter(root, slot, key.0 as i32, order.open.0 as i32);
        }
    }

    /// Removes an order that leaves its level.
    #[inline(always)]
    pub fn leave(&mut self, slot: u32, order: &Order) {
        if let Some((rankings, root)) = self.root(order) {
            rankings.leave(root, slot);
        }
    }

    /// Updates the open quantity of an order.
    #[inline(always)]
    pub fn change(&mut self, slot: u32, order: &Order) {
        if let Some((rankings, _)) = self.root(order) {
            rankings.set_value(slot, order.open.0 as i32);
        }
    }

    /// The first order at the best price with an open quantity of at least `open_min`, or `NONE`.
    /// `order` must be at that price.
    pub fn first(&self, order: &Order, open_min: i32) -> u32 {
        let roots = &self.books[order.book() as usize].roots;
        let best = self.rankings.first(roots[order.lane()], i32::MIN);
        let first = self.rankings.first(roots[order.lane()], open_min);
        if first != NONE && self.rankings.rank(first) == self.rankings.rank(best) { first } else { NONE }
    }

    /// The next order after `slot` at the same price with an open quantity of at least `open_min`,
    /// or `NONE`.
    pub fn next(&self, slot: u32, open_min: i32) -> u32 {
        let next = self.rankings.next(slot, open_min);
        if next != NONE && self.rankings.rank(next) == self.rankings.rank(slot) { next } else { NONE }
    }

    /// Checks one side of a book against `orders`, its displayed orders in priority order.
    pub fn check(
        &self,
        (book, lane): (u32, usize),
        orders: impl Iterator<Item = (u32, u32)>,
    ) -> Result<(), &'static str> {
        let sides = self.books.get(book as usize).copied().unwrap_or(UNRANKED);
        if lane >= LANES / 2 || !sides.ranked {
            return Ok(());
        }
        let mut ranked = self.rankings.first(sides.roots[lane], i32::MIN);
        for (slot, open) in orders {
            if ranked != slot || self.rankings.value(slot) != open as i32 {
                return Err("an order is not ranked by its price, time and size");
            }
            ranked = self.rankings.next(ranked, i32::MIN);
        }
        self.rankings.check(sides.roots[lane])?;
        if ranked == NONE { Ok(()) } else { Err("a ranked order is not in the book") }
    }
}
