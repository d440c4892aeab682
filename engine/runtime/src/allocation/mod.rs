//! The global allocator of the binaries. It counts heap allocations and places large tables in huge pages.
//!
//! The count covers all threads, and shows that a running node does not allocate per order. Random
//! access to a large table in 4 KiB pages mostly misses the TLB. Large blocks that are written at
//! once are therefore packed into transparent huge pages, or into normal pages if the kernel has
//! none. All other blocks, including those that `calloc` zeroes lazily, come from the system allocator.
#![allow(unsafe_code)]

mod arena;

use arena::{Arena, EMPTY, HUGE_PAGE, MAPPING_MIN, PAGE, Span, block_length, mapping_length};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A binary installs this with `#[global_allocator]`.
#[derive(Debug)]
pub struct CountingAllocator;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static ARENA: Mutex<Arena> = Mutex::new(Arena::new());
/// The part of the offered [`Prefaulted`] memory that the arena has not taken.
static OFFERED: Mutex<Span> = Mutex::new(EMPTY);

thread_local! {
    static USES_PREFAULTED: Cell<bool> = const { Cell::new(false) };
}

/// Blocks of at least this size go into huge pages. Smaller ones are numerous and short-lived.
const LARGE_MIN: usize = 128 << 10;
/// Zeroed blocks of at least this size are advised as huge pages, because start-up takes one page
/// fault per page that it touches.
const ZEROED_MIN: usize = 8 << 20;

/// The alignment of `calloc`. A zeroed block that needs more is written at once.
const CALLOC_ALIGN: usize = 16;

/// Cache colouring: each block starts at a different cache line of its first page. Otherwise,
/// entries with the same index in different tables would compete for one L1 set.
const LINE: usize = 64;
const COLOURS: usize = PAGE / LINE;

fn arena() -> MutexGuard<'static, Arena> {
    ARENA.lock().unwrap_or_else(PoisonError::into_inner)
}

fn offered() -> MutexGuard<'static, Span> {
    OFFERED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_large(layout: Layout) -> bool {
    layout.size() >= LARGE_MIN && layout.align() <= LINE
}

/// The values of `madvise` that leave the contents of memory unchanged.
#[repr(i32)]
enum Advice {
    HugePages = libc::MADV_HUGEPAGE,
    /// Since Linux 5.14.
    Prefault = libc::MADV_POPULATE_WRITE,
}

/// Applies the advice to the aligned huge pages within `span`. Has no effect if the kernel does not support it.
fn advise(span: Span, advice: Advice) {
    let begin = span.begin.next_multiple_of(HUGE_PAGE);
    if span.end < begin + HUGE_PAGE {
        return;
    }
    let length = (span.end - begin) / HUGE_PAGE * HUGE_PAGE;
    let begin = ptr::with_exposed_provenance_mut(begin);
    // SAFETY: the range is whole pages that this allocator owns, and the advice does not modify
    // them.
    unsafe { libc::madvise(begin, length, advice as i32) };
}

/// Maps `length` bytes, aligned to a huge page. Returns `None` if `mmap` fails.
fn map(length: usize) -> Option<Span> {
    let mapped = length.checked_add(HUGE_PAGE)?;
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: an anonymous mapping at an address that the kernel chooses cannot alias existing
    // memory.
    let pointer = unsafe { libc::mmap(ptr::null_mut(), mapped, access, kind, -1, 0) };
    if pointer == libc::MAP_FAILED {
        return None;
    }
    let first = pointer.expose_provenance();
    let begin = first.next_multiple_of(HUGE_PAGE);
    let span = Span { begin, end: begin + length };
    unmap(Span { begin: first, end: begin });
    unmap(Span { begin: span.end, end: first + mapped });
    advise(span, Advice::HugePages);
    Some(span)
}

/// Returns unused whole pages to the kernel.
fn unmap(span: Span) {
    if span.length() != 0 {
        // SAFETY: the pages were mapped by `map` and contain no block.
        unsafe { libc::munmap(ptr::with_exposed_provenance_mut(span.begin), span.length()) };
    }
}

