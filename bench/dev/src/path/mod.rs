//! `bench path`: the work of a leader's order thread and of its publisher, for the instruction ratchet (decision 0156).
//!
//! Three production nodes of the continuous preset and their clients run on one thread, with simulated clocks, network
//! and disks. Nothing is timed, and every run does the same work. `cargo xtask ratchet` finds [`measure`] and the two
//! threads of `cluster.rs` by their names.

mod clients;
mod cluster;

use anyhow::{Result, ensure};
use clap::Args;
use clients::{Clients, Tally};
use cluster::Cluster;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::runner::Report;
use lockstep_bench::runner::table::{cells, report_table};
use lockstep_runtime::counters::CounterId;
use serde::Serialize;
use std::fmt;

#[derive(Debug, Args)]
pub struct PathArgs {
    /// Number of measured requests, after a warm-up with a quarter as many
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(500..=1_000_000))]
    requests: u64,
}

#[derive(Debug, Serialize)]
pub struct PathReport {
    #[serde(flatten)]
    tally: Tally,
    batches: u64,
    /// The leader's digest at the end, which is the same in every run.
    digest: String,
}

pub fn run(args: &PathArgs) -> Result<PathReport> {
    let mut cluster = Cluster::start()?;
    let mut clients = Clients::log_in(&mut cluster)?;
    clients.trade(&mut cluster, args.requests / 4)?;
    measure(&mut cluster, &mut clients, args.requests)
}

#[inline(never)]
fn measure(cluster: &mut Cluster, clients: &mut Clients, requests: u64) -> Result<PathReport> {
    let batches_before = cluster.leader().counter(CounterId::Batches);
    let tally = clients.trade(cluster, requests)?;
    ensure!(tally.executions > 0, "none of {requests} requests has traded");
    let leader = cluster.leader();
    let batches = leader.counter(CounterId::Batches) - batches_before;
    Ok(PathReport { tally, batches, digest: format!("{:016x}", leader.digest()) })
}

impl Report for PathReport {
    fn setting(&self) -> Option<&Setting> {
        None
    }
}

impl fmt::Display for PathReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { accepted, canceled, replaced, executions, itch_messages } = self.tally;
        let mut table =
            report_table(["accepted", "cancelled", "replaced", "executions", "ITCH messages", "batches", "digest"]);
        table.row(cells![accepted, canceled, replaced, executions, itch_messages, self.batches, self.digest]);
        table.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_request_succeeds_in_large_batches() {
        let PathReport { tally, batches, .. } = run(&PathArgs { requests: 500 }).unwrap();
        assert_eq!(tally.accepted + tally.canceled + tally.replaced, 500);
        assert!(tally.canceled > 100 && tally.replaced > 10 && tally.executions > 20, "{tally:?}");
        assert!(batches <= 10, "{batches}");
    }
}
