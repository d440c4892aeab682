//! The streams of the open trading day, as workers see them.

use lockstep_journal::storage::{Storage, StorageError, exists};
use lockstep_journal::stream::{StreamDay, StreamProgress, Written};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The day that is being written, with its [`StreamProgress::day`]. No day begins while it is locked.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenDay(Arc<Mutex<(u64, StreamDay)>>);

impl OpenDay {
    pub fn lock(&self) -> MutexGuard<'_, (u64, StreamDay)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts the directories that rolls have created, and how many of them are durable.
#[derive(Debug, Default)]
pub(super) struct RolledDirectories {
    created: AtomicU64,
    synced: AtomicU64,
}

impl RolledDirectories {
    /// Creates a day's directory and leaves the sync to the history worker, because the caller may be on the order
    /// path. It syncs only if the worker has not since the previous roll: recovery would not notice a missing day
    /// between two others.
    pub fn create<S: Storage>(&self, root: &S, day: StreamDay) -> Result<S, StorageError> {
        self.sync(root)?;
        let directory = root.create_directory_unsynced(&day.directory())?;
        self.created.fetch_add(1, Ordering::SeqCst);
        Ok(directory)
    }

    /// Makes all created directories durable. Does no I/O if they are.
    pub fn sync<S: Storage>(&self, root: &S) -> Result<(), StorageError> {
        let created = self.created.load(Ordering::SeqCst);
        if self.synced.load(Ordering::SeqCst) < created {
            root.sync_directory()?;
            self.synced.fetch_max(created, Ordering::SeqCst);
        }
        Ok(())
    }
}

/// The days whose directory was deleted while they were open, until the repair worker has taken them.
#[derive(Debug, Default)]
pub(super) struct DeletedDays(Mutex<BTreeSet<StreamDay>>);

impl DeletedDays {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<StreamDay>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the directory of the open day, and creates it again if it was deleted. The writer then continues in new
    /// files, whose beginnings the repair worker restores.
    pub fn open<S: Storage>(&self, root: &S, day: StreamDay, progress: &StreamProgress) -> Result<S, StorageError> {
        match root.open_directory(&day.directory()) {
            Err(StorageError::NotFound { .. }) => {
                let directory = root.create_directory_unsynced(&day.directory())?;
                progress.reopen_files();
                self.lock().insert(day);
                Ok(directory)
            }
            opened => opened,
        }
    }
}

#[derive(Debug)]
pub struct LiveStreams<S> {
    /// The streams directory.
    pub root: S,
    pub(super) day: OpenDay,
    pub(super) rolled: Arc<RolledDirectories>,
    pub(super) deleted: Arc<DeletedDays>,
    pub(super) progress: Arc<StreamProgress>,
}

impl<S: Storage> LiveStreams<S> {
    /// The directory of `day`, which is being written. It is created again if it was deleted.
    pub fn directory(&self, day: StreamDay) -> Result<S, StorageError> {
        self.deleted.open(&self.root, day, &self.progress)
    }

    /// Checks the directory of the open day. Returns the days whose directory was found deleted since the last call.
    pub fn take_deleted_days(&self) -> BTreeSet<StreamDay> {
        let (count, day) = *self.day.lock();
        if count != 0 && exists(&self.root, &day.directory()) == Ok(false) {
            // The next call tries again.
            let _ = self.directory(day);
        }
        std::mem::take(&mut self.deleted.lock())
    }
}

impl<S> LiveStreams<S> {
    /// What is in a session's file; `None` unless `day` is being written.
    pub fn written(&self, day: &StreamDay, session: u32) -> Option<Written> {
        let open = self.day.lock();
        if open.1 != *day {
            return None;
        }
        self.progress.written(session, open.0)
    }

    /// The sessions that have a file, if `day` is being written.
    pub fn sessions(&self, day: &StreamDay) -> Vec<u32> {
        let is_of_day = |session: &u32| self.written(day, *session).is_some();
        self.progress.sessions().filter(is_of_day).collect()
    }

    /// See [`StreamProgress::reopen_files`].
    pub fn reopen_files(&self) {
        self.progress.reopen_files();
    }
}