/// Allocates a large block. Returns null on failure, and the caller falls back to the system
/// allocator.
fn allocate_large(size: usize) -> *mut u8 {
    let mut arena = arena();
    let begin = size.checked_add(PAGE).and_then(block_length).and_then(|length| {
        if !arena.has_capacity() {
            return None;
        }
        if let Some(begin) = arena.allocate(length) {
            return Some(begin);
        }
        let mapped = mapping_length(length)?;
        arena.add(take_offered(mapped).or_else(|| map(mapped))?);
        arena.allocate(length)
    });
    // The factor is odd, so all lines are used before one is used again.
    let line = arena.blocks().wrapping_mul(23) % COLOURS;
    begin.map_or(ptr::null_mut(), |begin| ptr::with_exposed_provenance_mut(begin + line * LINE))
}

/// Returns whether a block came from `allocate_large` rather than from the system allocator.
fn is_ours(pointer: *mut u8, layout: Layout) -> bool {
    is_large(layout) && arena().contains(pointer.addr())
}

/// Frees a block from `allocate_large`.
fn free_large(pointer: *mut u8, size: usize) {
    let begin = pointer.addr() / PAGE * PAGE;
    let length = block_length(size + PAGE).unwrap_or(0);
    let emptied = arena().free(begin, length);
    if let Some(mapping) = emptied {
        unmap(mapping);
    }
}

// SAFETY: small, lazily zeroed and over-aligned blocks go to the system allocator unchanged. A large
// block is aligned to a cache line, has at least the requested size, and overlaps no other block
// until it is freed.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        if is_large(layout) {
            let pointer = allocate_large(layout.size());
            if !pointer.is_null() {
                return pointer;
            }
        }
        // SAFETY: the caller upholds GlobalAlloc's contract, which is System's.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        if is_ours(pointer, layout) {
            return free_large(pointer, layout.size());
        }
        // SAFETY: `pointer` came from System with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // glibc does not reuse such a block for the next one of the same size, and keeps it resident.
        if is_large(layout) && layout.align() > CALLOC_ALIGN {
            // SAFETY: the caller upholds the same contract.
            let pointer = unsafe { self.alloc(layout) };
            if !pointer.is_null() {
                // SAFETY: the block has this length.
                unsafe { pointer.write_bytes(0, layout.size()) };
            }
            return pointer;
        }
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        // SAFETY: as for `alloc`.
        let pointer = unsafe { System.alloc_zeroed(layout) };
        if layout.size() >= ZEROED_MIN && !pointer.is_null() {
            let begin = pointer.expose_provenance();
            advise(Span { begin, end: begin + layout.size() }, Advice::HugePages);
        }
        pointer
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let ours = is_ours(pointer, layout);
        if ours
            && size.checked_add(PAGE).and_then(block_length) == block_length(layout.size() + PAGE)
            && size >= LARGE_MIN
        {
            ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
            return pointer;
        }
        let grows_large = layout.size() < LARGE_MIN && size >= LARGE_MIN;
        if !ours && !grows_large {
            ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
            // SAFETY: as for `alloc` and `dealloc`.
            return unsafe { System.realloc(pointer, layout, size) };
        }
        // SAFETY: `layout` is valid, and the caller guarantees that `size` is non-zero and does not
        // overflow when aligned.
        let new = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        // SAFETY: `new` has a non-zero size.
        let moved = unsafe { self.alloc(new) };
        if !moved.is_null() {
            // SAFETY: the blocks are distinct, and both have at least this length.
            unsafe { ptr::copy_nonoverlapping(pointer, moved, layout.size().min(size)) };
            // SAFETY: the caller relinquishes the old block.
            unsafe { self.dealloc(pointer, layout) };
        }
        moved
    }
}

/// Memory whose page faults a worker takes in advance, for tables that another thread is about to allocate.
#[derive(Debug)]
pub struct Prefaulted {
    span: Span,
    resident_bytes: usize,
}

/// While this exists, the arena takes new mappings from [`Prefaulted`] memory. Dropping it frees the rest.
#[derive(Debug)]
#[must_use]
pub struct Offer(());

impl Prefaulted {
    /// Reserves address space for tables of this total size. Returns `None` if `mmap` fails.
    pub fn new(bytes: usize) -> Option<Self> {
        // The arena rounds each of its mappings up.
        let span = map(mapping_length(bytes.checked_add(2 * MAPPING_MIN)?)?)?;
        Some(Self { span, resident_bytes: 0 })
    }

