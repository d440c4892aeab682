//! Fuzz targets for market data: MoldUDP64 packets.

use lockstep_wire::mold::{self, Packet, PacketBuilder, Request};

const SESSION: &[u8; 10] = b"  20261121";

/// A datagram that is accepted encodes to the same bytes.
pub mod mold_packet {
    use super::*;

    pub fn run(data: &[u8]) {
        if let Ok(request) = Request::parse(data) {
            assert_eq!(request.encode(), data);
        }
        let Ok(packet) = Packet::parse(data) else {
            return;
        };
        assert_eq!(packet.messages().count(), usize::from(packet.count()));
        let session = packet.session();
        let number = packet.number();
        if packet.is_end_of_session() {
            assert_eq!(mold::end_of_session(&session, number), data);
            return;
        }
        let mut builder = PacketBuilder::new(&session, number);
        let fits = packet.messages().all(|message| builder.push(message));
        assert_eq!(fits, data.len() <= mold::PACKET_LENGTH_MAX);
        assert!(!fits || builder.as_bytes() == data);
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut builder = PacketBuilder::new(SESSION, 7);
        assert!(builder.push(b"first") && builder.push(b""));
        vec![
            builder.as_bytes().to_vec(),
            mold::heartbeat(SESSION, 1).to_vec(),
            mold::end_of_session(SESSION, 9).to_vec(),
        ]
    }
}

/// A message that is accepted encodes to the bytes of its known fields.
pub mod drop_copy_message {
    use lockstep_wire::drop_copy::{Balance, Message, Report, Settlement, SystemEvent, Transfer};

    pub fn run(data: &[u8]) {
        match Message::parse(data) {
            Ok(Message::Report(view)) => match view.fee() {
                Some(fee) => assert!(data.starts_with(&view.values().encode_with_fee(fee))),
                None => assert!(data.starts_with(&view.values().encode())),
            },
            Ok(Message::Transfer(view)) => assert!(data.starts_with(&view.values().encode())),
            Ok(Message::Balance(view)) => assert!(data.starts_with(&view.values().encode())),
            Ok(Message::Outcome(view)) => assert!(data[1..].starts_with(&view.values().encode()[1..])),
            Ok(Message::Settlement(view)) => assert!(data.starts_with(&view.values().encode())),
            Ok(Message::SystemEvent(view)) => assert!(data.starts_with(&view.values().encode())),
            Ok(Message::Unknown(letter)) => assert_eq!(letter, data[0]),
            Err(_) => assert!(data.len() < Report::LENGTH),
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        vec![
            vec![Report::TYPE; Report::LENGTH],
            vec![Report::TYPE; Report::LENGTH_WITH_FEE + 8],
            vec![Transfer::TYPE; Transfer::LENGTH],
            vec![Balance::TYPE; Balance::LENGTH],
            vec![Settlement::TYPE; Settlement::LENGTH],
            vec![SystemEvent::TYPE; SystemEvent::LENGTH],
        ]
    }
}

/// An ITCH or snapshot message that is accepted encodes to the bytes of its known fields.
pub mod itch_message {
    use lockstep_wire::itch::{AddOrder, EndOfSnapshot, InstrumentReference, Message};

    pub fn run(data: &[u8]) {
        let mut out = [0; InstrumentReference::LENGTH];
        if let Ok(message) = Message::parse(data) {
            let length = message.encode(&mut out);
            assert_eq!(&out[..length], data);
        }
        if let Ok(reference) = InstrumentReference::parse(data) {
            let length = reference.encode(&mut out);
            assert!(data.starts_with(&out[..InstrumentReference::LENGTH_MIN]));
            assert_eq!(InstrumentReference::parse(&out[..length]), Ok(reference));
        }
        if let Ok(end) = EndOfSnapshot::parse(data) {
            // The padding may differ.
            let length = end.encode(&mut out);
            assert_eq!(EndOfSnapshot::parse(&out[..length]), Ok(end));
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        vec![
            vec![AddOrder::TYPE; AddOrder::LENGTH],
            vec![InstrumentReference::TYPE; InstrumentReference::LENGTH + 8],
            b"G                  42".to_vec(),
        ]
    }
}
