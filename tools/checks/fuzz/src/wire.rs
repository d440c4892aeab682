//! Fuzz targets for SoupBinTCP framing and sessions, and for OUCH messages.

use crate::bytes::{Aligned, Script};
use lockstep_record::{ConnectionEpoch, Gateway, RECORD_LENGTH_MAX, Record, SessionId, Source};
use lockstep_record::{StreamNumber, event::LoginRejectReason};
use lockstep_wire::ouch::{self, Inbound, Outbound, inbound};
use lockstep_wire::soup::{self, ClientSession, ServerSession, packet_type, reject_code};

pub(crate) fn packet(kind: u8, payload: &[u8]) -> Vec<u8> {
    let mut packet = ((payload.len() + 1) as u16).to_be_bytes().to_vec();
    packet.push(kind);
    packet.extend_from_slice(payload);
    packet
}

fn login(number: u64) -> Vec<u8> {
    let login = soup::Login::new("ALICE", "SECRET", number).expect("legal credentials");
    let mut out = [0; soup::LOGIN_REQUEST_FRAME_LENGTH];
    let sent = ClientSession::new(0, Default::default()).log_in(&login, 0, &mut out);
    assert_eq!(sent, Some(out.len()));
    out.to_vec()
}

fn login_accepted(number: u64) -> Vec<u8> {
    let mut out = [0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
    soup::encode_login_accepted(b"  20261121", number, &mut out);
    out.to_vec()
}

/// An OUCH System Event: its type, a timestamp and the event code.
const END_OF_DAY: &[u8] = b"S12345678E";
/// The value of every byte in the fields of a seed message.
const FILLER: u8 = b'A';

/// Valid messages of a client, one of each type, some with options.
fn inbound_messages() -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for &(kind, fixed) in Inbound::MESSAGES {
        let mut message = vec![FILLER; fixed];
        message[0] = kind;
        if ![inbound::CancelOrder::TYPE, inbound::ModifyOrder::TYPE, inbound::AccountQuery::TYPE].contains(&kind) {
            message[fixed - 2..].fill(0);
        } else {
            all.push(message.clone());
            message.extend_from_slice(&[0, 0]);
        }
        all.push(message.clone());
        let options = [&[5, 3, 0, 0, 0, 9, 2, 28, 7, 5, 2][..], b"LIME", &[9, 200, 0, 0, 0, 0, 0, 0, 0, 1]].concat();
        let length = message.len();
        message[length - 2..].copy_from_slice(&(options.len() as u16).to_be_bytes());
        message.extend_from_slice(&options);
        all.push(message);
    }
    all
}

fn outbound_messages() -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for &(kind, fixed) in Outbound::MESSAGES {
        let mut message = vec![1; fixed];
        message[0] = kind;
        all.push(message.clone());
        message[fixed - 2..].fill(0);
        all.push(message);
    }
    all
}

/// Every frame that is split from the input encodes to the same bytes.
pub mod soup_split {
    use super::*;

    fn check(frame: &soup::Frame<'_>, bytes: &[u8]) {
        let whole = packet(frame.packet_type, frame.payload);
        assert_eq!(frame.length(), whole.len());
        assert_eq!(&bytes[..whole.len()], whole);
    }

