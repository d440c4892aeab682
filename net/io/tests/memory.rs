//! Tests the in-memory network: its faults, that a run can be repeated, and that it never changes a byte.

use lockstep_test_support::sized;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::common::{Callback, Random, Recorder, pattern, small_limits};
use lockstep_net::{Close, CloseReason, Driver, Link, MemoryDriver, MemoryListener, MemoryNetwork, MemoryStream};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

fn host(number: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, number])
}

fn advance(network: &MemoryNetwork, by: Duration) {
    network.advance(network.now() + by);
}

/// A client at host 1 and a server at host 2.
fn pair(network: &MemoryNetwork) -> (MemoryStream, MemoryStream, MemoryListener) {
    let listener = network.listen(SocketAddr::new(host(2), 0), 8).unwrap();
    let client = network.connect(host(1), listener.local_addr());
    advance(network, MS);
    assert!(client.is_connected().unwrap());
    let server = listener.accept().unwrap();
    assert_eq!(server.peer_addr(), client.local_addr());
    (client, server, listener)
}

/// The bytes that can be read now.
fn read(stream: &mut MemoryStream) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; 1 << 20];
    let count = stream.read(&mut bytes)?;
    bytes.truncate(count);
    Ok(bytes)
}

fn kind_of<T: std::fmt::Debug>(result: io::Result<T>) -> ErrorKind {
    result.unwrap_err().kind()
}

#[test]
fn delivery_takes_link_latency() {
    let network = MemoryNetwork::new(1);
    let (mut client, mut server, _listener) = pair(&network);
    let slow = Link { delay: 100 * MS, bytes_per_second: 1_000, ..Link::default() };
    network.set_link(host(1), host(2), slow);
    client.write_all(&[1; 500]).unwrap();
    client.write_all(&[2; 500]).unwrap();
    advance(&network, 599 * MS);
    assert_eq!(kind_of(read(&mut server)), ErrorKind::WouldBlock);
    advance(&network, MS);
    assert_eq!(read(&mut server).unwrap(), [1; 500]);
    advance(&network, 500 * MS);
    assert_eq!(read(&mut server).unwrap(), [2; 500]);
    // The reverse direction has its own link.
    server.write_all(b"quick").unwrap();
    advance(&network, MS);
    assert_eq!(read(&mut client).unwrap(), b"quick");
}

#[test]
fn link_can_deliver_single_bytes() {
    let network = MemoryNetwork::new(1);
    let (mut client, mut server, _listener) = pair(&network);
    network.set_default_link(Link { bytes_per_second: 1_000, segment_bytes_max: 1, ..Link::default() });
    client.write_all(b"abc").unwrap();
    for expected in [b"a", b"b", b"c"] {
        advance(&network, MS + MS / 10);
        assert_eq!(read(&mut server).unwrap(), expected);
    }
}

#[test]
fn slow_reader_causes_backpressure() {
    let network = MemoryNetwork::new(1);
    let (mut client, mut server, _listener) = pair(&network);
    network.set_default_link(Link { buffer_bytes: 1_000, ..Link::default() });
    assert_eq!(client.write(&[1; 900]).unwrap(), 900);
    assert_eq!(client.write(&[1; 900]).unwrap(), 100);
    advance(&network, SECOND);
    assert_eq!(kind_of(client.write(&[1])), ErrorKind::WouldBlock);
    assert_eq!(read(&mut server).unwrap().len(), 1_000);
    advance(&network, MS);
    assert_eq!(client.write(&[1; 900]).unwrap(), 900);
}

#[test]
fn one_way_partition_blocks_until_healed() {
    let network = MemoryNetwork::new(1);
    let (mut client, mut server, _listener) = pair(&network);
    network.cut(host(1), host(2));
    client.write_all(b"request").unwrap();
    server.write_all(b"fill").unwrap();
    advance(&network, 60 * SECOND);
    assert_eq!(read(&mut client).unwrap(), b"fill");
    assert_eq!(kind_of(read(&mut server)), ErrorKind::WouldBlock);
    network.heal(host(1), host(2));
    client.write_all(b" again").unwrap();
    advance(&network, MS);
    assert_eq!(read(&mut server).unwrap(), b"request again");
}

