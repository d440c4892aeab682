//! The venue's side of one SoupBinTCP connection, without I/O.
//!
//! It frames packets, enforces that login precedes data, runs the timers and reports protocol
//! violations. It does not verify passwords, count sequenced messages or make trading decisions: a
//! login becomes a command for the state machine. Any violation ends the session, and later bytes
//! are ignored.
//!
//! ```text
//! AwaitingLogin ──L──▶ LoginPending ──login_accepted──▶ LoggedIn ──O, violation, timeout───▶ Ended
//!       │                    └──login_rejected──▶ Ended        └──end_of_session (Z)──▶ Ended
//!       └──O, violation, login timeout──▶ Ended
//! ```

use super::encode::{END_OF_SESSION, encode_debug, encode_login_accepted, encode_login_rejected};
use super::frame::{ClientPacket, FrameError, split_client, split_client_data};
use super::login::LoginRequest;
use lockstep_record::StreamNumber;
use lockstep_record::event::LoginRejectReason;
use thiserror::Error;

/// A connection's timeouts, in ns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// A connection that has not sent its login after this time is closed.
    pub login_timeout_ns: u64,
    /// A side that has sent nothing for this long sends a heartbeat.
    pub heartbeat_interval_ns: u64,
    /// The connection is considered lost after receiving nothing for this long.
    pub idle_timeout_ns: u64,
}

impl Default for Timing {
    /// The values of SoupBinTCP: 30 s, 1 s, 15 s.
    fn default() -> Self {
        Self { login_timeout_ns: 30_000_000_000, heartbeat_interval_ns: 1_000_000_000, idle_timeout_ns: 15_000_000_000 }
    }
}

/// The life cycle of a server connection, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// Connected. Only a login, a logout, heartbeats and debug packets are allowed.
    AwaitingLogin,
    /// The login is being verified and committed. No bytes are consumed.
    LoginPending,
    /// Data is accepted, and the heartbeat and idle timers run.
    LoggedIn,
    /// The connection must be closed. Further bytes are discarded.
    Ended,
}

/// A packet from the client that order entry must handle.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// Verify the login and write it to the log. Then call `login_accepted` or `login_rejected`.
    Login(LoginRequest<'a>),
    /// One unsequenced payload: an OUCH message.
    Data(&'a [u8]),
    /// Close the connection. If it was logged in, write the logout to the log first.
    Logout,
}

/// Result of one call of [`ServerSession::handle_bytes`].
#[derive(Clone, Copy, Debug)]
pub struct Decoded<'a> {
    /// Number of bytes to drop from the front. 0: more bytes are needed, or a login is pending.
    pub consumed: usize,
    /// `None` also for heartbeats and debug packets.
    pub input: Option<Input<'a>>,
}

impl Decoded<'_> {
    const NOTHING: Self = Self { consumed: 0, input: None };
}

/// A protocol violation by the client. [`Violation::response`] determines how the connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Violation {
    /// A malformed packet.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// Unsequenced Data arrived before Login Request.
    #[error("data before login")]
    DataBeforeLogin,
    /// Login Request arrived on a connection that is logged in.
    #[error("second login on one connection")]
    SecondLogin,
}

/// How the venue responds to a violation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ViolationResponse {
    /// Send a debug packet with the reason, then close.
    DebugThenClose,
    /// Close without sending anything.
    Close,
}

impl Violation {
    /// The response specified in `docs/reference/wire-protocol.md`, "Packets".
    pub const fn response(&self) -> ViolationResponse {
        match self {
            Self::Frame(_) => ViolationResponse::DebugThenClose,
            Self::DataBeforeLogin | Self::SecondLogin => ViolationResponse::Close,
        }
    }

    /// Writes the bytes to send before closing, possibly none. `out` must hold
    /// [`DEBUG_PACKET_LENGTH_MAX`](super::DEBUG_PACKET_LENGTH_MAX) bytes.
    pub fn encode_response(&self, out: &mut [u8]) -> usize {
        match self.response() {
            ViolationResponse::DebugThenClose => encode_debug(self, out),
            ViolationResponse::Close => 0,
        }
    }
}

/// What the caller must do when a timer expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimerAction {
    /// Send [`SERVER_HEARTBEAT`](super::SERVER_HEARTBEAT), then call `handle_sent`.
    SendHeartbeat,
    /// Close. The session has ended.
    LoginTimedOut,
    /// Write the disconnect to the log and close. The session has ended.
    PeerTimedOut,
}

/// One connection. It fits in 64 bytes, so that an idle connection occupies one cache line.
#[derive(Clone, Debug)]
pub struct ServerSession {
    timing: Timing,
    /// The time of the accept; after the login, the time when bytes last arrived.
    received_ns: u64,
    sent_ns: u64,
    state: State,
    reading: bool,
}

