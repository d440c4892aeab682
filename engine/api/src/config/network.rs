//! The section `network`: where clients connect, and how much a connection may use.

use super::check::power_of_two;
use super::proxies::AddressRange;
use super::written::{self, Notation};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Additional places for new connections, while others are closed to make room or the new ones are refused.
pub const SPARE_CONNECTIONS: u32 = 16;

/// Highest number that a driver can hold, without the additional places.
const CONNECTIONS_MAX_MAX: u32 = 10_000 - SPARE_CONNECTIONS;

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[serde(rename_all = "snake_case")]
pub enum DriverChoice {
    /// io_uring if the kernel allows it, else epoll.
    #[default]
    Auto,
    IoUring,
    Epoll,
}

/// Whether the packets of fast clients may go around the kernel's network stack (docs/bypass.md).
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[serde(rename_all = "snake_case")]
pub enum BypassChoice {
    #[default]
    Off,
    /// If the host allows it.
    Auto,
    /// The start is refused if the host does not allow it.
    Required,
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct NetworkConfig {
    /// Address for OUCH clients. With port 0 the system chooses the port.
    pub listen: SocketAddr,
    /// Trusted proxies. Their connections begin with a header of the PROXY protocol, version 2.
    #[serde(default)]
    pub proxies: Vec<AddressRange>,
    #[serde(default)]
    pub driver: DriverChoice,
    /// How long a thread that waits for clients looks at the network card before it sleeps. 0: it sleeps at once.
    #[serde(default, rename = "busy_poll", with = "written::Microseconds")]
    pub busy_poll_us: u32,
    #[serde(default)]
    pub bypass: BypassChoice,
    /// The network card for the bypass. `None`: the card that has the address of `listen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// Highest number of sessions with kernel bypass at the same time. The kernel serves the others.
    #[serde(default = "defaults::bypass_sessions_max")]
    pub bypass_sessions_max: u32,
    #[serde(default = "defaults::connections_max")]
    pub connections_max: u32,
    /// Number of requests that are taken from one connection in a second. Above it, the connection is read more slowly.
    /// 0: no bound.
    #[serde(default)]
    pub requests_per_second_max: u32,
    /// Outbound bytes kept for each connection before it gets its messages from its stream file instead.
    #[serde(default = "defaults::send_buffer_bytes")]
    pub send_buffer_bytes: u32,
    /// A connection that has not logged in after this time is closed.
    #[serde(
        default = "defaults::login_timeout_ms",
        rename = "login_timeout",
        with = "written::Milliseconds"
    )]
    pub login_timeout_ms: u64,
    /// If the venue sends nothing for this time, it sends a heartbeat.
    #[serde(
        default = "defaults::heartbeat_ms",
        rename = "heartbeat",
        with = "written::Milliseconds"
    )]
    pub heartbeat_ms: u64,
    /// If the client sends nothing for this time, its connection is closed.
    #[serde(
        default = "defaults::peer_timeout_ms",
        rename = "peer_timeout",
        with = "written::Milliseconds"
    )]
    pub peer_timeout_ms: u64,
    /// Size of the ring between gateway and sequencer, a power of two.
    #[serde(default = "defaults::ingress_ring_bytes")]
    pub ingress_ring_bytes: u32,
    /// Size of the ring between engine and gateway, a power of two.
    #[serde(default = "defaults::egress_ring_bytes")]
    pub egress_ring_bytes: u32,
}

impl NetworkConfig {
    pub(super) fn check_rings(&self) -> Result<(), String> {
        let (ingress, egress) = (self.ingress_ring_bytes, self.egress_ring_bytes);
        power_of_two("network.ingress_ring_bytes", u64::from(ingress), 64 << 10)?;
        power_of_two("network.egress_ring_bytes", u64::from(egress), 64 << 10)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.connections_max == 0 || self.connections_max > CONNECTIONS_MAX_MAX {
            return Err(format!(
                "network.connections_max: must be 1..={CONNECTIONS_MAX_MAX}"
            ));
        }
        if self.bypass == BypassChoice::Required && self.listen.is_ipv6() {
            return Err(
                "network.bypass: \"required\" needs an IPv4 address in network.listen".into(),
            );
        }
        if self.bypass_sessions_max == 0 {
            return Err("network.bypass_sessions_max: must be at least 1; to have no kernel bypass, use network.bypass = \"off\"".into());
        }
        if self.send_buffer_bytes < 16 << 10 {
            return Err("network.send_buffer_bytes: must be at least 16384".into());
        }
        if self.heartbeat_ms == 0 || self.peer_timeout_ms == 0 {
            return Err("network.heartbeat and peer_timeout must not be 0".into());
        }
        Ok(())
    }
}

mod defaults {
    pub fn connections_max() -> u32 {
        1024
    }
    pub fn bypass_sessions_max() -> u32 {
        1024
    }
    pub fn send_buffer_bytes() -> u32 {
        128 << 10
    }
    pub fn login_timeout_ms() -> u64 {
        30_000
    }
    pub fn heartbeat_ms() -> u64 {
        1_000
    }
    pub fn peer_timeout_ms() -> u64 {
        15_000
    }
    pub fn ingress_ring_bytes() -> u32 {
        4 << 20
    }
    pub fn egress_ring_bytes() -> u32 {
        8 << 20
    }
}
