//! Enforces the limits in an instrument's definition, under the feature `instrument_limits` (decision 0121).
//!
//! **Invariant:** no trade is above its instrument's `price_max`. Every trade is at the price of an order in a book, of
//! a pegged order, or at an auction's reference price. No order's limit is above it, and the other two are capped by
//! [`StateMachine::tick_max`].
//!
//! **Invariant:** without the feature no instrument has limits, so that an earlier release can load the image.

use crate::book::ladder::market_tick;
use crate::book::pool::{Book, LANES, side_of};
use crate::matching::definition::staging::Pending;
use crate::matching::reports::outbox::Outbox;
use crate::matching::risk::limits::{IncomingOrder, OrderPrices};
use crate::state::definition::directory::{DirectoryEntry, FeatureLimits};
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::price::Grid;
use crate::state::risk::instrument_limits::InstrumentLimits;
use crate::state::risk::position::FREE_POSITION;
use crate::table::Progress;
use alloc::vec::Vec;
use lockstep_record::event::{EventSink, FeatureChange, Refusal, RejectReason};
use lockstep_record::{InstrumentId, Locate, Price, Quantity, Record, Side};

impl StateMachine {
    /// Checks a new order, or a replacement of the live order at `replaced`, against its instrument's limits.
    /// `slice_min` is 0 unless it is an iceberg order.
    #[inline(never)]
    pub(crate) fn check_instrument_limits(
        &self,
        order: &IncomingOrder,
        prices: OrderPrices,
        slice_min: Quantity,
        replaced: Option<u32>,
    ) -> Result<(), RejectReason> {
        let limits = &self.directory.get(order.instrument).limits;
        if self.is_above_price_max(order.instrument, prices.limit) || prices.stop > limits.highest_price() {
            return Err(RejectReason::PriceAboveMax);
        }
        // An order that can rest at its limit counts at that price, however far from the market it is. Any other counts
        // at its valuation, which is 0 while the instrument has no price.
        let price = if !prices.is_pegged && !Price(prices.limit).is_market() {
            prices.limit.unsigned_abs()
        } else if prices.is_pegged || prices.is_stop {
            self.floating_price(order.instrument, order.side, prices.limit, order.price)
        } else {
            order.price
        };
        // A replacement may keep what a fill has left, but must not reduce an order to less than the minimum.
        let is_reduction =
            self.features.checks_open_notional() && replaced.is_some_and(|slot| order.open < self.open_of(slot));
        let quantity = if is_reduction { order.open } else { order.total };
        if self.is_below_notional_min(order.instrument, price, quantity)
            || self.is_slice_too_small(order.instrument, price, slice_min)
        {
            return Err(RejectReason::NotionalBelowMin);
        }
        if limits.position_max != 0 {
            let position = self.risk.positions.find(order.firm, order.instrument).unwrap_or(&FREE_POSITION);
            let reached = match order.side {
                Side::Buy => i128::from(position.open_buy) + position.net(),
                Side::Sell => i128::from(position.open_sell) - position.net(),
            };
            let freed = replaced.map_or(Quantity::ZERO, |slot| self.open_of(slot));
            if reached + i128::from(order.open) - i128::from(freed) > limits.position_max.into() {
                return Err(RejectReason::InstrumentPositionLimit);
            }
        }
        Ok(())
    }

    /// Returns whether a limit price is above the `price_max` in the instrument's definition. A market price is not.
    pub(crate) fn is_above_price_max(&self, id: Locate, price: i64) -> bool {
        self.features.instrument_limits
            && price > self.directory.get(id).limits.highest_price()
            && !Price(price).is_market()
    }

    /// The highest tick at which an instrument may trade.
    pub(crate) fn tick_max(&self, id: Locate) -> u32 {
        let grid = self.instruments.get(id).grid();
        if self.features.instrument_limits {
            grid.tick_max().min(grid.tick(self.directory.get(id).limits.highest_price()))
        } else {
            grid.tick_max()
        }
    }

    /// The limits in a definition. Without the feature its parts are unknown, so here they have the policy `Ignore`.
    pub(crate) fn defined_limits(&self, record: &Record<'_>) -> Option<InstrumentLimits> {
        if self.features.instrument_limits {
            InstrumentLimits::read(record.parts())
        } else {
            Some(InstrumentLimits::NONE)
        }
    }

