//! Tests the bypass: connections move between kernel and user space while ordinary clients use them.

mod bad_network;
#[path = "../../../io/tests/common/mod.rs"]
mod common;
mod fallback;
mod links;
mod operator;
mod regressions;
mod wire;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bad_network::BadNetwork;
use common::wire::Wire;
use common::{Kind, Peer, Random, TestDriver, Topology, World, pattern, small_limits};
use lockstep_net::{ConnectionId, Connections, Driver, Limits};
use lockstep_xdp::{FallbackReason, HostDriver, PacketLoss};

on_bypass!(
    bytes_stay_intact_while_the_data_path_changes,
    wireshark_finds_no_wrong_packet,
    clients_with_other_options_are_bypassed,
    spawning_a_process_resets_no_connection,
    connections_survive_lost_packets,
    connections_survive_a_bad_network,
    other_traffic_on_the_nic_is_served_by_the_kernel,
    a_connection_with_long_packets_stays_with_the_kernel,
    nic_attachment_is_exclusive,
    every_receive_queue_is_covered,
    requests_keep_their_order_of_arrival_across_queues,
);

/// The driver with its special functions for the bypass.
fn driver(world: &mut World) -> &mut HostDriver {
    match &mut world.driver {
        TestDriver::Kernel(driver) => driver,
        TestDriver::Memory(_) => unreachable!("it has no bypass"),
    }
}

/// A test world whose driver echoes everything.
fn echoing(kind: Kind) -> World {
    echoing_at(Topology::new(kind))
}

fn echoing_at(topology: Topology) -> World {
    let driver = topology.driver(&limits()).unwrap();
    echoing_with(topology, driver)
}

fn limits() -> Limits {
    Limits { send_buffer_bytes: 256 * 1024, ..small_limits() }
}

fn echoing_with(topology: Topology, driver: TestDriver) -> World {
    let mut world = World::with(topology, driver);
    world.recorder.consume = Box::new(|connections, id, bytes| {
        let sent = connections.send(id, bytes);
        if sent < bytes.len() {
            connections.pause(id);
        }
        sent
    });
    world.recorder.on_sendable = Connections::resume;
    world
}

/// Runs a client until `stop` is set. It sends messages of random length, sometimes several at once, and checks every
/// byte that returns. Returns the number of messages.
fn spawn_client(peer: Peer, seed: u64, stop: &Arc<AtomicBool>) -> JoinHandle<usize> {
    let mut stream = peer.into_socket();
    let stop = Arc::clone(stop);
    thread::spawn(move || {
        let mut random = Random::new(seed);
        let mut position = 0;
        let mut messages = 0;
        while !stop.load(Ordering::Relaxed) {
            let several = 1 + random.below(4) * random.below(2);
            let start = position;
            for _ in 0..several {
                let length = 1 + match random.below(100) {
                    0 => random.below(20_000),
                    1..10 => random.below(1_500),
                    _ => random.below(100),
                };
                stream.write_all(&pattern(position, length)).unwrap();
                position += length;
            }
            let mut response = vec![0; position - start];
            stream.read_exact(&mut response).unwrap();
            assert!(response == pattern(start, response.len()), "at {start}");
            messages += several;
        }
        messages
    })
}

/// Polls the driver until a condition holds. If there is nothing to do, it waits, because a thread that only yields
/// is scheduled late on a busy machine.
fn until(world: &mut World, what: &str, mut holds: impl FnMut(&mut World, usize) -> bool) {
    let start = Instant::now();
    loop {
        let work = world.poll_once();
        if holds(world, work) {
            return;
        }
        if work == 0 {
            world.driver.wait(Duration::from_millis(1));
        }
        let stats = driver(world).bypass_stats();
        assert!(start.elapsed() < Duration::from_secs(60), "{what}: {stats:?}");
    }
}

/// Forces a fallback of one of the connections after a random number of events, and enables its
/// bypass again at once, until `count` bypassed connections have fallen back.
fn change_data_path(world: &mut World, ids: &[ConnectionId], count: usize) {
    change_data_path_after(world, ids, count, 60, 5);
}

/// The same with up to `events_max` events between two changes.
fn change_data_path_after(world: &mut World, ids: &[ConnectionId], count: usize, events_max: usize, seed: u64) {
    let mut random = Random::new(seed);
    let mut changes = 0;
    let mut id = ids[0];
    let mut events = 100;
    until(world, "handovers", |world, work| {
        if work < events {
            events -= work;
            return false;
        }
        let path_status = driver(world).path_status(id);
        changes += usize::from(path_status.is_some_and(|path_status| path_status.is_bypassed));
        driver(world).fall_back(Some(id));
        driver(world).enable_bypass(Some(id));
        id = ids[random.below(ids.len())];
        events = 1 + random.below(events_max);
        changes == count
    });
}

