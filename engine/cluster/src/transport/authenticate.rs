//! Drives the handshake (`crate::handshake`) on a connection, and handles its failure.

use super::{
    Connection, FENCE_BACKOFF_NS, KEEPALIVE_NS, PEERS_MAX, Peer, PeerEndpoint, PeerEvent, Peers,
    REFUSED_RETRY_NS, Stage, Step,
};
use crate::handshake::{self, HELLO_LENGTH, HandshakeError, Hello, MAC_LENGTH, Side};
use crate::protocol::control::ControlMessage;
use crate::protocol::members;
use crate::replication::log::ReplicatedLog;
use crate::replication::outbox::Outbox;
use lockstep_journal::JournalId;
use lockstep_net::{Close, CloseReason, ConnectionId, Connections};
use lockstep_raft::{LogIndex, NodeId, Term};

impl Peers {
    /// Ends a handshake that has failed. `bytes`: the message that caused it.
    fn fail(
        &mut self,
        connection: &Connection,
        why: HandshakeError,
        bytes: &[u8],
        to: &mut Connections,
    ) {
        let hello = bytes.first_chunk();
        let hello = hello.and_then(|bytes| Hello::decode(bytes).ok());
        // These two come only with a verified MAC.
        match why {
            HandshakeError::Superseded(by) => self.superseded_by = Some(by),
            HandshakeError::Removed(index) => {
                self.removed_index = self.removed_index.max(index);
            }
            _ => {}
        }
        match (connection.stage, connection.peer) {
            // This node chose the address. The response from there is the only evidence of a wrong
            // key, which no MAC can cover.
            (Stage::HelloSent { ours }, Some(at)) => {
                self.record_error(at, why);
                self.log_refusal(connection.address, why);
                let peer = &mut self.peers[at];
                let pause_ns = if peer.is_fenced && why != HandshakeError::OlderTimeline {
                    FENCE_BACKOFF_NS
                } else {
                    REFUSED_RETRY_NS
                };
                peer.retry_ns = peer.retry_ns.max(self.now_ns + pause_ns);
                // `handle_server_hello` returns this only after it has verified the MAC.
                if let (HandshakeError::OlderTimeline, Some(hello)) = (why, hello) {
                    self.events.push(PeerEvent::FenceAcknowledged(hello.from));
                }
                if let (HandshakeError::Superseded(_), Some(refusal)) = (why, bytes.first_chunk()) {
                    let acknowledgement = self.identity.acknowledgement(refusal, &ours);
                    to.send(connection.id, &acknowledgement);
                }
            }
            (stage, _) => {
                let claimed = match stage {
                    Stage::AwaitingMac { theirs, .. } => Some(theirs.from),
                    _ => hello.map(|hello| hello.from),
                };
                let claim = claimed.map(|node| format!("it claims to be node {node}: "));
                let claim = claim.unwrap_or_default();
                self.log_unauthenticated(connection.address, format_args!("{claim}{why}"));
            }
        }
        let stage = self.refuse(connection, &why, hello, to);
        if stage == Stage::Closing {
            to.close(connection.id, Close::AfterFlush);
        }
        if let Some(connection) = self.find(connection.id) {
            connection.stage = stage;
        }
    }

    /// Sends the refusal, if one is due, and returns the next stage. `hello`: the other side's, if
    /// it could be decoded.
    fn refuse(
        &self,
        connection: &Connection,
        why: &HandshakeError,
        hello: Option<Hello>,
        to: &mut Connections,
    ) -> Stage {
        match why {
            HandshakeError::ByPeer(_)
            | HandshakeError::Removed(_)
            | HandshakeError::Superseded(_) => {}
            // A sender that is not a node gets no response.
            HandshakeError::NotANode => {}
            why => {
                let refusal = handshake::refusal(why, &self.identity);
                to.send(connection.id, &refusal);
                // These refusals can make the receiver exit, so they must be authenticated.
                if let (
                    HandshakeError::NotAMember(_) | HandshakeError::OlderTimeline,
                    Some(hello),
                ) = (why, hello)
                {
                    let mac = self.identity.refusal_mac(&refusal, &hello);
                    to.send(connection.id, &mac);
                    if *why == HandshakeError::OlderTimeline && connection.peer.is_none() {
                        return Stage::Fenced {
                            node: hello.from,
                            acknowledgement: self.identity.acknowledgement(&refusal, &hello),
                        };
                    }
                }
            }
        }
        Stage::Closing
    }

