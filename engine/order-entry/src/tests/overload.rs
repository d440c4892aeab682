//! Clients that send or request too much must not delay other clients or occupy all slots. The
//! tests count steps, not time.

use super::*;
use lockstep_runtime::counters::{CounterId, read_counter};

impl Harness {
    /// Logs the connection in as this session, whatever user was verified.
    pub(super) fn log_in_as(&mut self, slot: u64, session: u32) {
        self.accept(slot);
        self.feed(slot, &login_packet("alice", "secret", 1));
        assert_eq!(self.wait_record().0, Kind::LOGIN);
        let mut control = accepted(slot, 1, 1, 1);
        if let Control::LoginAccepted { session: s, .. } = &mut control {
            *s = SessionId(session);
        }
        self.control(&control);
    }

    pub(super) fn is_paused(&self, slot: u64) -> bool {
        self.out.paused.get(&id(slot).0) == Some(&true)
    }
}

/// Regression: two flooding clients took all ring space as it freed up, because the driver polled
/// them first, and starved the rest. The connection that has waited longest must resume first.
#[test]
fn no_session_starves_while_others_flood_the_ring() {
    const FLOODERS: [u64; 2] = [0, 1];
    const MODEST: [u64; 3] = [2, 3, 4];
    const CYCLES: usize = 3_000;
    const DRAINED: usize = 25;
    let mut harness = Harness::new();
    for slot in FLOODERS.into_iter().chain(MODEST) {
        harness.log_in_as(slot, slot as u32 + 1);
    }
    let flood = QUERY.repeat(2048 / QUERY.len());
    let mut waits_since = [None; 5];
    let mut drained = 0usize;
    let mut longest_wait = 0;
    let mut served = [0usize; 5];
    for index in (1..=CYCLES as u64).map(lockstep_record::LogIndex) {
        // Like the driver, read one budget from each connection that is not paused, in slot order.
        for slot in FLOODERS {
            if !harness.is_paused(slot) {
                harness.feed(slot, &flood);
            }
        }
        for slot in MODEST {
            let since: &mut Option<(usize, bool)> = &mut waits_since[slot as usize];
            let (begun, taken) = since.unwrap_or((drained, false));
            let taken = taken || !harness.is_paused(slot) && harness.feed(slot, QUERY) != 0;
            *since = Some((begun, taken));
        }
        let first = harness.records.frames();
        for _ in 0..DRAINED {
            let Some((_, session, _)) = harness.next_record() else {
                break;
            };
            let slot = session as usize - 1;
            drained += 1;
            served[slot] += 1;
            if let Some((begun, _)) = waits_since[slot].take() {
                longest_wait = longest_wait.max(drained - begun);
            }
        }
        let now = harness.clock.now();
        harness.times.handle_sequenced(index, first..harness.records.frames(), now.monotonic_ns, now);
        harness.times.handle_committed(index, now);
        harness.times.handle_applied(index, 0);
        harness.work();
    }
    // A ring full of other clients' records, plus one budget for each of those clients.
    let bound = (64 << 10) / 40 + 4 * (2048 / QUERY.len());
    assert!(longest_wait <= bound, "waited {longest_wait} records, at most {bound}");
    for slot in MODEST {
        assert!(served[slot as usize] > CYCLES * DRAINED / bound, "{served:?}");
    }
    assert_eq!(drained, CYCLES * DRAINED, "the ring was never empty");
}

/// Regression: a logout that found the ring full became a disconnect, which has a different meaning
/// in the log.
#[test]
fn a_logout_that_finds_the_ring_full_stays_a_logout() {
    let mut harness = Harness::new();
    harness.log_in_as(0, 1);
    harness.log_in_as(1, 2);
    let flood = QUERY.repeat(5_000);
    harness.feed(1, &flood);
    assert!(harness.is_paused(1), "the ring is full");
    assert_eq!(harness.feed(0, b"\0\x01O"), 3);
    harness.work();
    assert!(!harness.out.closed.contains_key(&id(0).0), "not closed before the logout is sequenced");
    let mut of_session_1 = Vec::new();
    for _ in 0..10 {
        while let Some((kind, session, epoch)) = harness.next_record() {
            if session == 1 {
                of_session_1.push((kind, epoch));
            }
        }
        harness.work();
    }
    assert_eq!(of_session_1, [(Kind::LOGOUT, 1)]);
    // The logout has ended the connection in the log, so the close needs no second record.
    harness.order_entry.handle_finished(id(0), &mut harness.out);
    harness.order_entry.handle_closed(id(0), false);
    harness.work();
    assert_eq!(harness.next_record(), None);
}

