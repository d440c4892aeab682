//! Segment files: a header block, then a part of the log of fixed length (docs/reference/journal-format.md).

mod open_end;
mod prepare;
mod source;

pub use prepare::{SegmentPreparer, SegmentSupply, prepare_now};
pub use source::SegmentSource;

use crate::meta::JournalMeta;
use crate::primitives::header_block::{self, HeaderBlockError, Prefix};
use crate::primitives::position::BLOCK_LENGTH;
use crate::storage::{Storage, StorageBytes, StorageError};
use crate::{BatchHeader, BatchView, Checksum, ClusterId, JournalId, LogPosition, TimelineId};
use std::mem::offset_of;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Segments kept prepared beyond the one being written.
pub const SEGMENTS_AHEAD: u64 = 1;

const MAGIC: [u8; 8] = *b"LKSSEGMT";
const SUFFIX: &str = ".segment";
/// Suffix of a segment that is still being filled with zeros.
const PREPARING_SUFFIX: &str = ".segment.preparing";

/// Name of segment `number`.
pub fn segment_name(number: u64) -> String {
    format!("{number:016}{SUFFIX}")
}

fn preparing_name(number: u64) -> String {
    format!("{number:016}{PREPARING_SUFFIX}")
}

/// Whether `name` is that of an unfinished segment.
pub fn is_preparing_name(name: &str) -> bool {
    name.ends_with(PREPARING_SUFFIX)
}

/// The number in a segment's name; `None` for any other name.
pub fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    if digits.len() < 16 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

/// Maps the file of segment `number`. `last` is the highest existing number.
pub fn map_segment<S: Storage>(storage: &S, number: u64, last: u64) -> Result<StorageBytes, StorageError> {
    let mut bytes = storage.map(&segment_name(number))?;
    if is_full(number, last) {
        bytes.prefer_huge_pages();
    } else {
        bytes.evict_on_drop();
    }
    Ok(bytes)
}

/// Whether the segment is complete and no longer written. This is certain if enough later segments
/// exist, because only [`SEGMENTS_AHEAD`] are preallocated.
pub(crate) fn is_full(number: u64, last: u64) -> bool {
    number.saturating_add(SEGMENTS_AHEAD) < last
}

/// Length of a complete segment file.
pub fn segment_file_length(data_length: u64) -> u64 {
    BLOCK_LENGTH + data_length
}

/// Whether the file `copy` is `intact` with damage: where they differ, `intact` has a header block, batches or a gap
/// that verify, and `copy` has no batch that verifies. The segment of a diverged log has one.
pub(crate) fn is_damaged_copy(copy: &[u8], intact: &[u8]) -> bool {
    let Ok(header) = SegmentHeader::decode(intact) else {
        return false;
    };
    if SegmentHeader::decode(copy).is_ok_and(|other| other != header) {
        return false;
    }
    let mut offset = BLOCK_LENGTH as usize;
    let mut position = header.first_position();
    loop {
        let [other, own] = [copy, intact].map(|file| {
            let batch = BatchView::verified(file.get(offset..).unwrap_or(&[]), position);
            batch.ok().map(|batch| batch.header)
        });
        match own {
            _ if other.is_some() && other != own => return false,
            Some(own) => {
                offset += own.length() as usize;
                position = position.plus(own.length());
            }
            None => {
                return position != header.first_position() && crate::primitives::bytes::all_zero(&intact[offset..]);
            }
        }
    }
}

/// The fields of a segment's header block, and why each exists. All of them are known before the segment has a batch,
/// because segments are prepared ahead of need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentHeader {
    /// The cluster whose log it holds. An archive or a restored directory with files of another
    /// cluster is rejected.
    pub cluster_id: ClusterId,
    /// This node's copy of the log. It is the only field in which the segments of two replicas
    /// differ.
    pub journal_id: JournalId,
    /// The timeline of the log's first batch. It allows `journal.meta` to be rebuilt.
    pub timeline_id: TimelineId,
    /// The segment number, which exposes a file that was renamed or copied over another one.
    pub number: u64,
    /// Bytes of log in each segment. Log positions can be translated without `journal.meta`.
    pub data_length: u64,
}

