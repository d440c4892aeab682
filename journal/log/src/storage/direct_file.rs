//! An open file on a real file system, with blocking reads and writes.

use super::lane::LogBytes;
use super::{StorageError, StorageFile, WriteMode, write_back};
use crate::BLOCK_LENGTH;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

/// An open file of a [`DirectStorage`](super::DirectStorage).
#[derive(Debug)]
pub struct DirectFile {
    file: File,
    path: Arc<Path>,
    mode: WriteMode,
}

impl DirectFile {
    pub(super) fn new(file: File, path: Arc<Path>, mode: WriteMode) -> Self {
        Self { file, path, mode }
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    pub(super) fn path(&self) -> &Arc<Path> {
        &self.path
    }

    fn check<T>(&self, operation: &'static str, result: io::Result<T>) -> Result<T, StorageError> {
        result.map_err(|error| StorageError::from_io(operation, &self.path, &error))
    }

    /// Locks this open file as the one through which the journal's writer writes. The next process waits for
    /// that lock in `DirectStorage::wait_for_writes`.
    pub(super) fn lock_for_writes(&self) -> Result<(), StorageError> {
        if self.check("lock", crate::host::os::try_lock(&self.file))? {
            return Ok(());
        }
        Err(StorageError::Locked { path: self.path.display().to_string(), process: None })
    }
}

impl StorageFile for DirectFile {
    fn length(&self) -> Result<u64, StorageError> {
        Ok(self.check("examine", self.file.metadata())?.len())
    }

    fn read_at(&self, offset: u64, target: &mut [u8]) -> Result<usize, StorageError> {
        let mut count = 0;
        while count < target.len() {
            match self.file.read_at(&mut target[count..], offset + count as u64) {
                Ok(0) => break,
                Ok(read) => count += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return self.check("read", Err(error)),
            }
        }
        Ok(count)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        if self.mode == WriteMode::Buffered {
            // After a short write, the next one either reports a full disk, or finds that space has been freed.
            self.check("write", self.file.write_all_at(bytes, offset))?;
            write_back::request(&self.path, offset..offset + bytes.len() as u64);
            return Ok(());
        }
        let written = self.check("write", self.file.write_at(bytes, offset))?;
        if written < bytes.len() {
            self.refuse_if_full(offset + written as u64, &bytes[written..])?;
        }
        self.whole(offset, bytes.len(), written)
    }

    fn write_log(&self, offset: u64, bytes: LogBytes<'_>) -> Result<(), StorageError> {
        /// Aligned for direct I/O. It is on the stack, because the journal's writer must not allocate.
        #[repr(align(4096))]
        struct Block([u8; BLOCK_LENGTH as usize]);
        const { assert!(align_of::<Block>() as u64 == BLOCK_LENGTH) };
        let mut last_block = Block([0; BLOCK_LENGTH as usize]);
        let (parts, count) = bytes.gather(&mut last_block.0);
        let result = crate::host::os::write_memory(&self.file, &parts[..count], offset);
        let written = self.check("write", result)?;
        self.whole(offset, bytes.length() as usize, written)
    }

    fn set_length(&self, length: u64) -> Result<(), StorageError> {
        self.check("resize", self.file.set_len(length))
    }

    fn reserve(&self, length: u64) -> Result<(), StorageError> {
        self.check("reserve space for", crate::host::os::reserve(&self.file, 0, length))
    }

    fn sync(&self) -> Result<(), StorageError> {
        // `fdatasync` skips the file's timestamps. Syncing them would commit the file system's
        // journal, and writes that update a timestamp would wait for that.
        self.check("sync", self.file.sync_data())
    }
}

impl DirectFile {
    /// If the disk fills up during a write, only the next write reports it. So this tries to write the rest. Whatever
    /// the result, the short write stays an error.
    fn refuse_if_full(&self, offset: u64, rest: &[u8]) -> Result<(), StorageError> {
        match self.check("write", self.file.write_at(rest, offset)) {
            Err(full @ StorageError::NoSpace { .. }) => Err(full),
            _ => Ok(()),
        }
    }

    fn whole(&self, offset: u64, expected: usize, written: usize) -> Result<(), StorageError> {
        if written == expected {
            return Ok(());
        }
        let path = self.path.display().to_string();
        let expected = expected as u64;
        let written = written as u64;
        Err(StorageError::ShortWrite { path, offset, expected, written })
    }
}
