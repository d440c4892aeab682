//! Tells operators in words what became of a command: what is in force now, whose change it replaced, or why it was refused
//! and what to do.

use super::feature_of;
use super::state::{FeatureSnapshot, earlier_value};
use crate::admin::context::FeatureChanged;
use crate::admin::members;
use lockstep_api::admin::protocol::{
    Applied, Command, FeatureTime, PendingAction, PendingChange, RecordOutcome,
};
use lockstep_api::config::DayConfig;
use lockstep_api::day::clock_text;
use lockstep_core::{
    CONFIRMATION_TIME, Feature, FeatureState, GUARD_FIRMS_MAX, Guards, Planned, PreviousValue,
    Since,
};
use lockstep_record::event::Refusal;
use lockstep_runtime::notation::feature_value;

/// What is needed to say who did what and when.
#[derive(Clone, Copy)]
pub(in crate::admin) struct Explainer<'a> {
    pub day: &'a DayConfig,
    /// The last changes that this node has carried out.
    pub by: &'a [FeatureChanged],
}

/// The feature and the instrument of a command. `None`: it is about the number of operators, or about no feature.
pub(super) fn place(command: &Command) -> Option<(&'static Feature, Option<&str>)> {
    let (name, symbol) = match command {
        Command::ActivateFeature(wanted) => (&wanted.name, &wanted.symbol),
        Command::RevertFeature(wanted) => (&wanted.name, &wanted.symbol),
        Command::FinaliseFeature(wanted) => (&wanted.name, &None),
        Command::ConfirmFeature(wanted) => (wanted.name.as_ref()?, &None),
        _ => return None,
    };
    Some((feature_of(name).ok()?, symbol.as_deref()))
}

/// The command with which an operator has asked for something.
fn command_of(asked: &PendingChange) -> String {
    match (&asked.feature, asked.action) {
        (Some(feature), PendingAction::Finalise) => format!("feature finalise {}", feature.name),
        (Some(feature), PendingAction::Revert) => format!("feature revert {}", feature.name),
        (Some(feature), _) => format!("feature activate {}={}", feature.name, feature.value),
        (None, _) => "feature operators 1".to_owned(),
    }
}

