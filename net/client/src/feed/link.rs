//! One SoupBinTCP connection at a time, without I/O. After a failure it tries the next node at once,
//! and after a failure of all nodes it backs off.

use super::event::{Action, LinkId};
use lockstep_wire::itch::EndOfSnapshot;
use lockstep_wire::soup::{
    CLIENT_HEARTBEAT, ClientSession, ClientState, ClientTimerAction, ClientTiming, LOGIN_REQUEST_FRAME_LENGTH, Login,
    PermanentRefusal, ServerInput,
};
use std::collections::VecDeque;
use std::net::SocketAddr;

/// The pause after the first round in which all nodes failed. It doubles with each round.
const BACKOFF_NS_MIN: u64 = 10_000_000;
const BACKOFF_NS_MAX: u64 = 1_000_000_000;
/// The timeout of a snapshot grows up to this multiple, because a node may be slow to build a large one.
const TIMEOUT_FACTOR_MAX: u64 = 6;

/// The purpose of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Job {
    /// Logs in only to learn the current session and its next number.
    Probe,
    Stream,
    /// GLIMPSE or reference data, up to End of Snapshot.
    Snapshot,
}

/// What a packet means to the handler.
#[derive(Debug)]
pub(super) enum Input<'a> {
    /// The result of [`Job::Probe`].
    Probed {
        session: [u8; 10],
        next_number: u64,
    },
    /// The result of [`Job::Snapshot`].
    Snapshot(Snapshot),
    /// The stream continues at `next_number`, which need not be the requested one.
    Accepted {
        session: [u8; 10],
        next_number: u64,
    },
    Message {
        number: u64,
        payload: &'a [u8],
    },
    Heartbeat,
    SessionEnd {
        next_number: u64,
        /// The session that followed, if the node has named it.
        next_session: Option<[u8; 10]>,
    },
    Rejected {
        code: u8,
        debug: String,
    },
    Failed(String),
}

/// A complete snapshot, without its End of Snapshot.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub session: [u8; 10],
    pub next_number: u64,
    /// Each message follows its length as a native u16.
    blocks: Vec<u8>,
}

impl Snapshot {
    pub fn empty(session: [u8; 10], next_number: u64) -> Self {
        Self { session, next_number, blocks: Vec::new() }
    }

    pub fn messages(&self) -> impl Iterator<Item = &[u8]> {
        let mut blocks = &self.blocks[..];
        std::iter::from_fn(move || {
            let (length, rest) = blocks.split_first_chunk()?;
            let (message, rest) = rest.split_at(u16::from_ne_bytes(*length).into());
            blocks = rest;
            Some(message)
        })
    }
}

#[derive(Debug)]
struct Connection {
    job: Job,
    login: Login,
    soup: ClientSession,
    /// The text of the last Debug packet.
    debug: String,
    /// From the Debug packet `partition N`, which a node of partition 0 does not send.
    partition: u8,
    /// Whether the node has accepted the login, or refused it permanently. An earlier refusal may lack that packet.
    is_identified: bool,
    snapshot: Snapshot,
}

#[derive(Debug)]
pub(super) struct Link {
    id: LinkId,
    nodes: Vec<SocketAddr>,
    node: usize,
    connection: Option<Connection>,
    /// No connection is opened before this time.
    retry_ns: u64,
    /// Consecutive failures.
    failures: usize,
    timeout_factor: u64,
    silence_ns: u64,
    snapshot_bytes_max: usize,
    pub actions: VecDeque<Action>,
}

impl Link {
    pub fn new(id: LinkId, subscription: &super::Subscription) -> Self {
        Self {
            id,
            nodes: subscription.nodes.clone(),
            node: 0,
            connection: None,
            retry_ns: 0,
            failures: 0,
            timeout_factor: 1,
            silence_ns: subscription.limits.silence_ns,
            snapshot_bytes_max: subscription.limits.snapshot_bytes_max,
            actions: VecDeque::new(),
        }
    }

