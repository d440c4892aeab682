//! The packets after the handshake.

use super::fields::{Reader, Writer};
use super::{IGNORABLE_MIN, LinkError, TYPE_MIN, kind};
use crate::soup::Frame;

/// Why a node refuses a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The client's session cannot be resumed, on any node. The gateway disconnects the client and passes on the text.
    /// The number is the state machine's reason (`lockstep_record::ResumeRefusal`).
    Session(u8),
    /// The node does not serve clients now. The gateway tries again.
    NotLeader,
    /// The node does not have the gateway's key.
    Key,
    /// A protocol error, no common version, or a reason of a later release. The gateway tries again.
    Other,
}

/// Why a client's connection to the gateway has ended. A logout and a half-close are sent as `O`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    /// The connection was reset or failed; also any reason of a later release.
    Lost = 1,
    /// The client was silent for the idle timeout.
    TimedOut = 2,
    /// The client sent an invalid packet.
    Violation = 3,
    /// The gateway stops, and has disconnected the client.
    GatewayStop = 4,
}

/// What a node reports on a watch connection: at once when it changes, and as a heartbeat at a quarter of
/// `stale_after`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// The node's id; 0 for a single node.
    pub node: u64,
    /// The number of forced promotions of its cluster. Of two nodes that serve, the one with the higher
    /// `(promotions, term)` is the leader.
    pub promotions: u16,
    /// The Raft term in which it serves; 0 if it does not accept links now.
    pub term: u64,
}

/// How far a node is with the upgrade to a binary.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Upgrade {
    /// The first 8 bytes of the SHA-256 of the binary that the node runs.
    pub binary: u64,
    /// The node may still be rolled back from `binary`.
    pub is_on_probation: bool,
    /// The time since the node has learned, as the leader, that an upgrade to the queried binary has failed.
    pub failed_ms_ago: Option<u32>,
}

/// A packet from a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodePacket<'a> {
    /// A SoupBinTCP packet for the client, of a known type or not.
    Soup(Frame<'a>),
    /// The node closes the connection.
    Refused {
        /// What the gateway does about it.
        reason: Refusal,
        /// For people. Escape it before it is logged.
        text: &'a str,
    },
    /// Precedes Login Accepted if the link can be resumed. A login that only reads a past day gets none.
    Opened {
        /// The id of the client's session.
        session: u32,
    },
    /// The link is resumed. Sequenced packets follow, from the requested number.
    Resumed {
        /// The number of `U` packets since the login that the state machine has applied. Send exactly the rest.
        applied: u64,
    },
    /// See [`Status`].
    Status(Status),
    /// One entry of the list of the cluster's nodes. The whole list is sent at first, and again after a change.
    Address {
        /// Its position in the list, from 0.
        index: u8,
        /// The length of the list.
        count: u8,
        /// The node's id.
        node: u64,
        /// Its order port, as `host:port`.
        address: &'a str,
    },
    /// On a watch connection: the gateway may forget a link's first requests. The token may be of a client that is
    /// gone.
    Confirmed {
        /// The link's token.
        token: u64,
        /// As in [`NodePacket::Resumed`].
        applied: u64,
    },
    /// The response to [`GatewayPacket::UpgradeQuery`]. Release 0.3.0 sends none.
    Upgrade(Upgrade),
    /// An ignorable packet of a later release.
    Ignored,
}

impl<'a> NodePacket<'a> {
    /// Reads a frame from [`split`](super::split). A challenge is [`LinkError::Unexpected`] here.
    #[inline]
    pub fn parse(frame: &Frame<'a>) -> Result<Self, LinkError> {
        let mut fields = Reader::new(frame);
        Ok(match frame.packet_type {
            ..TYPE_MIN => Self::Soup(*frame),
            kind::REFUSED => Self::Refused {
                reason: match (fields.u8()?, fields.u8()?) {
                    (1, why) => Refusal::Session(why),
                    (2, _) => Refusal::NotLeader,
                    (3, _) => Refusal::Key,
                    _ => Refusal::Other,
                },
                text: fields.text()?,
            },
            kind::OPENED => Self::Opened { session: fields.u32()? },
            kind::RESUMED => Self::Resumed { applied: fields.u64()? },
            kind::STATUS => {
                Self::Status(Status { node: fields.u64()?, promotions: fields.u16()?, term: fields.u64()? })
            }
            kind::ADDRESS => {
                Self::Address { index: fields.u8()?, count: fields.u8()?, node: fields.u64()?, address: fields.text()? }
            }
            kind::CONFIRMED => Self::Confirmed { token: fields.u64()?, applied: fields.u64()? },
            kind::UPGRADE => Self::Upgrade(Upgrade {
                binary: fields.u64()?,
                is_on_probation: fields.u8()? != 0,
                failed_ms_ago: match fields.u32()? {
                    u32::MAX => None,
                    ms => Some(ms),
                },
            }),
            IGNORABLE_MIN.. => Self::Ignored,
            other => return Err(LinkError::Unexpected(other)),
        })
    }

