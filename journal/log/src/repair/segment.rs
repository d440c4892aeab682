//! Verifies a segment batch by batch, and takes the batches that are damaged from another copy.
//!
//! A fetched batch must verify and continue the log. That alone does not make it the right one: a peer may hold a batch
//! that was never committed. So it is written only with a proof: the next intact batch of this journal chains to it,
//! which makes it the very batch that was here, or its source or this node has committed it. The exception is
//! [`SegmentCheck::accepting_uncommitted`].

mod patch;
mod search;

use super::{Check, FileName, NO_COPY, Remote, RepairError, Step, Window, if_exists};
use crate::batch::{BATCH_HEADER_LENGTH, BatchHeader};
use crate::directory::{Acknowledged, HardState, HardStateFile, JournalMeta};
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::bytes::all_zero;
use crate::primitives::position::{BATCH_LENGTH_MAX, BLOCK_LENGTH};
use crate::recovery::{AmbiguousTail, LogEnd};
use crate::segment::{SegmentHeader, segment_file_length, segment_name, segment_number};
use crate::state_sync::ChunkPosition;
use crate::storage::{Storage, StorageError, StorageFile};
use crate::{BatchView, LogPosition, LogTail};
use patch::Patches;

const OTHER_LOG: &str = "has other batches than those that this journal continues";

/// A place in the segment, between two batches.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    /// `None` at the start of the segment.
    tail: Option<LogTail>,
    /// The number of patches before it.
    patches: usize,
}

/// Verifies and repairs one segment.
#[derive(Debug)]
pub struct SegmentCheck<S: Storage> {
    journal: S,
    meta: JournalMeta,
    number: u64,
    end: LogEnd,
    /// The length of the file; `None` if it is missing.
    length: Option<u64>,
    tail: Option<LogTail>,
    /// After the last batch that is intact here.
    local: Cursor,
    /// After the last batch that is intact here, or committed at its source.
    proven: Cursor,
    patches: Patches,
    /// The first header of the next segment in this journal, once it was read.
    next: Option<Option<BatchHeader>>,
    /// The current source has no batch after `tail` in this segment.
    is_source_at_gap: bool,
    accepts_uncommitted: bool,
    /// See [`SegmentCheck::knowing`].
    acknowledged: Acknowledged,
    continuation: Option<Continuation>,
}

/// The state of a check that continues an [`AmbiguousTail`].
#[derive(Clone, Copy, Debug)]
struct Continuation {
    /// The end of the intact log before the repair.
    begin: LogPosition,
    /// See [`AmbiguousTail::written_end`].
    written_end: LogPosition,
    /// No batch is committed before this disk has it.
    is_sole_voter: bool,
    /// A source has shown that this disk once had a batch after `written_end`.
    has_lost_writes: bool,
}

impl<S: Storage> SegmentCheck<S> {
    /// Begins the check of segment `number`, in which the log must have at least one batch before `end`.
    pub fn new(
        journal: &S,
        meta: &JournalMeta,
        number: u64,
        end: LogEnd,
        window: &mut Window<S::File>,
    ) -> Result<Self, StorageError> {
        let file = if_exists(journal.open_to_read(&segment_name(number)))?;
        let length = file.as_ref().map(StorageFile::length).transpose()?;
        window.open(file);
        let header = SegmentHeader::new(meta, number).encode();
        let mut patches = Patches::default();
        if !window.get(0, header.len())?.starts_with(&header) {
            patches.push(0, header.to_vec());
        }
        let start = Cursor { tail: None, patches: patches.len() };
        Ok(Self {
            journal: journal.clone(),
            meta: *meta,
            number,
            end,
            length,
            tail: None,
            local: start,
            proven: start,
            patches,
            next: None,
            is_source_at_gap: false,
            accepts_uncommitted: false,
            acknowledged: Acknowledged::default(),
            continuation: None,
        })
    }

