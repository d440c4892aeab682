//! What a member of a group remembers of the group: who belongs to it, and which journals the others had.

use crate::JournalId;
use crate::bytes::{get_array, get_u64, put};

/// Voters and learners of a group, without the one that remembers them.
pub const MEMBERS_MAX: usize = 13;
const ENTRY: usize = 24;
pub(super) const LENGTH: usize = MEMBERS_MAX * ENTRY;
pub(super) const STARTS_LENGTH: usize = MEMBERS_MAX * 16;
pub(super) const ACKNOWLEDGED_LENGTH: usize = MEMBERS_MAX * 16;
pub(crate) const GROUP_LENGTH: usize = 8 + 3 * SET_LENGTH;
const SET_LENGTH: usize = 8 * VOTERS_MAX;
/// The most voters of a group, and the most followers without a vote.
const VOTERS_MAX: usize = 7;

/// Numbers of nodes in ascending order, then zeros.
pub type NodeNumbers = [u64; VOTERS_MAX];

/// Who belongs to the group, as the last committed change says. Without voters: this node has never been part of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GroupMembers {
    /// Index of the batch that brought them; 0 = they are those of the group's first start.
    pub index: u64,
    pub voters: NodeNumbers,
    /// The voters before a change that is in progress.
    pub leaving_voters: NodeNumbers,
    pub learners: NodeNumbers,
    /// The learners that stay without a vote: bit 0 is the first one.
    pub standbys: u8,
    /// Whether the leaving voters become standbys.
    pub leaving_stay: bool,
    /// Whether the group acknowledges by `replicated`; otherwise by `durable`.
    pub is_replicated: bool,
    /// Which history of the group this is; 0 = the first one.
    pub lineage: u64,
    /// The highest id of any present or former member.
    pub highest_node: u64,
}

impl GroupMembers {
    /// Whether this node has ever been part of a group.
    pub fn is_group(&self) -> bool {
        self.voters[0] != 0
    }

    /// `policy_at`: where the policy is, apart from the rest, and two bytes after it. `lineage_at`: the same of the lineage.
    /// The highest node id is in the 8 bytes before the lineage.
    pub(crate) fn encode(&self, bytes: &mut [u8], at: usize, policy_at: usize, lineage_at: usize) {
        bytes[policy_at] = u8::from(self.is_replicated);
        bytes[policy_at + 1] = self.standbys;
        bytes[policy_at + 2] = u8::from(self.leaving_stay);
        put(bytes, lineage_at - 8, &self.highest_node.to_le_bytes());
        put(bytes, lineage_at, &self.lineage.to_le_bytes());
        let sets = [self.voters, self.leaving_voters, self.learners];
        let numbers = [self.index].into_iter().chain(sets.into_iter().flatten());
        for (i, number) in numbers.enumerate() {
            put(bytes, at + i * 8, &number.to_le_bytes());
        }
    }

    pub(crate) fn decode(bytes: &[u8], at: usize, policy_at: usize, lineage_at: usize) -> Self {
        let set = |number: usize| {
            let begin = at + 8 + number * SET_LENGTH;
            std::array::from_fn(|i| get_u64(bytes, begin + i * 8))
        };
        Self {
            index: get_u64(bytes, at),
            voters: set(0),
            leaving_voters: set(1),
            learners: set(2),
            standbys: bytes[policy_at + 1],
            leaving_stay: bytes[policy_at + 2] == 1,
            is_replicated: bytes[policy_at] == 1,
            lineage: get_u64(bytes, lineage_at),
            highest_node: get_u64(bytes, lineage_at - 8),
        }
    }
}

/// The journal that each other member had when this one first met it. A member that comes with another one has lost its own,
/// and with it its votes and what it confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemberJournals {
    /// Node and journal; node 0 = nobody.
    entries: [(u64, JournalId); MEMBERS_MAX],
    /// The last start of each of them on which this one has relied.
    starts: [MemberStart; MEMBERS_MAX],
    acknowledged: [Acknowledged; MEMBERS_MAX],
}

/// A batch that a node has reported as committed and synced. If its log later ends before it, its disk has lost data. Zeros: none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Acknowledged {
    pub term: u64,
    pub index: u64,
}

