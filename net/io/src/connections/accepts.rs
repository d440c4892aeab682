//! Rate-limits `accept` with a token bucket, because a connection flood would delay all sessions.
//!
//! Accepting a connection, reading its login and closing it costs about ten times as much as an
//! order. So connections beyond a burst are accepted at a steady rate, and the rest wait in the
//! listen backlog. The rate suffices for a thousand clients that time out and retry every second:
//! at a lower rate, each connection would be accepted after its client had gone, and no client
//! would ever log in.
//!
//! A connection that logs in returns its token. So a thousand sessions can connect at once, and
//! again after a network failure, while unauthenticated clients soon exhaust the burst.
//!
//! This is a pure state machine over time. The clock is read only when a connection was accepted or one is waiting.

use std::time::Duration;

/// Invariant: `left` is at most the burst, and the next token is added at `counted_at + interval`.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Accepts {
    /// True while accepting is suspended, whatever tokens are left.
    is_held: bool,
    burst: u32,
    interval: Duration,
    left: u32,
    counted_at: Duration,
}

impl Accepts {
    /// Allows `burst` connections at once, and one more in each `interval`. An interval of 0 means no limit.
    pub(crate) fn new(burst: u32, interval: Duration, now: Duration) -> Self {
        Self { is_held: false, burst, interval, left: burst, counted_at: now }
    }

    /// Returns whether a connection may be accepted now. Does not read the clock.
    pub(crate) fn may_take(&self) -> bool {
        !self.is_held && (self.left > 0 || self.interval.is_zero())
    }

    pub(crate) fn hold(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Counts an accepted connection.
    pub(crate) fn taken(&mut self, now: Duration) {
        self.refill(now);
        self.left = self.left.saturating_sub(1);
    }

    /// Returns the token of a connection that has logged in.
    pub(crate) fn refund(&mut self) {
        self.left = (self.left + 1).min(self.burst);
    }

    /// Adds tokens for the elapsed time.
    pub(crate) fn refill(&mut self, now: Duration) {
        if self.interval.is_zero() {
            return;
        }
        let passed = now.saturating_sub(self.counted_at);
        let due = passed.as_nanos() / self.interval.as_nanos();
        let missing = self.burst - self.left;
        match u32::try_from(due) {
            Ok(due) if due < missing => {
                self.left += due;
                self.counted_at += self.interval * due;
            }
            // The bucket is full. Time counts again from the next accepted connection.
            _ => {
                self.left = self.burst;
                self.counted_at = now;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn allows_burst_then_steady_rate() {
        let start = Duration::from_secs(1);
        let mut accepts = Accepts::new(3, 4 * MS, start);
        let mut taken = Vec::new();
        for ms in 0..20 {
            let now = start + MS * ms;
            accepts.refill(now);
            while accepts.may_take() {
                accepts.taken(now);
                taken.push(ms);
            }
        }
        assert_eq!(taken, [0, 0, 0, 4, 8, 12, 16]);
        let later = start + Duration::from_secs(3600);
        accepts.refill(later);
        let burst = (0..10)
            .take_while(|_| {
                let may = accepts.may_take();
                accepts.taken(later);
                may
            })
            .count();
        assert_eq!(burst, 3, "idle time adds no tokens beyond the burst");
    }

    /// Regression: after a network failure, four of five of a thousand clients waited up to three
    /// seconds to reconnect.
    #[test]
    fn logins_return_their_tokens() {
        let now = Duration::from_secs(1);
        let mut accepts = Accepts::new(10, 4 * MS, now);
        for _ in 0..1_000 {
            assert!(accepts.may_take());
            accepts.taken(now);
            accepts.refund();
        }
        accepts.refund();
        let burst = (0..20).take_while(|_| {
            let may = accepts.may_take();
            accepts.taken(now);
            may
        });
        assert_eq!(burst.count(), 10, "never more than the burst");
    }

    #[test]
    fn accepts_nothing_while_suspended() {
        for interval in [Duration::ZERO, MS] {
            let mut accepts = Accepts::new(1, interval, MS);
            accepts.hold(true);
            accepts.refill(9 * MS);
            assert!(!accepts.may_take());
            accepts.hold(false);
            assert!(accepts.may_take());
        }
    }

    #[test]
    fn an_interval_of_zero_is_no_limit() {
        let now = Duration::from_secs(1);
        let mut accepts = Accepts::new(1, Duration::ZERO, now);
        for _ in 0..100 {
            assert!(accepts.may_take());
            accepts.taken(now);
        }
    }
}
