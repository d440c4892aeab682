//! The database's file, with a checksum for each page.
//!
//! redb verifies its own checksums only in a pass over the whole file. On any other read, a damaged page would give a
//! wrong answer or a panic.
//!
//! ```text
//! header, at 0:                0  the number of pages that the file has at least, u64
//! block N, at 8 + N × 4,100:   0  CRC-32C of N and the page   4  page N
//! ```
//! redb overwrites only its header, at the start of page 0. That shares a disk sector with its checksum, so a power
//! loss cannot separate them.
//!
//! A copy of a file that was in use has pages of different ages, each with a valid checksum. Only redb's pass finds
//! that. So a second file has a *receipt*: the inode, and the checksum of page 0 as it was last written. A restored
//! copy does not match it.

use redb::{BackendError, StorageBackend};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, OnceLock};

pub const HEADER_BYTES: usize = 8;
const PAGE_BYTES: usize = 4096;
const CHECKSUM_BYTES: usize = 4;
pub const BLOCK_BYTES: usize = CHECKSUM_BYTES + PAGE_BYTES;

/// The storage backend for redb. It reports damage as [`ErrorKind::InvalidData`].
#[derive(Debug)]
pub struct CheckedFile {
    pub file: File,
    /// The file that gets the receipts. It is set only once the database is known to be consistent.
    pub receipt_file: Arc<OnceLock<File>>,
}

/// Opens or creates a file that only its owner can read.
pub fn open_private(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

impl CheckedFile {
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: open_private(path)?, receipt_file: Arc::default() })
    }

    /// Whether this is the file for which the receipt was written, with the same commit.
    pub fn matches(&self, receipt_file: &File) -> bool {
        let Ok(expected) = self.receipt() else { return false };
        let mut stored = vec![0; expected.len()];
        receipt_file.read_exact_at(&mut stored, 0).is_ok() && stored == expected
    }

    fn receipt(&self) -> io::Result<Vec<u8>> {
        let mut checksum = [0; CHECKSUM_BYTES];
        self.file.read_exact_at(&mut checksum, block_offset(0))?;
        Ok([&self.file.metadata()?.ino().to_le_bytes()[..], &checksum].concat())
    }

    fn read_block(&self, index: u64, block: &mut [u8; BLOCK_BYTES]) -> io::Result<()> {
        let result = self.file.read_exact_at(block, block_offset(index));
        result.map_err(|error| damage(format!("page {index} cannot be read: {error}")))
    }
}

impl StorageBackend for CheckedFile {
    fn len(&self) -> Result<u64, BackendError> {
        let length = self.file.metadata()?.len();
        if length == 0 {
            return Ok(0);
        }
        let pages = length / BLOCK_BYTES as u64;
        if length != block_offset(pages) {
            return Err(damage(format!("its {length} bytes are no whole number of pages")).into());
        }
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, 0)?;
        let expected = u64::from_le_bytes(header);
        if pages < expected {
            return Err(damage(format!("it has only {pages} of its {expected} pages")).into());
        }
        Ok(pages * PAGE_BYTES as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut block = [0; BLOCK_BYTES];
        let mut done = 0;
        while done < out.len() {
            let BlockPart { index, start, length } = locate(offset + done as u64, out.len() - done);
            self.read_block(index, &mut block)?;
            if block[..CHECKSUM_BYTES] != checksum(index, &block) {
                return Err(damage(format!("page {index} has a wrong checksum")).into());
            }
            out[done..][..length].copy_from_slice(&block[start..][..length]);
            done += length;
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let pages = length.div_ceil(PAGE_BYTES as u64);
        // In this order, a power loss never leaves fewer pages than the header states.
        if length > self.len()? {
            self.file.set_len(block_offset(pages))?;
            self.file.sync_data()?;
            self.file.write_all_at(&pages.to_le_bytes(), 0)?;
        } else {
            self.file.write_all_at(&pages.to_le_bytes(), 0)?;
            self.file.sync_data()?;
            self.file.set_len(block_offset(pages))?;
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()?;
        if let Some(receipt_file) = self.receipt_file.get() {
            receipt_file.sync_data()?;
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut block = [0; BLOCK_BYTES];
        let mut done = 0;
        while done < data.len() {
            let BlockPart { index, start, length } = locate(offset + done as u64, data.len() - done);
            if length < PAGE_BYTES {
                self.read_block(index, &mut block)?;
            }
            block[start..][..length].copy_from_slice(&data[done..][..length]);
            let checksum = checksum(index, &block);
            block[..CHECKSUM_BYTES].copy_from_slice(&checksum);
            self.file.write_all_at(&block, block_offset(index))?;
            if index == 0
                && let Some(receipt_file) = self.receipt_file.get()
            {
                receipt_file.write_all_at(&self.receipt()?, 0)?;
            }
            done += length;
        }
        Ok(())
    }
}

fn block_offset(index: u64) -> u64 {
    HEADER_BYTES as u64 + index * BLOCK_BYTES as u64
}

/// A range of bytes within the block `index`.
struct BlockPart {
    index: u64,
    start: usize,
    length: usize,
}

/// Finds the database's `length` bytes at `offset`, as far as they lie in one block.
fn locate(offset: u64, length: usize) -> BlockPart {
    let within = (offset % PAGE_BYTES as u64) as usize;
    BlockPart {
        index: offset / PAGE_BYTES as u64,
        start: CHECKSUM_BYTES + within,
        length: length.min(PAGE_BYTES - within),
    }
}

/// The checksum of a block's page. It includes the index, so that a page in the wrong place is noticed.
fn checksum(index: u64, block: &[u8; BLOCK_BYTES]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append(crc32c::crc32c(&index.to_le_bytes()), &block[CHECKSUM_BYTES..]).to_le_bytes()
}

fn damage(text: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text)
}
