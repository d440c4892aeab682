//! Walks over the log: takes the next batch from the log buffer if it is still there, otherwise from disk.
//!
//! The log buffer is newer than the disk. Consensus may have truncated batches that are still on
//! disk, and replaced them by batches that no segment has yet.

use super::ring::Ring;
use super::{Finding, Recovery, Rewrite, VerifiedPosition};
use crate::batch::BATCH_HEADER_LENGTH;
use crate::directory::{Acknowledged, HardState, JournalMeta};
use crate::primitives::position::BLOCK_LENGTH;
use crate::reader::{EndReason, check};
use crate::segment::SegmentSource;
use crate::storage::{Storage, StorageError};
use crate::{BatchHeader, BatchView, LogPosition, LogTail};
use std::collections::VecDeque;

/// Maximum number of repairs that are reported individually. Further ones are only counted.
const REPAIRS_REPORTED_MAX: usize = 64;

pub(super) struct Walk<'a, S: Storage> {
    source: &'a mut SegmentSource<S>,
    meta: &'a JournalMeta,
    ring: Option<&'a Ring<'a>>,
    verified: Option<&'a VerifiedPosition>,
    tail: LogTail,
    committed: LogTail,
    commit_index: u64,
    /// The batch with this sequence number and later ones must not be applied.
    held_sequence: u64,
    /// Ends of the batches after `committed`.
    uncommitted: VecDeque<LogTail>,
    last: Option<BatchHeader>,
    batch_count: u64,
    record_count: u64,
    first_taken: Option<u64>,
    taken: u64,
    rewrites: Vec<Rewrite>,
    repairs: Vec<Finding>,
    gaps: Vec<Rewrite>,
    stopped: Stop,
}

/// Where and why no further batch was found: at the tail or, if there are only zeros, at the start of the next segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stop {
    pub(super) position: LogPosition,
    pub(super) reason: EndReason,
}

impl<'a, S: Storage> Walk<'a, S> {
    pub(super) fn new(
        source: &'a mut SegmentSource<S>,
        meta: &'a JournalMeta,
        ring: Option<&'a Ring<'a>>,
        from: LogTail,
        verified: Option<&'a VerifiedPosition>,
    ) -> Self {
        Self {
            source,
            meta,
            ring,
            verified,
            tail: from,
            committed: from,
            commit_index: 0,
            held_sequence: u64::MAX,
            uncommitted: VecDeque::new(),
            last: None,
            batch_count: 0,
            record_count: 0,
            first_taken: None,
            taken: 0,
            rewrites: Vec::new(),
            repairs: Vec::new(),
            gaps: Vec::new(),
            stopped: Stop { position: from.position, reason: EndReason::Zeros },
        }
    }

    /// Excludes the batch with this sequence number, and all later ones, from what may be applied.
    pub(super) fn hold(&mut self, sequence: u64) {
        self.held_sequence = sequence;
    }

    /// Records that batches up to `index` are committed.
    pub(super) fn advance_commit(&mut self, index: u64) {
        self.commit_index = self.commit_index.max(index);
        while let Some(end) = self.uncommitted.front()
            && end.index <= self.commit_index
            && end.next_sequence <= self.held_sequence
        {
            self.committed = *end;
            self.uncommitted.pop_front();
        }
    }

    pub(super) fn tail(&self) -> &LogTail {
        &self.tail
    }

    /// Takes the next batch. Returns false if there is none.
    pub(super) fn step(&mut self) -> Result<bool, StorageError> {
        let here = self.tail.position;
        let data_length = self.meta.segment_data_length;
        // A batch that did not fit here is at the start of the next segment.
        let has_next = here.offset_in_segment(data_length) != 0;
        let next = here.next_segment(data_length);
        if self.step_in_ring(here)? {
            return Ok(true);
        }
        if has_next && self.step_in_ring(next)? {
            return self.check_gap(here).map(|()| true);
        }
        let on_disk = self.on_disk(here)?;
        if let Ok(header) = on_disk {
            self.take_from_disk(&header, here);
            return Ok(true);
        }
        if has_next {
            let on_disk = self.on_disk(next)?;
            if let Ok(header) = on_disk {
                self.take_from_disk(&header, next);
                return self.check_gap(here).map(|()| true);
            }
            if let Err(reason) = on_disk {
                self.stop(next, reason);
            }
        }
        if let Err(reason) = on_disk {
            self.stop(here, reason);
        }
        Ok(false)
    }

    /// Checks the gap from `begin` to the segment's end, which must be zero on every node because seals cover it. A
    /// crash may leave removed batches or a part of a batch there; these bytes will be zeroed.
    fn check_gap(&mut self, begin: LogPosition) -> Result<(), StorageError> {
        let bytes = self.source.log(begin)?;
        if !crate::primitives::bytes::all_zero(bytes) {
            let length = bytes.len() as u64;
            self.gaps.push(Rewrite { position: begin, length });
        }
        Ok(())
    }

