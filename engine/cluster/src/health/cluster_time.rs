//! Cluster time: where a node gets it, and whether the node's host clock is skewed (decision 0057).
//!
//! A node starts without cluster time, and takes it from the first peer that has it. If none has, a quorum of agreeing
//! host clocks establishes it.
//!
//! **Invariant:** a node without cluster time does not lead, so no single host clock can move venue time.

use crate::protocol::control::ClockReport;
use lockstep_raft::NodeId;
use lockstep_runtime::clock::{
    CLOCK_STEP_NS_MAX, OFFSET_NS_MAX, SKEW_NS_MAX, SteadyClock, compare_with_log, signed_span,
};
use lockstep_runtime::platform::Platform;
use std::sync::Arc;

/// The number of a peer's reports that are kept. Network delay makes a clock seem behind, so the
/// highest sample is the best.
const SAMPLES: usize = 8;
/// An operator must confirm a promotion that moves venue time further forward by an unverified clock.
const STEP_NS_MAX: i64 = 300_000_000_000;

/// How venue time would continue if this node began to lead now.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TimeStep {
    /// From the last batch of the log to this node's time.
    pub step_ns: i64,
    /// How far the host's clock is ahead of cluster time. `None`: the node has no cluster time, and
    /// would use the host clock.
    pub skew_ns: Option<i64>,
}

impl TimeStep {
    /// Returns the limit that the step exceeds, if it is based on the host's clock only.
    pub fn exceeded_limit_ns(&self) -> Option<i64> {
        let limit_ns = self.step_ns.clamp(-CLOCK_STEP_NS_MAX.cast_signed(), STEP_NS_MAX);
        (self.skew_ns.is_none() && limit_ns != self.step_ns).then_some(limit_ns)
    }
}

/// The clocks of a connected peer.
#[derive(Debug)]
struct PeerClock {
    node: NodeId,
    /// How far its host clock was ahead of ours, newest first.
    samples_ns: [i64; SAMPLES],
    /// How far its host clock is ahead of its cluster time; 0 without cluster time.
    skew_ns: i64,
}

impl PeerClock {
    fn ahead_ns(&self) -> i64 {
        self.samples_ns.into_iter().fold(i64::MIN, i64::max)
    }

    fn is_host_within(&self, limit_ns: u64) -> bool {
        self.ahead_ns().unsigned_abs() <= limit_ns
    }

    /// Whether our host clock agrees with its host clock or with its cluster time.
    fn agrees(&self) -> bool {
        self.is_host_within(SKEW_NS_MAX) || self.ahead_ns().abs_diff(self.skew_ns) <= SKEW_NS_MAX
    }
}

/// Maintains this node's cluster time from the clock reports of its peers.
#[derive(Debug)]
pub struct ClusterTime {
    clock: Arc<SteadyClock>,
    /// The operator has confirmed the host's clock, however far it is from the log's last batch.
    accept_clock: bool,
    peers: Vec<PeerClock>,
    /// Whether the host's clock is suspected of skew. This holds from start-up until a quorum
    /// clears it, so neither a restart nor the loss of a peer clears it.
    is_suspect: bool,
    /// The host's clock is too far from cluster time to be used.
    is_ignored: bool,
}

impl ClusterTime {
    pub fn new(clock: Arc<SteadyClock>, accept_clock: bool) -> Self {
        clock.set_host_suspect(true);
        Self { clock, accept_clock, peers: Vec::new(), is_suspect: true, is_ignored: false }
    }

    pub(crate) fn is_known(&self) -> bool {
        self.clock.has_cluster_time()
    }

    pub(crate) fn is_skewed(&self) -> bool {
        self.is_known() && (self.is_suspect || self.is_ignored)
    }

    pub(crate) fn report(&self, leads: bool) -> ClockReport {
        ClockReport { host_ns: self.clock.host_ns(), cluster_ns: self.is_known().then(|| self.clock.wall_ns()), leads }
    }

    /// Discards the samples of a peer whose connection has ended or was replaced.
    pub(crate) fn reset_peer(&mut self, node: NodeId) {
        self.peers.retain(|peer| peer.node != node);
    }

    /// Handles a report that may have been on its way for so long that a correct clock would seem skewed. It is only
    /// better than having no cluster time at all.
    pub(crate) fn handle_late_report(&self, report: ClockReport) {
        if let Some(cluster_ns) = report.cluster_ns.filter(|_| !self.is_known()) {
            self.clock.follow(cluster_ns);
        }
    }

    /// `sequences`: this node's sequencer runs, so its time must not step.
    pub(crate) fn handle_report(&mut self, node: NodeId, report: ClockReport, sequences: bool) {
        let ahead_ns = difference(report.host_ns, self.clock.host_ns());
        let skew_ns = report.cluster_ns.map_or(0, |ns| difference(report.host_ns, ns));
        match self.peers.iter_mut().find(|peer| peer.node == node) {
            Some(peer) => {
                peer.samples_ns.rotate_right(1);
                peer.samples_ns[0] = ahead_ns;
                peer.skew_ns = skew_ns;
            }
            None => self.peers.push(PeerClock { node, samples_ns: [ahead_ns; SAMPLES], skew_ns }),
        }
        if let Some(cluster_ns) = report.cluster_ns
            && (!self.is_known() || report.leads && !sequences)
        {
            self.clock.follow(cluster_ns);
        }
    }

