//! Tests how connections begin: accept, connect, limits, ids, addresses; and how a driver ends.

use std::assert_matches;
use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::common::{Callback, Kind, Recorder, Topology, World, small_limits};
use lockstep_net::{Close, CloseReason, ConnectionId, Driver, Limits, NetError};

on_every_driver!(
    connect_and_refusal,
    connections_beyond_the_limit_are_closed_and_counted,
    suspended_accepts_wait_in_the_backlog,
    outgoing_connections_beyond_the_limit_are_an_error,
    listeners_are_distinct_and_limited,
    an_address_in_use_is_named,
    a_stale_id_is_a_no_op,
    dropped_driver_closes_its_connections,
    ipv6_addresses_work,
    largest_limits_work,
);

fn finish(world: &mut World) {
    world.until("all slots free", |world| world.driver.connections().live() == 0);
    world.assert_all_gone();
}

fn connect_and_refusal(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let unused_address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let good = world.driver.connect(world.address).unwrap();
    let refused = world.driver.connect(unused_address).unwrap();
    assert_ne!(good, refused);
    assert_eq!(world.driver.send(good, b"early"), 0, "not open yet");
    world.until("both outcomes", |world| {
        world.has_callback(Callback::Connected(good, Ok(())))
            && world.has_callback(Callback::Connected(refused, Err(ErrorKind::ConnectionRefused)))
    });
    world.driver.close(good, Close::AfterFlush);
    assert_eq!(world.until_closed(good), CloseReason::Local);
    finish(&mut world);
    let stats = world.driver.stats();
    assert_eq!((stats.accepted, stats.connected, stats.closed), (1, 1, 2));
}

fn connections_beyond_the_limit_are_closed_and_counted(kind: Kind) {
    let mut world = World::new(kind, Limits { connections_max: 4, ..small_limits() });
    let mut served: Vec<_> = (0..4).map(|_| world.peer()).collect();
    let mut surplus: Vec<_> = (0..30).map(|_| world.topology.connect(world.address)).collect();
    world.until("all refused", |world| world.driver.stats().refused_full == 30);
    for stream in &mut surplus {
        let read = world.read_some(stream, 1);
        assert!(read.is_ok_and(|bytes| bytes.is_empty()), "closed at once");
    }
    for (stream, id) in &mut served {
        world.write(stream, b"hello");
        world.until("still served", |world| world.recorder.bytes_of(*id) == b"hello");
    }
    // A slot that becomes free is used again.
    let (stream, id) = served.pop().unwrap();
    drop(stream);
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
    let (_stream, new_connection) = world.peer();
    assert_eq!(new_connection.slot(), id.slot());
    assert_eq!(new_connection.generation(), id.generation() + 1);
    assert_eq!(world.driver.stats().accepted, 5);
}

fn suspended_accepts_wait_in_the_backlog(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (_peer, _) = world.peer();
    world.driver.connections().suspend_accepts(true);
    let _peers: Vec<_> = (0..5).map(|_| world.topology.connect(world.address)).collect();
    world.run_until_idle();
    let taken = world.driver.stats().accepted;
    assert!(taken <= 2, "{taken}: at most one more than before");
    world.driver.connections().suspend_accepts(false);
    world.until("all are taken", |world| world.driver.stats().accepted == 6);
}

fn outgoing_connections_beyond_the_limit_are_an_error(kind: Kind) {
    let limits = Limits { connections_max: 2, ..small_limits() };
    let mut driver = Topology::new(kind).driver(&limits).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    driver.connect(address).unwrap();
    driver.connect(address).unwrap();
    let error = driver.connect(address).unwrap_err();
    assert_matches!(error, NetError::ConnectionsFull { max: 2 });
    assert!(error.to_string().contains("raise connections_max"), "{error}");
}

fn listeners_are_distinct_and_limited(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let any = SocketAddr::new(world.address.ip(), 0);
    let (second, address) = world.driver.listen(any, 8).unwrap();
    assert_ne!(address, world.address);
    assert_ne!(address.port(), 0);
    let error = world.driver.listen(any, 8).unwrap_err();
    assert_matches!(error, NetError::ListenersFull { max: 2 });
    let (_first_peer, first_id) = world.peer();
    world.address = address;
    let (_second_peer, second_id) = world.peer();
    let listener_of = |id: ConnectionId| {
        world.recorder.callbacks.iter().find_map(|callback| match callback {
            Callback::Accepted(listener, accepted, _) if *accepted == id => Some(*listener),
            _ => None,
        })
    };
    assert_eq!(listener_of(second_id), Some(second));
    assert_ne!(listener_of(first_id), Some(second));
}