/// The peer is Linux, so any mistake appears as a wrong byte or a reset.
fn bytes_stay_intact_while_the_data_path_changes(kind: Kind) {
    let mut world = echoing(kind);
    let peers: Vec<_> = (0..3).map(|_| world.peer()).collect();
    let ids: Vec<_> = peers.iter().map(|(_, id)| *id).collect();
    let stop = Arc::default();
    let clients: Vec<_> = (1..).zip(peers).map(|(seed, (stream, _))| spawn_client(stream, seed, &stop)).collect();
    // For a longer run, set LOCKSTEP_BYPASS_ROUNDS.
    let rounds = std::env::var("LOCKSTEP_BYPASS_ROUNDS").ok();
    let rounds = rounds.map_or(1, |text| text.parse().expect("a number of rounds"));
    let events_max = if rounds == 1 { 60 } else { 600 };
    // A busy machine needs minutes for a round, so each part of it has its own timeout.
    for part in 0..10 * rounds {
        change_data_path_after(&mut world, &ids, 30, events_max, part);
        // The clients check every byte, so these are not needed.
        for (_, bytes) in &mut world.recorder.received {
            bytes.clear();
        }
    }
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last responses", |_, _| clients.iter().all(JoinHandle::is_finished));
    let messages: Vec<_> = clients.into_iter().map(|it| it.join().unwrap()).collect();
    let sum: usize = messages.iter().sum();
    println!("{sum} messages while the data path changed 300 × {rounds} times");
    assert!(messages.iter().all(|&count| count > 100), "{messages:?}");
    let stats = driver(&mut world).bypass_stats().unwrap();
    assert!(stats.frames_received > 1_000, "{stats:?}");
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
    assert_eq!(wire::counter("Tcp", "InErrs"), 0);
}

/// Wireshark checks every packet on the client's NIC during handovers.
fn wireshark_finds_no_wrong_packet(kind: Kind) {
    /// The kernel sometimes writes 0xffff instead of 0, which is right, but not for Wireshark.
    const WRONG_CHECKSUM: &str = "ip.checksum.status == 0 || (tcp.checksum.status == 0 && tcp.checksum != 0xffff)";
    let topology = Topology::new(kind);
    wire::finish_checksums(wire::NIC);
    topology.as_client(|| wire::finish_checksums(wire::CLIENT_NIC));
    let file = std::env::temp_dir().join(format!("lockstep-{kind:?}-{}.pcap", std::process::id()));
    let path = file.to_str().unwrap();
    let mut capture = std::process::Command::new("tshark");
    capture.args(["-q", "-i", wire::CLIENT_NIC, "-w", path]);
    capture.stderr(std::process::Stdio::null());
    let Ok(mut capture) = topology.as_client(|| capture.spawn()) else {
        return eprintln!("SKIP: there is no tshark");
    };
    let mut world = echoing_at(topology);
    // The capture has begun when packets are in the file. Its first connection may lack some.
    let (mut first, _) = world.peer();
    until(&mut world, "the capture begins", |world, _| {
        exchange(world, &mut first);
        std::fs::metadata(&file).is_ok_and(|file| file.len() > 1_000)
    });
    let (peer, id) = world.peer();
    let port = peer.address().port();
    let stop = Arc::default();
    let client = spawn_client(peer, 6, &stop);
    change_data_path(&mut world, &[id], 50);
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last response", |_, _| client.is_finished());
    client.join().unwrap();
    wire::run(&format!("kill -INT {}", capture.id()));
    capture.wait().unwrap();
    let matching_packets = |filter: &str| {
        let checks = ["-o", "tcp.check_checksum:TRUE", "-o", "ip.check_checksum:TRUE"];
        let mut tool = std::process::Command::new("tshark");
        let output = tool.args(["-r", path, "-Y", filter]).args(checks).output();
        String::from_utf8_lossy(&output.unwrap().stdout).into_owned()
    };
    let ours = format!("tcp.dstport == {port}");
    let sent = matching_packets(&ours);
    // We must not acknowledge bytes that were never sent. The client's kernel acknowledges only bytes that it has, so
    // in its packets this flag means that the capture has lost a segment, or that Wireshark has misread a
    // retransmission.
    let wrong = matching_packets(&format!(
        "(tcp.port == {port} && ({WRONG_CHECKSUM})) || ({ours} && tcp.analysis.ack_lost_segment)"
    ));
    let _ = std::fs::remove_file(&file);
    assert!(sent.lines().count() > 100, "{sent}");
    assert!(wrong.is_empty(), "{wrong}");
}

