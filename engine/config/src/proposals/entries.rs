//! The part of a plan that concerns firms, sessions and instruments.

use super::ids::Names;
use super::{Firm, Instrument, OPERATOR, Plan, Session, Step, VenueDefinition};
use super::{differences, set_schedule};
use crate::definition::{Expiry, InstrumentDefinition, SessionDefinition, padded, record, trimmed};
use crate::proposals::{Change, ChangeKind};
use crate::{
    DayConfig, DefinitionError, Entry, FirmConfig, InstrumentConfig, Invalid, LimitsConfig, SessionConfig,
    ThrottleConfig,
};
use lockstep_core::inspect::Schedule;
use lockstep_core::{FeatureLimits, PasswordHash};
use lockstep_record::codes::scope;
use lockstep_record::command::{DefineFirm, RetireInstrument, SetThrottle};
use lockstep_record::{Locate, Timestamp};
use lockstep_runtime::notation::escaped;
use std::collections::{BTreeMap, HashMap};

/// The firms of the venue and of the file.
pub(super) struct Firms {
    ids: HashMap<String, u32>,
    codes: HashMap<u32, String>,
}

impl Plan {
    pub(super) fn define_firms(&mut self, configs: &[FirmConfig], venue: &VenueDefinition) -> Result<Firms, Invalid> {
        let current: BTreeMap<_, _> = venue.firms.iter().map(|it| (it.id, it)).collect();
        let mut codes = venue.firm_codes();
        let names = Names {
            section: "firm",
            key: "code",
            id_max: self.bounds.firms_max,
            instrument_ids: None,
            defined: codes.clone().into_iter().collect(),
        };
        let resolved = names.resolve(configs.iter().map(|it| (it.id, it.code.clone())).enumerate())?;
        for (config, (entry, id)) in configs.iter().zip(resolved) {
            let before = current.get(&id).copied();
            let limits_before = before.map_or(LimitsConfig::default(), |firm| firm.limits);
            let code = padded(&config.code);
            let limits = config.limits.unwrap_or(limits_before);
            let mut records = Vec::new();
            if before.is_none() {
                if config.id.is_none() && venue.settings.may_lack_accounts {
                    return Err(entry.invalid(DefinitionError::PossiblyLostId { id }));
                }
                config.check_code().map_err(|e| entry.invalid(e))?;
                records.push(record(&DefineFirm { firm: id, code }, &[], OPERATOR));
                codes.insert(id, config.code.clone());
            }
            if limits != limits_before {
                let key = limits.position_limit();
                if let Some(key) = key
                    && self.risk_bounds.positions_max == 0
                {
                    return Err(entry.invalid(DefinitionError::LimitWithoutPositions { key }));
                }
                records.push(limits_record(scope::FIRM, id, &limits).map_err(|e| entry.invalid(e))?);
            }
            let after = Firm { id, code, limits };
            let fields = |before: &Firm| differences(&before.config(), &after.config());
            self.define(entry, id, records, || before.map(fields));
        }
        let ids = codes.iter().map(|(id, code)| (code.clone(), *id)).collect();
        Ok(Firms { ids, codes })
    }

