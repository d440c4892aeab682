//! How many records a forced recovery loses, and whether the operator has accepted that (decision 0059).

use crate::health::cluster_time::TimeStep;
use crate::health::monitor::HealthMonitor;
use crate::protocol::control::LogReport;
use crate::replication::log::ReplicatedLog;
use lockstep_admin_api::protocol::AcceptedLoss;
use lockstep_raft::{NodeId, NodeSet, RaftNode};
use thiserror::Error;

/// The consequences of force-promoting this node now.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PromotionPreview {
    /// The last record of this node, and its time.
    pub sequence: u64,
    pub timestamp: u64,
    pub time_step: TimeStep,
    /// This node's lag behind the longest log that a peer has reported, in records and in time.
    pub lag_records: u64,
    pub lag_ns: u64,
    /// Set if the voters' reports arrive late: by up to this time. `lag_ns` includes it, but `lag_records` cannot.
    pub stale_ns: Option<u64>,
    /// False: any number of further records may be lost.
    pub is_loss_known: bool,
    /// The time since another voter last reported its log position, in which it may have
    /// acknowledged more. `None`: none has since this node started.
    pub silent_ns: Option<u64>,
    /// The other voters that are not connected. They may be trading without this node.
    pub absent: NodeSet,
    /// Batches that this node's engine must apply before it serves clients.
    pub unapplied: u64,
    /// Whether the node is a member and has the cluster's log. Otherwise it cannot be promoted.
    pub is_synced: bool,
    /// The policy would change from `replicated` to `durable`.
    pub becomes_durable: bool,
}

/// Why a node that is not restricted itself holds an election back, so that no acknowledged batch is given up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ElectionWait {
    #[error(
        "after a power loss this node waits for all voters, in case a disk has dropped writes. It votes without them when \
         `cluster.peer_wait` has passed"
    )]
    PowerLoss,
    #[error(
        "batch {0} is committed, and no connected voter has it. Start the missing voters. If one never returns, run \
         `lockstep cluster recover --accept-loss unknown` on the node with the longest log"
    )]
    MissingBatch(u64),
    #[error(
        "the voters have lost records that standby {0} may have. Start the standby if it is down, and restart this \
         node, which then fetches the records. If this node cannot fetch them, stop the voters and promote that \
         standby"
    )]
    LongerStandby(NodeId),
}

/// Why a forced recovery is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum LossRefused {
    #[error("node {0} is the leader: nothing is lost")]
    HasLeader(NodeId),
    #[error("no connected node has possible data loss: check the connections between the nodes")]
    NoDataLoss,
    #[error("this node reaches {reached} of {voters} voters: start the other voters first")]
    NoQuorum { reached: usize, voters: usize },
    #[error("node {0} has a longer log: run the command there, so that less is lost")]
    PeerHasLongerLog(NodeId),
    #[error(
        "node {0} has a longer log, but no vote: restart this node, which then fetches that log. If it cannot, stop the voters, and run \
         `lockstep cluster promote --force` on node {0}, so that less is lost"
    )]
    StandbyHasLongerLog(NodeId),
    #[error("this node has no vote: run the command on a voter")]
    NoVote,
    #[error(transparent)]
    Exceeded(#[from] LossExceeded),
}

/// The loss is, or may be, greater than the operator has accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum LossExceeded {
    #[error(
        "The loss is unknown: this node is missing {lag_records} records ({lag_ms} ms) that other nodes have reported, and voters that are \
         unreachable or have lost data may have acknowledged any number more. If no node that has them can be started, accept it with \
         `--accept-loss unknown`"
    )]
    Unknown { lag_records: u64, lag_ms: u64 },
    #[error(
        "This node is missing {lag_records} records that other nodes have reported, and `--accept-loss` permits {accepted}. If no node that has \
         them can be started, accept it with `--accept-loss {lag_records}`"
    )]
    Records { lag_records: u64, accepted: u64 },
}

