//! Continuous backup: copies the log to the archive as soon as it is committed, regardless of
//! retention.
//!
//! Finished segments and snapshots are archived as usual. The committed prefix of the open segment
//! is kept in a growing `….segment.open` file. A venue can therefore be restored from the archive
//! alone.

use super::{Archive, ArchiveError, ArchiveKind};
use crate::directory::{ADDRESSES_NAME, FENCED_NODES_NAME, JournalMeta, SKIPPED_NAME};
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BLOCK_LENGTH;
use crate::reader::{JournalReader, ReadOptions};
use crate::seal::Hash;
use crate::segment::{SegmentHeader, segment_file_length, segment_name, segment_number};
use crate::snapshot;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file, replace_file};
use crate::{LogPosition, LogTail};
use sha2::{Digest, Sha256};

/// Suffix of the backup of the open segment.
const OPEN: &str = ".open";
/// What a restore needs besides the log. Every replay needs the skipped records. Fencing needs the nodes' addresses,
/// and the nodes that earlier promotions have fenced.
const SMALL_FILES: [&str; 3] = [SKIPPED_NAME, ADDRESSES_NAME, FENCED_NODES_NAME];
/// Maximum number of batches read per step.
const BATCHES_MAX: usize = 1 << 14;
/// Bytes copied per read and write.
const CHUNK_LENGTH: u64 = 1 << 20;
/// Byte range of the cluster id in a segment's header block.
const CLUSTER_ID: std::ops::Range<usize> = 16..32;

/// The result of one backup step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BackupProgress {
    /// The end of the log in the archive.
    pub tail: LogTail,
    /// Whether more work is pending, so that the next step should follow at once.
    pub has_more: bool,
}

/// The backup of the open segment.
#[derive(Debug)]
struct End<F> {
    number: u64,
    file: F,
    copied: LogPosition,
}

/// Backs up a journal while it is in use. The caller provides the thread; calls block on both
/// disks.
#[derive(Debug)]
pub struct ContinuousBackup<J: Storage, A: Storage> {
    journal: J,
    meta: JournalMeta,
    archive: Archive<A>,
    reader: Option<JournalReader<J>>,
    end: Option<End<A::File>>,
    bytes: AlignedBuffer,
    /// The last archived segment that was verified to match this log.
    compared: Option<u64>,
    /// The open segment when the archive was last searched for `.open` files. The search lists the whole archive.
    cleaned: Option<u64>,
}

impl<J: Storage, A: Storage> ContinuousBackup<J, A> {
    /// Creates a backup of `journal` into `archive`. No I/O happens before the first
    /// [`Self::step`].
    pub fn new(journal: &J, meta: &JournalMeta, archive: Archive<A>) -> Self {
        Self {
            journal: journal.clone(),
            meta: *meta,
            archive,
            reader: None,
            end: None,
            bytes: AlignedBuffer::new((CHUNK_LENGTH + BLOCK_LENGTH) as usize),
            compared: None,
            cleaned: None,
        }
    }

    /// Copies new batches up to `commit_index`, and at most one finished segment or snapshot.
    ///
    /// Fails with [`ArchiveError::OtherLog`] or [`ArchiveError::Ahead`] if the archive is not a
    /// prefix of this log.
    pub fn step(&mut self, commit_index: u64) -> Result<BackupProgress, ArchiveError> {
        let tail = self.follow(commit_index)?;
        let open = tail.position.segment(self.meta.segment_data_length);
        self.refuse_other_log(open)?;
        self.copy_end(tail.position, open)?;
        self.archive.add_small_files(&self.journal)?;
        let has_more = self.copy_file(open)? || tail.index < commit_index;
        if !has_more && self.cleaned != Some(open) && self.remove_open_copies(open)? {
            self.cleaned = Some(open);
        }
        Ok(BackupProgress { tail, has_more })
    }