    /// Continues the log after `tail`, whose evidence recovery has stored. If a source shows that this disk has dropped
    /// a write, that is stored too, before the repair hides it: no asynchronous copy can show that it has all that was
    /// dropped.
    pub fn continuing(self, tail: &AmbiguousTail, is_sole_voter: bool) -> Self {
        let begin = tail.tail.position;
        let continuation =
            Continuation { begin, written_end: tail.written_end(), is_sole_voter, has_lost_writes: false };
        Self { continuation: Some(continuation), ..self }
    }

    /// Takes any batch that continues the log, without a proof: after a power loss, no node knows that its last batches
    /// are committed. The log is then a prefix of the source's, as after an append in Raft. But it may lack an
    /// acknowledged batch, so the node is restricted. This is a last resort, because such a batch blocks the repair
    /// with the right one.
    pub fn accepting_uncommitted(self) -> Self {
        assert!(matches!(self.end, LogEnd::Unknown { .. }), "recovery would apply the batch as committed");
        Self { accepts_uncommitted: true, ..self }
    }

    /// Also takes the batches that this node has stored as committed, up to `acknowledged` and of its term: after a
    /// power loss, no source may know of that commit. In Raft, a term and an index identify a batch.
    pub fn knowing(self, acknowledged: Acknowledged) -> Self {
        Self { acknowledged, ..self }
    }

    /// The source's batches up to this index need no other proof.
    fn trusted_index(&self, remote: &Remote) -> u64 {
        if self.accepts_uncommitted { u64::MAX } else { remote.commit_index() }
    }

    fn first_position(&self) -> LogPosition {
        LogPosition(self.number * self.meta.segment_data_length)
    }

    fn next_position(&self) -> LogPosition {
        self.first_position().plus(self.meta.segment_data_length)
    }

    fn position(&self) -> LogPosition {
        self.tail.map_or(self.first_position(), |t| t.position)
    }

    /// The offset of `position` in the file.
    fn offset(&self, position: LogPosition) -> u64 {
        BLOCK_LENGTH + position.0 - self.first_position().0
    }

    /// Bytes from the cursor to the end of the segment.
    fn left(&self) -> u64 {
        self.next_position().0 - self.position().0
    }

    fn follows(&self, header: &BatchHeader) -> bool {
        let cluster_id = self.meta.cluster_id;
        match &self.tail {
            Some(tail) => header.follows(tail, cluster_id).is_ok(),
            None => header.cluster_id == cluster_id,
        }
    }

    /// Whether the last batch was fetched, and an intact batch of this journal with the next index does not chain to
    /// it.
    fn contradicts(&self, local: &BatchHeader) -> bool {
        let is_next = self.tail.is_some_and(|tail| tail.index + 1 == local.index);
        is_next && self.tail != self.local.tail && !self.follows(local)
    }

    /// The header at the start of `bytes`, if it verifies and belongs at the cursor.
    fn header_in(&self, bytes: &[u8]) -> Option<BatchHeader> {
        let header = BatchHeader::decode(bytes).ok()?;
        let fits = header.position == self.position() && header.length() <= self.left();
        fits.then_some(header)
    }

    /// Returns the intact batch of this file at the cursor, and whether its padding is zero.
    fn local_batch(&self, window: &mut Window<S::File>) -> Result<Option<(BatchHeader, bool)>, StorageError> {
        let offset = self.offset(self.position());
        let Some(header) = self.header_in(window.get(offset, BATCH_HEADER_LENGTH)?) else {
            return Ok(None);
        };
        let bytes = window.get(offset, header.length() as usize)?;
        let batch = BatchView::verified(bytes, header.position).ok();
        Ok(batch.map(|batch| (header, !batch.has_damaged_padding())))
    }

