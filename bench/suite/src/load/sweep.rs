//! Increases the rate in steps of 50 % to find the highest rate that the venue sustains.
//!
//! The venue *sustains* a rate if the run is valid, at least 99 % of the offered rate completes
//! within the measured time, and p99 is at most ten times the lowest p99 so far. The sweep ends two
//! steps after this limit, or when the generator itself is too slow; the report shows which.

use super::options::{LoadOptions, Pace};
use super::report::LoadReport;
use crate::measure::latency::us;
use crate::measure::setting::Setting;
use crate::runner::table::{cells, report_table};
use crate::runner::{Report, progress};
use serde::Serialize;
use std::fmt;
use std::str::FromStr;
use thiserror::Error;

/// Ratio of two successive rates.
const FACTOR_PER_MILLE: u64 = 1_500;
/// A rate is not sustained if its p99 exceeds this multiple of the lowest.
const P99_FACTOR_MAX: u64 = 10;
/// Minimum proportion of completed requests, per mille.
const COMPLETED_PER_MILLE_MIN: u64 = 990;
/// Number of steps after the highest sustained rate, to show what happens there.
const SATURATED_STEPS_MAX: usize = 2;

/// First and last rate, in requests per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Range {
    pub from_per_s: u64,
    pub to_per_s: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("a sweep is FROM:TO, in requests per second, with FROM at most TO")]
pub struct ParseRangeError;

impl FromStr for Range {
    type Err = ParseRangeError;

    fn from_str(text: &str) -> Result<Self, ParseRangeError> {
        let parsed = text.split_once(':').and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
        match parsed {
            Some((from_per_s, to_per_s)) if from_per_s >= 1 && to_per_s >= from_per_s => {
                Ok(Self { from_per_s, to_per_s })
            }
            _ => Err(ParseRangeError),
        }
    }
}

impl Range {
    /// The rates, lowest first. The last is `to_per_s`.
    pub fn rates(self) -> Vec<u64> {
        let mut rates = Vec::new();
        let mut rate = self.from_per_s;
        while rate < self.to_per_s {
            rates.push(rate);
            rate = (rate.saturating_mul(FACTOR_PER_MILLE) / 1000).max(rate + 1);
        }
        rates.push(self.to_per_s);
        rates
    }
}

/// Why the venue did not sustain a rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Saturation {
    /// Fewer requests completed than were offered.
    Throughput,
    /// p99 rose too far.
    Latency,
    /// The run is not valid. Its report has the reasons.
    Invalid,
}

/// One rate.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    pub offered_per_s: u64,
    /// `None` if the venue sustained the rate.
    pub saturation: Option<Saturation>,
    pub report: LoadReport,
}

/// A whole sweep.
#[derive(Clone, Debug, Serialize)]
pub struct SweepReport {
    pub range: Range,
    /// Highest sustained rate; 0 if there was none.
    pub knee_per_s: u64,
    /// False if the venue sustained every rate, so the limit may be higher.
    pub is_knee_found: bool,
    pub steps: Vec<Step>,
}

/// Compares a run with the lowest p99 of the runs before it.
pub fn judge(report: &LoadReport, offered_per_s: u64, p99_min_ns: u64) -> Option<Saturation> {
    let completed_min = u128::from(offered_per_s) * u128::from(COMPLETED_PER_MILLE_MIN) / 1000;
    if u128::from(report.completed_per_s) < completed_min || report.counts.timed_out > 0 {
        Some(Saturation::Throughput)
    } else if report.all.p99 > p99_min_ns.saturating_mul(P99_FACTOR_MAX) && !report.spoiled.contains("p99") {
        Some(Saturation::Latency)
    } else if !report.is_valid() {
        Some(Saturation::Invalid)
    } else {
        None
    }
}

/// Runs `options` with one rate after another.
pub fn sweep<E>(
    options: &LoadOptions,
    range: Range,
    run: &mut dyn FnMut(&LoadOptions) -> Result<LoadReport, E>,
) -> Result<SweepReport, E> {
    let mut steps: Vec<Step> = Vec::new();
    let mut knee_per_s = 0;
    let mut p99_min_ns = u64::MAX;
    for offered_per_s in progress::track("rates", range.rates().into_iter()) {
        let pace = Pace::Rate { per_s: offered_per_s };
        let report = run(&LoadOptions { pace, ..options.clone() })?;
        let saturation = judge(&report, offered_per_s, p99_min_ns);
        if saturation.is_none() {
            knee_per_s = offered_per_s;
            p99_min_ns = p99_min_ns.min(report.all.p99);
        }
        steps.push(Step { offered_per_s, saturation, report });
        let is_over = |steps: &[Step]| steps.iter().all(|step| step.saturation.is_some());
        if steps.len() > SATURATED_STEPS_MAX && is_over(&steps[steps.len() - SATURATED_STEPS_MAX..]) {
            break;
        }
    }
    Ok(SweepReport {
        range,
        knee_per_s,
        is_knee_found: steps.last().is_some_and(|step| step.saturation.is_some()),
        steps,
    })
}

impl Report for SweepReport {
    fn setting(&self) -> Option<&Setting> {
        self.steps.first()?.report.setting()
    }

    fn invalid_reasons(&self) -> Vec<String> {
        Vec::from_iter((self.knee_per_s == 0).then(|| "the server sustained none of the rates".to_owned()))
    }
}

impl fmt::Display for SweepReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Step { report, .. }) = self.steps.first() {
            writeln!(f, "{} session(s), {}", report.sessions, report.profile)?;
        }
        let mut table =
            report_table(["offered/s", "completed/s", "p50 µs", "p99", "p99.9", "max", "spoiled by host pauses", ""]);
        for step in &self.steps {
            let all = &step.report.all;
            let note = match step.saturation {
                None => String::new(),
                Some(Saturation::Throughput) => "responses lag".to_owned(),
                Some(Saturation::Latency) => {
                    format!("p99 is over {P99_FACTOR_MAX} times its minimum")
                }
                Some(Saturation::Invalid) => format!("invalid: {}", step.report.invalid.join("; ")),
            };
            table.row(cells![
                step.offered_per_s,
                step.report.completed_per_s,
                us(all.p50),
                us(all.p99),
                us(all.p99_9),
                us(all.max),
                step.report.spoiled,
                note
            ]);
        }
        let knee = if self.is_knee_found { "knee:" } else { "no knee up to" };
        writeln!(f, "{table}{knee} {} requests/s", self.knee_per_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_rise_by_half_up_to_the_limit() {
        let range: Range = "1000:5000".parse().expect("valid");
        assert_eq!(range.rates(), [1000, 1500, 2250, 3375, 5000]);
        assert_eq!("1:3".parse::<Range>().expect("valid").rates(), [1, 2, 3]);
        assert_eq!("7:7".parse::<Range>().expect("valid").rates(), [7]);
        for wrong in ["", "5", "5:4", "0:4", "a:b"] {
            assert!(wrong.parse::<Range>().is_err(), "{wrong}");
        }
    }
}
