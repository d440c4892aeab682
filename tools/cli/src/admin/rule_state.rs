//! Keeps a command from discarding the state of the rule in force by accident.

use super::connection::NodeConnection;
use super::table;
use lockstep_api::admin::protocol::{Command, FeatureValue, RuleStatus, RuleView};
use lockstep_runtime::fatal::{ExitCode, Fatal};

pub(super) fn in_force_with_state(rules: &[RuleView]) -> Option<&RuleView> {
    rules.iter().find(|it| it.status == RuleStatus::InForce && !(it.fields.is_empty() && it.firm_fields.is_empty()))
}

/// Fails if the activation would discard the state of the rule in force.
pub(super) fn check_state_is_kept(wanted: &FeatureValue, node: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    if wanted.name != "order_rule" {
        return Ok(());
    }
    let Ok(number) = wanted.value.parse::<u32>() else { return Ok(()) };
    let rules: Vec<RuleView> = node.view(Command::ShowRules)?;
    let Some(in_force) = in_force_with_state(&rules) else { return Ok(()) };
    if in_force.number == number {
        return Ok(());
    }
    match rules.iter().find(|it| it.number == number) {
        None if number == 0 => Err(would_discard(in_force)),
        Some(rule) if rule.upgrades.is_none() => Err(would_discard(in_force)),
        Some(rule) if rule.upgrades == Some(in_force.number) => match &dropped_fields(in_force, rule)[..] {
            [] => Ok(()),
            dropped => Err(Fatal::new(
                ExitCode::CheckFailed,
                format!(
                    "admin: rule {number} neither keeps nor migrates these fields, so their values would be lost for good: {}. Add \
                     `migrate FIELD = old.{}`, or pass --discard-state",
                    dropped.join(", "),
                    dropped[0]
                ),
            )),
        },
        // The node refuses a rule that it does not have, or that upgrades another one.
        _ => Ok(()),
    }
}

/// The fields of `old` that `new` lacks, and that none of its statements reads as `old.NAME`.
fn dropped_fields<'a>(old: &'a RuleView, new: &RuleView) -> Vec<&'a str> {
    let code = new.source.lines().filter_map(|line| line.split('#').next());
    let words = code.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let scopes = [(&old.fields, &new.fields), (&old.firm_fields, &new.firm_fields)];
    let lacking = scopes.into_iter().flat_map(|(old, new)| old.iter().filter(|field| !new.contains(field)));
    lacking
        .map(|field| field.name.as_str())
        .filter(|name| !words.windows(2).any(|pair| pair == ["old", name]))
        .collect()
}

pub(super) fn would_discard(in_force: &RuleView) -> Fatal {
    let number = in_force.number;
    let what = format!(
        "admin: this would discard the state of rule {number} ({}) for good, and lift whatever it restricts. Deploy a rule that has those \
         fields or converts them with `upgrades {number}` (docs/how-to/rules.md), use `feature revert`, or pass --discard-state; the rule in force is unchanged",
        table::rule::fields(&in_force.fields, &in_force.firm_fields)
    );
    Fatal::new(ExitCode::CheckFailed, what)
}