    pub(super) fn define_sessions(
        &mut self,
        configs: &[SessionConfig],
        venue: &VenueDefinition,
        firms: &Firms,
        prune: bool,
    ) -> Result<(), Invalid> {
        let current = venue.sessions.iter().map(|it| (it.definition.id, it));
        let mut current: BTreeMap<_, _> = current.collect();
        let user = |(id, it): (&u32, &&Session)| (*id, trimmed(&it.definition.user));
        let names = Names {
            section: "session",
            key: "user",
            id_max: self.bounds.sessions_max,
            instrument_ids: None,
            defined: current.iter().map(user).collect(),
        };
        let users = configs.iter().map(|it| (it.id, it.user.to_ascii_uppercase()));
        let mut without_password = Vec::new();
        let mut api_keys = Vec::new();
        for (config, (entry, id)) in configs.iter().zip(names.resolve(users.enumerate())?) {
            let before = current.remove(&id);
            // A file never changes an API key: an outdated file could undo a revocation, or let a read-only key trade.
            if before.is_some_and(|it| it.definition.is_api_key()) {
                api_keys.push(entry.name);
                continue;
            }
            let changed = session(config, id, before, firms);
            let (after, records) = changed.map_err(|e| entry.invalid(e))?;
            let required = after.definition.required_features().into_iter();
            let unmet = required.filter(|it| !it.is_met(&venue.settings.features));
            self.unmet.extend(unmet.map(|it| (entry.clone(), it)));
            if !after.definition.password.is_set() {
                without_password.push(trimmed(&after.definition.user));
            }
            let fields = |before: &Session| {
                let [old, new] = [before, &after].map(|it| it.config(&firms.codes));
                let mut fields = differences(&old, &new);
                let is_changed = before.definition.password != after.definition.password;
                fields.extend(is_changed.then(|| "password changed".to_owned()));
                fields
            };
            self.define(entry, id, records, || before.map(fields));
        }
        if !without_password.is_empty() {
            let count = without_password.len();
            let first = without_password[..count.min(10)].join(" ");
            self.notes.push(format!(
                "sessions in the file that have no password and cannot log in: {count}, first {first}; set their password_argon2id"
            ));
        }
        if let Some(first) = api_keys.first() {
            let count = api_keys.len();
            self.notes.push(format!("sessions in the file that are API keys are ignored: {count}, first {first}"));
        }
        // Its streams, orders and trades refer to a session, so only its login can be removed.
        let omitted = current.into_values().map(|it| it.definition).filter(|it| !it.is_api_key());
        let removals = omitted.filter_map(|it| {
            let removed = SessionDefinition {
                password: PasswordHash::NONE,
                drop_copy: it.drop_copy.map(|_| lockstep_core::DropCopy::Off),
                ..it
            };
            (removed != it).then(|| (it.id, trimmed(&it.user), removed.record(OPERATOR)))
        });
        self.remove("session", removals.collect(), prune);
        Ok(())
    }

    /// `calendar` is the one in force afterwards, and whether it is new.
    pub(super) fn define_instruments(
        &mut self,
        configs: &[InstrumentConfig],
        venue: &VenueDefinition,
        calendar: &DayConfig,
        is_new_calendar: bool,
        prune: bool,
    ) -> Result<(), Invalid> {
        if let Some(index) = configs.iter().position(|it| it.symbol.is_empty()) {
            let entry =
                Entry { section: "instrument", index, name: configs[index].fields.name.clone().unwrap_or_default() };
            return Err(entry.invalid(DefinitionError::MissingSymbol));
        }
        let current = venue.instruments.iter().map(|it| (it.definition.id, it));
        let mut current: BTreeMap<_, _> = current.collect();
        let symbol = |(id, it): (&u32, &&Instrument)| (*id, trimmed(&it.definition.symbol));
        let names = Names {
            section: "instrument",
            key: "symbol",
            id_max: self.bounds.instruments_max,
            instrument_ids: Some(venue.settings.instrument_ids),
            defined: current.iter().map(symbol).collect(),
        };
        let mut unfunded = Vec::new();
        let listed = self.without_ended(configs, venue).into_iter();
        for (entry, id) in names.resolve(listed.map(|(at, it)| (at, (it.id, it.symbol.clone()))))? {
            let before = current.remove(&id);
            let changed = instrument(&configs[entry.index], id, before, venue.settings.feature_limits);
            let (after, records) = changed.map_err(|e| entry.invalid(e))?;
            let checked = self.check_expiry(&after.definition, venue.settings.now);
            checked.map_err(|e| entry.invalid(e))?;
            if is_new_calendar || before.is_none_or(|it| it.schedule != after.schedule) {
                let checked = calendar.check_schedule(&after.schedule);
                checked.map_err(|e| entry.invalid(e))?;
            }
            if before.is_none_or(|it| it.definition != after.definition) {
                let required = after.definition.required_features().into_iter();
                let unmet = required.filter(|it| !it.is_met(&venue.settings.features));
                self.unmet.extend(unmet.map(|it| (entry.clone(), it)));
            }
            if is_unfunded_by_omission(&configs[entry.index], before, &after) {
                unfunded.push(entry.name.clone());
            }
            let range = |it: &Instrument| it.definition.range_text(it.feature_limits);
            if !records.is_empty() && before.map(range) != Some(range(&after)) {
                self.ranges.insert(id, range(&after));
            }
            let fields = |before: &Instrument| differences(&before.config(), &after.config());
            self.define(entry, id, records, || before.map(fields));
        }
        if venue.settings.features.funds && !unfunded.is_empty() {
            self.warning = Some(unfunded_warning(&unfunded));
        }
        let mut removals = Vec::new();
        for (instrument, omitted) in current.into_iter().filter(|(_, it)| !it.is_retired) {
            let symbol = trimmed(&omitted.definition.symbol);
            if is_new_calendar && !prune {
                let checked = calendar.check_schedule(&omitted.schedule);
                checked.map_err(|why| DefinitionError::CalendarConflict { symbol: symbol.clone(), why })?;
            }
            let retire = RetireInstrument { instrument, _reserved: [0; 4] };
            removals.push((instrument, symbol, record(&retire, &[], OPERATOR)));
        }
        self.remove("instrument", removals, prune);
        Ok(())
    }

