//! The deadlines of the sessions that await reconnection (`matching/sessions/grace.rs`).

use crate::state::NEVER;
use crate::state::sessions::session::{Session, Sessions};
use crate::table::PREFETCH_DISTANCE;
use lockstep_record::{SessionId, Timestamp};

impl Sessions {
    /// Sets [`Session::reconnect_by`] and its index.
    pub fn set_reconnect_by(&mut self, id: SessionId, deadline: Option<Timestamp>) {
        self.get_mut(id).reconnect_by = deadline;
        self.deadlines.set(id.0, deadline);
    }

    /// Makes every connected session await reconnection. It gives a deadline to those, and to the sessions that were
    /// awaiting reconnection without one.
    pub fn disconnect_all(&mut self, deadline: impl Fn(&Session) -> Timestamp) {
        for id in (1..self.id_end()).map(SessionId) {
            self.warm_for_grace(SessionId(id.0 + PREFETCH_DISTANCE));
            if self.get(id).connected || self.get(id).reconnect_by == Some(NEVER) {
                self.get_mut(id).connected = false;
                self.set_reconnect_by(id, Some(deadline(self.get(id))));
            }
        }
    }

    /// Gives a deadline to the sessions that await reconnection without one. It reads no other session's entry.
    pub fn set_missing_deadlines(&mut self, deadline: impl Fn(&Session) -> Timestamp) {
        for id in (1..self.id_end()).map(SessionId) {
            if self.deadlines.of(id.0) == Some(NEVER) {
                self.set_reconnect_by(id, Some(deadline(self.get(id))));
            }
        }
    }

    /// The earliest reconnection deadline, or [`NEVER`].
    pub fn earliest_deadline(&self) -> Timestamp {
        self.deadlines.next_time().unwrap_or(NEVER)
    }

    /// The session with this deadline and the lowest id. No session may have an earlier deadline.
    pub fn first_with_deadline(&self, deadline: Timestamp) -> Option<SessionId> {
        assert!(deadline <= self.earliest_deadline());
        self.deadlines.first_at(deadline).map(SessionId)
    }

    /// Compares the index with the table.
    pub fn check_deadlines(&self) -> Result<(), &'static str> {
        if (0..).zip(&self.table).any(|(id, session)| self.deadlines.of(id) != session.reconnect_by) {
            return Err("a session's deadline and its timer disagree");
        }
        self.deadlines.check()
    }
}
