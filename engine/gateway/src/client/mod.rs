//! One client: its connection, its session, and the link that carries it.
//!
//! ```text
//! AwaitingLogin ──L──▶ LoggingIn ──Opened, A──▶ Trading ──Z, refusal, evicted──▶ Ended
//!                          ├──A without Opened──▶ Reading ──Z, link lost──▶ Ended
//!                          └──J, too old, client gone──▶ Ended
//! ```
//! A trading client outlives its connection until the venue has recorded its departure, however long that takes, unless
//! a new connection needs its slot. This file has the client's side; `link` has the node's. Neither ever creates,
//! drops, repeats or reorders a request or a sequenced message.

mod link;
mod saved;

pub(crate) use link::Routes;

use crate::clock::{Backlog, Clock};
use crate::context::{Context, NO_USER, Topic};
use crate::requests::Requests;
use crate::settings::SEND_BUFFER_BYTES_MIN;
use link::Link;
use lockstep_net::{Close, ConnectionId, Connections};
use lockstep_order_entry::Prelude;
use lockstep_order_entry::eviction::{Candidate, EvictionClass, GRACE_PERIOD_NS};
use lockstep_record::event::LoginRejectReason;
use lockstep_wire::link::{Departure, FRAME_LENGTH_MAX};
use lockstep_wire::soup::{
    self, ClientPacket, DEBUG_PACKET_LENGTH_MAX, Input, LOGIN_REJECTED_FRAME_LENGTH, LOGIN_REQUEST_FRAME_LENGTH,
    RETAINED_SESSIONS, ServerSession, TimerAction, Violation, split_client,
};
use std::net::SocketAddr;
use zeroize::Zeroizing;

/// Kept free in a client's send buffer, so that the reason for a disconnect always fits.
const RESERVE_BYTES: usize = DEBUG_PACKET_LENGTH_MAX + LOGIN_REJECTED_FRAME_LENGTH;
// The driver reports free space only to a connection whose buffer is more than half full.
const _: () = assert!(RESERVE_BYTES + FRAME_LENGTH_MAX < SEND_BUFFER_BYTES_MIN as usize / 2);

/// A login that takes longer has probably missed the node's login cache, and is evicted earlier.
const CACHED_LOGIN_NS_MAX: u64 = 100_000_000;

const NO_LEADER: &str = "the gateway could not pass the login to a leader in time: retry";
const STOPPING: &str = "the gateway is stopping: log in again, through another gateway if there is one";
const GRACE_OVER: &str = "the gateway has had no link to the venue for its grace period: log in again";

/// A Login Request. It holds a password, so it is erased once it is answered, and never printed.
struct LoginPacket(Zeroizing<[u8; LOGIN_REQUEST_FRAME_LENGTH]>);

impl LoginPacket {
    fn asks_for_sessions(&self) -> bool {
        let Ok(Some(frame)) = split_client(&*self.0) else { return false };
        matches!(ClientPacket::from_frame(&frame), Ok(ClientPacket::Login(login)) if login.session() == RETAINED_SESSIONS)
    }
}

impl std::fmt::Debug for LoginPacket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LoginPacket(..)")
    }
}

#[derive(Debug)]
enum Phase {
    AwaitingLogin,
    /// Input behind the login waits until the node responds.
    LoggingIn {
        packet: LoginPacket,
        received_ns: u64,
        /// From this attempt's `Opened`.
        session: Option<u32>,
    },
    /// Logged in, and resumable.
    Trading {
        session: u32,
        /// The number of the next sequenced message.
        next_number: u64,
    },
    /// Logged in to read a day that is over. Its requests are dropped, as on the direct port.
    Reading,
    /// Only the close of the connection is left.
    Ended,
}

/// How a client has left. The venue learns it after the client's last request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    /// It has logged out or shut down its side, and still gets its responses until the idle timeout.
    Logout,
    /// Its requests that are sent from now on are stale, and its messages are dropped.
    Gone(Departure),
}

