//! A point-in-time copy of the feature state, and its admin views.

use super::{feature_of, guard_view, time_of};
use crate::admin::views::{self, PendingTransfers};
use lockstep_admin_api::protocol::{
    Applied, Command, FeatureGuard, FeatureOperators, FeatureValue, FeatureView, IdOrName, OverrideView, PendingAction,
    PendingChange, PlannedView, Problem, RuleValue, SetRuleFields, SinceView,
};
use lockstep_core::{
    Active, CONFIRMATION_TIME, Feature, FeatureState, Features, Guard, Member, PreviousValue, REGISTRY, RULE_SLOTS,
    StateMachine,
};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::command as body;
use lockstep_record::event::Refusal;
use lockstep_record::{InstrumentId, PartTag, Record, Timestamp};
use lockstep_rule::Scope;
use lockstep_runtime::notation::feature_value;

/// A per-instrument override of a feature's value.
struct Override {
    feature: u32,
    symbol: String,
    value: u64,
    earlier: PreviousValue,
    /// Why the instrument could not trade without it.
    needed: Option<Refusal>,
}

/// What the explanation of a swap needs to know about a stored rule.
pub(super) struct RuleSummary {
    number: u32,
    name: Option<String>,
    pub size: usize,
    pub upgrades: Option<u32>,
    pub has_state: bool,
    pub has_firm_state: bool,
}

/// A copy of all feature state.
pub(in crate::admin) struct FeatureSnapshot {
    pub features: Features,
    /// On the heap: inline, the copies in nested futures overflow the stack of a debug build.
    states: Vec<FeatureState>,
    own: Vec<Override>,
    rules: Vec<RuleSummary>,
    /// By slot.
    pub has_full_rule_backlog: [bool; RULE_SLOTS],
    /// Each slot's part of the rules' budget.
    pub reserved_operations: [usize; RULE_SLOTS],
    pub members: Vec<Member>,
    pub needs_confirmation: bool,
    pub pending: Option<PendingChange>,
}

impl FeatureSnapshot {
    pub fn of(machine: &StateMachine) -> Self {
        let own = machine.overrides().iter();
        let own = own.map(|own| Override {
            feature: own.feature.number,
            symbol: symbol_of(machine, own.instrument).unwrap_or_default(),
            value: own.value,
            earlier: own.earlier,
            needed: machine.check_without_override(own).err(),
        });
        let rules = machine.rules().iter().map(|stored| RuleSummary {
            number: stored.number,
            name: stored.rule.name().map(str::to_owned),
            size: stored.rule.size(),
            upgrades: stored.rule.upgrades(),
            has_firm_state: !stored.rule.schemas().0[Scope::Firm as usize].is_empty(),
            has_state: stored.rule.schemas().0.iter().any(|schema| !schema.is_empty()),
        });
        Self {
            features: machine.features(),
            states: Vec::from_iter(REGISTRY.iter().map(|feature| {
                let mut state = machine.feature_state(feature);
                if let Some(active) = &mut state.active {
                    active.guards = active.guards.in_force(machine.last_timestamp());
                }
                state
            })),
            own: own.collect(),
            rules: rules.collect(),
            has_full_rule_backlog: std::array::from_fn(|slot| machine.has_full_rule_backlog(slot)),
            reserved_operations: std::array::from_fn(|slot| machine.reserved_operations(slot)),
            members: machine.members().to_vec(),
            needs_confirmation: machine.needs_confirmation(),
            pending: pending_view(machine),
        }
    }

    /// Queries the engine.
    pub async fn now(queries: &EngineQueries) -> Result<Self, Problem> {
        let read = |machine: &StateMachine, result: &mut Option<Self>| {
            *result = Some(Self::of(machine));
        };
        let result = queries.ask(None, read).await;
        result.flatten().ok_or_else(views::timed_out)
    }

    pub fn state(&self, feature: &Feature) -> &FeatureState {
        // The registry is ordered by number, starting at 1.
        &self.states[feature.number as usize - 1]
    }

    pub(super) fn rule(&self, number: u32) -> Option<&RuleSummary> {
        self.rules.iter().find(|rule| rule.number == number)
    }

