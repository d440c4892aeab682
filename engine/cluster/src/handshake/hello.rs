//! The payload of a handshake message, and the checks that decide whether its sender belongs to this cluster.

use super::{HandshakeError, Versions};
use crate::fencing::timeline::TimelineRank;
use crate::protocol::members;
use crate::protocol::release::BuildVersion;
use lockstep_journal::directory::{Acknowledged, NodeStart, StoredMembership};
use lockstep_journal::{ClusterId, JournalId};
use lockstep_raft::{AcknowledgePolicy, NodeId, VOTERS_MAX};
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// Unit for the length of a log buffer.
const BLOCK_LENGTH: u64 = 4096;

/// What this node presents in a handshake.
#[derive(Clone, Debug)]
pub struct Identity {
    pub node: NodeId,
    /// `cluster.partition`.
    pub partition: u8,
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
    /// `cluster.encryption` is off.
    pub allows_cleartext: bool,
}

/// What each side sends about itself. The layout is normative in `docs/reference/cluster-protocol.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub struct Hello {
    from: U64,
    to: U64,
    pub cluster_id: [u8; 16],
    journal_id: [u8; 16],
    pub segment_data_length: U64,
    /// The index of the sender's membership, and its voters.
    pub membership_index: U64,
    voters: [U64; VOTERS_MAX],
    start: [U64; 2],
    known_start: [U64; 2],
    /// Term and index up to which the sender has seen the receiver acknowledge the log.
    pub acknowledged: [U64; 2],
    /// The timeline plus 1; 0 = none.
    timeline: U64,
    /// Length of the sender's log buffer in blocks; 0 = unspecified.
    ring_blocks: U32,
    release: [U16; 3],
    policy: u8,
    records_log2: u8,
    allows_cleartext: u8,
    /// Why the sender refuses the receiver; 0 = it does not.
    pub(super) refusal: u8,
    /// An authenticated copy of the versions in the preamble.
    pub(super) versions: Versions,
    pub(super) partition: U16,
    /// Sent as zeros and ignored. The length of a hello can never change, because it is sent before a version is
    /// chosen.
    _unused: [u8; 62],
}

const _: () = assert!(size_of::<Hello>() == 256);

impl Hello {
    pub fn sender(&self) -> NodeId {
        NodeId(self.from.get())
    }

    /// The id of the sender's journal.
    pub fn journal_id(&self) -> JournalId {
        JournalId(self.journal_id)
    }

    pub fn version(&self) -> BuildVersion {
        BuildVersion(self.release.map(U16::get))
    }

    /// The sender's incarnation.
    pub fn start(&self) -> NodeStart {
        let [generation, id] = self.start.map(U64::get);
        NodeStart { generation, id }
    }

    /// The last incarnation of the receiver on which the sender has relied.
    pub fn known_start(&self) -> NodeStart {
        let [generation, id] = self.known_start.map(U64::get);
        NodeStart { generation, id }
    }

    pub(super) fn timeline_id(&self) -> Option<u64> {
        self.timeline.get().checked_sub(1)
    }

    pub fn timeline_rank(&self) -> TimelineRank {
        TimelineRank { timeline_id: self.timeline_id().unwrap_or_default(), records_log2: self.records_log2 }
    }

    /// How many bytes of uncommitted batches the sender can hold; `None`: unspecified.
    pub fn ring_length(&self) -> Option<u64> {
        (self.ring_blocks != 0).then(|| u64::from(self.ring_blocks.get()) * BLOCK_LENGTH)
    }

    pub(super) fn allows_cleartext(&self) -> bool {
        self.allows_cleartext == 1
    }
}

impl Identity {
    /// The hello for `to`. From `known_start` and `acknowledged` it detects a rollback of its disk.
    pub fn hello(&self, to: NodeId, known_start: NodeStart, acknowledged: Acknowledged) -> Hello {
        let timeline = self.timeline_id.map_or(0, |id| id.saturating_add(1));
        let ring_blocks = u32::try_from(self.ring_length / BLOCK_LENGTH).unwrap_or(u32::MAX);
        Hello {
            from: self.node.0.into(),
            to: to.0.into(),
            cluster_id: self.cluster_id.0,
            journal_id: self.journal_id.0,
            segment_data_length: self.segment_data_length.into(),
            membership_index: self.membership.index.into(),
            voters: self.membership.voters.map(U64::new),
            start: [self.start.generation, self.start.id].map(U64::new),
            known_start: [known_start.generation, known_start.id].map(U64::new),
            acknowledged: [acknowledged.term, acknowledged.index].map(U64::new),
            timeline: timeline.into(),
            ring_blocks: ring_blocks.into(),
            release: BuildVersion::of_this_binary().0.map(U16::new),
            policy: policy_number(&self.membership),
            records_log2: self.records_log2,
            allows_cleartext: self.allows_cleartext.into(),
            refusal: 0,
            versions: Versions::SUPPORTED,
            partition: u16::from(self.partition).into(),
            _unused: [0; 62],
        }
    }

