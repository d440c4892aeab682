//! The cluster state in the hard state: the membership, and the journal of each peer.

use crate::JournalId;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Maximum number of peers: the voters and learners of a cluster, excluding this node.
pub const MEMBERS_MAX: usize = 13;
/// Maximum number of voters in a cluster, and also of learners.
const VOTERS_MAX: usize = 7;

/// Node ids in ascending order, padded with zeros.
pub type NodeIds = [u64; VOTERS_MAX];

/// The last committed membership. It has no voters if this node has never been part of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoredMembership {
    /// Index of the batch that set this membership; 0 = the bootstrap membership.
    pub index: u64,
    /// The nodes that vote.
    pub voters: NodeIds,
    /// The old voters while a membership change is in progress.
    pub leaving_voters: NodeIds,
    /// The nodes that replicate the log without a vote.
    pub learners: NodeIds,
    /// Bit mask of the learners that are standbys and stay without a vote; bit 0 is the first
    /// learner.
    pub standbys: u8,
    /// Whether the leaving voters become standbys.
    pub leaving_stay: bool,
    /// Whether the cluster's acknowledgement policy is `replicated` rather than `durable`.
    pub is_replicated: bool,
    /// Number of the cluster's timeline; 0 = the first one.
    pub timeline_id: u64,
    /// The highest id of any present or former member.
    pub highest_node: u64,
}

impl StoredMembership {
    /// Whether this node has ever been part of a cluster.
    pub fn is_cluster(&self) -> bool {
        self.voters[0] != 0
    }

    /// Whether `node` commits without any other node.
    pub fn is_sole_voter(&self, node: u64) -> bool {
        self.voters[..2] == [node, 0] && self.leaving_voters[0] == 0
    }

    pub(crate) fn encode(&self) -> (RawNodeSets, RawClusterFlags, RawHistory) {
        let sets = RawNodeSets {
            index: self.index.into(),
            voters: self.voters.map(U64::new),
            leaving_voters: self.leaving_voters.map(U64::new),
            learners: self.learners.map(U64::new),
        };
        let flags = RawClusterFlags {
            is_replicated: self.is_replicated.into(),
            standbys: self.standbys,
            leaving_stay: self.leaving_stay.into(),
        };
        let history = RawHistory { highest_node: self.highest_node.into(), timeline_id: self.timeline_id.into() };
        (sets, flags, history)
    }

    pub(crate) fn decode(sets: &RawNodeSets, flags: &RawClusterFlags, history: &RawHistory) -> Self {
        Self {
            index: sets.index.get(),
            voters: sets.voters.map(U64::get),
            leaving_voters: sets.leaving_voters.map(U64::get),
            learners: sets.learners.map(U64::get),
            standbys: flags.standbys,
            leaving_stay: flags.leaving_stay == 1,
            is_replicated: flags.is_replicated == 1,
            timeline_id: history.timeline_id.get(),
            highest_node: history.highest_node.get(),
        }
    }
}

/// The stored form of [`StoredMembership`] has three parts, which are not adjacent in the hard state. This is the
/// first.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RawNodeSets {
    index: U64,
    voters: [U64; VOTERS_MAX],
    leaving_voters: [U64; VOTERS_MAX],
    learners: [U64; VOTERS_MAX],
}
const _: () = assert!(size_of::<RawNodeSets>() == 176);

/// The one-byte fields of [`StoredMembership`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RawClusterFlags {
    is_replicated: u8,
    standbys: u8,
    leaving_stay: u8,
}
const _: () = assert!(size_of::<RawClusterFlags>() == 3);

/// The fields of [`StoredMembership`] that outlast a membership change.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RawHistory {
    highest_node: U64,
    timeline_id: U64,
}
const _: () = assert!(size_of::<RawHistory>() == 16);

/// The journal id of each peer at the first handshake. A peer that presents another id has lost its
/// journal, and with it its votes and acknowledgements.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerJournals {
    /// Node id and journal id; node 0 marks a free entry.
    entries: [(u64, JournalId); MEMBERS_MAX],
    /// The last start of each peer that this node has relied on.
    starts: [NodeStart; MEMBERS_MAX],
    acknowledged: [Acknowledged; MEMBERS_MAX],
}

/// A batch that a node has reported as committed and synced. If its log later ends before it, its disk has lost data.
/// Zeros: none. The order is that of Raft's logs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Acknowledged {
    /// Term of the batch.
    pub term: u64,
    /// Index of the batch.
    pub index: u64,
}

