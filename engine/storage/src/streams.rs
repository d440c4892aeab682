//! Stream files, written by the stream agent and read by order entry: one directory per trading
//! day, with files by session id. A roll begins a directory in which the numbers continue.

mod day_end;
mod history;
mod live;
mod owner;
mod readers;
mod replays;
mod retained;
mod retention;

pub use history::{HistoryWorker, Response, Sequel, StreamHistory, Unavailable};
pub use live::LiveStreams;
pub use lockstep_journal::stream::StreamDay;
pub use owner::{StreamExtent, StreamOwner};
pub use readers::{DayReaders, OPEN_READERS_MAX};
pub use replays::{CHUNKS_MAX, Chunk, ReadChunk, ReplayWorker, Replays, StreamSource};
pub use retained::StreamCursor;
pub use retention::{awaits_seal, date_count, day_bytes, days as day_directories};

use crate::stream_agent::{LiveStore, StreamStore};
use lockstep_config::{STREAM_DIRECTORY, StreamsConfig};
use lockstep_journal::BootId;
use lockstep_journal::storage::{DirectStorage, Storage, StorageError, WriteMode, exists};
use lockstep_journal::stream::{
    Begin, DayEnd, STREAM_SESSIONS_MAX, StreamError, StreamMarks, StreamOptions, StreamSlot, StreamWriter,
    matches_mark, truncate_to_mark,
};
use lockstep_pipeline::journal::{storage_code, storage_fatal};
use lockstep_record::SessionId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Marker in the streams directory: a recovery has met damage in a file of the open day, or the node has diverged, so
/// the next one rebuilds all of them from the log.
const DAMAGED: &str = "damaged";

/// So many sessions at a time buffer 128 KiB instead of 16 KiB before a write.
const LONG_CHUNKS: usize = 16;

/// Whether the next recovery rebuilds the stream files in the data directory, because an earlier one has met damage.
pub fn is_marked_damaged<S: Storage>(data: &S) -> bool {
    let root = data.open_directory(STREAM_DIRECTORY);
    root.and_then(|root| exists(&root, DAMAGED)) == Ok(true)
}

/// Makes the next recovery rebuild the open day's files in the streams directory `root`.
pub fn mark_damaged<S: Storage>(root: &S) -> Result<(), StorageError> {
    root.create(DAMAGED, WriteMode::Buffered).map(drop)
}

/// Like [`stream_fatal`], but marks damage so that the next start does not continue the files.
fn stream_fatal_in<S: Storage>(root: &S, error: &StreamError) -> Fatal {
    let fatal = stream_fatal(error);
    match error {
        StreamError::Damaged { .. } if mark_damaged(root).is_ok() => {
            let message = format!("{}; the next recovery rebuilds it", fatal.message);
            Fatal::new(fatal.code, message)
        }
        _ => fatal,
    }
}

fn stream_fatal(error: &StreamError) -> Fatal {
    let code = match error {
        StreamError::Storage(source) => storage_code(source),
        StreamError::Damaged { .. } => ExitCode::Io,
        _ => ExitCode::Setup,
    };
    Fatal::new(code, format!("stream files: {error}"))
}

const _: () = assert!((lockstep_core::SESSIONS_MAX as usize) < STREAM_SESSIONS_MAX);

/// Writes the streams.
#[derive(Debug)]
pub struct DayStreams<S: Storage = DirectStorage> {
    /// The streams directory.
    root: S,
    /// The current boot. Until they are sealed, files are reliable only within this boot.
    boot_id: BootId,
    writer: StreamWriter<S>,
    /// By session id, up to the highest id that has a stream.
    own_slots: Vec<Option<StreamSlot>>,
    directory: Option<S>,
    /// The trading day that is being written.
    day: StreamDay,
    /// True if its end is recorded, and the next day has not begun yet.
    has_ended: bool,
    open_day: live::OpenDay,
    rolled: Arc<live::RolledDirectories>,
    deleted: Arc<live::DeletedDays>,
    /// Until [`DayStreams::finish_recovery`]: the retention of earlier days, which a replay rewrites and
    /// prunes as it proceeds.
    keep: Option<StreamsConfig>,
    /// Until [`DayStreams::finish_recovery`]: true if the files were written by an earlier process in this boot and can
    /// be continued.
    continuing: bool,
    /// Set if the current day's files are incomplete. Until the next day begins, messages are only counted.
    abandoned: Option<StreamMarks>,
    /// Days that have begun since the replay started.
    begun: Vec<StreamDay>,
}

