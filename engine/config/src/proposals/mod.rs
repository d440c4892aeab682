//! Compares a definition file with the venue, and turns the difference into records that take effect together
//! (decision 0070).
//!
//! An omitted key keeps its value, and an omitted entry is removed only on request. Only what changes is checked, so an
//! export always applies, whatever commands have defined.

mod change;
mod current;
mod entries;
mod ids;
mod venue_state;

use crate::SetCapacity;
use crate::capacity_fields;
use crate::definition::{self, Requirement, record};
use crate::venue_day;
use crate::{
    DayConfig, DefinitionError, DefinitionFile, Entry, FirmDefaultsConfig, Invalid, NotionalConfig, PrecisionConfig,
};
pub use change::{Change, ChangeKind};
pub use current::{Export, Firm, Instrument, Session, Settings, VenueDefinition};
pub use ids::InstrumentIds;
use lockstep_core::{Bounds, Features, RiskBounds};
use lockstep_record::command::{CommitDefinition, SetBounds, SetRiskBounds};
use lockstep_record::{Amount, PartTag, Sequence};
use serde::Serialize;
use std::collections::BTreeMap;
pub use venue_state::{Table, VenueState, instrument_named, set_schedule};

/// The operator identity in records that a node proposes by itself.
pub const OPERATOR: &str = "configuration";

/// The difference between a file and the venue.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The revision of the venue that was compared.
    pub revision: Sequence,
    /// The capacities afterwards.
    pub bounds: Bounds,
    pub risk_bounds: RiskBounds,
    /// What the file does not change although the operator may expect it.
    pub notes: Vec<String>,
    /// What the file does although the operator may not want it.
    pub warning: Option<String>,
    /// By id, for each instrument that is new or gets another range: the prices and quantities that it can carry.
    pub ranges: BTreeMap<u32, String>,
    /// The features that the changed entries require and the venue lacks.
    unmet: Vec<(Entry, Requirement)>,
    /// The features that the changed sections require and the venue lacks.
    unmet_by_sections: Vec<Requirement>,
    /// In dependency order.
    steps: Vec<Step>,
    /// New times for the open day, if the calendar changes them. Other days get their times when they open.
    day_times: Option<Vec<u8>>,
}

/// The change of one entry or section.
#[derive(Clone, Debug)]
struct Step {
    change: Change,
    /// `None` if the change is not caused by one entry of the file.
    entry: Option<Entry>,
    records: Vec<Vec<u8>>,
}

