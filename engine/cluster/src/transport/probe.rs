//! Finds out whether a peer is alive now, before an operator's command relies on its presence or its absence.
//!
//! Only evidence from after the start of the command counts: the response to a ping, or the result of a new connection
//! attempt. The caller polls until no result is pending.

use super::{Peers, RETRY_NS, Stage};
use crate::handshake::HandshakeError;
use crate::protocol::control::ControlMessage;
use lockstep_net::{Close, Driver};
use lockstep_raft::NodeId;

/// The result of a probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contact {
    Pending,
    /// It has responded to a ping, after a report of its log and its leader.
    Responded,
    /// It has completed a handshake, but is not connected now. So its state is unknown.
    Alive,
    /// A node at its address refuses this one, or is refused by it.
    Refused(HandshakeError),
    /// A new attempt at each of its addresses has failed.
    Unreachable,
    /// It is unreachable, and had another cluster key when this node last reached it.
    OtherKey,
    NoAddress,
}

impl Peers {
    /// Takes the next step of a probe that began at `since_ns`.
    pub fn probe(&mut self, node: NodeId, since_ns: u64, driver: &mut impl Driver) -> Contact {
        match self.index_of(node) {
            Some(at) if self.peers[at].is_up => self.ping(at, since_ns, driver),
            Some(at) => self.dial(at, since_ns, driver),
            None => Contact::NoAddress,
        }
    }

    pub fn handle_pong(&mut self, node: NodeId, pinged_ns: u64) {
        if let Some(at) = self.index_of(node) {
            self.peers[at].probe.responded_ns = Some(pinged_ns);
            self.peers[at].round_trip.handle_pong(pinged_ns, self.now_ns);
        }
    }

    fn ping(&mut self, at: usize, since_ns: u64, driver: &mut impl Driver) -> Contact {
        let node = self.node(at);
        let now_ns = self.now_ns;
        let probe = &mut self.peers[at].probe;
        if probe.responded_ns >= Some(since_ns) {
            return Contact::Responded;
        }
        // A ping is dropped if the send buffer is full.
        if probe.pinged_ns < Some(since_ns.max(now_ns.saturating_sub(RETRY_NS))) {
            probe.pinged_ns = Some(now_ns);
            let ping = |to| (to == node).then_some(ControlMessage::Ping(now_ns));
            self.send_control(driver.connections(), ping);
        }
        Contact::Pending
    }

    fn dial(&mut self, at: usize, since_ns: u64, driver: &mut impl Driver) -> Contact {
        let peer = &mut self.peers[at];
        match peer.last_error {
            Some((why, at_ns)) if at_ns >= since_ns && !is_foreign(why) => {
                return Contact::Refused(why);
            }
            _ if peer.probe.authenticated_ns >= Some(since_ns) => return Contact::Alive,
            _ => {}
        }
        let redialed_ns = peer.probe.redialed_ns.filter(|at_ns| *at_ns >= since_ns);
        if peer.route.is_exhausted(redialed_ns.unwrap_or(since_ns)) {
            if redialed_ns.is_some() || peer.probe.abandoned_ns < Some(since_ns) {
                return if peer.has_other_key { Contact::OtherKey } else { Contact::Unreachable };
            }
            // A live peer closes the connection without a response if it still has a dead one under this node's id.
            peer.probe.redialed_ns = Some(self.now_ns);
        }
        match self.connections.iter().find(|c| Some(c.id) == peer.connection) {
            Some(old) if old.since_ns < since_ns && matches!(old.stage, Stage::Connecting) => {
                driver.close(old.id, Close::Now)
            }
            Some(_) => {}
            None => self.connect(at, driver),
        }
        Contact::Pending
    }
}

/// Whether something other than a node of this cluster has taken over the address.
fn is_foreign(why: HandshakeError) -> bool {
    let foreign = [HandshakeError::NotANode, HandshakeError::OtherCluster];
    foreign.iter().any(|other| other.number() == why.number())
}
