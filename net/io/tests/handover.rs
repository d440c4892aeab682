//! Tests that a driver's sockets continue in another driver, or in the same one, without a lost or repeated byte or
//! callback.

use std::assert_matches;
use std::io::{ErrorKind, Read, Write};

use crate::common::{Callback, Kind, Random, TestDriver, Topology, World, pattern, small_limits};
use lockstep_net::probe;
use lockstep_net::{Close, CloseReason, Connections, Driver, DriverKind, Handover, Limits, NetError, Stage};
use lockstep_xdp::HostDriver;

on_every_driver!(
    echoes_survive_handovers_between_any_two_polls,
    pause_kept_bytes_and_fin_move,
    a_held_connection_still_reports_its_hang_up,
    a_full_send_buffer_and_a_graceful_close_move,
    due_callbacks_move,
    no_new_connection_is_lost,
    smaller_limits_are_refused_by_name,
);
on_kernel_drivers!(an_adoption_that_is_never_polled_has_no_effect);

/// A driver of the other kind, whose sockets have the other blocking mode.
fn other_driver(world: &World, limits: &Limits) -> TestDriver {
    let kind = match (&world.topology, world.driver.name()) {
        (Topology::Memory(_), _) => return world.topology.driver(limits).unwrap(),
        (_, "epoll") => probe().chosen(),
        _ => DriverKind::Epoll,
    };
    TestDriver::Kernel(HostDriver::new(kind, limits).unwrap())
}

/// Moves the sockets to `new`, or without it back into their driver. Returns the stages of the connections.
fn try_hand_over(world: &mut World, new: Option<TestDriver>) -> Result<Vec<Stage>, NetError> {
    fn run<D: Handover>(old: &mut D, new: Option<D>) -> Result<Vec<Stage>, NetError> {
        let sockets = old.release()?;
        assert_eq!(old.connections().live(), 0);
        let stages = sockets.connections.iter().map(|it| it.stage).collect();
        if let Some(new) = new {
            *old = new;
        }
        old.adopt(sockets).map(|()| stages)
    }
    match (&mut world.driver, new) {
        (TestDriver::Kernel(old), None) => run(old, None),
        (TestDriver::Memory(old), None) => run(&mut **old, None),
        (TestDriver::Kernel(old), Some(TestDriver::Kernel(new))) => run(old, Some(new)),
        (TestDriver::Memory(old), Some(TestDriver::Memory(new))) => run(&mut **old, Some(*new)),
        _ => unreachable!("both drivers are on one network"),
    }
}

/// Once back into the same driver, as after a failure, and once into another.
fn hand_over(world: &mut World) -> Vec<Stage> {
    let stages = try_hand_over(world, None).unwrap();
    let new = other_driver(world, &small_limits());
    assert_eq!(try_hand_over(world, Some(new)).unwrap(), stages);
    stages
}

fn echoes_survive_handovers_between_any_two_polls(kind: Kind) {
    /// The handler consumes whole frames of this length, so that the driver keeps tails.
    const FRAME: usize = 7;
    let mut world = World::new(kind, small_limits());
    world.recorder.consume = Box::new(|connections, id, bytes| {
        let whole = bytes.len() - bytes.len() % FRAME;
        let sent = connections.send(id, &bytes[..whole]);
        if sent < whole {
            connections.pause(id);
        }
        sent
    });
    world.recorder.on_sendable = Connections::resume;
    let mut peers: Vec<_> = (0..4).map(|_| (world.peer().0, 0, 0)).collect();
    let mut random = Random::new(1);
    for round in 0..200 {
        for (peer, written, _) in &mut peers {
            let length_max = if random.below(10) == 0 { 5_000 } else { 60 };
            let bytes = pattern(*written, 1 + random.below(length_max));
            *written += peer.write(&bytes).unwrap_or(0);
        }
        for _ in 0..random.below(4) {
            world.poll_once();
        }
        if random.below(2) == 0 {
            // Output that was never flushed.
            world.driver.poll(&mut world.recorder);
        }
        // A bypass is left behind by the first move, so the first half tests it with one driver.
        let new = (round >= 100 && round % 3 == 0).then(|| other_driver(&world, &small_limits()));
        try_hand_over(&mut world, new).unwrap();
        for (peer, _, read) in &mut peers {
            let mut bytes = [0; 4_096];
            let count = peer.read(&mut bytes).unwrap_or(0);
            assert!(bytes[..count] == pattern(*read, count), "at {read}");
            *read += count;
        }
    }
    for (peer, written, read) in &mut peers {
        let padding = FRAME - *written % FRAME;
        world.write(peer, &pattern(*written, padding));
        let rest = *written + padding - *read;
        assert!(world.read(peer, rest) == pattern(*read, rest));
    }
    let is_closed = |callback: &Callback| matches!(callback, Callback::Closed(..));
    assert!(!world.recorder.callbacks.iter().any(is_closed));
}

