//! Applies the decisions of recovery and syncs the result. It can be interrupted and repeated at
//! any point.

use super::Recovery;
use super::remains::SEARCH_LENGTH;
use super::ring::Ring;
use crate::LogPosition;
use crate::directory::JournalMeta;
use crate::log_buffer::LogBufferImage;
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::segment_number;
use crate::segment::{SegmentHeader, prepare_now, segment_file_length, segment_name};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, read_tolerant, write_tolerant};
use crate::writer::WRITE_LENGTH_MAX;

const COPY_LENGTH: u64 = 256 << 10;
/// Maximum number of `.cut` files per position. Beyond that, truncated bytes are not saved.
const CUT_FILES_MAX: u32 = 16;
/// The writer leaves a segment only after the previous one is synced. So these may be unsynced: the
/// tail's segment, the one before, and one as a margin.
const UNSYNCED_SEGMENTS_MAX: u64 = 3;

/// The result of [`Recovery::apply`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// The file with the truncated bytes; `None` if nothing was truncated, or if there was no space
    /// for the file.
    pub cut_file: Option<String>,
    /// All segments below this number exist.
    pub prepared: u64,
}

impl Recovery {
    /// Repairs, extends and truncates the segments as decided, and syncs them. `log_buffer` must be
    /// the same as in [`super::recover`].
    pub fn apply<S: Storage>(
        &self,
        storage: &S,
        meta: &JournalMeta,
        log_buffer: Option<LogBufferImage<'_>>,
    ) -> Result<Applied, StorageError> {
        self.repair_segments(storage, meta)?;
        let prepared = self.make_segments(storage, meta)?;
        for gap in &self.gaps {
            for_each_segment(storage, meta, gap.position, gap.length, zero)?;
        }
        self.rewrite(storage, meta, log_buffer)?;
        let cut_file = match &self.cut {
            Some(cut) => {
                let name = keep(storage, meta, cut.position, cut.length)?;
                // The next start may search only near the tail. So that part is zeroed last, when the rest is synced.
                let search_end = self.tail.position.plus(SEARCH_LENGTH);
                // The near part is empty if the cut begins beyond the search.
                let near = search_end.0.saturating_sub(cut.position.0).min(cut.length);
                for_each_segment(storage, meta, cut.position.plus(near), cut.length - near, zero)?;
                for_each_segment(storage, meta, cut.position, near, zero)?;
                name
            }
            None => None,
        };
        self.sync_end(storage, meta)?;
        storage.sync_directory()?;
        Ok(Applied { cut_file, prepared })
    }

    /// Syncs the end of the log. A run without synced writes may have left it unsynced, and from now on it counts as
    /// committed.
    fn sync_end<S: Storage>(&self, storage: &S, meta: &JournalMeta) -> Result<(), StorageError> {
        let last = self.tail.position.segment(meta.segment_data_length);
        for number in last.saturating_sub(UNSYNCED_SEGMENTS_MAX - 1)..=last {
            match storage.open(&segment_name(number), WriteMode::Buffered) {
                Err(StorageError::NotFound { .. }) => {}
                other => other?.sync()?,
            }
        }
        Ok(())
    }

    fn repair_segments<S: Storage>(&self, storage: &S, meta: &JournalMeta) -> Result<(), StorageError> {
        for &number in &self.segments_to_repair {
            let file = storage.open(&segment_name(number), WriteMode::Buffered)?;
            file.set_length(segment_file_length(meta.segment_data_length))?;
            file.write_at(0, &SegmentHeader::new(meta, number).encode())?;
            file.sync()?;
        }
        Ok(())
    }

    /// Creates missing segments up to that of the tail. Returns how many segments exist, from 0 on.
    fn make_segments<S: Storage>(&self, storage: &S, meta: &JournalMeta) -> Result<u64, StorageError> {
        let names = storage.list()?;
        let there: Vec<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
        let tail = self.tail.position.segment(meta.segment_data_length);
        let first = self.rewrites.first().map_or(tail, |r| r.position.segment(meta.segment_data_length));
        for number in (first..=tail).filter(|number| !there.contains(number)) {
            prepare_now(storage, meta, number)?;
        }
        Ok(there.into_iter().max().unwrap_or(0).max(tail) + 1)
    }

    fn rewrite<S: Storage>(
        &self,
        storage: &S,
        meta: &JournalMeta,
        log_buffer: Option<LogBufferImage<'_>>,
    ) -> Result<(), StorageError> {
        let Some(image) = log_buffer else {
            return Ok(());
        };
        let ring = Ring { image };
        for rewrite in &self.rewrites {
            for_each_segment(storage, meta, rewrite.position, rewrite.length, |file, piece| {
                write_tolerant(file, piece.offset, &ring.bytes(piece.position, piece.length))
            })?;
        }
        Ok(())
    }
}

