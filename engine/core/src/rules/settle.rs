//! Completes the consequences of a record's trades before the next record: triggered stop orders enter, and pegged
//! orders that now match trade.
//!
//! Affected instruments wait in a list (`state/touched.rs`), so that no rule calls itself.
//!
//! A record starts no further order here once its work (`state/work.rs`) has reached `work_max`. The remaining ones
//! are the *backlog*: they keep their order within an instrument, and continue after the next record or at the start of the next batch.
//! An order that has started has its own `work_max` executions, so no participant's order is cut short by another's work.

use crate::book::take::Limit;
use crate::rules::execution::Outcome;
use crate::rules::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::peg::Turn;
use crate::state::trading_state::TradingState;
use lockstep_record::InstrumentId;
use lockstep_record::Side;
use lockstep_record::event::EventSink;

impl StateMachine {
    /// Completes what follows from a record, instrument by instrument.
    #[inline(never)]
    pub(crate) fn settle_all<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        while let Some(id) = self.next_touched() {
            self.settle(InstrumentId(id), out);
        }
        if self.active.exceeded.any != 0 {
            self.revert_exceeded(out);
        }
    }

    /// Returns whether the present record may start another triggered order.
    #[inline(always)]
    pub(crate) fn has_work_left(&self) -> bool {
        self.work.done < self.features.work_max
    }

    /// Takes the instrument to settle next. `None` if there is none, or if the others must wait for the next record.
    pub(crate) fn next_touched(&mut self) -> Option<u32> {
        if self.has_work_left() {
            return self.touched.take();
        }
        // Hidden orders may come to rest before these instruments are settled, so an earlier quote proves nothing.
        for id in self.touched.iter() {
            self.pegs.unsettle(id);
        }
        None
    }

    fn is_trading(&self, id: InstrumentId) -> bool {
        self.day.open && self.instruments.get(id).state == TradingState::Trading
    }

    /// Returns whether a stop could be triggered or act, or a pegged order could trade.
    pub(crate) fn is_unsettled(&self, id: InstrumentId) -> bool {
        self.is_trading(id)
            && (self.stops.first_triggered(id.0).is_some()
                || self
                    .stops
                    .any_reached(id.0, self.instruments.get(id).last_price)
                || (self.pegs.any_of(id.0) && self.meeting_peg(id).is_some()))
    }

    /// Returns whether the work limit has left orders for the next record.
    pub(crate) fn has_backlog(&self) -> bool {
        let mut ids = self.touched.iter().map(InstrumentId);
        ids.any(|id| self.is_unsettled(id))
    }

    /// Finds the backlog of a state that was loaded from an image.
    pub(crate) fn restore_backlog(&mut self) {
        for id in (1..self.instruments.id_end()).map(InstrumentId) {
            if self.is_unsettled(id) {
                self.touched.add(id.0);
                self.work.done = self.features.work_max;
            }
        }
    }

    /// Lets triggered orders act until none is left. Then lets pegged orders trade with others, which may trigger more
    /// stops. Each order is triggered only once, so this ends.
    pub(crate) fn settle<S: EventSink>(&mut self, id: InstrumentId, out: &mut Outbox<'_, S>) {
        while self.is_trading(id) {
            if !self.has_work_left() {
                return self.touched.add(id.0);
            }
            let last_price = self.instruments.get(id).last_price;
            if self.stops.any_reached(id.0, last_price) {
                self.trigger_stops(id, last_price);
                continue;
            }
            if let Some(index) = self.stops.first_triggered(id.0) {
                self.work.done += 1;
                self.act(index, id, out);
                continue;
            }
            let is_complete = !self.pegs.any_of(id.0) || self.match_pegs(id, out);
            if is_complete && self.stops.first_triggered(id.0).is_none() {
                break;
            }
        }
    }

    /// Lets pegged orders trade with each other or with hidden orders, if a move of the quote made their prices cross.
    /// Returns false if the work limit was reached first.
    fn match_pegs<S: EventSink>(&mut self, id: InstrumentId, out: &mut Outbox<'_, S>) -> bool {
        // Only orders that are not displayed trade here, so the quote stays the same.
        let quote = self.instruments.get(id).quote();
        if self.pegs.is_settled(id.0, quote) {
            return true;
        }
        while let Some(turn) = self.meeting_peg(id) {
            if !self.has_work_left() {
                return false;
            }
            self.work.done += 1;
            self.trade_peg(&turn, id, out);
        }
        self.pegs.settle(id.0, quote);
        true
    }

    /// A pegged order whose price crosses with another order, or `None`. Of two pegged orders, the later one.
    pub(crate) fn meeting_peg(&self, id: InstrumentId) -> Option<Turn> {
        let first = |side| self.pegs.first(id.0, &self.following(id, side));
        let (bid, ask) = (first(Side::Buy), first(Side::Sell));
        let cross = bid.zip(ask).is_some_and(|(bid, ask)| bid.tick >= ask.tick);
        let book = &self.instruments.get(id).book;
        let bid = bid.filter(|bid| cross || book.crosses(Side::Buy, bid.tick));
        let ask = ask.filter(|ask| cross || book.crosses(Side::Sell, ask.tick));
        bid.into_iter().chain(ask).max_by_key(|turn| turn.reference)
    }

    /// Lets a pegged order trade with the other side at its price. It keeps its reference and its priority.
    pub(crate) fn trade_peg<S: EventSink>(
        &mut self,
        turn: &Turn,
        id: InstrumentId,
        out: &mut Outbox<'_, S>,
    ) {
        let order = *self.pool.order(turn.slot);
        let detail = self.details[turn.slot as usize];
        let extension = *self.extensions.get(detail.extension);
        let price = self.pegs.get(detail.extension).price;
        let mut aggressor = self.returning(id, &order, &detail, &extension, price);
        aggressor.admitted.limit = Limit::Tick(turn.tick);
        // An order that reaches the work limit here stays: it was resting, and continues with the backlog.
        let Outcome { left, traded, .. } = self.execute(&aggressor, &detail, out);
        if left == 0 {
            self.remove_live(turn.slot);
            return;
        }
        if left == order.open {
            // Self-trade prevention cancelled the resting order, and this order lost nothing.
            return;
        }
        if self.risk.tracking {
            self.risk
                .reduced(&self.counted(turn.slot), order.open - left);
        }
        let lost = order.open - left - traded;
        if lost != 0 && self.extensions.first.is_kept {
            self.extensions.first.lose(turn.slot, lost);
        }
        self.pool.fill_held(turn.slot, left, traded);
    }
}
