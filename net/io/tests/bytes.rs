//! Tests that bytes arrive in order, complete and within limits: echo, split frames, kept bytes, full buffers in both
//! directions.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::time::Duration;

use crate::common::{Callback, Kind, Random, World, pattern, small_limits};
use lockstep_net::{CloseReason, Connections, Driver, Limits};

on_every_driver!(
    echo_of_random_sizes_on_many_connections,
    split_frames_are_offered_contiguously,
    nothing_is_consumed_until_all_is_there,
    tail_overflow_closes_only_that_connection,
    tail_at_the_limit_is_kept,
    pause_stops_the_peer_and_resume_loses_nothing,
    resume_offers_what_was_kept_without_new_bytes,
    stalled_peer_does_not_delay_other_connections,
    flood_gets_one_budget_per_poll,
    smallest_limits_work,
);

/// Both ends are on one driver: outgoing connections send random amounts, accepted ones echo them.
fn echo_of_random_sizes_on_many_connections(kind: Kind) {
    const CONNECTIONS: usize = 20;
    const BYTES: usize = 40_000;
    let mut world = World::new(kind, small_limits());
    let clients: Vec<_> = (0..CONNECTIONS).map(|_| world.driver.connect(world.address).unwrap()).collect();
    world.recorder.consume = Box::new({
        let clients = clients.clone();
        move |connections, connection, bytes| {
            if clients.contains(&connection) {
                return bytes.len();
            }
            // An echo whose send buffer is full stops reading until it can continue.
            let sent = connections.send(connection, bytes);
            if sent < bytes.len() {
                connections.pause(connection);
            }
            sent
        }
    });
    world.recorder.on_sendable = Connections::resume;
    let mut random = Random::new(7);
    let mut sent = [0; CONNECTIONS];
    world.until("everything echoed", |world| {
        for (index, client) in clients.iter().enumerate() {
            let length = random.below(3_000).min(BYTES - sent[index]);
            sent[index] += world.driver.send(*client, &pattern(sent[index] + index, length));
        }
        clients.iter().all(|client| world.recorder.bytes_of(*client).len() == BYTES)
    });
    for (index, client) in clients.iter().enumerate() {
        assert!(world.recorder.bytes_of(*client) == pattern(index, BYTES));
    }
    assert!(world.driver.stats().bytes_received >= 2 * (CONNECTIONS * BYTES) as u64);
}

/// A frame has two bytes with its length, then its body. The consumer takes only whole frames.
fn whole_frames(bytes: &[u8]) -> usize {
    let mut position = 0;
    while let Some([high, low]) = bytes.get(position..position + 2) {
        let end = position + 2 + usize::from(u16::from_be_bytes([*high, *low]));
        if end > bytes.len() {
            break;
        }
        position = end;
    }
    position
}

fn split_frames_are_offered_contiguously(kind: Kind) {
    let mut random = Random::new(11);
    let mut frames = Vec::new();
    for frame in 0..600 {
        let body = pattern(frame, random.below(300));
        frames.extend_from_slice(&(body.len() as u16).to_be_bytes());
        frames.extend_from_slice(&body);
    }
    let mut world = World::new(kind, small_limits());
    let (mut peer, connection) = world.peer();
    world.recorder.consume = Box::new(|_, _, bytes| whole_frames(bytes));
    let mut position = 0;
    while position < frames.len() {
        // Mostly a few bytes at a time, so that frames and their headers are split everywhere.
        let bound = if random.below(50) == 0 { 5_000 } else { 90 };
        let length = 1 + random.below(bound);
        let end = frames.len().min(position + length);
        world.write(&mut peer, &frames[position..end]);
        position = end;
        if random.below(4) > 0 {
            world.poll_once();
        }
    }
    world.until("all frames", |world| world.recorder.bytes_of(connection).len() == frames.len());
    assert!(world.recorder.bytes_of(connection) == frames);
    drop(peer);
    assert_eq!(world.until_closed(connection), CloseReason::PeerClosed);
}

