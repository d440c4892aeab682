//! Reads a log buffer from outside, for tools: without a lock, a mapping or a write.
//!
//! The owner may be running. Positions are read before the bytes, and the bytes are copied. If the owner overwrites
//! some of them meanwhile, their checksum fails and they are ignored.

use super::layout::decode_directory;
use super::layout::{COMMIT_INDEX, COMMIT_POSITION, DURABLE_POSITION, FREED_POSITION};
use super::layout::{CONSUMERS_MAX, IDENTITY_LENGTH, Identity, NO_CONSUMER, consumer};
use super::layout::{PUBLISHED_INDEX, PUBLISHED_POSITION};
use super::owner::Owner;
use super::previous::check;
use super::{LogBufferError, LogBufferImage};
use crate::primitives::bytes::get_u64;
use crate::primitives::position::{BATCH_LENGTH_MAX, BLOCK_LENGTH};
use crate::{BatchError, BatchView, LogPosition};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Bytes copied by one read.
const COPY_LENGTH: usize = 1 << 20;

/// Returns all log buffers in `directory` that have a default name, with positions and indices only.
pub fn list(directory: &Path) -> Vec<ObservedLogBuffer> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut found: Vec<_> = entries
        .filter(|entry| {
            let name = entry.file_name();
            let name = name.to_str().unwrap_or_default();
            name.starts_with("lockstep-") && name.ends_with(".log")
        })
        .filter_map(|entry| ObservedLogBuffer::open_positions(&entry.path()).ok()?)
        .collect();
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

/// The content of a log buffer's file at one moment.
#[derive(Debug)]
pub struct ObservedLogBuffer {
    /// Path of the file.
    pub path: PathBuf,
    /// The identity in the header block.
    pub identity: Identity,
    /// The journal directory that the log buffer belongs to.
    pub directory: PathBuf,
    /// The end of the last published batch.
    pub published_position: LogPosition,
    /// Index of that batch.
    pub published_index: u64,
    /// The segments hold everything before it. It may be inside a batch.
    pub durable_position: LogPosition,
    /// The end of the last batch that is known to be committed.
    pub commit_position: LogPosition,
    /// Index of that batch.
    pub commit_index: u64,
    /// Everything before it may have been overwritten.
    pub freed_position: LogPosition,
    /// Positions of the existing consumers.
    pub consumers: Vec<LogPosition>,
    /// The ring, followed by a copy of its first bytes, so that every batch is contiguous.
    bytes: Vec<u8>,
    /// Bytes before the ring, which align it.
    skip: usize,
}

impl ObservedLogBuffer {
    /// Reads a log buffer and copies what its ring may still hold. `None` if the file does not exist.
    pub fn open(path: &Path) -> Result<Option<Self>, LogBufferError> {
        let Some((file, mut observed)) = Self::open_file(path)? else {
            return Ok(None);
        };
        let copied = observed.copy_ring(&file);
        copied.map_err(|error| LogBufferError::io("read", path, &error))?;
        Ok(Some(observed))
    }

    /// Like [`Self::open`], with positions and indices only, without batches.
    pub fn open_positions(path: &Path) -> Result<Option<Self>, LogBufferError> {
        Ok(Self::open_file(path)?.map(|(_, observed)| observed))
    }

    /// The journal directory that the log buffer belongs to.
    pub fn owner(&self) -> Owner {
        Owner { directory: self.directory.clone(), hard_state: self.identity.hard_state }
    }

