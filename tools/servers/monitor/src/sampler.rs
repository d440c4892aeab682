//! Turns a reading a second into the console's view of the node, and its history. It does no I/O.

use crate::api::{History, Marker, MarkerKind, Node, Percentiles, Warning};
use crate::cache::Polled;
use crate::findings::findings;
use crate::reading::{Reading, in_base_unit};
use lockstep_runtime::counters::{CounterId as Id, MetricType, STAGES, Severity};
use lockstep_runtime::health::Health;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub(crate) const PERIOD: Duration = Duration::from_secs(1);
const POINTS_MAX: usize = 900;
const MARKERS_MAX: usize = 100;
const WARNINGS_MAX: usize = 100;
/// Findings cover this time.
const WINDOW: Duration = Duration::from_secs(60);
/// Work that has waited this long without any progress is stuck. It exceeds the period of the node's gauges.
const STALL: Duration = Duration::from_secs(3);
const RATES: [(&str, Id); 6] = [
    ("requests", Id::MessagesIn),
    ("orders", Id::OrdersAccepted),
    ("rejects", Id::OrdersRejected),
    ("trades", Id::Trades),
    ("messages_sent", Id::MessagesOut),
    ("records", Id::Records),
];
const QUANTILES: [f64; 4] = [0.5, 0.99, 0.999, 1.0];

#[derive(Default)]
pub(crate) struct Sampler {
    pub node: Polled<Node>,
    /// The readings of the last [`WINDOW`] since the node came up, oldest first. Empty while it is not up.
    window: VecDeque<(Instant, Reading)>,
    points: VecDeque<Point>,
    markers: VecDeque<Marker>,
    /// Newest first.
    warnings: VecDeque<Warning>,
    /// The run that was seen last, and the number of its last warning.
    run: Option<((u64, u64), u64)>,
    /// The last known leader. It is kept through elections and restarts.
    leader: Option<u64>,
    /// The last term that began with a leadership transfer. It is kept through restarts.
    transfer_term: u64,
    /// Whether the run that was seen last has begun a planned stop.
    is_stop_planned: bool,
    /// Set when the features may differ from those that were last read from the admin socket.
    pub has_feature_change: bool,
    error: Option<String>,
}

#[derive(Default)]
struct Point {
    time_ms: u64,
    rates: [Option<u64>; RATES.len()],
    latency: [[Option<u64>; QUANTILES.len()]; STAGES.len()],
}

impl Sampler {
    pub fn add(&mut self, reading: Reading, at: Instant, time_ms: u64) {
        self.log(&reading);
        self.follow_run(&reading, time_ms);
        self.window.retain(|(then, _)| at - *then <= WINDOW);
        self.mark_venue(&reading, time_ms);
        let last = self.window.back();
        let point = last.map(|(then, last)| Point::between(last, &reading, at - *then));
        // The time axis must ascend, also after the host's clock was set back.
        self.points.retain(|point| point.time_ms < time_ms);
        push(&mut self.points, Point { time_ms, ..point.unwrap_or_default() }, POINTS_MAX);
        let earlier = self.window.front().map_or(&reading, |(_, it)| it);
        let recent = self.window.iter().rfind(|(then, _)| at - *then >= STALL);
        let warnings = self.warnings.iter().cloned().collect();
        self.node.set(Ok(Some(Node {
            state: self.state(&reading).to_owned(),
            warnings,
            findings: findings(&reading, earlier, recent.map(|(_, it)| it)),
            ..node(&reading, earlier)
        })));
        if reading.health.is_up() {
            self.window.push_back((at, reading));
        }
    }

    /// Notes the start and the end of a run, and keeps what must outlast it.
    pub fn follow_run(&mut self, reading: &Reading, time_ms: u64) {
        if let Some(content) = &reading.content {
            self.is_stop_planned = content.sample.value(Id::PlannedStop) == Some(1);
            self.transfer_term = self.transfer_term.max(content.sample.value(Id::TransferTerm).unwrap_or(0));
        }
        self.mark_process(reading, time_ms);
        self.collect_warnings(reading);
        self.window.retain(|(_, it)| it.run() == reading.run() && reading.health.is_up());
    }

