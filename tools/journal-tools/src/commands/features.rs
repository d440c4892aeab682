//! `lockstep feature history`: every change of a feature in a log.
//!
//! The log is replayed, because only the state machine determines which commands took effect.

mod row;

use crate::print::output::Failure;
use crate::print::words::Names;
use crate::read::journal_dir::{self, ArchiveArguments};
use crate::replay::extent::Extent;
use crate::replay::{LogSink, replay};
use lockstep_control::admin::symbol_of;
use lockstep_core::{CONFIRMATION_TIME, Feature, Guard, StateMachine, UnconfirmedChange};
use lockstep_journal::BatchHeader;
use lockstep_record::command::{ActivateFeature, FinaliseFeature, RevertFeature, SetRuleFields};
use lockstep_record::event::{Control, Delivery, Event, EventSink, FeatureChange};
use lockstep_record::{InstrumentId, Kind, PartTag, Record, Sequence, Timestamp};
use row::{Change, Request, Row};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

/// The operator who issued a command, and its guards.
#[derive(Clone, Default)]
struct Origin {
    operator: String,
    guards: Vec<Guard>,
}

impl Origin {
    fn of(record: &Record<'_>) -> Self {
        let operator = record.parts().find(PartTag::OPERATOR);
        let operator = operator.map_or(&[][..], |part| part.value);
        let guards = record.parts();
        let guards = guards.filter(|part| part.tag == PartTag::FEATURE_GUARD);
        Self {
            operator: String::from_utf8_lossy(operator).into_owned(),
            guards: guards.filter_map(|part| Guard::read(part.value)).collect(),
        }
    }
}

#[derive(Default)]
struct History {
    rows: Vec<Row>,
    timestamp: u64,
    sequence: u64,
    /// Origin of the current record. Empty for client records and timer events.
    origin: Origin,
    /// Origin of the last record that changed the two-operator rule or the pending change.
    policy: Origin,
    /// The change that was awaiting confirmation after the last batch.
    pending: Option<UnconfirmedChange>,
    requires_two: bool,
    /// Planned values, by feature number.
    plans: BTreeMap<u32, (u64, Origin)>,
    symbols: BTreeMap<InstrumentId, String>,
    names: Names,
    /// The row for the fields of a rule that the current record sets, unless it is refused.
    assignment: Option<Request>,
    /// Rows before this index have their symbols resolved.
    named: usize,
}

impl EventSink for History {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.sequence = sequence.0;
        self.origin = Origin::default();
        self.assignment = None;
        if record.header().source.session.0 != 0 {
            return;
        }
        self.origin = Origin::of(record);
        let kind = record.header().kind;
        if kind == Kind::CONFIRM_FEATURE
            && let Some(pending) = &self.pending
        {
            let first = Origin::of(&pending.record());
            let by = format!(", confirming the request of {}", first.operator);
            self.origin.operator.push_str(&by);
            self.origin.guards = first.guards;
        }
        let about_features = [Kind::CONFIRM_FEATURE, Kind::SET_FEATURE_OPERATORS, Kind::REVERT_FEATURE];
        if about_features.contains(&kind) {
            self.policy = self.origin.clone();
        }
        self.assignment = match &self.pending {
            Some(pending) if kind == Kind::CONFIRM_FEATURE => self.assignment_in(&pending.record()),
            _ if self.requires_two => None,
            _ => self.assignment_in(record),
        };
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.names.defined(record);
    }

    fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}

    fn control(&mut self, control: &Control) {
        if let Control::OperatorResult { refusal: None, .. } = control {
            self.rows.extend(self.assignment.take().map(Row::Request));
        }
        let Control::FeatureChanged { feature, instrument, before, after, at, why, refusal } = *control else {
            return;
        };
        let Some(feature) = Feature::of_number(feature) else {
            return;
        };
        let mut origin = self.origin.clone();
        let mut dropped = None;
        let may_be_plan = instrument == InstrumentId(0) && before != after;
        match why {
            FeatureChange::Planned => {
                self.plans.insert(feature.number, (after, origin.clone()));
            }
            FeatureChange::Dropped => {
                dropped = self.plans.remove(&feature.number);
                if refusal.is_some() {
                    // No operator dropped it: it was rejected when it became due.
                    origin = Origin::default();
                }
            }
            // An immediate command would already have dropped the plan. This is therefore the
            // planned change, and its origin is not the operator who opened the day.
            FeatureChange::Activated | FeatureChange::Reverted if may_be_plan => {
                if let Some((_, planned)) = self.plans.remove(&feature.number) {
                    origin = planned;
                }
            }
            FeatureChange::Guarded | FeatureChange::Warned | FeatureChange::Retired => {
                origin = Origin::default();
            }
            _ => {}
        }
        self.rows.push(Row::Change(Change {
            sequence: self.sequence,
            timestamp: self.timestamp,
            feature,
            instrument,
            // Other changes are resolved after the batch, because the id may have been reused.
            symbol: self.symbols.get(&instrument).filter(|_| why == FeatureChange::Retired).cloned(),
            rule_name: None,
            before: Some(before),
            after,
            event: row::event(why),
            planned_for: (why == FeatureChange::Planned).then_some(at),
            dropped: dropped.map(|(value, origin)| (value, origin.operator)),
            refusal,
            operator: origin.operator,
            guards: origin.guards,
        }));
    }
}

