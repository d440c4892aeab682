//! The receiver's side: writes the pieces to its own folders.
//!
//! Until everything is there and verified, the journal has a file `filling`. A start that finds it asks for a new list, keeps the
//! files that are whole, and goes on with the others. A file gets its name when all of it is on the disk. After an orderly interruption a
//! long file goes on where it ended ([`Filling::pause`]). Only the last segment, into which the log goes on, is written in place: so
//! the highest one is always sent again.

use super::{ENTRY_LENGTH, HEAD_LENGTH, Kind, ListHead, Listed, PIECE_LENGTH, Piece, PieceAt};
use crate::LogBufferId;
use crate::folder::{
    HardState, HardStateError, HardStateFile, HardStateLoad, JournalMeta, SKIPPED_NAME,
};
use crate::position::BLOCK_LENGTH;
use crate::reader::{ReadError, oldest_index};
use crate::segment::{is_preparing_name, prepare_now, segment_file_length, segment_number};
use crate::snapshot::{SnapshotError, SnapshotFile, snapshot_index};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file};
use std::collections::BTreeSet;
use thiserror::Error;
use zerocopy::FromBytes;

const FILLING_NAME: &str = "filling";
/// Ends the name of a file that is not whole yet.
const PART_SUFFIX: &str = ".part";
/// The same of a file whose beginning is on the disk, as long as the file is.
const KEPT_SUFFIX: &str = ".kept";
/// A list of 400,000 files.
const LIST_LENGTH_MAX: u64 = 16 << 20;

/// Why the journal is not filled.
#[derive(Debug, Error)]
pub enum FillingError {
    #[error("the other node does not have these files any more")]
    Gone,
    #[error("the other node sent {0}, which makes no sense")]
    Senseless(&'static str),
    #[error("a file that was sent is damaged: {0}")]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    HardState(#[from] HardStateError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// How far a transfer is, in bytes of the listed files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Copied {
    pub done: u64,
    /// 0: there is no list yet.
    pub all: u64,
}

/// See the module. Its writes block.
#[derive(Debug)]
pub struct Filling<S: Storage> {
    journal: S,
    streams: S,
    meta: JournalMeta,
    list: Vec<u8>,
    /// `None`: nothing has come yet.
    list_length: Option<u64>,
    files: Vec<Listed>,
    /// How much of each file an interrupted transfer has left.
    held: Vec<u64>,
    /// The piece that must come next; `None`: everything is here.
    next: Option<PieceAt>,
    copied: Copied,
    /// The file that `next` belongs to, if a part of it came before.
    open: Option<S::File>,
    /// An earlier transfer was interrupted, and has left files.
    was_begun: bool,
}

impl<S: Storage> Filling<S> {
    /// Begins, if this journal has no batch and its node never had a vote. `streams`: the folder with the folders of trading days.
    /// The caller holds the journal's lock.
    pub fn begin(
        journal: &S,
        streams: &S,
        meta: &JournalMeta,
    ) -> Result<Option<Self>, FillingError> {
        let names = journal.list()?;
        let was_begun = is_begun(journal)?;
        let state = HardStateLoad::read(journal, meta)?.state;
        let has_past = state.vote != 0 || state.group.is_cluster();
        let has_snapshot = names.iter().any(|name| snapshot_index(name).is_some());
        // A node that started when nobody could help it has segments without a batch.
        if !was_begun && (has_past || has_snapshot || oldest_index(journal, meta)?.is_some()) {
            return Ok(None);
        }
        let filling = Self {
            journal: journal.clone(),
            streams: streams.clone(),
            meta: *meta,
            list: Vec::new(),
            list_length: None,
            files: Vec::new(),
            held: Vec::new(),
            next: Some(PieceAt::default()),
            copied: Copied::default(),
            open: None,
            was_begun,
        };
        if !was_begun {
            filling.clear()?;
        }
        Ok(Some(filling))
    }

    /// Whether this transfer goes on where an earlier one was interrupted.
    pub fn was_begun(&self) -> bool {
        self.was_begun
    }

    /// Leaves an empty journal.
    pub fn clear(&self) -> Result<(), StorageError> {
        for name in self.journal.list()?.iter().filter(|name| is_of_log(name)) {
            self.journal.delete(name)?;
        }
        self.journal.sync_folder()?;
        remove_file(&self.journal, FILLING_NAME)?;
        self.journal.sync_folder()
    }

    /// The piece that must come next; `None`: there is no further one.
    pub fn wanted(&self) -> Option<PieceAt> {
        self.next
    }

