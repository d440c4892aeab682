//! Tests the cost of a duty cycle: counted system calls, and limited waiting.

use std::io::{Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{Kind, World, small_limits};
use lockstep_net::{Close, Driver, Limits};

on_every_driver!(idle_polls_cost_at_most_one_call, one_enter_sends_for_all, wait_does_not_sleep_on_work, wait_flushes,);

on_kernel_drivers!(wait_ends_when_bytes_come, wait_ends_in_time);

on_drivers!(
    io_uring_waits_with_bypass IoUringBypass, epoll_waits_with_bypass EpollBypass;
    (wait_ends_when_bytes_come)
);

fn idle_polls_cost_at_most_one_call(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let _peers: Vec<_> = (0..20).map(|_| world.peer()).collect();
    world.run_until_idle();
    let before = *world.driver.stats();
    for _ in 0..10_000 {
        assert_eq!(world.poll_once(), 0);
    }
    let after = *world.driver.stats();
    assert_eq!(after.polls - before.polls, 10_000);
    let is_epoll = matches!(kind, Kind::Epoll | Kind::EpollBypass);
    let expected = if is_epoll { 10_000 } else { 0 };
    assert_eq!(after.enters - before.enters, expected);
}

fn one_enter_sends_for_all(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let mut peers: Vec<_> = (0..50).map(|_| world.peer()).collect();
    world.run_until_idle();
    for round in 0..10 {
        let before = world.driver.stats().enters;
        for (_, id) in &peers {
            assert_eq!(world.driver.send(*id, &[round]), 1);
            assert_eq!(world.driver.send(*id, &[round]), 1);
        }
        world.driver.flush();
        world.driver.flush();
        let is_io_uring = matches!(kind, Kind::IoUring | Kind::IoUringBypass);
        let expected = u64::from(is_io_uring);
        assert_eq!(world.driver.stats().enters - before, expected);
        for (stream, _) in &mut peers {
            assert_eq!(world.read(stream, 2), [round, round]);
        }
        world.run_until_idle();
    }
    // A poll handles only some results, and on a busy host there are few polls while the world becomes idle.
    world.until("all sends end", |world| world.driver.stats().sends >= 500);
    world.run_until_idle();
    assert_eq!(world.driver.stats().sends, 500, "one send per connection and flush");
}

fn wait_ends_when_bytes_come(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (peer, id) = world.peer();
    let mut stream = peer.into_socket();
    world.run_until_idle();
    let writer = thread::spawn(move || {
        thread::sleep(Duration::from_millis(50));
        stream.write_all(b"wake").unwrap();
        stream
    });
    // `run_until_idle` polls in a loop. On a fast machine this alone took more polls than this test allows.
    let before = world.driver.stats().polls;
    let start = Instant::now();
    while world.recorder.bytes_of(id).is_empty() {
        world.driver.wait(Duration::from_secs(120));
        world.poll_once();
    }
    assert!(start.elapsed() < Duration::from_secs(60));
    assert!(world.driver.stats().polls - before < 1_000, "it slept");
    drop(writer.join().unwrap());
}

fn wait_ends_in_time(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let _peer = world.peer();
    world.run_until_idle();
    for millis in [1, 20] {
        let start = Instant::now();
        world.driver.wait(Duration::from_millis(millis));
        assert!(start.elapsed() >= Duration::from_millis(millis));
        assert!(start.elapsed() < Duration::from_secs(60));
    }
}

/// Work that is already there must end the wait: kept bytes after a resume, more bytes after a short budget, a close
/// that must only be reported.
fn wait_does_not_sleep_on_work(kind: Kind) {
    let mut world = World::new(kind, Limits { receive_budget_bytes: 64, ..small_limits() });
    let (mut stream, id) = world.peer();
    world.recorder.consume = Box::new(|connections, id, bytes| {
        connections.pause(id);
        bytes.len().min(10)
    });
    world.write(&mut stream, &[1; 200]);
    let start = Instant::now();
    while world.recorder.bytes_of(id).len() < 200 {
        world.driver.resume(id);
        world.driver.wait(Duration::from_secs(120));
        world.poll_once();
    }
    world.driver.close(id, Close::Now);
    while world.driver.connections().live() > 0 {
        world.driver.wait(Duration::from_secs(120));
        world.poll_once();
    }
    assert!(start.elapsed() < Duration::from_secs(60));
}

fn wait_flushes(kind: Kind) {
    let mut world = World::new(kind, small_limits());
    let (mut stream, id) = world.peer();
    world.driver.send(id, b"queued");
    world.driver.wait(Duration::from_millis(1));
    let start = Instant::now();
    let mut bytes = [0; 6];
    // The driver is not polled here, because `wait` has sent the bytes.
    while stream.read(&mut bytes).is_err() {
        world.topology.step();
        assert!(start.elapsed() < Duration::from_secs(60));
    }
    assert_eq!(&bytes, b"queued");
}
