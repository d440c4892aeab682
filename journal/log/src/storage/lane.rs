//! The write lane of the journal's writer: writes from the memory of the log buffer to a file, without waiting.
#![allow(unsafe_code)]

use super::{StorageError, StorageFile};
use crate::{BLOCK_LENGTH, LogBuffer, LogPosition};
use std::collections::VecDeque;
use std::os::fd::BorrowedFd;

/// Bytes of a log buffer from the start of a block on. They are written as whole blocks, with zeros after their end.
#[derive(Clone, Copy, Debug)]
pub struct LogBytes<'a> {
    buffer: &'a LogBuffer,
    position: LogPosition,
    length: u64,
}

impl<'a> LogBytes<'a> {
    /// `length` bytes from `position`. The caller must make sure that the ring still holds them, and that they do not
    /// change before the write has completed.
    pub fn new(buffer: &'a LogBuffer, position: LogPosition, length: u64) -> Self {
        Self { buffer, position, length }
    }

    /// The number of bytes that are written: a multiple of the block.
    pub fn length(&self) -> u64 {
        self.length.next_multiple_of(BLOCK_LENGTH)
    }

    pub(super) fn is_of(&self, buffer: &LogBuffer) -> bool {
        std::ptr::eq(self.buffer, buffer)
    }

    /// The memory of one vectored write, and how many of its parts are used: the full blocks in the ring, then a copy
    /// of the rest in `last_block`. The ring's own last block may get the next batch while the write waits for the
    /// disk, and after a power loss that unfinished batch would look like damage. `last_block` is one aligned block.
    pub(super) fn gather(&self, last_block: &mut [u8]) -> ([libc::iovec; 2], usize) {
        let rest = self.length % BLOCK_LENGTH;
        let full = self.length - rest;
        let part = |base: *const u8, length| libc::iovec { iov_base: base.cast_mut().cast(), iov_len: length as usize };
        let ring = part(self.buffer.pointer(self.position, full), full);
        if rest == 0 {
            return ([ring; 2], 1);
        }
        let (used, unused) = last_block.split_at_mut(rest as usize);
        self.copy(full, used);
        unused.fill(0);
        let copy = part(last_block.as_ptr(), BLOCK_LENGTH);
        if full == 0 { ([copy; 2], 1) } else { ([ring, copy], 2) }
    }

    /// Returns a copy of the bytes that are written.
    pub(super) fn to_vec(self) -> Vec<u8> {
        let mut bytes = vec![0; self.length() as usize];
        self.copy(0, &mut bytes[..self.length as usize]);
        bytes
    }

    fn copy(&self, offset: u64, target: &mut [u8]) {
        let source = self.buffer.pointer(self.position.plus(offset), target.len() as u64);
        // SAFETY: `pointer` has checked that the range is mapped, and by the contract of `new` nothing stores to it.
        // `target` is borrowed exclusively, so the two do not overlap.
        unsafe { std::ptr::copy_nonoverlapping(source, target.as_mut_ptr(), target.len()) };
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