    /// Rejects an archive that holds a diverged log, as after a fenced node has rejoined its
    /// cluster. Batches are chained, so comparing the last common segment covers all earlier ones.
    /// `open` is the number of the open segment.
    fn refuse_other_log(&mut self, open: u64) -> Result<(), ArchiveError> {
        let entries = self.archive.entries().iter();
        let segments = entries.filter(|entry| entry.kind == ArchiveKind::Segment);
        let last = segments.max_by_key(|entry| entry.number);
        let Some(last) = last.filter(|last| Some(last.number) != self.compared) else {
            return Ok(());
        };
        let directory = self.archive.storage().describe();
        let name = segment_name(last.number);
        if last.number >= open {
            let end = LogPosition((last.number + 1).saturating_mul(self.meta.segment_data_length));
            return Err(ArchiveError::Ahead { end, directory, name });
        }
        match self.journal.map(&name) {
            Ok(bytes) if Hash::from(Sha256::digest(&bytes[..])) != last.hash => {
                bytes.check_readable(&name)?;
                Err(ArchiveError::OtherLog { directory, name })
            }
            Ok(_) | Err(StorageError::NotFound { .. }) => {
                self.compared = Some(last.number);
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Verifies the log up to `commit_index`, or as far as it is on disk.
    fn follow(&mut self, commit_index: u64) -> Result<LogTail, ArchiveError> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            None => {
                let journal = self.journal.clone();
                let all = ReadOptions::ALL;
                let reader = JournalReader::concurrent(journal, &self.meta, all);
                self.reader.insert(reader.seek_index(commit_index)?)
            }
        };
        for _ in 0..BATCHES_MAX {
            if reader.next_committed(commit_index)?.is_none() {
                break;
            }
        }
        Ok(*reader.tail())
    }

    fn copy_end(&mut self, until: LogPosition, number: u64) -> Result<(), ArchiveError> {
        if self.end.as_ref().is_none_or(|end| end.number != number) {
            self.end = self.begin_end(number, until)?;
        }
        let Some(end) = &mut self.end else {
            return Ok(());
        };
        if end.copied >= until {
            return Ok(());
        }
        let source = self.journal.open_to_read(&segment_name(number))?;
        let data_length = self.meta.segment_data_length;
        while end.copied < until {
            let from = end.copied.block_floor();
            let length = (until.0 - from.0).min(CHUNK_LENGTH);
            let offset = BLOCK_LENGTH + from.offset_in_segment(data_length);
            let target = length.next_multiple_of(BLOCK_LENGTH) as usize;
            let read = source.read_at(offset, &mut self.bytes.get_mut()[..target])?;
            if (read as u64) < length {
                break;
            }
            end.file.write_at(offset, self.bytes.get(length as usize))?;
            end.copied = from.plus(length);
        }
        Ok(end.file.sync()?)
    }

    /// Starts or resumes the backup of the open segment. What an earlier process copied must match
    /// the journal. If the backup extends past `until`, the end of the log, it is left untouched:
    /// it may be the only copy.
    fn begin_end(&mut self, number: u64, until: LogPosition) -> Result<Option<End<A::File>>, ArchiveError> {
        let source = match self.journal.open_to_read(&segment_name(number)) {
            Err(StorageError::NotFound { .. }) => return Ok(None),
            source => source?,
        };
        let block = &mut self.bytes.get_mut()[..BLOCK_LENGTH as usize];
        source.read_at(0, block)?;
        let name = open_segment_name(number);
        let storage = self.archive.storage();
        let file = match storage.open(&name, WriteMode::Buffered) {
            Err(StorageError::NotFound { .. }) => storage.create(&name, WriteMode::Buffered)?,
            file => file?,
        };
        let directory = storage.describe();
        let begin = LogPosition(number * self.meta.segment_data_length);
        let mut known = vec![0; CHUNK_LENGTH as usize];
        let header = file.read_at(0, &mut known[..BLOCK_LENGTH as usize])?;
        if header == BLOCK_LENGTH as usize && known[CLUSTER_ID] != block[CLUSTER_ID] {
            return Err(ArchiveError::OtherLog { directory, name });
        }
        let there = begin.plus(file.length()?.saturating_sub(BLOCK_LENGTH));
        if there > until {
            return Err(ArchiveError::Ahead { end: there, directory, name });
        }
        file.write_at(0, block)?;
        file.sync()?;
        storage.sync_directory()?;
        let mut copied = begin;
        while copied < there {
            let length = (there.0 - copied.0).min(CHUNK_LENGTH) as usize;
            let offset = BLOCK_LENGTH + (copied.0 - begin.0);
            // The journal is read in whole blocks.
            let blocks = length.next_multiple_of(BLOCK_LENGTH as usize);
            let known = &mut known[..length];
            let here = &mut self.bytes.get_mut()[..blocks];
            file.read_at(offset, known)?;
            source.read_at(offset, here)?;
            if *known != here[..length] {
                return Err(ArchiveError::OtherLog { directory, name });
            }
            copied = copied.plus(length as u64);
        }
        Ok(Some(End { number, file, copied }))
    }

    /// Copies one finished segment or snapshot. Returns whether there was one.
    fn copy_file(&mut self, open: u64) -> Result<bool, ArchiveError> {
        let names = self.journal.list()?;
        let segments = names.iter().filter_map(|name| segment_number(name));
        let segments = segments.filter(|number| *number < open);
        let segments = segments.map(|number| (ArchiveKind::Segment, number));
        let snapshots = snapshot::list(&self.journal)?.into_iter();
        let snapshots = snapshots.map(|index| (ArchiveKind::Snapshot, index));
        let mut files = segments.chain(snapshots);
        let is_new = |(kind, number): &(ArchiveKind, u64)| self.archive.entry(*kind, *number).is_none();
        let Some((kind, number)) = files.find(is_new) else {
            return Ok(false);
        };
        match self.archive.add(&self.journal, kind, number) {
            // Another process holds the lock, or the archiver has just removed this file.
            Err(ArchiveError::Storage(StorageError::Locked { .. } | StorageError::NotFound { .. })) => Ok(false),
            added => {
                added?;
                if kind == ArchiveKind::Segment {
                    self.compared = self.compared.max(Some(number));
                }
                Ok(true)
            }
        }
    }

    /// Removes the `.open` files of segments that are now fully archived. Returns whether no earlier one is left.
    fn remove_open_copies(&self, open: u64) -> Result<bool, StorageError> {
        let mut is_clean = true;
        let storage = self.archive.storage();
        for number in ends(storage)? {
            let is_whole = self.archive.entry(ArchiveKind::Segment, number).is_some();
            if number < open && is_whole {
                storage.delete(&open_segment_name(number))?;
            }
            is_clean &= number >= open || is_whole;
        }
        Ok(is_clean)
    }
}

impl<A: Storage> Archive<A> {
    /// Copies the skipped records, the address table, the fenced nodes and the replay floors, if they have changed.
    pub fn add_small_files<J: Storage>(&self, journal: &J) -> Result<(), StorageError> {
        SMALL_FILES.iter().try_for_each(|name| copy_small(journal, self.storage(), name))?;
        self.copy_floors(journal, self.storage())
    }