#[test]
fn a_partition_holds_connections_and_attempts_until_it_heals() {
    let network = MemoryNetwork::new(1);
    let (mut client, mut server, listener) = pair(&network);
    network.partition(&[host(1), host(3)], &[host(2)]);
    let attempt = network.connect(host(3), listener.local_addr());
    let neighbours = network.listen(SocketAddr::new(host(3), 7), 1).unwrap();
    let inside = network.connect(host(1), neighbours.local_addr());
    client.write_all(b"one").unwrap();
    server.write_all(b"two").unwrap();
    advance(&network, 60 * SECOND);
    assert!(inside.is_connected().unwrap(), "the same side");
    assert!(!attempt.is_connected().unwrap());
    assert_eq!(kind_of(read(&mut client)), ErrorKind::WouldBlock);
    network.heal_all();
    advance(&network, MS);
    assert!(attempt.is_connected().unwrap());
    assert_eq!(read(&mut client).unwrap(), b"two");
    assert_eq!(read(&mut server).unwrap(), b"one");
}

#[test]
fn unacknowledged_data_and_connects_time_out() {
    let network = MemoryNetwork::new(1);
    let (mut client, mut server, listener) = pair(&network);
    network.black_hole_connections(host(2), host(1));
    client.write_all(b"into the void").unwrap();
    let nowhere = network.connect(host(1), "192.0.2.1:9".parse().unwrap());
    advance(&network, 100 * SECOND);
    assert!(!nowhere.is_connected().unwrap());
    let new_connection = network.connect(host(1), listener.local_addr());
    advance(&network, 100 * SECOND);
    assert!(new_connection.is_connected().unwrap(), "new connections work");
    assert_eq!(kind_of(nowhere.is_connected()), ErrorKind::TimedOut);
    assert_eq!(kind_of(read(&mut client)), ErrorKind::WouldBlock);
    advance(&network, 1_000 * SECOND);
    assert_eq!(kind_of(read(&mut client)), ErrorKind::TimedOut);
    // The server has no unacknowledged bytes, so it gets no error.
    assert_eq!(kind_of(read(&mut server)), ErrorKind::WouldBlock);
}

#[test]
fn powered_off_host_is_silent_and_loses_its_connections() {
    let network = MemoryNetwork::new(1);
    let (mut client, server, listener) = pair(&network);
    let address = listener.local_addr();
    network.power_off(host(2));
    drop((server, listener));
    client.write_all(b"hello?").unwrap();
    let early = network.connect(host(1), address);
    advance(&network, 60 * SECOND);
    assert_eq!(kind_of(read(&mut client)), ErrorKind::WouldBlock);
    let listener = network.listen(address, 8).unwrap();
    advance(&network, MS);
    assert_eq!(kind_of(read(&mut client)), ErrorKind::ConnectionReset);
    assert!(early.is_connected().unwrap());
    assert_eq!(listener.accept().unwrap().peer_addr(), early.local_addr());
}

#[test]
fn connections_are_refused_without_a_listener_and_by_fault_injection() {
    let network = MemoryNetwork::new(1);
    let (_client, _server, listener) = pair(&network);
    let unused_address = SocketAddr::new(host(2), 1);
    let refused = network.connect(host(1), unused_address);
    network.set_link(host(3), host(2), Link { refusals_per_million: 1_000_000, ..Link::default() });
    let planned = network.connect(host(3), listener.local_addr());
    advance(&network, MS);
    assert_eq!(kind_of(refused.is_connected()), ErrorKind::ConnectionRefused);
    assert_eq!(kind_of(planned.is_connected()), ErrorKind::ConnectionRefused);
}

#[test]
fn a_full_backlog_makes_clients_wait() {
    let network = MemoryNetwork::new(1);
    let listener = network.listen(SocketAddr::new(host(2), 0), 2).unwrap();
    let clients: Vec<_> = (0..3).map(|_| network.connect(host(1), listener.local_addr())).collect();
    let connected = || clients.iter().filter(|c| c.is_connected().unwrap()).count();
    advance(&network, 5 * SECOND);
    assert_eq!(connected(), 2);
    let _first = listener.accept().unwrap();
    advance(&network, 2 * SECOND);
    assert_eq!(connected(), 3);
}

