//! The next timed change of each instrument, in one heap for all instruments.

use crate::table::{NONE, grow_table};
use alloc::vec::Vec;
use lockstep_record::{Locate, Timestamp};

/// An indexed min-heap of each instrument's next timer, ordered by time and then by locate.
#[derive(Debug)]
pub(crate) struct Timers {
    heap: Vec<(Timestamp, u32)>,
    /// By locate: its index in the heap, or `NONE`.
    heap_index: Vec<u32>,
}

impl Timers {
    pub fn new() -> Self {
        Self { heap: Vec::new(), heap_index: Vec::new() }
    }

    pub fn grow(&mut self, instruments_max: u32) {
        let length = instruments_max as usize + 1;
        grow_table(&mut self.heap_index, length, NONE);
        let used = self.heap.len();
        self.heap.reserve_exact(length - used);
        // Pre-fault the memory, so that no later push takes a page fault.
        self.heap.resize(length, (Timestamp(0), 0));
        self.heap.truncate(used);
    }

    pub fn first(&self) -> Option<(Timestamp, Locate)> {
        self.heap.first().map(|&(time, id)| (time, Locate(id)))
    }

    /// Sets an instrument's next time; `None` removes it.
    pub fn set(&mut self, id: Locate, time: Option<Timestamp>) {
        let at = self.heap_index[id.0 as usize];
        match (at, time) {
            (NONE, None) => {}
            (NONE, Some(time)) => {
                self.heap.push((time, id.0));
                self.sift_up(self.heap.len() - 1);
            }
            (at, Some(time)) => {
                self.heap[at as usize].0 = time;
                self.sift(at as usize);
            }
            (at, None) => {
                self.heap_index[id.0 as usize] = NONE;
                self.heap.swap_remove(at as usize);
                if (at as usize) < self.heap.len() {
                    self.sift(at as usize);
                }
            }
        }
    }

    fn sift(&mut self, at: usize) {
        self.sift_down(at);
        self.sift_up(at);
    }

    fn set_entry(&mut self, at: usize, entry: (Timestamp, u32)) {
        self.heap[at] = entry;
        self.heap_index[entry.1 as usize] = at as u32;
    }

    fn sift_up(&mut self, mut at: usize) {
        let entry = self.heap[at];
        while at != 0 && entry < self.heap[(at - 1) / 2] {
            self.set_entry(at, self.heap[(at - 1) / 2]);
            at = (at - 1) / 2;
        }
        self.set_entry(at, entry);
    }

    fn sift_down(&mut self, mut at: usize) {
        let entry = self.heap[at];
        loop {
            let children = [at * 2 + 1, at * 2 + 2];
            let below = children.into_iter().filter_map(|child| Some((*self.heap.get(child)?, child)));
            match below.min() {
                Some((first, child)) if first < entry => {
                    self.set_entry(at, first);
                    at = child;
                }
                _ => break,
            }
        }
        self.set_entry(at, entry);
    }

    /// Checks the heap order and the stored indices.
    pub fn check(&self) -> Result<(), &'static str> {
        for (at, entry) in self.heap.iter().enumerate() {
            if at != 0 && self.heap[(at - 1) / 2] > *entry {
                return Err("the timer heap is out of order");
            }
            if self.heap_index[entry.1 as usize] as usize != at {
                return Err("an instrument's heap index is wrong");
            }
        }
        let indexed = self.heap_index.iter().filter(|&&at| at != NONE).count();
        if indexed != self.heap.len() {
            return Err("the timer heap and its index differ in size");
        }
        Ok(())
    }

    pub fn of(&self, id: Locate) -> Option<Timestamp> {
        let at = self.heap_index[id.0 as usize];
        (at != NONE).then(|| self.heap[at as usize].0)
    }
}
