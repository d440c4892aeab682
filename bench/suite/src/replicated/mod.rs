//! `bench replicated`: measures order to acknowledgement through three nodes, interleaved with a baseline without logic.
//!
//! ```text
//! venue     the nodes and the gateway, as processes with default settings
//! baseline  the same hops, sizes and writes, as threads
//! report    ratios, their validity, and the time per stage
//! ```
//! The nodes keep running while the baseline is measured, because suspending them would cause an election.

mod baseline;
mod report;
mod venue;

use crate::html::percentile_page;
use crate::load::run::{LoadOptions, Pace, RATE_PER_S_MAX, run as run_load, run_marking_end};
use crate::measure::setting::Setting;
use crate::runner::options::{DAY, DirArgs, duration_in};
use crate::runner::{file_error, progress};
use anyhow::Result;
use baseline::Baseline;
use clap::{Args, ValueEnum};
use lockstep_journal::directory::AcknowledgementPolicy;
use report::{Case, ReplicatedReport, Rounds, Run};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use venue::Venue;

const SESSIONS: u32 = 8;
/// Requests in flight per session at saturation.
const WINDOW: usize = 256;
const SYMBOL: &str = "LKST";

#[derive(Clone, Debug, Args)]
pub struct ReplicatedArgs {
    /// Acknowledgement policies, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "replicated,durable")]
    policy: Vec<Policy>,
    /// How the clients reach the leader, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "direct,gateway")]
    path: Vec<Route>,
    /// Requests per second over all sessions, or `max` to saturate; separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "200,20000,max", value_parser = parse_rate)]
    rate: Vec<Pace>,
    /// How long to measure each side in each round
    #[arg(long, default_value = "1s", value_parser = duration_in(Duration::from_millis(10)..=DAY))]
    duration: Duration,
    /// Number of rounds for each combination of policy, path and rate
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The `lockstep` binary of the nodes and the gateway [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Write the report as a self-contained HTML file with percentile charts
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Small tables and files, and a long election timeout: for tests on a busy host
    #[arg(long, hide = true)]
    small: bool,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Policy {
    Replicated,
    Durable,
}

impl Policy {
    const fn name(self) -> &'static str {
        match self {
            Self::Replicated => "replicated",
            Self::Durable => "durable",
        }
    }

    const fn of_journal(self) -> AcknowledgementPolicy {
        match self {
            Self::Replicated => AcknowledgementPolicy::Replicated,
            Self::Durable => AcknowledgementPolicy::Durable,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Route {
    Direct,
    Gateway,
}

pub fn run(arguments: &ReplicatedArgs) -> Result<ReplicatedReport> {
    let binary = arguments.binary.as_ref().map_or_else(std::env::current_exe, std::path::absolute)?;
    let nodes_version = venue::version(&binary)?;
    let mut cases = BTreeMap::new();
    let driver = arguments.dir.with(|dir| {
        let mut driver = String::new();
        for &policy in &arguments.policy {
            let dir = dir.join(policy.name());
            std::fs::create_dir(&dir).map_err(file_error(&dir))?;
            let venue = Venue::start(&binary, &dir, policy, arguments)?;
            let baseline = Baseline::start(&dir, policy, venue.segment_bytes())?;
            let measured = measure_cases(arguments, policy, &venue, &baseline);
            // If a thread of the baseline has failed, that is the cause of the load's error.
            baseline.stop()?;
            cases.extend(measured?);
            driver = venue.driver();
        }
        Ok(driver)
    })?;
    let policies = Vec::from_iter(arguments.policy.iter().map(|policy| policy.name())).join(", ");
    let settings = if arguments.small { "small" } else { "default" };
    let layout = format!("three nodes with {settings} settings, limits and feed; all threads unpinned and parked");
    let report = ReplicatedReport {
        setting: Setting::new(&driver, &policies, &layout),
        nodes_version,
        rounds: arguments.rounds,
        duration_ms: arguments.duration.as_millis() as u64,
        cases,
    };
    if let Some(path) = &arguments.html {
        let page = percentile_page("replicated", "Order to acknowledgement, three nodes", &report, &report.curves())?;
        std::fs::write(path, page).map_err(file_error(path))?;
    }
    Ok(report)
}

fn measure_cases(
    arguments: &ReplicatedArgs,
    policy: Policy,
    venue: &Venue,
    baseline: &Baseline,
) -> Result<Vec<(String, Case)>> {
    let mut cases = Vec::new();
    // The rate is the outer loop, so that by default no latency is measured during the writeback that follows saturation.
    for &pace in &arguments.rate {
        for &route in &arguments.path {
            let name = case_name(policy, route, pace);
            let mut rounds = Rounds::default();
            let first_term = venue.term();
            for round in 1..=arguments.rounds {
                progress::status(format!("{name}: round {round} of {}", arguments.rounds));
                let symbol = lockstep_client::request::symbol(SYMBOL).expect("the symbol is valid");
                let options =
                    LoadOptions::parked(&venue.addresses(route), venue.logins()?, symbol, pace, arguments.duration);
                let (before, mut after) = (venue.stage_cells()?, None);
                let outcome = run_marking_end(&options, &mut || after = Some(venue.stage_cells()))?;
                rounds.add_stages(&before, &after.expect("a complete run marks its end")?);
                rounds.venue.push(Run::of(&outcome));
                venue.await_published()?;
                let options =
                    LoadOptions::parked(&[baseline.address(route)], options.logins, symbol, pace, arguments.duration);
                rounds.baseline.push(Run::of(&run_load(&options)?));
            }
            cases.push((name, Case::new(pace, &rounds, venue.term().saturating_sub(first_term))));
        }
    }
    Ok(cases)
}

fn case_name(policy: Policy, route: Route, pace: Pace) -> String {
    let route = if route == Route::Direct { "direct" } else { "gateway" };
    match pace {
        Pace::Rate { per_s } => format!("{}, {route}, {per_s}/s", policy.name()),
        Pace::Window { .. } => format!("{}, {route}, saturated", policy.name()),
    }
}

fn parse_rate(text: &str) -> Result<Pace, String> {
    match text.parse() {
        Ok(per_s @ 1..=RATE_PER_S_MAX) => Ok(Pace::Rate { per_s }),
        _ if text == "max" => Ok(Pace::Window { requests: WINDOW }),
        _ => Err(format!("a rate is 1 to {RATE_PER_S_MAX} requests per second, or `max`")),
    }
}
