//! Plain connections for simulated clients, and for links between nodes. Nothing here blocks.

use std::io::{self, Read, Write};
use std::net::SocketAddr;

use super::MemoryNetwork;
use super::world::EndId;

/// One end of a connection. Dropping it closes it as a kernel does: with a FIN after the written bytes, or
/// with a reset if there are unread bytes.
#[derive(Debug)]
pub struct MemoryStream {
    network: MemoryNetwork,
    end: EndId,
}

impl MemoryStream {
    pub(super) fn new(network: MemoryNetwork, end: EndId) -> Self {
        Self { network, end }
    }

    pub(super) fn end(&self) -> EndId {
        self.end
    }

    /// The address of this end.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.network.world().address(self.end)
    }

    /// The address of the other end.
    #[must_use]
    pub fn peer_addr(&self) -> SocketAddr {
        self.network.world().address(self.end.other())
    }

    /// Returns whether the connection is open. If it was refused, reset or lost, returns the error once.
    ///
    /// # Errors
    /// `ConnectionRefused`, `ConnectionReset` or `TimedOut`.
    pub fn is_connected(&self) -> io::Result<bool> {
        self.network.world().is_connected(self.end)
    }

    /// Shuts down our side after the written bytes. The other end can still send.
    pub fn finish_sending(&self) {
        self.network.world().finish_sending(self.end);
    }

    /// Closes with a reset. The peer loses what it has not read.
    pub fn reset(self) {
        self.network.world().close(self.end, true);
    }
}

impl Read for MemoryStream {
    /// Returns `WouldBlock` if nothing has arrived, and 0 after the peer's FIN.
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.network.world().receive(self.end, bytes)
    }
}

impl Write for MemoryStream {
    /// Returns `WouldBlock` while the buffers are full.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.network.world().send(self.end, bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for MemoryStream {
    fn drop(&mut self) {
        self.network.world().close(self.end, false);
    }
}

/// Accepts connections. Dropping it resets those that were not accepted.
#[derive(Debug)]
pub struct MemoryListener {
    network: MemoryNetwork,
    address: SocketAddr,
    number: u64,
}

impl MemoryListener {
    pub(super) fn new(network: MemoryNetwork, address: SocketAddr, number: u64) -> Self {
        Self { network, address, number }
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Accepts one waiting connection.
    ///
    /// # Errors
    /// `WouldBlock` if none waits.
    pub fn accept(&self) -> io::Result<MemoryStream> {
        let end = self.network.world().accept(self.address)?;
        Ok(MemoryStream::new(self.network.clone(), end))
    }
}

impl Drop for MemoryListener {
    fn drop(&mut self) {
        let mut world = self.network.world();
        world.close_listener(self.address, self.number);
    }
}
