//! Compares the peers with this node: their log positions and their state digests.
//!
//! Every node sends its digests to every peer. A digest covers all events since the beginning of
//! the log, so two states that diverge stay different. A node that diverges from a quorum halts.
//!
//! The health monitor has a second [`PeerReports`], which compares the checksums of the stream files in the same way.

use crate::protocol::control::{LogReport, StateDigest};
use lockstep_journal::directory::{Acknowledged, NodeIds};
use lockstep_journal::state_sync::TransferProgress;
use lockstep_raft::{NodeId, NodeSet, Term};
use lockstep_runtime::counters::ChecksumHistory;

/// The maximum number of steps in the binary search for the first batch after which two states
/// differ.
const SEARCH_STEPS_MAX: u32 = 32;

/// What one peer has reported on its current connection.
#[derive(Clone, Copy, Debug)]
pub struct PeerReport {
    pub node: NodeId,
    pub position: Option<LogReport>,
    /// The peer's last batch that is both committed and on its disk.
    pub acknowledged: Option<Acknowledged>,
    /// The round trip within which it reaches a quorum. `None` if it reaches none, or its release does not report that.
    pub quorum_round_trip_ns: Option<u64>,
    /// If the peer has no vote: the voters and standbys that it has not reached. `None`: not reported yet.
    unreached: Option<NodeIds>,
    /// The progress of its state sync; `None`: it is not in state sync.
    pub copied: Option<TransferProgress>,
    /// A digest of a batch that this node has not applied yet.
    pending: Option<StateDigest>,
    /// The digest of the newest batch that it has reported as applied.
    pub state: Option<StateDigest>,
    /// The last batch after which both had the same digest, and the first after which they had not; 0 = none.
    pub last_match: u64,
    pub first_mismatch: u64,
    /// The first batch after which the peer differed; 0 = none. Unlike `first_mismatch`, this survives the connection,
    /// which a diverged peer ends by exiting. A matching digest at that batch or a later one clears it.
    pub diverged_index: u64,
    search_steps: u32,
}

/// The result of comparing the digests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// All known states are equal.
    Same,
    /// A quorum has this node's state, and a peer has diverged.
    InMajority,
    /// States differ, and too few nodes are connected to decide which one is right.
    Undecided,
    /// A quorum has a different state than this node.
    InMinority,
}

impl Verdict {
    /// Whether this node may be the wrong one, so that it must not respond to clients.
    pub fn is_suspect(self) -> bool {
        matches!(self, Self::Undecided | Self::InMinority)
    }
}

/// The reports of all peers.
#[derive(Debug)]
pub struct PeerReports {
    /// This node.
    node: NodeId,
    peers: Vec<PeerReport>,
}

impl PeerReport {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            position: None,
            acknowledged: None,
            quorum_round_trip_ns: None,
            unreached: None,
            copied: None,
            pending: None,
            state: None,
            last_match: 0,
            first_mismatch: 0,
            diverged_index: 0,
            search_steps: 0,
        }
    }

    fn record_match(&mut self, index: u64) {
        self.last_match = self.last_match.max(index);
        if self.first_mismatch == 0 && index >= self.diverged_index {
            self.diverged_index = 0;
        }
    }

    fn record_mismatch(&mut self, index: u64) {
        if index != 0 && (self.first_mismatch == 0 || index < self.first_mismatch) {
            self.first_mismatch = index;
            self.diverged_index = index;
        }
    }

    fn compare(&mut self, digests: &ChecksumHistory, applied: u64) {
        while let Some(state) = self.pending.take_if(|state| state.index <= applied) {
            // If this node no longer has that digest, the peer is behind, and does the comparison
            // itself.
            match digests.get(state.index) {
                Some(digest) if digest == state.digest => self.record_match(state.index),
                Some(_) => self.record_mismatch(state.index),
                None => {}
            }
            // The peer sends no further digest until it has applied another batch.
            self.pending = self.state.filter(|newest| newest.index > state.index);
        }
    }

    /// Whether the search continues between the last batch known to be equal and the first known to
    /// differ.
    fn is_searching(&self) -> bool {
        self.first_mismatch > self.last_match + 1 && self.search_steps < SEARCH_STEPS_MAX
    }
}

