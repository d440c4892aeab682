//! The end of the log, where new batches are added: the common part of appender and follower.
//!
//! A node has both, and at most one is *active*: the appender while this node leads, the follower
//! while another node leads. While neither is active, the log buffer stores the tail for the next
//! one.

use super::LogBuffer;
use super::mapping::RingWriter;
use crate::primitives::position::{RING_LENGTH_MIN, body_length_max};
use crate::{LogPosition, LogTail, TimelineId};
use std::sync::{Arc, PoisonError};
use thiserror::Error;

/// Ring space that a replica reserves for empty batches. A new leader must write such a batch
/// before anything is committed, and only a commit frees a ring that is full of uncommitted
/// batches. Each empty batch takes less than a block, so the reserve lasts for many terms.
const RESERVE_LENGTH: u64 = 64 << 10;

const _: () = assert!(RESERVE_LENGTH < RING_LENGTH_MIN / 4);

/// The state handed over between appender and follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub tail: LogTail,
    /// Timeline of the last batch that this process added; `None` if there is none.
    pub timeline_id: Option<TimelineId>,
}

/// The reason why a handle cannot start writing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ResumeError {
    /// The other handle, appender or follower, is still active.
    #[error("the log buffer's other writer is still active")]
    OtherIsActive,
    /// The log does not end where the caller expects.
    #[error(
        "the log ends with batch {index} of term {term} at position {position}, not where the new writer must continue"
    )]
    OtherEnd {
        /// Index of the log's last batch.
        index: u64,
        /// Term of that batch.
        term: u64,
        /// The end of the log.
        position: LogPosition,
    },
}

#[derive(Debug)]
pub(super) struct Head {
    pub buffer: Arc<LogBuffer>,
    pub writer: RingWriter,
    /// The end of the log, which the next batch must continue.
    pub tail: LogTail,
    pub timeline_id: TimelineId,
    /// Bytes from the last record, or from the tail, up to this block boundary are zero.
    pub zeroed: LogPosition,
}

impl Head {
    /// Creates a head that is not active yet.
    pub fn new(buffer: Arc<LogBuffer>, writer: RingWriter, timeline_id: TimelineId) -> Self {
        let tail = buffer.tail;
        Self { buffer, writer, tail, timeline_id, zeroed: tail.position }
    }

    /// Starts writing. `expected`: index and position of the log's end; `None` accepts any.
    pub fn activate(&mut self, expected: Option<(u64, LogPosition)>) -> Result<(), ResumeError> {
        if self.writer.is_active() {
            self.deactivate();
        }
        let mut idle = self.buffer.idle_end.lock();
        let idle = idle.as_deref_mut().unwrap_or_else(|poisoned| poisoned.get_mut());
        let Some(end) = *idle else {
            return Err(ResumeError::OtherIsActive);
        };
        let tail = end.tail;
        if expected.is_some_and(|expected| expected != (tail.index, tail.position)) {
            let index = tail.index;
            let term = tail.term;
            let position = tail.position;
            return Err(ResumeError::OtherEnd { index, term, position });
        }
        *idle = None;
        self.tail = tail;
        self.timeline_id = end.timeline_id.unwrap_or(self.timeline_id);
        self.writer.activate();
        // The other handle leaves zeros after the end, up to the end of its block.
        self.zeroed = tail.position.block_ceil();
        Ok(())
    }

    /// Stops writing, so that the other handle can start.
    pub fn deactivate(&mut self) {
        if !self.writer.is_active() {
            return;
        }
        self.writer.deactivate();
        let tail = self.tail;
        let timeline_id = Some(self.timeline_id);
        let idle = self.buffer.idle_end.lock();
        *idle.unwrap_or_else(PoisonError::into_inner) = Some(End { tail, timeline_id });
    }

    /// The longest body that fits.
    pub fn body_length_max(&self) -> u64 {
        let identity = self.buffer.identity();
        body_length_max(identity.segment_data_length, identity.ring_length)
    }

    /// Whether the ring is free up to the end of the block that holds the last byte before `end`. A batch with records
    /// (`has_body`) must leave [`RESERVE_LENGTH`] free.
    #[inline]
    pub fn has_space(&mut self, end: LogPosition, has_body: bool) -> bool {
        let reserve = if has_body && self.writer.keeps_uncommitted() { RESERVE_LENGTH } else { 0 };
        let blocks_end = end.block_ceil().plus(reserve);
        if blocks_end > self.writer.ceiling() {
            self.writer.refresh();
        }
        blocks_end <= self.writer.ceiling()
    }

    /// Whether the peers' rings can hold a non-empty batch up to `end`, and the first batches of
    /// later terms after it.
    #[inline]
    pub fn fits_peers(&self, end: LogPosition) -> bool {
        self.writer.fits_peers(end.block_ceil().plus(RESERVE_LENGTH))
    }

    /// Writes zeros into the gap before a batch, because the gap is written to disk too.
    #[inline]
    pub fn zero_up_to(&mut self, end: LogPosition) {
        if end > self.zeroed {
            let to = end.block_ceil();
            self.writer.zero(self.zeroed, to);
            self.zeroed = to;
        }
    }

    /// Copies bytes of the open batch to `from`. The rest of their last block is zero afterwards.
    #[inline]
    pub fn store(&mut self, from: LogPosition, bytes: &[u8]) -> LogPosition {
        let end = from.plus(bytes.len() as u64);
        self.writer.copy(from, bytes);
        if end > self.zeroed {
            let to = end.block_ceil();
            self.writer.zero(end, to);
            self.zeroed = to;
        }
        end
    }
}
