//! A synthetic order flow: several symbols, bursts, a drifting price, cancels, replaces and sweeps.
//!
//! All arithmetic is on integers, so a seed gives the same flow on every machine. The model assumes that its events are
//! applied in order. Across sessions some overtake others, and a few cancels then name orders that are gone, as in a
//! real market. docs/design/flow-model.md compares its statistics with recorded market data.

mod book;
pub mod options;

use crate::random::Random;
use book::{ModelBook, ModelOrder};
use lockstep_record::Side;
use options::{BEHIND_TICKS_MAX, Behaviour, FlowError, FlowOptions, QUANTITY_MAX, SymbolOptions, check};

/// Maximum number of ticks that the reference price moves at once.
const WALK_TICKS_MAX: u64 = 20;
/// Maximum number of whole orders that an aggressor takes.
const WHOLE_ORDERS_MAX: u64 = 8;

/// Slot of an order in the flow: `0..Flow::slot_count` over all symbols, used again when the order is gone. A caller
/// can keep its own data about orders in a table by slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OrderSlot(pub u32);

/// What a trader does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlowAction {
    /// A day order that rests, in a free slot.
    Enter { slot: OrderSlot, side: Side, price: u64, quantity: u32 },
    /// An IOC order.
    Aggress {
        side: Side,
        price: u64,
        quantity: u32,
        /// Number of orders with which it should trade.
        fills: u32,
    },
    /// Reduces the order's chain to the quantity `new_total`, including executions. 0 cancels the
    /// order and frees the slot.
    Cancel { slot: OrderSlot, new_total: u32 },
    /// Replaces the order in the same slot. `total` is the chain's quantity, including executions.
    Replace {
        slot: OrderSlot,
        side: Side,
        price: u64,
        total: u32,
        /// Open quantity after the replace.
        open: u32,
    },
}

/// One event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FlowEvent {
    /// Time in ns since the flow began; monotonic.
    pub at_ns: u64,
    /// Index of the symbol in the options.
    pub symbol: u16,
    pub trader: u16,
    pub action: FlowAction,
}

#[derive(Debug)]
struct Symbol {
    options: SymbolOptions,
    book: ModelBook,
    /// The current fair price.
    reference: u64,
    last_aggressor: Side,
    next_ns: u64,
    /// Mean time between events, in ns.
    mean_gap_ns: u64,
    first_slot: u32,
}

/// A running flow.
#[derive(Debug)]
pub struct Flow {
    random: Random,
    symbols: Vec<Symbol>,
    behaviour: Behaviour,
    traders: u16,
    slot_count: u32,
    /// Mean of the table of gaps in ppm, which scales it to the rate.
    gap_mean_ppm: u64,
}

impl Flow {
    pub fn new(options: &FlowOptions) -> Result<Self, FlowError> {
        check(options)?;
        let weights: u64 = options.symbols.iter().map(|symbol| u64::from(symbol.weight)).sum();
        let mut slot_count = 0;
        let mut symbols = Vec::new();
        for symbol in &options.symbols {
            let share = u128::from(weights) * 1_000_000_000;
            let rate = u128::from(options.events_per_s) * u128::from(symbol.weight);
            symbols.push(Symbol {
                options: *symbol,
                book: ModelBook::new(symbol.live_orders * 2),
                reference: symbol.price,
                last_aggressor: Side::Buy,
                next_ns: 0,
                mean_gap_ns: u64::try_from(share / rate.max(1)).unwrap_or(u64::MAX),
                first_slot: slot_count,
            });
            slot_count += symbol.live_orders * 2;
        }
        Ok(Self {
            random: Random::new(options.seed),
            symbols,
            behaviour: options.behaviour,
            traders: options.traders,
            slot_count,
            gap_mean_ppm: quantile_mean(options.behaviour.gaps_ppm).max(1),
        })
    }

    /// Slots are `0..slot_count`.
    pub fn slot_count(&self) -> u32 {
        self.slot_count
    }

    /// Number of orders that should be resting, over all symbols.
    pub fn live_count(&self) -> usize {
        self.symbols.iter().map(|symbol| symbol.book.live_count()).sum()
    }

