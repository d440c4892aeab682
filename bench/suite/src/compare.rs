//! `bench compare A B`: compares two sets of reports of one bench by their medians and spread, and gives a verdict.
//!
//! A file holds one or more concatenated JSON reports of the same kind (`… --json >> A.json`). A
//! figure's name determines its direction: lower is better for percentiles and names that end in
//! `_ns`, higher for names that end in `_per_s`. All runs in a report and all reports in a file are
//! samples of one figure. Reports that are invalid, or differ in kind or settings, are not
//! compared.

use crate::measure::setting::Setting;
use crate::measure::stats::percentile;
use crate::runner::table::{cells, per_mille, report_table};
use crate::runner::{Report, Target, file_error};
use anyhow::{Result, anyhow};
use clap::Args;
use lockstep_runtime::notation::parse_percent;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// Maximum number of reports in one file.
const REPORTS_MAX: usize = 10_000;
/// Report fields that describe the measurement and are not results.
const NOT_FIGURES: [&str; 19] = [
    "pauses",
    "targets",
    "setting",
    "pace",
    "mix",
    "counts",
    "curve",
    "slower",
    "tail",
    "buckets",
    "intervals",
    "server",
    "neighbours",
    "venue_threads",
    "own_threads",
    "send_delay",
    "range",
    "decades",
    "gaps",
];
/// Settings that must be equal, as paths into `setting`.
const SETTINGS: [&[&str]; 8] = [
    &["driver"],
    &["policy"],
    &["layout"],
    &["build"],
    &["machine", "cpu_model"],
    &["machine", "cores"],
    &["machine", "kernel"],
    &["machine", "clock_source"],
];
/// Options that must be equal, as fields of the whole report.
const OPTIONS: [&str; 7] = ["bench", "pace", "profile", "mix", "sessions", "duration_ns", "range"];
/// Names of latencies without a unit.
const PERCENTILES: [&str; 11] = ["min", "mean", "max", "p50", "p90", "p99", "p99_9", "p99_99", "p95", "p75", "median"];

#[derive(Clone, Debug, Args)]
pub struct CompareArgs {
    /// File with the reports before the change.
    pub before: PathBuf,
    /// File with the reports after the change.
    pub after: PathBuf,
    /// A smaller difference of the medians counts as no change
    #[arg(long, value_name = "PERCENT", default_value = "5%", value_parser = parse_percent)]
    pub tolerance: u32,
    /// Compare even if settings or options differ.
    #[arg(long)]
    pub any_setting: bool,
}

/// Which direction of a figure is better.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Better {
    Low,
    High,
}

/// How a figure has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Better,
    /// The difference is within the tolerance, or the spreads overlap.
    None,
    Worse,
    /// Pauses of the host have spoiled this percentile in at least one run.
    Spoiled,
}

/// The samples of a figure in one file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Samples {
    pub count: usize,
    pub min: u64,
    pub median: u64,
    pub max: u64,
}

/// One figure.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Figure {
    pub name: String,
    pub better: Better,
    pub before: Samples,
    pub after: Samples,
    /// The median after the change, per mille of the median before.
    pub ratio_per_mille: u64,
    pub change: Change,
}

/// The result of a comparison.
#[derive(Clone, Debug, Serialize)]
pub struct CompareReport {
    pub tolerance_percent: f64,
    pub figures: Vec<Figure>,
    /// Why the two cannot be compared; empty if they can.
    #[serde(skip)]
    not_comparable: Vec<String>,
}

impl CompareReport {
    pub fn count(&self, change: Change) -> usize {
        let figures = self.figures.iter();
        figures.filter(|figure| figure.change == change).count()
    }
}

pub fn run(arguments: &CompareArgs) -> Result<CompareReport> {
    let (before, after) = (read(&arguments.before)?, read(&arguments.after)?);
    Ok(compare(&before, &after, f64::from(arguments.tolerance) / 100.0, arguments.any_setting))
}

fn read(path: &Path) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(path).map_err(file_error(path))?;
    let wrong = |what: String| anyhow!("{} is not a file of JSON reports: {what}", path.display());
    let reports: Vec<Value> = serde_json::Deserializer::from_str(&text)
        .into_iter()
        .take(REPORTS_MAX)
        .collect::<Result<_, _>>()
        .map_err(|error| wrong(error.to_string()))?;
    match reports.iter().find(|report| !report.is_object()) {
        Some(_) => Err(wrong("a report is a JSON object".to_owned())),
        None if reports.is_empty() => Err(wrong("it is empty".to_owned())),
        None => Ok(reports),
    }
}

