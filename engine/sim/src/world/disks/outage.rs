//! A power loss of all hosts, after which disks have lost or damaged their last writes, and hosts boot late. Unlike in
//! a blackout, every copy of a batch may be gone. `loss.rs` checks what the venue then does.

use super::blackout::{DISTANCES, journal, newest_batches, newest_snapshot};
use super::loss::Loss;
use crate::checks::survey::Survey;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role, SEGMENT_BYTES};
use crate::plan::fault::FaultKind::{self, DroppedWrites, EmptiedSegment, GarbledTail, LateBoot, OldImage, Unreadable};
use crate::random::Random;
use crate::world::World;
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{MemoryStorage, Storage, StorageFile, WriteMode};
use lockstep_journal::{BATCH_HEADER_LENGTH, BLOCK_LENGTH, BatchHeader, LogPosition};
use std::time::Duration;

/// A host that boots within this time after the first voter must be awaited. `cluster.peer_wait` is 10 s.
const TIMELY_NS: u64 = 7_000_000_000;
const SECTOR_LENGTH: u64 = 512;
/// The end of damage that takes everything after its beginning.
const WHOLE_LOG: LogPosition = LogPosition(u64::MAX);
/// The operator acts if the venue has not recovered this long after the last boot, or after the last intervention.
const INTERVENTION_NS: u64 = 18_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The enabled kinds of damage.
    damages: Vec<FaultKind>,
    has_late_boots: bool,
    /// Whether standbys are still being added. The first outage follows that.
    pub is_joining: bool,
    /// The outage from which the venue has not yet recovered.
    pub current: Option<Loss>,
    /// When the operator next intervenes.
    intervention_ns: u64,
    /// Until this time, one host may lose power again during its repair, and still be timely.
    second_cut_until_ns: u64,
}

impl Outages {
    pub fn new(chosen: &[FaultKind]) -> Self {
        let all = [Unreadable, DroppedWrites, GarbledTail, EmptiedSegment, OldImage];
        Self {
            damages: all.into_iter().filter(|kind| chosen.contains(kind)).collect(),
            has_late_boots: chosen.contains(&LateBoot),
            is_joining: chosen.contains(&FaultKind::Outage),
            ..Self::default()
        }
    }

    /// Whether a host that has just written during its repair loses power again.
    pub fn take_second_cut(&mut self, now_ns: u64) -> bool {
        now_ns < std::mem::take(&mut self.second_cut_until_ns)
    }
}

/// An earlier content of a host's disk, for the fault [`OldImage`].
struct DiskImage {
    host: usize,
    content: MemoryStorage,
}

/// A host whose disk an outage has damaged.
struct Victim {
    host: usize,
    damage: FaultKind,
    /// Where the damage ends in the log.
    end: LogPosition,
}

