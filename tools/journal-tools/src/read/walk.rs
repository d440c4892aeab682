//! Walks over the segments of a journal, damaged or not, and reports everything in order.
//!
//! It trusts only checksums. After damage it continues at the next valid batch, so that one bad byte does not hide the
//! rest. It does not decide whether the damage is an incomplete last write.

use super::journal_dir::OpenedJournal;
use super::read_ahead::{ReadAhead, VerifiedOffsets};
use crate::print::output::{Failure, storage_failure};
use lockstep_journal::batch::{BATCH_MAGIC, OrderError};
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::reader::EndReason;
use lockstep_journal::segment::{SegmentHeader, map_segment, segment_file_length};
use lockstep_journal::storage::{Storage, StorageBytes, StorageError, UNREADABLE_BLOCK};
use lockstep_journal::{
    BATCH_ALIGNMENT, BATCH_HEADER_LENGTH, BLOCK_LENGTH, BatchError, BatchHeader, BatchView, HeaderBlockError,
    LogPosition, LogTail, all_zero,
};

/// The location of a batch on disk.
#[derive(Clone, Copy, Debug)]
pub struct Location {
    pub segment: u64,
    /// Offset in the segment's file, in bytes.
    pub offset: u64,
    /// True if the log has a break before it, so that recovery would not reach it.
    pub after_break: bool,
}

impl Location {
    /// Placeholder for a batch that is only in the log buffer.
    pub const IN_LOG_BUFFER: Self = Self { segment: 0, offset: 0, after_break: false };
}

/// A part of the log without valid batches in order.
#[derive(Clone, Copy, Debug)]
pub struct Break {
    /// Where this part begins.
    pub segment: u64,
    pub offset: u64,
    /// The end of the log before it, which a batch here should have continued.
    pub tail: LogTail,
    pub reason: EndReason,
    /// Number of complete batches in it that belong to an older log.
    pub stale_batches: u64,
    /// The first batch after it, where the walk continued. `None`: no complete batch follows.
    pub resumed: Option<BatchHeader>,
}

/// A segment's file and its header.
#[derive(Clone, Copy, Debug)]
pub struct SegmentFile {
    pub number: u64,
    /// Length of the file, including its header block.
    pub length: u64,
    pub expected_length: u64,
    pub header: Result<SegmentHeader, HeaderBlockError>,
}

/// Receives what the walk finds, in the order of the log. By default the methods do nothing.
pub trait Visitor {
    fn segment(&mut self, _: &SegmentFile) -> Result<(), Failure> {
        Ok(())
    }
    /// The segment has ended. `used` is the end of its last batch, as an offset in the file.
    fn segment_end(&mut self, _number: u64, _used: u64) -> Result<(), Failure> {
        Ok(())
    }
    /// Segments `from..to` are missing, although there are later ones.
    fn missing(&mut self, _from: u64, _to: u64) -> Result<(), Failure> {
        Ok(())
    }
    fn batch(&mut self, batch: &BatchView<'_>, location: &Location) -> Result<(), Failure>;
    /// Reports non-zero bytes outside the log: in a batch's padding, or in the gap before the next
    /// segment.
    fn not_zero(&mut self, _place: &Location, _tail: &LogTail, _padding: bool) -> Result<(), Failure> {
        Ok(())
    }
    /// Reports a block that the disk cannot read, by its offset in the segment's file.
    fn unreadable(&mut self, _segment: u64, _offset: u64) {}
    fn broken(&mut self, _: &Break) -> Result<(), Failure> {
        Ok(())
    }
    /// Called before each batch. `false` ends the walk.
    fn wants_more(&self) -> bool {
        true
    }
}

/// Where the walk ended.
#[derive(Clone, Copy, Debug)]
pub struct WalkEnd {
    /// The end of the last batch that it read.
    pub tail: LogTail,
    /// Where the log on disk ends for recovery: at the first break, or at the end.
    pub intact_tail: LogTail,
}

/// Walks from the first segment, or from `first_segment`, ignoring what is before it.
///
/// Nothing from `until` on is read. This is the limit of what a running node has made durable.
pub fn walk(
    opened: &OpenedJournal,
    first_segment: Option<u64>,
    until: Option<LogPosition>,
    visitor: &mut impl Visitor,
) -> Result<WalkEnd, Failure> {
    let mut walk = Walk {
        storage: &opened.storage,
        last: opened.segments.last().copied().unwrap_or(0),
        meta: &opened.meta,
        until: until.unwrap_or(LogPosition(u64::MAX)),
        tail: LogTail::EMPTY,
        open: None,
        first_break: None,
        adopt: first_segment.is_some(),
        ahead: ReadAhead::start(opened, first_segment.unwrap_or(0)),
        verified: VerifiedOffsets::new(),
    };
    let mut expected = first_segment.unwrap_or(0);
    let first = expected;
    for number in opened.segments.iter().copied().filter(|n| *n >= first) {
        if !visitor.wants_more() {
            break;
        }
        if number > expected {
            visitor.missing(expected, number)?;
            walk.jump(expected);
        }
        walk.segment(number, visitor)?;
        expected = number + 1;
    }
    walk.close(None, visitor)?;
    Ok(WalkEnd { tail: walk.tail, intact_tail: walk.first_break.unwrap_or(walk.tail) })
}

struct Walk<'a, S> {
    storage: &'a S,
    /// The highest existing segment.
    last: u64,
    meta: &'a JournalMeta,
    until: LogPosition,
    tail: LogTail,
    /// The current break, if no complete batch has followed yet.
    open: Option<Break>,
    /// The end of the log before the first break.
    first_break: Option<LogTail>,
    /// True if the next complete batch is accepted regardless of its predecessor.
    adopt: bool,
    /// Verifies later segments in advance. The next field is its result for the current segment.
    ahead: Option<ReadAhead>,
    verified: VerifiedOffsets,
}

