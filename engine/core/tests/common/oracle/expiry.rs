//! The oracle's expired orders: their removal in slices, and before something could reach them.

use super::*;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Expiry {
    /// Orders with a deadline up to this time have expired.
    horizon: u64,
    /// References of the orders that a roll has ended.
    ended: BTreeSet<u64>,
    /// The search for these orders: its session, the last reference visited there, and the last reference at the roll.
    search: Option<(u32, u64, u64)>,
    /// Expired orders that were removed for an aggressor, for a quote, for a crossing pegged order, for an auction and
    /// by a request that named them.
    pub met: [usize; 5],
    /// Aggressors and indications that met more than `work_max` of them.
    pub too_many: usize,
    /// Rolls that came before the orders of the last one were gone.
    pub overlaps: usize,
}

impl Order {
    pub(super) fn outlives_day(&self) -> bool {
        self.by_date || self.terms.time_in_force == b'1'
    }

    fn reference(&self) -> u64 {
        self.terms.order_reference
    }

    /// Higher is more aggressive, on either side.
    fn aggressiveness(&self) -> i128 {
        match (is_buy(self.terms.side), i128::from(self.price())) {
            _ if self.price() >= MARKET => i128::from(u64::MAX),
            (true, price) => price,
            (false, price) => -price,
        }
    }

    /// Sorts resting orders: by book; displayed bids, displayed asks, hidden bids, hidden asks; best price first.
    fn ladder_position(&self) -> (Only, bool, bool, i128) {
        let is_sell = !is_buy(self.terms.side);
        (self.only, hidden(&self.terms), is_sell, -self.aggressiveness())
    }
}

impl Oracle {
    pub(super) fn expiry_reason(&self, order: &Order) -> Option<CancelReason> {
        if !self.day_open {
            None
        } else if order.deadline != 0 && order.deadline <= self.expiry.horizon {
            Some(CancelReason::Timeout)
        } else if self.expiry.ended.contains(&order.reference()) {
            Some(CancelReason::Closed)
        } else if self.has_lost_orders(order.terms.instrument) {
            let expires_at = self.instruments[&order.terms.instrument].expires_at;
            Some(expires_at.map_or(CancelReason::Supervisory, |_| CancelReason::Closed))
        } else {
            None
        }
    }

    fn has_lost_orders(&self, id: u32) -> bool {
        self.instruments[&id].retired && self.fault != Fault::RetiredKeepsOrders
    }

    pub(super) fn is_expired(&self, order: &Order) -> bool {
        self.expiry_reason(order).is_some()
    }

    /// Returns whether another slice is due.
    pub fn is_expiring(&self) -> bool {
        self.expiry.search.is_some() || self.orders.iter().any(|order| self.is_expired(order))
    }

    fn index_of(&self, reference: u64) -> usize {
        let is_it = |order: &Order| order.reference() == reference;
        self.orders.iter().position(is_it).unwrap()
    }

    /// Cancels an order if it has expired. Returns whether it did.
    fn remove_if_expired(&mut self, at: usize) -> bool {
        let reason = self.expiry_reason(&self.orders[at]);
        reason.map(|reason| self.cancel_at(at, reason)).is_some()
    }

    /// Like `remove_if_expired`, for an order that is about to be replaced or released.
    pub(super) fn cancel_if_expired(&mut self, at: usize) -> bool {
        let is_gone = self.fault != Fault::ExpiredOrderRevived && self.remove_if_expired(at);
        self.expiry.met[4] += usize::from(is_gone);
        is_gone
    }

    pub(super) fn end_day_orders(&mut self) {
        if self.orders.is_empty() {
            return;
        }
        self.expiry.overlaps += usize::from(self.expiry.search.is_some());
        let all = self.fault == Fault::RollEndsGtc;
        let ends = |order: &&Order| !order.outlives_day() || (all && !order.by_date);
        self.expiry.ended = self.orders.iter().filter(ends).map(Order::reference).collect();
        self.expiry.search = Some((1, 0, self.references));
    }