    /// Whether the node in `hello` is connected from another process. If it is the same process,
    /// that one has abandoned its old connection, for example while this node was stalled.
    fn is_contested(&self, hello: &Hello) -> bool {
        let is_same_journal = self.journals.get(hello.from.0) == Some(hello.journal_id);
        let peer = self.index_of(hello.from).map(|at| &self.peers[at]);
        peer.is_some_and(|peer| peer.is_up && !(is_same_journal && peer.start == hello.start))
    }

    /// Refuses a contested connection once the connected process has sent something after it
    /// arrived: only then do two processes have the same id. If that process has exited instead,
    /// the node has restarted, and succeeds with its next attempt.
    pub(super) fn resolve_contest(&mut self, at: usize, node: NodeId, to: &mut Connections) {
        let connection = self.connections[at];
        let peer = self.index_of(node).map(|at| &self.peers[at]);
        match peer.filter(|peer| peer.is_up).map(|peer| peer.received_ns) {
            // Bytes that are read at about the same time may have waited in a buffer.
            Some(received_ns) if received_ns <= connection.since_ns + KEEPALIVE_NS => {}
            Some(_) => self.fail(&connection, HandshakeError::DuplicateNodeId(node), &[], to),
            None => {
                self.connections[at].stage = Stage::Closing;
                to.close(connection.id, Close::Now);
            }
        }
    }

    /// Handles one step of a handshake. Returns the number of bytes consumed; 0 if more are needed.
    pub(super) fn advance_handshake(
        &mut self,
        id: ConnectionId,
        bytes: &[u8],
        to: &mut Connections,
        log: &mut ReplicatedLog,
    ) -> usize {
        let Some(connection) = self.find(id).copied() else {
            return bytes.len();
        };
        if self.is_isolated {
            to.close(id, Close::Now);
            return bytes.len();
        }
        let stepped = match connection.stage {
            Stage::AwaitingHello => self.handle_client_hello(&connection, bytes, to),
            Stage::AwaitingMac { theirs, ours } => {
                self.verify_mac(&connection, &theirs, &ours, bytes)
            }
            Stage::HelloSent { ours } => self.handle_server_hello(&connection, &ours, bytes, to),
            Stage::Fenced {
                node,
                acknowledgement,
            } => Ok(bytes.get(..MAC_LENGTH).map(|mac| {
                if handshake::are_equal(&acknowledgement, mac) {
                    self.events.push(PeerEvent::FenceAcknowledged(node));
                }
                to.close(id, Close::AfterFlush);
                (Stage::Closing, bytes.len())
            })),
            Stage::Connecting | Stage::Contested { .. } | Stage::Up { .. } | Stage::Closing => {
                unreachable!("no handshake is expected")
            }
        };
        match stepped {
            Ok(None) => 0,
            Ok(Some((stage, taken))) => {
                if let Some(connection) = self.find(id) {
                    connection.stage = stage;
                }
                if let Stage::Up { theirs } = stage {
                    self.establish(id, &theirs, to, log);
                }
                taken
            }
            Err(why) => {
                self.fail(&connection, why, bytes, to);
                bytes.len()
            }
        }
    }

    /// Handles a refusal that arrives instead of a response. `ours`: the hello that is refused.
    fn handle_refusal(&self, ours: &Hello, bytes: &[u8]) -> Step {
        let Some(hello) = bytes.first_chunk::<HELLO_LENGTH>() else {
            return Ok(None);
        };
        let theirs = Hello::decode(hello)?;
        match theirs.read_refusal(bytes, ours, &self.identity) {
            Some(why) => Err(why),
            None => Ok(None),
        }
    }

