//! Housekeeping: a worker that writes process statistics into counters, once a second and at
//! shutdown.
//!
//! It may share a core with a client of the venue, so each run is short. It allocates nothing after its start and opens
//! no files, which alone took about 60 µs each time.

use crate::agent::Now;
use crate::counters::{Counter, CounterId, Counters};
use crate::event_log;
use crate::process::mlock;
use crate::worker::{Wake, Worker};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// The update interval.
pub const PERIOD: Duration = Duration::from_secs(1);
const STATM: &str = "/proc/self/statm";

/// Reads how many heap allocations the process has made. The binary's counting allocator provides it.
pub type AllocationCount = fn() -> u64;

/// Copies values that other threads publish into gauges. It must not allocate or wait.
pub trait Sampler: Send + std::fmt::Debug {
    fn sample(&mut self);
}

/// For a process without such gauges.
impl Sampler for () {
    fn sample(&mut self) {}
}

/// Writes process statistics into counters, and runs a [`Sampler`].
#[derive(Debug)]
pub struct Housekeeping {
    allocations: Counter,
    resident: Counter,
    minor_faults: Counter,
    uptime: Counter,
    log_lines_lost: Counter,
    page_bytes: u64,
    allocation_count: Option<AllocationCount>,
    statm: File,
    sampler: Box<dyn Sampler>,
}

impl Housekeeping {
    /// # Errors
    /// If the system does not report how much memory this process uses.
    #[expect(clippy::disallowed_methods, reason = "reads /proc about the real process")]
    pub fn new(
        counters: &Counters,
        allocation_count: Option<AllocationCount>,
        page_bytes: u64,
        sampler: Box<dyn Sampler>,
    ) -> std::io::Result<Self> {
        Ok(Self {
            allocations: counters.counter(CounterId::Allocations),
            resident: counters.counter(CounterId::ResidentBytes),
            minor_faults: counters.counter(CounterId::MinorFaults),
            uptime: counters.counter(CounterId::UptimeMs),
            log_lines_lost: counters.counter(CounterId::LogLinesLost),
            page_bytes,
            allocation_count,
            statm: File::open(STATM)?,
            sampler,
        })
    }

    fn update(&mut self, now: Now) {
        self.sampler.sample();
        self.uptime.set(now.monotonic_ns / 1_000_000);
        self.log_lines_lost.set(event_log::lost());
        if let Some(count) = self.allocation_count {
            self.allocations.set(count());
        }
        if let Some(pages) = resident_pages(&self.statm) {
            self.resident.set(pages * self.page_bytes);
        }
        if let Some(faults) = mlock::minor_faults() {
            self.minor_faults.set(faults);
        }
    }
}

impl Worker for Housekeeping {
    fn name(&self) -> &'static str {
        "housekeeping"
    }

    fn do_work(&mut self, now: Now) -> Wake {
        self.update(now);
        Wake::After(PERIOD)
    }

    fn finish(&mut self, now: Now) {
        self.update(now);
    }
}

/// The second number in `/proc/self/statm`, read again through an open file.
fn resident_pages(statm: &File) -> Option<u64> {
    let mut buffer = [0; 128];
    let length = statm.read_at(&mut buffer, 0).ok()?;
    let text = std::str::from_utf8(&buffer[..length]).ok()?;
    text.split_ascii_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_read_again_and_again() {
        let statm = File::open(STATM).unwrap();
        let before = resident_pages(&statm).unwrap();
        let touched = vec![1_u8; 64 << 20];
        let after = resident_pages(&statm).unwrap();
        assert!(before > 0 && after >= before + (32 << 20) / 4096, "{before} {after}");
        assert_eq!(touched.iter().map(|&b| u64::from(b)).sum::<u64>(), 64 << 20);
    }
}
