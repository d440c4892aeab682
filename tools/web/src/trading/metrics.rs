//! Prometheus metrics, and warnings at a limited rate.

use crate::limits::Now;
use lockstep_runtime::event_log::Bucket;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry};
use std::fmt::Display;
use std::sync::Mutex;

const WARNING_PERIOD_NS: u64 = 1_000_000_000;

pub struct Metrics {
    pub responses: Family<[(&'static str, u16); 1], Counter>,
    pub keys: Gauge,
    pub sessions: Gauge,
    pub logins: Counter,
    pub login_failures: Counter,
    pub recoveries: Counter,
    registry: Registry,
    warnings: Mutex<Bucket>,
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
            sessions: add(all, "sessions", "Keys that are logged in to the venue"),
            logins: add(all, "logins", "Logins to the venue"),
            login_failures: add(all, "login_failures", "Logins that were refused or did not reach the venue"),
            recoveries: add(all, "recoveries", "Histories that were rebuilt after possible data loss"),
            registry,
            warnings: Mutex::new(Bucket::new(10, WARNING_PERIOD_NS)),
        }
    }
}

impl Metrics {
    pub fn encode(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("a string takes any text");
        text
    }

    pub fn warn(&self, what: &dyn Display) {
        let admitted = self.warnings.lock().expect("a panic ends the process").take(Now::read().monotonic_ns);
        if let Some(suppressed) = admitted {
            tracing::warn!(suppressed, "trading: {what}");
        }
    }
}
