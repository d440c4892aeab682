//! Three journals without a venue. This tests how a follower takes over, drops and replaces batches.
//!
//! The simulator itself elects leaders and decides what is committed, by the rules of Raft. Members are killed or lose power
//! at any moment. A committed batch must stay on every member that has it, and at the end all logs must be the same, byte for
//! byte.

mod member;

use crate::diary::Diary;
use crate::random::Random;
use crate::rule::{Broken, Rule};
use crate::run::{Run, Summary};
use crate::scenario::Trouble;
use crate::trouble;
use lockstep_journal::LogTail;
use lockstep_journal::folder::AcknowledgementPolicy;
use member::{Committed, Member, alike};

const MEMBERS: usize = 3;
const MAJORITY: usize = 2;
/// Simulated time of one action.
const MOVE_NS: u64 = 20_000_000;
/// After the faults, every member must get the whole log within this number of rounds.
const ROUNDS_MAX: u32 = 100_000;

struct Group {
    members: Vec<Member>,
    leader: usize,
    term: u64,
    committed: Committed,
    random: Random,
    diary: Diary,
    troubles: Vec<Trouble>,
    moves: u64,
    starts: u64,
    appended: u64,
    dropped: u64,
}

/// Runs the scenario.
pub(crate) fn simulate(run: &Run, diary: &Diary) -> Result<Summary, Broken> {
    let mut group = Group::new(run, diary)?;
    while group.moves * MOVE_NS < run.ticks * 1_000_000 {
        group.reign()?;
    }
    diary.note("faults end");
    group.settle()?;
    group.compare_disks()?;
    Ok(Summary {
        digest: diary.digest(),
        simulated_ns: group.moves * MOVE_NS,
        steps: group.moves,
        starts: group.starts,
        requests: group.appended,
        records: group.committed.batches.len() as u64,
        states: group.committed.compared,
        events: diary.event_count(),
        fired: diary.fired(),
        ..Summary::default()
    })
}

impl Group {
    fn new(run: &Run, diary: &Diary) -> Result<Self, Broken> {
        let troubles = trouble::choose(run.seed, run.scenario, &run.without);
        // With `local`, answers leave before the disk has the batch, and do not survive a power cut.
        let policy = match troubles.contains(&Trouble::PowerCut) {
            true => AcknowledgementPolicy::Durable,
            false => AcknowledgementPolicy::Local,
        };
        let mut random = Random::new(run.seed, "journals");
        let mut committed = Committed::default();
        let members = (0..MEMBERS).map(|n| Member::new(n, random.next(), policy, &mut committed));
        Ok(Self {
            members: members.collect::<Result<_, _>>()?,
            leader: 0,
            term: 0,
            committed,
            random,
            diary: diary.clone(),
            troubles,
            moves: 0,
            starts: MEMBERS as u64,
            appended: 0,
            dropped: 0,
        })
    }

    fn pass_time(&mut self) {
        self.moves += 1;
        self.diary.set_now_ns(self.moves * MOVE_NS);
    }

    /// Elects a leader, and then runs random actions of all members.
    fn reign(&mut self) -> Result<(), Broken> {
        self.elect()?;
        for _ in 0..self.random.below(60) {
            self.pass_time();
            let member = self.random.below(MEMBERS as u64) as usize;
            match self.random.below(14) {
                0..=3 => self.append()?,
                4..=8 if member != self.leader => self.replicate(member)?,
                9 => self.decide()?,
                10 if self.random.happens(33) => self.kill(member)?,
                11 => self.members[member].store_hard_state()?,
                _ => self.members[member].write(&mut self.random)?,
            }
        }
        Ok(())
    }

    /// Elects a leader. Its log must not be behind those of a majority.
    fn elect(&mut self) -> Result<(), Broken> {
        let last = |member: &Member| (member.tail().term, member.tail().index);
        let may_lead = |candidate: &usize| {
            let candidate = &self.members[*candidate];
            let votes = |voter: &&Member| !voter.owes_batches() && last(candidate) >= last(voter);
            !candidate.owes_batches() && self.members.iter().filter(votes).count() >= MAJORITY
        };
        let able: Vec<usize> = (0..MEMBERS).filter(may_lead).collect();
        if able.is_empty() {
            return Err(Broken::new(Rule::Serves, "no member may lead"));
        }
        self.members[self.leader].follow()?;
        // A member cannot lead before its dropped batches are removed.
        while !self.members.iter_mut().all(Member::poll_truncated) {
            self.work()?;
        }
        self.leader = *self.random.pick(&able);
        self.term += 1 + self.random.below(2);
        let (leader, term) = (self.leader, self.term);
        self.diary
            .note(format_args!("member {leader} leads in term {term}"));
        self.members[leader].lead()?;
        self.append()
    }

    /// Runs the journal and the engine of every member.
    fn work(&mut self) -> Result<(), Broken> {
        self.pass_time();
        for member in &mut self.members {
            member.write(&mut self.random)?;
            member.read(&mut self.committed)?;
        }
        Ok(())
    }