impl LogSink for History {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.requires_two = machine.needs_confirmation();
        self.pending = machine.pending_change().copied();
        self.names.begin(machine);
        self.name_instruments(machine);
        for feature in &lockstep_core::REGISTRY {
            let state = machine.feature_state(feature);
            if let Some(active) = state.active {
                let event = if active.is_final { "active and final" } else { "active" };
                let value = machine.features().value(feature);
                let mut change = Change::before_the_log(feature, value, event, active.since);
                change.guards = active.guards.iter().copied().collect();
                self.rows.push(Row::Change(change));
            }
            if let Some(planned) = state.planned {
                let value = planned.value.unwrap_or(feature.default);
                let guards: Vec<Guard> = planned.guards.iter().copied().collect();
                let mut change = Change::before_the_log(feature, value, "planned", planned.since);
                change.planned_for = Some(planned.at);
                change.guards.clone_from(&guards);
                self.rows.push(Row::Change(change));
                let operator = format!("the operator of record {}", planned.since.sequence);
                let origin = Origin { operator, guards };
                self.plans.insert(feature.number, (value, origin));
            }
        }
        for own in machine.overrides() {
            let mut change = Change::before_the_log(own.feature, own.value, "active", own.since);
            change.instrument = own.instrument;
            change.symbol = self.symbols.get(&own.instrument).cloned();
            self.rows.push(Row::Change(change));
        }
        self.rows.sort_by_key(Row::sequence);
        self.name_rules(machine);
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.timestamp = header.timestamp;
        // Events before the first record are caused by timers, not by a command.
        self.origin = Origin::default();
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.name_rules(machine);
        self.name_instruments(machine);
        self.track_requests(machine);
        Ok(())
    }
}

impl History {
    fn assignment_in(&self, record: &Record<'_>) -> Option<Request> {
        Some(Request {
            sequence: self.sequence,
            timestamp: self.timestamp,
            feature: Feature::of_number(record.body::<SetRuleFields>()?.feature.to_native()),
            event: self.names.command(record, None, &[]),
            operator: self.origin.operator.clone(),
        })
    }

    /// Gives the new changes of order rules their names. Such a rule is still stored at the end of its batch.
    fn name_rules(&mut self, machine: &StateMachine) {
        for row in &mut self.rows[self.named..] {
            if let Row::Change(change) = row
                && change.feature.rule_slot().is_some()
            {
                let numbers = [Some(change.after), change.before, change.dropped.as_ref().map(|(value, _)| *value)];
                let stored = |number| machine.rules().iter().find(|stored| u64::from(stored.number) == number);
                let name = numbers.into_iter().flatten().find_map(|number| stored(number)?.rule.name());
                change.rule_name = name.map(str::to_owned);
            }
        }
    }

    /// Caches the symbols of instruments with an override, because the instrument may be retired by
    /// the time the override ends.
    fn name_instruments(&mut self, machine: &StateMachine) {
        for own in machine.overrides() {
            if let Some(symbol) = symbol_of(machine, own.instrument) {
                self.symbols.insert(own.instrument, symbol);
            }
        }
        for row in &mut self.rows[self.named..] {
            if let Row::Change(change) = row
                && change.symbol.is_none()
            {
                let previous = || self.symbols.get(&change.instrument).cloned();
                change.symbol = symbol_of(machine, change.instrument).or_else(previous);
            }
        }
        self.named = self.rows.len();
    }