    /// Establishes cluster time if possible, and checks the host's clock for skew. Call it only
    /// after a quorum has responded since start-up, so that a peer's cluster time takes precedence.
    /// `log_ns`: the time of the last batch.
    pub(crate) fn check(&mut self, node: NodeId, voters: &[NodeId], leads: bool, log_ns: u64) {
        let count = |is_so: &dyn Fn(&PeerClock) -> bool| {
            let voting = self.peers.iter().filter(|peer| voters.contains(&peer.node));
            voting.filter(|peer| is_so(peer)).count()
        };
        // With this many peers, this node forms a quorum. A node without a vote needs at least one.
        let needed = (voters.len() / 2).max(usize::from(!voters.contains(&node)));
        if !self.is_known()
            && voters.contains(&node)
            && count(&|peer| peer.is_host_within(OFFSET_NS_MAX)) >= needed
            && compare_with_log(self.clock.host_ns(), log_ns, self.accept_clock).is_ok()
        {
            self.clock.establish();
        }
        let is_cleared = count(&PeerClock::agrees) >= needed;
        let is_outvoted = count(&|peer| !peer.agrees()) > voters.len() / 2;
        let have_hosts_agreed = count(&|peer| peer.is_host_within(SKEW_NS_MAX)) >= needed.max(1);
        let is_suspect = is_outvoted || self.is_suspect && !is_cleared;
        if is_suspect != std::mem::replace(&mut self.is_suspect, is_suspect) {
            self.clock.set_host_suspect(is_suspect);
        }
        self.check_skew();
        // If a quorum of host clocks has drifted from cluster time, cluster time slews towards
        // them. It never steps.
        if leads && (have_hosts_agreed || !self.is_skewed()) {
            self.clock.slew_to_host();
        }
    }

    fn check_skew(&mut self) {
        let skew_ns = self.clock.skew_ns().unwrap_or(0);
        let is_ignored = skew_ns.unsigned_abs() > OFFSET_NS_MAX;
        if is_ignored == std::mem::replace(&mut self.is_ignored, is_ignored) {
            return;
        }
        if is_ignored {
            tracing::error!(
                skew_ms = skew_ns / 1_000_000,
                "cluster: the host's clock is skewed from cluster time. This node uses cluster time instead, and is elected only if no \
                 healthy node can; correct time synchronisation (`timedatectl`, `chronyc tracking`)"
            );
        } else {
            tracing::info!("cluster: the host's clock agrees with cluster time again");
        }
    }

    /// Which clock keeps this node from having cluster time, and the remedy. `None` if no clock is to blame: the node
    /// then waits for other voters.
    pub(crate) fn why_unknown(&self, log_ns: u64) -> Option<String> {
        if let Err(refusal) = compare_with_log(self.clock.host_ns(), log_ns, self.accept_clock) {
            return Some(refusal.to_string());
        }
        if self.peers.iter().all(|peer| peer.is_host_within(OFFSET_NS_MAX)) {
            return None;
        }
        let describe = |peer: &PeerClock| format!("node {}: {}", peer.node, signed_span(peer.ahead_ns()));
        let peers: Vec<_> = self.peers.iter().map(describe).collect();
        Some(format!(
            "no quorum of host clocks agrees within {} s (relative to this one, {}). Correct the wrong clock (`timedatectl`, \
             `chronyc tracking`), which needs no restart, or start another voter",
            OFFSET_NS_MAX / 1_000_000_000,
            peers.join(", ")
        ))
    }

    /// `log_ns`: the time of the last batch.
    pub(crate) fn step(&self, log_ns: u64) -> TimeStep {
        TimeStep { step_ns: difference(self.clock.wall_ns(), log_ns), skew_ns: self.clock.skew_ns() }
    }

    /// An operator promotes this node. Without cluster time, it continues with the host's clock.
    pub(crate) fn handle_promotion(&self) {
        self.clock.establish();
    }
}

fn difference(minuend_ns: u64, subtrahend_ns: u64) -> i64 {
    minuend_ns.wrapping_sub(subtrahend_ns).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::platform::SimulatedMachine;

    /// Regression: after a power loss in a site switch, the log said "Correct the wrong clock" of clocks that agreed.
    #[test]
    fn only_a_clock_that_differs_is_blamed() {
        const HOUR_NS: u64 = 3_600_000_000_000;
        let now_ns = 100 * HOUR_NS;
        let machine = Arc::new(SimulatedMachine::new(1, now_ns, "none".as_ref()));
        let mut time = ClusterTime::new(Arc::new(SteadyClock::new(machine)), false);
        let report = |host_ns| ClockReport { host_ns, cluster_ns: None, leads: false };
        time.handle_report(NodeId(2), report(now_ns), false);
        assert_eq!(time.why_unknown(now_ns), None);
        assert!(time.why_unknown(now_ns + HOUR_NS).is_some());
        time.handle_report(NodeId(3), report(now_ns + HOUR_NS), false);
        assert!(time.why_unknown(now_ns).is_some_and(|why| why.contains("node 3: +")));
    }
}
