//! Bit rot: flips a bit in a file at rest or deletes the file, on a running or a stopped node. At the end, each file
//! must be restored.

use super::blackout::newest_snapshot;
use crate::checks::survey::Survey;
use crate::invariant::{Invariant, Violation};
use crate::machine::Machine;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::world::World;
use lockstep_config::{JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::directory::read_meta;
use lockstep_journal::repair::first_header;
use lockstep_journal::segment::segment_name;
use lockstep_journal::snapshot::{self, SnapshotFile, snapshot_index, snapshot_name};
use lockstep_journal::storage::{MemoryStorage, Storage, StorageFile, WriteMode};

/// The time in which the scrub of a node that has just started must find a damaged segment.
const REPORT_NS: u64 = 60_000_000_000;

/// A file that was damaged.
#[derive(Debug)]
pub struct Rotten {
    host: usize,
    /// The directory of a trading day; `None` for the journal.
    day: Option<String>,
    name: String,
    /// What it held before its first damage.
    intact: Vec<u8>,
}

fn directory(machine: &Machine, day: Option<&str>) -> Option<MemoryStorage> {
    let disk = machine.disk.inner();
    match day {
        None => disk.open_directory(JOURNAL_DIRECTORY).ok(),
        Some(day) => disk.open_directory(STREAM_DIRECTORY).ok()?.open_directory(day).ok(),
    }
}

fn pick<T: Clone>(all: &[T], random: &mut Random) -> Option<T> {
    (!all.is_empty()).then(|| random.pick(all).clone())
}

impl World {
    pub(crate) fn rot(&mut self, host: usize, random: &mut Random) -> Option<()> {
        let machine = &self.machines[host];
        let journal = directory(machine, None)?;
        let (day, name) = match random.below(4) {
            0 => (None, snapshot_name(pick(&snapshot::list(&journal).ok()?, random)?)),
            // After a power cut, and until the next start, the streams are not what they must become.
            1 if machine.node.is_some() => {
                let streams = machine.disk.inner().open_directory(STREAM_DIRECTORY).ok()?;
                let day = pick(&streams.list().ok()?, random)?;
                let mut names = directory(machine, Some(&day))?.list().ok()?;
                names.retain(|name| name.ends_with(".stream") || name.ends_with(".index"));
                (Some(day), pick(&names, random)?)
            }
            _ => (None, segment_name(pick(&self.redundant_segments(host), random)?)),
        };
        let files = directory(machine, day.as_deref())?;
        let intact = files.get(&name).filter(|bytes| !bytes.is_empty())?;
        // After a restart, a deleted first segment looks like one that retention has removed.
        let may_delete = name != segment_name(0);
        let what = if may_delete && random.happens(30) {
            files.delete(&name).ok()?;
            files.sync_directory().ok()?;
            "is deleted"
        } else {
            let offset = random.below(intact.len() as u64);
            let file = files.open(&name, WriteMode::Buffered).ok()?;
            file.write_at(offset, &[intact[offset as usize] ^ 1 << random.below(8)]).ok()?;
            file.sync().ok()?;
            "has a flipped bit"
        };
        self.trace.note(format_args!("{name} of host {host} {what}"));
        self.trace.count_fault(FaultKind::BitRot);
        let is_same = |known: &Rotten| (known.host, &known.day, &known.name) == (host, &day, &name);
        if !self.rotten.iter().any(is_same) {
            self.rotten.push(Rotten { host, day, name, intact });
        }
        Some(())
    }

    /// Whether an injected corruption has hit a batch that the auditor has not read yet, and that a start does not read
    /// because a snapshot follows it.
    pub(crate) fn is_corruption_behind_snapshot(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        if machine.silent_corruptions() == 0 {
            return false;
        }
        let survey = Survey::of_disk(machine.disk.inner());
        (self.auditor.index() + 1..=newest_snapshot(machine)).any(|index| !survey.has_index(index))
    }

    /// Checks that a single node reports a damaged segment. Then the run ends, because the auditor cannot read on.
    pub(crate) fn await_damage_report(&mut self, at: usize) -> Result<(), Violation> {
        let until_ns = self.now_ns + REPORT_NS;
        while !self.is_over {
            let damage = self.machines[at].node.as_ref().map(|node| node.status.repairs.damage()).unwrap_or_default();
            if let Some(line) = damage.iter().find(|line| line.contains(".segment")) {
                self.trace.note(format_args!("the only copy was damaged, and the node reports {line}: the run ends"));
                self.is_over = true;
            } else if self.now_ns > until_ns {
                let what = "a batch before the newest snapshot is damaged, and the node does not report it";
                return Err(Violation::new(Invariant::Durability, what));
            } else {
                self.step()?;
                self.make_requests();
            }
        }
        Ok(())
    }

    /// The segments that all nodes have finished and committed, except those of which `host` keeps the intact copy.
    fn redundant_segments(&self, host: usize) -> Vec<u64> {
        let first_batch = |machine: &Machine, number| {
            let journal = directory(machine, None)?;
            first_header(&journal, &read_meta(&journal).ok()?, number).ok()?
        };
        let is_begun = |number: &u64| {
            let own = first_batch(&self.machines[host], *number);
            own.is_some_and(|header| header.index <= self.auditor.index())
                && self.machines.iter().all(|other| first_batch(other, *number) == own)
        };
        let files = directory(&self.machines[host], None).and_then(|journal| journal.list().ok());
        let finished = (0..files.map_or(0, |names| names.len() as u64)).rfind(is_begun);
        let hosts = self.machines.len() as u64;
        (0..finished.unwrap_or(0)).filter(|number| number % hosts != host as u64).collect()
    }

    /// The first damaged file that is not restored. Retention may have removed a snapshot or a day, and only the newest
    /// snapshot is missed.
    pub(crate) fn unrestored(&self) -> Option<String> {
        let is_restored = |rotten: &&Rotten| {
            let Some(files) = directory(&self.machines[rotten.host], rotten.day.as_deref()) else {
                return true;
            };
            match (snapshot_index(&rotten.name), files.get(&rotten.name)) {
                (Some(_), None) => true,
                (Some(index), Some(_)) => read_meta(&files).is_ok_and(|meta| {
                    let file = SnapshotFile::open(&files, index, meta.cluster_id);
                    file.and_then(|file| file.verify()).is_ok()
                }),
                (None, found) => found.is_some_and(|found| found.starts_with(&rotten.intact)),
            }
        };
        let rotten = self.rotten.iter().find(|rotten| !is_restored(rotten))?;
        let day = rotten.day.as_deref().unwrap_or(JOURNAL_DIRECTORY);
        Some(format!("{day}/{} of host {}", rotten.name, rotten.host))
    }
}
