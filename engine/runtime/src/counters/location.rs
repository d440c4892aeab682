//! The name of a node's metrics file, its lock, and the removal of files that belong to no data directory.
#![expect(clippy::disallowed_methods, reason = "the metrics file is a real file in shared memory")]

use super::layout::{DIRECTORY_AT, MAGIC, WARNINGS_AT};
use sha2::{Digest, Sha256};
use std::ffi::OsStr;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const PREFIX: &str = "lockstep-";
const SUFFIX: &str = ".metrics";

/// The metrics file of a data directory: beside `log_buffer` (`data.log_buffer`), by default in `/dev/shm`.
///
/// The name is a hash of the directory's path, so a reader needs no access to the directory, which need not exist.
pub fn counters_path(data_directory: &Path, log_buffer: Option<&Path>) -> PathBuf {
    counters_path_unresolved(&resolved(data_directory), log_buffer)
}

/// As [`counters_path`], for an absolute path whose symbolic links are part of the name.
pub fn counters_path_unresolved(owner: &Path, log_buffer: Option<&Path>) -> PathBuf {
    let hash = Sha256::digest(owner.as_os_str().as_bytes());
    let id = hash[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte));
    let memory = log_buffer.and_then(Path::parent);
    let memory = memory.unwrap_or(Path::new(lockstep_journal::log_buffer::DEFAULT_DIRECTORY));
    memory.join(format!("{PREFIX}{id:016x}{SUFFIX}"))
}

/// The absolute path without symbolic links, as far as it exists.
pub fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolve = |ancestor: &Path| {
        let mut resolved = ancestor.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(ancestor).ok()?);
        Some(resolved)
    };
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone())
}

/// Opens a file in a directory that every user may write: it follows no link, and does not wait for a FIFO.
pub(super) fn open_untrusted(path: &Path) -> io::Result<File> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// Whether a node holds the file's lock. The probe is a shared lock, so readers do not mistake each other for a node.
pub(super) fn is_locked(file: &File) -> io::Result<bool> {
    match file.try_lock_shared() {
        Ok(()) => file.unlock().map(|()| false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Removes the metrics files in `memory` whose node has ended and whose data directory no longer exists.
pub fn remove_orphans(memory: &Path) {
    for entry in std::fs::read_dir(memory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(PREFIX) && name.ends_with(SUFFIX) && is_orphan(&entry.path()).unwrap_or(false) {
            // A failure only wastes a little memory.
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

fn is_orphan(path: &Path) -> io::Result<bool> {
    let file = open_untrusted(path)?;
    // The file is not mapped, because its owner could truncate it and kill this process with SIGBUS.
    let mut header = [0; 8 * WARNINGS_AT];
    file.read_exact_at(&mut header, 0)?;
    let directory = header[8 * DIRECTORY_AT..].split(|byte| *byte == 0).next();
    let directory = directory.unwrap_or_default();
    Ok(header.starts_with(&MAGIC.to_le_bytes())
        && !directory.is_empty()
        && !is_locked(&file)?
        && !Path::new(OsStr::from_bytes(directory)).try_exists()?)
}
