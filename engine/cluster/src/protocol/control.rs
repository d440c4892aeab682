//! Control messages: what nodes exchange beside Raft messages, also in 64 bytes.
//!
//! The layout is normative in `docs/cluster-protocol.md`.

use super::capabilities;
use crate::fencing::fenced_nodes::{CutOffNode, Knows};
use crate::fencing::timeline::TimelineRank;
use lockstep_journal::filling::{Copied, PieceAt};
use lockstep_journal::folder::{Acknowledged, NodeNumbers};
use lockstep_pipeline::addresses::{CLIENTS_LENGTH_MAX, NodeAddress};
use lockstep_pipeline::audit::Fragment;
use lockstep_pipeline::logins::Proof;
use lockstep_raft::message::MESSAGE_LENGTH;
use lockstep_raft::{NodeId, Restriction};
use lockstep_record::command::ReportMember;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use thiserror::Error;

const VERSION: u16 = 0;
/// Kinds from here on are notices; lower ones are messages of consensus.
pub const FIRST_KIND: u8 = 128;
const WORDS: usize = 7;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "only the report of a member is large, and it is rare; a box could not be copied"
)]
pub enum ControlMessage {
    Place(Place),
    Clock(ClockReport),
    State(StateDigest),
    Proof(Proof),
    /// What the sender's program has. Its node is 0: the connection says it.
    Report(ReportMember),
    /// The receiver's journal is not the one that its number had: it was lost, or another one was put in its place.
    /// The sender does not talk to it.
    OtherJournal,
    /// An operator takes the loss of what the receiver may have forgotten.
    AcceptLoss,
    /// Acknowledged batches of terms before this one may have been lost. It precedes the sender's votes on each connection, so
    /// whoever they elect starts a new timeline.
    LossTerm(u64),
    /// A new node, which has no log yet, asks for a part of the sender's files.
    WantPiece(PieceAt),
    /// The answer to it. The bytes follow the notice.
    Piece(SentPiece),
    /// Where a member of the group is.
    Address(GossipAddress),
    /// The voters that the sender, which has no vote, has never reached. With a vote it would not count before it has.
    Unreached(NodeNumbers),
    /// How far the sender, a new node, has copied the files of another one.
    Copied(Copied),
    /// A node that a promotion has cut off.
    Fenced(CutOffNode),
    /// Who gave the command that `AcceptLoss` announces. It precedes that notice.
    Audit(Fragment),
    /// The sender has heard that the group has gone on without it, and so without the receiver.
    Superseded(TimelineRank),
    /// Requests a [`Place`] and then a [`Self::Pong`] with the same number.
    Ping(u64),
    Pong(u64),
    /// See [`lockstep_raft::RaftNode::acknowledged`].
    Acknowledged(Acknowledged),
}

/// An address as nodes tell it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GossipAddress {
    pub node: u64,
    pub link: SocketAddr,
    /// Text, then zeros.
    pub clients: [u8; CLIENTS_LENGTH_MAX],
}

impl From<&NodeAddress> for GossipAddress {
    fn from(known: &NodeAddress) -> Self {
        let mut clients = [0; CLIENTS_LENGTH_MAX];
        if let Some(place) = clients.get_mut(..known.clients.len()) {
            place.copy_from_slice(known.clients.as_bytes());
        }
        Self {
            node: known.node,
            link: known.link,
            clients,
        }
    }
}

impl From<GossipAddress> for NodeAddress {
    fn from(gossip: GossipAddress) -> Self {
        let clients = gossip.clients.split(|byte| *byte == 0).next();
        let clients = String::from_utf8_lossy(clients.unwrap_or_default());
        Self {
            node: gossip.node,
            link: gossip.link,
            clients: clients.into_owned(),
        }
    }
}

/// What precedes the bytes of a piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SentPiece {
    pub at: PieceAt,
    /// Of the whole list of files; 0: there is nothing to offer.
    pub list_length: u64,
    /// CRC-32C of the bytes.
    pub checksum: u32,
    /// The sender leads, and should not be disturbed if another node can help.
    pub leads: bool,
}

/// The sender's clocks, in ns since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockReport {
    pub host_ns: u64,
    /// `None`: it has had no cluster time since its start.
    pub cluster_ns: Option<u64>,
    pub leads: bool,
}

