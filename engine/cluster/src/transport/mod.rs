//! One connection to each peer. The node with the higher id connects; the other one does after a delay, because it may
//! have moved.
//!
//! | module | purpose |
//! |---|---|
//! | `connect` | opens and closes connections, and receives the driver's callbacks |
//! | `route` | the addresses at which a peer is dialled |
//! | `authenticate` | drives the handshake on a connection |
//! | `fetch` | requests chunks of files for a repair |
//! | `frames` | sends and receives: Raft messages go to the log, and everything else to the replica as an event |
//! | `gateway_keys` | exchanges the fingerprints of the accepted gateway keys, and of a connected gateway |
//! | `rotation` | moves connections to another cluster key, and retires the old one |
//! | `probe` | checks that a peer is alive |
//! | `round_trip` | measures the delay to each peer |
//! | `bypass` | chooses the links that may bypass the kernel |
//! | `pacing` | limits the rate at which a node without a vote catches up |
//! | `status` | counters, errors and the view for `cluster status` |
//!
//! **Invariant:** an accepted connection belongs to no peer until its handshake is confirmed. Before that it changes
//! nothing but a counter and a log of its own.

use crate::fencing::timeline::TimelineRank;
use crate::handshake::{HandshakeError, HandshakeKey, Hello, Identity, Initiator, Responder, Session};
use crate::keys::{Fingerprint, Fingerprints};
use crate::protocol::channel::Channel;
use crate::protocol::control::{AdminFragment, ControlMessage};
use crate::protocol::frame::{self, FRAME_LENGTH_MAX};
use crate::protocol::members;
use crate::protocol::release::BuildVersion;
use crate::replication::log::ReplicatedLog;
use crate::replication::outbox::{Outbox, SEND_BUFFER_BYTES};
use gateway_keys::LinkGatewayKeys;
use lockstep_journal::directory::{Acknowledged, NodeStart, PeerJournals, StoredMembership};
use lockstep_net::{Close, ConnectionId, Driver, Limits};
use lockstep_raft::{NodeId, Term};
use lockstep_record::command::ReportMember;
use lockstep_runtime::event_log::Warnings;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use rotation::LinkKeys;
use round_trip::RoundTrip;
use route::Route;
use std::collections::VecDeque;
use std::net::SocketAddr;

mod authenticate;
mod bypass;
mod connect;
mod fetch;
mod frames;
mod gateway_keys;
mod pacing;
pub mod probe;
mod rotation;
mod round_trip;
mod route;
mod status;

pub use connect::Callbacks;
pub use rotation::LocalKeys;
pub use status::{LinkCounters, LinkStatus, RoleCounters};

const MS: u64 = 1_000_000;
/// The interval between connection attempts.
const RETRY_NS: u64 = 20 * MS;
/// The retry interval after a refused handshake, which an operator must correct.
const REFUSED_RETRY_NS: u64 = 200 * MS;
/// The interval between attempts to connect to a peer with a higher id. Normally that peer connects, but it may not
/// have this node's address: this node has moved, or was removed.
const REVERSE_RETRY_NS: u64 = 500 * MS;
/// The interval between attempts to notify a fenced node. Its address may be permanently dead.
const FENCE_RETRY_NS: u64 = 500 * MS;
/// The interval while something other than a node of this cluster responds there: the address may have
/// been reassigned. It is also the handshake timeout for a fenced node, so that a frozen machine
/// finds the hello when it resumes.
const FENCE_BACKOFF_NS: u64 = 10_000 * MS;
/// How long the reason of a refusal is shown. If it has not recurred by then, it was corrected, or
/// the peer has exited.
const ERROR_VISIBLE_NS: u64 = 3_000 * MS;
/// The handshake timeout.
const HANDSHAKE_NS_MAX: u64 = 1_000 * MS;
/// An idle connection carries a keepalive at this interval.
const KEEPALIVE_NS: u64 = 100 * MS;
/// The lowest value of [`Peers::silence_timeout_ns`].
const SILENCE_TIMEOUT_NS_MIN: u64 = 1_000 * MS;
/// The shortest time between two hard-state writes that only update how far the peers have acknowledged. No order waits
/// for them.
const CHECKPOINT_NS: u64 = 1_000 * MS;
/// The maximum number of unauthenticated connections.
const UNAUTHENTICATED_MAX: usize = 16;
/// Driver slots for unauthenticated connections, in addition to those for peers. Fewer are kept
/// open, so that a new connection finds a free slot.
pub const SPARE_CONNECTIONS: u32 = 4 * UNAUTHENTICATED_MAX as u32;
/// How many bytes one connection may receive and send in a duty cycle.
const BUDGET_BYTES: u32 = 256 << 10;
/// The maximum number of peers, including former members since this process started.
pub const PEERS_MAX: usize = 64;

