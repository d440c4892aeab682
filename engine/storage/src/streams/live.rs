//! The streams of the open trading day, as workers see them.

use lockstep_journal::stream::{StreamDay, StreamMarks, StreamProgress, Written};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The day that is being written: its [`StreamProgress::day`], and its first numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenDay(Arc<Mutex<(u64, StreamMarks)>>);

impl OpenDay {
    pub fn lock(&self) -> MutexGuard<'_, (u64, StreamMarks)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub struct LiveStreams<S> {
    /// The streams directory.
    pub root: S,
    pub(super) day: OpenDay,
    pub(super) progress: Arc<StreamProgress>,
}

impl<S> LiveStreams<S> {
    /// What is in a session's file; `None` unless `day` is being written.
    pub fn written(&self, day: &StreamDay, session: u32) -> Option<Written> {
        let open = self.day.lock();
        if open.1.day() != *day {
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
