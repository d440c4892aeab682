//! The invariant `data-loss`: a loss of which a disk holds proof suspends trading, and nothing else does.
//!
//! The verdicts follow from the injected faults, from the bytes on the disks ([`Survey`]) and from the committed log,
//! never from what a node has concluded.

use super::blackout::journal;
use crate::checks::auditor::Auditor;
use crate::checks::forks::Meanings;
use crate::checks::survey::Survey;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use crate::world::World;
use lockstep_journal::directory::AcknowledgementPolicy;
use lockstep_journal::storage::MemoryStorage;
use lockstep_journal::{BatchHeader, LogPosition, LogTail, snapshot};
use std::collections::BTreeMap;

/// The time in which a proof must reach the leader after its node has started.
const GRACE_NS: u64 = 2_000_000_000;
/// A node that repairs its log counts as connected after this time. `cluster.peer_wait` is 10 s.
const REPAIR_NS: u64 = 12_000_000_000;

/// What may explain a new timeline, in any scenario.
#[derive(Debug, Default)]
pub(crate) struct Causes {
    /// The hosts that may have lost acknowledged batches and have not caught up since, with the last index that they
    /// had.
    suspects: BTreeMap<usize, u64>,
    /// The last term in which a timeline may start; `u64::MAX` while a cause is valid.
    until_term: u64,
    /// The last committed batch at the previous audit.
    audited_index: u64,
    /// Whether an outage has destroyed committed batches.
    pub has_lost_data: bool,
}

/// What an outage has left on the disks.
#[derive(Debug)]
pub(crate) struct Loss {
    /// The true time of the power loss.
    cut_ns: u64,
    /// The batches that were committed before the power loss, from the first one.
    committed: Vec<BatchHeader>,
    /// A copy of a disk with all committed batches. The auditor needs it, because a node may continue from a snapshot
    /// without the log before that.
    intact: MemoryStorage,
    /// How many committed batches, from the first, have an intact copy on a timely host, or in the backup of one.
    recoverable: usize,
    voters: Vec<usize>,
    disks: Vec<Disk>,
    verdict: Verdict,
}

#[derive(Debug)]
struct Disk {
    survey: Survey,
    /// Whether the host boots soon enough that its peers must wait for it.
    is_timely: bool,
    /// The end of the damage that a fault has left, and that no torn write resembles; 0 without such damage.
    damage_end: LogPosition,
    commits: Vec<CommitProof>,
}

/// Something on a disk which shows that batch `index` was committed in `term` or earlier.
#[derive(Clone, Copy, Debug)]
struct CommitProof {
    term: u64,
    index: u64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Verdict {
    /// No node has served since the outage.
    Pending,
    /// The log has the first `kept` committed batches, and a disk proves that there were more. Nothing may trade after
    /// the true time `due_ns`, which is unknown until such a disk has connected.
    Owed { kept: usize, due_ns: Option<u64> },
    /// Nothing is lost, no disk holds proof, or the timeline has changed.
    Resolved { kept: usize },
}

impl Loss {
    /// Whether the disk of host `at` shows that more than `kept` batches were committed.
    fn proves(&self, at: usize, kept: usize) -> bool {
        let Some(first_lost) = self.committed.get(kept) else {
            return false;
        };
        self.disks[at].commits.iter().any(|proof| proof.term >= first_lost.term && proof.index >= first_lost.index)
    }

    /// How many of the committed batches the continued log has; `None` while the verdict is pending.
    fn kept(&self) -> Option<usize> {
        match self.verdict {
            Verdict::Pending => None,
            Verdict::Owed { kept, .. } | Verdict::Resolved { kept } => Some(kept),
        }
    }

    /// Whether any disk had this batch intact after the outage.
    fn has_copy(&self, batch: &LogTail) -> bool {
        let mut all = self.disks.iter().flat_map(|disk| &disk.survey.batches);
        all.any(|own| own.header_checksum == batch.header_checksum)
    }

    fn was_committed(&self, batch: &LogTail) -> bool {
        if batch.index == 0 {
            return false;
        }
        let committed = self.committed.get(batch.index as usize - 1);
        committed.is_some_and(|committed| committed.header_checksum == batch.header_checksum)
    }
}

fn violation(what: String) -> Result<(), Violation> {
    Err(Violation::new(Invariant::DataLoss, what))
}

impl World {
    /// Records a cause of a new timeline. It is valid until the venue has recovered.
    pub(crate) fn note_cause(&mut self) {
        self.causes.until_term = u64::MAX;
    }

