//! Control messages: what nodes exchange beside Raft messages, also in 64 bytes.
//!
//! The layout is normative in `docs/reference/cluster-protocol.md`. A later release may use the unused numbers of a
//! message, append bytes to it, and add kinds from [`FIRST_IGNORABLE_KIND`] on; this release ignores all three.
//! Anything else needs a new version.

use super::address::AddressFragment;
use super::capabilities::CapabilitiesBody;
use crate::fencing::fenced_nodes::{FenceState, FencedNode};
use crate::fencing::timeline::TimelineRank;
use crate::keys::{Fingerprint, Fingerprints};
use lockstep_journal::Checksum;
use lockstep_journal::directory::{Acknowledged, NodeIds};
use lockstep_journal::state_sync::{ChunkPosition, TransferProgress};
use lockstep_pipeline::secrets::logins::LoginMac;
use lockstep_pipeline::status::audit::Fragment;
use lockstep_raft::message::MESSAGE_LENGTH;
use lockstep_raft::{NodeId, Restriction, Term};
use lockstep_record::command::ReportMember;
use thiserror::Error;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, TryFromBytes, transmute, try_transmute};

const VERSION: u16 = 0;
/// Kinds from here on are control messages; lower ones are Raft messages.
pub const FIRST_KIND: u8 = 128;
/// A receiver drops a message of an unknown kind from here on. Any other unknown kind closes the connection.
pub const FIRST_IGNORABLE_KIND: u8 = 192;
const WORDS: usize = 7;
/// The bytes before the numbers. They select a message's meaning, so none of them is ignored.
const PREFIX_LENGTH: usize = MESSAGE_LENGTH - 8 * WORDS;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "only the rare capability report is large, and a box is not `Copy`")]
pub enum ControlMessage {
    LogReport(LogReport),
    Clock(ClockReport),
    State(StateDigest),
    /// Like [`Self::State`], for the checksum of the feed. It also shows that the sender publishes.
    FeedChecksum(StateDigest),
    /// Like [`Self::State`], for the checksum of all bytes of the trading day's OUCH streams.
    StreamChecksum(StateDigest),
    LoginMac(LoginMac),
    /// The sender's capabilities. The node id is 0: the connection identifies the sender.
    Report(ReportMember),
    /// The receiver's journal is not the one that its id had before: it was lost or replaced. The
    /// sender closes the connection.
    OtherJournal,
    /// An operator has accepted possible data loss: the cluster continues from the sender's log.
    AcceptLoss,
    /// Acknowledged batches of terms before this one may have been lost. It precedes the sender's
    /// votes on each connection, so any leader that they elect starts a new timeline.
    LossTerm(u64),
    /// State sync and repair: requests a chunk of the receiver's files.
    ChunkRequest(ChunkPosition),
    /// The response to that request. The chunk's bytes follow the message.
    Chunk(ChunkHeader),
    /// Part of a forwarded admin request or of its response. The bytes follow the message.
    Admin(AdminFragment),
    /// Part of an entry of the sender's address table.
    Address(AddressFragment),
    /// The voters that the sender, which has no vote, has not reached: one of the two has yet to store the other.
    /// If the sender became a voter, that one would not count.
    Unreached(NodeIds),
    /// The progress of the sender's state sync.
    SyncProgress(TransferProgress),
    /// A node that a promotion has fenced.
    Fenced(FencedNode),
    /// Part of the audit record of the command that `AcceptLoss` announces. It precedes that
    /// message.
    Audit(Fragment),
    /// The sender is fenced by this timeline, and so is the receiver.
    Superseded(TimelineRank),
    /// Requests a [`LogReport`] and then a [`Self::Pong`] with the same number.
    Ping(u64),
    Pong(u64),
    /// See [`lockstep_raft::RaftNode::acknowledged`].
    Acknowledged(Acknowledged),
    Damage(DamageReport),
    /// The cluster keys that the sender accepts.
    Keys(Fingerprints),
    GatewayKeys(GatewayKeysFragment),
    /// The key of a gateway that is connected to the sender, if there is one.
    Gateway(Option<Fingerprint>),
    LossEvidence(LossEvidence),
    /// Whether the sender's feed has receivers. That is assumed of a publisher that has not sent this.
    FeedReceivers(bool),
    /// The round trip within which the sender reaches a quorum, in ns; `u64::MAX` if it reaches none.
    QuorumRoundTrip(u64),
}

