//! Tests that another thread wakes a waiting driver at once, and not only the timeout.

use crate::common::*;
use lockstep_net::{Driver, Limits, WaitSet, Waker};
use lockstep_xdp::HostDriver;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Longer than the whole test may take. A wait that ends only by its timeout is a failure.
const NEVER: Duration = Duration::from_secs(120);

fn driver(kind: Kind) -> HostDriver {
    let limits = Limits { connections_max: 4, shares_wait: true, ..Limits::default() };
    HostDriver::new(kind.of_kernel(), &limits).expect("a driver")
}

fn work_from_another_thread_ends_the_wait(kind: Kind) {
    work_is_noticed(driver(kind));
}

/// With busy polling, the thread is in the kernel but does not sleep.
#[test]
fn work_from_another_thread_ends_busy_polling() {
    let _watchdog = watchdog::start();
    if !Kind::IoUring.allowed() {
        return;
    }
    let mut driver = driver(Kind::IoUring);
    match driver.busy_poll(NEVER) {
        Ok(()) => work_is_noticed(driver),
        Err(error) => eprintln!("SKIP: io_uring has busy polling from Linux 6.9 on: {error}"),
    }
}

/// Another thread announces work through memory, a thousand times. Each time it is noticed, and no wait ends by its
/// timeout.
fn work_is_noticed(mut driver: HostDriver) {
    const ROUNDS: u64 = 1_000;
    let waker = Waker::new().expect("an eventfd");
    let work = Arc::new(AtomicU64::new(0));
    let seen = Arc::new(AtomicU64::new(0));
    let other = {
        let waker = waker.clone();
        let work = Arc::clone(&work);
        let seen = Arc::clone(&seen);
        std::thread::spawn(move || {
            for round in 1..=ROUNDS {
                work.store(round, Ordering::Release);
                waker.wake();
                while seen.load(Ordering::Acquire) != round {
                    std::thread::yield_now();
                }
                if round % 10 == 0 {
                    // Most times the waiter sleeps by now.
                    std::thread::sleep(Duration::from_micros(200));
                }
            }
        })
    };
    let mut wait = WaitSet::new(waker);
    driver.listen("127.0.0.1:0".parse().expect("an address"), 4).expect("a listener");
    let mut handler = Recorder::new();
    let begun = Instant::now();
    let mut last = 0;
    while last < ROUNDS {
        driver.poll(&mut handler);
        driver.flush();
        wait.begin(NEVER);
        if work.load(Ordering::Acquire) != last {
            wait.skip();
        }
        driver.prepare_wait(&mut wait);
        wait.wait();
        last = work.load(Ordering::Acquire);
        seen.store(last, Ordering::Release);
    }
    other.join().expect("the other thread");
    assert!(begun.elapsed() < NEVER, "a wait was left to its timeout");
}

/// A wake-up without a waiter must not end a later wait.
fn stale_wake_up_is_discarded(kind: Kind) {
    let waker = Waker::new().expect("an eventfd");
    let mut driver = driver(kind);
    let mut wait = WaitSet::new(waker.clone());
    let mut handler = Recorder::new();
    waker.wake();
    wait.begin(NEVER);
    waker.wake();
    driver.prepare_wait(&mut wait);
    wait.wait();
    while driver.poll(&mut handler) != 0 {}
    let begun = Instant::now();
    wait.begin(Duration::from_millis(20));
    driver.prepare_wait(&mut wait);
    wait.wait();
    assert!(begun.elapsed() >= Duration::from_millis(10), "a spurious wake-up");
}

/// Regression: a thread with two drivers waited for the first only, so peers waited for its timeout.
fn any_driver_of_a_thread_ends_the_wait(kind: Kind) {
    connections_are_noticed(&mut [driver(kind), driver(kind)]);
}

/// Connects to each driver in turn while the thread sleeps.
fn connections_are_noticed(drivers: &mut [HostDriver]) {
    let mut wait = WaitSet::new(Waker::new().expect("an eventfd"));
    let any_port = "127.0.0.1:0".parse().expect("an address");
    let listen = |driver: &mut HostDriver| driver.listen(any_port, 4).expect("a listener").1;
    let addresses: Vec<_> = drivers.iter_mut().map(listen).collect();
    let mut handler = Recorder::new();
    let begun = Instant::now();
    for (at, address) in addresses.into_iter().enumerate() {
        let client = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(20));
            std::net::TcpStream::connect(address).expect("a connection")
        });
        while drivers[at].stats().accepted == 0 {
            wait.begin(NEVER);
            for driver in drivers.iter_mut() {
                driver.prepare_wait(&mut wait);
            }
            wait.wait();
            drivers[at].poll(&mut handler);
        }
        // The connection stays open: its end would wake the thread in the next round.
        std::mem::forget(client.join().expect("the client"));
        handler = Recorder::new();
        while drivers[at].poll(&mut handler) != 0 {}
    }
    assert!(begun.elapsed() < NEVER, "a wait was left to its timeout");
}

/// Regression: a socket's event ended a shared wait, but milliseconds later than a wait in the driver itself.
fn a_shared_wait_ends_as_promptly_as_a_wait_in_the_driver(kind: Kind) {
    const ROUNDS: usize = 100;
    let mut driver = driver(kind);
    let (_, address) = driver.listen("127.0.0.1:0".parse().expect("an address"), 4).expect("a listener");
    let (sent, sent_at) = std::sync::mpsc::channel();
    let (go, may_send) = std::sync::mpsc::channel();
    let client = std::thread::spawn(move || {
        let mut stream = std::net::TcpStream::connect(address).expect("a connection");
        stream.set_nodelay(true).expect("TCP_NODELAY");
        for () in may_send {
            std::thread::sleep(Duration::from_millis(2));
            sent.send(Instant::now()).expect("the test");
            std::io::Write::write_all(&mut stream, b"x").expect("a byte");
        }
    });
    let mut wait = WaitSet::new(Waker::new().expect("an eventfd"));
    let mut handler = Recorder::new();
    let mut delays = [Vec::new(), Vec::new()];
    for round in 0..2 * ROUNDS {
        go.send(()).expect("the client");
        while driver.stats().bytes_received == round as u64 {
            if round % 2 == 0 {
                driver.wait(NEVER);
            } else {
                wait.begin(NEVER);
                driver.prepare_wait(&mut wait);
                wait.wait();
            }
            driver.poll(&mut handler);
        }
        delays[round % 2].push(sent_at.recv().expect("a time").elapsed());
    }
    drop(go);
    client.join().expect("the client");
    // A low percentile, because load delays the others.
    let [own, shared] = delays.map(|mut delays| *delays.select_nth_unstable(ROUNDS / 10).1);
    assert!(shared < 10 * own, "{shared:?} against {own:?}");
}

on_kernel_drivers!(
    a_shared_wait_ends_as_promptly_as_a_wait_in_the_driver,
    any_driver_of_a_thread_ends_the_wait,
    work_from_another_thread_ends_the_wait,
    stale_wake_up_is_discarded
);

/// With kernel bypass, the driver waits for its NIC, too.
fn work_from_another_thread_ends_the_wait_for_a_nic(kind: Kind) {
    let topology = Topology::new(kind);
    let TestDriver::Kernel(driver) = topology.driver(&small_limits()).unwrap() else {
        unreachable!("it uses a NIC");
    };
    work_is_noticed(driver);
}

on_bypass!(work_from_another_thread_ends_the_wait_for_a_nic);
