//! `lockstep-dev bench feed`: checks the market data feed against its design targets, with nodes that run as `lockstep`
//! processes.
//!
//! ```text
//! venue         the nodes, and the load on them
//! trace         pairs each request with its ITCH message
//! instructions  the order path with and without the feed, under callgrind
//! rate          the publisher against the highest order-entry rate
//! datagrams     the public datagram against the private acknowledgement
//! websocket     many subscribers of `lockstep feed`, some of them stalled    (subscribers: their sockets)
//! ```
//! Multicast stays on the loopback interface, with a time to live of 0.

mod datagrams;
mod instructions;
mod rate;
mod subscribers;
mod trace;
mod venue;
mod websocket;

use crate::binary::BinaryArgs;
use anyhow::Result;
use clap::{Args, ValueEnum, value_parser};
use lockstep_bench::runner::options::{DirArgs, duration_in, size_in};
use lockstep_bench::runner::{Output, Verdict};
use std::time::Duration;

#[derive(Clone, Debug, Args)]
pub struct FeedArgs {
    /// What to measure
    #[arg(value_enum)]
    figure: Figure,
    /// Length of each run [default: 1s; websocket: 20s]
    // `lockstep feed` keeps a closed connection for a minute, and its Close frame is read after the run.
    #[arg(long, value_name = "DURATION", value_parser = duration_in(Duration::from_millis(1)..=Duration::from_secs(50)))]
    duration: Option<Duration>,
    /// Number of interleaved repetitions; websocket has one run
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Requests per second, in an open loop [default: datagrams: 1000; websocket: 50]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=100_000))]
    rate: Option<u64>,
    /// Requests in flight per session, for each closed loop [default: instructions: 1,32; rate: 64,512,4096]
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = value_parser!(u16).range(1..=16_384))]
    in_flight: Vec<u16>,
    /// websocket: number of subscribers, of which one in a hundred is stalled, and at least one
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = value_parser!(u32).range(2..=2_000))]
    subscribers: u32,
    /// websocket: the option of `lockstep feed`
    #[arg(long, value_name = "SIZE", default_value = "4MiB", value_parser = size_in(64 << 10..=64 << 20))]
    backlog_max: u64,
    #[command(flatten)]
    binary: BinaryArgs,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Figure {
    /// Instructions per request on the order path, with and without the feed; needs valgrind
    Instructions,
    /// The publisher's rate on one core, against the highest order-entry rate of three nodes
    Rate,
    /// The arrival of the public datagram, against that of the private acknowledgement
    Datagrams,
    /// Gaps, memory and latency with many WebSocket subscribers
    Websocket,
}

impl FeedArgs {
    fn duration(&self) -> Duration {
        let default_s = if self.figure == Figure::Websocket { 20 } else { 1 };
        self.duration.unwrap_or(Duration::from_secs(default_s))
    }

    fn windows(&self, default: &[u16]) -> Vec<usize> {
        let windows = if self.in_flight.is_empty() { default } else { &self.in_flight };
        windows.iter().copied().map(usize::from).collect()
    }

    fn rate(&self) -> u64 {
        let default = if self.figure == Figure::Websocket { 50 } else { 1_000 };
        self.rate.unwrap_or(default)
    }
}

pub(crate) fn run(args: &FeedArgs, out: &mut Output<'_>) -> Result<Verdict> {
    args.dir.with(|dir| match args.figure {
        Figure::Instructions => out.report("feed", &instructions::run(args, dir)?),
        Figure::Rate => out.report("feed", &rate::run(args, dir)?),
        Figure::Datagrams => out.report("feed", &datagrams::run(args, dir)?),
        Figure::Websocket => out.report("feed", &websocket::run(args, dir)?),
    })
}