/// Where the sender's log ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Place {
    pub term: u64,
    /// The last batch, its term and its time.
    pub last: u64,
    pub last_term: u64,
    pub timestamp: u64,
    /// Sequence of the last record.
    pub sequence: u64,
    /// The node that leads, as far as the sender knows; 0 = nobody.
    pub leader: u64,
    /// See [`lockstep_raft::RaftNode::restriction`].
    pub restriction: Option<Restriction>,
    /// The random number of the receiver's start that the sender has on stable storage; 0 = none.
    pub known_start: u64,
}

impl Place {
    /// Of two logs the one with the higher value has more, as elections judge it.
    pub fn order(&self) -> (u64, u64) {
        (self.last_term, self.last)
    }
}

/// The sender's state machine, and what it thinks of the receiver's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StateDigest {
    /// The last applied batch, and the digest after it.
    pub index: u64,
    pub digest: u64,
    /// The last batch after which the receiver had the sender's digest; 0 = not known.
    pub same_index: u64,
    /// The first batch after which it had another one; 0 = none.
    pub other_index: u64,
}

/// Why bytes are no notice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ControlError {
    #[error("version {found} of the notices between nodes; this build knows {VERSION}")]
    Version { found: u16 },
    #[error("unknown kind of notice {found}")]
    Kind { found: u8 },
    #[error("a notice with used reserved bytes")]
    Reserved,
}

