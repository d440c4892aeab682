//! Admission and eviction of unauthenticated connections; proxies; clients that disconnect or do
//! not read.

use super::*;
use lockstep_record::command::Login;
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_runtime::worker::{Wake, Worker};

const ATTACKER: &str = "192.0.2.66:9";
/// This address is in the harness's `network.proxies`.
const PROXY: &str = "10.9.0.1:9";

impl Harness {
    fn closed(&self) -> Vec<u64> {
        let mut closed: Vec<_> = self.out.closed.keys().map(|id| id & 0xFFFF_FFFF).collect();
        closed.sort_unstable();
        closed
    }

    fn counter(&self, id: CounterId) -> u64 {
        read_counter(&self._directory.path().join("counters"), id).unwrap()
    }

    /// The address in the next login record.
    fn login_address(&mut self) -> [u8; 16] {
        loop {
            self.work();
            if let Some(frame) = self.records.peek() {
                let (record, _) = Record::parse(frame.payload).unwrap();
                let address = record.body::<Login>().unwrap().peer_address;
                self.records.advance();
                self.records.publish();
                return address;
            }
            std::thread::yield_now();
        }
    }
}

/// Regression: an attacker filled all slots with idle connections and locked every client out for
/// half a minute.
#[test]
fn evicts_idle_connections_but_not_sessions() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    harness.accept_from(1, "192.0.2.1:1");
    for slot in 2..8 {
        harness.accept_from(slot, ATTACKER);
    }
    assert!(harness.closed().is_empty(), "there are eight slots");
    harness.accept_from(8, "192.0.2.2:1");
    assert_eq!(harness.closed(), [2], "the largest network's oldest");
    // Connection 8 is equally idle, but its network has few connections.
    harness.accept_from(9, ATTACKER);
    assert_eq!(harness.closed(), [2, 3]);
    assert_eq!(harness.counter(CounterId::ConnectionsEvicted), 2);
    assert_eq!(harness.feed(0, QUERY), QUERY.len(), "the session survives");
}

/// Logins that wait for a hash can be evicted.
#[test]
fn login_flood_does_not_lock_out_participant() {
    let mut harness = Harness::new();
    for slot in 0..8 {
        harness.accept_from(slot, ATTACKER);
        harness.feed(slot, &login_packet("nobody", "wrong", 1));
    }
    harness.accept_from(8, "192.0.2.2:1");
    // The simulated time must not pass while the cache worker's thread waits for a core.
    while !harness.order_entry.verifier.is_cache_miss(id(0)) {
        harness.work();
        std::thread::yield_now();
    }
    while harness.out.holds_newcomers {
        harness.now_ns += 1_000_000;
        harness.work();
    }
    assert_eq!(harness.closed(), [0]);
    harness.feed(8, &login_packet("alice", "secret", 1));
    assert_eq!(harness.wait_record().0, Kind::LOGIN);
    // A connection with a verified password is not evicted while its login is in flight.
    harness.accept_from(9, "192.0.2.3:1");
    assert!(!harness.closed().contains(&8), "{:?}", harness.closed());
}

impl Harness {
    /// Accepts a connection with a login for a user that does not exist, from its own address. The login waits for a
    /// hash.
    fn accept_cache_miss(&mut self, slot: u64) {
        self.accept_from(slot, &format!("192.0.2.{slot}:1"));
        self.feed(slot, &login_packet("nobody", "wrong", 1));
        while !self.order_entry.verifier.is_cache_miss(id(slot)) {
            self.work();
            std::thread::yield_now();
        }
    }
}

/// Regression: an attacker sent 200 logins a second for unknown users, from many addresses. Each
/// evicted a participant that had connected milliseconds before and whose login had not arrived
/// yet. Only 1 of 46 participants could log in.
#[test]
fn cache_misses_are_evicted_before_new_connections() {
    let mut harness = Harness::new();
    for slot in 0..8 {
        harness.accept_cache_miss(slot);
    }
    harness.accept_from(8, "198.51.100.1:1");
    for slot in 9..16 {
        harness.accept_cache_miss(slot);
    }
    assert!(!harness.closed().contains(&8), "{:?}", harness.closed());
    assert_eq!(harness.counter(CounterId::ConnectionsEvicted), 8);
    harness.feed(8, &login_packet("alice", "secret", 1));
    assert_eq!(harness.wait_record().0, Kind::LOGIN);
}

