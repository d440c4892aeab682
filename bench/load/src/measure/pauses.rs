//! Detects a host that pauses threads, as jHiccup does, and determines which percentiles that spoils.
//!
//! A loop that spins, or sleeps for at most a millisecond, reports each cycle. A long gap between two cycles that the
//! thread did not spend in the run queue is a pause: a hypervisor, a CPU quota or the firmware has stopped the core.
//! The meter has no thread of its own, because that would preempt the threads that are measured.

use super::clock::Clock;
use serde::Serialize;
use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;

/// Well above the longest sleep and the longest duty cycle of a load generator.
const PAUSE_NS_MIN: u64 = 5_000_000;
/// How often the run queue time is read. Up to this much earlier waiting is attributed to a gap.
const SCHEDSTAT_INTERVAL_NS: u64 = 2_000_000;
/// The fields of a latency summary, each with the number of requests of which one is slower.
const PERCENTILES: [(&str, u64); 6] =
    [("p50", 2), ("p90", 10), ("p99", 100), ("p99_9", 1_000), ("p99_99", 10_000), ("max", u64::MAX)];

/// The gaps that one thread has observed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Pauses {
    /// The length of the observation; 0 if the kernel has no `schedstat`, in which case nothing is detected.
    pub observed_ns: u64,
    pub count: u64,
    pub total_ns: u64,
    pub longest_ns: u64,
    /// In an open loop, the time that it took to work off the requests that were due during the pauses.
    pub backlog_ns: u64,
    /// Gaps in which other threads had the core. They spoil nothing, because the venue may have caused them.
    pub run_queue_waits: u64,
}

impl Pauses {
    /// Records the time between two cycles, of which the thread spent at most `run_queue_ns` in the run queue.
    fn record(&mut self, gap_ns: u64, run_queue_ns: u64) {
        self.observed_ns += gap_ns;
        // The run queue time may include waiting from before the gap, and so exceed it.
        let paused_ns = gap_ns.saturating_sub(run_queue_ns);
        if paused_ns >= PAUSE_NS_MIN {
            self.count += 1;
            self.total_ns += paused_ns;
            self.longest_ns = self.longest_ns.max(paused_ns);
        } else if gap_ns >= PAUSE_NS_MIN {
            self.run_queue_waits += 1;
        }
    }

    pub fn sum(all: impl IntoIterator<Item = Self>) -> Self {
        all.into_iter().fold(Self::default(), |sum, it| Self {
            observed_ns: sum.observed_ns + it.observed_ns,
            count: sum.count + it.count,
            total_ns: sum.total_ns + it.total_ns,
            backlog_ns: sum.backlog_ns + it.backlog_ns,
            longest_ns: sum.longest_ns.max(it.longest_ns),
            run_queue_waits: sum.run_queue_waits + it.run_queue_waits,
        })
    }

    /// In an open loop, a pause delays every request that is due during it, or while its backlog lasts.
    pub fn in_open_loop(&self) -> Spoiled {
        Spoiled::of(self.total_ns + self.backlog_ns, self.observed_ns)
    }

    /// In a closed loop, a pause delays only the requests in flight.
    pub fn in_closed_loop(&self, in_flight: u64, requests: u64) -> Spoiled {
        Spoiled::of(self.count * in_flight, requests)
    }

    /// Says what happened and what it spoils, in whole lines. Empty if there was no gap.
    pub fn explain(&self, spoiled: &Spoiled) -> String {
        if self.count == 0 && self.run_queue_waits == 0 {
            String::new()
        } else if spoiled.0.is_empty() {
            format!("{self}\n")
        } else {
            format!("{self}\ninvalid because of these pauses: {spoiled}\n")
        }
    }
}

