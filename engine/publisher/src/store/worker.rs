//! The worker that writes and reads the store's files, so that a slow disk delays only those who need a file.

use super::catalog::lock;
use super::link::{Entries, Entry, Fetched, Link, Query, Response};
use super::tail::Tail;
use super::{Cursor, ReadError, StoreReader};
use crate::shared::Shared;
use lockstep_feed::Output;
use lockstep_journal::storage::Storage;
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// While messages keep coming, the worker writes them at this interval. That saves the publisher a system call for
/// each.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// Most queries between two writes.
const QUERIES_MAX: usize = 16;

#[derive(Debug)]
pub struct StoreWorker<S: Storage> {
    link: Arc<Link<S>>,
    pub(super) reader: StoreReader<S>,
    shared: Arc<Shared>,
    /// Empty between steps.
    taken: Entries,
    /// See [`Writes::is_polled`](super::link::Writes::is_polled).
    is_polling: bool,
}

impl<S: Storage> StoreWorker<S> {
    pub(super) fn new(link: Arc<Link<S>>, reader: StoreReader<S>, shared: Arc<Shared>) -> Self {
        Self { link, reader, shared, taken: Entries::default(), is_polling: false }
    }

    /// Writes what is queued, and reports a failure or damage to the publisher. Returns whether there was anything.
    fn write(&mut self) -> bool {
        // This lock keeps a resume from replacing the writer for which the entries are meant.
        let mut slot = lock(&self.link.writer);
        let mut writes = lock(&self.link.writes);
        std::mem::swap(&mut writes.queued, &mut self.taken);
        self.is_polling = !self.taken.is_empty();
        (writes.is_polled, writes.is_writing) = (self.is_polling, self.is_polling);
        drop(writes);
        let failure = slot.as_mut().and_then(|writer| {
            let mut packets = &self.taken.packets[..];
            for entry in &self.taken.entries {
                match *entry {
                    Entry::BeginDay(day) => writer.begin_day(&day),
                    Entry::Message(stream, mark, length) => {
                        let packet = packets.split_off(..length as usize).expect("each message has a packet");
                        writer.append_packet(stream, mark, packet);
                    }
                    Entry::EndSession => writer.end_session(),
                }
            }
            writer.flush().err()
        });
        self.taken.clear();
        if failure.is_some() {
            *slot = None;
        }
        let mut writes = lock(&self.link.writes);
        writes.is_writing = false;
        writes.failure = writes.failure.take().or(failure);
        self.is_polling
    }

    /// Returns whether there was a query.
    fn respond(&mut self) -> bool {
        let Some(query) = lock(&self.link.queries).pop_front() else {
            return false;
        };
        let response = match query {
            Query::Packets(cursor, length_max) => Response::Packets(self.fetch(&cursor, length_max)),
            Query::FirstNumber(cursor) => {
                Response::FirstNumber(self.reader.range(&cursor.session, cursor.stream).map(|range| range.start))
            }
        };
        lock(&self.link.responses).push_back(response);
        self.shared.wake_server();
        true
    }

    fn fetch(&mut self, cursor: &Cursor, length_max: usize) -> Result<Fetched, ReadError> {
        let resumes = self.link.resumes();
        let end = self.reader.next_number(&cursor.session, cursor.stream)?;
        let mut packets = Tail::default();
        packets.reset(cursor.number);
        packets.extend(self.reader.read(cursor, length_max)?.bytes);
        Ok(Fetched { is_last: packets.numbers().end >= end, packets, resumes })
    }
}

impl<S: Storage> Worker for StoreWorker<S> {
    fn name(&self) -> &'static str {
        "feed-store"
    }

    fn begin(&mut self) {
        self.link.thread.get_or_init(std::thread::current);
    }

    fn do_work(&mut self, now: Now) -> Wake {
        self.link.busy_since_ns.store(now.monotonic_ns, Ordering::Relaxed);
        if self.write() && self.shared.has_receivers() {
            self.shared.wake_server();
        }
        // Without a query, the files of a past day would stay open, and keep their disk space after their deletion.
        self.reader.refresh();
        let responses = (0..QUERIES_MAX).take_while(|_| self.respond()).count();
        self.link.busy_since_ns.store(u64::MAX, Ordering::Relaxed);
        // A read may have found damage, which the next step reports.
        if responses == 0 { Wake::WhenWoken } else { Wake::AtOnce }
    }

    fn sleep(&mut self, timeout: Duration) {
        std::thread::park_timeout(if self.is_polling { WRITE_INTERVAL } else { timeout });
    }

    fn finish(&mut self, _: Now) {
        self.write();
    }
}
