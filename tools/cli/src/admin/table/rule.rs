//! Formats order rules and their state.

use crate::rule::diagnostic::printable;
use lockstep_api::admin::protocol::{RuleField, RuleStateView, RuleStatus, RuleView};
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;

/// Lists the rules, followed by the source and the state of rule `number`, or else of the rule in force.
pub fn show(rules: &[RuleView], number: Option<u32>, state: &[RuleStateView]) -> String {
    if rules.is_empty() {
        return "no rule is stored; `lockstep rule deploy FILE` adds one\n".to_owned();
    }
    let mut list = Table::new(["rule", "status", "upgrades", "state", "stored at"]).align_numbers();
    list.extend(rules.iter().map(|rule| {
        let upgrades = rule.upgrades.map_or_else(String::new, |old| old.to_string());
        let stored = format!("{}, record {}", Utc(rule.since.timestamp), rule.since.sequence);
        [rule.number.to_string(), status(rule.status).to_owned(), upgrades, fields(&rule.fields), stored]
    }));
    let is_wanted = |rule: &&RuleView| number == Some(rule.number) || rule.status == RuleStatus::InForce;
    let Some(rule) = rules.iter().find(is_wanted) else {
        return format!("{list}\nno rule is in force\n");
    };
    let mut text = format!("{list}\n{}", source(rule));
    // The rule may have been swapped between the two queries.
    let state: Vec<_> = state.iter().filter(|instrument| instrument.rule == rule.number).collect();
    if !state.is_empty() && !rule.fields.is_empty() {
        let names = rule.fields.iter().map(|field| field.name.as_str());
        let mut values = Table::new(["symbol"].into_iter().chain(names)).align_numbers();
        for instrument in state {
            values.row([&instrument.symbol].into_iter().chain(instrument.values.iter().map(|field| &field.value)));
        }
        text += &format!("\n{values}");
    }
    text
}

/// A rule's source, indented under a heading.
pub fn source(rule: &RuleView) -> String {
    let mut text = format!("source of rule {}:\n", rule.number);
    text.extend(printable(rule.source.as_bytes()).lines().map(|line| format!("    {line}\n")));
    text
}

/// The names and types of a rule's state fields.
pub fn fields(fields: &[RuleField]) -> String {
    let fields: Vec<_> = fields.iter().map(|field| format!("{}: {}", field.name, field.value_type)).collect();
    if fields.is_empty() { "none".to_owned() } else { fields.join(", ") }
}

fn status(status: RuleStatus) -> &'static str {
    match status {
        RuleStatus::InForce => "in force",
        RuleStatus::Previous => "previous",
        RuleStatus::Planned => "scheduled",
        RuleStatus::Pending => "awaiting confirmation",
        RuleStatus::Defined => "unused",
    }
}
