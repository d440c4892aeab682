//! Limits how many requests a session may send in a time window, measured by the timestamps of batches.
//!
//! A window starts with the first request after the end of the previous window. Every request counts, but only new
//! orders and replacements are rejected.

use lockstep_record::Timestamp;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Throttle {
    /// Length of the window in ns.
    pub window: u64,
    /// Highest number of requests in a window; 0 = no limit.
    pub messages_max: u32,
    /// Requests in the window that began at `start`.
    pub count: u32,
    pub start: Timestamp,
    /// Derived: requests of a window beyond this many need `matching/risk/screening.rs`. It is `messages_max`, or 0 if
    /// all do.
    pub unscreened_max: u32,
}

impl Throttle {
    /// Counts a request. Returns whether it exceeds `unscreened_max`.
    #[inline(always)]
    pub fn count(&mut self, now: Timestamp) -> bool {
        if now.0.saturating_sub(self.start.0) >= self.window {
            self.start = now;
            self.count = 0;
        }
        self.count = self.count.saturating_add(1);
        self.count > self.unscreened_max
    }
}
