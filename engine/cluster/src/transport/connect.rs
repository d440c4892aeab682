//! Opens, supervises and closes connections, and receives the driver's callbacks.

use super::{
    Connection, FENCE_BACKOFF_NS, FENCE_RETRY_NS, HANDSHAKE_NS_MAX, MaybeLog, PeerEvent, Peers, RETRY_NS,
    REVERSE_RETRY_NS, SILENCE_TIMEOUT_NS_MIN, Stage, UNAUTHENTICATED_MAX,
};
use crate::replication::log::BufferSpace;
use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId};
use std::cmp::Reverse;
use std::net::SocketAddr;

impl Peers {
    /// Keeps a silent connection open for at least the election timeout. A follower takes a close by its leader for
    /// the leader's death, and campaigns at once.
    pub fn with_election_timeout(self, timeout_ns: u64) -> Self {
        Self { silence_timeout_ns: timeout_ns.max(SILENCE_TIMEOUT_NS_MIN), ..self }
    }

    /// Connects to disconnected peers, closes silent connections, and resumes paused ones.
    pub fn maintain(&mut self, log: &mut MaybeLog<'_>, driver: &mut impl Driver) {
        let now_ns = self.now_ns;
        for at in 0..self.peers.len() {
            let peer = &mut self.peers[at];
            let Some(connection) = peer.connection else {
                if peer.retry_ns == 0 && !peer.is_fenced && peer.node > self.identity.node {
                    peer.retry_ns = now_ns + REVERSE_RETRY_NS;
                }
                if now_ns >= peer.retry_ns {
                    self.connect(at, driver);
                }
                continue;
            };
            if peer.is_paused {
                peer.received_ns = now_ns;
                match log.as_mut().map_or(BufferSpace::Enough, |log| log.buffer_space()) {
                    BufferSpace::Later => {}
                    BufferSpace::Enough => {
                        peer.is_paused = false;
                        driver.resume(connection);
                    }
                    // The first message on a new connection carries the current commit index.
                    BufferSpace::AfterCommit => {
                        peer.is_paused = false;
                        driver.close(connection, Close::Now);
                    }
                }
            }
            let is_silent = now_ns.saturating_sub(peer.received_ns) > self.silence_timeout_ns;
            let has_left = !self.identity.admits(peer.node, peer.membership_index);
            if peer.is_up && (is_silent || has_left || self.is_duplicate) {
                driver.close(connection, Close::Now);
            }
        }
        self.rotate_keys(driver);
        for at in 0..self.connections.len() {
            if let Stage::Contested(responder) = &self.connections[at].stage {
                self.resolve_contest(at, responder.theirs.sender(), driver);
            }
        }
        let peers = &self.peers;
        let is_late = |c: &&Connection| {
            let is_fenced = c.peer.is_some_and(|at| peers[at].is_fenced);
            let max_ns = match c.stage {
                Stage::Up => return false,
                Stage::AwaitingResponse(_) if is_fenced => FENCE_BACKOFF_NS,
                _ => HANDSHAKE_NS_MAX,
            };
            now_ns.saturating_sub(c.since_ns) > max_ns
        };
        for connection in self.connections.iter().filter(is_late) {
            driver.close(connection.id, Close::Now);
        }
    }

    /// Dials the next address of a peer.
    pub(super) fn connect(&mut self, at: usize, driver: &mut impl Driver) {
        let peer = &mut self.peers[at];
        peer.retry_ns = self.now_ns
            + if peer.is_fenced {
                FENCE_RETRY_NS
            } else if peer.node > self.identity.node {
                REVERSE_RETRY_NS
            } else {
                RETRY_NS
            };
        let Some(address) = peer.route.rotate() else {
            return;
        };
        // Without a timeline of its own, this node cannot fence another.
        let may_connect =
            !self.is_isolated && !self.is_drill && (!peer.is_fenced || self.identity.timeline_id.is_some());
        // An error: there is no route, or no free descriptor or slot.
        let Some(Ok(id)) = may_connect.then(|| driver.connect(address)) else {
            return peer.route.handle_ended(address, self.now_ns, false);
        };
        // After a key change, the old connection stays in use until this one replaces it.
        peer.connection.get_or_insert(id);
        self.connections.push(Connection {
            id,
            stage: Stage::Connecting,
            peer: Some(at),
            address,
            since_ns: self.now_ns,
            is_outgoing: true,
        });
    }

    /// Closes an unauthenticated connection other than `newest` if there are too many. Refused ones count too: they
    /// hold a slot of the driver for as long as their sender keeps them open. The order of eviction keeps a flood from
    /// displacing a peer's handshake.
    fn evict_unauthenticated(&mut self, newest: ConnectionId, to: &mut Connections) {
        let unauthenticated = || self.connections.iter().filter(|c| c.peer.is_none());
        if unauthenticated().count() <= UNAUTHENTICATED_MAX {
            return;
        }
        let priority = |c: &&Connection| {
            let is_same_host = |address: SocketAddr| address.ip() == c.address.ip();
            let same_host = unauthenticated().filter(|other| is_same_host(other.address));
            (
                !matches!(c.stage, Stage::Closing),
                self.peers.iter().any(|peer| peer.route.has_host_of(c.address)),
                Reverse(same_host.count()),
                matches!(c.stage, Stage::AwaitingConfirmation(_)),
                c.since_ns,
            )
        };
        let older = unauthenticated().filter(|c| c.id != newest);
        if let Some(evicted) = older.min_by_key(priority) {
            let id = evicted.id;
            let address = evicted.address;
            let is_closing = matches!(evicted.stage, Stage::Closing);
            self.connections.retain(|c| c.id != id);
            to.close(id, Close::Now);
            if !is_closing {
                let why = format_args!("closed, because more than {UNAUTHENTICATED_MAX} are open");
                self.log_unauthenticated(address, why);
            }
        }
    }