    /// Returns the source's batch at the cursor, if it is intact and continues the log.
    fn remote_batch(&self, remote: &mut Remote) -> Result<Option<(BatchHeader, Vec<u8>)>, ChunkPosition> {
        let name = FileName::Segment(self.number);
        let offset = self.offset(self.position());
        let header = self.header_in(remote.get(name, offset, BATCH_HEADER_LENGTH)?);
        let Some(header) = header.filter(|header| self.follows(header)) else {
            return Ok(None);
        };
        let bytes = remote.get(name, offset, header.length() as usize)?;
        let batch = BatchView::verified(bytes, header.position).ok();
        Ok(batch.map(|batch| {
            let mut bytes = Vec::new();
            batch.copy_to(&mut bytes);
            (header, bytes)
        }))
    }

    fn cursor(&self) -> Cursor {
        Cursor { tail: self.tail, patches: self.patches.len() }
    }

    fn take_local(&mut self, header: &BatchHeader, is_padded: bool) {
        if !is_padded {
            let content = BATCH_HEADER_LENGTH as u64 + u64::from(header.body_length);
            let zeros = vec![0; (header.length() - content) as usize];
            self.patches.push(self.offset(header.position) + content, zeros);
        }
        self.tail = Some(LogTail::after(header, header.position));
        (self.local, self.proven) = (self.cursor(), self.cursor());
    }

    /// Discards what was fetched after `to`.
    fn fail(&mut self, to: Cursor, why: &'static str) -> Step {
        self.tail = to.tail;
        self.proven = to;
        self.is_source_at_gap = false;
        self.patches.truncate(to.patches);
        Step::SourceFailed(why)
    }

    /// Continues where this file has no batch: at the gap that ends the segment, or at damage. `None`: a batch was
    /// fetched.
    fn step_without_batch(
        &mut self,
        window: &mut Window<S::File>,
        remote: &mut Remote,
    ) -> Result<Option<Step>, RepairError> {
        let may_be_gap = self.tail.is_some() && self.left() <= BATCH_LENGTH_MAX;
        let next = if may_be_gap { self.next()? } else { None };
        match next {
            Some(next) if self.follows(&next) => return self.finish_segment(window).map(Some),
            Some(next) if self.contradicts(&next) => {
                return Ok(Some(self.fail(self.local, OTHER_LOG)));
            }
            _ => {}
        }
        // The next segment is damaged, so only the zeros suggest that this one ends here. It is checked again after
        // that repair.
        let continues = matches!(self.end, LogEnd::Running(end) if end > self.next_position());
        let is_undecided = may_be_gap && next.is_none();
        if is_undecided && continues && self.tail == self.local.tail && self.is_gap_zero(window)? {
            return self.finish_segment(window).map(Some);
        }
        if !self.is_source_at_gap {
            match self.remote_batch(remote) {
                Err(chunk) => return Ok(Some(Step::Fetch(chunk))),
                Ok(None) => self.is_source_at_gap = true,
                Ok(Some((header, _))) if self.would_overwrite(&header, header.length(), window)? => {
                    return Ok(Some(self.fail(self.local, OTHER_LOG)));
                }
                Ok(Some((header, bytes))) => {
                    self.patches.push(self.offset(header.position), bytes);
                    self.tail = Some(LogTail::after(&header, header.position));
                    let is_known = header.term == self.acknowledged.term && header.index <= self.acknowledged.index;
                    if is_known || header.index <= self.trusted_index(remote) {
                        self.proven = self.cursor();
                    }
                    if let Some(continuation) = &mut self.continuation {
                        // This disk once had the batch if the backup has it, because the backup is copied from here. A
                        // peer's commit shows the same only for a sole voter: otherwise peers commit without this disk.
                        let is_own_commit = continuation.is_sole_voter && header.index <= remote.commit_index();
                        let was_here = remote.is_archive() || is_own_commit;
                        if was_here && header.position >= continuation.written_end {
                            continuation.has_lost_writes = true;
                        }
                    }
                    return Ok(None);
                }
            }
        }
        if is_undecided && self.tail == self.proven.tail {
            let name = FileName::Segment(self.number + 1);
            let next = match remote.get(name, BLOCK_LENGTH, BATCH_HEADER_LENGTH) {
                Err(chunk) => return Ok(Some(Step::Fetch(chunk))),
                Ok(bytes) => BatchHeader::decode(bytes).ok(),
            };
            if let Some(next) = next
                && self.proves_gap(&next, self.trusted_index(remote), window)?
            {
                return self.finish_segment(window).map(Some);
            }
        }
        let failed = self.fail(self.proven, NO_COPY);
        if self.has_reached_end() {
            return self.write(window).map(Some);
        }
        Ok(Some(failed))
    }