    /// The piece to ask for after `asked`, before that one is here. `None`: there is no further one, or only the rest of the list says
    /// which.
    pub fn wanted_after(&self, asked: PieceAt) -> Option<PieceAt> {
        let place = usize::try_from(asked.file).ok()?;
        let length = match place {
            0 => self.list_length?,
            _ => self.files.get(place - 1)?.length,
        };
        let offset = asked.offset + PIECE_LENGTH as u64;
        if offset < length {
            return Some(PieceAt { offset, ..asked });
        }
        // Before the list is whole, there are no files.
        let is_missing = |at: &usize| self.held[*at] < self.files[*at].length;
        let at = (place..self.files.len()).find(is_missing)?;
        Some(PieceAt {
            file: at as u64 + 1,
            offset: self.held[at],
            ..asked
        })
    }

    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    pub fn copied(&self) -> Copied {
        self.copied
    }

    /// Takes the piece that [`Self::wanted`] names.
    pub fn take(&mut self, piece: &Piece) -> Result<(), FillingError> {
        let Some(mut wanted) = self.next else {
            return Err(FillingError::Senseless("a piece too many"));
        };
        if self.list_length.is_none() {
            wanted.list = piece.at.list;
        }
        if piece.at != wanted {
            return Err(FillingError::Gone);
        }
        match wanted.file {
            0 => self.take_list(piece)?,
            file => self.write(file as usize - 1, piece)?,
        }
        self.next = self.wanted_after(wanted);
        Ok(())
    }

    fn take_list(&mut self, piece: &Piece) -> Result<(), FillingError> {
        let end = piece.at.offset + piece.bytes.len() as u64;
        let is_possible = piece.length <= LIST_LENGTH_MAX
            && end == piece.length.min(piece.at.offset + PIECE_LENGTH as u64)
            && self.list_length.is_none_or(|length| length == piece.length);
        if !is_possible {
            return Err(FillingError::Senseless("a list of files"));
        }
        self.list_length = Some(piece.length);
        self.list.extend_from_slice(&piece.bytes);
        if end < piece.length || end == 0 {
            return Ok(());
        }
        let entries = self.list.get(HEAD_LENGTH..).unwrap_or_default();
        let files = entries.chunks(ENTRY_LENGTH).map(|entry| {
            let whole = entry.len() == ENTRY_LENGTH;
            let listed = whole.then(|| Listed::decode(entry)).flatten();
            listed.filter(|file| file.kind != Kind::Segment || self.is_segment(file))
        });
        let files: Option<Vec<_>> = files.collect();
        self.files = files.ok_or(FillingError::Senseless("a list of files"))?;
        if !self.was_begun {
            let mark = self.journal.create(FILLING_NAME, WriteMode::Buffered)?;
            mark.sync()?;
            self.journal.sync_folder()?;
        }
        self.remove_unneeded()?;
        let held = self.files.iter().map(|file| self.held(file));
        self.held = held.collect::<Result<_, _>>()?;
        self.copied = Copied {
            done: self.held.iter().sum(),
            all: self.files.iter().map(|file| file.length).sum(),
        };
        Ok(())
    }

    /// Removes files of an interrupted transfer that are not listed any more, or perhaps not whole.
    fn remove_unneeded(&self) -> Result<(), StorageError> {
        let names = self.journal.list()?;
        let highest = names.iter().filter_map(|name| segment_number(name)).max();
        let listed = self.files.iter().filter(|file| file.folder().is_none());
        let listed: BTreeSet<_> = listed.map(Listed::name).collect();
        let is_kept = |name: &String| {
            let whole = name.strip_suffix(KEPT_SUFFIX).unwrap_or(name);
            listed.contains(whole) && (highest.is_none() || segment_number(name) != highest)
        };
        for name in names.iter().filter(|name| is_of_log(name)) {
            if !is_kept(name) {
                self.journal.delete(name)?;
            }
        }
        self.journal.sync_folder()
    }

    fn is_segment(&self, file: &Listed) -> bool {
        let length = segment_file_length(self.meta.segment_data_length);
        (BLOCK_LENGTH..=length).contains(&file.length) && file.number < u64::MAX / length
    }

