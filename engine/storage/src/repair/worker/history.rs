//! Restores the old batches that a lagging peer needs from this leader, segment by segment from the newest backwards.
//! Each fetched segment is then chained to the one after it.

use super::inventory::Inventory;
use crate::repair::job::Job;
use lockstep_journal::archive::ArchiveKind;
use lockstep_journal::repair::{Window, first_header};
use lockstep_journal::segment::{segment_file_length, segment_name};
use lockstep_journal::storage::{Storage, StorageError, exists};
use lockstep_journal::{BLOCK_LENGTH, BatchHeader};

/// A segment is fetched only if the disk has space for this many. It is twice the default threshold of the disk space
/// warning.
const FREE_SEGMENTS_MIN: u64 = 32;

#[derive(Clone, Copy, Debug)]
pub(super) struct History {
    /// The oldest batch that is needed.
    pub index: u64,
    /// The segment that is checked next.
    pub segment: u64,
    pub has_repaired: bool,
    /// It continues with the same segment when the batches are requested again.
    pub has_failed: bool,
}

pub(super) enum Next<S: Storage> {
    Check(Box<Job<S>>),
    /// The archive has the segment, which begins with this batch.
    Archived(u64),
    NoSpace,
}

impl History {
    pub fn next<S: Storage>(
        &self,
        files: &Inventory<S>,
        window: &mut Window<S::File>,
    ) -> Result<Next<S>, StorageError> {
        let parts = &files.parts;
        if !exists(&parts.journal, &segment_name(self.segment))? {
            let first_index = || {
                let content = parts.open_archive()?.content(ArchiveKind::Segment, self.segment).ok()?;
                Some(BatchHeader::decode(content.get(BLOCK_LENGTH as usize..)?).ok()?.index)
            };
            if let Some(index) = first_index() {
                return Ok(Next::Archived(index));
            }
            let length = segment_file_length(parts.meta.segment_data_length);
            if parts.journal.space()?.free < FREE_SEGMENTS_MIN * length {
                return Ok(Next::NoSpace);
            }
        }
        Ok(Next::Check(Box::new(files.begin_segment(self.segment, window)?)))
    }

    /// The first batch of the current segment; `u64::MAX` if retention has just removed it.
    pub fn first_index<S: Storage>(&self, files: &Inventory<S>) -> u64 {
        let header = first_header(&files.parts.journal, &files.parts.meta, self.segment);
        header.ok().flatten().map_or(u64::MAX, |header| header.index)
    }

    /// Moves on from the current segment, which is intact and begins with batch `first_index`. Returns false at the
    /// end.
    ///
    /// If the peer's last batches were never committed, it needs older ones than it has reported. So something must
    /// have changed.
    pub fn advance(&mut self, first_index: u64) -> bool {
        if self.segment == 0 || self.has_repaired && first_index <= self.index {
            return false;
        }
        self.segment -= 1;
        true
    }
}
