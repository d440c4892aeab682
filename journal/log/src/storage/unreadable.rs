//! Blocks that the disk cannot read. They appear as a fixed pattern, so that readers treat them like any other damage.
//!
//! The pattern must not be zeros, which would look like a clean end of the log.

use super::{StorageError, StorageFile};
use crate::primitives::position::BLOCK_LENGTH;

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

/// The error for bytes of the file `name` that are needed, but unreadable.
pub(crate) fn unreadable_error(name: &str) -> StorageError {
    StorageError::from_code("read", name.as_ref(), libc::EIO)
}

/// Like [`StorageFile::read_at`], but unreadable blocks appear as [`UNREADABLE_BLOCK`]. The caller must verify the
/// bytes, or send them to a node that does.
pub(crate) fn read_tolerant(file: &impl StorageFile, offset: u64, target: &mut [u8]) -> Result<usize, StorageError> {
    read_blocks(file, offset, target, |_| ())
}

/// Like [`read_tolerant`], and passes the offset of each unreadable block to `on_unreadable`.
pub(crate) fn read_blocks(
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

/// Like [`StorageFile::write_at`] for a buffered file, but also overwrites a part of an unreadable block. The kernel
/// would have to read that block first, so it is written whole, with the pattern in the rest: those bytes stay invalid.
pub(crate) fn write_tolerant(file: &impl StorageFile, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
    let error = match file.write_at(offset, bytes) {
        Err(error) if error.is_media_error() => error,
        written => return written,
    };
    let end = offset + bytes.len() as u64;
    let is_unreadable = |at| file.read_at(at, &mut [0]).is_err_and(|error| error.is_media_error());
    // Only the first and the last block can be written in part, so any other failure is a real write error.
    let has_unreadable_edge = !bytes.is_empty() && (is_unreadable(offset) || is_unreadable(end - 1));
    if !has_unreadable_edge {
        return Err(error);
    }
    let length = file.length()?.max(end);
    for begin in (offset - offset % BLOCK_LENGTH..end).step_by(BLOCK) {
        let at = begin.max(offset);
        let part = &bytes[(at - offset) as usize..(end.min(begin + BLOCK_LENGTH) - offset) as usize];
        // A buffered read also fails for the neighbours of a bad sector, so only the write can identify it.
        match file.write_at(at, part) {
            Err(error) if error.is_media_error() && is_unreadable(at) => {
                let mut block = UNREADABLE_BLOCK;
                block[(at - begin) as usize..][..part.len()].copy_from_slice(part);
                file.write_at(begin, &block)?;
                if length < begin + BLOCK_LENGTH {
                    file.set_length(length)?;
                }
            }
            written => written?,
        }
    }
    Ok(())
}