impl fmt::Display for Pauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.observed_ns as f64 / 1e9;
        let threshold_ms = PAUSE_NS_MIN / 1_000_000;
        if self.observed_ns == 0 {
            return f.write_str("host pauses cannot be detected: the kernel has no /proc/thread-self/schedstat");
        } else if self.count == 0 {
            write!(f, "no host pause of {threshold_ms} ms or more in {seconds:.1} s")?;
        } else {
            write!(
                f,
                "the host paused the measuring thread {} time(s) in {seconds:.1} s, for up to {:.1} ms \
                 and {:.1} % of the time",
                self.count,
                self.longest_ns as f64 / 1e6,
                100.0 * self.total_ns as f64 / self.observed_ns as f64
            )?;
        }
        if self.run_queue_waits > 0 {
            let waits = self.run_queue_waits;
            write!(f, "; {waits} gap(s) of {threshold_ms} ms or more were run queue waits: the cores are busy")?;
        }
        Ok(())
    }
}

/// The percentiles that show the host's pauses instead of the server, lowest first, as fields of a latency summary.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Spoiled(Vec<&'static str>);

impl Spoiled {
    /// A percentile is spoiled if pauses account for half of the requests that are slower than it.
    fn of(delayed: u64, all: u64) -> Self {
        // The product saturates for `max`, which any delayed request spoils.
        let is_spoiled = |one_in: u64| delayed > 0 && delayed.saturating_mul(one_in).saturating_mul(2) >= all;
        Self(PERCENTILES.iter().filter(|(_, one_in)| is_spoiled(*one_in)).map(|(name, _)| *name).collect())
    }

    /// `percentile` is a name such as `p99.9`.
    pub fn contains(&self, percentile: &str) -> bool {
        self.0.contains(&percentile.replace('.', "_").as_str())
    }

    /// Whether the median of interleaved rounds is spoiled. A pause on either side spoils a round.
    pub fn in_median<'a>(percentile: &str, rounds: impl IntoIterator<Item = [&'a Self; 2]>) -> bool {
        super::stats::median(rounds.into_iter().map(|sides| sides.iter().any(|side| side.contains(percentile))))
    }
}

impl fmt::Display for Spoiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [] => f.write_str("none"),
            [only] => f.write_str(only),
            [lowest, ..] => write!(f, "{} and above", lowest.replace('_', ".")),
        }
    }
}

/// Measures [`Pauses::backlog_ns`]. A backlog that never ends is not counted, because the server is then overloaded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    pauses_seen: u64,
    /// The requests in flight in the last cycle before a pause.
    usual: usize,
    since_ns: Option<u64>,
}

impl Backlog {
    /// Call this in every cycle. `in_flight` is `None` while requests are due but not sent.
    #[inline]
    pub fn cycle(&mut self, pauses: &mut Pauses, in_flight: Option<usize>, now_ns: u64) {
        if pauses.count != self.pauses_seen {
            self.pauses_seen = pauses.count;
            self.since_ns.get_or_insert(now_ns);
        } else if let Some(in_flight) = in_flight
            && (self.since_ns.is_none() || in_flight <= self.usual)
        {
            pauses.backlog_ns += self.since_ns.take().map_or(0, |since_ns| now_ns - since_ns);
            self.usual = in_flight;
        }
    }
}

/// Observes the thread that started it. The default meter observes nothing.
#[derive(Debug, Default)]
pub struct PauseMeter {
    schedstat: Option<File>,
    clock: Clock,
    cycle_ns: u64,
    read_ns: u64,
    run_queue_ns: u64,
    pub pauses: Pauses,
}

impl PauseMeter {
    pub fn start() -> Self {
        let schedstat = File::open("/proc/thread-self/schedstat").ok();
        let run_queue_ns = schedstat.as_ref().and_then(run_queue_ns).unwrap_or(0);
        Self { schedstat, clock: Clock::start(), cycle_ns: 0, read_ns: 0, run_queue_ns, pauses: Pauses::default() }
    }