    /// Assumed best price on a side of a symbol.
    pub fn best(&self, symbol: u16, side: Side) -> Option<u64> {
        self.symbols.get(usize::from(symbol))?.book.best(side)
    }

    /// The next event. A flow never ends.
    pub fn next_event(&mut self) -> FlowEvent {
        let due = self.symbols.iter().enumerate().min_by_key(|(_, symbol)| symbol.next_ns);
        let index = due.map_or(0, |(index, _)| index);
        let gap_ppm = self.random.from_quantiles(self.behaviour.gaps_ppm);
        let symbol = &mut self.symbols[index];
        let at_ns = symbol.next_ns;
        let gap_ns = u128::from(gap_ppm) * u128::from(symbol.mean_gap_ns) / u128::from(self.gap_mean_ppm);
        symbol.next_ns = at_ns.saturating_add(u64::try_from(gap_ns).unwrap_or(u64::MAX));
        let mut draw = Draw { random: &mut self.random, behaviour: &self.behaviour, traders: self.traders, symbol };
        let (trader, action) = draw.next();
        FlowEvent { at_ns, symbol: index as u16, trader, action }
    }
}

/// Draws one event in one symbol.
struct Draw<'a> {
    random: &'a mut Random,
    behaviour: &'a Behaviour,
    traders: u16,
    symbol: &'a mut Symbol,
}