impl PeerReports {
    pub fn new(node: NodeId, peers: impl Iterator<Item = NodeId>) -> Self {
        Self { node, peers: peers.map(PeerReport::new).collect() }
    }

    pub fn iter(&self) -> impl Iterator<Item = &PeerReport> {
        self.peers.iter()
    }

    /// Returns a peer that reports a leader in `term` or later, and that leader.
    pub fn leader(&self, term: Term) -> Option<(NodeId, u64)> {
        let positions = self.peers.iter().filter_map(|other| Some((other.node, other.position?)));
        let leading = positions.filter(|(_, position)| position.leader != 0 && Term(position.term) >= term);
        let newest = leading.max_by_key(|(_, position)| position.term);
        newest.map(|(node, position)| (node, position.leader))
    }

    /// The subset of `nodes` that report a restart in progress. Their supervisor may kill them, to run the previous
    /// binary.
    pub fn restarting(&self, nodes: NodeSet) -> NodeSet {
        let has_turn = |peer: &PeerReport| peer.position.is_some_and(|it| it.restart_id != 0);
        let mut restarting = nodes;
        for node in nodes.iter().filter(|node| !self.peers.iter().any(|peer| peer.node == *node && has_turn(peer))) {
            restarting.remove(node);
        }
        restarting
    }

    fn find(&mut self, node: NodeId) -> Option<&mut PeerReport> {
        self.peers.iter_mut().find(|other| other.node == node)
    }

    /// Resets the reports of a peer whose connection has changed: it may be another process, with
    /// another state.
    pub fn reset_peer(&mut self, node: NodeId) {
        match self.find(node) {
            Some(other) => *other = PeerReport { diverged_index: other.diverged_index, ..PeerReport::new(node) },
            // The peer has joined the cluster.
            None => self.peers.push(PeerReport::new(node)),
        }
    }

    pub fn handle_position(&mut self, from: NodeId, position: LogReport) {
        if let Some(other) = self.find(from) {
            other.position = Some(position);
        }
    }

    pub fn handle_acknowledged(&mut self, from: NodeId, batch: Acknowledged) {
        if let Some(other) = self.find(from) {
            other.acknowledged = Some(batch);
        }
    }

    pub fn handle_quorum_round_trip(&mut self, from: NodeId, ns: u64) {
        if let Some(other) = self.find(from) {
            other.quorum_round_trip_ns = (ns != u64::MAX).then_some(ns);
        }
    }

    pub fn handle_unreached(&mut self, from: NodeId, nodes: NodeIds) {
        if let Some(other) = self.find(from) {
            other.unreached = Some(nodes);
        }
    }

    pub fn handle_sync_progress(&mut self, from: NodeId, copied: TransferProgress) {
        if let Some(other) = self.find(from) {
            other.copied = Some(copied);
        }
    }

    /// The progress of a node's state sync.
    pub fn copied(&self, node: NodeId) -> Option<TransferProgress> {
        let other = self.peers.iter().find(|other| other.node == node);
        other?.copied
    }

    /// The voters and standbys that a node without a vote has not reached, if it has reported them.
    pub fn unreached(&self, node: NodeId) -> Option<NodeIds> {
        let other = self.peers.iter().find(|other| other.node == node);
        other?.unreached
    }

    pub fn handle_state(&mut self, from: NodeId, state: StateDigest) {
        if let Some(other) = self.find(from) {
            other.record_match(state.last_match);
            other.record_mismatch(state.first_mismatch);
            other.state = Some(state);
            // While states differ, the newest digest replaces a pending one.
            if other.pending.is_none() || state.first_mismatch != 0 {
                other.pending = Some(state);
            }
        }
    }

    /// Compares the reported digests with this node's, up to the batch `applied`.
    pub fn compare(&mut self, digests: &ChecksumHistory, applied: u64) {
        for other in &mut self.peers {
            other.compare(digests, applied);
        }
    }

