//! The few socket calls which the standard library does not have in this form. Nothing here blocks.
#![allow(unsafe_code)]

use crate::error::NetError;
use std::io;
use std::mem;
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

/// Whether calls on a socket return at once. io_uring needs blocking sockets: with a non-blocking one, an operation
/// fails with EAGAIN instead of waiting in the kernel.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Mode {
    Blocking,
    NonBlocking,
}

impl Mode {
    fn flags(self) -> libc::c_int {
        match self {
            Self::Blocking => libc::SOCK_CLOEXEC,
            Self::NonBlocking => libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK,
        }
    }
}

/// A socket address in the kernel's format.
#[derive(Copy, Clone)]
pub(crate) struct RawAddress {
    storage: libc::sockaddr_storage,
    length: libc::socklen_t,
}

impl std::fmt::Debug for RawAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RawAddress")
            .field("length", &self.length)
            .finish_non_exhaustive()
    }
}

impl RawAddress {
    pub(crate) fn unset() -> Self {
        // SAFETY: all-zero bytes are a valid sockaddr_storage (AF_UNSPEC).
        let storage = unsafe { mem::zeroed() };
        Self { storage, length: 0 }
    }

    pub(crate) fn new(address: SocketAddr) -> Self {
        let mut raw = Self::unset();
        match address {
            SocketAddr::V4(v4) => raw.put(raw_v4(v4)),
            SocketAddr::V6(v6) => raw.put(raw_v6(v6)),
        }
        raw
    }

    /// `T` must be `sockaddr_in` or `sockaddr_in6`.
    fn put<T: Copy>(&mut self, address: T) {
        const { assert!(size_of::<T>() <= size_of::<libc::sockaddr_storage>()) };
        const { assert!(align_of::<T>() <= align_of::<libc::sockaddr_storage>()) };
        // SAFETY: size and alignment fit, asserted above; any bytes are a valid sockaddr_storage.
        unsafe { (&raw mut self.storage).cast::<T>().write(address) };
        self.length = size_of::<T>() as libc::socklen_t;
    }

    pub(crate) fn pointer(&self) -> *const libc::sockaddr {
        (&raw const self.storage).cast()
    }

    pub(crate) fn length(&self) -> libc::socklen_t {
        self.length
    }

    fn family(&self) -> libc::c_int {
        libc::c_int::from(self.storage.ss_family)
    }
}

fn raw_v4(address: SocketAddrV4) -> libc::sockaddr_in {
    libc::sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr {
            s_addr: u32::from(*address.ip()).to_be(),
        },
        sin_zero: [0; 8],
    }
}

fn raw_v6(address: SocketAddrV6) -> libc::sockaddr_in6 {
    libc::sockaddr_in6 {
        sin6_family: libc::AF_INET6 as libc::sa_family_t,
        sin6_port: address.port().to_be(),
        sin6_flowinfo: address.flowinfo(),
        sin6_addr: libc::in6_addr {
            s6_addr: address.ip().octets(),
        },
        sin6_scope_id: address.scope_id(),
    }
}

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

