//! The memory of a log buffer: its header block and its ring, which is mapped twice in a row.
//!
//! All unsafe access to this memory is here, in [`RingWriter`] and [`RingReader`]. Their checks make it sound: a writer
//! stores only after the published end, and only where every consumer and the journal's writer have finished. A reader
//! reads only published bytes that it still holds. The file belongs to one owner (mode 0600, locked); other processes
//! that write to it are not guarded against.
#![allow(unsafe_code)]

use super::layout::{
    self, COMMIT_INDEX, COMMIT_POSITION, CONSUMERS_MAX, DURABLE_POSITION, FREED_POSITION, HUGE_PAGE_LENGTH,
    IDENTITY_LENGTH, Identity, NO_CONSUMER, PUBLISHED_INDEX, PUBLISHED_POSITION, SEES_NO_TRUNCATION, TRUNCATION_COUNT,
};
use crate::batch::BATCH_HEADER_LENGTH;
use crate::primitives::position::BLOCK_LENGTH;
use crate::{LogPosition, LogTail};
use rustix::mm::{self, MapFlags, ProtFlags};
use std::ffi::c_void;
use std::fs::File;
use std::io;
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const HEADER_LENGTH: usize = BLOCK_LENGTH as usize;

/// The mapped memory. It is unmapped when the last agent drops its handle.
#[derive(Debug)]
pub struct Mapping {
    header: NonNull<u8>,
    /// `2 * ring_length` bytes. The second half shows the same memory as the first.
    ring: NonNull<u8>,
    ring_length: u64,
    memory_locked: bool,
    /// Whether uncommitted batches may be dropped. The ring then keeps all of them, and the block in which they begin.
    keeps_uncommitted: AtomicBool,
    /// Bytes that a leader may write past the commit position; `u64::MAX` = limited only by this
    /// ring.
    uncommitted_max: AtomicU64,
}