    /// Processes all due timers, earliest first, and one slice of expired orders. Nothing is due between days.
    pub(super) fn expire(&mut self) {
        if !self.day_open {
            return;
        }
        let mut budget = (self.feature("work_max") / 100).max(1);
        loop {
            let timer = self.next_timer().filter(|(time, ..)| *time <= self.now);
            let time = timer.map_or(self.now, |(time, ..)| time);
            self.expiry.horizon = self.expiry.horizon.max(time);
            self.remove_timed_out(&mut budget);
            match timer {
                None => return self.remove_ended(budget),
                Some((_, 1, id, kind)) => self.fire(self.id_at(id as u32).unwrap(), kind),
                Some(_) => self.end_grace(),
            }
        }
    }

    /// Expires the orders and grace periods that fell due between days.
    pub(super) fn expire_orders(&mut self) {
        while let grace = self.protection.risk.deadline
            && grace != 0
            && grace <= self.now
        {
            self.expiry.horizon = grace;
            self.remove_timed_out(&mut { u64::MAX });
            self.end_grace();
        }
        self.expiry.horizon = self.now;
        self.remove_all_expired();
    }

    pub(super) fn remove_all_expired(&mut self) {
        self.remove_timed_out(&mut { u64::MAX });
        self.remove_ended(u64::from(u32::MAX));
    }

    fn remove_timed_out(&mut self, budget: &mut u64) {
        let by_reference = self.fault == Fault::ExpiredByReference;
        while *budget != 0 {
            let is_due = |order: &&Order| order.deadline != 0 && order.deadline <= self.expiry.horizon;
            let due = self.orders.iter().filter(is_due);
            let first = due.map(|order| (order.deadline * u64::from(!by_reference), order.reference()));
            let Some((_, reference)) = first.min() else {
                return;
            };
            self.remove_if_expired(self.index_of(reference));
            *budget -= 1;
        }
    }

    /// Removes the orders of retired instruments, then those that a roll has ended.
    fn remove_ended(&mut self, mut budget: u64) {
        while budget != 0
            && let Some(at) = self.first_of_retired()
        {
            self.remove_if_expired(at);
            budget -= 1;
        }
        let mut visits = budget * 10;
        while let Some((session, visited, last)) = self.expiry.search {
            let own = self.orders.iter().filter(|order| order.session == session);
            let next = own.map(Order::reference).filter(|it| (visited + 1..=last).contains(it)).min();
            match next {
                None if session == self.bounds[2] => self.expiry.search = None,
                _ if visits == 0 => return,
                None => (self.expiry.search, visits) = (Some((session + 1, 0, last)), visits - 1),
                Some(reference) => {
                    let is_ended = self.expiry.ended.contains(&reference);
                    if is_ended {
                        self.remove_if_expired(self.index_of(reference));
                    }
                    visits = visits.saturating_sub(if is_ended { 10 } else { 1 });
                    self.expiry.search = Some((session, reference, last));
                }
            }
        }
    }

    /// Of the first retired instrument with orders: the first order in its books, else a stop, else a pegged order.
    fn first_of_retired(&self) -> Option<usize> {
        let ids = self.orders.iter().map(|order| order.terms.instrument);
        let id = ids.filter(|id| self.has_lost_orders(*id)).min_by_key(|id| self.instruments[id].locate)?;
        let own = (0..self.orders.len()).filter(|at| self.orders[*at].terms.instrument == id);
        own.min_by_key(|at| {
            let order = &self.orders[*at];
            let buy = is_buy(order.terms.side);
            let queued = self.triggered.iter().position(|it| *it == order.reference());
            let held = match (queued, order.stop, order.peg) {
                (Some(position), ..) => (1, false, position as i64, 0),
                (_, Some(stop), _) => (2, !buy, stop.distance(buy), 0),
                (.., Some(peg)) => (3, !buy, peg.rank(buy).0, peg.rank(buy).1),
                _ => (0, false, 0, 0),
            };
            (held, (held.0 == 0).then(|| order.ladder_position()))
        })
    }

    /// Removes one expired order that is in the way, if the budget allows. `whose` is an index of `Expiry::met`.
    fn clear_one(&mut self, at: usize, budget: &mut u64, whose: usize) -> bool {
        if *budget == 0 {
            self.expiry.too_many += 1;
            return false;
        }
        *budget -= 1;
        self.work += 1;
        self.expiry.met[whose] += 1;
        self.remove_if_expired(at)
    }

