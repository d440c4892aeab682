//! Runs many sessions on one network driver and one thread.
//!
//! It owns the driver, the connections and the time source. [`Session`] implements the protocol.

use crate::clock::{Clock, TimeSource};
use crate::nodes::Nodes;
use crate::session::{REQUEST_FRAME_LENGTH_MAX, Session, SessionEnd, SessionEvent};
use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId, NetError};
use lockstep_record::StreamNumber;
use lockstep_wire::ouch::INBOUND_LENGTH_MAX;
use lockstep_wire::soup::{
    CLIENT_HEARTBEAT, ClientTimerAction, ClientTiming, FRAME_HEADER_LENGTH, LOGIN_REQUEST_FRAME_LENGTH, LOGOUT_REQUEST,
    Login, reject_code,
};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use thiserror::Error;

/// Interval between checks of a session's timers, in ns: well below the heartbeat interval, but
/// long enough to be cheap.
const TIMER_INTERVAL_NS: u64 = 50_000_000;
/// Number of sessions whose timers are checked in one step. A thousand heartbeats at once would delay the measured
/// sessions.
const TIMER_SCAN: usize = 8;
/// The pause before a session that follows the leader reconnects, in ns.
const RECONNECT_PAUSE_NS: u64 = 5_000_000;
/// Such a session gives up after this time without a login, in ns.
const FAILOVER_NS_MAX: u64 = 30_000_000_000;
/// Maximum number of sessions in one client: the connection capacity of a driver.
pub const SESSIONS_MAX: usize = 10_000;

/// Callbacks invoked during [`Client::poll`]. `session` is the index returned by [`Client::add`].
pub trait Listener {
    /// Called before [`Self::logged_in`] with the trading session name from Login Accepted.
    /// Sequence numbers are relative to that session.
    fn day(&mut self, _session: usize, _name: &[u8; 10]) {}
    /// The login was accepted; `number` is that of the next sequenced message.
    fn logged_in(&mut self, session: usize, number: StreamNumber);
    /// One sequenced message. `now_ns` is the time when its bytes were read from the driver.
    fn response(&mut self, session: usize, number: StreamNumber, payload: &[u8], now_ns: u64);
    /// The session's connection has ended, and the client does not reconnect it.
    fn ended(&mut self, session: usize, why: SessionEnd);
    /// The session's connection has ended, and the client reconnects it: see [`Client::follow_leader`]. Requests
    /// without a response are in doubt.
    fn reconnecting(&mut self, _session: usize, _why: SessionEnd) {}
}

/// Why a message could not be queued. Nothing was queued.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum SendError {
    /// The session has no connection, or its login is not yet accepted.
    #[error("session {session} is not logged in")]
    NotLoggedIn {
        /// The index from [`Client::add`].
        session: usize,
    },
    /// Back pressure: retry after [`Client::flush`] and [`Client::poll`].
    #[error("session {session}: the send buffer is full; poll and try again")]
    Full {
        /// The index from [`Client::add`].
        session: usize,
    },
    /// The message exceeds [`INBOUND_LENGTH_MAX`].
    #[error("session {session}: a message of {length} bytes exceeds the limit of {INBOUND_LENGTH_MAX}")]
    TooLong {
        /// The index from [`Client::add`].
        session: usize,
        /// The message's length in bytes.
        length: usize,
    },
}

/// A session and its connection, if it has one.
struct Entry {
    session: Session,
    connection: Option<ConnectionId>,
    /// Why the session closed its connection. Reported to the listener when the driver confirms the
    /// close.
    end: Option<SessionEnd>,
    /// Whether reading is paused, which suspends the session's timers.
    reading_paused: bool,
    /// The address of the last connection. `None` once the caller has ended it.
    address: Option<SocketAddr>,
    /// When the search for the leader began. `None` after a login.
    searching_since_ns: Option<u64>,
}

