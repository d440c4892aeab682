//! The publisher's end of the store. It passes messages to the feed server and to the worker, and touches no file.

use super::StoreError;
use super::catalog::lock;
use super::day::frame;
use super::link::{Entries, Entry, Link, LiveRun};
use lockstep_feed::{FeedDay, Mark, Output, StreamId};
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::STREAM_PACKET_LENGTH_MAX;
use std::sync::Arc;

/// While so many bytes wait for the worker, the publisher begins no batch: some seconds at 20,000 orders/s.
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// From this size on, the worker is woken instead of returning by itself.
const WAKE_BYTES: usize = 256 << 10;
/// If the server falls further behind, it reads the older messages from the files.
const LIVE_BYTES_MAX: usize = 4 << 20;

/// The feed's [`Output`]. Nothing is passed on before [`Self::flush`].
#[derive(Debug)]
pub struct StoreQueue<S: Storage> {
    link: Arc<Link<S>>,
    unflushed: Entries,
    /// The ITCH messages of `unflushed`, from the start of its last session.
    live: LiveRun,
    /// Whether `unflushed` has something that subscribers get only from the files: drop copy, or a session's limits.
    is_awaited: bool,
    /// What waited for the worker after the last flush.
    queued_bytes: usize,
    /// The message that is being appended, as a packet.
    packet: Box<[u8; STREAM_PACKET_LENGTH_MAX]>,
}

impl<S: Storage> StoreQueue<S> {
    pub(super) fn new(link: Arc<Link<S>>, session: [u8; 10]) -> Self {
        Self {
            link,
            unflushed: Entries::default(),
            live: LiveRun { session, ..LiveRun::default() },
            is_awaited: false,
            queued_bytes: 0,
            packet: Box::new([0; STREAM_PACKET_LENGTH_MAX]),
        }
    }

    /// Whether the publisher may apply more batches. Only a flush updates it.
    pub fn has_space(&self) -> bool {
        self.queued_bytes < QUEUED_BYTES_MAX
    }

    /// Makes the new ITCH messages visible to the feed server.
    pub fn flush_live(&mut self) {
        let new = &mut self.live;
        if new.numbers.is_empty() {
            return;
        }
        let mut live = lock(&self.link.live);
        let continues = live.session == new.session && live.numbers.end == new.numbers.start;
        if !continues || live.packets.len() > LIVE_BYTES_MAX {
            live.packets.clear();
            (live.session, live.numbers.start) = (new.session, new.numbers.start);
        }
        live.packets.append(&mut new.packets);
        live.numbers.end = new.numbers.end;
        new.numbers.start = new.numbers.end;
    }

    /// Passes all messages on. Call it in every duty cycle, also when idle.
    ///
    /// # Errors
    /// The store has failed, or a reader has found damage. The queue is then useless.
    pub fn flush(&mut self) -> Result<(), StoreError> {
        self.flush_live();
        let mut writes = lock(&self.link.writes);
        if let Some(failure) = &writes.failure {
            return Err(failure.clone());
        }
        let has_news = !self.unflushed.is_empty();
        writes.queued.append(&mut self.unflushed);
        self.queued_bytes = writes.queued.packets.len();
        let is_urgent = std::mem::take(&mut self.is_awaited) || self.queued_bytes >= WAKE_BYTES;
        let must_wake = has_news && (is_urgent || !writes.is_polled);
        drop(writes);
        if must_wake {
            self.link.wake_worker();
        }
        Ok(())
    }

    /// Whether the files have everything that was flushed.
    pub fn is_written(&self) -> bool {
        let writes = lock(&self.link.writes);
        writes.queued.is_empty() && !writes.is_writing
    }

    /// Appends the first `length` bytes of `self.packet`.
    #[inline(never)]
    fn append_packet(&mut self, stream: StreamId, mark: Mark, length: usize) {
        let packet = &self.packet[..length];
        self.unflushed.entries.push(Entry::Message(stream, mark, length as u32));
        self.unflushed.packets.extend_from_slice(packet);
        if stream != StreamId::ITCH {
            self.is_awaited = true;
            return;
        }
        if self.live.numbers.is_empty() {
            self.live.numbers.start = mark.count;
        }
        self.live.numbers.end = mark.count + 1;
        self.live.packets.extend_from_slice(packet);
    }
}

impl<S: Storage> Output for StoreQueue<S> {
    fn begin_day(&mut self, day: &FeedDay) {
        self.unflushed.entries.push(Entry::BeginDay(*day));
        self.is_awaited = true;
        if !day.is_rolled {
            self.live = LiveRun { session: day.session_name, ..LiveRun::default() };
        }
    }

    /// Only the framing is inlined, so that it copies a constant length.
    #[inline(always)]
    fn message(&mut self, stream: StreamId, mark: Mark, message: &[u8]) {
        let length = frame(message, &mut *self.packet);
        self.append_packet(stream, mark, length);
    }

    fn end_session(&mut self) {
        self.unflushed.entries.push(Entry::EndSession);
        self.is_awaited = true;
    }
}
