//! The publisher's rate on one core, against the highest order-entry rate of three nodes without a feed.
//!
//! A host without a spare core cannot give the publisher one, so its rate is the requests that it published per second
//! of its thread's CPU time, while it followed a saturated cluster.

use super::FeedArgs;
use super::venue::{PUBLISHER_THREAD, SESSIONS, Venue, changes, check_complete};
use anyhow::{Context, Result};
use lockstep_bench::load::options::Pace;
use lockstep_bench::load::run::run as run_load;
use lockstep_bench::load::threads::cpu_time_ns;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::{median, per_second};
use lockstep_bench::runner::table::{cells, report_table};
use lockstep_bench::runner::{Report, Target, progress};
use lockstep_client::feed::MulticastSockets;
use lockstep_runtime::counters::CounterId;
use serde::Serialize;
use std::fmt;
use std::net::Ipv4Addr;
use std::path::Path;

/// Requests in flight per session.
const WINDOWS: [u16; 3] = [64, 512, 4_096];

#[derive(Debug, Serialize)]
pub struct RateReport {
    setting: Setting,
    runs: Vec<Run>,
    datagrams_dropped: u64,
}

#[derive(Debug, Serialize)]
struct Run {
    window: usize,
    feed_off_per_s: u64,
    feed_on_per_s: u64,
    publisher_per_cpu_s: u64,
    /// Each request causes one ITCH message.
    messages: u64,
    datagrams: u64,
}

pub fn run(args: &FeedArgs, dir: &Path) -> Result<RateReport> {
    let off = Venue::create(args, &dir.join("off"), true, false)?.start(0)?;
    let on = Venue::create(args, &dir.join("on"), true, true)?.start(0)?;
    // On loopback, the sender pays for the delivery to a member of the group.
    let _member = MulticastSockets::join(on.group.as_slice(), Ipv4Addr::LOCALHOST)?;
    let mut runs = Vec::new();
    for _ in progress::track("rounds", 0..args.rounds) {
        for window in args.windows(&WINDOWS) {
            let feed_off_per_s = saturate(args, &off, window)?;
            let before = publisher_totals(&on)?;
            let feed_on_per_s = saturate(args, &on, window)?;
            let after = publisher_totals(&on)?;
            let [messages, datagrams, cpu_ns] = [0, 1, 2].map(|at| after[at] - before[at]);
            let publisher_per_cpu_s = per_second(messages, cpu_ns);
            runs.push(Run { window, feed_off_per_s, feed_on_per_s, publisher_per_cpu_s, messages, datagrams });
        }
    }
    Ok(RateReport {
        setting: Setting::new("epoll", "replicated", "three nodes and the clients on one machine, parked threads")
            .with_changes(changes([&off, &on])),
        runs,
        datagrams_dropped: on.preset.nodes[0].counter(CounterId::FeedDatagramsDropped),
    })
}

/// Returns the completed requests per second.
fn saturate(args: &FeedArgs, venue: &Venue, requests: usize) -> Result<u64> {
    let outcome = run_load(&venue.load(0..SESSIONS as usize, 0, Pace::Window { requests }, args.duration()))?;
    check_complete(&outcome)?;
    Ok(outcome.report.completed_per_s)
}

/// The publisher's messages, datagrams and ns of CPU time, once it has caught up.
fn publisher_totals(venue: &Venue) -> Result<[u64; 3]> {
    let messages = venue.wait_published()?;
    let node = &venue.preset.nodes[0];
    let process = node.process.as_ref().context("the node is down")?;
    let cpu_ns = cpu_time_ns(process.id(), PUBLISHER_THREAD)?;
    Ok([messages, node.counter(CounterId::FeedDatagrams), cpu_ns])
}

impl Report for RateReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        // An ITCH message takes at least 21 of a datagram's 1,400 bytes.
        let is_muted = self.runs.iter().any(|run| run.datagrams < run.messages / 66);
        let has_omitted = is_muted || self.datagrams_dropped > 0;
        Vec::from_iter(has_omitted.then(|| "the publisher did not multicast every message".to_owned()))
    }

    /// The best run without the feed, against the publisher's median at the same window.
    fn targets(&self) -> Vec<Target> {
        let target = |best: &Run| {
            let alike = self.runs.iter().filter(|run| run.window == best.window);
            let ratio = median(alike.map(|run| run.publisher_per_cpu_s)) as f64 / best.feed_off_per_s.max(1) as f64;
            Target::at_least("publisher's rate / highest order-entry rate", ratio, 1.3)
        };
        Vec::from_iter(self.runs.iter().max_by_key(|run| run.feed_off_per_s).map(target))
    }
}

impl fmt::Display for RateReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "requests per second, from {SESSIONS} sessions in a closed loop")?;
        let mut table = report_table([
            "in flight each",
            "feed off",
            "feed on",
            "publisher, per CPU second",
            "messages per datagram",
        ]);
        for run in &self.runs {
            let packed = run.messages / run.datagrams.max(1);
            table.row(cells![run.window, run.feed_off_per_s, run.feed_on_per_s, run.publisher_per_cpu_s, packed]);
        }
        write!(f, "{table}")
    }
}
