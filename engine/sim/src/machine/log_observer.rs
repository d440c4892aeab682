//! Follows the batch headers in the log buffer of a running node.
//!
//! It reads the buffer's file between two steps. It is no consumer of the ring, so it never delays the node.

use crate::invariant::{Invariant, Violation};
use lockstep_journal::{BATCH_HEADER_LENGTH, BatchHeader, LogBuffer, LogPosition, LogTail};
use lockstep_record::Kind;
use lockstep_record::batch::BatchKind;
use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

#[derive(Debug)]
pub struct LogObserver {
    buffer: Arc<LogBuffer>,
    file: File,
    /// The last batch that [`Self::poll_committed`] has returned, or the last one that recovery
    /// applied.
    committed: LogTail,
    /// Whether `committed` was returned.
    is_reported: bool,
    /// The later batches.
    uncommitted: VecDeque<LogTail>,
    /// Index of the last membership batch that was appended since the node's start; 0 = none.
    pub membership_index: u64,
    /// Whether to read the records of each batch, to find day rolls.
    finds_rolls: bool,
    /// The last batch with a day roll that was appended since the node's start.
    pub last_roll: Option<BatchHeader>,
}

impl LogObserver {
    pub fn new(buffer: &Arc<LogBuffer>, committed: LogTail, finds_rolls: bool) -> std::io::Result<Self> {
        Ok(Self {
            buffer: Arc::clone(buffer),
            file: File::open(buffer.path())?,
            committed,
            is_reported: false,
            uncommitted: VecDeque::new(),
            membership_index: 0,
            finds_rolls,
            last_roll: None,
        })
    }

    pub fn buffer(&self) -> Arc<LogBuffer> {
        Arc::clone(&self.buffer)
    }

    /// The last batch that is known to be committed on this node.
    pub fn committed(&self) -> LogTail {
        self.committed
    }

    pub fn last(&self) -> LogTail {
        *self.uncommitted.back().unwrap_or(&self.committed)
    }

    /// Returns the next new batch. Call it after every step: a truncation shows only as a shorter log.
    pub fn poll_appended(&mut self) -> Result<Option<BatchHeader>, Violation> {
        let published = self.buffer.published_position();
        while self.last().position > published {
            if self.uncommitted.pop_back().is_none() {
                let what = format!("the committed batch {} was truncated", self.committed.index);
                return Err(Violation::new(Invariant::Durability, what));
            }
        }
        let last = self.last();
        if last.position == published {
            return Ok(None);
        }
        // A batch that does not fit into a segment begins the next one.
        let identity = self.buffer.identity();
        let next_segment = last.position.next_segment(identity.segment_data_length);
        let found = [last.position, next_segment].into_iter().find_map(|at| {
            let header = self.header_at(at)?;
            header.follows(&last, identity.cluster_id).ok()?;
            Some((header, at))
        });
        let Some((header, position)) = found else {
            let what = format!("a log buffer does not continue after batch {}", last.index);
            return Err(Violation::new(Invariant::TotalOrder, what));
        };
        self.uncommitted.push_back(LogTail::after(&header, position));
        if header.kind == BatchKind::Membership as u8 {
            self.membership_index = header.index;
        }
        if self.finds_rolls && self.has_roll(&header, position) {
            self.last_roll = Some(header);
        }
        Ok(Some(header))
    }

    /// Returns the next batch up to `commit_index`. The first call returns the last batch that
    /// recovery applied.
    pub fn poll_committed(&mut self, commit_index: u64) -> Option<LogTail> {
        if std::mem::replace(&mut self.is_reported, true) {
            self.uncommitted.front().filter(|next| next.index <= commit_index)?;
            self.committed = self.uncommitted.pop_front()?;
        }
        Some(self.committed)
    }

    /// Whether the log has this committed batch. The caller has compared those that [`Self::poll_committed`] returned.
    pub fn has(&self, batch: &LogTail) -> bool {
        let Some(at) = batch.index.checked_sub(self.committed.index + 1) else {
            return true;
        };
        self.uncommitted.get(at as usize) == Some(batch)
    }

    fn header_at(&self, position: LogPosition) -> Option<BatchHeader> {
        let mut bytes = [0; BATCH_HEADER_LENGTH];
        self.read_at(position.0, &mut bytes)?;
        BatchHeader::decode(&bytes).ok()
    }

    fn has_roll(&self, header: &BatchHeader, position: LogPosition) -> bool {
        let mut body = vec![0; header.body_length as usize];
        let read = self.read_at(position.0 + BATCH_HEADER_LENGTH as u64, &mut body);
        read.expect("the log buffer has the batch");
        // A record begins with its length and its kind.
        let mut rest = &body[..];
        while let [a, b, c, d, low, high, ..] = *rest {
            if Kind(u16::from_le_bytes([low, high])) == Kind::DAY_ROLL {
                return true;
            }
            rest = &rest[(u32::from_le_bytes([a, b, c, d]) as usize).next_multiple_of(8).max(8)..];
        }
        false
    }

    fn read_at(&self, position: u64, bytes: &mut [u8]) -> Option<()> {
        let identity = self.buffer.identity();
        let ring = u64::from(identity.ring_offset);
        let at = position % identity.ring_length;
        let before_end = bytes.len().min((identity.ring_length - at) as usize);
        let (first, wrapped) = bytes.split_at_mut(before_end);
        self.file.read_exact_at(first, ring + at).ok()?;
        self.file.read_exact_at(wrapped, ring).ok()
    }
}
