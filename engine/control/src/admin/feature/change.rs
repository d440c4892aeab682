//! Carries out the commands that change features, one at a time, and says what became of each.

use super::explain::{Explainer, explain, place, reverted_at_once};
use super::state::{FeatureSnapshot, symbol_of};
use super::{check, feature_of};
use crate::admin::context::{CommandContext, FeatureChanged};
use crate::admin::views;
use lockstep_api::admin::protocol::{
    Command, CommandResult, FeatureChecked, PendingAction, PendingChange, Problem, ProblemCode,
    RecordOutcome, RevertFeature,
};
use lockstep_core::{Feature, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::event::Refusal;

/// How many changes the node remembers, to tell an operator who was quicker. `lockstep feature history` has all.
const REMEMBERED_MAX: usize = 32;

impl CommandContext {
    pub(super) fn explainer(&self) -> Explainer<'_> {
        Explainer {
            day: &self.config.day,
            by: &self.featured,
        }
    }

    pub(in crate::admin) async fn change_feature(
        &mut self,
        command: &Command,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        if let Command::ActivateFeature(_) = command
            && self.group.is_some()
        {
            // A member may have come back just now, with another program.
            self.report_members().await;
        }
        let command = &with_known_symbol(&self.queries, command).await?;
        let before = FeatureSnapshot::now(&self.queries).await?;
        let checked = match command {
            Command::ActivateFeature(wanted) => {
                Some(check(&self.queries, &self.explainer(), wanted).await?)
            }
            _ => None,
        };
        self.check_request(command, &before, checked.as_ref())?;
        let mut applied = self.log(command, identity).await?;
        let (mut notes, mut waits) = (Vec::new(), false);
        // If the engine does not answer any more, the result of the records is still known.
        if let Ok(after) = FeatureSnapshot::now(&self.queries).await {
            let explainer = self.explainer();
            explain(&explainer, command, &after, &mut applied);
            if let Some(why) = reverted_at_once(command, &after) {
                // A script must not believe that the new rule is in force.
                let done = applied
                    .iter_mut()
                    .filter(|record| record.outcome == RecordOutcome::Applied);
                for record in done {
                    (record.outcome, record.reason) = (RecordOutcome::Reverted, Some(why.clone()));
                }
            }
            let mut all = applied.iter();
            if all.all(|record| record.outcome == RecordOutcome::Applied) {
                notes = explainer.outcome(command, &before, &after, &applied);
                notes.extend(checked.into_iter().flat_map(|checked| checked.warnings));
                waits = after.waiting_of(&applied).is_some();
            }
        }
        let done = applied
            .iter()
            .filter(|record| record.outcome == RecordOutcome::Applied);
        let feature = place(command).map_or(0, |(feature, _)| feature.number);
        let done = done.map(|record| FeatureChanged {
            record: record.sequence,
            feature,
            by: identity.to_owned(),
        });
        self.featured.extend(done);
        let forgotten = self.featured.len().saturating_sub(REMEMBERED_MAX);
        self.featured.drain(..forgotten);
        Ok(CommandResult {
            records: applied,
            notes,
            pending: waits,
            ..CommandResult::default()
        })
    }

    /// Refuses to take back a value without which an instrument cannot trade. With two operators: refuses what could not be carried out
    /// anyway, before a second person is called for it, and a confirmation of something else than its operator has seen.
    fn check_request(
        &self,
        command: &Command,
        present: &FeatureSnapshot,
        checked: Option<&FeatureChecked>,
    ) -> Result<(), Problem> {
        let refused = |what: String| Err(Problem::new(ProblemCode::Refused, what));
        match command {
            Command::ActivateFeature(_) if present.needs_confirmation => {
                let why = checked.and_then(|checked| checked.refusal.clone());
                why.map_or(Ok(()), refused)
            }
            Command::FinaliseFeature(wanted) if present.needs_confirmation => {
                let why = why_not_final(present, feature_of(&wanted.name)?);
                let why = why.map(|why| self.explainer().refusal(why, command, present));
                why.map_or(Ok(()), refused)
            }
            Command::RevertFeature(RevertFeature {
                name,
                symbol: Some(symbol),
                planned: false,
                default,
                ..
            }) => match present.needs_own_value(feature_of(name)?, symbol, *default) {
                None => Ok(()),
                Some(why) => refused(format!(
                    "{}: {symbol} could not trade with the venue's {}. Give it another value (`feature activate {name}=VALUE --symbol \
                     {symbol}`), or raise the venue's first",
                    why.text(),
                    present.value(feature_of(name)?, None)
                )),
            },
            Command::ConfirmFeature(confirmed) => match &present.pending {
                Some(asked)
                    if confirmed
                        .record
                        .is_some_and(|record| record != asked.record) =>
                {
                    refused(format!(
                        "another change waits now: {}; nothing was confirmed",
                        self.explainer().asked(asked)
                    ))
                }
                Some(asked) if asked.action == PendingAction::Finalise => {
                    changed_since(present, asked).map_or(Ok(()), refused)
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// The command with the instrument's symbol as the venue writes it, so that the answer tells of the right one.
async fn with_known_symbol(queries: &EngineQueries, command: &Command) -> Result<Command, Problem> {
    let mut command = command.clone();
    let symbol = match &mut command {
        Command::ActivateFeature(wanted) => wanted.symbol.as_mut(),
        Command::RevertFeature(wanted) => wanted.symbol.as_mut(),
        _ => None,
    };
    if let Some(symbol) = symbol {
        let wanted = views::symbol(symbol)?;
        let look = move |machine: &StateMachine, answer: &mut Option<_>| {
            let found = views::instrument_named(machine, wanted);
            *answer = Some(found.and_then(|id| symbol_of(machine, id)));
        };
        let known = queries.ask(None, look).await;
        // If there is none, the command is refused later.
        if let Some(known) = known.flatten().ok_or_else(views::timed_out)? {
            *symbol = known;
        }
    }
    Ok(command)
}

/// A request to make a feature final has no value of its own. So it does not count any more after the value has changed.
fn changed_since(present: &FeatureSnapshot, asked: &PendingChange) -> Option<String> {
    let name = &asked.feature.as_ref()?.name;
    let feature = Feature::of_name(name)?;
    let since = present.state(feature).active?.since;
    (since.sequence.0 > asked.record).then(|| {
        format!(
            "{name} has changed since {} asked to make it final, and is {} now; nothing was confirmed. Ask again with `lockstep feature \
             finalise {name}`",
            asked.by,
            present.value(feature, None)
        )
    })
}

/// Why a feature cannot become final now.
fn why_not_final(present: &FeatureSnapshot, feature: &Feature) -> Option<Refusal> {
    let needed = Feature::of_number(feature.needs);
    if present.state(feature).active.is_none() {
        Some(Refusal::FeatureInactive)
    } else if present.is_final(feature) {
        Some(Refusal::FeatureFinal)
    } else if needed.is_some_and(|needed| !present.is_final(needed)) {
        Some(Refusal::FeatureNeeds)
    } else {
        None
    }
}
