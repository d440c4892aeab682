//! An in-memory network, for tests and the simulator.
//!
//! [`MemoryNetwork`] is one value, which all simulated nodes and clients share. It has no thread, no clock and no
//! random source: the caller advances its time and gives it a seed. The same seed and the same calls give the same
//! bytes at the same times. For this, only one thread should make the calls.
//!
//! A host is an IP address. A node's order entry gets the [`MemoryDriver`] of its host. Clients, and links between
//! nodes, may also use plain connections ([`MemoryStream`], [`MemoryListener`]).
//!
//! ```
//! use lockstep_net::MemoryNetwork;
//! use std::io::{Read, Write};
//! use std::time::Duration;
//!
//! let network = MemoryNetwork::new(1);
//! let (alice, bob) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
//! let listener = network.listen("10.0.0.2:80".parse().unwrap(), 8).unwrap();
//! let mut client = network.connect(alice, listener.local_addr());
//! network.advance(Duration::from_millis(1));
//! let mut server = listener.accept().unwrap();
//! client.write_all(b"hello").unwrap();
//! network.cut(alice, bob); // one-way silence
//! network.advance(Duration::from_secs(1));
//! assert!(server.read(&mut [0; 8]).is_err(), "nothing arrives");
//! network.heal(alice, bob);
//! network.advance(Duration::from_secs(2));
//! assert_eq!(server.read(&mut [0; 8]).unwrap(), 5);
//! ```
//!
//! It must never lose, repeat or reorder a byte of a live connection, except by [`MemoryNetwork::intercept`], and it
//! must depend only on its seed and the calls.

mod calls;
mod datagram_socket;
mod link;
mod pipe;
mod stream;
mod transport;
mod world;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) use datagram_socket::MemoryDatagramSocket;
pub use link::Link;
pub use stream::{MemoryListener, MemoryStream};
pub use transport::MemoryDriver;
pub use world::datagram::DatagramStats;
use world::{Interceptor, World};

/// Hosts, the links between them, and everything in flight. Clones are the same network.
#[derive(Clone, Debug)]
pub struct MemoryNetwork {
    /// Locked although only one thread uses it, because the parts of a node that hold it may move to other threads.
    world: Arc<Mutex<World>>,
}

impl MemoryNetwork {
    /// A network at time 0, without hosts, cuts or faults. Every link is [`Link::default`].
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { world: Arc::new(Mutex::new(World::new(seed))) }
    }

    /// The state, after everything that is due by now has happened.
    fn world(&self) -> MutexGuard<'_, World> {
        let mut world = self.lock();
        world.run_due();
        world
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        // After a panic, dropping sockets must not cause another panic.
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Time since the network was created.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.lock().now()
    }

    /// Advances the time, and delivers in order what arrives until then. An earlier time than `now` has no effect.
    pub fn advance(&self, to: Duration) {
        self.lock().advance(to);
    }

    /// The time of the next event, unless another call is made. A simulation may skip to it.
    #[must_use]
    pub fn next_event(&self) -> Option<Duration> {
        self.world().next_event()
    }

    /// Connects a client at the host `from`. The result comes later: until then reads and writes return `WouldBlock`,
    /// and after a refusal they return errors.
    #[must_use]
    pub fn connect(&self, from: IpAddr, to: SocketAddr) -> MemoryStream {
        let mut world = self.world();
        let end = world.open(from, to);
        world.connect(end);
        drop(world);
        MemoryStream::new(self.clone(), end)
    }

    /// Listens at a host without a driver, for links between nodes. With port 0 the network chooses the port.
    ///
    /// # Errors
    /// `AddrInUse`, or `AddrNotAvailable` if the address is not that of a host.
    pub fn listen(&self, address: SocketAddr, backlog: u32) -> io::Result<MemoryListener> {
        let (bound, number) = self.world().listen(address, backlog)?;
        Ok(MemoryListener::new(self.clone(), bound, number))
    }

    /// Sets the link from one host to another, from now on. The other direction has its own link.
    pub fn set_link(&self, from: IpAddr, to: IpAddr, link: Link) {
        self.world().set_link(from, to, link);
    }

    /// Sets the link for all directions without one of their own.
    pub fn set_default_link(&self, link: Link) {
        self.world().set_default_link(link);
    }

    /// Stops everything from `from` to `to`, until [`MemoryNetwork::heal`]. Connections stay, and their bytes wait.
    /// Datagrams are lost.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.world().cut(from, to);
    }

    /// Ends a [`MemoryNetwork::cut`]. Held segments are retransmitted and arrive after the link's
    /// delay.
    pub fn heal(&self, from: IpAddr, to: IpAddr) {
        self.world().heal(|path| *path == (from, to));
    }

    /// Cuts both directions between every host of one side and every host of the other.
    pub fn partition(&self, side: &[IpAddr], other: &[IpAddr]) {
        let mut world = self.world();
        for &here in side {
            for &there in other {
                world.cut(here, there);
                world.cut(there, here);
            }
        }
    }

    /// Ends every cut.
    pub fn heal_all(&self) {
        self.world().heal(|_| true);
    }

    /// Black-holes all connections between two hosts permanently, without an error at either end,
    /// like a firewall that has dropped their state. New connections work.
    pub fn black_hole_connections(&self, one: IpAddr, other: IpAddr) {
        self.world().black_hole(one, other);
    }

    /// Puts an attacker on every path, in place of the previous one. It gets the sender, the receiver and the bytes of
    /// each write, and may change the bytes. It must not use the network.
    pub fn intercept(&self, attacker: impl FnMut(SocketAddr, SocketAddr, &mut Vec<u8>) + Send + 'static) {
        self.world().interceptor = Some(Interceptor(Box::new(attacker)));
    }

    /// Powers a host off. Its connections and listeners vanish without a FIN or RST. Drop its
    /// driver and streams. The host powers on at the next listen, connect or driver there, and then
    /// resets its old connections.
    pub fn power_off(&self, host: IpAddr) {
        self.world().power_off(host);
    }
}