fn open(address: &RawAddress, mode: Mode) -> io::Result<OwnedFd> {
    // SAFETY: no memory is passed.
    let fd = check(unsafe {
        libc::socket(
            address.family(),
            libc::SOCK_STREAM | mode.flags(),
            libc::IPPROTO_TCP,
        )
    })?;
    // SAFETY: a new descriptor that nobody else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

pub(crate) fn set_option<T>(
    fd: RawFd,
    level: libc::c_int,
    name: libc::c_int,
    value: &T,
) -> io::Result<()> {
    let length = size_of::<T>() as libc::socklen_t;
    // SAFETY: pointer and length describe `value`, which the kernel only reads.
    check(unsafe { libc::setsockopt(fd, level, name, (&raw const *value).cast(), length) })?;
    Ok(())
}

/// How long the kernel waits at least for an acknowledgement before it sends a segment again. With its own value, 200
/// ms, a lost answer is very late.
///
/// A client without anything to send acknowledges up to 44 ms late. So it may get the last answer before a pause twice.
/// That answer is short, and the kernel waits longer when it has seen such delays.
const RETRANSMIT_AFTER_US_MIN: libc::c_int = 10_000;
/// From Linux 6.15 on.
const TCP_RTO_MIN_US: libc::c_int = 45;

fn retransmit_soon(fd: RawFd) {
    // An older kernel does not know the option, and keeps its own value.
    let _ = set_option(
        fd,
        libc::IPPROTO_TCP,
        TCP_RTO_MIN_US,
        &RETRANSMIT_AFTER_US_MIN,
    );
}

/// Creates a listening socket. Returns it with its address. Accepted sockets inherit its options, which saves calls for
/// each connection.
pub(crate) fn listen(
    address: SocketAddr,
    backlog: u32,
    mode: Mode,
) -> io::Result<(OwnedFd, SocketAddr)> {
    let raw = RawAddress::new(address);
    let listener = open(&raw, mode)?;
    let fd = listener.as_raw_fd();
    let on: libc::c_int = 1;
    set_option(fd, libc::SOL_SOCKET, libc::SO_REUSEADDR, &on)?;
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_NODELAY, &on)?;
    retransmit_soon(fd);
    // SAFETY: pointer and length describe `raw`, which the kernel only reads.
    check(unsafe { libc::bind(fd, raw.pointer(), raw.length()) })?;
    let backlog = libc::c_int::try_from(backlog).unwrap_or(libc::c_int::MAX);
    // SAFETY: no memory is passed.
    check(unsafe { libc::listen(fd, backlog) })?;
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
const BIND_BACKOFF: std::time::Duration = std::time::Duration::from_millis(10);

impl ReservedAddress {
    /// Blocks for up to 2 s while the address is in use.
    ///
    /// # Errors
    /// [`NetError::Listen`] if another process listens there, or if this host does not have the address.
    pub fn new(address: SocketAddr) -> Result<Self, NetError> {
        let failed = |source| NetError::Listen { address, source };
        let raw = RawAddress::new(address);
        let socket = open(&raw, Mode::Blocking).map_err(failed)?;
        let (fd, on): (RawFd, libc::c_int) = (socket.as_raw_fd(), 1);
        // With this option on both sockets, the system lets both have the address while neither listens.
        set_option(fd, libc::SOL_SOCKET, libc::SO_REUSEADDR, &on).map_err(failed)?;
        // SAFETY: pointer and length describe `raw`, which the kernel only reads.
        let bind = || check(unsafe { libc::bind(fd, raw.pointer(), raw.length()) });
        let mut retries = 0..BIND_RETRIES;
        while let Err(error) = bind() {
            if error.kind() != io::ErrorKind::AddrInUse || retries.next().is_none() {
                return Err(failed(error));
            }
            std::thread::sleep(BIND_BACKOFF);
        }
        Ok(Self { _socket: socket })
    }
}

/// Creates an unconnected stream socket without Nagle's delay.
pub(crate) fn stream(address: SocketAddr, mode: Mode) -> io::Result<TcpStream> {
    let stream = TcpStream::from(open(&RawAddress::new(address), mode)?);
    stream.set_nodelay(true)?;
    retransmit_soon(stream.as_raw_fd());
    Ok(stream)
}

/// Allows another socket to listen on this socket's address while this one waits for its end.
pub(crate) fn set_reuse(stream: &TcpStream) {
    let on: libc::c_int = 1;
    let _ = set_option(
        stream.as_raw_fd(),
        libc::SOL_SOCKET,
        libc::SO_REUSEADDR,
        &on,
    );
}

/// Returns whether conntrack has an entry for this IPv4 connection. Unlike netlink and `/proc/net/nf_conntrack`, this
/// needs no further module and no root.
pub(crate) fn has_conntrack_entry(stream: &TcpStream) -> io::Result<bool> {
    let mut address = [0u8; size_of::<libc::sockaddr_in>()];
    let mut length = address.len() as libc::socklen_t;
    let (fd, name) = (stream.as_raw_fd(), libc::SO_ORIGINAL_DST);
    let value = address.as_mut_ptr().cast();
    // SAFETY: pointer and length describe `address`, for which any bytes are valid.
    match check(unsafe { libc::getsockopt(fd, libc::SOL_IP, name, value, &raw mut length) }) {
        Ok(_) => Ok(true),
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Binds a socket to a local address.
pub(crate) fn bind(stream: &TcpStream, address: &RawAddress) -> io::Result<()> {
    // SAFETY: pointer and length describe `address`, which the kernel only reads.
    let result = unsafe { libc::bind(stream.as_raw_fd(), address.pointer(), address.length()) };
    check(result).map(drop)
}

/// Starts a connection on a non-blocking socket. It is open when the socket is writable without an error.
pub(crate) fn connect(stream: &TcpStream, address: &RawAddress) -> io::Result<()> {
    // SAFETY: pointer and length describe `address`, which the kernel only reads.
    let result = unsafe { libc::connect(stream.as_raw_fd(), address.pointer(), address.length()) };
    match check(result) {
        Ok(_) => Ok(()),
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Accepts one waiting connection of a non-blocking listener, as a non-blocking socket.
pub(crate) fn accept(listener: &OwnedFd) -> io::Result<TcpStream> {
    // SAFETY: null address and length are allowed: the peer's address is not asked for.
    let fd = check(unsafe {
        libc::accept4(
            listener.as_raw_fd(),
            std::ptr::null_mut(),
            std::ptr::null_mut(),
            Mode::NonBlocking.flags(),
        )
    })?;
    // SAFETY: fresh from an accept.
    Ok(unsafe { adopt(fd) })
}

/// Takes ownership of a descriptor that the kernel has just created for us.
///
/// # Safety
/// `fd` must come directly from an accept: it is open, and nobody else owns it.
pub(crate) unsafe fn adopt(fd: RawFd) -> TcpStream {
    // SAFETY: the caller's promise.
    TcpStream::from(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Makes the next close a reset: unsent bytes are dropped, the peer knows at once, and the kernel keeps nothing. If
/// this fails, the close is an orderly one, which does no harm.
pub(crate) fn reset_on_close(stream: &TcpStream) {
    let linger = libc::linger {
        l_onoff: 1,
        l_linger: 0,
    };
    let _ = set_option(
        stream.as_raw_fd(),
        libc::SOL_SOCKET,
        libc::SO_LINGER,
        &linger,
    );
}

/// Shuts down our side. An error means that the connection is gone, which the pending receive reports.
pub(crate) fn finish_sending(stream: &TcpStream) {
    let _ = stream.shutdown(std::net::Shutdown::Write);
}

/// Returns whether an operation with this error can simply be repeated.
pub(crate) fn is_transient(errno: i32) -> bool {
    // ECANCELED: the bypass asked the driver to release the connection.
    matches!(errno, libc::EINTR | libc::EAGAIN | libc::ECANCELED)
}

/// Returns whether the next accept would fail, too, because no descriptor or memory is left. Other errors concern only
/// the connection that was waiting.
pub(crate) fn accept_should_wait(errno: i32) -> bool {
    matches!(
        errno,
        libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_and_outgoing_sockets_do_not_wait_to_fill_a_segment() {
        let any = "127.0.0.1:0".parse().unwrap();
        let (listener, address) = listen(any, 4, Mode::NonBlocking).unwrap();
        let outgoing = stream(address, Mode::Blocking).unwrap();
        connect(&outgoing, &RawAddress::new(address)).unwrap();
        assert!(outgoing.nodelay().unwrap());
        assert!(accept(&listener).unwrap().nodelay().unwrap());
        assert_eq!(
            accept(&listener).unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
    }

    /// Story: a client that missed one answer got it 207 ms later, because the kernel waited for its default time.
    #[test]
    fn accepted_sockets_send_a_lost_segment_again_soon() {
        let any = "127.0.0.1:0".parse().unwrap();
        let (listener, address) = listen(any, 4, Mode::NonBlocking).unwrap();
        let _client = TcpStream::connect(address).unwrap();
        let accepted = accept(&listener).unwrap();
        let (mut value, mut length): (libc::c_int, _) = (0, size_of::<libc::c_int>() as _);
        let fd = accepted.as_raw_fd();
        let place = (&raw mut value).cast();
        // SAFETY: place and length describe `value`.
        let result = unsafe {
            libc::getsockopt(
                fd,
                libc::IPPROTO_TCP,
                TCP_RTO_MIN_US,
                place,
                &raw mut length,
            )
        };
        if result < 0 {
            return eprintln!("SKIP: this kernel is older than 6.15 and has no such option");
        }
        // The kernel rounds to its clock ticks.
        assert!((10_000..=20_000).contains(&value), "{value}");
    }

    #[test]
    fn raw_addresses_name_the_same_place() {
        for text in ["127.0.0.1:0", "[::1]:0"] {
            let raw = RawAddress::new(text.parse().unwrap());
            let expected = if text.starts_with('[') {
                libc::AF_INET6
            } else {
                libc::AF_INET
            };
            assert_eq!(raw.family(), expected);
        }
        let address: SocketAddr = "1.2.3.4:5".parse().unwrap();
        let SocketAddr::V4(v4) = address else {
            unreachable!()
        };
        let raw = raw_v4(v4);
        assert_eq!(raw.sin_addr.s_addr.to_ne_bytes(), [1, 2, 3, 4]);
        assert_eq!(raw.sin_port.to_ne_bytes(), [0, 5]);
    }

    /// Story: a start right after `kill -9` failed, because the listening socket outlived its process by some milliseconds.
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
