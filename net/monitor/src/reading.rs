//! One reading of the node's metrics file.

use lockstep_runtime::counters::{CounterId, CountersView, Metric, Sample, Series};
use lockstep_runtime::health::Health;
use std::io::{self, ErrorKind};
use std::path::Path;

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

impl Reading {
    /// Opens the file anew, because each start of the node replaces it.
    pub fn take(path: &Path) -> Self {
        let read = || -> io::Result<Self> {
            let view = CountersView::open(path)?;
            // In this order, the values of a node that is ready are from after its recovery.
            let (health, sample) = (view.health(), view.sample()?);
            let run = (view.run_id(), sample.process);
            Ok(Self {
                health,
                content: Some(Content { run, sample }),
                error: None,
            })
        };
        read().unwrap_or_else(|error| Self {
            health: Health::Dead,
            content: None,
            error: (error.kind() != ErrorKind::NotFound)
                .then(|| format!("{}: {error}", path.display())),
        })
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
        self.series(id)
            .iter()
            .map(|series| series.value)
            .reduce(u64::saturating_add)
    }

    /// The label values of the series that are not 0.
    pub fn labels_set(&self, id: CounterId) -> impl Iterator<Item = &str> {
        let set = self.series(id).iter().filter(|series| series.value != 0);
        set.map(|series| series.label_value.as_str())
    }

    pub fn role(&self) -> Option<&str> {
        self.labels_set(CounterId::Role).next()
    }

    /// Each series with the same one of `earlier`, which must be a reading of the same run.
    pub fn pairs<'a>(
        &'a self,
        earlier: &'a Self,
        id: CounterId,
    ) -> impl Iterator<Item = (&'a Series, &'a Series)> {
        let before = earlier.series(id);
        self.series(id).iter().filter_map(move |now| {
            Some((
                now,
                before.iter().find(|it| it.label_value == now.label_value)?,
            ))
        })
    }

    /// By how much each series of a counter has grown since `earlier`, without those that have not.
    pub fn increases<'a>(
        &'a self,
        earlier: &'a Self,
        id: CounterId,
    ) -> impl Iterator<Item = (&'a str, u64)> {
        let grown = self
            .pairs(earlier, id)
            .filter(|(now, before)| now.value > before.value);
        grown.map(|(now, before)| (now.label_value.as_str(), now.value - before.value))
    }

    /// The sum of [`Self::increases`].
    pub fn increase(&self, earlier: &Self, id: CounterId) -> u64 {
        self.increases(earlier, id)
            .map(|(_, count)| count)
            .fold(0, u64::saturating_add)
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
            Self {
                counters,
                directory,
            }
        }

        pub fn read(&self) -> Reading {
            let health = Health::Up {
                state: Some(NodeState::Running),
                heartbeat_age: Duration::ZERO,
            };
            Reading {
                health,
                ..Reading::take(&self.directory.path().join("metrics"))
            }
        }
    }

    #[test]
    fn only_an_unreadable_file_is_an_error() {
        let path = TestNode::new().directory.path().join("missing");
        assert_eq!(Reading::take(&path).error, None);
        let reading = Reading::take(Path::new("/"));
        assert!(reading.health == Health::Dead && reading.error.is_some());
    }
}
