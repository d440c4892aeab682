//! The results of recovery: what it repaired, why it refuses to start, and what proves that a batch was complete.

use super::RecoveryOptions;
use super::ring::Ring;
use crate::batch::OrderError;
use crate::folder::{HardState, HardStateError};
use crate::header_block::HeaderBlockError;
use crate::header_block::remedy;
use crate::reader::EndReason;
use crate::storage::StorageError;
use crate::{LogBufferId, LogPosition, LogTail};
use std::path::PathBuf;
use thiserror::Error;

/// What recovery cut from the end of the log. `segment` and `offset` give the first byte in its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cut {
    pub segment: u64,
    pub offset: u64,
    pub position: LogPosition,
    /// Bytes up to the last one that is not zero.
    pub length: u64,
    /// Index of the last batch that is kept; 0 = none.
    pub last_index: u64,
    /// Sequence of the last record that is kept; 0 = none.
    pub last_sequence: u64,
    /// Whole batches in the cut bytes. They are stale, or belong to an unacknowledged write of which an earlier part is
    /// missing.
    pub whole_batches: u64,
    pub reason: EndReason,
}

/// A problem that recovery found and solved. `R…` are rows of the decision table in docs/journal-format.md.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Finding {
    /// R2
    #[error("the last run stopped cleanly")]
    CleanStop,
    /// R4
    #[error(
        "torn tail cut: {} bytes from segment {} offset {} ({}); last sequence kept {}, last index {}",
        .0.length, .0.segment, .0.offset, .0.reason, .0.last_sequence, .0.last_index
    )]
    TailCut(Cut),
    /// R5
    #[error(
        "segment {segment} offset {offset}, sequence {sequence}: {reason}; repaired from the log buffer"
    )]
    Repaired {
        segment: u64,
        offset: u64,
        index: u64,
        sequence: u64,
        reason: EndReason,
    },
    /// R31
    #[error(
        "segment {segment}: batch {index} of term {old_term} was removed by its group and replaced by the \
         one of term {term}, which the log buffer has"
    )]
    Replaced {
        segment: u64,
        index: u64,
        old_term: u64,
        term: u64,
    },
    /// R6
    #[error("{batches} batches from index {first_index} taken from the log buffer")]
    TakenFromLogBuffer { first_index: u64, batches: u64 },
    /// R8
    #[error(
        "old bytes at position {position}: a whole batch that does not continue the log: {order}"
    )]
    StaleRemains {
        position: LogPosition,
        order: OrderError,
    },
    /// R11
    #[error("segment {segment}: header block rewritten: {error}")]
    SegmentHeaderDamaged {
        segment: u64,
        error: HeaderBlockError,
    },
    /// R12
    #[error("segment {segment}: {length} bytes long instead of {expected}; length mended")]
    SegmentLength {
        segment: u64,
        length: u64,
        expected: u64,
    },
    /// R14
    #[error("log buffer ignored: {why}")]
    LogBufferIgnored { why: &'static str },
    /// R15
    #[error(
        "the log buffer {log_buffer_id} of the last run is gone though the machine was not restarted: \
         under policy local, batches that were acknowledged but not yet on disk are lost"
    )]
    LogBufferMissing { log_buffer_id: LogBufferId },
    /// R28
    #[error(
        "this folder is a copy of {}, which was in use at that time; each has its own log buffer{}", .folder.display(),
        missing_from_copy(*.missing)
    )]
    Copied { folder: PathBuf, missing: u64 },
    /// R28
    #[error(
        "this folder was copied or moved here while it was in use, and the log buffer of that run is gone: under \
         policy local, batches that were acknowledged but not yet on disk are missing here"
    )]
    CopiedWithoutLogBuffer,
    /// R16
    #[error("one slot of the hard state is damaged ({error}); the other one is used")]
    HardStateSlotDamaged { error: HeaderBlockError },
    /// R18
    #[error(
        "the hard state's term is {stored}, but the log's is {log}: hard.state is an older copy, or was created again"
    )]
    HardStateBehind { stored: u64, log: u64 },
}

fn missing_from_copy(batches: u64) -> String {
    match batches {
        0 => String::new(),
        count => format!("; the last {count} batches of the original are not in the copy"),
    }
}

