//! A driver for the kernel's sockets with epoll, for hosts that forbid io_uring.
//!
//! Every connection is registered once, edge-triggered, and the driver tracks which sockets are
//! ready. So it needs only one `epoll_wait` per poll, one `recv` per readable socket, and one
//! `send` per flush. Unlike with io_uring, even an idle poll needs this `epoll_wait`.

mod selector;

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

use crate::clock::Clock;
use crate::error::NetError;
use crate::limits::Limits;
use crate::polled::PolledDriver;
use crate::socket::{self, Mode};
use crate::transport::{Event, Transport};
use crate::wait::WaitSet;

use selector::Selector;

/// The epoll driver.
pub type EpollDriver = PolledDriver<Epoll>;

/// Non-blocking sockets of the kernel.
#[derive(Debug)]
pub struct Epoll {
    selector: Selector,
}

impl EpollDriver {
    /// Creates a driver on the thread that will poll it.
    ///
    /// # Errors
    /// [`NetError::Limit`], [`NetError::Memory`] or [`NetError::Epoll`].
    pub fn new(limits: &Limits) -> Result<Self, NetError> {
        limits.check()?;
        let selector = Selector::new(limits.events_per_poll_max as usize).map_err(NetError::Epoll)?;
        Self::over(Epoll { selector }, Clock::system(), limits)
    }
}

impl Transport for Epoll {
    type Socket = TcpStream;
    type Listener = OwnedFd;
    const NAME: &'static str = "epoll";

    fn listen(&mut self, address: SocketAddr, backlog: u32, token: u64) -> io::Result<(OwnedFd, SocketAddr)> {
        let (listener, bound) = socket::listen(address, backlog, Mode::NonBlocking)?;
        self.selector.add_listener(&listener, token)?;
        Ok((listener, bound))
    }

    fn adopt_listener(&mut self, listener: &OwnedFd, token: u64) -> Result<(), NetError> {
        Mode::NonBlocking.set(listener)?;
        let added = self.selector.add_listener(listener, token);
        added.map_err(NetError::Epoll)
    }

    fn adopt(&mut self, socket: &TcpStream) -> Result<(), NetError> {
        Mode::NonBlocking.set(socket)
    }

    fn accept(&mut self, listener: &OwnedFd) -> io::Result<(TcpStream, SocketAddr)> {
        let socket = socket::accept(listener)?;
        // This fails if the connection was reset in the meantime.
        let peer = socket.peer_addr()?;
        Ok((socket, peer))
    }

    fn socket(&mut self, address: SocketAddr) -> io::Result<TcpStream> {
        socket::stream(address, Mode::NonBlocking)
    }

    fn connect(&mut self, socket: &TcpStream, address: SocketAddr) -> io::Result<()> {
        socket::connect(socket, address)
    }

    fn outcome(&mut self, socket: &TcpStream) -> io::Result<()> {
        socket.take_error()?.map_or(Ok(()), Err)
    }

    fn register(&mut self, socket: &TcpStream, token: u64) -> io::Result<()> {
        self.selector.add_connection(socket, token)
    }

    #[inline]
    fn fetch(&mut self) -> u64 {
        self.selector.fetch();
        1
    }

    #[inline]
    fn next_event(&mut self) -> Option<Event> {
        self.selector.next()
    }

    #[inline]
    fn receive(&mut self, mut socket: &TcpStream, bytes: &mut [u8]) -> io::Result<usize> {
        socket.read(bytes)
    }

    #[inline]
    fn send(&mut self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        socket.write(bytes)
    }

    fn finish_sending(&mut self, socket: &TcpStream) {
        socket::finish_sending(socket);
    }

    fn reset(&mut self, socket: TcpStream) {
        socket::reset_on_close(&socket);
    }

    fn watch(&self, wait: &mut WaitSet) {
        wait.watch(self.selector.descriptor());
    }

    fn wait(&mut self, timeout: Duration) {
        self.selector.wait(timeout);
    }
}
