//! MoldUDP64 1.00: numbered messages in UDP datagrams, and requests for their retransmission.
//!
//! ```text
//! packet:   session 10 | u64 number of the first message | u16 count | count × (u16 length | message)
//!           count 0       heartbeat; the number is that of the next message
//!           count 0xFFFF  end of session; the number is that of the message after the last
//! request:  session 10 | u64 first number wanted | u16 count
//! ```
//! Integers are big-endian, and the first message of a session has number 1. The response to a
//! request is an ordinary packet with as many of the messages as fit.

use crate::Field;
use thiserror::Error;

/// Length of a packet's header, and of a heartbeat, an end of session and a request.
pub const HEADER_LENGTH: usize = 20;
/// Length of the field before each message.
pub const BLOCK_HEADER_LENGTH: usize = 2;
/// Longest packet that this venue sends. With IPv6 and UDP headers it fits an MTU of 1,500 bytes
/// and leaves 52 for a tunnel.
pub const PACKET_LENGTH_MAX: usize = 1400;

const END_OF_SESSION_COUNT: u16 = 0xFFFF;

// The count of a full packet cannot be mistaken for the end of a session.
const _: () = assert!(PACKET_LENGTH_MAX / BLOCK_HEADER_LENGTH < END_OF_SESSION_COUNT as usize);

/// Why a datagram is not a packet or a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum MoldError {
    /// The datagram, of this length, is shorter than a header.
    #[error("datagram of {0} bytes; a MoldUDP64 header has {HEADER_LENGTH}")]
    Short(usize),
    /// The datagram ends before the last message that its header counts.
    #[error("MoldUDP64 packet counts {count} messages but ends after {complete}")]
    Truncated {
        /// The count in the header.
        count: u16,
        /// Complete messages in the datagram.
        complete: u16,
    },
    /// This many bytes follow the last message, or the header of a request.
    #[error("{0} bytes after the end of a MoldUDP64 packet")]
    Trailing(usize),
    /// The number is 0, or the number after the last message would exceed 64 bits.
    #[error("MoldUDP64 sequence number {0} is out of range; numbers begin at 1")]
    Number(u64),
}

/// A validated downstream packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Packet<'a> {
    session: [u8; 10],
    number: u64,
    /// As on the wire.
    count: u16,
    blocks: &'a [u8],
}

impl<'a> Packet<'a> {
    /// Parses one datagram. It is accepted whole or not at all.
    #[inline]
    pub fn parse(datagram: &'a [u8]) -> Result<Self, MoldError> {
        let (session, number, count, blocks) = split_header(datagram)?;
        let packet = Self { session, number, count, blocks };
        let count = packet.count();
        if number.checked_add(count.into()).is_none() {
            return Err(MoldError::Number(number));
        }
        let mut messages = packet.messages();
        for complete in 0..count {
            messages.next().ok_or(MoldError::Truncated { count, complete })?;
        }
        match messages.0.len() {
            0 => Ok(packet),
            trailing => Err(MoldError::Trailing(trailing)),
        }
    }

    /// The session's name, as sent.
    pub fn session(&self) -> [u8; 10] {
        self.session
    }

    /// Number of the first message, or of the next message if the packet has none.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Messages in the packet: 0 for a heartbeat and for the end of a session.
    pub fn count(&self) -> u16 {
        if self.is_end_of_session() { 0 } else { self.count }
    }

    /// Number of the first message after this packet.
    pub fn next_number(&self) -> u64 {
        self.number + u64::from(self.count())
    }

    /// Whether the session has no message from [`number`](Self::number) on.
    pub fn is_end_of_session(&self) -> bool {
        self.count == END_OF_SESSION_COUNT
    }

    /// The messages, in order.
    pub fn messages(&self) -> Messages<'a> {
        Messages(self.blocks)
    }
}

/// Iterator over the messages of a [`Packet`].
#[derive(Clone, Debug)]
pub struct Messages<'a>(&'a [u8]);

impl<'a> Iterator for Messages<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk()?;
        let (message, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        self.0 = rest;
        Some(message)
    }
}

