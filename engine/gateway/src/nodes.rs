//! The watch connections, and the choice of the leader.
//!
//! Links are opened only to the followed node, and all are replaced whenever a watch connection to it ends, because
//! confirmations may have been lost with it. Otherwise a full request buffer could wait for ever.

use crate::context::{Context, Nonce};
use crate::settings::NODES_MAX;
use crate::state::{NodeState, WatchState};
use crate::stats::NodeView;
use lockstep_net::{Close, ConnectionId, Connections, Driver};
use lockstep_runtime::host_port::HostPort;
use lockstep_wire::link::{self, GatewayPacket, LinkError, NodePacket, Request, Status, kind};
use lockstep_wire::soup::Frame;
use std::net::SocketAddr;

/// The time between attempts during an outage, if the node does not listen. It adds to the pause when a single node
/// restarts.
pub(crate) const RETRY_REFUSED_NS: u64 = 2_000_000;
/// The time between attempts during an outage, if the node has accepted the connection, which costs it more.
const RETRY_CLOSED_NS: u64 = 20_000_000;
/// The time between attempts while there is a leader, or the outage is older than the grace period.
const RETRY_CALM_NS: u64 = 100_000_000;
/// The time between attempts after a protocol error.
const RETRY_ERROR_NS: u64 = 500_000_000;

/// The release of this binary, which each heartbeat reports.
const RELEASE: [u16; 3] = [
    number(env!("CARGO_PKG_VERSION_MAJOR")),
    number(env!("CARGO_PKG_VERSION_MINOR")),
    number(env!("CARGO_PKG_VERSION_PATCH")),
];

const fn number(digits: &str) -> u16 {
    match u16::from_str_radix(digits, 10) {
        Ok(number) => number,
        Err(_) => panic!("a part of the release number exceeds 16 bits"),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Connecting,
    HelloSent(Nonce),
    Requested,
    Up(Status),
}

#[derive(Clone, Copy, Debug)]
struct Watch {
    id: ConnectionId,
    address: SocketAddr,
    stage: Stage,
    heard_ns: u64,
    sent_ns: u64,
}

#[derive(Debug)]
struct Node {
    name: HostPort,
    is_configured: bool,
    /// Its id, as it or another node last reported it.
    id: Option<u64>,
    /// Tried in turn, beginning with the first.
    addresses: Vec<SocketAddr>,
    watch: Option<Watch>,
    /// The last attempt to connect, and the least time from it to the next.
    attempt: Option<(u64, u64)>,
    /// The nodes that it has listed on this connection, and whether the list is complete.
    listed: (Vec<Option<HostPort>>, bool),
}

impl Node {
    fn new(name: HostPort, is_configured: bool) -> Self {
        Self {
            addresses: name.socket_addr().into_iter().collect(),
            name,
            is_configured,
            id: None,
            watch: None,
            attempt: None,
            listed: (Vec::new(), false),
        }
    }

    /// Its working watch connection.
    fn up(&self) -> Option<Followed> {
        let Watch { id, address, stage, .. } = self.watch?;
        let Stage::Up(status) = stage else {
            return None;
        };
        Some(Followed { watch: id, address, status })
    }
}

/// The node to which links are opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Followed {
    watch: ConnectionId,
    pub address: SocketAddr,
    pub status: Status,
}

#[derive(Debug)]
pub(crate) struct Nodes {
    nodes: Vec<Node>,
    followed: Option<Followed>,
    /// When a leader was last followed, or the relay started.
    pub followed_ns: u64,
    /// The forced promotions of the last leader. A node with fewer may be a site that was given up and still serves, so
    /// it is ignored for the grace period.
    pub promotions_min: u16,
    /// True if a status has changed, or a watch connection has ended, since the last [`Nodes::choose_leader`].
    pub has_changed: bool,
    /// True if a watch connection to the followed node has ended since then.
    must_relink: bool,
}

impl Nodes {
    pub fn new(cx: &Context) -> Self {
        let mut this = Self {
            nodes: Vec::with_capacity(NODES_MAX),
            followed: None,
            followed_ns: cx.clock.now_ns,
            promotions_min: 0,
            has_changed: false,
            must_relink: false,
        };
        for name in &cx.settings.nodes {
            this.entry(name, true);
        }
        this
    }