/// Regression: the hash of an evicted login finished before the driver reported the close. Its rejection made the
/// connection count as open again, so it was evicted and counted twice.
#[test]
fn a_late_rejection_does_not_revive_an_evicted_connection() {
    let mut harness = Harness::new();
    for slot in 0..9 {
        harness.accept_from(slot, ATTACKER);
    }
    assert_eq!(harness.closed(), [0]);
    let why = LoginRejectReason::NotAuthorized;
    harness.order_entry.reject_login(id(0), why, &mut harness.out);
    harness.accept_from(9, ATTACKER);
    assert_eq!(harness.counter(CounterId::ConnectionsEvicted), 2);
}

/// Regression: on a busy host the cache worker was descheduled for a few milliseconds. Meanwhile an
/// attacker's logins counted as valid, and its next connection evicted a participant whose login
/// had not arrived yet.
#[test]
fn new_connection_waits_for_pending_cache_lookups() {
    let mut workers = None;
    let mut harness = Harness::with(|parts| {
        let (verifier, cache_worker, hashing) = Verifier::new(parts);
        workers = Some((cache_worker, hashing));
        verifier
    });
    let (mut cache_worker, _hashing) = workers.expect("created with the harness");
    harness.accept_from(0, "198.51.100.1:1");
    for slot in 1..8 {
        harness.accept_from(slot, ATTACKER);
        harness.feed(slot, &login_packet("nobody", "wrong", 1));
    }
    harness.accept_from(8, ATTACKER);
    for _ in 0..3 {
        harness.now_ns += 1_000_000;
        harness.work();
        assert!(harness.closed().is_empty() && harness.out.holds_newcomers);
    }
    let now = Now { monotonic_ns: harness.now_ns };
    assert_eq!(cache_worker.do_work(now), Wake::AtOnce);
    harness.now_ns += 1_000_000;
    harness.work();
    assert_eq!(harness.closed(), [1], "the login that missed the cache");
    assert!(!harness.out.holds_newcomers);
}

/// Regression: the venue itself was descheduled, and evicted as idle a participant whose login it
/// had not read yet.
#[test]
fn stalled_venue_reads_before_evicting_as_idle() {
    let mut harness = Harness::new();
    harness.accept_from(0, "198.51.100.1:1");
    harness.now_ns = 2_000_000_000;
    harness.work();
    for slot in 1..9 {
        harness.accept_from(slot, ATTACKER);
    }
    assert_eq!(harness.closed(), [1]);
    harness.work();
    harness.accept_from(9, ATTACKER);
    assert_eq!(harness.closed(), [0, 1], "its input would have been read by now");
}

/// Participants who share an address have just connected, and another connection has been idle for
/// two seconds. The idle one is evicted first.
#[test]
fn idle_connection_is_evicted_before_new_ones() {
    let mut harness = Harness::new();
    harness.accept_from(0, "198.51.100.1:1");
    harness.now_ns = 2_000_000_000;
    harness.work();
    harness.work();
    for slot in 1..8 {
        harness.accept_from(slot, "198.51.100.2:1");
    }
    harness.accept_from(8, "198.51.100.2:1");
    assert_eq!(harness.closed(), [0]);
}

#[test]
fn refuses_connection_when_all_slots_are_logged_in() {
    let mut harness = Harness::new();
    for slot in 0..8 {
        harness.log_in_as(slot, 1 + slot as u32 % 7);
    }
    harness.accept_from(8, ATTACKER);
    assert_eq!(harness.closed(), [8]);
    assert_eq!(harness.counter(CounterId::ConnectionsRefused), 1);
}

