//! The health check of engine, control thread, disks, client interface and clock. An unhealthy leader transfers
//! leadership to a healthy node.

use lockstep_raft::Health;
use lockstep_runtime::pulse::CONTROL_STALL_TIMEOUT;

/// In election timeouts, for a follower and for a leader: an engine that has work and makes no
/// progress for this long has stalled.
const ENGINE_STALL_TIMEOUTS: [u64; 2] = [2, 3];
/// The limits for an engine that makes progress but lags behind a peer's. Nodes never finish
/// a long batch at the same time, and a leadership transfer disconnects all clients, so the
/// leader's limit is much higher.
const ENGINE_TRAILING_TIMEOUTS: [u64; 2] = [1, 30];
/// In election timeouts: a follower's disk on which nothing has become durable for this long has
/// stalled.
const DISK_STALL_TIMEOUTS: u64 = 3;
/// The lower limit of that time, because the journal of a healthy node may defer writes.
const DISK_STALL_NS_MIN: u64 = 300_000_000;
/// The stream agent reports only every 100 ms, and syncs all its files at the end of a day. So its limit is this
/// multiple of the journal's.
const STREAM_STALL_FACTOR: u64 = 8;
/// How long a leader's client interface may be down. It is sampled once a second, and a follower has no tolerance. So
/// if all nodes lose theirs at once, each follower is unhealthy before the leader is.
const INTERFACE_DOWN_NS_MAX: u64 = 1_500_000_000;
/// At most this much of the time between two checks counts as a stall of the disk or the engine. If
/// more time passed, the node itself was paused, and the journal with it if they share a thread.
const STALL_STEP_NS_MAX: u64 = 25_000_000;
/// A follower's disk or client interface is healthy again only after this time without another failure. Otherwise
/// leadership would flap.
const HOLD_DOWN_NS: u64 = 10_000_000_000;

/// The inputs of a health check.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    pub now_ns: u64,
    /// Indices of batches.
    pub committed: u64,
    pub applied: u64,
    /// The highest applied index that any peer has reported.
    pub applied_by_peer: u64,
    /// Changes while the engine works on a long batch.
    pub engine_progress: u64,
    /// Positions in the log.
    pub published: u64,
    pub durable: u64,
    /// Changes periodically, unless a write to a stream file hangs.
    pub stream_progress: u64,
    /// Changes periodically, unless the control thread is stuck; 0 until it has started.
    pub control_pulse: u64,
    pub client_interface_is_down: bool,
    /// The disk has too little free space for new orders.
    pub disk_is_full: bool,
    /// The clock has stepped, or is skewed from the peers' clocks.
    pub clock_is_wrong: bool,
    pub lacks_cluster_time: bool,
    /// This node has not yet connected to all voters.
    pub is_bootstrapping: bool,
    /// This node does not have the whole log yet.
    pub is_catching_up: bool,
    /// This node is the leader. Its limits are more lenient than a follower's: its disk may stall
    /// for a third longer, and is healthy again in half the time. So when the disks of all nodes
    /// stall and recover together, no follower is ever healthier, and the leader stays.
    pub leads: bool,
}

/// Derives a node's [`Health`] from periodic samples.
#[derive(Debug)]
pub struct HealthCheck {
    period_ns: u64,
    /// The index that a peer had applied at the beginning of this period. The engine must reach it
    /// within the period.
    target: u64,
    since_ns: u64,
    /// Consecutive periods in which it did not.
    trailing_periods: u64,
    /// The applied batch and the progress at the last check, and for how long work has waited without a change of
    /// either.
    engine: (u64, u64),
    engine_stalled_ns: u64,
    durable: u64,
    checked_ns: u64,
    journal: Outage,
    stream_progress: u64,
    streams: Outage,
    control_pulse: u64,
    control: Outage,
    client_interface: Outage,
}

/// Turns a condition that lasts too long into a failure, which outlasts it by a hold-down time.
#[derive(Debug, Default)]
struct Outage {
    /// How long the condition has lasted; `None`: it is absent.
    lasted_ns: Option<u64>,
    /// When it was last beyond the limit.
    failed_ns: Option<u64>,
}

impl Outage {
    /// Returns whether there is a failure. `passed_ns`: the time since the last call.
    fn update(&mut self, is_present: bool, limit_ns: u64, passed_ns: u64, sample: &Sample) -> bool {
        let more = |lasted_ns| lasted_ns + passed_ns.min(STALL_STEP_NS_MAX);
        self.lasted_ns = is_present.then(|| self.lasted_ns.map_or(0, more));
        if self.lasted_ns > Some(limit_ns) {
            self.failed_ns = Some(sample.now_ns);
        }
        // A failure that has expired stays expired when this node steps down.
        let hold_down_ns = HOLD_DOWN_NS / if sample.leads { 2 } else { 1 };
        self.failed_ns.take_if(|at| sample.now_ns.saturating_sub(*at) >= hold_down_ns);
        self.failed_ns.is_some()
    }
}

