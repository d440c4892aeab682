//! Cancels any number of orders without a pause (feature `corrections_0_4`, decision 0157).
//!
//! The cancels of one batch share a budget. A cancel that exceeds it becomes *pending*: its remaining orders count as
//! expired, so `expired.rs` keeps them from having an effect, and each batch begins with a slice of their removal.
//!
//! **Invariants:** a cancel selects exactly the matching orders that were live at its record, and stays pending until
//! the last of them is removed. The sweeps have a cancel cursor if and only if a cancel is pending.

use crate::matching::reports::outbox::Outbox;
use crate::state::cancels::pending_cancels::PendingCancel;
use crate::state::cancels::sweep::{OrderFilter, Sweep};
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::table::NONE;
use alloc::vec::Vec;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{FirmId, Locate, SessionId};

/// The budget of a batch, in visits of a session or of an order that stays.
pub(crate) const BATCH_VISITS: u32 = 5_000;
/// The part of [`BATCH_VISITS`] that pending cancels may use.
const SLICE_VISITS: u32 = 1_250;
/// Removing an order counts as this many visits.
const VISITS_PER_REMOVAL: u32 = 5;
/// The last part of [`BATCH_VISITS`] is kept for small cancels, so that they need not queue behind large ones.
const RESERVED_VISITS: u32 = 1_000;
/// The most orders that a small cancel removes.
const SMALL_CANCEL_ORDERS: u32 = 100;

impl StateMachine {
    /// What is left of the batch's budget for slices and large cancels; 0 once small cancels use the reserve.
    pub(super) fn unreserved_visits(&self) -> u32 {
        self.pending_cancels.budget.saturating_sub(RESERVED_VISITS)
    }

    /// The visits that a cancel may spend within its record.
    fn visits_for(&self, cancel: &PendingCancel) -> u32 {
        // The size of a cancel in all sessions is not known yet, but only the operator can send one.
        if cancel.session != SessionId::NONE && self.sessions.get(cancel.session).open_orders > SMALL_CANCEL_ORDERS {
            return self.unreserved_visits();
        }
        self.visits_with_reserve()
    }

    /// The visits of a cancel that may use the part of the budget that is kept for small ones.
    fn visits_with_reserve(&self) -> u32 {
        let small = self.pending_cancels.budget.min(SMALL_CANCEL_ORDERS * VISITS_PER_REMOVAL);
        self.unreserved_visits().max(small)
    }

    /// Cancels the selected orders of a session, or of all sessions for `SessionId::NONE`. None of them trades
    /// afterwards. Without the feature they are all removed at once.
    pub(crate) fn cancel_selected<S: EventSink>(
        &mut self,
        session: SessionId,
        filter: &OrderFilter,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        if self.features.has_pending_cancels() {
            let cancel = PendingCancel { session, filter: *filter, reason, last_reference: self.last.reference };
            self.cancel_within_budget(&cancel, out);
        } else if session == SessionId::NONE {
            self.cancel_in_all_sessions(filter, reason, out);
        } else {
            self.cancel_all(session, filter, reason, out);
        }
    }

    /// Removes as many selected orders as the batch's budget allows, and leaves the cancel pending for the others.
    /// If the queue is full and the cancel cannot be merged, removes them all at once.
    fn cancel_within_budget<S: EventSink>(&mut self, cancel: &PendingCancel, out: &mut Outbox<'_, S>) {
        let mut budget = self.visits_for(cancel);
        self.pending_cancels.budget -= budget;
        let mut cursor = self.first_cursor(cancel);
        let is_complete =
            self.cancel_by_index(cancel, &mut budget, out) || self.walk_cancel(cancel, &mut cursor, &mut budget, out);
        self.pending_cancels.budget += budget;
        if is_complete {
            return;
        }
        if !self.pending_cancels.merge(cancel) {
            if self.pending_cancels.is_full() {
                // This cancel cannot be refused, so matching has to wait for it.
                while !self.walk_cancel(cancel, &mut cursor, &mut { u32::MAX }, out) {}
                return;
            }
            if !self.pending_cancels.any() {
                self.sessions.sweeps.add(cursor);
            }
            self.pending_cancels.push(*cancel);
        }
        self.update_pending_expiry();
        out.sink.cancel_pending();
    }

