//! Tests the state machine of a connection in user space against a simulated peer, with seeds. The network loses,
//! duplicates and reorders segments. The connection moves between kernel and user space when the
//! state machine requires it, and at random.

use super::flow::{Arrival, Flow, FlowLimits, RTO_US};
use super::frame::{ACK, FIN, FallbackReason, Header, RST, Segment};
use crate::kernel::tcp_repair::{Negotiated, Saved, Scale};
use lockstep_random::Random;

/// A simple TCP end: it accepts segments only in order, and retransmits everything when its peer is silent. It stands
/// for the client, and for the kernel on our side.
#[derive(Debug)]
struct Plain {
    receive_next: u32,
    send_first: u32,
    send_next: u32,
    retransmit_at: u64,
    owes: bool,
}

#[derive(Clone, Debug)]
struct Sent {
    header: Header,
    payload: Vec<u8>,
}

fn header(sequence: u32, acknowledgement: u32, now: u64) -> Header {
    Header { sequence, acknowledgement, flags: ACK, window: 500, timestamps: Some(((now / 1_000) as u32, 0)) }
}

impl Plain {
    fn of(saved: &Saved, in_flight: usize) -> Self {
        Self {
            receive_next: saved.receive_next,
            send_first: saved.send_next.wrapping_sub(in_flight as u32),
            send_next: saved.send_next,
            retransmit_at: 0,
            owes: true,
        }
    }

    /// Returns how many bytes of `out` the peer has acknowledged.
    fn receive(&mut self, segment: &Sent, input: &mut Vec<u8>) -> usize {
        if segment.header.sequence == self.receive_next {
            input.extend(&segment.payload);
            self.receive_next = self.receive_next.wrapping_add(segment.payload.len() as u32);
        }
        self.owes |= !segment.payload.is_empty();
        let count = segment.header.acknowledgement.wrapping_sub(self.send_first);
        if count > self.send_next.wrapping_sub(self.send_first) {
            return 0;
        }
        self.send_first = segment.header.acknowledgement;
        count as usize
    }

    fn send(&mut self, out: &[u8], now: u64) -> Vec<Sent> {
        if now >= self.retransmit_at {
            self.retransmit_at = now + 20_000;
            self.send_next = self.send_first;
        }
        let from = self.send_next.wrapping_sub(self.send_first) as usize;
        let mut sent = Vec::new();
        for part in out[from..].chunks(1_000) {
            sent.push(Sent { header: header(self.send_next, self.receive_next, now), payload: part.to_vec() });
            self.send_next = self.send_next.wrapping_add(part.len() as u32);
        }
        if std::mem::take(&mut self.owes) && sent.is_empty() {
            sent.push(Sent { header: header(self.send_next, self.receive_next, now), payload: Vec::new() });
        }
        sent
    }
}

const MACS: [[u8; 6]; 2] = [[1; 6], [2; 6]];

fn segment(sent: &Sent) -> Segment<'_> {
    Segment {
        source_mac: MACS[1],
        own_mac: MACS[0],
        sequence: sent.header.sequence,
        acknowledgement: sent.header.acknowledgement,
        flags: sent.header.flags,
        window: sent.header.window,
        timestamps: sent.header.timestamps,
        sack: None,
        payload: &sent.payload,
    }
}

fn saved(send_next: u32, receive_next: u32) -> Saved {
    Saved {
        send_next,
        receive_next,
        peer_window: 50_000,
        own_window: 64_000,
        clock: 77,
        payload_bytes_max: 1_448,
        negotiated: Negotiated {
            has_timestamps: true,
            has_sack: false,
            window_scale: Some(Scale { peer: 7, own: 7 }),
            mss: 1_460,
        },
    }
}

fn route() -> super::frame::Route {
    super::frame::Route { own_mac: MACS[0], peer_mac: MACS[1], ..super::frame::tests::route() }
}

enum Ours {
    Kernel(Plain),
    User(Box<Flow>),
}

/// The network between the two ends: segments with their time of arrival.
#[derive(Default)]
struct Network(Vec<(u64, Sent)>);

