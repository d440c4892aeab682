//! Limits the rate at which a node without a vote catches up, so that it leaves a shared link to the voters
//! (decision 0163).
//!
//! The rate grows until the round trip to a quorum rises, which shows that a queue is forming.
//!
//! **Invariant:** a peer may always get more than the log grows. So the limit never makes it fall behind.

/// The interval between two changes of the rate.
pub const ADJUSTMENT_NS: u64 = 10_000_000;
/// In bytes per second: the first and lowest rate, in addition to the growth of the log.
const RATE_MIN: u64 = 1_000_000;
/// The round trip may rise by this time, and by an eighth for the jitter of a long line.
const QUEUE_NS_MAX: u64 = 2_000_000;
/// After at most twice this time, a longer round trip counts as usual.
const BASELINE_NS: u64 = 5_000_000_000;

/// The bytes of batches and files that one peer may get: a token bucket with a variable rate.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    bytes_per_second: u64,
    /// It is negative after a batch or a chunk that was longer than the credit.
    credit_bytes: i64,
    /// The credit has run out since the last adjustment.
    was_limit: bool,
}

impl Default for Pace {
    fn default() -> Self {
        Self { bytes_per_second: RATE_MIN, credit_bytes: 0, was_limit: false }
    }
}

impl Pace {
    pub fn credit_bytes(&self) -> usize {
        usize::try_from(self.credit_bytes).unwrap_or(0)
    }

    pub fn spend(&mut self, bytes: usize) {
        self.credit_bytes -= bytes as i64;
        self.was_limit |= self.credit_bytes <= 0;
    }

    /// Adds the credit for `passed_ns`, in which the log has grown by `appended_bytes`.
    pub fn refill(&mut self, passed_ns: u64, appended_bytes: u64) {
        let passed_ns = passed_ns.min(ADJUSTMENT_NS);
        // Unused credit expires gradually, so that it cannot add up to a large burst.
        let expired = self.credit_bytes() as u64 * passed_ns / ADJUSTMENT_NS;
        let earned = self.bytes_per_second * passed_ns / 1_000_000_000 + appended_bytes + appended_bytes / 4;
        self.credit_bytes += earned as i64 - expired as i64;
    }

    /// Call it every [`ADJUSTMENT_NS`]. `is_drained`: the connection has taken what it was given. Otherwise a higher
    /// rate would only fill its buffers, from which nothing can be recalled.
    pub fn adjust(&mut self, are_voters_delayed: bool, is_drained: bool) {
        let was_limit = std::mem::replace(&mut self.was_limit, self.credit_bytes <= 0);
        let rate = self.bytes_per_second;
        if are_voters_delayed {
            self.bytes_per_second = RATE_MIN.max(rate - rate / 10);
        } else if was_limit && is_drained {
            self.bytes_per_second += rate / 32;
        }
    }
}

/// The shortest recent round trip to a quorum.
#[derive(Clone, Copy, Debug, Default)]
pub struct Baseline {
    /// The shortest of the current period, and of the one before.
    shortest_ns: [Option<u64>; 2],
    period: u64,
}

impl Baseline {
    /// Records the current round trip. Returns whether a queue has made it longer.
    pub fn is_exceeded_by(&mut self, round_trip_ns: u64, now_ns: u64) -> bool {
        let period = now_ns / BASELINE_NS;
        if std::mem::replace(&mut self.period, period) != period {
            self.shortest_ns = [None, self.shortest_ns[0]];
        }
        self.shortest_ns[0] = Some(round_trip_ns.min(self.shortest_ns[0].unwrap_or(u64::MAX)));
        self.shortest_ns.into_iter().flatten().any(|ns| round_trip_ns > ns + ns / 8 + QUEUE_NS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Spends all credit for `ms`, while the log grows by 4 MB/s. Returns the bytes of the last millisecond.
    fn run(pace: &mut Pace, ms: u64, are_voters_delayed: bool, is_drained: bool) -> usize {
        let millisecond = |at: u64| {
            pace.refill(MS, 4_000);
            if (at * MS).is_multiple_of(ADJUSTMENT_NS) {
                pace.adjust(are_voters_delayed, is_drained);
            }
            let bytes = pace.credit_bytes();
            pace.spend(bytes);
            bytes
        };
        (0..ms).map(millisecond).fold(0, |_, bytes| bytes)
    }

    #[test]
    fn the_rate_grows_on_a_free_link_and_stays_above_that_of_the_log() {
        let mut pace = Pace::default();
        assert_eq!(run(&mut pace, 2_000, false, false), 6_000, "the line is the limit");
        assert!(run(&mut pace, 1_600, false, true) > 125_000, "1 Gbit/s");
        assert_eq!(run(&mut pace, 500, true, true), 6_000);
    }

    #[test]
    fn a_peer_that_needs_little_saves_up_no_burst() {
        let mut pace = Pace::default();
        for _ in 0..10_000 {
            pace.refill(MS, 0);
            pace.adjust(false, true);
        }
        assert!(pace.credit_bytes() <= 10_000, "{pace:?}");
    }

    #[test]
    fn a_longer_round_trip_becomes_usual() {
        let mut baseline = Baseline::default();
        let mut is_exceeded =
            |round_trip_ms, second: u64| baseline.is_exceeded_by(round_trip_ms * MS, second * 1_000 * MS);
        assert!(!is_exceeded(1, 0) && !is_exceeded(3, 1) && is_exceeded(4, 2));
        assert!(is_exceeded(150, 9) && !is_exceeded(160, 10) && is_exceeded(180, 11));
    }
}
