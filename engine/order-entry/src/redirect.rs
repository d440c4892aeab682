//! Redirects clients to the leader while this node does not lead.
//!
//! After a failover, clients reconnect before a new leader is elected. Their logins are held
//! briefly, so that they need not reconnect if this node wins.

use super::{OrderEntry, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_pipeline::status::Status;
use lockstep_record::event::LoginRejectReason;
use lockstep_runtime::host_port::HOST_PORT_LENGTH_MAX;
use lockstep_wire::link;
use lockstep_wire::soup::{DEBUG_PACKET_LENGTH_MAX, DEBUG_TEXT_LENGTH_MAX, encode_debug};
use std::sync::Arc;

/// Longest time that a login waits for a leader. It is then rejected, and the client can try
/// another node, which may reach more of the cluster.
const LEADER_WAIT_NS_MAX: u64 = 100_000_000;

const _: () = assert!("node 18446744073709551615 leads: ".len() + HOST_PORT_LENGTH_MAX <= DEBUG_TEXT_LENGTH_MAX);

/// The current leader, and the client addresses of the cluster's nodes.
#[derive(Clone, Debug)]
pub struct Redirector {
    node: u64,
    /// Holds the nodes' client addresses.
    status: Arc<Status>,
    leader: u64,
    /// The leader may have failed.
    is_leader_silent: bool,
    /// This node leads and has taken over from the previous leader.
    is_serving: bool,
}

/// Which node accepts logins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LoginTarget {
    This,
    Another,
    /// There is no leader, or it may have failed, or this node leads and does not serve clients
    /// yet.
    Undecided,
}

impl Redirector {
    /// `node` is this node's id.
    pub fn new(node: u64, status: Arc<Status>) -> Self {
        Self { node, status, leader: 0, is_leader_silent: false, is_serving: false }
    }

    fn login_target(&self) -> LoginTarget {
        match self.leader {
            _ if self.is_serving => LoginTarget::This,
            0 => LoginTarget::Undecided,
            _ if self.is_leader_silent => LoginTarget::Undecided,
            leader if leader == self.node => LoginTarget::Undecided,
            _ => LoginTarget::Another,
        }
    }

    /// The status for gateways while the node serves in `term`, and the version of [`Self::order_ports`].
    pub(super) fn for_gateways(&self, term: u64) -> (link::Status, u64) {
        let status = link::Status { node: self.node, promotions: self.status.promotions() as u16, term };
        (status, self.status.order_ports.version())
    }

    pub(super) fn set_gateway(&self, fingerprint: u64) {
        self.status.set_gateway(fingerprint);
    }

    pub(super) fn order_ports(&self) -> Arc<[(u64, String)]> {
        self.status.order_ports.get()
    }

    /// The text of the Debug packet that precedes Login Rejected.
    fn text(&self) -> String {
        let leader = self.leader;
        let other = (leader != self.node).then_some(leader);
        match other.and_then(|other| self.status.addresses.clients(other)) {
            Some(address) => format!("node {leader} leads: {address}"),
            None if leader != 0 => format!("node {leader} leads"),
            None => "no leader elected: retry on this node or another".to_owned(),
        }
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Refreshes the known leader. Called in every duty cycle.
    pub fn refresh_leader(&mut self, status: &Status) {
        if let Some(redirector) = &mut self.redirector {
            redirector.leader = status.leader();
            redirector.is_leader_silent = status.is_leader_silent();
            redirector.is_serving = status.is_serving();
        }
    }

    pub(super) fn login_target(&self) -> LoginTarget {
        self.redirector.as_ref().map_or(LoginTarget::This, Redirector::login_target)
    }

    /// Holds a login until the cluster has a leader.
    pub(super) fn await_leader(&mut self, id: ConnectionId) {
        let until_ns = self.now_ns + LEADER_WAIT_NS_MAX;
        self.awaiting_leader.push_back((id, until_ns));
    }

    /// Resumes or redirects the logins that waited for a leader. Returns their number.
    pub(super) fn decide_logins(&mut self, out: &mut impl Out) -> usize {
        let login_target = self.login_target();
        let mut work = 0;
        while let Some((id, until_ns)) = self.awaiting_leader.front().copied() {
            match login_target {
                LoginTarget::This => self.unverified.push_back(id),
                LoginTarget::Undecided if self.now_ns < until_ns => break,
                LoginTarget::Undecided | LoginTarget::Another => self.redirect_login(id, out),
            }
            self.awaiting_leader.pop_front();
            work += 1;
        }
        work
    }

    /// Rejects a login, and sends the leader's address if it is known.
    pub(super) fn redirect_login(&mut self, id: ConnectionId, out: &mut impl Out) {
        let Some(text) = self.redirector.as_ref().map(Redirector::text) else {
            return;
        };
        let Some(connection) = self.connection(id) else {
            return;
        };
        if connection.link.is_some() {
            return self.refuse_link(id, link::Refusal::NotLeader, &text, out);
        }
        let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
        let length = encode_debug(&text, &mut packet);
        out.send_all(id, &packet[..length]);
        self.reject_login(id, LoginRejectReason::SessionNotAvailable, out);
    }
}
