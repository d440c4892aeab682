//! One OUCH session over all its connections, without I/O: login, packets, heartbeats and message numbers.
//!
//! For each connection, call in this order: [`Session::begin`] when the connection is requested, [`Session::log_in`]
//! when it is open, then [`Session::handle_bytes`] for received bytes, [`Session::encode`] for requests, and
//! [`Session::poll_timer`] from time to time. Call [`Session::end`] when the connection is closed.
//!
//! A session knows nothing about orders. **Invariant:** it never skips a message number. If the venue continues the
//! stream at another number than the session asked for, the connection ends with [`SessionEnd::Gap`].
//!
//! **Invariant:** it asks for a number only together with the name of the trading session to which that number belongs. When that
//! one has ended, the next login asks for the current one from number 1 (docs/wire-protocol.md, "After possible data loss").

use lockstep_net::CloseReason;
use lockstep_record::StreamNumber;
use lockstep_wire::ouch::INBOUND_LENGTH_MAX;
use lockstep_wire::soup::{
    ClientSession, ClientState, ClientTimerAction, ClientTiming, ClientViolation,
    FRAME_HEADER_LENGTH, Login, ServerInput, encode_unsequenced,
};
use std::io;

/// Longest frame that [`Session::encode`] writes.
pub const REQUEST_FRAME_LENGTH_MAX: usize = FRAME_HEADER_LENGTH + INBOUND_LENGTH_MAX;

/// Why a session lost its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionEnd {
    ConnectFailed(io::ErrorKind),
    /// `A` not authorised, `S` session or number not available.
    LoginRejected(u8),
    /// The trading session is over, or a newer login took the session.
    EndOfSession,
    /// The trading session is over, and a recovery of the venue has lost the messages that were received from this number on.
    Truncated {
        first_lost: u64,
    },
    Closed(CloseReason),
    /// The venue broke SoupBinTCP.
    Violation(ClientViolation),
    /// The stream does not continue at the number that the session asked for.
    Gap {
        asked: u64,
        given: u64,
    },
    /// The venue sent nothing for too long.
    TimedOut,
}

/// What the venue has sent to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Heard<'a> {
    /// The login was accepted to the trading session `day`. `number` is the number of the next sequenced message.
    LoggedIn { day: [u8; 10], number: StreamNumber },
    /// One sequenced message.
    Answer {
        number: StreamNumber,
        payload: &'a [u8],
    },
}

/// One session.
#[derive(Debug)]
pub struct Session {
    login: Login,
    timing: ClientTiming,
    /// The present connection, or the last one.
    soup: ClientSession,
    /// Number of the next sequenced message, counted over all connections; 0 before the first login.
    next_number: u64,
    /// The trading session in `login` has no more messages, so the next login asks for the current one.
    has_ended: bool,
    /// Messages below this number were already delivered. End of Session also comes when a newer login takes over, and then the
    /// current trading session is still the same one.
    delivered_below: u64,
    /// The connection has brought a Debug packet. A node that does not lead sends one before it refuses a login.
    is_redirected: bool,
}

/// In a login: the current trading session.
pub const CURRENT_SESSION: [u8; 10] = [b' '; 10];

impl Session {
    /// `login.number` counts for the first connection: as in SoupBinTCP, 0 asks for new messages only.
    pub fn new(login: Login, timing: ClientTiming) -> Self {
        Self {
            login,
            timing,
            soup: ClientSession::new(0, timing),
            next_number: 0,
            has_ended: false,
            delivered_below: 0,
            is_redirected: false,
        }
    }

    /// Call this when a new connection is requested.
    pub fn begin(&mut self, now_ns: u64) {
        self.soup = ClientSession::new(now_ns, self.timing);
        self.is_redirected = false;
    }

    /// The connection is open: writes the login request and returns its length. `None` if it was sent already.
    /// `out` must hold `LOGIN_REQUEST_FRAME_LENGTH` bytes.
    pub fn log_in(&mut self, now_ns: u64, out: &mut [u8]) -> Option<usize> {
        let login = Login {
            session: self.asked_name(),
            number: self.asked_number(),
            ..self.login
        };
        self.soup.log_in(&login, now_ns, out)
    }

