//! Executes an accepted order: it trades with the book, and the remainder rests or is cancelled.

use crate::book::pool::NewOrder;
use crate::matching::market::collar::Remainder;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::Admitted;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::matching::risk::funds::budget::Budget;
use crate::state::features::guard::Guarded;
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::extension::Extension;
use crate::state::orders::order::Detail;
use crate::state::risk::OrderRisk;
use crate::state::sessions::session::{owner_ref, owner_session};
use lockstep_record::event::{BookEvent, CancelReason, Canceled, Event, EventSink};
use lockstep_record::{FirmId, Locate, Quantity, SessionId};

impl StateMachine {
    /// The tick of an order that simply joins the continuous book, as most do: it takes nothing, and no other rule
    /// applies to it. `None` if in doubt, because [`Self::execute_or_hold`] is right for every order.
    #[inline(always)]
    pub(crate) fn passive_tick(&self, id: Locate, order: &Admitted) -> Option<u32> {
        let tick = order.rests_at?;
        let instrument = self.instruments.get(id);
        if !order.takes || order.stop || order.peg || instrument.book.crosses(order.side, tick) {
            return None;
        }
        if self.expiry.is_pending || self.has_pegs(id) {
            return None;
        }
        if instrument.collared {
            match self.band(id) {
                Some(band) if !band.is_beyond_edge(order.side, tick) => {}
                // Collars without a band, and an order beyond the band, need `trade_in_collar`.
                _ => return None,
            }
        }
        Some(tick)
    }

    /// Rests an order at its [`Self::passive_tick`].
    #[inline(always)]
    pub(crate) fn rest_passive<S: EventSink>(
        &mut self,
        order: &Aggressor,
        tick: u32,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) {
        debug_assert!(!self.would_take(order), "a passive order must not cross the book");
        self.rest(order, tick, Outcome::untraded(order), detail, out);
        if self.instruments.get(order.instrument).collared {
            self.watch_book(order.instrument, out.timestamp);
        }
    }

    /// Matches an order, then rests or cancels the remainder.
    #[inline(always)]
    pub(crate) fn trade_and_rest<S: EventSink>(&mut self, order: &Aggressor, detail: &Detail, out: &mut Outbox<'_, S>) {
        self.touch(order.instrument);
        if !order.admitted.takes {
            let whole = Outcome::untraded(order);
            return self.rest_remainder(order, whole, CancelReason::ImmediateOrCancel, detail, out);
        }
        if self.instruments.get(order.instrument).collared {
            return self.trade_in_collar(order, None, detail, out);
        }
        if self.expiry.is_pending && !self.clear_for_order(order, detail, out) {
            return self.cancel_remainder(order, order.open, CancelReason::WorkLimit, out);
        }
        if order.admitted.post_only && self.would_take(order) {
            return self.handle_post_only(order, detail, out);
        }
        let outcome = self.execute(order, None, detail, out);
        self.rest_remainder(order, outcome, CancelReason::ImmediateOrCancel, detail, out);
    }

    /// [`Self::trade_and_rest`] in a collared instrument. Only a market buy has a budget.
    #[inline(never)]
    pub(crate) fn trade_in_collar<S: EventSink>(
        &mut self,
        order: &Aggressor,
        budget: Option<&mut Budget>,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) {
        if self.expiry.is_pending && !self.clear_for_order(order, detail, out) {
            return self.cancel_remainder(order, order.open, CancelReason::WorkLimit, out);
        }
        if order.admitted.post_only && self.would_take(&self.within_band(order)) {
            self.handle_post_only(order, detail, out);
        } else {
            let (outcome, left) = self.execute_in_collar(order, budget, detail, out);
            self.ensure_reference_price(order.instrument, out);
            self.finish_in_collar(order, outcome, left, detail, out);
        }
        self.watch_book(order.instrument, out.timestamp);
    }

    fn finish_in_collar<S: EventSink>(
        &mut self,
        order: &Aggressor,
        outcome: Outcome,
        left: Remainder,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) {
        match left {
            Remainder::Normal => {
                self.rest_remainder(order, outcome, CancelReason::ImmediateOrCancel, detail, out);
            }
            Remainder::Canceled(reason) => {
                if self.active.is_guarded && reason == CancelReason::MarketCollar {
                    self.count_order_event(Guarded::CollarCancels, order, detail.firm(), order.admitted.limit);
                }
                self.cancel_remainder(order, outcome.left, reason, out);
            }
            Remainder::Repriced(tick) => {
                self.rest_repriced(order, Some(tick), outcome, CancelReason::MarketCollar, detail, out);
            }
            Remainder::Auction => {
                // The remainder crosses the book, so subscribers must learn of the auction first.
                let auction = BookEvent::State(TradingState::VolatilityAuction as u8);
                out.book(order.instrument, || auction);
                self.rest_remainder(order, outcome, CancelReason::MarketCollar, detail, out);
                if self.active.is_guarded {
                    self.count_order_event(Guarded::VolatilityAuctions, order, detail.firm(), order.admitted.limit);
                }
                self.call_volatility_auction(order.instrument, out);
            }
        }
    }