impl LossExceeded {
    pub fn check(accepted: AcceptedLoss, preview: &PromotionPreview) -> Result<(), LossExceeded> {
        let lag_records = preview.lag_records;
        let lag_ms = preview.lag_ns / 1_000_000;
        match accepted {
            AcceptedLoss::Records(_) if !preview.is_loss_known => Err(LossExceeded::Unknown { lag_records, lag_ms }),
            AcceptedLoss::Records(accepted) if lag_records > accepted => {
                Err(LossExceeded::Records { lag_records, accepted })
            }
            AcceptedLoss::Records(_) | AcceptedLoss::Unknown => Ok(()),
        }
    }
}

/// Whether every acknowledged record is on this node or a connected one. That is so only if each quorum contains one of
/// them with an intact log. What a lost voter has last reported is no limit: it may have served clients for any time
/// after that.
pub fn is_known(raft: &RaftNode, connected: &[(NodeId, LogReport)]) -> bool {
    let is_intact = |node: NodeId| {
        if node == raft.node() {
            return !raft.is_recovering() && raft.health().counts() && raft.missing_commit().is_none();
        }
        let mut peers = connected.iter();
        peers.any(|(other, position)| *other == node && position.restriction.is_none())
    };
    let meets_every_quorum =
        |voters: NodeSet| voters.iter().filter(|node| !is_intact(*node)).count() <= voters.len() / 2;
    let membership = raft.membership();
    // After a membership change, quorums may have existed that this node does not know.
    !membership.is_joint() && raft.pending_membership().is_none() && meets_every_quorum(membership.voters)
}

/// Whether an operator may accept possible data loss: only if nothing else helps, and only on the
/// node with the longest log.
pub fn check_recovery(health: &HealthMonitor, log: &ReplicatedLog) -> Result<(), LossRefused> {
    if let Some(leader) = log.raft.leader() {
        return Err(LossRefused::HasLeader(leader));
    }
    let voters = log.raft.membership().voters;
    if !voters.contains(log.raft.node()) {
        return Err(LossRefused::NoVote);
    }
    let reports = health.peer_reports.iter();
    let reports: Vec<_> = reports.filter_map(|other| Some((other.node, other.position?))).collect();
    let voting = reports.iter().filter(|(node, _)| voters.contains(*node));
    let reached = 1 + voting.clone().count();
    let count = voters.len();
    if reached <= count / 2 {
        let voters = count;
        return Err(LossRefused::NoQuorum { reached, voters });
    }
    let own = health.position(log);
    let mut positions = voting.map(|(_, position)| position).chain([&own]);
    if positions.all(|position| position.restriction.is_none()) && log.raft.missing_commit().is_none() {
        return Err(LossRefused::NoDataLoss);
    }
    let longest = reports.iter().max_by_key(|(_, position)| position.order());
    match longest {
        Some((node, position)) if position.order() > own.order() => Err(if voters.contains(*node) {
            LossRefused::PeerHasLongerLog(*node)
        } else {
            LossRefused::StandbyHasLongerLog(*node)
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: `--accept-loss 1` meant "any number" on a restarted standby, and 70 records were lost.
    #[test]
    fn a_number_is_a_limit_and_never_covers_an_unknown_loss() {
        for (accepted, lag_records, is_loss_known, is_accepted) in [
            ("0", 0, true, true),
            ("70", 70, true, true),
            ("69", 70, true, false),
            ("1", 0, false, false),
            ("18446744073709551615", 0, false, false),
            ("unknown", 70, false, true),
        ] {
            let preview = PromotionPreview { lag_records, is_loss_known, ..PromotionPreview::default() };
            let accepted: AcceptedLoss = accepted.parse().unwrap();
            assert_eq!(LossExceeded::check(accepted, &preview).is_ok(), is_accepted, "{accepted:?}");
        }
    }
}
