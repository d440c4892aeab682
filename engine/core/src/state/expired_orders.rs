//! Whether an order has expired, by the times and marks in `state/cancels/expiry.rs`. An order that a pending cancel
//! selects counts as expired too, and so does one that an overdue session loses.

use crate::state::cancels::expiry::{CLEAN_LEVELS, CleanLevel};
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::trading_state::TradingState;
use lockstep_record::event::CancelReason;
use lockstep_record::{Locate, SessionId};

impl StateMachine {
    /// The reason for the Canceled of an order that has expired. `None` if it has not.
    #[cold]
    #[inline(never)]
    pub(crate) fn expiry_reason(&self, slot: u32) -> Option<CancelReason> {
        let detail = &self.details[slot as usize];
        let id = self.pool.order(slot).instrument();
        let session = self.session_of(slot);
        if detail.has_deadline() && self.extensions.deadlines.of(slot) <= self.expiry.horizon {
            Some(CancelReason::Timeout)
        } else if detail.reference <= self.expiry.day_reference && !detail.outlives_day() {
            Some(CancelReason::Closed)
        } else if self.instruments.get(id).retired {
            Some(self.retirement_reason(id))
        } else if let Some(reason) = self.pending_cancels.reason_for(session, id, detail) {
            Some(reason)
        } else if self.is_overdue(session) && self.sessions.get(session).cancel_on_disconnect {
            Some(CancelReason::System)
        } else if self.pool.order(slot).book_kind() == BookKind::Close && self.has_expired_on_close_orders(id) {
            Some(self.on_close_reason(id))
        } else {
            None
        }
    }

    /// Returns whether a session's deadline has passed, but no batch has ended its grace period yet. The id need not be
    /// valid.
    pub(crate) fn is_overdue(&self, id: SessionId) -> bool {
        if !self.may_have_overdue_sessions() {
            return false;
        }
        let Some(session) = self.sessions.find(id) else {
            return false;
        };
        session.reconnect_by.is_some_and(|deadline| deadline < self.expiry.grace_horizon)
    }

    pub(crate) fn may_have_overdue_sessions(&self) -> bool {
        self.risk.grace.deadline < self.expiry.grace_horizon
    }

    /// Returns whether an instrument has closed with more unfilled on-close orders than have been removed since.
    pub(crate) fn has_expired_on_close_orders(&self, id: Locate) -> bool {
        self.instruments.get(id).state == TradingState::Closed && !self.instruments.phase(id).close.is_empty()
    }

    /// The reason for the Canceled of the on-close orders that an instrument's close has left.
    pub(crate) fn on_close_reason(&self, id: Locate) -> CancelReason {
        if self.instruments.phase(id).had_closing_auction {
            CancelReason::ImmediateOrCancel
        } else {
            CancelReason::Closed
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
        CleanLevel {
            level,
            day_reference: self.expiry.day_reference,
            cancel_generation: self.pending_cancels.generation(),
            horizon,
            grace_horizon: self.expiry.grace_horizon,
        }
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

    /// Returns whether an instrument still has orders that expired at its retirement or its close.
    pub(crate) fn is_draining(&self, id: Locate) -> bool {
        if self.instruments.get(id).retired { self.has_orders(id) } else { self.has_expired_on_close_orders(id) }
    }

    /// Must be called whenever orders may have expired.
    pub(crate) fn update_pending_expiry(&mut self) {
        let any = self.expiry.day_reference != 0 || self.expiry.draining_count != 0 || self.first_timed_out().is_some();
        // Between days nothing can be reported, so nothing expires.
        self.expiry.is_pending =
            self.day.open && (any || self.pending_cancels.any() || self.may_have_overdue_sessions());
    }

    /// Finds the expired orders of a state that was loaded from an image.
    pub(crate) fn restore_expiry(&mut self) {
        self.expiry.horizon = self.applied.timestamp;
        if self.day.open && self.features.fires_timers_in_slices() {
            self.expiry.grace_horizon = self.applied.timestamp;
        }
        let sweep = self.sessions.sweeps.iter().find(|sweep| sweep.is_expiry());
        self.expiry.day_reference = sweep.map_or(0, |sweep| sweep.last_reference);
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.expiry.set_draining(id, self.is_draining(id));
        }
        self.update_pending_expiry();
    }
}
