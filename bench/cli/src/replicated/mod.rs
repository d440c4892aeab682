//! `bench replicated`: measures order to acknowledgement through three nodes, interleaved with a baseline without
//! logic.
//!
//! ```text
//! venue       the nodes and the gateway, as processes of the 24/7 preset
//! counts      packets, system calls and context switches per request
//! report      ratios, their validity, and the time per stage
//! text        the summary and the details
//! ```
//! `bench/load` has the baseline and the feed's subscriber.
//! The nodes keep running while the baseline is measured, because suspending them would cause an election.

mod counts;
mod report;
mod text;
mod venue;

use crate::html::percentile_page;
use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use counts::RequestCounts;
use lockstep_bench::cluster_baseline::{Baseline, Policy, Route};
use lockstep_bench::load::options::{Pace, RATE_PER_S_MAX};
use lockstep_bench::load::run::{run as run_load, run_marking};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::runner::options::{DAY, DirArgs, duration_in};
use lockstep_bench::runner::{file_error, progress};
use lockstep_bench::{preset, subscriber};
use lockstep_runtime::process::signals;
use report::{Case, ReplicatedReport, Rounds, Run};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use thiserror::Error;
use venue::Venue;

const SESSIONS: u32 = 8;
/// Requests in flight per session at saturation.
const WINDOW: usize = 256;
/// One session with one request in flight.
const ONE_AT_A_TIME: Pace = Pace::Window { requests: 1 };
const SATURATED: Pace = Pace::Window { requests: WINDOW };