impl<S: Storage> DayStreams<S> {
    /// Uses the directory `root`.
    pub fn new(root: S, boot_id: BootId) -> Result<Self, Fatal> {
        Ok(Self {
            root,
            boot_id,
            writer: StreamWriter::new(StreamOptions { long_chunks: LONG_CHUNKS, ..StreamOptions::default() }),
            own_slots: Vec::new(),
            directory: None,
            day: StreamDay::default(),
            has_ended: false,
            open_day: live::OpenDay::default(),
            rolled: Arc::default(),
            deleted: Arc::default(),
            keep: None,
            continuing: false,
            abandoned: None,
            begun: Vec::new(),
        })
    }

    /// The streams directory, with a subdirectory for each day.
    pub fn root(&self) -> &S {
        &self.root
    }

    /// Sets the retention that applies during a replay, which may span weeks. Call it before the
    /// replay.
    pub fn keep(&mut self, config: &StreamsConfig) {
        self.keep = Some(config.clone());
    }

    /// Keeps the files of this many sessions open for writing. The rest are opened for each write.
    pub fn keep_open(&mut self, sessions_max: usize) {
        self.writer.keep_open(sessions_max);
    }

    /// Call this before a replay if the files are correct, so that only missing messages are
    /// appended. Does nothing if an earlier process marked them as damaged.
    pub fn continue_files(&mut self) {
        self.continuing = exists(&self.root, DAMAGED) == Ok(false);
    }

    /// Undoes [`Self::continue_files`]: the replay keeps only what a snapshot's checksums cover.
    pub fn rewrite_files(&mut self) {
        self.continuing = false;
    }

    pub fn is_continuing(&self) -> bool {
        self.continuing
    }

    /// Returns a session whose file does not match its mark, if there is one. For continued files,
    /// only the length is checked.
    pub fn incomplete(&self, marks: &StreamMarks) -> Result<Option<u32>, Fatal> {
        // Do not create the directory: an empty one is indistinguishable from a day lost in a power
        // failure.
        let directory = match self.root.open_directory(&marks.day().directory()) {
            Err(StorageError::NotFound { .. }) => {
                return Ok(marks.iter().next().map(|(session, _)| session));
            }
            opened => opened.map_err(|e| storage_fatal(&e))?,
        };
        for (session, mark) in marks.iter() {
            let has = matches_mark(&directory, session, mark, !self.continuing);
            if !has.map_err(|e| stream_fatal(&e))? {
                return Ok(Some(session));
            }
        }
        Ok(None)
    }

    /// Returns whether the session has no stream file for the day of `marks`.
    pub fn is_absent(&self, marks: &StreamMarks, session: u32) -> bool {
        let directory = self.root.open_directory(&marks.day().directory());
        match directory.and_then(|directory| directory.list()) {
            Ok(names) => !names.contains(&lockstep_journal::stream::stream_name(session)),
            Err(error) => matches!(error, StorageError::NotFound { .. }),
        }
    }

    /// The trading day that is being written, or the last one.
    pub fn day(&self) -> StreamDay {
        self.day
    }

    fn create_directory(&self, day: StreamDay) -> Result<S, Fatal> {
        let directory = self.root.create_directory(&day.directory());
        directory.map_err(|e| storage_fatal(&e))
    }

    /// The directory of the day that is being written. It is created again if it was deleted.
    fn open_directory(&self) -> Result<S, Fatal> {
        self.deleted.open(&self.root, self.day, self.writer.progress()).map_err(|e| storage_fatal(&e))
    }

    /// Runs a write, and repeats it once if the day's directory was deleted.
    fn write<T>(&mut self, write: impl Fn(&mut StreamWriter<S>) -> Result<T, StreamError>) -> Result<(), Fatal> {
        match write(&mut self.writer) {
            Ok(_) => Ok(()),
            Err(error) => self.retry_write(&error, write),
        }
    }

    #[cold]
    fn retry_write<T>(
        &mut self,
        error: &StreamError,
        write: impl Fn(&mut StreamWriter<S>) -> Result<T, StreamError>,
    ) -> Result<(), Fatal> {
        if !matches!(error, StreamError::Storage(StorageError::NotFound { .. })) {
            return Err(stream_fatal(error));
        }
        self.open_directory()?;
        write(&mut self.writer).map(drop).map_err(|e| stream_fatal(&e))
    }

    /// Appends a session's first message of the day, or any message of an abandoned day.
    #[cold]
    fn append_without_slot(&mut self, session: SessionId, number: u64, packet: &[u8]) -> Result<(), Fatal> {
        if let Some(marks) = &mut self.abandoned {
            if let Some(mark) = marks.of(session.0) {
                mark.append(session.0, packet);
            }
            return Ok(());
        }
        let slot = self.add_session(session)?;
        self.write(|writer| writer.append(slot, number, packet))
    }