    /// The rank of this node's timeline.
    pub fn timeline_rank(&self) -> TimelineRank {
        TimelineRank { timeline_id: self.timeline_id.unwrap_or_default(), records_log2: self.records_log2 }
    }

    /// Whether the sender of `hello` may belong to this cluster.
    pub fn check(&self, hello: &Hello) -> Result<(), HandshakeError> {
        self.check_response(&self.timeline_rank(), hello)
    }

    /// Like [`Self::check`], for the response to a hello in which this node sent the rank
    /// `claimed`.
    pub fn check_response(&self, claimed: &TimelineRank, hello: &Hello) -> Result<(), HandshakeError> {
        let ours = self.segment_data_length;
        let found = hello.segment_data_length.get();
        let from = hello.sender();
        let index = hello.membership_index.get();
        let voters = hello.voters.map(U64::get);
        // Each partition has its own cluster id, so this more specific check comes first.
        if hello.partition != u16::from(self.partition) {
            Err(HandshakeError::OtherPartition { ours: self.partition.into(), found: hello.partition.get() })
        } else if hello.cluster_id != self.cluster_id.0 {
            Err(HandshakeError::OtherCluster)
        } else if found != ours {
            Err(HandshakeError::SegmentLength { ours, found })
        } else if let (Some(ours), Some(theirs)) = (self.timeline_id, hello.timeline_id())
            && ours != theirs
        {
            // This precedes the checks of ids and members: since the split, both timelines may have
            // used the same ids.
            if claimed.supersedes(&hello.timeline_rank()) {
                Err(HandshakeError::OlderTimeline)
            } else {
                // The other node refuses this one. See [`Self::has_timeline_of`].
                Ok(())
            }
        } else if from == self.node {
            Err(HandshakeError::SameNodeId(from))
        } else if self.timeline_id.is_some() && hello.timeline_id().is_none() && !self.admits(from, index) {
            // A new node connects to an established cluster, and lists itself as a member only
            // because its configuration does.
            Err(HandshakeError::NotAMember(from))
        } else if index == self.membership.index && voters != self.membership.voters {
            Err(HandshakeError::OtherMembers(members::set(&voters)))
        } else if index == self.membership.index && hello.policy != policy_number(&self.membership) {
            Err(HandshakeError::OtherPolicy)
        } else if !self.admits(from, index) {
            Err(HandshakeError::NotAMember(from))
        } else if NodeId(hello.to.get()) != self.node {
            Err(HandshakeError::WrongNode(NodeId(hello.to.get())))
        } else if hello.version().minor_release() < BuildVersion::of_this_binary().oldest_peer() {
            // The release is checked last, so that a node of any release is still fenced or removed. A newer peer is
            // not refused: only it knows which releases it supports.
            Err(HandshakeError::OldRelease(hello.version()))
        } else {
            Ok(())
        }
    }

    /// Whether both nodes have the same timeline, or one of them has none yet.
    pub fn has_timeline_of(&self, hello: &Hello) -> bool {
        let both = self.timeline_id.zip(hello.timeline_id());
        both.is_none_or(|(ours, theirs)| ours == theirs)
    }

    /// Whether a node is a member, or may be one because it has a later membership than this node.
    pub fn admits(&self, node: NodeId, membership_index: u64) -> bool {
        members::is_member(&self.membership, node) || membership_index > self.membership.index
    }
}

