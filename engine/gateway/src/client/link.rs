//! A client's link to the leader: its handshake, both directions of traffic, and its replacement.
//!
//! ```text
//! Waiting ─▶ Queued ─▶ Connecting ─▶ HelloSent ─▶ Requested ──A or Resumed──▶ Open ──O or ClientGone sent──▶ Finished
//!    ▲───────────────────────────── the link ends without Z or a final refusal ─────────────────────────────────┘
//! ```
//! No request is sent before the link is open, because only the response shows where to continue.

use super::{Client, Ending, NO_LEADER, Phase, RESERVE_BYTES};
use crate::context::{Context, Nonce, Topic};
use lockstep_net::{BypassLabel, Close, ConnectionId, Connections};
use lockstep_record::ResumeRefusal;
use lockstep_wire::link::{self, GatewayPacket, LinkError, NodePacket, Refusal, Request, kind};
use lockstep_wire::soup::{self, Frame, ServerPacket, ServerSession, packet_type, reject_code};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

/// The least time between two links of a client to the same leader. A resume is a record in the log.
const RETRY_NS: u64 = 50_000_000;

const NOT_RESUMABLE: &str = "the gateway has lost its link, and a day that is over cannot be resumed: log in again";
const INCONSISTENT: &str = "the venue's count of requests does not match the gateway's: log in again";

/// How clients and the leader find each other.
#[derive(Debug)]
pub(crate) struct Routes {
    /// The address to which links are opened.
    pub leader: Option<SocketAddr>,
    /// Clients that need a link now, in order. An entry counts only while its client is [`Stage::Queued`].
    pub queue: VecDeque<u32>,
    /// The trading clients, by token.
    pub tokens: BTreeMap<u64, u32>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// No link is needed.
    #[default]
    Unused,
    /// For a leader, or for [`RETRY_NS`].
    Waiting,
    Queued,
    Connecting(ConnectionId),
    HelloSent(ConnectionId, Nonce),
    /// `Open` or `Resume` is sent.
    Requested(ConnectionId),
    Open(ConnectionId),
    /// The client's [`Ending`] is sent.
    Finished(ConnectionId),
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Link {
    pub stage: Stage,
    /// True while it is not read because the client's send buffer is full.
    pub is_paused: bool,
    /// The start of the last attempt.
    pub attempt_ns: u64,
    pub heard_ns: u64,
    pub sent_ns: u64,
    /// Since when the client has had no open link.
    pub unlinked_ns: u64,
}

impl Link {
    #[inline]
    pub fn id(&self) -> Option<ConnectionId> {
        match self.stage {
            Stage::Unused | Stage::Waiting | Stage::Queued => None,
            Stage::Connecting(id)
            | Stage::HelloSent(id, _)
            | Stage::Requested(id)
            | Stage::Open(id)
            | Stage::Finished(id) => Some(id),
        }
    }

    #[inline]
    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open(_) | Stage::Finished(_))
    }

    /// Returns whether a link that is needed has not been open for the grace period.
    pub fn is_overdue(&self, cx: &Context) -> bool {
        !self.is_open() && cx.clock.age_ns(self.unlinked_ns) >= cx.grace_ns
    }

    /// Resets the link, so that the kernel does not deliver its unsent requests at some later time.
    pub fn close(&mut self, net: &mut Connections) {
        if let Some(id) = self.id() {
            net.close(id, Close::Now);
        }
        self.stage = Stage::Unused;
        self.is_paused = false;
    }
}

/// Opening and replacing.
impl Client {
    #[inline]
    pub fn link_id(&self) -> Option<ConnectionId> {
        self.link.id()
    }

    pub fn is_linked(&self) -> bool {
        self.link.is_open()
    }

    pub fn is_queued(&self) -> bool {
        self.link.stage == Stage::Queued
    }

    pub(super) fn want_link(&mut self, routes: &mut Routes, cx: &Context) {
        self.link.unlinked_ns = cx.clock.now_ns;
        self.link.stage = Stage::Waiting;
        self.enqueue(routes);
    }

