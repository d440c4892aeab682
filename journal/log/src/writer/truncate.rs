//! The writer's part in truncating uncommitted batches (`log_buffer/truncation.rs`).
//!
//! Writes of the old end must finish before the zeros are written, and new batches must come after the zeros.

use super::{JournalError, JournalWriter, ZEROS_SYNC_TOKEN, ZEROS_TOKEN};
use crate::LogPosition;
use crate::log_buffer::Step;
use crate::position::BLOCK_LENGTH;
use crate::segment::segment_name;
use crate::storage::{LogBytes, Storage, StorageFile, WriteLane, WriteMode};

/// The state of the first dropped header while it is overwritten with zeros.
#[derive(Debug)]
pub(super) enum Dropped<F> {
    /// Its segment on disk may contain it.
    Stored,
    Zeroing(F),
    Zeroed(F),
    Syncing(F),
    /// The zeros are on disk.
    Gone,
}

impl<F: StorageFile> Dropped<F> {
    /// Returns the state after the operation with `token` has completed.
    pub(super) fn after(self, token: u64) -> Self {
        match (self, token) {
            (Self::Zeroing(file), ZEROS_TOKEN) => Self::Zeroed(file),
            (Self::Syncing(_), ZEROS_SYNC_TOKEN) => Self::Gone,
            (other, _) => other,
        }
    }
}

impl<S: Storage> JournalWriter<S> {
    /// One duty cycle during a truncation.
    pub(super) fn truncate(&mut self) -> Result<usize, JournalError> {
        let truncation = self.buffer.truncation();
        let step = truncation.step();
        let end = truncation.end();
        let first_dropped = truncation.first_dropped();
        match step {
            Step::Wanted if self.in_flight.is_empty() && self.retiring.is_none() => {
                self.rewind(end, first_dropped);
                self.buffer.truncation().advance_to(Step::Quiet);
                Ok(1)
            }
            Step::Zeroed => self.write_zeros(first_dropped),
            _ => Ok(0),
        }
    }

    fn rewind(&mut self, end: LogPosition, first_dropped: LogPosition) {
        // A header counts as stored even if only a part of its batch was submitted.
        self.dropped = (self.submitted > first_dropped).then_some(Dropped::Stored);
        self.submitted = self.submitted.min(end);
        self.seen = self.submitted;
        self.held_cycles = 0;
        self.buffer.lower_durable(end);
        let number = self.submitted.segment(self.data_length);
        if self.current.as_ref().is_some_and(|s| s.number > number) {
            // Everything in the current segment is dropped. The previous one will be opened again.
            self.current = None;
            self.next = None;
        }
    }

    fn write_zeros(&mut self, first_dropped: LogPosition) -> Result<usize, JournalError> {
        let Some(lane) = &mut self.lane else {
            return Ok(0);
        };
        match self.dropped.take() {
            Some(Dropped::Stored) => {
                let number = first_dropped.segment(self.data_length);
                // A segment has one writer. If this one has it open, it is opened again after the zeros.
                let open = [&mut self.current, &mut self.next].into_iter();
                let mut open = open.filter_map(|s| s.take_if(|s| s.number == number));
                let file = match open.next() {
                    Some(segment) => segment.file,
                    None => {
                        let opened = self.storage.open(&segment_name(number), self.mode);
                        opened.map_err(JournalError::Write)?
                    }
                };
                let begin = first_dropped.block_floor();
                let offset = BLOCK_LENGTH + begin.offset_in_segment(self.data_length);
                let bytes = LogBytes::new(&self.buffer, begin, BLOCK_LENGTH);
                lane.submit_write(&file, offset, bytes, ZEROS_TOKEN).map_err(JournalError::Write)?;
                self.dropped = Some(Dropped::Zeroing(file));
                Ok(1)
            }
            Some(Dropped::Zeroed(file)) if self.mode != WriteMode::DirectSync => {
                lane.submit_sync(&file, ZEROS_SYNC_TOKEN).map_err(JournalError::Write)?;
                self.dropped = Some(Dropped::Syncing(file));
                Ok(1)
            }
            None | Some(Dropped::Gone | Dropped::Zeroed(_)) => {
                self.buffer.truncation().advance_to(Step::None);
                Ok(1)
            }
            waiting => {
                self.dropped = waiting;
                Ok(0)
            }
        }
    }
}