    fn state(&self, reading: &Reading) -> &'static str {
        if reading.health == Health::Dead && self.is_stop_planned { "stopped" } else { reading.health.name() }
    }

    /// The last reading, if the node was up.
    pub fn current(&self) -> Option<&Reading> {
        self.window.back().map(|(_, reading)| reading)
    }

    pub fn history(&self) -> History {
        let column = |value: &dyn Fn(&Point) -> Option<u64>| self.points.iter().map(value).collect::<Vec<_>>();
        let rate = |(at, (name, _)): (usize, &(&'static str, Id))| (*name, column(&|point| point.rates[at]));
        let stage = |(at, name): (usize, &&str)| {
            let [p50, p99, p999, max] = std::array::from_fn(|i| column(&|point| point.latency[at][i]));
            ((*name).to_owned(), Percentiles { p50, p99, p999, max })
        };
        let first_ms = self.points.front().map_or(0, |point| point.time_ms);
        History {
            time_ms: self.points.iter().map(|point| point.time_ms).collect(),
            latency: STAGES.iter().enumerate().map(stage).collect(),
            rates: RATES.iter().enumerate().map(rate).collect(),
            markers: self.markers.iter().filter(|it| it.time_ms >= first_ms).cloned().collect(),
        }
    }

    fn log(&mut self, reading: &Reading) {
        if let Some(error) = reading.error.as_ref().filter(|_| reading.error != self.error) {
            tracing::warn!("the node counts as dead, because its metrics file cannot be read: {error}");
        }
        self.error.clone_from(&reading.error);
    }

    fn mark_process(&mut self, reading: &Reading, time_ms: u64) {
        let is_new_run = reading.run().is_some_and(|run| self.run.is_some_and(|(last, _)| last != run));
        if is_new_run {
            self.mark(time_ms, MarkerKind::Restart, "this node restarted".to_owned());
        } else if self.current().is_some() && !reading.health.is_up() {
            match self.state(reading) {
                "stopped" => self.mark(time_ms, MarkerKind::Stop, "planned stop".to_owned()),
                state => self.mark(time_ms, MarkerKind::Down, format!("this node is {state}")),
            }
        }
    }

    fn mark_venue(&mut self, reading: &Reading, time_ms: u64) {
        if let Some(leader @ 1..) = reading.value(Id::LeaderId)
            && self.leader.replace(leader).is_some_and(|last| last != leader)
        {
            let term = reading.value(Id::Term).unwrap_or(0);
            let (kind, cause) = match reading.role() {
                _ if term == self.transfer_term => (MarkerKind::Leader, "transfer: "),
                Some("learner" | "standby") => (MarkerKind::Leader, ""),
                _ => (MarkerKind::Failover, "failover: "),
            };
            self.mark(time_ms, kind, format!("{cause}node {leader} leads term {term}"));
        }
        // Before the node is ready, its gauges are not those of the recovered state.
        let Some((_, last)) = self.window.back().filter(|(_, it)| it.health.is_ready()) else {
            // A revert can be listed only if the value before it is known.
            self.has_feature_change |= reading.health.is_ready() && reading.value(Id::FeatureActive) > Some(0);
            return;
        };
        let switched = reading.pairs(last, Id::FeatureActive).filter(|(now, before)| now.value != before.value);
        let mut texts: Vec<_> = switched
            .map(|(now, _)| format!("{} {}", now.label_value, if now.value == 0 { "reverted" } else { "activated" }))
            .collect();
        if texts.is_empty() && reading.increase(last, Id::FeatureChanges) != 0 {
            texts.push("a feature's value changed".to_owned());
        }
        if !texts.is_empty() {
            self.has_feature_change = true;
            self.mark(time_ms, MarkerKind::Feature, texts.join(", "));
        }
    }

    fn mark(&mut self, time_ms: u64, kind: MarkerKind, text: String) {
        push(&mut self.markers, Marker { time_ms, kind, text }, MARKERS_MAX);
    }

    /// Copies the new warnings, so that the last ones of a run are still shown after the restart.
    fn collect_warnings(&mut self, reading: &Reading) {
        let Some(content) = &reading.content else {
            return;
        };
        let mut seen = self.run.filter(|(run, _)| *run == content.run).map_or(0, |(_, number)| number);
        for warning in &content.sample.warnings {
            if warning.number > seen {
                seen = warning.number;
                self.warnings.push_front(Warning {
                    time_ms: warning.time_ns / 1_000_000,
                    level: if warning.severity == Severity::Error { "error" } else { "warn" },
                    text: warning.text.clone(),
                });
            }
        }
        self.warnings.truncate(WARNINGS_MAX);
        self.run = Some((content.run, seen));
    }
}

impl Point {
    fn between(last: &Reading, now: &Reading, elapsed: Duration) -> Self {
        // Rounded up, so that a single event is not shown as none.
        let rate = |id| (now.increase(last, id) as f64 / elapsed.as_secs_f64()).ceil() as u64;
        let latency = |at: usize| {
            let added = now.latency_since(last, STAGES[at]);
            QUANTILES.map(|quantile| added.as_ref()?.quantile_ns(quantile))
        };
        Self { time_ms: 0, rates: RATES.map(|(_, id)| Some(rate(id))), latency: std::array::from_fn(latency) }
    }
}

fn node(now: &Reading, earlier: &Reading) -> Node {
    let rejects = now.increases(earlier, Id::OrdersRejected);
    let mut node = Node {
        up: now.health.is_up(),
        ready: now.health.is_ready(),
        heartbeat_age_ms: now.health.heartbeat_age().map(|age| age.as_millis() as u64),
        version: now.labels_set(Id::BuildInfo).next().map(str::to_owned),
        id: now.value(Id::NodeId),
        role: now.role().map(str::to_owned),
        term: now.value(Id::Term),
        leader: now.value(Id::LeaderId).filter(|id| *id != 0),
        rejects: rejects.map(|(reason, count)| (reason.to_owned(), count)).collect(),
        ..Node::default()
    };
    for metric in now.metrics().iter().filter(|it| it.metric_type != MetricType::Histogram) {
        for series in &metric.series {
            let name = metric.name.clone();
            let value = in_base_unit(metric, series.value);
            if metric.label.is_empty() {
                node.values.insert(name, value);
            } else {
                node.families.entry(name).or_default().insert(series.label_value.clone(), value);
            }
        }
    }
    node
}

/// Appends an entry, and drops the oldest beyond `length_max`.
fn push<T>(entries: &mut VecDeque<T>, entry: T, length_max: usize) {
    if entries.len() == length_max {
        entries.pop_front();
    }
    entries.push_back(entry);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reading::tests::TestNode;
    use lockstep_runtime::counters::histogram;

    fn dead() -> Reading {
        Reading { health: Health::Dead, content: None, error: None }
    }

    #[test]
    fn history_has_differences_gaps_and_markers_across_a_restart() {
        let mut sampler = Sampler::default();
        let start = Instant::now();
        let mut second = 0;
        let mut add = |reading| {
            second += 1;
            sampler.add(reading, start + Duration::from_secs(second), second * 1000);
        };
        let first = TestNode::new();
        let next = TestNode::new();
        let counters = &first.counters;
        counters.counter(Id::LeaderId).set(1);
        counters.counter(Id::Trades).add(100);
        histogram::record(counters.histogram("total").cells(), 4096, 9);
        counters.warnings().push(0, Severity::Error, "<b>old");
        add(first.read());
        counters.counter(Id::LeaderId).set(0);
        counters.counter(Id::Trades).add(5);
        histogram::record(counters.histogram("total").cells(), 1024, 1);
        counters.labelled(Id::FeatureActive, "work_max").set(1);
        add(first.read());
        counters.counter(Id::FeatureChanges).add(1);
        add(first.read());
        add(Reading { health: Health::Dead, ..first.read() });
        next.counters.counter(Id::LeaderId).set(2);
        next.counters.counter(Id::Term).set(5);
        next.counters.warnings().push(0, Severity::Warning, "new");
        add(next.read());

        let history = sampler.history();
        assert_eq!(history.rates["trades"], [None, Some(5), Some(0), None, None]);
        assert_eq!(history.latency["total"].max, [None, Some(1024), None, None, None]);
        let markers: Vec<_> = history.markers.iter().map(|it| (it.time_ms, it.text.as_str())).collect();
        let expected = [
            (2000, "work_max activated"),
            (3000, "a feature's value changed"),
            (4000, "this node is dead"),
            (5000, "this node restarted"),
            (5000, "failover: node 2 leads term 5"),
        ];
        assert_eq!(markers, expected);
        let warnings = &sampler.node.data().unwrap().warnings;
        assert!(warnings.iter().map(|it| (it.level, it.text.as_str())).eq([("warn", "new"), ("error", "<b>old")]));
    }

    /// Regression: a single node whose disk hung was shown as healthy, because its threads still ran.
    #[test]
    fn stage_with_a_backlog_and_no_progress_is_a_finding() {
        let node = TestNode::new();
        let mut sampler = Sampler::default();
        let mut at = Instant::now();
        let mut findings_after = |seconds, progress| {
            for _ in 0..seconds {
                for id in [Id::DurablePosition, Id::AppliedIndex, Id::FeedIndex] {
                    node.counters.counter(id).add(progress);
                }
                at += PERIOD;
                sampler.add(node.read(), at, 0);
            }
            sampler.node.data().unwrap().findings.len()
        };
        assert_eq!(findings_after(5, 0), 0, "idle");
        node.counters.counter(Id::JournalBacklog).set(64);
        node.counters.labelled(Id::QueueDepth, "log_buffer").set(64);
        node.counters.counter(Id::FeedLag).set(1);
        assert_eq!(findings_after(1, 0), 0, "in flight");
        assert_eq!(findings_after(5, 1), 0, "busy");
        assert_eq!(findings_after(3, 0), 3, "stuck");
        assert_eq!(findings_after(1, 1), 0, "resumed");
    }

    #[test]
    fn history_is_bounded_and_ascends_after_a_clock_step() {
        let mut sampler = Sampler::default();
        (1..=1000).for_each(|time_ms| sampler.add(dead(), Instant::now(), time_ms));
        assert_eq!(sampler.history().time_ms.len(), POINTS_MAX);
        sampler.add(dead(), Instant::now(), 103);
        assert_eq!(sampler.history().time_ms, [101, 102, 103]);
    }
}
