//! The node's side of the gateway protocol, with a scripted gateway.

use super::*;
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use lockstep_record::command::Resume;
use lockstep_record::{GatewayLogin, PartTag, ResumeRefusal};
use lockstep_wire::link::{
    self, Departure, GatewayPacket, Hello, Key, NodePacket, PACKET_LENGTH_MAX, Refusal, Request, Status, Transcript,
};
use std::assert_matches;
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;
pub(super) const WATCH: u64 = 7;
const TOKEN: u64 = 0xfeed;
const CLIENT: &str = "192.0.2.7:4711";

pub(super) fn key() -> GatewayKey {
    GatewayKey::new(&[1; 32])
}

pub(super) fn encoded(encode: impl FnOnce(&mut [u8]) -> usize) -> Vec<u8> {
    let mut bytes = [0; PACKET_LENGTH_MAX];
    let length = encode(&mut bytes);
    bytes[..length].to_vec()
}

fn packet(packet: NodePacket<'_>) -> Vec<u8> {
    encoded(|out| packet.encode(out))
}

fn status(term: u64) -> Vec<u8> {
    packet(NodePacket::Status(Status { term, ..Status::default() }))
}

pub(super) fn open() -> Request {
    Request::Open { token: TOKEN, grace_ns: 10 * SECOND_NS, client: CLIENT.parse().unwrap() }
}

fn resume() -> Request {
    Request::Resume { token: TOKEN, session: SESSION.0, next_number: 1, client: CLIENT.parse().unwrap() }
}

fn resumed(slot: u64, next: u64) -> Control {
    Control::Resumed {
        gateway: GatewayId(1),
        connection: id(slot).0,
        session: SESSION,
        epoch: ConnectionEpoch(6),
        session_name: NAME,
        first_number: StreamNumber(1),
        next_number: StreamNumber(next),
        requests: 40,
    }
}

impl Harness {
    fn watched() -> Self {
        let mut harness = Self::new();
        harness.request(WATCH, &Request::Watch);
        assert_eq!(harness.sent(WATCH), status(1));
        harness
    }

    /// A gateway whose client is logged in on slot 0.
    fn linked() -> Self {
        let mut harness = Self::watched();
        harness.request(0, &open());
        harness.feed(0, &login_packet("alice", "secret", 1));
        harness.wait_record();
        harness.control(&accepted(0, 5, 1, 1));
        let opened = packet(NodePacket::Opened { session: SESSION.0 });
        let accepted = b"\0\x1fA  20261121                   1";
        assert_eq!(harness.sent(0), [&opened[..], accepted].concat());
        harness
    }

    fn hello(&mut self, slot: u64, key: &GatewayKey) -> Hello {
        let hello = Hello {
            fingerprint: key.fingerprint(),
            nonce: [2; 16],
            instance: 9,
            stale_after_ns: SECOND_NS,
            partition: 0,
        };
        self.accept(slot);
        let bytes = encoded(|out| hello.encode(out));
        for split in 1..bytes.len() {
            assert_eq!(self.feed(slot, &bytes[..split]), 0);
        }
        self.feed(slot, &bytes);
        hello
    }

    /// Performs the handshake. Returns the bytes of the request.
    pub(super) fn request(&mut self, slot: u64, request: &Request) -> Vec<u8> {
        let hello = self.hello(slot, &key());
        let challenge = self.sent(slot);
        let challenge = link::split(&challenge).unwrap().unwrap();
        let transcript = Transcript::verify(&key(), &hello, &challenge).unwrap();
        let bytes = encoded(|out| transcript.encode_request(&key(), request, out));
        assert_eq!(self.feed(slot, &bytes), bytes.len());
        bytes
    }

    #[track_caller]
    pub(super) fn assert_refused(&mut self, slot: u64, expected: Refusal, words: &str) {
        let bytes = self.sent(slot);
        let packet = NodePacket::parse(&link::split(&bytes).unwrap().unwrap()).unwrap();
        let is_expected = |reason, text: &str| reason == expected && text.contains(words);
        assert_matches!(packet, NodePacket::Refused { reason, text } if is_expected(reason, text));
        assert_eq!(self.out.closed[&id(slot).0], "flush");
    }

