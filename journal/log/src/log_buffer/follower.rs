//! The follower's access to the log buffer: appends the leader's batches, unchanged and at the same
//! positions.
//!
//! A batch is copied once, from the connection's buffer to its final position, and validated there.
//! A batch that is damaged, out of order or at the wrong position is rejected and its bytes are
//! zeroed. Uncommitted batches can be truncated ([`Follower::truncate`]) when they conflict with a
//! new leader's log.

use super::head::{Head, ResumeError};
use super::truncation::Step;
use super::{LogBuffer, Published};
use crate::batch::{BATCH_HEADER_LENGTH, BATCH_MAGIC, BatchError, BatchHeader, OrderError};
use crate::{LogPosition, LogTail, TimelineId};
use std::sync::Arc;
use thiserror::Error;

/// The reason why a received batch is rejected. Nothing of it stays in the log buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FollowError {
    /// The ring is full. Retry later.
    #[error("the log buffer is full: the disk or a consumer is behind")]
    Full,
    /// A truncation is in progress. Retry when [`Follower::poll_truncated`] returns true.
    #[error("uncommitted batches are still being removed")]
    Truncating,
    /// The follower is not active, or no batch was begun.
    #[error("this node does not follow: its follower is not active")]
    NotActive,
    /// The batch is damaged.
    #[error("the batch is damaged: {0}")]
    Batch(#[from] BatchError),
    /// The batch does not continue the log.
    #[error("the batch does not continue the log: {0}")]
    Order(#[from] OrderError),
    /// The batch's position does not follow the end of the log.
    #[error("the batch belongs at log position {found}, but the log ends at {end}")]
    Position {
        /// The position in the header.
        found: LogPosition,
        /// The end of the log.
        end: LogPosition,
    },
    /// The batch is too long for this node's ring.
    #[error(
        "the batch has {length} bytes, more than the {max} that this node's log buffer allows; give all nodes \
         the same `journal.log_buffer_bytes`"
    )]
    TooLong {
        /// Bytes of the batch's records.
        length: u64,
        /// The limit in bytes.
        max: u64,
    },
    /// The number of received bytes does not match the header.
    #[error("received {found} of the {expected} bytes of a batch")]
    Length {
        /// Bytes of the batch according to its header.
        expected: u64,
        /// Bytes received.
        found: u64,
    },
}

/// The reason why the log cannot be truncated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum TruncateError {
    /// Another truncation is in progress.
    #[error("uncommitted batches are still being removed")]
    Truncating,
    /// The follower is not active.
    #[error("this node does not follow: its follower is not active")]
    NotActive,
    /// The truncation would remove committed batches.
    #[error("batches up to {commit_index} are committed; batches after {index} cannot be removed")]
    Committed {
        /// Index of the last batch to keep.
        index: u64,
        /// The current commit index.
        commit_index: u64,
    },
    /// The requested tail does not match the log.
    #[error("the log has no batch {index} that ends at position {position} with this checksum")]
    NotInLog {
        /// Index of the last batch to keep.
        index: u64,
        /// Its end position.
        position: LogPosition,
    },
}

/// A batch whose header has been received.
#[derive(Debug)]
struct Incoming {
    header: BatchHeader,
    header_bytes: [u8; BATCH_HEADER_LENGTH],
    /// Bytes of records and padding received so far.
    received: u64,
}

/// Appends a leader's batches. It writes while another node leads, and the [`super::Appender`]
/// while this one does.
#[derive(Debug)]
pub struct Follower {
    head: Head,
    incoming: Option<Incoming>,
    /// The tail after the truncation, until [`Self::poll_truncated`] completes.
    truncating: Option<LogTail>,
    has_rewound: bool,
}

impl Follower {
    pub(super) fn new(head: Head) -> Self {
        Self { head, incoming: None, truncating: None, has_rewound: false }
    }

    /// The end of the log, which the next batch must continue.
    pub fn tail(&self) -> &LogTail {
        &self.head.tail
    }

    /// Sets the timeline of the batches that this node writes as the leader. Appending a replicated
    /// batch overrides it.
    pub fn set_timeline(&mut self, timeline_id: TimelineId) {
        self.head.timeline_id = timeline_id;
    }

    /// The log buffer that this follower writes to.
    pub fn buffer(&self) -> &Arc<LogBuffer> {
        &self.head.buffer
    }

