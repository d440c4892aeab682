//! Prometheus metrics.

use crate::session::Counts;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry};
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct Metrics {
    pub connections: Gauge,
    pub sessions: Gauge,
    pub reconnects: Counter,
    pub stalled: Counter,
    pub states_discarded: Counter,
    pub state_write_failures: Counter,
    notices: Counter,
    refused: Family<[(&'static str, &'static str); 1], Counter>,
    received: Counter,
    sent: Counter,
    resent: Counter,
    rejected: Counter,
    garbled_bytes: Counter,
    registry: Registry,
}

impl Default for Metrics {
    fn default() -> Self {
        fn add<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
            let metric = M::default();
            registry.register(name, help, metric.clone());
            metric
        }
        let mut registry = Registry::with_prefix("lockstep_fix");
        let all = &mut registry;
        let refused: Family<_, Counter> = add(all, "logons_refused", "Connections that were refused");
        // An alert sees the first refusal only if the series has begun at 0.
        for reason in ["limit", "unavailable"] {
            drop(refused.get_or_create(&[("reason", reason)]));
        }
        Self {
            connections: add(all, "connections", "Open client connections"),
            sessions: add(all, "sessions", "Sessions that are logged on"),
            reconnects: add(all, "gateway_reconnects", "OUCH connections that ended under a FIX session"),
            stalled: add(all, "stalled_clients", "Clients that were disconnected because they stopped reading"),
            states_discarded: add(
                all,
                "states_discarded",
                "States that were discarded because they may belong to another session",
            ),
            state_write_failures: add(all, "state_write_failures", "Failed writes to the state directory"),
            notices: add(all, "recovery_notices", "News messages about reports that are missing or void"),
            refused,
            received: add(all, "messages_received", "Messages from clients after the Logon"),
            sent: add(all, "messages_sent", "Messages to clients, without resends"),
            resent: add(all, "messages_resent", "Messages that were sent again on request"),
            rejected: add(all, "session_rejects", "Session-level Rejects that were sent"),
            garbled_bytes: add(all, "garbled_bytes", "Bytes that were skipped as garbled"),
            registry,
        }
    }
}

impl Metrics {
    pub fn count_refusal(&self, reason: &'static str) {
        self.refused.get_or_create(&[("reason", reason)]).inc();
    }

    /// Adds a session's counts, and resets them.
    pub fn add(&self, counts: &mut Counts) {
        let Counts { received, sent, resent, rejected, garbled_bytes, notices } = std::mem::take(counts);
        self.notices.inc_by(notices);
        self.received.inc_by(received);
        self.sent.inc_by(sent);
        self.resent.inc_by(resent);
        self.rejected.inc_by(rejected);
        self.garbled_bytes.inc_by(garbled_bytes);
    }

    pub fn text(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("a string accepts every write");
        text
    }
}

/// Adds the samples of draining processes with a label. A sum would fall when one ends, which Prometheus takes for a
/// reset.
pub fn merge(own: &str, draining: &[(u32, String)]) -> String {
    // OpenMetrics allows each family only once.
    let mut families = BTreeMap::new();
    let others = draining.iter().map(|(pid, text)| (Some(pid), text.as_str()));
    for (pid, text) in [(None, own)].into_iter().chain(others) {
        for family in text.split("# HELP ").skip(1) {
            let name = family.split(' ').next().unwrap_or_default();
            let header = || Vec::from_iter(family.lines().take(2)).join("\n");
            let merged = families.entry(name).or_insert_with(|| format!("# HELP {}\n", header()));
            for sample in family.lines().skip(1).filter(|line| !line.starts_with('#')) {
                *merged += &match pid {
                    None => sample.to_owned(),
                    Some(pid) if sample.contains('{') => sample.replacen('{', &format!("{{draining=\"{pid}\","), 1),
                    Some(pid) => sample.replacen(' ', &format!("{{draining=\"{pid}\"}} "), 1),
                };
                merged.push('\n');
            }
        }
    }
    families.into_values().collect::<String>() + "# EOF\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_a_draining_process_join_their_family() {
        let own = "# HELP a A.\n# TYPE a gauge\na 1\n# EOF\n";
        let old = "# HELP a Old.\n# TYPE a gauge\na 2\n# HELP b B.\n# TYPE b counter\nb_total{x=\"y\"} 3\n# EOF\n";
        assert_eq!(
            merge(own, &[(7, old.to_owned())]),
            "# HELP a A.\n# TYPE a gauge\na 1\na{draining=\"7\"} 2\n\
             # HELP b B.\n# TYPE b counter\nb_total{draining=\"7\",x=\"y\"} 3\n# EOF\n"
        );
    }

    #[test]
    fn reference_page_has_every_metric() {
        let metrics = Metrics::default();
        metrics.count_refusal("invalid");
        let page = include_str!("../../../../docs/reference/fix-session.md");
        for line in metrics.text().lines().filter(|line| !line.starts_with('#')) {
            let name = line.split([' ', '{']).next().unwrap();
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
