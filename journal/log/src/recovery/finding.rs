//! The results of recovery: what it repaired, why it refuses to start, and what proves that a batch was complete.

use super::{LogEnd, RecoveryOptions};
use crate::batch::OrderError;
use crate::directory::{HardState, HardStateError};
use crate::log_buffer::LogBufferImage;
use crate::primitives::header_block::HeaderBlockError;
use crate::primitives::header_block::remedy;
use crate::reader::EndReason;
use crate::segment::segment_name;
use crate::storage::StorageError;
use crate::{LogBufferId, LogPosition, LogTail};
use std::path::PathBuf;
use thiserror::Error;

/// The bytes that recovery truncated from the end of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cut {
    /// Number of the segment with the first truncated byte.
    pub segment: u64,
    /// Offset of that byte in the segment's file.
    pub offset: u64,
    /// Log position of that byte.
    pub position: LogPosition,
    /// Bytes up to the last one that is not zero.
    pub length: u64,
    /// Index of the last batch that is kept; 0 = none.
    pub last_index: u64,
    /// Sequence of the last record that is kept; 0 = none.
    pub last_sequence: u64,
    /// The number of valid batches in the truncated bytes. They are stale, or belong to an
    /// unacknowledged write of which an earlier part is missing.
    pub valid_batches: u64,
    /// Why the log ends here.
    pub reason: EndReason,
}

/// A condition that recovery found and handled. `R…` are rows of the decision table in
/// docs/reference/journal-format.md.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Finding {
    /// The last run stopped cleanly (R2).
    #[error("the last run stopped cleanly")]
    CleanStop,
    /// A torn tail was truncated (R4).
    #[error(
        "torn tail cut: {} bytes from segment {} offset {} ({}); last sequence kept {}, last index {}",
        .0.length, .0.segment, .0.offset, .0.reason, .0.last_sequence, .0.last_index
    )]
    TailCut(Cut),
    /// The truncated bytes are a torn write (R34).
    #[error("those bytes look like a write that the power loss has torn, and nothing shows that it was acknowledged")]
    TornWrite,
    /// The log ends without a trace of batches that were synced (R35).
    #[error("batch {index} was committed and synced here, but the log ends before it: the disk has lost writes")]
    SyncedWritesLost {
        /// Index of the last batch that is known to have been synced.
        index: u64,
    },
    /// A damaged batch was rewritten from the log buffer (R5).
    #[error("segment {segment} offset {offset}, sequence {sequence}: {reason}; repaired from the log buffer")]
    Repaired {
        /// Number of the segment.
        segment: u64,
        /// Byte offset in the segment's file.
        offset: u64,
        /// Index of the batch.
        index: u64,
        /// Sequence number of its first record.
        sequence: u64,
        /// What was found on disk.
        reason: EndReason,
    },
    /// A batch on disk had been truncated by consensus, and the log buffer has its replacement
    /// (R31).
    #[error(
        "segment {segment}: batch {index} of term {old_term} was removed by its cluster and replaced by the \
         one of term {term}, which the log buffer has"
    )]
    Replaced {
        /// Number of the segment.
        segment: u64,
        /// Index of both batches.
        index: u64,
        /// Term of the batch on disk.
        old_term: u64,
        /// Term of the batch in the log buffer.
        term: u64,
    },
    /// Batches that the segments did not have were taken from the log buffer (R6).
    #[error("{batches} batches from index {first_index} taken from the log buffer")]
    TakenFromLogBuffer {
        /// Index of the first such batch.
        first_index: u64,
        /// The number of batches.
        batches: u64,
    },
    /// A valid batch after the tail does not continue the log, and is ignored (R8).
    #[error("old bytes at position {position}: a valid batch that does not continue the log: {order}")]
    StaleRemains {
        /// Where the stale batch begins.
        position: LogPosition,
        /// Why it does not continue the log.
        order: OrderError,
    },
    /// Blocks after the end of the log are unreadable, and are zeroed (R33).
    #[error(
        "segment {segment} offset {offset}: {blocks} unreadable blocks after the end of the log zeroed; check the disk"
    )]
    UnusedUnreadable {
        /// Number of the segment with the first such block.
        segment: u64,
        /// Offset of that block in the segment's file.
        offset: u64,
        /// The number of blocks.
        blocks: u64,
    },
    /// A segment's header block is damaged and is rewritten (R11).
    #[error("segment {segment}: header block rewritten: {error}")]
    SegmentHeaderDamaged {
        /// Number of the segment.
        segment: u64,
        /// The decoding error.
        error: HeaderBlockError,
    },
    /// A segment has the header block of another segment of this journal, which is rewritten (R20).
    #[error("segment {segment}: header block rewritten: it was that of segment {found}")]
    SegmentHeaderMisdirected {
        /// Number of the segment.
        segment: u64,
        /// The number in the header block.
        found: u64,
    },
    /// The padding of a valid batch is not zero, and is zeroed (R19).
    #[error("segment {segment}: the padding of batch {index} was damaged; zeroed")]
    PaddingDamaged {
        /// Number of the segment.
        segment: u64,
        /// Index of the batch.
        index: u64,
    },
    /// A full segment was copied here from another node, and gets this journal's header block (R20).
    #[error("segment {segment}: copied from another node; header block rewritten")]
    SegmentOfPeer {
        /// Number of the segment.
        segment: u64,
    },
    /// A segment file has the wrong length and is resized (R12).
    #[error("segment {segment}: {length} bytes long instead of {expected}; length corrected")]
    SegmentLength {
        /// Number of the segment.
        segment: u64,
        /// The file's length in bytes.
        length: u64,
        /// The correct length in bytes.
        expected: u64,
    },
    /// A log buffer exists but cannot be used (R14).
    #[error("log buffer ignored: {why}")]
    LogBufferIgnored {
        /// The reason, for the message.
        why: &'static str,
    },
    /// The hard state names a log buffer of this boot that is missing (R15).
    #[error(
        "the log buffer {log_buffer_id} of the last run is gone though the machine was not restarted: \
         under policy local, batches that were acknowledged but not yet on disk are lost"
    )]
    LogBufferMissing {
        /// Id of the missing log buffer.
        log_buffer_id: LogBufferId,
    },
    /// The directory is a copy of one that was in use (R28).
    #[error(
        "this directory is a copy of {}, which was in use at that time; each has its own log buffer{}", .directory.display(),
        missing_from_copy(*.missing)
    )]
    Copied {
        /// Path of the original directory.
        directory: PathBuf,
        /// The number of committed batches of the original that the copy does not have.
        missing: u64,
    },
    /// The directory was copied or moved while in use, and the original's log buffer is gone (R28).
    #[error(
        "this directory was copied or moved here while it was in use, and the log buffer of that run is gone: under \
         policy local, batches that were acknowledged but not yet on disk are missing here"
    )]
    CopiedWithoutLogBuffer,
    /// One slot of the hard state is damaged, and the other one is used (R16).
    #[error("one slot of the hard state is damaged ({error}); the other one is used")]
    HardStateSlotDamaged {
        /// The error of the damaged slot.
        error: HeaderBlockError,
    },
    /// No copy shows that the log of a single node is complete (decision 0126).
    #[error(
        "records from {sequence} on may have been acknowledged, and no copy has them: a new timeline starts, with trading suspended"
    )]
    PossibleDataLoss {
        /// Sequence of the first record that the log does not have.
        sequence: u64,
    },
    /// The hard state's term is lower than the log's (R18).
    #[error(
        "the hard state's term is {stored}, but the log's is {log}: hard.state is an older copy, or was created again"
    )]
    HardStateBehind {
        /// The term in the hard state.
        stored: u64,
        /// The term of the log's last batch.
        log: u64,
    },
}

