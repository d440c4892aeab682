//! Order entry: turns client input into command records, and sends the sequenced messages back.
//!
//! It makes no trading decisions. It originates only unsequenced messages: login responses,
//! heartbeats, End of Session and Debug packets. Input that it cannot forward stays unread, so TCP
//! applies backpressure. Messages that a client does not read wait in its stream file.
//! [`OrderEntry`] is a plain state machine over [`Out`]; [`OrderEntryAgent`] owns the network
//! driver.
//!
//! **Invariant:** the only packet types that it originates are `A`, `J`, `H`, `Z` and `+`.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod agent;
mod client_log;
mod counters;
mod delivery;
pub mod eviction;
mod gateway;
mod history;
#[cfg(debug_assertions)]
mod injected;
mod intake;
mod latency;
mod limits;
mod login;
mod network;
pub mod passwords;
mod proxy;
mod redirect;
mod replay;
mod rolled;
#[cfg(test)]
mod tests;

pub use agent::{OrderEntryAgent, OrderEntrySetup};
pub use gateway::watch::Gateways;
pub use limits::logins::{Allowance, LoginLimits};
use lockstep_config::{LoginsConfig, SPARE_CONNECTIONS};
use lockstep_storage::streams::StreamSource;
pub use network::{MemoryHost, Network, Sockets};
pub use redirect::Redirector;

use crate::passwords::Verifier;
use client_log::ClientLog;
use counters::OrderEntryCounters;
use gateway::link::{Link, Origin};
use history::Readers;
use latency::LatencyRecorder;
use limits::rate_limit::RateLimiter;
use limits::turns::Turns;
use limits::window::Window;
use lockstep_config::AddressRange;
use lockstep_net::ConnectionId;
use lockstep_pipeline::status::batch_times::BatchTimes;
use lockstep_record::command::{Disconnect, DisconnectReason, Login};
use lockstep_record::{ConnectionEpoch, Gateway as GatewayId, RecordWriter, SessionId, Source, StreamNumber};
use lockstep_runtime::counters::Counters;
use lockstep_runtime::event_log::DisconnectCause;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::keyed_hash::KeyedHash;
use lockstep_runtime::ring;
use lockstep_storage::streams::StreamHistory;
use lockstep_wire::soup::{Password, ServerSession, TimerAction, Timing, User};
pub use proxy::Prelude;
use replay::{Recent, ReplayBuffers};
use rolled::PastReads;
use std::collections::VecDeque;
use std::net::SocketAddr;
use zeroize::Zeroizing;

/// The operations that order entry performs on connections. The driver implements them.
pub trait Out {
    /// Sends all of `bytes`, or nothing if they do not fit into the connection's send buffer.
    fn send_all(&mut self, connection: ConnectionId, bytes: &[u8]) -> bool;
    fn send_capacity(&self, connection: ConnectionId) -> usize;
    /// Number of bytes in the send buffer that the kernel has not accepted yet.
    fn send_pending(&self, connection: ConnectionId) -> usize;
    fn pause(&mut self, connection: ConnectionId);
    /// Stops reading, but calls [`OrderEntry::handle_left`] if the client disconnects.
    fn hold(&mut self, connection: ConnectionId);
    /// Resumes reading. Unconsumed bytes are offered again.
    fn resume(&mut self, connection: ConnectionId);
    /// Requests a call of [`OrderEntry::handle_sendable`] when half of the send buffer is free.
    fn notify_when_sendable(&mut self, connection: ConnectionId);
    /// Closes the connection when everything in the send buffer has been sent.
    fn close_after_flush(&mut self, connection: ConnectionId);
    fn close_now(&mut self, connection: ConnectionId);
    /// Reports a successful login, which exempts the connection from the accept rate limit.
    fn refund_accept(&mut self);
    /// Accepts no new connection while `is_held`. Clients wait in the listen backlog.
    fn suspend_accepts(&mut self, is_held: bool);
    /// Allows kernel bypass for a connection of this session. Does nothing if the bypass is off.
    fn allow_bypass(&mut self, connection: ConnectionId, session: SessionId);
}

fn slot_of(id: ConnectionId) -> usize {
    id.slot() as usize
}

