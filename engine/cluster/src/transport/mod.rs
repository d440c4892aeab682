//! One connection to each peer. The node with the higher id connects.
//!
//! `authenticate` drives the handshake on a connection, and `probe` checks that a peer is alive. Raft messages go to [`ReplicatedLog`], and
//! everything else to the replica as an event.
//!
//! **Invariant:** an accepted connection belongs to no peer until its MAC is verified. Before that it changes nothing but a counter
//! and a log of its own.

use crate::fencing::timeline::TimelineRank;
use crate::handshake::{HandshakeError, Hello, Identity, MAC_LENGTH};
use crate::protocol::capabilities::BuildVersion;
use crate::protocol::control::ControlMessage;
use crate::protocol::frame::{self, Content, FRAME_LENGTH_MAX};
use crate::protocol::members;
use crate::replication::catch_up::{ReadBatches, ReadChunk};
use crate::replication::log::{BufferSpace, MessageOutcome, ReplicatedLog};
use crate::replication::outbox::{Outbox, SEND_BUFFER_BYTES};
use lockstep_journal::directory::{Acknowledged, NodeStart, PeerJournals, StoredMembership};
use lockstep_net::{
    Close, CloseReason, ConnectionId, Connections, Driver, Handler, Limits, ListenerId,
};
use lockstep_raft::{LogIndex, NodeId, Outgoing, Term};
use lockstep_record::command::ReportMember;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::event_log::Warnings;
use lockstep_runtime::platform::SharedPlatform;
use std::cmp::Reverse;
use std::fmt::Display;
use std::net::SocketAddr;

mod authenticate;
pub mod probe;

const MS: u64 = 1_000_000;
/// The interval between connection attempts.
const RETRY_NS: u64 = 20 * MS;
/// The retry interval after a refused handshake, which an operator must correct.
const REFUSED_RETRY_NS: u64 = 200 * MS;
/// After this time without a connection from a peer with a higher id, this node connects to it to
/// check for a refusal.
const PROBE_NS: u64 = 2_000 * MS;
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
/// A connection that is silent for longer is closed and reopened.
const SILENCE_NS_MAX: u64 = 1_000 * MS;
/// The shortest time between two hard-state writes that only update how far the peers have acknowledged. No order waits for them.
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

/// A peer's id and address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerEndpoint {
    pub node: NodeId,
    /// `None`: not in this node's configuration. Peers with higher ids connect by themselves.
    pub address: Option<SocketAddr>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "there are few connections, and a box is not `Copy`"
)]
enum Stage {
    /// The connection was accepted, and the peer's hello is awaited.
    AwaitingHello,
    /// This node has responded to the hello, and awaits the peer's MAC.
    AwaitingMac {
        theirs: Hello,
        ours: Hello,
    },
    /// The hello claims an id that is connected from another process. The response waits until that
    /// one is seen to be alive or gone.
    Contested {
        node: NodeId,
    },
    /// This node has refused the peer as fenced, and awaits the MAC that acknowledges this.
    Fenced {
        node: NodeId,
        acknowledgement: [u8; MAC_LENGTH],
    },
    /// The TCP connection is being established.
    Connecting,
    /// This node has sent its hello, and awaits the peer's hello and MAC.
    HelloSent {
        ours: Hello,
    },
    Up {
        theirs: Hello,
    },
    /// The connection is being closed. Further input is ignored.
    Closing,
}

#[derive(Clone, Copy, Debug)]
struct Connection {
    id: ConnectionId,
    stage: Stage,
    /// Index in [`Peers::peers`]; `None` while an accepted connection is unauthenticated.
    peer: Option<usize>,
    address: SocketAddr,
    since_ns: u64,
    /// The connection only checks whether the peer refuses this node. Normally that peer connects.
    is_probe: bool,
}

