//! Renders a report as a self-contained HTML file without scripts.
//!
//! ```text
//! percentile curve · latency over time · throughput against latency · histogram · the text report
//! ```
//! It shows the content of the report and calculates nothing itself.

mod chart;

use anyhow::Result;
use chart::{Axis, Chart, Mark, Scale, Series};
use lockstep_bench::load::baseline::BaselineReport;
use lockstep_bench::load::report::LoadReport;
use lockstep_bench::load::sweep::SweepReport;
use lockstep_bench::measure::latency::{CurvePoint, Summary};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::runner::{Document, Report};
use std::fmt::Write;

const STYLE: &str = "body{font:14px sans-serif;max-width:900px;margin:2em auto;color:#222}\
svg{width:100%;height:auto}pre{background:#f6f6f6;padding:1em;overflow-x:auto}\
h2{margin-bottom:.2em}p{margin:.2em 0}";

/// A report that can be shown as an HTML page.
pub trait Page: Report {
    /// Title of the page.
    fn title(&self) -> String;
    /// The runs of the report, each with a name.
    fn runs(&self) -> Vec<(String, &LoadReport)>;
    /// Points for the chart of throughput and latency.
    fn throughput(&self) -> Vec<Series>;
}

/// The whole page.
pub fn page(bench: &str, report: &impl Page) -> Result<String> {
    let runs = report.runs();
    let (over_time, of) = over_time(&runs);
    let histogram = histogram(&runs);
    let charts = [
        ("Percentiles", "all runs", curve(runs.iter().map(|(name, run)| (name.as_str(), &run.curve[..])))),
        ("Latency over time", of.as_str(), over_time),
        ("Throughput against latency", "", throughput(report.throughput())),
        ("Histogram", of.as_str(), histogram),
    ];
    render(&report.title(), report.setting(), charts.into(), &Document::new(bench, report).to_string())
}

/// The percentile curves of one comparison.
#[derive(Debug)]
pub struct Curves<'a> {
    pub heading: &'a str,
    pub venue: &'a [CurvePoint],
    pub baseline: &'a [CurvePoint],
}

/// A page with one percentile chart for each comparison.
pub fn percentile_page(bench: &str, title: &str, report: &impl Report, curves: &[Curves<'_>]) -> Result<String> {
    let charts = curves
        .iter()
        .map(|it| (it.heading, "all rounds", curve([("venue", it.venue), ("baseline", it.baseline)].into_iter())));
    render(title, report.setting(), charts.collect(), &Document::new(bench, report).to_string())
}

/// Each chart has a heading and a note.
fn render(title: &str, setting: Option<&Setting>, charts: Vec<(&str, &str, Chart)>, text: &str) -> Result<String> {
    let title = escape(title);
    let mut out = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"/>\
         <title>{title}</title>\n<style>{STYLE}</style></head><body>\n<h1>{title}</h1>\n"
    );
    if let Some(setting) = setting {
        // Writing to a string cannot fail, here and below.
        let _ = writeln!(out, "<pre>{}</pre>", escape(&setting.to_string()));
    }
    for (heading, note, chart) in charts {
        let _ = writeln!(out, "<h2>{heading}</h2>\n<p>{}</p>\n{}", escape(note), chart.svg()?);
    }
    let _ = writeln!(out, "<h2>Report</h2>\n<pre>{}</pre>", escape(text));
    out.push_str("</body></html>\n");
    Ok(out)
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

const LATENCY: Axis = Axis { label: "latency", format: duration };

/// `250 ns`, `1.5 µs`, `20 ms`.
fn duration(ns: f64) -> String {
    let (value, unit) = match ns {
        ns if ns >= 1e9 => (ns / 1e9, "s"),
        ns if ns >= 1e6 => (ns / 1e6, "ms"),
        ns if ns >= 1e3 => (ns / 1e3, "µs"),
        ns => (ns, "ns"),
    };
    format!("{} {unit}", (value * 100.0).round() / 100.0)
}

/// `1.5 k`, `2 M`.
fn number(value: f64) -> String {
    let (value, unit) = match value {
        value if value >= 1e6 => (value / 1e6, " M"),
        value if value >= 1e3 => (value / 1e3, " k"),
        value => (value, ""),
    };
    format!("{}{unit}", (value * 100.0).round() / 100.0)
}

/// Formats "one in 1,000" as `99.9 %`.
fn percentile(one_in: f64) -> String {
    format!("{} %", ((1.0 - 1.0 / one_in) * 1e8).round() / 1e6)
}

fn curve<'a>(curves: impl Iterator<Item = (&'a str, &'a [CurvePoint])>) -> Chart {
    let series = curves.map(|(name, curve)| Series {
        name: name.to_owned(),
        mark: Mark::Line,
        points: curve.iter().map(|point| (point.one_in as f64, point.ns as f64)).collect(),
    });
    Chart {
        x: Axis { label: "percentile", format: percentile },
        x_scale: Scale::Log,
        y: LATENCY,
        series: series.collect(),
    }
}

