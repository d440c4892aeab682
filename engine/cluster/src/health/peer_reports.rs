//! Compares the other members with this node: the ends of their logs and their states.
//!
//! Every node sends its digests to every other one. A digest covers all events since the beginning of the log, so two
//! states that differ once stay different. A node that differs from a majority halts.

use crate::protocol::control::{ControlMessage, LogReport, StateDigest};
use lockstep_journal::folder::NodeIds;
use lockstep_journal::state_sync::TransferProgress;
use lockstep_pipeline::digests::DigestHistory;
use lockstep_raft::NodeId;

/// While two states differ, so many steps are taken to find the first batch after which they did.
const SEARCH_STEPS_MAX: u32 = 32;

/// What one other member has said since its connection was made.
#[derive(Clone, Copy, Debug)]
pub struct PeerReport {
    pub node: NodeId,
    pub position: Option<LogReport>,
    /// The voters that it has never reached, if it has no vote; `None`: it has not said so yet.
    unreached: Option<NodeIds>,
    /// How far it has copied the files of another node, before it starts; `None`: it copies nothing.
    pub copied: Option<TransferProgress>,
    /// A digest of a batch that this node has not applied yet.
    pending: Option<StateDigest>,
    /// The newest batch that it has applied, as it says.
    pub state: Option<StateDigest>,
    /// The last batch after which both had the same digest, and the first after which they had not; 0 = none.
    pub same_index: u64,
    pub other_index: u64,
    search_steps: u32,
}

/// What the digests say about this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// All known states are equal.
    Same,
    /// A majority has this node's state, and somebody has another one.
    InMajority,
    /// States differ, and too few nodes are connected to decide which one is right.
    Undecided,
    /// A majority of the voters has another state than this node.
    InMinority,
}

/// See the module.
#[derive(Debug)]
pub struct PeerReports {
    others: Vec<PeerReport>,
}

impl PeerReport {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            position: None,
            unreached: None,
            copied: None,
            pending: None,
            state: None,
            same_index: 0,
            other_index: 0,
            search_steps: 0,
        }
    }

    fn note_same(&mut self, index: u64) {
        self.same_index = self.same_index.max(index);
    }

    fn note_other(&mut self, index: u64) {
        if index != 0 && (self.other_index == 0 || index < self.other_index) {
            self.other_index = index;
        }
    }

    fn compare(&mut self, trail: &DigestHistory, applied: u64) {
        let Some(state) = self.pending.take_if(|state| state.index <= applied) else {
            return;
        };
        // If the digest is too old, the other node compares it: it is behind this one.
        match trail.get(state.index) {
            Some(digest) if digest == state.digest => self.note_same(state.index),
            Some(_) => self.note_other(state.index),
            None => {}
        }
    }

    /// Between the last batch that is known to be the same and the first that is not.
    fn is_searching(&self) -> bool {
        self.other_index > self.same_index + 1 && self.search_steps < SEARCH_STEPS_MAX
    }
}