impl World {
    /// Cuts the power of all hosts, damages their disks and schedules their boots. Does nothing unless the venue is
    /// healthy.
    pub(crate) fn begin_outage(&mut self, random: &mut Random) -> Result<(), Violation> {
        let is_up = |machine: &Machine| machine.node.as_ref().is_some_and(|it| !it.status.suspension.is_suspended());
        if self.outages.is_joining || self.outages.current.is_some() || !self.machines.iter().all(is_up) {
            return Ok(());
        }
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        // After a loss the auditor reads the log from its first batch, which a node that continued from a snapshot may
        // lack.
        if !self.machines.iter().all(|machine| Survey::of_disk(machine.disk.inner()).is_whole()) {
            return Ok(());
        }
        let voters = self.machines[leader].voters();
        let mut voters: Vec<_> = voters.iter().filter_map(|node| self.host_of(*node)).collect();
        if voters.is_empty() {
            voters.push(leader);
        }
        let image_of = *random.pick(&voters);
        let image = DiskImage { host: image_of, content: self.machines[image_of].disk.inner().power_cut(|| true) };
        self.let_one_lag(&voters, random)?;
        if random.happens(50) {
            // A long rush brings the end of the segment nearer.
            let mean = Duration::from_millis(*random.pick(&[1, 1, 1, 10]));
            self.rush(random.around(mean))?;
        }
        self.read_log()?;
        let committed = self.last_committed();
        for at in 0..self.machines.len() {
            self.cut_power(at)?;
        }
        self.network.heal_all();
        let intact = self.read_log_from_disks(committed)?;
        // The hardest case: the other hosts drop writes without a trace, and only the witness, which boots late, holds
        // proof.
        let witness = random.below(self.machines.len() as u64) as usize;
        let is_aimed = voters != [witness] && self.outages.damages.contains(&DroppedWrites) && random.happens(35);
        let witness = if is_aimed { Some(witness) } else { None };
        let victims = self.damage_disks(&voters, witness, &image, random);
        let visible = victims.iter().filter(|victim| !matches!(victim.damage, DroppedWrites | OldImage));
        let damage_ends = visible.map(|victim| (victim.host, victim.end)).collect();
        if self.outages.has_late_boots {
            self.delay_boots(witness, &victims, random);
        }
        let first_ns = voters.iter().map(|at| self.start_ns[*at]).min().expect("there is a voter");
        let is_timely: Vec<_> = self.start_ns.iter().map(|boot_ns| *boot_ns <= first_ns + TIMELY_NS).collect();
        self.outages.second_cut_until_ns = if random.happens(25) { first_ns + TIMELY_NS - 2_000_000_000 } else { 0 };
        self.outages.intervention_ns = self.start_ns.iter().max().expect("there is a host") + INTERVENTION_NS;
        self.outages.current = Some(self.assess(&voters, &damage_ends, &is_timely, intact));
        self.trace.count_fault(FaultKind::Outage);
        Ok(())
    }

    /// Delays the boot of the `witness`. Without one, it delays random hosts, mostly those with intact disks.
    fn delay_boots(&mut self, witness: Option<usize>, victims: &[Victim], random: &mut Random) {
        for at in 0..self.machines.len() {
            let is_late = match witness {
                Some(witness) => at == witness,
                None if victims.iter().any(|victim| victim.host == at) => random.happens(10),
                None => random.happens(45),
            };
            if is_late {
                let seconds = *random.pick(&[2, 4, 14, 16]);
                self.trace.note(format_args!("host {at} boots {seconds} s late"));
                self.trace.count_fault(LateBoot);
                self.start_ns[at] += seconds * 1_000_000_000;
            }
        }
    }

    /// Trades for a moment, mostly while one node is down or partitioned.
    fn let_one_lag(&mut self, voters: &[usize], random: &mut Random) -> Result<(), Violation> {
        let at = random.below(self.machines.len() as u64) as usize;
        let mean = Duration::from_millis(*random.pick(&[50, 800]));
        let until_ns = self.now_ns + random.around(mean);
        if voters != [at] && random.happens(70) {
            self.trace.note(format_args!("host {at} lags"));
            if random.happens(50) {
                self.kill(at);
                self.start_ns[at] = u64::MAX;
            } else {
                let others: Vec<_> = self.others(&[at]).iter().map(|other| self.machines[*other].host).collect();
                self.network.partition(&[self.machines[at].host], &others);
            }
        }
        while self.now_ns < until_ns {
            self.step()?;
            self.make_requests();
        }
        Ok(())
    }

