//! Price collars: how far from the reference price and from the last trade an order may trade.
//!
//! Both collars are calculated before the order trades. With the feature `corrections_0_4` they form the price band
//! (`band.rs`). Without it they limit only an aggressor's side, and a resting order may have any price.

use crate::book::Limit;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::matching::risk::funds::budget::Budget;
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::order::Detail;
use lockstep_record::codes::collar_action;
use lockstep_record::event::{CancelReason, EventSink, RejectReason};
use lockstep_record::ouch::CrossType;
use lockstep_record::{Locate, Side};

impl StateMachine {
    /// The worst tick at which an order of a side may trade, by the static and by the dynamic collar; `None` = any.
    pub(crate) fn collar_ticks(&self, id: Locate, side: Side) -> [Option<u32>; 2] {
        let grid = self.instruments.get(id).grid();
        let centres = self.collar_centres(id);
        let distances = self.instruments.phase(id).parameters.collar_distances(centres, grid.tick_size);
        // A percentage of a low price can be less than a tick, and such a collar would allow no move at all.
        let distance_min = if self.features.widens_collars_to_one_tick() { grid.tick_size.into() } else { 0 };
        [0, 1].map(|collar| {
            let centre = centres[collar]?;
            let distance = distances[collar]?.max(distance_min);
            Some(match side {
                Side::Buy => grid.tick(centre + distance),
                Side::Sell => grid.tick_up(centre - distance),
            })
        })
    }

    /// The narrower of [`Self::collar_ticks`].
    pub(crate) fn collar_tick(&self, id: Locate, side: Side) -> Option<u32> {
        let ticks = self.collar_ticks(id, side).into_iter().flatten();
        match side {
            Side::Buy => ticks.min(),
            Side::Sell => ticks.max(),
        }
    }

    /// Checks a new order in a collared instrument. `limit` is `None` for a stop or a pegged order.
    #[inline(always)]
    pub(crate) fn check_collar(
        &self,
        id: Locate,
        side: Side,
        limit: Option<Limit>,
        cross_type: CrossType,
    ) -> Result<(), RejectReason> {
        if self.lacks_reference_price(id) {
            return Err(RejectReason::NoReferencePrice);
        }
        // Collars do not reject auction-only orders.
        let continuous_limit = if cross_type == CrossType::Continuous { limit } else { None };
        let is_rejected = match (self.instruments.get(id).state, continuous_limit) {
            (TradingState::Trading, Some(Limit::Tick(tick))) => {
                self.instruments.phase(id).parameters.collar_action == collar_action::REJECT
                    && self.collar_tick(id, side).is_some_and(|collar| !Limit::Tick(collar).allows(side, tick))
            }
            // A market order expects continuous trading: its client is repeating the order that a collar has just
            // stopped.
            (TradingState::VolatilityAuction, Some(Limit::Market)) => {
                self.features.rejects_market_orders_in_volatility_auctions()
            }
            _ => false,
        };
        if is_rejected { Err(RejectReason::InvalidPrice) } else { Ok(()) }
    }

    /// Executes an order within the collars. Also returns what happens to the remainder.
    pub(crate) fn execute_in_collar<S: EventSink>(
        &mut self,
        order: &Aggressor,
        mut budget: Option<&mut Budget>,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> (Outcome, Remainder) {
        let id = order.instrument;
        let band = self.band(id);
        // A band lies within both collars, so they need not be calculated as well.
        let collar = if band.is_some() { None } else { self.collar_tick(id, order.admitted.side) };
        let outcome = self.execute_in_band(&order.within(collar), band, budget.as_deref_mut(), detail, out);
        if budget.is_some_and(|budget| self.is_spent(budget, order, &outcome)) {
            return (outcome, Remainder::Canceled(CancelReason::BudgetSpent));
        }
        if self.features.has_price_bands() {
            let remainder = self.remainder_in_band(order, &outcome, out.timestamp);
            self.note_remainder(order, &outcome, remainder);
            return (outcome, remainder);
        }
        let Some(collar) = collar else {
            return (outcome, Remainder::Normal);
        };
        let starts_auction = self.instruments.phase(id).parameters.collar_action == collar_action::AUCTION;
        let minimum_missed = !order.min_quantity.is_zero() && outcome.traded.is_zero();
        let stopped = !outcome.left.is_zero() && !minimum_missed && !outcome.limited && self.would_take(order);
        if !stopped {
            return (outcome, Remainder::Normal);
        }
        if !starts_auction {
            return (outcome, Remainder::Canceled(CancelReason::MarketCollar));
        }
        if order.admitted.rests_at.is_none() {
            self.follow_breach(id, collar, out);
        }
        (outcome, Remainder::Auction)
    }

    /// Starts a volatility auction because a collar has stopped an order.
    pub(crate) fn call_volatility_auction<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        self.enter_state(id, TradingState::VolatilityAuction, out);
        let parameters = self.instruments.phase(id).parameters;
        let duration_ms = parameters.duration_ms;
        let random_end_ms = parameters.random_end_ms;
        let next = TradingState::Trading;
        self.time_call(id, duration_ms, random_end_ms, next, out.timestamp);
    }

    /// Decides whether an auction that is due to end is extended instead. If a volatility auction's price is beyond the
    /// collar, the collar follows by one width. If it is beyond that one too, the auction is extended, so that one
    /// small trade cannot set any price. Returns whether the auction was extended. The feature `corrections_0_4` ends
    /// this rule: one firm could extend an auction for ever.
    pub(crate) fn extend_auction<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) -> bool {
        let parameters = self.instruments.phase(id).parameters;
        let state = self.instruments.get(id).state;
        let applies = self.features.extends_volatility_auctions() && state == TradingState::VolatilityAuction;
        if !applies || parameters.collar_action != collar_action::AUCTION || out.after_outage {
            return false;
        }
        if self.expiry.is_pending {
            self.clear_auction(id, state, u32::MAX, out);
        }
        let Some(edge) = self.edge_before_auction_price(id) else {
            return false;
        };
        let has_moved = self.follow_breach(id, edge, out);
        if !has_moved || self.edge_before_auction_price(id).is_none() {
            return false;
        }
        // An extension of no length would be due again in the same batch.
        self.time_call(
            id,
            parameters.duration_ms.max(1),
            parameters.random_end_ms,
            TradingState::Trading,
            out.timestamp,
        );
        self.indicate(id, out);
        true
    }

    /// The edge of the collar beyond which a volatility auction would trade.
    fn edge_before_auction_price(&self, id: Locate) -> Option<u32> {
        let tick = self.equilibrium(id, TradingState::VolatilityAuction)?.tick;
        if let Some(upper) = self.collar_tick(id, Side::Buy)
            && tick > upper
        {
            return Some(upper);
        }
        if let Some(lower) = self.collar_tick(id, Side::Sell)
            && tick < lower
        {
            return Some(lower);
        }
        None
    }
}

/// What happens to the remainder of an order that has traded within the collars.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Remainder {
    /// The remainder is handled as without collars.
    Normal,
    /// The remainder is cancelled.
    Canceled(CancelReason),
    /// The remainder rests at this tick, at the edge of the band.
    Repriced(u32),
    /// A volatility auction begins. The remainder takes part in it if the order may rest, and is cancelled if not.
    Auction,
}
