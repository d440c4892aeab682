//! Matching features: translates changes into records, and validates them in advance.

mod change;
mod explain;
mod orders;
mod rule_names;
mod state;
pub(crate) mod warnings;

pub use orders::orders_in;
pub(in crate::admin) use state::{FeatureSnapshot, all, operators};
pub use state::{features_in, operators_in, symbol_of};

use crate::admin::records::malformed;
use crate::admin::views;
use lockstep_admin_api::protocol::{
    Command, ConfirmFeature, FeatureChecked, FeatureEvent, FeatureGuard, FeatureTime, FeatureValue, FinaliseFeature,
    Problem, RevertFeature, SetFeatureOperators,
};
use lockstep_config::{DayConfig, definition};
use lockstep_core::{AT_DAY_OPEN, Feature, GUARDS_MAX, Guard, Guarded, Guards, MEMBERS_MAX, Member, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::command as body;
use lockstep_record::event::Refusal;
use lockstep_record::{InstrumentId, PartTag, Timestamp};
use lockstep_runtime::notation::{feature_value, parse_feature_value};
use warnings::Effects;

use explain::Explainer;

fn feature_of(name: &str) -> Result<&'static Feature, Problem> {
    let unknown = || {
        let what = format!("no feature or rule {name:?}; `lockstep feature list` shows those of this node");
        views::not_found(what)
    };
    Feature::of_name(name).ok_or_else(unknown)
}

fn parse_value(requested: &FeatureValue) -> Result<(&'static Feature, u64), Problem> {
    let feature = feature_of(&requested.name)?;
    let value = parse_feature_value(feature, &requested.value);
    let remedy = match feature.name {
        _ if !requested.value.contains('.') => "",
        "quantity_max" => {
            ". For a fraction, use `--order-quantity-max` of `lockstep admin define instrument` or `set-limits`"
        }
        "price_max" => ". For an instrument's own decimals, use `lockstep admin define instrument --price-max`",
        _ => "",
    };
    let value = value.map_err(|error| malformed(format!("{}: {error}{remedy}", feature.name)))?;
    Ok((feature, value))
}

/// The record that gives a feature its value. It also describes the feature.
pub(crate) fn activate(wanted: &FeatureValue, instrument: u32) -> Result<Vec<u8>, Problem> {
    let (feature, value) = parse_value(wanted)?;
    let parts = feature.activation_parts();
    let mut parts: Vec<_> = parts.map(|(tag, text)| (tag, text.to_vec())).into();
    parts.extend(wanted.at.map(at_part));
    if wanted.guards.len() > GUARDS_MAX || wanted.without.len() > MEMBERS_MAX {
        let what = format!("at most {GUARDS_MAX} guards and {MEMBERS_MAX} exempt nodes are allowed");
        return Err(malformed(what));
    }
    let guards = wanted.guards.iter();
    parts.extend(guards.map(|guard| (PartTag::FEATURE_GUARD, guard_of(guard).bytes().to_vec())));
    if wanted.no_guards {
        parts.push((PartTag::FEATURE_NO_GUARDS, vec![1]));
    }
    let without = wanted.without.iter();
    parts.extend(without.map(|node| (PartTag::FEATURE_EXEMPT_NODE, node.to_le_bytes().to_vec())));
    let body = feature.activation_for(InstrumentId(instrument), value);
    Ok(definition::record(&body, &parts, ""))
}

pub(super) fn revert(wanted: &RevertFeature, instrument: u32) -> Result<Vec<u8>, Problem> {
    if wanted.at.is_some() && !wanted.default {
        let what = "cannot schedule a revert of the latest change, because another change may follow it: schedule a \
                    value (`activate`) or the deactivation (`--default`)";
        return Err(malformed(what.to_owned()));
    }
    let body = body::RevertFeature { feature: feature_of(&wanted.name)?.number, instrument };
    let mut parts: Vec<_> = wanted.at.map(at_part).into_iter().collect();
    if wanted.planned {
        parts.push((PartTag::FEATURE_PLAN, vec![1]));
    } else if !wanted.default {
        parts.push((PartTag::FEATURE_LAST, vec![1]));
    }
    Ok(definition::record(&body, &parts, ""))
}

pub(super) fn finalise(wanted: &FinaliseFeature) -> Result<Vec<u8>, Problem> {
    let body = body::FinaliseFeature { feature: feature_of(&wanted.name)?.number, instrument: 0 };
    Ok(definition::record(&body, &[], ""))
}

