//! Clients of a group which come back by themselves, for measuring how long they wait when the leader changes.
//!
//! Each session sends one order after another. If its connection ends, it tries the nodes in turn until one accepts its
//! login, and pauses only after it has tried all. If an order has no answer for [`TIMEOUT_NS`], or a login for
//! [`LOGIN_TIMEOUT_NS`], it leaves this node, and avoids it until it trades again.

use crate::venue::VenueDir;
use lockstep_client::request::{LimitOrder, REQUEST_LENGTH_MAX, encode_enter, symbol};
use lockstep_client::{Client, Clock, Listener, SessionEnd};
use lockstep_net::{AnyDriver, DriverKind, Limits, NetError};
use lockstep_record::{Price, Side, StreamNumber};
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::CredentialError;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thiserror::Error;

/// Time without an answer to an order after which a client leaves a node.
pub const TIMEOUT_NS: u64 = 50_000_000;
/// The same for a login. It may wait until a leader is elected.
pub const LOGIN_TIMEOUT_NS: u64 = 250_000_000;
/// With more sessions, each is more patient.
const SESSIONS_FEW: u64 = 100;
/// A node that did not answer is avoided at most for this time.
const AVOID_NS: u64 = 1_000_000_000;
/// Longest sleep while there is nothing to do.
const WAIT_MAX: Duration = Duration::from_micros(500);

#[derive(Debug, Error)]
pub enum ReconnectError {
    #[error(transparent)]
    Net(#[from] NetError),
    #[error("login: {0}")]
    Login(#[from] CredentialError),
    #[error("{what}: {missing} of {all} sessions still do not trade after {} s", timeout.as_secs())]
    Timeout {
        what: &'static str,
        missing: usize,
        all: usize,
        timeout: Duration,
    },
}

/// One session.
#[derive(Clone, Debug)]
struct Session {
    /// The node to which it is connected, or connects next.
    at: usize,
    is_in: bool,
    user_ref: u32,
    /// Since when it waits for the answer to a login or an order.
    asked_ns: Option<u64>,
    /// When it connects, or sends its next order.
    due_ns: u64,
    /// When the first order on this connection was acknowledged.
    answered_ns: Option<u64>,
    /// Until when it avoids each node.
    avoids_ns: Vec<u64>,
    /// Nodes that it has tried since the last pause.
    tried: usize,
}

#[derive(Debug)]
struct Sessions {
    all: Vec<Session>,
    /// When a connection first ended since [`ReconnectingClients::begin`].
    lost_ns: Option<u64>,
    /// When any session got an acknowledgement last, and the time between that of the old leader and the first one of the next.
    acknowledged_ns: u64,
    gap_ns: Option<u64>,
    now_ns: u64,
    /// The pause when no node has accepted the login.
    retry_ns: u64,
    /// Time between an answer and the next order.
    pace_ns: u64,
}

/// See the module.
#[allow(missing_debug_implementations)]
pub struct ReconnectingClients {
    client: Client<AnyDriver>,
    sessions: Sessions,
    nodes: Vec<SocketAddr>,
    symbol: [u8; 8],
}

impl ReconnectingClients {
    /// One client for each session of `folder`. `nodes`: where clients connect.
    pub fn new(folder: &VenueDir, nodes: Vec<SocketAddr>) -> Result<Self, ReconnectError> {
        let count = folder.plan.sessions;
        let limits = Limits {
            connections_max: 2 * count,
            send_buffer_bytes: 4096,
            receive_tail_max: 4096,
            ..Limits::default()
        };
        let driver = AnyDriver::new(DriverKind::Epoll, &limits)?;
        let mut client = Client::new(driver, Clock::start());
        for session in 1..=count {
            client.add(folder.login(session, 1)?);
        }
        let one = |session: u32| Session {
            at: session as usize % nodes.len(),
            is_in: false,
            user_ref: 0,
            asked_ns: None,
            due_ns: 0,
            answered_ns: None,
            avoids_ns: vec![0; nodes.len()],
            tried: 0,
        };
        let sessions = Sessions {
            all: (0..count).map(one).collect(),
            lost_ns: None,
            acknowledged_ns: 0,
            gap_ns: None,
            now_ns: 0,
            // Many clients that try without a pause would take the processor from the nodes.
            retry_ns: u64::from(count).max(20) * 50_000,
            pace_ns: u64::from(count).max(2) * 500_000,
        };
        let symbol = folder.plan.symbols.first().and_then(|name| symbol(name));
        Ok(Self {
            client,
            sessions,
            nodes,
            symbol: symbol.unwrap_or([b' '; 8]),
        })
    }

    /// Clients connect here from now on. They trade at the first of these nodes, if they trade.
    pub fn set_nodes(&mut self, nodes: Vec<SocketAddr>) {
        for one in &mut self.sessions.all {
            one.at = 0;
            one.avoids_ns = vec![0; nodes.len()];
        }
        self.nodes = nodes;
    }

    /// The clock of [`Self::answered_ns`].
    pub fn now_ns(&self) -> u64 {
        self.client.now_ns()
    }

    /// How long a session waits when no node has accepted its login.
    pub fn retry_pause(&self) -> Duration {
        Duration::from_nanos(self.sessions.retry_ns)
    }

    /// Begins to measure, and returns the time.
    pub fn begin(&mut self) -> u64 {
        (self.sessions.lost_ns, self.sessions.gap_ns) = (None, None);
        self.client.now_ns()
    }

    /// The time without acknowledgements since then, for all sessions together: from the last one of the old leader to the first
    /// one of the next.
    pub fn gap_ns(&self) -> Option<u64> {
        self.sessions.gap_ns
    }

    /// When a session first lost its connection since then.
    pub fn lost_ns(&self) -> Option<u64> {
        self.sessions.lost_ns
    }

    /// The node where all sessions trade; `None` while some do not.
    pub fn leader(&self) -> Option<usize> {
        let all = &self.sessions.all;
        let first = all.first()?;
        let is_there = |one: &Session| one.at == first.at && one.answered_ns.is_some();
        all.iter().all(is_there).then_some(first.at)
    }

    /// For each session, when it got the first acknowledgement on its present connection.
    pub fn answered_ns(&self) -> impl Iterator<Item = u64> {
        self.sessions.all.iter().filter_map(|one| one.answered_ns)
    }

    /// Trades for a while.
    pub fn trade(&mut self, time: Duration) -> Result<(), ReconnectError> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.turn()?;
        }
        Ok(())
    }

