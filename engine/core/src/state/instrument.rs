//! Instruments: a table by id, and a lookup by symbol.

use crate::book::allocation::Allocation;
use crate::book::pool::Book;
use crate::state::book_kind::BookKind;
use crate::state::price::{Grid, OptionalPrice};
use crate::state::schedule::Phase;
use crate::state::statistics::Statistics;
use crate::state::trading_state::TradingState;
use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use core::mem::offset_of;
use lockstep_prefetch::prefetch;
use lockstep_record::{InstrumentId, Locate};

/// An instrument. The fields that every order needs share a cache line with the book's best prices.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))]
pub(crate) struct Instrument {
    pub book: Book,
    /// In 1/10,000; 0 = the instrument is not defined.
    pub tick_size: u32,
    /// The price of tick 0; see [`Grid`].
    pub origin: i32,
    pub lot_size: u32,
    /// Price of the last trade. Triggers stop orders.
    pub last_price: OptionalPrice,
    pub symbol: [u8; 8],
    pub state: TradingState,
    /// True if a collar limits the prices at which orders trade.
    pub collared: bool,
    /// True if it has a tick table (`tick.rs`).
    pub banded: bool,
    /// True if it was removed from trading. It is deleted when the next day opens.
    pub retired: bool,
    pub allocation: Allocation,
    pub statistics: Statistics,
}

const _: () = {
    let (first, end) = (
        offset_of!(Instrument, book.best),
        offset_of!(Instrument, retired) + 1,
    );
    assert!(first.is_multiple_of(64) && end <= first + 64);
};

const UNDEFINED: Instrument = Instrument {
    symbol: [b' '; 8],
    tick_size: 0,
    origin: 0,
    lot_size: 0,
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
        Grid {
            tick_size: self.tick_size,
            origin: self.origin,
        }
    }

    pub fn is_defined(&self) -> bool {
        self.tick_size != 0
    }
}

#[derive(Clone, Copy, Debug)]
struct SymbolEntry {
    symbol: u64,
    /// Id of the instrument; `NONE` = the entry is empty.
    instrument: u32,
}

/// The instruments and their books, by id. A symbol table with open addressing, at most half full, finds them by
/// symbol.
#[derive(Debug)]
pub(crate) struct Instruments {
    /// By instrument id; entry 0 is never used.
    table: Vec<Instrument>,
    /// The rarely used half of each instrument, by instrument id.
    phases: Vec<Phase>,
    symbols: Vec<SymbolEntry>,
}

impl Instruments {
    pub fn new() -> Self {
        Self {
            table: Vec::new(),
            phases: Vec::new(),
            symbols: Vec::new(),
        }
    }

    pub fn grow(&mut self, instruments_max: u32, progress: Progress<'_>) {
        let from = self.table.len();
        grow_in_steps(
            &mut self.table,
            instruments_max as usize + 1,
            UNDEFINED,
            progress,
        );
        grow_in_steps(
            &mut self.phases,
            instruments_max as usize + 1,
            Phase::new(0),
            progress,
        );
        for id in from..self.table.len() {
            self.table[id].book = Book::new(id as u32);
            self.phases[id] = Phase::new(id as u32);
        }
        let slots = (instruments_max as usize * 2 + 2).next_power_of_two();
        self.symbols.clear();
        grow_in_steps(
            &mut self.symbols,
            slots,
            SymbolEntry {
                symbol: 0,
                instrument: NONE,
            },
            progress,
        );
        for id in 1..self.table.len() {
            if self.table[id].is_defined() {
                self.add_symbol(self.table[id].symbol, id as u32);
            }
        }
    }

    #[inline(always)]
    fn home(&self, symbol: u64) -> usize {
        let product = u128::from(symbol ^ 0x9E37_79B9_7F4A_7C15) * 0xA076_1D64_78BD_642F;
        // The mask of an empty table is all ones; no entry is ever read there.
        ((product >> 64) as u64 ^ product as u64) as usize & self.symbols.len().wrapping_sub(1)
    }

    /// Prefetches the home slot of a symbol and returns its index; see `apply/look_ahead.rs`.
    #[inline(always)]
    pub fn warm_symbol(&self, symbol: [u8; 8]) -> u32 {
        let home = self.home(u64::from_le_bytes(symbol));
        prefetch(&self.symbols, home);
        home as u32
    }

