//! Tables that are sized by the venue's capacity limits, and links between their entries.

use alloc::vec::Vec;

/// The null link: no order, price level or slot.
pub(crate) const NONE: u32 = u32::MAX;

/// Grows a table to `length` entries and writes each one, so that no later access takes a page
/// fault.
pub(crate) fn grow_table<T: Clone>(table: &mut Vec<T>, length: usize, value: T) {
    table.reserve_exact(length - table.len());
    table.resize(length, value);
}
