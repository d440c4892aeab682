//! Stores the initial quantity of each live order, and backfills it when the feature
//! `reduced_percent_min` is activated. Only this feature needs the field.
//!
//! The field has its own table, so a venue without the feature uses no memory for it. The
//! *migration* that adds it to all orders has two phases. Each batch does a small, bounded step, so
//! that no client waits long:
//!
//! 1. Before the activation: allocate the chunks of the table, one per batch.
//! 2. After the activation: visit all orders and write the value of each.
//!
//! The progress of the migration is invisible to clients and snapshots:
//!
//! - If an order has no value yet, the value is calculated from the order.
//! - Before a client reduces an order, the order gets its value.
//! - A snapshot contains the value of every order, so a node that starts from it has nothing left
//!   to migrate.
//!
//! A revert only removes the field. Each order is then the same as without the feature.

use crate::table::grow_table;
use alloc::vec::Vec;
use lockstep_record::Quantity;

/// Minimum lead time of an activation that needs a migration, in ns, so that the memory is
/// allocated by then.
pub(crate) const PREPARATION: u64 = 200_000_000;
/// Entries per chunk, and thus the memory that one batch allocates: 8 pages, each of which may cost
/// a page fault of several µs. It must stay far below the size at which the allocator uses huge
/// pages, whose first touch costs milliseconds.
const CHUNK_ENTRIES: usize = 1 << 13;
/// Order slots visited per batch. A chunk takes a whole number of batches.
const VISITED_MAX: u32 = 1 << 12;

const _: () = assert!(CHUNK_ENTRIES.is_multiple_of(VISITED_MAX as usize));
const _: () = assert!(CHUNK_ENTRIES * size_of::<Quantity>() <= 32 << 10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Unused,
    /// The activation is planned. Chunks before this index are allocated.
    Preparing(usize),
    /// The feature is active. The backfill continues at this slot.
    Backfilling(u32),
    Complete,
}

/// One chunk of the table: the initial quantities of `CHUNK_ENTRIES` slots.
#[derive(Debug, Default)]
struct Chunk {
    /// 0: the order has no value yet. The entries of free slots have no meaning.
    values: Vec<Quantity>,
    /// The migration that these values belong to. Values of an earlier migration are stale.
    migration: u32,
}

/// The initial quantities, by order slot.
#[derive(Debug)]
pub(crate) struct InitialQuantities {
    chunks: Vec<Chunk>,
    /// Number of the migration, from 1.
    migration: u32,
    stage: Stage,
    /// True while the feature is active: then each new order gets a value.
    pub is_kept: bool,
}

