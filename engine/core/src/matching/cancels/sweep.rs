//! Incremental mass cancels: cancels many orders in slices, so that other clients are not blocked.
//!
//! A Mass Cancel or a lost connection may affect any number of orders. The first slice runs with the request, the
//! others after the records that follow. Such a cancel in progress is a [`Sweep`]: it cancels exactly the matching
//! orders that were live when it began, oldest order reference first.
//!
//! `state/cancels/order_counts.rs` gives an upper bound on the number of matching orders. If it is small, the
//! likely candidates are scanned first: the instrument's orders, or the session's newest orders. If
//! that finds them all, they are cancelled immediately.
//!
//! Orders can trade until a sweep reaches them. With the feature `corrections_0_4`, a pending cancel
//! (`pending_cancels.rs`) therefore takes the place of a session's sweep.
//!
//! A *revert sweep* (`matching/features/dependent_orders.rs`) and an *expiry* (`expiry.rs`) are sweeps that visit all
//! sessions, one after another.

use crate::book::pool::{LANES, side_of};
use crate::matching::reports::outbox::Outbox;
use crate::state::cancels::sweep::{OrderFilter, Sweep};
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::ouch::side;
use lockstep_record::{Locate, SessionId, Side};

/// The orders in a slice once its batch's budget is spent. A restatement ends only if it outpaces its session, which
/// can add one order with each record.
const SLICE_ORDERS_MIN: u32 = 2;

impl StateMachine {
    /// Cancels selected orders of a session, oldest order reference first: some at once, the others in later slices.
    pub(crate) fn sweep<S: EventSink>(
        &mut self,
        session: SessionId,
        filter: &OrderFilter,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        if self.is_small_customer(session, filter.firm) {
            return self.cancel_all(session, filter, reason, out);
        }
        if self.cancel_few(session, filter, reason, out) {
            return;
        }
        if self.features.has_pending_cancels() {
            // A client may need its limits and funds for its next order, so a small Mass Cancel ignores the budget.
            if reason == CancelReason::User && self.sessions.get(session).open_orders <= self.features.sweep_first {
                return self.cancel_all(session, filter, reason, out);
            }
            return self.cancel_selected(session, filter, reason, out);
        }
        let mut sweep = Sweep {
            session,
            filter: *filter,
            reason,
            last_reference: self.last.reference,
            slot: self.sessions.get(session).first_order,
        };
        let sliced = self.sessions.may_sweep(session, filter.firm, &self.features);
        let slice = if sliced { self.features.sweep_first } else { u32::MAX };
        if !self.run_sweep(&mut sweep, slice, 1, out) {
            self.sessions.sweeps.add(sweep);
        }
    }

    /// Cancels all selected orders at once if they are few and quickly found. Returns whether it did; otherwise nothing
    /// is cancelled.
    fn cancel_few<S: EventSink>(
        &mut self,
        session: SessionId,
        filter: &OrderFilter,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let most = self.sessions.order_counts.upper_bound(session, filter);
        if most > self.features.sweep_first {
            return false;
        }
        let mut few = core::mem::take(&mut self.sessions.sweeps.few);
        few.clear();
        let scan_limit = self.features.sweep_first as usize;
        let selected =
            |slot: &u32| owner_session(self.pool.order(*slot).owner) == session && self.matches_filter(*slot, filter);
        let found = |slot| (self.details[slot as usize].reference, slot);
        match filter.instrument {
            Some(id) => {
                let near = self.resting(id, filter.side).take(scan_limit);
                few.extend(near.filter(selected).take(most as usize).map(found));
            }
            None => {
                let near = self.newest(session).take(scan_limit);
                few.extend(near.filter(selected).take(most as usize).map(found));
            }
        }
        // The count is an upper bound, so reaching it means that all were found.
        let all = few.len() == most as usize;
        if all {
            few.sort_unstable();
            for &(_, slot) in &few {
                self.cancel_live(slot, reason, out);
            }
        }
        self.sessions.sweeps.few = few;
        all
    }

