//! The owner's handle of a UDP socket on the in-memory network. Its state is in `world::datagram`.

use std::io;
use std::net::{IpAddr, SocketAddr};

use super::MemoryNetwork;
use super::world::datagram::DatagramStats;
use crate::kernel::endpoint::Endpoint;

/// The largest UDP payload over IPv4.
const DATAGRAM_BYTES_MAX: usize = 65_507;

/// A bound socket. Dropping it frees its address.
#[derive(Debug)]
pub(crate) struct MemoryDatagramSocket {
    network: MemoryNetwork,
    id: u64,
}

impl MemoryDatagramSocket {
    /// Returns the socket and its address. See [`MemoryNetwork::bind_datagram`].
    pub(crate) fn bind(
        network: &MemoryNetwork,
        host: IpAddr,
        endpoint: Endpoint,
        buffer_bytes: u32,
    ) -> io::Result<(Self, SocketAddr)> {
        let mut world = network.world();
        world.power_on(host);
        let (id, address) = world.datagrams.bind(host, endpoint, buffer_bytes)?;
        Ok((Self { network: network.clone(), id }, address))
    }

    pub(crate) fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        if datagram.len() > DATAGRAM_BYTES_MAX {
            return Err(io::Error::from_raw_os_error(libc::EMSGSIZE));
        }
        self.network.world().send_datagram(self.id, datagram, to);
        Ok(())
    }

    pub(crate) fn receive(&self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        self.network.world().datagrams.receive(self.id, buffer)
    }
}

impl Drop for MemoryDatagramSocket {
    fn drop(&mut self) {
        self.network.lock().datagrams.close(self.id);
    }
}

impl MemoryNetwork {
    /// Counts since the network was created, so that a test can assert that its faults fired.
    #[must_use]
    pub fn datagram_stats(&self) -> DatagramStats {
        self.world().datagrams.stats
    }
}