// SAFETY: the pointers are to memory owned by this value until drop; every access through `&self` is
// atomic, or goes through RingWriter (one per mapping, `&mut self`) and RingReader (published bytes only).
unsafe impl Send for Mapping {}
// SAFETY: as for Send.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps `file`, which must be long enough for header and ring. Locks the memory if the limits allow it.
    pub fn new(file: &File, identity: &Identity) -> io::Result<Self> {
        let ring_length = identity.ring_length;
        let offset = identity.ring_offset as usize;
        let ring_bytes = usize::try_from(ring_length).map_err(|_| io::ErrorKind::InvalidInput)?;
        let header = map_shared(ptr::null_mut(), file, 0, HEADER_LENGTH)?;
        let ring = match map_twice(file, offset, ring_bytes) {
            Ok(ring) => ring,
            Err(error) => {
                unmap(header, HEADER_LENGTH);
                return Err(error);
            }
        };
        // SAFETY: the range is the one mapped above; mlock changes residency only.
        let locked = unsafe { mm::mlock(ring.as_ptr().cast(), 2 * ring_bytes) };
        Ok(Self {
            header,
            ring,
            ring_length,
            memory_locked: locked.is_ok(),
            keeps_uncommitted: AtomicBool::new(false),
            uncommitted_max: AtomicU64::new(u64::MAX),
        })
    }

    pub fn set_uncommitted_max(&self, bytes: u64) {
        self.uncommitted_max.store(bytes, Ordering::Relaxed);
    }

    /// From now on, uncommitted bytes are never overwritten. Call it before the first store of a [`RingWriter`].
    pub fn keep_uncommitted(&self) {
        self.keeps_uncommitted.store(true, Ordering::Release);
    }

    /// Whether `mlock` succeeded, so that the ring cannot cause page faults.
    pub fn memory_locked(&self) -> bool {
        self.memory_locked
    }

    /// The counter at `offset` of the header block.
    #[inline]
    pub fn counter(&self, offset: usize) -> &AtomicU64 {
        assert!(offset >= IDENTITY_LENGTH && offset + 8 <= HEADER_LENGTH && offset.is_multiple_of(8));
        // SAFETY: in bounds and aligned (asserted; the mapping is page-aligned); counters are only
        // ever accessed as atomics, and live as long as `self`.
        unsafe { AtomicU64::from_ptr(self.header.as_ptr().add(offset).cast()) }
    }

    /// Initialises the memory. It writes, in this order: an invalid identity; the newest `bytes` of the log, from the
    /// start of the block that holds `committed` up to `tail`, then zeros to the end of the block; the counters; the
    /// identity with its magic last.
    pub fn initialise(&mut self, identity: &[u8; IDENTITY_LENGTH], committed: &LogTail, tail: &LogTail, bytes: &[u8]) {
        self.magic().store(0, Ordering::SeqCst);
        self.store_end(committed.position.block_floor(), tail.position, bytes);
        self.store_counters(committed, tail);
        let rest = IDENTITY_LENGTH - 8;
        // SAFETY: in bounds of the header block; `&mut self` excludes readers.
        unsafe {
            ptr::copy_nonoverlapping(identity[8..].as_ptr(), self.header.as_ptr().add(8), rest);
        }
        let magic = u64::from_le_bytes(crate::primitives::bytes::get_array(identity, 0));
        self.magic().store(magic, Ordering::SeqCst);
    }

    fn store_end(&mut self, begin: LogPosition, end: LogPosition, bytes: &[u8]) {
        assert_eq!(begin.0 + bytes.len() as u64, end.0, "the bytes must end at the tail");
        let length = (end.block_floor().0 + BLOCK_LENGTH - begin.0) as usize;
        assert!(length as u64 <= self.ring_length, "the bytes must fit the ring");
        let at = self.offset(begin);
        // SAFETY: `&mut self`: no reader or writer exists; at most one ring's length fits into the doubled ring.
        unsafe { ptr::write_bytes(self.ring.as_ptr().add(at), 0, length) };
        // SAFETY: the bytes are fewer than those just zeroed and do not overlap the ring.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), self.ring.as_ptr().add(at), bytes.len()) };
    }

    fn store_counters(&mut self, committed: &LogTail, tail: &LogTail) {
        let counters = [
            (PUBLISHED_POSITION, tail.position.0),
            (PUBLISHED_INDEX, tail.index),
            (DURABLE_POSITION, tail.position.0),
            (COMMIT_POSITION, committed.position.0),
            (COMMIT_INDEX, committed.index),
            (FREED_POSITION, committed.position.0),
            (TRUNCATION_COUNT, 0),
        ];
        for (offset, value) in counters {
            self.counter(offset).store(value, Ordering::SeqCst);
        }
        for slot in 0..CONSUMERS_MAX {
            self.counter(layout::consumer(slot)).store(NO_CONSUMER, Ordering::SeqCst);
        }
    }

    fn magic(&self) -> &AtomicU64 {
        // SAFETY: offset 0 of a page-aligned mapping that lives as long as `self`.
        unsafe { AtomicU64::from_ptr(self.header.as_ptr().cast()) }
    }

    fn offset(&self, position: LogPosition) -> usize {
        (position.0 & (self.ring_length - 1)) as usize
    }

    /// Returns the address of `position`, for the kernel. `length` bytes from there are mapped.
    pub fn pointer(&self, position: LogPosition, length: u64) -> *const u8 {
        assert!(length <= self.ring_length, "longer than the ring");
        // SAFETY: the offset is below ring_length and the length at most that: in the doubled mapping.
        unsafe { self.ring.as_ptr().add(self.offset(position)) }
    }

    /// The ring as one slice, for recovery from an earlier process's log buffer.
    pub fn ring_bytes(&mut self) -> &[u8] {
        // SAFETY: mapped and initialised memory; `&mut self` excludes writers for the slice's
        // lifetime.
        unsafe { std::slice::from_raw_parts(self.ring.as_ptr(), self.ring_length as usize) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        unmap(self.ring, 2 * self.ring_length as usize);
        unmap(self.header, HEADER_LENGTH);
    }
}

fn map_shared(at: *mut u8, file: &File, offset: usize, length: usize) -> io::Result<NonNull<u8>> {
    let fixed = if at.is_null() { MapFlags::empty() } else { MapFlags::FIXED };
    let flags = MapFlags::SHARED | MapFlags::POPULATE | fixed;
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: either a fresh mapping (`at` null), or one over a range that `map_twice` reserved and owns.
    let address = unsafe { mm::mmap(at.cast(), length, protection, flags, file, offset as u64) }?;
    checked(address)
}

/// Reserves twice the length of address space, then maps the ring's bytes into both halves.
fn map_twice(file: &File, offset: usize, length: usize) -> io::Result<NonNull<u8>> {
    let reserved = reserve_aligned(2 * length)?;
    // SAFETY: half of the reservation above, in bounds.
    let second = unsafe { reserved.as_ptr().add(length) };
    for half in [reserved.as_ptr(), second] {
        if let Err(error) = map_shared(half, file, offset, length) {
            unmap(reserved, 2 * length);
            return Err(error);
        }
    }
    Ok(reserved)
}

