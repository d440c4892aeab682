//! Cluster clients that reconnect automatically, for measuring failover time.
//!
//! Each session has one order outstanding. After a disconnect it tries the nodes round-robin until
//! one accepts its login, and pauses only after trying all. If an order gets no response within
//! [`TIMEOUT_NS`], or a login within [`LOGIN_TIMEOUT_NS`], it disconnects and avoids that node
//! until it trades again. At a gateway it has no timeouts.

use lockstep_client::request::{LimitOrder, REQUEST_LENGTH_MAX, TimeInForce, encode_enter};
use lockstep_client::{Client, Clock, Listener, RejectReason, SessionEnd};
use lockstep_net::{AnyDriver, DriverKind, Limits, NetError};
use lockstep_record::{Price, Quantity, Side, StreamNumber};
use lockstep_runtime::process::signals;
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::Login;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thiserror::Error;

/// A client disconnects if an order gets no response within this time.
pub const TIMEOUT_NS: u64 = 50_000_000;
/// The login timeout. It is longer because a login may wait for an election.
pub const LOGIN_TIMEOUT_NS: u64 = 250_000_000;
/// Above this number of sessions, the timeouts grow proportionally.
const SESSIONS_FEW: u64 = 100;
/// Maximum time for which an unresponsive node is avoided.
const AVOID_NS: u64 = 1_000_000_000;
/// Maximum sleep when idle.
const WAIT_MAX: Duration = Duration::from_micros(500);

