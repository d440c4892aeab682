//! `bench bypass-targets`: checks kernel bypass against its design targets, on two virtual NICs in network namespaces.
//!
//! An echo server spins on one core and a client on the other, with one message in flight. Each scenario interleaves its
//! subject with a baseline, so that a change of the host's load affects both.

mod echo;
mod scenarios;

use crate::measure::latency::{Latency, Summary};
use crate::measure::setting::Setting;
use crate::measure::thread::{in_own_thread, pin};
use crate::runner::options::{DAY, duration_in};
use crate::runner::table::latency_table;
use crate::runner::{Report, Target, progress};
use anyhow::{Result, anyhow};
use clap::{Args, ValueEnum};
use lockstep_xdp::VirtualWire;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

/// The share of one core that other processes may use, in percent.
const OTHER_CPU_PERCENT_MAX: f64 = 5.0;

#[derive(Clone, Debug, Args)]
pub struct TargetsArgs {
    /// Scenarios to run [default: all]
    #[arg(value_enum)]
    scenarios: Vec<Scenario>,
    /// How long to measure each scenario
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_in(Duration::from_secs(1)..=DAY))]
    duration: Duration,
    /// Cores of the client and of the server, which both spin
    #[arg(long, num_args = 2, value_names = ["CORE", "CORE"], default_values_t = [0, 1])]
    cores: Vec<usize>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scenario {
    /// A server with kernel bypass against one without an XDP program
    Server,
    /// One connection, switched between the kernel and bypass
    Connection,
    /// Like `connection`, with bypass on the client too
    BothEnds,
    /// Bypass at both ends against raw frames without TCP
    RawFrames,
    /// Ten active sessions among 1,000 against a single session
    ManySessions,
    /// With and without 10,000 SYNs per second
    SynFlood,
    /// The time until a lost response is retransmitted
    Loss,
}

/// The state of a run, to which each scenario adds its results.
struct Run {
    wire: VirtualWire,
    duration: Duration,
    server_core: usize,
    report: TargetsReport,
}

#[derive(Debug, Serialize)]
pub struct TargetsReport {
    setting: Setting,
    /// Round trips in ns, by scenario and side.
    latencies: BTreeMap<String, Summary>,
    notes: Vec<String>,
    /// In percent of one core.
    other_cpu_percent: f64,
    #[serde(skip)]
    targets: Vec<Target>,
}

pub fn run(args: &TargetsArgs) -> Result<TargetsReport> {
    // The thread leaves the host's network namespace.
    in_own_thread(|| {
        let wire = VirtualWire::new(1).map_err(|error| anyhow!("virtual NICs need root and `ip`: {error}"))?;
        let (client_core, server_core) = (args.cores[0], args.cores[1]);
        pin(client_core)?;
        let layout = format!("client core {client_core} spin, server core {server_core} spin");
        let report = TargetsReport {
            setting: Setting::new("auto", "none", &layout),
            latencies: BTreeMap::new(),
            notes: Vec::new(),
            other_cpu_percent: 0.0,
            targets: Vec::new(),
        };
        let mut run = Run { wire, duration: args.duration, server_core, report };
        let scenarios = if args.scenarios.is_empty() { Scenario::value_variants() } else { &args.scenarios };
        let (began, before) = (Instant::now(), other_cpu_ticks()?);
        for scenario in progress::track("scenarios", scenarios.iter()) {
            match scenario {
                Scenario::Server => run.server(),
                Scenario::Connection => run.connection(),
                Scenario::BothEnds => run.both_ends(),
                Scenario::RawFrames => run.raw_frames(),
                Scenario::ManySessions => run.many_sessions(),
                Scenario::SynFlood => run.syn_flood(),
                Scenario::Loss => run.loss(),
            }?;
        }
        // A tick is 10 ms, so ticks per second are percent of a core.
        let ticks = (other_cpu_ticks()? - before).max(0);
        run.report.other_cpu_percent = ticks as f64 / began.elapsed().as_secs_f64();
        Ok(run.report)
    })
}

impl Run {
    fn add_latency(&mut self, name: String, latency: &Latency) -> Summary {
        self.report.latencies.insert(name, latency.summary());
        latency.summary()
    }

    fn add_target(&mut self, name: &str, measured: impl Into<Option<f64>>, limit: f64) {
        self.report.targets.push(Target::at_most(name, measured, limit));
    }

    /// Reports a baseline and a subject, with the limits for the ratios of their p50 and p99.
    fn add_comparison(&mut self, scenario: &str, names: [&str; 2], latencies: &[Latency; 2], limits: [Option<f64>; 2]) {
        let [baseline, subject] =
            [0, 1].map(|side| self.add_latency(format!("{scenario}: {}", names[side]), &latencies[side]));
        let percentiles = [("p50", subject.p50, baseline.p50), ("p99", subject.p99, baseline.p99)];
        for ((percentile, subject, baseline), limit) in percentiles.into_iter().zip(limits) {
            let ratio = (subject > 0 && baseline > 0).then(|| subject as f64 / baseline as f64);
            if let Some(limit) = limit {
                self.add_target(&format!("{scenario}: {percentile}, {} / {}", names[1], names[0]), ratio, limit);
            }
        }
    }
}

/// CPU time of the host, minus that of this process, in clock ticks. Only differences are meaningful.
fn other_cpu_ticks() -> Result<i64> {
    let sum = |text: &str, fields: &[usize]| -> i64 {
        let field = |index: &usize| text.split_whitespace().nth(*index)?.parse::<i64>().ok();
        fields.iter().filter_map(field).sum()
    };
    let own = std::fs::read_to_string("/proc/self/stat")?;
    let after_name = own.rsplit(')').next().unwrap_or_default();
    // user, nice, system and steal, but not interrupts; then utime and stime (proc(5)).
    Ok(sum(&std::fs::read_to_string("/proc/stat")?, &[1, 2, 3, 8]) - sum(after_name, &[11, 12]))
}

impl Report for TargetsReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let percent = self.other_cpu_percent;
        Vec::from_iter((percent > OTHER_CPU_PERCENT_MAX).then(|| format!("other processes used {percent:.1}% of a core, more than {OTHER_CPU_PERCENT_MAX}%: repeat this on an idle host")))
    }

    fn targets(&self) -> Vec<Target> {
        self.targets.clone()
    }
}

impl fmt::Display for TargetsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        latency_table(self.latencies.iter().map(|(name, summary)| (name.as_str(), summary))).fmt(f)?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}
