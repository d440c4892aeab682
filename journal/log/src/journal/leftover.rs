//! Finds the log buffers that earlier processes left in shared memory: this directory's own, and those of other
//! directories.
//!
//! A copy of a directory has the same ids as the original and continues the same log, so ids do not
//! identify the owner of a log buffer. The hard state names the right one, and is valid only in the
//! file to which it was written (`directory::HardStateLoad`).

use super::{Host, OpenError};
use crate::directory::{
    HardState, HardStateError, HardStateFile, HardStateLoad, JournalDirectory, NamedLogBuffer, owner_exists,
};
use crate::log_buffer::{DEFAULT_DIRECTORY, Identity, ObservedLogBuffer, Owner, PreviousLogBuffer, list};
use crate::recovery::Finding;
use crate::storage::{Storage, StorageError};
use crate::{BootId, LogBuffer, LogBufferError, LogBufferId, LogTail};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Finds the log buffer that `named` describes, wherever it is now. `None` if it is gone.
fn observe(
    named: &NamedLogBuffer,
    configured: Option<&Path>,
    log_buffer_directory: &Path,
) -> Result<Option<ObservedLogBuffer>, LogBufferError> {
    let default = LogBuffer::path_in(log_buffer_directory, named.id);
    // The configured path is tried too, because the log buffer may have been moved together with the directory.
    let candidates = [Some(named.path.as_path()), configured, Some(&default)];
    for path in candidates.into_iter().flatten() {
        match ObservedLogBuffer::open_positions(path) {
            Ok(Some(found)) if found.identity.log_buffer_id == named.id => return Ok(Some(found)),
            Ok(_) => {}
            Err(LogBufferError::Header { source, .. }) if !source.is_other_format() => {}
            // An unreadable file, or one of another format, may hold acknowledged batches, so it cannot be ignored.
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns the path of the log buffer of this directory's last run, if that run did not stop cleanly and the file still
/// exists. For tools on the machine of that run.
pub fn own_log_buffer(load: &HardStateLoad, configured: Option<&Path>) -> Result<Option<PathBuf>, LogBufferError> {
    own_log_buffer_in(Path::new(DEFAULT_DIRECTORY), load, configured)
}

fn own_log_buffer_in(
    log_buffer_directory: &Path,
    load: &HardStateLoad,
    configured: Option<&Path>,
) -> Result<Option<PathBuf>, LogBufferError> {
    let Some(named) = &load.log_buffer else {
        return Ok(None);
    };
    let found = observe(named, configured, log_buffer_directory)?;
    Ok(found.map(|found| found.path))
}

/// Like [`own_log_buffer`], and locks the file for this process. The file's header must name this
/// directory too, because an operator may have reassigned the log buffer.
pub(super) fn take_own(
    load: &HardStateLoad,
    configured: Option<&Path>,
    owner: &Owner,
    host: &Host,
) -> Result<Option<PreviousLogBuffer>, LogBufferError> {
    let Some(path) = own_log_buffer_in(&host.log_buffer_directory, load, configured)? else {
        return Ok(None);
    };
    let previous = PreviousLogBuffer::open(&path)?;
    Ok(previous.filter(|previous| {
        let found = previous.owner();
        found.is_some_and(|found| found.hard_state.is_same(&owner.hard_state))
    }))
}

/// Handles a directory that was copied or moved here while it was in use. If the original directory is gone and only
/// its log buffer has the last acknowledged batches, the start is refused. If the original still exists, this directory
/// is a copy, which is only reported.
pub(super) fn check_original(load: &HardStateLoad, host: &Host, tail: &LogTail) -> Result<Option<Finding>, OpenError> {
    let named = load.original_log_buffer.as_ref();
    let Some(named) = named.filter(|named| named.boot_id == host.boot_id) else {
        return Ok(None);
    };
    let Some(found) = observe(named, None, &host.log_buffer_directory)? else {
        return Ok(Some(Finding::CopiedWithoutLogBuffer));
    };
    let missing = found.commit_index.saturating_sub(tail.index);
    if missing > 0 && !owner_exists(&found.owner()) && !is_in_use(&found.path) {
        return Err(OpenError::LeftBehind {
            log_buffer: found.path,
            directory: found.directory,
            missing,
            last_index: tail.index,
        });
    }
    let directory = found.directory;
    Ok(Some(Finding::Copied { directory, missing }))
}

fn is_in_use(path: &Path) -> bool {
    matches!(PreviousLogBuffer::open(path), Err(LogBufferError::Locked { .. }))
}

/// Finds this directory's log buffers of the current boot that its hard state does not name.
fn unnamed(owner: &Owner, named: LogBufferId, host: &Host) -> Vec<ObservedLogBuffer> {
    let mut found = list(&host.log_buffer_directory);
    found.retain(|buffer| {
        let identity = &buffer.identity;
        identity.hard_state.is_same(&owner.hard_state)
            && identity.log_buffer_id != named
            && identity.boot_id == host.boot_id
    });
    found
}

/// Refuses the start if an unnamed log buffer has committed batches that are missing from the log.
/// This means that the hard state was replaced by an older one.
pub(super) fn refuse_unsaved(
    owner: &Owner,
    load: &HardStateLoad,
    host: &Host,
    tail: &LogTail,
) -> Result<(), LogBufferError> {
    let unnamed = unnamed(owner, load.state.log_buffer_id, host);
    match unnamed.into_iter().find(|b| b.commit_index > tail.index) {
        Some(found) => Err(LogBufferError::Unsaved { path: found.path, found: found.commit_index, index: tail.index }),
        None => Ok(()),
    }
}

/// Removes log buffers of starts that were killed after they had created one and before the hard state named it.
pub(super) fn remove_unnamed(owner: &Owner, named: LogBufferId, host: &Host) {
    for buffer in unnamed(owner, named, host) {
        if !is_in_use(&buffer.path) {
            // A failure only wastes memory; `journal buffers` lists the file.
            let _ = std::fs::remove_file(&buffer.path);
        }
    }
}

/// The reason why [`take_log_buffer`] failed. Nothing has been changed.
#[derive(Debug, Error)]
pub enum TakeError {
    /// No log buffer was found.
    #[error("this journal names no log buffer that exists; name the file with --log-buffer")]
    None,
    /// The log buffer belongs to another journal or an earlier boot.
    #[error("log buffer {path} belongs to another journal, or was created before the last reboot")]
    OtherJournal {
        /// Path of the log buffer.
        path: PathBuf,
    },
    /// The directory that owns the log buffer still exists.
    #[error(
        "log buffer {path} belongs to {directory}, which still exists: start that directory, and it will contain the last batches"
    )]
    OwnerExists {
        /// Path of the log buffer.
        path: PathBuf,
        /// Path of the owning directory.
        directory: PathBuf,
    },
    /// The log buffer could not be opened or written.
    #[error(transparent)]
    LogBuffer(#[from] LogBufferError),
    /// The hard state could not be read or stored.
    #[error(transparent)]
    HardState(#[from] HardStateError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The boot id could not be read.
    #[error("cannot read this boot's id: {0}")]
    BootId(std::io::Error),
}

/// Reassigns a log buffer to this directory, at an operator's command, and returns its path. The
/// next start recovers its batches. `path` names it if the hard state does not.
pub fn take_log_buffer<S: Storage>(directory: &JournalDirectory<S>, path: Option<&Path>) -> Result<PathBuf, TakeError> {
    let storage = directory.storage();
    let meta = directory.meta();
    let load = HardStateLoad::read(storage, meta)?;
    let named = load.original_log_buffer.or(load.log_buffer);
    let found = match (path, named) {
        (Some(path), _) => Some(path.to_owned()),
        (None, Some(named)) => observe(&named, None, Path::new(DEFAULT_DIRECTORY))?.map(|found| found.path),
        (None, None) => None,
    };
    let path = found.ok_or(TakeError::None)?;
    let mut buffer = PreviousLogBuffer::open(&path)?.ok_or(TakeError::None)?;
    let boot_id = BootId::current().map_err(TakeError::BootId)?;
    let ids = (meta.cluster_id, meta.journal_id, boot_id);
    let identity = buffer.identity().ok();
    let ours = |i: &Identity| (i.cluster_id, i.journal_id, i.boot_id) == ids;
    let (Some(identity), Some(owner)) = (identity.filter(ours), buffer.owner()) else {
        return Err(TakeError::OtherJournal { path });
    };
    let mut hard_state = HardStateFile::open(storage, meta)?;
    let new_owner = super::owner(directory, hard_state.file_id());
    if owner_exists(&owner) && !owner.hard_state.is_same(&new_owner.hard_state) {
        let directory = owner.directory;
        return Err(TakeError::OwnerExists { path, directory });
    }
    // This order matters: if the process dies in between, the same command can be repeated.
    buffer.give_to(&new_owner)?;
    hard_state.set_log_buffer_path(&path);
    hard_state.store(&HardState {
        log_buffer_id: identity.log_buffer_id,
        boot_id,
        stopped_index: 0,
        ..*hard_state.state()
    })?;
    Ok(path)
}
