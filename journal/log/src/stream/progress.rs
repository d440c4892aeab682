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
    files_version: AtomicU64,
    /// The writer allocates a page for its first stream. Pages never move, so the table grows while it is read.
    pages: Box<[OnceLock<Box<[Slot]>>]>,
}

impl StreamProgress {
    pub(super) fn new() -> Arc<Self> {
        let pages = (0..STREAM_SESSIONS_MAX / PAGE_SLOTS).map(|_| OnceLock::new());
        Arc::new(Self {
            day: AtomicU64::new(0),
            files_version: AtomicU64::new(0),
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

    /// Makes the writer and the readers open their files again, because one was repaired. It may have been deleted before.
    pub fn reopen_files(&self) {
        self.files_version.fetch_add(1, Ordering::Release);
    }

    /// Changes with each [`Self::reopen_files`].
    pub fn files_version(&self) -> u64 {
        self.files_version.load(Ordering::Acquire)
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

    /// The sessions that have packets in their files.
    pub fn sessions(&self) -> impl Iterator<Item = u32> {
        let pages = (0u32..).step_by(PAGE_SLOTS).zip(&self.pages);
        let pages = pages.filter_map(|(first, page)| Some((first..).zip(page.get()?)));
        let has_packets = |(_, slot): &(u32, &Slot)| slot.count.load(Ordering::Relaxed) != 0;
        pages
            .flatten()
            .filter(has_packets)
            .map(|(session, _)| session)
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
