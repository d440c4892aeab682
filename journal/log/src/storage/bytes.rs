//! The read-only bytes of a whole file, from a mapping or from memory.
#![allow(unsafe_code)]

use super::sigbus::{self, Registration};
use memmap2::{Advice, Mmap, MmapMut};
use std::fs::File;
use std::io;
use std::ops::Deref;
use std::os::fd::AsRawFd;

/// The content of a file, aligned to at least 8 bytes.
///
/// A block that the disk cannot read appears as [`super::UNREADABLE_BLOCK`]. The kernel may evict a page and fail to
/// read it again, so bytes can change after they were verified: check [`Self::has_failed`] after using them.
#[derive(Debug)]
pub struct StorageBytes(Source);

#[derive(Debug)]
enum Source {
    Mapped(Registration, Mmap, Pages),
    Memory { words: Vec<u64>, length: usize, has_failed: bool },
}

/// The pages of the mapped file in the page cache. This field comes after the mapping, because mapped pages cannot be
/// dropped.
#[derive(Debug)]
struct Pages {
    file: File,
    keep_cached: bool,
}

impl Drop for Pages {
    fn drop(&mut self) {
        if !self.keep_cached {
            crate::host::os::drop_pages(&self.file);
        }
    }
}

impl StorageBytes {
    /// Maps `file`. Its pages are read when they are first touched, and released when this value is dropped.
    pub(super) fn map(file: File) -> io::Result<Self> {
        if file.metadata()?.len() == 0 {
            return Ok(Self::copy_of(&[]));
        }
        // SAFETY: journal files are written only beyond what a reader has verified, or identically,
        // and are never shortened while the journal's lock is held; readers verify before they
        // trust. Pages that cannot be read, or that were truncated externally, are replaced by `sigbus`.
        let map = unsafe { Mmap::map(&file)? };
        let Some(registration) = Registration::new(&map, &file) else {
            return Self::read(&file, map.len());
        };
        // This is only advice. If the kernel refuses it, reading is slower.
        let _ = map.advise(Advice::Sequential);
        let keep_cached = true;
        Ok(Self(Source::Mapped(registration, map, Pages { file, keep_cached })))
    }

    fn read(file: &File, length: usize) -> io::Result<Self> {
        let mut blocks = MmapMut::map_anon(length.next_multiple_of(crate::BLOCK_LENGTH as usize))?;
        let is_readable = sigbus::read_blocks(file.as_raw_fd(), 0, length, &mut blocks, &sigbus::RETRY_PAUSES);
        Ok(Self::of_read(&blocks[..length], !is_readable))
    }

    /// Whether a block could not be read so far. It covers at least the bytes that were accessed.
    #[inline]
    pub fn has_failed(&self) -> bool {
        match &self.0 {
            Source::Mapped(registration, ..) => registration.has_failed(),
            Source::Memory { has_failed, .. } => *has_failed,
        }
    }

    /// Returns a read error for the file `name` if [`Self::has_failed`].
    pub(crate) fn check_readable(&self, name: &str) -> Result<(), super::StorageError> {
        if self.has_failed() { Err(super::unreadable_error(name)) } else { Ok(()) }
    }

    /// Requests huge pages, which are read in one operation and mapped by one fault. Use it for
    /// immutable files that are read in full: direct writes would have to invalidate the pages that
    /// were read ahead.
    pub(crate) fn prefer_huge_pages(&self) {
        if let Source::Mapped(_, map, _) = &self.0 {
            // This is only advice.
            let _ = map.advise(Advice::HugePage);
        }
    }

    /// Evicts the file's pages from the page cache when this value is dropped. Use it for files
    /// that may still be written: while a file has cached pages, each direct write must invalidate
    /// those that it overwrites, and completes in a kernel worker on the writer's core.
    pub(crate) fn evict_on_drop(&mut self) {
        if let Source::Mapped(.., pages) = &mut self.0 {
            pages.keep_cached = false;
        }
    }

    /// Makes a copy in memory, with the alignment that records need.
    pub(crate) fn copy_of(bytes: &[u8]) -> Self {
        Self::of_read(bytes, false)
    }

    /// Like [`Self::copy_of`], for the result of a read in which blocks may have been unreadable.
    pub(super) fn of_read(bytes: &[u8], has_failed: bool) -> Self {
        let (whole, rest) = bytes.as_chunks::<8>();
        // Only one pass and no branch for each word, because files in memory are copied for each reader.
        let mut words = Vec::with_capacity(whole.len() + 1);
        words.extend(whole.iter().map(|word| u64::from_ne_bytes(*word)));
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        words.push(u64::from_ne_bytes(last));
        Self(Source::Memory { words, length: bytes.len(), has_failed })
    }
}

impl Deref for StorageBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Source::Mapped(_, map, _) => map,
            // SAFETY: `length` is at most eight times the words (`of_read`); u8 has no alignment and no
            // invalid value; the words live as long as `self`.
            Source::Memory { words, length, .. } => unsafe {
                std::slice::from_raw_parts(words.as_ptr().cast(), *length)
            },
        }
    }
}
