//! The section `Books`: each instrument, followed by its price levels and their orders in priority order.

use super::Loaded;
use super::definition::instrument::walk_instrument;
use super::definition::tick::walk_ticks;
use super::market::schedule::walk_phase;
use super::orders::order::References;
use super::walk::{Reader, Writer};
use crate::book::ladder::{Key, TICK_MAX};
use crate::book::pool::{Book, LANES, side_of};
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::price::PRICE_CEILING;
use crate::table::NONE;
use core::hint::black_box;
use lockstep_record::{InstrumentId, Locate};

/// Bytes of an order without its extension.
const ORDER_LENGTH: usize = 53;

/// Number of orders whose index entries are prefetched together. A large index does not fit in the
/// cache.
const ORDERS_AHEAD: usize = 32;

impl StateMachine {
    pub(crate) fn write_books(&self, writer: &mut Writer<'_>) {
        writer.put(self.instruments.locates.deleted_max.0);
        writer.put(self.instruments.defined().count() as u32);
        for id in self.instruments.defined() {
            self.write_book(id, writer);
        }
    }

    pub(crate) fn read_books(&mut self, reader: &mut Reader<'_>, references: &mut References) -> Loaded {
        self.instruments.locates.deleted_max = InstrumentId(reader.get()?);
        let mut last = Locate(0);
        for _ in 0..reader.get()? {
            let id = Locate(reader.get()?);
            if id <= last {
                return Err(reader.invalid("instruments are not sorted by locate"));
            }
            self.read_book(id, reader, references)?;
            last = id;
        }
        Ok(())
    }

    fn write_book(&self, id: Locate, writer: &mut Writer<'_>) {
        let mut instrument = *self.instruments.get(id);
        writer.put(id.0);
        writer.put(self.instruments.id(id).0);
        walk_instrument(writer, &mut instrument);
        walk_ticks(writer, &mut self.ticks.get(id).clone());
        walk_phase(writer, &mut self.instruments.phase(id).clone());
        self.write_directory_entry(id, writer);
        for book_kind in BookKind::ALL {
            self.write_ladders(self.instruments.book(id, book_kind), writer);
        }
    }

    fn read_book(&mut self, id: Locate, reader: &mut Reader<'_>, references: &mut References) -> Loaded {
        if !self.instruments.in_bounds(id) {
            return Err(reader.invalid("a locate is out of range"));
        }
        let listed = InstrumentId(reader.get()?);
        if listed.0 == 0 || self.instruments.locate(listed) != Locate(0) {
            return Err(reader.invalid("an instrument id is 0 or a duplicate"));
        }
        self.instruments.list(listed, id);
        let mut instrument = *self.instruments.get(id);
        walk_instrument(reader, &mut instrument);
        walk_ticks(reader, self.ticks.get_mut(id));
        reader.check()?;
        let tick_size = instrument.tick_size;
        let lot_size = instrument.lot_size;
        let legal = (1..=TICK_MAX).contains(&tick_size) && instrument.grid().is_legal() && !lot_size.is_zero();
        if !legal || self.instruments.find(instrument.symbol).is_some() {
            return Err(
                reader.invalid("an instrument has an invalid tick size, origin or lot size, or a duplicate symbol")
            );
        }
        self.instruments.define(id, instrument.symbol, instrument.grid(), lot_size);
        let last = instrument.last_price.get().map(|price| instrument.grid().height(price));
        if last.is_some_and(|height| !(1..=u64::from(TICK_MAX)).contains(&height)) {
            return Err(reader.invalid("a last price is out of range"));
        }
        let ticks = self.ticks.get(id);
        if !ticks.is_legal(tick_size, PRICE_CEILING) {
            return Err(reader.invalid("a tick table is not sorted by price or not in multiples of the tick size"));
        }
        let banded = ticks.count != 0;
        let mut phase = *self.instruments.phase(id);
        walk_phase(reader, &mut phase);
        reader.check()?;
        *self.instruments.phase_mut(id) = phase;
        self.read_directory_entry(id, reader)?;
        let listing = self.instruments.get_mut(id);
        listing.banded = banded;
        listing.retired = instrument.retired;
        listing.state = instrument.state;
        listing.last_price = instrument.last_price;
        listing.statistics = instrument.statistics;
        listing.collared = phase.parameters.collars();
        self.instruments.update_ending(id);
        self.set_allocation(id, instrument.allocation, &mut || ());
        self.arm(id);
        for book_kind in BookKind::ALL {
            self.read_ladders(id, book_kind, reader, references)?;
        }
        Ok(())
    }

    fn write_ladders(&self, book: &Book, writer: &mut Writer<'_>) {
        for lane in 0..LANES {
            let mut at = None;
            while let Some((level, tick)) = self.pool.next_level(book, lane, at) {
                at = Some(level);
                writer.put(tick);
                writer.put(self.pool.level_orders(level).count() as u32);
                for slot in self.pool.level_orders(level) {
                    self.write_order(slot, writer);
                }
            }
            // Marks the end of the ladder: no level has this value.
            writer.put(NONE);
        }
    }

    fn read_ladders(
        &mut self,
        id: Locate,
        book_kind: BookKind,
        reader: &mut Reader<'_>,
        references: &mut References,
    ) -> Loaded {
        for lane in 0..LANES {
            let mut last = None;
            loop {
                let tick = reader.get()?;
                if tick == NONE {
                    break;
                }
                let key = (tick <= TICK_MAX).then(|| Key::of(side_of(lane), tick));
                if key.is_none() || key <= last {
                    return Err(reader.invalid("a price level is out of order or out of range"));
                }
                last = key;
                self.read_level((id, book_kind), lane, tick, reader, references)?;
            }
        }
        Ok(())
    }

    fn read_level(
        &mut self,
        target: (Locate, BookKind),
        lane: usize,
        tick: u32,
        reader: &mut Reader<'_>,
        references: &mut References,
    ) -> Loaded {
        let count = reader.get()?;
        if count == 0 {
            return Err(reader.invalid("a level has no order"));
        }
        for _ in 0..count {
            if references.len().is_multiple_of(ORDERS_AHEAD) {
                self.read_ahead(reader);
            }
            let slot = self.read_order(target, lane, Some(tick), reader)?;
            references.push((self.details[slot as usize].reference, slot));
        }
        Ok(())
    }

    /// Loads the index buckets of the next orders together, so that their cache misses overlap.
    #[inline(never)]
    fn read_ahead(&self, reader: &Reader<'_>) {
        let mut seen = 0;
        for order in 0..ORDERS_AHEAD {
            let (owner, number) = reader.peek_words(order * ORDER_LENGTH);
            seen ^= self.pool.touch_bucket(owner, number);
        }
        black_box(seen);
    }
}
