//! Defines order rules, and shows them with their state. `feature.rs` activates and reverts them.

mod consent;

pub use consent::{check_state_is_kept, lost_fields};

use crate::admin::context::CommandContext;
use crate::admin::views::{self, Page};
use lockstep_admin_api::protocol::{
    CommandResult, DefineRule, Problem, ProblemCode, RecordOutcome, RuleField, RuleStateView, RuleStatus, RuleValue,
    RuleView, ShowRuleState, SinceView,
};
use lockstep_core::{Feature, Features, RULE_SLOTS, StateMachine, StoredRule};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::command as body;
use lockstep_record::{Body, FirmId, InstrumentId, Locate, PartTag, Policy, RECORD_LENGTH_MAX, RecordWriter, Source};
use lockstep_rule::{Rule, Schema, Schemas, Scope, State, Type};

/// Why a new rule is refused.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error("the feature `rules` is not active: run `lockstep feature activate rules=on`")]
    RulesInactive,
    #[error(transparent)]
    Invalid(lockstep_rule::Error),
    #[error("the rule's first statement needs the feature `{0}`: run `lockstep feature activate {0}=on`")]
    LanguageInactive(&'static str),
    #[error(transparent)]
    Name(#[from] NameReserved),
    #[error("all rule numbers are used: revert the feature `rules` and activate it again")]
    NumbersExhausted,
}

/// A rule has a name that the feature commands could not tell from another.
#[derive(Debug, thiserror::Error)]
#[error("a rule cannot be called `{0}`, because `lockstep feature` uses that name: choose another")]
pub struct NameReserved(String);

/// Checks the name of a new rule. The state machine cannot, because later releases have more features.
pub fn check_rule_name(name: Option<&str>) -> Result<(), NameReserved> {
    let reserved = name.filter(|name| *name == "operators" || Feature::of_name(name).is_some());
    reserved.map_or(Ok(()), |name| Err(NameReserved(name.to_owned())))
}

/// What the check of a new rule needs from the state.
struct Defined {
    features: Features,
    next_number: Option<u32>,
    schemas: Vec<(u32, Schemas)>,
}

impl CommandContext {
    /// Checks the rule before it is logged, because the state machine's refusal has no line and column.
    pub(crate) async fn define_rule(&mut self, define: &DefineRule, identity: &str) -> Result<CommandResult, Problem> {
        let read = |machine: &StateMachine, result: &mut Option<Defined>| {
            *result = Some(Defined {
                features: machine.features(),
                next_number: machine.next_rule_number(),
                schemas: machine.rules().iter().map(|stored| (stored.number, *stored.rule.schemas())).collect(),
            });
        };
        let defined = self.queries.ask(None, read).await.flatten().ok_or_else(views::timed_out)?;
        let (number, rule) =
            defined.check(&define.source).map_err(|why| Problem::new(ProblemCode::Refused, why.to_string()))?;
        let body = body::DefineRule { rule: number, language: rule.version() as u16, _reserved: [0; 2] };
        let record = record(&body, &[(PartTag::RULE_SOURCE, Policy::Reject, rule.source())]);
        let mut result = CommandResult::from(self.apply(&[record], identity).await);
        if result.count(RecordOutcome::Applied) != 0 {
            result.rule = Some(number);
        }
        Ok(result)
    }
}

impl Defined {
    /// Returns the new rule with its number, or why it is refused.
    fn check(&self, source: &str) -> Result<(u32, Rule), RuleError> {
        if !self.features.rules {
            return Err(RuleError::RulesInactive);
        }
        let schema_of = |wanted| self.schemas.iter().find(|(number, _)| *number == wanted).map(|(_, schema)| *schema);
        let rule = Rule::check(source.as_bytes(), schema_of).map_err(RuleError::Invalid)?;
        if let Some(feature) = Feature::of_language(rule.version()).filter(|it| self.features.value(it) == 0) {
            return Err(RuleError::LanguageInactive(feature.name));
        }
        check_rule_name(rule.name())?;
        let number = self.next_number.ok_or(RuleError::NumbersExhausted)?;
        Ok((number, rule))
    }
}

/// No part may have the policy `Halt`: if the feature is reverted meanwhile, the record is unknown, and would then stop
/// every node.
pub(super) fn record(body: &impl Body, parts: &[(PartTag, Policy, &str)]) -> Vec<u8> {
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let mut writer = RecordWriter::new(&mut out, Source::default(), body);
    for (tag, policy, text) in parts {
        assert_ne!(*policy, Policy::Halt);
        writer.part(*tag, *policy, text.as_bytes());
    }
    let length = writer.finish();
    out.truncate(length);
    out
}

pub(crate) async fn all(queries: &EngineQueries) -> Result<Vec<RuleView>, Problem> {
    let read = |machine: &StateMachine, rules: &mut Vec<RuleView>| *rules = rules_in(machine);
    queries.ask(Vec::new(), read).await.ok_or_else(views::timed_out)
}

/// The stored rules, by number.
pub fn rules_in(machine: &StateMachine) -> Vec<RuleView> {
    let view = |StoredRule { number, since, rule }: &StoredRule| {
        let (status, slot) = machine.rule_status(*number);
        RuleView {
            number: *number,
            name: rule.name().map(str::to_owned),
            status: match status {
                lockstep_core::RuleStatus::InForce => RuleStatus::InForce,
                lockstep_core::RuleStatus::Previous => RuleStatus::Previous,
                lockstep_core::RuleStatus::Planned => RuleStatus::Planned,
                lockstep_core::RuleStatus::Pending => RuleStatus::Pending,
                lockstep_core::RuleStatus::Unused => RuleStatus::Defined,
            },
            feature: slot.map(|slot| Feature::of_rule_slot(slot).name.to_owned()),
            size: Some(rule.size() as u32),
            language: rule.version() as u32,
            upgrades: rule.upgrades(),
            since: SinceView { sequence: since.sequence.0, timestamp: since.timestamp.0 },
            source: rule.source().to_owned(),
            fields: rule_fields(rule, Scope::Instrument),
            firm_fields: rule_fields(rule, Scope::Firm),
        }
    };
    machine.rules().iter().map(view).collect()
}

/// The inverse of [`rule_fields`]. The source cannot serve, because it cannot be checked again once the rule that it
/// upgrades is evicted. `None` if the view has a type that this release lacks.
pub fn rule_schemas(rule: &RuleView) -> Option<Schemas> {
    let kind = |field: &RuleField| [Type::Number, Type::Bool].into_iter().find(|it| it.to_string() == field.value_type);
    let schema = |fields: &[RuleField]| {
        let fields: Option<Vec<_>> = fields.iter().map(|field| Some((field.name.as_str(), kind(field)?))).collect();
        Schema::of_fields(fields?)
    };
    Some(Schemas([schema(&rule.fields)?, schema(&rule.firm_fields)?]))
}

/// The names and types of a rule's state fields in one scope.
pub fn rule_fields(rule: &Rule, scope: Scope) -> Vec<RuleField> {
    let fields = rule.schemas()[scope].fields();
    fields.map(|(name, kind)| RuleField { name: name.to_owned(), value_type: kind.to_string() }).collect()
}

/// A copy of an instrument's or a firm's state, which the engine makes without allocating.
#[derive(Clone, Copy)]
struct StateCopy {
    symbol: [u8; 8],
    firm: Option<[u8; 4]>,
    rule: u32,
    schema: Schema,
    state: State,
}

impl StateCopy {
    fn of_instrument(machine: &StateMachine, slot: usize, id: InstrumentId) -> Option<Self> {
        let stored = machine.rule_in_force(slot)?;
        let schema = stored.rule.schemas()[Scope::Instrument];
        let state = machine.rule_state(slot, id)?;
        Some(Self { symbol: machine.instrument(id)?.symbol, firm: None, rule: stored.number, schema, state })
    }

    fn of_firm(machine: &StateMachine, slot: usize, id: u32) -> Option<Self> {
        let stored = machine.rule_in_force(slot)?;
        let schema = stored.rule.schemas()[Scope::Firm];
        let (code, state) = machine.firm_rule_state(slot, FirmId(id))?;
        Some(Self { symbol: [b' '; 8], firm: Some(code), rule: stored.number, schema, state })
    }

    fn view(&self) -> RuleStateView {
        let values = self.schema.values(&self.state);
        let values = values.map(|(name, value)| RuleValue { name: name.to_owned(), value: value.to_string() });
        let firm = self.firm.map(|code| views::text(&code));
        RuleStateView { symbol: views::text(&self.symbol), firm, rule: self.rule, values: values.collect() }
    }
}

pub(crate) async fn state(
    queries: &EngineQueries,
    request: &ShowRuleState,
    after: u32,
) -> Result<Page<RuleStateView>, Problem> {
    let number = request.rule;
    let slot = move |machine: &StateMachine| number.map_or(Some(0), |number| slot_in_force(machine, number));
    if request.firms {
        let ids = (after, views::capacity(queries).await?.firms_max);
        let read = move |machine: &StateMachine, id| StateCopy::of_firm(machine, slot(machine)?, id);
        return Ok(views::by_id(queries, ids, read).await?.map(StateCopy::view));
    }
    let (only, locates) = match &request.symbol {
        Some(symbol) => (Some(views::find_instrument(queries, symbol).await?), (0, 1)),
        None => (None, (after, views::capacity(queries).await?.instruments_max)),
    };
    let read = move |machine: &StateMachine, locate| {
        StateCopy::of_instrument(machine, slot(machine)?, only.or_else(|| machine.instrument_at(Locate(locate)))?)
    };
    Ok(views::by_id(queries, locates, read).await?.map(StateCopy::view))
}

/// The slot in which the rule with this number is in force.
pub(super) fn slot_in_force(machine: &StateMachine, number: u32) -> Option<usize> {
    (0..RULE_SLOTS).find(|slot| machine.rule_in_force(*slot).is_some_and(|stored| stored.number == number))
}

/// The state of every instrument and firm under each rule, in a state machine that a tool has replayed from the log.
pub fn rule_state_in(machine: &StateMachine) -> Vec<RuleStateView> {
    let states = (0..RULE_SLOTS).flat_map(|slot| {
        let instruments = machine.instruments().map(move |it| StateCopy::of_instrument(machine, slot, it.instrument));
        instruments.chain(machine.firms().map(move |it| StateCopy::of_firm(machine, slot, it.firm.0)))
    });
    states.flatten().map(|state| state.view()).collect()
}
