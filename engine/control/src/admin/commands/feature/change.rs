//! Executes feature changes, one at a time, and reports the result of each.

use super::explain::{Explainer, explain, pending_outcome, reverted_at_once};
use super::state::{FeatureSnapshot, symbol_of, target};
use super::{check, feature_of, rule_names};
use crate::admin::commands::apply::read_definition;
use crate::admin::commands::rule;
use crate::admin::context::{CommandContext, FeatureChanged};
use crate::admin::views;
use lockstep_admin_api::protocol::{
    Applied, Command, CommandResult, FeatureChecked, PendingAction, PendingChange, Problem, ProblemCode, RecordOutcome,
    RevertFeature,
};
use lockstep_core::{Feature, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::event::Refusal;

/// Number of recent changes kept to attribute concurrent changes. `lockstep feature history` lists
/// all.
const RECENT_CHANGES_MAX: usize = 32;
/// The number of entries of the definition that a refused revert names.
const NAMED_USES_MAX: usize = 5;

impl CommandContext {
    pub(super) fn explainer(&self) -> Explainer<'_> {
        Explainer { day: self.schedule.calendar(), by: &self.feature_changes }
    }

    pub(in crate::admin) async fn change_feature(
        &mut self,
        command: &Command,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        let command = &Box::pin(rule_names::resolved(&self.queries, command)).await?;
        self.check_own_support(command)?;
        if let Command::ActivateFeature(_) = command
            && self.cluster.is_some()
        {
            // A node may just have restarted with a different binary.
            self.report_members().await;
        }
        let command = &with_known_symbol(&self.queries, command).await?;
        let before = FeatureSnapshot::now(&self.queries).await?;
        let checked = match command {
            Command::ActivateFeature(wanted) => Some(check(&self.queries, &self.explainer(), wanted).await?),
            _ => None,
        };
        self.check_request(command, &before, checked.as_ref())?;
        Box::pin(check_rule_state(&self.queries, command, &before)).await?;
        let mut applied = self.log(command, identity).await?;
        name_keys_in_use(&self.queries, &mut applied).await;
        let mut notes = Vec::new();
        let mut waits = false;
        // Even if this query times out, the results of the records are known.
        if let Ok(after) = FeatureSnapshot::now(&self.queries).await {
            let explainer = self.explainer();
            explain(&explainer, command, &after, &mut applied);
            if let Some((checked, Some(Refusal::Value))) = &checked {
                // Only the check knows the instrument's range.
                for record in applied.iter_mut().filter(|record| record.outcome == RecordOutcome::Refused) {
                    record.reason.clone_from(&checked.refusal);
                }
            }
            if let Some(why) = reverted_at_once(command, &after) {
                // A script must not conclude that the new value is in force.
                let done = applied.iter_mut().filter(|record| record.outcome == RecordOutcome::Applied);
                for record in done {
                    (record.outcome, record.reason) = (RecordOutcome::Reverted, Some(why.clone()));
                }
            }
            let mut all = applied.iter();
            if all.all(|record| record.outcome == RecordOutcome::Applied) {
                notes = explainer.outcome(command, &before, &after, &applied);
                notes.extend(checked.into_iter().flat_map(|(checked, _)| checked.warnings));
                waits = after.pending_of(&applied).is_some();
            }
        }
        let done = applied.iter().filter(|record| record.outcome == RecordOutcome::Applied);
        let feature = target(command).map_or(0, |(feature, _)| feature.number);
        let done = done.map(|record| FeatureChanged { record: record.sequence, feature, by: identity.to_owned() });
        self.feature_changes.extend(done);
        let excess = self.feature_changes.len().saturating_sub(RECENT_CHANGES_MAX);
        self.feature_changes.drain(..excess);
        Ok(CommandResult { records: applied, notes, pending: waits, ..CommandResult::default() })
    }

    /// Explains the result of another command that needs the same approval as a feature change.
    pub(in crate::admin) async fn explain_request(
        &mut self,
        command: &Command,
        before: &FeatureSnapshot,
        result: &mut CommandResult,
    ) {
        result.pending = before.needs_confirmation && result.count(RecordOutcome::Applied) != 0;
        if let Ok(after) = FeatureSnapshot::now(&self.queries).await {
            explain(&self.explainer(), command, &after, &mut result.records);
            result
                .notes
                .extend(after.pending_of(&result.records).into_iter().flat_map(|it| pending_outcome(it, before)));
        }
    }

    /// Refuses to revert an override without which an instrument cannot trade. If two operators are
    /// required, also refuses a change that would fail anyway, before the second operator is
    /// called, and a confirmation of a change other than the one displayed.
    ///
    /// An invalid activation of a newer feature is never logged: after a rollback, the older release would stop at the
    /// record. Whether a node lacks the feature is left to the state machine, because its report may still be on its
    /// way to the log.
    fn check_request(
        &self,
        command: &Command,
        current: &FeatureSnapshot,
        checked: Option<&(FeatureChecked, Option<Refusal>)>,
    ) -> Result<(), Problem> {
        let refused = |what: String| Err(Problem::new(ProblemCode::Refused, what));
        match command {
            Command::ActivateFeature(wanted) => {
                // Waiting here instead would delay every other command, including a kill.
                let slot = feature_of(&wanted.name)?.rule_slot();
                if wanted.at.is_none() && slot.is_some_and(|slot| current.has_full_rule_backlog[slot]) {
                    return refused(format!(
                        "earlier swaps are still converting the rule state, and more would pause matching. Run \
                         `lockstep feature activate {}={}` in a few seconds, with the same guards. A revert \
                         is possible at once",
                        current.name_in(command).unwrap_or_default(),
                        wanted.value
                    ));
                }
                let is_newer = !feature_of(&wanted.name)?.is_in_every_release();
                let is_early = |why| current.needs_confirmation || (is_newer && why != Some(Refusal::FeatureMember));
                let checked = checked.filter(|(_, why)| is_early(*why));
                checked.and_then(|(checked, _)| checked.refusal.clone()).map_or(Ok(()), refused)
            }
            Command::FinaliseFeature(wanted) if current.needs_confirmation => {
                let why = why_not_final(current, feature_of(&wanted.name)?);
                let why = why.map(|why| self.explainer().refusal(why, command, current));
                why.map_or(Ok(()), refused)
            }
            Command::RevertFeature(RevertFeature { name, symbol: Some(symbol), planned: false, default, .. }) => {
                match current.needs_override(feature_of(name)?, symbol, *default) {
                    None => Ok(()),
                    Some(why) => refused(format!(
                        "{}: {symbol} could not trade with the venue-wide value {}. Set another value (`feature activate {name}=VALUE --symbol \
                     {symbol}`), or raise the venue-wide value first",
                        why.text(),
                        current.value(feature_of(name)?, None)
                    )),
                }
            }
            Command::ConfirmFeature(confirmed) => match &current.pending {
                Some(pending) if confirmed.record.is_some_and(|record| record != pending.record) => refused(format!(
                    "a different change is now pending: {}; nothing was confirmed",
                    self.explainer().describe_pending(pending)
                )),
                Some(pending) if pending.action == PendingAction::Finalise => {
                    changed_since(current, pending).map_or(Ok(()), refused)
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Refuses a command that would discard the state of an order rule without consent.
async fn check_rule_state(
    queries: &EngineQueries,
    command: &Command,
    current: &FeatureSnapshot,
) -> Result<(), Problem> {
    let Some((feature, _)) = target(command).filter(|(feature, _)| feature.rule_slot().is_some()) else {
        return Ok(());
    };
    let features = current.views();
    let Command::ConfirmFeature(_) = command else {
        if current.features.named_rules {
            rule::check_state_is_kept(command, &features, &rule::all(queries).await?)?;
        }
        return Ok(());
    };
    // A schedule or a guard may have put another rule in force, to whose loss nobody has consented.
    let view = &features[feature.number as usize - 1];
    if let Some(pending) = &view.pending
        && matches!(pending.action, PendingAction::Activate | PendingAction::Revert)
        && view.since.is_some_and(|since| since.sequence >= pending.record)
        && let Some(change) = &pending.feature
        && !rule::lost_fields(view, &change.value, &rule::all(queries).await?).is_empty()
    {
        let what = format!(
            "rule {} has come into force since the request, and would lose its state; nothing was confirmed. Request \
             the change again",
            view.value
        );
        return Err(Problem::new(ProblemCode::Refused, what));
    }
    Ok(())
}

/// Names the entries and keys for which a revert was refused. The general reason stays if they cannot be read.
async fn name_keys_in_use(queries: &EngineQueries, applied: &mut [Applied]) {
    for reason in applied.iter_mut().filter_map(|record| record.reason.as_mut()) {
        let feature = match Refusal::ALL.iter().find(|why| why.text() == reason) {
            Some(Refusal::QuoteFeesInUse) => "corrections_0_3",
            Some(Refusal::KeysInUse) => "corrections_0_4",
            _ => continue,
        };
        let Ok(venue) = Box::pin(read_definition(queries)).await else { return };
        let mut uses = venue.uses_of(feature);
        if uses.len() > NAMED_USES_MAX {
            let more = uses.split_off(NAMED_USES_MAX).len();
            uses.push(format!("and {more} more, which `lockstep admin export` shows"));
        }
        if !uses.is_empty() {
            *reason = format!(
                "the definition uses {feature}: {}. First reset these keys explicitly, because an omitted key keeps \
                 its value (docs/reference/configuration.md)",
                uses.join("; ")
            );
        }
    }
}

/// Normalises the symbol's case to the venue's, so that the reply describes the right instrument.
async fn with_known_symbol(queries: &EngineQueries, command: &Command) -> Result<Command, Problem> {
    let mut command = command.clone();
    let symbol = match &mut command {
        Command::ActivateFeature(wanted) => wanted.symbol.as_mut(),
        Command::RevertFeature(wanted) => wanted.symbol.as_mut(),
        _ => None,
    };
    if let Some(symbol) = symbol {
        let wanted = views::symbol(symbol)?;
        let read = move |machine: &StateMachine, result: &mut Option<_>| {
            let found = views::instrument_named(machine, wanted);
            *result = Some(found.and_then(|id| symbol_of(machine, id)));
        };
        let known = queries.ask(None, read).await;
        // If there is none, the command is refused later.
        if let Some(known) = known.flatten().ok_or_else(views::timed_out)? {
            *symbol = known;
        }
    }
    Ok(command)
}

/// A request to finalise carries no value, so it becomes invalid when the value changes.
fn changed_since(current: &FeatureSnapshot, pending: &PendingChange) -> Option<String> {
    let name = &pending.feature.as_ref()?.name;
    let feature = Feature::of_name(name)?;
    let since = current.state(feature).active?.since;
    (since.sequence.0 > pending.record).then(|| {
        format!(
            "{name} has changed since {} requested to finalise it, and is {} now; nothing was confirmed. Repeat `lockstep feature \
             finalise {name}`",
            pending.by,
            current.value(feature, None)
        )
    })
}

/// Why a feature cannot be finalised now.
fn why_not_final(current: &FeatureSnapshot, feature: &Feature) -> Option<Refusal> {
    let needed = Feature::of_number(feature.needs);
    if current.state(feature).active.is_none() {
        Some(Refusal::FeatureInactive)
    } else if current.is_final(feature) {
        Some(Refusal::FeatureFinal)
    } else if needed.is_some_and(|needed| !current.is_final(needed)) {
        Some(Refusal::FeatureNeeds)
    } else {
        None
    }
}
