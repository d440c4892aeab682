//! A product's recent trades, its candles, and its statistics over a rolling window.

use crate::candles::{Candle, Candles, DAY, MINUTE, SECOND_NS};
use lockstep_record::{MatchNumber, PARTITION_SHIFT};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The trades that are kept for `/trades`.
pub(crate) const TRADES_MAX: usize = 1000;

/// A match number without its partition. JavaScript reads only 53 bits of a number, and a product has one partition
/// anyway.
pub(crate) fn trade_id(match_number: MatchNumber) -> u64 {
    match_number.0 % (1 << PARTITION_SHIFT)
}

/// Prices and sizes are in the instrument's units.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Trade {
    /// See [`trade_id`].
    pub match_number: u64,
    pub price: i64,
    pub size: u64,
    /// The resting order's ITCH reference, and whether it buys. ITCH has neither for a hidden order or an auction.
    pub maker: Option<(u64, bool)>,
    /// It sums the trades of an auction, and has the match number of the first.
    pub is_auction: bool,
    /// ns since the Unix epoch.
    pub time: u64,
    pub itch_number: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Trades {
    /// Oldest first.
    recent: VecDeque<Trade>,
    pub candles: Candles,
    /// Every trade since this time has been seen.
    complete_since: u64,
}

impl Trades {
    pub fn new(complete_since: u64) -> Self {
        Self { recent: VecDeque::new(), candles: Candles::default(), complete_since }
    }

    /// Trades may be missed from now on. Only the candles keep what was seen before.
    pub fn begin_gap(&mut self) {
        self.recent.clear();
    }

    /// The gap has ended with the first trade after it, or else at `now`.
    pub fn end_gap(&mut self, now: u64) {
        self.complete_since = self.recent.front().map_or(now, |first| first.time);
    }

    pub fn push(&mut self, trade: Trade) {
        if self.recent.len() == TRADES_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(trade);
        self.candles.push(trade.time / SECOND_NS, trade.price, trade.size);
    }

    /// Removes a broken trade from the recent ones. The statistics keep it, and so does the sum of an auction.
    pub fn remove(&mut self, match_number: u64) {
        self.recent.retain(|trade| trade.is_auction || trade.match_number != match_number);
    }

    pub fn newest_first(&self) -> impl Iterator<Item = &Trade> {
        self.recent.iter().rev()
    }

    pub fn last(&self) -> Option<&Trade> {
        self.recent.back()
    }

    /// The start of the window that ends at `now`, and the trades of its minutes. It begins with the minute that was
    /// current 24 hours ago, or after the last gap.
    pub fn window(&self, now: u64) -> (u64, Option<Candle>) {
        let minute = |ns: u64| ns / SECOND_NS / MINUTE * MINUTE;
        let start = (minute(now).saturating_sub(DAY) * SECOND_NS).max(self.complete_since);
        (start, self.candles.since(minute(start)))
    }
}
