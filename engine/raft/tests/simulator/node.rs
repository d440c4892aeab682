//! A simulated node: a log buffer, a disk and a sequencer around one [`RaftNode`]. The content of a batch is a number.

use lockstep_raft::Restriction;
use lockstep_raft::{
    Config, HardState, LogEnd, LogEntry, LogIndex, LogState, Membership, NodeId, RaftNode, TailBatch, Term,
};

pub const US: u64 = 1_000;
pub const MS: u64 = 1_000_000;

/// Bytes of the log per batch.
const BATCH_BYTES: u64 = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Batch {
    pub index: u64,
    pub term: u64,
    pub value: u64,
    /// A hash of this batch and all before it.
    pub chain: u64,
    /// The commit index when the batch was sealed, as in the journal's header.
    pub commit: u64,
    pub membership: Option<Membership>,
}

impl Batch {
    pub fn position(&self) -> u64 {
        self.index * BATCH_BYTES
    }

    pub fn entry(&self) -> LogEntry {
        LogEntry { index: LogIndex(self.index), term: Term(self.term), position: self.position() }
    }
}

pub fn chain(before: u64, term: u64, value: u64) -> u64 {
    let mixed = (before ^ term.rotate_left(17)).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ value;
    (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

/// The state that survives the process.
#[derive(Clone, Debug)]
pub struct Disk {
    /// The log buffer. It survives the process; a power cut removes what is not synced.
    pub log: Vec<Batch>,
    /// How many batches are on stable storage.
    pub synced: u64,
    pub hard_state: HardState,
    pub has_data_loss: bool,
    pub has_truncated_tail: bool,
    /// The truncated tail had synced batches. Only the invariant checks use this.
    pub is_damaged: bool,
    /// Whether peers may rely on batches that are only in the log buffer.
    pub has_unsynced_acks: bool,
    /// The initial membership of the cluster.
    pub first_membership: Membership,
}

impl Disk {
    pub fn new(membership: Membership) -> Self {
        Self {
            log: Vec::new(),
            synced: 0,
            hard_state: HardState::default(),
            has_data_loss: false,
            has_truncated_tail: false,
            is_damaged: false,
            has_unsynced_acks: false,
            first_membership: membership,
        }
    }

    pub fn last(&self) -> u64 {
        self.log.len() as u64
    }

    pub fn last_chain(&self) -> u64 {
        self.log.last().map_or(0, |batch| batch.chain)
    }

    pub fn has(&self, index: u64, chain: u64, only_synced: bool) -> bool {
        let end = if only_synced { self.synced } else { self.last() };
        index <= end && self.log[index as usize - 1].chain == chain
    }

    /// The result of recovery. Only batches that are known to be committed are applied.
    pub fn recover(&self) -> LogState {
        let known = self.log.iter().map(|batch| batch.commit).max().unwrap_or(0);
        // A power cut may have removed batches that peers have.
        let committed = known.min(self.last());
        let mut terms: Vec<(LogIndex, Term)> = Vec::new();
        let mut membership = self.first_membership;
        for batch in &self.log[..committed as usize] {
            if terms.last().is_none_or(|(_, term)| term.0 < batch.term) {
                terms.push((LogIndex(batch.index), Term(batch.term)));
            }
            membership = batch.membership.unwrap_or(membership);
        }
        LogState {
            terms,
            committed: LogEnd { index: LogIndex(committed), position: committed * BATCH_BYTES },
            membership,
            committed_membership: LogIndex(0),
            tail: self.log[committed as usize..]
                .iter()
                .map(|batch| TailBatch { entry: batch.entry(), membership: batch.membership })
                .collect(),
            stored_position: self.synced.max(committed) * BATCH_BYTES,
            restriction: self
                .has_data_loss
                .then_some(Restriction::DataLoss)
                .or(self.has_truncated_tail.then_some(Restriction::TruncatedTail)),
        }
    }
}

/// A running process.
pub struct Process {
    pub raft: RaftNode,
    /// The last term whose first batch the sequencer has written.
    pub begun: u64,
    pub sequencer_runs: bool,
    /// The sequencer must stop, but has not stopped yet.
    pub sequencer_stops: bool,
    pub is_writing: bool,
    pub is_truncating: bool,
    /// A new [`Disk::has_unsynced_acks`] is being stored.
    pub is_writing_unsynced_acks: bool,
    pub committed: u64,
    /// The membership after the batch `committed`.
    pub membership: Membership,
}

impl Process {
    pub fn start(node: NodeId, disk: &Disk, seed: u64, now_ns: u64) -> Self {
        let config = Config { node, heartbeat_ns: 10 * MS, election_timeout_ns: 80 * MS };
        let log = disk.recover();
        let mut raft = RaftNode::new(config, disk.hard_state, &log, seed, now_ns);
        raft.set_acks_from_memory(disk.has_unsynced_acks);
        Self {
            raft,
            begun: 0,
            sequencer_runs: false,
            sequencer_stops: false,
            is_writing: false,
            is_truncating: false,
            is_writing_unsynced_acks: false,
            committed: log.committed.index.0,
            membership: log.membership,
        }
    }
}
