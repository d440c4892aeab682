//! Shared by the driver tests: a handler that records everything, and a driver that is polled until a condition holds.

#![allow(dead_code, reason = "each test binary uses its part")]

#[macro_use]
pub mod topology;
pub mod watchdog;
pub mod wire;

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Driver, Handler, Limits, ListenerId};
pub use topology::{Kind, Peer, TestDriver, Topology};

/// The calls that a handler got, without bytes.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Callback {
    Accepted(ListenerId, ConnectionId, SocketAddr),
    Connected(ConnectionId, Result<(), ErrorKind>),
    PeerFinished(ConnectionId),
    HungUp(ConnectionId),
    Sendable(ConnectionId),
    Closed(ConnectionId, CloseReason),
}

/// The behaviour of `received`: returns how many bytes to consume.
pub type Consume = Box<dyn FnMut(&mut Connections, ConnectionId, &[u8]) -> usize>;

/// Records every callback, and consumes bytes through `consume`. Checks the invariants in every
/// callback.
pub struct Recorder {
    pub callbacks: Vec<Callback>,
    pub received: Vec<(ConnectionId, Vec<u8>)>,
    pub consume: Consume,
    pub on_peer_finished: fn(&mut Connections, ConnectionId),
    pub on_open: fn(&mut Connections, ConnectionId),
    pub on_sendable: fn(&mut Connections, ConnectionId),
    live: Vec<ConnectionId>,
    /// The calls of `received` in the current poll.
    pub offers: Vec<(ConnectionId, usize)>,
}

impl Recorder {
    pub fn new() -> Self {
        Self {
            callbacks: Vec::new(),
            received: Vec::new(),
            consume: Box::new(|_, _, bytes| bytes.len()),
            on_peer_finished: |connections, connection| {
                connections.close(connection, Close::AfterFlush);
            },
            on_open: |_, _| {},
            on_sendable: |_, _| {},
            live: Vec::new(),
            offers: Vec::new(),
        }
    }

    pub fn bytes_of(&self, connection: ConnectionId) -> &[u8] {
        let found = self.received.iter().find(|(id, _)| *id == connection);
        found.map_or(&[], |(_, bytes)| bytes)
    }

    fn open(&mut self, connections: &mut Connections, connection: ConnectionId) {
        assert!(connections.is_open(connection));
        assert!(!self.received.iter().any(|(id, _)| *id == connection), "an id was reused");
        self.live.push(connection);
        self.received.push((connection, Vec::new()));
        (self.on_open)(connections, connection);
    }
}

impl Handler for Recorder {
    fn accepted(
        &mut self,
        connections: &mut Connections,
        listener: ListenerId,
        connection: ConnectionId,
        peer: SocketAddr,
    ) {
        self.callbacks.push(Callback::Accepted(listener, connection, peer));
        self.open(connections, connection);
    }

    fn connected(&mut self, connections: &mut Connections, connection: ConnectionId, result: Result<(), ErrorKind>) {
        self.callbacks.push(Callback::Connected(connection, result));
        match result {
            Ok(()) => self.open(connections, connection),
            Err(_) => assert!(!connections.is_open(connection)),
        }
    }

    fn received(&mut self, connections: &mut Connections, connection: ConnectionId, bytes: &[u8]) -> usize {
        assert!(connections.is_open(connection), "offered though closing");
        assert!(!bytes.is_empty());
        self.offers.push((connection, bytes.len()));
        let consumed = (self.consume)(connections, connection, bytes);
        let kept = self.received.iter_mut().find(|(id, _)| *id == connection);
        kept.expect("opened before").1.extend_from_slice(&bytes[..consumed]);
        consumed
    }

    fn peer_finished(&mut self, connections: &mut Connections, connection: ConnectionId) {
        assert!(connections.is_open(connection));
        self.callbacks.push(Callback::PeerFinished(connection));
        (self.on_peer_finished)(connections, connection);
    }

    fn hung_up(&mut self, connections: &mut Connections, connection: ConnectionId) {
        assert!(connections.is_open(connection));
        self.callbacks.push(Callback::HungUp(connection));
    }

    fn sendable(&mut self, connections: &mut Connections, connection: ConnectionId) {
        let half = connections.limits().send_buffer_bytes as usize / 2;
        assert!(connections.send_capacity(connection) >= half);
        self.callbacks.push(Callback::Sendable(connection));
        (self.on_sendable)(connections, connection);
    }

    fn closed(&mut self, connections: &mut Connections, connection: ConnectionId, why: CloseReason) {
        let position = self.live.iter().position(|id| *id == connection);
        self.live.swap_remove(position.expect("closed once, and only what was opened"));
        assert_eq!(connections.send(connection, b"x"), 0, "the id is dead");
        self.callbacks.push(Callback::Closed(connection, why));
    }
}

/// A driver with its handler, and one listener.
pub struct World {
    pub topology: Topology,
    pub driver: TestDriver,
    pub recorder: Recorder,
    pub address: SocketAddr,
}

/// Small enough to reach every limit quickly, and large enough to be realistic.
pub fn small_limits() -> Limits {
    Limits {
        connections_max: 64,
        listeners_max: 2,
        send_buffer_bytes: 32 * 1024,
        send_budget_bytes: 4 * 1024,
        receive_tail_max: 16 * 1024,
        receive_budget_bytes: 2 * 1024,
        events_per_poll_max: 16,
        accept_burst: 1,
        accept_interval: Duration::ZERO,
        close_wait_max: Duration::from_secs(5),
        shares_wait: false,
        prefaults: false,
    }
}

