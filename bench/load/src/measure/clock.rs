//! The benches' monotonic clock: nanoseconds since the start of the run.
//!
//! It uses `Instant`, which is `clock_gettime(CLOCK_MONOTONIC)` without a system call. A read takes 20–30 ns here and
//! is comparable between cores. The time-stamp counter would save about 15 ns of a round trip of several microseconds,
//! but needs unsafe code and a calibration. `read_cost_ns` is printed with every figure.

pub use lockstep_client::Clock;
use std::hint::black_box;

/// The cost of a read is the lowest mean of several rounds, each with this number of reads.
const COST_ROUNDS: u32 = 20;
const COST_READS: u32 = 5_000;

/// Returns the cost of one read of the clock on this machine without other load, in ns, rounded up.
pub fn read_cost_ns() -> u64 {
    let round = |_| {
        let clock = Clock::start();
        for _ in 0..COST_READS {
            black_box(clock.now_ns());
        }
        clock.now_ns().div_ceil(u64::from(COST_READS))
    };
    (0..COST_ROUNDS).map(round).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_forward_and_costs_something() {
        let clock = Clock::start();
        let first = clock.now_ns();
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert!(clock.now_ns() - first >= 2_000_000);
        assert!((1..100_000).contains(&read_cost_ns()));
    }
}
