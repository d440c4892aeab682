//! The write lane of the journal's writer: writes from the memory of the log buffer to a file, without waiting.
#![allow(unsafe_code)]

use super::{StorageError, StorageFile};
use crate::{LogBuffer, LogPosition};
use std::collections::VecDeque;
use std::os::fd::BorrowedFd;

/// Bytes of a log buffer from a position on; only whole blocks.
#[derive(Clone, Copy, Debug)]
pub struct LogBytes<'a> {
    buffer: &'a LogBuffer,
    position: LogPosition,
    length: u64,
}

impl<'a> LogBytes<'a> {
    /// `length` bytes from `position`. The caller must make sure that the ring still holds them.
    pub fn new(buffer: &'a LogBuffer, position: LogPosition, length: u64) -> Self {
        Self { buffer, position, length }
    }

    /// The number of bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    pub(super) fn is_of(&self, buffer: &LogBuffer) -> bool {
        std::ptr::eq(self.buffer, buffer)
    }

    /// Address of the bytes. They are mapped as long as the log buffer exists.
    pub(super) fn pointer(&self) -> *const u8 {
        self.buffer.pointer(self.position, self.length)
    }

    /// Returns a copy. Bytes after the published position may be partially written, but they are
    /// never read from disk either.
    pub(super) fn to_vec(self) -> Vec<u8> {
        let length = self.length as usize;
        let mut copy = vec![0u64; length.div_ceil(8)];
        for (at, word) in copy.iter_mut().enumerate() {
            // SAFETY: in the mapping (`pointer`), 8-aligned (positions and lengths are whole blocks);
            // volatile, because the appender may store after the published position meanwhile.
            *word = unsafe { self.pointer().cast::<u64>().add(at).read_volatile() };
        }
        copy.iter().flat_map(|word| word.to_ne_bytes()).take(length).collect()
    }
}

/// The completion of one submitted operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Completion {
    /// The token given at submission.
    pub token: u64,
    /// The outcome. A short write is an error.
    pub result: Result<(), StorageError>,
}

/// Writes and syncs files without waiting. One thread submits and polls.
pub trait WriteLane: Send + std::fmt::Debug {
    /// The type of file that this lane writes.
    type File: StorageFile;

    /// The method of writing, for reports.
    fn driver(&self) -> &'static str;
    /// Starts a write of whole blocks. Their memory must not be freed before it completes.
    fn submit_write(
        &mut self,
        file: &Self::File,
        offset: u64,
        bytes: LogBytes<'_>,
        token: u64,
    ) -> Result<(), StorageError>;
    /// Starts a sync of what has completed so far.
    fn submit_sync(&mut self, file: &Self::File, token: u64) -> Result<(), StorageError>;
    /// Returns one completion, if there is any. It never waits.
    fn poll(&mut self) -> Result<Option<Completion>, StorageError>;
    /// Makes later completions signal `eventfd`, which must be the same in each call. Returns false if the caller must
    /// poll instead of sleeping.
    fn prepare_wait(&mut self, eventfd: BorrowedFd<'_>) -> bool {
        let _ = eventfd;
        true
    }
}

/// A lane that performs each operation synchronously. Used for in-memory storage, and if io_uring
/// is unavailable.
#[derive(Debug)]
pub struct BlockingLane<F> {
    driver: &'static str,
    done: VecDeque<Completion>,
    _file: std::marker::PhantomData<fn(&F)>,
}

impl<F> BlockingLane<F> {
    /// Creates a lane that reports `driver` as its write method.
    pub fn new(driver: &'static str) -> Self {
        let done = VecDeque::with_capacity(super::LANE_DEPTH_MAX + 1);
        Self { driver, done, _file: std::marker::PhantomData }
    }
}

impl<F: StorageFile> WriteLane for BlockingLane<F> {
    type File = F;

    fn driver(&self) -> &'static str {
        self.driver
    }

    fn submit_write(&mut self, file: &F, offset: u64, bytes: LogBytes<'_>, token: u64) -> Result<(), StorageError> {
        let result = file.write_log(offset, bytes);
        self.done.push_back(Completion { token, result });
        Ok(())
    }

    fn submit_sync(&mut self, file: &F, token: u64) -> Result<(), StorageError> {
        let result = file.sync();
        self.done.push_back(Completion { token, result });
        Ok(())
    }

    fn poll(&mut self) -> Result<Option<Completion>, StorageError> {
        Ok(self.done.pop_front())
    }
}
