//! The fields that all header blocks begin with (docs/reference/journal-format.md, "Common start of headers").
//!
//! Their offsets never change. The checksum is verified before the version is read, so that damage is never mistaken
//! for a newer format.

use crate::primitives::checksum::CHECKSUM_ALGORITHM;
use crate::primitives::position::BLOCK_LENGTH;
use crate::{Checksum, ClusterId, JournalId};
use thiserror::Error;
use zerocopy::little_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Offset of the checksum in every header block. Each layout asserts it.
pub const CHECKSUM: usize = 112;

/// The first fields of every header block.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Prefix {
    magic: [u8; 8],
    version: U16,
    checksum_algorithm: u8,
    _reserved: u8,
    block_length: U32,
    pub cluster_id: ClusterId,
    pub journal_id: JournalId,
}
const _: () = assert!(size_of::<Prefix>() == 48);

impl Prefix {
    pub fn new(magic: [u8; 8], cluster_id: ClusterId, journal_id: JournalId) -> Self {
        Self {
            magic,
            version: FORMAT_VERSION.into(),
            checksum_algorithm: CHECKSUM_ALGORITHM,
            _reserved: 0,
            block_length: (BLOCK_LENGTH as u32).into(),
            cluster_id,
            journal_id,
        }
    }
}

/// What all header blocks have in common.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Common {
    prefix: Prefix,
    _own_fields: [u8; 64],
    checksum: Checksum,
}
const _: () = assert!(std::mem::offset_of!(Common, checksum) == CHECKSUM);

/// Version of the journal's format, in the header of each file and each batch. No release wrote versions 0 and 1.
pub const FORMAT_VERSION: u16 = 2;

/// The remedy for a format version that this build cannot read.
pub(crate) fn remedy(version: impl Into<u32>) -> &'static str {
    match version.into() {
        0 | 1 => {
            "is from before the first release, and no release reads it: begin with a new data directory, or use the build that wrote it"
        }
        _ => "is newer than this build's; use the newer build",
    }
}

/// The reason why a header block is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HeaderBlockError {
    /// The block is all zeros or missing.
    #[error("all its bytes are zero")]
    Empty,
    /// The magic is not that of the expected file type.
    #[error("its magic number (the first 8 bytes) is wrong")]
    Magic,
    /// The block does not match its checksum.
    #[error("its checksum is wrong")]
    Checksum,
    /// The format version is not [`FORMAT_VERSION`].
    #[error("format version {version} {}", remedy(*.version))]
    OtherFormat {
        /// The version in the header.
        version: u16,
    },
    /// The checksum matches, but a field is out of range.
    #[error("its checksum is right, but a field has an impossible value")]
    Malformed,
    /// The cluster id or journal id is not this journal's.
    #[error("it belongs to another journal")]
    OtherJournal,
}

impl HeaderBlockError {
    /// Whether the block is intact, but another build wrote it. Such a file must not be ignored or replaced.
    pub fn is_other_format(&self) -> bool {
        matches!(self, Self::OtherFormat { .. })
    }
}

/// Returns a block of `LENGTH` bytes that begins with `header`, with its checksum set.
pub fn encode<T: IntoBytes + Immutable, const LENGTH: usize>(header: &T) -> [u8; LENGTH] {
    const { assert!(size_of::<T>() <= LENGTH) };
    let mut bytes = [0; LENGTH];
    bytes[..size_of::<T>()].copy_from_slice(header.as_bytes());
    finish(&mut bytes);
    bytes
}

/// Writes the checksum over all of `bytes`.
pub fn finish(bytes: &mut [u8]) {
    let checksum = Checksum::of_without_field(bytes, CHECKSUM);
    bytes[CHECKSUM..][..size_of::<Checksum>()].copy_from_slice(&checksum.0);
}

/// Verifies `bytes`, the whole checksummed range, and returns the header at their start.
pub fn decode<T: FromBytes + KnownLayout + Immutable + Unaligned>(
    bytes: &[u8],
    magic: [u8; 8],
) -> Result<&T, HeaderBlockError> {
    if crate::primitives::bytes::all_zero(bytes) {
        return Err(HeaderBlockError::Empty);
    }
    let (common, _) = Common::ref_from_prefix(bytes).map_err(|_| HeaderBlockError::Magic)?;
    let prefix = &common.prefix;
    if prefix.magic != magic {
        return Err(HeaderBlockError::Magic);
    }
    let computed = Checksum::of_without_field(bytes, CHECKSUM);
    if !common.checksum.has_crc_of(&computed) {
        return Err(HeaderBlockError::Checksum);
    }
    let version = prefix.version.get();
    if version != FORMAT_VERSION {
        return Err(HeaderBlockError::OtherFormat { version });
    }
    if common.checksum != computed {
        return Err(HeaderBlockError::Checksum);
    }
    if prefix.checksum_algorithm != CHECKSUM_ALGORITHM || u64::from(prefix.block_length.get()) != BLOCK_LENGTH {
        return Err(HeaderBlockError::Malformed);
    }
    let (header, _) = T::ref_from_prefix(bytes).map_err(|_| HeaderBlockError::Malformed)?;
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn block(version: u16) -> [u8; 256] {
        let mut prefix = Prefix::new(*b"LKSTEST.", ClusterId([1; 16]), JournalId([2; 16]));
        prefix.version = version.into();
        encode(&prefix)
    }

    fn check(bytes: &[u8], magic: [u8; 8]) -> Result<(ClusterId, JournalId), HeaderBlockError> {
        decode(bytes, magic).map(|prefix: &Prefix| (prefix.cluster_id, prefix.journal_id))
    }

    #[test]
    fn damage_is_not_mistaken_for_newer_format() {
        let good = block(FORMAT_VERSION);
        assert_eq!(check(&good, *b"LKSTEST."), Ok((ClusterId([1; 16]), JournalId([2; 16]))));
        for at in 0..good.len() {
            let mut bad = good;
            bad[at] ^= 1;
            let error = check(&bad, *b"LKSTEST.").unwrap_err();
            assert_matches!(error, HeaderBlockError::Magic | HeaderBlockError::Checksum, "{at}");
        }
    }

    #[test]
    fn version_error_names_remedy() {
        for (version, remedy) in [(3, "use the newer build"), (1, "no release reads it")] {
            let mut bytes = block(version);
            // The checksum of another version may be longer.
            bytes[CHECKSUM + 4..CHECKSUM + 16].fill(version as u8);
            let error = check(&bytes, *b"LKSTEST.").unwrap_err();
            assert_eq!(error, HeaderBlockError::OtherFormat { version });
            assert!(error.to_string().contains(remedy), "{error}");
        }
        assert_eq!(check(&[0; 256], *b"LKSTEST."), Err(HeaderBlockError::Empty));
    }
}