impl ControlMessage {
    /// | offset | length | field |
    /// |--:|--:|---|
    /// | 0 | 2 | version |
    /// | 2 | 1 | kind |
    /// | 3 | 1 | flags |
    /// | 4 | 4 | session of a proof, checksum of a piece |
    /// | 8 | 56 | seven numbers |
    pub fn encode(&self) -> [u8; MESSAGE_LENGTH] {
        let (kind, flags, session, words) = match self {
            Self::Place(p) => {
                let words = [
                    p.term,
                    p.last,
                    p.last_term,
                    p.timestamp,
                    p.sequence,
                    p.known_start,
                    0,
                ];
                let leader = u32::try_from(p.leader).unwrap_or(0);
                let flags = p.restriction.map_or(0, |restriction| restriction as u8);
                (128, flags, leader, words)
            }
            Self::Clock(clock) => {
                let words = [clock.host_ns, clock.cluster_ns.unwrap_or(0), 0, 0, 0, 0, 0];
                (144, u8::from(clock.leads), 0, words)
            }
            Self::State(s) => {
                let words = [s.index, s.digest, s.same_index, s.other_index, 0, 0, 0];
                (129, 0, 0, words)
            }
            Self::Proof(proof) => {
                let mut words = [0; WORDS];
                for (word, bytes) in words.iter_mut().zip(proof.mac.chunks_exact(8)) {
                    *word = word_of(bytes);
                }
                (words[4], words[5]) = (proof.network, proof.used_s);
                (130, 0, proof.session, words)
            }
            Self::Report(report) => {
                let mut words = [0; WORDS];
                let bytes = capabilities::encode(report);
                for (word, bytes) in words.iter_mut().zip(bytes.chunks_exact(8)) {
                    *word = word_of(bytes);
                }
                (135, 0, 0, words)
            }
            Self::OtherJournal => (131, 0, 0, [0; WORDS]),
            Self::AcceptLoss => (132, 0, 0, [0; WORDS]),
            Self::LossTerm(term) => (145, 0, 0, [*term, 0, 0, 0, 0, 0, 0]),
            Self::WantPiece(at) => (133, 0, 0, [at.list, at.file, at.offset, 0, 0, 0, 0]),
            Self::Ping(number) => (150, 0, 0, [*number, 0, 0, 0, 0, 0, 0]),
            Self::Pong(number) => (151, 0, 0, [*number, 0, 0, 0, 0, 0, 0]),
            Self::Acknowledged(a) => (141, 0, 0, [a.term, a.index, 0, 0, 0, 0, 0]),
            Self::Unreached(nodes) => (137, 0, 0, *nodes),
            Self::Copied(Copied { done, all }) => (138, 0, 0, [*done, *all, 0, 0, 0, 0, 0]),
            Self::Address(gossip) => {
                let mut words = [0; WORDS];
                let numbers = octets(gossip.link.ip()).into_iter().chain(gossip.clients);
                let numbers: Vec<_> = numbers.collect();
                let slots = [1, 2, 4, 5, 6];
                for (slot, bytes) in slots.into_iter().zip(numbers.chunks_exact(8)) {
                    words[slot] = word_of(bytes);
                }
                (words[0], words[3]) = (gossip.node, u64::from(gossip.link.port()));
                (136, 0, 0, words)
            }
            Self::Fenced(known) => {
                let [first, second] = words_of(octets(known.address.ip()));
                let port = u64::from(known.address.port());
                let words = [
                    known.node.0,
                    first,
                    second,
                    port,
                    known.lineage,
                    known.since,
                    0,
                ];
                (139, known.knows as u8, 0, words)
            }
            Self::Audit(fragment) => {
                let words = std::array::from_fn(|at| word_of(&fragment.bytes[8 * at..][..8]));
                (155, fragment.index, fragment.last_term, words)
            }
            Self::Superseded(by) => {
                let words = [by.lineage, by.records_log2.into(), 0, 0, 0, 0, 0];
                (140, 0, 0, words)
            }
            Self::Piece(piece) => {
                let PieceAt { list, file, offset } = piece.at;
                let words = [list, file, offset, piece.list_length, 0, 0, 0];
                (134, u8::from(piece.leads), piece.checksum, words)
            }
        };
        let mut bytes = [0; MESSAGE_LENGTH];
        bytes[..2].copy_from_slice(&VERSION.to_le_bytes());
        (bytes[2], bytes[3]) = (kind, flags);
        bytes[4..8].copy_from_slice(&session.to_le_bytes());
        for (slot, word) in bytes[8..].chunks_exact_mut(8).zip(words) {
            slot.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }

    /// Never panics, whatever the bytes are.
    pub fn decode(bytes: &[u8; MESSAGE_LENGTH]) -> Result<Self, ControlError> {
        let found = u16::from_le_bytes([bytes[0], bytes[1]]);
        if found != VERSION {
            return Err(ControlError::Version { found });
        }
        let session = u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
        let mut words = [0; WORDS];
        for (word, bytes) in words.iter_mut().zip(bytes[8..].chunks_exact(8)) {
            *word = word_of(bytes);
        }
        let control = match bytes[2] {
            128 => Self::Place(Place {
                term: words[0],
                last: words[1],
                last_term: words[2],
                timestamp: words[3],
                sequence: words[4],
                leader: u64::from(session),
                restriction: match bytes[3] {
                    0 => None,
                    1 => Some(Restriction::TruncatedTail),
                    _ => Some(Restriction::DataLoss),
                },
                known_start: words[5],
            }),
            144 => Self::Clock(ClockReport {
                host_ns: words[0],
                cluster_ns: Some(words[1]).filter(|ns| *ns != 0),
                leads: bytes[3] == 1,
            }),
            129 => Self::State(StateDigest {
                index: words[0],
                digest: words[1],
                same_index: words[2],
                other_index: words[3],
            }),
            130 => {
                let mut mac = [0; 32];
                mac.copy_from_slice(&bytes[8..40]);
                Self::Proof(Proof {
                    session,
                    mac,
                    network: words[4],
                    used_s: words[5],
                })
            }
            131 => Self::OtherJournal,
            132 => Self::AcceptLoss,
            145 => Self::LossTerm(words[0]),
            137 => Self::Unreached(words),
            150 => Self::Ping(words[0]),
            151 => Self::Pong(words[0]),
            138 => Self::Copied(Copied {
                done: words[0],
                all: words[1],
            }),
            136 => {
                let mut clients = [0; CLIENTS_LENGTH_MAX];
                clients.copy_from_slice(&bytes[40..]);
                let port = u16::from_le_bytes([bytes[32], bytes[33]]);
                Self::Address(GossipAddress {
                    node: words[0],
                    link: address(bytes, port),
                    clients,
                })
            }
            139 => Self::Fenced(CutOffNode {
                node: NodeId(words[0]),
                address: address(bytes, words[3] as u16),
                lineage: words[4],
                since: words[5],
                knows: Knows::of_number(bytes[3]).ok_or(ControlError::Reserved)?,
            }),
            155 => Self::Audit(Fragment {
                index: bytes[3],
                last_term: session,
                bytes: std::array::from_fn(|at| bytes[8 + at]),
            }),
            140 => Self::Superseded(TimelineRank {
                lineage: words[0],
                records_log2: words[1] as u8,
            }),
            141 => Self::Acknowledged(Acknowledged {
                term: words[0],
                index: words[1],
            }),
            133 | 134 => {
                let at = PieceAt {
                    list: words[0],
                    file: words[1],
                    offset: words[2],
                };
                match bytes[2] {
                    133 => Self::WantPiece(at),
                    _ => Self::Piece(SentPiece {
                        at,
                        list_length: words[3],
                        checksum: session,
                        leads: bytes[3] == 1,
                    }),
                }
            }
            135 => Self::Report(capabilities::decode(
                bytes[8..].first_chunk().expect("seven words"),
            )),
            found => return Err(ControlError::Kind { found }),
        };
        // Whatever a later version puts into other places is refused, not ignored.
        match control.encode() == *bytes {
            true => Ok(control),
            false => Err(ControlError::Reserved),
        }
    }
}

fn octets(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

/// The address whose IP is in the second and third number of a notice.
fn address(bytes: &[u8; MESSAGE_LENGTH], port: u16) -> SocketAddr {
    let mut ip = [0; 16];
    ip.copy_from_slice(&bytes[16..32]);
    SocketAddr::new(Ipv6Addr::from(ip).to_canonical(), port)
}

fn words_of(bytes: [u8; 16]) -> [u64; 2] {
    [word_of(&bytes[..8]), word_of(&bytes[8..])]
}

fn word_of(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages() -> [ControlMessage; 21] {
        let address = |link: &str| {
            let known = NodeAddress {
                node: 4,
                link: link.parse().unwrap(),
                clients: "venue.example:9001".to_owned(),
            };
            let gossip = GossipAddress::from(&known);
            assert_eq!(NodeAddress::from(gossip), known);
            ControlMessage::Address(gossip)
        };
        let cut_off = |address: &str, knows| {
            ControlMessage::Fenced(CutOffNode {
                node: NodeId(1),
                address: address.parse().unwrap(),
                lineage: 2,
                since: 3,
                knows,
            })
        };
        let at = PieceAt {
            list: 1,
            file: 2,
            offset: 3,
        };
        [
            ControlMessage::Place(Place {
                term: 1,
                last: 2,
                last_term: 3,
                timestamp: 4,
                sequence: 5,
                leader: 6,
                restriction: Some(Restriction::TruncatedTail),
                known_start: 7,
            }),
            ControlMessage::State(StateDigest {
                index: 1,
                digest: u64::MAX,
                same_index: 3,
                other_index: 4,
            }),
            ControlMessage::Proof(Proof {
                session: 7,
                mac: std::array::from_fn(|i| i as u8),
                network: 8,
                used_s: 9,
            }),
            ControlMessage::Report(ReportMember {
                node: 0,
                program: std::array::from_fn(|i| i as u8),
                features: std::array::from_fn(|i| if i < 32 { 8 } else { 0 }),
                release: [1, 2, 3],
                image_version: 4,
            }),
            ControlMessage::Clock(ClockReport {
                host_ns: 1,
                cluster_ns: Some(2),
                leads: true,
            }),
            ControlMessage::Unreached([1, 2, 3, 4, 5, 6, 7]),
            ControlMessage::Copied(Copied { done: 1, all: 2 }),
            ControlMessage::Ping(1),
            ControlMessage::Pong(2),
            ControlMessage::Acknowledged(Acknowledged { term: 1, index: 2 }),
            ControlMessage::OtherJournal,
            ControlMessage::AcceptLoss,
            ControlMessage::LossTerm(9),
            address("10.0.0.4:9100"),
            address("[2001:db8::4]:9100"),
            cut_off("10.0.0.4:9100", Knows::Told),
            cut_off("[2001:db8::4]:9100", Knows::Nothing),
            ControlMessage::Audit(Fragment {
                index: 2,
                last_term: 3,
                bytes: std::array::from_fn(|at| at as u8),
            }),
            ControlMessage::Superseded(TimelineRank {
                lineage: 1,
                records_log2: 2,
            }),
            ControlMessage::WantPiece(at),
            ControlMessage::Piece(SentPiece {
                at,
                list_length: 4,
                checksum: 5,
                leads: true,
            }),
        ]
    }

    #[test]
    fn control_messages_round_trip() {
        for control in messages() {
            let bytes = control.encode();
            assert_eq!(ControlMessage::decode(&bytes), Ok(control));
            for at in 0..bytes.len() {
                let mut changed = bytes;
                changed[at] ^= 1;
                // Another notice, or none: no byte is ignored.
                assert_ne!(ControlMessage::decode(&changed), Ok(control), "{at}");
            }
        }
    }
}
