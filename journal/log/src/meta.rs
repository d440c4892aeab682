//! `journal.meta`: the identity and fixed settings of a journal, written once.

use crate::primitives::header_block::{self, HeaderBlockError, Prefix};
use crate::primitives::position::{BLOCK_LENGTH, SEGMENT_DATA_LENGTH_DEFAULT};
use crate::primitives::position::{SEGMENT_DATA_LENGTH_MAX, SEGMENT_DATA_LENGTH_MIN};
use crate::{Checksum, ClusterId, JournalId, TimelineId};
use std::io;
use std::mem::offset_of;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const MAGIC: [u8; 8] = *b"LKSJMETA";

/// The values that are chosen when a journal is formatted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FormatOptions {
    /// The cluster that the journal belongs to.
    pub cluster_id: ClusterId,
    /// Id of this node's copy of the log.
    pub journal_id: JournalId,
    /// Timeline id of the log's first batch.
    pub timeline_id: TimelineId,
    /// Bytes of log per segment: a multiple of 4,096, from 8 KiB to 1 GiB.
    pub segment_data_length: u64,
    /// Time of formatting, in ns since the Unix epoch. Informational.
    pub created: u64,
}

impl FormatOptions {
    /// Options of the first journal of a new cluster, with random ids.
    pub fn new_cluster(created: u64) -> io::Result<Self> {
        Ok(Self {
            cluster_id: ClusterId(crate::primitives::ids::random_id()?),
            journal_id: JournalId(crate::primitives::ids::random_id()?),
            timeline_id: TimelineId(crate::primitives::ids::random_id()?),
            segment_data_length: SEGMENT_DATA_LENGTH_DEFAULT,
            created,
        })
    }
}

/// The content of `journal.meta`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalMeta {
    /// The cluster that the journal belongs to.
    pub cluster_id: ClusterId,
    /// Id of this node's copy of the log.
    pub journal_id: JournalId,
    /// Timeline id of the log's first batch.
    pub timeline_id: TimelineId,
    /// Bytes of log per segment.
    pub segment_data_length: u64,
    /// Time of formatting, in ns since the Unix epoch. Informational.
    pub created: u64,
}

/// The stored form of [`JournalMeta`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawMeta {
    prefix: Prefix,
    timeline_id: TimelineId,
    segment_data_length: U64,
    created: U64,
    _reserved: [u8; 32],
    checksum: Checksum,
}
const _: () = assert!(size_of::<RawMeta>() == 128);
const _: () = assert!(offset_of!(RawMeta, checksum) == header_block::CHECKSUM);

impl JournalMeta {
    pub(crate) fn new(options: &FormatOptions) -> Self {
        Self {
            cluster_id: options.cluster_id,
            journal_id: options.journal_id,
            timeline_id: options.timeline_id,
            segment_data_length: options.segment_data_length,
            created: options.created,
        }
    }

    #[cfg(test)]
    pub(crate) fn for_tests(segment_data_length: u64) -> Self {
        Self {
            cluster_id: ClusterId([1; 16]),
            journal_id: JournalId([2; 16]),
            timeline_id: TimelineId([3; 16]),
            segment_data_length,
            created: 4,
        }
    }

    pub(crate) fn encode(&self) -> [u8; BLOCK_LENGTH as usize] {
        header_block::encode(&RawMeta {
            prefix: Prefix::new(MAGIC, self.cluster_id, self.journal_id),
            timeline_id: self.timeline_id,
            segment_data_length: self.segment_data_length.into(),
            created: self.created.into(),
            _reserved: [0; 32],
            checksum: Checksum::ZERO,
        })
    }

    /// Reads the content of a `journal.meta`.
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderBlockError> {
        let block = bytes.get(..BLOCK_LENGTH as usize).ok_or(HeaderBlockError::Checksum)?;
        let raw: &RawMeta = header_block::decode(block, MAGIC)?;
        let segment_data_length = raw.segment_data_length.get();
        let bounds = SEGMENT_DATA_LENGTH_MIN..=SEGMENT_DATA_LENGTH_MAX;
        if !segment_data_length.is_multiple_of(BLOCK_LENGTH) || !bounds.contains(&segment_data_length) {
            return Err(HeaderBlockError::Malformed);
        }
        Ok(Self {
            cluster_id: raw.prefix.cluster_id,
            journal_id: raw.prefix.journal_id,
            timeline_id: raw.timeline_id,
            segment_data_length,
            created: raw.created.get(),
        })
    }
}
