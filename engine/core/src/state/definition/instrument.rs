//! Instruments: a table by locate, and lookups by id and by symbol.

use crate::book::allocation::Allocation;
use crate::book::pool::Book;
use crate::state::definition::locates::Locates;
use crate::state::definition::name_index::NameIndex;
use crate::state::market::book_kind::BookKind;
use crate::state::market::schedule::Phase;
use crate::state::market::statistics::Statistics;
use crate::state::market::trading_state::TradingState;
use crate::state::price::{Grid, OptionalPrice};
use crate::table::{Progress, grow_in_steps};
use alloc::vec::Vec;
use core::mem::offset_of;
use lockstep_prefetch::{prefetch, prefetch_line};
use lockstep_record::{InstrumentId, Locate, Quantity};

/// An instrument. The fields that every order needs share a cache line with the book's best prices.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))]
pub(crate) struct Instrument {
    pub book: Book,
    /// 0 = the instrument is not defined.
    pub tick_size: u32,
    /// The price of tick 0; see [`Grid`].
    pub origin: i32,
    pub lot_size: Quantity,
    /// Price of the last trade. Triggers stop orders.
    pub last_price: OptionalPrice,
    pub symbol: [u8; 8],
    pub state: TradingState,
    /// True if a collar limits the prices at which orders trade.
    pub collared: bool,
    /// True if it has a tick table (`tick.rs`).
    pub banded: bool,
    /// True if it has expired or was removed from trading; see `matching/definition/retire.rs`.
    pub retired: bool,
    pub allocation: Allocation,
    pub statistics: Statistics,
}

const _: () = {
    let first = offset_of!(Instrument, book.best);
    let end = offset_of!(Instrument, retired) + 1;
    assert!(first.is_multiple_of(64) && end <= first + 64);
};

const UNDEFINED: Instrument = Instrument {
    symbol: [b' '; 8],
    tick_size: 0,
    origin: 0,
    lot_size: Quantity::ZERO,
    state: TradingState::Trading,
    collared: false,
    last_price: OptionalPrice::NONE,
    banded: false,
    retired: false,
    allocation: Allocation::PriceTime,
    book: Book::new(0),
    statistics: Statistics::NONE,
};

impl Instrument {
    #[inline(always)]
    pub fn grid(&self) -> Grid {
        Grid { tick_size: self.tick_size, origin: self.origin }
    }

    pub fn is_defined(&self) -> bool {
        self.tick_size != 0
    }

    /// Whether a roll may have to close or delete it before the next day begins.
    pub fn is_ending(&self) -> bool {
        self.retired || self.state == TradingState::ClosingAuction
    }
}

/// The instruments and their books, by locate.
#[derive(Debug)]
pub(crate) struct Instruments {
    /// By locate; entry 0 is never used.
    table: Vec<Instrument>,
    /// The rarely used half of each instrument, by locate.
    phases: Vec<Phase>,
    /// [`Instrument::is_ending`] by locate, so that a roll finds the few such instruments without reading the others.
    ending: Vec<bool>,
    pub locates: Locates,
    pub symbols: NameIndex,
}

impl Instruments {
    pub fn new() -> Self {
        Self {
            table: Vec::new(),
            phases: Vec::new(),
            ending: Vec::new(),
            locates: Locates::default(),
            symbols: NameIndex::default(),
        }
    }

    pub fn grow(&mut self, instruments_max: u32, progress: Progress<'_>) {
        let from = self.table.len();
        grow_in_steps(&mut self.table, instruments_max as usize + 1, UNDEFINED, progress);
        grow_in_steps(&mut self.phases, instruments_max as usize + 1, Phase::new(0), progress);
        for id in from..self.table.len() {
            self.table[id].book = Book::new(id as u32);
            self.phases[id] = Phase::new(id as u32);
        }
        self.ending.resize(self.table.len(), false);
        self.locates.grow(instruments_max);
        self.symbols.grow(instruments_max, progress);
    }

    /// The instrument with this id, or another one if the id is not valid. `None` if there are no instruments.
    #[inline(always)]
    pub fn get_clamped(&self, id: Locate) -> Option<&Instrument> {
        let last = self.table.len().saturating_sub(1);
        self.table.get((id.0 as usize).min(last))
    }

    /// Prefetches the lines with an instrument's best prices and with one ladder of its own book.
    #[inline(always)]
    pub fn warm(&self, id: Locate, lane: usize) {
        if let Some(instrument) = self.get_clamped(id) {
            instrument.book.warm(lane);
        }
    }

    /// Prefetches what the end and the start of a day read. The id need not be valid.
    #[inline]
    pub fn warm_for_day(&self, id: Locate) {
        if self.locates.is_used(id) {
            prefetch_line(&self.get(id).state);
            prefetch_line(&self.get(id).statistics);
            prefetch(&self.phases, id.0 as usize);
        }
    }

    /// Prefetches what determines the time of an instrument's timer. The id need not be valid.
    #[inline]
    pub fn warm_for_arming(&self, id: Locate) {
        if let Some(phase) = self.phases.get(id.0 as usize) {
            prefetch_line(&self.get(id).state);
            prefetch_line(&phase.schedule);
            prefetch_line(&phase.band.follows_at);
            prefetch_line(&phase.contract.expires_at);
        }
    }

    /// Prefetches what the deletion of an instrument reads.
    #[inline]
    pub fn warm_for_deletion(&self, id: Locate) {
        self.symbols.warm(self.get(id).symbol);
        prefetch_line(&self.phase(id).contract);
    }

