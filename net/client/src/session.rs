//! One OUCH session across connections, without I/O: login, framing, heartbeats and sequence
//! numbers.
//!
//! For each connection, call in this order: [`Session::begin`] when the connection is requested, [`Session::log_in`]
//! when it is open, then [`Session::handle_bytes`] for received bytes, [`Session::encode`] for requests, and
//! [`Session::poll_timer`] from time to time. Call [`Session::end`] when the connection is closed.
//!
//! A session does not track orders. **Invariant:** it never skips a sequence number unasked. If the venue
//! resumes the stream at a number other than the requested one, the connection ends with
//! [`SessionEnd::Gap`].
//!
//! **Invariant:** it resumes at a sequence number only together with the name of the trading
//! session that the number belongs to. When that session has ended, the next login requests the
//! current one from number 1 (docs/reference/wire-protocol.md, "After possible data loss").

use lockstep_net::CloseReason;
use lockstep_record::StreamNumber;
use lockstep_wire::ouch::INBOUND_LENGTH_MAX;
use lockstep_wire::soup::{
    ClientSession, ClientState, ClientTimerAction, ClientTiming, ClientViolation, FRAME_HEADER_LENGTH, Login,
    PermanentRefusal, ServerInput, encode_unsequenced, reject_code,
};
use std::io;

/// Longest frame that [`Session::encode`] writes.
pub const REQUEST_FRAME_LENGTH_MAX: usize = FRAME_HEADER_LENGTH + INBOUND_LENGTH_MAX;

/// Why a session lost its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionEnd {
    /// The TCP connection could not be established.
    ConnectFailed(io::ErrorKind),
    /// `A` not authorised, `S` session or number not available.
    LoginRejected(u8),
    /// The login was rejected, because the venue no longer has the requested message. See
    /// [`Session::skip_trimmed`].
    Trimmed {
        /// The oldest sequence number that the venue still has.
        first_available: u64,
    },
    /// The trading session has ended, or a newer login has superseded this one.
    EndOfSession,
    /// The trading session has ended, and the venue lost messages in a recovery after the client
    /// had received them.
    Truncated {
        /// The sequence number of the first lost message.
        first_lost: u64,
    },
    /// The connection was closed without a more specific protocol-level reason.
    Closed(CloseReason),
    /// The venue violated SoupBinTCP.
    Violation(ClientViolation),
    /// The stream does not resume at the requested sequence number.
    Gap {
        /// The number in Login Request.
        requested: u64,
        /// The number in Login Accepted.
        given: u64,
    },
    /// The idle timeout expired.
    TimedOut,
}

/// A packet from the venue that the caller must handle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionEvent<'a> {
    /// The login was accepted.
    LoggedIn {
        /// The trading session's name, padded left with spaces.
        day: [u8; 10],
        /// The sequence number of the next message that will be delivered.
        number: StreamNumber,
    },
    /// One sequenced message.
    Message {
        /// The SoupBinTCP sequence number.
        number: StreamNumber,
        /// An OUCH message, not yet parsed.
        payload: &'a [u8],
    },
}

/// The resumable state of one session. The module documentation gives the order of calls.
#[derive(Debug)]
pub struct Session {
    login: Login,
    timing: ClientTiming,
    /// The current connection, or the last one.
    soup: ClientSession,
    /// Number of the next sequenced message, counted over all connections; 0 before the first login.
    next_number: u64,
    /// The trading session in `login` has no more messages, so the next login requests the current
    /// one.
    has_ended: bool,
    /// Messages below this number were already delivered. End of Session is also sent when a newer
    /// login supersedes this one, in which case the trading session continues.
    delivered_below: u64,
    /// See [`Self::redirect`].
    redirect: Option<String>,
}

/// In a login: the current trading session.
pub const CURRENT_SESSION: [u8; 10] = [b' '; 10];

impl Session {
    /// `login.number` applies to the first connection: as in SoupBinTCP, 0 requests new messages
    /// only.
    pub fn new(login: Login, timing: ClientTiming) -> Self {
        Self {
            login,
            timing,
            soup: ClientSession::new(0, timing),
            next_number: 0,
            has_ended: false,
            delivered_below: 0,
            redirect: None,
        }
    }