impl InitialQuantities {
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), migration: 0, stage: Stage::Unused, is_kept: false }
    }

    /// Returns whether a batch is needed to continue the migration.
    #[inline(always)]
    pub fn is_busy(&self) -> bool {
        match self.stage {
            Stage::Unused | Stage::Complete => false,
            Stage::Preparing(next) => next < self.chunks.len(),
            Stage::Backfilling(_) => true,
        }
    }

    /// Starts allocating the memory, because the activation is planned.
    pub fn prepare(&mut self) {
        if self.stage == Stage::Unused {
            self.migration += 1;
            self.stage = Stage::Preparing(0);
        }
    }

    /// Starts maintaining the field. Missing chunks are allocated later, by the backfill or when a
    /// client reduces an order.
    pub fn begin(&mut self) {
        self.prepare();
        self.stage = Stage::Backfilling(0);
        self.is_kept = true;
    }

    /// Skips the backfill for a state that is loaded from an image, where every order has its
    /// value.
    pub fn complete(&mut self) {
        if self.is_kept {
            self.stage = Stage::Complete;
            self.allocate_all();
        }
    }

    /// Grows the capacity. If the field is maintained, allocates the memory immediately, like all
    /// other tables.
    pub fn grow(&mut self, orders_max: u32) {
        let chunks = (orders_max as usize).div_ceil(CHUNK_ENTRIES);
        self.chunks.resize_with(chunks, Chunk::default);
        if self.is_kept {
            self.allocate_all();
        }
    }

    fn allocate_all(&mut self) {
        (0..self.chunks.len()).for_each(|at| _ = self.chunk(at));
    }

    pub fn end(&mut self) {
        self.stage = Stage::Unused;
        self.is_kept = false;
    }

    /// The values of a chunk. Allocates or clears it if it does not belong to the current
    /// migration.
    fn chunk(&mut self, at: usize) -> &mut [Quantity] {
        let chunk = &mut self.chunks[at];
        if chunk.migration != self.migration {
            chunk.migration = self.migration;
            chunk.values.clear();
            grow_table(&mut chunk.values, CHUNK_ENTRIES, Quantity::ZERO);
        }
        &mut chunk.values
    }

    /// The value of a slot, if its chunk belongs to the current migration.
    fn value_mut(&mut self, slot: u32) -> Option<&mut Quantity> {
        let chunk = &mut self.chunks[slot as usize / CHUNK_ENTRIES];
        let is_in_use = chunk.migration == self.migration;
        is_in_use.then(|| &mut chunk.values[slot as usize % CHUNK_ENTRIES])
    }

    /// Advances the migration. `total` returns the total quantity of the order in a slot, or 0 if
    /// the slot is free.
    #[cold]
    pub fn step(&mut self, orders_max: u32, total: impl Fn(u32) -> Quantity) {
        match self.stage {
            Stage::Preparing(next) if next < self.chunks.len() => {
                self.chunk(next);
                self.stage = Stage::Preparing(next + 1);
            }
            Stage::Backfilling(from) => {
                let end = orders_max.min(from.saturating_add(VISITED_MAX));
                if from < end {
                    let first = from as usize % CHUNK_ENTRIES;
                    let values = &mut self.chunk(from as usize / CHUNK_ENTRIES)[first..];
                    for (slot, value) in (from..end).zip(values) {
                        if value.is_zero() {
                            *value = total(slot);
                        }
                    }
                }
                self.stage = if end == orders_max { Stage::Complete } else { Stage::Backfilling(end) };
            }
            _ => {}
        }
    }

    /// Records the initial quantity of an order that has just rested. Does nothing if the chunk is
    /// not allocated yet: the value can be computed until a client reduces the order.
    pub fn enter(&mut self, slot: u32, total: Quantity) {
        if let Some(value) = self.value_mut(slot) {
            *value = total;
        }
    }

    /// Sets the value of an order that is about to be reduced, or that is loaded.
    pub fn set(&mut self, slot: u32, value: Quantity) {
        self.chunk(slot as usize / CHUNK_ENTRIES)[slot as usize % CHUNK_ENTRIES] = value;
    }

    /// The initial quantity of an order whose open plus executed quantity is now `total`.
    pub fn get(&self, slot: u32, total: Quantity) -> Quantity {
        let chunk = &self.chunks[slot as usize / CHUNK_ENTRIES];
        match chunk.values.get(slot as usize % CHUNK_ENTRIES) {
            Some(&value) if !value.is_zero() && chunk.migration == self.migration => value,
            _ => total,
        }
    }

    /// Subtracts quantity that self-trade prevention removed. A value that is still missing will be
    /// computed without it.
    #[cold]
    pub fn lose(&mut self, slot: u32, lost: Quantity) {
        if let Some(value) = self.value_mut(slot) {
            *value = value.saturating_sub(lost);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::cell::Cell;

    fn table(orders_max: u32) -> InitialQuantities {
        let mut first = InitialQuantities::new();
        first.grow(orders_max);
        first
    }

    /// Number of chunks that are allocated for the current migration.
    fn in_use(first: &InitialQuantities) -> usize {
        let chunks = first.chunks.iter();
        let chunks = chunks.filter(|chunk| chunk.migration == first.migration);
        chunks.filter(|chunk| !chunk.values.is_empty()).count()
    }

    /// Regression: after a feature was reverted and activated again, orders got the initial
    /// quantities of the orders that had been in their slots during the first activation.
    #[test]
    fn a_second_activation_begins_without_values() {
        let mut first = table(10_000);
        first.begin();
        while first.is_busy() {
            first.step(10_000, |slot| Quantity(slot + 1));
        }
        assert_eq!((first.get(9_999, Quantity(3)), first.get(0, Quantity(3))), (Quantity(10_000), Quantity(1)));
        first.end();
        first.prepare();
        assert!(first.is_busy());
        while first.is_busy() {
            first.step(10_000, |_| unreachable!("no order is visited before the activation"));
        }
        first.begin();
        assert_eq!(first.get(9_999, Quantity(3)), Quantity(3));
        // Without any preparation, too.
        first.set(9_999, Quantity(7));
        first.end();
        first.begin();
        assert_eq!(first.get(9_999, Quantity(3)), Quantity(3));
    }

    /// Regression: the longest batch of a migration took 5 ms although it visited few orders. The
    /// table was one allocation; the allocator puts 128 KiB and more into huge pages, and the
    /// kernel zeroes 2 MiB on the first write to each. On a slow disk with few batches, the memory
    /// still missing at the activation was also touched all at once. Each batch may therefore
    /// allocate one small chunk or visit a bounded number of slots, even if the activation comes
    /// before the allocation is complete.
    #[test]
    fn each_batch_does_bounded_work() {
        let orders_max = 40 * CHUNK_ENTRIES as u32 + 5;
        for prepared in [0, 7, 41] {
            let mut first = table(orders_max);
            assert_eq!(in_use(&first), 0, "the feature is dormant");
            first.prepare();
            for taken in 1..=prepared {
                assert!(first.is_busy());
                first.step(orders_max, |_| Quantity(1));
                assert_eq!(in_use(&first), taken);
            }
            assert_eq!(first.is_busy(), prepared < 41);
            first.begin();
            assert_eq!(in_use(&first), prepared, "the activation allocates no memory");
            let visited = Cell::new(0);
            let mut steps = 0;
            while first.is_busy() {
                let before = in_use(&first);
                visited.set(0);
                first.step(orders_max, |_| {
                    visited.set(visited.get() + 1);
                    Quantity(1)
                });
                assert!(visited.get() <= VISITED_MAX && in_use(&first) <= before + 1);
                steps += 1;
            }
            assert_eq!(steps, orders_max.div_ceil(VISITED_MAX));
        }
        let block = size_of::<Quantity>() * CHUNK_ENTRIES;
        assert!(block <= 32 << 10, "{block} bytes");
    }

    /// An order keeps its initial quantity if it is reduced, is decremented, or rests before its
    /// chunk is allocated.
    #[test]
    fn values_do_not_depend_on_migration_progress() {
        let orders_max = 3 * CHUNK_ENTRIES as u32;
        let slot = orders_max - 1;
        for steps in [0, 3, 6, 100] {
            let mut first = table(orders_max);
            first.begin();
            let total = Cell::new(Quantity(90));
            let step = |first: &mut InitialQuantities| first.step(orders_max, |_| total.get());
            (0..steps).for_each(|_| step(&mut first));
            // Another order rests in the slot. It loses 10 to self-trade prevention, then its
            // client cancels 30.
            total.set(Quantity(100));
            first.enter(slot, total.get());
            total.set(Quantity(90));
            first.lose(slot, Quantity(10));
            let value = first.get(slot, total.get());
            first.set(slot, value);
            total.set(Quantity(60));
            while first.is_busy() {
                step(&mut first);
            }
            assert_eq!(first.get(slot, Quantity(60)), Quantity(90), "after {steps} steps");
        }
    }
}
