//! Moves the reference price, and with it the price band (feature `corrections_0_4`, decision 0141).
//!
//! **Invariants:**
//! - Without an operator, the reference price moves only towards live displayed orders, or to the price of an opening
//!   or closing auction, and only if those are not dust. Continuous trades, volatility auctions and day rolls never
//!   move it.
//! - The reference price stays within the drift limit of its *anchor*. The anchor follows by that distance in a day,
//!   and does not move while the limit is reached.
//! - In continuous trading the reference price never passes an order of the other side, so a step cancels no order.

use crate::book::Limit;
use crate::book::pool::lane;
use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::band::{Band, BandState, COLLAR_MAX, ReferenceParameters};
use crate::state::market::schedule::NS_PER_MS;
use crate::state::market::trading_state::TradingState;
use crate::state::price::OptionalPrice;
use crate::state::risk::EntryState;
use core::iter::successors;
use lockstep_random::{mix, scale};
use lockstep_record::event::EventSink;
use lockstep_record::{Locate, Side, Timestamp};

/// One step of the reference price is the band's width divided by this. Smaller moves of the market leave the band
/// alone, because each step is announced to all subscribers.
const STEPS_PER_WIDTH: u32 = 5;

/// A step comes at a random time in this range, so that an order cannot be displayed only for that instant.
const STEP_DELAY_MS: core::ops::Range<u64> = 2_500..7_500;

/// A step gives up after this many expired orders of a side; they are gone by the next step. Without the feature
/// `corrections_0_5`, live orders count too. With it, the count ends at the latest when they are no longer dust.
const DEPTH_ORDERS_MAX: usize = 10_000;

const HOUR_NS: u64 = 3_600_000 * NS_PER_MS;

/// One hourly step of the anchor is the drift limit divided by this.
const HOURS_PER_DRIFT: u32 = 24;

impl StateMachine {
    /// Sets the reference price and its anchor, to the nearest valid price that is not above `price`.
    pub(super) fn anchor_reference(&mut self, id: Locate, price: OptionalPrice, now: Timestamp) {
        let price = self.valid_reference(id, price);
        let phase = self.instruments.phase_mut(id);
        phase.reference_price = price;
        phase.recentred_at = None;
        phase.band.anchor = price;
        phase.band.anchored_at = now;
        phase.band.has_stopped = [false; 2];
        phase.band.set_halted_auction(None);
    }

    pub(crate) fn valid_reference(&self, id: Locate, price: OptionalPrice) -> OptionalPrice {
        let grid = self.instruments.get(id).grid();
        let Some(price) = price.get() else {
            return OptionalPrice::NONE;
        };
        let tick = grid.tick(price).min(self.tick_max(id)).max(1);
        OptionalPrice::some(grid.price(tick))
    }

