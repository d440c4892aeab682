//! Checks the bytes of a frame and the state of a connection with any input. The fuzz targets in `tools/checks/fuzz`
//! call this, and so does a test with random input. No other code uses it.
//!
//! A check panics if a rule is broken: something panics, a frame means something else after it was written again, or a
//! connection's state is not what the kernel needs to continue.

use crate::flow::Flow;
use crate::frame::{self, Header, Route, Segment, Tuple};
use crate::kernel::tcp_repair::{Negotiated, Saved, Scale};

/// Reads any bytes as a frame. Almost no random input has the right checksums, so they are also corrected.
pub fn check_frame(data: &[u8]) {
    read_and_write(data);
    let mut corrected = data.to_vec();
    if frame::correct_checksums(&mut corrected) {
        read_and_write(&corrected);
    }
}

fn read_and_write(data: &[u8]) {
    let mut finished = data.to_vec();
    frame::finish_checksum(&mut finished);
    let Ok(segment) = frame::read(data, true) else {
        return;
    };
    assert_eq!(frame::read(&finished, false), Ok(segment));
    let tuple = Tuple::read(data).expect("the XDP program finds its connection");
    let route = Route { own_mac: segment.source_mac, peer_mac: segment.own_mac, tuple: tuple.reversed() };
    let header = Header {
        sequence: segment.sequence,
        acknowledgement: segment.acknowledgement,
        flags: segment.flags,
        window: segment.window,
        timestamps: segment.timestamps,
    };
    let mut out = vec![0; segment.payload.len() + frame::HEADERS_BYTES_MAX];
    let length = frame::write(&mut out, &route, &header, [segment.payload, b""]);
    let again = frame::read(&out[..length], false);
    let expected = Segment { sack: None, ..segment };
    assert_eq!(again, Ok(expected));
}

/// Valid frames to start from.
#[must_use]
pub fn frames() -> Vec<Vec<u8>> {
    let route = Route {
        own_mac: [2, 0, 0, 0, 0, 1],
        peer_mac: [2, 0, 0, 0, 0, 2],
        tuple: Tuple([10, 0, 0, 2, 10, 0, 0, 1, 156, 64, 35, 40]),
    };
    let written = |timestamps, payload: &[u8]| {
        let header = Header { sequence: 7, acknowledgement: u32::MAX, flags: frame::ACK, window: 500, timestamps };
        let mut out = vec![0; payload.len() + frame::HEADERS_BYTES_MAX];
        let length = frame::write(&mut out, &route, &header, [payload, b""]);
        out.truncate(length);
        out
    };
    const SHORTEST_REQUEST: &[u8] = b"Q";
    vec![written(None, b""), written(Some((1, 2)), SHORTEST_REQUEST), written(Some((u32::MAX, 0)), &[7; 100])]
}

/// Bytes that choose events, and zeros after their end.
struct Script<'a>(&'a [u8]);

impl Script<'_> {
    fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *first
    }

    /// Mostly 0, sometimes a small or a large difference in both directions.
    fn difference(&mut self) -> u32 {
        let chosen = self.byte();
        match chosen {
            0..192 => 0,
            192..224 => u32::from(chosen).wrapping_sub(208),
            _ => u32::from(self.byte()) << (chosen % 32),
        }
    }
}

const MACS: [[u8; 6]; 2] = [[1; 6], [2; 6]];

/// One connection, and what its state must be.
struct Checked {
    flow: Flow,
    /// The next byte from the peer, and the first byte that the peer has not acknowledged.
    receive_next: u32,
    send_first: u32,
    /// Number of bytes in the send buffer.
    queued: usize,
    has_timestamps: bool,
    now: u64,
}

/// Lets any events happen to a connection in user space, until it returns to the kernel.
pub fn check_flow(data: &[u8]) {
    let mut script = Script(data);
    let options = script.byte();
    let has_timestamps = options & 1 != 0;
    let ours = 0u32.wrapping_sub(script.byte().into());
    let theirs = u32::MAX - 2_000;
    let saved = Saved {
        send_next: ours,
        receive_next: theirs,
        peer_window: 40_000,
        own_window: 60_000,
        clock: u32::MAX - 5,
        payload_bytes_max: if options & 16 != 0 { 1_448 } else { 90 },
        negotiated: Negotiated {
            has_timestamps,
            has_sack: options & 2 != 0,
            window_scale: (options & 4 != 0).then_some(Scale { peer: 7, own: 9 }),
            mss: if options & 8 != 0 { 1_460 } else { 88 },
        },
    };
    let route = Route { own_mac: MACS[0], peer_mac: MACS[1], tuple: Tuple([0; 12]) };
    let first = plain(theirs, ours, has_timestamps.then_some((0, 0)), b"");
    let flow = Flow::take_over(&saved, route, &first, 0).expect("it continues the connection");
    let mut checked = Checked { flow, receive_next: theirs, send_first: ours, queued: 0, has_timestamps, now: 0 };
    let mut is_ours = true;
    while is_ours && !script.0.is_empty() {
        is_ours = match script.byte() % 8 {
            0 => {
                checked.queued += usize::from(script.byte()) * 16;
                true
            }
            1 => {
                checked.now += u64::from(script.byte()) * 100;
                checked.flow.handle_time(checked.now).is_ok()
            }
            2 | 3 => checked.send(),
            _ => checked.receive(&mut script),
        };
        checked.check();
    }
}

