//! Streams of earlier trading days: a worker reads them for order entry, seals them, and removes
//! expired ones.
//!
//! Old files are not in memory, so no agent's thread may block on them. Order entry sends queries
//! through one bounded queue and receives responses through another. A file is open only while it
//! is read, so any number of readers needs only three file descriptors. Every packet is verified
//! before it is sent.

use super::LiveStreams;
use super::live::RolledDirectories;
use super::retained::{PastDays, PastFile, StreamCursor};
use super::retention::{days, prune};
use lockstep_config::{AgentName, FEED_DIRECTORY, StreamsConfig};
use lockstep_journal::repair::FileName;
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::{DayEnd, SealProgress, StreamDay, StreamError, StreamReader, StreamScan};
use lockstep_pipeline::status::Status;
use lockstep_record::SessionName;
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_wire::soup::RETAINED_SESSIONS_MAX;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

/// Bytes read at a time while a file is verified.
const CHUNK_LENGTH: usize = 256 << 10;
/// Pause after each chunk, which leaves the disk and the core free most of the time.
const PAUSE: Duration = Duration::from_micros(200);
/// Interval between scans for files to seal or remove.
const SCAN_PERIOD: Duration = Duration::from_secs(5);
/// Longest wait for the end of a trading session. The store writes its end marker shortly after order entry has begun
/// the next one.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// Queries that may be pending for connections of the current trading session.
const CURRENT_QUERIES_MAX: usize = 16;

#[derive(Debug)]
enum Query {
    /// Finds the first available number of the current trading session.
    First { reader: u64, cursor: StreamCursor },
    /// Lists the trading sessions that the cursor's reader can get.
    Sessions { reader: u64, cursor: StreamCursor },
    /// Checks that an earlier trading session has the cursor's number; 0 = after the last message.
    Find { reader: u64, cursor: StreamCursor, is_forked: bool },
    /// Reads up to `length_max` bytes of packets.
    Read { reader: u64, cursor: StreamCursor, length_max: usize, buffer: Box<[u8]> },
}

/// Why a message cannot be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unavailable {
    /// It is older than the first available message, which has this number.
    Trimmed(u64),
    /// There is no such message, or its file is damaged.
    Unreadable,
}

/// What follows an earlier trading session. It is displayed as the text of the Debug packet before End of Session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sequel {
    /// `None` if no later session has begun.
    pub next_session: Option<[u8; 10]>,
    /// Whether a recovery with possible data loss lies between the two.
    pub has_data_loss: bool,
}

impl std::fmt::Display for Sequel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.has_data_loss {
            f.write_str(if self.next_session.is_some() { "data loss, " } else { "data loss" })?;
        }
        if let Some(next) = self.next_session {
            write!(f, "next session {}", next.trim_ascii().escape_ascii())?;
        }
        Ok(())
    }
}

/// The response to one query of `reader`.
#[derive(Debug)]
pub enum Response {
    /// The cursor is at the first available message.
    First {
        reader: u64,
        cursor: StreamCursor,
    },
    /// Oldest first. Empty if the directories cannot be read.
    Sessions {
        reader: u64,
        names: Vec<[u8; 10]>,
    },
    /// The cursor has its number and its end.
    Found {
        reader: u64,
        cursor: StreamCursor,
        sequel: Sequel,
    },
    NotFound {
        reader: u64,
        cursor: StreamCursor,
        why: Unavailable,
    },
    /// Whole packets in the first `length` bytes, and the cursor after them.
    Packets {
        reader: u64,
        length: Result<usize, Unavailable>,
        next: StreamCursor,
        buffer: Box<[u8]>,
    },
}

/// Order entry's handle. Dropping it stops the worker.
#[derive(Debug)]
pub struct StreamHistory {
    queries: SyncSender<Query>,
    responses: Receiver<Response>,
    pending: usize,
    pending_max: usize,
}