    /// How much of the file an interrupted transfer has left, or all of it if nothing must be sent.
    fn held(&self, file: &Listed) -> Result<u64, StorageError> {
        let begin = file.begin();
        // A segment without data needs nothing but its header, which the next start writes.
        if begin >= file.length {
            return Ok(file.length);
        }
        // The records that a replay leaves out are the only file that changes after it is whole.
        if !self.was_begun || file.kind == Kind::Skipped || self.is_last_segment(file) {
            return Ok(begin);
        }
        let folder = match file.folder() {
            Some(day) => self.streams.open_folder(day),
            None => Ok(self.journal.clone()),
        };
        let folder = match folder {
            Err(StorageError::NotFound { .. }) => return Ok(begin),
            opened => opened?,
        };
        let length = |name: &str| match folder.examine(name) {
            Ok(facts) => Ok(facts.length),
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

    /// The log goes on in this segment, which needs zeros after its content.
    fn is_last_segment(&self, file: &Listed) -> bool {
        let whole = segment_file_length(self.meta.segment_data_length);
        file.kind == Kind::Segment && file.length < whole
    }

    fn write(&mut self, at: usize, piece: &Piece) -> Result<(), FillingError> {
        let listed = self.files[at];
        let length = piece.bytes.len() as u64;
        let end = piece.at.offset + length;
        if end != listed.length.min(piece.at.offset + PIECE_LENGTH as u64) {
            return Err(FillingError::Senseless("a piece of a file"));
        }
        let file = match self.open.take() {
            Some(file) => file,
            None => self.create(&listed, piece.at.offset)?,
        };
        file.write_at(piece.at.offset, &piece.bytes)?;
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

    /// `from`: where the first piece of this transfer begins.
    fn create(&self, listed: &Listed, from: u64) -> Result<S::File, StorageError> {
        let name = listed.name();
        if self.is_last_segment(listed) {
            remove_file(&self.journal, &name)?;
            prepare_now(&self.journal, &self.meta, listed.number)?;
            return self.journal.open(&name, WriteMode::Buffered);
        }
        let (part, kept) = (format!("{name}{PART_SUFFIX}"), name + KEPT_SUFFIX);
        let folder = match listed.folder() {
            Some(day) => self.streams.create_folder(day)?,
            None => self.journal.clone(),
        };
        remove_file(&folder, &part)?;
        if from > listed.begin() {
            folder.rename(&kept, &part)?;
            return folder.open(&part, WriteMode::Buffered);
        }
        remove_file(&folder, &kept)?;
        let file = folder.create(&part, WriteMode::Buffered)?;
        if listed.kind == Kind::Segment {
            let header = self.meta.segment_header(listed.number);
            file.write_at(0, &header.encode())?;
        }
        Ok(file)
    }

    /// Ends this transfer so that the next one can go on in the middle of a file. The content of snapshots and segments is verified when
    /// they are whole, so another node may send the rest. Without this call, as after a crash, the file is sent again.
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
        let (part, kept) = (format!("{name}{PART_SUFFIX}"), name + KEPT_SUFFIX);
        remove_file(&self.journal, &kept)?;
        self.journal.rename(&part, &kept)?;
        self.journal.sync_folder()
    }

    /// Gives a file its name, because all of it is on the disk.
    fn name(&self, listed: &Listed) -> Result<(), StorageError> {
        if self.is_last_segment(listed) {
            return Ok(());
        }
        let folder = match listed.folder() {
            Some(day) => self.streams.open_folder(day)?,
            None => self.journal.clone(),
        };
        let name = listed.name();
        remove_file(&folder, &name)?;
        folder.rename(&format!("{name}{PART_SUFFIX}"), &name)?;
        folder.sync_folder()
    }

    /// Verifies the snapshots; the next start verifies the log. Returns false if the other node had nothing to offer.
    pub fn finish(self) -> Result<bool, FillingError> {
        if self.next.is_some() {
            return Err(FillingError::Senseless("less than it listed"));
        }
        if self.files.is_empty() {
            self.clear()?;
            return Ok(false);
        }
        let snapshots = self.files.iter().filter(|file| file.kind == Kind::Snapshot);
        for file in snapshots {
            let opened = SnapshotFile::open(&self.journal, file.number, self.meta.cluster_id);
            if let Err(damaged) = opened.and_then(|snapshot| snapshot.verify()) {
                // The next attempt gets it again.
                remove_file(&self.journal, &file.name())?;
                return Err(damaged.into());
            }
        }
        // A snapshot has no members, and the log may name them only before it begins here.
        let Ok((head, _)) = ListHead::ref_from_prefix(&self.list) else {
            unreachable!("a list that names files has a head");
        };
        let group = head.membership();
        let mut hard_state = HardStateFile::open(&self.journal, &self.meta)?;
        let state = *hard_state.state();
        // The log buffer of an earlier start has nothing that this log lacks.
        hard_state.store(&HardState {
            group,
            log_buffer_id: LogBufferId::ZERO,
            stopped_index: 0,
            ..state
        })?;
        self.journal.sync_folder()?;
        remove_file(&self.journal, FILLING_NAME)?;
        self.journal.sync_folder()?;
        Ok(true)
    }
}

/// Whether the journal has only a part of what it needs from another node.
pub fn is_begun<S: Storage>(journal: &S) -> Result<bool, StorageError> {
    Ok(journal.list()?.iter().any(|name| name == FILLING_NAME))
}

fn is_of_log(name: &str) -> bool {
    let is_part = [PART_SUFFIX, KEPT_SUFFIX]
        .iter()
        .any(|end| name.ends_with(end));
    let is_whole = segment_number(name).is_some() || snapshot_index(name).is_some();
    is_part || is_whole || is_preparing_name(name) || name == SKIPPED_NAME
}
