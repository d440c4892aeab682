//! TCP may split and coalesce packets. The result is the same wherever the stream is split.

use lockstep_record::StreamNumber;
use lockstep_wire::soup::*;
use proptest::prelude::*;

/// A session's output, in an owned form that can be compared.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Output {
    Login(String, Result<u64, NumberError>),
    Data(Vec<u8>),
    Logout,
    Violation(Violation),
    Server(String),
    ClientViolation(ClientViolation),
}

/// Acts as the driver: unconsumed bytes are buffered and passed again with the next ones.
struct Receiver {
    session: ServerSession,
    tail: Vec<u8>,
    events: Vec<Output>,
    tail_max: usize,
}

impl Receiver {
    fn new() -> Self {
        Self { session: ServerSession::new(0, Timing::default()), tail: Vec::new(), events: Vec::new(), tail_max: 0 }
    }

    fn receive(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        let mut at = 0;
        loop {
            match self.session.handle_bytes(&self.tail[at..], 0) {
                Ok(Decoded { consumed: 0, .. }) => break,
                Ok(decoded) => {
                    at += decoded.consumed;
                    match decoded.input {
                        None => {}
                        Some(Input::Data(payload)) => {
                            self.events.push(Output::Data(payload.to_vec()));
                        }
                        Some(Input::Logout) => self.events.push(Output::Logout),
                        Some(Input::Login(login)) => {
                            let user = format!("{:?}", login.user());
                            self.events.push(Output::Login(user, login.number()));
                            self.session.login_accepted(&[b' '; 10], StreamNumber(1), 0, &mut [0; 64]).unwrap();
                        }
                    }
                }
                Err(violation) => {
                    self.events.push(Output::Violation(violation));
                    at = self.tail.len();
                    break;
                }
            }
        }
        self.tail.drain(..at);
        self.tail_max = self.tail_max.max(self.tail.len());
    }
}

fn client_stream(last: &[u8]) -> Vec<u8> {
    let mut stream = Vec::new();
    stream.extend_from_slice(b"\x00\x03+hi");
    stream.extend_from_slice(b"\x00\x2FLalice secret              7                   ");
    stream.extend_from_slice(b"\x00\x01R");
    stream.extend_from_slice(b"\x00\x0AUX\x00\x00\x00\x07\x00\x00\x00\x32");
    stream.extend_from_slice(b"\x00\x02UQ");
    stream.extend_from_slice(b"\x00\x01U");
    stream.extend_from_slice(b"\x00\x01R");
    stream.extend_from_slice(last);
    stream
}

fn events(pieces: &[&[u8]]) -> Vec<Output> {
    let mut receiver = Receiver::new();
    for piece in pieces {
        receiver.receive(piece);
    }
    assert!(receiver.tail_max < CLIENT_FRAME_LENGTH_MAX);
    receiver.events
}

fn expected(last: &[Output]) -> Vec<Output> {
    let mut events = vec![
        Output::Login("\"ALICE\"".into(), Ok(7)),
        Output::Data(b"X\x00\x00\x00\x07\x00\x00\x00\x32".to_vec()),
        Output::Data(b"Q".to_vec()),
        Output::Data(Vec::new()),
    ];
    events.extend_from_slice(last);
    events
}

fn endings() -> Vec<(&'static [u8], Output)> {
    let violation = |error| Output::Violation(Violation::Frame(error));
    vec![
        (b"\x00\x01O", Output::Logout),
        (b"\x00\x00U", violation(FrameError::ZeroLength)),
        (b"\x00\x01?", violation(FrameError::UnknownType(b'?'))),
        (b"\x00\x04Sabc", violation(FrameError::WrongDirection(b'S'))),
        (b"\xFF\xFFUxxxx", violation(FrameError::TooLong { length: 65537, length_max: CLIENT_FRAME_LENGTH_MAX })),
        (b"\x00\x02Rx", violation(FrameError::Length { packet_type: b'R', length: 2, expected: 1 })),
        (b"\x00\x2FLALICE SECRET                                 1", Output::Violation(Violation::SecondLogin)),
    ]
}

