//! The nodes that forced promotions have fenced. Their addresses are in the address table.
//!
//! A fenced node cannot discover the new timeline by itself: it has only the addresses of its own
//! members, and all of these may have been replaced since. When their power returned, a quorum of
//! fenced nodes would trade again, and the orders of one site would be lost. So each member keeps
//! this list, and contacts the nodes in it (`crate::transport`) until an operator has rejoined or
//! removed them.
//!
//! Members gossip the list when they connect, and each change to it. It only grows, and the state
//! of an entry only advances, so the order of the messages does not matter.

use super::timeline;
use lockstep_journal::storage::{Storage, StorageError, replace_file};
use lockstep_raft::{Membership, NodeId};
use std::fmt::Write;

/// The file in the journal directory.
pub const NAME: &str = lockstep_journal::directory::FENCED_NODES_NAME;
/// The capacity of the list.
pub const FENCED_NODES_MAX: usize = 32;

const HEADING: &str = "# Fenced nodes: id, timeline, state, last record before that timeline (docs/how-to/disaster.md). `lockstep cluster status` shows them.\n";

/// How far the fencing of a node has progressed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum FenceState {
    /// The node may still serve clients when it returns.
    #[default]
    Pending = 0,
    /// The node has acknowledged that it is fenced. A copy of its data directory may not record
    /// that.
    Notified = 1,
    /// An operator has rejoined its machine under another id, or has removed it.
    Resolved = 2,
}

impl FenceState {
    const ALL: [(Self, &'static str); 3] =
        [(Self::Pending, "waits"), (Self::Notified, "told"), (Self::Resolved, "settled")];

    pub fn of_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).map(|(state, _)| *state)
    }

    fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FencedNode {
    pub node: NodeId,
    /// The timeline that began when it was fenced.
    pub timeline_id: u64,
    /// The last record before that timeline.
    pub since: u64,
    pub state: FenceState,
}

/// The list of fenced nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FencedNodes {
    nodes: [Option<FencedNode>; FENCED_NODES_MAX],
}