/// The chart of the first run, and its name.
fn over_time(runs: &[(String, &LoadReport)]) -> (Chart, String) {
    let mut series = Vec::new();
    if let Some((_, run)) = runs.first() {
        type Pick = fn(&Summary) -> u64;
        let picks: [(&str, Pick); 3] = [("p50", |s| s.p50), ("p99", |s| s.p99), ("max", |s| s.max)];
        for (name, pick) in picks {
            let points = run.intervals.iter().map(|i| (i.from_ns as f64, pick(&i.summary) as f64));
            series.push(Series { name: name.to_owned(), mark: Mark::Line, points: points.collect() });
        }
    }
    let chart = Chart {
        x: Axis { label: "time since the start of the measurement", format: duration },
        x_scale: Scale::Linear,
        y: LATENCY,
        series,
    };
    let name = runs.first().map(|(name, _)| name.clone());
    (chart, name.unwrap_or_default())
}

fn throughput(series: Vec<Series>) -> Chart {
    Chart { x: Axis { label: "responses/s", format: number }, x_scale: Scale::Linear, y: LATENCY, series }
}

fn histogram(runs: &[(String, &LoadReport)]) -> Chart {
    let series = runs.first().map(|(name, run)| {
        // A bar ends where the next one begins, so one more point is needed for the last.
        let ends = run.buckets.last().map(|bucket| (bucket.to_ns as f64, 1.0));
        let points = run.buckets.iter().map(|bucket| (bucket.from_ns.max(1) as f64, bucket.count as f64));
        Series { name: name.clone(), mark: Mark::Bars, points: points.chain(ends).collect() }
    });
    Chart {
        x: LATENCY,
        x_scale: Scale::Log,
        y: Axis { label: "requests", format: number },
        series: series.into_iter().collect(),
    }
}

fn dots(name: &str, points: impl Iterator<Item = (f64, f64)>, mark: Mark) -> Series {
    Series { name: name.to_owned(), mark, points: points.collect() }
}

/// For each interval of a run: the rate of responses, and their latency.
fn interval_dots(name: &str, run: &LoadReport) -> Vec<Series> {
    let rate = |count: u64, ns: u64| count as f64 * 1e9 / ns.max(1) as f64;
    let of = |suffix: &str, pick: fn(&Summary) -> u64| {
        let points = run.intervals.iter().map(|i| (rate(i.responses, i.length_ns), pick(&i.summary) as f64));
        dots(&format!("{name} {suffix}"), points, Mark::Dots)
    };
    vec![of("p50", |s| s.p50), of("p99", |s| s.p99)]
}

impl Page for LoadReport {
    fn title(&self) -> String {
        format!("Load: {} sessions", self.sessions)
    }

    fn runs(&self) -> Vec<(String, &LoadReport)> {
        vec![("run".to_owned(), self)]
    }

    fn throughput(&self) -> Vec<Series> {
        interval_dots("interval", self)
    }
}

impl Page for BaselineReport {
    fn title(&self) -> String {
        format!("Venue against baseline, {} rounds", self.venue.len())
    }

    fn runs(&self) -> Vec<(String, &LoadReport)> {
        named("venue", &self.venue)
            .chain(named("baseline", &self.baseline))
            .chain(named("half load", self.half_runs()))
            .collect()
    }

    fn throughput(&self) -> Vec<Series> {
        vec![p99_by_rate("venue", &self.venue), p99_by_rate("baseline", &self.baseline)]
    }
}

