//! Network drivers with one common interface: io_uring, epoll for hosts that forbid io_uring, and
//! an in-memory network with fault injection.
//!
//! The important types are [`Driver`] (listeners, connections, one duty cycle), [`Handler`] (event callbacks) and
//! [`Connections`] (requests for a connection, also from inside a callback). All drivers pass the same tests.
//! [`probe()`] reports which of the kernel's drivers this host allows, and why. [`DatagramSocket`] is UDP, in the
//! kernel or in memory.
//!
//! [`Handover`] moves all sockets of a driver to another one.
//!
//! `connections`, `inbox`, `delivery` and `accepts` are the same for all drivers and own no socket. `uring`
//! and `polled` own sockets, and are driven by those modules. `polled` works with any `transport`: `epoll` or
//! `memory`. [`lending`] and [`socket`] are public only for the kernel bypass in `lockstep-xdp`.
//!
//! This crate must never expose a descriptor or a ring in the [`Driver`] interface, depend on a
//! protocol, block in [`Driver::poll`], allocate or take a lock after start-up, let one connection
//! exceed its budget for a duty cycle, or buffer an unbounded number of bytes.
//!
//! # Invariants
//! - A slow or hostile connection harms only itself.
//! - The network in `memory` takes its time and seed from the caller, and the same calls give the same bytes at the
//!   same times. An open connection never loses, repeats or reorders a byte.
//!
//! To add a transport, implement the interface in `transport.rs`; `memory` is the smallest example.
//!
//! # One duty cycle
//! ```text
//! driver.poll(&mut handler)      completions → handler callbacks; callbacks may send, pause, close
//! … the rest of the pipeline …   driver.send(…) for what became ready
//! driver.flush()                 everything queued goes to the kernel: at most one `enter`
//! ```
//! A callback cannot call the driver. It gets `&mut Connections`, the half without I/O, which only records requests.
//! The driver's loop uses the other half (ring and receive memory) at that time.
//!
//! # An echo server
//! ```
//! use lockstep_net::*;
//! use std::{io::ErrorKind, net::SocketAddr};
//!
//! struct Echo;
//!
//! impl Handler for Echo {
//!     fn accepted(&mut self, _: &mut Connections, _: ListenerId, _: ConnectionId, _: SocketAddr) {}
//!     fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), ErrorKind>) {}
//!     fn received(&mut self, to: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
//!         let sent = to.send(id, bytes);
//!         if sent < bytes.len() {
//!             to.pause(id);
//!         }
//!         sent
//!     }
//!     fn sendable(&mut self, to: &mut Connections, id: ConnectionId) {
//!         to.resume(id);
//!     }
//!     fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {}
//! }
//!
//! # fn main() -> Result<(), NetError> {
//! let mut driver = AnyDriver::new(DriverKind::Auto, &Limits::default())?;
//! let (_, address) = driver.listen("127.0.0.1:0".parse().unwrap(), 128)?;
//! # let mut client = std::net::TcpStream::connect(address).unwrap();
//! # std::io::Write::write_all(&mut client, b"hello").unwrap();
//! # let mut rounds = 0..1_000_000;
//! # while driver.stats().bytes_sent < 5 && rounds.next().is_some() {
//! driver.poll(&mut Echo); // … in a loop
//! driver.flush();
//! # }
//! # assert_eq!(driver.stats().bytes_sent, 5);
//! # Ok(())
//! # }
//! ```
//!
//! # Unsafe
//! Unsafe code is allowed only in `interests`, `pool`, `sockopt` and `uring`.

mod clock;
mod connection;
mod connections;
mod datagram;
mod delivery;
mod driver;
mod drivers;
mod error;
mod handover;
pub mod kernel;
pub mod lending;
mod limits;
mod memory;
mod polled;
pub mod socket;
mod stats;
mod transport;
mod wait;

pub use connection::bypass_label::BypassLabel;
pub use connection::close_reason::CloseReason;
pub use connection::id::{ConnectionId, ListenerId};
pub use connection::released::{Released, Stage};
pub use connections::{Close, Connections};
pub use datagram::DatagramSocket;
pub use driver::{Driver, Handler};
pub use drivers::any::AnyDriver;
pub use drivers::epoll::EpollDriver;
pub use drivers::kind::{DriverKind, UnknownDriver};
pub use drivers::probe::{ProbeReport, probe};
pub use drivers::uring::UringDriver;
pub use error::NetError;
pub use handover::{Handover, Sockets};
pub use kernel::endpoint::Endpoint;
pub use kernel::host::{resolve, resolve_address};
pub use kernel::unavailable::Unavailable;

pub use limits::Limits;
pub use memory::{DatagramStats, Link, MemoryDriver, MemoryListener, MemoryNetwork, MemoryStream};
pub use polled::PolledDriver;
pub use socket::ReservedAddress;
pub use stats::DriverStats;
pub use wait::WaitSet;
pub use wait::interests::Interests;
pub use wait::waker::Waker;
