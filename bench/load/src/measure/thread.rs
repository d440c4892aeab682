//! CPU pinning and idle strategies for bench threads.

use clap::ValueEnum;
use lockstep_net::Driver;
use serde::Serialize;
use std::fmt;
use std::time::Duration;
use thiserror::Error;

/// A thread's idle strategy. Measure latency with `Spin` on a dedicated core, unless there are
/// fewer cores than threads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Idle {
    /// Keeps the core busy.
    Spin,
    /// Lets other threads use the core.
    Yield,
    /// Sleeps in the kernel until something may have arrived.
    Park,
}

impl fmt::Display for Idle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Spin => "spin",
            Self::Yield => "yield",
            Self::Park => "park",
        })
    }
}

impl Idle {
    /// Ends a duty cycle that found no work. Sleeps at most `at_most`. The driver must be flushed.
    #[inline]
    pub fn idle<D: Driver>(self, driver: &mut D, at_most: Duration) {
        match self {
            Self::Spin => std::hint::spin_loop(),
            Self::Yield => std::thread::yield_now(),
            Self::Park => driver.wait(at_most),
        }
    }
}

/// The thread could not be pinned to the core.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("cannot pin a thread to core {core}; this process may use {cores} cores (see taskset -p, cpusets)")]
pub struct PinError {
    pub core: usize,
    pub cores: usize,
}

/// Size of a Linux CPU set. A higher core number cannot be requested.
const CORES_MAX: usize = 1024;

/// Pins the calling thread to one core.
pub fn pin(core: usize) -> Result<(), PinError> {
    if core < CORES_MAX && core_affinity::set_for_current(core_affinity::CoreId { id: core }) {
        return Ok(());
    }
    let cores = core_affinity::get_core_ids().map_or(0, |ids| ids.len());
    Err(PinError { core, cores })
}

/// Runs `work` on a new thread, so that its pinning and network namespace end with it.
pub fn in_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| join(scope.spawn(work)))
}

/// Waits for a thread and propagates its panic.
pub fn join<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// `core 1`, for reports.
pub fn describe_core(core: Option<usize>) -> String {
    core.map_or("unpinned".to_owned(), |core| format!("core {core}"))
}

/// `core 1 spin`, for reports.
pub fn describe(core: Option<usize>, idle: Idle) -> String {
    format!("{} {idle}", describe_core(core))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinning_to_a_missing_core_fails() {
        std::thread::spawn(|| {
            for core in [CORES_MAX - 1, CORES_MAX, usize::MAX] {
                let error = pin(core).expect_err("no such core");
                assert!(error.to_string().contains(&format!("core {core};")), "{error}");
            }
        })
        .join()
        .expect("thread");
        assert_eq!(describe(Some(1), Idle::Park), "core 1 park");
        assert_eq!(describe(None, Idle::Yield), "unpinned yield");
    }
}
