//! `lockstep snapshotter`: a process that follows the journal of a node and takes snapshots.

use clap::Args;
use lockstep_journal::folder::META_NAME;
use lockstep_journal::storage::DirectStorage;
use lockstep_pipeline::journal::storage_fatal;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::signals;
use lockstep_storage::snapshot::{FollowOptions, follow};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
pub struct SnapshotterArguments {
    /// The data directory, or the journal folder in it
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// A snapshot after this number of records; 0 = no limit by records
    #[arg(long, default_value_t = 0)]
    every_records: u64,
    /// A snapshot after this number of seconds, if anything happened; 0 = no limit by time
    #[arg(long, default_value_t = 300)]
    every_seconds: u64,
    /// Path of the log buffer, if it is not at its default place
    #[arg(long, value_name = "FILE")]
    log_buffer: Option<PathBuf>,
}

/// Runs until SIGTERM or SIGINT.
pub fn run(arguments: &SnapshotterArguments) -> Result<(), Fatal> {
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    let nested = arguments.directory.join("journal");
    let folder = if nested.join(META_NAME).is_file() {
        &nested
    } else {
        &arguments.directory
    };
    let storage = DirectStorage::open(folder).map_err(|e| storage_fatal(&e))?;
    let options = FollowOptions {
        every_records: arguments.every_records,
        every: Duration::from_secs(arguments.every_seconds),
        log_buffer: arguments.log_buffer.clone(),
    };
    let mut report = |line: &str| {
        // If the reader of a pipe has gone, the process must not end.
        let _ = writeln!(std::io::stdout().lock(), "{line}");
    };
    follow(&storage, &options, &mut report, &signals::stop_requested)
}
