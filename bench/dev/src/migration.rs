//! `lockstep-dev bench migration`: measures how long it takes to add a field to all live orders, and how long
//! each batch of that migration blocks the engine.
//!
//! A node's agents run on one thread, without sockets (`harness/load.rs`). The feature
//! `reduced_percent_min` is activated in a venue with many live orders, which first allocates
//! memory and then visits the orders, both in small chunks. Each round uses two new venues, one
//! idle and one under load. A reused venue would already have the memory.
//!
//! The host may steal the core in the middle of a batch, which counts as CPU time. An idle venue
//! has the same batches in every round, so each batch's time is its median over all rounds.

use crate::engine::stream::Stream;
use crate::harness::load::Load;
use crate::harness::{self, Harness};
use anyhow::{Result, anyhow, bail};
use clap::Args;
use lockstep_bench::measure::latency::{Latency, Summary, us};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::median;
use lockstep_bench::measure::thread::describe_core;
use lockstep_bench::measure::thread::in_own_thread;
use lockstep_bench::runner::options::DirArgs;
use lockstep_bench::runner::table::{cells, latency_table, report_table};
use lockstep_bench::runner::{Report, Target, file_error, progress};
use lockstep_core::{Feature, REGISTRY};
use serde::Serialize;
use std::fmt;
use std::path::Path;

/// Targets for the CPU time of one batch and for the duration of the whole migration, in ns.
const BATCH_NS_MAX: u64 = 200_000;
const TOTAL_NS_MAX: u64 = 2_000_000_000;
/// Duration of the baseline load before the activation, and the migration's timeout, in ns.
const BEFORE_NS: u64 = 500_000_000;
const TIMEOUT_NS: u64 = 60_000_000_000;

#[derive(Clone, Debug, Args)]
pub struct MigrationArgs {
    #[command(flatten)]
    pub dir: DirArgs,
    /// Number of live orders.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(500..=1_000_000))]
    pub live_orders: u32,
    /// Requests per second in the loaded venue.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub rate: u32,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub rounds: u16,
    /// Seed of the generated orders
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Core of the agents.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
    /// Core of the worker thread that preallocates segments
    #[arg(long, value_name = "CORE")]
    pub worker_core: Option<usize>,
}

