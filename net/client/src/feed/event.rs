//! What a feed handler gives to the application, and what it asks of the owner of its sockets.

use lockstep_wire::itch::InstrumentReference;
use lockstep_wire::mold;
use std::net::SocketAddr;
use thiserror::Error;

/// One step of a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FeedEvent<'a> {
    /// Discard the book: this is a join, a new session, or a gap that could not be filled. The
    /// snapshot and `SnapshotEnd` follow in the same call, because a snapshot is delivered only when
    /// it is complete. It is empty if the subscription begins at a number, as in a new session.
    Reset {
        /// The session's name, padded left with spaces.
        session: [u8; 10],
        /// Number of the next `Message`.
        next_number: u64,
    },
    /// An ITCH message of the snapshot.
    Snapshot(&'a [u8]),
    /// The state before the next `Message` is complete.
    SnapshotEnd,
    /// The next message of the stream.
    Message {
        /// Its sequence number, which is the same on every node.
        number: u64,
        /// An ITCH or drop copy message, not yet parsed.
        payload: &'a [u8],
    },
    /// The reference data of all instruments, which replaces the previous set. It follows a `Reset`,
    /// and a Stock Directory or System Event message; several of those may share one.
    ReferenceData {
        /// It is the state before this ITCH message, which may be ahead of the stream or behind it.
        /// Locates are reused, so match an instrument by its symbol too.
        next_number: u64,
        /// One entry for each instrument.
        instruments: &'a [InstrumentReference],
    },
    /// Every message that is known to exist has been delivered, and so has reference data.
    InSync,
    /// The feed is silent, or has a gap that lasts or needs a snapshot. Do not trade on the book before the
    /// next `InSync`. Over TCP, between `SessionEnd` and `Reset`: whole sessions may have been skipped.
    Stale,
    /// The session has ended. The handler waits for the next one.
    SessionEnd {
        /// The number after its last message. If messages from this number on were delivered, the
        /// venue has lost them in a recovery.
        next_number: u64,
    },
    /// Drop copy only: no node retains these messages any more.
    Lost {
        /// The first one that is skipped.
        first_number: u64,
        /// Number of the next `Message`.
        next_number: u64,
    },
}

/// The last of the events that change it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// At the start, and after [`FeedEvent::Reset`].
    Syncing,
    /// After [`FeedEvent::InSync`].
    InSync,
    /// After [`FeedEvent::Stale`].
    Stale,
    /// After [`FeedEvent::SessionEnd`].
    Ended,
}

/// One of a handler's two TCP connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkId {
    /// The stream, or a snapshot of the book.
    Main,
    /// Reference data.
    Reference,
}

/// I/O that the owner of a handler must perform, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Open a TCP connection, then call `handle_connected` or `handle_closed`.
    Connect(LinkId, SocketAddr),
    /// Send a login or a heartbeat.
    Send(LinkId, Vec<u8>),
    /// Close the connection if it still exists, and report nothing more about it.
    Close(LinkId),
    /// Send this retransmission request by UDP, and pass the response to `handle_datagram`.
    Request(SocketAddr, mold::Request),
}

/// Why a connection was given up. The handler retries by itself.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{node}: {reason}")]
pub struct Failure {
    /// The node that was tried.
    pub node: SocketAddr,
    /// The code of Login Rejected: `A` not authorized, `S` not available.
    pub rejection: Option<u8>,
    /// For a log, with the text of the node's Debug packet.
    pub reason: String,
}

/// Counts since a handler was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct FeedStats {
    /// Numbered messages delivered.
    pub messages: u64,
    /// GLIMPSE snapshots delivered.
    pub snapshots: u64,
    /// Times that a node has named its current session. Between sessions, it shows that a node is live.
    pub probes: u64,
    /// Connections that failed, were refused or fell silent.
    pub failures: u64,
    /// Retransmission requests.
    pub requests: u64,
    /// Datagrams whose messages had all been delivered, such as the second copy from A and B.
    pub duplicates: u64,
    /// Datagrams that were malformed or belonged to another session.
    pub ignored: u64,
}