    /// Whether `next`, the first batch of the source's next segment, shows that this segment ends at the cursor.
    ///
    /// If it is not committed, this log may have shorter batches in its place. Then nothing is zeroed, and recovery has
    /// the last word.
    fn proves_gap(
        &self,
        next: &BatchHeader,
        commit_index: u64,
        window: &mut Window<S::File>,
    ) -> Result<bool, StorageError> {
        if next.position != self.next_position() || !self.follows(next) {
            return Ok(false);
        }
        if next.index <= commit_index {
            return Ok(!self.would_overwrite(next, self.left(), window)?);
        }
        Ok(!matches!(self.end, LogEnd::Running(_)) && self.is_gap_zero(window)?)
    }

    fn next(&mut self) -> Result<Option<BatchHeader>, StorageError> {
        if self.next.is_none() {
            self.next = Some(first_header(&self.journal, &self.meta, self.number + 1)?);
        }
        Ok(self.next.flatten())
    }

    fn is_gap_zero(&self, window: &mut Window<S::File>) -> Result<bool, StorageError> {
        let offset = self.offset(self.position());
        let left = self.left();
        let gap = window.get(offset, left as usize)?.get(..left as usize);
        Ok(gap.is_some_and(all_zero) && !window.is_unreadable(offset, offset + left))
    }

    /// All batches of the segment are known.
    fn finish_segment(&mut self, window: &mut Window<S::File>) -> Result<Step, RepairError> {
        if !self.is_gap_zero(window)? {
            let zeros = vec![0; self.left() as usize];
            self.patches.push(self.offset(self.position()), zeros);
        }
        let journal = &self.journal;
        let meta = &self.meta;
        if self.patches.breaks_seal(journal, meta, self.number, window)? {
            return Ok(self.fail(self.local, "does not match the segment's seal"));
        }
        self.write(window)
    }

    fn write(&self, window: &mut Window<S::File>) -> Result<Step, RepairError> {
        let length = segment_file_length(self.meta.segment_data_length);
        if self.patches.is_empty() && self.length == Some(length) {
            return Ok(Step::Intact);
        }
        let writable = match self.end {
            LogEnd::Running(end) if end < self.next_position() => self.offset(end.block_floor()),
            _ => length,
        };
        let has_lost_writes = self.continuation.is_some_and(|continuation| continuation.has_lost_writes);
        if has_lost_writes || (self.may_be_short() && !self.has_later_segment()?) {
            HardStateFile::update(&self.journal, &self.meta, HardState::with_lost_writes)?;
        } else if self.accepts_uncommitted && self.continuation.is_none() {
            HardStateFile::update(&self.journal, &self.meta, |state| HardState { has_truncated_tail: true, ..state })?;
        }
        // A power loss during this repair leaves bytes that recovery would take for damage: the write may be longer
        // than the journal writer's, and need not replace zeros. So its range is first recorded as torn.
        if let Some(Continuation { begin, .. }) = self.continuation {
            let end = self.position().0;
            let tear = |state: HardState| HardState { torn: [begin.0, state.torn[1].max(end)], ..state };
            HardStateFile::update(&self.journal, &self.meta, tear)?;
        }
        let name = segment_name(self.number);
        match self.length {
            Some(found) if found == length || writable == length => {
                let is_running = matches!(self.end, LogEnd::Running(_));
                self.patches.apply(&self.journal, &name, writable, length, is_running, window)?
            }
            None if writable == length => self.patches.create(&self.journal, &name, length, window)?,
            // The writer would continue in the deleted file. After a power failure, the new one would look like a
            // complete log.
            _ => return Err(RepairError::InUse),
        }
        Ok(Step::Repaired)
    }

