//! Sends clients to the node that leads, while this one does not.
//!
//! After a failover, clients connect again before there is a new leader. Their logins wait for a moment. If this node becomes
//! the leader, they need no other connection.

use super::{Gateway, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_pipeline::status::Status;
use lockstep_record::event::LoginRejectReason;
use lockstep_wire::soup::{DEBUG_PACKET_LENGTH_MAX, encode_debug};
use std::sync::Arc;

/// A login waits at most this long for a leader. Then the client is told that there is none, and may try another node, which
/// perhaps reaches more of the group.
const UNDECIDED_NS_MAX: u64 = 100_000_000;

/// Where clients of the group's nodes connect, and who leads.
#[derive(Clone, Debug)]
pub struct Elsewhere {
    node: u64,
    /// It knows the addresses.
    status: Arc<Status>,
    leader: u64,
    /// The leader may be lost.
    is_leader_silent: bool,
    /// This node leads, and knows which logins count.
    is_serving: bool,
}

/// Which node takes logins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Taker {
    This,
    Another,
    /// There is no leader, or it may be lost, or this node leads and does not serve clients yet.
    Undecided,
}

impl Elsewhere {
    /// `node`: this one.
    pub fn new(node: u64, status: Arc<Status>) -> Self {
        Self {
            node,
            status,
            leader: 0,
            is_leader_silent: false,
            is_serving: false,
        }
    }

    fn taker(&self) -> Taker {
        match self.leader {
            _ if self.is_serving => Taker::This,
            0 => Taker::Undecided,
            _ if self.is_leader_silent => Taker::Undecided,
            leader if leader == self.node => Taker::Undecided,
            _ => Taker::Another,
        }
    }

    /// What a client is told before its login is refused.
    fn text(&self) -> String {
        let leader = self.leader;
        let other = (leader != self.node).then_some(leader);
        match other.and_then(|other| self.status.addresses.clients(other)) {
            Some(address) => format!("node {leader} leads: {address}"),
            None if leader != 0 => format!("node {leader} leads"),
            None => "no node leads at the moment: try again, here or at another node".to_owned(),
        }
    }
}

impl<S: StreamSource> Gateway<S> {
    /// In a group, in each duty cycle: who leads.
    pub fn look_who_leads(&mut self, status: &Status) {
        if let Some(elsewhere) = &mut self.elsewhere {
            elsewhere.leader = status.leader();
            elsewhere.is_leader_silent = status.is_leader_silent();
            elsewhere.is_serving = status.is_serving();
        }
    }

    pub(super) fn taker(&self) -> Taker {
        self.elsewhere
            .as_ref()
            .map_or(Taker::This, Elsewhere::taker)
    }

    /// Keeps a login until the group has a leader.
    pub(super) fn await_leader(&mut self, id: ConnectionId) {
        let until_ns = self.now_ns + UNDECIDED_NS_MAX;
        self.undecided.push_back((id, until_ns));
    }

    /// Goes on with the logins that have waited for a leader. Returns how many.
    pub(super) fn decide_logins(&mut self, out: &mut impl Out) -> usize {
        let (taker, mut work) = (self.taker(), 0);
        while let Some((id, until_ns)) = self.undecided.front().copied() {
            match taker {
                Taker::This => self.unverified.push_back(id),
                Taker::Undecided if self.now_ns < until_ns => break,
                Taker::Undecided | Taker::Another => self.send_elsewhere(id, out),
            }
            self.undecided.pop_front();
            work += 1;
        }
        work
    }

    /// Refuses a login that another node must have, and says which.
    pub(super) fn send_elsewhere(&mut self, id: ConnectionId, out: &mut impl Out) {
        let Some(text) = self.elsewhere.as_ref().map(Elsewhere::text) else {
            return;
        };
        if self.connection(id).is_none() {
            return;
        }
        let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
        let length = encode_debug(&text, &mut packet);
        out.send_all(id, &packet[..length]);
        self.reject_login(id, LoginRejectReason::SessionNotAvailable, out);
    }
}
