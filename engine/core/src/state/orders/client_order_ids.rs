//! The long client order ids of live orders, by slot of the pool (decision 0146).
//!
//! An entry belongs to the order whose reference it has. References are never reused, so an entry is not removed when
//! its order ends, and an order without an id never touches this table.

use crate::table::{Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_record::ClientOrderId;

#[derive(Clone, Copy, Debug)]
#[repr(C, packed)]
struct Entry {
    reference: u64,
    generation: u32,
    id: ClientOrderId,
}

const _: () = assert!(size_of::<Entry>() == 77);

#[derive(Debug, Default)]
pub(crate) struct ClientOrderIds {
    entries: Vec<Entry>,
    /// The number of calls of [`Self::discard_all`]. Entries of an earlier generation are void.
    generation: u32,
    /// False until an id of this generation is stored.
    is_used: bool,
}

impl ClientOrderIds {
    pub fn grow(&mut self, orders_max: u32, progress: Progress<'_>) {
        let unused = Entry { reference: u64::MAX, generation: 0, id: ClientOrderId::NONE };
        grow_in_steps(&mut self.entries, orders_max as usize, unused, progress);
    }

    /// Returns whether any order may have an id.
    pub fn is_used(&self) -> bool {
        self.is_used
    }

    /// The id of the order that has this slot and reference.
    pub fn get(&self, slot: u32, reference: u64) -> ClientOrderId {
        // This saves a cache miss for each order of a venue that has no ids.
        if !self.is_used {
            return ClientOrderId::NONE;
        }
        let entry = self.entries[slot as usize];
        let is_current = (entry.reference, entry.generation) == (reference, self.generation);
        if is_current { entry.id } else { ClientOrderId::NONE }
    }

    pub fn set(&mut self, slot: u32, reference: u64, id: ClientOrderId) {
        self.entries[slot as usize] = Entry { reference, generation: self.generation, id };
        self.is_used |= !id.is_none();
    }

    /// Removes all ids in constant time.
    pub fn discard_all(&mut self) {
        self.generation += 1;
        self.is_used = false;
    }
}