    /// Records that a host has lost writes which it may have acknowledged.
    pub(crate) fn note_lost_writes(&mut self, at: usize) {
        let last = Survey::of_disk(self.machines[at].disk.inner()).last_index();
        self.machines[at].may_repair = true;
        self.causes.suspects.insert(at, last.max(self.auditor.index()));
        self.note_suspect_quorum();
    }

    /// Records a host that has lost power as a suspect if it may have acknowledged unsynced writes. Under `durable`, a
    /// power loss is no cause, whatever it does to unsynced writes.
    pub(crate) fn note_power_loss(&mut self, at: usize) {
        let machine = &self.machines[at];
        let durable = AcknowledgementPolicy::Durable;
        // Only the configuration or a cluster command can choose another policy. The hard state, which the node writes
        // itself, is trusted only for whether that policy applied at this moment.
        let stored = machine.hard_state();
        let may_be_volatile = machine.config.acknowledge.policy != durable || self.cluster_operator.is_some();
        let was_volatile = stored.membership.is_replicated || stored.policy.is_some_and(|policy| policy != durable);
        if may_be_volatile && was_volatile {
            self.note_lost_writes(at);
        }
    }

    /// Records that a fault has damaged the log of a host. That is a cause only if it hides where the log ended.
    pub(super) fn note_damage(&mut self, at: usize) {
        self.machines[at].may_repair = true;
        if Survey::of_disk(self.machines[at].disk.inner()).is_doubtful_after(self.auditor.tail().position) {
            self.note_lost_writes(at);
        }
    }

    /// Records a cause if the suspects are a quorum of any stored membership. A single node is its own quorum.
    fn note_suspect_quorum(&mut self) {
        let is_suspect = |node: &&u64| self.host_of(**node).is_some_and(|at| self.causes.suspects.contains_key(&at));
        let is_quorum = |voters: &[u64]| {
            voters.iter().filter(is_suspect).count() > voters.iter().filter(|node| **node != 0).count() / 2
        };
        let mut memberships = self.machines.iter().map(|machine| machine.hard_state().membership);
        if !self.is_cluster() || memberships.any(|it| is_quorum(&it.voters) || is_quorum(&it.leaving_voters)) {
            self.note_cause();
        }
    }

    /// Checks that each timeline has a cause. Then lets the causes expire from which the venue has recovered.
    pub(crate) fn audit_causes(&mut self) -> Result<(), Violation> {
        if let Some(last) = self.auditor.timelines.last()
            && last.batch.term > self.causes.until_term
            && self.machines.iter().all(|machine| machine.silent_corruptions() == 0)
        {
            let BatchHeader { index, term, .. } = last.batch;
            return violation(format!("batch {index} of term {term} suspends trading without cause"));
        }
        let audited = std::mem::replace(&mut self.causes.audited_index, self.auditor.index());
        if self.leader().is_none() || self.outages.current.is_some() {
            return Ok(());
        }
        self.causes.suspects.retain(|at, last| {
            let applied = self.machines[*at].node.as_ref().map_or(0, |node| node.status.applied().index.0);
            self.machines[*at].role != Role::Free && applied <= audited.max(*last)
        });
        if !self.causes.suspects.is_empty() {
            self.note_suspect_quorum();
        } else if self.causes.until_term == u64::MAX && (!self.has_sites || self.is_whole()) {
            self.causes.until_term = self.machines.iter().map(|it| it.hard_state().term).max().unwrap_or(0);
        }
        Ok(())
    }

    /// The index of the last batch that any node has committed.
    pub(crate) fn last_committed(&self) -> u64 {
        let nodes = self.machines.iter().filter_map(|machine| machine.node.as_ref());
        let indices = nodes.map(|node| node.status.commit_index().0);
        indices.chain(self.raft.last_committed().map(|batch| batch.index)).max().unwrap_or(0)
    }

