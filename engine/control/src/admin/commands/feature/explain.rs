//! Describes the result of a feature command: the value now in force and whose change it replaced,
//! or the reason for a refusal and the remedy.

use super::state::{FeatureSnapshot, earlier_value, target};
use crate::admin::context::FeatureChanged;
use crate::admin::node::members;
use lockstep_admin_api::protocol::{
    Applied, Command, FeatureTime, PendingAction, PendingChange, RecordOutcome, SetRuleFields,
};
use lockstep_config::DayConfig;
use lockstep_config::venue_day::clock_text;
use lockstep_core::{
    CONFIRMATION_TIME, Feature, FeatureState, GUARD_FIRMS_MAX, Guards, Planned, PreviousValue, REGISTRY, RULE_BUDGET,
    Since,
};
use lockstep_record::event::Refusal;
use lockstep_runtime::notation::feature_value;

/// Context for attributing changes to an operator and a time.
#[derive(Clone, Copy)]
pub(in crate::admin) struct Explainer<'a> {
    pub day: &'a DayConfig,
    /// Recent changes executed by this node.
    pub by: &'a [FeatureChanged],
}

/// The command line that requested a pending change.
fn command_of(pending: &PendingChange) -> String {
    let name = pending.name();
    match (&pending.feature, pending.action) {
        (Some(_), PendingAction::Finalise) => format!("feature finalise {name}"),
        (Some(_), PendingAction::Revert) => format!("feature revert {name}"),
        (Some(feature), PendingAction::SetRuleFields) => format!("rule set {name} {}", feature.value),
        (Some(feature), _) => format!("feature activate {name}={}", feature.value),
        (None, _) => "feature operators 1".to_owned(),
    }
}

