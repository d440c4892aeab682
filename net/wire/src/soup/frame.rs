//! SoupBinTCP framing, and views of the packets in both directions.
//!
//! An invalid packet is rejected as soon as its first invalid byte has arrived. The error therefore
//! does not depend on TCP segmentation, and a packet that cannot become valid is never buffered.

use super::codes::packet_type;
use super::login::{LOGIN_REQUEST_PAYLOAD, LoginRequest, pad_left};
use super::number::{NUMBER_WIDTH, parse_number};
use thiserror::Error;

/// Length of a packet's header: the length field and the type.
pub const FRAME_HEADER_LENGTH: usize = 3;

/// Longest packet that a client may send, including its length field. A receive buffer of this size is always enough.
pub const CLIENT_FRAME_LENGTH_MAX: usize = 2048;
/// Longest packet that this venue sends and that our client accepts, including its length field.
pub const SERVER_FRAME_LENGTH_MAX: usize = 2048;

const _: () = assert!(CLIENT_FRAME_LENGTH_MAX >= LOGIN_REQUEST_FRAME_LENGTH);

/// Length of a Login Request packet, including the length field.
pub const LOGIN_REQUEST_FRAME_LENGTH: usize = FRAME_HEADER_LENGTH + LOGIN_REQUEST_PAYLOAD;
/// Length of a Login Accepted packet, including the length field.
pub const LOGIN_ACCEPTED_FRAME_LENGTH: usize = FRAME_HEADER_LENGTH + LOGIN_ACCEPTED_PAYLOAD;
/// Length of a Login Rejected packet, including the length field.
pub const LOGIN_REJECTED_FRAME_LENGTH: usize = FRAME_HEADER_LENGTH + 1;

/// Length of the payload of `A`: session 10, number 20.
pub(super) const LOGIN_ACCEPTED_PAYLOAD: usize = 10 + NUMBER_WIDTH;

/// Why bytes are not a packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FrameError {
    /// The length field is 0.
    #[error("packet length 0; a packet has at least its type")]
    ZeroLength,
    /// The packet exceeds [`CLIENT_FRAME_LENGTH_MAX`] or [`SERVER_FRAME_LENGTH_MAX`].
    #[error("packet of {length} bytes; at most {length_max} are allowed")]
    TooLong {
        /// The packet's length in bytes, including the length field.
        length: usize,
        /// The limit for this direction.
        length_max: usize,
    },
    /// The type byte is not defined by SoupBinTCP.
    #[error("unknown packet type {0:#04x}")]
    UnknownType(u8),
    /// A type that only the other side may send.
    #[error("packet type '{}' is not for this direction", char::from(*.0))]
    WrongDirection(u8),
    /// A fixed-length packet has another length.
    #[error("packet type '{}' has length {length}, it must be {expected}", char::from(*.packet_type))]
    Length {
        /// The type byte.
        packet_type: u8,
        /// Length of type and payload, as in the length field.
        length: usize,
        /// The value that the length field must have.
        expected: usize,
    },
}

/// One whole packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame<'a> {
    /// The ASCII letter after the length field; see the [module documentation](super).
    pub packet_type: u8,
    /// The bytes after the type; may be empty.
    pub payload: &'a [u8],
}

impl Frame<'_> {
    /// Length of the packet, including the length field.
    pub const fn length(&self) -> usize {
        FRAME_HEADER_LENGTH + self.payload.len()
    }
}

/// The length that a packet type must have.
enum PacketLength {
    Exactly(usize),
    AtLeastOne,
    OtherEnd,
    Unknown,
}

#[inline(always)]
fn client_packet_length(packet_type: u8) -> PacketLength {
    match packet_type {
        packet_type::UNSEQUENCED_DATA | packet_type::DEBUG => PacketLength::AtLeastOne,
        packet_type::CLIENT_HEARTBEAT | packet_type::LOGOUT_REQUEST => PacketLength::Exactly(1),
        packet_type::LOGIN_REQUEST => PacketLength::Exactly(1 + LOGIN_REQUEST_PAYLOAD),
        packet_type::LOGIN_ACCEPTED
        | packet_type::LOGIN_REJECTED
        | packet_type::SEQUENCED_DATA
        | packet_type::SERVER_HEARTBEAT
        | packet_type::END_OF_SESSION => PacketLength::OtherEnd,
        _ => PacketLength::Unknown,
    }
}

#[inline(always)]
fn server_packet_length(packet_type: u8) -> PacketLength {
    match packet_type {
        // `U` from the server was added in version 4.00 of the protocol. It has no number.
        packet_type::SEQUENCED_DATA | packet_type::UNSEQUENCED_DATA | packet_type::DEBUG => PacketLength::AtLeastOne,
        packet_type::SERVER_HEARTBEAT | packet_type::END_OF_SESSION => PacketLength::Exactly(1),
        packet_type::LOGIN_ACCEPTED => PacketLength::Exactly(1 + LOGIN_ACCEPTED_PAYLOAD),
        packet_type::LOGIN_REJECTED => PacketLength::Exactly(2),
        packet_type::LOGIN_REQUEST | packet_type::CLIENT_HEARTBEAT | packet_type::LOGOUT_REQUEST => {
            PacketLength::OtherEnd
        }
        _ => PacketLength::Unknown,
    }
}

/// The packet at the start of bytes from a client. `None`: more bytes are needed.
#[inline]
pub fn split_client(bytes: &[u8]) -> Result<Option<Frame<'_>>, FrameError> {
    split(bytes, CLIENT_FRAME_LENGTH_MAX, client_packet_length)
}

