//! What a node's applied state proves about the disks (decisions 0133 and 0153).
//!
//! **Invariant:** a standby applies only batches that are on its own disk, under every policy. So nothing that it
//! reports, by a query or by drop copy, is lost if it is promoted after a power loss at both sites. Any other
//! node relies only on what a standby has reported on its current connection.

use super::Replica;
use crate::PeerReport;
use lockstep_admin_api::protocol::Durability;
use lockstep_config::AgentName;
use lockstep_net::Driver;
use lockstep_pipeline::consensus::LogEnd;
use lockstep_raft::{AcknowledgePolicy, LogIndex, Term};

impl<D: Driver> Replica<D> {
    /// The end of the part of the committed log that a standby may apply.
    pub(super) fn stored_part_of(&mut self, committed: LogEnd) -> LogEnd {
        let stored = self.log.raft.stored_index();
        if committed.index <= stored {
            return committed;
        }
        // Under load, the latest commit is always ahead of the disk. So the standby waits for one commit at a time.
        let awaited = self.awaited_commit;
        if awaited.index > stored {
            return self.committed;
        }
        self.awaited_commit = committed;
        if awaited.index > self.committed.index { awaited } else { self.committed }
    }

    /// Publishes the durability that holds for every committed batch. A weaker level applies at once, and a stronger
    /// one when the disk has caught up. Call it before `self.committed` is published.
    pub(super) fn publish_durability(&self, is_standby: bool) {
        let wanted = match self.log.raft.policy() {
            _ if is_standby => Durability::Standby,
            AcknowledgePolicy::Durable => Durability::Disk,
            AcknowledgePolicy::Replicated => Durability::Memory,
        };
        let status = &self.host.status;
        let current = status.durability();
        // Batches from before a change of role or policy may not be on the disk yet.
        let is_all_stored = || self.committed.index <= self.log.raft.stored_index();
        if wanted < current || (wanted > current && is_all_stored()) {
            status.set_durability(wanted);
        }
    }

    /// Publishes the last batch that the promotion of a connected standby would keep. Call it in each health check.
    pub(super) fn publish_standby_index(&self) {
        let index = self.health.peer_reports.iter().filter_map(|peer| self.kept_by_promotion_of(peer)).max();
        let status = &self.host.status;
        if index != status.standby_index() {
            status.set_standby_index(index);
            if status.feed.has_receivers() {
                status.wakers.wake(AgentName::FeedServer);
            }
        }
    }

    /// The last batch of this node's log that a promotion of `peer` is certain to keep. `None` unless it is a standby.
    fn kept_by_promotion_of(&self, peer: &PeerReport) -> Option<LogIndex> {
        let raft = &self.log.raft;
        if !raft.membership().standbys.contains(peer.node) {
            return None;
        }
        let mut reports = self.health.peer_reports.iter().chain(self.health.stream_reports.iter());
        if reports.any(|report| report.node == peer.node && report.diverged_index != 0) {
            return None;
        }
        let batch = peer.acknowledged?;
        // A new standby cannot be promoted before it has the batch that makes it a member.
        if batch.index < self.newest_membership_index() {
            return None;
        }
        raft.stored_by_peer((Term(batch.term), LogIndex(batch.index)))
    }
}
