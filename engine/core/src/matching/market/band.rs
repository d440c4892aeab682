//! Keeps trades within the price band (feature `corrections_0_4`, decision 0141). `drift.rs` moves the band.
//!
//! **Invariant:** during continuous trading no bid rests above the band and no offer below it. An aggressor's limit
//! protects one edge, and this invariant protects the other.

use crate::book::pool::{LANES, side_of};
use crate::matching::market::collar::Remainder;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::OrderRequest;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::matching::risk::funds::budget::Budget;
use crate::state::machine::StateMachine;
use crate::state::market::band::Band;
use crate::state::market::book_kind::BookKind;
use crate::state::market::schedule::NS_PER_MS;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::order::Detail;
use crate::state::price::OptionalPrice;
use lockstep_record::codes::collar_action;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::ouch::side;
use lockstep_record::{Locate, Side, Timestamp};

/// After a volatility auction, continuous trading lasts this many times the auction's duration, and at least
/// `TRADING_MS_MIN`, before an order can start the next.
const TRADING_PER_AUCTION: u64 = 5;
const TRADING_MS_MIN: u64 = 60_000;

impl StateMachine {
    /// Returns whether the rules of the band apply to an instrument. It may still lack a reference price.
    #[inline]
    pub(crate) fn is_banded(&self, id: Locate) -> bool {
        self.instruments.get(id).collared && self.features.has_price_bands()
    }

    /// The narrower collar around the reference price. `None` if the rules do not apply, or there is no such price.
    pub(crate) fn band(&self, id: Locate) -> Option<Band> {
        let reference = self.instruments.phase(id).reference_price.get()?;
        if !self.is_banded(id) {
            return None;
        }
        self.band_around(id, reference)
    }

    /// The band that an instrument would have with this reference price. `None` if it has no collar.
    pub(crate) fn band_around(&self, id: Locate, reference: i64) -> Option<Band> {
        let centre = self.instruments.get(id).grid().tick(reference);
        let width = self.collar_width(id, reference, i64::min)?;
        // A wide collar ends at the lowest and the highest valid tick.
        Some(Band {
            low: centre.saturating_sub(width).max(1),
            high: centre.saturating_add(width).min(self.tick_max(id)),
        })
    }

    /// The width in ticks of an instrument's collar around a price, which is at least one tick. If it has two collars,
    /// `choose` picks one of their distances. `None` if it has none.
    #[inline(always)]
    pub(super) fn collar_width(&self, id: Locate, centre: i64, choose: fn(i64, i64) -> i64) -> Option<u32> {
        let tick_size = self.instruments.get(id).tick_size;
        let distance = match self.instruments.phase(id).parameters.collar_distances([Some(centre); 2], tick_size) {
            [Some(one), Some(other)] => choose(one, other),
            [Some(only), None] | [None, Some(only)] => only,
            [None, None] => return None,
        };
        Some(u32::try_from(distance / i64::from(tick_size)).unwrap_or(u32::MAX).max(1))
    }

    /// The band that bounds the uncrossing at the end of `state`, whatever its volume.
    pub(crate) fn auction_band(&self, id: Locate, state: TradingState) -> Option<Band> {
        if state.finds_any_price() { None } else { self.band(id) }
    }

    /// Returns whether an instrument rejects all orders, because its first trade could otherwise have any price.
    #[inline]
    pub(crate) fn lacks_reference_price(&self, id: Locate) -> bool {
        self.is_banded(id)
            && self.instruments.phase(id).reference_price.get().is_none()
            && self.risk.ledger.is_funded(id)
    }

    /// The order with its limit moved to the edge of the band, if it is beyond that.
    pub(crate) fn within_band(&self, order: &Aggressor) -> Aggressor {
        order.within(self.band(order.instrument).map(|band| band.edge(order.admitted.side)))
    }

