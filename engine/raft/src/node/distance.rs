//! Timeouts that follow the round trip to the peers (decision 0162).
//!
//! **Invariant:** a wait depends only on the nodes that it waits for. So a distant standby delays no election.

use super::RaftNode;
use crate::{NodeId, NodeSet};
use raft::StateRole;

/// No timeout is shorter than this many round trips. The last step of a leadership transfer takes two.
const TIMEOUT_ROUND_TRIPS: u64 = 3;
/// A longer round trip is that of a congested link, and extends no timeout further.
const ROUND_TRIP_NS_MAX: u64 = 1_000_000_000;

impl RaftNode {
    /// Sets the measured round trip to each connected peer, in ns.
    pub fn set_round_trips(&mut self, round_trips: impl Iterator<Item = (NodeId, u64)>) {
        self.round_trips.clear();
        self.round_trips.push((self.config.node, 0));
        for (node, ns) in round_trips {
            debug_assert!(self.round_trips.iter().all(|(other, _)| *other != node), "node {node} would count twice");
            self.round_trips.push((node, ns));
        }
        self.round_trips.sort_unstable_by_key(|(_, ns)| *ns);
    }

    /// The round trip within which this node reaches a quorum. Each commit takes that long while it leads. `None` if it
    /// is connected to no quorum.
    pub fn quorum_round_trip_ns(&self) -> Option<u64> {
        let of = |voters: &NodeSet| {
            if voters.is_empty() {
                return Some(0);
            }
            self.round_trips.iter().filter(|(node, _)| voters.contains(*node)).nth(voters.len() / 2).map(|(_, ns)| *ns)
        };
        Some(of(&self.membership.voters)?.max(of(&self.membership.leaving_voters)?))
    }

    /// How long to wait for `node`: the election timeout, or longer if it is far away.
    pub fn timeout_ns(&self, node: NodeId) -> u64 {
        self.timeout_at(self.round_trip_ns(node))
    }

    /// How long to wait for the farthest voter.
    pub fn voters_timeout_ns(&self) -> u64 {
        let farthest = self.round_trips.iter().rfind(|(node, _)| self.membership.is_voter(*node));
        self.timeout_at(farthest.map_or(0, |(_, ns)| *ns))
    }

    /// At most [`ROUND_TRIP_NS_MAX`]; 0 if it is unknown.
    pub(super) fn round_trip_ns(&self, node: NodeId) -> u64 {
        self.round_trips.iter().find(|(other, _)| *other == node).map_or(0, |(_, ns)| ROUND_TRIP_NS_MAX.min(*ns))
    }

    fn timeout_at(&self, round_trip_ns: u64) -> u64 {
        self.config.election_timeout_ns.max(TIMEOUT_ROUND_TRIPS * round_trip_ns.min(ROUND_TRIP_NS_MAX))
    }

    /// The election timeout for what this node awaits now.
    pub(super) fn current_timeout_ns(&self) -> u64 {
        let of_quorum = || self.timeout_at(self.quorum_round_trip_ns().unwrap_or(0));
        if let Some(transferee) = self.raft.lead_transferee {
            return self.timeout_ns(NodeId(transferee));
        }
        match self.raft.state {
            // A nearby voter that has just failed still seems connected, so any voter may be needed.
            StateRole::Candidate => self.voters_timeout_ns(),
            StateRole::Leader if !self.raft.commit_to_current_term() => self.voters_timeout_ns(),
            // The first heartbeat follows a vote after one round trip.
            StateRole::Follower if self.leader().is_none() => of_quorum().max(self.timeout_ns(NodeId(self.raft.vote))),
            // Later heartbeats arrive at the same interval from any distance.
            StateRole::Leader | StateRole::Follower | StateRole::PreCandidate => of_quorum(),
        }
    }

    /// The election timeout of `raft` is a fixed number of ticks, so a longer one is made by not counting some of them.
    /// Call it before each tick.
    pub(super) fn stretch_timeout(&mut self) {
        let timeout_ns = self.current_timeout_ns();
        self.tick_credit_ns += self.config.election_timeout_ns;
        if self.tick_credit_ns >= timeout_ns {
            self.tick_credit_ns %= timeout_ns;
        } else {
            self.raft.election_elapsed = self.raft.election_elapsed.saturating_sub(1);
        }
    }
}
