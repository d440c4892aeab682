//! A scripted node: SoupBinTCP, GLIMPSE, reference data, multicast and retransmission, with faults.

use lockstep_net::{DatagramSocket, Endpoint, MemoryListener, MemoryNetwork, MemoryStream};
use lockstep_wire::itch::{EndOfSnapshot, InstrumentReference};
use lockstep_wire::mold::{self, PacketBuilder, Request};
use lockstep_wire::soup::{self, ClientPacket, LoginRequest, PermanentRefusal};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, SocketAddrV4};

pub const HEARTBEAT_MS: u64 = 1000;

/// One session of the venue's stream.
#[derive(Clone)]
pub struct Session {
    pub name: [u8; 10],
    pub next_number: u64,
    pub has_ended: bool,
    /// The numbers of its Stock Directory messages.
    pub listings: Vec<u64>,
}

impl Session {
    pub fn new(name: [u8; 10]) -> Self {
        Self { name, next_number: 1, has_ended: false, listings: Vec::new() }
    }

    /// No two messages of a venue are equal.
    pub fn message(&self, number: u64) -> Vec<u8> {
        let is_listing = self.listings.contains(&number);
        let message_type = if is_listing { b"R" } else { b"A" };
        [&message_type[..], &self.name, &number.to_be_bytes()].concat()
    }

    /// A packet with as many of these messages as fit.
    pub fn packet(&self, numbers: std::ops::Range<u64>) -> Vec<u8> {
        let mut packet = PacketBuilder::new(&self.name, numbers.start);
        for number in numbers {
            if !packet.push(&self.message(number)) {
                break;
            }
        }
        packet.as_bytes().to_vec()
    }
}

struct Peer {
    stream: MemoryStream,
    input: Vec<u8>,
    /// The index of the session and the next number to send.
    cursor: Option<(usize, u64)>,
    sent_ms: u64,
}

pub struct Node {
    pub address: SocketAddr,
    pub group: SocketAddrV4,
    /// Otherwise it refuses logins and sends nothing.
    pub is_live: bool,
    pub partition: u8,
    pub multicasts: bool,
    pub retransmits: bool,
    /// Older messages are not retained.
    pub first_available: u64,
    /// Sessions with a lower index are not retained.
    pub first_session: usize,
    /// What it serves instead of the venue's sessions.
    pub lagging: Option<Vec<Session>>,
    /// So many snapshots are cut off before their end.
    pub snapshots_to_cut: u32,
    pub packet_messages_max: u64,
    pub requests: Vec<Request>,
    /// The user and the number of each login.
    pub logins: Vec<(String, u64)>,
    listener: MemoryListener,
    socket: DatagramSocket,
    peers: Vec<Peer>,
    /// The index of the session and the next number to multicast.
    published: (usize, u64),
    published_ms: u64,
}

fn frame(packet_type: u8, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u16 + 1).to_be_bytes();
    [&length[..], &[packet_type], payload].concat()
}

fn refusal(reason: impl std::fmt::Display) -> Vec<u8> {
    [frame(b'+', reason.to_string().as_bytes()), frame(b'J', b"S")].concat()
}