/// Fills one packet after another with consecutive messages.
#[derive(Clone, Debug)]
pub struct PacketBuilder {
    bytes: [u8; PACKET_LENGTH_MAX],
    length: usize,
    number: u64,
    count: u16,
}

impl PacketBuilder {
    /// An empty packet whose first message will have `number`.
    pub fn new(session: &[u8; 10], number: u64) -> Self {
        let mut bytes = [0; PACKET_LENGTH_MAX];
        bytes[..HEADER_LENGTH].copy_from_slice(&heartbeat(session, number));
        Self { bytes, length: HEADER_LENGTH, number, count: 0 }
    }

    /// Appends a message. Returns false, and changes nothing, if it does not fit.
    #[inline]
    #[must_use]
    pub fn push(&mut self, message: &[u8]) -> bool {
        let end = self.length + BLOCK_HEADER_LENGTH + message.len();
        let Some(block) = self.bytes.get_mut(self.length..end) else {
            return false;
        };
        (message.len() as u16).write(&mut block[..BLOCK_HEADER_LENGTH]);
        block[BLOCK_HEADER_LENGTH..].copy_from_slice(message);
        self.length = end;
        self.count += 1;
        self.count.write(&mut self.bytes[18..HEADER_LENGTH]);
        true
    }

    /// The datagram. Without messages, it is a heartbeat.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// Messages in the packet.
    pub fn count(&self) -> u16 {
        self.count
    }

    /// Whether the packet has no messages.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Number of the next message to be pushed.
    pub fn next_number(&self) -> u64 {
        self.number + u64::from(self.count)
    }

    /// Begins the next packet of the session, at [`next_number`](Self::next_number).
    #[inline]
    pub fn begin_next(&mut self) {
        self.number = self.next_number();
        self.count = 0;
        self.length = HEADER_LENGTH;
        self.number.write(&mut self.bytes[10..18]);
        self.count.write(&mut self.bytes[18..HEADER_LENGTH]);
    }
}

/// A heartbeat. `next_number` lets a receiver detect the loss of the last packets.
pub fn heartbeat(session: &[u8; 10], next_number: u64) -> [u8; HEADER_LENGTH] {
    header(session, next_number, 0)
}

/// The packet that replaces heartbeats once the session has ended.
pub fn end_of_session(session: &[u8; 10], next_number: u64) -> [u8; HEADER_LENGTH] {
    header(session, next_number, END_OF_SESSION_COUNT)
}

/// A request for retransmission.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    /// The session's name, as in its packets.
    pub session: [u8; 10],
    /// The first message wanted; at least 1.
    pub number: u64,
    /// How many messages are wanted.
    pub count: u16,
}

impl Request {
    /// Parses one datagram of exactly [`HEADER_LENGTH`] bytes.
    pub fn parse(datagram: &[u8]) -> Result<Self, MoldError> {
        match split_header(datagram)? {
            (session, number, count, []) => Ok(Self { session, number, count }),
            (.., rest) => Err(MoldError::Trailing(rest.len())),
        }
    }

    /// The datagram.
    pub fn encode(&self) -> [u8; HEADER_LENGTH] {
        header(&self.session, self.number, self.count)
    }
}

fn header(session: &[u8; 10], number: u64, count: u16) -> [u8; HEADER_LENGTH] {
    let mut header = [0; HEADER_LENGTH];
    session.write(&mut header[..10]);
    number.write(&mut header[10..18]);
    count.write(&mut header[18..]);
    header
}

/// The session, the number, the count and the bytes after the header.
type Fields<'a> = ([u8; 10], u64, u16, &'a [u8]);

#[inline]
fn split_header(datagram: &[u8]) -> Result<Fields<'_>, MoldError> {
    let Some((header, rest)) = datagram.split_first_chunk::<HEADER_LENGTH>() else {
        return Err(MoldError::Short(datagram.len()));
    };
    let number = u64::read(&header[10..18]);
    if number == 0 {
        return Err(MoldError::Number(0));
    }
    let session = Field::read(&header[..10]);
    Ok((session, number, u16::read(&header[18..]), rest))
}