    fn append(&mut self) -> Result<(), Broken> {
        let leader = &mut self.members[self.leader];
        self.appended += u64::from(leader.append(self.term, &mut self.random));
        leader.read(&mut self.committed)
    }

    /// `to` drops batches that the leader does not have, or gets some that it lacks.
    fn replicate(&mut self, to: usize) -> Result<(), Broken> {
        let count = self.random.below(6) as usize;
        let leader = &self.members[self.leader];
        let same = alike(&self.members[to].log, &leader.log);
        let lacking = leader.log.iter().skip(same).take(count);
        let (lacking, commit_index) = (lacking.cloned().collect(), leader.commit_index());
        let member = &mut self.members[to];
        if !member.poll_truncated() {
            return Ok(());
        }
        if same < member.log.len() {
            let dropped = member.log.len() - same;
            self.diary.note(format_args!(
                "member {to} drops {dropped} batches after batch {same}"
            ));
            self.dropped += 1;
            return member.truncate(same);
        }
        member.take(lacking);
        member.read(&mut self.committed)?;
        member.commit(commit_index.min(member.log.len() as u64));
        member.read(&mut self.committed)
    }

    /// A batch is committed if a majority has stored it and it is of the present term.
    fn decide(&mut self) -> Result<(), Broken> {
        let leader = &self.members[self.leader];
        let stored = |member: &Member| alike(&member.log, &leader.log).min(member.stored());
        let mut stored: Vec<usize> = self.members.iter().map(stored).collect();
        stored.sort_unstable();
        let index = stored[MEMBERS - MAJORITY];
        let leader = &mut self.members[self.leader];
        if leader.end_of(index).term == self.term {
            leader.commit(index as u64);
        }
        leader.read(&mut self.committed)
    }

    /// Ends a member in one of the ways that this run allows, whatever its disk is doing, and starts it again.
    fn kill(&mut self, at: usize) -> Result<(), Broken> {
        let kinds = [Trouble::Kill, Trouble::PowerCut, Trouble::Stop];
        let kinds: Vec<_> = kinds.iter().filter(|k| self.troubles.contains(k)).collect();
        if kinds.is_empty() {
            return Ok(());
        }
        let kind = **self.random.pick(&kinds);
        self.diary
            .note(format_args!("member {at} ends: {}", kind.text()));
        self.diary.count_fault(kind);
        self.starts += 1;
        let member = &mut self.members[at];
        let stored = member.stored();
        let before = member.log[..stored].to_vec();
        match kind {
            Trouble::PowerCut => member.cut_power(&mut self.random, &mut self.committed)?,
            Trouble::Stop => member.stop(&mut self.committed)?,
            _ => member.kill(&mut self.committed)?,
        }
        let (kept, owed) = (alike(&before, &member.log), member.owed_index);
        self.diary.note(format_args!(
            "member {at} starts with {} batches, {} of them committed",
            member.log.len(),
            member.commit_index()
        ));
        if kept < stored && owed < stored as u64 {
            let what = format!("member {at} had stored {stored} batches, and has {kept} of them");
            return Err(Broken::new(Rule::NothingLost, what));
        }
        match at == self.leader {
            true => self.elect(),
            false => Ok(()),
        }
    }

    /// Without further faults, every member gets the whole log, and everything is committed.
    fn settle(&mut self) -> Result<(), Broken> {
        self.elect()?;
        let whole = self.members[self.leader].tail();
        let has_all = |m: &Member| m.tail() == whole && m.commit_index() == whole.index;
        for _ in 0..ROUNDS_MAX {
            if self.members.iter().all(has_all) {
                return self.members.iter_mut().try_for_each(Member::drain);
            }
            for step in 1..MEMBERS {
                self.replicate((self.leader + step) % MEMBERS)?;
            }
            self.work()?;
            self.decide()?;
        }
        let what = format!("after {ROUNDS_MAX} rounds a member still lacks batches");
        Err(Broken::new(Rule::Serves, what))
    }

    /// Checks that all disks have the same log, including the gaps between batches.
    fn compare_disks(&mut self) -> Result<(), Broken> {
        let first = &self.members[0];
        assert_ne!(first.tail(), LogTail::EMPTY, "each reign has a batch");
        let (log, headers) = (first.log_on_disk(), first.segment_headers());
        for (at, member) in self.members.iter().enumerate().skip(1) {
            let (other, other_headers) = (member.log_on_disk(), member.segment_headers());
            let difference = log.iter().zip(&other).position(|(a, b)| a != b);
            let difference = match difference {
                Some(byte) => format!("the logs differ at position {byte}"),
                None if log.len() != other.len() => "the logs have other lengths".to_owned(),
                None if headers != other_headers => "headers of segments differ".to_owned(),
                None => continue,
            };
            let what = format!("members 0 and {at}: {difference}");
            return Err(Broken::new(Rule::OneOrder, what));
        }
        let (count, dropped) = (self.committed.batches.len(), self.dropped);
        self.diary.note(format_args!(
            "all members have the same {count} batches; ends dropped: {dropped}"
        ));
        Ok(())
    }
}