/// The stored form of [`SegmentHeader`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHeader {
    prefix: Prefix,
    timeline_id: TimelineId,
    number: U64,
    first_position: U64,
    data_length: U64,
    _reserved: [u8; 24],
    checksum: Checksum,
}
const _: () = assert!(size_of::<RawHeader>() == 128);
const _: () = assert!(offset_of!(RawHeader, checksum) == header_block::CHECKSUM);

impl SegmentHeader {
    /// Returns the header that segment `number` of a journal gets when it is prepared.
    pub fn new(meta: &JournalMeta, number: u64) -> Self {
        Self {
            cluster_id: meta.cluster_id,
            journal_id: meta.journal_id,
            timeline_id: meta.timeline_id,
            number,
            data_length: meta.segment_data_length,
        }
    }

    /// The identity of the journal that prepared the segment, without the time of formatting. `None` if the segment's
    /// length is invalid.
    pub fn journal_meta(&self) -> Option<JournalMeta> {
        let Self { cluster_id, journal_id, timeline_id, data_length, .. } = *self;
        let meta = JournalMeta { cluster_id, journal_id, timeline_id, segment_data_length: data_length, created: 0 };
        JournalMeta::decode(&meta.encode()).ok()
    }

    /// Log position of its first data byte.
    pub fn first_position(&self) -> LogPosition {
        LogPosition(self.number * self.data_length)
    }

    /// Whether only this header block was misdirected to `file`, which should have `expected`. False if the whole file
    /// may be a copy of another segment, which would hide the loss of its batches.
    pub(crate) fn is_misdirected(&self, expected: &Self, file: &[u8]) -> bool {
        let is_own = match BatchHeader::decode(&file[BLOCK_LENGTH as usize..]) {
            Ok(first) => first.position == expected.first_position(),
            // A copy of an earlier segment would have batches; one of a later segment need not.
            Err(_) => self.number < expected.number,
        };
        is_own && Self { number: expected.number, ..*self } == *expected
    }

    /// Encodes the header block with its checksum.
    pub fn encode(&self) -> [u8; BLOCK_LENGTH as usize] {
        header_block::encode(&RawHeader {
            prefix: Prefix::new(MAGIC, self.cluster_id, self.journal_id),
            timeline_id: self.timeline_id,
            number: self.number.into(),
            first_position: self.first_position().0.into(),
            data_length: self.data_length.into(),
            _reserved: [0; 24],
            checksum: Checksum::ZERO,
        })
    }

    /// Decodes and verifies the header block at the start of `bytes`. Less than a block is
    /// [`HeaderBlockError::Empty`].
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderBlockError> {
        let block = bytes.get(..BLOCK_LENGTH as usize).ok_or(HeaderBlockError::Empty)?;
        let raw: &RawHeader = header_block::decode(block, MAGIC)?;
        let header = Self {
            cluster_id: raw.prefix.cluster_id,
            journal_id: raw.prefix.journal_id,
            timeline_id: raw.timeline_id,
            number: raw.number.get(),
            data_length: raw.data_length.get(),
        };
        let first_position = header.number.checked_mul(header.data_length);
        if first_position == Some(raw.first_position.get()) { Ok(header) } else { Err(HeaderBlockError::Malformed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_carry_numbers_and_sort() {
        assert_eq!(segment_name(7), "0000000000000007.segment");
        assert_eq!(segment_number("0000000000000007.segment"), Some(7));
        for name in ["7.segment", "000000000000000x.segment", "0000000000000007.segment.preparing"] {
            assert_eq!(segment_number(name), None);
        }
        assert!(is_preparing_name(&preparing_name(7)));
    }

    #[test]
    fn a_header_reads_back_and_every_damaged_byte_is_found() {
        let header = SegmentHeader {
            cluster_id: ClusterId([1; 16]),
            journal_id: JournalId([2; 16]),
            timeline_id: TimelineId([3; 16]),
            number: 5,
            data_length: 8192,
        };
        let bytes = header.encode();
        assert_eq!(SegmentHeader::decode(&bytes), Ok(header));
        assert_eq!(header.first_position(), LogPosition(5 * 8192));
        for at in 0..bytes.len() {
            let mut bad = bytes;
            bad[at] ^= 0x80;
            assert!(SegmentHeader::decode(&bad).is_err(), "byte {at}");
        }
        assert_eq!(SegmentHeader::decode(&bytes[..4095]), Err(HeaderBlockError::Empty));
    }
}
