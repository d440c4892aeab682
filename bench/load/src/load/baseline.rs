//! Compares a venue with the baseline: one client applies the same load to the venue and to an echo
//! server, interleaved.
//!
//! The echo server's tail latency comes from the host, the network and the client. Only the excess
//! over it is the venue's own cost.

use super::error::LoadError;
use super::options::{LoadOptions, Pace};
use super::report::{LoadOutcome, LoadReport, SLOW_NS};
use super::run::run;
use crate::echo::{EchoOptions, EchoServer};
use crate::measure::latency::us;
use crate::measure::pauses::Spoiled;
use crate::measure::setting::Setting;
use crate::measure::stats::median;
use crate::measure::thread::describe;
use crate::runner::table::{cells, decimal, per_mille, report_table};
use crate::runner::{Report, progress};
use anyhow::{Result, anyhow};
use lockstep_runtime::notation::Table;
use serde::Serialize;
use std::fmt;
use std::io;

/// Maximum number of rounds.
pub const ROUNDS_MAX: usize = 100;

/// A ratio in thousandths: 1250 is 1.25 times.
pub type PerMille = u64;

/// Median latencies of the rounds in ns, and their ratios.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct LatencyRatio {
    pub venue_ns: u64,
    pub baseline_ns: u64,
    pub ratio_per_mille: PerMille,
}

/// Median response rates, and their ratio.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Throughput {
    pub venue_per_s: u64,
    pub baseline_per_s: u64,
    pub ratio_per_mille: PerMille,
}

/// Responses slower than `slower_than_ns`, in parts per million, over all rounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct TailShare {
    pub slower_than_ns: u64,
    pub venue_ppm: u64,
    /// Proportion of the echo server's responses that were slower, in parts per million.
    pub baseline_ppm: u64,
    /// Proportion of the venue's slow responses in excess of the echo server's, in thousandths. The
    /// host causes the rest.
    pub own_per_mille: PerMille,
}

/// Results of interleaved venue and echo server runs.
#[derive(Clone, Debug, Serialize)]
pub struct BaselineReport {
    /// Responses per second. For a closed loop this is the throughput.
    pub throughput: Throughput,
    pub p50: LatencyRatio,
    pub p99: LatencyRatio,
    pub p99_9: LatencyRatio,
    /// The venue's own share of the latency tail.
    pub tail: Vec<TailShare>,
    /// Number of segment changes in all rounds. None without a metrics file.
    pub segment_changes: Option<u64>,
    pub venue: Vec<LoadReport>,
    pub baseline: Vec<LoadReport>,
    /// The venue at half of this throughput, if it was requested.
    pub half: Option<HalfReport>,
}

/// A venue at half of its maximum throughput, in an open loop.
#[derive(Clone, Debug, Serialize)]
pub struct HalfReport {
    pub offered_per_s: u64,
    /// Medians over the runs.
    pub p50_ns: u64,
    pub p99_ns: u64,
    /// p99 in thousandths of p50.
    pub spread_per_mille: PerMille,
    pub runs: Vec<LoadReport>,
}

impl BaselineReport {
    pub(crate) fn new(venue: Vec<LoadReport>, baseline: Vec<LoadReport>) -> Self {
        let against = |pick: fn(&LoadReport) -> u64| against(&venue, &baseline, pick);
        let rate = |report: &LoadReport| report.completed_per_s;
        let venue_per_s = median(venue.iter().map(rate));
        let baseline_per_s = median(baseline.iter().map(rate));
        Self {
            throughput: Throughput {
                venue_per_s,
                baseline_per_s,
                ratio_per_mille: venue_per_s.saturating_mul(1000) / baseline_per_s.max(1),
            },
            p50: against(|report| report.all.p50),
            p99: against(|report| report.all.p99),
            p99_9: against(|report| report.all.p99_9),
            tail: tail(&venue, &baseline),
            segment_changes: venue.iter().map(|report| Some(report.server.as_ref()?.segment_changes)).sum(),
            venue,
            baseline,
            half: None,
        }
    }

    /// The runs at half load, if any.
    pub fn half_runs(&self) -> &[LoadReport] {
        self.half.as_ref().map_or(&[], |half| &half.runs)
    }

