//! The gateway's relay: holds the clients' SoupBinTCP connections and follows the leader.
#![forbid(unsafe_code)]
#![allow(unused)]

mod settings;
mod stats;

pub use settings::{NODES_MAX, REQUEST_BUFFER_BYTES_MIN, SEND_BUFFER_BYTES_MIN, Settings};
pub use stats::{Gauges, Leader, NodeView, Stats};

use lockstep_net::{ConnectionId, Connections, Driver};
use lockstep_runtime::host_port::HostPort;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// The version of [`State`] that this release writes.
pub const STATE_VERSION: u32 = 1;

/// All that a successor needs besides the sockets. Serialize it as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct State {
    pub version: u32,
}

/// Why a [`State`] cannot be imported.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ImportError {
    #[error("version {0}")]
    Version(u32),
}

/// The state of all clients, links and watch connections. The caller owns the driver and listens on it.
#[derive(Debug)]
pub struct Relay {
    stats: Stats,
}

impl Relay {
    /// `seed` must be unpredictable and new for each relay (`Platform::random_id`).
    pub fn new(settings: Settings, seed: [u8; 16], now_ns: u64) -> Self {
        Self {
            stats: Stats::default(),
        }
    }

    /// One duty cycle: polls the driver, runs timers, connects, flushes. Returns the work count.
    pub fn do_work(&mut self, driver: &mut impl Driver, now_ns: u64) -> usize {
        0
    }

    /// The longest time that the caller may sleep after a duty cycle without work, if the driver does not wake it.
    pub fn wait_max(&self) -> Duration {
        Duration::from_millis(1)
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeView<'_>> {
        std::iter::empty()
    }

    /// Sets the addresses of a host name from [`Relay::nodes`]. An IP address needs no such call.
    pub fn handle_resolved(&mut self, name: &HostPort, addresses: &[SocketAddr]) {}

    pub fn leader(&self) -> Option<Leader> {
        None
    }

    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Scans all clients.
    pub fn gauges(&self) -> Gauges {
        Gauges::default()
    }

    /// Begins a clean stop. Call [`Relay::do_work`] until [`Relay::is_stopped`], which takes a few seconds at most.
    pub fn stop(&mut self, connections: &mut Connections) {}

    pub fn is_stopped(&self) -> bool {
        true
    }

    /// Call it between two duty cycles.
    pub fn export(&self) -> State {
        State {
            version: STATE_VERSION,
        }
    }

    /// Continues from `state`. It touches no connection: the first [`Relay::do_work`] does. `elapsed` is the time from the
    /// last `do_work` before the export to `now_ns`.
    pub fn import(
        settings: Settings,
        seed: [u8; 16],
        now_ns: u64,
        state: &State,
        elapsed: Duration,
    ) -> Result<Self, ImportError> {
        Ok(Self::new(settings, seed, now_ns))
    }
}
