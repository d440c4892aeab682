//! The oracle's order valuations and price caps.

use super::*;

impl Order {
    fn limit_price(&self) -> u64 {
        if self.terms.price < MARKET {
            self.terms.price
        } else {
            0
        }
    }

    /// The price at which a live order counts towards the open notional.
    pub(super) fn counted_price(&self) -> u64 {
        if self.stop.is_some() || self.peg.is_some() {
            self.valuation
        } else {
            self.limit_price()
        }
    }
}

impl Oracle {
    pub(super) fn valuation(&self, terms: &Terms, options: &Read) -> u64 {
        let (buy, instrument) = (is_buy(terms.side), &self.instruments[&terms.instrument]);
        if buy && terms.price < MARKET {
            return terms.price;
        }
        let mut prices = vec![options.integer(200)];
        prices.extend((terms.price < MARKET).then_some(terms.price));
        let continuous = instrument.state == b'T' && terms.cross_type == b'N';
        if continuous {
            prices.extend(self.quote(terms.instrument, !buy).map(|price| price as u64));
        }
        if !continuous || self.stop_of(terms, options).is_some() || pegs::peg_of(options).is_some()
        {
            prices.push(if instrument.last == 0 {
                instrument.reference
            } else {
                instrument.last
            });
        }
        prices.into_iter().max().unwrap()
    }

    /// The highest price at which an order may execute. `revalued`: order references that count at another price.
    pub(super) fn cap(&self, order: &Order, revalued: &[(u64, u64)]) -> u64 {
        let risk = &self.protection.risk;
        let mut cap = u64::MAX;
        for of_session in [true, false] {
            let limits = if of_session {
                risk.sessions.get(&order.session)
            } else {
                risk.firms.get(&order.firm)
            };
            let Some(limits) = limits else { continue };
            if limits.order_notional_max != 0 {
                cap = cap.min(limits.order_notional_max / u64::from(order.open + order.executed));
            }
            let is_other = |other: &&Order| {
                let own = if of_session {
                    other.session == order.session
                } else {
                    other.firm == order.firm
                };
                own && other.terms.order_reference != order.terms.order_reference
            };
            let worth = |other: &Order| {
                let found = revalued
                    .iter()
                    .find(|(reference, _)| *reference == other.terms.order_reference);
                found.map_or(other.counted_price(), |(_, price)| *price) * u64::from(other.open)
            };
            if limits.open_notional_max != 0 {
                let others: u64 = self.orders.iter().filter(is_other).map(worth).sum();
                cap = cap
                    .min(limits.open_notional_max.saturating_sub(others) / u64::from(order.open));
            }
        }
        cap.max(order.limit_price())
    }

    /// Executes an order and cancels it where it would trade above its cap. Returns whether its
    /// minimum was available.
    pub(super) fn take_within_cap(
        &mut self,
        order: &mut Order,
        collar: Option<u64>,
        minimum: u32,
    ) -> bool {
        self.limited = false;
        let (cap, buy) = (self.cap(order, &[]), is_buy(order.terms.side));
        if buy || self.next_price(order, collar) <= Some(cap) {
            let bound = if buy {
                Some(collar.map_or(cap, |collar| collar.min(cap)))
            } else {
                collar
            };
            let enough = minimum == 0
                || (self.available(order, bound) >= minimum && self.finds(order, bound, minimum));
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
            if !buy || !enough || order.open == 0 || self.next_price(order, collar) <= Some(cap) {
                return enough;
            }
        }
        self.cancel_entering(order, CancelReason::NotionalLimit);
        order.open = 0;
        true
    }

    /// The price at which an order would trade next within its limit and the collar.
    fn next_price(&mut self, order: &Order, collar: Option<u64>) -> Option<u64> {
        self.price_pegs(order.terms.instrument);
        let price = self.best_against(order).map(|at| self.orders[at].price());
        self.unprice_pegs(order.terms.instrument);
        let buy = is_buy(order.terms.side);
        price.filter(|price| {
            collar.is_none_or(|collar| {
                if buy {
                    *price <= collar
                } else {
                    *price >= collar
                }
            })
        })
    }

    /// Cancels the orders whose cap is below the auction's price, until the price no longer rises.
    pub(super) fn cancel_above_cap(&mut self, id: u32, state: u8) {
        let mut checked = 0;
        for round in 0.. {
            match self.outcome(id, state) {
                Some((price, ..)) if price > checked => {
                    checked = if round < 8 { price } else { 2 * price }
                }
                _ => return,
            }
            let mut undervalued = self.orders.clone();
            undervalued.retain(|order| {
                let is_limit_buy = is_buy(order.terms.side) && order.terms.price < MARKET;
                self.participates(id, state, order)
                    && !is_limit_buy
                    && order.limit_price() < checked
            });
            undervalued.sort_by_key(|o| {
                (
                    o.only,
                    hidden(&o.terms),
                    !is_buy(o.terms.side),
                    o.limit_price(),
                )
            });
            let mut revalued = Vec::new();
            for order in undervalued {
                if checked <= self.cap(&order, &revalued) {
                    revalued.push((order.terms.order_reference, checked));
                } else {
                    let UserRef { number, index } = order.terms.user_ref;
                    let at = self.find(order.session, index, number).unwrap();
                    self.cancel_at(at, CancelReason::NotionalLimit);
                }
            }
        }
    }
}
