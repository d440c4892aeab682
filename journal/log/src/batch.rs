//! The batch header: 192 bytes before the records of one batch.
//!
//! It identifies the batch, links it to the previous one, and protects both against damage
//! (docs/reference/journal-format.md, "Batch"). A length is used only after the checksum that covers it was verified.
//! The journal stores the kind of a batch and never interprets it.

pub use crate::primitives::position::BATCH_HEADER_LENGTH;

use crate::primitives::checksum::CHECKSUM_ALGORITHM;
use crate::primitives::header_block::{FORMAT_VERSION, remedy};
use crate::primitives::position::{BATCH_ALIGNMENT, BATCH_LENGTH_MAX, batch_length};
use crate::{Checksum, ClusterId, LogPosition, TimelineId};
use std::mem::offset_of;
use thiserror::Error;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The first 8 bytes of every batch.
pub const BATCH_MAGIC: [u8; 8] = *b"LKSBATCH";

/// No election reaches a higher term. A file or a peer that has one is refused, so that later terms cannot overflow.
pub const TERM_MAX: u64 = u64::MAX / 2;

/// The stored form of [`BatchHeader`].
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHeader {
    magic: [u8; 8],
    version: U16,
    kind: u8,
    checksum_algorithm: u8,
    header_length: U32,
    cluster_id: ClusterId,
    timeline_id: TimelineId,
    term: U64,
    index: U64,
    first_sequence: U64,
    record_count: U32,
    body_length: U32,
    timestamp: U64,
    commit_index: U64,
    digest_index: U64,
    digest: U64,
    digest_reserved: [u8; 8],
    feature_set_version: U64,
    body_checksum: Checksum,
    previous_checksum: Checksum,
    header_checksum: Checksum,
    position: U64,
    reserved: [u8; 8],
}
const _: () = assert!(size_of::<RawHeader>() == BATCH_HEADER_LENGTH);
const _: () = assert!(offset_of!(RawHeader, header_checksum) == HEADER_CHECKSUM);

pub(crate) const HEADER_CHECKSUM: usize = 160;

/// The fields of a batch header, and why each exists. Magic, version and fixed lengths are not repeated here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHeader {
    /// The type of the batch, such as commands or the start of a term. The journal does not
    /// interpret it.
    pub kind: u8,
    /// The cluster that the log belongs to. A batch from another cluster is rejected.
    pub cluster_id: ClusterId,
    /// The timeline of the batch. It changes only at a forced promotion, so that diverged histories
    /// can be distinguished.
    pub timeline_id: TimelineId,
    /// The Raft term of the leader that created the batch. It never decreases, which exposes
    /// batches of an old leader.
    pub term: u64,
    /// The Raft log index: 1 for the first batch, then consecutive. A gap exposes a missing batch.
    pub index: u64,
    /// The sequence of the first record; in an empty batch, of the next record to come. Records do not store their own
    /// sequence, so it is counted from here.
    pub first_sequence: u64,
    /// The number of records. It gives the next batch's `first_sequence` without parsing the
    /// records.
    pub record_count: u32,
    /// Bytes of all records, without padding. The end of the batch follows from it.
    pub body_length: u32,
    /// The time of all records in the batch, in ns since the Unix epoch, UTC; strictly increasing.
    /// It is stored because every node and every replay must use the same time.
    pub timestamp: u64,
    /// The highest index known to be committed when the batch was created. Recovery treats a log
    /// that ends before this index as damaged.
    pub commit_index: u64,
    /// Index of the batch after which `digest` was taken; 0 = no digest. The engine lags the
    /// sequencer, so this is an earlier batch.
    pub digest_index: u64,
    /// The digest of all events up to `digest_index`. A replay compares it with its own, and stops if they differ.
    pub digest: u64,
    /// The version of the matching rules that apply. A state machine with another version rejects
    /// the batch.
    pub feature_set_version: u64,
    /// Checksum of the records. It is separate from `header_checksum`, so that a header can be
    /// verified without them.
    pub body_checksum: Checksum,
    /// `header_checksum` of the previous batch; zero for index 1. It chains the batches, so that
    /// none can be replaced undetected.
    pub previous_checksum: Checksum,
    /// Detects damage to the header. It covers `body_checksum`, and so the records too.
    pub header_checksum: Checksum,
    /// Where the batch begins in the log, which exposes a misdirected write. It cannot be derived:
    /// the gap that a leader leaves at the end of a segment depends on the space it reserved, not
    /// on the final length of the batch.
    pub position: LogPosition,
}

