//! Checks the sender of a record and dispatches it to its handler in `matching`.

use crate::error::ApplyError;
use crate::matching::definition::operator_parts::is_operator_part;
use crate::matching::definition::staging::{is_definition, is_staged};
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::{Halt, Options};
use crate::state::bounds::Bounds;
use crate::state::cluster::member::BACK_OUT_COMMAND;
use crate::state::machine::StateMachine;
use lockstep_record::command::{
    AccountQuery, ActivateFeature, BreakTrade, CancelOrder, CancelTransfer, CommitDefinition, ConfirmFeature, DayClose,
    DayOpen, DayRoll, DefineFirm, DefineInstrument, DefineRule, DefineSession, DisableEntry, Disconnect, EnableEntry,
    EnterOrder, FinaliseFeature, Handover, Login, Logout, MassCancel, ModifyOrder, OperatorCancel, OperatorDisconnect,
    OperatorMassCancel, ReplaceOrder, ReportMember, ResetProtection, Resume, RetireInstrument, RevertFeature,
    SetBounds, SetCalendar, SetDayTimes, SetEntryState, SetFeatureOperators, SetFirmDefaults, SetGrace,
    SetInstrumentState, SetLimits, SetMembers, SetPosition, SetPrecision, SetProtection, SetProtocolLevel, SetRates,
    SetReferencePrice, SetRiskBounds, SetRuleFields, SetSchedule, SetThrottle, SettleInstrument, SkipRecord,
    StartAuction, StartCancelOnly, StartTimeline, Transfer,
};
use lockstep_record::event::{Control, EventSink, Refusal, RejectReason};
use lockstep_record::{Body, Idempotency, Kind, PartTag, Partition, Policy, Record, SessionId, Term};