const _: () = assert!(size_of::<ServerSession>() <= 64);

impl ServerSession {
    /// Creates the state of a newly accepted connection. The login timeout runs from `now_ns`, a
    /// monotonic time.
    pub fn new(now_ns: u64, timing: Timing) -> Self {
        Self { timing, received_ns: now_ns, sent_ns: now_ns, state: State::AwaitingLogin, reading: true }
    }

    /// Creates the state of a connection whose login was accepted elsewhere: by the node behind a gateway, or by the
    /// gateway's predecessor. Its timers run from `now_ns`.
    pub fn logged_in(now_ns: u64, timing: Timing) -> Self {
        Self { state: State::LoggedIn, ..Self::new(now_ns, timing) }
    }

    /// The current state; [`State::Ended`] is final.
    #[inline(always)]
    pub fn state(&self) -> State {
        self.state
    }

    /// Consumes at most one packet from the front of `bytes`. Call it until it consumes nothing.
    ///
    /// While the login is pending it consumes nothing: pass the remaining bytes again after
    /// `login_accepted`. Meanwhile order entry stops reading, or buffers at most
    /// [`CLIENT_FRAME_LENGTH_MAX`](super::CLIENT_FRAME_LENGTH_MAX) bytes.
    ///
    /// After a violation the session has ended: send [`Violation::encode_response`] and close.
    #[inline(always)]
    pub fn handle_bytes<'a>(&mut self, bytes: &'a [u8], now_ns: u64) -> Result<Decoded<'a>, Violation> {
        // Nearly all packets are requests, and only that case is small enough to be inlined.
        if self.state == State::LoggedIn
            && let Some(frame) = split_client_data(bytes)
        {
            self.received_ns = now_ns;
            return Ok(Decoded { consumed: frame.length(), input: Some(Input::Data(frame.payload)) });
        }
        self.handle_any(bytes, now_ns)
    }

    fn handle_any<'a>(&mut self, bytes: &'a [u8], now_ns: u64) -> Result<Decoded<'a>, Violation> {
        match self.state {
            State::LoggedIn => {}
            State::AwaitingLogin => return self.handle_first(bytes),
            State::LoginPending => return Ok(Decoded::NOTHING),
            State::Ended => {
                return Ok(Decoded { consumed: bytes.len(), input: None });
            }
        }
        if !bytes.is_empty() {
            self.received_ns = now_ns;
        }
        let Some((packet, consumed)) = self.decode(bytes)? else {
            return Ok(Decoded::NOTHING);
        };
        let input = match packet {
            ClientPacket::Unsequenced(payload) => Some(Input::Data(payload)),
            ClientPacket::Heartbeat | ClientPacket::Debug(_) => None,
            ClientPacket::Login(_) => return Err(self.violate(Violation::SecondLogin)),
            ClientPacket::Logout => Some(self.log_out()),
        };
        Ok(Decoded { consumed, input })
    }

    /// Handles a packet before the login. No packet extends the login timeout.
    #[cold]
    fn handle_first<'a>(&mut self, bytes: &'a [u8]) -> Result<Decoded<'a>, Violation> {
        let Some((packet, consumed)) = self.decode(bytes)? else {
            return Ok(Decoded::NOTHING);
        };
        let input = match packet {
            ClientPacket::Login(request) => {
                self.state = State::LoginPending;
                Some(Input::Login(request))
            }
            ClientPacket::Heartbeat | ClientPacket::Debug(_) => None,
            ClientPacket::Unsequenced(_) => return Err(self.violate(Violation::DataBeforeLogin)),
            ClientPacket::Logout => Some(self.log_out()),
        };
        Ok(Decoded { consumed, input })
    }

    #[inline(always)]
    fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<(ClientPacket<'a>, usize)>, Violation> {
        let frame = match split_client(bytes) {
            Ok(Some(frame)) => frame,
            Ok(None) => return Ok(None),
            Err(error) => return Err(self.violate(error.into())),
        };
        match ClientPacket::from_frame(&frame) {
            Ok(packet) => Ok(Some((packet, frame.length()))),
            Err(error) => Err(self.violate(error.into())),
        }
    }

    fn log_out<'a>(&mut self) -> Input<'a> {
        self.state = State::Ended;
        Input::Logout
    }

    #[cold]
    fn violate(&mut self, violation: Violation) -> Violation {
        self.state = State::Ended;
        violation
    }

    /// Call this when something was sent to the client.
    #[inline(always)]
    pub fn handle_sent(&mut self, now_ns: u64) {
        self.sent_ns = now_ns;
    }

    /// The monotonic time from which the heartbeat interval runs.
    pub fn sent_ns(&self) -> u64 {
        self.sent_ns
    }

    /// Call this for a packet that was not passed to [`Self::handle_bytes`].
    pub fn handle_received(&mut self, now_ns: u64) {
        self.received_ns = now_ns;
    }

    /// Continues as if a login had arrived, on a connection that was authenticated in another way.
    pub fn skip_login(&mut self) {
        if self.state == State::AwaitingLogin {
            self.state = State::LoginPending;
        }
    }

    /// Like [`Self::login_accepted`], without the packet. Returns false if no login is pending.
    pub fn begin(&mut self, now_ns: u64) -> bool {
        if self.state != State::LoginPending {
            return false;
        }
        self.state = State::LoggedIn;
        self.received_ns = now_ns;
        self.sent_ns = now_ns;
        true
    }

    /// Returns whether a login is pending and nothing was sent for the heartbeat interval. SoupBinTCP has no heartbeat
    /// then, but a gateway needs one.
    pub fn is_pending_in_silence(&self, now_ns: u64) -> bool {
        self.state == State::LoginPending && now_ns.saturating_sub(self.sent_ns) >= self.timing.heartbeat_interval_ns
    }

    /// Call this when order entry stops reading. It suspends the idle timeout.
    pub fn handle_reading_paused(&mut self) {
        self.reading = false;
    }

    /// Call this when order entry reads again.
    pub fn handle_reading_resumed(&mut self, now_ns: u64) {
        self.reading = true;
        self.received_ns = now_ns;
    }

    /// Writes `A`, because the login was committed and accepted. Returns its length. `None` if no login is pending,
    /// because the connection has ended in the meantime.
    pub fn login_accepted(
        &mut self,
        session_name: &[u8; 10],
        first_number: StreamNumber,
        now_ns: u64,
        out: &mut [u8],
    ) -> Option<usize> {
        self.begin(now_ns).then(|| encode_login_accepted(session_name, first_number.0, out))
    }

    /// Writes `J`, because the login was refused. Send it and close. `None` if no login is pending.
    pub fn login_rejected(&mut self, reason: LoginRejectReason, out: &mut [u8]) -> Option<usize> {
        if self.state != State::LoginPending {
            return None;
        }
        self.state = State::Ended;
        Some(encode_login_rejected(reason, out))
    }

    /// Writes `Z`, because the trading session is over or a newer login has replaced this one. Send it and close.
    /// `None` unless logged in.
    pub fn end_of_session(&mut self, out: &mut [u8]) -> Option<usize> {
        if self.state != State::LoggedIn {
            return None;
        }
        self.state = State::Ended;
        out[..END_OF_SESSION.len()].copy_from_slice(&END_OF_SESSION);
        Some(END_OF_SESSION.len())
    }

    /// Ends the session without a packet: the payload was invalid, the connection was lost, or the
    /// node is shutting down.
    pub fn end(&mut self) {
        self.state = State::Ended;
    }

    /// Returns what is due. A timeout ends the session and is returned once. A heartbeat is requested until
    /// `handle_sent` is called. Nothing is due while a login is pending, because the venue causes this delay.
    ///
    /// All input that arrived by `read_ns` has been handled, so the client's idle time is measured
    /// up to it. It is earlier than `now_ns` if the venue itself stalled.
    #[inline]
    pub fn poll_timer(&mut self, now_ns: u64, read_ns: u64) -> Option<TimerAction> {
        let idle_ns = read_ns.saturating_sub(self.received_ns);
        match self.state {
            State::AwaitingLogin if idle_ns >= self.timing.login_timeout_ns => {
                self.state = State::Ended;
                Some(TimerAction::LoginTimedOut)
            }
            State::LoggedIn if self.reading && idle_ns >= self.timing.idle_timeout_ns => {
                self.state = State::Ended;
                Some(TimerAction::PeerTimedOut)
            }
            State::LoggedIn if now_ns.saturating_sub(self.sent_ns) >= self.timing.heartbeat_interval_ns => {
                Some(TimerAction::SendHeartbeat)
            }
            _ => None,
        }
    }

    /// The earliest time at which `poll_timer` may return an action; `None` if no timer is running.
    pub fn deadline_ns(&self) -> Option<u64> {
        match self.state {
            State::AwaitingLogin => Some(self.received_ns.saturating_add(self.timing.login_timeout_ns)),
            State::LoggedIn => {
                let heartbeat = self.sent_ns.saturating_add(self.timing.heartbeat_interval_ns);
                let idle = self.received_ns.saturating_add(self.timing.idle_timeout_ns);
                Some(if self.reading { heartbeat.min(idle) } else { heartbeat })
            }
            State::LoginPending | State::Ended => None,
        }
    }
}
