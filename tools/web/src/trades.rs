//! A product's recent trades, and its statistics over a rolling window.

use std::collections::VecDeque;

/// The trades that are kept for `/trades`.
pub(crate) const TRADES_MAX: usize = 1000;
const MINUTE_NS: u64 = 60_000_000_000;
const WINDOW_NS: u64 = 24 * 60 * MINUTE_NS;

/// Prices and sizes are in the instrument's units.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Trade {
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

/// The statistics of consecutive trades.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Summary {
    pub open: i64,
    pub low: i64,
    pub high: i64,
    pub volume: u64,
}

impl Summary {
    fn then(self, later: Self) -> Self {
        Self {
            open: self.open,
            low: self.low.min(later.low),
            high: self.high.max(later.high),
            volume: self.volume.saturating_add(later.volume),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Trades {
    /// Oldest first.
    recent: VecDeque<Trade>,
    /// The minutes with trades, by their start, oldest first.
    minutes: VecDeque<(u64, Summary)>,
    /// Every trade since this time has been seen.
    complete_since: u64,
}

impl Trades {
    pub fn new(complete_since: u64) -> Self {
        Self { recent: VecDeque::new(), minutes: VecDeque::new(), complete_since }
    }

    pub fn push(&mut self, trade: Trade) {
        if self.recent.len() == TRADES_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(trade);
        let summary = Summary { open: trade.price, low: trade.price, high: trade.price, volume: trade.size };
        let minute = trade.time - trade.time % MINUTE_NS;
        match self.minutes.back_mut() {
            Some((last, earlier)) if *last >= minute => *earlier = earlier.then(summary),
            _ => self.minutes.push_back((minute, summary)),
        }
        let expired = self.minutes.partition_point(|(start, _)| *start < window_start(minute));
        self.minutes.drain(..expired);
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

    /// The start of the window that ends at `now`, and the trades in it.
    pub fn window(&self, now: u64) -> (u64, Option<Summary>) {
        let start = window_start(now);
        let minutes = self.minutes.iter().filter(|(minute, _)| *minute >= start);
        let summary = minutes.map(|(_, summary)| *summary).reduce(Summary::then);
        (start.max(self.complete_since), summary)
    }
}

/// The start of the minute that was current 24 hours before `now`.
fn window_start(now: u64) -> u64 {
    (now - now % MINUTE_NS).saturating_sub(WINDOW_NS)
}
