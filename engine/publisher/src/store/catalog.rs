//! The list of stored days, which the writer publishes to the readers.

use lockstep_feed::StreamId;
use lockstep_journal::stream::{StreamDay, StreamMarks, StreamProgress};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// One day directory.
#[derive(Debug)]
pub(super) struct StoredDay {
    /// Of a past day, the first number and length of each stream. Of the current day, only the first numbers.
    pub marks: StreamMarks,
    /// The lengths of the current day's streams. `None` for a past day.
    pub progress: Option<Arc<StreamProgress>>,
}

impl StoredDay {
    pub fn new(marks: StreamMarks, progress: Option<Arc<StreamProgress>>) -> Arc<Self> {
        Arc::new(Self { marks, progress })
    }

    pub fn day(&self) -> StreamDay {
        self.marks.day()
    }

    /// The numbers of the messages in the stream's file.
    pub fn numbers(&self, stream: StreamId) -> Range<u64> {
        let mark = self.marks.get(stream.0);
        let progress = self.progress.as_ref();
        let written = progress.and_then(|progress| progress.written(stream.0, progress.day()));
        let count = written.map_or(mark.packets, |written| written.count);
        mark.before + 1..mark.before + count + 1
    }
}

/// What can be served. It is replaced when a day begins or a session ends.
#[derive(Clone, Debug)]
pub(super) struct Catalog<S> {
    /// The directory of the store.
    pub root: S,
    /// Oldest first. The days of one session have no gap between them. Retention may have removed the oldest ones.
    pub days: Vec<Arc<StoredDay>>,
    /// Whether the session of the last day has ended.
    pub has_ended: bool,
}

/// What the writer and the readers share. No lock is held during I/O.
#[derive(Debug)]
pub(super) struct Shared<S> {
    /// `None` while the store is being resumed.
    catalog: Mutex<Option<Catalog<S>>>,
    is_withheld: AtomicBool,
    version: AtomicU64,
    /// The first damaged file that a reader has found since the last resume.
    damage: Mutex<Option<(StreamDay, StreamId)>>,
}

impl<S: Clone> Shared<S> {
    pub fn new() -> Self {
        Self {
            catalog: Mutex::new(None),
            is_withheld: AtomicBool::new(false),
            version: AtomicU64::new(0),
            damage: Mutex::new(None),
        }
    }

    pub fn publish(&self, catalog: Option<Catalog<S>>) {
        let mut current = lock(&self.catalog);
        *current = catalog;
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    pub fn set_withheld(&self, is_withheld: bool) {
        let _current = lock(&self.catalog);
        self.is_withheld.store(is_withheld, Ordering::Relaxed);
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    /// Changes whenever [`Self::catalog`] does.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    /// The catalog with its version.
    pub fn catalog(&self) -> (u64, Option<Catalog<S>>) {
        let current = lock(&self.catalog);
        let is_withheld = self.is_withheld.load(Ordering::Relaxed);
        (self.version(), current.clone().filter(|_| !is_withheld))
    }

    pub fn damage(&self) -> MutexGuard<'_, Option<(StreamDay, StreamId)>> {
        lock(&self.damage)
    }
}

/// Each value is replaced as a whole, so it is consistent even after a panic.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