    /// Starts writing at the end of the log, because another node leads. The appender must have stopped before.
    pub fn resume(&mut self) -> Result<LogTail, ResumeError> {
        if !self.head.writer.is_active() {
            self.head.activate(None)?;
        }
        Ok(self.head.tail)
    }

    /// Stops writing, so that the appender can start. Returns false during a truncation.
    pub fn deactivate(&mut self) -> bool {
        if self.truncating.is_some() {
            return false;
        }
        self.abandon();
        self.head.deactivate();
        true
    }

    /// Whether the ring has enough free space to [`Self::append`] this batch.
    pub fn has_space(&mut self, header: &BatchHeader) -> bool {
        let end = header.position.plus(header.length());
        self.head.has_space(end, header.body_length > 0)
    }

    /// Whether only a commit can free space in the ring: everything in it is on disk, and all
    /// consumers have read what is committed.
    pub fn awaits_commit(&mut self) -> bool {
        self.head.writer.refresh();
        let buffer = &self.head.buffer;
        buffer.durable_position() == buffer.published_position()
            && buffer.freed_position() == buffer.commit_position().block_floor()
    }

    /// Adds one complete batch: header, records and padding, as [`crate::BatchView::bytes`] returns them.
    pub fn append(&mut self, batch: &[u8]) -> Result<Published, FollowError> {
        let (header, rest) =
            batch.split_at_checked(BATCH_HEADER_LENGTH).ok_or(BatchError::Short { available: batch.len() as u64 })?;
        self.begin(header)?;
        self.push(rest)?;
        self.finish()
    }

    /// Begins a batch that arrives in fragments. Its header is validated at once. Returns how many
    /// bytes must follow.
    pub fn begin(&mut self, header_bytes: &[u8]) -> Result<u64, FollowError> {
        self.abandon();
        if self.truncating.is_some() {
            return Err(FollowError::Truncating);
        }
        if !self.head.writer.is_active() {
            return Err(FollowError::NotActive);
        }
        let header = BatchHeader::decode(header_bytes)?;
        self.check(&header)?;
        let position = header.position;
        if !self.has_space(&header) {
            return Err(FollowError::Full);
        }
        self.head.zero_up_to(position.plus(BATCH_HEADER_LENGTH as u64));
        self.incoming =
            Some(Incoming { header, header_bytes: crate::primitives::bytes::get_array(header_bytes, 0), received: 0 });
        Ok(header.length() - BATCH_HEADER_LENGTH as u64)
    }

    fn check(&self, header: &BatchHeader) -> Result<(), FollowError> {
        let tail = &self.head.tail;
        let identity = self.head.buffer.identity();
        header.follows(tail, identity.cluster_id)?;
        if !header.is_positioned_after(tail, identity.segment_data_length) {
            let found = header.position;
            let end = tail.position;
            return Err(FollowError::Position { found, end });
        }
        let length = u64::from(header.body_length);
        let max = self.head.body_length_max();
        if length > max {
            return Err(FollowError::TooLong { length, max });
        }
        Ok(())
    }

