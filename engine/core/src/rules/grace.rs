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

    /// A new leader begins, or the day has closed: ends all connections, and gives their sessions the grace period to
    /// come back. Between days it does not start yet. Sessions that already have a deadline keep it.
    pub(crate) fn begin_grace(&mut self, now: Timestamp) {
        let Grace { period, deadline } = self.risk.grace;
        let until = match period {
            0 => NEVER,
            _ if !self.day.open => NEVER,
            _ => Timestamp(now.0.saturating_add(period)),
        };
        self.risk.grace.deadline = self.sessions.leave_all(deadline, until);
    }

    /// A day opens: starts the grace period of sessions that are away without a deadline. If no period is set, their
    /// deadline is now. Otherwise cancel-on-disconnect would never act on orders that outlive the day.
    pub(crate) fn begin_grace_of_day(&mut self, now: Timestamp) {
        let Grace { period, deadline } = self.risk.grace;
        let until = Timestamp(now.0.saturating_add(period));
        self.risk.grace.deadline = self.sessions.leave_all(deadline, until);
    }

    /// The node stops and ends a session's connection. The session's grace period begins with the next leader.
    pub(crate) fn leave(&mut self, id: SessionId) {
        let is_running = self.risk.grace.deadline != Timestamp(0);
        let session = self.sessions.get_mut(id);
        session.away = true;
        session.back_by = if is_running { NEVER } else { Timestamp(0) };
    }

    /// When the next sessions that are away lose their orders.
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
            if session.away && session.back_by == Timestamp(0) {
                session.away = false;
                self.cancel_on_disconnect(id, out);
            }
        }
        self.risk.grace.deadline = self.sessions.earliest_deadline();
    }
}
