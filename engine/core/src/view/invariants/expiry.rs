//! Checks of deadlines, and that a slice will remove every expired order.

use crate::state::machine::StateMachine;
use crate::state::ouch::tif;
use crate::state::session::owner_session;
use lockstep_record::Timestamp;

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
        let listed = self.expiry.retired().filter(|&id| self.is_draining(id));
        let draining = self.instruments.defined().filter(|&id| self.is_draining(id));
        if !listed.eq(draining) {
            return Err("a retired instrument has orders that no slice removes");
        }
        Ok(())
    }

    /// Checks the time in force of a live order.
    pub(super) fn check_time_in_force(&self, slot: u32) -> Result<(), &'static str> {
        let detail = &self.details[slot as usize];
        let is_timed = self.deadline_at(slot) != Timestamp(0);
        if !matches!((detail.time_in_force, is_timed), (tif::DAY | tif::GTC, false) | (tif::GTD, true)) {
            return Err("an order's time in force and expiry disagree");
        }
        let is_retired = self.instruments.get(self.pool.order(slot).instrument()).retired;
        if is_retired && !self.day.open {
            return Err("an order of a retired instrument outlived the day");
        }
        if self.day.open && !self.expiry.is_pending && self.expiry_reason(slot).is_some() {
            return Err("an expired order could trade");
        }
        if detail.reference > self.expiry.day_reference || detail.outlives_day() {
            return Ok(());
        }
        let session = owner_session(self.pool.order(slot).owner);
        let mut sweeps = self.sessions.sweeps.iter().filter(|sweep| sweep.is_expiry());
        let is_ahead = sweeps.any(|sweep| {
            let next = self.details.get(sweep.slot as usize);
            (sweep.session, next.map_or(u64::MAX, |next| next.reference)) <= (session, detail.reference)
        });
        is_ahead.then_some(()).ok_or("the expiry sweep has passed an expired order")
    }
}
