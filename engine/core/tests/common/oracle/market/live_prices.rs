//! The oracle's rules of the feature `live_prices`. Its orders have real prices, so a new grid converts nothing.

use crate::oracle::*;

#[derive(Default)]
pub struct LivePrices {
    /// The prices of the trades since the feature was activated, by match number.
    pub(crate) by_match: BTreeMap<u64, i64>,
    /// Changes of the grid under live orders that were applied.
    pub applied: usize,
    /// Those that were refused because an order did not fit.
    pub refused: usize,
    /// Breaks that restored an earlier price.
    pub restored: usize,
}

impl Oracle {
    /// Returns whether an instrument that has live orders may get this grid.
    pub(crate) fn may_regrid(&mut self, id: u32, tick_size: i64, price_min: Option<i64>) -> bool {
        if self.feature("live_prices") == 0 {
            return false;
        }
        let grid = Instrument { tick_size, price_min, ..self.instruments[&id].clone() };
        let fits = self.orders.iter().filter(|order| order.terms.instrument == id).all(|order| {
            (order.terms.price >= MARKET || grid.has_price(order.terms.price))
                && order.stop.is_none_or(|stop| stop.fits(is_buy(order.terms.side), &grid))
                && order.peg.is_none_or(|peg| peg.offset % tick_size == 0)
        });
        self.live_prices.refused += usize::from(!fits);
        fits
    }

    /// The last trade of an instrument was broken. `previous`: the match number of the one before it, and whether it is
    /// today's.
    pub(crate) fn restore_last_price(&mut self, id: u32, previous: Option<(u64, bool)>) {
        let price = previous.and_then(|(number, _)| self.live_prices.by_match.get(&number).copied());
        let instrument = self.instruments.get_mut(&id).unwrap();
        let today = price.filter(|_| previous.is_some_and(|(_, is_today)| is_today));
        instrument.prices.last_price = today.map_or(OptionalPrice::NONE, OptionalPrice::some);
        let broken = instrument.last.take();
        let Some(price) = price.filter(|price| instrument.has_price(*price)) else {
            return;
        };
        for order in self.orders.iter_mut().filter(|order| order.terms.instrument == id) {
            if let (Some(stop), Some(broken)) = (&mut order.stop, broken) {
                stop.restart(is_buy(order.terms.side), broken, price);
            }
        }
        self.live_prices.restored += 1;
        self.printed(id, price);
    }
}
