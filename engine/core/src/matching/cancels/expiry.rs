//! Expires orders: at their expiry time, at the close or the roll of the trading day, and with their instrument.
//!
//! Any number of orders can expire at one instant, which takes constant time (`state/cancels/expiry.rs`). Each batch
//! then begins with one slice of their removal, and `expired.rs` keeps the remaining ones from having an effect. Only
//! the close and the opening of a day, when nothing trades, remove them all at once.

use crate::book::pool::LANES;
use crate::matching::reports::outbox::Outbox;
use crate::state::cancels::sweep::{OrderFilter, Sweep};
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::timers::{Timers, earlier};
use crate::table::NONE;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{Locate, SessionId, Timestamp};

/// A slice removes this fraction of `work_max` orders, and at least one.
const SLICES_PER_WORK_MAX: u32 = 100;
/// The number of orders that a slice may visit instead of removing one.
const VISITS_PER_REMOVAL: u32 = 10;
/// The number of instruments' timers after which a batch defers those that cannot cause a trade.
const TIMERS_PER_SLICE: u32 = 256;
/// The most grace periods that a batch ends.
const GRACE_PERIODS_PER_SLICE: u32 = 256;

/// The work that one slice may still do. Each field counts down to 0.
struct SliceBudget {
    /// Timers of instruments. At 0, only those of instruments that may have to uncross still fire
    /// (`matching/market/overdue.rs`).
    timers: u32,
    /// Grace periods to end. At 0, the other sessions are left overdue (`matching/sessions/grace.rs`).
    grace_periods: u32,
    /// Expired orders to remove.
    removals: u32,
}

impl SliceBudget {
    const UNLIMITED: Self = Self { timers: u32::MAX, grace_periods: u32::MAX, removals: u32::MAX };
}

impl StateMachine {
    /// Expires all live day and GTT orders, without visiting them.
    pub(crate) fn expire_day_orders_lazily(&mut self) {
        if self.pool.live() == 0 {
            return;
        }
        // The sweep of an earlier roll has passed orders that expire now.
        self.sessions.sweeps.queue.retain(|sweep| !sweep.is_expiry());
        self.sessions.sweeps.add(Sweep {
            session: SessionId(1),
            filter: OrderFilter::ALL,
            reason: CancelReason::Closed,
            last_reference: self.last.reference,
            slot: self.sessions.get(SessionId(1)).first_order,
        });
        self.expiry.day_reference = self.last.reference;
        self.update_pending_expiry();
    }

    /// Expires all orders of an instrument that has just been marked as retired, or the on-close orders of one that has
    /// just closed, without visiting them.
    pub(crate) fn expire_orders_of(&mut self, id: Locate) {
        self.expiry.set_draining(id, self.is_draining(id));
        self.update_pending_expiry();
    }

