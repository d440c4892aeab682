//! Formats the replies to feature commands.

use super::pairs;
use lockstep_admin_api::protocol::{
    FeatureChecked, FeatureGuard, FeatureOperators, FeatureOrders, FeatureTime, FeatureValue, FeatureView, IdOrName,
    NodeCapabilities, PendingAction, PendingChange, PendingTransfer,
};
use lockstep_core::Feature;
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{duration, escaped, feature_value};

pub fn list(features: &[FeatureView]) -> String {
    let mut table = Table::new(["feature", "value", "active", "description"]).align_numbers();
    table.extend(features.iter().map(|f| {
        let mut active = match f.since {
            Some(_) if f.is_final => "final".to_owned(),
            Some(_) => "yes".to_owned(),
            None => "no".to_owned(),
        };
        if f.planned.is_some() {
            active += ", change scheduled";
        }
        if f.pending.is_some() {
            active += ", awaiting confirmation";
        }
        if !f.instruments.is_empty() {
            active += &format!(", overridden for {} instruments", f.instruments.len());
        }
        let value = if is_no_limit(&f.name, &f.value) { "no limit" } else { &f.value };
        vec![name_with_rule(f), value.to_owned(), active, f.description.clone()]
    }));
    match &corrections_off(features)[..] {
        [] => table.to_string(),
        off => format!("{table}\ncorrections that are off: {}\n{CORRECTIONS_REMEDY}\n", off.join(", ")),
    }
}

/// As in `order_rule_2 (throttle)`.
fn name_with_rule(f: &FeatureView) -> String {
    f.rule_name.as_ref().map_or_else(|| f.name.clone(), |rule| format!("{} ({})", f.name, escaped(rule)))
}

pub const CORRECTIONS_REMEDY: &str = "each of these features fixes known faults. Read \
    docs/reference/corrections.md, notify participants, then run `lockstep feature activate NAME=on` for each";

/// The corrections of this release that are off. A node of an earlier release does not list them all.
pub fn corrections_off(features: &[FeatureView]) -> Vec<&'static str> {
    let is_on = |it: &Feature| features.iter().any(|view| view.name == it.name && view.value == feature_value(it, 1));
    Feature::corrections().filter(|it| !is_on(it)).map(|it| it.name).collect()
}

fn limits_orders(name: &str) -> Option<&'static Feature> {
    Feature::of_name(name).filter(|feature| feature.limits_orders())
}

/// Returns whether a value only looks like a limit: it leaves every instrument its own range, which may be wider.
fn is_no_limit(name: &str, value: &str) -> bool {
    limits_orders(name).is_some_and(|feature| feature_value(feature, feature.default) == value)
}

fn annotated(name: &str, value: &str) -> String {
    let note = if is_no_limit(name, value) { " (no limit)" } else { "" };
    format!("{}{note}", escaped(value))
}

fn guard(guard: &FeatureGuard) -> String {
    let reason = guard.reason.map(|code| format!(" 0x{code:02X}"));
    let what = format!("{:?}{}", guard.counts, reason.unwrap_or_default());
    let mut text = format!("{what} > {} in {}", guard.threshold, duration(guard.window_ns));
    text.extend(guard.firms.map(|firms| format!(" from {firms} or more firms")));
    text.extend(guard.lifetime_ns.map(|ns| format!(" for {}", duration(ns))));
    if guard.warn_only {
        text += " (warn only)";
    }
    text
}

