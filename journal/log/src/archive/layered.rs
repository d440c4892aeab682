//! A journal directory together with its archive, for readers. Files that were removed from the journal are read from
//! their compressed copies.
//!
//! Only reads fall back to the archive. Writes, locks and removals go to the journal directory, so
//! they never act on a file that exists only in the archive.

use super::{Archive, ArchiveError, ArchiveKind};
use crate::segment::{segment_name, segment_number};
use crate::storage::{
    DirectStorage, DiskSpace, FileId, FileInfo, Storage, StorageBytes, StorageError, Volatility, WriteMode, exists,
    replace_file,
};
use crate::{LogBuffer, snapshot};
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
    pinned: Option<Arc<Pinned>>,
}

/// The most snapshots that [`LayeredStorage::pin`] keeps mapped. The oldest ones are removed first.
const PINNED_SNAPSHOTS_MAX: usize = 64;

/// The files of a running node's journal at one moment.
#[derive(Debug)]
struct Pinned {
    first_segment: u64,
    /// By name. A mapping outlasts its file, which matters because a node without an archive keeps no copy.
    snapshots: HashMap<String, StorageBytes>,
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
        Self { journal, archive: None, pinned: None }
    }

    /// Wraps a journal directory and its archive. Files archived after this call are not visible.
    pub fn with_archive(journal: S, archive: Archive<S>) -> Self {
        Self::new(journal).and_archive(archive)
    }

    /// Adds the journal's archive.
    pub fn and_archive(self, archive: Archive<S>) -> Self {
        let entries = archive.entries().iter();
        let kinds = entries.map(|entry| (entry.name(), (entry.kind, entry.number)));
        let layer = Layer { kinds: kinds.collect(), archive };
        Self { archive: Some(Arc::new(layer)), ..self }
    }

    /// Keeps the present segments and snapshots, and all later segments, readable while a running node removes them.
    pub fn pin(self) -> Result<Self, StorageError> {
        let first_segment = self.first_segment()?;
        let names = snapshot::list(&self.journal)?.into_iter().take(PINNED_SNAPSHOTS_MAX).map(snapshot::snapshot_name);
        // One that cannot be read now gives its error to whoever reads it later.
        let snapshots = names.filter_map(|name| Some((name.clone(), self.journal.map(&name).ok()?))).collect();
        Ok(Self { pinned: Some(Arc::new(Pinned { first_segment, snapshots })), ..self })
    }

    fn first_segment(&self) -> Result<u64, StorageError> {
        Ok(self.journal.list()?.iter().filter_map(|name| segment_number(name)).min().unwrap_or(0))
    }

    /// A file that the node has removed since [`Self::pin`]. It removes a segment only after it has archived it.
    fn removed(&self, name: &str) -> Option<Result<StorageBytes, StorageError>> {
        let pinned = self.pinned.as_ref()?;
        if let Some(bytes) = pinned.snapshots.get(name) {
            return Some(Ok(StorageBytes::copy_of(bytes)));
        }
        let number = segment_number(name)?;
        if !(pinned.first_segment..self.first_segment().ok()?).contains(&number) {
            return None;
        }
        let archive = Archive::open(DirectStorage::open(&archive_location(&self.journal).ok()??).ok()?).ok()?;
        LayeredStorage::with_archive(archive.storage().clone(), archive).unpacked(name)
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
        if let Some(pinned) = &self.pinned {
            let first = names.iter().filter_map(|name| segment_number(name)).min().unwrap_or(0);
            names.extend((pinned.first_segment..first).map(segment_name));
            names.extend(pinned.snapshots.keys().cloned());
        }
        names.extend(self.archive.iter().flat_map(|layer| layer.kinds.keys().cloned()));
        names.sort_unstable();
        names.dedup();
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
            Err(StorageError::NotFound { path }) => {
                self.unpacked(name).or_else(|| self.removed(name)).unwrap_or(Err(StorageError::NotFound { path }))
            }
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
