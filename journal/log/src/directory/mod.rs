//! The journal directory: created once by [`format()`], and used by one process at a time.
//!
//! Each reason to reject a directory has its own error variant, so that a command can name the
//! remedy. Batches are validated by recovery, not here.

mod evidence;
mod hard_state;
mod membership;

pub use crate::meta::{FormatOptions, JournalMeta};
pub use evidence::{Evidence, is_possible_data_loss};
pub use hard_state::{
    HardState, HardStateError, HardStateFile, HardStateLoad, LOSS_TERM_NEXT, NamedLogBuffer, OWED_UNKNOWN,
};
pub use membership::{Acknowledged, MEMBERS_MAX, NodeIds, NodeStart, PeerJournals, StoredMembership};
pub(crate) use membership::{RawClusterFlags, RawHistory, RawNodeSets};

use crate::host::file_id::FileId;
use crate::log_buffer::Owner;
use crate::primitives::header_block::HeaderBlockError;
use crate::primitives::position::BLOCK_LENGTH;
use crate::primitives::position::{SEGMENT_DATA_LENGTH_MAX, SEGMENT_DATA_LENGTH_MIN};
use crate::segment::{SegmentHeader, is_preparing_name, segment_number};
use crate::storage::{Storage, StorageError, StorageFile, Volatility, WriteMode, exists, remove_file, replace_file};
use thiserror::Error;

/// Name of the file that holds the [`JournalMeta`].
pub const META_NAME: &str = "journal.meta";
const META_PREPARING_NAME: &str = "journal.meta.preparing";
/// Name of the file that the writing process locks.
pub const LOCK_NAME: &str = "journal.lock";
/// Name of the file that holds the [`HardState`].
pub const HARD_STATE_NAME: &str = "hard.state";
/// Name of the file that lists the records that a replay skips. Only the node reads it; a copy of
/// the log needs it.
pub const SKIPPED_NAME: &str = "skipped.records";
/// The addresses of a cluster's nodes, which the log does not have.
pub const ADDRESSES_NAME: &str = "addresses";
/// The nodes that forced promotions have fenced, which the log does not have either.
pub const FENCED_NODES_NAME: &str = "cut.off";

/// Segments that an earlier process may have been writing to: the last used one, the next one, and
/// one as a margin.
const AWAITED_SEGMENTS: usize = 3;

/// The reason why a directory cannot be used as a journal.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum DirectoryError {
    /// [`format()`] found a file that it did not create.
    #[error("{directory} is not empty ({entry}); a journal is formatted into an empty directory")]
    NotEmpty {
        /// Path of the directory.
        directory: String,
        /// Name of the first such file.
        entry: String,
    },
    /// The directory has no `journal.meta`.
    #[error(
        "{directory} is not a journal: it has no {META_NAME}; if it was one, mount its disk or restore it (`lockstep journal restore \
         --rebuild`). Otherwise create a journal with `lockstep format --config FILE`"
    )]
    NotAJournal {
        /// Path of the directory.
        directory: String,
    },
    /// `journal.meta` is damaged or has another format version.
    #[error("{directory}/{META_NAME}: {source}{}", meta_remedy(.source))]
    Meta {
        /// Path of the directory.
        directory: String,
        /// The decoding error.
        source: HeaderBlockError,
    },
    /// The policy is `durable`, but the file system does not survive a power failure.
    #[error(
        "{directory} is on {file_system}, which loses its data at a power failure, but acknowledgements must be \
         durable; choose another directory, policy `local`, or allow it explicitly"
    )]
    Volatile {
        /// Path of the directory.
        directory: String,
        /// Name of the file system.
        file_system: &'static str,
    },
    /// The segment length is out of range or not a multiple of the block length.
    #[error("segment data length {length} is not a multiple of 4096 from 8192 to 1073741824")]
    SegmentDataLength {
        /// The requested length in bytes.
        length: u64,
    },
    /// A restore from the archive was interrupted.
    #[error(
        "{directory} is only partly restored, so records are missing: run `lockstep journal restore` with `--rebuild` again"
    )]
    Unfinished {
        /// Path of the directory.
        directory: String,
    },
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Marker file that exists while `journal restore --rebuild` runs.
const RESTORING_NAME: &str = "restoring";

/// Marks a directory as being restored from an archive. Its log is incomplete until
/// [`end_restore`].
pub fn begin_restore<S: Storage>(storage: &S) -> Result<(), StorageError> {
    replace_file(storage, RESTORING_NAME, b"")
}

/// Durably removes the marker of [`begin_restore`].
pub fn end_restore<S: Storage>(storage: &S) -> Result<(), StorageError> {
    remove_file(storage, RESTORING_NAME)?;
    storage.sync_directory()
}

