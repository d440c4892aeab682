//! Control messages between peers: addresses, capabilities, the login cache, the loss term and the list of fenced nodes.

use super::{FAREWELL_NS, Replica};
use crate::fencing::fenced_nodes::{CutOffNode, Knows};
use crate::fencing::timeline::TimelineRank;
use crate::protocol::control::{ControlMessage, GossipAddress, Place};
use crate::protocol::members;
use crate::transport::{Callbacks, PEERS_MAX, PeerEvent};
use lockstep_net::Driver;
use lockstep_raft::{NodeId, Restriction};
use lockstep_record::command::ReportMember;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};

impl<D: Driver> Replica<D> {
    /// A node that has just connected does not know this node's program, nor whose password was right.
    fn send_initial_gossip(&mut self, node: NodeId) {
        let connections = self.driver.connections();
        let report = ControlMessage::Report(ReportMember {
            node: 0,
            ..self.report
        });
        let to_it = |other| (other == node).then_some(report);
        self.peers.send_control(connections, to_it);
        for proof in self.logins.all() {
            let to_it = |other| (other == node).then_some(ControlMessage::Proof(proof));
            self.peers.send_control(connections, to_it);
        }
    }

    fn respond_to_ping(&mut self, node: NodeId, number: u64) {
        let place = ControlMessage::Place(Place {
            known_start: self.stored.journals.start(node.0).id,
            ..self.health.place(&self.log)
        });
        let connections = self.driver.connections();
        for control in [place, ControlMessage::Pong(number)] {
            self.peers
                .send_control(connections, |to| (to == node).then_some(control));
        }
    }

    /// Sends the loss term to all peers, if a loss was ever possible.
    pub(super) fn send_loss_term(&mut self) {
        let term = self.peers.loss_term;
        let control = (term != 0).then_some(ControlMessage::LossTerm(term));
        self.peers
            .send_control(self.driver.connections(), |_| control);
    }

    /// Tells where all members are, as far as this node knows. `to`: one of them, or all.
    fn send_addresses(&mut self, to: Option<NodeId>) {
        let connections = self.driver.connections();
        for known in self.status.addresses.all() {
            let control = ControlMessage::Address((&known).into());
            self.peers.send_control(connections, |node| {
                to.is_none_or(|to| to == node).then_some(control)
            });
        }
    }

    pub(super) fn learn_address(&mut self, received: GossipAddress) {
        let node = NodeId(received.node);
        if !self.log.raft.membership().is_member(node) {
            self.early_addresses
                .retain(|early| early.node != received.node);
            if self.early_addresses.len() < PEERS_MAX {
                self.early_addresses.push(received);
            }
        } else if node != self.node && self.status.addresses.learn(received.into()) {
            self.peers.set_address(node, received.link);
            self.update_fenced_peers();
            self.send_addresses(None);
        }
    }

    /// Tells which nodes were cut off. `to`: one of the members, or all.
    pub(super) fn send_fenced_nodes(&mut self, to: Option<NodeId>) {
        let connections = self.driver.connections();
        let lineage = self.log.raft.membership().lineage;
        for known in self.cut_off.valid(lineage) {
            self.peers.send_control(connections, |node| {
                let is_addressed = to.is_none_or(|to| to == node);
                is_addressed.then_some(ControlMessage::Fenced(*known))
            });
        }
    }

    /// Whom this node tells that the group has gone on without them. An address that a member has now is left in peace.
    pub(super) fn update_fenced_peers(&mut self) {
        let lineage = self.log.raft.membership().lineage;
        let known = self.status.addresses.all();
        let members = known.iter().map(|known| (NodeId(known.node), known.link));
        let members: Vec<_> = members
            .filter(|(node, _)| members::is_member(&self.group, *node))
            .collect();
        let has_moved_in =
            |known: &CutOffNode| members.iter().any(|(_, address)| *address == known.address);
        // Also one that an operator has taken off the list: it may come back against all expectation.
        let mut waiting = self.cut_off.valid(lineage).collect::<Vec<_>>();
        waiting.retain(|known| known.address.port() != 0 && !has_moved_in(known));
        let waiting = waiting.iter().map(|known| (known.node, known.address));
        let waiting: Vec<_> = waiting.collect();
        self.peers.set_fenced(&waiting);
        self.peers.set_member_addresses(members);
    }

    /// Counts the records since the last promotion, as far as this node has them.
    pub(super) fn update_timeline_rank(&mut self) {
        let lineage = self.log.raft.membership().lineage;
        if lineage == 0 {
            return;
        }
        let own = self.log.last_tail().next_sequence.saturating_sub(1);
        let others = self.health.others.iter().filter_map(|other| other.place);
        let last = others.map(|place| place.sequence).fold(own, u64::max);
        let records = last.saturating_sub(self.cut_off.since(lineage));
        let timeline_rank = TimelineRank::new(lineage, records);
        self.peers.set_records_log2(timeline_rank.records_log2);
    }

