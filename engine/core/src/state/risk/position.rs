//! Positions: the quantity that each firm has bought, sold and has open in each instrument.
//!
//! A hash table with open addressing, at most half full, stores only pairs of firm and instrument that were used. Each
//! entry has its own cache line. Nothing here allocates after `grow`.
//!
//! A new day visits no entry. An entry's daily quantities are carried over when it is next used, and entries that are
//! no longer needed are purged in slices.

use crate::table::{Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use core::hint::select_unpredictable;
use lockstep_prefetch::prefetch;
use lockstep_record::{FirmId, Locate, Quantity, Side};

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
    /// `bought` and `sold` are of this value of [`Positions::day`]. They are stale if it is not the current one.
    pub day: u32,
}

const _: () = assert!(size_of::<Position>() == 64);

/// `bought` and `sold` wrap around here, which 2^33 trades of the largest quantity reach.
const DAILY_RANGE: i128 = 1 << u64::BITS;

pub(crate) const FREE_POSITION: Position =
    Position { carried: 0, bought: 0, sold: 0, open_buy: 0, open_sell: 0, firm: 0, instrument: 0, day: 0 };

impl Position {
    /// Quantity bought minus quantity sold, over all days.
    pub fn net(&self) -> i128 {
        self.carried + i128::from(self.bought) - i128::from(self.sold)
    }

    /// Quantity traded on `day` plus the open quantity on both sides.
    pub fn gross(&self, day: u32) -> i128 {
        let traded = i128::from(self.bought) + i128::from(self.sold);
        let open = i128::from(self.open_buy) + i128::from(self.open_sell);
        open + if self.day == day { traded } else { 0 }
    }

    /// Moves the trades of an earlier day into the carried position.
    #[cold]
    fn carry(&mut self, day: u32) {
        self.carried = self.net();
        self.bought = 0;
        self.sold = 0;
        self.day = day;
    }

    /// Adds open quantity.
    #[inline(always)]
    pub fn opened(&mut self, side: Side, quantity: Quantity) {
        let [buy, sell] = by_side(side, quantity);
        self.open_buy += buy;
        self.open_sell += sell;
    }

    /// Subtracts open quantity.
    #[inline(always)]
    pub fn closed(&mut self, side: Side, quantity: Quantity) {
        let [buy, sell] = by_side(side, quantity);
        self.open_buy -= buy;
        self.open_sell -= sell;
    }

    /// Adds traded quantity.
    #[inline(always)]
    pub fn traded(&mut self, side: Side, quantity: Quantity) {
        let [buy, sell] = by_side(side, quantity);
        self.update_daily(self.bought.overflowing_add(buy), self.sold.overflowing_add(sell), DAILY_RANGE);
    }

    /// Subtracts the quantity of a broken trade of today.
    pub fn broken(&mut self, side: Side, quantity: Quantity) {
        let [buy, sell] = by_side(side, quantity);
        self.update_daily(self.bought.overflowing_sub(buy), self.sold.overflowing_sub(sell), -DAILY_RANGE);
    }

    /// Stores the daily quantities, each given with whether it has wrapped around. What it has then `lost` moves into
    /// `carried`, so that the net position stays exact.
    #[inline(always)]
    fn update_daily(&mut self, bought: (u64, bool), sold: (u64, bool), lost: i128) {
        self.bought = bought.0;
        self.sold = sold.0;
        if bought.1 {
            self.add_carried(lost);
        }
        if sold.1 {
            self.add_carried(-lost);
        }
    }

    #[cold]
    fn add_carried(&mut self, quantity: i128) {
        self.carried += quantity;
    }

    /// Subtracts the quantity of a broken trade of the previous day.
    pub fn broken_earlier(&mut self, side: Side, quantity: Quantity) {
        let [buy, sell] = by_side(side, quantity);
        self.carried += i128::from(sell) - i128::from(buy);
    }
}

/// The quantity as (buy, sell), without an unpredictable branch on the side.
#[inline(always)]
fn by_side(side: Side, quantity: Quantity) -> [u64; 2] {
    let buy = select_unpredictable(side == Side::Buy, u64::from(quantity), 0);
    [buy, u64::from(quantity) - buy]
}

#[derive(Debug)]
pub(crate) struct Positions {
    table: Vec<Position>,
    live: u32,
    /// By locate: the number of its positions. Empty if positions are not kept.
    counts: Vec<u16>,
    /// Highest number of positions; 0 = positions are not kept.
    positions_max: u32,
    /// Counts the days since the state was created or loaded. Only equality with `Position::day` matters.
    day: u32,
    /// While a purge is in progress, the first home slot that it has not visited.
    pub purge_from: Option<u32>,
}

impl Positions {
    pub fn new() -> Self {
        Self { table: Vec::new(), live: 0, counts: Vec::new(), positions_max: 0, day: 0, purge_from: None }
    }

    #[inline(always)]
    pub fn are_kept(&self) -> bool {
        !self.table.is_empty()
    }

    pub fn live(&self) -> u32 {
        self.live
    }

    /// The number of firms with a position in an instrument.
    pub fn count_in(&self, instrument: Locate) -> u16 {
        self.counts.get(instrument.0 as usize).copied().unwrap_or(0)
    }