    /// Lets the auditor read all committed batches while the nodes are down. The leader's disk may lack the last ones.
    ///
    /// Returns a copy of the disk that has them.
    pub(super) fn read_log_from_disks(&mut self, index: u64) -> Result<MemoryStorage, Violation> {
        let last = self.raft.last_committed().map(|batch| batch.header_checksum);
        let is_last = |batch: &BatchHeader| batch.index == index && last.is_none_or(|it| it == batch.header_checksum);
        let mut disks = self.machines.iter().map(|machine| machine.disk.inner());
        let Some(disk) = disks.find(|disk| Survey::of_disk(disk).batches.iter().any(is_last)) else {
            let what = format!("batch {index} was committed, but no disk has it after a power loss");
            return Err(Violation::new(Invariant::Durability, what));
        };
        self.auditor.follow(disk, index)?;
        Ok(disk.copy())
    }

    /// Records the copies and the proofs that the disks hold, before any node starts. `damage_ends` has the hosts
    /// with visible damage, and where it ends in their logs.
    pub(super) fn assess(
        &self,
        voters: &[usize],
        damage_ends: &BTreeMap<usize, LogPosition>,
        is_timely: &[bool],
        intact: MemoryStorage,
    ) -> Loss {
        let mut disks = Vec::new();
        let mut backups = Vec::new();
        for (at, (machine, &is_timely)) in self.machines.iter().zip(is_timely).enumerate() {
            let survey = Survey::of_disk(machine.disk.inner());
            let backup = machine.backup().map(Survey::of_backup).unwrap_or_default();
            let commits = self.commit_proofs(machine, &survey, &backup);
            let damage_end = damage_ends.get(&at).copied().unwrap_or_default();
            disks.push(Disk { commits, survey, is_timely, damage_end });
            if is_timely {
                backups.push(backup);
            }
        }
        let copies = || disks.iter().filter(|disk| disk.is_timely).map(|disk| &disk.survey).chain(&backups);
        let committed = self.auditor.batches.clone();
        let recoverable = committed.iter().take_while(|batch| copies().any(|copy| copy.has(batch))).count();
        self.trace.note(format_args!("{recoverable} of {} committed batches have a timely copy", committed.len()));
        let voters = voters.to_vec();
        Loss { cut_ns: self.true_ns(), committed, intact, recoverable, voters, disks, verdict: Verdict::Pending }
    }

    /// Collects the proofs of commits from a host's snapshots, hard state, log and backup.
    fn commit_proofs(&self, machine: &Machine, log: &Survey, backup: &Survey) -> Vec<CommitProof> {
        let stored = machine.hard_state();
        let snapshots = journal(machine).and_then(|journal| snapshot::list(&journal).ok()).unwrap_or_default();
        let mut proofs = Vec::new();
        for index in snapshots.into_iter().chain([stored.commit_index]) {
            proofs.push(CommitProof { term: stored.term, index });
        }
        let of_peers = self.machines.iter().map(|peer| stored.members.acknowledged(peer.config.cluster.node));
        for acknowledged in of_peers.chain([stored.acknowledged]) {
            proofs.push(CommitProof { term: acknowledged.term, index: acknowledged.index });
        }
        for batch in &log.batches {
            proofs.push(CommitProof { term: batch.term, index: batch.commit_index });
        }
        // A backup has only committed batches.
        for batch in &backup.batches {
            proofs.push(CommitProof { term: batch.term, index: batch.index });
        }
        proofs
    }

    /// Whether the log of a node may belong to a history that an outage has ended. It is then not compared with the
    /// auditor's.
    pub(crate) fn is_in_doubt(&self, at: usize) -> bool {
        let Some(loss) = &self.outages.current else {
            return false;
        };
        let Some(kept) = loss.kept() else {
            return true;
        };
        let Some(log) = &self.machines[at].log else {
            return false;
        };
        let last_committed = log.committed();
        last_committed.index > kept as u64 && loss.was_committed(&last_committed)
    }

    /// Whether the current outage has destroyed committed batches, or may have, because its verdict is pending.
    pub(crate) fn has_outage_lost_data(&self) -> bool {
        let Some(loss) = &self.outages.current else {
            return false;
        };
        match loss.kept() {
            Some(kept) => kept < loss.committed.len(),
            None => true,
        }
    }

