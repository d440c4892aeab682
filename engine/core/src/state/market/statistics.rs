//! The results of an instrument on one trading day: official prices, volume and number of trades.

use crate::state::price::OptionalPrice;

/// Prices and quantities are in the units of the instrument's scale.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Statistics {
    /// Price of the day's first trade. The opening auction comes before all other trades.
    pub open_price: OptionalPrice,
    pub high_price: OptionalPrice,
    pub low_price: OptionalPrice,
    pub last_price: OptionalPrice,
    /// Price of the closing auction, if it traded.
    pub closing_price: OptionalPrice,
    /// Official close of the last day that had one.
    pub previous_close_price: OptionalPrice,
    /// Number of trades on this day.
    pub trade_count: u32,
    /// Quantity traded on this day.
    pub volume: u64,
}

impl Statistics {
    pub(crate) const NONE: Self = Self {
        open_price: OptionalPrice::NONE,
        high_price: OptionalPrice::NONE,
        low_price: OptionalPrice::NONE,
        last_price: OptionalPrice::NONE,
        closing_price: OptionalPrice::NONE,
        previous_close_price: OptionalPrice::NONE,
        trade_count: 0,
        volume: 0,
    };

    /// The official close so far: the price of the closing auction, else of the last trade, else the close of the day
    /// before.
    pub fn close_price(&self) -> OptionalPrice {
        self.closing_price.or(self.last_price).or(self.previous_close_price)
    }

    /// Records the trades of one order or one uncrossing, between its first and its last price.
    #[inline(always)]
    pub(crate) fn traded(&mut self, first: i64, last: i64, quantity: u64, trades: u32) {
        let [first, last] = [first, last].map(OptionalPrice::some);
        if self.trade_count == 0 {
            self.open_price = first;
            self.low_price = first;
            self.high_price = first;
        }
        self.low_price.0 = self.low_price.0.min(first.0).min(last.0);
        self.high_price.0 = self.high_price.0.max(first.0).max(last.0);
        self.last_price = last;
        self.volume = self.volume.saturating_add(quantity);
        self.trade_count = self.trade_count.saturating_add(trades);
    }

    pub(crate) fn begin_day(&mut self) {
        *self = Self { previous_close_price: self.previous_close_price, ..Self::NONE };
    }

    /// Ends the day: its close becomes the next day's reference.
    pub(crate) fn close_day(&mut self) {
        self.previous_close_price = self.close_price();
    }
}