pub fn one(f: &FeatureView) -> String {
    let since = f.since.map_or("no".to_owned(), |since| {
        let at = Utc(since.timestamp);
        format!("since {at}, after record {}", since.sequence)
    });
    let since = if f.is_final { format!("{since}, final") } else { since };
    let own = f.instruments.iter();
    let own: Vec<String> = own
        .map(|own| {
            let before = own.previous.as_ref().map(|value| format!(" (before: {value})"));
            format!("{} {}{}", escaped(&own.symbol), own.value, before.unwrap_or_default())
        })
        .collect();
    let mut guards: Vec<String> = f.guards.iter().map(guard).collect();
    guards.extend(f.guards_since.map(|since| format!("since {}", Utc(since))));
    let planned = f.planned.as_ref().map(|planned| {
        let at = match planned.at {
            FeatureTime::DayOpen => "when the next day opens".to_owned(),
            FeatureTime::Time(at) => format!("at {}", Utc(at)),
        };
        let guards = planned.guards.iter();
        let guards: String = guards.map(|one| format!(", then reverted by {}", guard(one))).collect();
        format!("{} {at}{guards}", planned.value)
    });
    let pending = f.pending.as_ref().map(pending_change);
    let none = || "none".to_owned();
    let wider = limits_orders(&f.name)
        .map_or("", |_| "; an override under instrument_limits: up to the instrument's own range");
    pairs(&[
        ("feature", name_with_rule(f)),
        ("description", f.description.clone()),
        ("value", annotated(&f.name, &f.value)),
        ("overrides", if own.is_empty() { none() } else { own.join(", ") }),
        ("active", since),
        ("guards", if guards.is_empty() { none() } else { guards.join(", ") }),
        ("previous value", f.previous.clone().unwrap_or_else(none)),
        ("scheduled", planned.unwrap_or_else(none)),
        ("awaiting confirmation", pending.unwrap_or_else(none)),
        ("default", annotated(&f.name, &f.default)),
        ("range", format!("{} to {}{wider}", f.min, f.max)),
        ("first release", f.release.clone()),
    ])
}

pub fn members(members: &[NodeCapabilities]) -> String {
    if members.is_empty() {
        // A running node always reports at least its own binary.
        return "none: no node has reported its release in this log\n".to_owned();
    }
    let names = |names: &[String], none: &str| match names {
        [] => none.to_owned(),
        names => names.join(", "),
    };
    let mut table = Table::new(["node", "release", "binary", "unsupported", "excepted"]).align_numbers();
    table.extend(members.iter().map(|m| {
        let unknown = || "not reported".to_owned();
        let binary = m.binary_hash.as_ref().map(|digits| digits.chars().take(12).collect());
        vec![
            m.node.to_string(),
            m.release.clone().unwrap_or_else(unknown),
            binary.unwrap_or_default(),
            names(&m.unsupported, "-"),
            names(&m.excepted, "-"),
        ]
    }));
    table.to_string()
}

/// Formats a pending change with its requester and expiry.
pub fn pending_change(change: &PendingChange) -> String {
    let by = escaped(&change.by);
    let until = Utc(change.until);
    let what = match (&change.feature, change.action) {
        (_, PendingAction::SetRuleFields) => set_fields(change),
        (Some(feature), PendingAction::Finalise) => {
            format!("finalise {}", escaped(&feature.value))
        }
        (Some(feature), PendingAction::Revert) => format!("revert to {}", wanted(feature)),
        (Some(feature), _) => wanted(feature),
        (None, _) => "return to a single operator".to_owned(),
    };
    format!("{what} by {by}, until {until}, record {}", change.record)
}

/// Describes a pending change to the operator who is about to confirm it.
pub fn request(change: &PendingChange) -> String {
    let what = change.feature.as_ref().map_or("return to a single operator".to_owned(), |feature| {
        let name = escaped(change.name());
        let value = wanted(feature);
        match change.action {
            PendingAction::Finalise => format!("finalise {name} at {value}"),
            PendingAction::Revert => format!("revert {name} to {value}"),
            PendingAction::SetRuleFields => set_fields(change),
            _ => format!("set {name} to {value}"),
        }
    });
    let by = escaped(&change.by);
    let until = Utc(change.until);
    format!("{by} has requested to {what}\nthe request is record {}, and expires at {until}", change.record)
}

fn set_fields(change: &PendingChange) -> String {
    change.rule_fields.iter().map(|set| format!("set {}", escaped(&set.text()))).collect()
}