    /// Waits for the next record, and passes it to `read`.
    fn read_record<T>(&mut self, read: impl FnOnce(&Record<'_>) -> T) -> T {
        while self.records.peek().is_none() {
            self.work();
            std::thread::yield_now();
        }
        let frame = self.records.peek().unwrap();
        let found = read(&Record::parse(frame.payload).unwrap().0);
        self.next_record();
        found
    }

    /// The reason of the Disconnect record that the next duty cycle writes.
    pub(super) fn disconnect_reason(&mut self) -> DisconnectReason {
        self.work();
        assert!(self.records.peek().is_some(), "no record");
        self.read_record(|record| DisconnectReason::from_u8(record.body::<Disconnect>().unwrap().reason).unwrap())
    }

    /// Lets `tenths` of a second pass, in which the gateway sends heartbeats on `slots`.
    fn pass(&mut self, tenths: u32, slots: &[u64]) {
        for _ in 0..tenths {
            self.now_ns += SECOND_NS / 10;
            for &slot in slots {
                self.feed(slot, b"\0\x01R");
            }
            self.work();
        }
    }
}

#[test]
fn a_login_through_a_gateway_has_its_token_and_the_clients_address() {
    let mut harness = Harness::watched();
    harness.request(0, &open());
    harness.feed(0, &login_packet("alice", "secret", 1));
    harness.read_record(|record| {
        let token = TOKEN;
        let grace_ns = 10 * SECOND_NS;
        let expected = GatewayLogin { token, grace_ns };
        assert_eq!(GatewayLogin::of(record), Some(expected));
        let login = record.body::<Login>().unwrap();
        assert_eq!(login.peer_address[12..], [192, 0, 2, 7]);
        assert_eq!(login.peer_port.to_native(), 4711);
    });
}

#[test]
fn only_stale_requests_are_marked_and_confirmations_use_the_watch() {
    let mut harness = Harness::linked();
    let stale = encoded(|out| GatewayPacket::StaleRequest(b"Q").encode(out));
    let ignorable = encoded(|out| GatewayPacket::Ignored.encode(out));
    let bytes = [&stale[..], &ignorable, QUERY].concat();
    assert_eq!(harness.feed(0, &bytes), bytes.len());
    let is_marked = |record: &Record<'_>| record.parts().find(PartTag::STALE).is_some();
    assert!(harness.read_record(is_marked));
    assert!(!harness.read_record(is_marked));
    harness.control(&Control::RequestsConfirmed {
        gateway: GatewayId(1),
        connection: id(0).0,
        token: TOKEN,
        requests: 32,
    });
    let token = TOKEN;
    let applied = 32;
    let confirmed = packet(NodePacket::Confirmed { token, applied });
    assert_eq!((harness.sent(WATCH), harness.sent(0)), (confirmed, vec![]));
}

#[test]
fn a_direct_client_cannot_send_the_packets_of_a_gateway() {
    let mut harness = Harness::new();
    harness.log_in(0, 1, 1);
    let stale = encoded(|out| GatewayPacket::StaleRequest(b"Q").encode(out));
    harness.feed(0, &stale);
    assert_eq!(harness.disconnect_reason(), DisconnectReason::Violation);
}

#[test]
fn an_unknown_key_a_replayed_request_and_a_login_without_a_request_are_refused() {
    let mut harness = Harness::watched();
    harness.hello(0, &GatewayKey::new(&[3; 32]));
    harness.assert_refused(0, Refusal::Key, "logins.gateway_keys");
    let recorded = harness.request(1, &open());
    for (slot, bytes, words) in
        [(2, recorded, "wrong MAC"), (3, login_packet("alice", "secret", 1), "unexpected packet")]
    {
        harness.hello(slot, &key());
        harness.sent(slot);
        harness.feed(slot, &bytes);
        harness.assert_refused(slot, Refusal::Other, words);
    }
    harness.work();
    assert_eq!(harness.next_record(), None);
}

#[test]
fn a_resume_reports_the_count_before_it_replays_the_stream() {
    let mut harness = Harness::watched();
    let missed = harness.emit(20, true);
    harness.request(0, &resume());
    harness.read_record(|record| {
        assert_eq!(record.header().source.session, SESSION);
        assert_eq!(record.body::<Resume>().unwrap().token.to_native(), TOKEN);
    });
    assert_eq!(harness.feed(0, QUERY), 0, "nothing is read meanwhile");
    harness.control(&resumed(0, 2));
    let count = packet(NodePacket::Resumed { applied: 40 });
    assert_eq!(harness.sent(0), [count, missed].concat());
    harness.feed(0, QUERY);
    assert_eq!(harness.wait_record(), (Kind::ACCOUNT_QUERY, SESSION.0, 6));

    harness.request(1, &resume());
    harness.wait_record();
    harness.control(&Control::ResumeRefused {
        gateway: GatewayId(1),
        connection: id(1).0,
        reason: ResumeRefusal::NewerLogin,
    });
    harness.assert_refused(1, Refusal::Session(1), "logged in again");
    assert!(!harness.out.closed.contains_key(&id(0).0));
}

#[test]
fn a_link_that_ends_while_its_resume_is_committed_can_be_resumed_again() {
    let mut harness = Harness::watched();
    harness.request(0, &resume());
    harness.wait_record();
    harness.order_entry.handle_closed(id(0), true);
    harness.control(&resumed(0, 1));
    assert_eq!(harness.disconnect_reason(), DisconnectReason::LinkLost);
}

/// Regression: it was logged as the client's departure, so cancel-on-disconnect removed the orders of earlier
/// connections.
#[test]
fn a_link_that_ends_while_its_login_is_committed_is_only_lost() {
    let mut harness = Harness::watched();
    for (slot, expected) in [(0, DisconnectReason::LinkLost), (1, DisconnectReason::PeerClosed)] {
        if expected == DisconnectReason::LinkLost {
            harness.request(slot, &open());
        } else {
            harness.accept(slot);
        }
        harness.feed(slot, &login_packet("alice", "secret", 1));
        harness.wait_record();
        harness.order_entry.handle_closed(id(slot), true);
        harness.control(&accepted(slot, 5, 1, 1));
        assert_eq!(harness.disconnect_reason(), expected);
    }
}

#[test]
fn only_a_reported_departure_ends_the_clients_connection() {
    let ends: [fn(&mut Harness); 7] = [
        |h| h.order_entry.handle_closed(id(0), true),
        |h| h.order_entry.handle_finished(id(0), &mut h.out),
        |h| h.pass(12, &[WATCH]),
        |h| h.pass(12, &[0]),
        |h| h.order_entry.handle_closed(id(WATCH), false),
        |h| drop(h.request(6, &Request::Watch)),
        |h| h.gateway_keys.set(Vec::new()),
    ];
    for (case, end) in ends.into_iter().enumerate() {
        let mut harness = Harness::linked();
        harness.pass(30, &[0, WATCH]);
        assert!(harness.out.closed.is_empty());
        end(&mut harness);
        assert_eq!(harness.disconnect_reason(), DisconnectReason::LinkLost, "{case}");
    }
    let mut harness = Harness::linked();
    let gone = GatewayPacket::ClientGone(Departure::TimedOut);
    harness.feed(0, &encoded(|out| gone.encode(out)));
    assert_eq!(harness.disconnect_reason(), DisconnectReason::TimedOut);
}

#[test]
fn requests_that_waited_for_a_frozen_node_are_not_read() {
    for is_within_cycle in [false, true] {
        let mut harness = Harness::linked();
        harness.clock.advance(Duration::from_secs(2));
        if !is_within_cycle {
            harness.now_ns += 2 * SECOND_NS;
            harness.work();
        }
        harness.feed(0, QUERY);
        assert_eq!(harness.disconnect_reason(), DisconnectReason::LinkLost);
        assert_eq!(harness.next_record(), None);
    }
}

/// Regression: one duty cycle closed all sockets of a lost gateway, which stopped matching for the other clients.
#[test]
fn the_links_of_a_lost_gateway_end_at_once_and_are_closed_in_slices() {
    let mut harness = Harness::watched();
    harness.order_entry.connections_max = 100;
    harness.order_entry.connections.resize_with(100, || None);
    let last = WATCH + 2 * CLOSES_MAX as u64 + 1;
    for slot in WATCH + 1..=last {
        harness.request(slot, &resume());
        harness.wait_record();
    }
    harness.control(&resumed(last, 1));
    harness.feed(last, QUERY);
    assert_eq!(harness.wait_record().0, Kind::ACCOUNT_QUERY);
    harness.accept(0);

    harness.order_entry.handle_closed(id(WATCH), true);
    assert_eq!(harness.disconnect_reason(), DisconnectReason::LinkLost);
    assert_eq!(harness.out.closed.len(), CLOSES_MAX);
    assert!(!harness.out.closed.contains_key(&id(last).0));
    assert_eq!(harness.feed(last, QUERY), QUERY.len());
    for closed in [2 * CLOSES_MAX, 2 * CLOSES_MAX + 1, 2 * CLOSES_MAX + 1] {
        harness.work();
        assert_eq!(harness.out.closed.len(), closed);
    }
    assert_eq!(harness.next_record(), None, "a request of an ended link was sequenced");
    assert!(!harness.out.closed.contains_key(&id(0).0), "a direct client was closed");
}

/// Regression: a link that its peer had closed stayed in the queue of sockets to close. A gateway that returned and was
/// lost again made that queue outgrow its allocation.
#[test]
fn a_gateway_that_is_lost_repeatedly_queues_each_slot_once() {
    const SLOTS: usize = 3 * CLOSES_MAX;
    let mut harness = Harness::new();
    harness.order_entry.connections_max = SLOTS;
    harness.order_entry.connections.resize_with(SLOTS, || None);
    let mut still_open = Vec::new();
    for round in 0..2 {
        // Each round has the same slots, in a new generation.
        let watch = round << 33;
        let links = watch + 1..watch + SLOTS as u64 - 1 - round;
        harness.request(watch, &Request::Watch);
        for link in links.clone() {
            harness.request(link, &resume());
        }
        harness.order_entry.handle_closed(id(watch), true);
        harness.work();
        let queued = still_open.iter().copied().chain(links.clone().map(id)).skip(CLOSES_MAX);
        assert_eq!(harness.order_entry.orphans, Vec::from_iter(queued), "round {round}");
        // The peer closes all links but the last one, which must stay in the queue.
        still_open.push(id(links.end - 1));
        for link in links.start..links.end - 1 {
            harness.order_entry.handle_closed(id(link), true);
        }
    }
    assert!(harness.out.closed.contains_key(&still_open[0].0));
}

#[test]
fn a_gateway_that_freezes_after_its_handshake_cannot_log_in_later() {
    let mut harness = Harness::watched();
    harness.request(0, &open());
    harness.pass(12, &[WATCH]);
    assert_eq!(harness.out.closed[&id(0).0], "now");
}

#[test]
fn the_watch_outlives_a_term_and_links_need_a_leader_and_a_watch() {
    let mut harness = Harness::new();
    harness.request(1, &resume());
    harness.assert_refused(1, Refusal::Other, "no watch connection");
    let mut harness = Harness::linked();
    harness.order_entry.set_term_tag(0, &mut harness.out);
    harness.work();
    assert_eq!(harness.out.closed, HashMap::from([(id(0).0, "now")]));
    assert_eq!(harness.sent(WATCH), status(0));
    harness.request(1, &resume());
    harness.assert_refused(1, Refusal::NotLeader, "not the leader");
    harness.order_entry.set_term_tag(2, &mut harness.out);
    harness.work();
    assert_eq!(harness.sent(WATCH), status(2));
}

/// Regression: the session stayed connected in the log, so its grace period never began.
#[test]
fn links_are_logged_as_lost_if_the_same_term_continues() {
    for term in [1, 2] {
        let mut harness = Harness::linked();
        harness.order_entry.set_term_tag(0, &mut harness.out);
        harness.work();
        harness.order_entry.set_term_tag(term, &mut harness.out);
        if term == 1 {
            assert_eq!(harness.disconnect_reason(), DisconnectReason::LinkLost);
        }
        harness.work();
        assert_eq!(harness.next_record(), None);
    }
}

/// Regression: a direct client's session stayed connected in the log, so cancel-on-disconnect waited for the next term.
/// So did a session whose login was applied while the leader was suppressed.
#[test]
fn direct_clients_are_logged_as_dropped_if_the_same_term_continues() {
    for (term, is_login_late) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut harness = Harness::new();
        if !is_login_late {
            harness.log_in(0, 1, 1);
        }
        harness.order_entry.set_term_tag(0, &mut harness.out);
        if is_login_late {
            harness.control(&accepted(0, 1, 1, 1));
        }
        harness.work();
        assert_eq!(harness.next_record(), None);
        harness.order_entry.set_term_tag(term, &mut harness.out);
        if term == 1 {
            assert_eq!(harness.disconnect_reason(), DisconnectReason::Suppressed);
        }
        harness.work();
        assert_eq!(harness.next_record(), None);
    }
}

