//! Captures the packets of the calling thread's network namespace, with the kernel's timestamps (packet(7)).
//!
//! They wait in the socket until the measurement has ended, so nothing else runs meanwhile.
#![allow(unsafe_code)]

use anyhow::{Context, Result};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketType, eth, recv, socket, sockopt};
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

/// Far more than the packets of the longest round take.
const BUFFER_BYTES: usize = 256 << 20;
/// The request of socket(7) for the timestamp of the last packet that was read.
const SIOCGSTAMPNS: libc::Ioctl = 0x8907;
const TCP: u8 = 6;
const UDP: u8 = 17;

/// A TCP segment or a UDP datagram with a payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Packet {
    pub at_ns: u64,
    pub from: SocketAddr,
    pub to: SocketAddr,
    pub payload_bytes: usize,
    /// `None` for a datagram.
    pub tcp_sequence: Option<u32>,
}

pub struct Tap(OwnedFd);

impl Tap {
    pub fn open() -> Result<Self> {
        let socket =
            socket(AddressFamily::PACKET, SocketType::DGRAM, Some(eth::ALL)).context("a packet socket needs root")?;
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES)?;
        let tap = Self(socket);
        // The first request switches timestamps on, and fails because no packet was read yet.
        let _ = tap.timestamp_ns();
        Ok(tap)
    }

    /// Returns the packets so far, oldest first. A segment that was sent again, or that the loopback device shows in
    /// both directions, appears once.
    pub fn close(self) -> Result<Vec<Packet>> {
        let mut packets = Vec::new();
        let mut headers = [0; 128];
        loop {
            match recv(&self.0, &mut headers[..], RecvFlags::DONTWAIT) {
                Ok((length, _)) => packets.extend(parse(&headers[..length], self.timestamp_ns()?)),
                Err(Errno::AGAIN) => break,
                Err(error) => return Err(error.into()),
            }
        }
        packets.sort_by_key(|packet| packet.at_ns);
        let mut seen = BTreeSet::new();
        packets.retain(|it| it.tcp_sequence.is_none_or(|sequence| seen.insert((it.from, it.to, sequence))));
        Ok(packets)
    }

    fn timestamp_ns(&self) -> io::Result<u64> {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: this request writes one `timespec`, and `time` outlives the call.
        if unsafe { libc::ioctl(self.0.as_raw_fd(), SIOCGSTAMPNS, &raw mut time) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok((time.tv_sec * 1_000_000_000 + time.tv_nsec).cast_unsigned())
    }
}

/// Reads the headers of an IPv4 packet (RFC 791, 9293 and 768). `None` for anything else.
fn parse(ip: &[u8], at_ns: u64) -> Option<Packet> {
    let u16_at = |at: usize| Some(u16::from_be_bytes(*ip.get(at..)?.first_chunk()?));
    let u32_at = |at: usize| Some(u32::from_be_bytes(*ip.get(at..)?.first_chunk()?));
    let transport = 4 * usize::from(ip.first().filter(|first| *first >> 4 == 4)? & 0xF);
    let (header_bytes, tcp_sequence) = match *ip.get(9)? {
        TCP => (4 * usize::from(ip.get(transport + 12)? >> 4), Some(u32_at(transport + 4)?)),
        UDP => (8, None),
        _ => return None,
    };
    let payload_bytes = usize::from(u16_at(2)?).checked_sub(transport + header_bytes).filter(|bytes| *bytes > 0)?;
    let from = (Ipv4Addr::from(u32_at(12)?), u16_at(transport)?).into();
    let to = (Ipv4Addr::from(u32_at(16)?), u16_at(transport + 2)?).into();
    Some(Packet { at_ns, from, to, payload_bytes, tcp_sequence })
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_xdp::VirtualWire;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::time::{Duration, SystemTime};

    /// The truth is the clock before and after each write. A timestamp from the time of reading would be too late.
    #[test]
    fn a_packet_has_the_time_at_which_it_was_sent() {
        let now_ns = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
        let test = move || {
            if let Err(error) = VirtualWire::new(1) {
                return eprintln!("SKIP: {error}");
            }
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            stream.set_nodelay(true).unwrap();
            let tap = Tap::open().unwrap();
            let mut writes = Vec::new();
            for bytes in 1..=3 {
                std::thread::sleep(Duration::from_millis(50));
                let before_ns = now_ns();
                stream.write_all(&vec![0; bytes]).unwrap();
                writes.push((bytes, before_ns..=now_ns()));
            }
            let packets = tap.close().unwrap();
            assert_eq!(packets.len(), writes.len(), "{packets:?}");
            for (packet, (bytes, during)) in packets.iter().zip(writes) {
                assert_eq!((packet.to, packet.payload_bytes), (listener.local_addr().unwrap(), bytes));
                assert!(during.contains(&packet.at_ns), "{packet:?} is not in {during:?}");
            }
        };
        std::thread::spawn(test).join().unwrap();
    }
}
