//! Tests order entry with a fake driver: every response that it originates, and that nothing is
//! lost when rings are full or clients are slow.

mod admission;
mod api_keys;
mod gateway;
mod overload;
mod turns;

use super::*;
use crate::passwords::tests::on_threads;
use crate::passwords::{Credential, LoginCache, Passwords, VerifierParts};
use lockstep_config::{HashCost, StreamsConfig, hash_password};
use lockstep_pipeline::egress;
use lockstep_pipeline::secrets::gateway_keys::GatewayKeys;
use lockstep_record::event::{ConnectionEnd, Control, LoginRejectReason};
use lockstep_record::{Kind, Record, StreamNumber};
use lockstep_runtime::platform::{SimulatedMachine, ThisMachine};
use lockstep_runtime::worker::start_worker;
use lockstep_storage::streams::{Chunk, ReadChunk};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const SESSION: SessionId = SessionId(3);
const NAME: [u8; 10] = *b"  20261121";

#[derive(Default)]
struct FakeOut {
    sent: HashMap<u64, Vec<u8>>,
    capacity: HashMap<u64, usize>,
    paused: HashMap<u64, bool>,
    closed: HashMap<u64, &'static str>,
    welcomed: usize,
    /// Connections for which the bypass was allowed.
    bypassed: Vec<(ConnectionId, SessionId)>,
    awaited: Vec<ConnectionId>,
    holds_newcomers: bool,
    /// Number of queries for the send capacity.
    capacity_queries: std::cell::Cell<usize>,
}

impl Out for FakeOut {
    fn send_all(&mut self, c: ConnectionId, bytes: &[u8]) -> bool {
        if self.send_capacity(c) < bytes.len() {
            return false;
        }
        if let Some(capacity) = self.capacity.get_mut(&c.0) {
            *capacity -= bytes.len();
        }
        self.sent.entry(c.0).or_default().extend_from_slice(bytes);
        true
    }
    fn send_capacity(&self, c: ConnectionId) -> usize {
        self.capacity_queries.set(self.capacity_queries.get() + 1);
        self.capacity.get(&c.0).copied().unwrap_or(1 << 20)
    }
    fn send_pending(&self, _: ConnectionId) -> usize {
        0
    }
    fn pause(&mut self, c: ConnectionId) {
        self.paused.insert(c.0, true);
    }
    fn hold(&mut self, c: ConnectionId) {
        self.paused.insert(c.0, true);
    }
    fn resume(&mut self, c: ConnectionId) {
        self.paused.insert(c.0, false);
    }
    fn notify_when_sendable(&mut self, c: ConnectionId) {
        self.awaited.push(c);
    }
    fn close_after_flush(&mut self, c: ConnectionId) {
        self.closed.insert(c.0, "flush");
    }
    fn close_now(&mut self, c: ConnectionId) {
        self.closed.insert(c.0, "now");
    }
    fn refund_accept(&mut self) {
        self.welcomed += 1;
    }
    fn suspend_accepts(&mut self, is_held: bool) {
        self.holds_newcomers = is_held;
    }
    fn allow_bypass(&mut self, c: ConnectionId, session: SessionId) {
        self.bypassed.push((c, session));
    }
}

/// Stored packets of session 3, from number 1 on, up to `written`.
#[derive(Default)]
struct FakeStreams {
    packets: Arc<std::sync::Mutex<Vec<Vec<u8>>>>,
    /// Number of reads for other sessions, which have no messages yet.
    reads: Arc<AtomicUsize>,
    requested: VecDeque<Chunk>,
    /// While set, the disk completes no read.
    is_stalled: bool,
}

impl StreamSource for FakeStreams {
    fn has_store_begun_day(&self) -> bool {
        true
    }

    fn rolled_past(&self, _: SessionId, _: u64) -> Option<[u8; 10]> {
        None
    }

    fn begin_day(&mut self, _: lockstep_storage::streams::StreamDay) {
        self.packets.lock().unwrap().clear();
    }

