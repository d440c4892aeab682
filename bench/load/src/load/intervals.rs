//! Latency over time: the measurement is split into equal intervals, each with its own histogram.
//!
//! All histograms are allocated and prefaulted before the run, so recording causes no allocation or
//! page fault. A latency counts in the interval in which its request was due, and a response in the one in which it
//! arrived.

use crate::measure::latency::{Latency, Summary};
use serde::Serialize;

/// Maximum number of intervals. Each needs 0.2 MB.
pub const INTERVALS_MAX: u64 = 100;
/// Shortest interval.
const INTERVAL_NS_MIN: u64 = 10_000_000;

/// All intervals of a run.
#[derive(Clone, Debug, Default)]
pub struct Intervals {
    from_ns: u64,
    length_ns: u64,
    latencies: Vec<Latency>,
    responses: Vec<u64>,
}

/// Results of one interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct IntervalSummary {
    /// Start of the interval, counted from the start of the measurement.
    pub from_ns: u64,
    pub length_ns: u64,
    pub summary: Summary,
    /// The responses that arrived in the interval.
    pub responses: u64,
}

impl Intervals {
    /// Creates the intervals for a measurement of this length.
    pub fn new(duration_ns: u64) -> Self {
        let length_ns = duration_ns.div_ceil(INTERVALS_MAX).max(INTERVAL_NS_MIN);
        let count = duration_ns.div_ceil(length_ns).max(1);
        let touched = || {
            let mut latency = Latency::new();
            latency.clear();
            latency
        };
        Self {
            from_ns: 0,
            length_ns,
            latencies: (0..count).map(|_| touched()).collect(),
            responses: vec![0; count as usize],
        }
    }

    pub(super) fn begin(&mut self, from_ns: u64) {
        self.from_ns = from_ns;
    }

    /// Records the latency of a request that was due within the measurement.
    #[inline]
    pub(super) fn record(&mut self, due_ns: u64, latency_ns: u64) {
        let at = due_ns.saturating_sub(self.from_ns) / self.length_ns.max(1);
        if let Some(latency) = self.latencies.get_mut(at as usize) {
            latency.record(latency_ns);
        }
    }

    /// Counts a response that has arrived within the measurement.
    #[inline]
    pub(super) fn count_response(&mut self, now_ns: u64) {
        let at = now_ns.saturating_sub(self.from_ns) / self.length_ns.max(1);
        if let Some(responses) = self.responses.get_mut(at as usize) {
            *responses += 1;
        }
    }

    /// Drops the intervals that end after `to_ns`.
    pub(super) fn truncate(&mut self, to_ns: u64) {
        let count = (to_ns.saturating_sub(self.from_ns) / self.length_ns.max(1)) as usize;
        self.latencies.truncate(count);
        self.responses.truncate(count);
    }

    pub fn length_ns(&self) -> u64 {
        self.length_ns
    }

    /// For each interval: its start in ns since the start of the measurement, and its latencies.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &Latency)> {
        (0..).map(|i: u64| i * self.length_ns).zip(self.latencies.iter())
    }

    pub fn summaries(&self) -> Vec<IntervalSummary> {
        self.iter()
            .zip(&self.responses)
            .map(|((from_ns, latency), &responses)| IntervalSummary {
                from_ns,
                length_ns: self.length_ns,
                summary: latency.summary(),
                responses,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_latency_in_due_interval() {
        let mut intervals = Intervals::new(1_000_000_000);
        intervals.begin(500);
        intervals.record(500, 7);
        intervals.record(500 + 9_999_999, 8);
        intervals.record(500 + 10_000_000, 9);
        intervals.record(500 + 999_999_999, 10);
        intervals.record(u64::MAX, 11);
        let summaries = intervals.summaries();
        let counts: Vec<_> = summaries.iter().map(|s| s.summary.count).collect();
        assert_eq!((counts.len(), counts[0], counts[1], counts[99]), (100, 2, 1, 1));
        assert_eq!(counts.iter().sum::<u64>(), 4);
        assert_eq!(summaries[1].from_ns, 10_000_000);
    }

    #[test]
    fn interval_count_is_bounded() {
        assert_eq!(Intervals::new(0).latencies.len(), 1);
        assert_eq!(Intervals::new(25_000_000).latencies.len(), 3);
        assert_eq!(Intervals::new(3_600_000_000_000).latencies.len(), 100);
    }
}
