//! The interface below a [`crate::PolledDriver`]: sockets that report when they are ready, from the kernel or in
//! memory.
//!
//! Every call returns at once. Errors are those of the system: `WouldBlock`, or another errno.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use crate::error::NetError;
use crate::wait::WaitSet;

/// A change of one registered socket.
#[derive(Copy, Clone, Debug)]
pub struct Event {
    /// The number that the socket was registered with.
    pub token: u64,
    /// Bytes, EOF or an error can be read. For a listener: a connection is pending.
    pub readable: bool,
    /// The send buffer may have space again. For an outgoing connection: its result is available.
    pub writable: bool,
    /// The peer shut down its side, or an error is pending. Read until EOF or the error.
    pub ended: bool,
}

/// Listens, connects and transfers bytes. Dropping a socket or a listener closes it.
pub trait Transport: Debug {
    /// One end of a connection.
    type Socket: Debug;
    /// Accepts connections.
    type Listener: Debug;
    /// The driver's name in reports.
    const NAME: &'static str;

    /// Listens and registers the listener. Each new connection after an empty queue is an event. Returns the bound
    /// address.
    fn listen(&mut self, address: SocketAddr, backlog: u32, token: u64) -> io::Result<(Self::Listener, SocketAddr)>;

    /// Registers a listener that a driver has released.
    fn adopt_listener(&mut self, listener: &Self::Listener, token: u64) -> Result<(), NetError>;

    /// Prepares a socket that a driver has released. `register` follows.
    fn adopt(&mut self, socket: &Self::Socket) -> Result<(), NetError>;

    /// Accepts one waiting connection. Returns it with its peer's address.
    fn accept(&mut self, listener: &Self::Listener) -> io::Result<(Self::Socket, SocketAddr)>;

    /// Creates a socket that can be connected to `address`.
    fn socket(&mut self, address: SocketAddr) -> io::Result<Self::Socket>;

    /// Starts to connect. The first event after `register` signals the result.
    fn connect(&mut self, socket: &Self::Socket, address: SocketAddr) -> io::Result<()>;

    /// The result of the connect, when the socket is writable.
    fn outcome(&mut self, socket: &Self::Socket) -> io::Result<()>;

    /// Reports the socket's current state, and each change until it is closed.
    fn register(&mut self, socket: &Self::Socket, token: u64) -> io::Result<()>;

    /// Fetches new events for `next_event`. Returns the number of system calls.
    fn fetch(&mut self) -> u64;

    /// The next event of the last `fetch`.
    fn next_event(&mut self) -> Option<Event>;

    /// Receives bytes. Returns 0 when the peer has shut down its side and everything was received.
    fn receive(&mut self, socket: &Self::Socket, bytes: &mut [u8]) -> io::Result<usize>;

    /// Sends bytes. Returns how many were accepted.
    fn send(&mut self, socket: &Self::Socket, bytes: &[u8]) -> io::Result<usize>;

    /// Shuts down our side after the bytes that were sent.
    fn finish_sending(&mut self, socket: &Self::Socket);

    /// Closes with a reset. Bytes that the peer has not received are dropped.
    fn reset(&mut self, socket: Self::Socket);

    /// Makes the next event end `wait`.
    fn watch(&self, wait: &mut WaitSet);

    /// Blocks until there may be an event, or `timeout` has passed. If the caller advances the transport's time, it
    /// returns at once.
    fn wait(&mut self, timeout: Duration);
}
