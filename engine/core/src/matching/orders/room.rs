//! Keeps the last tenth of the shared tables for orders within the price band (feature `corrections_0_5`, decision
//! 0166). An order far from the market risks nothing, so a few participants could otherwise lock out all others.

use crate::book::Limit;
use crate::matching::request::admission::Admitted;
use crate::matching::request::options::Options;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::extension::Extensions;
use lockstep_record::Locate;

/// Returns whether only the last tenth of a capacity is free.
#[inline(always)]
fn is_nearly_full(used: u32, capacity: u32) -> bool {
    used >= capacity - capacity / 10
}

impl StateMachine {
    /// Returns whether a new order or a replacement is outside the band, and needs a table that is nearly full. A
    /// replacement is no exception, or an order could enter within the band and then leave it.
    #[inline(always)]
    pub(crate) fn would_take_reserved_room(&self, id: Locate, order: &Admitted, price: i64, options: &Options) -> bool {
        // No table has more entries in use than there are orders, so one comparison decides for most venues.
        let smallest = Extensions::slots_max(self.bounds.open_orders_max).min(self.bounds.price_levels_max);
        is_nearly_full(self.pool.live(), smallest) && self.takes_reserved_room(id, *order, price, options)
    }

    #[inline(never)]
    fn takes_reserved_room(&self, id: Locate, order: Admitted, price: i64, options: &Options) -> bool {
        let is_held = order.stop || order.peg;
        if !self.features.reserves_room_for_band() || (order.rests_at.is_none() && !is_held) {
            return false;
        }
        let orders_max = self.bounds.open_orders_max;
        let needs_extension = is_held || !order.max_floor.is_zero();
        let lacks_room = is_nearly_full(self.pool.live(), orders_max)
            || (needs_extension && is_nearly_full(self.extensions.live(), Extensions::slots_max(orders_max)))
            || (!is_held && is_nearly_full(self.pool.levels.occupied(), self.bounds.price_levels_max));
        lacks_room && self.is_outside_band(id, &order, price, options)
    }

    /// Returns whether no trade within the band could execute an order now, or trigger it. False without a band.
    fn is_outside_band(&self, id: Locate, order: &Admitted, price: i64, options: &Options) -> bool {
        let Some(band) = self.band(id) else {
            return false;
        };
        // A bid reaches the band at its lower edge, and an offer at its upper one.
        let reaches_band = |limit: Limit| limit.allows(order.side, band.edge(order.side.opposite()));
        if order.peg {
            let tick = self.peg_tick(id, order.side, &self.peg_of(id, price, options));
            return !tick.is_some_and(|tick| reaches_band(Limit::Tick(tick)));
        }
        // A venue that never closes has no closing auction, so its on-close orders never trade.
        let waits_for_close =
            order.book == BookKind::Close && self.instruments.get(id).state != TradingState::ClosingAuction;
        let waits_for_trigger = order.stop && !self.triggers_at(id, order.side, options, band.edge(order.side));
        !reaches_band(order.limit) || waits_for_close || waits_for_trigger
    }
}
