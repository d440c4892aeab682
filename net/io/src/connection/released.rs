//! The state of one connection between two drivers, during a [`crate::Handover`].

use std::net::SocketAddr;

use crate::connection::close_reason::CloseReason;
use crate::connection::id::{ConnectionId, ListenerId};

/// One released connection.
#[derive(Clone, Eq, PartialEq, Debug)]
pub struct Released<S> {
    /// The connection's id in both drivers.
    pub id: ConnectionId,
    /// `None` iff the stage is `Closed` or `ConnectFailed`.
    pub socket: Option<S>,
    /// The stage of the connection's life cycle.
    pub stage: Stage,
    /// Bytes that were received and that the handler has not consumed.
    pub unread: Vec<u8>,
    /// Bytes that the handler has sent and that the kernel has not taken.
    pub unsent: Vec<u8>,
    /// See [`crate::Connections::pause`].
    pub paused: bool,
    /// See [`crate::Connections::hold`].
    pub held: bool,
    /// The handler expects `sendable`.
    pub wants_sendable: bool,
    /// The peer's FIN was read.
    pub peer_finished: bool,
    /// The handler has got `peer_finished`.
    pub finish_reported: bool,
    /// The session, if [`crate::Connections::allow_bypass`] has named one. A link must be allowed again.
    pub bypass_label: Option<u32>,
}

/// The stage of a released connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Stage {
    /// Open, and `accepted` is due with this listener and peer.
    Accepted(ListenerId, SocketAddr),
    /// In use.
    Open,
    /// Closing gracefully, with bytes or the FIN still to send. The timeout starts again.
    Draining(CloseReason),
    /// Our side is shut down, and the peer's is not. The timeout starts again.
    Lingering(CloseReason),
    /// Gone, and `closed` is due.
    Closed(CloseReason),
    /// An outgoing connection for which `connected` is due with an error.
    ConnectFailed,
}

impl Stage {
    /// Returns whether a connection in this stage has a socket.
    #[must_use]
    pub const fn has_socket(self) -> bool {
        !matches!(self, Self::Closed(_) | Self::ConnectFailed)
    }
}