/// Compares a file with the venue. With `prune`, instruments that the file omits are retired, and such sessions lose
/// their password.
pub fn plan(file: &DefinitionFile, venue: &VenueDefinition, prune: bool) -> Result<Plan, Invalid> {
    let settings = &venue.settings;
    file.check_partition(settings.features.partition)?;
    let mut plan = Plan {
        revision: settings.revision,
        bounds: settings.bounds,
        risk_bounds: settings.risk_bounds,
        notes: Vec::new(),
        warning: None,
        ranges: BTreeMap::new(),
        unmet: Vec::new(),
        unmet_by_sections: Vec::new(),
        steps: Vec::new(),
        day_times: None,
    };
    plan.raise_capacity(&file.capacity)?;
    plan.require(capacity_requirements(&plan.risk_bounds), settings);
    let before = settings.calendar();
    let new_calendar = file.day.as_ref().filter(|day| Some(*day) != before.as_ref());
    if let Some(calendar) = new_calendar {
        plan.set_calendar(calendar, settings)?;
    }
    let calendar = new_calendar.cloned().or(before).unwrap_or_default();
    let rates = NotionalConfig::from(settings.rates);
    if let Some(wanted) = file.notional.as_ref().filter(|wanted| **wanted != rates) {
        plan.change_section("notional", differences(&rates, wanted), vec![wanted.record(OPERATOR)?]);
    }
    plan.set_precisions(&file.precision, venue)?;
    plan.set_firm_defaults(file.firm_defaults, settings);
    let firms = plan.define_firms(&file.firms, venue)?;
    plan.define_sessions(&file.sessions, venue, &firms, prune)?;
    plan.define_instruments(&file.instruments, venue, &calendar, new_calendar.is_some(), prune)?;
    Ok(plan)
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        self.steps.iter().map(|step| &step.change)
    }

    /// Refuses a plan that requires a feature which the venue lacks.
    pub fn check_features(&self, features: &Features) -> Result<(), Invalid> {
        self.unmet_by_sections.iter().try_for_each(|required| required.check(features))?;
        self.unmet.iter().try_for_each(|(entry, required)| required.check(features).map_err(|why| entry.invalid(why)))
    }

    /// The features that must be activated before [`Self::records`].
    pub fn required_features(&self) -> impl Iterator<Item = Requirement> {
        self.unmet.iter().map(|(_, required)| required).chain(&self.unmet_by_sections).copied()
    }

    /// Leaves the open day's times as they are. New ones could move its close into the past, so that its closing
    /// auctions would never run.
    pub fn keep_day_times(&mut self) {
        self.day_times = None;
    }

    /// The records, as [`StateMachine::check_definition`](lockstep_core::StateMachine::check_definition) takes them.
    pub fn records(&self) -> impl Iterator<Item = &[u8]> {
        let records = self.steps.iter().flat_map(|step| &step.records);
        records.chain(&self.day_times).map(Vec::as_slice)
    }

    /// The records as staged ones, followed by their commit, which is refused unless the venue has [`Self::revision`].
    /// Empty if nothing differs.
    pub fn staged(&self) -> Vec<Vec<u8>> {
        staged(self.records(), self.revision)
    }

    /// Attributes the state machine's refusal of the record at `position` to its entry.
    pub fn refused(&self, position: u32, reason: &str) -> Invalid {
        let steps = self.steps.iter();
        let mut steps = steps.flat_map(|step| step.records.iter().map(move |_| step));
        let Some(Step { change, entry, .. }) = steps.nth(position as usize) else {
            return Invalid::new(format!("day: {reason}"));
        };
        let fields = match &change.fields[..] {
            [] => String::new(),
            fields => format!("{}: ", fields.join(", ")),
        };
        match entry {
            Some(entry) => entry.invalid(format!("{fields}{reason}")),
            None if change.kind == ChangeKind::Remove => {
                Invalid::new(format!("cannot remove {}: {reason}", change.title()))
            }
            None => Invalid::new(format!("{}: {fields}{reason}", change.section)),
        }
    }

    /// Capacities never shrink, so the file's values are minimums.
    fn raise_capacity(&mut self, wanted: &SetCapacity) -> Result<(), Invalid> {
        let before = (self.bounds, self.risk_bounds);
        let bounds = &mut self.bounds;
        let risk = &mut self.risk_bounds;
        let fields = [
            (wanted.open_orders_max, &mut bounds.open_orders_max),
            (wanted.instruments_max, &mut bounds.instruments_max),
            (wanted.sessions_max, &mut bounds.sessions_max),
            (wanted.firms_max, &mut bounds.firms_max),
            (wanted.price_levels_max, &mut bounds.price_levels_max),
            (wanted.positions_max, &mut risk.positions_max),
            (wanted.trades_max, &mut risk.trades_max),
            (wanted.protections_max, &mut risk.protections_max),
            (wanted.assets_max, &mut risk.assets_max),
        ];
        let mut is_lower = false;
        for (wanted, value) in fields {
            is_lower |= wanted.is_some_and(|wanted| wanted < *value);
            *value = wanted.unwrap_or(0).max(*value);
        }
        if is_lower {
            let note = "the file has a lower capacity than the venue, which keeps its own: capacities never shrink";
            self.notes.push(note.to_owned());
        }
        let bounds = self.bounds;
        let risk = self.risk_bounds;
        let mut rows = bounds.rows().into_iter().chain(risk.rows());
        if let Some((key, value, max)) = rows.find(|(_, value, max)| value > max) {
            return Err(DefinitionError::CapacityTooHigh { key, value, max }.into());
        }
        if before != (bounds, risk) {
            let before = capacity_fields(&before.0, &before.1);
            let fields = differences(&before, &capacity_fields(&bounds, &risk));
            self.change_section("capacity", fields, capacity_records(&bounds, &risk).into());
        }
        Ok(())
    }

    fn set_calendar(&mut self, calendar: &DayConfig, settings: &Settings) -> Result<(), Invalid> {
        calendar.check()?;
        let fields = differences(&settings.calendar().unwrap_or_default(), calendar);
        self.change_section("day", fields, vec![calendar.record(OPERATOR)]);
        self.day_times = None;
        if let Some(before) = settings.day_times
            && let Some(day) = venue_day::venue_day(calendar, before.date)
            && (day.times != before || day.clock_change.is_some())
        {
            self.day_times = Some(day.times_record(OPERATOR));
        }
        Ok(())
    }

    fn set_precisions(&mut self, wanted: &PrecisionConfig, venue: &VenueDefinition) -> Result<(), Invalid> {
        for (asset, &decimals) in &wanted.decimals {
            let record = PrecisionConfig::record(asset, decimals, OPERATOR)?;
            let before = venue.precisions.iter().find(|(known, _)| known.as_str() == asset);
            let before = before.map_or(Amount::DECIMALS, |(_, decimals)| u32::from(*decimals));
            if before != u32::from(decimals) {
                self.change_section(
                    "precision",
                    vec![format!("decimals.{asset} {before} -> {decimals}")],
                    vec![record],
                );
                self.require(PrecisionConfig::requirements(), &venue.settings);
            }
        }
        Ok(())
    }

    fn set_firm_defaults(&mut self, wanted: FirmDefaultsConfig, settings: &Settings) {
        let before = settings.firm_defaults;
        let after = wanted.over(before);
        if after != before {
            let fields = differences::<FirmDefaultsConfig>(&before.into(), &after.into());
            self.change_section("firm_defaults", fields, vec![FirmDefaultsConfig::record(after, OPERATOR)]);
            self.require(FirmDefaultsConfig::requirements(), settings);
        }
    }

    fn require(&mut self, all: impl IntoIterator<Item = Requirement>, settings: &Settings) {
        self.unmet_by_sections.extend(all.into_iter().filter(|required| !required.is_met(&settings.features)));
    }

    fn change_section(&mut self, section: &str, fields: Vec<String>, records: Vec<Vec<u8>>) {
        let change = Change { kind: ChangeKind::Change, section: section.to_owned(), name: None, id: None, fields };
        self.steps.push(Step { change, entry: None, records });
    }
}