    /// The digest to send to `node`: the newest one, or the next step of the search for the
    /// divergence.
    pub fn state_for(&mut self, node: NodeId, digests: &ChecksumHistory, applied: u64) -> Option<StateDigest> {
        let other = self.find(node)?;
        let mut index = applied;
        if other.is_searching() {
            other.search_steps += 1;
            index = other.last_match + (other.first_mismatch - other.last_match) / 2;
            if digests.get(index).is_none() {
                index = applied;
            }
        }
        Some(StateDigest {
            index,
            digest: digests.get(index)?,
            last_match: other.last_match,
            first_mismatch: other.first_mismatch,
        })
    }

    /// Whether the search for the first diverging batch is in progress.
    pub fn is_searching(&self) -> bool {
        self.peers.iter().any(PeerReport::is_searching)
    }

    /// Compares this node's state with those of `voters`.
    pub fn verdict(&self, voters: &[NodeId]) -> Verdict {
        let voting = || {
            let peers = self.peers.iter();
            peers.filter(|other| voters.contains(&other.node))
        };
        let differing = voting().filter(|other| other.first_mismatch != 0);
        let Some(first) = differing.clone().map(|other| other.first_mismatch).min() else {
            return Verdict::Same;
        };
        let majority = voters.len() / 2 + 1;
        if differing.count() >= majority {
            Verdict::InMinority
        } else if self.has_quorum_at(voters, first) {
            Verdict::InMajority
        } else {
            Verdict::Undecided
        }
    }

    /// Whether a quorum of `voters` has this node's state after batch `index`.
    pub fn has_quorum_at(&self, voters: &[NodeId], index: u64) -> bool {
        let is_same = |other: &&PeerReport| other.first_mismatch == 0 && other.last_match >= index;
        let agreeing_peers = self.peers.iter().filter(is_same).filter(|other| voters.contains(&other.node)).count();
        agreeing_peers >= self.peers_for_quorum(voters)
    }

    /// How many peers among `voters` must agree with this node for a quorum. A standby or learner is no part of one.
    fn peers_for_quorum(&self, voters: &[NodeId]) -> usize {
        let quorum = voters.len() / 2 + 1;
        if voters.contains(&self.node) { quorum - 1 } else { quorum }
    }

    /// A batch after which `node` has another state.
    pub fn difference_from(&self, node: NodeId) -> Option<u64> {
        let peer = self.peers.iter().find(|peer| peer.node == node)?;
        match peer.first_mismatch {
            0 => None,
            index => Some(index),
        }
    }

    /// The last batch after which a quorum of `voters` had this node's digest.
    pub fn confirmed_index(&self, voters: &[NodeId], applied: u64) -> u64 {
        let needed = self.peers_for_quorum(voters);
        if needed == 0 {
            return applied;
        }
        let matches = || self.peers.iter().filter(|other| voters.contains(&other.node)).map(|other| other.last_match);
        let has_quorum = |index: &u64| matches().filter(|other| other >= index).count() >= needed;
        matches().filter(has_quorum).max().unwrap_or(0).min(applied)
    }

    /// The highest batch that any peer has reported as applied.
    pub fn applied_max(&self) -> u64 {
        let states = self.peers.iter().filter_map(|other| other.state);
        states.map(|state| state.index).max().unwrap_or(0)
    }

    /// Whether `node` has reported a batch as applied.
    pub fn has_applied(&self, node: NodeId, index: u64) -> bool {
        let mut peers = self.peers.iter();
        let state = peers.find(|other| other.node == node).and_then(|o| o.state);
        state.is_some_and(|state| state.index >= index)
    }

    /// Whether a quorum of peers, not counting this node, has applied a batch.
    pub fn have_applied(&self, voters: &[NodeId], index: u64) -> bool {
        let has = |other: &&PeerReport| {
            let state = other.state.filter(|state| state.index >= index);
            voters.contains(&other.node) && state.is_some()
        };
        self.peers.iter().filter(has).count() > voters.len() / 2
    }

