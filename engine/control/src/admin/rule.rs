//! Defines order rules, and shows them with their state. `feature.rs` activates and reverts them.

use super::context::CommandContext;
use super::views::{self, Page};
use lockstep_api::admin::protocol::{
    CommandResult, DefineRule, Problem, ProblemCode, RecordOutcome, RuleField, RuleStateView, RuleStatus, RuleValue,
    RuleView, ShowRuleState, SinceView,
};
use lockstep_core::{StateMachine, StoredRule};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::command as body;
use lockstep_record::{InstrumentId, Locate, PartTag, Policy, RECORD_LENGTH_MAX, RecordWriter, Source};
use lockstep_rule::{LANGUAGE_VERSION, Rule, Schema, State};

/// What the check of a new rule needs from the state.
struct Defined {
    is_enabled: bool,
    next_number: Option<u32>,
    schemas: Vec<(u32, Schema)>,
}

impl CommandContext {
    /// Checks the rule before it is logged, because the state machine's refusal has no line and column.
    pub(super) async fn define_rule(&mut self, define: &DefineRule, identity: &str) -> Result<CommandResult, Problem> {
        let read = |machine: &StateMachine, result: &mut Option<Defined>| {
            *result = Some(Defined {
                is_enabled: machine.features().rules,
                next_number: machine.next_rule_number(),
                schemas: machine.rules().iter().map(|stored| (stored.number, *stored.rule.schema())).collect(),
            });
        };
        let defined = self.queries.ask(None, read).await.flatten().ok_or_else(views::timed_out)?;
        let number = defined.check(&define.source).map_err(|why| Problem::new(ProblemCode::Refused, why))?;
        let mut result = CommandResult::from(self.apply(&[record(number, &define.source)], identity).await);
        if result.count(RecordOutcome::Applied) != 0 {
            result.rule = Some(number);
        }
        Ok(result)
    }
}

impl Defined {
    /// Returns the number of the new rule, or why it is refused.
    fn check(&self, source: &str) -> Result<u32, String> {
        if !self.is_enabled {
            return Err("the feature `rules` is not active: run `lockstep feature activate rules=on`".to_owned());
        }
        let schema_of = |wanted| self.schemas.iter().find(|(number, _)| *number == wanted).map(|(_, schema)| *schema);
        Rule::check(source.as_bytes(), schema_of).map_err(|error| error.to_string())?;
        let restart = "all rule numbers are used: revert the feature `rules` and activate it again";
        self.next_number.ok_or_else(|| restart.to_owned())
    }
}

/// The source must have passed the check, which limits its length.
fn record(number: u32, source: &str) -> Vec<u8> {
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let body = body::DefineRule { rule: number, language: LANGUAGE_VERSION, _reserved: [0; 2] };
    let mut writer = RecordWriter::new(&mut out, Source::default(), &body);
    // If `rules` is reverted meanwhile, the record is unknown, and a part with the policy `Halt` would stop every node.
    let length = writer.part(PartTag::RULE_SOURCE, Policy::Reject, source.as_bytes()).finish();
    out.truncate(length);
    out
}

pub(super) async fn all(queries: &EngineQueries) -> Result<Vec<RuleView>, Problem> {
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
        language: LANGUAGE_VERSION.into(),
        upgrades: rule.upgrades(),
        since: SinceView { sequence: since.sequence.0, timestamp: since.timestamp.0 },
        source: rule.source().to_owned(),
        fields: rule
            .schema()
            .fields()
            .map(|(name, kind)| RuleField { name: name.to_owned(), value_type: kind.to_string() })
            .collect(),
    };
    machine.rules().iter().map(view).collect()
}

/// A copy of an instrument's state, which the engine makes without allocating.
#[derive(Clone, Copy)]
struct InstrumentState {
    symbol: [u8; 8],
    rule: u32,
    schema: Schema,
    state: State,
}

impl InstrumentState {
    fn of(machine: &StateMachine, id: InstrumentId) -> Option<Self> {
        let stored = machine.rule_in_force()?;
        let state = *machine.rule_state(id)?;
        Some(Self { symbol: machine.instrument(id)?.symbol, rule: stored.number, schema: *stored.rule.schema(), state })
    }

    fn view(&self) -> RuleStateView {
        let values = self.schema.values(&self.state);
        let values = values.map(|(name, value)| RuleValue { name: name.to_owned(), value: value.to_string() });
        RuleStateView { symbol: views::text(&self.symbol), rule: self.rule, values: values.collect() }
    }
}

pub(super) async fn state(
    queries: &EngineQueries,
    request: &ShowRuleState,
    after: u32,
) -> Result<Page<RuleStateView>, Problem> {
    let (only, locates) = match &request.symbol {
        Some(symbol) => (Some(views::find_instrument(queries, symbol).await?), (0, 1)),
        None => (None, (after, views::capacity(queries).await?.instruments_max)),
    };
    let read = move |machine: &StateMachine, locate| {
        InstrumentState::of(machine, only.or_else(|| machine.instrument_at(Locate(locate)))?)
    };
    Ok(views::by_id(queries, locates, read).await?.map(InstrumentState::view))
}

/// The state of every instrument, in a state machine that a tool has replayed from the log.
pub fn rule_state_in(machine: &StateMachine) -> Vec<RuleStateView> {
    let states = machine.instruments().filter_map(|instrument| InstrumentState::of(machine, instrument.instrument));
    states.map(|state| state.view()).collect()
}
