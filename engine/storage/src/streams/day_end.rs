//! Completes a trading day's stream directory, and finds the days that a crash left incomplete.

use super::retention::{date_of, days, prune};
use super::{DayStreams, stream_fatal};
use crate::stream_agent::StreamStore;
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::{DayEnd, StreamDay};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_runtime::fatal::Fatal;

impl<S: Storage> DayStreams<S> {
    /// Whether the day's end is yet to be recorded before `next` begins.
    pub(super) fn must_end_before(&self, next: StreamDay) -> bool {
        self.directory.is_some() && self.day != next && !self.has_ended
    }

    /// Closes at most `streams_max` streams of the day before `next`. After the last one it records what was sent, for
    /// clients that request it.
    pub(super) fn end_day(&mut self, next: StreamDay, streams_max: usize) -> Result<(), Fatal> {
        StreamStore::flush(self)?;
        let directory = self.open_directory()?;
        let Some(marks) = self.writer.end_streams(streams_max).map_err(|e| stream_fatal(&e))? else {
            return Ok(());
        };
        DayEnd::record(&directory, self.boot_id, marks).map_err(|e| stream_fatal(&e.into()))?;
        self.has_ended = true;
        if let Some(keep) = &self.keep {
            // A failure only wastes space. A disk fault soon surfaces elsewhere.
            let _ = prune(&self.root, keep, &next.directory());
        }
        Ok(())
    }

    /// Ends a replay. Removes the directories of trading days after the current one, which are not in
    /// the log and would be mistaken for the current one. If the log was only lagging, they are
    /// rewritten later. A log without a day removes nothing, unless it `has_lost_days`.
    pub fn remove_later_days(&self, has_lost_days: bool) -> Result<(), Fatal> {
        let current = self.day.directory();
        let days = days(&self.root).map_err(|e| storage_fatal(&e))?;
        let is_dated = date_of(&current).is_some();
        let mut later = days.iter().filter(|day| if is_dated { **day > current } else { has_lost_days });
        later.try_for_each(|day| self.root.remove_directory(day)).map_err(|e| storage_fatal(&e))
    }

    /// Returns the days before `current` whose files a crash has left incomplete, oldest first. Call it before a
    /// replay.
    pub fn incomplete_days(&self, current: StreamDay) -> Result<Vec<String>, Fatal> {
        let current = current.directory();
        if let Some(keep) = &self.keep {
            // A crash may have interrupted the removal of an expired day, which must not be rebuilt.
            let _ = prune(&self.root, keep, &current);
        }
        let days = days(&self.root).map_err(|e| storage_fatal(&e))?;
        let mut incomplete = Vec::new();
        for day in days.into_iter().rev().filter(|day| *day < current) {
            let directory = self.root.open_directory(&day).map_err(|e| storage_fatal(&e))?;
            if !DayEnd::recover(&directory, self.boot_id).map_err(|e| stream_fatal(&e))? {
                incomplete.push(day);
            }
        }
        Ok(incomplete)
    }
}