#[derive(Debug, Error)]
pub enum ReconnectError {
    #[error(transparent)]
    Net(#[from] NetError),
    #[error("interrupted")]
    Interrupted,
    #[error("{what}: {missing} of {all} sessions still do not trade after {} s", timeout.as_secs())]
    Timeout { what: &'static str, missing: usize, all: usize, timeout: Duration },
}

/// One session.
#[derive(Clone, Debug)]
struct Session {
    /// The node to which it is connected, or connects next.
    at: usize,
    is_logged_in: bool,
    user_ref: u32,
    /// When the outstanding login or order was sent.
    sent_ns: Option<u64>,
    /// When it connects, or sends its next order.
    due_ns: u64,
    /// When the first order on this connection was acknowledged.
    first_ack_ns: Option<u64>,
    /// Until when it avoids each node.
    avoids_ns: Vec<u64>,
    /// Nodes that it has tried since the last pause.
    tried: usize,
    /// When the order with the latest response was sent.
    responded_sent_ns: u64,
    /// The longest wait for a response since [`ReconnectingClients::begin`].
    slowest_ns: u64,
    /// When the first response arrived to an order that was sent after [`ReconnectingClients::order_now`].
    recovered_ns: Option<u64>,
}

#[derive(Debug)]
struct Sessions {
    all: Vec<Session>,
    /// When a connection first ended since [`ReconnectingClients::begin`].
    lost_ns: Option<u64>,
    /// The time of the latest acknowledgement to any session, and the gap between the old leader's
    /// last and the new leader's first.
    acknowledged_ns: u64,
    gap_ns: Option<u64>,
    now_ns: u64,
    /// The time of the last [`ReconnectingClients::order_now`].
    ordered_ns: u64,
    /// The pause when no node has accepted the login.
    retry_ns: u64,
    /// Time between a response and the next order.
    pace_ns: u64,
    has_gateway: bool,
    disconnects: u64,
}

/// A set of sessions that trade continuously and follow the leader.
#[allow(missing_debug_implementations)]
pub struct ReconnectingClients {
    client: Client<AnyDriver>,
    sessions: Sessions,
    nodes: Vec<SocketAddr>,
    order: LimitOrder,
}

impl ReconnectingClients {
    /// Creates a client for each login. `nodes` are the client addresses. Every request is an IOC order that buys
    /// `quantity` of `symbol` at `price`.
    pub fn new(
        logins: &[Login],
        (symbol, price, quantity): ([u8; 8], Price, Quantity),
        nodes: Vec<SocketAddr>,
    ) -> Result<Self, ReconnectError> {
        let count = logins.len() as u32;
        let limits =
            Limits { connections_max: 2 * count, send_buffer_bytes: 4096, receive_tail_max: 4096, ..Limits::default() };
        let driver = AnyDriver::new(DriverKind::Epoll, &limits)?;
        let mut client = Client::new(driver, Clock::start());
        for login in logins {
            client.add(Login { number: 1, ..*login });
        }
        let one = |session: u32| Session {
            at: session as usize % nodes.len(),
            is_logged_in: false,
            user_ref: 0,
            sent_ns: None,
            due_ns: 0,
            first_ack_ns: None,
            avoids_ns: vec![0; nodes.len()],
            tried: 0,
            responded_sent_ns: 0,
            slowest_ns: 0,
            recovered_ns: Some(0),
        };
        let sessions = Sessions {
            all: (0..count).map(one).collect(),
            lost_ns: None,
            acknowledged_ns: 0,
            gap_ns: None,
            now_ns: 0,
            ordered_ns: 0,
            // Without a pause, many retrying clients would starve the nodes of CPU time.
            retry_ns: u64::from(count).max(20) * 50_000,
            pace_ns: u64::from(count).max(2) * 500_000,
            has_gateway: false,
            disconnects: 0,
        };
        let order =
            LimitOrder { user_ref: 0, side: Side::Buy, quantity, symbol, price, time_in_force: TimeInForce::Ioc };
        Ok(Self { client, sessions, nodes, order })
    }

    /// Replaces the client addresses. Sessions that are connected must be at the first of these
    /// nodes.
    pub fn set_nodes(&mut self, nodes: Vec<SocketAddr>) {
        for one in &mut self.sessions.all {
            one.at = 0;
            one.avoids_ns = vec![0; nodes.len()];
        }
        self.nodes = nodes;
    }

    /// Makes all sessions connect to a gateway, and wait there for as long as a response takes.
    pub fn set_gateway(&mut self, address: SocketAddr) {
        self.set_nodes(vec![address]);
        self.sessions.has_gateway = true;
    }

    /// Sets the time between a response and the next order, and spreads the sessions' next orders evenly over it.
    pub fn set_pace(&mut self, pace: Duration) {
        let now_ns = self.now_ns();
        let all = self.sessions.all.len() as u64;
        let pace_ns = pace.as_nanos() as u64;
        self.sessions.pace_ns = pace_ns;
        for (number, one) in (0..).zip(&mut self.sessions.all) {
            one.due_ns = now_ns + pace_ns * number / all;
        }
    }

    /// Makes each session send an order now, or as soon as its outstanding one has a response.
    pub fn order_now(&mut self) {
        self.sessions.ordered_ns = self.now_ns();
        for one in &mut self.sessions.all {
            one.due_ns = 0;
            one.recovered_ns = None;
        }
    }

    /// For each session that has it, the time of the response to the order of [`Self::order_now`].
    pub fn recovered_ns(&self) -> impl Iterator<Item = u64> {
        self.sessions.all.iter().filter_map(|one| one.recovered_ns)
    }

    /// The clock of [`Self::first_ack_ns`].
    pub fn now_ns(&self) -> u64 {
        self.client.now_ns()
    }

    /// How long a session waits when no node has accepted its login.
    pub fn retry_pause(&self) -> Duration {
        Duration::from_nanos(self.sessions.retry_ns)
    }

    /// Starts a measurement and returns the current time.
    pub fn begin(&mut self) -> u64 {
        self.sessions.lost_ns = None;
        self.sessions.gap_ns = None;
        for one in &mut self.sessions.all {
            one.slowest_ns = 0;
        }
        self.client.now_ns()
    }

    /// For each session, its longest wait for a response since [`Self::begin`].
    pub fn slowest_ns(&self) -> impl Iterator<Item = u64> {
        self.sessions.all.iter().map(|one| one.slowest_ns)
    }

    /// How often a session has lost its connection after a login.
    pub fn disconnects(&self) -> u64 {
        self.sessions.disconnects
    }

    /// The time from the old leader's last acknowledgement to the new leader's first, over all
    /// sessions, since [`Self::begin`].
    pub fn gap_ns(&self) -> Option<u64> {
        self.sessions.gap_ns
    }

    /// When a session first lost its connection since [`Self::begin`].
    pub fn lost_ns(&self) -> Option<u64> {
        self.sessions.lost_ns
    }

    /// The node where all sessions trade; `None` while some do not.
    pub fn leader(&self) -> Option<usize> {
        let all = &self.sessions.all;
        let first = all.first()?;
        let is_there = |one: &Session| one.at == first.at && one.first_ack_ns.is_some();
        all.iter().all(is_there).then_some(first.at)
    }

    /// For each session, the time of the first acknowledgement on its current connection.
    pub fn first_ack_ns(&self) -> impl Iterator<Item = u64> {
        self.sessions.all.iter().filter_map(|one| one.first_ack_ns)
    }

    /// Trades for a while.
    pub fn trade(&mut self, time: Duration) -> Result<(), ReconnectError> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.poll()?;
        }
        Ok(())
    }

