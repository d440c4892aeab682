//! Serves messages of the current trading session from before its last roll, and refuses those that are no longer
//! retained. Also lists the retained trading sessions.
//!
//! The history worker reads them, one chunk per request, so a slow client holds no buffer. A login is checked before
//! its record is written. A refusal therefore neither replaces the session's connection nor cancels its orders.

use super::{OrderEntry, Out, REPLAY_CHUNK, StreamSource, Waiting};
use lockstep_net::ConnectionId;
use lockstep_record::SessionId;
use lockstep_record::command::DisconnectReason;
use lockstep_record::event::LoginRejectReason;
use lockstep_runtime::event_log::LoginRefusal;
use lockstep_storage::streams::{StreamCursor, StreamDay, Unavailable};
use lockstep_wire::soup::{
    DEBUG_PACKET_LENGTH_MAX, PermanentRefusal, RETAINED_SESSIONS, RetainedSession, encode_debug,
};
use std::collections::VecDeque;

/// Most chunks that are being read at a time.
const READS_MAX: usize = 8;
/// Delay before a chunk is requested again from a file that awaits its repair.
const RETRY_NS: u64 = 100_000_000;

#[derive(Debug)]
pub(super) struct PastReads {
    /// The buffers that the worker does not have.
    buffers: Vec<Box<[u8]>>,
    /// Logins whose check waits for the stream store or for space in the worker's queue, at most one per connection.
    unchecked: VecDeque<ConnectionId>,
}