/// Rejects a directory whose restore was interrupted, because the partial log may appear complete.
pub fn refuse_unfinished<S: Storage>(storage: &S) -> Result<(), DirectoryError> {
    if !exists(storage, RESTORING_NAME)? {
        Ok(())
    } else {
        Err(DirectoryError::Unfinished { directory: storage.describe() })
    }
}

/// The remedy for a damaged meta file. The error for another format version includes its own.
fn meta_remedy(error: &HeaderBlockError) -> &'static str {
    match error {
        HeaderBlockError::OtherFormat { .. } => "",
        _ => {
            "; a start rebuilds it from a segment and hard.state. Without both, run `lockstep journal restore --rebuild`"
        }
    }
}

/// How a journal will be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenOptions {
    /// When a batch may be acknowledged.
    pub policy: AcknowledgementPolicy,
    /// Accept `durable` on a file system that loses its data at a power failure. Only for tests and demonstrations.
    pub allow_volatile: bool,
}

/// When a batch may be acknowledged (docs/reference/configuration.md, `acknowledge.policy`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AcknowledgementPolicy {
    /// When it is on stable storage: each write is synced first.
    Durable,
    /// When it is in the log buffers of a majority. The disks follow soon after.
    Replicated,
    /// When it is in this machine's log buffer. The disk follows soon after.
    Local,
}

impl AcknowledgementPolicy {
    /// Returns how segments are opened for writing.
    pub fn write_mode(self) -> WriteMode {
        match self {
            Self::Durable => WriteMode::DirectSync,
            Self::Replicated | Self::Local => WriteMode::Direct,
        }
    }
}

/// A journal directory that this process has locked.
#[derive(Debug)]
pub struct JournalDirectory<S: Storage> {
    storage: S,
    meta: JournalMeta,
    _lock: S::Lock,
}

/// Creates a journal in an empty directory, or in one in which an earlier `format` was interrupted.
pub fn format<S: Storage>(storage: &S, options: &FormatOptions) -> Result<JournalMeta, DirectoryError> {
    let length = options.segment_data_length;
    let bounds = SEGMENT_DATA_LENGTH_MIN..=SEGMENT_DATA_LENGTH_MAX;
    if !length.is_multiple_of(BLOCK_LENGTH) || !bounds.contains(&length) {
        return Err(DirectoryError::SegmentDataLength { length });
    }
    let entries = storage.list()?;
    let is_own = |name: &String| [HARD_STATE_NAME, META_PREPARING_NAME].contains(&name.as_str());
    if let Some(entry) = entries.iter().find(|name| !is_own(name)) {
        return Err(DirectoryError::NotEmpty { directory: storage.describe(), entry: entry.clone() });
    }
    for name in &entries {
        storage.delete(name)?;
    }
    let meta = JournalMeta::new(options);
    hard_state::create(storage, &meta)?;
    // The meta file comes last, so a directory that has it is complete.
    write_meta(storage, &meta)?;
    Ok(meta)
}

fn write_meta<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<(), StorageError> {
    let file = storage.create(META_PREPARING_NAME, WriteMode::Buffered)?;
    file.write_at(0, &meta.encode())?;
    file.sync()?;
    drop(file);
    storage.rename(META_PREPARING_NAME, META_NAME)?;
    storage.sync_directory()
}

/// Recreates `journal.meta` and `hard.state` if they are missing or damaged (rows R13 and R17), at
/// an operator's command. Returns the names of the created files. A damaged file is kept as
/// `NAME.replaced`.
///
/// The new hard state has no term, vote or commit index. Those in the log are used, and a torn tail
/// counts as the end of the log. So the next start assumes data loss: the only copy of a log starts
/// a new timeline, and a replica is restricted until it has caught up or an operator accepts the
/// loss. No other process may use the directory.
pub fn rebuild_metadata<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<Vec<&'static str>, HardStateError> {
    let mut made = Vec::new();
    match HardStateLoad::read(storage, meta) {
        Ok(_) => {}
        Err(error @ (HardStateError::Damaged { .. } | HardStateError::Storage(StorageError::NotFound { .. }))) => {
            if matches!(error, HardStateError::Damaged { .. }) {
                move_aside(storage, HARD_STATE_NAME)?;
            }
            hard_state::create(storage, meta)?;
            storage.sync_directory()?;
            made.push(HARD_STATE_NAME);
        }
        Err(error) => return Err(error),
    }
    // The restored log may be missing acknowledged batches. A copied hard state already shows that,
    // and a write would hide it.
    if !HardStateLoad::read(storage, meta)?.is_copy {
        let mut file = HardStateFile::open(storage, meta)?;
        let state = *file.state();
        file.store(&HardState { has_asked_copies: true, ..state.with_lost_writes() })?;
    }
    match read_meta(storage) {
        Ok(_) => {}
        Err(DirectoryError::Storage(error)) => return Err(error.into()),
        Err(_) => {
            replace_meta(storage, meta)?;
            made.push(META_NAME);
        }
    }
    Ok(made)
}

