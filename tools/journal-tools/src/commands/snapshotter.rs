//! `lockstep snapshotter`: a process that follows the journal of a node and takes snapshots.

use crate::arguments::JournalArguments;
use clap::Args;
use lockstep_journal::directory::META_NAME;
use lockstep_journal::storage::DirectStorage;
use lockstep_pipeline::journal::storage_fatal;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::parse_duration;
use lockstep_runtime::process::signals;
use lockstep_storage::snapshot::{FollowOptions, follow};
use std::io::Write;
use std::time::Duration;

#[derive(Args)]
pub struct SnapshotterArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Take a snapshot after this many records; 0 disables this trigger
    #[arg(long, value_name = "N", default_value_t = 0)]
    every_records: u64,
    /// Take a snapshot at this interval if the log has grown; 0s disables this trigger
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    every: u64,
}

/// Runs until SIGTERM or SIGINT.
pub fn run(arguments: &SnapshotterArguments) -> Result<(), Fatal> {
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    let directory = arguments.journal.directory.path()?;
    let nested = directory.join("journal");
    let dir = if nested.join(META_NAME).is_file() { &nested } else { &directory };
    let storage = DirectStorage::open(dir).map_err(|e| storage_fatal(&e))?;
    let options = FollowOptions {
        every_records: arguments.every_records,
        every: Duration::from_nanos(arguments.every),
        log_buffer: arguments.journal.log_buffer.clone(),
    };
    let mut report = |line: &str| {
        // A broken pipe must not stop the process.
        let _ = writeln!(std::io::stdout().lock(), "{line}");
    };
    follow(&storage, &options, &mut report, &signals::stop_requested)
}