    fn open_file(path: &Path) -> Result<Option<(File, Self)>, LogBufferError> {
        let failed = |operation, error| LogBufferError::io(operation, path, &error);
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|error| failed("open", error))?,
        };
        let length = file.metadata().map_err(|e| failed("examine", e))?.len();
        let mut header = [0; BLOCK_LENGTH as usize];
        if length >= BLOCK_LENGTH {
            let read = file.read_exact_at(&mut header, 0);
            read.map_err(|error| failed("read", error))?;
        }
        let identity = Identity::decode(&header[..IDENTITY_LENGTH])
            .and_then(|found| check(found, length))
            .map_err(|source| LogBufferError::Header { path: path.to_owned(), source })?;
        Ok(Some((file, Self::of_header(path, identity, &header))))
    }

    fn of_header(path: &Path, identity: Identity, header: &[u8]) -> Self {
        let position = |at| LogPosition(get_u64(header, at));
        let consumers = (0..CONSUMERS_MAX)
            .map(|slot| get_u64(header, consumer(slot)))
            .filter(|position| *position != NO_CONSUMER)
            .map(LogPosition)
            .collect();
        Self {
            path: path.to_owned(),
            identity,
            directory: decode_directory(header),
            published_position: position(PUBLISHED_POSITION),
            published_index: get_u64(header, PUBLISHED_INDEX),
            durable_position: position(DURABLE_POSITION),
            commit_position: position(COMMIT_POSITION),
            commit_index: get_u64(header, COMMIT_INDEX),
            freed_position: position(FREED_POSITION),
            consumers,
            bytes: Vec::new(),
            skip: 0,
        }
    }

    /// Copies the newest bytes first, because they may not be in the segments yet, and are
    /// overwritten last.
    fn copy_ring(&mut self, file: &File) -> io::Result<()> {
        let ring = self.identity.ring_length as usize;
        // The allocator gives zero pages, so pages without copied bytes use no memory.
        self.bytes = vec![0; ring + BATCH_LENGTH_MAX as usize + BLOCK_LENGTH as usize];
        self.skip = self.bytes.as_ptr().align_offset(BLOCK_LENGTH as usize);
        let first = self.first_position().0;
        let mut end = self.published_position.0;
        while end > first {
            let ring_at = ((end - 1) % ring as u64) as usize + 1;
            let length = COPY_LENGTH.min(ring_at).min((end - first) as usize);
            let begin = self.skip + ring_at - length;
            let offset = u64::from(self.identity.ring_offset) + (ring_at - length) as u64;
            file.read_exact_at(&mut self.bytes[begin..begin + length], offset)?;
            end -= length as u64;
        }
        let begin = self.skip;
        let mirror = BATCH_LENGTH_MAX as usize;
        self.bytes.copy_within(begin..begin + mirror, begin + ring);
        Ok(())
    }

    /// The earliest position that the ring may still hold.
    pub fn first_position(&self) -> LogPosition {
        let retained = self.published_position.0.saturating_sub(self.identity.ring_length);
        LogPosition(retained.max(self.identity.base_position.block_floor().0))
    }

    /// Returns the batch at `position`, if it is published, not overwritten, and valid.
    pub fn batch_at(&self, position: LogPosition) -> Result<BatchView<'_>, BatchError> {
        let first = self.first_position();
        let end = self.published_position;
        if position < first || position >= end {
            return Err(BatchError::Short { available: 0 });
        }
        let segment_end = position.next_segment(self.identity.segment_data_length);
        let limit = (end.min(segment_end).0 - position.0).min(BATCH_LENGTH_MAX);
        let begin = self.skip + (position.0 % self.identity.ring_length) as usize;
        BatchView::verified(&self.bytes[begin..begin + limit as usize], position)
    }

    /// Returns the content in the form that recovery uses.
    pub fn image(&self) -> LogBufferImage<'_> {
        let ring = self.identity.ring_length as usize;
        LogBufferImage {
            identity: self.identity,
            published_position: self.published_position,
            durable_position: self.durable_position,
            commit_index: self.commit_index,
            ring: &self.bytes[self.skip..self.skip + ring],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::AcknowledgementPolicy;
    use crate::storage::MemoryStorage;
    use crate::testing::Harness;
    use std::assert_matches;

    /// A tool reads the log buffer of a running node. It sees every batch that the ring still holds, also around the
    /// end of the ring, and needs no lock.
    #[test]
    fn observes_live_ring_without_lock() {
        let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Local);
        let path = harness.buffer.path().to_owned();
        let mut wrapped = 0;
        for round in 0..400u64 {
            harness.append(1, &[4000, 4000], round);
            harness.drain().unwrap();
            let observed = ObservedLogBuffer::open(&path).unwrap().unwrap();
            let (published, _) = harness.appended.last().unwrap();
            assert_eq!(observed.published_index, published.index);
            assert_eq!(observed.published_position, published.end());
            let mut seen = 0;
            for (published, body) in harness.appended.iter().rev() {
                let Ok(view) = observed.batch_at(published.position) else {
                    break;
                };
                assert_eq!(view.header.header_checksum, published.header_checksum);
                assert_eq!(view.body(), &body[..]);
                assert!(view.body().as_ptr().addr().is_multiple_of(8));
                seen += 1;
            }
            assert!(seen >= harness.appended.len().min(60), "{seen} in {round}");
            let ring = observed.identity.ring_length;
            wrapped += u64::from(published.position.0 / ring != published.end().0 / ring);
        }
        assert!(wrapped > 0, "no batch wrapped around the ring");
        assert_eq!(ObservedLogBuffer::open(Path::new("/nowhere")).map(|o| o.is_none()).ok(), Some(true));
    }

    #[test]
    fn rejects_invalid_header() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("buffer");
        for bytes in [vec![], vec![0; 4096], vec![7; 70_000]] {
            std::fs::write(&path, bytes).unwrap();
            let error = ObservedLogBuffer::open(&path).unwrap_err();
            assert_matches!(error, LogBufferError::Header { .. }, "{error}");
        }
    }
}