pub(crate) fn confirm(wanted: &ConfirmFeature) -> Result<Vec<u8>, Problem> {
    let feature = wanted.name.as_deref().map(feature_of).transpose()?;
    let body = body::ConfirmFeature { feature: feature.map_or(0, |feature| feature.number), _reserved: [0; 4] };
    Ok(definition::record(&body, &[], ""))
}

pub(super) fn set_operators(set: SetFeatureOperators) -> Result<Vec<u8>, Problem> {
    if !(1..=2).contains(&set.operators) {
        return Err(malformed("the number of required operators must be 1 or 2".to_owned()));
    }
    let body = body::SetFeatureOperators { operators: set.operators, _reserved: [0; 7] };
    Ok(definition::record(&body, &[], ""))
}

fn at_part(at: FeatureTime) -> (PartTag, Vec<u8>) {
    (PartTag::FEATURE_AT, timestamp_of(at).0.to_le_bytes().to_vec())
}

fn timestamp_of(at: FeatureTime) -> Timestamp {
    match at {
        FeatureTime::DayOpen => AT_DAY_OPEN,
        // 0 would mean the next day. The state machine refuses 1, because it is in the past.
        FeatureTime::Time(at) => Timestamp(at.max(1)),
    }
}

fn time_of(at: Timestamp) -> FeatureTime {
    match at {
        AT_DAY_OPEN => FeatureTime::DayOpen,
        at => FeatureTime::Time(at.0),
    }
}

fn guard_of(guard: &FeatureGuard) -> Guard {
    let counts = match guard.counts {
        FeatureEvent::Rejects => Guarded::Rejects,
        FeatureEvent::CollarCancels => Guarded::CollarCancels,
        FeatureEvent::VolatilityAuctions => Guarded::VolatilityAuctions,
        FeatureEvent::TradesThrough => Guarded::TradesThrough,
    };
    let reason = guard.reason.unwrap_or(0);
    Guard {
        firms: guard.firms.unwrap_or(Guard::FIRMS_DEFAULT),
        lifetime: guard.lifetime_ns.unwrap_or(Guard::LIFETIME_DEFAULT),
        warn_only: guard.warn_only,
        ..Guard::new(counts, reason, guard.threshold, guard.window_ns)
    }
}

fn guard_view(guard: &Guard) -> FeatureGuard {
    FeatureGuard {
        counts: match guard.counts {
            Guarded::Rejects => FeatureEvent::Rejects,
            Guarded::CollarCancels => FeatureEvent::CollarCancels,
            Guarded::VolatilityAuctions => FeatureEvent::VolatilityAuctions,
            Guarded::TradesThrough => FeatureEvent::TradesThrough,
        },
        reason: (guard.reason != 0).then_some(guard.reason),
        threshold: guard.most,
        window_ns: guard.window,
        firms: Some(guard.firms),
        lifetime_ns: Some(guard.lifetime),
        warn_only: guard.warn_only,
    }
}

/// The result of validating an activation: the value before and after it, and why it would be
/// refused.
struct Validation {
    before: String,
    after: String,
    refusal: Option<Refusal>,
    /// The highest value in this scope.
    highest: u64,
    /// `None` if the value is refused.
    effects: Option<Effects>,
    guard_warnings: Vec<String>,
}

/// Validates an activation as the state machine would, without changing anything.
fn validate(machine: &StateMachine, wanted: &FeatureValue) -> Result<Validation, Problem> {
    let (feature, value) = parse_value(wanted)?;
    let named = |symbol: &String| -> Result<InstrumentId, Problem> {
        let instrument = views::instrument_named(machine, views::symbol(symbol)?);
        instrument.ok_or_else(|| views::not_found(format!("no instrument {symbol:?}")))
    };
    let instrument = wanted.symbol.as_ref().map(named).transpose()?;
    let (before, validation) = match instrument {
        None => (machine.features().value(feature), validate_for_venue(machine, feature, value, wanted)),
        Some(instrument) => {
            (machine.value_for(feature.number, instrument), machine.check_override(feature, instrument, value))
        }
    };
    let unknown = unknown_node(machine.members(), &wanted.without).map(|_| Refusal::FeatureNode);
    let mut guard_warnings = Vec::new();
    if validation.is_ok() {
        let guards = wanted.guards.iter().map(guard_of);
        guard_warnings.extend(guards.filter_map(|guard| warnings::of_guard(machine, feature, value, &guard)));
    }
    let blocker = blocking_node(machine.members(), feature, &wanted.without);
    let unsupported = blocker.map(|_| Refusal::FeatureMember);
    Ok(Validation {
        before: feature_value(feature, before),
        after: feature_value(feature, value),
        refusal: unknown.or(validation.err()).or(unsupported),
        highest: instrument.map_or(feature.highest, |instrument| machine.override_max(feature, instrument)),
        effects: validation.is_ok().then(|| Effects::new(machine, feature, value, instrument)),
        guard_warnings,
    })
}

