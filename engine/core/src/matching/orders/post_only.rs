//! Post-only orders that would trade: they are cancelled or, if the feature `post_only_reprice` is active, rest at the
//! nearest price at which they do not trade.

use crate::book::take::Limit;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::state::features::registry::FeatureId;
use crate::state::machine::StateMachine;
use crate::state::orders::order::Detail;
use crate::state::sessions::session::{owner_ref, owner_session};
use lockstep_record::event::{CancelReason, Event, EventSink, PriorityUpdate};
use lockstep_record::{OrderReference, Price, Side};

impl StateMachine {
    /// Handles an accepted post-only order that would trade now.
    #[cold]
    pub(crate) fn handle_post_only<S: EventSink>(
        &mut self,
        order: &Aggressor,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) {
        let reprices = self.value_at(FeatureId::PostOnlyReprice, order.instrument) == 1;
        let tick = if reprices { self.nearest_passive_tick(order) } else { None };
        self.rest_repriced(order, tick, Outcome::untraded(order), CancelReason::PostOnlyContra, detail, out);
    }

    /// Rests the remainder of an order at a less aggressive tick than its own, and reports that price. Cancels it for
    /// `reason` if there is no such tick, or if the order would break a limit there.
    pub(crate) fn rest_repriced<S: EventSink>(
        &mut self,
        order: &Aggressor,
        tick: Option<u32>,
        outcome: Outcome,
        reason: CancelReason,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) {
        let Some(tick) = tick else {
            return self.cancel_remainder(order, outcome.left, reason, out);
        };
        let grid = self.instruments.get(order.instrument).grid();
        // Repricing changes the absolute price, and so can raise or lower the notional.
        let price = grid.magnitude(tick);
        let total = order.open + order.executed;
        let is_too_large = self.risk.is_tracking() && price > self.cap(order, detail);
        let is_too_small =
            self.features.checks_repriced_notional() && self.is_below_notional_min(order.instrument, price, total);
        if is_too_large || is_too_small || self.is_slice_too_small(order.instrument, price, order.admitted.slice_min())
        {
            return self.cancel_remainder(order, outcome.left, reason, out);
        }
        let update = PriorityUpdate {
            user_ref: owner_ref(order.owner, order.number),
            price: Price(grid.price(tick)),
            display: detail.display,
            order_reference: OrderReference(detail.reference),
        };
        let session = owner_session(order.owner);
        out.deliver(&mut self.sessions, session, Event::PriorityUpdate(&update));
        let mut order = *order;
        order.admitted.limit = Limit::Tick(tick);
        order.admitted.rests_at = Some(tick);
        self.rest_remainder(&order, outcome, reason, detail, out);
    }

    /// Returns whether a repriced order may have this price, and a price level is free for it.
    pub(crate) fn can_rest_at(&self, order: &Aggressor, price: i64) -> bool {
        let id = order.instrument;
        let grid = self.instruments.get(id).grid();
        let book = self.instruments.book(id, order.admitted.book);
        grid.contains(price)
            && !self.is_above_price_max(id, price)
            && !self.pool.lacks_level(book, order.admitted.lane(), grid.tick(price))
    }

    /// The most aggressive valid price at which an order does not trade. `None` if there is none,
    /// or if no price level is free for it.
    fn nearest_passive_tick(&self, order: &Aggressor) -> Option<u32> {
        let id = order.instrument;
        let side = order.admitted.side;
        let limit = order.admitted.limit;
        let instrument = self.instruments.get(id);
        let against = side.opposite();
        let resting = instrument.book.best_of_all(against);
        let pegged = self.has_pegs(id);
        let pegged = pegged.then(|| self.first_peg_against(id, side, limit));
        let pegged = pegged.flatten().map(|priced| priced.tick);
        let contra = resting.into_iter().chain(pegged);
        let (first, down) = match side {
            Side::Buy => (contra.min()?.checked_sub(1)?, true),
            Side::Sell => (contra.max()? + 1, false),
        };
        let grid = instrument.grid();
        let price = self.ticks.get(id).nearest(grid.price(first), grid.tick_size, down);
        if !self.can_rest_at(order, price) {
            return None;
        }
        let tick = grid.tick(price);
        let Limit::Tick(wanted) = limit else {
            return None;
        };
        (u64::from(wanted.abs_diff(tick)) <= self.value_at(FeatureId::RepriceTicksMax, id)).then_some(tick)
    }
}
