//! Whether an order has expired, by the times and marks in `state/expiry.rs`.

use crate::state::expiry::{CLEAN_LEVELS, CleanLevel};
use crate::state::machine::StateMachine;
use lockstep_record::Locate;
use lockstep_record::event::CancelReason;

impl StateMachine {
    /// The reason for the Canceled of an order that has expired. `None` if it has not.
    #[cold]
    #[inline(never)]
    pub(crate) fn expiry_reason(&self, slot: u32) -> Option<CancelReason> {
        let detail = &self.details[slot as usize];
        let id = self.pool.order(slot).instrument();
        if detail.has_deadline() && self.extensions.deadlines.of(slot) <= self.expiry.horizon {
            Some(CancelReason::Timeout)
        } else if detail.reference <= self.expiry.day_reference && !detail.outlives_day() {
            Some(CancelReason::Closed)
        } else if self.instruments.get(id).retired {
            Some(self.retirement_reason(id))
        } else {
            None
        }
    }

    /// The reason for the Canceled of a retired instrument's orders.
    fn retirement_reason(&self, id: Locate) -> CancelReason {
        match self.instruments.phase(id).contract.expires_at {
            Some(_) => CancelReason::Closed,
            None => CancelReason::Supervisory,
        }
    }

    /// Returns whether an order has expired and only waits for its removal.
    #[inline(always)]
    pub(crate) fn is_expired(&self, slot: u32) -> bool {
        self.expiry.is_pending && self.expiry_reason(slot).is_some()
    }

    /// The order with the earliest deadline, if that has come.
    pub(crate) fn first_timed_out(&self) -> Option<u32> {
        let (deadline, slot) = self.extensions.deadlines.first()?;
        (deadline <= self.expiry.horizon).then_some(slot)
    }

    fn clean_level(&self, level: u32) -> CleanLevel {
        let horizon = self.first_timed_out().map(|_| self.expiry.horizon);
        (level, self.expiry.day_reference, horizon)
    }

    /// Records that a price level has no expired order. Orders that join it later have not expired either.
    pub(crate) fn set_clean(&mut self, level: u32) {
        self.expiry.clean_levels[level as usize % CLEAN_LEVELS] = self.clean_level(level);
    }

    /// Returns whether a price level is known to have no expired order.
    pub(crate) fn is_clean(&self, level: u32) -> bool {
        self.expiry.clean_levels[level as usize % CLEAN_LEVELS] == self.clean_level(level)
    }

    /// Returns whether an instrument has orders, including expired ones that are not removed yet.
    pub(crate) fn has_orders(&self, id: Locate) -> bool {
        !self.instruments.is_empty(id) || self.stops.any_of(id.0) || self.pegs.any_of(id.0)
    }

    /// Returns whether a retired instrument still has orders to remove.
    pub(crate) fn is_draining(&self, id: Locate) -> bool {
        self.instruments.get(id).retired && self.has_orders(id)
    }

    /// Must be called whenever orders may have expired.
    pub(crate) fn update_pending_expiry(&mut self) {
        let any = self.expiry.day_reference != 0 || self.expiry.retired_count != 0 || self.first_timed_out().is_some();
        // Between days nothing can be reported, so nothing expires.
        self.expiry.is_pending = self.day.open && any;
    }

    /// Finds the expired orders of a state that was loaded from an image.
    pub(crate) fn restore_expiry(&mut self) {
        self.expiry.horizon = self.position.timestamp;
        let sweep = self.sessions.sweeps.iter().find(|sweep| sweep.is_expiry());
        self.expiry.day_reference = sweep.map_or(0, |sweep| sweep.last_reference);
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.expiry.set_retired(id, self.is_draining(id));
        }
        self.update_pending_expiry();
    }
}
