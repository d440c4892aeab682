//! The time source of a client: a real clock, or one that a test controls.

use std::time::Instant;

/// A monotonic clock. The simulator provides its own.
pub trait TimeSource {
    /// The time in ns since an arbitrary origin. It never decreases.
    fn now_ns(&self) -> u64;
}

/// The system's monotonic clock. It begins at 0 when it is created.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
}

impl Default for Clock {
    fn default() -> Self {
        Self::start()
    }
}

impl Clock {
    /// Creates a clock whose origin is now.
    pub fn start() -> Self {
        Self { origin: Instant::now() }
    }

    /// Time since the clock was created, in ns. Wraps after 584 years.
    #[inline(always)]
    pub fn now_ns(&self) -> u64 {
        let elapsed = self.origin.elapsed();
        elapsed.as_secs() * 1_000_000_000 + u64::from(elapsed.subsec_nanos())
    }
}

impl TimeSource for Clock {
    #[inline(always)]
    fn now_ns(&self) -> u64 {
        Self::now_ns(self)
    }
}
