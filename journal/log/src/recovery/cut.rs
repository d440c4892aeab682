//! Cuts the log where an operator says so, in cases where recovery refuses to do it by itself.

use super::apply::{for_each_segment, keep, zero};
use super::remains::Remains;
use super::walk::Walk;
use crate::folder::{HardState, HardStateError, HardStateFile, JournalMeta, OWED_UNKNOWN};
use crate::segment::SegmentSource;
use crate::storage::{Storage, StorageError};
use crate::{LogBufferId, LogPosition, LogTail};
use thiserror::Error;

/// Cuts the log at `position`, at an operator's command, where recovery refuses with [`super::RecoveryError::Damaged`].
/// The bytes after it are kept in a `.cut` file and then zeroed, and the commit index in the hard state is lowered.
/// This process must hold the journal, and no node may run on it.
///
/// The caller must remove a log buffer of this boot that still has the cut batches. Otherwise the next recovery
/// restores them or refuses again. A member of a group may have confirmed what is cut, so it is restricted until its group
/// has given it back. `from`: the start of the existing log. `witness_index`: the index that a snapshot
/// proves; batches up to it are never cut.
pub fn cut_at<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    from: &LogTail,
    position: LogPosition,
    witness_index: u64,
) -> Result<Option<String>, CutError> {
    let tail = tail_at(storage, meta, from, position)?;
    if tail.index < witness_index {
        return Err(CutError::Proven {
            index: tail.index,
            witness_index,
        });
    }
    let mut source = SegmentSource::new(storage.clone(), meta.segment_data_length);
    let numbers = source.numbers()?;
    let remains = Remains::scan(&mut source, meta, &tail, &numbers)?;
    let mut hard_state = HardStateFile::open(storage, meta)?;
    let mut state = *hard_state.state();
    let commit_index = state.commit_index.min(tail.index);
    let mut name = None;
    if let Some((begin, end)) = remains.range {
        let length = end.0 - begin.0;
        name = keep(storage, meta, begin, length)?;
        if name.is_none() {
            return Err(CutError::NotKept);
        }
    }
    // Stored before any batch is zeroed: after a crash in between, the log is shorter and looks whole.
    state.loss_term = state.loss_term_after_repair();
    if state.group.is_cluster() {
        state.owed_index = OWED_UNKNOWN;
    }
    hard_state.store(&state)?;
    if let Some((begin, end)) = remains.range {
        let length = end.0 - begin.0;
        for_each_segment(storage, meta, begin, length, zero)?;
    }
    let stopped_index = match state.stopped_index <= tail.index {
        true => state.stopped_index,
        false => 0,
    };
    hard_state.store(&HardState {
        commit_index,
        log_buffer_id: LogBufferId::ZERO,
        stopped_index,
        ..state
    })?;
    storage.sync_folder()?;
    Ok(name)
}

/// The reason why an explicit cut is refused. Nothing has been changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CutError {
    #[error(
        "no batch that can be read ends at position {position}; the nearest before ends at {nearest}"
    )]
    NotABoundary {
        position: LogPosition,
        nearest: LogPosition,
    },
    #[error("a snapshot proves batch {witness_index}; only {index} would be left")]
    Proven { index: u64, witness_index: u64 },
    #[error("there is no space to keep what would be cut; free some first")]
    NotKept,
    #[error(transparent)]
    HardState(#[from] HardStateError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Returns the end of the log if it were cut at `position`.
fn tail_at<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    from: &LogTail,
    position: LogPosition,
) -> Result<LogTail, CutError> {
    let mut source = SegmentSource::new(storage.clone(), meta.segment_data_length);
    let mut walk = Walk::new(&mut source, meta, None, *from, None);
    while walk.tail().position < position && walk.step()? {}
    let tail = *walk.tail();
    if tail.position == position {
        return Ok(tail);
    }
    Err(CutError::NotABoundary {
        position,
        nearest: tail.position,
    })
}