/// One connection, indexed by the driver's slot.
#[derive(Debug)]
struct Connection {
    id: ConnectionId,
    /// Increases with each new connection.
    number: u64,
    accepted_ns: u64,
    /// The client's address: from a proxy's header, or from the socket.
    peer: SocketAddr,
    prelude: Prelude,
    origin: Origin,
    /// Set for a connection from a gateway, by its hello.
    link: Option<Link>,
    soup: ServerSession,
    /// Set when the login was accepted.
    session: SessionId,
    epoch: ConnectionEpoch,
    /// Number of the next message to send to this client.
    next_to_send: u64,
    /// True if `next_to_send` is older than the messages in the egress ring. The client is then
    /// served from the stream file.
    lagging: bool,
    /// True if the connection lags and its send buffer is full. It is retried when space frees up.
    is_send_blocked: bool,
    /// True if the day is over. The client gets `Z` when everything has been sent.
    ending: bool,
    closing: Closing,
    /// Set once the client has finished sending. Its logout follows all its orders into the log.
    leaving: Option<DisconnectCause>,
    paused: bool,
    /// The time until which its requests and executions so far have consumed its rate limit (monotonic ns, see
    /// `rate_limit.rs`).
    paid_until_ns: u64,
    window: Window,
    /// The requests that are left of its turn, which it may write during an overload.
    turn_requests: u32,
    /// When its unconsumed requests were received, if they wait for its turn or its window (monotonic ns).
    stalled_since_ns: Option<u64>,
    /// The login while it is being verified and committed.
    login: Option<PendingLogin>,
    /// The user's session, set once the password is verified.
    verified: SessionId,
    /// See [`Credential::other_user_until`](passwords::Credential::other_user_until). Set with `verified`.
    other_user_until: u32,
    /// When stored messages may be requested for it (monotonic ns); `u64::MAX` while a request is pending.
    read_due_ns: u64,
    /// Its newest messages, if it lags by a little.
    recent: Option<Box<Recent>>,
}

/// How the driver was instructed to close a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Closing {
    No,
    /// The connection has ended, and its socket waits to be closed in `OrderEntry::orphans`.
    Queued,
    /// When everything has been sent and the client has shut down its side, or after a timeout.
    AfterFlush,
    Now,
}

#[derive(Debug)]
struct PendingLogin {
    /// The record that is written if the password is correct.
    body: Login,
    user: User,
    password: Zeroizing<Password>,
    /// True if there were too many failures before this login.
    is_limited: bool,
    /// The same if the user turns out to be an API key.
    is_limited_as_key: bool,
    /// [`Credential::sequence`](passwords::Credential::sequence) of the credential against which the password was
    /// verified.
    credential_sequence: u64,
}

/// The fields of a `Control::LoginAccepted` for one of this node's connections.
#[derive(Debug)]
struct AcceptedLogin {
    id: ConnectionId,
    session: SessionId,
    epoch: ConnectionEpoch,
    first: StreamNumber,
    next: StreamNumber,
    session_name: [u8; 10],
}

/// Per-session delivery state.
#[derive(Clone, Copy, Debug, Default)]
struct SessionEntry {
    /// Slot of the logged-in connection.
    slot: Option<u32>,
    /// Number after the newest message on the egress ring. Each login sets it.
    next_number: u64,
    /// True if its latest Login record came through a gateway.
    is_login_linked: bool,
}

/// A record that could not be written to the ingress ring yet. These are retried in order.
#[derive(Clone, Copy, Debug)]
enum Waiting {
    Login(ConnectionId, SessionId),
    Resume(ConnectionId),
    Logout(ConnectionId, SessionId, ConnectionEpoch),
    Disconnect(ConnectionId, SessionId, ConnectionEpoch, DisconnectReason),
}

impl Waiting {
    /// The end of a connection that a suppressed leader has dropped. Its client gets a grace period.
    fn dropped(id: ConnectionId, session: SessionId, epoch: ConnectionEpoch, is_link: bool) -> Self {
        let why = if is_link { DisconnectReason::LinkLost } else { DisconnectReason::Suppressed };
        Self::Disconnect(id, session, epoch, why)
    }
}

