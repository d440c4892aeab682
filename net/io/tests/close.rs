//! Tests how connections end: half-close, reset, graceful and abortive close, from every callback. At the end of each
//! test no slot is in use.

use std::io::ErrorKind;
use std::time::Duration;

use crate::common::{Callback, Kind, World, pattern, small_limits};
use lockstep_net::{Close, CloseReason, Driver, Limits};

on_every_driver!(
    half_close_delivers_the_rest_and_still_sends,
    half_close_while_paused_waits_for_the_bytes,
    held_connection_reports_hang_up,
    reports_reset,
    close_after_flush_delivers_everything,
    close_after_flush_survives_what_the_peer_still_sends,
    close_after_flush_times_out,
    close_while_lingering_is_at_once,
    close_now_resets_and_drops,
    close_now_ends_a_blocked_send_and_an_idle_receive,
    close_from_every_callback,
    close_while_connecting,
);

fn finish(world: &mut World) {
    world.until("all slots free", |world| world.driver.connections().live() == 0);
    world.assert_all_gone();
}

fn half_close_delivers_the_rest_and_still_sends(kind: Kind) {
    const BYTES: usize = 100_000;
    let mut world = World::new(kind, small_limits());
    world.recorder.on_peer_finished = |_, _| {};
    let (mut stream, id) = world.peer();
    world.write(&mut stream, &pattern(0, BYTES));
    stream.finish_sending();
    world.until("the end", |world| world.has_callback(Callback::PeerFinished(id)));
    assert!(world.recorder.bytes_of(id) == pattern(0, BYTES));
    assert!(world.driver.connections().is_open(id));
    let mut sent = 0;
    let mut response = Vec::new();
    while sent < BYTES {
        sent += world.driver.send(id, &pattern(sent, BYTES - sent));
        response.extend(world.read_some(&mut stream, 10_000).unwrap());
    }
    world.driver.close(id, Close::AfterFlush);
    response.extend(world.read_to_end(&mut stream).unwrap());
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
    assert!(response == pattern(0, BYTES));
    let ends = world.recorder.callbacks.iter().filter(|callback| **callback == Callback::PeerFinished(id));
    assert_eq!(ends.count(), 1);
    finish(&mut world);
}

/// Regression: a client that disconnected during password verification went undetected, because its
/// connection was not read.
fn held_connection_reports_hang_up(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    world.recorder.consume = Box::new(|connections, id, _| {
        connections.hold(id);
        0
    });
    let (mut stream, id) = world.peer();
    world.write(&mut stream, b"a login");
    world.until("it is held", |world| world.driver.stats().pauses == 1);
    world.run_until_idle();
    assert!(!world.has_callback(Callback::HungUp(id)));
    world.write(&mut stream, b" and more");
    drop(stream);
    world.until("its end", |world| world.has_callback(Callback::HungUp(id)));
    assert!(!world.has_callback(Callback::PeerFinished(id)), "it is not read");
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
    world.until("the bytes are here", |world| world.driver.stats().bytes_received == 10);
    world.run_until_idle();
    assert!(!world.has_callback(Callback::PeerFinished(id)));
    world.recorder.consume = Box::new(|_, _, bytes| bytes.len());
    world.driver.resume(id);
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
    assert_eq!(world.recorder.bytes_of(id), b"last words");
    assert!(world.has_callback(Callback::PeerFinished(id)));
    finish(&mut world);
}

/// If a peer closes with unread bytes, its kernel resets the connection.
fn reports_reset(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (stream, id) = world.peer();
    let (_other, other_id) = world.peer();
    world.driver.send(id, b"never read");
    world.until("it is out", |world| world.driver.send_pending(id) == 0);
    world.run_until_idle();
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
    assert_eq!(world.driver.stats().close_timeouts, 0);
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
    let matching = world.recorder.callbacks.iter().filter(|callback| matches!(callback, Callback::PeerFinished(_)));
    assert_eq!(matching.count(), 0, "nothing more of a closing connection");
    assert_eq!(world.driver.stats().bytes_received, 50_000);
    finish(&mut world);
}

fn close_after_flush_times_out(kind: Kind) {
    let wait = Duration::from_millis(150);
    let mut world = World::new(kind, Limits { close_wait_max: wait, ..small_limits() });
    // One peer never reads what it is sent, the other reads but never shuts down its side.
    let (_deaf, stalled_id) = world.peer();
    let (mut silent, silent_id) = world.peer();
    world.fill(stalled_id);
    world.driver.send(silent_id, b"bye");
    let start = world.topology.now();
    world.driver.close(stalled_id, Close::AfterFlush);
    world.driver.close(silent_id, Close::AfterFlush);
    let bye = world.read(&mut silent, 3);
    assert_eq!(world.until_closed(stalled_id), CloseReason::Local);
    assert_eq!(world.until_closed(silent_id), CloseReason::Local);
    assert!(world.topology.now() - start >= wait);
    assert_eq!(world.driver.stats().close_timeouts, 2);
    assert_eq!(bye, b"bye");
    finish(&mut world);
}

fn close_while_lingering_is_at_once(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (_silent, id) = world.peer();
    world.driver.close(id, Close::AfterFlush);
    world.run_until_idle();
    assert_eq!(world.driver.connections().live(), 1, "waits for the peer");
    world.driver.close(id, Close::AfterFlush);
    world.driver.close(id, Close::Now);
    world.driver.close(id, Close::Now);
    assert_eq!(world.until_closed(id), CloseReason::Local);
    assert_eq!(world.driver.stats().close_timeouts, 0);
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

/// io_uring cancels one operation at a time, and neither of these would ever complete by itself.
fn close_now_ends_a_blocked_send_and_an_idle_receive(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (_deaf, id) = world.peer();
    let (mut other, other_id) = world.peer();
    world.fill(id);
    world.driver.close(id, Close::Now);
    assert_eq!(world.until_closed(id), CloseReason::Local);
    world.write(&mut other, b"unaffected");
    world.until("the other connection's bytes", |world| world.recorder.bytes_of(other_id) == b"unaffected");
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
    // No host in TEST-NET-1 responds, so the attempt is still in progress when it is cancelled.
    let in_flight = world.driver.connect("192.0.2.1:9".parse().unwrap()).unwrap();
    world.poll_once();
    world.driver.close(in_flight, Close::AfterFlush);
    for id in [before_flush, in_flight] {
        world.until("the outcome", |world| {
            world
                .recorder
                .callbacks
                .iter()
                .any(|callback| matches!(callback, Callback::Connected(event_id, Err(_)) if *event_id == id))
        });
    }
    assert_eq!(world.recorder.callbacks.len(), 2, "{:?}", world.recorder.callbacks);
    finish(&mut world);
}
