//! The benches that only developers need. They use the runner of `lockstep bench`, but are not in the shipped binary.
//!
//! This is a library so that the process tests, which have a `lockstep` binary, can run them.

mod binary;
mod book;
mod catch_up;
mod codec;
mod cost;
mod engine;
mod feed;
mod fix;
pub mod itch;
pub mod local;
pub mod market;
mod neighbours;
mod order;
mod path;
mod pauses;
mod recovery;
mod replay_market;
mod ticks;
pub mod trial_client;
mod wire;
mod workload;

pub use cost::count_allocations_with;

use anyhow::Result;
use clap::{Parser, Subcommand};
use lockstep_bench::runner::{Output, OutputArgs, Verdict};
use recovery::{restore, start};
use std::io::Write;

/// Benches for developers of Lockstep
#[derive(Debug, Parser)]
#[command(
    after_help = "Exit codes: 0 ok, 1 error or invalid run, 3 target missed.\ndocs/reference/bench.md describes the methods."
)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measure the order book in isolation
    Book(book::BookArgs),
    /// Measure how fast a standby catches up, and what that costs the leader and its clients
    CatchUp(catch_up::CatchUpArgs),
    /// Measure the encoding and decoding of one message
    Codec(codec::CodecArgs),
    /// Measure an echo server under the load of `order`, as a baseline
    Echo(Box<order::EchoArgs>),
    /// Measure the state machine, from records to OUCH messages
    Engine(engine::EngineArgs),
    /// Check the market data feed against its design targets
    Feed(feed::FeedArgs),
    /// Measure the FIX translator's processor time per order, and its latency against a byte relay
    Fix(fix::FixArgs),
    /// Measure what each kind of bad neighbour costs a quiet client and a subscriber
    Neighbours(neighbours::NeighboursArgs),
    /// Measure a running venue as `lockstep bench order` does, against an echo server or with its counters
    Order(Box<order::OrderArgs>),
    /// Pass requests through a simulated cluster of the continuous preset, for the instruction ratchet
    Path(path::PathArgs),
    /// Measure how long each record, admin command and timer stops matching in a large venue
    Pauses(pauses::PausesArgs),
    /// Replay LOBSTER or ITCH files through a venue and check every response
    ReplayMarket(replay_market::ReplayMarketArgs),
    /// Measure the time to restore a venue from its backup (RTO)
    Restore(restore::RestoreArgs),
    /// Compare the start-up time from a snapshot of the previous release and of this one
    Start(start::StartArgs),
    /// Measure how long a tuned node or gateway holds one order, from wire to wire; needs root
    Wire(wire::WireArgs),
}

/// Runs a bench and writes its report.
pub fn run(arguments: &Arguments, stdout: &mut dyn Write) -> Result<Verdict> {
    let out = &mut Output { args: &arguments.output, stdout };
    match &arguments.command {
        Command::Book(args) => out.report("book", &book::run(args)?),
        Command::CatchUp(args) => out.report("catch-up", &catch_up::run(args)?),
        Command::Codec(args) => out.report("codec", &codec::run(args)?),
        Command::Echo(args) => order::echo(args, out),
        Command::Engine(args) => out.report("engine", &engine::run(args)?),
        Command::Feed(args) => feed::run(args, out),
        Command::Fix(args) => out.report("fix", &fix::run(args)?),
        Command::Neighbours(args) => out.report("neighbours", &neighbours::run(args)?),
        Command::Order(args) => order::order(args, out),
        Command::Path(args) => out.report("path", &path::run(args)?),
        Command::Pauses(args) => out.report("pauses", &pauses::run(args)?),
        Command::ReplayMarket(args) => replay_market::run(args, out),
        Command::Restore(args) => out.report("restore", &restore::run(args)?),
        Command::Start(args) => out.report("start", &start::run(args)?),
        Command::Wire(args) => out.report("wire", &wire::run(args)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_bench_is_valid_and_documented() {
        Arguments::command().debug_assert();
        let document = include_str!("../../../docs/reference/bench.md");
        for bench in Arguments::command().get_subcommands() {
            let row = format!("\n| `{}` |", bench.get_name());
            assert!(document.contains(&row), "docs/reference/bench.md is missing {row}");
        }
    }
}
