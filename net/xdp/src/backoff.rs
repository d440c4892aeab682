//! Decides when a connection may be bypassed again after a fallback, with exponential backoff.
//!
//! A pure function of time (microseconds). It can only keep a session out of user space, never out of the kernel.

use crate::frame::FallbackReason;

/// Until an operator allows it again.
const NEVER: u64 = u64::MAX;
const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
/// A connection that was bypassed for this long starts again from the shortest backoff.
const STABLE_PERIOD: u64 = 10 * SECOND;
/// After this number of consecutive takeovers without any ACK from the peer, the connection stays
/// with the kernel.
const UNREACHED_MAX: u32 = 3;
/// How often the backoff can double: from a second to a minute.
const STRIKES_MAX: u32 = 6;

/// The backoff state of one connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Backoff {
    /// When user space may take it next.
    retry_at: u64,
    /// When user space took it. `None` while the kernel has it.
    taken_at: Option<u64>,
    strikes: u32,
    /// Number of takeovers that failed since the last one, because bytes were in flight.
    busy_attempts: u32,
    /// Number of consecutive takeovers without any ACK from the peer.
    unreached: u32,
}

impl Backoff {
    pub(crate) fn may_take_over(&self, now: u64) -> bool {
        now >= self.retry_at
    }

    /// Resets the backoff.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    /// User space has taken the connection.
    pub(crate) fn record_takeover(&mut self, now: u64) {
        self.taken_at = Some(now);
        self.busy_attempts = 0;
    }

    /// Records a fallback, or a failed takeover.
    pub(crate) fn record_fallback(&mut self, reason: FallbackReason, now: u64) {
        // Only time in user space is evidence about the path. A failed registration is not.
        if let Some(taken_at) = self.taken_at.take() {
            if now - taken_at > STABLE_PERIOD {
                self.strikes = 0;
            }
            let is_unreached = reason == FallbackReason::Unreachable;
            self.unreached = if is_unreached { self.unreached + 1 } else { 0 };
        }
        let first = match reason {
            FallbackReason::Unreachable if self.unreached == UNREACHED_MAX => {
                self.retry_at = NEVER;
                return;
            }
            FallbackReason::Requested
            | FallbackReason::Closing
            | FallbackReason::OtherNic
            | FallbackReason::Ipv6
            | FallbackReason::Ecn
            | FallbackReason::MicrosecondTimestamps
            | FallbackReason::Repair
            | FallbackReason::Mtu
            | FallbackReason::Nat
            | FallbackReason::PartialChecksum
            | FallbackReason::Firewall => {
                self.retry_at = NEVER;
                return;
            }
            // The connection is not the cause, so the backoff does not grow.
            FallbackReason::Full => {
                self.retry_at = now + SECOND;
                return;
            }
            // The peer's next frame may trigger a takeover at once.
            FallbackReason::Idle | FallbackReason::NextHop | FallbackReason::NoVote => {
                self.retry_at = now;
                return;
            }
            // On a busy connection, several attempts often precede a takeover. They say nothing against the path.
            FallbackReason::Busy => {
                self.retry_at = now + ((10 * MS) << self.busy_attempts);
                self.busy_attempts = (self.busy_attempts + 1).min(STRIKES_MAX);
                return;
            }
            FallbackReason::Gap | FallbackReason::Paused | FallbackReason::ZeroWindow => 100 * MS,
            _ => SECOND,
        };
        self.retry_at = now + (first << self.strikes);
        self.strikes = (self.strikes + 1).min(STRIKES_MAX);
    }
}

/// Rate-limits path switches, because each blocks this thread for about 50 µs.
#[derive(Copy, Clone, Debug)]
pub(crate) struct PathSwitchLimiter {
    left: u32,
    counted_at: u64,
}

/// With this limit, path switches take at most 1 % of the time.
const PATH_SWITCHES_PER_SECOND: u64 = 200;
const PATH_SWITCH_BURST: u32 = 50;

