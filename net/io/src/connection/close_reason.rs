//! Why a connection ended, as the handler sees it.

/// Why a connection ended.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum CloseReason {
    /// The peer shut down its side first (FIN).
    PeerClosed,
    /// The peer, or the network, reset the connection.
    Reset,
    /// We closed it.
    Local,
    /// The handler left more than `receive_tail_max` bytes unconsumed and did not pause. A frame longer than the
    /// protocol allows must be refused because of its header.
    TailOverflow,
    /// Any other error, as an errno.
    Error(i32),
}

impl CloseReason {
    pub(crate) fn of_errno(errno: i32) -> Self {
        match errno {
            libc::ECONNRESET | libc::EPIPE => Self::Reset,
            errno => Self::Error(errno),
        }
    }
}
