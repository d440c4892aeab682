//! Mass Cancel: a client cancels many orders of its own session.
//!
//! The client gets the response first, then the cancels.

use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::state::cancels::sweep::OrderFilter;
use crate::state::definition::firm::BLANK_FIRM;
use crate::state::machine::StateMachine;
use crate::state::sessions::session::{owner, owner_ref};
use crate::table::NONE;
use lockstep_record::command::ArchivedMassCancel;
use lockstep_record::event::{CancelReason, Event, EventSink, MassCancelResponse, RejectReason};
use lockstep_record::ouch::side;
use lockstep_record::{FirmId, PartTag, SessionId};

impl StateMachine {
    pub(crate) fn mass_cancel<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedMassCancel,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let number = body.user_ref_num.to_native();
        if !self.consume_number(session, number, options) {
            return;
        }
        let user_ref = owner_ref(owner(session, options.user_ref_idx), number);
        match self.mass_cancel_filter(session, body, options) {
            Ok(filter) => {
                let firm = body.firm;
                let symbol = body.symbol;
                let response = MassCancelResponse { user_ref, firm, symbol };
                out.deliver(&mut self.sessions, session, Event::MassCancelResponse(&response));
                self.sweep(session, &filter, CancelReason::User, out);
            }
            Err(reason) => self.reject_request(session, number, options, reason, out),
        }
    }

    pub(crate) fn mass_cancel_filter(
        &self,
        session: SessionId,
        body: &ArchivedMassCancel,
        options: &Options,
    ) -> Result<OrderFilter, RejectReason> {
        if options.faulty {
            return Err(RejectReason::InvalidOption);
        }
        let firm = if body.firm == BLANK_FIRM && self.sessions.get(session).is_broker {
            None
        } else {
            Some(self.named_firm(session, body.firm).ok_or(RejectReason::FirmNotAuthorized)?)
        };
        let instrument = match self.instruments.find(body.symbol) {
            _ if body.symbol == [b' '; 8] => None,
            None => return Err(RejectReason::InvalidSymbol),
            found => found,
        };
        let side = options.has(PartTag::SIDE).then_some(options.side);
        if side.is_some_and(|side| !matches!(side, side::BUY | side::SELL | side::SELL_SHORT | side::SELL_SHORT_EXEMPT))
        {
            return Err(RejectReason::InvalidSide);
        }
        if !self.is_small_customer(session, firm) && !self.may_slice_mass_cancel(session, firm) {
            return Err(RejectReason::TooManyMassCancels);
        }
        let group_id = options.has(PartTag::GROUP_ID).then_some(options.group_id);
        Ok(OrderFilter { firm, instrument, side, group_id })
    }

    fn may_slice_mass_cancel(&self, session: SessionId, firm: Option<FirmId>) -> bool {
        if !self.features.has_pending_cancels() {
            return self.sessions.may_sweep(session, firm, &self.features);
        }
        // For a broker, the session's limit applies to each customer.
        let is_broker = self.sessions.get(session).is_broker;
        self.pending_cancels.admits_mass_cancel(session, |other| !is_broker || other.firm == firm, &self.features)
    }

    /// Cancels all selected orders in one step, oldest order reference first.
    pub(crate) fn cancel_all<S: EventSink>(
        &mut self,
        session: SessionId,
        filter: &OrderFilter,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        let mut slot = self.sessions.get(session).first_order;
        if slot == NONE || self.sessions.order_counts.upper_bound(session, filter) == 0 {
            return;
        }
        if let Some(firm) = filter.firm
            && self.sessions.get(session).is_broker
        {
            return self.visit_customer_orders(session, firm, |machine, slot| {
                out.sink.progress();
                if machine.matches_filter(slot, filter) {
                    machine.cancel_live(slot, reason, out);
                }
            });
        }
        while slot != NONE {
            out.sink.progress();
            let next = self.details[slot as usize].next;
            if self.matches_filter(slot, filter) {
                self.cancel_live(slot, reason, out);
            }
            slot = next;
        }
    }
}
