//! The checks of order entry that a change of a live order could evade (feature `corrections_0_3`, decision 0129).
//!
//! A change that fails one cancels the order: Cancel and Modify have no reject, and the client no longer wants the old
//! terms. `docs/reference/matching.md`, "Checks of a changed order", has the table that `tests/orders/amendments.rs`
//! runs.

use crate::matching::features::order_rule::RuleSubject;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::OrderRequest;
use crate::state::machine::StateMachine;
use crate::state::risk::notional;
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::event::EventSink;
use lockstep_record::ouch::flag;
use lockstep_record::{Locate, Price, Quantity, Side};

impl StateMachine {
    /// Returns whether a live order must not be reduced to the total quantity `total`.
    #[cold]
    #[inline(never)]
    pub(crate) fn is_reduction_refused(&mut self, slot: u32, total: Quantity, sink: &mut impl EventSink) -> bool {
        let order = self.pool.order(slot);
        let quantity = if self.features.checks_open_notional() { total - order.executed } else { total };
        if self.is_below_notional_min(order.instrument(), self.notional_price(slot), quantity) {
            return true;
        }
        if !self.features.has_order_rule {
            return false;
        }
        // A rule that rejects the order at its present size too, such as a price band or a rate limit, must not stop a
        // client from reducing its risk and keeping its priority.
        let subject = self.live_subject(slot);
        let present = self.as_replacement(slot);
        let reduced = OrderRequest { quantity: total, ..present };
        for (rule_slot, _) in self.order_rules.in_force.iter() {
            if !self.would_rule_accept(rule_slot, subject, &reduced)
                && self.would_rule_accept(rule_slot, subject, &present)
            {
                self.report_rejecting_rule(rule_slot, sink);
                return true;
            }
        }
        false
    }

    /// Applies the order rules to a live order that gets another sell type and the open quantity `open`, as to a
    /// replacement. The caller must make that change if it returns true.
    #[cold]
    pub(crate) fn admit_sell_type<S: EventSink>(
        &mut self,
        slot: u32,
        side: u8,
        open: Quantity,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let order = *self.pool.order(slot);
        let subject = self.live_subject(slot);
        let request = OrderRequest { side, quantity: order.executed + open, ..self.as_replacement(slot) };
        let Err(reject) = self.apply_order_rule(subject, &request, &mut out.digest) else {
            return true;
        };
        self.report_rejecting_rule(reject.slot, out.sink);
        if self.active.is_guarded {
            let session = owner_session(order.owner);
            self.count_reject(session, subject.firm, reject.reason, |machine| {
                machine.would_rules_accept(subject, &request)
            });
        }
        false
    }

    /// Returns whether an order is below its instrument's minimum notional. `price` is 0 for an order without a price,
    /// which is never below it.
    #[inline(always)]
    pub(crate) fn is_below_notional_min(&self, id: Locate, price: u64, total: Quantity) -> bool {
        price != 0 && notional(price, total) < self.directory.get(id).limits.order_notional_min.into()
    }

    /// Returns whether the slices of an iceberg order are below the minimum notional. `slice_min` is 0 for any other
    /// order.
    #[inline(always)]
    pub(crate) fn is_slice_too_small(&self, id: Locate, price: u64, slice_min: Quantity) -> bool {
        !slice_min.is_zero()
            && self.features.checks_slice_notional()
            && self.is_below_notional_min(id, price, slice_min)
    }

    /// The price at which a pegged order, or a stop without a limit, counts for the minimum notional. Its valuation can
    /// be a high limit, a high trigger or an old trade, but it will trade near the market.
    pub(crate) fn floating_price(&self, id: Locate, side: Side, limit: i64, valuation: u64) -> u64 {
        let reference = self.instruments.phase(id).reference_price.get().filter(|_| self.is_banded(id));
        let market = reference.map(i64::unsigned_abs).or(self.known_price(id));
        let Some(market) = market.filter(|_| self.features.values_floating_orders_at_market()) else {
            return valuation;
        };
        // An offer never trades below its limit.
        let lowest = if side == Side::Sell && !Price(limit).is_market() { limit.unsigned_abs() } else { 0 };
        valuation.min(market.max(lowest))
    }

    /// The absolute value of the last trade's price, or else of the reference price.
    fn known_price(&self, id: Locate) -> Option<u64> {
        let known = self.instruments.get(id).last_price.or(self.instruments.phase(id).reference_price);
        known.get().map(i64::unsigned_abs)
    }

    /// The price at which a live order counts for the minimum notional.
    fn notional_price(&self, slot: u32) -> u64 {
        let limit = self.limit_of(slot);
        let order = self.pool.order(slot);
        let extension = self.details[slot as usize].extension;
        let is_pegged = extension != NONE && self.pegs.holds(extension);
        if !is_pegged && !Price(limit).is_market() {
            return limit.unsigned_abs();
        }
        match self.order_risk(slot).price {
            0 => self.known_price(order.instrument()).unwrap_or(0),
            valuation => self.floating_price(order.instrument(), order.side(), limit, valuation),
        }
    }

    fn live_subject(&self, slot: u32) -> RuleSubject {
        let detail = &self.details[slot as usize];
        let is_stop = detail.extension != NONE && self.stops.holds(detail.extension);
        RuleSubject { firm: detail.firm(), instrument: self.pool.order(slot).instrument(), is_stop }
    }

    /// A replacement that has the terms of a live order.
    fn as_replacement(&self, slot: u32) -> OrderRequest {
        let detail = &self.details[slot as usize];
        OrderRequest {
            price: self.limit_of(slot),
            quantity: self.total_of(slot),
            side: detail.side as u8,
            time_in_force: detail.time_in_force as u8,
            display: detail.display as u8,
            capacity: detail.capacity as u8,
            intermarket_sweep: flag::NO,
            cross_type: detail.cross_type as u8,
            replaces: true,
            inherited_deadline: None,
        }
    }
}
