//! The read-only bytes of a whole file, from a mapping or from memory.
#![allow(unsafe_code)]

use memmap2::{Advice, Mmap};
use std::fs::File;
use std::io;
use std::ops::Deref;

/// The content of a file, aligned to at least 8 bytes.
#[derive(Debug)]
pub struct StorageBytes(Source);

#[derive(Debug)]
enum Source {
    Mapped(Mmap, Pages),
    Memory(Vec<u64>, usize),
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
            crate::os::drop_pages(&self.file);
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
        // trust. Truncating a file externally causes SIGBUS in a live reader, as with any mapped
        // file.
        let map = unsafe { Mmap::map(&file)? };
        // This is only advice. If the kernel refuses it, reading is slower.
        let _ = map.advise(Advice::Sequential);
        let keep_cached = true;
        Ok(Self(Source::Mapped(map, Pages { file, keep_cached })))
    }

    /// Requests huge pages, which are read in one operation and mapped by one fault. Use it for
    /// immutable files that are read in full: direct writes would have to invalidate the pages that
    /// were read ahead.
    pub(crate) fn prefer_huge_pages(&self) {
        if let Source::Mapped(map, _) = &self.0 {
            // This is only advice.
            let _ = map.advise(Advice::HugePage);
        }
    }

    /// Evicts the file's pages from the page cache when this value is dropped. Use it for files
    /// that may still be written: while a file has cached pages, each direct write must invalidate
    /// those that it overwrites, and completes in a kernel worker on the writer's core.
    pub(crate) fn evict_on_drop(&mut self) {
        if let Source::Mapped(_, pages) = &mut self.0 {
            pages.keep_cached = false;
        }
    }

    /// Makes a copy in memory, with the alignment that records need.
    pub(crate) fn copy_of(bytes: &[u8]) -> Self {
        let (whole, rest) = bytes.as_chunks::<8>();
        // Only one pass and no branch for each word, because files in memory are copied for each reader.
        let mut words = Vec::with_capacity(whole.len() + 1);
        words.extend(whole.iter().map(|word| u64::from_ne_bytes(*word)));
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        words.push(u64::from_ne_bytes(last));
        Self(Source::Memory(words, bytes.len()))
    }
}

impl Deref for StorageBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Source::Mapped(map, _) => map,
            // SAFETY: `length` is at most eight times the words (`copy_of`); u8 has no alignment and no
            // invalid value; the words live as long as `self`.
            Source::Memory(words, length) => unsafe { std::slice::from_raw_parts(words.as_ptr().cast(), *length) },
        }
    }
}
