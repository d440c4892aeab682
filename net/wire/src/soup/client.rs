//! The client's side of a SoupBinTCP connection, without I/O.
//!
//! It counts sequenced messages, so that a reconnecting client can request the first one that it
//! missed. Each sequence number is returned exactly once, in order.

use super::encode::encode_login;
use super::frame::{FrameError, ServerPacket, split_server};
use super::login::Login;
use super::number::NumberError;
use lockstep_record::StreamNumber;
use thiserror::Error;

/// A client's timeouts, in ns. The defaults are those of SoupBinTCP: 1 s and 15 s.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientTiming {
    /// A client that has sent nothing for this long sends a heartbeat.
    pub heartbeat_interval_ns: u64,
    /// The connection is considered lost after receiving nothing for this long.
    pub idle_timeout_ns: u64,
}

impl Default for ClientTiming {
    fn default() -> Self {
        Self { heartbeat_interval_ns: 1_000_000_000, idle_timeout_ns: 15_000_000_000 }
    }
}

/// The life cycle of a client connection, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientState {
    /// No login has been sent.
    Connected,
    /// Waiting for Login Accepted or Login Rejected.
    LoginSent,
    /// Sequenced data may arrive, and heartbeats are due.
    LoggedIn,
    /// The connection must be closed. Further bytes are discarded.
    Ended,
}

/// A packet from the server that the caller must handle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerInput<'a> {
    /// `A`: sequenced data follows.
    LoginAccepted {
        /// The trading session's name, padded left with spaces.
        session: [u8; 10],
        /// Number of the next sequenced message on this connection.
        number: StreamNumber,
    },
    /// `A` not authorized, `S` session not available. The server then closes.
    LoginRejected(u8),
    /// `S`: one message of the session's stream.
    Sequenced {
        /// Implicit on the wire: counted from the number in Login Accepted.
        number: StreamNumber,
        /// An OUCH message.
        payload: &'a [u8],
    },
    /// Data without a number (SoupBinTCP 4.00); this venue sends none.
    Unsequenced(&'a [u8]),
    /// `+`: diagnostic text, not to be parsed.
    Debug(&'a [u8]),
    /// `Z`: the trading session has ended, or a newer login has superseded this one. The server
    /// then closes.
    EndOfSession,
}

/// Result of one call of [`ClientSession::handle_bytes`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientDecoded<'a> {
    /// Bytes to drop from the front. 0: more bytes are needed.
    pub consumed: usize,
    /// `None` if more bytes are needed, and for heartbeats.
    pub input: Option<ServerInput<'a>>,
}

/// A protocol violation by the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ClientViolation {
    /// A malformed packet.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The sequence number in Login Accepted is not a number.
    #[error("invalid sequence number in Login Accepted: {0}")]
    Number(#[from] NumberError),
    /// A well-formed packet that is not allowed in the current state.
    #[error("unexpected packet type '{}' in state {state:?}", char::from(*.packet_type))]
    UnexpectedPacket {
        /// The type byte.
        packet_type: u8,
        /// The state in which it arrived.
        state: ClientState,
    },
}

/// What the caller must do when a timer expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientTimerAction {
    /// Send [`CLIENT_HEARTBEAT`](super::CLIENT_HEARTBEAT), then call `handle_sent`.
    SendHeartbeat,
    /// Close. The session has ended.
    ServerTimedOut,
}

/// One connection of a client.
#[derive(Clone, Debug)]
pub struct ClientSession {
    timing: ClientTiming,
    received_ns: u64,
    sent_ns: u64,
    /// Number of the next sequenced message. Valid after the login.
    next_number: StreamNumber,
    state: ClientState,
}

impl ClientSession {
    /// Creates the state of a new connection. The idle timeout runs from `now_ns`, a monotonic
    /// time.
    pub fn new(now_ns: u64, timing: ClientTiming) -> Self {
        Self {
            timing,
            received_ns: now_ns,
            sent_ns: now_ns,
            next_number: StreamNumber(0),
            state: ClientState::Connected,
        }
    }

    /// The current state; [`ClientState::Ended`] is final.
    #[inline(always)]
    pub fn state(&self) -> ClientState {
        self.state
    }