impl FencedNodes {
    /// Adds all members except `this`, which is force-promoted after the record `since`.
    pub fn add_membership(&mut self, membership: &Membership, this: NodeId, timeline_id: u64, since: u64) {
        for node in membership.nodes().into_iter().filter(|node| *node != this) {
            self.merge(FencedNode { node, timeline_id, since, state: FenceState::Pending });
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &FencedNode> {
        self.nodes.iter().flatten()
    }

    /// The nodes to notify of the current timeline. Any other entries are from a promotion that a
    /// crash has undone.
    pub fn valid(&self, timeline_id: u64) -> impl Iterator<Item = &FencedNode> {
        let generation = timeline::generation;
        self.iter().filter(move |known| {
            known.timeline_id == timeline_id || generation(known.timeline_id) < generation(timeline_id)
        })
    }

    /// Removes the entries of a promotion that a crash has undone. `timeline_id`: the current timeline.
    pub fn remove_invalid(&mut self, timeline_id: u64) {
        let mut valid = Self::default();
        for (slot, known) in valid.nodes.iter_mut().zip(self.valid(timeline_id)) {
            *slot = Some(*known);
        }
        *self = valid;
    }

    /// The last record before the timeline `timeline_id`; 0 = unknown.
    pub fn since(&self, timeline_id: u64) -> u64 {
        let mut known = self.iter().filter(|known| known.timeline_id == timeline_id);
        known.next().map_or(0, |known| known.since)
    }

    /// Merges an entry into the list. Returns whether the list has changed.
    pub fn merge(&mut self, received: FencedNode) -> bool {
        let mut known = self.nodes.iter_mut().flatten();
        if let Some(known) = known.find(|known| known.node == received.node) {
            // A promotion may be repeated after a crash. The later one wins.
            let order = |known: &FencedNode| (known.timeline_id, known.state);
            let is_later = order(&received) > order(known);
            if is_later {
                *known = received;
            }
            return is_later;
        }
        let free = self.nodes.iter().position(Option::is_none);
        // If the list is full, a pending node evicts a resolved or notified one.
        let resolved = || self.slot_of(FenceState::Resolved);
        let at = free.or_else(resolved).or_else(|| self.slot_of(FenceState::Notified));
        match at {
            Some(at) if free.is_some() || received.state == FenceState::Pending => {
                self.nodes[at] = Some(received);
                true
            }
            _ => false,
        }
    }

    fn slot_of(&self, state: FenceState) -> Option<usize> {
        let mut nodes = self.nodes.iter();
        nodes.position(|known| known.is_some_and(|known| known.state == state))
    }

    /// Advances the state of a node. Returns its entry if that has changed.
    pub fn advance(&mut self, node: NodeId, state: FenceState) -> Option<FencedNode> {
        let mut known = self.nodes.iter_mut().flatten();
        let known = known.find(|known| known.node == node && known.state < state)?;
        known.state = state;
        Some(*known)
    }

    fn encode(&self) -> String {
        let mut text = HEADING.to_owned();
        for known in self.iter() {
            let FencedNode { node, timeline_id, since, state } = known;
            let name = state.name();
            let _ = writeln!(text, "{node} {timeline_id:016x} {name} {since}");
        }
        text
    }

    fn line(line: &str) -> Option<FencedNode> {
        let mut words = line.split_whitespace();
        let node = NodeId(words.next()?.parse().ok()?);
        let timeline_id = u64::from_str_radix(words.next()?, 16).ok()?;
        let name = words.next()?;
        let (state, _) = FenceState::ALL.into_iter().find(|(_, known)| *known == name)?;
        let since = words.next().map_or(Some(0), |word| word.parse().ok())?;
        Some(FencedNode { node, timeline_id, since, state })
    }

    /// Reads the file. A corrupt line is skipped: gossip from a peer restores it.
    pub fn read<S: Storage>(journal: &S) -> Result<Self, StorageError> {
        let bytes = match journal.map(NAME) {
            Err(StorageError::NotFound { .. }) => return Ok(Self::default()),
            bytes => bytes?,
        };
        let mut all = Self::default();
        let text = String::from_utf8_lossy(&bytes);
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            match Self::line(line) {
                Some(known) => drop(all.merge(known)),
                None => tracing::error!(
                    line,
                    "{NAME} in the journal directory has an invalid line. Unless a peer has the same entry, that node is never notified that \
                    it is fenced (docs/how-to/disaster.md)"
                ),
            }
        }
        Ok(all)
    }

    pub fn write<S: Storage>(&self, journal: &S) -> Result<(), StorageError> {
        replace_file(journal, NAME, self.encode().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    fn fenced(node: u64, timeline_id: u64, state: FenceState) -> FencedNode {
        FencedNode { node: NodeId(node), timeline_id, since: 5, state }
    }

    #[test]
    fn file_round_trips_and_skips_corrupt_lines() {
        let storage = MemoryStorage::new();
        assert_eq!(FencedNodes::read(&storage), Ok(FencedNodes::default()));
        let mut all = FencedNodes::default();
        let nodes = [
            fenced(1, 1 << 60, FenceState::Pending),
            fenced(2, 7, FenceState::Notified),
            fenced(3, 7, FenceState::Resolved),
        ];
        for node in nodes {
            assert!(all.merge(node) && !all.merge(node));
        }
        all.write(&storage).unwrap();
        assert_eq!(FencedNodes::read(&storage), Ok(all));
        let text = all.encode().replace(" told", " t0ld");
        replace_file(&storage, NAME, text.as_bytes()).unwrap();
        let read = FencedNodes::read(&storage).unwrap();
        assert!(read.iter().eq([&nodes[0], &nodes[2]]));
    }

    /// All members converge on the same list, whatever the order of the updates.
    #[test]
    fn fence_state_only_advances() {
        let update =
            [fenced(1, 7, FenceState::Pending), fenced(1, 7, FenceState::Resolved), fenced(1, 7, FenceState::Notified)];
        for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2], [1, 2, 0]] {
            let mut all = FencedNodes::default();
            for at in order {
                all.merge(update[at]);
            }
            assert!(all.iter().eq([&update[1]]), "{order:?}");
        }
        let mut all = FencedNodes::default();
        assert_eq!(all.advance(NodeId(1), FenceState::Notified), None, "it is not known");
        all.merge(update[0]);
        assert_eq!(all.advance(NodeId(1), FenceState::Notified), Some(update[2]));
        assert_eq!(all.advance(NodeId(1), FenceState::Notified), None, "nothing has changed");
    }

    /// A full list first evicts the nodes that need no notification.
    #[test]
    fn pending_nodes_are_evicted_last() {
        let mut all = FencedNodes::default();
        for node in 1..=FENCED_NODES_MAX as u64 {
            let state = match node {
                5 => FenceState::Resolved,
                3 => FenceState::Notified,
                _ => FenceState::Pending,
            };
            assert!(all.merge(fenced(node, 7, state)));
        }
        assert!(!all.merge(fenced(98, 7, FenceState::Notified)));
        let has = |all: &FencedNodes, node| all.iter().any(|known| known.node == NodeId(node));
        assert!(all.merge(fenced(99, 7, FenceState::Pending)) && !has(&all, 5));
        assert!(all.merge(fenced(100, 7, FenceState::Pending)) && !has(&all, 3));
        assert!(!all.merge(fenced(101, 7, FenceState::Pending)));
    }
}
