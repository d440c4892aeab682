//! Archives and removes old files while the journal is in use: one file per step, on a worker
//! thread.

use super::retention::{Retention, TrimPlan, expiry_point, plan};
use super::{Archive, ArchiveError, ArchiveKind};
use crate::directory::JournalMeta;
use crate::segment::segment_number;
use crate::snapshot::{self, SnapshotFile, SnapshotHeader};
use crate::storage::{Storage, StorageError};
use std::collections::{BTreeMap, BTreeSet};

/// A file that was archived or removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Removed {
    /// Segment or snapshot.
    pub kind: ArchiveKind,
    /// Segment number or snapshot index.
    pub number: u64,
    /// Bytes of the compressed copy; 0 without an archive.
    pub stored_length: u64,
}

/// Applies the retention policy to a journal. The caller provides the thread; calls block on both
/// disks.
#[derive(Debug)]
pub struct Archiver<S: Storage, A: Storage> {
    storage: S,
    meta: JournalMeta,
    archive: Option<Archive<A>>,
    retention: Retention,
    /// Metadata of verified snapshots by index. A damaged one is verified again, because it may have been repaired.
    known: BTreeMap<u64, SnapshotHeader>,
}

impl<S: Storage, A: Storage> Archiver<S, A> {
    /// Creates an archiver. Without an archive, segments are never removed, because they are the
    /// only copy of the log. Old snapshots are still removed, because a replay can recreate them.
    pub fn new(storage: &S, meta: &JournalMeta, archive: Option<Archive<A>>, retention: Retention) -> Self {
        Self { storage: storage.clone(), meta: *meta, archive, retention, known: BTreeMap::new() }
    }

    /// Archives and removes one file that is no longer needed. Returns `None` if there is none, or
    /// if another process holds the archive's lock; retry later. Segments from `sealed_segments` on
    /// and snapshots above `sealed_snapshots` are retained (pass `u64::MAX` for both if sealing is
    /// off).
    pub fn do_work(
        &mut self,
        now_ns: u64,
        sealed_segments: u64,
        sealed_snapshots: u64,
    ) -> Result<Option<Removed>, ArchiveError> {
        let plan = self.plan(now_ns)?;
        let snapshot = plan.snapshots.iter().find(|index| **index <= sealed_snapshots);
        if let Some(index) = snapshot {
            return self.remove(ArchiveKind::Snapshot, *index);
        }
        if self.archive.is_none() {
            return Ok(None);
        }
        let names = self.storage.list()?;
        let first = names.iter().filter_map(|name| segment_number(name)).min();
        let before = plan.segments_before.min(sealed_segments);
        match first.filter(|first| *first < before) {
            Some(number) => self.remove(ArchiveKind::Segment, number),
            None => Ok(None),
        }
    }

    /// Archives to `archive` from now on.
    pub fn set_archive(&mut self, archive: Archive<A>) {
        self.archive = Some(archive);
    }

    /// Deletes what the archive has beyond `keep_days` ([`expiry_point`]). What remains begins with a verified
    /// snapshot, and has all of the log after it. Returns the number of deleted files.
    pub fn expire(&mut self, keep_days: u32) -> Result<usize, ArchiveError> {
        let Some(archive) = &mut self.archive else {
            return Ok(0);
        };
        let numbers = |kind| -> BTreeSet<u64> {
            let entries = archive.entries().iter().filter(|entry| entry.kind == kind);
            entries.map(|entry| entry.number).collect()
        };
        let segments = numbers(ArchiveKind::Segment);
        let indices = numbers(ArchiveKind::Snapshot).into_iter();
        let snapshots = indices.filter_map(|i| archive.snapshot_info(i));
        let snapshots: Vec<_> = snapshots.filter(|info| info.cluster_id == self.meta.cluster_id).collect();
        let Some(point) = expiry_point(&snapshots, keep_days) else {
            return Ok(0);
        };
        let segment = point.tail.position.segment(self.meta.segment_data_length);
        let names = self.storage.list()?;
        let first = names.iter().filter_map(|name| segment_number(name)).min();
        let Some(first) = first.filter(|first| (segment..*first).all(|n| segments.contains(&n))) else {
            return Ok(0);
        };
        let entry = archive.entry(ArchiveKind::Snapshot, point.tail.index);
        archive.verify(entry.expect("the snapshot was found in the manifest"))?;
        // The continuous backup would copy a file again that the journal still has.
        let oldest = snapshot::list(&self.storage)?.first().copied();
        let index = point.tail.index.min(oldest.unwrap_or(u64::MAX));
        archive.delete_before(index, segment.min(first))
    }

    /// Returns the files that may be removed now.
    pub fn plan(&mut self, now_ns: u64) -> Result<TrimPlan, StorageError> {
        let indices = snapshot::list(&self.storage)?;
        self.known.retain(|index, _| indices.contains(index));
        for index in indices {
            if !self.known.contains_key(&index)
                && let Some(header) = self.verified(index)?
            {
                self.known.insert(index, header);
            }
        }
        let whole: Vec<_> = self.known.values().map(|header| header.info.clone()).collect();
        // The last state whose ledger added up stays as long as any later one that does not.
        let pairs = self.known.iter().zip(self.known.values().skip(1));
        let last_sound = pairs.filter(|((_, own), next)| !own.is_unbalanced() && next.is_unbalanced());
        let mut pinned: Vec<u64> = last_sound.map(|((index, _), _)| *index).collect();
        if self.archive.is_none() {
            // No later release could recreate the state at a back-out, and the journal tools continue from it.
            pinned.extend(snapshot::floors(&self.storage)?);
        }
        let length = self.meta.segment_data_length;
        Ok(plan(&whole, snapshot::floor(&self.storage)?, &pinned, self.retention, now_ns, length))
    }

    fn verified(&self, index: u64) -> Result<Option<SnapshotHeader>, StorageError> {
        let file = SnapshotFile::open(&self.storage, index, self.meta.cluster_id);
        match file.and_then(|file| file.verify().map(|()| file.header().clone())) {
            Ok(header) => Ok(Some(header)),
            Err(snapshot::SnapshotError::Storage(error)) => Err(error),
            Err(_) => Ok(None),
        }
    }

    fn remove(&mut self, kind: ArchiveKind, number: u64) -> Result<Option<Removed>, ArchiveError> {
        let stored_length = match &mut self.archive {
            Some(archive) => match archive.add(&self.storage, kind, number) {
                Err(ArchiveError::Storage(StorageError::Locked { .. })) => return Ok(None),
                added => added?.stored_length,
            },
            None => 0,
        };
        self.storage.delete(&kind.name(number))?;
        self.storage.sync_directory()?;
        Ok(Some(Removed { kind, number, stored_length }))
    }
}
