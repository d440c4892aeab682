//! `lockstep-dev`: the simulator and the benches that only developers need. No package contains it.

use clap::Parser;
use lockstep_bench::runner;
use lockstep_runtime::allocation::{self, CountingAllocator};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_sim::cli::{Failure, SimArguments};
use std::io::ErrorKind;

/// Some benches run nodes in this process, whose tables must be in huge pages like those of a real node.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Tools for developers of Lockstep
#[derive(Parser)]
#[command(name = "lockstep-dev", version = env!("LOCKSTEP_VERSION"))]
enum Command {
    /// Run the deterministic simulator: whole nodes, seeded fault injection and invariant checks
    Sim(SimArguments),
    /// Measure one part of the venue
    Bench(lockstep_dev::Arguments),
    /// Trade with the Rust client as standard input says, for the trial of the clients
    #[command(hide = true)]
    TrialClient(lockstep_dev::trial_client::Arguments),
}

fn main() -> std::process::ExitCode {
    let result = match Command::parse() {
        Command::Sim(arguments) => sim(&arguments),
        Command::Bench(arguments) => bench(&arguments),
        Command::TrialClient(arguments) => lockstep_dev::trial_client::run(&arguments)
            .map_err(|error| Fatal::new(ExitCode::CheckFailed, format!("trial-client: {error}"))),
    };
    match result {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(fatal) => {
            eprintln!("lockstep-dev: {fatal}");
            std::process::ExitCode::from(fatal.code as u8)
        }
    }
}

fn sim(arguments: &SimArguments) -> Result<(), Fatal> {
    let failed = |message: String| Fatal::new(ExitCode::CheckFailed, message);
    let this = std::env::current_exe().map_err(|e| failed(format!("cannot locate this binary: {e}")))?;
    let command_line = [this.to_string_lossy().into_owned(), "sim".to_owned()];
    match lockstep_sim::cli::run(arguments, &command_line, &mut std::io::stdout()) {
        Ok(()) => Ok(()),
        // The reader closed the pipe, as `head` does.
        Err(Failure::Io(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        Err(failure) => Err(failed(format!("sim: {failure}"))),
    }
}

fn bench(arguments: &lockstep_dev::Arguments) -> Result<(), Fatal> {
    lockstep_bench::this_build!().register();
    lockstep_dev::count_allocations_with(allocation::count);
    runner::execute(|stdout| lockstep_dev::run(arguments, stdout))
}
