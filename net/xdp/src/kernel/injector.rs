//! Passes a frame that came to user space to the kernel, as if the NIC had just received it.
//!
//! A raw socket sends the IP packet, with the peer as its source, to our own address. It returns over the loopback
//! device, and the kernel's TCP accepts it. Checkpoint/restore tools end connections in the same way. So the kernel
//! handles everything that user space does not support, without waiting for the peer to retransmit it.

use std::io;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto};

/// Needs `CAP_NET_RAW`.
#[derive(Debug)]
pub(crate) struct Injector {
    socket: OwnedFd,
}

const ETHERNET_BYTES: usize = 14;
const IP_BYTES: usize = 20;

impl Injector {
    pub(crate) fn new() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        // A socket of this protocol sends whole packets, including their headers, and receives nothing.
        let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::RAW))?;
        Ok(Self { socket })
    }

    /// Injects a frame, whose checksums must be valid. When this returns, the kernel has handled it. A frame for
    /// another host is routed there.
    pub(crate) fn inject(&self, frame: &[u8]) -> io::Result<()> {
        let Some(packet) = frame.get(ETHERNET_BYTES..).filter(|it| it.len() >= IP_BYTES) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let length = usize::from(u16::from_be_bytes([packet[2], packet[3]]));
        let packet = &packet[..length.min(packet.len())];
        let destination: [u8; 4] = [packet[16], packet[17], packet[18], packet[19]];
        let to = SocketAddrV4::new(destination.into(), 0);
        rustix::net::sendto(&self.socket, packet, SendFlags::empty(), &to)?;
        Ok(())
    }
}
