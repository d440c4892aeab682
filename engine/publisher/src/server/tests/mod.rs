//! The feed server on the memory network, with a real store. The harness plays the publisher.

mod disk;
mod limits;
mod retransmission;
mod snapshots;
mod standby;
mod streams;

use super::{Authenticator, FeedServerAgent, FeedServerSetup, Verdict};
use crate::shared::Shared;
use crate::store::{FeedStore, StoreQueue, StoreWorker};
use lockstep_config::FeedConfig;
use lockstep_core::Capacity;
use lockstep_feed::{Checkpoint, FeedDay, Output, StreamId};
use lockstep_journal::BootId;
use lockstep_journal::directory::{FormatOptions, format};
use lockstep_journal::storage::MemoryStorage;
use lockstep_net::{ConnectionId, MemoryNetwork, MemoryStream};
use lockstep_order_entry::MemoryHost;
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::{CounterId, Counters};
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_wire::soup::{self, LoginRequest, ServerPacket};
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const ITCH: StreamId = StreamId::ITCH;
const FIRST: &str = "20261217";
const SECOND: &str = "20261218";
const PUBLIC: SocketAddr = SocketAddr::new(host(1), 9100);
const DROP_COPY: SocketAddr = SocketAddr::new(host(1), 9101);

const fn host(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, number))
}

fn padded(session: &str) -> [u8; 10] {
    format!("{session:>10}").into_bytes().try_into().unwrap()
}

/// 40 bytes that name their stream and number.
fn message(stream: StreamId, number: u64) -> [u8; 40] {
    let mut message = [0; 40];
    message[..4].copy_from_slice(&stream.0.to_be_bytes());
    message[4..12].copy_from_slice(&number.to_be_bytes());
    message
}

fn login_packet(user: &str, session: &str, number: &str) -> Vec<u8> {
    format!("\0\x2FL{user:<6}SECRET    {session:<10}{number:<20}").into_bytes()
}

/// An authenticator whose verdicts the test gives.
#[derive(Debug, Default)]
struct Logins {
    begun: Vec<ConnectionId>,
    closed: Vec<ConnectionId>,
    verdicts: VecDeque<(ConnectionId, Verdict)>,
}

impl Authenticator for Arc<Mutex<Logins>> {
    fn handle_login(&mut self, id: ConnectionId, _: SocketAddr, _: &LoginRequest<'_>, _: u64) {
        self.lock().unwrap().begun.push(id);
    }

    fn handle_closed(&mut self, id: ConnectionId, _: u64) {
        self.lock().unwrap().closed.push(id);
    }

    fn poll_verdict(&mut self, _: u64) -> Option<(ConnectionId, Verdict)> {
        self.lock().unwrap().verdicts.pop_front()
    }
}

struct Harness {
    network: MemoryNetwork,
    agent: FeedServerAgent<MemoryStorage, MemoryHost>,
    shared: Arc<Shared>,
    data: MemoryStorage,
    store: FeedStore<MemoryStorage>,
    writer: StoreQueue<MemoryStorage>,
    worker: StoreWorker<MemoryStorage>,
    /// While set, the worker makes no progress.
    is_disk_stalled: bool,
    checkpoint: Checkpoint,
    logins: Arc<Mutex<Logins>>,
    counters: Counters,
}

impl Harness {
    /// A live node in the session `FIRST`, which has no messages yet.
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(configure: impl FnOnce(&mut FeedConfig)) -> Self {
        let mut harness = Self::before_first_session(configure);
        harness.begin_day(FIRST, 20_261_217, false);
        harness
    }

    fn before_first_session(configure: impl FnOnce(&mut FeedConfig)) -> Self {
        let journal = MemoryStorage::new();
        let data = MemoryStorage::new();
        let meta = format(&journal, &FormatOptions::new_cluster(0).unwrap()).unwrap();
        let store = FeedStore::new(&data, BootId([1; 16]));
        let resumed = store.resume(&journal, &meta, Capacity::default()).unwrap();
        let mut config = FeedConfig::new(PUBLIC);
        config.drop_copy_listen = Some(DROP_COPY);
        config.retransmit_networks = vec!["10.0.0.0/28".parse().unwrap()];
        configure(&mut config);
        let network = MemoryNetwork::new(1);
        let shared = Arc::<Shared>::default();
        let logins = Arc::<Mutex<Logins>>::default();
        shared.set_live_until(u64::MAX);
        let setup = FeedServerSetup {
            config,
            partition: 0,
            network: MemoryHost { network: network.clone(), address: host(1) },
            store: store.live_reader(),
            shared: Arc::clone(&shared),
            authenticator: Some(Box::new(Arc::clone(&logins))),
        };
        let directory = tempfile::tempdir().unwrap();
        let counters = Counters::create(&directory.path().join("counters")).unwrap();
        Self {
            network,
            agent: FeedServerAgent::new(setup, &counters).unwrap(),
            worker: store.worker(Arc::clone(&shared)),
            is_disk_stalled: false,
            shared,
            data,
            writer: store.queue(resumed.writer),
            store,
            checkpoint: resumed.checkpoint,
            logins,
            counters,
        }
    }

    fn begin_day(&mut self, session: &str, date: u32, is_rolled: bool) {
        let day = FeedDay { session_name: padded(session), date, midnight: 0, is_rolled };
        self.checkpoint.begin_day(&day);
        self.writer.begin_day(&day);
        self.flush();
    }

    fn publish(&mut self, stream: StreamId, count: u64) {
        for _ in 0..count {
            let message = message(stream, self.checkpoint.mark(stream).count + 1);
            let mark = self.checkpoint.add(stream, &message);
            self.writer.message(stream, mark, &message);
        }
        self.flush();
    }

    fn end_session(&mut self) {
        self.writer.end_session();
        self.flush();
    }

