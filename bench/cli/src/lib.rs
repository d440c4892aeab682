//! The subcommands of `lockstep bench`, and the benches that only start processes and the load generator. Those that
//! only developers need are in `bench/dev`.
//!
//! **Invariant:** nothing here runs once per message, because this crate is optimised for size (decision 0106). Such
//! loops belong in `bench/load`.

pub mod args;
mod failover;
pub mod html;
pub mod order;
mod replicated;

use anyhow::Result;
use args::OrderArgs;
use clap::{Args, Subcommand};
use lockstep_bench::runner::{Output, OutputArgs, Verdict, execute};
use lockstep_bench::{bypass, jitter, journal, replay};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::process::signals;
use std::io::Write;
use std::sync::atomic::AtomicBool;

/// The arguments of `lockstep bench`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Exit codes: 0 valid run, 1 error or invalid run.\ndocs/reference/bench.md lists further benches for developers."
)]
pub struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum BenchCommand {
    /// Measure order latency through three nodes, and compare it with a baseline that only replicates
    Replicated(replicated::ReplicatedArgs),
    /// Measure the latency and throughput of a running venue under OUCH load
    Order(Box<OrderArgs>),
    /// Measure how much time the host steals from a spinning thread
    Jitter(jitter::JitterArgs),
    /// Compare the journal writer with raw writes of the same size and queue depth
    Journal(journal::JournalArgs),
    /// Compare kernel bypass with the kernel's network stack
    Bypass(bypass::BypassArgs),
    /// Measure the failover time that clients see when the leader dies, hangs or transfers leadership
    Failover(failover::FailoverArgs),
    /// Measure how fast a node recovers from its journal
    Replay(replay::ReplayArgs),
}

/// Runs a bench and prints its report. The error has the exit code.
pub fn run(args: &BenchArgs) -> Result<(), Fatal> {
    execute(|stdout| run_to(args, stdout).map(ignore_targets))
}

/// The targets are the project's goals for its own hosts, so they must not decide a user's exit code.
fn ignore_targets(verdict: Verdict) -> Verdict {
    match verdict {
        Verdict::Ok | Verdict::TargetMissed => Verdict::Ok,
        Verdict::Invalid => Verdict::Invalid,
    }
}

fn run_to(args: &BenchArgs, stdout: &mut dyn Write) -> Result<Verdict> {
    let out = &mut Output { args: &args.output, stdout };
    match &args.command {
        BenchCommand::Order(args) => order::order(&order::options(args)?, &args.load, out),
        BenchCommand::Replicated(args) => out.report("replicated", &replicated::run(args)?),
        BenchCommand::Jitter(args) => out.report("jitter", &jitter::run(args)?),
        BenchCommand::Journal(args) => out.report("journal", &journal::run(args)?),
        BenchCommand::Failover(args) => out.report("failover", &failover::run(args)?),
        BenchCommand::Replay(args) => {
            // Ctrl-C now removes the journal.
            signals::install()?;
            signals::stop_on_hangup()?;
            out.report("replay", &replay::run(args)?)
        }

        // The echo side runs until Ctrl-C ends the process. The kernel then detaches the XDP program.
        BenchCommand::Bypass(args) => match bypass::run(args, out.stdout, &AtomicBool::new(false))? {
            Some(report) => out.report("bypass", &report),
            None => Ok(Verdict::Ok),
        },
    }
}

#[cfg(test)]
mod tests;