    /// Asks for a link at once, if the client is waiting for one and there is a leader.
    pub fn enqueue(&mut self, routes: &mut Routes) {
        if self.link.stage == Stage::Waiting && routes.leader.is_some() {
            self.link.stage = Stage::Queued;
            routes.queue.push_back(self.index);
        }
    }

    fn retry_if_due(&mut self, routes: &mut Routes, cx: &Context) {
        if cx.clock.age_ns(self.link.attempt_ns) >= RETRY_NS {
            self.enqueue(routes);
        }
    }

    /// Called with the result of the driver's `connect`.
    pub fn handle_connecting(&mut self, id: Option<ConnectionId>, cx: &Context) {
        self.link.stage = id.map_or(Stage::Waiting, Stage::Connecting);
        self.link.attempt_ns = cx.clock.now_ns;
        self.link.heard_ns = cx.clock.now_ns;
    }

    pub fn handle_connected(&mut self, cx: &mut Context, net: &mut Connections) {
        if let Stage::Connecting(id) = self.link.stage {
            self.link.stage = Stage::HelloSent(id, cx.send_hello(id, net));
        }
    }

    /// Closes the link, if there is one. The client then waits for another, or ends if it cannot be resumed.
    pub fn drop_link(&mut self, cx: &mut Context, net: &mut Connections) {
        if self.link.is_open() {
            self.link.unlinked_ns = cx.clock.now_ns;
            cx.stats.links_lost += u64::from(matches!(self.link.stage, Stage::Open(_)));
        }
        self.link.close(net);
        match &mut self.phase {
            Phase::LoggingIn { session, .. } => *session = None,
            Phase::Trading { .. } => {}
            Phase::Reading => return self.give_up(NOT_RESUMABLE, cx, net),
            Phase::AwaitingLogin | Phase::Ended => return,
        }
        self.link.stage = Stage::Waiting;
    }

    pub fn handle_link_lost(&mut self, routes: &mut Routes, cx: &mut Context, net: &mut Connections) {
        self.drop_link(cx, net);
        self.retry_if_due(routes, cx);
    }

    pub(super) fn poll_link_timers(&mut self, routes: &mut Routes, cx: &mut Context, net: &mut Connections) {
        let link = self.link;
        if link.stage == Stage::Unused {
            return;
        }
        let is_overdue = link.is_overdue(cx);
        let is_requested = matches!(link.stage, Stage::Requested(_));
        match self.phase {
            Phase::LoggingIn { received_ns, .. } if is_overdue || !is_requested && cx.is_stale(received_ns) => {
                return self.give_up(NO_LEADER, cx, net);
            }
            // A new term starts a new grace period at the venue, so the departure must still be reported.
            _ if is_overdue && !self.has_left() => self.expire(cx, net),
            _ => {}
        }
        let Some(id) = link.id() else {
            return self.retry_if_due(routes, cx);
        };
        // Longer than the watch connection's limit: if the node itself is silent, all links are replaced together.
        // A node also sends heartbeats while a login waits for its password's hash.
        if !link.is_paused && cx.clock.age_ns(link.heard_ns) > 2 * cx.stale_after_ns {
            self.handle_link_lost(routes, cx, net);
        } else if (is_requested || link.is_open())
            && cx.clock.age_ns(link.sent_ns) >= cx.heartbeat_ns()
            && net.send_capacity(id) >= soup::CLIENT_HEARTBEAT.len()
        {
            net.send(id, &soup::CLIENT_HEARTBEAT);
            self.link.sent_ns = cx.clock.now_ns;
        }
    }