/// Most bytes copied from a stream file in one step for one connection.
const REPLAY_CHUNK: usize = 32 << 10;
/// Most connections that get a broadcast in one duty cycle, and most whose timers fire. Each costs the kernel a send,
/// during which an engine on the same thread cannot match.
const SENDS_MAX: usize = 64;
/// Most sockets of a lost gateway that are closed in one duty cycle. Each costs the kernel about 10 µs.
const CLOSES_MAX: usize = 32;
/// Number of connections whose timers are checked in one step.
const TIMER_SCAN: usize = 32;
/// Every connection's timers are checked once in this period.
const TIMER_PERIOD_NS: u64 = 100_000_000;

/// The state of all client connections. It performs no network I/O itself.
#[derive(Debug)]
pub struct OrderEntry<S> {
    id: GatewayId,
    timing: Timing,
    now_ns: u64,
    /// Start of the previous duty cycle. All input sent before then has been read, so idle timeouts
    /// are measured up to this time: no client is closed because the venue has not read its input
    /// yet.
    read_ns: u64,
    /// The last clock reading before the driver is polled: the receive time of new requests.
    polled_ns: u64,
    /// [`Status::term_tag`](lockstep_pipeline::status::Status::term_tag) in this duty cycle.
    term_tag: u32,
    connections: Vec<Option<Connection>>,
    /// Above this number, unauthenticated connections are evicted, or new ones are refused.
    connections_max: usize,
    /// When to retry eviction, if a new connection is waiting for a slot.
    eviction_due_ns: Option<u64>,
    open: usize,
    accepted: u64,
    proxies: Vec<AddressRange>,
    /// Keyed hash that groups networks for eviction.
    hash: KeyedHash,
    /// By session id. It includes every session that has logged in here.
    sessions: Vec<SessionEntry>,
    ingress: ring::Producer,
    egress: ring::Consumer,
    verifier: Verifier,
    limits: LoginLimits,
    client_log: ClientLog,
    waiting: VecDeque<Waiting>,
    /// The last term tag, and the records that are still needed if this node serves in that term again.
    suspended: (u32, Vec<Waiting>),
    /// Logins not yet passed to the password workers. They have their own queue, so that a flood of
    /// them delays nothing else.
    unverified: VecDeque<ConnectionId>,
    /// Logins waiting for the cluster to have a leader, with their deadlines (monotonic ns).
    awaiting_leader: VecDeque<(ConnectionId, u64)>,
    turns: Turns,
    rate_limiter: RateLimiter,
    /// The responses to all frames of the ingress ring before this one have been delivered.
    answered: u64,
    /// Connections paused because their window is full, each until `answered` reaches its frame, and since when. The
    /// frames ascend.
    awaiting_window: VecDeque<(ConnectionId, u64, u64)>,
    /// Slots of lagging connections that have send buffer space, in round-robin order.
    lagging: VecDeque<u32>,
    /// Number of lagging connections whose send buffer is full.
    lagging_blocked: usize,
    streams: S,
    earlier: Readers,
    past: PastReads,
    replay_buffers: ReplayBuffers,
    timer_slot: usize,
    timer_due_ns: u64,
    accepting: bool,
    /// True if the day's streams have had their last message.
    day_over: bool,
    /// Redirects clients while another node leads; `None` on a standalone node.
    redirector: Option<Redirector>,
    gateways: Gateways,
    /// Links that have ended with their gateway, and whose sockets are still open.
    orphans: VecDeque<ConnectionId>,
    latency: LatencyRecorder,
    counters: OrderEntryCounters,
}

/// The parts from which [`OrderEntry`] is built.
#[derive(Debug)]
pub struct OrderEntryParts<S> {
    pub timing: Timing,
    /// The driver accepts [`SPARE_CONNECTIONS`] more.
    pub connections_max: usize,
    /// Most requests read from one connection per second. 0: no limit.
    pub requests_max: u32,
    /// Trusted proxies, whose connections begin with a header of the PROXY protocol.
    pub proxies: Vec<AddressRange>,
    /// The highest session id for which tables are allocated in advance. They grow when a higher one logs in.
    pub sessions_max: u32,
    /// True if no day is open. The last day's streams can still be read.
    pub day_over: bool,
    pub ingress: ring::Producer,
    pub egress: ring::Consumer,
    pub verifier: Verifier,
    pub logins: LoginsConfig,
    pub streams: S,
    pub history: StreamHistory,
    /// Number of connections that may read earlier days at the same time.
    pub earlier_readers_max: usize,
    /// Keyed hash for addresses and networks in tables of fixed size.
    pub hash: KeyedHash,
    /// `None` on a standalone node.
    pub redirector: Option<Redirector>,
    pub gateways: Gateways,
}