/// Clients without timestamps, selective acknowledgements or window scaling notice nothing either.
fn clients_with_other_options_are_bypassed(kind: Kind) {
    let mut world = echoing(kind);
    for off in [
        &["tcp_timestamps"][..],
        &["tcp_sack"],
        &["tcp_window_scaling"],
        &["tcp_timestamps", "tcp_sack", "tcp_window_scaling"],
    ] {
        let set = |value: u8| {
            for name in off {
                std::fs::write(format!("/proc/sys/net/ipv4/{name}"), value.to_string()).unwrap();
            }
        };
        world.topology.as_client(|| set(0));
        let (stream, id) = world.peer();
        world.topology.as_client(|| set(1));
        let stop = Arc::default();
        let client = spawn_client(stream, 9, &stop);
        change_data_path(&mut world, &[id], 20);
        stop.store(true, Ordering::Relaxed);
        until(&mut world, "the last response", |_, _| client.is_finished());
        client.join().unwrap();
    }
}

/// Regression: a process that another thread was starting had copies of all sockets for a moment. A connection that
/// returned to the kernel at that moment found its addresses in use, and its client was reset.
fn spawning_a_process_resets_no_connection(kind: Kind) {
    let mut world = echoing(kind);
    let (peer, id) = world.peer();
    let stop = Arc::default();
    let client = spawn_client(peer, 3, &stop);
    let stop_too = Arc::clone(&stop);
    let starter = thread::spawn(move || {
        while !stop_too.load(Ordering::Relaxed) {
            wire::run("true");
        }
    });
    change_data_path(&mut world, &[id], 100);
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last response", |_, _| client.is_finished());
    client.join().unwrap();
    starter.join().unwrap();
}

/// The client's NIC loses one packet of fifty in each direction. The kernel then serves the connection for a while.
fn connections_survive_lost_packets(kind: Kind) {
    let mut world = echoing(kind);
    let (peer, id) = world.peer();
    let loss = world.topology.as_client(|| PacketLoss::new(wire::CLIENT_NIC, 20_000));
    let loss = match loss {
        Ok(loss) => loss,
        Err(error) => return eprintln!("SKIP: packets can be lost from Linux 6.6 on: {error}"),
    };
    let stop = Arc::default();
    let client = spawn_client(peer, 5, &stop);
    change_data_path(&mut world, &[id], 20);
    drop(loss);
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last response", |_, _| client.is_finished());
    assert!(client.join().unwrap() > 10);
}

/// Packets are delayed, duplicated and reordered in both directions, during handovers.
fn connections_survive_a_bad_network(kind: Kind) {
    let topology = Topology::new(kind);
    wire::finish_checksums(wire::NIC);
    let network = topology.as_client(|| BadNetwork::new(3));
    let mut world = echoing_at(topology);
    let stream = network.connect(world.address);
    let id = world.accepted(stream.local_addr().unwrap());
    let stop = Arc::default();
    let client = spawn_client(Peer::Kernel(stream), 2, &stop);
    change_data_path(&mut world, &[id], 50);
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last response", |_, _| client.is_finished());
    assert!(client.join().unwrap() > 50);
    assert!(network.end() > 20);
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}

/// Another server on the venue's side, which echoes the bytes of one client.
fn other_server() -> (SocketAddr, JoinHandle<()>) {
    let listener = TcpListener::bind((wire::VENUE, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let program = thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let mut bytes = [0; 4_096];
        while let Ok(count @ 1..) = client.read(&mut bytes) {
            client.write_all(&bytes[..count]).unwrap();
        }
    });
    (address, program)
}

/// Regressions: attaching an XDP program to a NIC interrupted all its traffic, and a program that
/// was written for one port got the packets of all. Here another server responds to its client
/// before, during and after the bypass, while a SYN flood hits the venue's port.
fn other_traffic_on_the_nic_is_served_by_the_kernel(kind: Kind) {
    let topology = Topology::new(kind);
    let (address, program) = other_server();
    let stream = topology.as_client(|| TcpStream::connect(address).unwrap());
    let stop = Arc::default();
    let stop_other = Arc::default();
    let other = spawn_client(Peer::Kernel(stream), 7, &stop_other);

    let mut world = echoing_at(topology);
    let (peer, id) = world.peer();
    let client = spawn_client(peer, 8, &stop);
    let SocketAddr::V4(venue) = world.address else {
        panic!("the wire has IPv4 addresses");
    };
    let stop_too = Arc::clone(&stop);
    let start = || thread::spawn(move || wire::flood(venue, &stop_too));
    let flood = world.topology.as_client(start);
    change_data_path(&mut world, &[id], 100);
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last response", |_, _| client.is_finished());
    assert!(client.join().unwrap() > 50);
    assert!(flood.join().unwrap() > 100);

    drop(world.driver);
    stop_other.store(true, Ordering::Relaxed);
    assert!(other.join().unwrap() > 50);
    program.join().unwrap();
}

