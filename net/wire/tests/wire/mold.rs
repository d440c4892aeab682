//! MoldUDP64 packets against bytes written by hand from the specification.

use crate::concat;
use lockstep_wire::mold::{self, MoldError, Packet, PacketBuilder, Request};

const SESSION: &[u8; 10] = b"000010059D";
const NUMBER: &[u8] = &[0, 0, 0, 0, 0, 0, 1, 2];

fn two_messages() -> Vec<u8> {
    concat(&[SESSION, NUMBER, &[0, 2], &[0, 3], b"abc", &[0, 0]])
}

#[test]
fn packet_has_the_bytes_of_the_specification() {
    let mut builder = PacketBuilder::new(SESSION, 258);
    assert!(builder.push(b"abc") && builder.push(b""));
    assert_eq!(builder.as_bytes(), two_messages());

    let packet = Packet::parse(builder.as_bytes()).unwrap();
    assert_eq!(&packet.session(), SESSION);
    assert_eq!((packet.number(), packet.next_number()), (258, 260));
    assert_eq!(packet.messages().collect::<Vec<_>>(), [&b"abc"[..], b""]);
}

#[test]
fn heartbeat_and_end_of_session_take_no_numbers() {
    let heartbeat = mold::heartbeat(SESSION, 258);
    let end = mold::end_of_session(SESSION, 258);
    assert_eq!(heartbeat[..], concat(&[SESSION, NUMBER, &[0, 0]]));
    assert_eq!(end[..], concat(&[SESSION, NUMBER, &[0xFF, 0xFF]]));
    for (bytes, is_end) in [(heartbeat, false), (end, true)] {
        let packet = Packet::parse(&bytes).unwrap();
        assert_eq!(packet.is_end_of_session(), is_end);
        assert_eq!((packet.count(), packet.next_number()), (0, 258));
    }
}

#[test]
fn request_has_the_bytes_of_the_specification() {
    let request = Request { session: *SESSION, number: 258, count: 772 };
    let bytes = concat(&[SESSION, NUMBER, &[3, 4]]);
    assert_eq!(request.encode()[..], bytes);
    assert_eq!(Request::parse(&bytes), Ok(request));
    assert_eq!(Request::parse(&two_messages()), Err(MoldError::Trailing(7)));
}

#[test]
fn full_packet_refuses_a_message_and_the_next_continues_its_numbers() {
    let mut builder = PacketBuilder::new(SESSION, 1);
    while builder.push(&[7; 44]) {}
    assert_eq!(builder.as_bytes().len(), mold::PACKET_LENGTH_MAX);
    assert_eq!(Packet::parse(builder.as_bytes()).unwrap().count(), 30);
    builder.begin_next();
    assert_eq!(builder.as_bytes(), mold::heartbeat(SESSION, 31));
}

#[test]
fn malformed_packets_are_rejected_whole() {
    let good = two_messages();
    for length in 0..good.len() {
        let count = 2;
        let complete = u16::from(length >= 25);
        let expected = match length {
            ..20 => MoldError::Short(length),
            _ => MoldError::Truncated { count, complete },
        };
        assert_eq!(Packet::parse(&good[..length]), Err(expected));
    }
    let long = concat(&[&good, &[0, 0]]);
    assert_eq!(Packet::parse(&long), Err(MoldError::Trailing(2)));
    for number in [0, u64::MAX] {
        let bytes = concat(&[SESSION, &number.to_be_bytes(), &[0, 1], &[0, 0]]);
        assert_eq!(Packet::parse(&bytes), Err(MoldError::Number(number)));
    }
}
