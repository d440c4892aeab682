//! Classifies the bytes after the end of the log: zeros, a torn write, stale batches, or evidence
//! of damage.

use super::Witness;
use crate::batch::BATCH_MAGIC;
use crate::directory::{Acknowledged, JournalMeta};
use crate::primitives::bytes::all_zero;
use crate::primitives::position::{BATCH_ALIGNMENT, BATCH_LENGTH_MAX, BLOCK_LENGTH};
use crate::segment::SegmentSource;
use crate::storage::{LANE_DEPTH_MAX, Storage, StorageError, UNREADABLE_BLOCK};
use crate::writer::WRITE_LENGTH_MAX;
use crate::{BatchView, LogPosition, LogTail};
use std::ops::RangeInclusive;

/// How far after a proven end of the log its remains can begin. They are batches that consensus has truncated and
/// that were not zeroed, as before 0.4.0, and those are contiguous. The longest run of zeros among them is a zeroed
/// header block, the rest of that batch, and a gap.
pub(super) const SEARCH_LENGTH: u64 = 4 << 20;
const _: () = assert!(SEARCH_LENGTH > BLOCK_LENGTH + 2 * BATCH_LENGTH_MAX);
/// How far after the start of its first incomplete batch the writes in progress can end.
pub(super) const IN_FLIGHT_LENGTH_MAX: u64 = LANE_DEPTH_MAX as u64 * WRITE_LENGTH_MAX + BATCH_LENGTH_MAX;
/// Bytes that a scan reads between two pauses.
const PACED_LENGTH: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Remains {
    /// From the first to the last byte that is not zero, extended to the alignment of batches.
    pub(super) range: Option<(LogPosition, LogPosition)>,
    /// Unreadable blocks that cannot hide a batch of the log. Empty if `range` is set, which then includes them.
    pub(super) unreadable: Vec<LogPosition>,
    /// Whether `range` includes an unreadable block.
    pub(super) has_unreadable_block: bool,
    /// The number of valid batches of this cluster at any position, including stale ones.
    pub(super) valid_batches: u64,
    /// The highest index of these batches.
    pub(super) last_index: u64,
    /// The valid batch with the highest commit index, if that index is past the tail. Even a stale
    /// batch counts, because committed batches are never truncated.
    pub(super) witness: Option<Witness>,
    /// The term of that batch.
    witness_term: u64,
    /// The highest commit index of any valid batch, with that batch's term. See
    /// [`crate::directory::HardState::commit_bound`].
    pub(super) commit_bound: Acknowledged,
    /// A later segment begins with a valid batch, and batches are missing before it.
    pub(super) has_later_segment: bool,
    /// A valid batch would continue the log if the missing ones before it were restored.
    pub(super) has_later_batch: bool,
    /// The indices known to belong to each term, in order: from the log's last batch and the valid batches after it.
    terms: Vec<(u64, RangeInclusive<u64>)>,
}

impl Remains {
    /// Whether the [`SEARCH_LENGTH`] bytes after `end` are zero. If the log is proven to end there, it then has no
    /// remains.
    pub(super) fn are_absent<S: Storage>(
        source: &mut SegmentSource<S>,
        end: LogPosition,
    ) -> Result<bool, StorageError> {
        let limit = end.plus(SEARCH_LENGTH);
        let last = source.numbers()?.last().copied().unwrap_or(0);
        let mut position = end;
        while position < limit && position.segment(source.data_length()) <= last {
            let bytes = source.log(position)?;
            if !all_zero(&bytes[..bytes.len().min((limit.0 - position.0) as usize)]) {
                return Ok(false);
            }
            position = position.next_segment(source.data_length());
        }
        Ok(true)
    }

    /// Checks every multiple of 64 from the tail to the end of the last segment.
    pub(super) fn scan<S: Storage>(
        source: &mut SegmentSource<S>,
        meta: &JournalMeta,
        tail: &LogTail,
        numbers: &[u64],
    ) -> Result<Self, StorageError> {
        let mut remains = Self { terms: vec![(tail.term, tail.index..=tail.index)], ..Self::default() };
        let mut proven_index = tail.index;
        let first = tail.position.segment(meta.segment_data_length);
        for &number in numbers.iter().filter(|number| **number >= first) {
            let begin = tail.position.max(LogPosition(number * meta.segment_data_length));
            let bytes = source.log(begin)?;
            let batch = BatchView::verified(bytes, begin);
            remains.has_later_segment |= begin > tail.position && batch.is_ok_and(|b| b.header.index > tail.index + 1);
            for offset in (0..bytes.len()).step_by(PACED_LENGTH) {
                S::paced(|| {
                    remains.scan_piece(&bytes[offset..], begin.plus(offset as u64), meta, tail, &mut proven_index)
                });
            }
        }
        remains.classify_unreadable(meta, tail);
        Ok(remains)
    }

