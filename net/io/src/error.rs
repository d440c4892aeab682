//! Errors while a driver, a listener or a connection is created. Later problems are a [`crate::CloseReason`] of one
//! connection, or are counted.

use std::io;
use std::net::{IpAddr, SocketAddr};

use crate::probe::Lack;

/// An error at the start or in a request. A duty cycle never returns one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NetError {
    /// A bound of [`crate::Limits`] is out of range.
    #[error("{what} is {given}; choose a value from {min} to {max}")]
    Limit {
        /// The field's name.
        what: &'static str,
        /// The given value.
        given: u32,
        /// Lowest allowed value.
        min: u32,
        /// Highest allowed value.
        max: u32,
    },
    /// The address space for the buffers could not be mapped.
    #[error(
        "cannot map {bytes} bytes for connection buffers ({source}); lower connections_max or \
         send_buffer_bytes, or raise the limit on address space (ulimit -v)"
    )]
    Memory {
        /// Requested number of bytes.
        bytes: usize,
        /// The system's reason.
        source: io::Error,
    },
    /// io_uring was requested, but the host does not have it or does not allow it.
    #[error("io_uring: {0}")]
    IoUring(Lack),
    /// No network card has this address, so the bypass cannot know which card to use.
    #[error("kernel bypass: {}", no_card(*address))]
    NoCard {
        /// The address that clients connect to.
        address: Option<IpAddr>,
    },
    /// The host or the card lacks something that kernel bypass needs.
    #[error("kernel bypass on {card} is not possible: {lacks}")]
    BypassImpossible {
        /// The network card.
        card: String,
        /// Everything that is missing, with its remedies.
        lacks: String,
    },
    /// Kernel bypass passed the preflight check, but could not be attached.
    #[error("kernel bypass: cannot {what} on {card}: {source}")]
    Bypass {
        /// What failed.
        what: &'static str,
        /// The network card.
        card: String,
        /// The system's reason.
        source: io::Error,
    },
    /// epoll could not be set up.
    #[error("cannot set up epoll ({0}); check the open files limit (ulimit -n)")]
    Epoll(io::Error),
    /// The address cannot be used for listening.
    #[error(
        "cannot listen on {address} ({source}); choose another address or stop what uses it \
         (ss -ltnp shows what does)"
    )]
    Listen {
        /// The address asked for.
        address: SocketAddr,
        /// The system's reason.
        source: io::Error,
    },
    /// There are already `listeners_max` listeners.
    #[error("all {max} listeners are in use; raise listeners_max")]
    ListenersFull {
        /// The bound.
        max: u32,
    },
    /// There are already `connections_max` connections.
    #[error("all {max} connections are in use; raise connections_max or close some")]
    ConnectionsFull {
        /// The bound.
        max: u32,
    },
    /// A socket could not be created.
    #[error("cannot make a socket to {address} ({source}); check the open files limit (ulimit -n)")]
    Socket {
        /// The destination.
        address: SocketAddr,
        /// The system's reason.
        source: io::Error,
    },
}

/// Why no card was found for the clients' address, and what to do.
fn no_card(address: Option<IpAddr>) -> &'static str {
    match address.map(|address| address.to_canonical()) {
        Some(IpAddr::V6(ip)) if !ip.is_unspecified() => {
            "clients over IPv6 stay with the kernel; give network.listen an IPv4 address"
        }
        _ => {
            "no network card has the address of network.listen alone; name the card in network.interface"
        }
    }
}
