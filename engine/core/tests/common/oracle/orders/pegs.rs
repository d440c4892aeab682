//! The oracle's pegged orders. It reprices all of them each time an order trades.

use crate::oracle::orders::stops;
use crate::oracle::*;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Peg {
    kind: u8,
    /// Added to the price that the order follows, in 1/10,000.
    pub offset: i64,
    /// The order's price while another order trades. `None`: it has no price, or no order is trading.
    pub at: Option<i64>,
    /// The order's price before it is capped by the opposite quote; negated for a sell order.
    pub wants: i64,
}

impl Peg {
    /// Sorts the pegged orders of one side by kind, then most aggressive offset first.
    pub(crate) fn rank(&self, buy: bool) -> (i64, i64) {
        let kind = b"RPM".iter().position(|kind| *kind == self.kind).unwrap();
        (kind as i64, if buy { -self.offset } else { self.offset })
    }

    /// If a replacement has no peg options, the new order keeps those of the original.
    pub(super) fn replacement_options(&self, values: &mut BTreeMap<u16, Vec<u8>>) {
        values.insert(6, vec![self.kind]);
        values.insert(7, (self.offset as i32).to_le_bytes().to_vec());
    }
}

/// Returns the peg that the options specify. It is not validated.
pub(crate) fn peg_of(options: &Read) -> Option<Peg> {
    let kind = match options.letter(6, b'L') {
        b'L' => return None,
        b'm' => b'M',
        other => other,
    };
    let offset = i64::from(options.integer(7) as u32 as i32);
    Some(Peg { kind, offset, at: None, wants: 0 })
}

impl Oracle {
    pub(super) fn check_peg(&self, terms: &Terms, options: &Read) -> Result<(), RejectReason> {
        let Some(peg) = peg_of(options) else {
            return match options.integer(7) {
                0 => Ok(()),
                _ => Err(RejectReason::PeggingNotAllowed),
            };
        };
        let state = self.instruments[&terms.instrument].state;
        if state != b'T' || terms.cross_type != b'N' {
            return Err(RejectReason::PeggingNotAllowed);
        }
        if !b"RPM".contains(&peg.kind) {
            return Err(RejectReason::InvalidPegType);
        }
        let tick = self.instruments[&terms.instrument].tick_size;
        let stop = stops::kind(options) != b'N';
        let post_only = options.letter(12, b'N') == b'P';
        let immediate = terms.time_in_force == b'3';
        if !hidden(terms) || immediate || post_only || stop || peg.offset % tick != 0 {
            return Err(RejectReason::PeggingNotAllowed);
        }
        Ok(())
    }

    /// Returns the best displayed price of a side.
    pub(crate) fn quote(&self, instrument: u32, buy: bool) -> Option<i64> {
        let at = self.first_displayed(instrument, buy)?;
        Some(self.orders[at].terms.price)
    }

    pub(crate) fn first_displayed(&self, instrument: u32, buy: bool) -> Option<usize> {
        let own = (0..self.orders.len()).filter(|at| {
            let order = &self.orders[*at];
            order.terms.instrument == instrument
                && is_buy(order.terms.side) == buy
                && !hidden(&order.terms)
                && !order.waits()
                && order.only == Only::Any
        });
        own.min_by_key(|at| {
            let price = self.orders[*at].terms.price;
            if buy { -price } else { price }
        })
    }

    /// Returns a pegged order's uncapped price and its effective price.
    pub(crate) fn peg_price(&self, order: &Order) -> Option<(i64, i64)> {
        self.price_of_peg(order.peg.unwrap(), &order.terms)
    }

