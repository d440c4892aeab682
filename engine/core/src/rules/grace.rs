//! The grace period after a failover or the end of a day: a session that does not log in again in time loses its
//! orders, if it uses cancel-on-disconnect.

use crate::rules::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::risk::Grace;
use crate::state::session::NEVER;
use lockstep_record::command::ArchivedSetGrace;
use lockstep_record::event::EventSink;
use lockstep_record::event::Refusal;
use lockstep_record::{Record, SessionId, Timestamp};

impl StateMachine {
    pub(crate) fn set_grace<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetGrace,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        self.risk.grace.period = body.grace.to_native();
        Ok(())
    }

    /// Ends all connections at the start of a term or the close of the day, and gives their
    /// sessions the grace period to reconnect. Between days the period does not start yet. Sessions
    /// that already have a deadline keep it.
    pub(crate) fn begin_grace(&mut self, now: Timestamp) {
        let Grace { period, deadline } = self.risk.grace;
        let until = match period {
            0 => NEVER,
            _ if !self.day.open => NEVER,
            _ => Timestamp(now.0.saturating_add(period)),
        };
        self.risk.grace.deadline = self.sessions.disconnect_all(deadline, until);
    }

    /// When a day opens or rolls, starts the grace period of disconnected sessions that have no deadline. If
    /// no period is set, the deadline is now; otherwise cancel-on-disconnect would never apply to
    /// orders that outlive the day.
    pub(crate) fn begin_grace_of_day(&mut self, now: Timestamp) {
        let Grace { period, deadline } = self.risk.grace;
        let until = Timestamp(now.0.saturating_add(period));
        self.risk.grace.deadline = self.sessions.set_missing_deadlines(deadline, until);
    }

    /// Marks a session as disconnected by a node shutdown. Its grace period begins with the next
    /// term.
    pub(crate) fn leave(&mut self, id: SessionId) {
        let is_running = self.risk.grace.deadline != Timestamp(0);
        let session = self.sessions.get_mut(id);
        session.awaits_reconnect = true;
        session.reconnect_by = if is_running { NEVER } else { Timestamp(0) };
    }

    /// The earliest time at which a session that has not reconnected loses its orders.
    pub(crate) fn grace_deadline(&self) -> Option<Timestamp> {
        let deadline = self.risk.grace.deadline;
        (deadline != Timestamp(0) && self.day.open).then_some(deadline)
    }

    /// Cancels the orders of sessions that did not log in again in time and use cancel-on-disconnect, by session,
    /// oldest order reference first.
    pub(crate) fn end_grace<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        if self
            .grace_deadline()
            .is_none_or(|deadline| deadline > out.timestamp)
        {
            return;
        }
        for id in (1..self.sessions.id_end()).map(SessionId) {
            let session = self.sessions.get_mut(id);
            if session.awaits_reconnect && session.reconnect_by == Timestamp(0) {
                session.awaits_reconnect = false;
                self.cancel_on_disconnect(id, out);
            }
        }
        self.risk.grace.deadline = self.sessions.earliest_deadline();
    }
}
