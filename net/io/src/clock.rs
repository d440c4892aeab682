//! The clock for a driver's deadlines and rates.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Time since an arbitrary moment. It is read when connections begin or end, never for a message.
#[derive(Clone, Debug)]
pub(crate) enum Clock {
    /// The system's monotonic clock.
    System(Instant),
    /// Simulated time in nanoseconds, which the in-memory network advances.
    Simulated(Arc<AtomicU64>),
}

impl Clock {
    pub(crate) fn system() -> Self {
        Self::System(Instant::now())
    }

    pub(crate) fn now(&self) -> Duration {
        match self {
            Self::System(start) => start.elapsed(),
            Self::Simulated(now_ns) => Duration::from_nanos(now_ns.load(Ordering::Relaxed)),
        }
    }
}
