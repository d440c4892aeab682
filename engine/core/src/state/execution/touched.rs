//! The instruments that `matching/execution/cascade.rs` must process. They stay here from one record to the next only
//! if the work limit was reached.

use crate::table::grow_table;
use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;

/// Instruments whose orders have changed, each once, by locate.
#[derive(Debug)]
pub(crate) struct Touched {
    /// A heap, because an opening queues every instrument at once.
    ids: BinaryHeap<Reverse<u32>>,
    marked: Vec<bool>,
}

impl Touched {
    pub fn new() -> Self {
        Self { ids: BinaryHeap::new(), marked: Vec::new() }
    }

    pub fn grow(&mut self, instruments_max: u32) {
        grow_table(&mut self.marked, instruments_max as usize + 1, false);
        self.ids.reserve_exact(instruments_max as usize + 1);
    }

    #[inline(always)]
    pub fn any(&self) -> bool {
        !self.ids.is_empty()
    }

    pub fn has(&self, instrument: u32) -> bool {
        self.marked[instrument as usize]
    }

    /// The ids, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.ids.iter().map(|id| id.0)
    }

    pub fn add(&mut self, instrument: u32) {
        let marked = &mut self.marked[instrument as usize];
        if !*marked {
            *marked = true;
            self.ids.push(Reverse(instrument));
        }
    }

    /// Removes and returns the lowest locate.
    pub fn take(&mut self) -> Option<u32> {
        let Reverse(id) = self.ids.pop()?;
        self.marked[id as usize] = false;
        Some(id)
    }
}