    /// Runs the venue at half of the throughput in this report, `rounds` times.
    pub fn add_half(&mut self, options: &LoadOptions, rounds: usize) -> Result<(), LoadError> {
        let offered_per_s = (self.throughput.venue_per_s / 2).max(1);
        let options = LoadOptions { pace: Pace::Rate { per_s: offered_per_s }, ..options.clone() };
        let mut runs = Vec::new();
        for _ in progress::track("rounds", 0..rounds.clamp(1, ROUNDS_MAX)) {
            runs.push(run(&options)?.report);
        }
        let p50_ns = median(runs.iter().map(|report| report.all.p50));
        let p99_ns = median(runs.iter().map(|report| report.all.p99));
        self.half = Some(HalfReport {
            offered_per_s,
            p50_ns,
            p99_ns,
            spread_per_mille: p99_ns.saturating_mul(1000) / p50_ns.max(1),
            runs,
        });
        Ok(())
    }
}

/// Which side is measured next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    Venue,
    Baseline,
}

/// Runs `options` against the venue, interleaved with an echo server configured by `echo`. That
/// should have the core, idle strategy and driver of the venue's order entry agent.
///
/// `switch_to` is called before each run. Two servers that spin on one core halve each other's
/// speed, so it must suspend the venue's process while the echo server is measured, and resume it
/// afterwards.
pub fn against_baseline(
    options: &LoadOptions,
    echo: &EchoOptions,
    rounds: usize,
    switch_to: &mut dyn FnMut(Subject) -> io::Result<()>,
) -> Result<BaselineReport> {
    let outcome = interleave(options, echo, rounds, switch_to);
    // Resumes the venue even after an error.
    switch_to(Subject::Venue).map_err(signal_error)?;
    let (venue, baseline) = outcome?;
    Ok(BaselineReport::new(venue, baseline))
}

fn signal_error(error: impl fmt::Display) -> anyhow::Error {
    anyhow!("cannot suspend or resume the venue: {error}")
}

fn interleave(
    options: &LoadOptions,
    echo: &EchoOptions,
    rounds: usize,
    switch_to: &mut dyn FnMut(Subject) -> io::Result<()>,
) -> Result<(Vec<LoadReport>, Vec<LoadReport>)> {
    let mut venue = Vec::new();
    let mut baseline = Vec::new();
    for _ in progress::track("rounds", 0..rounds.clamp(1, ROUNDS_MAX)) {
        switch_to(Subject::Venue).map_err(signal_error)?;
        venue.push(run(options)?.report);
        switch_to(Subject::Baseline).map_err(signal_error)?;
        baseline.push(run_baseline(options, echo)?.report);
    }
    Ok((venue, baseline))
}

/// Runs the load once against a temporary echo server.
pub fn run_baseline(options: &LoadOptions, echo: &EchoOptions) -> Result<LoadOutcome> {
    let server = EchoServer::start(*echo)?;
    let options = LoadOptions {
        address: server.address(),
        other_addresses: Vec::new(),
        policy: "none (echo)".to_owned(),
        server_layout: format!("echo {} {}", server.driver(), describe(echo.core, echo.idle)),
        // The echo server is in this process and has no counters.
        counters: None,
        venue_pid: None,
        ..options.clone()
    };
    Ok(run(&options)?)
}

/// The venue's own share of the slow responses, for each threshold. A host pause hits only one side, so its round is
/// left out. Empty if that leaves none.
fn tail(venue: &[LoadReport], baseline: &[LoadReport]) -> Vec<TailShare> {
    let pairs = venue.iter().zip(baseline).filter(|(venue, baseline)| venue.pauses.count + baseline.pauses.count == 0);
    let (venue, baseline): (Vec<_>, Vec<_>) = pairs.unzip();
    if venue.is_empty() {
        return Vec::new();
    }
    let ppm = |reports: &[&LoadReport], at: usize| {
        let slow: u64 = reports.iter().map(|report| report.slower[at]).sum();
        let all: u64 = reports.iter().map(|report| report.all.count).sum();
        slow.saturating_mul(1_000_000) / all.max(1)
    };
    let thresholds = SLOW_NS.into_iter().enumerate();
    thresholds.map(|(at, ns)| TailShare::new(ns, ppm(&venue, at), ppm(&baseline, at))).collect()
}

impl TailShare {
    fn new(slower_than_ns: u64, venue_ppm: u64, baseline_ppm: u64) -> Self {
        let own_ppm = venue_ppm.saturating_sub(baseline_ppm);
        Self { slower_than_ns, venue_ppm, baseline_ppm, own_per_mille: own_ppm * 1000 / venue_ppm.max(1) }
    }
}