fn validate_for_venue(
    machine: &StateMachine,
    feature: &Feature,
    value: u64,
    wanted: &FeatureValue,
) -> Result<(), Refusal> {
    let guards = wanted.guards.iter().map(|guard| guard_of(guard).bytes());
    let guards: Vec<_> = guards.collect();
    let guards = Guards::read(guards.iter().map(|guard| &guard[..]));
    let stated = guards.filter(|guards| wanted.no_guards || !guards.is_empty());
    machine.validate_activation(feature, value, stated, wanted.at.map(timestamp_of))?;
    guards.map(|_| ()).ok_or(Refusal::FeatureGuard)
}

impl Validation {
    /// Returns whether the warnings need no further [`Self::read_page`].
    fn is_complete(&self) -> bool {
        self.effects.as_ref().is_none_or(Effects::is_complete)
    }

    fn read_page(&mut self, machine: &StateMachine) {
        if let Some(effects) = &mut self.effects {
            effects.read_page(machine);
        }
    }

    fn view(self, explainer: &Explainer<'_>, wanted: &FeatureValue, current: &FeatureSnapshot) -> FeatureChecked {
        let command = Command::ActivateFeature(wanted.clone());
        let refusal = self.refusal.map(|why| match (why, Feature::of_name(&wanted.name)) {
            (Refusal::Value, Some(feature)) => explain::range(feature, self.highest, wanted.symbol.as_deref(), current),
            _ => explainer.refusal(why, &command, current),
        });
        let mut warnings = self.effects.map_or_else(Vec::new, Effects::warnings);
        warnings.extend(self.guard_warnings);
        FeatureChecked {
            name: current.name_in(&command).unwrap_or(&wanted.name).to_owned(),
            before: self.before,
            after: self.after,
            refusal,
            warnings,
            orders: None,
            not_checked: None,
        }
    }
}

/// Validates an activation in the engine. Returns the reply, and the refusal that it explains.
async fn check(
    queries: &EngineQueries,
    explainer: &Explainer<'_>,
    wanted: &FeatureValue,
) -> Result<(FeatureChecked, Option<Refusal>), Problem> {
    let requested = wanted.clone();
    let read = move |machine: &StateMachine, result: &mut Option<_>| {
        *result = Some((validate(machine, &requested), FeatureSnapshot::of(machine)));
    };
    let validation = queries.ask(None, read).await;
    let (validation, current) = validation.flatten().ok_or_else(views::timed_out)?;
    let mut validation = validation?;
    while !validation.is_complete() {
        let page = queries.ask(validation, |machine, validation| validation.read_page(machine));
        validation = page.await.ok_or_else(views::timed_out)?;
    }
    let refusal = validation.refusal;
    Ok((validation.view(explainer, wanted, &current), refusal))
}

/// The feature of an activation, in a state that a tool has replayed from the log. Replaces a rule's name by it.
pub fn feature_in(machine: &StateMachine, wanted: &mut FeatureValue) -> Result<&'static Feature, Problem> {
    rule_names::resolve_activation(machine, wanted)?;
    feature_of(&wanted.name)
}

/// Validates an activation against a state that a tool has replayed from the log.
pub fn check_in(machine: &StateMachine, wanted: &FeatureValue) -> Result<FeatureChecked, Problem> {
    let wanted = &mut wanted.clone();
    rule_names::resolve_activation(machine, wanted)?;
    let explainer = Explainer { day: &DayConfig::default(), by: &[] };
    let mut validation = validate(machine, wanted)?;
    while !validation.is_complete() {
        validation.read_page(machine);
    }
    let mut checked = validation.view(&explainer, wanted, &FeatureSnapshot::of(machine));
    if wanted.symbol.is_none() && feature_of(&wanted.name)?.concerns_live_orders() {
        checked.add_orders(orders_in(machine, &wanted.name)?);
    }
    Ok(checked)
}

/// The first node that blocks an activation because it lacks the feature. Exemptions from earlier
/// activations do not apply.
fn blocking_node<'a>(members: &'a [Member], feature: &Feature, without: &[u64]) -> Option<&'a Member> {
    let blocks = |member: &&Member| !member.has(feature) && !without.contains(&member.report.node);
    members.iter().find(blocks)
}

/// The first exempted node that is not in the cluster.
fn unknown_node(members: &[Member], without: &[u64]) -> Option<u64> {
    let is_member = |node: &u64| members.iter().any(|member| member.report.node == *node);
    without.iter().copied().find(|node| !is_member(node))
}