    fn handle_challenge(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        frame: &Frame<'_>,
        cx: &mut Context,
        net: &mut Connections,
    ) -> Result<(), LinkError> {
        let client = self.address;
        match self.phase {
            // An old login could displace a connection that the client has opened since.
            Phase::LoggingIn { received_ns, .. } if cx.is_stale(received_ns) => {
                self.give_up(NO_LEADER, cx, net);
                return Ok(());
            }
            Phase::LoggingIn { ref packet, .. } => {
                self.token = cx.random();
                let request = Request::Open { token: self.token, grace_ns: cx.grace_ns, client };
                cx.send_request(id, nonce, frame, &request, net)?;
                net.send(id, &*packet.0);
            }
            Phase::Trading { session, next_number } => {
                let request = Request::Resume { token: self.token, session, next_number, client };
                cx.send_request(id, nonce, frame, &request, net)?;
            }
            Phase::AwaitingLogin | Phase::Reading | Phase::Ended => {
                unreachable!("a client in this phase opens no link")
            }
        }
        self.link.stage = Stage::Requested(id);
        self.link.sent_ns = cx.clock.now_ns;
        Ok(())
    }

    fn accept_login(
        &mut self,
        id: ConnectionId,
        session: Option<u32>,
        frame: &Frame<'_>,
        routes: &mut Routes,
        cx: &mut Context,
        net: &mut Connections,
    ) -> Result<(), LinkError> {
        let number = match ServerPacket::from_frame(frame)? {
            ServerPacket::LoginAccepted(accepted) => accepted.number().ok(),
            _ => None,
        };
        let next_number = number.filter(|&it| it != 0).ok_or(LinkError::Malformed(packet_type::LOGIN_ACCEPTED))?;
        self.phase = Phase::Reading;
        if let Some(session) = session {
            self.phase = Phase::Trading { session, next_number };
            routes.tokens.insert(self.token, self.index);
        }
        self.link.stage = Stage::Open(id);
        self.soup = ServerSession::logged_in(cx.clock.now_ns, cx.settings.timing);
        cx.stats.logins_accepted += 1;
        self.log(Topic::Session, "logged in", None, cx);
        net.refund_accept();
        if let Some(paused_ns) = self.paused_ns.take() {
            self.backlog.begin(paused_ns, &cx.clock);
        }
        if let Some(socket) = self.socket {
            net.resume(socket);
            if let Some(session) = session {
                net.allow_bypass(socket, BypassLabel::Session(session));
            }
        }
        self.allow_link_bypass(net);
        Ok(())
    }

    /// Makes the open link of a trading client eligible for kernel bypass.
    pub fn allow_link_bypass(&self, net: &mut Connections) {
        if let (Stage::Open(id), Phase::Trading { session, .. }) = (self.link.stage, &self.phase) {
            net.allow_bypass(id, BypassLabel::Link((*session).into()));
        }
    }

    fn handle_resumed(&mut self, id: ConnectionId, applied: u64, cx: &mut Context, net: &mut Connections) {
        if !self.requests.rewind(applied) {
            return self.end_inconsistent(cx, net);
        }
        self.link.stage = Stage::Open(id);
        self.allow_link_bypass(net);
        cx.stats.resumes += 1;
        cx.stats.requests_resent += self.requests.count();
        if let Some(paused_ns) = self.paused_ns {
            self.backlog.begin(paused_ns, &cx.clock);
        }
        self.unpause(cx, net);
        self.forward(cx, net);
    }

    /// The venue has lost requests that it had confirmed, or counts some that were never sent.
    #[cold]
    pub(super) fn end_inconsistent(&mut self, cx: &mut Context, net: &mut Connections) {
        cx.stats.node_errors += 1;
        self.give_up(INCONSISTENT, cx, net);
    }

    /// Ends a session that the venue has ended.
    fn handle_final_refusal(&mut self, why: u8, text: &str, cx: &mut Context, net: &mut Connections) {
        let known = ResumeRefusal::from_u8(why);
        let is_expected = match self.ending {
            Some(Ending::Gone(_)) => true,
            Some(Ending::Logout) => {
                matches!(self.link.stage, Stage::Finished(_)) || known == Some(ResumeRefusal::LoggedOut)
            }
            None => false,
        };
        if is_expected {
            return self.end(net);
        }
        cx.stats.resumes_refused += u64::from(matches!(self.phase, Phase::Trading { .. }));
        let why = known.map_or("the venue has ended the session", ResumeRefusal::text);
        self.disconnect(text, why, cx, net);
    }
}

