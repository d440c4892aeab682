//! Positions: the quantity that each firm has bought, sold and has open in each instrument.
//!
//! A hash table with open addressing, at most half full, stores only pairs of firm and instrument that were used. Each
//! entry has its own cache line. Nothing here allocates after `grow`.

use crate::table::{Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use core::hint::select_unpredictable;
use lockstep_prefetch::prefetch;
use lockstep_record::{FirmId, Locate, Side};

/// Position of a firm in an instrument, as quantities.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(C, align(64))]
pub(crate) struct Position {
    /// Net position before today's trades. A negative value is a short position.
    pub carried: i128,
    /// Quantity bought today, excluding broken trades.
    pub bought: u64,
    pub sold: u64,
    /// Open quantity of live buy orders, including reserves.
    pub open_buy: u64,
    pub open_sell: u64,
    /// 0 = the entry is free.
    pub firm: u32,
    pub instrument: u32,
}

const _: () = assert!(size_of::<Position>() == 64);

pub(crate) const FREE_POSITION: Position = Position {
    carried: 0,
    bought: 0,
    sold: 0,
    open_buy: 0,
    open_sell: 0,
    firm: 0,
    instrument: 0,
};

impl Position {
    /// Quantity bought minus quantity sold, over all days.
    pub fn net(&self) -> i128 {
        self.carried + i128::from(self.bought) - i128::from(self.sold)
    }

    /// Quantity traded today plus the open quantity on both sides.
    pub fn gross(&self) -> i128 {
        [self.bought, self.sold, self.open_buy, self.open_sell]
            .map(i128::from)
            .iter()
            .sum()
    }

    /// Adds open quantity.
    #[inline(always)]
    pub fn opened(&mut self, side: Side, quantity: u32) {
        let [buy, sell] = by_side(side, quantity);
        self.open_buy += buy;
        self.open_sell += sell;
    }

    /// Subtracts open quantity.
    #[inline(always)]
    pub fn closed(&mut self, side: Side, quantity: u32) {
        let [buy, sell] = by_side(side, quantity);
        self.open_buy -= buy;
        self.open_sell -= sell;
    }

    /// Adds traded quantity.
    #[inline(always)]
    pub fn traded(&mut self, side: Side, quantity: u32) {
        let [buy, sell] = by_side(side, quantity);
        self.bought += buy;
        self.sold += sell;
    }

    /// Subtracts the quantity of a broken trade of today.
    pub fn broken(&mut self, side: Side, quantity: u32) {
        let [buy, sell] = by_side(side, quantity);
        self.bought -= buy;
        self.sold -= sell;
    }
}

/// The quantity as (buy, sell), without an unpredictable branch on the side.
#[inline(always)]
fn by_side(side: Side, quantity: u32) -> [u64; 2] {
    let buy = select_unpredictable(side == Side::Buy, u64::from(quantity), 0);
    [buy, u64::from(quantity) - buy]
}

#[derive(Debug)]
pub(crate) struct Positions {
    table: Vec<Position>,
    live: u32,
    /// Highest number of positions; 0 = positions are not kept.
    positions_max: u32,
}

impl Positions {
    pub fn new() -> Self {
        Self {
            table: Vec::new(),
            live: 0,
            positions_max: 0,
        }
    }

    #[inline(always)]
    pub fn are_kept(&self) -> bool {
        self.positions_max != 0
    }

    pub fn live(&self) -> u32 {
        self.live
    }

    /// Grows the capacity to `positions_max` pairs. Existing positions stay.
    pub fn grow(&mut self, positions_max: u32, progress: Progress<'_>) {
        if positions_max == self.positions_max {
            return;
        }
        let slots = (positions_max as usize * 2).next_power_of_two();
        let before = core::mem::take(&mut self.table);
        grow_in_steps(&mut self.table, slots, FREE_POSITION, progress);
        self.positions_max = positions_max;
        for position in in_steps(before.iter(), progress).filter(|position| position.firm != 0) {
            let at = self.free_from(self.home(position.firm, position.instrument));
            self.table[at] = *position;
        }
    }

    /// Frees all memory. After this, positions are not kept.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    #[inline(always)]
    fn home(&self, firm: u32, instrument: u32) -> usize {
        // Both ids fit in 16 bits. The upper half of the product depends on all of them.
        let key = u64::from(firm << 16 | instrument);
        (key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) as usize & (self.table.len() - 1)
    }

    /// Prefetches the line where the search for a pair begins; see `apply/look_ahead.rs`.
    #[inline(always)]
    pub fn warm(&self, firm: FirmId, instrument: Locate) {
        if self.are_kept() {
            prefetch(&self.table, self.home(firm.0, instrument.0));
        }
    }

    fn free_from(&self, mut at: usize) -> usize {
        while self.table[at].firm != 0 {
            at = (at + 1) & (self.table.len() - 1);
        }
        at
    }

    /// Index of a pair's position. Positions must be kept.
    #[inline(always)]
    fn slot_of(&self, firm: u32, instrument: u32) -> Option<usize> {
        let mut at = self.home(firm, instrument);
        loop {
            let entry = &self.table[at];
            if entry.firm == firm && entry.instrument == instrument {
                return Some(at);
            }
            if entry.firm == 0 {
                return None;
            }
            at = (at + 1) & (self.table.len() - 1);
        }
    }

    #[inline(always)]
    pub fn find(&self, firm: FirmId, instrument: Locate) -> Option<&Position> {
        if !self.are_kept() {
            return None;
        }
        let at = self.slot_of(firm.0, instrument.0)?;
        Some(&self.table[at])
    }

    #[inline(always)]
    pub fn find_mut(&mut self, firm: FirmId, instrument: Locate) -> Option<&mut Position> {
        if !self.are_kept() {
            return None;
        }
        let at = self.slot_of(firm.0, instrument.0)?;
        Some(&mut self.table[at])
    }

    /// Returns whether the pair has no position and the table is full.
    #[inline(always)]
    pub fn lacks_capacity(&self, firm: FirmId, instrument: Locate) -> bool {
        self.are_kept() && self.live == self.positions_max && self.find(firm, instrument).is_none()
    }

    /// The pair's position; a new one if it has none. `None` if positions are not kept or the table is full.
    #[inline(always)]
    pub fn claim(&mut self, firm: FirmId, instrument: Locate) -> Option<&mut Position> {
        if !self.are_kept() {
            return None;
        }
        let at = match self.slot_of(firm.0, instrument.0) {
            Some(at) => at,
            None => self.add(firm.0, instrument.0)?,
        };
        Some(&mut self.table[at])
    }

    #[cold]
    fn add(&mut self, firm: u32, instrument: u32) -> Option<usize> {
        if self.live == self.positions_max {
            return None;
        }
        let at = self.free_from(self.home(firm, instrument));
        self.table[at] = Position {
            firm,
            instrument,
            ..FREE_POSITION
        };
        self.live += 1;
        Some(at)
    }

    /// Adds today's trades to the carried positions. Removes positions for which `stays` returns false.
    pub fn begin_day(&mut self, stays: impl Fn(&Position) -> bool) {
        for position in &mut self.table {
            position.carried = position.net();
            position.bought = 0;
            position.sold = 0;
        }
        self.retain(stays);
    }

    /// Resets the open quantities of all positions, so that they can be recounted.
    pub fn reset_open(&mut self) {
        for position in &mut self.table {
            position.open_buy = 0;
            position.open_sell = 0;
        }
    }

    /// Removes the positions for which `stays` returns false.
    pub fn retain(&mut self, stays: impl Fn(&Position) -> bool) {
        let mut at = 0;
        while at < self.table.len() {
            if self.table[at].firm == 0 || stays(&self.table[at]) {
                at += 1;
            } else {
                // Another entry may have moved into this slot, so check the same index again.
                self.remove_at(at);
            }
        }
    }

    /// Removes an entry by backward-shift deletion, so that no probe sequence ends early.
    fn remove_at(&mut self, mut hole: usize) {
        let mask = self.table.len() - 1;
        let mut at = hole;
        loop {
            at = (at + 1) & mask;
            let entry = self.table[at];
            if entry.firm == 0 {
                break;
            }
            // An entry must not move to a slot before its home slot.
            let from_home = at.wrapping_sub(self.home(entry.firm, entry.instrument)) & mask;
            let from_hole = at.wrapping_sub(hole) & mask;
            if from_home >= from_hole {
                self.table[hole] = entry;
                hole = at;
            }
        }
        self.table[hole] = FREE_POSITION;
        self.live -= 1;
    }

    /// All positions, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &Position> {
        self.table.iter().filter(|position| position.firm != 0)
    }

    /// All positions, by firm, then by instrument. Allocates, so it must not run on the hot path.
    pub fn sorted(&self) -> Vec<Position> {
        let mut all: Vec<Position> = self.iter().copied().collect();
        all.sort_unstable_by_key(|position| (position.firm, position.instrument));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Compares claims and removals with an ordered map. The table is small enough to become full and wrap around.
        #[test]
        fn agrees_with_a_map(
            steps in proptest::collection::vec((1..9u32, 1..9u32, 0..8u8), 1..200),
            positions_max in 1..24u32,
        ) {
            let mut positions = Positions::new();
            positions.grow(positions_max, &mut || ());
            let mut wanted: BTreeMap<(u32, u32), u64> = BTreeMap::new();
            for (count, (firm, instrument, what)) in (1..).zip(steps) {
                let (id, other) = (FirmId(firm), Locate(instrument));
                if what == 0 {
                    positions.retain(|position| position.firm != firm);
                    wanted.retain(|pair, _| pair.0 != firm);
                } else {
                    let there = wanted.contains_key(&(firm, instrument));
                    let fits = there || wanted.len() < positions_max as usize;
                    prop_assert_eq!(positions.lacks_capacity(id, other), !fits);
                    let claimed = positions.claim(id, other);
                    prop_assert_eq!(claimed.is_some(), fits);
                    if let Some(position) = claimed {
                        position.bought = count;
                        wanted.insert((firm, instrument), count);
                    }
                }
                prop_assert_eq!(positions.live() as usize, wanted.len());
                let sorted: Vec<_> = positions.sorted().iter().map(|p| ((p.firm, p.instrument), p.bought)).collect();
                prop_assert_eq!(sorted, wanted.iter().map(|(k, v)| (*k, *v)).collect::<Vec<_>>());
                for ((firm, instrument), bought) in &wanted {
                    let found = positions.find(FirmId(*firm), Locate(*instrument));
                    prop_assert_eq!(found.map(|found| found.bought), Some(*bought));
                }
            }
            positions.grow(positions_max + 40, &mut || ());
            prop_assert_eq!(positions.sorted().len(), wanted.len());
            for (firm, instrument) in wanted.keys() {
                prop_assert!(positions.find(FirmId(*firm), Locate(*instrument)).is_some());
            }
        }
    }
}
