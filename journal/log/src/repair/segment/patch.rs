//! The verified bytes that are to replace damaged parts of a segment, and how they are written.

use crate::directory::JournalMeta;
use crate::pace::CHUNK_LENGTH;
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BLOCK_LENGTH;
use crate::repair::{RepairError, Window};
use crate::seal::{Hash, SealKind, read_seals};
use crate::segment::segment_file_length;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file, unreadable_error};
use sha2::{Digest, Sha256};

/// Bytes with their offsets in the file, ascending and without overlap. They are in memory until the whole segment has
/// verified.
#[derive(Debug, Default)]
pub(super) struct Patches(Vec<(u64, Vec<u8>)>);

impl Patches {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any patch lies after the header block.
    pub fn has_batches(&self) -> bool {
        self.0.last().is_some_and(|patch| patch.0 >= BLOCK_LENGTH)
    }

    pub fn push(&mut self, offset: u64, bytes: Vec<u8>) {
        assert!(self.0.last().map_or(0, end_of) <= offset, "patches overlap");
        self.0.push((offset, bytes));
    }

    pub fn truncate(&mut self, count: usize) {
        self.0.truncate(count);
    }

    /// Copies the patches into `target`, which holds the file from `offset` on. Returns how many bytes they cover.
    fn overlay(&self, offset: u64, target: &mut [u8]) -> u64 {
        let end = offset + target.len() as u64;
        let first = self.0.partition_point(|patch| end_of(patch) <= offset);
        let mut covered = 0;
        for patch in self.0[first..].iter().take_while(|patch| patch.0 < end) {
            let from = patch.0.max(offset);
            let to = end_of(patch).min(end);
            let bytes = &patch.1[(from - patch.0) as usize..(to - patch.0) as usize];
            target[(from - offset) as usize..(to - offset) as usize].copy_from_slice(bytes);
            covered += to - from;
        }
        covered
    }

    /// The blocks that the patches touch, as ranges of at most [`CHUNK_LENGTH`].
    fn ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for patch in &self.0 {
            let first = patch.0 - patch.0 % BLOCK_LENGTH;
            for block in (first..end_of(patch)).step_by(BLOCK_LENGTH as usize) {
                match ranges.last_mut() {
                    Some((_, end)) if block < *end => {}
                    Some((begin, end)) if block == *end && *end - *begin < CHUNK_LENGTH as u64 => {
                        *end += BLOCK_LENGTH;
                    }
                    _ => ranges.push((block, block + BLOCK_LENGTH)),
                }
            }
        }
        ranges
    }

    /// Whether the segment has a seal that the patched content would not match. A seal that was made after the damage
    /// does not count.
    pub fn breaks_seal<S: Storage>(
        &self,
        journal: &S,
        meta: &JournalMeta,
        number: u64,
        window: &mut Window<S::File>,
    ) -> Result<bool, StorageError> {
        if !self.has_batches() {
            return Ok(false);
        }
        // A damaged chain of seals must not prevent the repair of the log.
        let seals = read_seals(journal, SealKind::Segment).unwrap_or_default();
        let Some(seal) = seals.iter().find(|seal| seal.number == number) else {
            return Ok(false);
        };
        let length = segment_file_length(meta.segment_data_length);
        let mut found = Sha256::new();
        let mut patched = Sha256::new();
        let mut buffer = vec![0; CHUNK_LENGTH];
        for offset in (BLOCK_LENGTH..length).step_by(CHUNK_LENGTH) {
            let chunk = &mut buffer[..CHUNK_LENGTH.min((length - offset) as usize)];
            S::paced(|| read(window, offset, chunk))?;
            found.update(&chunk);
            self.overlay(offset, chunk);
            patched.update(&chunk);
        }
        let hashes: [Hash; 2] = [found.finalize().into(), patched.finalize().into()];
        Ok(!hashes.contains(&seal.content))
    }

    /// Patches the file in place, below the offset `writable`, and gives it its `length`. A torn write does no harm,
    /// because the intact bytes of each block are written unchanged. The unpatched rest of an unreadable block gets its
    /// pattern, which the next recovery finds invalid. No recovery follows if the journal `is_running`, so such a block
    /// is refused then.
    pub fn apply<S: Storage>(
        &self,
        journal: &S,
        name: &str,
        writable: u64,
        length: u64,
        is_running: bool,
        window: &mut Window<S::File>,
    ) -> Result<(), RepairError> {
        let file = journal.open(name, WriteMode::DirectShared)?;
        if file.length()? != length {
            file.set_length(length)?;
        }
        let written = self.write::<S>(&file, name, writable, is_running, window);
        file.sync()?;
        written
    }

    /// Creates the file, which appears under its name only when it is complete.
    pub fn create<S: Storage>(
        &self,
        journal: &S,
        name: &str,
        length: u64,
        window: &mut Window<S::File>,
    ) -> Result<(), RepairError> {
        // Recovery removes a file with this name.
        let preparing = format!("{name}.preparing");
        remove_file(journal, &preparing)?;
        let file = journal.create(&preparing, WriteMode::DirectShared)?;
        let mut fill = || {
            file.reserve(length)?;
            file.set_length(length)?;
            self.write::<S>(&file, name, length, false, window)?;
            Ok(file.sync()?)
        };
        let filled: Result<(), RepairError> = fill();
        drop(file);
        if filled.is_err() {
            remove_file(journal, &preparing)?;
            return filled;
        }
        journal.rename(&preparing, name)?;
        Ok(journal.sync_directory()?)
    }

    fn write<S: Storage>(
        &self,
        file: &S::File,
        name: &str,
        writable: u64,
        is_running: bool,
        window: &mut Window<S::File>,
    ) -> Result<(), RepairError> {
        let mut buffer = AlignedBuffer::new(CHUNK_LENGTH);
        let mut found = vec![0; CHUNK_LENGTH];
        for (begin, end) in self.ranges() {
            let length = (end - begin) as usize;
            let chunk = &mut buffer.get_mut()[..length];
            let found = &mut found[..length];
            read(window, begin, found)?;
            chunk.copy_from_slice(found);
            let offsets = (begin..).step_by(BLOCK_LENGTH as usize);
            for (offset, block) in offsets.zip(chunk.as_chunks_mut::<{ BLOCK_LENGTH as usize }>().0) {
                // The rest of the block may hold intact batches that only this read has failed to return.
                let is_partial = self.overlay(offset, block) < BLOCK_LENGTH;
                if is_running && is_partial && offset < writable && window.is_unreadable(offset, offset + 1) {
                    return Err(unreadable_error(name).into());
                }
            }
            let own = (writable.clamp(begin, end) - begin) as usize;
            if own != 0 {
                S::paced(|| file.write_at(begin, &chunk[..own]))?;
            }
            if chunk[own..] != found[own..] {
                return Err(RepairError::InUse);
            }
        }
        Ok(())
    }
}

fn end_of((offset, bytes): &(u64, Vec<u8>)) -> u64 {
    offset + bytes.len() as u64
}

/// Fills `target` from the file. Bytes after its end are zeros.
fn read<F: StorageFile>(window: &mut Window<F>, offset: u64, target: &mut [u8]) -> Result<(), StorageError> {
    let bytes = window.get(offset, target.len())?;
    let (held, rest) = target.split_at_mut(bytes.len().min(target.len()));
    held.copy_from_slice(&bytes[..held.len()]);
    rest.fill(0);
    Ok(())
}