fn pause_kept_bytes_and_fin_move(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    world.recorder.on_peer_finished = |_, _| {};
    world.recorder.consume = Box::new(|connections, id, _| {
        connections.pause(id);
        1
    });
    let (mut peer, id) = world.peer();
    world.write(&mut peer, &pattern(0, 5_000));
    peer.finish_sending();
    world.until("a byte", |world| world.recorder.bytes_of(id).len() == 1);
    assert_eq!(hand_over(&mut world), [Stage::Open]);
    world.run_until_idle();
    assert_eq!(world.recorder.bytes_of(id).len(), 1, "it is still paused");
    world.recorder.consume = Box::new(|_, _, bytes| bytes.len());
    world.driver.resume(id);
    let finished = Callback::PeerFinished(id);
    world.until("the FIN", |world| world.has_callback(finished));
    assert!(world.recorder.bytes_of(id) == pattern(0, 5_000));
    world.recorder.callbacks.clear();
    hand_over(&mut world);
    world.run_until_idle();
    assert_eq!(world.recorder.callbacks, [], "the FIN is reported once");
    world.driver.send(id, b"last");
    world.driver.close(id, Close::AfterFlush);
    assert_eq!(world.read_to_end(&mut peer).unwrap(), b"last");
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
}

fn a_held_connection_still_reports_its_hang_up(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (peer, id) = world.peer();
    world.driver.connections().hold(id);
    world.run_until_idle();
    peer.finish_sending();
    hand_over(&mut world);
    world.until("the FIN", |world| world.has_callback(Callback::HungUp(id)));
}

fn a_full_send_buffer_and_a_graceful_close_move(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (mut peer, id) = world.peer();
    let sent = world.fill(id);
    hand_over(&mut world);
    world.recorder.callbacks.clear();
    assert!(world.read(&mut peer, sent) == pattern(0, sent));
    world.until("space", |world| world.has_callback(Callback::Sendable(id)));
    world.driver.send(id, b"last");
    world.driver.close(id, Close::AfterFlush);
    assert_eq!(hand_over(&mut world), [Stage::Draining(CloseReason::Local)]);
    assert_eq!(world.read_to_end(&mut peer).unwrap(), b"last");
    assert_eq!(hand_over(&mut world), [Stage::Lingering(CloseReason::Local)]);
    peer.finish_sending();
    assert_eq!(world.until_closed(id), CloseReason::Local);
    assert_eq!(world.driver.stats().close_timeouts, 0);
}

fn due_callbacks_move(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (mut peer, aborted) = world.peer();
    world.driver.close(aborted, Close::Now);
    let outgoing = world.driver.connect(world.address).unwrap();
    let stages = hand_over(&mut world);
    assert_eq!(stages, [Stage::Closed(CloseReason::Local), Stage::ConnectFailed]);
    assert_eq!(world.until_closed(aborted), CloseReason::Local);
    let failed = Callback::Connected(outgoing, Err(ErrorKind::ConnectionAborted));
    world.until("the failure", |world| world.has_callback(failed));
    let error = world.read_to_end(&mut peer).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    // The recorder checks that the new driver does not repeat an id.
    world.peer();
    world.peer();
}

fn no_new_connection_is_lost(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    world.run_until_idle();
    let mut peers: Vec<_> = (0..3).map(|_| world.topology.connect(world.address)).collect();
    let stages = hand_over(&mut world);
    if kind == Kind::IoUring {
        assert_matches!(stages[..], [Stage::Accepted(..)], "{stages:?}");
    }
    peers.push(world.topology.connect(world.address));
    for peer in &mut peers {
        let id = world.accepted(peer.address());
        world.write(peer, b"hello");
        world.until("bytes", |world| world.recorder.bytes_of(id) == b"hello");
    }
}

fn smaller_limits_are_refused_by_name(kind: Kind) {
    let few = Limits { connections_max: 1, ..small_limits() };
    let short = Limits { send_buffer_bytes: 64, ..small_limits() };
    for (limits, expected) in [
        (few, "connections_max of at least 2, but it is 1"),
        (short, "send_buffer_bytes of at least 100, but it is 64"),
    ] {
        let mut world = World::new(kind, small_limits());
        let peers = [world.peer(), world.peer()];
        world.driver.send(peers[0].1, &[0; 100]);
        let new = other_driver(&world, &limits);
        let error = try_hand_over(&mut world, Some(new)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// A successor that fails after it has adopted its copies of the descriptors.
fn an_adoption_that_is_never_polled_has_no_effect(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (mut peer, id) = world.peer();
    world.driver.send(id, b"once");
    let other = other_driver(&world, &small_limits());
    let (TestDriver::Kernel(old), TestDriver::Kernel(mut new)) = (&mut world.driver, other) else {
        unreachable!("this test is about the kernel");
    };
    let mut copy = old.release().unwrap();
    let mut kept =
        lockstep_net::Sockets { listeners: vec![copy.listeners[0].try_clone().unwrap()], connections: Vec::new() };
    let connection = &mut copy.connections[0];
    kept.connections.push(lockstep_net::Released {
        socket: Some(connection.socket.as_ref().unwrap().try_clone().unwrap()),
        unread: connection.unread.clone(),
        unsent: connection.unsent.clone(),
        ..*connection
    });
    peer.write_all(b"request").unwrap();
    let waiting = world.topology.connect(world.address);
    new.adopt(copy).unwrap();
    drop(new);
    old.adopt(kept).unwrap();
    world.accepted(waiting.address());
    world.until("bytes", |world| world.recorder.bytes_of(id) == b"request");
    world.driver.close(id, Close::AfterFlush);
    assert_eq!(world.read_to_end(&mut peer).unwrap(), b"once");
}
