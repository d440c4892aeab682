//! The cancel-only window: for a fixed time, orders and replaces are rejected (docs/decisions/0101).
//!
//! The window runs in log time, also between days and across terms. `screening.rs` rejects the requests.

use crate::matching::reports::outbox::Outbox;
use crate::state::NEVER;
use crate::state::machine::StateMachine;
use lockstep_record::command::{ArchivedStartCancelOnly, StartCancelOnly};
use lockstep_record::event::{Control, EventSink, Refusal, SystemEventCode};
use lockstep_record::{Record, SessionId, Timestamp};

impl StateMachine {
    /// When the cancel-only window ends; `None` if there is no window.
    pub fn cancel_only_until(&self) -> Option<Timestamp> {
        Some(self.risk.cancel_only_until).filter(|until| *until != NEVER)
    }

    pub(crate) fn start_cancel_only<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedStartCancelOnly,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let duration = body.duration.to_native();
        let until = Timestamp(out.timestamp.0.saturating_add(duration));
        if !(1..=StartCancelOnly::DURATION_MAX).contains(&duration) || until == NEVER {
            return Err(Refusal::Value);
        }
        let is_new = core::mem::replace(&mut self.risk.cancel_only_until, until) == NEVER;
        out.control(&Control::CancelOnly { until });
        if is_new {
            self.announce_window(SystemEventCode::CancelOnly, out);
        }
        Ok(())
    }

    /// Ends the window, if there is one.
    #[cold]
    #[inline(never)]
    pub(crate) fn end_cancel_only<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        if core::mem::replace(&mut self.risk.cancel_only_until, NEVER) != NEVER {
            out.control(&Control::CancelOnly { until: Timestamp(0) });
            self.announce_window(SystemEventCode::CancelOnlyEnded, out);
        }
    }

    fn announce_window<S: EventSink>(&mut self, code: SystemEventCode, out: &mut Outbox<'_, S>) {
        for id in (1..self.sessions.id_end()).map(SessionId) {
            self.update_screening(id);
        }
        // Between days no stream exists. A login during the window announces it again.
        if self.day.open {
            self.broadcast_system_event(code, out);
        }
    }
}
