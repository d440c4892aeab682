//! What a relay is configured with, and the driver limits that follow from it.

pub use lockstep_config::REQUEST_BUFFER_BYTES_MIN;
use lockstep_config::{AddressRange, SPARE_CONNECTIONS};
use lockstep_net::Limits;
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use lockstep_runtime::host_port::HostPort;
use lockstep_wire::soup::{CLIENT_FRAME_LENGTH_MAX, Timing};
use std::time::Duration;

/// Most nodes that a gateway watches, configured and learned.
pub const NODES_MAX: usize = 32;
/// The smallest [`Settings::send_buffer_bytes`]. Half of it holds the longest packet and a final Debug packet.
pub const SEND_BUFFER_BYTES_MIN: u32 = 8 << 10;
const BACKLOG_MIN: u32 = 1_024;

/// The settings of a [`Relay`](crate::Relay). The configuration file checks their ranges; the relay asserts them.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The order ports of the nodes; 1 to [`NODES_MAX`]. The relay learns further nodes from these.
    pub nodes: Vec<HostPort>,
    /// The partition of those nodes.
    pub partition: u8,
    /// The key with which the gateway and the nodes authenticate each other.
    pub key: GatewayKey,
    /// The age from which a request is marked stale, and the silence after which a node is given up.
    pub stale_after: Duration,
    /// How long a client stays connected without a link.
    pub grace: Duration,
    /// The clients' SoupBinTCP timers.
    pub timing: Timing,
    /// Above this number of clients, unauthenticated ones are evicted, or new ones are refused.
    pub clients_max: u32,
    /// For each client: its unconfirmed requests, with 8 more bytes each. While it is full, the client is not read.
    pub request_buffer_bytes: u32,
    /// The driver's send buffer for each connection.
    pub send_buffer_bytes: u32,
    /// Trusted proxies, whose connections begin with a header of the PROXY protocol.
    pub proxies: Vec<AddressRange>,
}

impl Settings {
    /// The defaults of the configuration file.
    pub fn new(nodes: Vec<HostPort>, key: GatewayKey) -> Self {
        Self {
            nodes,
            partition: 0,
            key,
            stale_after: Duration::from_secs(1),
            grace: Duration::from_secs(10),
            timing: Timing::default(),
            clients_max: 1_024,
            request_buffer_bytes: 64 << 10,
            send_buffer_bytes: Limits::default().send_buffer_bytes,
            proxies: Vec::new(),
        }
    }

    /// The limits with which the relay's driver must be created. The caller may change `shares_wait` and `prefaults`.
    pub fn limits(&self) -> Limits {
        Limits {
            connections_max: 2 * (self.clients_max + SPARE_CONNECTIONS) + NODES_MAX as u32,
            accept_burst: self.clients_max,
            send_buffer_bytes: self.send_buffer_bytes,
            receive_tail_max: 2 * CLIENT_FRAME_LENGTH_MAX as u32,
            ..Limits::default()
        }
    }

    /// The backlog with which the driver must listen. It limits how many connections can be older than a stall.
    pub fn backlog(&self) -> u32 {
        self.clients_max.max(BACKLOG_MIN)
    }

    pub(crate) fn assert_valid(&self) {
        assert!((1..=NODES_MAX).contains(&self.nodes.len()));
        assert!(self.stale_after >= Duration::from_millis(1) && !self.grace.is_zero());
        assert!(self.request_buffer_bytes >= REQUEST_BUFFER_BYTES_MIN);
        assert!(self.send_buffer_bytes >= SEND_BUFFER_BYTES_MIN);
    }
}