    /// The node of the current connection, or of the next.
    pub fn node(&self) -> SocketAddr {
        self.nodes[self.node]
    }

    /// Keeps the connection, and the place in the rotation if its node remains.
    pub fn set_nodes(&mut self, nodes: &[SocketAddr]) {
        self.node = nodes.iter().position(|node| *node == self.node()).unwrap_or(0);
        self.nodes = nodes.to_vec();
    }

    pub fn is_open(&self) -> bool {
        self.connection.is_some()
    }

    /// The partition of the connected node, once it is known.
    pub fn partition(&self) -> Option<u8> {
        self.connection.as_ref().filter(|it| it.is_identified).map(|it| it.partition)
    }

    /// When the next connection may be opened; `None` while there is one.
    pub fn retry_ns(&self) -> Option<u64> {
        self.connection.is_none().then_some(self.retry_ns)
    }

    /// Opens a connection, unless there is one or the link is backing off.
    pub fn open(&mut self, job: Job, login: impl FnOnce() -> Login, now_ns: u64) {
        if self.retry_ns().is_none_or(|retry_ns| now_ns < retry_ns) {
            return;
        }
        let factor = match job {
            Job::Snapshot => self.timeout_factor,
            Job::Probe | Job::Stream => 1,
        };
        let timing =
            ClientTiming { idle_timeout_ns: self.silence_ns.saturating_mul(factor), ..ClientTiming::default() };
        self.connection = Some(Connection {
            job,
            login: login(),
            soup: ClientSession::new(now_ns, timing),
            debug: String::new(),
            partition: 0,
            is_identified: false,
            snapshot: Snapshot::default(),
        });
        self.actions.push_back(Action::Connect(self.id, self.node()));
    }

    pub fn close(&mut self) {
        if self.connection.take().is_some() {
            self.actions.push_back(Action::Close(self.id));
        }
    }

    /// Closes the connection and moves to the next node.
    pub fn rotate(&mut self, now_ns: u64) {
        self.close();
        self.node = (self.node + 1) % self.nodes.len();
        self.failures += 1;
        if self.failures.is_multiple_of(self.nodes.len()) {
            let doublings = (self.failures / self.nodes.len() - 1).min(16);
            self.pause(now_ns + (BACKOFF_NS_MIN << doublings).min(BACKOFF_NS_MAX));
        }
    }

    pub fn pause(&mut self, until_ns: u64) {
        self.retry_ns = self.retry_ns.max(until_ns);
    }

    /// Ends the backoff. An accepted login alone is no success: a node that accepts and then closes
    /// would be tried in a tight loop.
    pub fn handle_success(&mut self) {
        self.failures = 0;
        self.timeout_factor = 1;
    }

    pub fn handle_connected(&mut self, now_ns: u64) {
        let mut request = [0; LOGIN_REQUEST_FRAME_LENGTH];
        if let Some(Connection { soup, login, .. }) = &mut self.connection
            && soup.log_in(login, now_ns, &mut request).is_some()
        {
            self.actions.push_back(Action::Send(self.id, request.into()));
        }
    }

    /// Sends a heartbeat if one is due. Returns whether the connection has timed out.
    pub fn handle_timers(&mut self, now_ns: u64) -> bool {
        let Some(Connection { soup, job, .. }) = &mut self.connection else {
            return false;
        };
        let awaits_snapshot = *job == Job::Snapshot && soup.state() != ClientState::Connected;
        match soup.poll_timer(now_ns) {
            Some(ClientTimerAction::SendHeartbeat) => {
                soup.handle_sent(now_ns);
                let heartbeat = Action::Send(self.id, CLIENT_HEARTBEAT.into());
                self.actions.push_back(heartbeat);
                false
            }
            Some(ClientTimerAction::ServerTimedOut) => {
                let factor = self.timeout_factor + u64::from(awaits_snapshot);
                self.timeout_factor = factor.min(TIMEOUT_FACTOR_MAX);
                true
            }
            None => false,
        }
    }

