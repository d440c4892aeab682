//! The end of a log that another copy may continue, and truncations that recovery does not make.

use super::Cut;
use super::apply::{create_cut_file, for_each_segment, keep, zero};
use super::remains::Remains;
use super::walk::Walk;
use crate::directory::{HardState, HardStateError, HardStateFile, JournalMeta};
use crate::segment::SegmentSource;
use crate::storage::{Storage, StorageError, StorageFile};
use crate::{LogBufferId, LogPosition, LogTail};
use thiserror::Error;

/// The end of a log, of which nothing on this disk proves that it is where the acknowledged batches ended (row R4,
/// decisions 0108 and 0126). Invalid bytes after it may be a torn write or damage, and zeros may be writes that the
/// disk has dropped.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{}", self.describe())]
pub struct AmbiguousTail {
    /// Path of the journal directory.
    pub directory: String,
    /// The end of the intact log.
    pub tail: LogTail,
    /// The invalid bytes after `tail`.
    pub cut: Option<Cut>,
    /// See [`HardState::truncated_end`]. It also covers bytes that an earlier start has truncated.
    pub truncated_end: u64,
    /// See [`super::Recovery::is_torn`].
    pub is_torn: bool,
    /// Whether `cut` includes an intact batch that may belong to the log. This disk may have its only copy.
    pub has_later_batch: bool,
    /// A batch of a torn write that is known to be committed, but whose term no intact batch shows. This is the latest
    /// term that it can have. A wrong term would look like a loss, so it counts only if a quorum lacks the batch.
    pub presumed_commit: Option<crate::directory::Acknowledged>,
}

impl AmbiguousTail {
    fn describe(&self) -> String {
        let sequence = self.tail.next_sequence;
        let cut = match self.cut {
            Some(cut) if !self.is_torn => cut,
            _ => {
                return format!(
                    "the backup or a standby may have records from {sequence} on; a start of the node asks them"
                );
            }
        };
        format!(
            "the log has invalid bytes at segment {} offset {} ({}): acknowledged batches may be damaged. If the nodes that may \
             have a copy are lost, give up the rest of the log with `lockstep journal repair {} --cut-at {sequence}`",
            cut.segment, cut.offset, cut.reason, self.directory
        )
    }

    /// Whether another copy could prevent a loss that an election cannot. An election covers a last batch that another
    /// voter has (decision 0056), but neither the intact batches that a truncation destroys, nor those that only a
    /// standby or the backup has.
    pub(crate) fn needs_copies(&self, stored: &HardState, has_backup: bool) -> bool {
        let has_standby = stored.membership.learners[0] != 0;
        !stored.has_asked_copies && (has_backup || has_standby || self.has_later_batch && !stored.is_only_copy())
    }

    /// Where this disk's bytes ended, valid or not. If the disk is known to have had a batch at or after this position,
    /// it has dropped that write without a trace.
    pub fn written_end(&self) -> LogPosition {
        self.tail.position.max(LogPosition(self.truncated_end))
    }
}

/// Saves `bytes`, the batches from `position` on that a leader is about to replace, in a `.cut` file. Returns its name
/// once it is durable, or `None` if the disk has no space for it.
pub fn keep_replaced<S: Storage>(
    storage: &S,
    position: LogPosition,
    bytes: &[u8],
) -> Result<Option<String>, StorageError> {
    let name = create_cut_file(storage, position, |file| file.write_at(0, bytes))?;
    storage.sync_directory()?;
    Ok(name)
}

