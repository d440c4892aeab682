//! Identifies the journal directory that a log buffer belongs to.
//!
//! A copy of a directory has the same ids and continues the same log. Each directory must still use only its own log buffer.

use crate::directory::HARD_STATE_NAME;
use crate::storage::FileId;
use std::path::PathBuf;

/// The journal directory that a log buffer belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// Path of the directory.
    pub directory: PathBuf,
    /// Id of its `hard.state`.
    pub hard_state: FileId,
}

impl Owner {
    /// Whether the directory still exists at that path. If not, it was moved or removed, or this
    /// process cannot access it.
    pub fn exists(&self) -> bool {
        let found = FileId::of_path(&self.directory.join(HARD_STATE_NAME));
        found.is_ok_and(|found| found.is_same(&self.hard_state))
    }
}
