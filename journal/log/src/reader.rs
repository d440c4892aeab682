//! Reads the batches of a journal in order, from mapped segments and without a copy.
//!
//! It also works while another process writes to the directory: it then stops after the last
//! verified batch, and can be polled again later. Segments that may still be written are read with
//! direct I/O. If the end of the log is known from recovery, anything missing before it counts as
//! damage. The reader returns only batches that verify and continue the log.

mod terms;

pub use terms::{TermAt, oldest_index, terms_before};

use crate::batch::{BATCH_HEADER_LENGTH, BATCH_MAGIC, BatchError, BatchHeader, OrderError};
use crate::directory::JournalMeta;
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::{SegmentSource, segment_name};
use crate::storage::{Storage, StorageError, unreadable_error};
use crate::{BatchView, LogPosition, LogTail};
use thiserror::Error;

/// The reason why there is no next batch at a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum EndReason {
    /// Nothing has been written there.
    #[error("zeros")]
    Zeros,
    /// The segment is missing or ends before this position.
    #[error("the segment is missing or too short")]
    NoSegment,
    /// The bytes are not a valid batch.
    #[error("{0}")]
    Invalid(BatchError),
    /// The batch is valid, but does not continue the log.
    #[error("a valid batch that does not continue the log: {0}")]
    DoesNotFollow(OrderError),
}

/// An error while reading the log.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ReadError {
    /// A batch before the known end of the log is missing or invalid.
    #[error("segment {segment}, file offset {offset}: the batch of sequence {sequence} cannot be read: {reason}")]
    Damaged {
        /// Number of the segment.
        segment: u64,
        /// Byte offset in the segment's file.
        offset: u64,
        /// Sequence number of the batch's first record.
        sequence: u64,
        /// What was found instead.
        reason: EndReason,
    },
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The range to read, and how to verify it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadOptions {
    /// The end of the log before the first batch to read.
    pub from: LogTail,
    /// The end of the log, if it is known. Then a missing batch before it is an error.
    pub until: Option<LogPosition>,
    /// Whether to verify both checksums. If false, only the order of the batches is checked; this
    /// is for bytes that this process has just verified, as in the replay after recovery.
    pub verify: bool,
}

impl ReadOptions {
    /// The whole log, verified, as far as it is valid.
    pub const ALL: Self = Self { from: LogTail::EMPTY, until: None, verify: true };
}

/// Reads batches from the segments in log order.
#[derive(Debug)]
pub struct JournalReader<S: Storage> {
    source: SegmentSource<S>,
    meta: JournalMeta,
    options: ReadOptions,
    tail: LogTail,
    /// The highest commit index that [`Self::next_committed`] was given.
    commit_index: u64,
    end_reason: Option<EndReason>,
    /// Position of the batch that was returned last, until [`Self::confirm`] has checked it.
    unconfirmed: Option<LogPosition>,
}

impl<S: Storage> JournalReader<S> {
    /// Creates a reader that maps every segment. For a journal in use, prefer
    /// [`Self::concurrent`].
    pub fn new(storage: S, meta: &JournalMeta, options: ReadOptions) -> Self {
        let source = SegmentSource::new(storage, meta.segment_data_length);
        Self::over(source, meta, options)
    }

    /// Reads a journal while another thread or process writes to it, without delaying the writer. It always verifies
    /// checksums, because a batch may be only half written.
    pub fn concurrent(storage: S, meta: &JournalMeta, options: ReadOptions) -> Self {
        let source = SegmentSource::concurrent(storage, meta.segment_data_length);
        let verify = true;
        Self::over(source, meta, ReadOptions { verify, ..options })
    }

    fn over(source: SegmentSource<S>, meta: &JournalMeta, options: ReadOptions) -> Self {
        Self { source, meta: *meta, options, tail: options.from, commit_index: 0, end_reason: None, unconfirmed: None }
    }

