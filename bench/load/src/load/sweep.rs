//! Finds the highest rate that the venue sustains, which is called the *knee* (decision 0164).
//!
//! The rate rises in steps of 50 % until the venue falls behind. The last interval is then halved until it is small.
//!
//! **Invariant:** the knee is never above the rate at which responses have arrived. A step in which the generator was
//! late never counts against the venue, and one stall or failover never lowers the knee.

use super::options::{LoadOptions, Pace, RATE_PER_S_MAX};
use super::report::{Bottleneck, LEFT_ORDERS, LoadReport, is_late};
use crate::measure::latency::{Summary, us};
use crate::measure::setting::Setting;
use crate::runner::table::{cells, report_table};
use crate::runner::{Report, progress};
use serde::Serialize;
use std::fmt;
use std::str::FromStr;
use thiserror::Error;

/// The sweep ends when the lowest rate that has failed is at most this far above the highest sustained one.
const PRECISION_PERCENT: u64 = 5;
/// The knee is found only if the venue has fallen behind this close to it.
const CLOSE_PERCENT: u64 = 10;

/// First and last rate, in requests per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Range {
    pub from_per_s: u64,
    pub to_per_s: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("a sweep is FROM:TO, in requests per second, with FROM at most TO, and TO at most 50000000")]
pub struct ParseRangeError;

impl FromStr for Range {
    type Err = ParseRangeError;

    fn from_str(text: &str) -> Result<Self, ParseRangeError> {
        let parsed = text.split_once(':').and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
        match parsed {
            Some((from_per_s, to_per_s)) if from_per_s >= 1 && (from_per_s..=RATE_PER_S_MAX).contains(&to_per_s) => {
                Ok(Self { from_per_s, to_per_s })
            }
            _ => Err(ParseRangeError),
        }
    }
}

/// What a step has shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// The responses have kept up with the requests.
    Sustained,
    /// The venue has fallen behind, or has throttled the sessions.
    Saturated,
    /// The generator has fallen behind.
    GeneratorLate,
    /// Requests were rejected or lost. This ends the sweep.
    Failed,
}

impl Finding {
    fn of(report: &LoadReport) -> Self {
        match report.bottleneck {
            _ if report.is_only_throttled => Self::Saturated,
            _ if !report.faults.is_empty() => Self::Failed,
            Some(Bottleneck::Venue) => Self::Saturated,
            Some(Bottleneck::Generator) => Self::GeneratorLate,
            None => Self::Sustained,
        }
    }
}

/// One rate.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    pub offered_per_s: u64,
    pub finding: Finding,
    pub report: LoadReport,
}

impl Step {
    /// Whether a percentile, such as `p99`, is the venue's latency rather than the generator's or the host's.
    pub fn shows_venue(&self, percentile: &str, pick: fn(&Summary) -> u64) -> bool {
        let LoadReport { all, send_delay, spoiled, .. } = &self.report;
        matches!(self.finding, Finding::Sustained | Finding::Saturated)
            && !spoiled.contains(percentile)
            && !is_late(pick(send_delay), pick(all))
    }

    /// Whether one stall of either host, or one failover, may have caused its finding.
    fn is_doubtful(&self) -> bool {
        match self.finding {
            Finding::Sustained => false,
            Finding::Saturated | Finding::GeneratorLate => true,
            Finding::Failed => self.report.counts.failovers > 0,
        }
    }
}

/// A whole sweep.
#[derive(Clone, Debug, Serialize)]
pub struct SweepReport {
    pub range: Range,
    /// Highest sustained rate; 0 if there was none.
    pub knee_per_s: u64,
    /// Whether the venue's limit is known to be close to `knee_per_s`. If not, that is only a lower limit.
    pub is_knee_found: bool,
    pub is_interrupted: bool,
    pub has_left_orders: bool,
    /// The number of runs in which sessions followed a new leader, including those that were repeated.
    pub runs_with_failover: u32,
    /// The error that has ended the sweep after its first step.
    pub error: Option<String>,
    /// By rising rate.
    pub steps: Vec<Step>,
}

/// Runs `options` with one rate after another. After an interrupt or an error, it returns the earlier steps.
pub fn sweep<E: fmt::Display>(
    options: &LoadOptions,
    range: Range,
    run: &mut dyn FnMut(&LoadOptions) -> Result<LoadReport, E>,
) -> Result<SweepReport, E> {
    let mut sweep = SweepReport {
        range,
        knee_per_s: 0,
        is_knee_found: false,
        is_interrupted: false,
        has_left_orders: false,
        runs_with_failover: 0,
        error: None,
        steps: Vec::new(),
    };
    while let Some(offered_per_s) = sweep.next_rate() {
        let options = LoadOptions { pace: Pace::Rate { per_s: offered_per_s }, ..options.clone() };
        for is_repeated in [false, true] {
            progress::status(format!(
                "offering {offered_per_s} requests/s for {:?}; sustained so far: {} requests/s",
                options.warm_up + options.duration,
                sweep.knee_per_s
            ));
            let report = match run(&options) {
                Ok(report) => report,
                Err(error) if sweep.steps.is_empty() => return Err(error),
                Err(error) => {
                    return Ok(SweepReport { has_left_orders: true, error: Some(error.to_string()), ..sweep });
                }
            };
            sweep.has_left_orders |= report.has_left_orders;
            sweep.runs_with_failover += u32::from(report.counts.failovers > 0);
            if report.is_interrupted {
                return Ok(SweepReport { is_interrupted: true, ..sweep });
            }
            let step = Step { offered_per_s, finding: Finding::of(&report), report };
            if is_repeated || !step.is_doubtful() {
                sweep.add(step);
                break;
            }
        }
    }
    Ok(sweep)
}

