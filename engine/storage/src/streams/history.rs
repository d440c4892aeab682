//! Streams of earlier trading days: a worker reads them for order entry, seals them, and removes
//! expired ones.
//!
//! Old files are not in memory, so no agent's thread may block on them. Order entry sends queries
//! through one bounded queue and receives responses through another. A file is open only while it
//! is read, so any number of readers needs only three file descriptors. Nothing is sent before the
//! whole file is verified.

use super::retention::{day_directory, days, prune};
use lockstep_api::config::StreamsConfig;
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::{DayEnd, StreamError, StreamScan, read_packets};
use lockstep_pipeline::repairs::Repairs;
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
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
/// Longest wait for a day's end marker. The store writes it shortly after order entry has begun the
/// next day.
const END_MARKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The position of a reader in a session's file of a past day.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamCursor {
    pub day: [u8; 10],
    pub session: u32,
    /// Number of the next packet, and where it begins in the file.
    pub number: u64,
    pub offset: u64,
    /// Length of the file.
    pub end: u64,
}

#[derive(Debug)]
enum Query {
    /// Checks that the stream exists and finds the offset of `number`; 0 = after the last message.
    Find {
        reader: u64,
        cursor: StreamCursor,
        number: u64,
        is_forked: bool,
    },
    /// Reads up to `length_max` bytes of packets.
    Read {
        reader: u64,
        cursor: StreamCursor,
        length_max: usize,
        buffer: Box<[u8]>,
    },
}

/// The response to one query of `reader`.
#[derive(Debug)]
pub enum Response {
    Found {
        reader: u64,
        cursor: StreamCursor,
    },
    /// There is no such day or number, or the files do not match what was sent.
    NotFound {
        reader: u64,
    },
    /// Whole packets in the first `length` bytes, and the cursor after them. `length` is 0 if the
    /// file is no longer readable.
    Packets {
        reader: u64,
        length: usize,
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
        let pending_max = 2 * config.readers_max as usize + 1;
        let (queries, to_worker) = sync_channel(pending_max);
        let (from_worker, responses) = sync_channel(pending_max);
        let worker = HistoryWorker {
            root,
            config: config.clone(),
            repairs: Arc::default(),
            searches: VecDeque::new(),
            sealing: None,
            unsealable: BTreeSet::new(),
            next_scan_ns: 0,
            buffer: vec![0; CHUNK_LENGTH],
            queries: to_worker,
            next: None,
            responses: from_worker,
        };
        let streams = Self {
            queries,
            responses,
            pending: 0,
            pending_max,
        };
        (streams, worker)
    }

    fn has_capacity(&self) -> bool {
        self.pending < self.pending_max
    }

    /// The caller has checked the capacity, so the queue accepts the query unless the worker has
    /// stopped.
    fn submit(&mut self, query: Query) -> bool {
        let is_sent = self.queries.try_send(query).is_ok();
        self.pending += usize::from(is_sent);
        is_sent
    }

    /// Returns false if too many queries are pending. `is_forked`: the tail of the stream may have
    /// been lost, so a number beyond it means its end.
    pub fn find(
        &mut self,
        reader: u64,
        day: [u8; 10],
        session: u32,
        number: u64,
        is_forked: bool,
    ) -> bool {
        let cursor = StreamCursor {
            day,
            session,
            number: 0,
            offset: 0,
            end: 0,
        };
        self.has_capacity()
            && self.submit(Query::Find {
                reader,
                cursor,
                number,
                is_forked,
            })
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
        buffer.take().is_none_or(|buffer| {
            self.submit(Query::Read {
                reader,
                cursor,
                length_max,
                buffer,
            })
        })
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
    number: u64,
    is_forked: bool,
    /// Deadline for the day's end marker to appear.
    until_ns: u64,
    scan: Option<StreamScan>,
}

/// The worker that serves the queries.
#[derive(Debug)]
pub struct HistoryWorker<S: Storage> {
    root: S,
    config: StreamsConfig,
    repairs: Arc<Repairs>,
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
    after: u32,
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
        Wake::After(Duration::from_nanos(self.next_scan_ns - now.monotonic_ns))
    }

    /// A query ends the sleep.
    fn sleep(&mut self, timeout: Duration) {
        self.next = self.queries.recv_timeout(timeout).ok();
    }
}

impl<S: Storage> HistoryWorker<S> {
    /// Sets where damaged files are reported.
    pub fn reporting_to(mut self, repairs: Arc<Repairs>) -> Self {
        self.repairs = repairs;
        self
    }

    fn report_unreadable(&self, day: &str, session: u32) {
        if let Some(file) = super::stream_file(day, session) {
            self.repairs.report_unreadable(file);
        }
    }

    /// Sends a response. If order entry is gone, the worker stops at its next poll.
    fn respond(&self, response: Response) {
        let _ = self.responses.send(response);
    }

    fn directory(&self, cursor: &StreamCursor) -> Result<S, StreamError> {
        Ok(self.root.open_directory(&day_directory(&cursor.day))?)
    }

