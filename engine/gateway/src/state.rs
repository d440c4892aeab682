//! The relay's part of a handover: plain data, serialized as JSON and followed by the clients' requests.
//!
//! The names of all fields and variants are a frozen format (`golden/state-1.json`). A later release may add a field
//! with a default, which an older one ignores. For any other change it raises the version, and keeps reading the older
//! ones.
//!
//! Times are in ns of the relay's own clock. Connections are the driver's ids, which a handover preserves.

use crate::clock::Backlog;
use crate::stats::Stats;
use lockstep_runtime::host_port::HostPort;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;

/// The version of [`State`] that this release writes and reads.
pub const STATE_VERSION: u32 = 1;

/// All that a successor needs besides the sockets. It holds the passwords of pending logins, so it must not be stored
/// or logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// See [`STATE_VERSION`].
    pub version: u32,
    /// The start of the last duty cycle.
    pub(crate) now_ns: u64,
    /// As in the handshake of the open connections.
    pub(crate) instance: u64,
    pub(crate) key_fingerprint: u64,
    pub(crate) stale_after_ns: u64,
    /// When a leader was last followed, and the forced promotions of its cluster.
    pub(crate) followed_ns: u64,
    pub(crate) promotions_min: u16,
    /// The start of a stall from which connections may still be in the listen backlog.
    pub(crate) accept_backlog_ns: Backlog,
    /// Connections that the successor must close.
    pub(crate) abandoned: Vec<u64>,
    pub(crate) stats: Stats,
    pub(crate) nodes: Vec<NodeState>,
    pub(crate) clients: Vec<ClientState>,
}

impl State {
    /// One JSON object, and directly after it the requests of each client. These are most of the bytes, and Base64 in
    /// JSON took a quarter of the pause.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self).expect("plain data");
        bytes.reserve(self.clients.iter().map(|it| it.requests.len()).sum());
        for client in &self.clients {
            bytes.extend_from_slice(&client.requests);
        }
        bytes
    }

    /// The inverse of [`State::encode`]. Bytes after the last client's requests are ignored.
    ///
    /// # Errors
    /// The JSON is malformed, or the requests are shorter than it states.
    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        let mut values = serde_json::Deserializer::from_slice(bytes).into_iter();
        let truncated = || serde::de::Error::custom("the gateway's state is truncated");
        let mut state: Self = values.next().ok_or_else(truncated)??;
        let mut rest = &bytes[values.byte_offset()..];
        for client in &mut state.clients {
            let requests = rest.split_off(..client.request_bytes);
            client.requests = requests.ok_or_else(truncated)?.to_vec();
        }
        Ok(state)
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State")
            .field("version", &self.version)
            .field("clients", &self.clients.len())
            .finish_non_exhaustive()
    }
}

/// Why a [`State`] cannot be imported. The old process continues.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ImportError {
    #[error(
        "the running gateway's state has version {0}, and this release reads version {STATE_VERSION}: use a release that \
         reads both, or restart the gateway"
    )]
    Version(u32),
    #[error(
        "the running gateway's {clients} clients do not fit network.connections_max ({clients_max}): set it to its earlier \
         value, or restart the gateway"
    )]
    Capacity { clients: usize, clients_max: u32 },
    #[error("the running gateway's state is invalid ({0}): restart the gateway")]
    Invalid(&'static str),
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeState {
    pub name: HostPort,
    pub id: Option<u64>,
    /// What the name last resolved to.
    pub addresses: Vec<SocketAddr>,
    pub watch: Option<WatchState>,
}

/// A working watch connection, and the node's last status.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WatchState {
    pub connection: u64,
    pub address: SocketAddr,
    pub node: u64,
    pub promotions: u16,
    pub term: u64,
    pub is_followed: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientState {
    /// `None` if the client is gone.
    pub connection: Option<u64>,
    /// Increases with each new connection.
    pub number: u64,
    pub accepted_ns: u64,
    pub address: SocketAddr,
    /// Padded with spaces; only for the event log.
    pub user: [u8; 6],
    pub phase: PhaseState,
    pub ending: Option<EndingState>,
    pub token: u64,
    /// The number of requests since the login that precede `requests`.
    pub confirmed: u64,
    /// For each unconfirmed request: its receive time in 8 bytes, big endian, and its packet as on the link.
    #[serde(skip)]
    pub requests: Vec<u8>,
    /// The length of `requests`.
    pub request_bytes: usize,
    /// The length of those entries that were sent on the open link.
    pub sent_bytes: u64,
    /// Since when the connection is paused because the request buffer is full.
    pub paused_ns: Option<u64>,
    /// The time to which unread input is dated.
    pub backlog_ns: Backlog,
    pub link: Option<LinkState>,
    pub is_link_paused: bool,
    /// The start of the grace period, while the link is not open.
    pub unlinked_ns: u64,
    /// The last send to the client, and on the link. Heartbeats are due from these times.
    pub sent_ns: u64,
    pub link_sent_ns: u64,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PhaseState {
    AwaitingLogin(PreludeState),
    LoggingIn {
        /// The whole Login Request, in Base64.
        packet: String,
        received_ns: u64,
        session: Option<u32>,
    },
    Trading {
        session: u32,
        next_number: u64,
    },
    Reading,
    Ended,
}

/// What is left of a header of the PROXY protocol.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PreludeState {
    Nothing,
    Header,
    RestOfHeader(u16),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EndingState {
    Logout,
    Lost,
    TimedOut,
    Violation,
    GatewayStop,
}

/// A link and its connection.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LinkState {
    /// `Open` or `Resume` is sent.
    Requested(u64),
    Open(u64),
    /// The client's ending is sent.
    Finished(u64),
}
