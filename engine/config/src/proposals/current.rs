//! A copy of the venue's definition, and its form as a file.
//!
//! The entries are `Copy`, so that the engine's thread can read them without allocating.

use super::ids::{InstrumentIds, may_lack_accounts};
use crate::capacity_fields;
use crate::definition::{InstrumentDefinition, Requirement, SessionDefinition, trimmed};
use crate::{
    DayConfig, FirmConfig, FirmDefaultsConfig, InstrumentConfig, LimitsConfig, NotionalConfig, PrecisionConfig,
    SessionConfig, ThrottleConfig,
};
use lockstep_core::inspect::Schedule;
use lockstep_core::{Bounds, Calendar, FeatureLimits, Features, FirmDefaults, Rates, RiskBounds, StateMachine};
use lockstep_record::command::SetDayTimes;
use lockstep_record::{Currency, FirmId, InstrumentId, Locate, Sequence, SessionId, Timestamp};
use serde::Serialize;
use std::collections::HashMap;
use std::fmt::Write;
use std::vec;

/// The venue's definition. Each list is in ascending order of id.
#[derive(Clone, Debug, Default)]
pub struct VenueDefinition {
    pub settings: Settings,
    /// In ascending order of asset.
    pub precisions: Vec<(Currency, u8)>,
    pub firms: Vec<Firm>,
    pub sessions: Vec<Session>,
    pub instruments: Vec<Instrument>,
}

