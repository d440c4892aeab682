//! The feed server's end of the store. It serves new ITCH messages from memory, has the worker fetch all others, and
//! touches no file.

use super::catalog::lock;
use super::link::{Fetched, Link, Query, Response};
use super::tail::Tail;
use super::{Cursor, Extent, Packets, ReadError, Session, StoreReader};
use lockstep_feed::StreamId;
use lockstep_journal::storage::Storage;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// If one step of the worker takes this long, the store has stalled.
const STALL_NS: u64 = 1_000_000_000;

#[derive(Debug)]
pub struct LiveReader<S: Storage> {
    link: Arc<Link<S>>,
    /// Only its methods without I/O are used.
    stored: StoreReader<S>,
    /// The newest ITCH messages, with their session and [`Link::resumes`]. The files may not have them yet.
    tail: Tail,
    session: [u8; 10],
    resumes: u64,
    /// Empty between calls.
    taken: Vec<u8>,
}

impl<S: Storage> LiveReader<S> {
    pub(super) fn new(link: Arc<Link<S>>, stored: StoreReader<S>) -> Self {
        Self { link, stored, tail: Tail::default(), session: [0; 10], resumes: 0, taken: Vec::new() }
    }

    /// Takes the publisher's new messages. Call it in every duty cycle.
    pub fn take_live(&mut self) {
        let mut live = lock(&self.link.live);
        if live.numbers.is_empty() {
            return;
        }
        let (session, first, resumes) = (live.session, live.numbers.start, self.link.resumes());
        std::mem::swap(&mut live.packets, &mut self.taken);
        live.numbers.start = live.numbers.end;
        drop(live);
        if (session, first, resumes) != (self.session, self.tail.numbers().end, self.resumes) {
            (self.session, self.resumes) = (session, resumes);
            self.tail.reset(first);
        }
        self.tail.extend(&self.taken);
        self.taken.clear();
    }

    /// The newest messages of a stream. Call it after a look at the catalog, so that it knows of that catalog's resume.
    fn tail_of(&self, session: &[u8; 10], stream: StreamId) -> Option<&Tail> {
        let is_own = stream == StreamId::ITCH && session.trim_ascii() == self.session.trim_ascii();
        (is_own && self.resumes == self.link.resumes()).then_some(&self.tail)
    }

    /// See [`StoreReader::session`].
    pub fn session(&mut self) -> Option<Session> {
        self.stored.session()
    }

    /// See [`StoreReader::session_after`].
    pub fn session_after(&self, session: &[u8; 10]) -> Option<[u8; 10]> {
        self.stored.session_after(session)
    }

    /// What the files have of a stream.
    pub fn extent(&mut self, session: &[u8; 10], stream: StreamId) -> Result<Extent, ReadError> {
        self.stored.extent(session, stream)
    }

    /// The number after the last published message of a stream.
    pub fn next_number(&mut self, session: &[u8; 10], stream: StreamId) -> Result<u64, ReadError> {
        let stored = self.stored.next_number(session, stream)?;
        Ok(self.tail_of(session, stream).map_or(stored, |tail| stored.max(tail.numbers().end)))
    }

    /// Whether the cursor is in the day that is being written, which retention never removes.
    pub fn is_in_open_day(&self, cursor: &Cursor) -> bool {
        self.stored.is_in_open_day(cursor)
    }

    /// Like [`StoreReader::read`]. `fetched` must be of the cursor's stream.
    ///
    /// # Errors
    /// [`ReadError::NotInMemory`] if only a file has the message: [request](Self::request) it.
    pub fn read<'a>(
        &'a mut self,
        cursor: &Cursor,
        length_max: usize,
        fetched: Option<&'a Fetched>,
    ) -> Result<Packets<'a>, ReadError> {
        let Extent { next_number, has_ended, .. } = self.stored.extent(&cursor.session, cursor.stream)?;
        let fetched = fetched.filter(|it| it.resumes == self.link.resumes()).map(|it| &it.packets);
        let mut sources = self.tail_of(&cursor.session, cursor.stream).into_iter().chain(fetched);
        let (count, bytes) = match sources.find(|source| source.numbers().contains(&cursor.number)) {
            Some(source) => source.get(cursor.number, length_max),
            None if cursor.number >= next_number => (0, &[][..]),
            None => return Err(ReadError::NotInMemory),
        };
        Ok(Packets { count, bytes, is_end: has_ended && cursor.number + count >= next_number })
    }

    /// Passes a query to the worker. The caller limits how many are pending.
    pub fn request(&mut self, query: Query) {
        lock(&self.link.queries).push_back(query);
        self.link.wake_worker();
    }

    /// The response to the oldest pending query.
    pub fn poll_response(&mut self) -> Option<Response> {
        lock(&self.link.responses).pop_front()
    }

    /// Whether the files may lack messages that were published more than a second ago.
    pub fn is_stalled(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.link.busy_since_ns.load(Ordering::Relaxed)) >= STALL_NS
    }
}