    /// The entries with their indices, except those of contracts that have ended. A file keeps applying while its
    /// contracts expire, and never lists one again.
    fn without_ended<'a>(
        &mut self,
        configs: &'a [InstrumentConfig],
        venue: &VenueDefinition,
    ) -> Vec<(usize, &'a InstrumentConfig)> {
        let holders = venue.instruments.iter();
        let holders: HashMap<_, _> = holders.map(|it| (trimmed(&it.definition.symbol), it)).collect();
        let has_ended = |config: &InstrumentConfig| {
            let written = config.fields.expires_at.map(|it| it.0);
            let is_past = written.flatten().is_some_and(|at| at <= venue.settings.now);
            holders.get(&config.symbol).map_or(is_past, |holder| {
                let expires_at = holder.definition.expires_at;
                let is_same = expires_at.is_some() && written.is_none_or(|at| at == expires_at);
                holder.is_retired && (is_past || is_same)
            })
        };
        let (ended, listed): (Vec<_>, _) = configs.iter().enumerate().partition(|(_, it)| has_ended(it));
        if let Some((_, first)) = ended.first() {
            let count = ended.len();
            let first = escaped(&first.symbol);
            self.notes.push(format!("contracts in the file that have ended are ignored: {count}, first {first}"));
        }
        listed
    }

    fn check_expiry(&self, definition: &InstrumentDefinition, now: Timestamp) -> Result<(), DefinitionError> {
        let expiry = Expiry(definition.expires_at);
        let time = Expiry(Some(now));
        match definition.expires_at {
            Some(at) if at <= now => {
                Err(DefinitionError::Expired { expiry: expiry.to_string(), time: time.to_string() })
            }
            Some(_) if self.risk_bounds.positions_max == 0 => Err(DefinitionError::ExpiryWithoutPositions),
            _ => Ok(()),
        }
    }

    /// Adds a step, unless it has no records. `fields` returns the differences, or `None` for a new entry.
    fn define(&mut self, entry: Entry, id: u32, records: Vec<Vec<u8>>, fields: impl FnOnce() -> Option<Vec<String>>) {
        if records.is_empty() {
            return;
        }
        let (kind, fields) = match fields() {
            Some(fields) => (ChangeKind::Change, fields),
            None => (ChangeKind::Add, Vec::new()),
        };
        let change =
            Change { kind, section: entry.section.to_owned(), name: Some(entry.name.clone()), id: Some(id), fields };
        self.steps.push(Step { change, entry: Some(entry), records });
    }

    /// Handles the entries that the file omits, each given as its id, its name and the record that removes it.
    fn remove(&mut self, section: &str, omitted: Vec<(u32, String, Vec<u8>)>, prune: bool) {
        if !prune {
            let count = omitted.len();
            self.notes.extend(omitted.first().map(|(_, first, _)| {
                format!("{section}s that the file omits are kept: {count}, first {first}; --prune removes them")
            }));
            return;
        }
        for (id, name, record) in omitted {
            let change = Change {
                kind: ChangeKind::Remove,
                section: section.to_owned(),
                name: Some(name),
                id: Some(id),
                fields: Vec::new(),
            };
            self.steps.push(Step { change, entry: None, records: vec![record] });
        }
    }
}

