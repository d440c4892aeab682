//! The streams of the open trading day, as the repair worker sees them.

use lockstep_journal::stream::{StreamProgress, Written};
use std::sync::{Arc, Mutex, PoisonError};

/// The name of the trading session that is being written, with its [`StreamProgress::day`].
pub(super) type OpenDay = Arc<Mutex<(u64, [u8; 10])>>;

#[derive(Debug)]
pub struct LiveStreams<S> {
    /// The streams directory.
    pub root: S,
    pub(super) day: OpenDay,
    pub(super) progress: Arc<StreamProgress>,
}

impl<S> LiveStreams<S> {
    /// What is in a session's file; `None` unless `day` is being written.
    pub fn written(&self, day: &[u8; 10], session: u32) -> Option<Written> {
        let (number, name) = *self.day.lock().unwrap_or_else(PoisonError::into_inner);
        if name.trim_ascii() != day.trim_ascii() {
            return None;
        }
        self.progress.written(session, number)
    }

    /// The sessions that have a file, if `day` is being written.
    pub fn sessions(&self, day: &[u8; 10]) -> Vec<u32> {
        let is_of_day = |session: &u32| self.written(day, *session).is_some();
        self.progress.sessions().filter(is_of_day).collect()
    }

    /// See [`StreamProgress::reopen_files`].
    pub fn reopen_files(&self) {
        self.progress.reopen_files();
    }
}
