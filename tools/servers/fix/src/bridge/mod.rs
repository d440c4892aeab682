//! One FIX connection and its OUCH stream, without I/O: it connects the session to the orders, and follows the stream
//! across OUCH connections and trading sessions.

mod login;
#[cfg(test)]
mod tests;
mod translation;

pub use login::{Accepted, LoginOutcome, LoginTarget, Venue};
pub use translation::{StreamPosition, UserState};

use crate::orders::Replay;
use crate::session::{Logon, Session, Settings};
use crate::time::{Now, SECOND_NS};
use lockstep_record::PARTITION_SHIFT;
use lockstep_server_common::translator::login::parse_next_session;
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::{CLIENT_HEARTBEAT, ClientSession, ClientTimerAction, LOGOUT_REQUEST, ServerInput};
use translation::{Delay, Event, Translation};

/// SoupBinTCP's idle timeout.
const VENUE_TIMEOUT_NS: u64 = 15 * SECOND_NS;
/// How often a closed venue is asked whether a day has opened. Each attempt is a rejected login in its log.
const OPENING_POLL_NS: u64 = 5 * SECOND_NS;
/// How often a closed venue is polled while a request waits. This is the rate of logins that the venue allows by
/// default.
const OPENING_POLL_URGENT_NS: u64 = SECOND_NS / 2;

/// The OUCH connection.
#[derive(Debug)]
enum Link {
    /// The next message needs the scale of `symbol`. A replay cannot ask for it, but a login can.
    LoggingIn { symbol: Option<[u8; 8]> },
    /// No trading day was open at this monotonic time. The FIX session continues, so that the client can request the
    /// reports that it has missed. `is_complete`: the stream was read up to the end of the last day.
    Closed { since_ns: u64, is_complete: bool },
    /// A login checks whether a trading day has opened. `is_complete` is kept from `Closed`.
    Polling { is_complete: bool },
    Up {
        soup: ClientSession,
        received_ns: u64,
        /// The trading session that was open at the login.
        current: Option<[u8; 10]>,
        /// The trading session that the venue has announced as the next one.
        next: Option<[u8; 10]>,
    },
}

#[derive(Debug)]
pub struct Bridge {
    pub session: Session,
    translation: Translation,
    link: Link,
    /// The Logon's number was above the expected one.
    has_skipped_numbers: bool,
}

impl Bridge {
    /// Answers the Logon of an authenticated client. Call [`Self::handle_login`] next.
    pub fn new(state: UserState, logon: &Logon, settings: &Settings, now: Now) -> Self {
        let (state, mut translation) = Translation::split(state, settings, Delay::new(logon));
        let has_skipped_numbers = state.next_numbers().is_some_and(|(inbound, _)| logon.seq_num > inbound);
        let mut session = Session::accept(state, logon, settings, now);
        translation.handle_event(Event::Logon, &mut session.sender, now);
        Self { session, translation, link: Link::LoggingIn { symbol: None }, has_skipped_numbers }
    }

    /// A copy of the user's state, for a checkpoint.
    pub fn state(&self) -> UserState {
        self.translation.state(self.session.state())
    }

    /// The last bytes for the venue.
    pub fn take_last_requests(&mut self) -> Vec<u8> {
        [&std::mem::take(&mut self.translation.requests), &LOGOUT_REQUEST[..]].concat()
    }

    /// The login that the caller must perform. It must not use the previous OUCH connection any more.
    pub fn wanted_login(&self) -> Option<LoginTarget> {
        match self.link {
            Link::LoggingIn { symbol } => Some(LoginTarget::Stream { position: self.translation.position, symbol }),
            Link::Polling { .. } => Some(LoginTarget::NextDay { position: self.translation.position }),
            Link::Closed { .. } | Link::Up { .. } => None,
        }
    }

    /// Whether the OUCH connection of the last login is in use.
    pub fn is_linked(&self) -> bool {
        matches!(self.link, Link::Up { .. })
    }

