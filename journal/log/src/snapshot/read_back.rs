//! Verifies a new snapshot by reading it back from the disk, throttled and bypassing the page
//! cache.

use super::{SnapshotError, SnapshotHeader, snapshot_name};
use crate::Checksum;
use crate::pace::CHUNK_LENGTH;
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BLOCK_LENGTH;
use crate::storage::{Storage, StorageFile, read_tolerant};

/// Checks that the snapshot with this header is on disk as it was written.
pub fn read_back<S: Storage>(storage: &S, written: &SnapshotHeader) -> Result<(), SnapshotError> {
    let name = || snapshot_name(written.info.tail.index);
    let file = storage.open_to_read(&name())?;
    let mut buffer = AlignedBuffer::new(CHUNK_LENGTH);
    let block = &mut buffer.get_mut()[..BLOCK_LENGTH as usize];
    let held = read_tolerant(&file, 0, block)?;
    let header = SnapshotHeader::decode(&block[..held]);
    let header = header.map_err(|source| SnapshotError::Header { name: name(), source })?;
    if header != *written || file.length()? != written.file_length {
        return Err(SnapshotError::ReadBackMismatch { name: name() });
    }
    for section in &header.sections {
        let mut at = section.offset;
        let end = section.offset + section.length;
        let mut crc = 0;
        while at < end {
            let wanted = (end - at).next_multiple_of(BLOCK_LENGTH) as usize;
            let chunk = &mut buffer.get_mut()[..wanted.min(CHUNK_LENGTH)];
            // A read shorter than a chunk takes so little time that it needs no pause.
            let length = match chunk.len() {
                CHUNK_LENGTH => S::paced(|| read_tolerant(&file, at, chunk))?,
                _ => read_tolerant(&file, at, chunk)?,
            };
            let (content, padding) = chunk[..length].split_at(length.min((end - at) as usize));
            if !crate::primitives::bytes::all_zero(padding) {
                let name = name();
                let offset = end;
                return Err(SnapshotError::Padding { name, offset });
            }
            if content.is_empty() {
                break;
            }
            crc = crc32c::crc32c_append(crc, content);
            at += content.len() as u64;
        }
        if at < end || Checksum::of_crc(crc) != section.checksum {
            let tag = section.tag;
            let offset = section.offset;
            let name = name();
            return Err(SnapshotError::Section { name, tag, offset });
        }
    }
    Ok(())
}
