//! The addresses that a UDP socket can be bound to, in the kernel and in memory alike.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

/// What a [`crate::DatagramSocket`] is bound to. `interface` is an address of this host, or
/// [`Ipv4Addr::UNSPECIFIED`] for the interface that the routing table gives for the group.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Endpoint {
    /// Sends from this address and receives at it. With port 0 the system chooses the port.
    Unicast(SocketAddr),
    /// Sends to a multicast group. Receivers on the same host get the datagrams too.
    MulticastSender {
        /// Checked for a route when the socket is bound.
        group: SocketAddrV4,
        /// The outgoing interface.
        interface: Ipv4Addr,
        /// 0 = this host only, 1 = this subnet.
        ttl: u8,
    },
    /// Joins a multicast group. Several sockets of one host may join the same group and port.
    MulticastReceiver {
        /// The group and its port.
        group: SocketAddrV4,
        /// The interface on which the group is joined.
        interface: Ipv4Addr,
    },
}