/// The values that belong to no firm, session or instrument.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// [`StateMachine::definition_revision`].
    pub revision: Sequence,
    pub bounds: Bounds,
    pub risk_bounds: RiskBounds,
    pub features: Features,
    pub(super) calendar: Option<Calendar>,
    /// Times of the open day.
    pub(super) day_times: Option<SetDayTimes>,
    pub(super) rates: Rates,
    pub(super) firm_defaults: FirmDefaults,
    /// The limits that features set for a new instrument.
    pub(super) feature_limits: FeatureLimits,
    /// The time of the last batch.
    pub(super) now: Timestamp,
    pub(super) instrument_ids: InstrumentIds,
    /// See [`may_lack_accounts`].
    pub(super) may_lack_accounts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Firm {
    pub(super) id: u32,
    pub(super) code: [u8; 4],
    pub(super) limits: LimitsConfig,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub(super) definition: SessionDefinition,
    pub(super) limits: LimitsConfig,
    pub(super) throttle: ThrottleConfig,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instrument {
    pub(super) definition: InstrumentDefinition,
    pub(super) schedule: Schedule,
    pub(super) locate: Locate,
    pub(super) is_retired: bool,
    pub(super) feature_limits: FeatureLimits,
}

impl Settings {
    pub fn of(machine: &StateMachine) -> Self {
        let day = machine.day();
        Self {
            revision: machine.definition_revision(),
            bounds: machine.bounds(),
            risk_bounds: machine.risk_bounds(),
            features: machine.features(),
            calendar: machine.calendar().copied(),
            day_times: day.open.then_some(day.times),
            rates: machine.rates(),
            firm_defaults: machine.firm_defaults(),
            feature_limits: machine.feature_limits(InstrumentId(0)),
            now: machine.last_timestamp(),
            instrument_ids: InstrumentIds::of(machine),
            may_lack_accounts: may_lack_accounts(machine),
        }
    }

    /// `None` if the log has no calendar, or one that this binary cannot read.
    pub(super) fn calendar(&self) -> Option<DayConfig> {
        DayConfig::of(self.calendar.as_ref()?).ok()
    }
}

impl Firm {
    pub fn of(machine: &StateMachine, id: u32) -> Option<Self> {
        Some(Self { id, code: machine.firm_of(id)?.code, limits: machine.firm_limits(FirmId(id))?.into() })
    }

    pub(super) fn config(&self) -> FirmConfig {
        FirmConfig { id: Some(self.id), code: trimmed(&self.code), limits: Some(self.limits) }
    }
}

impl Session {
    pub fn of(machine: &StateMachine, id: u32) -> Option<Self> {
        let throttle = machine.throttle(SessionId(id));
        let throttle =
            throttle.map(|throttle| ThrottleConfig { messages_max: throttle.messages_max, window_ns: throttle.window });
        Some(Self {
            definition: SessionDefinition::of(machine, id)?,
            limits: machine.session_limits(SessionId(id))?.into(),
            throttle: throttle.unwrap_or_default(),
        })
    }

    /// Every key but the password hash. `codes` has the firms by id.
    pub(super) fn config(&self, codes: &HashMap<u32, String>) -> SessionConfig {
        let definition = &self.definition;
        let code = |firm| codes.get(&firm).cloned().unwrap_or_default();
        SessionConfig {
            id: Some(definition.id),
            user: trimmed(&definition.user),
            firm: code(definition.firm),
            password_argon2id: None,
            permitted_firms: Some(definition.used_firms().map(code).collect()),
            fields: definition.fields(),
            limits: Some(self.limits),
            throttle: Some(self.throttle),
        }
    }
}

impl Instrument {
    /// Reads the instrument that has this locate.
    pub fn at(machine: &StateMachine, locate: u32) -> Option<Self> {
        let id = machine.instrument_at(Locate(locate))?.0;
        Some(Self {
            definition: InstrumentDefinition::of(machine, id)?,
            schedule: machine.schedule(InstrumentId(id)).unwrap_or(Schedule::NONE),
            locate: Locate(locate),
            is_retired: machine.instrument(InstrumentId(id))?.retired,
            feature_limits: machine.feature_limits(InstrumentId(id)),
        })
    }

    pub fn id(&self) -> u32 {
        self.definition.id
    }

    pub(super) fn config(&self) -> InstrumentConfig {
        InstrumentConfig {
            id: Some(self.definition.id),
            symbol: trimmed(&self.definition.symbol),
            fields: self.definition.fields(),
            schedule: Some(self.schedule.into()),
        }
    }
}

impl VenueDefinition {
    /// Reads a state that no engine is running.
    pub fn of(machine: &StateMachine) -> Self {
        let firms = machine.firms().map(|it| it.firm.0);
        let sessions = machine.sessions().map(|it| it.session.0);
        let instruments = machine.instruments().map(|it| it.locate.0);
        Self {
            settings: Settings::of(machine),
            precisions: machine.precisions().collect(),
            firms: firms.filter_map(|id| Firm::of(machine, id)).collect(),
            sessions: sessions.filter_map(|id| Session::of(machine, id)).collect(),
            instruments: instruments.filter_map(|locate| Instrument::at(machine, locate)).collect(),
        }
    }

    /// The id, the locate and the symbol of each instrument.
    pub fn symbols(&self) -> Vec<(InstrumentId, Locate, [u8; 8])> {
        let names = |it: &Instrument| (InstrumentId(it.id()), it.locate, it.definition.symbol);
        self.instruments.iter().map(names).collect()
    }

    /// The keys of `[firm_defaults]`, sessions and instruments that require a feature. Each item names one entry.
    pub fn uses_of(&self, feature: &str) -> Vec<String> {
        let keys = |required: &[Requirement]| {
            let required = required.iter().filter(|it| it.feature_name() == feature);
            Some(Vec::from_iter(required.map(Requirement::key)).join(", ")).filter(|keys| !keys.is_empty())
        };
        let mut uses = Vec::new();
        if self.settings.firm_defaults != FirmDefaults::default() {
            uses.extend(keys(&FirmDefaultsConfig::requirements()));
        }
        for Session { definition, .. } in &self.sessions {
            if let Some(keys) = keys(&definition.required_features()) {
                uses.push(format!("{keys} of session {}", trimmed(&definition.user)));
            }
        }
        for Instrument { definition, is_retired, .. } in &self.instruments {
            if let Some(keys) = keys(&definition.required_features()) {
                let note = if *is_retired { " (retired: wait until a new day deletes it)" } else { "" };
                uses.push(format!("{keys} of instrument {}{note}", trimmed(&definition.symbol)));
            }
        }
        uses
    }

    pub(super) fn firm_codes(&self) -> HashMap<u32, String> {
        let code = |firm: &Firm| (firm.id, trimmed(&firm.code));
        self.firms.iter().map(code).collect()
    }

    /// The definition as a file, without password hashes, API keys and retired or expired instruments. It has every
    /// setting, so applying it also undoes later changes. The same revision always gives the same text.
    pub fn export(&self) -> String {
        Export::new(self.clone()).render_beyond(usize::MAX).to_owned()
    }

    fn export_settings(&self) -> String {
        let settings = &self.settings;
        let mut text = format!(
            "# The venue's definition at revision {}. Password hashes are omitted: sessions keep theirs.\n",
            settings.revision
        );
        if settings.features.partition != 0 {
            let _ = writeln!(text, "\n[cluster]\npartition = {}", settings.features.partition);
        }
        let mut capacity = capacity_fields(&settings.bounds, &settings.risk_bounds);
        if !settings.features.has_assets_max() {
            // A node of release 0.3.0 would refuse the key.
            capacity.assets_max = None;
        }
        write_table(&mut text, "[capacity]", &capacity);
        if let Some(calendar) = settings.calendar() {
            write_table(&mut text, "[day]", &calendar);
        }
        write_table(&mut text, "[notional]", &NotionalConfig::from(settings.rates));
        if !self.precisions.is_empty() {
            let decimals = self.precisions.iter().map(|(asset, decimals)| (asset.to_string(), *decimals)).collect();
            write_table(&mut text, "[precision]", &PrecisionConfig { decimals });
        }
        if settings.features.has_firm_defaults() {
            write_table(&mut text, "[firm_defaults]", &FirmDefaultsConfig::from(settings.firm_defaults));
        }
        text
    }
}

/// Renders [`VenueDefinition::export`] piece by piece, because the text of a large venue takes seconds.
#[derive(Debug)]
pub struct Export {
    settings: Settings,
    codes: HashMap<u32, String>,
    text: String,
    /// The entries that `text` does not have yet.
    firms: vec::IntoIter<Firm>,
    sessions: vec::IntoIter<Session>,
    instruments: vec::IntoIter<Instrument>,
}

impl Export {
    pub fn new(venue: VenueDefinition) -> Self {
        Self {
            settings: venue.settings,
            codes: venue.firm_codes(),
            text: venue.export_settings(),
            firms: venue.firms.into_iter(),
            sessions: venue.sessions.into_iter(),
            instruments: venue.instruments.into_iter(),
        }
    }

    pub fn revision(&self) -> Sequence {
        self.settings.revision
    }

    /// The text so far. It is longer than `length` bytes, unless it is complete.
    pub fn render_beyond(&mut self, length: usize) -> &str {
        let features = &self.settings.features;
        while self.text.len() <= length {
            if let Some(firm) = self.firms.next() {
                write_table(&mut self.text, "[[firm]]", &firm.config());
            } else if let Some(session) = self.sessions.find(|it| !it.definition.is_api_key()) {
                let mut config = session.config(&self.codes);
                if !features.has_brokers() {
                    config.fields.broker = None;
                }
                write_table(&mut self.text, "[[session]]", &config);
            } else if let Some(instrument) = self.instruments.find(|it| !it.is_retired) {
                let mut config = instrument.config();
                config.fields.omit_inactive(features);
                write_table(&mut self.text, "[[instrument]]", &config);
            } else {
                break;
            }
        }
        &self.text
    }
}

/// Appends a table with one line for each key.
fn write_table(text: &mut String, header: &str, fields: &impl Serialize) {
    let table = toml::Table::try_from(fields).expect("TOML can express every field");
    let _ = writeln!(text, "\n{header}");
    for (key, value) in table {
        let _ = writeln!(text, "{key} = {value}");
    }
}