impl StreamHistory {
    /// Creates the handle, and the worker that reads and maintains the files. `root` is the streams
    /// directory.
    pub fn new<S: Storage>(root: S, config: &StreamsConfig) -> (Self, HistoryWorker<S>) {
        // Each reader has at most one pending query, and so has the reader that it replaced.
        let pending_max = 2 * config.readers_max as usize + CURRENT_QUERIES_MAX;
        let (queries, to_worker) = sync_channel(pending_max);
        let (from_worker, responses) = sync_channel(pending_max);
        let worker = HistoryWorker {
            past: PastDays::new(root),
            rolled: Arc::default(),
            config: config.clone(),
            status: None,
            feed_parent: None,
            last_unreadable: None,
            searches: VecDeque::new(),
            sealing: None,
            unsealable: BTreeSet::new(),
            next_scan_ns: 0,
            buffer: vec![0; CHUNK_LENGTH],
            queries: to_worker,
            next: None,
            responses: from_worker,
        };
        let streams = Self { queries, responses, pending: 0, pending_max };
        (streams, worker)
    }

    /// Whether another query may be submitted.
    pub fn has_capacity(&self) -> bool {
        self.pending < self.pending_max
    }

    /// The caller has checked the capacity, so the queue accepts the query unless the worker has
    /// stopped.
    fn submit(&mut self, query: Query) -> bool {
        let is_sent = self.queries.try_send(query).is_ok();
        self.pending += usize::from(is_sent);
        is_sent
    }

    /// Requests the first available number of the current trading session. Returns false if too many queries are
    /// pending.
    pub fn first(&mut self, reader: u64, cursor: StreamCursor) -> bool {
        self.has_capacity() && self.submit(Query::First { reader, cursor })
    }

    /// Requests the names of the retained trading sessions. Returns false if too many queries are pending.
    pub fn sessions(&mut self, reader: u64, cursor: StreamCursor) -> bool {
        self.has_capacity() && self.submit(Query::Sessions { reader, cursor })
    }

    /// Returns false if too many queries are pending. `is_forked`: the tail of the stream may have
    /// been lost, so a number beyond it means its end.
    pub fn find(&mut self, reader: u64, cursor: StreamCursor, is_forked: bool) -> bool {
        self.has_capacity() && self.submit(Query::Find { reader, cursor, is_forked })
    }

    /// Takes the buffer, which is returned with the response. Leaves it in place if too many
    /// queries are pending. Returns false if the worker has stopped.
    pub fn read(
        &mut self,
        reader: u64,
        cursor: StreamCursor,
        length_max: usize,
        buffer: &mut Option<Box<[u8]>>,
    ) -> bool {
        if !self.has_capacity() {
            return true;
        }
        buffer.take().is_none_or(|buffer| self.submit(Query::Read { reader, cursor, length_max, buffer }))
    }

    /// The next response, if any. Costs nothing while no query is pending.
    #[inline]
    pub fn poll(&mut self) -> Option<Response> {
        if self.pending == 0 {
            return None;
        }
        let response = self.responses.try_recv().ok()?;
        self.pending -= 1;
        Some(response)
    }
}

/// A search for a stream.
#[derive(Debug)]
struct Search {
    reader: u64,
    cursor: StreamCursor,
    is_forked: bool,
    /// Deadline for the trading session to end in the store.
    until_ns: u64,
    /// Verifies the first file that the reader needs, before its login is accepted.
    scan: Option<(StreamDay, StreamScan)>,
}

/// The worker that serves the queries.
#[derive(Debug)]
pub struct HistoryWorker<S: Storage> {
    past: PastDays<S>,
    rolled: Arc<RolledDirectories>,
    config: StreamsConfig,
    status: Option<Arc<Status>>,
    /// The data directory, if the retention also applies to its feed store.
    feed_parent: Option<S>,
    /// The file that was logged last. A connected client retries until its file is repaired.
    last_unreadable: Option<FileName>,
    searches: VecDeque<Search>,
    sealing: Option<Sealing<S>>,
    /// Days whose files do not match what was sent. Each is logged once.
    unsealable: BTreeSet<String>,
    next_scan_ns: u64,
    buffer: Vec<u8>,
    queries: Receiver<Query>,
    /// A query that arrived while the worker slept.
    next: Option<Query>,
    responses: SyncSender<Response>,
}