    /// Number of the next sequenced message, which is the one to request after a reconnect. 0
    /// before the login is accepted.
    #[inline(always)]
    pub fn next_number(&self) -> StreamNumber {
        self.next_number
    }

    /// Writes `L` into `out`, which must hold
    /// [`LOGIN_REQUEST_FRAME_LENGTH`](super::LOGIN_REQUEST_FRAME_LENGTH) bytes; returns its length.
    /// `None` if a login was sent already.
    pub fn log_in(&mut self, login: &Login, now_ns: u64, out: &mut [u8]) -> Option<usize> {
        if self.state != ClientState::Connected {
            return None;
        }
        self.state = ClientState::LoginSent;
        self.sent_ns = now_ns;
        Some(encode_login(login, out))
    }

    /// Consumes at most one packet from the front of `bytes`. Call it until it consumes nothing. An
    /// error ends the session.
    #[inline]
    pub fn handle_bytes<'a>(&mut self, bytes: &'a [u8], now_ns: u64) -> Result<ClientDecoded<'a>, ClientViolation> {
        if self.state == ClientState::Ended {
            return Ok(ClientDecoded { consumed: bytes.len(), input: None });
        }
        if !bytes.is_empty() {
            self.received_ns = now_ns;
        }
        let decoded = self.decode(bytes);
        if decoded.is_err() {
            self.state = ClientState::Ended;
        }
        decoded
    }

    #[inline(always)]
    fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<ClientDecoded<'a>, ClientViolation> {
        let Some(frame) = split_server(bytes)? else {
            return Ok(ClientDecoded { consumed: 0, input: None });
        };
        let packet = ServerPacket::from_frame(&frame)?;
        let input = match (packet, self.state) {
            (ServerPacket::Sequenced(payload), ClientState::LoggedIn) => {
                let number = self.next_number;
                // Wraps only if the server began at the highest possible number.
                self.next_number.0 = number.0.wrapping_add(1);
                Some(ServerInput::Sequenced { number, payload })
            }
            (ServerPacket::Heartbeat, _) => None,
            (ServerPacket::Debug(text), _) => Some(ServerInput::Debug(text)),
            (ServerPacket::Unsequenced(payload), ClientState::LoggedIn) => Some(ServerInput::Unsequenced(payload)),
            (ServerPacket::LoginAccepted(accepted), ClientState::LoginSent) => {
                self.next_number = StreamNumber(accepted.number()?);
                self.state = ClientState::LoggedIn;
                Some(ServerInput::LoginAccepted { session: accepted.session(), number: self.next_number })
            }
            (ServerPacket::LoginRejected(reason), ClientState::LoginSent) => {
                self.state = ClientState::Ended;
                Some(ServerInput::LoginRejected(reason))
            }
            (ServerPacket::EndOfSession, ClientState::LoggedIn) => {
                self.state = ClientState::Ended;
                Some(ServerInput::EndOfSession)
            }
            (_, state) => {
                return Err(ClientViolation::UnexpectedPacket { packet_type: frame.packet_type, state });
            }
        };
        Ok(ClientDecoded { consumed: frame.length(), input })
    }

    /// Call this when something was sent to the server.
    #[inline(always)]
    pub fn handle_sent(&mut self, now_ns: u64) {
        self.sent_ns = now_ns;
    }

    /// Call this when the client closes or has lost the connection.
    pub fn end(&mut self) {
        self.state = ClientState::Ended;
    }

    /// Returns what is due. After the login, a heartbeat is requested until `handle_sent` is called.
    #[inline]
    pub fn poll_timer(&mut self, now_ns: u64) -> Option<ClientTimerAction> {
        if self.state == ClientState::Ended {
            return None;
        }
        if now_ns.saturating_sub(self.received_ns) >= self.timing.idle_timeout_ns {
            self.state = ClientState::Ended;
            return Some(ClientTimerAction::ServerTimedOut);
        }
        let due = now_ns.saturating_sub(self.sent_ns) >= self.timing.heartbeat_interval_ns;
        (due && self.state == ClientState::LoggedIn).then_some(ClientTimerAction::SendHeartbeat)
    }
}
