//! Control messages between peers: capabilities, the login cache, the loss term and the list of fenced nodes.

use super::Replica;
use crate::fencing::fenced_nodes::FenceState;
use crate::protocol::control::{ControlMessage, LogReport};
use crate::transport::PeerEvent;
use lockstep_net::Driver;
use lockstep_raft::{NodeId, Restriction};
use lockstep_record::command::ReportMember;
use lockstep_runtime::fatal::{ExitCode, Fatal};

impl<D: Driver> Replica<D> {
    /// Sends this node's capabilities and its login cache to a peer that has just connected.
    fn send_initial_gossip(&mut self, node: NodeId) {
        let connections = self.driver.connections();
        let report = ControlMessage::Report(ReportMember { node: 0, ..self.host.capabilities });
        let to_it = |other| (other == node).then_some(report);
        self.peers.send_control(connections, to_it);
        for login in self.host.logins.all() {
            let to_it = |other| (other == node).then_some(ControlMessage::LoginMac(login));
            self.peers.send_control(connections, to_it);
        }
    }

    /// Reports this node's gateway keys, and steers leadership away from voters that lack one of them or are
    /// restarting. A missing key is worse: it disconnects a gateway's clients, while a rollback costs them one more
    /// pause.
    pub(super) fn exchange_gateway_keys(&mut self) {
        let keys = &self.host.status.gateway_keys;
        self.peers.report_gateway_keys(keys, self.driver.connections());
        let raft = &mut self.log.raft;
        let voters = raft.membership().voters;
        raft.avoid_successors([self.peers.lacking_gateway_keys(voters), self.health.peer_reports.restarting(voters)]);
    }

    fn respond_to_ping(&mut self, node: NodeId, number: u64) {
        let position = ControlMessage::LogReport(LogReport {
            known_start: self.persistence.stored.journals.start(node.0).id,
            ..self.health.position(&self.log)
        });
        let connections = self.driver.connections();
        // The clock precedes every log report, because that may confirm the receiver's incarnation.
        let clock = ControlMessage::Clock(self.health.time.report(self.log.raft.is_leader()));
        for control in [clock, position, ControlMessage::Pong(number)] {
            self.peers.send_control(connections, |to| (to == node).then_some(control));
        }
    }

    /// Handles control messages, and connections that were established or lost.
    pub(super) fn handle_peer_events(&mut self) -> Result<(), Fatal> {
        while let Some(event) = self.peers.poll_event() {
            match event {
                PeerEvent::Control(from, ControlMessage::OtherJournal) => {
                    return Err(lost_journal(self.node, from));
                }
                PeerEvent::Control(node, ControlMessage::AcceptLoss) => {
                    tracing::warn!(%node, "cluster: an operator accepts possible data loss, and continues from a peer's log");
                    self.log.raft.accept_loss_at(node);
                }
                PeerEvent::Control(node, ControlMessage::Ping(number)) => self.respond_to_ping(node, number),
                PeerEvent::Control(node, ControlMessage::Pong(number)) => self.peers.handle_pong(node, number),
                PeerEvent::Control(_, ControlMessage::LoginMac(login)) => self.host.logins.handle(login),
                PeerEvent::Control(node, ControlMessage::Report(report)) => self.peers.set_report(node, report),
                PeerEvent::Admin(node, header, bytes) => {
                    self.admin.relay.handle_fragment(node, header, bytes);
                    self.admin.waker.wake();
                }
                PeerEvent::Connection(node) => {
                    self.admin.relay.handle_connection(node);
                    self.admin.waker.wake();
                    self.send_loss_evidence();
                    self.health.handle(&event, &self.peers);
                    self.log.limit_uncommitted(self.peers.shortest_ring());
                    self.send_initial_gossip(node);
                    self.exchange_gateway_keys();
                    self.send_fenced_nodes(Some(node));
                    self.send_addresses(node);
                    self.update_routes();
                    self.handle_link_for_repairs(node);
                }
                PeerEvent::Control(node, ControlMessage::Damage(report)) => self.handle_damage_report(node, report),
                PeerEvent::Control(from, ControlMessage::Audit(fragment)) => {
                    self.host.status.audit.handle_fragment(from.0, &fragment);
                }
                PeerEvent::Control(from, ControlMessage::Address(fragment)) => self.handle_address(from, &fragment),
                PeerEvent::Control(_, ControlMessage::Fenced(received)) => {
                    if self.fencing.nodes.merge(received) {
                        self.handle_fenced_node_changed(&received);
                    }
                    // The fenced node has rejoined: it is this node now.
                    if self.fencing.previous_id == Some(received.node)
                        && let Some(update) = self.fencing.nodes.advance(received.node, FenceState::Resolved)
                    {
                        self.handle_fenced_node_changed(&update);
                    }
                }
                PeerEvent::Control(node, ControlMessage::Superseded(by)) => {
                    tracing::warn!(%node, "cluster: a peer reports that this site is fenced");
                    self.peers.handle_superseded(by);
                }
                PeerEvent::FenceAcknowledged(node) => {
                    if let Some(update) = self.fencing.nodes.advance(node, FenceState::Notified) {
                        self.handle_fenced_node_changed(&update);
                    }
                }
                event => {
                    if let PeerEvent::Control(node, ControlMessage::LogReport(position)) = event
                        && position.restriction != Some(Restriction::DataLoss)
                    {
                        self.peers.rely_on(node);
                    }
                    self.health.handle(&event, &self.peers);
                }
            }
        }
        Ok(())
    }
}

fn lost_journal(node: NodeId, from: NodeId) -> Fatal {
    let what = format!(
        "node {from} has stored another journal id for node {node}. That journal is lost or was moved, and with it this node's votes and \
        acknowledgements, so it cannot rejoin under its old id. Restore the old journal, or add this machine under a new id with \
        `lockstep cluster replace {node}` on a running node (docs/reference/cluster.md, \"A node has lost its disk\")"
    );
    Fatal::new(ExitCode::OtherJournal, what)
}