    pub fn resident_bytes(&self) -> usize {
        self.resident_bytes
    }

    /// Faults in the next huge page. No other thread can map memory meanwhile, so a call does no more than that.
    pub fn advance(&mut self) {
        assert!(self.resident_bytes < self.span.length(), "all pages are resident");
        let begin = self.span.begin + self.resident_bytes;
        advise(Span { begin, end: begin + HUGE_PAGE }, Advice::Prefault);
        self.resident_bytes += HUGE_PAGE;
    }

    /// Offers the memory to the threads that have called [`use_prefaulted`], and frees that of an earlier offer.
    pub fn offer(mut self) -> Offer {
        std::mem::swap(&mut self.span, &mut *offered());
        Offer(())
    }
}

impl Drop for Prefaulted {
    fn drop(&mut self) {
        unmap(self.span);
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        let rest = std::mem::replace(&mut *offered(), EMPTY);
        unmap(rest);
    }
}

/// Lets the calling thread use every [`Offer`] from now on.
pub fn use_prefaulted() {
    USES_PREFAULTED.set(true);
}

/// Splits a mapping off the offered memory. From then on, it is unmapped like any other.
fn take_offered(length: usize) -> Option<Span> {
    let mut rest = offered();
    if !USES_PREFAULTED.get() || rest.length() < length {
        return None;
    }
    let begin = rest.begin;
    rest.begin += length;
    Some(Span { begin, end: rest.begin })
}