    /// The name of the order rule that a feature has in force, or else has scheduled.
    pub(super) fn rule_name(&self, feature: &Feature) -> Option<&str> {
        let in_force = Some(self.features.order_rules[feature.rule_slot()?]).filter(|number| *number != 0);
        let planned = || Some(self.state(feature).planned?.value? as u32);
        self.rule(in_force.or_else(planned)?)?.name.as_deref()
    }

    /// What the operator calls the feature of a command: the name of the rule that it concerns, or else its own.
    pub(super) fn name_in(&self, command: &Command) -> Option<&str> {
        let (feature, _) = target(command)?;
        let rule_name = match command {
            Command::ActivateFeature(wanted) if feature.rule_slot().is_some() => {
                wanted.value.parse().ok().and_then(|number| self.rule(number)?.name.as_deref())
            }
            Command::ConfirmFeature(_) => self.pending.as_ref().and_then(|pending| pending.rule_name.as_deref()),
            _ => self.rule_name(feature),
        };
        Some(rule_name.unwrap_or(feature.name))
    }

    pub fn is_final(&self, feature: &Feature) -> bool {
        let active = self.state(feature).active;
        active.is_some_and(|active| active.is_final)
    }

    /// The pending change, if one of these records requested it.
    pub fn pending_of(&self, applied: &[Applied]) -> Option<&PendingChange> {
        let pending = self.pending.as_ref()?;
        let mut records = applied.iter();
        let is_of = records.any(|record| record.sequence == pending.record);
        is_of.then_some(pending)
    }

    fn own(&self, feature: &Feature, symbol: &str) -> Option<&Override> {
        let mut own = self.own.iter();
        own.find(|own| own.feature == feature.number && own.symbol == symbol)
    }

    /// Why an instrument could not trade after a revert that removes its override. `ends`: the
    /// revert undoes all changes.
    pub fn needs_override(&self, feature: &Feature, symbol: &str, ends: bool) -> Option<Refusal> {
        let own = self.own(feature, symbol)?;
        own.needed.filter(|_| ends || own.earlier == PreviousValue::Inactive)
    }

    /// The value of a feature for an instrument, or for the venue.
    pub fn value(&self, feature: &Feature, symbol: Option<&str>) -> String {
        let own = symbol.and_then(|symbol| self.own(feature, symbol));
        let value = own.map_or_else(|| self.features.value(feature), |own| own.value);
        feature_value(feature, value)
    }

    /// The instruments that override the venue's value.
    pub fn overrides(&self, feature: &Feature) -> Vec<OverrideView> {
        let own = self.own.iter();
        let own = own.filter(|own| own.feature == feature.number);
        own.map(|own| OverrideView {
            symbol: own.symbol.clone(),
            value: feature_value(feature, own.value),
            previous: match own.earlier {
                PreviousValue::Inactive => Some(self.value(feature, None)),
                PreviousValue::Value(value) => Some(feature_value(feature, value)),
                PreviousValue::Restored => None,
            },
        })
        .collect()
    }

    /// All features of this binary, by number.
    pub(super) fn views(&self) -> Vec<FeatureView> {
        let all = REGISTRY.iter().zip(&self.states);
        let all = all.map(|(feature, state)| {
            let of_this = |pending: &&PendingChange| {
                let change = pending.feature.as_ref();
                change.is_some_and(|change| change.name == feature.name)
            };
            FeatureView {
                rule_name: self.rule_name(feature).map(str::to_owned),
                instruments: self.overrides(feature),
                pending: self.pending.as_ref().filter(of_this).cloned(),
                ..view(feature, self.features.value(feature), state)
            }
        });
        all.collect()
    }

    fn operators(self, transfers: &PendingTransfers) -> FeatureOperators {
        FeatureOperators {
            operators: if self.needs_confirmation { 2 } else { 1 },
            pending: self.pending,
            transfers: transfers.views(),
            more_transfers: transfers.unlisted(),
        }
    }
}

pub(in crate::admin) async fn all(queries: &EngineQueries) -> Result<Vec<FeatureView>, Problem> {
    Ok(FeatureSnapshot::now(queries).await?.views())
}

