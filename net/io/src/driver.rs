//! The common interface of all drivers: ids, callbacks, and the driver's methods. It exposes no descriptor, ring or
//! memory address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use crate::connections::Connections;
use crate::error::NetError;
use crate::wait::WaitSet;

/// Id of one connection: `generation: u32 << 32 | slot: u32`, with generations from 1.
///
/// The generation of a slot rises each time the slot is freed. A slot that has used all generations is not used again.
/// So an id never repeats, and a request with an old id does nothing.
#[derive(Copy, Clone, Eq, PartialEq, Ord, PartialOrd, Hash, Debug)]
pub struct ConnectionId(pub u64);

impl ConnectionId {
    pub(crate) const fn new(slot: u32, generation: u32) -> Self {
        Self((generation as u64) << 32 | slot as u64)
    }

    /// The slot, `0..connections_max`, which can be the index into the caller's own table. It is unique only among live
    /// connections, so compare the whole id before you trust an entry.
    #[must_use]
    pub const fn slot(self) -> u32 {
        self.0 as u32
    }

    /// How often the slot was used before, plus one.
    #[must_use]
    pub const fn generation(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// A listening socket of a driver. Ids count from 0 in the order of [`Driver::listen`].
#[derive(Copy, Clone, Eq, PartialEq, Hash, Debug)]
pub struct ListenerId(pub u32);

/// How to end a connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Close {
    /// Sends what is queued, then shuts down our side. Then it discards what the peer still sends until the peer shuts
    /// down its side, because closing with unread bytes would cause a reset, and the peer could lose our last message.
    /// After [`crate::Limits::close_wait_max`] the connection is reset.
    AfterFlush,
    /// Discards queued bytes and resets the connection. For a peer that must get nothing more.
    Now,
}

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

/// Receives a driver's events, always from inside [`Driver::poll`].
///
/// Every callback may use `connections` to send, pause, resume or close this or any other connection.
pub trait Handler {
    /// A peer has connected. Exactly one [`Handler::closed`] follows.
    fn accepted(
        &mut self,
        connections: &mut Connections,
        listener: ListenerId,
        connection: ConnectionId,
        peer: SocketAddr,
    );

    /// The result of [`Driver::connect`]. After `Ok`, exactly one [`Handler::closed`] follows. After an error nothing
    /// follows, and the id is not valid any more.
    fn connected(&mut self, connections: &mut Connections, connection: ConnectionId, result: Result<(), io::ErrorKind>);

    /// Offers received bytes in order. Returns how many were consumed (at most `bytes.len()`).
    ///
    /// Consume all complete frames. The driver keeps the rest, at most `receive_tail_max` bytes, and offers it again
    /// together with the bytes that arrive next. So frames are parsed where the kernel put them, and a split frame
    /// costs only one small copy. If the handler stops early for any other reason than an incomplete frame, it must
    /// call [`Connections::pause`]; after [`Connections::resume`] the rest is offered again.
    fn received(&mut self, connections: &mut Connections, connection: ConnectionId, bytes: &[u8]) -> usize;

    /// The peer has shut down its side, and all its bytes were offered. Our side still works until it is closed.
    ///
    /// By default our side is shut down as well, after the queued bytes. A handler with another implementation must
    /// close the connection itself at some time, because nothing else may signal that the peer is gone.
    fn peer_finished(&mut self, connections: &mut Connections, connection: ConnectionId) {
        connections.close(connection, Close::AfterFlush);
    }

    /// The peer has shut down its side while the connection was held ([`Connections::hold`]). Earlier bytes may still
    /// be kept. After [`Connections::resume`] they are offered, and `peer_finished` follows.
    fn hung_up(&mut self, connections: &mut Connections, connection: ConnectionId) {
        let _ = (connections, connection);
    }

    /// At least half of the send buffer is free again. Called after a [`Connections::send`] that accepted only a part.
    fn sendable(&mut self, connections: &mut Connections, connection: ConnectionId);

    /// The connection is gone, and its id is not valid any more. Called exactly once for each accepted or connected
    /// connection.
    fn closed(&mut self, connections: &mut Connections, connection: ConnectionId, why: CloseReason);
}

/// A network driver with the listeners and connections of one thread.
///
/// It is not `Send`, because an io_uring ring belongs to the thread that created it. So create a driver on the thread
/// that polls it.
pub trait Driver {
    /// Listens on `address` with a queue of `backlog` connections. With port 0 the system chooses the port. Returns the
    /// id and the bound address.
    ///
    /// # Errors
    /// [`NetError::ListenersFull`], or [`NetError::Listen`] with the address and the system's reason.
    fn listen(&mut self, address: SocketAddr, backlog: u32) -> Result<(ListenerId, SocketAddr), NetError>;

    /// Starts a connection to `address`. [`Handler::connected`] gets the result.
    ///
    /// # Errors
    /// [`NetError::ConnectionsFull`] or [`NetError::Socket`].
    fn connect(&mut self, address: SocketAddr) -> Result<ConnectionId, NetError>;

    /// Runs one duty cycle: processes the kernel's events and calls `handler`. Never blocks.
    /// Returns the work count; 0 if idle. Each connection gets at most one `received` with new
    /// bytes, of which there are at most `receive_budget_bytes`.
    fn poll<H: Handler>(&mut self, handler: &mut H) -> usize;

    /// Flushes, and adds the driver to a wait that it shares with other event sources. Call it after all others have
    /// been added: a driver that busy-polls its NIC performs the wait itself.
    fn prepare_wait(&mut self, wait: &mut WaitSet);

    /// Flushes, then blocks until there may be work or `timeout` has passed. For a thread with no other event source.
    fn wait(&mut self, timeout: Duration);

    /// Passes all requests since the last call to the kernel. This takes at most one `enter` with io_uring, and one
    /// `send` for each connection with queued bytes with epoll. Never blocks.
    fn flush(&mut self);

    /// The connections, for requests outside of callbacks.
    fn connections(&mut self) -> &mut Connections;

    /// `io_uring`, `epoll` or `memory`.
    fn name(&self) -> &'static str;

    /// Counters since the driver was created.
    fn stats(&self) -> &DriverStats;

    /// See [`Connections::send`].
    fn send(&mut self, connection: ConnectionId, bytes: &[u8]) -> usize {
        self.connections().send(connection, bytes)
    }

    /// See [`Connections::send_pending`].
    fn send_pending(&mut self, connection: ConnectionId) -> usize {
        self.connections().send_pending(connection)
    }

    /// See [`Connections::send_capacity`].
    fn send_capacity(&mut self, connection: ConnectionId) -> usize {
        self.connections().send_capacity(connection)
    }

    /// See [`Connections::pause`].
    fn pause(&mut self, connection: ConnectionId) {
        self.connections().pause(connection);
    }

    /// See [`Connections::resume`].
    fn resume(&mut self, connection: ConnectionId) {
        self.connections().resume(connection);
    }

    /// See [`Connections::close`].
    fn close(&mut self, connection: ConnectionId, how: Close) {
        self.connections().close(connection, how);
    }
}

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
    /// Number of connections ended by [`CloseReason::TailOverflow`].
    pub tail_overflows: u64,
    /// Number of graceful closes that ended in a reset because the peer did not finish within
    /// `close_wait_max`.
    pub close_timeouts: u64,
}