    fn poll_written(&mut self, session: SessionId, number: u64) -> bool {
        if session != SESSION {
            self.reads.fetch_add(1, Ordering::Relaxed);
        }
        session == SESSION && number <= self.packets.lock().unwrap().len() as u64
    }

    fn request(&mut self, chunk: Chunk) {
        self.requested.push_back(chunk);
    }

    fn poll_read(&mut self) -> Option<ReadChunk> {
        let mut chunk = if self.is_stalled { None } else { self.requested.pop_front() }?;
        let (from, out) = (chunk.from, &mut chunk.buffer[..chunk.length_max]);
        let packets = self.packets.lock().unwrap();
        let mut bytes = 0;
        let mut count = 0;
        for packet in packets.iter().skip(from as usize - 1) {
            if bytes + packet.len() > out.len() {
                break;
            }
            out[bytes..bytes + packet.len()].copy_from_slice(packet);
            bytes += packet.len();
            count += 1;
        }
        Some((chunk, Ok((bytes, count))))
    }
}

struct Harness {
    order_entry: OrderEntry<FakeStreams>,
    out: FakeOut,
    records: ring::Consumer,
    engine: ring::Producer,
    stored: Arc<std::sync::Mutex<Vec<Vec<u8>>>>,
    other_reads: Arc<AtomicUsize>,
    now_ns: u64,
    next_number: u64,
    gateway_keys: GatewayKeys,
    clock: Arc<SimulatedMachine>,
    times: BatchTimes,
    _directory: tempfile::TempDir,
}

fn id(slot: u64) -> ConnectionId {
    ConnectionId(1 << 32 | slot)
}

impl Harness {
    fn new() -> Self {
        Self::with(on_threads)
    }

    /// With a verifier made by `make_verifier`.
    fn with(make_verifier: impl FnOnce(VerifierParts) -> Verifier) -> Self {
        Self::rate_limited(0, make_verifier)
    }

    /// With a limit on one connection's requests per second.
    fn rate_limited(requests_max: u32, make_verifier: impl FnOnce(VerifierParts) -> Verifier) -> Self {
        Self::sized(8, 64 << 10, requests_max, make_verifier)
    }

    fn sized(
        connections_max: usize,
        ingress_bytes: usize,
        requests_max: u32,
        make_verifier: impl FnOnce(VerifierParts) -> Verifier,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let counters = Counters::create(&directory.path().join("counters")).unwrap();
        let (ingress, mut records) = ring::create(ingress_bytes, 1).unwrap();
        let (engine, mut egress) = ring::create(64 << 10, 1).unwrap();
        let password = Password::new("secret").unwrap();
        let credential = Credential {
            other_user_until: 0,
            user: User::new("ALICE").unwrap(),
            session: SESSION.0,
            password_argon2id: hash_password(&password, HashCost::CHEAP).unwrap().into(),
            sequence: 7,
        };
        let streams = FakeStreams::default();
        let stored = Arc::clone(&streams.packets);
        let other_reads = Arc::clone(&streams.reads);
        let verifier = VerifierParts {
            passwords: Passwords::new(vec![credential]),
            cache: LoginCache::ephemeral(ThisMachine::shared()).unwrap(),
            connections_max: 24,
            hash_threads: 1,
            waker: None,
        };
        let (history, worker) =
            StreamHistory::new(lockstep_journal::storage::MemoryStorage::new(), &StreamsConfig::default());
        start_worker(worker, &ThisMachine::shared(), &Arc::default()).unwrap();
        let gateway_keys = GatewayKeys::new(vec![gateway::key()]);
        let clock = Arc::new(SimulatedMachine::new(0, 0, directory.path()));
        let parts = OrderEntryParts {
            timing: Timing::default(),
            connections_max,
            requests_max,
            proxies: vec!["10.9.0.0/16".parse().unwrap()],
            sessions_max: 7,
            day_over: false,
            ingress,
            egress: egress.pop().unwrap(),
            verifier: make_verifier(verifier),
            logins: LoginsConfig::default(),
            streams,
            history,
            earlier_readers_max: 2,
            hash: KeyedHash([7; 16]),
            redirector: None,
            gateways: Gateways::new(0, gateway_keys.clone(), clock.clone(), [8; 16]),
        };
        let mut order_entry = OrderEntry::new(parts, &counters);
        let records = records.pop().unwrap();
        let mut out = FakeOut::default();
        order_entry.set_term_tag(1, &mut out);
        let now_ns = 1;
        let next_number = 1;
        Self {
            order_entry,
            out,
            records,
            engine,
            stored,
            other_reads,
            now_ns,
            next_number,
            gateway_keys,
            times: BatchTimes::new(Some(clock.clone())),
            clock,
            _directory: directory,
        }
    }

