//! Mutual authentication of two nodes: after three messages, each has verified that the other has
//! the cluster key. This module does no I/O.
//!
//! ```text
//! connecting node ──hello──▶ ◀──hello, MAC── listening node
//!                 ───MAC───▶
//! ```
//! Each hello has a fresh nonce and each MAC is an HMAC over both hellos, so a handshake cannot be
//! replayed. A node that refuses the other sends a hello with only the reason. The layout is
//! normative in `docs/cluster-protocol.md`.

use crate::fencing::timeline::TimelineRank;
use crate::protocol::capabilities::BuildVersion;
use crate::protocol::members;
use lockstep_journal::directory::{Acknowledged, NodeIds, NodeStart, StoredMembership};
use lockstep_journal::seal::SealKey;
use lockstep_journal::{ClusterId, JournalId};
use lockstep_raft::{AcknowledgePolicy, NodeId, NodeSet};
use thiserror::Error;

const MAGIC: [u8; 8] = *b"LKSGROUP";
/// The newest and the oldest protocol version that this binary supports. Two nodes use the newest
/// one that both support.
pub const LINK_VERSION: u8 = 0;
const LINK_VERSION_OLDEST: u8 = 0;
pub const HELLO_LENGTH: usize = 216;
pub const MAC_LENGTH: usize = 32;
/// Unit for the length of a log buffer.
const BLOCK_LENGTH: u64 = 4096;

/// Why a handshake has failed. The reason's number is sent to the other node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HandshakeError {
    #[error("it does not use the cluster protocol")]
    NotANode,
    #[error(
        "it supports cluster protocol versions {oldest} to {newest}, this node {LINK_VERSION_OLDEST} to {LINK_VERSION}"
    )]
    Version { newest: u8, oldest: u8 },
    #[error(
        "it belongs to another cluster: its journal was not formatted for this one. If one of the two nodes is new, correct its key, \
        delete its data directory, which is still empty, and format it again (docs/cluster.md)"
    )]
    OtherCluster,
    #[error(
        "its segments have {found} bytes and ours {ours}: format all nodes with the same `journal.segment_bytes`"
    )]
    SegmentLength { ours: u64, found: u64 },
    #[error(
        "node {0} is not a member of this cluster. If it is new, run `lockstep cluster add {0}` on the leader"
    )]
    NotAMember(NodeId),
    #[error("it is configured as node {0}, like this one")]
    SameNodeId(NodeId),
    #[error("it expects node {0} at this address, but this is another node")]
    WrongNode(NodeId),
    #[error("it has another cluster key")]
    OtherKey,
    #[error("node {0} is already connected: two nodes have the same id")]
    DuplicateNodeId(NodeId),
    #[error(
        "node {0} has a different journal than before: add it under a new id (`lockstep cluster replace {0}`)"
    )]
    OtherJournal(NodeId),
    #[error(
        "it has another `acknowledge.policy`: a new cluster needs the same one in all configuration files; an existing one keeps its \
        stored policy"
    )]
    OtherPolicy,
    #[error(
        "its cluster has the nodes {0:?}, and ours has other members: a new cluster needs the same `cluster.nodes` in all configuration \
        files; an existing one keeps its stored membership"
    )]
    OtherMembers(NodeSet),
    #[error(
        "it is on another timeline, because an operator has force-promoted a node: `lockstep cluster loss` lists the records that only \
        one timeline has (docs/disaster.md)"
    )]
    OtherTimeline,
    /// The sender is running, although an operator has declared it fenced.
    #[error(
        "the peer is still running, although an operator has declared it fenced: if it serves clients, both sites acknowledge orders. It exits when \
        this node's refusal reaches it; make sure that it does (docs/disaster.md)"
    )]
    OlderTimeline,
    /// An authenticated peer has reported a timeline that supersedes this node's.
    #[error("this node is fenced, because an operator has force-promoted another node")]
    Superseded(TimelineRank),
    #[error("it refused this node: {}; see its log for details", reason(*.0))]
    ByPeer(u8),
    /// An authenticated peer has refused this node as a non-member. The number is the index of that
    /// peer's membership.
    #[error("it refused this node: {}", reason(5))]
    Removed(u64),
}

