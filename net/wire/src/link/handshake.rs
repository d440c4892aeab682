//! The handshake: mutual challenge-response authentication with a shared key.
//!
//! The node's MAC covers the hello and the challenge. The gateway's covers the node's MAC and its own request. Each
//! side contributes a nonce, so neither packet can be replayed. Later packets are not authenticated, and nothing is
//! encrypted.

use super::fields::{Reader, Writer};
use super::{FRAME_LENGTH_MAX, LinkError, PACKET_LENGTH_MAX, VERSION_MAX, VERSION_MIN, kind};
use crate::soup::{FRAME_HEADER_LENGTH, Frame};
use core::net::SocketAddr;

/// A message authentication code.
pub type Mac = [u8; 32];

/// Offset of the bytes that follow the MAC of a challenge or a request.
const SIGNED_AT: usize = FRAME_HEADER_LENGTH + size_of::<Mac>();

/// A gateway's key: HMAC-SHA-256.
pub trait Key {
    /// The first 8 bytes of the SHA-256 of the key, as a little-endian number.
    fn fingerprint(&self) -> u64;
    /// The MAC of `message`.
    fn mac(&self, message: &[u8]) -> Mac;
    /// Returns whether `mac` is the MAC of `message`, in constant time.
    fn verify(&self, message: &[u8], mac: &Mac) -> bool;
}

/// A gateway's first packet on every connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    /// See [`Key::fingerprint`].
    pub fingerprint: u64,
    /// Random, and new for each connection.
    pub nonce: [u8; 16],
    /// Random, and the same on all connections of a gateway. The node finds a link's watch connection by it.
    pub instance: u64,
    /// The age from which the gateway marks requests, in ns; not 0. The node closes a connection that is silent for as
    /// long.
    pub stale_after_ns: u64,
    /// The partition that the gateway serves. Release 0.1.0 has no such field, and 0 is not sent.
    pub partition: u16,
}

impl Hello {
    /// Writes the packet and returns its length. `out` must hold [`PACKET_LENGTH_MAX`] bytes.
    pub fn encode(&self, out: &mut [u8]) -> usize {
        let fields = Writer::new(kind::HELLO, out)
            .u16(VERSION_MIN)
            .u16(VERSION_MAX)
            .u64(self.fingerprint)
            .bytes(&self.nonce)
            .u64(self.instance)
            .u64(self.stale_after_ns);
        if self.partition == 0 { fields.finish() } else { fields.u16(self.partition).finish() }
    }

    /// Reads a hello. Also returns the newest version that both sides speak.
    pub fn parse(frame: &Frame<'_>) -> Result<(Self, u16), LinkError> {
        if frame.packet_type != kind::HELLO {
            return Err(LinkError::Unexpected(frame.packet_type));
        }
        let mut fields = Reader::new(frame);
        let min = fields.u16()?;
        let max = fields.u16()?;
        let version = max.min(VERSION_MAX);
        if version < min.max(VERSION_MIN) {
            return Err(LinkError::Version { min, max });
        }
        let hello = Self {
            fingerprint: fields.u64()?,
            nonce: fields.array()?,
            instance: fields.u64()?,
            stale_after_ns: fields.positive()?,
            partition: fields.u16().unwrap_or(0),
        };
        Ok((hello, version))
    }
}

/// What a gateway wants of a connection. It is its second packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    /// The node's status, and the confirmations for this gateway's links.
    Watch,
    /// A link for a new client, whose Login Request follows.
    Open {
        /// Names this connection of the client in the log. Random, not 0, and new for each attempt.
        token: u64,
        /// How long the session waits for a [`Request::Resume`] after its link has ended, in ns; not 0.
        grace_ns: u64,
        /// The client's address.
        client: SocketAddr,
    },
    /// A link that continues an earlier one.
    Resume {
        /// The token of the [`Request::Open`] that was accepted.
        token: u64,
        /// From [`NodePacket::Opened`](super::NodePacket::Opened).
        session: u32,
        /// The sequence number of the first message that the gateway has not relayed; not 0.
        next_number: u64,
        /// The client's address.
        client: SocketAddr,
    },
}

/// The result of hello and challenge. It authenticates the request on the same connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Transcript {
    /// The negotiated version.
    pub version: u16,
    node_mac: Mac,
}