impl PastReads {
    pub fn new(slots: usize) -> Self {
        Self {
            buffers: vec![vec![0; REPLAY_CHUNK].into_boxed_slice(); READS_MAX],
            unchecked: VecDeque::with_capacity(slots),
        }
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Has the worker check a verified login that requests a message from before the last roll, or the list of
    /// trading sessions. Returns false if the login needs no check.
    pub(super) fn check_retention(&mut self, id: ConnectionId) -> bool {
        let is_submitted = if let Some(cursor) = self.requested_list(id) {
            // The worker knows only the trading sessions that the stream store has begun.
            self.streams.has_store_begun_day() && self.earlier.streams.sessions(id.0, cursor)
        } else if let Some(cursor) = self.requested_past(id) {
            self.earlier.streams.first(id.0, cursor)
        } else {
            return false;
        };
        if !is_submitted {
            // Any previous connection in the same slot is closed by now.
            let unchecked = &mut self.past.unchecked;
            unchecked.retain(|other| other.slot() != id.slot());
            unchecked.push_back(id);
        }
        true
    }

    /// The worker's cursor for a pending login that asks for the retained trading sessions; `None` for any other login.
    fn requested_list(&mut self, id: ConnectionId) -> Option<StreamCursor> {
        let connection = self.connection(id)?;
        let named = connection.login.as_ref()?.body.requested_session.map(|letter| letter.max(b' '));
        if named.trim_ascii() != RETAINED_SESSIONS.trim_ascii() {
            return None;
        }
        Some(StreamCursor {
            session_name: RETAINED_SESSIONS,
            session: connection.verified.0,
            date_min: connection.other_user_until + 1,
            number: 1,
            end: None,
        })
    }

    /// Answers a login that has asked for the retained trading sessions. The login ends like a rejected one, so that a
    /// gateway relays it.
    pub(super) fn send_retained_sessions(&mut self, id: ConnectionId, names: &[[u8; 10]], out: &mut impl Out) {
        if self.connection(id).is_none_or(|connection| connection.login.is_none()) {
            return;
        }
        for name in names {
            let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
            let length = encode_debug(&RetainedSession(*name), &mut packet);
            out.send_all(id, &packet[..length]);
        }
        self.send_login_rejected(id, LoginRejectReason::SessionNotAvailable, out);
    }

    fn requested_past(&mut self, id: ConnectionId) -> Option<StreamCursor> {
        let connection = self.connection(id)?;
        let session = connection.verified;
        let login = connection.login.as_ref()?.body;
        let number = Some(login.requested_number).filter(|number| *number != 0)?;
        let session_name = self.streams.rolled_past(session, number)?;
        let named = login.requested_session.map(|letter| letter.max(b' '));
        let is_current = named == [b' '; 10] || StreamDay::first(&named).is_of(&session_name);
        is_current.then_some(StreamCursor { session_name, session: session.0, date_min: 0, number, end: None })
    }

    /// Retries a check that had to wait.
    #[inline]
    pub(super) fn retry_retention_check(&mut self) {
        if !self.past.unchecked.is_empty()
            && self.earlier.streams.has_capacity()
            && let Some(id) = self.past.unchecked.pop_front()
            && !self.check_retention(id)
            && let Some(session) = self.connection(id).map(|c| c.verified)
        {
            self.wait(Waiting::Login(id, session));
        }
    }

    /// Continues or refuses a login. `first` is at the first available message.
    pub(super) fn handle_first(&mut self, id: ConnectionId, first: &StreamCursor, out: &mut impl Out) {
        let Some(login) = self.connection(id).and_then(|c| c.login.as_ref()) else {
            return;
        };
        if login.body.requested_number >= first.number {
            self.wait(Waiting::Login(id, SessionId(first.session)));
        } else {
            self.refuse_trimmed(id, &first.session_name, first.number, out);
        }
    }

    /// Rejects a login that requests a message before number `first`.
    pub(super) fn refuse_trimmed(&mut self, id: ConnectionId, session_name: &[u8; 10], first: u64, out: &mut impl Out) {
        if self.connection(id).is_some_and(|c| c.login.is_some()) {
            send_first_available(id, session_name, first, out);
        }
        self.log_rejection(id, LoginRefusal::NotRetained);
        self.reject_login(id, LoginRejectReason::SessionNotAvailable, out);
    }

    /// Requests up to `length_max` bytes for a lagging connection, unless it must wait.
    #[cold]
    pub(super) fn request_past_messages(&mut self, id: ConnectionId, session_name: [u8; 10], length_max: usize) {
        let Some(connection) = self.connections[id.slot() as usize].as_mut() else {
            return;
        };
        let cursor = StreamCursor {
            session_name,
            session: connection.session.0,
            date_min: 0,
            number: connection.next_to_send,
            end: None,
        };
        let streams = &mut self.earlier.streams;
        if streams.has_capacity() && !self.past.buffers.is_empty() {
            connection.read_due_ns = u64::MAX;
            // This fails only when the node stops.
            streams.read(id.0, cursor, length_max, &mut self.past.buffers.pop());
        }
    }

    /// Sends what the worker has read for a lagging connection. `next` is the cursor after it.
    pub(super) fn send_past_messages(
        &mut self,
        id: ConnectionId,
        length: Result<usize, Unavailable>,
        next: StreamCursor,
        buffer: Box<[u8]>,
        out: &mut impl Out,
    ) {
        let now_ns = self.now_ns;
        if let Some(connection) = self.connection(id).filter(|c| c.session != SessionId::NONE) {
            connection.read_due_ns = 0;
            match length {
                Ok(length) => self.send_stored(id, &buffer[..length], next.number, out),
                Err(Unavailable::Unreadable) => connection.read_due_ns = now_ns + RETRY_NS,
                Err(Unavailable::Trimmed(first)) => {
                    send_first_available(id, &next.session_name, first, out);
                    self.drop_connection(id, DisconnectReason::TooSlow, true, out);
                }
            }
        }
        self.past.buffers.push(buffer);
    }
}

/// Sends the Debug packet that names the first available message (docs/reference/wire-protocol.md).
pub(super) fn send_first_available(id: ConnectionId, session_name: &[u8; 10], first: u64, out: &mut impl Out) {
    let refusal = PermanentRefusal::Trimmed { session: *session_name, first_available: first };
    let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
    let length = encode_debug(&refusal, &mut packet);
    out.send_all(id, &packet[..length]);
}