#[derive(Debug)]
pub(crate) struct Client {
    /// Its position in the table of clients.
    index: u32,
    /// `None` once the connection is gone.
    pub socket: Option<ConnectionId>,
    /// Increases with each new connection.
    number: u64,
    accepted_ns: u64,
    /// From a proxy's header, or from the socket.
    address: SocketAddr,
    user: [u8; 6],
    prelude: Prelude,
    soup: ServerSession,
    phase: Phase,
    ending: Option<Ending>,
    pub requests: Requests,
    /// Since when the connection is not read, because `requests` is full or input waits behind a pending login.
    paused_ns: Option<u64>,
    pub backlog: Backlog,
    /// The number of bytes that the driver has kept from the last offer.
    kept_bytes: usize,
    /// The token of the last `Open`; 0 before it.
    pub token: u64,
    link: Link,
}

impl Client {
    pub fn new(index: u32, socket: ConnectionId, address: SocketAddr, requests: Requests, cx: &Context) -> Self {
        let is_proxy = cx.settings.proxies.iter().any(|it| it.contains(address.ip()));
        Self {
            index,
            socket: Some(socket),
            number: cx.stats.accepted,
            accepted_ns: cx.clock.now_ns,
            address,
            user: NO_USER,
            prelude: if is_proxy { Prelude::Header } else { Prelude::Nothing },
            soup: ServerSession::new(cx.clock.now_ns, cx.settings.timing),
            phase: Phase::AwaitingLogin,
            ending: None,
            requests,
            paused_ns: None,
            backlog: Backlog::default(),
            kept_bytes: 0,
            token: 0,
            link: Link::default(),
        }
    }

    /// Returns whether its place in the table can be freed.
    #[inline]
    pub fn is_finished(&self) -> bool {
        self.socket.is_none() && matches!(self.phase, Phase::Ended)
    }

    pub fn is_logged_in(&self) -> bool {
        matches!(self.phase, Phase::Trading { .. } | Phase::Reading) && self.reader().is_some()
    }

    pub fn has_left(&self) -> bool {
        self.ending.is_some()
    }

    /// The connection, if messages are still sent to it.
    #[inline]
    fn reader(&self) -> Option<ConnectionId> {
        self.socket.filter(|_| !matches!(self.ending, Some(Ending::Gone(_))))
    }

    /// `Some` if it has left and has had no link for the grace period. The least is the oldest.
    pub fn overdue_rank(&self, cx: &Context) -> Option<(u64, u64, u32)> {
        let is_overdue = self.is_trading() && self.has_left() && self.link.is_overdue(cx);
        is_overdue.then_some((self.link.unlinked_ns, self.number, self.index))
    }

    /// `None` if it has logged in and not ended.
    pub fn candidate(&self, is_newest: bool, cx: &Context) -> Option<Candidate> {
        let class = match self.phase {
            Phase::AwaitingLogin if cx.clock.age_ns(self.accepted_ns) < GRACE_PERIOD_NS => EvictionClass::InGracePeriod,
            Phase::AwaitingLogin => EvictionClass::Idle,
            Phase::LoggingIn { received_ns, .. } if cx.clock.age_ns(received_ns) < CACHED_LOGIN_NS_MAX => {
                EvictionClass::CacheLookup
            }
            Phase::LoggingIn { .. } => EvictionClass::CacheMiss,
            Phase::Ended => EvictionClass::Closing,
            Phase::Trading { .. } | Phase::Reading => return None,
        };
        Some(Candidate { id: self.socket?, number: self.number, address: self.address.ip(), class, is_newest })
    }

    /// Consumes whole packets from the client, and forwards its requests. Returns the number of bytes consumed.
    #[inline]
    pub fn handle_received(
        &mut self,
        bytes: &[u8],
        routes: &mut Routes,
        cx: &mut Context,
        net: &mut Connections,
    ) -> usize {
        let received_ns = self.receive_time(bytes.len(), cx, net);
        let (mut consumed, has_packets) = match self.prelude {
            Prelude::Nothing => (0, true),
            _ => self.prelude.take(bytes, &mut self.address).unwrap_or_else(|_| {
                self.violate(None, cx, net);
                (bytes.len(), false)
            }),
        };
        while has_packets && consumed < bytes.len() {
            match self.take_packet(&bytes[consumed..], received_ns, routes, cx, net) {
                0 => break,
                length => consumed += length,
            }
        }
        self.kept_bytes = bytes.len() - consumed;
        self.forward(cx, net);
        consumed
    }