    /// Fires the due timers that the slice's budget allows, and runs one slice of the removal of expired orders.
    pub(crate) fn expire_slice<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let removals = (self.features.work_max / SLICES_PER_WORK_MAX).max(1);
        let budget = if self.features.fires_timers_in_slices() {
            SliceBudget { timers: TIMERS_PER_SLICE, grace_periods: GRACE_PERIODS_PER_SLICE, removals }
        } else {
            SliceBudget { removals, ..SliceBudget::UNLIMITED }
        };
        self.fire_due(budget, out);
    }

    /// Fires the timers that fell due between days, when nothing could be reported, and removes all expired orders.
    pub(crate) fn expire<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        self.expiry.horizon = Timestamp(0);
        self.fire_due(SliceBudget::UNLIMITED, out);
    }

    /// Fires the due timers, earliest first, and removes expired orders. On a tie, orders expire first; then
    /// instruments change state, by locate; then the grace period ends.
    fn fire_due<S: EventSink>(&mut self, mut budget: SliceBudget, out: &mut Outbox<'_, S>) {
        if !self.day.open {
            return;
        }
        loop {
            let timers = if budget.timers == 0 { &self.uncross_timers } else { &self.timers };
            let timer = if budget.grace_periods == 0 { timers.next_time() } else { self.next_timer(timers) };
            let timer = timer.filter(|time| *time <= out.timestamp);
            let instrument = timer.and_then(|time| timers.first_at(time));
            self.expiry.horizon = self.expiry.horizon.max(timer.unwrap_or(out.timestamp));
            if budget.grace_periods == 0 {
                self.expiry.grace_horizon = self.expiry.horizon;
            }
            self.update_pending_expiry();
            self.remove_timed_out(&mut budget.removals, out);
            if timer.is_none() {
                break;
            }
            match instrument {
                Some(id) => {
                    self.fire(Locate(id), out);
                    // An uncross fires even when the budget is used up.
                    budget.timers = budget.timers.saturating_sub(1);
                }
                None => self.end_grace(&mut budget.grace_periods, out),
            }
            out.sink.progress();
        }
        out.has_overdue_timers = budget.timers == 0;
        if self.expiry.is_pending {
            self.remove_ended(budget.removals, out);
        }
    }

    /// Removes all expired orders at once.
    pub(crate) fn remove_all_expired<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        self.remove_timed_out(&mut { u32::MAX }, out);
        self.remove_ended(u32::MAX, out);
    }

    /// Removes orders whose deadline has come: earliest deadline first, then lowest order reference.
    fn remove_timed_out<S: EventSink>(&mut self, budget: &mut u32, out: &mut Outbox<'_, S>) {
        while *budget != 0
            && let Some(slot) = self.first_timed_out()
        {
            *budget -= 1;
            self.remove_expired(slot, out);
        }
    }

    /// Removes the expired orders of retired and closed instruments, by locate; then expired day orders, by session and
    /// order reference.
    #[cold]
    fn remove_ended<S: EventSink>(&mut self, mut budget: u32, out: &mut Outbox<'_, S>) {
        while budget != 0
            && let Some(id) = { self.expiry.draining().next() }
        {
            while budget != 0
                && let Some(slot) = self.first_to_drain(id)
            {
                budget -= 1;
                self.remove_expired(slot, out);
            }
            self.expiry.set_draining(id, self.is_draining(id));
        }
        let found = self.sessions.sweeps.iter().position(Sweep::is_expiry);
        if let Some(at) = found {
            let mut sweep = self.sessions.sweeps.queue[at];
            let visits = budget.saturating_mul(VISITS_PER_REMOVAL);
            if self.run_sweep(&mut sweep, visits, VISITS_PER_REMOVAL, out) {
                self.sessions.sweeps.queue.remove(at);
                self.expiry.day_reference = 0;
            } else {
                self.sessions.sweeps.queue[at] = sweep;
            }
        }
        self.update_pending_expiry();
    }

    /// The next order to remove of those that expired at an instrument's retirement or its close.
    fn first_to_drain(&self, id: Locate) -> Option<u32> {
        if self.instruments.get(id).retired {
            self.first_order_of(id)
        } else if self.has_expired_on_close_orders(id) {
            self.first_in_book(id, BookKind::Close)
        } else {
            None
        }
    }

    /// The first order of a book, ladder by ladder.
    pub(super) fn first_in_book(&self, id: Locate, kind: BookKind) -> Option<u32> {
        (0..LANES).find_map(|lane| self.first_in_lane(id, kind, lane))
    }

    /// The first order of an instrument's books, ladder by ladder; else its first stop; else its first pegged order.
    fn first_order_of(&self, id: Locate) -> Option<u32> {
        if let Some(resting) = BookKind::ALL.into_iter().find_map(|kind| self.first_in_book(id, kind)) {
            return Some(resting);
        }
        let held = self.stops.first_of(id.0).or_else(|| self.pegs.first_of(id.0))?;
        Some(self.extensions.get(held).slot)
    }

    /// Cancels an expired order.
    #[inline(never)]
    pub(crate) fn remove_expired<S: EventSink>(&mut self, slot: u32, out: &mut Outbox<'_, S>) {
        let reason = self.expiry_reason(slot).expect("the order has expired");
        out.sink.progress();
        // The quote may change in the middle of a record, and a hidden order may rest before it changes back.
        self.pegs.clear_matched_quote(self.pool.order(slot).instrument().0);
        self.remove_and_report(slot, None, reason, out);
    }

    /// The next time at which one of these timers fires or a grace period ends.
    fn next_timer(&self, timers: &Timers) -> Option<Timestamp> {
        earlier(timers.next_time(), self.grace_deadline())
    }

    /// The next time at which an order expires or a timer fires. While expired orders wait for their slice, it is the
    /// current time.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        if !self.day.open {
            return None;
        }
        if self.first_timed_out().is_some() || self.expiry.draining().any(|id| self.is_draining(id)) {
            return Some(self.applied.timestamp);
        }
        let order = self.extensions.deadlines.first().map(|(deadline, _)| deadline);
        earlier(order, self.next_timer(&self.timers))
    }

    /// Cancels day orders by locate: displayed bids, displayed asks, hidden bids, hidden
    /// asks, each in price-time order; then auction-only orders. GTC and GTD orders stay.
    pub(crate) fn expire_day_orders<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            for lane in 0..LANES {
                let mut at = self.pool.next_level(&self.instruments.get(id).book, lane, None);
                while let Some((level, tick)) = at {
                    self.expire_level(level, out);
                    at = self.pool.level_behind(&self.instruments.get(id).book, lane, tick);
                }
            }
            // No auction continues after its day.
            self.cancel_book(id, BookKind::Call, CancelReason::Closed, out);
            self.cancel_book(id, BookKind::Close, CancelReason::Closed, out);
        }
    }

    fn expire_level<S: EventSink>(&mut self, level: u32, out: &mut Outbox<'_, S>) {
        let mut slot = self.pool.level(level).head;
        while slot != NONE {
            out.sink.progress();
            let next = self.pool.order(slot).next;
            if !self.details[slot as usize].outlives_day() {
                self.cancel_live(slot, CancelReason::Closed, out);
            }
            slot = next;
        }
    }

    /// Cancels held day orders, by session, oldest order reference first.
    pub(crate) fn expire_waiting<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        if !self.stops.any() && !self.pegs.any() {
            return;
        }
        for id in (1..self.sessions.id_end()).map(SessionId) {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                out.sink.progress();
                let detail = &self.details[slot as usize];
                let next = detail.next;
                if self.pool.order(slot).is_held() && !detail.outlives_day() {
                    self.cancel_live(slot, CancelReason::Closed, out);
                }
                slot = next;
            }
        }
    }
}
