//! A SYN flood on a [`VirtualWire`](crate::VirtualWire), for tests and benches.

use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto};
use std::io;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;

/// Sends SYNs from addresses of the virtual wire that never respond.
#[derive(Debug)]
pub struct SynFlood {
    socket: OwnedFd,
    to: SocketAddrV4,
    sent: u64,
}

impl SynFlood {
    /// Opens a raw socket in the calling thread's network namespace.
    ///
    /// # Errors
    /// Fails without `CAP_NET_RAW`.
    pub fn new(to: SocketAddrV4) -> io::Result<Self> {
        let socket =
            rustix::net::socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::RAW))?;
        Ok(Self { socket, to, sent: 0 })
    }

    /// Sends one SYN. On a veth pair, the receiving kernel has handled it when this returns.
    pub fn send(&mut self) {
        let (packet, host) = (Self::packet(self.to, self.sent), SocketAddrV4::new(*self.to.ip(), 0));
        // A flood may lose packets.
        let _ = rustix::net::sendto(&self.socket, &packet, SendFlags::empty(), &host);
        self.sent += 1;
    }

    /// The number of SYNs so far.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// The IP packet of SYN `number`. The kernel fills in the IP checksum.
    pub fn packet(to: SocketAddrV4, number: u64) -> [u8; 40] {
        let mut packet = [0; 40];
        let source = [10, 77, 0, 3 + (number % 250) as u8];
        packet[0] = 0x45;
        packet[2..4].copy_from_slice(&40u16.to_be_bytes());
        packet[8..10].copy_from_slice(&[64, 6]);
        packet[12..16].copy_from_slice(&source);
        packet[16..20].copy_from_slice(&to.ip().octets());
        packet[20..22].copy_from_slice(&(1_024 + (number / 250 % 60_000) as u16).to_be_bytes());
        packet[22..24].copy_from_slice(&to.port().to_be_bytes());
        packet[32..36].copy_from_slice(&[0x50, 2, 0xff, 0xff]);
        // The checksum of TCP covers the addresses, the protocol (6) and the length (20), too.
        let words = packet[12..].chunks(2);
        let mut sum: u32 = words.map(|w| u32::from(u16::from_be_bytes([w[0], w[1]]))).sum();
        sum += 6 + 20;
        sum = (sum & 0xffff) + (sum >> 16);
        sum = (sum & 0xffff) + (sum >> 16);
        packet[36..38].copy_from_slice(&(!sum as u16).to_be_bytes());
        packet
    }
}