    /// Trades until all sessions trade at one node other than `except`.
    pub fn await_leader(
        &mut self,
        what: &'static str,
        except: Option<usize>,
        timeout: Duration,
    ) -> Result<usize, ReconnectError> {
        let until = Instant::now() + timeout;
        loop {
            if let Some(leader) = self.leader().filter(|leader| Some(*leader) != except) {
                return Ok(leader);
            }
            if Instant::now() >= until {
                let is_missing = |one: &&Session| one.first_ack_ns.is_none() || Some(one.at) == except;
                let all = &self.sessions.all;
                return Err(ReconnectError::Timeout {
                    what,
                    missing: all.iter().filter(is_missing).count(),
                    all: all.len(),
                    timeout,
                });
            }
            self.poll()?;
        }
    }

    /// Trades until each session has the response to an order that it sends from now on.
    pub fn await_responses(&mut self, timeout: Duration) -> Result<(), ReconnectError> {
        let from_ns = self.now_ns();
        let until = Instant::now() + timeout;
        loop {
            let all = &self.sessions.all;
            let missing = all.iter().filter(|one| one.responded_sent_ns < from_ns);
            match missing.count() {
                0 => return Ok(()),
                missing if Instant::now() >= until => {
                    return Err(ReconnectError::Timeout { what: "after the event", missing, all: all.len(), timeout });
                }
                _ => self.poll()?,
            }
        }
    }

    /// One duty cycle. Fails after Ctrl-C, which also stops the nodes.
    fn poll(&mut self) -> Result<(), ReconnectError> {
        if signals::stop_requested() {
            return Err(ReconnectError::Interrupted);
        }
        let now_ns = self.client.now_ns();
        self.sessions.now_ns = now_ns;
        for session in 0..self.sessions.all.len() {
            self.act(session, now_ns)?;
        }
        self.client.flush();
        if self.client.poll(&mut self.sessions) == 0 {
            self.client.wait(WAIT_MAX);
        }
        Ok(())
    }

    fn act(&mut self, session: usize, now_ns: u64) -> Result<(), ReconnectError> {
        // With many sessions, requests queue behind each other.
        let all = (self.sessions.all.len() as u64).max(SESSIONS_FEW);
        let one = &mut self.sessions.all[session];
        if let Some(sent_ns) = one.sent_ns {
            let timeout_ns = if one.is_logged_in { TIMEOUT_NS } else { LOGIN_TIMEOUT_NS };
            let is_late = now_ns.saturating_sub(sent_ns) > timeout_ns * all / SESSIONS_FEW;
            if is_late && !self.sessions.has_gateway {
                one.avoids_ns[one.at] = now_ns + AVOID_NS;
                one.sent_ns = None;
                one.due_ns = u64::MAX;
                self.client.cut(session);
            }
        } else if now_ns >= one.due_ns {
            one.sent_ns = Some(now_ns);
            if one.is_logged_in {
                one.user_ref += 1;
                let order = LimitOrder { user_ref: one.user_ref, ..self.order };
                let mut message = [0; REQUEST_LENGTH_MAX];
                let length = encode_enter(&order, &mut message);
                // If the send fails, the request times out and the session disconnects.
                let _ = self.client.send(session, &message[..length], now_ns);
            } else {
                self.client.connect(session, self.nodes[one.at])?;
            }
        }
        Ok(())
    }
}

impl Session {
    /// Chooses the next node, skipping recently unresponsive ones if possible.
    fn next_node(&mut self, now_ns: u64) {
        let nodes = self.avoids_ns.len();
        let next = (1..=nodes).map(|after| (self.at + after) % nodes);
        let mut next = next.filter(|at| self.avoids_ns[*at] <= now_ns);
        self.at = next.next().unwrap_or((self.at + 1) % nodes);
    }
}