    /// Orders in the books of an instrument, of one side or of both.
    pub(crate) fn resting(&self, id: Locate, side: Option<u8>) -> impl Iterator<Item = u32> + '_ {
        let wanted = side.map(|side| if side == side::BUY { Side::Buy } else { Side::Sell });
        let lanes = (0..LANES).filter(move |&lane| wanted.is_none_or(|side| side == side_of(lane)));
        let ladders = lanes.flat_map(|lane| BookKind::ALL.map(|book_kind| (book_kind, lane)));
        let levels = ladders.flat_map(move |(book_kind, lane)| {
            let next = move |last: Option<u32>| {
                let level = self.pool.next_level(self.instruments.book(id, book_kind), lane, last);
                level.map(|(level, _)| level)
            };
            core::iter::successors(next(None), move |&level| next(Some(level)))
        });
        levels.flat_map(|level| self.pool.level_orders(level))
    }

    /// A session's orders, newest first.
    pub(super) fn newest(&self, session: SessionId) -> impl Iterator<Item = u32> + '_ {
        let last = self.sessions.get(session).last_order;
        let at = |slot: u32| (slot != NONE).then_some(slot);
        core::iter::successors(at(last), move |&slot| at(self.details[slot as usize].prev))
    }

    /// Runs one slice of the oldest sweep, or of a restatement if there is none. An expiry and the pending cancels have
    /// their own slices, and delay neither.
    #[cold]
    pub(crate) fn sweep_slice<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let oldest = self.sessions.sweeps.iter().position(|sweep| !sweep.is_expiry() && !sweep.is_cancel_cursor());
        if let Some(at) = oldest {
            let mut sweep = self.sessions.sweeps.queue[at];
            let slice = self.take_slice();
            if self.run_sweep(&mut sweep, slice, self.features.sweep_cancel_cost, out) {
                self.sessions.sweeps.queue.remove(at);
            } else {
                self.sessions.sweeps.queue[at] = sweep;
            }
        } else {
            self.restatement_slice(out);
        }
    }

    /// The size of the next slice of a sweep or a restatement. A slice follows each record, so slices add up in a large
    /// batch unless they are charged to its budget.
    pub(crate) fn take_slice(&mut self) -> u32 {
        if !self.features.charges_slices_to_batch() {
            return self.features.sweep_slice;
        }
        let slice = self.features.sweep_slice.min(self.unreserved_visits());
        self.pending_cancels.budget -= slice;
        slice.max(SLICE_ORDERS_MIN * self.features.sweep_cancel_cost)
    }

    /// Removes all expired orders and completes all sweeps at once, because these orders must be gone before what
    /// follows.
    #[cold]
    pub(crate) fn end_sweeps<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        self.remove_all_expired(out);
        self.remove_all_canceled(out);
        while self.sessions.sweeps.any() {
            self.sweep_slice(out);
        }
    }

    /// Continues a sweep. Returns whether it is complete.
    pub(crate) fn run_sweep<S: EventSink>(
        &mut self,
        sweep: &mut Sweep,
        slice: u32,
        cancel_cost: u32,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let mut left = slice;
        if self.sessions.order_counts.upper_bound(sweep.session, &sweep.filter) == 0 {
            return true;
        }
        loop {
            let is_at_end = sweep.slot == NONE || self.details[sweep.slot as usize].reference > sweep.last_reference;
            if is_at_end && !self.has_next_session(sweep) {
                return true;
            }
            if left == 0 {
                return false;
            }
            if is_at_end {
                sweep.session.0 += 1;
                sweep.slot = self.sessions.get(sweep.session).first_order;
                left -= 1;
                continue;
            }
            out.sink.progress();
            let slot = sweep.slot;
            sweep.slot = self.details[slot as usize].next;
            let mut cost = 1;
            if self.is_swept_by(slot, sweep) {
                self.cancel_live(slot, sweep.reason, out);
                cost = cancel_cost;
                if self.sessions.order_counts.upper_bound(sweep.session, &sweep.filter) == 0 {
                    return true;
                }
            }
            left = left.saturating_sub(cost);
        }
    }

    /// Returns whether the sweep is a venue-wide one that has not visited the last session yet.
    fn has_next_session(&self, sweep: &Sweep) -> bool {
        sweep.is_venue_wide() && sweep.session.0 + 1 < self.sessions.id_end()
    }

    fn is_swept_by(&self, slot: u32, sweep: &Sweep) -> bool {
        if sweep.is_withdrawal() {
            self.is_feature_only(slot)
        } else if sweep.is_expiry() {
            !self.details[slot as usize].outlives_day()
        } else {
            self.matches_filter(slot, &sweep.filter)
        }
    }

    /// Cancels an order that is about to get a new order reference, if it has expired or a sweep has yet to reach it.
    /// With the new reference it would escape. Returns whether it was cancelled.
    #[inline(always)]
    pub(crate) fn cancel_if_pending<S: EventSink>(&mut self, slot: u32, out: &mut Outbox<'_, S>) -> bool {
        if self.is_expired(slot) {
            self.remove_expired(slot, out);
            return true;
        }
        self.sessions.sweeps.any() && self.is_swept(slot, out)
    }

    #[cold]
    fn is_swept<S: EventSink>(&mut self, slot: u32, out: &mut Outbox<'_, S>) -> bool {
        let session = owner_session(self.pool.order(slot).owner);
        let reference = self.details[slot as usize].reference;
        let reaches = |sweep: &&Sweep| {
            let from = self.details.get(sweep.slot as usize);
            let is_in_this_session = sweep.session == session && from.is_some_and(|next| next.reference <= reference);
            let is_in_a_later_one = sweep.is_withdrawal() && sweep.session < session;
            (is_in_this_session || is_in_a_later_one)
                && reference <= sweep.last_reference
                && self.is_swept_by(slot, sweep)
        };
        let reason = self.sessions.sweeps.iter().find(reaches).map(|sweep| sweep.reason);
        if let Some(reason) = reason {
            self.cancel_live(slot, reason, out);
        }
        reason.is_some()
    }
}
