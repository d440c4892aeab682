//! Changes the tick size or `price_min` of an instrument that has live orders (feature `live_prices`, decision 0122).
//!
//! Books, stops and pegged orders store prices relative to the instrument's [`Grid`], so each is converted. Real
//! prices, priorities, slots and risk totals do not change, and no participant gets a message.
//!
//! **Invariant:** once [`StateMachine::orders_fit`] has passed, the conversion cannot fail. It neither allocates nor
//! needs a free order, price level or extension.

use crate::book::ladder::market_tick;
use crate::book::pool::{LANES, side_of};
use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::price::Grid;
use core::iter::successors;
use lockstep_record::event::EventSink;
use lockstep_record::{Locate, Price};

impl StateMachine {
    /// Returns whether every limit, trigger and offset of the instrument's live orders is valid on `grid`.
    ///
    /// The result depends only on real prices. So it still holds after an earlier record of the same commit has changed
    /// the grid (`staging.rs`).
    pub(crate) fn orders_fit(&self, id: Locate, grid: Grid) -> bool {
        let now = self.instruments.get(id).grid();
        let limit_fits = |price| Price(price).is_market() || grid.contains(price);
        let levels_fit = |book, lane| {
            let next = |after| self.pool.next_level(book, lane, after);
            successors(next(None), |&(level, _)| next(Some(level)))
                .all(|(_, tick)| tick == market_tick(side_of(lane)) || grid.contains(now.price(tick)))
        };
        let books = BookKind::ALL.map(|kind| self.instruments.book(id, kind));
        books.into_iter().all(|book| (0..LANES).all(|lane| levels_fit(book, lane)))
            && self.pegs.all_of(id.0).all(|peg| limit_fits(peg.price) && peg.offset_on(now, grid).is_some())
            && self
                .stops
                .all(id.0, |stop, trigger| limit_fits(stop.price) && trigger.on(stop.side, now, grid).is_some())
    }

    /// Converts the instrument's live orders, which must fit, from its current grid to `grid`. The caller then stores
    /// `grid`.
    pub(crate) fn regrid<S: EventSink>(&mut self, id: Locate, grid: Grid, out: &mut Outbox<'_, S>) {
        let now = self.instruments.get(id).grid();
        let progress = &mut || out.sink.progress();
        for kind in BookKind::ALL {
            self.pool.retick(self.instruments.book_mut(id, kind), |tick| grid.tick(now.price(tick)), progress);
        }
        self.pegs.regrid(id.0, now, grid, progress);
        self.stops.change_triggers(id.0, |side, trigger| trigger.on(side, now, grid).unwrap_or(trigger), progress);
        // Midpoints are rounded to the new tick, so pegged orders may cross now.
        self.touched.add(id.0);
    }
}
