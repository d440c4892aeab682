//! The sign of life of one thread of agents, or of the control thread.

use crate::agent::Now;
use crossbeam_utils::CachePadded;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

/// A control thread without a beat for this long is stuck. It beats at least once a second, also while a command waits,
/// so the margin is for an overloaded host and for the computation of a large definition (decision 0110).
pub const CONTROL_STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Written by its thread in each duty cycle, and read about once a second. It has its cache lines to itself.
#[derive(Debug, Default)]
pub struct Pulse {
    cycle_ns: CachePadded<AtomicU64>,
    thread_id: AtomicI32,
}

impl Pulse {
    /// Makes the calling thread the owner.
    pub fn attach(&self) {
        let id = rustix::thread::gettid().as_raw_nonzero().get();
        self.thread_id.store(id, Ordering::Relaxed);
    }

    /// Records that the thread has read the clock, for a duty cycle or at a yield of the engine. Returns `now`.
    #[inline(always)]
    pub fn beat(&self, now: Now) -> Now {
        self.cycle_ns.store(now.monotonic_ns, Ordering::Relaxed);
        now
    }

    /// The time of the last beat; 0 before the first.
    pub fn get(&self) -> u64 {
        self.cycle_ns.load(Ordering::Relaxed)
    }

    /// Whether the thread is in uninterruptible sleep (state `D` in proc_pid_stat(5)).
    pub fn is_blocked(&self) -> bool {
        let id = self.thread_id.load(Ordering::Relaxed);
        scheduler_state(&format!("/proc/self/task/{id}/stat")) == Some('D')
    }
}

/// Reads the state letter from the `stat` file of a process or thread.
#[expect(clippy::disallowed_methods, reason = "reads /proc about a real process")]
pub fn scheduler_state(path: &str) -> Option<char> {
    // The state follows the command name, which is in parentheses and may itself contain parentheses.
    let stat = std::fs::read_to_string(path).ok()?;
    stat.rsplit(") ").next()?.chars().next()
}
