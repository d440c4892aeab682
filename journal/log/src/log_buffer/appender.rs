//! The sequencer's access to the log buffer: builds one batch at a time, in place.
//!
//! Each record is copied once, to its final position, and the header is written last. A batch
//! becomes part of the log only with [`Appender::seal`]; until then [`Appender::erase`] discards
//! it. So consensus can still reject the batch after its records were written. Nothing here
//! allocates, locks or makes a system call.

use super::LogBuffer;
use super::head::{Head, ResumeError};
use crate::batch::{BATCH_HEADER_LENGTH, BatchHeader, HEADER_CHECKSUM, LogTail};
use crate::primitives::position::{batch_length, batch_start};
use crate::{Checksum, LogPosition};
use std::sync::Arc;
use thiserror::Error;

/// The ring is full, because the journal's writer or a consumer is too slow. Retry later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the log buffer is full: the disk or a consumer is behind")]
pub struct Full;

/// The record does not fit in the open batch. Seal the batch and begin another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the batch is full")]
pub struct BatchFull;

/// The header fields that the sequencer and consensus supply. [`BatchHeader`] explains each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SealFields {
    /// The type of the batch. The journal does not interpret it.
    pub kind: u8,
    /// The Raft term; not lower than the tail's.
    pub term: u64,
    /// The Raft log index: the tail's plus 1.
    pub index: u64,
    /// Sequence number of the first record: the tail's `next_sequence`.
    pub first_sequence: u64,
    /// Time in ns since the Unix epoch; higher than the tail's.
    pub timestamp: u64,
    /// The highest index known to be committed; lower than `index`.
    pub commit_index: u64,
    /// Index of the batch after which `digest` was taken; 0 = no digest.
    pub digest_index: u64,
    /// The digest of all events up to `digest_index`.
    pub digest: u64,
    /// The version of the matching rules that apply.
    pub feature_set_version: u64,
}

/// A batch that is now part of the log buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Published {
    /// The Raft log index of the batch.
    pub index: u64,
    /// Where the batch begins in the log.
    pub position: LogPosition,
    /// Bytes of header, records and padding.
    pub length: u64,
    /// The header checksum, to which the next batch is chained.
    pub header_checksum: Checksum,
}

impl Published {
    /// The position after the batch.
    pub fn end(&self) -> LogPosition {
        self.position.plus(self.length)
    }
}

#[derive(Clone, Copy, Debug)]
struct OpenBatch {
    start: LogPosition,
    /// The end of the last record.
    end: LogPosition,
    /// The largest possible `end`.
    limit: LogPosition,
    record_count: u32,
}

/// Adds this node's own batches to a log buffer.
///
/// It is the only writer on a single node. In a cluster, a [`super::Follower`] writes while another
/// node leads.
#[derive(Debug)]
pub struct Appender {
    head: Head,
    open: Option<OpenBatch>,
}

impl Appender {
    pub(super) fn new(head: Head) -> Self {
        Self { head, open: None }
    }

    /// The end of the log, which the next batch must continue.
    pub fn tail(&self) -> &LogTail {
        &self.head.tail
    }

    /// The log buffer that this appender writes to.
    pub fn buffer(&self) -> &Arc<LogBuffer> {
        &self.head.buffer
    }

    /// The highest value that [`Self::begin`] accepts, in bytes.
    pub fn body_length_max(&self) -> usize {
        self.head.body_length_max() as usize
    }

    /// Stops writing, because this node no longer leads, and lets the follower write. An open batch is dropped. Until
    /// [`Self::resume_at`], [`Self::begin`] returns [`Full`].
    pub fn deactivate(&mut self) {
        self.erase();
        self.head.deactivate();
    }

    /// Resumes writing as the leader, after the batch with this index and end position. Returns the
    /// tail, whose term, sequence and timestamp may come from another leader.
    pub fn resume_at(&mut self, index: u64, end: LogPosition) -> Result<LogTail, ResumeError> {
        self.erase();
        self.head.activate(Some((index, end)))?;
        Ok(self.head.tail)
    }