impl Transcript {
    /// On the node: writes the response to `hello`, for the `version` from [`Hello::parse`] and a new random `nonce`.
    /// Also returns its length. `out` must hold [`PACKET_LENGTH_MAX`] bytes.
    pub fn challenge(
        key: &impl Key,
        hello: &Frame<'_>,
        version: u16,
        nonce: [u8; 16],
        out: &mut [u8],
    ) -> (Self, usize) {
        let packet = Writer::new(kind::CHALLENGE, out).bytes(&Mac::default());
        let length = packet.u16(version).bytes(&nonce).finish();
        let node_mac = sign(key, hello.payload, &mut out[..length]);
        (Self { version, node_mac }, length)
    }

    /// On the gateway: verifies the node's response to `hello`.
    pub fn verify(key: &impl Key, hello: &Hello, frame: &Frame<'_>) -> Result<Self, LinkError> {
        if frame.packet_type != kind::CHALLENGE {
            return Err(LinkError::Unexpected(frame.packet_type));
        }
        let mut sent = [0; PACKET_LENGTH_MAX];
        let length = hello.encode(&mut sent);
        let (node_mac, mut fields) = verify(key, &sent[FRAME_HEADER_LENGTH..length], frame)?;
        match fields.u16()? {
            version @ VERSION_MIN..=VERSION_MAX => Ok(Self { version, node_mac }),
            other => Err(LinkError::Version { min: other, max: other }),
        }
    }

    /// On the gateway: writes the request and returns its length. `out` must hold [`PACKET_LENGTH_MAX`] bytes.
    pub fn encode_request(&self, key: &impl Key, request: &Request, out: &mut [u8]) -> usize {
        let begin = |packet_type, out| Writer::new(packet_type, out).bytes(&Mac::default());
        let packet = match *request {
            Request::Watch => begin(kind::WATCH, out),
            Request::Open { token, grace_ns, client } => {
                begin(kind::OPEN, out).u64(token).u64(grace_ns).address(client)
            }
            Request::Resume { token, session, next_number, client } => {
                begin(kind::RESUME, out).u64(token).u32(session).u64(next_number).address(client)
            }
        };
        let length = packet.finish();
        sign(key, &self.node_mac, &mut out[..length]);
        length
    }

    /// On the node: verifies and reads the request.
    pub fn parse_request(&self, key: &impl Key, frame: &Frame<'_>) -> Result<Request, LinkError> {
        let fields = || verify(key, &self.node_mac, frame).map(|(_, fields)| fields);
        match frame.packet_type {
            kind::WATCH => fields().map(|_| Request::Watch),
            kind::OPEN => {
                let mut fields = fields()?;
                Ok(Request::Open { token: fields.positive()?, grace_ns: fields.positive()?, client: fields.address()? })
            }
            kind::RESUME => {
                let mut fields = fields()?;
                Ok(Request::Resume {
                    token: fields.positive()?,
                    session: fields.u32()?,
                    next_number: fields.positive()?,
                    client: fields.address()?,
                })
            }
            other => Err(LinkError::Unexpected(other)),
        }
    }
}

/// Calls `with` on the message that a packet's MAC covers: its type, the length of `context` in 16 bits, `context`, and
/// its `fields` after the MAC. The type keeps the MACs of the two sides apart.
fn message<T>(packet_type: u8, context: &[u8], fields: &[u8], with: impl FnOnce(&[u8]) -> T) -> T {
    let mut message = [0; 3 + 2 * FRAME_LENGTH_MAX];
    let length = 3 + context.len() + fields.len();
    message[0] = packet_type;
    message[1..3].copy_from_slice(&(context.len() as u16).to_be_bytes());
    message[3..][..context.len()].copy_from_slice(context);
    message[3 + context.len()..length].copy_from_slice(fields);
    with(&message[..length])
}

/// Fills in the MAC of a whole `packet`, and returns it.
fn sign(key: &impl Key, context: &[u8], packet: &mut [u8]) -> Mac {
    let mac = message(packet[2], context, &packet[SIGNED_AT..], |all| key.mac(all));
    packet[FRAME_HEADER_LENGTH..SIGNED_AT].copy_from_slice(&mac);
    mac
}

/// Returns the packet's MAC and its other fields, if the MAC is right.
fn verify<'a>(key: &impl Key, context: &[u8], frame: &Frame<'a>) -> Result<(Mac, Reader<'a>), LinkError> {
    let mut fields = Reader::new(frame);
    let mac = fields.array()?;
    let is_right = |all: &[u8]| key.verify(all, &mac);
    if message(frame.packet_type, context, fields.rest(), is_right) { Ok((mac, fields)) } else { Err(LinkError::Mac) }
}
