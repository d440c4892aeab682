//! What all directories of one disk in memory share: its free space, its time, and the behaviour of its write lanes.

use super::super::DiskSpace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// More than any test writes.
const SIZE_DEFAULT: u64 = 1 << 40;

#[derive(Debug)]
pub(super) struct Disk {
    size: AtomicU64,
    used: AtomicU64,
    /// The number of writes to files, including those before a power cut.
    writes: AtomicU64,
    /// Simulated time since the Unix epoch. It changes only when it is set.
    pub now_ns: Arc<AtomicU64>,
    /// Seed of lanes whose operations complete late and in any order; 0 = they complete at once.
    defer_seed: AtomicU64,
    /// Distinguishes files from their copies; see `FileId`.
    inode: AtomicU64,
    device: AtomicU64,
    /// The number of unfinished operations in such lanes.
    pub deferred: Arc<AtomicUsize>,
    pub is_losing_power: AtomicBool,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            size: AtomicU64::new(SIZE_DEFAULT),
            used: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            now_ns: Arc::default(),
            defer_seed: AtomicU64::new(0),
            inode: AtomicU64::new(0),
            device: AtomicU64::new(0),
            deferred: Arc::default(),
            is_losing_power: AtomicBool::new(false),
        }
    }
}

impl Disk {
    /// An empty disk of the same kind.
    pub fn another(&self) -> Self {
        let copy = |value: &AtomicU64| AtomicU64::new(value.load(Ordering::Relaxed));
        Self {
            size: copy(&self.size),
            used: AtomicU64::new(0),
            // The files of the new disk may differ from those of the old one.
            writes: AtomicU64::new(self.write_count() + 1),
            now_ns: Arc::new(copy(&self.now_ns)),
            defer_seed: copy(&self.defer_seed),
            inode: copy(&self.inode),
            device: copy(&self.device),
            deferred: Arc::default(),
            is_losing_power: AtomicBool::new(false),
        }
    }

    pub fn space(&self) -> DiskSpace {
        let size = self.size.load(Ordering::Relaxed);
        let free = size.saturating_sub(self.used.load(Ordering::Relaxed));
        DiskSpace { free, size }
    }

    pub fn set_size(&self, bytes: u64) {
        self.size.store(bytes, Ordering::Relaxed);
    }

    /// Reserves space. Returns false if there is too little.
    pub fn take(&self, bytes: usize) -> bool {
        let has_space = self.space().free >= bytes as u64;
        if has_space {
            self.take_unchecked(bytes);
        }
        has_space
    }

    pub fn take_unchecked(&self, bytes: usize) {
        self.used.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    pub fn note_write(&self) {
        self.writes.fetch_add(1, Ordering::Relaxed);
    }

    pub fn write_count(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    pub fn now_ns(&self) -> u64 {
        self.now_ns.load(Ordering::Relaxed)
    }

    pub fn set_now_ns(&self, now_ns: u64) {
        self.now_ns.store(now_ns, Ordering::Relaxed);
    }

    pub fn inode(&self) -> u64 {
        self.inode.load(Ordering::Relaxed)
    }

    pub fn renumber_inodes(&self) {
        self.inode.fetch_add(1, Ordering::Relaxed);
    }

    pub fn device(&self) -> u64 {
        self.device.load(Ordering::Relaxed)
    }

    pub fn renumber_device(&self) {
        self.device.fetch_add(1, Ordering::Relaxed);
    }

    pub fn defer_seed(&self) -> Option<u64> {
        let seed = self.defer_seed.load(Ordering::Relaxed);
        (seed != 0).then_some(seed)
    }

    pub fn defer(&self, seed: u64) {
        self.defer_seed.store(seed.max(1), Ordering::Relaxed);
    }
}
