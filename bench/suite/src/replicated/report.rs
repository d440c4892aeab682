//! The figures of `bench replicated`: ratios to the baseline, which of them the host's noise leaves valid, and the time per stage.

use crate::html::Curves;
use crate::load::recorder::Counts;
use crate::load::report::{LoadOutcome, response_faults};
use crate::load::run::Pace;
use crate::load::stream::Class;
use crate::measure::latency::{CurvePoint, Latency, Summary};
use crate::measure::setting::Setting;
use crate::measure::stats::{median, percentile};
use crate::runner::table::{cells, decimal, report_table};
use crate::runner::{Report, Target};
use lockstep_runtime::counters::STAGES;
use lockstep_runtime::histogram::{CELLS, Distribution};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

struct Percentile {
    name: &'static str,
    /// One in this many requests is slower.
    one_in: u64,
    pick: fn(&Summary) -> u64,
    /// The target.
    ratio_max: f64,
}

const PERCENTILES: [Percentile; 3] = [
    Percentile { name: "p50", one_in: 2, pick: |it| it.p50, ratio_max: 1.25 },
    Percentile { name: "p99", one_in: 100, pick: |it| it.p99, ratio_max: 2.0 },
    Percentile { name: "p99.9", one_in: 1_000, pick: |it| it.p99_9, ratio_max: 3.0 },
];
/// A percentile needs this many slower requests in all rounds together, and one in each round.
const TAIL_SAMPLES_MIN: u64 = 10;
/// The host is too noisy if the baseline's upper quartile of the rounds exceeds the lower one by more than this factor.
const BASELINE_SPREAD_MAX: u64 = 2;

/// One round of one side.
#[derive(Default)]
pub(super) struct Run {
    latency: Latency,
    send_delay: Summary,
    completed_per_s: u64,
    counts: Counts,
}

impl Run {
    pub fn of(outcome: &LoadOutcome) -> Self {
        let (mut latency, report) = (Latency::new(), &outcome.report);
        Class::ALL.into_iter().for_each(|class| latency.add(outcome.recorder.latency(class)));
        Self { latency, send_delay: report.send_delay, completed_per_s: report.completed_per_s, counts: report.counts }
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

/// Whether a percentile can be compared with the baseline's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Validity {
    Valid,
    TooFewSamples,
    NoisyBaseline,
    /// On one side, the generator's send delay is more than half of the latency.
    LateGenerator,
}

/// The median, minimum and maximum of the rounds' ratios of venue to baseline.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
struct Ratio {
    median: f64,
    lowest: f64,
    highest: f64,
}

impl Ratio {
    fn of(venue: &[u64], baseline: &[u64]) -> Self {
        let ratios = || venue.iter().zip(baseline).map(|(venue, baseline)| *venue as f64 / (*baseline).max(1) as f64);
        Self { median: median(ratios()), lowest: percentile(ratios(), 0), highest: percentile(ratios(), 100) }
    }