    /// Moves to the batch that holds `sequence`, or to the end if the journal has no such batch yet. It reads the first
    /// batch of each segment, and then only batches of one segment.
    pub fn seek_sequence(mut self, sequence: u64) -> Result<Self, ReadError> {
        self.seek(|header| header.first_sequence <= sequence)?;
        while self.peek()?.is_some_and(|header| header.next_sequence() <= sequence) {
            self.next_batch()?;
        }
        Ok(self)
    }

    /// Like [`Self::seek_sequence`], by batch index.
    pub fn seek_index(mut self, index: u64) -> Result<Self, ReadError> {
        self.seek(|header| header.index <= index)?;
        while self.peek()?.is_some_and(|header| header.index < index) {
            self.next_batch()?;
        }
        Ok(self)
    }

    /// The end of the last batch that was read. The next batch must continue it.
    pub fn tail(&self) -> &LogTail {
        &self.tail
    }

    /// The reason why the last call returned no batch.
    pub fn end_reason(&self) -> Option<EndReason> {
        self.end_reason
    }

    /// Returns the next batch, or `None` at the end. If the journal is in use, there may be more later.
    #[inline]
    pub fn next_batch(&mut self) -> Result<Option<BatchView<'_>>, ReadError> {
        self.confirm()?;
        if self.options.until.is_some_and(|until| self.tail.position >= until) {
            return Ok(None);
        }
        let Some((position, header)) = self.locate()? else {
            return self.ended().map(|()| None);
        };
        self.tail = LogTail::after(&header, position);
        self.unconfirmed = Some(position);
        let bytes = self.source.log(position)?;
        Ok(Some(BatchView::in_segment(header, bytes, position)))
    }

    /// Fails if the last batch became unreadable while the caller used it. Whatever was derived from it must then be
    /// discarded. Each read does this first, so call it only after the last one.
    #[inline]
    pub fn confirm(&mut self) -> Result<(), ReadError> {
        if let Some(position) = self.unconfirmed.take()
            && self.source.has_failed()
            && check(self.source.log(position)?, position, true).is_err()
        {
            return Err(self.unreadable(position).into());
        }
        Ok(())
    }

    #[cold]
    fn unreadable(&self, position: LogPosition) -> StorageError {
        unreadable_error(&segment_name(position.segment(self.meta.segment_data_length)))
    }

    /// Returns the next batch if its index is at most `commit_index`. It reads segments, so it pins
    /// no space in the log buffer: use it to apply the log outside the engine, and to send old
    /// batches to a slow peer.
    ///
    /// Bytes that were read before the commit index advanced are read again, because they may have
    /// been truncated since.
    pub fn next_committed(&mut self, commit_index: u64) -> Result<Option<BatchView<'_>>, ReadError> {
        self.confirm()?;
        if self.tail.index >= commit_index {
            return Ok(None);
        }
        if commit_index > self.commit_index {
            self.commit_index = commit_index;
            self.source.refresh();
        }
        self.next_batch()
    }

    /// Returns the header of the next batch without consuming it.
    pub fn peek(&mut self) -> Result<Option<BatchHeader>, ReadError> {
        self.confirm()?;
        if self.options.until.is_some_and(|until| self.tail.position >= until) {
            return Ok(None);
        }
        match self.locate()? {
            Some((_, header)) => Ok(Some(header)),
            None => self.ended().map(|()| None),
        }
    }

    /// Finds the next batch: at the tail, or at the start of the next segment.
    #[inline(always)]
    fn locate(&mut self) -> Result<Option<(LogPosition, BatchHeader)>, StorageError> {
        let here = self.tail.position;
        let reason = match self.batch_at(here)? {
            Ok(header) => return Ok(Some((here, header))),
            Err(reason) => reason,
        };
        let has_failed = self.source.has_failed();
        if here.offset_in_segment(self.meta.segment_data_length) != 0 {
            let next = here.next_segment(self.meta.segment_data_length);
            if let Ok(header) = self.batch_at(next)? {
                return Ok(Some((next, header)));
            }
        }
        // Recovery has just verified such a range, so a failure now is an I/O error. The node then restarts, and the
        // next recovery repairs the batch.
        let reads_verified_range = !self.options.verify && self.options.until.is_some();
        if reads_verified_range && (has_failed || self.source.has_failed()) {
            return Err(self.unreadable(here));
        }
        self.end_reason = Some(reason);
        Ok(None)
    }

    #[inline(always)]
    fn batch_at(&mut self, position: LogPosition) -> Result<Result<BatchHeader, EndReason>, StorageError> {
        let bytes = self.source.log(position)?;
        let mut found = check(bytes, position, self.options.verify);
        if !self.options.verify
            && let Ok(header) = &found
        {
            touch(&bytes[..header.length() as usize]);
            if self.source.has_failed() {
                found = check(self.source.log(position)?, position, true);
            }
        }
        Ok(found.and_then(|header| {
            let follows = header.follows(&self.tail, self.meta.cluster_id);
            follows.map(|()| header).map_err(EndReason::DoesNotFollow)
        }))
    }

    fn ended(&mut self) -> Result<(), ReadError> {
        // The next call reads the file again, because a journal in use grows, and damage gets repaired.
        self.source.refresh();
        if let (Some(_), Some(reason)) = (self.options.until, self.end_reason) {
            let data_length = self.meta.segment_data_length;
            return Err(ReadError::Damaged {
                segment: self.tail.position.segment(data_length),
                offset: BLOCK_LENGTH + self.tail.position.offset_in_segment(data_length),
                sequence: self.tail.next_sequence,
                reason,
            });
        }
        Ok(())
    }

    /// Moves to the start of the newest segment whose first batch satisfies `early`.
    fn seek(&mut self, early: impl Fn(&BatchHeader) -> bool) -> Result<(), ReadError> {
        for number in self.source.numbers()?.into_iter().rev() {
            let begin = LogPosition(number * self.meta.segment_data_length);
            if begin <= self.tail.position {
                break;
            }
            let bytes = self.source.log(begin)?;
            if let Ok(header) = check(bytes, begin, true)
                && header.cluster_id == self.meta.cluster_id
                && early(&header)
            {
                self.tail = before(&header, begin);
                break;
            }
        }
        Ok(())
    }
}

