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
        [
            rule.number.to_string(),
            status(rule.status).to_owned(),
            upgrades,
            fields(&rule.fields, &rule.firm_fields),
            stored,
        ]
    }));
    let is_wanted = |rule: &&RuleView| number == Some(rule.number) || rule.status == RuleStatus::InForce;
    let Some(rule) = rules.iter().find(is_wanted) else {
        return format!("{list}\nno rule is in force\n");
    };
    let mut text = format!("{list}\n{}", source(rule));
    for (heading, fields, is_firm) in [("symbol", &rule.fields, false), ("firm", &rule.firm_fields, true)] {
        // The rule may have been swapped between the queries.
        let rows: Vec<_> = state.iter().filter(|it| it.rule == rule.number && it.firm.is_some() == is_firm).collect();
        if rows.is_empty() || fields.is_empty() {
            continue;
        }
        let names = fields.iter().map(|field| field.name.as_str());
        let mut values = Table::new([heading].into_iter().chain(names)).align_numbers();
        for row in rows {
            let name = row.firm.as_ref().unwrap_or(&row.symbol);
            values.row([name].into_iter().chain(row.values.iter().map(|field| &field.value)));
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
pub fn fields(instrument: &[RuleField], firm: &[RuleField]) -> String {
    let text = |field: &RuleField, scope: &str| format!("{}: {}{scope}", field.name, field.value_type);
    let fields: Vec<_> =
        instrument.iter().map(|it| text(it, "")).chain(firm.iter().map(|it| text(it, " per firm"))).collect();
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