/// The most connections that the driver for peers can have.
pub const PEER_CONNECTIONS_MAX: u32 = 2 * PEERS_MAX as u32 + SPARE_CONNECTIONS;

/// The log that Raft messages go to. A node that repairs its files before it starts has none, and drops them.
pub type MaybeLog<'a> = Option<&'a mut ReplicatedLog>;

#[derive(Debug)]
enum Stage {
    /// The connection was accepted, and the peer's opening is awaited.
    AwaitingOpening,
    /// This node has accepted the opening, and awaits the confirmation.
    AwaitingConfirmation(Box<Session>),
    /// The opening has an id that is connected from another process. The response waits until that
    /// one is seen to be alive or gone.
    Contested(Box<Responder>),
    /// This node has refused the peer as fenced, and awaits the confirmation that acknowledges this.
    Fenced(Box<Session>),
    /// The TCP connection is being established.
    Connecting,
    /// This node has sent its opening.
    AwaitingResponse(Box<Initiator>),
    /// The connection carries frames, see [`Peer::channel`].
    Up,
    /// The connection is being closed. Further input is ignored.
    Closing,
}

#[derive(Debug)]
struct Connection {
    id: ConnectionId,
    stage: Stage,
    /// Index in [`Peers::peers`]; `None` while an accepted connection is unauthenticated.
    peer: Option<usize>,
    address: SocketAddr,
    since_ns: u64,
    /// This node has dialled.
    is_outgoing: bool,
}

#[derive(Debug)]
struct Peer {
    node: NodeId,
    route: Route,
    /// The connection in use, or the one that is being established.
    connection: Option<ConnectionId>,
    is_up: bool,
    /// Encodes and decodes the bytes of `connection` while it is up.
    channel: Option<Channel>,
    keys: Option<LinkKeys>,
    gateway_keys: LinkGatewayKeys,
    /// The keys that it has last reported, on any connection.
    last_keys: Fingerprints,
    /// The last key that it is known to have had in common with this node. Before its first report, that is this node's
    /// key.
    shared_key: Option<HandshakeKey>,
    /// The peer has refused this node's keys when this node dialled it. That outlasts its death, because it may be
    /// impossible to fence when it returns. It ends when the peer authenticates itself, or this node's keys change.
    has_other_key: bool,
    /// The peer is a former member that must be notified that it is fenced.
    is_fenced: bool,
    /// The peer is fenced, and no operator has rejoined or removed it.
    is_unresolved: bool,
    /// When to connect again; 0 = not scheduled.
    retry_ns: u64,
    /// The membership index in its hello.
    membership_index: u64,
    start: NodeStart,
    /// The peer's latest report. [`Peers::journals`] has it after the next checkpoint.
    acknowledged: Option<Acknowledged>,
    /// What the peer has reported in [`crate::protocol::control::LossEvidence`] on this connection; 0 if nothing.
    truncated_end: u64,
    /// The length of its log buffer, if its hello had one.
    ring_length: Option<u64>,
    received_ns: u64,
    /// Whether the log buffer is full, so that nothing is read from this peer.
    is_paused: bool,
    outbox: Outbox,
    version: Option<BuildVersion>,
    report: Option<ReportMember>,
    /// Why the last handshake failed, and when.
    last_error: Option<(HandshakeError, u64)>,
    probe: Probe,
    round_trip: RoundTrip,
}

