//! The limits that an operator can set, and the time that the hub is given.

pub use lockstep_server_common::clock::Now;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// HTTP and WebSocket connections together.
    pub connections_max: u32,
    /// The unsent bytes at which a subscriber is closed. Its snapshots may take as much again, plus one snapshot.
    pub backlog_bytes_max: usize,
    /// The unsent bytes of all subscribers, with shared messages counted once. Beyond it, those that have lagged
    /// longest are closed. Unsent REST responses may take a quarter of this in addition.
    pub memory_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { connections_max: 2048, backlog_bytes_max: 4 << 20, memory_bytes_max: 256 << 20 }
    }
}
