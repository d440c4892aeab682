//! Completes a trading day's stream directory, and finds the days that a crash left incomplete.

use super::retention::{date_of, day_directory, days, prune};
use super::{DayStreams, stream_fatal};
use crate::stream_agent::StreamStore;
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::{DayEnd, StreamMark, StreamMarks};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_runtime::fatal::Fatal;

impl<S: Storage> DayStreams<S> {
    /// Ends a day when the next begins: records what was sent, for logins that request this day.
    pub(super) fn end_day(&mut self, next: &[u8; 10]) -> Result<(), Fatal> {
        let (Some(directory), day) = (self.directory.clone(), self.session_name) else {
            return Ok(());
        };
        if day == *next {
            return Ok(());
        }
        StreamStore::flush(self)?;
        let mut marks = StreamMarks::default();
        marks.begin_day(&day);
        for (session, written) in self.writer.written() {
            if let Some(mark) = marks.of(session) {
                *mark = StreamMark::of_file(written);
            }
        }
        let end = DayEnd::unsealed(self.boot_id, marks);
        let known = DayEnd::read(&directory).map_err(|e| storage_fatal(&e))?;
        if !known.is_some_and(|known| known.is_sealed() && known.has_same_counts(&end)) {
            end.write(&directory).map_err(|e| stream_fatal(&e.into()))?;
        }
        if let Some(keep) = &self.keep {
            let next = String::from_utf8_lossy(next).trim().to_owned();
            // A failure only wastes space. A disk fault soon surfaces elsewhere.
            let _ = prune(&self.root, keep, &next);
        }
        Ok(())
    }

    /// Ends a replay. Removes the directories of trading sessions after `current`, which are not in
    /// the log and would be mistaken for the current one. If the log was only lagging, they are
    /// rewritten later.
    pub fn remove_later_than(&self, current: &[u8; 10]) -> Result<(), Fatal> {
        let current = day_directory(current);
        let days = days(&self.root).map_err(|e| storage_fatal(&e))?;
        let mut later = days.iter().filter(|day| **day > current);
        match date_of(&current) {
            Some(_) => later.try_for_each(|day| self.root.remove_directory(day)),
            None => Ok(()),
        }
        .map_err(|e| storage_fatal(&e))
    }

    /// Returns the days before `current` whose files a crash has left incomplete, oldest first. Call it before a replay.
    pub fn incomplete_days(&self, current: &[u8; 10]) -> Result<Vec<String>, Fatal> {
        let current = day_directory(current);
        if let Some(keep) = &self.keep {
            // A crash may have interrupted the removal of an expired day, which must not be rebuilt.
            let _ = prune(&self.root, keep, &current);
        }
        let days = days(&self.root).map_err(|e| storage_fatal(&e))?;
        let mut incomplete = Vec::new();
        for day in days.into_iter().rev().filter(|day| *day < current) {
            let directory = self
                .root
                .open_directory(&day)
                .map_err(|e| storage_fatal(&e))?;
            if !DayEnd::recover(&directory, self.boot_id).map_err(|e| stream_fatal(&e))? {
                incomplete.push(day);
            }
        }
        Ok(incomplete)
    }
}
