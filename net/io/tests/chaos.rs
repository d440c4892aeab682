//! Connects random peers with a random handler and compares with a model: bytes arrive in order and unchanged, none
//! while the connection is paused, all of them before a graceful close, and everything is freed at the end.

use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::common::{Kind, Random, TestDriver, Topology, pattern};
use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Driver, Handler, Limits, Link, ListenerId};

on_every_driver!(random_run);

const SEEDS: u64 = 12;
const STEPS: usize = 4_000;
const PEERS: usize = 12;
/// The handler takes whole frames of this length, so that bytes are kept all the time.
const FRAME: usize = 7;

/// One connection as the handler's side sees it.
#[derive(Default)]
struct Side {
    consumed: usize,
    sent: usize,
    paused: bool,
    closing: bool,
    finished: bool,
    closed: Option<CloseReason>,
}

struct Model {
    random: Random,
    sides: HashMap<ConnectionId, Side>,
    by_peer: HashMap<SocketAddr, ConnectionId>,
}

impl Model {
    fn side(&mut self, id: ConnectionId) -> &mut Side {
        self.sides.get_mut(&id).expect("accepted before")
    }

    fn close(&mut self, connections: &mut Connections, id: ConnectionId, how: Close) {
        connections.close(id, how);
        self.side(id).closing = true;
    }

    fn pause(&mut self, connections: &mut Connections, id: ConnectionId, paused: bool) {
        if paused {
            connections.pause(id);
        } else {
            connections.resume(id);
        }
        self.side(id).paused = paused;
    }

    fn send(&mut self, connections: &mut Connections, id: ConnectionId) {
        let length = 1 + self.random.below(3_000);
        let space = connections.send_capacity(id);
        let side = self.side(id);
        let taken = connections.send(id, &pattern(side.sent, length));
        assert_eq!(taken, length.min(space));
        assert!(!side.closing || taken == 0);
        side.sent += taken;
    }
}

impl Handler for Model {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, connection: ConnectionId, peer: SocketAddr) {
        assert!(self.sides.insert(connection, Side::default()).is_none(), "an id was reused");
        self.by_peer.insert(peer, connection);
    }

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), ErrorKind>) {
        panic!("nothing was connected");
    }

    fn received(&mut self, connections: &mut Connections, connection: ConnectionId, bytes: &[u8]) -> usize {
        let choice = self.random.below(12);
        let side = self.side(connection);
        assert!(!side.paused && !side.closing && !side.finished && side.closed.is_none());
        assert!(bytes == pattern(side.consumed, bytes.len()), "bytes lost, doubled or moved");
        let whole = bytes.len() - bytes.len() % FRAME;
        let consumed = if choice == 0 { whole / FRAME / 2 * FRAME } else { whole };
        side.consumed += consumed;
        if consumed < whole || choice == 1 {
            self.pause(connections, connection, true);
        }
        match choice {
            2 | 3 => self.send(connections, connection),
            4 if self.random.below(60) == 0 => {
                self.close(connections, connection, Close::AfterFlush);
            }
            _ => {}
        }
        consumed
    }

    fn peer_finished(&mut self, connections: &mut Connections, connection: ConnectionId) {
        let side = self.side(connection);
        assert!(!side.finished && !side.paused && !side.closing);
        side.finished = true;
        self.close(connections, connection, Close::AfterFlush);
    }

    fn sendable(&mut self, connections: &mut Connections, connection: ConnectionId) {
        assert!(!self.side(connection).closing);
        self.send(connections, connection);
    }

    fn closed(&mut self, _: &mut Connections, connection: ConnectionId, why: CloseReason) {
        let side = self.side(connection);
        assert!(side.closed.replace(why).is_none(), "closed twice");
    }
}

/// The other end of a connection.
struct Peer {
    stream: crate::common::Peer,
    address: SocketAddr,
    sent: usize,
    received: usize,
    ended: bool,
    /// Set when no more bytes can come: by a FIN (true) or an error (false).
    over: Option<bool>,
}

impl Peer {
    fn new(stream: crate::common::Peer) -> Self {
        let address = stream.address();
        Self { stream, address, sent: 0, received: 0, ended: false, over: None }
    }

    fn write(&mut self, length: usize) {
        if self.ended {
            return;
        }
        match self.stream.write(&pattern(self.sent, length)) {
            Ok(count) => self.sent += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            // A reset is reported once, here or by a read. Later reads return EOF.
            Err(_) => self.over = Some(false),
        }
    }

