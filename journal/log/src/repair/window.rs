//! Reads one file through a buffer, in whole blocks, so that it works with direct I/O.

use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::{BATCH_LENGTH_MAX, BLOCK_LENGTH};
use crate::storage::{StorageError, StorageFile, read_blocks};
use std::collections::BTreeSet;

/// Bytes of a read, unless a longer batch needs more. A write of the journal may have to wait for one.
pub const READ_LENGTH: usize = 512 << 10;
const BLOCK: usize = BLOCK_LENGTH as usize;

/// The part of a file that was read last.
#[derive(Debug)]
pub struct Window<F> {
    file: Option<F>,
    buffer: AlignedBuffer,
    /// Offset in the file of the buffer's first byte.
    begin: u64,
    held: usize,
    /// Whether the file ends with the held bytes.
    is_at_end: bool,
    has_read: bool,
    read_bytes: u64,
    /// Offsets of the blocks that the disk cannot read. They appear as [`crate::storage::UNREADABLE_BLOCK`].
    unreadable: BTreeSet<u64>,
}

impl<F: StorageFile> Default for Window<F> {
    fn default() -> Self {
        Self {
            file: None,
            buffer: AlignedBuffer::new(BATCH_LENGTH_MAX as usize + BLOCK),
            begin: u64::MAX,
            held: 0,
            is_at_end: false,
            has_read: false,
            read_bytes: 0,
            unreadable: BTreeSet::new(),
        }
    }
}

impl<F: StorageFile> Window<F> {
    /// Changes to another file. `None` reads as an empty file.
    pub fn open(&mut self, file: Option<F>) {
        self.file = file;
        self.begin = u64::MAX;
        self.has_read = false;
        self.unreadable.clear();
    }

    /// Bytes read from all files so far.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Whether the disk was read since the last call.
    pub(crate) fn take_has_read(&mut self) -> bool {
        std::mem::take(&mut self.has_read)
    }

    /// Whether a block that begins in `begin..end` could not be read.
    pub(crate) fn is_unreadable(&self, begin: u64, end: u64) -> bool {
        self.unreadable.range(begin..end).next().is_some()
    }

    /// Returns the bytes from `offset` on: at least `length` (at most [`BATCH_LENGTH_MAX`]), unless the file ends
    /// before.
    pub(crate) fn get(&mut self, offset: u64, length: usize) -> Result<&[u8], StorageError> {
        let is_held =
            offset >= self.begin && (self.is_at_end || offset + length as u64 <= self.begin + self.held as u64);
        if !is_held {
            self.read(offset, length)?;
        }
        let held = self.buffer.get(self.held);
        Ok(held.get((offset - self.begin) as usize..).unwrap_or(&[]))
    }

    fn read(&mut self, offset: u64, length: usize) -> Result<(), StorageError> {
        let begin = offset - offset % BLOCK_LENGTH;
        let needed = ((offset - begin) as usize + length).next_multiple_of(BLOCK);
        let target = &mut self.buffer.get_mut()[..needed.max(READ_LENGTH)];
        self.begin = u64::MAX;
        let held = match &self.file {
            None => 0,
            Some(file) => read_blocks(file, begin, target, |block| _ = self.unreadable.insert(block))?,
        };
        (self.begin, self.held, self.is_at_end) = (begin, held, held < target.len());
        self.has_read |= held != 0;
        self.read_bytes += held as u64;
        Ok(())
    }
}