    /// Writes the packet and returns its length. `out` must hold [`PACKET_LENGTH_MAX`](super::PACKET_LENGTH_MAX) bytes,
    /// and the whole of a [`NodePacket::Soup`].
    pub fn encode(&self, out: &mut [u8]) -> usize {
        let packet = match *self {
            Self::Soup(frame) => Writer::new(frame.packet_type, out).bytes(frame.payload),
            Self::Refused { reason, text } => {
                let numbers = match reason {
                    Refusal::Session(why) => [1, why],
                    Refusal::NotLeader => [2, 0],
                    Refusal::Key => [3, 0],
                    Refusal::Other => [4, 0],
                };
                Writer::new(kind::REFUSED, out).bytes(&numbers).text(text)
            }
            Self::Opened { session } => Writer::new(kind::OPENED, out).u32(session),
            Self::Resumed { applied } => Writer::new(kind::RESUMED, out).u64(applied),
            Self::Status(status) => {
                Writer::new(kind::STATUS, out).u64(status.node).u16(status.promotions).u64(status.term)
            }
            Self::Address { index, count, node, address } => {
                Writer::new(kind::ADDRESS, out).u8(index).u8(count).u64(node).text(address)
            }
            Self::Confirmed { token, applied } => Writer::new(kind::CONFIRMED, out).u64(token).u64(applied),
            Self::Upgrade(Upgrade { binary, is_on_probation, failed_ms_ago }) => Writer::new(kind::UPGRADE, out)
                .u64(binary)
                .u8(is_on_probation.into())
                .u32(failed_ms_ago.unwrap_or(u32::MAX)),
            Self::Ignored => Writer::new(u8::MAX, out),
        };
        packet.finish()
    }
}

/// A packet from a gateway, after its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GatewayPacket<'a> {
    /// A SoupBinTCP packet: the client's `L`, `U` or `O`, or the gateway's heartbeat `R`.
    Soup(Frame<'a>),
    /// The payload of a `U` packet that the gateway has held for longer than `stale_after`.
    StaleRequest(&'a [u8]),
    /// The client is gone. This ends its session's connection in the log, and the node closes the link.
    ClientGone(Departure),
    /// The heartbeat of a watch connection from release 0.4.0 on, with the three numbers of the gateway's release. The
    /// handshake cannot have them, because the connection outlasts an upgrade.
    Release([u16; 3]),
    /// The heartbeat of a watch connection that is no gateway's, but that of a command which waits until the nodes run
    /// a binary: the first 8 bytes of its SHA-256.
    UpgradeQuery(u64),
    /// The gateway's `network.connections_max`. It follows each heartbeat of a watch connection from release 0.5.0 on.
    ClientsMax(u32),
    /// An ignorable packet of a later release.
    Ignored,
}

impl<'a> GatewayPacket<'a> {
    /// Reads a frame from [`split`](super::split).
    pub fn parse(frame: &Frame<'a>) -> Result<Self, LinkError> {
        Ok(match frame.packet_type {
            ..TYPE_MIN => Self::Soup(*frame),
            kind::STALE_REQUEST => Self::StaleRequest(frame.payload),
            kind::CLIENT_GONE => Self::ClientGone(match Reader::new(frame).u8()? {
                2 => Departure::TimedOut,
                3 => Departure::Violation,
                4 => Departure::GatewayStop,
                _ => Departure::Lost,
            }),
            kind::RELEASE => {
                let mut fields = Reader::new(frame);
                Self::Release([fields.u16()?, fields.u16()?, fields.u16()?])
            }
            kind::CLIENTS_MAX => Self::ClientsMax(Reader::new(frame).u32()?),
            kind::UPGRADE_QUERY => Self::UpgradeQuery(Reader::new(frame).u64()?),
            IGNORABLE_MIN.. => Self::Ignored,
            other => return Err(LinkError::Unexpected(other)),
        })
    }

    /// Writes the packet and returns its length. `out` must hold the payload and 4 more bytes.
    pub fn encode(&self, out: &mut [u8]) -> usize {
        let packet = match *self {
            Self::Soup(frame) => Writer::new(frame.packet_type, out).bytes(frame.payload),
            Self::StaleRequest(payload) => Writer::new(kind::STALE_REQUEST, out).bytes(payload),
            Self::ClientGone(why) => Writer::new(kind::CLIENT_GONE, out).u8(why as u8),
            Self::Release([major, minor, patch]) => Writer::new(kind::RELEASE, out).u16(major).u16(minor).u16(patch),
            Self::ClientsMax(count) => Writer::new(kind::CLIENTS_MAX, out).u32(count),
            Self::UpgradeQuery(binary) => Writer::new(kind::UPGRADE_QUERY, out).u64(binary),
            Self::Ignored => Writer::new(u8::MAX, out),
        };
        packet.finish()
    }
}