/// Formats an activation, without the feature's name.
fn wanted(feature: &FeatureValue) -> String {
    let mut text = escaped(&feature.value).into_owned();
    if let Some(symbol) = &feature.symbol {
        text += &format!(" for {}", escaped(symbol));
    }
    match feature.at {
        Some(FeatureTime::DayOpen) => text += " when the next day opens",
        Some(FeatureTime::Time(at)) => text += &format!(" at {}", Utc(at)),
        None => {}
    }
    for one in &feature.guards {
        text += &format!(", reverted by {}", guard(one));
    }
    if feature.no_guards {
        text += ", without guards";
    }
    for node in &feature.without {
        text += &format!(", without node {node}");
    }
    text
}

pub fn operators(o: &FeatureOperators) -> String {
    let mut waiting = Vec::new();
    if let Some(pending) = &o.pending {
        waiting.push(match &pending.feature {
            Some(_) => format!("{}: {}", escaped(pending.name()), pending_change(pending)),
            None => pending_change(pending),
        });
    }
    waiting.extend(o.transfers.iter().map(pending_transfer));
    waiting.extend(o.more_transfers.map(|count| format!("{count} more, which are listed once these are decided")));
    if waiting.is_empty() {
        waiting.push("none".to_owned());
    }
    let mut rows = vec![("operators required", o.operators.to_string())];
    rows.extend(waiting.into_iter().map(|what| ("awaiting confirmation", what)));
    pairs(&rows)
}

/// The arguments of `lockstep admin` that confirm the transfer.
fn pending_transfer(transfer: &PendingTransfer) -> String {
    let PendingTransfer { from, to, amount, asset, id, .. } = transfer;
    let action = match (from.as_deref().map(IdOrName::argument), to.as_deref().map(IdOrName::argument)) {
        (Some(from), _) if transfer.booking => return format!("book-difference {from} -{amount} {asset} --id {id}"),
        (None, Some(to)) if transfer.booking => format!("book-difference {to}"),
        (Some(from), Some(to)) => format!("transfer {from} {to}"),
        (Some(from), None) => format!("withdraw {from}"),
        (None, to) => format!("deposit {}", to.unwrap_or_default()),
    };
    format!("{action} {amount} {asset} --id {id}")
}

pub fn checked(c: &FeatureChecked) -> String {
    let [before, after] = [&c.before, &c.after].map(|value| annotated(&c.name, value));
    let mut text = format!("{}: {before} -> {after}\n", escaped(&c.name));
    for warning in &c.warnings {
        text += &format!("{}\n", escaped(warning));
    }
    if let Some(checked_orders) = &c.orders {
        text += &orders(checked_orders);
    }
    if let Some(why) = &c.not_checked {
        text += &not_checked(why);
    }
    text
}

pub fn not_checked(why: &str) -> String {
    format!("live orders were not checked: {}\n", escaped(why))
}

/// Formats the effect of a feature on the live orders.
pub fn orders(o: &FeatureOrders) -> String {
    let mut text = format!("{} live orders checked, as of record {}", o.checked, o.sequence);
    if o.unmigratable != 0 {
        text += &format!("; {} CANNOT be migrated", o.unmigratable);
    }
    text += &match o.cancelled_by_revert {
        0 => "; a revert would cancel none of them\n".to_owned(),
        count => format!("; a revert would cancel {count} of them\n"),
    };
    if !o.rows.is_empty() {
        text += &order_rows(o);
    }
    text
}

/// Orders by instrument and firm.
fn order_rows(o: &FeatureOrders) -> String {
    let mut table = Table::new(["symbol", "firm", "orders", "order references"]).align_numbers();
    table.extend(o.rows.iter().map(|row| {
        let mut first = row.first.clone();
        if (first.len() as u64) < row.orders {
            first.push("…".to_owned());
        }
        vec![row.symbol.clone(), row.firm.clone(), row.orders.to_string(), first.join(" ")]
    }));
    table.to_string()
}