impl SweepReport {
    /// The step with the highest sustained rate. All steps below it are sustained too.
    pub fn knee(&self) -> Option<&Step> {
        self.steps.iter().rfind(|step| step.finding == Finding::Sustained)
    }

    fn lowest(&self, finding: Finding) -> Option<&Step> {
        self.steps.iter().find(|step| step.finding == finding)
    }

    fn add(&mut self, step: Step) {
        assert!(self.knee().is_none_or(|knee| knee.offered_per_s < step.offered_per_s), "no step is below the knee");
        self.steps.push(step);
        self.steps.sort_by_key(|step| step.offered_per_s);
        self.knee_per_s = self.knee().map_or(0, |knee| knee.offered_per_s.min(knee.report.completed_per_s));
        // The steps between the knee and a saturated one may have failed only because of the generator.
        let is_close = |per_s: u64| per_s.abs_diff(self.knee_per_s) <= (self.knee_per_s * CLOSE_PERCENT / 100).max(1);
        let is_limit = |step: &Step| is_close(step.offered_per_s) || is_close(step.report.completed_per_s);
        self.is_knee_found = self.knee().is_some() && self.lowest(Finding::Saturated).is_some_and(is_limit);
    }

    fn next_rate(&self) -> Option<u64> {
        if self.steps.is_empty() {
            return Some(self.range.from_per_s);
        }
        if self.lowest(Finding::Failed).is_some() {
            return None;
        }
        let low = self.knee()?.offered_per_s;
        let next = match self.steps.iter().map(|step| step.offered_per_s).find(|rate| *rate > low) {
            None => low.saturating_add(low.div_ceil(2)).min(self.range.to_per_s),
            Some(high) if (high - low) * 100 <= low * PRECISION_PERCENT => return None,
            Some(high) => low.midpoint(high),
        };
        (next > low).then_some(next)
    }
}

impl Report for SweepReport {
    fn setting(&self) -> Option<&Setting> {
        self.steps.first()?.report.setting()
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let why = if let Some(error) = &self.error {
            error.clone()
        } else if let Some(step) = self.lowest(Finding::Failed) {
            format!("at {} requests/s, {}", step.offered_per_s, step.report.faults.join("; "))
        } else if self.is_knee_found {
            return Vec::new();
        } else if let Some(step) = self.lowest(Finding::GeneratorLate) {
            let rate = step.offered_per_s;
            format!("the generator cannot send {rate} requests/s: give it a dedicated core with --core")
        } else if let (None, Some(step)) = (self.knee(), self.lowest(Finding::Saturated)) {
            let rate = step.report.completed_per_s;
            format!("the venue completed only {rate} requests/s of the first rate: begin --sweep below that")
        } else if self.steps.is_empty() {
            "interrupted before the first step had ended".to_owned()
        } else {
            return Vec::new();
        };
        vec![why]
    }
}

impl fmt::Display for SweepReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Step { report, .. }) = self.steps.last() {
            write!(f, "{} session(s), {}\n{}", report.sessions, report.profile, report.trading_note())?;
        }
        let mut table =
            report_table(["offered/s", "completed/s", "p50 µs", "p99", "p99.9", "max", "invalid (host pauses)", ""]);
        for step in &self.steps {
            let LoadReport { all, completed_per_s, spoiled, .. } = &step.report;
            let note = match step.finding {
                Finding::Sustained if step.report.is_generator_late => "the tail includes the generator's delay",
                Finding::Sustained => "",
                Finding::Saturated => "the venue fell behind",
                Finding::GeneratorLate => "the generator fell behind",
                Finding::Failed => "failed",
            };
            let [p50, p99, p99_9, max] = [all.p50, all.p99, all.p99_9, all.max].map(us);
            table.row(cells![step.offered_per_s, completed_per_s, p50, p99, p99_9, max, spoiled, note]);
        }
        write!(f, "{table}")?;
        if self.is_interrupted {
            writeln!(f, "interrupted: these are the results so far")?;
        }
        if self.has_left_orders {
            writeln!(f, "{LEFT_ORDERS}")?;
        }
        if self.runs_with_failover > 0 {
            writeln!(f, "the leader changed during {} run(s): see the nodes' logs", self.runs_with_failover)?;
        }
        let rate = self.knee_per_s;
        match (self.knee(), self.lowest(Finding::Saturated)) {
            (Some(_), Some(above)) if self.is_knee_found => writeln!(
                f,
                "knee: {rate} requests/s. That is the highest rate that the venue sustained; at {} it fell behind",
                above.offered_per_s
            ),
            (Some(_), _) => writeln!(f, "no knee up to {rate} requests/s: the venue may sustain more"),
            (None, _) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_has_two_rising_rates() {
        assert_eq!("7:9".parse(), Ok(Range { from_per_s: 7, to_per_s: 9 }));
        for wrong in ["", "5", "5:4", "0:4", "a:b", "1:50000001"] {
            assert!(wrong.parse::<Range>().is_err(), "{wrong}");
        }
    }
}
