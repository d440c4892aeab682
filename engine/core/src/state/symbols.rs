//! Finds an instrument by its symbol: a hash table with open addressing, at most half full.

use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_prefetch::prefetch;
use lockstep_record::Locate;

#[derive(Clone, Copy, Debug)]
struct Entry {
    symbol: u64,
    /// `NONE` = the entry is empty.
    locate: u32,
}

const EMPTY: Entry = Entry { symbol: 0, locate: NONE };

#[derive(Debug, Default)]
pub(crate) struct Symbols {
    table: Vec<Entry>,
}

impl Symbols {
    pub fn grow(&mut self, instruments_max: u32, progress: Progress<'_>) {
        let length = (instruments_max as usize * 2 + 2).next_power_of_two();
        let before = core::mem::take(&mut self.table);
        grow_in_steps(&mut self.table, length, EMPTY, progress);
        for entry in before.iter().filter(|entry| entry.locate != NONE) {
            self.insert(entry.symbol.to_le_bytes(), Locate(entry.locate));
        }
    }

    /// The hash ignores case, so that [`Self::find_alike`] has only one probe sequence to search.
    #[inline(always)]
    fn home(&self, symbol: u64) -> usize {
        let product = u128::from(symbol | 0x2020_2020_2020_2020) * 0xA076_1D64_78BD_642F;
        // The mask of an empty table is all ones; no entry is ever read there.
        ((product >> 64) as u64 ^ product as u64) as usize & self.table.len().wrapping_sub(1)
    }

    #[inline(always)]
    fn next(&self, at: usize) -> usize {
        (at + 1) & (self.table.len() - 1)
    }

    /// Prefetches the home slot of a symbol and returns its index; see `apply/look_ahead.rs`.
    #[inline(always)]
    pub fn warm(&self, symbol: [u8; 8]) -> u32 {
        let home = self.home(u64::from_le_bytes(symbol));
        prefetch(&self.table, home);
        home as u32
    }

    /// The instrument in this slot. It may have another symbol.
    #[inline(always)]
    pub fn peek(&self, home: u32) -> Locate {
        let entry = self.table.get(home as usize);
        Locate(entry.map_or(NONE, |entry| entry.locate))
    }

    #[inline(always)]
    pub fn find(&self, symbol: [u8; 8]) -> Option<Locate> {
        if self.table.is_empty() {
            return None;
        }
        let symbol = u64::from_le_bytes(symbol);
        let mut at = self.home(symbol);
        loop {
            let entry = &self.table[at];
            if entry.locate == NONE {
                return None;
            }
            if entry.symbol == symbol {
                return Some(Locate(entry.locate));
            }
            at = self.next(at);
        }
    }

    /// The instruments with this symbol in any mix of upper and lower case, in no particular order.
    pub fn find_alike(&self, symbol: [u8; 8]) -> impl Iterator<Item = Locate> + '_ {
        let home = self.home(u64::from_le_bytes(symbol));
        let (before, from) = self.table.split_at(home.min(self.table.len()));
        let probed = from.iter().chain(before).take_while(|it| it.locate != NONE);
        let alike = probed.filter(move |it| it.symbol.to_le_bytes().eq_ignore_ascii_case(&symbol));
        alike.map(|entry| Locate(entry.locate))
    }

    /// No other instrument may have the symbol.
    pub fn insert(&mut self, symbol: [u8; 8], locate: Locate) {
        let symbol = u64::from_le_bytes(symbol);
        let locate = locate.0;
        let mut at = self.home(symbol);
        while self.table[at].locate != NONE {
            at = self.next(at);
        }
        self.table[at] = Entry { symbol, locate };
    }

    /// Removes a symbol by backward-shift deletion, so that no probe sequence ends early.
    pub fn remove(&mut self, symbol: [u8; 8]) {
        let symbol = u64::from_le_bytes(symbol);
        let mut hole = self.home(symbol);
        while self.table[hole].symbol != symbol {
            assert_ne!(self.table[hole].locate, NONE, "the symbol is in the table");
            hole = self.next(hole);
        }
        let mask = self.table.len() - 1;
        let mut at = self.next(hole);
        while self.table[at].locate != NONE {
            // An entry must not move to a slot before its home slot.
            let from_home = at.wrapping_sub(self.home(self.table[at].symbol)) & mask;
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

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// The table is small enough for probe sequences to overlap and wrap around.
        #[test]
        fn agrees_with_a_map(letters in proptest::collection::vec(0..24usize, 1..200)) {
            let symbol = |at: usize| [b"ABCDEFGHIJKLabcdefghijkl"[at], 32, 32, 32, 32, 32, 32, 32];
            let mut symbols = Symbols::default();
            symbols.grow(7, &mut || ());
            let mut wanted = BTreeMap::new();
            for (letter, locate) in letters.into_iter().zip((1..).map(Locate)) {
                if wanted.remove(&letter).is_some() {
                    symbols.remove(symbol(letter));
                } else if wanted.len() < 7 {
                    symbols.insert(symbol(letter), locate);
                    wanted.insert(letter, locate);
                }
                for at in 0..24 {
                    prop_assert_eq!(symbols.find(symbol(at)), wanted.get(&at).copied());
                    let alike = wanted.keys().filter(|other| *other % 12 == at % 12).count();
                    prop_assert_eq!(symbols.find_alike(symbol(at)).count(), alike);
                }
            }
        }
    }
}