#[derive(Debug)]
struct Sealing<S> {
    day: String,
    directory: S,
    end: DayEnd,
    progress: SealProgress,
}

impl<S: Storage> Worker for HistoryWorker<S> {
    fn name(&self) -> &'static str {
        "stream-history"
    }

    /// Handles queries first, then one chunk of each search, then background work.
    fn do_work(&mut self, now: Now) -> Wake {
        let query = match self.next.take().map_or_else(|| self.queries.try_recv(), Ok) {
            Ok(query) => Some(query),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => return Wake::Over,
        };
        if let Some(query) = query {
            self.take(query, now);
            return Wake::AtOnce;
        }
        if let Some(search) = self.searches.pop_front() {
            self.search(search, now);
            return Wake::After(PAUSE);
        }
        if let Some(sealing) = self.sealing.take() {
            self.seal(sealing);
            return Wake::After(PAUSE);
        }
        if now.monotonic_ns >= self.next_scan_ns {
            self.scan_days();
            self.next_scan_ns = now.monotonic_ns + SCAN_PERIOD.as_nanos() as u64;
            return Wake::AtOnce;
        }
        Wake::WhenWoken
    }

    /// A query ends the sleep. Otherwise it lasts until the next scan is due.
    fn sleep(&mut self, timeout: Duration) {
        self.next = self.queries.recv_timeout(timeout.min(SCAN_PERIOD)).ok();
    }
}

impl<S: Storage> HistoryWorker<S> {
    /// Connects the worker to its node: it follows the open day, reports damaged files, and wakes order entry.
    pub fn in_node(mut self, live: &LiveStreams<S>, status: Arc<Status>) -> Self {
        (self.past.open, self.status) = (live.day.clone(), Some(status));
        self.past.progress = Some(Arc::clone(&live.progress));
        self.rolled = Arc::clone(&live.rolled);
        self
    }

    /// Also removes expired days from the feed store in the data directory. The publisher must not wait for that.
    pub fn pruning_feed(mut self, data: Option<S>) -> Self {
        self.feed_parent = data;
        self
    }

    fn report_unreadable(&mut self, day: StreamDay, session: u32, error: &StreamError) {
        let file = FileName::Stream { day, session };
        if self.last_unreadable.replace(file) != Some(file) {
            tracing::warn!(day = day.directory(), %error, "the stream of an earlier day does not match what was sent");
        }
        if let Some(status) = &self.status {
            status.repairs.report_unreadable(file);
        }
    }

    /// Sends a response. If order entry is gone, the worker stops at its next poll.
    fn respond(&self, response: Response) {
        let _ = self.responses.send(response);
        if let Some(status) = &self.status {
            status.wakers.wake(AgentName::OrderEntry);
        }
    }

    fn take(&mut self, query: Query, now: Now) {
        match query {
            Query::First { reader, mut cursor } => {
                // If that is unknown now, the login is accepted, and its replay finds out.
                let retained = self.past.retained(&cursor).ok().flatten();
                cursor.number = retained.map_or(1, |retained| retained.first);
                self.respond(Response::First { reader, cursor });
            }
            Query::Sessions { reader, cursor } => {
                self.past.clear_cache();
                let names = self.past.sessions(&cursor, RETAINED_SESSIONS_MAX).unwrap_or_default();
                self.respond(Response::Sessions { reader, names });
            }
            Query::Find { reader, cursor, is_forked } => {
                self.past.clear_cache();
                self.searches.push_back(Search {
                    reader,
                    cursor,
                    is_forked,
                    until_ns: now.monotonic_ns + END_TIMEOUT.as_nanos() as u64,
                    scan: None,
                });
            }
            Query::Read { reader, mut cursor, length_max, mut buffer } => {
                let length = self.read(&mut cursor, &mut buffer[..length_max]);
                self.respond(Response::Packets { reader, length, next: cursor, buffer });
            }
        }
    }

