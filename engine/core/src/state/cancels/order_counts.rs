//! Counts the live orders of each session by firm, instrument, group and side.
//!
//! A Mass Cancel uses the count to stop as soon as its last order is found. Keys may collide, so a
//! count may be too high but never too low. A count can influence when a cancel ends, and thus what
//! trades before that. The counter index must therefore depend only on the order and the capacity
//! limits, never on a per-process seed.

use crate::state::cancels::sweep::OrderFilter;
use crate::state::orders::order::Detail;
use crate::table::{Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_record::{FirmId, Locate, SessionId};

/// Locates begin at 1.
const ANY_INSTRUMENT: Locate = Locate(0);

/// Stands for orders of any group, but not for orders without a group.
const ANY_GROUP: u32 = 1 << 16;

const NO_GROUP: u32 = 0;

/// One counter per OUCH side code; see [`letter`].
type Counts = [u32; 4];

#[derive(Debug)]
pub(crate) struct OrderCounts {
    table: Vec<Counts>,
    /// Shift that leaves as many bits of a hash as the table needs.
    shift: u32,
}

/// `B`, `S`, `T` and `E` differ in their last two bits.
#[inline(always)]
fn letter(side: u8) -> usize {
    usize::from(side & 3)
}

/// A counter index is the upper bits of a sum of such hashes, so that the parts of a key can be
/// added one by one.
#[inline(always)]
fn of_owner(session: SessionId, firm: FirmId) -> u64 {
    (u64::from(session.0) << 16 | u64::from(firm.0)).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

#[inline(always)]
fn of_instrument(instrument: Locate) -> u64 {
    u64::from(instrument.0).wrapping_mul(0xD1B5_4A32_D192_ED03)
}

#[inline(always)]
fn of_group(group: u32) -> u64 {
    u64::from(group).wrapping_mul(0xA076_1D64_78BD_642F)
}

impl OrderCounts {
    pub const BYTES_PER_ORDER: usize = 4;

    pub fn new() -> Self {
        Self { table: Vec::new(), shift: 0 }
    }

    /// Resizes the table for `orders_max` orders and clears it. The caller must count all live
    /// orders again.
    pub fn grow(&mut self, orders_max: u32, progress: Progress<'_>) {
        if orders_max == 0 {
            return;
        }
        let length = (orders_max as usize * Self::BYTES_PER_ORDER / size_of::<Counts>()).max(2);
        let bits = length.ilog2();
        self.shift = u64::BITS - bits;
        self.table.clear();
        grow_in_steps(&mut self.table, 1 << bits, [0; 4], progress);
    }

    #[inline(always)]
    pub fn enter(&mut self, session: SessionId, instrument: Locate, order: &Detail) {
        self.count(session, instrument, order, 1);
    }

    #[inline(always)]
    pub fn leave(&mut self, session: SessionId, instrument: Locate, order: &Detail) {
        self.count(session, instrument, order, u32::MAX);
    }

    #[inline(always)]
    fn count(&mut self, session: SessionId, instrument: Locate, order: &Detail, more: u32) {
        let owner = of_owner(session, order.firm());
        let pair = [owner, owner.wrapping_add(of_instrument(instrument))];
        if order.group_id != 0 {
            return self.count_grouped(pair, order, more);
        }
        for hash in pair {
            self.add(hash, order.side as u8, more);
        }
    }

    #[cold]
    fn count_grouped(&mut self, pair: [u64; 2], order: &Detail, more: u32) {
        for group in [u32::from(order.group_id), ANY_GROUP] {
            for hash in pair {
                self.add(hash.wrapping_add(of_group(group)), order.side as u8, more);
            }
        }
    }

    #[inline(always)]
    fn add(&mut self, hash: u64, side: u8, more: u32) {
        let count = &mut self.table[(hash >> self.shift) as usize][letter(side)];
        *count = count.wrapping_add(more);
    }

    /// An upper bound for the number of live orders that this cancel selects. `u32::MAX` if it names no firm, because
    /// orders are counted by firm.
    pub fn upper_bound(&self, session: SessionId, filter: &OrderFilter) -> u32 {
        let Some(firm) = filter.firm else {
            return u32::MAX;
        };
        let instrument = filter.instrument.unwrap_or(ANY_INSTRUMENT);
        let hash = of_owner(session, firm).wrapping_add(of_instrument(instrument));
        let of = |group: u32| {
            let counts = self.table[(hash.wrapping_add(of_group(group)) >> self.shift) as usize];
            match filter.side {
                Some(side) => counts[letter(side)],
                None => counts.iter().fold(0, |sum, &count| count.saturating_add(sum)),
            }
        };
        match filter.group_id {
            Some(group) => of(u32::from(group)),
            None => of(NO_GROUP).saturating_add(of(ANY_GROUP)),
        }
    }

    /// Returns whether `other`, recomputed from the live orders, has the same counts.
    pub fn agrees(&self, other: &Self) -> bool {
        self.table == other.table
    }
}