fn missing_from_copy(batches: u64) -> String {
    match batches {
        0 => String::new(),
        count => format!("; the last {count} batches of the original are not in the copy"),
    }
}

/// Evidence that a batch was once completely written, so that its absence is damage and not a torn
/// write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Witness {
    /// The hard state's commit index covers the batch.
    #[error("the hard state records that index {commit_index} is committed")]
    HardState {
        /// The commit index in the hard state.
        commit_index: u64,
    },
    /// The log buffer's commit index covers the batch.
    #[error("the log buffer records that index {commit_index} is committed")]
    LogBufferCommit {
        /// The commit index in the log buffer.
        commit_index: u64,
    },
    /// The log buffer's durable position is past the start of the batch.
    #[error("the log buffer records that the segments hold everything before position {position}")]
    LogBufferDurable {
        /// The durable position.
        position: LogPosition,
    },
    /// The commit index in a later batch covers the batch.
    #[error("the later batch {index}, at position {position}, records that index {commit_index} is committed")]
    LaterBatch {
        /// Where the later batch begins.
        position: LogPosition,
        /// Index of the later batch.
        index: u64,
        /// The commit index in its header.
        commit_index: u64,
    },
    /// The last run stopped cleanly at or after the batch.
    #[error("the hard state records that the last run stopped cleanly after batch {index}")]
    Stopped {
        /// Index of the last batch at that stop.
        index: u64,
    },
    /// A snapshot or a peer covers the batch.
    #[error("a snapshot or a peer proves that index {index} exists")]
    Given {
        /// The caller's [`RecoveryOptions::witness_index`].
        index: u64,
    },
}

impl Witness {
    /// Returns evidence that the batch after `tail` was complete, if there is any. `later` is the
    /// evidence from later batches.
    pub(super) fn strongest(
        hard_state: &HardState,
        log_buffer: Option<&LogBufferImage<'_>>,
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
        if let Some(image) = log_buffer {
            let commit_index = image.commit_index;
            if lost(commit_index) {
                return Some(Self::LogBufferCommit { commit_index });
            }
            let position = image.durable_position;
            if position > tail.position {
                return Some(Self::LogBufferDurable { position });
            }
        }
        let index = options.witness_index;
        lost(index).then_some(Self::Given { index })
    }
}

