//! What a relay counts and reports. Only its own thread writes these numbers.

use lockstep_runtime::host_port::HostPort;
use serde::{Deserialize, Serialize};

/// Totals since the gateway started. They continue across a handover.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Stats {
    /// Client connections accepted.
    pub accepted: u64,
    /// Unauthenticated connections closed, and unreported departures dropped, to admit a new connection.
    pub evicted: u64,
    /// New connections closed because all others were logged in.
    pub refused: u64,
    pub logins_accepted: u64,
    /// Logins rejected by a node, or by the gateway because it could not forward them in time.
    pub logins_rejected: u64,
    /// Clients closed for an invalid packet.
    pub violations: u64,
    /// Clients closed by the login timeout or the idle timeout.
    pub timed_out: u64,
    /// Requests read from clients.
    pub requests: u64,
    /// Requests marked stale.
    pub requests_stale: u64,
    /// Requests sent after a resume that were held or lost before it.
    pub requests_resent: u64,
    /// Sequenced messages relayed to clients.
    pub messages: u64,
    /// Times that a client was not read because its request buffer was full.
    pub request_buffer_full: u64,
    /// Times that a link was not read because its client's send buffer was full.
    pub send_buffer_full: u64,
    /// Open links that were lost or dropped while their session went on.
    pub links_lost: u64,
    /// Links resumed.
    pub resumes: u64,
    /// Clients disconnected because the venue refused to resume their session.
    pub resumes_refused: u64,
    /// Clients disconnected because they had no link for the grace period.
    pub grace_expired: u64,
    /// Times that the gateway began to follow a leader.
    pub leader_changes: u64,
    /// Connections to nodes that ended in a protocol error: a wrong key, no common version, an invalid packet.
    pub node_errors: u64,
    /// Times that the relay did not run for a quarter of `stale_after` or longer.
    pub stalls: u64,
}

/// The relay's present state, in numbers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Gauges {
    /// Client connections.
    pub clients: u64,
    /// The clients that are logged in.
    pub logged_in: u64,
    /// Logged-in clients that have no link now.
    pub unlinked: u64,
    /// Bytes in all request buffers.
    pub held_bytes: u64,
    /// Nodes that are configured or learned.
    pub nodes: u64,
    /// The nodes with a working watch connection.
    pub nodes_connected: u64,
}

/// The node that the relay follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    /// Its id; 0 for a single node.
    pub node: u64,
    pub term: u64,
}

/// A node that the relay watches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeView<'a> {
    pub name: &'a HostPort,
    /// Whether its watch connection works. If not, its name should be resolved again from time to time.
    pub is_connected: bool,
}
