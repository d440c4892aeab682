//! The venue's defaults for firms, so that a participant is limited from its first order on (decision 0142).
//!
//! **Invariant:** the values in force are copied to each firm and session, so the order path reads no default.

use crate::matching::reports::outbox::Outbox;
use crate::state::definition::firm::FirmDefaults;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedSetFirmDefaults;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::ouch::self_trade;
use lockstep_record::{FirmId, Record, SessionId};

impl StateMachine {
    /// The venue's defaults for firms.
    pub fn firm_defaults(&self) -> FirmDefaults {
        self.sessions.firm_defaults
    }

    pub(crate) fn set_firm_defaults<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetFirmDefaults,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        self.sessions.firm_defaults = FirmDefaults::of(body).ok_or(Refusal::Value)?;
        self.apply_firm_defaults();
        if self.firm_defaults().open_orders_max != 0 {
            self.ensure_tracking(&mut || out.sink.progress());
        }
        Ok(())
    }

    /// Derives the values in force for all firms and sessions.
    pub(crate) fn apply_firm_defaults(&mut self) {
        for id in 1..self.risk.firms.len() as u32 {
            self.apply_firm_default(FirmId(id));
        }
        for id in 1..self.sessions.id_end() {
            self.apply_session_default(SessionId(id));
        }
    }

    /// Derives a firm's limit of open orders. Call it when the firm is defined, or its limits have changed.
    pub(crate) fn apply_firm_default(&mut self, id: FirmId) {
        let default = self.firm_defaults().open_orders_max;
        let usage = &mut self.risk.firm_mut(id).usage;
        usage.open_orders_max = if usage.limits.open_orders_max == 0 { default } else { usage.limits.open_orders_max };
    }

    /// Derives a session's self-trade prevention mode and its limit of open orders. Call it when the session is
    /// defined, or its limits have changed.
    pub(crate) fn apply_session_default(&mut self, id: SessionId) {
        let default = self.firm_defaults().self_trade_mode;
        let session = self.sessions.get_mut(id);
        session.default_self_trade_mode = match (session.self_trade_mode, default) {
            // A customer gets the same protection from a broker as from an API key.
            (0, 0) if session.is_broker => self_trade::DECREMENT,
            (0, default) => default,
            (own, _) => own,
        };
        let usage = self.risk.session_mut(id);
        usage.open_orders_max = usage.limits.open_orders_max;
    }
}