fn policy_number(membership: &StoredMembership) -> u8 {
    match members::policy(membership) {
        AcknowledgePolicy::Durable => 1,
        AcknowledgePolicy::Replicated => 2,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::fencing::timeline::next_timeline;
    use lockstep_raft::NodeSet;

    pub fn identity(node: u64) -> Identity {
        Identity {
            partition: 0,
            node: NodeId(node),
            cluster_id: ClusterId([7; 16]),
            journal_id: JournalId([node as u8; 16]),
            segment_data_length: 1 << 20,
            ring_length: 1 << 20,
            membership: StoredMembership { voters: [1, 2, 3, 0, 0, 0, 0], ..StoredMembership::default() },
            timeline_id: Some(0),
            records_log2: 0,
            start: NodeStart { generation: 3, id: node },
            allows_cleartext: false,
        }
    }

    pub fn hello(from: &Identity, to: u64) -> Hello {
        from.hello(NodeId(to), NodeStart::default(), Acknowledged::default())
    }

    #[test]
    fn members_and_new_nodes_are_accepted() {
        let mut hello = hello(&identity(1), 2);
        assert_eq!(hello.ring_length(), Some(1 << 20));
        assert_eq!(identity(2).check(&hello), Ok(()));
        // A new node has no timeline yet.
        let timeline = U64::ZERO;
        assert_eq!(identity(2).check(&Hello { timeline, ..hello }), Ok(()));
        // After a membership change, one of two nodes has it first.
        (hello.from, hello.membership_index) = (4.into(), 7.into());
        hello.voters[2].set(4);
        assert_eq!(identity(2).check(&hello), Ok(()));
    }

    #[test]
    fn each_foreign_node_is_refused_with_its_reason() {
        let check = |change: fn(&mut Hello), refused| {
            let mut hello = hello(&identity(1), 2);
            change(&mut hello);
            assert_eq!(identity(2).check(&hello), Err(refused));
        };
        check(|h| h.cluster_id[3] = 1, HandshakeError::OtherCluster);
        let refused = HandshakeError::OtherPartition { ours: 0, found: 2 };
        check(|h| (h.partition, h.cluster_id[3]) = (2.into(), 1), refused);
        let ours = 1 << 20;
        let found = 4096;
        let refused = HandshakeError::SegmentLength { ours, found };
        check(|h| h.segment_data_length.set(4096), refused);
        check(|h| h.from.set(2), HandshakeError::SameNodeId(NodeId(2)));
        check(|h| h.from.set(4), HandshakeError::NotAMember(NodeId(4)));
        check(|h| h.to.set(3), HandshakeError::WrongNode(NodeId(3)));
        check(|h| h.policy = 2, HandshakeError::OtherPolicy);
        check(|h| h.timeline.set(8), HandshakeError::OlderTimeline);
        let voters = NodeSet::new(&[1, 2, 3, 4].map(NodeId)).unwrap();
        check(|h| h.voters[3].set(4), HandshakeError::OtherMembers(voters));
    }

    fn hello_of_release(from: &Identity, release: [u16; 3]) -> Hello {
        Hello { release: release.map(U16::new), ..hello(from, 2) }
    }

    /// A node of release 0.2.0 does not detect every loss of acknowledged orders, and must not vote or lead.
    #[test]
    fn a_peer_before_the_previous_minor_release_is_refused() {
        let [major, minor, _] = BuildVersion::of_this_binary().0;
        let check = |release| identity(2).check(&hello_of_release(&identity(1), release));
        for accepted in [minor - 1, minor, minor + 1, minor + 2] {
            assert_eq!(check([major, accepted, 0]), Ok(()));
        }
        for old in [[0, 1, 0], [0, 2, 0], [major, minor - 2, 9]] {
            assert_eq!(check(old), Err(HandshakeError::OldRelease(BuildVersion(old))));
        }
        let text = check([0, 2, 0]).unwrap_err().to_string();
        assert!(text.contains("release 0.2.0") && text.contains(&format!("{major}.{}.x", minor - 1)), "{text}");
    }

    #[test]
    fn an_old_release_is_still_fenced_and_removed_and_fences() {
        let old = |from: &Identity| hello_of_release(from, [0, 1, 0]);
        let promoted = |node| Identity { timeline_id: Some(next_timeline(0, 0, 7)), ..identity(node) };
        assert_eq!(promoted(2).check(&old(&identity(1))), Err(HandshakeError::OlderTimeline));
        assert_eq!(identity(2).check(&old(&promoted(1))), Ok(()));
        assert_eq!(identity(2).check(&old(&identity(4))), Err(HandshakeError::NotAMember(NodeId(4))));
    }

    /// Regression: a lost site had added a node 5. The promoted site also had a node 5, which
    /// connected to fence the old site. It was refused as a duplicate id, and both sites traded.
    #[test]
    fn newer_timeline_fences_despite_duplicate_ids() {
        let timeline_id = Some(next_timeline(0, 0, 7));
        let newer = Identity { timeline_id, ..identity(1) };
        let old = identity(1);
        for to in [1, 2, 9] {
            let opening = hello(&newer, to);
            assert_eq!(old.check(&opening), Ok(()));
            assert!(!old.has_timeline_of(&opening));
            let response = hello(&old, 1);
            assert_eq!(newer.check(&response), Err(HandshakeError::OlderTimeline));
        }
    }
}
