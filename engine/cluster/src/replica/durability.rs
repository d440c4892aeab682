//! What a node's applied state proves about the disks (decision 0133).
//!
//! **Invariant:** a standby applies only batches that are on its own disk, under every policy. So nothing that it
//! reports, by a query or by drop copy, is lost if it is promoted after a power loss at both sites.

use super::Replica;
use lockstep_api::admin::protocol::Durability;
use lockstep_net::Driver;
use lockstep_pipeline::consensus::LogEnd;
use lockstep_raft::AcknowledgePolicy;

impl<D: Driver> Replica<D> {
    /// The end of the part of the committed log that a standby may apply.
    pub(super) fn stored_part_of(&mut self, committed: LogEnd) -> LogEnd {
        let stored = self.log.raft.stored_index();
        if committed.index <= stored {
            return committed;
        }
        // Under load, the latest commit is always ahead of the disk. So it waits for one commit at a time.
        let awaited = self.awaited_commit;
        if awaited.index <= stored {
            self.awaited_commit = committed;
        }
        if awaited.index <= stored && awaited.index > self.committed.index { awaited } else { self.committed }
    }

    /// Call it before `self.committed` is published.
    pub(super) fn publish_durability(&self, is_standby: bool) {
        let wanted = match self.log.raft.policy() {
            _ if is_standby => Durability::Standby,
            AcknowledgePolicy::Durable => Durability::Disk,
            AcknowledgePolicy::Replicated => Durability::Memory,
        };
        let status = &self.host.status;
        let current = status.durability();
        // Batches from before a change of role or policy may not be on the disk yet.
        if wanted < current || (wanted > current && self.committed.index <= self.log.raft.stored_index()) {
            status.set_durability(wanted);
        }
    }
}
