//! A low-level client that can send arbitrary bytes and makes no assumptions about the responses.

use crate::support::wait::TIMEOUT;
use crate::venue::VenueDir;
use lockstep_record::Quantity;
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::{
    LOGIN_REQUEST_FRAME_LENGTH, LOGOUT_REQUEST, Login, ServerPacket, encode_unsequenced, split_server,
};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

pub fn gtc(user_ref: u32) -> Vec<u8> {
    let mut order = bid(user_ref);
    order[26] = b'1';
    order
}

/// A packet from the venue, other than a heartbeat, or the close of the connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Packet {
    /// Login accepted, with the number of the next message.
    Accepted(u64),
    /// Login rejected, with the reason code.
    Rejected(u8),
    /// A sequenced message.
    Message(u64, Vec<u8>),
    Debug(String),
    EndOfSession,
    /// The connection was closed by a FIN or an RST.
    Closed,
}

pub struct Raw {
    stream: TcpStream,
    buffer: Vec<u8>,
    next_number: u64,
    heartbeats: u64,
    was_reset: bool,
}

impl Raw {
    pub fn connect(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).expect("connect"))
    }

    pub fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).expect("no delay");
        let timeout = Some(Duration::from_secs(30));
        stream.set_read_timeout(timeout).expect("read timeout");
        stream.set_write_timeout(timeout).expect("write timeout");
        Self { stream, buffer: Vec::new(), next_number: 0, heartbeats: 0, was_reset: false }
    }

    /// Connects and logs in, and requests messages from `number` on.
    pub fn logged_in(address: SocketAddr, directory: &VenueDir, session: u32, number: u64) -> Self {
        let mut client = Self::connect(address);
        client.send(&login_packet(&directory.login(session, number).expect("login")));
        match client.next_packet() {
            Packet::Accepted(next) => assert!(number == 0 || next == number),
            other => panic!("T{session} was not accepted: {other:?}"),
        }
        client
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("send");
    }

    /// Sends bytes. Returns false if the venue has closed the connection.
    pub fn try_send(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    /// Sends one OUCH message.
    pub fn message(&mut self, payload: &[u8]) {
        let packet = packet(payload);
        self.send(&packet);
    }

    pub fn log_out(&mut self) {
        self.send(&LOGOUT_REQUEST);
    }

    /// Closes the connection gracefully, after draining it. Closing a socket with unread bytes
    /// would send an RST, which the venue reports as a network error.
    pub fn hang_up(mut self) {
        self.shut_down_sending();
        self.receive_until_closed();
    }

    pub fn shut_down_sending(&mut self) {
        self.stream.shutdown(Shutdown::Write).expect("shutdown");
    }

    /// Returns the number of the next message.
    pub fn next_number(&self) -> u64 {
        self.next_number
    }

    /// Returns the number of heartbeats received.
    pub fn heartbeats(&self) -> u64 {
        self.heartbeats
    }

    /// Returns whether the connection was closed by an RST rather than a FIN.
    pub fn was_reset(&self) -> bool {
        self.was_reset
    }

    /// Returns the next packet. Panics after 30 s of silence, or after a minute of only heartbeats.
    pub fn next_packet(&mut self) -> Packet {
        let until = Instant::now() + TIMEOUT;
        loop {
            if let Some(packet) = self.take() {
                return packet;
            }
            assert!(Instant::now() < until, "the venue sends only heartbeats");
            let mut bytes = [0; 65_536];
            match self.stream.read(&mut bytes) {
                Ok(0) => return Packet::Closed,
                Ok(length) => self.buffer.extend_from_slice(&bytes[..length]),
                Err(e) if e.kind() == ErrorKind::ConnectionReset => {
                    self.was_reset = true;
                    return Packet::Closed;
                }
                Err(error) => panic!("no packet from the venue: {error}"),
            }
        }
    }

    /// Returns the next sequenced message, skipping debug packets.
    pub fn receive(&mut self) -> (u64, Vec<u8>) {
        loop {
            match self.next_packet() {
                Packet::Message(number, payload) => return (number, payload),
                Packet::Debug(_) => {}
                other => panic!("expected a sequenced message: {other:?}"),
            }
        }
    }

    /// Returns the next message with this type and UserRefNum, skipping all others.
    pub fn receive_for(&mut self, letter: u8, user_ref: u32) -> (u64, Vec<u8>) {
        loop {
            let (number, payload) = self.receive();
            if payload[0] == letter && user_ref_of(&payload) == Some(user_ref) {
                return (number, payload);
            }
        }
    }

    /// Returns all packets until the connection is closed.
    pub fn receive_until_closed(&mut self) -> Vec<Packet> {
        let mut all = Vec::new();
        loop {
            match self.next_packet() {
                Packet::Closed => return all,
                packet => all.push(packet),
            }
        }
    }

    fn take(&mut self) -> Option<Packet> {
        loop {
            let frame = split_server(&self.buffer).expect("a valid frame")?;
            let length = frame.length();
            let packet = match ServerPacket::from_frame(&frame).expect("a valid packet") {
                ServerPacket::Heartbeat => {
                    self.heartbeats += 1;
                    None
                }
                ServerPacket::LoginAccepted(accepted) => {
                    self.next_number = accepted.number().expect("a number");
                    Some(Packet::Accepted(self.next_number))
                }
                ServerPacket::LoginRejected(reason) => Some(Packet::Rejected(reason)),
                ServerPacket::Sequenced(payload) => {
                    self.next_number += 1;
                    Some(Packet::Message(self.next_number - 1, payload.to_vec()))
                }
                ServerPacket::Debug(text) => Some(Packet::Debug(String::from_utf8_lossy(text).into_owned())),
                ServerPacket::EndOfSession => Some(Packet::EndOfSession),
                ServerPacket::Unsequenced(_) => panic!("this venue sends no unsequenced data"),
            };
            self.buffer.drain(..length);
            if packet.is_some() {
                return packet;
            }
        }
    }
}