impl Explainer<'_> {
    /// Since when something is in force, and who gave the command, if this node knows.
    fn since(&self, feature: &Feature, since: Since) -> String {
        let (record, at) = (since.sequence, clock_text(self.day, since.timestamp.0));
        // A planned change takes effect after any record, also after one that changed another feature.
        let is_this =
            |known: &&FeatureChanged| (known.record, known.feature) == (record.0, feature.number);
        let who = self.by.iter().find(is_this);
        let who = who.map_or_else(
            || "; `lockstep feature history` says who set it".to_owned(),
            |changed| format!(", by {}", changed.by),
        );
        format!("since record {record} at {at}{who}")
    }

    fn at(&self, at: FeatureTime) -> String {
        match at {
            FeatureTime::DayOpen => "when the next day opens".to_owned(),
            FeatureTime::Time(at) => format!("at {}", clock_text(self.day, at)),
        }
    }

    /// The value that a planned change brings, and when.
    fn plan(&self, feature: &Feature, planned: &Planned) -> String {
        let value = feature_value(feature, planned.value.unwrap_or(feature.default));
        format!("{value} {}", self.at(super::time_of(planned.at)))
    }

    /// What another operator has asked for, and when.
    pub fn asked(&self, asked: &PendingChange) -> String {
        let what = match (&asked.feature, asked.action) {
            (Some(feature), PendingAction::Finalise) => {
                format!(
                    "that {} keeps the value {} for ever",
                    feature.name, feature.value
                )
            }
            (Some(feature), _) => {
                let symbol = feature.symbol.as_ref();
                let symbol = symbol.map_or_else(String::new, |symbol| format!(" for {symbol}"));
                format!("{}={}{symbol}", feature.name, feature.value)
            }
            (None, _) => "that one operator is enough again".to_owned(),
        };
        let at = clock_text(self.day, asked.until.saturating_sub(CONFIRMATION_TIME));
        format!("{} asked for {what} at {at}", asked.by)
    }

    /// Why the state machine refused a command, and what to do. `present`: the state that refused it.
    pub fn refusal(&self, why: Refusal, command: &Command, present: &FeatureSnapshot) -> String {
        let general = why.text();
        match (why, &present.pending) {
            (Refusal::FeaturePending, Some(asked)) => {
                return format!("{general}: {}", self.asked(asked));
            }
            (Refusal::FeatureNotPending, _) => {
                return format!("{general}; `lockstep feature operators` shows what does");
            }
            (Refusal::FeatureSameOperator, Some(asked)) => {
                return format!("{general}: {}", self.asked(asked));
            }
            _ => {}
        }
        let Some((feature, symbol)) = place(command) else {
            return general.to_owned();
        };
        let (name, text) = (feature.name, |value| feature_value(feature, value));
        let active = present.state(feature).active;
        let needed = Feature::of_number(feature.needs).map_or("", |needed| needed.name);
        match (why, command) {
            (Refusal::Value, _) => {
                format!(
                    "{name} can be {} to {}",
                    text(feature.lowest),
                    text(feature.highest)
                )
            }
            (Refusal::FeatureUnchanged, _) => match (symbol, active) {
                (Some(symbol), _) => format!(
                    "{name} is {} for {symbol} already",
                    present.value(feature, Some(symbol))
                ),
                (None, Some(active)) => {
                    let plan = present.state(feature).planned.map_or_else(String::new, |planned| {
                        let plan = self.plan(feature, &planned);
                        format!(
                            "; it will be {plan}, unless you give `lockstep feature revert {name} --planned`"
                        )
                    });
                    format!("{general} {}{plan}", self.since(feature, active.since))
                }
                (None, None) => format!("{name} has this value already, without being active"),
            },
            (Refusal::FeatureDefault, _) => format!(
                "{} is the value without the feature: use `lockstep feature revert {name} --default`",
                text(feature.default)
            ),
            (Refusal::FeatureRestored, Command::ActivateFeature(_)) => {
                format!("{general}, so a guard of {name} would have nothing to revert")
            }
            (Refusal::FeatureRestored, _) if symbol.is_some() => {
                let (value, venue) = (present.value(feature, symbol), present.value(feature, None));
                let symbol = symbol.unwrap_or_default();
                format!(
                    "{general}: {name} is {value} for {symbol}; `lockstep feature revert {name} --symbol {symbol} --default` gives it the \
                     venue's {venue}"
                )
            }
            (Refusal::FeatureGuard, _) => format!(
                "{general}: window and lifetime must be above 0, and firms 1 to {GUARD_FIRMS_MAX}"
            ),
            (Refusal::FeatureNode, Command::ActivateFeature(wanted)) => {
                let node = super::unknown_node(&present.members, &wanted.without).unwrap_or(0);
                format!(
                    "node {node} is not in the cluster: `lockstep feature nodes` lists the nodes that `--without` can name"
                )
            }
            (Refusal::FeatureRestored, _) => {
                let since =
                    active.map_or_else(String::new, |active| self.since(feature, active.since));
                format!(
                    "{general}: {name} is {} {since}; `lockstep feature revert {name} --default` ends this too, and then it is {}",
                    present.value(feature, None),
                    text(feature.default)
                )
            }
            (Refusal::FeatureInactive, Command::RevertFeature(wanted)) if wanted.planned => {
                format!("no change of {name} is planned or waits for a confirmation")
            }
            (Refusal::FeatureInactive, Command::FinaliseFeature(_)) => {
                format!("{name} is not active: activate it first")
            }
            (Refusal::FeatureInactive, _) => {
                let scope = symbol.map_or_else(String::new, |symbol| format!(" for {symbol}"));
                format!("{name} is not active{scope}: there is nothing to revert")
            }
            (Refusal::FeatureLot | Refusal::FeatureTick, _) => {
                format!("{general}: choose a higher value")
            }
            (Refusal::FeatureTime, _) => {
                format!("{general}: choose a later one, or leave `--at` out")
            }
            (Refusal::FeatureFinal, _) => format!("{name} is final: it keeps its value for ever"),
            (Refusal::FeatureNeeds, Command::FinaliseFeature(_)) => {
                format!("{name} needs {needed}: make that one final first")
            }
            (Refusal::FeatureNeeds, _) => {
                format!(
                    "{name} needs {needed}: activate that one first, or plan it for the same time"
                )
            }
            (Refusal::FeatureScope, _) if symbol.is_some() && !feature.per_instrument => {
                format!("{name} applies to the whole venue: leave `--symbol` out")
            }
            (Refusal::FeatureMember, Command::ActivateFeature(wanted)) => {
                let lacks = super::lacking_member(&present.members, feature, &wanted.without);
                lacks.map_or_else(
                    || general.to_owned(),
                    |member| members::explained(member, feature),
                )
            }
            _ => general.to_owned(),
        }
    }

    /// What is in force after a command that was applied. `applied`: its records.
    pub fn outcome(
        &self,
        command: &Command,
        before: &FeatureSnapshot,
        after: &FeatureSnapshot,
        applied: &[Applied],
    ) -> Vec<String> {
        if let Some(asked) = after.waiting_of(applied) {
            let name = asked.feature.as_ref().map_or("operators", |f| &*f.name);
            let mut told = vec![format!(
                "it has no effect until another user confirms it within ten minutes: `lockstep feature confirm {name}`"
            )];
            if asked.action == PendingAction::Revert {
                told.push(
                    "one operator can only undo a feature's latest change, within 24 hours; every other revert needs two".to_owned(),
                );
            }
            if let Some(replaced) = &before.pending {
                told.push(format!(
                    "it takes the place of `{}`, for which you had asked: nobody can confirm that any more",
                    command_of(replaced)
                ));
            }
            return told;
        }
        let Some((feature, symbol)) = place(command) else {
            let count = if after.needs_confirmation {
                "two operators"
            } else {
                "one operator"
            };
            return vec![format!("an activation needs {count} from now on")];
        };
        // A confirmation does not name the instrument.
        let confirmed = before
            .pending
            .as_ref()
            .and_then(|asked| asked.feature.as_ref());
        let symbol = match command {
            Command::ConfirmFeature(_) => confirmed.and_then(|change| change.symbol.as_deref()),
            _ => symbol,
        };
        let scope = symbol.map_or_else(String::new, |symbol| format!(" for {symbol}"));
        let name = format!("{}{scope}", feature.name);
        let [old, new] = [before, after].map(|present| present.value(feature, symbol));
        let (was, is) = (before.state(feature), after.state(feature));
        let is_revert = matches!(command, Command::RevertFeature(_));
        let mut told = Vec::new();
        match is.planned {
            Some(planned) if symbol.is_none() && was.planned != is.planned => {
                let plan = self.plan(feature, &planned);
                told.push(format!("{name} will be {plan}; until then it is {new}"));
            }
            _ if after.is_final(feature) && !before.is_final(feature) => {
                told.push(format!("{name} is {new} for ever"));
            }
            _ if old == new => told.push(format!("{name} is {new}, as before")),
            _ if is_revert && symbol.is_none() && is.active.is_none() => {
                told.push(format!(
                    "{name} is {new}, as without the feature; it was {old}"
                ));
            }
            _ => told.push(format!("{name} is {new}; it was {old}")),
        }
        let own = after.overrides(feature);
        if symbol.is_none() && !own.is_empty() {
            let own = own
                .iter()
                .map(|own| format!("{} {}", own.symbol, own.value));
            let own = own.collect::<Vec<_>>().join(", ");
            let until = match after.is_final(feature) {
                true => "until they are retired",
                false => "`--symbol` changes it",
            };
            told.push(format!(
                "instruments with another value keep it: {own}; {until}"
            ));
        }
        if is_revert && before.pending.is_some() && after.pending.is_none() {
            told.push("what waited for a confirmation is withdrawn".to_owned());
        }
        let is_activation = matches!(command, Command::ActivateFeature(_));
        if symbol.is_none() && is_activation {
            // Another operator may have been quicker, and must not be overruled unseen.
            if let Some(active) = was.active {
                told.push(format!(
                    "it was {old} {}",
                    self.since(feature, active.since)
                ));
                let had_guards = active.guards.iter().next().is_some();
                let has_none = is.active.is_some_and(|active| active.guards.is_empty());
                if had_guards && has_none && old == new {
                    told.push("its guards are removed".to_owned());
                } else if had_guards && has_none {
                    told.push(format!(
                        "the guards of the value before are gone: `lockstep feature activate {}={new} --guard …` sets new ones",
                        feature.name
                    ));
                }
            }
        }
        // Other guards for the value in force leave a planned change as it is.
        let planned = was.planned.filter(|_| was.planned != is.planned);
        if let Some(planned) = planned.filter(|_| symbol.is_none()) {
            let (plan, since) = (
                self.plan(feature, &planned),
                self.since(feature, planned.since),
            );
            told.push(match is.planned {
                Some(_) => format!("it replaces a change to {plan}, planned {since}"),
                None => {
                    format!("a change to {plan} will not come any more; it was planned {since}")
                }
            });
        }
        if !is_revert && symbol.is_none() {
            told.extend(way_back(feature, is));
        }
        told
    }
}

