//! `bench jitter`: measures how much time the host steals from a spinning thread.
//!
//! The thread reads the clock in a loop. Any gap longer than one read was caused by the kernel, a
//! hypervisor, the firmware or another thread. No latency measured on this core can be better than
//! these gaps.

use crate::measure::clock::Clock;
use crate::measure::latency::{Latency, Summary};
use crate::measure::setting::Setting;
use crate::measure::thread::{Idle, describe, pin};
use crate::runner::options::{DAY, duration_in};
use crate::runner::table::{cells, latency_table, report_table};
use crate::runner::{Report, progress};
use anyhow::Result;
use clap::Args;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// Lower bounds of the gap histogram's buckets, in ns.
const DECADES_NS: [u64; 6] = [1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];

#[derive(Clone, Debug, Args)]
pub struct JitterArgs {
    /// Core to measure; default: not pinned.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
    /// How long to measure
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_in(Duration::from_millis(1)..=DAY))]
    pub duration: Duration,
    /// Shortest gap that counts as stolen time
    #[arg(long, value_name = "DURATION", default_value = "1us", value_parser = duration_in(Duration::from_nanos(100)..=Duration::from_secs(1)))]
    pub threshold: Duration,
}

/// Gaps from `from_ns` up to ten times that.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Decade {
    pub from_ns: u64,
    pub count: u64,
    pub total_ns: u64,
}

/// Stolen time, in ns.
#[derive(Clone, Debug, Serialize)]
pub struct JitterReport {
    pub setting: Setting,
    pub duration_ns: u64,
    pub reads: u64,
    pub threshold_ns: u64,
    /// Gaps of at least the threshold.
    pub stolen_gaps: u64,
    pub stolen_ns: u64,
    /// Proportion of the time that was stolen, in parts per million.
    pub stolen_ppm: u64,
    pub stolen_gaps_per_s: u64,
    /// All gaps, and those of at least the threshold.
    pub gaps: Summary,
    pub stolen: Summary,
    pub decades: Vec<Decade>,
}

pub fn run(arguments: &JitterArgs) -> Result<JitterReport> {
    if let Some(core) = arguments.core {
        pin(core)?;
    }
    let layout = describe(arguments.core, Idle::Spin);
    let setting = Setting::new("none", "none", &layout);
    let mut spin = Spin::new(arguments.threshold.as_nanos() as u64);
    progress::status(format!("measuring for {:?}", arguments.duration));
    let clock = Clock::start();
    let until_ns = arguments.duration.as_nanos() as u64;
    let mut last_ns = clock.now_ns();
    let begun_ns = last_ns;
    while last_ns - begun_ns < until_ns {
        let now_ns = clock.now_ns();
        spin.gap(now_ns - last_ns);
        last_ns = now_ns;
    }
    Ok(spin.report(setting, last_ns - begun_ns))
}

#[derive(Debug)]
struct Spin {
    threshold_ns: u64,
    reads: u64,
    stolen_ns: u64,
    gaps: Latency,
    stolen: Latency,
    decades: [Decade; DECADES_NS.len()],
}

impl Spin {
    fn new(threshold_ns: u64) -> Self {
        let mut gaps = Latency::new();
        // Prefaults the histogram, so that its page faults are not attributed to the host.
        gaps.clear();
        Self {
            threshold_ns,
            reads: 0,
            stolen_ns: 0,
            stolen: gaps.clone(),
            gaps,
            decades: DECADES_NS.map(|from_ns| Decade { from_ns, count: 0, total_ns: 0 }),
        }
    }

    #[inline]
    fn gap(&mut self, ns: u64) {
        self.reads += 1;
        self.gaps.record(ns);
        if ns >= self.threshold_ns {
            self.steal(ns);
        }
    }

    #[cold]
    fn steal(&mut self, ns: u64) {
        self.stolen_ns += ns;
        self.stolen.record(ns);
        if let Some(decade) = self.decades.iter_mut().rfind(|decade| decade.from_ns <= ns) {
            decade.count += 1;
            decade.total_ns += ns;
        }
    }

    fn report(&self, setting: Setting, duration_ns: u64) -> JitterReport {
        let per = |part: u64, unit: u64| {
            let scaled = u128::from(part) * u128::from(unit) / u128::from(duration_ns.max(1));
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        JitterReport {
            setting,
            duration_ns,
            reads: self.reads,
            threshold_ns: self.threshold_ns,
            stolen_gaps: self.stolen.count(),
            stolen_ns: self.stolen_ns,
            stolen_ppm: per(self.stolen_ns, 1_000_000),
            stolen_gaps_per_s: per(self.stolen.count(), 1_000_000_000),
            gaps: self.gaps.summary(),
            stolen: self.stolen.summary(),
            decades: self.decades.to_vec(),
        }
    }
}

impl Report for JitterReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn is_judged(&self) -> bool {
        false
    }
}

impl fmt::Display for JitterReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} reads in {} ms; {} gaps of {} ns or more took {} ppm of the time, {} per second",
            self.reads,
            self.duration_ns / 1_000_000,
            self.stolen_gaps,
            self.threshold_ns,
            self.stolen_ppm,
            self.stolen_gaps_per_s
        )?;
        writeln!(f, "{}", latency_table([("all gaps", &self.gaps), ("stolen", &self.stolen)]))?;
        let mut table = report_table(["from µs", "gaps", "total µs"]);
        for decade in &self.decades {
            table.row(cells![decade.from_ns / 1000, decade.count, decade.total_ns / 1000]);
        }
        table.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_gaps_by_decade() {
        let mut spin = Spin::new(1_000);
        for ns in [20, 999, 1_000, 9_999, 10_000, 5_000_000, 900_000_000] {
            spin.gap(ns);
        }
        let report = spin.report(Setting::new("none", "none", "test"), 1_000_000_000);
        assert_eq!((report.reads, report.stolen_gaps), (7, 5));
        let counts: Vec<_> = report.decades.iter().map(|d| d.count).collect();
        assert_eq!(counts, [2, 1, 0, 1, 0, 1]);
        assert_eq!(report.stolen_ns, 905_020_999);
        assert_eq!(report.stolen_ppm, 905_020);
        assert_eq!((report.gaps.count, report.stolen.count), (7, 5));
    }

    #[test]
    fn spin_accounts_for_elapsed_time() {
        let arguments =
            JitterArgs { core: None, duration: Duration::from_secs(1), threshold: Duration::from_micros(1) };
        let report = run(&arguments).expect("runs unpinned");
        assert!(report.duration_ns >= 1_000_000_000 && report.reads > 1_000, "{report}");
        assert!(report.stolen_ns <= report.duration_ns, "{report}");
        let decades: u64 = report.decades.iter().map(|decade| decade.count).sum();
        assert_eq!(decades, report.stolen_gaps);
        assert_eq!(report.gaps.count, report.reads);
    }
}