/// Number of allocations, including reallocations, since the process started.
pub fn count() -> u64 {
    ALLOCATIONS.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: CountingAllocator = CountingAllocator;

    fn is_in_arena<T>(table: &[T]) -> bool {
        arena().contains(table.as_ptr().addr())
    }

    /// Reads a field of `/proc/self/smaps` for the mapping that contains `address`.
    fn smaps(address: usize, field: &str) -> u64 {
        let text = std::fs::read_to_string("/proc/self/smaps").expect("smaps");
        let mut inside = false;
        for line in text.lines() {
            let range = line.split(' ').next().and_then(|range| range.split_once('-'));
            let ends = range.map(|(from, to)| [from, to].map(|n| usize::from_str_radix(n, 16)));
            if let Some([Ok(from), Ok(to)]) = ends {
                inside = (from..to).contains(&address);
            } else if inside && let Some(rest) = line.strip_prefix(field) {
                let digits = rest.trim_matches(|c: char| !c.is_ascii_digit());
                return digits.parse().expect("a number");
            }
        }
        0
    }

    /// Regression: tables below 8 MiB, and the ends of larger ones, were in 4 KiB pages. A venue
    /// with 10,000 orders had no huge page at all, and with a million orders every access missed
    /// the TLB.
    #[test]
    fn large_tables_use_huge_pages() {
        let enabled = "/sys/kernel/mm/transparent_hugepage/enabled";
        let mode = std::fs::read_to_string(enabled).unwrap_or_default();
        let table: Vec<u64> = (0..1 << 20).collect();
        assert!(is_in_arena(&table));
        if mode.is_empty() || mode.contains("[never]") {
            println!("SKIP: the kernel has no transparent huge pages: {mode:?}");
            return;
        }
        // The kernel may have no free huge pages, so check only eligibility.
        assert_eq!(smaps(table.as_ptr().addr(), "THPeligible:"), 1);
    }

    /// Regression: all tables were page-aligned, so entries with the same index competed for one L1
    /// set.
    #[test]
    fn blocks_start_at_different_cache_lines() {
        let tables: Vec<Vec<u8>> = (0..8).map(|_| Vec::with_capacity(1 << 20)).collect();
        let begins: std::collections::BTreeSet<usize> =
            tables.iter().map(|table| table.as_ptr().addr() % PAGE).collect();
        assert!(begins.len() > 4, "{begins:?}");
        assert!(begins.iter().all(|begin| begin.is_multiple_of(LINE)));
    }

    #[test]
    fn only_the_chosen_thread_gets_prefaulted_memory_and_keeps_it_after_the_offer() {
        // No gap of the arena is this long.
        const BYTES: usize = 64 << 20;
        let mut memory = Prefaulted::new(2 * BYTES).unwrap();
        memory.advance();
        let span = memory.span;
        let is_offered = |table: &Vec<u8>| (span.begin..span.end).contains(&table.as_ptr().addr());
        let offer = memory.offer();
        assert!(!is_offered(&Vec::with_capacity(BYTES)));
        use_prefaulted();
        assert!(!is_offered(&Vec::with_capacity(span.length())));
        let [mut first, mut second] = [BYTES; 2].map(Vec::with_capacity);
        assert!(is_offered(&first) && is_offered(&second));
        assert!(first.as_ptr().addr() + BYTES <= second.as_ptr().addr());
        drop(offer);
        assert_eq!(*offered(), EMPTY);
        first.push(1);
        drop(first);
        second.push(2);
        assert!(is_in_arena(&second));
    }

    /// A growing buffer moves from the system allocator to the arena, and then within the arena.
    #[test]
    fn realloc_preserves_contents() {
        let mut bytes: Vec<u8> = Vec::new();
        for at in 0..5_000_000_usize {
            bytes.push((at % 251) as u8);
        }
        assert!(is_in_arena(&bytes));
        for length in [3_000_000, 131_072, 131_071, 4_096, 10] {
            bytes.truncate(length);
            bytes.shrink_to_fit();
            let right = |(at, &byte): (usize, &u8)| byte == (at % 251) as u8;
            assert!(bytes.iter().enumerate().all(right), "at {length}");
        }
        assert!(!is_in_arena(&bytes));
    }

    /// Untouched zeroed memory must not become resident, regardless of earlier allocations.
    #[test]
    fn zeroed_blocks_use_system_allocator() {
        for _ in 0..3 {
            let dirty: Vec<u8> = (0..1 << 20).map(|at: usize| at as u8 | 1).collect();
            drop(dirty);
            let zeroed = vec![0u8; 1 << 20];
            assert!(!is_in_arena(&zeroed));
            assert!(zeroed.iter().all(|&byte| byte == 0));
        }
    }

    /// Regression: each password hash left its 19 MiB, aligned to a cache line, in glibc's heap. Eight logins
    /// added 134 MiB to the resident set for good.
    #[test]
    fn aligned_zeroed_blocks_use_arena() {
        let layout = Layout::from_size_align(1 << 20, LINE).expect("a layout");
        for _ in 0..3 {
            // SAFETY: the layout has a non-zero size.
            let pointer = unsafe { std::alloc::alloc_zeroed(layout) };
            assert!(is_ours(pointer, layout));
            // SAFETY: the block is initialised, has this length, and has no other reference.
            let bytes = unsafe { std::slice::from_raw_parts_mut(pointer, layout.size()) };
            assert!(bytes.iter().all(|&byte| byte == 0));
            bytes.fill(1);
            // SAFETY: the block was allocated with this layout.
            unsafe { std::alloc::dealloc(pointer, layout) };
        }
    }

    /// Exports and recovery allocate large buffers repeatedly. The resident set must not grow.
    #[test]
    fn freed_buffers_are_reused() {
        let length = |mib: usize| mib << 20;
        for round in 0..200 {
            let buffer = vec![1u8; length(1 + round % 7)];
            std::hint::black_box(&buffer);
        }
        // 800 MiB were allocated and freed. Other tests use large blocks at the same time.
        let status = std::fs::read_to_string("/proc/self/status").expect("status");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let digits = line.unwrap_or_default().trim_matches(|c: char| !c.is_ascii_digit());
        let resident_kib: u64 = digits.parse().expect("a number");
        assert!(resident_kib < 600 << 10, "{resident_kib} KiB");
    }

    #[test]
    fn over_aligned_blocks_use_system_allocator() {
        let layout = Layout::from_size_align(1 << 20, 1 << 16).expect("a layout");
        // SAFETY: the layout has a non-zero size, and the block is freed with the same layout.
        unsafe {
            let pointer = std::alloc::alloc(layout);
            assert!(!pointer.is_null() && pointer.addr().is_multiple_of(1 << 16));
            assert!(!arena().contains(pointer.addr()));
            std::alloc::dealloc(pointer, layout);
        }
    }
}
