//! Keeps a command from discarding a rule's state without the operator's consent.
//!
//! The leader checks once the feature `named_rules` is active. Until then the client does, because a client of release
//! 0.4.0 cannot state its consent. So the check uses only what every release shows.

use super::rule_schemas;
use lockstep_admin_api::protocol::{Command, FeatureView, Problem, ProblemCode, RuleView};
use lockstep_core::Feature;
use lockstep_rule::Rule;

/// Fails if `command` would discard state, unless it has `discard_state`. It must name a feature, and not a rule.
pub fn check_state_is_kept(command: &Command, features: &[FeatureView], rules: &[RuleView]) -> Result<(), Problem> {
    let slot = |name: &str| {
        let feature = features.iter().find(|it| it.name == name && !it.is_final);
        feature.filter(|_| Feature::of_name(name).and_then(Feature::rule_slot).is_some())
    };
    let swap = match command {
        Command::ActivateFeature(wanted) if !wanted.discard_state && wanted.symbol.is_none() => {
            slot(&wanted.name).map(|feature| (feature, Some(wanted.value.as_str())))
        }
        Command::RevertFeature(wanted) if !wanted.discard_state && !wanted.planned && wanted.symbol.is_none() => {
            slot(&wanted.name).map(|it| (it, if wanted.default { Some("0") } else { it.previous.as_deref() }))
        }
        _ => None,
    };
    let Some((feature, Some(to))) = swap else { return Ok(()) };
    let lost = lost_fields(feature, to, rules);
    let Some(first) = lost.first() else {
        let is_activation = matches!(command, Command::ActivateFeature(_));
        return if is_activation { check_planned_rule(feature, to, rules) } else { Ok(()) };
    };
    let from = &feature.value;
    let remedy = match command {
        Command::ActivateFeature(_) => {
            format!(
                "Deploy a rule that has those fields, or that converts them with `upgrades {from}` and `migrate FIELD = \
                 old.{first}` (docs/how-to/rules.md), or pass --discard-state"
            )
        }
        _ => "To go ahead, repeat the command with --discard-state".to_owned(),
    };
    let what = format!(
        "this would discard state of rule {from} for good, and lift whatever that state restricts: {}. {remedy}; the \
         rule in force is unchanged",
        lost.join(", ")
    );
    Err(Problem::new(ProblemCode::Refused, what))
}

/// A scheduled rule can take effect between this check and the record. The activation would then replace that rule,
/// which has taken over the state.
fn check_planned_rule(feature: &FeatureView, to: &str, rules: &[RuleView]) -> Result<(), Problem> {
    let Some(planned) = &feature.planned else { return Ok(()) };
    let has_state = !lost_fields(feature, "0", rules).is_empty();
    let after_plan =
        FeatureView { value: planned.value.clone(), previous: Some(feature.value.clone()), ..feature.clone() };
    if !has_state || lost_fields(&after_plan, to, rules).is_empty() {
        return Ok(());
    }
    let name = feature.rule_name.as_ref().unwrap_or(&feature.name);
    let what = format!(
        "rule {} is scheduled, and if it takes effect first, rule {to} will begin without the state. First run `lockstep \
         feature revert {name} --planned`; the rule in force is unchanged",
        planned.value
    );
    Err(Problem::new(ProblemCode::Refused, what))
}

/// The fields whose values are lost if the feature of a rule gets the value `to`. Empty if the state machine refuses
/// that value anyway.
pub fn lost_fields(feature: &FeatureView, to: &str, rules: &[RuleView]) -> Vec<String> {
    let number = |text: &str| {
        let slot = Feature::of_rule_slot(0);
        lockstep_runtime::notation::parse_feature_value(slot, text).ok()
    };
    let find = |text| rules.iter().find(|rule| Some(rule.number.into()) == number(text));
    let Some(old) = find(&feature.value) else { return Vec::new() };
    let all = || old.fields.iter().chain(&old.firm_fields).map(|field| field.name.clone()).collect();
    // A rule of a later release cannot be compiled here, so it counts as losing everything.
    let lost = |rule: &RuleView, upgraded, fields: fn(&Rule) -> Vec<&str>| {
        let rule = Rule::check(rule.source.as_bytes(), |_| rule_schemas(upgraded));
        rule.map_or_else(|_| all(), |rule| fields(&rule).into_iter().map(str::to_owned).collect())
    };
    match find(to) {
        None if number(to) == Some(0) => all(),
        Some(new) if new.number == old.number => Vec::new(),
        Some(new) if new.upgrades == Some(old.number) => lost(new, old, Rule::lost_by_migration),
        Some(new) if old.upgrades == Some(new.number) => lost(old, new, Rule::lost_by_revert),
        Some(_) if feature.previous.as_deref().and_then(number) == number(to) => all(),
        Some(new) if new.upgrades.is_none() && new.name == old.name => all(),
        _ => Vec::new(),
    }
}
