//! Software prefetch of cache lines.
//!
//! This is a separate crate so that its callers need no unsafe code. A prefetch affects only speed:
//! it never reads a value, writes, faults or blocks.
#![no_std]
#![allow(unsafe_code)]

/// Prefetches the first cache line of `elements[at]`. An out-of-range `at` is clamped to the last
/// element, without a branch.
#[inline(always)]
pub fn prefetch<T>(elements: &[T], at: usize) {
    let last = elements.len().wrapping_sub(1);
    hint(elements.as_ptr().wrapping_add(at.min(last)));
}

/// Like [`prefetch`], for an index that is nearly always in range. Then a branch costs less than the clamp.
#[inline(always)]
pub fn prefetch_if_present<T>(elements: &[T], at: usize) {
    if let Some(element) = elements.get(at) {
        hint(element);
    }
}

/// Prefetches the first cache line of `value`.
#[inline(always)]
pub fn prefetch_line<T>(value: &T) {
    hint(value);
}

#[inline(always)]
fn hint<T>(address: *const T) {
    #[cfg(target_arch = "x86_64")]
    {
        use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: every x86-64 processor has this instruction. It reads no value, and no address makes it fault.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Counts the orders, levels and tree nodes that the core visits, in debug builds only. Tests use
/// it to check that the cost of a request does not grow with the number of resting orders. The
/// counter lives here because the core must hold no state that the log does not determine.
pub mod work {
    #[cfg(debug_assertions)]
    static STEPS: core::sync::atomic::AtomicU64 = core::sync::atomic::AtomicU64::new(0);

    /// Counts one visit to an order, a price level or a node of a search tree.
    #[inline(always)]
    pub fn step() {
        #[cfg(debug_assertions)]
        STEPS.fetch_add(1, core::sync::atomic::Ordering::Relaxed);
    }

    /// Number of visits so far, in the whole process.
    #[cfg(debug_assertions)]
    pub fn steps() -> u64 {
        STEPS.load(core::sync::atomic::Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_index_causes_a_fault() {
        let values = [1u64, 2, 3];
        for at in [0, 2, 3, usize::MAX] {
            prefetch(&values, at);
            prefetch_if_present(&values, at);
            prefetch::<u64>(&[], at);
        }
        prefetch_line(&());
        assert_eq!(values, [1, 2, 3]);
    }
}
