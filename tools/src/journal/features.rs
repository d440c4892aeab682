//! `lockstep feature history`: every change of a feature in a log.
//!
//! The log is replayed, because only the state machine knows which commands took effect.

mod row;

use super::folder::{self, ArchiveArguments};
use super::output::Failure;
use super::replay::{Extent, LogSink, replay};
use lockstep_control::admin::symbol_of;
use lockstep_core::{Asked, CONFIRMATION_TIME, Feature, Guard, StateMachine};
use lockstep_journal::BatchHeader;
use lockstep_record::command::{ActivateFeature, FinaliseFeature, RevertFeature};
use lockstep_record::event::{Control, Delivery, Event, EventSink, FeatureChange};
use lockstep_record::{InstrumentId, Kind, PartTag, Record, Sequence, Timestamp};
use row::{Change, Request, Row};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

/// Who gave a command, and with which guards.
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
    /// Of the present record. Empty if it is a client's, or if the time has caused what happens.
    origin: Origin,
    /// Of the last record that changed who must agree, or what waits.
    rules: Origin,
    /// The change that waited for a second operator after the last batch.
    asked: Option<Asked>,
    needs_two: bool,
    /// The values that are planned, by number of the feature.
    plans: BTreeMap<u32, (u64, Origin)>,
    symbols: BTreeMap<InstrumentId, String>,
    /// Rows before this one have their symbols.
    named: usize,
}

impl EventSink for History {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.sequence = sequence.0;
        self.origin = Origin::default();
        if record.header().source.session.0 != 0 {
            return;
        }
        self.origin = Origin::of(record);
        let kind = record.header().kind;
        if kind == Kind::CONFIRM_FEATURE
            && let Some(asked) = &self.asked
        {
            let first = Origin::of(&asked.record());
            let by = format!(", who confirmed what {} asked for", first.operator);
            self.origin.operator.push_str(&by);
            self.origin.guards = first.guards;
        }
        let about_rules = [
            Kind::CONFIRM_FEATURE,
            Kind::SET_FEATURE_OPERATORS,
            Kind::REVERT_FEATURE,
        ];
        if about_rules.contains(&kind) {
            self.rules = self.origin.clone();
        }
    }

    fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}

    fn control(&mut self, control: &Control) {
        let Control::FeatureChanged {
            feature,
            instrument,
            before,
            after,
            at,
            why,
            refusal,
        } = *control
        else {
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
                    // Nobody dropped it: it was due.
                    origin = Origin::default();
                }
            }
            // A command at once would have dropped the plan before. So this is the plan, and who opened the day did not choose it.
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
            // Others get it after the batch: their number may have belonged to another instrument.
            symbol: self
                .symbols
                .get(&instrument)
                .filter(|_| why == FeatureChange::Retired)
                .cloned(),
            before: Some(before),
            after,
            what: row::what(why),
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
        self.needs_two = machine.needs_confirmation();
        self.asked = machine.asked_change().copied();
        self.name_instruments(machine);
        for feature in &lockstep_core::REGISTRY {
            let state = machine.feature_state(feature);
            if let Some(active) = state.active {
                let what = match active.is_final {
                    true => "active for ever",
                    false => "active",
                };
                let value = machine.features().value(feature);
                let mut change = Change::before_the_log(feature, value, what, active.since);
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
        for own in machine.own_values() {
            let mut change = Change::before_the_log(own.feature, own.value, "active", own.since);
            change.instrument = own.instrument;
            change.symbol = self.symbols.get(&own.instrument).cloned();
            self.rows.push(Row::Change(change));
        }
        self.rows.sort_by_key(Row::sequence);
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.timestamp = header.timestamp;
        // What happens before the first record follows from the time, not from a command.
        self.origin = Origin::default();
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.name_instruments(machine);
        self.follow_requests(machine);
        Ok(())
    }
}

impl History {
    /// Remembers the symbols of instruments with a value of their own. When it ends, the instrument may be gone.
    fn name_instruments(&mut self, machine: &StateMachine) {
        for own in machine.own_values() {
            if let Some(symbol) = symbol_of(machine, own.instrument) {
                self.symbols.insert(own.instrument, symbol);
            }
        }
        for row in &mut self.rows[self.named..] {
            if let Row::Change(change) = row
                && change.symbol.is_none()
            {
                let known = || self.symbols.get(&change.instrument).cloned();
                change.symbol = symbol_of(machine, change.instrument).or_else(known);
            }
        }
        self.named = self.rows.len();
    }