/// The id that order entry puts in its records. It is derived from the leader's term, so that no
/// other node, and no later run of this one, mistakes a record's connection for its own.
fn gateway_id(term_tag: u32) -> GatewayId {
    match term_tag {
        0 => GatewayId(0),
        tag => GatewayId((1 + (tag - 1) % u32::from(u16::MAX)) as u16),
    }
}

impl<S: StreamSource> OrderEntry<S> {
    pub fn new(parts: OrderEntryParts<S>, counters: &Counters) -> Self {
        let users_max = parts.sessions_max as usize + 1;
        let slots = parts.connections_max + SPARE_CONNECTIONS as usize;
        Self {
            id: gateway_id(0),
            timing: parts.timing,
            now_ns: 0,
            read_ns: 0,
            polled_ns: 0,
            term_tag: 0,
            connections: (0..slots).map(|_| None).collect(),
            connections_max: parts.connections_max,
            eviction_due_ns: None,
            open: 0,
            accepted: 0,
            proxies: parts.proxies,
            hash: parts.hash,
            sessions: vec![SessionEntry::default(); users_max],
            ingress: parts.ingress,
            egress: parts.egress,
            verifier: parts.verifier,
            limits: LoginLimits::new(parts.logins, users_max, parts.hash),
            client_log: ClientLog::new(),
            waiting: VecDeque::with_capacity(3 * slots),
            suspended: (0, Vec::new()),
            unverified: VecDeque::with_capacity(2 * slots),
            awaiting_leader: VecDeque::with_capacity(match parts.redirector {
                Some(_) => 2 * slots,
                None => 0,
            }),
            turns: Turns::new(slots),
            rate_limiter: RateLimiter::new(parts.requests_max, slots),
            answered: 0,
            awaiting_window: VecDeque::with_capacity(2 * slots),
            lagging: VecDeque::with_capacity(2 * slots),
            lagging_blocked: 0,
            streams: parts.streams,
            earlier: Readers::new(parts.history, parts.earlier_readers_max),
            past: PastReads::new(slots),
            replay_buffers: ReplayBuffers::new(),
            timer_slot: 0,
            timer_due_ns: 0,
            accepting: true,
            day_over: parts.day_over,
            redirector: parts.redirector,
            gateways: parts.gateways,
            orphans: VecDeque::with_capacity(slots),
            latency: LatencyRecorder::new(counters),
            counters: OrderEntryCounters::new(counters),
        }
    }

    /// One duty cycle without the driver's part: password verdicts, retries, egress ring, replays,
    /// timers.
    pub fn do_work(&mut self, now_ns: u64, out: &mut impl Out) -> Result<usize, Fatal> {
        self.read_ns = std::mem::replace(&mut self.now_ns, now_ns);
        let mut work = self.poll_verdicts(out) + self.decide_logins(out);
        if self.eviction_due_ns.is_some_and(|due_ns| now_ns >= due_ns) {
            self.evict_excess(out);
        }
        if !self.gateways.is_empty() {
            self.serve_watches(out);
        }
        if !self.orphans.is_empty() {
            work += self.close_next_orphans(out);
        }
        work += self.retry_waiting();
        work += self.take_egress(out);
        work += self.serve_lagging(out)?;
        work += self.serve_earlier_days(out);
        self.resume_slowed(out);
        if now_ns >= self.timer_due_ns {
            work += self.poll_timers(out);
        }
        Ok(work)
    }

