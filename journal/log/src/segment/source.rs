//! Finds the data of a segment by its number, and maps one segment at a time. Reader, recovery and `verify` use it.

use super::open_end::OpenEnd;
use super::{is_full, map_segment, segment_number};
use crate::LogPosition;
use crate::primitives::position::BLOCK_LENGTH;
use crate::storage::{Storage, StorageBytes, StorageError};

/// Reads the bytes of one segment after another. At most one segment is mapped at a time, which limits the memory for a
/// journal of any length.
#[derive(Debug)]
pub struct SegmentSource<S: Storage> {
    storage: S,
    data_length: u64,
    mapped: Option<(u64, StorageBytes)>,
    /// Reads segments that may still be written, if the journal is in use.
    open_end: Option<OpenEnd<S>>,
}

impl<S: Storage> SegmentSource<S> {
    /// Creates a source that maps every segment. `data_length` is the bytes of log per segment.
    pub fn new(storage: S, data_length: u64) -> Self {
        Self { storage, data_length, mapped: None, open_end: None }
    }

    /// Reads a journal while another thread or process writes to it, without delaying the writer.
    pub fn concurrent(storage: S, data_length: u64) -> Self {
        Self { open_end: Some(OpenEnd::new()), ..Self::new(storage, data_length) }
    }

    /// The journal directory.
    pub fn storage(&self) -> &S {
        &self.storage
    }

    /// Bytes of log per segment.
    pub fn data_length(&self) -> u64 {
        self.data_length
    }

    /// Numbers of all existing segments, ascending.
    pub fn numbers(&self) -> Result<Vec<u64>, StorageError> {
        let mut numbers: Vec<u64> = self.storage.list()?.iter().filter_map(|name| segment_number(name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Returns the whole file of segment `number` with its header block; `None` if it does not exist.
    pub fn file(&mut self, number: u64) -> Result<Option<&[u8]>, StorageError> {
        if !matches!(&self.mapped, Some((mapped, _)) if *mapped == number) {
            // The old mapping is removed first, so that there are never two.
            self.mapped = None;
            match map_segment(&self.storage, number, self.last()?) {
                Err(StorageError::NotFound { .. }) => return Ok(None),
                bytes => self.mapped = Some((number, bytes?)),
            }
        }
        Ok(self.mapped.as_ref().map(|(_, bytes)| &bytes[..]))
    }

    /// Whether a block of the mapped segment could not be read; see [`StorageBytes::has_failed`].
    #[inline]
    pub fn has_failed(&self) -> bool {
        self.mapped.as_ref().is_some_and(|(_, bytes)| bytes.has_failed())
    }

    fn last(&self) -> Result<u64, StorageError> {
        Ok(self.numbers()?.last().copied().unwrap_or(0))
    }

    /// Returns the log's bytes from `position` to the end of its segment or, if the segment may still be written, at
    /// least to the end of the batch there. They are fewer, or none, if the file is shorter or does not exist.
    pub fn log(&mut self, position: LogPosition) -> Result<&[u8], StorageError> {
        let data_length = self.data_length;
        let number = position.segment(data_length);
        let begin = BLOCK_LENGTH + position.offset_in_segment(data_length);
        let end = BLOCK_LENGTH + data_length;
        if !self.may_be_written(number)? {
            let file = self.file(number)?.unwrap_or_default();
            let end = file.len().min(end as usize);
            return Ok(file.get(begin as usize..end).unwrap_or_default());
        }
        let Some(open_end) = &mut self.open_end else {
            return Ok(&[]);
        };
        let bytes = open_end.from(&self.storage, number, begin)?;
        Ok(&bytes[..bytes.len().min((end - begin) as usize)])
    }

    /// Whether the writer may still write to segment `number`.
    #[inline(always)]
    fn may_be_written(&self, number: u64) -> Result<bool, StorageError> {
        match &self.open_end {
            None => Ok(false),
            // A segment that was opened for direct reads is read that way to its end.
            Some(open_end) if open_end.number() == Some(number) => Ok(true),
            Some(_) if matches!(&self.mapped, Some((mapped, _)) if *mapped == number) => Ok(false),
            Some(_) => Ok(!is_full(number, self.last()?)),
        }
    }

    /// Discards cached data, so that the next call reads the file again: a journal in use grows.
    pub fn refresh(&mut self) {
        self.mapped = None;
        if let Some(open_end) = &mut self.open_end {
            open_end.invalidate();
        }
    }
}
