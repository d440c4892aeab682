//! Stream files, written by the stream agent and read by order entry: one directory per trading
//! day, with files by session id.

mod day_end;
mod history;
mod live;
mod owner;
mod retention;

pub use history::{Response, StreamCursor, StreamHistory};
pub use live::LiveStreams;
pub use owner::{StreamExtent, StreamOwner};
pub use retention::{awaits_seal, date_count, day_bytes, day_directory, days as day_directories};

use crate::stream_agent::StreamStore;
use lockstep_api::config::{STREAM_DIRECTORY, StreamsConfig};
use lockstep_journal::BootId;
use lockstep_journal::repair::FileName;
use lockstep_journal::storage::{DirectStorage, Storage, StorageError, WriteMode, exists};
use lockstep_journal::stream::{
    Begin, DayEnd, STREAM_PACKET_LENGTH_MAX, STREAM_SESSIONS_MAX, StreamError, StreamMarks,
    StreamOptions, StreamProgress, StreamReader, StreamSlot, StreamWriter, matches_mark,
    truncate_to_mark,
};
use lockstep_pipeline::journal::{storage_code, storage_fatal};
use lockstep_pipeline::repairs::Repairs;
use lockstep_record::SessionId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Reads a session's stored messages for retransmission.
pub trait StreamSource {
    /// Called when order entry reads the start of a day. From then on, numbers refer to that day's
    /// messages.
    fn begin_day(&mut self, session_name: &[u8; 10]);
    /// Copies whole packets from number `from` on into `out`. Returns (bytes, packets), or (0, 0) if they are not
    /// written yet.
    fn read(
        &mut self,
        session: SessionId,
        from: u64,
        out: &mut [u8],
    ) -> Result<(usize, u64), Fatal>;
}

/// Number of sessions whose files a reader keeps open. Other files are opened when they are needed.
pub const OPEN_READERS_MAX: usize = 128;

/// Marker in the streams directory: a recovery has met damage in a file of the open day, so the next one rebuilds
/// all of them from the log.
const DAMAGED: &str = "damaged";

/// Whether the next recovery rebuilds the stream files in the data directory, because an earlier one has met damage.
pub fn is_marked_damaged<S: Storage>(data: &S) -> bool {
    let root = data.open_directory(STREAM_DIRECTORY);
    root.and_then(|root| exists(&root, DAMAGED)) == Ok(true)
}

/// The file of a session's stream, in the directory of `day`.
fn stream_file(day: &str, session: u32) -> Option<FileName> {
    let day = format!("{day:>10}").as_bytes().try_into().ok()?;
    Some(FileName::Stream { day, session })
}