/// What a candidate needs to know of the sender, beside its vote, to decide whether acknowledged batches may be lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LossEvidence {
    /// See [`lockstep_journal::directory::Evidence::truncated_end`].
    pub truncated_end: u64,
    /// See [`lockstep_raft::RaftNode::known_commit`].
    pub commit_term: u64,
    pub commit_index: u64,
}

/// Part of the list of the gateway keys that the sender accepts. The first fragment that is not full ends the list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GatewayKeysFragment {
    /// Counts the fragments of a list from 0.
    pub index: u8,
    pub keys: [Option<Fingerprint>; Self::KEYS],
}

impl GatewayKeysFragment {
    pub const KEYS: usize = WORDS;
}

/// The state of the sender's files and of its control thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DamageReport {
    /// Those that are damaged or missing now.
    pub damaged_files: u64,
    /// Those that it has repaired since its start.
    pub repaired_files: u64,
    /// See [`lockstep_raft::Health::control_is_stalled`].
    pub control_is_stalled: bool,
    /// The sender cannot recover, and only exchanges files.
    pub is_repairing: bool,
}

/// The header that precedes the bytes of a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChunkHeader {
    pub at: ChunkPosition,
    /// The length of the whole file list; 0: the sender has no files to offer.
    pub list_length: u64,
    /// CRC-32C of the bytes.
    pub checksum: u32,
    /// The sender is the leader, so another source is preferred.
    pub leads: bool,
}

/// The header of a fragment of a message between two control threads (`crate::forwarding`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AdminFragment {
    pub kind: AdminKind,
    /// It acknowledges the receiver's fragment with this header, and has no bytes.
    pub is_acknowledgement: bool,
    /// The number of the request.
    pub number: u64,
    /// The position of the bytes in the message, and the message's length.
    pub offset: u64,
    pub length: u64,
    /// The term of the leader to which the request was sent.
    pub term: u64,
    /// The sender's commit index.
    pub committed: u64,
}

/// The kind of a message between two control threads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, TryFromBytes, IntoBytes)]
#[repr(u8)]
pub enum AdminKind {
    Request = 1,
    Response = 2,
    /// The request was not executed, because the sender does not serve as the leader of its term.
    NotLeader = 3,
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
pub struct LogReport {
    pub term: u64,
    /// The last batch, its term and its time.
    pub last: u64,
    pub last_term: u64,
    pub timestamp: u64,
    /// Sequence of the last record.
    pub sequence: u64,
    /// The leader in the sender's view; 0 = none.
    pub leader: u64,
    /// See [`lockstep_raft::RaftNode::restriction`].
    pub restriction: Option<Restriction>,
    /// The incarnation of the receiver that the sender has on stable storage; 0 = none.
    pub known_start: u64,
    /// The restart for which the sender has a turn; 0 = none.
    pub restart_id: u64,
}

impl LogReport {
    /// The sort key by which elections decide which log is more up to date.
    pub fn order(&self) -> (u64, u64) {
        (self.last_term, self.last)
    }
}

/// The sender's state digest, and the result of its comparison with the receiver's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StateDigest {
    /// The last applied batch, and the digest after it.
    pub index: u64,
    pub digest: u64,
    /// The last batch after which the receiver had the sender's digest; 0 = not known.
    pub last_match: u64,
    /// The first batch after which the digests differed; 0 = none.
    pub first_mismatch: u64,
}

impl StateDigest {
    fn numbers(self) -> [u64; 4] {
        [self.index, self.digest, self.last_match, self.first_mismatch]
    }

    fn of_numbers([index, digest, last_match, first_mismatch, ..]: [u64; WORDS]) -> Self {
        Self { index, digest, last_match, first_mismatch }
    }
}

/// Why a control message cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ControlError {
    #[error("unsupported control message version {found}: this binary uses {VERSION}")]
    Version { found: u16 },
    #[error("unknown control message kind {found}")]
    Kind { found: u8 },
    #[error("a control message of kind {kind} with an unknown flag or an invalid field")]
    Invalid { kind: u8 },
}

