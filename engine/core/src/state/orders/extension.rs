//! Extra data of live orders that have a hidden reserve, a trigger or a peg.
//!
//! An extension is stored apart from the orders, so that plain orders need no memory for it. The capacity is
//! a quarter of `open_orders_max`. This module does not allocate after `grow`.

use crate::state::orders::deadlines::Deadlines;
use crate::state::orders::initial_quantity::InitialQuantities;
use crate::state::orders::order::Detail;
use crate::table::{NONE, Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use lockstep_random::{mix, scale};
use lockstep_record::{Locate, OrderReference, Quantity};

/// Additional data of an order with a reserve, a trigger or a peg.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extension {
    /// OUCH MaxFloor: the maximum displayed quantity; 0 = fully displayed.
    pub max_floor: Quantity,
    /// OUCH RandomReserves: the maximum deviation of a refresh from `max_floor`; 0 = none.
    pub random: Quantity,
    /// Number of random refreshes so far.
    pub refreshed: u32,
    /// Open quantity that is not displayed.
    pub reserve: Quantity,
    /// The part of the order's quantity in the book that is not displayed: its reserve, while that is exposed to an
    /// auction. `reserve` is 0 then.
    pub exposed: Quantity,
    /// The order reference that the last refresh drew, under which the market sees the order; 0 = its own.
    pub display_reference: u64,
    /// The price at which a waiting stop or a pegged order counts against limits; 0 for other orders.
    pub valuation: u32,
    /// Slot of its order.
    pub slot: u32,
    /// Its neighbours among the instrument's reserve orders, oldest order reference first. In a free extension, `next`
    /// is the next free one.
    pub next: u32,
    pub prev: u32,
}

const _: () = assert!(size_of::<Extension>() == 48);

impl Extension {
    pub const NONE: Self = Self {
        max_floor: Quantity::ZERO,
        random: Quantity::ZERO,
        refreshed: 0,
        reserve: Quantity::ZERO,
        exposed: Quantity::ZERO,
        display_reference: 0,
        valuation: 0,
        slot: NONE,
        next: NONE,
        prev: NONE,
    };

    /// The displayed quantity after the `round`-th refresh from now, counted from 1, if the reserve
    /// is large enough.
    pub fn next_size(&self, draw: &Draw, round: u32) -> Quantity {
        if self.random.is_zero() {
            return self.max_floor;
        }
        // At entry the random part is below `max_floor` and a multiple of the lot size. The lot size may have changed
        // since.
        let lot_size = draw.lot_size.0;
        let random_lots = self.random.0 / lot_size;
        let number = u64::from(self.refreshed) + u64::from(round);
        let lots = draw.below(2 * u64::from(random_lots) + 1, number) as u32;
        let least = self.max_floor - Quantity(random_lots * lot_size);
        least.saturating_add(Quantity(lots.saturating_mul(lot_size)))
    }

    /// Returns whether a field is set that only a resting reserve order may have.
    pub fn has_reserve_state(&self) -> bool {
        !self.reserve.is_zero() || !self.exposed.is_zero() || self.display_reference != 0
    }

    /// Returns whether the random deviation is smaller than the display quantity.
    pub fn has_valid_display(&self) -> bool {
        self.random.is_zero() || self.random < self.max_floor
    }
}

/// The inputs of a reserve order's random refresh size: the day's seed and the order, combined with
/// the refresh count. Every node computes the same size, and so does the minimum-quantity scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draw {
    pub seed: u64,
    pub reference: u64,
    pub lot_size: Quantity,
}

impl Draw {
    /// Random number below `span`: the `number`-th one of this order.
    fn below(&self, span: u64, number: u64) -> u64 {
        let bits =
            self.seed ^ self.reference.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ number.wrapping_mul(0xD1B5_4A32_D192_ED03);
        scale(mix(bits), span)
    }
}

#[derive(Debug)]
pub(crate) struct Extensions {
    table: Vec<Extension>,
    free: u32,
    /// Expiry times, which need no extension.
    pub deadlines: Deadlines,
    live: u32,
    /// First and last reserve order of each instrument, by locate.
    reserves: Vec<(u32, u32)>,
    /// A field that all live orders have while a feature is active.
    pub first: InitialQuantities,
    /// Whether a feature-only order has been entered since the last revert sweep
    /// (`matching/features/dependent_orders.rs`). If not, no sweep for them is needed. It decides whether such a
    /// sweep starts, so it is part of the image.
    pub has_feature_only_orders: bool,
}

impl Extensions {
    pub fn new() -> Self {
        Self {
            table: Vec::new(),
            free: NONE,
            deadlines: Deadlines::new(),
            live: 0,
            reserves: Vec::new(),
            first: InitialQuantities::new(),
            has_feature_only_orders: false,
        }
    }

    /// The number of extensions for a given `open_orders_max`.
    pub const fn slots_max(open_orders_max: u32) -> u32 {
        open_orders_max.div_ceil(4)
    }