/// Reads the log's bytes on disk from `begin` to `end`, with gaps.
pub(crate) fn read_log<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    begin: LogPosition,
    end: LogPosition,
) -> Result<Vec<u8>, StorageError> {
    let mut bytes = vec![0; (end.0 - begin.0) as usize];
    for_each_segment(storage, meta, begin, end.0 - begin.0, |file, piece| {
        let at = (piece.position.0 - begin.0) as usize;
        read(storage, meta, file, piece, &mut bytes[at..at + piece.length as usize])
    })?;
    Ok(bytes)
}

/// Reads `piece` of its segment `file` into `target`. Unreadable blocks appear as their pattern.
fn read<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    file: &S::File,
    piece: Piece,
    target: &mut [u8],
) -> Result<(), StorageError> {
    match file.read_at(piece.offset, target) {
        Err(error) if error.is_media_error() => {}
        read => return read.map(drop),
    }
    // Through the page cache, the intact neighbours of a bad sector may fail too.
    let direct = storage.open_to_read(&segment_name(piece.position.segment(meta.segment_data_length)))?;
    let skip = (piece.offset % BLOCK_LENGTH) as usize;
    let mut blocks = AlignedBuffer::new((skip + target.len()).next_multiple_of(BLOCK_LENGTH as usize));
    read_tolerant(&direct, piece.offset - skip as u64, blocks.get_mut())?;
    target.copy_from_slice(&blocks.get_mut()[skip..][..target.len()]);
    Ok(())
}

/// A range of the log within one segment.
#[derive(Clone, Copy)]
pub(super) struct Piece {
    position: LogPosition,
    /// Offset in the segment's file.
    offset: u64,
    length: u64,
}

/// Calls `work` for ranges of at most [`COPY_LENGTH`]. Opens and syncs each segment that exists.
pub(super) fn for_each_segment<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    position: LogPosition,
    length: u64,
    mut work: impl FnMut(&S::File, Piece) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let data_length = meta.segment_data_length;
    let end = position.plus(length);
    let mut at = position;
    while at < end {
        let segment_end = at.next_segment(data_length).min(end);
        match storage.open(&segment_name(at.segment(data_length)), WriteMode::Buffered) {
            // After the end of the log a segment may be missing. Then there is nothing to do in it.
            Err(StorageError::NotFound { .. }) => at = segment_end,
            other => {
                let file = other?;
                while at < segment_end {
                    let length = COPY_LENGTH.min(segment_end.0 - at.0);
                    let offset = BLOCK_LENGTH + at.offset_in_segment(data_length);
                    work(&file, Piece { position: at, offset, length })?;
                    at = at.plus(length);
                    // A sync follows every `WRITE_LENGTH_MAX` bytes. After a power loss, a longer unsynced range would
                    // not look like a torn write.
                    let has_crossed_write_limit = (at.0 - position.0) % WRITE_LENGTH_MAX < length;
                    if has_crossed_write_limit {
                        file.sync()?;
                    }
                }
                file.sync()?;
            }
        }
    }
    Ok(())
}

pub(super) fn zero<F: StorageFile>(file: &F, piece: Piece) -> Result<(), StorageError> {
    write_tolerant(file, piece.offset, &vec![0; piece.length as usize])
}

/// Saves the bytes that will be zeroed to a `.cut` file and returns its name. A full disk must not
/// prevent recovery, so it returns `None` then.
pub(super) fn keep<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    position: LogPosition,
    length: u64,
) -> Result<Option<String>, StorageError> {
    create_cut_file(storage, position, |target| {
        for_each_segment(storage, meta, position, length, |file, piece| {
            let mut bytes = vec![0; piece.length as usize];
            read(storage, meta, file, piece, &mut bytes)?;
            target.write_at(piece.position.0 - position.0, &bytes)
        })
    })
}

/// Creates the next `.cut` file for `position`, has `fill` write it, and syncs it. `None`: there is no space for it.
pub(super) fn create_cut_file<S: Storage>(
    storage: &S,
    position: LogPosition,
    fill: impl FnOnce(&S::File) -> Result<(), StorageError>,
) -> Result<Option<String>, StorageError> {
    for number in 0..CUT_FILES_MAX {
        let name = format!("{:020}.{number}.cut", position.0);
        let target = match storage.create(&name, WriteMode::Buffered) {
            Err(StorageError::Exists { .. }) => continue,
            Err(StorageError::NoSpace { .. }) => return Ok(None),
            other => other?,
        };
        return match fill(&target).and_then(|()| target.sync()) {
            Ok(()) => Ok(Some(name)),
            Err(StorageError::NoSpace { .. }) => storage.delete(&name).map(|()| None),
            Err(error) => Err(error),
        };
    }
    Ok(None)
}
