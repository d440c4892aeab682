//! Identifies the journal directory that a log buffer belongs to.
//!
//! A copy of a directory has the same ids and continues the same log. Each directory must still use only its own log
//! buffer.

use crate::host::file_id::FileId;
use std::path::PathBuf;

/// The journal directory that a log buffer belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// Path of the directory.
    pub directory: PathBuf,
    /// Id of its `hard.state`.
    pub hard_state: FileId,
}