/// Identifies one start of a node. It exposes a directory that was rolled back to an older state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeStart {
    /// Generation of the node's hard state, which increases with each start.
    pub generation: u64,
    /// A random number. It distinguishes two starts with the same generation, one of which followed
    /// a restore.
    pub id: u64,
}

impl NodeStart {
    /// Whether this start, as recorded by a peer, proves that the directory with start `own` was
    /// rolled back.
    pub fn is_later_than(&self, own: &Self) -> bool {
        self.generation > own.generation || self.generation == own.generation && self.id != own.id
    }
}

impl PeerJournals {
    fn index_of(&self, node: u64) -> Option<usize> {
        let mut entries = self.entries.iter();
        entries.position(|(known, _)| *known == node && node != 0)
    }

    /// The recorded journal id of a peer.
    pub fn get(&self, node: u64) -> Option<JournalId> {
        self.index_of(node).map(|at| self.entries[at].1)
    }

    /// The highest recorded node id, even if that node has left the cluster; 0 = none.
    pub fn highest(&self) -> u64 {
        let nodes = self.entries.iter().map(|(node, _)| *node);
        nodes.max().unwrap_or(0)
    }

    /// The last recorded start of a peer; zeros if unknown.
    pub fn start(&self, node: u64) -> NodeStart {
        self.index_of(node).map_or_else(NodeStart::default, |at| self.starts[at])
    }

    /// Records the start of a peer that still has everything it acknowledged.
    pub fn set_start(&mut self, node: u64, start: NodeStart) {
        if let Some(at) = self.index_of(node) {
            self.starts[at] = start;
        }
    }

    /// How far a peer had acknowledged the log; zeros if that is not known.
    pub fn acknowledged(&self, node: u64) -> Acknowledged {
        self.index_of(node).map_or_else(Acknowledged::default, |at| self.acknowledged[at])
    }

    /// Records how far a peer has acknowledged the log. An unknown peer is ignored.
    pub fn set_acknowledged(&mut self, node: u64, acknowledged: Acknowledged) {
        if let Some(at) = self.index_of(node) {
            self.acknowledged[at] = acknowledged;
        }
    }

    /// Records a new peer. Returns false if all [`MEMBERS_MAX`] entries are in use.
    #[must_use]
    pub fn insert(&mut self, node: u64, journal: JournalId) -> bool {
        let free = self.entries.iter().position(|(known, _)| *known == 0);
        if let Some(at) = free {
            self.entries[at] = (node, journal);
            self.starts[at] = NodeStart::default();
            self.acknowledged[at] = Acknowledged::default();
        }
        free.is_some()
    }

    /// Removes the peers that have left the cluster.
    pub fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        for entry in &mut self.entries {
            if !is_member(entry.0) {
                *entry = (0, JournalId::ZERO);
            }
        }
    }

    pub(super) fn encode(&self) -> ([RawPeer; MEMBERS_MAX], [RawStart; MEMBERS_MAX], [RawAcknowledged; MEMBERS_MAX]) {
        let peers = self.entries.map(|(node, journal_id)| RawPeer { node: node.into(), journal_id });
        let starts = self.starts.map(|start| RawStart { generation: start.generation.into(), id: start.id.into() });
        (peers, starts, self.acknowledged.map(RawAcknowledged::from))
    }

    pub(super) fn decode(
        peers: &[RawPeer; MEMBERS_MAX],
        starts: &[RawStart; MEMBERS_MAX],
        acknowledged: &[RawAcknowledged; MEMBERS_MAX],
    ) -> Self {
        Self {
            entries: peers.each_ref().map(|peer| (peer.node.get(), peer.journal_id)),
            starts: starts.each_ref().map(|start| NodeStart { generation: start.generation.get(), id: start.id.get() }),
            acknowledged: acknowledged.each_ref().map(Acknowledged::from),
        }
    }
}

/// The stored form of an entry of [`PeerJournals`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawPeer {
    node: U64,
    journal_id: JournalId,
}
const _: () = assert!(size_of::<RawPeer>() == 24);

/// The stored form of [`NodeStart`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawStart {
    generation: U64,
    id: U64,
}
const _: () = assert!(size_of::<RawStart>() == 16);

/// The stored form of [`Acknowledged`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawAcknowledged {
    term: U64,
    index: U64,
}
const _: () = assert!(size_of::<RawAcknowledged>() == 16);

impl From<Acknowledged> for RawAcknowledged {
    fn from(batch: Acknowledged) -> Self {
        Self { term: batch.term.into(), index: batch.index.into() }
    }
}

impl From<&RawAcknowledged> for Acknowledged {
    fn from(batch: &RawAcknowledged) -> Self {
        Self { term: batch.term.get(), index: batch.index.get() }
    }
}