struct Sessions<C> {
    entries: Vec<Entry>,
    /// Session by the driver's connection slot.
    by_slot: Vec<u32>,
    clock: C,
    /// Empty unless sessions follow the leader.
    nodes: Nodes,
    /// The sessions to reconnect, and when.
    reconnects: VecDeque<(usize, u64)>,
}

impl<C: TimeSource> Sessions<C> {
    /// Schedules a new connection if another node, or the same one later, may accept the session. Returns whether it
    /// did.
    fn fail_over(&mut self, session: usize, why: SessionEnd) -> bool {
        let entry = &mut self.entries[session];
        let now_ns = self.clock.now_ns();
        let redirect = entry.session.redirect();
        let may_help = match why {
            SessionEnd::LoginRejected(reject_code::SESSION_NOT_AVAILABLE) => {
                redirect.is_some() && self.nodes.count() > 0
            }
            SessionEnd::ConnectFailed(_) | SessionEnd::Closed(_) | SessionEnd::TimedOut => self.nodes.count() > 1,
            _ => false,
        };
        let since_ns = entry.searching_since_ns.take().unwrap_or(now_ns);
        let Some(address) = entry.address.filter(|_| may_help && now_ns - since_ns < FAILOVER_NS_MAX) else {
            return false;
        };
        self.nodes.handle_failure(address, redirect);
        entry.searching_since_ns = Some(since_ns);
        self.reconnects.push_back((session, now_ns + RECONNECT_PAUSE_NS));
        true
    }
}

const NO_SESSION: u32 = u32::MAX;

/// OUCH sessions on one driver. Methods that take a session index panic unless [`Client::add`]
/// returned it.
#[allow(missing_debug_implementations)]
pub struct Client<D, C = Clock> {
    driver: D,
    sessions: Sessions<C>,
    timers_due_ns: u64,
    /// The next session whose timers are checked.
    timer_session: usize,
}

impl<D: Driver, C: TimeSource> Client<D, C> {
    /// Creates a client without sessions.
    pub fn new(driver: D, clock: C) -> Self {
        Self {
            driver,
            sessions: Sessions {
                entries: Vec::new(),
                by_slot: Vec::new(),
                clock,
                nodes: Nodes::default(),
                reconnects: VecDeque::new(),
            },
            timers_due_ns: 0,
            timer_session: 0,
        }
    }

    /// A copy of the time source, for timestamps comparable with those passed to the [`Listener`].
    pub fn clock(&self) -> C
    where
        C: Copy,
    {
        self.sessions.clock
    }

    /// The time source's current time.
    #[inline]
    pub fn now_ns(&self) -> u64 {
        self.sessions.clock.now_ns()
    }

    /// The underlying driver.
    pub fn driver(&self) -> &D {
        &self.driver
    }

    /// Number of added sessions, connected or not. Their indices are `0..session_count()`.
    pub fn session_count(&self) -> usize {
        self.sessions.entries.len()
    }

    /// Adds a session and returns its index. `login.number` is as in SoupBinTCP: 0 = new messages only.
    ///
    /// Panics if there are more than `SESSIONS_MAX` sessions.
    pub fn add(&mut self, login: Login) -> usize {
        let entries = &mut self.sessions.entries;
        assert!(entries.len() < SESSIONS_MAX);
        entries.push(Entry {
            session: Session::new(login, ClientTiming::default()),
            connection: None,
            end: None,
            reading_paused: false,
            address: None,
            searching_since_ns: None,
        });
        entries.len() - 1
    }

    /// Makes sessions follow the leader of the cluster with these client addresses. An empty list, the default, turns
    /// that off.
    ///
    /// A redirected session connects to the named leader, even if it is not listed; resolving its host name blocks. If
    /// more than one node is known, a session whose connection fails tries the next. It gives up after 30 s without a
    /// login.
    pub fn follow_leader(&mut self, nodes: &[SocketAddr]) {
        self.sessions.nodes = Nodes::new(nodes);
    }

