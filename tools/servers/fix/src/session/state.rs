//! The part of a session that outlives a connection, and its records in the journal.

use super::resend::ResendBuffer;
use super::{Logon, LogonError, Session, Settings};
use crate::journal::{Kind, Record, take};
use crate::time::{Now, SECOND_NS};
use serde::{Deserialize, Serialize};

/// An engine that has reset its numbers spends one on each Logon that does not arrive or is refused.
const DAILY_FIRST_MAX: u64 = 64;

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
    /// Whether [`Session::accept`](super::Session::accept) would accept this Logon.
    pub fn check(&self, logon: &Logon) -> Result<(), LogonError> {
        if self.restarts(logon) {
            Ok(())
        } else if self.first_day.is_none() {
            // Requesting a resend instead could enter old orders a second time.
            Err(LogonError::UnknownNumbers)
        } else if logon.seq_num < self.next_inbound {
            Err(LogonError::LogonTooLow { expected: self.next_inbound, received: logon.seq_num })
        } else if let Some(received) = logon.next_expected
            && received > self.sent.last + 1
        {
            Err(LogonError::ExpectsUnsent { next: self.sent.last + 1, received })
        } else {
            Ok(())
        }
    }

    /// Whether the Logon restarts the sequence numbers. Engines with a daily schedule restart without the flag, so that
    /// is accepted once per date. The date is the client's, because its clock decides when it resets.
    pub(super) fn restarts(&self, logon: &Logon) -> bool {
        let Some(first_day) = self.first_day else {
            return logon.seq_num == 1;
        };
        if logon.has_reset_flag {
            return true;
        }
        let is_low = logon.seq_num == 1 || (logon.seq_num < self.next_inbound && logon.seq_num <= DAILY_FIRST_MAX);
        let is_other_date = first_day != day(logon.sending_ns);
        is_low && is_other_date
    }

    /// The next inbound and outbound number. `None` if the client must reset.
    pub fn next_numbers(&self) -> Option<(u64, u64)> {
        self.first_day.map(|_| (self.next_inbound, self.sent.last + 1))
    }

    /// Sets the next sequence numbers for an operator. A number that is neither given nor known becomes 1.
    pub fn set_numbers(&mut self, next_inbound: Option<u64>, next_outbound: Option<u64>, now: Now) {
        let (known_inbound, known_outbound) = self.next_numbers().unwrap_or((1, 1));
        self.first_day = Some(day(now.unix_ns));
        self.next_inbound = next_inbound.unwrap_or(known_inbound);
        let last = next_outbound.unwrap_or(known_outbound) - 1;
        if next_outbound.is_some() {
            self.sent.repeat_unconfirmed(last);
        }
        self.sent.continue_after(last);
        // The client may be asked for requests that have been handled.
        self.sent.began_ns = now.unix_ns;
    }

    /// Makes the client reset.
    pub fn invalidate_numbers(&mut self) {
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
        if numbers != self.recorded {
            self.recorded = numbers;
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

pub(super) fn day(unix_ns: u64) -> u64 {
    unix_ns / (86_400 * SECOND_NS)
}