    pub fn run(data: &[u8]) {
        let mut rest = data;
        while let Ok(Some(frame)) = soup::split_client(rest) {
            check(&frame, rest);
            assert!(frame.length() <= soup::CLIENT_FRAME_LENGTH_MAX);
            if let Ok(soup::ClientPacket::Login(request)) = soup::ClientPacket::from_frame(&frame) {
                let _ = (request.user(), request.password(), request.session(), request.number());
                let peer = std::net::SocketAddr::from(([127, 0, 0, 1], 9));
                let _ = request.to_command(1, peer);
            }
            rest = &rest[frame.length()..];
        }
        rest = data;
        while let Ok(Some(frame)) = soup::split_server(rest) {
            check(&frame, rest);
            assert!(frame.length() <= soup::SERVER_FRAME_LENGTH_MAX);
            let text = String::from_utf8_lossy(frame.payload);
            assert!(soup::PermanentRefusal::parse(&text).is_none() || soup::RetainedSession::parse(&text).is_none());
            if let Ok(soup::ServerPacket::LoginAccepted(accepted)) = soup::ServerPacket::from_frame(&frame)
                && let Ok(number) = accepted.number()
            {
                let mut out = [0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
                soup::encode_login_accepted(&accepted.session(), number, &mut out);
                let Ok(Some(again)) = soup::split_server(&out) else { panic!("own packet") };
                let again = soup::ServerPacket::from_frame(&again);
                let Ok(soup::ServerPacket::LoginAccepted(again)) = again else { panic!("own A") };
                assert_eq!((again.session(), again.number()), (accepted.session(), Ok(number)));
            }
            rest = &rest[frame.length()..];
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut all = vec![
            login(1),
            login_accepted(7),
            packet(packet_type::DEBUG, b"retained session 20261217"),
            packet(packet_type::DEBUG, b"unknown session 20261217B at sequence number 9: it ended before 7"),
            packet(packet_type::CLIENT_HEARTBEAT, b""),
        ];
        all.extend([
            packet(packet_type::END_OF_SESSION, b""),
            packet(packet_type::LOGIN_REJECTED, &[reject_code::NOT_AUTHORIZED]),
            packet(packet_type::LOGOUT_REQUEST, b""),
        ]);
        all.push([login(0), packet(packet_type::UNSEQUENCED_DATA, &[inbound::AccountQuery::TYPE])].concat());
        all.push([login_accepted(1), packet(packet_type::SEQUENCED_DATA, END_OF_DAY)].concat());
        all
    }
}

/// The events of one side of a session, for comparing different fragmentations of one input.
type Trace = Vec<String>;

/// Splits the input into fragments with lengths from the script (0 = the rest).
fn pieces<'a>(mut cuts: Script<'_>, bytes: &'a [u8]) -> Vec<&'a [u8]> {
    let mut rest = bytes;
    let mut all = Vec::new();
    while !rest.is_empty() {
        let cut = usize::from(cuts.u8());
        let length = if cut == 0 { rest.len() } else { cut.min(rest.len()) };
        let (piece, after) = rest.split_at(length);
        all.push(piece);
        rest = after;
    }
    all
}

/// The first byte is the number of bytes that hold fragment lengths. The remainder is the stream.
fn cuts_and_stream(data: &[u8]) -> (Script<'_>, &[u8]) {
    let mut script = Script(data);
    let count = usize::from(script.u8() % 32);
    let cuts = Script(script.take(count));
    (cuts, script.0)
}

fn with_cuts(streams: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let cuts = [[3, 1, 2, 3].as_slice(), &[0], &[2, 49, 1]];
    let one = |stream: &Vec<u8>| cuts.map(|cut| [cut, stream].concat());
    streams.iter().flat_map(one).collect()
}

/// The server side of a session is independent of fragmentation, and stays closed after invalid
/// input.
pub mod soup_server {
    use super::*;

    fn play(pieces: &[&[u8]], accept: bool) -> Trace {
        let mut session = ServerSession::new(0, soup::Timing::default());
        let mut trace = Trace::new();
        let mut held = Vec::new();
        let mut now = 0;
        for piece in pieces {
            now += 1;
            held.extend_from_slice(piece);
            loop {
                let mut out = [0; soup::DEBUG_PACKET_LENGTH_MAX];
                let mut response = None;
                let consumed = match session.handle_bytes(&held, now) {
                    Ok(taken) => {
                        match &taken.input {
                            Some(soup::Input::Login(request)) => response = Some(request.session()),
                            Some(input) => trace.push(format!("{input:?}")),
                            None => {}
                        }
                        taken.consumed
                    }
                    Err(violation) => {
                        let length = violation.encode_response(&mut out);
                        assert!(length <= soup::DEBUG_PACKET_LENGTH_MAX);
                        assert_eq!(session.state(), soup::State::Ended);
                        trace.push(format!("{violation}"));
                        break;
                    }
                };
                held.drain(..consumed);
                if let Some(name) = response {
                    trace.push("login".into());
                    let number = StreamNumber(1);
                    let sent = if accept {
                        session.login_accepted(&name, number, now, &mut out)
                    } else {
                        session.login_rejected(LoginRejectReason::NotAuthorized, &mut out)
                    };
                    assert!(sent.is_some());
                }
                if consumed == 0 || held.is_empty() {
                    break;
                }
            }
            if session.state() == soup::State::Ended {
                break;
            }
            let _ = (session.deadline_ns(), session.poll_timer(now, now));
        }
        trace.push(format!("{:?}", session.state()));
        trace
    }

    pub fn run(data: &[u8]) {
        let (cuts, stream) = cuts_and_stream(data);
        let accept = stream.len() % 5 != 0;
        let whole = play(&[stream], accept);
        assert_eq!(play(&pieces(cuts, stream), accept), whole, "fragmentation changed the result");
        let bytes: Vec<&[u8]> = stream.chunks(1).collect();
        assert_eq!(play(&bytes, accept), whole, "single bytes changed the result");
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let data = [
            login(1),
            packet(packet_type::UNSEQUENCED_DATA, &[inbound::AccountQuery::TYPE]),
            packet(packet_type::CLIENT_HEARTBEAT, b""),
            packet(packet_type::LOGOUT_REQUEST, b""),
        ]
        .concat();
        let wrong = [
            packet(packet_type::UNSEQUENCED_DATA, &[inbound::AccountQuery::TYPE]),
            login(1),
            [login(1), login(2)].concat(),
            vec![0, 0, 0],
        ];
        with_cuts(&[vec![data], wrong.to_vec()].concat())
    }
}

/// The client side of a session is independent of fragmentation, and counts every sequenced packet
/// once.
pub mod soup_client {
    use super::*;

    fn play(pieces: &[&[u8]]) -> Trace {
        let mut session = ClientSession::new(0, Default::default());
        let request = soup::Login::new("ALICE", "SECRET", 1).expect("legal credentials");
        let _ = session.log_in(&request, 0, &mut [0; 64]);
        let mut trace = Trace::new();
        let mut held = Vec::new();
        let mut now = 0;
        'pieces: for piece in pieces {
            now += 1;
            held.extend_from_slice(piece);
            while !held.is_empty() && session.state() != soup::ClientState::Ended {
                let next = session.next_number();
                let consumed = match session.handle_bytes(&held, now) {
                    Ok(taken) => {
                        if let Some(soup::ServerInput::Sequenced { number, .. }) = taken.input {
                            assert_eq!(number, next);
                        }
                        trace.extend(taken.input.map(|input| format!("{input:?}")));
                        taken.consumed
                    }
                    Err(violation) => {
                        trace.push(format!("{violation}"));
                        break 'pieces;
                    }
                };
                held.drain(..consumed);
                if consumed == 0 {
                    break;
                }
            }
            let _ = session.poll_timer(now);
        }
        trace.push(format!("{:?} {:?}", session.state(), session.next_number()));
        trace
    }

    pub fn run(data: &[u8]) {
        let (cuts, stream) = cuts_and_stream(data);
        let whole = play(&[stream]);
        assert_eq!(play(&pieces(cuts, stream)), whole, "fragmentation changed the result");
        let bytes: Vec<&[u8]> = stream.chunks(1).collect();
        assert_eq!(play(&bytes), whole, "single bytes changed the result");
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let day = [
            login_accepted(u64::MAX),
            packet(packet_type::SEQUENCED_DATA, b"x"),
            packet(packet_type::END_OF_SESSION, b""),
        ]
        .concat();
        let usual = [
            login_accepted(3),
            packet(packet_type::SERVER_HEARTBEAT, b""),
            packet(packet_type::SEQUENCED_DATA, END_OF_DAY),
        ]
        .concat();
        with_cuts(&[
            day,
            usual,
            packet(packet_type::LOGIN_REJECTED, &[reject_code::SESSION_NOT_AVAILABLE]),
            packet(packet_type::SEQUENCED_DATA, b"early"),
        ])
    }
}

/// Any payload from a client: encoding the decoded message gives the same bytes, and its record has every option.
pub mod ouch_inbound {
    use super::*;