    /// The earliest time at which an offer of `length` bytes may have arrived.
    #[inline]
    fn receive_time(&mut self, length: usize, cx: &Context, net: &Connections) -> u64 {
        let Some(since_ns) = self.backlog.since_ns(&cx.clock) else {
            return cx.clock.now_ns;
        };
        let read = length.saturating_sub(self.kept_bytes);
        let is_full = read >= net.limits().receive_budget_bytes as usize;
        self.backlog.handle_read(is_full, &cx.clock);
        since_ns
    }

    /// Handles the first packet of `bytes`. Returns the number of bytes consumed; 0 if the rest must wait.
    #[inline]
    fn take_packet(
        &mut self,
        bytes: &[u8],
        received_ns: u64,
        routes: &mut Routes,
        cx: &mut Context,
        net: &mut Connections,
    ) -> usize {
        if self.has_left() {
            return bytes.len();
        }
        if matches!(self.phase, Phase::LoggingIn { .. }) {
            return self.hold_behind_login(bytes, received_ns, net);
        }
        let decoded = match self.soup.handle_bytes(bytes, cx.clock.now_ns) {
            Ok(decoded) => decoded,
            Err(violation) => {
                self.violate(Some(violation), cx, net);
                return bytes.len();
            }
        };
        let packet = &bytes[..decoded.consumed];
        match decoded.input {
            Some(Input::Data(_)) if matches!(self.phase, Phase::Trading { .. }) => {
                if !self.requests.push(packet, received_ns) {
                    self.pause(cx, net);
                    return 0;
                }
                cx.stats.requests += 1;
            }
            Some(Input::Login(request)) => {
                self.user = *request.user().padded();
                self.begin_login(packet, received_ns, routes, cx, net);
            }
            Some(Input::Logout) => self.log_out("logged out", cx, net),
            Some(Input::Data(_)) | None => {}
        }
        packet.len()
    }

    #[cold]
    fn begin_login(
        &mut self,
        packet: &[u8],
        received_ns: u64,
        routes: &mut Routes,
        cx: &mut Context,
        net: &mut Connections,
    ) {
        let crashes =
            ["gateway-crashes", "gateway-crashes-in-service"].into_iter().any(lockstep_runtime::injected::has);
        assert!(!crashes, "a test has injected a crash");
        let packet = packet.try_into().expect("the session has checked the length");
        self.phase = Phase::LoggingIn { packet: LoginPacket(Zeroizing::new(packet)), received_ns, session: None };
        if cx.is_stale(received_ns) {
            return self.give_up(NO_LEADER, cx, net);
        }
        self.want_link(routes, cx);
    }

    /// Stops reading at the first input behind a pending login, and records its time. Until then the connection is
    /// read, so that a slow login does not age the requests of a client that waits for it. Returns the number of bytes
    /// consumed.
    #[cold]
    fn hold_behind_login(&mut self, bytes: &[u8], received_ns: u64, net: &mut Connections) -> usize {
        if bytes.starts_with(&soup::CLIENT_HEARTBEAT) {
            return soup::CLIENT_HEARTBEAT.len();
        }
        self.paused_ns.get_or_insert(received_ns);
        if let Some(socket) = self.socket {
            net.hold(socket);
        }
        0
    }

    #[cold]
    fn pause(&mut self, cx: &mut Context, net: &mut Connections) {
        cx.stats.request_buffer_full += 1;
        self.paused_ns = Some(cx.clock.now_ns);
        self.soup.handle_reading_paused();
        if let Some(socket) = self.socket {
            net.pause(socket);
        }
    }

    /// Reads again if the request buffer has space.
    fn unpause(&mut self, cx: &Context, net: &mut Connections) {
        if self.paused_ns.take_if(|_| self.requests.has_space()).is_some()
            && let Some(socket) = self.socket
        {
            self.backlog.extend(&cx.clock);
            self.soup.handle_reading_resumed(cx.clock.now_ns);
            net.resume(socket);
        }
    }