/// When each step of a probe last happened, on this node's monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
struct Probe {
    pinged_ns: Option<u64>,
    /// When the last ping was sent that has a response.
    responded_ns: Option<u64>,
    redialed_ns: Option<u64>,
    /// When the last attempt began that was accepted, but ended before the peer had responded.
    abandoned_ns: Option<u64>,
    /// When the peer last authenticated itself on a connection that this node made.
    authenticated_ns: Option<u64>,
}

/// What the transport reports to the replica, apart from Raft messages.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "only the rare capability report is large, and a box is not `Copy`")]
pub enum PeerEvent {
    /// A connection was established or lost.
    Connection(NodeId),
    Control(NodeId, ControlMessage),
    Admin(NodeId, AdminFragment, Vec<u8>),
    /// The node has acknowledged that it is fenced.
    FenceAcknowledged(NodeId),
}

/// The connections to all peers.
#[derive(Debug)]
pub struct Peers {
    identity: Identity,
    keys: LocalKeys,
    /// A copy of the gateway keys that this node accepts, with its version.
    gateway_keys: (u64, Vec<Fingerprint>),
    /// Indices in this list are stable, because read requests refer to them.
    peers: Vec<Peer>,
    connections: Vec<Connection>,
    /// The journal that each peer had at its first connection.
    journals: PeerJournals,
    /// Rises whenever [`Self::journals`] or [`Self::peer_membership_index`] may have changed.
    peer_set_version: u64,
    /// When [`Self::checkpoint_acknowledged`] is due.
    checkpoint_ns: u64,
    /// The highest membership index that any peer has reported.
    peer_membership_index: u64,
    /// The highest membership index of a peer that refused this node as a non-member; 0 = none did.
    removed_index: u64,
    /// The timeline that has fenced this node.
    pub superseded_by: Option<TimelineRank>,
    /// A drill connects to no node: its addresses are those of production.
    pub is_drill: bool,
    /// The highest [`crate::replication::hard_state::PersistentState::loss_term`] of this node and its peers.
    pub loss_term: Term,
    /// Term and index of the last batch that a peer has seen this node acknowledge, according to the hellos.
    pub seen_acknowledged: (Term, u64),
    /// This node is force-promoted, and that is not on its disk yet. Until then no peer may see the
    /// new timeline: it would exit as fenced, although a crash could undo the promotion.
    is_isolated: bool,
    /// A peer has found another live process with this node's id. If this one took over whenever a connection of the
    /// other one ends, each could end up with some of the peers, and the id would count in two quorums.
    is_duplicate: bool,
    events: VecDeque<PeerEvent>,
    fetch: Option<fetch::Fetch>,
    pacing: pacing::Pacing,
    /// The peer that is served first. It rotates after each read request, so that no peer starves.
    first: usize,
    platform: SharedPlatform,
    now_ns: u64,
    /// A connection that is silent for longer is closed and reopened.
    silence_timeout_ns: u64,
    counters: LinkCounters,
    /// Rate-limits the log lines that peers can cause.
    warnings: Warnings,
    /// A separate limit for unauthenticated connections, so that a flood of them suppresses no warning about a peer.
    unauthenticated_warnings: Warnings,
}

/// Listens for peers at `address`, or else at `alternative`.
pub fn listen(driver: &mut impl Driver, (address, alternative): (SocketAddr, Option<SocketAddr>)) -> Result<(), Fatal> {
    let listening = match (driver.listen(address, SPARE_CONNECTIONS), alternative) {
        (Err(_), Some(alternative)) => driver.listen(alternative, SPARE_CONNECTIONS),
        (listening, _) => listening,
    };
    listening.map(drop).map_err(|e| {
        let remedy =
            "if this node's address in `cluster.nodes` is not on this host, as behind NAT, set `cluster.listen`";
        Fatal::new(ExitCode::Bind, format!("cluster: {e}; {remedy}"))
    })
}