    /// If all readable bytes are zero, and they include each place where the next batch can begin, then the log ends at
    /// `tail`. Otherwise unreadable blocks count like any other invalid bytes.
    fn classify_unreadable(&mut self, meta: &JournalMeta, tail: &LogTail) {
        let (Some(&first), Some(&last)) = (self.unreadable.first(), self.unreadable.last()) else {
            return;
        };
        let next = tail.position.next_segment(meta.segment_data_length);
        let may_be_gap = tail.position.offset_in_segment(meta.segment_data_length) != 0
            && next.0 - tail.position.0 < BATCH_LENGTH_MAX;
        let may_hide_next_batch = first == tail.position || (may_be_gap && self.unreadable.contains(&next));
        if self.range.is_some() || may_hide_next_batch {
            let (begin, end) = self.range.unwrap_or((first, last));
            self.range = Some((begin.min(first), end.max(last.plus(BLOCK_LENGTH))));
            self.unreadable.clear();
            self.has_unreadable_block = true;
        }
    }

    /// The last batch after `tail` that [`Self::witness`] covers, and whose term follows from the valid batches.
    pub(super) fn last_committed(&self, tail: &LogTail) -> Option<Acknowledged> {
        let Some(Witness::LaterBatch { commit_index, .. }) = self.witness else {
            return None;
        };
        let (term, indices) = self.terms.iter().rfind(|(_, indices)| *indices.start() <= commit_index)?;
        let index = commit_index.min(*indices.end());
        if index <= tail.index {
            return None;
        }
        Some(Acknowledged { term: *term, index })
    }

    /// See [`super::AmbiguousTail::presumed_commit`].
    pub(super) fn presumed_commit(&self) -> Option<Acknowledged> {
        let Some(Witness::LaterBatch { commit_index: index, .. }) = self.witness else {
            return None;
        };
        let is_term_known = self.terms.iter().any(|(_, indices)| indices.contains(&index));
        (!is_term_known).then_some(Acknowledged { term: self.witness_term, index })
    }

    /// Adds a valid batch to `terms`, unless it is stale: of an earlier term, or not after the last known index.
    fn note_term(&mut self, term: u64, index: u64) {
        match self.terms.last_mut() {
            Some((last, indices)) if term < *last || index <= *indices.end() => {}
            Some((last, indices)) if term == *last => *indices = *indices.start()..=index,
            _ => self.terms.push((term, index..=index)),
        }
    }

    /// Whether the bytes at `tail` were written completely before the later ones, so that they cannot be a torn write.
    /// The writer has a limited number of bytes in flight, and all in one segment.
    pub(super) fn is_beyond_last_write(&self, tail: &LogTail) -> bool {
        let is_far = match self.witness {
            Some(Witness::LaterBatch { position, .. }) => position > tail.position.plus(IN_FLIGHT_LENGTH_MAX),
            _ => false,
        };
        is_far || self.has_later_segment
    }

    /// Checks the first [`PACED_LENGTH`] of `bytes`. A batch that begins there may end later.
    fn scan_piece(
        &mut self,
        bytes: &[u8],
        begin: LogPosition,
        meta: &JournalMeta,
        tail: &LogTail,
        proven_index: &mut u64,
    ) {
        for (at, line) in bytes[..bytes.len().min(PACED_LENGTH)].chunks(BATCH_ALIGNMENT as usize).enumerate() {
            if line.iter().fold(0, |sum, byte| sum | byte) == 0 {
                continue;
            }
            let offset = at * BATCH_ALIGNMENT as usize;
            let position = begin.plus(offset as u64);
            if position == position.block_floor() && bytes[offset..].starts_with(&UNREADABLE_BLOCK) {
                self.unreadable.push(position);
            }
            if self.unreadable.last() == Some(&position.block_floor()) {
                continue;
            }
            let begin = self.range.map_or(position, |(begin, _)| begin);
            self.range = Some((begin, position.plus(BATCH_ALIGNMENT)));
            if line.starts_with(&BATCH_MAGIC)
                && let Ok(view) = BatchView::verified(&bytes[offset..], position)
                && view.header.cluster_id == meta.cluster_id
            {
                let index = view.header.index;
                let commit_index = view.header.commit_index;
                self.valid_batches += 1;
                self.note_term(view.header.term, index);
                self.last_index = self.last_index.max(index);
                self.has_later_batch |= index > tail.index + 1 && view.header.term >= tail.term;
                if commit_index > self.commit_bound.index {
                    self.commit_bound = Acknowledged { term: view.header.term, index: commit_index };
                }
                if commit_index > *proven_index {
                    *proven_index = commit_index;
                    self.witness_term = view.header.term;
                    self.witness = Some(Witness::LaterBatch { position, index, commit_index });
                }
            }
        }
    }
}