#[derive(Debug)]
struct Peer {
    endpoint: PeerEndpoint,
    /// The connection in use, or the one that is being established.
    connection: Option<ConnectionId>,
    is_up: bool,
    /// The peer is a former member that must be notified that it is fenced.
    is_fenced: bool,
    /// When to connect or probe again; 0 = not scheduled.
    retry_ns: u64,
    /// The membership index in its hello.
    membership_index: u64,
    start: NodeStart,
    /// Its latest report. [`Peers::journals`] has it after the next checkpoint.
    acknowledged: Option<Acknowledged>,
    /// The length of its log buffer, if its hello had one.
    ring_length: Option<u64>,
    received_ns: u64,
    frames_in: u64,
    /// Whether the log buffer is full, so that nothing is read from this peer.
    is_paused: bool,
    outbox: Outbox,
    version: Option<BuildVersion>,
    report: Option<ReportMember>,
    /// Why the last handshake failed, and when.
    last_error: Option<(HandshakeError, u64)>,
    probe: Probe,
}

/// The status of the connection to a peer.
#[derive(Clone, Debug)]
pub struct LinkStatus {
    pub node: NodeId,
    pub is_up: bool,
    /// The peer's release, if it was ever connected.
    pub version: Option<BuildVersion>,
    /// The peer's capabilities, if it was ever connected.
    pub report: Option<ReportMember>,
    /// Why the last handshake failed, unless one has succeeded since.
    pub last_error: Option<HandshakeError>,
}

/// When each step of a probe last happened, on this node's monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
struct Probe {
    pinged_ns: Option<u64>,
    /// When the last ping was sent that has a response.
    responded_ns: Option<u64>,
    dialed_ns: Option<u64>,
    redialed_ns: Option<u64>,
    /// When the last attempt began that was accepted, but ended before the peer had responded.
    abandoned_ns: Option<u64>,
    /// When the peer last authenticated itself on a connection that this node made.
    authenticated_ns: Option<u64>,
}

/// The numbers of connected peers, and of refused handshakes and messages.
#[derive(Clone, Debug)]
pub struct LinkCounters {
    pub up: Counter,
    pub refused: Counter,
    pub standbys: StandbyCounters,
}

/// What the loss of a site would cost now. A standby reports its own values.
#[derive(Clone, Debug)]
pub struct StandbyCounters {
    pub ready: Counter,
    pub lag_records: Counter,
    pub lag_ms: Counter,
}

/// What the transport reports to the replica, apart from Raft messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "only the rare capability report is large, and a box is not `Copy`"
)]
pub enum PeerEvent {
    /// A connection was established or lost.
    Connection(NodeId),
    Control(NodeId, ControlMessage),
    /// The node has acknowledged that it is fenced.
    FenceAcknowledged(NodeId),
}

/// The connections to all peers.
#[derive(Debug)]
pub struct Peers {
    identity: Identity,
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
    pub loss_term: u64,
    /// This node is force-promoted, and that is not on its disk yet. Until then no peer may see the
    /// new timeline: it would exit as fenced, although a crash could undo the promotion.
    is_isolated: bool,
    events: Vec<PeerEvent>,
    /// The peer that is served first. It rotates after each read request, so that no peer starves.
    first: usize,
    platform: SharedPlatform,
    now_ns: u64,
    counters: LinkCounters,
    /// Rate-limits the log lines that peers can cause.
    warnings: Warnings,
    /// A separate limit for unauthenticated connections, so that a flood of them suppresses no warning about a peer.
    unauthenticated_warnings: Warnings,
    /// The addresses of all members, including this node.
    member_addresses: Vec<(NodeId, SocketAddr)>,
}

impl LinkCounters {
    pub fn new(counters: &Counters) -> Self {
        Self {
            up: counters.counter(CounterId::PeersConnected),
            refused: counters.counter(CounterId::PeerRejections),
            standbys: StandbyCounters {
                ready: counters.counter(CounterId::StandbysReady),
                lag_records: counters.counter(CounterId::StandbyLagRecords),
                lag_ms: counters.counter(CounterId::StandbyLagMs),
            },
        }
    }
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
        short_budget_bytes: BUDGET_BYTES,
        ..Limits::default()
    }
}

impl Peer {
    fn new(endpoint: PeerEndpoint) -> Self {
        Self {
            endpoint,
            connection: None,
            is_up: false,
            is_fenced: false,
            retry_ns: 0,
            membership_index: 0,
            start: NodeStart::default(),
            acknowledged: None,
            ring_length: None,
            received_ns: 0,
            frames_in: 0,
            is_paused: false,
            outbox: Outbox::default(),
            version: None,
            report: None,
            last_error: None,
            probe: Probe::default(),
        }
    }
}

