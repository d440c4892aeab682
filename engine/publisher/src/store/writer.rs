//! Appends the feed's messages to the store, and publishes where days and sessions begin and end.

use super::StoreError;
use super::catalog::{Catalog, Shared, StoredDay};
use super::day::{OpenDay, frame, stream_day};
use lockstep_feed::{FeedDay, Mark, Output, StreamId};
use lockstep_journal::BootId;
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::{STREAM_PACKET_LENGTH_MAX, StreamError, StreamMarks};
use std::sync::Arc;

/// The feed's [`Output`] to the store. Messages can be read after the next [`Self::flush`], at the latest.
#[derive(Debug)]
pub struct StoreWriter<S: Storage> {
    shared: Arc<Shared<S>>,
    boot_id: BootId,
    /// The last published catalog. Its last day is the open one.
    catalog: Catalog<S>,
    state: State<S>,
}

#[derive(Debug)]
enum State<S: Storage> {
    /// The log has no day yet.
    Empty,
    Open(Box<OpenDay<S>>),
    /// Nothing more is written, so that the streams have no gap.
    Failed(StoreError),
}

impl<S: Storage> StoreWriter<S> {
    /// Continues `open`, which follows the days of `catalog`, and lets the readers see them.
    pub(super) fn new(
        shared: Arc<Shared<S>>,
        boot_id: BootId,
        mut catalog: Catalog<S>,
        open: Option<OpenDay<S>>,
    ) -> Self {
        catalog.days.extend(open.as_ref().map(OpenDay::stored));
        shared.publish(Some(catalog.clone()));
        let state = open.map_or(State::Empty, |open| State::Open(Box::new(open)));
        Self { shared, boot_id, catalog, state }
    }

    /// Writes the buffered messages to their files, without syncing. Call it in every duty cycle, also when idle.
    ///
    /// # Errors
    /// The first failure since the writer was created, or damage that a reader has found. The writer is then useless.
    pub fn flush(&mut self) -> Result<(), StoreError> {
        self.flush_day();
        if let State::Failed(error) = &self.state {
            return Err(error.clone());
        }
        match *self.shared.damage() {
            Some((day, StreamId(stream))) => Err(StoreError::Damaged { day: day.directory(), stream }),
            None => Ok(()),
        }
    }

    /// The name of the newest trading session; zeros if there is none.
    pub(super) fn session(&self) -> [u8; 10] {
        self.catalog.days.last().map_or([0; 10], |day| day.day().session_name)
    }

    /// Appends a [framed](frame) message.
    #[inline]
    pub(super) fn append_packet(&mut self, stream: StreamId, mark: Mark, packet: &[u8]) {
        if let State::Open(open) = &mut self.state {
            if let Err(error) = open.append(stream, mark, packet) {
                self.state = State::Failed(error);
            }
        } else if matches!(self.state, State::Empty) {
            self.state = State::Failed(StreamError::NoDay.into());
        }
    }

    fn flush_day(&mut self) {
        if let State::Open(open) = &mut self.state
            && let Err(error) = open.flush()
        {
            self.state = State::Failed(error);
        }
    }

    fn next_day(&mut self, day: &FeedDay) -> Result<OpenDay<S>, StoreError> {
        let mut itch = Mark::default();
        let mut marks = StreamMarks::default();
        match std::mem::replace(&mut self.state, State::Empty) {
            State::Empty => {}
            State::Failed(error) => return Err(error),
            State::Open(open) => {
                if day.is_rolled {
                    itch = open.itch();
                }
                marks = open.end(self.boot_id)?;
                self.catalog.days.pop();
                self.catalog.days.push(StoredDay::new(marks.clone(), None));
            }
        }
        let day = stream_day(day);
        marks.begin_day(day);
        let counts = marks.all().map(|(stream, mark)| (stream, mark.before));
        let open = OpenDay::create(&self.catalog.root, day, self.boot_id, itch, counts)?;
        let names = self.catalog.root.list()?;
        let is_retained = |past: &StoredDay| names.contains(&past.day().directory());
        let days = &mut self.catalog.days;
        days.retain(|past| past.day() != day && is_retained(past));
        days.push(open.stored());
        self.catalog.has_ended = false;
        self.shared.publish(Some(self.catalog.clone()));
        Ok(open)
    }
}

impl<S: Storage> Output for StoreWriter<S> {
    fn begin_day(&mut self, day: &FeedDay) {
        self.state = match self.next_day(day) {
            Ok(open) => State::Open(Box::new(open)),
            Err(error) => State::Failed(error),
        };
    }

    fn message(&mut self, stream: StreamId, mark: Mark, message: &[u8]) {
        let mut packet = [0; STREAM_PACKET_LENGTH_MAX];
        let length = frame(message, &mut packet);
        self.append_packet(stream, mark, &packet[..length]);
    }

    fn end_session(&mut self) {
        // A reader that sees the end must also see every message before it.
        self.flush_day();
        if matches!(self.state, State::Open(_)) {
            self.catalog.has_ended = true;
            self.shared.publish(Some(self.catalog.clone()));
        }
    }
}