impl HandshakeError {
    pub fn number(&self) -> u8 {
        match self {
            Self::NotANode => 1,
            Self::Version { .. } => 2,
            Self::OtherCluster => 3,
            Self::SegmentLength { .. } => 4,
            Self::NotAMember(_) => 5,
            Self::SameNodeId(_) => 6,
            Self::WrongNode(_) => 7,
            Self::OtherKey => 8,
            Self::DuplicateNodeId(_) => 9,
            Self::OtherJournal(_) => 10,
            Self::OtherPolicy => 11,
            Self::OtherMembers(_) => 12,
            Self::OtherTimeline => 14,
            Self::OlderTimeline | Self::Superseded(_) => 13,
            Self::ByPeer(number) => *number,
            Self::Removed(_) => 5,
        }
    }
}

/// The text for a reason number, from the view of the refused node.
fn reason(number: u8) -> &'static str {
    match number {
        2 => "it uses another version of the cluster protocol",
        3 => {
            "our journal was not formatted for its cluster. If this node is new, correct its key, delete its data directory, which is \
            still empty, and format it again (docs/cluster.md)"
        }
        4 => "its segment length differs from this node's",
        5 => {
            "this node is not a member of the cluster. If it is new, run `lockstep cluster add` on the leader; if it was replaced, that \
            is permanent"
        }
        6 => "it has the same id as this node",
        7 => "its address is that of another node",
        8 => "it has another cluster key",
        9 => "another node with this id is already connected; stop this one",
        11 => "its configuration has another `acknowledge.policy`",
        12 => "its cluster's members differ from those in this node's configuration",
        13 | 14 => {
            "it is on another timeline, because an operator has force-promoted a node (docs/disaster.md)"
        }
        _ => "unknown reason",
    }
}

/// What this node presents in a handshake.
#[derive(Clone, Debug)]
pub struct Identity {
    pub node: NodeId,
    pub cluster_id: ClusterId,
    pub journal_id: JournalId,
    pub segment_data_length: u64,
    /// The length of the log buffer, in bytes.
    pub ring_length: u64,
    /// This node's view of the membership.
    pub membership: StoredMembership,
    /// This node's timeline; `None`: it has never been part of a cluster.
    pub timeline_id: Option<u64>,
    /// See [`TimelineRank::records_log2`].
    pub records_log2: u8,
    /// The incarnation of this process.
    pub start: NodeStart,
    pub key: SealKey,
}

/// The first message of each side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    pub from: NodeId,
    pub to: NodeId,
    /// Why the sender refuses the receiver; 0 = it does not.
    pub refusal: u8,
    cluster_id: ClusterId,
    /// The id of the sender's journal.
    pub journal_id: JournalId,
    segment_data_length: u64,
    pub version: BuildVersion,
    random: [u8; 16],
    policy: u8,
    /// Length of the sender's log buffer in blocks; 0 = unspecified.
    ring_blocks: u32,
    /// The index of the sender's membership, and its voters.
    pub membership_index: u64,
    voters: NodeIds,
    pub start: NodeStart,
    /// The last incarnation of the receiver on which the sender has relied.
    pub known_start: NodeStart,
    /// How far the sender has seen the receiver acknowledge the log.
    pub acknowledged: Acknowledged,
    timeline_id: Option<u64>,
    records_log2: u8,
}

