//! The orders and their position in the OUCH stream. Every input passes through the journal, so that it can be
//! replayed.
//!
//! **Invariant:** the position advances together with the reports that a message causes, and they are stored together.
//! So a report is either in the resend buffer or still to come from the venue.

use crate::journal::{self, Kind};
use crate::message::{Frame, Message, Reject, tag};
use crate::orders::{Continuity, Orders, Replay, Stream};
use crate::output::Output;
use crate::session::{Application, Logon, Sender, Session, SessionState, Settings};
use crate::time::Now;
use lockstep_record::event::SystemEventCode;
use lockstep_wire::ouch::Outbound;
use serde::{Deserialize, Serialize};

/// With this much unwritten to the venue, no request is handled.
const REQUESTS_BYTES_MAX: usize = 64 << 10;

/// Everything about a user that outlives a connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UserState {
    pub session: SessionState,
    pub position: StreamPosition,
    pub orders: Orders,
    /// The session id from the Session Terms. It identifies the state's owner, because a user name can move to another
    /// session.
    #[serde(default)]
    pub session_id: Option<u32>,
}

/// Where the OUCH stream resumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum StreamPosition {
    /// A new user: the stream begins at the oldest retained message.
    #[default]
    Unknown,
    /// The user's state was discarded. The stream begins at the oldest retained message, and the client is told of a
    /// gap.
    Lost,
    At {
        session: [u8; 10],
        number: u64,
        /// The end-of-day System Event has arrived, so an End of Session is the regular one.
        is_closed: bool,
        /// The CRC-32C of the message before `number`. It shows that a login has reached the same stream.
        #[serde(default)]
        checksum: Option<u32>,
    },
}

/// The inputs other than requests and responses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Event {
    Logon,
    Replay(Replay),
    /// No trading day is open. `is_complete`: the stream was read up to the end of the last one.
    Closed {
        is_complete: bool,
    },
    /// The rest of the stream can be read only after the opening.
    Postponed,
    Login {
        stream: Stream,
        session_id: Option<u32>,
    },
    Scale([u8; 8], Option<[u8; 2]>),
    NextSession([u8; 10]),
    Disconnect,
    Poll,
}

/// The orders as the session's application.
#[derive(Debug)]
pub struct Translation {
    pub orders: Orders,
    pub position: StreamPosition,
    pub session_id: Option<u32>,
    /// SoupBinTCP packets for the venue.
    pub requests: Vec<u8>,
    pub settings: Settings,
    pub delay: Delay,
}

/// Estimates for how long a request has waited before it was handled. Two bounds must agree: the backlog also has
/// recent requests, and SendingTime depends on the client's clock.
#[derive(Debug, Default)]
pub struct Delay {
    /// For how long the client's input has not been empty.
    pub backlog_ns: u64,
    /// The least difference between the monotonic clock and a SendingTime.
    offset_ns: i128,
}

impl Delay {
    pub fn new(logon: &Logon) -> Self {
        Self { backlog_ns: 0, offset_ns: i128::from(logon.received_ns) - i128::from(logon.sending_ns) }
    }

    /// The estimated waiting time of a request in ns: the smaller of the two bounds.
    fn of(&mut self, message: &Message, now: Now) -> u64 {
        let sending_ns = message.required_timestamp(tag::SENDING_TIME).unwrap_or(0);
        let offset_ns = i128::from(now.monotonic_ns) - i128::from(sending_ns);
        self.offset_ns = self.offset_ns.min(offset_ns);
        (offset_ns - self.offset_ns).min(self.backlog_ns.into()) as u64
    }
}

impl UserState {
    pub fn lost() -> Self {
        Self { position: StreamPosition::Lost, ..Self::default() }
    }

    /// Applies the blocks of a journal that was written with these settings. Also returns whether they were undamaged.
    pub fn replay(self, blocks: &[u8], client: &[u8], settings: &Settings) -> (Self, bool) {
        let (state, mut translation) = Translation::split(self, settings, Delay::default());
        let mut session = Session::detached(state, client, settings);
        let is_intact = journal::read(blocks, |record| {
            let now = Now { unix_ns: record.unix_ns, monotonic_ns: 0 };
            session.replay(record, now);
            let client = &mut session.sender;
            match record.kind {
                Kind::Request => {
                    if let Frame::Message(message) = Frame::split(record.payload) {
                        let _ = translation.handle_request(&message, record.value, client, now);
                    }
                }
                Kind::Response => {
                    let message = Outbound::parse(record.payload).ok();
                    translation.handle_response(record.value, message.as_ref(), record.payload, client, now);
                }
                Kind::Event => {
                    if let Ok(event) = serde_json::from_slice(record.payload) {
                        translation.handle_event(event, client, now);
                    }
                }
                Kind::Stored | Kind::Restart | Kind::Repeat | Kind::Numbers => {}
            }
            translation.requests.clear();
        });
        (translation.state(session.state()), is_intact)
    }

