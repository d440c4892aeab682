//! The committed log, from the log buffer or else from the segments. It holds neither, so trading and retention never
//! wait.

use lockstep_journal::directory::JournalMeta;
use lockstep_journal::log_buffer::{LossyReader, Overrun};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::Storage;
use lockstep_journal::{BATCH_LENGTH_MAX, BatchView, LogBuffer, LogTail};
use lockstep_pipeline::journal::read_fatal;
use lockstep_runtime::counters::Counter;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::sync::Arc;

/// Where a node's log is.
#[derive(Clone, Debug)]
pub struct Log<S> {
    pub journal: S,
    pub meta: JournalMeta,
    pub buffer: Arc<LogBuffer>,
}

#[derive(Debug)]
pub(super) struct Source<S: Storage> {
    log: Log<S>,
    tail: LogTail,
    ring: LossyReader,
    /// Only while it lags: the reader, and the batch up to which it reads without refreshing its view of the files.
    segments: Option<(JournalReader<S>, u64)>,
    segment_batches: Counter,
}

impl<S: Storage> Source<S> {
    pub fn new(log: Log<S>, tail: LogTail, segment_batches: Counter) -> Self {
        Self { ring: LossyReader::new(Arc::clone(&log.buffer)), log, tail, segments: None, segment_batches }
    }

    /// The end of the last batch that was read.
    pub fn tail(&self) -> &LogTail {
        &self.tail
    }

    /// Passes the next batch to `apply`, unless it comes after the committed batch `until` or cannot be read yet.
    /// Returns whether it did.
    pub fn next(&mut self, until: u64, apply: impl FnOnce(&BatchView<'_>) -> Result<(), Fatal>) -> Result<bool, Fatal> {
        if self.tail.index >= until {
            return Ok(false);
        }
        if self.segments.is_none() || self.is_well_within_ring() {
            match self.ring.next_committed(&self.tail) {
                Ok(None) => return Ok(false),
                Ok(Some(batch)) => {
                    self.segments = None;
                    self.tail = LogTail::after(&batch.header, batch.position);
                    return apply(&batch).map(|()| true);
                }
                Err(Overrun) => {}
            }
        }
        self.next_from_segments(until, apply)
    }

    /// Returning to the ring at its very end would only lead to the next overrun.
    fn is_well_within_ring(&self) -> bool {
        let buffer = &self.log.buffer;
        let lag = buffer.published_position().0.saturating_sub(self.tail.position.0);
        lag <= buffer.identity().ring_length / 2
    }

    fn next_from_segments(
        &mut self,
        until: u64,
        apply: impl FnOnce(&BatchView<'_>) -> Result<(), Fatal>,
    ) -> Result<bool, Fatal> {
        let Log { journal, meta, buffer } = &self.log;
        let from = self.tail;
        // The batch ends before this position, even after the gap at the end of a segment.
        let end_max = buffer.commit_position().min(from.position.plus(2 * BATCH_LENGTH_MAX));
        // A reader that existed before may have cached an incomplete write.
        let must_exist = self.segments.is_none() && buffer.durable_position() >= end_max;
        let (reader, limit) = self.segments.get_or_insert_with(|| {
            let options = ReadOptions { from, ..ReadOptions::ALL };
            (JournalReader::concurrent(journal.clone(), meta, options), until)
        });
        if from.index >= *limit {
            *limit = until;
        }
        if let Some(batch) = reader.next_committed(*limit).map_err(|e| read_fatal(&e))? {
            self.segment_batches.add(1);
            self.tail = LogTail::after(&batch.header, batch.position);
            return apply(&batch).map(|()| true);
        }
        self.segments = None;
        if must_exist {
            let what = format!("batch {} was trimmed from the journal, or is damaged", from.index + 1);
            return Err(Fatal::new(ExitCode::JournalDamaged, what));
        }
        Ok(false)
    }
}