    /// Damages the disks of no voter, one, a quorum, all, or also those of the standbys; with a `witness`, all but
    /// its own. Returns their hosts, each with its damage.
    fn damage_disks(
        &mut self,
        voters: &[usize],
        witness: Option<usize>,
        image: &DiskImage,
        random: &mut Random,
    ) -> Vec<Victim> {
        let damages = self.outages.damages.clone();
        let mut hosts = voters.to_vec();
        if damages.is_empty() {
            return Vec::new();
        }
        hosts.rotate_left(random.below(voters.len() as u64) as usize);
        hosts.extend(self.others(voters));
        hosts.truncate(*random.pick(&[0, 1, 1, 1, voters.len() / 2 + 1, voters.len(), voters.len(), hosts.len()]));
        let mut kind = *random.pick(&damages);
        let mut distance = *random.pick(DISTANCES);
        if let Some(witness) = witness {
            hosts = self.others(&[witness]);
            kind = DroppedWrites;
        }
        let mut victims = Vec::new();
        for at in hosts {
            if witness.is_none() && random.happens(25) {
                kind = *random.pick(&damages);
                distance = *random.pick(DISTANCES);
            }
            let what = match kind {
                OldImage if at == image.host => {
                    self.machines[at].replace_disk(image.content.clone());
                    Some(("is an old image".to_owned(), WHOLE_LOG))
                }
                OldImage => None,
                _ => damage(&self.machines[at], kind, distance, random),
            };
            let Some((what, end)) = what else {
                continue;
            };
            self.trace.note(format_args!("the disk of host {at} {what}"));
            self.trace.count_fault(kind);
            if matches!(kind, DroppedWrites | EmptiedSegment | OldImage) {
                self.note_lost_writes(at);
            }
            self.note_damage(at);
            victims.push(Victim { host: at, damage: kind, end });
        }
        victims
    }

    /// The operator cuts the logs of nodes that wait for a copy, and restarts the others if none leads.
    pub(crate) fn manage_outage(&mut self) -> Result<(), Violation> {
        if self.is_whole() {
            self.outages.is_joining = false;
        }
        if self.outages.current.is_none() || self.now_ns < self.outages.intervention_ns {
            return Ok(());
        }
        self.outages.intervention_ns = self.now_ns + INTERVENTION_NS;
        if let Some(at) = self.stranded_node() {
            self.check_help_is_needed(at)?;
            self.trace.note(format_args!("node {at} cannot catch up, and the leader reports it: the run ends"));
            self.is_over = true;
            return Ok(());
        }
        let has_leader = self.leader().is_some();
        for at in 0..self.machines.len() {
            if self.machines[at].is_repairing() {
                self.cut_log_after_outage(at)?;
            } else if !has_leader && self.machines[at].role == Role::Node {
                self.check_help_is_needed(at)?;
                self.trace.note(format_args!("the operator restarts node {at}"));
                self.kill(at);
            }
        }
        Ok(())
    }

    /// A node that needs a batch of which only the leader's snapshot is left, on no disk and in no backup. An operator
    /// must replace it. `None` unless the leader reports that.
    fn stranded_node(&self) -> Option<usize> {
        let reports =
            |machine: &&Machine| machine.node.as_ref().is_some_and(|it| it.status.repairs.is_history_missing());
        let snapshot_index = newest_snapshot(self.machines.iter().find(reports)?);
        let mut copies = Vec::new();
        for machine in &self.machines {
            copies.push(Survey::of_disk(machine.disk.inner()));
            copies.extend(machine.backup().map(Survey::of_backup));
        }
        let is_lost = |index| !copies.iter().any(|copy| copy.has_index(index));
        self.machines.iter().position(|machine| {
            machine.log.as_ref().is_some_and(|log| (log.last().index + 1..=snapshot_index).any(is_lost))
        })
    }

    /// Gives up the batches that a node knows to be committed, but of which it finds no copy.
    pub(crate) fn cut_log_after_outage(&mut self, at: usize) -> Result<(), Violation> {
        self.check_help_is_needed(at)?;
        self.kill(at);
        let disk = self.machines[at].disk.inner();
        let survey = Survey::of_disk(disk);
        let has_snapshot_beyond_log = newest_snapshot(&self.machines[at]) > survey.last_index();
        if survey.lacks_segment || has_snapshot_beyond_log {
            self.trace.note(format_args!("node {at} refuses to start, and only a restore can help: the run ends"));
            self.is_over = true;
            return Ok(());
        }
        self.trace.note(format_args!("the operator cuts the log of host {at} at the damage"));
        let cut = crate::checks::forks::cut_at_damage(disk);
        self.note_lost_writes(at);
        cut.map_err(|e| Violation::new(Invariant::ExpectedExit, format!("no cut: {e}")))
    }
}

