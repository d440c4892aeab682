//! The figures of `bench replicated`: ratios to the baseline, which of them the host's noise leaves valid, and the time
//! per stage.

use super::counts::{Count, RequestCounts};
use super::{Feed, ONE_AT_A_TIME, Policy, Route, SATURATED, Scenario};
use crate::html::Curves;
use lockstep_bench::load::report::{Bottleneck, LoadOutcome};
use lockstep_bench::load::stream::Class;
use lockstep_bench::measure::latency::{CurvePoint, Latency, Summary};
use lockstep_bench::measure::pauses::{Pauses, Spoiled};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::{median, percentile};
use lockstep_bench::runner::{Report, Target};
use lockstep_runtime::counters::STAGES;
use lockstep_runtime::counters::histogram::{CELLS, Distribution};
use serde::Serialize;
use std::collections::BTreeMap;

struct Percentile {
    name: &'static str,
    /// One in this many requests is slower.
    one_in: u64,
    pick: fn(&Summary) -> u64,
    /// The target. The median has none, because shared cores put the nodes' work in series (decision 0165).
    ratio_max: Option<f64>,
}

const PERCENTILES: [Percentile; 3] = [
    Percentile { name: "p50", one_in: 2, pick: |it| it.p50, ratio_max: None },
    Percentile { name: "p99", one_in: 100, pick: |it| it.p99, ratio_max: Some(2.0) },
    Percentile { name: "p99.9", one_in: 1_000, pick: |it| it.p99_9, ratio_max: Some(3.0) },
];
/// A percentile needs this many slower requests in all rounds together, and one in each round.
const TAIL_SAMPLES_MIN: u64 = 10;
/// The host is too noisy if the baseline's upper quartile of the rounds exceeds the lower one by more than this factor.
const BASELINE_SPREAD_MAX: u64 = 2;
/// Targets per request, for one direct request at a time and an idle feed. Six segments are the minimum: the request,
/// two appends, and a response to each.
const SEGMENTS_REPLICATED_MAX: f64 = 6.5;
const SEGMENTS_DURABLE_MAX: f64 = 7.0;
const SYSTEM_CALLS_REPLICATED_MAX: f64 = 11.0;

/// One round of one side.
#[derive(Default)]
pub(super) struct Run {
    latency: Latency,
    send_delay: Summary,
    completed_per_s: u64,
    bottleneck: Option<Bottleneck>,
    faults: Vec<String>,
    pauses: Pauses,
    spoiled: Spoiled,
}

impl Run {
    pub fn of(outcome: &LoadOutcome) -> Self {
        let mut latency = Latency::new();
        let report = &outcome.report;
        Class::ALL.into_iter().for_each(|class| latency.add(outcome.recorder.latency(class)));
        Self {
            latency,
            send_delay: report.send_delay,
            completed_per_s: report.completed_per_s,
            bottleneck: report.bottleneck,
            faults: report.faults.clone(),
            pauses: report.pauses,
            spoiled: report.spoiled.clone(),
        }
    }
}

/// The measurements of one case.
#[derive(Default)]
pub(super) struct Rounds {
    pub venue: Vec<Run>,
    pub baseline: Vec<Run>,
    stage_cells: Vec<u64>,
}

impl Rounds {
    /// Adds the difference between two readings of the nodes' stage histograms.
    pub fn add_stages(&mut self, before: &[u64], after: &[u64]) {
        self.stage_cells.resize(after.len(), 0);
        for (sum, (before, after)) in self.stage_cells.iter_mut().zip(before.iter().zip(after)) {
            *sum += after.saturating_sub(*before);
        }
    }
}

/// Whether a figure can be compared with the baseline's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Validity {
    Valid,
    TooFewSamples,
    /// One side did not keep up with the rate, so its latency depends on the duration.
    Overloaded,
    /// The generator could not saturate the baseline. The venue's own rate is valid, but the ratio is too high.
    UnsaturatedBaseline,
    /// The percentile shows the host's pauses.
    Spoiled,
    NoisyBaseline,
    /// On one side, the generator's send delay is more than half of the latency.
    LateGenerator,
}

