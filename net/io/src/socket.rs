//! Creates TCP sockets with the options that every driver needs.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_linger, set_socket_reuseaddr, set_tcp_nodelay};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto};

use crate::error::NetError;
use crate::kernel::sockopt;

/// Whether calls on a socket return at once. io_uring needs blocking sockets: with a non-blocking one, an operation
/// fails with EAGAIN instead of waiting in the kernel.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Mode {
    Blocking,
    NonBlocking,
}

impl Mode {
    /// Sets the mode of an adopted socket, for every process that holds it.
    pub(crate) fn set(self, socket: impl AsFd) -> Result<(), NetError> {
        rustix::io::ioctl_fionbio(socket, self == Self::NonBlocking)
            .map_err(|errno| NetError::Adopt(format!("cannot set the blocking mode: {errno}")))
    }

    fn flags(self) -> SocketFlags {
        match self {
            Self::Blocking => SocketFlags::CLOEXEC,
            Self::NonBlocking => SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        }
    }
}

fn open(address: SocketAddr, mode: Mode) -> io::Result<OwnedFd> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    Ok(rustix::net::socket_with(family, SocketType::STREAM, mode.flags(), Some(ipproto::TCP))?)
}

/// Minimum retransmission timeout (RTO). With the kernel's default of 200 ms, a lost response
/// arrives very late.
///
/// An idle client delays its ACK by up to 44 ms, so the last response before a pause may be
/// retransmitted spuriously. That response is short, and the kernel raises the RTO after it has
/// measured such delays.
const RTO_MIN_US: u32 = 10_000;
/// From Linux 6.15 on.
const TCP_RTO_MIN_US: libc::c_int = 45;

fn set_min_rto(socket: &OwnedFd) {
    // An older kernel does not support the option, and keeps its default.
    let _ = sockopt::set(socket, libc::IPPROTO_TCP, TCP_RTO_MIN_US, &[RTO_MIN_US]);
}

/// Creates a listening socket. Returns it with its address. Accepted sockets inherit its options, which saves calls for
/// each connection.
pub(crate) fn listen(address: SocketAddr, backlog: u32, mode: Mode) -> io::Result<(OwnedFd, SocketAddr)> {
    let listener = open(address, mode)?;
    set_socket_reuseaddr(&listener, true)?;
    set_tcp_nodelay(&listener, true)?;
    set_min_rto(&listener);
    rustix::net::bind(&listener, &address)?;
    rustix::net::listen(&listener, i32::try_from(backlog).unwrap_or(i32::MAX))?;
    let listener = std::net::TcpListener::from(listener);
    let bound = listener.local_addr()?;
    Ok((listener.into(), bound))
}

/// An address that this process has reserved and on which it does not listen yet. Clients are refused, and no other
/// process can take the address. A driver can listen on the same address while this value exists.
#[derive(Debug)]
pub struct ReservedAddress {
    _socket: OwnedFd,
}

/// The kernel tears down the io_uring of a killed process in the background, and its listening socket lives until then.
const BIND_RETRIES: u32 = 200;
const BIND_BACKOFF: Duration = Duration::from_millis(10);

impl ReservedAddress {
    /// Blocks for up to 2 s while the address is in use.
    ///
    /// # Errors
    /// [`NetError::Listen`] if another process listens there, or if this host does not have the address.
    pub fn new(address: SocketAddr) -> Result<Self, NetError> {
        let failed = |source| NetError::Listen { address, source };
        let socket = open(address, Mode::Blocking).map_err(failed)?;
        // With this option on both sockets, both can bind the address while neither listens.
        set_socket_reuseaddr(&socket, true).map_err(|errno| failed(errno.into()))?;
        let mut retries = 0..BIND_RETRIES;
        while let Err(errno) = rustix::net::bind(&socket, &address) {
            if errno != Errno::ADDRINUSE || retries.next().is_none() {
                return Err(failed(errno.into()));
            }
            std::thread::sleep(BIND_BACKOFF);
        }
        Ok(Self { _socket: socket })
    }
}

