//! A thread's CPU time, which excludes time in which another thread or process had the core.

use rustix::time::{ClockId, clock_gettime};

/// CPU time of the calling thread so far, in ns. A read takes a few hundred ns.
pub fn thread_time_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn only_work_counts() {
        let before = thread_time_ns();
        std::thread::sleep(Duration::from_millis(50));
        let slept = thread_time_ns() - before;
        let begun = Instant::now();
        while thread_time_ns() - before < slept + 5_000_000 {
            assert!(begun.elapsed() < Duration::from_secs(60), "CPU time does not advance");
        }
        assert!(slept < 50_000_000, "{slept} ns for a sleep");
    }
}
