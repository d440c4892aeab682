//! The text of `bench replicated`: a summary that fits one screen, and the details on request.

use super::counts::{Count, RequestCounts};
use super::report::{Case, Figure, Ratio, ReplicatedReport, Validity};
use super::{Feed, Scenario};
use lockstep_bench::measure::pauses::Pauses;
use lockstep_bench::runner::table::{cells, decimal, report_table};
use lockstep_runtime::counters::STAGES;
use std::collections::BTreeSet;
use std::fmt;

const SUMMARY_PERCENTILES: [&str; 2] = ["p50", "p99"];

impl fmt::Display for ReplicatedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "nodes: {}", self.nodes_version)?;
        writeln!(
            f,
            "medians of {} rounds of {} ms; the baseline replicates the same bytes, without any logic\n",
            self.rounds, self.duration_ms
        )?;
        if self.has_details || !self.cases.values().all(Case::is_saturated) {
            self.write_latency(f)?;
        }
        if self.cases.values().any(Case::is_saturated) {
            self.write_throughput(f)?;
        }
        if self.elections() > 0 {
            writeln!(f, "warning: {} election(s) interrupted the load; --keep keeps the logs", self.elections())?;
        }
        writeln!(f, "{}", Pauses::sum(self.cases.values().map(|case| case.pauses)))?;
        if !self.has_details {
            return writeln!(f, "--details prints more figures; --path, --rate and --feed select other cases");
        }
        for (name, case) in self.cases.iter().filter(|(_, case)| case.pauses.count > 0) {
            writeln!(f, "{name}: {}", case.pauses)?;
        }
        writeln!(f)?;
        self.write_counts(f)?;
        self.write_stages(f)
    }
}

impl ReplicatedReport {
    fn write_latency(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = report_table(["latency, µs", "", "venue", "baseline", "ratio", "spread", "valid"]);
        for (name, case) in &self.cases {
            for (at, Figure { venue_ns, baseline_ns, ratio, validity, .. }) in &case.percentiles {
                let is_in_summary = !case.is_saturated() && SUMMARY_PERCENTILES.contains(at);
                if is_in_summary || self.has_details {
                    let figures = cells![name, at, us(*venue_ns), us(*baseline_ns)];
                    table.row(figures.into_iter().chain(comparison(ratio, *validity)));
                }
            }
        }
        writeln!(f, "{table}")
    }

    fn write_throughput(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = report_table(["responses/s", "venue", "baseline", "ratio", "spread", "valid"]);
        for (name, case) in self.cases.iter().filter(|(_, case)| case.is_saturated()) {
            let figures = cells![name, case.venue_per_s, case.baseline_per_s];
            table.row(figures.into_iter().chain(comparison(&case.throughput_ratio, case.throughput_validity)));
        }
        writeln!(f, "{table}")
    }

    /// The case's p50 divided by that of the same load without a feed. The two were not interleaved.
    fn against_no_feed(&self, case: &Case) -> Option<f64> {
        let without = self.cases.get(&Scenario { feed: Feed::Off, ..case.scenario }.name())?;
        Some(case.percentiles["p50"].venue_ns as f64 / without.percentiles["p50"].venue_ns.max(1) as f64)
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = report_table([
            "per request",
            "TCP segments",
            "leader's system calls",
            "leader's context switches",
            "p50 / no feed",
        ]);
        let mut reasons = BTreeSet::new();
        for (name, case) in &self.cases {
            let RequestCounts { segments, system_calls, context_switches } = &case.counts;
            let [segments, calls, switches] = [segments, system_calls, context_switches].map(|count| match count {
                Count::PerRequest(count) => decimal(*count),
                Count::NotAvailable(reason) => {
                    reasons.insert(reason);
                    "not available".to_owned()
                }
            });
            table.row(cells![
                name,
                segments,
                calls,
                switches,
                self.against_no_feed(case).map(decimal).unwrap_or_default()
            ]);
        }
        write!(f, "{table}")?;
        reasons.iter().try_for_each(|reason| writeln!(f, "not available: {reason}"))?;
        let memory = Vec::from_iter(self.empty_leader_mb.iter().map(|(cluster, mb)| format!("{cluster} {mb} MB")));
        writeln!(f, "resident memory of the empty leader: {}\n", memory.join(", "))
    }

    fn write_stages(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table =
            report_table(["µs in the leader", "", "sequence", "commit", "apply", "send", "total", "generator's delay"]);
        for (name, case) in &self.cases {
            for (at, figure) in &case.percentiles {
                let mut row = Vec::from(cells![name, at]);
                row.extend(STAGES.iter().map(|stage| us(figure.stages_ns[stage])));
                row.push(us(figure.send_delay_ns));
                table.row(row);
            }
        }
        write!(f, "{table}")
    }
}

/// The cells of the columns `ratio`, `spread` and `valid`.
fn comparison(ratio: &Ratio, validity: Validity) -> [String; 3] {
    let valid = match validity {
        Validity::Valid => "yes",
        Validity::TooFewSamples => "no: too few samples; raise --duration",
        Validity::Overloaded => "no: overloaded; lower --rate",
        Validity::UnsaturatedBaseline => "venue only: the generator limits the baseline",
        Validity::Spoiled => "no: host pauses",
        Validity::NoisyBaseline => "no: the baseline varies too much",
        Validity::LateGenerator => "no: the generator was late",
    };
    let spread = format!("{} to {}", decimal(ratio.lowest), decimal(ratio.highest));
    [decimal(ratio.median), spread, valid.to_owned()]
}

fn us(ns: u64) -> String {
    format!("{:.1}", ns as f64 / 1e3)
}