#[derive(Clone, Copy, TryFromBytes, IntoBytes)]
#[repr(u8)]
enum Kind {
    LogReport = FIRST_KIND,
    State = 129,
    Login = 130,
    OtherJournal = 131,
    AcceptLoss = 132,
    ChunkRequest = 133,
    Chunk = 134,
    Capabilities = 135,
    Address = 136,
    Unreached = 137,
    SyncProgress = 138,
    Fenced = 139,
    Superseded = 140,
    Acknowledged = 141,
    Clock = 144,
    LossTerm = 145,
    Keys = 146,
    GatewayKeys = 147,
    Ping = 150,
    Pong = 151,
    Audit = 155,
    Admin = 160,
    Damage = 170,
    FeedChecksum = 180,
    StreamChecksum = 181,
    Gateway = FIRST_IGNORABLE_KIND,
    LossEvidence = 193,
    FeedReceivers = 194,
    QuorumRoundTrip = 195,
}

/// A control message on the wire. The meaning of `flags`, `extra` and `body` depends on the kind.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Layout {
    version: U16,
    kind: u8,
    flags: u8,
    extra: U32,
    /// Seven numbers, or one of the structures below.
    body: Body,
}

type Body = [u8; 8 * WORDS];

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct LoginBody {
    mac: [u8; 32],
    network: U64,
    used_s: U64,
    _reserved: U64,
}

impl Layout {
    fn new(kind: Kind, body: Body) -> Self {
        Self { version: VERSION.into(), kind: kind as u8, flags: 0, extra: U32::ZERO, body }
    }

    /// A message whose body is these numbers, and then zeros.
    fn of_numbers(kind: Kind, numbers: &[u64]) -> Self {
        let words: [U64; WORDS] = std::array::from_fn(|at| numbers.get(at).copied().unwrap_or(0).into());
        Self::new(kind, transmute!(words))
    }

    fn with(self, flags: u8, extra: u32) -> Self {
        Self { flags, extra: extra.into(), ..self }
    }
}

impl ControlMessage {
    /// The term in this message from which the receiver may calculate a loss term; 0 if there is none.
    pub fn term(&self) -> Term {
        match self {
            Self::LossTerm(term) => Term(*term),
            Self::LossEvidence(evidence) => Term(evidence.commit_term),
            Self::Acknowledged(batch) => Term(batch.term),
            Self::LogReport(report) => Term(report.term),
            _ => Term(0),
        }
    }

