//! The part of a session that outlives a connection, and its records in the journal.

use super::resend::ResendBuffer;
use super::{LogonError, Session, Settings, logon};
use crate::journal::{Kind, Record, take};
use crate::time::Now;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SessionState {
    /// The UTC date on which the numbers began at 1, in days since 1970. `None`: the numbers are unknown.
    pub(super) first_day: Option<u64>,
    pub(super) next_inbound: u64,
    pub(crate) sent: ResendBuffer,
}

/// A session's sequence numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Numbers {
    pub next_inbound: u64,
    pub last_outbound: u64,
    confirmed: u64,
    first_day: Option<u64>,
}

impl SessionState {
    /// The next inbound and outbound number. `None` if the client must reset.
    pub fn next_numbers(&self) -> Option<(u64, u64)> {
        self.first_day.map(|_| (self.next_inbound, self.sent.last + 1))
    }

    /// A number that is neither given nor known becomes 1.
    pub fn set_numbers(&mut self, next_inbound: Option<u64>, next_outbound: Option<u64>, now: Now) {
        let known = self.next_numbers().unwrap_or((1, 1));
        self.first_day = Some(logon::day(now.unix_ns));
        self.next_inbound = next_inbound.unwrap_or(known.0);
        let last = next_outbound.unwrap_or(known.1) - 1;
        if next_outbound.is_some() {
            self.sent.repeat_unconfirmed(last);
        }
        self.sent.continue_after(last);
        // The client may be asked for requests that have been handled.
        self.sent.began_ns = now.unix_ns;
    }

    /// Makes the client reset.
    pub fn forget_numbers(&mut self) {
        self.first_day = None;
    }
}

impl Session {
    /// A session without a connection, for [`Self::replay`].
    pub(crate) fn detached(state: SessionState, client: &[u8], settings: &Settings) -> Self {
        let mut this = Self::new(state, client, settings);
        this.sender.end("the journal is replayed");
        this
    }

    pub fn numbers(&self) -> Numbers {
        let sent = &self.sender.sent;
        Numbers {
            next_inbound: self.next_inbound,
            last_outbound: sent.last,
            confirmed: sent.confirmed,
            first_day: self.first_day,
        }
    }

    pub fn require_reset(&mut self, now: Now) {
        self.first_day = None;
        self.sender.log_out(&LogonError::UnknownNumbers.to_string(), now);
    }

    pub fn state(&self) -> SessionState {
        SessionState { first_day: self.first_day, next_inbound: self.next_inbound, sent: self.sender.sent.clone() }
    }

    /// Passes the changes since the last call to `write`, if there are any. Call it before writing to either socket.
    pub fn commit(&mut self, now: Now, write: impl FnOnce(&[u8])) {
        let numbers = self.numbers();
        if std::mem::replace(&mut self.recorded, numbers) != numbers {
            let payload = [numbers.confirmed, numbers.first_day.unwrap_or(u64::MAX)].map(u64::to_le_bytes);
            self.sender.record(Kind::Numbers, now, numbers.next_inbound, payload.as_flattened());
        }
        self.sender.block.flush(write);
    }

    /// Call this for every record, before the application handles its own.
    pub(crate) fn replay(&mut self, record: &Record, now: Now) {
        self.sender.block.flush(|_| {});
        self.sender.sent.last = self.sender.sent.last.max(record.last_outbound);
        let mut payload = record.payload;
        if matches!(record.kind, Kind::Restart | Kind::Numbers) {
            self.sender.sent.confirmed = take(&mut payload).map_or(0, u64::from_le_bytes);
        }
        match record.kind {
            Kind::Stored => self.sender.store(record.payload),
            Kind::Restart => self.sender.restart(record.value, now),
            Kind::Repeat => self.sender.repeat_fills(now),
            Kind::Numbers => {
                self.next_inbound = record.value;
                self.first_day = take(&mut payload).map(u64::from_le_bytes).filter(|day| *day != u64::MAX);
            }
            Kind::Request | Kind::Response | Kind::Event => {}
        }
    }
}