#[derive(Clone, Debug, Args)]
pub struct ReplicatedArgs {
    /// Acknowledgement policies, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "replicated,durable")]
    policy: Vec<Policy>,
    /// How the clients reach the leader, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "direct")]
    path: Vec<Route>,
    /// Requests per second over all sessions, `one` for one at a time, or `max` to saturate; separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "one,20000,max", value_parser = parse_rate)]
    rate: Vec<Pace>,
    /// States of the market data feed, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "idle")]
    feed: Vec<Feed>,
    /// How long to measure the venue, and then the baseline, in each round
    #[arg(long, default_value = "1s", value_parser = duration_in(Duration::from_millis(10)..=DAY))]
    duration: Duration,
    /// Number of rounds for each combination of policy, path, rate and feed
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The `lockstep` binary of the nodes and the gateway [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Also print p99.9, the time per stage, counts per request, and the project's targets
    #[arg(long)]
    details: bool,
    /// Write the report as a self-contained HTML file with percentile charts
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Small tables and files, and a long election timeout: for tests on a busy host
    #[arg(long, hide = true)]
    small: bool,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
enum Feed {
    /// On, without a subscriber
    Idle,
    /// With one ITCH subscriber on the leader
    Subscribed,
    /// A separate cluster without a feed
    Off,
}

/// What a case measures.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
struct Scenario {
    #[serde(skip)]
    policy: Policy,
    #[serde(skip)]
    route: Route,
    pace: Pace,
    feed: Feed,
}

impl Scenario {
    fn name(self) -> String {
        let route = if self.route == Route::Direct { "direct" } else { "gateway" };
        let pace = match self.pace {
            Pace::Rate { per_s } => format!("{per_s}/s"),
            ONE_AT_A_TIME => "one at a time".to_owned(),
            Pace::Window { .. } => "saturated".to_owned(),
        };
        let feed = match self.feed {
            Feed::Idle => "",
            Feed::Subscribed => ", subscribed",
            Feed::Off => ", no feed",
        };
        format!("{}, {route}, {pace}{feed}", self.policy.name())
    }
}

impl ReplicatedArgs {
    /// The cases of one cluster. The rate is the outer loop, so that by default no latency is measured during the
    /// writeback that follows saturation.
    fn scenarios(&self, policy: Policy, has_feed: bool) -> Vec<Scenario> {
        let mut scenarios = Vec::new();
        for &pace in &self.rate {
            for &feed in self.feed.iter().filter(|feed| (**feed != Feed::Off) == has_feed) {
                scenarios.extend(self.path.iter().map(|&route| Scenario { policy, route, pace, feed }));
            }
        }
        scenarios
    }
}

pub fn run(arguments: &ReplicatedArgs) -> Result<ReplicatedReport> {
    let binary = arguments.binary.as_ref().map_or_else(std::env::current_exe, std::path::absolute)?;
    let nodes_version = preset::run(Command::new(&binary).arg("--version"))?;
    // Ctrl-C now stops the nodes and removes their files.
    signals::install()?;
    signals::stop_on_hangup()?;
    let mut changes = BTreeSet::new();
    let mut cases = BTreeMap::new();
    let mut empty_leader_mb = BTreeMap::new();
    let driver = arguments.dir.with(|dir| {
        let mut driver = String::new();
        for (policy, has_feed) in arguments.policy.iter().flat_map(|&policy| [(policy, true), (policy, false)]) {
            let scenarios = arguments.scenarios(policy, has_feed);
            if scenarios.is_empty() {
                continue;
            }
            let cluster = format!("{}{}", policy.name(), if has_feed { "" } else { "-no-feed" });
            let dir = dir.join(&cluster);
            progress::status(format!("{cluster}: starting the nodes"));
            let venue = Venue::start(&binary, &dir, policy, has_feed, arguments)?;
            let baseline = Baseline::start(&dir, policy, venue.segment_bytes()?)?;
            empty_leader_mb.insert(cluster, venue.leader_resident_mb()?);
            let measure = |it: &Scenario| Ok((it.name(), measure_case(arguments, *it, &venue, &baseline)?));
            let measured = scenarios.iter().map(measure).collect::<Result<Vec<_>>>();
            // If a thread of the baseline has failed, that is the cause of the load's error.
            baseline.stop()?;
            cases.extend(measured?);
            driver.clone_from(&venue.leader()?.driver);
            changes.extend(venue.preset.changes().into_iter().filter(|it| !it.starts_with("acknowledge.policy")));
        }
        Ok(driver)
    })?;
    let policies = Vec::from_iter(arguments.policy.iter().map(|policy| policy.name())).join(", ");
    let layout = "three nodes; all threads unpinned and parked";
    let report = ReplicatedReport {
        setting: Setting::new(&driver, &policies, layout).with_changes(changes),
        nodes_version,
        rounds: arguments.rounds,
        duration_ms: arguments.duration.as_millis() as u64,
        cases,
        empty_leader_mb,
        has_details: arguments.details,
    };
    if let Some(path) = &arguments.html {
        let page = percentile_page("replicated", "Order to acknowledgement, three nodes", &report, &report.curves())?;
        std::fs::write(path, page).map_err(file_error(path))?;
    }
    Ok(report)
}

fn measure_case(arguments: &ReplicatedArgs, scenario: Scenario, venue: &Venue, baseline: &Baseline) -> Result<Case> {
    let Scenario { route, pace, feed, .. } = scenario;
    let load = |addresses: &[_]| venue.load(addresses, pace, arguments.duration);
    let measure = || {
        let mut rounds = Rounds::default();
        let first_term = venue.term();
        for round in 1..=arguments.rounds {
            progress::status(format!("{}: round {round} of {}", scenario.name(), arguments.rounds));
            let mut cells = Vec::new();
            let outcome = run_marking(&load(&venue.addresses(route)), &mut || cells.push(venue.stage_cells()))?;
            let [before, after] = <[_; 2]>::try_from(cells).expect("a complete run marks its start and its end");
            rounds.add_stages(&before?, &after?);
            rounds.venue.push(Run::of(&outcome));
            venue.await_published()?;
            rounds.baseline.push(Run::of(&run_load(&load(&[baseline.address(route)]))?));
        }
        // Counting slows the system calls, so it has a round of its own.
        let counts = RequestCounts::measure(venue, &load(&venue.addresses(route)))?;
        venue.await_published()?;
        // The terms come from the nodes' metrics files, so they are not trusted to rise.
        let elections = venue.term().saturating_sub(first_term);
        Ok(Case::new(scenario, &rounds, counts, elections))
    };
    if feed != Feed::Subscribed {
        return measure();
    }
    subscriber::while_subscribed(venue.leader()?.feed().context("the leader has no feed")?, measure)
}

#[derive(Debug, Error)]
#[error("a rate is 1 to {RATE_PER_S_MAX} requests per second, `one` or `max`")]
struct ParseRateError;

fn parse_rate(text: &str) -> Result<Pace, ParseRateError> {
    match text.parse() {
        Ok(per_s @ 1..=RATE_PER_S_MAX) => Ok(Pace::Rate { per_s }),
        _ if text == "max" => Ok(SATURATED),
        _ if text == "one" => Ok(ONE_AT_A_TIME),
        _ => Err(ParseRateError),
    }
}