    /// Continues with the result of the login that [`Self::wanted_login`] asked for. A failure logs the client out.
    pub fn handle_login(&mut self, outcome: LoginOutcome, now: Now) {
        if self.session.sender.ending().is_some() {
            return;
        }
        let text = match outcome {
            LoginOutcome::Accepted(accepted) => return self.follow(accepted, now),
            LoginOutcome::WrongPartition(found) => return self.refuse_partition(found, now),
            LoginOutcome::NotAuthorized => LoginOutcome::NOT_AUTHORIZED,
            LoginOutcome::Unreachable => LoginOutcome::UNREACHABLE,
            LoginOutcome::NotAvailable => return self.handle_no_stream(now),
        };
        self.session.sender.log_out(text, now);
    }

    /// The OUCH connection has ended without End of Session. Unwritten requests are lost like those in flight.
    pub fn handle_link_lost(&mut self, now: Now) {
        self.link = Link::LoggingIn { symbol: None };
        self.handle_event(Event::Disconnect, now);
    }

    /// Handles all complete packets, and returns how many bytes it has consumed. Do not call it while the client is
    /// congested.
    pub fn handle_venue_bytes(&mut self, bytes: &[u8], now: Now) -> usize {
        let mut consumed = 0;
        while self.session.sender.ending().is_none()
            && let Link::Up { soup, received_ns, current, next } = &mut self.link
        {
            let Ok(decoded) = soup.handle_bytes(&bytes[consumed..], now.monotonic_ns) else {
                self.handle_link_lost(now);
                break;
            };
            if decoded.consumed == 0 {
                break;
            }
            consumed += decoded.consumed;
            *received_ns = now.monotonic_ns;
            match decoded.input {
                Some(ServerInput::Sequenced { number, payload }) => self.handle_response(number.0, payload, now),
                Some(ServerInput::Debug(text)) => {
                    if let Some(announced) = parse_next_session(text) {
                        *next = Some(announced);
                    }
                }
                Some(ServerInput::EndOfSession) => {
                    let current = *current;
                    let next = *next;
                    self.handle_end_of_session(current, next, now);
                }
                _ => {}
            }
        }
        consumed
    }

    /// Handles the client's messages, and returns how many bytes it has consumed. Call it in every round, also without
    /// new bytes. The oldest of them may have waited for `backlog_ns`.
    pub fn handle_client_bytes(&mut self, bytes: &[u8], backlog_ns: u64, now: Now) -> usize {
        let client = &self.session.sender;
        if self.translation.orders.is_due(now) && !client.is_congested() && client.ending().is_none() {
            self.handle_event(Event::Poll, now);
        }
        self.translation.delay.backlog_ns = backlog_ns;
        let consumed = self.session.handle_bytes(bytes, &mut self.translation, now);
        if let Link::Closed { since_ns, is_complete } = self.link {
            let interval_ns = if self.translation.orders.has_held() { OPENING_POLL_URGENT_NS } else { OPENING_POLL_NS };
            if now.monotonic_ns >= since_ns + interval_ns {
                self.link = Link::Polling { is_complete };
            }
        }
        consumed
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
        let Link::Up { soup, received_ns, .. } = &mut self.link else {
            return;
        };
        if self.session.sender.is_congested() {
            // The venue's heartbeats are not being read.
            *received_ns = now.monotonic_ns;
        }
        if now.monotonic_ns.saturating_sub(*received_ns) >= VENUE_TIMEOUT_NS {
            self.handle_link_lost(now);
        } else if self.translation.requests.is_empty()
            && soup.poll_timer(now.monotonic_ns) == Some(ClientTimerAction::SendHeartbeat)
        {
            self.translation.requests.extend_from_slice(&CLIENT_HEARTBEAT);
        }
    }

    fn handle_event(&mut self, event: Event, now: Now) {
        self.translation.handle_event(event, &mut self.session.sender, now);
    }