impl Peers {
    /// `members`: all members except this node.
    pub fn new(
        identity: Identity,
        members: &[PeerEndpoint],
        journals: PeerJournals,
        platform: SharedPlatform,
        counters: LinkCounters,
    ) -> Self {
        Self {
            identity,
            peers: members.iter().copied().map(Peer::new).collect(),
            connections: Vec::new(),
            journals,
            peer_set_version: 0,
            checkpoint_ns: 0,
            peer_membership_index: 0,
            removed_index: 0,
            superseded_by: None,
            is_drill: false,
            loss_term: 0,
            is_isolated: false,
            events: Vec::new(),
            first: 0,
            platform,
            now_ns: 0,
            counters,
            warnings: Warnings::default(),
            unauthenticated_warnings: Warnings::default(),
            member_addresses: Vec::new(),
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
        let members = self
            .peers
            .iter()
            .filter(|p| members::is_member(membership, p.endpoint.node));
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

    /// Sets a peer's address, unless it already has one.
    pub fn set_address(&mut self, node: NodeId, address: SocketAddr) {
        match self.index_of(node) {
            Some(at) => {
                let known = &mut self.peers[at].endpoint.address;
                *known = known.or(Some(address));
            }
            None if self.peers.len() < PEERS_MAX => {
                let address = Some(address);
                self.peers.push(Peer::new(PeerEndpoint { node, address }));
            }
            None => {}
        }
    }

    /// Sets the fenced nodes to notify, and their addresses.
    pub fn set_fenced(&mut self, nodes: &[(NodeId, SocketAddr)]) {
        for peer in &mut self.peers {
            peer.is_fenced = false;
        }
        for (node, address) in nodes {
            self.set_address(*node, *address);
            if let Some(at) = self.index_of(*node) {
                self.peers[at].is_fenced = true;
            }
        }
    }

    pub fn set_member_addresses(&mut self, addresses: Vec<(NodeId, SocketAddr)>) {
        self.member_addresses = addresses;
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
        for connection in &mut self.connections {
            connection.stage = Stage::Closing;
            driver.close(connection.id, Close::Now);
        }
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<PeerEvent> {
        std::mem::take(&mut self.events)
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

    fn last_error_of(&self, peer: &Peer) -> Option<HandshakeError> {
        let is_present =
            |(_, at_ns): &(_, u64)| self.now_ns.saturating_sub(*at_ns) < ERROR_VISIBLE_NS;
        peer.last_error.filter(is_present).map(|(why, _)| why)
    }

    /// Whether a peer refuses this node. If none does, this node may still be disconnected.
    pub fn is_refused(&self) -> bool {
        let by_peer = |why| matches!(why, HandshakeError::ByPeer(_) | HandshakeError::Removed(_));
        let mut members = self.peers.iter().filter(|peer| !peer.is_fenced);
        members.any(|peer| self.last_error_of(peer).is_some_and(by_peer))
    }

    /// Whether a former member's address belongs to a current one. Ids ascend, so a non-member with
    /// a higher id than that one may be a new node that is not in this node's membership yet.
    fn is_address_reassigned(&self, peer: PeerEndpoint) -> bool {
        let has_taken_over =
            |(node, address): &(_, _)| *node > peer.node && Some(*address) == peer.address;
        !members::is_member(&self.identity.membership, peer.node)
            && self.member_addresses.iter().any(has_taken_over)
    }

    fn record_error(&mut self, at: usize, why: HandshakeError) {
        self.peers[at].last_error = Some((why, self.now_ns));
    }

    /// The connections, for `cluster status`.
    pub fn links(&self) -> Vec<LinkStatus> {
        let to_status = |peer: &Peer| LinkStatus {
            node: peer.endpoint.node,
            is_up: peer.is_up,
            version: peer.version,
            report: peer.report,
            last_error: self.last_error_of(peer),
        };
        self.peers.iter().map(to_status).collect()
    }

    /// Connects to disconnected peers, closes silent connections, and resumes paused ones.
    pub fn maintain(&mut self, log: &mut ReplicatedLog, driver: &mut impl Driver) {
        let now_ns = self.now_ns;
        for at in 0..self.peers.len() {
            let peer = &mut self.peers[at];
            let Some(connection) = peer.connection else {
                let is_probe = peer.is_fenced || peer.endpoint.node > self.identity.node;
                if is_probe && !peer.is_fenced && peer.retry_ns == 0 {
                    peer.retry_ns = now_ns + PROBE_NS;
                }
                if now_ns >= peer.retry_ns {
                    self.connect(at, is_probe, driver);
                }
                continue;
            };
            if peer.is_paused {
                peer.received_ns = now_ns;
                match log.buffer_space() {
                    BufferSpace::Later => {}
                    BufferSpace::Enough => {
                        peer.is_paused = false;
                        driver.resume(connection);
                    }
                    // The first message on a new connection carries the current commit index.
                    BufferSpace::AfterCommit => {
                        peer.is_paused = false;
                        driver.close(connection, Close::Now);
                    }
                }
            }
            let is_silent = now_ns.saturating_sub(peer.received_ns) > SILENCE_NS_MAX;
            let has_left = !self
                .identity
                .admits(peer.endpoint.node, peer.membership_index);
            if peer.is_up && (is_silent || has_left) {
                driver.close(connection, Close::Now);
            }
        }
        for at in 0..self.connections.len() {
            if let Stage::Contested { node } = self.connections[at].stage {
                self.resolve_contest(at, node, driver.connections());
            }
        }
        let peers = &self.peers;
        let is_late = |c: &&Connection| {
            let is_fenced = c.peer.is_some_and(|at| peers[at].is_fenced);
            let max_ns = match c.stage {
                Stage::Up { .. } => return false,
                Stage::HelloSent { .. } if is_fenced => FENCE_BACKOFF_NS,
                _ => HANDSHAKE_NS_MAX,
            };
            now_ns.saturating_sub(c.since_ns) > max_ns
        };
        for connection in self.connections.iter().filter(is_late) {
            driver.close(connection.id, Close::Now);
        }
    }

    /// `is_probe`: only to check whether the peer refuses this node. The peer may have dropped this
    /// node's address, because this node was removed.
    fn connect(&mut self, at: usize, is_probe: bool, driver: &mut impl Driver) {
        if self.is_address_reassigned(self.peers[at].endpoint) {
            self.peers[at].retry_ns = self.now_ns + PROBE_NS;
            return;
        }
        let peer = &mut self.peers[at];
        peer.retry_ns = self.now_ns
            + match is_probe {
                _ if peer.is_fenced => FENCE_RETRY_NS,
                true => PROBE_NS,
                false => RETRY_NS,
            };
        // Without a timeline of its own, this node cannot fence another.
        let may_connect =
            !self.is_isolated && (!peer.is_fenced || self.identity.timeline_id.is_some());
        let Some(address) = peer
            .endpoint
            .address
            .filter(|_| may_connect && !self.is_drill)
        else {
            return;
        };
        // There is no free descriptor or slot: retry later.
        let Ok(id) = driver.connect(address) else {
            return;
        };
        peer.connection = Some(id);
        self.connections.push(Connection {
            id,
            stage: Stage::Connecting,
            peer: Some(at),
            address,
            since_ns: self.now_ns,
            is_probe,
        });
    }

    /// Sends a Raft message. It is dropped if there is no connection or no buffer space, as on any
    /// network.
    pub fn send(&mut self, outgoing: &Outgoing, connections: &mut Connections) {
        let to = |peer: &&mut Peer| peer.endpoint.node == outgoing.to;
        if let Some(peer) = self.peers.iter_mut().find(to).filter(|peer| peer.is_up)
            && let Some(connection) = peer.connection
        {
            peer.outbox.send(&outgoing.message, connection, connections);
        }
    }

    pub fn node(&self, at: usize) -> NodeId {
        self.peers[at].endpoint.node
    }

    /// Sends each connected peer the control message that `control` returns for it.
    pub fn send_control(
        &mut self,
        to: &mut Connections,
        mut control: impl FnMut(NodeId) -> Option<ControlMessage>,
    ) {
        for peer in self.peers.iter_mut().filter(|peer| peer.is_up) {
            if let Some(connection) = peer.connection
                && let Some(control) = control(peer.endpoint.node)
            {
                peer.outbox.send_control(&control, connection, to);
            }
        }
    }

    /// Sends queued batches while there is buffer space. Returns the number of messages sent.
    pub fn send_waiting(
        &mut self,
        log: &mut ReplicatedLog,
        connections: &mut Connections,
    ) -> usize {
        let mut work = 0;
        let first = self.first;
        for at in (first..self.peers.len()).chain(0..first) {
            let peer = &mut self.peers[at];
            let Some(connection) = peer.connection.filter(|_| peer.is_up) else {
                continue;
            };
            let was_reading = log.is_reading();
            work += peer.outbox.send_waiting(at, connection, log, connections);
            if log.is_reading() && !was_reading {
                self.first = at + 1;
            }
            let now_ns = self.now_ns;
            peer.outbox
                .send_keepalive(now_ns, KEEPALIVE_NS, connection, connections);
        }
        work
    }

    /// Whether batches wait for the next budget period, see [`Outbox::awaits_budget`].
    pub fn awaits_budget(&self) -> bool {
        let mut peers = self.peers.iter();
        peers.any(|peer| peer.is_up && peer.outbox.awaits_budget())
    }

    /// Handles a state sync chunk that was read from disk.
    pub fn handle_chunk(&mut self, read: ReadChunk) {
        if let Some(peer) = self.peers.get_mut(read.peer) {
            peer.outbox.handle_chunk(read);
        }
    }

    /// Handles batches that were read from disk.
    pub fn handle_batches_read(&mut self, found: ReadBatches) {
        if let Some(peer) = self.peers.get_mut(found.peer) {
            peer.outbox.handle_batches_read(found);
        }
    }

    fn find(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.connections.iter_mut().find(|c| c.id == id)
    }

    /// Logs and counts why something was refused.
    fn log_refusal(&mut self, who: impl Display, why: impl Display) {
        self.counters.refused.add(1);
        self.warnings
            .warn(self.now_ns, format_args!("cluster: {who}: {why}"));
    }

    /// Like [`Self::log_refusal`], for a connection that was accepted and has no verified MAC.
    fn log_unauthenticated(&mut self, address: SocketAddr, why: impl Display) {
        self.counters.refused.add(1);
        // The source port differs in each attempt.
        let ip = address.ip();
        let warning = format_args!("cluster: unauthenticated connection from {ip}: {why}");
        self.unauthenticated_warnings.warn(self.now_ns, warning);
    }

    fn index_of(&self, node: NodeId) -> Option<usize> {
        self.peers
            .iter()
            .position(|peer| peer.endpoint.node == node)
    }

    /// Records a peer's capabilities.
    pub fn set_report(&mut self, node: NodeId, report: ReportMember) {
        if let Some(at) = self.index_of(node) {
            self.peers[at].report = Some(ReportMember {
                node: node.0,
                ..report
            });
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

    pub fn checkpoint_acknowledged_if_due(&mut self) {
        if self.now_ns >= self.checkpoint_ns {
            self.checkpoint_acknowledged();
        }
    }

    /// Copies how far each peer has acknowledged into [`Self::journals`], which is then stored if it has changed.
    pub fn checkpoint_acknowledged(&mut self) {
        self.checkpoint_ns = self.now_ns + CHECKPOINT_NS;
        self.peer_set_version += 1;
        for peer in &self.peers {
            if let Some(acknowledged) = peer.acknowledged {
                self.journals
                    .set_acknowledged(peer.endpoint.node.0, acknowledged);
            }
        }
    }

    /// The hello for `node`, with the evidence from which it detects a rollback of its disk.
    fn hello(&self, node: NodeId, random: [u8; 16]) -> Hello {
        let mut hello = self
            .identity
            .hello(node, random, self.journals.start(node.0));
        let latest = self
            .index_of(node)
            .and_then(|at| self.peers[at].acknowledged);
        hello.acknowledged = latest.unwrap_or_else(|| self.journals.acknowledged(node.0));
        hello
    }

    /// Handles a peer's frames. Returns the number of bytes consumed.
    fn receive_frames(
        &mut self,
        at: usize,
        bytes: &[u8],
        to: &mut Connections,
        log: &mut ReplicatedLog,
    ) -> usize {
        let now_ns = self.now_ns;
        let peer = &mut self.peers[at];
        let (node, Some(id)) = (peer.endpoint.node, peer.connection) else {
            return bytes.len();
        };
        peer.received_ns = now_ns;
        let mut taken = 0;
        loop {
            let peer = &mut self.peers[at];
            let frame = match frame::decode(&bytes[taken..], peer.frames_in + 1, FRAME_LENGTH_MAX) {
                Ok(Some(frame)) => frame,
                Ok(None) => return taken,
                Err(why) => {
                    self.log_refusal(format_args!("node {node}"), why);
                    to.close(id, Close::Now);
                    return bytes.len();
                }
            };
            let outcome = match frame.content {
                Content::Keepalive => None,
                Content::Message(message) => {
                    Some(log.handle_message(node, &message, frame.batches, now_ns))
                }
                Content::Control(ControlMessage::ChunkRequest(wanted)) => {
                    peer.outbox.handle_chunk_request(wanted);
                    None
                }
                // A lower value replaces a higher one: the peer has checked its log against that in the handshake, and since then an
                // operator may have accepted the loss.
                Content::Control(ControlMessage::Acknowledged(acknowledged)) => {
                    peer.acknowledged = Some(acknowledged);
                    // It takes effect at once: the next control message lets a sole voter elect
                    // itself.
                    let (term, index) = (Term(acknowledged.term), LogIndex(acknowledged.index));
                    log.raft.handle_committed_at_peer((term, index));
                    None
                }
                // It takes effect at once: a vote in the same read may make this node the leader.
                Content::Control(control @ ControlMessage::LossTerm(term)) => {
                    if term > self.loss_term {
                        self.loss_term = term;
                        self.events.push(PeerEvent::Control(node, control));
                    }
                    None
                }
                Content::Control(control) => {
                    self.events.push(PeerEvent::Control(node, control));
                    None
                }
            };
            match outcome {
                None | Some(Ok(MessageOutcome::Whole)) => {}
                Some(Ok(MessageOutcome::LogFull)) => {
                    // Backpressure: further batches wait in the leader's buffers for this node,
                    // where they affect no other peer.
                    peer.is_paused = true;
                    to.pause(id);
                    return taken;
                }
                Some(Err(why)) => {
                    self.log_refusal(format_args!("node {node}"), why);
                    if why.ends_connection() {
                        to.close(id, Close::Now);
                        return bytes.len();
                    }
                }
            }
            self.peers[at].frames_in += 1;
            taken += frame.length;
        }
    }

    /// Closes an unauthenticated connection other than `newest` if there are too many. Refused ones count too: they hold a slot of
    /// the driver for as long as their sender keeps them open. The order of eviction keeps a flood from displacing a peer's handshake.
    fn evict_unauthenticated(&mut self, newest: ConnectionId, to: &mut Connections) {
        let unauthenticated = || self.connections.iter().filter(|c| c.peer.is_none());
        if unauthenticated().count() <= UNAUTHENTICATED_MAX {
            return;
        }
        let priority = |c: &&Connection| {
            let is_same_host = |address: SocketAddr| address.ip() == c.address.ip();
            let mut configured = self.peers.iter().filter_map(|peer| peer.endpoint.address);
            let same_host = unauthenticated().filter(|other| is_same_host(other.address));
            (
                c.stage != Stage::Closing,
                configured.any(is_same_host),
                Reverse(same_host.count()),
                matches!(c.stage, Stage::AwaitingMac { .. }),
                c.since_ns,
            )
        };
        let older = unauthenticated().filter(|c| c.id != newest);
        if let Some(evicted) = older.min_by_key(priority).copied() {
            self.connections.retain(|c| c.id != evicted.id);
            to.close(evicted.id, Close::Now);
            if evicted.stage != Stage::Closing {
                let why = format_args!("closed, because more than {UNAUTHENTICATED_MAX} are open");
                self.log_unauthenticated(evicted.address, why);
            }
        }
    }

    fn end(&mut self, id: ConnectionId, why: CloseReason, log: &mut ReplicatedLog) {
        let Some(at) = self.connections.iter().position(|c| c.id == id) else {
            return;
        };
        let ended = self.connections.swap_remove(at);
        let Some(peer) = ended.peer.map(|at| &mut self.peers[at]) else {
            return;
        };
        if peer.connection != Some(id) {
            return;
        }
        peer.connection = None;
        if matches!(ended.stage, Stage::HelloSent { .. }) {
            peer.probe.abandoned_ns = Some(ended.since_ns);
        }
        let is_hung_up =
            matches!(ended.stage, Stage::HelloSent { .. }) && why != CloseReason::Local;
        if peer.is_fenced && is_hung_up {
            // Something accepts connections there, but does not use this protocol.
            let retry_ns = self.now_ns + FENCE_BACKOFF_NS;
            peer.retry_ns = peer.retry_ns.max(retry_ns);
        }
        if std::mem::take(&mut peer.is_up) {
            let node = peer.endpoint.node;
            // The process may come back soon.
            let is_probe = peer.endpoint.node > self.identity.node;
            peer.retry_ns = self.now_ns + if is_probe { PROBE_NS } else { RETRY_NS / 4 };
            self.counters.up.set(self.up_count() as u64);
            tracing::info!(%node, "cluster: connection lost");
            // If this node has closed the connection, the other process still runs.
            if why != CloseReason::Local {
                log.raft.handle_link_lost(node);
            }
            self.events.push(PeerEvent::Connection(node));
        }
    }
}

/// The next stage and the number of bytes consumed; `None` if more bytes are needed.
type Step = Result<Option<(Stage, usize)>, HandshakeError>;

/// The functions that the driver calls.
#[derive(Debug)]
pub struct Callbacks<'a> {
    pub peers: &'a mut Peers,
    pub log: &'a mut ReplicatedLog,
}

impl Handler for Callbacks<'_> {
    fn accepted(
        &mut self,
        to: &mut Connections,
        _: ListenerId,
        id: ConnectionId,
        address: SocketAddr,
    ) {
        self.peers.connections.push(Connection {
            id,
            stage: Stage::AwaitingHello,
            peer: None,
            address,
            since_ns: self.peers.now_ns,
            is_probe: false,
        });
        self.peers.evict_unauthenticated(id, to);
    }

    fn connected(
        &mut self,
        to: &mut Connections,
        id: ConnectionId,
        result: Result<(), std::io::ErrorKind>,
    ) {
        let random = self.peers.platform.random_id();
        let (Ok(()), Ok(random)) = (result, random) else {
            self.peers.end(id, CloseReason::Local, self.log);
            if result.is_ok() {
                to.close(id, Close::Now);
            }
            return;
        };
        let peers = &mut *self.peers;
        let Some(connection) = peers.connections.iter().find(|c| c.id == id) else {
            return to.close(id, Close::Now);
        };
        let node = connection.peer.map(|at| peers.peers[at].endpoint.node);
        let node = node.unwrap_or_default();
        let ours = peers.hello(node, random);
        if let Some(connection) = peers.find(id) {
            connection.stage = Stage::HelloSent { ours };
        }
        to.send(id, &ours.encode());
    }

    fn received(&mut self, to: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        let mut taken = 0;
        loop {
            let Some(connection) = self.peers.find(id).copied() else {
                return bytes.len();
            };
            if matches!(connection.stage, Stage::Closing | Stage::Contested { .. }) {
                return bytes.len();
            }
            let rest = &bytes[taken..];
            if let (Stage::Up { .. }, Some(at)) = (connection.stage, connection.peer) {
                return taken + self.peers.receive_frames(at, rest, to, self.log);
            }
            let step = self.peers.advance_handshake(id, rest, to, self.log);
            taken += step;
            if step == 0 || taken == bytes.len() {
                return taken;
            }
        }
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, id: ConnectionId, why: CloseReason) {
        self.peers.end(id, why, self.log);
    }
}