impl StateMachine {
    #[inline(always)]
    pub(crate) fn apply_record<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), ApplyError> {
        let header = record.header();
        if header.partition != Partition(0) {
            let sequence = self.applied.sequence;
            let partition = header.partition;
            return Err(ApplyError::Partition { sequence, partition });
        }
        // The most frequent kinds come first. The first two use comparisons instead of the jump
        // table: their order is unpredictable, and a mispredicted conditional branch costs less
        // than a mispredicted indirect jump. These branches pass constant empty options, so the
        // compiler removes the option handling.
        let plain = record.parts().is_empty();
        if header.kind == Kind::ENTER_ORDER && plain {
            if let Some((session, body)) = self.request::<EnterOrder, S>(record, out)? {
                self.enter_order(session, body, &Options::NONE, out);
            }
            Ok(())
        } else if header.kind == Kind::CANCEL_ORDER && plain {
            if let Some((session, body)) = self.request::<CancelOrder, S>(record, out)? {
                self.cancel_order(session, body, &Options::NONE, out);
            }
            Ok(())
        } else {
            self.apply_uncommon(*record, out)
        }
    }

    /// Applies any record but an Enter Order or a Cancel Order without options. The record is passed by value, so that
    /// the caller can keep it in registers.
    #[inline(never)]
    fn apply_uncommon<S: EventSink>(&mut self, record: Record<'_>, out: &mut Outbox<'_, S>) -> Result<(), ApplyError> {
        let record = &record;
        match record.header().kind {
            Kind::REPLACE_ORDER => self.client::<ReplaceOrder, S>(record, out, Self::replace_order),
            Kind::MODIFY_ORDER => self.client::<ModifyOrder, S>(record, out, Self::modify_order),
            Kind::ENTER_ORDER => self.client::<EnterOrder, S>(record, out, Self::enter_with_options),
            Kind::CANCEL_ORDER => self.client::<CancelOrder, S>(record, out, Self::cancel_order),
            _ => out.with_dyn_sink(|out| self.apply_rare_dyn(record, out)),
        }
    }

    /// Calls [`Self::apply_rare`] with the sink as a trait object, so that the handlers of rare records are compiled
    /// once, and not for each type of sink.
    #[inline(never)]
    fn apply_rare_dyn(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, &mut dyn EventSink>,
    ) -> Result<(), ApplyError> {
        self.apply_rare(record, out)
    }

    #[inline(never)]
    pub(crate) fn apply_rare<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), ApplyError> {
        if idempotency(record).is_some_and(|part| self.command_result(part.key).is_some()) {
            self.report_result(record, Some(Refusal::Duplicate), out);
            return Ok(());
        }
        let kind = record.header().kind;
        let is_known = match kind {
            Kind::SET_PRECISION => self.has_precisions(),
            Kind::SET_FIRM_DEFAULTS => self.features.has_firm_defaults(),
            _ => true,
        };
        if (is_definition(record) || kind == Kind::SET_DAY_TIMES) && is_staged(record) && is_known {
            return self.apply_staged(record, out);
        }
        match kind {
            Kind::ACCOUNT_QUERY => self.client::<AccountQuery, S>(record, out, |machine, session, _, options, out| {
                machine.account_query(session, record.parts(), options, out);
            }),
            Kind::MASS_CANCEL => self.client::<MassCancel, S>(record, out, Self::mass_cancel),
            Kind::DISABLE_ENTRY => self.client::<DisableEntry, S>(record, out, Self::disable_entry),
            Kind::ENABLE_ENTRY => self.client::<EnableEntry, S>(record, out, Self::enable_entry),
            Kind::LOGIN => self.system::<Login, S>(record, out, Self::login),
            Kind::RESUME => self.system::<Resume, S>(record, out, Self::resume),
            Kind::LOGOUT => self.system::<Logout, S>(record, out, Self::logout),
            Kind::DISCONNECT => self.system::<Disconnect, S>(record, out, Self::disconnect),
            Kind::SET_BOUNDS => self.set_bounds(record, out),
            Kind::DEFINE_FIRM => self.operator::<DefineFirm, S>(record, out, Self::define_firm),
            Kind::DEFINE_SESSION => self.operator::<DefineSession, S>(record, out, Self::define_session),
            Kind::DEFINE_INSTRUMENT => self.operator::<DefineInstrument, S>(record, out, Self::define_instrument),
            Kind::COMMIT_DEFINITION => {
                self.fallible_command::<CommitDefinition, S>(record, out, Self::commit_definition)
            }
            Kind::SET_INSTRUMENT_STATE => {
                self.operator::<SetInstrumentState, S>(record, out, Self::set_instrument_state)
            }
            Kind::START_AUCTION => self.operator::<StartAuction, S>(record, out, Self::start_auction),
            Kind::SET_SCHEDULE => self.operator::<SetSchedule, S>(record, out, Self::set_schedule),
            Kind::SET_REFERENCE_PRICE => self.operator::<SetReferencePrice, S>(record, out, Self::set_reference_price),
            Kind::SET_DAY_TIMES => self.operator::<SetDayTimes, S>(record, out, Self::set_day_times),
            Kind::SET_CALENDAR => self.operator::<SetCalendar, S>(record, out, Self::set_calendar),
            Kind::DAY_OPEN => self.operator::<DayOpen, S>(record, out, Self::open_day),
            Kind::DAY_ROLL => self.operator::<DayRoll, S>(record, out, Self::roll_day),
            Kind::DAY_CLOSE => self.operator::<DayClose, S>(record, out, Self::close_day),
            _ => self.apply_supervisory_record(record, out),
        }
    }

    /// Continues [`Self::apply_rare`] with the operator's records about risk, live orders, contracts and the cluster.
    #[inline(never)]
    fn apply_supervisory_record<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), ApplyError> {
        match record.header().kind {
            Kind::SET_ENTRY_STATE => self.operator::<SetEntryState, S>(record, out, Self::set_entry_state),
            Kind::START_CANCEL_ONLY => self.operator::<StartCancelOnly, S>(record, out, Self::start_cancel_only),
            Kind::OPERATOR_DISCONNECT => self.operator::<OperatorDisconnect, S>(record, out, Self::operator_disconnect),
            Kind::OPERATOR_MASS_CANCEL => {
                self.operator::<OperatorMassCancel, S>(record, out, Self::operator_mass_cancel)
            }
            Kind::OPERATOR_CANCEL => self.operator::<OperatorCancel, S>(record, out, Self::operator_cancel),
            Kind::BREAK_TRADE => self.operator::<BreakTrade, S>(record, out, Self::break_trade),
            Kind::SET_LIMITS => self.operator::<SetLimits, S>(record, out, Self::set_limits),
            Kind::SET_RATES => self.operator::<SetRates, S>(record, out, Self::set_rates),
            Kind::SET_THROTTLE => self.operator::<SetThrottle, S>(record, out, Self::set_throttle),
            Kind::SET_PROTECTION => self.operator::<SetProtection, S>(record, out, Self::set_protection),
            Kind::RESET_PROTECTION => self.operator::<ResetProtection, S>(record, out, Self::reset_protection),
            Kind::SET_POSITION => self.operator::<SetPosition, S>(record, out, Self::set_position),
            Kind::RETIRE_INSTRUMENT => self.operator::<RetireInstrument, S>(record, out, Self::retire_instrument),
            Kind::SETTLE_INSTRUMENT => self.operator::<SettleInstrument, S>(record, out, Self::settle_instrument),
            Kind::SET_RISK_BOUNDS => {
                let mut beyond = None;
                self.operator::<SetRiskBounds, S>(record, out, |machine, record, body, out| {
                    let result = machine.set_risk_bounds(record, body, &mut || out.sink.progress());
                    result.unwrap_or_else(|error| {
                        beyond = Some(error);
                        Ok(())
                    })
                })?;
                beyond.map_or(Ok(()), Err)
            }
            // Valid only as the first record of a term, where `apply_start_timeline` consumes it.
            Kind::START_TIMELINE => self.operator::<StartTimeline, S>(record, out, |_, _, _, _| Err(Refusal::Value)),
            Kind::SET_GRACE => self.operator::<SetGrace, S>(record, out, Self::set_grace),
            Kind::HANDOVER => self.operator::<Handover, S>(record, out, Self::set_leader_state),
            Kind::SET_MEMBERS => self.operator::<SetMembers, S>(record, out, Self::set_members),
            Kind::REPORT_MEMBER => self.operator::<ReportMember, S>(record, out, Self::report_member),
            Kind::CLUSTER_COMMAND => {
                let command = record.parts().find(PartTag::COMMAND);
                if command.is_some_and(|part| part.value.starts_with(BACK_OUT_COMMAND.as_bytes())) {
                    self.back_out_index = self.applied.index;
                }
                self.unknown(record, out)
            }
            Kind::SKIP_RECORD => self.operator::<SkipRecord, S>(record, out, Self::skip_record),
            _ => self.apply_feature_record(record, out),
        }
    }

    /// Applies a record that changes a feature, or whose kind exists only while its feature is active. Any other kind
    /// is unknown.
    fn apply_feature_record<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), ApplyError> {
        match record.header().kind {
            Kind::ACTIVATE_FEATURE => self.fallible_command::<ActivateFeature, S>(record, out, Self::activate_or_defer),
            Kind::CONFIRM_FEATURE => self.fallible_command::<ConfirmFeature, S>(record, out, Self::confirm_feature),
            Kind::SET_FEATURE_OPERATORS => {
                self.operator::<SetFeatureOperators, S>(record, out, Self::set_feature_operators)
            }
            Kind::SET_PROTOCOL_LEVEL if self.features.attribution => {
                self.operator::<SetProtocolLevel, S>(record, out, Self::set_protocol_level)
            }
            Kind::TRANSFER if self.features.funds => self.operator::<Transfer, S>(record, out, Self::transfer),
            Kind::CANCEL_TRANSFER if self.features.cancels_pending_transfers() => {
                self.operator::<CancelTransfer, S>(record, out, Self::cancel_transfer)
            }
            Kind::SET_PRECISION if self.has_precisions() => {
                self.operator::<SetPrecision, S>(record, out, Self::set_precision)
            }
            Kind::SET_FIRM_DEFAULTS if self.features.has_firm_defaults() => {
                self.operator::<SetFirmDefaults, S>(record, out, Self::set_firm_defaults)
            }
            Kind::DEFINE_RULE if self.features.rules => {
                // In any other record the source is unknown, as it is to a binary without rules.
                let is_known = |tag| tag == PartTag::RULE_SOURCE || is_operator_part(tag);
                self.operator_with::<DefineRule, S>(record, is_known, out, Self::define_rule)
            }
            Kind::SET_RULE_FIELDS if self.features.named_rules => {
                let is_known = |tag| tag == PartTag::RULE_FIELDS || is_operator_part(tag);
                self.operator_with::<SetRuleFields, S>(record, is_known, out, Self::set_rule_fields_or_defer)
            }
            #[cfg(feature = "future")]
            crate::matching::features::future::SetOrderCount::KIND if self.features.orders_max != u32::MAX => {
                self.operator::<crate::matching::features::future::SetOrderCount, S>(record, out, Self::set_order_count)
            }
            Kind::REVERT_FEATURE => self.operator::<RevertFeature, S>(record, out, Self::revert_or_defer),
            Kind::FINALISE_FEATURE => self.operator::<FinaliseFeature, S>(record, out, Self::finalise_or_defer),
            _ => self.unknown(record, out),
        }
    }

    /// The last batch with a [`BACK_OUT_COMMAND`] that this process has applied; 0 = none.
    /// The index is no part of the state, so a snapshot does not have it.
    #[inline]
    pub fn back_out_index(&self) -> lockstep_record::LogIndex {
        self.back_out_index
    }

    /// If the first record of a term starts a timeline, applies it and returns the remaining
    /// records.
    #[cold]
    #[inline(never)]
    pub(super) fn apply_start_timeline<'a, S: EventSink>(
        &mut self,
        term: Term,
        records: &'a [u8],
        out: &mut Outbox<'_, S>,
    ) -> Result<Option<&'a [u8]>, ApplyError> {
        let starts = |record: &Record<'_>| {
            let header = record.header();
            header.kind == Kind::START_TIMELINE && header.partition == Partition(0)
        };
        let first = Record::parse(records).ok();
        let Some((record, after)) = first.filter(|(record, _)| starts(record)) else {
            return Ok(None);
        };
        self.applied.sequence.0 += 1;
        out.sink.record(self.applied.sequence, &record);
        let before = self.day.timeline;
        self.operator::<StartTimeline, S>(&record, out, Self::start_timeline)?;
        // A refused record starts no timeline.
        if self.day.timeline != before {
            self.set_timeline_term(term);
        }
        Ok(Some(after))
    }

    /// Handles a record of unknown kind or version according to its policy. Records of an inactive
    /// feature also count as unknown, so that binaries with and without the feature behave
    /// identically.
    #[cold]
    fn unknown<S: EventSink>(&mut self, record: &Record<'_>, out: &mut Outbox<'_, S>) -> Result<(), ApplyError> {
        let header = record.header();
        match header.policy {
            Policy::Ignore => Ok(()),
            Policy::Reject if header.source.session == SessionId::NONE => {
                self.check_parts(record, is_operator_part)?;
                self.report_operator_result(record, Some(Refusal::UnknownKind), out);
                Ok(())
            }
            Policy::Reject => self.reject_unknown(record, out),
            Policy::Halt => Err(ApplyError::HaltPolicy {
                sequence: self.applied.sequence,
                kind: header.kind,
                version: header.version,
            }),
        }
    }

    /// Rejects a client request of unknown kind or version, and consumes its user reference number.
    fn reject_unknown<S: EventSink>(&mut self, record: &Record<'_>, out: &mut Outbox<'_, S>) -> Result<(), ApplyError> {
        let options = Options::parse(record.parts(), &self.features);
        let options = options.map_err(|halt| self.halt(record, halt))?;
        self.counters.refused += 1;
        if !self.is_current(record, out) {
            return Ok(());
        }
        let session = record.header().source.session;
        if let Some(number) = record.user_ref_num()
            && self.consume_number(session, number, &options)
        {
            self.reject_request(session, number, &options, RejectReason::UnknownRequest, out);
        }
        Ok(())
    }

    /// Handles a record of kind `B` whose version or body length does not match `B`.
    #[cold]
    fn no_body<B: Body, S: EventSink>(
        &mut self,
        record: Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), ApplyError> {
        let header = record.header();
        if header.version != B::VERSION {
            return self.unknown(&record, out);
        }
        Err(ApplyError::BodyLength {
            sequence: self.applied.sequence,
            kind: header.kind,
            version: header.version,
            length: header.body_length,
        })
    }

    /// Handles a client's request with its options, if it is from the session's current connection.
    fn client<B: Body, S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
        handle: impl FnOnce(&mut Self, SessionId, &B::Archived, &Options, &mut Outbox<'_, S>),
    ) -> Result<(), ApplyError> {
        let Some(body) = record.body::<B>() else {
            return self.no_body::<B, S>(*record, out);
        };
        let options = if record.parts().is_empty() {
            Options::NONE
        } else {
            Options::parse(record.parts(), &self.features).map_err(|halt| self.halt(record, halt))?
        };
        if self.is_current(record, out) {
            handle(self, record.header().source.session, body, &options, out);
        }
        Ok(())
    }

    /// Returns the session and the body of a request without options. `None` if the request is not from the session's
    /// current connection, which is not an error.
    #[inline(always)]
    fn request<'a, B: Body, S: EventSink>(
        &mut self,
        record: &Record<'a>,
        out: &mut Outbox<'_, S>,
    ) -> Result<Option<(SessionId, &'a B::Archived)>, ApplyError> {
        let Some(body) = record.body::<B>() else {
            return self.no_body::<B, S>(*record, out).map(|()| None);
        };
        let current = self.is_current(record, out);
        Ok(current.then(|| (record.header().source.session, body)))
    }

    /// Returns whether a request is from its session's current connection, and counts it.
    #[inline(always)]
    fn is_current<S: EventSink>(&mut self, record: &Record<'_>, out: &mut Outbox<'_, S>) -> bool {
        let source = record.header().source;
        let session = self.sessions.find(source.session);
        let Some(session) = session.filter(|session| session.connected && session.epoch == source.epoch) else {
            self.counters.stale += 1;
            return false;
        };
        self.risk.is_restricted = session.is_screened
            && self.risk.throttle_mut(source.session).count(self.applied.timestamp)
            && self.screen_request(source.session, record.parts(), out);
        true
    }

    /// Handles a connection event that the order entry agent sequenced.
    fn system<B: Body, S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
        handle: impl FnOnce(&mut Self, &Record<'_>, &B::Archived, &mut Outbox<'_, S>),
    ) -> Result<(), ApplyError> {
        let Some(body) = record.body::<B>() else {
            return self.no_body::<B, S>(*record, out);
        };
        self.check_parts(record, |tag| matches!(tag, PartTag::CREDENTIAL_SEQUENCE | PartTag::GATEWAY_LOGIN))?;
        handle(self, record, body, out);
        Ok(())
    }

    /// Handles an operator command. `handle` executes it or returns the refusal.
    fn operator<B: Body, S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
        handle: impl FnOnce(&mut Self, &Record<'_>, &B::Archived, &mut Outbox<'_, S>) -> Result<(), Refusal>,
    ) -> Result<(), ApplyError> {
        self.operator_with::<B, S>(record, is_operator_part, out, handle)
    }

    /// Like [`Self::operator`], for a record with parts of its own.
    fn operator_with<B: Body, S: EventSink>(
        &mut self,
        record: &Record<'_>,
        is_known: fn(PartTag) -> bool,
        out: &mut Outbox<'_, S>,
        handle: impl FnOnce(&mut Self, &Record<'_>, &B::Archived, &mut Outbox<'_, S>) -> Result<(), Refusal>,
    ) -> Result<(), ApplyError> {
        let Some(body) = record.body::<B>() else {
            return self.no_body::<B, S>(*record, out);
        };
        let known = self.check_parts(record, is_known)?;
        // A record from a client's session cannot be an operator's command.
        let refusal = if !known {
            Some(Refusal::UnknownPart)
        } else if record.header().source.session != SessionId::NONE {
            Some(Refusal::NotOperator)
        } else {
            handle(self, record, body, out).err()
        };
        self.report_operator_result(record, refusal, out);
        Ok(())
    }

    /// Handles a definition record that takes effect only with a later commit.
    #[cold]
    fn apply_staged<S: EventSink>(&mut self, record: &Record<'_>, out: &mut Outbox<'_, S>) -> Result<(), ApplyError> {
        let is_known = |tag| tag == PartTag::STAGED || is_operator_part(tag);
        let refusal = if !self.check_parts(record, is_known)? {
            Some(Refusal::UnknownPart)
        } else if record.header().source.session != SessionId::NONE {
            Some(Refusal::NotOperator)
        } else {
            self.stage(record).err()
        };
        self.report_operator_result(record, refusal, out);
        Ok(())
    }

    /// Like [`Self::operator`], for a record that may need a feature or a capacity that this node lacks, which is a
    /// fatal error.
    fn fallible_command<B: Body, S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
        handle: impl FnOnce(
            &mut Self,
            &Record<'_>,
            &B::Archived,
            &mut Outbox<'_, S>,
        ) -> Result<Result<(), Refusal>, ApplyError>,
    ) -> Result<(), ApplyError> {
        let mut lacking = None;
        self.operator::<B, S>(record, out, |machine, record, body, out| {
            handle(machine, record, body, out).unwrap_or_else(|error| {
                lacking = Some(error);
                Ok(())
            })
        })?;
        lacking.map_or(Ok(()), Err)
    }

    /// Counts a refusal or a change of the definition, stores the result for a retry, and reports it.
    fn report_operator_result<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        refusal: Option<Refusal>,
        out: &mut Outbox<'_, S>,
    ) {
        self.counters.refused += u64::from(refusal.is_some());
        if refusal.is_none() && is_definition(record) && !is_staged(record) {
            self.advance_revision(record, out);
        }
        if let Some(part) = idempotency(record)
            && !self.store_marker(part)
        {
            let sequence = self.applied.sequence;
            let kind = record.header().kind;
            self.command_results.insert(part, sequence, kind, refusal);
        }
        self.report_result(record, refusal, out);
    }

    /// Reports the result of the record if it carries a request id.
    fn report_result<S: EventSink>(&self, record: &Record<'_>, refusal: Option<Refusal>, out: &mut Outbox<'_, S>) {
        let part = record.parts().find(PartTag::OPERATOR_REQUEST);
        let request = part.and_then(|part| part.u64()).unwrap_or(0);
        if request != 0 {
            out.control(&Control::OperatorResult { request, sequence: self.applied.sequence, refusal });
        }
    }

    /// Returns whether all parts of a record are known or may be ignored.
    pub(crate) fn check_parts(&self, record: &Record<'_>, is_known: fn(PartTag) -> bool) -> Result<bool, ApplyError> {
        let mut readable = true;
        for part in record.parts().filter(|part| !is_known(part.tag) || self.is_inactive_part(part.tag)) {
            match part.policy {
                Policy::Ignore => {}
                Policy::Reject => readable = false,
                Policy::Halt => return Err(self.halt(record, Halt(part.tag))),
            }
        }
        Ok(readable)
    }

    #[cold]
    fn halt(&self, record: &Record<'_>, halt: Halt) -> ApplyError {
        let sequence = self.applied.sequence;
        let kind = record.header().kind;
        ApplyError::HaltPart { sequence, kind, tag: halt.0.0 }
    }

    fn set_bounds<S: EventSink>(&mut self, record: &Record<'_>, out: &mut Outbox<'_, S>) -> Result<(), ApplyError> {
        let Some(body) = record.body::<SetBounds>() else {
            return self.no_body::<SetBounds, S>(*record, out);
        };
        let is_signature = |tag| matches!(tag, PartTag::OPERATOR | PartTag::OPERATOR_REQUEST);
        let known = self.check_parts(record, is_signature)?;
        let bounds = Bounds::of(body);
        let refusal = if !known {
            Some(Refusal::UnknownPart)
        } else if record.header().source.session != SessionId::NONE {
            Some(Refusal::NotOperator)
        } else if !bounds.may_follow(&self.bounds) {
            Some(Refusal::BoundLowered)
        } else {
            None
        };
        if refusal.is_none() {
            self.check_capacity(&bounds, &self.risk.bounds)?;
            self.grow(&bounds, &mut || out.sink.progress());
        }
        self.report_operator_result(record, refusal, out);
        Ok(())
    }
}

/// The idempotency key of an operator's record. A client cannot set one.
fn idempotency(record: &Record<'_>) -> Option<Idempotency> {
    Idempotency::of(record).filter(|_| record.header().source.session == SessionId::NONE)
}
