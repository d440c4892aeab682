//! A journal directory together with its archive, for readers. Files that were removed from the journal are read from
//! their compressed copies.
//!
//! Only reads fall back to the archive. Writes, locks and removals go to the journal directory, so
//! they never act on a file that exists only in the archive.

use super::{Archive, ArchiveError, ArchiveKind};
use crate::LogBuffer;
use crate::storage::{
    DirectStorage, DiskSpace, FileId, FileInfo, Storage, StorageBytes, StorageError, Volatility, WriteMode, exists,
    replace_file,
};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Name of the file in the journal directory that holds the archive's path and a line feed.
pub const ARCHIVE_LOCATION_NAME: &str = "archive.location";

/// An empty marker file in every archive. A directory without it is a mount point whose disk is not
/// mounted.
const ARCHIVE_MARK_NAME: &str = "archive.mark";

/// Records the archive's path in the journal directory, so that tools can find removed files.
///
/// Fails with [`ArchiveError::NotMounted`] if the path is already recorded but the marker file is
/// missing. Archiving must not proceed then, or the archive would have a gap.
pub fn set_archive_location<S: Storage>(journal: &S, archive: &S) -> Result<(), ArchiveError> {
    let path = archive.location()?;
    let has_mark = exists(archive, ARCHIVE_MARK_NAME)?;
    if archive_location(journal)?.as_ref() == Some(&path) {
        let directory = archive.describe();
        return has_mark.then_some(()).ok_or(ArchiveError::NotMounted { directory });
    }
    if !has_mark {
        replace_file(archive, ARCHIVE_MARK_NAME, b"")?;
    }
    let line = format!("{}\n", path.display());
    Ok(replace_file(journal, ARCHIVE_LOCATION_NAME, line.as_bytes())?)
}

/// Whether the journal is known to have an archive in this directory, but its disk is not mounted or cannot be read.
pub fn is_archive_absent<S: Storage>(journal: &S, archive: &S) -> bool {
    let Ok(Some(recorded)) = archive_location(journal) else {
        return false;
    };
    let is_other_directory = archive.location().is_ok_and(|path| path != recorded);
    !is_other_directory && exists(archive, ARCHIVE_MARK_NAME) != Ok(true)
}

/// Returns the archive's path, if the journal directory records one.
pub fn archive_location<S: Storage>(journal: &S) -> Result<Option<PathBuf>, StorageError> {
    let text = match journal.map(ARCHIVE_LOCATION_NAME) {
        Err(StorageError::NotFound { .. }) => return Ok(None),
        other => other?,
    };
    let line = text.strip_suffix(b"\n").unwrap_or(&text);
    Ok((!line.is_empty()).then(|| PathBuf::from(String::from_utf8_lossy(line).into_owned())))
}

/// A [`Storage`] whose `list` and `map` also cover archived files.
#[derive(Clone, Debug)]
pub struct LayeredStorage<S: Storage = DirectStorage> {
    journal: S,
    archive: Option<Arc<Layer<S>>>,
}

#[derive(Debug)]
struct Layer<S: Storage> {
    archive: Archive<S>,
    /// Archived files by their names in the journal directory.
    kinds: HashMap<String, (ArchiveKind, u64)>,
}

impl<S: Storage> LayeredStorage<S> {
    /// Wraps a journal directory that has no archive.
    pub fn new(journal: S) -> Self {
        Self { journal, archive: None }
    }

    /// Wraps a journal directory and its archive. Files archived after this call are not visible.
    pub fn with_archive(journal: S, archive: Archive<S>) -> Self {
        let entries = archive.entries().iter();
        let kinds = entries.map(|entry| (entry.name(), (entry.kind, entry.number)));
        let layer = Layer { kinds: kinds.collect(), archive };
        Self { journal, archive: Some(Arc::new(layer)) }
    }

    /// The journal directory without the archive.
    pub fn journal(&self) -> &S {
        &self.journal
    }

    fn unpacked(&self, name: &str) -> Option<Result<StorageBytes, StorageError>> {
        let layer = self.archive.as_ref()?;
        let (kind, number) = *layer.kinds.get(name)?;
        let unpacked = layer.archive.content(kind, number);
        Some(unpacked.map_err(|error| match error {
            ArchiveError::Storage(error) => error,
            other => StorageError::Archive { path: layer.archive.storage().describe(), what: other.to_string() },
        }))
    }
}

impl<S: Storage> Storage for LayeredStorage<S> {
    type File = S::File;
    type Lane = S::Lane;
    type Lock = S::Lock;

    fn describe(&self) -> String {
        self.journal.describe()
    }

    fn location(&self) -> Result<PathBuf, StorageError> {
        self.journal.location()
    }

    fn volatility(&self) -> Result<Volatility, StorageError> {
        self.journal.volatility()
    }

    fn space(&self) -> Result<DiskSpace, StorageError> {
        self.journal.space()
    }

    /// The archive has no subdirectories.
    fn open_directory(&self, name: &str) -> Result<Self, StorageError> {
        self.journal.open_directory(name).map(Self::new)
    }

    fn create_directory(&self, name: &str) -> Result<Self, StorageError> {
        self.journal.create_directory(name).map(Self::new)
    }

    fn create_directory_unsynced(&self, name: &str) -> Result<Self, StorageError> {
        self.journal.create_directory_unsynced(name).map(Self::new)
    }

    fn remove_directory(&self, name: &str) -> Result<(), StorageError> {
        self.journal.remove_directory(name)
    }

    fn stat(&self, name: &str) -> Result<FileInfo, StorageError> {
        self.journal.stat(name)
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        let mut names = self.journal.list()?;
        if let Some(layer) = &self.archive {
            names.extend(layer.kinds.keys().cloned());
            names.sort_unstable();
            names.dedup();
        }
        Ok(names)
    }

    fn create(&self, name: &str, mode: WriteMode) -> Result<S::File, StorageError> {
        self.journal.create(name, mode)
    }

    fn open(&self, name: &str, mode: WriteMode) -> Result<S::File, StorageError> {
        self.journal.open(name, mode)
    }

    fn open_to_read(&self, name: &str) -> Result<S::File, StorageError> {
        self.journal.open_to_read(name)
    }

    fn map(&self, name: &str) -> Result<StorageBytes, StorageError> {
        match self.journal.map(name) {
            Err(StorageError::NotFound { path }) => self.unpacked(name).unwrap_or(Err(StorageError::NotFound { path })),
            other => other,
        }
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        self.journal.rename(from, to)
    }

    fn delete(&self, name: &str) -> Result<(), StorageError> {
        self.journal.delete(name)
    }

    fn file_id(&self, name: &str) -> Result<FileId, StorageError> {
        self.journal.file_id(name)
    }

    fn sync_directory(&self) -> Result<(), StorageError> {
        self.journal.sync_directory()
    }

    fn lock(&self, name: &str) -> Result<Self::Lock, StorageError> {
        self.journal.lock(name)
    }

    fn wait_for_writes(&self, name: &str) -> Result<(), StorageError> {
        self.journal.wait_for_writes(name)
    }

    fn lane(&self, source: Arc<LogBuffer>) -> Result<S::Lane, StorageError> {
        self.journal.lane(source)
    }

    fn paced<T>(work: impl FnOnce() -> T) -> T {
        S::paced(work)
    }
}
