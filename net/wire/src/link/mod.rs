//! The protocol between a gateway and a node (`docs/reference/gateway-protocol.md`).
//!
//! A gateway opens one *watch* connection to each node, and one *link* to the leader for each client. Both use the
//! node's order port and the framing of SoupBinTCP. The packets defined here have types from 0x80; on a link they are
//! mixed with the client's own packets.
//!
//! ```text
//! both    Hello ▶   ◀ Challenge, then one of:
//! watch   Watch ▶   ◀ Address… Status Confirmed…      R ▶
//! link    Open L ▶  ◀ Opened A S…                     U, StaleRequest, R ▶, at the end O or ClientGone ▶
//! link    Resume ▶  ◀ Resumed S…                      the same
//! ```
//!
//! The node may send [`NodePacket::Refused`] instead of a response, and then closes the connection. Integers are big
//! endian. A reader ignores bytes after the fields that it knows, and unknown packets of a type from [`IGNORABLE_MIN`].

mod fields;
mod handshake;
mod packets;
#[cfg(test)]
mod tests;

pub use handshake::{Hello, Key, Mac, Request, Transcript};
pub use packets::{Departure, GatewayPacket, NodePacket, Refusal, Status, Upgrade};

use crate::soup::{CLIENT_FRAME_LENGTH_MAX, FRAME_HEADER_LENGTH, Frame, FrameError};
use thiserror::Error;

/// The oldest version of the protocol that this release speaks.
pub const VERSION_MIN: u16 = 1;
/// The newest one. A connection uses the newest version that both sides speak.
pub const VERSION_MAX: u16 = 1;

/// Longest packet in either direction, including its length field.
pub const FRAME_LENGTH_MAX: usize = CLIENT_FRAME_LENGTH_MAX;
/// Longest text in a packet, in bytes. Longer text is truncated.
pub const TEXT_LENGTH_MAX: usize = 320;
/// A buffer of this size holds any packet that this module encodes.
pub const PACKET_LENGTH_MAX: usize = 384;

/// The lowest packet type of this protocol. Lower ones are SoupBinTCP's.
pub const TYPE_MIN: u8 = 0x80;
/// An unknown packet of this or a higher type is skipped.
pub const IGNORABLE_MIN: u8 = 0xc0;

/// Packet types. A number never gets a second meaning.
pub mod kind {
    /// Gateway: [`Hello`](super::Hello).
    pub const HELLO: u8 = 0x80;
    /// Node: the response to a hello.
    pub const CHALLENGE: u8 = 0x81;
    /// Gateway: [`Request::Watch`](super::Request::Watch).
    pub const WATCH: u8 = 0x82;
    /// Gateway: [`Request::Open`](super::Request::Open).
    pub const OPEN: u8 = 0x83;
    /// Gateway: [`Request::Resume`](super::Request::Resume).
    pub const RESUME: u8 = 0x84;
    /// Gateway: a `U` packet that was held for too long. Only the type byte differs.
    pub const STALE_REQUEST: u8 = 0x85;
    /// Gateway: [`GatewayPacket::ClientGone`](super::GatewayPacket::ClientGone).
    pub const CLIENT_GONE: u8 = 0x86;
    /// Node: [`NodePacket::Refused`](super::NodePacket::Refused).
    pub const REFUSED: u8 = 0x87;
    /// Node: [`NodePacket::Opened`](super::NodePacket::Opened).
    pub const OPENED: u8 = 0x88;
    /// Node: [`NodePacket::Resumed`](super::NodePacket::Resumed).
    pub const RESUMED: u8 = 0x89;
    /// Node: [`NodePacket::Status`](super::NodePacket::Status).
    pub const STATUS: u8 = 0x8a;
    /// Node: [`NodePacket::Address`](super::NodePacket::Address).
    pub const ADDRESS: u8 = 0x8b;
    /// Node: [`NodePacket::Confirmed`](super::NodePacket::Confirmed).
    pub const CONFIRMED: u8 = 0x8c;
    /// Gateway: [`GatewayPacket::Release`](super::GatewayPacket::Release).
    pub const RELEASE: u8 = 0xc1;
    /// Gateway: [`GatewayPacket::UpgradeQuery`](super::GatewayPacket::UpgradeQuery).
    pub const UPGRADE_QUERY: u8 = 0xc2;
    /// Node: [`NodePacket::Upgrade`](super::NodePacket::Upgrade).
    pub const UPGRADE: u8 = 0xc3;
    /// Gateway: [`GatewayPacket::ClientsMax`](super::GatewayPacket::ClientsMax).
    pub const CLIENTS_MAX: u8 = 0xc4;
}

/// Why the other side's bytes are refused. The connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum LinkError {
    /// The length field is 0 or too large.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The type is unknown and not ignorable, or not valid at this point.
    #[error("unexpected packet type {0:#04x}")]
    Unexpected(u8),
    /// The packet of this type is too short, or has an invalid field.
    #[error("malformed packet of type {0:#04x}")]
    Malformed(u8),
    /// The other side speaks no version that this release does.
    #[error(
        "no common gateway protocol version: the other side speaks {min} to {max}, this release {VERSION_MIN} to \
         {VERSION_MAX}; upgrade the older one"
    )]
    Version {
        /// Its oldest version.
        min: u16,
        /// Its newest version.
        max: u16,
    },
    /// The other side does not have the key, or the bytes were changed.
    #[error("authentication failed: wrong MAC")]
    Mac,
}

impl LinkError {
    /// The error without its numbers, for a log that must not format.
    pub const fn summary(self) -> &'static str {
        match self {
            Self::Frame(_) | Self::Unexpected(_) | Self::Malformed(_) => "protocol violation",
            Self::Version { .. } => "no common protocol version; the gateway's log has both ranges",
            Self::Mac => "authentication failed",
        }
    }
}

/// The packet at the start of `bytes`, of any type. `None`: more bytes are needed.
#[inline]
pub fn split(bytes: &[u8]) -> Result<Option<Frame<'_>>, LinkError> {
    let Some(&field) = bytes.first_chunk::<2>() else {
        return Ok(None);
    };
    let length = 2 + usize::from(u16::from_be_bytes(field));
    if length < FRAME_HEADER_LENGTH {
        return Err(FrameError::ZeroLength.into());
    }
    if length > FRAME_LENGTH_MAX {
        let length_max = FRAME_LENGTH_MAX;
        return Err(FrameError::TooLong { length, length_max }.into());
    }
    Ok(bytes.get(..length).map(|packet| Frame { packet_type: packet[2], payload: &packet[FRAME_HEADER_LENGTH..] }))
}
