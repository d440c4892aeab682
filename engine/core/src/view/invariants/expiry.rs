//! Checks of deadlines, and that a slice will remove every expired or cancelled order.

use crate::state::cancels::sweep::Sweep;
use crate::state::machine::StateMachine;
use lockstep_record::Timestamp;
use lockstep_record::ouch::TimeInForce;

impl StateMachine {
    pub(super) fn check_expiry(&self) -> Result<(), &'static str> {
        let is_timed = |slot| !self.pool.order(slot).open.is_zero() && self.details[slot as usize].has_deadline();
        self.extensions.deadlines.check(&self.details, is_timed)?;
        let sweep = self.sessions.sweeps.iter().find(|sweep| sweep.is_expiry());
        let reference = sweep.map_or(0, |sweep| sweep.last_reference);
        if reference != self.expiry.day_reference || sweep.is_some() != (reference != 0) {
            return Err("the expired day orders and their sweep disagree");
        }
        if reference > self.last.reference || (sweep.is_some() && !self.day.open) {
            return Err("an expiry sweep covers future orders, or outlived the day");
        }
        let listed = self.expiry.draining().filter(|&id| self.is_draining(id));
        let draining = self.instruments.defined().filter(|&id| self.is_draining(id));
        if !listed.eq(draining) {
            return Err("a retired or closed instrument has expired orders that no slice removes");
        }
        self.check_pending_cancels()
    }

    fn check_pending_cancels(&self) -> Result<(), &'static str> {
        let cursor = self.sessions.sweeps.iter().find(|sweep| sweep.is_cancel_cursor());
        match (self.pending_cancels.oldest(), cursor) {
            (None, None) => return Ok(()),
            (Some(oldest), Some(at))
                if oldest.covers(at.session) && *at == Sweep::cancel_cursor(at.session, at.slot) => {}
            _ => return Err("the pending cancels and their cursor disagree"),
        }
        if !self.day.open || !self.features.corrections_0_4 {
            return Err("a pending cancel outlived the day or its feature");
        }
        if self.pending_cancels.iter().any(|cancel| cancel.last_reference > self.last.reference) {
            return Err("a pending cancel covers future orders");
        }
        Ok(())
    }

    /// Checks the time in force of a live order.
    pub(super) fn check_time_in_force(&self, slot: u32) -> Result<(), &'static str> {
        let detail = &self.details[slot as usize];
        let is_timed = self.deadline_at(slot) != Timestamp(0);
        if !matches!(
            (detail.time_in_force, is_timed),
            (TimeInForce::Day | TimeInForce::Gtc, false) | (TimeInForce::Gtd, true)
        ) {
            return Err("an order's time in force and expiry disagree");
        }
        let is_retired = self.instruments.get(self.pool.order(slot).instrument()).retired;
        if is_retired && !self.day.open {
            return Err("an order of a retired instrument outlived the day");
        }
        if self.day.open && !self.expiry.is_pending && self.expiry_reason(slot).is_some() {
            return Err("an expired order could trade");
        }
        let is_canceled = self.pending_cancels.oldest().is_some_and(|oldest| self.is_selected_by(slot, &oldest));
        if is_canceled && !self.is_ahead_of(slot, Sweep::is_cancel_cursor) {
            return Err("a pending cancel has passed one of its orders");
        }
        if detail.reference > self.expiry.day_reference || detail.outlives_day() {
            return Ok(());
        }
        if !self.is_ahead_of(slot, Sweep::is_expiry) {
            return Err("the expiry sweep has passed an expired order");
        }
        Ok(())
    }

    /// Returns whether a venue-wide sweep of this kind has yet to reach an order.
    fn is_ahead_of(&self, slot: u32, is_of_kind: fn(&Sweep) -> bool) -> bool {
        let place = (self.session_of(slot), self.details[slot as usize].reference);
        self.sessions.sweeps.iter().filter(|sweep| is_of_kind(sweep)).any(|sweep| {
            let next = self.details.get(sweep.slot as usize);
            (sweep.session, next.map_or(u64::MAX, |next| next.reference)) <= place
        })
    }
}