    /// Notes who must agree to a change, and what waits for a second operator or does not wait any more.
    fn follow_requests(&mut self, machine: &StateMachine) {
        let (asked, needs_two) = (machine.asked_change(), machine.needs_confirmation());
        let known = self.asked.take();
        let is_same = |other: &Asked| asked.is_some_and(|asked| asked.since == other.since);
        let request = |what, feature, operator: &str| {
            Row::Request(Request {
                sequence: self.sequence,
                timestamp: self.timestamp,
                feature,
                what,
                operator: operator.to_owned(),
            })
        };
        let mut rows = Vec::new();
        if needs_two != self.needs_two {
            let what = match needs_two {
                true => "an activation needs two operators from now on",
                false => "one operator is enough from now on",
            };
            rows.push(request(what.to_owned(), None, &self.rules.operator));
        }
        if let Some(known) = known.filter(|known| !is_same(known)) {
            let (feature, wanted) = wanted(machine, &known.record());
            let is_over =
                self.timestamp.saturating_sub(known.since.timestamp.0) > CONFIRMATION_TIME;
            let is_confirmed = self.rules.operator.contains(", who confirmed what ");
            if is_over {
                let what = format!("nobody confirmed {wanted} in time");
                rows.push(request(what, feature, ""));
            } else if !is_confirmed {
                let what = format!("{wanted} does not wait for a confirmation any more");
                rows.push(request(what, feature, &self.rules.operator));
            }
        }
        if let Some(asked) = asked.filter(|asked| known.is_none_or(|k| k.since != asked.since)) {
            let (feature, wanted) = wanted(machine, &asked.record());
            let operator = Origin::of(&asked.record()).operator;
            let what = format!("{wanted} waits for another user");
            rows.push(request(what, feature, &operator));
        }
        self.rows.extend(rows);
        self.asked = asked.copied();
        self.needs_two = needs_two;
        self.rules = Origin::default();
    }
}

/// What a record that needs two operators asks for.
fn wanted(machine: &StateMachine, record: &Record<'_>) -> (Option<&'static Feature>, String) {
    if let Some(body) = record.body::<ActivateFeature>() {
        let feature = Feature::of_number(body.feature.to_native());
        let value = feature.map_or_else(String::new, |feature| {
            row::value(feature, body.value.to_native())
        });
        let instrument = InstrumentId(body.instrument.to_native());
        let scope = row::scope(instrument, symbol_of(machine, instrument).as_deref());
        let at = record.parts().find(PartTag::FEATURE_AT);
        let at = at.and_then(|part| part.u64()).map(Timestamp);
        let when = row::planned(at) + &row::guarded(&Origin::of(record).guards);
        (feature, format!("the change to {value}{scope}{when}"))
    } else if let Some(body) = record.body::<FinaliseFeature>() {
        let feature = Feature::of_number(body.feature.to_native());
        (feature, "that it becomes final".to_owned())
    } else if let Some(body) = record.body::<RevertFeature>() {
        let instrument = InstrumentId(body.instrument.to_native());
        let scope = row::scope(instrument, symbol_of(machine, instrument).as_deref());
        let feature = Feature::of_number(body.feature.to_native());
        (feature, format!("the revert{scope}"))
    } else {
        (None, "that one operator is enough".to_owned())
    }
}

/// Prints the changes, oldest first. If the beginning of the log is missing, says so after them.
pub fn run(
    directory: &Path,
    archive: &ArchiveArguments,
    is_json: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let opened = folder::open_whole(directory, None, archive)?;
    let extent = Extent::default();
    let (replayed, history) = replay(&opened, &extent, History::default())?;
    replayed.tell_torn_tail();
    for row in &history.rows {
        let line = match is_json {
            true => row.to_json().to_string(),
            false => row.to_text(),
        };
        writeln!(out, "{line}")?;
    }
    let result = replayed.whole_result(&opened, &extent);
    // Nobody knows this of a log that could not be read to its end.
    if history.rows.is_empty() && !is_json && result.is_ok() {
        writeln!(out, "no feature was ever changed")?;
    }
    out.flush()?;
    result.map_err(Failure::from)
}
