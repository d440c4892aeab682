//! The points at which a log changes its release (decision 0171).
//!
//! A release that was backed out may have applied its batches differently from this binary. The snapshot at the replay
//! floor has the state that it left, so a replay can be compared with it, and can begin from it.

use super::start::from_snapshot;
use crate::read::journal_dir::OpenedJournal;
use lockstep_core::StateMachine;
use lockstep_journal::snapshot::SnapshotInfo;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::ThisMachine;
use std::collections::BTreeSet;

/// So many bytes of a binary's SHA-256 are shown, as in the package's names of releases.
const HASH_BYTES: usize = 6;

/// The first snapshot from a replay floor on.
#[derive(Clone, Copy)]
pub struct BackOut<'a> {
    opened: &'a OpenedJournal,
    floor: u64,
    pub info: &'a SnapshotInfo,
}

impl<'a> BackOut<'a> {
    /// The back-outs of a log, in ascending order.
    pub fn all(opened: &'a OpenedJournal) -> Vec<Self> {
        let at = |&floor: &u64| {
            let mut later = opened.snapshots.iter().filter(|entry| entry.index >= floor);
            Some(Self { opened, floor, info: later.find_map(|entry| opened.snapshot_info(entry))? })
        };
        let mut all = Vec::from_iter(opened.floors.iter().filter_map(at));
        all.dedup_by_key(|it| it.index());
        all
    }

    pub fn index(&self) -> u64 {
        self.info.tail.index
    }

    /// The last record that the snapshot includes.
    pub fn sequence(&self) -> u64 {
        self.info.tail.next_sequence - 1
    }

    /// Compares a state after the same batch with the snapshot.
    pub fn check(&self, machine: &StateMachine) -> Result<(), Fatal> {
        if machine.state_hash() == self.info.state_hash {
            return Ok(());
        }
        let message = format!("replay diverged: the state after batch {} differs from its snapshot", self.index());
        Err(Fatal::new(ExitCode::Diverged, message))
    }

    /// The release and the hash of each binary that the nodes ran before the back-out. Empty if that is not known.
    fn binaries(&self) -> BTreeSet<([u16; 3], [u8; 16])> {
        let Some(begin) = from_snapshot(self.opened, self.floor).ok() else {
            return BTreeSet::new();
        };
        let reports = begin.replayer.machine.recorded_nodes().map(|member| member.report);
        reports.map(|it| (it.release, it.binary_hash)).filter(|(_, hash)| *hash != [0; 16]).collect()
    }

    pub fn is_of_this_binary(&self) -> bool {
        let own = ThisMachine::shared().binary_hash();
        self.binaries().iter().any(|(_, hash)| *hash == own)
    }

    /// Each binary that was backed out, in brackets and after a space.
    pub fn names(&self) -> String {
        let name = |([major, minor, patch], hash): ([u16; 3], [u8; 16])| {
            format!(
                " (release {major}.{minor}.{patch}, whose SHA-256 begins with {})",
                hex::encode(&hash[..HASH_BYTES])
            )
        };
        String::from_iter(self.binaries().into_iter().map(name))
    }

    /// Says which binary replays the records before the back-out, and how.
    pub fn advice(&self) -> String {
        let sequence = self.sequence();
        format!(
            "this binary replays the records up to sequence {sequence} differently. For those, run the binary that was \
             backed out there{}, with --until {sequence} or less",
            self.names()
        )
    }

    /// The error for a replay of records before the back-out.
    pub fn needs_earlier_binary(&self) -> Fatal {
        let message = format!(
            "{}. For the later records, run this one with --from-snapshot {} (docs/reference/journal-tools.md, \"After a back-out\")",
            self.advice(),
            self.index()
        );
        Fatal::new(ExitCode::Incomplete, message)
    }

    /// The error for a replay of later records by the binary that was backed out.
    pub fn needs_later_binary(&self) -> Fatal {
        let sequence = self.sequence();
        let message = format!(
            "this binary was backed out after sequence {sequence}, and replays the later records differently. Add --until \
             {sequence}. For the later records, run the binary that has replaced it, with --from-snapshot {}",
            self.index()
        );
        Fatal::new(ExitCode::Incomplete, message)
    }
}
