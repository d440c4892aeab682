//! The limits of a driver, which are fixed when it is created. Reaching a limit slows or ends only the connection that
//! reaches it, never another one and never the driver.

use std::time::Duration;

use crate::error::NetError;

/// The limits of one driver. Its memory is
/// `connections_max × (send_buffer_bytes + receive_tail_max + receive_budget_bytes)` bytes of address space. Only the
/// parts that a connection has used take real memory.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub struct Limits {
    /// Highest number of live connections in both directions. Others are accepted, closed at once and counted.
    pub connections_max: u32,
    /// Highest number of listening sockets.
    pub listeners_max: u32,
    /// Size of a connection's send buffer, in bytes.
    pub send_buffer_bytes: u32,
    /// Highest number of bytes that one connection passes to the kernel in one duty cycle.
    pub send_budget_bytes: u32,
    /// Highest number of bytes kept for a handler that waits for the rest of a frame. It must be at least the length of
    /// the longest frame.
    pub receive_tail_max: u32,
    /// Highest number of bytes that one connection may receive in one duty cycle.
    pub receive_budget_bytes: u32,
    /// Highest number of kernel events handled in one duty cycle. The rest wait in order in the kernel's queue.
    pub events_per_poll_max: u32,
    /// Number of connections that are accepted at once. After that, one is accepted in each `accept_interval`. A
    /// connection that has logged in ([`crate::Connections::refund_accept`]) does not count.
    pub accept_burst: u32,
    /// Time between accepts once the burst is exhausted; 0 means no limit.
    pub accept_interval: Duration,
    /// How long [`crate::Close::AfterFlush`] waits for the peer before it resets the connection.
    pub close_wait_max: Duration,
    /// Whether the thread sleeps in a [`crate::WaitSet`]. An io_uring then cannot defer its task work, which is the
    /// faster mode for a thread that spins.
    pub shares_wait: bool,
    /// Whether the first page of every buffer is faulted in at the start: 8 KiB for each slot. A connection that is not
    /// backed up uses no other page, so thousands of them can begin at once without page faults.
    pub prefaults: bool,
}

/// Each connection needs three operations. More connections would not fit into the largest submission queue.
pub(crate) const CONNECTIONS_MAX_MAX: u32 = 10_000;
pub(crate) const LISTENERS_MAX_MAX: u32 = 64;
const BUFFER_BYTES_MAX: u32 = 1 << 30;
const EVENTS_PER_POLL_MAX_MAX: u32 = 65_536;
const BUDGET_BYTES_MIN: u32 = 64;

impl Default for Limits {
    /// Enough for a thousand sessions and their operators.
    fn default() -> Self {
        Self {
            connections_max: 1_024,
            listeners_max: 8,
            send_buffer_bytes: 256 * 1024,
            send_budget_bytes: 16 * 1024,
            receive_tail_max: 64 * 1024,
            receive_budget_bytes: 2 * 1024,
            events_per_poll_max: 256,
            accept_burst: 1_024,
            accept_interval: Duration::from_micros(500),
            close_wait_max: Duration::from_secs(2),
            shares_wait: false,
            prefaults: false,
        }
    }
}

impl Limits {
    /// Checks that every limit is in its range.
    ///
    /// # Errors
    /// [`NetError::Limit`] for the first one that is not.
    pub fn check(&self) -> Result<(), NetError> {
        let bounds = [
            ("connections_max", self.connections_max, 1, CONNECTIONS_MAX_MAX),
            ("listeners_max", self.listeners_max, 0, LISTENERS_MAX_MAX),
            ("send_buffer_bytes", self.send_buffer_bytes, BUDGET_BYTES_MIN, BUFFER_BYTES_MAX),
            ("send_budget_bytes", self.send_budget_bytes, BUDGET_BYTES_MIN, BUFFER_BYTES_MAX),
            ("receive_tail_max", self.receive_tail_max, 1, BUFFER_BYTES_MAX),
            ("receive_budget_bytes", self.receive_budget_bytes, BUDGET_BYTES_MIN, BUFFER_BYTES_MAX),
            ("events_per_poll_max", self.events_per_poll_max, 1, EVENTS_PER_POLL_MAX_MAX),
            ("accept_burst", self.accept_burst, 1, u32::MAX),
        ];
        for (what, given, min, max) in bounds {
            if !(min..=max).contains(&given) {
                return Err(NetError::Limit { what, given, min, max });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_checked_and_named() {
        assert!(Limits::default().check().is_ok());
        type Case = (&'static str, fn(&mut Limits));
        let cases: [Case; 8] = [
            ("connections_max", |l| l.connections_max = 0),
            ("listeners_max", |l| l.listeners_max = LISTENERS_MAX_MAX + 1),
            ("send_buffer_bytes", |l| l.send_buffer_bytes = 0),
            ("send_budget_bytes", |l| l.send_budget_bytes = 1),
            ("receive_tail_max", |l| l.receive_tail_max = 0),
            ("receive_budget_bytes", |l| l.receive_budget_bytes = u32::MAX),
            ("accept_burst", |l| l.accept_burst = 0),
            ("events_per_poll_max", |l| l.events_per_poll_max = 0),
        ];
        for (name, mutate) in cases {
            let mut limits = Limits::default();
            mutate(&mut limits);
            match limits.check() {
                Err(NetError::Limit { what, .. }) => assert_eq!(what, name),
                other => panic!("{name}: {other:?}"),
            }
        }
    }
}