/// The median, minimum and maximum of the rounds' ratios of venue to baseline.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub(super) struct Ratio {
    pub median: f64,
    pub lowest: f64,
    pub highest: f64,
}

impl Ratio {
    fn of(venue: &[u64], baseline: &[u64]) -> Self {
        let ratios = || venue.iter().zip(baseline).map(|(venue, baseline)| *venue as f64 / (*baseline).max(1) as f64);
        Self { median: median(ratios()), lowest: percentile(ratios(), 0), highest: percentile(ratios(), 100) }
    }
}

/// One percentile of one case. Latencies are medians of the rounds.
#[derive(Debug, Serialize)]
pub(super) struct Figure {
    pub venue_ns: u64,
    pub baseline_ns: u64,
    /// The generator's send delay in the baseline's rounds. Both latencies include such a delay.
    pub send_delay_ns: u64,
    pub ratio: Ratio,
    pub validity: Validity,
    /// This percentile of each stage in the leader, over all rounds and their warm-ups.
    pub stages_ns: BTreeMap<&'static str, u64>,
}

impl Figure {
    fn new(at: &Percentile, rounds: &Rounds) -> Self {
        let sides = [&rounds.venue, &rounds.baseline];
        let [venue, baseline] =
            sides.map(|runs| Vec::from_iter(runs.iter().map(|it| (at.pick)(&it.latency.summary()))));
        let [venue_delay_ns, send_delay_ns] = sides.map(|runs| median(runs.iter().map(|it| (at.pick)(&it.send_delay))));
        let venue_ns = median(venue.iter().copied());
        let baseline_ns = median(baseline.iter().copied());
        let samples = || rounds.venue.iter().map(|run| run.latency.count());
        let spoiled =
            rounds.venue.iter().zip(&rounds.baseline).map(|(venue, baseline)| [&venue.spoiled, &baseline.spoiled]);
        let validity = if samples().any(|it| it < at.one_in) || samples().sum::<u64>() < TAIL_SAMPLES_MIN * at.one_in {
            Validity::TooFewSamples
        } else if sides.iter().any(|runs| is_limited_by(Bottleneck::Venue, runs)) {
            Validity::Overloaded
        } else if Spoiled::in_median(at.name, spoiled) {
            Validity::Spoiled
        } else if is_noisy(&baseline) {
            Validity::NoisyBaseline
        } else if 2 * venue_delay_ns > venue_ns
            || 2 * send_delay_ns > baseline_ns
            || sides.iter().any(|runs| is_limited_by(Bottleneck::Generator, runs))
        {
            Validity::LateGenerator
        } else {
            Validity::Valid
        };
        let stages = STAGES.iter().zip(rounds.stage_cells.chunks(CELLS)).map(|(stage, cells)| {
            let ns = Distribution::from_cells(cells.iter().copied()).quantile_ns(1.0 - 1.0 / at.one_in as f64);
            (*stage, ns.unwrap_or(0))
        });
        let ratio = Ratio::of(&venue, &baseline);
        Self { venue_ns, baseline_ns, send_delay_ns, ratio, validity, stages_ns: stages.collect() }
    }
}

/// Whether this was the bottleneck in most rounds.
fn is_limited_by(bottleneck: Bottleneck, runs: &[Run]) -> bool {
    median(runs.iter().map(|run| run.bottleneck == Some(bottleneck)))
}

fn is_noisy(baseline: &[u64]) -> bool {
    let [lower, upper] = [25, 75].map(|percent| percentile(baseline.iter().copied(), percent));
    upper > BASELINE_SPREAD_MAX * lower
}

/// One combination of policy, path, rate and feed.
#[derive(Debug, Serialize)]
pub(super) struct Case {
    #[serde(flatten)]
    pub scenario: Scenario,
    pub counts: RequestCounts,
    /// The host's pauses in the timed rounds of both sides.
    pub pauses: Pauses,
    pub percentiles: BTreeMap<&'static str, Figure>,
    pub venue_per_s: u64,
    pub baseline_per_s: u64,
    pub throughput_ratio: Ratio,
    pub throughput_validity: Validity,
    elections: u64,
    /// Missing and unexpected responses.
    faults: Vec<String>,
    /// The percentile curves of venue and baseline, over all rounds.
    curve: [Vec<CurvePoint>; 2],
}

