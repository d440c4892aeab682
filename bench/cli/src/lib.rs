//! The subcommands of `lockstep bench`, and the benches that only start processes and the load generator. Those that
//! only developers need are in `bench/dev`.
//!
//! **Invariant:** nothing here runs once per message, because this crate is optimised for size (decision 0106). Such
//! loops belong in `bench/suite`.

mod args;
mod catch_up;
mod failover;
mod html;
mod order;
mod replicated;
mod restore;

use anyhow::Result;
use args::{EchoArgs, OrderArgs};
use clap::{Args, Subcommand};
use lockstep_bench::runner::{Output, OutputArgs, Verdict, execute};
use lockstep_bench::{bypass, jitter, journal, replay};
use lockstep_runtime::fatal::Fatal;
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
    /// Measure order to acknowledgement through three nodes, against a baseline without logic
    Replicated(replicated::ReplicatedArgs),
    /// Measure the latency and throughput of a running venue under OUCH load
    Order(Box<OrderArgs>),
    /// Measure an echo server under the same load, as a baseline
    Echo(Box<EchoArgs>),
    /// Measure how much time the host steals from a spinning thread
    Jitter(jitter::JitterArgs),
    /// Compare the journal writer with raw writes of the same size and queue depth
    Journal(journal::JournalArgs),
    /// Compare kernel bypass with the kernel's network stack
    Bypass(bypass::BypassArgs),
    /// Measure the failover time that clients see when the leader dies, hangs or transfers leadership
    Failover(failover::FailoverArgs),
    /// Measure how fast a standby catches up, and what that costs the leader and its clients
    CatchUp(catch_up::CatchUpArgs),
    /// Measure the time to restore a venue from its backup (RTO)
    Restore(restore::RestoreArgs),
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
        BenchCommand::Order(args) => order::order(args, out),
        BenchCommand::Echo(args) => order::echo(args, out),
        BenchCommand::Replicated(args) => out.report("replicated", &replicated::run(args)?),
        BenchCommand::Jitter(args) => out.report("jitter", &jitter::run(args)?),
        BenchCommand::Journal(args) => out.report("journal", &journal::run(args)?),
        BenchCommand::Failover(args) => out.report("failover", &failover::run(args)?),
        BenchCommand::CatchUp(args) => out.report("catch-up", &catch_up::run(args)?),
        BenchCommand::Restore(args) => out.report("restore", &restore::run(args)?),
        BenchCommand::Replay(args) => out.report("replay", &replay::run(args)?),

        // The echo side runs until Ctrl-C ends the process. The kernel then detaches the XDP program.
        BenchCommand::Bypass(args) => match bypass::run(args, out.stdout, &AtomicBool::new(false))? {
            Some(report) => out.report("bypass", &report),
            None => Ok(Verdict::Ok),
        },
    }
}

#[cfg(test)]
mod tests;