    /// Checks the limits in the definition of the instrument at `id`, which is 0 for a new one. `grid` is its new grid.
    pub(crate) fn check_defined_limits(
        &self,
        record: &Record<'_>,
        id: Locate,
        grid: Grid,
        pending: &Pending,
    ) -> Result<(), Refusal> {
        let limits = self.defined_limits(record).filter(|it| it.fit(grid)).ok_or(Refusal::Value)?;
        if limits.position_max != 0 && pending.risk_bounds.positions_max == 0 {
            return Err(Refusal::PositionCapacity);
        }
        let price_max = limits.highest_price();
        let is_lowered = self.instruments.is_defined(id) && price_max < self.directory.get(id).limits.highest_price();
        if is_lowered && self.has_order_above(id, price_max) { Err(Refusal::OrdersAbovePriceMax) } else { Ok(()) }
    }

    /// Returns whether a live order's limit is above this price. Visits the instrument's stops and pegs.
    pub(crate) fn has_order_above(&self, id: Locate, price: i64) -> bool {
        let grid = self.instruments.get(id).grid();
        let is_above = |limit| limit > price && !Price(limit).is_market();
        if self.pegs.all_of(id.0).any(|peg| is_above(peg.price))
            || !self.stops.all(id.0, |stop, _| !is_above(stop.price))
        {
            return true;
        }
        BookKind::ALL.into_iter().any(|book_kind| {
            let book = self.instruments.book(id, book_kind);
            (0..LANES).filter_map(|lane| self.highest_limit(book, lane)).any(|tick| grid.price(tick) > price)
        })
    }

    /// The highest price of a ladder's limit orders, in ticks.
    fn highest_limit(&self, book: &Book, lane: usize) -> Option<u32> {
        match side_of(lane) {
            Side::Buy => self.pool.level_behind(book, lane, market_tick(Side::Buy)).map(|(_, tick)| tick),
            Side::Sell => {
                let tick = self.pool.levels.worst_key(&book.ladders[lane])?.tick(Side::Sell);
                (tick != market_tick(Side::Sell)).then_some(tick)
            }
        }
    }

    /// Starts tracking orders and reprices pegged orders, as far as new limits need that. Call it before the instrument
    /// gets them.
    pub(crate) fn prepare_limits(&mut self, id: Locate, limits: &InstrumentLimits, progress: Progress<'_>) {
        // Orders are checked only while their totals are kept.
        if *limits != InstrumentLimits::NONE {
            self.ensure_tracking(progress);
        }
        if limits.price_max != self.directory.get(id).limits.price_max {
            self.reprice_pegs(id);
        }
    }

    /// The highest value of an instrument's override. The registry has the range of the default scale, and a released
    /// entry cannot change.
    pub fn override_max(&self, feature: &Feature, instrument: InstrumentId) -> u64 {
        let data = self.reference_data(instrument).filter(|_| self.features.instrument_limits);
        let ceilings = data.map_or(FeatureLimits::NONE, |data| FeatureLimits::ceilings(data.scale));
        match feature.id {
            FeatureId::PriceMax => feature.highest.max(ceilings.price),
            FeatureId::QuantityMax => feature.highest.max(ceilings.quantity),
            _ => feature.highest,
        }
    }

    /// Removes every trace of the feature from the state, after its revert.
    pub(crate) fn delete_instrument_limits<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let is_limited = |id: &Locate| self.directory.get(*id).limits != InstrumentLimits::NONE;
        let limited = Vec::from_iter(self.instruments.defined().filter(is_limited));
        for &id in &limited {
            let limits = InstrumentLimits::NONE;
            self.prepare_limits(id, &limits, &mut || out.sink.progress());
            self.directory.set(id, DirectoryEntry { limits, ..*self.directory.get(id) });
            self.publish_listing(id, out);
            out.sink.progress();
        }
        if !limited.is_empty() {
            self.staging.revision = self.applied.sequence;
        }
        // Staged records may have the feature's parts.
        self.discard_staged();
        for own in self.active.overrides().to_vec() {
            let mut values = [own.value].into_iter().chain(own.earlier.value(own.feature));
            if !values.all(|value| own.feature.allows(value)) {
                let kept = Some(own.value).filter(|value| own.feature.allows(*value));
                let changed = self.store_override(own.feature, own.instrument, kept, FeatureChange::Reverted, out);
                changed.expect("an existing override needs no capacity");
            }
        }
        self.update_derived_features();
        for refusal in self.command_results.refusals_mut() {
            if *refusal == Refusal::OrdersAbovePriceMax {
                *refusal = Refusal::LiveOrders;
            }
        }
    }
}
