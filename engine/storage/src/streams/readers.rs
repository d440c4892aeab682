//! Reads the stream files of the open day. It blocks on the disk, so it runs in a worker (`replays.rs`).

use lockstep_journal::repair::FileName;
use lockstep_journal::storage::{DirectStorage, Storage, StorageError};
use lockstep_journal::stream::{STREAM_PACKET_LENGTH_MAX, StreamDay, StreamError, StreamProgress, StreamReader};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::status::repairs::Repairs;
use lockstep_record::SessionId;
use lockstep_runtime::fatal::Fatal;
use std::sync::Arc;

/// Number of sessions whose files a reader keeps open. Other files are opened when they are needed.
pub const OPEN_READERS_MAX: usize = 128;

/// Reads streams. Belongs to one thread.
#[derive(Debug)]
pub struct DayReaders<S: Storage = DirectStorage> {
    root: S,
    /// Its directory is opened once the writer has begun the day.
    pub(super) day: Option<StreamDay>,
    directory: Option<S>,
    repairs: Arc<Repairs>,
    /// Sessions whose file awaits its repair.
    damaged: Vec<SessionId>,
    /// The [`StreamProgress::files_version`] of the open files and of `damaged`.
    files_version: u64,
    /// The writer's day counter that this reader expects. Nothing is read while only one side has
    /// begun a day, so that a number of one day never returns a message of another.
    pub(super) expected_day: u64,
    /// The open files with their sessions, oldest first.
    open: Vec<(SessionId, StreamReader<S>)>,
    pub(super) progress: Arc<StreamProgress>,
}

/// The writer increments its day counter twice per day: before and after it begins the day.
pub(super) const DAY_STEP: u64 = 2;

impl<S: Storage> DayReaders<S> {
    /// `open` is the day that the writer has begun, with its directory.
    pub(super) fn new(root: S, open: Option<(StreamDay, S)>, progress: Arc<StreamProgress>) -> Self {
        let (day, directory) = open.unzip();
        Self {
            root,
            day,
            directory,
            repairs: Arc::default(),
            damaged: Vec::new(),
            files_version: 0,
            expected_day: progress.day(),
            open: Vec::with_capacity(OPEN_READERS_MAX),
            progress,
        }
    }

    #[cfg(test)]
    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Sets where damaged files are reported.
    pub fn reporting_to(mut self, repairs: Arc<Repairs>) -> Self {
        self.repairs = repairs;
        self
    }

    /// Makes the session's client wait until its file is repaired. All others are served meanwhile.
    #[cold]
    fn await_repair(&mut self, session: SessionId) -> (usize, u64) {
        self.damaged.push(session);
        if let Some(day) = self.day {
            let session = session.0;
            self.repairs.report_unreadable(FileName::Stream { day, session });
        }
        (0, 0)
    }

    fn close_all(&mut self) {
        self.open.clear();
        self.damaged.clear();
    }

    /// Closes the files of a day that has ended. Otherwise they would keep their disk space after their deletion.
    pub(super) fn close_past_day(&mut self) {
        if self.progress.day() > self.expected_day {
            self.close_all();
        }
    }

    fn open_directory(&mut self) -> Result<(), StorageError> {
        if self.directory.is_none()
            && let Some(day) = &self.day
        {
            self.directory = Some(self.root.open_directory(&day.directory())?);
        }
        Ok(())
    }

    fn close_oldest(&mut self) {
        if !self.open.is_empty() {
            self.open.remove(0);
        }
    }

    fn open_reader(&mut self, session: SessionId) -> Result<bool, StreamError> {
        let written = self.progress.written(session.0, self.expected_day);
        let has_packets = written.is_some_and(|written| written.count != 0);
        let Some(directory) = self.directory.as_ref().filter(|_| has_packets) else {
            return Ok(false);
        };
        let progress = Arc::clone(&self.progress);
        let reader = StreamReader::live(directory, session.0, progress)?;
        if self.open.len() == OPEN_READERS_MAX {
            self.close_oldest();
        }
        self.open.push((session, reader));
        Ok(true)
    }

    /// From now on, numbers refer to the messages of this day's trading session.
    pub fn begin_day(&mut self, day: StreamDay) {
        self.day = Some(day);
        self.directory = None;
        self.expected_day += DAY_STEP;
        self.close_all();
    }

    /// Copies whole packets from number `from` on into `out`. Returns (bytes, packets), or (0, 0) if they cannot be
    /// read now.
    pub fn read(&mut self, session: SessionId, from: u64, out: &mut [u8]) -> Result<(usize, u64), Fatal> {
        if self.progress.day() != self.expected_day || out.len() < STREAM_PACKET_LENGTH_MAX {
            return Ok((0, 0));
        }
        let before = self.progress.before(session.0);
        if self.progress.day() != self.expected_day || from <= before {
            return Ok((0, 0));
        }
        let version = self.progress.files_version();
        if std::mem::replace(&mut self.files_version, version) != version {
            self.close_all();
        }
        if self.damaged.contains(&session) {
            return Ok((0, 0));
        }
        match self.open_directory() {
            Err(StorageError::NotFound { .. }) => return Ok(self.await_repair(session)),
            opened => opened.map_err(|e| storage_fatal(&e))?,
        }
        if !self.open.iter().any(|(id, _)| *id == session) {
            match self.open_reader(session) {
                Ok(true) => {}
                Ok(false) => return Ok((0, 0)),
                // This client waits for a free descriptor; the venue continues.
                Err(StreamError::Storage(error)) if error.is_out_of_descriptors() => {
                    self.close_oldest();
                    return Ok((0, 0));
                }
                Err(_) => return Ok(self.await_repair(session)),
            }
        }
        let Some((_, reader)) = self.open.iter_mut().find(|(id, _)| *id == session) else {
            return Ok((0, 0));
        };
        match reader.read(from - before, out) {
            Ok(read) => Ok((read.length, read.count)),
            // The writer has begun the next day, and this reader will follow.
            Err(StreamError::DayOver) => Ok((0, 0)),
            Err(_) => Ok(self.await_repair(session)),
        }
    }
}
