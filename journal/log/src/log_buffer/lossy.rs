//! Reads committed batches from the log buffer without holding them, so it never delays the writer.
//!
//! The kernel copies the bytes, because the writer may overwrite them at the same time. A copy is accepted like a batch
//! in an open segment: only if both checksums match and it continues the log.

use super::LogBuffer;
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BATCH_LENGTH_MAX;
use crate::{BatchError, BatchHeader, BatchView, LogPosition, LogTail};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use thiserror::Error;

/// Bytes of one copy, unless a batch is longer. It fits the processor's cache.
const COPY_LENGTH: u64 = 128 << 10;

/// The ring no longer has the batch. Read it from the segments.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the log buffer has moved on")]
pub struct Overrun;

/// A reader that the writer may overtake. It can be created at any time.
#[derive(Debug)]
pub struct LossyReader {
    buffer: Arc<LogBuffer>,
    bytes: AlignedBuffer,
    /// The part of the log that `bytes` hold.
    copied: std::ops::Range<u64>,
}

impl LossyReader {
    /// Allocates memory for the longest batch.
    pub fn new(buffer: Arc<LogBuffer>) -> Self {
        Self { buffer, bytes: AlignedBuffer::new(BATCH_LENGTH_MAX as usize), copied: 0..0 }
    }

    /// Returns the batch after `tail`, or `None` if it is not committed yet.
    pub fn next_committed(&mut self, tail: &LogTail) -> Result<Option<BatchView<'_>>, Overrun> {
        let committed = self.buffer.commit_position();
        let identity = *self.buffer.identity();
        if tail.position >= committed {
            return Ok(None);
        }
        if tail.position < identity.base_position {
            return Err(Overrun);
        }
        let after_gap = tail.position.next_segment(identity.segment_data_length);
        let header = [tail.position, after_gap].into_iter().find_map(|position| {
            let header = self.header_at(position, committed)?;
            let follows = header.follows(tail, identity.cluster_id);
            follows.is_ok().then_some(header)
        });
        let header = header.ok_or(Overrun)?;
        let bytes = self.copied_from(header.position);
        Ok(Some(BatchView::in_segment(header, bytes, header.position)))
    }

    /// Copies the batch at `position`, unless the last copy has all of it, and verifies it.
    fn header_at(&mut self, position: LogPosition, committed: LogPosition) -> Option<BatchHeader> {
        let mut lengths = [COPY_LENGTH, BATCH_LENGTH_MAX].into_iter();
        loop {
            match BatchView::verified(self.copied_from(position), position) {
                Ok(batch) => return Some(batch.header),
                Err(BatchError::Short { .. }) => self.copy(position, lengths.next()?, committed)?,
                Err(_) => return None,
            }
        }
    }

    fn copied_from(&self, position: LogPosition) -> &[u8] {
        if !self.copied.contains(&position.0) {
            return &[];
        }
        let bytes = self.bytes.get((self.copied.end - self.copied.start) as usize);
        &bytes[(position.0 - self.copied.start) as usize..]
    }

    /// Copies only committed bytes, because later ones may be truncated and replaced.
    fn copy(&mut self, from: LogPosition, length_max: u64, committed: LogPosition) -> Option<()> {
        let identity = self.buffer.identity();
        let ring_length = identity.ring_length;
        let ring_offset = u64::from(identity.ring_offset);
        let available = committed.0.checked_sub(from.0)?;
        if available > ring_length {
            return None;
        }
        let length = available.min(length_max);
        let at = from.0 % ring_length;
        let target = &mut self.bytes.get_mut()[..length as usize];
        let (before_wrap, after_wrap) = target.split_at_mut(length.min(ring_length - at) as usize);
        self.copied = 0..0;
        let file = &self.buffer.file;
        file.read_exact_at(before_wrap, ring_offset + at).ok()?;
        file.read_exact_at(after_wrap, ring_offset).ok()?;
        self.copied = from.0..from.0 + length;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::AcknowledgementPolicy;
    use crate::storage::MemoryStorage;
    use crate::testing::Harness;

    fn harness(segment_length: u64) -> Harness<MemoryStorage> {
        Harness::with_length(MemoryStorage::new(), AcknowledgementPolicy::Local, segment_length)
    }

    fn commit(harness: &mut Harness<MemoryStorage>, body_length: usize) {
        let published = harness.append(1, &[body_length], 0);
        harness.buffer.publish_commit(published.index, published.end());
        harness.drain().unwrap();
    }

    #[test]
    fn follows_over_gaps_and_around_the_ring() {
        for (segment_length, body_length) in [(16 << 10, 5000), (512 << 10, 200_000)] {
            let mut harness = harness(segment_length);
            let mut reader = LossyReader::new(Arc::clone(&harness.buffer));
            let mut tail = LogTail::EMPTY;
            while tail.position.0 < 3 * harness.buffer.identity().ring_length {
                (0..3).for_each(|_| commit(&mut harness, body_length));
                while let Some(batch) = reader.next_committed(&tail).unwrap() {
                    assert_eq!(batch.body(), harness.appended[tail.index as usize].1);
                    assert!(batch.body().as_ptr().addr().is_multiple_of(8));
                    tail = LogTail::after(&batch.header, batch.position);
                }
                assert_eq!(tail, *harness.appender.tail());
            }
            harness.append(1, &[8], 0);
            assert!(reader.next_committed(&tail).unwrap().is_none(), "not committed");
        }
    }

    /// The open batch overwrites old ones, although no position shows it yet.
    #[test]
    fn reports_an_overrun_instead_of_overwritten_bytes() {
        let mut harness = harness(4 << 20);
        (0..5).for_each(|_| commit(&mut harness, 200_000));
        let first = |harness: &Harness<_>| {
            let mut reader = LossyReader::new(Arc::clone(&harness.buffer));
            reader.next_committed(&LogTail::EMPTY).map(|batch| batch.unwrap().header.index)
        };
        assert_eq!(first(&harness), Ok(1));
        harness.appender.begin(100_000).unwrap();
        harness.appender.push(&vec![7; 100_000]).unwrap();
        assert_eq!(first(&harness), Err(Overrun));
    }
}