    fn accept(&mut self, slot: u64) {
        self.accept_from(slot, "127.0.0.1:9");
    }

    fn accept_from(&mut self, slot: u64, peer: &str) {
        self.order_entry.handle_accepted(id(slot), peer.parse().unwrap(), &mut self.out);
    }

    fn feed(&mut self, slot: u64, bytes: &[u8]) -> usize {
        self.order_entry.handle_received(id(slot), bytes, &mut self.out)
    }

    fn work(&mut self) {
        // Like the driver, notify waiting connections that have send capacity again.
        let capacity = &self.out.capacity;
        let has_capacity = |c: &ConnectionId| capacity.get(&c.0).is_none_or(|capacity| *capacity >= 5_000);
        for id in self.out.awaited.extract_if(.., |c| has_capacity(c)) {
            self.order_entry.handle_sendable(id);
        }
        self.order_entry.do_work(self.now_ns, &mut self.out).unwrap();
        self.order_entry.handle_flushed(&self.times, &mut self.out);
    }

    fn next_record(&mut self) -> Option<(Kind, u32, u32)> {
        let frame = self.records.peek()?;
        let (record, rest) = Record::parse(frame.payload).unwrap();
        assert!(rest.is_empty());
        let source = record.header().source;
        let found = (record.header().kind, source.session.0, source.epoch.0);
        self.records.advance();
        self.records.publish();
        Some(found)
    }

    fn wait_record(&mut self) -> (Kind, u32, u32) {
        loop {
            self.work();
            if let Some(found) = self.next_record() {
                return found;
            }
            std::thread::yield_now();
        }
    }

    fn control(&mut self, control: &Control) {
        assert!(self.engine.push(egress::TAG_CONTROL, &egress::write_control(control)));
        self.work();
    }

    /// Emits a sequenced message as the engine does. `stored`: the stream store has it too.
    fn emit(&mut self, length: usize, stored: bool) -> Vec<u8> {
        let mut packet = vec![0, (length - 2) as u8, b'S'];
        packet.resize(length, self.next_number as u8);
        let mut frame = vec![0; egress::MESSAGE_HEADER];
        egress::write_message_header(&mut frame, SESSION, StreamNumber(self.next_number), length);
        frame.extend_from_slice(&packet);
        assert!(self.engine.push(egress::TAG_MESSAGE, &frame));
        self.next_number += 1;
        if stored {
            self.stored.lock().unwrap().push(packet.clone());
        }
        self.work();
        packet
    }

    fn log_in(&mut self, slot: u64, epoch: u32, first: u64) {
        self.accept(slot);
        self.feed(slot, &login_packet("alice", "secret", first));
        assert_eq!(self.wait_record(), (Kind::LOGIN, SESSION.0, 0));
        let mut accepted = accepted(slot, epoch, first, self.next_number);
        if let Control::LoginAccepted { gateway, .. } = &mut accepted {
            *gateway = self.order_entry.id;
        }
        self.control(&accepted);
    }

    fn sent(&mut self, slot: u64) -> Vec<u8> {
        self.out.sent.remove(&id(slot).0).unwrap_or_default()
    }
}