    /// Makes `day` the one that is written. Without `marks`, it follows the writer's last day.
    fn open(&mut self, day: StreamDay, directory: S, begin: Begin, marks: Option<&StreamMarks>) -> Result<(), Fatal> {
        let mut open_day = self.open_day.lock();
        let begun = match marks {
            Some(marks) => self.writer.begin_day_at(directory.clone(), begin, marks),
            None => self.writer.begin_next_day(directory.clone(), begin, day),
        };
        begun.map_err(|e| stream_fatal(&e))?;
        *open_day = (self.writer.progress().day(), day);
        drop(open_day);
        self.clear_sessions();
        self.day = day;
        self.directory = Some(directory);
        self.abandoned = None;
        self.has_ended = false;
        Ok(())
    }

    /// Continues a day after a snapshot. The files must be complete up to the marks. Unless they
    /// are continued, they are truncated to the marks. Returns a session whose file cannot be
    /// continued, if there is one.
    pub fn resume(&mut self, marks: &StreamMarks) -> Result<Option<u32>, Fatal> {
        let directory = self.create_directory(marks.day())?;
        if !self.continuing {
            self.remove_unmarked(&directory, marks)?;
            DayEnd::remove(&directory).map_err(|e| storage_fatal(&e))?;
        }
        self.open(marks.day(), directory.clone(), Begin::Resume, Some(marks))?;
        for (session, mark) in marks.iter() {
            if !self.continuing {
                truncate_to_mark(&directory, session, mark).map_err(|e| stream_fatal(&e))?;
            }
            let slot = self.add_session(SessionId(session))?;
            let end = self.writer.end_of(slot, mark.packets);
            if end.map_err(|e| stream_fatal_in(&self.root, &e))? != Some(mark.stored_length()) {
                // The files are not correct, so from now on their content must be checked.
                self.continuing = false;
                return Ok(Some(session));
            }
        }
        self.begun.push(marks.day());
        Ok(None)
    }

    /// Use this instead of [`Self::resume`] if the day is known to be over. Its files stay as they are, and the replay
    /// writes nothing until the next day begins.
    pub fn abandon_day(&mut self, marks: &StreamMarks) {
        self.clear_sessions();
        self.directory = None;
        (self.day, self.abandoned) = (marks.day(), Some(marks.clone()));
        // Files of later days must be checked, too.
        self.continuing = false;
    }

    /// Clears the damage marker, so that the next start may continue the files. Call it after
    /// [`Self::finish_recovery`].
    pub fn clear_damage(&self) {
        // If this fails, the next start rebuilds them again.
        let _ = self.root.delete(DAMAGED);
    }

    /// Ends a replay. Truncates each session's file to the number of messages sent according to the
    /// state.
    pub fn finish_recovery(&mut self, sent: impl Iterator<Item = (u32, u64)>) -> Result<(), Fatal> {
        self.continuing = false;
        self.keep = None;
        self.begun.clear();
        let Some(directory) = self.directory.clone() else {
            return Ok(());
        };
        StreamStore::flush(self)?;
        let sent: BTreeMap<u32, u64> = sent.filter(|(_, count)| *count != 0).collect();
        for name in directory.list().map_err(|e| storage_fatal(&e))? {
            let Some((session, "stream" | "index")) = name.split_once('.') else {
                continue;
            };
            let known = |session: u32| sent.contains_key(&session) || self.slot(session).is_some();
            if !session.parse().is_ok_and(known) {
                directory.delete(&name).map_err(|e| storage_fatal(&e))?;
            }
        }
        let unsent = (0..self.own_slots.len() as u32)
            .filter(|session| self.slot(*session).is_some() && !sent.contains_key(session));
        let unsent: Vec<_> = unsent.map(|session| (session, 0)).collect();
        unsent.into_iter().chain(sent).try_for_each(|(session, count)| self.recover_session(session, count))
    }

    /// How far the streams reach after [`Self::finish_recovery`].
    pub fn extent(&self) -> Result<StreamExtent, StorageError> {
        StreamExtent::replayed(&self.root, self.day().directory(), self.writer.written_bytes())
    }

    fn recover_session(&mut self, session: u32, count: u64) -> Result<(), Fatal> {
        let slot = match self.slot(session) {
            Some(slot) => slot,
            None => self.add_session(SessionId(session))?,
        };
        let cut = self.writer.cut(slot, count);
        cut.map_err(|e| stream_fatal_in(&self.root, &e))?;
        let has = self.writer.next_number(slot) - 1;
        if has == count {
            return Ok(());
        }
        let what = format!(
            "stream files: session {session} was sent {count} packets, its file has {has}; remove the day's \
             directory and restart to rebuild it from the log"
        );
        Err(Fatal::new(ExitCode::Io, what))
    }