/// All features, in a state that a tool has replayed from the log.
pub fn features_in(machine: &StateMachine) -> Vec<FeatureView> {
    FeatureSnapshot::of(machine).views()
}

pub(in crate::admin) async fn operators(queries: &EngineQueries) -> Result<FeatureOperators, Problem> {
    let transfers = queries.ask(PendingTransfers::new(), |machine, transfers| transfers.read(machine)).await;
    let transfers = transfers.ok_or_else(views::timed_out)?;
    Ok(FeatureSnapshot::now(queries).await?.operators(&transfers))
}

/// The required number of operators and what awaits confirmation, in a state that a tool has replayed from the log.
pub fn operators_in(machine: &StateMachine) -> FeatureOperators {
    let mut transfers = PendingTransfers::new();
    transfers.read(machine);
    FeatureSnapshot::of(machine).operators(&transfers)
}

pub fn symbol_of(machine: &StateMachine, instrument: InstrumentId) -> Option<String> {
    Some(views::text(&machine.symbol(instrument)?))
}

/// The change that awaits a second operator. `None` if this binary does not support its feature.
pub(super) fn pending_view(machine: &StateMachine) -> Option<PendingChange> {
    let pending = machine.pending_change()?;
    let record = pending.record();
    let rule_fields = record.body::<body::SetRuleFields>().map(|body| fields_view(machine, &record, body));
    let (action, feature) = if let Some(body) = record.body::<body::ActivateFeature>() {
        (PendingAction::Activate, Some(wanted(machine, &record, body)?))
    } else if let Some(body) = record.body::<body::FinaliseFeature>() {
        let feature = Feature::of_number(body.feature.to_native())?;
        let value = FeatureValue {
            name: feature.name.to_owned(),
            value: feature_value(feature, machine.features().value(feature)),
            ..FeatureValue::default()
        };
        (PendingAction::Finalise, Some(value))
    } else if let Some(body) = record.body::<body::RevertFeature>() {
        let feature = Feature::of_number(body.feature.to_native())?;
        let instrument = InstrumentId(body.instrument.to_native());
        let value = machine.value_after_revert(&record, body);
        let value = value.unwrap_or_else(|| machine.value_for(feature.number, instrument));
        let at = record.parts().find(PartTag::FEATURE_AT);
        let value = FeatureValue {
            name: feature.name.to_owned(),
            value: feature_value(feature, value),
            symbol: symbol_of(machine, instrument),
            at: at.and_then(|part| part.u64()).map(|at| time_of(Timestamp(at))),
            ..FeatureValue::default()
        };
        (PendingAction::Revert, Some(value))
    } else if let Some(body) = record.body::<body::SetRuleFields>() {
        let name = Feature::of_number(body.feature.to_native())?.name.to_owned();
        let value = FeatureValue { name, value: body.rule.to_string(), ..FeatureValue::default() };
        (PendingAction::SetRuleFields, Some(value))
    } else {
        (PendingAction::OneOperator, None)
    };
    let operator = record.parts().find(PartTag::OPERATOR);
    let by = String::from_utf8_lossy(operator.map_or(&[], |part| part.value));
    Some(PendingChange {
        action,
        rule_name: feature.as_ref().and_then(|change| pending_rule_name(machine, action, change)),
        rule_fields,
        feature,
        by: by.into_owned(),
        record: pending.since.sequence.0,
        until: pending.since.timestamp.0 + CONFIRMATION_TIME,
    })
}

/// The name of the rule that a pending change reverts, or else of the one whose number it has.
fn pending_rule_name(machine: &StateMachine, action: PendingAction, change: &FeatureValue) -> Option<String> {
    let slot = Feature::of_name(&change.name)?.rule_slot()?;
    let stored = match action {
        PendingAction::Revert => machine.rule_in_force(slot),
        _ => machine.rules().iter().find(|stored| change.value.parse() == Ok(stored.number)),
    };
    stored?.rule.name().map(str::to_owned)
}

