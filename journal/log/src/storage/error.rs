//! Errors of file operations: what failed, where, and what to do.

use std::io;
use std::path::Path;
use thiserror::Error;

/// A failed file operation.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum StorageError {
    /// The disk is full or the quota is exceeded (`ENOSPC`, `EDQUOT`).
    #[error("cannot {operation} {path}: no space left; free or add space and start again")]
    NoSpace {
        /// The operation, as a verb.
        operation: &'static str,
        /// Path of the file.
        path: String,
    },
    /// The file system is read-only or access is denied (`EROFS`, `EACCES`, `EPERM`).
    #[error("cannot {operation} {path}: read-only or not permitted; mount it writable, or run as its owner")]
    ReadOnly {
        /// The operation, as a verb.
        operation: &'static str,
        /// Path of the file.
        path: String,
    },
    /// The file or directory does not exist.
    #[error("{path} does not exist")]
    NotFound {
        /// The missing path.
        path: String,
    },
    /// The file already exists.
    #[error("{path} exists already")]
    Exists {
        /// Path of the file.
        path: String,
    },
    /// The lock is already held.
    #[error(
        "{path} is locked by {}; stop it first",
        process.map_or_else(|| "another process".to_owned(), |id| format!("process {id}"))
    )]
    Locked {
        /// Path of the locked file.
        path: String,
        /// Process id of the holder, if known.
        process: Option<u32>,
    },
    /// A write stored only a prefix of its bytes.
    #[error("short write to {path} at offset {offset}: {written} of {expected} bytes")]
    ShortWrite {
        /// Path of the file.
        path: String,
        /// Byte offset of the write in the file.
        offset: u64,
        /// Bytes submitted.
        expected: u64,
        /// Bytes written.
        written: u64,
    },
    /// A file that exists only in the archive could not be read.
    #[error("archive {path}: {what}")]
    Archive {
        /// Path of the archive.
        path: String,
        /// The message of the archive's error.
        what: String,
    },
    /// The file is intact, but has another format version.
    #[error("{path}: format version {version} {}", crate::primitives::header_block::remedy(*version))]
    OtherFormat {
        /// Path of the file.
        path: String,
        /// The version in the file.
        version: u32,
    },
    /// Any other error of the operating system.
    #[error("cannot {operation} {path}: {}", io::Error::from_raw_os_error(*code))]
    Io {
        /// The operation, as a verb.
        operation: &'static str,
        /// Path of the file.
        path: String,
        /// The errno.
        code: i32,
    },
}

impl StorageError {
    /// Classifies the operating system's error for `operation` on `path`.
    pub fn from_io(operation: &'static str, path: &Path, error: &io::Error) -> Self {
        let code = error.raw_os_error().unwrap_or(match error.kind() {
            io::ErrorKind::NotFound => libc::ENOENT,
            io::ErrorKind::AlreadyExists => libc::EEXIST,
            _ => libc::EIO,
        });
        Self::from_code(operation, path, code)
    }

    /// Whether the process or the host had no free descriptor. This can change, so the operation may be repeated later.
    pub fn is_out_of_descriptors(&self) -> bool {
        matches!(self, Self::Io { code, .. } if [libc::EMFILE, libc::ENFILE].contains(code))
    }

    /// Whether the disk failed at this place, as at a bad sector. Direct I/O reports a medium error as `ENODATA`, and a
    /// failed integrity check as `EILSEQ`.
    pub fn is_media_error(&self) -> bool {
        matches!(self, Self::Io { code, .. } if [libc::EIO, libc::ENODATA, libc::EILSEQ].contains(code))
    }

    /// Classifies an errno.
    pub fn from_code(operation: &'static str, path: &Path, code: i32) -> Self {
        let path = path.display().to_string();
        match code {
            libc::ENOSPC | libc::EDQUOT => Self::NoSpace { operation, path },
            libc::EROFS | libc::EACCES | libc::EPERM => Self::ReadOnly { operation, path },
            libc::ENOENT => Self::NotFound { path },
            libc::EEXIST => Self::Exists { path },
            code => Self::Io { operation, path, code },
        }
    }
}
