//! Which orders have expired but are not removed yet. `matching/expiry.rs` removes them in slices.
//!
//! Nothing here is in the image: it follows from the batch's time, the sweeps and the instruments.

use crate::table::{NONE, grow_table};
use alloc::vec::Vec;
use lockstep_record::{Locate, Timestamp};

pub(super) const CLEAN_LEVELS: usize = 64;

/// A price level, and values that stay equal until more orders expire.
pub(super) type CleanLevel = (u32, u64, Option<Timestamp>);

#[derive(Debug)]
pub(crate) struct Expiry {
    /// False if no order has expired. It may stay true after the last one is gone, so it may only guard code that has
    /// no effect without expired orders.
    pub is_pending: bool,
    /// Orders with a deadline up to this time have expired. It is the batch's time, or that of the timer that is
    /// firing.
    pub horizon: Timestamp,
    /// Day orders up to this order reference have expired: the `last_reference` of the expiry sweep, or 0.
    pub day_reference: u64,
    /// A bit for each retired instrument that may still have orders, by locate.
    retired: Vec<u64>,
    pub(super) retired_count: u32,
    /// A direct-mapped cache of price levels without expired orders. It only saves visits, and never changes an
    /// outcome.
    pub(super) clean_levels: [CleanLevel; CLEAN_LEVELS],
}

impl Expiry {
    pub fn new() -> Self {
        Self {
            is_pending: false,
            horizon: Timestamp(0),
            day_reference: 0,
            retired: Vec::new(),
            retired_count: 0,
            clean_levels: [(NONE, 0, None); CLEAN_LEVELS],
        }
    }

    pub fn grow(&mut self, instruments_max: u32) {
        grow_table(&mut self.retired, instruments_max as usize / 64 + 1, 0);
    }

    /// Adds an instrument to those whose orders are being removed, or drops it.
    pub fn set_retired(&mut self, id: Locate, is_retired: bool) {
        let word = &mut self.retired[id.0 as usize / 64];
        let bit = id.0 % 64;
        self.retired_count -= word.count_ones();
        *word = *word & !(1 << bit) | u64::from(is_retired) << bit;
        self.retired_count += word.count_ones();
    }

    /// The retired instruments that may still have orders, lowest locate first.
    pub fn retired(&self) -> impl Iterator<Item = Locate> + '_ {
        let words = (0..).zip(&self.retired).filter(|(_, word)| **word != 0);
        let ids = words.flat_map(|(at, word)| {
            let bits = (0..64).filter(move |bit| word >> bit & 1 != 0);
            bits.map(move |bit: u32| Locate(at * 64 + bit))
        });
        ids.take(self.retired_count as usize)
    }
}