    #[inline(always)]
    pub fn day(&self) -> u32 {
        self.day
    }

    /// The position with today's daily quantities.
    pub fn today(&self, position: &Position) -> Position {
        let mut position = *position;
        if position.day != self.day {
            position.carry(self.day);
        }
        position
    }

    /// The number of slots of the table.
    pub fn slots(&self) -> usize {
        self.table.len()
    }

    /// Grows the capacity to `positions_max` pairs. Existing positions stay.
    pub fn grow(&mut self, positions_max: u32, progress: Progress<'_>) {
        if positions_max == self.positions_max {
            return;
        }
        let slots = (positions_max as usize * 2).next_power_of_two();
        let before = core::mem::take(&mut self.table);
        grow_in_steps(&mut self.table, slots, FREE_POSITION, progress);
        self.counts.resize(usize::from(u16::MAX) + 1, 0);
        self.positions_max = positions_max;
        // The home slots change, so a purge starts again.
        self.purge_from = self.purge_from.and(Some(0));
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

    /// Returns whether both firms have a position in the instrument, or can get one.
    pub fn has_capacity_for(&self, [one, other]: [FirmId; 2], instrument: Locate) -> bool {
        let is_missing = |firm| self.find(firm, instrument).is_none();
        let missing = u32::from(is_missing(one)) + u32::from(one != other && is_missing(other));
        self.live + missing <= self.positions_max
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

    /// Like [`Self::claim`], for a change of the carried or the daily quantities.
    #[inline(always)]
    pub fn claim_today(&mut self, firm: FirmId, instrument: Locate) -> Option<&mut Position> {
        let day = self.day;
        let position = self.claim(firm, instrument)?;
        if position.day != day {
            position.carry(day);
        }
        Some(position)
    }

    #[cold]
    fn add(&mut self, firm: u32, instrument: u32) -> Option<usize> {
        if self.live == self.positions_max {
            return None;
        }
        let at = self.free_from(self.home(firm, instrument));
        self.table[at] = Position { firm, instrument, day: self.day, ..FREE_POSITION };
        self.live += 1;
        self.counts[instrument as usize] += 1;
        Some(at)
    }

    /// Begins a day in constant time: today's trades count as carried, and a purge starts.
    pub fn begin_day(&mut self) {
        self.day = self.day.wrapping_add(1);
        self.purge_from = self.are_kept().then_some(0);
    }

    /// Resets the open quantities of all positions, so that they can be recounted.
    pub fn reset_open(&mut self) {
        for position in &mut self.table {
            position.open_buy = 0;
            position.open_sell = 0;
        }
    }

    /// Continues a purge over `slots` home slots. It removes the positions of undefined instruments, and those that are
    /// flat and have no open quantity and no trade today.
    ///
    /// A slice selects entries by home slot, because their actual slots depend on the order of insertion, which differs
    /// on a node that has loaded an image.
    pub fn purge(&mut self, slots: usize, is_defined: impl Fn(Locate) -> bool) {
        let Some(from) = self.purge_from else {
            return;
        };
        let length = self.table.len();
        let homes = from as usize..(from as usize).saturating_add(slots).min(length);
        let mut at = homes.start;
        loop {
            let slot = at & (length - 1);
            let entry = &self.table[slot];
            if entry.firm == 0 && at >= homes.end {
                break;
            }
            let is_idle = || entry.net() == 0 && entry.gross(self.day) == 0;
            if entry.firm != 0
                && homes.contains(&self.home(entry.firm, entry.instrument))
                && (is_idle() || !is_defined(Locate(entry.instrument)))
            {
                // Another entry may move into this slot, so check the same index again.
                self.remove_at(slot);
            } else {
                at += 1;
            }
        }
        self.purge_from = (homes.end < length).then_some(homes.end as u32);
    }

    /// Removes a pair's position, if it has one. Positions must be kept.
    pub fn remove(&mut self, firm: FirmId, instrument: Locate) {
        if let Some(at) = self.slot_of(firm.0, instrument.0) {
            self.remove_at(at);
        }
    }

    /// Removes an entry by backward-shift deletion, so that no probe sequence ends early.
    fn remove_at(&mut self, mut hole: usize) {
        self.counts[self.table[hole].instrument as usize] -= 1;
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

    /// All positions as of today, by firm, then by instrument. Allocates, so it must not run on the hot path.
    pub fn sorted(&self) -> Vec<Position> {
        let mut all: Vec<Position> = self.iter().map(|position| self.today(position)).collect();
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
                let id = FirmId(firm);
                let other = Locate(instrument);
                if what == 0 {
                    // Each slice removes exactly the entries with these home slots, wherever they are stored.
                    positions.purge_from = Some(0);
                    while let Some(from) = positions.purge_from {
                        positions.purge(firm as usize, |locate| locate.0 != instrument);
                        let end = (from + firm) as usize;
                        wanted.retain(|pair, _| pair.1 != instrument || positions.home(pair.0, pair.1) >= end);
                        prop_assert_eq!(positions.live() as usize, wanted.len());
                    }
                    prop_assert!(wanted.keys().all(|pair| pair.1 != instrument));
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