    /// Removes the expired orders that an aggressor could reach. Returns false if there are too many.
    pub(super) fn clear_for(&mut self, order: &Order, may_rest: bool) -> bool {
        if order.deadline != 0 && order.peg.is_none() {
            self.remove_timed_out(&mut 1);
        }
        if self.has_feature("corrections_0_4") && may_rest && self.is_expiring() {
            let takes = self.at_current_price(order).is_some_and(|order| self.would_take(&order));
            if !takes {
                return true;
            }
        }
        let id = order.terms.instrument;
        let mut budget = self.feature("work_max");
        let is_peg = |order: &Order| order.terms.instrument == id && order.peg.is_some();
        let has_pegs = is_peg(order) || self.orders.iter().any(is_peg);
        (!has_pegs || self.clear_quote(id, &mut budget)) && self.clear_reach(order, &mut budget, 0)
    }

    /// Removes a crossing pegged order if it has expired, or else the expired orders that it depends on. Returns
    /// whether it removed any.
    pub(super) fn clear_for_crossing(&mut self, at: usize) -> bool {
        let order = self.orders[at].clone();
        let before = self.orders.len();
        let mut budget = self.feature("work_max");
        if self.is_expired(&order) {
            return self.clear_one(at, &mut budget, 2);
        }
        self.clear_quote(order.terms.instrument, &mut budget);
        if self.orders.len() == before {
            self.clear_reach(&order, &mut budget, 2);
        }
        self.orders.len() != before
    }

    fn clear_quote(&mut self, id: u32, budget: &mut u64) -> bool {
        for buy in [true, false] {
            while let Some(at) = self.first_displayed(id, buy)
                && self.is_expired(&self.orders[at])
                && self.fault != Fault::PegFollowsExpired
            {
                if !self.clear_one(at, budget, 1) {
                    return false;
                }
            }
        }
        true
    }

    /// `None` for a pegged order that has no price now.
    fn at_current_price(&self, order: &Order) -> Option<Order> {
        let mut priced = order.clone();
        if let Some(peg) = &mut priced.peg {
            peg.at = Some(self.peg_price(order)?.1);
        }
        Some(priced)
    }

    fn clear_reach(&mut self, order: &Order, budget: &mut u64, whose: usize) -> bool {
        if !self.is_expiring() || self.fault == Fault::ExpiredOrderTrades {
            return true;
        }
        let Some(order) = self.at_current_price(order) else {
            return true;
        };
        let post_only = order.terms.options.contains(&(12, b"P".to_vec()));
        let visits_max = if post_only { 1 } else { self.feature("work_max") + 1 };
        let mut found = 0;
        let mut visits = 0;
        for bucket in self.buckets(&order, None) {
            for (position, contra) in bucket.orders.iter().enumerate() {
                let goes_on = position != 0 && bucket.is_shared && !post_only;
                if !goes_on && (found >= u64::from(order.open) || visits >= visits_max) {
                    return true;
                }
                let at = self.index_of(contra.reference());
                if self.is_expired(contra) {
                    if !self.clear_one(at, budget, whose) {
                        return false;
                    }
                    continue;
                }
                let resting = &self.orders[at];
                let is_own = self.same_party(&order, resting);
                let is_canceled = (is_own && self.self_trade_mode(&order) == b'O')
                    || (resting.peg.is_some() && self.is_over_cap(resting, contra));
                found += u64::from(if is_canceled { 0 } else { resting.shown() });
                visits += 1;
            }
        }
        true
    }

    /// Returns whether a pegged order would exceed a notional limit at the price of `priced`.
    fn is_over_cap(&self, order: &Order, priced: &Order) -> bool {
        priced.price().unsigned_abs() > self.cap(order, &[])
    }

    /// Removes the expired orders that cross in an auction. Returns false if there are more than `budget`.
    pub(super) fn clear_auction(&mut self, id: u32, state: u8, mut budget: u64) -> bool {
        let own = || self.orders.iter().filter(|order| self.participates(id, state, order));
        let crosses = |order: &&Order| {
            own().any(|other| {
                is_buy(other.terms.side) != is_buy(order.terms.side)
                    && order.aggressiveness() + other.aggressiveness() >= 0
            })
        };
        let expired = own().filter(|order| self.is_expired(order) && self.fault != Fault::ExpiredInAuction);
        let mut expired: Vec<Order> = expired.filter(crosses).cloned().collect();
        expired.sort_by_key(Order::ladder_position);
        let mut references = expired.iter().map(Order::reference);
        references.all(|reference| self.clear_one(self.index_of(reference), &mut budget, 3))
    }
}