fn an_address_in_use_is_named(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let taken = world.address;
    let error = world.driver.listen(taken, 8).unwrap_err();
    assert_matches!(error, NetError::Listen { address, .. } if address == taken);
    assert!(error.to_string().contains(&taken.to_string()), "{error}");
    assert!(error.to_string().contains("ss -ltnp"), "{error}");
}

fn a_stale_id_is_a_no_op(kind: Kind) {
    let mut world = World::new(kind, Limits { connections_max: 1, ..small_limits() });
    let (stream, stale) = world.peer();
    drop(stream);
    world.until_closed(stale);
    let (mut stream, fresh) = world.peer();
    assert_eq!(stale.slot(), fresh.slot());
    assert_ne!(stale, fresh);
    assert_eq!(world.driver.send(stale, b"for another"), 0);
    assert_eq!(world.driver.send_capacity(stale), 0);
    world.driver.pause(stale);
    world.driver.close(stale, Close::Now);
    world.driver.close(stale, Close::AfterFlush);
    for never in [ConnectionId(0), ConnectionId(u64::MAX), ConnectionId(fresh.0 + (1 << 32))] {
        world.driver.close(never, Close::Now);
        assert_eq!(world.driver.send(never, b"never sent"), 0);
        assert!(!world.driver.connections().is_open(never));
    }
    world.write(&mut stream, b"hello");
    world.until("served", |world| world.recorder.bytes_of(fresh) == b"hello");
    assert_eq!(world.driver.send(fresh, b"world"), 5);
    assert_eq!(world.read(&mut stream, 5), b"world");
}

/// How often this thread has slept.
fn sleep_count() -> u64 {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
    status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse().ok()).unwrap()
}

/// Drops the driver with receives, a blocked send and a connect in progress.
fn dropped_driver_closes_its_connections(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (mut idle, _) = world.peer();
    let (_deaf, stalled_id) = world.peer();
    world.fill(stalled_id);
    world.driver.connect("192.0.2.1:9".parse().unwrap()).unwrap();
    world.poll_once();
    let before = sleep_count();
    let World { topology, driver, address, .. } = world;
    drop(driver);
    // The driver gives up after 100 sleeps.
    assert!(sleep_count() - before < 90, "the kernel did not release the buffers");
    let until = |what: &str, holds: &mut dyn FnMut() -> bool| {
        let start = Instant::now();
        while !holds() {
            topology.step();
            assert!(start.elapsed() < Duration::from_secs(60), "{what}");
        }
    };
    let is_waiting = |error: &std::io::Error| error.kind() == ErrorKind::WouldBlock;
    until("the peer sees the close", &mut || {
        let read = idle.read(&mut [0]);
        !read.as_ref().is_err_and(is_waiting) && read.unwrap_or(0) == 0
    });
    // The listener is gone too, with all its descriptors.
    until("the address is free", &mut || match &topology {
        Topology::Kernel(..) | Topology::Wire(..) => TcpStream::connect(address).is_err(),
        Topology::Memory(network) => network.listen(address, 1).is_ok(),
    });
}

/// Both queues of a ring can hold every possible operation, up to the highest limits.
fn largest_limits_work(kind: Kind) {
    let limits = Limits { connections_max: 10_000, listeners_max: 64, ..Limits::default() };
    let mut world = World::new(kind, limits);
    let (mut stream, id) = world.peer();
    world.write(&mut stream, b"hello");
    world.until("served", |world| world.recorder.bytes_of(id) == b"hello");
    let beyond = Limits { connections_max: 10_001, ..limits };
    let error = world.topology.driver(&beyond).unwrap_err();
    assert!(error.to_string().contains("choose a value from 1 to 10000"), "{error}");
}

fn ipv6_addresses_work(kind: Kind) {
    let topology = Topology::new(kind);
    let mut driver = topology.driver_at("::1".parse().unwrap(), &small_limits()).unwrap();
    let listened = driver.listen("[::1]:0".parse().unwrap(), 8);
    let (_, address) = match listened {
        Err(NetError::Listen { source, .. }) if source.kind() == ErrorKind::AddrNotAvailable => {
            return eprintln!("SKIP: no IPv6 loopback here");
        }
        other => other.unwrap(),
    };
    let id = driver.connect(address).unwrap();
    let mut world = World { topology, driver, recorder: Recorder::new(), address };
    world.until("both ends", |world| {
        world.has_callback(Callback::Connected(id, Ok(()))) && world.driver.stats().accepted == 1
    });
    let peer = world.recorder.callbacks.iter().find_map(|callback| match callback {
        Callback::Accepted(_, _, peer) => Some(*peer),
        _ => None,
    });
    assert!(peer.unwrap().is_ipv6());
}
