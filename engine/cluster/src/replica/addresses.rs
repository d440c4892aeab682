//! Gossips the address table, and derives from it which nodes the transport dials, and where.

use super::Replica;
use crate::protocol::address::{self, AddressFragment};
use crate::protocol::control::ControlMessage;
use crate::protocol::members;
use crate::transport::probe::Contact;
use lockstep_config::HostPort;
use lockstep_net::Driver;
use lockstep_pipeline::status::addresses::NodeAddress;
use lockstep_raft::NodeId;
use std::net::SocketAddr;

impl<D: Driver> Replica<D> {
    /// Handles finished lookups, and gossips this node's entry again if a peer has a wrong one that would prevail.
    pub(super) fn poll_addresses(&mut self, now_ns: u64) {
        if self.addresses.names.poll(now_ns) {
            self.update_routes();
        }
        if let Some(own) = self.addresses.poll_correction(now_ns) {
            self.send_address(&own, None);
        }
    }

    /// Sends the whole table to a peer that has just connected.
    pub(super) fn send_addresses(&mut self, to: NodeId) {
        for known in self.addresses.table().all() {
            self.send_address(&known, Some(to));
        }
    }

    /// Sends an entry to one peer, or to all.
    fn send_address(&mut self, known: &NodeAddress, to: Option<NodeId>) {
        for fragment in address::fragments(known) {
            self.peers.send_control(self.driver.connections(), |node| {
                let is_addressed = to.is_none_or(|to| to == node);
                is_addressed.then_some(ControlMessage::Address(fragment))
            });
        }
    }

    /// Merges a gossiped entry once all its fragments have arrived, and forwards it if the table has changed. A full
    /// table never evicts the entry of a member or of a fenced node.
    pub(super) fn handle_address(&mut self, from: NodeId, fragment: &AddressFragment) {
        let current = &self.membership.current;
        let fenced = &self.fencing.nodes;
        let is_needed = |node| members::is_member(current, node) || fenced.iter().any(|known| known.node == node);
        if let Some(changed) = self.addresses.handle_fragment(from, fragment, is_needed) {
            self.send_address(&changed, None);
            self.update_routes();
        }
    }

    /// The peer addresses of a node: the one in the table, then another one in this node's configuration. That one
    /// finds the node if both have moved at the same time.
    fn peer_addresses(&self, known: &NodeAddress) -> Vec<HostPort> {
        let configured = self.addresses.configured(NodeId(known.node));
        let other = configured.filter(|configured| **configured != known.peer);
        [&known.peer].into_iter().chain(other).cloned().collect()
    }

    /// The nodes in the table whose ids this node's log has not used yet. They may have joined since.
    pub(super) fn later_nodes(&self) -> Vec<NodeId> {
        let highest = self.log.raft.membership().highest_node;
        let all = self.addresses.table().all().into_iter();
        let nodes = all.map(|known| NodeId(known.node));
        nodes.filter(|node| *node > highest && *node != self.node).collect()
    }

    /// Makes the transport dial [`Self::later_nodes`] from now on.
    pub(super) fn dial_later_nodes(&mut self) {
        let mut has_changed = false;
        for node in self.later_nodes() {
            has_changed |= self.peers.add(node);
        }
        if has_changed {
            self.update_routes();
        }
    }