    /// Afterwards only the files have the messages so far.
    fn forget_live_messages(&mut self) {
        self.run_until_idle();
        self.agent.server.store = self.store.live_reader();
    }

    fn flush(&mut self) {
        self.writer.flush().unwrap();
        self.run_worker();
    }

    fn run_worker(&mut self) {
        while !self.is_disk_stalled && self.worker.do_work(self.now()) == Wake::AtOnce {}
    }

    fn now(&self) -> Now {
        Now { monotonic_ns: self.network.now().as_nanos() as u64 }
    }

    /// Runs one duty cycle, and lets `elapsed` pass. Returns the work count.
    fn step(&mut self, elapsed: Duration) -> usize {
        let work = self.agent.do_work(self.now()).unwrap();
        self.run_worker();
        self.network.advance(self.network.now() + elapsed);
        work
    }

    /// Runs until the server is idle, which takes a few ms.
    fn run_until_idle(&mut self) {
        let mut idle_cycles = 0;
        for _ in 0..10_000 {
            let is_idle = self.step(Duration::from_micros(50)) == 0;
            idle_cycles = if is_idle { idle_cycles + 1 } else { 0 };
            if idle_cycles == 3 {
                return;
            }
        }
        panic!("the server never becomes idle");
    }

    fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.step(Duration::from_millis(50));
        }
        self.run_until_idle();
    }

    fn connect(&mut self, from: u8, to: SocketAddr) -> Client {
        let stream = self.network.connect(host(from), to);
        self.run_until_idle();
        Client { stream, bytes: Vec::new(), is_closed: false }
    }

    fn login_at(&mut self, to: SocketAddr, user: &str, session: &str, number: u64) -> Client {
        let mut client = self.connect(2, to);
        client.send(&login_packet(user, session, &number.to_string()));
        self.run_until_idle();
        client
    }

    fn login(&mut self, user: &str, session: &str, number: u64) -> Client {
        self.login_at(PUBLIC, user, session, number)
    }

    /// Everything that the server sends while the client reads.
    fn drain(&mut self, client: &mut Client) -> Vec<Seen> {
        self.run_until_idle();
        while client.read() {
            self.run_until_idle();
        }
        client.take()
    }

    /// The result of an ITCH login.
    fn replay(&mut self, session: &str, number: u64) -> Vec<Seen> {
        let mut client = self.login("ANY", session, number);
        self.drain(&mut client)
    }

    fn count(&self, id: CounterId) -> u64 {
        self.counters.counter(id).get()
    }
}

/// What a client has received. Consecutive messages are merged.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Seen {
    Accepted([u8; 10], u64),
    Rejected(u8),
    Messages(StreamId, Range<u64>),
    Heartbeat,
    Debug(String),
    EndOfSession,
    Closed,
}

fn accepted(session: &str, number: u64) -> Seen {
    Seen::Accepted(padded(session), number)
}

fn itch(numbers: Range<u64>) -> Seen {
    Seen::Messages(ITCH, numbers)
}

#[track_caller]
fn assert_refused(seen: &[Seen], prefix: &str) {
    let is_refused =
        matches!(seen, [Seen::Debug(text), Seen::Rejected(b'S'), Seen::Closed] if text.starts_with(prefix));
    assert!(is_refused, "{seen:?}");
}

#[track_caller]
fn assert_disconnected(seen: &[Seen], prefix: &str) {
    let is_closed = matches!(seen, [.., Seen::Debug(text), Seen::Closed] if text.starts_with(prefix));
    assert!(is_closed && !seen.contains(&Seen::EndOfSession), "{seen:?}");
}

struct Client {
    stream: MemoryStream,
    bytes: Vec<u8>,
    is_closed: bool,
}

impl Client {
    /// A write to a closed connection is ignored; reading shows the close.
    fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Reads what has arrived. Returns whether that was anything.
    fn read(&mut self) -> bool {
        let before = self.bytes.len();
        let result = self.stream.read_to_end(&mut self.bytes);
        self.is_closed |= !result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.bytes.len() > before
    }

    /// Reads, and removes the complete packets.
    fn take(&mut self) -> Vec<Seen> {
        self.read();
        let mut seen = Vec::new();
        let mut at = 0;
        while let Some(frame) = soup::split_server(&self.bytes[at..]).unwrap() {
            at += frame.length();
            let next = decode(&frame);
            match (seen.last_mut(), next) {
                (Some(Seen::Messages(stream, run)), Seen::Messages(other, next))
                    if *stream == other && run.end == next.start =>
                {
                    run.end = next.end
                }
                (_, next) => seen.push(next),
            }
        }
        self.bytes.drain(..at);
        seen.extend(self.is_closed.then_some(Seen::Closed));
        seen
    }
}

fn decode(frame: &soup::Frame<'_>) -> Seen {
    match ServerPacket::from_frame(frame).unwrap() {
        ServerPacket::LoginAccepted(it) => Seen::Accepted(it.session(), it.number().unwrap()),
        ServerPacket::LoginRejected(code) => Seen::Rejected(code),
        ServerPacket::Sequenced(bytes) => {
            let stream = StreamId(u32::from_be_bytes(bytes[..4].try_into().unwrap()));
            let number = u64::from_be_bytes(bytes[4..12].try_into().unwrap());
            assert_eq!(bytes, message(stream, number));
            Seen::Messages(stream, number..number + 1)
        }
        ServerPacket::Heartbeat => Seen::Heartbeat,
        ServerPacket::EndOfSession => Seen::EndOfSession,
        ServerPacket::Debug(text) => Seen::Debug(String::from_utf8(text.to_vec()).unwrap()),
        ServerPacket::Unsequenced(_) => panic!("the server sends no Unsequenced Data"),
    }
}
