//! The values that `cluster status` shows.

use crate::{AcknowledgePolicy, Health, LogIndex, Membership, NodeId, Term};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Leader,
    /// Campaigns for leadership.
    Candidate,
    Follower,
    /// Replicates the log, but has no vote.
    Learner,
    /// Restricted until it has caught up: its acknowledgements do not count, and its vote only in a unanimous election.
    Recovering,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub node: NodeId,
    pub role: Role,
    pub term: Term,
    pub leader: Option<NodeId>,
    pub policy: AcknowledgePolicy,
    pub health: Health,
    pub membership: Membership,
    pub committed: LogIndex,
    /// The last batch in the log buffer.
    pub last: LogIndex,
    /// The last batch on stable storage.
    pub stored: LogIndex,
    /// Empty unless this node is the leader.
    pub peers: Vec<PeerStatus>,
}

/// The leader's view of a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    pub node: NodeId,
    pub buffered: LogIndex,
    pub stored: LogIndex,
    /// When the leader last received a reply from the peer; `None`: not in this term.
    pub last_contact_ns: Option<u64>,
    pub health: Health,
    pub is_recovering: bool,
    /// The peer needs batches that the leader no longer has. It must get them by state sync or from
    /// the archive.
    pub needs_state_sync: bool,
    /// The peer responds, but lags and makes no progress. It is no redundancy.
    pub is_stalled: bool,
    /// The peer responds, but is further behind than its distance explains. It is no redundancy.
    pub lags: bool,
    /// The peer responds, is unrestricted and keeps up, so that a quorum can rely on it if it is a voter.
    pub supports_quorum: bool,
}

impl PeerStatus {
    /// Whether the peer passes its own health check and makes progress.
    pub fn is_healthy(&self) -> bool {
        self.health.is_healthy() && !self.is_stalled
    }
}

impl Status {
    /// Whether the cluster would keep its quorum without `node`, counting only responsive,
    /// unrestricted voters that keep up. `None` unless this node is the leader.
    pub fn survives_loss_of(&self, node: NodeId) -> Option<bool> {
        if self.role != Role::Leader {
            return None;
        }
        let is_up = |member: NodeId| {
            member != node
                && (member == self.node || self.peers.iter().any(|peer| peer.node == member && peer.supports_quorum))
        };
        Some(self.membership.has_quorum(is_up))
    }
}