    /// Adds rows for changes of the two-operator rule and of the pending change.
    fn track_requests(&mut self, machine: &StateMachine) {
        let pending = machine.pending_change();
        let requires_two = machine.needs_confirmation();
        let previous = self.pending.take();
        let is_same = |other: &UnconfirmedChange| pending.is_some_and(|pending| pending.since == other.since);
        let request = |event, feature, operator: &str| {
            Row::Request(Request {
                sequence: self.sequence,
                timestamp: self.timestamp,
                feature,
                event,
                operator: operator.to_owned(),
            })
        };
        let mut rows = Vec::new();
        if requires_two != self.requires_two {
            let event = if requires_two {
                "activation now requires two operators"
            } else {
                "activation now requires one operator"
            };
            rows.push(request(event.to_owned(), None, &self.policy.operator));
        }
        if let Some(previous) = previous.filter(|previous| !is_same(previous)) {
            let (feature, wanted) = wanted(machine, &previous.record(), &self.names);
            let has_expired = self.timestamp.saturating_sub(previous.since.timestamp.0) > CONFIRMATION_TIME;
            let is_confirmed = self.policy.operator.contains(", confirming the request of ");
            if has_expired {
                let event = format!("{wanted} expired without confirmation");
                rows.push(request(event, feature, ""));
            } else if !is_confirmed {
                let event = format!("{wanted} is no longer pending");
                rows.push(request(event, feature, &self.policy.operator));
            }
        }
        if let Some(pending) = pending.filter(|pending| previous.is_none_or(|k| k.since != pending.since)) {
            let (feature, wanted) = wanted(machine, &pending.record(), &self.names);
            let operator = Origin::of(&pending.record()).operator;
            let event = format!("{wanted} is awaiting confirmation");
            rows.push(request(event, feature, &operator));
        }
        self.rows.extend(rows);
        self.pending = pending.copied();
        self.requires_two = requires_two;
        self.policy = Origin::default();
    }
}

/// Describes the request in a record that requires two operators.
fn wanted(machine: &StateMachine, record: &Record<'_>, names: &Names) -> (Option<&'static Feature>, String) {
    if let Some(body) = record.body::<ActivateFeature>() {
        let feature = Feature::of_number(body.feature.to_native());
        let value = feature.map_or_else(String::new, |feature| row::value(feature, body.value.to_native()));
        let instrument = InstrumentId(body.instrument.to_native());
        let scope = row::scope(instrument, symbol_of(machine, instrument).as_deref());
        let at = record.parts().find(PartTag::FEATURE_AT);
        let at = at.and_then(|part| part.u64()).map(Timestamp);
        let when = row::planned(at) + &row::guarded(&Origin::of(record).guards);
        (feature, format!("the change to {value}{scope}{when}"))
    } else if let Some(body) = record.body::<FinaliseFeature>() {
        let feature = Feature::of_number(body.feature.to_native());
        (feature, "the finalisation".to_owned())
    } else if let Some(body) = record.body::<RevertFeature>() {
        let instrument = InstrumentId(body.instrument.to_native());
        let scope = row::scope(instrument, symbol_of(machine, instrument).as_deref());
        let feature = Feature::of_number(body.feature.to_native());
        (feature, format!("the revert{scope}"))
    } else if let Some(body) = record.body::<SetRuleFields>() {
        (Feature::of_number(body.feature.to_native()), format!("`{}`", names.command(record, None, &[])))
    } else {
        (None, "the change to one operator".to_owned())
    }
}

/// Prints the changes, oldest first. If the start of the log is missing, returns an error
/// afterwards.
pub fn run(directory: &Path, archive: &ArchiveArguments, is_json: bool, out: &mut impl Write) -> Result<(), Failure> {
    let opened = journal_dir::open_with_archive(directory, None, archive)?;
    let extent = Extent::default();
    let (replayed, history) = replay(&opened, &extent, History::default())?;
    replayed.warn_of_torn_tail();
    replayed.warn_of_back_out();
    for row in &history.rows {
        let line = if is_json { row.to_json().to_string() } else { row.to_text() };
        writeln!(out, "{line}")?;
    }
    let result = replayed.full_log_result(&opened, &extent);
    // This claim is valid only if the whole log was read.
    if history.rows.is_empty() && !is_json && result.is_ok() && replayed.omitted.is_none() {
        writeln!(out, "no feature was ever changed")?;
    }
    out.flush()?;
    result.map_err(Failure::from)
}
