//! Sends and receives frames on the connections that are up.

use super::{KEEPALIVE_NS, MaybeLog, Peer, PeerEvent, Peers};
use crate::forwarding::FragmentSent;
use crate::protocol::control::{AdminFragment, ControlMessage};
use crate::protocol::frame::{Content, Frame};
use crate::replication::catch_up::{ReadBatches, ReadChunk};
use crate::replication::log::{MessageOutcome, ReplicatedLog};
use crate::replication::outbox::Outbox;
use crate::replication::wire::Wire;
use lockstep_net::{Close, ConnectionId, Connections};
use lockstep_raft::{LogIndex, NodeId, Outgoing, Term};
use std::ops::ControlFlow;

impl Peer {
    /// `None` unless the connection is up.
    pub(super) fn wire<'a>(&'a mut self, connections: &'a mut Connections) -> Option<(&'a mut Outbox, Wire<'a>)> {
        let wire = Wire::new(self.channel.as_mut()?, self.connection?, connections);
        Some((&mut self.outbox, wire))
    }
}

impl Peers {
    /// Sends a Raft message. It is dropped if there is no connection or no buffer space, as on any
    /// network. [`Self::send_waiting`] must follow.
    pub fn send(&mut self, outgoing: &Outgoing, connections: &mut Connections) {
        let to = |peer: &&mut Peer| peer.node == outgoing.to;
        let peer = self.peers.iter_mut().find(to);
        if let Some((outbox, mut wire)) = peer.and_then(|peer| peer.wire(connections)) {
            outbox.send(&outgoing.message, &mut wire);
        }
    }

    /// Sends each connected peer the control message that `control` returns for it.
    pub fn send_control(&mut self, to: &mut Connections, mut control: impl FnMut(NodeId) -> Option<ControlMessage>) {
        for peer in &mut self.peers {
            let node = peer.node;
            if let Some((outbox, mut wire)) = peer.wire(to)
                && let Some(control) = control(node)
            {
                outbox.send_control(&control, &mut wire);
            }
        }
    }

    /// Like [`Self::send_control`], but the message is encrypted together with the others of this duty cycle.
    /// [`Self::send_waiting`] must follow.
    pub fn send_report(&mut self, to: &mut Connections, mut report: impl FnMut(NodeId) -> Option<ControlMessage>) {
        for peer in &mut self.peers {
            let node = peer.node;
            if let Some((outbox, mut wire)) = peer.wire(to)
                && let Some(report) = report(node)
            {
                outbox.write_control(&report, &mut wire);
            }
        }
    }

    /// Sends the loss term, if there is one, to each connected peer that `is_receiver` selects.
    pub fn send_loss_term(&mut self, to: &mut Connections, is_receiver: impl Fn(NodeId) -> bool) {
        let term = self.loss_term;
        if term == Term(0) {
            return;
        }
        self.send_control(to, |node| is_receiver(node).then_some(ControlMessage::LossTerm(term.0)));
    }

    /// Sends a fragment of a forwarded admin request or of its response.
    pub fn send_admin(
        &mut self,
        node: NodeId,
        header: AdminFragment,
        bytes: &[u8],
        to: &mut Connections,
    ) -> FragmentSent {
        let peer = self.index_of(node).map(|at| &mut self.peers[at]);
        let Some((outbox, mut wire)) = peer.and_then(|peer| peer.wire(to)) else {
            return FragmentSent::NotConnected;
        };
        if outbox.send_admin(header, bytes, &mut wire) { FragmentSent::Yes } else { FragmentSent::BufferFull }
    }

    /// Writes the appends for voters whose batches are in memory. [`Self::flush_voters`] must follow. Returns their
    /// number.
    pub fn send_appends_to_voters(&mut self, log: &ReplicatedLog, connections: &mut Connections) -> usize {
        let mut work = 0;
        for peer in &mut self.peers {
            if peer.outbox.has_waiting_appends()
                && log.raft.membership().is_voter(peer.node)
                && let Some((outbox, mut wire)) = peer.wire(connections)
            {
                work += outbox.send_appends(log, &mut wire).0;
            }
        }
        work
    }

    /// Moves everything that was written for voters into their send buffers.
    pub fn flush_voters(&mut self, log: &ReplicatedLog, connections: &mut Connections) {
        for peer in self.peers.iter_mut().filter(|peer| log.raft.membership().is_voter(peer.node)) {
            if let Some((_, mut wire)) = peer.wire(connections) {
                wire.flush();
            }
        }
    }

    /// Sends queued batches while there is buffer space, and flushes each channel. Returns the number of messages sent.
    pub fn send_waiting(&mut self, log: &mut ReplicatedLog, connections: &mut Connections) -> usize {
        let mut work = 0;
        let first = self.first;
        for at in (first..self.peers.len()).chain(0..first) {
            let Some((outbox, mut wire)) = self.peers[at].wire(connections) else {
                continue;
            };
            let was_reading = log.is_reading();
            work += outbox.send_waiting(at, log, &mut wire);
            if log.is_reading() && !was_reading {
                self.first = at + 1;
            }
            outbox.send_keepalive(self.now_ns, KEEPALIVE_NS, &mut wire);
            wire.flush();
        }
        work
    }