/// Reserves address space without access, aligned to a huge page, so that the file's huge pages are mapped as such.
fn reserve_aligned(length: usize) -> io::Result<NonNull<u8>> {
    let huge = HUGE_PAGE_LENGTH as usize;
    let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
    let whole = length + huge;
    let none = ProtFlags::empty();
    // SAFETY: a fresh anonymous mapping without access; touches no existing memory.
    let address = unsafe { mm::mmap_anonymous(ptr::null_mut(), whole, none, flags) }?;
    let reserved = checked(address)?;
    let skip = reserved.as_ptr().align_offset(huge);
    // SAFETY: at most a huge page into the reservation.
    let begin = unsafe { reserved.add(skip) };
    // SAFETY: the end of what is kept: at most the end of the reservation.
    let end = unsafe { begin.add(length) };
    for (unused, length) in [(reserved, skip), (end, huge - skip)] {
        if length > 0 {
            unmap(unused, length);
        }
    }
    Ok(begin)
}

fn checked(address: *mut c_void) -> io::Result<NonNull<u8>> {
    NonNull::new(address.cast()).ok_or_else(|| io::ErrorKind::OutOfMemory.into())
}

fn unmap(address: NonNull<u8>, length: usize) {
    // SAFETY: called once for a range this module mapped and that nothing refers to any more.
    let result = unsafe { mm::munmap(address.as_ptr().cast(), length) };
    debug_assert_eq!(result, Ok(()), "munmap of our own mapping");
}

/// Writes to a ring. Assertions reject any store to bytes that a reader may still hold.
///
/// There may be two writers, the appender's and the follower's, but only one is *active*. The bounds of the other one
/// are empty, so every store fails the normal check.
#[derive(Debug)]
pub struct RingWriter {
    mapping: Arc<Mapping>,
    published: LogPosition,
    /// Bytes before this may be written; set by the last [`Self::refresh`].
    ceiling: LogPosition,
    /// The published position was rewound, and a consumer may still hold truncated bytes. Nothing
    /// may be stored until it has released them.
    waits: bool,
}

/// Bounds of a writer that is not active: no byte is in them.
const NOTHING: (LogPosition, LogPosition) = (LogPosition(u64::MAX), LogPosition(0));

impl RingWriter {
    /// Creates a writer that is not active.
    pub(super) fn new(mapping: Arc<Mapping>) -> Self {
        let (published, ceiling) = NOTHING;
        Self { mapping, published, ceiling, waits: false }
    }

    /// The caller must make sure that no other writer is active (`Head` does this with a lock).
    pub(super) fn activate(&mut self) {
        let published = self.mapping.counter(PUBLISHED_POSITION);
        self.published = LogPosition(published.load(Ordering::Acquire));
        self.refresh();
    }

    pub(super) fn deactivate(&mut self) {
        assert!(!self.waits, "a truncation is in progress");
        (self.published, self.ceiling) = NOTHING;
    }

    pub fn is_active(&self) -> bool {
        self.published != NOTHING.0
    }

    pub fn ceiling(&self) -> LogPosition {
        self.ceiling
    }

    /// See [`Mapping::keep_uncommitted`].
    #[inline]
    pub fn keeps_uncommitted(&self) -> bool {
        self.mapping.keeps_uncommitted.load(Ordering::Relaxed)
    }

    /// Whether `end` is close enough to the commit position to fit in every peer's ring.
    #[inline]
    pub fn fits_peers(&self, end: LogPosition) -> bool {
        let max = self.mapping.uncommitted_max.load(Ordering::Relaxed);
        let commit = self.mapping.counter(COMMIT_POSITION);
        max == u64::MAX || {
            let commit = LogPosition(commit.load(Ordering::Acquire)).block_floor();
            end.0 <= commit.0.saturating_add(max)
        }
    }

