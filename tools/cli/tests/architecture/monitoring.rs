//! The alert rules, their unit tests, the runbook and the dashboard agree with each other and with the table of
//! metrics. `cargo xtask ci monitoring` runs them in Prometheus.

use lockstep_runtime::counters::{COUNTERS, MetricType};
use std::collections::BTreeSet;

const RULES: &str = include_str!("../../../dist/monitoring/alerts.yml");
const RULE_TESTS: &str = concat!(
    include_str!("../../../dist/monitoring/alerts_test.yml"),
    include_str!("../../../dist/monitoring/alerts_day_test.yml")
);
const DASHBOARD: &str = include_str!("../../../dist/monitoring/dashboard.json");
const RUNBOOK: &str = include_str!("../../../../docs/reference/alerts.md");
/// A test of the translator checks that this page has all its metrics.
const FIX_REFERENCE: &str = include_str!("../../../../docs/reference/fix-session.md");
const TRADING_REFERENCE: &str = include_str!("../../../../docs/reference/trading-api.md");

/// The monitor derives these; they are not in the node's table.
const DERIVED: [&str; 4] = ["up", "ready", "node_state", "heartbeat_age_seconds"];

/// The text after each `marker`, split into its first line and the rest.
fn sections<'a>(text: &'a str, marker: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let parts = text.split(marker).skip(1);
    parts.map(|part| part.split_once('\n').unwrap())
}

#[test]
fn every_alert_has_a_unit_test_and_links_to_its_runbook_entry() {
    let alerts: Vec<_> = sections(RULES, "- alert: ").collect();
    let entries: Vec<_> = sections(RUNBOOK, "\n### ").collect();
    assert!(!alerts.is_empty());
    assert_eq!(
        alerts.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        entries.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        "alerts.yml and alerts.md must list the same alerts in the same order"
    );
    let pages = RUNBOOK.split_once("\n## Tickets\n").unwrap().0;
    for ((name, rule), (_, entry)) in alerts.into_iter().zip(entries) {
        let link = format!("runbook: docs/reference/alerts.md#{}\n", name.to_lowercase());
        assert!(rule.contains(&link), "{name} lacks {link}");
        let is_page = pages.contains(&format!("### {name}\n"));
        let severity = format!("severity: {}", if is_page { "page" } else { "ticket" });
        assert!(rule.contains(&severity), "{name}: the runbook has {severity}");
        for part in ["**Impact:**", "**Check:**", "**Remedy:**"] {
            assert!(entry.contains(part), "the entry of {name} lacks {part}");
        }
        let selector = format!("alertname=\"{name}\"");
        assert!(RULE_TESTS.contains(&selector), "{name} has no unit test");
    }
}

#[test]
fn every_metric_in_rules_dashboard_and_runbook_exists() {
    let mut exported: BTreeSet<_> = DERIVED.map(String::from).into();
    for metric in COUNTERS {
        let suffixes: &[&str] = match metric.shape.metric_type {
            MetricType::Histogram => &["_bucket", "_count", "_sum"],
            MetricType::Counter | MetricType::Gauge => &[""],
        };
        exported.extend(suffixes.iter().map(|end| format!("{}{end}", metric.name)));
    }
    let of_translator = FIX_REFERENCE.split('`').filter(|code| code.starts_with("lockstep_fix_"));
    let of_api = TRADING_REFERENCE.split('`').filter(|code| code.starts_with("lockstep_trading_"));
    exported.extend(of_translator.chain(of_api).map(|name| name.replacen("lockstep_", "", 1)));
    serde_json::from_str::<serde_json::Value>(DASHBOARD).expect("dashboard.json is JSON");
    for text in [RULES, RULE_TESTS, DASHBOARD, RUNBOOK] {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let named: BTreeSet<_> = words.filter_map(|w| w.strip_prefix("lockstep_")).collect();
        assert!(!named.is_empty());
        let unknown: Vec<_> = named.iter().filter(|n| !exported.contains(**n)).collect();
        assert!(unknown.is_empty(), "no such metrics: {unknown:?}");
    }
}