/// Compares `after` with `before`.
pub fn compare(before: &[Value], after: &[Value], tolerance_percent: f64, any_setting: bool) -> CompareReport {
    let (old, new) = (figures_of(before), figures_of(after));
    let mut not_comparable = Vec::new();
    for (side, reports) in [("before", before), ("after", after)] {
        let invalid = reports.iter().filter(|report| is_invalid(report)).count();
        if invalid > 0 {
            not_comparable.push(format!("{side}: {invalid} report(s) or runs are invalid"));
        }
    }
    if !any_setting {
        not_comparable.extend(differences(before, after));
    }
    let is_spoiled = |percentile: &str| before.iter().chain(after).any(|report| has_spoiled(report, percentile));
    let figures: Vec<_> = old
        .iter()
        .filter_map(|(name, (better, before))| {
            let (_, after) = new.get(name)?;
            let figure = figure(name, *better, before, after, tolerance_percent);
            Some(if name.split('.').any(is_spoiled) { Figure { change: Change::Spoiled, ..figure } } else { figure })
        })
        .collect();
    if figures.is_empty() {
        not_comparable.push("the reports have no figure in common".to_owned());
    }
    CompareReport { tolerance_percent, figures, not_comparable }
}

/// Each figure's direction and samples, by name.
type Figures = BTreeMap<String, (Better, Vec<u64>)>;

fn figures_of(reports: &[Value]) -> Figures {
    let mut figures = Figures::new();
    reports.iter().for_each(|report| collect(report, &mut Vec::new(), &mut figures));
    figures
}

fn collect<'a>(value: &'a Value, path: &mut Vec<&'a str>, figures: &mut Figures) {
    match value {
        Value::Object(fields) => {
            // Each step of a sweep is a separate figure with its rate in the name.
            let rate = fields.get("offered_per_s").map(Value::to_string);
            for (name, value) in fields {
                if NOT_FIGURES.contains(&name.as_str()) || name == "offered_per_s" {
                    continue;
                }
                match &rate {
                    Some(rate) => {
                        let mut inner = Figures::new();
                        collect(value, &mut vec![name], &mut inner);
                        let outer = path.join(".");
                        for (name, (better, samples)) in inner {
                            let name = format!("{outer}[{rate}/s].{name}");
                            let entry = figures.entry(name).or_insert((better, Vec::new()));
                            entry.1.extend(samples);
                        }
                    }
                    None => {
                        path.push(name);
                        collect(value, path, figures);
                        path.pop();
                    }
                }
            }
        }
        Value::Array(values) => values.iter().for_each(|value| collect(value, path, figures)),
        Value::Number(number) => {
            let sample = number.as_u64().or_else(|| number.as_f64().map(|f| f as u64));
            if let (Some(better), Some(sample)) = (better_of(path), sample) {
                let entry = figures.entry(path.join("."));
                entry.or_insert((better, Vec::new())).1.push(sample);
            }
        }
        _ => {}
    }
}

/// Which direction is better for the figure at `path`, or `None` if it is not a figure.
fn better_of(path: &[&str]) -> Option<Better> {
    let name = path.last()?;
    let options = ["warm_up_ns", "duration_ns", "clock_read_ns", "threshold_ns"];
    if options.contains(name) {
        return None;
    }
    if name.ends_with("_per_s") {
        return Some(Better::High);
    }
    let is_latency = PERCENTILES.contains(name) || name.ends_with("_ns");
    is_latency.then_some(Better::Low)
}

fn samples(values: &[u64]) -> Samples {
    let [min, median, max] = [0, 50, 100].map(|percent| percentile(values.iter().copied(), percent));
    Samples { count: values.len(), min, median, max }
}

fn figure(name: &str, better: Better, before: &[u64], after: &[u64], tolerance: f64) -> Figure {
    let (before, after) = (samples(before), samples(after));
    let ratio = u128::from(after.median) * 1000 / u128::from(before.median.max(1));
    let ratio_per_mille = u64::try_from(ratio).unwrap_or(u64::MAX);
    let overlap = before.min <= after.max && after.min <= before.max;
    // A single sample has no spread that could overlap.
    let is_noise = overlap && before.count.max(after.count) > 1;
    let is_same = before.median == after.median;
    let change = if is_same || is_noise || ratio_per_mille.abs_diff(1000) as f64 <= tolerance * 10.0 {
        Change::None
    } else if (ratio_per_mille < 1000) == (better == Better::Low) {
        Change::Better
    } else {
        Change::Worse
    };
    Figure { name: name.to_owned(), better, before, after, ratio_per_mille, change }
}

