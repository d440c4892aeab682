//! An OUCH client on the in-memory network.

use lockstep_net::{MemoryNetwork, MemoryStream};
use lockstep_record::Price;
use lockstep_wire::ouch::inbound::EnterOrder;
use lockstep_wire::ouch::{AppendageBuffer, OptionTag};
use lockstep_wire::soup::{ClientSession, ClientTiming, Login, encode_unsequenced, split_server};
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pub const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));

pub const SESSION_MARK: u8 = b'=';

pub struct Client {
    pub stream: MemoryStream,
    pub unsent: Vec<u8>,
    /// The client order id of the next order.
    client_order_id: [u8; 14],
    /// The quantity of the next orders. With 1, the request window admits enough of them to fill a buffer.
    pub quantity: u32,
    bytes: Vec<u8>,
    /// Payloads of all sequenced messages, across connections. A session on a later timeline begins
    /// with [`SESSION_MARK`] and its name.
    pub messages: Vec<Vec<u8>>,
    pub is_logged_in: bool,
    /// The session name and sequence number from Login Accepted.
    pub accepted: Option<([u8; 10], u64)>,
    /// Whether End of Session was received.
    pub has_ended: bool,
    /// The payloads of Debug and Login Rejected packets.
    pub text: String,
    pub is_disconnected: bool,
}

impl Client {
    pub fn connect(network: &MemoryNetwork, address: SocketAddr, user: &str, messages: Vec<Vec<u8>>) -> Self {
        let received = messages.iter().rev().take_while(|m| m[0] != SESSION_MARK);
        let number = received.count() as u64 + 1;
        Self::connect_to(network, address, user, ([b' '; 10], number), messages)
    }

    /// Connects and requests this session name and sequence number.
    pub fn connect_to(
        network: &MemoryNetwork,
        address: SocketAddr,
        user: &str,
        (session, number): ([u8; 10], u64),
        messages: Vec<Vec<u8>>,
    ) -> Self {
        let login = Login { session, ..Login::new(user, "secret", number).unwrap() };
        let mut request = [0; 64];
        let mut session = ClientSession::new(0, ClientTiming::default());
        let length = session.log_in(&login, 0, &mut request).unwrap();
        Self {
            stream: network.connect(CLIENTS, address),
            unsent: request[..length].to_vec(),
            client_order_id: [b' '; 14],
            quantity: 100,
            bytes: Vec::new(),
            messages,
            is_logged_in: false,
            accepted: None,
            has_ended: false,
            text: String::new(),
            is_disconnected: false,
        }
    }

    pub fn order(&mut self, user_ref_num: u32, side: u8) {
        self.order_with(user_ref_num, side, &AppendageBuffer::new());
    }

    /// Enters an order of a professional customer.
    pub fn professional_order(&mut self, user_ref_num: u32, side: u8) {
        let mut options = AppendageBuffer::new();
        options.push_bytes(OptionTag::CUSTOMER_TYPE, b"P").unwrap();
        self.order_with(user_ref_num, side, &options);
    }

    /// Enters an order with a client order id.
    pub fn named_order(&mut self, user_ref_num: u32, side: u8, client_order_id: [u8; 14]) {
        self.client_order_id = client_order_id;
        self.order(user_ref_num, side);
        self.client_order_id = [b' '; 14];
    }

    pub fn order_with(&mut self, user_ref_num: u32, side: u8, options: &AppendageBuffer) {
        self.order_where(user_ref_num, side, options, |_| ());
    }

    /// Enters the usual order, altered by `change`.
    pub fn order_where(
        &mut self,
        user_ref_num: u32,
        side: u8,
        options: &AppendageBuffer,
        change: impl FnOnce(&mut EnterOrder),
    ) {
        let mut order = EnterOrder {
            user_ref_num,
            side,
            quantity: self.quantity,
            symbol: *b"AAAA    ",
            price: Price(10_000),
            time_in_force: b'0',
            display: b'Y',
            capacity: b'P',
            intermarket_sweep: b'N',
            cross_type: b'N',
            client_order_id: self.client_order_id,
        };
        change(&mut order);
        let mut message = [0; 128];
        let length = order.encode(options.appendage(), &mut message);
        self.send(&message[..length]);
    }

    pub fn cancel(&mut self, user_ref_num: u32) {
        self.send(&[&b"X"[..], &user_ref_num.to_be_bytes(), &[0; 6]].concat());
    }

    fn send(&mut self, message: &[u8]) {
        let mut frame = [0; 144];
        let length = encode_unsequenced(message, &mut frame);
        self.unsent.extend_from_slice(&frame[..length]);
    }

    /// Sends pending bytes and reads what has arrived. Returns the types of all sequenced messages
    /// so far.
    pub fn poll(&mut self) -> Vec<u8> {
        if !self.unsent.is_empty() {
            match self.stream.write(&self.unsent) {
                Ok(length) => drop(self.unsent.drain(..length)),
                Err(error) => self.is_disconnected |= error.kind() != ErrorKind::WouldBlock,
            }
        }
        let mut buffer = [0; 4096];
        match self.stream.read(&mut buffer) {
            Ok(0) => self.is_disconnected = true,
            Ok(length) => self.bytes.extend_from_slice(&buffer[..length]),
            Err(error) => self.is_disconnected |= error.kind() != ErrorKind::WouldBlock,
        }
        while let Some(frame) = split_server(&self.bytes).unwrap() {
            match frame.packet_type {
                b'A' => {
                    let (name, number) = frame.payload.split_first_chunk().unwrap();
                    let number = String::from_utf8_lossy(number).trim().parse().unwrap();
                    (self.is_logged_in, self.accepted) = (true, Some((*name, number)));
                    let mark = [&[SESSION_MARK], &name[..]].concat();
                    if name[0] != b' ' && !self.messages.contains(&mark) {
                        self.messages.push(mark);
                    }
                }
                b'Z' => self.has_ended = true,
                b'S' => self.messages.push(frame.payload.to_vec()),
                b'H' => {}
                b'+' | b'J' => self.text += &String::from_utf8_lossy(frame.payload),
                other => panic!("{:?}", char::from(other)),
            }
            let length = frame.length();
            self.bytes.drain(..length);
        }
        self.messages.iter().map(|message| message[0]).collect()
    }
}
