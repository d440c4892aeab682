//! The live orders of broker sessions, by firm, so that a customer's orders are found without visiting the others.
//!
//! **Invariant:** an order is in its firm's list if and only if its session is a broker. The orders of one session are
//! in the order of their references. The lists are not in the image: the loader rebuilds them.

use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_record::FirmId;

#[derive(Clone, Copy, Debug)]
struct List {
    first: u32,
    last: u32,
    count: u32,
}

#[derive(Clone, Copy, Debug)]
struct Links {
    next: u32,
    prev: u32,
}

#[derive(Debug, Default)]
pub(crate) struct BrokerOrders {
    /// By firm id.
    lists: Vec<List>,
    /// By slot of the pool. Orders of other sessions never touch it.
    links: Vec<Links>,
}

impl BrokerOrders {
    pub fn grow(&mut self, firms_max: u32, orders_max: u32, progress: Progress<'_>) {
        grow_in_steps(&mut self.lists, firms_max as usize + 1, List { first: NONE, last: NONE, count: 0 }, progress);
        grow_in_steps(&mut self.links, orders_max as usize, Links { next: NONE, prev: NONE }, progress);
    }

    /// The number of the firm's orders in all broker sessions.
    pub fn count(&self, firm: FirmId) -> u32 {
        self.lists[firm.0 as usize].count
    }

    /// The firm's oldest order, or `NONE`.
    pub fn first(&self, firm: FirmId) -> u32 {
        self.lists[firm.0 as usize].first
    }

    /// The next order of the same firm, or `NONE`.
    pub fn next(&self, slot: u32) -> u32 {
        self.links[slot as usize].next
    }

    /// The firm's orders, oldest first.
    pub fn iter(&self, firm: FirmId) -> impl Iterator<Item = u32> + '_ {
        let at = |slot: u32| (slot != NONE).then_some(slot);
        core::iter::successors(at(self.first(firm)), move |&slot| at(self.next(slot)))
    }

    pub fn push(&mut self, firm: FirmId, slot: u32) {
        let list = &mut self.lists[firm.0 as usize];
        self.links[slot as usize] = Links { next: NONE, prev: list.last };
        match list.last {
            NONE => list.first = slot,
            last => self.links[last as usize].next = slot,
        }
        list.last = slot;
        list.count += 1;
    }

    pub fn remove(&mut self, firm: FirmId, slot: u32) {
        let list = &mut self.lists[firm.0 as usize];
        let Links { next, prev } = self.links[slot as usize];
        let from_prev = if prev == NONE { &mut list.first } else { &mut self.links[prev as usize].next };
        assert_eq!(*from_prev, slot, "a broker's order is not in its firm's list");
        *from_prev = next;
        match next {
            NONE => list.last = prev,
            next => self.links[next as usize].prev = prev,
        }
        list.count -= 1;
    }
}
