//! The journal folder: created once by [`format()`], and used by one process at a time.
//!
//! Each reason to refuse a folder has its own error type, so that a command can say what to do. Recovery, not this
//! module, decides about batches.

mod hard_state;
mod members;
mod meta;

pub use hard_state::{
    HardState, HardStateError, HardStateFile, HardStateLoad, LOSS_TERM_NEXT, NamedLogBuffer,
    OWED_UNKNOWN,
};
pub use members::{Acknowledged, MEMBERS_MAX, NodeIds, NodeStart, PeerJournals, StoredMembership};
pub(crate) use members::{RawClusterFlags, RawHistory, RawNodeSets};
pub use meta::{FormatOptions, JournalMeta};

use crate::header_block::HeaderBlockError;
use crate::position::BLOCK_LENGTH;
use crate::position::{SEGMENT_DATA_LENGTH_MAX, SEGMENT_DATA_LENGTH_MIN};
use crate::segment::{is_preparing_name, segment_number};
use crate::storage::{
    Storage, StorageError, StorageFile, Volatility, WriteMode, exists, remove_file, replace_file,
};
use thiserror::Error;

pub const META_NAME: &str = "journal.meta";
const META_PREPARING_NAME: &str = "journal.meta.preparing";
pub const LOCK_NAME: &str = "journal.lock";
pub const HARD_STATE_NAME: &str = "hard.state";
/// Records that a replay leaves out. Only the node reads it; a copy of the log needs it.
pub const SKIPPED_NAME: &str = "skipped.records";

/// Segments that an earlier process may have been writing to: the last used one, the next one, and one to spare.
const SETTLED_SEGMENTS: usize = 3;

/// Why a folder cannot be used as a journal.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum FolderError {
    #[error("{folder} is not empty ({entry}); a journal is formatted into an empty folder")]
    NotEmpty { folder: String, entry: String },
    #[error(
        "{folder} is not a journal: it has no {META_NAME}; make one with `lockstep format --config FILE`"
    )]
    NotAJournal { folder: String },
    #[error("{folder}/{META_NAME}: {source}{}", meta_remedy(.source))]
    Meta {
        folder: String,
        source: HeaderBlockError,
    },
    #[error(
        "{folder} is on {file_system}, which loses its data at a power failure, but acknowledgements must be \
         durable; choose another folder, policy `local`, or allow it explicitly"
    )]
    Volatile {
        folder: String,
        file_system: &'static str,
    },
    #[error("segment data length {length} is no multiple of 4096 from 8192 to 1073741824")]
    SegmentDataLength { length: u64 },
    #[error(
        "{folder} was not restored to its end, so it lacks records: give `lockstep journal restore` with `--rebuild` again"
    )]
    Unfinished { folder: String },
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Is in a journal folder while `journal restore --rebuild` fills it.
const RESTORING_NAME: &str = "restoring";

/// Marks a folder that is being restored from an archive. Until [`end_restore`], it lacks a part of the log.
pub fn begin_restore<S: Storage>(storage: &S) -> Result<(), StorageError> {
    replace_file(storage, RESTORING_NAME, b"")
}

pub fn end_restore<S: Storage>(storage: &S) -> Result<(), StorageError> {
    remove_file(storage, RESTORING_NAME)?;
    storage.sync_folder()
}

/// Refuses a folder whose restore was cut off. What is there may look like a whole log.
pub fn refuse_unfinished<S: Storage>(storage: &S) -> Result<(), FolderError> {
    match exists(storage, RESTORING_NAME)? {
        false => Ok(()),
        true => Err(FolderError::Unfinished {
            folder: storage.describe(),
        }),
    }
}

/// What to do about a meta file that is damaged. The error of another format says it itself.
fn meta_remedy(error: &HeaderBlockError) -> &'static str {
    match error {
        HeaderBlockError::OtherFormat { .. } => "",
        _ => "; restore it from a copy",
    }
}

/// How a journal will be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenOptions {
    pub policy: AcknowledgementPolicy,
    /// Accept `durable` on a file system that loses its data at a power failure. Only for tests and demonstrations.
    pub allow_volatile: bool,
}

/// When a batch may be acknowledged (docs/configuration.md, `acknowledge.policy`).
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

/// A journal folder that this process holds.
#[derive(Debug)]
pub struct JournalFolder<S: Storage> {
    storage: S,
    meta: JournalMeta,
    _lock: S::Lock,
}

