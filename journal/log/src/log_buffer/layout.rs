//! The header block of a log buffer: its identity, and the offsets of its counters (docs/reference/journal-format.md,
//! "Log buffer").

use crate::host::file_id::{FileId, RawFileId};
use crate::primitives::header_block::{self, HeaderBlockError, Prefix};
use crate::primitives::position::BLOCK_LENGTH;
use crate::{BootId, Checksum, ClusterId, JournalId, LogBufferId, LogPosition};
use std::ffi::OsStr;
use std::mem::offset_of;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub const MAGIC: [u8; 8] = *b"LKSLOGBF";
/// The checksum covers only these bytes. The counters after them change all the time.
pub const IDENTITY_LENGTH: usize = 256;
/// Maximum number of consumers of a ring, such as the engine. Bytes that a consumer still reads are
/// not overwritten.
pub const CONSUMERS_MAX: usize = 8;

pub const PUBLISHED_POSITION: usize = 256;
pub const PUBLISHED_INDEX: usize = 264;
/// How many times the published position has moved back. It is stored after the new position.
pub const TRUNCATION_COUNT: usize = 272;
pub const DURABLE_POSITION: usize = 384;
pub const COMMIT_POSITION: usize = 512;
pub const COMMIT_INDEX: usize = 520;
pub const FREED_POSITION: usize = 640;
const CONSUMERS: usize = 768;
/// Offset of the journal directory's path, padded with zeros; see [`super::Owner`]. The checksum
/// does not cover it.
pub const DIRECTORY: usize = 2048;
/// Two cache lines: the processor fetches them in pairs.
const COUNTER_STRIDE: usize = 128;

pub use crate::host::os::HUGE_PAGE_LENGTH;

/// The offset of the ring in the file, in bytes. A ring of at least a huge page is aligned to one,
/// so that a long write consists of few contiguous ranges. The file has a hole between the header
/// block and the ring.
pub const fn ring_offset(ring_length: u64) -> u64 {
    if ring_length < HUGE_PAGE_LENGTH { BLOCK_LENGTH } else { HUGE_PAGE_LENGTH }
}

/// The value of an unused consumer slot, which keeps no bytes from being overwritten.
pub const NO_CONSUMER: u64 = u64::MAX;

const _: () = assert!(CONSUMERS + CONSUMERS_MAX * COUNTER_STRIDE <= DIRECTORY);

pub const fn consumer(slot: usize) -> usize {
    CONSUMERS + slot * COUNTER_STRIDE
}

/// The last [`TRUNCATION_COUNT`] that the consumer in `slot` has seen; [`SEES_NO_TRUNCATION`] if it reads committed
/// batches only.
pub const fn consumer_truncations(slot: usize) -> usize {
    consumer(slot) + 8
}

pub const SEES_NO_TRUNCATION: u64 = u64::MAX;

/// The first part of a log buffer's header: what it belongs to and how it is laid out. Written at each initialisation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster whose log it holds.
    pub cluster_id: ClusterId,
    /// The journal whose log it holds. A copied journal directory has the same id.
    pub journal_id: JournalId,
    /// A new id for each initialisation. The journal's hard state names the log buffer in use by it.
    pub log_buffer_id: LogBufferId,
    /// The boot of the machine. Shared memory does not survive a restart, so only a log buffer of this boot can hold
    /// batches that are not on disk.
    pub boot_id: BootId,
    /// Bytes of the ring. A log position modulo this length is the offset in the ring.
    pub ring_length: u64,
    /// Bytes of log in a segment. Readers need it to find the gaps at the ends of segments.
    pub segment_data_length: u64,
    /// End of the log when the log buffer was initialised.
    pub base_position: LogPosition,
    /// Id of the process that initialised it. Informational.
    pub process: u32,
    /// The offset of the ring in the file, in bytes; see the function `ring_offset`.
    pub ring_offset: u32,
    /// Identity of the owner's file `hard.state`. It distinguishes the owner from copies of its directory.
    pub hard_state: FileId,
}

/// Encodes the path of the journal directory for the header block. A path that is too long is
/// truncated.
pub fn encode_directory(directory: &Path) -> [u8; BLOCK_LENGTH as usize - DIRECTORY] {
    let mut bytes = [0; BLOCK_LENGTH as usize - DIRECTORY];
    let text = directory.as_os_str().as_bytes();
    let length = text.len().min(bytes.len());
    bytes[..length].copy_from_slice(&text[..length]);
    bytes
}

/// Reads the path of the journal directory from a whole header block.
pub fn decode_directory(header: &[u8]) -> PathBuf {
    let bytes = &header[DIRECTORY..];
    let length = bytes.iter().position(|byte| *byte == 0);
    PathBuf::from(OsStr::from_bytes(&bytes[..length.unwrap_or(bytes.len())]))
}

/// The stored form of [`Identity`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawIdentity {
    prefix: Prefix,
    log_buffer_id: LogBufferId,
    boot_id: BootId,
    ring_length: U64,
    segment_data_length: U64,
    base_position: U64,
    process: U32,
    ring_offset: U32,
    checksum: Checksum,
    hard_state: RawFileId,
}
const _: () = assert!(size_of::<RawIdentity>() == 152);
const _: () = assert!(offset_of!(RawIdentity, checksum) == header_block::CHECKSUM);

impl Identity {
    /// Encodes the identity with its checksum.
    pub fn encode(&self) -> [u8; IDENTITY_LENGTH] {
        header_block::encode(&RawIdentity {
            prefix: Prefix::new(MAGIC, self.cluster_id, self.journal_id),
            log_buffer_id: self.log_buffer_id,
            boot_id: self.boot_id,
            ring_length: self.ring_length.into(),
            segment_data_length: self.segment_data_length.into(),
            base_position: self.base_position.0.into(),
            process: self.process.into(),
            ring_offset: self.ring_offset.into(),
            checksum: Checksum::ZERO,
            hard_state: RawFileId::new(self.hard_state),
        })
    }

    /// Decodes and verifies the first `IDENTITY_LENGTH` bytes of the file.
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderBlockError> {
        let raw: &RawIdentity = header_block::decode(bytes, MAGIC)?;
        Ok(Self {
            cluster_id: raw.prefix.cluster_id,
            journal_id: raw.prefix.journal_id,
            log_buffer_id: raw.log_buffer_id,
            boot_id: raw.boot_id,
            ring_length: raw.ring_length.get(),
            segment_data_length: raw.segment_data_length.get(),
            base_position: LogPosition(raw.base_position.get()),
            process: raw.process.get(),
            ring_offset: raw.ring_offset.get(),
            hard_state: raw.hard_state.get(),
        })
    }
}