    /// Called between the driver's flush and its poll. Records the latency of the requests whose responses have left,
    /// and resumes the connections that waited for them.
    #[inline]
    pub fn handle_flushed(&mut self, times: &BatchTimes, out: &mut impl Out) {
        let mut sent_ns = None;
        while let Some(batch) = times.poll_delivered(self.egress.frames()) {
            self.answered = self.answered.max(batch.ingress_frames.end);
            self.turns.handle_answered(&batch);
            self.latency.record_batch(&batch, *sent_ns.get_or_insert_with(|| times.clock_ns()));
        }
        self.polled_ns = sent_ns.unwrap_or(self.now_ns);
        if !self.awaiting_window.is_empty() || self.turns.waiting_count() != 0 {
            // The last batches are not reported if the side ring was full. The sequencer takes a slot before it frees
            // their frames.
            if self.ingress.depth_bytes() == 0 && times.is_empty() {
                self.answered = self.ingress.frames();
            }
            self.reopen_windows(out);
        }
        self.give_turns(out);
    }

    /// Sets the term for which records are written from now on; 0 = this node does not lead.
    #[inline]
    pub fn set_term_tag(&mut self, term_tag: u32, out: &mut impl Out) {
        if term_tag != self.term_tag {
            self.change_term(term_tag, out);
        }
    }

    /// Closes the connections of a term that has ended. Their unacknowledged requests may never
    /// reach the log. No record is needed, because the start of the next term ends these
    /// connections in the log. But a leader whose output was suppressed may continue in the same term.
    #[cold]
    fn change_term(&mut self, term_tag: u32, out: &mut impl Out) {
        let before = std::mem::replace(&mut self.term_tag, term_tag);
        let had_led = before != 0;
        if had_led {
            let open = self.connections.iter().flatten();
            let lost = open
                .filter(|c| c.session != SessionId::NONE)
                .map(|c| Waiting::dropped(c.id, c.session, c.epoch, c.link.is_some()));
            self.suspended = (before, self.waiting.drain(..).chain(lost).collect());
        }
        self.id = gateway_id(term_tag);
        let open = self.connections.iter().flatten();
        let open = open.filter(|connection| had_led && !connection.is_watch());
        let open: Vec<ConnectionId> = open.map(|connection| connection.id).collect();
        // The reason reaches only the event log: no record is written after a term has ended.
        for id in open {
            self.drop_connection(id, DisconnectReason::NodeStop, false, out);
        }
        self.waiting.clear();
        if self.suspended.0 == term_tag {
            self.waiting.extend(self.suspended.1.drain(..));
        }
        self.latency.abandon();
    }

    /// Whether this node wrote the records with this id in a term in which it may serve again.
    fn is_suspended(&self, gateway: GatewayId) -> bool {
        self.term_tag == 0 && self.suspended.0 != 0 && gateway == gateway_id(self.suspended.0)
    }

    /// Stops reading input for a shutdown. Messages are still delivered.
    pub fn close_intake(&mut self) {
        self.accepting = false;
    }

    /// Returns whether everything that was accepted has been written to the ingress ring.
    pub fn intake_is_closed(&self) -> bool {
        !self.accepting && self.waiting.is_empty()
    }

    /// Returns whether every message from the engine has been passed to its connection or left to
    /// the stream files.
    pub fn egress_is_drained(&mut self) -> bool {
        self.egress.peek().is_none()
    }

    /// Returns whether a connection has bytes that the kernel has not accepted.
    pub fn has_unsent(&self, out: &impl Out) -> bool {
        self.connections.iter().flatten().any(|c| out.send_pending(c.id) != 0)
    }

    fn connection(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.connections.get_mut(slot_of(id))?.as_mut().filter(|c| c.id == id)
    }

    pub fn handle_accepted(&mut self, id: ConnectionId, peer: SocketAddr, out: &mut impl Out) {
        self.counters.accepted.add(1);
        let slot = slot_of(id);
        if !self.accepting || slot >= self.connections.len() {
            out.close_now(id);
            return;
        }
        self.open += 1;
        self.accepted += 1;
        self.counters.open.set(self.open as u64);
        let is_proxy = self.proxies.iter().any(|range| range.contains(peer.ip()));
        self.connections[slot] = Some(Connection {
            id,
            number: self.accepted,
            accepted_ns: self.now_ns,
            peer,
            prelude: if is_proxy { Prelude::Header } else { Prelude::Nothing },
            origin: Origin::Unknown,
            link: None,
            soup: ServerSession::new(self.now_ns, self.timing),
            session: SessionId::NONE,
            epoch: ConnectionEpoch(0),
            next_to_send: 0,
            lagging: false,
            is_send_blocked: false,
            ending: false,
            closing: Closing::No,
            leaving: None,
            paused: false,
            paid_until_ns: 0,
            window: Window::NEW,
            turn_requests: 0,
            stalled_since_ns: None,
            login: None,
            verified: SessionId::NONE,
            other_user_until: 0,
            read_due_ns: 0,
            recent: None,
        });
        if self.open > self.connections_max {
            self.evict_excess(out);
        }
    }

