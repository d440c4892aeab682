//! `lockstep rule …`: checks, deploys and shows order rules, and sets their fields. `lockstep feature` reverts,
//! confirms and rehearses them.

use super::connection::NodeConnection;
use super::feature::{Source, change, report, warn_if_stale};
use super::rule_state::{inheriting_state, with_consent_checked};
use super::{ClientOptions, print, table, with_verification_hint};
use crate::journal::parse_setting;
use crate::output::{print_error, shown};
use crate::rule::{diagnostic, read};
use clap::{ArgGroup, Args, Subcommand};
use lockstep_admin_api::protocol::{
    Command, CommandResult, DefineRule, FeatureValue, FirmView, IdOrName, InstrumentView, RecordOutcome, RuleStateView,
    RuleStatus, RuleValue, RuleView, SetRuleFields, ShowRuleState,
};
use lockstep_control::admin::{check_rule_name, rule_fields, rule_schemas, rule_state_in, rules_in};
use lockstep_rule::{Rule, Scope};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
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
    /// It replaces the rule that has the same `rule NAME`, and leaves the others alone. It keeps that rule's state if
    /// it has all of its fields, or names it in `upgrades`. Otherwise it needs --discard-state.
    ///
    /// It requires the feature `rules`, and for a named rule `named_rules`. `feature revert NAME` undoes it; a rule
    /// without a name is called `order_rule` there (docs/how-to/rules.md).
    Deploy(Deployment),
    /// Set fields of a rule's state for one firm or instrument
    ///
    /// It requires the feature `named_rules`, and the same approval as a deployment (docs/how-to/set-rule-field.md).
    Set(Assignment),
    /// List the stored rules, and show the source and the state of those in force
    Show {
        /// Show only the rule with this number, or the versions of the rule with this name
        rule: Option<IdOrName>,
    },
}

#[derive(Args)]
#[command(group(ArgGroup::new("owner").required(true)))]
struct Assignment {
    /// The rule's name, or `order_rule` if it has none
    name: String,
    /// The number of its version in force, from `rule show`. Each version has its own, so the values cannot reach
    /// another
    #[arg(value_name = "NUMBER", value_parser = parse_rule_number)]
    rule: u32,
    /// The fields and their new values, which take effect together
    #[arg(value_name = "FIELD=VALUE", required = true, value_parser = parse_assignment)]
    values: Vec<RuleValue>,
    /// The firm, by code or id
    #[arg(long, group = "owner")]
    firm: Option<IdOrName>,
    /// The instrument's symbol or name
    #[arg(long, group = "owner")]
    symbol: Option<String>,
}

fn parse_rule_number(text: &str) -> Result<u32, &'static str> {
    text.parse()
        .map_err(|_| "give the rule's number, which `lockstep rule show` lists; the name alone could mean any version")
}

fn parse_assignment(text: &str) -> Result<RuleValue, &'static str> {
    let (name, value) = parse_setting(text).map_err(|_| "write it as FIELD=VALUE, such as blocked=false")?;
    Ok(RuleValue { name, value })
}

#[derive(Args)]
#[command(mut_arg("symbol", |arg| arg.hide(true)))]
struct Deployment {
    /// The rule's source (docs/reference/rule-language.md)
    file: PathBuf,
    #[command(flatten)]
    activation: FeatureValue,
    /// Discard state of the replaced rule for good: all of it, or with `upgrades`, the fields that this one drops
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
        Subcommands::Set(Assignment { name, rule, values, firm, symbol }) => {
            let set = SetRuleFields {
                name: name.clone(),
                rule: *rule,
                firm: firm.clone(),
                symbol: symbol.clone(),
                values: values.clone(),
            };
            change(options, Command::SetRuleFields(set), source.node()?)
        }
        Subcommands::Show { rule } => show(options, rule.as_ref(), &mut source),
    }
}