impl HealthCheck {
    /// The stall limits are multiples of `election_timeout_ns`.
    pub fn new(election_timeout_ns: u64, now_ns: u64) -> Self {
        Self {
            period_ns: election_timeout_ns,
            target: 0,
            since_ns: now_ns,
            trailing_periods: 0,
            engine: (0, 0),
            engine_stalled_ns: 0,
            durable: 0,
            checked_ns: now_ns,
            journal: Outage::default(),
            stream_progress: 0,
            streams: Outage::default(),
            control_pulse: 0,
            control: Outage::default(),
            client_interface: Outage::default(),
        }
    }

    /// Whether the engine has stalled or is slower than a peer's. Being behind the commit index is not enough: every
    /// node has to apply a long batch, so another leader would not help.
    fn engine_lags(&mut self, sample: &Sample, passed_ns: u64) -> bool {
        let engine = (sample.applied, sample.engine_progress);
        if std::mem::replace(&mut self.engine, engine) == engine && sample.applied < sample.committed {
            self.engine_stalled_ns += passed_ns.min(STALL_STEP_NS_MAX);
        } else {
            self.engine_stalled_ns = 0;
        }
        if sample.now_ns.saturating_sub(self.since_ns) >= self.period_ns {
            if sample.applied < self.target {
                self.trailing_periods += 1;
            } else {
                self.trailing_periods = 0;
            }
            self.target = sample.committed.min(sample.applied_by_peer);
            self.since_ns = sample.now_ns;
        }
        let role = usize::from(sample.leads);
        self.engine_stalled_ns > ENGINE_STALL_TIMEOUTS[role] * self.period_ns
            || self.trailing_periods >= ENGINE_TRAILING_TIMEOUTS[role]
    }

    fn control_is_stalled(&mut self, sample: &Sample, passed_ns: u64) -> bool {
        let pulse = sample.control_pulse;
        let is_silent = std::mem::replace(&mut self.control_pulse, pulse) == pulse && pulse != 0;
        let limit_ns = CONTROL_STALL_TIMEOUT.as_nanos() as u64;
        self.control.update(is_silent, limit_ns + u64::from(sample.leads) * limit_ns / 3, passed_ns, sample)
    }

