//! Measures sessions with and without noisy neighbours, interleaved, to show the neighbours'
//! latency impact.

use super::baseline::{LatencyRatio, against, ratio_table};
use super::neighbours::NeighbourOptions;
use super::report::{LoadReport, invalid_runs, write_runs};
use super::run::{LoadError, LoadOptions, run_with_neighbours};
use crate::measure::setting::Setting;
use crate::runner::{Report, progress};
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// Maximum number of rounds.
pub const ROUNDS_MAX: usize = 100;
/// After a login flood, the venue blocks this address until the failures of all connections that
/// were in progress have expired: one every three seconds with the default configuration.
const LOGIN_BLOCK_EXPIRY: Duration = Duration::from_millis(3_100);

/// Results of interleaved runs with and without neighbours. In `LatencyRatio`, `venue_ns` is the
/// run with neighbours and `baseline_ns` the run without.
#[derive(Clone, Debug, Serialize)]
pub struct IsolationReport {
    pub p50: LatencyRatio,
    pub p99: LatencyRatio,
    pub p99_9: LatencyRatio,
    pub with_neighbours: Vec<LoadReport>,
    pub without_neighbours: Vec<LoadReport>,
}

impl IsolationReport {
    fn new(with_neighbours: Vec<LoadReport>, without_neighbours: Vec<LoadReport>) -> Self {
        Self {
            p50: against(&with_neighbours, &without_neighbours, |report| report.all.p50),
            p99: against(&with_neighbours, &without_neighbours, |report| report.all.p99),
            p99_9: against(&with_neighbours, &without_neighbours, |report| report.all.p99_9),
            with_neighbours,
            without_neighbours,
        }
    }
}

/// Runs `options` without and with `neighbours` and the idle sessions, `rounds` times each.
pub fn run_rounds(
    options: &LoadOptions,
    neighbours: &NeighbourOptions,
    rounds: usize,
) -> Result<IsolationReport, LoadError> {
    let undisturbed_options = LoadOptions { idle_logins: Vec::new(), ..options.clone() };
    let (mut with_neighbours, mut without_neighbours) = (Vec::new(), Vec::new());
    for _ in progress::track("rounds", 0..rounds.clamp(1, ROUNDS_MAX)) {
        without_neighbours.push(run_with_neighbours(&undisturbed_options, &NeighbourOptions::default())?.report);
        with_neighbours.push(run_with_neighbours(options, neighbours)?.report);
        let refused = with_neighbours.last().and_then(|run| run.neighbours);
        if refused.is_some_and(|counts| counts.logins_refused_per_s > 100) {
            std::thread::sleep(LOGIN_BLOCK_EXPIRY * neighbours.login_floods as u32);
        }
    }
    Ok(IsolationReport::new(with_neighbours, without_neighbours))
}

impl Report for IsolationReport {
    fn setting(&self) -> Option<&Setting> {
        self.without_neighbours.first()?.setting()
    }

    fn invalid_reasons(&self) -> Vec<String> {
        [
            invalid_runs("without neighbours", &self.without_neighbours),
            invalid_runs("with neighbours", &self.with_neighbours),
        ]
        .concat()
    }
}

impl fmt::Display for IsolationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_runs(f, "without neighbours", &self.without_neighbours)?;
        write_runs(f, "with neighbours", &self.with_neighbours)?;
        ratio_table(
            ["with neighbours", "without neighbours"],
            [&self.with_neighbours, &self.without_neighbours],
            [self.p50, self.p99, self.p99_9],
        )
        .fmt(f)
    }
}
