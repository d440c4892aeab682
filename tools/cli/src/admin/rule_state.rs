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
    let Some(number) = wanted.value.parse::<u32>().ok().filter(|_| wanted.name == "order_rule") else { return Ok(()) };
    let rules: Vec<RuleView> = node.view(Command::ShowRules)?;
    // The node refuses a rule that it does not have, or that upgrades another one.
    let starts_afresh = number == 0 || rules.iter().any(|it| it.number == number && it.upgrades.is_none());
    match in_force_with_state(&rules) {
        Some(in_force) if starts_afresh && in_force.number != number => Err(would_discard(in_force)),
        _ => Ok(()),
    }
}

pub(super) fn would_discard(in_force: &RuleView) -> Fatal {
    let number = in_force.number;
    let what = format!(
        "admin: this would discard the state of rule {number} ({}) for good, and lift whatever it restricts. Keep those fields, \
         convert them with `upgrades {number}` (docs/how-to/rules.md), or pass --discard-state; the rule in force is unchanged",
        table::rule::fields(&in_force.fields, &in_force.firm_fields)
    );
    Fatal::new(ExitCode::CheckFailed, what)
}