/// One start of a node. An older state of its folder, put back in place, shows by it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemberStart {
    /// Generation of its hard state. Each start has a higher one.
    pub generation: u64,
    /// Random. It differs between two starts with the same generation, of which one followed a restore.
    pub id: u64,
}

impl MemberStart {
    /// Whether a node that knows this start of us proves that our folder is older than it was.
    pub fn is_later_than(&self, own: &Self) -> bool {
        self.generation > own.generation || self.generation == own.generation && self.id != own.id
    }
}

impl MemberJournals {
    fn index_of(&self, node: u64) -> Option<usize> {
        let mut entries = self.entries.iter();
        entries.position(|(known, _)| *known == node && node != 0)
    }

    pub fn get(&self, node: u64) -> Option<JournalId> {
        self.index_of(node).map(|at| self.entries[at].1)
    }

    /// The highest number of a node that this one has ever met, also if that has left the group; 0 = none.
    pub fn highest(&self) -> u64 {
        let nodes = self.entries.iter().map(|(node, _)| *node);
        nodes.max().unwrap_or(0)
    }

    /// The last start of a member; zeros if it is not known.
    pub fn start(&self, node: u64) -> MemberStart {
        self.index_of(node)
            .map_or_else(MemberStart::default, |at| self.starts[at])
    }

    /// Remembers a start of a member that has all that it ever confirmed.
    pub fn set_start(&mut self, node: u64, start: MemberStart) {
        if let Some(at) = self.index_of(node) {
            self.starts[at] = start;
        }
    }

    /// How far a peer had acknowledged the log; zeros if that is not known.
    pub fn acknowledged(&self, node: u64) -> Acknowledged {
        self.index_of(node)
            .map_or_else(Acknowledged::default, |at| self.acknowledged[at])
    }

    pub fn set_acknowledged(&mut self, node: u64, acknowledged: Acknowledged) {
        if let Some(at) = self.index_of(node) {
            self.acknowledged[at] = acknowledged;
        }
    }

    /// Remembers a member that is not known yet. Returns false if there is no room.
    #[must_use]
    pub fn insert(&mut self, node: u64, journal: JournalId) -> bool {
        let free = self.entries.iter().position(|(known, _)| *known == 0);
        if let Some(at) = free {
            self.entries[at] = (node, journal);
            self.starts[at] = MemberStart::default();
            self.acknowledged[at] = Acknowledged::default();
        }
        free.is_some()
    }

    /// Forgets those who have left the group.
    pub fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        for entry in &mut self.entries {
            if !is_member(entry.0) {
                *entry = (0, JournalId::ZERO);
            }
        }
    }

    pub(super) fn encode(
        &self,
        bytes: &mut [u8],
        at: usize,
        starts_at: usize,
        acknowledged_at: usize,
    ) {
        for (i, (node, journal)) in self.entries.iter().enumerate() {
            put(bytes, at + i * ENTRY, &node.to_le_bytes());
            put(bytes, at + i * ENTRY + 8, &journal.0);
        }
        for (i, start) in self.starts.iter().enumerate() {
            let at = starts_at + i * 16;
            put(bytes, at, &start.generation.to_le_bytes());
            put(bytes, at + 8, &start.id.to_le_bytes());
        }
        for (i, acknowledged) in self.acknowledged.iter().enumerate() {
            let at = acknowledged_at + i * 16;
            put(bytes, at, &acknowledged.term.to_le_bytes());
            put(bytes, at + 8, &acknowledged.index.to_le_bytes());
        }
    }

    pub(super) fn decode(
        bytes: &[u8],
        at: usize,
        starts_at: usize,
        acknowledged_at: usize,
    ) -> Self {
        let entry = |i: usize| {
            let at = at + i * ENTRY;
            (get_u64(bytes, at), JournalId(get_array(bytes, at + 8)))
        };
        Self {
            entries: std::array::from_fn(entry),
            starts: std::array::from_fn(|i| MemberStart {
                generation: get_u64(bytes, starts_at + i * 16),
                id: get_u64(bytes, starts_at + i * 16 + 8),
            }),
            acknowledged: std::array::from_fn(|i| Acknowledged {
                term: get_u64(bytes, acknowledged_at + i * 16),
                index: get_u64(bytes, acknowledged_at + i * 16 + 8),
            }),
        }
    }
}
