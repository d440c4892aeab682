//! Keeps a command from discarding the state of a rule by accident.

use super::connection::{NodeConnection, query_first};
use super::{ClientOptions, table};
use lockstep_admin_api::protocol::{Command, FeatureValue, FeatureView, RevertFeature, RuleStatus, RuleView};
use lockstep_control::admin::{check_state_is_kept, rule_schemas};
use lockstep_core::Feature;
use lockstep_rule::Rule;
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// Prepares an activation or a revert for the node. Until the feature `named_rules` is active, the node may have a
/// release that knows no consent. The client then checks for it, and removes it from the command.
pub(super) fn with_consent_checked(mut command: Command, node: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
    let (Command::ActivateFeature(FeatureValue { name, discard_state, .. })
    | Command::RevertFeature(RevertFeature { name, discard_state, planned: false, .. })) = &mut command
    else {
        return Ok(command);
    };
    if name != "order_rule" {
        // Any other rule needs that feature, and any other feature no consent.
        *discard_state &= Feature::of_name(name).is_none_or(|feature| feature.rule_slot().is_some());
        return Ok(command);
    }
    let features: Vec<FeatureView> = query_first(node, Command::ShowFeatures)?;
    let does_leader_check = features.iter().any(|it| it.name == "named_rules" && it.since.is_some());
    if !does_leader_check && !std::mem::take(discard_state) {
        let rules: Vec<RuleView> = query_first(node, Command::ShowRules)?;
        let checked = check_state_is_kept(&command, &features, &rules);
        checked.map_err(|problem| Fatal::new(ExitCode::CheckFailed, format!("admin: {}", problem.message)))?;
    }
    Ok(command)
}

/// Rewrites a rule without `upgrades`, so that it takes over the state of the one of its name that is in force. Fails
/// if state would be lost.
pub(super) fn inheriting_state(options: &ClientOptions, rule: Rule, stored: &[RuleView]) -> Result<Rule, Fatal> {
    let is_replaced = |it: &&RuleView| it.status == RuleStatus::InForce && it.name.as_deref() == rule.name();
    let has_state = |it: &&RuleView| !(it.fields.is_empty() && it.firm_fields.is_empty());
    let Some(in_force) = stored.iter().find(is_replaced).filter(has_state).filter(|_| rule.upgrades().is_none()) else {
        return Ok(rule);
    };
    if options.idempotency_key.is_some() {
        // An earlier attempt may have put this rule in force. The repetition must then send the same source.
        let predecessor = stored.iter().find(|other| Some(other.number) == in_force.upgrades);
        let rewritten = predecessor.and_then(|predecessor| carrying_state(&rule, predecessor));
        let as_first_sent = rewritten.unwrap_or_else(|| rule.clone());
        if as_first_sent.source() == in_force.source {
            return Ok(as_first_sent);
        }
    }
    carrying_state(&rule, in_force).ok_or_else(|| would_discard(in_force))
}

/// `None` unless `rule` has each field of `in_force`, with the same name, type and scope.
fn carrying_state(rule: &Rule, in_force: &RuleView) -> Option<Rule> {
    let source = rule.source_upgrading(in_force.number)?;
    // Without `migrate` and `revert`, the checker refuses a field that is dropped or changed.
    Rule::check(source.as_bytes(), |_| rule_schemas(in_force)).ok()
}

fn would_discard(in_force: &RuleView) -> Fatal {
    let number = in_force.number;
    let what = format!(
        "admin: this would discard the state of rule {number} ({}) for good, and lift whatever it restricts. Deploy a rule that has those \
         fields or converts them with `upgrades {number}` (docs/how-to/rules.md), or pass --discard-state; the rule in force is unchanged",
        table::rule::fields(&in_force.fields, &in_force.firm_fields)
    );
    Fatal::new(ExitCode::CheckFailed, what)
}