/// The reason why bytes are not a valid batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum BatchError {
    /// The magic is missing.
    #[error("no batch begins here")]
    NotABatch,
    /// The input ends inside the batch.
    #[error("only {available} bytes are left")]
    Short {
        /// Bytes in the input.
        available: u64,
    },
    /// The header does not match its checksum.
    #[error("the header's checksum is wrong")]
    HeaderChecksum,
    /// The records do not match their checksum.
    #[error("the records' checksum is wrong")]
    BodyChecksum,
    /// The format version is not [`FORMAT_VERSION`].
    #[error("format version {version} {}", remedy(*.version))]
    OtherFormat {
        /// The version in the header.
        version: u16,
    },
    /// The checksum matches, but a field is out of range.
    #[error("the header's checksum is right, but a fixed field has an impossible value")]
    Malformed,
    /// The batch is valid but at the wrong position, as after a misdirected write.
    #[error("the batch is valid, but it belongs at log position {found}")]
    Misplaced {
        /// The position in the header.
        found: LogPosition,
    },
}

/// The reason why a valid batch does not continue the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum OrderError {
    /// The batch belongs to another cluster.
    #[error("it belongs to cluster {found}")]
    Cluster {
        /// The cluster id in the header.
        found: ClusterId,
    },
    /// The index is not the previous one plus 1.
    #[error("its index is {found}, expected {expected}")]
    Index {
        /// The next index of the log.
        expected: u64,
        /// The index in the header.
        found: u64,
    },
    /// `previous_checksum` is not the header checksum of the log's last batch.
    #[error("it does not continue the chain of checksums")]
    Chain,
    /// The sequence numbers do not continue.
    #[error("its first sequence is {found}, expected {expected}")]
    Sequence {
        /// The next sequence number of the log.
        expected: u64,
        /// `first_sequence` in the header.
        found: u64,
    },
    /// The term decreases.
    #[error("its term {found} is lower than {last}")]
    Term {
        /// The term of the log's last batch.
        last: u64,
        /// The term in the header.
        found: u64,
    },
    /// The timestamp does not increase.
    #[error("its timestamp {found} is not above {last}")]
    Timestamp {
        /// The timestamp of the log's last batch, in ns.
        last: u64,
        /// The timestamp in the header, in ns.
        found: u64,
    },
}

impl BatchHeader {
    /// Bytes that the batch occupies in the log: header, records and padding.
    pub fn length(&self) -> u64 {
        batch_length(u64::from(self.body_length))
    }

    /// Encodes the header. `header_checksum` is calculated; the value of the field is ignored.
    pub fn encode(&self) -> [u8; BATCH_HEADER_LENGTH] {
        let mut raw = RawHeader {
            magic: BATCH_MAGIC,
            version: FORMAT_VERSION.into(),
            kind: self.kind,
            checksum_algorithm: CHECKSUM_ALGORITHM,
            header_length: (BATCH_HEADER_LENGTH as u32).into(),
            cluster_id: self.cluster_id,
            timeline_id: self.timeline_id,
            term: self.term.into(),
            index: self.index.into(),
            first_sequence: self.first_sequence.into(),
            record_count: self.record_count.into(),
            body_length: self.body_length.into(),
            timestamp: self.timestamp.into(),
            commit_index: self.commit_index.into(),
            digest_index: self.digest_index.into(),
            digest: self.digest.into(),
            digest_reserved: [0; 8],
            feature_set_version: self.feature_set_version.into(),
            body_checksum: self.body_checksum,
            previous_checksum: self.previous_checksum,
            header_checksum: Checksum::ZERO,
            position: self.position.0.into(),
            reserved: [0; 8],
        };
        raw.header_checksum = Checksum::of(raw.as_bytes());
        zerocopy::transmute!(raw)
    }

    /// Decodes the header at the start of `bytes`, and verifies its checksum and fixed fields, but not the records.
    #[inline(always)]
    pub fn decode(bytes: &[u8]) -> Result<Self, BatchError> {
        let Ok((raw, _)) = RawHeader::ref_from_prefix(bytes) else {
            let available = bytes.len() as u64;
            return Err(BatchError::Short { available });
        };
        if raw.magic != BATCH_MAGIC {
            return Err(BatchError::NotABatch);
        }
        let mut copy = *raw;
        copy.header_checksum = Checksum::ZERO;
        let header = Self::from_raw(raw);
        let computed = Checksum::of(copy.as_bytes());
        if !header.header_checksum.has_crc_of(&computed) {
            return Err(BatchError::HeaderChecksum);
        }
        let version = raw.version.get();
        if version != FORMAT_VERSION {
            return Err(BatchError::OtherFormat { version });
        }
        if header.header_checksum != computed {
            return Err(BatchError::HeaderChecksum);
        }
        header.check_fixed_fields(raw)
    }

