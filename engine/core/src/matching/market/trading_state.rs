//! Changes an instrument's trading state, and runs the resulting auctions and cancels.
//!
//! `docs/reference/matching.md`, "Trading states", lists the orders that each state allows.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::collar::RANDOM_END_MS_MAX;
use crate::state::market::day::DAY_MS;
use crate::state::market::trading_state::TradingState;
use TradingState::{Closed, ClosingAuction, Halted, Trading, VolatilityAuction};
use lockstep_record::command::{ArchivedSetInstrumentState, ArchivedStartAuction};
use lockstep_record::event::{CancelReason, Control, EventSink, Refusal};
use lockstep_record::{Locate, Record};

impl StateMachine {
    pub(crate) fn set_instrument_state<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetInstrumentState,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = self.locate(body.instrument.to_native());
        let Some(state) = TradingState::from_u8(body.state) else {
            return Err(Refusal::Value);
        };
        self.may_enter_state(id, state)?;
        self.enter_state(id, state, out);
        Ok(())
    }

    pub(crate) fn start_auction<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedStartAuction,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = self.locate(body.instrument.to_native());
        let states = (TradingState::from_u8(body.state), TradingState::from_u8(body.next_state));
        let (Some(state), Some(next @ (Trading | Closed))) = states else {
            return Err(Refusal::Value);
        };
        let duration = body.duration_ms.to_native();
        let random_end = body.random_end_ms.to_native();
        if !state.is_auction() || duration > DAY_MS || random_end > RANDOM_END_MS_MAX {
            return Err(Refusal::Value);
        }
        self.may_enter_state(id, state)?;
        self.enter_state(id, state, out);
        self.time_call(id, duration, random_end, next, out.timestamp);
        Ok(())
    }

    /// Checks whether an instrument may enter a state. Between days no auction can begin.
    fn may_enter_state(&self, id: Locate, state: TradingState) -> Result<(), Refusal> {
        if !self.instruments.is_live(id) {
            Err(Refusal::Undefined)
        } else if state.is_auction() && !self.day.open {
            Err(Refusal::NoDay)
        } else if !self.instruments.get(id).state.may_become(state) {
            Err(Refusal::State)
        } else {
            self.check_auction_price(id, state)
        }
    }

    /// Changes the trading state. Before continuous trading, and when an auction ends in a close,
    /// the book is uncrossed. Then the unfilled auction-only orders are cancelled.
    pub(crate) fn enter_state<S: EventSink>(&mut self, id: Locate, mut to: TradingState, out: &mut Outbox<'_, S>) {
        let from = self.instruments.get(id).state;
        if from == to {
            return;
        }
        // Outside the state `Closed`, expired on-close orders would be live again.
        self.remove_expired_on_close_orders(id, out);
        // All orders of a retired instrument have expired.
        let ends_call = !self.instruments.get(id).retired && from.uncrosses_before(to);
        if ends_call && self.expiry.is_pending {
            self.clear_auction(id, from, u32::MAX, out);
        }
        let mut uncrosses = ends_call && self.day.open && self.is_crossed(id, from);
        let mut distant = if to.finds_any_price() {
            // The end of that state decides again.
            None
        } else if from.finds_any_price() {
            self.distant_auction(id, from, to)
        } else {
            self.instruments.phase(id).band.halted_auction()
        };
        // During an outage participants could not cancel or enter orders, so the operator decides in that case too.
        if (ends_call && distant.is_some()) || (uncrosses && out.after_outage) {
            uncrosses = false;
            to = Halted;
            if from == to {
                return;
            }
        }
        if uncrosses || to.accumulates() {
            self.expose_reserves(id);
        }
        if uncrosses {
            let open_orders = self.pool.live();
            self.enforce_notional_in_auction(id, from, out);
            if self.pool.live() != open_orders {
                // The cancels may have moved the price.
                distant = self.distant_auction(id, from, to);
            }
            if distant.is_none() {
                self.uncross(id, from, out);
            } else {
                to = Halted;
            }
        }
        self.cancel_auction_only(id, from, to, out);
        if to == Trading && self.day.open {
            // An auction that the band has bounded leaves a crossed book, unless the orders beyond the band are
            // cancelled.
            self.cancel_beyond_band(id, out);
        }
        if !to.accumulates() && (uncrosses || from.accumulates()) {
            self.hide_reserves(id, out);
        }
        self.instruments.get_mut(id).state = to;
        self.instruments.phase_mut(id).band.set_halted_auction(distant);
        self.instruments.update_ending(id);
        if self.has_expired_on_close_orders(id) {
            self.instruments.phase_mut(id).had_closing_auction = from == ClosingAuction;
            self.expire_orders_of(id);
        }
        self.publish_state(id, out);
        out.control(&Control::InstrumentState { instrument: self.instruments.id(id), state: to as u8 });
        self.begin_call(id, to, out);
        if (from, to) == (VolatilityAuction, Trading) && self.is_banded(id) {
            self.defer_next_auction(id, out.timestamp);
        }
        if matches!(to, Trading | VolatilityAuction) {
            self.watch_book(id, out.timestamp);
        }
        if to == Trading {
            // Stops that the uncrossing triggered activate next. Pegged orders are matched again
            // even if the quote is unchanged, because hidden orders may have arrived during the
            // auction.
            self.pegs.clear_matched_quote(id.0);
            self.touched.add(id.0);
        }
    }

    /// Cancels the auction-only orders of the auction that ends, or all of them when the instrument
    /// closes: displayed bids, displayed asks, then hidden orders, each in price-time order.
    fn cancel_auction_only<S: EventSink>(
        &mut self,
        id: Locate,
        from: TradingState,
        to: TradingState,
        out: &mut Outbox<'_, S>,
    ) {
        let unfilled = |traded| {
            if traded { CancelReason::ImmediateOrCancel } else { CancelReason::Closed }
        };
        if matches!(to, Trading | Closed) {
            let reason = unfilled(to == Trading || from.is_auction());
            self.cancel_book(id, BookKind::Call, reason, out);
        }
        if to == Closed && self.features.cancels_on_close_orders_in_slices() {
            self.cancel_on_close_within_budget(id, unfilled(from == ClosingAuction), out);
        } else if to == Closed || (to == Trading && from == ClosingAuction) {
            let reason = unfilled(from == ClosingAuction);
            self.cancel_book(id, BookKind::Close, reason, out);
        }
    }

    /// Removes at once the on-close orders that a closed instrument still has.
    pub(crate) fn remove_expired_on_close_orders<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        if self.has_expired_on_close_orders(id) {
            self.cancel_book(id, BookKind::Close, self.on_close_reason(id), out);
        }
    }

    pub(crate) fn cancel_book<S: EventSink>(
        &mut self,
        id: Locate,
        book_kind: BookKind,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        for lane in 0..crate::book::pool::LANES {
            while let Some(first) = self.first_in_lane(id, book_kind, lane) {
                self.cancel_live(first, reason, out);
            }
        }
    }
}
