//! Reads verified packets from the store, by session, stream and number.

use super::catalog::{Catalog, Shared, StoredDay};
use super::day::{PACKET_HEADER_LENGTH, messages, open_directory};
use lockstep_feed::StreamId;
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::{STREAM_PACKET_LENGTH_MAX, StreamDay, StreamError, StreamReader};
use std::ops::Range;
use std::sync::Arc;
use thiserror::Error;

/// The number of streams whose files a reader keeps open.
pub(super) const OPEN_STREAMS_MAX: usize = 16;
/// The most bytes that are read from a file at once.
const READ_LENGTH_MAX: usize = 64 << 10;

/// The newest trading session in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Session {
    /// Padded as in SoupBinTCP.
    pub name: [u8; 10],
    pub has_ended: bool,
}

/// A position in a stream. It holds no resource, and stays valid when the store is resumed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursor {
    /// The session name, with any padding.
    pub session: [u8; 10],
    pub stream: StreamId,
    /// The number of the next message.
    pub number: u64,
}

/// How far one stream of a session reaches. The default contains nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Extent {
    /// The number after the last message.
    pub next_number: u64,
    pub has_ended: bool,
    pub next_session: Option<[u8; 10]>,
}

/// Consecutive messages, from the number of a [`Cursor`] on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Packets<'a> {
    /// 0 if the store does not have that message yet.
    pub count: u64,
    /// Whole SoupBinTCP Sequenced Data packets.
    pub bytes: &'a [u8],
    /// True if the session has ended, and no message follows these.
    pub is_end: bool,
}

impl<'a> Packets<'a> {
    /// The messages without their framing.
    pub fn messages(&self) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        messages(self.bytes)
    }

    /// Keeps at most the first `count` messages.
    pub fn truncate(&mut self, count: u64) {
        if count < self.count {
            let length: usize = self.messages().take(count as usize).map(|it| PACKET_HEADER_LENGTH + it.len()).sum();
            *self = Self { count, bytes: &self.bytes[..length], is_end: false };
        }
    }
}

/// Why messages cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ReadError {
    /// The store is being resumed, or is withheld.
    #[error("the feed is starting")]
    Unavailable,
    #[error("the session is unknown or no longer retained")]
    UnknownSession,
    #[error("the message is no longer retained")]
    NotRetained,
    /// The writer has been notified, and the file is rebuilt if the log allows.
    #[error("the stored message is damaged")]
    Damaged,
    /// Only from a [`LiveReader`](super::LiveReader).
    #[error("the message must be read from a file")]
    NotInMemory,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Reads the store's files. A clone has buffers and descriptors of its own.
#[derive(Debug)]
pub struct StoreReader<S: Storage> {
    shared: Arc<Shared<S>>,
    /// The version of `catalog`. The open files are valid only for it.
    version: u64,
    catalog: Option<Catalog<S>>,
    files: Files<S>,
}

impl<S: Storage> Clone for StoreReader<S> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.shared))
    }
}

impl<S: Storage> StoreReader<S> {
    pub(super) fn new(shared: Arc<Shared<S>>) -> Self {
        Self { shared, version: 0, catalog: None, files: Files { open: Vec::new(), buffer: vec![0; READ_LENGTH_MAX] } }
    }

    #[cfg(test)]
    pub(super) fn open_count(&self) -> usize {
        self.files.open.len()
    }

    /// Takes the newest catalog, and closes the files if it has changed.
    pub(super) fn refresh(&mut self) {
        if self.version != self.shared.version() {
            (self.version, self.catalog) = self.shared.catalog();
            self.files.open.clear();
        }
    }

    /// The newest session. `None` before the first one, and while the store is being resumed or is withheld.
    pub fn session(&mut self) -> Option<Session> {
        self.refresh();
        let catalog = self.catalog.as_ref()?;
        Some(Session { name: catalog.days.last()?.day().session_name, has_ended: catalog.has_ended })
    }

    /// The session that followed `session`, if the store has both. It does no I/O.
    pub fn session_after(&self, session: &[u8; 10]) -> Option<[u8; 10]> {
        let days = &self.catalog.as_ref()?.days;
        let last = days.iter().rposition(|day| day.day().is_of(session))?;
        Some(days.get(last + 1)?.day().session_name)
    }

    /// The number after the last stored message of a stream. It does no I/O.
    pub fn next_number(&mut self, session: &[u8; 10], stream: StreamId) -> Result<u64, ReadError> {
        self.refresh();
        let catalog = self.catalog.as_ref().ok_or(ReadError::Unavailable)?;
        let last = days_of(catalog, session).next_back();
        Ok(last.ok_or(ReadError::UnknownSession)?.numbers(stream).end)
    }

    /// What the store has of a stream. It does no I/O.
    pub fn extent(&mut self, session: &[u8; 10], stream: StreamId) -> Result<Extent, ReadError> {
        let next_number = self.next_number(session, stream)?;
        let next_session = self.session_after(session);
        let has_ended = next_session.is_some() || self.catalog.as_ref().is_some_and(|it| it.has_ended);
        Ok(Extent { next_number, has_ended, next_session })
    }