impl Draw<'_> {
    fn next(&mut self) -> (u16, FlowAction) {
        self.walk();
        let Behaviour { new, cancel, replace, aggress, .. } = *self.behaviour;
        // With too few orders in the book, new orders become more frequent; with too many, cancels.
        let live = self.symbol.book.live_count() as u64;
        let target = u64::from(self.symbol.options.live_orders.max(1));
        let tilt = |weight: u32, pull: u64| (u64::from(weight) * pull / target).min(u64::from(u32::MAX)) as u32;
        let fewer = (2 * target).saturating_sub(live);
        let weights = [tilt(new, fewer), tilt(cancel, live), tilt(replace, target), tilt(aggress, live.min(target))];
        let drawn = match self.random.weighted(&weights) {
            1 => self.cancel(),
            2 => self.replace(),
            3 => self.aggress(),
            _ => None,
        };
        drawn.or_else(|| self.enter()).or_else(|| self.cancel()).unwrap_or_else(|| self.nothing())
    }

    /// Moves the reference price from time to time. Near the end of its range, it tends to move back.
    fn walk(&mut self) {
        let SymbolOptions { price, tick, range_ticks, .. } = self.symbol.options;
        if !self.random.chance(self.behaviour.walk_per_mille) {
            return;
        }
        let on = self.behaviour.walk_on_per_mille;
        let step = tick * (1 + self.random.geometric(on, WALK_TICKS_MAX));
        let is_up = match self.symbol.reference {
            high if high >= price + range_ticks * tick => false,
            low if low <= price.saturating_sub(range_ticks * tick).max(2 * tick) => true,
            _ => self.random.chance(500),
        };
        let reference = &mut self.symbol.reference;
        *reference = if is_up {
            *reference + step
        } else {
            // `check` keeps the range far above this value.
            reference.saturating_sub(step).max(tick)
        };
    }

    fn trader(&mut self) -> u16 {
        self.random.below(u64::from(self.traders)) as u16
    }

    fn slot(&self, slot: u32) -> OrderSlot {
        OrderSlot(self.symbol.first_slot + slot)
    }

    fn size(&mut self, quantiles: &[u64]) -> u32 {
        self.random.from_quantiles(quantiles).clamp(1, QUANTITY_MAX) as u32
    }

    /// A price of `side` at which an order rests: better than the best, equal to it, or worse, but never one that
    /// trades.
    fn resting_price(&mut self, side: Side) -> u64 {
        let Behaviour { improve_per_mille, join_per_mille, behind_per_mille, .. } = *self.behaviour;
        let tick = self.symbol.options.tick;
        let limit = self.limit(side);
        let best = self.symbol.book.best(side).unwrap_or(limit);
        let may_improve = is_better(side, limit, best);
        let draw = self.random.below(1000);
        if draw < improve_per_mille && may_improve {
            // Where the market has moved on, the next quote follows it.
            let half_spread = 2 * self.symbol.options.half_spread_ticks;
            let behind = (limit.abs_diff(best) / tick).saturating_sub(half_spread);
            let step = (1 + self.random.geometric(300, 5)).max(behind) * tick;
            let price = if side == Side::Buy { best + step } else { best.saturating_sub(step) };
            let price = if is_better(side, price, limit) { limit } else { price };
            return self.keep_apart(side, price);
        }
        let is_join = draw < improve_per_mille + join_per_mille && draw >= improve_per_mille;
        let steps = if is_join { 0 } else { 1 + self.random.geometric(behind_per_mille, BEHIND_TICKS_MAX) };
        // Limits the distance of a quote, however far the best price has fallen.
        let farthest = tick * (2 * self.symbol.options.half_spread_ticks + 2 * BEHIND_TICKS_MAX);
        let reference = self.symbol.reference;
        let price = match side {
            Side::Buy => best.saturating_sub(steps * tick).max(reference.saturating_sub(farthest)),
            Side::Sell => (best + steps * tick).min(reference + farthest),
        };
        self.keep_apart(side, price)
    }

    /// The best price that a trader of `side` would quote now, at some distance from the reference.
    fn limit(&mut self, side: Side) -> u64 {
        let SymbolOptions { tick, half_spread_ticks, .. } = self.symbol.options;
        let away = tick * (self.random.below(2 * half_spread_ticks) + 1);
        match side {
            Side::Buy => self.symbol.reference.saturating_sub(away),
            Side::Sell => self.symbol.reference + away,
        }
    }

    /// `price`, moved so that it does not trade and stays above zero.
    fn keep_apart(&self, side: Side, price: u64) -> u64 {
        let tick = self.symbol.options.tick;
        let price = price.max(tick);
        match (side, self.symbol.book.best(side.opposite())) {
            (Side::Buy, Some(ask)) if price >= ask => ask.saturating_sub(tick),
            (Side::Sell, Some(bid)) if price <= bid => bid + tick,
            _ => price,
        }
    }

    fn enter(&mut self) -> Option<(u16, FlowAction)> {
        if !self.symbol.book.has_free_slot() {
            return None;
        }
        let side = if self.random.chance(500) { Side::Buy } else { Side::Sell };
        let price = self.resting_price(side);
        if price == 0 {
            return None;
        }
        let quantity = self.size(self.behaviour.sizes);
        let trader = self.trader();
        let slot = self.symbol.book.add(trader, side, price, quantity, 0)?;
        let slot = self.slot(slot);
        Some((trader, FlowAction::Enter { slot, side, price, quantity }))
    }

    fn pick(&mut self) -> Option<ModelOrder> {
        let Behaviour { best_per_mille, young_per_mille, stale_per_mille, .. } = *self.behaviour;
        if let Some(side) = self.stale_side()
            && self.random.chance(stale_per_mille)
        {
            return self.symbol.book.youngest_at_best(side).copied();
        }
        let book = &self.symbol.book;
        let draw = self.random.below(1000);
        if draw < best_per_mille {
            let side = if self.random.chance(500) { Side::Buy } else { Side::Sell };
            return book.youngest_at_best(side).or_else(|| book.nth_youngest(0)).copied();
        }
        let is_young = draw < best_per_mille + young_per_mille;
        let span = if is_young { book.span().min(8) } else { book.span() };
        let back = self.random.below(span.max(1) as u64) as usize;
        book.nth_youngest(back).copied()
    }

    /// The side whose best price the market has passed. Its traders cancel their orders.
    fn stale_side(&self) -> Option<Side> {
        let SymbolOptions { tick, half_spread_ticks, .. } = self.symbol.options;
        // A quote within half of the usual distance counts as stale.
        let near = tick * half_spread_ticks / 2;
        let reference = self.symbol.reference;
        let book = &self.symbol.book;
        if book.best(Side::Buy).is_some_and(|bid| bid + near > reference) {
            return Some(Side::Buy);
        }
        let is_low = book.best(Side::Sell).is_some_and(|ask| ask < reference + near);
        is_low.then_some(Side::Sell)
    }

    fn cancel(&mut self) -> Option<(u16, FlowAction)> {
        let order = self.pick()?;
        let is_partial = order.open > 1 && self.random.chance(self.behaviour.partial_cancel_per_mille);
        let keeps = if is_partial { 1 + self.random.below(u64::from(order.open) - 1) as u32 } else { 0 };
        self.symbol.book.reduce(order.slot, order.open - keeps);
        let new_total = if keeps == 0 { 0 } else { order.executed + keeps };
        let slot = self.slot(order.slot);
        Some((order.trader, FlowAction::Cancel { slot, new_total }))
    }

    fn replace(&mut self) -> Option<(u16, FlowAction)> {
        let order = self.pick()?;
        let quantity = self.size(self.behaviour.sizes);
        let total = order.executed.checked_add(quantity).filter(|total| u64::from(*total) <= QUANTITY_MAX)?;
        let price = self.resting_price(order.side);
        if price == 0 {
            return None;
        }
        let book = &mut self.symbol.book;
        book.remove(order.slot);
        // The slot that was freed last is used first, so the order keeps its slot.
        let slot = book.add(order.trader, order.side, price, quantity, order.executed)?;
        debug_assert!(slot == order.slot);
        let slot = self.slot(slot);
        let action = FlowAction::Replace { slot, side: order.side, price, total, open: quantity };
        Some((order.trader, action))
    }

    fn aggress(&mut self) -> Option<(u16, FlowAction)> {
        let side = self.aggressor_side();
        let price = self.symbol.book.best(side.opposite())?;
        let quantity = self.aggressor_size(side);
        let shown = self.symbol.book.best_quantity(side.opposite());
        // Most aggressors take at most what is displayed at the best price; some take more.
        let through = if quantity > shown { self.random.geometric(300, 3) * self.symbol.options.tick } else { 0 };
        let limit = match side {
            Side::Buy => price + through,
            Side::Sell => price.saturating_sub(through).max(self.symbol.options.tick),
        };
        let fills = self.symbol.book.trade(side, limit, quantity);
        self.symbol.last_aggressor = side;
        let trader = self.trader();
        let action = FlowAction::Aggress { side, price: limit, quantity, fills };
        Some((trader, action))
    }

    /// Quantity of an aggressor: whole orders at the best price, or a random size.
    fn aggressor_size(&mut self, side: Side) -> u32 {
        let Behaviour { whole_per_mille, whole_on_per_mille, aggressor_sizes, .. } = *self.behaviour;
        if !self.random.chance(whole_per_mille) {
            return self.size(aggressor_sizes);
        }
        let orders = 1 + self.random.geometric(whole_on_per_mille, WHOLE_ORDERS_MAX);
        let whole = self.symbol.book.oldest_quantity(side.opposite(), orders as usize);
        whole.clamp(1, QUANTITY_MAX as u32)
    }

    /// Usually the side of the last aggressor, unless the price is far from the reference.
    fn aggressor_side(&mut self) -> Side {
        let reference = self.symbol.reference;
        let last = self.symbol.last_aggressor;
        let book = &self.symbol.book;
        if book.best(Side::Buy).is_some_and(|bid| bid >= reference) {
            return Side::Sell;
        }
        if book.best(Side::Sell).is_some_and(|ask| ask <= reference) {
            return Side::Buy;
        }
        if self.random.chance(self.behaviour.persist_per_mille) { last } else { last.opposite() }
    }

    /// Unreachable, because `check` ensures that a book cannot be both full and empty.
    fn nothing(&self) -> (u16, FlowAction) {
        unreachable!("a book is both full and empty")
    }
}

/// Mean of a distribution that is given by equally spaced quantiles.
pub fn quantile_mean(quantiles: &[u64]) -> u64 {
    let segments = quantiles.len().saturating_sub(1).max(1) as u128;
    let sum: u128 = quantiles.windows(2).map(|pair| u128::from(pair[0]) + u128::from(pair[1])).sum();
    u64::try_from(sum / (2 * segments)).unwrap_or(u64::MAX)
}

/// Returns whether `a` is a better price than `b` on that side.
pub const fn is_better(side: Side, a: u64, b: u64) -> bool {
    match side {
        Side::Buy => a > b,
        Side::Sell => a < b,
    }
}

#[cfg(test)]
mod tests;
