//! Where the nodes are (decision 0074): this node's announcement, gossip about the others, and the resolution of host
//! names.
//!
//! The table itself is `Status::addresses`, which other threads read.

pub mod file;
pub mod resolver;

use crate::protocol::address::{AddressFragment, Reassembly};
use lockstep_config::{ClusterConfig, ClusterNode, HostPort};
use lockstep_pipeline::status::Status;
use lockstep_pipeline::status::addresses::{Addresses, NodeAddress};
use lockstep_raft::NodeId;
use resolver::Names;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The shortest time between two corrections of this node's entry. Two processes with the same id would otherwise
/// outbid each other at the speed of the network.
const CORRECTION_NS: u64 = 1_000_000_000;

/// The only writer of the address table.
#[derive(Debug)]
pub(crate) struct AddressBook {
    status: Arc<Status>,
    own: NodeAddress,
    configured: Vec<ClusterNode>,
    /// Rises with each change of the table. 0: it is as it was read from disk.
    revision: u64,
    /// The highest version of a peer's entry for this node that would prevail over its own.
    rival_version: Option<u64>,
    correction_ns: u64,
    /// The entry that is arriving from each peer.
    incoming: BTreeMap<NodeId, Reassembly>,
    pub names: Names,
}

impl AddressBook {
    /// Fills the table from `stored`, which was read from disk, and from the configuration.
    pub fn new(config: &ClusterConfig, stored: &[NodeAddress], status: Arc<Status>, names: Names) -> Self {
        let entry = |configured: &ClusterNode| {
            let mut entry = NodeAddress {
                node: configured.node,
                version: 0,
                peer: configured.address.clone(),
                clients: configured.clients.clone(),
            };
            let before = stored.iter().find(|known| known.node == entry.node);
            if entry.node == config.node {
                let next = |before: &NodeAddress| {
                    let has_moved = u64::from(!before.is_at(&entry));
                    before.version.saturating_add(has_moved)
                };
                entry.version = before.map_or(0, next).max(1);
            }
            entry
        };
        let own = entry(config.this_node().expect("the configuration is valid"));
        // The configuration comes first, so that it replaces the entries of version 0 from an earlier one.
        for known in config.nodes.iter().map(entry).chain(stored.iter().cloned()) {
            let is_configured = |node| config.nodes.iter().any(|entry| entry.node == node);
            status.addresses.merge(known, is_configured);
        }
        Self {
            revision: u64::from(status.addresses.all() != stored),
            status,
            own,
            configured: config.nodes.clone(),
            rival_version: None,
            correction_ns: 0,
            incoming: BTreeMap::new(),
            names,
        }
    }

    pub fn table(&self) -> &Addresses {
        &self.status.addresses
    }

    pub fn own(&self) -> &NodeAddress {
        &self.own
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The peer address of `node` in this node's configuration file.
    pub fn configured(&self, node: NodeId) -> Option<&HostPort> {
        let entry = self.configured.iter().find(|entry| entry.node == node.0);
        entry.map(|entry| &entry.address)
    }

    /// Handles gossip from an authenticated peer. Returns the entry that has changed, if any. `is_needed`: see
    /// [`Addresses::merge`].
    pub fn handle_fragment(
        &mut self,
        from: NodeId,
        fragment: &AddressFragment,
        is_needed: impl Fn(NodeId) -> bool,
    ) -> Option<NodeAddress> {
        let received = self.incoming.entry(from).or_default().push(fragment)?;
        if received.node == self.own.node {
            if received.version >= self.own.version && received != self.own {
                self.rival_version = self.rival_version.max(Some(received.version));
            }
            return None;
        }
        let before = self.table().get(received.node);
        let is_needed = |node| node == self.own.node || is_needed(NodeId(node));
        if !self.table().merge(received.clone(), is_needed) {
            return None;
        }
        self.revision += 1;
        if before.is_some_and(|before| !before.is_at(&received)) {
            let peer = &received.peer;
            let clients = &received.clients;
            tracing::info!(node = received.node, %peer, %clients, "cluster: a node has new addresses");
        }
        Some(received)
    }

    /// Returns this node's entry with a higher version, if a peer has a wrong one that would prevail. That happens if
    /// this node has lost its table, or if a copy of it has run elsewhere.
    pub fn poll_correction(&mut self, now_ns: u64) -> Option<NodeAddress> {
        let is_due = now_ns >= self.correction_ns;
        let rival_version = self.rival_version.take_if(|_| is_due)?;
        self.correction_ns = now_ns + CORRECTION_NS;
        self.own.version = rival_version.saturating_add(1);
        self.table().merge(self.own.clone(), |_| true);
        self.revision += 1;
        Some(self.own.clone())
    }
}
