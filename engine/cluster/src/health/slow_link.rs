//! Detects a leader that is much farther from a quorum than another voter, so that every order waits needlessly.
//!
//! Distance alone is no fault. If all voters are equally far apart, no other leader would be faster.

use super::peer_reports::PeerReports;
use lockstep_raft::{NodeId, RaftNode};

/// The leader's round trip to a quorum may be twice that of the best voter, and this much more.
const MARGIN_NS: u64 = 10_000_000;
/// For how long it must be beyond that limit, so that a burst of orders does not count.
const LASTS_NS: u64 = 3_000_000_000;

#[derive(Debug, Default)]
pub struct SlowLink {
    /// The leader that is beyond the limit, and since when.
    suspect: Option<(NodeId, u64)>,
}

impl SlowLink {
    pub fn check(&mut self, raft: &RaftNode, reports: &PeerReports, now_ns: u64) {
        let round_trip_of = |node: NodeId| {
            if node == raft.node() {
                return raft.quorum_round_trip_ns();
            }
            reports.iter().find(|peer| peer.node == node)?.quorum_round_trip_ns
        };
        let best_ns = raft.membership().voters.iter().filter_map(round_trip_of).min();
        let is_slow = |leader: &NodeId| {
            round_trip_of(*leader).zip(best_ns).is_some_and(|(ns, best_ns)| ns.saturating_sub(MARGIN_NS) / 2 > best_ns)
        };
        let slow = raft.leader().filter(is_slow);
        if slow != self.suspect.map(|(leader, _)| leader) {
            self.suspect = slow.map(|leader| (leader, now_ns));
        }
    }

    /// The leader, if it is behind a slow link.
    pub fn leader(&self, now_ns: u64) -> Option<NodeId> {
        self.suspect.filter(|(_, since_ns)| now_ns >= since_ns + LASTS_NS).map(|(leader, _)| leader)
    }
}