/// Decodes an activation record into the operator's notation.
fn wanted(machine: &StateMachine, record: &Record<'_>, body: &body::ArchivedActivateFeature) -> Option<FeatureValue> {
    let feature = Feature::of_number(body.feature.to_native())?;
    let parts = |tag| record.parts().filter(move |part| part.tag == tag);
    let at = parts(PartTag::FEATURE_AT).find_map(|part| part.u64());
    let guards = parts(PartTag::FEATURE_GUARD).filter_map(|part| Guard::read(part.value));
    let instrument = InstrumentId(body.instrument.to_native());
    Some(FeatureValue {
        name: feature.name.to_owned(),
        value: feature_value(feature, body.value.to_native()),
        symbol: symbol_of(machine, instrument),
        at: at.map(|at| time_of(Timestamp(at))),
        guards: guards.map(|guard| guard_view(&guard)).collect(),
        no_guards: parts(PartTag::FEATURE_NO_GUARDS).next().is_some(),
        without: parts(PartTag::FEATURE_EXEMPT_NODE).filter_map(|part| part.u64()).collect(),
        discard_state: false,
    })
}

/// The value that reverting the last change would restore. `None` if that change cannot be
/// reverted, or already was.
pub(super) fn earlier_value(feature: &Feature, active: &Active) -> Option<u64> {
    active.earlier.value(feature).filter(|_| !active.is_final)
}

fn view(feature: &Feature, value: u64, state: &FeatureState) -> FeatureView {
    let text = |value| feature_value(feature, value);
    let active = state.active.as_ref();
    let guards = active.into_iter().flat_map(|active| active.guards.iter());
    let guards: Vec<FeatureGuard> = guards.map(guard_view).collect();
    FeatureView {
        number: feature.number,
        name: feature.name.to_owned(),
        rule_name: None,
        description: feature.text.to_owned(),
        value_type: views::lower(feature.value_type),
        value: text(value),
        default: text(feature.default),
        min: text(feature.lowest),
        max: text(feature.highest),
        release: feature.release.to_owned(),
        previous: active.and_then(|active| earlier_value(feature, active)).map(text),
        since: active
            .map(|active| SinceView { sequence: active.since.sequence.0, timestamp: active.since.timestamp.0 }),
        is_final: active.is_some_and(|active| active.is_final),
        instruments: Vec::new(),
        guards,
        guards_since: active.and_then(|active| Some(active.guards.iter().next()?.since.0)),
        planned: state.planned.map(|planned| PlannedView {
            value: text(planned.value.unwrap_or(feature.default)),
            at: time_of(planned.at),
            guards: planned.guards.iter().map(guard_view).collect(),
        }),
        pending: None,
    }
}

/// Decodes a record that sets a rule's fields into its command.
fn fields_view(machine: &StateMachine, record: &Record<'_>, body: &body::ArchivedSetRuleFields) -> SetRuleFields {
    let part = |tag| String::from_utf8_lossy(record.parts().find(tag).map_or(&[][..], |part| part.value));
    let text = part(PartTag::RULE_FIELDS);
    let values = text.split(' ').filter_map(|assignment| assignment.split_once('='));
    SetRuleFields {
        name: part(PartTag::RULE_NAME).into_owned(),
        rule: body.rule.to_native(),
        firm: machine.firm_of(body.firm.to_native()).map(|firm| IdOrName::Name(views::text(&firm.code))),
        symbol: symbol_of(machine, InstrumentId(body.instrument.to_native())),
        values: values.map(|(name, value)| RuleValue { name: name.to_owned(), value: value.to_owned() }).collect(),
    }
}

/// The feature and instrument that a command targets. `None` if it names no known feature.
pub(super) fn target(command: &Command) -> Option<(&'static Feature, Option<&str>)> {
    let (name, symbol) = match command {
        Command::ActivateFeature(wanted) => (&wanted.name, &wanted.symbol),
        Command::RevertFeature(wanted) => (&wanted.name, &wanted.symbol),
        Command::FinaliseFeature(wanted) => (&wanted.name, &None),
        Command::ConfirmFeature(wanted) => (wanted.name.as_ref()?, &None),
        _ => return None,
    };
    Some((feature_of(name).ok()?, symbol.as_deref()))
}