    /// Cancels as many on-close orders of a closing instrument as the budget allows. The others expire with the close.
    pub(crate) fn cancel_on_close_within_budget<S: EventSink>(
        &mut self,
        id: Locate,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        for _ in 0..self.visits_with_reserve() / VISITS_PER_REMOVAL {
            let Some(slot) = self.first_in_book(id, BookKind::Close) else {
                return;
            };
            self.pending_cancels.budget -= VISITS_PER_REMOVAL;
            self.cancel_live(slot, reason, out);
        }
    }

    /// Runs one slice of the removal of cancelled orders.
    #[cold]
    #[inline(never)]
    pub(crate) fn cancel_slice<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let mut slice = self.unreserved_visits().min(SLICE_VISITS);
        self.pending_cancels.budget -= slice;
        self.remove_canceled(&mut slice, out);
        self.pending_cancels.budget += slice;
    }

    /// Completes at once the pending cancels, and the cancels that the end of a grace period or a close has left.
    pub(crate) fn remove_all_canceled<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        while self.pending_cancels.any() {
            self.remove_canceled(&mut { u32::MAX }, out);
        }
        self.end_overdue_grace_periods(out);
        if self.expiry.draining().next().is_some() {
            for id in (1..self.instruments.id_end()).map(Locate) {
                self.remove_expired_on_close_orders(id, out);
            }
        }
    }

    /// Advances the pending cancels, oldest first, until the budget is spent. At least one must be pending.
    fn remove_canceled<S: EventSink>(&mut self, budget: &mut u32, out: &mut Outbox<'_, S>) {
        let at = self.sessions.sweeps.iter().position(Sweep::is_cancel_cursor);
        let mut resumed = Some(self.sessions.sweeps.queue.remove(at.expect("a pending cancel has a cursor")));
        while let Some(cancel) = self.pending_cancels.oldest() {
            let mut cursor = resumed.take().unwrap_or_else(|| self.first_cursor(&cancel));
            if *budget == 0 || !self.walk_cancel(&cancel, &mut cursor, budget, out) {
                return self.sessions.sweeps.add(cursor);
            }
            self.pending_cancels.complete_oldest();
            // Completing a cancel costs a visit, if one is left, because thousands of cancels may have no order.
            *budget = budget.saturating_sub(1);
        }
        self.update_pending_expiry();
    }

    fn first_cursor(&self, cancel: &PendingCancel) -> Sweep {
        let first_session = if cancel.session == SessionId::NONE { SessionId(1) } else { cancel.session };
        self.cursor_at(first_session, &cancel.filter)
    }

    /// A cursor at a session's first order, or at its end if it is known to have no matching one.
    fn cursor_at(&self, session: SessionId, filter: &OrderFilter) -> Sweep {
        let first = self.sessions.get(session).first_order;
        let has_none = first == NONE || self.sessions.order_counts.upper_bound(session, filter) == 0;
        Sweep::cancel_cursor(session, if has_none { NONE } else { first })
    }

    /// Removes a cancel's orders from the cursor on: by session, oldest order reference first. Returns whether it has
    /// reached the end within the budget.
    fn walk_cancel<S: EventSink>(
        &mut self,
        cancel: &PendingCancel,
        cursor: &mut Sweep,
        budget: &mut u32,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let last_session = match cancel.session {
            SessionId::NONE => SessionId(self.sessions.ids.highest()),
            session => session,
        };
        while cursor.slot != NONE || cursor.session < last_session {
            if *budget == 0 {
                return false;
            }
            out.sink.progress();
            let slot = cursor.slot;
            let mut cost = 1;
            if slot == NONE {
                *cursor = self.cursor_at(SessionId(cursor.session.0 + 1), &cancel.filter);
            } else if self.details[slot as usize].reference > cancel.last_reference {
                cursor.slot = NONE;
            } else {
                cursor.slot = self.details[slot as usize].next;
                if self.matches_filter(slot, &cancel.filter) {
                    self.cancel_live(slot, cancel.reason, out);
                    cost = VISITS_PER_REMOVAL;
                    if self.sessions.order_counts.upper_bound(cursor.session, &cancel.filter) == 0 {
                        cursor.slot = NONE;
                    }
                }
            }
            // The last removal may cost more than is left.
            *budget = budget.saturating_sub(cost);
        }
        true
    }

    /// Completes a cancel whose instrument or firm has few orders, without visiting the others. Returns whether it did;
    /// otherwise nothing is cancelled.
    fn cancel_by_index<S: EventSink>(
        &mut self,
        cancel: &PendingCancel,
        budget: &mut u32,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let mut few = core::mem::take(&mut self.sessions.sweeps.few);
        few.clear();
        let has_all = self.find_candidates(cancel, self.features.sweep_first.min(*budget) as usize, &mut few);
        *budget -= few.len() as u32;
        few.retain(|&(_, slot)| self.is_selected_by(slot, cancel));
        let cost = few.len() as u32 * (VISITS_PER_REMOVAL - 1);
        let completes = has_all && cost <= *budget;
        if completes {
            *budget -= cost;
            few.sort_unstable_by_key(|&(reference, slot)| (self.session_of(slot), reference));
            for &(_, slot) in &few {
                self.cancel_live(slot, cancel.reason, out);
            }
        }
        self.sessions.sweeps.few = few;
        completes
    }

    /// Collects the references and slots of at most `limit` orders. Returns whether all selected ones are among them.
    fn find_candidates(&self, cancel: &PendingCancel, limit: usize, few: &mut Vec<(u64, u32)>) -> bool {
        let found = |slot: u32| (self.details[slot as usize].reference, slot);
        let OrderFilter { firm, instrument, side, .. } = cancel.filter;
        let is_venue_wide = cancel.session == SessionId::NONE;
        if !is_venue_wide && self.sessions.get(cancel.session).open_orders <= self.features.sweep_first {
            // The session's own list is as short.
            return false;
        }
        if let Some(firm) = firm {
            let at_brokers = self.sessions.broker_orders.iter(firm);
            if !is_venue_wide && self.is_small_customer(cancel.session, Some(firm)) {
                few.extend(at_brokers.take(limit).map(found));
                return few.len() == self.sessions.broker_orders.count(firm) as usize;
            }
            if is_venue_wide
                && let Some(count) = self.order_count_of(firm)
                && count <= limit
            {
                let next = |id: &SessionId| self.sessions.index.next_of_firm(firm, *id);
                let sessions = core::iter::successors(next(&SessionId::NONE), next).take(limit);
                let direct = sessions.filter(|&id| !self.sessions.get(id).is_broker).flat_map(|id| self.newest(id));
                few.extend(at_brokers.chain(direct).take(limit).map(found));
                // A session keeps its orders for a firm that it may no longer use, so only the count proves that all
                // were found.
                return few.iter().filter(|&&(_, slot)| self.details[slot as usize].firm() == firm).count() == count;
            }
        }
        let Some(id) = instrument else {
            return false;
        };
        // Stops and pegged orders are in no book.
        if self.stops.any_of(id.0) || self.pegs.any_of(id.0) {
            return false;
        }
        few.extend(self.resting(id, side).take(limit).map(found));
        few.len() < limit
    }

    /// The number of a firm's live orders, if every node has it. `is_tracking` alone must not decide an outcome: once
    /// the last limit is removed, it differs between a node that has restarted and one that has not.
    fn order_count_of(&self, firm: FirmId) -> Option<usize> {
        let is_tracked_everywhere =
            self.risk.positions.are_kept() || self.risk.ledger.is_used() || self.firm_defaults().open_orders_max != 0;
        if !is_tracked_everywhere {
            return None;
        }
        let exposure = self.tracked_firm_exposure(firm)?;
        Some(exposure.open_orders as usize)
    }
}
