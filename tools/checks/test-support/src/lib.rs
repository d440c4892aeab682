//! Support for the tests of every crate: the sizes of nightly runs, and a global allocator that counts allocations.
//!
//! Calling one of the functions below links this crate and thereby installs the allocator. It is separate from
//! `lockstep-test-venues` so that the tests of low-level crates do not have to build the whole node.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

static PROCESS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static THREAD: Cell<u64> = const { Cell::new(0) };
    static THREAD_BYTES: Cell<i64> = const { Cell::new(0) };
    static THREAD_SCANS: Cell<u64> = const { Cell::new(0) };
}

/// Returns `long` if `LOCKSTEP_LONG=1` is set. Use it for repetitions and amounts, never to leave out a distinct case.
///
/// The nightly task finds the long tests by searching for this function's name, so do not import it under another.
pub fn sized<T>(default: T, long: T) -> T {
    if std::env::var_os("LOCKSTEP_LONG").is_some_and(|value| value == "1") { long } else { default }
}

/// Allocations and reallocations by all threads so far, including those of the test harness.
pub fn process_allocations() -> u64 {
    PROCESS.load(Ordering::Relaxed)
}

/// Allocations and reallocations by the calling thread so far.
pub fn thread_allocations() -> u64 {
    THREAD.get()
}

/// Bytes that the calling thread has allocated so far, less those that it has freed.
pub fn thread_bytes() -> i64 {
    THREAD_BYTES.get()
}

/// Marks a scan of a whole table, so that a unit test can rule it out without measuring time.
pub fn count_scan() {
    THREAD_SCANS.set(THREAD_SCANS.get() + 1);
}

/// The calling thread's calls of [`count_scan`] so far.
pub fn thread_scans() -> u64 {
    THREAD_SCANS.get()
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn count(growth_bytes: i64) {
    PROCESS.fetch_add(1, Ordering::Relaxed);
    THREAD.set(THREAD.get() + 1);
    THREAD_BYTES.set(THREAD_BYTES.get() + growth_bytes);
}

// SAFETY: every call is forwarded to `System`.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc_zeroed`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as i64 - layout.size() as i64);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`, and `System` allocated the block.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        THREAD_BYTES.set(THREAD_BYTES.get() - layout.size() as i64);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`, and `System` allocated the block.
        unsafe { System.dealloc(pointer, layout) }
    }
}