#[test]
fn ends_and_resets_are_distinguished() {
    let network = MemoryNetwork::new(1);
    let (mut client, mut server, listener) = pair(&network);
    client.write_all(b"last words").unwrap();
    client.finish_sending();
    assert_eq!(kind_of(client.write(b"more")), ErrorKind::BrokenPipe);
    advance(&network, MS);
    assert_eq!(read(&mut server).unwrap(), b"last words");
    assert_eq!(read(&mut server).unwrap(), b"", "EOF");
    server.write_all(b"reply").unwrap();
    drop(server);
    advance(&network, MS);
    assert_eq!(read(&mut client).unwrap(), b"reply");
    assert_eq!(read(&mut client).unwrap(), b"");
    // Closing with unread bytes is a reset, and so is an explicit reset.
    for reads_first in [false, true] {
        let mut client = network.connect(host(1), listener.local_addr());
        advance(&network, MS);
        let mut server = listener.accept().unwrap();
        client.write_all(b"unread").unwrap();
        advance(&network, MS);
        if reads_first {
            read(&mut server).unwrap();
            server.reset();
        } else {
            drop(server);
        }
        advance(&network, MS);
        assert_eq!(kind_of(read(&mut client)), ErrorKind::ConnectionReset);
    }
}

/// A node's driver reports silence, resets and lost hosts like a driver of the kernel.
#[test]
fn driver_reports_faults_as_close_reasons() {
    let network = MemoryNetwork::new(1);
    let mut driver = network.driver(host(2), &small_limits()).unwrap();
    let (_, address) = driver.listen("0.0.0.0:0".parse().unwrap(), 8).unwrap();
    assert_eq!(address.ip(), host(2));
    let elsewhere = driver.listen(SocketAddr::new(host(3), 0), 8);
    assert!(elsewhere.is_err(), "an address of another host");
    let mut recorder = Recorder::new();
    let mut poll_once = |driver: &mut MemoryDriver, by| {
        advance(&network, by);
        driver.poll(&mut recorder);
        driver.flush();
        recorder.callbacks.last().copied()
    };
    let client = network.connect(host(1), address);
    poll_once(&mut driver, MS);
    let Some(Callback::Accepted(_, id, peer)) = poll_once(&mut driver, MS) else {
        panic!("not accepted");
    };
    assert_eq!(peer, client.local_addr());
    network.power_off(host(1));
    driver.send(id, b"are you there?");
    poll_once(&mut driver, MS);
    poll_once(&mut driver, 2_000 * SECOND);
    poll_once(&mut driver, MS);
    let reason = CloseReason::Error(libc::ETIMEDOUT);
    assert_eq!(poll_once(&mut driver, MS), Some(Callback::Closed(id, reason)));
}

/// One end of a connection in `bytes_arrive_in_order_whatever_happens`.
struct Side {
    stream: Option<MemoryStream>,
    sent: usize,
    received: usize,
}

impl Side {
    fn new(stream: MemoryStream) -> Self {
        Self { stream: Some(stream), sent: 0, received: 0 }
    }

    fn write(&mut self, length: usize) {
        if let Some(stream) = &mut self.stream {
            let result = stream.write(&pattern(self.sent, length));
            self.sent += self.count(result);
        }
    }

    fn read(&mut self, length: usize) {
        if let Some(stream) = &mut self.stream {
            let mut bytes = vec![0; length];
            let result = stream.read(&mut bytes);
            let count = self.count(result);
            let expected = pattern(self.received, count);
            assert!(bytes[..count] == expected, "lost, doubled or moved");
            self.received += count;
        }
    }

    /// Adds the number of bytes that a call moved. Drops a connection that has failed.
    fn count(&mut self, result: io::Result<usize>) -> usize {
        match result {
            Ok(count) => return count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => self.stream = None,
        }
        0
    }
}

fn random_link(random: &mut Random) -> Link {
    Link {
        delay: MS / 10 * random.below(50) as u32,
        jitter: MS / 10 * random.below(50) as u32,
        bytes_per_second: [0, 100_000, 10_000_000][random.below(3)],
        segment_bytes_max: [1, 10, 1_460, u32::MAX][random.below(4)],
        buffer_bytes: 1 + random.below(2_000) as u32,
        resets_per_million: [0, 0, 500][random.below(3)],
        black_holes_per_million: [0, 0, 500][random.below(3)],
        refusals_per_million: [0, 100_000][random.below(2)],
        ..Link::default()
    }
}

