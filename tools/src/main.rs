//! The one binary: `serve`, `format`, `demo`, `journal …`, `bench …`, `admin …`, `doctor`, `counters`.
//!
//! Every command ends with a code of `ExitCode`. A fatal error is printed once, here.

#![cfg_attr(not(test), warn(clippy::print_stdout))]

mod admin;
mod allocation;
mod demo;
mod doctor;
mod init;
mod journal;
mod output;
mod serve;
mod snapshotter;
mod table;

use clap::{Parser, Subcommand};
use lockstep_bench::cli::BenchError;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::io::ErrorKind;

#[derive(Parser)]
#[command(
    name = "lockstep",
    version = lockstep_bench::measure::setting::VERSION,
    about = "A low-latency exchange engine",
    max_term_width = 100
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write a first configuration, with two members, new passwords and two instruments
    Init(init::InitArguments),
    /// Run a venue from a configuration file; SIGTERM stops it cleanly
    Serve(serve::ServeArguments),
    /// Create the journal folder that a configuration names; do this once
    Format(serve::FormatArguments),
    /// Measure: load generator, order book, journal, market replay
    #[command(subcommand)]
    Bench(Box<lockstep_bench::cli::BenchCommand>),
    /// Show everything: trade, kill the venue under load, restart it, prove that nothing was lost
    Demo(demo::DemoArguments),
    /// Inspect, verify, replay, export and repair a journal
    #[command(subcommand)]
    Journal(journal::JournalCommand),
    /// List, verify, show and take snapshots of a journal
    #[command(subcommand)]
    Snapshot(journal::snapshots::SnapshotCommand),
    /// Control a running node over its admin socket; hash passwords
    Admin(Box<admin::AdminArguments>),
    /// Show a group of nodes, and hand its leadership over
    Cluster(admin::ClusterArguments),
    /// Change how a running venue matches, and go back
    Feature(admin::FeatureArguments),
    /// Check whether this host is fit for low latency, and name the command that corrects each problem
    Doctor(doctor::DoctorArguments),
    /// Print the counters of a node, running or not
    Counters(admin::CountersArguments),
    /// Run whole nodes with random faults that follow from a seed, and check every rule
    Sim(lockstep_sim::cli::SimArguments),
    /// Follow a journal in a separate process, and take snapshots
    Snapshotter(snapshotter::SnapshotterArguments),
}

fn main() -> std::process::ExitCode {
    let arguments = Arguments::parse();
    let result = match arguments.command {
        Command::Init(a) => init::run(&a),
        Command::Serve(a) => serve::serve(&a),
        Command::Format(a) => serve::format(&a),
        Command::Bench(c) => bench(&c),
        Command::Demo(a) => demo::run(&a),
        Command::Journal(c) => journal::run(&c),
        Command::Snapshot(c) => journal::snapshots::run(&c),
        Command::Admin(c) => admin::run(&c),
        Command::Cluster(a) => admin::cluster(&a),
        Command::Feature(a) => admin::feature(&a),
        Command::Doctor(a) => doctor::run(&a),
        Command::Counters(a) => admin::counters(&a),
        Command::Sim(a) => sim(&a),
        Command::Snapshotter(a) => snapshotter::run(&a),
    };
    match result {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(fatal) => {
            lockstep_runtime::event_log::last_words(&format!("lockstep: {fatal}"));
            std::process::ExitCode::from(fatal.code as u8)
        }
    }
}

fn sim(arguments: &lockstep_sim::cli::SimArguments) -> Result<(), Fatal> {
    use lockstep_sim::cli::Failure;
    let failed = |what: String| Fatal::new(ExitCode::CheckFailed, what);
    let this = std::env::current_exe().map_err(|e| failed(format!("this program's path: {e}")))?;
    let program = [this.to_string_lossy().into_owned(), "sim".to_owned()];
    match lockstep_sim::cli::run(arguments, &program, &mut std::io::stdout()) {
        Ok(()) => Ok(()),
        // The reader of the pipe has seen enough.
        Err(Failure::Io(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        Err(failure) => Err(failed(format!("sim: {failure}"))),
    }
}

fn bench(command: &lockstep_bench::cli::BenchCommand) -> Result<(), Fatal> {
    lockstep_bench::measure::cost::count_allocations_with(allocation::count);
    let failed = |what: String| Fatal::new(ExitCode::CheckFailed, what);
    match lockstep_bench::cli::run(command) {
        Ok(verdict) => output::exit_with(verdict),
        // The reader of the pipe has seen enough.
        Err(BenchError::Write { source, .. }) if source.kind() == ErrorKind::BrokenPipe => Ok(()),
        Err(error) => Err(failed(format!("bench: {error}"))),
    }
}