    /// The connected peers to which every append has been sent.
    pub fn without_waiting_appends(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|peer| peer.is_up && !peer.outbox.has_waiting_appends()).map(|peer| peer.node)
    }

    /// Whether batches wait for the next budget period, see [`Outbox::awaits_budget`].
    pub fn awaits_budget(&self) -> bool {
        let mut peers = self.peers.iter();
        peers.any(|peer| peer.is_up && peer.outbox.awaits_budget())
    }

    /// Handles a state sync chunk that was read from disk.
    pub fn handle_chunk(&mut self, read: ReadChunk) {
        if let Some(peer) = self.peers.get_mut(read.peer) {
            peer.outbox.handle_chunk(read);
        }
    }

    /// Handles batches that were read from disk.
    pub fn handle_batches_read(&mut self, found: ReadBatches) {
        if let Some(peer) = self.peers.get_mut(found.peer) {
            peer.outbox.handle_batches_read(found);
        }
    }

    /// Handles a peer's frames. Returns the number of bytes consumed.
    pub(super) fn receive_frames(
        &mut self,
        at: usize,
        bytes: &[u8],
        to: &mut Connections,
        log: &mut MaybeLog<'_>,
    ) -> usize {
        let peer = &mut self.peers[at];
        // The frames borrow the channel, so nothing can be sent to this peer while they are handled.
        let (Some(id), Some(mut channel)) = (peer.connection, peer.channel.take()) else {
            return bytes.len();
        };
        let received = channel.receive(bytes, |frame| self.handle_frame(at, id, &frame, to, log));
        let peer = &mut self.peers[at];
        // Unauthenticated bytes are no sign of life: a forged length must not keep a stalled connection open.
        if received != Ok(0) || !channel.is_encrypted() {
            peer.received_ns = self.now_ns;
        }
        peer.channel = Some(channel);
        let node = peer.node;
        received.unwrap_or_else(|why| {
            self.log_refusal(format_args!("node {node}"), why);
            to.close(id, Close::Now);
            bytes.len()
        })
    }

    /// Handles one frame from the peer `at`. Breaks if the connection is paused or closed.
    fn handle_frame(
        &mut self,
        at: usize,
        id: ConnectionId,
        frame: &Frame<'_>,
        to: &mut Connections,
        log: &mut MaybeLog<'_>,
    ) -> ControlFlow<()> {
        let node = self.peers[at].node;
        match frame.content {
            Content::Keepalive => {}
            Content::Message(message) => {
                // A node that is repairing its files has no log, and ignores Raft.
                let Some(log) = log else {
                    return ControlFlow::Continue(());
                };
                match log.handle_message(node, &message, frame.batches, self.now_ns) {
                    Ok(MessageOutcome::Whole) => {}
                    Ok(MessageOutcome::LogFull) => {
                        // Backpressure: further batches wait in the leader's buffers for this node,
                        // where they affect no other peer.
                        self.peers[at].is_paused = true;
                        to.pause(id);
                        return ControlFlow::Break(());
                    }
                    Err(why) => {
                        self.log_refusal(format_args!("node {node}"), why);
                        if why.ends_connection() {
                            to.close(id, Close::Now);
                            return ControlFlow::Break(());
                        }
                    }
                }
            }
            Content::Control(control) => {
                let term = control.term();
                if log.as_ref().is_some_and(|log| log.raft.is_unreachable(term)) {
                    self.log_refusal(format_args!("node {node}"), format_args!("no election reaches term {term}"));
                    to.close(id, Close::Now);
                    return ControlFlow::Break(());
                }
                self.handle_control(at, control, frame.batches, log);
            }
        }
        ControlFlow::Continue(())
    }

    /// Applies the control messages that concern the transport or cannot wait, and queues the others as events.
    fn handle_control(&mut self, at: usize, control: ControlMessage, payload: &[u8], log: &mut MaybeLog<'_>) {
        let peer = &mut self.peers[at];
        let node = peer.node;
        match control {
            ControlMessage::Chunk(header) => {
                self.handle_fetched(node, &header, payload);
            }
            ControlMessage::ChunkRequest(wanted) => {
                peer.outbox.handle_chunk_request(wanted);
            }
            ControlMessage::Keys(theirs) => {
                if let Some(keys) = &mut peer.keys {
                    keys.theirs = Some(theirs);
                }
                peer.last_keys = theirs;
                self.update_retired_keys();
            }
            ControlMessage::GatewayKeys(fragment) => {
                peer.gateway_keys.handle_fragment(&fragment);
            }
            ControlMessage::Gateway(key) => {
                peer.gateway_keys.connected = key;
            }
            ControlMessage::Admin(header) => {
                let bytes = payload.to_vec();
                self.events.push_back(PeerEvent::Admin(node, header, bytes));
            }
            // A lower value replaces a higher one: the peer has checked its log against that in the handshake, and
            // since then an operator may have accepted the loss.
            ControlMessage::Acknowledged(acknowledged) => {
                peer.acknowledged = Some(acknowledged);
                self.events.push_back(PeerEvent::Control(node, control));
                // Raft gets the commit at once, because the next control message may let a sole voter elect itself.
                let term = Term(acknowledged.term);
                let index = LogIndex(acknowledged.index);
                if let Some(log) = log {
                    log.raft.handle_known_commit(term, index);
                }
            }
            ControlMessage::LossEvidence(evidence) => {
                peer.truncated_end = evidence.truncated_end;
                if let Some(log) = log {
                    log.raft.handle_known_commit(Term(evidence.commit_term), LogIndex(evidence.commit_index));
                }
            }
            // The loss term takes effect at once: a vote in the same read may make this node the leader.
            ControlMessage::LossTerm(term) => {
                self.loss_term = self.loss_term.max(Term(term));
                if let Some(log) = log {
                    log.raft.handle_loss_term(self.loss_term);
                }
            }
            _ => {
                self.events.push_back(PeerEvent::Control(node, control));
            }
        }
    }
}
