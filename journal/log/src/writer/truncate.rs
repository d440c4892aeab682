//! The writer's part in truncating uncommitted batches (`log_buffer/truncation.rs`).
//!
//! Writes of the old end must finish before the zeros are written, and new batches must come after the zeros. The zeros
//! are written from the old end backwards, so a power loss leaves a prefix of the old log and one torn write.

use super::{JournalError, JournalWriter, WRITE_LENGTH_MAX, ZEROS_SYNC_TOKEN, ZEROS_TOKEN};
use crate::LogPosition;
use crate::log_buffer::Step;
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::segment_name;
use crate::storage::{LogBytes, Storage, WriteLane};

/// The dropped batches that the segments still have.
#[derive(Debug)]
pub(super) struct Dropped<F> {
    /// The blocks from the first dropped batch to this position are still to be submitted.
    end: LogPosition,
    /// The last write of zeros, until it is on disk.
    write: Option<(F, Zeros)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Zeros {
    InFlight,
    Unsynced,
}

impl<F> Dropped<F> {
    /// Handles the completion of a write of zeros, or of its sync.
    pub(super) fn handle_completion(&mut self, needs_sync: bool) {
        match &mut self.write {
            Some((_, zeros)) if needs_sync => *zeros = Zeros::Unsynced,
            _ => self.write = None,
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
            Step::Zeroed => self.write_zeros(first_dropped.block_floor()),
            _ => Ok(0),
        }
    }

    fn rewind(&mut self, end: LogPosition, first_dropped: LogPosition) {
        let dropped = Dropped { end: self.submitted.block_ceil(), write: None };
        self.dropped = (self.submitted > first_dropped).then_some(dropped);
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

    /// Takes the next step in zeroing the dropped batches, backwards to `first`, the block of the first one. Each write
    /// is on disk before the next begins. Returns the work count.
    fn write_zeros(&mut self, first: LogPosition) -> Result<usize, JournalError> {
        let Some(lane) = &mut self.lane else {
            return Ok(0);
        };
        match &mut self.dropped {
            Some(Dropped { write: Some((_, Zeros::InFlight)), .. }) => return Ok(0),
            Some(Dropped { write: Some((file, zeros)), .. }) => {
                lane.submit_sync(file, ZEROS_SYNC_TOKEN).map_err(JournalError::Write)?;
                *zeros = Zeros::InFlight;
            }
            Some(Dropped { end, write }) if *end > first => {
                let number = LogPosition(end.0 - 1).segment(self.data_length);
                let earliest = LogPosition(number * self.data_length).max(first);
                let begin = LogPosition(end.0 - (end.0 - earliest.0).min(WRITE_LENGTH_MAX));
                // A segment has one writer. If this one has it open, it is opened again after the zeros.
                let open = [&mut self.current, &mut self.next].into_iter();
                let mut open = open.filter_map(|s| s.take_if(|s| s.number == number));
                let file = match open.next() {
                    Some(segment) => segment.file,
                    None => self.storage.open(&segment_name(number), self.mode).map_err(JournalError::Write)?,
                };
                let offset = BLOCK_LENGTH + begin.offset_in_segment(self.data_length);
                let bytes = LogBytes::new(&self.buffer, begin, end.0 - begin.0);
                lane.submit_write(&file, offset, bytes, ZEROS_TOKEN).map_err(JournalError::Write)?;
                *end = begin;
                *write = Some((file, Zeros::InFlight));
            }
            _ => {
                self.dropped = None;
                self.buffer.truncation().advance_to(Step::None);
            }
        }
        Ok(1)
    }
}