    /// Called when the driver has closed the connection. Its slot may be reused afterwards.
    pub fn handle_closed(&mut self, id: ConnectionId, by_error: bool) {
        let Some(mut connection) = self.connections.get_mut(slot_of(id)).and_then(|c| c.take_if(|c| c.id == id)) else {
            return;
        };
        self.verifier.cancel(id);
        if connection.is_watch() {
            self.end_watch(id, connection.peer);
        }
        self.replay_buffers.give_back(connection.recent.take());
        self.lagging_blocked -= usize::from(connection.is_send_blocked);
        self.open -= 1;
        self.counters.open.set(self.open as u64);
        let why = if by_error { DisconnectReason::IoError } else { DisconnectReason::PeerClosed };
        self.end_session(&connection, connection.disconnect_reason(why));
    }

    /// Writes the disconnect of a logged-in connection to the log, and removes the connection from its session.
    fn end_session(&mut self, connection: &Connection, why: DisconnectReason) {
        if connection.session == SessionId::NONE {
            return;
        }
        let slot = connection.id.slot();
        if let Some(entry) = self.sessions.get_mut(connection.session.0 as usize)
            && entry.slot == Some(slot)
        {
            entry.slot = None;
            self.counters.count_logout();
            if let Some(leaving) = connection.leaving {
                // Its Logout record already ends the connection in the log.
                self.log_session_end(connection.session, connection.peer, leaving);
                return;
            }
            self.log_disconnect(connection.session, connection.peer, why);
            self.waiting.push_back(Waiting::Disconnect(connection.id, connection.session, connection.epoch, why));
        }
    }

    /// Closes a connection from the venue's side. The disconnect is written to the log; the slot becomes free when the
    /// driver reports the close.
    fn drop_connection(&mut self, id: ConnectionId, why: DisconnectReason, flush: bool, out: &mut impl Out) {
        if self.connection(id).is_some() {
            self.disconnect(id, why);
            self.close(id, flush, out);
        }
    }

    /// Ends a connection, but leaves its socket open. The disconnect is written to the log, and later input is ignored.
    fn disconnect(&mut self, id: ConnectionId, why: DisconnectReason) {
        let Some(connection) = self.connection(id) else {
            return;
        };
        connection.soup.end();
        let session = connection.session;
        let epoch = connection.epoch;
        let peer = connection.peer;
        let why = connection.disconnect_reason(why);
        connection.session = SessionId::NONE;
        connection.login = None;
        if connection.is_watch() {
            self.end_watch(id, peer);
        } else if session == SessionId::NONE {
            self.log_unauthenticated_close(peer, why);
        }
        self.verifier.cancel(id);
        if session != SessionId::NONE
            && let Some(entry) = self.sessions.get_mut(session.0 as usize)
            && entry.slot == Some(id.slot())
        {
            entry.slot = None;
            self.counters.count_logout();
            self.log_disconnect(session, peer, why);
            self.waiting.push_back(Waiting::Disconnect(id, session, epoch, why));
        }
    }

    fn close(&mut self, id: ConnectionId, flush: bool, out: &mut impl Out) {
        if let Some(connection) = self.connection(id) {
            // The driver does not take back an immediate close.
            connection.closing =
                if flush && connection.closing != Closing::Now { Closing::AfterFlush } else { Closing::Now };
        }
        if flush {
            out.close_after_flush(id);
        } else {
            out.close_now(id);
        }
    }

