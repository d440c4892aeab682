//! Blocks that the disk cannot read. They appear as a fixed pattern, so that readers treat them like any other damage.
//!
//! The pattern must not be zeros, which would look like a clean end of the log.

use super::{StorageError, StorageFile};
use crate::position::BLOCK_LENGTH;

const BLOCK: usize = BLOCK_LENGTH as usize;
const PATTERN: [u8; 16] = *b"UNREADABLE BLOCK";

/// What readers get in place of a block that the disk cannot read.
pub static UNREADABLE_BLOCK: [u8; BLOCK] = {
    let mut block = [0; BLOCK];
    let mut at = 0;
    while at < BLOCK {
        block[at] = PATTERN[at % PATTERN.len()];
        at += 1;
    }
    block
};

/// Like [`StorageFile::read_at`], but unreadable blocks appear as [`UNREADABLE_BLOCK`], and `on_unreadable` gets the
/// offset of each. The caller must verify the bytes, or send them to a node that does.
pub(crate) fn read_tolerant(
    file: &impl StorageFile,
    offset: u64,
    target: &mut [u8],
    mut on_unreadable: impl FnMut(u64),
) -> Result<usize, StorageError> {
    match file.read_at(offset, target) {
        Err(error) if error.is_media_error() => {}
        read => return read,
    }
    // One bad sector must not hide its neighbours.
    let length = file.length()?.saturating_sub(offset).min(target.len() as u64) as usize;
    let mut held = 0;
    while held < length {
        let at = offset + held as u64;
        let skip = (at % BLOCK_LENGTH) as usize;
        let end = target.len().min(held + BLOCK - skip);
        let part = &mut target[held..end];
        match file.read_at(at, part) {
            Ok(read) if read < part.len() => return Ok(held + read),
            Ok(_) => {}
            Err(error) if error.is_media_error() => {
                part.copy_from_slice(&UNREADABLE_BLOCK[skip..skip + part.len()]);
                on_unreadable(at - skip as u64);
            }
            Err(error) => return Err(error),
        }
        held = end;
    }
    Ok(length)
}