    pub fn check(&mut self, sample: &Sample) -> Health {
        let passed_ns = sample.now_ns.saturating_sub(self.checked_ns);
        self.checked_ns = sample.now_ns;
        let stall_ns = (DISK_STALL_TIMEOUTS * self.period_ns).max(DISK_STALL_NS_MIN);
        let (stall_ns, down_ns) =
            if sample.leads { (stall_ns + stall_ns / 3, INTERFACE_DOWN_NS_MAX) } else { (stall_ns, 0) };
        let has_moved = std::mem::replace(&mut self.durable, sample.durable) != sample.durable;
        if has_moved {
            self.journal.lasted_ns = None;
        }
        let is_waiting = sample.durable < sample.published;
        let journal_hangs = self.journal.update(is_waiting, stall_ns, passed_ns, sample);
        let is_waiting = std::mem::replace(&mut self.stream_progress, sample.stream_progress) == sample.stream_progress;
        let streams_hang = self.streams.update(is_waiting, STREAM_STALL_FACTOR * stall_ns, passed_ns, sample);
        let is_down = sample.client_interface_is_down;
        Health {
            engine_lags: self.engine_lags(sample, passed_ns),
            control_is_stalled: self.control_is_stalled(sample, passed_ns),
            disk_is_stalled: journal_hangs || streams_hang,
            disk_is_full: sample.disk_is_full,
            client_interface_is_down: self.client_interface.update(is_down, down_ns, passed_ns, sample),
            clock_is_wrong: sample.clock_is_wrong,
            lacks_cluster_time: sample.lacks_cluster_time,
            is_catching_up: sample.is_catching_up,
            is_bootstrapping: sample.is_bootstrapping,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn at(ms: u64) -> Sample {
        Sample { now_ns: ms * MS, stream_progress: ms, ..Sample::default() }
    }

    /// Regression: a full disk and a stalled one were reported alike, although the remedies differ.
    #[test]
    fn a_full_disk_is_not_reported_as_stalled() {
        let sample = Sample { disk_is_full: true, ..at(1) };
        let health = HealthCheck::new(100 * MS, 0).check(&sample);
        assert!(health.disk_is_full && !health.disk_is_stalled && !health.is_healthy());
    }

    #[test]
    fn a_follower_that_is_an_election_timeout_behind_a_peer_lags() {
        let mut health_check = HealthCheck::new(100 * MS, 0);
        let mut lags = |ms, committed, applied| {
            let sample = Sample { committed, applied, applied_by_peer: committed, ..at(ms) };
            health_check.check(&sample).engine_lags
        };
        assert!(!lags(100, 50, 0));
        assert!(!lags(199, 90, 10), "it has time until the period ends");
        assert!(lags(200, 90, 49));
        assert!(lags(299, 90, 90));
        assert!(!lags(300, 95, 90));
    }

    /// Regression: all nodes applied a large auction. The leader's engine was behind the commit
    /// index, so it transferred leadership to a node that was busy with the same batch.
    #[test]
    fn long_batch_with_progress_is_not_lag() {
        // When the engine is first found to lag, if it stops at `hangs_ms` and a peer completes the batch at `peer_ms`.
        let lags_at = |leads, hangs_ms: u64, peer_ms| {
            let mut health_check = HealthCheck::new(100 * MS, 0);
            (1..60_000).find(|ms| {
                let sample = Sample {
                    committed: 1,
                    applied_by_peer: u64::from(*ms >= peer_ms),
                    engine_progress: hangs_ms.min(*ms),
                    leads,
                    ..at(*ms)
                };
                health_check.check(&sample).engine_lags
            })
        };
        let both = |hangs_ms, peer_ms| [false, true].map(|leads| lags_at(leads, hangs_ms, peer_ms));
        assert_eq!(both(u64::MAX, u64::MAX), [None, None]);
        assert_eq!(both(5_000, u64::MAX), [Some(5_201), Some(5_301)]);
        assert_eq!(both(u64::MAX, 5_000), [Some(5_100), Some(8_000)]);
    }

    /// A known failure: the leader's disk hangs while its heartbeats continue, and acknowledgements
    /// stall.
    #[test]
    fn disk_stall_is_detected_and_held_down() {
        let mut health_check = HealthCheck::new(100 * MS, 0);
        let mut last = Sample::default();
        let mut fails = |ms, published, durable| {
            // The check runs every millisecond.
            for between in last.now_ns / MS + 1..ms {
                last.now_ns = between * MS;
                last.stream_progress = between;
                health_check.check(&last);
            }
            last = Sample { published, durable, ..at(ms) };
            health_check.check(&last).disk_is_stalled
        };
        assert!(!fails(1_000, 64, 64));
        assert!(!fails(1_010, 128, 64));
        assert!(!fails(1_310, 128, 64));
        assert!(fails(1_311, 128, 64));
        assert!(fails(2_000, 128, 128));
        assert!(!fails(12_000, 128, 128));
        assert!(!fails(90_000, 192, 128), "an idle disk has not hung");
    }

    /// Regression: one thread ran the whole node, and the engine needed a second to open the day.
    /// The journal could not write during this time, and the node reported a disk stall.
    #[test]
    fn node_pause_is_not_a_disk_stall() {
        let mut health_check = HealthCheck::new(100 * MS, 0);
        for ms in [1_000, 1_001, 2_300, 2_301, 3_600] {
            let sample = Sample { published: 128, durable: 64, ..at(ms) };
            assert!(!health_check.check(&sample).disk_is_stalled, "at {ms} ms");
        }
    }

    /// Regression: the disks of all nodes hung at the same time. The leader detected it first and
    /// transferred leadership to a node whose disk hung too. Ten seconds later the old leader's
    /// disk was healthy first, and leadership went back.
    #[test]
    fn leader_stays_when_all_disks_stall() {
        // When each disk begins to hang and recovers, in ms after the first one. Node 0 leads.
        for late_ms in [[0, 20, 50], [50, 20, 0]] {
            let mut health_checks = [(); 3].map(|()| HealthCheck::new(100 * MS, 0));
            let mut has_failed = false;
            for ms in (1_000..30_000).step_by(10) {
                let fails = [0, 1, 2].map(|node| {
                    let hang_ms = 2_000 + late_ms[node];
                    let hangs = (hang_ms..hang_ms + 2_000).contains(&ms);
                    let sample = Sample {
                        published: ms,
                        durable: if hangs { hang_ms } else { ms - 10 },
                        leads: node == 0,
                        ..at(ms)
                    };
                    health_checks[node].check(&sample).disk_is_stalled
                });
                has_failed |= fails[0];
                assert!(!fails[0] || fails == [true; 3], "{fails:?} at {ms} ms");
            }
            assert!(has_failed);
        }
    }
}