    /// Reads at least one packet, all from one day, and moves the cursor past them. Returns their length.
    fn read(&mut self, cursor: &mut StreamCursor, target: &mut [u8]) -> Result<usize, Unavailable> {
        let retained = self.past.retained(cursor).ok().flatten();
        let retained = retained.ok_or(Unavailable::Unreadable)?;
        if cursor.number < retained.first {
            return Err(Unavailable::Trimmed(retained.first));
        }
        let file = retained.file_of(cursor.number);
        let PastFile { day, mark, .. } = *file.ok_or(Unavailable::Unreadable)?;
        let directory = self.past.root.open_directory(&day.directory());
        let read = directory.map_err(StreamError::from).and_then(|directory| {
            let mut reader = StreamReader::ended(&directory, cursor.session, &mark)?;
            reader.read(cursor.number - mark.before, target)
        });
        match read {
            Ok(read) => {
                cursor.number += read.count;
                Ok(read.length)
            }
            Err(error) => {
                self.report_unreadable(day, cursor.session, &error);
                Err(Unavailable::Unreadable)
            }
        }
    }

    fn search(&mut self, mut search: Search, now: Now) {
        let found = self.search_on(&mut search, now);
        let reader = search.reader;
        let cursor = search.cursor;
        match found {
            Ok(true) => self.respond(match self.sequel(&search) {
                Ok(sequel) => Response::Found { reader, cursor, sequel },
                Err(_) => Response::NotFound { reader, cursor, why: Unavailable::Unreadable },
            }),
            Ok(false) => self.searches.push_back(search),
            Err(why) => self.respond(Response::NotFound { reader, cursor, why }),
        }
    }

    fn sequel(&self, search: &Search) -> Result<Sequel, StorageError> {
        let own = &search.cursor.session_name;
        let next_session = self.past.session_after(own)?;
        let timeline = |name: &[u8; 10]| SessionName::parse(name).map(|name| name.timeline);
        let has_data_loss = match next_session {
            Some(next) => timeline(&next) != timeline(own),
            None => search.is_forked,
        };
        Ok(Sequel { next_session, has_data_loss })
    }

    /// Locates the stream, or verifies one chunk. Returns true when the cursor is ready.
    fn search_on(&mut self, search: &mut Search, now: Now) -> Result<bool, Unavailable> {
        let cursor = &mut search.cursor;
        if let Some((day, scan)) = &mut search.scan {
            let directory = self.past.root.open_directory(&day.directory());
            let directory = directory.map_err(|_| Unavailable::Unreadable)?;
            let advanced = scan.advance(&directory, &mut self.buffer);
            return advanced.map_err(|error| {
                self.report_unreadable(*day, cursor.session, &error);
                Unavailable::Unreadable
            });
        }
        let retained = self.past.retained(cursor).ok().flatten();
        let retained = retained.ok_or(Unavailable::Unreadable)?;
        if retained.is_open {
            let waits = now.monotonic_ns < search.until_ns;
            return waits.then_some(false).ok_or(Unavailable::Unreadable);
        }
        if cursor.number == 0 || (search.is_forked && cursor.number > retained.end) {
            cursor.number = retained.end;
        }
        if cursor.number > retained.end {
            return Err(Unavailable::Unreadable);
        }
        if cursor.number < retained.first {
            return Err(Unavailable::Trimmed(retained.first));
        }
        cursor.end = Some(retained.end);
        let file = retained.file_of(cursor.number).or(retained.files.first());
        let file = file.ok_or(Unavailable::Unreadable)?;
        let scan = StreamScan::new(cursor.session, file.mark, file.is_sealed);
        search.scan = Some((file.day, scan));
        Ok(false)
    }

