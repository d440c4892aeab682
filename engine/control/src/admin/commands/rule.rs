//! Defines order rules, and shows them with their state. `feature.rs` activates and reverts them.

use crate::admin::context::CommandContext;
use crate::admin::views::{self, Page};
use lockstep_api::admin::protocol::{
    CommandResult, DefineRule, Problem, ProblemCode, RecordOutcome, RuleField, RuleStateView, RuleStatus, RuleValue,
    RuleView, ShowRuleState, SinceView,
};
use lockstep_core::{StateMachine, StoredRule};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::command as body;
use lockstep_record::{FirmId, InstrumentId, Locate, PartTag, Policy, RECORD_LENGTH_MAX, RecordWriter, Source};
use lockstep_rule::{Rule, Schema, Schemas, Scope, State, Version};

/// Why a new rule is refused.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error("the feature `rules` is not active: run `lockstep feature activate rules=on`")]
    RulesInactive,
    #[error(transparent)]
    Invalid(lockstep_rule::Error),
    #[error("version 2 needs the feature `rules_2`: run `lockstep feature activate rules_2=on`")]
    Version2Inactive,
    #[error("all rule numbers are used: revert the feature `rules` and activate it again")]
    NumbersExhausted,
}

/// What the check of a new rule needs from the state.
struct Defined {
    is_enabled: bool,
    has_version_2: bool,
    next_number: Option<u32>,
    schemas: Vec<(u32, Schemas)>,
}

impl CommandContext {
    /// Checks the rule before it is logged, because the state machine's refusal has no line and column.
    pub(crate) async fn define_rule(&mut self, define: &DefineRule, identity: &str) -> Result<CommandResult, Problem> {
        let read = |machine: &StateMachine, result: &mut Option<Defined>| {
            *result = Some(Defined {
                is_enabled: machine.features().rules,
                has_version_2: machine.features().rules_2,
                next_number: machine.next_rule_number(),
                schemas: machine.rules().iter().map(|stored| (stored.number, *stored.rule.schemas())).collect(),
            });
        };
        let defined = self.queries.ask(None, read).await.flatten().ok_or_else(views::timed_out)?;
        let (number, rule) =
            defined.check(&define.source).map_err(|why| Problem::new(ProblemCode::Refused, why.to_string()))?;
        let mut result = CommandResult::from(self.apply(&[record(number, &rule)], identity).await);
        if result.count(RecordOutcome::Applied) != 0 {
            result.rule = Some(number);
        }
        Ok(result)
    }
}

impl Defined {
    /// Returns the new rule with its number, or why it is refused.
    fn check(&self, source: &str) -> Result<(u32, Rule), RuleError> {
        if !self.is_enabled {
            return Err(RuleError::RulesInactive);
        }
        let schema_of = |wanted| self.schemas.iter().find(|(number, _)| *number == wanted).map(|(_, schema)| *schema);
        let rule = Rule::check(source.as_bytes(), schema_of).map_err(RuleError::Invalid)?;
        if rule.version() == Version::Two && !self.has_version_2 {
            return Err(RuleError::Version2Inactive);
        }
        let number = self.next_number.ok_or(RuleError::NumbersExhausted)?;
        Ok((number, rule))
    }
}

fn record(number: u32, rule: &Rule) -> Vec<u8> {
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let body = body::DefineRule { rule: number, language: rule.version() as u16, _reserved: [0; 2] };
    let mut writer = RecordWriter::new(&mut out, Source::default(), &body);
    // If `rules` is reverted meanwhile, the record is unknown, and a part with the policy `Halt` would stop every node.
    let length = writer.part(PartTag::RULE_SOURCE, Policy::Reject, rule.source().as_bytes()).finish();
    out.truncate(length);
    out
}

pub(crate) async fn all(queries: &EngineQueries) -> Result<Vec<RuleView>, Problem> {
    let read = |machine: &StateMachine, rules: &mut Vec<RuleView>| *rules = rules_in(machine);
    queries.ask(Vec::new(), read).await.ok_or_else(views::timed_out)
}

/// The stored rules, by number.
pub fn rules_in(machine: &StateMachine) -> Vec<RuleView> {
    let view = |StoredRule { number, since, rule }: &StoredRule| RuleView {
        number: *number,
        status: match machine.rule_status(*number) {
            lockstep_core::RuleStatus::InForce => RuleStatus::InForce,
            lockstep_core::RuleStatus::Previous => RuleStatus::Previous,
            lockstep_core::RuleStatus::Planned => RuleStatus::Planned,
            lockstep_core::RuleStatus::Pending => RuleStatus::Pending,
            lockstep_core::RuleStatus::Unused => RuleStatus::Defined,
        },
        language: rule.version() as u32,
        upgrades: rule.upgrades(),
        since: SinceView { sequence: since.sequence.0, timestamp: since.timestamp.0 },
        source: rule.source().to_owned(),
        fields: rule_fields(rule, Scope::Instrument),
        firm_fields: rule_fields(rule, Scope::Firm),
    };
    machine.rules().iter().map(view).collect()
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
    fn of_instrument(machine: &StateMachine, id: InstrumentId) -> Option<Self> {
        let stored = machine.rule_in_force()?;
        let schema = stored.rule.schemas()[Scope::Instrument];
        let state = machine.rule_state(id)?;
        Some(Self { symbol: machine.instrument(id)?.symbol, firm: None, rule: stored.number, schema, state })
    }

    fn of_firm(machine: &StateMachine, id: u32) -> Option<Self> {
        let stored = machine.rule_in_force()?;
        let schema = stored.rule.schemas()[Scope::Firm];
        let (code, state) = machine.firm_rule_state(FirmId(id))?;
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
    if request.firms {
        let ids = (after, views::capacity(queries).await?.firms_max);
        return Ok(views::by_id(queries, ids, StateCopy::of_firm).await?.map(StateCopy::view));
    }
    let (only, locates) = match &request.symbol {
        Some(symbol) => (Some(views::find_instrument(queries, symbol).await?), (0, 1)),
        None => (None, (after, views::capacity(queries).await?.instruments_max)),
    };
    let read = move |machine: &StateMachine, locate| {
        StateCopy::of_instrument(machine, only.or_else(|| machine.instrument_at(Locate(locate)))?)
    };
    Ok(views::by_id(queries, locates, read).await?.map(StateCopy::view))
}

/// The state of every instrument and firm, in a state machine that a tool has replayed from the log.
pub fn rule_state_in(machine: &StateMachine) -> Vec<RuleStateView> {
    let instruments = machine.instruments().filter_map(|it| StateCopy::of_instrument(machine, it.instrument));
    let firms = machine.firms().filter_map(|it| StateCopy::of_firm(machine, it.firm.0));
    instruments.chain(firms).map(|state| state.view()).collect()
}