/// What is at an offset.
enum Found<'a> {
    Batch(BatchView<'a>),
    /// Only zeros up to the end of the segment.
    Zeros,
    /// A batch that extends beyond what a running node has made durable.
    Unfinished,
    Other(EndReason),
}

impl<S: Storage> Walk<'_, S> {
    fn segment(&mut self, number: u64, visitor: &mut impl Visitor) -> Result<(), Failure> {
        let first = LogPosition(number.saturating_mul(self.meta.segment_data_length));
        if first >= self.until {
            return Ok(());
        }
        self.verified = self.ahead.as_ref().map_or_else(VerifiedOffsets::new, |ahead| ahead.take(number));
        let mapped = self.map(number)?;
        let bytes = mapped.as_deref().unwrap_or_default();
        visitor.segment(&SegmentFile {
            number,
            length: bytes.len() as u64,
            expected_length: segment_file_length(self.meta.segment_data_length),
            header: SegmentHeader::decode(bytes),
        })?;
        let end = bytes.len().min(BLOCK_LENGTH as usize + self.meta.segment_data_length as usize);
        let data = bytes.get(BLOCK_LENGTH as usize..end).unwrap_or_default();
        let used = self.data(number, first, data, visitor)?;
        if mapped.as_ref().is_some_and(StorageBytes::has_failed) {
            let blocks = (0..).step_by(UNREADABLE_BLOCK.len()).zip(bytes.chunks(UNREADABLE_BLOCK.len()));
            for (offset, _) in blocks.filter(|(_, block)| *block == UNREADABLE_BLOCK) {
                visitor.unreadable(number, offset);
            }
        }
        visitor.segment_end(number, BLOCK_LENGTH + used as u64)
    }

    fn map(&self, number: u64) -> Result<Option<StorageBytes>, Failure> {
        match map_segment(self.storage, number, self.last) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(StorageError::NotFound { .. }) => Ok(None),
            Err(error) => Err(storage_failure(&error)),
        }
    }

    /// Returns the end of the last batch.
    fn data(
        &mut self,
        number: u64,
        first: LogPosition,
        data: &[u8],
        visitor: &mut impl Visitor,
    ) -> Result<usize, Failure> {
        let mut at = 0;
        let mut used = 0;
        while at < data.len() && first.plus(at as u64) < self.until && visitor.wants_more() {
            let position = first.plus(at as u64);
            let rest = &data[at..];
            let location =
                Location { segment: number, offset: BLOCK_LENGTH + at as u64, after_break: self.first_break.is_some() };
            match self.probe(rest, position, at) {
                Found::Batch(batch) => {
                    self.take(&batch, location, visitor)?;
                    at += batch.bytes().len();
                    used = at;
                }
                Found::Zeros | Found::Unfinished => break,
                Found::Other(_) if at != 0 && self.open.is_none() && self.continues_at(number + 1)? => {
                    visitor.not_zero(&location, &self.tail, false)?;
                    break;
                }
                Found::Other(reason) => {
                    self.break_at(location, reason);
                    at += self.skip(rest, position, reason);
                }
            }
        }
        Ok(used)
    }

    fn take(&mut self, batch: &BatchView<'_>, location: Location, visitor: &mut impl Visitor) -> Result<(), Failure> {
        self.adopt = false;
        self.close(Some(batch.header), visitor)?;
        if batch.has_damaged_padding() {
            visitor.not_zero(&location, &self.tail, true)?;
        }
        visitor.batch(batch, &location)?;
        self.tail = LogTail::after(&batch.header, batch.position);
        Ok(())
    }

    /// Reads the batch at the beginning of `rest`, which is `at` bytes into the segment's data, if it is the next one.
    /// Both checksums are verified, here or in advance.
    fn probe<'b>(&self, rest: &'b [u8], position: LogPosition, at: usize) -> Found<'b> {
        let header_end = position.plus(BATCH_HEADER_LENGTH as u64);
        let end = BatchHeader::decode(rest).map_or(header_end, |h| position.plus(h.length()));
        if end > self.until {
            return Found::Unfinished;
        }
        if !rest.starts_with(&BATCH_MAGIC) {
            return if all_zero(rest) {
                Found::Zeros
            } else if all_zero(&rest[..rest.len().min(BATCH_HEADER_LENGTH)]) {
                Found::Other(EndReason::Zeros)
            } else {
                Found::Other(EndReason::Invalid(BatchError::NotABatch))
            };
        }
        let unit = (at / BATCH_ALIGNMENT as usize) as u32;
        let view = if self.verified.binary_search(&unit).is_ok() {
            BatchView::verified_before(rest, position)
        } else {
            BatchView::verified(rest, position)
        };
        let batch = match view {
            Ok(batch) => batch,
            Err(error) => return Found::Other(EndReason::Invalid(error)),
        };
        match batch.header.follows(&self.tail, self.meta.cluster_id) {
            Ok(()) => Found::Batch(batch),
            Err(order) if self.may_adopt(&batch.header, &order) => Found::Batch(batch),
            Err(order) => Found::Other(EndReason::DoesNotFollow(order)),
        }
    }

    /// After a break, the next batch of this log is accepted, whatever is missing before it.
    fn may_adopt(&self, header: &BatchHeader, order: &OrderError) -> bool {
        let ours = !matches!(order, OrderError::Cluster { .. });
        let later = header.index > self.tail.index && header.term >= self.tail.term;
        ours && later && (self.adopt || self.open.is_some())
    }

    /// Returns whether segment `number` begins with the next batch.
    fn continues_at(&self, number: u64) -> Result<bool, Failure> {
        let first = LogPosition(number * self.meta.segment_data_length);
        let bytes = self.map(number)?;
        let data = bytes.as_deref().and_then(|bytes| bytes.get(BLOCK_LENGTH as usize..));
        Ok(data.is_some_and(|data| {
            BatchView::verified(data, first)
                .is_ok_and(|view| view.header.follows(&self.tail, self.meta.cluster_id).is_ok())
        }))
    }

    fn break_at(&mut self, location: Location, reason: EndReason) {
        if self.open.is_none() {
            self.first_break.get_or_insert(self.tail);
            self.open = Some(Break {
                segment: location.segment,
                offset: location.offset,
                tail: self.tail,
                reason,
                stale_batches: 0,
                resumed: None,
            });
        }
    }

    /// Handles a missing segment: the walk continues at the next complete batch.
    fn jump(&mut self, segment: u64) {
        let location = Location { segment, offset: 0, after_break: true };
        self.break_at(location, EndReason::NoSegment);
    }

    fn close(&mut self, resumed: Option<BatchHeader>, visitor: &mut impl Visitor) -> Result<(), Failure> {
        match self.open.take() {
            Some(open) => visitor.broken(&Break { resumed, ..open }),
            None => Ok(()),
        }
    }

    /// Number of bytes to skip where no batch can be accepted: up to the end of a complete batch, otherwise to the next
    /// complete batch of this log, otherwise everything.
    fn skip(&mut self, rest: &[u8], position: LogPosition, reason: EndReason) -> usize {
        let step = BATCH_ALIGNMENT as usize;
        // With the break recorded, this batch may now be acceptable.
        if let EndReason::DoesNotFollow(order) = reason
            && let Ok(header) = BatchHeader::decode(rest)
        {
            if self.may_adopt(&header, &order) {
                return 0;
            }
            if let Some(open) = &mut self.open {
                open.stale_batches += 1;
            }
            return header.length() as usize;
        }
        let mut candidates = (step..rest.len()).step_by(step);
        let verified = |at: &usize| {
            rest[*at..].starts_with(&BATCH_MAGIC)
                && BatchView::verified(&rest[*at..], position.plus(*at as u64)).is_ok()
        };
        candidates.find(verified).unwrap_or(rest.len())
    }
}