    fn take(&mut self, query: Query, now: Now) {
        match query {
            Query::Find {
                reader,
                cursor,
                number,
                is_forked,
            } => self.searches.push_back(Search {
                reader,
                cursor,
                number,
                is_forked,
                until_ns: now.monotonic_ns + END_MARKER_TIMEOUT.as_nanos() as u64,
                scan: None,
            }),
            Query::Read {
                reader,
                cursor,
                length_max,
                mut buffer,
            } => {
                let target = &mut buffer[..length_max];
                let read = self.directory(&cursor).and_then(|directory| {
                    let first = (cursor.session, cursor.number);
                    read_packets(&directory, first, (cursor.offset, cursor.end), target)
                });
                let mut next = cursor;
                let length = match read {
                    Ok(read) => {
                        next.number += read.count;
                        next.offset += read.stored_length();
                        read.length
                    }
                    Err(error) => {
                        tracing::warn!(day = day_name(&cursor), %error, "cannot read the rest of an earlier day's stream");
                        self.report_unreadable(&day_name(&cursor), cursor.session);
                        0
                    }
                };
                self.respond(Response::Packets {
                    reader,
                    length,
                    next,
                    buffer,
                });
            }
        }
    }

    fn search(&mut self, mut search: Search, now: Now) {
        let reader = search.reader;
        match self.search_on(&mut search, now) {
            Ok(Some(response)) => self.respond(response),
            Ok(None) => self.searches.push_back(search),
            Err(error) => {
                let day = day_name(&search.cursor);
                tracing::warn!(day, %error, "the stream of an earlier day does not match what was sent: the login is rejected");
                self.report_unreadable(&day, search.cursor.session);
                self.respond(Response::NotFound { reader });
            }
        }
    }

    /// Verifies one chunk. Returns the response once it is known.
    fn search_on(
        &mut self,
        search: &mut Search,
        now: Now,
    ) -> Result<Option<Response>, StreamError> {
        let reader = search.reader;
        let not_found = Ok(Some(Response::NotFound { reader }));
        // The day is not retained.
        let Ok(directory) = self.directory(&search.cursor) else {
            return not_found;
        };
        let Some(scan) = &mut search.scan else {
            let Some(end) = DayEnd::read(&directory)? else {
                let waits = now.monotonic_ns < search.until_ns;
                return if waits { Ok(None) } else { not_found };
            };
            let mark = end.of(search.cursor.session);
            if search.number == 0 || (search.is_forked && search.number > mark.packets) {
                search.number = mark.packets + 1;
            }
            if search.number > mark.packets + 1 {
                return not_found;
            }
            let (session, sealed) = (search.cursor.session, end.is_sealed());
            search.cursor.end = mark.stored_length();
            search.scan = Some(StreamScan::new(session, mark, search.number, sealed));
            return Ok(None);
        };
        if !scan.advance(&directory, &mut self.buffer)? {
            return Ok(None);
        }
        let offset = scan.offset();
        Ok(Some(Response::Found {
            reader,
            cursor: StreamCursor {
                number: search.number,
                offset,
                ..search.cursor
            },
        }))
    }

    /// Removes expired days, and selects the latest unsealed past day for sealing.
    fn scan_days(&mut self) {
        let days = days(&self.root).unwrap_or_default();
        let Some((current, earlier)) = days.split_first() else {
            return;
        };
        match prune(&self.root, &self.config, current) {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => tracing::info!(days = removed.join(", "), "removed old stream files"),
            Err(error) => tracing::warn!(%error, "old stream files cannot be removed"),
        }
        for day in earlier {
            if self.unsealable.contains(day) {
                continue;
            }
            let Ok(directory) = self.root.open_directory(day) else {
                continue;
            };
            match DayEnd::read(&directory) {
                Ok(Some(end)) if end.is_sealed() => {}
                Ok(Some(end)) => {
                    self.sealing = Some(Sealing {
                        day: day.clone(),
                        directory,
                        end,
                        after: 0,
                    });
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

    fn seal(&mut self, mut sealing: Sealing<S>) {
        let Sealing {
            directory,
            end,
            after,
            ..
        } = &mut sealing;
        match end.seal(directory, *after, &mut self.buffer) {
            Ok(Some(session)) => {
                sealing.after = session;
                self.sealing = Some(sealing);
            }
            // Further days may be waiting.
            Ok(None) => self.next_scan_ns = 0,
            Err(StreamError::Storage(error)) if !matches!(error, StorageError::NotFound { .. }) => {
                tracing::warn!(day = sealing.day, %error, "cannot seal the stream files of an earlier day; retrying");
            }
            // The next scan tries again, after the repair.
            Err(_) => {
                let session = end.sessions().find(|session| *session > *after);
                if let Some(session) = session {
                    self.report_unreadable(&sealing.day, session);
                }
            }
        }
    }

    fn mark_unsealable(&mut self, day: &str, why: &str) {
        tracing::warn!(
            day,
            why,
            "stream files of an earlier day are unusable: logins that request it are rejected"
        );
        self.unsealable.insert(day.to_owned());
    }
}

fn day_name(cursor: &StreamCursor) -> String {
    String::from_utf8_lossy(&cursor.day).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    /// Regression: a participant repeatedly requested earlier days and disconnected. Each query
    /// stayed queued, and other readers lost their connections because the queue was full.
    #[test]
    fn reader_waits_while_query_queue_is_full() {
        let config = StreamsConfig {
            readers_max: 1,
            ..StreamsConfig::default()
        };
        let (mut streams, mut worker) = StreamHistory::new(MemoryStorage::new(), &config);
        let day = *b"  20261121";
        while streams.find(1, day, 1, 1, false) {}
        let cursor = StreamCursor {
            day,
            session: 1,
            number: 1,
            offset: 0,
            end: 10,
        };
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
