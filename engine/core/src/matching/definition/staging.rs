//! Applies many definition records at one record, entirely or not at all (decision 0070).
//!
//! A record with a `STAGED` part is only stored. `CommitDefinition` first checks each stored record against the state
//! and against the records before it, without changing anything. Only if all pass does it apply them, through their
//! ordinary rules. Those share their `check_*` functions with the first pass, so they cannot fail: the only effect of
//! a definition that [`Pending`] does not model is that it cancels orders, which never turns a pass into a refusal.

use crate::error::ApplyError;
use crate::matching::definition::operator_parts::is_operator_part;
use crate::matching::definition::pending_units::PendingUnits;
use crate::matching::reports::outbox::Outbox;
use crate::state::bounds::Bounds;
use crate::state::definition::firm::FirmDefaults;
use crate::state::definition::staging::{RecordBuffer, StagedRecords};
use crate::state::machine::StateMachine;
use crate::state::risk::RiskBounds;
use crate::state::sessions::drop_copy::DropCopySession;
use alloc::collections::{BTreeMap, BTreeSet};
use lockstep_record::command::{
    ArchivedCommitDefinition, DefineFirm, DefineInstrument, DefineSession, RetireInstrument, SetBounds, SetCalendar,
    SetDayTimes, SetFirmDefaults, SetLimits, SetPrecision, SetRates, SetRiskBounds, SetSchedule, SetThrottle,
};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{
    FirmId, InstrumentId, Kind, PartTag, RECORD_HEADER_LENGTH, Record, Sequence, SessionId, write_part,
};

/// Whether records of this kind change the venue's definition, and so its revision.
pub(crate) fn is_definition(record: &Record<'_>) -> bool {
    matches!(
        record.header().kind,
        Kind::SET_BOUNDS
            | Kind::SET_RISK_BOUNDS
            | Kind::DEFINE_FIRM
            | Kind::DEFINE_SESSION
            | Kind::DEFINE_INSTRUMENT
            | Kind::SET_SCHEDULE
            | Kind::RETIRE_INSTRUMENT
            | Kind::SET_CALENDAR
            | Kind::SET_LIMITS
            | Kind::SET_RATES
            | Kind::SET_PRECISION
            | Kind::SET_FIRM_DEFAULTS
            | Kind::SET_THROTTLE
    )
}

pub(crate) fn is_staged(record: &Record<'_>) -> bool {
    record.parts().find(PartTag::STAGED).is_some()
}

/// What the earlier records of a commit will have changed. For a record that is not staged, that is nothing.
#[derive(Debug)]
pub(crate) struct Pending {
    pub bounds: Bounds,
    pub risk_bounds: RiskBounds,
    pub firms: Claims<4>,
    pub sessions: Claims<6>,
    /// The drop copy sessions among `sessions`, by id.
    pub drop_copy: BTreeMap<u32, DropCopySession>,
    pub instruments: Claims<8>,
    /// How many of `instruments` are new.
    pub listed: u32,
    pub retired: BTreeSet<u32>,
    pub units: PendingUnits,
}

/// The ids and names that earlier records of a commit define.
#[derive(Debug, Default)]
pub(crate) struct Claims<const N: usize> {
    ids: BTreeSet<u32>,
    /// By [`Self::key`].
    names: BTreeMap<u64, u32>,
}

impl<const N: usize> Claims<N> {
    fn claim(&mut self, id: u32, name: [u8; N]) {
        self.ids.insert(id);
        self.names.insert(Self::key(name), id);
    }

    /// Whether an entry other than `id` has this name.
    pub fn is_taken(&self, name: [u8; N], id: u32) -> bool {
        self.names.get(&Self::key(name)).is_some_and(|other| *other != id)
    }

    /// A name as a number, which is compared faster than an array.
    fn key(name: [u8; N]) -> u64 {
        let mut bytes = [0; 8];
        bytes[..N].copy_from_slice(&name);
        u64::from_be_bytes(bytes)
    }
}

impl StateMachine {
    /// The sequence of the last record that changed the venue's definition; 0 for a new venue.
    pub fn definition_revision(&self) -> Sequence {
        self.staging.revision
    }

    /// The position of the staged record because of which the last commit was refused, if there was one.
    pub fn refused_definition(&self) -> Option<u32> {
        self.staging.refused_at
    }