fn plain(sequence: u32, acknowledgement: u32, timestamps: Option<(u32, u32)>, payload: &[u8]) -> Segment<'_> {
    Segment {
        source_mac: MACS[1],
        own_mac: MACS[0],
        sequence,
        acknowledgement,
        flags: frame::ACK,
        window: 500,
        timestamps,
        sack: None,
        payload,
    }
}

impl Checked {
    /// The kernel can continue with this state at any moment.
    fn check(&self) {
        let saved = self.flow.save(self.now);
        let in_flight = self.flow.in_flight();
        assert_eq!(saved.receive_next, self.receive_next);
        assert!(in_flight <= self.queued, "it sent bytes that it does not have");
        assert_eq!(saved.send_next, self.send_first.wrapping_add(in_flight as u32));
    }

    fn send(&mut self) -> bool {
        const SEGMENTS_MAX: usize = 1_000;
        for _ in 0..SEGMENTS_MAX {
            let Some(sent) = self.flow.poll_segment(self.queued, self.now) else {
                return true;
            };
            assert!(sent.offset + sent.length <= self.queued);
            assert_eq!(sent.header.acknowledgement, self.receive_next);
            let is_new = sent.length > 0;
            let expected = self.send_first.wrapping_add(sent.offset as u32);
            assert!(!is_new || sent.header.sequence == expected);
        }
        panic!("it never stops sending");
    }

    /// Returns false if the segment is for the kernel.
    fn receive(&mut self, script: &mut Script<'_>) -> bool {
        const BYTES: [u8; 255] = [7; 255];
        let length = usize::from(script.byte());
        let acknowledged = script.byte().min(self.flow.in_flight().min(255) as u8);
        let acknowledgement = self.send_first.wrapping_add(acknowledged.into());
        let clock = (self.now / 1_000) as u32;
        let mut segment = plain(
            self.receive_next.wrapping_add(script.difference()),
            acknowledgement.wrapping_add(script.difference()),
            self.has_timestamps.then_some((clock, clock)),
            &BYTES[..length.min(BYTES.len())],
        );
        match script.byte() {
            0 => segment.flags ^= 1 << (script.byte() % 8),
            1 => segment.window = script.byte().into(),
            2 => segment.timestamps = Some((script.difference(), clock)),
            3 => {
                let end = acknowledgement.wrapping_add(script.difference());
                segment.sack = Some((acknowledgement, end));
            }
            _ => {}
        }
        let before = format!("{:?}", self.flow);
        let space = 200;
        match self.flow.handle_segment(&segment, space, self.now) {
            Err(_) => {
                assert_eq!(format!("{:?}", self.flow), before, "the kernel sees it again");
                return false;
            }
            Ok(arrival) => {
                let count = arrival.acknowledged;
                self.queued =
                    self.queued.checked_sub(count as usize).expect("only bytes that were sent are acknowledged");
                self.send_first = self.send_first.wrapping_add(count);
                if arrival.has_payload {
                    assert_eq!(segment.sequence, self.receive_next, "once and in order");
                    assert!(segment.payload.len() <= space);
                    let length = segment.payload.len() as u32;
                    self.receive_next = self.receive_next.wrapping_add(length);
                }
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_random::Random;

    #[test]
    fn any_events_keep_the_rules() {
        const ROUNDS: u64 = 3_000;
        let mut random = Random(1);
        for _ in 0..ROUNDS {
            let length = random.below(200);
            let events: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
            check_flow(&events);
        }
    }

    #[test]
    fn any_frame_is_refused_or_written_again() {
        const ROUNDS: u64 = 100_000;
        /// Where TCP's header has its length, and its options after that.
        const OPTIONS: u64 = 46;
        let mut random = Random(1);
        let valid = frames();
        for _ in 0..ROUNDS {
            let mut frame = random.pick(&valid).clone();
            for _ in 0..random.below(5) {
                let first = random.below(2) * OPTIONS;
                let at = first + random.below(frame.len() as u64 - first);
                frame[at as usize] = random.below(40) as u8 | (random.next() as u8 & 0xf0);
            }
            check_frame(&frame);
        }
    }
}
