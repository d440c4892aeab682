//! A consumer's access to the log buffer: reads batches in order and in place, without a copy.

use super::layout::COMMIT_POSITION;
use super::mapping::RingReader;
use crate::LogPosition;
use crate::batch::{BATCH_HEADER_LENGTH, BATCH_MAGIC, BatchHeader, BatchView};

/// Reads each batch once. A returned batch stays valid until the next call, because the writer cannot overwrite it.
///
/// In a cluster, uncommitted batches may be truncated. A reader of published batches then rewinds
/// automatically and returns their replacements. The caller detects this by an index that is not
/// the last one plus 1.
#[derive(Debug)]
pub struct LogBufferReader {
    ring: RingReader,
    segment_data_length: u64,
    /// The end of the last returned batch, which is released at the next call.
    position: LogPosition,
}

impl LogBufferReader {
    pub(super) fn new(ring: RingReader, segment_data_length: u64) -> Self {
        let position = ring.position();
        Self { ring, segment_data_length, position }
    }

    /// The end of the last returned batch.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// Releases the last batch. Returns the next one that is published and ends at or before `until`.
    #[inline]
    pub fn next_until(&mut self, until: LogPosition) -> Option<BatchView<'_>> {
        let until = self.poll_limit().min(until);
        let (start, length) = self.locate(self.position, until)?;
        self.position = start.plus(length);
        Some(BatchView::trusted(self.ring.slice(start, length), start))
    }

    /// Returns the next committed batch, which a state machine may apply.
    #[inline]
    pub fn next_committed(&mut self) -> Option<BatchView<'_>> {
        let committed = self.ring.load(COMMIT_POSITION);
        self.next_until(committed)
    }

    /// Returns the next batch, committed or not, for replication.
    pub fn next_published(&mut self) -> Option<BatchView<'_>> {
        self.next_until(LogPosition(u64::MAX))
    }

    /// Returns the first committed batch at or after `from` without consuming it. It is valid until
    /// the next call.
    pub fn peek_committed(&mut self, from: LogPosition) -> Option<BatchView<'_>> {
        let committed = self.ring.load(COMMIT_POSITION);
        let until = self.poll_limit().min(committed);
        let (start, length) = self.locate(from.max(self.position), until)?;
        Some(BatchView::trusted(self.ring.slice(start, length), start))
    }

    /// Releases all returned batches without reading another one.
    pub fn release(&mut self) {
        self.poll_limit();
    }

    /// Releases the last batch. Returns the end of the readable log.
    #[inline]
    fn poll_limit(&mut self) -> LogPosition {
        let limit = self.ring.poll_limit();
        // The limit is lower only after a truncation. Then the last returned batch is no longer
        // part of the log.
        self.position = self.position.min(limit);
        self.ring.release(self.position);
        limit
    }

    /// Returns start and length of the batch at `start` or after the gap there, if it ends at or before `until`.
    #[inline(always)]
    fn locate(&self, mut start: LogPosition, until: LogPosition) -> Option<(LogPosition, u64)> {
        if start >= until {
            return None;
        }
        // No header fits here, or there is none: this is the gap at the end of a segment, and the next batch is in the
        // next one.
        let left = start.next_segment(self.segment_data_length).0 - start.0;
        if left < BATCH_HEADER_LENGTH as u64 || self.ring.slice(start, 8) != BATCH_MAGIC {
            start = start.next_segment(self.segment_data_length);
        }
        if start >= until {
            return None;
        }
        let header = BatchHeader::parse(self.ring.slice(start, BATCH_HEADER_LENGTH as u64));
        let length = header.length();
        (start.plus(length) <= until).then_some((start, length))
    }
}