/// Truncates the log at `position`, at an operator's command, after recovery has failed with
/// [`super::RecoveryError::Damaged`]. The bytes after it are saved in a `.cut` file, whose name is
/// returned, and then zeroed. The commit index in the hard state is lowered. This process must hold
/// the journal's lock, and no node may run on it.
///
/// The caller must remove a log buffer of this boot that still has the truncated batches. Otherwise
/// the next recovery restores them or fails again. A replica may have acknowledged them, so it is
/// restricted until it has caught up. `from` is the start of the existing log. `witness_index` is
/// the index that a snapshot proves; batches up to it are never truncated.
///
/// After a cut at the damage, the next start asks the standbys. They may have some of the damaged batches, which a
/// repair cannot take without a proof, and which no election finds. A cut of intact batches is not undone in this way.
pub fn cut_at<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    from: &LogTail,
    position: LogPosition,
    witness_index: u64,
) -> Result<Option<String>, CutError> {
    let (tail, is_next_intact) = tail_at(storage, meta, from, position)?;
    if tail.index < witness_index {
        return Err(CutError::Proven { index: tail.index, witness_index });
    }
    let mut source = SegmentSource::new(storage.clone(), meta.segment_data_length);
    let numbers = source.numbers()?;
    let remains = Remains::scan(&mut source, meta, &tail, &numbers)?;
    let mut hard_state = HardStateFile::open(storage, meta)?;
    let stored = hard_state.state();
    let has_standby = stored.membership.learners[0] != 0;
    // An interrupted cut of intact batches has stored its choice, and may have zeroed the first of them.
    let has_asked_copies = stored.has_asked_copies || is_next_intact || !has_standby;
    // A log without peers, such as a restored one, starts a new timeline anyway. Its next terms can be lower than those
    // of the truncated batches, so their commit index would report the same loss again later.
    let commit_bound =
        if stored.is_only_copy() { stored.commit_bound } else { stored.commit_bound.max(remains.commit_bound) };
    let state = HardState { has_asked_copies, commit_bound, ..stored.with_lost_writes() };
    let commit_index = state.commit_index.min(tail.index);
    let mut name = None;
    if let Some((begin, end)) = remains.range {
        let length = end.0 - begin.0;
        name = keep(storage, meta, begin, length)?;
        if name.is_none() {
            return Err(CutError::NotKept);
        }
    }
    // Stored before any batch is zeroed: after a crash in between, the log is shorter and appears
    // complete.
    hard_state.store(&state)?;
    if let Some((begin, end)) = remains.range {
        let length = end.0 - begin.0;
        for_each_segment(storage, meta, begin, length, zero)?;
    }
    let stopped_index = if state.stopped_index <= tail.index { state.stopped_index } else { 0 };
    hard_state.store(&HardState { commit_index, log_buffer_id: LogBufferId::ZERO, stopped_index, ..state })?;
    storage.sync_directory()?;
    Ok(name)
}

/// The reason why [`cut_at`] failed. Nothing has been changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CutError {
    /// The position is not the end of a readable batch.
    #[error("no batch that can be read ends at position {position}; the nearest before ends at {nearest}")]
    NotABoundary {
        /// The requested position.
        position: LogPosition,
        /// Where the scan of the log stopped.
        nearest: LogPosition,
    },
    /// The truncation would remove batches that a snapshot covers.
    #[error("a snapshot proves batch {witness_index}; only {index} would be left")]
    Proven {
        /// Index of the last batch that would remain.
        index: u64,
        /// Index of the snapshot.
        witness_index: u64,
    },
    /// The truncated bytes could not be saved.
    #[error("no disk space to save the bytes that would be truncated; free some first")]
    NotKept,
    /// The hard state could not be read or stored.
    #[error(transparent)]
    HardState(#[from] HardStateError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Returns the tail of the log if it were truncated at `position`, and whether an intact batch continues it.
fn tail_at<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    from: &LogTail,
    position: LogPosition,
) -> Result<(LogTail, bool), CutError> {
    let mut source = SegmentSource::new(storage.clone(), meta.segment_data_length);
    let mut walk = Walk::new(&mut source, meta, None, *from, None);
    while walk.tail().position < position && walk.step()? {}
    let tail = *walk.tail();
    if tail.position == position {
        return Ok((tail, walk.step()?));
    }
    Err(CutError::NotABoundary { position, nearest: tail.position })
}
