//! Measures sessions alone and together with bad neighbours, in turns, to show what the neighbours cost them.

use super::baseline::{LatencyRatio, against, ratio_table};
use super::neighbours::NeighbourOptions;
use super::report::{LoadReport, invalid_runs, write_runs};
use super::run::{LoadError, LoadOptions, run_with_neighbours};
use crate::measure::setting::Setting;
use crate::runner::{Report, progress};
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// Highest number of rounds.
pub const ROUNDS_MAX: usize = 100;
/// After a flood of logins, the venue refuses this address until it has forgotten the failures of all connections that
/// were in progress at that time: one in three seconds with the default configuration.
const LOGIN_BLOCK_EXPIRY: Duration = Duration::from_millis(3_100);

/// Results alone and with neighbours, in turns. In `LatencyRatio`, the venue is the run with neighbours, and the baseline is
/// the run alone.
#[derive(Clone, Debug, Serialize)]
pub struct IsolationReport {
    pub p50: LatencyRatio,
    pub p99: LatencyRatio,
    pub p99_9: LatencyRatio,
    pub with_neighbours: Vec<LoadReport>,
    pub alone: Vec<LoadReport>,
}

impl IsolationReport {
    fn new(with_neighbours: Vec<LoadReport>, alone: Vec<LoadReport>) -> Self {
        Self {
            p50: against(&with_neighbours, &alone, |report| report.all.p50),
            p99: against(&with_neighbours, &alone, |report| report.all.p99),
            p99_9: against(&with_neighbours, &alone, |report| report.all.p99_9),
            with_neighbours,
            alone,
        }
    }
}

/// Runs `options` without and with `neighbours` and the idle sessions, `rounds` times each.
pub fn run_rounds(
    options: &LoadOptions,
    neighbours: &NeighbourOptions,
    rounds: usize,
) -> Result<IsolationReport, LoadError> {
    let alone_options = LoadOptions {
        idle_logins: Vec::new(),
        ..options.clone()
    };
    let (mut with_neighbours, mut alone) = (Vec::new(), Vec::new());
    for _ in progress::track("rounds", 0..rounds.clamp(1, ROUNDS_MAX)) {
        alone.push(run_with_neighbours(&alone_options, &NeighbourOptions::default())?.report);
        with_neighbours.push(run_with_neighbours(options, neighbours)?.report);
        let refused = with_neighbours.last().and_then(|run| run.neighbours);
        if refused.is_some_and(|counts| counts.logins_refused_per_s > 100) {
            std::thread::sleep(LOGIN_BLOCK_EXPIRY * neighbours.login_floods as u32);
        }
    }
    Ok(IsolationReport::new(with_neighbours, alone))
}

impl Report for IsolationReport {
    fn setting(&self) -> Option<&Setting> {
        self.alone.first()?.setting()
    }

    fn invalid_reasons(&self) -> Vec<String> {
        [
            invalid_runs("alone", &self.alone),
            invalid_runs("with neighbours", &self.with_neighbours),
        ]
        .concat()
    }
}

impl fmt::Display for IsolationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_runs(f, "alone", &self.alone)?;
        write_runs(f, "with neighbours", &self.with_neighbours)?;
        ratio_table(
            ["with neighbours", "alone"],
            [self.p50, self.p99, self.p99_9],
        )
        .fmt(f)
    }
}
