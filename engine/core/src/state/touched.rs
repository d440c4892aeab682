//! The instruments that `rules/settle.rs` must process. They stay here from one record to the next only if the
//! work limit was reached.

use crate::table::grow_table;
use alloc::vec::Vec;

/// Instruments whose orders have changed, each once, by locate.
#[derive(Debug)]
pub(crate) struct Touched {
    ids: Vec<u32>,
    marked: Vec<bool>,
}

impl Touched {
    pub fn new() -> Self {
        Self { ids: Vec::new(), marked: Vec::new() }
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
        self.ids.iter().copied()
    }

    pub fn add(&mut self, instrument: u32) {
        let marked = &mut self.marked[instrument as usize];
        if !*marked {
            *marked = true;
            self.ids.push(instrument);
        }
    }

    /// Removes and returns the lowest locate.
    pub fn take(&mut self) -> Option<u32> {
        let (at, &id) = self.ids.iter().enumerate().min_by_key(|(_, id)| **id)?;
        self.ids.swap_remove(at);
        self.marked[id as usize] = false;
        Some(id)
    }
}
