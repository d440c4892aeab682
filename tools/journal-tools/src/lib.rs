//! The commands that read a whole log: `lockstep journal`, `snapshot`, `snapshotter` and `shadow`, and parts of
//! `feature` and `cluster`. They are apart from the binary's crate so that they compile beside other crates.
//!
//! Every command of `journal` works on the directory of a running node and, as far as possible, on a damaged one. Only
//! `repair`, `archive --trim` and `restore` lock or modify it. `buffers` takes no journal.

#![cfg_attr(not(test), warn(clippy::print_stdout))]
#![expect(missing_debug_implementations, reason = "the public types are arguments, which only the binary uses")]

mod arguments;
pub mod commands;
mod filter;
mod origin;
pub mod print;
mod read;
mod replay;
mod scales;

pub use commands::rehearse::{InvalidSetting, RehearseArguments, parse_setting};
pub use read::journal_dir::ArchiveArguments;
use read::journal_dir::OpenedJournal;
use replay::extent::Extent;

use clap::Subcommand;
use lockstep_core::StateMachine;
use lockstep_record::event::NullSink;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use print::output::Failure;
use std::io::Write;
use std::path::Path;

#[derive(Subcommand)]
pub enum JournalCommand {
    /// Show a journal's identity, hard state, segments, log buffer and records
    Inspect(commands::inspect::InspectArguments),
    /// Verify all checksums and format invariants; exit code 1 if anything is corrupt
    Verify(commands::verify::VerifyArguments),
    /// Apply the log to a new state machine and print the resulting state
    Replay(commands::replay::ReplayArguments),
    /// Find the first difference between two journals; exit code 1 if there is one
    Diff(commands::diff::DiffArguments),
    /// Export tables as CSV or Parquet, or trading days as ITCH 5.0
    Export(commands::export::ExportArguments),
    /// List the log buffers in this host's shared memory, and whether their journals still need them
    Buffers(commands::log_buffers::BuffersArguments),
    /// Truncate a log that recovery rejects, keeping a copy of the removed part
    Repair(commands::repair::RepairArguments),
    /// Copy closed segments and snapshots to a compressed archive, and optionally trim the journal
    Archive(commands::archive::ArchiveArguments),
    /// Restore missing or named files from an archive
    Restore(commands::archive::RestoreArguments),
    /// Show an order's life cycle: every command and event, across replacements
    Trace(commands::trace::TraceArguments),
}

/// Prints every change of a feature in a journal.
pub fn feature_history(directory: &Path, archive: &ArchiveArguments, is_json: bool) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    match commands::features::run(directory, archive, is_json, &mut out) {
        Ok(()) => Ok(()),
        Err(failure) => failure.into_fatal(),
    }
}

/// Prints what a change of a feature would have done to the orders in a journal.
pub fn feature_rehearse(directory: &Path, arguments: &RehearseArguments, is_json: bool) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    commands::rehearse::run(directory, arguments, is_json, &mut out).or_else(Failure::into_fatal)
}

/// Prints what an old site acknowledged and the cluster lost in a forced promotion.
pub fn cluster_loss(arguments: &commands::loss::LossArguments, is_json: bool) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let result = commands::loss::run(arguments, is_json, &mut out);
    let flushed = out.flush().map_err(Failure::from);
    match result.and(flushed) {
        Ok(()) => Ok(()),
        Err(failure) => failure.into_fatal(),
    }
}

/// The state at the end of a log.
pub fn last_state(directory: &Path) -> Result<StateMachine, Fatal> {
    final_state(directory, |_| Extent::default())
}

/// The state that a node with this much memory for it would recover: from the newest snapshot, and the log after it.
/// If the capacities need more, the error has [`ExitCode::BoundsExceedNode`].
pub fn state_at_start(directory: &Path, state_bytes_max: u64) -> Result<StateMachine, Fatal> {
    final_state(directory, |opened| Extent {
        from_snapshot: opened.newest_snapshot().map(|snapshot| snapshot.tail.index),
        state_bytes_max: Some(state_bytes_max),
        ..Extent::default()
    })
}

fn final_state(directory: &Path, extent: impl Fn(&OpenedJournal) -> Extent) -> Result<StateMachine, Fatal> {
    let last = || -> Result<StateMachine, Failure> {
        let opened = read::journal_dir::open(directory, None)?;
        let extent = extent(&opened);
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
        JournalCommand::Inspect(arguments) => commands::inspect::run(arguments, &mut out),
        JournalCommand::Verify(arguments) => commands::verify::run(arguments, &mut out),
        JournalCommand::Replay(arguments) => commands::replay::run(arguments, &mut out),
        JournalCommand::Diff(arguments) => commands::diff::run(arguments, &mut out),
        JournalCommand::Export(arguments) => commands::export::run(arguments, &mut out),
        JournalCommand::Buffers(arguments) => commands::log_buffers::run(arguments, &mut out),
        JournalCommand::Repair(arguments) => commands::repair::run(arguments, &mut out),
        JournalCommand::Archive(arguments) => commands::archive::archive(arguments, &mut out),
        JournalCommand::Restore(arguments) => commands::archive::restore(arguments, &mut out),
        JournalCommand::Trace(arguments) => commands::trace::run(arguments, &mut out),
    };
    // Flush partial results before the error is printed.
    let flushed = out.flush().map_err(Failure::from);
    match result.and(flushed) {
        Ok(()) => Ok(()),
        Err(failure) => failure.into_fatal(),
    }
}
