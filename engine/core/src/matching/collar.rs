//! Price collars: how far from the reference price and from the last trade an order may trade.
//!
//! Collars limit only trades; a resting order may have any price. Both collars are calculated before the order trades.

use crate::book::Limit;
use crate::matching::budget::Budget;
use crate::matching::execution::{Aggressor, Outcome};
use crate::matching::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::order::Detail;
use crate::state::trading_state::TradingState;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{Locate, Side};

/// A percentage collar's width is in units of 1/10,000.
const WHOLE: i64 = 10_000;

impl StateMachine {
    /// The worst tick at which an order of a side may trade, by the static and by the dynamic collar; `None` = any.
    pub(crate) fn collar_ticks(&self, id: Locate, side: Side) -> [Option<u32>; 2] {
        let grid = self.instruments.get(id).grid();
        let parameters = &self.instruments.phase(id).parameters;
        let [static_centre, dynamic_centre] = self.collar_centres(id);
        // A percentage of a low price can be less than a tick, and such a collar would allow no move at all.
        let distance_min = if self.features.corrections_0_3 { grid.tick_size.into() } else { 0 };
        let collars = [
            (static_centre, parameters.static_collar, parameters.static_collar_ticks),
            (dynamic_centre, parameters.dynamic_collar, parameters.dynamic_collar_ticks),
        ];
        collars.map(|(centre, fraction, ticks)| {
            let centre = centre?;
            let relative = (fraction != 0).then(|| centre * i64::from(fraction) / WHOLE);
            let absolute = (ticks != 0).then(|| i64::from(ticks) * i64::from(grid.tick_size));
            let distance = relative.into_iter().chain(absolute).min()?.max(distance_min);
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

    /// Returns whether a limit price is outside a collar whose action is to reject.
    #[cold]
    pub(crate) fn breaks_collar(&self, id: Locate, side: Side, tick: u32) -> bool {
        self.instruments.phase(id).parameters.collar_action == b'R'
            && self.collar_tick(id, side).is_some_and(|collar| match side {
                Side::Buy => tick > collar,
                Side::Sell => tick < collar,
            })
    }

    /// Returns whether a market order that expects continuous trading must be rejected. In a volatility auction no
    /// collar would bound it, so repeating the order that a collar has just stopped would trade at any price.
    #[cold]
    pub(crate) fn evades_collar(&self, id: Locate) -> bool {
        let instrument = self.instruments.get(id);
        self.features.corrections_0_3 && instrument.collared && instrument.state == TradingState::VolatilityAuction
    }

    /// Executes an order within the collars. Also returns what happens to the remainder.
    #[cold]
    pub(crate) fn execute_in_collar<S: EventSink>(
        &mut self,
        order: &Aggressor,
        mut budget: Option<&mut Budget>,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> (Outcome, Remainder) {
        let id = order.instrument;
        let side = order.admitted.side;
        let volatility = self.instruments.phase(id).parameters.collar_action == b'V';
        let collar = self.collar_tick(id, side);
        let mut bounded = *order;
        bounded.admitted.limit = match (side, order.admitted.limit, collar) {
            (_, own, None) => own,
            (_, Limit::Market, Some(collar)) => Limit::Tick(collar),
            (Side::Buy, Limit::Tick(tick), Some(collar)) => Limit::Tick(tick.min(collar)),
            (Side::Sell, Limit::Tick(tick), Some(collar)) => Limit::Tick(tick.max(collar)),
        };
        let outcome = self.execute(&bounded, budget.as_deref_mut(), detail, out);
        if budget.is_some_and(|budget| self.is_spent(budget, order, &outcome)) {
            return (outcome, Remainder::Canceled(CancelReason::BudgetSpent));
        }
        let Some(collar) = collar else {
            return (outcome, Remainder::Normal);
        };
        let minimum_missed = !order.min_quantity.is_zero() && outcome.traded.is_zero();
        let stopped = !outcome.left.is_zero() && !minimum_missed && !outcome.limited && self.would_take(order);
        let left = match (stopped, volatility) {
            (false, _) => Remainder::Normal,
            (true, false) => Remainder::Canceled(CancelReason::MarketCollar),
            (true, true) => Remainder::Auction,
        };
        if left == Remainder::Auction && order.admitted.rests_at.is_none() {
            self.follow_breach(id, collar, out);
        }
        (outcome, left)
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

    /// Call it when an auction is due. If a volatility auction's price is beyond the collar, the collar follows by one
    /// width. If it is beyond that one too, the auction is extended, so that one small trade cannot set any price.
    /// Returns whether it was.
    pub(crate) fn extend_auction<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) -> bool {
        let parameters = self.instruments.phase(id).parameters;
        let state = self.instruments.get(id).state;
        let applies = self.features.corrections_0_3 && state == TradingState::VolatilityAuction;
        if !applies || parameters.collar_action != b'V' || out.after_outage {
            return false;
        }
        if self.expiry.is_pending {
            self.clear_auction(id, state, u32::MAX, out);
        }
        let has_moved = self.edge_before_auction_price(id).is_some_and(|edge| self.follow_breach(id, edge, out));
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
        let upper = self.collar_tick(id, Side::Buy).filter(|&edge| tick > edge);
        upper.or_else(|| self.collar_tick(id, Side::Sell).filter(|&edge| tick < edge))
    }
}

/// What happens to the remainder of an order that has traded within the collars.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Remainder {
    /// It is handled as without collars.
    Normal,
    /// It is cancelled.
    Canceled(CancelReason),
    /// It takes part in the volatility auction that has begun.
    Auction,
}