    /// The instrument in this slot of the symbol table. It may have another symbol.
    #[inline(always)]
    pub fn peek(&self, home: u32) -> Locate {
        let entry = self.symbols.get(home as usize);
        Locate(entry.map_or(NONE, |entry| entry.instrument))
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

    /// The defined instrument with this symbol.
    #[inline(always)]
    pub fn find(&self, symbol: [u8; 8]) -> Option<Locate> {
        if self.symbols.is_empty() {
            return None;
        }
        let symbol = u64::from_le_bytes(symbol);
        let mut at = self.home(symbol);
        loop {
            let entry = &self.symbols[at];
            if entry.instrument == NONE {
                return None;
            }
            if entry.symbol == symbol {
                return Some(Locate(entry.instrument));
            }
            at = (at + 1) & (self.symbols.len() - 1);
        }
    }

    fn add_symbol(&mut self, symbol: [u8; 8], instrument: u32) {
        let symbol = u64::from_le_bytes(symbol);
        let mut at = self.home(symbol);
        while self.symbols[at].instrument != NONE {
            at = (at + 1) & (self.symbols.len() - 1);
        }
        self.symbols[at] = SymbolEntry { symbol, instrument };
    }

    /// The id of the instrument at a locate.
    #[inline(always)]
    pub fn id(&self, locate: Locate) -> InstrumentId {
        InstrumentId(locate.0)
    }

    /// The locate of an instrument. If the id is unknown, no instrument is defined at the result.
    pub fn locate(&self, id: InstrumentId) -> Locate {
        Locate(id.0)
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

    pub fn phase(&self, id: Locate) -> &Phase {
        &self.phases[id.0 as usize]
    }

    pub fn phase_mut(&mut self, id: Locate) -> &mut Phase {
        &mut self.phases[id.0 as usize]
    }

    pub fn is_defined(&self, id: Locate) -> bool {
        self.in_bounds(id) && self.get(id).is_defined()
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
        BookKind::ALL
            .iter()
            .all(|&book_kind| self.book(id, book_kind).is_empty())
    }

    /// Defines an instrument or changes it in place. No other instrument may have the symbol.
    pub fn define(&mut self, id: Locate, symbol: [u8; 8], grid: Grid, lot_size: u32) {
        let instrument = &mut self.table[id.0 as usize];
        let before = instrument.is_defined().then_some(instrument.symbol);
        instrument.symbol = symbol;
        if instrument.grid() != grid {
            // The last price might not be on the new grid.
            instrument.last_price = OptionalPrice::NONE;
        }
        (instrument.tick_size, instrument.origin) = (grid.tick_size, grid.origin);
        instrument.lot_size = lot_size;
        match before {
            Some(before) if before == symbol => {}
            // This is rare: an operator has renamed the instrument.
            Some(_) => self.rebuild_symbols(),
            None => self.add_symbol(symbol, id.0),
        }
    }

    /// Makes an instrument undefined. Its book must be empty. The caller must then call `rebuild_symbols`.
    pub fn undefine(&mut self, id: Locate) {
        self.table[id.0 as usize] = Instrument {
            book: Book::new(id.0),
            ..UNDEFINED
        };
        self.phases[id.0 as usize] = Phase::new(id.0);
    }

    /// Rebuilds the symbol table, so that it needs no tombstones.
    pub fn rebuild_symbols(&mut self) {
        self.symbols.fill(SymbolEntry {
            symbol: 0,
            instrument: NONE,
        });
        for id in 1..self.table.len() {
            if self.table[id].is_defined() {
                self.add_symbol(self.table[id].symbol, id as u32);
            }
        }
    }

    /// Ids of the defined instruments, in ascending order.
    pub fn defined(&self) -> impl Iterator<Item = Locate> + '_ {
        let table = self.table.iter().zip(0..);
        table
            .filter(|(instrument, _)| instrument.is_defined())
            .map(|(_, id)| Locate(id))
    }

    /// The highest id plus one.
    pub fn id_end(&self) -> u32 {
        self.table.len() as u32
    }
}