    /// Prefetches what a timer reads. The id need not be valid.
    #[inline]
    pub fn warm_for_timer(&self, id: Locate) {
        if let Some(instrument) = self.table.get(id.0 as usize) {
            let phase = self.phase(id);
            prefetch_line(&instrument.state);
            prefetch_line(&phase.schedule);
            prefetch_line(&phase.indicates);
            prefetch_line(&phase.parameters);
            prefetch_line(&phase.band.follows_at);
            prefetch_line(&phase.contract);
            prefetch_line(&phase.call.best);
            prefetch_line(&phase.close.best);
        }
    }

    /// The defined instrument with this symbol.
    #[inline(always)]
    pub fn find(&self, symbol: [u8; 8]) -> Option<Locate> {
        self.symbols.find(symbol).map(Locate)
    }

    /// The id of the instrument at a locate.
    #[inline(always)]
    pub fn id(&self, locate: Locate) -> InstrumentId {
        self.locates.id(locate)
    }

    /// The locate of an instrument. 0 if the id is unknown.
    pub fn locate(&self, id: InstrumentId) -> Locate {
        self.locates.locate(id)
    }

    pub fn in_bounds(&self, id: Locate) -> bool {
        id.0 != 0 && (id.0 as usize) < self.table.len()
    }

    #[inline(always)]
    pub fn get(&self, id: Locate) -> &Instrument {
        &self.table[id.0 as usize]
    }

    #[inline(always)]
    pub fn get_mut(&mut self, id: Locate) -> &mut Instrument {
        &mut self.table[id.0 as usize]
    }

    #[inline]
    pub fn phase(&self, id: Locate) -> &Phase {
        &self.phases[id.0 as usize]
    }

    pub fn phase_mut(&mut self, id: Locate) -> &mut Phase {
        &mut self.phases[id.0 as usize]
    }

    pub fn is_defined(&self, id: Locate) -> bool {
        self.in_bounds(id) && self.get(id).is_defined()
    }

    /// [`Instrument::is_ending`], from the index. The id need not be valid.
    #[inline]
    pub fn is_ending(&self, id: Locate) -> bool {
        self.ending.get(id.0 as usize) == Some(&true)
    }

    /// Updates the index behind [`Self::is_ending`]. Call it after a change of an instrument's `state` or `retired`.
    #[inline]
    pub fn update_ending(&mut self, id: Locate) {
        self.ending[id.0 as usize] = self.get(id).is_ending();
    }

    /// Returns whether the instrument is defined and not retired.
    pub fn is_live(&self, id: Locate) -> bool {
        self.is_defined(id) && !self.get(id).retired
    }

    #[inline(always)]
    pub fn book(&self, id: Locate, book_kind: BookKind) -> &Book {
        match book_kind {
            BookKind::Continuous => &self.table[id.0 as usize].book,
            BookKind::Call => &self.phases[id.0 as usize].call,
            BookKind::Close => &self.phases[id.0 as usize].close,
        }
    }

    #[inline(always)]
    pub fn book_mut(&mut self, id: Locate, book_kind: BookKind) -> &mut Book {
        match book_kind {
            BookKind::Continuous => &mut self.table[id.0 as usize].book,
            BookKind::Call => &mut self.phases[id.0 as usize].call,
            BookKind::Close => &mut self.phases[id.0 as usize].close,
        }
    }

    /// Returns whether all books of an instrument are empty.
    pub fn is_empty(&self, id: Locate) -> bool {
        BookKind::ALL.iter().all(|&book_kind| self.book(id, book_kind).is_empty())
    }

    /// Defines an instrument or changes it in place. No other instrument may have the symbol, and its live orders and
    /// last price must be on `grid`.
    pub fn define(&mut self, id: Locate, symbol: [u8; 8], grid: Grid, lot_size: Quantity) {
        let instrument = &mut self.table[id.0 as usize];
        let before = instrument.is_defined().then_some(instrument.symbol);
        instrument.symbol = symbol;
        instrument.tick_size = grid.tick_size;
        instrument.origin = grid.origin;
        instrument.lot_size = lot_size;
        if before != Some(symbol) {
            if let Some(before) = before {
                self.symbols.remove(before);
            }
            self.symbols.insert(symbol, id.0);
        }
    }

    /// Gives a free locate to a new instrument, and clears what its last holder left. The caller must then call
    /// [`Self::define`].
    pub fn list(&mut self, id: InstrumentId, locate: Locate) {
        self.locates.insert(id, locate);
        *self.get_mut(locate) = Instrument { book: Book::new(locate.0), ..UNDEFINED };
        *self.phase_mut(locate) = Phase::new(locate.0);
    }

    /// Deletes a retired instrument; see [`Locates::delete`]. Only one line of its slot is written, because a day roll
    /// may delete thousands: [`Self::list`] clears the rest.
    pub fn delete(&mut self, locate: Locate) {
        let instrument = &mut self.table[locate.0 as usize];
        assert!(instrument.retired);
        self.symbols.remove(instrument.symbol);
        instrument.tick_size = 0;
        instrument.retired = false;
        self.ending[locate.0 as usize] = false;
        self.locates.delete(locate);
    }

    /// Locates of the defined instruments, in ascending order.
    pub fn defined(&self) -> impl Iterator<Item = Locate> + '_ {
        #[cfg(test)]
        lockstep_test_support::count_scan();
        let table = self.table.iter().zip(0..);
        table.filter(|(instrument, _)| instrument.is_defined()).map(|(_, id)| Locate(id))
    }

    /// The highest locate plus one.
    pub fn id_end(&self) -> u32 {
        #[cfg(test)]
        lockstep_test_support::count_scan();
        self.table.len() as u32
    }
}