/// Returns whether the report, or a run in it, is marked invalid.
fn is_invalid(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.iter().any(|(name, value)| match name.as_str() {
            "invalid" => value.as_array().is_some_and(|reasons| !reasons.is_empty()),
            // A sweep ends at its first invalid run, so that run is part of a valid result.
            "steps" => false,
            _ => is_invalid(value),
        }),
        Value::Array(values) => values.iter().any(is_invalid),
        _ => false,
    }
}

/// Returns whether the report, or a run in it, lists this percentile as spoiled.
fn has_spoiled(value: &Value, percentile: &str) -> bool {
    match value {
        Value::Object(fields) => match fields.get("spoiled") {
            Some(Value::Array(names)) => names.iter().any(|name| name == percentile),
            _ => fields.values().any(|value| has_spoiled(value, percentile)),
        },
        Value::Array(values) => values.iter().any(|value| has_spoiled(value, percentile)),
        _ => false,
    }
}

/// The first `setting` in a report.
fn setting(value: &Value) -> Option<&Value> {
    match value {
        Value::Object(fields) => fields.get("setting").or_else(|| fields.values().find_map(setting)),
        Value::Array(values) => values.iter().find_map(setting),
        _ => None,
    }
}

/// The settings that are not equal in all reports.
fn differences(before: &[Value], after: &[Value]) -> Vec<String> {
    let all = || before.iter().chain(after);
    let mut found = Vec::new();
    let mut note = |name: String, values: Vec<String>| {
        if let Some(other) = values.iter().find(|value| **value != values[0]) {
            found.push(format!("{name} differs: {} and {other}", values[0]));
        }
    };
    for path in SETTINGS {
        let at = |report: &Value| {
            let value = path.iter().try_fold(setting(report)?, |value, name| value.get(name))?;
            Some(value.to_string())
        };
        let values = all().map(|report| at(report).unwrap_or_default());
        note(path.join("."), values.collect());
    }
    for name in OPTIONS {
        let values = all().map(|report| report.get(name).map(Value::to_string));
        note(name.to_owned(), values.map(Option::unwrap_or_default).collect());
    }
    found
}

impl Report for CompareReport {
    fn setting(&self) -> Option<&Setting> {
        None
    }

    fn invalid_reasons(&self) -> Vec<String> {
        self.not_comparable.clone()
    }

    fn targets(&self) -> Vec<Target> {
        vec![Target::at_most("figures that are worse", self.count(Change::Worse) as f64, 0.0)]
    }
}

