//! Snapshot files: the state after one batch, in sections with checksums (docs/reference/journal-format.md,
//! "Snapshot").
//!
//! A file gets its final name only when it is complete: the sections are written and synced, then
//! the header, then the file is renamed. This module handles tags, lengths and checksums, but never
//! interprets a section.

mod file;
mod floor;
mod read_back;
mod writer;

pub use file::{SnapshotError, SnapshotFile};
pub(crate) use floor::floor_index;
pub use floor::{floor, floor_name, floors, is_restored, list_from_floor, mark_restored, raise_floor};
pub use read_back::read_back;
pub use writer::SnapshotWriter;

use crate::primitives::header_block::{self, HeaderBlockError, Prefix};
use crate::primitives::position::BLOCK_LENGTH;
use crate::storage::{Storage, StorageError};
use crate::{Checksum, ClusterId, JournalId, LogPosition, LogTail, TimelineId};
use std::mem::offset_of;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

const MAGIC: [u8; 8] = *b"LKSSNAPS";
const SUFFIX: &str = ".snapshot";
const PREPARING_SUFFIX: &str = ".snapshot.preparing";
/// Held while a snapshot is written.
pub const SNAPSHOT_LOCK_NAME: &str = "snapshot.lock";
/// Maximum number of sections in a snapshot.
pub const SECTIONS_MAX: usize = 32;

/// Name of the snapshot after batch `index`.
pub fn snapshot_name(index: u64) -> String {
    format!("{index:016}{SUFFIX}")
}

fn preparing_name(index: u64) -> String {
    format!("{index:016}{PREPARING_SUFFIX}")
}

/// The index in a snapshot's name; `None` for any other name.
pub fn snapshot_index(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    if digits.len() < 16 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

/// Indices of all snapshots in a directory, ascending.
pub fn list<S: Storage>(storage: &S) -> Result<Vec<u64>, StorageError> {
    let names = storage.list()?;
    let mut indices: Vec<u64> = names.iter().filter_map(|name| snapshot_index(name)).collect();
    indices.sort_unstable();
    Ok(indices)
}

/// Tag of the section that marks a state whose ledger does not add up. It has the code of the first such asset.
pub const UNBALANCED_TAG: u32 = 18;

/// The content of a snapshot's header, except its sections. All of it follows from the log: a repair on any node, by
/// any release, must restore the bytes that the snapshot's seal covers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotInfo {
    /// The cluster whose log the snapshot belongs to.
    pub cluster_id: ClusterId,
    /// Timeline of the last applied batch.
    pub timeline_id: TimelineId,
    /// The end of the log at the snapshot, where the log continues.
    pub tail: LogTail,
    /// Digest of all events of the state machine so far.
    pub digest: u64,
    /// Identifies the active features and planned changes; 0 = none.
    pub feature_set_version: u64,
    /// Layout of the state image.
    pub image_version: u32,
    /// SHA-256 over the sections of the state image.
    pub state_hash: [u8; 32],
    /// Index of the batch that opened the trading day whose streams are kept. This is the open day or, until the next
    /// one opens, the last day; 0 = no day was opened yet.
    pub stream_index: u64,
}

/// The location and checksum of one section.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotSection {
    /// Identifies the content. Tags ascend within a file.
    pub tag: u32,
    /// Byte offset in the file; a multiple of the block length.
    pub offset: u64,
    /// Bytes of the content, without padding.
    pub length: u64,
    /// Checksum of the content.
    pub checksum: Checksum,
}

impl SnapshotSection {
    /// Where the next section begins, or where the file ends.
    fn end(&self) -> Option<u64> {
        let end = self.offset.checked_add(self.length)?;
        end.checked_next_multiple_of(BLOCK_LENGTH)
    }
}

/// The decoded header block of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotHeader {
    /// The log position and state that the snapshot represents.
    pub info: SnapshotInfo,
    /// Bytes of the whole file.
    pub file_length: u64,
    /// The sections in file order; 1 to [`SECTIONS_MAX`].
    pub sections: Vec<SnapshotSection>,
}

/// The stored form of [`SnapshotHeader`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHeader {
    prefix: Prefix,
    timeline_id: TimelineId,
    index: U64,
    term: U64,
    next_sequence: U64,
    timestamp: U64,
    position: U64,
    section_count: U32,
    image_version: U32,
    checksum: Checksum,
    batch_checksum: Checksum,
    digest: U64,
    feature_set_version: U64,
    state_hash: [u8; 32],
    _reserved_middle: [u8; 32],
    file_length: U64,
    stream_index: U64,
    _reserved: [u8; 16],
    sections: [RawSection; SECTIONS_MAX],
}
const _: () = assert!(size_of::<RawHeader>() == 1792);
const _: () = assert!(offset_of!(RawHeader, checksum) == header_block::CHECKSUM);
const _: () = assert!(offset_of!(RawHeader, sections) == 256);

