//! The receiver of a state sync: writes chunks to this node's directories.
//!
//! Until all files are received and verified, the journal has the marker file "filling". A start
//! that finds it requests a new list, keeps the complete files and fetches the rest. A file is
//! renamed to its final name once it is synced. After a clean interruption, a large file resumes at
//! its offset ([`StateSyncReceiver::pause`]). Only the last segment, where the log continues, is written
//! in place, so the highest segment is always transferred again.

use super::{CHUNK_LENGTH, Chunk, ChunkPosition, FileEntry, Kind, ListHead};
use crate::LogBufferId;
use crate::directory::{HardState, HardStateError, HardStateFile, HardStateLoad, JournalMeta, SKIPPED_NAME};
use crate::primitives::position::BLOCK_LENGTH;
use crate::reader::{ReadError, oldest_index};
use crate::segment::{SegmentHeader, is_preparing_name, prepare_now, segment_file_length, segment_number};
use crate::snapshot::{SnapshotError, SnapshotFile, floor_index, snapshot_index};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file};
use std::collections::BTreeSet;
use thiserror::Error;
use zerocopy::FromBytes;

const MARKER_NAME: &str = "filling";
/// Suffix of an incomplete file.
const PART_SUFFIX: &str = ".part";
/// Suffix of an incomplete file that is synced up to its length, so that it can be resumed.
const KEPT_SUFFIX: &str = ".kept";
/// Enough for 400,000 files.
const LIST_LENGTH_MAX: u64 = 16 << 20;

