//! UDP on the in-memory network. Unlike a segment, a datagram on a cut path is lost for good.
//!
//! Datagrams have their own random numbers, so sending one changes nothing about any connection.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lockstep_random::Random;

use super::World;
use crate::kernel::endpoint::Endpoint;
use crate::memory::link::happens;

/// What a datagram occupies in a receive buffer besides its payload.
const OVERHEAD_BYTES: usize = 64;
/// A reordered datagram is delayed by up to this much more than the others.
const REORDER_DELAY_NS_MAX: u64 = 2_000_000;
const EPHEMERAL_PORTS: std::ops::RangeInclusive<u16> = 32_769..=u16::MAX;

/// What has happened to datagrams. A multicast datagram counts once for each receiver.
#[derive(Copy, Clone, Default, Eq, PartialEq, Debug)]
pub struct DatagramStats {
    /// Put into a receive buffer, including duplicates.
    pub delivered: u64,
    /// Lost by [`crate::Link::datagram_losses_per_million`].
    pub lost: u64,
    /// Sent twice by [`crate::Link::datagram_duplicates_per_million`].
    pub duplicated: u64,
    /// Delivered after a datagram that the same socket sent later.
    pub reordered: u64,
    /// Lost on a cut path.
    pub cut: u64,
    /// Lost because the receive buffer was full.
    pub overflowed: u64,
}

/// The datagram sockets of a network, and the datagrams in flight.
#[derive(Debug)]
pub(in crate::memory) struct Datagrams {
    random: Random,
    sockets: BTreeMap<u64, Bound>,
    /// Ordered by arrival, then by when they were sent.
    in_flight: BTreeMap<(Duration, u64), InFlight>,
    /// The last number given to a socket or a datagram.
    serial: u64,
    pub(in crate::memory) stats: DatagramStats,
}

#[derive(Debug)]
struct Bound {
    host: IpAddr,
    /// The group, for a multicast receiver.
    address: SocketAddr,
    queue: VecDeque<(SocketAddr, Vec<u8>)>,
    free_bytes: usize,
    /// The highest serial number that has arrived from each source.
    newest: BTreeMap<SocketAddr, u64>,
}

#[derive(Debug)]
struct InFlight {
    source: SocketAddr,
    socket: u64,
    bytes: Vec<u8>,
}

impl Datagrams {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random(!seed),
            sockets: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            serial: 0,
            stats: DatagramStats::default(),
        }
    }

    pub(super) fn next_arrival(&self) -> Option<Duration> {
        self.in_flight.keys().next().map(|(at, _)| *at)
    }

    pub(super) fn power_off(&mut self, host: IpAddr) {
        self.sockets.retain(|_, socket| socket.host != host);
    }

    /// Adds a socket. Returns its id and its address.
    pub(in crate::memory) fn bind(
        &mut self,
        host: IpAddr,
        endpoint: Endpoint,
        buffer_bytes: u32,
    ) -> io::Result<(u64, SocketAddr)> {
        let address = self.bound_address(host, endpoint)?;
        self.serial += 1;
        let id = self.serial;
        let bound =
            Bound { host, address, queue: VecDeque::new(), free_bytes: buffer_bytes as usize, newest: BTreeMap::new() };
        self.sockets.insert(id, bound);
        Ok((id, address))
    }

    pub(in crate::memory) fn receive(&mut self, id: u64, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        let socket = self.sockets.get_mut(&id)?;
        let (source, bytes) = socket.queue.pop_front()?;
        socket.free_bytes += bytes.len() + OVERHEAD_BYTES;
        let length = bytes.len().min(buffer.len());
        buffer[..length].copy_from_slice(&bytes[..length]);
        Some((length, source))
    }

    pub(in crate::memory) fn close(&mut self, id: u64) {
        self.sockets.remove(&id);
    }

    fn bound_address(&self, host: IpAddr, endpoint: Endpoint) -> io::Result<SocketAddr> {
        let (local, port) = match endpoint {
            Endpoint::Unicast(address) => (address.ip(), address.port()),
            Endpoint::MulticastSender { interface, .. } | Endpoint::MulticastReceiver { interface, .. } => {
                (interface.into(), 0)
            }
        };
        if !local.is_unspecified() && local != host {
            return Err(io::Error::from_raw_os_error(libc::EADDRNOTAVAIL));
        }
        if let Endpoint::MulticastReceiver { group, .. } = endpoint {
            return Ok(group.into());
        }
        let ports = if port == 0 { EPHEMERAL_PORTS } else { port..=port };
        ports
            .map(|port| SocketAddr::new(host, port))
            .find(|address| self.sockets.values().all(|s| s.address != *address))
            .ok_or_else(|| io::Error::from_raw_os_error(libc::EADDRINUSE))
    }
}

impl World {
    pub(in crate::memory) fn send_datagram(&mut self, socket: u64, bytes: &[u8], to: SocketAddr) {
        // The socket is gone if its host has lost power.
        let Some(sender) = self.datagrams.sockets.get(&socket) else {
            return;
        };
        let source = SocketAddr::new(sender.host, sender.address.port());
        let receivers: Vec<(u64, IpAddr)> = self
            .datagrams
            .sockets
            .iter()
            .filter(|(_, receiver)| receiver.address == to)
            .map(|(id, receiver)| (*id, receiver.host))
            .collect();
        for (socket, host) in receivers {
            let link = self.link(source.ip(), host);
            let now = self.now();
            let state = &mut self.datagrams;
            if happens(&mut state.random, link.datagram_losses_per_million) {
                state.stats.lost += 1;
                continue;
            }
            let is_duplicated = happens(&mut state.random, link.datagram_duplicates_per_million);
            state.stats.duplicated += u64::from(is_duplicated);
            for _ in 0..=u8::from(is_duplicated) {
                let mut at = now + link.latency(&mut state.random);
                if happens(&mut state.random, link.datagram_delays_per_million) {
                    at += Duration::from_nanos(1 + state.random.below(REORDER_DELAY_NS_MAX));
                }
                state.serial += 1;
                let datagram = InFlight { source, socket, bytes: bytes.to_vec() };
                state.in_flight.insert((at, state.serial), datagram);
            }
        }
    }

    /// Delivers the datagrams that are due by now.
    pub(super) fn deliver_datagrams(&mut self) {
        let now = self.now();
        while let Some(entry) = self.datagrams.in_flight.first_entry()
            && entry.key().0 <= now
        {
            let ((_, serial), datagram) = entry.remove_entry();
            self.deliver_datagram(serial, datagram);
        }
    }

    fn deliver_datagram(&mut self, serial: u64, datagram: InFlight) {
        let receiver = self.datagrams.sockets.get(&datagram.socket);
        let is_cut = receiver.is_some_and(|to| self.is_cut((datagram.source.ip(), to.host)));
        let Datagrams { sockets, stats, .. } = &mut self.datagrams;
        let Some(receiver) = sockets.get_mut(&datagram.socket) else {
            return;
        };
        let size = datagram.bytes.len() + OVERHEAD_BYTES;
        if is_cut {
            stats.cut += 1;
        } else if size > receiver.free_bytes {
            stats.overflowed += 1;
        } else {
            let newest = receiver.newest.entry(datagram.source).or_default();
            stats.reordered += u64::from(serial < *newest);
            *newest = serial.max(*newest);
            stats.delivered += 1;
            receiver.free_bytes -= size;
            receiver.queue.push_back((datagram.source, datagram.bytes));
        }
    }
}