/// Regression: the password was hashed although the client had disconnected.
#[test]
fn disconnect_cancels_pending_login() {
    let mut harness = Harness::new();
    harness.accept(0);
    harness.feed(0, &login_packet("alice", "secret", 1));
    harness.order_entry.handle_left(id(0), &mut harness.out);
    assert_eq!(harness.out.closed[&id(0).0], "now");
    harness.order_entry.handle_closed(id(0), false);
    harness.accept(1);
    harness.feed(1, &login_packet("alice", "secret", 1));
    assert_eq!(harness.wait_record().0, Kind::LOGIN);
    harness.work();
    assert_eq!(harness.next_record(), None, "only the live client logs in");
}

fn proxy_header(rest: &[u8]) -> Vec<u8> {
    let length = (rest.len() as u16).to_be_bytes();
    [b"\r\n\r\n\0\r\nQUIT\n\x21\x11", &length[..], rest].concat()
}

const CLIENT: [u8; 12] = [192, 0, 2, 7, 10, 0, 0, 1, 0x30, 0x39, 0, 80];

/// The header may be split at any byte.
#[test]
fn proxy_header_sets_client_address() {
    let login = login_packet("alice", "secret", 1);
    let mapped = |v4: [u8; 4]| std::net::Ipv4Addr::from(v4).to_ipv6_mapped().octets();
    let header = proxy_header(&[&CLIENT[..], &[0x04, 0, 200], &[7; 200]].concat());
    let own = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".to_vec();
    for (header, address) in [(header, [192, 0, 2, 7]), (own, [10, 9, 0, 1])] {
        let bytes = [&header[..], &login[..]].concat();
        for piece in [1, 7, 50, 400] {
            let mut harness = Harness::new();
            harness.accept_from(0, PROXY);
            let mut begin = 0;
            let mut end = 0;
            while begin < bytes.len() {
                end = (end + piece).min(bytes.len());
                begin += harness.feed(0, &bytes[begin..end]);
            }
            assert_eq!(harness.login_address(), mapped(address), "pieces of {piece}");
        }
    }
}

/// A client that is not a proxy cannot choose its address, and a proxy must send a header.
#[test]
fn headers_are_required_from_proxies_and_refused_from_others() {
    let login = login_packet("alice", "secret", 1);
    for (peer, bytes) in [
        (PROXY, login.clone()),
        (PROXY, proxy_header(&[0; 3_000])),
        (ATTACKER, [proxy_header(&CLIENT), login].concat()),
    ] {
        let mut harness = Harness::new();
        harness.accept_from(0, peer);
        harness.feed(0, &bytes);
        assert_eq!(harness.closed(), [0], "{peer}");
        assert_eq!(harness.counter(CounterId::Violations), 1);
    }
}

/// Regression: each client that had stopped reading was checked in every duty cycle.
#[test]
fn a_client_who_does_not_read_costs_nothing() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    harness.out.capacity.insert(id(0).0, 10);
    harness.emit(60, true);
    harness.work();
    let before = harness.out.capacity_queries.get();
    for _ in 0..100 {
        harness.work();
    }
    assert_eq!(harness.out.capacity_queries.get(), before);
    assert_eq!(harness.counter(CounterId::SessionsReplaying), 1);
    assert_eq!(harness.counter(CounterId::SessionsSendBlocked), 1);
    harness.out.capacity.remove(&id(0).0);
    harness.work();
    assert!(harness.sent(0).len() >= 60, "it is served when it reads");
}

/// Regression: after a restart a thousand participants lagged, and one duty cycle read all their
/// files.
#[test]
fn few_stream_files_are_read_in_one_duty_cycle() {
    let mut harness = Harness::new();
    for slot in 0..7 {
        harness.accept(slot);
        harness.feed(slot, &login_packet("alice", "secret", 1));
        harness.wait_record();
        let mut control = accepted(slot, 1, 1, 9);
        if let Control::LoginAccepted { session, .. } = &mut control {
            *session = SessionId([1, 2, 4, 5, 6, 7, 0][slot as usize]);
        }
        harness.control(&control);
    }
    let reads = || harness.other_reads.load(Ordering::Relaxed);
    let before = reads();
    harness.order_entry.do_work(1, &mut harness.out).unwrap();
    assert!((1..=4).contains(&(reads() - before)), "{}", reads() - before);
}
