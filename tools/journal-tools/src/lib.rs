//! The commands that read a whole log: `lockstep journal`, `snapshot`, `snapshotter` and `shadow`, and parts of
//! `feature` and `cluster`. They are apart from the binary's crate so that they compile beside other crates.
//!
//! Every command of `journal` works on the directory of a running node and, as far as possible, on a damaged one. Only
//! `repair`, `archive --trim` and `restore` lock or modify it. `buffers` takes no journal.

#![cfg_attr(not(test), warn(clippy::print_stdout))]
#![expect(missing_debug_implementations, reason = "the public types are arguments, which only the binary uses")]

mod archive;
mod arguments;
mod cursor;
mod diff;
mod event_fields;
mod export;
mod extent;
mod features;
pub mod fields;
mod filter;
mod finding;
mod inspect;
mod integrity;
mod journal_dir;
mod log_buffers;
pub mod loss;
mod origin;
mod output;
mod progress;
mod read_ahead;
pub mod readable;
mod record_line;
mod rehearse;
mod repair;
mod replay;
mod replay_command;
mod replay_report;
mod scales;
mod segment_table;
pub mod shadow;
pub mod snapshots;
pub mod snapshotter;
mod start;
mod stream_hash;

mod log_end;
mod trace;
mod verify;
mod walk;

pub use journal_dir::ArchiveArguments;
pub use rehearse::{RehearseArguments, parse_setting};

use clap::Subcommand;
use lockstep_core::StateMachine;
use lockstep_record::event::NullSink;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use output::Failure;
use std::io::Write;
use std::path::Path;

#[derive(Subcommand)]
pub enum JournalCommand {
    /// Show a journal's identity, hard state, segments, log buffer and records
    Inspect(inspect::InspectArguments),
    /// Verify all checksums and format invariants; exit code 1 if anything is corrupt
    Verify(verify::VerifyArguments),
    /// Apply the log to a new state machine and print the resulting state
    Replay(replay_command::ReplayArguments),
    /// Find the first difference between two journals; exit code 1 if there is one
    Diff(diff::DiffArguments),
    /// Export tables as CSV or Parquet, or trading days as ITCH 5.0
    Export(export::ExportArguments),
    /// List the log buffers in this host's shared memory, and whether their journals still need them
    Buffers(log_buffers::BuffersArguments),
    /// Truncate a log that recovery rejects, keeping a copy of the removed part
    Repair(repair::RepairArguments),
    /// Copy closed segments and snapshots to a compressed archive, and optionally trim the journal
    Archive(archive::ArchiveArguments),
    /// Restore missing or named files from an archive
    Restore(archive::RestoreArguments),
    /// Show an order's life cycle: every command and event, across replacements
    Trace(trace::TraceArguments),
}

/// Prints every change of a feature in a journal.
pub fn feature_history(directory: &Path, archive: &ArchiveArguments, is_json: bool) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    match features::run(directory, archive, is_json, &mut out) {
        Ok(()) => Ok(()),
        Err(failure) => failure.into_fatal(),
    }
}

/// Prints what a change of a feature would have done to the orders in a journal.
pub fn feature_rehearse(directory: &Path, arguments: &RehearseArguments, is_json: bool) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    rehearse::run(directory, arguments, is_json, &mut out).or_else(Failure::into_fatal)
}

/// Prints what an old site acknowledged and the cluster lost in a forced promotion.
pub fn cluster_loss(arguments: &loss::LossArguments, is_json: bool) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let result = loss::run(arguments, is_json, &mut out);
    let flushed = out.flush().map_err(Failure::from);
    match result.and(flushed) {
        Ok(()) => Ok(()),
        Err(failure) => failure.into_fatal(),
    }
}

/// The state at the end of a log.
pub fn last_state(directory: &Path) -> Result<StateMachine, Fatal> {
    let last = || -> Result<StateMachine, Failure> {
        let opened = journal_dir::open(directory, None)?;
        let extent = extent::Extent::default();
        let (replayed, _) = replay::replay(&opened, &extent, NullSink)?;
        replayed.result(&extent)?;
        replayed.warn_of_torn_tail();
        Ok(replayed.machine)
    };
    last().map_err(|failure| match failure {
        Failure::Fatal(fatal) => fatal,
        Failure::Output(error) => Fatal::new(ExitCode::Io, error.to_string()),
    })
}

/// Runs a command. `main` prints any error.
pub fn run(command: &JournalCommand) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let result = match command {
        JournalCommand::Inspect(arguments) => inspect::run(arguments, &mut out),
        JournalCommand::Verify(arguments) => verify::run(arguments, &mut out),
        JournalCommand::Replay(arguments) => replay_command::run(arguments, &mut out),
        JournalCommand::Diff(arguments) => diff::run(arguments, &mut out),
        JournalCommand::Export(arguments) => export::run(arguments, &mut out),
        JournalCommand::Buffers(arguments) => log_buffers::run(arguments, &mut out),
        JournalCommand::Repair(arguments) => repair::run(arguments, &mut out),
        JournalCommand::Archive(arguments) => archive::archive(arguments, &mut out),
        JournalCommand::Restore(arguments) => archive::restore(arguments, &mut out),
        JournalCommand::Trace(arguments) => trace::run(arguments, &mut out),
    };
    // Flush partial results before the error is printed.
    let flushed = out.flush().map_err(Failure::from);
    match result.and(flushed) {
        Ok(()) => Ok(()),
        Err(failure) => failure.into_fatal(),
    }
}