/// The session as the file wants it, and the records that get it there.
fn session(
    config: &SessionConfig,
    id: u32,
    before: Option<&Session>,
    firms: &Firms,
) -> Result<(Session, Vec<Vec<u8>>), DefinitionError> {
    let current = before.map(|it| it.definition);
    let definition = config.definition(id, current, &firms.ids)?;
    let mut records = Vec::new();
    if Some(definition) != current {
        records.push(definition.record(OPERATOR));
    }
    let limits_before = before.map_or(LimitsConfig::default(), |it| it.limits);
    let limits = config.limits.unwrap_or(limits_before);
    if let Some(key) = limits.position_limit() {
        return Err(DefinitionError::PositionLimitOfSession { key });
    }
    if limits != limits_before {
        records.push(limits_record(scope::SESSION, id, &limits)?);
    }
    let throttle_before = before.map_or(ThrottleConfig::default(), |it| it.throttle);
    let throttle = match config.throttle.unwrap_or(throttle_before) {
        // Without a limit, the state has no window.
        throttle if throttle.messages_max == 0 => ThrottleConfig::default(),
        throttle if throttle.window_ns == 0 => return Err(DefinitionError::ThrottleWindowZero),
        throttle => throttle,
    };
    if throttle != throttle_before {
        let is_limited = throttle.messages_max != 0;
        let body = SetThrottle {
            window: if is_limited { throttle.window_ns } else { 0 },
            session: id,
            messages_max: throttle.messages_max,
        };
        records.push(record(&body, &[], OPERATOR));
    }
    let after = Session { definition, limits, throttle };
    Ok((after, records))
}

/// The instrument as the file wants it, and the records that get it there. `feature_limits` are those of a new one.
fn instrument(
    config: &InstrumentConfig,
    id: u32,
    before: Option<&Instrument>,
    feature_limits: FeatureLimits,
) -> Result<(Instrument, Vec<Vec<u8>>), DefinitionError> {
    let base = match before {
        Some(before) if before.is_retired => {
            return Err(DefinitionError::Retired);
        }
        Some(before) => *before,
        None => {
            config.check_symbol()?;
            Instrument {
                definition: InstrumentDefinition::new(id, padded(&config.symbol)),
                schedule: Schedule::NONE,
                locate: Locate(0),
                is_retired: false,
                feature_limits,
            }
        }
    };
    let after = Instrument {
        definition: base.definition.with(&config.fields)?,
        schedule: config.schedule().unwrap_or(base.schedule),
        ..base
    };
    let mut records = Vec::new();
    if before.is_none() || after.definition != base.definition {
        after.definition.check(base.feature_limits)?;
        records.push(after.definition.record(OPERATOR));
    }
    if after.schedule != base.schedule {
        if !after.schedule.is_legal() {
            return Err(DefinitionError::IllegalSchedule);
        }
        records.push(record(&set_schedule(id, &after.schedule), &[], OPERATOR));
    }
    Ok((after, records))
}

/// Whether an entry creates an unfunded spot instrument, or makes one a pair, without stating `funded = false`.
fn is_unfunded_by_omission(config: &InstrumentConfig, before: Option<&Instrument>, after: &Instrument) -> bool {
    if config.fields.funded.is_some() {
        return false;
    }
    match before {
        None => after.definition.is_unfunded_spot(),
        Some(before) => after.definition.is_unfunded_pair() && !before.definition.is_unfunded_pair(),
    }
}

fn unfunded_warning(symbols: &[String]) -> String {
    let count = symbols.len();
    let first = symbols[..count.min(10)].join(" ");
    format!(
        "new instruments that are NOT FUNDED, so firms can trade them without a balance: {count}, first {first}; \
         set funded = true, or funded = false if that is intended"
    )
}

fn limits_record(scope: u8, id: u32, limits: &LimitsConfig) -> Result<Vec<u8>, DefinitionError> {
    let record = limits.record(scope, id, OPERATOR);
    record.map_err(|why| DefinitionError::Limits { why })
}
