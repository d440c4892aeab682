//! `lockstep rule …`: checks, deploys and shows order rules. `lockstep feature` reverts, confirms and rehearses them.

use super::connection::NodeConnection;
use super::feature::{Source, report, warn_if_stale};
use super::rule_state::{check_state_is_kept, in_force_with_state, would_discard};
use super::{ClientOptions, print, table, with_verification_hint};
use crate::output::{print_error, shown};
use crate::rule::{carrying_state, check};
use clap::{Args, Subcommand};
use lockstep_api::admin::protocol::{
    Command, CommandResult, DefineRule, FeatureValue, FirmView, InstrumentView, RecordOutcome, RuleStateView, RuleView,
    ShowRuleState,
};
use lockstep_control::admin::{rule_fields, rule_state_in, rules_in};
use lockstep_rule::{Rule, Scope};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub struct RuleArguments {
    #[command(flatten)]
    pub(super) options: ClientOptions,
    /// Serve `check` and `show` by replaying the log in this data directory, instead of querying a running node
    #[arg(long, value_name = "DIR", global = true, conflicts_with_all = ["config", "socket"])]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Subcommand)]
enum Subcommands {
    /// Type-check a rule; changes nothing
    ///
    /// It needs no node, unless the rule has `upgrades N`: its migrations are checked against the stored rule N. With a
    /// node, it warns about firms and symbols that the venue does not have. The exit code is 1 if the rule is invalid.
    Check {
        /// The rule's source (docs/reference/rule-language.md)
        file: PathBuf,
    },
    /// Type-check a rule, store it under the next number, and put it in force
    ///
    /// It keeps the state of the rule in force if it has all of that rule's fields, or names it in `upgrades`.
    /// Otherwise it needs --discard-state.
    ///
    /// It requires the feature `rules`. The last step is `feature activate order_rule=NUMBER`, so
    /// `feature revert order_rule` undoes it (docs/how-to/rules.md).
    Deploy(Deployment),
    /// List the stored rules, and show the source and the state of the one in force
    Show {
        /// Show only this rule, with its source
        number: Option<u32>,
    },
}

#[derive(Args)]
#[command(mut_arg("symbol", |arg| arg.hide(true)))]
struct Deployment {
    /// The rule's source (docs/reference/rule-language.md)
    file: PathBuf,
    #[command(flatten)]
    activation: FeatureValue,
    /// Discard for good whatever state of the rule in force this one does not take over
    #[arg(long)]
    discard_state: bool,
}

pub fn rule(arguments: &RuleArguments) -> Result<(), Fatal> {
    let options = &arguments.options;
    let mut source = Source::new(options, arguments.dir.as_deref())?;
    match &arguments.command {
        Subcommands::Check { file } => {
            let rule = check(file, || stored_rules(&mut source))?;
            print_checked(options, file, &rule, &warn_of_unknown_names(&rule, &mut source))
        }
        Subcommands::Deploy(deployment) => deploy(options, deployment, &mut source),
        Subcommands::Show { number } => show(options, *number, &mut source),
    }
}

fn stored_rules(source: &mut Source<'_>) -> Result<Vec<RuleView>, Fatal> {
    match source {
        Source::Node(node) => {
            warn_if_stale(node);
            node.view(Command::ShowRules)
        }
        Source::Log(machine) => Ok(rules_in(machine)),
    }
}

/// Prints and returns a warning for each firm or symbol in the rule that can never match. It may be defined later, so
/// that is no error.
fn warn_of_unknown_names(rule: &Rule, source: &mut Source<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (scope, noun) in [(Scope::Instrument, "symbol"), (Scope::Firm, "firm")] {
        if rule.names(scope).next().is_none() {
            continue;
        }
        match known_names(source, scope) {
            Ok(known) => {
                let unknown = rule.names(scope).filter(|name| !known.iter().any(|it| it == name));
                let warning = |name| {
                    format!(
                        "the venue has no {noun} \"{name}\"; `lockstep admin show {}s` lists them",
                        if scope == Scope::Firm { "firm" } else { "instrument" }
                    )
                };
                warnings.extend(unknown.map(warning));
            }
            Err(why) => warnings.push(format!("the rule's {noun}s were not compared with the venue's: {why}")),
        }
    }
    warnings.iter().for_each(|warning| print_error(format!("warning: {warning}")));
    warnings
}

fn known_names(source: &mut Source<'_>, scope: Scope) -> Result<Vec<String>, Fatal> {
    let text = |padded: &[u8]| String::from_utf8_lossy(padded.trim_ascii_end()).into_owned();
    Ok(match (source, scope) {
        (Source::Log(machine), Scope::Instrument) => machine.instruments().map(|it| text(&it.symbol)).collect(),
        (Source::Log(machine), Scope::Firm) => machine.firms().map(|it| text(&it.code)).collect(),
        (Source::Node(node), Scope::Instrument) => {
            node.view::<Vec<InstrumentView>>(Command::ShowInstruments)?.into_iter().map(|it| it.symbol).collect()
        }
        (Source::Node(node), Scope::Firm) => {
            node.view::<Vec<FirmView>>(Command::ShowFirms)?.into_iter().map(|it| it.code).collect()
        }
    })
}

fn print_checked(options: &ClientOptions, file: &Path, rule: &Rule, warnings: &[String]) -> Result<(), Fatal> {
    let [fields, firm_fields] = Scope::ALL.map(|scope| rule_fields(rule, scope));
    let checked =
        json!({"upgrades": rule.upgrades(), "fields": fields, "firm_fields": firm_fields, "warnings": warnings});
    print(options, &checked, || {
        let upgrades = rule.upgrades().map_or_else(String::new, |old| format!(", and can upgrade rule {old}"));
        format!("{} is valid{upgrades}; state: {}\n", shown(file), table::rule::fields(&fields, &firm_fields))
    })
}

/// Rewrites `rule`, which has no `upgrades`, so that it takes over the state of `in_force`. Fails if state would be
/// lost.
fn inheriting_state(
    options: &ClientOptions,
    rule: &Rule,
    in_force: &RuleView,
    stored: &[RuleView],
) -> Result<Rule, Fatal> {
    if options.idempotency_key.is_some() {
        // An earlier attempt may have put this rule in force. The repetition must then send the same source.
        let predecessor = stored.iter().find(|other| Some(other.number) == in_force.upgrades);
        let rewritten = predecessor.and_then(|predecessor| carrying_state(rule, predecessor));
        let as_first_sent = rewritten.unwrap_or_else(|| rule.clone());
        if as_first_sent.source() == in_force.source {
            return Ok(as_first_sent);
        }
    }
    carrying_state(rule, in_force).ok_or_else(|| would_discard(in_force))
}

fn deploy(options: &ClientOptions, deployment: &Deployment, source: &mut Source<'_>) -> Result<(), Fatal> {
    let Deployment { file, activation, discard_state } = deployment;
    if activation.symbol.is_some() {
        let what = "a rule applies to the whole venue: omit `--symbol`, and test `symbol` in the rule";
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    let node = source.node()?;
    let rules: Vec<RuleView> = node.view(Command::ShowRules)?;
    let mut rule = check(file, || Ok(rules.clone()))?;
    if !discard_state
        && rule.upgrades().is_none()
        && let Some(in_force) = in_force_with_state(&rules)
    {
        rule = inheriting_state(options, &rule, in_force, &rules)?;
    }
    warn_of_unknown_names(&rule, source);
    let node = source.node()?;
    let number = define(options, &rule, node)?;
    let wanted = FeatureValue { name: "order_rule".to_owned(), value: number.to_string(), ..activation.clone() };
    if !discard_state {
        check_state_is_kept(&wanted, node)?;
    }
    let command = Command::ActivateFeature(wanted);
    let hint = with_verification_hint(&command);
    let activated = node.view(command).and_then(|mut result: CommandResult| {
        let mut notes = vec![format!("{} is stored as rule {number}", shown(file))];
        if let [record] = &result.records[..]
            && record.outcome == RecordOutcome::Applied
            && !result.pending
            && activation.at.is_none()
        {
            let state = match rule.upgrades() {
                Some(old) => format!("the state migrated from rule {old}"),
                None => "its initial state".to_owned(),
            };
            notes.push(format!("it took effect after record {}, with {state}", record.sequence));
        }
        notes.append(&mut result.notes);
        report(options, &CommandResult { notes, rule: Some(number), ..result })
    });
    activated.map_err(|mut why| {
        if why.code == ExitCode::CheckFailed {
            why.message += &format!(". {} is stored as rule {number}, but is not in force", shown(file));
        }
        hint(why)
    })
}

/// Stores a rule in the log, and returns its number.
fn define(options: &ClientOptions, rule: &Rule, node: &mut NodeConnection<'_>) -> Result<u32, Fatal> {
    let command = Command::DefineRule(DefineRule { source: rule.source().to_owned() });
    let hint = with_verification_hint(&command);
    let result: CommandResult = node.view(command).map_err(&hint)?;
    if let Some(number) = result.rule {
        return Ok(number);
    }
    report(options, &result).map_err(hint)?;
    let what = "the rule of the earlier attempt is no longer stored: omit `--idempotency-key`";
    Err(Fatal::new(ExitCode::CheckFailed, what))
}

fn show(options: &ClientOptions, number: Option<u32>, source: &mut Source<'_>) -> Result<(), Fatal> {
    let mut rules = stored_rules(source)?;
    if let Some(number) = number {
        rules.retain(|rule| rule.number == number);
        if rules.is_empty() {
            let what = format!("no rule {number} is stored; `lockstep rule show` lists the rules");
            return Err(Fatal::new(ExitCode::CheckFailed, what));
        }
    }
    let mut state: Vec<RuleStateView> = match source {
        Source::Node(node) => {
            let mut state: Vec<_> = node.view(Command::ShowRuleState(ShowRuleState::default()))?;
            if rules.iter().any(|rule| !rule.firm_fields.is_empty()) {
                let firms = ShowRuleState { symbol: None, firms: true };
                state.extend(node.view::<Vec<RuleStateView>>(Command::ShowRuleState(firms))?);
            }
            state
        }
        Source::Log(machine) => rule_state_in(machine),
    };
    state.retain(|entry| number.is_none_or(|number| number == entry.rule));
    print(options, &json!({"rules": rules, "state": state}), || table::rule::show(&rules, number, &state))
}
