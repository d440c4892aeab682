//! The limits in an instrument's definition.

use crate::oracle::orders::pegs;
use crate::oracle::*;
use lockstep_core::Feature;

/// `None` = no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct InstrumentLimits {
    price_max: Option<i64>,
    position_max: Option<i128>,
    pub notional_min: Option<i128>,
}

impl Instrument {
    pub(crate) fn is_above_price_max(&self, price: i64) -> bool {
        price < MARKET && self.limits.price_max.is_some_and(|most| price > most)
    }

    /// The highest price of a trade.
    pub(crate) fn highest_traded(&self) -> i64 {
        self.limits.price_max.unwrap_or(self.highest())
    }

    pub(crate) fn may_settle_at(&self, price: i64) -> bool {
        self.limits.price_max.is_none_or(|most| self.price_min.unwrap_or(0) <= price && price <= most)
    }
}

impl Oracle {
    /// The limits in a definition; `None` refuses it.
    pub(crate) fn limits_of(
        &self,
        body: &DefineInstrument,
        price_min: Option<i64>,
        parts: &[(u16, Policy, Vec<u8>)],
    ) -> Option<InstrumentLimits> {
        let read = |tag: u16, width: usize| match parts.iter().find(|part| part.0 == tag) {
            None => Some(None),
            Some((_, _, bytes)) if bytes.len() != width => None,
            Some((_, _, bytes)) => {
                let value = bytes.iter().rev().fold(0, |sum, byte| sum * 256 + i128::from(*byte));
                Some((value != 0).then_some(value))
            }
        };
        let price_max = read(430, 4)?.map(|price| price as i64);
        let limits = InstrumentLimits { price_max, position_max: read(431, 8)?, notional_min: read(432, 8)? };
        let tick = i64::from(body.tick_size);
        let highest = price_min.unwrap_or(tick) - tick + 1_999_999_900;
        let is_own = |order: &&Order| order.terms.instrument == body.instrument;
        let mut prices =
            self.orders.iter().filter(is_own).map(|order| order.terms.price).filter(|price| *price < MARKET);
        let is_wrong = price_max
            .is_some_and(|most| most % tick != 0 || most > highest || prices.any(|price| price > most))
            || limits.position_max.is_some() && self.protection.risk.positions_max == 0
            || limits.notional_min.is_some() && price_min.is_some();
        (!is_wrong).then_some(limits)
    }

    /// `without` is the order that this one replaces.
    pub(super) fn check_instrument_limits(
        &self,
        firm: u32,
        terms: &Terms,
        options: &Read,
        without: Option<usize>,
    ) -> Result<(), RejectReason> {
        let instrument = &self.instruments[&terms.instrument];
        if [terms.price, options.integer(200).cast_signed()].into_iter().any(|it| instrument.is_above_price_max(it)) {
            return Err(RejectReason::PriceAboveMax);
        }
        let price = if terms.price >= MARKET || pegs::peg_of(options).is_some() {
            i128::from(self.valuation(terms, options))
        } else {
            i128::from(terms.price)
        };
        if instrument.limits.notional_min.is_some_and(|least| price != 0 && price * i128::from(terms.quantity) < least)
        {
            return Err(RejectReason::NotionalBelowMin);
        }
        let mut price = price as u64;
        let is_market_stop = terms.price >= MARKET && self.stop_of(terms, options).is_some();
        if is_market_stop || pegs::peg_of(options).is_some() {
            price = self.at_most_market(terms, price);
        }
        let slice = options.integer(5).saturating_sub(options.integer(13)) as u32;
        let original = without.map(|at| &self.orders[at]);
        let reduced = original.map(|it| terms.quantity - it.executed).filter(|open| *open < original.unwrap().open);
        let mut parts = [terms.quantity].into_iter().chain((slice != 0).then_some(slice)).chain(reduced);
        if parts.any(|quantity| self.is_below_minimum_0_5(terms.instrument, price, quantity)) {
            return Err(RejectReason::NotionalBelowMin);
        }
        let Some(most) = instrument.limits.position_max else {
            return Ok(());
        };
        let pair = (firm, terms.instrument);
        let buy = is_buy(terms.side);
        let net = self.positions().iter().find(|(other, _)| *other == pair).map_or(0, |(_, [net, ..])| *net);
        let mut reached = i128::from(terms.quantity) + if buy { net } else { -net };
        for (at, order) in self.orders.iter().enumerate() {
            if Some(at) == without {
                reached -= i128::from(order.executed);
            } else if (order.firm, order.terms.instrument) == pair && is_buy(order.terms.side) == buy {
                reached += i128::from(order.open);
            }
        }
        if reached > most { Err(RejectReason::InstrumentPositionLimit) } else { Ok(()) }
    }

