//! The displayed orders of one instrument, in price-time priority.

use lockstep_record::{MatchNumber, OrderReference, Price, Quantity, Scale, Side};
use lockstep_wire::itch::action_state;
use std::collections::BTreeMap;

/// A displayed order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestingOrder {
    /// The id from Add Order or Order Replace.
    pub reference: OrderReference,
    /// Its instrument.
    pub locate: u16,
    /// Buy or sell.
    pub side: Side,
    /// In the instrument's units.
    pub price: Price,
    /// The displayed quantity that is left, in the instrument's units; never 0.
    pub quantity: Quantity,
}

/// The total of the displayed orders at one price.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Level {
    /// In the instrument's units.
    pub price: Price,
    /// In the instrument's units; 0 if the level was removed.
    pub quantity: u64,
    /// Number of displayed orders.
    pub order_count: usize,
}

#[derive(Clone, Debug, Default)]
struct Queue {
    quantity: u64,
    /// By arrival.
    orders: BTreeMap<u64, RestingOrder>,
}

impl Queue {
    fn level(&self, price: Price) -> Level {
        Level { price, quantity: self.quantity, order_count: self.orders.len() }
    }
}

/// Where an order is in its instrument's book.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueuePosition {
    pub locate: u16,
    pub side: Side,
    pub price: Price,
    /// Increases with each order that is added.
    pub arrival: u64,
}

/// One instrument of a [`Book`](super::Book). Its book may be crossed while it is not trading.
#[derive(Clone, Debug)]
pub struct InstrumentBook {
    /// The code by which messages refer to it. Another instrument can get it on a later day.
    pub locate: u16,
    /// Padded right with spaces, as in ITCH and OUCH.
    pub symbol: [u8; 8],
    /// The units of its prices and quantities.
    pub scale: Scale,
    /// Whether prices can be negative.
    pub is_signed: bool,
    /// Quantities are multiples of it.
    pub lot_size: Quantity,
    /// From Trading Action: `T` trading, `Q` quotation only, `P` paused, `H` halted; `H` before the first.
    pub state: u8,
    /// From Trading Action: whether the venue rejects all new orders. Only a venue with the feature `market_status`
    /// reports it.
    pub is_cancel_only: bool,
    /// The price of the last trade since the snapshot. `None` if that trade was broken.
    pub last_price: Option<Price>,
    /// The match number of that trade, unless it was an auction: breaking one of its trades leaves the others.
    pub(super) last_match: Option<MatchNumber>,
    /// By `Side`, then by [`rank`].
    sides: [BTreeMap<i64, Queue>; 2],
}

/// Sorts the best price of a side first. It is its own inverse.
fn rank(side: Side, price: i64) -> i64 {
    match side {
        Side::Buy => !price,
        Side::Sell => price,
    }
}

impl InstrumentBook {
    pub(super) fn new(locate: u16, symbol: [u8; 8]) -> Self {
        Self {
            locate,
            symbol,
            scale: Scale::DEFAULT,
            is_signed: false,
            lot_size: Quantity(1),
            state: action_state::HALTED,
            is_cancel_only: false,
            last_price: None,
            last_match: None,
            sides: Default::default(),
        }
    }

    /// Whether it has no displayed orders.
    pub fn is_empty(&self) -> bool {
        self.sides.iter().all(BTreeMap::is_empty)
    }

    /// The highest buy level.
    pub fn best_bid(&self) -> Option<Level> {
        self.levels(Side::Buy).next()
    }

    /// The lowest sell level.
    pub fn best_offer(&self) -> Option<Level> {
        self.levels(Side::Sell).next()
    }

    /// The depth of one side, best price first.
    pub fn levels(&self, side: Side) -> impl Iterator<Item = Level> {
        self.sides[side as usize].iter().map(move |(key, it)| it.level(Price(rank(side, *key))))
    }

    /// The orders of one side in priority order: best price first, then by arrival.
    pub fn orders(&self, side: Side) -> impl Iterator<Item = &RestingOrder> {
        self.sides[side as usize].values().flat_map(|queue| queue.orders.values())
    }

    pub(super) fn order(&self, at: QueuePosition) -> Option<&RestingOrder> {
        let queue = self.sides[at.side as usize].get(&rank(at.side, at.price.0))?;
        queue.orders.get(&at.arrival)
    }

    /// Appends an order to its level. Returns the level's new total.
    pub(super) fn push(&mut self, order: RestingOrder, arrival: u64) -> Level {
        let key = rank(order.side, order.price.0);
        let queue = self.sides[order.side as usize].entry(key).or_default();
        queue.quantity += u64::from(order.quantity);
        queue.orders.insert(arrival, order);
        queue.level(order.price)
    }

    /// Reduces the order at `at` by at most its quantity. Returns the level's new total.
    pub(super) fn reduce(&mut self, at: QueuePosition, quantity: Quantity) -> Level {
        let levels = &mut self.sides[at.side as usize];
        let key = rank(at.side, at.price.0);
        let queue = levels.get_mut(&key).expect("the level of an indexed order");
        let order = queue.orders.get_mut(&at.arrival).expect("an indexed order");
        order.quantity -= quantity;
        queue.quantity -= u64::from(quantity);
        if order.quantity.is_zero() {
            queue.orders.remove(&at.arrival);
        }
        let level = queue.level(at.price);
        if level.order_count == 0 {
            levels.remove(&key);
        }
        level
    }
}