/// Uses random sizes, links, cuts and power failures. Returns what arrived at each time, for comparison, and how many
/// connections lived to the end.
fn random_run(seed: u64) -> (Vec<(Duration, usize)>, usize) {
    let network = MemoryNetwork::new(seed);
    let mut random = Random::new(seed * 77 + 5);
    let listener = network.listen(SocketAddr::new(host(9), 80), 100).unwrap();
    let mut clients = BTreeMap::new();
    let mut servers = BTreeMap::new();
    let mut trace = Vec::new();
    for step in 0..2_000 {
        let from = host(1 + random.below(3) as u8);
        match random.below(400) {
            0..5 if clients.len() < 30 => {
                let client = network.connect(from, listener.local_addr());
                clients.insert(client.local_addr(), Side::new(client));
            }
            5 => network.set_link(from, host(9), random_link(&mut random)),
            6 => network.set_link(host(9), from, random_link(&mut random)),
            7 => network.cut(from, host(9)),
            8 => network.partition(&[from], &[host(9)]),
            9..15 => network.heal_all(),
            15 if step % 5 == 0 => network.power_off(from),
            16 if step % 5 == 0 => network.black_hole_connections(from, host(9)),
            _ => advance(&network, MS / 10 * random.below(10) as u32),
        }
        while let Ok(server) = listener.accept() {
            servers.insert(server.peer_addr(), Side::new(server));
        }
        for side in clients.values_mut().chain(servers.values_mut()) {
            let length = 1 + random.below(300);
            match random.below(4) {
                0 => side.write(length),
                1 => side.read(length),
                _ => {}
            }
            trace.push((network.now(), side.received));
        }
    }
    // When nothing is cut and the links are fast again, live connections get everything.
    network.heal_all();
    for one in 1..4 {
        network.set_link(host(one), host(9), Link::default());
        network.set_link(host(9), host(one), Link::default());
    }
    for _ in 0..400 {
        advance(&network, 10 * MS);
        for side in clients.values_mut().chain(servers.values_mut()) {
            side.read(400);
        }
    }
    let mut complete = 0;
    for (address, client) in &clients {
        let Some(server) = servers.get(address) else {
            continue;
        };
        assert!(client.received <= server.sent && server.received <= client.sent);
        let all = client.received == server.sent && server.received == client.sent;
        complete += usize::from(all && client.stream.is_some() && server.stream.is_some());
    }
    (trace, complete)
}

#[test]
fn bytes_arrive_in_order_whatever_happens_and_a_seed_repeats_it() {
    let mut complete = 0;
    let mut traces = Vec::new();
    let seeds = sized(2, 6);
    for seed in 1..=seeds {
        let (trace, alive) = random_run(seed);
        complete += alive;
        traces.push(trace);
    }
    assert!(complete as u64 * 3 > seeds * 10, "only {complete} connections lived to the end");
    assert!(random_run(2).0 == traces[1], "the same seed, another run");
    assert!(traces[0] != traces[1]);
}

/// The driver's deadlines use the network's time.
#[test]
fn a_driver_waits_in_simulated_time() {
    let network = MemoryNetwork::new(1);
    let mut driver = network.driver(host(2), &small_limits()).unwrap();
    let (_, address) = driver.listen(SocketAddr::new(host(2), 0), 8).unwrap();
    let _client = network.connect(host(1), address);
    let mut recorder = Recorder::new();
    for _ in 0..3 {
        advance(&network, MS);
        driver.poll(&mut recorder);
        driver.flush();
    }
    let Some(Callback::Accepted(_, id, _)) = recorder.callbacks.first().copied() else {
        panic!("not accepted");
    };
    driver.close(id, Close::AfterFlush);
    let mut rest = |until: Duration| {
        network.advance(until);
        for _ in 0..600 {
            driver.poll(&mut recorder);
            driver.flush();
        }
        driver.stats().close_timeouts
    };
    let start = network.now();
    let wait = small_limits().close_wait_max;
    assert_eq!(rest(start + wait - MS), 0);
    assert_eq!(rest(start + wait), 1);
}
