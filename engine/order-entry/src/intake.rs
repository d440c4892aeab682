//! Turns the bytes of a connection into command records.

use super::{OrderEntry, Out, StreamSource, Waiting};
use crate::gateway::link::Origin;
use lockstep_net::ConnectionId;
use lockstep_record::command::{DisconnectReason, Logout};
use lockstep_record::{
    ConnectionEpoch, RECORD_LENGTH_MAX, RecordWriter, STALE_PART_LENGTH, SessionId, Source, mark_stale,
};
use lockstep_runtime::event_log::DisconnectCause;
use lockstep_wire::ouch::{COMMAND_RECORD_LENGTH_MAX, Inbound};
use lockstep_wire::soup::{self, Input, State};

const _: () = assert!(COMMAND_RECORD_LENGTH_MAX + STALE_PART_LENGTH <= RECORD_LENGTH_MAX);

impl<S: StreamSource> OrderEntry<S> {
    /// Consumes whole packets from the front of `bytes`, and returns the number of bytes consumed.
    /// The driver offers the rest again: a partial packet, or everything while the connection is
    /// paused.
    pub fn handle_received(&mut self, id: ConnectionId, bytes: &[u8], out: &mut impl Out) -> usize {
        let answered = self.answered;
        let Some(connection) = self.connection(id) else {
            return bytes.len();
        };
        connection.window.release(answered);
        let origin = connection.origin;
        let stalled_since_ns = connection.stalled_since_ns;
        let received_ns = stalled_since_ns.unwrap_or(self.polled_ns);
        let first_frame = self.ingress.frames();
        let before = self.counters.messages_in.get();
        let consumed = match origin {
            Origin::Client => self.take_packets(id, bytes, out),
            Origin::Unknown | Origin::Gateway => self.take_other_packets(id, bytes, out),
        };
        // The requests are consecutive frames: the only other record of this call is a logout, which comes last.
        let end_frame = first_frame + (self.counters.messages_in.get() - before);
        self.latency.handle_requests(first_frame..end_frame, received_ns);
        if let Some(connection) = self.connection(id).filter(|c| !c.paused) {
            connection.stalled_since_ns = None;
        }
        consumed
    }

    pub(super) fn take_packets(&mut self, id: ConnectionId, bytes: &[u8], out: &mut impl Out) -> usize {
        let mut consumed = 0;
        loop {
            let now_ns = self.now_ns;
            let accepting = self.accepting;
            let Some(connection) = self.connection(id) else {
                return bytes.len();
            };
            if !accepting || connection.paused {
                self.pause(id, out);
                return consumed;
            }
            let before = connection.soup.state();
            let taken = match connection.soup.handle_bytes(&bytes[consumed..], now_ns) {
                Ok(taken) => taken,
                Err(violation) => {
                    let mut response = [0; soup::DEBUG_PACKET_LENGTH_MAX];
                    let length = violation.encode_response(&mut response);
                    self.violate(id, &response[..length], out);
                    return bytes.len();
                }
            };
            let passed = match taken.input {
                None => true,
                Some(Input::Data(payload)) => match self.take_message::<false>(id, payload, out) {
                    Some(passed) => passed,
                    None => return bytes.len(),
                },
                Some(Input::Login(request)) => {
                    self.begin_login(id, &request, out);
                    true
                }
                Some(Input::Logout) => {
                    self.log_out(id, before, out);
                    return bytes.len();
                }
            };
            if !passed {
                return consumed;
            }
            if taken.consumed == 0 {
                return consumed;
            }
            consumed += taken.consumed;
        }
    }

    /// Writes an order-entry message as a record. `Some(false)`: backpressure, retry later. `None`:
    /// the message was invalid, and the connection is closed.
    #[inline]
    pub(super) fn take_message<const IS_STALE: bool>(
        &mut self,
        id: ConnectionId,
        payload: &[u8],
        out: &mut impl Out,
    ) -> Option<bool> {
        #[cfg(debug_assertions)]
        let payload = &*crate::injected::misread(payload);
        let message = match Inbound::parse(payload) {
            Ok(message) => message,
            Err(error) => {
                let mut response = [0; soup::DEBUG_PACKET_LENGTH_MAX];
                let length = soup::encode_debug(&error, &mut response);
                self.violate(id, &response[..length], out);
                return None;
            }
        };
        let now_ns = self.now_ns;
        let connection = self.connections[id.slot() as usize].as_mut()?;
        if connection.session == SessionId::NONE {
            // The connection reads an earlier day, so its input is ignored.
            return Some(true);
        }
        let source = Source { session: connection.session, epoch: connection.epoch, gateway: self.id };
        if self.rate_limiter.is_exceeded(connection, now_ns) {
            // The client causes this wait, so it is not latency of the venue.
            connection.stalled_since_ns = None;
            self.slow_down(id, out);
            return Some(false);
        }
        let weight = connection.window.weight(&message, self.turns.commit_ns(), now_ns);
        let frame = self.ingress.frames();
        if !connection.window.admits(weight) {
            connection.stalled_since_ns.get_or_insert(self.polled_ns);
            self.await_window(id, out);
            return Some(false);
        }
        let must_wait = !self.turns.admits(connection, &self.ingress, self.answered);
        let space = if must_wait { None } else { self.ingress.claim(RECORD_LENGTH_MAX) };
        let Some(space) = space else {
            self.counters.ingress_full.add(u64::from(!must_wait));
            connection.stalled_since_ns.get_or_insert(self.polled_ns);
            self.await_turn(id, out);
            return Some(false);
        };
        self.rate_limiter.count(connection, now_ns);
        connection.window.add(weight, frame);
        let mut length = message.write_record(source, space);
        if IS_STALE {
            length = mark_stale(space, length);
        }
        self.ingress.commit(self.term_tag, length);
        self.counters.messages_in.add(1);
        Some(true)
    }