    fn slot(&self, session: u32) -> Option<StreamSlot> {
        self.own_slots.get(session as usize).copied().flatten()
    }

    /// Removes the files of sessions that had no messages at the time of the snapshot.
    fn remove_unmarked(&self, directory: &S, marks: &StreamMarks) -> Result<(), Fatal> {
        for name in directory.list().map_err(|e| storage_fatal(&e))? {
            let Some((session, "stream" | "index")) = name.split_once('.') else {
                continue;
            };
            let marked = |session: u32| marks.get(session).packets != 0;
            if !session.parse().is_ok_and(marked) {
                directory.delete(&name).map_err(|e| storage_fatal(&e))?;
            }
        }
        Ok(())
    }

    fn clear_sessions(&mut self) {
        self.own_slots.fill(None);
    }

    /// Creates the view for a worker.
    pub fn live(&self) -> LiveStreams<S> {
        LiveStreams {
            root: self.root.clone(),
            day: self.open_day.clone(),
            rolled: Arc::clone(&self.rolled),
            deleted: Arc::clone(&self.deleted),
            progress: Arc::clone(self.writer.progress()),
        }
    }

    /// Creates the readers for [`Replays`]. Do not call it while a day is being begun.
    pub fn readers(&self) -> DayReaders<S> {
        let progress = Arc::clone(self.writer.progress());
        let open = self.directory.clone().map(|directory| (self.day, directory));
        DayReaders::new(self.root.clone(), open, progress)
    }

    #[cold]
    fn add_session(&mut self, session: SessionId) -> Result<StreamSlot, Fatal> {
        let slot = self.writer.add_session(session.0).map_err(|e| stream_fatal(&e))?;
        let at = session.0 as usize;
        let length = self.own_slots.len().max(at + 1);
        self.own_slots.resize(length, None);
        self.own_slots[at] = Some(slot);
        Ok(slot)
    }
}

impl<S: Storage> StreamStore for DayStreams<S> {
    fn begin_day(&mut self, day: StreamDay) -> Result<(), Fatal> {
        if self.must_end_before(day) {
            self.end_day(day, usize::MAX)?;
        }
        assert!(!day.is_rolled() || self.has_ended || self.abandoned.is_some(), "a roll follows an earlier day");
        let directory = if day.is_rolled() {
            let created = self.rolled.create(&self.root, day);
            created.map_err(|e| storage_fatal(&e))?
        } else {
            self.create_directory(day)?
        };
        // If a name comes twice, the existing files can only belong to the later day.
        let begin = if self.continuing && !self.begun.contains(&day) {
            self.begun.push(day);
            Begin::Resume
        } else {
            DayEnd::remove(&directory).map_err(|e| storage_fatal(&e))?;
            Begin::Fresh
        };
        // The writer has not counted the messages of an abandoned day.
        let mut marks = self.abandoned.clone();
        if let Some(marks) = &mut marks {
            marks.begin_day(day);
        }
        self.open(day, directory, begin, marks.as_ref())
    }

    #[inline]
    fn holds(&mut self, session: SessionId, number: u64) -> Result<bool, Fatal> {
        if !self.continuing {
            return Ok(false);
        }
        let slot = match self.slot(session.0) {
            Some(slot) => slot,
            None => self.add_session(session)?,
        };
        Ok(number < self.writer.next_number(slot))
    }

    #[inline(always)]
    fn append(&mut self, session: SessionId, number: u64, packet: &[u8]) -> Result<(), Fatal> {
        let Some(slot) = self.slot(session.0) else {
            return self.append_without_slot(session, number, packet);
        };
        // This is `Self::write`, whose closure the compiler would not inline.
        match self.writer.append(slot, number, packet) {
            Ok(_) => Ok(()),
            Err(error) => self.retry_write(&error, move |writer| writer.append(slot, number, packet)),
        }
    }

    fn flush(&mut self) -> Result<(), Fatal> {
        if self.directory.is_some() {
            self.write(StreamWriter::flush_all)?;
        }
        Ok(())
    }

    fn flush_next(&mut self) -> Result<(), Fatal> {
        self.write(StreamWriter::do_work)
    }

    fn unwritten_count(&self) -> usize {
        self.writer.unwritten_count()
    }
}

impl<S: Storage> LiveStore for DayStreams<S> {
    fn end_day_slice(&mut self, next: StreamDay, streams_max: usize) -> Result<bool, Fatal> {
        let has_work = self.must_end_before(next);
        if has_work {
            self.end_day(next, streams_max)?;
        }
        Ok(has_work)
    }

    #[inline]
    fn checksum(&self) -> u32 {
        match &self.abandoned {
            None => self.writer.checksum(),
            Some(marks) => marks.checksum(),
        }
    }
}

#[cfg(test)]
mod tests;