    fn read(&mut self, length: usize) {
        let mut bytes = vec![0; length];
        match self.stream.read(&mut bytes) {
            Ok(0) => self.over = Some(true),
            Ok(count) => {
                assert!(bytes[..count] == pattern(self.received, count));
                self.received += count;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => self.over = Some(false),
        }
    }

    fn end(&mut self) {
        if !self.ended {
            self.ended = true;
            self.stream.finish_sending();
        }
    }
}

struct Run {
    topology: Topology,
    driver: TestDriver,
    model: Model,
    random: Random,
    address: SocketAddr,
    peers: Vec<Peer>,
    graceful_closes: usize,
}

impl Run {
    fn new(kind: Kind, seed: u64) -> Self {
        let limits = Limits {
            // A paused connection does not detect that its peer has gone, so there are more connections than peers.
            connections_max: 200,
            listeners_max: 1,
            send_buffer_bytes: 8_000,
            send_budget_bytes: 1_500,
            receive_tail_max: 64,
            receive_budget_bytes: 700,
            events_per_poll_max: 5,
            accept_burst: 1,
            accept_interval: Duration::ZERO,
            close_wait_max: Duration::from_secs(30),
            shares_wait: seed.is_multiple_of(2),
            prefaults: seed.is_multiple_of(3),
        };
        let topology = Topology::new(kind);
        if let Topology::Memory(network) = &topology {
            // Bytes arrive slowly, late and in pieces, but none is lost.
            network.set_default_link(Link {
                jitter: Duration::from_micros(seed * 7),
                segment_bytes_max: [u32::MAX, 30, 400][seed as usize % 3],
                buffer_bytes: 500 * seed as u32,
                ..Link::default()
            });
        }
        let mut driver = topology.driver(&limits).unwrap();
        let (_, address) = driver.listen(SocketAddr::new(topology.host(), 0), 64).unwrap();
        let model = Model { random: Random::new(seed * 31 + 7), sides: HashMap::new(), by_peer: HashMap::new() };
        let random = Random::new(seed);
        Self { topology, driver, model, random, address, peers: Vec::new(), graceful_closes: 0 }
    }

    fn poll_once(&mut self) {
        self.topology.step();
        self.driver.poll(&mut self.model);
        self.driver.flush();
    }

    fn step(&mut self) {
        if self.peers.len() < PEERS {
            self.peers.push(Peer::new(self.topology.connect(self.address)));
        }
        let index = self.random.below(self.peers.len());
        let length = 1 + self.random.below(2_500);
        let choice = self.random.below(100);
        let peer = &mut self.peers[index];
        match choice {
            0..25 => peer.write(length),
            25..45 => peer.read(length),
            45 => peer.end(),
            46 if length < 500 => drop(self.peers.swap_remove(index)),
            47..60 => self.request(index, choice),
            60..62 => self.driver.wait(Duration::from_micros(50)),
            _ => self.poll_once(),
        }
        self.drop_ended_peers();
    }

    /// Makes a random request for the connection from outside the callbacks.
    fn request(&mut self, index: usize, choice: usize) {
        let Some(&id) = self.model.by_peer.get(&self.peers[index].address) else {
            return;
        };
        if self.model.side(id).closed.is_some() {
            return;
        }
        let connections = self.driver.connections();
        match choice {
            47..50 => self.model.send(connections, id),
            50..52 => self.model.pause(connections, id, true),
            52..59 => self.model.pause(connections, id, false),
            _ if self.random.below(8) == 0 => self.model.close(connections, id, Close::Now),
            _ if self.random.below(8) == 0 => self.model.close(connections, id, Close::AfterFlush),
            _ => {}
        }
    }

    fn drop_ended_peers(&mut self) {
        while let Some(index) = self.peers.iter().position(|peer| peer.over.is_some()) {
            let peer = self.peers.swap_remove(index);
            self.check_end(&peer);
        }
    }

    /// Checks what a graceful close guarantees: the peer has every byte that we accepted, and we have every byte of a
    /// peer that shut down its side, except for an incomplete frame.
    fn check_end(&mut self, peer: &Peer) {
        let Some(id) = self.model.by_peer.get(&peer.address) else {
            return;
        };
        let side = &self.model.sides[id];
        if peer.over == Some(true) {
            self.graceful_closes += 1;
            assert!(side.closing, "an unrequested close");
            assert_eq!(peer.received, side.sent);
        }
        if side.finished {
            assert!(peer.ended && peer.sent - side.consumed < FRAME);
        }
    }

    /// Closes every connection gracefully and waits until all are gone.
    fn finish(mut self) -> usize {
        let start = Instant::now();
        while !self.peers.is_empty() || self.driver.connections().live() > 0 {
            assert!(start.elapsed() < Duration::from_secs(20), "does not end");
            let sides = self.model.sides.iter();
            let live: Vec<_> = sides.filter(|(_, side)| side.closed.is_none()).map(|(id, _)| *id).collect();
            for id in live {
                self.model.pause(self.driver.connections(), id, false);
            }
            for peer in &mut self.peers {
                peer.end();
                peer.read(1 << 14);
            }
            self.drop_ended_peers();
            self.poll_once();
        }
        let stats = self.driver.stats();
        assert_eq!(stats.accepted, stats.closed);
        assert_eq!(stats.close_timeouts + stats.tail_overflows + stats.refused_full, 0);
        assert!(self.model.sides.values().all(|side| side.closed.is_some()));
        self.graceful_closes
    }
}

fn random_run(kind: Kind) {
    let mut graceful_closes = 0;
    for seed in 1..=SEEDS {
        let mut run = Run::new(kind, seed);
        for _ in 0..STEPS {
            run.step();
        }
        graceful_closes += run.finish();
    }
    assert!(graceful_closes > 10 * SEEDS as usize, "only {graceful_closes} graceful closes");
}