    pub fn encode(&self) -> [u8; MESSAGE_LENGTH] {
        let layout = match *self {
            Self::LogReport(p) => {
                let numbers = [p.term, p.last, p.last_term, p.timestamp, p.sequence, p.known_start, p.restart_id];
                let restriction = p.restriction.map_or(0, |restriction| restriction as u8);
                let leader = u32::try_from(p.leader).unwrap_or(0);
                Layout::of_numbers(Kind::LogReport, &numbers).with(restriction, leader)
            }
            Self::Clock(clock) => {
                let numbers = [clock.host_ns, clock.cluster_ns.unwrap_or(0)];
                Layout::of_numbers(Kind::Clock, &numbers).with(clock.leads.into(), 0)
            }
            Self::State(state) => Layout::of_numbers(Kind::State, &state.numbers()),
            Self::FeedChecksum(state) => Layout::of_numbers(Kind::FeedChecksum, &state.numbers()),
            Self::StreamChecksum(state) => Layout::of_numbers(Kind::StreamChecksum, &state.numbers()),
            Self::LoginMac(login) => {
                let body = LoginBody {
                    mac: login.mac,
                    network: login.network.into(),
                    used_s: login.used_s.into(),
                    _reserved: U64::ZERO,
                };
                Layout::new(Kind::Login, transmute!(body)).with(0, login.session)
            }
            Self::Report(report) => {
                let [a, b, c, d, ..] = Checksum::of(&report.features).0;
                let body = transmute!(CapabilitiesBody::new(&report));
                Layout::new(Kind::Capabilities, body).with(0, u32::from_le_bytes([a, b, c, d]))
            }
            Self::OtherJournal => Layout::of_numbers(Kind::OtherJournal, &[]),
            Self::AcceptLoss => Layout::of_numbers(Kind::AcceptLoss, &[]),
            Self::LossTerm(term) => Layout::of_numbers(Kind::LossTerm, &[term]),
            Self::ChunkRequest(at) => Layout::of_numbers(Kind::ChunkRequest, &[at.list, at.file, at.offset]),
            Self::Chunk(chunk) => {
                let numbers = [chunk.at.list, chunk.at.file, chunk.at.offset, chunk.list_length];
                Layout::of_numbers(Kind::Chunk, &numbers).with(chunk.leads.into(), chunk.checksum)
            }
            Self::Keys(keys) => Layout::of_numbers(Kind::Keys, &keys.map(Fingerprint::encode)),
            Self::GatewayKeys(GatewayKeysFragment { index, keys }) => {
                Layout::of_numbers(Kind::GatewayKeys, &keys.map(Fingerprint::encode)).with(index, 0)
            }
            Self::Gateway(key) => Layout::of_numbers(Kind::Gateway, &[Fingerprint::encode(key)]),
            Self::Admin(it) => {
                let numbers = [it.number, it.offset, it.length, it.term, it.committed];
                Layout::of_numbers(Kind::Admin, &numbers).with(it.kind as u8, it.is_acknowledgement.into())
            }
            Self::Ping(number) => Layout::of_numbers(Kind::Ping, &[number]),
            Self::Pong(number) => Layout::of_numbers(Kind::Pong, &[number]),
            Self::LossEvidence(it) => {
                Layout::of_numbers(Kind::LossEvidence, &[it.truncated_end, it.commit_term, it.commit_index])
            }
            Self::FeedReceivers(has_receivers) => Layout::of_numbers(Kind::FeedReceivers, &[has_receivers.into()]),
            Self::QuorumRoundTrip(ns) => Layout::of_numbers(Kind::QuorumRoundTrip, &[ns]),
            Self::Acknowledged(a) => Layout::of_numbers(Kind::Acknowledged, &[a.term, a.index]),
            Self::Damage(d) => {
                let numbers = [d.damaged_files, d.repaired_files, d.control_is_stalled.into(), d.is_repairing.into()];
                Layout::of_numbers(Kind::Damage, &numbers)
            }
            Self::Unreached(nodes) => Layout::of_numbers(Kind::Unreached, &nodes),
            Self::SyncProgress(TransferProgress { done, all }) => Layout::of_numbers(Kind::SyncProgress, &[done, all]),
            Self::Address(fragment) => Layout::new(Kind::Address, fragment.bytes).with(fragment.index, 0),
            Self::Fenced(fenced) => {
                let numbers = [fenced.node.0, fenced.timeline_id, fenced.since];
                Layout::of_numbers(Kind::Fenced, &numbers).with(fenced.state as u8, 0)
            }
            Self::Audit(fragment) => Layout::new(Kind::Audit, fragment.bytes).with(fragment.index, fragment.last_term),
            Self::Superseded(by) => Layout::of_numbers(Kind::Superseded, &[by.timeline_id, by.records_log2.into()]),
        };
        transmute!(layout)
    }

    /// The fields that follow the message in its frame. The bytes of a chunk or an admin fragment are not among them.
    pub fn payload(&self) -> &[u8] {
        match self {
            Self::Report(report) => &report.features,
            _ => &[],
        }
    }

    /// `payload`: the rest of the frame. `None`: an ignorable kind of a later release. Never panics, whatever the
    /// input.
    pub fn decode(bytes: &[u8; MESSAGE_LENGTH], payload: &[u8]) -> Result<Option<Self>, ControlError> {
        let Layout { version, kind, flags, extra, body } = transmute!(*bytes);
        if version != VERSION {
            return Err(ControlError::Version { found: version.get() });
        }
        let known: Result<Kind, _> = try_transmute!(kind);
        let message = match known {
            Ok(known) => Self::from_parts(known, flags, extra.get(), body, payload),
            Err(_) if kind >= FIRST_IGNORABLE_KIND => return Ok(None),
            Err(_) => return Err(ControlError::Kind { found: kind }),
        };
        message
            .filter(|message| message.encode()[..PREFIX_LENGTH] == bytes[..PREFIX_LENGTH])
            .map(Some)
            .ok_or(ControlError::Invalid { kind })
    }

