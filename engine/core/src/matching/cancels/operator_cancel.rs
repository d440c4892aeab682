//! Cancels by the operator: one order, or all orders of a session, firm, instrument, side or group.

use crate::matching::reports::outbox::Outbox;
use crate::state::cancels::sweep::OrderFilter;
use crate::state::machine::StateMachine;
use crate::state::sessions::session::owner;
use crate::table::NONE;
use lockstep_record::command::{ArchivedOperatorCancel, ArchivedOperatorMassCancel};
use lockstep_record::event::{CancelReason, EventSink, Refusal};
use lockstep_record::ouch::side;
use lockstep_record::{FirmId, Record, SessionId};

impl StateMachine {
    pub(crate) fn operator_mass_cancel<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedOperatorMassCancel,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let session = SessionId(body.session.to_native());
        if !self.day.open {
            return Err(Refusal::NoDay);
        }
        let filter = self.operator_filter(body)?;
        if session != SessionId::NONE && self.sessions.find(session).is_none() {
            return Err(Refusal::Undefined);
        }
        self.cancel_selected(session, &filter, CancelReason::Supervisory, out);
        Ok(())
    }

    /// Cancels all selected orders at once: by session, oldest order reference first. For one firm with tracked totals,
    /// the search ends at the last session with an order of that firm.
    pub(super) fn cancel_in_all_sessions<S: EventSink>(
        &mut self,
        filter: &OrderFilter,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        for id in (1..self.sessions.id_end()).map(SessionId) {
            if let Some(firm) = filter.firm
                && let Some(exposure) = self.tracked_firm_exposure(firm)
                && exposure.open_orders == 0
            {
                return;
            }
            self.cancel_all(id, filter, reason, out);
        }
    }

    fn operator_filter(&self, body: &ArchivedOperatorMassCancel) -> Result<OrderFilter, Refusal> {
        let firm = FirmId(body.firm.to_native());
        let instrument = self.locate(body.instrument.to_native());
        let group_id = body.group_id.to_native();
        let firm_known = firm.0 == 0 || self.firms.is_defined(firm);
        let instrument_known = body.instrument.to_native() == 0 || self.instruments.is_defined(instrument);
        let side_known = matches!(body.side, 0 | side::BUY | side::SELL | side::SELL_SHORT | side::SELL_SHORT_EXEMPT);
        let group_known = body.by_group == 1 || (body.by_group == 0 && group_id == 0);
        if !firm_known || !instrument_known {
            return Err(Refusal::Undefined);
        }
        if !side_known || !group_known {
            return Err(Refusal::Value);
        }
        Ok(OrderFilter {
            firm: (firm.0 != 0).then_some(firm),
            instrument: (instrument.0 != 0).then_some(instrument),
            side: (body.side != 0).then_some(body.side),
            group_id: (body.by_group == 1).then_some(group_id),
        })
    }

    pub(crate) fn operator_cancel<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedOperatorCancel,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let session = SessionId(body.session.to_native());
        if !self.day.open {
            return Err(Refusal::NoDay);
        }
        if self.sessions.find(session).is_none() {
            return Err(Refusal::Undefined);
        }
        let owner = owner(session, body.user_ref_idx);
        let slot = self.pool.find(owner, body.user_ref_num.to_native());
        if slot == NONE {
            return Err(Refusal::NotLive);
        }
        let wanted = body.reference.to_native();
        if wanted != 0 && wanted != self.details[slot as usize].reference {
            return Err(Refusal::NotLive);
        }
        self.cancel_live(slot, CancelReason::Supervisory, out);
        Ok(())
    }
}
