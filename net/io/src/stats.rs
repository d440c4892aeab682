//! The counters that all drivers keep.

/// Counts what a driver has done since it was created. Only its own thread writes these numbers.
#[derive(Copy, Clone, Default, Eq, PartialEq, Debug)]
#[non_exhaustive]
pub struct DriverStats {
    /// Number of duty cycles.
    pub polls: u64,
    /// Number of calls of `io_uring_enter` or `epoll_wait`.
    pub enters: u64,
    /// Number of connections that were accepted and served.
    pub accepted: u64,
    /// Number of connections that were accepted and closed at once, because `connections_max` were live.
    pub refused_full: u64,
    /// Number of accepts that failed (no descriptors left, or the peer was gone already).
    pub accept_errors: u64,
    /// Number of outgoing connections that were established.
    pub connected: u64,
    /// Number of ended connections which had been accepted or connected.
    pub closed: u64,
    /// Number of receives with at least one byte.
    pub receives: u64,
    /// Number of received bytes, including discarded ones.
    pub bytes_received: u64,
    /// Number of sends of which the kernel took at least one byte.
    pub sends: u64,
    /// Number of bytes that the kernel took.
    pub bytes_sent: u64,
    /// Number of `send` calls that accepted only a part.
    pub sends_short: u64,
    /// Number of `pause` calls that changed something.
    pub pauses: u64,
    /// Number of connections ended by [`crate::CloseReason::TailOverflow`].
    pub tail_overflows: u64,
    /// Number of graceful closes that ended in a reset because the peer did not finish within
    /// `close_wait_max`.
    pub close_timeouts: u64,
}
