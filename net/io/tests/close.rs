//! Tests how connections end: half-close, reset, orderly and abrupt close, from all places. At the end of each test no
//! slot is in use.

mod common;

use std::io::ErrorKind;
use std::time::Duration;

use common::{Kind, Told, World, pattern, small_limits};
use lockstep_net::{Close, CloseReason, Driver, Limits};

on_every_driver!(
    half_close_delivers_the_rest_and_still_sends,
    half_close_while_paused_waits_for_the_bytes,
    a_held_connection_tells_that_its_peer_has_left,
    a_reset_is_told_as_such,
    close_after_flush_delivers_everything,
    close_after_flush_survives_what_the_peer_still_sends,
    close_after_flush_is_cut_off_in_time,
    close_while_lingering_is_at_once,
    close_now_resets_and_drops,
    close_from_every_callback,
    close_while_connecting,
);

fn finish(world: &mut World) {
    world.until("all slots free", |world| {
        world.driver.connections().live() == 0
    });
    world.assert_all_gone();
}

fn half_close_delivers_the_rest_and_still_sends(kind: Kind) {
    const BYTES: usize = 100_000;
    let mut world = World::new(kind, small_limits());
    world.recorder.on_peer_finished = |_, _| {};
    let (mut stream, id) = world.peer();
    world.write(&mut stream, &pattern(0, BYTES));
    stream.finish_sending();
    world.until("the end", |world| world.was_told(Told::PeerFinished(id)));
    assert!(world.recorder.bytes_of(id) == pattern(0, BYTES));
    assert!(world.driver.connections().is_open(id));
    let (mut sent, mut answer) = (0, Vec::new());
    while sent < BYTES {
        sent += world.driver.send(id, &pattern(sent, BYTES - sent));
        answer.extend(world.read_some(&mut stream, 10_000).unwrap());
    }
    world.driver.close(id, Close::AfterFlush);
    answer.extend(world.read_to_end(&mut stream).unwrap());
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
    assert!(answer == pattern(0, BYTES));
    let ends = world
        .recorder
        .told
        .iter()
        .filter(|told| **told == Told::PeerFinished(id));
    assert_eq!(ends.count(), 1);
    finish(&mut world);
}

/// Story: nobody noticed a client that gave up while its password was verified, because its connection was not read.
fn a_held_connection_tells_that_its_peer_has_left(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    world.recorder.consume = Box::new(|connections, id, _| {
        connections.hold(id);
        0
    });
    let (mut stream, id) = world.peer();
    world.write(&mut stream, b"a login");
    world.until("it is held", |world| world.driver.stats().pauses == 1);
    world.settle();
    assert!(!world.was_told(Told::Left(id)));
    world.write(&mut stream, b" and more");
    drop(stream);
    world.until("its end", |world| world.was_told(Told::Left(id)));
    assert!(!world.was_told(Told::PeerFinished(id)), "it is not read");
    // Nothing is lost: all bytes are offered, and then the end.
    world.recorder.consume = Box::new(|_, _, bytes| bytes.len());
    world.driver.resume(id);
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
    assert_eq!(world.recorder.bytes_of(id), b"a login and more");
    finish(&mut world);
}

fn half_close_while_paused_waits_for_the_bytes(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    world.recorder.consume = Box::new(|connections, id, _| {
        connections.pause(id);
        0
    });
    let (mut stream, id) = world.peer();
    world.write(&mut stream, b"last words");
    stream.finish_sending();
    world.until("the bytes are here", |world| {
        world.driver.stats().bytes_received == 10
    });
    world.settle();
    assert!(!world.was_told(Told::PeerFinished(id)));
    world.recorder.consume = Box::new(|_, _, bytes| bytes.len());
    world.driver.resume(id);
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
    assert_eq!(world.recorder.bytes_of(id), b"last words");
    assert!(world.was_told(Told::PeerFinished(id)));
    finish(&mut world);
}

/// If a peer closes with unread bytes, its kernel resets the connection.
fn a_reset_is_told_as_such(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (stream, id) = world.peer();
    let (_other, other_id) = world.peer();
    world.driver.send(id, b"never read");
    world.until("it is out", |world| world.driver.send_pending(id) == 0);
    world.settle();
    drop(stream);
    assert_eq!(world.until_closed(id), CloseReason::Reset);
    assert!(world.driver.connections().is_open(other_id));
}

fn close_after_flush_delivers_everything(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let capacity = world.driver.connections().limits().send_buffer_bytes as usize;
    let (mut stream, id) = world.peer();
    assert_eq!(world.driver.send(id, &pattern(0, capacity)), capacity);
    world.driver.close(id, Close::AfterFlush);
    assert_eq!(world.driver.send(id, b"too late"), 0);
    assert_eq!(world.driver.send_pending(id), capacity);
    assert!(!world.driver.connections().is_open(id));
    assert!(world.read_to_end(&mut stream).unwrap() == pattern(0, capacity));
    drop(stream);
    assert_eq!(world.until_closed(id), CloseReason::Local);
    assert_eq!(world.driver.stats().closes_cut, 0);
    finish(&mut world);
}

