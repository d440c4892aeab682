//! Keeps expired orders from having an effect until a slice removes them (`matching/cancels/expiry.rs`).
//!
//! Matching does not know about expiry. Instead an aggressor, a pegged order or an auction first removes the expired
//! orders that it could reach. Callers test `expiry.is_pending` first, so all of this is off the hot path.
//!
//! Each function that takes a `budget` removes at most that many orders, and returns false if one is left.

use crate::book::Limit;
use crate::book::allocation::Allocation;
use crate::book::pool::{LANES, Order, lane, side_of};
use crate::matching::execution::minimum::{Liquidity, Next};
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::aggressor::Aggressor;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::order::Detail;
use crate::state::orders::peg::{Peg, PricedPeg};
use crate::table::NONE;
use lockstep_record::event::EventSink;
use lockstep_record::ouch::self_trade;
use lockstep_record::{Locate, Quantity, Side, Timestamp};

impl StateMachine {
    /// Prepares for an aggressor. Returns false if more than `work_max` expired orders are in its way.
    #[cold]
    #[inline(never)]
    pub(crate) fn clear_for_order<S: EventSink>(
        &mut self,
        order: &Aggressor,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        // An aggressor with a deadline removes one that has timed out. Without that, large batches of short-lived
        // orders could expire faster than the slices remove them.
        if order.admitted.deadline != Timestamp(0)
            && let Some(slot) = self.first_timed_out()
        {
            self.remove_expired(slot, out);
        }
        // An order that only joins the book needs no live quote. A pegged order clears the quote when it crosses.
        if self.features.clears_expired_quotes_only_to_trade()
            && order.admitted.rests_at.is_some()
            && !self.would_take(order)
        {
            return true;
        }
        let id = order.instrument;
        let budget = &mut { self.features.work_max };
        if self.pegs.any_of(id.0) && !self.clear_quote(id, budget, out) {
            return false;
        }
        self.clear_reach(order, detail, budget, out)
    }

    /// Like [`Self::clear_for_order`], for a new pegged order.
    pub(crate) fn clear_for_new_peg<S: EventSink>(
        &mut self,
        mut order: Aggressor,
        detail: &Detail,
        peg: &Peg,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let id = order.instrument;
        if self.features.clears_expired_quotes_only_to_trade() {
            let Some(tick) = self.peg_tick(id, order.admitted.side, peg) else {
                return true;
            };
            order.admitted.limit = Limit::Tick(tick);
            if !self.would_take(&order) {
                return true;
            }
        }
        let budget = &mut { self.features.work_max };
        if !self.clear_quote(id, budget, out) {
            return false;
        }
        // A pegged order without a price cannot trade, so no order is in its way.
        let Some(tick) = self.peg_tick(id, order.admitted.side, peg) else {
            return true;
        };
        order.admitted.limit = Limit::Tick(tick);
        self.clear_reach(&order, detail, budget, out)
    }

    /// Prepares for a resting pegged order that crosses. Returns whether it removed an order; then the pegged order may
    /// be gone or no longer cross.
    #[cold]
    pub(crate) fn clear_for_crossing_peg<S: EventSink>(
        &mut self,
        priced: &PricedPeg,
        id: Locate,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let work_max = self.features.work_max;
        let mut budget = work_max;
        if self.is_expired(priced.slot) {
            return self.clear_one(priced.slot, &mut budget, out);
        }
        self.clear_quote(id, &mut budget, out);
        if budget == work_max {
            let detail = self.details[priced.slot as usize];
            self.clear_reach(&self.aggressor_from_peg(priced, id), &detail, &mut budget, out);
        }
        budget != work_max
    }

    /// Removes expired orders until the best displayed bid and offer, which pegged orders follow, are live.
    fn clear_quote<S: EventSink>(&mut self, id: Locate, budget: &mut u32, out: &mut Outbox<'_, S>) -> bool {
        for side in [Side::Buy, Side::Sell] {
            while let Some(slot) =
                self.first_in_lane(id, BookKind::Continuous, lane(side, false)).filter(|&slot| self.is_expired(slot))
            {
                if !self.clear_one(slot, budget, out) {
                    return false;
                }
            }
        }
        true
    }

