//! The displayed orders that are live according to a file, in price-time priority.
//!
//! It is deliberately simple, and never matches orders.

use lockstep_record::Side;
use lockstep_venue_runner::model::is_better;
use std::collections::{BTreeMap, HashMap, VecDeque};

/// One live order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileOrder {
    /// The ITCH stock locate code; 0 in a LOBSTER file, which has only one stock.
    pub locate: u16,
    /// The lane of the order: 0 is the stock's own book (see `itch::plan`).
    pub lane: u16,
    pub side: Side,
    pub price: u64,
    pub open: u32,
    /// Reference of the first order in its chain of replacements.
    pub root: u64,
}

impl FileOrder {
    /// A new order in the stock's own book.
    pub const fn new(locate: u16, order: u64, side: Side, open: u32, price: u64) -> Self {
        Self { locate, lane: 0, side, price, open, root: order }
    }
}

type Queues = BTreeMap<u64, VecDeque<u64>>;

/// All live orders of a file, by reference. Its books are numbered by stock and lane.
#[derive(Debug, Default)]
pub struct FileBook {
    orders: HashMap<u64, FileOrder>,
    /// By stock and lane, then by `Side`.
    books: HashMap<(u16, u16), [Queues; 2]>,
}

impl FileBook {
    pub fn get(&self, order: u64) -> Option<&FileOrder> {
        self.orders.get(&order)
    }

    pub fn live_count(&self) -> usize {
        self.orders.len()
    }

    /// Best price on one side of a book.
    pub fn best(&self, locate: u16, lane: u16, side: Side) -> Option<u64> {
        let queues = self.queues(locate, lane, side)?;
        match side {
            Side::Buy => queues.last_key_value().map(|(price, _)| *price),
            Side::Sell => queues.first_key_value().map(|(price, _)| *price),
        }
    }

    /// Returns whether an order at this price would be marketable in that book.
    pub fn would_trade(&self, locate: u16, lane: u16, side: Side, price: u64) -> bool {
        self.best(locate, lane, side.opposite()).is_some_and(|best| !is_better(side, best, price))
    }

    /// Returns whether no order has priority over it: it has the best price, and is the oldest there.
    pub fn is_first(&self, order: u64) -> bool {
        self.orders.get(&order).is_some_and(|found| {
            let best = self.best(found.locate, found.lane, found.side);
            let queue = self.queues(found.locate, found.lane, found.side);
            let queue = queue.and_then(|queues| queues.get(&found.price));
            best == Some(found.price) && queue.and_then(VecDeque::front) == Some(&order)
        })
    }

    /// Prices on one side of a book, from the lowest.
    pub fn prices(&self, locate: u16, lane: u16, side: Side) -> Vec<u64> {
        let queues = self.queues(locate, lane, side);
        queues.map_or_else(Vec::new, |queues| queues.keys().copied().collect())
    }

    /// The orders of a price level with their open quantities, oldest first.
    pub fn level(&self, locate: u16, lane: u16, side: Side, price: u64) -> Vec<(u64, u32)> {
        let queue = self.queues(locate, lane, side);
        let queue = queue.and_then(|queues| queues.get(&price));
        let open = |order: &u64| Some((*order, self.orders.get(order)?.open));
        queue.into_iter().flatten().filter_map(open).collect()
    }

    /// Open quantity at a price.
    pub fn quantity_at(&self, locate: u16, lane: u16, side: Side, price: u64) -> u64 {
        let queue = self.queues(locate, lane, side);
        let queue = queue.and_then(|queues| queues.get(&price));
        let open = |order: &u64| self.orders.get(order).map_or(0, |found| found.open);
        queue.into_iter().flatten().map(|order| u64::from(open(order))).sum()
    }

    /// Adds an order. Returns false and does nothing if its reference is in use.
    pub fn add(&mut self, order: u64, terms: FileOrder) -> bool {
        if self.orders.contains_key(&order) {
            return false;
        }
        self.orders.insert(order, terms);
        let book = self.books.entry((terms.locate, terms.lane)).or_default();
        let queue = book[terms.side as usize].entry(terms.price).or_default();
        queue.push_back(order);
        true
    }

    /// Reduces an order's quantity. Returns its previous state, or `None` if its open quantity is
    /// too small.
    pub fn take(&mut self, order: u64, quantity: u32) -> Option<FileOrder> {
        let found = self.orders.get_mut(&order)?;
        let before = *found;
        found.open = found.open.checked_sub(quantity)?;
        if found.open == 0 {
            self.remove(order);
        }
        Some(before)
    }

    /// Removes and returns an order.
    pub fn remove(&mut self, order: u64) -> Option<FileOrder> {
        let terms = self.orders.remove(&order)?;
        let book = self.books.entry((terms.locate, terms.lane)).or_default();
        let queues = &mut book[terms.side as usize];
        if let Some(queue) = queues.get_mut(&terms.price) {
            queue.retain(|other| *other != order);
            if queue.is_empty() {
                queues.remove(&terms.price);
            }
        }
        Some(terms)
    }

    fn queues(&self, locate: u16, lane: u16, side: Side) -> Option<&Queues> {
        let book = self.books.get(&(locate, lane))?;
        Some(&book[side as usize])
    }
}
