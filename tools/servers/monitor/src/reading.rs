//! One reading of the node's metrics file.

use crate::cache::lock;
use lockstep_runtime::counters::histogram::Distribution;
use lockstep_runtime::counters::{CounterId, CountersView, Metric, Sample, Series};
use lockstep_runtime::health::Health;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Mutex;

#[derive(Debug)]
pub(crate) struct Reading {
    pub health: Health,
    /// The file's content, also if the node has ended. `None` if there is no readable file.
    pub content: Option<Content>,
    /// Why the file cannot be read, unless it only does not exist. The node then counts as dead.
    pub error: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Content {
    /// Differs between the runs of a node.
    pub run: (u64, u64),
    pub sample: Sample,
}

/// The node's metrics file. It stays open while the node holds its lock, because its name may be removed meanwhile.
pub(crate) struct MetricsFile {
    path: PathBuf,
    view: Mutex<Option<CountersView>>,
    /// See [`Self::take_ended`].
    ended: Mutex<Option<Reading>>,
}

impl MetricsFile {
    pub fn new(path: PathBuf) -> Self {
        Self { path, view: Mutex::default(), ended: Mutex::default() }
    }

    /// The final reading of the last run that was found dead. A restart can replace its file between two readings.
    pub fn take_ended(&self) -> Option<Reading> {
        lock(&self.ended).take()
    }

    /// Chooses between the file that is open and the one that has the name, which each start of the node replaces.
    fn current(&self, open: Option<CountersView>) -> io::Result<CountersView> {
        let named = || CountersView::open(&self.path);
        match open.map(|view| (view.health(), view)) {
            Some((Health::Up { .. }, view)) => Ok(view),
            // Any reader can lock the file of an ended run, which must not hide the next run.
            Some((Health::Frozen { .. }, view)) => Ok(named().ok().filter(|it| it.health().is_up()).unwrap_or(view)),
            Some((Health::Dead, view)) => {
                *lock(&self.ended) = Reading::of(&view).ok();
                named()
            }
            None => named(),
        }
    }

    pub fn read(&self) -> Reading {
        let read = || -> io::Result<Reading> {
            let mut open = lock(&self.view);
            let view = self.current(open.take())?;
            let reading = Reading::of(&view)?;
            *open = Some(view);
            Ok(reading)
        };
        read().unwrap_or_else(|error| Reading {
            health: Health::Dead,
            content: None,
            error: (error.kind() != ErrorKind::NotFound).then(|| format!("{}: {error}", self.path.display())),
        })
    }
}

impl Reading {
    fn of(view: &CountersView) -> io::Result<Self> {
        // In this order, the values of a node that is ready are from after its recovery.
        let health = view.health();
        let sample = view.sample()?;
        let run = (view.run_id(), sample.process);
        Ok(Self { health, content: Some(Content { run, sample }), error: None })
    }

    pub fn run(&self) -> Option<(u64, u64)> {
        self.content.as_ref().map(|content| content.run)
    }

    /// The metrics of a node that is up. The values of any other are old, so it has none.
    pub fn metrics(&self) -> &[Metric] {
        let content = self.content.as_ref().filter(|_| self.health.is_up());
        content.map_or(&[], |content| &content.sample.metrics)
    }

    pub fn series(&self, id: CounterId) -> &[Series] {
        let metric = self.metrics().iter().find(|metric| metric.id == id as u32);
        metric.map_or(&[], |metric| &metric.series)
    }

    /// The stored integer, summed over all series.
    pub fn value(&self, id: CounterId) -> Option<u64> {
        self.series(id).iter().map(|series| series.value).reduce(u64::saturating_add)
    }

    /// The label values of the series that are not 0.
    pub fn labels_set(&self, id: CounterId) -> impl Iterator<Item = &str> {
        let set = self.series(id).iter().filter(|series| series.value != 0);
        set.map(|series| series.label_value.as_str())
    }

    /// Whether clients can be served. A gateway also needs a leader.
    pub fn is_ready(&self) -> bool {
        self.health.is_ready() && self.value(CounterId::GatewayHasLeader) != Some(0)
    }

    /// Whether the current term began with a leadership transfer.
    pub fn is_transferred(&self) -> bool {
        let term = self.value(CounterId::TransferTerm);
        term > Some(0) && term == self.value(CounterId::Term)
    }

    pub fn role(&self) -> Option<&str> {
        self.labels_set(CounterId::Role).next()
    }

    /// Each series with the same one of `earlier`, which must be a reading of the same run.
    pub fn pairs<'a>(&'a self, earlier: &'a Self, id: CounterId) -> impl Iterator<Item = (&'a Series, &'a Series)> {
        let before = earlier.series(id);
        self.series(id)
            .iter()
            .filter_map(move |now| Some((now, before.iter().find(|it| it.label_value == now.label_value)?)))
    }

    /// By how much each series of a counter has grown since `earlier`, without those that have not.
    pub fn increases<'a>(&'a self, earlier: &'a Self, id: CounterId) -> impl Iterator<Item = (&'a str, u64)> {
        let grown = self.pairs(earlier, id).filter(|(now, before)| now.value > before.value);
        grown.map(|(now, before)| (now.label_value.as_str(), now.value - before.value))
    }

    /// The latencies that `stage` has recorded since `earlier`.
    pub fn latency_since(&self, earlier: &Self, stage: &str) -> Option<Distribution> {
        let mut stages = self.pairs(earlier, CounterId::OrderLatency);
        let (now, before) = stages.find(|(it, _)| it.label_value == stage)?;
        Some(now.distribution().since(&before.distribution()))
    }

    /// The sum of [`Self::increases`].
    pub fn increase(&self, earlier: &Self, id: CounterId) -> u64 {
        self.increases(earlier, id).map(|(_, count)| count).fold(0, u64::saturating_add)
    }
}

/// A stored integer of `metric` in its base unit.
pub(crate) fn in_base_unit(metric: &Metric, value: u64) -> f64 {
    value as f64 / 10f64.powi(metric.decimals.into())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use lockstep_runtime::counters::Counters;
    use lockstep_runtime::health::NodeState;
    use std::time::Duration;

    /// The metrics file of a running node.
    pub struct TestNode {
        pub counters: Counters,
        directory: tempfile::TempDir,
    }

    impl TestNode {
        pub fn new() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let counters = Counters::create(&directory.path().join("metrics")).unwrap();
            counters.counter(CounterId::HasLeader).set(1);
            Self { counters, directory }
        }

        pub fn read(&self) -> Reading {
            let health = Health::Up { state: Some(NodeState::Running), heartbeat_age: Duration::ZERO };
            Reading { health, ..MetricsFile::new(self.directory.path().join("metrics")).read() }
        }
    }

    #[test]
    fn only_an_unreadable_file_is_an_error() {
        let path = TestNode::new().directory.path().join("missing");
        assert_eq!(MetricsFile::new(path).read().error, None);
        let reading = MetricsFile::new("/".into()).read();
        assert!(reading.health == Health::Dead && reading.error.is_some());
    }

    #[test]
    fn removed_file_is_read_until_its_node_ends() {
        let TestNode { counters, directory } = TestNode::new();
        let path = directory.path().join("metrics");
        let file = MetricsFile::new(path.clone());
        let run = file.read().run();
        std::fs::remove_file(&path).unwrap();
        assert_ne!(file.read().health, Health::Dead);
        drop(counters);
        let _next = Counters::create(&path).unwrap();
        let reading = file.read();
        assert_ne!(reading.health, Health::Dead);
        assert_ne!(reading.run(), run);
    }
}