    /// Whether the cursor is in the day that is being written, or has the number 0 in its session. It does no I/O.
    pub(super) fn is_in_open_day(&self, cursor: &Cursor) -> bool {
        let open = self.catalog.as_ref().and_then(|catalog| days_of(catalog, &cursor.session).next_back());
        open.is_some_and(|day| {
            day.progress.is_some() && (cursor.number == 0 || cursor.number >= day.numbers(cursor.stream).start)
        })
    }

    /// The numbers that can be read; the end is the next number. It checks which past days are still on the disk.
    pub fn range(&mut self, session: &[u8; 10], stream: StreamId) -> Result<Range<u64>, ReadError> {
        let end = self.next_number(session, stream)?;
        let catalog = self.catalog.as_ref().ok_or(ReadError::Unavailable)?;
        let mut first = None;
        for day in days_of(catalog, session).rev() {
            if day.progress.is_none() && open_directory(&catalog.root, day.day())?.is_none() {
                break;
            }
            first = Some(day.numbers(stream).start);
        }
        Ok(first.ok_or(ReadError::UnknownSession)?..end)
    }

    /// Returns the packets at the cursor that fit in `length_max` bytes, and at least one if there is one. It may
    /// return fewer than the store has. The caller advances the cursor by their count.
    pub fn read(&mut self, cursor: &Cursor, length_max: usize) -> Result<Packets<'_>, ReadError> {
        self.refresh();
        let catalog = self.catalog.as_ref().ok_or(ReadError::Unavailable)?;
        let stream = cursor.stream;
        let number = cursor.number;
        let last = days_of(catalog, &cursor.session).next_back();
        let last = last.ok_or(ReadError::UnknownSession)?;
        let has_ended = catalog.has_ended || last.progress.is_none();
        let end = last.numbers(stream).end;
        if number >= end {
            return Ok(Packets { count: 0, bytes: &[], is_end: has_ended });
        }
        let mut days = days_of(catalog, &cursor.session).rev();
        let day = days.find(|day| day.numbers(stream).contains(&number));
        let day = day.ok_or(ReadError::NotRetained)?;
        let file = (&catalog.root, day, stream);
        let read = self.files.read(file, number, length_max);
        let (count, bytes) = match read {
            Ok(read) => read,
            // A resume has truncated the file meanwhile.
            Err(_) if self.shared.version() != self.version => return Err(ReadError::Unavailable),
            Err(error) => return Err(classify(&self.shared, file, error)),
        };
        let is_end = has_ended && number + count == end;
        Ok(Packets { count, bytes, is_end })
    }
}

fn days_of<'a, S>(catalog: &'a Catalog<S>, session: &'a [u8; 10]) -> impl DoubleEndedIterator<Item = &'a StoredDay> {
    let days = catalog.days.iter().map(|day| &**day);
    days.filter(move |day| day.day().is_of(session))
}

/// Distinguishes damage, which it reports to the writer, from a day that retention has removed.
fn classify<S: Storage>(shared: &Shared<S>, (root, day, stream): StreamFile<'_, S>, error: StreamError) -> ReadError {
    match error {
        StreamError::Storage(StorageError::NotFound { .. })
            if day.progress.is_none() && matches!(open_directory(root, day.day()), Ok(None)) =>
        {
            ReadError::NotRetained
        }
        StreamError::Storage(error) if !matches!(error, StorageError::NotFound { .. }) => error.into(),
        _ => {
            shared.damage().get_or_insert((day.day(), stream));
            ReadError::Damaged
        }
    }
}

/// The directory of the store, a day and a stream.
type StreamFile<'a, S> = (&'a S, &'a StoredDay, StreamId);

/// The open stream files.
#[derive(Debug)]
struct Files<S: Storage> {
    /// The most recently used is last.
    open: Vec<((StreamDay, StreamId), StreamReader<S>)>,
    buffer: Vec<u8>,
}

impl<S: Storage> Files<S> {
    /// Returns the count and the bytes of at least one packet. The file must have message `number`.
    fn read(
        &mut self,
        (root, day, stream): StreamFile<'_, S>,
        number: u64,
        length_max: usize,
    ) -> Result<(u64, &[u8]), StreamError> {
        let key = (day.day(), stream);
        let mark = day.marks.get(stream.0);
        let mut reader = match self.open.iter().position(|(other, _)| *other == key) {
            Some(at) => self.open.remove(at).1,
            None => {
                if self.open.len() == OPEN_STREAMS_MAX {
                    self.open.remove(0);
                }
                let directory = root.open_directory(&day.day().directory())?;
                match &day.progress {
                    Some(progress) => StreamReader::live(&directory, stream.0, Arc::clone(progress))?,
                    None => StreamReader::ended(&directory, stream.0, &mark)?,
                }
            }
        };
        let target = &mut self.buffer[..length_max.clamp(STREAM_PACKET_LENGTH_MAX, READ_LENGTH_MAX)];
        let read = reader.read(number - mark.before, target)?;
        assert!(read.count != 0, "the catalog has message {number}");
        self.open.push((key, reader));
        let mut count = 0;
        let mut length = 0;
        for message in messages(&target[..read.length]) {
            let end = length + PACKET_HEADER_LENGTH + message.len();
            if count != 0 && end > length_max {
                break;
            }
            count += 1;
            length = end;
        }
        Ok((count, &target[..length]))
    }
}
