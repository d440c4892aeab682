//! Enables and disables order entry: by clients for their own session, by the operator for
//! sessions, firms and the venue.
//!
//! The kill switch disables entry and cancels all live orders. Between trading days no stream can
//! report the cancels, so they are deferred until the next day opens.

use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::state::cancels::sweep::OrderFilter;
use crate::state::machine::StateMachine;
use crate::state::risk::{EntryState, Scope};
use crate::state::sessions::session::{owner, owner_ref};
use crate::table::NONE;
use lockstep_record::command::{ArchivedDisableEntry, ArchivedEnableEntry, ArchivedSetEntryState};
use lockstep_record::event::{CancelReason, EntryResponse, Event, EventSink, Refusal, RejectReason};
use lockstep_record::{FirmId, Record, SessionId};

impl StateMachine {
    pub(crate) fn disable_entry<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedDisableEntry,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let number = body.user_ref_num.to_native();
        self.switch_entry(session, number, body.firm, true, options, out);
    }

    pub(crate) fn enable_entry<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedEnableEntry,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let number = body.user_ref_num.to_native();
        self.switch_entry(session, number, body.firm, false, options, out);
    }

    /// Enables or disables entry and replacement of a firm's orders on this session. Live orders
    /// are unaffected.
    fn switch_entry<S: EventSink>(
        &mut self,
        session: SessionId,
        number: u32,
        firm: [u8; 4],
        disable: bool,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        if !self.consume_number(session, number, options) {
            return;
        }
        let selected = self.named_firm(session, firm).ok_or(RejectReason::FirmNotAuthorized);
        // Enabling adds risk: it also resets tripped protections.
        let selected = if !disable && self.is_request_stale() {
            Err(RejectReason::Stale)
        } else if options.faulty {
            Err(RejectReason::InvalidOption)
        } else if self.sessions.get(session).is_broker {
            // `Session::disabled` has no bit for a customer, so the request would be confirmed without an effect.
            Err(RejectReason::FirmNotAuthorized)
        } else {
            selected
        };
        let selected = match selected {
            Ok(selected) => selected,
            Err(reason) => return self.reject_request(session, number, options, reason, out),
        };
        let entry = self.sessions.get_mut(session);
        let mask = entry.mask_of(selected);
        let user_ref = owner_ref(owner(session, options.user_ref_idx), number);
        let response = EntryResponse { user_ref, firm };
        let event = if disable {
            entry.disabled |= mask;
            Event::DisableResponse(&response)
        } else {
            entry.disabled &= !mask;
            // Enabling entry also resets the session's tripped protections.
            let first = entry.first_protection;
            self.risk.protections.reset(first, |_| true);
            Event::EnableResponse(&response)
        };
        out.deliver(&mut self.sessions, session, event);
    }

    pub(crate) fn set_entry_state<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetEntryState,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let scope = Scope::read(body.scope, body.id.to_native());
        let (Some(scope), Some(state)) = (scope, EntryState::from_u8(body.state)) else {
            return Err(Refusal::Value);
        };
        if (scope, state) == (Scope::Venue, EntryState::Enabled) && self.is_stopped_by_ledger() {
            if self.must_book_difference() {
                return Err(Refusal::LedgerMismatch);
            }
            self.risk.ledger.clear_mismatch();
        }
        // A kill also freezes money, so only enabling ends it.
        let keeps_kill = self.features.keeps_kill_until_enabled() && state == EntryState::Disabled;
        let set = |entry: &mut EntryState| {
            let before = *entry;
            if !(keeps_kill && before == EntryState::Killed) {
                *entry = state;
            }
            *entry != before
        };
        match scope {
            Scope::Session(id) if self.sessions.find(id).is_some() => {
                if set(&mut self.sessions.get_mut(id).entry) {
                    self.end_drop_copy_logins(id);
                }
            }
            Scope::Firm(id) if self.firms.is_defined(id) => _ = set(&mut self.risk.firm_mut(id).entry),
            Scope::Venue => _ = set(&mut self.risk.entry),
            // Low disk space is no reason to cancel orders.
            Scope::Node if state == EntryState::Killed => return Err(Refusal::Value),
            Scope::Node => self.risk.node_entry = state,
            _ => return Err(Refusal::Undefined),
        }
        if (scope, state) == (Scope::Venue, EntryState::Enabled) {
            self.suspension = None;
            self.end_cancel_only(out);
        }
        if state == EntryState::Killed && self.day.open {
            let (session, firm) = match scope {
                Scope::Session(id) => (id, None),
                Scope::Firm(id) => (SessionId::NONE, Some(id)),
                Scope::Venue | Scope::Node => (SessionId::NONE, None),
            };
            self.cancel_selected(session, &OrderFilter { firm, ..OrderFilter::ALL }, CancelReason::Supervisory, out);
        }
        Ok(())
    }

    /// Cancels every live order that a kill switch covers, by session, oldest order reference
    /// first.
    pub(crate) fn cancel_killed<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.sessions.id_end()).map(SessionId) {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                out.sink.progress();
                let detail = &self.details[slot as usize];
                let next = detail.next;
                let states = [self.risk.entry, self.sessions.get(id).entry, self.risk.firm(detail.firm()).entry];
                if states.contains(&EntryState::Killed) {
                    self.cancel_live(slot, CancelReason::Supervisory, out);
                }
                slot = next;
            }
        }
    }

    /// Returns whether the operator and the session's protections permit orders of this firm and group.
    #[inline(always)]
    pub(crate) fn permits_entry(&self, session: SessionId, firm: FirmId, group_id: u16) -> bool {
        let who = self.sessions.get(session);
        self.risk.entry == EntryState::Enabled
            && self.risk.node_entry == EntryState::Enabled
            && who.entry == EntryState::Enabled
            && self.risk.firm(firm).entry == EntryState::Enabled
            && (who.first_protection == NONE || !self.risk.protections.refuses(who.first_protection, group_id))
    }

    /// The reject reason of a session that may not enter orders for this firm. What the client can undo comes last,
    /// because undoing it would not help while another cause applies.
    #[cold]
    #[inline(never)]
    pub(crate) fn why_disabled(&self, session: SessionId, firm: FirmId) -> RejectReason {
        let who = self.sessions.get(session);
        let causes = [
            (!who.order_entry, RejectReason::NoOrderEntry),
            (self.risk.entry != EntryState::Enabled, RejectReason::VenueDisabled),
            (self.risk.node_entry != EntryState::Enabled, RejectReason::LowDiskSpace),
            (self.risk.firm(firm).entry != EntryState::Enabled, RejectReason::FirmDisabled),
            (who.entry != EntryState::Enabled, RejectReason::SessionDisabled),
            (who.is_disabled(firm), RejectReason::DisabledByClient),
        ];
        causes.into_iter().find(|cause| cause.0).map_or(RejectReason::ProtectionTripped, |cause| cause.1)
    }
}