    /// Whether the damage may have taken further batches, of which nothing is known.
    fn may_be_short(&self) -> bool {
        self.end.is_open() && self.tail != self.local.tail
    }

    /// Whether the log continues after this segment. If not, it looks complete after the repair, although the damage
    /// may have taken further acknowledged batches.
    fn has_later_segment(&self) -> Result<bool, StorageError> {
        for number in self.journal.list()?.iter().filter_map(|name| segment_number(name)) {
            if number > self.number && first_header(&self.journal, &self.meta, number)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl<S: Storage> Check<S> for SegmentCheck<S> {
    fn step(&mut self, window: &mut Window<S::File>, remote: &mut Remote) -> Result<Step, RepairError> {
        loop {
            // If it is unknown where the log ended, everything that the source has is taken.
            if self.has_reached_end() && !self.may_be_short() && !matches!(self.end, LogEnd::Unknown { .. }) {
                return self.write(window);
            }
            if window.take_has_read() {
                return Ok(Step::Continue);
            }
            match self.local_batch(window)? {
                Some((header, is_padded)) if self.follows(&header) => self.take_local(&header, is_padded),
                Some((header, _)) if self.contradicts(&header) => {
                    return Ok(self.fail(self.local, OTHER_LOG));
                }
                _ => {
                    if let Some(step) = self.step_without_batch(window, remote)? {
                        return Ok(step);
                    }
                }
            }
        }
    }

    fn salvage(&mut self, window: &mut Window<S::File>) -> Result<bool, RepairError> {
        // A source that has disconnected may have left unproven batches.
        self.fail(self.proven, NO_COPY);
        Ok(self.patches.has_batches() && self.write(window)? == Step::Repaired)
    }

    fn has_reached_end(&self) -> bool {
        let proven = self.tail.filter(|_| self.tail == self.proven.tail);
        proven.is_some_and(|tail| self.end.is_reached(tail.index, tail.position))
    }

    fn progress(&self) -> u64 {
        self.proven.tail.map_or(0, |tail| self.offset(tail.position))
    }

    fn missing(&mut self, window: &mut Window<S::File>) -> String {
        let from = match self.tail.or_else(|| self.previous_tail()) {
            Some(tail) => format!("batch {} (record {})", tail.index + 1, tail.next_sequence),
            None => "its first batch".to_owned(),
        };
        let (to, end) = match self.next_intact(window) {
            Some(next) => {
                let index = next.index - 1;
                let sequence = next.first_sequence.saturating_sub(1);
                let to = format!("batch {index} (record {sequence})");
                (to, next.position)
            }
            None => ("its last batch".to_owned(), self.next_position()),
        };
        let begin = self.offset(self.position());
        let end = self.offset(end);
        format!("the log is missing from {from} to {to}, at offsets {begin} to {end}")
    }
}

/// The header of the first batch in segment `number`; `None` if it is missing or damaged.
pub fn first_header<S: Storage>(
    journal: &S,
    meta: &JournalMeta,
    number: u64,
) -> Result<Option<BatchHeader>, StorageError> {
    let Some(file) = if_exists(journal.open_to_read(&segment_name(number)))? else {
        return Ok(None);
    };
    let mut block = AlignedBuffer::new(BLOCK_LENGTH as usize);
    // A bad sector there is the damage of that segment.
    let length = file.read_at(BLOCK_LENGTH, block.get_mut()).unwrap_or(0);
    let position = LogPosition(number * meta.segment_data_length);
    let header = BatchHeader::decode(block.get(length)).ok();
    Ok(header.filter(|header| header.position == position && header.cluster_id == meta.cluster_id))
}