    pub fn run(data: &[u8]) {
        let mut out = [0; RECORD_LENGTH_MAX];
        let source = Source { session: SessionId(3), epoch: ConnectionEpoch(2), gateway: Gateway(1) };
        let message = match Inbound::parse(data) {
            Ok(message) => message,
            Err(error) => {
                assert_eq!(ouch::write_command(data, source, &mut out).err(), Some(error));
                return;
            }
        };
        let mut again = [0; ouch::INBOUND_LENGTH_MAX];
        let length = message.encode(&mut again);
        assert_eq!(&again[..length], data);
        assert_eq!(message.length(), data.len());
        let written = message.write_record(source, &mut out);
        assert_eq!(written, message.record_length());
        assert!(written <= ouch::COMMAND_RECORD_LENGTH_MAX);
        let aligned = Aligned::copy(&out[..written]);
        let (record, rest) = Record::parse(aligned.bytes()).expect("our own record");
        assert!(rest.is_empty());
        assert_eq!(record.header().source, source);
        assert_eq!(record.parts().count(), message.appendage().elements().count());
        for (part, element) in record.parts().zip(message.appendage().elements()) {
            assert_eq!(usize::from(part.tag.0), usize::from(element.tag.0));
            assert_eq!(part.value.len(), element.bytes.len());
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        inbound_messages()
    }
}

/// Any payload from a venue: encoding the decoded message gives the same bytes.
pub mod ouch_outbound {
    use super::*;