    fn spread(&self) -> String {
        format!("{} to {}", decimal(self.lowest), decimal(self.highest))
    }
}

/// One percentile of one case. Latencies are medians of the rounds.
#[derive(Debug, Serialize)]
struct Figure {
    venue_ns: u64,
    baseline_ns: u64,
    /// In the baseline's rounds. Both latencies include such a delay.
    send_delay_ns: u64,
    ratio: Ratio,
    validity: Validity,
    /// This percentile of each stage in the leader, over all rounds and their warm-ups.
    stages_ns: BTreeMap<&'static str, u64>,
}

impl Figure {
    fn new(at: &Percentile, rounds: &Rounds) -> Self {
        let sides = [&rounds.venue, &rounds.baseline];
        let [venue, baseline] =
            sides.map(|runs| Vec::from_iter(runs.iter().map(|it| (at.pick)(&it.latency.summary()))));
        let [venue_delay_ns, send_delay_ns] = sides.map(|runs| median(runs.iter().map(|it| (at.pick)(&it.send_delay))));
        let (venue_ns, baseline_ns) = (median(venue.iter().copied()), median(baseline.iter().copied()));
        let [lower, upper] = [25, 75].map(|percent| percentile(baseline.iter().copied(), percent));
        let samples = || rounds.venue.iter().map(|run| run.latency.count());
        let validity = if samples().any(|it| it < at.one_in) || samples().sum::<u64>() < TAIL_SAMPLES_MIN * at.one_in {
            Validity::TooFewSamples
        } else if upper > BASELINE_SPREAD_MAX * lower {
            Validity::NoisyBaseline
        } else if 2 * venue_delay_ns > venue_ns || 2 * send_delay_ns > baseline_ns {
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

/// One combination of policy, path and rate.
#[derive(Debug, Serialize)]
pub(super) struct Case {
    pace: Pace,
    percentiles: BTreeMap<&'static str, Figure>,
    venue_per_s: u64,
    baseline_per_s: u64,
    throughput_ratio: Ratio,
    elections: u64,
    /// Missing and unexpected responses.
    faults: Vec<String>,
    /// The percentile curves of venue and baseline, over all rounds.
    curve: [Vec<CurvePoint>; 2],
}

impl Case {
    pub fn new(pace: Pace, rounds: &Rounds, elections: u64) -> Self {
        let sides = [&rounds.venue, &rounds.baseline];
        let [venue, baseline] = sides.map(|runs| Vec::from_iter(runs.iter().map(|run| run.completed_per_s)));
        let mut faults = Vec::new();
        for (side, runs) in ["venue", "baseline"].into_iter().zip(sides) {
            let of_runs = runs.iter().flat_map(|run| response_faults(&run.counts, run.latency.count()));
            faults.extend(of_runs.map(|fault| format!("{side}: {fault}")));
        }
        Self {
            pace,
            percentiles: PERCENTILES.iter().map(|at| (at.name, Figure::new(at, rounds))).collect(),
            throughput_ratio: Ratio::of(&venue, &baseline),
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
    fn is_saturated(&self) -> bool {
        matches!(self.pace, Pace::Window { .. })
    }
}

#[derive(Debug, Serialize)]
pub struct ReplicatedReport {
    pub(super) setting: Setting,
    pub(super) nodes_version: String,
    pub(super) rounds: u32,
    pub(super) duration_ms: u64,
    pub(super) cases: BTreeMap<String, Case>,
}

impl ReplicatedReport {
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
        let cases = self.cases.iter();
        cases.flat_map(|(name, case)| case.faults.iter().map(move |fault| format!("{name}, {fault}"))).collect()
    }

    /// A ratio that the host's noise makes invalid counts as a miss. One for which the run is too short has no target.
    fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        for (name, case) in self.cases.iter().filter(|(_, case)| !case.is_saturated()) {
            for at in &PERCENTILES {
                let figure = &case.percentiles[at.name];
                if figure.validity != Validity::TooFewSamples {
                    let ratio = (figure.validity == Validity::Valid).then_some(figure.ratio.median);
                    targets.push(Target::at_most(&format!("{name}, {} ratio", at.name), ratio, at.ratio_max));
                }
            }
        }
        let elections: u64 = self.cases.values().map(|case| case.elections).sum();
        targets.push(Target::at_most("elections", elections as f64, 0.0));
        targets
    }
}

impl fmt::Display for ReplicatedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let us = |ns: u64| format!("{:.1}", ns as f64 / 1e3);
        let mut latency = report_table(["µs", "", "venue", "baseline", "ratio", "spread", "send delay", "valid"]);
        let mut throughput = report_table(["responses/s", "venue", "baseline", "ratio", "spread"]);
        let mut stages = report_table(["µs in the leader", "", "sequence", "commit", "apply", "send", "total"]);
        for (name, case) in &self.cases {
            for (at, figure) in &case.percentiles {
                let Figure { venue_ns, baseline_ns, send_delay_ns, ratio, validity, stages_ns } = figure;
                let valid = match validity {
                    Validity::Valid => "yes",
                    Validity::TooFewSamples => "no: too few samples; raise --duration",
                    Validity::NoisyBaseline => "no: the baseline varies too much",
                    Validity::LateGenerator => "no: the generator was late",
                };
                let [venue, baseline, delay] = [*venue_ns, *baseline_ns, *send_delay_ns].map(us);
                latency.row(cells![name, at, venue, baseline, decimal(ratio.median), ratio.spread(), delay, valid]);
                stages.row(cells![name, at].into_iter().chain(STAGES.iter().map(|stage| us(stages_ns[stage]))));
            }
            if case.is_saturated() {
                let ratio = case.throughput_ratio;
                throughput.row(cells![
                    name,
                    case.venue_per_s,
                    case.baseline_per_s,
                    decimal(ratio.median),
                    ratio.spread()
                ]);
            }
        }
        writeln!(f, "nodes: {}", self.nodes_version)?;
        writeln!(f, "medians of {} rounds of {} ms on each side\n\n{latency}", self.rounds, self.duration_ms)?;
        if self.cases.values().any(Case::is_saturated) {
            writeln!(f, "{throughput}")?;
        }
        write!(f, "{stages}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::Verdict;

    /// Each round has `samples` requests, all with the same latency.
    fn report(samples: u64, venue_ns: [u64; 3], baseline_ns: [u64; 3], send_delay_ns: u64) -> ReplicatedReport {
        let run = |ns| {
            let mut run = Run { send_delay: Summary { p50: send_delay_ns, ..Summary::default() }, ..Run::default() };
            (0..samples).for_each(|_| run.latency.record(ns));
            run
        };
        let rounds =
            Rounds { venue: venue_ns.map(run).into(), baseline: baseline_ns.map(run).into(), ..Rounds::default() };
        ReplicatedReport {
            setting: Setting::new("", "", ""),
            nodes_version: String::new(),
            rounds: 3,
            duration_ms: 1,
            cases: [("case".to_owned(), Case::new(Pace::Rate { per_s: 1 }, &rounds, 0))].into(),
        }
    }

    #[test]
    fn a_ratio_pairs_the_rounds() {
        let report = report(400, [110, 450, 240], [100, 150, 200], 0);
        let ratio = report.cases["case"].percentiles["p50"].ratio;
        assert_eq!(ratio, Ratio { median: 1.2, lowest: 1.1, highest: 3.0 });
    }

    #[test]
    fn only_valid_ratios_meet_their_targets() {
        use Validity::{LateGenerator, NoisyBaseline, TooFewSamples, Valid};
        for (report, validity, verdict) in [
            (report(400, [120; 3], [100; 3], 50), [Valid, Valid, TooFewSamples], Verdict::Ok),
            (report(4_000, [130; 3], [100; 3], 0), [Valid; 3], Verdict::TargetMissed),
            (report(4_000, [100; 3], [100, 100, 201], 0), [NoisyBaseline; 3], Verdict::TargetMissed),
            (report(4_000, [100; 3], [100; 3], 51), [LateGenerator, Valid, Valid], Verdict::TargetMissed),
            (report(0, [100; 3], [100; 3], 0), [TooFewSamples; 3], Verdict::Invalid),
        ] {
            let found = Vec::from_iter(report.cases["case"].percentiles.values().map(|figure| figure.validity));
            assert_eq!((found, report.verdict()), (validity.to_vec(), verdict));
        }
    }
}
