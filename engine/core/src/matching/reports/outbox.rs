//! Assigns each event its number on the session's stream, adds it to the digest, and passes it to
//! the sink.

use crate::state::digest::Digest;
use crate::state::sessions::session::Sessions;
use lockstep_record::event::{BookEvent, Control, Delivery, Event, EventSink};
use lockstep_record::{Locate, SessionId, StreamNumber, Timestamp};

/// Sends the events of one batch.
#[derive(Debug)]
pub(crate) struct Outbox<'a, S> {
    pub sink: &'a mut S,
    pub digest: Digest,
    /// The batch's time in ns since the trading day's midnight.
    pub time_ns: u64,
    pub timestamp: Timestamp,
    /// True while catching up on timers that fell due during an outage. Auctions do not uncross
    /// then, because participants could not react.
    pub after_outage: bool,
    /// True in a batch that changes the cluster membership.
    pub changes_members: bool,
    /// True if the batch may have deferred timers of instruments (`matching/market/overdue.rs`).
    pub has_overdue_timers: bool,
}

impl<S: EventSink> Outbox<'_, S> {
    /// Runs `work` on this outbox, with the sink as a trait object.
    #[inline(never)]
    pub fn with_dyn_sink<T>(&mut self, work: impl FnOnce(&mut Outbox<'_, &mut dyn EventSink>) -> T) -> T {
        let mut sink: &mut dyn EventSink = self.sink;
        let mut out = Outbox {
            sink: &mut sink,
            digest: self.digest,
            time_ns: self.time_ns,
            timestamp: self.timestamp,
            after_outage: self.after_outage,
            changes_members: self.changes_members,
            has_overdue_timers: self.has_overdue_timers,
        };
        let result = work(&mut out);
        let Outbox { sink: _, digest, time_ns, timestamp, after_outage, changes_members, has_overdue_timers } = out;
        self.digest = digest;
        self.time_ns = time_ns;
        self.timestamp = timestamp;
        self.after_outage = after_outage;
        self.changes_members = changes_members;
        self.has_overdue_timers = has_overdue_timers;
        result
    }

    /// Sends a numbered event to a defined session, connected or not.
    #[inline(always)]
    pub fn deliver(&mut self, sessions: &mut Sessions, session: SessionId, event: Event<'_>) {
        let stream = &mut sessions.get_mut(session).next_outbound;
        let to = Delivery { session, number: StreamNumber(*stream), time_ns: self.time_ns };
        *stream += 1;
        self.digest.event(&to, &event);
        self.sink.deliver(&to, event);
    }

    pub fn control(&mut self, control: &Control) {
        self.digest.control(control);
        self.sink.control(control);
    }

    /// Reports a book event, if the sink wants them. `event` must have no side effect.
    #[inline(always)]
    pub fn book(&mut self, locate: Locate, event: impl FnOnce() -> BookEvent) {
        if self.sink.wants_book() {
            self.sink.book(locate, &event());
        }
    }

    /// Sets the midnight from which times in messages count.
    pub fn set_midnight(&mut self, midnight: u64) {
        self.time_ns = self.timestamp.0.saturating_sub(midnight);
    }
}