    /// The node that is believed to be the leader. `None` unless sessions follow it.
    pub fn leader(&self) -> Option<SocketAddr> {
        self.sessions.nodes.leader()
    }

    /// Starts connecting and logging in. The first login requests the number given to `add`, later
    /// ones the next missing message. Does nothing if the session has a connection. An asynchronous
    /// failure is reported as [`SessionEnd::ConnectFailed`].
    pub fn connect(&mut self, session: usize, address: SocketAddr) -> Result<(), NetError> {
        if self.sessions.entries[session].connection.is_some() {
            return Ok(());
        }
        let connection = self.driver.connect(address)?;
        let slot = connection.slot() as usize;
        let by_slot = &mut self.sessions.by_slot;
        by_slot.resize(by_slot.len().max(slot + 1), NO_SESSION);
        by_slot[slot] = u32::try_from(session).unwrap_or(NO_SESSION);
        let now_ns = self.sessions.clock.now_ns();
        let entry = &mut self.sessions.entries[session];
        (entry.connection, entry.address) = (Some(connection), Some(address));
        entry.session.begin(now_ns);
        entry.end = None;
        entry.reading_paused = false;
        Ok(())
    }

    /// Makes the next connection begin at message `number` of the day.
    pub fn rewind(&mut self, session: usize, number: u64) {
        self.sessions.entries[session].session.rewind(number);
    }

    /// After [`SessionEnd::Trimmed`]: connects again as in [`Session::skip_trimmed`], unless the
    /// caller has ended the session.
    pub fn skip_trimmed(&mut self, session: usize, first_available: u64) -> Result<(), NetError> {
        let entry = &mut self.sessions.entries[session];
        entry.session.skip_trimmed(first_available);
        entry.address.map_or(Ok(()), |address| self.connect(session, address))
    }

    /// Makes the next login request this trading session; spaces = the current one. The venue also
    /// serves earlier sessions while it retains them.
    pub fn follow_session(&mut self, session: usize, day: [u8; 10]) {
        self.sessions.entries[session].session.follow_session(day);
    }

    /// Returns whether the current connection has received Login Accepted and has not ended.
    pub fn is_logged_in(&self, session: usize) -> bool {
        self.sessions.entries[session].session.is_logged_in()
    }

    /// True from [`Self::connect`] until the listener's `ended` is called.
    pub fn is_connected(&self, session: usize) -> bool {
        let entry = &self.sessions.entries[session];
        entry.connection.is_some() || entry.searching_since_ns.is_some()
    }

    /// Number of the next sequenced message of the session; 0 before its first login.
    pub fn next_number(&self, session: usize) -> u64 {
        self.sessions.entries[session].session.next_number()
    }

    /// Maximum message length that `send` would currently accept; 0 unless logged in.
    pub fn send_capacity(&mut self, session: usize) -> usize {
        let entry = &self.sessions.entries[session];
        match entry.connection.filter(|_| entry.session.is_logged_in()) {
            Some(connection) => self.driver.send_capacity(connection).saturating_sub(FRAME_HEADER_LENGTH),
            None => 0,
        }
    }

    /// Queues one OUCH message. The next `flush` sends it. `now_ns` is used for heartbeats.
    #[inline]
    pub fn send(&mut self, session: usize, message: &[u8], now_ns: u64) -> Result<(), SendError> {
        let entry = &mut self.sessions.entries[session];
        let Some(connection) = entry.connection.filter(|_| entry.session.is_logged_in()) else {
            return Err(SendError::NotLoggedIn { session });
        };
        let length = message.len();
        if length > INBOUND_LENGTH_MAX {
            return Err(SendError::TooLong { session, length });
        }
        let mut frame = [0; REQUEST_FRAME_LENGTH_MAX];
        let length = Session::encode(message, &mut frame);
        if self.driver.send_capacity(connection) < length {
            return Err(SendError::Full { session });
        }
        let sent = self.driver.send(connection, &frame[..length]);
        debug_assert!(sent == length);
        entry.session.handle_sent(now_ns);
        Ok(())
    }

