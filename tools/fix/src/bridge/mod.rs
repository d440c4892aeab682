//! One FIX connection and its OUCH stream, without I/O: it connects the session to the orders, and follows the stream across
//! OUCH connections and trading sessions.
//!
//! **Invariant:** the position advances together with the reports that a message causes, and they are stored together. So a
//! report is either in the resend buffer or still to come from the venue.

#[cfg(test)]
mod tests;

use crate::message::{Message, Reject};
use crate::orders::Orders;
use crate::output::Output;
use crate::session::{Application, Logon, Sender, Session, SessionState, Settings};
use crate::time::{Now, SECOND_NS};
use lockstep_record::PARTITION_SHIFT;
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::{CLIENT_HEARTBEAT, ClientSession, ClientTimerAction, LOGOUT_REQUEST, ServerInput};
use serde::{Deserialize, Serialize};

/// With this much unwritten to the venue, no request is handled.
const REQUESTS_BYTES_MAX: usize = 64 << 10;
/// SoupBinTCP's idle timeout.
const VENUE_TIMEOUT_NS: u64 = 15 * SECOND_NS;
const CURRENT_SESSION: [u8; 10] = [b' '; 10];

/// How the OUCH stream after a login relates to the messages before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stream {
    /// Nothing is known, and only new messages follow.
    Unknown,
    /// It continues without a gap.
    Resumed,
    /// The previous trading session was read to its end, and the next one follows from its first message.
    NextSession,
}

/// Everything about a user that outlives a connection.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct UserState {
    pub session: SessionState,
    pub position: Position,
    orders: Orders,
}

/// Where the OUCH stream resumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Position {
    #[default]
    Unknown,
    At {
        session: [u8; 10],
        number: u64,
        /// The end-of-day System Event has arrived, so an End of Session is the regular one.
        is_closed: bool,
    },
}

/// The trading session and the sequence number of a Login Request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoginTarget {
    pub session: [u8; 10],
    pub number: u64,
    /// If a trading session lies between this one and the requested one, the login is for that instead.
    pub after: Option<[u8; 10]>,
}

impl LoginTarget {
    /// The venue checks the password and then refuses the number. So it neither supersedes a connection nor triggers
    /// cancel-on-disconnect.
    pub const PASSWORD_CHECK: Self = Self { session: CURRENT_SESSION, number: u64::MAX, after: None };
}

impl Position {
    pub fn target(self) -> LoginTarget {
        match self {
            Self::Unknown => LoginTarget { session: CURRENT_SESSION, number: 0, after: None },
            Self::At { session, number, .. } => LoginTarget { session, number, after: None },
        }
    }
}

/// The result of a login.
#[derive(Debug)]
pub enum LoginOutcome {
    Accepted {
        soup: ClientSession,
        session: [u8; 10],
    },
    /// The password is correct, but the leader does not have the requested session or number.
    NotAvailable,
    /// The password is correct, but the requested message is older than the retention, or its trading session cannot be found.
    Trimmed,
    NotAuthorized,
    /// No gateway reached a leader in time.
    Unreachable,
}

impl LoginOutcome {
    pub const NOT_AUTHORIZED: &str = "wrong SenderCompID (49) or Password (554), or too many failed logons";
    pub const UNREACHABLE: &str = "the venue is not available; log on again later";
}

/// The OUCH connection.
#[derive(Debug)]
enum Link {
    LoggingIn,
    /// The stream ended before the end of the day, and a login beyond its end finds out why. The venue accepts that only for a
    /// session from before a recovery (docs/reference/wire-protocol.md, rows L3 and L14).
    Probing([u8; 10]),
    /// This trading session was read to its end. That is not stored: the next connection reads the end again, which shows that the
    /// venue still retains all later sessions.
    Ended([u8; 10]),
    Up {
        soup: ClientSession,
        received_ns: u64,
    },
}

#[derive(Debug)]
pub struct Bridge {
    pub session: Session,
    translation: Translation,
    position: Position,
    link: Link,
    /// Reports are missing or void, so the state must not be kept.
    pub has_lost_reports: bool,
}

impl Bridge {
    /// Answers the Logon of an authenticated client. Call [`Self::handle_login`] next.
    pub fn new(state: UserState, logon: &Logon, settings: &Settings, now: Now) -> Self {
        Self {
            session: Session::accept(state.session, logon, settings, now),
            translation: Translation {
                orders: state.orders,
                requests: Vec::new(),
                stale_after_ns: settings.stale_after_ns,
                partition: settings.partition,
            },
            position: state.position,
            link: Link::LoggingIn,
            has_lost_reports: false,
        }
    }