/// Closing a socket with unread bytes resets it, and a reset discards what the peer has not read yet. A rejected client
/// would then never see the reason. So the close must receive what still arrives.
fn close_after_flush_survives_what_the_peer_still_sends(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    world.recorder.consume = Box::new(|connections, id, bytes| {
        connections.send(id, b"rejected");
        connections.close(id, Close::AfterFlush);
        bytes.len()
    });
    let (mut stream, id) = world.peer();
    for part in 0..50 {
        // This fails only if the connection was reset.
        world.write(&mut stream, &pattern(part, 1_000));
        for _ in 0..10 {
            world.poll_once();
        }
    }
    assert_eq!(world.read_to_end(&mut stream).unwrap(), b"rejected");
    drop(stream);
    assert_eq!(world.until_closed(id), CloseReason::Local);
    let told = world
        .recorder
        .told
        .iter()
        .filter(|told| matches!(told, Told::PeerFinished(_)));
    assert_eq!(told.count(), 0, "nothing more of a closing connection");
    assert_eq!(world.driver.stats().bytes_received, 50_000);
    finish(&mut world);
}

fn close_after_flush_is_cut_off_in_time(kind: Kind) {
    let wait = Duration::from_millis(150);
    let mut world = World::new(
        kind,
        Limits {
            close_wait_max: wait,
            ..small_limits()
        },
    );
    // One peer never reads what it is sent, the other reads but never shuts down its side.
    let (_deaf, deaf_id) = world.peer();
    let (mut silent, silent_id) = world.peer();
    world.fill(deaf_id);
    world.driver.send(silent_id, b"bye");
    let start = world.place.now();
    world.driver.close(deaf_id, Close::AfterFlush);
    world.driver.close(silent_id, Close::AfterFlush);
    let bye = world.read(&mut silent, 3);
    assert_eq!(world.until_closed(deaf_id), CloseReason::Local);
    assert_eq!(world.until_closed(silent_id), CloseReason::Local);
    assert!(world.place.now() - start >= wait);
    assert_eq!(world.driver.stats().closes_cut, 2);
    assert_eq!(bye, b"bye");
    finish(&mut world);
}

fn close_while_lingering_is_at_once(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (_silent, id) = world.peer();
    world.driver.close(id, Close::AfterFlush);
    world.settle();
    assert_eq!(world.driver.connections().live(), 1, "waits for the peer");
    world.driver.close(id, Close::AfterFlush);
    world.driver.close(id, Close::Now);
    world.driver.close(id, Close::Now);
    assert_eq!(world.until_closed(id), CloseReason::Local);
    assert_eq!(world.driver.stats().closes_cut, 0);
    finish(&mut world);
}

fn close_now_resets_and_drops(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (mut stream, id) = world.peer();
    world.driver.send(id, b"never sent");
    world.driver.close(id, Close::Now);
    assert_eq!(world.until_closed(id), CloseReason::Local);
    let error = world.read_some(&mut stream, 16).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    finish(&mut world);
}

fn close_from_every_callback(kind: Kind) {
    for how in [Close::AfterFlush, Close::Now] {
        // From the callbacks `accepted` and `connected`, on both ends of one connection.
        let mut world = World::new(kind, small_limits());
        world.recorder.on_open = match how {
            Close::AfterFlush => |connections, id| connections.close(id, Close::AfterFlush),
            Close::Now => |connections, id| connections.close(id, Close::Now),
        };
        for _ in 0..5 {
            world.driver.connect(world.address).unwrap();
        }
        // A connection that is reset while it waits may be gone before it is accepted.
        world.until("outcomes", |world| {
            let stats = world.driver.stats();
            stats.connected == 5 && stats.accepted + stats.accept_errors == 5
        });
        finish(&mut world);
        // From the callback `received`, with more bytes waiting, and twice.
        world.recorder.on_open = |_, _| {};
        world.recorder.consume = Box::new(move |connections, id, _| {
            connections.close(id, how);
            connections.close(id, how);
            connections.resume(id);
            1
        });
        let (mut stream, id) = world.peer();
        world.write(&mut stream, &pattern(0, 10_000));
        stream.finish_sending();
        assert_eq!(world.until_closed(id), CloseReason::Local);
        assert_eq!(world.recorder.bytes_of(id).len(), 1);
        // From the callback `sendable`.
        world.recorder.on_sendable = |connections, id| connections.close(id, Close::Now);
        let (stream, id) = world.peer();
        let capacity = world.driver.connections().limits().send_buffer_bytes as usize;
        assert_eq!(world.driver.send(id, &pattern(0, capacity + 1)), capacity);
        assert_eq!(world.until_closed(id), CloseReason::Local);
        drop(stream);
        finish(&mut world);
    }
}

fn close_while_connecting(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let before_flush = world.driver.connect(world.address).unwrap();
    world.driver.close(before_flush, Close::Now);
    // No host in TEST-NET-1 answers, so the attempt is still in progress when it is given up.
    let in_flight = world
        .driver
        .connect("192.0.2.1:9".parse().unwrap())
        .unwrap();
    world.poll_once();
    world.driver.close(in_flight, Close::AfterFlush);
    for id in [before_flush, in_flight] {
        world.until("the outcome", |world| {
            world
                .recorder
                .told
                .iter()
                .any(|told| matches!(told, Told::Connected(told_id, Err(_)) if *told_id == id))
        });
    }
    assert_eq!(world.recorder.told.len(), 2, "{:?}", world.recorder.told);
    finish(&mut world);
}
