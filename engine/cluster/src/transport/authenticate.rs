//! Drives the handshake (`crate::handshake`) on a connection, and handles its failure.

use super::probe::Contact;
use super::rotation::LinkKeys;
use super::{Connection, FENCE_BACKOFF_NS, HANDSHAKE_NS_MAX, MaybeLog, PeerEvent, Peers, REFUSED_RETRY_NS, Stage};
use crate::handshake::{
    self, CONFIRMATION_LENGTH, HandshakeError, Hello, Initiator, OPENING_LENGTH, RESPONSE_LENGTH, Responder, Session,
};
use crate::keys::Fingerprint;
use crate::protocol::control::ControlMessage;
use crate::protocol::members;
use crate::replication::log::ReplicatedLog;
use crate::replication::outbox::Outbox;
use crate::replication::wire::Wire;
use lockstep_journal::JournalId;
use lockstep_net::{Close, ConnectionId, Connections, Driver};
use lockstep_raft::{LogIndex, NodeId, Restriction, Term};

/// In the functions here, `slot` is an index in [`Peers::connections`], and `at` one in [`Peers::peers`].
impl Peers {
    /// Sends the opening on a connection that this node has made.
    pub(super) fn begin_handshake(&mut self, id: ConnectionId, to: &mut Connections) {
        let is_it = |c: &Connection| c.id == id && matches!(c.stage, Stage::Connecting);
        let slot = self.connections.iter().position(is_it);
        let Some((slot, at)) = slot.and_then(|slot| Some((slot, self.connections[slot].peer?))) else {
            return to.close(id, Close::Now);
        };
        let ours = self.hello(self.node(at));
        let keys = self.keys.offered_to(self.node(at));
        self.connections[slot].stage = match Initiator::open(ours, &keys, &self.platform) {
            Ok((initiator, opening)) => {
                to.send(id, &opening);
                Stage::AwaitingResponse(Box::new(initiator))
            }
            Err(why) => self.fail(slot, None, why, to),
        };
    }

    /// Handles one message of a handshake. Returns the number of bytes consumed; 0 if more are needed.
    pub(super) fn advance_handshake(
        &mut self,
        id: ConnectionId,
        bytes: &[u8],
        to: &mut Connections,
        log: &mut MaybeLog<'_>,
    ) -> usize {
        let slot = self.connections.iter().position(|c| c.id == id);
        let Some(slot) = slot.filter(|_| !self.is_isolated) else {
            to.close(id, Close::Now);
            return bytes.len();
        };
        let stage = std::mem::replace(&mut self.connections[slot].stage, Stage::Closing);
        let (stage, taken) = match (stage, bytes.first_chunk()) {
            (Stage::AwaitingOpening, _) => self.handle_opening(slot, bytes, to),
            (Stage::AwaitingResponse(mut initiator), _) => match initiator.read_response(bytes) {
                Ok(None) => (Stage::AwaitingResponse(initiator), 0),
                Ok(Some(session)) => (self.handle_response(slot, session, to, log), RESPONSE_LENGTH),
                Err(why) => (self.fail(slot, None, why, to), bytes.len()),
            },
            (Stage::AwaitingConfirmation(session), Some(message)) => {
                let stage = self.handle_confirmation(slot, *session, message, to, log);
                (stage, CONFIRMATION_LENGTH)
            }
            (Stage::Fenced(mut session), Some(message)) => {
                let fenced = HandshakeError::ByPeer(HandshakeError::OlderTimeline.number());
                if session.read_confirmation(message) == Err(fenced) {
                    let node = session.theirs.sender();
                    self.events.push_back(PeerEvent::FenceAcknowledged(node));
                }
                to.close(id, Close::AfterFlush);
                (Stage::Closing, bytes.len())
            }
            (stage @ (Stage::AwaitingConfirmation(_) | Stage::Fenced(_)), None) => (stage, 0),
            (Stage::Connecting | Stage::Contested(_) | Stage::Up | Stage::Closing, _) => {
                unreachable!("no handshake is expected")
            }
        };
        self.connections[slot].stage = stage;
        taken
    }