    fn end(&mut self, id: ConnectionId, why: CloseReason, log: &mut MaybeLog<'_>) {
        let Some(at) = self.connections.iter().position(|c| c.id == id) else {
            return;
        };
        let ended = self.connections.swap_remove(at);
        let Some(peer) = ended.peer.map(|at| &mut self.peers[at]) else {
            return;
        };
        if ended.is_outgoing {
            let has_worked = matches!(ended.stage, Stage::Up);
            peer.route.handle_ended(ended.address, ended.since_ns, has_worked);
        }
        if peer.connection != Some(id) {
            return;
        }
        peer.connection = None;
        if matches!(ended.stage, Stage::AwaitingResponse(_)) {
            peer.probe.abandoned_ns = Some(ended.since_ns);
        }
        let is_hung_up = matches!(ended.stage, Stage::AwaitingResponse(_)) && why != CloseReason::Local;
        if peer.is_fenced && is_hung_up {
            // Something accepts connections there, but does not use this protocol.
            let retry_ns = self.now_ns + FENCE_BACKOFF_NS;
            peer.retry_ns = peer.retry_ns.max(retry_ns);
        }
        if std::mem::take(&mut peer.is_up) {
            let node = peer.node;
            let is_silent = self.now_ns.saturating_sub(peer.received_ns) > self.silence_timeout_ns;
            let is_truncated = peer.channel.take().is_some_and(|c| c.has_partial_input())
                && (is_silent || why == CloseReason::PeerClosed);
            (peer.keys, peer.gateway_keys) = (None, Default::default());
            // The process may come back soon.
            let is_reverse = peer.node > self.identity.node;
            peer.retry_ns = self.now_ns + if is_reverse { REVERSE_RETRY_NS } else { RETRY_NS / 4 };
            self.counters.up.set(self.up_count() as u64);
            tracing::warn!(%node, "cluster: connection lost");
            if is_truncated {
                self.log_refusal(format_args!("node {node}"), "its last message is truncated");
            }
            // If this node has closed the connection, the other process still runs.
            if let Some(log) = log.as_mut().filter(|_| why != CloseReason::Local) {
                log.raft.handle_link_lost(node);
            }
            self.events.push_back(PeerEvent::Connection(node));
        }
    }
}

impl Peers {
    /// Passes the queued bytes to the kernel before this node exits, and handles no more input. io_uring sends more on
    /// a connection only after a poll, and the bypass only a few frames in each flush.
    #[cold]
    pub fn flush_before_exit(&self, driver: &mut impl Driver) {
        const POLLS_MAX: usize = 100;
        for _ in 0..POLLS_MAX {
            if self.connections.iter().all(|connection| driver.send_pending(connection.id) == 0) {
                return;
            }
            driver.poll(&mut Deaf);
            driver.flush();
        }
    }
}

/// Ignores all events of a driver.
struct Deaf;

impl Handler for Deaf {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, _: ConnectionId, _: SocketAddr) {}

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), std::io::ErrorKind>) {}

    fn received(&mut self, _: &mut Connections, _: ConnectionId, bytes: &[u8]) -> usize {
        bytes.len()
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {}
}

/// The functions that the driver calls.
#[derive(Debug)]
pub struct Callbacks<'a> {
    pub peers: &'a mut Peers,
    pub log: MaybeLog<'a>,
}

impl Handler for Callbacks<'_> {
    fn accepted(&mut self, to: &mut Connections, _: ListenerId, id: ConnectionId, address: SocketAddr) {
        self.peers.connections.push(Connection {
            id,
            stage: Stage::AwaitingOpening,
            peer: None,
            address,
            since_ns: self.peers.now_ns,
            is_outgoing: false,
        });
        self.peers.evict_unauthenticated(id, to);
    }

    fn connected(&mut self, to: &mut Connections, id: ConnectionId, result: Result<(), std::io::ErrorKind>) {
        match result {
            Ok(()) => self.peers.begin_handshake(id, to),
            Err(_) => self.peers.end(id, CloseReason::Local, &mut self.log),
        }
    }

    fn received(&mut self, to: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        let mut taken = 0;
        loop {
            let rest = &bytes[taken..];
            let step = match self.peers.find(id).map(|c| (&c.stage, c.peer)) {
                None | Some((Stage::Closing | Stage::Contested(_), _)) => return bytes.len(),
                Some((Stage::Up, Some(at))) => {
                    return taken + self.peers.receive_frames(at, rest, to, &mut self.log);
                }
                Some(_) => self.peers.advance_handshake(id, rest, to, &mut self.log),
            };
            taken += step;
            if step == 0 || taken == bytes.len() {
                return taken;
            }
        }
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, id: ConnectionId, why: CloseReason) {
        self.peers.end(id, why, &mut self.log);
    }
}
