//! A relay on an in-memory network, with a model of a single node that answers each request with its payload.

use crate::{REQUEST_BUFFER_BYTES_MIN, Relay, SEND_BUFFER_BYTES_MIN, Settings};
use lockstep_net::{Driver, Handover, MemoryDriver, MemoryListener, MemoryNetwork, MemoryStream};
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use lockstep_record::{CONFIRM_INTERVAL, ResumeRefusal};
use lockstep_wire::link::{
    self, Departure, GatewayPacket, Hello, Key, NodePacket, PACKET_LENGTH_MAX, Refusal, Request, Status, Transcript,
};
use lockstep_wire::soup::{self, Frame};
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

const NODE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 9001);
const GATEWAY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2)), 9002);
pub const LOGIN: &[u8] = b"\x00\x2fLALICE SECRET                                 1";

pub fn key(byte: u8) -> GatewayKey {
    GatewayKey::new(&[byte; 32])
}

pub fn settings() -> Settings {
    Settings {
        clients_max: 2,
        request_buffer_bytes: REQUEST_BUFFER_BYTES_MIN,
        send_buffer_bytes: SEND_BUFFER_BYTES_MIN,
        ..Settings::new(vec![NODE.to_string().parse().unwrap()], key(1))
    }
}

/// A packet of 50 bytes, about as long as an order.
pub fn packet(packet_type: u8, number: u32) -> Vec<u8> {
    [&[0, 48, packet_type][..], &number.to_be_bytes(), &[0; 43]].concat()
}

/// One end of a connection, with unlimited buffers.
#[derive(Debug)]
pub struct End {
    pub stream: MemoryStream,
    pub input: Vec<u8>,
    pub output: Vec<u8>,
    pub is_closed: bool,
    pub is_reading: bool,
}

impl End {
    fn new(stream: MemoryStream) -> Self {
        Self { stream, input: Vec::new(), output: Vec::new(), is_closed: false, is_reading: true }
    }

    fn exchange(&mut self) {
        if !self.output.is_empty() {
            let written = self.stream.write(&self.output).unwrap_or(0);
            self.output.drain(..written);
        }
        let mut bytes = [0; 4096];
        while self.is_reading && !self.is_closed {
            match self.stream.read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(0) | Err(_) => self.is_closed = true,
                Ok(length) => self.input.extend(&bytes[..length]),
            }
        }
    }

    fn send(&mut self, packet: NodePacket<'_>) {
        let mut bytes = [0; PACKET_LENGTH_MAX];
        let length = packet.encode(&mut bytes);
        self.output.extend(&bytes[..length]);
    }

    /// The payloads of all received packets of this type.
    pub fn received(&self, packet_type: u8) -> Vec<&[u8]> {
        let mut rest = &self.input[..];
        let mut payloads = Vec::new();
        while let Some(frame) = link::split(rest).unwrap() {
            payloads.extend((frame.packet_type == packet_type).then_some(frame.payload));
            rest = &rest[frame.length()..];
        }
        payloads
    }

    /// The numbers in its sequenced messages.
    pub fn messages(&self) -> Vec<u32> {
        self.received(b'S').into_iter().map(number).collect()
    }

    /// The reason with which it was disconnected.
    pub fn debug_text(&self) -> String {
        assert!(self.is_closed);
        String::from_utf8(self.received(b'+').concat()).unwrap()
    }
}

fn number(payload: &[u8]) -> u32 {
    u32::from_be_bytes(*payload.first_chunk().unwrap())
}

#[derive(Debug)]
struct Peer {
    end: End,
    handshake: Option<(Hello, GatewayKey, Transcript)>,
    request: Option<Request>,
    /// The index of the next message, once it carries the session.
    next: Option<usize>,
}

/// A venue with one session. It accepts the keys 1 and 2.
#[derive(Debug, Default)]
pub struct Venue {
    listener: Option<MemoryListener>,
    peers: Vec<Peer>,
    term: u64,
    token: u64,
    /// The number of each applied request, and whether it was stale.
    pub applied: Vec<(u32, bool)>,
    pub departure: Option<Departure>,
    pub refusal: Option<ResumeRefusal>,
    /// While set, requests are read but never committed.
    pub loses_requests: bool,
    /// While set, requests are applied but not answered.
    pub withholds_messages: bool,
    /// While set, logins wait, as for a password's hash.
    pub delays_logins: bool,
    /// Whether heartbeats arrive only on the watch connection.
    pub has_silent_links: bool,
}

