//! Finds the intact batches around the damage: a repair must keep them, and they delimit what is missing.

use super::SegmentCheck;
use crate::batch::{BATCH_HEADER_LENGTH, BatchHeader};
use crate::primitives::position::BATCH_ALIGNMENT;
use crate::reader::check;
use crate::repair::Window;
use crate::segment::SegmentSource;
use crate::storage::{Storage, StorageError};
use crate::{BatchView, LogPosition, LogTail};

impl<S: Storage> SegmentCheck<S> {
    /// The first intact batch of this file that begins in the `length` bytes at the cursor, and for which `is_wanted`
    /// holds.
    fn find_local(
        &self,
        length: u64,
        window: &mut Window<S::File>,
        is_wanted: impl Fn(&BatchHeader) -> bool,
    ) -> Result<Option<BatchHeader>, StorageError> {
        for distance in (0..length).step_by(BATCH_ALIGNMENT as usize) {
            let position = self.position().plus(distance);
            let offset = self.offset(position);
            if let Ok(header) = BatchHeader::decode(window.get(offset, BATCH_HEADER_LENGTH)?)
                && header.cluster_id == self.meta.cluster_id
                && is_wanted(&header)
                && BatchView::verified(window.get(offset, header.length() as usize)?, position).is_ok()
            {
                return Ok(Some(header));
            }
        }
        Ok(None)
    }

    /// Whether the `length` bytes at the cursor hold an intact batch that a log with the batch `fetched` may not
    /// replace. As in Raft, only a later term of the same timeline may.
    pub(super) fn would_overwrite(
        &self,
        fetched: &BatchHeader,
        length: u64,
        window: &mut Window<S::File>,
    ) -> Result<bool, StorageError> {
        let is_kept = |local: &BatchHeader| local.timeline_id != fetched.timeline_id || local.term >= fetched.term;
        Ok(self.find_local(length, window, is_kept)?.is_some())
    }

    /// The end of the intact batches of the previous segment.
    pub(super) fn previous_tail(&self) -> Option<LogTail> {
        let Some(number) = self.number.checked_sub(1) else {
            return Some(LogTail::EMPTY);
        };
        let data_length = self.meta.segment_data_length;
        let mut source = SegmentSource::concurrent(self.journal.clone(), data_length);
        let mut position = LogPosition(number * data_length);
        let mut tail = None;
        while position < self.first_position()
            && let Ok(header) = check(source.log(position).ok()?, position, true)
        {
            position = tail.insert(LogTail::after(&header, position)).position;
        }
        tail
    }

    /// The first intact batch after the damage, in this segment or at the start of the next.
    pub(super) fn next_intact(&mut self, window: &mut Window<S::File>) -> Option<BatchHeader> {
        let after = self.tail.map_or(0, |tail| tail.index + 1);
        let found = self.find_local(self.left(), window, |header| header.index > after);
        found.ok()?.or_else(|| self.next().ok()?)
    }
}
