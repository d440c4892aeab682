//! The health check of engine, disk and clock. An unhealthy leader transfers leadership to a healthy node.

use lockstep_raft::Health;

/// In election timeouts, for a follower and for a leader: an engine that has work and makes no progress for so long hangs.
const ENGINE_STALL_TIMEOUTS: [u64; 2] = [2, 3];
/// The same for an engine that makes progress, but stays behind that of a peer. Nodes never finish a long batch at the same time,
/// and a handover disconnects all clients, so the leader has much longer.
const ENGINE_TRAILING_TIMEOUTS: [u64; 2] = [1, 30];
/// In election timeouts: a follower's disk on which nothing has become durable for so long hangs.
const DISK_STALL_TIMEOUTS: u64 = 3;
/// But never less, because the journal of a healthy node may write late.
const DISK_STALL_NS_MIN: u64 = 300_000_000;
/// A disk or an engine is blamed for no more than this between two looks. If more time passed, the node itself stood still, and the journal
/// with it if they share a thread.
const BLAMED_NS_MAX: u64 = 25_000_000;
/// A follower's disk that has hung counts as good again only after this time without another stall, or leadership would go to
/// and fro.
const DISK_TRUST_NS: u64 = 10_000_000_000;

/// What a checkup looks at.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    pub now_ns: u64,
    /// Indices of batches.
    pub committed: u64,
    pub applied: u64,
    /// The highest that any peer has reported.
    pub applied_by_peer: u64,
    /// Changes while the engine works on a long batch.
    pub engine_progress: u64,
    /// Positions in the log.
    pub published: u64,
    pub durable: u64,
    /// The disk has too little room for new orders.
    pub disk_is_full: bool,
    /// The clock leapt, or differs from those of the others.
    pub clock_is_wrong: bool,
    pub lacks_cluster_time: bool,
    /// This node has not yet met all voters.
    pub is_bootstrapping: bool,
    /// It does not have the whole log yet.
    pub is_catching_up: bool,
    /// It leads. A leader is judged more mildly than a follower: its disk may hang for a third longer, and is trusted again in
    /// half the time. So when the disks of all nodes hang and recover together, no follower ever looks better, and the leader
    /// stays.
    pub leads: bool,
}

/// See the module.
#[derive(Debug)]
pub struct HealthCheck {
    period_ns: u64,
    /// What a peer had applied at the begin of this period. The engine has to reach it until the next one.
    target: u64,
    since_ns: u64,
    /// Consecutive periods in which it did not.
    trailing_periods: u64,
    /// The applied batch and the progress at the last check, and for how long work has waited without a change of either.
    engine: (u64, u64),
    engine_stalled_ns: u64,
    durable: u64,
    checked_ns: u64,
    /// How long the log has waited for the disk while the durable position did not move; `None`: nothing waits.
    waited_ns: Option<u64>,
    stalled_ns: Option<u64>,
}