/// Medians of a latency over two sets of runs.
fn against(venue: &[LoadReport], baseline: &[LoadReport], pick: fn(&LoadReport) -> u64) -> LatencyRatio {
    let venue_ns = median(venue.iter().map(pick));
    let baseline_ns = median(baseline.iter().map(pick));
    LatencyRatio { venue_ns, baseline_ns, ratio_per_mille: venue_ns.saturating_mul(1000) / baseline_ns.max(1) }
}

/// A table of the median percentiles of two sides, and their ratios.
fn ratio_table(names: [&str; 2], runs: [&[LoadReport]; 2], percentiles: [LatencyRatio; 3]) -> Table {
    let mut table = report_table(["median of the rounds", names[0], names[1], "ratio", ""]);
    for (name, it) in ["p50", "p99", "p99.9"].into_iter().zip(percentiles) {
        let rounds = runs[0].iter().zip(runs[1]).map(|(side, baseline)| [&side.spoiled, &baseline.spoiled]);
        let note = if Spoiled::in_median(name, rounds) { "invalid: host pauses" } else { "" };
        table.row(cells![
            format!("{name} µs"),
            us(it.venue_ns),
            us(it.baseline_ns),
            per_mille(it.ratio_per_mille),
            note
        ]);
    }
    table
}

impl Report for BaselineReport {
    fn setting(&self) -> Option<&Setting> {
        self.venue.first()?.setting()
    }

    fn invalid_reasons(&self) -> Vec<String> {
        [
            invalid_runs("venue", &self.venue),
            invalid_runs("baseline", &self.baseline),
            invalid_runs("half load", self.half_runs()),
        ]
        .concat()
    }
}

impl fmt::Display for BaselineReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_runs(f, "venue", &self.venue)?;
        write_runs(f, "baseline", &self.baseline)?;
        write_runs(f, "half load", self.half_runs())?;
        let mut medians =
            ratio_table(["venue", "baseline"], [&self.venue, &self.baseline], [self.p50, self.p99, self.p99_9]);
        let rate = self.throughput;
        medians.row(cells!["responses/s", rate.venue_per_s, rate.baseline_per_s, per_mille(rate.ratio_per_mille)]);
        let mut tail = report_table(["slow responses", "venue ppm", "baseline ppm", "the venue's share %"]);
        for it in &self.tail {
            let name = format!("over {} µs", it.slower_than_ns / 1000);
            tail.row(cells![name, it.venue_ppm, it.baseline_ppm, decimal(it.own_per_mille as f64 / 10.0)]);
        }
        if self.tail.is_empty() {
            writeln!(f, "{medians}\nthe slow responses cannot be attributed: the host paused in every round")?;
        } else {
            writeln!(f, "{medians}\n{tail}")?;
        }
        if let Some(half) = &self.half {
            writeln!(
                f,
                "half load, {}/s: p50 {} µs, p99 {} µs, {} times p50",
                half.offered_per_s,
                us(half.p50_ns),
                us(half.p99_ns),
                per_mille(half.spread_per_mille)
            )?;
        }
        match self.segment_changes {
            Some(0) => {
                writeln!(f, "no segment change occurred: increase --duration, or give the venue smaller segments")
            }
            Some(count) => writeln!(f, "{count} segment change(s) in all rounds"),
            None => writeln!(f, "segment changes: not counted (use --counters)"),
        }
    }
}

/// Prints the runs of one side of an interleaved comparison.
fn write_runs(f: &mut fmt::Formatter<'_>, side: &str, runs: &[LoadReport]) -> fmt::Result {
    for (round, run) in (1..).zip(runs) {
        let Setting { policy, layout, .. } = &run.setting;
        writeln!(f, "--- {side}, round {round} · policy {policy} · {layout}\n{run}")?;
    }
    Ok(())
}

/// Why the runs of one side are invalid.
fn invalid_runs(side: &str, runs: &[LoadReport]) -> Vec<String> {
    let invalid = (1..).zip(runs).filter(|(_, run)| !run.is_valid());
    invalid.map(|(round, run)| format!("{side}, round {round}: {}", run.invalid.join(", "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn baseline_tail_is_not_attributed_to_the_venue() {
        let own = |venue, baseline| TailShare::new(50_000, venue, baseline).own_per_mille;
        assert_eq!(own(1_000, 250), 750);
        assert_eq!(own(1_000, 0), 1_000);
        assert_eq!(own(1_000, 1_500), 0, "the baseline had the worse rounds");
        assert_eq!(own(0, 0), 0);
    }
}