    /// Call this in every cycle. It reads the clock, and makes one system call every 2 ms.
    #[inline]
    pub fn cycle(&mut self) {
        let Some(schedstat) = &self.schedstat else { return };
        let now_ns = self.clock.now_ns();
        let gap_ns = now_ns - self.cycle_ns;
        if now_ns - self.read_ns < SCHEDSTAT_INTERVAL_NS {
            self.cycle_ns = now_ns;
            return self.pauses.record(gap_ns, 0);
        }
        if let Some(run_queue_ns) = run_queue_ns(schedstat) {
            self.pauses.record(gap_ns, run_queue_ns.saturating_sub(self.run_queue_ns));
            self.run_queue_ns = run_queue_ns;
        }
        // The next gap begins after the read. Otherwise a preemption just before the read would look like a pause.
        self.read_ns = self.clock.now_ns();
        self.cycle_ns = self.read_ns;
    }
}

/// The second field of `schedstat`.
fn run_queue_ns(schedstat: &File) -> Option<u64> {
    let mut bytes = [0; 64];
    let length = schedstat.read_at(&mut bytes, 0).ok()?;
    str::from_utf8(&bytes[..length]).ok()?.split(' ').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: at 80 % of the capacity, a pause of 10 ms in 3 s delayed 1.7 % of the requests, but counted as
    /// 0.3 %. So p99 was attributed to the server.
    #[test]
    fn the_backlog_of_a_pause_spoils_percentiles_too() {
        let mut pauses = Pauses::default();
        let mut backlog = Backlog::default();
        let mut in_flight = 2;
        for ms in (0..1_000).chain(1_010..3_000) {
            pauses.record(if ms == 1_010 { 10_000_000 } else { 1_000_000 }, 0);
            backlog.cycle(&mut pauses, Some(in_flight), ms * 1_000_000);
            // Eight requests are due in each ms, and the server responds to ten.
            in_flight = if ms == 1_010 { 82 } else { (in_flight - 2).max(2) };
        }
        assert_eq!((pauses.total_ns, pauses.backlog_ns), (10_000_000, 41_000_000));
        assert!(pauses.in_open_loop().contains("p99") && !pauses.in_open_loop().contains("p90"));
    }

    const MS: u64 = 1_000_000;

    /// One second of 1 ms cycles, with `count` gaps of 20 ms.
    fn second(count: u64, run_queue_ns: u64) -> Pauses {
        let mut pauses = Pauses::default();
        (0..count).for_each(|_| pauses.record(20 * MS, run_queue_ns));
        (0..1_000 - 20 * count).for_each(|_| pauses.record(MS, 0));
        pauses
    }

    #[test]
    fn run_queue_time_is_not_a_pause() {
        let paused = second(10, 3 * MS);
        assert_eq!(
            paused.explain(&paused.in_open_loop()),
            "the host paused the measuring thread 10 time(s) in 1.0 s, for up to 17.0 ms and 17.0 % of the time\n\
             invalid because of these pauses: p90 and above\n"
        );
        let busy = second(10, 16 * MS);
        assert_eq!((busy.count, busy.run_queue_waits, busy.in_open_loop()), (0, 10, Spoiled::default()));
        assert_eq!(second(0, 0).explain(&Spoiled::default()), "");
    }

    #[test]
    fn a_closed_loop_is_spoiled_by_requests_in_flight() {
        let spoiled = |in_flight, requests| second(10, 0).in_closed_loop(in_flight, requests).to_string();
        assert_eq!(spoiled(1, 2_000), "p99 and above");
        assert_eq!(spoiled(1, 2_001), "p99.9 and above");
        assert_eq!(spoiled(1, 1_000_000), "max");
        assert_eq!(spoiled(500, 1_000_000), "p99 and above");
    }

    /// A sleep is a gap outside the run queue, like a pause.
    #[test]
    fn the_meter_detects_a_gap() {
        let mut meter = PauseMeter::start();
        std::thread::sleep(std::time::Duration::from_nanos(2 * PAUSE_NS_MIN));
        meter.cycle();
        assert_eq!(meter.pauses.count, u64::from(meter.schedstat.is_some()), "{meter:?}");
    }
}
