//! Three journals without a venue: tests how a follower appends, truncates and replaces batches.
//!
//! The simulator itself elects leaders and advances the commit index, by Raft's rules. Replicas are
//! killed or lose power at any moment. A committed batch must stay on every replica that has it,
//! and at the end all logs must be identical, byte for byte.

mod replica;

use crate::invariant::{Invariant, Violation};
use crate::plan::fault::FaultKind;
use crate::plan::run::{Run, Summary};
use crate::random::Random;
use crate::trace::Trace;
use lockstep_journal::LogTail;
use lockstep_journal::directory::AcknowledgementPolicy;
use replica::{Committed, Replica, common_prefix};

const REPLICAS: usize = 3;
const QUORUM: usize = 2;
/// Simulated time of one action.
const STEP_NS: u64 = 20_000_000;
/// After the faults end, every replica must catch up within this number of rounds.
const ROUNDS_MAX: u32 = 100_000;

struct Cluster {
    replicas: Vec<Replica>,
    leader: usize,
    term: u64,
    committed: Committed,
    random: Random,
    trace: Trace,
    faults: Vec<FaultKind>,
    steps: u64,
    starts: u64,
    appended: u64,
    truncations: u64,
}

/// Runs the scenario.
pub(crate) fn simulate(run: &Run, trace: &Trace) -> Result<Summary, Violation> {
    let mut cluster = Cluster::new(run, trace)?;
    while cluster.steps * STEP_NS < run.ticks * 1_000_000 {
        cluster.run_term()?;
    }
    trace.note("faults end");
    cluster.converge()?;
    cluster.compare_disks()?;
    Ok(Summary {
        digest: trace.digest(),
        simulated_ns: cluster.steps * STEP_NS,
        steps: cluster.steps,
        starts: cluster.starts,
        requests: cluster.appended,
        records: cluster.committed.batches.len() as u64,
        states: cluster.committed.compared,
        events: trace.event_count(),
        fired: trace.fired(),
        ..Summary::default()
    })
}

impl Cluster {
    fn new(run: &Run, trace: &Trace) -> Result<Self, Violation> {
        let faults = run.scenario.choose(run.seed, &run.without);
        // Under `local`, acknowledgements precede the disk write and do not survive a power cut.
        let policy = if faults.contains(&FaultKind::PowerCut) {
            AcknowledgementPolicy::Durable
        } else {
            AcknowledgementPolicy::Local
        };
        let mut random = Random::new(run.seed, "journals");
        let mut committed = Committed::default();
        let replicas = (0..REPLICAS).map(|n| Replica::new(n, random.next(), policy, &mut committed));
        Ok(Self {
            replicas: replicas.collect::<Result<_, _>>()?,
            leader: 0,
            term: 0,
            committed,
            random,
            trace: trace.clone(),
            faults,
            steps: 0,
            starts: REPLICAS as u64,
            appended: 0,
            truncations: 0,
        })
    }

    fn pass_time(&mut self) {
        self.steps += 1;
        self.trace.set_now_ns(self.steps * STEP_NS);
    }

    /// Elects a leader, then runs random actions on all replicas.
    fn run_term(&mut self) -> Result<(), Violation> {
        self.elect()?;
        for _ in 0..self.random.below(60) {
            self.pass_time();
            let replica = self.random.below(REPLICAS as u64) as usize;
            match self.random.below(14) {
                0..=3 => self.append()?,
                4..=8 if replica != self.leader => self.replicate(replica)?,
                9 => self.advance_commit()?,
                10 if self.random.happens(33) => self.kill(replica)?,
                11 => self.replicas[replica].store_hard_state()?,
                _ => self.replicas[replica].write(&mut self.random)?,
            }
        }
        Ok(())
    }

    /// Elects a leader whose log is at least as up to date as those of a quorum.
    fn elect(&mut self) -> Result<(), Violation> {
        let last = |replica: &Replica| (replica.tail().term, replica.tail().index);
        let may_lead = |candidate: &usize| {
            let candidate = &self.replicas[*candidate];
            let votes = |voter: &&Replica| !voter.must_catch_up() && last(candidate) >= last(voter);
            !candidate.must_catch_up() && self.replicas.iter().filter(votes).count() >= QUORUM
        };
        let electable: Vec<usize> = (0..REPLICAS).filter(may_lead).collect();
        if electable.is_empty() {
            return Err(Violation::new(Invariant::Liveness, "no replica is electable"));
        }
        self.replicas[self.leader].follow()?;
        // A replica cannot lead until its truncation has finished.
        while !self.replicas.iter_mut().all(Replica::poll_truncated) {
            self.work()?;
        }
        self.leader = *self.random.pick(&electable);
        self.term += 1 + self.random.below(2);
        let leader = self.leader;
        let term = self.term;
        self.trace.note(format_args!("replica {leader} leads in term {term}"));
        self.replicas[leader].lead()?;
        self.append()
    }

    /// Runs the journal and the engine of every replica.
    fn work(&mut self) -> Result<(), Violation> {
        self.pass_time();
        for replica in &mut self.replicas {
            replica.write(&mut self.random)?;
            replica.read(&mut self.committed)?;
        }
        Ok(())
    }