impl Case {
    pub fn new(scenario: Scenario, rounds: &Rounds, counts: RequestCounts, elections: u64) -> Self {
        let sides = [&rounds.venue, &rounds.baseline];
        let [venue, baseline] = sides.map(|runs| Vec::from_iter(runs.iter().map(|run| run.completed_per_s)));
        let mut faults = Vec::new();
        for (side, runs) in ["venue", "baseline"].into_iter().zip(sides) {
            let of_runs = runs.iter().flat_map(|run| &run.faults);
            faults.extend(of_runs.map(|fault| format!("{side}: {fault}")));
        }
        Self {
            scenario,
            counts,
            pauses: Pauses::sum(sides.into_iter().flatten().map(|run| run.pauses)),
            percentiles: PERCENTILES.iter().map(|at| (at.name, Figure::new(at, rounds))).collect(),
            throughput_ratio: Ratio::of(&venue, &baseline),
            throughput_validity: if is_limited_by(Bottleneck::Generator, &rounds.venue) {
                Validity::LateGenerator
            } else if is_noisy(&baseline) {
                Validity::NoisyBaseline
            } else if is_limited_by(Bottleneck::Generator, &rounds.baseline) {
                Validity::UnsaturatedBaseline
            } else {
                Validity::Valid
            },
            venue_per_s: median(venue),
            baseline_per_s: median(baseline),
            elections,
            faults,
            curve: sides.map(|runs| {
                let mut all = Latency::new();
                runs.iter().for_each(|run| all.add(&run.latency));
                all.curve()
            }),
        }
    }

    /// At saturation the latency follows from the window and the throughput, so it has no target.
    pub fn is_saturated(&self) -> bool {
        self.scenario.pace == SATURATED
    }

    fn has_valid_figure(&self) -> bool {
        if self.is_saturated() {
            return matches!(self.throughput_validity, Validity::Valid | Validity::UnsaturatedBaseline);
        }
        self.percentiles.values().any(|figure| figure.validity == Validity::Valid)
    }

    /// A count that is not available has no target.
    fn count_targets(&self, name: &str) -> Vec<Target> {
        let Scenario { policy, route: Route::Direct, pace: ONE_AT_A_TIME, feed: Feed::Idle } = self.scenario else {
            return Vec::new();
        };
        let RequestCounts { segments, system_calls, .. } = &self.counts;
        let limits = match policy {
            Policy::Replicated => vec![
                ("TCP segments", segments, SEGMENTS_REPLICATED_MAX),
                ("system calls", system_calls, SYSTEM_CALLS_REPLICATED_MAX),
            ],
            Policy::Durable => vec![("TCP segments", segments, SEGMENTS_DURABLE_MAX)],
        };
        let targets = limits.into_iter().filter_map(|(what, count, limit)| match count {
            Count::PerRequest(count) => Some(Target::at_most(&format!("{name}, {what} per request"), *count, limit)),
            Count::NotAvailable(_) => None,
        });
        targets.collect()
    }
}

#[derive(Debug, Serialize)]
pub struct ReplicatedReport {
    pub(super) setting: Setting,
    pub(super) nodes_version: String,
    pub(super) rounds: u32,
    pub(super) duration_ms: u64,
    pub(super) cases: BTreeMap<String, Case>,
    /// The leader's resident memory before the first request, by cluster.
    pub(super) empty_leader_mb: BTreeMap<String, u64>,
    #[serde(skip)]
    pub(super) has_details: bool,
}

impl ReplicatedReport {
    pub(super) fn elections(&self) -> u64 {
        self.cases.values().map(|case| case.elections).sum()
    }

    pub(super) fn curves(&self) -> Vec<Curves<'_>> {
        let cases = self.cases.iter();
        cases.map(|(heading, case)| Curves { heading, venue: &case.curve[0], baseline: &case.curve[1] }).collect()
    }
}