impl Listener for Sessions {
    fn logged_in(&mut self, session: usize, _: StreamNumber) {
        let one = &mut self.all[session];
        one.is_logged_in = true;
        one.sent_ns = None;
        one.due_ns = 0;
        one.tried = 0;
        one.avoids_ns.fill(0);
    }

    fn response(&mut self, session: usize, _: StreamNumber, payload: &[u8], now_ns: u64) {
        let one = &mut self.all[session];
        // After a login, the messages for earlier orders are retransmitted.
        let is_mine = match Outbound::parse(payload) {
            Ok(Outbound::Accepted(accepted)) => accepted.user_ref_num() == one.user_ref,
            // After a long outage, the order is stale.
            Ok(Outbound::Rejected(rejected)) if self.has_gateway && rejected.reason() == RejectReason::Stale as u16 => {
                rejected.user_ref_num() == one.user_ref
            }
            _ => false,
        };
        if is_mine && let Some(sent_ns) = one.sent_ns {
            one.responded_sent_ns = sent_ns;
            one.slowest_ns = one.slowest_ns.max(now_ns.saturating_sub(sent_ns));
            if sent_ns >= self.ordered_ns {
                one.recovered_ns.get_or_insert(now_ns);
            }
            if one.first_ack_ns.is_none() {
                one.first_ack_ns = Some(now_ns);
                if self.lost_ns.is_some() {
                    let gap_ns = now_ns.saturating_sub(self.acknowledged_ns);
                    self.gap_ns.get_or_insert(gap_ns);
                }
            }
            self.acknowledged_ns = now_ns;
            one.sent_ns = None;
            one.due_ns = if one.recovered_ns.is_some() { now_ns + self.pace_ns } else { now_ns };
        }
    }

    fn ended(&mut self, session: usize, why: SessionEnd) {
        let one = &mut self.all[session];
        self.disconnects += u64::from(one.is_logged_in);
        if matches!(why, SessionEnd::EndOfSession | SessionEnd::Truncated { .. }) {
            // This node is the leader, but has a different trading session.
            one.is_logged_in = false;
            one.sent_ns = None;
            one.first_ack_ns = None;
            one.due_ns = 0;
            return;
        }
        if one.is_logged_in {
            self.lost_ns.get_or_insert(self.now_ns);
        }
        one.tried += 1;
        let has_tried_all = one.tried.is_multiple_of(one.avoids_ns.len());
        let pause_ns = if has_tried_all { self.retry_ns } else { 0 };
        one.is_logged_in = false;
        one.sent_ns = None;
        one.first_ack_ns = None;
        one.due_ns = self.now_ns + pause_ns;
        one.next_node(self.now_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_wire::ouch::Appendage;
    use lockstep_wire::ouch::outbound::Rejected;

    /// Regression: a response that the old leader had already sent counted as the session's recovery, and so did a
    /// reject for any reason.
    #[test]
    fn only_the_response_to_a_later_order_is_a_recovery() {
        let login = Login::new("T1", "secret", 1).unwrap();
        let address = "127.0.0.1:1".parse().unwrap();
        let mut clients =
            ReconnectingClients::new(&[login], (*b"AAPL    ", Price(1), Quantity(1)), vec![address]).unwrap();
        clients.set_gateway(address);
        clients.order_now();
        let event_ns = clients.sessions.ordered_ns;
        let mut reject = |sent_ns, reason: RejectReason, now_ns| {
            let message =
                Rejected { timestamp: 1, user_ref_num: 0, reason: reason as u16, client_order_id: [b' '; 14] };
            let mut bytes = [0; 64];
            let length = message.encode(Appendage::ABSENT, &mut bytes);
            clients.sessions.all[0].sent_ns = Some(sent_ns);
            clients.sessions.response(0, StreamNumber(1), &bytes[..length], now_ns);
            (clients.recovered_ns().next(), clients.sessions.all[0].due_ns)
        };
        assert_eq!(reject(event_ns - 1, RejectReason::Stale, event_ns + 1), (None, event_ns + 1));
        assert_eq!(reject(event_ns + 1, RejectReason::Halted, event_ns + 2).0, None);
        assert_eq!(reject(event_ns + 1, RejectReason::Stale, event_ns + 9).0, Some(event_ns + 9));
    }
}