/// Damages the batch that `distance` others follow. Returns a description for the trace and the end of the damage,
/// or `None` if this damage is not possible on this disk.
fn damage(machine: &Machine, kind: FaultKind, distance: usize, random: &mut Random) -> Option<(String, LogPosition)> {
    let journal = journal(machine)?;
    // Recovery does not read the batches before these. Their damage is the subject of `rot.rs`.
    let batches = newest_batches(&journal)?;
    let at = batches.len().checked_sub(distance + 1)?;
    let batch = &batches[at];
    let last = batches.last()?;
    let inside = batch.position.plus(random.below(BATCH_HEADER_LENGTH as u64 + u64::from(batch.body_length)));
    let (what, end) = match kind {
        DroppedWrites if random.happens(25) => {
            let sector = inside.0 - inside.0 % SECTOR_LENGTH;
            let begin = batch.position.max(LogPosition(sector));
            change(&journal, begin, sector + SECTOR_LENGTH - begin.0, |_| 0)?;
            ("has dropped a sector of", LogPosition(sector + SECTOR_LENGTH))
        }
        DroppedWrites => {
            let zero = |batch: &BatchHeader| change(&journal, batch.position, batch.length(), |_| 0);
            batches[at..].iter().try_for_each(zero)?;
            ("has dropped its writes from", WHOLE_LOG)
        }
        GarbledTail if random.happens(60) => {
            change(&journal, inside, 1, |byte| byte ^ 1 << random.below(8))?;
            ("has a flipped bit in", inside.plus(1))
        }
        GarbledTail => {
            let length = *random.pick(&[batch.length(), BLOCK_LENGTH]);
            change(&journal, batch.position, length, |_| random.next() as u8)?;
            ("has garbage from", batch.position.plus(length))
        }
        Unreadable => {
            let is_unused = random.happens(15);
            let position = if is_unused { last.position.plus(last.length() + 3 * BLOCK_LENGTH) } else { inside };
            let (name, offset) = locate(position);
            if position.block_floor() < batches[0].position || !journal.make_unreadable(&name, offset) {
                return None;
            }
            let what = if is_unused { "has a bad sector in the unused space, after" } else { "has a bad sector in" };
            (what, position.block_floor().plus(BLOCK_LENGTH))
        }
        _ => {
            let name = locate(last.position).0;
            if random.happens(40) {
                journal.delete(&name).and_then(|()| journal.sync_directory()).ok()?;
                return Some((format!("has lost {name}"), WHOLE_LOG));
            }
            let file = journal.open(&name, WriteMode::Buffered).ok()?;
            file.set_length(0).and_then(|()| file.sync()).ok()?;
            return Some((format!("has an empty {name}"), WHOLE_LOG));
        }
    };
    Some((format!("{what} batch {} of {}", batch.index, last.index), end))
}

/// The name of the segment file that has a log position, and the offset in that file.
fn locate(position: LogPosition) -> (String, u64) {
    (segment_name(position.segment(SEGMENT_BYTES)), BLOCK_LENGTH + position.offset_in_segment(SEGMENT_BYTES))
}

/// Replaces each byte of a range, as far as that is in one segment.
fn change(journal: &MemoryStorage, from: LogPosition, length: u64, new: impl FnMut(u8) -> u8) -> Option<()> {
    let (name, offset) = locate(from);
    let old = journal.get(&name)?;
    let bytes: Vec<_> = old.get(offset as usize..)?.iter().copied().take(length as usize).map(new).collect();
    let file = journal.open(&name, WriteMode::Buffered).ok()?;
    file.write_at(offset, &bytes).and_then(|()| file.sync()).ok()
}
