//! Replays from the stream files of the open day. Order entry requests a chunk, and a worker reads it.
//!
//! The history worker also syncs and deletes files, which can take seconds. A client that has just reconnected must not
//! wait for that, so the open day has a worker of its own.

use super::readers::{DAY_STEP, DayReaders};
use lockstep_config::AgentName;
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::{StreamDay, StreamProgress};
use lockstep_pipeline::status::Status;
use lockstep_record::SessionId;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::worker::{Wake, Worker};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

/// Most chunks that may be requested and not yet returned.
pub const CHUNKS_MAX: usize = 8;

/// A request for whole packets of one session, from number `from` on.
#[derive(Debug)]
pub struct Chunk {
    /// Identifies the requester.
    pub reader: u64,
    pub session: SessionId,
    pub from: u64,
    pub length_max: usize,
    pub buffer: Box<[u8]>,
}

/// A chunk, and the numbers of bytes and packets in its buffer. Both are 0 if the file cannot be read now.
pub type ReadChunk = (Chunk, Result<(usize, u64), Fatal>);

/// A session's stored messages, as order entry sees them. No method blocks.
pub trait StreamSource {
    /// Called when order entry reads the start of a day. From then on, numbers refer to the messages of
    /// its trading session.
    fn begin_day(&mut self, day: StreamDay);
    /// Whether the stream store has begun that day too.
    fn has_store_begun_day(&self) -> bool;
    /// Returns the name of the current trading session if message `number` was sent before its last roll. Only
    /// [`StreamHistory`](super::StreamHistory) can read that message, if it is retained.
    fn rolled_past(&self, session: SessionId, number: u64) -> Option<[u8; 10]>;
    /// Returns whether the open day's file has message `number`. If not, asks the stream store to write it.
    fn poll_written(&mut self, session: SessionId, number: u64) -> bool;
    /// Begins to read a chunk whose first message is written. At most [`CHUNKS_MAX`] may be pending.
    fn request(&mut self, chunk: Chunk);
    /// The next chunk that has been read.
    fn poll_read(&mut self) -> Option<ReadChunk>;
}

/// Order entry's handle. Dropping it stops the worker.
#[derive(Debug)]
pub struct Replays {
    day: Option<StreamDay>,
    /// The writer's day counter at that day.
    expected_day: u64,
    progress: Arc<StreamProgress>,
    status: Arc<Status>,
    requests: SyncSender<Request>,
    responses: Receiver<ReadChunk>,
    pending: usize,
}

#[derive(Debug)]
struct Request {
    chunk: Chunk,
    day: Option<StreamDay>,
    expected_day: u64,
}

impl Replays {
    pub fn new<S: Storage>(readers: DayReaders<S>, status: &Arc<Status>) -> (Self, ReplayWorker<S>) {
        let (requests, to_worker) = sync_channel(CHUNKS_MAX);
        let (from_worker, responses) = sync_channel(CHUNKS_MAX);
        let replays = Self {
            day: readers.day,
            expected_day: readers.expected_day,
            progress: Arc::clone(&readers.progress),
            status: Arc::clone(status),
            requests,
            responses,
            pending: 0,
        };
        let readers = readers.reporting_to(Arc::clone(&status.repairs));
        let status = Arc::clone(status);
        (replays, ReplayWorker { readers, status, requests: to_worker, next: None, responses: from_worker })
    }
}

impl StreamSource for Replays {
    fn begin_day(&mut self, day: StreamDay) {
        self.day = Some(day);
        self.expected_day += DAY_STEP;
    }

    fn has_store_begun_day(&self) -> bool {
        self.progress.day() >= self.expected_day
    }

    fn rolled_past(&self, session: SessionId, number: u64) -> Option<[u8; 10]> {
        let day = self.day.filter(StreamDay::is_rolled)?;
        (number <= self.progress.before(session.0)).then_some(day.session_name)
    }

    fn poll_written(&mut self, session: SessionId, number: u64) -> bool {
        let written = self.progress.written(session.0, self.expected_day);
        let is_written = written.is_some_and(|written| number <= self.progress.before(session.0) + written.count);
        if !is_written && self.status.streams.request_flush() {
            self.status.wakers.wake(AgentName::Stream);
        }
        is_written
    }

    fn request(&mut self, chunk: Chunk) {
        assert!(self.pending < CHUNKS_MAX);
        let request = Request { chunk, day: self.day, expected_day: self.expected_day };
        // This fails only when the node stops.
        self.pending += usize::from(self.requests.try_send(request).is_ok());
    }

    #[inline]
    fn poll_read(&mut self) -> Option<ReadChunk> {
        if self.pending == 0 {
            return None;
        }
        let read = self.responses.try_recv().ok()?;
        self.pending -= 1;
        Some(read)
    }
}

#[derive(Debug)]
pub struct ReplayWorker<S: Storage> {
    pub(super) readers: DayReaders<S>,
    status: Arc<Status>,
    requests: Receiver<Request>,
    /// A request that arrived while the worker slept.
    next: Option<Request>,
    responses: SyncSender<ReadChunk>,
}

impl<S: Storage> Worker for ReplayWorker<S> {
    fn name(&self) -> &'static str {
        "stream-replay"
    }

    fn do_work(&mut self, _: Now) -> Wake {
        let Request { mut chunk, day, expected_day } =
            match self.next.take().map_or_else(|| self.requests.try_recv(), Ok) {
                Ok(request) => request,
                Err(TryRecvError::Empty) => {
                    self.readers.close_past_day();
                    return Wake::WhenWoken;
                }
                Err(TryRecvError::Disconnected) => return Wake::Over,
            };
        while let Some(day) = day.filter(|_| self.readers.expected_day < expected_day) {
            self.readers.begin_day(day);
        }
        let read = self.readers.read(chunk.session, chunk.from, &mut chunk.buffer[..chunk.length_max]);
        // If order entry is gone, the next step ends the worker.
        let _ = self.responses.send((chunk, read));
        self.status.wakers.wake(AgentName::OrderEntry);
        Wake::AtOnce
    }

    fn sleep(&mut self, timeout: Duration) {
        self.next = self.requests.recv_timeout(timeout).ok();
    }

    fn is_awaited_at_stop(&self) -> bool {
        false
    }
}
