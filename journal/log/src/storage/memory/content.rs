//! The bytes of one file in memory: those that a read returns, and those that a power cut may leave.

use super::disk::Disk;
use crate::storage::UNREADABLE_BLOCK;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Bytes that a disk writes completely or not at all.
const SECTOR: usize = 512;
const BLOCK: usize = crate::BLOCK_LENGTH as usize;

type Sector = Box<[u8; SECTOR]>;

#[derive(Debug)]
pub(super) struct Content {
    /// The bytes that a read returns.
    bytes: Vec<u8>,
    /// The file's length on disk.
    synced_length: usize,
    /// Sectors written since the last sync, by number, with their content on disk; `None` = zeros.
    unsynced: BTreeMap<usize, Option<Sector>>,
    /// Numbers of the blocks that cannot be read. Their bytes are [`UNREADABLE_BLOCK`].
    unreadable: BTreeSet<usize>,
    pub modified_ns: u64,
    disk: Arc<Disk>,
    /// Whether the file is linked, so that its bytes use space.
    is_named: bool,
}

/// The disk has too little space.
#[derive(Debug)]
pub(super) struct Full;

/// The bytes of a file that survive a power cut. Within the `doubtful` ranges, each sector may be
/// old or new.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncedFile {
    /// The content at the last sync.
    pub bytes: Vec<u8>,
    /// Whether the length was changed since then, so that it may be the old or the new one.
    pub is_length_doubtful: bool,
    /// Ranges written since then.
    pub doubtful: Vec<Range<usize>>,
}

impl SyncedFile {
    /// Whether `found` contains everything that was certainly on disk.
    pub fn is_in(&self, found: &[u8]) -> bool {
        let mut at = 0;
        let end = Range { start: self.bytes.len(), end: self.bytes.len() };
        let same = self.doubtful.iter().chain([&end]).all(|doubtful| {
            let certain = at..doubtful.start.min(self.bytes.len());
            at = doubtful.end;
            certain.is_empty() || found.get(certain.clone()) == self.bytes.get(certain)
        });
        same && (self.is_length_doubtful || found.len() == self.bytes.len())
    }
}

impl Content {
    pub fn new(disk: &Arc<Disk>) -> Self {
        Self::synced(disk, Vec::new(), disk.now_ns())
    }

