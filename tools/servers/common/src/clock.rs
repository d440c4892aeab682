//! The time that the services give to their sans-I/O parts.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime};

/// One reading of both clocks. Timers use the monotonic one, so that a clock step disconnects no client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    pub unix_ns: u64,
    pub monotonic_ns: u64,
}

impl Now {
    pub fn read() -> Self {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self { unix_ns: unix.as_nanos() as u64, monotonic_ns: START.elapsed().as_nanos() as u64 }
    }
}
