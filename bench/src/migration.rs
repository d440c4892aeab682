//! `bench migration`: measures how long it takes to give all live orders a new field, and how long each batch of this keeps the
//! venue from its work.
//!
//! The agents of a node run on one thread, without sockets (`bed/load.rs`). The feature `reduced_percent_min` is activated in
//! a venue with many live orders: first memory is taken in small parts, then the orders are visited in small parts. Each
//! round does this in two new venues: one is idle, the other one gets requests. A used venue would already have the memory.
//!
//! The host may take the core away in the middle of a batch, and that counts as processor time. In an idle venue each round has the same
//! batches. So the time of a batch is its median over all rounds.

use crate::bed::load::Load;
use crate::bed::{self, Bed, BedError};
use crate::engine::stream::Stream;
use crate::measure::latency::{Latency, SUMMARY_HEADING, Summary, us};
use crate::measure::median;
use crate::measure::setting::Setting;
use crate::measure::thread::place;
use clap::Args;
use lockstep_core::{ApplyError, Feature, REGISTRY};
use lockstep_runtime::fatal::Fatal;
use serde::Serialize;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// A batch should not need more processor time than this, and the migration should be complete after this time, in ns.
const BATCH_NS_MAX: u64 = 200_000;
const TOTAL_NS_MAX: u64 = 2_000_000_000;
/// The load runs for this time before the activation, for comparison, and the migration may take this long, in ns.
const BEFORE_NS: u64 = 500_000_000;
const PATIENCE_NS: u64 = 60_000_000_000;

