//! `bench path`: the work of a leader, its publisher and a follower, for the instruction ratchet (decision 0156).
//!
//! Three production nodes of the continuous preset and their clients run on one thread, with simulated clocks, network
//! and disks. Nothing is timed, and every run does the same work. `cargo xtask ratchet` finds [`measure_batched`],
//! [`measure_lone`], and the nodes and threads of `cluster.rs` by their names.

pub mod clients;
pub mod cluster;

use anyhow::{Result, ensure};
use clap::Args;
use clients::{Clients, SATURATED, Tally};
use cluster::{Cluster, LONE_STEP};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::runner::Report;
use lockstep_bench::runner::table::{cells, report_table};
use lockstep_runtime::counters::CounterId;
use serde::Serialize;
use std::fmt;

#[derive(Debug, Args)]
pub struct PathArgs {
    /// Number of requests in large batches, after a warm-up with a quarter as many
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(500..=1_000_000))]
    requests: u64,
    /// Number of requests that follow one at a time
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(50..=2_000))]
    lone_requests: u64,
}

#[derive(Debug, Serialize)]
pub struct PathReport {
    batched: Phase,
    lone: Phase,
}

#[derive(Debug, Serialize)]
struct Phase {
    #[serde(flatten)]
    tally: Tally,
    batches: u64,
    /// The duty cycles of each node.
    cycles: u128,
    /// The leader's digest at the end, which is the same in every run.
    digest: String,
}

pub fn run(args: &PathArgs) -> Result<PathReport> {
    let mut cluster = Cluster::start()?;
    let mut clients = Clients::log_in(&mut cluster)?;
    clients.trade(&mut cluster, args.requests / 4, SATURATED)?;
    let batched = measure_batched(&mut cluster, &mut clients, args.requests)?;
    cluster.step = LONE_STEP;
    // The followers still apply the last large batches.
    clients.trade(&mut cluster, args.lone_requests / 4, 1)?;
    let lone = measure_lone(&mut cluster, &mut clients, args.lone_requests)?;
    ensure!(
        lone.batches >= args.lone_requests,
        "{} lone requests were in {} batches",
        args.lone_requests,
        lone.batches
    );
    Ok(PathReport { batched, lone })
}

#[inline(never)]
fn measure_batched(cluster: &mut Cluster, clients: &mut Clients, requests: u64) -> Result<Phase> {
    trade(cluster, clients, requests, SATURATED)
}

#[inline(never)]
fn measure_lone(cluster: &mut Cluster, clients: &mut Clients, requests: u64) -> Result<Phase> {
    trade(cluster, clients, requests, 1)
}

fn trade(cluster: &mut Cluster, clients: &mut Clients, requests: u64, in_flight_max: usize) -> Result<Phase> {
    let batches_before = cluster.leader().counter(CounterId::Batches);
    let begun = cluster.network.now();
    let tally = clients.trade(cluster, requests, in_flight_max)?;
    ensure!(tally.executions > 0, "none of {requests} requests has traded");
    let leader = cluster.leader();
    let batches = leader.counter(CounterId::Batches) - batches_before;
    let cycles = (cluster.network.now() - begun).as_nanos() / cluster.step.as_nanos();
    Ok(Phase { tally, batches, cycles, digest: format!("{:016x}", leader.digest()) })
}

impl Report for PathReport {
    fn setting(&self) -> Option<&Setting> {
        None
    }
}

impl fmt::Display for PathReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = report_table([
            "",
            "accepted",
            "cancelled",
            "replaced",
            "executions",
            "ITCH messages",
            "batches",
            "cycles",
            "digest",
        ]);
        for (name, Phase { tally, batches, cycles, digest }) in [("batched", &self.batched), ("lone", &self.lone)] {
            let Tally { accepted, canceled, replaced, executions, itch_messages } = tally;
            table.row(cells![name, accepted, canceled, replaced, executions, itch_messages, batches, cycles, digest]);
        }
        table.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_request_succeeds_in_large_batches_and_alone() {
        let PathReport { batched, lone } = run(&PathArgs { requests: 500, lone_requests: 100 }).unwrap();
        let Phase { tally, batches, .. } = batched;
        assert_eq!(tally.accepted + tally.canceled + tally.replaced, 500);
        assert!(tally.canceled > 100 && tally.replaced > 10 && tally.executions > 20, "{tally:?}");
        assert!(batches <= 10, "{batches}");
        assert_eq!(lone.tally.accepted + lone.tally.canceled + lone.tally.replaced, 100);
        assert!((100..=102).contains(&lone.batches), "{lone:?}");
    }
}
