//! `rule set`: gives fields of a rule's state new values, for one firm or instrument.

use super::rule::{record, slot_in_force};
use crate::admin::commands::feature::{self, symbol_of};
use crate::admin::context::CommandContext;
use crate::admin::engine_state::EngineState;
use crate::admin::records::{malformed, unambiguous_firm_id};
use crate::admin::views;
use lockstep_admin_api::protocol::{
    Command, CommandResult, Problem, ProblemCode, RecordOutcome, RuleValue, SetRuleFields,
};
use lockstep_core::{Feature, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::command as body;
use lockstep_record::{FirmId, InstrumentId, PartTag, Policy};
use lockstep_rule::{Rule, Scope, State};
use lockstep_runtime::notation::escaped;

/// The ids in the record. One of them is 0.
#[derive(Clone, Copy)]
struct Owner {
    firm: FirmId,
    instrument: InstrumentId,
}

/// The rule that a command addresses, and the state that it changes.
struct Target {
    slot: usize,
    rule: Rule,
    /// The rule's name, or `order_rule`.
    label: String,
    scope: Scope,
    state: State,
    /// As in `firm ALFA`.
    owner: String,
}

impl CommandContext {
    /// Checks the values before they are logged, because the state machine's refusal names no field.
    pub(crate) async fn set_rule_fields(
        &mut self,
        set: &SetRuleFields,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        let owner = Owner::find(&self.queries, set).await?;
        let number = set.rule;
        let read = move |machine: &StateMachine, found: &mut _| *found = Some(Target::find(machine, number, owner));
        let target = self.queries.ask(None, read).await.flatten().ok_or_else(views::timed_out)??;
        if target.label != set.name {
            let (label, meant) = (&target.label, escaped(&set.name));
            return Err(refused(format!(
                "rule {number} is {label}, not {meant}; nothing was set. See `lockstep rule show`"
            )));
        }
        let changes = target.changes(&set.values)?;
        // The log gets each value in its shortest form, which is never too long for a record.
        let text = Vec::from_iter(changes.iter().map(|[name, _, new]| format!("{name}={new}"))).join(" ");
        let body = body::SetRuleFields {
            feature: Feature::of_rule_slot(target.slot).number,
            rule: number,
            firm: owner.firm.0,
            instrument: owner.instrument.0,
        };
        let before = feature::FeatureSnapshot::now(&self.queries).await?;
        let parts = [(PartTag::RULE_FIELDS, Policy::Reject, &*text), (PartTag::RULE_NAME, Policy::Ignore, &set.name)];
        let mut result = CommandResult::from(self.apply(&[record(&body, &parts)], identity).await);
        self.explain_request(&Command::SetRuleFields(set.clone()), &before, &mut result).await;
        if result.count(RecordOutcome::Applied) != 0 && !result.pending {
            let Target { label, owner, .. } = &target;
            let note = |[name, old, new]: &[String; 3]| format!("{name} of {label} is {new} for {owner}; it was {old}");
            result.notes.extend(changes.iter().map(note));
        }
        Ok(result)
    }
}

impl Owner {
    async fn find(queries: &EngineQueries, set: &SetRuleFields) -> Result<Owner, Problem> {
        let nobody = Owner { firm: FirmId(0), instrument: InstrumentId(0) };
        match (&set.firm, &set.symbol) {
            (Some(firm), None) => {
                let state = EngineState::new(queries);
                let id = unambiguous_firm_id(firm, &state).await;
                if state.has_failed() { Err(views::timed_out()) } else { Ok(Owner { firm: FirmId(id?), ..nobody }) }
            }
            (None, Some(symbol)) => Ok(Owner { instrument: views::find_instrument(queries, symbol).await?, ..nobody }),
            _ => Err(malformed("name either one firm or one symbol".to_owned())),
        }
    }
}

impl Target {
    fn find(machine: &StateMachine, number: u32, owner: Owner) -> Result<Self, Problem> {
        if !machine.features().named_rules {
            let what =
                "setting a field needs the feature `named_rules`: run `lockstep feature activate named_rules=on`";
            return Err(refused(what.to_owned()));
        }
        let slot = slot_in_force(machine, number).ok_or_else(|| not_in_force(machine, number))?;
        let (scope, state, owner) = if let Some(symbol) = symbol_of(machine, owner.instrument) {
            (Scope::Instrument, machine.rule_state(slot, owner.instrument), symbol)
        } else {
            let firm = machine.firm_of(owner.firm.0).ok_or_else(|| views::unknown_firm(&owner.firm.0.to_string()))?;
            let state = machine.firm_rule_state(slot, owner.firm).map(|(_, state)| state);
            (Scope::Firm, state, format!("firm {}", views::text(&firm.code)))
        };
        let stored = machine.rule_in_force(slot).expect("the slot has the rule");
        Ok(Self {
            slot,
            rule: stored.rule.clone(),
            label: stored.label().to_owned(),
            scope,
            state: state.unwrap_or_default(),
            owner,
        })
    }

    /// The name, the present value and the new value of each field.
    fn changes(&self, values: &[RuleValue]) -> Result<Vec<[String; 3]>, Problem> {
        if values.is_empty() {
            return Err(malformed("name at least one field with its value".to_owned()));
        }
        let mut changes: Vec<[String; 3]> = Vec::new();
        for RuleValue { name, value } in values {
            let text = format!("{name}={value}");
            let invalid = |why: String| refused(format!("`{}`: {why}; nothing was set", escaped(&text)));
            let old = self.value(name, &self.state).ok_or_else(|| invalid(self.why_unknown(name)))?;
            if changes.iter().any(|[earlier, ..]| earlier == name) {
                return Err(invalid("the field is named twice".to_owned()));
            }
            if value.contains([' ', '=']) {
                return Err(invalid("write one value for each field".to_owned()));
            }
            let state = self.rule.assigned(self.scope, self.state, text.as_bytes());
            let state = state.map_err(|error| invalid(why_invalid(&error.problem)))?;
            changes.push([name.clone(), old, self.value(name, &state).expect("the field exists")]);
        }
        Ok(changes)
    }

    fn value(&self, name: &str, state: &State) -> Option<String> {
        let mut values = self.rule.schemas()[self.scope].values(state);
        values.find(|(field, _)| *field == name).map(|(_, value)| value.to_string())
    }

    fn why_unknown(&self, name: &str) -> String {
        let names = |scope| Vec::from_iter(self.rule.schemas()[scope].fields().map(|(name, _)| name));
        let (own, other, option) = match self.scope {
            Scope::Firm => ("a firm", Scope::Instrument, "each instrument has this field, so use --symbol"),
            Scope::Instrument => ("an instrument", Scope::Firm, "each firm has this field, so use --firm"),
        };
        match &names(self.scope)[..] {
            _ if names(other).contains(&name) => option.to_owned(),
            [] => format!("the rule has no fields for {own}"),
            known => format!("the rule has no such field; those of {own} are {}", known.join(", ")),
        }
    }
}

fn why_invalid(problem: &lockstep_rule::Problem) -> String {
    use lockstep_rule::Problem::{Expected, InvalidNumber};
    match problem {
        Expected(what, _) if what == "a number" || what.contains("true") => format!("the value must be {what}"),
        InvalidNumber => format!("{problem}: {}", problem.help()),
        _ => "the value must be one number, such as -1_000.5, or `true` or `false`".to_owned(),
    }
}

/// Names the version that is in force instead, if there is one.
fn not_in_force(machine: &StateMachine, number: u32) -> Problem {
    let meant = machine.rules().iter().find(|stored| stored.number == number);
    let mut in_force = machine.rules_in_force();
    let instead = in_force.find(|stored| meant.is_some_and(|meant| meant.label() == stored.label()));
    let instead = instead.map_or_else(String::new, |it| format!(", because {} is now rule {}", it.label(), it.number));
    refused(format!("rule {number} is not in force{instead}; nothing was set. See `lockstep rule show`"))
}

fn refused(what: String) -> Problem {
    Problem::new(ProblemCode::Refused, what)
}
