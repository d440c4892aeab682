//! Lets a feature command name an order rule instead of the feature that has it in force (decision 0175).

use super::state::pending_view;
use crate::admin::views;
use lockstep_admin_api::protocol::{Command, FeatureValue, Problem, ProblemCode};
use lockstep_core::{Feature, RULE_SLOTS, RuleStatus, StateMachine, StoredRule};
use lockstep_pipeline::queries::EngineQueries;

/// The first slot's feature. Commands also use it as the name of the unnamed rule.
const UNNAMED: &str = "order_rule";

/// Replaces a rule's name by that of its feature. Any other name stays, and is refused later unless it is a feature's.
pub(super) async fn resolved(queries: &EngineQueries, command: &Command) -> Result<Command, Problem> {
    let mut command = command.clone();
    if name_in(&mut command).is_none_or(|name| Feature::of_name(name).is_some() && name != UNNAMED) {
        return Ok(command);
    }
    let resolve = |machine: &StateMachine, result: &mut Result<Command, Problem>| {
        if let Ok(command) = result
            && let Err(problem) = resolve(machine, command)
        {
            *result = Err(problem);
        }
    };
    queries.ask(Ok(command), resolve).await.ok_or_else(views::timed_out)?
}

fn name_in(command: &mut Command) -> Option<&mut String> {
    match command {
        Command::ActivateFeature(wanted) => Some(&mut wanted.name),
        Command::RevertFeature(wanted) => Some(&mut wanted.name),
        Command::FinaliseFeature(wanted) => Some(&mut wanted.name),
        Command::ConfirmFeature(wanted) => wanted.name.as_mut(),
        _ => None,
    }
}

fn resolve(machine: &StateMachine, command: &mut Command) -> Result<(), Problem> {
    if let Command::ActivateFeature(wanted) = command {
        return resolve_activation(machine, wanted);
    }
    let is_confirmation = matches!(command, Command::ConfirmFeature(_));
    let drops_plan = matches!(command, Command::RevertFeature(wanted) if wanted.planned);
    let Some(name) = name_in(command) else { return Ok(()) };
    if name == UNNAMED && !is_confirmation {
        return check_unnamed(machine);
    }
    let versions = || machine.rules().iter().filter(|stored| stored.rule.name() == Some(name));
    if versions().next().is_none() {
        return Ok(());
    }
    let with_status = |wanted| {
        let mut uses = versions().map(|stored| machine.rule_status(stored.number));
        uses.find(|(status, _)| *status == wanted)?.1.map(|slot| Feature::of_rule_slot(slot).name.to_owned())
    };
    let pending = pending_view(machine).filter(|pending| pending.rule_name.as_ref() == Some(name));
    let pending = pending.and_then(|pending| Some(pending.feature?.name));
    // Until the rule is in force, its feature can have the unnamed rule, which the command must not reach.
    let coming = with_status(RuleStatus::Planned).or_else(|| pending.clone());
    *name = match (with_status(RuleStatus::InForce), coming) {
        _ if is_confirmation => pending.ok_or_else(|| {
            refused(format!("no change of {name} awaits confirmation: see `lockstep feature operators`"))
        })?,
        (Some(feature), _) => feature,
        (None, Some(feature)) if drops_plan => feature,
        (None, Some(_)) => {
            let what = format!("{name} is not in force yet: `lockstep feature revert {name} --planned` withdraws it");
            return Err(refused(what));
        }
        (None, None) => return Err(refused(format!("no rule {name} is in force: see `lockstep rule show`"))),
    };
    Ok(())
}

/// Fails if a named rule has the first slot, because a script for the unnamed rule must not reach another team's.
fn check_unnamed(machine: &StateMachine) -> Result<(), Problem> {
    let is_planned = |stored: &&StoredRule| machine.rule_status(stored.number) == (RuleStatus::Planned, Some(0));
    let holder = machine.rule_in_force(0).or_else(|| machine.rules().iter().find(is_planned));
    holder.and_then(|stored| stored.rule.name()).map_or(Ok(()), |name| {
        Err(refused(format!("{UNNAMED} has the rule {name}, and no unnamed one: to change {name}, use that name")))
    })
}

/// For `NAME=NUMBER`, finds the feature that is to get the rule with this name and number.
pub(super) fn resolve_activation(machine: &StateMachine, wanted: &mut FeatureValue) -> Result<(), Problem> {
    let FeatureValue { name, value, .. } = wanted;
    let versions = || machine.rules().iter().filter(|stored| stored.rule.name() == Some(name));
    if Feature::of_name(name).is_some() || versions().next().is_none() {
        return Ok(());
    }
    let Some(stored) = versions().find(|stored| value.parse() == Ok(stored.number)) else {
        let numbers = Vec::from_iter(versions().map(|stored| stored.number.to_string())).join(", ");
        return Err(refused(format!(
            "{name} cannot be {value:?}: its stored versions are {numbers}. `lockstep feature revert {name} --default` \
             switches it off"
        )));
    };
    let slot = machine.slot_for_rule(&stored.rule).ok_or_else(|| refused(NO_FREE_SLOT.to_owned()))?;
    *name = Feature::of_rule_slot(slot).name.to_owned();
    Ok(())
}

/// Why a rule with a new name cannot be put in force.
const NO_FREE_SLOT: &str = "four rules are in force or scheduled, which is the limit: add the checks to one of \
    them, or switch one off with `lockstep feature revert NAME --default`";
const _: () = assert!(RULE_SLOTS == 4);

fn refused(what: String) -> Problem {
    Problem::new(ProblemCode::Refused, what)
}
