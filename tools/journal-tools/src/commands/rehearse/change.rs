//! The change to rehearse. It is validated like an activation at the end of the rehearsed range.

use super::RehearseArguments;
use crate::print::output::Failure;
use lockstep_admin_api::protocol::{FeatureValue, Problem};
use lockstep_cli_common::rule::diagnostic;
use lockstep_config::proposals::instrument_named;
use lockstep_control::admin::{NameReserved, check_in, check_rule_name, feature_in, symbol_of};
use lockstep_core::{Feature, FeatureState, RULE_SLOTS, RuleRefusal, StateMachine};
use lockstep_record::InstrumentId;
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::{NotationError, escaped, parse_feature_value};
use std::path::{Path, PathBuf};

/// The number of a rule that the second state machine gets without a record. No rule of the log has it.
const REHEARSED_RULE: u32 = u32::MAX;

/// A change as the command line states it.
pub enum Wanted<'a> {
    /// `name` is a feature's, or a stored rule's.
    Setting {
        name: &'a str,
        value: &'a str,
        symbol: Option<String>,
    },
    RuleFile {
        path: &'a Path,
        source: Vec<u8>,
    },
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
    Name(#[from] NameReserved),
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
        match (&arguments.setting, &arguments.rule) {
            // The value of a rule is a number.
            (Some((name, value)), _) if Feature::of_name(name).is_none() && value.parse::<u32>().is_err() => {
                let message = format!("this binary has no feature {}; see `lockstep feature list`", escaped(name));
                Err(Failure::new(ExitCode::CheckFailed, message))
            }
            (Some((name, value)), _) => Ok(Self::Setting { name, value, symbol: arguments.symbol.clone() }),
            (None, Some(path)) => Ok(Self::RuleFile { path, source: lockstep_cli_common::rule::read(path)? }),
            (None, None) => unreachable!("the parser requires one of them"),
        }
    }

    /// The feature that the change would set in `end`, with its value. A rule file is added to `end`.
    pub fn resolve(self, end: &mut StateMachine) -> Result<Resolved, ChangeError> {
        let rule_number = end.next_rule_number().unwrap_or(u32::MAX);
        let (name, value, symbol, file) = match self {
            Self::Setting { name, value, symbol } => (name.to_owned(), value.to_owned(), symbol, None),
            Self::RuleFile { path, source } => {
                let content = end.source_as_deployed(&source).map_or(source, String::into_bytes);
                match end.rehearse_rule(&content, rule_number) {
                    Ok(stored) => {
                        check_rule_name(stored.rule.name())?;
                        (stored.label().to_owned(), rule_number.to_string(), None, Some(path.display().to_string()))
                    }
                    Err(why) => {
                        return Err(ChangeError::Rule { path: path.to_owned(), content, refusal: Box::new(why) });
                    }
                }
            }
        };
        let mut wanted = FeatureValue { name, value, symbol, ..FeatureValue::default() };
        let feature = feature_in(end, &mut wanted).map_err(ChangeError::Invalid)?;
        Ok(Resolved { feature, wanted, file })
    }
}

/// A change whose feature is known.
pub struct Resolved {
    pub feature: &'static Feature,
    wanted: FeatureValue,
    /// The path of a rule that was never sent.
    file: Option<String>,
}

impl Resolved {
    /// Moves a named rule that replaces no other to the free slot for which `last_change` is the earliest. The range
    /// begins at that change, and should not be cut short because another rule has left a slot recently.
    pub fn use_longest_free_slot<T: Ord>(&mut self, end: &StateMachine, last_change: impl Fn(&Feature) -> T) {
        let is_free = |feature: &&Feature| end.feature_state(feature) == FeatureState::default();
        let rule = end.rules().iter().find(|stored| self.wanted.value.parse() == Ok(stored.number));
        if self.feature.rule_slot().is_some()
            && is_free(&self.feature)
            && rule.is_some_and(|it| it.rule.name().is_some())
        {
            let free = (0..RULE_SLOTS).map(Feature::of_rule_slot).filter(is_free);
            self.feature = free.min_by_key(|feature| last_change(feature)).unwrap_or(self.feature);
            self.feature.name.clone_into(&mut self.wanted.name);
        }
    }

    /// Fails with the reason for which `end` would refuse the activation.
    pub fn validate(self, end: &StateMachine) -> Result<Change, ChangeError> {
        let Self { feature, wanted, file } = self;
        // A change is rehearsed before the nodes are upgraded, so they need not support it yet.
        let without = end.members().iter().map(|member| member.report.node).collect();
        let wanted = FeatureValue { without, ..wanted };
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
        let rule = end.rules().iter().find(|stored| feature.rule_slot().is_some() && u64::from(stored.number) == value);
        let rule = rule.map(|stored| RuleSource {
            text: stored.rule.source().to_owned(),
            defined_at: if file.is_some() { u64::MAX } else { stored.since.sequence.0 },
        });
        let symbol = symbol_of(end, instrument);
        let after = file.unwrap_or(checked.after);
        Ok(Change { feature, name: checked.name, instrument, symbol, value, rule, before: checked.before, after })
    }
}

struct RuleSource {
    text: String,
    /// Sequence of the record that defines it; `u64::MAX` = none.
    defined_at: u64,
}

pub struct Change {
    pub feature: &'static Feature,
    /// That of the rule, if it has one, or else that of the feature.
    pub name: String,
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
        // A rule is usually defined after the orders on which it is rehearsed.
        if let Some(rule) = self.rule.as_ref().filter(|rule| machine.last_sequence().0 < rule.defined_at) {
            if machine.rehearse_rule(rule.text.as_bytes(), REHEARSED_RULE).is_err() {
                return false;
            }
            self.value = REHEARSED_RULE.into();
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