/// Reads one byte of each block, so that a read error occurs now and not while the batch is applied.
#[inline(always)]
fn touch(bytes: &[u8]) {
    for byte in bytes.iter().step_by(BLOCK_LENGTH as usize).chain(bytes.last()) {
        std::hint::black_box(*byte);
    }
}

/// The end of a log that `header`, at `position`, continues.
fn before(header: &BatchHeader, position: LogPosition) -> LogTail {
    LogTail {
        position,
        index: header.index - 1,
        term: header.term,
        next_sequence: header.first_sequence,
        timestamp: header.timestamp.saturating_sub(1),
        header_checksum: header.previous_checksum,
    }
}

/// Checks the batch at the start of `bytes`. They must reach to the end of the segment's data.
#[inline(always)]
pub(crate) fn check(bytes: &[u8], position: LogPosition, verify: bool) -> Result<BatchHeader, EndReason> {
    if bytes.len() < BATCH_HEADER_LENGTH {
        return Err(if crate::primitives::bytes::all_zero(bytes) && !bytes.is_empty() {
            EndReason::Zeros
        } else {
            EndReason::NoSegment
        });
    }
    if bytes[..8] != BATCH_MAGIC {
        let zeros = crate::primitives::bytes::all_zero(&bytes[..BATCH_HEADER_LENGTH]);
        return Err(if zeros { EndReason::Zeros } else { EndReason::Invalid(BatchError::NotABatch) });
    }
    if verify {
        let view = BatchView::verified(bytes, position).map_err(EndReason::Invalid)?;
        return Ok(view.header);
    }
    let header = BatchHeader::parse(bytes);
    if header.length() > bytes.len() as u64 {
        let available = bytes.len() as u64;
        return Err(EndReason::Invalid(BatchError::Short { available }));
    }
    header.at(position).map_err(EndReason::Invalid)
}

#[cfg(test)]
mod tests;