    /// Compares the log of the first leader after an outage with what was committed.
    pub(crate) fn judge_leader(&mut self) -> Result<(), Violation> {
        let Some(loss @ Loss { verdict: Verdict::Pending, .. }) = &self.outages.current else {
            return Ok(());
        };
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let Some(log) = &self.machines[leader].log else {
            return Ok(());
        };
        // The leader's batches from before the outage, newest first.
        let old = || self.raft.ancestors(log.last()).filter(|batch| loss.was_committed(batch) || loss.has_copy(batch));
        let kept = old().find(|batch| loss.was_committed(batch)).map_or(0, |batch| batch.index);
        let end = old().next().unwrap_or(LogTail::EMPTY).position;
        let committed = log.committed();
        self.judge(kept as usize, end)?;
        // The Raft checker ignores commits while the verdict is pending, and an outage may precede the next commit.
        let machine = &self.machines[leader];
        self.raft.check_committed((leader, machine.history), committed, machine.hard_state().term)
    }

    /// Compares the log of a single node, which has recovered up to batch `index`, with what was committed.
    pub(crate) fn judge_recovery(&mut self, index: u64) -> Result<(), Violation> {
        let Some(loss @ Loss { verdict: Verdict::Pending, .. }) = &self.outages.current else {
            return Ok(());
        };
        let kept = loss.committed.len().min(index as usize);
        let end = loss.committed[..kept].last().map_or(LogPosition(0), |last| last.position.plus(last.length()));
        self.judge(kept, end)
    }

    /// Decides whether the venue owes a suspension, now that its log continues with the first `kept` committed
    /// batches. `end` is where that log ended before its new term. Fails if a lost batch had a timely copy.
    ///
    /// After a loss, the auditor and the Raft checker are rewound to the batches that were kept.
    fn judge(&mut self, kept: usize, end: LogPosition) -> Result<(), Violation> {
        let loss = self.outages.current.as_mut().expect("a verdict is pending");
        loss.verdict = Verdict::Resolved { kept };
        if kept == loss.committed.len() {
            return Ok(());
        }
        if kept < loss.recoverable {
            return violation(format!("batch {} is lost, although a timely host or its backup had it", kept + 1));
        }
        let disks = loss.voters.iter().map(|at| &loss.disks[*at]);
        // Damage before `end` hides no lost batch. Invalid bytes after such damage are an unacknowledged, torn write.
        let doubtful = disks.filter(|disk| disk.damage_end > end && disk.survey.is_doubtful_after(end));
        let is_present = |at: &&usize| loss.disks[**at].is_timely && self.machines[**at].node.is_some();
        let is_quorum_doubtful = doubtful.count() > loss.voters.len() / 2;
        let has_present_proof = loss.voters.iter().filter(is_present).any(|at| loss.proves(*at, kept));
        let is_known = is_quorum_doubtful || has_present_proof;
        if is_known {
            loss.verdict = Verdict::Owed { kept, due_ns: Some(loss.cut_ns) };
        } else if (0..loss.disks.len()).any(|at| loss.proves(at, kept)) {
            // Only a standby or an absent voter holds proof, so the venue may trade until that host has connected.
            loss.verdict = Verdict::Owed { kept, due_ns: None };
        }
        self.trace.note(format_args!("the batches from {} on are lost: {:?}", kept + 1, loss.verdict));
        self.meanings.check(&mut self.auditor)?;
        self.auditor = Auditor::default();
        self.auditor.follow(&loss.intact, kept as u64)?;
        self.note_cause();
        self.causes.has_lost_data = true;
        self.raft.forget_after(kept as u64);
        if !is_known {
            // The venue cannot know of the loss yet, so clients would see a fork.
            self.meanings = Meanings::default();
            self.clients.iter_mut().for_each(|client| client.abandon_session(&self.trace));
        }
        Ok(())
    }

