//! `lockstep-dev bench neighbours`: what each kind of bad neighbour costs a quiet client and a subscriber
//! (`docs/reference/neighbours.md`).
//!
//! Each round runs every case, so that a slow phase of the host affects a case and its control alike.

mod cases;
mod crowd;
mod quiet;
mod venue;

use crate::binary::BinaryArgs;
use anyhow::{Context, Result, ensure};
use cases::{Bound, CASES, Case};
use clap::Args;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::{median, percentile};
use lockstep_bench::runner::options::{DirArgs, duration_in};
use lockstep_bench::runner::table::{cells, report_table};
use lockstep_bench::runner::{Report, Target, progress};
use quiet::Samples;
use serde::Serialize;
use std::fmt;
use std::path::Path;
use std::time::Duration;
use venue::Venue;

const MATCHED_MAX: f64 = 20_000.0;
const CONTROL_RATIO_MAX: f64 = 2.0;

#[derive(Clone, Debug, Args)]
pub struct NeighboursArgs {
    /// Run only the cases whose name contains one of these texts. The slow disk needs root
    #[arg(value_name = "CASE")]
    filters: Vec<String>,
    /// Duration of a case in each round
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration_in(Duration::from_millis(100)..=Duration::from_secs(60)))]
    duration: Duration,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Divide the number of sessions and resting orders by this
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=20))]
    shrink: u32,
    #[command(flatten)]
    binary: BinaryArgs,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Debug, Serialize)]
pub struct NeighboursReport {
    setting: Setting,
    rounds: u16,
    rows: Vec<Row>,
}

/// Each figure is the median over the rounds.
#[derive(Debug, Serialize)]
struct Row {
    case: &'static str,
    #[serde(skip)]
    bound: Bound,
    /// How often the neighbour has done what `unit` names, per second.
    per_s: f64,
    unit: &'static str,
    /// From the quiet client's order to its response, and to its ITCH message at the subscriber.
    response: Waits,
    market_data: Waits,
    /// The most records that the leader has applied between an order and its response.
    matched_max: u64,
}

#[derive(Debug, Serialize)]
struct Waits {
    p50_ns: u64,
    p99_ns: u64,
    max_ns: u64,
}

pub fn run(arguments: &NeighboursArgs) -> Result<NeighboursReport> {
    arguments.dir.with(|dir| measure(arguments, dir))
}

fn measure(arguments: &NeighboursArgs, dir: &Path) -> Result<NeighboursReport> {
    let filters = &arguments.filters;
    let is_selected = |case: &&Case| filters.is_empty() || filters.iter().any(|text| case.name.contains(text));
    let selected = Vec::from_iter(CASES.iter().filter(is_selected));
    ensure!(!selected.is_empty(), "no case has one of {filters:?} in its name");
    let venue = Venue::start(arguments, dir, selected.iter().any(|case| case.bound == Bound::Stall))?;
    let mut results = Vec::from_iter(selected.iter().map(|_| Vec::new()));
    for _ in progress::track("rounds", 0..arguments.rounds) {
        for (case, rounds) in selected.iter().zip(&mut results) {
            venue.settle()?;
            rounds.push((case.run)(&venue).context(case.name)?);
        }
    }
    let rows = selected.iter().zip(&results).map(|(case, rounds)| Row::of(case, rounds)).collect();
    let priority = if venue::is_root() { ", the gateway at nice -15" } else { "" };
    let layout = format!("three nodes, a gateway and all clients on one machine, parked{priority}");
    let setting = Setting::new("auto", "replicated", &layout);
    Ok(NeighboursReport { setting: setting.with_changes(venue.preset.changes()), rounds: arguments.rounds, rows })
}

impl Row {
    fn of(case: &Case, rounds: &[(Samples, f64)]) -> Self {
        let waits = |times: fn(&Samples) -> &[u64]| {
            let at = |percent| median(rounds.iter().map(|(it, _)| percentile(times(it).iter().copied(), percent)));
            Waits { p50_ns: at(50), p99_ns: at(99), max_ns: at(100) }
        };
        Self {
            case: case.name,
            bound: case.bound,
            per_s: median(rounds.iter().map(|(_, per_s)| *per_s)),
            unit: case.unit,
            response: waits(|samples| &samples.response_ns),
            market_data: waits(|samples| &samples.market_data_ns),
            matched_max: median(rounds.iter().map(|(samples, _)| samples.matched_max)),
        }
    }
}

impl Report for NeighboursReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        let target = |row: &Row| {
            let (what, measured, limit) = match row.bound {
                Bound::None => return None,
                Bound::Matched => ("requests matched meanwhile", row.matched_max as f64, MATCHED_MAX),
                Bound::Control(name) => {
                    let control = self.rows.iter().find(|other| other.case == name)?;
                    let ratio = row.response.p99_ns as f64 / control.response.p99_ns as f64;
                    ("p99 against its control", ratio, CONTROL_RATIO_MAX)
                }
                // A wait for the disk would last the whole stall.
                Bound::Stall => {
                    let longest_ns = row.response.max_ns.max(row.market_data.max_ns);
                    ("longest wait, ms", longest_ns as f64 / 1e6, venue::STALL.as_millis() as f64 / 2.0)
                }
            };
            Some(Target::at_most(&format!("{}: {what}", row.case), measured, limit))
        };
        self.rows.iter().filter_map(target).collect()
    }
}

impl fmt::Display for NeighboursReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "µs from a quiet client's order to its response and to its ITCH message")?;
        writeln!(f, "each figure is the median of {} rounds\n", self.rounds)?;
        let mut table = report_table([
            "neighbour",
            "per second",
            "response p50",
            "p99",
            "max",
            "ITCH p50",
            "p99",
            "max",
            "matched meanwhile",
        ]);
        for Row { case, per_s, unit, response, market_data, matched_max, .. } in &self.rows {
            table.row(cells![
                case,
                if unit.is_empty() { String::new() } else { format!("{per_s:.0} {unit}") },
                response.p50_ns / 1_000,
                response.p99_ns / 1_000,
                response.max_ns / 1_000,
                market_data.p50_ns / 1_000,
                market_data.p99_ns / 1_000,
                market_data.max_ns / 1_000,
                matched_max
            ]);
        }
        table.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_lists_every_case() {
        let page = include_str!("../../../../docs/reference/neighbours.md");
        for case in CASES {
            assert!(page.contains(&format!("\n| {} |", case.name)), "docs/reference/neighbours.md: {}", case.name);
        }
    }
}