#[derive(Clone, Debug, Args)]
pub struct MigrationArgs {
    /// An existing folder on the file system for journals; files created in it are removed.
    #[arg(long, value_name = "FOLDER")]
    pub folder: PathBuf,
    /// Number of live orders.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(500..=1_000_000))]
    pub live_orders: u32,
    /// Requests a second in the venue that is not idle.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub rate: u32,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub rounds: u16,
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Core of the agents.
    #[arg(long)]
    pub core: Option<usize>,
    /// Core of the thread that prepares segments.
    #[arg(long)]
    pub helper_core: Option<usize>,
    /// Print one JSON object instead of the table.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Error)]
pub enum MigrationBenchError {
    #[error(transparent)]
    Stream(#[from] ApplyError),
    #[error("{0}")]
    Node(#[from] Fatal),
    #[error(transparent)]
    Bed(#[from] BedError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no feature of this release has a migration")]
    NoMigration,
    #[error("the migration was not complete after {} s", PATIENCE_NS / 1_000_000_000)]
    Endless,
}

/// What one migration did.
#[derive(Clone, Debug, Serialize)]
pub struct Migration {
    pub batches: u64,
    /// Processor time of the engine's thread for the longest batch, and for all of them.
    pub longest_batch_ns: u64,
    pub processor_ns: u64,
    /// From the command until the last order had its field. The command itself is planned 200 ms ahead, for the memory.
    pub total_ns: u64,
    /// Of each batch.
    #[serde(skip)]
    batches_ns: Vec<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct MigrationReport {
    pub bench: &'static str,
    pub setting: Setting,
    pub live_orders: u32,
    pub rate: u32,
    /// One for each round.
    pub idle: Vec<Migration>,
    pub loaded: Vec<Migration>,
    /// The longest batch of the idle venue, with the medians of all rounds; of the loaded one, the median of each round's longest.
    pub longest_idle_ns: u64,
    pub longest_loaded_ns: u64,
    /// Requests in the half second before the activations, and during the migrations.
    pub before: Summary,
    pub during: Summary,
    /// Whether neither is above 200 µs, and no migration took more than 2 s.
    pub is_good: bool,
}

pub fn run(arguments: &MigrationArgs) -> Result<MigrationReport, MigrationBenchError> {
    // For the time before the activation and for twice the time that the migration should need.
    let count = (BEFORE_NS + 2 * TOTAL_NS_MAX) / 1_000_000 * u64::from(arguments.rate) / 1_000;
    let stream = bed::commands(count as u32, arguments.live_orders, arguments.seed)?;
    let feature = REGISTRY.iter().find(|feature| feature.migrates);
    let feature = feature.ok_or(MigrationBenchError::NoMigration)?;
    let (mut before, mut during) = (Latency::new(), Latency::new());
    let (mut idle, mut loaded) = (Vec::new(), Vec::new());
    for _ in 0..arguments.rounds {
        for rate in [0, arguments.rate] {
            let migration =
                bed::in_new_folder(&arguments.folder, "bench.migration", |directory| {
                    let heard = (&mut before, &mut during);
                    migrate(arguments, &stream, feature, rate, directory, heard)
                })?;
            match rate {
                0 => idle.push(migration),
                _ => loaded.push(migration),
            }
        }
    }
    let longest_idle_ns = longest_of_medians(&idle);
    let longest_loaded_ns = median(loaded.iter().map(|m| m.longest_batch_ns).collect());
    let mut all = idle.iter().chain(&loaded);
    let is_good = longest_idle_ns.max(longest_loaded_ns) <= BATCH_NS_MAX
        && all.all(|m| m.total_ns <= TOTAL_NS_MAX);
    let layout = format!("agents fused on {}", place(arguments.core));
    Ok(MigrationReport {
        bench: "migration",
        setting: Setting::new("none", "local", &layout),
        live_orders: arguments.live_orders,
        rate: arguments.rate,
        longest_idle_ns,
        longest_loaded_ns,
        is_good,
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
        median(times.copied().collect())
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
    (before, during): (&mut Latency, &mut Latency),
) -> Result<Migration, MigrationBenchError> {
    let bed = Bed::pinned(directory, arguments.core, arguments.helper_core)?;
    let mut load = Load::new(bed, stream)?;
    load.is_timed = true;
    load.set_rate(rate);
    let begun_ns = load.now_ns();
    let mut asked_ns = u64::MAX;
    let mut note = |due_ns: u64, took_ns: u64, asked_ns: u64| match due_ns < asked_ns {
        true => before.record(took_ns),
        false => during.record(took_ns),
    };
    while rate != 0 && load.now_ns() < begun_ns + BEFORE_NS {
        load.cycle(&mut |due_ns, took_ns| note(due_ns, took_ns, asked_ns))?;
    }
    asked_ns = load.now_ns();
    load.activate(feature, feature.highest);
    let mut batches_ns = Vec::new();
    loop {
        let took = load.cycle(&mut |due_ns, took_ns| note(due_ns, took_ns, asked_ns))?;
        let Some(took_ns) = took else {
            if load.now_ns() > asked_ns + PATIENCE_NS {
                return Err(MigrationBenchError::Endless);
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
    let total_ns = load.now_ns() - asked_ns;
    load.set_rate(0);
    while load.is_waiting() {
        load.cycle(&mut |due_ns, took_ns| note(due_ns, took_ns, asked_ns))?;
    }
    load.finish()?;
    Ok(Migration {
        batches: batches_ns.len() as u64,
        longest_batch_ns: batches_ns.iter().copied().max().unwrap_or(0),
        processor_ns: batches_ns.iter().sum(),
        total_ns,
        batches_ns,
    })
}

impl fmt::Display for MigrationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.setting)?;
        writeln!(
            f,
            "{:<8} {:>8} {:>17} {:>15} {:>14}",
            "venue", "batches", "longest batch µs", "all batches ms", "complete ms"
        )?;
        let idle = self.idle.iter().map(|m| ("idle", m));
        for (name, m) in idle.chain(self.loaded.iter().map(|m| ("loaded", m))) {
            writeln!(
                f,
                "{name:<8} {:>8} {:>17} {:>15} {:>14}",
                m.batches,
                us(m.longest_batch_ns),
                m.processor_ns / 1_000_000,
                m.total_ns / 1_000_000
            )?;
        }
        writeln!(
            f,
            "{} live orders; the loaded venue got {} requests/s, from ring to ring:",
            self.live_orders, self.rate
        )?;
        writeln!(f, "{SUMMARY_HEADING}")?;
        writeln!(f, "{}", self.before.row("before"))?;
        writeln!(f, "{}", self.during.row("migration"))?;
        write!(
            f,
            "longest batch in the median of all rounds: idle {} µs, loaded {} µs of processor time (at most {}); complete within {} s: {}",
            us(self.longest_idle_ns),
            us(self.longest_loaded_ns),
            BATCH_NS_MAX / 1_000,
            TOTAL_NS_MAX / 1_000_000_000,
            if self.is_good { "good" } else { "no" }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A small run, so that the bench cannot break unnoticed: both venues migrate their orders, and no file is left.
    #[test]
    fn a_tiny_run_migrates_an_idle_and_a_loaded_venue() {
        let folder = tempfile::tempdir().unwrap();
        let arguments = MigrationArgs {
            folder: folder.path().to_owned(),
            live_orders: 5_000,
            rate: 1_000,
            rounds: 1,
            seed: 3,
            core: None,
            helper_core: None,
            json: false,
        };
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
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