    /// The index of an authenticated peer. It is added if it has joined since this process started.
    fn index_of_authenticated(&mut self, node: NodeId) -> Option<usize> {
        let known = self.index_of(node);
        if known.is_none() && self.peers.len() < PEERS_MAX {
            let address = None;
            self.peers.push(Peer::new(PeerEndpoint { node, address }));
            return Some(self.peers.len() - 1);
        }
        known
    }

    fn handle_client_hello(
        &mut self,
        connection: &Connection,
        bytes: &[u8],
        to: &mut Connections,
    ) -> Step {
        let Some(bytes) = bytes.first_chunk::<HELLO_LENGTH>() else {
            return Ok(None);
        };
        let theirs = Hello::decode(bytes)?;
        // No node begins a connection with a refusal.
        if theirs.refusal != 0 {
            return Err(HandshakeError::NotANode);
        }
        self.identity.check(&theirs)?;
        // A node of a later timeline may have the id of one of our peers.
        if self.identity.has_timeline_of(&theirs) && self.is_contested(&theirs) {
            let node = theirs.from;
            return Ok(Some((Stage::Contested { node }, HELLO_LENGTH)));
        }
        // With a predictable nonce, an attacker could replay an old MAC. So without random numbers
        // there is no handshake.
        let random = self
            .platform
            .random_id()
            .map_err(|_| HandshakeError::NotANode)?;
        let ours = self.hello(theirs.from, random);
        let mac = self.identity.mac(Side::Listening, &theirs, &ours);
        to.send(connection.id, &ours.encode());
        to.send(connection.id, &mac);
        Ok(Some((Stage::AwaitingMac { theirs, ours }, HELLO_LENGTH)))
    }

    fn handle_server_hello(
        &mut self,
        connection: &Connection,
        ours: &Hello,
        bytes: &[u8],
        to: &mut Connections,
    ) -> Step {
        let Some(hello) = bytes.first_chunk::<HELLO_LENGTH>() else {
            return Ok(None);
        };
        let theirs = Hello::decode(hello)?;
        if theirs.refusal != 0 {
            return self.handle_refusal(ours, bytes);
        }
        let checked = self.identity.check_response(&ours.timeline_rank(), &theirs);
        // These two refusals carry a MAC, which only an authenticated node may receive.
        if let Err(why) = checked
            && !matches!(
                why,
                HandshakeError::NotAMember(_) | HandshakeError::OlderTimeline
            )
        {
            return Err(why);
        }
        let end = HELLO_LENGTH + MAC_LENGTH;
        let Some(mac) = bytes.get(HELLO_LENGTH..end) else {
            return Ok(None);
        };
        // Nothing derived from the key may be sent before this check. Otherwise an impostor could
        // brute-force the key against it.
        self.identity
            .verify_mac(Side::Listening, ours, &theirs, mac)?;
        checked?;
        if let Some(at) = connection.peer {
            self.peers[at].probe.authenticated_ns = Some(self.now_ns);
        }
        if connection.is_probe {
            // The peer does not refuse this node, and will connect by itself.
            to.close(connection.id, Close::AfterFlush);
            return Ok(Some((Stage::Closing, end)));
        }
        if !self.identity.has_timeline_of(&theirs) {
            return Err(HandshakeError::OtherTimeline);
        }
        let mac = self.identity.mac(Side::Connecting, ours, &theirs);
        to.send(connection.id, &mac);
        Ok(Some((Stage::Up { theirs }, end)))
    }

