//! The common interface of all drivers: callbacks, and the driver's methods. It exposes no descriptor, ring or
//! memory address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use crate::connection::close_reason::CloseReason;
use crate::connection::id::{ConnectionId, ListenerId};
use crate::connections::{Close, Connections};
use crate::error::NetError;
use crate::stats::DriverStats;
use crate::wait::WaitSet;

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
