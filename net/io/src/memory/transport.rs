//! The driver of a simulated host: the same code as with epoll, on sockets in memory.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::world::watch::Source;
use super::{MemoryListener, MemoryNetwork, MemoryStream};
use crate::clock::Clock;
use crate::error::NetError;
use crate::limits::Limits;
use crate::polled::PolledDriver;
use crate::transport::{Event, Transport};
use crate::wait::WaitSet;

/// A driver for a [`MemoryNetwork`]. `wait` flushes and returns at once, because the caller advances the time.
pub type MemoryDriver = PolledDriver<Memory>;

/// The sockets of one driver.
#[derive(Debug)]
pub struct Memory {
    network: MemoryNetwork,
    host: IpAddr,
    /// Index of its queue of events.
    queue: usize,
    events_max: usize,
    /// Number of events that the current poll may still take.
    events_left: usize,
}

impl MemoryNetwork {
    /// Creates a driver at a host. It listens on the host's address, also if `0.0.0.0` or `::` is given.
    ///
    /// # Errors
    /// [`NetError::Limit`] or [`NetError::Memory`].
    pub fn driver(&self, host: IpAddr, limits: &Limits) -> Result<MemoryDriver, NetError> {
        limits.check()?;
        let mut world = self.world();
        world.power_on(host);
        let queue = world.new_queue();
        let clock = Clock::Simulated(world.clock());
        drop(world);
        let memory = Memory {
            network: self.clone(),
            host,
            queue,
            events_max: limits.events_per_poll_max as usize,
            events_left: 0,
        };
        MemoryDriver::over(memory, clock, limits)
    }
}

impl Transport for Memory {
    type Socket = MemoryStream;
    type Listener = MemoryListener;
    const NAME: &'static str = "memory";

    fn listen(
        &mut self,
        mut address: SocketAddr,
        backlog: u32,
        token: u64,
    ) -> io::Result<(MemoryListener, SocketAddr)> {
        if address.ip().is_unspecified() {
            address.set_ip(self.host);
        }
        if address.ip() != self.host {
            return Err(io::Error::from_raw_os_error(libc::EADDRNOTAVAIL));
        }
        let listener = self.network.listen(address, backlog)?;
        let bound = listener.local_addr();
        let source = Source::Listener(bound);
        self.network.world().watch(source, self.queue, token);
        Ok((listener, bound))
    }

    fn adopt_listener(&mut self, listener: &MemoryListener, token: u64) -> Result<(), NetError> {
        let source = Source::Listener(listener.local_addr());
        self.network.world().watch(source, self.queue, token);
        Ok(())
    }

    fn adopt(&mut self, _: &MemoryStream) -> Result<(), NetError> {
        Ok(())
    }

    fn accept(&mut self, listener: &MemoryListener) -> io::Result<(MemoryStream, SocketAddr)> {
        let socket = listener.accept()?;
        let peer = socket.peer_addr();
        Ok((socket, peer))
    }

    fn socket(&mut self, address: SocketAddr) -> io::Result<MemoryStream> {
        let end = self.network.world().open(self.host, address);
        Ok(MemoryStream::new(self.network.clone(), end))
    }

    fn connect(&mut self, socket: &MemoryStream, _: SocketAddr) -> io::Result<()> {
        self.network.world().connect(socket.end());
        Ok(())
    }

    fn outcome(&mut self, socket: &MemoryStream) -> io::Result<()> {
        self.network.world().outcome(socket.end())
    }

    fn register(&mut self, socket: &MemoryStream, token: u64) -> io::Result<()> {
        let source = Source::End(socket.end());
        self.network.world().watch(source, self.queue, token);
        Ok(())
    }

    fn fetch(&mut self) -> u64 {
        self.events_left = self.events_max;
        0
    }

    fn next_event(&mut self) -> Option<Event> {
        self.events_left = self.events_left.checked_sub(1)?;
        self.network.world().next_event_of(self.queue)
    }

    fn receive(&mut self, socket: &MemoryStream, bytes: &mut [u8]) -> io::Result<usize> {
        self.network.world().receive(socket.end(), bytes)
    }

    fn send(&mut self, socket: &MemoryStream, bytes: &[u8]) -> io::Result<usize> {
        self.network.world().send(socket.end(), bytes)
    }

    fn finish_sending(&mut self, socket: &MemoryStream) {
        socket.finish_sending();
    }

    fn reset(&mut self, socket: MemoryStream) {
        socket.reset();
    }

    fn watch(&self, wait: &mut WaitSet) {
        wait.skip();
    }

    fn wait(&mut self, _: Duration) {}
}
