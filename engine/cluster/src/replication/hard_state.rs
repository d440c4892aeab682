//! The worker that writes the hard state, so that a slow disk does not delay Raft messages.

use crate::address;
use crate::fencing::fenced_nodes::FencedNodes;
use crate::handshake::retired_keys::{self, RetiredKeys};
use crate::mailbox::{self, Requester, Responder};
use lockstep_journal::directory::{
    self, Acknowledged, AcknowledgementPolicy, HardStateFile, PeerJournals, StoredMembership,
};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_pipeline::status::Status;
use lockstep_raft::{HardState, Restriction, Term};
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
use std::sync::Arc;

/// The state that a node must keep across restarts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PersistentState {
    pub hard_state: HardState,
    /// Why this node may have lost acknowledged batches.
    pub restriction: Option<Restriction>,
    /// See [`directory::HardState::awaits_voters`].
    pub awaits_voters: bool,
    /// Whether peers may rely on batches that are only in this node's log buffer.
    pub has_unsynced_acks: bool,
    /// See [`directory::HardState::loss_term`]. A node that accepts a loss stores it in the same write as the end of
    /// its `restriction`.
    pub loss_term: Term,
    /// See [`directory::HardState::acknowledged`].
    pub acknowledged: Acknowledged,
    /// The journal id, incarnation and acknowledged position of each peer.
    pub journals: PeerJournals,
    /// The membership. It has no voters until this node has connected to all of them.
    pub membership: StoredMembership,
    /// The nodes that must be notified that they are fenced.
    pub fenced: FencedNodes,
    /// See [`address::AddressBook::revision`]. The table is written as it is at the time of the write.
    pub address_revision: u64,
    /// Likewise, the version of the [`RetiredKeys`].
    pub retired_keys_version: u64,
}

/// What was stored, or why it was not.
pub type WriteResult = Result<PersistentState, StorageError>;

/// Writes each state that the replica requests, and reports the result.
#[derive(Debug)]
pub struct HardStateWriter<S: Storage> {
    file: HardStateFile<S>,
    journal: S,
    /// The list as it is on disk.
    fenced: FencedNodes,
    /// Has the address table.
    status: Arc<Status>,
    /// The revision of that table on disk.
    address_revision: u64,
    /// With their version on disk.
    retired_keys: (RetiredKeys, u64),
    requests: Responder<PersistentState, WriteResult>,
}

impl<S: Storage> HardStateWriter<S> {
    /// `fenced` and `retired_keys`: the lists as they are in the journal directory.
    pub fn new(
        file: HardStateFile<S>,
        journal: S,
        fenced: FencedNodes,
        retired_keys: &RetiredKeys,
        status: Arc<Status>,
    ) -> (Self, Requester<PersistentState, WriteResult>) {
        let (requester, requests) = mailbox::create();
        let retired_keys = (Arc::clone(retired_keys), retired_keys.version());
        let worker = Self { file, journal, fenced, status, address_revision: 0, retired_keys, requests };
        (worker, requester)
    }

    fn store(&mut self, state: PersistentState) -> WriteResult {
        // The fenced nodes and their addresses are written before the new timeline, so that a crash in between loses
        // none of them.
        if state.address_revision != self.address_revision {
            match address::file::write(&self.journal, &self.status.addresses.all()) {
                Ok(()) => self.address_revision = state.address_revision,
                // The hard state itself needs no free space, and the next write tries again.
                Err(error @ StorageError::NoSpace { .. }) if state.fenced == self.fenced => {
                    tracing::warn!(%error, "cluster: the addresses of the peers are not stored");
                }
                Err(error) => return Err(error),
            }
        }
        let (retired, version) = &mut self.retired_keys;
        if state.retired_keys_version != *version {
            match retired_keys::write(&self.journal, &retired.get()) {
                Ok(()) => *version = state.retired_keys_version,
                Err(error @ StorageError::NoSpace { .. }) => {
                    tracing::warn!(%error, "cluster: the old cluster key is not stored: copy the new one to every node");
                }
                Err(error) => return Err(error),
            }
        }
        if state.fenced != self.fenced {
            state.fenced.write(&self.journal)?;
            self.fenced = state.fenced;
        }
        let before = *self.file.state();
        let owed_index = match state.restriction {
            None => 0,
            Some(Restriction::TruncatedTail) => before.owed_index,
            Some(Restriction::DataLoss) => directory::OWED_UNKNOWN,
        };
        // Once this node has acknowledged past `torn_commit`, the log has that batch or a loss term covers it.
        // A promotion makes it and `commit_bound` obsolete, because it ends the timeline.
        let is_promoted = state.membership.timeline_id != before.membership.timeline_id;
        let is_settled = state.acknowledged >= before.torn_commit || is_promoted;
        self.file.store(&directory::HardState {
            acknowledged: state.acknowledged,
            torn_commit: if is_settled { Acknowledged::default() } else { before.torn_commit },
            commit_bound: if is_promoted { Acknowledged::default() } else { before.commit_bound },
            term: state.hard_state.term.0,
            vote: state.hard_state.vote.map_or(0, |node| node.0),
            owed_index,
            has_truncated_tail: state.restriction == Some(Restriction::TruncatedTail),
            truncated_end: if state.restriction.is_some() { before.truncated_end } else { 0 },
            awaits_voters: state.awaits_voters,
            loss_term: state.loss_term.0,
            members: state.journals,
            membership: state.membership,
            policy: Some(if state.has_unsynced_acks {
                AcknowledgementPolicy::Replicated
            } else {
                AcknowledgementPolicy::Durable
            }),
            ..before
        })?;
        Ok(state)
    }
}

impl<S: Storage> Worker for HardStateWriter<S>
where
    HardStateFile<S>: Send,
{
    fn name(&self) -> &'static str {
        "hard-state"
    }

    fn begin(&mut self) {
        self.requests.wake_this_thread();
    }

    fn do_work(&mut self, _: Now) -> Wake {
        if let Some(state) = self.requests.take() {
            let stored = self.store(state);
            self.requests.respond(stored);
        }
        Wake::WhenWoken
    }
}