/// Like [`stream_fatal`], but marks damage so that the next start does not continue the files.
fn stream_fatal_in<S: Storage>(root: &S, error: &StreamError) -> Fatal {
    let fatal = stream_fatal(error);
    match error {
        StreamError::Damaged { .. } if root.create(DAMAGED, WriteMode::Buffered).is_ok() => {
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
    /// The trading session that is being written.
    session_name: [u8; 10],
    open_day: live::OpenDay,
    /// Until [`DayStreams::settle`]: the retention of earlier days, which a replay rewrites and
    /// prunes as it proceeds.
    keep: Option<StreamsConfig>,
    unwritten: bool,
    /// Until [`DayStreams::settle`]: true if the files were written by an earlier process in this boot and can be
    /// continued.
    continuing: bool,
    /// True if the current day's files are incomplete. Nothing is written until the next day
    /// begins.
    is_abandoned: bool,
    /// Days that have begun since the replay started.
    begun: Vec<[u8; 10]>,
}

impl<S: Storage> DayStreams<S> {
    /// Uses the directory `root`.
    pub fn new(root: S, boot_id: BootId) -> Result<Self, Fatal> {
        Ok(Self {
            root,
            boot_id,
            writer: StreamWriter::new(StreamOptions::default()),
            own_slots: Vec::new(),
            directory: None,
            session_name: [b' '; 10],
            open_day: Arc::default(),
            keep: None,
            unwritten: false,
            continuing: false,
            is_abandoned: false,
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
        let directory = match self
            .root
            .open_directory(&day_directory(marks.session_name()))
        {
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

    fn day(&self, session_name: &[u8; 10]) -> Result<S, Fatal> {
        let directory = self.root.create_directory(&day_directory(session_name));
        directory.map_err(|e| storage_fatal(&e))
    }

    /// Continues a day after a snapshot. The files must be complete up to the marks. Unless they
    /// are continued, they are truncated to the marks. Returns a session whose file cannot be
    /// continued, if there is one.
    pub fn resume(&mut self, marks: &StreamMarks) -> Result<Option<u32>, Fatal> {
        let directory = self.day(marks.session_name())?;
        if !self.continuing {
            self.remove_unmarked(&directory, marks)?;
            DayEnd::remove(&directory).map_err(|e| storage_fatal(&e))?;
        }
        self.clear_sessions();
        self.session_name = *marks.session_name();
        self.directory = Some(directory.clone());
        self.writer
            .begin_day(directory.clone(), Begin::Resume)
            .map_err(|e| stream_fatal(&e))?;
        self.publish_day();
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
        self.begun.push(*marks.session_name());
        Ok(None)
    }

    /// Use this instead of [`Self::resume`] if the day is known to be over. Its files stay as they are, and the replay
    /// writes nothing until the next day begins.
    pub fn abandon_day(&mut self) {
        self.clear_sessions();
        self.directory = None;
        self.is_abandoned = true;
        // Files of later days must be checked, too.
        self.continuing = false;
    }

    /// Clears the damage marker, so that the next start may continue the files. Call it after
    /// [`Self::settle`].
    pub fn clear_damage(&self) {
        // If this fails, the next start rebuilds them again.
        let _ = self.root.delete(DAMAGED);
    }

    /// Ends a replay. Truncates each session's file to the number of messages sent according to the
    /// state.
    pub fn settle(&mut self, sent: impl Iterator<Item = (u32, u64)>) -> Result<(), Fatal> {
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
        unsent
            .into_iter()
            .chain(sent)
            .try_for_each(|(session, count)| self.settle_session(session, count))
    }

    fn settle_session(&mut self, session: u32, count: u64) -> Result<(), Fatal> {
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

    fn publish_day(&self) {
        let mut day = self
            .open_day
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        *day = (self.writer.progress().day(), self.session_name);
    }

    /// Creates the view for the repair worker.
    pub fn live(&self) -> LiveStreams<S> {
        LiveStreams {
            root: self.root.clone(),
            day: Arc::clone(&self.open_day),
            progress: Arc::clone(self.writer.progress()),
        }
    }

    /// Creates the readers for order entry. Do not call it while a day is being begun.
    pub fn readers(&self) -> DayReaders<S> {
        let progress = Arc::clone(self.writer.progress());
        DayReaders {
            root: self.root.clone(),
            day: self
                .directory
                .as_ref()
                .map(|_| day_directory(&self.session_name)),
            repairs: Arc::default(),
            damaged: Vec::new(),
            files_version: 0,
            directory: self.directory.clone(),
            expected_day: progress.day(),
            open: Vec::with_capacity(OPEN_READERS_MAX),
            progress,
        }
    }

    #[cold]
    fn add_session(&mut self, session: SessionId) -> Result<StreamSlot, Fatal> {
        let slot = self
            .writer
            .add_session(session.0)
            .map_err(|e| stream_fatal(&e))?;
        let at = session.0 as usize;
        let length = self.own_slots.len().max(at + 1);
        self.own_slots.resize(length, None);
        self.own_slots[at] = Some(slot);
        Ok(slot)
    }
}

impl<S: Storage> StreamStore for DayStreams<S> {
    fn begin_day(&mut self, session_name: &[u8; 10]) -> Result<(), Fatal> {
        self.end_day(session_name)?;
        let directory = self.day(session_name)?;
        self.clear_sessions();
        self.is_abandoned = false;
        self.session_name = *session_name;
        self.directory = Some(directory.clone());
        // If a name comes twice, the existing files can only belong to the later day.
        let begin = if self.continuing && !self.begun.contains(session_name) {
            self.begun.push(*session_name);
            Begin::Resume
        } else {
            DayEnd::remove(&directory).map_err(|e| storage_fatal(&e))?;
            Begin::Fresh
        };
        self.writer
            .begin_day(directory, begin)
            .map_err(|e| stream_fatal(&e))?;
        self.publish_day();
        Ok(())
    }

    #[inline]
    fn holds(&mut self, session: SessionId, number: u64) -> Result<bool, Fatal> {
        if !self.continuing {
            return Ok(false);
        }
        let slot = match self.slot(session.0) {
            Some(slot) => slot,
            None if self.is_abandoned => return Ok(true),
            None => self.add_session(session)?,
        };
        Ok(number < self.writer.next_number(slot))
    }

    #[inline]
    fn append(&mut self, session: SessionId, number: u64, packet: &[u8]) -> Result<(), Fatal> {
        let slot = match self.slot(session.0) {
            Some(slot) => slot,
            None if self.is_abandoned => return Ok(()),
            None => self.add_session(session)?,
        };
        self.unwritten = true;
        self.writer
            .append(slot, number, packet)
            .map(drop)
            .map_err(|e| stream_fatal(&e))
    }

    fn flush(&mut self) -> Result<(), Fatal> {
        if self.directory.is_some() {
            self.writer.flush_all().map_err(|e| stream_fatal(&e))?;
        }
        self.unwritten = false;
        Ok(())
    }

    fn holds_unwritten(&self) -> bool {
        self.unwritten
    }
}

/// Reads streams. Belongs to one thread.
#[derive(Debug)]
pub struct DayReaders<S: Storage = DirectStorage> {
    root: S,
    /// Name of the day's directory. It is opened once the writer has begun the day.
    day: Option<String>,
    directory: Option<S>,
    repairs: Arc<Repairs>,
    /// Sessions whose file awaits its repair.
    damaged: Vec<SessionId>,
    /// The [`StreamProgress::files_version`] of the open files and of `damaged`.
    files_version: u64,
    /// The writer's day counter that this reader expects. Nothing is read while only one side has
    /// begun a day, so that a number of one day never returns a message of another.
    expected_day: u64,
    /// The open files with their sessions, oldest first.
    open: Vec<(SessionId, StreamReader<S>)>,
    progress: Arc<StreamProgress>,
}

/// The writer increments its day counter twice per day: before and after it begins the day.
const DAY_STEP: u64 = 2;

impl<S: Storage> DayReaders<S> {
    /// Sets where damaged files are reported.
    pub fn reporting_to(mut self, repairs: Arc<Repairs>) -> Self {
        self.repairs = repairs;
        self
    }

    /// Makes the session's client wait until its file is repaired. All others are served meanwhile.
    #[cold]
    fn await_repair(&mut self, session: SessionId) -> (usize, u64) {
        self.damaged.push(session);
        if let Some(file) = self
            .day
            .as_ref()
            .and_then(|day| stream_file(day, session.0))
        {
            self.repairs.report_unreadable(file);
        }
        (0, 0)
    }

    fn close_all(&mut self) {
        self.open.clear();
        self.damaged.clear();
    }

    fn open_directory(&mut self) -> Result<(), Fatal> {
        if self.directory.is_none()
            && let Some(day) = &self.day
        {
            let directory = self.root.open_directory(day);
            self.directory = Some(directory.map_err(|e| storage_fatal(&e))?);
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
}

impl<S: Storage> StreamSource for DayReaders<S> {
    fn begin_day(&mut self, session_name: &[u8; 10]) {
        self.day = Some(day_directory(session_name));
        self.directory = None;
        self.expected_day += DAY_STEP;
        self.close_all();
    }

    fn read(
        &mut self,
        session: SessionId,
        from: u64,
        out: &mut [u8],
    ) -> Result<(usize, u64), Fatal> {
        if self.progress.day() != self.expected_day || out.len() < STREAM_PACKET_LENGTH_MAX {
            return Ok((0, 0));
        }
        let version = self.progress.files_version();
        if std::mem::replace(&mut self.files_version, version) != version {
            self.close_all();
        }
        if self.damaged.contains(&session) {
            return Ok((0, 0));
        }
        self.open_directory()?;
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
        match reader.read(from, out) {
            Ok(read) => Ok((read.length, read.count)),
            // The writer has begun the next day, and this reader will follow.
            Err(StreamError::DayOver) => Ok((0, 0)),
            Err(_) => Ok(self.await_repair(session)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    fn packet(number: u64) -> Vec<u8> {
        let mut packet = vec![0, 61, b'S'];
        packet.resize(63, number as u8);
        packet
    }

    /// If order entry begins a new day before the stream store does, it must not read the old day's
    /// messages under the new day's numbers, nor the reverse.
    #[test]
    fn days_are_never_mixed() {
        let mut streams = DayStreams::new(MemoryStorage::new(), BootId::ZERO).unwrap();
        let mut readers = streams.readers();
        let mut out = vec![0; 8192];
        let session = SessionId(7);
        streams.begin_day(b"  20261121").unwrap();
        for number in 1..=3 {
            streams.append(session, number, &packet(number)).unwrap();
        }
        streams.flush().unwrap();
        assert_eq!(
            readers.read(session, 1, &mut out).unwrap(),
            (0, 0),
            "the reader has not begun the day"
        );
        readers.begin_day(b"  20261121");
        assert_eq!(readers.read(session, 2, &mut out).unwrap(), (126, 2));
        assert_eq!(&out[..63], packet(2));
        assert_eq!(
            readers.read(SessionId(8), 1, &mut out).unwrap(),
            (0, 0),
            "the session has no messages"
        );
        readers.begin_day(b"  20261122");
        assert_eq!(
            readers.read(session, 1, &mut out).unwrap(),
            (0, 0),
            "the store is behind"
        );
        streams.begin_day(b"  20261122").unwrap();
        assert_eq!(
            readers.read(session, 1, &mut out).unwrap(),
            (0, 0),
            "no messages yet"
        );
        streams.append(session, 1, &packet(77)).unwrap();
        streams.flush().unwrap();
        assert_eq!(readers.read(session, 1, &mut out).unwrap(), (63, 1));
        assert_eq!(&out[..63], packet(77));
    }

    /// Regression: the tables had 4,096 entries, and the file that ends a day had room for 5,459 sessions. A longer one
    /// counted as damaged.
    #[test]
    fn holds_thousands_of_sessions_and_the_highest_id() {
        let root = MemoryStorage::new();
        let mut streams = DayStreams::new(root.clone(), BootId::ZERO).unwrap();
        let mut readers = streams.readers();
        streams.begin_day(b"  20261121").unwrap();
        readers.begin_day(b"  20261121");
        let ids = || (1..=6_000).chain([70_000, lockstep_core::SESSIONS_MAX]);
        let mut out = vec![0; 4096];
        for id in ids() {
            let packet = packet(u64::from(id));
            streams.append(SessionId(id), 1, &packet).unwrap();
            streams.flush().unwrap();
            assert_eq!(readers.read(SessionId(id), 1, &mut out).unwrap(), (63, 1));
            assert_eq!(&out[..63], packet);
        }
        streams.begin_day(b"  20261122").unwrap();
        let day = root.open_directory(&day_directory(b"  20261121")).unwrap();
        let end = DayEnd::read(&day).unwrap().expect("the day's end");
        assert!(ids().all(|id| end.of(id).packets == 1));
    }

    /// If more sessions read than files may be open, each still gets its own messages.
    #[test]
    fn readers_are_bounded() {
        let mut streams = DayStreams::new(MemoryStorage::new(), BootId::ZERO).unwrap();
        streams.begin_day(b"  20261121").unwrap();
        for id in 1..=300 {
            streams
                .append(SessionId(id), 1, &packet(u64::from(id)))
                .unwrap();
        }
        streams.flush().unwrap();
        let mut readers = streams.readers();
        let mut out = vec![0; 4096];
        for round in 0..2 {
            for id in 1..=300 {
                assert_eq!(
                    readers.read(SessionId(id), 1, &mut out).unwrap(),
                    (63, 1),
                    "{round}"
                );
                assert_eq!(&out[..63], packet(u64::from(id)));
                assert!(readers.open.len() <= OPEN_READERS_MAX);
            }
        }
    }
}
