//! Finds the directories that hold a session's messages of past days.

use super::live::OpenDay;
use super::retention::{date_of, days};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::{DayEnd, StreamDay, StreamMark, StreamProgress};
use lockstep_record::SessionName;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The position of a reader in a session's stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamCursor {
    pub session_name: [u8; 10],
    pub session: u32,
    /// Days before this date (YYYYMMDD) are private to an earlier user of the session id.
    pub date_min: u32,
    /// Number of the next message.
    pub number: u64,
    /// The number after the last message of an earlier trading session; `None` for the current one.
    pub end: Option<u64>,
}

/// One session's file of a past day.
#[derive(Clone, Copy, Debug)]
pub(super) struct PastFile {
    pub day: StreamDay,
    pub mark: StreamMark,
    pub is_sealed: bool,
}

/// The part of a stream that past days hold. It has no gap, and ends where the stream ends or its open day begins.
#[derive(Debug)]
pub(super) struct Retained {
    /// Number of the first available message.
    pub first: u64,
    /// The number after the last message in `files`.
    pub end: u64,
    /// Latest first.
    pub files: Vec<PastFile>,
    /// Whether the trading session is still being written.
    pub is_open: bool,
}

impl Retained {
    /// The file that has message `number`.
    pub fn file_of(&self, number: u64) -> Option<&PastFile> {
        let has = |file: &&PastFile| file.mark.before < number && number <= file.mark.last();
        self.files.iter().find(has)
    }
}

/// The stream directories, with a cache of their end markers.
#[derive(Debug)]
pub(super) struct PastDays<S> {
    pub root: S,
    pub open: OpenDay,
    /// Has the first numbers of the open day. `None` without a writer.
    pub progress: Option<Arc<StreamProgress>>,
    ends: BTreeMap<String, DayEnd>,
}

impl<S: Storage> PastDays<S> {
    pub fn new(root: S) -> Self {
        Self { root, open: OpenDay::default(), progress: None, ends: BTreeMap::new() }
    }

    /// Drops the cached end markers.
    pub fn clear_cache(&mut self) {
        self.ends.clear();
    }

    /// What the cursor's reader can get. `None`: the trading session is unknown, or its last day is incomplete.
    pub fn retained(&mut self, cursor: &StreamCursor) -> Result<Option<Retained>, StorageError> {
        let (open, before) = {
            let open = self.open.lock();
            (open.1, self.progress.as_ref().map_or(0, |progress| progress.before(cursor.session)))
        };
        let is_open = open.is_of(&cursor.session_name);
        let mut end = is_open.then_some(before + 1);
        let mut first = end;
        let mut files = Vec::new();
        let names = days(&self.root)?;
        self.ends.retain(|name, _| names.contains(name));
        for name in names {
            let is_past = |day: &StreamDay| day.is_of(&cursor.session_name) && !(is_open && *day >= open);
            let Some(day) = StreamDay::parse(&name).filter(is_past) else {
                continue;
            };
            if date_of(&name) < Some(cursor.date_min) {
                break;
            }
            let Some(ended) = self.end_of(&name)? else {
                break;
            };
            let mark = ended.of(cursor.session);
            let is_sealed = ended.is_sealed();
            if first.is_some_and(|first| first != mark.last() + 1) {
                break;
            }
            end.get_or_insert(mark.last() + 1);
            first = Some(mark.before + 1);
            files.push(PastFile { day, mark, is_sealed });
        }
        Ok(first.zip(end).map(|(first, end)| Retained { first, end, files, is_open }))
    }

    /// The latest `count_max` trading sessions that the cursor's reader can get, oldest first. The cursor's name is
    /// ignored. Clients take a shorter list for complete, so an unreadable session must not count towards the limit.
    pub fn sessions(&mut self, cursor: &StreamCursor, count_max: usize) -> Result<Vec<[u8; 10]>, StorageError> {
        let mut sessions = self.session_names()?;
        // Before the first day, the open one has no name.
        sessions.retain(|name| SessionName::parse(name).is_some());
        sessions.sort_by(|one, other| other.trim_ascii().cmp(one.trim_ascii()));
        sessions.dedup();
        let mut readable = Vec::new();
        for session_name in sessions {
            if self.retained(&StreamCursor { session_name, ..*cursor })?.is_some() {
                readable.push(session_name);
            }
            let are_earlier_private = SessionName::parse(&session_name).is_some_and(|it| it.date < cursor.date_min);
            if readable.len() >= count_max || are_earlier_private {
                break;
            }
        }
        readable.reverse();
        Ok(readable)
    }

    /// The earliest trading session after this one that has a directory, or is open.
    pub fn session_after(&self, name: &[u8; 10]) -> Result<Option<[u8; 10]>, StorageError> {
        let sessions = self.session_names()?.into_iter();
        // Within one log, names sort in the order in which their sessions began.
        let later = sessions.filter(|other| other.trim_ascii() > name.trim_ascii());
        Ok(later.min_by(|one, other| one.trim_ascii().cmp(other.trim_ascii())))
    }

    /// The trading session of each directory and of the open day, in no order.
    fn session_names(&self) -> Result<Vec<[u8; 10]>, StorageError> {
        let open = self.open.lock().1;
        let names = days(&self.root)?;
        Ok(names.iter().filter_map(|name| StreamDay::parse(name)).chain([open]).map(|day| day.session_name).collect())
    }

    fn end_of(&mut self, name: &str) -> Result<Option<&DayEnd>, StorageError> {
        if !self.ends.contains_key(name) {
            let end = match self.root.open_directory(name) {
                Err(StorageError::NotFound { .. }) => None,
                opened => DayEnd::read(&opened?)?,
            };
            self.ends.extend(end.map(|end| (name.to_owned(), end)));
        }
        Ok(self.ends.get(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::BootId;
    use lockstep_journal::storage::MemoryStorage;
    use lockstep_journal::stream::StreamMarks;

    /// Regression: an unreadable session shortened a truncated list. A FIX translator took that list for complete, and
    /// omitted older fills without a warning.
    #[test]
    fn a_truncated_list_of_sessions_has_the_maximum_length() {
        let root = MemoryStorage::new();
        for day in ["20261101", "20261102", "20261104"] {
            DayEnd::record(&root.create_directory(day).unwrap(), BootId([1; 16]), &StreamMarks::default()).unwrap();
        }
        root.create_directory("20261103").unwrap();
        let cursor = StreamCursor { session_name: [b' '; 10], session: 1, date_min: 0, number: 1, end: None };
        assert_eq!(PastDays::new(root).sessions(&cursor, 2).unwrap(), [*b"  20261102", *b"  20261104"]);
    }
}
