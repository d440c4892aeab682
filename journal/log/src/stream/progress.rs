//! How much of each stream is written. The writer updates it, and any number of readers read it without a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How much is in a stream's file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Written {
    /// The number of packets, which is also the number of the last one.
    pub count: u64,
    /// Bytes of the file, including checksums.
    pub bytes: u64,
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct Slot {
    count: AtomicU64,
    bytes: AtomicU64,
}

/// The written extent of each stream: one slot per stream, in order of creation.
#[derive(Debug)]
pub struct StreamProgress {
    /// Counts trading sessions. It is odd while one begins.
    day: AtomicU64,
    slots: Box<[Slot]>,
}

impl StreamProgress {
    pub(super) fn new(slots: usize) -> Arc<Self> {
        let slots = (0..slots).map(|_| Slot::default()).collect();
        Arc::new(Self {
            day: AtomicU64::new(0),
            slots,
        })
    }

    pub(super) fn begin_day(&self) {
        self.day.fetch_add(1, Ordering::SeqCst);
        for slot in &self.slots {
            slot.count.store(0, Ordering::SeqCst);
            slot.bytes.store(0, Ordering::SeqCst);
        }
        self.day.fetch_add(1, Ordering::SeqCst);
    }

    /// Identifies the trading session. It is 0 only before the first one.
    pub fn day(&self) -> u64 {
        self.day.load(Ordering::SeqCst)
    }

    /// Publishes how much is in the file. The bytes are in the file before this is called. Within a
    /// day they shrink only by a truncation before there is any reader.
    pub(super) fn publish(&self, slot: usize, written: Written) {
        if let Some(slot) = self.slots.get(slot) {
            slot.bytes.store(written.bytes, Ordering::Release);
            slot.count.store(written.count, Ordering::Release);
        }
    }

    /// Returns what is in the file of `slot` in trading session `day`; `None` if that session is over.
    ///
    /// `bytes` may already include packets after `count`.
    pub fn written(&self, slot: usize, day: u64) -> Option<Written> {
        let slot = self.slots.get(slot)?;
        let before = self.day();
        let count = slot.count.load(Ordering::Acquire);
        let bytes = slot.bytes.load(Ordering::Acquire);
        (before == day && self.day() == day).then_some(Written { count, bytes })
    }
}
