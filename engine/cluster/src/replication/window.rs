//! A copy of the newest batches, from which they are sent to peers. So a slow peer holds no space
//! in the log buffer. The copy is not made on the sequencer's thread.

use std::collections::VecDeque;

#[derive(Clone, Copy, Debug)]
struct Slot {
    at: usize,
    length: usize,
}

/// Consecutive batches, the newest last. A new batch takes the space of the oldest ones.
#[derive(Debug)]
pub struct Window {
    bytes: Box<[u8]>,
    /// Index of the first batch in `slots`.
    first: u64,
    slots: VecDeque<Slot>,
}

impl Window {
    pub fn new(capacity: usize) -> Self {
        // Zeros would be mapped lazily, and the order path would take the page faults.
        let bytes = vec![u8::MAX; capacity].into_boxed_slice();
        Self { bytes, first: 1, slots: VecDeque::with_capacity(capacity / 256) }
    }

    /// Adds the next batch of the log. After a truncation, it replaces the old batch with this
    /// index and all later ones.
    pub fn push(&mut self, index: u64, batch: &[u8]) {
        self.truncate(index - 1);
        if self.slots.is_empty() || self.first + self.slots.len() as u64 != index {
            self.slots.clear();
            self.first = index;
        }
        if batch.len() > self.bytes.len() {
            self.slots.clear();
            self.first = index + 1;
            return;
        }
        let mut at = self.slots.back().map_or(0, |last| last.at + last.length);
        if at + batch.len() > self.bytes.len() {
            // The space after the last batch belongs to the oldest ones.
            while self.slots.front().is_some_and(|oldest| oldest.at >= at) {
                self.drop_oldest();
            }
            at = 0;
        }
        let end = at + batch.len();
        let overlaps = |slot: &Slot| slot.at < end && at < slot.at + slot.length;
        while self.slots.front().is_some_and(overlaps) {
            self.drop_oldest();
        }
        self.bytes[at..end].copy_from_slice(batch);
        let length = batch.len();
        self.slots.push_back(Slot { at, length });
    }

    fn drop_oldest(&mut self) {
        self.slots.pop_front();
        self.first += 1;
    }

    /// Removes all batches after `last`.
    pub fn truncate(&mut self, last: u64) {
        let left = (last + 1).saturating_sub(self.first);
        self.slots.truncate(usize::try_from(left).unwrap_or(usize::MAX));
    }

    /// Returns a batch, if it is still here.
    pub fn get(&self, index: u64) -> Option<&[u8]> {
        let slot = self.slots.get(index.checked_sub(self.first)? as usize)?;
        Some(&self.bytes[slot.at..slot.at + slot.length])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(index: u64, seed: u64) -> Vec<u8> {
        vec![index as u8; 1 + (index * 37 + seed * 11) as usize % 90]
    }

    /// Every returned batch must be complete, and the newest ones must always be there.
    #[test]
    fn keeps_the_newest_batches_whole() {
        for seed in 0..20 {
            let mut window = Window::new(256);
            for index in 1..500 {
                window.push(index, &batch(index, seed));
                assert_eq!(window.get(index), Some(&batch(index, seed)[..]));
                assert_eq!(window.get(index + 1), None);
                let held = (1..=index).rev().take_while(|i| window.get(*i).is_some());
                let held: Vec<_> = held.collect();
                assert!(held.len() >= 2 || index == 1);
                for index in held {
                    assert_eq!(window.get(index), Some(&batch(index, seed)[..]));
                }
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "reads /proc about the real thread")]
    fn minor_faults() -> u64 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(7).unwrap().parse().unwrap()
    }

    /// Regression: during the first 16 MiB of log after a start, orders waited while the kernel zeroed the window's
    /// pages.
    #[test]
    #[ignore = "depends on the host: counts page faults"]
    fn is_prefaulted() {
        const PAGES: u64 = 1024;
        let mut window = Window::new(PAGES as usize * 4096);
        let before = minor_faults();
        (1..=PAGES).for_each(|index| window.push(index, &[1; 4096]));
        let faults = minor_faults() - before;
        assert!(faults < PAGES / 2, "{faults} page faults");
    }

    #[test]
    fn replaces_truncated_batches() {
        let mut window = Window::new(256);
        (1..=5).for_each(|index| window.push(index, b"old"));
        window.truncate(3);
        assert_eq!(window.get(4), None);
        window.push(4, b"new");
        window.push(3, b"newer");
        assert_eq!(window.get(2), Some(&b"old"[..]));
        assert_eq!((window.get(3), window.get(4)), (Some(&b"newer"[..]), None));
    }

    #[test]
    fn a_gap_or_a_batch_that_is_too_long_empties_it() {
        let mut window = Window::new(16);
        window.push(1, b"one");
        window.push(2, &[0; 17]);
        assert_eq!((window.get(1), window.get(2)), (None, None));
        window.push(3, b"three");
        window.push(9, b"nine");
        assert_eq!((window.get(3), window.get(9)), (None, Some(&b"nine"[..])));
    }
}