/// The reason why a state sync failed.
#[derive(Debug, Error)]
pub enum StateSyncError {
    /// The sender no longer has the list or a listed file. The transfer must restart.
    #[error("the peer no longer has these files")]
    Gone,
    /// The sender violated the protocol. The text describes what it sent.
    #[error("protocol violation: the peer sent {0}")]
    Protocol(&'static str),
    /// A received snapshot failed verification.
    #[error("a file that was sent is damaged: {0}")]
    Snapshot(#[from] SnapshotError),
    /// The hard state could not be read or stored.
    #[error(transparent)]
    HardState(#[from] HardStateError),
    /// The local log could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Progress of a transfer, in bytes of the listed files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TransferProgress {
    /// Bytes received, including those of an interrupted transfer.
    pub done: u64,
    /// Total bytes; 0 until the list is received.
    pub all: u64,
}

/// Receives a state sync into an empty journal. Writes block.
#[derive(Debug)]
pub struct StateSyncReceiver<S: Storage> {
    journal: S,
    streams: S,
    meta: JournalMeta,
    list: Vec<u8>,
    /// `None` until the first chunk arrives.
    list_length: Option<u64>,
    files: Vec<FileEntry>,
    /// Bytes of each file that an interrupted transfer has left.
    held: Vec<u64>,
    /// The next expected chunk; `None` when the transfer is complete.
    next: Option<ChunkPosition>,
    copied: TransferProgress,
    /// The partially received file that `next` belongs to.
    open: Option<S::File>,
    /// Whether an interrupted transfer has left files.
    is_resumed: bool,
}

impl<S: Storage> StateSyncReceiver<S> {
    /// Starts or resumes a state sync. Returns `None` if the journal already has state: a batch, a
    /// snapshot, a vote or a membership. `streams` is the parent of the trading days' directories.
    /// The caller must hold the journal's lock.
    pub fn begin(journal: &S, streams: &S, meta: &JournalMeta) -> Result<Option<Self>, StateSyncError> {
        let names = journal.list()?;
        let is_resumed = is_unfinished(journal)?;
        let state = HardStateLoad::read(journal, meta)?.state;
        let has_history = state.vote != 0 || state.membership.is_cluster();
        let has_snapshot = names.iter().any(|name| snapshot_index(name).is_some());
        // A node that started while no peer was reachable has segments but no batch.
        if !is_resumed && (has_history || has_snapshot || oldest_index(journal, meta)?.is_some()) {
            return Ok(None);
        }
        let sync = Self {
            journal: journal.clone(),
            streams: streams.clone(),
            meta: *meta,
            list: Vec::new(),
            list_length: None,
            files: Vec::new(),
            held: Vec::new(),
            next: Some(ChunkPosition::default()),
            copied: TransferProgress::default(),
            open: None,
            is_resumed,
        };
        if !is_resumed {
            sync.clear()?;
        }
        Ok(Some(sync))
    }

    /// Whether this transfer resumes an interrupted one.
    pub fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Removes all received log files and the marker, leaving an empty journal.
    pub fn clear(&self) -> Result<(), StorageError> {
        for name in self.journal.list()?.iter().filter(|name| is_log_file(name)) {
            self.journal.delete(name)?;
        }
        self.journal.sync_directory()?;
        remove_file(&self.journal, MARKER_NAME)?;
        self.journal.sync_directory()
    }

    /// The next expected chunk; `None` when the transfer is complete.
    pub fn wanted(&self) -> Option<ChunkPosition> {
        self.next
    }

    /// The chunk that follows `requested`, for pipelined requests. Returns `None` if there is none, or
    /// if the file list is still incomplete.
    pub fn wanted_after(&self, requested: ChunkPosition) -> Option<ChunkPosition> {
        let index = usize::try_from(requested.file).ok()?;
        let length = match index {
            0 => self.list_length?,
            _ => self.files.get(index - 1)?.length,
        };
        let offset = requested.offset + CHUNK_LENGTH as u64;
        if offset < length {
            return Some(ChunkPosition { offset, ..requested });
        }
        // `files` is empty until the list is complete.
        let is_missing = |at: &usize| self.held[*at] < self.files[*at].length;
        let at = (index..self.files.len()).find(is_missing)?;
        Some(ChunkPosition { file: at as u64 + 1, offset: self.held[at], ..requested })
    }

    /// The number of listed files; 0 until the list is complete.
    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Bytes received so far, and their total.
    pub fn copied(&self) -> TransferProgress {
        self.copied
    }

    /// Stores the chunk at [`Self::wanted`]. Any other chunk fails with [`StateSyncError::Gone`].
    pub fn take(&mut self, chunk: &Chunk) -> Result<(), StateSyncError> {
        let Some(mut wanted) = self.next else {
            return Err(StateSyncError::Protocol("a chunk after the last one"));
        };
        if self.list_length.is_none() {
            wanted.list = chunk.at.list;
        }
        if chunk.at != wanted {
            return Err(StateSyncError::Gone);
        }
        match wanted.file {
            0 => self.take_list(chunk)?,
            file => self.write(file as usize - 1, chunk)?,
        }
        self.next = self.wanted_after(wanted);
        Ok(())
    }

    fn take_list(&mut self, chunk: &Chunk) -> Result<(), StateSyncError> {
        let end = chunk.at.offset + chunk.bytes.len() as u64;
        let is_possible = chunk.length <= LIST_LENGTH_MAX
            && end == chunk.length.min(chunk.at.offset + CHUNK_LENGTH as u64)
            && self.list_length.is_none_or(|length| length == chunk.length);
        if !is_possible {
            return Err(StateSyncError::Protocol("a malformed file list"));
        }
        self.list_length = Some(chunk.length);
        self.list.extend_from_slice(&chunk.bytes);
        if end < chunk.length || end == 0 {
            return Ok(());
        }
        let is_valid = |file: &FileEntry| file.kind != Kind::Segment || self.is_segment(file);
        let files = super::decode_entries(&self.list).filter(|files| files.iter().all(is_valid));
        self.files = files.ok_or(StateSyncError::Protocol("a malformed file list"))?;
        if !self.is_resumed {
            let mark = self.journal.create(MARKER_NAME, WriteMode::Buffered)?;
            mark.sync()?;
            self.journal.sync_directory()?;
        }
        self.remove_unneeded()?;
        let held = self.files.iter().map(|file| self.held(file));
        self.held = held.collect::<Result<_, _>>()?;
        self.copied =
            TransferProgress { done: self.held.iter().sum(), all: self.files.iter().map(|file| file.length).sum() };
        Ok(())
    }

    /// Removes files of an interrupted transfer that are no longer listed or may be incomplete.
    fn remove_unneeded(&self) -> Result<(), StorageError> {
        let names = self.journal.list()?;
        let highest = names.iter().filter_map(|name| segment_number(name)).max();
        let listed = self.files.iter().filter(|file| file.directory().is_none());
        let listed: BTreeSet<_> = listed.map(FileEntry::name).collect();
        let is_kept = |name: &String| {
            let whole = name.strip_suffix(KEPT_SUFFIX).unwrap_or(name);
            listed.contains(whole) && (highest.is_none() || segment_number(name) != highest)
        };
        for name in names.iter().filter(|name| is_log_file(name)) {
            if !is_kept(name) {
                self.journal.delete(name)?;
            }
        }
        self.journal.sync_directory()
    }

    fn is_segment(&self, file: &FileEntry) -> bool {
        let length = segment_file_length(self.meta.segment_data_length);
        (BLOCK_LENGTH..=length).contains(&file.length) && file.number < u64::MAX / length
    }

    /// Returns the offset at which the transfer of `file` resumes, or its length if nothing must be
    /// sent.
    fn held(&self, file: &FileEntry) -> Result<u64, StorageError> {
        let begin = file.begin();
        // A segment without data needs nothing but its header, which the next start writes.
        if begin >= file.length {
            return Ok(file.length);
        }
        // The list of skipped records is the only file that can change after it is complete.
        if !self.is_resumed || file.kind == Kind::Skipped || self.is_last_segment(file) {
            return Ok(begin);
        }
        let directory = match file.directory() {
            Some(day) => self.streams.open_directory(&day),
            None => Ok(self.journal.clone()),
        };
        let directory = match directory {
            Err(StorageError::NotFound { .. }) => return Ok(begin),
            opened => opened?,
        };
        let length = |name: &str| match directory.stat(name) {
            Ok(info) => Ok(info.length),
            Err(StorageError::NotFound { .. }) => Ok(0),
            Err(error) => Err(error),
        };
        let name = file.name();
        if length(&name)? == file.length {
            return Ok(file.length);
        }
        let kept = length(&(name + KEPT_SUFFIX))?;
        let is_usable = kept < file.length && kept.is_multiple_of(BLOCK_LENGTH);
        Ok(if is_usable { kept.max(begin) } else { begin })
    }

    /// Whether the log continues in this segment, which then needs zeros after its content.
    fn is_last_segment(&self, file: &FileEntry) -> bool {
        let whole = segment_file_length(self.meta.segment_data_length);
        file.kind == Kind::Segment && file.length < whole
    }

    fn write(&mut self, at: usize, chunk: &Chunk) -> Result<(), StateSyncError> {
        let listed = self.files[at];
        let length = chunk.bytes.len() as u64;
        let end = chunk.at.offset + length;
        if end != listed.length.min(chunk.at.offset + CHUNK_LENGTH as u64) {
            return Err(StateSyncError::Protocol("a chunk of the wrong length"));
        }
        let file = match self.open.take() {
            Some(file) => file,
            None => self.create(&listed, chunk.at.offset)?,
        };
        file.write_at(chunk.at.offset, &chunk.bytes)?;
        self.copied.done += length;
        if end == listed.length {
            file.sync()?;
            drop(file);
            self.name(&listed)?;
        } else {
            self.open = Some(file);
        }
        Ok(())
    }

    /// Opens the target file for a transfer that starts at offset `from`.
    fn create(&self, listed: &FileEntry, from: u64) -> Result<S::File, StorageError> {
        let name = listed.name();
        if self.is_last_segment(listed) {
            remove_file(&self.journal, &name)?;
            prepare_now(&self.journal, &self.meta, listed.number)?;
            return self.journal.open(&name, WriteMode::Buffered);
        }
        let part = format!("{name}{PART_SUFFIX}");
        let kept = name + KEPT_SUFFIX;
        let directory = match listed.directory() {
            Some(day) => self.streams.create_directory(&day)?,
            None => self.journal.clone(),
        };
        remove_file(&directory, &part)?;
        if from > listed.begin() {
            directory.rename(&kept, &part)?;
            return directory.open(&part, WriteMode::Buffered);
        }
        remove_file(&directory, &kept)?;
        let file = directory.create(&part, WriteMode::Buffered)?;
        if listed.kind == Kind::Segment {
            let header = SegmentHeader::new(&self.meta, listed.number);
            file.write_at(0, &header.encode())?;
        }
        Ok(file)
    }

    /// Stops the transfer so that the next one can resume in the middle of a file. Snapshots and
    /// segments are verified once complete, so another peer may send the rest. Without this call,
    /// as after a crash, the whole file is sent again.
    pub fn pause(mut self) -> Result<(), StorageError> {
        let (Some(file), Some(next)) = (self.open.take(), self.next) else {
            return Ok(());
        };
        let listed = self.files[next.file as usize - 1];
        let is_verified = matches!(listed.kind, Kind::Snapshot | Kind::Segment);
        if !is_verified || self.is_last_segment(&listed) {
            return Ok(());
        }
        file.sync()?;
        drop(file);
        let name = listed.name();
        let part = format!("{name}{PART_SUFFIX}");
        let kept = name + KEPT_SUFFIX;
        remove_file(&self.journal, &kept)?;
        self.journal.rename(&part, &kept)?;
        self.journal.sync_directory()
    }

    /// Renames a complete, synced file to its final name.
    fn name(&self, listed: &FileEntry) -> Result<(), StorageError> {
        if self.is_last_segment(listed) {
            return Ok(());
        }
        let directory = match listed.directory() {
            Some(day) => self.streams.open_directory(&day)?,
            None => self.journal.clone(),
        };
        let name = listed.name();
        remove_file(&directory, &name)?;
        directory.rename(&format!("{name}{PART_SUFFIX}"), &name)?;
        directory.sync_directory()
    }

    /// Verifies the snapshots and stores the membership; the next start verifies the log. Returns
    /// false if the peer had nothing to transfer.
    pub fn finish(self) -> Result<bool, StateSyncError> {
        if self.next.is_some() {
            return Err(StateSyncError::Protocol("less data than it listed"));
        }
        if self.files.is_empty() {
            self.clear()?;
            return Ok(false);
        }
        let snapshots = self.files.iter().filter(|file| file.kind == Kind::Snapshot);
        for file in snapshots {
            let opened = SnapshotFile::open(&self.journal, file.number, self.meta.cluster_id);
            if let Err(damaged) = opened.and_then(|snapshot| snapshot.verify()) {
                // The next attempt transfers it again.
                remove_file(&self.journal, &file.name())?;
                return Err(damaged.into());
            }
        }
        // Snapshots do not contain the membership, and its last change may precede the transferred
        // log.
        let Ok((head, _)) = ListHead::ref_from_prefix(&self.list) else {
            unreachable!("a list that names files has a head");
        };
        let membership = head.membership();
        let mut hard_state = HardStateFile::open(&self.journal, &self.meta)?;
        let state = *hard_state.state();
        // The log buffer of an earlier run has nothing that this log is missing.
        hard_state.store(&HardState { membership, log_buffer_id: LogBufferId::ZERO, stopped_index: 0, ..state })?;
        self.journal.sync_directory()?;
        remove_file(&self.journal, MARKER_NAME)?;
        self.journal.sync_directory()?;
        Ok(true)
    }
}

/// Whether the journal has an unfinished state sync.
pub fn is_unfinished<S: Storage>(journal: &S) -> Result<bool, StorageError> {
    Ok(journal.list()?.iter().any(|name| name == MARKER_NAME))
}

fn is_log_file(name: &str) -> bool {
    let is_part = [PART_SUFFIX, KEPT_SUFFIX].iter().any(|end| name.ends_with(end));
    let is_whole = segment_number(name).is_some() || snapshot_index(name).is_some();
    is_part || is_whole || is_preparing_name(name) || name == SKIPPED_NAME || floor_index(name).is_some()
}
