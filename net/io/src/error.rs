//! Errors while a driver, a listener or a connection is created. Later problems are a [`crate::CloseReason`] of one
//! connection, or are counted.

use std::io;
use std::net::SocketAddr;

use crate::kernel::unavailable::Unavailable;

/// An error at start-up or in a request. A duty cycle never returns one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NetError {
    /// A field of [`crate::Limits`] is out of range.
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
    IoUring(Unavailable),
    /// Kernel bypass could not be set up. The cause is a `lockstep_xdp::BypassError`.
    #[error(transparent)]
    Bypass(Box<dyn std::error::Error + Send + Sync>),
    /// epoll could not be set up.
    #[error("cannot set up epoll ({0}); check the open files limit (ulimit -n)")]
    Epoll(io::Error),
    /// The address cannot be used for listening.
    #[error(
        "cannot listen on {address} ({source}); choose another address or stop what uses it \
         (ss -ltnp shows what does)"
    )]
    Listen {
        /// The requested address.
        address: SocketAddr,
        /// The system's reason.
        source: io::Error,
    },
    /// There are already `listeners_max` listeners.
    #[error("all {max} listeners are in use; raise listeners_max")]
    ListenersFull {
        /// The limit.
        max: u32,
    },
    /// There are already `connections_max` connections.
    #[error("all {max} connections are in use; raise connections_max or close some")]
    ConnectionsFull {
        /// The limit.
        max: u32,
    },
    /// The driver cannot give up its sockets now.
    #[error("cannot release the sockets: {0}")]
    Release(String),
    /// The driver cannot continue these sockets.
    #[error("cannot adopt the sockets: {0}")]
    Adopt(String),
    /// A socket could not be created.
    #[error("cannot create a socket to {address} ({source}); check the open files limit (ulimit -n)")]
    Socket {
        /// The destination.
        address: SocketAddr,
        /// The system's reason.
        source: io::Error,
    },
}
