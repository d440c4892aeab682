//! The grace period after a failover, the end of a day or the loss of a gateway's link: a session that does not
//! reconnect in time loses its token, and its orders if it uses cancel-on-disconnect.
//!
//! With the feature `corrections_0_4`, a batch ends a limited number of grace periods. The other sessions whose
//! deadline is before the batch's time are *overdue*. A deadline at exactly that time counts from the next batch on.
//!
//! **Invariant:** an overdue session gains nothing by the delay. The orders that it loses count as expired, and its
//! grace period ends before it logs in, resumes or is redefined.

use crate::matching::reports::outbox::Outbox;
use crate::state::NEVER;
use crate::state::cancels::sweep::OrderFilter;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedSetGrace;
use lockstep_record::event::{CancelReason, EventSink, Refusal};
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
        let venue = Some(self.risk.grace.period).filter(|period| *period != 0);
        self.sessions.disconnect_all(|session| {
            let gateway = session.through_gateway.map(|it| it.login.grace_ns);
            match venue.into_iter().chain(gateway).min() {
                Some(period) if self.day.open => Timestamp(now.0.saturating_add(period)),
                _ => NEVER,
            }
        });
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
        self.sessions.set_reconnect_by(id, Some(deadline));
        self.risk.grace.deadline = self.risk.grace.deadline.min(deadline);
    }

    /// The earliest time at which a session that has not reconnected may lose its orders.
    pub(crate) fn grace_deadline(&self) -> Option<Timestamp> {
        let deadline = self.risk.grace.deadline;
        (deadline != NEVER && self.day.open).then_some(deadline)
    }

    /// Ends the grace periods of at most `budget` sessions whose deadline is [`Self::grace_deadline`], by session id.
    /// That deadline must be due.
    pub(crate) fn end_grace<S: EventSink>(&mut self, budget: &mut u32, out: &mut Outbox<'_, S>) {
        let due = self.risk.grace.deadline;
        assert!(due <= out.timestamp);
        while *budget != 0
            && let Some(id) = self.sessions.first_with_deadline(due)
        {
            *budget -= 1;
            self.finish_connection(id, ResumeRefusal::GraceOver, out);
            out.sink.progress();
        }
        self.risk.grace.deadline = self.sessions.earliest_deadline();
    }

    /// Ends the grace period of a session that is overdue. Call it before whatever would reconnect a session or change
    /// its cancel-on-disconnect. The id need not be valid.
    pub(crate) fn end_grace_if_overdue<S: EventSink>(&mut self, id: SessionId, out: &mut Outbox<'_, S>) {
        if self.is_overdue(id) {
            self.finish_connection(id, ResumeRefusal::GraceOver, out);
        }
    }

    /// Ends the grace periods of all overdue sessions. Those with cancel-on-disconnect lose all their orders at once.
    pub(crate) fn end_overdue_grace_periods<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        while self.may_have_overdue_sessions() {
            if let Some(id) = self.sessions.first_with_deadline(self.risk.grace.deadline)
                && self.sessions.get(id).cancel_on_disconnect
            {
                self.cancel_all(id, &OrderFilter::ALL, CancelReason::System, out);
            }
            self.end_grace(&mut 1, out);
        }
    }
}
