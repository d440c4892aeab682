//! The archive: compressed copies of journal files in another folder, with a manifest (docs/journal-format.md,
//! "Archive").
//!
//! A file is removed from the journal only after its copy was synced, read back and compared, and is in the manifest.
//! [`retention`] decides what may be removed; it always keeps what recovery or the day's streams need.

mod keeper;
mod layered;
mod live;
mod manifest;
pub mod retention;
mod store;

pub use keeper::{Keeper, Kept};
pub use layered::{ARCHIVE_NOTE_NAME, LayeredStorage, note_archive, noted_archive};
pub use live::{Copied, LiveCopy, restore_end};
pub use manifest::{ArchiveEntry, ArchiveKind, MANIFEST_NAME};
pub use store::Archive;

use crate::reader::ReadError;
use crate::storage::StorageError;
use thiserror::Error;

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ArchiveError {
    #[error("{MANIFEST_NAME}, line {line}: damaged; restore it from a copy")]
    Manifest { line: usize },
    #[error("{name} is not in the archive")]
    NotThere { name: String },
    #[error(
        "{name}: this archived copy is damaged; archive the file again if the journal still has it, else restore the copy from a backup"
    )]
    Damaged { name: String },
    #[error(
        "{folder} has another {name}: it belongs to another log, perhaps to a copy of this folder, or this log was \
         cut since; give this folder an archive of its own"
    )]
    OtherLog { folder: String, name: String },
    #[error(
        "{folder} has more in {name} than this journal. If the node does not catch up with it, the journal lacks records, and this node has no \
         backup. Keep the copy. Restoring from it loses what this node has acknowledged since its start: see docs/disaster.md, \"The backup is \
         ahead of the journal\""
    )]
    Ahead { folder: String, name: String },
    #[error(
        "{folder} is empty, but this journal has an archive there: is its disk mounted? If you have emptied or replaced the archive, remove \
         the file {ARCHIVE_NOTE_NAME} from the journal folder"
    )]
    Away { folder: String },
    #[error("{name}: the copy just written differs from the file")]
    NotAsWritten { name: String },
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

#[cfg(test)]
mod tests;