    /// There is news of nodes that were cut off: it is stored, and the others hear it.
    pub(super) fn handle_fenced_node_changed(&mut self, update: &CutOffNode) {
        self.nothing_to_store = None;
        self.update_fenced_peers();
        let connections = self.driver.connections();
        self.peers
            .send_control(connections, |_| Some(ControlMessage::Fenced(*update)));
    }

    /// This node has heard that the group has gone on without it. From now on it only tells the other nodes of its site, because some of them may
    /// be out of reach of the new group. Then it ends.
    pub(super) fn say_farewell(&mut self, by: TimelineRank, now: Now) -> Result<usize, Fatal> {
        let is_first = self.farewell_until_ns.is_none();
        if is_first {
            // First of all, clients get no more answers.
            self.status.set_silent(true);
            // It is on the disk before the others hear it. The process may be killed meanwhile.
            let _ = self.marker.end(self.node, by);
        }
        let until_ns = now.monotonic_ns + FAREWELL_NS;
        if now.monotonic_ns >= *self.farewell_until_ns.get_or_insert(until_ns) {
            return Err(self.marker.end(self.node, by));
        }
        self.peers.maintain(&mut self.log, &mut self.driver);
        let work = self.driver.poll(&mut Callbacks {
            peers: &mut self.peers,
            log: &mut self.log,
        });
        let is_new_connection = |event: &PeerEvent| matches!(event, PeerEvent::Connection(_));
        if self.peers.take_events().iter().any(is_new_connection) || is_first {
            let connections = self.driver.connections();
            self.peers
                .send_control(connections, |_| Some(ControlMessage::Superseded(by)));
        }
        self.driver.flush();
        Ok(work)
    }

    /// What members have said beside consensus.
    pub(super) fn listen(&mut self) -> Result<(), Fatal> {
        for event in self.peers.take_events() {
            match event {
                PeerEvent::Control(from, ControlMessage::OtherJournal) => {
                    return Err(lost_journal(self.node, from));
                }
                PeerEvent::Control(node, ControlMessage::AcceptLoss) => {
                    tracing::warn!(%node, "cluster: an operator accepts the loss of what this node may have forgotten");
                    self.log.raft.accept_loss();
                }
                PeerEvent::Control(node, ControlMessage::Ping(number)) => {
                    self.respond_to_ping(node, number)
                }
                PeerEvent::Control(node, ControlMessage::Pong(number)) => {
                    self.peers.handle_pong(node, number)
                }
                PeerEvent::Control(_, ControlMessage::LossTerm(_)) => self.send_loss_term(),
                PeerEvent::Control(_, ControlMessage::Proof(proof)) => self.logins.handle(proof),
                PeerEvent::Control(node, ControlMessage::Report(report)) => {
                    self.peers.set_report(node, report)
                }
                PeerEvent::Connection(node) => {
                    self.send_loss_term();
                    self.health.handle(&event);
                    self.log.limit_uncommitted(self.peers.shortest_ring());
                    self.send_initial_gossip(node);
                    self.send_fenced_nodes(Some(node));
                    self.send_addresses(Some(node));
                }
                PeerEvent::Control(from, ControlMessage::Audit(fragment)) => {
                    self.status.audit.handle_fragment(from.0, &fragment);
                }
                PeerEvent::Control(_, ControlMessage::Address(received)) => {
                    self.learn_address(received)
                }
                PeerEvent::Control(_, ControlMessage::Fenced(received)) => {
                    if self.cut_off.learn(received) {
                        self.handle_fenced_node_changed(&received);
                    }
                    // An operator has brought it back: it is this node now.
                    if self.was == Some(received.node)
                        && let Some(update) = self.cut_off.note(received.node, Knows::Settled)
                    {
                        self.handle_fenced_node_changed(&update);
                    }
                }
                PeerEvent::Control(node, ControlMessage::Superseded(by)) => {
                    tracing::warn!(%node, "cluster: a node of this site has heard that the group has gone on without it");
                    self.peers.handle_superseded(by);
                }
                PeerEvent::FenceAcknowledged(node) => {
                    if let Some(update) = self.cut_off.note(node, Knows::Told) {
                        self.handle_fenced_node_changed(&update);
                    }
                }
                event => {
                    if let PeerEvent::Control(node, ControlMessage::Place(place)) = event
                        && place.restriction != Some(Restriction::DataLoss)
                    {
                        self.peers.rely_on(node);
                    }
                    self.health.handle(&event);
                }
            }
        }
        Ok(())
    }
}

fn lost_journal(node: NodeId, from: NodeId) -> Fatal {
    let what = format!(
        "node {from} knows node {node} by another journal. That one is lost, or lies elsewhere, and with it the votes and \
         confirmations of this node: it cannot come back under its old number. Put the old journal back; or bring this \
         machine in under a new number, with `lockstep cluster replace {node}` on the leader (docs/cluster.md, \"A node has \
         lost its disk\")"
    );
    Fatal::new(ExitCode::OtherJournal, what)
}