    pub fn grow(&mut self, open_orders_max: u32, instruments_max: u32, progress: Progress<'_>) {
        grow_in_steps(&mut self.reserves, instruments_max as usize + 1, (NONE, NONE), progress);
        self.first.grow(open_orders_max);
        let from = self.table.len() as u32;
        let slots_max = Self::slots_max(open_orders_max);
        grow_in_steps(&mut self.table, slots_max as usize, Extension::NONE, progress);
        for index in in_steps((from..slots_max).rev(), progress) {
            self.table[index as usize].next = self.free;
            self.free = index;
        }
        self.deadlines.grow(open_orders_max, progress);
    }

    pub fn is_full(&self) -> bool {
        self.free == NONE
    }

    #[cfg(test)]
    pub fn get_mut(&mut self, index: u32) -> &mut Extension {
        &mut self.table[index as usize]
    }

    pub fn get(&self, index: u32) -> &Extension {
        &self.table[index as usize]
    }

    /// The extension at `index`. For `NONE`, an empty one.
    #[inline(always)]
    pub fn of(&self, index: u32) -> Extension {
        if index == NONE { Extension::NONE } else { self.table[index as usize] }
    }

    pub fn live(&self) -> u32 {
        self.live
    }

    /// Gives an order an extension. The caller has checked that one is free.
    pub fn add(&mut self, extension: Extension, slot: u32) -> u32 {
        let index = self.free;
        self.free = self.table[index as usize].next;
        self.table[index as usize] = Extension { slot, ..extension };
        self.live += 1;
        index
    }

    /// Removes the extension of an order that is no longer live.
    pub fn remove(&mut self, index: u32, instrument: Locate) {
        if self.table[index as usize].prev != NONE || self.first_reserve(instrument) == index {
            self.unlink(index, instrument);
        }
        self.live -= 1;
        self.table[index as usize] = Extension { next: self.free, ..Extension::NONE };
        self.free = index;
    }

    /// The instrument's reserve order with the lowest order reference, or `NONE`.
    pub fn first_reserve(&self, instrument: Locate) -> u32 {
        self.reserves[instrument.0 as usize].0
    }

    /// Adds a resting reserve order at the end of its instrument's list. It must have the highest order reference. Does
    /// nothing for an order without a reserve.
    pub fn link(&mut self, index: u32, instrument: Locate) {
        if self.table[index as usize].max_floor.is_zero() {
            return;
        }
        let ends = &mut self.reserves[instrument.0 as usize];
        let last = ends.1;
        ends.1 = index;
        if last == NONE {
            ends.0 = index;
        } else {
            self.table[last as usize].next = index;
        }
        self.table[index as usize].prev = last;
        self.table[index as usize].next = NONE;
    }

    fn unlink(&mut self, index: u32, instrument: Locate) {
        let Extension { next, prev, .. } = self.table[index as usize];
        let ends = &mut self.reserves[instrument.0 as usize];
        if prev == NONE {
            ends.0 = next;
        }
        if next == NONE {
            ends.1 = prev;
        }
        if prev != NONE {
            self.table[prev as usize].next = next;
        }
        if next != NONE {
            self.table[next as usize].prev = prev;
        }
    }

    /// The reference under which the market sees an order.
    pub fn display_reference(&self, detail: &Detail) -> OrderReference {
        match self.of(detail.extension).display_reference {
            0 => OrderReference(detail.reference),
            drawn => OrderReference(drawn),
        }
    }

    /// Exposes an order's reserve to an auction. Returns the quantity that the caller must add to the book.
    pub fn expose(&mut self, index: u32) -> Quantity {
        let extension = &mut self.table[index as usize];
        extension.exposed += extension.reserve;
        core::mem::take(&mut extension.reserve)
    }

    /// The inverse of [`Self::expose`]. Returns the quantity that the caller must remove from the book.
    pub fn hold_back(&mut self, index: u32) -> Quantity {
        let extension = &mut self.table[index as usize];
        debug_assert!(extension.reserve.is_zero() && !extension.max_floor.is_zero());
        extension.reserve = core::mem::take(&mut extension.exposed);
        extension.reserve
    }

    /// Reduces an order that has `in_book` in the book to `open` in total. What is not displayed goes first.
    pub fn lower(&mut self, index: u32, in_book: Quantity, open: Quantity) {
        let extension = &mut self.table[index as usize];
        extension.reserve = open.saturating_sub(in_book);
        let lost = in_book.saturating_sub(open);
        extension.exposed = extension.exposed.saturating_sub(lost);
    }

    /// Records that an auction has left `open` of an order. What is displayed trades first.
    pub fn filled_in_auction(&mut self, index: u32, open: Quantity) {
        let extension = &mut self.table[index as usize];
        extension.exposed = extension.exposed.min(open);
    }

    /// Takes the next display quantity out of a reserve and returns it; 0 if the reserve is empty. The quantity gets
    /// the next order reference, so that the market cannot tell it from a new order.
    pub fn refresh(&mut self, index: u32, draw: &Draw, last_reference: &mut u64) -> Quantity {
        let extension = &mut self.table[index as usize];
        let size = extension.next_size(draw, 1);
        let shown = size.min(extension.reserve);
        if !extension.random.is_zero() {
            extension.refreshed = extension.refreshed.wrapping_add(1);
        }
        if !shown.is_zero() {
            extension.reserve -= shown;
            *last_reference += 1;
            extension.display_reference = *last_reference;
        }
        shown
    }
}
