//! Errors of a log buffer's file.

use crate::primitives::header_block::HeaderBlockError;
use crate::primitives::position::{RING_LENGTH_MAX, RING_LENGTH_MIN};
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// An error while creating, opening or attaching to a log buffer.
#[derive(Debug, Error)]
pub enum LogBufferError {
    /// The ring length is out of range or not a power of two.
    #[error("log buffer length {length} is not a power of two from {RING_LENGTH_MIN} to {RING_LENGTH_MAX}")]
    RingLength {
        /// The requested length in bytes.
        length: u64,
    },
    /// The segment length is out of range or not a multiple of the block length.
    #[error("segment data length {length} is out of range or not a multiple of 4096")]
    SegmentDataLength {
        /// The requested length in bytes.
        length: u64,
    },
    /// Another process holds the file's lock.
    #[error("log buffer {path} is in use by another process{}", owner(*process))]
    Locked {
        /// Path of the log buffer.
        path: PathBuf,
        /// Process id in its header, if that is valid.
        process: Option<u32>,
    },
    /// The log buffer belongs to another journal directory (row R29).
    #[error(
        "log buffer {path} belongs to the journal in {directory} and may hold batches that it has acknowledged; \
         name another file in `data.log_buffer`, or remove this one if that journal is not wanted any more"
    )]
    OtherDirectory {
        /// Path of the log buffer.
        path: PathBuf,
        /// Path of the owning directory.
        directory: PathBuf,
    },
    /// The log buffer has committed batches that are missing from the log (row R30).
    #[error(
        "log buffer {path} holds batches of this journal up to index {found}, but its log ends with {index}. Was an \
         older hard.state put in place? To use them: `lockstep journal repair DIR --take-log-buffer \
         --log-buffer {path}`. To give them up: remove the file, and start from a copy of the data directory \
         (`cp -a`), so that clients get a new session name"
    )]
    Unsaved {
        /// Path of the log buffer.
        path: PathBuf,
        /// Commit index of the log buffer.
        found: u64,
        /// Index of the log's last batch.
        index: u64,
    },
    /// The header block is invalid.
    #[error("log buffer {path}: {source}")]
    Header {
        /// Path of the log buffer.
        path: PathBuf,
        /// The decoding error.
        source: HeaderBlockError,
    },
    /// A handle was requested twice or out of order: readers, then the follower, then the appender.
    #[error("the appender of this log buffer exists already; take all readers before it, and take it only once")]
    AppenderTaken,
    /// All [`super::CONSUMERS_MAX`] consumer slots are in use.
    #[error("all consumer slots of this log buffer are taken")]
    TooManyConsumers,
    /// A system call failed.
    #[error("cannot {operation} log buffer {path}: {source}{}", crate::log_buffer::error::advice(source))]
    Io {
        /// The operation, as a verb.
        operation: &'static str,
        /// Path of the log buffer.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl LogBufferError {
    pub(super) fn io(operation: &'static str, path: &Path, source: &io::Error) -> Self {
        let source = match source.raw_os_error() {
            Some(code) => io::Error::from_raw_os_error(code),
            None => io::Error::new(source.kind(), source.to_string()),
        };
        Self::Io { operation, path: path.to_owned(), source }
    }
}

fn owner(process: Option<u32>) -> String {
    process.map(|id| format!(" (process {id})")).unwrap_or_default()
}

fn advice(source: &io::Error) -> &'static str {
    match source.raw_os_error() {
        Some(libc::ENOSPC) => "; enlarge that file system (for /dev/shm: mount -o remount,size=…)",
        Some(libc::EACCES | libc::EPERM) => "; run as the user that owns the file",
        _ => "",
    }
}