    pub fn handle_confirmed(&mut self, applied: u64, cx: &mut Context, net: &mut Connections) {
        if self.requests.confirm(applied) {
            self.unpause(cx, net);
        } else {
            self.end_inconsistent(cx, net);
        }
    }

    /// Called when the relay did not run for `gap_ns`. The client is not to blame for its silence in that time.
    pub fn handle_stall(&mut self, gap_ns: u64, before: &Clock, cx: &Context) {
        if self.paused_ns.is_none() {
            self.backlog.since_ns(before);
            if self.soup.state() == soup::State::LoggedIn {
                self.soup.handle_reading_resumed(cx.clock.now_ns);
            }
        }
        self.backlog.begin(before.now_ns, &cx.clock);
        self.link.heard_ns += gap_ns;
    }

    pub fn poll_timers(&mut self, routes: &mut Routes, cx: &mut Context, net: &mut Connections) {
        let now_ns = cx.clock.now_ns;
        match self.soup.poll_timer(now_ns, now_ns) {
            None => {}
            Some(TimerAction::SendHeartbeat) => {
                // If the send buffer is full, its contents already show the client that the gateway is alive.
                if let Some(socket) = self.reader()
                    && net.send_capacity(socket) >= RESERVE_BYTES + soup::SERVER_HEARTBEAT.len()
                {
                    net.send(socket, &soup::SERVER_HEARTBEAT);
                }
                self.soup.handle_sent(now_ns);
            }
            Some(TimerAction::LoginTimedOut | TimerAction::PeerTimedOut) => {
                cx.stats.timed_out += 1;
                self.log_departure("timeout", true, cx);
                self.reset(net);
                self.depart(Departure::TimedOut, cx, net);
            }
        }
        self.poll_link_timers(routes, cx, net);
    }
}

/// The ends of a connection.
impl Client {
    /// Called when the client has shut down its side. It may still expect responses, so this is a logout.
    pub fn handle_finished(&mut self, cx: &mut Context, net: &mut Connections) {
        if matches!(self.phase, Phase::Reading) {
            // The rest of a day that is over is still sent.
            self.soup.end();
        } else if !self.has_left() {
            self.log_out("the client closed the connection", cx, net);
        }
    }

    pub fn handle_closed(&mut self, cx: &mut Context, net: &mut Connections) {
        self.log_departure("network error", false, cx);
        self.socket = None;
        self.depart(Departure::Lost, cx, net);
    }

    fn log_out(&mut self, why: &'static str, cx: &mut Context, net: &mut Connections) {
        self.log_departure(why, false, cx);
        if matches!(self.phase, Phase::Trading { .. }) {
            self.ending = Some(Ending::Logout);
            // The idle timeout limits how long a client that does not read its last messages occupies the gateway and
            // the node.
            self.soup = ServerSession::logged_in(cx.clock.now_ns, cx.settings.timing);
            self.forward(cx, net);
        } else {
            self.end(net);
        }
    }

    /// Responds to an invalid packet as the direct port does; to an invalid PROXY header (`None`) not at all.
    #[cold]
    fn violate(&mut self, violation: Option<Violation>, cx: &mut Context, net: &mut Connections) {
        cx.stats.violations += 1;
        self.log_departure("protocol violation", true, cx);
        if let (Some(violation), Some(socket)) = (violation, self.socket) {
            let mut response = [0; DEBUG_PACKET_LENGTH_MAX];
            let length = violation.encode_response(&mut response);
            net.send(socket, &response[..length]);
        }
        self.depart(Departure::Violation, cx, net);
    }

    /// Disconnects the client because the gateway stops.
    pub fn stop(&mut self, cx: &mut Context, net: &mut Connections) {
        if matches!(self.phase, Phase::Trading { .. }) {
            self.log_departure("the gateway is stopping", false, cx);
            self.explain(STOPPING, net);
            self.depart(Departure::GatewayStop, cx, net);
        } else {
            self.give_up(STOPPING, cx, net);
        }
    }

