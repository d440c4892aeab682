//! The time-stamp counter, for operations that are shorter than a read of the clock.
//!
//! Each read is fenced, so an operation starts after the first read and completes before the
//! second. The overhead of the reads is included in every figure; [`Ticks::own_cost`] returns it.
//! Architectures other than x86-64 use the monotonic clock instead.
#![allow(unsafe_code)]

use lockstep_bench::measure::clock::Clock;
use std::time::{Duration, Instant};

/// A counter and its measured rate.
#[derive(Clone, Copy, Debug)]
pub struct Ticks {
    /// Ticks per millisecond.
    per_ms: u64,
    #[cfg_attr(target_arch = "x86_64", allow(dead_code))]
    clock: Clock,
}

/// How long the calibration takes.
const CALIBRATION: Duration = Duration::from_millis(20);
const COST_READS: usize = 100_000;

impl Ticks {
    /// Measures the counter's rate against the monotonic clock.
    pub fn calibrate() -> Self {
        let mut ticks = Self { per_ms: 1_000_000, clock: Clock::start() };
        if cfg!(target_arch = "x86_64") {
            let from = ticks.begin();
            let begun = Instant::now();
            while begun.elapsed() < CALIBRATION {
                std::hint::spin_loop();
            }
            let to = ticks.end();
            let ns = begun.elapsed().as_nanos();
            let per_ms = u128::from(to.saturating_sub(from)) * 1_000_000 / ns.max(1);
            ticks.per_ms = (per_ms as u64).max(1);
        }
        ticks
    }

    /// Reads the counter before an operation.
    #[inline(always)]
    pub fn begin(&self) -> u64 {
        #[cfg(target_arch = "x86_64")]
        {
            // SAFETY: both instructions are part of x86-64 and touch no memory.
            unsafe {
                std::arch::x86_64::_mm_lfence();
                let now = std::arch::x86_64::_rdtsc();
                std::arch::x86_64::_mm_lfence();
                now
            }
        }
        #[cfg(not(target_arch = "x86_64"))]
        self.clock.now_ns()
    }

    /// Reads the counter after an operation.
    #[inline(always)]
    pub fn end(&self) -> u64 {
        #[cfg(target_arch = "x86_64")]
        {
            let mut processor = 0;
            // SAFETY: the instruction is part of every x86-64 of this century; it writes only `processor`.
            unsafe { std::arch::x86_64::__rdtscp(&raw mut processor) }
        }
        #[cfg(not(target_arch = "x86_64"))]
        self.clock.now_ns()
    }

    /// Ticks as ns.
    pub fn ns(&self, ticks: u64) -> u64 {
        (u128::from(ticks) * 1_000_000 / u128::from(self.per_ms)) as u64
    }

    /// The timer overhead: the distribution of two back-to-back readings.
    pub fn own_cost(&self) -> TickHistogram {
        let mut histogram = TickHistogram::new();
        for _ in 0..COST_READS {
            let begin = self.begin();
            histogram.record(self.end().saturating_sub(begin));
        }
        histogram
    }
}

/// Maximum number of ticks that is recorded exactly. Longer times saturate, except in the maximum.
const TICKS_MAX: usize = 1 << 20;

/// Counts how often an operation took each number of ticks. It is exact, and recording costs one increment.
#[derive(Clone, Debug)]
pub struct TickHistogram {
    counts: Vec<u32>,
    count: u64,
    max: u64,
}

impl Default for TickHistogram {
    fn default() -> Self {
        Self::new()
    }
}

impl TickHistogram {
    pub fn new() -> Self {
        Self {
            // Prefaults the pages before the first record; zeroed memory would be mapped lazily.
            counts: (0..TICKS_MAX).map(|tick| (tick >> 32) as u32).collect(),
            count: 0,
            max: 0,
        }
    }

    #[inline(always)]
    pub fn record(&mut self, ticks: u64) {
        self.counts[(ticks as usize).min(TICKS_MAX - 1)] += 1;
        self.count += 1;
        self.max = self.max.max(ticks);
    }

    pub fn max(&self) -> u64 {
        self.max
    }

    /// The number of ticks at this quantile, given in parts per million.
    pub fn at_ppm(&self, ppm: u64) -> u64 {
        let wanted = (u128::from(self.count) * u128::from(ppm)).div_ceil(1_000_000) as u64;
        let mut seen = 0;
        for (ticks, count) in self.counts.iter().enumerate() {
            seen += u64::from(*count);
            if seen >= wanted && *count != 0 {
                return ticks as u64;
            }
        }
        self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_exact() {
        let mut histogram = TickHistogram::new();
        for ticks in 1..=1000 {
            histogram.record(ticks);
        }
        assert_eq!(histogram.at_ppm(500_000), 500);
        assert_eq!(histogram.at_ppm(999_000), 999);
        assert_eq!(histogram.at_ppm(1_000_000), 1000);
        histogram.record(1 << 40);
        assert_eq!(histogram.max(), 1 << 40);
        assert_eq!(histogram.at_ppm(1_000_000), TICKS_MAX as u64 - 1);
        assert_eq!(TickHistogram::new().at_ppm(500_000), 0);
    }

    /// The counter's rate matches the clock's, allowing for preemption on a busy host.
    #[test]
    fn ticks_measure_time() {
        let ticks = Ticks::calibrate();
        let begun = Instant::now();
        let from = ticks.begin();
        std::thread::sleep(Duration::from_millis(20));
        let measured = ticks.ns(ticks.end() - from);
        let longest = begun.elapsed().as_nanos() as u64;
        assert!(measured <= longest + longest / 10, "{measured} of {longest} ns");
        assert!(measured >= 10_000_000, "{measured} ns for a sleep of 20 ms");
        assert!(ticks.own_cost().max() > 0);
    }
}