impl Venue {
    pub fn kill(&mut self) {
        self.listener = None;
        self.peers.clear();
        self.loses_requests = false;
        self.withholds_messages = false;
    }

    fn step(&mut self, is_heartbeat_due: bool) {
        while let Some(Ok(stream)) = self.listener.as_ref().map(MemoryListener::accept) {
            self.peers.push(Peer { end: End::new(stream), handshake: None, request: None, next: None });
        }
        for at in 0..self.peers.len() {
            let input = std::mem::take(&mut self.peers[at].end.input);
            let mut rest = &input[..];
            while let Some(frame) = link::split(rest).unwrap() {
                match self.peers[at].request {
                    Some(_) if self.delays_logins && frame.packet_type == b'L' => break,
                    None => self.take_handshake(at, &frame),
                    Some(_) => self.take_packet(at, &frame),
                }
                rest = &rest[frame.length()..];
            }
            let peer = &mut self.peers[at];
            peer.end.input = rest.to_vec();
            if let Some(next) = peer.next.as_mut().filter(|_| !self.withholds_messages) {
                let messages = self.applied[*next..].iter().map(|it| packet(b'S', it.0));
                peer.end.output.extend(messages.flatten());
                *next = self.applied.len();
            }
            match peer.request {
                Some(Request::Watch) if is_heartbeat_due => peer.end.send(status(self.term)),
                Some(_) if is_heartbeat_due && !self.has_silent_links => peer.end.output.extend(soup::SERVER_HEARTBEAT),
                _ => {}
            }
            peer.end.exchange();
        }
        self.peers.retain(|peer| !peer.end.is_closed);
    }

    /// The watch connection that has the same key and instance as the connection `at`.
    fn watch_of(&mut self, at: usize) -> Option<&mut End> {
        let name = |peer: &Peer| {
            let hello = peer.handshake.as_ref().map(|it| it.0);
            hello.map(|it| (it.fingerprint, it.instance))
        };
        let wanted = name(&self.peers[at]);
        let is_it = |peer: &&mut Peer| peer.request == Some(Request::Watch) && name(peer) == wanted;
        self.peers.iter_mut().find(is_it).map(|peer| &mut peer.end)
    }

    fn take_handshake(&mut self, at: usize, frame: &Frame<'_>) {
        let has_watch = self.watch_of(at).is_some();
        let peer = &mut self.peers[at];
        let Some((_, key, transcript)) = &peer.handshake else {
            let (hello, version) = Hello::parse(frame).unwrap();
            let mut keys = [key(1), key(2)].into_iter();
            let key = keys.find(|it| it.fingerprint() == hello.fingerprint);
            let key = key.unwrap();
            let mut out = [0; PACKET_LENGTH_MAX];
            let (transcript, length) = Transcript::challenge(&key, frame, version, [0; 16], &mut out);
            peer.end.output.extend(&out[..length]);
            peer.handshake = Some((hello, key, transcript));
            return;
        };
        let request = transcript.parse_request(key, frame).unwrap();
        peer.request = Some(request);
        match (request, self.refusal) {
            (Request::Watch, _) => peer.end.send(status(self.term)),
            _ if !has_watch => peer.end.is_closed = true,
            (Request::Open { token, .. }, _) => self.token = token,
            (Request::Resume { .. }, Some(why)) => peer.end.send(refused(why)),
            (Request::Resume { token, next_number, .. }, None) => {
                assert_eq!(token, self.token);
                let applied = self.applied.len() as u64;
                peer.end.send(NodePacket::Resumed { applied });
                peer.next = Some(next_number as usize - 1);
            }
        }
    }

    fn take_packet(&mut self, at: usize, frame: &Frame<'_>) {
        let peer = &mut self.peers[at];
        match (GatewayPacket::parse(frame).unwrap(), frame.packet_type) {
            _ if peer.end.is_closed => {}
            (_, b'R') | (GatewayPacket::Release(_) | GatewayPacket::ClientsMax(_), _) => {}
            (_, b'L') => {
                let mut accepted = [0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
                soup::encode_login_accepted(b"  20261121", 1, &mut accepted);
                peer.end.send(NodePacket::Opened { session: 7 });
                peer.end.output.extend(accepted);
                peer.next = Some(0);
            }
            (_, b'O') => peer.end.send(refused(ResumeRefusal::LoggedOut)),
            (GatewayPacket::ClientGone(why), _) => {
                (self.departure, self.refusal) = (Some(why), Some(ResumeRefusal::Disconnected));
                peer.end.is_closed = true;
            }
            _ if self.loses_requests => {}
            (_, packet_type) => {
                assert!(peer.next.is_some(), "a request before the link is open");
                let is_stale = packet_type == link::kind::STALE_REQUEST;
                self.applied.push((number(frame.payload), is_stale));
                let token = self.token;
                let applied = self.applied.len() as u64;
                if applied.is_multiple_of(CONFIRM_INTERVAL)
                    && let Some(watch) = self.watch_of(at)
                {
                    watch.send(NodePacket::Confirmed { token, applied });
                }
            }
        }
    }
}

fn status(term: u64) -> NodePacket<'static> {
    NodePacket::Status(Status { term, ..Status::default() })
}