    pub fn run(data: &[u8]) {
        if let Ok(message) = Outbound::parse(data) {
            let mut again = vec![0; data.len() + 64];
            let length = message.encode(&mut again);
            assert_eq!(&again[..length], data);
            let _ = message.appendage().user_ref_idx();
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        outbound_messages()
    }
}

/// A prefix of a PROXY protocol header is either incomplete or parses like the whole header.
pub mod proxy_header {
    use lockstep_wire::proxy::{PROXY_HEADER_LENGTH_MAX, PROXY_HEADER_PREFIX_LENGTH, ProxyHeader};

    pub fn run(data: &[u8]) {
        let whole = ProxyHeader::parse(data);
        if let Ok(Some(header)) = whole {
            assert!((16..=PROXY_HEADER_LENGTH_MAX).contains(&header.length));
        }
        assert!(whole != Ok(None) || data.len() < PROXY_HEADER_PREFIX_LENGTH);
        for cut in 0..data.len().min(PROXY_HEADER_PREFIX_LENGTH) {
            let part = ProxyHeader::parse(&data[..cut]);
            assert!(part == Ok(None) || part == whole, "{part:?} and {whole:?}");
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let signature = b"\r\n\r\n\0\r\nQUIT\n";
        let rests: [&[u8]; 3] = [
            b"\x21\x11\0\x0c\xc0\0\x02\x01\x0a\0\0\x01\x30\x39\0\x50",
            &[&[0x21, 0x21, 0, 40][..], &[7; 40]].concat(),
            b"\x20\0\0\0",
        ];
        rests.map(|rest| [&signature[..], rest].concat()).to_vec()
    }
}
