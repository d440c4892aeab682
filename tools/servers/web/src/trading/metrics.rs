//! Prometheus metrics, and warnings at a limited rate.

use crate::limits::Now;
use lockstep_runtime::event_log::Bucket;
use lockstep_wire::soup::User;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry};
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Mutex;

const WARNING_PERIOD_NS: u64 = 1_000_000_000;
const BAD_SIGNATURE_PERIOD_NS: u64 = 10_000_000_000;

pub struct Metrics {
    pub responses: Family<[(&'static str, u16); 1], Counter>,
    pub keys: Gauge,
    /// `lockstep doctor` reads this.
    pub keys_max: Gauge,
    pub sessions: Gauge,
    pub logins: Counter,
    pub login_failures: Counter,
    pub recoveries: Counter,
    pub history: HistoryMetrics,
    /// `lockstep admin issue-key` and `lockstep doctor` read this and the next one.
    pub master_keys: Family<[(&'static str, String); 1], Gauge>,
    legacy_keys: Family<[(&'static str, String); 1], Gauge>,
    /// `lockstep doctor` reads this too. Each scrape replaces all series, while it holds the lock.
    away_seconds: Mutex<Family<[(&'static str, String); 1], Gauge>>,
    bad_signatures: Counter,
    /// Separate from `warnings`, so that an unauthenticated client cannot suppress those.
    bad_signature_warnings: Mutex<Bucket>,
    registry: Registry,
    warnings: Mutex<Bucket>,
}

#[derive(Clone, Default)]
pub struct HistoryMetrics {
    pub available: Gauge,
    pub bytes: Gauge,
    pub rebuilds: Counter,
    pub gaps: Counter,
    pub evictions: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        fn add<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
            let metric = M::default();
            registry.register(name, help, metric.clone());
            metric
        }
        let mut registry = Registry::with_prefix("lockstep_trading");
        let all = &mut registry;
        let responses: Family<_, Counter> = add(all, "responses", "Responses to private REST requests");
        // An alert sees the first error only if its series has begun at 0.
        for status in [503, 504] {
            drop(responses.get_or_create(&[("status", status)]));
        }
        Self {
            responses,
            keys: add(all, "keys", "Keys that are in use"),
            keys_max: add(all, "keys_max", "The most keys that can be in use"),
            sessions: add(all, "sessions", "Keys that are logged in to the venue"),
            logins: add(all, "logins", "Logins to the venue"),
            login_failures: add(all, "login_failures", "Logins that were refused or did not reach the venue"),
            recoveries: add(
                all,
                "recoveries",
                "Histories that were compared with the venue's after possible data loss",
            ),
            history: HistoryMetrics {
                available: add(all, "history_available", "1 while the database takes writes and queries"),
                bytes: add(all, "history_bytes", "What the rows count against history_bytes_max"),
                rebuilds: add(all, "history_rebuilds", "Damaged databases that were set aside"),
                gaps: add(all, "history_gaps", "Gaps left by messages that the venue no longer retained"),
                evictions: add(all, "history_evictions", "Rows that were removed early for history_bytes_max"),
            },
            master_keys: add(all, "master_key", "1 for each master key that this process accepts"),
            legacy_keys: add(all, "legacy_key", "1 for each key of release 0.3.0 that has signed a request"),
            away_seconds: Mutex::new(add(
                all,
                "key_away_seconds",
                "For each key in the history: the age of its history if it has open orders and is not in use, and else 0",
            )),
            bad_signatures: add(all, "bad_signatures", "Requests and subscriptions with a wrong or old signature"),
            bad_signature_warnings: Mutex::new(Bucket::new(10, BAD_SIGNATURE_PERIOD_NS)),
            registry,
            warnings: Mutex::new(Bucket::new(10, WARNING_PERIOD_NS)),
        }
    }
}

impl Metrics {
    /// `away_seconds` has a value for each user.
    pub fn encode(&self, away_seconds: impl Iterator<Item = ([u8; 6], u64)>) -> String {
        let family = self.away_seconds.lock().expect("a panic ends the process");
        family.clear();
        for (user, seconds) in away_seconds {
            family.get_or_create(&key_label(&user)).set(seconds as i64);
        }
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("a string takes any text");
        text
    }

    pub fn record_legacy_key(&self, user: User) {
        self.legacy_keys.get_or_create(&key_label(user.as_bytes())).set(1);
    }

    pub fn record_bad_signature(&self, key: &str, address: IpAddr, now_ns: u64) {
        self.bad_signatures.inc();
        let admitted = self.bad_signature_warnings.lock().expect("a panic ends the process").take(now_ns);
        let Some(suppressed) = admitted else { return };
        match User::new(key) {
            Ok(key) => tracing::warn!(%address, ?key, suppressed, "trading: bad signature"),
            // The text may be a passphrase or a secret in the wrong field.
            Err(_) => tracing::warn!(%address, suppressed, "trading: bad signature, without a valid key name"),
        }
    }

    pub fn warn(&self, what: &dyn Display) {
        let admitted = self.warnings.lock().expect("a panic ends the process").take(Now::read().monotonic_ns);
        if let Some(suppressed) = admitted {
            tracing::warn!(suppressed, "trading: {what}");
        }
    }
}

fn key_label(user: &[u8]) -> [(&'static str, String); 1] {
    // The encoder does not escape label values.
    [("key", String::from_utf8_lossy(user.trim_ascii_end()).replace('\\', r"\\").replace('"', r#"\""#))]
}
