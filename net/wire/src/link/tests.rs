//! The bytes of version 1, which never change, and the handshake under attack.

use super::*;
use proptest::prelude::*;
use std::string::String;
use std::vec::Vec;

/// Not a MAC, but any change of one byte changes it. `lockstep-pipeline` tests the real one.
struct Checksum(u8);

impl Key for Checksum {
    fn fingerprint(&self) -> u64 {
        self.0.into()
    }

    fn mac(&self, message: &[u8]) -> Mac {
        let step = |sum: u8, byte: &u8| sum.wrapping_mul(31).wrapping_add(*byte);
        [message.iter().fold(self.0, step); 32]
    }

    fn verify(&self, message: &[u8], mac: &Mac) -> bool {
        self.mac(message) == *mac
    }
}

const KEY: Checksum = Checksum(1);
const HELLO: Hello = Hello { fingerprint: 1, nonce: [2; 16], instance: 3, stale_after_ns: 4, partition: 0 };

fn encoded(encode: impl FnOnce(&mut [u8]) -> usize) -> Vec<u8> {
    let mut bytes = [0; PACKET_LENGTH_MAX];
    let length = encode(&mut bytes);
    bytes[..length].to_vec()
}

fn hex(text: &str) -> Vec<u8> {
    let digits: String = text.split_whitespace().collect();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn frame(bytes: &[u8]) -> Frame<'_> {
    split(bytes).unwrap().unwrap()
}

/// The packet with a field of a later release.
fn extended(packet: &[u8]) -> Vec<u8> {
    let mut packet = [packet, &[0xee]].concat();
    packet[1] += 1;
    packet
}

fn challenge(hello: &[u8]) -> (Transcript, Vec<u8>) {
    let mut bytes = [0; PACKET_LENGTH_MAX];
    let (transcript, length) = Transcript::challenge(&KEY, &frame(hello), 1, [5; 16], &mut bytes);
    (transcript, bytes[..length].to_vec())
}

#[test]
fn packets_have_the_bytes_of_version_1_and_tolerate_more_fields() {
    let refused = |reason| NodePacket::Refused { reason, text: "no" };
    let status = NodePacket::Status(Status { node: 1, promotions: 2, term: 3 });
    let address = NodePacket::Address { index: 1, count: 2, node: 3, address: "a:1" };
    let confirmed = NodePacket::Confirmed { token: 1, applied: 2 };
    let upgrade = NodePacket::Upgrade(Upgrade { binary: 1, is_on_probation: true, failed_ms_ago: Some(2) });
    for (packet, bytes) in [
        (refused(Refusal::Session(7)), "0007 87 0107 0002 6e6f"),
        (refused(Refusal::NotLeader), "0007 87 0200 0002 6e6f"),
        (refused(Refusal::Key), "0007 87 0300 0002 6e6f"),
        (refused(Refusal::Other), "0007 87 0400 0002 6e6f"),
        (NodePacket::Opened { session: 1 }, "0005 88 00000001"),
        (NodePacket::Resumed { applied: 1 }, "0009 89 0000000000000001"),
        (status, "0013 8a 0000000000000001 0002 0000000000000003"),
        (address, "0010 8b 01 02 0000000000000003 0003 613a31"),
        (confirmed, "0011 8c 0000000000000001 0000000000000002"),
        (NodePacket::Upgrade(Upgrade::default()), "000e c3 0000000000000000 00 ffffffff"),
        (upgrade, "000e c3 0000000000000001 01 00000002"),
    ] {
        let bytes = hex(bytes);
        assert_eq!(encoded(|out| packet.encode(out)), bytes);
        assert_eq!(NodePacket::parse(&frame(&bytes)), Ok(packet));
        assert_eq!(NodePacket::parse(&frame(&extended(&bytes))), Ok(packet));
    }
    for (packet, bytes) in [
        (GatewayPacket::StaleRequest(b"Q"), "0002 85 51"),
        (GatewayPacket::ClientGone(Departure::Lost), "0002 86 01"),
        (GatewayPacket::ClientGone(Departure::TimedOut), "0002 86 02"),
        (GatewayPacket::ClientGone(Departure::Violation), "0002 86 03"),
        (GatewayPacket::ClientGone(Departure::GatewayStop), "0002 86 04"),
        (GatewayPacket::Release([1, 2, 3]), "0007 c1 0001 0002 0003"),
        (GatewayPacket::ClientsMax(1024), "0005 c4 00000400"),
        (GatewayPacket::UpgradeQuery(1), "0009 c2 0000000000000001"),
    ] {
        let bytes = hex(bytes);
        assert_eq!(encoded(|out| packet.encode(out)), bytes);
        assert_eq!(GatewayPacket::parse(&frame(&bytes)), Ok(packet));
    }
}