    /// Call this when a new connection is requested.
    pub fn begin(&mut self, now_ns: u64) {
        self.soup = ClientSession::new(now_ns, self.timing);
        self.redirect = None;
    }

    /// The connection is open: writes the login request and returns its length. `None` if it was sent already.
    /// `out` must hold `LOGIN_REQUEST_FRAME_LENGTH` bytes.
    pub fn log_in(&mut self, now_ns: u64, out: &mut [u8]) -> Option<usize> {
        let login = Login { session: self.requested_name(), number: self.requested_number(), ..self.login };
        self.soup.log_in(&login, now_ns, out)
    }

    /// Consumes at most one packet from the front of `bytes`. Returns the number of bytes consumed
    /// and the resulting event. Call it until it consumes nothing. After an error, close the
    /// connection.
    #[inline]
    pub fn handle_bytes<'a>(
        &mut self,
        bytes: &'a [u8],
        now_ns: u64,
    ) -> Result<(usize, Option<SessionEvent<'a>>), SessionEnd> {
        let decoded = self.soup.handle_bytes(bytes, now_ns);
        let decoded = decoded.map_err(SessionEnd::Violation)?;
        let event = match decoded.input {
            Some(ServerInput::Sequenced { number, .. }) if number.0 < self.delivered_below => None,
            Some(ServerInput::Sequenced { number, payload }) => {
                self.next_number = number.0 + 1;
                Some(SessionEvent::Message { number, payload })
            }
            Some(ServerInput::LoginAccepted { session: day, number }) => {
                let requested = self.requested_number();
                let given = number.0;
                if given < requested && self.requested_name() != CURRENT_SESSION {
                    self.has_ended = true;
                    return Err(SessionEnd::Truncated { first_lost: given });
                }
                if requested > 0 && requested != given {
                    return Err(SessionEnd::Gap { requested, given });
                }
                if day != self.login.session {
                    self.follow_session(day);
                }
                self.next_number = given.max(self.delivered_below);
                self.has_ended = false;
                let number = StreamNumber(self.next_number);
                Some(SessionEvent::LoggedIn { day, number })
            }
            Some(ServerInput::LoginRejected(reason)) => {
                if let Some(PermanentRefusal::Trimmed { session, first_available }) =
                    self.redirect().and_then(PermanentRefusal::parse)
                {
                    // End of Session may have meant only that a newer login superseded this one.
                    self.has_ended &= session.trim_ascii() != self.login.session.trim_ascii();
                    return Err(SessionEnd::Trimmed { first_available });
                }
                // The leader no longer has this trading session.
                self.has_ended |= reason == reject_code::SESSION_NOT_AVAILABLE
                    && self.redirect.is_none()
                    && self.requested_name() != CURRENT_SESSION;
                return Err(SessionEnd::LoginRejected(reason));
            }
            Some(ServerInput::EndOfSession) => {
                (self.has_ended, self.delivered_below) = (true, self.next_number);
                return Err(SessionEnd::EndOfSession);
            }
            Some(ServerInput::Debug(text)) => {
                self.redirect = Some(String::from_utf8_lossy(text).into_owned());
                None
            }
            Some(ServerInput::Unsequenced(_)) | None => None,
        };
        Ok((decoded.consumed, event))
    }

    /// Writes one OUCH message of at most `INBOUND_LENGTH_MAX` bytes with its packet header. Returns the length. Call
    /// [`Session::handle_sent`] when it is sent.
    #[inline]
    pub fn encode(message: &[u8], out: &mut [u8; REQUEST_FRAME_LENGTH_MAX]) -> usize {
        encode_unsequenced(message, out)
    }

    /// Call this when something was sent to the venue: it delays the next heartbeat.
    #[inline]
    pub fn handle_sent(&mut self, now_ns: u64) {
        self.soup.handle_sent(now_ns);
    }

    /// Returns the timer action that is due: a heartbeat, or the idle timeout.
    pub fn poll_timer(&mut self, now_ns: u64) -> Option<ClientTimerAction> {
        self.soup.poll_timer(now_ns)
    }

    /// Call this when the connection is closed or will be closed.
    pub fn end(&mut self) {
        self.soup.end();
    }

    /// Makes the next login request the stream from sequence number `number`.
    pub fn rewind(&mut self, number: u64) {
        self.next_number = number;
        self.delivered_below = 0;
    }

    /// After [`SessionEnd::Trimmed`]: makes the next login request new messages only, unless it can
    /// resume without a gap. The caller then needs a restatement of its open orders.
    pub fn skip_trimmed(&mut self, first_available: u64) {
        if self.requested_number() < first_available {
            self.follow_session(self.requested_name());
            self.login.number = 0;
            self.next_number = 0;
        }
    }

    /// Makes the next login request this trading session; spaces = the current one.
    pub fn follow_session(&mut self, day: [u8; 10]) {
        self.login.session = day;
        self.has_ended = false;
        self.delivered_below = 0;
    }

    /// Returns whether the current connection has received Login Accepted and has not ended.
    #[inline]
    pub fn is_logged_in(&self) -> bool {
        self.soup.state() == ClientState::LoggedIn
    }

    /// The text of the last Debug packet on this connection. A node that is not the leader sends one before it rejects
    /// a login.
    pub fn redirect(&self) -> Option<&str> {
        self.redirect.as_deref()
    }

    /// Number of the next sequenced message; 0 before the first login.
    pub fn next_number(&self) -> u64 {
        self.next_number
    }

    /// The trading session that the next login requests.
    fn requested_name(&self) -> [u8; 10] {
        if self.has_ended { CURRENT_SESSION } else { self.login.session }
    }

    /// The sequence number that the next login requests.
    fn requested_number(&self) -> u64 {
        match self.next_number {
            _ if self.has_ended => 1,
            0 => self.login.number,
            next => next,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_wire::soup::{
        LOGIN_ACCEPTED_FRAME_LENGTH, LOGIN_REQUEST_FRAME_LENGTH, ServerSession, Timing, encode_sequenced_header,
    };

    /// The bytes of a venue that accepts the login at `number` and then sends `messages`.
    fn stream(session: &mut Session, number: u64, messages: &[&[u8]]) -> Vec<u8> {
        let mut request = [0; LOGIN_REQUEST_FRAME_LENGTH];
        session.begin(0);
        let length = session.log_in(0, &mut request).expect("a new connection");
        let mut venue = ServerSession::new(0, Timing::default());
        venue.handle_bytes(&request[..length], 0).expect("a login");
        let mut bytes = vec![0; LOGIN_ACCEPTED_FRAME_LENGTH];
        venue.login_accepted(b"     SESS1", StreamNumber(number), 0, &mut bytes);
        for message in messages {
            let mut header = [0; FRAME_HEADER_LENGTH];
            encode_sequenced_header(message.len(), &mut header);
            bytes.extend_from_slice(&header);
            bytes.extend_from_slice(message);
        }
        bytes
    }

    /// Passes bytes to the session, `piece` bytes at a time. Returns the received messages with their numbers.
    fn receive(session: &mut Session, bytes: &[u8], piece: usize) -> Result<Vec<(u64, Vec<u8>)>, SessionEnd> {
        let mut kept = Vec::new();
        let mut events = Vec::new();
        for piece in bytes.chunks(piece) {
            kept.extend_from_slice(piece);
            loop {
                let (consumed, packet) = session.handle_bytes(&kept, 0)?;
                if let Some(SessionEvent::Message { number, payload }) = packet {
                    events.push((number.0, payload.to_vec()));
                }
                if consumed == 0 {
                    break;
                }
                kept.drain(..consumed);
            }
        }
        Ok(events)
    }

    fn session(number: u64) -> Session {
        let login = Login::new("alice", "secret", number).expect("valid");
        Session::new(login, ClientTiming::default())
    }

    #[test]
    fn stream_resumes_across_connections_with_any_segmentation() {
        for piece in [1, 7, 1000] {
            let mut session = session(1);
            let bytes = stream(&mut session, 1, &[b"a", b"b"]);
            let events = receive(&mut session, &bytes, piece).expect("valid");
            assert_eq!(events, [(1, b"a".to_vec()), (2, b"b".to_vec())]);
            session.end();
            assert!(!session.is_logged_in());
            let bytes = stream(&mut session, 3, &[b"c"]);
            let events = receive(&mut session, &bytes, piece).expect("continues");
            assert_eq!((events, session.next_number()), (vec![(3, b"c".to_vec())], 4));
        }
    }

    /// Regression: the session resumed with a blank name, so after a recovery with data loss its
    /// sequence number referred to a different message.
    #[test]
    fn resumes_by_name_until_the_trading_session_ends() {
        let resumed = || {
            let mut session = session(1);
            let bytes = stream(&mut session, 1, &[b"a", b"b"]);
            receive(&mut session, &bytes, 1000).expect("valid");
            session
        };
        let requested = |session: &Session| (session.requested_name(), session.requested_number());
        let mut session = resumed();
        assert_eq!(requested(&session), (*b"     SESS1", 3));
        let bytes = stream(&mut session, 2, &[]);
        let truncated = SessionEnd::Truncated { first_lost: 2 };
        assert_eq!(receive(&mut session, &bytes, 1000), Err(truncated));
        assert_eq!(requested(&session), (CURRENT_SESSION, 1));

        let by_leader = b"\0\x02JS";
        let by_follower = b"\0\x02+x\0\x02JS";
        for (refusal, number) in [(&by_leader[..], 1), (&by_follower[..], 3)] {
            let mut session = resumed();
            stream(&mut session, 3, &[]);
            let refused = Err(SessionEnd::LoginRejected(b'S'));
            assert_eq!(receive(&mut session, refusal, 1000), refused);
            assert_eq!(session.requested_number(), number);
        }
    }

    /// Regression: after a newer login had superseded it, the session delivered the whole day a
    /// second time.
    #[test]
    fn superseded_session_delivers_no_duplicates() {
        let mut session = session(1);
        let bytes = stream(&mut session, 1, &[b"a", b"b"]);
        receive(&mut session, &bytes, 1000).expect("valid");
        let ended = receive(&mut session, b"\0\x01Z", 1000);
        assert_eq!(ended, Err(SessionEnd::EndOfSession));
        let bytes = stream(&mut session, 1, &[b"a", b"b", b"c"]);
        assert_eq!(receive(&mut session, &bytes, 1000), Ok(vec![(3, b"c".to_vec())]));
    }

    #[test]
    fn skips_trimmed_messages_only_if_it_has_missed_some() {
        for (is_superseded, first, number) in [(false, 9, 0), (true, 9, 0), (true, 3, 3)] {
            let mut session = session(1);
            let bytes = stream(&mut session, 1, &[b"a", b"b"]);
            receive(&mut session, &bytes, 1000).expect("valid");
            if is_superseded {
                receive(&mut session, b"\0\x01Z", 1000).expect_err("the end");
            }
            stream(&mut session, 3, &[]);
            let refusal = format!("\0\x33+first available sequence number {first} of session SESS1\0\x02JS");
            let trimmed = SessionEnd::Trimmed { first_available: first };
            assert_eq!(receive(&mut session, refusal.as_bytes(), 1000), Err(trimmed));
            session.skip_trimmed(first);
            assert_eq!(session.requested_name(), *b"     SESS1");
            assert_eq!(session.requested_number(), number);
        }
    }

    #[test]
    fn sequence_gap_ends_the_connection() {
        let mut session = session(1);
        let bytes = stream(&mut session, 1, &[b"a"]);
        receive(&mut session, &bytes, 1000).expect("valid");
        let bytes = stream(&mut session, 3, &[b"c"]);
        let gap = SessionEnd::Gap { requested: 2, given: 3 };
        assert_eq!(receive(&mut session, &bytes, 1000), Err(gap));
        assert_eq!(session.next_number(), 2, "the next login requests the missing message");
    }
}
