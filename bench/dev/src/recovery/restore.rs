//! `lockstep-dev bench restore`: measures the time until a venue trades again when only its backup is left (RTO).
//!
//! A log is generated, and a venue backs it up with `archive.continuous`. The data directory is
//! then deleted, and the steps in docs/how-to/backup.md are timed: restore, verify, start.

use crate::binary::BinaryArgs;
use anyhow::{Result, bail};
use clap::Args;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::preset::{self, Service};
use lockstep_bench::runner::options::DirArgs;
use lockstep_bench::runner::{Report, file_error, progress};
use lockstep_runtime::counters::CounterId;
use serde::Serialize;
use std::fmt;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// Records in the log
    #[arg(long, value_name = "N", default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1_000..=1_000_000_000))]
    records: u64,
    /// Approximate number of live orders
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    live_orders: u32,
    #[command(flatten)]
    binary: BinaryArgs,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Debug, Serialize)]
pub struct RestoreReport {
    setting: Setting,
    records: u64,
    /// Size of the backup.
    bytes: u64,
    restore_ms: u64,
    verify_ms: u64,
    start_ms: u64,
    /// Over all three steps.
    records_per_s: u64,
}

pub fn run(arguments: &RestoreArgs) -> Result<RestoreReport> {
    arguments.dir.with(|dir| measure(arguments, dir))
}

fn measure(arguments: &RestoreArgs, path: &Path) -> Result<RestoreReport> {
    let binary = arguments.binary.path()?;
    let mut venue = super::venue(&binary, path)?;
    venue.set("archive.continuous", "true")?;
    let node = &mut venue.nodes[0];
    let data = node.data();
    let copy = path.join("archive");
    progress::status("writing the journal and its backup".to_owned());
    let log_changes = super::generate(node, arguments.records, arguments.live_orders)?;
    let applied = copy_all(node)?;
    fs::remove_dir_all(&data).map_err(file_error(&data))?;

    progress::status("restoring".to_owned());
    let timed = |command: &mut Command| {
        let begun = Instant::now();
        preset::run(command).map(|_| begun.elapsed())
    };
    let restore =
        timed(Command::new(&binary).args(["journal", "restore", "--rebuild"]).arg(&data).arg("--archive").arg(&copy))?;
    let verify = timed(Command::new(&binary).args(["journal", "verify"]).arg(&data))?;
    let begun = Instant::now();
    super::start(node)?;
    let start = begun.elapsed();
    let restored = node.counter(CounterId::AppliedSequence);
    if restored < applied {
        bail!("the restored venue ends at record {restored}, but its backup had {applied}");
    }
    let bytes = size_of_directory(&copy);
    let all = restore + verify + start;
    Ok(RestoreReport {
        setting: Setting::new("auto", "local", "parked threads")
            .with_changes(venue.changes().into_iter().chain(log_changes)),
        records: applied,
        bytes,
        restore_ms: restore.as_millis() as u64,
        verify_ms: verify.as_millis() as u64,
        start_ms: start.as_millis() as u64,
        records_per_s: (applied as f64 / all.as_secs_f64()) as u64,
    })
}

/// Runs the node until its backup has caught up. Returns its last record.
fn copy_all(node: &mut Service) -> Result<u64> {
    super::start(node)?;
    let applied = node.counter(CounterId::AppliedSequence);
    while node.counter(CounterId::BackupSequence) < applied
        && node.process.as_mut().expect("it has started").is_running()?
    {
        std::thread::sleep(PAUSE);
    }
    node.stop()?;
    Ok(applied)
}

fn size_of_directory(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| {
        if entry.path().is_dir() {
            size_of_directory(&entry.path())
        } else {
            entry.metadata().map_or(0, |file| file.len())
        }
    };
    entries.map(size).sum()
}

impl Report for RestoreReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }
}

impl fmt::Display for RestoreReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} records from a backup of {} MB: restore {} ms, verify {} ms, start {} ms; {} records/s overall",
            self.records,
            self.bytes / 1_000_000,
            self.restore_ms,
            self.verify_ms,
            self.start_ms,
            self.records_per_s
        )
    }
}
