//! A shared mapping of the metrics file, as atomic words.
#![allow(unsafe_code)]

use memmap2::{MmapOptions, MmapRaw};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};

#[derive(Debug)]
pub(super) struct Mapping(MmapRaw);

impl Mapping {
    /// Maps the file with its pages present, so that the first write of a cell causes no page fault.
    pub fn for_writing(file: &File) -> io::Result<Self> {
        MmapOptions::new().populate().map_raw(file).map(Self)
    }

    /// A copy of `bytes` that no other process can read.
    pub fn private(bytes: &[u8]) -> io::Result<Self> {
        let mut memory = MmapOptions::new().len(bytes.len()).map_anon()?;
        memory.copy_from_slice(bytes);
        Ok(Self(memory.into()))
    }

    /// Use only relaxed loads on the result: other atomic operations are undefined on read-only memory.
    pub fn for_reading(file: &File) -> io::Result<Self> {
        MmapOptions::new().map_raw_read_only(file).map(Self)
    }

    #[inline(always)]
    pub fn words(&self) -> &[AtomicU64] {
        // SAFETY: the mapping begins at a page, has this length and lives as long as `self`. After the file has got its
        // name, every process accesses it only as atomic words, and the node never truncates it.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().cast(), self.0.len() / 8) }
    }

    /// Loads the first `length` words in ascending order, on which the ring of warnings depends.
    pub fn copy(&self, length: usize) -> Vec<u64> {
        let mut words = Vec::with_capacity(length);
        for word in &self.words()[..length] {
            words.push(word.load(Ordering::Relaxed));
            fence(Ordering::Acquire);
        }
        words
    }
}

/// A run of words of a mapping, which it keeps alive. Access needs no bounds check.
#[derive(Clone, Debug)]
pub(super) struct Cells {
    mapping: Arc<Mapping>,
    start: usize,
    length: usize,
}

impl Cells {
    pub fn new(mapping: &Arc<Mapping>, start: usize, length: usize) -> Self {
        assert!(length > 0 && start + length <= mapping.words().len());
        Self { mapping: Arc::clone(mapping), start, length }
    }

    #[inline(always)]
    pub fn all(&self) -> &[AtomicU64] {
        // SAFETY: `new` has checked the range, and the mapping never changes its length.
        unsafe { self.mapping.words().get_unchecked(self.start..self.start + self.length) }
    }

    #[inline(always)]
    pub fn first(&self) -> &AtomicU64 {
        // SAFETY: as in `all`; the range is not empty.
        unsafe { self.mapping.words().get_unchecked(self.start) }
    }
}