fn accepted(session: &Session, number: u64) -> Vec<u8> {
    let mut packet = vec![0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
    soup::encode_login_accepted(&session.name, number, &mut packet);
    packet
}

impl Node {
    pub fn new(network: &MemoryNetwork, id: u8) -> Self {
        let address = SocketAddr::from(([10, 0, 0, id], 9100));
        let socket = network.bind_datagram(address.ip(), Endpoint::Unicast(address), 1 << 20);
        Self {
            address,
            group: SocketAddrV4::new([239, 0, 0, id].into(), 9200),
            is_live: true,
            partition: 0,
            multicasts: false,
            retransmits: true,
            first_available: 1,
            first_session: 0,
            lagging: None,
            snapshots_to_cut: 0,
            packet_messages_max: 2 + u64::from(id),
            requests: Vec::new(),
            logins: Vec::new(),
            listener: network.listen(address, 8).unwrap(),
            socket: socket.unwrap(),
            peers: Vec::new(),
            published: (0, 1),
            published_ms: 0,
        }
    }

    pub fn send(&self, datagram: &[u8]) {
        self.socket.send_to(datagram, self.group.into()).unwrap();
    }

    /// Closes its connections, and returns their number.
    pub fn disconnect(&mut self) -> usize {
        std::mem::take(&mut self.peers).len()
    }

    pub fn step(&mut self, sessions: &[Session], now_ms: u64) {
        let lagging = self.lagging.clone();
        let sessions = lagging.as_deref().unwrap_or(sessions);
        while let Ok(stream) = self.listener.accept() {
            self.peers.push(Peer { stream, input: Vec::new(), cursor: None, sent_ms: now_ms });
        }
        let mut peers = std::mem::take(&mut self.peers);
        peers.retain_mut(|peer| self.serve(peer, sessions, now_ms));
        self.peers = peers;
        self.retransmit(sessions);
        if self.multicasts && self.is_live {
            self.multicast(sessions, now_ms);
        }
    }

    /// Returns whether the connection stays open.
    fn serve(&mut self, peer: &mut Peer, sessions: &[Session], now_ms: u64) -> bool {
        let mut bytes = [0; 256];
        match peer.stream.read(&mut bytes) {
            Ok(length @ 1..) => peer.input.extend_from_slice(&bytes[..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            _ => return false,
        }
        let mut output = Vec::new();
        while let Some(packet) = soup::split_client(&peer.input).unwrap() {
            if let ClientPacket::Login(login) = ClientPacket::from_frame(&packet).unwrap() {
                (output, peer.cursor) = self.log_in(&login, sessions);
                if self.partition != 0 {
                    output = [frame(b'+', format!("partition {}", self.partition).as_bytes()), output].concat();
                }
            }
            let length = packet.length();
            peer.input.drain(..length);
        }
        let mut stays_open = output.is_empty() || peer.cursor.is_some();
        if let Some((index, next)) = peer.cursor.as_mut().filter(|_| self.is_live) {
            let session = &sessions[*index];
            while *next < session.next_number {
                output.extend(frame(b'S', &session.message(*next)));
                *next += 1;
            }
            if session.has_ended || *index + 1 < sessions.len() {
                if let Some(next) = sessions.get(*index + 1) {
                    output.extend(frame(b'+', &[&b"next session "[..], next.name.trim_ascii()].concat()));
                }
                output.extend(frame(b'Z', b""));
                stays_open = false;
            } else if output.is_empty() && now_ms - peer.sent_ms >= HEARTBEAT_MS {
                output = frame(b'H', b"");
            }
        }
        if !output.is_empty() {
            peer.sent_ms = now_ms;
            stays_open &= peer.stream.write_all(&output).is_ok();
        }
        stays_open
    }

    fn log_in(&mut self, login: &LoginRequest<'_>, sessions: &[Session]) -> (Vec<u8>, Option<(usize, u64)>) {
        let user = String::from_utf8(login.user().as_bytes().to_vec()).unwrap();
        let number = login.number().unwrap();
        self.logins.push((user.clone(), number));
        if !self.is_live {
            return (refusal("this node is not live"), None);
        }
        if user == "CLEAR" && login.password().as_bytes() != b"SECRET" {
            return (frame(b'J', b"A"), None);
        }
        let is_named = |it: &Session| [it.name, [b' '; 10]].contains(&login.session());
        let index = sessions.iter().rposition(is_named);
        let Some(index) = index.filter(|index| *index >= self.first_session) else {
            return (refusal(PermanentRefusal::UnknownSession(login.session())), None);
        };
        let session = &sessions[index];
        let head = session.next_number;
        match (&*user, number) {
            ("GLIMPS", 1) => (self.snapshot(session, &session.message(head)), None),
            ("REFDAT", 1) => {
                let mut message = [0; InstrumentReference::LENGTH];
                message[0] = InstrumentReference::TYPE;
                (self.snapshot(session, &message), None)
            }
            (_, 1..) if number < self.first_available => {
                let reason = PermanentRefusal::Trimmed { session: session.name, first_available: self.first_available };
                (refusal(reason), None)
            }
            _ if number > head && session.has_ended => {
                let reason = PermanentRefusal::BeyondEnd { session: session.name, number, end: head };
                (refusal(reason), None)
            }
            _ => {
                let next = if number == 0 { head } else { number.min(head) };
                (accepted(session, next), Some((index, next)))
            }
        }
    }

    fn snapshot(&mut self, session: &Session, message: &[u8]) -> Vec<u8> {
        let mut bytes = [accepted(session, 1), frame(b'S', message)].concat();
        if self.snapshots_to_cut > 0 {
            self.snapshots_to_cut -= 1;
            return bytes;
        }
        let mut end = [0; EndOfSnapshot::LENGTH];
        let next_number = session.next_number;
        EndOfSnapshot { next_number }.encode(&mut end);
        bytes.extend(frame(b'S', &end));
        bytes
    }

    fn retransmit(&mut self, sessions: &[Session]) {
        let mut bytes = [0; 64];
        while let Some((length, source)) = self.socket.receive(&mut bytes).unwrap() {
            let request = Request::parse(&bytes[..length]).unwrap();
            self.requests.push(request);
            let session = sessions.iter().find(|it| it.name == request.session);
            if let Some(session) = session.filter(|_| self.retransmits && self.is_live) {
                let end = (request.number + u64::from(request.count)).min(session.next_number);
                let packet = session.packet(request.number..end);
                self.socket.send_to(&packet, source).unwrap();
            }
        }
    }

    fn multicast(&mut self, sessions: &[Session], now_ms: u64) {
        let (index, next) = self.published;
        let session = &sessions[index];
        let is_due = now_ms - self.published_ms >= HEARTBEAT_MS;
        if next < session.next_number {
            for first in (next..session.next_number).step_by(self.packet_messages_max as usize) {
                let end = session.next_number.min(first + self.packet_messages_max);
                self.send(&session.packet(first..end));
            }
            self.published.1 = session.next_number;
        } else if index + 1 < sessions.len() {
            self.published = (index + 1, 1);
        } else if !is_due {
            return;
        } else if session.has_ended {
            self.send(&mold::end_of_session(&session.name, next));
        } else {
            self.send(&mold::heartbeat(&session.name, next));
        }
        self.published_ms = now_ms;
    }
}