/// Regression: connections with much data moved to user space in a quiet moment. Their long packets then filled the
/// NIC's ring, and the request of another session waited behind a hundred of them.
fn a_connection_with_long_packets_stays_with_the_kernel(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    for round in 1..=20 {
        world.write(&mut peer, &pattern(0, 1_400));
        assert_eq!(world.read(&mut peer, 1_400), pattern(0, 1_400), "{round}");
        world.run_until_idle();
        assert!(!driver(&mut world).path_status(id).unwrap().is_bypassed);
    }
    let reason = driver(&mut world).path_status(id).unwrap().reason;
    assert_eq!(reason, Some(FallbackReason::Heavy));
}

/// Regressions: another tool removed the program of a running system from the NIC, and its sessions hung. A second
/// process took the NIC from the first.
fn nic_attachment_is_exclusive(kind: Kind) {
    let mut world = echoing(kind);
    let (peer, id) = world.peer();
    let stop = Arc::default();
    let client = spawn_client(peer, 4, &stop);
    change_data_path(&mut world, &[id], 5);
    let removed = wire::try_run(&format!("ip link set dev {} xdp off", wire::NIC));
    assert!(removed.is_err(), "the program was removed");
    let second = world.topology.driver(&small_limits()).unwrap_err().to_string();
    assert!(second.contains("only one process can"), "{second}");
    change_data_path(&mut world, &[id], 5);
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last response", |_, _| client.is_finished());
    client.join().unwrap();
}

/// Regression: a program read only the first receive queue of a NIC, and saw no packets, because the NIC had chosen
/// another queue for them.
fn every_receive_queue_is_covered(kind: Kind) {
    let topology = Topology::Wire(kind.of_kernel(), Instant::now(), Wire::with_queues(4));
    let mut world = echoing_at(topology);
    assert_eq!(driver(&mut world).bypass_report().unwrap().nic.queues, 4);
    let stop = Arc::default();
    // Short requests first: a client that saturates its connection may stay with the kernel for a minute, by design.
    let mut peers = Vec::new();
    for _ in 0..12 {
        let (mut peer, id) = world.peer();
        until_bypassed(&mut world, &mut peer, id);
        peers.push(peer);
    }
    let clients = peers.into_iter().zip(1..);
    let clients: Vec<_> = clients.map(|(peer, seed)| spawn_client(peer, seed, &stop)).collect();
    let mut total = 0;
    until(&mut world, "traffic on all queues at once", |_, work| {
        total += work;
        total > 2_000
    });
    stop.store(true, Ordering::Relaxed);
    until(&mut world, "the last responses", |_, _| clients.iter().all(JoinHandle::is_finished));
    for client in clients {
        client.join().unwrap();
    }
}

/// Regression: each duty cycle drained queue 0 first. Nearly half of the orders that arrived within one cycle were
/// inverted, and the same sessions always won.
fn requests_keep_their_order_of_arrival_across_queues(kind: Kind) {
    let mut world = echoing_at(Topology::Wire(kind.of_kernel(), Instant::now(), Wire::with_queues(4)));
    let mut peers = Vec::from_iter((0..12).map(|_| world.peer()));
    let mut random = Random::new(1);
    let mut races = 0;
    // On a busy host a connection may return to the kernel, and that race does not count.
    for _ in 0..200 {
        peers.iter_mut().for_each(|(peer, id)| until_bypassed(&mut world, peer, *id));
        world.run_until_idle();
        for at in 1..peers.len() {
            peers.swap(at, random.below(at + 1));
        }
        for (peer, _) in &mut peers {
            peer.write_all(b"order").unwrap();
            world.topology.await_arrival();
        }
        let mut order = Vec::new();
        until(&mut world, "all orders", |world, _| {
            order.extend(world.recorder.offers.iter().map(|(id, _)| *id));
            order.len() >= peers.len()
        });
        if peers.iter().all(|(_, id)| is_bypassed(&mut world, *id)) {
            assert_eq!(order, Vec::from_iter(peers.iter().map(|(_, id)| *id)));
            races += 1;
        }
        peers.iter_mut().for_each(|(peer, _)| assert_eq!(world.read(peer, 5), b"order"));
        if races == 10 {
            return;
        }
    }
    panic!("only {races} races were run in user space");
}

fn is_bypassed(world: &mut World, id: ConnectionId) -> bool {
    driver(world).path_status(id).unwrap().is_bypassed
}

/// Sends messages and reads their echoes until the connection is bypassed.
fn until_bypassed(world: &mut World, peer: &mut Peer, id: ConnectionId) {
    let start = Instant::now();
    while !is_bypassed(world, id) {
        exchange(world, peer);
        world.run_until_idle();
        let path_status = driver(world).path_status(id);
        assert!(start.elapsed() < Duration::from_secs(60), "{path_status:?}");
    }
}

fn exchange(world: &mut World, peer: &mut Peer) {
    world.write(peer, b"order");
    assert_eq!(world.read(peer, 5), b"order");
}