#[test]
fn limited_login_is_rejected_without_hashing() {
    let mut harness = Harness::new();
    let max = LoginsConfig::default().user_failures_max;
    let counters = harness._directory.path().join("counters");
    let rejected = |harness: &mut Harness, slot: u64, password: &str| {
        harness.accept(slot);
        harness.feed(slot, &login_packet("alice", password, 1));
        while !harness.out.closed.contains_key(&id(slot).0) {
            harness.work();
            std::thread::yield_now();
        }
        harness.out.closed.clear();
        harness.order_entry.handle_closed(id(slot), false);
        let response = harness.sent(slot);
        assert_eq!(response, b"\0\x02JA");
    };
    let limited = || read_counter(&counters, CounterId::LoginsLimited).unwrap();
    for _ in 0..max {
        rejected(&mut harness, 0, "wrong");
    }
    assert_eq!(limited(), 0);
    // Even the correct password is rejected, so that an attacker cannot confirm a guess.
    rejected(&mut harness, 0, "secret");
    assert_eq!(limited(), 1);
    harness.now_ns += 3_600_000_000_000;
    harness.work();
    harness.log_in(0, 1, 1);
    assert_eq!(harness.sent(0)[2], b'A');
}

/// After the end of the day a client can read its stream. It gets End of Session, and nothing that
/// it sends becomes a record.
#[test]
fn a_closed_day_is_read_to_its_end() {
    let mut harness = Harness::new();
    let mut expected = Vec::new();
    for _ in 0..5 {
        expected.extend(harness.emit(60, true));
    }
    harness.control(&Control::DayClosed { session_name: NAME });
    harness.log_in(0, 1, 2);
    harness.work();
    let sent = harness.sent(0);
    assert_eq!(sent[2], b'A');
    assert_eq!(sent[33..33 + 240], expected[60..]);
    assert_eq!(sent[33 + 240..], *b"\0\x01Z");
    assert_eq!(harness.out.closed[&id(0).0], "flush");
    harness.feed(0, QUERY);
    harness.order_entry.handle_closed(id(0), false);
    harness.work();
    assert_eq!(harness.next_record(), None);
    // Nothing is left to read, so the connection ends at once.
    harness.log_in(1, 1, 6);
    assert_eq!(harness.sent(1)[33..], *b"\0\x01Z");
}

/// Regression: a participant repeatedly requested the closed day and read nothing. Each connection
/// held a slot until the next day opened, and eventually all slots were in use.
#[test]
fn a_session_has_one_connection_that_reads_the_closed_day() {
    let mut harness = Harness::new();
    harness.emit(60, true);
    harness.control(&Control::DayClosed { session_name: NAME });
    for slot in 0..3 {
        harness.out.capacity.insert(id(slot).0, 100);
        harness.log_in(slot, 1, 1);
    }
    assert_eq!(harness.out.closed.len(), 2, "{:?}", harness.out.closed);
    assert!(!harness.out.closed.contains_key(&id(2).0), "the newest stays");
}

/// Regression: a lagging connection closed, and the next one in its slot also lagged. The counter
/// never returned to 0.
#[test]
fn a_slot_that_is_behind_twice_is_counted_once() {
    let mut harness = Harness::new();
    for epoch in 1..=2 {
        harness.accept(0);
        harness.feed(0, &login_packet("alice", "secret", 1));
        while harness.wait_record().0 != Kind::LOGIN {}
        // One message that the stream store has not written yet.
        harness.control(&accepted(0, epoch, 1, 2));
        if epoch == 1 {
            harness.order_entry.handle_closed(id(0), false);
        }
    }
    harness.out.capacity.insert(id(0).0, 10);
    harness.work();
    harness.out.capacity.remove(&id(0).0);
    harness.stored.lock().unwrap().push(b"\0\x02SA".to_vec());
    for _ in 0..3 {
        harness.work();
    }
    assert!(harness.sent(0).ends_with(b"\0\x02SA"));
    let lagging = read_counter(&harness._directory.path().join("counters"), CounterId::SessionsReplaying);
    assert_eq!(lagging.unwrap(), 0);
}

