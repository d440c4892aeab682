//! Reads the venue's own counters during a run. They explain a figure but are never part of it.
//!
//! The load generator's thread samples three of them every 10 ms for the queue depths, which only
//! reads mapped memory. A separate sampling thread shared the generator's core and dominated its
//! p99 (100 preemptions per second, 20 to 130 µs each).

use crate::runner::table::{cells, report_table};
use lockstep_runtime::counters::{CounterId, CounterOffset, CounterValue, CountersView, MetricType};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;

const SAMPLE_INTERVAL_NS: u64 = 10_000_000;

/// Queue depth between two stages, in records, sampled every 10 ms.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Depth {
    pub mean: u64,
    pub max: u64,
}

/// What the venue's counters show about a run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct ServerReport {
    /// Each counter's increase from the start of the warm-up to the last response, by name.
    pub increase: BTreeMap<String, u64>,
    pub records_per_batch_per_mille: u64,
    /// How often the journal changed to the next segment.
    pub segment_changes: u64,
    /// Messages that order entry has accepted but the sequencer has not: those in the ingress ring.
    pub ingress_depth: Depth,
    /// Records that were sequenced and not yet applied: those in the log buffer or waiting for the commit.
    pub engine_depth: Depth,
    pub samples: u64,
}

/// Samples a metrics file until `finish`.
#[derive(Debug)]
pub struct ServerSampler {
    view: CountersView,
    before: Vec<CounterValue>,
    offsets: Offsets,
    from: Stages,
    depths: Depths,
    next_sample_ns: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    sum: u64,
    max: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Depths {
    ingress: Sum,
    engine: Sum,
    samples: u64,
}

fn value(values: &[CounterValue], id: CounterId) -> u64 {
    let found = values.iter().find(|counter| counter.id == id as u32);
    found.map_or(0, |counter| counter.value)
}

impl Sum {
    fn add(&mut self, depth: u64) {
        self.sum += depth;
        self.max = self.max.max(depth);
    }

    fn depth(self, samples: u64) -> Depth {
        Depth { mean: self.sum / samples.max(1), max: self.max }
    }
}

impl Depths {
    /// `before` was read while the venue was idle. Logins and the node's own records offset the
    /// counters by a constant.
    fn sample(&mut self, before: &Stages, now: &Stages) {
        let increase = |of: fn(&Stages) -> u64| of(now).saturating_sub(of(before));
        let taken = increase(|s| s.taken);
        let sequenced = increase(|s| s.sequenced);
        self.samples += 1;
        // The stages are not read atomically, so a later one may appear to be ahead.
        self.ingress.add(taken.saturating_sub(sequenced));
        self.engine.add(sequenced.saturating_sub(increase(|s| s.applied)));
    }
}

/// How many records each stage has handled.
#[derive(Clone, Copy, Debug)]
struct Stages {
    taken: u64,
    sequenced: u64,
    applied: u64,
}

/// The offsets of these three counters in the metrics file.
#[derive(Clone, Copy, Debug)]
struct Offsets([Option<CounterOffset>; 3]);

impl Offsets {
    fn find(view: &CountersView) -> Self {
        let stages = [CounterId::MessagesIn, CounterId::Records, CounterId::AppliedSequence];
        Self(stages.map(|id| view.find(id)))
    }

    fn read(&self, view: &CountersView) -> Stages {
        let [taken, sequenced, applied] = self.0.map(|offset| offset.map_or(0, |offset| view.value(offset)));
        Stages { taken, sequenced, applied }
    }
}

impl ServerSampler {
    /// Starts sampling. The venue must be idle.
    pub fn start(path: &Path) -> io::Result<Self> {
        let view = CountersView::open(path)?;
        let offsets = Offsets::find(&view);
        Ok(Self {
            before: view.sample()?.values(),
            from: offsets.read(&view),
            offsets,
            view,
            depths: Depths::default(),
            next_sample_ns: 0,
        })
    }

    /// Takes a sample if one is due. `now_ns` may come from any monotonic clock, but always from
    /// the same one.
    #[inline]
    pub fn poll(&mut self, now_ns: u64) {
        if now_ns >= self.next_sample_ns {
            self.next_sample_ns = now_ns + SAMPLE_INTERVAL_NS;
            self.depths.sample(&self.from, &self.offsets.read(&self.view));
        }
    }

    /// Stops sampling and returns the results.
    pub fn finish(self) -> ServerReport {
        let after = self.view.sample().map(|sample| sample.values());
        report(&self.before, &after.unwrap_or_default(), self.depths)
    }
}

fn report(before: &[CounterValue], after: &[CounterValue], depths: Depths) -> ServerReport {
    let was = |name: &str| {
        let found = before.iter().find(|counter| counter.name == name);
        found.map_or(0, |counter| counter.value)
    };
    let increase: BTreeMap<_, _> = after
        .iter()
        .filter(|counter| counter.metric_type == MetricType::Counter && counter.decimals == 0)
        .map(|counter| (counter.name.clone(), counter.value.saturating_sub(was(&counter.name))))
        // Most reasons of a reject never occur.
        .filter(|(name, increase)| *increase > 0 || !name.contains('{'))
        .collect();
    let grew = |id| value(after, id).saturating_sub(value(before, id));
    let records = grew(CounterId::Records);
    let batches = grew(CounterId::Batches);
    ServerReport {
        increase,
        records_per_batch_per_mille: records.saturating_mul(1000) / batches.max(1),
        segment_changes: grew(CounterId::SegmentChanges),
        ingress_depth: depths.ingress.depth(depths.samples),
        engine_depth: depths.engine.depth(depths.samples),
        samples: depths.samples,
    }
}

impl fmt::Display for ServerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per_batch = self.records_per_batch_per_mille;
        write!(
            f,
            "server: {}.{:03} records per batch · depth mean/max: ingress {}/{}, engine {}/{} ({} samples)",
            per_batch / 1000,
            per_batch % 1000,
            self.ingress_depth.mean,
            self.ingress_depth.max,
            self.engine_depth.mean,
            self.engine_depth.max,
            self.samples
        )?;
        let mut table = report_table(["counter", "increase"]);
        for (label, increase) in &self.increase {
            table.row(cells![label, increase]);
        }
        write!(f, "\n{table}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::counters::Counters;

    #[test]
    fn reports_counter_increases_without_gauges() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("counters");
        let counters = Counters::create(&path).expect("file");
        let set = |id, to: u64| counters.counter(id).set(to);
        set(CounterId::Batches, 10);
        set(CounterId::OpenOrders, 5);
        let mut sampler = ServerSampler::start(&path).expect("readable");
        set(CounterId::Batches, 14);
        set(CounterId::Records, 10);
        set(CounterId::MessagesIn, 13);
        set(CounterId::AppliedSequence, 8);
        set(CounterId::OpenOrders, 50);
        for now_ns in [5, SAMPLE_INTERVAL_NS, SAMPLE_INTERVAL_NS + 5, SAMPLE_INTERVAL_NS + 6] {
            sampler.poll(now_ns);
        }
        let report = sampler.finish();
        assert_eq!(report.records_per_batch_per_mille, 2_500);
        assert_eq!(report.increase["batches_sealed_total"], 4);
        assert!(!report.increase.contains_key("open_orders"), "{report}");
        assert_eq!(report.samples, 2, "{report}");
        assert_eq!((report.ingress_depth.max, report.engine_depth.max), (3, 2));
    }

    #[test]
    fn rejects_invalid_counters_file() {
        assert!(ServerSampler::start(Path::new("/proc/self/status")).is_err());
        assert!(ServerSampler::start(Path::new("/absent")).is_err());
    }
}
