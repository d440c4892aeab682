//! The state that all connections of a process share.

use crate::config::Config;
use crate::connected::ConnectedSessions;
use crate::metrics::Metrics;
use crate::registry::Registry;
use crate::session::Settings;
use crate::time::{Now, SECOND_NS};
use lockstep_server_common::tls::TlsAcceptor;
use lockstep_server_common::translator::login::Gateways;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub struct Shared {
    pub config: Config,
    pub settings: Settings,
    pub gateways: Gateways,
    pub tls: Option<TlsAcceptor>,
    pub registry: Registry,
    pub connected: ConnectedSessions,
    pub metrics: Metrics,
    pub is_stopping: AtomicBool,
    pub next_warning_ns: AtomicU64,
}

impl Shared {
    /// Logs at most ten lines a second, because unauthenticated peers can cause them.
    pub fn warn(&self, text: fmt::Arguments) {
        let now_ns = Now::read().monotonic_ns;
        let take = |next_ns| (now_ns >= next_ns).then_some(now_ns + SECOND_NS / 10);
        if self.next_warning_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
            tracing::warn!("{text}");
        }
    }
}