impl Network {
    /// Transmits segments. One in fifty is lost, duplicated or delayed.
    fn forward(&mut self, segments: Vec<Sent>, now: u64, random: &mut Random) {
        for segment in segments {
            match random.below(150) {
                0 => {}
                1 => self.0.extend([(now, segment.clone()), (now + 300, segment)]),
                2 => self.0.push((now + 700, segment)),
                _ => self.0.push((now, segment)),
            }
        }
    }

    fn arrived(&mut self, now: u64) -> Vec<Sent> {
        let (here, later) = std::mem::take(&mut self.0).into_iter().partition(|(at, _)| *at <= now);
        self.0 = later;
        here.into_iter().map(|(_, segment)| segment).collect()
    }
}

/// Whatever happens, each side receives exactly the bytes of the other, in order.
#[test]
fn no_byte_is_lost_doubled_or_reordered() {
    let mut taken = 0;
    let mut returned = 0;
    for seed in 1..=20u64 {
        let mut random = Random(seed);
        // Near the end of the sequence numbers, so that they wrap around.
        let ours_at = 0xffff_ff00;
        let theirs_at = 0xffff_f000;
        let mut client = Plain::of(&saved(theirs_at, ours_at), 0);
        let mut ours = Ours::Kernel(Plain::of(&saved(ours_at, theirs_at), 0));
        let mut to_client = Network::default();
        let mut to_venue = Network::default();
        // For each end: the bytes that wait, those that arrived, and those that were written.
        let mut out = Vec::new();
        let mut client_out = Vec::new();
        let mut input = Vec::new();
        let mut client_input = Vec::new();
        let mut written = Vec::new();
        let mut client_written = Vec::new();
        for step in 0..6_000u64 {
            let now = step * 100;
            if step < 4_000 {
                for (out, written) in [(&mut out, &mut written), (&mut client_out, &mut client_written)] {
                    let length = random.below(40) * 30 * (random.below(9) / 8);
                    let bytes = (0..length).map(|_| random.below(256) as u8);
                    let bytes: Vec<u8> = bytes.collect();
                    out.extend(&bytes);
                    written.extend(bytes);
                }
            }
            for sent in to_client.arrived(now) {
                let count = client.receive(&sent, &mut client_input);
                client_out.drain(..count);
            }
            to_venue.forward(client.send(&client_out, now), now + 20, &mut random);
            for sent in to_venue.arrived(now) {
                let segment = segment(&sent);
                if let Ours::Kernel(kernel) = &mut ours {
                    let state = saved(kernel.send_next, kernel.receive_next);
                    if let Ok(flow) = Flow::take_over(&state, route(), &segment, now) {
                        // What was in flight has arrived now.
                        out.drain(..kernel.send_next.wrapping_sub(kernel.send_first) as usize);
                        ours = Ours::User(Box::new(flow));
                        taken += 1;
                    }
                }
                if let Ours::User(flow) = &mut ours {
                    match flow.handle_segment(&segment, 2_000, now) {
                        Ok(arrival) => {
                            out.drain(..arrival.acknowledged as usize);
                            if arrival.has_payload {
                                input.extend(&sent.payload);
                            }
                            continue;
                        }
                        Err(_) => {
                            ours = Ours::Kernel(Plain::of(&flow.save(now), flow.in_flight()));
                            returned += 1;
                        }
                    }
                }
                if let Ours::Kernel(kernel) = &mut ours {
                    out.drain(..kernel.receive(&sent, &mut input));
                }
            }
            let segments = match &mut ours {
                Ours::Kernel(kernel) => kernel.send(&out, now),
                Ours::User(flow) => {
                    let is_late = flow.next_deadline() <= now && flow.handle_time(now).is_err();
                    if is_late || flow.due_fallback(now).is_some() || random.below(500) == 0 {
                        ours = Ours::Kernel(Plain::of(&flow.save(now), flow.in_flight()));
                        returned += 1;
                        continue;
                    }
                    let next = || flow.poll_segment(out.len(), now);
                    std::iter::from_fn(next)
                        .map(|outgoing| Sent {
                            header: outgoing.header,
                            payload: out[outgoing.offset..][..outgoing.length].to_vec(),
                        })
                        .collect()
                }
            };
            to_client.forward(segments, now + 20, &mut random);
        }
        assert!(input == client_written, "seed {seed}: the venue's bytes");
        assert!(client_input == written, "seed {seed}: the client's bytes");
    }
    assert!(taken > 100 && returned > 100, "{taken} {returned}");
}