    /// Returns whether a changed order is below the minimum notional.
    pub(crate) fn is_dust(&self, id: u32, price: u64, total: u32) -> bool {
        let is_below = |least| i128::from(price) * i128::from(total) < least;
        self.is_corrected() && price != 0 && self.instruments[&id].limits.notional_min.is_some_and(is_below)
    }

    /// [`Self::is_dust`], for the rules of the feature `corrections_0_5`.
    pub(crate) fn is_below_minimum_0_5(&self, id: u32, price: u64, quantity: u32) -> bool {
        let is_below = |least| i128::from(price) * i128::from(quantity) < least;
        self.has_0_5() && price != 0 && self.instruments[&id].limits.notional_min.is_some_and(is_below)
    }

    /// A pegged order and a stop without a limit count at no more than the market's price, or an offer's own limit.
    fn at_most_market(&self, terms: &Terms, valuation: u64) -> u64 {
        let instrument = &self.instruments[&terms.instrument];
        let market = instrument.band.and(instrument.reference).or(instrument.last).or(instrument.reference);
        let limit = (!is_buy(terms.side) && terms.price < MARKET).then_some(terms.price);
        match market.filter(|_| self.has_0_5()) {
            Some(market) => valuation.min(market.unsigned_abs().max(limit.map_or(0, i64::unsigned_abs))),
            None => valuation,
        }
    }

    pub(crate) fn is_repriced_to_dust(&self, order: &Order, price: i64) -> bool {
        let (id, price) = (order.terms.instrument, price.unsigned_abs());
        self.is_dust(id, price, order.open + order.executed)
            || (order.floor != 0 && self.is_below_minimum_0_5(id, price, order.floor - order.random))
    }

    pub(crate) fn is_reduced_to_dust(&self, order: &Order, total: u32) -> bool {
        let instrument = &self.instruments[&order.terms.instrument];
        let price = match order.counted_price() {
            _ if order.terms.price < MARKET && order.peg.is_none() => order.terms.price.unsigned_abs(),
            0 => instrument.last.or(instrument.reference).map_or(0, i64::unsigned_abs),
            price => self.at_most_market(&order.terms, price),
        };
        let is_dust = self.is_dust(order.terms.instrument, price, total)
            || self.is_below_minimum_0_5(order.terms.instrument, price, total - order.executed);
        self.corrected[2].update(|count| count + usize::from(is_dust));
        is_dust
    }

    /// The highest value of an instrument's override.
    pub(crate) fn override_max(&self, feature: &Feature, id: u32) -> u64 {
        let scale = self.instruments[&id].units.scale();
        let real =
            |units: u64, exponent: i8| (u128::from(units) * 10u128.pow((12 + exponent) as u32) / 10u128.pow(12)) as u64;
        let own = match feature.name {
            _ if self.feature("instrument_limits") == 0 => 0,
            "price_max" => real(1_999_999_900, 4 + scale.price_exponent()),
            "quantity_max" => real(2_147_483_647, scale.quantity_exponent()),
            _ => 0,
        };
        own.max(feature.highest)
    }
}