    /// Handles a protocol violation: sends the reason, writes the disconnect to the log, and closes
    /// the connection.
    #[cold]
    pub(super) fn violate(&mut self, id: ConnectionId, response: &[u8], out: &mut impl Out) {
        self.counters.violations.add(1);
        if !response.is_empty() {
            out.send_all(id, response);
        }
        self.drop_connection(id, DisconnectReason::Violation, true, out);
    }

    fn log_out(&mut self, id: ConnectionId, before: State, out: &mut impl Out) {
        if before != State::LoggedIn {
            self.drop_connection(id, DisconnectReason::PeerClosed, false, out);
            return;
        }
        self.leave(id, DisconnectCause::LoggedOut, out);
    }

    /// Called when a client has shut down its sending side and all its input has been read. It may
    /// still expect responses, so this is handled like a logout: the connection closes after the
    /// responses to its last orders.
    pub fn handle_finished(&mut self, id: ConnectionId, out: &mut impl Out) {
        match self.connection(id) {
            // A gateway reports its client's departure in a packet. This is the end of the gateway itself.
            Some(connection) if connection.link.is_some() => {
                self.drop_connection(id, DisconnectReason::PeerClosed, false, out);
            }
            // It is closed once the rest of the ended day has been sent.
            Some(connection) if connection.ending => {}
            Some(connection) if connection.session != SessionId::NONE => {
                self.leave(id, DisconnectCause::ClientClosed, out);
            }
            _ => self.close(id, true, out),
        }
    }

    fn leave(&mut self, id: ConnectionId, why: DisconnectCause, out: &mut impl Out) {
        let Some(connection) = self.connection(id) else {
            return;
        };
        let session = connection.session;
        let epoch = connection.epoch;
        if session == SessionId::NONE {
            // The connection reads an earlier day, so it is not the session's connection.
            self.drop_connection(id, DisconnectReason::PeerClosed, true, out);
            return;
        }
        if connection.leaving.is_some() {
            // The client has closed after its logout.
            return;
        }
        connection.leaving = Some(why);
        // The logout must follow the records that are already queued. The state machine responds
        // with `ConnectionEnded`, which closes the connection.
        if !self.waiting.is_empty() || !self.write_logout(id, session, epoch) {
            self.wait(Waiting::Logout(id, session, epoch));
        }
    }

    /// Writes a logout to the ingress ring. Returns false if the ring is full.
    pub(super) fn write_logout(&mut self, id: ConnectionId, session: SessionId, epoch: ConnectionEpoch) -> bool {
        let source = Source { session, epoch, gateway: self.id };
        let Some(space) = self.ingress.claim(64) else {
            return false;
        };
        let length = RecordWriter::new(space, source, &Logout { connection: id.0 }).finish();
        self.ingress.commit(self.term_tag, length);
        true
    }

    pub(super) fn pause(&mut self, id: ConnectionId, out: &mut impl Out) {
        if let Some(connection) = self.connection(id)
            && !connection.paused
        {
            connection.paused = true;
            connection.soup.handle_reading_paused();
            out.pause(id);
        }
    }

    pub(super) fn resume(&mut self, id: ConnectionId, out: &mut impl Out) {
        let now_ns = self.now_ns;
        if let Some(connection) = self.connection(id)
            && connection.paused
        {
            connection.paused = false;
            connection.soup.handle_reading_resumed(now_ns);
            out.resume(id);
        }
    }

    /// Queues a retry. Each connection can have at most three entries in this queue.
    pub(super) fn wait(&mut self, waiting: Waiting) {
        self.waiting.push_back(waiting);
    }
}