    /// Consumes at most one packet, or everything if there is no connection. 0: more bytes are needed.
    pub fn handle_bytes<'a>(&mut self, bytes: &'a [u8], now_ns: u64) -> (usize, Option<Input<'a>>) {
        let Some(connection) = &mut self.connection else {
            return (bytes.len(), None);
        };
        match connection.soup.handle_bytes(bytes, now_ns) {
            Ok(decoded) if decoded.consumed == 0 => (0, None),
            Ok(decoded) => (decoded.consumed, connection.interpret(decoded.input, self.snapshot_bytes_max)),
            Err(violation) => (bytes.len(), Some(Input::Failed(violation.to_string()))),
        }
    }
}

impl Connection {
    /// `packet` is `None` for a heartbeat.
    fn interpret<'a>(&mut self, packet: Option<ServerInput<'a>>, snapshot_bytes_max: usize) -> Option<Input<'a>> {
        let is_stream = self.job == Job::Stream;
        let next_number = self.soup.next_number().0;
        self.is_identified |= match &packet {
            Some(ServerInput::LoginAccepted { .. }) => true,
            Some(ServerInput::LoginRejected(_)) => PermanentRefusal::parse(&self.debug).is_some(),
            _ => false,
        };
        Some(match packet {
            None if is_stream && self.soup.state() == ClientState::LoggedIn => Input::Heartbeat,
            None | Some(ServerInput::Unsequenced(_)) => return None,
            Some(ServerInput::Debug(text)) => {
                let text = text.escape_ascii().to_string();
                match text.strip_prefix("partition ").and_then(|number| number.parse().ok()) {
                    Some(partition) => self.partition = partition,
                    None => self.debug = text,
                }
                return None;
            }
            Some(ServerInput::LoginRejected(code)) => Input::Rejected { code, debug: std::mem::take(&mut self.debug) },
            Some(ServerInput::LoginAccepted { session, .. }) => match self.job {
                Job::Probe => Input::Probed { session, next_number: next_number.max(1) },
                Job::Stream => Input::Accepted { session, next_number },
                Job::Snapshot if next_number == 1 => {
                    self.snapshot.session = session;
                    return None;
                }
                Job::Snapshot => Input::Failed(format!("snapshot begins at {next_number}, not 1")),
            },
            Some(ServerInput::Sequenced { number, payload }) if is_stream => {
                Input::Message { number: number.0, payload }
            }
            Some(ServerInput::Sequenced { payload, .. }) => {
                return self.collect(payload, snapshot_bytes_max);
            }
            Some(ServerInput::EndOfSession) if is_stream => Input::SessionEnd {
                next_number,
                next_session: self
                    .debug
                    .strip_prefix("next session ")
                    .and_then(|name| format!("{name:>10}").into_bytes().try_into().ok()),
            },
            Some(ServerInput::EndOfSession) => Input::Failed("incomplete snapshot".to_owned()),
        })
    }

    fn collect(&mut self, message: &[u8], bytes_max: usize) -> Option<Input<'static>> {
        if message.first() == Some(&EndOfSnapshot::TYPE) {
            return Some(match EndOfSnapshot::parse(message) {
                Ok(EndOfSnapshot { next_number: 0 }) => Input::Failed("End of Snapshot has number 0".to_owned()),
                Ok(EndOfSnapshot { next_number }) => {
                    Input::Snapshot(Snapshot { next_number, ..std::mem::take(&mut self.snapshot) })
                }
                Err(error) => Input::Failed(error.to_string()),
            });
        }
        let blocks = &mut self.snapshot.blocks;
        // A SoupBinTCP packet has a 16-bit length too.
        blocks.extend_from_slice(&(message.len() as u16).to_ne_bytes());
        blocks.extend_from_slice(message);
        (blocks.len() > bytes_max)
            .then(|| Input::Failed(format!("snapshot exceeds {bytes_max} bytes; raise snapshot_bytes_max")))
    }
}
