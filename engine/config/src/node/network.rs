//! The `[network]` section.

use crate::error::SettingError;
use crate::values::proxies::AddressRange;
use crate::values::units::{Bytes, Microseconds, Milliseconds, Unit};
use crate::values::validate;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Extra connection slots, which hold new connections until they are rejected or others are evicted.
pub const SPARE_CONNECTIONS: u32 = 16;

/// How many connections of a node or a gateway may be logged in before API keys get no more. The rest is for the logins
/// of other sessions, each of which then displaces a key.
pub fn connections_with_keys_max(connections_max: usize) -> usize {
    connections_max - connections_max.div_ceil(16)
}

/// A driver's capacity without the spare slots.
const CONNECTIONS_MAX_MAX: u32 = 10_000 - SPARE_CONNECTIONS;

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DriverChoice {
    /// io_uring if the kernel allows it, otherwise epoll.
    #[default]
    Auto,
    IoUring,
    Epoll,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BypassChoice {
    #[default]
    Off,
    /// If the host does not support it, all connections use the kernel and the event log reports why.
    Auto,
    /// If the host does not support it, the node does not start.
    Required,
}

/// Client connections.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NetworkConfig {
    /// Listen address for OUCH clients. With port 0, the kernel chooses the port.
    pub listen: SocketAddr,
    /// Addresses or networks (`"10.0.0.5"`, `"10.0.0.0/24"`) of trusted proxies and TLS tunnels. Their connections must
    /// start with a PROXY protocol version 2 header, which supplies the client's address.
    #[serde(default)]
    pub proxies: Vec<AddressRange>,
    /// Network driver.
    #[serde(default)]
    pub driver: DriverChoice,
    /// Makes order entry's thread poll the NIC, so that a request does not wait for an interrupt. With a spinning
    /// thread, this requires kernel bypass, and any value above zero makes the thread poll all the time
    /// ([bypass.md](../how-to/bypass.md#poll-the-nic)). A thread with the idle strategy `park` polls for this long
    /// before it sleeps. That requires Linux 6.9 and the driver `io_uring`, and works only without kernel bypass.
    #[serde(default, rename = "busy_poll", with = "Microseconds")]
    pub busy_poll_us: u32,
    /// Kernel bypass for order entry ([bypass.md](../how-to/bypass.md)).
    #[serde(default)]
    pub bypass: BypassChoice,
    /// The NIC of the clients, as named by `ip link`. Kernel bypass uses it, and a cluster node is unhealthy while it
    /// is down. By default, the one that has the address of `listen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// Maximum number of bypassed sessions. Further sessions use the kernel, which `lockstep admin show bypass`
    /// reports.
    #[serde(default = "defaults::bypass_sessions_max")]
    pub bypass_sessions_max: u32,
    /// Maximum number of connections, at most 9,984; reduced at startup if the host's limit of open files requires it.
    /// At the limit, a new connection replaces one that has not logged in. If all have logged in, the new connection is
    /// closed. The last sixteenth of the connections is
    /// [not available to API keys](trading-api.md#keys-and-connections).
    #[serde(default = "defaults::connections_max")]
    pub connections_max: u32,
    /// Rate limit per connection, with a burst of one tenth of it. A faster connection is read more slowly; no request
    /// is rejected or lost. 0 disables the limit.
    #[serde(default)]
    pub requests_per_second_max: u32,
    /// Send buffer per connection, at least 16KiB. If a slow client lets it fill up, the node sends that client's
    /// further messages from the stream file on disk.
    #[serde(default = "defaults::send_buffer_bytes", with = "Bytes")]
    pub send_buffer_bytes: u32,
    /// A connection that has not logged in within this time is closed.
    #[serde(default = "defaults::login_timeout_ms", rename = "login_timeout", with = "Milliseconds")]
    pub login_timeout_ms: u64,
    /// A heartbeat is sent to a client after this time without other messages.
    #[serde(default = "defaults::heartbeat_ms", rename = "heartbeat", with = "Milliseconds")]
    pub heartbeat_ms: u64,
    /// A connection is closed after this time without data from the client.
    #[serde(default = "defaults::peer_timeout_ms", rename = "peer_timeout", with = "Milliseconds")]
    pub peer_timeout_ms: u64,
    /// Size of the ring from order entry to the sequencer; a power of two, at least 64KiB.
    #[serde(default = "defaults::ingress_ring_bytes", with = "Bytes")]
    pub ingress_ring_bytes: u32,
    /// Size of the ring from the engine to order entry and the stream store; a power of two, at least 64KiB.
    #[serde(default = "defaults::egress_ring_bytes", with = "Bytes")]
    pub egress_ring_bytes: u32,
}

impl NetworkConfig {
    pub(crate) fn check(&self) -> Result<(), SettingError> {
        let ingress = self.ingress_ring_bytes;
        let egress = self.egress_ring_bytes;
        validate::power_of_two("network.ingress_ring_bytes", ingress.into(), 64 << 10)?;
        validate::power_of_two("network.egress_ring_bytes", egress.into(), 64 << 10)?;
        validate::range("network.connections_max", self.connections_max, 1..=CONNECTIONS_MAX_MAX)?;
        if self.bypass == BypassChoice::Required && self.listen.is_ipv6() {
            return Err(SettingError::BypassWithoutIpv4);
        }
        if self.bypass_sessions_max == 0 {
            return Err(SettingError::NoBypassSessions);
        }
        if self.send_buffer_bytes < 16 << 10 {
            let size = Bytes::format(self.send_buffer_bytes.into());
            return Err(SettingError::SendBufferTooSmall { size });
        }
        validate::nonzero("network.heartbeat", self.heartbeat_ms)?;
        validate::nonzero("network.peer_timeout", self.peer_timeout_ms)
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