    /// Opens a batch for up to `max_body` bytes of records (at most [`Self::body_length_max`]).
    ///
    /// The batch begins in the next segment if it does not fit in this one. On [`Full`], nothing
    /// has changed.
    ///
    /// In a cluster, some space is reserved for empty batches (`max_body` = 0), which begin a
    /// leader's term.
    pub fn begin(&mut self, max_body: usize) -> Result<(), Full> {
        assert!(self.open.is_none(), "one batch at a time");
        assert!(max_body <= self.body_length_max(), "max_body exceeds body_length_max");
        let length = batch_length(max_body as u64);
        let segment = self.head.buffer.identity().segment_data_length;
        let start = batch_start(self.head.tail.position, length, segment);
        let end = start.plus(length);
        let has_body = max_body > 0;
        if !self.head.has_space(end, has_body) || has_body && !self.head.fits_peers(end) {
            return Err(Full);
        }
        let body = start.plus(BATCH_HEADER_LENGTH as u64);
        self.head.zero_up_to(body);
        let limit = body.plus(max_body as u64);
        self.open = Some(OpenBatch { start, end: body, limit, record_count: 0 });
        Ok(())
    }

    /// Whether a batch is open.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Appends one record to the open batch. Its length is a multiple of 8.
    #[inline]
    pub fn push(&mut self, record: &[u8]) -> Result<(), BatchFull> {
        debug_assert!(record.len().is_multiple_of(8), "records are 8-aligned");
        let Some(open) = &mut self.open else {
            return Err(BatchFull);
        };
        let end = open.end.plus(record.len() as u64);
        if end > open.limit {
            return Err(BatchFull);
        }
        open.end = self.head.store(open.end, record);
        open.record_count += 1;
        Ok(())
    }

    /// The number of records in the open batch.
    pub fn record_count(&self) -> u32 {
        self.open.map_or(0, |open| open.record_count)
    }

    /// Bytes of the open batch's records.
    pub fn body_length(&self) -> usize {
        self.open.map_or(0, |open| body_length(&open) as usize)
    }

    /// Makes the open batch part of the log. The fields must continue [`Self::tail`]; otherwise the sequencer has a
    /// bug, and the process aborts.
    pub fn seal(&mut self, fields: &SealFields) -> Published {
        let Some(open) = self.open.take() else { panic!("no batch is open") };
        let mut header = self.header(fields, &open);
        if let Err(error) = header.follows(&self.head.tail, header.cluster_id) {
            panic!("the sequencer sealed a batch out of order: {error}");
        }
        assert!(fields.commit_index < fields.index, "a batch cannot be committed before it exists");
        let bytes = header.encode();
        header.header_checksum = Checksum(crate::primitives::bytes::get_array(&bytes, HEADER_CHECKSUM));
        let index = header.index;
        let position = open.start;
        let length = header.length();
        // The padding is already zero: its block was zeroed when the batch reached it, and padding never leaves the
        // block of the batch's last byte.
        let end = position.plus(length);
        self.head.writer.publish(position, &bytes, end, index);
        self.head.tail = LogTail::after(&header, position);
        Published { index, position, length, header_checksum: header.header_checksum }
    }

    fn header(&self, fields: &SealFields, open: &OpenBatch) -> BatchHeader {
        let body_length = body_length(open);
        let body_start = open.start.plus(BATCH_HEADER_LENGTH as u64);
        let body_checksum = Checksum::of(self.head.writer.unpublished(body_start, body_length));
        BatchHeader {
            kind: fields.kind,
            cluster_id: self.head.buffer.identity().cluster_id,
            timeline_id: self.head.timeline_id,
            term: fields.term,
            index: fields.index,
            first_sequence: fields.first_sequence,
            record_count: open.record_count,
            body_length: body_length as u32,
            timestamp: fields.timestamp,
            commit_index: fields.commit_index,
            digest_index: fields.digest_index,
            digest: fields.digest,
            feature_set_version: fields.feature_set_version,
            body_checksum,
            previous_checksum: self.head.tail.header_checksum,
            header_checksum: Checksum::ZERO,
            position: open.start,
        }
    }

    /// Discards the open batch, if there is one, and zeroes its bytes.
    pub fn erase(&mut self) {
        if let Some(open) = self.open.take() {
            self.head.writer.zero(open.start.plus(BATCH_HEADER_LENGTH as u64), open.end);
        }
    }
}

fn body_length(open: &OpenBatch) -> u64 {
    open.end.0 - open.start.0 - BATCH_HEADER_LENGTH as u64
}