/// Checks a file, and prints the diagnostic if it is refused. Calls `stored` only if the rule upgrades another.
fn check(path: &Path, stored: impl FnOnce() -> Result<Vec<RuleView>, Fatal>) -> Result<Rule, Fatal> {
    let source = read(path)?;
    let mut failure = None;
    let checked = Rule::check(&source, |number| match stored() {
        Ok(rules) => rules.iter().find(|rule| rule.number == number).and_then(rule_schemas),
        Err(why) => {
            let message = format!("cannot look up rule {number}, which {} upgrades: {why}", shown(path));
            failure = Some(Fatal::new(why.code, message));
            None
        }
    });
    let rule = checked.map_err(|error| {
        failure.unwrap_or_else(|| {
            print_error(diagnostic::render(path, &source, &error));
            Fatal::new(ExitCode::CheckFailed, format!("{} is not a valid rule; nothing was done", shown(path)))
        })
    })?;
    check_rule_name(rule.name()).map_err(|why| Fatal::new(ExitCode::CheckFailed, why.to_string()))?;
    Ok(rule)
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
    let checked = json!({
        "name": rule.name(), "size": rule.size(), "upgrades": rule.upgrades(), "fields": fields,
        "firm_fields": firm_fields, "warnings": warnings,
    });
    print(options, &checked, || {
        let upgrades = rule.upgrades().map_or_else(String::new, |old| format!(", and can upgrade rule {old}"));
        let state = table::rule::fields(&fields, &firm_fields);
        format!("{} is valid{upgrades}; size: {}; state: {state}\n", shown(file), rule.size())
    })
}

fn deploy(options: &ClientOptions, deployment: &Deployment, source: &mut Source<'_>) -> Result<(), Fatal> {
    let Deployment { file, activation, discard_state } = deployment;
    if activation.symbol.is_some() {
        let what = "a rule applies to the whole venue: omit `--symbol`, and test `symbol` in the rule";
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    let node = source.node()?;
    let rules: Vec<RuleView> = node.view(Command::ShowRules)?;
    let rule = check(file, || Ok(rules.clone()))?;
    let rule = if *discard_state { rule } else { inheriting_state(options, rule, &rules)? };
    warn_of_unknown_names(&rule, source);
    let node = source.node()?;
    let number = define(options, &rule, node)?;
    let name = rule.name().unwrap_or("order_rule").to_owned();
    let wanted = FeatureValue { name, value: number.to_string(), discard_state: *discard_state, ..activation.clone() };
    let command = with_consent_checked(Command::ActivateFeature(wanted), node)?;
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
        notes.extend(other_rules(&rule, &rules));
        report(options, &CommandResult { notes, rule: Some(number), ..result })
    });
    activated.map_err(|mut why| {
        if why.code == ExitCode::CheckFailed {
            why.message += &format!(". {} is stored as rule {number}, but is not in force", shown(file));
        }
        hint(why)
    })
}

/// Names the rules in force that this one does not replace, in case the operator expects that it does.
fn other_rules(rule: &Rule, stored: &[RuleView]) -> Option<String> {
    let is_replaced = |it: &RuleView| it.name.as_deref() == rule.name() || Some(it.number) == rule.upgrades();
    let others = stored.iter().filter(|it| it.status == RuleStatus::InForce && !is_replaced(it));
    let others = Vec::from_iter(others.map(table::rule::title));
    (!others.is_empty()).then(|| format!("also in force, and unchanged: {}", others.join(", ")))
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

fn show(options: &ClientOptions, wanted: Option<&IdOrName>, source: &mut Source<'_>) -> Result<(), Fatal> {
    let mut rules = stored_rules(source)?;
    if let Some(wanted) = wanted {
        rules.retain(|rule| match wanted {
            IdOrName::Id(number) => rule.number == *number,
            IdOrName::Name(name) => rule.name.as_deref().unwrap_or("order_rule") == name,
        });
        if rules.is_empty() {
            let what =
                format!("no rule {} is stored; `lockstep rule show` lists the rules", escaped(&wanted.to_string()));
            return Err(Fatal::new(ExitCode::CheckFailed, what));
        }
    }
    let mut state = Vec::new();
    match source {
        Source::Node(node) => {
            for rule in rules.iter().filter(|rule| rule.status == RuleStatus::InForce) {
                // A node of release 0.4.0 has only the unnamed rule, and takes no number.
                let query = ShowRuleState { rule: rule.name.as_ref().map(|_| rule.number), ..ShowRuleState::default() };
                state.extend(node.view::<Vec<RuleStateView>>(Command::ShowRuleState(query.clone()))?);
                if !rule.firm_fields.is_empty() {
                    let firms = ShowRuleState { firms: true, ..query };
                    state.extend(node.view::<Vec<RuleStateView>>(Command::ShowRuleState(firms))?);
                }
            }
        }
        Source::Log(machine) => state = rule_state_in(machine),
    }
    state.retain(|entry| wanted.is_none() || rules.iter().any(|rule| rule.number == entry.rule));
    let is_one = matches!(wanted, Some(IdOrName::Id(_)));
    print(options, &json!({"rules": rules, "state": state}), || table::rule::show(&rules, is_one, &state))
}