    fn append(&mut self) -> Result<(), Violation> {
        let leader = &mut self.replicas[self.leader];
        self.appended += u64::from(leader.append(self.term, &mut self.random));
        leader.read(&mut self.committed)
    }

    /// Replica `to` truncates batches that the leader does not have, or appends missing ones.
    fn replicate(&mut self, to: usize) -> Result<(), Violation> {
        let count = self.random.below(6) as usize;
        let leader = &self.replicas[self.leader];
        let same = common_prefix(&self.replicas[to].log, &leader.log);
        let missing = leader.log.iter().skip(same).take(count);
        let missing = missing.cloned().collect();
        let commit_index = leader.commit_index();
        let replica = &mut self.replicas[to];
        if !replica.poll_truncated() {
            return Ok(());
        }
        if same < replica.log.len() {
            let truncations = replica.log.len() - same;
            self.trace.note(format_args!("replica {to} truncates {truncations} batches after batch {same}"));
            self.truncations += 1;
            return replica.truncate(same);
        }
        replica.take(missing);
        replica.read(&mut self.committed)?;
        replica.commit(commit_index.min(replica.log.len() as u64));
        replica.read(&mut self.committed)
    }

    /// Commits the last batch that a quorum has stored, if it is of the current term.
    fn advance_commit(&mut self) -> Result<(), Violation> {
        let leader = &self.replicas[self.leader];
        let stored = |replica: &Replica| common_prefix(&replica.log, &leader.log).min(replica.stored());
        let mut stored: Vec<usize> = self.replicas.iter().map(stored).collect();
        stored.sort_unstable();
        let index = stored[REPLICAS - QUORUM];
        let leader = &mut self.replicas[self.leader];
        if leader.end_of(index).term == self.term {
            leader.commit(index as u64);
        }
        leader.read(&mut self.committed)
    }

    /// Stops a replica with one of this run's faults, whatever its disk is doing, and restarts it.
    fn kill(&mut self, at: usize) -> Result<(), Violation> {
        let kinds = [FaultKind::Kill, FaultKind::PowerCut, FaultKind::Stop];
        let kinds: Vec<_> = kinds.iter().filter(|k| self.faults.contains(k)).collect();
        if kinds.is_empty() {
            return Ok(());
        }
        let kind = **self.random.pick(&kinds);
        self.trace.note(format_args!("replica {at} stops: {}", kind.text()));
        self.trace.count_fault(kind);
        self.starts += 1;
        let replica = &mut self.replicas[at];
        let stored = replica.stored();
        let before = replica.log[..stored].to_vec();
        match kind {
            FaultKind::PowerCut => replica.cut_power(&mut self.random, &mut self.committed)?,
            FaultKind::Stop => replica.stop(&mut self.committed)?,
            _ => replica.kill(&mut self.committed)?,
        }
        let kept = common_prefix(&before, &replica.log);
        let owed = replica.owed_index;
        self.trace.note(format_args!(
            "replica {at} starts with {} batches, {} of them committed",
            replica.log.len(),
            replica.commit_index()
        ));
        if kept < stored && owed < stored as u64 {
            let what = format!("replica {at} had stored {stored} batches, and has {kept} of them");
            return Err(Violation::new(Invariant::Durability, what));
        }
        if at == self.leader { self.elect() } else { Ok(()) }
    }

    /// Runs without faults until every replica has the whole log and all of it is committed.
    fn converge(&mut self) -> Result<(), Violation> {
        self.elect()?;
        let whole = self.replicas[self.leader].tail();
        let has_all = |m: &Replica| m.tail() == whole && m.commit_index() == whole.index;
        for _ in 0..ROUNDS_MAX {
            if self.replicas.iter().all(has_all) {
                return self.replicas.iter_mut().try_for_each(Replica::drain);
            }
            for step in 1..REPLICAS {
                self.replicate((self.leader + step) % REPLICAS)?;
            }
            self.work()?;
            self.advance_commit()?;
        }
        let what = format!("after {ROUNDS_MAX} rounds a replica still lags");
        Err(Violation::new(Invariant::Liveness, what))
    }

    /// Checks that all disks have the same log, including the gaps between batches.
    fn compare_disks(&mut self) -> Result<(), Violation> {
        let first = &self.replicas[0];
        assert_ne!(first.tail(), LogTail::EMPTY, "each term has a batch");
        let log = first.log_on_disk();
        let headers = first.segment_headers();
        for (at, replica) in self.replicas.iter().enumerate().skip(1) {
            let other = replica.log_on_disk();
            let other_headers = replica.segment_headers();
            let difference = log.iter().zip(&other).position(|(a, b)| a != b);
            let difference = match difference {
                Some(byte) => format!("the logs differ at position {byte}"),
                None if log.len() != other.len() => "the logs differ in length".to_owned(),
                None if headers != other_headers => "headers of segments differ".to_owned(),
                None => continue,
            };
            let what = format!("replicas 0 and {at}: {difference}");
            return Err(Violation::new(Invariant::TotalOrder, what));
        }
        let count = self.committed.batches.len();
        let truncations = self.truncations;
        self.trace.note(format_args!("all replicas have the same {count} batches; truncations: {truncations}"));
        Ok(())
    }
}