    /// Decodes the header of a batch that this process has published or verified before, without checks.
    #[inline(always)]
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        let Ok((raw, _)) = RawHeader::ref_from_prefix(bytes) else {
            panic!("a verified batch is shorter than its header");
        };
        Self::from_raw(raw)
    }

    #[inline(always)]
    fn from_raw(raw: &RawHeader) -> Self {
        Self {
            kind: raw.kind,
            cluster_id: raw.cluster_id,
            timeline_id: raw.timeline_id,
            term: raw.term.get(),
            index: raw.index.get(),
            first_sequence: raw.first_sequence.get(),
            record_count: raw.record_count.get(),
            body_length: raw.body_length.get(),
            timestamp: raw.timestamp.get(),
            commit_index: raw.commit_index.get(),
            digest_index: raw.digest_index.get(),
            digest: raw.digest.get(),
            feature_set_version: raw.feature_set_version.get(),
            body_checksum: raw.body_checksum,
            previous_checksum: raw.previous_checksum,
            header_checksum: raw.header_checksum,
            position: LogPosition(raw.position.get()),
        }
    }

    #[inline(always)]
    fn check_fixed_fields(self, raw: &RawHeader) -> Result<Self, BatchError> {
        let fixed = raw.checksum_algorithm == CHECKSUM_ALGORITHM
            && raw.header_length.get() as usize == BATCH_HEADER_LENGTH
            && raw.digest_reserved == [0; 8]
            && raw.reserved == [0; 8];
        let bounded = self.length() <= BATCH_LENGTH_MAX
            && self.term <= TERM_MAX
            && self.index > 0
            && self.index < u64::MAX
            && self.commit_index < self.index
            && self.digest_index < self.index
            && self.position.0.is_multiple_of(BATCH_ALIGNMENT)
            && self.position.0 <= u64::MAX / 2
            && self.first_sequence.checked_add(u64::from(self.record_count)).is_some();
        if fixed && bounded { Ok(self) } else { Err(BatchError::Malformed) }
    }

    /// Returns the header if the batch belongs at `position`. A misdirected write leaves valid
    /// batches at wrong positions.
    #[inline(always)]
    pub(crate) fn at(self, position: LogPosition) -> Result<Self, BatchError> {
        if self.position == position {
            Ok(self)
        } else {
            let found = self.position;
            Err(BatchError::Misplaced { found })
        }
    }

    /// Checks the length and the checksum of the records.
    #[inline(always)]
    pub fn verify_body(&self, body: &[u8]) -> Result<(), BatchError> {
        let same_length = body.len() == self.body_length as usize;
        if same_length && Checksum::of(body) == self.body_checksum { Ok(()) } else { Err(BatchError::BodyChecksum) }
    }

    /// Sequence of the first record of the next batch.
    pub fn next_sequence(&self) -> u64 {
        self.first_sequence + u64::from(self.record_count)
    }

    /// Whether this batch has a valid position after `tail`: directly after it or at the start of the next segment, and
    /// all in one segment.
    pub fn is_positioned_after(&self, tail: &LogTail, segment_data_length: u64) -> bool {
        let position = self.position;
        let end = tail.position;
        let has_gap =
            end.offset_in_segment(segment_data_length) != 0 && position == end.next_segment(segment_data_length);
        let left = segment_data_length - position.offset_in_segment(segment_data_length);
        (position == end || has_gap) && self.length() <= left
    }

    /// Checks that this batch continues the log of `cluster_id` directly after `tail`.
    #[inline(always)]
    pub fn follows(&self, tail: &LogTail, cluster_id: ClusterId) -> Result<(), OrderError> {
        if self.cluster_id != cluster_id {
            return Err(OrderError::Cluster { found: self.cluster_id });
        }
        if self.index != tail.index + 1 {
            return Err(OrderError::Index { expected: tail.index + 1, found: self.index });
        }
        if self.previous_checksum != tail.header_checksum {
            return Err(OrderError::Chain);
        }
        if self.first_sequence != tail.next_sequence {
            let expected = tail.next_sequence;
            let found = self.first_sequence;
            return Err(OrderError::Sequence { expected, found });
        }
        if self.term < tail.term {
            return Err(OrderError::Term { last: tail.term, found: self.term });
        }
        if self.timestamp <= tail.timestamp {
            return Err(OrderError::Timestamp { last: tail.timestamp, found: self.timestamp });
        }
        Ok(())
    }
}