    /// Syncs the directory of a new day, removes expired days, and selects the latest unsealed past day for sealing.
    fn scan_days(&mut self) {
        if let Err(error) = self.rolled.sync(&self.past.root) {
            tracing::warn!(%error, "cannot sync the streams directory; retrying");
        }
        let feed = self.feed_parent.as_ref();
        let feed = feed.and_then(|data| data.open_directory(FEED_DIRECTORY).ok());
        if let Some(feed) = feed
            && let Some(current) = days(&feed).unwrap_or_default().first()
        {
            self.remove_expired(&feed, current);
        }
        let days = days(&self.past.root).unwrap_or_default();
        self.unsealable.retain(|day| days.contains(day));
        let Some((current, earlier)) = days.split_first() else {
            return;
        };
        self.remove_expired(&self.past.root, current);
        for day in earlier {
            if self.unsealable.contains(day) {
                continue;
            }
            let Ok(directory) = self.past.root.open_directory(day) else {
                continue;
            };
            match DayEnd::read(&directory) {
                Ok(Some(end)) if end.is_sealed() => {}
                Ok(Some(end)) => {
                    self.sealing =
                        Some(Sealing { day: day.clone(), directory, end, progress: SealProgress::default() });
                    return;
                }
                Ok(None) => self.mark_unsealable(
                    day,
                    "they are incomplete, and the log needed to rebuild them is no longer available",
                ),
                Err(error) => {
                    tracing::warn!(day, %error, "cannot read the stream files of an earlier day; retrying")
                }
            }
        }
    }

    fn remove_expired(&self, root: &S, current: &str) {
        match prune(root, &self.config, current) {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => {
                let directory = root.describe();
                let days = removed.join(", ");
                tracing::info!(directory, days, "removed old stream files");
            }
            Err(error) => tracing::warn!(%error, "old stream files cannot be removed"),
        }
    }

    fn seal(&mut self, mut sealing: Sealing<S>) {
        let directory = &sealing.directory;
        let progress = &mut sealing.progress;
        match sealing.end.seal(directory, progress, &mut self.buffer) {
            Ok(false) => self.sealing = Some(sealing),
            // Further days may be waiting.
            Ok(true) => self.next_scan_ns = 0,
            Err(StreamError::Storage(error)) if !matches!(error, StorageError::NotFound { .. }) => {
                tracing::warn!(day = sealing.day, %error, "cannot seal the stream files of an earlier day; retrying");
            }
            // The next scan tries again, after the repair.
            Err(error) => {
                if let Some(day) = StreamDay::parse(&sealing.day) {
                    self.report_unreadable(day, sealing.progress.session, &error);
                }
            }
        }
    }

    fn mark_unsealable(&mut self, day: &str, why: &str) {
        tracing::warn!(day, why, "stream files of an earlier day are unusable: logins that request it are rejected");
        self.unsealable.insert(day.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    #[test]
    fn the_feed_store_is_retained_like_the_streams() {
        let data = MemoryStorage::new();
        let feed = data.create_directory(FEED_DIRECTORY).unwrap();
        for day in ["20261101", "20261101.20261102", "20261101.20261103"] {
            feed.create_directory(day).unwrap();
        }
        let config = StreamsConfig { keep_days: 1, ..StreamsConfig::default() };
        let (_history, worker) = StreamHistory::new(MemoryStorage::new(), &config);
        worker.pruning_feed(Some(data)).do_work(Now { monotonic_ns: 0 });
        assert_eq!(feed.list().unwrap(), ["20261101.20261102", "20261101.20261103"]);
    }

    /// Regression: a participant repeatedly requested earlier days and disconnected. Each query
    /// stayed queued, and other readers lost their connections because the queue was full.
    #[test]
    fn reader_waits_while_query_queue_is_full() {
        let config = StreamsConfig { readers_max: 1, ..StreamsConfig::default() };
        let (mut streams, mut worker) = StreamHistory::new(MemoryStorage::new(), &config);
        let cursor = StreamCursor { session_name: *b"  20261121", session: 1, date_min: 0, number: 1, end: Some(10) };
        while streams.find(1, cursor, false) {}
        let mut buffer = Some(vec![0; 8192].into_boxed_slice());
        assert!(streams.read(2, cursor, 8192, &mut buffer));
        assert!(buffer.is_some(), "the buffer is left for a retry");
        while buffer.is_some() {
            worker.do_work(Now { monotonic_ns: 0 });
            streams.poll();
            assert!(streams.read(2, cursor, 8192, &mut buffer));
        }
    }
}