impl fmt::Display for CompareReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table =
            report_table(["figure", "before", "after", "ratio", "range before (samples)", "range after", ""]);
        let range = |it: &Samples| format!("{}..{} ({})", it.min, it.max, it.count);
        for it in &self.figures {
            let change = match it.change {
                Change::Better => "better",
                Change::None => "",
                Change::Worse => "WORSE",
                Change::Spoiled => "spoiled by host pauses",
            };
            table.row(cells![
                it.name,
                it.before.median,
                it.after.median,
                per_mille(it.ratio_per_mille),
                range(&it.before),
                range(&it.after),
                change
            ]);
        }
        writeln!(
            f,
            "{table}{} better, {} unchanged within {}% or the spread",
            self.count(Change::Better),
            self.count(Change::None),
            self.tolerance_percent
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::Verdict;
    use serde_json::json;

    fn report(p99: u64, per_s: u64, policy: &str) -> Value {
        json!({
            "bench": "load",
            "setting": {"policy": policy, "machine": {"cores": 2}, "clock_read_ns": 20},
            "duration_ns": 1000, "completed_per_s": per_s, "counts": {"sent": 5},
            "all": {"count": 9, "p99": p99}, "send_delay": {"p99": 1}, "invalid": [],
        })
    }

    fn change(report: &CompareReport, name: &str) -> Change {
        let figure = report.figures.iter().find(|figure| figure.name == name);
        figure.map(|figure| figure.change).expect(name)
    }

    #[test]
    fn compares_medians_by_direction_tolerance_and_spread() {
        let many = |p99s: [u64; 3], per_s| p99s.map(|p99| report(p99, per_s, "local")).to_vec();
        let before = many([100, 110, 120], 1_000);
        let slower = compare(&before, &many([200, 210, 220], 1_100), 5.0, false);
        assert_eq!(slower.verdict(), Verdict::TargetMissed, "{slower}");
        assert_eq!(change(&slower, "all.p99"), Change::Worse);
        assert_eq!(change(&slower, "completed_per_s"), Change::Better);
        assert_eq!(slower.figures.len(), 2, "{slower}");
        let figure = &slower.figures[0];
        let samples = (figure.before.min, figure.before.median, figure.before.max);
        assert_eq!((samples, figure.ratio_per_mille), ((100, 110, 120), 1909));
        // The medians differ by more than the tolerance, but the spreads overlap.
        let noisy = compare(&before, &many([119, 150, 160], 1_000), 5.0, false);
        assert_eq!(change(&noisy, "all.p99"), Change::None);
        let near = compare(&before[..1], &[report(104, 1_000, "local")], 5.0, false);
        assert_eq!(near.verdict(), Verdict::Ok, "{near}");
        let far = compare(&before[..1], &[report(106, 1_000, "local")], 5.0, false);
        assert_eq!(far.verdict(), Verdict::TargetMissed, "{far}");
    }

    #[test]
    fn a_spoiled_percentile_is_not_worse() {
        for (spoiled, expected) in [("p99", Change::Spoiled), ("max", Change::Worse)] {
            let mut after = report(17_000, 1_000, "local");
            after["spoiled"] = json!([spoiled]);
            assert_eq!(change(&compare(&[report(100, 1_000, "local")], &[after], 5.0, false), "all.p99"), expected);
        }
    }

    #[test]
    fn rejects_incomparable_reports() {
        let before = [report(100, 1_000, "local")];
        let other = [report(100, 1_000, "durable")];
        let refused = compare(&before, &other, 5.0, false);
        assert_eq!(refused.verdict(), Verdict::Invalid, "{refused}");
        assert!(refused.invalid_reasons()[0].contains("policy differs"), "{refused}");
        assert_eq!(compare(&before, &other, 5.0, true).verdict(), Verdict::Ok);
        let mut invalid = report(100, 1_000, "local");
        invalid["invalid"] = json!(["the generator was late"]);
        let refused = compare(&before, &[invalid], 5.0, true);
        assert_eq!(refused.verdict(), Verdict::Invalid, "{refused}");
        let strange = [json!({"bench": "other", "text": "x"})];
        assert_eq!(compare(&before, &strange, 5.0, true).verdict(), Verdict::Invalid);
    }

    #[test]
    fn rounds_are_samples_and_steps_are_figures() {
        let baseline = json!({"venue": [{"all": {"p50": 3}}, {"all": {"p50": 5}}], "baseline": []});
        let figures = figures_of(&[baseline]);
        assert_eq!(figures["venue.all.p50"], (Better::Low, vec![3, 5]));
        let step = |rate, p50| json!({"offered_per_s": rate, "report": {"all": {"p50": p50}}});
        let sweep = json!({"knee_per_s": 7, "steps": [step(10, 1), step(20, 2)]});
        let figures = figures_of(&[sweep]);
        assert_eq!(figures["knee_per_s"], (Better::High, vec![7]));
        assert_eq!(figures["steps[10/s].report.all.p50"], (Better::Low, vec![1]));
        assert_eq!(figures["steps[20/s].report.all.p50"], (Better::Low, vec![2]));
    }

    #[test]
    fn reads_concatenated_reports_and_rejects_other_files() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("a.json");
        let one = report(1, 2, "local");
        std::fs::write(&path, format!("{one}\n{one:#}\n")).expect("written");
        assert_eq!(read(&path).expect("two reports").len(), 2);
        for wrong in ["", "[1]", "{", "{} x"] {
            std::fs::write(&path, wrong).expect("written");
            let error = read(&path).expect_err(wrong);
            assert!(error.to_string().contains("not a file of JSON reports"), "{error}");
        }
        let error = read(&directory.path().join("absent")).unwrap_err().to_string();
        assert!(error.contains("absent: No such file"), "{error}");
    }
}
