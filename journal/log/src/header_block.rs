//! The fields that all header blocks begin with (docs/journal-format.md, "Common start of headers").
//!
//! Their offsets never change. The checksum is verified before the version is read, so that damage is never mistaken
//! for a newer format.

use crate::bytes::{get_array, get_u16, put};
use crate::checksum::CHECKSUM_ALGORITHM;
use crate::position::BLOCK_LENGTH;
use crate::{Checksum, ClusterId, JournalId};
use thiserror::Error;

const CHECKSUM: usize = 112;

/// Version of the journal's format, in the header of each file and each batch. No release wrote versions 0 and 1.
pub const FORMAT_VERSION: u16 = 2;

/// What to do about data of a version that this build does not read.
pub(crate) fn remedy(version: u16) -> &'static str {
    match version {
        0 | 1 => {
            "is from before the first release, and no release reads it: begin with a new data directory, or use the build that wrote it"
        }
        _ => "is newer than this build's; use the newer build",
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HeaderBlockError {
    #[error("all its bytes are zero")]
    Empty,
    #[error("its first 8 bytes, which name the file type, are wrong")]
    Magic,
    #[error("its checksum is wrong")]
    Checksum,
    #[error("format version {version} {}", remedy(*.version))]
    OtherFormat { version: u16 },
    #[error("its checksum is right, but a field has an impossible value")]
    Malformed,
    #[error("it belongs to another journal")]
    OtherJournal,
}

/// Writes the common fields; the caller adds its own and calls [`finish`].
pub fn start(bytes: &mut [u8], magic: [u8; 8], cluster_id: ClusterId, journal_id: JournalId) {
    put(bytes, 0, &magic);
    put(bytes, 8, &FORMAT_VERSION.to_le_bytes());
    bytes[10] = CHECKSUM_ALGORITHM;
    put(bytes, 12, &(BLOCK_LENGTH as u32).to_le_bytes());
    put(bytes, 16, &cluster_id.0);
    put(bytes, 32, &journal_id.0);
}

/// Writes the checksum over all of `bytes`.
pub fn finish(bytes: &mut [u8]) {
    let checksum = Checksum::of_without_field(bytes, CHECKSUM);
    put(bytes, CHECKSUM, &checksum.0);
}

/// Verifies `bytes`, the whole checksummed range, and returns the common ids.
pub fn check(bytes: &[u8], magic: [u8; 8]) -> Result<(ClusterId, JournalId), HeaderBlockError> {
    if crate::bytes::all_zero(bytes) {
        return Err(HeaderBlockError::Empty);
    }
    if bytes.len() < CHECKSUM + 16 || bytes[..8] != magic {
        return Err(HeaderBlockError::Magic);
    }
    let (computed, stored) = (
        Checksum::of_without_field(bytes, CHECKSUM),
        Checksum(get_array(bytes, CHECKSUM)),
    );
    if !stored.has_crc_of(&computed) {
        return Err(HeaderBlockError::Checksum);
    }
    let version = get_u16(bytes, 8);
    if version != FORMAT_VERSION {
        return Err(HeaderBlockError::OtherFormat { version });
    }
    if stored != computed {
        return Err(HeaderBlockError::Checksum);
    }
    let length = crate::bytes::get_u32(bytes, 12);
    if bytes[10] != CHECKSUM_ALGORITHM || u64::from(length) != BLOCK_LENGTH {
        return Err(HeaderBlockError::Malformed);
    }
    Ok((
        ClusterId(get_array(bytes, 16)),
        JournalId(get_array(bytes, 32)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(version: u16) -> [u8; 256] {
        let mut bytes = [0; 256];
        start(
            &mut bytes,
            *b"LKSTEST.",
            ClusterId([1; 16]),
            JournalId([2; 16]),
        );
        put(&mut bytes, 8, &version.to_le_bytes());
        finish(&mut bytes);
        bytes
    }

    #[test]
    fn every_damaged_byte_is_found_and_never_taken_for_a_newer_format() {
        let good = block(FORMAT_VERSION);
        assert_eq!(
            check(&good, *b"LKSTEST."),
            Ok((ClusterId([1; 16]), JournalId([2; 16])))
        );
        for at in 0..good.len() {
            let mut bad = good;
            bad[at] ^= 1;
            let error = check(&bad, *b"LKSTEST.").unwrap_err();
            assert!(
                matches!(error, HeaderBlockError::Magic | HeaderBlockError::Checksum),
                "{at}"
            );
        }
    }

    #[test]
    fn another_format_says_which_build_reads_it() {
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