/// A connection in user space whose client has selective acknowledgements.
fn bypassed() -> Flow {
    let first = Sent { header: header(5_000, 1_000, 0), payload: Vec::new() };
    let mut saved = saved(1_000, 5_000);
    saved.negotiated.has_sack = true;
    Flow::take_over(&saved, route(), &segment(&first), 0).unwrap()
}

/// The same, after the client has acknowledged a byte of user space.
fn acknowledged_flow() -> Flow {
    let first = Sent { header: header(5_000, 999, 0), payload: Vec::new() };
    let mut saved = saved(999, 5_000);
    saved.negotiated.has_sack = true;
    let mut flow = Flow::take_over(&saved, route(), &segment(&first), 0).unwrap();
    assert!(flow.poll_segment(1, 0).is_some());
    let response = Sent { header: header(5_000, 1_000, 0), payload: Vec::new() };
    flow.handle_segment(&segment(&response), 100, 0).unwrap();
    flow
}

type Change = fn(&mut Segment<'_>);

#[test]
fn every_reason_to_fall_back_leaves_the_state_as_it_was() {
    let plain = Sent { header: header(5_000, 1_000, 0), payload: vec![1; 50] };
    let cases: [(FallbackReason, Change); 6] = [
        (FallbackReason::Finish, |it| it.flags |= FIN),
        (FallbackReason::Reset, |it| it.flags |= RST),
        (FallbackReason::OddFlags, |it| it.flags |= 0x20),
        (FallbackReason::NextHop, |it| it.source_mac = [9; 6]),
        (FallbackReason::Gap, |it| it.sequence += 1),
        (FallbackReason::UnknownOption, |it| it.timestamps = None),
    ];
    for (reason, mutate) in cases {
        let mut flow = bypassed();
        let before = format!("{flow:?}");
        let mut segment = segment(&plain);
        mutate(&mut segment);
        assert_eq!(flow.handle_segment(&segment, 2_000, 1), Err(reason));
        assert_eq!(format!("{flow:?}"), before, "{reason:?}");
    }
    let mut flow = bypassed();
    let full = flow.handle_segment(&segment(&plain), 49, 1);
    assert_eq!(full, Err(FallbackReason::Paused), "the receive buffer is full");
}

/// Regression: each packet with a client's spoofed address made its session fall back, for up to a
/// minute. The kernel ignores such packets, because their sequence numbers are wrong (RFC 5961).
#[test]
fn blind_spoofing_changes_nothing() {
    let mut random = Random(7);
    let mut flow = bypassed();
    for _ in 0..10_000 {
        let forged = Sent {
            header: Header {
                sequence: 75_000u32.wrapping_add(random.below((1 << 32) - 140_000) as u32),
                flags: random.below(256) as u8,
                ..header(0, random.below(u32::MAX.into()) as u32, 0)
            },
            payload: vec![1; random.below(20) as usize],
        };
        let mut segment = segment(&forged);
        segment.source_mac = [9; 6];
        let arrival = flow.handle_segment(&segment, 2_000, 1);
        assert_eq!(arrival, Ok(Arrival::default()), "{forged:?}");
    }
    // A client that has lost its state connects again. This acknowledgement makes it end the old connection.
    let response = flow.poll_segment(0, 1).unwrap();
    assert_eq!((response.length, response.header.acknowledgement), (0, 5_000));
    // Challenge ACKs are rate-limited.
    let mut forged = Sent { header: header(900_000, 0, 0), payload: Vec::new() };
    forged.header.timestamps = None;
    for (now, is_challenged) in [(2, false), (499_000, false), (600_000, true)] {
        flow.handle_segment(&segment(&forged), 2_000, now).unwrap();
        assert_eq!(flow.poll_segment(0, now).is_some(), is_challenged);
    }
    assert_eq!(flow.due_fallback(0), None);
}

/// Regression: a switch was down for 160 ms. Every session with a response in flight fell back, and
/// the kernel retransmitted only one to three seconds later, because it had no RTT sample.
#[test]
fn retransmits_soon_after_an_outage() {
    for outage_ms in [1, 20, 160, 300, 1_000, 1_900] {
        let mut flow = acknowledged_flow();
        let mut sent_at = 0;
        assert!(flow.poll_segment(100, 0).is_some());
        while sent_at < outage_ms * 1_000 {
            sent_at = flow.next_deadline();
            flow.handle_time(sent_at).unwrap();
            let again = flow.poll_segment(100, sent_at).unwrap();
            assert_eq!((again.offset, again.length), (0, 100));
        }
        let late_ms = sent_at / 1_000 - outage_ms;
        assert!(late_ms <= outage_ms.clamp(5, 80), "{outage_ms} {late_ms}");
    }
}

/// A client that has never sent an ACK gets fewer retransmissions, because our frames may not reach
/// it.
#[test]
fn falls_back_after_retransmission_limit() {
    let times = |mut flow: Flow| {
        assert!(flow.poll_segment(100, 0).is_some());
        loop {
            let now = flow.next_deadline();
            if let Err(reason) = flow.handle_time(now) {
                return (reason, now / 1_000);
            }
            assert!(flow.poll_segment(100, now).is_some());
        }
    };
    assert_eq!(times(bypassed()), (FallbackReason::Unreachable, 155));
    assert_eq!(times(acknowledged_flow()), (FallbackReason::RetransmissionTimeout, 1_995));
}

/// After a fallback the kernel retransmits the last response only after a second, so user space
/// does it at once.
#[test]
fn retransmits_tail_before_fallback() {
    let mut flow = bypassed();
    while flow.poll_segment(3_000, 0).is_some() {}
    let last = flow.poll_final_segment(1).unwrap();
    assert_eq!((last.offset, last.length), (3_000 - 524, 524));
    assert_eq!(last.header.sequence, 1_000 + 3_000 - 524);
    assert_eq!(flow.save(1).send_next, 4_000);
}

/// Regression: a client was behind a tunnel, and accepted longer segments than the tunnel. Each long response was lost.
#[test]
fn segments_fit_the_path_and_not_only_both_ends() {
    let mut narrow = saved(1_000, 5_000);
    narrow.payload_bytes_max = 1_348;
    let first = Sent { header: header(5_000, 1_000, 0), payload: Vec::new() };
    let mut flow = Flow::take_over(&narrow, route(), &segment(&first), 0).unwrap();
    assert_eq!(flow.poll_segment(5_000, 0).unwrap().length, 1_348);
    assert_eq!(flow.save(0).negotiated.mss, 1_460, "the kernel finds the path's length again");
}

/// Regression: a session lost a segment and then had data in flight all the time. It waited for a quiet moment to
/// return to the kernel, and retransmitted up to 64 KiB after each further loss.
#[test]
fn a_busy_connection_does_not_wait_for_a_quiet_moment() {
    let mut flow = acknowledged_flow();
    assert!(flow.poll_segment(200, 0).is_some());
    flow.handle_time(RTO_US).unwrap();
    flow.handle_time(3 * RTO_US).unwrap();
    let again = flow.poll_segment(200, 20_000).unwrap();
    let mut late = Sent { header: header(5_000, 1_200, 20_000), payload: Vec::new() };
    late.header.timestamps = again.header.timestamps.map(|(ours, _)| (20, ours));
    flow.handle_segment(&segment(&late), 100, 20_000).unwrap();
    assert_eq!(flow.due_fallback(0), Some(FallbackReason::Loss));
    // From now on, something is always in flight.
    let mut queued = 1_000;
    assert!(flow.poll_segment(queued, 20_000).is_some());
    assert_eq!(flow.due_fallback(120_000), Some(FallbackReason::Loss));
    while flow.due_fallback(0) != Some(FallbackReason::Heavy) {
        queued += 1_000;
        assert!(queued < 49_000, "it stays in user space");
        assert!(flow.poll_segment(queued, 20_000).is_some());
        assert_ne!(flow.due_fallback(0), Some(FallbackReason::Loss));
    }
}

/// Regressions: a client sent a hundred orders as a hundred packets, again and again. They were few bytes, so it did
/// not count as busy, but its packets filled the NIC's ring. Another one did the same with packets without any bytes.
#[test]
fn many_short_frames_exceed_the_rate_limit() {
    for frame_bytes in [54, 67] {
        let mut flow = bypassed();
        let mut count = 0;
        while flow.due_fallback(0).is_none() {
            flow.count_frame(frame_bytes, 0);
            count += 1;
            assert!(count < 1_000, "this many frames would fill the ring");
        }
        assert_eq!(flow.due_fallback(0), Some(FallbackReason::Heavy));
    }
}

/// Regression: a client sent one order after each response. The faster the bypass responded, the
/// more orders it sent, until it counted as heavy and fell back.
#[test]
fn ping_pong_never_exceeds_the_rate_limit() {
    /// No virtual network is quicker.
    const ROUND_US: u64 = 3;
    const ORDER: usize = 60;
    let mut flow = bypassed();
    for round in 0..100_000 {
        let now = round * ROUND_US;
        flow.count_frame(ORDER + 66, now);
        let sent = (round as u32 + 1) * ORDER as u32;
        assert!(flow.poll_segment(ORDER, now).is_some());
        let mut next = Sent { header: header(5_000, 1_000 + sent, now), payload: Vec::new() };
        next.header.timestamps = Some(((now / 1_000) as u32, (now / 1_000) as u32));
        flow.handle_segment(&segment(&next), 100, now).unwrap();
        assert_eq!(flow.due_fallback(now), None, "after {round} orders");
    }
}

/// Regression: on a busy host, an acknowledgement came after 20 ms, when the segment had already been retransmitted.
/// The connection returned to the kernel as if the network had lost the segment.
#[test]
fn a_late_acknowledgement_is_no_loss_and_one_for_the_second_copy_is() {
    for (is_for_the_first, reason) in [(true, None), (false, Some(FallbackReason::Loss))] {
        // The ACK comes alone, or in a duplicate of the peer's last bytes.
        for length in [0, 10] {
            let mut flow = bypassed();
            let sent = flow.poll_segment(100, 0).unwrap();
            flow.handle_time(RTO_US).unwrap();
            let again = flow.poll_segment(100, RTO_US).unwrap();
            let echoed = if is_for_the_first { sent } else { again };
            let (clock, _) = echoed.header.timestamps.unwrap();
            let mut late = Sent { header: header(5_000 - length, 1_100, 20_000), payload: vec![0; length as usize] };
            late.header.timestamps = Some((20, clock));
            flow.handle_segment(&segment(&late), 100, 20_000).unwrap();
            assert_eq!(flow.due_fallback(0), reason);
        }
    }
}

#[test]
fn a_duplicate_acknowledges_bytes_only_if_it_ends_at_the_last_received_byte() {
    for (sequence, acknowledged) in [(4_990, 100), (4_989, 0)] {
        let mut flow = bypassed();
        flow.poll_segment(100, 0).unwrap();
        let duplicate = Sent { header: header(sequence, 1_100, 0), payload: vec![0; 10] };
        let arrival = flow.handle_segment(&segment(&duplicate), 100, 0);
        assert_eq!(arrival, Ok(Arrival { acknowledged, has_payload: false }));
        assert_eq!(flow.in_flight(), 100 - acknowledged as usize);
    }
}

/// Regression: in other systems, a window of 0 stalled a connection for ever, and a window that was nearly full got
/// single bytes.
#[test]
fn respects_peer_window_and_avoids_tiny_segments() {
    let mut flow = bypassed();
    let mut sent = 0;
    while let Some(outgoing) = flow.poll_segment(60_000, 0) {
        assert!(outgoing.length >= 1_448, "{}", outgoing.length);
        sent += outgoing.length;
    }
    assert!((48_000..=50_000).contains(&sent), "{sent}");
}

/// Regression: the first response after an idle period was sent twice, and the acknowledgement of the first copy
/// counted as a loss. Windows uses no timestamps, so its sessions returned to the kernel.
#[test]
fn without_timestamps_one_retransmission_proves_no_loss() {
    for (retransmissions, reason) in [(1, None), (2, Some(FallbackReason::Loss))] {
        let mut saved = saved(1_000, 5_000);
        saved.negotiated.has_sack = true;
        saved.negotiated.has_timestamps = false;
        let mut response = Sent { header: header(5_000, 1_000, 0), payload: Vec::new() };
        response.header.timestamps = None;
        let mut flow = Flow::take_over(&saved, route(), &segment(&response), 0).unwrap();
        assert!(flow.poll_segment(100, 0).is_some());
        for _ in 0..retransmissions {
            let now = flow.next_deadline();
            flow.handle_time(now).unwrap();
            assert!(flow.poll_segment(100, now).is_some());
        }
        response.header.acknowledgement = 1_100;
        flow.handle_segment(&segment(&response), 100, 50_000).unwrap();
        assert_eq!(flow.due_fallback(0), reason);
    }
}

/// Regression: a forged order whose acknowledgement number was 2^30 too low got into the book. The kernel drops such a
/// segment (RFC 5961, section 5).
#[test]
fn segments_that_rfc_5961_rejects_get_a_challenge_ack_and_change_nothing() {
    /// `SND.UNA - MAX.SND.WND` of [`bypassed`].
    const OLDEST: u32 = 1_000u32.wrapping_sub(50_000);
    let order = Sent { header: header(5_000, 1_000, 0), payload: vec![1; 50] };
    let cases: [Change; 6] = [
        |it| it.acknowledgement = OLDEST - 1,
        |it| it.acknowledgement = OLDEST - (1 << 30),
        |it| it.acknowledgement += 1,
        |it| (it.flags, it.acknowledgement) = (it.flags | FIN, OLDEST - 1),
        |it| (it.flags, it.sequence) = (RST, it.sequence + 1),
        |it| it.flags = super::frame::SYN,
    ];
    for (case, forge) in cases.into_iter().enumerate() {
        let mut flow = bypassed();
        let mut forged = segment(&order);
        forge(&mut forged);
        let arrival = flow.handle_segment(&forged, 2_000, 1);
        assert_eq!(arrival, Ok(Arrival::default()), "case {case}");
        let challenge = flow.poll_segment(0, 1).unwrap();
        assert_eq!(challenge.header.acknowledgement, 5_000, "case {case}");
    }
    let mut late = segment(&order);
    late.acknowledgement = OLDEST;
    assert!(bypassed().handle_segment(&late, 2_000, 1).unwrap().has_payload);
}

#[test]
fn a_fin_is_consumed_only_in_order_and_with_its_new_bytes() {
    // Sequence number, free space, and the number of new bytes if the FIN is valid.
    for (sequence, space, new) in
        [(5_000, 50, Some(50)), (4_980, 30, Some(30)), (4_950, 0, Some(0)), (5_001, 50, None), (5_000, 49, None)]
    {
        let mut sent = Sent { header: header(sequence, 1_000, 0), payload: (0..50).collect() };
        sent.header.flags |= FIN;
        let mut flow = bypassed();
        let fin = segment(&sent);
        assert_eq!(flow.handle_segment(&fin, space, 1), Err(FallbackReason::Finish));
        let expected = new.map(|new| &sent.payload[50 - new..]);
        assert_eq!(flow.handle_fin(&fin, space, 1), expected, "{sequence}");
        let consumed = new.map_or(0, |new| new as u32 + 1);
        assert_eq!(flow.save(1).receive_next, 5_000 + consumed, "{sequence}");
        let order = Sent { header: header(5_000 + consumed, 1_000, 0), payload: vec![1] };
        let arrival = flow.handle_segment(&segment(&order), 1, 1).unwrap();
        assert_eq!(arrival.has_payload, new.is_none(), "no data follows a FIN");
    }
}

/// Regression: a client stopped reading while the fallback failed. Its segments advertised a zero window and were
/// dropped, so its FIN never came in order, and cancel-on-disconnect waited for the heartbeat timeout.
#[test]
fn a_segment_with_a_zero_window_is_processed_before_the_fallback() {
    let mut flow = bypassed();
    assert!(flow.poll_segment(100, 0).is_some());
    let mut order = Sent { header: header(5_000, 1_060, 0), payload: vec![1; 50] };
    order.header.window = 0;
    let arrival = flow.handle_segment(&segment(&order), 50, 1).unwrap();
    assert_eq!((arrival.acknowledged, arrival.has_payload), (60, true));
    assert_eq!(flow.due_fallback(1), Some(FallbackReason::ZeroWindow));
    assert_eq!(flow.save(1).peer_window, 0);
    let ack = flow.poll_segment(500, 2_000).unwrap();
    assert_eq!((ack.length, ack.header.acknowledgement), (0, 5_050));
    order.header.sequence = 5_050;
    order.header.window = 500;
    flow.handle_segment(&segment(&order), 50, 2_000).unwrap();
    assert_eq!(flow.poll_segment(500, 2_000).unwrap().length, 460);
}

/// Asserts that [`bypassed`] responds with an ACK, and otherwise ignores the segment.
fn assert_only_acknowledged(sent: &Sent) {
    let mut flow = bypassed();
    let arrival = flow.handle_segment(&segment(sent), 2_000, 1);
    assert_eq!(arrival, Ok(Arrival::default()), "{sent:?}");
    let ack = flow.poll_segment(0, 1).unwrap().header;
    assert_eq!((ack.acknowledgement, ack.timestamps), (5_000, Some((79, 0))));
    assert_eq!(flow.due_fallback(1), None);
}

/// Regression: a segment with an old timestamp caused a fallback. The restored socket had no timestamp yet, and
/// accepted it.
#[test]
fn a_segment_that_paws_rejects_changes_nothing() {
    let stale = |flags| Sent {
        header: Header { flags, timestamps: Some((u32::MAX, 0)), ..header(5_000, 1_000, 0) },
        payload: vec![1; 50],
    };
    assert_only_acknowledged(&stale(ACK));
    assert_only_acknowledged(&stale(ACK | FIN));
    let reset = bypassed().handle_segment(&segment(&stale(RST)), 0, 1);
    assert_eq!(reset, Err(FallbackReason::Reset), "PAWS does not apply to an RST");
}

/// Regression: a FIN below the next sequence number caused a fallback, with the reason that the client ends the
/// connection.
#[test]
fn an_old_fin_changes_nothing() {
    for (sequence, length) in [(4_999, 0), (4_800, 0), (4_949, 50)] {
        let mut fin = Sent { header: header(sequence, 1_000, 0), payload: vec![1; length] };
        fin.header.flags |= FIN;
        assert_only_acknowledged(&fin);
    }
}

/// One end of a link that is bypassed at both ends.
struct LinkEnd {
    flow: Flow,
    queued: usize,
    /// The frames in its receive ring.
    ring: Vec<Sent>,
}

impl LinkEnd {
    fn new(send_next: u32, receive_next: u32) -> Self {
        let first = Sent { header: header(receive_next, send_next, 0), payload: Vec::new() };
        let mut saved = saved(send_next, receive_next);
        saved.negotiated.has_sack = true;
        (saved.clock, saved.own_window) = (0, 1 << 16);
        let mut flow = Flow::take_over(&saved, route(), &segment(&first), 0).unwrap();
        flow.set_limits(&FlowLimits::PEER);
        flow.has_seen_ack = true;
        Self { flow, queued: 0, ring: Vec::new() }
    }

    /// Runs a duty cycle. Returns the number of segments with new bytes.
    fn receive(&mut self, now: u64) -> usize {
        let mut count = 0;
        for sent in self.ring.drain(..) {
            self.flow.count_frame(sent.payload.len() + 66, now);
            let arrival = self.flow.handle_segment(&segment(&sent), 1 << 20, now).unwrap();
            self.queued -= arrival.acknowledged as usize;
            count += usize::from(arrival.has_payload);
        }
        count
    }

    fn send(&mut self, bytes: usize, to: &mut Self, now: u64) {
        self.queued += bytes;
        self.flow.handle_time(now).unwrap();
        assert_eq!(self.flow.due_fallback(now), None, "after {now} µs");
        while let Some(outgoing) = self.flow.poll_segment(self.queued, now) {
            to.ring.push(Sent { header: outgoing.header, payload: vec![0; outgoing.length] });
        }
    }
}

/// Regression: a follower that stalled for 5 ms made its link fall back, although nothing was lost. It took the
/// leader's retransmission for a gap, and the leader took its late ACK for a loss.
#[test]
fn a_link_stays_at_20_000_orders_a_second_through_stalls_and_a_burst() {
    const APPEND_BYTES: usize = 418;
    const REPLY_BYTES: usize = 100;
    let (mut leader, mut follower) = (LinkEnd::new(1_000, 5_000), LinkEnd::new(5_000, 1_000));
    let mut appends = 0;
    for now in (0..2_000_000).step_by(50) {
        leader.receive(now);
        let burst = if now == 1_050_000 { 5_000 * 100 } else { 0 };
        leader.send(APPEND_BYTES + burst, &mut follower, now);
        // The stalls last 0, 2, 4 … 18 ms.
        if now % 200_000 >= now / 200_000 * 2_000 {
            let received = follower.receive(now);
            appends += received;
            follower.send(REPLY_BYTES * received.min(1), &mut leader, now);
        }
    }
    assert!(appends > 35_000 && leader.queued <= APPEND_BYTES, "{appends} appends, {} bytes wait", leader.queued);
}

/// Regression: when both ends stalled, their retransmissions crossed, and each ignored the ACK in the other's
/// duplicate. The ACK that came later looked like one for a retransmission, so the link fell back for a loss.
#[test]
fn a_link_stays_if_both_ends_stall_and_nothing_is_lost() {
    let mut duplicates = 0;
    for seed in 1..=200 {
        let mut random = Random(seed);
        let mut ends = [LinkEnd::new(1_000, 5_000), LinkEnd::new(5_000, 1_000)];
        let mut now = 0;
        for _ in 0..500 {
            now += if random.below(4) == 0 { random.below(12_000) } else { random.below(300) };
            ends.rotate_left(random.below(2) as usize);
            let [end, other] = &mut ends;
            if random.below(2) == 0 {
                let with_payload = end.ring.iter().filter(|sent| !sent.payload.is_empty()).count();
                duplicates += with_payload - end.receive(now);
            } else {
                end.send(if random.below(3) == 0 { 100 } else { 0 }, other, now);
            }
        }
    }
    assert!(duplicates > 1_000, "{duplicates}");
}

/// Regression: a saturated link slowed down until it was just within its limit, and so stayed bypassed. The cluster
/// then took fewer orders than through the kernel.
#[test]
fn a_link_with_a_stream_of_full_batches_falls_back() {
    let (mut leader, mut follower) = (LinkEnd::new(1_000, 5_000), LinkEnd::new(5_000, 1_000));
    let fell_back = (0..1_000_000).step_by(1_000).find(|&now| {
        leader.receive(now);
        leader.send(20_000, &mut follower, now);
        follower.receive(now);
        let is_heavy = [&leader, &follower].iter().any(|end| end.flow.due_fallback(now) == Some(FallbackReason::Heavy));
        if !is_heavy {
            follower.send(100, &mut leader, now);
        }
        is_heavy
    });
    assert!(fell_back.is_some_and(|now| now > 50_000), "{fell_back:?}");
}
