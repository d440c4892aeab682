//! Checks of held orders: stop orders and pegged orders.

use crate::error::InvariantError;
use crate::state::machine::StateMachine;
use crate::table::NONE;
use lockstep_record::ouch::{OrderDisplay, OrderSide};
use lockstep_record::{Locate, Price, Side};

impl StateMachine {
    /// Checks a pegged order.
    pub(crate) fn check_pegged(&self, index: u32) -> Result<(), &'static str> {
        let slot = self.extensions.get(index).slot;
        let order = self.pool.order(slot);
        let detail = &self.details[slot as usize];
        if order.open.is_zero() || detail.extension != index || !order.is_hidden() || !order.is_held() {
            return Err("a pegged order is not live, or displayed, or in the book");
        }
        let peg = self.pegs.get(index);
        let limit = !Price(peg.price).is_market();
        if limit && !self.instruments.get(order.instrument()).grid().contains(peg.price) {
            return Err("a pegged order has an invalid limit");
        }
        let extension = self.extensions.get(index);
        if !extension.max_floor.is_zero() || extension.has_reserve_state() || detail.display != OrderDisplay::Hidden {
            return Err("a pegged order is displayed or has a reserve");
        }
        Ok(())
    }

    /// Checks that no stop could trigger or activate and no pegged order could trade now, unless
    /// they are in the backlog.
    pub(crate) fn check_cascade(&self, id: Locate) -> Result<(), &'static str> {
        if self.has_pending_cascade(id) && !self.touched.has(id.0) {
            return Err("a stop or a pegged order is due, but is not in the backlog");
        }
        Ok(())
    }

    /// Checks a live order if it is held or pegged.
    pub(crate) fn check_waiting(&self, slot: u32) -> Result<(), InvariantError> {
        let order = self.pool.order(slot);
        let wrong = |what| InvariantError::Book { instrument: self.instruments.id(Locate(order.book())), what };
        let detail = &self.details[slot as usize];
        let index = detail.extension;
        if index != NONE && self.pegs.holds(index) {
            return self.check_pegged(index).map_err(wrong);
        }
        if !order.is_held() {
            return Ok(());
        }
        if index == NONE || !self.stops.holds(index) {
            return Err(wrong("a held order is neither a stop nor pegged"));
        }
        let waiting = self.stops.get(index);
        if waiting.slot != slot
            || waiting.reference != detail.reference
            || waiting.side != order.side()
            || (waiting.side == Side::Buy) != (detail.side == OrderSide::Buy)
        {
            return Err(wrong("a waiting order and its trigger disagree"));
        }
        let listing = self.instruments.get(Locate(order.book()));
        let limit = !Price(waiting.price).is_market();
        if limit && !listing.grid().contains(waiting.price) {
            return Err(wrong("a waiting order has an invalid price"));
        }
        let extension = self.extensions.get(index);
        if (detail.display == OrderDisplay::Hidden) != order.is_hidden() {
            return Err(wrong("a waiting order's display flags disagree"));
        }
        if extension.has_reserve_state() || !extension.has_valid_display() {
            return Err(wrong("a waiting order has a reserve or an invalid display size"));
        }
        Ok(())
    }
}