fn nothing_is_consumed_until_all_is_there(kind: Kind) {
    const FRAME: usize = 15_000;
    let mut world = World::new(kind, small_limits());
    let (mut peer, connection) = world.peer();
    world.recorder.consume = Box::new(|_, _, bytes| if bytes.len() < FRAME { 0 } else { FRAME });
    for round in 0..3 {
        world.write(&mut peer, &pattern(round * FRAME, FRAME));
        world.until("the frame", |world| world.recorder.bytes_of(connection).len() == (round + 1) * FRAME);
    }
    assert!(world.recorder.bytes_of(connection) == pattern(0, 3 * FRAME));
}

fn tail_overflow_closes_only_that_connection(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let tail_max = world.driver.connections().limits().receive_tail_max as usize;
    let (mut overflowing, overflowing_id) = world.peer();
    let (mut other, other_id) = world.peer();
    world.recorder.consume = Box::new(move |_, id, bytes| if id == overflowing_id { 0 } else { bytes.len() });
    world.write(&mut overflowing, &pattern(0, tail_max + 1));
    assert_eq!(world.until_closed(overflowing_id), CloseReason::TailOverflow);
    assert_eq!(world.driver.stats().tail_overflows, 1);
    world.write(&mut other, b"still here");
    world.until("the other", |world| world.recorder.bytes_of(other_id) == b"still here");
    let read = world.read_some(&mut overflowing, 8);
    assert!(read.is_err(), "the peer sees a reset");
}

fn tail_at_the_limit_is_kept(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let tail_max = world.driver.connections().limits().receive_tail_max as usize;
    let (mut peer, connection) = world.peer();
    world.recorder.consume = Box::new(move |_, _, bytes| if bytes.len() <= tail_max { 0 } else { bytes.len() });
    world.write(&mut peer, &pattern(0, tail_max));
    world.until("all arrived", |world| world.driver.stats().bytes_received == tail_max as u64);
    world.run_until_idle();
    assert!(world.recorder.bytes_of(connection).is_empty());
    world.write(&mut peer, &pattern(tail_max, 1));
    world.until("all consumed", |world| world.recorder.bytes_of(connection).len() == tail_max + 1);
    assert!(world.recorder.bytes_of(connection) == pattern(0, tail_max + 1));
}

fn pause_stops_the_peer_and_resume_loses_nothing(kind: Kind) {
    /// More than fits into the kernel's buffers.
    const BYTES: usize = 24 << 20;
    let limits = Limits { receive_budget_bytes: 64 * 1024, ..small_limits() };
    let mut world = World::new(kind, limits);
    let (mut peer, connection) = world.peer();
    // Pauses from inside the callback, which consumes nothing.
    world.recorder.consume = Box::new(|connections, id, _| {
        connections.pause(id);
        0
    });
    let part = pattern(0, 251 * 200);
    let mut written = 0;
    let mut still = world.topology.now();
    world.until("the peer stalls", |world| {
        if let Ok(count) = peer.write(&part[written % part.len()..]) {
            (written, still) = (written + count, world.topology.now());
        }
        written > 0 && world.topology.now() - still > Duration::from_millis(300)
    });
    assert!(written < BYTES, "the peer was never stopped");
    let stats = *world.driver.stats();
    let kept_max = limits.receive_tail_max + limits.receive_budget_bytes;
    assert!(stats.bytes_received <= u64::from(kept_max));
    assert_eq!(stats.pauses, 1);
    world.recorder.consume = Box::new(|_, _, bytes| bytes.len());
    world.driver.resume(connection);
    world.until("everything", |world| world.recorder.bytes_of(connection).len() == written);
    assert!(world.recorder.bytes_of(connection) == pattern(0, written));
}

fn resume_offers_what_was_kept_without_new_bytes(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (mut peer, connection) = world.peer();
    // Takes three bytes at a time and pauses. Each resume must offer the rest again.
    world.recorder.consume = Box::new(|connections, id, bytes| {
        connections.pause(id);
        bytes.len().min(3)
    });
    world.write(&mut peer, b"0123456789");
    for expected in [3, 6, 9, 10] {
        world.until("the next part", |world| world.recorder.bytes_of(connection).len() == expected);
        world.run_until_idle();
        assert_eq!(world.recorder.bytes_of(connection).len(), expected, "offered while paused");
        world.driver.resume(connection);
        world.driver.resume(connection);
    }
    assert_eq!(world.recorder.bytes_of(connection), b"0123456789");
}