#[test]
fn heartbeats_continue_while_a_resume_waits() {
    let mut harness = Harness::watched();
    harness.request(0, &resume());
    harness.pass(4, &[WATCH]);
    assert_eq!(harness.sent(0), b"\0\x01H");
    assert_eq!(harness.sent(WATCH), status(1));
}

/// Regression: each duty cycle checked 32 slots. With 10,000, an idle node was silent for longer than `stale_after`.
#[test]
fn a_parked_node_with_many_slots_sends_its_status_in_time() {
    let mut harness = Harness::watched();
    harness.order_entry.connections.resize_with(10_000, || None);
    for _ in 0..3 {
        harness.feed(WATCH, b"\0\x01R");
        for _ in 0..80 {
            harness.now_ns += SECOND_NS / 200;
            harness.work();
        }
        assert!(harness.sent(WATCH).starts_with(&status(1)));
    }
}

/// Regression: a burst of large orders was sequenced as a whole. Here its batch is never reported, as with a full side
/// ring.
#[test]
fn a_link_is_read_as_far_as_its_window_allows() {
    let mut harness = Harness::linked();
    let times = BatchTimes::new(None);
    let mut order = [&b"\0\x30UO"[..], &[0; 46]].concat();
    order[9..13].copy_from_slice(&990_000u32.to_be_bytes());
    for admitted in [2, 4] {
        assert_eq!(harness.feed(0, &order.repeat(99)), admitted * order.len());
        harness.order_entry.handle_flushed(&times, &mut harness.out);
        assert!(harness.out.paused[&id(0).0]);
        while harness.next_record().is_some() {}
        harness.order_entry.handle_flushed(&times, &mut harness.out);
        assert!(!harness.out.paused[&id(0).0]);
    }
}