fn accepted(slot: u64, epoch: u32, first: u64, next: u64) -> Control {
    Control::LoginAccepted {
        gateway: GatewayId(1),
        connection: id(slot).0,
        session: SESSION,
        epoch: ConnectionEpoch(epoch),
        session_name: NAME,
        first_number: StreamNumber(first),
        next_number: StreamNumber(next),
    }
}

fn login_packet(user: &str, password: &str, number: u64) -> Vec<u8> {
    format!("\0\x2fL{user:<6}{password:<10}{:10}{number:>20}", "").into_bytes()
}

const QUERY: &[u8] = b"\0\x02UQ";

#[test]
fn a_login_is_verified_sequenced_and_then_accepted() {
    let mut harness = Harness::new();
    harness.accept(0);
    let packet = login_packet("alice", "secret", 1);
    for split in 1..packet.len() {
        assert_eq!(harness.feed(0, &packet[..split]), 0, "half a packet stays with the driver");
    }
    assert_eq!(harness.feed(0, &packet), packet.len());
    assert_eq!(harness.wait_record(), (Kind::LOGIN, SESSION.0, 0));
    assert!(harness.sent(0).is_empty(), "nothing is sent before the login is committed");
    assert_eq!(harness.feed(0, QUERY), 0, "nothing is read meanwhile");
    assert_eq!(harness.out.welcomed, 0);
    assert!(harness.out.bypassed.is_empty(), "unauthenticated clients are not bypassed");
    harness.control(&accepted(0, 5, 1, 1));
    assert_eq!(harness.out.bypassed, [(id(0), SESSION)]);
    assert_eq!(harness.sent(0), b"\0\x1fA  20261121                   1");
    assert_eq!(harness.out.welcomed, 1, "a login is exempt from the accept rate limit");
    assert_eq!(harness.feed(0, QUERY), QUERY.len());
    assert_eq!(harness.next_record(), Some((Kind::ACCOUNT_QUERY, SESSION.0, 5)));
}

#[test]
fn wrong_password_and_unknown_user_are_not_authorized() {
    for (user, password) in [("alice", "wrong"), ("bob", "secret")] {
        let mut harness = Harness::new();
        harness.accept(0);
        harness.feed(0, &login_packet(user, password, 1));
        while harness.out.closed.is_empty() {
            harness.work();
            std::thread::yield_now();
        }
        assert_eq!(harness.sent(0), b"\0\x02JA");
        assert_eq!(harness.out.closed[&id(0).0], "flush");
        assert_eq!(harness.next_record(), None, "a failed password is not sequenced");
    }
}

#[test]
fn state_machine_rejection_is_session_not_available() {
    let mut harness = Harness::new();
    harness.accept(0);
    harness.feed(0, &login_packet("alice", "secret", 99));
    harness.wait_record();
    let reason = LoginRejectReason::SessionNotAvailable;
    harness.control(&Control::LoginRejected { gateway: GatewayId(1), connection: id(0).0, reason });
    assert_eq!(harness.sent(0), b"\0\x02JS");
    assert_eq!(harness.out.closed[&id(0).0], "flush");
}

#[test]
fn violation_closes_connection_and_sequences_disconnect() {
    let mut harness = Harness::new();
    harness.accept(1);
    harness.feed(1, QUERY);
    assert_eq!(harness.out.closed[&id(1).0], "flush", "data before login");
    assert!(harness.sent(1).is_empty());
    for garbage in [&b"\0\x02UY"[..], b"\0\x03UQQ", b"\xff\xffU", b"\0\0", b"\0\x01A"] {
        let mut harness = Harness::new();
        harness.log_in(0, 1, 1);
        harness.sent(0);
        assert_eq!(harness.feed(0, garbage), garbage.len());
        let response = harness.sent(0);
        assert_eq!(response[2], b'+', "{garbage:?} is reported before the close: {response:?}");
        assert_eq!(harness.wait_record(), (Kind::DISCONNECT, SESSION.0, 1));
        harness.order_entry.handle_closed(id(0), false);
        harness.work();
        assert_eq!(harness.next_record(), None, "one disconnect, not two");
    }
}

