//! The displayed book: the orders and quantities that the market data feed shows.

use crate::book::pool::lane;
use crate::state::machine::StateMachine;
use core::iter::successors;
use lockstep_record::event::{DisplayedOrder, Listing};
use lockstep_record::{InstrumentId, Locate, Price, Side};

impl StateMachine {
    /// The displayed orders of one side, best price first, and within a price in priority order. An expired order is
    /// included until it is removed. Empty if the instrument is not defined.
    pub fn displayed_orders(&self, id: InstrumentId, side: Side) -> impl Iterator<Item = DisplayedOrder> + '_ {
        let id = self.instruments.locate(id);
        let next = move |last| {
            let book = &self.instruments.get(id).book;
            let level = self.pool.next_level(book, lane(side, false), last);
            level.map(|(level, _)| level)
        };
        let is_defined = self.instruments.is_defined(id);
        let first = is_defined.then(|| next(None)).flatten();
        successors(first, move |&level| next(Some(level)))
            .flat_map(|level| self.pool.level_orders(level))
            .map(|slot| self.displayed_order(slot))
    }

    /// What the directory of the feed says about the instrument that has this locate today. Panics if none has it.
    pub fn listing(&self, id: Locate) -> Listing {
        assert!(self.instruments.is_defined(id));
        let instrument = self.instruments.get(id);
        Listing {
            symbol: instrument.symbol,
            lot_size: instrument.lot_size,
            scale: self.directory.get(id).data.scale,
            is_signed: instrument.grid().price_min().is_some_and(|price| price < 0),
        }
    }

    /// The order must be displayed.
    #[inline(always)]
    pub(crate) fn displayed_order(&self, slot: u32) -> DisplayedOrder {
        let order = self.pool.order(slot);
        let grid = self.instruments.get(order.instrument()).grid();
        DisplayedOrder {
            reference: self.display_reference(slot),
            side: order.side(),
            price: Price(grid.price(self.pool.tick(order))),
            quantity: self.displayed_of(slot),
        }
    }
}
