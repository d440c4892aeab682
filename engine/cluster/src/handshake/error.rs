//! The reasons for which a handshake fails.

use super::{LINK_VERSION, LINK_VERSION_OLDEST};
use crate::fencing::timeline::TimelineRank;
use crate::protocol::release::BuildVersion;
use lockstep_raft::{NodeId, NodeSet};
use thiserror::Error;

/// Why a handshake has failed. The reason's number is sent to the other node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HandshakeError {
    #[error("it does not use the cluster protocol")]
    NotANode,
    #[error(
        "an unauthenticated message claims that it supports cluster protocol versions {oldest} to {newest}, this node \
        {LINK_VERSION_OLDEST} to {LINK_VERSION}"
    )]
    Version { newest: u8, oldest: u8 },
    #[error(
        "it belongs to another cluster: its journal was not formatted for this one. Check the address. Only if one of the two nodes has \
        never been a member, so that it has no records to lose: correct its key, delete its data directory, and format it again (docs/reference/cluster.md)"
    )]
    OtherCluster,
    /// An opening has neither a known key nor this cluster's id. Anyone can send that.
    #[error("it has another cluster id and another cluster key")]
    ForeignOpening,
    #[error(
        "it belongs to partition {found} of the venue, and this node to partition {ours}: `cluster.nodes` must list only nodes of one \
        partition"
    )]
    OtherPartition { ours: u16, found: u16 },
    #[error(
        "it runs release {0}, but this node runs only beside release {oldest} or a later one: stop this node, and \
        start it with release {oldest} until that peer is upgraded (docs/reference/compatibility.md, \"Mixed releases\")",
        oldest = BuildVersion::of_this_binary().oldest_peer()
    )]
    OldRelease(BuildVersion),
    #[error("its segments have {found} bytes and ours {ours}: format all nodes with the same `journal.segment_bytes`")]
    SegmentLength { ours: u64, found: u64 },
    #[error("node {0} is not a member of this cluster. If it is new, run `lockstep cluster add {0}` on a running node")]
    NotAMember(NodeId),
    #[error("it is configured as node {0}, like this one")]
    SameNodeId(NodeId),
    #[error("it expects node {0} at this address, but this is another node")]
    WrongNode(NodeId),
    #[error("it has another cluster key")]
    OtherKey,
    #[error("node {0} is already connected: two nodes have the same id")]
    DuplicateNodeId(NodeId),
    #[error("node {0} has a different journal than before: add it under a new id (`lockstep cluster replace {0}`)")]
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
        one timeline has (docs/how-to/disaster.md)"
    )]
    OtherTimeline,
    /// The sender is running, although an operator has declared it fenced.
    #[error(
        "the peer is still running, although an operator has declared it fenced: if it serves clients, both sites acknowledge orders. It exits when \
        this node's refusal reaches it; make sure that it does (docs/how-to/disaster.md)"
    )]
    OlderTimeline,
    /// An authenticated peer has reported a timeline that supersedes this node's.
    #[error("this node is fenced, because an operator has force-promoted another node")]
    Superseded(TimelineRank),
    #[error("its handshake message fails authentication: it was altered or replayed")]
    Tampered,
    #[error("this node has no random numbers for a handshake")]
    NoRandomness,
    #[error(
        "this process connects to no peer, because another process was already connected with the same node id. Stop \
         whichever of the two is the copy. If this process is the real node, restart it afterwards"
    )]
    Duplicate,
    #[error("it refused this node: {}; see its log for details", reason(*.0))]
    ByPeer(u8),
    /// A refusal in the preamble. Anyone at the peer's address can send it, so its text advises nothing that changes a
    /// node.
    #[error("an unauthenticated response claims that {}", unauthenticated_reason(*.0))]
    Unauthenticated(u8),
    /// An authenticated peer has refused this node as a non-member. The number is the index of that
    /// peer's membership.
    #[error("it refused this node: {}", reason(5))]
    Removed(u64),
}

impl HandshakeError {
    /// Whether the failure of an outgoing handshake may have been caused by a party without a key.
    pub fn is_unauthenticated(&self) -> bool {
        matches!(self, Self::NotANode | Self::Version { .. } | Self::Tampered | Self::Unauthenticated(_))
    }

    /// Whether the two nodes share no key, whichever of them has found that.
    pub fn is_other_key(&self) -> bool {
        self.number() == Self::OtherKey.number()
    }

    pub fn number(&self) -> u8 {
        match self {
            Self::NotANode => 1,
            Self::Version { .. } => 2,
            Self::OtherCluster | Self::ForeignOpening => 3,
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
            Self::Tampered => 15,
            Self::NoRandomness => 16,
            Self::Duplicate => 17,
            Self::OtherPartition { .. } => 18,
            Self::OldRelease(_) => 19,
            Self::ByPeer(number) | Self::Unauthenticated(number) => *number,
            Self::Removed(_) => 5,
        }
    }
}

fn unauthenticated_reason(number: u8) -> &'static str {
    match number {
        2 | 8 | 15 => reason(number),
        3 => "it belongs to another cluster: compare the addresses and the keys of both nodes",
        18 => "it belongs to another partition, which its log names: compare `cluster.partition` and the addresses",
        _ => "it refuses this node, for a reason that a real node would have authenticated",
    }
}

/// The text for a reason number, from the view of the refused node.
fn reason(number: u8) -> &'static str {
    match number {
        2 => "it uses another version of the cluster protocol",
        3 => {
            "our journal was not formatted for its cluster. Check the address. Only if this node has never been a member, so that it \
            has no records to lose: correct its key, delete its data directory, and format it again (docs/reference/cluster.md)"
        }
        4 => "its segment length differs from this node's",
        5 => {
            "this node is not a member of the cluster. If it is new, run `lockstep cluster add` on a running node; if it was replaced, that \
            is permanent"
        }
        6 => "it has the same id as this node",
        7 => "its address is that of another node",
        8 => "it has another cluster key",
        9 => "another node with this id is already connected; stop this one",
        11 => "its configuration has another `acknowledge.policy`",
        12 => "its cluster's members differ from those in this node's configuration",
        13 | 14 => "it is on another timeline, because an operator has force-promoted a node (docs/how-to/disaster.md)",
        15 => "this node's handshake message was altered in transit",
        16 => "it has no random numbers",
        17 => "it was a second process with its id, and connects to no peer until it is restarted",
        19 => "this node's release is too old to run beside it",
        _ => "a reason that only a later release has",
    }
}
