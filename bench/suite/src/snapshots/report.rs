//! The results of `bench snapshots`.

use super::{ARMS, Arm, Round, SnapshotsArgs, Snapshotter, Stalls};
use crate::measure::latency::{Latency, Summary};
use crate::measure::setting::Setting;
use crate::measure::stats::median;
use crate::measure::thread::describe_core;
use crate::runner::Report;
use crate::runner::table::{cells, decimal, latency_table, list, report_table};
use serde::Serialize;
use std::fmt;

/// The compared quantiles, in parts per million.
const QUANTILES: [(&str, u32); 4] = [("p50", 500_000), ("p99", 990_000), ("p99.9", 999_000), ("p99.99", 999_900)];

/// The result of all rounds of one kind.
#[derive(Clone, Debug, Serialize)]
pub struct ArmReport {
    pub latency: Summary,
    /// From the median round.
    pub stalls: Stalls,
}

/// One quantile: medians over the rounds in ns, and their ratios to the idle rounds.
#[derive(Clone, Debug, Serialize)]
pub struct QuantileRow {
    pub quantile: &'static str,
    pub idle_ns: u64,
    pub loop_ns: u64,
    pub snapshots_ns: u64,
    pub loop_ratio: f64,
    pub snapshots_ratio: f64,
    /// Ratio of the snapshot round to the idle round, for each repetition.
    pub ratios: Vec<f64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct SnapshotsReport {
    pub setting: Setting,
    pub commands: u32,
    pub live_orders: u32,
    /// Number of snapshots in all rounds, and size of the last one.
    pub snapshots: u64,
    pub snapshot_bytes: u64,
    pub rows: Vec<QuantileRow>,
    pub idle: ArmReport,
    pub busy_loop: ArmReport,
    pub with_snapshots: ArmReport,
}

fn of(rounds: &[Vec<Round>; ARMS.len()], arm: Arm) -> &[Round] {
    let at = ARMS.iter().position(|known| *known == arm);
    at.map_or(&[], |at| &rounds[at])
}

fn row(rounds: &[Vec<Round>; ARMS.len()], (quantile, ppm): (&'static str, u32)) -> QuantileRow {
    let [nothing, looping, with] = ARMS.map(|arm| {
        let each = of(rounds, arm).iter();
        each.map(|round| round.latency.at_ppm(ppm)).collect::<Vec<u64>>()
    });
    let ratio = |of: u64, to: u64| of as f64 / to.max(1) as f64;
    let ratios: Vec<f64> = with.iter().zip(&nothing).map(|(with, nothing)| ratio(*with, *nothing)).collect();
    let (idle_ns, loop_ns, snapshots_ns) = (median(nothing), median(looping), median(with));
    QuantileRow {
        quantile,
        idle_ns,
        loop_ns,
        snapshots_ns,
        loop_ratio: ratio(loop_ns, idle_ns),
        snapshots_ratio: ratio(snapshots_ns, idle_ns),
        ratios,
    }
}

fn arm(rounds: &[Round]) -> ArmReport {
    let mut all = Latency::new();
    for round in rounds {
        all.add(&round.latency);
    }
    let median_of = |field: fn(&Stalls) -> u64| median(rounds.iter().map(|round| field(&round.stalls)));
    ArmReport {
        latency: all.summary(),
        stalls: Stalls {
            waited_ns: median_of(|stalls| stalls.waited_ns),
            involuntary_switches: median_of(|stalls| stalls.involuntary_switches),
            stolen_ms: median_of(|stalls| stalls.stolen_ms),
        },
    }
}

pub(super) fn report(
    arguments: &SnapshotsArgs,
    rounds: &[Vec<Round>; ARMS.len()],
    snapshotter: &Snapshotter,
) -> SnapshotsReport {
    let layout = format!(
        "agents fused on {}, snapshots on {}",
        describe_core(arguments.core),
        describe_core(arguments.worker_core)
    );
    SnapshotsReport {
        setting: Setting::new("none", "local", &layout),
        commands: arguments.commands,
        live_orders: arguments.live_orders,
        snapshots: snapshotter.taken,
        snapshot_bytes: snapshotter.bytes,
        rows: QUANTILES.map(|quantile| row(rounds, quantile)).to_vec(),
        idle: arm(of(rounds, Arm::Idle)),
        busy_loop: arm(of(rounds, Arm::Loop)),
        with_snapshots: arm(of(rounds, Arm::Snapshots)),
    }
}

impl Report for SnapshotsReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }
}

impl fmt::Display for SnapshotsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} commands per round, about {} live orders; {} snapshots, the last of {} bytes",
            self.commands, self.live_orders, self.snapshots, self.snapshot_bytes
        )?;
        let mut quantiles =
            report_table(["ring to ring", "idle ns", "loop ns", "ratio", "snapshots ns", "ratio", "ratio by round"]);
        for row in &self.rows {
            let ratios = list(row.ratios.iter().copied().map(decimal));
            quantiles.row(cells![
                row.quantile,
                row.idle_ns,
                row.loop_ns,
                decimal(row.loop_ratio),
                row.snapshots_ns,
                decimal(row.snapshots_ratio),
                ratios
            ]);
        }
        let arms = [("idle", &self.idle), ("loop", &self.busy_loop), ("snapshots", &self.with_snapshots)];
        let latencies = latency_table(arms.map(|(name, arm)| (name, &arm.latency)));
        let mut stalls = report_table(["median round", "run queue µs", "involuntary switches", "steal ms"]);
        for (name, ArmReport { stalls: it, .. }) in arms {
            stalls.row(cells![name, it.waited_ns / 1000, it.involuntary_switches, it.stolen_ms]);
        }
        write!(f, "{quantiles}\n{latencies}\n{stalls}")
    }
}
