//! Chooses the network driver at start-up. Each call then has one predictable branch; everything below it is static.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

use crate::connection::id::{ConnectionId, ListenerId};
use crate::connections::Connections;
use crate::driver::{Driver, Handler};
use crate::drivers::epoll::EpollDriver;
use crate::drivers::kind::DriverKind;
use crate::drivers::probe::probe;
use crate::drivers::uring::UringDriver;
use crate::error::NetError;
use crate::handover::{Handover, Sockets};
use crate::limits::Limits;
use crate::stats::DriverStats;
use crate::wait::WaitSet;

/// One of the kernel's drivers.
#[derive(Debug)]
pub enum AnyDriver {
    /// io_uring.
    IoUring(Box<UringDriver>),
    /// epoll.
    Epoll(Box<EpollDriver>),
}

impl AnyDriver {
    /// Creates the driver on the thread that will poll it. `Auto` uses the result of [`probe`].
    ///
    /// # Errors
    /// As for [`UringDriver::new`] and [`EpollDriver::new`].
    pub fn new(kind: DriverKind, limits: &Limits) -> Result<Self, NetError> {
        let chosen = if kind == DriverKind::Auto { probe().chosen() } else { kind };
        match chosen {
            DriverKind::IoUring => UringDriver::new(limits).map(|it| Self::IoUring(Box::new(it))),
            _ => EpollDriver::new(limits).map(|it| Self::Epoll(Box::new(it))),
        }
    }

    /// Makes [`Driver::wait`] busy-poll the NIC for `time` before the thread sleeps, so that a
    /// packet does not wait for its interrupt. A thread that never waits gains nothing.
    ///
    /// # Errors
    /// If the driver is not io_uring, or the kernel is older than 6.9.
    pub fn busy_poll(&mut self, time: Duration) -> io::Result<()> {
        match self {
            Self::IoUring(driver) => driver.busy_poll(time),
            Self::Epoll(_) => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "busy polling requires the io_uring driver, but epoll is in use",
            )),
        }
    }

    /// The kind of driver in use: `IoUring` or `Epoll`.
    #[must_use]
    pub fn kind(&self) -> DriverKind {
        match self {
            Self::IoUring(_) => DriverKind::IoUring,
            Self::Epoll(_) => DriverKind::Epoll,
        }
    }
}

macro_rules! either {
    ($self:expr, $driver:ident => $call:expr) => {
        match $self {
            AnyDriver::IoUring($driver) => $call,
            AnyDriver::Epoll($driver) => $call,
        }
    };
}

impl Driver for AnyDriver {
    fn listen(&mut self, address: SocketAddr, backlog: u32) -> Result<(ListenerId, SocketAddr), NetError> {
        either!(self, driver => driver.listen(address, backlog))
    }

    fn connect(&mut self, address: SocketAddr) -> Result<ConnectionId, NetError> {
        either!(self, driver => driver.connect(address))
    }

    fn poll<H: Handler>(&mut self, handler: &mut H) -> usize {
        either!(self, driver => driver.poll(handler))
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        either!(self, driver => driver.prepare_wait(wait));
    }

    fn wait(&mut self, timeout: Duration) {
        either!(self, driver => driver.wait(timeout));
    }

    fn flush(&mut self) {
        either!(self, driver => driver.flush());
    }

    fn name(&self) -> &'static str {
        either!(self, driver => driver.name())
    }

    fn connections(&mut self) -> &mut Connections {
        either!(self, driver => driver.connections())
    }

    fn stats(&self) -> &DriverStats {
        either!(self, driver => driver.stats())
    }
}

impl Handover for AnyDriver {
    type Socket = TcpStream;
    type Listener = OwnedFd;

    fn release(&mut self) -> Result<Sockets<TcpStream, OwnedFd>, NetError> {
        either!(self, driver => driver.release())
    }

    fn adopt(&mut self, sockets: Sockets<TcpStream, OwnedFd>) -> Result<(), NetError> {
        either!(self, driver => driver.adopt(sockets))
    }
}