    /// Checks definition records as a commit would, and changes nothing. They must have no `STAGED` and no
    /// `OPERATOR_REQUEST` part. The error has the position of the first one that would be refused.
    pub fn check_definition<'a>(&self, records: impl IntoIterator<Item = &'a [u8]>) -> Result<(), (u32, Refusal)> {
        let mut pending = self.nothing_pending();
        let mut buffer = RecordBuffer::new();
        for (bytes, position) in records.into_iter().zip(0..) {
            let record = buffer.parse(bytes).ok_or(Refusal::Value);
            let checked = record.and_then(|record| self.check_staged_record(&record, &mut pending));
            checked.map_err(|refusal| (position, refusal))?;
        }
        Ok(())
    }

    /// Allocates nothing.
    pub(crate) fn nothing_pending(&self) -> Pending {
        Pending {
            bounds: self.bounds,
            risk_bounds: self.risk.bounds,
            firms: Claims::default(),
            sessions: Claims::default(),
            drop_copy: BTreeMap::new(),
            instruments: Claims::default(),
            listed: 0,
            retired: BTreeSet::new(),
            units: PendingUnits::default(),
        }
    }

    pub(crate) fn has_firm(&self, id: FirmId, pending: &Pending) -> bool {
        self.firms.is_defined(id) || pending.firms.ids.contains(&id.0)
    }

    pub(crate) fn has_session(&self, id: SessionId, pending: &Pending) -> bool {
        self.sessions.find(id).is_some() || pending.sessions.ids.contains(&id.0)
    }

    pub(crate) fn has_instrument(&self, id: InstrumentId, pending: &Pending) -> bool {
        self.instruments.is_defined(self.locate(id.0)) || pending.instruments.ids.contains(&id.0)
    }

    /// Whether the instrument is defined and not retired.
    pub(crate) fn has_live_instrument(&self, id: InstrumentId, pending: &Pending) -> bool {
        let is_listed = self.instruments.is_live(self.locate(id.0)) || pending.instruments.ids.contains(&id.0);
        is_listed && !pending.retired.contains(&id.0)
    }

    /// Stores a record for the next commit, with only the parts that its rule reads.
    pub(crate) fn stage(&mut self, record: &Record<'_>) -> Result<(), Refusal> {
        let position = record.parts().find(PartTag::STAGED);
        let position = position.and_then(|part| part.u32()).ok_or(Refusal::Value)?;
        if position == 0 {
            self.discard_staged();
        }
        if position != self.staging.records.count() {
            return Err(Refusal::DefinitionIncomplete);
        }
        let mut copy = RecordBuffer::new();
        let mut length = RECORD_HEADER_LENGTH + usize::from(record.header().body_length);
        copy.0[..length].copy_from_slice(&record.bytes()[..length]);
        for part in record.parts() {
            if is_rule_part(part.tag) && !self.is_inactive_part(part.tag) && part.tag != PartTag::OPERATOR {
                length += write_part(&mut copy.0[length..], part.tag, part.policy, part.value);
            }
        }
        copy.0[..4].copy_from_slice(&(length as u32).to_le_bytes());
        let Ok((stripped, _)) = Record::parse(&copy.0[..length]) else {
            unreachable!("a record stays valid without some of its parts");
        };
        let is_stored = self.staging.records.push(&stripped);
        is_stored.then_some(()).ok_or(Refusal::DefinitionTooLarge)
    }

    pub(crate) fn discard_staged(&mut self) {
        self.staging.records = StagedRecords::default();
    }

    /// Called after a definition record has taken effect. Staged records were derived from an earlier revision, so
    /// they can no longer be committed.
    pub(crate) fn advance_revision<S: EventSink>(&mut self, record: &Record<'_>, out: &mut Outbox<'_, S>) {
        self.staging.revision = self.applied.sequence;
        self.discard_staged();
        out.sink.defined(record);
    }

    /// The outer error stops this node; the inner one refuses the commit.
    pub(crate) fn commit_definition<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedCommitDefinition,
        out: &mut Outbox<'_, S>,
    ) -> Result<Result<(), Refusal>, ApplyError> {
        let records = core::mem::take(&mut self.staging.records);
        self.staging.refused_at = None;
        if body.revision.to_native() != self.staging.revision.0 {
            return Ok(Err(Refusal::DefinitionStale));
        }
        if body.records.to_native() != records.count() {
            return Ok(Err(Refusal::DefinitionIncomplete));
        }
        let checked = self.check_definition(records.iter().inspect(|_| out.sink.progress()));
        if let Err((position, refusal)) = checked {
            self.staging.refused_at = Some(position);
            return Ok(Err(refusal));
        }
        let refused = self.counters.refused;
        let mut buffer = RecordBuffer::new();
        for bytes in records.iter() {
            let Some(record) = buffer.parse(bytes) else {
                unreachable!("the record was checked");
            };
            self.apply_rare(&record, out)?;
            assert_eq!(self.counters.refused, refused, "a checked definition was refused");
            out.sink.progress();
        }
        Ok(Ok(()))
    }

    /// Checks one record of a commit, and adds its effects to `pending`.
    fn check_staged_record(&self, record: &Record<'_>, pending: &mut Pending) -> Result<(), Refusal> {
        if record.header().source.session != SessionId::NONE {
            return Err(Refusal::NotOperator);
        }
        if !record.parts().all(|part| is_rule_part(part.tag) && !self.is_inactive_part(part.tag)) {
            return Err(Refusal::UnknownPart);
        }
        if let Some(body) = record.body::<SetBounds>() {
            if record.parts().any(|part| part.tag != PartTag::OPERATOR) {
                return Err(Refusal::UnknownPart);
            }
            let bounds = Bounds::of(body);
            if !bounds.may_follow(&pending.bounds) {
                return Err(Refusal::BoundLowered);
            }
            pending.bounds = bounds;
        } else if let Some(body) = record.body::<SetRiskBounds>() {
            pending.risk_bounds = self.check_risk_bounds(record, body, pending)?;
        } else if let Some(body) = record.body::<DefineFirm>() {
            self.check_firm(body, pending)?;
            pending.firms.claim(body.firm.to_native(), body.code);
        } else if let Some(body) = record.body::<DefineSession>() {
            let checked = self.check_session_definition(record, body, pending)?;
            let id = body.session.to_native();
            pending.sessions.claim(id, checked.user);
            pending.drop_copy.extend(checked.drop_copy.map(|it| (id, it)));
        } else if let Some(body) = record.body::<DefineInstrument>() {
            self.check_instrument(record, body, pending)?;
            let entry = self.check_directory_entry(record, body, pending)?;
            if self.check_funding(record, body, &entry.data, pending)?.is_some() {
                pending.units.new_assets.extend(self.new_assets(&entry.data));
            }
            pending.units.define(body, &entry);
            let id = body.instrument.to_native();
            if !self.has_instrument(InstrumentId(id), pending) {
                pending.listed += 1;
            }
            pending.instruments.claim(id, body.symbol);
        } else if let Some(body) = record.body::<SetSchedule>() {
            self.check_schedule(body, pending)?;
        } else if let Some(body) = record.body::<RetireInstrument>() {
            self.check_retire(body, pending)?;
            pending.retired.insert(body.instrument.to_native());
        } else if let Some(body) = record.body::<SetLimits>() {
            let (_, limits) = self.check_set_limits(record, body, pending)?;
            pending.units.has_notional_limit |= limits.limits_notional();
        } else if let Some(body) = record.body::<SetRates>() {
            pending.units.rates = Some(self.check_rates(record, body, pending)?);
        } else if let Some(body) = record.body::<SetPrecision>()
            && self.has_precisions()
        {
            let asset = self.check_precision(body, pending)?;
            if self.precision(asset).is_none() {
                pending.units.new_precisions += 1;
            }
        } else if let Some(body) = record.body::<SetFirmDefaults>()
            && self.features.has_firm_defaults()
        {
            FirmDefaults::of(body).ok_or(Refusal::Value)?;
        } else if let Some(body) = record.body::<SetThrottle>() {
            self.check_throttle(body, pending)?;
        } else if let Some(body) = record.body::<SetCalendar>() {
            self.check_calendar(record, body)?;
        } else if let Some(body) = record.body::<SetDayTimes>() {
            self.check_day_times(record, body)?;
        } else {
            return Err(Refusal::UnknownKind);
        }
        Ok(())
    }
}

/// Whether a stored record may have this part. With a request id, it would report a result of its own.
fn is_rule_part(tag: PartTag) -> bool {
    is_operator_part(tag) && tag != PartTag::OPERATOR_REQUEST
}