    /// Returns the state for the next connection, and the last bytes for the venue.
    pub fn close(self) -> (UserState, Vec<u8>) {
        let Translation { mut orders, mut requests, .. } = self.translation;
        orders.handle_disconnect();
        requests.extend_from_slice(&LOGOUT_REQUEST);
        let state = UserState { session: self.session.into_state(), position: self.position, orders };
        (if self.has_lost_reports { UserState::default() } else { state }, requests)
    }

    /// The login that the caller must perform, after it has closed the previous OUCH connection.
    pub fn wanted_login(&self) -> Option<LoginTarget> {
        match self.link {
            Link::LoggingIn => Some(self.position.target()),
            Link::Probing(session) => Some(LoginTarget { session, number: u64::MAX, after: None }),
            Link::Ended(session) => Some(LoginTarget { session: CURRENT_SESSION, number: 1, after: Some(session) }),
            Link::Up { .. } => None,
        }
    }

    pub fn handle_login(&mut self, outcome: LoginOutcome, now: Now) {
        const DATA_LOSS: &str = "the venue has recovered from possible data loss";
        if self.session.sender.ending().is_some() {
            return;
        }
        let text = match (outcome, &self.link, self.position) {
            (LoginOutcome::NotAuthorized, ..) => LoginOutcome::NOT_AUTHORIZED,
            (LoginOutcome::Unreachable, ..) => LoginOutcome::UNREACHABLE,
            (LoginOutcome::Accepted { .. }, Link::Probing(_), _) => return self.lose_reports(DATA_LOSS, now),
            (_, Link::Probing(_), _) => "another connection has logged in to the venue as this user",
            (LoginOutcome::Accepted { soup, .. }, Link::LoggingIn, Position::At { number, .. })
                if soup.next_number().0 != number =>
            {
                return self.lose_reports(DATA_LOSS, now);
            }
            (LoginOutcome::Accepted { soup, session }, ..) => return self.follow(soup, session, now),
            (LoginOutcome::Trimmed, ..) | (LoginOutcome::NotAvailable, Link::LoggingIn, Position::At { .. }) => {
                return self.lose_reports("the venue no longer has the reports since your last connection", now);
            }
            (LoginOutcome::NotAvailable, ..) => "no trading day is open",
        };
        self.session.sender.log_out(text, now);
    }

    /// The OUCH connection has ended without End of Session. Unwritten requests are lost like those in flight.
    pub fn handle_link_lost(&mut self) {
        self.link = Link::LoggingIn;
        self.translation.requests.clear();
        self.translation.orders.handle_disconnect();
    }

    /// Handles all complete packets, and returns how many bytes it has consumed. Do not call it while the client is congested.
    pub fn handle_venue_bytes(&mut self, bytes: &[u8], now: Now) -> usize {
        let mut consumed = 0;
        while self.session.sender.ending().is_none()
            && let Link::Up { soup, received_ns } = &mut self.link
        {
            let Ok(decoded) = soup.handle_bytes(&bytes[consumed..], now.monotonic_ns) else {
                self.handle_link_lost();
                break;
            };
            if decoded.consumed == 0 {
                break;
            }
            (consumed, *received_ns) = (consumed + decoded.consumed, now.monotonic_ns);
            match decoded.input {
                Some(ServerInput::Sequenced { number, payload }) => self.handle_response(number.0, payload, now),
                Some(ServerInput::EndOfSession) => self.handle_end_of_session(),
                _ => {}
            }
        }
        consumed
    }

    /// Returns how many bytes it has consumed. Call it in every round, also without new bytes.
    pub fn handle_client_bytes(&mut self, bytes: &[u8], now: Now) -> usize {
        let client = &mut self.session.sender;
        if matches!(self.link, Link::Up { .. }) && !client.is_congested() && client.ending().is_none() {
            self.translation.call(client, now, Orders::poll);
        }
        self.session.handle_bytes(bytes, &mut self.translation, now)
    }

    /// SoupBinTCP packets that wait for the socket.
    pub fn requests(&self) -> &[u8] {
        &self.translation.requests
    }

    pub fn handle_requests_written(&mut self, length: usize, now: Now) {
        self.translation.requests.drain(..length);
        if let Link::Up { soup, .. } = &mut self.link {
            soup.handle_sent(now.monotonic_ns);
        }
    }