/// Like [`split_client`], but `None` for anything other than a complete and valid packet of Unsequenced Data.
#[inline(always)]
pub(super) fn split_client_data(bytes: &[u8]) -> Option<Frame<'_>> {
    match bytes {
        [_, _, packet_type::UNSEQUENCED_DATA, ..] => {
            split(bytes, CLIENT_FRAME_LENGTH_MAX, client_packet_length).ok()?
        }
        _ => None,
    }
}

/// The packet at the start of bytes from a server. `None`: more bytes are needed.
#[inline]
pub fn split_server(bytes: &[u8]) -> Result<Option<Frame<'_>>, FrameError> {
    split(bytes, SERVER_FRAME_LENGTH_MAX, server_packet_length)
}

#[inline(always)]
fn split(bytes: &[u8], length_max: usize, length_of: fn(u8) -> PacketLength) -> Result<Option<Frame<'_>>, FrameError> {
    let Some(&field) = bytes.first_chunk::<2>() else {
        return Ok(None);
    };
    let length = usize::from(u16::from_be_bytes(field));
    if length == 0 {
        return Err(FrameError::ZeroLength);
    }
    if 2 + length > length_max {
        return Err(FrameError::TooLong { length: 2 + length, length_max });
    }
    let Some(&packet_type) = bytes.get(2) else {
        return Ok(None);
    };
    match length_of(packet_type) {
        PacketLength::AtLeastOne => {}
        PacketLength::Exactly(expected) if expected == length => {}
        PacketLength::Exactly(expected) => {
            return Err(FrameError::Length { packet_type, length, expected });
        }
        PacketLength::OtherEnd => return Err(FrameError::WrongDirection(packet_type)),
        PacketLength::Unknown => return Err(FrameError::UnknownType(packet_type)),
    }
    Ok(bytes.get(FRAME_HEADER_LENGTH..2 + length).map(|payload| Frame { packet_type, payload }))
}

/// The packets that a client may send.
#[derive(Clone, Copy, Debug)]
pub enum ClientPacket<'a> {
    /// `L` Login Request.
    Login(LoginRequest<'a>),
    /// `U` Unsequenced Data: one OUCH message.
    Unsequenced(&'a [u8]),
    /// `R` Client Heartbeat.
    Heartbeat,
    /// `O` Logout Request.
    Logout,
    /// `+` Debug: free text.
    Debug(&'a [u8]),
}

impl<'a> ClientPacket<'a> {
    /// Reads a frame from [`split_client`].
    #[inline]
    pub fn from_frame(frame: &Frame<'a>) -> Result<Self, FrameError> {
        let payload = frame.payload;
        Ok(match frame.packet_type {
            packet_type::UNSEQUENCED_DATA => Self::Unsequenced(payload),
            packet_type::CLIENT_HEARTBEAT => Self::Heartbeat,
            packet_type::LOGIN_REQUEST => {
                Self::Login(LoginRequest::new(payload).ok_or(wrong_length(frame, LOGIN_REQUEST_PAYLOAD))?)
            }
            packet_type::LOGOUT_REQUEST => Self::Logout,
            packet_type::DEBUG => Self::Debug(payload),
            other => return Err(FrameError::UnknownType(other)),
        })
    }
}

fn wrong_length(frame: &Frame<'_>, payload: usize) -> FrameError {
    FrameError::Length { packet_type: frame.packet_type, length: 1 + frame.payload.len(), expected: 1 + payload }
}

/// The payload of a login accepted packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoginAccepted<'a>(&'a [u8; LOGIN_ACCEPTED_PAYLOAD]);

impl LoginAccepted<'_> {
    /// Trading session, padded left.
    pub fn session(&self) -> [u8; 10] {
        let mut session = [0; 10];
        session.copy_from_slice(&self.0[..10]);
        pad_left(&session)
    }

    /// Number of the next sequenced message on this connection.
    pub fn number(&self) -> Result<u64, super::NumberError> {
        let mut number = [0; NUMBER_WIDTH];
        number.copy_from_slice(&self.0[10..]);
        parse_number(&number)
    }
}

/// The packets that a server may send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerPacket<'a> {
    /// `A` Login Accepted.
    LoginAccepted(LoginAccepted<'a>),
    /// `J` Login Rejected: `A` not authorized, `S` session not available.
    LoginRejected(u8),
    /// `S` Sequenced Data: one OUCH message.
    Sequenced(&'a [u8]),
    /// `U` Unsequenced Data (SoupBinTCP 4.00).
    Unsequenced(&'a [u8]),
    /// `H` Server Heartbeat.
    Heartbeat,
    /// `Z` End of Session.
    EndOfSession,
    /// `+` Debug: free text.
    Debug(&'a [u8]),
}

impl<'a> ServerPacket<'a> {
    /// Reads a frame from [`split_server`].
    #[inline]
    pub fn from_frame(frame: &Frame<'a>) -> Result<Self, FrameError> {
        let payload = frame.payload;
        Ok(match frame.packet_type {
            packet_type::SEQUENCED_DATA => Self::Sequenced(payload),
            packet_type::UNSEQUENCED_DATA => Self::Unsequenced(payload),
            packet_type::SERVER_HEARTBEAT => Self::Heartbeat,
            packet_type::END_OF_SESSION => Self::EndOfSession,
            packet_type::DEBUG => Self::Debug(payload),
            packet_type::LOGIN_ACCEPTED => Self::LoginAccepted(LoginAccepted(
                payload.try_into().map_err(|_| wrong_length(frame, LOGIN_ACCEPTED_PAYLOAD))?,
            )),
            packet_type::LOGIN_REJECTED => match payload {
                &[reason] => Self::LoginRejected(reason),
                _ => return Err(wrong_length(frame, 1)),
            },
            other => return Err(FrameError::UnknownType(other)),
        })
    }
}