/// Traffic.
impl Client {
    /// Sends the requests that the link has not had, and then the client's ending.
    #[inline]
    pub fn forward(&mut self, cx: &mut Context, net: &mut Connections) {
        let Stage::Open(id) = self.link.stage else {
            return;
        };
        let fresh_ns = match self.ending {
            Some(Ending::Gone(_)) => u64::MAX,
            _ => cx.clock.now_ns.saturating_sub(cx.stale_after_ns),
        };
        while let Some((packet, is_marked_now)) = self.requests.next_unsent(fresh_ns) {
            cx.stats.requests_stale += u64::from(is_marked_now);
            if !send_all(id, packet, net) {
                return;
            }
            self.requests.advance();
            self.link.sent_ns = cx.clock.now_ns;
        }
        let mut gone = [0; 8];
        let last: &[u8] = match self.ending {
            None => return,
            Some(Ending::Logout) => &soup::LOGOUT_REQUEST,
            Some(Ending::Gone(why)) => {
                let length = GatewayPacket::ClientGone(why).encode(&mut gone);
                &gone[..length]
            }
        };
        if send_all(id, last, net) {
            self.link.stage = Stage::Finished(id);
        }
    }

    /// Called when the client's send buffer has space again.
    pub fn handle_sendable(&mut self, cx: &Context, net: &mut Connections) {
        if std::mem::take(&mut self.link.is_paused)
            && let Some(id) = self.link.id()
        {
            self.link.heard_ns = cx.clock.now_ns;
            net.resume(id);
        }
    }

    /// Consumes whole packets from the link `id`, and returns the number of bytes consumed.
    #[inline]
    pub fn handle_link_received(
        &mut self,
        id: ConnectionId,
        bytes: &[u8],
        routes: &mut Routes,
        cx: &mut Context,
        net: &mut Connections,
    ) -> usize {
        self.link.heard_ns = cx.clock.now_ns;
        let mut consumed = self.relay_messages(bytes, cx, net);
        while consumed < bytes.len() {
            match self.take_link_packet(id, &bytes[consumed..], routes, cx, net) {
                Ok(0) => break,
                Ok(length) => consumed += length,
                Err(error) => {
                    if let Some(leader) = routes.leader {
                        cx.report_node_error(leader, &error);
                    }
                    self.handle_link_lost(routes, cx, net);
                }
            }
            if self.link.id() != Some(id) {
                return bytes.len();
            }
            consumed += self.relay_messages(&bytes[consumed..], cx, net);
        }
        consumed
    }

    /// The number of bytes that may be relayed to the client now.
    #[inline]
    fn capacity(&self, net: &Connections) -> usize {
        let capacity = |socket| net.send_capacity(socket).saturating_sub(RESERVE_BYTES);
        self.reader().map_or(usize::MAX, capacity)
    }

    #[inline]
    fn relay(&mut self, packets: &[u8], cx: &Context, net: &mut Connections) {
        if let Some(socket) = self.reader() {
            net.send(socket, packets);
            self.soup.handle_sent(cx.clock.now_ns);
        }
    }

    /// Relays the sequenced packets at the front of `bytes` in one piece, as far as they fit. Returns their length.
    #[inline]
    fn relay_messages(&mut self, bytes: &[u8], cx: &mut Context, net: &mut Connections) -> usize {
        if !self.link.is_open() {
            return 0;
        }
        let fitting = &bytes[..bytes.len().min(self.capacity(net))];
        let mut length = 0;
        let mut count = 0;
        while let Ok(Some(frame)) = link::split(&fitting[length..])
            && frame.packet_type == packet_type::SEQUENCED_DATA
        {
            length += frame.length();
            count += 1;
        }
        if count != 0 {
            self.relay(&fitting[..length], cx, net);
            cx.stats.messages += count;
            if let Phase::Trading { next_number, .. } = &mut self.phase {
                *next_number = next_number.saturating_add(count);
            }
        }
        length
    }

