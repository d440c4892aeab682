//! A minimal FIX client and a harness without I/O, for tests, benches and fuzz targets. They panic on anything
//! unexpected.
//!
//! Messages are written with `|` for the delimiter, and without BeginString, BodyLength and CheckSum.

use crate::message::{Frame, Message};
use crate::output::Output;
use crate::session::{Sender, Settings};
use crate::time::{Now, SECOND_NS, format_timestamp};
use ironfix_tagvalue::calculate_checksum;
use std::fmt;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

pub const COMP_ID: &str = "LOCKSTEP";
/// Generous, for an overloaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Frames `fields`, which are not checked.
pub fn encode(fields: &str) -> Vec<u8> {
    frame(format!("{fields}|").replace('|', "\x01").as_bytes())
}

/// Frames any bytes as the body of a message.
pub fn frame(body: &[u8]) -> Vec<u8> {
    let mut frame = format!("8=FIX.4.4\x019={}\x01", body.len()).into_bytes();
    frame.extend_from_slice(body);
    frame.extend_from_slice(format!("10={:03}\x01", calculate_checksum(&frame)).as_bytes());
    frame
}

/// As [`encode`], with a header after the first field, which is MsgType.
pub fn encode_from(user: &str, seq_num: u64, unix_ns: u64, fields: &str) -> Vec<u8> {
    let (msg_type, body) = fields.split_at(fields.find('|').unwrap_or(fields.len()));
    let time = format_timestamp(unix_ns);
    encode(&format!("{msg_type}|34={seq_num}|49={user}|52={}|56={COMP_ID}{body}", time.escape_ascii()))
}

#[track_caller]
pub fn decode(bytes: &[u8]) -> Message<'_> {
    match Frame::split(bytes) {
        Frame::Message(message) => message,
        other => panic!("{other:?}: {}", bytes.escape_ascii()),
    }
}

pub fn settings() -> Settings {
    Settings { comp_id: COMP_ID.to_owned(), resend_buffer_bytes: 1 << 20, stale_after_ns: SECOND_NS, partition: 0 }
}

/// A message from the translator. It is displayed without framing, CompIDs, MsgSeqNum and sending times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Received(pub Vec<(u32, String)>);

impl Received {
    pub fn new(message: &Message) -> Self {
        Self(message.fields().iter().map(|(tag, value)| (*tag, String::from_utf8_lossy(value).into_owned())).collect())
    }

    /// `bytes` must consist of whole, valid messages.
    #[track_caller]
    pub fn all(mut bytes: &[u8]) -> Vec<Self> {
        let mut all = Vec::new();
        while !bytes.is_empty() {
            let message = decode(bytes);
            all.push(Self::new(&message));
            bytes = &bytes[message.frame().len()..];
        }
        all
    }

    pub fn get(&self, tag: u32) -> Option<&str> {
        self.0.iter().find(|field| field.0 == tag).map(|field| field.1.as_str())
    }

    pub fn seq_num(&self) -> u64 {
        self.get(34).and_then(|it| it.parse().ok()).expect("a MsgSeqNum")
    }

    /// Asserts that the message has these fields, among others.
    #[track_caller]
    pub fn assert_has(&self, fields: &str) -> &Self {
        for (tag, value) in fields.split('|').map(|field| field.split_once('=').expect("tag=value")) {
            assert_eq!(self.get(tag.parse().expect("a tag")), Some(value), "tag {tag} of {}: {self}", self.seq_num());
        }
        self
    }
}

impl fmt::Display for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.iter().filter(|field| !matches!(field.0, 8 | 9 | 34 | 49 | 52 | 56 | 122));
        f.write_str(&Vec::from_iter(shown.map(|(tag, value)| format!("{tag}={value}"))).join("|"))
    }
}

/// Collects what is written to an [`Output`].
#[derive(Debug)]
pub struct Harness {
    client: Sender,
    requests: Vec<u8>,
    pub now: Now,
    pub stale_after_ns: u64,
    pub partition: u8,
}

impl Default for Harness {
    /// The time is 2026-01-05 12:00:00 UTC.
    fn default() -> Self {
        let now = Now { unix_ns: 1_767_614_400 * SECOND_NS, monotonic_ns: 0 };
        Self {
            client: Sender::fresh(&settings(), b"USER"),
            requests: Vec::new(),
            now,
            stale_after_ns: SECOND_NS,
            partition: 0,
        }
    }
}