    /// Recomputes the ceiling from the positions of the consumers and the journal's writer. Nothing
    /// else reads their counters.
    pub fn refresh(&mut self) {
        if !self.is_active() || self.waits {
            return;
        }
        let counter = |offset| self.mapping.counter(offset).load(Ordering::Acquire);
        // The journal writes the block of the durable position again when it is full, so it must stay.
        let mut freed = LogPosition(counter(DURABLE_POSITION)).block_floor().0;
        for slot in 0..CONSUMERS_MAX {
            freed = freed.min(counter(layout::consumer(slot)));
        }
        if self.mapping.keeps_uncommitted.load(Ordering::Acquire) {
            freed = freed.min(LogPosition(counter(COMMIT_POSITION)).block_floor().0);
        }
        self.mapping.counter(FREED_POSITION).store(freed, Ordering::Relaxed);
        self.ceiling = LogPosition(freed.saturating_add(self.mapping.ring_length));
    }

    /// Returns published bytes, if they are not overwritten yet.
    pub fn published_bytes(&self, position: LogPosition, length: u64) -> Option<&[u8]> {
        let end = position.0.checked_add(length)?;
        let kept = self.ceiling.0.saturating_sub(self.mapping.ring_length);
        if !self.is_active() || self.waits || position.0 < kept || end > self.published.0 {
            return None;
        }
        let at = self.mapping.offset(position);
        // SAFETY: published and within the last `ring_length` bytes before the ceiling, so fully stored and not
        // overwritten; a store needs `&mut self`, so none happens while the slice lives.
        Some(unsafe { std::slice::from_raw_parts(self.mapping.ring.as_ptr().add(at), length as usize) })
    }

    /// Rewinds the published position to `end`, after batch `index`. The truncated bytes stay
    /// intact until all consumers have acknowledged the truncation.
    pub fn rewind(&mut self, end: LogPosition, index: u64) {
        assert!(end <= self.published, "cannot rewind past the published position");
        let counter = |offset| self.mapping.counter(offset);
        assert!(end.0 >= counter(COMMIT_POSITION).load(Ordering::Acquire), "cannot truncate committed batches");
        counter(PUBLISHED_POSITION).store(end.0, Ordering::Release);
        counter(PUBLISHED_INDEX).store(index, Ordering::Release);
        counter(TRUNCATION_COUNT).fetch_add(1, Ordering::AcqRel);
        self.published = end;
        self.ceiling = NOTHING.1;
        self.waits = true;
    }

    /// Whether no consumer holds dropped bytes any more. Only then can the writer store again.
    pub fn is_rewind_acknowledged(&mut self) -> bool {
        let counter = |offset| self.mapping.counter(offset).load(Ordering::Acquire);
        let count = counter(TRUNCATION_COUNT);
        let seen = (0..CONSUMERS_MAX).all(|slot| {
            let seen = counter(layout::consumer_truncations(slot));
            counter(layout::consumer(slot)) == NO_CONSUMER || seen == SEES_NO_TRUNCATION || seen == count
        });
        if seen {
            self.waits = false;
            self.refresh();
        }
        seen
    }

    #[inline]
    fn check(&self, position: LogPosition, length: u64) -> usize {
        let end = position.0 + length;
        assert!(position >= self.published && end <= self.ceiling.0, "store outside the free ring");
        self.mapping.offset(position)
    }

    #[inline]
    pub fn copy(&mut self, position: LogPosition, bytes: &[u8]) {
        let at = self.check(position, bytes.len() as u64);
        // SAFETY: `check`: the range is neither published nor held by a consumer, so no slice in
        // this process refers to it; it lies in the doubled mapping, and `&mut self` is unique.
        unsafe {
            let target = self.mapping.ring.as_ptr().add(at);
            ptr::copy_nonoverlapping(bytes.as_ptr(), target, bytes.len());
        }
    }

    #[inline]
    pub fn zero(&mut self, from: LogPosition, to: LogPosition) {
        let at = self.check(from, to.0 - from.0);
        // SAFETY: as in `copy`.
        unsafe { ptr::write_bytes(self.mapping.ring.as_ptr().add(at), 0, (to.0 - from.0) as usize) };
    }

    /// Returns bytes that this writer has stored after the published position.
    #[inline]
    pub fn unpublished(&self, position: LogPosition, length: u64) -> &[u8] {
        let at = self.check(position, length);
        // SAFETY: as in `copy`; stores need `&mut self`, so none happens while the slice lives.
        unsafe { std::slice::from_raw_parts(self.mapping.ring.as_ptr().add(at), length as usize) }
    }

