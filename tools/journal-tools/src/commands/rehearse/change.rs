//! The change to rehearse. It is validated like an activation at the end of the rehearsed range.

use super::RehearseArguments;
use crate::print::output::Failure;
use lockstep_api::admin::protocol::{FeatureValue, Problem};
use lockstep_api::proposals::instrument_named;
use lockstep_command::rule::diagnostic;
use lockstep_control::admin::{check_in, symbol_of};
use lockstep_core::{Feature, RuleRefusal, StateMachine};
use lockstep_record::InstrumentId;
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::{NotationError, escaped, parse_feature_value};
use std::path::{Path, PathBuf};

/// The feature whose value is the number of the rule in force.
const ORDER_RULE: &str = "order_rule";

/// A change as the command line states it.
pub struct Wanted<'a> {
    pub feature: &'static Feature,
    symbol: Option<String>,
    value: WantedValue<'a>,
}

enum WantedValue<'a> {
    Text(&'a str),
    RuleFile { path: &'a Path, source: Vec<u8> },
}

/// Why a change cannot be rehearsed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error("{}", describe_refusal(path, content, refusal))]
    Rule { path: PathBuf, content: Vec<u8>, refusal: Box<RuleRefusal> },
    #[error("{}", .0.message)]
    Invalid(Problem),
    #[error("the activation would be refused: {}", escaped(reason))]
    Refused { reason: String },
    #[error("no instrument {symbol:?}")]
    UnknownInstrument { symbol: String },
    #[error(transparent)]
    Value(#[from] NotationError),
}

fn describe_refusal(path: &Path, content: &[u8], refusal: &RuleRefusal) -> String {
    match refusal {
        RuleRefusal::Invalid(error) => diagnostic::render(path, content, error),
        _ => format!("{} would be refused: {refusal}", path.display()),
    }
}

impl<'a> Wanted<'a> {
    /// Fails on what is wrong regardless of the log, before the replay begins.
    pub fn new(arguments: &'a RehearseArguments) -> Result<Self, Failure> {
        let (name, value) = match (&arguments.setting, &arguments.rule) {
            (Some((name, value)), _) => (name.as_str(), WantedValue::Text(value)),
            (None, Some(path)) => {
                (ORDER_RULE, WantedValue::RuleFile { path, source: lockstep_command::rule::read(path)? })
            }
            (None, None) => unreachable!("the parser requires one of them"),
        };
        let feature = Feature::of_name(name).ok_or_else(|| {
            let message = format!("this binary has no feature {}; see `lockstep feature list`", escaped(name));
            Failure::new(ExitCode::CheckFailed, message)
        })?;
        Ok(Self { feature, symbol: arguments.symbol.clone(), value })
    }

    /// Fails with the reason for which `end` would refuse the activation. A rule file is added to `end`.
    pub fn validate(self, end: &mut StateMachine) -> Result<Change, ChangeError> {
        let Self { feature, symbol, value } = self;
        let (value, file) = match value {
            WantedValue::Text(text) => (text.to_owned(), None),
            WantedValue::RuleFile { path, source } => match end.rehearse_rule(&source) {
                Ok(number) => (number.to_string(), Some(path.display().to_string())),
                Err(refusal) => {
                    let refusal = Box::new(refusal);
                    return Err(ChangeError::Rule { path: path.to_owned(), content: source, refusal });
                }
            },
        };
        // A change is rehearsed before the nodes are upgraded, so they need not support it yet.
        let without = end.members().iter().map(|member| member.report.node).collect();
        let wanted = FeatureValue { name: feature.name.to_owned(), value, symbol, without, ..FeatureValue::default() };
        let checked = check_in(end, &wanted).map_err(ChangeError::Invalid)?;
        if let Some(reason) = checked.refusal {
            return Err(ChangeError::Refused { reason });
        }
        let named = |symbol: &String| instrument_named(end, format!("{symbol:32}").as_bytes().try_into().ok()?);
        let instrument = match &wanted.symbol {
            Some(symbol) => named(symbol).ok_or_else(|| ChangeError::UnknownInstrument { symbol: symbol.clone() })?,
            None => InstrumentId(0),
        };
        let value = parse_feature_value(feature, &wanted.value)?;
        let rule = end.rules().iter().find(|stored| feature.name == ORDER_RULE && u64::from(stored.number) == value);
        let rule = rule.map(|stored| RuleSource {
            text: stored.rule.source().to_owned(),
            defined_at: if file.is_some() { u64::MAX } else { stored.since.sequence.0 },
        });
        let symbol = symbol_of(end, instrument);
        let after = file.unwrap_or(checked.after);
        Ok(Change { feature, instrument, symbol, value, rule, before: checked.before, after })
    }
}

struct RuleSource {
    text: String,
    /// Sequence of the record that defines it; `u64::MAX` = none.
    defined_at: u64,
}

pub struct Change {
    pub feature: &'static Feature,
    /// 0 = the whole venue.
    pub instrument: InstrumentId,
    pub symbol: Option<String>,
    value: u64,
    /// The rule that `value` names, until the second state machine has it.
    rule: Option<RuleSource>,
    /// The recorded and the rehearsed value, as an operator writes them.
    pub before: String,
    pub after: String,
}

impl Change {
    /// Makes the change. Returns false if it is in force already, or not possible yet: the instrument or a required
    /// feature may come later in the log.
    pub fn rehearse(&mut self, machine: &mut StateMachine) -> bool {
        // A rule is usually defined after the orders on which it is rehearsed. It may get another number here.
        if let Some(rule) = self.rule.as_ref().filter(|rule| machine.last_sequence().0 < rule.defined_at) {
            let Ok(number) = machine.rehearse_rule(rule.text.as_bytes()) else {
                return false;
            };
            self.value = number.into();
        }
        self.rule = None;
        machine.rehearse(self.feature, self.instrument, self.value).is_ok()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("`{argument}`: write it as NAME=VALUE, such as quantity_max=50000")]
pub struct InvalidSetting {
    argument: String,
}

/// Splits `NAME=VALUE`.
pub fn parse_setting(text: &str) -> Result<(String, String), InvalidSetting> {
    let invalid = || InvalidSetting { argument: text.to_owned() };
    let (name, value) = text.split_once('=').ok_or_else(invalid)?;
    Ok((name.to_owned(), value.to_owned()))
}