    /// Sets whom the transport dials, and where: the members, the fenced nodes, and whomever it has dialled before, so
    /// that a removed node finds out. Call it when the membership, the fenced nodes, the table, a name or a connection
    /// has changed.
    #[cold]
    pub(super) fn update_routes(&mut self) {
        let current = self.membership.current;
        // This includes nodes that an operator has removed, in case one returns after all.
        let timeline_id = self.log.raft.membership().timeline_id;
        let fenced = self.fencing.nodes.valid(timeline_id);
        let fenced: Vec<_> = fenced.map(|known| known.node).collect();
        let mut table = self.addresses.table().all();
        table.retain(|known| {
            let node = NodeId(known.node);
            if node != self.node && (members::is_member(&current, node) || fenced.contains(&node)) {
                self.peers.add(node);
            }
            node == self.node || self.peers.contains(node)
        });
        // A fence is unresolved until its node has rejoined or was removed. The word does not refer to DNS here.
        let unresolved = Vec::from_iter(self.fenced_nodes().iter().map(|known| known.node));
        self.peers.set_fenced(&fenced, &unresolved);
        let is_member = |known: &&NodeAddress| members::is_member(&current, NodeId(known.node));
        let ports = table.iter().filter(is_member);
        let ports = ports.map(|known| (known.node, known.clients.to_string()));
        self.host.status.order_ports.set(ports.collect());
        let mut wanted = Vec::new();
        for known in &table {
            let node = NodeId(known.node);
            let is_down = node != self.node && !self.peers.is_up(node);
            let addresses = self.peer_addresses(known).into_iter();
            wanted.extend(addresses.map(|address| (address, is_down)));
        }
        let clients = self.addresses.own().clients.clone();
        wanted.push((clients.clone(), false));
        // A drill has the names of production.
        if !self.peers.is_drill {
            self.addresses.names.set(&wanted);
        }
        let resolved = self.addresses.names.addresses(&clients);
        *self.host.status.client_ips() = resolved.iter().map(SocketAddr::ip).collect();
        for known in table.iter().filter(|known| known.node != self.node.0) {
            let node = NodeId(known.node);
            let route = self.route(known, &table, fenced.contains(&node));
            self.peers.set_addresses(node, &route);
        }
    }

    /// The socket addresses of a node, except those that a member has taken over. A restored node may have the address
    /// of any lost one.
    fn route(&self, of: &NodeAddress, table: &[NodeAddress], is_fenced: bool) -> Vec<SocketAddr> {
        let names = &self.addresses.names;
        let is_member = |node| members::is_member(&self.membership.current, NodeId(node));
        let mut route = Vec::new();
        for address in self.peer_addresses(of) {
            let is_obsolete = is_fenced || address != of.peer;
            // Ids ascend, so a non-member with a higher id may be a new node that is not in this node's membership yet.
            let is_successor = |other: &&NodeAddress| {
                other.node != of.node
                    && is_member(other.node)
                    && (is_obsolete || other.node == self.node.0 || !is_member(of.node) && other.node > of.node)
            };
            let successors = table.iter().filter(is_successor);
            let taken = successors.flat_map(|other| names.addresses(&other.peer));
            let taken: Vec<_> = taken.collect();
            for resolved in names.addresses(&address) {
                if !taken.contains(&resolved) && !route.contains(&resolved) {
                    route.push(resolved);
                }
            }
        }
        route
    }

    /// Advances the check, begun at `since_ns` for an operator's command, of whether `node` is reachable. A node whose
    /// name does not resolve is unreachable.
    ///
    /// A drill dials nobody, but needs the same addresses as the restore that it rehearses.
    pub(super) fn probe(&mut self, node: NodeId, since_ns: u64) -> Contact {
        let is_drill = self.peers.is_drill;
        let contact = if is_drill { Contact::Unreachable } else { self.peers.probe(node, since_ns, &mut self.driver) };
        if ![Contact::Unreachable, Contact::NoAddress].contains(&contact) {
            return contact;
        }
        let is_pending = |address: &HostPort| self.addresses.names.is_pending(address);
        match self.addresses.table().get(node.0) {
            // It was added, and has never connected to a node that this one has gossiped with.
            None if self.may_never_have_run(node) => Contact::Unreachable,
            None => Contact::NoAddress,
            Some(known) if !is_drill && self.peer_addresses(&known).iter().any(is_pending) => Contact::Pending,
            Some(_) => contact,
        }
    }

    /// Whether a member without an address may just never have started. A voter has. A table without every voter's own
    /// announcement was lost, and proves nothing.
    fn may_never_have_run(&self, node: NodeId) -> bool {
        let membership = self.log.raft.membership();
        let table = self.addresses.table();
        let is_announced = |voter: NodeId| table.get(voter.0).is_some_and(|known| known.version != 0);
        !membership.voters.contains(node) && membership.voters.iter().all(is_announced)
    }

    /// The nodes whose advertised names do not resolve, for `cluster status`.
    pub(super) fn unresolved_nodes(&self) -> Vec<NodeId> {
        let all = self.addresses.table().all().into_iter();
        let failed = all.filter(|known| self.addresses.names.has_failed(&known.peer));
        failed.map(|known| NodeId(known.node)).collect()
    }
}