/// No test takes longer than this, unless it hangs.
const TIMEOUT: Duration = Duration::from_secs(20);

impl World {
    pub fn new(kind: Kind, limits: Limits) -> Self {
        Self::at(Topology::new(kind), limits)
    }

    pub fn at(topology: Topology, limits: Limits) -> Self {
        let driver = topology.driver(&limits).unwrap();
        Self::with(topology, driver)
    }

    pub fn with(topology: Topology, mut driver: TestDriver) -> Self {
        let any = SocketAddr::new(topology.host(), 0);
        let (_, address) = driver.listen(any, 1024).unwrap();
        Self { topology, driver, recorder: Recorder::new(), address }
    }

    pub fn poll_once(&mut self) -> usize {
        self.recorder.offers.clear();
        self.topology.step();
        let work = self.driver.poll(&mut self.recorder);
        self.driver.flush();
        work
    }

    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let start = Instant::now();
        while !holds(self) {
            if self.poll_once() == 0 {
                self.topology.rest();
            }
            assert!(
                start.elapsed() < TIMEOUT,
                "{what}: timed out; callbacks {:?}; {:?}; {:?}",
                self.recorder.callbacks,
                self.driver.stats(),
                self.topology
            );
        }
    }

    /// Waits long enough for everything in flight to arrive.
    pub fn run_until_idle(&mut self) {
        let start = self.topology.now();
        while self.topology.now() - start < Duration::from_millis(30) {
            self.poll_once();
            self.topology.rest();
        }
    }

    /// Connects a peer. Returns it with its connection on the driver.
    pub fn peer(&mut self) -> (Peer, ConnectionId) {
        let peer = self.topology.connect(self.address);
        let id = self.accepted(peer.address());
        (peer, id)
    }

    /// The connection of a peer with this address.
    pub fn accepted(&mut self, peer: SocketAddr) -> ConnectionId {
        // A listener for IPv6 shows IPv4 addresses in another form.
        let plain = |address: SocketAddr| (address.ip().to_canonical(), address.port());
        let mut found = None;
        self.until("accept", |world| {
            found = world.recorder.callbacks.iter().find_map(|callback| match callback {
                Callback::Accepted(_, id, from) if plain(*from) == plain(peer) => Some(*id),
                _ => None,
            });
            found.is_some()
        });
        found.unwrap()
    }

    /// Repeats a peer's call until it does not have to wait.
    fn retry<T>(&mut self, mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut result = None;
        self.until("the peer", |_| match call() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => false,
            done => {
                result = Some(done);
                true
            }
        });
        result.unwrap()
    }

    pub fn write(&mut self, peer: &mut Peer, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let count = self.retry(|| peer.write(bytes)).unwrap();
            bytes = &bytes[count..];
        }
    }

    pub fn read_some(&mut self, peer: &mut Peer, count_max: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count_max];
        let count = self.retry(|| peer.read(&mut bytes))?;
        bytes.truncate(count);
        Ok(bytes)
    }

    pub fn read(&mut self, peer: &mut Peer, count: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        while bytes.len() < count {
            let some = self.read_some(peer, count - bytes.len()).unwrap();
            assert!(!some.is_empty(), "ended after {} of {count} bytes", bytes.len());
            bytes.extend(some);
        }
        bytes
    }

    pub fn read_to_end(&mut self, peer: &mut Peer) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        loop {
            let some = self.read_some(peer, 1 << 16)?;
            if some.is_empty() {
                return Ok(bytes);
            }
            bytes.extend(some);
        }
    }

    /// Sends until the buffers of both sides are full. Returns how many bytes they hold.
    pub fn fill(&mut self, connection: ConnectionId) -> usize {
        let mut sent = 0;
        let mut still = self.topology.now();
        let mut next = pattern(sent, 10_000);
        self.until("its buffers are full", |world| {
            let taken = world.driver.send(connection, &next);
            if taken > 0 {
                sent += taken;
                next = pattern(sent, 10_000);
                still = world.topology.now();
            }
            world.topology.now() - still > world.topology.quiet_period()
        });
        sent
    }

    pub fn until_closed(&mut self, connection: ConnectionId) -> CloseReason {
        let mut why = None;
        self.until("close", |world| {
            why = world.recorder.callbacks.iter().find_map(|callback| match callback {
                Callback::Closed(id, why) if *id == connection => Some(*why),
                _ => None,
            });
            why.is_some()
        });
        why.unwrap()
    }

    pub fn has_callback(&self, callback: Callback) -> bool {
        self.recorder.callbacks.contains(&callback)
    }

    /// Checks that no slot is in use and that `closed` was called for every opened connection.
    pub fn assert_all_gone(&mut self) {
        assert_eq!(self.driver.connections().live(), 0);
        let stats = *self.driver.stats();
        assert_eq!(stats.accepted + stats.connected, stats.closed);
        assert!(self.recorder.live.is_empty());
    }
}

/// A pattern of bytes whose period (251 is prime) shows any lost, repeated or moved byte.
pub fn pattern(start: usize, length: usize) -> Vec<u8> {
    (start..start + length).map(|index| (index % 251) as u8).collect()
}

/// The only source of random numbers in these tests.
pub struct Random(lockstep_random::Random);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(lockstep_random::Random(seed))
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }
}