/// The end of a log. The next batch must continue these values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogTail {
    /// End of the last batch. The next one begins here, or at the next segment's first position.
    pub position: LogPosition,
    /// Index of the last batch; 0 in an empty log.
    pub index: u64,
    /// Term of the last batch; 0 in an empty log.
    pub term: u64,
    /// Sequence number of the next record.
    pub next_sequence: u64,
    /// Timestamp of the last batch, in ns since the Unix epoch; 0 in an empty log.
    pub timestamp: u64,
    /// `header_checksum` of the last batch; zero in an empty log.
    pub header_checksum: Checksum,
}

impl LogTail {
    /// The tail of an empty log. Sequences begin at 1.
    pub const EMPTY: Self = Self {
        position: LogPosition(0),
        index: 0,
        term: 0,
        next_sequence: 1,
        timestamp: 0,
        header_checksum: Checksum::ZERO,
    };

    /// The tail after a batch that begins at `position`.
    pub fn after(header: &BatchHeader, position: LogPosition) -> Self {
        Self {
            position: position.plus(header.length()),
            index: header.index,
            term: header.term,
            next_sequence: header.next_sequence(),
            timestamp: header.timestamp,
            header_checksum: header.header_checksum,
        }
    }
}

/// A batch that is read in place: a decoded header, and a reference to the bytes.
#[derive(Clone, Copy, Debug)]
pub struct BatchView<'a> {
    /// The decoded header.
    pub header: BatchHeader,
    /// Where the batch begins in the log.
    pub position: LogPosition,
    bytes: &'a [u8],
    following: &'a [u8],
}

impl<'a> BatchView<'a> {
    /// Reads the batch at the start of `bytes`, and verifies both checksums and that it belongs at `position`.
    #[inline(always)]
    pub fn verified(bytes: &'a [u8], position: LogPosition) -> Result<Self, BatchError> {
        let header = BatchHeader::decode(bytes)?.at(position)?;
        let available = bytes.len() as u64;
        if header.length() > available {
            return Err(BatchError::Short { available });
        }
        let view = Self::in_segment(header, bytes, position);
        header.verify_body(view.body())?;
        Ok(view)
    }

    /// Reads a batch whose records this process has verified before. Only the header is verified again.
    pub fn verified_before(bytes: &'a [u8], position: LogPosition) -> Result<Self, BatchError> {
        let header = BatchHeader::decode(bytes)?.at(position)?;
        let available = bytes.len() as u64;
        if header.length() > available {
            return Err(BatchError::Short { available });
        }
        Ok(Self::in_segment(header, bytes, position))
    }

    /// Returns a view of the complete batch at the start of `bytes`, whose decoded header is
    /// `header`. More bytes may follow.
    pub(crate) fn in_segment(header: BatchHeader, bytes: &'a [u8], position: LogPosition) -> Self {
        let (bytes, following) = bytes.split_at(header.length() as usize);
        Self { header, position, bytes, following }
    }

    /// Returns a view of `bytes`, which must be exactly one valid batch. Nothing is verified.
    #[inline]
    pub(crate) fn trusted(bytes: &'a [u8], position: LogPosition) -> Self {
        Self { header: BatchHeader::parse(bytes), position, bytes, following: &[] }
    }

    /// The bytes where the next batch's records begin, if a batch follows in this segment. They are not verified: use
    /// them only for prefetching.
    #[inline(always)]
    pub fn prefetch_bytes(&self) -> &'a [u8] {
        self.following.get(BATCH_HEADER_LENGTH..).unwrap_or(&[])
    }

    /// The records, without gaps. They are 8-aligned if the log is.
    #[inline]
    pub fn body(&self) -> &'a [u8] {
        let end = BATCH_HEADER_LENGTH + self.header.body_length as usize;
        &self.bytes[BATCH_HEADER_LENGTH..end]
    }

    /// Header and records: everything that the checksums cover.
    #[inline]
    pub fn content(&self) -> &'a [u8] {
        &self.bytes[..BATCH_HEADER_LENGTH + self.header.body_length as usize]
    }

    /// Whether the padding is not zero. The batch is valid nevertheless, and a copy of it has zeros instead.
    #[inline]
    pub fn has_damaged_padding(&self) -> bool {
        !crate::primitives::bytes::all_zero(&self.bytes[self.content().len()..])
    }

    /// Appends the batch to `out`, with zeros as its padding.
    pub fn copy_to(&self, out: &mut Vec<u8>) {
        let end = out.len() + self.bytes.len();
        out.extend_from_slice(self.content());
        out.resize(end, 0);
    }

    /// Header, records and padding, as they are sent to other nodes.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The position after the batch and its padding.
    pub fn end(&self) -> LogPosition {
        self.position.plus(self.bytes.len() as u64)
    }
}