    /// Sends what is queued, then logs out and closes.
    pub fn log_out(&mut self, session: usize) {
        self.sessions.entries[session].address = None;
        if let Some(connection) = self.sessions.entries[session].connection {
            self.driver.send(connection, &LOGOUT_REQUEST);
            self.driver.close(connection, Close::AfterFlush);
        }
    }

    /// Logs out every session and flushes.
    pub fn log_out_all<L: Listener>(&mut self, listener: &mut L) {
        for session in 0..self.session_count() {
            self.log_out(session);
        }
        self.flush();
        self.poll(listener);
    }

    /// Stops reading from this connection, like a client that hangs.
    pub fn pause_reading(&mut self, session: usize) {
        let entry = &mut self.sessions.entries[session];
        if let Some(connection) = entry.connection {
            entry.reading_paused = true;
            self.driver.pause(connection);
        }
    }

    /// Closes the connection without a logout, as a crash would.
    pub fn cut(&mut self, session: usize) {
        self.sessions.entries[session].address = None;
        if let Some(connection) = self.sessions.entries[session].connection {
            self.driver.close(connection, Close::Now);
        }
    }

    /// Runs one duty cycle, without flushing. Returns the work count.
    #[inline]
    pub fn poll<L: Listener>(&mut self, listener: &mut L) -> usize {
        let mut adapter = Adapter { sessions: &mut self.sessions, listener };
        let work = self.driver.poll(&mut adapter);
        if !self.sessions.reconnects.is_empty() {
            self.reconnect(listener);
        }
        work + self.poll_timers()
    }

    /// Connects the sessions whose pause is over to the presumed leader.
    #[cold]
    fn reconnect(&mut self, listener: &mut impl Listener) {
        let now_ns = self.now_ns();
        while let Some(&(session, due_ns)) = self.sessions.reconnects.front()
            && due_ns <= now_ns
        {
            self.sessions.reconnects.pop_front();
            let entry = &self.sessions.entries[session];
            if entry.connection.is_some() {
                continue;
            }
            let why = match entry.address.and(self.leader()) {
                None => SessionEnd::Closed(CloseReason::Local),
                Some(leader) if self.connect(session, leader).is_ok() => continue,
                Some(leader) => {
                    let entry = &mut self.sessions.entries[session];
                    entry.address = Some(leader);
                    entry.session.begin(now_ns);
                    SessionEnd::ConnectFailed(io::ErrorKind::Other)
                }
            };
            if !self.sessions.fail_over(session, why) {
                listener.ended(session, why);
            }
        }
    }

    /// Passes everything queued to the kernel.
    #[inline]
    pub fn flush(&mut self) {
        self.driver.flush();
    }

    /// Flushes, then blocks until something may have arrived, or until `at_most` has passed.
    pub fn wait(&mut self, mut at_most: Duration) {
        if !self.sessions.reconnects.is_empty() {
            at_most = at_most.min(Duration::from_nanos(RECONNECT_PAUSE_NS));
        }
        self.driver.wait(at_most);
    }

    fn poll_timers(&mut self) -> usize {
        let now_ns = self.sessions.clock.now_ns();
        if now_ns < self.timers_due_ns {
            return 0;
        }
        let entries = &mut self.sessions.entries;
        let steps = entries.len().div_ceil(TIMER_SCAN).max(1) as u64;
        self.timers_due_ns = now_ns + TIMER_INTERVAL_NS / steps;
        let from = self.timer_session;
        let to = (from + TIMER_SCAN).min(entries.len());
        self.timer_session = if to < entries.len() { to } else { 0 };
        for entry in &mut entries[from..to] {
            let Some(connection) = entry.connection.filter(|_| !entry.reading_paused) else {
                continue;
            };
            match entry.session.poll_timer(now_ns) {
                Some(ClientTimerAction::SendHeartbeat) => {
                    // A full buffer means that data is in flight, which serves as a heartbeat.
                    if self.driver.send_capacity(connection) >= CLIENT_HEARTBEAT.len() {
                        self.driver.send(connection, &CLIENT_HEARTBEAT);
                    }
                    entry.session.handle_sent(now_ns);
                }
                Some(ClientTimerAction::ServerTimedOut) => {
                    entry.end = Some(SessionEnd::TimedOut);
                    self.driver.close(connection, Close::Now);
                }
                None => {}
            }
        }
        0
    }
}