impl Harness {
    pub fn output(&mut self) -> Output<'_> {
        Output {
            client: &mut self.client,
            requests: &mut self.requests,
            now: self.now,
            stale_after_ns: self.stale_after_ns,
            partition: self.partition,
            waited_ns: 0,
            is_possible_resend: false,
            sends_only_fills: false,
        }
    }

    pub fn take_fix(&mut self) -> Vec<Received> {
        Received::all(&self.client.take_unwritten(self.now))
    }

    /// The OUCH requests, without their packet headers.
    pub fn take_ouch(&mut self) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        let mut rest = &self.requests[..];
        while let [high, low, packet @ ..] = rest {
            let (packet, next) = packet.split_at(u16::from_be_bytes([*high, *low]).into());
            all.push(packet[1..].to_vec());
            rest = next;
        }
        self.requests.clear();
        all
    }
}

/// A blocking client. It answers TestRequests, but leaves gaps and resends to the test.
#[derive(Debug)]
pub struct Client<S = TcpStream> {
    pub stream: S,
    user: String,
    /// The MsgSeqNum of the next message that it sends.
    pub next_seq_num: u64,
    unread: Vec<u8>,
}

/// A connection with timeouts.
#[track_caller]
pub fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the translator listens");
    stream.set_read_timeout(Some(TIMEOUT)).and(stream.set_write_timeout(Some(TIMEOUT))).expect("timeouts");
    stream.set_nodelay(true).expect("TCP_NODELAY");
    stream
}

impl Client {
    #[track_caller]
    pub fn connect(address: SocketAddr, user: &str) -> Self {
        Self::over(connect(address), user)
    }

    /// Keeps the sequence number.
    #[track_caller]
    pub fn reconnect(&mut self, address: SocketAddr) {
        self.stream = connect(address);
        self.unread.clear();
    }
}

impl<S: Read + Write> Client<S> {
    pub fn over(stream: S, user: &str) -> Self {
        Self { stream, user: user.to_owned(), next_seq_num: 1, unread: Vec::new() }
    }

    /// Sends a Logon with the next number, and returns the response.
    #[track_caller]
    pub fn log_on(&mut self, password: &str) -> Received {
        self.send(&format!("35=A|98=0|108=300|554={password}"));
        self.receive()
    }

    /// Sends a Logon that resets the numbers, and returns the response.
    #[track_caller]
    pub fn log_on_with_reset(&mut self, password: &str) -> Received {
        self.next_seq_num = 1;
        self.log_on(&format!("{password}|141=Y"))
    }

    /// Sends a Logout, and returns all messages until the connection is closed.
    #[track_caller]
    pub fn log_out(&mut self) -> Vec<Received> {
        self.send("35=5");
        std::iter::from_fn(|| self.try_receive()).collect()
    }

    /// The next message with its header, for tests that write it themselves.
    pub fn encode(&mut self, fields: &str) -> Vec<u8> {
        self.next_seq_num += 1;
        encode_from(&self.user, self.next_seq_num - 1, Now::read().unix_ns, fields)
    }

    #[track_caller]
    pub fn send(&mut self, fields: &str) {
        let message = self.encode(fields);
        self.stream.write_all(&message).expect("an open connection");
    }

    #[track_caller]
    pub fn receive(&mut self) -> Received {
        self.try_receive().expect("an open connection")
    }

    /// The next message other than a TestRequest or a periodic Heartbeat. `None` if the connection has ended.
    #[track_caller]
    pub fn try_receive(&mut self) -> Option<Received> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            assert!(Instant::now() < deadline, "no message within {TIMEOUT:?}");
            if matches!(Frame::split(&self.unread), Frame::Incomplete) {
                let mut bytes = [0; 4096];
                match self.stream.read(&mut bytes) {
                    Ok(length @ 1..) => self.unread.extend_from_slice(&bytes[..length]),
                    Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                    _ => return None,
                }
                continue;
            }
            let message = decode(&self.unread);
            let received = Received::new(&message);
            let length = message.frame().len();
            self.unread.drain(..length);
            match (received.get(35), received.get(112)) {
                (Some("0"), None) => {}
                (Some("1"), Some(id)) => self.send(&format!("35=0|112={id}")),
                _ => return Some(received),
            }
        }
    }
}