impl Report for ReplicatedReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        for (name, case) in &self.cases {
            reasons.extend(case.faults.iter().map(|fault| format!("{name}, {fault}")));
        }
        if !self.cases.values().any(Case::has_valid_figure) {
            reasons.push("no figure is valid".to_owned());
        }
        reasons
    }

    fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        if !self.has_details {
            return targets;
        }
        for (name, case) in self.cases.iter().filter(|(_, case)| !case.is_saturated()) {
            targets.extend(case.count_targets(name));
            for at in &PERCENTILES {
                let figure = &case.percentiles[at.name];
                if let (Validity::Valid, Some(ratio_max)) = (figure.validity, at.ratio_max) {
                    let ratio = figure.ratio.median;
                    targets.push(Target::at_most(&format!("{name}, {} ratio", at.name), ratio, ratio_max));
                }
            }
        }
        targets.push(Target::at_most("elections", self.elections() as f64, 0.0));
        targets
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicated::ReplicatedArgs;
    use clap::{Args, Command, FromArgMatches};
    use lockstep_bench::runner::{Document, Verdict};

    const SCENARIO: Scenario =
        Scenario { policy: Policy::Replicated, route: Route::Direct, pace: ONE_AT_A_TIME, feed: Feed::Idle };

    fn run(samples: u64, ns: u64) -> Run {
        let mut run = Run::default();
        (0..samples).for_each(|_| run.latency.record(ns));
        run
    }

    /// Each round has `samples` requests, all with the same latency.
    fn report(samples: u64, venue_ns: [u64; 3], baseline_ns: [u64; 3], send_delay_ns: u64) -> ReplicatedReport {
        let run = |ns| Run { send_delay: Summary { p50: send_delay_ns, ..Summary::default() }, ..run(samples, ns) };
        report_of(Rounds {
            venue: venue_ns.map(run).into(),
            baseline: baseline_ns.map(run).into(),
            ..Rounds::default()
        })
    }

    fn report_of(mut rounds: Rounds) -> ReplicatedReport {
        rounds.stage_cells = vec![0; STAGES.len() * CELLS];
        let counts = RequestCounts {
            segments: Count::PerRequest(6.0),
            system_calls: Count::NotAvailable("no tracefs".to_owned()),
            context_switches: Count::PerRequest(2.0),
        };
        ReplicatedReport {
            setting: Setting::new("", "", ""),
            nodes_version: String::new(),
            rounds: 3,
            duration_ms: 1,
            cases: [("case".to_owned(), Case::new(SCENARIO, &rounds, counts, 0))].into(),
            empty_leader_mb: BTreeMap::new(),
            has_details: true,
        }
    }

    #[test]
    fn a_percentile_that_is_spoiled_in_most_rounds_is_printed_but_not_missed() {
        for (paused_rounds, verdict) in [(1, Verdict::TargetMissed), (2, Verdict::Ok)] {
            let mut rounds = Rounds::default();
            for round in 0..3 {
                let mut venue = run(400, 100);
                venue.latency.add(&run(10, 17_000_000).latency);
                venue.pauses =
                    Pauses { observed_ns: 1, count: if round < paused_rounds { 10 } else { 0 }, ..venue.pauses };
                venue.spoiled = venue.pauses.in_closed_loop(1, 410);
                rounds.venue.push(venue);
                rounds.baseline.push(run(400, 100));
            }
            let report = report_of(rounds);
            let text = report.to_string();
            assert_eq!(report.verdict(), verdict, "{text}");
            assert_eq!(text.contains("no: host pauses"), verdict == Verdict::Ok, "{text}");
            assert!(text.contains("the host paused") && text.contains("1700"), "{text}");
        }
    }

    #[test]
    fn only_available_counts_have_targets() {
        let mut report = report(400, [100; 3], [100; 3], 0);
        assert_eq!(report.verdict(), Verdict::Ok);
        assert!(report.to_string().contains("not available: no tracefs"), "{report}");
        report.cases.get_mut("case").unwrap().counts.system_calls = Count::PerRequest(22.0);
        assert_eq!(report.verdict(), Verdict::TargetMissed);
    }

    /// The default run took five minutes, printed 200 lines, and ended in "TARGET MISSED".
    #[test]
    fn the_default_run_is_short_and_has_no_targets() {
        let matches = ReplicatedArgs::augment_args(Command::new("replicated")).get_matches_from(["replicated"]);
        let arguments = ReplicatedArgs::from_arg_matches(&matches).unwrap();
        let slow = || report(400, [900; 3], [100; 3], 0);
        let mut report = ReplicatedReport { cases: BTreeMap::new(), has_details: arguments.details, ..slow() };
        for scenario in arguments.policy.iter().flat_map(|policy| arguments.scenarios(*policy, true)) {
            let pauses = Pauses { observed_ns: 1, count: 1, run_queue_waits: 1, ..Pauses::default() };
            let case = Case { scenario, pauses, elections: 1, ..slow().cases.remove("case").unwrap() };
            report.cases.insert(scenario.name(), case);
        }
        // Warm-ups and the starts of the nodes need the rest of two minutes.
        let runs = report.cases.len() as u32 * (2 * arguments.rounds + 1);
        assert!((arguments.duration * runs).as_secs() <= 70);
        let text = Document::new("replicated", &report).to_string();
        // An invalid run adds one line on standard error.
        assert!(text.lines().count() < 30, "{text}");
        assert!(report.cases.keys().all(|name| text.contains(name)), "{text}");
        assert!(text.contains("6 election(s)") && text.ends_with("verdict: ok\n"), "{text}");
        report.cases.values_mut().next().unwrap().faults.push("a request got no response".to_owned());
        assert_eq!(report.verdict(), Verdict::Invalid);
    }

    #[test]
    fn a_saturated_rate_needs_a_steady_baseline() {
        for (highest_per_s, verdict) in [(200, Verdict::Ok), (201, Verdict::Invalid)] {
            let runs = || [100, 100, highest_per_s].map(|completed_per_s| Run { completed_per_s, ..run(400, 100) });
            let mut report = report_of(Rounds { venue: runs().into(), baseline: runs().into(), ..Rounds::default() });
            report.cases.get_mut("case").unwrap().scenario.pace = SATURATED;
            assert_eq!(report.verdict(), verdict);
        }
    }

    /// Regression: an overloaded venue was reported as a late generator, and a generator at its limit not at all.
    #[test]
    fn a_figure_names_its_bottleneck() {
        let case = |venue, baseline| {
            let runs = |bottleneck| Vec::from([(); 3].map(|()| Run { bottleneck, ..run(400, 100) }));
            report_of(Rounds { venue: runs(venue), baseline: runs(baseline), ..Rounds::default() })
                .cases
                .remove("case")
                .unwrap()
        };
        assert_eq!(case(Some(Bottleneck::Venue), None).percentiles["p50"].validity, Validity::Overloaded);
        assert_eq!(case(Some(Bottleneck::Generator), None).throughput_validity, Validity::LateGenerator);
        assert_eq!(case(None, Some(Bottleneck::Generator)).throughput_validity, Validity::UnsaturatedBaseline);
    }

    #[test]
    fn a_ratio_pairs_the_rounds() {
        let report = report(400, [110, 450, 240], [100, 150, 200], 0);
        let ratio = report.cases["case"].percentiles["p50"].ratio;
        assert_eq!(ratio, Ratio { median: 1.2, lowest: 1.1, highest: 3.0 });
    }

    #[test]
    fn only_valid_ratios_have_targets_and_a_run_needs_one() {
        use Validity::{LateGenerator, NoisyBaseline, TooFewSamples, Valid};
        for (report, validity, verdict) in [
            (report(400, [120; 3], [100; 3], 50), [Valid, Valid, TooFewSamples], Verdict::Ok),
            (report(4_000, [210; 3], [100; 3], 0), [Valid; 3], Verdict::TargetMissed),
            (report(4_000, [100; 3], [100, 100, 201], 0), [NoisyBaseline; 3], Verdict::Invalid),
            (report(4_000, [130; 3], [100; 3], 51), [LateGenerator, Valid, Valid], Verdict::Ok),
            (report(3, [100; 3], [100; 3], 0), [TooFewSamples; 3], Verdict::Invalid),
            (report(0, [100; 3], [100; 3], 0), [TooFewSamples; 3], Verdict::Invalid),
        ] {
            let found = Vec::from_iter(report.cases["case"].percentiles.values().map(|figure| figure.validity));
            assert_eq!((found, report.verdict()), (validity.to_vec(), verdict));
        }
    }
}
