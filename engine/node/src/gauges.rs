//! The gauges that housekeeping samples from shared positions: queue depths, lags, and whether the node serves.
//!
//! They cost the order path nothing, and stay current while one of its threads is stuck.

use lockstep_config::Config;
use lockstep_journal::LogBuffer;
use lockstep_pipeline::status::Status;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::housekeeping::{PERIOD, Sampler};
use lockstep_runtime::ring::DepthGauge;
use std::sync::Arc;

/// Sets the gauges for which 0 would be wrong during recovery: it means a single node, or one without a feed.
pub(crate) fn set_identity(config: &Config, counters: &Counters) {
    if config.cluster.is_enabled() {
        counters.counter(CounterId::NodeId).set(config.cluster.node);
    }
    counters.counter(CounterId::Partition).set(config.cluster.partition.into());
    let has_feed = config.feed.is_some();
    counters.counter(CounterId::FeedEnabled).set(has_feed.into());
}

#[derive(Debug)]
pub struct Gauges {
    status: Arc<Status>,
    buffer: Arc<LogBuffer>,
    rings: [(DepthGauge, Counter); 2],
    log_buffer: Counter,
    journal_backlog: Counter,
    journal_stalled: Counter,
    /// The durable position at the last sample, if there was a backlog.
    backlog_from: Option<u64>,
    serving: Counter,
    /// Only on a single node. In a cluster the replica writes the term.
    term: Option<Counter>,
    /// The publisher's index, which is only read here, and its lag.
    feed: Option<(Counter, Counter)>,
}

impl Gauges {
    /// Also sets the gauges that never change. `rings` are ingress and egress.
    pub(crate) fn new(
        config: &Config,
        status: &Arc<Status>,
        buffer: &Arc<LogBuffer>,
        [ingress, egress]: [DepthGauge; 2],
        counters: &Counters,
    ) -> Self {
        let counter = |id| counters.counter(id);
        let queue = |name, size_bytes| {
            counters.labelled(CounterId::QueueSize, name).set(size_bytes);
            counters.labelled(CounterId::QueueDepth, name)
        };
        let ring = |name, ring: DepthGauge| {
            let depth = queue(name, ring.size_bytes());
            (ring, depth)
        };
        let is_single = !config.cluster.is_enabled();
        if is_single {
            counters.labelled(CounterId::Role, "leader").set(1);
            for id in [CounterId::HasLeader, CounterId::Voters, CounterId::Quorum, CounterId::VotersHealthy] {
                counter(id).set(1);
            }
        }
        counters.counter(CounterId::Partition).set(config.cluster.partition.into());
        let has_feed = config.feed.is_some();
        Self {
            status: Arc::clone(status),
            buffer: Arc::clone(buffer),
            rings: [ring("ingress", ingress), ring("egress", egress)],
            log_buffer: queue("log_buffer", buffer.identity().ring_length),
            journal_backlog: counter(CounterId::JournalBacklog),
            journal_stalled: counter(CounterId::JournalStalledS),
            backlog_from: None,
            serving: counter(CounterId::Serving),
            term: is_single.then(|| counter(CounterId::Term)),
            feed: has_feed.then(|| (counter(CounterId::FeedIndex), counter(CounterId::FeedLag))),
        }
    }
}

impl Sampler for Gauges {
    // Each difference reads the leading position first, so that a pause between the reads does not look like a lag.
    fn sample(&mut self) {
        for (ring, depth) in &self.rings {
            depth.set(ring.depth_bytes());
        }
        let published = self.buffer.published_position().0;
        let durable = self.buffer.durable_position().0;
        let backlog = published.saturating_sub(durable);
        let before = std::mem::replace(&mut self.backlog_from, (backlog != 0).then_some(durable));
        if backlog != 0 && before == Some(durable) {
            self.journal_stalled.add(PERIOD.as_secs());
        } else {
            self.journal_stalled.set(0);
        }
        let uncommitted = published.saturating_sub(self.buffer.commit_position().0);
        self.journal_backlog.set(backlog);
        self.log_buffer.set(backlog.max(uncommitted));
        if let Some((index, lag)) = &self.feed {
            lag.set(self.status.applied_index().0.saturating_sub(index.get()));
        }
        let status = &self.status;
        let leads = match (&self.term, status.leading()) {
            (Some(gauge), Some(term)) => {
                gauge.set(term.0);
                true
            }
            _ => status.is_serving(),
        };
        let serves = leads && status.listening().is_some() && status.held().is_none();
        self.serving.set(serves.into());
    }
}