/// To which value a guard or a revert goes back, where this is not clear from the rest of the answer.
fn way_back(feature: &Feature, is: &FeatureState) -> Option<String> {
    let has_guards = |guards: &Guards| guards.iter().any(|guard| !guard.warn_only);
    if is
        .planned
        .is_some_and(|planned| has_guards(&planned.guards))
    {
        return Some("its guards will bring back the value that is in force before it".to_owned());
    }
    let active = is
        .active
        .as_ref()
        .filter(|active| has_guards(&active.guards))?;
    let value = feature_value(feature, earlier_value(feature, active)?);
    let without = match active.earlier {
        PreviousValue::Value(_) => "",
        PreviousValue::Inactive | PreviousValue::Restored => ", as without the feature",
    };
    Some(format!(
        "if a guard is exceeded, it is {value} again{without}"
    ))
}

/// Why an activation that was applied is not in force, if it should be. Then a guard has taken it back already.
pub(super) fn reverted_at_once(command: &Command, after: &FeatureSnapshot) -> Option<String> {
    let Command::ActivateFeature(wanted) = command else {
        return None;
    };
    let (feature, value) = super::asked(wanted).ok()?;
    let state = after.state(feature);
    let is_elsewhere = wanted.symbol.is_some() || after.pending.is_some() || wanted.at.is_some();
    let is_gone = after.features.value(feature) != value && state.planned.is_none();
    (is_gone && !is_elsewhere).then(|| {
        format!(
            "{} took effect, and was reverted at once: by a guard, or by another operator; `lockstep feature history` says why",
            feature.name
        )
    })
}

/// Replaces the reason of a refused record by one that also says what to do.
pub(in crate::admin) fn explain(
    explainer: &Explainer<'_>,
    command: &Command,
    present: &FeatureSnapshot,
    applied: &mut [Applied],
) {
    let refused = applied
        .iter_mut()
        .filter(|record| record.outcome == RecordOutcome::Refused);
    for reason in refused.filter_map(|record| record.reason.as_mut()) {
        let why = Refusal::ALL.iter().find(|why| why.text() == reason);
        if let Some(why) = why {
            *reason = explainer.refusal(*why, command, present);
        }
    }
}