/// The results of one migration.
#[derive(Clone, Debug, Serialize)]
pub struct Migration {
    pub batches: u64,
    /// CPU time of the engine's thread for the longest batch, and for all of them.
    pub longest_batch_ns: u64,
    pub cpu_ns: u64,
    /// From the command until the last order had its field. This includes the 200 ms by which the
    /// activation is scheduled ahead, to allocate the memory.
    pub total_ns: u64,
    /// CPU time of each batch.
    #[serde(skip)]
    batches_ns: Vec<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct MigrationReport {
    pub setting: Setting,
    pub live_orders: u32,
    pub rate: u32,
    /// One for each round.
    pub idle: Vec<Migration>,
    pub loaded: Vec<Migration>,
    /// Idle venue: the longest of the per-batch medians over all rounds. Loaded venue: the median
    /// of each round's longest batch.
    pub longest_idle_ns: u64,
    pub longest_loaded_ns: u64,
    /// Requests in the half second before the activations, and during the migrations.
    pub before: Summary,
    pub during: Summary,
}

pub fn run(arguments: &MigrationArgs) -> Result<MigrationReport> {
    arguments.dir.with(|dir| measure(arguments, dir))
}

fn measure(arguments: &MigrationArgs, dir: &Path) -> Result<MigrationReport> {
    // Enough requests for the baseline load and twice the migration's target duration.
    let count = (BEFORE_NS + 2 * TOTAL_NS_MAX) / 1_000_000 * u64::from(arguments.rate) / 1_000;
    let stream = harness::commands(count as u32, arguments.live_orders, arguments.seed)?;
    let feature = REGISTRY.iter().find(|feature| feature.migrates);
    let feature = feature.ok_or_else(|| anyhow!("no feature of this release has a migration"))?;
    let mut before = Latency::new();
    let mut during = Latency::new();
    let mut idle = Vec::new();
    let mut loaded = Vec::new();
    for _ in progress::track("rounds", 0..arguments.rounds) {
        for rate in [0, arguments.rate] {
            let venue = dir.join("venue");
            std::fs::create_dir(&venue).map_err(file_error(&venue))?;
            let migration =
                in_own_thread(|| migrate(arguments, &stream, feature, rate, &venue, &mut before, &mut during))?;
            std::fs::remove_dir_all(&venue).map_err(file_error(&venue))?;
            match rate {
                0 => idle.push(migration),
                _ => loaded.push(migration),
            }
        }
    }
    let longest_idle_ns = longest_of_medians(&idle);
    let longest_loaded_ns = median(loaded.iter().map(|m| m.longest_batch_ns));
    let layout = format!("agents fused on {}", describe_core(arguments.core));
    Ok(MigrationReport {
        setting: Setting::new("none", "local", &layout),
        live_orders: arguments.live_orders,
        rate: arguments.rate,
        longest_idle_ns,
        longest_loaded_ns,
        idle,
        loaded,
        before: before.summary(),
        during: during.summary(),
    })
}

fn longest_of_medians(rounds: &[Migration]) -> u64 {
    let batches = rounds.iter().map(|round| round.batches_ns.len()).max();
    let of = |at: usize| {
        let times = rounds.iter().filter_map(|round| round.batches_ns.get(at));
        median(times.copied())
    };
    (0..batches.unwrap_or(0)).map(of).max().unwrap_or(0)
}

/// Migrates the orders of a new venue. Runs on its own thread, because it pins the thread to a core.
fn migrate(
    arguments: &MigrationArgs,
    stream: &Stream,
    feature: &Feature,
    rate: u32,
    directory: &Path,
    before: &mut Latency,
    during: &mut Latency,
) -> Result<Migration> {
    let harness = Harness::pinned(directory, arguments.core, arguments.worker_core)?;
    let mut load = Load::new(harness, stream)?;
    load.set_rate(rate);
    let begun_ns = load.now_ns();
    let mut requested_ns = u64::MAX;
    let mut note = |due_ns: u64, took_ns: u64, requested_ns: u64| {
        if due_ns < requested_ns { before.record(took_ns) } else { during.record(took_ns) }
    };
    while rate != 0 && load.now_ns() < begun_ns + BEFORE_NS {
        load.cycle(&mut |due_ns, took_ns| note(due_ns, took_ns, requested_ns))?;
    }
    requested_ns = load.now_ns();
    load.activate(feature, feature.highest);
    let mut batches_ns = Vec::new();
    loop {
        let took = load.cycle(&mut |due_ns, took_ns| note(due_ns, took_ns, requested_ns))?;
        let Some(took_ns) = took else {
            if load.now_ns() > requested_ns + TIMEOUT_NS {
                bail!("the migration was not complete after {} s", TIMEOUT_NS / 1_000_000_000);
            }
            continue;
        };
        batches_ns.push(took_ns);
        let machine = load.machine();
        let is_active = machine.feature_state(feature).active.is_some();
        if is_active && !machine.is_migrating() {
            break;
        }
    }
    let total_ns = load.now_ns() - requested_ns;
    load.set_rate(0);
    while load.is_waiting() {
        load.cycle(&mut |due_ns, took_ns| note(due_ns, took_ns, requested_ns))?;
    }
    load.finish()?;
    Ok(Migration {
        batches: batches_ns.len() as u64,
        longest_batch_ns: batches_ns.iter().copied().max().unwrap_or(0),
        cpu_ns: batches_ns.iter().sum(),
        total_ns,
        batches_ns,
    })
}

impl Report for MigrationReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        let batch = |name, ns: u64| Target::at_most(name, ns as f64 / 1e3, BATCH_NS_MAX as f64 / 1e3);
        let totals = self.idle.iter().chain(&self.loaded).map(|m| m.total_ns);
        let total_ms = totals.max().map(|ns| ns as f64 / 1e6);
        vec![
            batch("longest batch, idle, CPU µs", self.longest_idle_ns),
            batch("longest batch, loaded, CPU µs", self.longest_loaded_ns),
            Target::at_most("longest migration, ms", total_ms, TOTAL_NS_MAX as f64 / 1e6),
        ]
    }
}

impl fmt::Display for MigrationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = report_table(["venue", "batches", "longest batch µs", "all batches ms", "complete ms"]);
        let idle = self.idle.iter().map(|m| ("idle", m));
        for (name, m) in idle.chain(self.loaded.iter().map(|m| ("loaded", m))) {
            table.row(cells![name, m.batches, us(m.longest_batch_ns), m.cpu_ns / 1_000_000, m.total_ns / 1_000_000]);
        }
        writeln!(f, "{table}")?;
        writeln!(f, "{} live orders; ring-to-ring latency under {} requests/s", self.live_orders, self.rate)?;
        latency_table([("before", &self.before), ("migration", &self.during)]).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Arguments, Command};
    use clap::Parser;
    use std::path::PathBuf;

    /// Smoke test: both venues migrate their orders, and no file remains.
    #[test]
    fn small_run_migrates_idle_and_loaded_venue() {
        let directory = tempfile::tempdir().unwrap();
        let line = "bench migration --live-orders 5000 --rate 1000 --rounds 1 --seed 3 --dir";
        let words = line.split(' ').map(PathBuf::from).chain([directory.path().join("bench")]);
        let Command::Migration(arguments) = Arguments::parse_from(words).command else { unreachable!() };
        let report = run(&arguments).unwrap();
        for migration in [&report.idle, &report.loaded].into_iter().flatten() {
            // 10,000 orders are allowed, and a batch visits 4,096 of them.
            assert!(migration.batches >= 4, "{report}");
            // No exact time: the log's clock may be some milliseconds ahead of this one.
            assert!(migration.total_ns > 0, "{report}");
            assert!(migration.longest_batch_ns > 0, "{report}");
        }
        assert_eq!((report.idle.len(), report.loaded.len()), (1, 1));
        // With one round, the median is that round.
        assert_eq!(report.longest_idle_ns, report.idle[0].longest_batch_ns);
        assert!(report.before.count > 0 && report.during.count > 0);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