/// The runs of one side, numbered from 1.
fn named<'a>(name: &'static str, runs: &'a [LoadReport]) -> impl Iterator<Item = (String, &'a LoadReport)> {
    (1..).zip(runs).map(move |(i, run): (usize, _)| (format!("{name} {i}"), run))
}

/// p99 against the rate of responses, with a dot for each run of one side.
fn p99_by_rate(name: &str, runs: &[LoadReport]) -> Series {
    let points = runs.iter().map(|run| (run.completed_per_s as f64, run.all.p99 as f64));
    dots(&format!("{name} p99"), points, Mark::Dots)
}

impl Page for SweepReport {
    fn title(&self) -> String {
        let limit = if self.is_knee_found { "" } else { "at least " };
        format!("Sweep: the venue sustains {limit}{} requests/s", self.knee_per_s)
    }

    /// The highest sustained rate comes first.
    fn runs(&self) -> Vec<(String, &LoadReport)> {
        let knee_per_s = self.knee().map(|knee| knee.offered_per_s);
        let mut steps = Vec::from_iter(&self.steps);
        steps.sort_by_key(|step| Some(step.offered_per_s) != knee_per_s);
        steps.into_iter().map(|step| (format!("{}/s", step.offered_per_s), &step.report)).collect()
    }

    /// The lines connect only points that show the venue.
    fn throughput(&self) -> Vec<Series> {
        type Pick = fn(&Summary) -> u64;
        let picks: [(&str, Pick); 3] = [("p50", |s| s.p50), ("p99", |s| s.p99), ("p99.9", |s| s.p99_9)];
        let mut all = Vec::new();
        let mut spoiled = dots("invalid: late generator or host pauses", std::iter::empty(), Mark::Dots);
        for (name, pick) in picks {
            let mut line = dots(name, std::iter::empty(), Mark::Line);
            for step in &self.steps {
                let series = if step.shows_venue(name, pick) { &mut line } else { &mut spoiled };
                series.points.push((step.report.completed_per_s as f64, pick(&step.report.all) as f64));
            }
            all.push(line);
        }
        all.into_iter().chain([spoiled]).filter(|series| !series.points.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that every element is closed by its own end tag, in the right order, as in XML.
    pub fn assert_well_formed(page: &str) {
        let mut open = Vec::new();
        let mut rest = page;
        while let Some(at) = rest.find('<') {
            let end = at + rest[at..].find('>').expect("an element ends");
            let element = &rest[at + 1..end];
            rest = &rest[end + 1..];
            let name = |text: &str| {
                let end = text.find(|c: char| !c.is_ascii_alphanumeric());
                text[..end.unwrap_or(text.len())].to_owned()
            };
            if element.starts_with('!') || element.ends_with('/') {
                continue;
            } else if let Some(closed) = element.strip_prefix('/') {
                assert_eq!(open.pop().as_deref(), Some(closed), "{element}");
            } else {
                assert_eq!(element.matches('"').count() % 2, 0, "{element}");
                open.push(name(element));
            }
        }
        assert!(open.is_empty(), "{open:?}");
    }

    #[test]
    fn charts_are_well_formed_for_any_points() {
        let axis = Axis { label: "a & <b>", format: duration };
        for x_scale in [Scale::Linear, Scale::Log] {
            for points in [vec![], vec![(5.0, 5.0)], vec![(0.0, 0.0), (1.0, f64::NAN), (1e9, 1e12), (3.0, 0.1)]] {
                let series = [Mark::Line, Mark::Dots, Mark::Bars].map(|mark| Series {
                    name: "<\"s\">".to_owned(),
                    mark,
                    points: points.clone(),
                });
                let chart = Chart { x: axis, x_scale, y: axis, series: series.to_vec() };
                let svg = chart.svg().unwrap();
                assert_well_formed(&svg);
                assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
            }
        }
    }

    #[test]
    fn values_are_shown_with_their_unit() {
        assert_eq!(duration(250.0), "250 ns");
        assert_eq!(duration(1_500.0), "1.5 µs");
        assert_eq!(duration(2e9), "2 s");
        assert_eq!(number(1_500_000.0), "1.5 M");
        assert_eq!(percentile(1000.0), "99.9 %");
        assert_eq!(percentile(1.0), "0 %");
    }
}