    /// Removes the expired orders within an aggressor's limit, in priority order, until the live ones before them would
    /// fill it or use up its executions.
    fn clear_reach<S: EventSink>(
        &mut self,
        order: &Aggressor,
        detail: &Detail,
        budget: &mut u32,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let post_only = order.admitted.post_only;
        let is_allocated = !post_only && self.instruments.get(order.instrument).allocation != Allocation::PriceTime;
        let mut wanted = order.open;
        // The order after the last execution decides whether the work limit has stopped the aggressor.
        let mut visits = if post_only { 1 } else { self.features.work_max + 1 };
        let mut liquidity = Liquidity::new(self, order);
        while let Some(next) = liquidity.next(self) {
            // An allocation depends on all displayed orders at the price.
            let (mut slot, whole) = match next {
                Next::Level(level, displayed) => {
                    (self.pool.level(level).head, (displayed && is_allocated).then_some(level))
                }
                Next::Pegged(priced) => (priced.slot, None),
            };
            let fills = |level| {
                order.self_trade != self_trade::CANCEL_OLDEST && self.pool.level(level).quantity >= u64::from(wanted)
            };
            if whole.is_some_and(|level| self.is_clean(level) && fills(level)) {
                break;
            }
            while slot != NONE && (whole.is_some() || (!wanted.is_zero() && visits != 0)) {
                let resting = *self.pool.order(slot);
                if !self.is_expired(slot) {
                    // The last order may be larger than needed, and an allocated level is visited to its end.
                    wanted = wanted.saturating_sub(self.absorbed(order, detail, slot, &resting, &next));
                    visits = visits.saturating_sub(1);
                } else if !self.clear_one(slot, budget, out) {
                    return false;
                }
                slot = resting.next;
            }
            if let Some(level) = whole {
                self.set_clean(level);
            }
            if wanted.is_zero() || visits == 0 {
                break;
            }
        }
        true
    }

    /// The quantity that an aggressor is certain to lose before it can pass a live order.
    fn absorbed(&self, order: &Aggressor, detail: &Detail, slot: u32, resting: &Order, at: &Next) -> Quantity {
        let is_over_notional = matches!(at, Next::Pegged(priced) if self.exceeds_notional(priced));
        let is_prevented =
            order.self_trade == self_trade::CANCEL_OLDEST && self.is_own_order(order, detail, slot, resting.owner);
        if is_over_notional || is_prevented { Quantity::ZERO } else { resting.open }
    }

    /// Removes the expired orders that cross in the auction that ends `state`. No other order influences its result.
    #[cold]
    pub(crate) fn clear_auction<S: EventSink>(
        &mut self,
        id: Locate,
        state: TradingState,
        mut budget: u32,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let books = self.auction_books(id, state);
        let best = |side| books.iter().filter_map(move |book| book.best_of_all(side));
        let (Some(bid), Some(ask)) = (best(Side::Buy).max(), best(Side::Sell).min()) else {
            return true;
        };
        let takes_part = |kind: &BookKind| *kind != BookKind::Close || state == TradingState::ClosingAuction;
        for kind in BookKind::ALL.into_iter().filter(takes_part) {
            for lane in 0..LANES {
                let crosses = |&(_, tick): &(u32, u32)| match side_of(lane) {
                    Side::Buy => tick >= ask,
                    Side::Sell => tick <= bid,
                };
                let mut next = self.pool.next_level(self.instruments.book(id, kind), lane, None);
                while let Some((level, _)) = next.filter(crosses) {
                    next = self.pool.next_level(self.instruments.book(id, kind), lane, Some(level));
                    let mut slot = self.pool.level(level).head;
                    while slot != NONE {
                        let behind = self.pool.order(slot).next;
                        if self.is_expired(slot) && !self.clear_one(slot, &mut budget, out) {
                            return false;
                        }
                        slot = behind;
                    }
                }
            }
        }
        true
    }

    fn clear_one<S: EventSink>(&mut self, slot: u32, budget: &mut u32, out: &mut Outbox<'_, S>) -> bool {
        if *budget == 0 {
            return false;
        }
        *budget -= 1;
        self.work.done += 1;
        self.remove_expired(slot, out);
        true
    }
}
