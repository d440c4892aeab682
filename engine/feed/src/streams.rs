//! Numbers the messages of all streams and passes them to the output.

use crate::{Checkpoint, FeedDay, Mark, StreamId};

/// Receives the feed's streams. Its methods must not fail.
pub trait Output {
    /// A day begins. Unless it has rolled, a new session begins with it, and all streams begin at number 1.
    ///
    /// After a recovery with possible data loss, a new session follows an open one without [`Self::end_session`]:
    /// subscribers may have received messages of the old one that the log no longer has.
    fn begin_day(&mut self, day: &FeedDay);

    /// The next message of a stream, without framing. `mark` includes it, so its count is the message's number.
    fn message(&mut self, stream: StreamId, mark: Mark, message: &[u8]);

    /// The trading day has closed, and all streams are complete.
    fn end_session(&mut self);
}

/// Discards the messages, for a feed that only keeps its [`Checkpoint`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Discard;

impl Output for Discard {
    fn begin_day(&mut self, _: &FeedDay) {}
    #[inline(always)]
    fn message(&mut self, _: StreamId, _: Mark, _: &[u8]) {}
    fn end_session(&mut self) {}
}

/// The output and the marks of its streams.
#[derive(Debug)]
pub(crate) struct Streams<O> {
    pub(crate) output: O,
    checkpoint: Checkpoint,
}

impl<O: Output> Streams<O> {
    pub(crate) fn resume(checkpoint: Checkpoint, output: O) -> Self {
        Self { output, checkpoint }
    }

    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    pub(crate) fn begin_day(&mut self, day: &FeedDay) {
        self.checkpoint.begin_day(day);
        self.output.begin_day(day);
    }

    /// Appends a message to a stream. Between sessions it does nothing.
    #[inline(always)]
    pub(crate) fn send(&mut self, stream: StreamId, message: &[u8]) {
        if self.checkpoint.is_open {
            let mark = self.checkpoint.add(stream, message);
            self.output.message(stream, mark, message);
        }
    }

    /// Returns a function that appends a message to the ITCH stream. Inlined, it knows the message's length, so the
    /// checksum and the copies need no loop and no call.
    #[inline(always)]
    pub(crate) fn itch(&mut self) -> impl FnMut(&[u8]) + '_ {
        #[inline(always)]
        |message| self.send(StreamId::ITCH, message)
    }

    pub(crate) fn end_session(&mut self) {
        self.checkpoint.is_open = false;
        self.output.end_session();
    }
}
