//! Iterates over the batches of a journal: first from the segments, then from the log buffer.
//!
//! It is for tools that compare two journals or read beyond the last segment. It yields only
//! batches that have valid checksums and extend the log.

use super::journal_dir::OpenedJournal;
use crate::print::output::Failure;
use lockstep_journal::archive::LayeredStorage;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::{BatchView, LogPosition, LogTail};
use lockstep_pipeline::journal::read_fatal;

pub struct Cursor<'a> {
    opened: &'a OpenedJournal,
    reader: JournalReader<LayeredStorage>,
    tail: LogTail,
    /// True if the last batch came from the log buffer, which is then searched first.
    in_buffer: bool,
}

fn reader(opened: &OpenedJournal, from: LogTail) -> JournalReader<LayeredStorage> {
    opened.reader(ReadOptions { from, ..ReadOptions::ALL })
}

impl<'a> Cursor<'a> {
    pub fn new(opened: &'a OpenedJournal) -> Self {
        Self::after(opened, opened.first_tail())
    }

    pub fn after(opened: &'a OpenedJournal, tail: LogTail) -> Self {
        Self { opened, reader: reader(opened, tail), tail, in_buffer: false }
    }

    /// Continues after the batch `index`, or at the end of a shorter log.
    pub fn after_index(opened: &'a OpenedJournal, index: u64) -> Result<Self, Failure> {
        let found = reader(opened, opened.first_tail()).seek_index(index + 1).map_err(|e| read_fatal(&e))?;
        let mut cursor = Self::after(opened, *found.tail());
        // The rest may be only in the log buffer.
        while cursor.tail.index < index && cursor.next_batch()?.is_some() {}
        Ok(cursor)
    }

    /// The end of the last returned batch.
    pub fn tail(&self) -> &LogTail {
        &self.tail
    }

    /// The next batch. `None` where the log ends or breaks.
    pub fn next_batch(&mut self) -> Result<Option<BatchView<'_>>, Failure> {
        if self.in_buffer && self.buffered().is_some() {
            return Ok(self.take_buffered());
        }
        if self.in_buffer {
            self.reader = reader(self.opened, self.tail);
            self.in_buffer = false;
        }
        if self.reader.peek().map_err(|e| read_fatal(&e))?.is_none() {
            return Ok(self.take_buffered());
        }
        let batch = self.reader.next_batch().map_err(|e| read_fatal(&e))?;
        if let Some(batch) = &batch {
            self.tail = LogTail::after(&batch.header, batch.position);
        }
        Ok(batch)
    }

    fn take_buffered(&mut self) -> Option<BatchView<'a>> {
        let batch = self.buffered()?;
        self.tail = LogTail::after(&batch.header, batch.position);
        self.in_buffer = true;
        Some(batch)
    }

    fn buffered(&self) -> Option<BatchView<'a>> {
        let meta = &self.opened.meta;
        let buffer = self.opened.usable_log_buffer()?;
        let at = |position: LogPosition| {
            let batch = buffer.batch_at(position).ok()?;
            let follows = batch.header.follows(&self.tail, meta.cluster_id);
            follows.is_ok().then_some(batch)
        };
        let here = self.tail.position;
        at(here).or_else(|| at(here.next_segment(meta.segment_data_length)))
    }
}