impl Explainer<'_> {
    /// Formats when a value took effect, and its operator if known.
    fn since(&self, feature: &Feature, since: Since) -> String {
        let record = since.sequence;
        let at = clock_text(self.day, since.timestamp.0);
        // A planned change takes effect after any record, also after one that changed another feature.
        let is_this = |known: &&FeatureChanged| (known.record, known.feature) == (record.0, feature.number);
        let who = self.by.iter().find(is_this);
        let who = who.map_or_else(
            || "; `lockstep feature history` shows who set it".to_owned(),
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

    /// Formats the value and time of a planned change.
    fn plan(&self, feature: &Feature, planned: &Planned) -> String {
        let value = feature_value(feature, planned.value.unwrap_or(feature.default));
        format!("{value} {}", self.at(super::time_of(planned.at)))
    }

    /// Formats a pending change with its operator and time.
    pub fn describe_pending(&self, pending: &PendingChange) -> String {
        let what = match (&pending.feature, pending.action) {
            _ if pending.rule_fields.is_some() => pending.rule_fields.iter().map(SetRuleFields::text).collect(),
            (Some(feature), PendingAction::Finalise) => {
                format!("finalising {} at {}", pending.name(), feature.value)
            }
            (Some(feature), _) => {
                let symbol = feature.symbol.as_ref();
                let symbol = symbol.map_or_else(String::new, |symbol| format!(" for {symbol}"));
                format!("{}={}{symbol}", pending.name(), feature.value)
            }
            (None, _) => "a return to one operator".to_owned(),
        };
        let at = clock_text(self.day, pending.until.saturating_sub(CONFIRMATION_TIME));
        format!("{} requested {what} at {at}", pending.by)
    }

    /// Why the state machine refused a command, and the remedy. `current` is the state that refused
    /// it.
    pub fn refusal(&self, why: Refusal, command: &Command, current: &FeatureSnapshot) -> String {
        let general = why.text();
        match (why, &current.pending) {
            (Refusal::FeaturePending, Some(pending)) => {
                return format!("{general}: {}", self.describe_pending(pending));
            }
            (Refusal::FeatureNotPending, _) => {
                return format!("{general}; `lockstep feature operators` shows the pending change");
            }
            (Refusal::FeatureSameOperator, Some(pending)) => {
                return format!("{general}: {}", self.describe_pending(pending));
            }
            _ => {}
        }
        let Some((feature, symbol)) = target(command) else {
            return general.to_owned();
        };
        let name = current.name_in(command).unwrap_or(feature.name);
        let text = |value| feature_value(feature, value);
        let active = current.state(feature).active;
        let needed = Feature::of_number(feature.needs).map_or("", |needed| needed.name);
        match (why, command) {
            (Refusal::Value, _) => range(feature, feature.highest, None, current),
            (Refusal::FeatureUnchanged, _) => match (symbol, active) {
                (Some(symbol), _) => format!("{name} is {} for {symbol} already", current.value(feature, Some(symbol))),
                (None, Some(active)) => {
                    let plan = current.state(feature).planned.map_or_else(String::new, |planned| {
                        let plan = self.plan(feature, &planned);
                        format!("; it will be {plan}, unless you run `lockstep feature revert {name} --planned`")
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
                let value = current.value(feature, symbol);
                let venue = current.value(feature, None);
                let symbol = symbol.unwrap_or_default();
                format!(
                    "{general}: {name} is {value} for {symbol}; `lockstep feature revert {name} --symbol {symbol} --default` gives it the \
                     venue's {venue}"
                )
            }
            (Refusal::FeatureGuard, _) => {
                format!("{general}: window and lifetime must be above 0, and firms 1 to {GUARD_FIRMS_MAX}")
            }
            (Refusal::FeatureNode, Command::ActivateFeature(wanted)) => {
                let node = super::unknown_node(&current.members, &wanted.without).unwrap_or(0);
                format!(
                    "node {node} is not in the cluster: `lockstep feature nodes` lists the nodes that `--without` can name"
                )
            }
            (Refusal::FeatureRestored, _) => {
                let since = active.map_or_else(String::new, |active| self.since(feature, active.since));
                format!(
                    "{general}: {name} is {} {since}; `lockstep feature revert {name} --default` deactivates it, which makes it {}",
                    current.value(feature, None),
                    text(feature.default)
                )
            }
            (Refusal::FeatureInactive, Command::RevertFeature(wanted)) if wanted.planned => {
                format!("no change of {name} is scheduled or awaiting confirmation")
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
                format!("{general}: choose a later one, or omit `--at`")
            }
            (Refusal::FeatureNeeds, Command::ActivateFeature(_)) if name == "order_rule" => {
                format!("{name} needs {needed}: activate that first, then define a rule")
            }
            (Refusal::RuleUnknown | Refusal::RuleUpgrade, Command::ActivateFeature(wanted)) => {
                let name = if current.rule_name(feature) == Some(name) { name } else { feature.name };
                format!("{name} is {}, and cannot become {}: {general}", current.value(feature, None), wanted.value)
            }
            (Refusal::RuleName, Command::ActivateFeature(wanted)) => match current.rule_name(feature) {
                Some(held) if name == feature.name => format!(
                    "{name} has the rule {held}, which an unnamed rule cannot replace: begin the file with `rule NAME`. To \
                     take that rule's name away instead, add `upgrades {}`",
                    current.value(feature, None)
                ),
                _ if name == feature.name => format!("{name} can only have a named rule: use order_rule"),
                None if feature.rule_slot() == Some(0) && current.features.order_rules[0] != 0 => format!(
                    "{name} would replace the unnamed rule: to give that rule this name, add `upgrades {}`",
                    current.features.order_rules[0]
                ),
                _ => format!("{} cannot become {}: {general}", feature.name, wanted.value),
            },
            (Refusal::RuleBudget, Command::ActivateFeature(wanted)) => {
                over_budget(feature, &wanted.value, current).unwrap_or_else(|| general.to_owned())
            }
            (Refusal::FeatureFinal, _) => format!("{name} is final: its value cannot change"),
            (Refusal::FeatureNeeds, Command::FinaliseFeature(_)) => {
                format!("{name} needs {needed}: finalise that feature first")
            }
            (Refusal::FeatureNeeds, _) => {
                format!("{name} needs {needed}: activate that first, or schedule it for the same time")
            }
            (Refusal::FeatureNeeded, _) if name == "rules_2" => {
                "a rule of version 2 is in force, previous, scheduled or unconfirmed: see `lockstep rule show`, and first \
                 deploy a rule of version 1 twice, or run `lockstep feature revert order_rule --default`. If a named rule \
                 has replaced it, deploy that rule again".to_owned()
            }
            (Refusal::FeatureNeeded, _) if name == "named_rules" => {
                "a named rule is in force, previous, scheduled or unconfirmed: see `lockstep rule show`, and first \
                 switch each one off with `lockstep feature revert NAME --default`. To clear a previous one, deploy the \
                 unnamed rule again. One rule can keep its state (docs/how-to/several-rules.md#go-back-to-one-rule)".to_owned()
            }
            (Refusal::FeatureNeeded, _) => dependent_remedy(feature, current).unwrap_or_else(|| general.to_owned()),
            (Refusal::FeatureScope, _) if symbol.is_some() && !feature.per_instrument => {
                format!("{name} applies to the whole venue: omit `--symbol`")
            }
            (Refusal::FeatureMember, Command::ActivateFeature(wanted)) => {
                let blocker = super::blocking_node(&current.members, feature, &wanted.without);
                blocker.map_or_else(|| general.to_owned(), |member| members::explained(member, feature))
            }
            _ => general.to_owned(),
        }
    }

    /// Describes what is in force after a command was applied. `applied` holds its records.
    pub fn outcome(
        &self,
        command: &Command,
        before: &FeatureSnapshot,
        after: &FeatureSnapshot,
        applied: &[Applied],
    ) -> Vec<String> {
        if let Some(pending) = after.pending_of(applied) {
            return pending_outcome(pending, before);
        }
        let Some((feature, symbol)) = target(command) else {
            let count = if after.needs_confirmation { "two operators" } else { "one operator" };
            return vec![format!("an activation needs {count} from now on")];
        };
        // A confirmation does not name the instrument.
        let confirmed = before.pending.as_ref().and_then(|pending| pending.feature.as_ref());
        let symbol = match command {
            Command::ConfirmFeature(_) => confirmed.and_then(|change| change.symbol.as_deref()),
            _ => symbol,
        };
        if let (Command::ConfirmFeature(_), Some(PendingChange { rule_fields: Some(set), .. })) =
            (command, &before.pending)
        {
            return vec![format!("confirmed: {}", set.text())];
        }
        let scope = symbol.map_or_else(String::new, |symbol| format!(" for {symbol}"));
        // The revert of the upgrade that has named a rule puts the unnamed one in force.
        let is_unnamed = after.rule_name(feature).is_none() && after.features.value(feature) != 0;
        let name = format!("{}{scope}", before.name_in(command).filter(|_| !is_unnamed).unwrap_or(feature.name));
        let [old, new] = [before, after].map(|current| current.value(feature, symbol));
        let was = before.state(feature);
        let is = after.state(feature);
        let is_revert = matches!(command, Command::RevertFeature(_));
        let mut lines = Vec::new();
        match is.planned {
            Some(planned) if symbol.is_none() && was.planned != is.planned => {
                let plan = self.plan(feature, &planned);
                lines.push(format!("{name} will be {plan}; until then it is {new}"));
            }
            _ if after.is_final(feature) && !before.is_final(feature) => {
                lines.push(format!("{name} is {new} permanently"));
            }
            _ if old == new => lines.push(format!("{name} is {new}, as before")),
            _ if is_revert && symbol.is_none() && is.active.is_none() => {
                lines.push(format!("{name} is {new}, as without the feature; it was {old}"));
            }
            _ => lines.push(format!("{name} is {new}; it was {old}")),
        }
        if before.features.instrument_limits && !after.features.instrument_limits {
            lines.push("the limits of all instruments are deleted; an activation does not restore them".to_owned());
        }
        if let Some(slot) = feature.rule_slot() {
            let to = match is.planned {
                Some(planned) if was.planned != is.planned => planned.value.unwrap_or(0) as u32,
                _ => after.features.order_rules[slot],
            };
            let verb = if to == after.features.order_rules[slot] { "is" } else { "will be" };
            lines.extend(lost_rule_state(before, slot, to, verb));
        }
        let own = after.overrides(feature);
        if symbol.is_none() && !own.is_empty() {
            let own = own.iter().map(|own| format!("{} {}", own.symbol, own.value));
            let own = own.collect::<Vec<_>>().join(", ");
            let until = if after.is_final(feature) { "until they are retired" } else { "`--symbol` changes it" };
            lines.push(format!("instruments with another value keep it: {own}; {until}"));
        }
        if is_revert && before.pending.is_some() && after.pending.is_none() {
            lines.push("the pending change is withdrawn".to_owned());
        }
        if symbol.is_none() {
            lines.extend(self.venue_notes(command, feature, before, after));
        }
        lines
    }

    /// For a change of the whole venue's value: what it has replaced, and how it can be reverted.
    fn venue_notes(
        &self,
        command: &Command,
        feature: &'static Feature,
        before: &FeatureSnapshot,
        after: &FeatureSnapshot,
    ) -> Vec<String> {
        let [old, new] = [before, after].map(|current| current.value(feature, None));
        let was = before.state(feature);
        let is = after.state(feature);
        let mut lines = Vec::new();
        // A concurrent change by another operator must not be overwritten unnoticed.
        if matches!(command, Command::ActivateFeature(_))
            && let Some(active) = was.active
        {
            lines.push(format!("it was {old} {}", self.since(feature, active.since)));
            let had_guards = active.guards.iter().next().is_some();
            let has_none = is.active.is_some_and(|active| active.guards.is_empty());
            if had_guards && has_none && old == new {
                lines.push("its guards are removed".to_owned());
            } else if had_guards && has_none {
                lines.push(format!(
                    "the previous value's guards are removed: `lockstep feature activate {}={new} --guard …` sets new ones",
                    after.rule_name(feature).unwrap_or(feature.name)
                ));
            }
        }
        // Changing only the guards of the current value keeps a planned change.
        if let Some(planned) = was.planned
            && was.planned != is.planned
        {
            let plan = self.plan(feature, &planned);
            let since = self.since(feature, planned.since);
            lines.push(match is.planned {
                Some(_) => format!("it replaces a change to {plan}, scheduled {since}"),
                None => format!("the change to {plan} is cancelled; it was scheduled {since}"),
            });
        }
        if !matches!(command, Command::RevertFeature(_)) {
            let revert = revert_note(feature, is);
            let number = is.planned.and_then(|planned| planned.value).unwrap_or(after.features.value(feature));
            let rule = feature.rule_slot().and_then(|_| after.rule(number as u32));
            let upgraded = rule.and_then(|rule| rule.upgrades.filter(|_| rule.has_state && revert.is_some()));
            lines.extend(revert);
            lines.extend(upgraded.map(|old| {
                format!(
                    "a guard counts only orders that rule {old} would accept with the same state, so it does not notice \
                     a mistake in `next`, `on trade`, `on day` or `migrate`; `lockstep feature rehearse` shows those"
                )
            }));
        }
        lines
    }
}

/// Describes a change that awaits a second operator.
pub(super) fn pending_outcome(pending: &PendingChange, before: &FeatureSnapshot) -> Vec<String> {
    let name = pending.name();
    let mut lines = vec![format!(
        "it has no effect until another user confirms it within ten minutes: `lockstep feature confirm {name}`"
    )];
    if pending.action == PendingAction::Revert {
        lines.push(
            "one operator can only undo a feature's latest change, within 24 hours; every other revert needs two"
                .to_owned(),
        );
    }
    if let Some(replaced) = &before.pending {
        lines.push(format!("it replaces your pending `{}`, which can no longer be confirmed", command_of(replaced)));
    }
    if let Some(wanted) = &pending.feature
        && pending.action != PendingAction::SetRuleFields
        && let Some(slot) = Feature::of_name(&wanted.name).and_then(Feature::rule_slot)
    {
        lines.extend(
            wanted.value.parse::<u32>().into_iter().flat_map(|to| lost_rule_state(before, slot, to, "will be")),
        );
    }
    lines
}

/// The values that a feature can have for an instrument or for the venue, and how to get higher ones.
pub(super) fn range(feature: &Feature, highest: u64, symbol: Option<&str>, current: &FeatureSnapshot) -> String {
    let [lowest, highest] = [feature.lowest, highest].map(|value| feature_value(feature, value));
    let scope = symbol.map_or_else(String::new, |symbol| format!(" for {symbol}"));
    let remedy = match (symbol, current.features.instrument_limits) {
        _ if !feature.limits_orders() => "",
        (Some(_), true) => "",
        (None, true) => "; with `--symbol`, up to the instrument's own range",
        (_, false) => "; with `--symbol` and the feature instrument_limits, up to the instrument's own range",
    };
    format!("{} can be {lowest} to {highest}{scope}{remedy}", feature.name)
}

/// Names an active feature that needs this one, and the command that deactivates it.
fn dependent_remedy(feature: &Feature, current: &FeatureSnapshot) -> Option<String> {
    REGISTRY.iter().filter(|other| other.needs == feature.number).find_map(|other| {
        let scope = match current.state(other).active {
            Some(_) => String::new(),
            None => format!(" --symbol {}", current.overrides(other).first()?.symbol),
        };
        let name = feature.name;
        let other = current.rule_name(other).unwrap_or(other.name);
        Some(format!(
            "{other} is active, and needs {name}: first run `lockstep feature revert {other}{scope} --default`"
        ))
    })
}

/// Explains that rule `number` does not fit the budget of all rules.
fn over_budget(feature: &Feature, number: &str, current: &FeatureSnapshot) -> Option<String> {
    let size = current.rule(number.parse().ok()?)?.size;
    let others =
        current.reserved_operations.iter().sum::<usize>() - current.reserved_operations[feature.rule_slot()?];
    Some(format!(
        "the rule has {size} operations and literals, but the other rules take {others} of the {RULE_BUDGET} that all \
         may have. Each counts with the largest of its versions that are in force, previous or scheduled, which \
         `lockstep rule show` lists. Shorten this rule, or deploy a shorter version of another one twice"
    ))
}

/// Describes the state that is lost when rule `to` replaces the rule in a slot. 0 is no rule. `verb` is `is`, or
/// `will be` for a change that has not taken effect.
fn lost_rule_state(current: &FeatureSnapshot, slot: usize, to: u32, verb: &str) -> Vec<String> {
    let from = current.features.order_rules[slot];
    let upgrades = |new, old| current.rule(new).is_some_and(|rule| rule.upgrades == Some(old));
    let has_state = |number| current.rule(number).is_some_and(|rule| rule.has_state);
    let mut lines = Vec::new();
    let has_firm_state = |number| current.rule(number).is_some_and(|rule| rule.has_firm_state);
    if upgrades(from, to) && has_firm_state(from) && !has_firm_state(to) {
        lines.push(format!("the firms' state of rule {from} {verb} discarded, because rule {to} has none"));
    }
    if from == to || upgrades(from, to) || upgrades(to, from) {
        return lines;
    }
    if to < from && has_state(to) {
        lines.push(format!(
            "the state of rule {to} {verb} reset to its initial values, because rule {from} has no `upgrades {to}`"
        ));
    }
    if has_state(from) {
        let why = if to > from { format!(", because rule {to} has no `upgrades {from}`") } else { String::new() };
        lines.push(format!("the state of rule {from} {verb} discarded{why}; no revert or guard restores it"));
    }
    lines
}

/// The value that a guard would restore, unless the rest of the reply makes it clear.
fn revert_note(feature: &Feature, is: &FeatureState) -> Option<String> {
    let has_guards = |guards: &Guards| guards.iter().any(|guard| !guard.warn_only);
    if is.planned.is_some_and(|planned| has_guards(&planned.guards)) {
        return Some("its guards will restore the value in force before it".to_owned());
    }
    let active = is.active.as_ref().filter(|active| has_guards(&active.guards))?;
    let value = feature_value(feature, earlier_value(feature, active)?);
    let without = match active.earlier {
        PreviousValue::Value(_) => "",
        PreviousValue::Inactive | PreviousValue::Restored => ", as without the feature",
    };
    Some(format!("if a guard is exceeded, it reverts to {value}{without}"))
}

/// Explains an activation that was applied but is not in force, because it has already been
/// reverted.
pub(super) fn reverted_at_once(command: &Command, after: &FeatureSnapshot) -> Option<String> {
    let Command::ActivateFeature(wanted) = command else {
        return None;
    };
    let (feature, value) = super::parse_value(wanted).ok()?;
    let state = after.state(feature);
    let is_deferred_or_scoped = wanted.symbol.is_some() || after.pending.is_some() || wanted.at.is_some();
    let is_reverted = after.features.value(feature) != value && state.planned.is_none();
    (is_reverted && !is_deferred_or_scoped).then(|| {
        format!(
            "{} took effect but was immediately reverted by a guard or another operator; see `lockstep feature history`",
            feature.name
        )
    })
}

/// Replaces the reason of each refused record with one that includes the remedy.
pub(in crate::admin) fn explain(
    explainer: &Explainer<'_>,
    command: &Command,
    current: &FeatureSnapshot,
    applied: &mut [Applied],
) {
    let refused = applied.iter_mut().filter(|record| record.outcome == RecordOutcome::Refused);
    for reason in refused.filter_map(|record| record.reason.as_mut()) {
        let why = Refusal::ALL.iter().find(|why| why.text() == reason);
        if let Some(why) = why {
            *reason = explainer.refusal(*why, command, current);
        }
    }
}