/// The stored form of [`SnapshotSection`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawSection {
    tag: U32,
    _reserved: [u8; 4],
    offset: U64,
    length: U64,
    checksum: Checksum,
    _reserved_end: [u8; 8],
}
const _: () = assert!(size_of::<RawSection>() == 48);

impl SnapshotHeader {
    /// Returns whether the state's balances do not add up to the supply.
    pub fn is_unbalanced(&self) -> bool {
        self.sections.iter().any(|section| section.tag == UNBALANCED_TAG)
    }

    /// Encodes the header block with its checksum.
    pub fn encode(&self) -> [u8; BLOCK_LENGTH as usize] {
        let info = &self.info;
        let tail = &self.info.tail;
        let mut raw = RawHeader {
            // There is no journal id, because a snapshot belongs to the log, not to one copy of it.
            prefix: Prefix::new(MAGIC, info.cluster_id, JournalId::ZERO),
            timeline_id: info.timeline_id,
            index: tail.index.into(),
            term: tail.term.into(),
            next_sequence: tail.next_sequence.into(),
            timestamp: tail.timestamp.into(),
            position: tail.position.0.into(),
            section_count: (self.sections.len() as u32).into(),
            image_version: info.image_version.into(),
            batch_checksum: tail.header_checksum,
            digest: info.digest.into(),
            feature_set_version: info.feature_set_version.into(),
            state_hash: info.state_hash,
            file_length: self.file_length.into(),
            stream_index: info.stream_index.into(),
            ..RawHeader::new_zeroed()
        };
        for (entry, section) in raw.sections.iter_mut().zip(&self.sections) {
            entry.tag = section.tag.into();
            entry.offset = section.offset.into();
            entry.length = section.length.into();
            entry.checksum = section.checksum;
        }
        header_block::encode(&raw)
    }

    /// Decodes and verifies the header block at the start of `bytes`. Less than a block is
    /// [`HeaderBlockError::Empty`].
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderBlockError> {
        let block = bytes.get(..BLOCK_LENGTH as usize).ok_or(HeaderBlockError::Empty)?;
        let raw: &RawHeader = header_block::decode(block, MAGIC)?;
        let header = Self {
            info: SnapshotInfo {
                cluster_id: raw.prefix.cluster_id,
                timeline_id: raw.timeline_id,
                tail: LogTail {
                    position: LogPosition(raw.position.get()),
                    index: raw.index.get(),
                    term: raw.term.get(),
                    next_sequence: raw.next_sequence.get(),
                    timestamp: raw.timestamp.get(),
                    header_checksum: raw.batch_checksum,
                },
                digest: raw.digest.get(),
                feature_set_version: raw.feature_set_version.get(),
                image_version: raw.image_version.get(),
                state_hash: raw.state_hash,
                stream_index: raw.stream_index.get(),
            },
            file_length: raw.file_length.get(),
            sections: sections(raw)?,
        };
        if header.is_consistent() { Ok(header) } else { Err(HeaderBlockError::Malformed) }
    }

    /// Whether the sections follow the header and each other without gaps up to the end of the file, in ascending order
    /// of tags.
    fn is_consistent(&self) -> bool {
        let mut end = Some(BLOCK_LENGTH);
        for section in &self.sections {
            if end != Some(section.offset) {
                return false;
            }
            end = section.end();
        }
        let pairs = self.sections.iter().zip(self.sections.iter().skip(1));
        let info = &self.info;
        end == Some(self.file_length)
            && pairs.clone().all(|(one, next)| one.tag < next.tag)
            && info.tail.index < u64::MAX
            && info.tail.next_sequence > 0
            && info.stream_index <= info.tail.index
    }
}

fn sections(raw: &RawHeader) -> Result<Vec<SnapshotSection>, HeaderBlockError> {
    let count = raw.section_count.get() as usize;
    if !(1..=SECTIONS_MAX).contains(&count) {
        return Err(HeaderBlockError::Malformed);
    }
    let section = |entry: &RawSection| SnapshotSection {
        tag: entry.tag.get(),
        offset: entry.offset.get(),
        length: entry.length.get(),
        checksum: entry.checksum,
    };
    Ok(raw.sections[..count].iter().map(section).collect())
}

#[cfg(test)]
mod tests;