    /// Trades until all sessions do so at one node, which is not `except`.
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
                let is_missing =
                    |one: &&Session| one.answered_ns.is_none() || Some(one.at) == except;
                let all = &self.sessions.all;
                return Err(ReconnectError::Timeout {
                    what,
                    missing: all.iter().filter(is_missing).count(),
                    all: all.len(),
                    timeout,
                });
            }
            self.turn()?;
        }
    }

    /// One duty cycle.
    fn turn(&mut self) -> Result<(), ReconnectError> {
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
        // Many sessions have to wait for each other.
        let all = (self.sessions.all.len() as u64).max(SESSIONS_FEW);
        let one = &mut self.sessions.all[session];
        if let Some(asked_ns) = one.asked_ns {
            let patience_ns = match one.is_in {
                true => TIMEOUT_NS,
                false => LOGIN_TIMEOUT_NS,
            };
            if now_ns.saturating_sub(asked_ns) > patience_ns * all / SESSIONS_FEW {
                one.avoids_ns[one.at] = now_ns + AVOID_NS;
                one.asked_ns = None;
                one.due_ns = u64::MAX;
                self.client.cut(session);
            }
        } else if now_ns >= one.due_ns {
            one.asked_ns = Some(now_ns);
            if one.is_in {
                one.user_ref += 1;
                let order = LimitOrder {
                    user_ref: one.user_ref,
                    side: Side::Buy,
                    quantity: 100,
                    symbol: self.symbol,
                    price: Price(10_000),
                    is_immediate: true,
                };
                let mut message = [0; REQUEST_LENGTH_MAX];
                let length = encode_enter(&order, &mut message);
                // If it is not sent, there is no answer, and the session leaves the node.
                let _ = self.client.send(session, &message[..length], now_ns);
            } else {
                self.client.connect(session, self.nodes[one.at])?;
            }
        }
        Ok(())
    }
}

impl Session {
    /// Chooses the next node, not one that did not answer lately if there is another.
    fn go_on(&mut self, now_ns: u64) {
        let nodes = self.avoids_ns.len();
        let next = (1..=nodes).map(|after| (self.at + after) % nodes);
        let mut next = next.filter(|at| self.avoids_ns[*at] <= now_ns);
        self.at = next.next().unwrap_or((self.at + 1) % nodes);
    }
}

impl Listener for Sessions {
    fn logged_in(&mut self, session: usize, _: StreamNumber) {
        let one = &mut self.all[session];
        (one.is_in, one.asked_ns, one.due_ns, one.tried) = (true, None, 0, 0);
        one.avoids_ns.fill(0);
    }

    fn answer(&mut self, session: usize, _: StreamNumber, payload: &[u8], now_ns: u64) {
        let one = &mut self.all[session];
        // Messages of earlier orders come again after a login.
        let is_mine = match Outbound::parse(payload) {
            Ok(Outbound::Accepted(accepted)) => accepted.user_ref_num() == one.user_ref,
            _ => false,
        };
        if is_mine && one.asked_ns.is_some() {
            if one.answered_ns.is_none() {
                one.answered_ns = Some(now_ns);
                if self.lost_ns.is_some() {
                    let gap_ns = now_ns.saturating_sub(self.acknowledged_ns);
                    self.gap_ns.get_or_insert(gap_ns);
                }
            }
            self.acknowledged_ns = now_ns;
            (one.asked_ns, one.due_ns) = (None, now_ns + self.pace_ns);
        }
    }

    fn ended(&mut self, session: usize, why: SessionEnd) {
        let one = &mut self.all[session];
        if matches!(why, SessionEnd::EndOfSession | SessionEnd::Truncated { .. }) {
            // This node leads, and has another trading session.
            (one.is_in, one.asked_ns, one.answered_ns, one.due_ns) = (false, None, None, 0);
            return;
        }
        if one.is_in {
            self.lost_ns.get_or_insert(self.now_ns);
        }
        one.tried += 1;
        let has_tried_all = one.tried.is_multiple_of(one.avoids_ns.len());
        let pause_ns = if has_tried_all { self.retry_ns } else { 0 };
        (one.is_in, one.asked_ns, one.answered_ns) = (false, None, None);
        one.due_ns = self.now_ns + pause_ns;
        one.go_on(self.now_ns);
    }
}
