//! A power loss of all hosts, after which some of their newest batches are damaged. Each batch keeps one intact copy,
//! so nothing may be lost, and the cluster must serve again without an operator.

use crate::invariant::Violation;
use crate::machine::{Machine, SEGMENT_BYTES};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::world::World;
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::segment::segment_name;
use lockstep_journal::snapshot::{self, SnapshotFile};
use lockstep_journal::storage::{MemoryStorage, Storage, StorageFile, WriteMode};
use lockstep_journal::{BATCH_HEADER_LENGTH, BLOCK_LENGTH, BatchHeader, LogTail};
use std::time::Duration;

/// How many batches follow a damaged one. Only the last few lack a later batch that proves their commit.
pub(super) const DISTANCES: &[usize] = &[0, 0, 1, 1, 2, 3, 5, 10, 30];

pub(crate) fn journal(machine: &Machine) -> Option<MemoryStorage> {
    machine.disk.inner().open_directory(JOURNAL_DIRECTORY).ok()
}

/// The batches that every recovery reads: those after the newest snapshot.
pub(super) fn newest_batches(journal: &MemoryStorage) -> Option<Vec<BatchHeader>> {
    let meta = read_meta(journal).ok()?;
    let from = match snapshot::list(journal).ok()?.last() {
        Some(index) => SnapshotFile::open(journal, *index, meta.cluster_id).ok()?.header().info.tail,
        None => LogTail::EMPTY,
    };
    let mut reader = JournalReader::new(journal.clone(), &meta, ReadOptions { from, ..ReadOptions::ALL });
    Some(std::iter::from_fn(|| Some(reader.next_batch().ok()??.header)).collect())
}

impl World {
    /// Lets the clients send in every step, so that batches are sealed before the previous ones are committed.
    pub(crate) fn rush(&mut self, for_ns: u64) -> Result<(), Violation> {
        self.rush_until_ns = self.now_ns + for_ns;
        while self.now_ns < self.rush_until_ns {
            self.step()?;
            self.make_requests();
        }
        Ok(())
    }

    pub(crate) fn black_out(&mut self, random: &mut Random) -> Result<(), Violation> {
        for at in 0..self.machines.len() {
            self.cut_power(at)?;
            // So late that its peers no longer wait for it, unless they must.
            if random.happens(15) {
                self.start_ns[at] += random.around(Duration::from_secs(6));
            }
        }
        let mut damaged_hosts = 0;
        for at in 0..self.machines.len() {
            let batches = journal(&self.machines[at]).and_then(|journal| newest_batches(&journal)).unwrap_or_default();
            let mut is_damaged = false;
            for _ in 0..*random.pick(&[0, 1, 1, 1, 2]) {
                let batch = batches.iter().rev().nth(*random.pick(DISTANCES));
                is_damaged |= batch.and_then(|batch| self.damage_batch(at, batch, random)).is_some();
            }
            if is_damaged {
                self.note_damage(at);
            }
            damaged_hosts += usize::from(is_damaged);
        }
        if damaged_hosts > self.machines.len() / 2 {
            self.trace.count_fault(FaultKind::Blackout);
        }
        Ok(())
    }

    /// Flips a bit in the header or the records of `batch`, if another host has an intact copy.
    fn damage_batch(&self, at: usize, batch: &BatchHeader, random: &mut Random) -> Option<()> {
        let name = segment_name(batch.position.segment(SEGMENT_BYTES));
        let begin = BLOCK_LENGTH + batch.position.offset_in_segment(SEGMENT_BYTES);
        let copy = |machine: &Machine| {
            let bytes = journal(machine)?.get(&name)?;
            Some(bytes.get(begin as usize..(begin + batch.length()) as usize)?.to_vec())
        };
        let own = copy(&self.machines[at])?;
        let copies = self.machines.iter().filter_map(copy).filter(|other| *other == own);
        if copies.count() < 2 {
            return None;
        }
        let offset = random.below(BATCH_HEADER_LENGTH as u64 + u64::from(batch.body_length));
        let file = journal(&self.machines[at])?.open(&name, WriteMode::Buffered).ok()?;
        file.write_at(begin + offset, &[own[offset as usize] ^ 1 << random.below(8)]).ok()?;
        file.sync().ok()?;
        self.trace.note(format_args!("batch {} of host {at} has a flipped bit at offset {offset}", batch.index));
        Some(())
    }
}

/// The batch after which a host's newest snapshot was taken; 0 if it has none.
pub(super) fn newest_snapshot(machine: &Machine) -> u64 {
    let indices = journal(machine).and_then(|journal| snapshot::list(&journal).ok());
    indices.unwrap_or_default().last().copied().unwrap_or(0)
}
