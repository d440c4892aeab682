//! Raft's safety properties (figure 3 of the paper), checked after every step. Election safety is in `cluster.rs`.
//!
//! A header's checksum covers the checksum of the header before, so two logs with the same header are equal up to
//! there. Each batch is therefore compared twice on each node, when it is appended and when it is committed, and no log
//! is ever scanned.

use super::World;
use crate::invariant::{Invariant, Violation};
use crate::machine::log_observer::LogObserver;
use lockstep_journal::{BatchHeader, Checksum, LogTail};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct RaftChecker {
    /// Every batch that any node has had, by timeline, term and index.
    appended: BTreeMap<([u8; 16], u64, u64), Checksum>,
    /// Every appended batch by its checksum, with the checksum of its predecessor.
    chain: BTreeMap<[u8; 16], (LogTail, Checksum)>,
    /// By history and index.
    committed: BTreeMap<(u32, u64), LogTail>,
    /// The last batch that the leader of a term has committed, by history and term.
    last_committed: BTreeMap<(u32, u64), LogTail>,
}

impl RaftChecker {
    pub fn last_committed(&self) -> Option<&LogTail> {
        self.committed.values().next_back()
    }

    /// The log that ends with `last`, backwards.
    pub fn ancestors(&self, last: LogTail) -> impl Iterator<Item = LogTail> {
        let first = self.chain.get(&last.header_checksum.0);
        std::iter::successors(first, |(_, previous)| self.chain.get(&previous.0)).map(|(batch, _)| *batch)
    }

    /// Accepts that the committed batches after `index` are lost.
    pub fn forget_after(&mut self, index: u64) {
        self.committed.retain(|_, batch| batch.index <= index);
        self.last_committed.retain(|_, batch| batch.index <= index);
    }

    /// Log matching: batches with the same term and index are equal, and so are all before them.
    fn check_appended(&mut self, at: usize, header: &BatchHeader) -> Result<(), Violation> {
        let term = header.term;
        let index = header.index;
        self.chain
            .insert(header.header_checksum.0, (LogTail::after(header, header.position), header.previous_checksum));
        let known = self.appended.entry((header.timeline_id.0, term, index));
        if *known.or_insert(header.header_checksum) != header.header_checksum {
            let what =
                format!("log matching: node {at} has a batch {index} of term {term} that differs from an earlier log");
            return Err(Violation::new(Invariant::TotalOrder, what));
        }
        Ok(())
    }

    /// State machine safety: all nodes commit the same batch at an index. `leader_term`: of the leader that the node
    /// follows.
    pub fn check_committed(
        &mut self,
        (at, history): (usize, u32),
        batch: LogTail,
        leader_term: u64,
    ) -> Result<(), Violation> {
        let known = *self.committed.entry((history, batch.index)).or_insert(batch);
        if known.header_checksum != batch.header_checksum {
            let what = format!(
                "state machine safety: node {at} commits batch {} of term {}, but that of term {} was committed",
                batch.index, batch.term, known.term
            );
            return Err(Violation::new(Invariant::Durability, what));
        }
        if batch.term == leader_term {
            let last = self.last_committed.entry((history, leader_term));
            let last = last.or_insert(batch);
            if batch.index > last.index {
                *last = batch;
            }
        }
        Ok(())
    }

    /// Leader completeness: a leader has every batch that is committed in an earlier term, even after its own election.
    fn check_leader(&self, (at, history): (usize, u32), term: u64, log: &LogObserver) -> Result<(), Violation> {
        let mut earlier = self.last_committed.range((history, 0)..(history, term));
        match earlier.next_back() {
            Some((_, batch)) if !log.has(batch) => {
                let what = format!(
                    "leader completeness: node {at} leads term {term} without batch {}, which was committed in term {}",
                    batch.index, batch.term
                );
                Err(Violation::new(Invariant::Durability, what))
            }
            _ => Ok(()),
        }
    }
}

impl World {
    pub(super) fn check_logs(&mut self) -> Result<(), Violation> {
        for at in 0..self.machines.len() {
            // The history of a node is unknown during its promotion.
            let has_history = !self.is_promoted(at);
            let machine = &mut self.machines[at];
            let (Some(node), Some(log)) = (&machine.node, &mut machine.log) else {
                continue;
            };
            let status = &node.status;
            let who = (at, machine.history);
            while let Some(header) = log.poll_appended()? {
                self.raft.check_appended(at, &header)?;
            }
            if !has_history {
                continue;
            }
            let batches: Vec<_> = std::iter::from_fn(|| log.poll_committed(status.commit_index().0)).collect();
            let leader_term = status.leader_history.leader_term().0;
            let leading = status.leading();
            if self.is_in_doubt(at) {
                continue;
            }
            for batch in batches {
                self.raft.check_committed(who, batch, leader_term)?;
            }
            if let Some(term) = leading
                && let Some(log) = &self.machines[at].log
            {
                self.raft.check_leader(who, term.0, log)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::scenario::Scenario;
    use crate::trace::Trace;

    /// Runs a cluster without faults until it has committed batches, falsifies what the checker has
    /// recorded, and restarts the nodes. Returns the resulting violation.
    fn failure_after(falsify: impl FnOnce(&mut RaftChecker)) -> String {
        let scenario = Scenario::named("cluster").unwrap();
        let mut world = World::new(1, scenario, scenario.faults, &Trace::default()).unwrap();
        while world.leader().is_none() {
            world.step().unwrap();
        }
        falsify(&mut world.raft);
        (0..world.machines.len()).for_each(|at| world.cut_power(at).unwrap());
        let violation = (0..100_000).find_map(|_| world.step().err());
        violation.expect("a violation").what
    }

    #[test]
    fn each_safety_property_can_fail() {
        let what = failure_after(|raft| raft.appended.values_mut().for_each(|sum| sum.0[0] ^= 1));
        assert!(what.starts_with("log matching"), "{what}");
        let what = failure_after(|raft| {
            let committed = raft.committed.values_mut();
            committed.for_each(|batch| batch.header_checksum.0[0] ^= 1);
        });
        assert!(what.starts_with("state machine safety"), "{what}");
        let what = failure_after(|raft| {
            let last = raft.last_committed.values_mut();
            last.for_each(|batch| batch.index += 100);
        });
        assert!(what.starts_with("leader completeness"), "{what}");
    }
}