    fn verify_mac(
        &mut self,
        connection: &Connection,
        theirs: &Hello,
        ours: &Hello,
        bytes: &[u8],
    ) -> Step {
        if handshake::is_refusal(bytes) {
            return self.handle_refusal(ours, bytes);
        }
        let Some(mac) = bytes.get(..MAC_LENGTH) else {
            return Ok(None);
        };
        self.identity
            .verify_mac(Side::Connecting, theirs, ours, mac)?;
        if !self.identity.has_timeline_of(theirs) {
            return Err(HandshakeError::OtherTimeline);
        }
        let at = self.index_of_authenticated(theirs.from);
        // Another process with the same id may have completed its handshake meanwhile.
        if at.is_none() || self.is_contested(theirs) {
            return Err(HandshakeError::DuplicateNodeId(theirs.from));
        }
        if let Some(connection) = self.find(connection.id) {
            connection.peer = at;
        }
        let theirs = *theirs;
        Ok(Some((Stage::Up { theirs }, MAC_LENGTH)))
    }

    /// Puts the connection into use, because the peer is authenticated.
    fn establish(
        &mut self,
        id: ConnectionId,
        theirs: &Hello,
        to: &mut Connections,
        log: &mut ReplicatedLog,
    ) {
        assert!(!self.is_isolated, "a peer connected during a promotion");
        let connection = self.find(id).copied();
        let Some((at, address)) = connection.and_then(|c| Some((c.peer?, c.address))) else {
            return;
        };
        // The peer has abandoned its old connection, and this node has not detected that yet.
        if let Some(old) = self.peers[at].connection.filter(|_| self.peers[at].is_up) {
            to.close(old, Close::Now);
            self.end(old, CloseReason::Local, log);
        }
        self.peers[at].version = Some(theirs.version);
        self.peer_membership_index = self.peer_membership_index.max(theirs.membership_index);
        self.peer_set_version += 1;
        if !self.is_same_journal(self.peers[at].endpoint.node, theirs.journal_id) {
            return self.reject_journal(id, at, to);
        }
        if theirs.known_start.is_later_than(&self.identity.start) {
            let node = self.peers[at].endpoint.node;
            tracing::error!(
                %node,
                "cluster: a peer has seen a later state of this node's journal: it was replaced by an old copy. This node does not count \
                towards a quorum until it has caught up, and votes only when all voters are present"
            );
            log.raft.handle_disk_rollback();
        }
        let (term, index) = (theirs.acknowledged.term, theirs.acknowledged.index);
        if log.raft.is_behind((Term(term), LogIndex(index))) {
            tracing::error!(
                "cluster: node {} saw this node acknowledge batch {index} of term {term}, but the log here (last batch {}) does not \
                 have it: the disk was rolled back or has lost writes. This node does not count towards a quorum until it has caught \
                 up. Check the disk",
                theirs.from,
                log.raft.last_index()
            );
            log.raft.handle_disk_rollback();
        }
        let peer = &mut self.peers[at];
        (peer.connection, peer.is_up, peer.received_ns) = (Some(id), true, self.now_ns);
        (peer.frames_in, peer.is_paused, peer.last_error) = (0, false, None);
        (peer.membership_index, peer.start) = (theirs.membership_index, theirs.start);
        peer.ring_length = theirs.ring_length();
        peer.outbox.begin(self.now_ns);
        let node = peer.endpoint.node;
        self.counters.up.set(self.up_count() as u64);
        tracing::info!(%node, %address, "cluster: connected");
        // Messages on the old connection may be lost.
        log.raft.handle_messages_lost(node);
        self.events.push(PeerEvent::Connection(node));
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
            self.journals
                .retain(|known| members::is_member(&membership, NodeId(known)));
            return self.journals.insert(node.0, journal_id);
        }
        true
    }

    /// Rejects a peer that has lost its journal, and with it its votes and acknowledgements. The
    /// peer exits on this message.
    fn reject_journal(&mut self, id: ConnectionId, at: usize, to: &mut Connections) {
        if let Some(connection) = self.find(id) {
            connection.stage = Stage::Closing;
        }
        let why = HandshakeError::OtherJournal(self.peers[at].endpoint.node);
        self.record_error(at, why);
        let mut outbox = Outbox::default();
        outbox.begin(self.now_ns);
        outbox.send_control(&ControlMessage::OtherJournal, id, to);
        to.close(id, Close::AfterFlush);
        let node = self.peers[at].endpoint.node;
        self.log_refusal(format_args!("node {node}"), why);
    }
}