/// Rebuilds a damaged or missing `journal.meta` from the header of a segment whose ids the hard state confirms (row
/// R13). Nothing is lost by that. Returns what was wrong with the file, or `None` if nothing was changed;
/// [`JournalDirectory::open`] reports the rest.
pub fn repair_meta<S: Storage>(storage: &S) -> Result<Option<String>, StorageError> {
    let defect = match read_meta(storage) {
        Err(DirectoryError::NotAJournal { .. }) => "it was missing".to_owned(),
        Err(DirectoryError::Meta { source, .. }) if !source.is_other_format() => {
            format!("{source}; the damaged file is kept as {META_NAME}.replaced")
        }
        _ => return Ok(None),
    };
    let of_segment = |name: &String| {
        let mut block = [0; BLOCK_LENGTH as usize];
        storage.open(name, WriteMode::Buffered).ok()?.read_at(0, &mut block).ok()?;
        let meta = SegmentHeader::decode(&block).ok()?.journal_meta()?;
        HardStateLoad::read(storage, &meta).is_ok().then_some(meta)
    };
    let names = storage.list()?;
    let Some(meta) = names.iter().filter(|name| segment_number(name).is_some()).find_map(of_segment) else {
        return Ok(None);
    };
    let _lock = storage.lock(LOCK_NAME)?;
    replace_meta(storage, &meta)?;
    Ok(Some(defect))
}

/// Whether the journal directory that owns a log buffer still exists at its path. If not, it was moved or removed, or
/// this process cannot access it.
pub fn owner_exists(owner: &Owner) -> bool {
    let found = FileId::of_path(&owner.directory.join(HARD_STATE_NAME));
    found.is_ok_and(|found| found.is_same(&owner.hard_state))
}

fn replace_meta<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<(), StorageError> {
    if exists(storage, META_NAME)? {
        move_aside(storage, META_NAME)?;
    }
    // Left by an interrupted attempt.
    remove_file(storage, META_PREPARING_NAME)?;
    write_meta(storage, meta)
}

fn move_aside<S: Storage>(storage: &S, name: &str) -> Result<(), StorageError> {
    storage.rename(name, &format!("{name}.replaced"))
}

/// Reads the identity of a directory without taking its lock, for tools on a live or a damaged directory.
pub fn read_meta<S: Storage>(storage: &S) -> Result<JournalMeta, DirectoryError> {
    let bytes = match storage.map(META_NAME) {
        Err(StorageError::NotFound { .. }) => {
            return Err(DirectoryError::NotAJournal { directory: storage.describe() });
        }
        other => other?,
    };
    JournalMeta::decode(&bytes).map_err(|source| DirectoryError::Meta { directory: storage.describe(), source })
}

impl<S: Storage> JournalDirectory<S> {
    /// Locks the journal for writing by this process. Fails with [`StorageError::Locked`] if
    /// another process holds it.
    pub fn open(storage: S, options: OpenOptions) -> Result<Self, DirectoryError> {
        let meta = read_meta(&storage)?;
        let durable = options.policy == AcknowledgementPolicy::Durable;
        if let (true, false, Volatility::Volatile(file_system)) =
            (durable, options.allow_volatile, storage.volatility()?)
        {
            return Err(DirectoryError::Volatile { directory: storage.describe(), file_system });
        }
        let lock = storage.lock(LOCK_NAME)?;
        // The last writes of a killed process may still be in flight to the newest segments.
        let names = storage.list()?;
        let segments = names.iter().filter(|name| segment_number(name).is_some());
        for name in segments.rev().take(AWAITED_SEGMENTS) {
            storage.wait_for_writes(name)?;
        }
        Ok(Self { storage, meta, _lock: lock })
    }

    /// The underlying directory.
    pub fn storage(&self) -> &S {
        &self.storage
    }

    /// The content of `journal.meta`.
    pub fn meta(&self) -> &JournalMeta {
        &self.meta
    }

    /// Writes `journal.meta` again if it was deleted.
    pub(crate) fn restore_meta(&self) -> Result<(), StorageError> {
        if exists(&self.storage, META_NAME) != Ok(false) {
            return Ok(());
        }
        replace_file(&self.storage, META_NAME, &self.meta.encode())
    }

    /// Removes segments whose preparation was interrupted by a crash.
    pub fn remove_unfinished(&self) -> Result<(), DirectoryError> {
        for name in self.storage.list()?.iter().filter(|name| is_preparing_name(name)) {
            self.storage.delete(name)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
