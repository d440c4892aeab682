//! The arrival of a request's public datagram, against that of its private acknowledgement.

use super::FeedArgs;
use super::trace::{self, Traced};
use super::venue::{Venue, changes};
use anyhow::Result;
use lockstep_bench::measure::clock::Clock;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::{median, percentile};
use lockstep_bench::runner::table::{cells, report_table};
use lockstep_bench::runner::{Report, Target, progress};
use serde::Serialize;
use std::fmt;
use std::path::Path;

/// Where the publisher runs, whether in a cluster, and the leader's index.
const PLACEMENTS: [(&str, bool, usize); 3] = [("single node", false, 0), ("leader", true, 0), ("follower", true, 1)];
const PERCENTS: [usize; 5] = [1, 10, 50, 90, 99];

#[derive(Debug, Serialize)]
pub struct DatagramsReport {
    setting: Setting,
    rate_per_s: u64,
    placements: Vec<Placement>,
}

#[derive(Debug, Serialize)]
struct Placement {
    publisher: &'static str,
    requests: usize,
    /// The median from the actual send time to the acknowledgement.
    round_trip_p50_ns: i64,
    /// Datagram minus acknowledgement, at each of `PERCENTS`. Negative if the datagram came first.
    difference_ns: [i64; 5],
}

pub fn run(args: &FeedArgs, dir: &Path) -> Result<DatagramsReport> {
    let mut venues = Vec::new();
    for (name, is_cluster, leader) in PLACEMENTS {
        let venue = Venue::create(args, &dir.join(name.replace(' ', "-")), is_cluster, true)?;
        venues.push((name, venue.start(leader)?, Vec::new()));
    }
    for _ in progress::track("rounds", 0..args.rounds) {
        for (_, venue, traced) in &mut venues {
            venue.wait_published()?;
            traced.extend(trace::run(args, venue, Clock::start())?);
        }
    }
    Ok(DatagramsReport {
        setting: Setting::new(
            "epoll",
            "local; replicated in a cluster",
            "nodes and clients on one machine, parked threads",
        )
        .with_changes(changes(venues.iter().map(|(_, venue, _)| venue))),
        rate_per_s: args.rate(),
        placements: venues.iter().map(|(name, _, traced)| Placement::new(name, traced)).collect(),
    })
}

impl Placement {
    fn new(publisher: &'static str, traced: &[Traced]) -> Self {
        let differences = || traced.iter().map(|it| it.datagram_ns.cast_signed() - it.response_ns.cast_signed());
        Self {
            publisher,
            requests: traced.len(),
            round_trip_p50_ns: median(traced.iter().map(|it| (it.response_ns - it.sent_ns).cast_signed())),
            difference_ns: PERCENTS.map(|percent| percentile(differences(), percent)),
        }
    }
}

impl Report for DatagramsReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        let target = |it: &Placement| {
            let [_, _, p50, ..] = it.difference_ns;
            let name = format!("{}: median difference, in round trips", it.publisher);
            Target::at_most(&name, p50.abs() as f64 / it.round_trip_p50_ns as f64, 0.5)
        };
        self.placements.iter().map(target).collect()
    }
}

impl fmt::Display for DatagramsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "datagram minus acknowledgement in µs, at {} requests/s", self.rate_per_s)?;
        let us = |ns: i64| format!("{:.1}", ns as f64 / 1e3);
        let mut table = report_table(["publisher", "requests", "round trip p50", "p1", "p10", "p50", "p90", "p99"]);
        for it in &self.placements {
            let cells = cells![it.publisher, it.requests, us(it.round_trip_p50_ns)];
            table.row(cells.into_iter().chain(it.difference_ns.map(us)));
        }
        write!(f, "{table}")
    }
}
