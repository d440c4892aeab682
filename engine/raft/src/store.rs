//! The `Storage` that the crate `raft` requires. `raft` never gets entries to send:
//! [`crate::RaftNode`] sends them itself.

use crate::Membership;
use crate::log::Log;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Result, Storage, StorageError};
use std::collections::VecDeque;

pub(crate) struct Store {
    pub log: Log,
    /// Memberships in batches that are not committed yet, with the indices of these batches.
    pub memberships: VecDeque<(u64, Membership)>,
    pub start: HardState,
    pub membership: Membership,
}

pub(crate) fn conf_state(membership: &Membership) -> ConfState {
    let ids = |set: &crate::NodeSet| set.iter().map(|node| node.0).collect::<Vec<_>>();
    let mut state = ConfState::default();
    state.set_voters(ids(&membership.voters));
    state.set_voters_outgoing(ids(&membership.leaving_voters));
    state.set_learners(ids(&membership.learners));
    state
}

impl Storage for Store {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.start.clone(), conf_state(&self.membership)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        _: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if context.can_async() {
            return Err(StorageError::LogTemporarilyUnavailable.into());
        }
        // `raft` only checks whether one of the entries is a configuration change.
        let is_membership = |index| self.memberships.iter().any(|(at, _)| *at == index);
        let entry = |index| {
            let mut entry = Entry { index, ..Entry::default() };
            if is_membership(index) {
                entry.set_entry_type(EntryType::EntryConfChangeV2);
            }
            entry
        };
        Ok((low..high).map(entry).collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        self.log.term(index).ok_or_else(|| StorageError::Compacted.into())
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.log.first_to_send())
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.log.last())
    }

    /// Snapshots are transferred by state sync, outside `raft`.
    fn snapshot(&self, _: u64, _: u64) -> Result<Snapshot> {
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