/// Where the log is damaged, and why this cannot be a torn tail.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// Path of the journal directory.
    pub directory: String,
    /// Number of the segment.
    pub segment: u64,
    /// Offset in the segment's file.
    pub offset: u64,
    /// Log position at which the batch should begin.
    pub position: LogPosition,
    /// Index of the batch that is missing or damaged.
    pub index: u64,
    /// Sequence of its first record.
    pub sequence: u64,
    /// What was found instead of the batch.
    pub reason: EndReason,
    /// The evidence that the batch was complete.
    pub witness: Witness,
    /// See [`HardState::commit_bound`]. It includes the intact batches after the damage.
    pub commit_bound: crate::directory::Acknowledged,
    /// Whether other nodes replicate this log.
    pub has_peers: bool,
    /// Whether a snapshot covers the batch, so that the log cannot be truncated there.
    pub is_in_snapshot: bool,
    /// Whether the log has left the segment, so that a peer's file can replace it.
    pub is_segment_full: bool,
    /// Whether a clean stop or the log buffer shows where the log ended.
    pub is_end_known: bool,
    /// The segment in which the intact batches end; `segment` or the one before.
    pub tail_segment: u64,
}

impl Damage {
    /// How far the log must be repaired before recovery can get past this damage.
    pub fn end(&self) -> LogEnd {
        let (index, position) = match self.witness {
            // The batch may be on the peers' disks only, and they need not know that it is committed.
            Witness::LaterBatch { commit_index, .. }
                if self.has_peers && !self.is_end_known && !self.is_in_snapshot =>
            {
                return LogEnd::Unknown { index: commit_index };
            }
            Witness::LogBufferDurable { position } => (self.index, position),
            Witness::HardState { commit_index }
            | Witness::LogBufferCommit { commit_index }
            | Witness::LaterBatch { commit_index, .. } => (commit_index, LogPosition(0)),
            Witness::Stopped { index } | Witness::Given { index } => (index, LogPosition(0)),
        };
        LogEnd::Stopped { index, position, is_final: self.is_end_known }
    }

    /// Names only what recovery and `journal repair` accept, in the order of what it loses.
    fn remedy(&self) -> String {
        let directory = &self.directory;
        let name = segment_name(self.segment);
        let sequence = self.sequence;
        let repair = format!("`lockstep journal repair {directory} --cut-at {sequence}`");
        let was_stopped = matches!(self.witness, Witness::Stopped { .. });
        let may_cut = !self.is_in_snapshot && (self.has_peers || !was_stopped);
        let (source, remedies) = if self.has_peers {
            let remedies = vec![
                (self.is_segment_full, format!("put an intact {name} of any node into {directory}")),
                (
                    may_cut,
                    format!("run {repair}, which discards this node's records from {sequence} on, and start the node"),
                ),
                (
                    true,
                    "replace the node (`lockstep cluster replace`); records that no other node has are then lost"
                        .to_owned(),
                ),
            ];
            ("its archive or a running peer", remedies)
        } else {
            let remedies = vec![
                (true, "restore the segment or the data directory from a copy".to_owned()),
                (
                    may_cut,
                    format!(
                        "as a last resort, lose all records from {sequence} on, acknowledged or not, with {repair}"
                    ),
                ),
            ];
            ("its archive or continuous backup", remedies)
        };
        let remedies: Vec<_> = remedies.into_iter().filter(|(works, _)| *works).map(|(_, text)| text).collect();
        format!(
            "a start of the node repairs this without loss if {source} has the batch. Only if it reports `cannot restore`: {}",
            remedies.join("; or ")
        )
    }
}

/// The reason why recovery failed. The log is unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RecoveryError {
    /// A batch that was once complete is missing or damaged (R7).
    #[error(
        "journal damaged at segment {} offset {}, sequence {} (batch {}): {}; it was complete: {}; {}",
        .0.segment, .0.offset, .0.sequence, .0.index, .0.reason, .0.witness, .0.remedy()
    )]
    Damaged(Box<Damage>),
    /// A batch or header block has another format version (R9).
    #[error(
        "segment {segment} offset {offset}: format version {version} {}", remedy(*.version)
    )]
    OtherFormat {
        /// Number of the segment.
        segment: u64,
        /// Byte offset in the segment's file.
        offset: u64,
        /// The version in the header.
        version: u16,
    },
    /// A segment is missing before a later one (R10).
    #[error(
        "segment {number} is missing, but a later one exists; a start of the node fetches it from its archive or a running peer. Only if it \
         reports `cannot restore`: restore it from a copy of this data directory or, in a cluster, replace the node (`lockstep cluster \
         replace`); records that no other node has are then lost"
    )]
    SegmentMissing {
        /// Number of the missing segment.
        number: u64,
    },
    /// A segment's header names another journal or another segment number (R20).
    #[error(
        "segment {segment} belongs to another journal or has another number; restore the correct file, or move this one out of the directory if the node has peers or an archive to fetch it from"
    )]
    ForeignSegment {
        /// The number in the file's name.
        segment: u64,
    },
    /// The caller interrupted recovery.
    #[error("recovery was interrupted; nothing was changed")]
    Interrupted,
    /// The hard state is missing or unusable (R17).
    #[error(transparent)]
    HardState(#[from] HardStateError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}