    /// Rests the remainder of an order, or cancels it if it may not rest.
    pub(crate) fn rest_remainder<S: EventSink>(
        &mut self,
        order: &Aggressor,
        outcome: Outcome,
        reason: CancelReason,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) {
        let Outcome { left, limited, .. } = outcome;
        if left.is_zero() {
            return;
        }
        if limited {
            return self.cancel_remainder(order, left, CancelReason::WorkLimit, out);
        }
        let Some(tick) = order.admitted.rests_at else {
            return self.cancel_remainder(order, left, reason, out);
        };
        self.rest(order, tick, outcome, detail, out);
    }

    /// Adds what is left of an order to its book at `tick`, to its session's list and to the risk totals.
    #[inline(always)]
    fn rest<S: EventSink>(
        &mut self,
        order: &Aggressor,
        tick: u32,
        Outcome { left, traded, .. }: Outcome,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) {
        let session = owner_session(order.owner);
        let shown = match order.admitted.max_floor {
            // In an auction a reserve order takes part with its whole quantity.
            floor if !floor.is_zero() && order.admitted.takes => left.min(floor),
            _ => left,
        };
        let new = NewOrder {
            owner: order.owner,
            number: order.number,
            open: shown,
            executed: order.executed + traded,
            hidden: order.admitted.hidden,
        };
        let book = self.instruments.book_mut(order.instrument, order.admitted.book);
        if self.pool.lacks_level(book, order.admitted.lane(), tick) {
            // Only a triggered stop can run out of price levels here. All other orders were checked
            // at entry.
            return self.cancel_remainder(order, left, CancelReason::System, out);
        }
        let slot = self.pool.rest(book, order.admitted.side, tick, &new);
        self.details[slot as usize] = *detail;
        self.sessions.link(&mut self.details, session, order.instrument, slot);
        if order.admitted.is_extended() {
            self.extend(slot, *order, left - shown);
        }
        self.publish_added(slot, out);
        if self.extensions.first.is_kept {
            self.record_initial_quantity(slot);
        }
        let tracked = self.risk.tracked(
            #[inline(always)]
            || self.order_risk_at_rest(slot, order, detail.firm(), tick),
        );
        self.risk.reserve(tracked, left);
    }

    /// The contribution of a newly resting order to the risk totals. Uses the known price instead
    /// of looking it up.
    #[inline(always)]
    fn order_risk_at_rest(&self, slot: u32, order: &Aggressor, firm: FirmId, tick: u32) -> OrderRisk {
        if !order.admitted.takes || order.admitted.peg {
            return self.order_risk(slot);
        }
        let price = self.instruments.get(order.instrument).grid().magnitude(tick);
        OrderRisk {
            session: owner_session(order.owner),
            firm,
            instrument: order.instrument,
            side: order.admitted.side,
            price,
        }
    }

    #[cold]
    pub(crate) fn extend(&mut self, slot: u32, order: Aggressor, reserve: Quantity) {
        let Admitted { deadline, max_floor, random_reserves, .. } = order.admitted;
        self.extensions.deadlines.add(slot, deadline, &self.details);
        if max_floor.is_zero() {
            return;
        }
        let extension = Extension {
            max_floor,
            random: random_reserves,
            reserve,
            exposed: self.pool.order(slot).open.saturating_sub(max_floor),
            ..Extension::NONE
        };
        let detail = &mut self.details[slot as usize];
        detail.extension = self.extensions.add(extension, slot);
        self.extensions.link(detail.extension, order.instrument);
    }

    /// Cancels the remainder of an accepted order that may not rest.
    #[inline(always)]
    pub(crate) fn cancel_remainder<S: EventSink>(
        &mut self,
        order: &Aggressor,
        quantity: Quantity,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        let user_ref = owner_ref(order.owner, order.number);
        let canceled = Canceled { user_ref, quantity, reason };
        let session = owner_session(order.owner);
        self.deliver_canceled(session, &canceled, out);
    }

    #[inline(never)]
    fn deliver_canceled<S: EventSink>(&mut self, session: SessionId, canceled: &Canceled, out: &mut Outbox<'_, S>) {
        out.deliver(&mut self.sessions, session, Event::Canceled(canceled));
    }
}