#[test]
fn unknown_types_are_relayed_refused_or_ignored_by_their_range() {
    let [soup, unknown, ignorable] = [[0, 1, 0x7f], [0, 1, 0xbf], [0, 1, 0xc0]];
    let soup = frame(&soup);
    let unknown = frame(&unknown);
    let ignorable = frame(&ignorable);
    let unexpected = LinkError::Unexpected(0xbf);
    assert_eq!(NodePacket::parse(&soup), Ok(NodePacket::Soup(soup)));
    assert_eq!(NodePacket::parse(&unknown), Err(unexpected));
    assert_eq!(NodePacket::parse(&ignorable), Ok(NodePacket::Ignored));
    assert_eq!(GatewayPacket::parse(&unknown), Err(unexpected));
    assert_eq!(GatewayPacket::parse(&ignorable), Ok(GatewayPacket::Ignored));
    let reason = Refusal::Other;
    let text = "";
    let refused = NodePacket::Refused { reason, text };
    assert_eq!(NodePacket::parse(&frame(&hex("0005 87 0900 0000"))), Ok(refused));
    let gone = GatewayPacket::ClientGone(Departure::Lost);
    assert_eq!(GatewayPacket::parse(&frame(&hex("0003 86 09 ee"))), Ok(gone));
}

#[test]
fn a_hello_ends_with_its_partition() {
    let hello = Hello { partition: 5, ..HELLO };
    let bytes = hex("002f 80 0001 0001 0000000000000001 02020202020202020202020202020202 \
        0000000000000003 0000000000000004 0005");
    assert_eq!(encoded(|out| hello.encode(out)), bytes);
    assert_eq!(Hello::parse(&frame(&extended(&bytes))), Ok((hello, 1)));
}

#[test]
fn the_newest_common_version_is_chosen() {
    let mut hello = extended(&encoded(|out| HELLO.encode(out)));
    hello[6] = 9;
    assert_eq!(Hello::parse(&frame(&hello)), Ok((HELLO, VERSION_MAX)));
    hello[4] = 8;
    let error = LinkError::Version { min: 8, max: 9 };
    assert_eq!(Hello::parse(&frame(&hello)), Err(error));
}

#[test]
fn every_changed_byte_of_a_handshake_is_refused() {
    let hello = encoded(|out| HELLO.encode(out));
    let (node, sent) = challenge(&hello);
    assert_eq!(Transcript::verify(&KEY, &HELLO, &frame(&sent)), Ok(node));
    let other = Transcript::verify(&Checksum(2), &HELLO, &frame(&sent));
    assert_eq!(other, Err(LinkError::Mac));
    let request = Request::Resume { token: 6, session: 7, next_number: 8, client: "[2001:db8::1]:9".parse().unwrap() };
    let bytes = encoded(|out| node.encode_request(&KEY, &request, out));
    assert_eq!(node.parse_request(&KEY, &frame(&bytes)), Ok(request));
    let changed = |bytes: &[u8], at: usize| {
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 1;
        bytes
    };
    for at in 3..hello.len() {
        let (_, sent) = challenge(&changed(&hello, at));
        assert!(Transcript::verify(&KEY, &HELLO, &frame(&sent)).is_err());
    }
    for at in 2..sent.len() {
        assert!(Transcript::verify(&KEY, &HELLO, &frame(&changed(&sent, at))).is_err());
    }
    for at in 2..bytes.len() {
        assert!(node.parse_request(&KEY, &frame(&changed(&bytes, at))).is_err());
    }
}

proptest! {
    #[test]
    fn arbitrary_packets_never_panic(packet_type in 0x7f..0x8e_u8, payload: Vec<u8>) {
        let frame = Frame { packet_type, payload: &payload };
        let (transcript, _) = challenge(&encoded(|out| HELLO.encode(out)));
        let _ = (NodePacket::parse(&frame), GatewayPacket::parse(&frame), Hello::parse(&frame));
        let _ = (Transcript::verify(&KEY, &HELLO, &frame), transcript.parse_request(&KEY, &frame));
    }
}
