//! The limits that an operator can set, and the time that the hub is given.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime};

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// HTTP and WebSocket connections together.
    pub connections_max: u32,
    /// The unsent bytes at which a subscriber is closed. Its snapshots may take as much again, plus one snapshot.
    pub backlog_bytes_max: usize,
    /// The unsent bytes of all subscribers, with shared messages counted once. Beyond it, those that have lagged longest
    /// are closed. Unsent REST responses may take a quarter of this in addition.
    pub memory_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { connections_max: 2048, backlog_bytes_max: 4 << 20, memory_bytes_max: 256 << 20 }
    }
}

/// A reading of both clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// For intervals.
    pub monotonic_ns: u64,
    /// Since the Unix epoch; for heartbeats and the ticker's window.
    pub unix_ns: u64,
}

impl Now {
    pub fn read() -> Self {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self { monotonic_ns: START.elapsed().as_nanos() as u64, unix_ns: unix.as_nanos() as u64 }
    }
}