/// What proves that a batch was complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Witness {
    #[error("the hard state says that index {commit_index} is committed")]
    HardState { commit_index: u64 },
    #[error("the log buffer says that index {commit_index} is committed")]
    LogBufferCommit { commit_index: u64 },
    #[error("the log buffer says that the segments hold everything before position {position}")]
    LogBufferDurable { position: LogPosition },
    #[error(
        "the later batch {index}, at position {position}, says that index {commit_index} is committed"
    )]
    LaterBatch {
        position: LogPosition,
        index: u64,
        commit_index: u64,
    },
    #[error("the hard state says that the last run stopped cleanly after batch {index}")]
    Stopped { index: u64 },
    #[error("a snapshot or a peer proves that index {index} exists")]
    Given { index: u64 },
}

impl Witness {
    /// Returns proof that the batch after `tail` was complete, if there is any. `later` is the proof from later
    /// batches.
    pub(super) fn strongest(
        hard_state: &HardState,
        ring: Option<&Ring<'_>>,
        later: Option<Self>,
        options: &RecoveryOptions<'_>,
        tail: &LogTail,
    ) -> Option<Self> {
        let lost = |index: u64| index > tail.index;
        let index = hard_state.stopped_index;
        if lost(index) {
            return Some(Self::Stopped { index });
        }
        let commit_index = hard_state.commit_index;
        if lost(commit_index) {
            return Some(Self::HardState { commit_index });
        }
        if later.is_some() {
            return later;
        }
        if let Some(ring) = ring {
            let commit_index = ring.image.commit_index;
            if lost(commit_index) {
                return Some(Self::LogBufferCommit { commit_index });
            }
            let position = ring.image.durable_position;
            if position > tail.position {
                return Some(Self::LogBufferDurable { position });
            }
        }
        let index = options.witness_index;
        lost(index).then_some(Self::Given { index })
    }
}

/// Where the log is damaged, and why this cannot be a torn end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damage {
    pub segment: u64,
    /// Offset in the segment's file.
    pub offset: u64,
    pub position: LogPosition,
    /// Index of the batch that is missing or damaged.
    pub index: u64,
    /// Sequence of its first record.
    pub sequence: u64,
    pub reason: EndReason,
    pub witness: Witness,
    /// Other nodes replicate this log.
    pub has_peers: bool,
}

impl Damage {
    /// Names `journal repair` only where that tool accepts the cut.
    fn remedy(&self) -> String {
        let repair = format!("`lockstep journal repair DIR --cut-at {}`", self.sequence);
        let restore = "restore the segment or the data directory from a copy";
        let replace = "replace the node (`lockstep cluster replace`)";
        match (self.witness, self.has_peers) {
            (Witness::Given { .. }, true) => replace.to_owned(),
            (_, true) => format!(
                "run {repair} and start the node, which then catches up from its peers; or {replace}"
            ),
            (Witness::Given { .. } | Witness::Stopped { .. }, false) => restore.to_owned(),
            (_, false) => format!("{restore}, or give up the rest of the log with {repair}"),
        }
    }
}

/// The reasons why recovery refuses. Nothing has been changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RecoveryError {
    /// R7
    #[error(
        "journal damaged at segment {} offset {}, sequence {} (batch {}): {}; it was complete: {}; {}",
        .0.segment, .0.offset, .0.sequence, .0.index, .0.reason, .0.witness, .0.remedy()
    )]
    Damaged(Box<Damage>),
    /// R9
    #[error(
        "segment {segment} offset {offset}: format version {version} {}", remedy(*.version)
    )]
    OtherFormat {
        segment: u64,
        offset: u64,
        version: u16,
    },
    /// R10
    #[error("segment {number} is missing, but a later one exists; restore it from a copy")]
    SegmentMissing { number: u64 },
    /// R20
    #[error(
        "segment {segment} belongs to another journal or another place; put the right file there"
    )]
    ForeignSegment { segment: u64 },
    /// The caller does not want the journal any more.
    #[error("recovery was interrupted; nothing was changed")]
    Interrupted,
    /// R17
    #[error(transparent)]
    HardState(#[from] HardStateError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}