pub fn login_packet(login: &Login) -> Vec<u8> {
    let mut packet = vec![0; LOGIN_REQUEST_FRAME_LENGTH];
    let mut session = lockstep_wire::soup::ClientSession::new(0, Default::default());
    let length = session.log_in(login, 0, &mut packet).expect("a first login");
    packet.truncate(length);
    packet
}

/// Returns `payload` as an unsequenced data packet (type `U`).
pub fn packet(payload: &[u8]) -> Vec<u8> {
    let mut packet = vec![0; payload.len() + 3];
    let length = encode_unsequenced(payload, &mut packet);
    packet.truncate(length);
    packet
}

/// Returns a packet of this type.
pub fn typed(letter: u8, payload: &[u8]) -> Vec<u8> {
    let length = u16::try_from(payload.len() + 1).expect("a short payload");
    [&length.to_be_bytes()[..], &[letter], payload].concat()
}

/// Returns a day order to buy 100 AAPL at 1.0000.
pub fn bid(user_ref: u32) -> Vec<u8> {
    order(user_ref, lockstep_record::Side::Buy, 10_000)
}

/// Returns a day order for 100 AAPL; the price is in 1/10,000.
pub fn order(user_ref: u32, side: lockstep_record::Side, price: u64) -> Vec<u8> {
    use lockstep_client::request::{LimitOrder, REQUEST_LENGTH_MAX, TimeInForce, encode_enter, symbol};
    let order = LimitOrder {
        user_ref,
        side,
        quantity: Quantity(100),
        symbol: symbol("AAPL").expect("a symbol"),
        price: lockstep_record::Price(price.cast_signed()),
        time_in_force: TimeInForce::Day,
    };
    let mut message = [0; REQUEST_LENGTH_MAX];
    let length = encode_enter(&order, &mut message);
    message[..length].to_vec()
}

/// Returns a request to cancel the whole order.
pub fn cancel(user_ref: u32) -> Vec<u8> {
    use lockstep_client::request::{REQUEST_LENGTH_MAX, encode_cancel};
    let mut message = [0; REQUEST_LENGTH_MAX];
    let length = encode_cancel(user_ref, Quantity::ZERO, &mut message);
    message[..length].to_vec()
}

/// Returns the UserRefNum of a response to an order.
pub fn user_ref_of(payload: &[u8]) -> Option<u32> {
    match Outbound::parse(payload).expect("a valid message") {
        Outbound::Accepted(m) => Some(m.user_ref_num()),
        Outbound::Canceled(m) => Some(m.user_ref_num()),
        Outbound::Executed(m) => Some(m.user_ref_num()),
        Outbound::Rejected(m) => Some(m.user_ref_num()),
        Outbound::Restated(m) => Some(m.user_ref_num()),
        _ => None,
    }
}

/// A well-behaved client on session T2, which shows that other clients are still served.
pub struct Witness {
    client: Raw,
    user_ref: u32,
}

impl Witness {
    pub fn new(address: SocketAddr, directory: &VenueDir) -> Self {
        Self { client: Raw::logged_in(address, directory, 2, 1), user_ref: 0 }
    }

    /// Checks that an order on the existing connection is acknowledged now.
    #[track_caller]
    pub fn is_served(&mut self) {
        self.user_ref += 1;
        self.client.message(&bid(self.user_ref));
        self.client.receive_for(b'A', self.user_ref);
    }
}