    pub(super) fn price_of_peg(&self, peg: Peg, terms: &Terms) -> Option<(i64, i64)> {
        let instrument = terms.instrument;
        let buy = is_buy(terms.side);
        let tick = self.instruments[&instrument].tick_size;
        let own = self.quote(instrument, buy);
        let other = self.quote(instrument, !buy);
        let follows = match peg.kind {
            b'R' => own?,
            b'P' => other?,
            _ => {
                let twice = own? + other?;
                // If the midpoint is not a valid price, it is rounded away from the other side.
                let down = match self.fault {
                    Fault::MidpointTowardsZero => twice / (2 * tick) * tick,
                    _ => twice.div_euclid(2 * tick) * tick,
                };
                if !buy && twice % (2 * tick) != 0 && self.fault != Fault::MidpointRoundsDown {
                    down + tick
                } else {
                    down
                }
            }
        };
        let mut wanted = follows + peg.offset;
        if terms.price < MARKET && self.fault != Fault::PegThroughItsLimit {
            let limit = terms.price;
            wanted = if buy { wanted.min(limit) } else { wanted.max(limit) };
        }
        let listing = &self.instruments[&instrument];
        let lowest = listing.lowest();
        let highest = listing.highest_traded();
        let mut price = if buy { wanted.min(highest) } else { wanted.max(lowest) };
        if let Some(other) = other.filter(|_| self.fault != Fault::PegLocksQuote) {
            price = if buy { price.min(other - tick) } else { price.max(other + tick) };
        }
        if listing.is_beyond_edge(buy, price) {
            price = listing.edge(buy)?;
        }
        let wants = if buy { wanted } else { -wanted };
        (lowest..=highest).contains(&price).then_some((wants, price))
    }

    /// Prices all pegged orders of an instrument from the current quote.
    pub(crate) fn price_pegs(&mut self, instrument: u32) {
        for at in 0..self.orders.len() {
            let order = &self.orders[at];
            if order.peg.is_none() || order.terms.instrument != instrument {
                continue;
            }
            let price = self.peg_price(order);
            let peg = self.orders[at].peg.as_mut().unwrap();
            peg.at = price.map(|(_, price)| price);
            peg.wants = price.map_or(0, |(wants, _)| wants);
        }
    }

    /// Removes the prices of pegged orders after the trade.
    pub(crate) fn unprice_pegs(&mut self, instrument: u32) {
        let own = |order: &&mut Order| order.terms.instrument == instrument;
        for order in self.orders.iter_mut().filter(own) {
            if let Some(peg) = &mut order.peg {
                peg.at = None;
            }
        }
    }

    /// Returns the reference of the newest pegged order that crosses with another order. Their prices must be set.
    fn crossing_peg(&self, instrument: u32) -> Option<u64> {
        let mut crossing = Vec::new();
        for buy in [true, false] {
            let own = self.orders.iter().filter(|order| {
                let side = is_buy(order.terms.side) == buy;
                order.terms.instrument == instrument && side && order.peg.is_some()
            });
            // The order that trades first; the oldest on a tie.
            let best = own.filter(|order| !order.waits()).min_by_key(|order| -order.peg.unwrap().wants);
            if let Some(best) = best.filter(|best| self.best_against(best).is_some()) {
                crossing.push(best.terms.order_reference);
            }
        }
        if self.fault == Fault::OldestPegTakes { crossing.into_iter().min() } else { crossing.into_iter().max() }
    }

    pub(super) fn pegs_cross(&self, instrument: u32) -> bool {
        let mut copy =
            Self { orders: self.orders.clone(), instruments: self.instruments.clone(), ..Self::new(self.fault) };
        copy.price_pegs(instrument);
        copy.crossing_peg(instrument).is_some()
    }

    /// Matches pegged orders whose current price crosses another order, newest first.
    pub(super) fn match_pegs(&mut self, instrument: u32) {
        while self.has_work_left() {
            self.price_pegs(instrument);
            let Some(reference) = self.crossing_peg(instrument) else {
                break;
            };
            let of = |order: &Order| order.terms.order_reference == reference;
            let at = self.orders.iter().position(of).unwrap();
            let mut order = self.orders[at].clone();
            self.unprice_pegs(instrument);
            if self.clear_for_crossing(at) {
                continue;
            }
            self.price_pegs(instrument);
            self.work += 1;
            self.take_within_cap(&mut order, None, 0);
            let at = self.orders.iter().position(of).unwrap();
            if order.open == 0 {
                self.orders.remove(at);
            } else {
                self.orders[at] = order;
            }
        }
        self.unprice_pegs(instrument);
    }

    /// Matches a new pegged order as far as possible at its price and holds the remainder.
    pub(super) fn place_peg(&mut self, mut order: Order) {
        if !self.clear_for(&order, true) {
            return self.cancel_entering(&order, CancelReason::WorkLimit);
        }
        if let Some((_, price)) = self.peg_price(&order) {
            order.peg.as_mut().unwrap().at = Some(price);
            self.take_within_cap(&mut order, None, 0);
            if self.limited {
                return self.cancel_entering(&order, CancelReason::WorkLimit);
            }
            order.peg.as_mut().unwrap().at = None;
        }
        if order.open != 0 {
            self.rest(order);
        }
    }
}