impl Hello {
    pub fn encode(&self) -> [u8; HELLO_LENGTH] {
        let mut bytes = [0; HELLO_LENGTH];
        bytes[..8].copy_from_slice(&MAGIC);
        (bytes[8], bytes[9]) = (LINK_VERSION, LINK_VERSION_OLDEST);
        (bytes[10], bytes[11], bytes[62]) = (self.refusal, self.policy, self.records_log2);
        bytes[12..16].copy_from_slice(&self.ring_blocks.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.from.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.to.0.to_le_bytes());
        bytes[32..48].copy_from_slice(&self.cluster_id.0);
        bytes[48..56].copy_from_slice(&self.segment_data_length.to_le_bytes());
        for (slot, part) in bytes[56..62].chunks_exact_mut(2).zip(self.version.0) {
            slot.copy_from_slice(&part.to_le_bytes());
        }
        bytes[64..80].copy_from_slice(&self.random);
        bytes[80..96].copy_from_slice(&self.journal_id.0);
        let starts = [self.start, self.known_start];
        let starts = starts.into_iter().flat_map(|s| [s.generation, s.id]);
        let numbers = [self.membership_index].into_iter().chain(self.voters);
        let timeline_id = self
            .timeline_id
            .map_or(0, |number| number.saturating_add(1));
        let numbers = numbers.chain(starts).chain([timeline_id]);
        let numbers = numbers.chain([self.acknowledged.term, self.acknowledged.index]);
        for (slot, number) in bytes[96..].chunks_exact_mut(8).zip(numbers) {
            slot.copy_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    pub fn decode(bytes: &[u8; HELLO_LENGTH]) -> Result<Self, HandshakeError> {
        if bytes[..8] != MAGIC {
            return Err(HandshakeError::NotANode);
        }
        let number = |at: usize| {
            let slot = bytes[at..at + 8].try_into().expect("eight bytes");
            u64::from_le_bytes(slot)
        };
        let (newest, oldest) = (bytes[8], bytes[9]);
        // This binary supports every version that was ever released.
        if oldest > LINK_VERSION {
            return Err(HandshakeError::Version { newest, oldest });
        }
        Ok(Self {
            refusal: bytes[10],
            from: NodeId(number(16)),
            to: NodeId(number(24)),
            cluster_id: ClusterId(bytes[32..48].try_into().expect("sixteen bytes")),
            segment_data_length: number(48),
            version: BuildVersion(
                [56, 58, 60].map(|at| u16::from_le_bytes([bytes[at], bytes[at + 1]])),
            ),
            random: bytes[64..80].try_into().expect("sixteen bytes"),
            journal_id: JournalId(bytes[80..96].try_into().expect("sixteen bytes")),
            policy: bytes[11],
            ring_blocks: u32::from_le_bytes(bytes[12..16].try_into().expect("four bytes")),
            membership_index: number(96),
            voters: std::array::from_fn(|at| number(104 + at * 8)),
            start: NodeStart {
                generation: number(160),
                id: number(168),
            },
            known_start: NodeStart {
                generation: number(176),
                id: number(184),
            },
            timeline_id: number(192).checked_sub(1),
            acknowledged: Acknowledged {
                term: number(200),
                index: number(208),
            },
            records_log2: bytes[62],
        })
    }
}

/// Encodes a refusal. A non-member also gets the sender's membership index, from which it can
/// detect that it was removed. A node of an older timeline gets the rank of the newer one. Nothing
/// else may be included, because the receiver may be unauthenticated.
pub fn refusal(why: &HandshakeError, identity: &Identity) -> [u8; HELLO_LENGTH] {
    let mut bytes = [0; HELLO_LENGTH];
    bytes[..8].copy_from_slice(&MAGIC);
    (bytes[8], bytes[9]) = (LINK_VERSION, LINK_VERSION_OLDEST);
    bytes[10] = why.number();
    match why {
        HandshakeError::NotAMember(_) => {
            bytes[96..104].copy_from_slice(&identity.membership.index.to_le_bytes());
        }
        HandshakeError::OlderTimeline => {
            let TimelineRank {
                timeline_id,
                records_log2,
            } = identity.timeline_rank();
            bytes[62] = records_log2;
            bytes[192..200].copy_from_slice(&timeline_id.saturating_add(1).to_le_bytes());
        }
        _ => {}
    }
    bytes
}

/// Whether bytes received instead of a MAC begin a refusal. A MAC has the same prefix once in 2^64
/// handshakes.
pub fn is_refusal(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

impl Hello {
    /// Why the sender refuses `ours`. `None`: more bytes are needed, because reasons 5 and 13 are
    /// followed by a MAC.
    pub fn read_refusal(
        &self,
        bytes: &[u8],
        ours: &Self,
        identity: &Identity,
    ) -> Option<HandshakeError> {
        if ![5, 13].contains(&self.refusal) {
            return Some(HandshakeError::ByPeer(self.refusal));
        }
        let (refusal, rest) = bytes.split_first_chunk::<HELLO_LENGTH>()?;
        let mac = rest.get(..MAC_LENGTH)?;
        let expected = identity.refusal_mac(refusal, ours);
        Some(match are_equal(&expected, mac) {
            // Both ranks are those sent on this connection, so both sides come to the same result.
            true if self.refusal == 13
                && self.timeline_rank().supersedes(&ours.timeline_rank()) =>
            {
                HandshakeError::Superseded(self.timeline_rank())
            }
            true if self.refusal == 13 => HandshakeError::ByPeer(13),
            true => HandshakeError::Removed(self.membership_index),
            false => HandshakeError::ByPeer(self.refusal),
        })
    }

    pub fn timeline_rank(&self) -> TimelineRank {
        TimelineRank {
            timeline_id: self.timeline_id.unwrap_or_default(),
            records_log2: self.records_log2,
        }
    }

    /// How many bytes of uncommitted batches the sender can hold; `None`: unspecified.
    pub fn ring_length(&self) -> Option<u64> {
        (self.ring_blocks != 0).then(|| u64::from(self.ring_blocks) * BLOCK_LENGTH)
    }
}

impl Identity {
    pub fn hello(&self, to: NodeId, random: [u8; 16], known_start: NodeStart) -> Hello {
        Hello {
            from: self.node,
            to,
            refusal: 0,
            cluster_id: self.cluster_id,
            journal_id: self.journal_id,
            segment_data_length: self.segment_data_length,
            version: BuildVersion::of_this_binary(),
            random,
            policy: policy_number(&self.membership),
            ring_blocks: u32::try_from(self.ring_length / BLOCK_LENGTH).unwrap_or(u32::MAX),
            membership_index: self.membership.index,
            voters: self.membership.voters,
            start: self.start,
            known_start,
            acknowledged: Acknowledged::default(),
            timeline_id: self.timeline_id,
            records_log2: self.records_log2,
        }
    }

    /// The rank of this node's timeline.
    pub fn timeline_rank(&self) -> TimelineRank {
        TimelineRank {
            timeline_id: self.timeline_id.unwrap_or_default(),
            records_log2: self.records_log2,
        }
    }

    /// Whether the sender of `hello` may belong to this cluster. Its key is checked by
    /// [`Self::verify_mac`].
    pub fn check(&self, hello: &Hello) -> Result<(), HandshakeError> {
        self.check_response(&self.timeline_rank(), hello)
    }

    /// Like [`Self::check`], for the response to a hello in which this node sent the rank
    /// `claimed`.
    pub fn check_response(
        &self,
        claimed: &TimelineRank,
        hello: &Hello,
    ) -> Result<(), HandshakeError> {
        let ours = self.segment_data_length;
        let found = hello.segment_data_length;
        if hello.refusal != 0 {
            Err(HandshakeError::ByPeer(hello.refusal))
        } else if hello.cluster_id != self.cluster_id {
            Err(HandshakeError::OtherCluster)
        } else if found != ours {
            Err(HandshakeError::SegmentLength { ours, found })
        } else if let (Some(ours), Some(theirs)) = (self.timeline_id, hello.timeline_id)
            && ours != theirs
        {
            // This precedes the checks of ids and members: since the split, both timelines may have
            // used the same ids.
            if claimed.supersedes(&hello.timeline_rank()) {
                Err(HandshakeError::OlderTimeline)
            } else {
                // The other node refuses this one, and must authenticate that refusal. See
                // [`Self::has_timeline_of`].
                Ok(())
            }
        } else if hello.from == self.node {
            Err(HandshakeError::SameNodeId(hello.from))
        } else if self.timeline_id.is_some()
            && hello.timeline_id.is_none()
            && !self.admits(hello.from, hello.membership_index)
        {
            // A new node connects to an established cluster, and lists itself as a member only
            // because its configuration does.
            Err(HandshakeError::NotAMember(hello.from))
        } else if hello.membership_index == self.membership.index
            && hello.voters != self.membership.voters
        {
            Err(HandshakeError::OtherMembers(members::set(&hello.voters)))
        } else if hello.membership_index == self.membership.index
            && hello.policy != policy_number(&self.membership)
        {
            Err(HandshakeError::OtherPolicy)
        } else if !self.admits(hello.from, hello.membership_index) {
            Err(HandshakeError::NotAMember(hello.from))
        } else if hello.to != self.node {
            Err(HandshakeError::WrongNode(hello.to))
        } else {
            Ok(())
        }
    }

    /// Whether both nodes have the same timeline, or one of them has none yet.
    pub fn has_timeline_of(&self, hello: &Hello) -> bool {
        let both = self.timeline_id.zip(hello.timeline_id);
        both.is_none_or(|(ours, theirs)| ours == theirs)
    }

    /// Whether a node is a member, or may be one because it has a later membership than this node.
    pub fn admits(&self, node: NodeId, membership_index: u64) -> bool {
        members::is_member(&self.membership, node) || membership_index > self.membership.index
    }

    /// The MAC that authenticates this node. `connecting` and `listening`: the hellos of both
    /// sides.
    pub fn mac(&self, side: Side, connecting: &Hello, listening: &Hello) -> [u8; MAC_LENGTH] {
        self.sign(side, &connecting.encode(), &listening.encode())
    }

    /// The MAC that authenticates a refusal. `refused`: the hello that is refused.
    pub fn refusal_mac(&self, refusal: &[u8; HELLO_LENGTH], refused: &Hello) -> [u8; MAC_LENGTH] {
        self.sign(Side::Refusing, refusal, &refused.encode())
    }

    /// The MAC with which a fenced node confirms that it has received and verified `refusal`. `refused`: its own hello.
    pub fn acknowledgement(
        &self,
        refusal: &[u8; HELLO_LENGTH],
        refused: &Hello,
    ) -> [u8; MAC_LENGTH] {
        self.sign(Side::Acknowledging, refusal, &refused.encode())
    }

    fn sign(
        &self,
        side: Side,
        first: &[u8; HELLO_LENGTH],
        second: &[u8; HELLO_LENGTH],
    ) -> [u8; MAC_LENGTH] {
        let mut claimed = [0; 1 + 2 * HELLO_LENGTH];
        claimed[0] = side as u8;
        claimed[1..=HELLO_LENGTH].copy_from_slice(first);
        claimed[1 + HELLO_LENGTH..].copy_from_slice(second);
        self.key.mac(&claimed)
    }

    pub fn verify_mac(
        &self,
        side: Side,
        connecting: &Hello,
        listening: &Hello,
        mac: &[u8],
    ) -> Result<(), HandshakeError> {
        let expected = self.mac(side, connecting, listening);
        if are_equal(&expected, mac) {
            Ok(())
        } else {
            Err(HandshakeError::OtherKey)
        }
    }
}

/// Compares in constant time, so that an attacker cannot guess a MAC byte by byte.
pub fn are_equal(expected: &[u8; MAC_LENGTH], mac: &[u8]) -> bool {
    subtle::ConstantTimeEq::ct_eq(&expected[..], mac).into()
}

fn policy_number(membership: &StoredMembership) -> u8 {
    match members::policy(membership) {
        AcknowledgePolicy::Durable => 1,
        AcknowledgePolicy::Replicated => 2,
    }
}

/// The role in which a MAC was computed. A MAC of one side is not valid for another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    Connecting = 1,
    Listening = 2,
    /// Either side, with a refusal.
    Refusing = 3,
    /// The side that connected, after a refusal that fences it.
    Acknowledging = 4,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fencing::timeline::next_timeline;

    fn identity(node: u64) -> Identity {
        Identity {
            node: NodeId(node),
            cluster_id: ClusterId([7; 16]),
            journal_id: JournalId([node as u8; 16]),
            segment_data_length: 1 << 20,
            ring_length: 1 << 20,
            membership: StoredMembership {
                voters: [1, 2, 3, 0, 0, 0, 0],
                ..StoredMembership::default()
            },
            timeline_id: Some(0),
            records_log2: 0,
            start: NodeStart {
                generation: 3,
                id: node,
            },
            key: SealKey::new(b"a key of the cluster").unwrap(),
        }
    }

    #[test]
    fn a_hello_round_trips() {
        let mut hello = identity(1).hello(NodeId(2), [5; 16], NodeStart::default());
        hello.acknowledged = Acknowledged { term: 8, index: 9 };
        assert_eq!(Hello::decode(&hello.encode()), Ok(hello));
        assert_eq!(hello.ring_length(), Some(1 << 20));
        assert_eq!(identity(2).check(&hello), Ok(()));
        // A new node has no timeline yet.
        let timeline_id = None;
        assert_eq!(
            identity(2).check(&Hello {
                timeline_id,
                ..hello
            }),
            Ok(())
        );
        // After a membership change, one of two nodes has it first.
        let later = Hello {
            from: NodeId(4),
            membership_index: 7,
            voters: [1, 2, 4, 0, 0, 0, 0],
            ..hello
        };
        assert_eq!(identity(2).check(&later), Ok(()));
    }

    #[test]
    fn each_foreign_node_is_refused_with_its_reason() {
        let check = |change: fn(&mut Hello), refused| {
            let mut hello = identity(1).hello(NodeId(2), [5; 16], NodeStart::default());
            change(&mut hello);
            assert_eq!(identity(2).check(&hello), Err(refused));
        };
        check(|h| h.cluster_id.0[3] = 1, HandshakeError::OtherCluster);
        let (ours, found) = (1 << 20, 4096);
        let refused = HandshakeError::SegmentLength { ours, found };
        check(|h| h.segment_data_length = 4096, refused);
        check(|h| h.from.0 = 2, HandshakeError::SameNodeId(NodeId(2)));
        check(|h| h.from.0 = 4, HandshakeError::NotAMember(NodeId(4)));
        check(|h| h.to.0 = 3, HandshakeError::WrongNode(NodeId(3)));
        check(|h| h.refusal = 9, HandshakeError::ByPeer(9));
        check(|h| h.policy = 2, HandshakeError::OtherPolicy);
        check(|h| h.timeline_id = Some(7), HandshakeError::OlderTimeline);
        let voters = NodeSet::new(&[1, 2, 3, 4, 5].map(NodeId)).unwrap();
        let refused = HandshakeError::OtherMembers(voters);
        check(|h| h.voters = [1, 2, 3, 4, 5, 0, 0], refused);

        let mut bytes = identity(1)
            .hello(NodeId(2), [5; 16], NodeStart::default())
            .encode();
        // A newer release that still supports this version is accepted.
        bytes[8] = 3;
        assert_eq!(Hello::decode(&bytes).map(|hello| hello.from), Ok(NodeId(1)));
        bytes[9] = 2;
        let (newest, oldest) = (3, 2);
        let refused = HandshakeError::Version { newest, oldest };
        assert_eq!(Hello::decode(&bytes), Err(refused));
        bytes[0] = b'G';
        assert_eq!(Hello::decode(&bytes), Err(HandshakeError::NotANode));
    }

    /// Regression: a lost site had added a node 5. The promoted site also had a node 5, which
    /// connected to fence the old site. It was refused as a duplicate id, and both sites traded.
    #[test]
    fn newer_timeline_fences_despite_duplicate_ids() {
        let timeline_id = Some(next_timeline(0, 0, 7));
        let newer = Identity {
            timeline_id,
            ..identity(1)
        };
        let old = identity(1);
        for to in [1, 2, 9].map(NodeId) {
            let hello = newer.hello(to, [5; 16], NodeStart::default());
            assert_eq!(old.check(&hello), Ok(()));
            assert!(!old.has_timeline_of(&hello));
            let response = old.hello(NodeId(1), [6; 16], NodeStart::default());
            assert_eq!(newer.check(&response), Err(HandshakeError::OlderTimeline));
        }
    }

    /// A replayed handshake must fail, because the other side has a new nonce.
    #[test]
    fn a_mac_is_valid_for_one_handshake_one_key_and_one_side() {
        let (one, two) = (identity(1), identity(2));
        let connecting = one.hello(NodeId(2), [5; 16], NodeStart::default());
        let listening = two.hello(NodeId(1), [6; 16], NodeStart::default());
        let mac = one.mac(Side::Connecting, &connecting, &listening);
        let check =
            |side, listening: &Hello, mac: &[u8]| two.verify_mac(side, &connecting, listening, mac);
        assert_eq!(check(Side::Connecting, &listening, &mac), Ok(()));
        let refused = Err(HandshakeError::OtherKey);
        let later = two.hello(NodeId(1), [7; 16], NodeStart::default());
        assert_eq!(check(Side::Connecting, &later, &mac), refused);
        assert_eq!(check(Side::Listening, &listening, &mac), refused);
        assert_eq!(check(Side::Connecting, &listening, &mac[..31]), refused);
        let other = Identity {
            key: SealKey::new(b"a key of another cluster").unwrap(),
            ..identity(1)
        };
        let mac = other.mac(Side::Connecting, &connecting, &listening);
        assert_eq!(check(Side::Connecting, &listening, &mac), refused);
    }

    /// Regression: the refusal of an unauthenticated hello disclosed the cluster id, the journal id
    /// and all members.
    #[test]
    fn refusal_discloses_nothing_and_removal_is_authenticated() {
        let (one, mut two) = (identity(1), identity(2));
        let hello = one.hello(NodeId(2), [5; 16], NodeStart::default());
        two.membership.index = 77;
        for why in [HandshakeError::OtherCluster, HandshakeError::OtherKey] {
            let bytes = refusal(&why, &two);
            let claimed = bytes[11..].iter().filter(|byte| **byte != 0).count();
            assert_eq!((bytes[10], claimed), (why.number(), 0));
        }
        let why = HandshakeError::NotAMember(NodeId(1));
        let bytes = refusal(&why, &two);
        let decoded = Hello::decode(&bytes).unwrap();
        let read = |mac: &[u8], ours| decoded.read_refusal(&[&bytes, mac].concat(), ours, &one);
        let mac = two.refusal_mac(&bytes, &hello);
        assert_eq!(read(&mac, &hello), Some(HandshakeError::Removed(77)));
        assert_eq!(read(&mac[..31], &hello), None, "more bytes are needed");
        // A refusal that is forged or replayed cannot make a node exit.
        let unauthenticated = Some(HandshakeError::ByPeer(5));
        assert_eq!(read(&[0; 32], &hello), unauthenticated);
        let later = one.hello(NodeId(2), [6; 16], NodeStart::default());
        assert_eq!(read(&mac, &later), unauthenticated);
    }
}
