//! A product's candles. Times are seconds since the Unix epoch, and a period without a trade has no candle.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::RangeInclusive;

pub(crate) const SECOND_NS: u64 = 1_000_000_000;
pub(crate) const MINUTE: u64 = 60;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;
/// The periods that Coinbase serves.
pub(crate) const GRANULARITIES: [u64; 6] = [MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR, 6 * HOUR, DAY];

/// For each stored series: its period, and the longest period that is summed from it.
const SERIES: [(u64, u64); 3] = [(MINUTE, 15 * MINUTE), (HOUR, 6 * HOUR), (DAY, DAY)];
/// The candles of one series.
const CANDLES_MAX: usize = 1500;
const _: () = assert!(CANDLES_MAX as u64 * MINUTE > DAY + SERIES[0].1, "the minutes cover the ticker's window");

/// Consecutive trades. Prices and the volume are in the instrument's units.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Candle {
    pub start: u64,
    pub open: i64,
    pub low: i64,
    pub high: i64,
    pub close: i64,
    pub volume: u64,
}

impl Candle {
    fn then(self, later: Self) -> Self {
        Self {
            low: self.low.min(later.low),
            high: self.high.max(later.high),
            close: later.close,
            volume: self.volume.saturating_add(later.volume),
            ..self
        }
    }

    fn aligned(self, period: u64) -> Self {
        Self { start: self.start - self.start % period, ..self }
    }
}

/// By [`SERIES`], oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Candles([VecDeque<Candle>; 3]);

impl Candles {
    pub fn push(&mut self, time: u64, price: i64, volume: u64) {
        let trade = Candle { start: time, open: price, low: price, high: price, close: price, volume };
        for (series, (period, longest)) in self.0.iter_mut().zip(SERIES) {
            let trade = trade.aligned(period);
            if let Some(last) = series.back_mut().filter(|last| last.start >= trade.start) {
                *last = last.then(trade);
                continue;
            }
            if series.len() >= CANDLES_MAX {
                // Whole periods are dropped, so that the oldest sum is complete.
                let oldest = series[0].aligned(longest).start;
                let count = series.partition_point(|it| it.aligned(longest).start == oldest);
                series.drain(..count);
            }
            series.push_back(trade);
        }
    }

    /// The price of the last trade that was seen.
    pub fn last_close(&self) -> Option<i64> {
        self.0[0].back().map(|candle| candle.close)
    }

    /// The sum of the minutes from `start` on.
    pub fn since(&self, start: u64) -> Option<Candle> {
        self.0[0].iter().copied().filter(|it| it.start >= start).reduce(Candle::then)
    }

    /// At most `count` candles that start in `starts`, newest first. `period` is one of [`GRANULARITIES`].
    pub fn newest(&self, period: u64, starts: &RangeInclusive<u64>, count: usize) -> Vec<Candle> {
        let series = &self.0[SERIES.partition_point(|(_, longest)| *longest < period)];
        let mut candles = Vec::<Candle>::new();
        for part in series.iter().rev().map(|it| it.aligned(period)).filter(|it| starts.contains(&it.start)) {
            if let Some(later) = candles.last_mut().filter(|later| later.start == part.start) {
                *later = part.then(*later);
            } else if candles.len() == count {
                break;
            } else {
                candles.push(part);
            }
        }
        candles
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_granularity_sums_whole_periods_within_the_limit() {
        let mut candles = Candles::default();
        // The price is the number of the minute.
        (0..2 * DAY / MINUTE).for_each(|minute| candles.push(minute * MINUTE + 59, minute as i64, 1));
        assert!(candles.0.iter().all(|series| series.len() <= CANDLES_MAX));
        for period in GRANULARITIES {
            let all = candles.newest(period, &(0..=u64::MAX), usize::MAX);
            assert!(all.len() as u64 * period > DAY, "{period}");
            for (candle, start) in all.iter().zip((0..2 * DAY / period).rev().map(|n| n * period)) {
                let open = (start / MINUTE) as i64;
                let close = ((start + period) / MINUTE - 1) as i64;
                assert_eq!(*candle, Candle { start, open, low: open, high: close, close, volume: period / MINUTE });
            }
        }
        let some = candles.newest(HOUR, &(HOUR + 1..=5 * HOUR), 3);
        assert_eq!(some.iter().map(|it| it.start / HOUR).collect::<Vec<_>>(), [5, 4, 3]);
    }
}
