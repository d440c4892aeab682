//! How much of each stream is written. The writer updates it, and any number of readers read it without a lock.

use super::STREAM_SESSIONS_MAX;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Sessions per page of the table.
const PAGE_SLOTS: usize = 4096;

/// How much is in a stream's file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Written {
    /// The number of packets, which is also the number of the last one.
    pub count: u64,
    /// Bytes of the file, including checksums.
    pub bytes: u64,
}

#[derive(Debug, Default)]
struct Slot {
    count: AtomicU64,
    bytes: AtomicU64,
}

/// The written extent of each stream, by session id.
#[derive(Debug)]
pub struct StreamProgress {
    /// Counts trading sessions. It is odd while one begins.
    day: AtomicU64,
    /// The writer allocates a page for its first stream. Pages never move, so the table grows while it is read.
    pages: Box<[OnceLock<Box<[Slot]>>]>,
}

impl StreamProgress {
    pub(super) fn new() -> Arc<Self> {
        let pages = (0..STREAM_SESSIONS_MAX / PAGE_SLOTS).map(|_| OnceLock::new());
        Arc::new(Self {
            day: AtomicU64::new(0),
            pages: pages.collect(),
        })
    }

    pub(super) fn begin_day(&self) {
        self.day.fetch_add(1, Ordering::SeqCst);
        for slot in self.pages.iter().filter_map(OnceLock::get).flatten() {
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
    pub(super) fn publish(&self, session: u32, written: Written) {
        let page = self.pages[session as usize / PAGE_SLOTS]
            .get_or_init(|| (0..PAGE_SLOTS).map(|_| Slot::default()).collect());
        let slot = &page[session as usize % PAGE_SLOTS];
        slot.bytes.store(written.bytes, Ordering::Release);
        slot.count.store(written.count, Ordering::Release);
    }

    /// Returns what is in the file of `session` in trading session `day`; `None` if that trading session is over.
    ///
    /// `bytes` may already include packets after `count`.
    pub fn written(&self, session: u32, day: u64) -> Option<Written> {
        let before = self.day();
        let page = self.pages.get(session as usize / PAGE_SLOTS);
        let written = page.and_then(OnceLock::get).map(|page| {
            let slot = &page[session as usize % PAGE_SLOTS];
            let count = slot.count.load(Ordering::Acquire);
            let bytes = slot.bytes.load(Ordering::Acquire);
            Written { count, bytes }
        });
        (before == day && self.day() == day).then(|| written.unwrap_or_default())
    }
}
