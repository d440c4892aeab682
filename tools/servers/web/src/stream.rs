//! The hub's position in the ITCH stream: which message is next, what time it has, and whether the data is live.
//!
//! ITCH timestamps count from a midnight that only the reference data states, and that arrives on another connection.
//! So the messages of a new day are held until it is known, and reference data waits until the stream has reached it.

use crate::definition::Time;
use crate::limits::Now;
use lockstep_record::SessionName;
use lockstep_wire::itch::{InstrumentReference, Message, SystemCode};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// About 64 MiB. Beyond it the hub needs a new snapshot.
const HELD_MAX: usize = 1 << 20;
/// The data is stale once messages have been held for this long.
const HELD_NS_MAX: u64 = 2_000_000_000;
/// Between two sessions, the data is stale once no node has responded for this long. A node that hangs delays the
/// others' turn.
const CONTACT_NS_MAX: u64 = 20_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Status {
    /// The book is invalid, and events are ignored until a reset.
    #[default]
    Invalid,
    Stale,
    InSync,
    /// Between two sessions. The number is the one after the session's last message.
    Ended(u64),
}

/// Where a stream can be resumed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct FeedPosition {
    pub session: [u8; 10],
    pub next_number: u64,
    midnight: u64,
    time_ns: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub status: Status,
    /// Whether the status has been `InSync` since the last reset, so that the book is complete.
    pub was_in_sync: bool,
    /// Monotonic time of the last sign that a node is live, while the status is `Ended`.
    pub contact_ns: u64,
    session: [u8; 10],
    next_number: u64,
    midnight: u64,
    /// The last message's timestamp.
    pub time_ns: u64,
    /// Messages from `next_number` on, and since when the first has waited.
    held: VecDeque<Box<[u8]>>,
    held_since_ns: u64,
    /// The next number, the midnight and the timestamp of the session's latest reference data; 0 = none yet.
    reference_number: u64,
    reference_midnight: u64,
    reference_time_ns: u64,
    /// That reference data, until the stream reaches it.
    pending: Option<Vec<InstrumentReference>>,
}

impl Stream {
    /// Continues with the reference data that the caller had at this position.
    pub fn resume(position: FeedPosition) -> Self {
        let FeedPosition { session, next_number, midnight, time_ns } = position;
        Self {
            status: Status::Stale,
            session,
            next_number,
            midnight,
            time_ns,
            reference_number: next_number,
            reference_midnight: midnight,
            reference_time_ns: time_ns,
            ..Self::default()
        }
    }

    /// `None` until the stream has reached its reference data.
    pub fn position(&self) -> Option<FeedPosition> {
        let Self { session, next_number, midnight, time_ns, .. } = *self;
        (self.reference_number > 0 && self.pending.is_none()).then_some(FeedPosition {
            session,
            next_number,
            midnight,
            time_ns,
        })
    }

    /// Continues at another position. Returns whether it follows the old one without a gap.
    pub fn reset(&mut self, session: [u8; 10], next_number: u64) -> bool {
        let timeline = |name| SessionName::parse(name).map(|name| name.timeline);
        let is_continuous = match self.status {
            Status::Invalid => false,
            _ if session == self.session => next_number == self.next_number,
            // Unless a node has named the new session as the next one, `Stale` has replaced this status.
            Status::Ended(end) => {
                (end, next_number) == (self.next_number, 1) && timeline(&session) == timeline(&self.session)
            }
            _ => false,
        };
        *self = Self { status: Status::Stale, session, next_number, ..Self::default() };
        is_continuous
    }

    pub fn is_live(&self, now: Now) -> bool {
        let is_recent = |since_ns, max_ns| now.monotonic_ns.saturating_sub(since_ns) < max_ns;
        let is_current = match self.status {
            Status::InSync => true,
            Status::Ended(_) => is_recent(self.contact_ns, CONTACT_NS_MAX),
            Status::Invalid | Status::Stale => false,
        };
        is_current && self.reference_number > 0 && (self.held.is_empty() || is_recent(self.held_since_ns, HELD_NS_MAX))
    }

    /// Whether the session has ended, and none of its messages is still held.
    pub fn is_finished(&self) -> bool {
        matches!(self.status, Status::Ended(_)) && self.held.is_empty()
    }

    /// The number of the last message that was applied.
    pub fn last_number(&self) -> u64 {
        self.next_number.saturating_sub(1)
    }

    /// The time of that message.
    pub fn time(&self) -> Time {
        let time = self.midnight.saturating_add(self.time_ns);
        if self.next_number > self.reference_number {
            return Time(time);
        }
        // If a roll lies between a snapshot and the first reference data, the earlier day's midnight is never known.
        Time(time.min(self.reference_midnight.saturating_add(self.reference_time_ns)))
    }

    /// Takes the message with this number. Returns true if it is to be applied now, and false if it is held.
    pub fn accept(&mut self, number: u64, payload: &[u8], now: Now) -> bool {
        assert_eq!(number, self.next_number + self.held.len() as u64, "the feed handler skips only at a reset");
        if self.held.is_empty() {
            if self.advance(payload) {
                return true;
            }
            self.held_since_ns = now.monotonic_ns;
        }
        self.held.push_back(payload.into());
        false
    }

    pub fn is_overflowing(&self) -> bool {
        self.held.len() > HELD_MAX
    }

    /// The next held message, if it can be applied now.
    pub fn release(&mut self) -> Option<Box<[u8]>> {
        let payload = self.held.pop_front()?;
        if self.advance(&payload) {
            return Some(payload);
        }
        self.held.push_front(payload);
        None
    }

    /// Moves past the next message if its day's midnight is known.
    fn advance(&mut self, payload: &[u8]) -> bool {
        // Start of System Hours begins every day, also at a roll.
        let begins_day = matches!(Message::parse(payload), Ok(Message::SystemEvent(event)) if event.code() == SystemCode::StartOfSystemHours as u8);
        if self.reference_number == 0 || (begins_day && self.reference_number <= self.next_number) {
            return false;
        }
        if begins_day {
            self.midnight = self.reference_midnight;
        }
        self.next_number += 1;
        true
    }

    pub fn handle_reference_data(&mut self, next_number: u64, instruments: &[InstrumentReference]) {
        // A node that lags may lack a product or the day of the snapshot. The feed handler fetches it again.
        if self.reference_number == 0 && next_number < self.next_number {
            return;
        }
        let (midnight, time_ns) = instruments.first().map_or((0, 0), |it| (it.midnight, it.header.time_ns));
        // Without instruments there was no midnight, and nothing that needs one.
        if self.midnight == 0 {
            self.midnight = midnight;
        }
        // The snapshot between two sessions has no message, and so no time.
        if next_number == self.next_number {
            self.time_ns = time_ns;
        }
        self.reference_time_ns = time_ns;
        self.reference_number = next_number;
        self.reference_midnight = midnight;
        self.pending = Some(instruments.to_vec());
    }

    /// The reference data that describes the stream's position, once.
    pub fn take_reference_data(&mut self) -> Option<Vec<InstrumentReference>> {
        self.pending.take_if(|_| self.reference_number <= self.next_number)
    }
}
