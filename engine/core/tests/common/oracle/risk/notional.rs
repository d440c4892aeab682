//! The oracle's order valuations and price caps.

use crate::oracle::definition::scale;
use crate::oracle::orders::pegs;
use crate::oracle::*;

impl Order {
    /// The absolute value of the limit.
    fn limit_price(&self) -> u64 {
        if self.terms.price < MARKET { self.terms.price.unsigned_abs() } else { 0 }
    }

    /// The price at which a live order counts towards the open notional.
    pub(super) fn counted_price(&self) -> u64 {
        if self.stop.is_some() || self.peg.is_some() { self.valuation } else { self.limit_price() }
    }
}

impl Oracle {
    pub(crate) fn valuation(&self, terms: &Terms, options: &Read) -> u64 {
        let buy = is_buy(terms.side);
        let instrument = &self.instruments[&terms.instrument];
        let mut prices = vec![options.integer(200).cast_signed()];
        let continuous = instrument.state == b'T' && terms.cross_type == b'N';
        if continuous {
            prices.extend(self.quote(terms.instrument, !buy));
        }
        if !continuous || self.stop_of(terms, options).is_some() || pegs::peg_of(options).is_some() {
            prices.extend(instrument.last.or(instrument.reference));
        }
        if terms.price < MARKET {
            // A limit order cannot trade at a price that is worse than its limit.
            prices.retain(|price| if buy { *price < terms.price } else { *price > terms.price });
            prices.push(terms.price);
        }
        prices.into_iter().map(i64::unsigned_abs).max().unwrap()
    }

    /// The highest absolute price at which an order may execute. `revalued`: order references that count at another
    /// price.
    pub(crate) fn cap(&self, order: &Order, revalued: &[(u64, u64)]) -> u64 {
        let risk = &self.protection.risk;
        let mut cap = u64::MAX;
        for of_session in [true, false] {
            let limits = if of_session { risk.sessions.get(&order.session) } else { risk.firms.get(&order.firm) };
            let Some(limits) = limits else { continue };
            let within = |limit: u64, others: i128, quantity: u32| {
                let budget = (i128::from(limit) * scale::LIMIT_UNIT - others).max(0);
                let price = budget / (i128::from(quantity) * self.weight(order.terms.instrument));
                u64::try_from(price).unwrap_or(u64::MAX)
            };
            if limits.order_notional_max != 0 {
                cap = cap.min(within(limits.order_notional_max, 0, order.open + order.executed));
            }
            let is_other = |other: &&Order| {
                let own = if of_session { other.session == order.session } else { other.firm == order.firm };
                own && other.terms.order_reference != order.terms.order_reference
            };
            let worth = |other: &Order| {
                let found = revalued.iter().find(|(reference, _)| *reference == other.terms.order_reference);
                let price = found.map_or(other.counted_price(), |(_, price)| *price);
                i128::from(price) * i128::from(other.open) * self.weight(other.terms.instrument)
            };
            if limits.open_notional_max != 0 {
                let others: i128 = self.orders.iter().filter(is_other).map(worth).sum();
                cap = cap.min(within(limits.open_notional_max, others, order.open));
            }
        }
        cap.max(order.limit_price())
    }

    /// Executes an order and cancels it where it would trade above its cap. Returns whether its
    /// minimum was available.
    pub(crate) fn take_within_cap(&mut self, order: &mut Order, collar: Option<i64>, minimum: u32) -> bool {
        self.limited = false;
        let cap = self.cap(order, &[]);
        let buy = is_buy(order.terms.side);
        let highest = cap.min(1 << 40).cast_signed();
        let lowest = if self.fault == Fault::NegativeNotionalIgnored { -(1 << 40) } else { -highest };
        let is_too_good = |price| if buy { price < lowest } else { price > highest };
        let fits = |price| (lowest..=highest).contains(&price);
        if !self.next_price(order, collar).is_some_and(is_too_good) {
            let bound = Some(if buy {
                collar.map_or(highest, |collar| collar.min(highest))
            } else {
                collar.map_or(lowest, |collar| collar.max(lowest))
            });
            let enough = minimum == 0 || (self.available(order, bound) >= minimum && self.finds(order, bound, minimum));
            if enough && !self.fits_work_limit(order, bound, minimum) {
                self.limited = true;
                return true;
            }
            if enough || self.fault == Fault::MinimumIgnored {
                let before = order.executed;
                self.take(order, bound);
                assert!(
                    order.executed - before >= minimum || self.fault != Fault::None,
                    "an order traded less than its minimum"
                );
                self.limited = self.is_limited(order, bound);
            }
            if !enough || order.open == 0 || self.next_price(order, collar).is_none_or(fits) {
                return enough;
            }
        }
        self.cancel_entering(order, CancelReason::NotionalLimit);
        order.open = 0;
        true
    }

    /// The price at which an order would trade next within its limit and the collar.
    pub(super) fn next_price(&mut self, order: &Order, collar: Option<i64>) -> Option<i64> {
        self.price_pegs(order.terms.instrument);
        let price = self.best_against(order).map(|at| self.orders[at].price());
        self.unprice_pegs(order.terms.instrument);
        let buy = is_buy(order.terms.side);
        price.filter(|price| collar.is_none_or(|collar| if buy { *price <= collar } else { *price >= collar }))
    }

    /// Cancels the orders whose cap is below the auction's price, until the price stays within those checked.
    pub(crate) fn cancel_above_cap(&mut self, id: u32, state: u8) {
        let mut checked = vec![0];
        for round in 0.. {
            let Some((price, ..)) = self.outcome(id, state) else {
                return;
            };
            if self.reachable(id, state).is_some_and(|prices| !prices.contains(&price)) {
                return;
            }
            if checked.iter().any(|low| *low <= price) && checked.iter().any(|high| *high >= price) {
                return;
            }
            let price = if round < 8 { price } else { 2 * price };
            checked.push(price);
            // A lower rank is a higher priority on the order's side.
            let rank = |order: &Order, price: i64| match price {
                MARKET.. => i64::MIN,
                _ if is_buy(order.terms.side) => -price,
                _ => price,
            };
            let mut undervalued = self.orders.clone();
            undervalued.retain(|order| {
                let is_bounded = order.terms.price < MARKET && is_buy(order.terms.side) == (price > 0);
                self.participates(id, state, order)
                    && !is_bounded
                    && rank(order, order.terms.price) < rank(order, price)
            });
            undervalued.sort_by_key(|o| (o.only, hidden(&o.terms), !is_buy(o.terms.side), rank(o, o.terms.price)));
            let mut revalued = Vec::new();
            for order in undervalued {
                if price.unsigned_abs() <= self.cap(&order, &revalued) {
                    let counted = price.unsigned_abs().max(order.limit_price());
                    revalued.push((order.terms.order_reference, counted));
                } else {
                    let UserRef { number, index } = order.terms.user_ref;
                    let at = self.find(order.session, index, number).unwrap();
                    self.cancel_at(at, CancelReason::NotionalLimit);
                }
            }
        }
    }
}
