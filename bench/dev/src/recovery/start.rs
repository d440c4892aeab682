//! `lockstep-dev bench start`: compares the start-up time from a snapshot of the previous release with that from
//! a snapshot of this release.
//!
//! A log with many live orders is generated and copied. The previous release's binary takes a
//! snapshot of one copy, and this release's of the other. That binary then serves both directories,
//! interleaved. The time runs from the start of the process until it listens for clients.

use crate::binary::BinaryArgs;
use anyhow::{Result, bail, ensure};
use clap::Args;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::median;
use lockstep_bench::preset::{self, Service, wait_for};
use lockstep_bench::runner::options::DirArgs;
use lockstep_bench::runner::table::{cells, list, report_table};
use lockstep_bench::runner::{Report, Target, file_error, progress};
use lockstep_runtime::counters::CounterId;
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// Target for the start-up time from the previous release's snapshot, as a multiple of this
/// release's.
const RATIO_MAX: f64 = 1.2;
/// Records in the log for each live order: the number of orders only approaches its target.
const RECORDS_PER_ORDER: u64 = 4;
/// The definitions, deposits and logins before the first order.
const SEED_RECORDS_MAX: u64 = 200;

#[derive(Clone, Debug, Args)]
pub struct StartArgs {
    /// The binary of the previous release; without it, this release's writes both snapshots, which
    /// shows only the host's noise
    #[arg(long, value_name = "BINARY")]
    previous: Option<PathBuf>,
    /// Approximate number of live orders
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    live_orders: u32,
    /// Number of starts from each snapshot
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    #[command(flatten)]
    binary: BinaryArgs,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Debug, Serialize)]
pub struct StartReport {
    setting: Setting,
    live_orders: u64,
    /// The binary that wrote the previous release's snapshot.
    previous: String,
    /// Each start, in ms.
    from_previous_ms: Vec<u64>,
    from_same_ms: Vec<u64>,
    /// Ratio of the medians.
    ratio: f64,
}

pub fn run(arguments: &StartArgs) -> Result<StartReport> {
    arguments.dir.with(|dir| measure(arguments, dir))
}

fn measure(arguments: &StartArgs, path: &Path) -> Result<StartReport> {
    let binary = arguments.binary.path()?;
    let previous = std::path::absolute(arguments.previous.as_ref().unwrap_or(&binary))?;
    let mut of_previous = super::venue(&previous, &path.join("previous"))?;
    let mut same = super::venue(&binary, &path.join("same"))?;
    let mut changes = same.changes();
    let mut nodes = [&mut of_previous.nodes[0], &mut same.nodes[0]];
    // The log has the features of the previous release's preset, because that release knows no newer ones.
    let records = u64::from(arguments.live_orders) * RECORDS_PER_ORDER + SEED_RECORDS_MAX;
    changes.extend(super::generate(nodes[0], records, arguments.live_orders)?);
    copy(&nodes[0].journal(), &nodes[1].journal())?;
    for node in &mut nodes {
        // A snapshot can be used only with the clients' streams and the feed's store, and the first start writes them.
        serve_once(node)?;
        preset::run(Command::new(&node.binary).args(["snapshot", "take", "--in-process"]).arg(node.data()))?;
        node.binary.clone_from(&binary);
    }
    let mut starts = [Vec::new(), Vec::new()];
    let mut live_orders = [0, 0];
    for round in progress::track("rounds", 0..usize::from(arguments.rounds)) {
        for offset in 0..2 {
            let at = (round + offset) % 2;
            let (ms, orders) = start(nodes[at])?;
            starts[at].push(ms);
            live_orders[at] = orders;
        }
    }
    let [previous_orders, same_orders] = live_orders;
    ensure!(
        previous_orders == same_orders,
        "the two snapshots differ: {previous_orders} and {same_orders} live orders"
    );
    ensure!(same_orders >= u64::from(arguments.live_orders / 2), "the snapshots have only {same_orders} live orders");
    let [from_previous_ms, from_same_ms] = starts;
    let [slow, quick] = [&from_previous_ms, &from_same_ms].map(|ms| median(ms.clone()));
    let ratio = slow as f64 / quick.max(1) as f64;
    Ok(StartReport {
        setting: Setting::new("auto", "local", "parked threads").with_changes(changes),
        live_orders: same_orders,
        previous: match &arguments.previous {
            Some(binary) => binary.display().to_string(),
            None => "this release".to_owned(),
        },
        from_previous_ms,
        from_same_ms,
        ratio,
    })
}

/// Copies the files of a directory.
fn copy(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to).map_err(file_error(to))?;
    for entry in std::fs::read_dir(from).map_err(file_error(from))? {
        let entry = entry.map_err(file_error(from))?;
        if entry.path().is_file() {
            std::fs::copy(entry.path(), to.join(entry.file_name())).map_err(file_error(&entry.path()))?;
        }
    }
    Ok(())
}

/// Starts and stops a venue. Returns the start-up time in ms, the number of live orders, and the
/// process's output.
fn serve_once(node: &mut Service) -> Result<(u64, u64, Vec<String>)> {
    let begun = Instant::now();
    super::start(node)?;
    let ms = begun.elapsed().as_millis() as u64;
    let orders = node.counter(CounterId::OpenOrders);
    wait_for("the feed", || (node.counter(CounterId::FeedLive) == 1).then_some(()))?;
    Ok((ms, orders, node.stop()?.expect("the node runs").lines))
}

/// Starts from the snapshot. Returns the start-up time in ms and the number of live orders.
fn start(node: &mut Service) -> Result<(u64, u64)> {
    let (ms, orders, output) = serve_once(node)?;
    let mut lines = output.iter();
    if !lines.any(|line| line.contains("from the snapshot after batch")) {
        bail!(
            "the start in {} did not use its snapshot; its output:\n{}",
            node.directory().display(),
            output.join("\n")
        );
    }
    Ok((ms, orders))
}

impl Report for StartReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        vec![Target::at_most("start time, previous / this release", self.ratio, RATIO_MAX)]
    }
}

impl fmt::Display for StartReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} live orders; the previous release is {}", self.live_orders, self.previous)?;
        let mut table = report_table(["snapshot written by", "median ms", "rounds"]);
        for (name, ms) in [("the previous release", &self.from_previous_ms), ("this release", &self.from_same_ms)] {
            table.row(cells![name, median(ms.iter().copied()), list(ms)]);
        }
        table.fmt(f)
    }
}
