//! Self-repair: finds damaged and missing segments, snapshots and stream files, and restores them (decision 0075).
//!
//! | module | purpose |
//! |---|---|
//! | `worker` | in a running node: scrubs, checks what readers report, and retries |
//! | `startup` | repairs what recovery needs before the node starts |
//! | `job` | checks one file, and tries the sources in turn: the archive, each peer, a replay |
//! | `rebuild` | derives a snapshot or a stream from the log |
//!
//! `lockstep_journal::repair` verifies and writes the bytes.

mod job;
mod rebuild;
mod startup;
mod worker;

pub use startup::{Asked, Missing, RepairProgress, StartupRepair};
pub use worker::{RepairWorker, RunFiles};

use lockstep_core::Capacity;
use lockstep_journal::archive::{Archive, ArchiveKind, LayeredStorage};
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::segment::segment_number;
use lockstep_journal::snapshot::{SnapshotFile, SnapshotInfo};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_pipeline::status::repairs::Repairs;
use std::sync::Arc;

/// The files of a node, and where it can get them from.
#[derive(Clone, Debug)]
pub struct RepairParts<S: Storage> {
    pub journal: S,
    pub meta: JournalMeta,
    /// The default archive does not exist before the first roll.
    pub archive: Option<S>,
    /// Whether the oldest files of the archive are deleted (`archive.keep_days`).
    pub expires_archive: bool,
    /// Whether something responds to the requests in `repairs`.
    pub is_clustered: bool,
    /// Of the state machine that replays the log.
    pub capacity: Capacity,
    pub repairs: Arc<Repairs>,
}

impl<S: Storage> RepairParts<S> {
    fn has_archive(&self) -> bool {
        self.archive.as_ref().is_some_and(|archive| archive.location().is_ok())
    }

    /// `None` if there is none, or its manifest cannot be read. The archiver reports that.
    fn open_archive(&self) -> Option<Archive<S>> {
        Archive::open(self.archive.clone().filter(|_| self.has_archive())?).ok()
    }

    /// Whether this segment was deleted from the archive on purpose.
    fn has_expired(&self, archive: &Archive<S>, number: u64) -> bool {
        let entries = archive.entries().iter();
        let mut segments = entries.filter(|entry| entry.kind == ArchiveKind::Segment);
        self.expires_archive && segments.all(|entry| entry.number > number)
    }

    fn with_archive(&self) -> LayeredStorage<S> {
        match self.open_archive() {
            Some(archive) => LayeredStorage::with_archive(self.journal.clone(), archive),
            None => LayeredStorage::new(self.journal.clone()),
        }
    }

    fn first_segment(&self) -> Result<Option<u64>, StorageError> {
        let names = self.journal.list()?;
        Ok(names.iter().filter_map(|name| segment_number(name)).min())
    }

    /// `None` if the snapshot's header cannot be read.
    fn snapshot_info(&self, index: u64) -> Option<SnapshotInfo> {
        let file = SnapshotFile::open(&self.journal, index, self.meta.cluster_id).ok()?;
        Some(file.header().info.clone())
    }

    /// The segment in which the log continues after a snapshot.
    fn segment_after(&self, index: u64) -> Option<u64> {
        let position = self.snapshot_info(index)?.tail.position;
        Some(position.segment(self.meta.segment_data_length))
    }
}