    /// Stores the header, its magic last, then moves the published position to `end`.
    #[inline]
    pub fn publish(&mut self, position: LogPosition, header: &[u8; BATCH_HEADER_LENGTH], end: LogPosition, index: u64) {
        assert!(end.0 >= position.0 + BATCH_HEADER_LENGTH as u64, "a batch is longer than its header");
        self.copy(position.plus(8), &header[8..]);
        let at = self.check(position, 8);
        let magic = u64::from_le_bytes(crate::primitives::bytes::get_array(header, 0));
        // SAFETY: in bounds (`check`) and 8-aligned, since batches are 64-aligned; see `copy`.
        let field = unsafe { AtomicU64::from_ptr(self.mapping.ring.as_ptr().add(at).cast()) };
        field.store(magic, Ordering::Release);
        self.mapping.counter(PUBLISHED_INDEX).store(index, Ordering::Relaxed);
        self.mapping.counter(PUBLISHED_POSITION).store(end.0, Ordering::Release);
        self.published = end;
    }
}

/// One consumer of a ring. Bytes that it has not released stay unchanged.
#[derive(Debug)]
pub struct RingReader {
    mapping: Arc<Mapping>,
    slot: usize,
    /// Everything before this is released.
    position: LogPosition,
    /// The end of the readable bytes; set by the last [`Self::poll_limit`].
    limit: LogPosition,
    /// Whether it reads only committed bytes, so that a truncation need not wait for it.
    committed_only: bool,
    /// The number of truncations that it has acknowledged.
    truncations: u64,
}

impl RingReader {
    /// The caller must ensure that no [`RingWriter`] is active yet and that `slot` is free.
    pub(super) fn new(mapping: Arc<Mapping>, slot: usize, position: LogPosition, committed_only: bool) -> Self {
        let truncations = mapping.counter(TRUNCATION_COUNT).load(Ordering::Acquire);
        let seen = if committed_only { SEES_NO_TRUNCATION } else { truncations };
        mapping.counter(layout::consumer_truncations(slot)).store(seen, Ordering::SeqCst);
        mapping.counter(layout::consumer(slot)).store(position.0, Ordering::SeqCst);
        Self { mapping, slot, position, limit: position, committed_only, truncations }
    }

    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// Loads the end of the readable log. No earlier slice is still borrowed (`&mut self`), so this
    /// also acknowledges a truncation to the writer.
    #[inline]
    pub fn poll_limit(&mut self) -> LogPosition {
        if self.committed_only {
            self.limit = self.load(COMMIT_POSITION);
            return self.limit;
        }
        let truncations = self.load(TRUNCATION_COUNT).0;
        self.limit = self.load(PUBLISHED_POSITION);
        if truncations != self.truncations || self.limit < self.position {
            self.rewind(truncations);
        }
        self.limit
    }

    /// Rewinds to the published position, and acknowledges the truncation to the waiting writer.
    #[cold]
    fn rewind(&mut self, truncations: u64) {
        self.position = self.position.min(self.limit);
        self.mapping.counter(layout::consumer(self.slot)).store(self.position.0, Ordering::Release);
        self.mapping.counter(layout::consumer_truncations(self.slot)).store(truncations, Ordering::Release);
        self.truncations = truncations;
    }

    #[inline]
    pub fn load(&self, offset: usize) -> LogPosition {
        LogPosition(self.mapping.counter(offset).load(Ordering::Acquire))
    }

    /// Returns published bytes that this consumer has not released.
    #[inline]
    pub fn slice(&self, position: LogPosition, length: u64) -> &[u8] {
        let end = position.0 + length;
        assert!(position >= self.position && end <= self.limit.0, "bytes not held");
        assert!(length <= self.mapping.ring_length);
        let at = self.mapping.offset(position);
        // SAFETY: published (Acquire in `poll_limit`), so fully stored; at or after this consumer's position, so the
        // writer may not store there before `release`, or `poll_limit` after a truncation, which both need `&mut self`.
        unsafe { std::slice::from_raw_parts(self.mapping.ring.as_ptr().add(at), length as usize) }
    }

    /// Releases everything before `position`.
    #[inline]
    pub fn release(&mut self, position: LogPosition) {
        assert!(position >= self.position, "release position regressed");
        if position > self.position {
            self.position = position;
            self.mapping.counter(layout::consumer(self.slot)).store(position.0, Ordering::Release);
        }
    }
}

impl Drop for RingReader {
    fn drop(&mut self) {
        self.mapping.counter(layout::consumer(self.slot)).store(NO_CONSUMER, Ordering::Release);
    }
}
