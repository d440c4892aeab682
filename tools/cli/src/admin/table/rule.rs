//! Formats order rules and their state.

use crate::rule::diagnostic::printable;
use lockstep_admin_api::protocol::{RuleField, RuleStateView, RuleStatus, RuleView};
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{Table, escaped};

/// Lists the rules, followed by the source and the state of those in force, in the order in which they decide. With
/// `is_one`, the only rule is shown in full whatever its status.
pub fn show(rules: &[RuleView], is_one: bool, state: &[RuleStateView]) -> String {
    if rules.is_empty() {
        return "no rule is stored; `lockstep rule deploy FILE` adds one\n".to_owned();
    }
    let mut list = Table::new(["name", "rule", "status", "upgrades", "size", "state", "stored at"]).align_numbers();
    list.extend(rules.iter().map(|rule| {
        let [upgrades, size] = [rule.upgrades, rule.size].map(|it| it.map_or_else(String::new, |it| it.to_string()));
        let stored = format!("{}, record {}", Utc(rule.since.timestamp), rule.since.sequence);
        [
            rule.name.clone().unwrap_or_else(|| "-".to_owned()),
            rule.number.to_string(),
            status(rule.status).to_owned(),
            upgrades,
            size,
            fields(&rule.fields, &rule.firm_fields),
            stored,
        ]
    }));
    let mut shown = Vec::from_iter(rules.iter().filter(|rule| is_one || rule.status == RuleStatus::InForce));
    if shown.is_empty() {
        return format!("{list}\nnone of these rules is in force\n");
    }
    shown.sort_by_key(|rule| &rule.name);
    shown.into_iter().fold(list.to_string(), |text, rule| format!("{text}\n{}", in_full(rule, state)))
}

fn in_full(rule: &RuleView, state: &[RuleStateView]) -> String {
    let mut text = source(rule);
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
    let mut text = format!("source of {}:\n", title(rule));
    text.extend(printable(rule.source.as_bytes()).lines().map(|line| format!("    {line}\n")));
    text
}

/// As in `rule 7 (throttle)`.
pub fn title(rule: &RuleView) -> String {
    let name = rule.name.as_ref().map_or_else(String::new, |name| format!(" ({})", escaped(name)));
    format!("rule {}{name}", rule.number)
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
