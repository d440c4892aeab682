//! Commands that change features: shows first which live orders they concern, and asks before what cannot be undone.

use crate::admin::confirm::{answer, confirm_hit, for_ever, is_terminal, is_yes};
use crate::admin::connection::NodeConnection;
use crate::admin::{Reach, print, table, with_verification_hint};
use crate::output::print_error;
use lockstep_api::admin::protocol::{
    Command, CommandResult, ConfirmFeature, FeatureChecked, FeatureOperators, FeatureOrders,
    FeatureValue, PendingAction, PendingChange, RecordOutcome, Reply, RevertFeature,
    ShowFeatureOrders, UnexpectedReply,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;

/// Gives a command, and says in one line what is in force now, or why it was refused.
pub fn change(reach: &Reach, command: Command, node: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let hint = with_verification_hint(&command);
    let commanded: CommandResult = node.view(command).map_err(&hint)?;
    let mut records = commanded.records.iter();
    let failed = [RecordOutcome::Refused, RecordOutcome::Reverted];
    let failed = records.find(|record| failed.contains(&record.outcome));
    if let Some(record) = failed
        && let Some(why) = &record.reason
        && !reach.json
    {
        let why = format!("{}: {}", table::outcome(record.outcome), escaped(why));
        return Err(Fatal::new(ExitCode::CheckFailed, why));
    }
    print(reach, &commanded, || {
        let lines = commanded.notes.iter().map(|note| escaped(note) + "\n");
        lines.collect()
    })?;
    table::verdict(&commanded).map_err(hint)
}

/// Looks before a command is given. If the node does not answer, the command was not given.
fn look_first<T: TryFrom<Reply, Error = UnexpectedReply>>(
    node: &mut NodeConnection<'_>,
    command: Command,
) -> Result<T, Fatal> {
    node.view(command).map_err(|mut why| {
        if why.code == ExitCode::Unconfirmed {
            why.code = ExitCode::CheckFailed;
            why.message += "; nothing was done";
        }
        why
    })
}

/// Before an activation: shows what it means for the live orders, and refuses it if one of them cannot get its new form.
/// `--yes` leaves this out.
pub fn show_orders(
    reach: &Reach,
    wanted: &FeatureValue,
    node: &mut NodeConnection<'_>,
) -> Result<(), Fatal> {
    if reach.yes {
        return Ok(());
    }
    let checked: FeatureChecked = look_first(node, Command::CheckFeature(wanted.clone()))?;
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

/// Takes a feature back. If this cancels orders, it asks first.
pub fn revert(
    reach: &Reach,
    wanted: RevertFeature,
    node: &mut NodeConnection<'_>,
) -> Result<(), Fatal> {
    if !reach.yes && wanted.symbol.is_none() && !wanted.planned {
        let name = wanted.name.clone();
        let asked =
            node.view::<FeatureOrders>(Command::ShowFeatureOrders(ShowFeatureOrders { name }));
        // A revert must be possible when the node is too busy to say what it hits.
        if let Ok(orders) = asked
            && orders.cancelled_by_revert != 0
        {
            print_error(table::feature::orders(&orders).trim_end());
            node.hang_up();
            confirm_hit(&format!(
                "it cancels {} orders, which only {} knows",
                orders.cancelled_by_revert,
                escaped(&wanted.name)
            ))?;
        }
    }
    change(reach, Command::RevertFeature(wanted), node)
}

/// Shows what another operator has asked for, and confirms exactly this. `name`: the feature, or `operators`. `record`: the
/// request that the operator has seen before. Without it, a person is asked.
pub fn confirm(
    reach: &Reach,
    ConfirmFeature { name, record }: ConfirmFeature,
    node: &mut NodeConnection<'_>,
) -> Result<(), Fatal> {
    let name = name.filter(|name| name != "operators");
    let waiting: FeatureOperators = look_first(node, Command::ShowFeatureOperators)?;
    let is_this = |asked: &&PendingChange| {
        asked.feature.as_ref().map(|feature| &feature.name) == name.as_ref()
    };
    // If something else waits or nothing, the node's refusal says so.
    let asked = waiting.pending.as_ref().filter(is_this);
    if let Some(asked) = asked {
        print_error(format_args!("asked for: {}", table::feature::asked(asked)));
        if let (PendingAction::Finalise, Some(name), false) = (asked.action, &name, reach.yes) {
            let hit = for_ever(name, node)?;
            node.hang_up();
            confirm_hit(&hit)?;
        } else if record.is_none() && !reach.yes && is_terminal() {
            node.hang_up();
            if !is_yes(&answer("Confirm this? [y/N] ")) {
                return Err(Fatal::new(ExitCode::Usage, "nothing was confirmed"));
            }
        }
    }
    let record = record.or(asked.map(|asked| asked.record));
    let command = Command::ConfirmFeature(ConfirmFeature { name, record });
    change(reach, command, node)
}
