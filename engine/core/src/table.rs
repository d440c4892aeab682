//! Tables that are sized by the venue's capacity limits, and links between their entries.

use alloc::vec::Vec;

/// The null link: no order, price level or slot.
pub(crate) const NONE: u32 = u32::MAX;

/// How many entries ahead a pass over all sessions or instruments prefetches. Most of them are not in the cache.
pub(crate) const PREFETCH_DISTANCE: u32 = 8;

/// Grows a table to `length` entries and writes each one, so that no later access takes a page
/// fault.
pub(crate) fn grow_table<T: Clone>(table: &mut Vec<T>, length: usize, value: T) {
    table.reserve_exact(length - table.len());
    table.resize(length, value);
}

/// Called every few microseconds while tables grow, so that the node can keep sending heartbeats.
pub(crate) type Progress<'a> = &'a mut dyn FnMut();

/// Bytes that are written between two calls of a [`Progress`].
const STEP_BYTES: usize = 16 << 10;
/// Table entries that are visited between two calls of a [`Progress`].
const STEP_ENTRIES: usize = 128;

/// [`grow_table`] for a table that may have gigabytes. It also moves the existing entries in steps.
pub(crate) fn grow_in_steps<T: Clone>(table: &mut Vec<T>, length: usize, value: T, progress: Progress<'_>) {
    assert!(length >= table.len(), "a table never shrinks");
    let step = STEP_BYTES.div_ceil(size_of::<T>());
    if length > table.capacity() {
        let before = core::mem::replace(table, Vec::with_capacity(length));
        for entries in before.chunks(step) {
            table.extend_from_slice(entries);
            progress();
        }
    }
    while table.len() < length {
        table.resize(length.min(table.len() + step), value.clone());
        progress();
    }
}

/// Reports progress while `entries` are visited.
pub(crate) fn in_steps<I: IntoIterator>(entries: I, progress: Progress<'_>) -> impl Iterator<Item = I::Item> {
    entries.into_iter().enumerate().map(|(at, entry)| {
        if at % STEP_ENTRIES == STEP_ENTRIES - 1 {
            progress();
        }
        entry
    })
}
