//! Finds an instrument by its symbol, or a firm by its code: a hash table with open addressing, at most half full.

use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_prefetch::prefetch;

#[derive(Clone, Copy, Debug)]
struct Entry {
    name: u64,
    /// `NONE` = the entry is empty.
    id: u32,
}

const EMPTY: Entry = Entry { name: 0, id: NONE };

#[derive(Debug, Default)]
pub(crate) struct NameIndex {
    table: Vec<Entry>,
}

impl NameIndex {
    pub fn grow(&mut self, names_max: u32, progress: Progress<'_>) {
        let length = (names_max as usize * 2 + 2).next_power_of_two();
        if length == self.table.len() {
            return;
        }
        let before = core::mem::take(&mut self.table);
        grow_in_steps(&mut self.table, length, EMPTY, progress);
        for entry in before.iter().filter(|entry| entry.id != NONE) {
            self.insert(entry.name.to_le_bytes(), entry.id);
        }
    }

    /// Counts the names, by visiting the whole table.
    pub fn count(&self) -> usize {
        self.table.iter().filter(|entry| entry.id != NONE).count()
    }

    /// The slot at which the search for a name begins. The hash ignores case, so that [`Self::find_alike`] has only one
    /// probe sequence to search.
    #[inline(always)]
    fn home(&self, name: u64) -> usize {
        let product = u128::from(name | 0x2020_2020_2020_2020) * 0xA076_1D64_78BD_642F;
        // The mask of an empty table is all ones; no entry is ever read there.
        ((product >> 64) as u64 ^ product as u64) as usize & self.table.len().wrapping_sub(1)
    }

    #[inline(always)]
    fn next(&self, at: usize) -> usize {
        (at + 1) & (self.table.len() - 1)
    }

    /// Prefetches the home slot of a name and returns its index; see `apply/look_ahead.rs`.
    #[inline(always)]
    pub fn warm(&self, name: [u8; 8]) -> u32 {
        let home = self.home(u64::from_le_bytes(name));
        prefetch(&self.table, home);
        home as u32
    }

    /// The id in this slot. It may have another name.
    #[inline(always)]
    pub fn peek(&self, home: u32) -> u32 {
        let entry = self.table.get(home as usize);
        entry.map_or(NONE, |entry| entry.id)
    }

    #[inline(always)]
    pub fn find(&self, name: [u8; 8]) -> Option<u32> {
        if self.table.is_empty() {
            return None;
        }
        let name = u64::from_le_bytes(name);
        let mut at = self.home(name);
        loop {
            let entry = &self.table[at];
            if entry.id == NONE {
                return None;
            }
            if entry.name == name {
                return Some(entry.id);
            }
            at = self.next(at);
        }
    }

    /// The ids with this name in any mix of upper and lower case, in no particular order.
    pub fn find_alike(&self, name: [u8; 8]) -> impl Iterator<Item = u32> + '_ {
        let home = self.home(u64::from_le_bytes(name));
        let (before, from) = self.table.split_at(home.min(self.table.len()));
        let probed = from.iter().chain(before).take_while(|it| it.id != NONE);
        let alike = probed.filter(move |it| it.name.to_le_bytes().eq_ignore_ascii_case(&name));
        alike.map(|entry| entry.id)
    }

    /// Adds a name, which no other id may have.
    pub fn insert(&mut self, name: [u8; 8], id: u32) {
        let name = u64::from_le_bytes(name);
        let mut at = self.home(name);
        while self.table[at].id != NONE {
            at = self.next(at);
        }
        self.table[at] = Entry { name, id };
    }

    /// Removes a name by backward-shift deletion, so that no probe sequence ends early.
    pub fn remove(&mut self, name: [u8; 8]) {
        let name = u64::from_le_bytes(name);
        let mut hole = self.home(name);
        while self.table[hole].name != name {
            assert_ne!(self.table[hole].id, NONE, "the name is in the table");
            hole = self.next(hole);
        }
        let mask = self.table.len() - 1;
        let mut at = self.next(hole);
        while self.table[at].id != NONE {
            // An entry must not move to a slot before its home slot.
            let from_home = at.wrapping_sub(self.home(self.table[at].name)) & mask;
            if from_home >= at.wrapping_sub(hole) & mask {
                self.table[hole] = self.table[at];
                hole = at;
            }
            at = self.next(at);
        }
        self.table[hole] = EMPTY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    /// A backend numbers its customers, so their codes differ in few bits.
    #[test]
    fn consecutive_codes_have_short_probe_sequences() {
        const COUNT: u32 = 65_535;
        for base in [16, 26, 36] {
            let mut index = NameIndex::default();
            index.grow(COUNT, &mut || ());
            for id in 1..=COUNT {
                let digit =
                    |place| b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"[(id / u32::pow(base, place) % base) as usize];
                index.insert([digit(3), digit(2), digit(1), digit(0), b' ', b' ', b' ', b' '], id);
            }
            let longest = index.table.split(|entry| entry.id == NONE).map(<[Entry]>::len).max().unwrap();
            assert!(longest < 100, "base {base}: {longest} occupied slots in a row");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// The table is small enough for probe sequences to overlap and wrap around.
        #[test]
        fn agrees_with_a_map(letters in proptest::collection::vec(0..24usize, 1..200)) {
            let name = |at: usize| [b"ABCDEFGHIJKLabcdefghijkl"[at], 32, 32, 32, 32, 32, 32, 32];
            let mut index = NameIndex::default();
            index.grow(7, &mut || ());
            let mut wanted = BTreeMap::new();
            for (letter, id) in letters.into_iter().zip(1..) {
                if wanted.remove(&letter).is_some() {
                    index.remove(name(letter));
                } else if wanted.len() < 7 {
                    index.insert(name(letter), id);
                    wanted.insert(letter, id);
                }
                for at in 0..24 {
                    prop_assert_eq!(index.find(name(at)), wanted.get(&at).copied());
                    let alike = wanted.keys().filter(|other| *other % 12 == at % 12).count();
                    prop_assert_eq!(index.find_alike(name(at)).count(), alike);
                }
            }
        }
    }
}