/// A login flood delays nothing else: other clients' requests are read however many verifications
/// are pending.
#[test]
fn a_flood_of_logins_does_not_delay_other_clients() {
    let mut harness = Harness::new();
    harness.log_in_as(0, 1);
    for slot in 1..8 {
        harness.accept(slot);
        assert_ne!(harness.feed(slot, &login_packet("nobody", "wrong", 1)), 0);
    }
    for _ in 0..100 {
        assert_eq!(harness.feed(0, QUERY), QUERY.len());
        harness.work();
        let record = harness.next_record().map(|(kind, session, _)| (kind, session));
        assert_eq!(record, Some((Kind::ACCOUNT_QUERY, 1)));
    }
}

/// Regression: a session kept the engine busy with one expensive order after the other. The owner of the resting orders
/// gets as many executions, and must not pause.
#[test]
fn only_the_aggressor_pauses_after_excessive_executions() {
    for liquidity in *b"AR" {
        let mut harness = Harness::new();
        harness.log_in(0, 1, 1);
        let mut frame = [0; egress::MESSAGE_HEADER + 39];
        frame[egress::MESSAGE_HEADER + 3] = b'E';
        frame[egress::MESSAGE_HEADER + 28] = liquidity;
        for number in 1..=20_000 {
            egress::write_message_header(&mut frame, SESSION, StreamNumber(number), 39);
            assert!(harness.engine.push(egress::TAG_MESSAGE, &frame));
            harness.work();
        }
        assert_eq!(harness.feed(0, QUERY) == 0, liquidity == b'R');
        harness.now_ns += 100_000_000;
        harness.work();
        assert_eq!(harness.feed(0, QUERY), QUERY.len());
    }
}

/// Regression: a duty cycle sent a roll's Start of Day to 512 connections. Responses must still share packets.
#[test]
fn a_duty_cycle_takes_fewer_frames_of_a_broadcast_than_of_responses() {
    use lockstep_wire::ouch::outbound::{Accepted, SessionTerms, SystemEvent};
    for (message_type, taken) in [(SystemEvent::TYPE, 64), (SessionTerms::TYPE, 64), (Accepted::TYPE, 512)] {
        let mut harness = Harness::new();
        for session in 1..=taken + 10 {
            let mut frame = vec![0; egress::MESSAGE_HEADER];
            egress::write_message_header(&mut frame, SessionId(session), StreamNumber(1), 4);
            frame.extend([0, 2, b'S', message_type]);
            assert!(harness.engine.push(egress::TAG_MESSAGE, &frame));
        }
        let cycles = [(); 3].map(|()| harness.order_entry.take_egress(&mut harness.out) as u32);
        assert_eq!(cycles, [taken, 10, 0]);
    }
}

/// Regression: after a long duty cycle, the next one sent the heartbeats of all connections.
#[test]
fn heartbeats_that_are_due_together_are_sent_in_consecutive_duty_cycles() {
    const COUNT: usize = 150;
    let mut harness = Harness::new();
    harness.order_entry.connections.resize_with(COUNT, || None);
    harness.order_entry.connections_max = COUNT;
    for slot in 0..COUNT as u64 {
        harness.accept(slot);
        let soup = &mut harness.order_entry.connection(id(slot)).unwrap().soup;
        soup.skip_login();
        assert!(soup.begin(0));
    }
    let now_ns = Timing::default().heartbeat_interval_ns;
    let cycles = [(); 3].map(|()| {
        let work = harness.order_entry.do_work(now_ns, &mut harness.out).unwrap();
        (harness.out.sent.len(), work != 0)
    });
    assert_eq!(cycles, [(64, true), (128, true), (COUNT, false)]);
}