    /// A floor is of no use until the archive has a snapshot from it on.
    fn copy_floors<F: Storage, T: Storage>(&self, from: &F, to: &T) -> Result<(), StorageError> {
        for floor in snapshot::floors(from)? {
            if self.entries().iter().any(|entry| entry.kind == ArchiveKind::Snapshot && entry.number >= floor) {
                copy_small(from, to, &snapshot::floor_name(floor))?;
            }
        }
        Ok(())
    }
}

/// Name of the growing copy of segment `number` in the archive.
pub(crate) fn open_segment_name(number: u64) -> String {
    segment_name(number) + OPEN
}

/// The numbers of the segments that have a growing copy.
pub(super) fn ends<A: Storage>(archive: &A) -> Result<Vec<u64>, StorageError> {
    let names = archive.list()?;
    let ends = names.iter().filter_map(|name| name.strip_suffix(OPEN));
    Ok(ends.filter_map(segment_number).collect())
}

fn copy_small<A: Storage, B: Storage>(from: &A, to: &B, name: &str) -> Result<(), StorageError> {
    let read = |bytes| match bytes {
        Err(StorageError::NotFound { .. }) => Ok(None),
        bytes => bytes.map(Some),
    };
    let Some(bytes) = read(from.map(name))? else {
        return Ok(());
    };
    if read(to.map(name))?.is_some_and(|known| known[..] == bytes[..]) {
        return Ok(());
    }
    let copy = bytes.to_vec();
    bytes.check_readable(name)?;
    replace_file(to, name, &copy)
}

/// Restores the open segment and the files of [`Archive::add_small_files`], if the journal directory does not
/// have them. Returns the names of the restored segments.
pub fn restore_open_segment<A: Storage, J: Storage>(
    archive: &Archive<A>,
    journal: &J,
) -> Result<Vec<String>, ArchiveError> {
    let storage = archive.storage();
    let names = journal.list()?;
    let mut restored = Vec::new();
    for number in ends(storage)? {
        let name = segment_name(number);
        let is_whole = archive.entry(ArchiveKind::Segment, number).is_some();
        if is_whole || names.contains(&name) {
            continue;
        }
        let preparing = format!("{name}.preparing");
        remove_file(journal, &preparing)?;
        let file = journal.create(&preparing, WriteMode::Buffered)?;
        // Writing from the mapping itself would fail at an unreadable block. Recovery finds the pattern in the copy.
        let bytes = storage.map(&open_segment_name(number))?.to_vec();
        file.write_at(0, &bytes)?;
        // Recovery reports an unreadable header.
        if let Ok(header) = SegmentHeader::decode(&bytes) {
            file.set_length(segment_file_length(header.data_length))?;
        }
        file.sync()?;
        drop(file);
        journal.rename(&preparing, &name)?;
        restored.push(name);
    }
    for small in SMALL_FILES.into_iter().filter(|small| !names.iter().any(|name| name == small)) {
        copy_small(storage, journal, small)?;
    }
    archive.copy_floors(storage, journal)?;
    journal.sync_directory()?;
    Ok(restored)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BootId;
    use crate::directory::{AcknowledgementPolicy, rebuild_metadata};
    use crate::recovery::{CommitMode, RecoveryOptions, recover};
    use crate::storage::MemoryStorage;
    use crate::testing::{DATA_LENGTH, Harness};
    use std::assert_matches;

    /// Restores a journal from only the archive, and returns the tail that recovery finds.
    fn restored(archive: &MemoryStorage, meta: &JournalMeta) -> LogTail {
        let archive = Archive::open(archive.clone()).unwrap();
        let journal = MemoryStorage::new();
        for entry in archive.entries() {
            let restored = archive.restore(&journal, entry.kind, entry.number);
            restored.unwrap();
        }
        restore_open_segment(&archive, &journal).unwrap();
        rebuild_metadata(&journal, meta).unwrap();
        let options = RecoveryOptions {
            from: LogTail::EMPTY,
            witness_index: 0,
            held_sequence: u64::MAX,
            commit_mode: CommitMode::SingleNode,
            boot_id: BootId([9; 16]),
            log_buffer: None,
        };
        recover(&journal, meta, &options).unwrap().tail
    }

    /// Regression: a fenced node rejoined the cluster and kept its archive. The backup silently
    /// continued after the diverged segments, and could not be restored when all nodes were lost.
    #[test]
    fn backup_rejects_diverged_archive() {
        let archive = MemoryStorage::new();
        let copy_of = |records: usize| {
            let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
            let mut copied = Vec::new();
            for index in 1..=20 {
                harness.append(1, &[records, 640], index - 1);
                harness.drain().unwrap();
                // Simulates a restart.
                let opened = Archive::open(archive.clone()).unwrap();
                let mut copy = ContinuousBackup::new(&harness.storage, &harness.meta, opened);
                copied.push(copy.step(index).map(|_| ()));
            }
            copied
        };
        assert!(copy_of(800).iter().all(Result::is_ok));
        let is_ahead = |copied: &Result<(), _>| matches!(copied, Err(ArchiveError::Ahead { .. }));
        let before: Vec<_> = archive.list().unwrap();
        let copied = copy_of(808);
        assert!(copied[..10].iter().all(is_ahead), "{copied:?}");
        let last = copied.last().unwrap();
        assert_matches!(last, Err(ArchiveError::OtherLog { .. }), "{copied:?}");
        assert_eq!(archive.list().unwrap(), before, "nothing was added");
    }

    /// Regression: a promoted node was restored without its list of fenced nodes. It never notified them, so they
    /// elected a leader when they returned, and both sites paid out the same money.
    #[test]
    fn a_restore_has_the_fenced_nodes_and_their_addresses() {
        let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
        harness.append(1, &[800], 0);
        harness.drain().unwrap();
        let names = [FENCED_NODES_NAME, ADDRESSES_NAME];
        for name in names {
            replace_file(&harness.storage, name, name.as_bytes()).unwrap();
        }
        let storage = MemoryStorage::new();
        let archive = || Archive::open(storage.clone()).unwrap();
        ContinuousBackup::new(&harness.storage, &harness.meta, archive()).step(1).unwrap();
        let journal = MemoryStorage::new();
        restore_open_segment(&archive(), &journal).unwrap();
        for name in names {
            assert_eq!(journal.get(name).as_deref(), Some(name.as_bytes()));
        }
    }

    /// Regression: only finished segments were archived. When the journal's disk failed, all trades
    /// in the open segment were lost: on a quiet day, all of them.
    #[test]
    fn backup_has_every_committed_batch() {
        let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
        let archive = MemoryStorage::new();
        let new_copy = |harness: &Harness<MemoryStorage>| {
            let archive = Archive::open(archive.clone()).unwrap();
            ContinuousBackup::new(&harness.storage, &harness.meta, archive)
        };
        let mut copy = new_copy(&harness);
        for index in 1..=40 {
            harness.append(1, &[800, 640], index - 1);
            harness.drain().unwrap();
            let tail = *harness.appender.tail();
            // Simulates a restart.
            if index % 7 == 0 {
                copy = new_copy(&harness);
            }
            while copy.step(tail.index).unwrap().has_more {}
            assert_eq!(restored(&archive, &harness.meta), tail, "batch {index}");
        }
        assert!(harness.appender.tail().position.0 > 3 * DATA_LENGTH);
        assert_eq!(ends(&archive).unwrap().len(), 1, "only the open segment");
    }
}