impl HealthCheck {
    /// `election_timeout_ns`: how long the group is ready to wait for a leader.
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
            waited_ns: None,
            stalled_ns: None,
        }
    }

    /// Whether the engine hangs or is slower than a peer's. Being behind the commit index is not enough: every node has to apply a
    /// long batch, so another leader would not help.
    fn engine_lags(&mut self, sample: &Sample, passed_ns: u64) -> bool {
        let engine = (sample.applied, sample.engine_progress);
        if std::mem::replace(&mut self.engine, engine) == engine
            && sample.applied < sample.committed
        {
            self.engine_stalled_ns += passed_ns.min(BLAMED_NS_MAX);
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

    pub fn check(&mut self, sample: &Sample) -> Health {
        let passed_ns = sample.now_ns.saturating_sub(self.checked_ns);
        self.checked_ns = sample.now_ns;
        let has_moved = sample.durable != self.durable;
        self.durable = sample.durable;
        self.waited_ns = match self.waited_ns {
            _ if sample.durable >= sample.published => None,
            Some(waited_ns) if !has_moved => Some(waited_ns + passed_ns.min(BLAMED_NS_MAX)),
            _ => Some(0),
        };
        let stall_ns = (DISK_STALL_TIMEOUTS * self.period_ns).max(DISK_STALL_NS_MIN);
        let (stall_ns, trust_ns) = match sample.leads {
            true => (stall_ns + stall_ns / 3, DISK_TRUST_NS / 2),
            false => (stall_ns, DISK_TRUST_NS),
        };
        if self.waited_ns.is_some_and(|waited_ns| waited_ns > stall_ns) {
            self.stalled_ns = Some(sample.now_ns);
        }
        // What was forgiven stays so when this node stops leading.
        self.stalled_ns
            .take_if(|at| sample.now_ns.saturating_sub(*at) >= trust_ns);
        Health {
            engine_lags: self.engine_lags(sample, passed_ns),
            disk_fails: sample.disk_is_full || self.stalled_ns.is_some(),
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
        Sample {
            now_ns: ms * MS,
            ..Sample::default()
        }
    }

    #[test]
    fn a_follower_that_is_an_election_timeout_behind_a_peer_lags() {
        let mut health_check = HealthCheck::new(100 * MS, 0);
        let mut lags = |ms, committed, applied| {
            let sample = Sample {
                committed,
                applied,
                applied_by_peer: committed,
                ..at(ms)
            };
            health_check.check(&sample).engine_lags
        };
        assert!(!lags(100, 50, 0));
        assert!(!lags(199, 90, 10), "it has time until the next look");
        assert!(lags(200, 90, 49));
        assert!(lags(299, 90, 90));
        assert!(!lags(300, 95, 90));
    }

    /// Story: all nodes applied a large auction. The leader found its engine behind the commit index, and handed over to a node that
    /// was busy with the same batch.
    #[test]
    fn a_long_batch_is_no_lag_while_it_makes_progress_and_no_peer_is_far_ahead() {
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

    /// S13: the leader's disk hung while its heartbeats went on, and confirmations hung with it.
    #[test]
    fn a_disk_that_hangs_is_found_and_not_trusted_at_once_afterwards() {
        let mut health_check = HealthCheck::new(100 * MS, 0);
        let mut last = Sample::default();
        let mut fails = |ms, published, durable| {
            // It looks every millisecond.
            for between in last.now_ns / MS + 1..ms {
                last.now_ns = between * MS;
                health_check.check(&last);
            }
            last = Sample {
                published,
                durable,
                ..at(ms)
            };
            health_check.check(&last).disk_fails
        };
        assert!(!fails(1_000, 64, 64));
        assert!(!fails(1_010, 128, 64));
        assert!(!fails(1_310, 128, 64));
        assert!(fails(1_311, 128, 64));
        assert!(fails(2_000, 128, 128));
        assert!(!fails(12_000, 128, 128));
        assert!(!fails(90_000, 192, 128), "an idle disk has not hung");
    }

    /// Story: one thread ran the whole node, and the engine needed a second to open the day. The journal could not write in this
    /// time, and the node blamed the disk.
    #[test]
    fn a_disk_is_not_blamed_while_the_node_itself_stands_still() {
        let mut health_check = HealthCheck::new(100 * MS, 0);
        for ms in [1_000, 1_001, 2_300, 2_301, 3_600] {
            let sample = Sample {
                published: 128,
                durable: 64,
                ..at(ms)
            };
            assert!(!health_check.check(&sample).disk_fails, "at {ms} ms");
        }
    }

    /// Story: the disks of all nodes hung at the same time. The leader noticed it first and handed over to a node whose disk
    /// hung as well. Ten seconds later the old leader's disk counted as good first, and leadership went back.
    #[test]
    fn when_all_disks_hang_no_follower_looks_better_than_the_leader() {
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
                    health_checks[node].check(&sample).disk_fails
                });
                has_failed |= fails[0];
                assert!(!fails[0] || fails == [true; 3], "{fails:?} at {ms} ms");
            }
            assert!(has_failed);
        }
    }
}