    /// Publishes a band that has moved without passing an order.
    pub(super) fn announce_band<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        self.publish_listing(id, out);
        self.reprice_pegs(id);
        self.watch_book(id, out.timestamp);
    }

    /// Returns whether a quantity is worth too little, at the reference price, to move that price or to start an
    /// auction.
    pub(super) fn is_dust(&self, id: Locate, quantity: u64) -> bool {
        let price = self.instruments.phase(id).reference_price.get().unwrap_or(0).unsigned_abs();
        u128::from(price) * u128::from(quantity) < u128::from(self.reference_notional_min(id))
    }

    pub(crate) fn reference_notional_min(&self, id: Locate) -> u64 {
        match self.instruments.phase(id).band.parameters.notional_min {
            0 => self.directory.get(id).limits.order_notional_min.saturating_mul(ReferenceParameters::NOTIONAL_FACTOR),
            notional_min => notional_min,
        }
    }

    /// Where one step up and one step down would take the reference price, in ticks. `None` without a band.
    #[inline(always)]
    fn steps(&self, id: Locate) -> Option<Steps> {
        let reference = self.instruments.phase(id).reference_price.get()?;
        if !self.is_banded(id) {
            return None;
        }
        let tick = self.instruments.get(id).grid().tick(reference);
        let step = (self.collar_width(id, reference, i64::min)? / STEPS_PER_WIDTH).max(1);
        // The width of a collar may exceed the range of ticks.
        Some(Steps { up: tick.saturating_add(step), down: tick.saturating_sub(step) })
    }

    /// Returns whether the reference price may have to follow the book: in a volatility auction, or if a displayed bid
    /// is a step above it or a displayed offer a step below it.
    pub(crate) fn needs_step(&self, id: Locate) -> bool {
        let instrument = self.instruments.get(id);
        let is_reached =
            |side, tick| instrument.book.best(side).is_some_and(|best| Limit::Tick(best).allows(side, tick));
        let Some(Steps { up, down }) = self.steps(id) else {
            return false;
        };
        match instrument.state {
            TradingState::VolatilityAuction => true,
            TradingState::Trading => is_reached(Side::Buy, up) || is_reached(Side::Sell, down),
            _ => false,
        }
    }

    /// Schedules a step if one is needed. Call it after an order has come to rest. Other instruments have no timer, so
    /// an idle venue writes nothing.
    pub(crate) fn watch_book(&mut self, id: Locate, now: Timestamp) {
        if self.instruments.phase(id).band.follows_at != Timestamp(0) || !self.needs_step(id) {
            return;
        }
        // Unlike `self.random`, the seed does not follow from timestamps that clients see.
        let bits = mix(self.random_seed ^ mix(now.0) ^ u64::from(id.0));
        let delay_ms = STEP_DELAY_MS.start + scale(bits, STEP_DELAY_MS.end - STEP_DELAY_MS.start);
        self.instruments.phase_mut(id).band.follows_at = Timestamp(now.0.saturating_add(delay_ms * NS_PER_MS));
        self.arm(id);
    }

    /// Moves the reference price one step towards the displayed orders that lie that far beyond it. In an auction
    /// both sides can do so, and then it stays.
    pub(crate) fn follow_book<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        self.instruments.phase_mut(id).band.follows_at = Timestamp(0);
        // While the venue takes no orders, nobody can trade against those that would move the price.
        let takes_orders = self.risk.entry == EntryState::Enabled
            && self.risk.node_entry == EntryState::Enabled
            && self.cancel_only_until().is_none();
        if takes_orders
            && self.needs_step(id)
            && let Some(Steps { up, down }) = self.steps(id)
        {
            let has_bids_above = self.has_depth(id, Side::Buy, up);
            let has_offers_below = self.has_depth(id, Side::Sell, down);
            if has_bids_above && !has_offers_below {
                self.move_reference(id, up, out);
            } else if has_offers_below && !has_bids_above {
                self.move_reference(id, down, out);
            }
        }
        self.watch_book(id, out.timestamp);
    }

    /// Returns whether the live displayed orders of a side at this tick or better add up to more than dust.
    pub(crate) fn has_depth(&self, id: Locate, side: Side, tick: u32) -> bool {
        let book = &self.instruments.get(id).book;
        let next = |level| self.pool.next_level(book, lane(side, false), level);
        let levels = successors(next(None), |&(level, _)| next(Some(level)));
        let reached = levels.take_while(|&(_, own)| Limit::Tick(own).allows(side, tick));
        let mut quantity = 0;
        let mut counted = 0;
        for slot in reached.flat_map(|(level, _)| self.pool.level_orders(level)) {
            let is_live = !self.is_expired(slot);
            if is_live {
                quantity += u64::from(self.pool.order(slot).open);
                if !self.is_dust(id, quantity) {
                    return true;
                }
            }
            counted += usize::from(!is_live || !self.features.reads_all_live_depth());
            if counted == DEPTH_ORDERS_MAX {
                break;
            }
        }
        false
    }

    /// Updates the reference price after an auction has traded this quantity at this tick. Any auction sets a missing
    /// reference price. An existing one moves only if the band did not bound the auction, and the quantity is not dust.
    pub(crate) fn follow_auction<S: EventSink>(
        &mut self,
        id: Locate,
        state: TradingState,
        tick: u32,
        quantity: u64,
        out: &mut Outbox<'_, S>,
    ) {
        if self.band(id).is_none() {
            let price = self.instruments.get(id).grid().price(tick);
            self.anchor_reference(id, OptionalPrice::some(price), out.timestamp);
            self.announce_band(id, out);
        } else if self.auction_band(id, state).is_none() && !self.is_dust(id, quantity) {
            self.move_reference(id, tick, out);
        }
    }

    /// Moves the reference price to a tick, or as far towards it as the drift limit allows.
    fn move_reference<S: EventSink>(&mut self, id: Locate, wanted: u32, out: &mut Outbox<'_, S>) {
        self.advance_anchor(id, out.timestamp);
        let drift = self.drift(id).expect("an instrument with a band has an anchor");
        let Band { low, high } = drift.range();
        let tick = wanted.clamp(low, high);
        if tick != drift.reference {
            let price = self.instruments.get(id).grid().price(tick);
            self.instruments.phase_mut(id).reference_price = OptionalPrice::some(price);
            self.announce_band(id, out);
        }
    }

    /// Stores the anchor's hourly steps.
    fn advance_anchor(&mut self, id: Locate, now: Timestamp) {
        let (anchor, anchored_at) = self.anchor_at(id, now);
        let band = &mut self.instruments.phase_mut(id).band;
        band.anchor = anchor;
        band.anchored_at = anchored_at;
    }

    /// The anchor after its hourly steps since the reference price last moved, and the time of the last of them.
    fn anchor_at(&self, id: Locate, now: Timestamp) -> (OptionalPrice, Timestamp) {
        let BandState { anchor, anchored_at, .. } = self.instruments.phase(id).band;
        // `anchored_at` may come from a snapshot, so it is not trusted to lie in the past.
        let hours = now.0.saturating_sub(anchored_at.0) / HOUR_NS;
        let anchored_at = Timestamp(anchored_at.0 + hours * HOUR_NS);
        let Some(drift) = self.drift(id) else {
            return (anchor, anchored_at);
        };
        if drift.is_at_limit() {
            return (anchor, anchored_at);
        }
        // The anchor stops at the reference price, so any larger distance has the same effect.
        let distance = u32::try_from(hours).unwrap_or(u32::MAX).saturating_mul((drift.max / HOURS_PER_DRIFT).max(1));
        let tick = drift.reference.clamp(drift.anchor.saturating_sub(distance), drift.anchor.saturating_add(distance));
        (OptionalPrice::some(self.instruments.get(id).grid().price(tick)), anchored_at)
    }

    /// The drift as a step at the time of the last batch would find it.
    pub(crate) fn current_drift(&self, id: Locate) -> Option<Drift> {
        self.drift_from(id, self.anchor_at(id, self.applied.timestamp).0)
    }

    /// The drift from the stored anchor, without the hourly steps that are due. `None` if the instrument has no band.
    pub(crate) fn drift(&self, id: Locate) -> Option<Drift> {
        self.drift_from(id, self.instruments.phase(id).band.anchor)
    }

    fn drift_from(&self, id: Locate, anchor: OptionalPrice) -> Option<Drift> {
        let grid = self.instruments.get(id).grid();
        let phase = self.instruments.phase(id);
        let reference = phase.reference_price.get()?;
        let anchor = anchor.get()?;
        let max = match phase.band.parameters.drift_max {
            0 => self.collar_width(id, anchor, i64::max)?.saturating_mul(ReferenceParameters::DRIFT_FACTOR),
            // An instrument with its own drift limit has only positive prices, so its tick 0 is the price 0.
            fraction => grid.tick(anchor * i64::from(fraction) / i64::from(COLLAR_MAX)).max(1),
        };
        Some(Drift { reference: grid.tick(reference), anchor: grid.tick(anchor), max })
    }
}

/// The ticks that are one step above and one step below the reference price.
struct Steps {
    up: u32,
    down: u32,
}

/// The reference price, its anchor and their largest distance, in ticks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Drift {
    pub reference: u32,
    pub anchor: u32,
    pub max: u32,
}

impl Drift {
    /// The ticks that the reference price can reach without an operator.
    pub fn range(self) -> Band {
        // A definition can narrow the limit. The price then stays beyond it, until it moves back.
        Band {
            low: self.anchor.saturating_sub(self.max).min(self.reference),
            high: self.anchor.saturating_add(self.max).max(self.reference),
        }
    }

    pub fn is_at_limit(self) -> bool {
        self.reference.abs_diff(self.anchor) >= self.max
    }
}
