//! The socket addresses of a peer, which are dialled in turn.

use super::{PEERS_MAX, Peer, Peers};
use lockstep_raft::NodeId;
use std::net::SocketAddr;

/// The addresses of one peer. The first one is dialled next.
#[derive(Debug, Default)]
pub(super) struct Route(Vec<Target>);

#[derive(Clone, Copy, Debug)]
struct Target {
    address: SocketAddr,
    /// When the last attempt began that has ended.
    tried_ns: Option<u64>,
}

impl Route {
    /// Returns the address to dial now, and moves it to the end.
    pub fn rotate(&mut self) -> Option<SocketAddr> {
        let address = self.0.first()?.address;
        self.0.rotate_left(1);
        Some(address)
    }

    /// Records the end of a connection or attempt that began at `since_ns`. An address that has worked is dialled first
    /// again.
    pub fn handle_ended(&mut self, address: SocketAddr, since_ns: u64, has_worked: bool) {
        if let Some(at) = self.0.iter().position(|known| known.address == address) {
            self.0[at].tried_ns = Some(since_ns);
            if has_worked {
                self.0.rotate_left(at);
            }
        }
    }

    /// Whether each address has had an attempt that began at `since_ns` or later, and has ended.
    pub fn is_exhausted(&self, since_ns: u64) -> bool {
        self.0.iter().all(|known| known.tried_ns >= Some(since_ns))
    }

    /// Whether a connection from `address` comes from one of these hosts.
    pub fn has_host_of(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        self.0.iter().any(|known| known.address.ip() == ip)
    }
}

impl Peers {
    pub fn contains(&self, node: NodeId) -> bool {
        self.index_of(node).is_some()
    }

    /// Adds a peer without an address, unless it is known or there are too many. Returns whether it was added.
    pub fn add(&mut self, node: NodeId) -> bool {
        let is_added = !self.contains(node) && self.peers.len() < PEERS_MAX;
        if is_added {
            self.peers.push(Peer::new(node));
        }
        is_added
    }

    /// Sets the addresses of a peer, in order of preference. An established connection stays, wherever it leads.
    pub fn set_addresses(&mut self, node: NodeId, addresses: &[SocketAddr]) {
        let Some(at) = self.index_of(node) else {
            return;
        };
        let Route(targets) = &mut self.peers[at].route;
        targets.retain(|known| addresses.contains(&known.address));
        for &address in addresses.iter().rev() {
            if targets.iter().all(|known| known.address != address) {
                let tried_ns = None;
                targets.insert(0, Target { address, tried_ns });
            }
        }
    }

    /// Sets the peers that must be notified that they are fenced, and those of them that may still return. Call it also
    /// after a membership change.
    pub fn set_fenced(&mut self, nodes: &[NodeId], unresolved: &[NodeId]) {
        for peer in &mut self.peers {
            (peer.is_fenced, peer.is_unresolved) = (nodes.contains(&peer.node), unresolved.contains(&peer.node));
        }
        self.update_retired_keys();
    }
}