    /// Returns the next stage and the number of bytes consumed.
    fn handle_opening(&mut self, slot: usize, bytes: &[u8], to: &mut Connections) -> (Stage, usize) {
        let read = Responder::read_opening(bytes, self.identity.cluster_id, &self.keys_for_openings(), &self.platform);
        let read = read.and_then(|read| match &read {
            Some(responder) => self.check_key(responder.key, &responder.theirs).map(|()| read),
            None => Ok(None),
        });
        let responder = match read {
            Ok(Some(responder)) => responder,
            Ok(None) => return (Stage::AwaitingOpening, 0),
            Err(why) => {
                let why = handshake::explain(why, bytes, self.identity.partition);
                // A sender that is not a node gets no response.
                if why != HandshakeError::NotANode {
                    to.send(self.connections[slot].id, &handshake::refusal(&why));
                }
                return (self.fail(slot, None, why, to), bytes.len());
            }
        };
        let theirs = &responder.theirs;
        let verdict = self.identity.check(theirs);
        let verdict = verdict.and_then(|()| self.check_duplicate(theirs));
        // A node of a later timeline may have the id of one of our peers.
        if verdict.is_ok() && self.identity.has_timeline_of(theirs) && self.is_contested(theirs) {
            return (Stage::Contested(Box::new(responder)), OPENING_LENGTH);
        }
        (self.respond(slot, responder, verdict, to), OPENING_LENGTH)
    }

    fn respond(
        &mut self,
        slot: usize,
        responder: Responder,
        verdict: Result<(), HandshakeError>,
        to: &mut Connections,
    ) -> Stage {
        let node = responder.theirs.sender();
        let (session, response) = match responder.respond(self.hello(node), verdict) {
            Ok(responded) => responded,
            Err(why) => return self.fail(slot, Some(node), why, to),
        };
        to.send(self.connections[slot].id, &response);
        match verdict {
            Ok(()) => Stage::AwaitingConfirmation(Box::new(session)),
            Err(why @ HandshakeError::OlderTimeline) => {
                self.report_failure(slot, Some(node), why);
                Stage::Fenced(Box::new(session))
            }
            Err(why) => self.fail(slot, Some(node), why, to),
        }
    }

    fn handle_response(
        &mut self,
        slot: usize,
        mut session: Session,
        to: &mut Connections,
        log: &mut MaybeLog<'_>,
    ) -> Stage {
        let Connection { id, peer, .. } = self.connections[slot];
        let at = peer.expect("this node connects only to its peers");
        self.peers[at].has_other_key = false;
        let theirs = session.theirs;
        // This comes first, because under a retired key not even a removal is believed.
        if let Err(why) = self.check_key(session.key, &theirs) {
            to.send(id, &session.confirm(Err(why)));
            return self.fail(slot, None, why, to);
        }
        let mut verdict = match session.refusal() {
            Some(why) => Err(why),
            None => self
                .identity
                .check_response(&session.ours.timeline_rank(), &theirs)
                .and_then(|()| self.check_duplicate(&theirs)),
        };
        // Of two processes, one that has a leader goes on.
        let duplicate = HandshakeError::DuplicateNodeId(self.identity.node).number();
        self.is_duplicate |= verdict == Err(HandshakeError::ByPeer(duplicate))
            && log.as_ref().is_none_or(|log| log.raft.leader().is_none());
        if verdict.is_ok() {
            self.peers[at].probe.authenticated_ns = Some(self.now_ns);
            if self.peers[at].is_fenced {
                // This connection was only to notify it.
                to.close(id, Close::AfterFlush);
                return Stage::Closing;
            }
            if !self.identity.has_timeline_of(&theirs) {
                verdict = Err(HandshakeError::OtherTimeline);
            }
        }
        // Of the responder's refusals, only the one that fences this node is acknowledged.
        if !matches!(verdict, Err(HandshakeError::ByPeer(_) | HandshakeError::Removed(_))) {
            to.send(id, &session.confirm(verdict));
        }
        if verdict == Err(HandshakeError::OlderTimeline) {
            self.events.push_back(PeerEvent::FenceAcknowledged(theirs.sender()));
        }
        match verdict {
            Ok(()) => self.establish(slot, at, session, to, log),
            Err(why) => self.fail(slot, None, why, to),
        }
    }