    /// Takes at most one packet from the front of `bytes`. Returns how many bytes to drop, and what the packet says.
    /// Call it again while it consumes. After an error, close the connection.
    #[inline]
    pub fn handle_bytes<'a>(
        &mut self,
        bytes: &'a [u8],
        now_ns: u64,
    ) -> Result<(usize, Option<Heard<'a>>), SessionEnd> {
        let taken = self.soup.handle_bytes(bytes, now_ns);
        let taken = taken.map_err(SessionEnd::Violation)?;
        let heard = match taken.input {
            Some(ServerInput::Sequenced { number, .. }) if number.0 < self.delivered_below => None,
            Some(ServerInput::Sequenced { number, payload }) => {
                self.next_number = number.0 + 1;
                Some(Heard::Answer { number, payload })
            }
            Some(ServerInput::LoginAccepted {
                session: day,
                number,
            }) => {
                let (asked, given) = (self.asked_number(), number.0);
                if given < asked && self.asked_name() != CURRENT_SESSION {
                    self.has_ended = true;
                    return Err(SessionEnd::Truncated { first_lost: given });
                }
                if asked > 0 && asked != given {
                    return Err(SessionEnd::Gap { asked, given });
                }
                if day != self.login.session {
                    self.follow_day(day);
                }
                (self.next_number, self.has_ended) = (given.max(self.delivered_below), false);
                let number = StreamNumber(self.next_number);
                Some(Heard::LoggedIn { day, number })
            }
            Some(ServerInput::LoginRejected(reason)) => {
                // The leader does not have this trading session any more.
                self.has_ended |=
                    reason == b'S' && !self.is_redirected && self.asked_name() != CURRENT_SESSION;
                return Err(SessionEnd::LoginRejected(reason));
            }
            Some(ServerInput::EndOfSession) => {
                (self.has_ended, self.delivered_below) = (true, self.next_number);
                return Err(SessionEnd::EndOfSession);
            }
            Some(ServerInput::Debug(_)) => {
                self.is_redirected = true;
                None
            }
            Some(ServerInput::Unsequenced(_)) | None => None,
        };
        Ok((taken.consumed, heard))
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

    /// Returns what is due now: a heartbeat, or the end of the connection because the venue is silent.
    pub fn poll_timer(&mut self, now_ns: u64) -> Option<ClientTimerAction> {
        self.soup.poll_timer(now_ns)
    }

    /// Call this when the connection is closed or will be closed.
    pub fn end(&mut self) {
        self.soup.end();
    }

    /// Makes the next connection ask for the stream from message `number` of the day.
    pub fn rewind(&mut self, number: u64) {
        (self.next_number, self.delivered_below) = (number, 0);
    }

    /// Makes the next connection ask for this trading session; spaces: the current one.
    pub fn follow_day(&mut self, day: [u8; 10]) {
        (self.login.session, self.has_ended, self.delivered_below) = (day, false, 0);
    }

    #[inline]
    pub fn is_logged_in(&self) -> bool {
        self.soup.state() == ClientState::LoggedIn
    }

    /// Number of the next sequenced message; 0 before the first login.
    pub fn next_number(&self) -> u64 {
        self.next_number
    }

    /// The trading session that the next login asks for.
    fn asked_name(&self) -> [u8; 10] {
        if self.has_ended {
            CURRENT_SESSION
        } else {
            self.login.session
        }
    }

    /// The number that the next login asks for.
    fn asked_number(&self) -> u64 {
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
        LOGIN_ACCEPTED_FRAME_LENGTH, LOGIN_REQUEST_FRAME_LENGTH, ServerSession, Timing,
        encode_sequenced_header,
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
    fn hear(
        session: &mut Session,
        bytes: &[u8],
        piece: usize,
    ) -> Result<Vec<(u64, Vec<u8>)>, SessionEnd> {
        let (mut kept, mut heard) = (Vec::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            kept.extend_from_slice(piece);
            loop {
                let (consumed, packet) = session.handle_bytes(&kept, 0)?;
                if let Some(Heard::Answer { number, payload }) = packet {
                    heard.push((number.0, payload.to_vec()));
                }
                if consumed == 0 {
                    break;
                }
                kept.drain(..consumed);
            }
        }
        Ok(heard)
    }

    fn session(number: u64) -> Session {
        let login = Login::new("alice", "secret", number).expect("legal");
        Session::new(login, ClientTiming::default())
    }

    #[test]
    fn a_stream_continues_over_connections_however_its_bytes_are_split() {
        for piece in [1, 7, 1000] {
            let mut session = session(1);
            let bytes = stream(&mut session, 1, &[b"a", b"b"]);
            let heard = hear(&mut session, &bytes, piece).expect("legal");
            assert_eq!(heard, [(1, b"a".to_vec()), (2, b"b".to_vec())]);
            session.end();
            assert!(!session.is_logged_in());
            let bytes = stream(&mut session, 3, &[b"c"]);
            let heard = hear(&mut session, &bytes, piece).expect("continues");
            assert_eq!(
                (heard, session.next_number()),
                (vec![(3, b"c".to_vec())], 4)
            );
        }
    }

    /// Story: the session resumed with a blank name, so after a recovery with data loss its number meant another message.
    #[test]
    fn a_session_resumes_by_name_and_moves_on_when_that_one_has_ended() {
        let resumed = || {
            let mut session = session(1);
            let bytes = stream(&mut session, 1, &[b"a", b"b"]);
            hear(&mut session, &bytes, 1000).expect("legal");
            session
        };
        let asked = |session: &Session| (session.asked_name(), session.asked_number());
        let mut session = resumed();
        assert_eq!(asked(&session), (*b"     SESS1", 3));
        let bytes = stream(&mut session, 2, &[]);
        let truncated = SessionEnd::Truncated { first_lost: 2 };
        assert_eq!(hear(&mut session, &bytes, 1000), Err(truncated));
        assert_eq!(asked(&session), (CURRENT_SESSION, 1));

        let (by_leader, by_follower) = (b"\0\x02JS", b"\0\x02+x\0\x02JS");
        for (refusal, number) in [(&by_leader[..], 1), (&by_follower[..], 3)] {
            let mut session = resumed();
            stream(&mut session, 3, &[]);
            let refused = Err(SessionEnd::LoginRejected(b'S'));
            assert_eq!(hear(&mut session, refusal, 1000), refused);
            assert_eq!(session.asked_number(), number);
        }
    }

    /// Story: after a newer login had taken over, the session delivered the whole day a second time.
    #[test]
    fn a_session_that_was_taken_over_delivers_no_message_twice() {
        let mut session = session(1);
        let bytes = stream(&mut session, 1, &[b"a", b"b"]);
        hear(&mut session, &bytes, 1000).expect("legal");
        let ended = hear(&mut session, b"\0\x01Z", 1000);
        assert_eq!(ended, Err(SessionEnd::EndOfSession));
        let bytes = stream(&mut session, 1, &[b"a", b"b", b"c"]);
        assert_eq!(
            hear(&mut session, &bytes, 1000),
            Ok(vec![(3, b"c".to_vec())])
        );
    }

    #[test]
    fn a_stream_that_skips_a_message_ends_the_connection() {
        let mut session = session(1);
        let bytes = stream(&mut session, 1, &[b"a"]);
        hear(&mut session, &bytes, 1000).expect("legal");
        let bytes = stream(&mut session, 3, &[b"c"]);
        let gap = SessionEnd::Gap { asked: 2, given: 3 };
        assert_eq!(hear(&mut session, &bytes, 1000), Err(gap));
        assert_eq!(
            session.next_number(),
            2,
            "the next login asks again for what is missing"
        );
    }
}