/// The limits of the driver for the connections to `peer_count` peers.
pub fn limits(peer_count: usize) -> Limits {
    Limits {
        connections_max: 2 * peer_count as u32 + SPARE_CONNECTIONS,
        listeners_max: 1,
        send_buffer_bytes: SEND_BUFFER_BYTES,
        send_budget_bytes: BUDGET_BYTES,
        receive_tail_max: FRAME_LENGTH_MAX + frame::HEADER_LENGTH as u32,
        receive_budget_bytes: BUDGET_BYTES,
        ..Limits::default()
    }
}

impl Peer {
    fn new(node: NodeId) -> Self {
        Self {
            node,
            route: Route::default(),
            connection: None,
            is_up: false,
            channel: None,
            keys: None,
            gateway_keys: LinkGatewayKeys::default(),
            last_keys: Fingerprints::default(),
            shared_key: None,
            has_other_key: false,
            is_fenced: false,
            is_unresolved: false,
            retry_ns: 0,
            membership_index: 0,
            start: NodeStart::default(),
            acknowledged: None,
            truncated_end: 0,
            ring_length: None,
            received_ns: 0,
            is_paused: false,
            outbox: Outbox::default(),
            version: None,
            report: None,
            last_error: None,
            probe: Probe::default(),
            round_trip: RoundTrip::default(),
        }
    }
}

impl Peers {
    /// `members`: all members except this node.
    pub fn new(
        identity: Identity,
        keys: LocalKeys,
        members: &[NodeId],
        journals: PeerJournals,
        platform: SharedPlatform,
        counters: LinkCounters,
    ) -> Self {
        Self {
            identity,
            keys,
            gateway_keys: (0, Vec::new()),
            peers: members.iter().copied().map(Peer::new).collect(),
            connections: Vec::new(),
            journals,
            peer_set_version: 0,
            silence_timeout_ns: SILENCE_TIMEOUT_NS_MIN,
            checkpoint_ns: 0,
            peer_membership_index: 0,
            removed_index: 0,
            superseded_by: None,
            is_drill: false,
            loss_term: Term(0),
            seen_acknowledged: (Term(0), 0),
            is_isolated: false,
            is_duplicate: false,
            events: VecDeque::new(),
            fetch: None,
            pacing: pacing::Pacing::default(),
            first: 0,
            platform,
            now_ns: 0,
            counters,
            warnings: Warnings::default(),
            unauthenticated_warnings: Warnings::default(),
        }
    }

    pub fn set_now(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
    }

    /// The peers' journal ids, for the hard state. A peer that later presents another one has lost
    /// its journal.
    pub fn journals(&self) -> &PeerJournals {
        &self.journals
    }

    /// A counter that changes whenever the stored facts about the peers may have changed.
    pub fn peer_set_version(&self) -> u64 {
        self.peer_set_version
    }

    /// The length of the shortest log buffer among this node and the members that were ever
    /// connected. It limits uncommitted batches.
    pub fn shortest_ring(&self) -> u64 {
        let membership = &self.identity.membership;
        let members = self.peers.iter().filter(|p| members::is_member(membership, p.node));
        let lengths = members.filter_map(|peer| peer.ring_length);
        lengths.fold(self.identity.ring_length, u64::min)
    }

    /// The highest membership index that any peer has reported; 0 = none.
    pub fn peer_membership_index(&self) -> u64 {
        self.peer_membership_index
    }

    /// The highest membership index of a peer that refused this node as a non-member; 0 = none did.
    pub fn removed_index(&self) -> u64 {
        self.removed_index
    }