    fn handle_confirmation(
        &mut self,
        slot: usize,
        mut session: Session,
        message: &[u8; CONFIRMATION_LENGTH],
        to: &mut Connections,
        log: &mut MaybeLog<'_>,
    ) -> Stage {
        let theirs = session.theirs;
        let node = session.theirs.sender();
        let admitted = session.read_confirmation(message).and_then(|()| {
            if !self.identity.has_timeline_of(&theirs) {
                return Err(HandshakeError::OtherTimeline);
            }
            self.check_key(session.key, &theirs)?;
            self.check_duplicate(&theirs)?;
            // Another process with the same id may have completed its handshake meanwhile.
            let at = self.index_of_authenticated(node);
            let at = at.filter(|_| !self.is_contested(&theirs));
            at.ok_or(HandshakeError::DuplicateNodeId(node))
        });
        match admitted {
            // The peer closes it when it receives the confirmation of the other one.
            Ok(at) if self.has_crossed(slot, at) => Stage::Closing,
            Ok(at) => self.establish(slot, at, session, to, log),
            Err(why) => self.fail(slot, Some(node), why, to),
        }
    }

    /// A handshake under a retired key continues only between two timelines, where it ends with one of them fenced.
    fn check_key(&self, key: Fingerprint, theirs: &Hello) -> Result<(), HandshakeError> {
        if !self.keys.accepts(key) && self.identity.has_timeline_of(theirs) {
            return Err(HandshakeError::OtherKey);
        }
        Ok(())
    }

    /// See [`Peers::is_duplicate`]. Another timeline can still fence this process.
    fn check_duplicate(&self, theirs: &Hello) -> Result<(), HandshakeError> {
        if self.is_duplicate && self.identity.has_timeline_of(theirs) {
            return Err(HandshakeError::Duplicate);
        }
        Ok(())
    }

    /// Whether both nodes have dialled at the same time, and this accepted connection is the one to drop. Without a
    /// rule, each node would keep a different one.
    fn has_crossed(&self, slot: usize, at: usize) -> bool {
        let peer = &self.peers[at];
        let since_ns = self.connections[slot].since_ns;
        let mut in_use = self.connections.iter().filter(|c| peer.is_up && Some(c.id) == peer.connection);
        peer.node < self.identity.node && in_use.any(|c| c.is_outgoing && c.since_ns + HANDSHAKE_NS_MAX > since_ns)
    }

    /// Ends a handshake that has failed. `claimed`: the id in the opening, if it could be read.
    fn fail(&mut self, slot: usize, claimed: Option<NodeId>, why: HandshakeError, to: &mut Connections) -> Stage {
        self.report_failure(slot, claimed, why);
        to.close(self.connections[slot].id, Close::AfterFlush);
        Stage::Closing
    }

    fn report_failure(&mut self, slot: usize, claimed: Option<NodeId>, why: HandshakeError) {
        // These two come only from a response or a confirmation, which cannot be forged or replayed.
        match why {
            HandshakeError::Superseded(by) => self.superseded_by = Some(by),
            HandshakeError::Removed(index) => {
                self.removed_index = self.removed_index.max(index);
            }
            _ => {}
        }
        let Connection { peer, address, .. } = self.connections[slot];
        let Some(at) = peer else {
            let claim = claimed.map(|node| format!("it claims to be node {node}: "));
            let claim = claim.unwrap_or_default();
            return self.log_unauthenticated(address, format_args!("{claim}{why}"));
        };
        // This node chose the address. The response from there is the only evidence of a wrong key, which cannot be
        // authenticated.
        if why.is_other_key() && why.is_unauthenticated() {
            self.handle_other_key(at, self.connections[slot].since_ns);
        }
        self.record_error(at, why);
        self.log_refusal(address, why);
        let peer = &mut self.peers[at];
        // A fenced node that repairs its files states no timeline, so one side takes the other for a non-member. It may
        // start at any moment.
        let is_old_node = why == HandshakeError::OlderTimeline
            || why.is_other_key()
            || why.number() == HandshakeError::NotAMember(peer.node).number();
        let pause_ns = if peer.is_fenced && !is_old_node { FENCE_BACKOFF_NS } else { REFUSED_RETRY_NS };
        peer.retry_ns = peer.retry_ns.max(self.now_ns + pause_ns);
    }

