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
use crate::replication::catch_up::{ReadBatches, ReadPiece};
use crate::replication::log::{BufferSpace, MessageOutcome, ReplicatedLog};
use crate::replication::outbox::{Outbox, SEND_BUFFER_BYTES};
use lockstep_journal::folder::{Acknowledged, NodeStart, PeerJournals, StoredMembership};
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
/// Time between two attempts to connect.
const RETRY_NS: u64 = 20 * MS;
/// The same after one of them has refused the other. People must correct that.
const REFUSED_RETRY_NS: u64 = 200 * MS;
/// After this time without a connection from a node with a higher number, this node asks there why.
const PROBE_NS: u64 = 2_000 * MS;
/// Between two attempts to reach a node that must hear that the group has gone on without it. Its address may be dead for good.
const FENCE_RETRY_NS: u64 = 500 * MS;
/// The same while something answers there that is no node of this group. It may belong to somebody else now. A greeting there may take as long:
/// a machine that was frozen finds it when it wakes up.
const FENCE_BACKOFF_NS: u64 = 10_000 * MS;
/// So long after the last refusal its reason is shown: then it was corrected, or the other node has ended.
const ERROR_VISIBLE_NS: u64 = 3_000 * MS;
/// A greeting that takes longer does not come from a member.
const HANDSHAKE_NS_MAX: u64 = 1_000 * MS;
/// A node that has nothing to send shows after this time that it is alive.
const KEEPALIVE_NS: u64 = 100 * MS;
/// A connection that is silent for longer is closed, and a new one is made.
const SILENCE_NS_MAX: u64 = 1_000 * MS;
/// The shortest time between two hard-state writes that only update how far the peers have acknowledged. No order waits for them.
const CHECKPOINT_NS: u64 = 1_000 * MS;
/// So many connections may be open whose sender is not known yet.
const UNAUTHENTICATED_MAX: usize = 16;
/// Places for connections whose sender is not known yet, in addition to those of the members. Fewer are kept, so
/// that a new connection finds a free place.
pub const SPARE_CONNECTIONS: u32 = 4 * UNAUTHENTICATED_MAX as u32;
/// How many bytes one connection may receive and send in a duty cycle.
const BUDGET_BYTES: u32 = 256 << 10;
/// Members, and those that were members while this process runs.
pub const PEERS_MAX: usize = 64;

/// Another member, as configured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerEndpoint {
    pub node: NodeId,
    /// `None`: this node's configuration does not say. Members with higher numbers connect by themselves.
    pub address: Option<SocketAddr>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "there are few connections, and a box could not be copied"
)]
enum Stage {
    /// The other node has connected. Its hello is still missing.
    AwaitingHello,
    /// We have answered its hello. Its proof is still missing.
    AwaitingMac {
        theirs: Hello,
        ours: Hello,
    },
    /// Its hello names a node that is connected from another process. The answer waits until that one is seen to be alive or gone.
    Contested {
        node: NodeId,
    },
    /// We have refused it as fenced. The MAC that acknowledges this is still missing.
    Fenced {
        node: NodeId,
        acknowledgement: [u8; MAC_LENGTH],
    },
    /// We are connecting.
    Connecting,
    /// We have sent our hello. Its hello and proof are still missing.
    HelloSent {
        ours: Hello,
    },
    Up {
        theirs: Hello,
    },
    /// We have told it why we do not talk to it. Nothing that it says counts any more.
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
    /// This node only wants to hear whether the other one refuses it. That one should connect.
    is_probe: bool,
}

#[derive(Debug)]
struct Peer {
    endpoint: PeerEndpoint,
    /// The connection in use, or the one that we are making.
    connection: Option<ConnectionId>,
    is_up: bool,
    /// It is no member any more, and must hear that the group has gone on without it.
    is_fenced: bool,
    /// When we may connect again, or ask; 0 = not said.
    retry_ns: u64,
    /// The batch that changed the group's members last, as it said when it connected.
    membership_index: u64,
    start: NodeStart,
    /// Its latest report. [`Peers::journals`] has it after the next checkpoint.
    acknowledged: Option<Acknowledged>,
    /// Of its log buffer, if it has said so.
    ring_length: Option<u64>,
    received_ns: u64,
    frames_in: u64,
    /// Whether the log buffer is full, so that nothing is read from this peer.
    is_paused: bool,
    outbox: Outbox,
    version: Option<BuildVersion>,
    report: Option<ReportMember>,
    /// Why the last greeting failed, and when.
    last_error: Option<(HandshakeError, u64)>,
    probe: Probe,
}

