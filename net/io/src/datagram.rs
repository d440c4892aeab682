//! Non-blocking UDP sockets, unicast and IPv4 multicast, in the kernel or on a [`MemoryNetwork`].
//!
//! A datagram may be lost, duplicated or reordered. No call blocks, and none allocates on a kernel socket.

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV4, UdpSocket};
use std::os::fd::AsFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, sockopt};

use crate::kernel::endpoint::Endpoint;
use crate::memory::{MemoryDatagramSocket, MemoryNetwork};
use crate::wait::WaitSet;

/// One UDP socket. It may move between threads.
#[derive(Debug)]
pub struct DatagramSocket {
    socket: Socket,
    address: SocketAddr,
}

#[derive(Debug)]
enum Socket {
    Kernel(UdpSocket),
    Memory(MemoryDatagramSocket),
}

impl DatagramSocket {
    /// Binds a kernel socket. `buffer_bytes` is the requested size of its send and receive buffers; the
    /// kernel caps it at `net.core.wmem_max` and `net.core.rmem_max`.
    ///
    /// # Errors
    /// The system's reason: the address is in use, the interface is not this host's or is down, or the group has no
    /// route.
    pub fn bind(endpoint: Endpoint, buffer_bytes: u32) -> io::Result<Self> {
        if let Endpoint::MulticastSender { group, .. } = endpoint {
            // `connect` looks up the route and sends nothing.
            open(endpoint)?.connect(group)?;
        }
        let socket = open(endpoint)?;
        let buffer_bytes = buffer_bytes.min(i32::MAX.unsigned_abs()) as usize;
        sockopt::set_socket_recv_buffer_size(&socket, buffer_bytes)?;
        sockopt::set_socket_send_buffer_size(&socket, buffer_bytes)?;
        Ok(Self { address: socket.local_addr()?, socket: Socket::Kernel(socket) })
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Sends one datagram.
    ///
    /// # Errors
    /// `WouldBlock` if the send buffer is full, or the system's reason. The datagram is not sent, and the socket stays
    /// usable.
    pub fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        match &self.socket {
            Socket::Kernel(socket) => socket.send_to(datagram, to).map(drop),
            Socket::Memory(socket) => socket.send_to(datagram, to),
        }
    }

    /// Takes the next datagram, and returns its length and its source; `None` if there is none. A
    /// datagram longer than `buffer` is truncated to it.
    ///
    /// # Errors
    /// The system's reason. The socket stays usable.
    pub fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<(usize, SocketAddr)>> {
        match &self.socket {
            Socket::Kernel(socket) => match socket.recv_from(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
                received => received.map(Some),
            },
            Socket::Memory(socket) => Ok(socket.receive(buffer)),
        }
    }

    /// Ends `wait` when a datagram can be received. In memory it skips the wait, because the caller advances the time.
    pub fn prepare_wait(&self, wait: &mut WaitSet) {
        match &self.socket {
            Socket::Kernel(socket) => wait.watch(socket.as_fd()),
            Socket::Memory(_) => wait.skip(),
        }
    }
}

impl MemoryNetwork {
    /// Binds a datagram socket at `host`, with a receive buffer of `buffer_bytes`. A multicast datagram
    /// takes the link from its sender to each receiver, so each receiver has its own faults. The TTL is ignored.
    ///
    /// # Errors
    /// `AddrInUse`, or `AddrNotAvailable` if the address or interface is neither `host` nor unspecified.
    pub fn bind_datagram(&self, host: IpAddr, endpoint: Endpoint, buffer_bytes: u32) -> io::Result<DatagramSocket> {
        let (socket, address) = MemoryDatagramSocket::bind(self, host, endpoint, buffer_bytes)?;
        Ok(DatagramSocket { socket: Socket::Memory(socket), address })
    }
}

fn open(endpoint: Endpoint) -> io::Result<UdpSocket> {
    let family = match endpoint {
        Endpoint::Unicast(SocketAddr::V6(_)) => AddressFamily::INET6,
        _ => AddressFamily::INET,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(family, SocketType::DGRAM, flags, Some(ipproto::UDP))?;
    match endpoint {
        Endpoint::Unicast(address) => rustix::net::bind(&socket, &address)?,
        Endpoint::MulticastSender { interface, ttl, .. } => {
            sockopt::set_ip_multicast_if(&socket, &interface)?;
            sockopt::set_ip_multicast_ttl(&socket, ttl.into())?;
            rustix::net::bind(&socket, &SocketAddrV4::new(interface, 0))?;
        }
        Endpoint::MulticastReceiver { group, interface } => {
            sockopt::set_socket_reuseaddr(&socket, true)?;
            // A socket bound to the wildcard address would also receive other groups on this port.
            rustix::net::bind(&socket, &group)?;
            sockopt::set_ip_add_membership(&socket, group.ip(), &interface)?;
        }
    }
    Ok(socket.into())
}
