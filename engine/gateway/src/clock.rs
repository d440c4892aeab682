//! The relay's time, and the age of input that waited in the kernel.
//!
//! A socket does not report when its bytes arrived. So after a time in which the relay did not read, a connection's
//! input is dated to the start of that time until its backlog is drained. The age of a request may be overestimated,
//! but must never be underestimated by more than a quarter of `stale_after`.

use serde::{Deserialize, Serialize};

/// A backlog is drained when its connection has had no full read for this much [`Clock::read_ns`].
const DRAINED_AFTER_NS: u64 = 10_000_000;
/// After this many reads that emptied the socket, full reads are new bursts. One is no proof: it may have begun before
/// a stall, or the sender may be waiting for its TCP window.
const SHORT_READS_MAX: u32 = 8;
/// The most that a duty cycle with work adds to [`Clock::read_ns`]. One poll serves a limited number of connections, so
/// a few long cycles do not show that a connection has nothing to read.
const BUSY_CYCLE_NS_MAX: u64 = 100_000;

/// Monotonic time in ns. It continues across a handover, so times in the state need no conversion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The start of this duty cycle.
    pub now_ns: u64,
    /// The time in which waiting input would have been read. It has an arbitrary origin.
    read_ns: u64,
    /// Added to the caller's time, with wrapping.
    offset_ns: u64,
    /// Whether the last poll found nothing.
    pub was_idle: bool,
}

impl Clock {
    /// A clock whose last duty cycle was at `now_ns`, `elapsed_ns` before the caller's time `caller_ns`.
    pub fn new(now_ns: u64, elapsed_ns: u64, caller_ns: u64) -> Self {
        Self { now_ns, read_ns: 0, offset_ns: (now_ns + elapsed_ns).wrapping_sub(caller_ns), was_idle: false }
    }

    /// Begins a duty cycle. Returns the time since the start of the last one.
    #[inline]
    pub fn advance(&mut self, caller_ns: u64) -> u64 {
        let now_ns = caller_ns.wrapping_add(self.offset_ns);
        let gap_ns = now_ns.saturating_sub(self.now_ns);
        self.now_ns += gap_ns;
        self.read_ns += if self.was_idle { gap_ns } else { gap_ns.min(BUSY_CYCLE_NS_MAX) };
        gap_ns
    }

    #[inline]
    pub fn age_ns(&self, time_ns: u64) -> u64 {
        self.now_ns.saturating_sub(time_ns)
    }
}

/// Input of one socket that may have waited unread. It is serialized as its start time, or null.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Backlog {
    since_ns: Option<u64>,
    /// In [`Clock::read_ns`].
    #[serde(skip)]
    until_ns: u64,
    /// Reads that emptied the socket since it was last left unread.
    #[serde(skip)]
    short_reads: u32,
}

impl Backlog {
    /// Records that the socket was not read from `since_ns` until now.
    pub fn begin(&mut self, since_ns: u64, clock: &Clock) {
        self.since_ns = Some(self.since_ns.map_or(since_ns, |old| old.min(since_ns)));
        self.extend(clock);
    }

    /// Records that the backlog, if there is one, is not drained yet.
    pub fn extend(&mut self, clock: &Clock) {
        self.until_ns = clock.read_ns + DRAINED_AFTER_NS;
        self.short_reads = 0;
    }

    /// Records a read during the backlog. One that `is_full` has probably left bytes in the socket.
    pub fn handle_read(&mut self, is_full: bool, clock: &Clock) {
        if !is_full {
            self.short_reads = self.short_reads.saturating_add(1);
        } else if self.short_reads < SHORT_READS_MAX {
            self.until_ns = clock.read_ns + DRAINED_AFTER_NS;
        }
    }

    /// The start of the backlog; `None` if it is drained. Do not call it while the socket is paused.
    #[inline]
    pub fn since_ns(&mut self, clock: &Clock) -> Option<u64> {
        if self.since_ns.is_some() && clock.read_ns > self.until_ns {
            self.since_ns = None;
        }
        self.since_ns
    }

    /// The value to export: without a backlog that is drained, unless the socket `is_paused`.
    pub fn exported(mut self, is_paused: bool, clock: &Clock) -> Self {
        let since_ns = if is_paused { self.since_ns } else { self.since_ns(clock) };
        Self { since_ns, ..Self::default() }
    }
}