    /// Creates a file that is already synced, even if there is no space for it.
    pub fn synced(disk: &Arc<Disk>, bytes: Vec<u8>, modified_ns: u64) -> Self {
        disk.take_unchecked(bytes.len());
        Self {
            synced_length: bytes.len(),
            bytes,
            unsynced: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            modified_ns,
            disk: Arc::clone(disk),
            is_named: true,
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn is_losing_power(&self) -> bool {
        self.disk.is_losing_power.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Returns false if the file ends before `offset`.
    pub fn make_unreadable(&mut self, offset: usize) -> bool {
        if offset >= self.bytes.len() {
            return false;
        }
        let begin = offset - offset % BLOCK;
        let end = self.bytes.len().min(begin + BLOCK);
        self.bytes[begin..end].copy_from_slice(&UNREADABLE_BLOCK[..end - begin]);
        self.unsynced.retain(|sector, _| !sectors(&(begin..end)).contains(sector));
        self.unreadable.insert(offset / BLOCK);
        self.disk.note_write();
        true
    }

    /// Gives this file the unreadable blocks of `other`.
    pub fn with_unreadable_of(mut self, other: &Self) -> Self {
        for block in &other.unreadable {
            self.make_unreadable(block * BLOCK);
        }
        self
    }

    /// The unreadable blocks that `range` touches, as ranges of the file.
    pub fn unreadable_in(&self, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let blocks = self.unreadable.iter().map(|block| block * BLOCK..self.bytes.len().min((block + 1) * BLOCK));
        blocks.filter(move |block| block.start.max(range.start) < block.end.min(range.end))
    }

    /// Frees the file's space when its last link is removed.
    pub fn unlink(&mut self) {
        if std::mem::take(&mut self.is_named) {
            self.disk.release(self.bytes.len());
        }
    }

    pub fn set_length(&mut self, length: usize) -> Result<(), Full> {
        if length > self.bytes.len() {
            if self.is_named && !self.disk.take(length - self.bytes.len()) {
                return Err(Full);
            }
        } else {
            self.note_old(length..self.bytes.len());
            if self.is_named {
                self.disk.release(self.bytes.len() - length);
            }
        }
        // In a debug build, `resize` writes one byte at a time.
        self.bytes.truncate(length);
        self.unreadable.retain(|block| block * BLOCK < length);
        let mut zeros = vec![0; length - self.bytes.len()];
        self.bytes.append(&mut zeros);
        Ok(())
    }

    pub fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Full> {
        let end = offset + bytes.len();
        if self.bytes.len() < end {
            self.set_length(end)?;
        }
        self.note_old(offset..end);
        self.bytes[offset..end].copy_from_slice(bytes);
        self.unreadable.retain(|block| !(offset..end).contains(&(block * BLOCK)));
        self.modified_ns = self.disk.now_ns();
        self.disk.note_write();
        Ok(())
    }

    /// A write to a file that was opened with `O_DSYNC`: it is on disk when this returns.
    pub fn write_synced(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Full> {
        self.write(offset, bytes)?;
        self.sync_range(offset..offset + bytes.len());
        Ok(())
    }

    /// Syncs all sectors that the range touches.
    pub fn sync_range(&mut self, range: Range<usize>) {
        for sector in sectors(&range) {
            self.unsynced.remove(&sector);
        }
        self.synced_length = self.synced_length.max(range.end);
    }

    pub fn sync(&mut self) {
        self.unsynced.clear();
        self.synced_length = self.bytes.len();
    }

    /// Keeps the content on disk of sectors that will be overwritten.
    fn note_old(&mut self, range: Range<usize>) {
        for sector in sectors(&range) {
            let begin = sector * SECTOR;
            let bytes = &self.bytes;
            let synced_length = self.synced_length;
            self.unsynced.entry(sector).or_insert_with(|| {
                let old = bytes.get(begin..bytes.len().min(begin + SECTOR))?;
                (begin < synced_length).then(|| {
                    let mut sector = Box::new([0; SECTOR]);
                    sector[..old.len()].copy_from_slice(old);
                    sector
                })
            });
        }
    }

    pub fn synced_file(&self) -> SyncedFile {
        let doubtful = self.unsynced.keys();
        SyncedFile {
            bytes: self.after_power_cut(&mut || false),
            is_length_doubtful: self.bytes.len() != self.synced_length,
            doubtful: doubtful.map(|sector| sector * SECTOR..(sector + 1) * SECTOR).collect(),
        }
    }

    /// Returns the content after a power cut. `keep` decides for a new length, and for each changed sector, whether it
    /// had reached the disk.
    pub fn after_power_cut(&self, keep: &mut dyn FnMut() -> bool) -> Vec<u8> {
        let length =
            if self.bytes.len() == self.synced_length || keep() { self.bytes.len() } else { self.synced_length };
        let mut bytes = self.bytes.clone();
        bytes.resize(length.next_multiple_of(SECTOR), 0);
        for (sector, old) in &self.unsynced {
            let begin = sector * SECTOR;
            let Some(target) = bytes.get_mut(begin..begin + SECTOR) else {
                break;
            };
            let old = old.as_deref().unwrap_or(&[0; SECTOR]);
            // Truncated sectors have no new content.
            if *target != old[..] && (begin >= self.bytes.len() || !keep()) {
                target.copy_from_slice(old);
            }
        }
        bytes.truncate(length);
        bytes
    }
}

impl Drop for Content {
    fn drop(&mut self) {
        self.unlink();
    }
}

/// Numbers of the sectors that a range touches.
fn sectors(range: &Range<usize>) -> Range<usize> {
    if range.is_empty() { 0..0 } else { range.start / SECTOR..range.end.div_ceil(SECTOR) }
}