    /// Begins to read the stream of an accepted login. Logs the client out if the state may be another session's.
    fn follow(&mut self, accepted: Accepted, now: Now) {
        let Ok(stream) = accepted.stream(self.translation.position, self.translation.session_id) else {
            // The next logon replaces the state.
            return self.session.sender.log_out("the venue no longer has this session's stream; log on again", now);
        };
        let Accepted { soup, venue, open_orders, .. } = accepted;
        if !self.translation.position.is_known() {
            let end = venue.map(|venue| (venue.session, venue.next_number));
            self.handle_event(Event::Replay(Replay::new(end, open_orders)), now);
        }
        self.handle_event(Event::Login { stream, session_id: venue.and_then(|venue| venue.session_id) }, now);
        if let Link::LoggingIn { symbol: Some(symbol) } = self.link {
            let Some(venue) = venue else { return self.handle_no_stream(now) };
            self.handle_event(Event::Scale(symbol, venue.scale), now);
        }
        let current = venue.map(|venue| venue.session);
        self.link = Link::Up { soup, received_ns: now.monotonic_ns, current, next: None };
    }

    /// Translates one message of the stream, unless the FIX session must end or a scale must be fetched first. In those
    /// cases the position does not advance, so the next login reads the message again.
    fn handle_response(&mut self, number: u64, payload: &[u8], now: Now) {
        let message = Outbound::parse(payload).ok();
        if let Some(message) = &message {
            if let Some(found) = partition_of(message)
                && found != self.translation.settings.partition
            {
                return self.refuse_partition(found, now);
            }
            if self.has_skipped_numbers && self.translation.orders.is_foreign(message) {
                // The client has probably continued at another translator, or this state is from a backup.
                return self.session.require_reset(now);
            }
            if let Some(symbol) = self.translation.orders.missing_scale(message) {
                self.handle_link_lost(now);
                self.link = Link::LoggingIn { symbol: Some(symbol) };
                return;
            }
        }
        self.translation.handle_response(number, message.as_ref(), payload, &mut self.session.sender, now);
    }

    /// Decides where the stream continues after End of Session. `current` and `next` are those of [`Link::Up`].
    fn handle_end_of_session(&mut self, current: Option<[u8; 10]>, next: Option<[u8; 10]>, now: Now) {
        self.handle_link_lost(now);
        let StreamPosition::At { session, is_closed, .. } = self.translation.position else { return };
        if current == Some(session) {
            let is_superseded = !is_closed && next.is_none();
            if is_superseded {
                self.session.sender.log_out("another connection has logged in to the venue as this user", now);
            }
            // The position stays. The next login reads this end again, and learns what follows it and whether messages
            // were lost.
            return;
        }
        match (next, current) {
            (Some(next), _) => self.handle_event(Event::NextSession(next), now),
            // A node announces no successor of a trading session that it has lost. If continuing with the current one
            // skips a trading session, the restatement reveals its fills.
            (None, Some(current)) => self.handle_event(Event::NextSession(current), now),
            (None, None) => self.await_opening(is_closed, now),
        }
    }

    /// Waits for the opening after a login that cannot continue the stream. A client with a position is told that
    /// reports may follow, but not again after each poll.
    fn handle_no_stream(&mut self, now: Now) {
        if let Link::Polling { is_complete } = self.link {
            return self.await_opening(is_complete, now);
        }
        if self.translation.position.is_known() {
            self.handle_event(Event::Postponed, now);
        }
        self.await_opening(false, now);
    }

    fn await_opening(&mut self, is_complete: bool, now: Now) {
        self.link = Link::Closed { since_ns: now.monotonic_ns, is_complete };
        self.handle_event(Event::Closed { is_complete }, now);
    }

    fn refuse_partition(&mut self, found: u8, now: Now) {
        let text = LoginOutcome::wrong_partition(found, self.translation.settings.partition);
        tracing::error!("{text}: correct `gateways` or `partition`");
        self.session.sender.log_out(&text, now);
    }
}

/// The partition in a message's order reference or match number. Without Session Terms, nothing else states it.
fn partition_of(message: &Outbound) -> Option<u8> {
    let id = match message {
        Outbound::Accepted(it) => it.order_reference().0,
        Outbound::OpenOrder(it) => it.values().order_reference.0,
        Outbound::Executed(it) => it.match_number().0,
        _ => return None,
    };
    if id == 0 { None } else { Some((id >> PARTITION_SHIFT) as u8) }
}
