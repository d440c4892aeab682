//! The bytes of another copy of a file, as far as they have been fetched. Nothing here is verified.

use super::FileName;
use crate::primitives::position::BLOCK_LENGTH;
use crate::state_sync::{CHUNK_LENGTH, Chunk, ChunkPosition};

/// Consecutive chunks of one file from one source. The default value holds nothing.
#[derive(Debug, Default)]
pub struct Remote {
    file: Option<FileName>,
    /// Offset in the file of the first byte.
    begin: u64,
    bytes: Vec<u8>,
    /// Whether the source has nothing after these bytes.
    is_at_end: bool,
    commit_index: u64,
}

impl Remote {
    /// Returns the bytes of `file` from `offset` on: at least `length`, unless the source has fewer. The error is the
    /// chunk to fetch first.
    pub(crate) fn get(&mut self, file: FileName, offset: u64, length: usize) -> Result<&[u8], ChunkPosition> {
        let block = offset - offset % BLOCK_LENGTH;
        if self.file != Some(file) || !(self.begin..=self.end()).contains(&block) {
            *self = Self { file: Some(file), begin: block, ..Self::default() };
        }
        if self.is_at_end || offset + length as u64 <= self.end() {
            let from = (offset - self.begin) as usize;
            return Ok(self.bytes.get(from..).unwrap_or(&[]));
        }
        self.bytes.drain(..(block - self.begin) as usize);
        self.begin = block;
        Err(file.at(self.end()))
    }

    /// The source had committed the batches up to this index when it read these bytes.
    pub(crate) fn commit_index(&self) -> u64 {
        self.commit_index
    }

    /// Whether the source is this node's archive, which reports every batch as committed.
    pub(crate) fn is_archive(&self) -> bool {
        self.commit_index == u64::MAX
    }

    /// Adds the response to a [`super::Step::Fetch`]. A chunk that is short, or is not the requested one, ends the
    /// source's copy.
    pub fn handle_chunk(&mut self, chunk: &Chunk) {
        let is_requested = self.file.map(|file| file.at(self.end())) == Some(chunk.at);
        if !is_requested || chunk.bytes.len() > CHUNK_LENGTH {
            self.is_at_end = true;
            return;
        }
        // Bytes that were read before their batch was committed may have been replaced since.
        if self.bytes.is_empty() {
            self.commit_index = chunk.length;
        }
        self.bytes.extend_from_slice(&chunk.bytes);
        self.is_at_end = chunk.bytes.len() < CHUNK_LENGTH;
    }

    fn end(&self) -> u64 {
        self.begin + self.bytes.len() as u64
    }
}