    /// Disconnects a trading client that has had no link for the grace period.
    #[cold]
    fn expire(&mut self, cx: &mut Context, net: &mut Connections) {
        cx.stats.grace_expired += 1;
        self.log(Topic::SessionEnded, "session ended", Some(GRACE_OVER), cx);
        self.explain(GRACE_OVER, net);
        self.depart(Departure::Lost, cx, net);
    }

    /// Frees the slot of a connection that is not logged in, or of a client with an [`Client::overdue_rank`].
    pub fn evict(&mut self, cx: &mut Context, net: &mut Connections) {
        if self.is_trading() {
            let why = Some("a new connection needs its slot");
            self.log(Topic::SessionEnded, "departure not reported", why, cx);
        }
        self.reset(net);
        self.end(net);
    }

    /// Closes the connection. A trading client stays until the venue knows that it is gone.
    fn depart(&mut self, why: Departure, cx: &mut Context, net: &mut Connections) {
        if !matches!(self.phase, Phase::Trading { .. }) {
            return self.end(net);
        }
        self.close(net);
        self.ending.get_or_insert(Ending::Gone(why));
        // Its messages are dropped from now on, so nothing holds the link back.
        self.handle_sendable(cx, net);
        self.forward(cx, net);
    }

    /// Ends the client from the gateway's side, and sends it the reason. A pending login is rejected.
    fn give_up(&mut self, why: &'static str, cx: &mut Context, net: &mut Connections) {
        self.disconnect(why, why, cx, net);
    }

    /// Like [`Client::give_up`], with a `text` for the client that may be another than `why` in the log.
    #[cold]
    fn disconnect(&mut self, text: &str, why: &'static str, cx: &mut Context, net: &mut Connections) {
        self.explain(text, net);
        match (&self.phase, self.socket) {
            (Phase::LoggingIn { .. }, Some(socket)) => {
                let mut packet = [0; LOGIN_REJECTED_FRAME_LENGTH];
                soup::encode_login_rejected(LoginRejectReason::SessionNotAvailable, &mut packet);
                net.send(socket, &packet);
                self.count_rejection(why, cx);
            }
            (Phase::Trading { .. } | Phase::Reading, _) => {
                self.log(Topic::SessionEnded, "session ended", Some(why), cx);
            }
            _ => {}
        }
        self.end(net);
    }

    fn explain(&self, text: &str, net: &mut Connections) {
        if let Some(socket) = self.socket {
            let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
            let length = soup::encode_debug(&text, &mut packet);
            net.send(socket, &packet[..length]);
        }
    }

    /// Closes the connection and the link. The venue is not informed.
    fn end(&mut self, net: &mut Connections) {
        self.close(net);
        self.link.close(net);
        self.phase = Phase::Ended;
    }

    /// Closes the connection when everything has been sent.
    fn close(&mut self, net: &mut Connections) {
        self.soup.end();
        if let Some(socket) = self.socket {
            net.close(socket, Close::AfterFlush);
        }
    }

    fn reset(&mut self, net: &mut Connections) {
        if let Some(socket) = self.socket.take() {
            net.close(socket, Close::Now);
        }
    }

    fn count_rejection(&self, why: &'static str, cx: &mut Context) {
        cx.stats.logins_rejected += 1;
        self.log(Topic::Unauthenticated, "login refused", Some(why), cx);
    }

    /// Logs why a client leaves, once. Before its login this is logged only if it `is_fault`.
    fn log_departure(&self, why: &'static str, is_fault: bool, cx: &mut Context) {
        if self.is_logged_in() && !self.has_left() {
            self.log(Topic::Session, "disconnected", Some(why), cx);
        } else if is_fault && matches!(self.phase, Phase::AwaitingLogin) {
            let what = "connection closed before a login";
            self.log(Topic::Unauthenticated, what, Some(why), cx);
        }
    }

    fn log(&self, topic: Topic, what: &'static str, why: Option<&'static str>, cx: &mut Context) {
        cx.log_client(topic, what, self.user, self.address, why);
    }
}
