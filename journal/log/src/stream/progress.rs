//! How much of each stream is written. The writer updates it, and any number of readers read it without a lock.

use super::{STREAM_SESSIONS_MAX, StreamMarks, Written};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Sessions per page of the table.
const PAGE_SLOTS: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Slot {
    count: AtomicU64,
    bytes: AtomicU64,
    /// See [`super::StreamMark::before`].
    before: AtomicU64,
}

/// The written extent of each stream, by session id.
#[derive(Debug)]
pub struct StreamProgress {
    /// Counts trading days. It is odd while one begins.
    day: AtomicU64,
    files_version: AtomicU64,
    /// The writer allocates a page for its first stream. Pages never move, so the table grows while it is read.
    pages: Box<[OnceLock<Box<[Slot]>>]>,
}

impl StreamProgress {
    pub(super) fn new() -> Arc<Self> {
        let pages = (0..STREAM_SESSIONS_MAX / PAGE_SLOTS).map(|_| OnceLock::new());
        Arc::new(Self { day: AtomicU64::new(0), files_version: AtomicU64::new(0), pages: pages.collect() })
    }

    /// Each session in `marks` must have a slot.
    pub(super) fn begin_day(&self, marks: &StreamMarks) {
        self.day.fetch_add(1, Ordering::SeqCst);
        // Slots and marks are both in the order of the session ids. A reader that acquires one of the new values also
        // sees that the day has changed.
        let mut marks = marks.all().peekable();
        for (session, slot) in self.slots() {
            slot.count.store(0, Ordering::Release);
            slot.bytes.store(0, Ordering::Release);
            let before = marks.next_if(|(marked, _)| *marked == session).map_or(0, |(_, mark)| mark.before);
            slot.before.store(before, Ordering::Release);
        }
        assert!(marks.next().is_none(), "a session has no slot");
        self.day.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn allocate(&self, session: u32) -> &Slot {
        let page = self.pages[session as usize / PAGE_SLOTS]
            .get_or_init(|| (0..PAGE_SLOTS).map(|_| Slot::default()).collect());
        &page[session as usize % PAGE_SLOTS]
    }

    fn slot(&self, session: u32) -> Option<&Slot> {
        let page = self.pages.get(session as usize / PAGE_SLOTS)?.get()?;
        Some(&page[session as usize % PAGE_SLOTS])
    }

    fn slots(&self) -> impl Iterator<Item = (u32, &Slot)> {
        let pages = (0u32..).step_by(PAGE_SLOTS).zip(&self.pages);
        let pages = pages.filter_map(|(first, page)| Some((first..).zip(page.get()?)));
        pages.flatten()
    }

    /// The number of a session's messages before the day that is being written. To know which day that is, check
    /// [`Self::day`] before and after.
    pub fn before(&self, session: u32) -> u64 {
        self.slot(session).map_or(0, |slot| slot.before.load(Ordering::SeqCst))
    }

    /// Makes the writer and the readers open their files again, because one was repaired. It may have been deleted
    /// before.
    pub fn reopen_files(&self) {
        self.files_version.fetch_add(1, Ordering::Release);
    }

    /// Changes with each [`Self::reopen_files`].
    pub fn files_version(&self) -> u64 {
        self.files_version.load(Ordering::Acquire)
    }

    /// Identifies the trading day. It is 0 only before the first one.
    pub fn day(&self) -> u64 {
        self.day.load(Ordering::SeqCst)
    }

    /// Publishes how much is in the file. The bytes are in the file before this is called. Within a
    /// day they shrink only by a truncation before there is any reader.
    pub(super) fn publish(&self, session: u32, written: Written) {
        let slot = self.allocate(session);
        slot.bytes.store(written.bytes, Ordering::Release);
        slot.count.store(written.count, Ordering::Release);
    }

    /// The sessions that have packets in their files.
    pub fn sessions(&self) -> impl Iterator<Item = u32> {
        let has_packets = |(_, slot): &(u32, &Slot)| slot.count.load(Ordering::Relaxed) != 0;
        self.slots().filter(has_packets).map(|(session, _)| session)
    }

    /// Returns what is in the file of `session` on trading day `day`; `None` if that day is over.
    ///
    /// `bytes` may already include packets after `count`.
    pub fn written(&self, session: u32, day: u64) -> Option<Written> {
        let before = self.day();
        let written = self.slot(session).map(|slot| {
            let count = slot.count.load(Ordering::Acquire);
            let bytes = slot.bytes.load(Ordering::Acquire);
            Written { count, bytes }
        });
        (before == day && self.day() == day).then(|| written.unwrap_or_default())
    }
}