    /// Executes an aggressor of any kind in a collared instrument. Every continuous trade under a band is made here.
    /// `band` is the instrument's [`Self::band`].
    #[inline(never)]
    pub(crate) fn execute_in_band<S: EventSink>(
        &mut self,
        order: &Aggressor,
        band: Option<Band>,
        budget: Option<&mut Budget>,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> Outcome {
        let id = order.instrument;
        let bounded = order.within(band.map(|band| band.edge(order.admitted.side)));
        if let Some(band) = band
            && let Some(first) = self.next_tick(&bounded)
        {
            // The aggressor's trades lie between the first one and its limit.
            assert!(band.contains(first), "an order rests at tick {first}, beyond {band:?}");
        }
        let outcome = self.execute(&bounded, budget, detail, out);
        if band.is_none() && self.is_banded(id) && !outcome.traded.is_zero() {
            let last_price = self.instruments.get(id).last_price;
            // Two pegged orders can trade while a hidden order rests far beyond their price.
            self.centre_band(id, last_price, out);
        }
        outcome
    }

    /// Moves the band and its anchor to a price at once, and cancels the orders that it passes.
    pub(super) fn centre_band<S: EventSink>(&mut self, id: Locate, price: OptionalPrice, out: &mut Outbox<'_, S>) {
        self.anchor_reference(id, price, out.timestamp);
        self.publish_listing(id, out);
        self.enforce_band(id, out);
    }

    /// What happens to the remainder of an order after [`Self::execute_in_band`].
    pub(crate) fn remainder_in_band(&self, order: &Aggressor, outcome: &Outcome, now: Timestamp) -> Remainder {
        let id = order.instrument;
        let side = order.admitted.side;
        let minimum_missed = !order.min_quantity.is_zero() && outcome.traded.is_zero();
        if outcome.left.is_zero() || outcome.limited || minimum_missed {
            return Remainder::Normal;
        }
        let Some(band) = self.band(id) else {
            return Remainder::Normal;
        };
        let phase = self.instruments.phase(id);
        let action = phase.parameters.collar_action;
        let is_stopped = self.would_take(order);
        let may_start_auction = action == collar_action::AUCTION
            && now >= phase.band.auction_from
            && !order.admitted.post_only
            && !self.is_dust(id, outcome.left.into());
        if is_stopped && may_start_auction {
            return Remainder::Auction;
        }
        match order.admitted.rests_at {
            None if is_stopped => Remainder::Canceled(CancelReason::MarketCollar),
            Some(tick) if band.is_beyond_edge(side, tick) => {
                let instrument = self.instruments.get(id);
                let edge = instrument.grid().price(band.edge(side));
                let price = self.ticks.get(id).nearest(edge, instrument.tick_size, side == Side::Buy);
                if action != collar_action::REJECT && self.can_rest_at(order, price) {
                    Remainder::Repriced(instrument.grid().tick(price))
                } else {
                    Remainder::Canceled(CancelReason::MarketCollar)
                }
            }
            _ => Remainder::Normal,
        }
    }

    /// Keeps `BandState::has_stopped` up to date after [`Self::remainder_in_band`].
    pub(crate) fn note_remainder(&mut self, order: &Aggressor, outcome: &Outcome, remainder: Remainder) {
        let id = order.instrument;
        let has_traded = !outcome.traded.is_zero() && !self.is_dust(id, outcome.traded.into());
        let has_stopped = &mut self.instruments.phase_mut(id).band.has_stopped;
        if has_traded {
            *has_stopped = [false; 2];
        }
        has_stopped[order.admitted.side as usize] |= remainder != Remainder::Normal;
    }

    /// Keeps `BandState::has_stopped` up to date after an order was rejected for its price.
    pub(crate) fn note_rejected_price(&mut self, symbol: [u8; 8], request: &OrderRequest) {
        let side = if request.side == side::BUY { Side::Buy } else { Side::Sell };
        if let Some(id) = self.instruments.find(symbol)
            && let Some(band) = self.band(id)
            && let instrument = self.instruments.get(id)
            && self.is_valid_price(instrument, request.price)
            && band.is_beyond_edge(side, instrument.grid().tick(request.price))
        {
            self.instruments.phase_mut(id).band.has_stopped[side as usize] = true;
        }
    }

    /// Cancels the bids above the band and the offers below it: displayed bids, displayed offers, then hidden orders,
    /// each in price-time order. Call it when continuous trading begins, or the band has jumped during it.
    pub(crate) fn cancel_beyond_band<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        let Some(band) = self.band(id) else {
            return;
        };
        for lane in 0..LANES {
            while let Some(slot) = self.first_in_lane(id, BookKind::Continuous, lane)
                && band.is_beyond_edge(side_of(lane), self.pool.tick(self.pool.order(slot)))
            {
                self.cancel_live(slot, CancelReason::MarketCollar, out);
                out.sink.progress();
            }
        }
    }

    /// Cancels the orders beyond the band if the instrument is trading, and schedules a step if one is needed. Call it
    /// after a record or a new day may have changed the band or the instrument's state.
    pub(crate) fn enforce_band<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        if !self.is_banded(id) {
            return;
        }
        if self.is_trading(id) {
            self.cancel_beyond_band(id, out);
        }
        self.reprice_pegs(id);
        self.watch_book(id, out.timestamp);
    }

    /// Makes the next cascade match the instrument's pegged orders again. Call it when the band or the highest price
    /// has changed, because both limit the prices of those orders.
    pub(crate) fn reprice_pegs(&mut self, id: Locate) {
        self.pegs.clear_matched_quote(id.0);
        self.touch(id);
    }

    /// Sets the time before which no order starts another auction. Call it when continuous trading follows a volatility
    /// auction.
    pub(crate) fn defer_next_auction(&mut self, id: Locate, now: Timestamp) {
        let phase = self.instruments.phase_mut(id);
        let trading_ms = (u64::from(phase.parameters.duration_ms) * TRADING_PER_AUCTION).max(TRADING_MS_MIN);
        phase.band.auction_from = Timestamp(now.0.saturating_add(trading_ms * NS_PER_MS));
    }
}