    /// The last batch after which the states were equal, and the first after which they differed.
    pub fn diverged(&self) -> Option<(u64, u64)> {
        let differing = self.peers.iter().filter(|other| other.first_mismatch != 0);
        let first = differing.min_by_key(|other| other.first_mismatch)?;
        Some((first.last_match, first.first_mismatch))
    }

    /// Whether a quorum, including this node, has stored the incarnation `start`, and so would
    /// detect a rollback of this node's disk. A standby counts itself too: it is in no quorum that a rollback could
    /// weaken, and must not stay unhealthy because the voters have lost theirs.
    pub fn is_start_stored_by_quorum(&self, voters: &[NodeId], start: u64) -> bool {
        let has_stored = |other: &&PeerReport| {
            let position = other.position.filter(|position| position.known_start == start);
            voters.contains(&other.node) && position.is_some()
        };
        self.peers.iter().filter(has_stored).count() + 1 > voters.len() / 2
    }

    /// Whether any peer has stored the incarnation `start`.
    pub fn is_start_stored_by_any(&self, start: u64) -> bool {
        let mut positions = self.peers.iter().filter_map(|other| other.position);
        positions.any(|position| position.known_start == start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// A state machine reduced to its digests, which differ from the batch `diverged` on.
    struct Machine {
        peers: PeerReports,
        digests: ChecksumHistory,
        applied: u64,
    }

    impl Machine {
        fn new(node: u64, applied: u64, diverged: u64) -> Self {
            let digests = ChecksumHistory::default();
            for index in 1..=applied {
                let digest = index * 10 + u64::from(index >= diverged);
                digests.record(index, digest);
            }
            let peers = VOTERS.into_iter().filter(|other| other.0 != node);
            Self { peers: PeerReports::new(NodeId(node), peers), digests, applied }
        }

        fn verdict(&self) -> Verdict {
            self.peers.verdict(&VOTERS)
        }
    }

    /// The nodes in `up` exchange digests for some rounds.
    fn exchange(machines: &mut [Machine; 3], up: &[usize]) {
        for _ in 0..20 {
            for from in up {
                for to in up.iter().filter(|to| *to != from) {
                    let sender = &mut machines[*from];
                    let node = VOTERS[*to];
                    let message = sender.peers.state_for(node, &sender.digests, sender.applied);
                    if let Some(state) = message {
                        let receiver = &mut machines[*to];
                        receiver.peers.handle_state(VOTERS[*from], state);
                        receiver.peers.compare(&receiver.digests, receiver.applied);
                    }
                }
            }
        }
    }

    const NEVER: u64 = u64::MAX;

    /// Regression: a digest that arrived while an earlier one was pending was dropped. If no batch followed, a new
    /// leader waited for the election timeout, and a restarted node never became ready.
    #[test]
    fn the_last_digest_of_a_peer_is_compared() {
        let mut own = Machine::new(1, 9, NEVER);
        let mut peer = Machine::new(2, 9, NEVER);
        for index in [8, 9] {
            let state = peer.peers.state_for(VOTERS[0], &peer.digests, index);
            own.peers.handle_state(VOTERS[1], state.unwrap());
            own.peers.compare(&own.digests, 7);
        }
        own.peers.compare(&own.digests, 9);
        assert_eq!(own.peers.confirmed_index(&VOTERS, 9), 9);
    }

    #[test]
    fn finds_diverged_node_and_batch() {
        let mut all = [Machine::new(1, 100, NEVER), Machine::new(2, 90, 37), Machine::new(3, 95, NEVER)];
        exchange(&mut all, &[0, 1, 2]);
        let verdicts = all.each_ref().map(Machine::verdict);
        let expected = [Verdict::InMajority, Verdict::InMinority, Verdict::InMajority];
        assert_eq!(verdicts, expected);
        assert_eq!(all[1].peers.diverged(), Some((36, 37)));
        assert!(all.iter().all(|machine| !machine.peers.is_searching()));
    }

    /// Regression: after the outvoted node had exited, nothing showed why it was absent.
    #[test]
    fn a_divergence_is_remembered_until_the_node_has_the_same_state_again() {
        let mut all = [Machine::new(1, 100, NEVER), Machine::new(2, 100, 37), Machine::new(3, 100, NEVER)];
        exchange(&mut all, &[0, 1, 2]);
        all[0].peers.reset_peer(VOTERS[1]);
        let diverged = |machine: &Machine| Vec::from_iter(machine.peers.iter().map(|it| it.diverged_index));
        assert_eq!(diverged(&all[0]), [37, 0]);
        all[1] = Machine::new(2, 100, NEVER);
        exchange(&mut all, &[0, 1]);
        assert_eq!(diverged(&all[0]), [0, 0]);
    }

    /// Two nodes with different states cannot decide which one is right. The third node decides.
    #[test]
    fn third_node_breaks_the_tie() {
        let mut all = [Machine::new(1, 100, 50), Machine::new(2, 100, NEVER), Machine::new(3, 100, NEVER)];
        exchange(&mut all, &[0, 1]);
        assert_eq!(all[0].verdict(), Verdict::Undecided);
        assert_eq!(all[1].verdict(), Verdict::Undecided);
        exchange(&mut all, &[0, 1, 2]);
        assert_eq!(all[0].verdict(), Verdict::InMinority);
        assert_eq!(all[1].verdict(), Verdict::InMajority);
    }

    const STANDBY: NodeId = NodeId(4);

    /// Gives `own` the digest after batch 100 of a node that differs from the batch `diverged` on.
    fn report(own: &mut Machine, from: NodeId, diverged: u64) {
        let digest = Machine::new(from.0, 100, diverged).digests.get(100).unwrap();
        own.peers.handle_state(from, StateDigest { index: 100, digest, last_match: 0, first_mismatch: 0 });
        own.peers.compare(&own.digests, own.applied);
    }

    /// Regression: a standby counted itself as a voter. With one voter of the same wrong release it kept publishing,
    /// and beside a sole voter its restart was ready without any comparison.
    #[test]
    fn a_standby_needs_a_quorum_of_voters() {
        let mut standby = Machine::new(STANDBY.0, 100, 50);
        assert_eq!(standby.peers.confirmed_index(&VOTERS[..1], 100), 0);
        report(&mut standby, VOTERS[0], 50);
        assert_eq!(standby.peers.confirmed_index(&VOTERS[..1], 100), 100);
        report(&mut standby, VOTERS[1], NEVER);
        assert_eq!((standby.verdict(), standby.peers.confirmed_index(&VOTERS, 100)), (Verdict::Undecided, 0));
        report(&mut standby, VOTERS[2], 50);
        assert_eq!((standby.verdict(), standby.peers.confirmed_index(&VOTERS, 100)), (Verdict::InMajority, 100));
    }

    #[test]
    fn a_standby_neither_confirms_nor_outvotes_a_voter() {
        for diverged in [50, NEVER] {
            let mut voter = Machine::new(1, 100, NEVER);
            voter.peers.reset_peer(STANDBY);
            report(&mut voter, STANDBY, diverged);
            assert_eq!((voter.verdict(), voter.peers.confirmed_index(&VOTERS, 100)), (Verdict::Same, 0));
            report(&mut voter, VOTERS[1], 50);
            assert_eq!(voter.verdict(), Verdict::Undecided);
        }
    }

    #[test]
    fn confirmed_index_follows_the_quorum() {
        let mut all = [100, 60, 80].map(|applied| Machine::new(1, applied, NEVER));
        for (machine, node) in all.iter_mut().zip(VOTERS) {
            let peers = VOTERS.into_iter().filter(|other| *other != node);
            machine.peers = PeerReports::new(node, peers);
        }
        exchange(&mut all, &[0, 1, 2]);
        assert_eq!(all[0].verdict(), Verdict::Same);
        assert_eq!(all[0].peers.confirmed_index(&VOTERS, 100), 80);
        all[0].peers.reset_peer(NodeId(3));
        assert_eq!(all[0].peers.confirmed_index(&VOTERS, 100), 60);
        assert_eq!(all[0].peers.confirmed_index(&VOTERS[..1], 100), 100);
    }
}