    /// Sets the membership that this node presents in handshakes.
    pub fn set_membership(&mut self, membership: StoredMembership) {
        self.identity.membership = membership;
    }

    /// Sets the timeline that is in the hard state, and ends the isolation. Nodes of other
    /// timelines are refused.
    pub fn set_timeline(&mut self, timeline_id: u64) {
        self.identity.timeline_id = Some(timeline_id);
        self.is_isolated = false;
    }

    /// See [`TimelineRank::records_log2`].
    pub fn set_records_log2(&mut self, records_log2: u8) {
        self.identity.records_log2 = records_log2;
    }

    /// Handles a peer's report that its timeline is superseded. The ranks are compared again,
    /// because the peer's may be stale.
    pub fn handle_superseded(&mut self, by: TimelineRank) {
        if by.supersedes(&self.identity.timeline_rank()) {
            self.superseded_by = Some(by);
        }
    }

    /// Closes all connections for a forced promotion, and discards their pending input. No peer
    /// connects before [`Self::set_timeline`].
    pub fn isolate(&mut self, driver: &mut impl Driver) {
        self.is_isolated = true;
        self.is_duplicate = false;
        for connection in &mut self.connections {
            connection.stage = Stage::Closing;
            driver.close(connection.id, Close::Now);
        }
    }

    /// Removes and returns the oldest event.
    pub fn poll_event(&mut self) -> Option<PeerEvent> {
        self.events.pop_front()
    }

    /// Whether [`Self::isolate`] is in effect.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// The number of connected peers.
    pub fn up_count(&self) -> usize {
        self.peers.iter().filter(|peer| peer.is_up).count()
    }

    pub fn is_up(&self, node: NodeId) -> bool {
        self.index_of(node).is_some_and(|at| self.peers[at].is_up)
    }

    pub fn node(&self, at: usize) -> NodeId {
        self.peers[at].node
    }

    fn find(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.connections.iter_mut().find(|c| c.id == id)
    }

    fn index_of(&self, node: NodeId) -> Option<usize> {
        self.peers.iter().position(|peer| peer.node == node)
    }

    /// See [`lockstep_journal::directory::Evidence::truncated_end`].
    pub fn truncated_end(&self, node: NodeId) -> u64 {
        self.index_of(node).map_or(0, |at| self.peers[at].truncated_end)
    }

    /// Records a peer's capabilities.
    pub fn set_report(&mut self, node: NodeId, report: ReportMember) {
        if let Some(at) = self.index_of(node) {
            self.peers[at].report = Some(ReportMember { node: node.0, ..report });
        }
    }

    /// Stores the incarnation of a peer that has no data loss. From now on, a rollback of its disk
    /// is detected.
    pub fn rely_on(&mut self, node: NodeId) {
        if let Some(at) = self.index_of(node) {
            self.journals.set_start(node.0, self.peers[at].start);
            self.peer_set_version += 1;
        }
    }

    pub fn is_checkpoint_due(&self) -> bool {
        self.now_ns >= self.checkpoint_ns
    }

    /// Copies how far each peer has acknowledged into [`Self::journals`], which is then stored if it has changed.
    pub fn checkpoint_acknowledged(&mut self) {
        self.checkpoint_ns = self.now_ns + CHECKPOINT_NS;
        self.peer_set_version += 1;
        for peer in &self.peers {
            if let Some(acknowledged) = peer.acknowledged {
                self.journals.set_acknowledged(peer.node.0, acknowledged);
            }
        }
    }

    /// The hello for `node`, with the evidence from which it detects a rollback of its disk.
    fn hello(&self, node: NodeId) -> Hello {
        let latest = self.index_of(node).and_then(|at| self.peers[at].acknowledged);
        let acknowledged = latest.unwrap_or_else(|| self.journals.acknowledged(node.0));
        let known_start = self.journals.start(node.0);
        self.identity.hello(node, known_start, acknowledged)
    }
}