    fn from_parts(kind: Kind, flags: u8, extra: u32, body: Body, payload: &[u8]) -> Option<Self> {
        let words: [U64; WORDS] = transmute!(body);
        let words = words.map(U64::get);
        let at = ChunkPosition { list: words[0], file: words[1], offset: words[2] };
        Some(match kind {
            Kind::LogReport => {
                let [term, last, last_term, timestamp, sequence, known_start, restart_id] = words;
                let restrictions = [Restriction::TruncatedTail, Restriction::DataLoss];
                let restriction = restrictions.into_iter().find(|known| *known as u8 == flags);
                Self::LogReport(LogReport {
                    term,
                    last,
                    last_term,
                    timestamp,
                    sequence,
                    leader: extra.into(),
                    restriction,
                    known_start,
                    restart_id,
                })
            }
            Kind::Clock => Self::Clock(ClockReport {
                host_ns: words[0],
                cluster_ns: Some(words[1]).filter(|ns| *ns != 0),
                leads: flags == 1,
            }),
            Kind::State => Self::State(StateDigest::of_numbers(words)),
            Kind::FeedChecksum => Self::FeedChecksum(StateDigest::of_numbers(words)),
            Kind::StreamChecksum => Self::StreamChecksum(StateDigest::of_numbers(words)),
            Kind::Login => {
                let body: LoginBody = transmute!(body);
                Self::LoginMac(LoginMac {
                    session: extra,
                    mac: body.mac,
                    network: body.network.get(),
                    used_s: body.used_s.get(),
                })
            }
            Kind::Capabilities => Self::Report(CapabilitiesBody::to_report(&transmute!(body), payload)?),
            Kind::OtherJournal => Self::OtherJournal,
            Kind::AcceptLoss => Self::AcceptLoss,
            Kind::LossTerm => Self::LossTerm(words[0]),
            Kind::ChunkRequest => Self::ChunkRequest(at),
            Kind::Chunk => Self::Chunk(ChunkHeader { at, list_length: words[3], checksum: extra, leads: flags == 1 }),
            Kind::Keys => Self::Keys([words[0], words[1]].map(Fingerprint::decode)),
            Kind::GatewayKeys => {
                Self::GatewayKeys(GatewayKeysFragment { index: flags, keys: words.map(Fingerprint::decode) })
            }
            Kind::Gateway => Self::Gateway(Fingerprint::decode(words[0])),
            Kind::Admin => {
                let [number, offset, length, term, committed, ..] = words;
                let kind: Result<AdminKind, _> = try_transmute!(flags);
                Self::Admin(AdminFragment {
                    kind: kind.ok()?,
                    is_acknowledgement: extra == 1,
                    number,
                    offset,
                    length,
                    term,
                    committed,
                })
            }
            Kind::Ping => Self::Ping(words[0]),
            Kind::Pong => Self::Pong(words[0]),
            Kind::LossEvidence => {
                let [truncated_end, commit_term, commit_index, ..] = words;
                Self::LossEvidence(LossEvidence { truncated_end, commit_term, commit_index })
            }
            Kind::FeedReceivers => Self::FeedReceivers(words[0] == 1),
            Kind::QuorumRoundTrip => Self::QuorumRoundTrip(words[0]),
            Kind::Acknowledged => Self::Acknowledged(Acknowledged { term: words[0], index: words[1] }),
            Kind::Damage => Self::Damage(DamageReport {
                damaged_files: words[0],
                repaired_files: words[1],
                control_is_stalled: words[2] != 0,
                is_repairing: words[3] != 0,
            }),
            Kind::Unreached => Self::Unreached(words),
            Kind::SyncProgress => Self::SyncProgress(TransferProgress { done: words[0], all: words[1] }),
            Kind::Address => Self::Address(AddressFragment { index: flags, bytes: body }),
            Kind::Fenced => Self::Fenced(FencedNode {
                node: NodeId(words[0]),
                timeline_id: words[1],
                since: words[2],
                state: FenceState::of_number(flags)?,
            }),
            Kind::Audit => Self::Audit(Fragment { index: flags, last_term: extra, bytes: body }),
            Kind::Superseded => {
                Self::Superseded(TimelineRank { timeline_id: words[0], records_log2: words[1].try_into().ok()? })
            }
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// At least one message of each kind. `golden.rs` has their bytes, so add to the list and change no entry.
    pub fn messages() -> Vec<ControlMessage> {
        let address = |index| {
            let bytes = std::array::from_fn(|at| at as u8);
            ControlMessage::Address(AddressFragment { index, bytes })
        };
        let fenced = |state| ControlMessage::Fenced(FencedNode { node: NodeId(1), timeline_id: 2, since: 3, state });
        let at = ChunkPosition { list: 1, file: 2, offset: 3 };
        vec![
            ControlMessage::LogReport(LogReport {
                term: 1,
                last: 2,
                last_term: 3,
                timestamp: 4,
                sequence: 5,
                leader: 6,
                restriction: Some(Restriction::TruncatedTail),
                known_start: 7,
                restart_id: 8,
            }),
            ControlMessage::State(StateDigest { index: 1, digest: u64::MAX, last_match: 3, first_mismatch: 4 }),
            ControlMessage::LoginMac(LoginMac {
                session: 7,
                mac: std::array::from_fn(|i| i as u8),
                network: 8,
                used_s: 9,
            }),
            ControlMessage::Report(ReportMember {
                node: 0,
                binary_hash: std::array::from_fn(|i| i as u8),
                features: std::array::from_fn(|i| !(i as u8)),
                state_bytes_max: 5 << 30,
                release: [1, 2, 3],
                image_version: 4,
            }),
            ControlMessage::Clock(ClockReport { host_ns: 1, cluster_ns: Some(2), leads: true }),
            ControlMessage::Unreached([1, 2, 3, 4, 5, 6, 7]),
            ControlMessage::SyncProgress(TransferProgress { done: 1, all: 2 }),
            ControlMessage::Admin(AdminFragment {
                kind: AdminKind::Response,
                is_acknowledgement: true,
                number: 1,
                offset: 2,
                length: 3,
                term: 4,
                committed: 5,
            }),
            ControlMessage::Ping(1),
            ControlMessage::Pong(2),
            ControlMessage::Acknowledged(Acknowledged { term: 1, index: 2 }),
            ControlMessage::OtherJournal,
            ControlMessage::AcceptLoss,
            ControlMessage::LossTerm(9),
            address(0),
            address(1),
            fenced(FenceState::Notified),
            fenced(FenceState::Pending),
            ControlMessage::Audit(Fragment { index: 2, last_term: 3, bytes: std::array::from_fn(|at| at as u8) }),
            ControlMessage::Superseded(TimelineRank { timeline_id: 1, records_log2: 2 }),
            ControlMessage::ChunkRequest(at),
            ControlMessage::Chunk(ChunkHeader { at, list_length: 4, checksum: 5, leads: true }),
            ControlMessage::FeedChecksum(StateDigest::of_numbers([1, 2, 3, 4, 0, 0, 0])),
            ControlMessage::Damage(DamageReport { damaged_files: 1, repaired_files: 2, ..DamageReport::default() }),
            ControlMessage::Keys([1, 2].map(Fingerprint::decode)),
            ControlMessage::StreamChecksum(StateDigest::of_numbers([1, 2, 3, 4, 0, 0, 0])),
            ControlMessage::GatewayKeys(GatewayKeysFragment {
                index: 2,
                keys: [1, 2, 3, 4, 5, 6, 7].map(Fingerprint::decode),
            }),
            ControlMessage::Gateway(Fingerprint::decode(1)),
            ControlMessage::LossEvidence(LossEvidence { truncated_end: 1, commit_term: 2, commit_index: 3 }),
            ControlMessage::FeedReceivers(true),
            ControlMessage::QuorumRoundTrip(150_000_000),
        ]
    }

    #[test]
    fn only_unused_bytes_are_ignored() {
        for control in messages() {
            let bytes = control.encode();
            let decode = |bytes| ControlMessage::decode(&bytes, control.payload());
            assert_eq!(decode(bytes), Ok(Some(control)));
            // The samples have no zero in a field, so what follows the last number is unused.
            let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
            // The samples are those of release 0.1.0, and two numbers were added to this one since.
            let last = last + 16 * usize::from(matches!(control, ControlMessage::Damage(_)));
            for at in 0..bytes.len() {
                let mut changed = bytes;
                changed[at] ^= 1;
                let is_ignored = decode(changed) == Ok(Some(control));
                assert_eq!(is_ignored, at / 8 > last / 8, "{control:?}, byte {at}");
            }
        }
    }

    #[test]
    fn a_report_with_missing_or_damaged_features_is_refused() {
        let mut all = messages().into_iter();
        let report = all.find(|it| matches!(it, ControlMessage::Report(_))).unwrap();
        let mut features = report.payload().to_vec();
        features[255] ^= 1;
        for payload in [&features[..], &report.payload()[..255]] {
            let refused = Err(ControlError::Invalid { kind: 135 });
            assert_eq!(ControlMessage::decode(&report.encode(), payload), refused);
        }
    }
}
