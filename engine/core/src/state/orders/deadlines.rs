//! The expiry times of GTT and GTD orders, in one heap for the whole venue.
//!
//! Every order can have one, at 16 bytes per order of capacity. Equal times are ordered by order reference, so the
//! shape of the heap never influences an outcome. This module does not allocate after `grow`.

use crate::state::orders::order::Detail;
use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_prefetch::work;
use lockstep_record::Timestamp;

#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
struct Entry {
    deadline: Timestamp,
    slot: u32,
}

const _: () = assert!(size_of::<Entry>() == 12);

impl Entry {
    fn is_before(self, other: Self, details: &[Detail]) -> bool {
        let reference = |slot: u32| details[slot as usize].reference;
        let own = self.deadline;
        let others = other.deadline;
        own < others || (own == others && reference(self.slot) < reference(other.slot))
    }
}

/// An indexed binary min-heap, ordered by (deadline, order reference).
#[derive(Debug)]
pub(crate) struct Deadlines {
    heap: Vec<Entry>,
    /// By slot: the order's index in the heap, or `NONE`.
    heap_index: Vec<u32>,
}

impl Deadlines {
    pub fn new() -> Self {
        Self { heap: Vec::new(), heap_index: Vec::new() }
    }

    pub fn grow(&mut self, orders_max: u32, progress: Progress<'_>) {
        if orders_max as usize == self.heap_index.len() {
            return;
        }
        grow_in_steps(&mut self.heap_index, orders_max as usize, NONE, progress);
        // Pre-fault the memory, so that no later push takes a page fault.
        let length = self.heap.len();
        let unused = Entry { deadline: Timestamp(0), slot: NONE };
        grow_in_steps(&mut self.heap, orders_max as usize, unused, progress);
        self.heap.truncate(length);
    }

    /// The earliest deadline, and the slot of its order.
    pub fn first(&self) -> Option<(Timestamp, u32)> {
        self.heap.first().map(|first| (first.deadline, first.slot))
    }

    /// The deadline of a live order; 0 = none.
    pub fn of(&self, slot: u32) -> Timestamp {
        let entry = self.heap.get(self.heap_index[slot as usize] as usize);
        entry.map_or(Timestamp(0), |entry| entry.deadline)
    }

    /// Gives an order a deadline, unless that is 0. Its `Detail` must already be in `details`.
    pub fn add(&mut self, slot: u32, deadline: Timestamp, details: &[Detail]) {
        if deadline != Timestamp(0) {
            self.heap.push(Entry { deadline, slot });
            self.sift_up(self.heap.len() - 1, details);
        }
    }

    /// Must be called for each order that stops being live.
    #[inline(always)]
    pub fn leave(&mut self, slot: u32, details: &[Detail]) {
        if details[slot as usize].has_deadline() {
            self.remove(slot, details);
        }
    }

    #[cold]
    #[inline(never)]
    fn remove(&mut self, slot: u32, details: &[Detail]) {
        let at = core::mem::replace(&mut self.heap_index[slot as usize], NONE) as usize;
        self.heap.swap_remove(at);
        if at < self.heap.len() {
            // The former last entry nearly always belongs near a leaf, so this compares half as often as a sift down.
            let leaf = self.sink_to_leaf(at, details);
            self.sift_up(leaf, details);
        }
    }

    fn set_entry(&mut self, at: usize, entry: Entry) {
        work::step();
        self.heap[at] = entry;
        self.heap_index[entry.slot as usize] = at as u32;
    }

    fn sift_up(&mut self, mut at: usize, details: &[Detail]) {
        let entry = self.heap[at];
        while at != 0 && entry.is_before(self.heap[(at - 1) / 2], details) {
            self.set_entry(at, self.heap[(at - 1) / 2]);
            at = (at - 1) / 2;
        }
        self.set_entry(at, entry);
    }

    /// Moves an entry down along the earlier children to a leaf, whose index it returns.
    fn sink_to_leaf(&mut self, mut at: usize, details: &[Detail]) -> usize {
        let entry = self.heap[at];
        while let Some(&left) = self.heap.get(at * 2 + 1) {
            let right = self.heap.get(at * 2 + 2);
            let is_right = right.is_some_and(|right| right.is_before(left, details));
            let child = at * 2 + 1 + usize::from(is_right);
            self.set_entry(at, self.heap[child]);
            at = child;
        }
        self.heap[at] = entry;
        at
    }

    /// Checks the heap order and the stored indices. `is_live` returns whether a slot holds an order.
    pub fn check(&self, details: &[Detail], is_live: impl Fn(u32) -> bool) -> Result<(), &'static str> {
        for (at, entry) in self.heap.iter().enumerate() {
            if at != 0 && entry.is_before(self.heap[(at - 1) / 2], details) {
                return Err("the expiry heap is out of order");
            }
            if self.heap_index[entry.slot as usize] as usize != at || !is_live(entry.slot) {
                return Err("a deadline and its order disagree");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::orders::order::FREE_DETAIL;
    use lockstep_record::ouch::TimeInForce;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Compares the heap with a sorted list: the earliest deadline is always first, whichever orders leave.
        #[test]
        fn the_earliest_deadline_is_first(steps in proptest::collection::vec((1..40u64, any::<u16>()), 1..200)) {
            let mut deadlines = Deadlines::new();
            deadlines.grow(200, &mut || ());
            let mut details = [Detail { time_in_force: TimeInForce::Gtd, ..FREE_DETAIL }; 200];
            let mut sorted: Vec<(u64, u64, u32)> = Vec::new();
            for (reference, (deadline, pick)) in (1..).zip(steps) {
                if pick % 3 == 0 && !sorted.is_empty() {
                    let (_, _, slot) = sorted.remove(usize::from(pick) % sorted.len());
                    deadlines.leave(slot, &details);
                    prop_assert_eq!(deadlines.of(slot), Timestamp(0));
                } else {
                    // Slots fall while references rise.
                    let slot = 200 - reference as u32;
                    details[slot as usize].reference = reference;
                    deadlines.add(slot, Timestamp(deadline), &details);
                    sorted.push((deadline, reference, slot));
                    sorted.sort_unstable();
                }
                prop_assert_eq!(deadlines.check(&details, |_| true), Ok(()));
                let wanted = sorted.first().map(|first| (Timestamp(first.0), first.2));
                prop_assert_eq!(deadlines.first(), wanted);
            }
        }
    }
}
