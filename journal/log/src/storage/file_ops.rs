//! Atomic file replacement, and operations on files that may be missing.

use super::{Storage, StorageError, StorageFile, WriteMode};

/// Whether the file exists. Errors other than [`StorageError::NotFound`] are returned.
pub fn exists<S: Storage>(directory: &S, name: &str) -> Result<bool, StorageError> {
    match directory.stat(name) {
        Err(StorageError::NotFound { .. }) => Ok(false),
        examined => examined.map(|_| true),
    }
}

/// Deletes a file, if there is one.
pub fn remove_file<S: Storage>(directory: &S, name: &str) -> Result<(), StorageError> {
    match directory.delete(name) {
        Err(StorageError::NotFound { .. }) => Ok(()),
        removed => removed,
    }
}

/// Replaces a file atomically and durably, through the temporary file `NAME.preparing`. A crash
/// leaves either the old file or the new one.
pub fn replace_file<S: Storage>(directory: &S, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
    let preparing = format!("{name}.preparing");
    remove_file(directory, &preparing)?;
    let file = directory.create(&preparing, WriteMode::Buffered)?;
    file.write_at(0, bytes)?;
    file.sync()?;
    drop(file);
    directory.rename(&preparing, name)?;
    directory.sync_directory()
}
