//! Completes the consequences of a record's trades before the next record: triggered stop orders enter, and pegged
//! orders that now match trade.
//!
//! Affected instruments are queued in a work list (`state/execution/touched.rs`), so that nothing recurses.
//!
//! A record activates no further order once its work (`state/execution/work.rs`) has reached `work_max`. The
//! remaining orders are the *backlog*: they keep their order within an instrument, and continue
//! after the next record or at the start of the next batch. Each activated order has its own budget
//! of `work_max` executions, so one participant's work never cuts another's order short.

use crate::book::take::Limit;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::peg::PricedPeg;
use lockstep_record::Locate;
use lockstep_record::Side;
use lockstep_record::event::EventSink;

impl StateMachine {
    /// Runs the cascade of every touched instrument.
    #[inline(never)]
    pub(crate) fn run_cascades<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        while let Some(id) = self.next_touched() {
            self.run_cascade(Locate(id), out);
        }
        if self.active.exceeded.any != 0 {
            self.revert_exceeded(out);
        }
    }

    /// Returns whether the current record may activate another triggered order.
    #[inline(always)]
    pub(crate) fn has_work_left(&self) -> bool {
        self.work.done < self.features.work_max
    }

    /// Takes the next instrument whose cascade must run. `None` if there is none, or if the work limit is
    /// reached.
    pub(crate) fn next_touched(&mut self) -> Option<u32> {
        if self.has_work_left() {
            return self.touched.take();
        }
        // Hidden orders may rest before the cascades of these instruments run, so their cached
        // quote is invalid.
        for id in self.touched.iter() {
            self.pegs.clear_matched_quote(id);
        }
        None
    }

    pub(crate) fn is_trading(&self, id: Locate) -> bool {
        self.day.open && self.instruments.get(id).state == TradingState::Trading
    }

    /// Returns whether a stop could trigger or activate, or a pegged order could trade.
    pub(crate) fn has_pending_cascade(&self, id: Locate) -> bool {
        self.is_trading(id)
            && (self.stops.first_triggered(id.0).is_some()
                || self.stops.any_reached(id.0, self.instruments.get(id).last_height())
                || (self.pegs.any_of(id.0) && self.crossing_peg(id).is_some()))
    }

    /// Returns whether the work limit has left orders for the next record.
    pub(crate) fn has_backlog(&self) -> bool {
        let mut ids = self.touched.iter().map(Locate);
        ids.any(|id| self.has_pending_cascade(id))
    }

    /// Finds the backlog of a state that was loaded from an image.
    pub(crate) fn restore_backlog(&mut self) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            if self.has_pending_cascade(id) {
                self.touched.add(id.0);
                self.work.done = self.features.work_max;
            }
        }
    }

    /// Activates triggered stops until none is left, then matches pegged orders, which may trigger
    /// more stops. This terminates because each stop triggers only once.
    pub(crate) fn run_cascade<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        // Overdue timers fire only for a pending cascade, not for every touched instrument. Replicas would differ
        // otherwise: a node that has loaded a snapshot restores only the pending cascades.
        if out.has_overdue_timers && self.has_pending_cascade(id) {
            self.fire_overdue(id, out);
        }
        while self.is_trading(id) {
            if !self.has_work_left() {
                return self.touched.add(id.0);
            }
            let instrument = self.instruments.get(id);
            if self.stops.any_reached(id.0, instrument.last_height())
                && let Some(last_price) = instrument.last_price.get()
            {
                self.trigger_stops(id, last_price);
                continue;
            }
            if let Some(index) = self.stops.first_triggered(id.0) {
                self.work.done += 1;
                self.activate_stop(index, id, out);
                continue;
            }
            let is_complete = !self.pegs.any_of(id.0) || self.match_pegs(id, out);
            if is_complete && self.stops.first_triggered(id.0).is_none() {
                break;
            }
        }
    }

    /// Matches pegged orders with each other or with hidden orders, if a quote change made their
    /// prices cross. Returns false if the work limit was reached first.
    fn match_pegs<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) -> bool {
        if self.pegs.is_matched_at(id.0, self.instruments.get(id).quote()) {
            return true;
        }
        while let Some(priced) = self.crossing_peg(id) {
            if !self.has_work_left() {
                return false;
            }
            if self.expiry.is_pending && self.clear_for_crossing_peg(&priced, id, out) {
                continue;
            }
            self.work.done += 1;
            self.trade_peg(&priced, id, out);
        }
        self.pegs.set_matched_quote(id.0, self.instruments.get(id).quote());
        true
    }

    /// A pegged order whose price crosses with another order, or `None`. Of two pegged orders, the later one.
    pub(crate) fn crossing_peg(&self, id: Locate) -> Option<PricedPeg> {
        let first = |side| self.pegs.first(id.0, &self.peg_inputs(id, side));
        let bid = first(Side::Buy);
        let ask = first(Side::Sell);
        let cross = bid.zip(ask).is_some_and(|(bid, ask)| bid.tick >= ask.tick);
        let book = &self.instruments.get(id).book;
        let bid = bid.filter(|bid| cross || book.crosses(Side::Buy, bid.tick));
        let ask = ask.filter(|ask| cross || book.crosses(Side::Sell, ask.tick));
        bid.into_iter().chain(ask).max_by_key(|priced| priced.reference)
    }

    /// A resting pegged order as an aggressor at its current price.
    pub(crate) fn aggressor_from_peg(&self, priced: &PricedPeg, id: Locate) -> Aggressor {
        let order = self.pool.order(priced.slot);
        let detail = &self.details[priced.slot as usize];
        let extension = self.extensions.get(detail.extension);
        let price = self.pegs.get(detail.extension).price;
        let mut aggressor = self.aggressor_from_held(id, order, detail, extension, price);
        aggressor.admitted.limit = Limit::Tick(priced.tick);
        aggressor
    }

    /// Matches a pegged order against the opposite side at its price. It keeps its reference and
    /// its priority.
    pub(crate) fn trade_peg<S: EventSink>(&mut self, priced: &PricedPeg, id: Locate, out: &mut Outbox<'_, S>) {
        let order = *self.pool.order(priced.slot);
        let detail = self.details[priced.slot as usize];
        let aggressor = self.aggressor_from_peg(priced, id);
        // An order that reaches the work limit here stays: it was resting, and continues with the backlog.
        let Outcome { left, traded, .. } = self.execute_peg(&aggressor, &detail, out);
        if left.is_zero() {
            self.remove_live(priced.slot);
            return;
        }
        if left == order.open {
            // Self-trade prevention cancelled the resting order, and this order lost nothing.
            return;
        }
        self.risk.resize(self.tracked(priced.slot), order.open - left);
        let lost = order.open - left - traded;
        if !lost.is_zero() && self.extensions.first.is_kept {
            self.extensions.first.lose(priced.slot, lost);
        }
        self.pool.fill_held(priced.slot, left, traded);
    }
}