#[test]
fn split_at_every_byte() {
    for (last, ending) in endings() {
        let stream = client_stream(last);
        let expected = expected(&[ending]);
        assert_eq!(events(&[&stream]), expected);
        for cut in 0..=stream.len() {
            assert_eq!(events(&[&stream[..cut], &stream[cut..]]), expected, "cut at {cut}");
        }
        let bytes: Vec<&[u8]> = stream.chunks(1).collect();
        assert_eq!(events(&bytes), expected);
    }
}

/// A partial packet at the end of a stream produces no output, wherever it is truncated.
#[test]
fn truncated_packets_give_no_frame() {
    let stream = client_stream(b"\x00\x01O");
    let whole = events(&[&stream]);
    for end in 0..stream.len() {
        let part = events(&[&stream[..end]]);
        assert!(part.len() < whole.len());
        assert_eq!(part, whole[..part.len()], "ends at {end}");
    }
}

fn server_events(pieces: &[&[u8]]) -> Vec<Output> {
    let mut session = ClientSession::new(0, ClientTiming::default());
    let login = Login::new("alice", "secret", 0).unwrap();
    session.log_in(&login, 0, &mut [0; 64]).unwrap();
    let mut tail = Vec::new();
    let mut events = Vec::new();
    for piece in pieces {
        tail.extend_from_slice(piece);
        let mut at = 0;
        loop {
            match session.handle_bytes(&tail[at..], 0) {
                Ok(ClientDecoded { consumed: 0, .. }) => break,
                Ok(decoded) => {
                    at += decoded.consumed;
                    events.extend(decoded.input.map(|input| Output::Server(format!("{input:?}"))));
                }
                Err(violation) => {
                    events.push(Output::ClientViolation(violation));
                    at = tail.len();
                    break;
                }
            }
        }
        tail.drain(..at);
    }
    events
}

#[test]
fn server_stream_split_at_every_byte() {
    let mut stream = Vec::new();
    stream.extend_from_slice(b"\x00\x06+hello");
    stream.extend_from_slice(b"\x00\x1FA     SESS1                   3");
    stream.extend_from_slice(b"\x00\x0BSS\x00\x00\x00\x00\x00\x00\x00\x01S");
    stream.extend_from_slice(b"\x00\x01H");
    stream.extend_from_slice(b"\x00\x02Sx\x00\x02Ux\x00\x02Sy");
    stream.extend_from_slice(b"\x00\x01Z");
    let expected = server_events(&[&stream]);
    assert_eq!(expected.len(), 7);
    for cut in 0..=stream.len() {
        assert_eq!(server_events(&[&stream[..cut], &stream[cut..]]), expected);
    }
    let bytes: Vec<&[u8]> = stream.chunks(1).collect();
    assert_eq!(server_events(&bytes), expected);
}

proptest! {
    #![proptest_config(crate::many_cases())]

    /// Several splits at once, including in invalid streams.
    #[test]
    fn split_anywhere(
        ending in 0..7usize,
        garbage in prop::collection::vec(any::<u8>(), 0..40),
        mut cuts in prop::collection::vec(0..200usize, 0..12),
    ) {
        let (last, _) = endings()[ending].clone();
        let mut stream = client_stream(last);
        let keep = stream.len() - (garbage.len() % stream.len());
        stream.truncate(keep);
        stream.extend_from_slice(&garbage);
        cuts.retain(|cut| *cut <= stream.len());
        cuts.sort_unstable();
        let mut pieces = Vec::new();
        let mut at = 0;
        for cut in cuts {
            pieces.push(&stream[at..cut]);
            at = cut;
        }
        pieces.push(&stream[at..]);
        prop_assert_eq!(events(&pieces), events(&[&stream]));
    }
}