    fn write_disconnect(
        &mut self,
        id: ConnectionId,
        session: SessionId,
        epoch: ConnectionEpoch,
        why: DisconnectReason,
    ) -> bool {
        let source = Source { session, epoch, gateway: self.id };
        let body = Disconnect { connection: id.0, reason: why as u8, _reserved: [0; 7] };
        let Some(space) = self.ingress.claim(64) else {
            return false;
        };
        let length = RecordWriter::new(space, source, &body).finish();
        self.ingress.commit(self.term_tag, length);
        true
    }

    /// Retries, in order, the steps that found their queue or ring full.
    fn retry_waiting(&mut self) -> usize {
        let mut work = 0;
        while let Some(id) = self.unverified.front().copied() {
            if !self.request_verdict(id) {
                break;
            }
            self.unverified.pop_front();
            work += 1;
        }
        while let Some(waiting) = self.waiting.front().copied() {
            let done = match waiting {
                Waiting::Login(id, session) => self.write_login(id, session),
                Waiting::Resume(id) => self.write_resume(id),
                Waiting::Logout(id, session, epoch) => self.write_logout(id, session, epoch),
                Waiting::Disconnect(id, session, epoch, why) => self.write_disconnect(id, session, epoch, why),
            };
            if !done {
                break;
            }
            self.waiting.pop_front();
            work += 1;
        }
        work
    }

    fn publish_backlogs(&self) {
        let counters = &self.counters;
        counters.lagging.set((self.lagging.len() + self.lagging_blocked) as u64);
        counters.send_blocked.set(self.lagging_blocked as u64);
        counters.stalled.set(self.turns.waiting_count() as u64);
    }

    /// Runs the steps that are due. Returns the number of those left for the next duty cycle, which keep the thread
    /// from parking.
    fn poll_timers(&mut self, out: &mut impl Out) -> usize {
        self.publish_backlogs();
        let steps = self.connections.len().div_ceil(TIMER_SCAN) as u64;
        let step_ns = TIMER_PERIOD_NS / steps;
        // A parked thread may sleep through several steps.
        let due_steps = (1 + (self.now_ns - self.timer_due_ns) / step_ns).min(steps);
        self.timer_due_ns = self.now_ns + step_ns;
        let due_slots = (due_steps as usize * TIMER_SCAN).min(self.connections.len());
        let mut fired = 0;
        for checked in 0..due_slots {
            // After a broadcast, the heartbeats of all idle connections are due together.
            if fired == SENDS_MAX {
                let steps_left = (due_slots - checked).div_ceil(TIMER_SCAN);
                self.timer_due_ns -= steps_left as u64 * step_ns;
                return steps_left;
            }
            let slot = self.timer_slot;
            self.timer_slot = (slot + 1) % self.connections.len();
            let now_ns = self.now_ns;
            let Some(connection) = self.connections[slot].as_mut() else {
                continue;
            };
            // After a logout, a client that stops reading has no idle timer.
            let is_catching_up = connection.ending && connection.leaving.is_some() && connection.closing == Closing::No;
            if is_catching_up && now_ns.saturating_sub(connection.soup.sent_ns()) >= self.timing.idle_timeout_ns {
                let id = connection.id;
                self.end_connection(id, false, out);
                continue;
            }
            let is_link_silent = connection.link.is_some() && connection.soup.is_pending_in_silence(now_ns);
            let action = connection.soup.poll_timer(now_ns, self.read_ns);
            let Some(action) = action.or(is_link_silent.then_some(TimerAction::SendHeartbeat)) else {
                continue;
            };
            fired += 1;
            let id = connection.id;
            match action {
                TimerAction::SendHeartbeat if connection.is_watch() => {
                    connection.soup.handle_sent(now_ns);
                    self.send_status(id, out);
                }
                TimerAction::SendHeartbeat => {
                    // If the send buffer is full, its contents already show the client that the
                    // venue is alive.
                    if out.send_all(id, &lockstep_wire::soup::SERVER_HEARTBEAT) {
                        self.counters.heartbeats.add(1);
                    }
                    connection.soup.handle_sent(now_ns);
                }
                TimerAction::LoginTimedOut | TimerAction::PeerTimedOut => {
                    self.counters.timed_out.add(1);
                    self.drop_connection(id, DisconnectReason::TimedOut, false, out);
                }
            }
        }
        0
    }
}