impl PeerReports {
    pub fn new(nodes: impl Iterator<Item = NodeId>) -> Self {
        Self {
            others: nodes.map(PeerReport::new).collect(),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &PeerReport> {
        self.others.iter()
    }

    /// The node that leads in `term` or later, if another one says so, and who says it.
    pub fn leader(&self, term: u64) -> Option<(NodeId, u64)> {
        let positions = self
            .others
            .iter()
            .filter_map(|other| Some((other.node, other.position?)));
        let leading =
            positions.filter(|(_, position)| position.leader != 0 && position.term >= term);
        let newest = leading.max_by_key(|(_, position)| position.term);
        newest.map(|(node, position)| (node, position.leader))
    }

    fn find(&mut self, node: NodeId) -> Option<&mut PeerReport> {
        self.others.iter_mut().find(|other| other.node == node)
    }

    /// There is a new connection, or none: its process may be another one, with another state.
    pub fn forget(&mut self, node: NodeId) {
        match self.find(node) {
            Some(other) => *other = PeerReport::new(node),
            // It has joined the group.
            None => self.others.push(PeerReport::new(node)),
        }
    }

    pub fn handle_position(&mut self, from: NodeId, position: LogReport) {
        if let Some(other) = self.find(from) {
            other.position = Some(position);
        }
    }

    pub fn handle_unreached(&mut self, from: NodeId, nodes: NodeIds) {
        if let Some(other) = self.find(from) {
            other.unreached = Some(nodes);
        }
    }

    pub fn handle_copied(&mut self, from: NodeId, copied: TransferProgress) {
        if let Some(other) = self.find(from) {
            other.copied = Some(copied);
        }
    }

    /// How far a node is that copies files before it starts.
    pub fn copied(&self, node: NodeId) -> Option<TransferProgress> {
        let other = self.others.iter().find(|other| other.node == node);
        other?.copied
    }

    /// The voters that a node without a vote has never reached, if it has said so.
    pub fn unreached(&self, node: NodeId) -> Option<NodeIds> {
        let other = self.others.iter().find(|other| other.node == node);
        other?.unreached
    }

    pub fn handle_state(&mut self, from: NodeId, state: StateDigest) {
        if let Some(other) = self.find(from) {
            other.note_same(state.same_index);
            other.note_other(state.other_index);
            other.state = Some(state);
            // While states differ, the newest question counts.
            if other.pending.is_none() || state.other_index != 0 {
                other.pending = Some(state);
            }
        }
    }

    /// Compares what was said with this node's digests, up to the batch `applied`.
    pub fn compare(&mut self, trail: &DigestHistory, applied: u64) {
        for other in &mut self.others {
            other.compare(trail, applied);
        }
    }

    /// What to tell `node` of this node's state: the newest digest, or one that helps to find where the states parted.
    pub fn state_for(
        &mut self,
        node: NodeId,
        trail: &DigestHistory,
        applied: u64,
    ) -> Option<ControlMessage> {
        let other = self.find(node)?;
        let mut index = applied;
        if other.is_searching() {
            other.search_steps += 1;
            index = other.same_index + (other.other_index - other.same_index) / 2;
            if trail.get(index).is_none() {
                index = applied;
            }
        }
        Some(ControlMessage::State(StateDigest {
            index,
            digest: trail.get(index)?,
            same_index: other.same_index,
            other_index: other.other_index,
        }))
    }

    /// Whether it is not yet known after which batch the states parted, and may still be found out.
    pub fn is_searching(&self) -> bool {
        self.others.iter().any(PeerReport::is_searching)
    }

    /// Counts this node and the others; `voters`: of the group.
    pub fn verdict(&self, voters: &[NodeId]) -> Verdict {
        let voting = || {
            let others = self.others.iter();
            others.filter(|other| voters.contains(&other.node))
        };
        let differing = voting().filter(|other| other.other_index != 0);
        let Some(first) = differing.clone().map(|other| other.other_index).min() else {
            return Verdict::Same;
        };
        let majority = voters.len() / 2 + 1;
        let is_same = |other: &&PeerReport| other.other_index == 0 && other.same_index >= first;
        if differing.count() >= majority {
            Verdict::InMinority
        } else if 1 + voting().filter(is_same).count() >= majority {
            Verdict::InMajority
        } else {
            Verdict::Undecided
        }
    }

    /// The last batch after which a majority of the voters, with this node, had the same digest.
    pub fn confirmed_index(&self, voters: &[NodeId], applied: u64) -> u64 {
        let others = self.others.iter();
        let others = others.filter(|other| voters.contains(&other.node));
        let mut same: Vec<u64> = others.map(|other| other.same_index).collect();
        same.sort_unstable_by(|a, b| b.cmp(a));
        match voters.len() / 2 {
            0 => applied,
            needed => same.get(needed - 1).copied().unwrap_or(0).min(applied),
        }
    }

    /// The highest batch that any peer has reported as applied.
    pub fn applied_max(&self) -> u64 {
        let states = self.others.iter().filter_map(|other| other.state);
        states.map(|state| state.index).max().unwrap_or(0)
    }

    /// Whether `node` has applied a batch, as it says.
    pub fn has_applied(&self, node: NodeId, index: u64) -> bool {
        let mut others = self.others.iter();
        let state = others
            .find(|other| other.node == node)
            .and_then(|o| o.state);
        state.is_some_and(|state| state.index >= index)
    }

    /// Whether a majority of the voters, without this node, has applied a batch.
    pub fn have_applied(&self, voters: &[NodeId], index: u64) -> bool {
        let has = |other: &&PeerReport| {
            let state = other.state.filter(|state| state.index >= index);
            voters.contains(&other.node) && state.is_some()
        };
        self.others.iter().filter(has).count() > voters.len() / 2
    }

    /// The two batches between which the states parted: the last one that was the same everywhere, and the first one that
    /// was not.
    pub fn diverged(&self) -> Option<(u64, u64)> {
        let differing = self.others.iter().filter(|other| other.other_index != 0);
        let first = differing.min_by_key(|other| other.other_index)?;
        Some((first.same_index, first.other_index))
    }

    /// Whether a majority, with this node, has stored that it started, and so would notice an older state of its disk.
    /// `start`: the random number of this start.
    pub fn know_start(&self, voters: &[NodeId], start: u64) -> bool {
        let has_stored = |other: &&PeerReport| {
            let position = other
                .position
                .filter(|position| position.known_start == start);
            voters.contains(&other.node) && position.is_some()
        };
        self.others.iter().filter(has_stored).count() + 1 > voters.len() / 2
    }

    /// Whether any other member has stored that this node started.
    pub fn any_knows_start(&self, start: u64) -> bool {
        let mut positions = self.others.iter().filter_map(|other| other.position);
        positions.any(|position| position.known_start == start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// A state machine as far as others see it: the digest after a batch, another one from `diverged` on.
    struct Machine {
        others: PeerReports,
        trail: DigestHistory,
        applied: u64,
    }

    impl Machine {
        fn new(node: u64, applied: u64, diverged: u64) -> Self {
            let trail = DigestHistory::default();
            for index in 1..=applied {
                let digest = index * 10 + u64::from(index >= diverged);
                trail.record(index, digest);
            }
            let others = VOTERS.into_iter().filter(|other| other.0 != node);
            Self {
                others: PeerReports::new(others),
                trail,
                applied,
            }
        }

        fn verdict(&self) -> Verdict {
            self.others.verdict(&VOTERS)
        }
    }

    /// All nodes whose numbers are in `up` talk with each other for some rounds.
    fn exchange(machines: &mut [Machine; 3], up: &[usize]) {
        for _ in 0..20 {
            for from in up {
                for to in up.iter().filter(|to| *to != from) {
                    let sender = &mut machines[*from];
                    let node = VOTERS[*to];
                    let message = sender.others.state_for(node, &sender.trail, sender.applied);
                    if let Some(ControlMessage::State(state)) = message {
                        let receiver = &mut machines[*to];
                        receiver.others.handle_state(VOTERS[*from], state);
                        receiver.others.compare(&receiver.trail, receiver.applied);
                    }
                }
            }
        }
    }

    const NEVER: u64 = u64::MAX;

    #[test]
    fn the_one_that_differs_learns_it_and_after_which_batch() {
        let mut all = [
            Machine::new(1, 100, NEVER),
            Machine::new(2, 90, 37),
            Machine::new(3, 95, NEVER),
        ];
        exchange(&mut all, &[0, 1, 2]);
        let verdicts = all.each_ref().map(Machine::verdict);
        let expected = [
            Verdict::InMajority,
            Verdict::InMinority,
            Verdict::InMajority,
        ];
        assert_eq!(verdicts, expected);
        assert_eq!(all[1].others.diverged(), Some((36, 37)));
        assert!(all.iter().all(|machine| !machine.others.is_searching()));
    }

    /// Two nodes with different states cannot decide which one is right. The third node decides.
    #[test]
    fn two_alone_cannot_decide() {
        let mut all = [
            Machine::new(1, 100, 50),
            Machine::new(2, 100, NEVER),
            Machine::new(3, 100, NEVER),
        ];
        exchange(&mut all, &[0, 1]);
        assert_eq!(all[0].verdict(), Verdict::Undecided);
        assert_eq!(all[1].verdict(), Verdict::Undecided);
        exchange(&mut all, &[0, 1, 2]);
        assert_eq!(all[0].verdict(), Verdict::InMinority);
        assert_eq!(all[1].verdict(), Verdict::InMajority);
    }

    #[test]
    fn equal_states_are_confirmed_as_far_as_a_majority_has_come() {
        let mut all = [100, 60, 80].map(|applied| Machine::new(1, applied, NEVER));
        for (machine, node) in all.iter_mut().zip(VOTERS) {
            let others = VOTERS.into_iter().filter(|other| *other != node);
            machine.others = PeerReports::new(others);
        }
        exchange(&mut all, &[0, 1, 2]);
        assert_eq!(all[0].verdict(), Verdict::Same);
        assert_eq!(all[0].others.confirmed_index(&VOTERS, 100), 80);
        all[0].others.forget(NodeId(3));
        assert_eq!(all[0].others.confirmed_index(&VOTERS, 100), 60);
        assert_eq!(all[0].others.confirmed_index(&VOTERS[..1], 100), 100);
    }
}