/// One line for each key whose value differs.
fn differences<T: Serialize>(before: &T, after: &T) -> Vec<String> {
    definition::changes(&definition::entries(before), &definition::entries(after))
}

/// The features without which these capacities cannot be set.
pub fn capacity_requirements(risk: &RiskBounds) -> Vec<Requirement> {
    if risk.has_raised_assets() {
        Requirement::corrections_0_4("capacity.assets_max above 256").into()
    } else {
        Vec::new()
    }
}

/// The records that set these capacities.
pub fn capacity_records(bounds: &Bounds, risk: &RiskBounds) -> [Vec<u8>; 2] {
    let bounds = SetBounds {
        open_orders_max: bounds.open_orders_max,
        instruments_max: bounds.instruments_max,
        sessions_max: bounds.sessions_max,
        firms_max: bounds.firms_max,
        price_levels_max: bounds.price_levels_max,
        _reserved: [0; 12],
    };
    let mut risk_parts = Vec::new();
    if risk.has_raised_assets() {
        risk_parts.push((PartTag::ASSETS_MAX, risk.assets_max.to_le_bytes().to_vec()));
    }
    let risk = SetRiskBounds {
        positions_max: risk.positions_max,
        trades_max: risk.trades_max,
        protections_max: risk.protections_max,
        _reserved: [0; 4],
    };
    [record(&bounds, &[], OPERATOR), record(&risk, &risk_parts, OPERATOR)]
}

/// The records as staged ones, followed by their commit, which is refused unless the venue has `revision`. Empty
/// without records.
pub fn staged<'a>(records: impl Iterator<Item = &'a [u8]>, revision: Sequence) -> Vec<Vec<u8>> {
    let stage = |(record, position)| definition::staged(record, position);
    let mut all: Vec<_> = records.zip(0..).map(stage).collect();
    let commit = CommitDefinition { revision: revision.0, records: all.len() as u32, _reserved: 0 };
    all.extend((!all.is_empty()).then(|| record(&commit, &[], OPERATOR)));
    all
}

#[cfg(test)]
mod tests;