/// The connection to another member.
#[derive(Clone, Debug)]
pub struct LinkStatus {
    pub node: NodeId,
    pub is_up: bool,
    /// Of the member's program, if there was ever a connection.
    pub version: Option<BuildVersion>,
    /// What the member's program has, if there was ever a connection.
    pub report: Option<ReportMember>,
    /// Why the last greeting failed, unless one has succeeded since.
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

/// How many connections to members are up, and how many greetings and messages were refused.
#[derive(Clone, Debug)]
pub struct LinkCounters {
    pub up: Counter,
    pub refused: Counter,
    pub standbys: StandbyCounters,
}

/// What the loss of a site would cost now. On a standby: what it knows of itself.
#[derive(Clone, Debug)]
pub struct StandbyCounters {
    pub ready: Counter,
    pub lag_records: Counter,
    pub lag_ms: Counter,
}

/// What consensus is told of a member beside messages of consensus.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "only the report of a member is large, and it is rare; a box could not be copied"
)]
pub enum PeerEvent {
    /// There is a new connection, or none any more.
    Connection(NodeId),
    Control(NodeId, ControlMessage),
    /// This node has told it that the group has gone on without it.
    FenceAcknowledged(NodeId),
}

/// See the module.
#[derive(Debug)]
pub struct Peers {
    identity: Identity,
    /// A place in this list never changes: others ask for batches with it.
    peers: Vec<Peer>,
    connections: Vec<Connection>,
    /// Which journal each member had when this node first met it.
    journals: PeerJournals,
    /// Rises whenever [`Self::journals`] or [`Self::peer_membership_index`] may have changed.
    peer_set_version: u64,
    /// When [`Self::checkpoint_acknowledged`] is due.
    checkpoint_ns: u64,
    /// The last change of the members of which any of them has told.
    peer_membership_index: u64,
    /// The same of a member that refused this node, because it is none any more; 0 = nobody did.
    removed_index: u64,
    /// The group has gone on without this node.
    pub superseded_by: Option<TimelineRank>,
    /// A drill connects to no node: the addresses that it knows are those of production.
    pub is_drill: bool,
    /// The highest [`crate::replication::hard_state::PersistentState::loss_term`] of this node and its peers.
    pub loss_term: u64,
    /// This node goes on alone, and that is not on its disk yet. Until then nobody may hear of it: the others would end, and after a crash
    /// this node would know nothing of it.
    is_isolated: bool,
    events: Vec<PeerEvent>,
    /// The peer that is served first. After each question to the disk it is the next one, so that none waits for ever.
    first: usize,
    platform: SharedPlatform,
    now_ns: u64,
    counters: LinkCounters,
    /// Limits the lines that others can cause in the log.
    warnings: Warnings,
    /// The same for unauthenticated connections, so that a flood of them suppresses no warning about a peer.
    unauthenticated_warnings: Warnings,
    /// Where the members are, including this node.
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

/// The bounds of the driver that carries the connections between nodes.
pub fn limits(others: usize) -> Limits {
    Limits {
        connections_max: 2 * others as u32 + SPARE_CONNECTIONS,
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
    /// `members`: all of the group except this node.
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

    /// To be stored: a member that comes with another journal later has lost its own.
    pub fn journals(&self) -> &PeerJournals {
        &self.journals
    }

    /// A number that is the same as before only if the other nodes are known as before.
    pub fn peer_set_version(&self) -> u64 {
        self.peer_set_version
    }

    /// How many bytes of uncommitted batches every member can take that was ever connected, in addition to this node.
    pub fn shortest_ring(&self) -> u64 {
        let group = &self.identity.group;
        let members = self
            .peers
            .iter()
            .filter(|p| members::is_member(group, p.endpoint.node));
        let lengths = members.filter_map(|peer| peer.ring_length);
        lengths.fold(self.identity.ring_length, u64::min)
    }

    /// The last change of the members of which another node has told; 0 = none.
    pub fn peer_membership_index(&self) -> u64 {
        self.peer_membership_index
    }

    /// The last change of the members that a member knew when it said that this node is none; 0 = nobody said so.
    pub fn removed_index(&self) -> u64 {
        self.removed_index
    }

    /// Where a member is, if this node did not know it.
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

    /// Which nodes must hear that the group has gone on without them, and where they are.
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

    /// Who belongs to the group. Other nodes are told it when they connect.
    pub fn set_membership(&mut self, group: StoredMembership) {
        self.identity.group = group;
    }

    /// Which history of the group this node has, as its disk says. Others are refused.
    pub fn set_lineage(&mut self, lineage: u64) {
        self.identity.lineage = Some(lineage);
        self.is_isolated = false;
    }

    /// How much this node's group has done since the last promotion. It decides which group goes on if two meet.
    pub fn set_records_log2(&mut self, records_log2: u8) {
        self.identity.records_log2 = records_log2;
    }

    /// A node of the same group says that another history goes on. It may know less of this group than this node.
    pub fn handle_superseded(&mut self, by: TimelineRank) {
        if by.supersedes(&self.identity.timeline_rank()) {
            self.superseded_by = Some(by);
        }
    }

    /// This node goes on alone: nobody else counts any more, and what they have sent neither. It talks to nobody before
    /// [`Self::set_lineage`].
    pub fn isolate(&mut self, driver: &mut impl Driver) {
        self.is_isolated = true;
        for connection in &mut self.connections {
            connection.stage = Stage::Closing;
            driver.close(connection.id, Close::Now);
        }
    }

    /// The oldest event that consensus has not been told of.
    pub fn take_events(&mut self) -> Vec<PeerEvent> {
        std::mem::take(&mut self.events)
    }

    /// Whether [`Self::isolate`] is in effect.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// Members with a connection.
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

    /// Whether another node refuses this one. If none does, it may still reach nobody.
    pub fn is_refused(&self) -> bool {
        let by_peer = |why| matches!(why, HandshakeError::ByPeer(_) | HandshakeError::Removed(_));
        let mut members = self.peers.iter().filter(|peer| !peer.is_fenced);
        members.any(|peer| self.last_error_of(peer).is_some_and(by_peer))
    }

    /// Whether a former member's address belongs to a present one. Ids ascend, so a non-member with a higher id than that one may
    /// be a new node which this one does not know of yet.
    fn is_address_reassigned(&self, peer: PeerEndpoint) -> bool {
        let has_taken_over =
            |(node, address): &(_, _)| *node > peer.node && Some(*address) == peer.address;
        !members::is_member(&self.identity.group, peer.node)
            && self.member_addresses.iter().any(has_taken_over)
    }

    fn record_error(&mut self, at: usize, why: HandshakeError) {
        self.peers[at].last_error = Some((why, self.now_ns));
    }

    /// The connections, for people.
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

    /// Connects to members that have no connection, ends those that are silent, and reads on from those that had to wait.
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
                    // The first message of a new connection names the present commit.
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

    /// `is_probe`: only to hear whether that node refuses this one. It may have forgotten this node's address, because this one was
    /// removed from the group.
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
        // Without a history of its own, this node cannot prove anything to a node that was cut off.
        let may_connect = !self.is_isolated && (!peer.is_fenced || self.identity.lineage.is_some());
        let Some(address) = peer
            .endpoint
            .address
            .filter(|_| may_connect && !self.is_drill)
        else {
            return;
        };
        // There is no free descriptor or place: try again later.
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

    /// Sends a message of consensus. It is lost if there is no connection or no room, as on any network.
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

    /// Sends each connected member the notice that `control` has for it.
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

    /// Sends batches that wait, as far as there is room. Returns how many messages left.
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

    /// Whether batches can leave in the next turn, see [`Outbox::awaits_budget`].
    pub fn awaits_budget(&self) -> bool {
        let mut peers = self.peers.iter();
        peers.any(|peer| peer.is_up && peer.outbox.awaits_budget())
    }

    /// Handles a part of this node's files.
    pub fn handle_piece(&mut self, read: ReadPiece) {
        if let Some(peer) = self.peers.get_mut(read.peer) {
            peer.outbox.handle_piece(read);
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

    /// A member has said what its program has.
    pub fn set_report(&mut self, node: NodeId, report: ReportMember) {
        if let Some(at) = self.index_of(node) {
            self.peers[at].report = Some(ReportMember {
                node: node.0,
                ..report
            });
        }
    }

    /// A member has all that it ever confirmed. From now on, an older state of its disk would be noticed.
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

    /// Handles frames of a member. Returns the number of bytes taken.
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
                Content::Nothing => None,
                Content::Message(message) => {
                    Some(log.handle_message(node, &message, frame.batches, now_ns))
                }
                Content::Control(ControlMessage::WantPiece(wanted)) => {
                    peer.outbox.handle_piece_request(wanted);
                    None
                }
                // A lower value replaces a higher one: the peer has checked its log against that in the handshake, and since then an
                // operator may have accepted the loss.
                Content::Control(ControlMessage::Acknowledged(acknowledged)) => {
                    peer.acknowledged = Some(acknowledged);
                    // It takes effect at once: the next notice lets a sole voter elect itself.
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
                    // The next batches wait in the leader's own buffers, where they affect nobody else.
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
            // Something accepts connections there, and does not know this protocol.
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

/// The next stage and the number of bytes taken; `None` if more bytes are needed.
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