    /// Call this if messages may have been sent that the state does not have.
    pub fn mark_stale(&mut self) {
        self.session.invalidate_numbers();
        self.orders.handle_stale_state();
    }
}

impl Translation {
    pub fn split(state: UserState, settings: &Settings, delay: Delay) -> (SessionState, Self) {
        let UserState { session, position, orders, session_id } = state;
        (session, Self { orders, position, session_id, requests: Vec::new(), settings: settings.clone(), delay })
    }

    pub fn state(&self, session: SessionState) -> UserState {
        UserState { session, position: self.position, orders: self.orders.clone(), session_id: self.session_id }
    }

    /// Journals an event, and applies it.
    pub fn handle_event(&mut self, event: Event, client: &mut Sender, now: Now) {
        client.record(Kind::Event, now, 0, &serde_json::to_vec(&event).expect("it has no map"));
        match event {
            Event::Logon => {
                self.orders.handle_disconnect();
                self.orders.handle_logon();
            }
            Event::Replay(replay) => self.orders.begin_replay(replay),
            Event::Postponed => self.call(client, now, Orders::handle_postponed_stream),
            Event::Closed { is_complete } => {
                self.requests.clear();
                self.call(client, now, |orders, out| orders.handle_closed_day(is_complete, out));
            }
            Event::Login { stream, session_id } => {
                if stream.continuity != Continuity::Resumed || !self.position.is_known() {
                    self.position = StreamPosition::first(stream.session, stream.number);
                }
                if session_id.is_some() {
                    self.session_id = session_id;
                }
                self.call(client, now, |orders, out| orders.handle_login(stream, out));
            }
            Event::Scale(symbol, scale) => self.orders.handle_scale(symbol, scale),
            Event::NextSession(session) => self.position = StreamPosition::first(session, 1),
            Event::Disconnect => {
                self.requests.clear();
                self.orders.handle_disconnect();
            }
            Event::Poll => self.call(client, now, Orders::poll),
        }
    }

    /// Journals and applies a message of the stream, and advances the position. `message` is `None` for a type of a
    /// later release. Those are sent only on request.
    pub fn handle_response(
        &mut self,
        number: u64,
        message: Option<&Outbound>,
        payload: &[u8],
        client: &mut Sender,
        now: Now,
    ) {
        client.record(Kind::Response, now, number, payload);
        if let StreamPosition::At { number: next, is_closed, checksum, .. } = &mut self.position {
            *next = number.wrapping_add(1);
            *checksum = Some(crc32c::crc32c(payload));
            if let Some(Outbound::SystemEvent(event)) = message
                && event.code() == SystemEventCode::EndOfDay as u8
            {
                *is_closed = true;
            }
        }
        if let Some(message) = message {
            self.call(client, now, |orders, out| orders.handle_response(number, message, payload, out));
        }
    }

    fn handle_request(
        &mut self,
        message: &Message,
        waited_ns: u64,
        client: &mut Sender,
        now: Now,
    ) -> Result<(), Reject> {
        self.call(client, now, |orders, out| {
            out.waited_ns = waited_ns;
            orders.handle_request(message, out)
        })
    }

    fn call<T>(&mut self, client: &mut Sender, now: Now, call: impl FnOnce(&mut Orders, &mut Output) -> T) -> T {
        let out = &mut Output {
            client,
            requests: &mut self.requests,
            now,
            stale_after_ns: self.settings.stale_after_ns,
            partition: self.settings.partition,
            waited_ns: 0,
            is_possible_resend: false,
            sends_only_fills: false,
        };
        call(&mut self.orders, out)
    }
}

impl StreamPosition {
    /// Whether there is a message at which to resume. Without one, all retained streams are replayed.
    pub fn is_known(self) -> bool {
        matches!(self, Self::At { .. })
    }

    /// The position before any message of a newly opened stream has been read.
    fn first(session: [u8; 10], number: u64) -> Self {
        Self::At { session, number, is_closed: false, checksum: None }
    }
}

impl Application for Translation {
    fn is_ready(&self) -> bool {
        self.requests.len() < REQUESTS_BYTES_MAX && !self.orders.is_holding()
    }

    fn is_replaying(&self) -> bool {
        self.orders.is_replaying()
    }

    fn has_unanswered(&self) -> bool {
        self.orders.has_unanswered()
    }

    fn handle_message(&mut self, message: &Message, client: &mut Sender, now: Now) -> Result<(), Reject> {
        let waited_ns = self.delay.of(message, now);
        self.handle_request(message, waited_ns, client, now)
    }
}