#[test]
fn full_ring_applies_backpressure_without_loss() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    let packets: Vec<u8> = QUERY.repeat(5000);
    let mut offered = 0;
    let mut taken = 0;
    loop {
        offered += harness.feed(0, &packets[offered..]);
        if offered == packets.len() {
            break;
        }
        assert_eq!(harness.out.paused.get(&id(0).0), Some(&true), "stopped reading");
        while harness.next_record().is_some() {
            taken += 1;
        }
        harness.work();
        assert_eq!(harness.out.paused.get(&id(0).0), Some(&false), "reads again");
    }
    while harness.next_record().is_some() {
        taken += 1;
    }
    assert_eq!(taken, 5000);
}

/// Regression: a participant whose orders an operator had blocked sent account queries instead.
/// These are never rejected, so half a million records a second filled the disk, and no setting
/// could prevent it.
#[test]
fn flooding_client_is_rate_limited_without_loss() {
    let mut harness = Harness::rate_limited(1000, on_threads);
    harness.log_in(0, 1, 1);
    let packets: Vec<u8> = QUERY.repeat(1000);
    let began_ns = harness.now_ns;
    let mut offered = 0;
    let mut taken = 0;
    while offered < packets.len() {
        if harness.out.paused.get(&id(0).0) != Some(&true) {
            offered += harness.feed(0, &packets[offered..]);
        }
        while harness.next_record().is_some() {
            taken += 1;
        }
        let elapsed_ms = (harness.now_ns - began_ns) / 1_000_000;
        assert!(taken <= 102 + elapsed_ms, "{taken} after {elapsed_ms} ms");
        harness.now_ns += 10_000_000;
        harness.work();
    }
    assert_eq!(taken, 1000, "all requests arrive, in the end");
    let elapsed_ms = (harness.now_ns - began_ns) / 1_000_000;
    assert!(elapsed_ms <= 1200, "{elapsed_ms} ms for 1000 requests");
}

#[test]
fn slow_client_is_replayed_without_gap_or_duplicate() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    harness.sent(0);
    let mut expected = harness.emit(60, true);
    harness.out.capacity.insert(id(0).0, 70);
    expected.extend(harness.emit(60, true)); // fits into the last free bytes
    for i in 0..500 {
        // The stream store lags the ring: some messages are stored only afterwards.
        expected.extend(harness.emit(60, i % 2 == 0 || i > 300));
    }
    // Now everything is stored, in order.
    let mut all = Vec::new();
    for chunk in expected.chunks(60) {
        all.push(chunk.to_vec());
    }
    *harness.stored.lock().unwrap() = all;
    let mut got = harness.sent(0);
    for _ in 0..100 {
        harness.out.capacity.insert(id(0).0, 5000);
        harness.work();
        got.extend(harness.sent(0));
    }
    assert_eq!(got, expected);
    harness.out.capacity.remove(&id(0).0);
    let live = harness.emit(60, false);
    assert_eq!(harness.sent(0), live, "caught up: live again");
}

#[test]
fn late_login_replays_missed_messages() {
    let mut harness = Harness::new();
    let mut expected = Vec::new();
    for i in 1..=10 {
        let packet = harness.emit(40, true);
        if i >= 4 {
            expected.extend(packet);
        }
    }
    harness.log_in(0, 1, 4);
    harness.work();
    let mut sent = harness.sent(0);
    assert_eq!(sent.drain(..33).as_slice(), b"\0\x1fA  20261121                   4");
    assert_eq!(sent, expected);
}

