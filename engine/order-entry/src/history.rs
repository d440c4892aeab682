//! Serves clients that read the stream of an earlier trading session.
//!
//! Such a connection is read-only: its input is ignored, and it does not affect the session's other
//! connection. A worker thread reads the files ([`StreamHistory`]), with one buffer per reader. End
//! of Session (`Z`) is sent only after the last message of that session; without it the stream is
//! incomplete.

use super::rolled::send_first_available;
use super::{OrderEntry, Out, PendingLogin, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_record::command::DisconnectReason;
use lockstep_record::event::LoginRejectReason;
use lockstep_record::{SessionId, StreamNumber};
use lockstep_runtime::event_log::LoginRefusal;
use lockstep_storage::streams::{Response, Sequel, StreamCursor, StreamHistory, Unavailable};
use lockstep_wire::soup;
use std::collections::VecDeque;

/// Bytes sent in one step.
const CHUNK_LENGTH: usize = 32 << 10;
/// Free send buffer space needed to send: the longest packet that a stream can have.
const SEND_CAPACITY_MIN: usize = 4096;
/// Send buffer space reserved for heartbeats, and for `Z` with its Debug packet.
const SEND_RESERVE: usize = 256;

#[derive(Debug)]
struct Reader {
    id: ConnectionId,
    session: SessionId,
    day: [u8; 10],
    /// `None` until the stream is found.
    cursor: Option<StreamCursor>,
    sequel: Sequel,
    /// `None` while the worker has it.
    buffer: Option<Box<[u8]>>,
    /// When the client last read something.
    progress_ns: u64,
}

/// All connections that read earlier days.
#[derive(Debug)]
pub(super) struct Readers {
    pub streams: StreamHistory,
    readers: Vec<Reader>,
    readers_max: usize,
    /// Logins waiting for a free reader, at most one per connection, and whether their session is
    /// from an earlier timeline. After an outage all clients arrive at once, and a rejected one
    /// would continue without the rest of its stream.
    waiting: VecDeque<(ConnectionId, bool)>,
}

impl Readers {
    pub fn new(streams: StreamHistory, readers_max: usize) -> Self {
        Self { streams, readers: Vec::with_capacity(readers_max), readers_max, waiting: VecDeque::new() }
    }

    fn of(&mut self, connection: u64) -> Option<&mut Reader> {
        self.readers.iter_mut().find(|r| r.id.0 == connection)
    }

    fn remove(&mut self, id: ConnectionId) {
        self.readers.retain(|reader| reader.id != id);
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Handles a login that, according to the state machine, requests an earlier day of this user.
    /// `is_forked`: that day is from an earlier timeline.
    pub(super) fn find_earlier_day(&mut self, id: ConnectionId, is_forked: bool, out: &mut impl Out) {
        let Some(connection) = self.connection(id) else {
            return;
        };
        let Some(PendingLogin { body: login, .. }) = connection.login else {
            return;
        };
        let session = connection.verified;
        let day = login.requested_session;
        let cursor = StreamCursor {
            session_name: day.map(|letter| letter.max(b' ')),
            session: session.0,
            date_min: connection.other_user_until + 1,
            number: login.requested_number,
            end: None,
        };
        // The newest login for a day wins, because the earlier connection may have failed without notice.
        let same = |reader: &Reader| reader.session == session && reader.day == day;
        if let Some(older) = self.earlier.readers.iter().find(|r| same(r)).map(|r| r.id) {
            self.earlier.remove(older);
            self.drop_connection(older, DisconnectReason::PeerClosed, false, out);
        }
        let earlier = &mut self.earlier;
        let has_capacity = earlier.readers.len() < earlier.readers_max;
        if !has_capacity || !earlier.streams.find(id.0, cursor, is_forked) {
            // Any previous connection in the same slot is closed by now.
            earlier.waiting.retain(|(other, _)| other.slot() != id.slot());
            earlier.waiting.push_back((id, is_forked));
            return;
        }
        earlier.readers.push(Reader {
            id,
            session,
            day,
            cursor: None,
            sequel: Sequel::default(),
            buffer: Some(vec![0; CHUNK_LENGTH].into_boxed_slice()),
            progress_ns: self.now_ns,
        });
    }

    /// Handles a login to a session that existed only in the lost part of the log: its stream is
    /// empty and has ended.
    pub(super) fn end_lost_session(&mut self, id: ConnectionId, out: &mut impl Out) {
        let Some(connection) = self.connection(id) else {
            return;
        };
        let Some(PendingLogin { body: login, .. }) = connection.login else {
            return;
        };
        let cursor = StreamCursor {
            session_name: login.requested_session,
            session: connection.verified.0,
            date_min: 0,
            number: 1,
            end: Some(1),
        };
        self.begin_earlier_day(id, cursor, out);
        self.end_earlier_day(id, Sequel { next_session: None, has_data_loss: true }, out);
    }

    /// Sends End of Session, after a Debug packet that names the next trading session or reports data loss. A blank
    /// name means the current session, so a client could not find those in between otherwise.
    fn end_earlier_day(&mut self, id: ConnectionId, sequel: Sequel, out: &mut impl Out) {
        if sequel != Sequel::default() && self.connection(id).is_some() {
            let mut packet = [0; soup::DEBUG_PACKET_LENGTH_MAX];
            let length = soup::encode_debug(&sequel, &mut packet);
            out.send_all(id, &packet[..length]);
        }
        self.end_connection(id, true, out);
    }

    /// Sends what the worker has read, and requests more if the send buffer has space.
    pub(super) fn serve_earlier_days(&mut self, out: &mut impl Out) -> usize {
        let mut work = 0;
        while let Some(response) = self.earlier.streams.poll() {
            work += 1;
            match response {
                Response::Found { reader, cursor, sequel } => {
                    if let Some(found) = self.earlier.of(reader) {
                        found.sequel = sequel;
                    }
                    self.begin_earlier_day(ConnectionId(reader), cursor, out);
                }
                Response::First { reader, cursor } => {
                    self.handle_first(ConnectionId(reader), &cursor, out);
                }
                Response::Sessions { reader, names } => self.send_retained_sessions(ConnectionId(reader), &names, out),
                Response::NotFound { reader, cursor, why } => {
                    let id = ConnectionId(reader);
                    self.earlier.remove(id);
                    match why {
                        Unavailable::Trimmed(first) => {
                            self.refuse_trimmed(id, &cursor.session_name, first, out);
                        }
                        Unavailable::Unreadable => self.refuse_earlier_day(id, out),
                    }
                }
                Response::Packets { reader, length, next, buffer } => match next.end {
                    Some(_) => self.send_earlier(reader, length, next, buffer, out),
                    None => self.send_past_messages(ConnectionId(reader), length, next, buffer, out),
                },
            }
        }
        self.retry_retention_check();
        let mut at = 0;
        while at < self.earlier.readers.len() {
            if self.continue_reader(at, out) {
                at += 1;
            } else {
                self.earlier.readers.swap_remove(at);
            }
        }
        if !self.earlier.waiting.is_empty()
            && self.earlier.readers.len() < self.earlier.readers_max
            && let Some((id, is_forked)) = self.earlier.waiting.pop_front()
        {
            self.find_earlier_day(id, is_forked, out);
        }
        self.counters.earlier.set(self.earlier.readers.len() as u64);
        work
    }

    fn refuse_earlier_day(&mut self, id: ConnectionId, out: &mut impl Out) {
        let why = LoginRejectReason::SessionNotAvailable;
        self.log_rejection(id, LoginRefusal::Session(why));
        self.reject_login(id, why, out);
    }

    fn begin_earlier_day(&mut self, id: ConnectionId, cursor: StreamCursor, out: &mut impl Out) {
        let now_ns = self.now_ns;
        let Some(connection) = self.connection(id) else {
            return;
        };
        let mut response = [0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
        let first = StreamNumber(cursor.number);
        let accepted = connection.soup.login_accepted(&cursor.session_name, first, now_ns, &mut response);
        let peer = connection.peer;
        let session = connection.verified;
        let login = connection.login.take();
        if accepted.is_none() {
            return;
        }
        if let Some(login) = login {
            let user = *login.user.padded();
            self.log_login(user, session, peer, first.0, Some(cursor.session_name));
        }
        self.counters.logins_accepted.add(1);
        out.refund_accept();
        out.send_all(id, &response);
        // From now on read the client's heartbeats and its logout.
        self.resume(id, out);
        if let Some(reader) = self.earlier.of(id.0) {
            reader.cursor = Some(cursor);
            reader.progress_ns = now_ns;
        }
    }

    fn send_earlier(
        &mut self,
        id: u64,
        length: Result<usize, Unavailable>,
        next: StreamCursor,
        buffer: Box<[u8]>,
        out: &mut impl Out,
    ) {
        let now_ns = self.now_ns;
        let Some(reader) = self.earlier.of(id) else {
            return;
        };
        let (id, Some(cursor)) = (reader.id, &mut reader.cursor) else {
            return;
        };
        let Ok(length) = length else {
            if let Err(Unavailable::Trimmed(first)) = length {
                send_first_available(id, &next.session_name, first, out);
            }
            self.earlier.remove(id);
            self.drop_connection(id, DisconnectReason::IoError, true, out);
            return;
        };
        // If the chunk no longer fits, it is read again later.
        if out.send_all(id, &buffer[..length]) {
            *cursor = next;
            reader.progress_ns = now_ns;
            self.counters.replayed.add(length as u64);
            if let Some(connection) = self.connection(id) {
                connection.soup.handle_sent(now_ns);
            }
        }
        if let Some(reader) = self.earlier.of(id.0) {
            reader.buffer = Some(buffer);
        }
    }

    /// Continues one reader. Returns false if it is complete or closed.
    fn continue_reader(&mut self, at: usize, out: &mut impl Out) -> bool {
        let id = self.earlier.readers[at].id;
        if self.connection(id).is_none() {
            return false;
        }
        let now_ns = self.now_ns;
        let timeout_ns = self.timing.idle_timeout_ns;
        let reader = &mut self.earlier.readers[at];
        let Some(cursor) = reader.cursor else {
            return true;
        };
        let capacity = out.send_capacity(id);
        if reader.buffer.is_none() {
            return true;
        }
        if capacity < SEND_CAPACITY_MIN + SEND_RESERVE {
            let is_stalled = now_ns.saturating_sub(reader.progress_ns) > timeout_ns;
            if is_stalled {
                self.counters.timed_out.add(1);
                self.drop_connection(id, DisconnectReason::TimedOut, false, out);
            }
            return !is_stalled;
        }
        if cursor.end == Some(cursor.number) {
            let sequel = reader.sequel;
            self.end_earlier_day(id, sequel, out);
            return false;
        }
        let capacity = (capacity - SEND_RESERVE).min(CHUNK_LENGTH);
        let Readers { streams, readers, .. } = &mut self.earlier;
        if !streams.read(id.0, cursor, capacity, &mut readers[at].buffer) {
            self.drop_connection(id, DisconnectReason::IoError, false, out);
            return false;
        }
        true
    }
}