fn refused(why: ResumeRefusal) -> NodePacket<'static> {
    NodePacket::Refused { reason: Refusal::Session(why as u8), text: why.text() }
}

#[derive(Debug)]
pub struct Rig {
    network: MemoryNetwork,
    pub driver: MemoryDriver,
    pub relay: Relay,
    pub venue: Venue,
    /// The first one is logged in.
    pub clients: Vec<End>,
    /// The number of requests that the first client has sent. They are numbered from 0.
    pub sent: u32,
    /// While set, the relay does not run.
    pub is_stalled: bool,
    now_ms: u64,
}

impl Rig {
    pub fn new() -> Self {
        let mut rig = Self::logging_in();
        rig.run(100);
        assert_eq!(rig.clients[0].received(b'A').len(), 1);
        rig
    }

    /// Nothing has run yet, so the first client's login is still to be sent.
    pub fn logging_in() -> Self {
        let network = MemoryNetwork::new(1);
        let settings = settings();
        let mut driver = network.driver(GATEWAY.ip(), &settings.limits()).unwrap();
        driver.listen(GATEWAY, settings.backlog()).unwrap();
        let mut rig = Self {
            network,
            driver,
            relay: Relay::new(settings, [1; 16], 0),
            venue: Venue::default(),
            clients: Vec::new(),
            sent: 0,
            is_stalled: false,
            now_ms: 0,
        };
        rig.start_venue();
        rig.connect(LOGIN);
        rig
    }

    pub fn start_venue(&mut self) {
        self.venue.listener = Some(self.network.listen(NODE, 16).unwrap());
        self.venue.term += 1;
    }

    /// Adds a client that sends `bytes`.
    pub fn connect(&mut self, bytes: &[u8]) {
        let mut client = End::new(self.network.connect([10, 0, 1, 1].into(), GATEWAY));
        client.output.extend(bytes);
        self.clients.push(client);
    }

    pub fn send(&mut self, count: u32) {
        for number in self.sent..self.sent + count {
            self.clients[0].output.extend(packet(b'U', number));
        }
        self.sent += count;
    }

    pub fn run(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms {
            self.now_ms += 1;
            self.network.advance(Duration::from_millis(self.now_ms));
            self.clients.iter_mut().for_each(End::exchange);
            self.venue.step(self.now_ms.is_multiple_of(200));
            let now_ns = self.now_ms * 1_000_000;
            while !self.is_stalled && self.relay.do_work(&mut self.driver, now_ns) != 0 {}
        }
    }

    /// Passes the sockets and the state to a new relay, whose clock has the same origin.
    pub fn hand_over(&mut self, settings: Settings) {
        let bytes = self.relay.export().encode();
        let sockets = self.driver.release().unwrap();
        self.driver = self.network.driver(GATEWAY.ip(), &settings.limits()).unwrap();
        self.driver.adopt(sockets).unwrap();
        let state = crate::State::decode(&bytes).unwrap();
        let now_ns = self.now_ms * 1_000_000;
        let seed = u128::from(now_ns).to_le_bytes();
        self.relay = Relay::import(settings, seed, now_ns, &state, Duration::ZERO).unwrap();
    }

    /// Asserts that every request was applied once and in order. Returns the numbers of the stale ones.
    #[track_caller]
    pub fn check_applied(&self) -> Vec<u32> {
        let applied = self.venue.applied.iter();
        let count = applied.len();
        let is_equal = applied.clone().map(|it| it.0).eq(0..self.sent);
        assert!(is_equal, "{count} of {} applied", self.sent);
        applied.filter(|it| it.1).map(|it| it.0).collect()
    }

    /// Like [`Rig::check_applied`]. The client must also have every response once and in order, and be connected.
    #[track_caller]
    pub fn check_answered(&self) -> Vec<u32> {
        let stale = self.check_applied();
        assert!(self.clients[0].messages().into_iter().eq(0..self.sent));
        assert!(!self.clients[0].is_closed);
        stale
    }
}