    /// Adds the next bytes of the batch. Its padding is stored as zeros, whatever the leader has sent.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), FollowError> {
        let Some(incoming) = &mut self.incoming else {
            return Err(FollowError::NotActive);
        };
        let expected = incoming.header.length();
        let body_length = u64::from(incoming.header.body_length);
        let begin = incoming.received;
        let found = begin + (BATCH_HEADER_LENGTH + bytes.len()) as u64;
        if found > expected {
            self.abandon();
            return Err(FollowError::Length { expected, found });
        }
        let body = body_length.saturating_sub(begin).min(bytes.len() as u64);
        let body = &bytes[..body as usize];
        let at = incoming.header.position;
        if !body.is_empty() {
            self.head.store(at.plus(BATCH_HEADER_LENGTH as u64 + begin), body);
        }
        incoming.received += bytes.len() as u64;
        Ok(())
    }

    /// Makes the batch part of the log, if it is complete and valid.
    pub fn finish(&mut self) -> Result<Published, FollowError> {
        let Some(incoming) = &self.incoming else {
            return Err(FollowError::NotActive);
        };
        let header = incoming.header;
        let header_bytes = incoming.header_bytes;
        let expected = header.length();
        let found = incoming.received + BATCH_HEADER_LENGTH as u64;
        let position = header.position;
        let body = position.plus(BATCH_HEADER_LENGTH as u64);
        let stored = self.head.writer.unpublished(body, u64::from(header.body_length));
        let checked = if expected == found {
            header.verify_body(stored).map_err(FollowError::from)
        } else {
            Err(FollowError::Length { expected, found })
        };
        if let Err(error) = checked {
            self.abandon();
            return Err(error);
        }
        self.incoming = None;
        let end = position.plus(header.length());
        self.head.writer.publish(position, &header_bytes, end, header.index);
        self.head.tail = LogTail::after(&header, position);
        self.head.timeline_id = header.timeline_id;
        Ok(Published {
            index: header.index,
            position,
            length: header.length(),
            header_checksum: header.header_checksum,
        })
    }

    /// Discards an incomplete batch, for example when its connection is lost.
    pub fn abandon(&mut self) {
        if let Some(incoming) = self.incoming.take() {
            let body = incoming.header.position.plus(BATCH_HEADER_LENGTH as u64);
            let received = incoming.received.min(incoming.header.body_length.into());
            self.head.writer.zero(body, body.plus(received));
        }
    }

    /// Starts to truncate all batches after `end`, the tail to keep. Then call
    /// [`Self::poll_truncated`] until it returns true.
    pub fn truncate(&mut self, end: &LogTail) -> Result<(), TruncateError> {
        self.abandon();
        if self.truncating.is_some() {
            return Err(TruncateError::Truncating);
        }
        if !self.head.writer.is_active() {
            return Err(TruncateError::NotActive);
        }
        if *end == self.head.tail {
            return Ok(());
        }
        let buffer = &self.head.buffer;
        let index = end.index;
        let position = end.position;
        let commit_index = buffer.commit_index();
        if index < commit_index || position < buffer.commit_position() {
            return Err(TruncateError::Committed { index, commit_index });
        }
        let first = self.first_after(end);
        let first = first.ok_or(TruncateError::NotInLog { index, position })?;
        buffer.truncation().begin(position, first);
        self.truncating = Some(*end);
        Ok(())
    }

    /// Copies the uncommitted batches after `end`, with the gaps between them. Returns the position of the first byte
    /// too.
    pub fn copy_after(&self, end: &LogTail) -> Option<(LogPosition, Vec<u8>)> {
        let first = self.first_after(end)?;
        let bytes = self.head.writer.published_bytes(first, self.head.tail.position.0 - first.0)?;
        Some((first, bytes.to_vec()))
    }

    /// Returns where the batch after `end` begins, if the log has one.
    fn first_after(&self, end: &LogTail) -> Option<LogPosition> {
        let data_length = self.head.buffer.identity().segment_data_length;
        let follows = |position: LogPosition| {
            let bytes = self.head.writer.published_bytes(position, BATCH_HEADER_LENGTH as u64)?;
            let header = BatchHeader::parse(bytes);
            let found = bytes[..8] == BATCH_MAGIC
                && header.position == position
                && header.index == end.index + 1
                && header.previous_checksum == end.header_checksum;
            found.then_some(position)
        };
        follows(end.position).or_else(|| follows(end.position.next_segment(data_length)))
    }

    /// Advances the truncation without blocking. Returns true once it is also durable.
    pub fn poll_truncated(&mut self) -> bool {
        let Some(end) = self.truncating else {
            return true;
        };
        let buffer = Arc::clone(&self.head.buffer);
        match buffer.truncation().step() {
            Step::Wanted | Step::Zeroed => {}
            Step::Quiet => {
                if !self.has_rewound {
                    self.head.writer.rewind(end.position, end.index);
                    self.has_rewound = true;
                }
                if self.head.writer.is_rewind_acknowledged() {
                    self.zero_end(&end);
                    buffer.truncation().advance_to(Step::Zeroed);
                }
            }
            Step::None => {
                self.truncating = None;
                self.has_rewound = false;
            }
        }
        self.truncating.is_none()
    }

    /// Writes zeros over the dropped batches. The journal's writer copies them to disk.
    fn zero_end(&mut self, end: &LogTail) {
        let zeroed = end.position.block_ceil();
        self.head.writer.zero(end.position, self.head.tail.position.block_ceil());
        self.head.tail = *end;
        self.head.zeroed = zeroed;
    }
}
