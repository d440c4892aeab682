//! What the publisher, the feed server and the store's worker pass to each other.
//!
//! Only `writer` is locked during I/O, and only the worker and a resume lock it. The other locks are held to move or
//! copy bytes.

use super::catalog::lock;
use super::tail::Tail;
use super::{Cursor, ReadError, StoreError, StoreWriter};
use lockstep_feed::{FeedDay, Mark, StreamId};
use lockstep_journal::storage::Storage;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread::Thread;

#[derive(Debug)]
pub(super) struct Link<S: Storage> {
    /// `None` during a resume, and after a failure.
    pub writer: Mutex<Option<StoreWriter<S>>>,
    pub writes: Mutex<Writes>,
    pub live: Mutex<LiveRun>,
    pub queries: Mutex<VecDeque<Query>>,
    /// In the order of their queries.
    pub responses: Mutex<VecDeque<Response>>,
    /// Counts resumes. What was derived or read before one is not served after it.
    resumes: AtomicU64,
    /// When the worker's current step began, on the monotonic clock; `u64::MAX` between steps.
    pub busy_since_ns: AtomicU64,
    /// Not set if the worker is stepped.
    pub thread: OnceLock<Thread>,
}

/// One call of the feed's output.
#[derive(Clone, Copy, Debug)]
pub(super) enum Entry {
    BeginDay(FeedDay),
    /// Its packet has this many bytes.
    Message(StreamId, Mark, u32),
    EndSession,
}

/// Entries, and the packets of their messages.
#[derive(Debug, Default)]
pub(super) struct Entries {
    pub entries: Vec<Entry>,
    pub packets: Vec<u8>,
}

impl Entries {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.packets.clear();
    }

    /// Moves all of `other` to the end.
    pub fn append(&mut self, other: &mut Self) {
        self.entries.append(&mut other.entries);
        self.packets.append(&mut other.packets);
    }
}

#[derive(Debug, Default)]
pub(super) struct Writes {
    /// What the worker has not taken yet.
    pub queued: Entries,
    /// True from when the worker takes entries until it finds none. It then returns soon without being woken.
    pub is_polled: bool,
    /// True while the worker writes what it has taken.
    pub is_writing: bool,
    pub failure: Option<StoreError>,
}

/// Consecutive ITCH packets of one session that the server has not taken yet.
#[derive(Debug, Default)]
pub(super) struct LiveRun {
    pub session: [u8; 10],
    pub numbers: Range<u64>,
    pub packets: Vec<u8>,
}

/// What only the files can answer.
#[derive(Clone, Copy, Debug)]
pub enum Query {
    /// The packets at the cursor that fit in this many bytes.
    Packets(Cursor, usize),
    /// The first number of the cursor's stream that is still retained.
    FirstNumber(Cursor),
}

#[derive(Debug)]
pub enum Response {
    Packets(Result<Fetched, ReadError>),
    FirstNumber(Result<u64, ReadError>),
}

/// Packets from a file. Pass them to [`LiveReader::read`](super::LiveReader::read).
#[derive(Debug)]
pub struct Fetched {
    pub(super) packets: Tail,
    pub(super) resumes: u64,
    /// Whether the file had no more.
    pub is_last: bool,
}

impl<S: Storage> Link<S> {
    pub fn new() -> Self {
        Self {
            writer: Mutex::new(None),
            writes: Mutex::default(),
            live: Mutex::default(),
            queries: Mutex::default(),
            responses: Mutex::default(),
            resumes: AtomicU64::new(0),
            busy_since_ns: AtomicU64::new(u64::MAX),
            thread: OnceLock::new(),
        }
    }

    /// Waits for a write in progress.
    pub fn close_writer(&self) {
        *lock(&self.writer) = None;
    }

    /// Discards all messages that are on their way. The writer must be closed, and the catalog withdrawn.
    pub fn reset(&self) {
        *lock(&self.writes) = Writes::default();
        let mut live = lock(&self.live);
        *live = LiveRun::default();
        self.resumes.fetch_add(1, Ordering::SeqCst);
    }

    pub fn resumes(&self) -> u64 {
        self.resumes.load(Ordering::SeqCst)
    }

    pub fn wake_worker(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}