/// Creates an unconnected socket with `TCP_NODELAY`, of the family of `address`.
///
/// # Errors
/// The error of `socket` or `setsockopt`.
pub fn stream(address: SocketAddr, mode: Mode) -> io::Result<TcpStream> {
    let socket = open(address, mode)?;
    set_tcp_nodelay(&socket, true)?;
    set_min_rto(&socket);
    Ok(socket.into())
}

/// Starts to connect. A non-blocking socket is connected when it is writable without an error.
///
/// # Errors
/// The error of `connect`, except `EINPROGRESS`.
pub fn connect(stream: &TcpStream, address: SocketAddr) -> io::Result<()> {
    match rustix::net::connect(stream, &address) {
        Ok(()) | Err(Errno::INPROGRESS) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Accepts one waiting connection of a non-blocking listener, as a non-blocking socket.
pub(crate) fn accept(listener: &OwnedFd) -> io::Result<TcpStream> {
    Ok(rustix::net::accept_with(listener, Mode::NonBlocking.flags())?.into())
}

/// Makes the next close a reset: unsent bytes are dropped, the peer gets an RST at once, and the
/// kernel keeps no state. If this fails, the close is graceful, which is harmless.
pub(crate) fn reset_on_close(stream: &TcpStream) {
    let _ = set_socket_linger(stream, Some(Duration::ZERO));
}

/// Shuts down our side. An error means that the connection is gone, which the pending receive reports.
pub(crate) fn finish_sending(stream: &TcpStream) {
    let _ = stream.shutdown(std::net::Shutdown::Write);
}

/// Returns whether an operation with this error can simply be repeated.
pub(crate) fn is_transient(errno: i32) -> bool {
    // ECANCELED: the bypass or a handover made the driver release the connection.
    matches!(errno, libc::EINTR | libc::EAGAIN | libc::ECANCELED)
}

/// Returns whether the next accept would fail, too, because no descriptor or memory is left. Other errors concern only
/// the connection that was waiting.
pub(crate) fn accept_should_wait(errno: i32) -> bool {
    matches!(errno, libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_and_outgoing_sockets_have_nodelay() {
        let any = "127.0.0.1:0".parse().unwrap();
        let (listener, address) = listen(any, 4, Mode::NonBlocking).unwrap();
        let outgoing = stream(address, Mode::Blocking).unwrap();
        connect(&outgoing, address).unwrap();
        assert!(outgoing.nodelay().unwrap());
        assert!(accept(&listener).unwrap().nodelay().unwrap());
        assert_eq!(accept(&listener).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    /// Regression: a lost response was retransmitted after 207 ms, because of the kernel's default
    /// minimum RTO.
    #[test]
    fn accepted_sockets_have_a_short_minimum_rto() {
        let any = "127.0.0.1:0".parse().unwrap();
        let (listener, address) = listen(any, 4, Mode::NonBlocking).unwrap();
        let _client = TcpStream::connect(address).unwrap();
        let accepted = accept(&listener).unwrap();
        let Ok([value]) = sockopt::get(&accepted, libc::IPPROTO_TCP, TCP_RTO_MIN_US) else {
            return eprintln!("SKIP: this kernel is older than 6.15 and has no such option");
        };
        // The kernel rounds to its clock ticks.
        assert!((10_000..=20_000).contains(&value), "{value}");
    }

    /// Regression: a start right after `kill -9` failed, because the listening socket outlived its process by some
    /// milliseconds.
    #[test]
    fn an_address_is_reserved_once_its_listener_has_closed() {
        let (held, address) = listen("127.0.0.1:0".parse().unwrap(), 4, Mode::Blocking).unwrap();
        let closer = std::thread::spawn(move || {
            std::thread::sleep(5 * BIND_BACKOFF);
            drop(held);
        });
        ReservedAddress::new(address).unwrap();
        closer.join().unwrap();
    }

    #[test]
    fn a_taken_address_and_a_foreign_one_are_errors() {
        let (_held, address) = listen("127.0.0.1:0".parse().unwrap(), 4, Mode::Blocking).unwrap();
        let error = listen(address, 4, Mode::Blocking).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        let error = listen("192.0.2.1:0".parse().unwrap(), 4, Mode::Blocking).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrNotAvailable);
    }
}