    /// Whether the node in `hello` is connected from another process. If it is the same process,
    /// that one has abandoned its old connection, for example while this node was stalled.
    fn is_contested(&self, hello: &Hello) -> bool {
        let is_same_journal = self.journals.get(hello.sender().0) == Some(hello.journal_id());
        let peer = self.index_of(hello.sender()).map(|at| &self.peers[at]);
        peer.is_some_and(|peer| peer.is_up && !(is_same_journal && peer.start == hello.start()))
    }

    /// Refuses a contested connection once the connected process has answered a ping that was sent after it arrived:
    /// only then do two processes have the same id. Any other bytes may have waited in a buffer. If that process has
    /// exited instead, the node has restarted, and succeeds with its next attempt.
    pub(super) fn resolve_contest(&mut self, slot: usize, node: NodeId, driver: &mut impl Driver) {
        let Connection { id, since_ns, .. } = self.connections[slot];
        let is_up = self.is_up(node);
        if is_up && self.probe(node, since_ns, driver) == Contact::Pending {
            return;
        }
        let to = driver.connections();
        match std::mem::replace(&mut self.connections[slot].stage, Stage::Closing) {
            Stage::Contested(responder) if is_up => {
                let verdict = Err(HandshakeError::DuplicateNodeId(node));
                self.connections[slot].stage = self.respond(slot, *responder, verdict, to);
            }
            _ => to.close(id, Close::Now),
        }
    }

    /// The index of an authenticated peer. It is added if it has joined since this process started.
    fn index_of_authenticated(&mut self, node: NodeId) -> Option<usize> {
        self.add(node);
        self.index_of(node)
    }

    /// Puts the connection into use, because the peer is authenticated.
    fn establish(
        &mut self,
        slot: usize,
        at: usize,
        session: Session,
        to: &mut Connections,
        log: &mut MaybeLog<'_>,
    ) -> Stage {
        assert!(!self.is_isolated, "a peer connected during a promotion");
        assert!(self.keys.accepts(session.key), "a peer connected with a retired key");
        assert!(self.identity.has_timeline_of(&session.theirs), "a peer of another timeline connected");
        self.connections[slot].peer = Some(at);
        let is_initiator = self.connections[slot].is_outgoing;
        let Connection { id, address, .. } = self.connections[slot];
        let node = self.node(at);
        let theirs = session.theirs;
        let key = session.key;
        let mut channel = session.into_channel();
        let membership_index = theirs.membership_index.get();
        self.peers[at].version = Some(theirs.version());
        self.peer_membership_index = self.peer_membership_index.max(membership_index);
        self.peer_set_version += 1;
        if !self.is_same_journal(node, theirs.journal_id()) {
            // The peer has lost its journal, and with it its votes and acknowledgements. It exits on this message.
            let mut wire = Wire::new(&mut channel, id, to);
            Outbox::default().send_control(&ControlMessage::OtherJournal, &mut wire);
            to.close(id, Close::AfterFlush);
            let why = HandshakeError::OtherJournal(node);
            self.record_error(at, why);
            self.log_refusal(format_args!("node {node}"), why);
            return Stage::Closing;
        }
        let [term, index] = theirs.acknowledged.map(|number| number.get());
        self.seen_acknowledged = self.seen_acknowledged.max((Term(term), index));
        if let Some(log) = log {
            self.check_rollback(&theirs, log);
        }
        self.retire_connection(at, id, is_initiator, to);
        let is_encrypted = channel.is_encrypted();
        let protocol = channel.version();
        let peer = &mut self.peers[at];
        peer.connection = Some(id);
        peer.is_up = true;
        peer.received_ns = self.now_ns;
        (peer.channel, peer.keys) = (Some(channel), Some(LinkKeys::new(key, is_initiator)));
        peer.gateway_keys = Default::default();
        peer.is_paused = false;
        peer.has_other_key = false;
        peer.last_error = None;
        (peer.membership_index, peer.start) = (membership_index, theirs.start());
        peer.ring_length = theirs.ring_length();
        peer.truncated_end = 0;
        peer.outbox.begin(self.now_ns);
        peer.round_trip.sent_after_ns = self.now_ns;
        self.counters.up.set(self.up_count() as u64);
        tracing::info!(%node, %address, %key, encrypted = is_encrypted, release = %theirs.version(), protocol, "cluster: connected");
        // The loss term is the first message on every connection. A peer that has missed a loss would otherwise take
        // any message for evidence of a new one.
        self.send_loss_term(to, |other| other == node);
        // Messages on the old connection may be lost.
        if let Some(log) = log {
            log.raft.handle_messages_lost(node);
        }
        self.repeat_fetch(node, to);
        self.events.push_back(PeerEvent::Connection(node));
        Stage::Up
    }

