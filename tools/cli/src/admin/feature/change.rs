//! Commands that change features. They preview the affected live orders, and prompt before
//! irreversible steps.

use crate::admin::confirm::describe_finalise;
use crate::admin::connection::{NodeConnection, query_first};
use crate::admin::rule_state::with_consent_checked;
use crate::admin::{ClientOptions, print, table, with_verification_hint};
use crate::output::print_error;
use crate::prompt::{confirm_effect, is_terminal, is_yes, prompt};
use lockstep_admin_api::protocol::{
    Command, CommandResult, ConfirmFeature, FeatureChecked, FeatureOperators, FeatureOrders, FeatureValue, FeatureView,
    PendingAction, PendingChange, RecordOutcome, RevertFeature, RuleView, ShowFeatureOrders,
};
use lockstep_control::admin::lost_fields;
use lockstep_core::Feature;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;

/// Sends a command, and prints the resulting setting or the reason for the refusal.
pub fn change(options: &ClientOptions, command: Command, node: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let hint = with_verification_hint(&command);
    let command_result: CommandResult = node.view(command).map_err(&hint)?;
    report(options, &command_result).map_err(hint)
}

/// Prints the notes of a command's result, and fails unless it was applied.
pub fn report(options: &ClientOptions, command_result: &CommandResult) -> Result<(), Fatal> {
    let mut records = command_result.records.iter();
    let failed = [RecordOutcome::Refused, RecordOutcome::Reverted];
    let failed = records.find(|record| failed.contains(&record.outcome));
    if let Some(record) = failed
        && let Some(why) = &record.reason
        && !options.json
    {
        let why = format!("{}: {}", table::outcome(record.outcome), escaped(why));
        return Err(Fatal::new(ExitCode::CheckFailed, why));
    }
    print(options, command_result, || {
        let lines = command_result.notes.iter().map(|note| escaped(note) + "\n");
        lines.collect()
    })?;
    table::verdict(command_result)
}

/// Previews an activation's effect on live orders, and fails if one cannot be migrated. `--yes`
/// skips this.
pub fn show_orders(options: &ClientOptions, wanted: &FeatureValue, node: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    if options.yes {
        return Ok(());
    }
    let checked: FeatureChecked = query_first(node, Command::CheckFeature(wanted.clone()))?;
    if let Some(why) = &checked.not_checked {
        print_error(table::feature::not_checked(why).trim_end());
    }
    let Some(orders) = &checked.orders else {
        return Ok(());
    };
    print_error(table::feature::orders(orders).trim_end());
    match checked.refusal {
        Some(why) if orders.unmigratable != 0 => {
            let why = format!("nothing was done: {}", escaped(&why));
            Err(Fatal::new(ExitCode::CheckFailed, why))
        }
        _ => Ok(()),
    }
}

/// Reverts a feature. Prompts first if that cancels orders or deletes limits.
pub fn revert(options: &ClientOptions, wanted: RevertFeature, node: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    if !options.yes && wanted.symbol.is_none() && !wanted.planned {
        if wanted.name == "instrument_limits" {
            node.disconnect();
            confirm_effect("it deletes position_max, price_max and order_notional_min from every instrument")?;
        }
        let name = wanted.name.clone();
        let request = node.view::<FeatureOrders>(Command::ShowFeatureOrders(ShowFeatureOrders { name }));
        // A revert must remain possible when the node is too busy for the preview.
        if let Ok(orders) = request
            && orders.cancelled_by_revert != 0
        {
            print_error(table::feature::orders(&orders).trim_end());
            node.disconnect();
            confirm_effect(&format!(
                "it cancels {} orders that depend on {}",
                orders.cancelled_by_revert,
                escaped(&wanted.name)
            ))?;
        }
    }
    change(options, with_consent_checked(Command::RevertFeature(wanted), node)?, node)
}

/// Shows another operator's pending request, and confirms exactly that one. `name` is the feature,
/// or `operators`. `record` identifies a request that the operator has already reviewed; without
/// it or `--yes`, the command prompts, and fails if there is no terminal.
pub fn confirm(
    options: &ClientOptions,
    ConfirmFeature { name, record }: ConfirmFeature,
    node: &mut NodeConnection<'_>,
) -> Result<(), Fatal> {
    let name = name.filter(|name| name != "operators");
    let waiting: FeatureOperators = query_first(node, Command::ShowFeatureOperators)?;
    let is_this = |request: &&PendingChange| {
        request.feature.as_ref().map(|feature| &feature.name) == name.as_ref()
            || Some(request.name()) == name.as_deref()
    };
    // If no matching request is pending, the node's refusal reports that.
    let request = waiting.pending.as_ref().filter(is_this);
    if let Some(request) = request {
        print_error(table::feature::request(request));
        if let Some(wanted) = &request.feature
            && Feature::of_name(&wanted.name).and_then(Feature::rule_slot).is_some()
        {
            show_rule(wanted, node)?;
        }
        if let (PendingAction::Finalise, Some(wanted), false) = (request.action, &request.feature, options.yes) {
            let preview = describe_finalise(&wanted.name, node)?;
            node.disconnect();
            confirm_effect(&preview)?;
        } else if record.is_none() && !options.yes {
            node.disconnect();
            if !(is_terminal() && is_yes(&prompt("Confirm this? [y/N] "))) {
                let what =
                    format!("nothing was confirmed; answer y on a terminal, or add `--record {}`", request.record);
                return Err(Fatal::new(ExitCode::Usage, what));
            }
        }
    }
    let record = record.or(request.map(|request| request.record));
    let command = Command::ConfirmFeature(ConfirmFeature { name, record });
    change(options, command, node)
}

/// Shows the second operator the source of the rule that a request concerns, and the state that it would discard.
fn show_rule(wanted: &FeatureValue, node: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let rules: Vec<RuleView> = query_first(node, Command::ShowRules)?;
    if let Some(rule) = rules.iter().find(|rule| rule.number.to_string() == wanted.value) {
        print_error(table::rule::source(rule).trim_end());
    }
    let features: Vec<FeatureView> = query_first(node, Command::ShowFeatures)?;
    let feature = features.iter().find(|feature| feature.name == wanted.name);
    let lost = feature.map_or_else(Vec::new, |feature| lost_fields(feature, &wanted.value, &rules));
    if !lost.is_empty() {
        print_error(format!("it discards the values of these fields for good: {}", escaped(&lost.join(", "))));
    }
    Ok(())
}
