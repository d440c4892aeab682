//! Which orders have expired but are not removed yet. `matching/cancels/expiry.rs` removes them in slices.
//!
//! Nothing here is in the image: it follows from the batch's time, the sweeps, the pending cancels, the sessions and
//! the instruments.

use crate::table::{NONE, grow_table};
use alloc::vec::Vec;
use lockstep_record::{Locate, Timestamp};

pub(crate) const CLEAN_LEVELS: usize = 64;

/// A price level, and values that stay equal until more orders expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CleanLevel {
    pub level: u32,
    pub day_reference: u64,
    pub cancel_generation: u64,
    /// [`Expiry::horizon`], or `None` while no order has timed out.
    pub horizon: Option<Timestamp>,
    pub grace_horizon: Timestamp,
}

impl CleanLevel {
    const UNUSED: Self =
        Self { level: NONE, day_reference: 0, cancel_generation: 0, horizon: None, grace_horizon: Timestamp(0) };
}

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
    /// Sessions with a deadline before this time are overdue (`matching/sessions/grace.rs`). It advances only in a
    /// batch that ends as many grace periods as it may.
    pub grace_horizon: Timestamp,
    /// A bit for each instrument that may still have orders which expired at its retirement or its close, by locate.
    draining: Vec<u64>,
    pub(crate) draining_count: u32,
    /// A direct-mapped cache of price levels without expired orders. It only saves visits, and never changes an
    /// outcome.
    pub(crate) clean_levels: [CleanLevel; CLEAN_LEVELS],
}

impl Expiry {
    pub fn new() -> Self {
        Self {
            is_pending: false,
            horizon: Timestamp(0),
            day_reference: 0,
            grace_horizon: Timestamp(0),
            draining: Vec::new(),
            draining_count: 0,
            clean_levels: [CleanLevel::UNUSED; CLEAN_LEVELS],
        }
    }

    pub fn grow(&mut self, instruments_max: u32) {
        grow_table(&mut self.draining, instruments_max as usize / 64 + 1, 0);
    }

    /// Adds an instrument to those whose orders are being removed, or drops it.
    pub fn set_draining(&mut self, id: Locate, is_draining: bool) {
        let word = &mut self.draining[id.0 as usize / 64];
        let bit = id.0 % 64;
        self.draining_count -= word.count_ones();
        if is_draining {
            *word |= 1 << bit;
        } else {
            *word &= !(1 << bit);
        }
        self.draining_count += word.count_ones();
    }

    /// False if the instrument has no orders that expired at its retirement or its close.
    pub fn may_be_draining(&self, id: Locate) -> bool {
        self.draining[id.0 as usize / 64] >> (id.0 % 64) & 1 != 0
    }

    /// The instruments whose orders are being removed, lowest locate first.
    pub fn draining(&self) -> impl Iterator<Item = Locate> + '_ {
        let words = (0..).zip(&self.draining).filter(|(_, word)| **word != 0);
        let ids = words.flat_map(|(at, word)| {
            let bits = (0..64).filter(move |bit| word >> bit & 1 != 0);
            bits.map(move |bit: u32| Locate(at * 64 + bit))
        });
        ids.take(self.draining_count as usize)
    }
}