    /// Stops using the peer's connection, or this node's attempt to make one, because `new` replaces it.
    ///
    /// The responder closes it, because it is the second to switch. If the initiator did, the close could overtake the
    /// confirmation, and a follower that loses the connection to its leader starts an election.
    fn retire_connection(&mut self, at: usize, new: ConnectionId, is_initiator: bool, to: &mut Connections) {
        let peer = &self.peers[at];
        let now_ns = self.now_ns;
        let old = peer.connection.filter(|old| *old != new);
        if let Some(old) = old.and_then(|id| self.find(id)) {
            // If the responder fails to close it, the handshake timeout does.
            old.stage = Stage::Closing;
            old.since_ns = now_ns;
            if !is_initiator {
                to.close(old.id, Close::Now);
            }
        }
    }

    /// Compares this node's disk with what the peer has seen of it.
    fn check_rollback(&self, theirs: &Hello, log: &mut ReplicatedLog) {
        let [term, index] = theirs.acknowledged.map(|number| number.get());
        let (term, index) = (Term(term), LogIndex(index));
        // A peer that was absent when a new timeline began reports the loss that caused it. Acting on it would start
        // another one.
        let is_covered = term != Term(0) && term < self.loss_term;
        let has_timeline_begun = self.loss_term <= log.last_term();
        if is_covered && has_timeline_begun {
            return;
        }
        if theirs.known_start().is_later_than(&self.identity.start) {
            let node = theirs.sender();
            tracing::error!(
                %node,
                "cluster: a peer has seen a later state of this node's journal: it was replaced by an old copy. This node does not count \
                towards a quorum until it has caught up, and votes only when all voters are present"
            );
            log.raft.handle_disk_rollback();
        }
        log.raft.handle_known_commit(term, index);
        if log.raft.is_behind((term, index)) {
            tracing::error!(
                "cluster: node {} saw this node acknowledge batch {index} of term {term}, but the log here (last batch {}) does not \
                 have it: the disk is damaged, was rolled back or has lost writes. This node does not count towards a quorum until it has caught \
                 up. Check the disk",
                theirs.sender(),
                log.raft.last_index()
            );
            // Truncated bytes explain the missing batch, and limit the loss.
            if log.raft.restriction() != Some(Restriction::TruncatedTail) {
                log.raft.handle_disk_rollback();
            }
        }
    }

    /// Whether the peer still has the journal of its first connection. The journal id of a new peer
    /// is stored.
    fn is_same_journal(&mut self, node: NodeId, journal_id: JournalId) -> bool {
        match self.journals.get(node.0) {
            Some(known) if known == journal_id => return true,
            // No peer has relied on a node without a vote, so it may start over with a new journal.
            Some(_) if members::is_voter(&self.identity.membership, node) => return false,
            Some(_) => self.journals.retain(|known| known != node.0),
            None => {}
        }
        if !self.journals.insert(node.0, journal_id) {
            // The table is full: drop former members. All current members fit.
            let membership = self.identity.membership;
            self.journals.retain(|known| members::is_member(&membership, NodeId(known)));
            return self.journals.insert(node.0, journal_id);
        }
        true
    }
}