/// Makes a journal in an empty folder, or in one in which an earlier `format` was interrupted.
pub fn format<S: Storage>(
    storage: &S,
    options: &FormatOptions,
) -> Result<JournalMeta, FolderError> {
    let length = options.segment_data_length;
    let bounds = SEGMENT_DATA_LENGTH_MIN..=SEGMENT_DATA_LENGTH_MAX;
    if !length.is_multiple_of(BLOCK_LENGTH) || !bounds.contains(&length) {
        return Err(FolderError::SegmentDataLength { length });
    }
    let entries = storage.list()?;
    let is_own = |name: &String| [HARD_STATE_NAME, META_PREPARING_NAME].contains(&name.as_str());
    if let Some(entry) = entries.iter().find(|name| !is_own(name)) {
        return Err(FolderError::NotEmpty {
            folder: storage.describe(),
            entry: entry.clone(),
        });
    }
    for name in &entries {
        storage.delete(name)?;
    }
    let meta = JournalMeta::new(options);
    hard_state::create(storage, &meta)?;
    // The meta file comes last, so a folder that has it is complete.
    write_meta(storage, &meta)?;
    Ok(meta)
}

fn write_meta<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<(), StorageError> {
    let file = storage.create(META_PREPARING_NAME, WriteMode::Buffered)?;
    file.write_at(0, &meta.encode())?;
    file.sync()?;
    drop(file);
    storage.rename(META_PREPARING_NAME, META_NAME)?;
    storage.sync_folder()
}

/// Creates `journal.meta` and `hard.state` again if a folder has lost them (rows R13 and R17), at an operator's
/// command. Returns the names of the created files. A damaged file is kept as `NAME.replaced`.
///
/// The new hard state knows no term, vote or commit index. The log's own are used, and a torn end counts as the end of
/// the log. So the next start assumes data loss: the only copy of a log starts a new timeline, and a replica is
/// restricted until it has caught up or an operator accepts the loss.
/// No other process may use the folder.
pub fn remake<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
) -> Result<Vec<&'static str>, HardStateError> {
    let mut made = Vec::new();
    match HardStateLoad::read(storage, meta) {
        Ok(_) => {}
        Err(
            error @ (HardStateError::Damaged { .. }
            | HardStateError::Storage(StorageError::NotFound { .. })),
        ) => {
            if matches!(error, HardStateError::Damaged { .. }) {
                put_aside(storage, HARD_STATE_NAME)?;
            }
            hard_state::create(storage, meta)?;
            storage.sync_folder()?;
            made.push(HARD_STATE_NAME);
        }
        Err(error) => return Err(error),
    }
    // The restored log may lack acknowledged batches. A copied hard state shows that already, and a write would hide it.
    if !HardStateLoad::read(storage, meta)?.is_copy {
        let mut file = HardStateFile::open(storage, meta)?;
        let state = *file.state();
        file.store(&HardState {
            loss_term: state.loss_term_after_repair(),
            ..state
        })?;
    }
    match read_meta(storage) {
        Ok(_) => {}
        Err(FolderError::Storage(error)) => return Err(error.into()),
        Err(error) => {
            if matches!(error, FolderError::Meta { .. }) {
                put_aside(storage, META_NAME)?;
            }
            // Left by an interrupted attempt.
            remove_file(storage, META_PREPARING_NAME)?;
            write_meta(storage, meta)?;
            made.push(META_NAME);
        }
    }
    Ok(made)
}

fn put_aside<S: Storage>(storage: &S, name: &str) -> Result<(), StorageError> {
    storage.rename(name, &format!("{name}.replaced"))
}

/// Reads the identity of a folder without taking its lock, for tools on a live or a damaged folder.
pub fn read_meta<S: Storage>(storage: &S) -> Result<JournalMeta, FolderError> {
    let bytes = match storage.map(META_NAME) {
        Err(StorageError::NotFound { .. }) => {
            return Err(FolderError::NotAJournal {
                folder: storage.describe(),
            });
        }
        other => other?,
    };
    JournalMeta::decode(&bytes).map_err(|source| FolderError::Meta {
        folder: storage.describe(),
        source,
    })
}

impl<S: Storage> JournalFolder<S> {
    /// Takes the journal for this process, for writing.
    pub fn open(storage: S, options: OpenOptions) -> Result<Self, FolderError> {
        let meta = read_meta(&storage)?;
        let durable = options.policy == AcknowledgementPolicy::Durable;
        if let (true, false, Volatility::Volatile(file_system)) =
            (durable, options.allow_volatile, storage.volatility()?)
        {
            return Err(FolderError::Volatile {
                folder: storage.describe(),
                file_system,
            });
        }
        let lock = storage.lock(LOCK_NAME)?;
        // The last writes of a killed process may still be on their way to the newest segments.
        let names = storage.list()?;
        let segments = names.iter().filter(|name| segment_number(name).is_some());
        for name in segments.rev().take(SETTLED_SEGMENTS) {
            storage.settle(name)?;
        }
        Ok(Self {
            storage,
            meta,
            _lock: lock,
        })
    }

    pub fn storage(&self) -> &S {
        &self.storage
    }

    pub fn meta(&self) -> &JournalMeta {
        &self.meta
    }

    /// Removes segments whose preparation was interrupted by a crash.
    pub fn remove_unfinished(&self) -> Result<(), FolderError> {
        for name in self
            .storage
            .list()?
            .iter()
            .filter(|name| is_preparing_name(name))
        {
            self.storage.delete(name)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
