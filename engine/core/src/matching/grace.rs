//! The grace period after a failover, the end of a day or the loss of a gateway's link: a session that does not
//! reconnect in time loses its token, and its orders if it uses cancel-on-disconnect.

use crate::matching::outbox::Outbox;
use crate::state::NEVER;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedSetGrace;
use lockstep_record::event::EventSink;
use lockstep_record::event::Refusal;
use lockstep_record::{Record, ResumeRefusal, SessionId, Timestamp};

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
        self.sessions.disconnect_all();
        if self.day.open {
            let venue = Some(self.risk.grace.period).filter(|period| *period != 0);
            self.sessions.set_missing_deadlines(|session| {
                let gateway = session.through_gateway.map(|it| it.login.grace_ns);
                let period = venue.into_iter().chain(gateway).min();
                period.map_or(NEVER, |period| Timestamp(now.0.saturating_add(period)))
            });
        }
        self.risk.grace.deadline = self.sessions.earliest_deadline();
    }

    /// When a day opens or rolls, starts the grace period of disconnected sessions that have no deadline. If
    /// no period is set, the deadline is now; otherwise cancel-on-disconnect would never apply to
    /// orders that outlive the day. A session that can still be resumed gets its deadline from the next term.
    pub(crate) fn begin_grace_of_day(&mut self, now: Timestamp) {
        let until = Timestamp(now.0.saturating_add(self.risk.grace.period));
        self.sessions.set_missing_deadlines(|session| session.resumable().map_or(until, |_| NEVER));
        self.risk.grace.deadline = self.sessions.earliest_deadline();
    }

    /// Makes a disconnected session await reconnection. With [`NEVER`], its grace period begins with the next term.
    pub(crate) fn await_reconnect(&mut self, id: SessionId, deadline: Timestamp) {
        self.sessions.get_mut(id).reconnect_by = Some(deadline);
        self.risk.grace.deadline = self.risk.grace.deadline.min(deadline);
    }

    /// The earliest time at which a session that has not reconnected may lose its orders.
    pub(crate) fn grace_deadline(&self) -> Option<Timestamp> {
        let deadline = self.risk.grace.deadline;
        (deadline != NEVER && self.day.open).then_some(deadline)
    }

    /// Gives up the sessions whose deadline is [`Self::grace_deadline`], by session id. That deadline must be due.
    pub(crate) fn end_grace<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let due = self.risk.grace.deadline;
        assert!(due <= out.timestamp);
        for id in (1..self.sessions.id_end()).map(SessionId) {
            if self.sessions.get(id).reconnect_by == Some(due) {
                self.finish_connection(id, ResumeRefusal::GraceOver, out);
            }
        }
        self.risk.grace.deadline = self.sessions.earliest_deadline();
    }
}