    /// The node of this name, which is added if it is new. `None` if there are too many.
    fn entry(&mut self, name: &HostPort, is_configured: bool) -> Option<&mut Node> {
        if self.nodes.len() < NODES_MAX && self.nodes.iter().all(|node| node.name != *name) {
            self.nodes.push(Node::new(name.clone(), is_configured));
        }
        self.nodes.iter_mut().find(|node| node.name == *name)
    }

    #[inline]
    pub fn followed(&self) -> Option<&Followed> {
        self.followed.as_ref()
    }

    /// Returns whether clients may be waiting for a leader.
    pub fn is_urgent(&self, cx: &Context) -> bool {
        self.followed.is_none() && cx.clock.age_ns(self.followed_ns) < cx.grace_ns
    }

    /// Returns whether the node is watched under another name. A second connection could displace the first at the
    /// node.
    fn is_alias(&self, node: &Node) -> bool {
        let is_same = |other: &Node| other.id == node.id && other.up().is_some();
        node.up().is_none() && self.nodes.iter().any(is_same)
    }

    pub fn views(&self) -> impl Iterator<Item = NodeView<'_>> {
        let nodes = self.nodes.iter().filter(|node| !self.is_alias(node));
        nodes.map(|node| NodeView { name: &node.name, is_connected: node.up().is_some() })
    }

    pub fn handle_resolved(&mut self, name: &HostPort, addresses: &[SocketAddr]) {
        // The order of known addresses stays, so that a failed one is not tried first again.
        let is_new = |node: &&mut Node| {
            node.addresses.len() != addresses.len() || addresses.iter().any(|new| !node.addresses.contains(new))
        };
        let node = self.nodes.iter_mut().find(|node| node.name == *name);
        if let Some(node) = node.filter(is_new) {
            node.addresses = addresses.to_vec();
        }
    }

    pub fn index_of(&self, id: ConnectionId) -> Option<usize> {
        let has_it = |node: &Node| node.watch.is_some_and(|watch| watch.id == id);
        self.nodes.iter().position(has_it)
    }

    /// Connects, sends heartbeats, and ends silent connections.
    pub fn poll_timers(&mut self, cx: &mut Context, driver: &mut impl Driver) {
        let now_ns = cx.clock.now_ns;
        if self.followed.is_some() {
            self.followed_ns = now_ns;
        } else if self.promotions_min != 0 && !self.is_urgent(cx) {
            self.promotions_min = 0;
            self.has_changed = true;
        }
        for index in 0..self.nodes.len() {
            let Some(watch) = &mut self.nodes[index].watch else {
                self.connect(index, cx, driver);
                continue;
            };
            let is_requested = matches!(watch.stage, Stage::Requested | Stage::Up(_));
            if cx.is_stale(watch.heard_ns) {
                self.disconnect(index, "it is silent", cx, driver.connections());
            } else if is_requested && cx.clock.age_ns(watch.sent_ns) >= cx.heartbeat_ns() {
                watch.sent_ns = now_ns;
                let mut heartbeat = [0; link::PACKET_LENGTH_MAX];
                let mut length = GatewayPacket::Release(RELEASE).encode(&mut heartbeat);
                length += GatewayPacket::ClientsMax(cx.settings.clients_max).encode(&mut heartbeat[length..]);
                if driver.send_capacity(watch.id) >= length {
                    driver.send(watch.id, &heartbeat[..length]);
                }
            }
        }
    }

    fn connect(&mut self, index: usize, cx: &Context, driver: &mut impl Driver) {
        let retry_min_ns = if self.is_urgent(cx) { 0 } else { RETRY_CALM_NS };
        let node = &self.nodes[index];
        let is_early = |(at_ns, retry_ns)| cx.clock.age_ns(at_ns) < retry_min_ns.max(retry_ns);
        if node.attempt.is_some_and(is_early) || self.is_alias(node) {
            return;
        }
        let node = &mut self.nodes[index];
        let now_ns = cx.clock.now_ns;
        let Some(&address) = node.addresses.first() else {
            return;
        };
        node.attempt = Some((now_ns, RETRY_REFUSED_NS));
        node.listed = (Vec::new(), false);
        match driver.connect(address) {
            Ok(id) => {
                node.watch = Some(Watch { id, address, stage: Stage::Connecting, heard_ns: now_ns, sent_ns: now_ns });
            }
            Err(_) => node.addresses.rotate_left(1),
        }
    }

    pub fn handle_connected(&mut self, index: usize, cx: &mut Context, net: &mut Connections) {
        let node = &mut self.nodes[index];
        if let Some(watch) = &mut node.watch {
            watch.stage = Stage::HelloSent(cx.send_hello(watch.id, net));
            node.attempt = Some((cx.clock.now_ns, RETRY_CLOSED_NS));
        }
    }

    /// Ends a node's watch connection, if it has one.
    pub fn disconnect(&mut self, index: usize, why: &str, cx: &mut Context, net: &mut Connections) {
        let node = &mut self.nodes[index];
        let Some(watch) = node.watch.take() else {
            return;
        };
        net.close(watch.id, Close::Now);
        let Stage::Up(status) = watch.stage else {
            let failed = node.addresses.len().min(1);
            return node.addresses.rotate_left(failed);
        };
        self.has_changed = true;
        self.must_relink |= self.followed.is_some_and(|it| it.status.node == status.node);
        if let Some(suppressed) = cx.may_log() {
            let address = &node.name;
            let node = status.node;
            tracing::warn!(node, %address, reason = why, suppressed, "lost the watch connection to a node");
        }
    }

    pub fn disconnect_all(&mut self, why: &str, cx: &mut Context, net: &mut Connections) {
        for index in 0..self.nodes.len() {
            self.disconnect(index, why, cx, net);
        }
    }

    /// Excludes a time in which the relay did not run from the nodes' silence.
    pub fn handle_stall(&mut self, gap_ns: u64) {
        for watch in self.nodes.iter_mut().filter_map(|node| node.watch.as_mut()) {
            watch.heard_ns += gap_ns;
        }
    }

    /// Consumes whole packets. Calls `confirm` with the token and the count of each confirmation.
    pub fn handle_received(
        &mut self,
        index: usize,
        bytes: &[u8],
        cx: &mut Context,
        net: &mut Connections,
        mut confirm: impl FnMut(u64, u64, &mut Context, &mut Connections),
    ) -> usize {
        let mut consumed = 0;
        let error = loop {
            let frame = match link::split(&bytes[consumed..]) {
                Ok(Some(frame)) => frame,
                Ok(None) => return consumed,
                Err(error) => break error.to_string(),
            };
            consumed += frame.length();
            match self.handle_packet(index, &frame, cx, net) {
                Ok(NodePacket::Confirmed { token, applied }) => confirm(token, applied, cx, net),
                Ok(NodePacket::Refused { text, .. }) => break text.to_owned(),
                Ok(_) => {}
                Err(error) => break error.to_string(),
            }
        };
        let node = &mut self.nodes[index];
        node.attempt = Some((cx.clock.now_ns, RETRY_ERROR_NS));
        if let Some(watch) = node.watch {
            cx.report_node_error(watch.address, &error);
        }
        self.disconnect(index, "protocol error", cx, net);
        bytes.len()
    }

    /// Handles all packets but confirmations and refusals, which it returns.
    fn handle_packet<'a>(
        &mut self,
        index: usize,
        frame: &Frame<'a>,
        cx: &mut Context,
        net: &mut Connections,
    ) -> Result<NodePacket<'a>, LinkError> {
        let node = &mut self.nodes[index];
        let watch = node.watch.as_mut().expect("the bytes are from its watch");
        watch.heard_ns = cx.clock.now_ns;
        if let Stage::HelloSent(nonce) = watch.stage
            && frame.packet_type != kind::REFUSED
        {
            cx.send_request(watch.id, nonce, frame, &Request::Watch, net)?;
            watch.stage = Stage::Requested;
            watch.sent_ns = cx.clock.now_ns;
            return Ok(NodePacket::Ignored);
        }
        let packet = NodePacket::parse(frame)?;
        match packet {
            NodePacket::Status(status) => {
                self.has_changed |= watch.stage != Stage::Up(status);
                (watch.stage, node.id) = (Stage::Up(status), Some(status.node));
            }
            NodePacket::Address { index: position, count, node: id, address } => {
                self.handle_address(index, position, count, id, address)
            }
            NodePacket::Opened { .. } | NodePacket::Resumed { .. } => {
                return Err(LinkError::Unexpected(frame.packet_type));
            }
            NodePacket::Confirmed { .. }
            | NodePacket::Refused { .. }
            | NodePacket::Soup(_)
            | NodePacket::Upgrade(_)
            | NodePacket::Ignored => {}
        }
        Ok(packet)
    }

    fn handle_address(&mut self, index: usize, position: u8, count: u8, id: u64, text: &str) {
        let is_usable = |name: &HostPort| {
            let address = name.socket_addr();
            name.port() != 0 && !address.is_some_and(|it| it.ip().is_unspecified())
        };
        let name = text.parse().ok().filter(is_usable);
        if let Some(node) = name.as_ref().and_then(|name| self.entry(name, false))
            && node.up().is_none()
        {
            node.id = Some(id);
        }
        let (list, is_complete) = &mut self.nodes[index].listed;
        if position == 0 {
            list.clear();
        }
        // The rest of a list that began before a handover is not collected.
        if list.len() == usize::from(position) {
            list.push(name);
        }
        *is_complete = list.len() == usize::from(count) && count != 0;
        self.has_changed |= *is_complete;
    }

    /// Follows the serving node with the highest promotions and term. Returns whether all links must be replaced.
    pub fn choose_leader(&mut self, cx: &mut Context, net: &mut Connections) -> bool {
        self.has_changed = false;
        let is_serving = |it: &Followed| it.status.term != 0 && it.status.promotions >= self.promotions_min;
        let rank = |it: &Followed| (it.status.promotions, it.status.term, Some(*it) == self.followed);
        let serving = self.nodes.iter().filter_map(Node::up).filter(is_serving);
        let best = serving.max_by_key(rank);
        let before = std::mem::replace(&mut self.followed, best);
        self.prune_removed(cx, net);
        let must_relink = std::mem::take(&mut self.must_relink);
        if best == before {
            return must_relink;
        }
        let outage_ms = cx.clock.age_ns(self.followed_ns) / 1_000_000;
        self.followed_ns = cx.clock.now_ns;
        if let Some(best) = best {
            self.promotions_min = best.status.promotions;
            cx.stats.leader_changes += 1;
        }
        match (best, cx.may_log()) {
            (Some(Followed { address, status, .. }), Some(_)) => {
                let Status { node, term, .. } = status;
                tracing::info!(node, term, %address, outage_ms, "following the leader");
            }
            (None, Some(_)) => tracing::warn!("no node serves clients: holding their requests"),
            (_, None) => {}
        }
        true
    }

    /// Forgets the learned nodes that are unreachable and that the leader no longer lists.
    fn prune_removed(&mut self, cx: &mut Context, net: &mut Connections) {
        let Some(leader) = self.followed.and_then(|it| self.index_of(it.watch)) else {
            return;
        };
        let (list, true) = self.nodes[leader].listed.clone() else {
            return;
        };
        for index in (0..self.nodes.len()).rev() {
            let node = &self.nodes[index];
            let is_listed = list.iter().any(|name| name.as_ref() == Some(&node.name));
            if !node.is_configured && !is_listed && node.up().is_none() {
                self.disconnect(index, "it was removed", cx, net);
                self.nodes.remove(index);
            }
        }
    }

    /// Connections that are still in their handshake are added to `abandoned`.
    pub fn export(&self, abandoned: &mut Vec<u64>) -> Vec<NodeState> {
        let export = |node: &Node| {
            abandoned.extend(node.watch.filter(|_| node.up().is_none()).map(|it| it.id.0));
            NodeState {
                name: node.name.clone(),
                id: node.id,
                addresses: node.addresses.clone(),
                watch: node.up().map(|it| WatchState {
                    connection: it.watch.0,
                    address: it.address,
                    node: it.status.node,
                    promotions: it.status.promotions,
                    term: it.status.term,
                    is_followed: Some(it) == self.followed,
                }),
            }
        };
        self.nodes.iter().map(export).collect()
    }

    /// A node that is no longer configured counts as learned. If there are too many, its connection is added to
    /// `abandoned`.
    pub fn import(&mut self, state: &NodeState, cx: &Context, abandoned: &mut Vec<u64>) {
        let Some(node) = self.entry(&state.name, false) else {
            self.must_relink |= state.watch.is_some();
            self.has_changed = true;
            return abandoned.extend(state.watch.map(|watch| watch.connection));
        };
        node.id = state.id;
        node.addresses.clone_from(&state.addresses);
        node.watch = state.watch.map(|watch| Watch {
            id: ConnectionId(watch.connection),
            address: watch.address,
            stage: Stage::Up(Status { node: watch.node, promotions: watch.promotions, term: watch.term }),
            heard_ns: cx.clock.now_ns,
            sent_ns: 0,
        });
        if state.watch.is_some_and(|watch| watch.is_followed) {
            self.followed = node.up();
        }
    }
}
