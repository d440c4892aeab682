//! Tests that a driver allocates nothing after its start: not for bytes, split frames or full buffers, nor for
//! connections that come and go.
//!
//! The allocator counts for the whole process. Therefore this is a single-threaded binary without
//! the test harness, whose own thread would count as well.

#[path = "common/wire.rs"]
mod wire;

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use lockstep_net::probe;
use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Driver, DriverKind, Handler, Limits, ListenerId};
use lockstep_test_support::process_allocations;
use lockstep_xdp::{BypassSetup, HostDriver};

/// Echoes whole 16-byte frames. Pauses when the send buffer is full.
///
/// If only a part of a frame fits, its rest is sent later. Regression: once this rest was taken for the beginning of a
/// frame. A run whose last frame was split like this waited for ever (one run in six).
#[derive(Default)]
struct Frames {
    echoed: usize,
    last: Option<ConnectionId>,
    accepted: u64,
    closed: u64,
    sendable: u64,
}

const FRAME: usize = 16;

impl Handler for Frames {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, connection: ConnectionId, _: SocketAddr) {
        self.last = Some(connection);
        self.accepted += 1;
    }

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), ErrorKind>) {}

    fn received(&mut self, connections: &mut Connections, connection: ConnectionId, bytes: &[u8]) -> usize {
        let begun = self.echoed % FRAME;
        let whole = ((begun + bytes.len()) / FRAME * FRAME).saturating_sub(begun);
        let sent = connections.send(connection, &bytes[..whole]);
        self.echoed += sent;
        if sent < whole {
            connections.pause(connection);
        }
        sent
    }

    fn sendable(&mut self, connections: &mut Connections, connection: ConnectionId) {
        self.sendable += 1;
        connections.resume(connection);
    }

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {
        self.closed += 1;
    }
}

fn poll_once(driver: &mut HostDriver, frames: &mut Frames) {
    // Every wait of this test passes here. A watchdog thread would allocate.
    static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);
    assert!(BEGUN.elapsed().as_secs() < 900, "the test does not end");
    driver.poll(frames);
    driver.flush();
}

fn peer(driver: &mut HostDriver, frames: &mut Frames, address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_nonblocking(true).unwrap();
    let before = frames.accepted;
    while frames.accepted == before {
        poll_once(driver, frames);
    }
    stream
}

/// Sends pieces of odd lengths until neither the kernel nor the driver accepts more, then reads some bytes back.
fn exchange(driver: &mut HostDriver, frames: &mut Frames, stream: &mut TcpStream, bytes: usize) {
    let mut sent = 0;
    let mut received = 0;
    let mut buffer = [0u8; 4096];
    while received < bytes {
        let piece = (bytes - sent).min(1 + sent % 777);
        match stream.write(&buffer[..piece]) {
            Ok(count) if count > 0 => sent += count,
            _ => received += stream.read(&mut buffer).unwrap_or(0),
        }
        poll_once(driver, frames);
    }
}

fn open_and_close(driver: &mut HostDriver, frames: &mut Frames, address: SocketAddr) {
    for how in [Close::AfterFlush, Close::Now] {
        let mut stream = peer(driver, frames, address);
        exchange(driver, frames, &mut stream, 10 * FRAME);
        let closed = frames.closed;
        driver.close(frames.last.unwrap(), how);
        poll_once(driver, frames);
        drop(stream);
        while frames.closed == closed {
            poll_once(driver, frames);
        }
    }
    let outgoing = driver.connect(address).unwrap();
    let accepted = frames.accepted;
    while frames.accepted == accepted || !driver.connections().is_open(outgoing) {
        poll_once(driver, frames);
    }
    driver.close(outgoing, Close::Now);
    while driver.connections().live() > 1 {
        poll_once(driver, frames);
    }
}

/// Small messages with kernel bypass, with handovers in between.
fn changes_of_data_path(limits: &Limits, kind: DriverKind) {
    const ROUNDS: usize = 20_000;
    const CHANGES: usize = 40;
    let wire = wire::Wire::new();
    let setup = BypassSetup { bypasses_all: true, ..BypassSetup::new(wire::NIC) };
    let mut driver = HostDriver::with_bypass(kind, limits, &setup).unwrap();
    let any = SocketAddr::new(wire::VENUE.parse().unwrap(), 0);
    let (_, address) = driver.listen(any, 16).unwrap();
    let mut frames = Frames::default();
    let mut stream = wire.as_client(|| TcpStream::connect(address).unwrap());
    stream.set_nodelay(true).unwrap();
    stream.set_nonblocking(true).unwrap();
    let before = process_allocations();
    for round in 1..=ROUNDS {
        exchange(&mut driver, &mut frames, &mut stream, FRAME);
        if round % (ROUNDS / CHANGES) == 0 {
            driver.fall_back(None);
            driver.enable_bypass(None);
        }
    }
    let count = process_allocations() - before;
    assert_eq!(count, 0, "{kind} with kernel bypass allocates");
    let stats = driver.bypass_stats().unwrap();
    assert!(stats.taken > 10 && stats.frames_sent > 1_000, "{stats:?}");
    println!("no allocation on {kind} with kernel bypass ... ok");
}

fn main() {
    let limits = Limits {
        connections_max: 8,
        send_buffer_bytes: 8 * 1024,
        receive_budget_bytes: 1024,
        accept_interval: Duration::ZERO,
        ..Limits::default()
    };
    for kind in [DriverKind::Epoll, DriverKind::IoUring] {
        if let (DriverKind::IoUring, Err(cause)) = (kind, probe().io_uring) {
            eprintln!("SKIP: no io_uring here: {cause}");
            continue;
        }
        let mut driver = HostDriver::new(kind, &limits).unwrap();
        let (_, address) = driver.listen("127.0.0.1:0".parse().unwrap(), 16).unwrap();
        let mut frames = Frames::default();
        let mut stream = peer(&mut driver, &mut frames, address);
        let before = process_allocations();
        exchange(&mut driver, &mut frames, &mut stream, 300_000 * FRAME);
        for _ in 0..200 {
            open_and_close(&mut driver, &mut frames, address);
        }
        let count = process_allocations() - before;
        assert_eq!(count, 0, "{kind} allocates");
        // The run must have tested something: the send buffer was full at times, and the counter works.
        assert!(frames.sendable > 0, "{kind}: the send buffer was never full");
        assert_eq!(frames.closed, 800);
        assert!(driver.stats().bytes_received > 4_000_000);
        drop(std::hint::black_box(Box::new(1u64)));
        assert!(process_allocations() > before);
        println!("no allocation on {kind} ... ok");
        drop(driver);
        if wire::allowed() {
            // In a thread of its own, because it moves to another network.
            std::thread::spawn(move || changes_of_data_path(&limits, kind)).join().unwrap();
        }
    }
}
