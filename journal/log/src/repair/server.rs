//! Reads chunks of files that are requested by name. It verifies nothing: a damaged file still has parts that another
//! node may need.

use super::{FileName, if_exists};
use crate::LogPosition;
use crate::archive::{Archive, ArchiveError, ArchiveKind, open_segment_name};
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BLOCK_LENGTH;
use crate::state_sync::{CHUNK_LENGTH, Chunk, ChunkPosition};
use crate::storage::{Storage, StorageBytes, StorageError, StorageFile, read_tolerant};

/// Serves chunks from a node's directories, or from its archive if the file is not there. Reads block.
#[derive(Debug)]
pub struct FileServer<S: Storage> {
    journal: Option<S>,
    streams: Option<S>,
    archive: Option<S>,
    segment_data_length: u64,
    /// The archived file that was decompressed last.
    unpacked: Option<(FileName, StorageBytes)>,
}

impl<S: Storage> FileServer<S> {
    /// Creates a server for the directories that are given. `streams` is the parent of the trading days' directories.
    pub fn new(journal: Option<S>, streams: Option<S>, archive: Option<S>, segment_data_length: u64) -> Self {
        Self { journal, streams, archive, segment_data_length, unpacked: None }
    }

    /// Returns the chunk at `at`, which is short or empty if there is no more. Of the log, only the bytes before `end`
    /// are served, and [`Chunk::length`] is `commit_index`, which the caller must have read before `end`.
    pub fn read(&mut self, at: ChunkPosition, commit_index: u64, end: LogPosition) -> Result<Chunk, ArchiveError> {
        let name = FileName::of(at);
        let is_possible = at.offset.is_multiple_of(BLOCK_LENGTH) && at.offset <= u64::MAX >> 2;
        let mut bytes = match name.filter(|_| is_possible) {
            None => Vec::new(),
            Some(name) => match self.open(name)? {
                Some(file) => read_chunk(&file, at.offset)?,
                None => self.read_archived(name, at.offset)?,
            },
        };
        if let Some(FileName::Segment(number)) = name {
            let first = number.saturating_mul(self.segment_data_length);
            let file_end = end.0.saturating_sub(first).saturating_add(BLOCK_LENGTH);
            let length = file_end.saturating_sub(at.offset).min(bytes.len() as u64);
            bytes.truncate(length as usize);
        }
        Ok(Chunk { at, length: commit_index, bytes })
    }

    /// Frees the memory of a decompressed file.
    pub fn release(&mut self) {
        self.unpacked = None;
    }

    fn open(&self, name: FileName) -> Result<Option<S::File>, StorageError> {
        if_exists(match (name, &self.journal, &self.streams) {
            (FileName::Stream { day, session }, _, Some(streams)) => streams
                .open_directory(&day.directory())
                .and_then(|day| day.open_to_read(&crate::stream::stream_name(session))),
            (FileName::Segment(_) | FileName::Snapshot(_), Some(journal), _) => journal.open_to_read(&name.to_string()),
            _ => return Ok(None),
        })
    }

    fn read_archived(&mut self, name: FileName, offset: u64) -> Result<Vec<u8>, ArchiveError> {
        let (kind, number, storage) = match (name, &self.archive) {
            (FileName::Segment(number), Some(storage)) => (ArchiveKind::Segment, number, storage),
            (FileName::Snapshot(index), Some(storage)) => (ArchiveKind::Snapshot, index, storage),
            _ => return Ok(Vec::new()),
        };
        self.unpacked.take_if(|(unpacked, _)| *unpacked != name);
        let content = match &self.unpacked {
            Some((_, content)) => content,
            None => match Archive::open(storage.clone())?.content(kind, number) {
                Ok(content) => &self.unpacked.insert((name, content)).1,
                // The continuous backup has the committed part of the newest segment.
                Err(ArchiveError::NotArchived { .. }) if kind == ArchiveKind::Segment => {
                    let file = if_exists(storage.open_to_read(&open_segment_name(number)))?;
                    return Ok(file.map_or(Ok(Vec::new()), |file| read_chunk(&file, offset))?);
                }
                Err(ArchiveError::NotArchived { .. }) => return Ok(Vec::new()),
                Err(error) => return Err(error),
            },
        };
        let rest = content.get(offset as usize..).unwrap_or(&[]);
        Ok(rest[..rest.len().min(CHUNK_LENGTH)].to_vec())
    }
}

fn read_chunk(file: &impl StorageFile, offset: u64) -> Result<Vec<u8>, StorageError> {
    let mut buffer = AlignedBuffer::new(CHUNK_LENGTH);
    let length = read_tolerant(file, offset, buffer.get_mut())?;
    Ok(buffer.get(length).to_vec())
}
