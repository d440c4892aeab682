//! Finds out whether a peer is alive now, before an operator's command relies on its presence or its absence.
//!
//! Only evidence from after the start of the command counts: the response to a ping, or the result of a new connection attempt. The
//! caller polls until no result is pending.

use super::{PeerEndpoint, Peers, RETRY_NS, Stage};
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
    /// It has completed a handshake, but has not connected to this node. So its state is unknown.
    Alive,
    /// A node at its address refuses this one, or is refused by it.
    Refused(HandshakeError),
    Unreachable,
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
        }
    }

    fn ping(&mut self, at: usize, since_ns: u64, driver: &mut impl Driver) -> Contact {
        let (node, now_ns) = (self.node(at), self.now_ns);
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
        let current = self.peers[at].connection;
        let attempt = self.connections.iter().find(|c| Some(c.id) == current);
        let peer = &mut self.peers[at];
        let PeerEndpoint { node, address } = peer.endpoint;
        if address.is_none() {
            return Contact::NoAddress;
        }
        if peer.probe.dialed_ns < Some(since_ns) {
            match attempt {
                Some(new) if new.since_ns >= since_ns => peer.probe.dialed_ns = Some(new.since_ns),
                Some(old) if matches!(old.stage, Stage::Connecting) => {
                    driver.close(old.id, Close::Now)
                }
                Some(_) => {}
                None => {
                    peer.probe.dialed_ns = Some(self.now_ns);
                    self.connect(at, node > self.identity.node, driver);
                }
            }
            return Contact::Pending;
        }
        match peer.last_error {
            Some((why, at_ns)) if at_ns >= since_ns && !is_foreign(why) => Contact::Refused(why),
            _ if peer.probe.authenticated_ns >= Some(since_ns) => Contact::Alive,
            _ if attempt.map(|attempt| attempt.since_ns) == peer.probe.dialed_ns => {
                Contact::Pending
            }
            // A live peer closes the connection without a response if it still has a dead one under this node's id.
            _ if peer.probe.abandoned_ns >= Some(since_ns)
                && peer.probe.redialed_ns < Some(since_ns) =>
            {
                (peer.probe.dialed_ns, peer.probe.redialed_ns) = (None, Some(self.now_ns));
                Contact::Pending
            }
            _ => Contact::Unreachable,
        }
    }
}

/// Whether something other than a node of this cluster has taken over the address.
fn is_foreign(why: HandshakeError) -> bool {
    let foreign = [HandshakeError::NotANode, HandshakeError::OtherCluster];
    foreign.iter().any(|other| other.number() == why.number())
}