    /// Checks that a proven loss has started a timeline, before which nothing has traded.
    pub(crate) fn check_suspension(&mut self) -> Result<(), Violation> {
        let now_ns = self.now_ns;
        let true_ns = self.true_ns();
        let has_leader = self.leader().is_some();
        let Some(loss @ &mut Loss { verdict: Verdict::Owed { kept, due_ns }, .. }) = self.outages.current.as_mut()
        else {
            return Ok(());
        };
        let start = self.auditor.timelines.iter().find(|start| start.batch.index > kept as u64);
        let traded_ns = match start {
            Some(start) => start.traded_ns,
            None => self.auditor.traded_ns,
        };
        let lost = format!("a disk proves the loss of batch {}", kept + 1);
        if due_ns.is_some_and(|due_ns| traded_ns > due_ns) {
            return violation(format!("{lost}, but the venue has traded on the same timeline"));
        }
        let is_connected = |machine: &Machine| {
            let has_repaired_for_long = machine.is_repairing() && now_ns > machine.since_ns + REPAIR_NS;
            machine.role == Role::Free || machine.node.is_some() || has_repaired_for_long
        };
        let mut holders = self.machines.iter().enumerate().filter(|(at, _)| loss.proves(*at, kept));
        if start.is_some() {
            loss.verdict = Verdict::Resolved { kept };
        } else if due_ns.is_none() && has_leader && holders.any(|(_, machine)| is_connected(machine)) {
            loss.verdict = Verdict::Owed { kept, due_ns: Some(true_ns + GRACE_NS) };
        }
        Ok(())
    }

    /// Ends the outage once all nodes follow the log that has continued.
    pub(crate) fn end_outage_if_over(&mut self) {
        let Some(Loss { verdict: Verdict::Resolved { kept }, .. }) = self.outages.current else {
            return;
        };
        let has_caught_up = |(at, machine): (usize, &Machine)| {
            let applied = machine.node.as_ref().map_or(0, |node| node.status.applied().index.0);
            machine.role == Role::Free || applied > kept as u64 && !self.is_in_doubt(at)
        };
        if self.machines.iter().enumerate().all(has_caught_up) {
            self.trace.note("the outage is over");
            self.outages.current = None;
        }
    }

    /// Fails if the operator must help a node although every committed batch had a timely copy.
    pub(super) fn check_help_is_needed(&self, at: usize) -> Result<(), Violation> {
        if self.outages.current.as_ref().is_some_and(|loss| loss.recoverable == loss.committed.len()) {
            let what = format!("node {at} needs an operator, although every committed batch has an intact copy");
            return Err(Violation::new(Invariant::Liveness, what));
        }
        Ok(())
    }

    /// Whether a node may have applied batches that an outage has destroyed, so that it must be replaced.
    pub(crate) fn may_have_applied_lost_batches(&self, at: usize) -> bool {
        let loss = self.outages.current.as_ref();
        loss.is_some_and(|loss| loss.proves(at, loss.kept().unwrap_or(loss.recoverable)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fault::FaultKind;
    use crate::plan::scenario::Scenario;
    use crate::trace::Trace;

    /// Runs a single node through outages, and calls `falsify` before each step. Returns the resulting violation.
    fn failure_with(damage: FaultKind, falsify: impl Fn(&mut World)) -> String {
        let scenario = Scenario::named("loss-alone").unwrap();
        let mut without = scenario.faults.to_vec();
        without.retain(|kind| ![FaultKind::Outage, damage].contains(kind));
        let violation_of = |seed| {
            let mut world = World::new(seed, scenario, &without, &Trace::default()).unwrap();
            while world.now_ns < 60_000_000_000 {
                falsify(&mut world);
                if let Err(violation) = world.run_with_faults(world.now_ns + 1) {
                    return violation;
                }
            }
            panic!("no violation: {:#?}", world.trace.last_events());
        };
        // After a false proof the clients keep their sessions, so one of them may notice the loss first.
        let is_noticed = |it: &Violation| [Invariant::Durability, Invariant::Streams].contains(&it.invariant);
        let violation = (1..=30).map(violation_of).find(|it| !is_noticed(it)).expect("clients always notice first");
        assert_eq!(violation.invariant, Invariant::DataLoss, "{violation}");
        violation.what
    }

    #[test]
    fn each_check_of_data_loss_can_fail() {
        let what = failure_with(FaultKind::GarbledTail, |world| world.causes = Causes::default());
        assert!(what.ends_with("without cause"), "{what}");
        let what = failure_with(FaultKind::DroppedWrites, |world| {
            world.outages.current.iter_mut().for_each(|loss| loss.recoverable = loss.committed.len());
        });
        assert!(what.contains("although a timely host"), "{what}");
        let what = failure_with(FaultKind::DroppedWrites, |world| {
            world
                .outages
                .current
                .iter_mut()
                .for_each(|loss| loss.disks[0].commits = vec![CommitProof { term: u64::MAX, index: u64::MAX }]);
        });
        assert!(what.ends_with("has traded on the same timeline"), "{what}");
    }
}