/// Regression: scans that ended without a trade were free, so one session could use all of the engine's time.
#[test]
fn a_session_pauses_after_long_scans_and_others_do_not() {
    let mut harness = Harness::new();
    harness.log_in_as(0, 1);
    harness.log_in_as(1, 2);
    let mut scans = 0;
    while harness.feed(0, QUERY) != 0 {
        let scan = egress::Scan { session: SessionId(1), visits: 1_000 };
        assert!(harness.engine.push(egress::TAG_SCAN, &egress::write_scan(scan)));
        harness.work();
        scans += 1;
    }
    assert_eq!(scans, 51);
    assert_eq!(harness.feed(1, QUERY), QUERY.len());
    harness.now_ns += 50_000_000;
    harness.work();
    assert_eq!(harness.feed(0, QUERY), QUERY.len());
}

/// Regression: a login at message 1 made the matching thread read 9.6 MB from the disk.
#[test]
fn a_replay_that_waits_for_the_disk_delays_no_request() {
    let mut harness = Harness::new();
    harness.log_in_as(1, 1);
    let expected = [(); 3].map(|()| harness.emit(60, true)).concat();
    harness.order_entry.streams.is_stalled = true;
    harness.log_in(0, 1, 1);
    harness.sent(0);
    for slot in [0, 1, 0, 1] {
        assert_eq!(harness.feed(slot, QUERY), QUERY.len());
        assert_eq!(harness.wait_record().0, Kind::ACCOUNT_QUERY);
    }
    assert_eq!((harness.order_entry.streams.requested.len(), harness.sent(0).len()), (1, 0));
    harness.order_entry.streams.is_stalled = false;
    harness.work();
    assert_eq!(harness.sent(0), expected);
}

/// The session gets a message in every duty cycle, and its file is always ten messages behind.
#[test]
fn a_busy_session_catches_up_although_its_file_never_does() {
    let mut harness = Harness::new();
    let mut packets = Vec::from_iter((0..20).map(|_| harness.emit(60, false)));
    harness.log_in(0, 1, 1);
    harness.sent(0);
    for _ in 0..40 {
        *harness.stored.lock().unwrap() = packets[..packets.len() - 10].to_vec();
        packets.push(harness.emit(60, false));
    }
    assert_eq!(harness.sent(0), packets.concat());
    assert!(!harness.order_entry.connection(id(0)).unwrap().lagging);
}

/// Logs in at message 1 while the disk stalls, and logs out. Returns the messages that the client still expects.
fn log_out_during_replay(harness: &mut Harness) -> Vec<u8> {
    let mut expected = harness.emit(20, true);
    harness.order_entry.streams.is_stalled = true;
    harness.log_in(0, 1, 1);
    harness.sent(0);
    expected.extend(harness.emit(30, true));
    harness.feed(0, &lockstep_wire::soup::LOGOUT_REQUEST);
    assert_eq!(harness.wait_record().0, Kind::LOGOUT);
    harness.control(&Control::ConnectionEnded {
        gateway: GatewayId(1),
        connection: id(0).0,
        session: SESSION,
        epoch: ConnectionEpoch(1),
        why: ConnectionEnd::Logout,
    });
    assert!(harness.out.closed.is_empty());
    expected
}

/// Regression: the logout overtook the worker's read, so the client got no response to its last orders.
#[test]
fn a_logout_waits_for_the_replay() {
    let mut harness = Harness::new();
    let expected = log_out_during_replay(&mut harness);
    harness.order_entry.streams.is_stalled = false;
    (0..4).for_each(|_| harness.work());
    assert_eq!(harness.sent(0), expected);
    assert_eq!(harness.out.closed[&id(0).0], "flush");
}

#[test]
fn a_replay_after_a_logout_ends_with_the_next_login_or_the_idle_time() {
    let mut harness = Harness::new();
    log_out_during_replay(&mut harness);
    harness.log_in(1, 2, harness.next_number);
    assert_eq!(Vec::from_iter(harness.out.closed.keys()), [&id(0).0]);

    let mut harness = Harness::new();
    log_out_during_replay(&mut harness);
    harness.now_ns += Timing::default().idle_timeout_ns;
    harness.work();
    assert_eq!(Vec::from_iter(harness.out.closed.keys()), [&id(0).0]);
}