impl PathSwitchLimiter {
    pub(crate) fn new() -> Self {
        Self { left: PATH_SWITCH_BURST, counted_at: 0 }
    }

    /// Returns whether a connection may be taken now, and counts it.
    pub(crate) fn take(&mut self, now: u64) -> bool {
        let due = (now - self.counted_at) * PATH_SWITCHES_PER_SECOND / SECOND;
        if due > 0 {
            self.left = (u64::from(self.left) + due).min(PATH_SWITCH_BURST.into()) as u32;
            self.counted_at = now;
        }
        let may = self.left > 0;
        self.left -= u32::from(may);
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_and_resets_after_a_stable_period() {
        let mut backoff = Backoff::default();
        let mut now = 5;
        let mut waits = Vec::new();
        for _ in 0..9 {
            assert!(backoff.may_take_over(now));
            backoff.record_takeover(now);
            backoff.record_fallback(FallbackReason::Loss, now);
            let came = now;
            now = backoff.retry_at;
            waits.push((now - came) / SECOND);
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 64, 64]);
        backoff.record_takeover(now);
        now += STABLE_PERIOD + 1;
        backoff.record_fallback(FallbackReason::Loss, now);
        assert!(!backoff.may_take_over(now) && backoff.may_take_over(now + SECOND));
    }

    /// Regression: failed registrations reset the backoff, so a connection on a bad path was
    /// retried every 16 seconds all day.
    #[test]
    fn failed_registration_does_not_reset_backoff() {
        let mut backoff = Backoff::default();
        let mut now = 0;
        for _ in 0..STRIKES_MAX {
            backoff.record_takeover(now);
            backoff.record_fallback(FallbackReason::RetransmissionTimeout, now);
            now = backoff.retry_at + STABLE_PERIOD;
            backoff.record_fallback(FallbackReason::Busy, now);
            now = backoff.retry_at;
        }
        backoff.record_takeover(now);
        backoff.record_fallback(FallbackReason::RetransmissionTimeout, now);
        assert_eq!(backoff.retry_at - now, SECOND << STRIKES_MAX);
    }

    /// A link under load often has bytes in flight. That must not add a minute to the backoff after its next burst.
    #[test]
    fn attempts_with_bytes_in_flight_have_a_backoff_of_their_own() {
        let mut backoff = Backoff::default();
        let mut wait_after = |reason| {
            backoff.record_fallback(reason, 0);
            backoff.retry_at / MS
        };
        assert_eq!([FallbackReason::Busy; 8].map(&mut wait_after), [10, 20, 40, 80, 160, 320, 640, 640]);
        assert_eq!(wait_after(FallbackReason::Heavy), 1_000);
    }

    /// Regression: responses went to a router that dropped them. Each attempt cost a client more
    /// than a second.
    #[test]
    fn unreachable_peer_stays_with_the_kernel() {
        let mut backoff = Backoff::default();
        let mut now = 0;
        for _ in 0..UNREACHED_MAX {
            assert!(backoff.may_take_over(now));
            backoff.record_takeover(now);
            backoff.record_fallback(FallbackReason::Unreachable, now);
            now += 1_000 * SECOND;
        }
        assert!(!backoff.may_take_over(now));
    }

    #[test]
    fn operator_fallback_is_permanent() {
        let mut backoff = Backoff::default();
        backoff.record_fallback(FallbackReason::Requested, 1);
        assert!(!backoff.may_take_over(u64::MAX - 1));
    }

    #[test]
    fn path_switches_are_rate_limited() {
        let mut limiter = PathSwitchLimiter::new();
        let mut taken = |now| (0..1_000).filter(|_| limiter.take(now)).count();
        assert_eq!(taken(1), 50);
        assert_eq!(taken(4_000), 0);
        assert_eq!(taken(10 * MS), 2);
        assert_eq!(taken(100 * SECOND), 50);
    }
}
