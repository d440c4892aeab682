//! Publishes the replica's role, health, quorum and replication lags in the metrics file.
//!
//! Every update writes every gauge, so none keeps a value from an earlier role. On a voter it allocates nothing.

use super::Replica;
use crate::transport::RoleCounters;
use lockstep_net::Driver;
use lockstep_raft::{Health, NodeId, PeerStatus, Role, Term};
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{HEALTH_FAULTS, ROLES};

/// The interval between updates while term and leader stay the same.
const PERIOD_NS: u64 = 100_000_000;
/// A standby with a higher replication lag is not ready.
const LAG_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub(super) struct ReplicaMetrics {
    counters: RoleCounters,
    due_ns: u64,
    /// The last term that had a leader.
    led_term: Option<Term>,
}

impl ReplicaMetrics {
    pub fn new(counters: RoleCounters) -> Self {
        Self { counters, due_ns: 0, led_term: None }
    }

    /// Makes an update due in the next duty cycle.
    pub fn invalidate(&mut self) {
        self.due_ns = 0;
    }
}

/// What the loss of a site would cost now.
#[derive(Clone, Copy, Debug, Default)]
struct Rpo {
    /// `None` if this node cannot know.
    ready: Option<u64>,
    /// Of the best standby, in records and ms.
    lag: Option<(u64, u64)>,
}

impl<D: Driver> Replica<D> {
    #[inline]
    pub(super) fn poll_metrics(&mut self, now: Now) {
        if now.monotonic_ns >= self.metrics.due_ns {
            self.update_metrics(now);
        }
    }

    #[cold]
    fn update_metrics(&mut self, now: Now) {
        self.metrics.due_ns = now.monotonic_ns + PERIOD_NS;
        self.update_role();
        let raft = &self.log.raft;
        let counters = &self.metrics.counters;
        let members = raft.membership();
        counters.voters.set(members.voters.len() as u64);
        counters.quorum.set(members.voters.len() as u64 / 2 + 1);
        counters.standbys.set(members.standbys.len() as u64);
        let supports_quorum = |peer: &PeerStatus| {
            members.voters.contains(peer.node) && self.peers.is_up(peer.node) && peer.supports_quorum
        };
        let others = raft.peer_statuses().filter(supports_quorum).count() as u64;
        let healthy = others + u64::from(members.voters.contains(self.node));
        counters.voters_healthy.set_optional(raft.is_leader().then_some(healthy));
        let reports = self.health.peer_reports.iter().zip(self.health.stream_reports.iter());
        let diverged = reports.filter(|(events, streams)| events.diverged_index != 0 || streams.diverged_index != 0);
        counters.peers_diverged.set(diverged.filter(|(peer, _)| members.is_member(peer.node)).count() as u64);
        let wall_ns = self.host.platform.wall_ns();
        counters.lag_records.set(self.lags().map(|(peer, lag)| (peer.node.0, lag.records)));
        counters.lag_ms.set(self.lags().map(|(peer, lag)| (peer.node.0, lag.age_ms(wall_ns))));
        counters.round_trip_ns.set(self.peers.round_trips().map(|(node, ns)| (node.0, ns)));
        counters.quorum_round_trip_ns.set_optional(raft.quorum_round_trip_ns().filter(|_| members.is_voter(self.node)));
        let is_slow = self.health.slow_link.leader(now.monotonic_ns) == Some(self.node);
        counters.leader_slow_link.set_optional(raft.is_leader().then_some(is_slow.into()));
        let Rpo { ready, lag } = self.rpo(now, wall_ns);
        counters.standbys_ready.set_optional(ready);
        counters.standby_lag_records.set_optional(lag.map(|(records, _)| records));
        counters.standby_lag_ms.set_optional(lag.map(|(_, ms)| ms));
    }

    fn update_role(&mut self) {
        let raft = &self.log.raft;
        let metrics = &mut self.metrics;
        let counters = &metrics.counters;
        let is_fenced = self.peers.superseded_by.is_some();
        let role = match raft.role() {
            _ if is_fenced => "fenced",
            Role::Leader => "leader",
            Role::Candidate => "candidate",
            Role::Follower => "follower",
            Role::Learner if raft.membership().standbys.contains(self.node) => "standby",
            Role::Learner => "learner",
            Role::Recovering => "recovering",
        };
        for (gauge, name) in counters.roles.iter().zip(ROLES) {
            gauge.set((*name == role).into());
        }
        for (gauge, is_set) in counters.faults.iter().zip(faults(raft.health())) {
            gauge.set(is_set.into());
        }
        let term = raft.term();
        let leader = raft.leader().filter(|_| !is_fenced);
        // Before the leader, so that a reader who sees the new leader also sees how it was elected.
        counters.transfer_term.set(raft.transfer_term().0);
        counters.term.set(term.0);
        counters.leader.set(leader.unwrap_or(NodeId(0)).0);
        counters.has_leader.set(leader.is_some().into());
        if leader.is_some() && metrics.led_term.replace(term).is_some_and(|before| before != term) {
            counters.leader_changes.add(1);
        }
    }

    /// The leader knows all standbys, and a standby itself.
    fn rpo(&self, now: Now, wall_ns: u64) -> Rpo {
        let raft = &self.log.raft;
        let standbys = &raft.membership().standbys;
        if standbys.contains(self.node) {
            let preview = self.cluster_state(now).preview();
            // Without a leader's reports, the lag would stay at its last value however much the cluster commits.
            let has_leader = raft.leader().is_some_and(|node| self.peers.is_up(node));
            return Rpo {
                ready: Some((raft.health().is_healthy() && preview.stale_ns.is_none()).into()),
                lag: has_leader.then_some((preview.lag_records, preview.lag_ns / 1_000_000)),
            };
        }
        if !raft.is_leader() || standbys.is_empty() {
            return Rpo::default();
        }
        let lags = || {
            let usable = self
                .lags()
                .filter(|(peer, _)| standbys.contains(peer.node) && self.peers.is_up(peer.node) && peer.is_healthy());
            usable.map(|(_, lag)| (lag.records, lag.age_ms(wall_ns)))
        };
        Rpo { ready: Some(lags().filter(|(_, ms)| *ms <= LAG_MS_MAX).count() as u64), lag: lags().min() }
    }
}

/// In the order of [`HEALTH_FAULTS`].
fn faults(health: Health) -> [bool; HEALTH_FAULTS.len()] {
    [
        health.engine_lags,
        health.disk_is_stalled,
        health.disk_is_full,
        health.client_interface_is_down,
        health.clock_is_wrong,
        health.lacks_cluster_time,
        health.is_catching_up,
        health.is_bootstrapping,
    ]
}