fn stalled_peer_does_not_delay_other_connections(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let capacity = world.driver.connections().limits().send_buffer_bytes as usize;
    let (mut stalled, stalled_id) = world.peer();
    let (mut other, other_id) = world.peer();
    let sent = world.fill(stalled_id);
    assert_eq!(world.driver.send_capacity(stalled_id), 0);
    assert_eq!(world.driver.send_pending(stalled_id), capacity);
    assert!(world.driver.stats().sends_short > 0);
    world.run_until_idle();
    world.recorder.callbacks.retain(|callback| *callback != Callback::Sendable(stalled_id));
    for _ in 0..20 {
        world.driver.send(other_id, b"ping");
        assert_eq!(world.read(&mut other, 4), b"ping");
    }
    assert!(!world.has_callback(Callback::Sendable(stalled_id)));
    assert!(world.read(&mut stalled, sent) == pattern(0, sent));
    world.until("free buffer space", |world| {
        world.has_callback(Callback::Sendable(stalled_id)) && world.driver.send_pending(stalled_id) == 0
    });
    let matching = world.recorder.callbacks.iter().filter(|callback| **callback == Callback::Sendable(stalled_id));
    assert_eq!(matching.count(), 1, "once per short send");
}

/// In each poll, a connection at line rate receives at most one budget, like every other
/// connection.
fn flood_gets_one_budget_per_poll(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let budget = world.driver.connections().limits().receive_budget_bytes as usize;
    let (mut flood, flood_id) = world.peer();
    let (mut victim, victim_id) = world.peer();
    let bytes = vec![1; 1 << 16];
    // Fills the buffers, so that there are always more bytes for us.
    let mut keep_full = move || while flood.write(&bytes).is_ok() {};
    world.until("the flood runs", |world| {
        keep_full();
        world.recorder.offers.contains(&(flood_id, budget))
    });
    let mut full_budgets = 0;
    for round in 0..200 {
        world.write(&mut victim, &[round as u8]);
        let expected = round + 1;
        let mut polls = 0;
        while world.recorder.bytes_of(victim_id).len() < expected || polls < 20 {
            keep_full();
            world.poll_once();
            polls += 1;
            let mut bytes_of: HashMap<_, usize> = HashMap::new();
            for &(id, length) in &world.recorder.offers {
                *bytes_of.entry(id).or_default() += length;
                full_budgets += usize::from(id == flood_id && length == budget);
            }
            assert!(bytes_of.values().all(|&bytes| bytes <= budget), "{bytes_of:?}");
            assert!(polls < 1_000_000, "the victim starves");
        }
    }
    assert!(full_budgets > 100, "there was no flood: {full_budgets} full budgets");
}

fn smallest_limits_work(kind: Kind) {
    let limits = Limits {
        connections_max: 2,
        listeners_max: 1,
        send_buffer_bytes: 64,
        send_budget_bytes: 64,
        receive_tail_max: 1,
        receive_budget_bytes: 64,
        events_per_poll_max: 1,
        accept_burst: 1,
        accept_interval: Duration::ZERO,
        close_wait_max: Duration::from_secs(5),
        shares_wait: false,
        prefaults: false,
    };
    let mut world = World::new(kind, limits);
    let (mut peer, connection) = world.peer();
    world.recorder.consume = Box::new(|connections, id, bytes| {
        let sent = connections.send(id, bytes);
        if sent < bytes.len() {
            connections.pause(id);
        }
        sent
    });
    world.recorder.on_sendable = Connections::resume;
    let mut sent = 0;
    let mut echoed = Vec::new();
    let bytes = pattern(0, 20_000);
    while echoed.len() < bytes.len() {
        sent += peer.write(&bytes[sent..]).unwrap_or(0);
        let mut some = [0; 999];
        let count = peer.read(&mut some).unwrap_or(0);
        echoed.extend_from_slice(&some[..count]);
        world.poll_once();
    }
    assert!(echoed == bytes);
    assert_eq!(world.recorder.bytes_of(connection).len(), 20_000);
}