    /// Takes the log buffer's batch at `position`, if there is one that continues the log.
    fn step_in_ring(&mut self, position: LogPosition) -> Result<bool, StorageError> {
        let Some(newest) = self.ring.and_then(|ring| ring.header_at(position)) else {
            return Ok(false);
        };
        // Checked before reading the disk: the ring nearly always has the start of the next
        // segment, and alternating between two segments would reopen them for each batch.
        if newest.follows(&self.tail, self.meta.cluster_id).is_err() {
            return Ok(false);
        }
        let on_disk = self.on_disk(position)?;
        if let Ok(header) = on_disk
            && header.header_checksum == newest.header_checksum
        {
            self.take_from_disk(&header, position);
            return Ok(true);
        }
        let Some(header) = self.in_ring(position) else {
            return Ok(false);
        };
        self.take_from_ring(&header, position, on_disk);
        Ok(true)
    }

    fn stop(&mut self, position: LogPosition, reason: EndReason) {
        let nothing = |reason| matches!(reason, EndReason::Zeros | EndReason::NoSegment);
        let known = self.stopped.position > self.tail.position && !nothing(self.stopped.reason);
        // The next segment was checked first. A batch there is more informative than the zeros
        // here.
        if !(known && nothing(reason)) {
            self.stopped = Stop { position, reason };
        }
    }

    pub(super) fn finish(self, mut findings: Vec<Finding>) -> (Stop, Recovery) {
        findings.extend(self.repairs);
        if let Some(first_index) = self.first_taken {
            findings.push(Finding::TakenFromLogBuffer { first_index, batches: self.taken });
        }
        let recovery = Recovery {
            tail: self.tail,
            committed: self.committed,
            last: self.last,
            batch_count: self.batch_count,
            record_count: self.record_count,
            hard_state: HardState::default(),
            owed_index: 0,
            has_truncated_tail: false,
            truncated_end: 0,
            is_torn: false,
            torn_commit: Acknowledged::default(),
            commit_bound: Acknowledged::default(),
            is_end_proven: false,
            has_later_batch: false,
            presumed_commit: None,
            has_lost_log_buffer: false,
            findings,
            pending_batches: self.taken,
            rewrites: self.rewrites,
            gaps: self.gaps,
            cut: None,
            segments_to_repair: Vec::new(),
        };
        (self.stopped, recovery)
    }

    fn on_disk(&mut self, position: LogPosition) -> Result<Result<BatchHeader, EndReason>, StorageError> {
        let bytes = self.source.log(position)?;
        let found = check(bytes, position, true).and_then(|header| {
            let follows = header.follows(&self.tail, self.meta.cluster_id);
            follows.map(|()| header).map_err(EndReason::DoesNotFollow)
        });
        if let Ok(header) = found
            && BatchView::in_segment(header, bytes, position).has_damaged_padding()
        {
            self.zero_padding(&header);
        }
        Ok(found)
    }

    /// Schedules a batch's damaged padding to be zeroed like a gap (row R19). Returns the batch's length without
    /// padding.
    #[cold]
    fn zero_padding(&mut self, header: &BatchHeader) -> u64 {
        let content = BATCH_HEADER_LENGTH as u64 + u64::from(header.body_length);
        let padding = Rewrite { position: header.position.plus(content), length: header.length() - content };
        if self.gaps.last() != Some(&padding) {
            self.gaps.push(padding);
            if self.repairs.len() < REPAIRS_REPORTED_MAX {
                let segment = header.position.segment(self.meta.segment_data_length);
                self.repairs.push(Finding::PaddingDamaged { segment, index: header.index });
            }
        }
        content
    }

    fn in_ring(&self, position: LogPosition) -> Option<BatchHeader> {
        let header = self.ring?.batch_at(position).ok()?;
        header.follows(&self.tail, self.meta.cluster_id).ok()?;
        Some(header)
    }

    fn take(&mut self, header: &BatchHeader, position: LogPosition) {
        self.tail = LogTail::after(header, position);
        self.uncommitted.push_back(self.tail);
        self.advance_commit(header.commit_index);
        self.last = Some(*header);
        self.batch_count += 1;
        self.record_count += u64::from(header.record_count);
    }

    fn take_from_disk(&mut self, header: &BatchHeader, position: LogPosition) {
        self.take(header, position);
        if let Some(verified) = self.verified
            && self.first_taken.is_none()
        {
            verified.set(self.committed.position);
        }
    }

    fn take_from_ring(&mut self, header: &BatchHeader, position: LogPosition, on_disk: Result<BatchHeader, EndReason>) {
        let data_length = self.meta.segment_data_length;
        let segment = position.segment(data_length);
        let index = header.index;
        let finding = match on_disk {
            Err(EndReason::Zeros | EndReason::NoSegment) => None,
            Err(reason) => Some(Finding::Repaired {
                segment,
                offset: BLOCK_LENGTH + position.offset_in_segment(data_length),
                index,
                sequence: header.first_sequence,
                reason,
            }),
            Ok(old) => Some(Finding::Replaced { segment, index, old_term: old.term, term: header.term }),
        };
        if self.repairs.len() < REPAIRS_REPORTED_MAX {
            self.repairs.extend(finding);
        }
        self.first_taken.get_or_insert(header.index);
        self.taken += 1;
        let bytes = self.ring.map(|ring| ring.bytes(position, header.length()));
        let is_damaged = bytes.is_some_and(|it| BatchView::in_segment(*header, &it, position).has_damaged_padding());
        let length = if is_damaged { self.zero_padding(header) } else { header.length() };
        match self.rewrites.last_mut() {
            Some(last) if last.position.plus(last.length) == position => last.length += length,
            _ => self.rewrites.push(Rewrite { position, length }),
        }
        self.take(header, position);
    }
}