    /// Heartbeats and timeouts on both sides.
    pub fn poll_timers(&mut self, now: Now) {
        self.session.poll_timers(now);
        let Link::Up { soup, received_ns } = &mut self.link else {
            return;
        };
        if self.session.sender.is_congested() {
            // The venue's heartbeats are not being read.
            *received_ns = now.monotonic_ns;
        }
        if now.monotonic_ns.saturating_sub(*received_ns) >= VENUE_TIMEOUT_NS {
            self.handle_link_lost();
        } else if self.translation.requests.is_empty()
            && soup.poll_timer(now.monotonic_ns) == Some(ClientTimerAction::SendHeartbeat)
        {
            self.translation.requests.extend_from_slice(&CLIENT_HEARTBEAT);
        }
    }

    fn follow(&mut self, soup: ClientSession, session: [u8; 10], now: Now) {
        let stream = match self.position {
            Position::Unknown => Stream::Unknown,
            Position::At { .. } if matches!(self.link, Link::Ended(_)) => Stream::NextSession,
            Position::At { .. } => Stream::Resumed,
        };
        if stream != Stream::Resumed {
            self.position = Position::At { session, number: soup.next_number().0, is_closed: false };
        }
        self.link = Link::Up { soup, received_ns: now.monotonic_ns };
        self.translation.call(&mut self.session.sender, now, |orders, out| orders.handle_login(session, stream, out));
    }

    fn handle_response(&mut self, number: u64, payload: &[u8], now: Now) {
        // Message types of later releases are sent only on request.
        let message = Outbound::parse(payload).ok();
        let ours = self.translation.partition;
        if let Some(found) = message.as_ref().and_then(partition_of).filter(|found| *found != ours) {
            let reason = format!("the gateway belongs to partition {found}, and this FIX service to partition {ours}");
            tracing::error!("{reason}: correct `gateways` or `partition`");
            return self.lose_reports(&reason, now);
        }
        if let Position::At { number: next, is_closed, .. } = &mut self.position {
            *next = number.wrapping_add(1);
            if let Some(Outbound::SystemEvent(event)) = &message
                && matches!(event.code(), b'S' | b'E')
            {
                *is_closed = event.code() == b'E';
            }
        }
        if let Some(message) = &message {
            self.translation.call(&mut self.session.sender, now, |orders, out| {
                orders.handle_response(number, message, payload, out)
            });
        }
        if self.translation.orders.has_gap {
            self.lose_reports("some reports since your last connection cannot be delivered", now);
        }
    }

    fn handle_end_of_session(&mut self) {
        self.handle_link_lost();
        if let Position::At { session, is_closed, .. } = self.position {
            self.link = if is_closed { Link::Ended(session) } else { Link::Probing(session) };
        }
    }

    fn lose_reports(&mut self, reason: &str, now: Now) {
        self.has_lost_reports = true;
        let text = format!("{reason}. Log on with ResetSeqNumFlag (141) = Y, then reconcile your orders and fills");
        self.session.sender.log_out(&text, now);
    }
}

/// The partition in a message's order reference or match number. Nothing earlier in an OUCH connection states it.
fn partition_of(message: &Outbound) -> Option<u8> {
    let id = match message {
        Outbound::Accepted(it) => it.order_reference().0,
        Outbound::OpenOrder(it) => it.values().order_reference.0,
        Outbound::Executed(it) => it.match_number().0,
        _ => return None,
    };
    (id != 0).then_some((id >> PARTITION_SHIFT) as u8)
}

/// The orders as the session's application.
#[derive(Debug)]
struct Translation {
    orders: Orders,
    requests: Vec<u8>,
    stale_after_ns: u64,
    partition: u8,
}

impl Translation {
    fn call<T>(&mut self, client: &mut Sender, now: Now, call: impl FnOnce(&mut Orders, &mut Output) -> T) -> T {
        let out = &mut Output {
            client,
            requests: &mut self.requests,
            now,
            stale_after_ns: self.stale_after_ns,
            partition: self.partition,
        };
        call(&mut self.orders, out)
    }
}

impl Application for Translation {
    fn is_ready(&self) -> bool {
        self.requests.len() < REQUESTS_BYTES_MAX && !self.orders.is_holding()
    }

    fn has_unanswered(&self) -> bool {
        self.orders.has_unanswered()
    }

    fn handle_message(&mut self, message: &Message, client: &mut Sender, now: Now) -> Result<(), Reject> {
        self.call(client, now, |orders, out| orders.handle_request(message, out))
    }
}