struct Adapter<'a, L, C> {
    sessions: &'a mut Sessions<C>,
    listener: &'a mut L,
}

impl<L: Listener, C: TimeSource> Adapter<'_, L, C> {
    /// The session of a live connection.
    fn find(&self, connection: ConnectionId) -> Option<usize> {
        let index = *self.sessions.by_slot.get(connection.slot() as usize)? as usize;
        let entry = self.sessions.entries.get(index)?;
        (entry.connection == Some(connection)).then_some(index)
    }

    fn end(&mut self, connection: ConnectionId, why: SessionEnd) {
        let Some(index) = self.find(connection) else {
            return;
        };
        let entry = &mut self.sessions.entries[index];
        entry.connection = None;
        entry.session.end();
        let why = entry.end.take().unwrap_or(why);
        if self.sessions.fail_over(index, why) {
            self.listener.reconnecting(index, why);
        } else {
            self.listener.ended(index, why);
        }
    }

    /// Decodes complete packets from `bytes` and passes them to the listener. Returns the number of
    /// bytes consumed.
    #[inline]
    fn take(&mut self, index: usize, bytes: &[u8], now_ns: u64) -> Result<usize, SessionEnd> {
        let entry = &mut self.sessions.entries[index];
        let mut at = 0;
        loop {
            let (consumed, event) = entry.session.handle_bytes(&bytes[at..], now_ns)?;
            at += consumed;
            match event {
                Some(SessionEvent::Message { number, payload }) => {
                    self.listener.response(index, number, payload, now_ns);
                }
                Some(SessionEvent::LoggedIn { day, number }) => {
                    entry.searching_since_ns = None;
                    self.listener.day(index, &day);
                    self.listener.logged_in(index, number);
                }
                None => {}
            }
            if consumed == 0 || at == bytes.len() {
                return Ok(at);
            }
        }
    }
}

impl<L: Listener, C: TimeSource> Handler for Adapter<'_, L, C> {
    fn accepted(&mut self, connections: &mut Connections, _: ListenerId, connection: ConnectionId, _: SocketAddr) {
        // A client does not accept connections.
        connections.close(connection, Close::Now);
    }

    fn connected(
        &mut self,
        connections: &mut Connections,
        connection: ConnectionId,
        result: Result<(), io::ErrorKind>,
    ) {
        if let Err(kind) = result {
            return self.end(connection, SessionEnd::ConnectFailed(kind));
        }
        let Some(index) = self.find(connection) else {
            return connections.close(connection, Close::Now);
        };
        let now_ns = self.sessions.clock.now_ns();
        let session = &mut self.sessions.entries[index].session;
        let mut request = [0; LOGIN_REQUEST_FRAME_LENGTH];
        if let Some(length) = session.log_in(now_ns, &mut request) {
            connections.send(connection, &request[..length]);
        }
    }

    #[inline]
    fn received(&mut self, connections: &mut Connections, connection: ConnectionId, bytes: &[u8]) -> usize {
        let Some(index) = self.find(connection) else {
            return bytes.len();
        };
        let now_ns = self.sessions.clock.now_ns();
        self.take(index, bytes, now_ns).unwrap_or_else(|end| {
            let entry = &mut self.sessions.entries[index];
            entry.end = Some(end);
            entry.session.end();
            connections.close(connection, Close::Now);
            bytes.len()
        })
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, connection: ConnectionId, why: CloseReason) {
        self.end(connection, SessionEnd::Closed(why));
    }
}
