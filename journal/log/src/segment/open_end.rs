//! Reads segments that may still be written, bypassing the page cache.
//!
//! A mapping would leave pages in the cache. Each direct write of the journal must then invalidate
//! them, and is completed by a kernel worker on the core that submitted it. So a reader of a live
//! journal must leave no page of an open segment cached. A read may see a partial write: the
//! checksum then fails, and the reader retries.

use super::segment_name;
use crate::batch::{BATCH_HEADER_LENGTH, BATCH_MAGIC, BatchHeader};
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::{BATCH_LENGTH_MAX, BLOCK_LENGTH};
use crate::storage::{Storage, StorageError, read_tolerant};

/// Length of the first read after the log's end. It doubles with each read as long as there is more.
const READ_LENGTH_MIN: u64 = 64 << 10;
/// Enough for a batch that begins anywhere in a block.
const CAPACITY: u64 = BATCH_LENGTH_MAX + BLOCK_LENGTH;

#[derive(Debug)]
pub(super) struct OpenEnd<S: Storage> {
    file: Option<(u64, S::File)>,
    bytes: AlignedBuffer,
    /// Offset in the file of the first byte in memory; the start of a block.
    begin: u64,
    /// How many bytes are in memory.
    held: u64,
    read_length: u64,
}

impl<S: Storage> OpenEnd<S> {
    pub fn new() -> Self {
        Self {
            file: None,
            bytes: AlignedBuffer::new(CAPACITY as usize),
            begin: 0,
            held: 0,
            read_length: READ_LENGTH_MIN,
        }
    }

    /// The segment that is being read.
    pub fn number(&self) -> Option<u64> {
        self.file.as_ref().map(|(number, _)| *number)
    }

    /// Discards the buffered bytes, so that the next call reads the file again.
    pub fn invalidate(&mut self) {
        self.held = 0;
        self.read_length = READ_LENGTH_MIN;
    }

    /// Returns the bytes from `offset` of segment `number`'s file. If a complete batch begins
    /// there, they include all of it. They are fewer, or none, if the file is shorter or does not
    /// exist.
    pub fn from(&mut self, storage: &S, number: u64, offset: u64) -> Result<&[u8], StorageError> {
        if self.number() != Some(number) {
            self.held = 0;
            self.file = match storage.open_to_read(&segment_name(number)) {
                Err(StorageError::NotFound { .. }) => None,
                opened => Some((number, opened?)),
            };
        }
        let whole = |length| length <= self.rest(offset);
        if !self.batch_length(offset).is_some_and(whole) {
            self.read(offset, self.read_length)?;
            self.read_length = (2 * self.read_length).min(CAPACITY);
            if let Some(length) = self.batch_length(offset)
                && length > self.rest(offset)
            {
                self.read(offset, length.min(BATCH_LENGTH_MAX))?;
            }
        }
        Ok(self.held_from(offset))
    }

    fn held_from(&self, offset: u64) -> &[u8] {
        let held = self.bytes.get(self.held as usize);
        let from = offset.checked_sub(self.begin).map(|from| from as usize);
        from.and_then(|from| held.get(from..)).unwrap_or_default()
    }

    fn rest(&self, offset: u64) -> u64 {
        self.held_from(offset).len() as u64
    }

    /// Reads the length of the batch at `offset` from its header, if there is one. Nothing is verified.
    fn batch_length(&self, offset: u64) -> Option<u64> {
        let bytes = self.held_from(offset);
        let begins = bytes.len() >= BATCH_HEADER_LENGTH && bytes[..8] == BATCH_MAGIC;
        begins.then(|| BatchHeader::parse(bytes).length())
    }

    /// Reads `length` bytes from `offset`, or fewer if the file ends before.
    fn read(&mut self, offset: u64, length: u64) -> Result<(), StorageError> {
        self.held = 0;
        let Some((_, file)) = &self.file else {
            return Ok(());
        };
        self.begin = offset - offset % BLOCK_LENGTH;
        let length = (offset + length - self.begin).next_multiple_of(BLOCK_LENGTH);
        let target = &mut self.bytes.get_mut()[..length.min(CAPACITY) as usize];
        self.held = read_tolerant(file, self.begin, target)? as u64;
        Ok(())
    }
}