#[test]
fn the_newest_login_wins() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    harness.sent(0);
    harness.control(&Control::ConnectionEnded {
        gateway: GatewayId(1),
        connection: id(0).0,
        session: SESSION,
        epoch: ConnectionEpoch(1),
        why: ConnectionEnd::Superseded,
    });
    assert_eq!(harness.sent(0), b"\0\x01Z");
    harness.log_in(1, 2, 1);
    harness.sent(1);
    harness.order_entry.handle_closed(id(0), false);
    harness.work();
    assert_eq!(harness.next_record(), None, "closing a superseded connection writes no disconnect");
    let packet = harness.emit(50, true);
    assert_eq!(harness.sent(1), packet);
}

#[test]
fn a_connection_lost_before_its_login_was_committed_is_disconnected_again() {
    let mut harness = Harness::new();
    harness.accept(0);
    harness.feed(0, &login_packet("alice", "secret", 1));
    harness.wait_record();
    harness.order_entry.handle_closed(id(0), false);
    harness.control(&accepted(0, 7, 1, 1));
    assert_eq!(harness.wait_record(), (Kind::DISCONNECT, SESSION.0, 7));
}

#[test]
fn idle_connection_gets_heartbeats_then_times_out() {
    const S: u64 = 1_000_000_000;
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    harness.sent(0);
    let mut heartbeats = 0;
    for second in 1..=14 {
        harness.now_ns = second * S + S / 2;
        for _ in 0..10 {
            harness.now_ns += S / 100;
            harness.work();
        }
        heartbeats += harness.sent(0).len() / 3;
    }
    assert!((13..=14).contains(&heartbeats), "{heartbeats} heartbeats in 14 s of silence");
    // The host stalled, for example during a live migration: the client's pending input is read
    // first.
    harness.now_ns = 16 * S;
    harness.work();
    assert!(harness.out.closed.is_empty());
    harness.now_ns += S / 10;
    harness.work();
    assert_eq!(harness.out.closed[&id(0).0], "now");
    assert_eq!(harness.wait_record(), (Kind::DISCONNECT, SESSION.0, 1));
}

#[test]
fn the_day_ends_with_z_once_the_client_has_everything() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    harness.sent(0);
    harness.out.capacity.insert(id(0).0, 10);
    let last = harness.emit(60, true);
    harness.control(&Control::DayClosed { session_name: NAME });
    assert!(harness.out.closed.is_empty(), "the last message has not been sent yet");
    harness.out.capacity.remove(&id(0).0);
    harness.work();
    harness.work();
    let mut expected = last;
    expected.extend(b"\0\x01Z");
    assert_eq!(harness.sent(0), expected);
    assert_eq!(harness.out.closed[&id(0).0], "flush");
}

#[test]
fn logout_is_sequenced_before_close() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    harness.sent(0);
    harness.feed(0, b"\0\x01O");
    assert_eq!(harness.next_record(), Some((Kind::LOGOUT, SESSION.0, 1)));
    harness.control(&Control::ConnectionEnded {
        gateway: GatewayId(1),
        connection: id(0).0,
        session: SESSION,
        epoch: ConnectionEpoch(1),
        why: ConnectionEnd::Logout,
    });
    assert!(harness.sent(0).is_empty());
    assert_eq!(harness.out.closed[&id(0).0], "flush");
}

/// Regression: a partitioned leader kept its clients, which continued to send to a node that could
/// not acknowledge anything.
#[test]
fn term_change_closes_connections_without_records() {
    let mut harness = Harness::new();
    harness.order_entry.set_term_tag(3, &mut harness.out);
    harness.log_in(1, 1, 1);
    harness.accept(2);
    assert!(harness.out.closed.is_empty());
    harness.order_entry.set_term_tag(0, &mut harness.out);
    for slot in [1, 2] {
        assert_eq!(harness.out.closed.get(&id(slot).0), Some(&"now"));
        harness.order_entry.handle_closed(id(slot), false);
    }
    harness.order_entry.set_term_tag(5, &mut harness.out);
    harness.work();
    assert!(harness.records.peek().is_none(), "a disconnect of an earlier term");
    harness.log_in(1, 2, 1);
    assert!(harness.records.peek().is_none());
}
