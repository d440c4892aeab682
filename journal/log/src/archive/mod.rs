//! The archive: compressed copies of journal files in another directory, with a manifest
//! (docs/reference/journal-format.md, "Archive").
//!
//! A file is removed from the journal only after its copy was synced, read back and compared, and is in the manifest.
//! [`retention`] decides what may be removed; it always keeps what recovery or the day's streams need.

mod archiver;
mod backup;
mod fork;
mod layered;
mod manifest;
pub mod retention;
mod store;

pub use archiver::{Archiver, Removed};
pub(crate) use backup::open_segment_name;
pub use backup::{BackupProgress, ContinuousBackup, restore_open_segment};
pub use fork::{Fork, find_fork};
pub use layered::{ARCHIVE_LOCATION_NAME, LayeredStorage, archive_location, is_archive_absent, set_archive_location};
pub use manifest::{ArchiveEntry, ArchiveKind, MANIFEST_NAME};
pub use store::Archive;

use crate::reader::ReadError;
use crate::storage::StorageError;
use thiserror::Error;

/// An error of an archive or backup operation.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ArchiveError {
    /// A manifest line is malformed or fails its CRC, or a part before the last is missing.
    #[error("{name}, line {line}: damaged or missing; restore the file from a copy")]
    Manifest {
        /// Name of the manifest's part.
        name: String,
        /// Line number, from 1.
        line: usize,
    },
    /// The manifest does not list the file.
    #[error("{name} is not in the archive")]
    NotArchived {
        /// Name of the file in the journal directory.
        name: String,
    },
    /// An archived file does not match its hashes.
    #[error(
        "{name}: this archived copy is damaged; archive the file again if the journal still has it, else restore the copy from a backup"
    )]
    Damaged {
        /// Name of the compressed file.
        name: String,
    },
    /// The archive holds a different file of this name, from a diverged log.
    #[error(
        "{directory} has another {name}: it belongs to another log, perhaps to a copy of this directory, or this log has lost \
         records. Keep it: it may be their only copy. See docs/reference/recovery.md, \"The backup is ahead of the journal\""
    )]
    OtherLog {
        /// Path of the archive.
        directory: String,
        /// Name of the conflicting file.
        name: String,
    },
    /// The backup extends past the end of this journal.
    #[error(
        "{directory} has more in {name} than this journal. If the node does not catch up with it, the journal is missing records, and this node has no \
         backup. Keep the copy. Restoring from it loses what this node has acknowledged since its start: see docs/reference/recovery.md, \"The backup is \
         ahead of the journal\""
    )]
    Ahead {
        /// The position up to which the archive has the log.
        end: crate::LogPosition,
        /// Path of the archive.
        directory: String,
        /// Name of the file that is ahead.
        name: String,
    },
    /// The archive's marker file is missing, so its disk is probably not mounted.
    #[error(
        "{directory} is empty, but this journal has an archive there: is its disk mounted? If you have emptied or replaced the archive, remove \
         the file {ARCHIVE_LOCATION_NAME} from the journal directory"
    )]
    NotMounted {
        /// Path of the archive.
        directory: String,
    },
    /// The journal records an archive that the node does not use.
    #[error(
        "this journal has an archive in {directory}: set `archive.directory` to it. If it no longer exists, remove the file \
         {ARCHIVE_LOCATION_NAME} from the journal directory"
    )]
    NotConfigured {
        /// Path of the archive.
        directory: String,
    },
    /// A file failed verification right after it was written.
    #[error("{name}: the copy just written differs from the file")]
    ReadBackMismatch {
        /// Name of the file in the archive.
        name: String,
    },
    /// The journal could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

#[cfg(test)]
mod tests;
