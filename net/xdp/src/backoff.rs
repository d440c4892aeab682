//! Decides when user space may take a connection: not soon after it returned to the kernel, and later each time it
//! returns quickly.
//!
//! A plain rule over time (microseconds). It can only keep a session out of user space, never out of the kernel.

use crate::frame::FallbackReason;

/// Until an operator allows it again.
const NEVER: u64 = u64::MAX;
const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
/// After staying in user space for this time, a connection starts again without a record.
const GOOD_STAY: u64 = 10 * SECOND;
/// After this number of stays in which no answer reached the peer, the connection stays with the kernel.
const UNREACHED_MAX: u32 = 3;
/// How often the wait can double: from a second to a minute.
const STRIKES_MAX: u32 = 6;

/// The record of a connection's changes between kernel and user space.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Backoff {
    /// When user space may take it next.
    may_leave_at: u64,
    /// When user space took it. `None` while the kernel has it.
    left_at: Option<u64>,
    strikes: u32,
    /// How often in a row user space had it and no answer reached the peer.
    unreached: u32,
}

impl Backoff {
    pub(crate) fn may_leave(&self, now: u64) -> bool {
        now >= self.may_leave_at
    }

    /// Clears the record.
    pub(crate) fn forgive(&mut self) {
        *self = Self::default();
    }

    /// User space has taken the connection.
    pub(crate) fn left(&mut self, now: u64) {
        self.left_at = Some(now);
    }

    /// The connection has returned to the kernel, or could not be taken.
    pub(crate) fn came_back(&mut self, reason: FallbackReason, now: u64) {
        // Only a stay in user space says something about the path. A refused listing does not.
        if let Some(left_at) = self.left_at.take() {
            if now - left_at > GOOD_STAY {
                self.strikes = 0;
            }
            let is_unreached = reason == FallbackReason::Unreached;
            self.unreached = if is_unreached { self.unreached + 1 } else { 0 };
        }
        let first = match reason {
            FallbackReason::Unreached if self.unreached == UNREACHED_MAX => {
                self.may_leave_at = NEVER;
                return;
            }
            FallbackReason::Asked
            | FallbackReason::Closing
            | FallbackReason::Elsewhere
            | FallbackReason::Ipv6
            | FallbackReason::Ecn
            | FallbackReason::MicrosecondTimestamps
            | FallbackReason::Repair
            | FallbackReason::Mtu
            | FallbackReason::Nat => {
                self.may_leave_at = NEVER;
                return;
            }
            // This says nothing about the connection, so the wait does not become longer.
            FallbackReason::Full => {
                self.may_leave_at = now + SECOND;
                return;
            }
            // The peer's next frame is a good moment to take it again.
            FallbackReason::Idle | FallbackReason::NextHop => {
                self.may_leave_at = now;
                return;
            }
            FallbackReason::Busy => 10 * MS,
            FallbackReason::Gap | FallbackReason::Paused | FallbackReason::ZeroWindow => 100 * MS,
            _ => SECOND,
        };
        self.may_leave_at = now + (first << self.strikes);
        self.strikes = (self.strikes + 1).min(STRIKES_MAX);
    }
}

/// Limits the number of changes, because each delays everybody on this thread by about 50 microseconds.
#[derive(Copy, Clone, Debug)]
pub(crate) struct HandoverLimiter {
    left: u32,
    counted_at: u64,
}

/// With this limit, changes take at most 1 % of the time.
const CHANGES_PER_SECOND: u64 = 200;
const CHANGES_AT_ONCE: u32 = 50;

impl HandoverLimiter {
    pub(crate) fn new() -> Self {
        Self {
            left: CHANGES_AT_ONCE,
            counted_at: 0,
        }
    }

    /// Returns whether a connection may be taken now, and counts it.
    pub(crate) fn take(&mut self, now: u64) -> bool {
        let due = (now - self.counted_at) * CHANGES_PER_SECOND / SECOND;
        if due > 0 {
            self.left = (u64::from(self.left) + due).min(CHANGES_AT_ONCE.into()) as u32;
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
    fn each_return_soon_after_leaving_makes_the_wait_longer_and_a_good_stay_forgives() {
        let (mut backoff, mut now) = (Backoff::default(), 5);
        let mut waits = Vec::new();
        for _ in 0..9 {
            assert!(backoff.may_leave(now));
            backoff.left(now);
            backoff.came_back(FallbackReason::Loss, now);
            let came = now;
            now = backoff.may_leave_at;
            waits.push((now - came) / SECOND);
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 64, 64]);
        backoff.left(now);
        now += GOOD_STAY + 1;
        backoff.came_back(FallbackReason::Loss, now);
        assert!(!backoff.may_leave(now) && backoff.may_leave(now + SECOND));
    }

    /// Story: refused listings counted as good stays in user space. So a connection on a bad path was tried again every
    /// 16 seconds for the whole day.
    #[test]
    fn a_refused_listing_is_no_good_stay() {
        let (mut backoff, mut now) = (Backoff::default(), 0);
        for _ in 0..STRIKES_MAX {
            backoff.left(now);
            backoff.came_back(FallbackReason::Silence, now);
            now = backoff.may_leave_at + GOOD_STAY;
            backoff.came_back(FallbackReason::Busy, now);
            now = backoff.may_leave_at;
        }
        backoff.left(now);
        backoff.came_back(FallbackReason::Silence, now);
        assert_eq!(backoff.may_leave_at - now, SECOND << STRIKES_MAX);
    }

    /// Story: answers left to a router that dropped them. Each attempt cost a client more than a second.
    #[test]
    fn a_connection_whose_answers_never_arrive_is_left_alone() {
        let (mut backoff, mut now) = (Backoff::default(), 0);
        for _ in 0..UNREACHED_MAX {
            assert!(backoff.may_leave(now));
            backoff.left(now);
            backoff.came_back(FallbackReason::Unreached, now);
            now += 1_000 * SECOND;
        }
        assert!(!backoff.may_leave(now));
    }

    #[test]
    fn what_an_operator_asked_for_lasts() {
        let mut backoff = Backoff::default();
        backoff.came_back(FallbackReason::Asked, 1);
        assert!(!backoff.may_leave(u64::MAX - 1));
    }

    #[test]
    fn changes_have_a_burst_and_a_pace() {
        let mut changes = HandoverLimiter::new();
        let mut taken = |now| (0..1_000).filter(|_| changes.take(now)).count();
        assert_eq!(taken(1), 50);
        assert_eq!(taken(4_000), 0);
        assert_eq!(taken(10 * MS), 2);
        assert_eq!(taken(100 * SECOND), 50);
    }
}