    /// Handles the first packet of `bytes`, which [`Client::relay_messages`] has left. Returns its length; 0 if it must
    /// wait.
    fn take_link_packet(
        &mut self,
        id: ConnectionId,
        bytes: &[u8],
        routes: &mut Routes,
        cx: &mut Context,
        net: &mut Connections,
    ) -> Result<usize, LinkError> {
        let Some(frame) = link::split(bytes)? else {
            return Ok(0);
        };
        if let Stage::HelloSent(_, nonce) = self.link.stage {
            // The node is not authenticated yet, so even a final refusal ends only the link.
            if frame.packet_type == kind::REFUSED {
                self.handle_link_lost(routes, cx, net);
            } else {
                self.handle_challenge(id, nonce, &frame, cx, net)?;
            }
            return Ok(frame.length());
        }
        let is_requested = self.link.stage == Stage::Requested(id);
        match (NodePacket::parse(&frame)?, &mut self.phase) {
            (NodePacket::Ignored, _) => {}
            (NodePacket::Soup(_), _) if frame.packet_type == packet_type::SERVER_HEARTBEAT => {}
            (NodePacket::Soup(_), _) => {
                return self.take_soup_packet(id, &bytes[..frame.length()], &frame, routes, cx, net);
            }
            (NodePacket::Refused { reason, text }, _) => match reason {
                Refusal::Session(why) => self.handle_final_refusal(why, text, cx, net),
                _ => self.handle_link_lost(routes, cx, net),
            },
            (NodePacket::Opened { session: opened }, Phase::LoggingIn { session, .. }) => {
                *session = Some(opened);
            }
            (NodePacket::Resumed { applied }, Phase::Trading { .. }) if is_requested => {
                self.handle_resumed(id, applied, cx, net);
            }
            _ => return Err(LinkError::Unexpected(frame.packet_type)),
        }
        Ok(frame.length())
    }

    /// Relays a packet of any SoupBinTCP type, or pauses the link if it does not fit.
    fn take_soup_packet(
        &mut self,
        id: ConnectionId,
        packet: &[u8],
        frame: &Frame<'_>,
        routes: &mut Routes,
        cx: &mut Context,
        net: &mut Connections,
    ) -> Result<usize, LinkError> {
        if let Some(socket) = self.reader()
            && packet.len() > self.capacity(net)
        {
            cx.stats.send_buffer_full += 1;
            self.link.is_paused = true;
            net.pause(id);
            net.notify_when_sendable(socket);
            return Ok(0);
        }
        match (frame.packet_type, &self.phase) {
            (packet_type::LOGIN_ACCEPTED, &Phase::LoggingIn { session, .. }) => {
                self.accept_login(id, session, frame, routes, cx, net)?;
            }
            // The list of retained sessions always ends with this rejection, which is not a failed login.
            (packet_type::LOGIN_REJECTED, Phase::LoggingIn { packet, .. })
                if packet.asks_for_sessions() && frame.payload == [reject_code::SESSION_NOT_AVAILABLE] => {}
            (packet_type::LOGIN_REJECTED, Phase::LoggingIn { .. }) => self.count_rejection("the node rejected it", cx),
            (packet_type::LOGIN_ACCEPTED | packet_type::LOGIN_REJECTED | packet_type::SEQUENCED_DATA, _) => {
                return Err(LinkError::Unexpected(frame.packet_type));
            }
            (packet_type::END_OF_SESSION, _) => self.log_departure("end of session", false, cx),
            _ => {}
        }
        self.relay(packet, cx, net);
        if matches!(frame.packet_type, packet_type::LOGIN_REJECTED | packet_type::END_OF_SESSION) {
            self.end(net);
        }
        Ok(packet.len())
    }
}

/// Sends a whole packet, or nothing. In that case the driver reports when there is space.
#[inline]
fn send_all(id: ConnectionId, packet: &[u8], net: &mut Connections) -> bool {
    let fits = net.send_all(id, packet);
    if !fits {
        net.notify_when_sendable(id);
    }
    fits
}
