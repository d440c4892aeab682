//! Moves connections to another cluster key while they carry traffic.
//!
//! Each node reports its keys on every connection. If both sides prefer another key than the one in use, the side that has connected
//! opens a second connection, which replaces the first. So Raft never sees a peer fail.

use super::{MS, Peers};
use crate::handshake::HandshakeError;
use crate::keys::{ClusterKeys, Fingerprint, Fingerprints, Keyring};
use crate::protocol::control::ControlMessage;
use crate::protocol::members;
use lockstep_net::{Close, Driver};
use lockstep_storage::drill::Drill;

/// How long a connection outlives the removal of its key, so that it can be replaced first.
const REMOVED_KEY_NS_MAX: u64 = 3_000 * MS;

/// The replica's copy of this node's keys.
#[derive(Debug)]
pub struct LocalKeys {
    source: ClusterKeys,
    /// A drill uses derived keys, which production does not accept.
    drill: Option<Drill>,
    pub(super) keyring: Keyring,
    fingerprints: Fingerprints,
    /// The [`ClusterKeys::version`] of `keyring`.
    version: Option<u64>,
    changed_ns: u64,
}

/// The keys of a connection that is up.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkKeys {
    /// The key that has authenticated it.
    pub used: Fingerprint,
    /// The keys that the peer accepts, once it has reported them.
    pub theirs: Option<Fingerprints>,
    /// The keys that this node has last reported.
    reported: Option<Fingerprints>,
    is_initiator: bool,
}

impl LocalKeys {
    pub fn new(source: ClusterKeys, drill: Option<Drill>) -> Self {
        let mut keys = Self {
            keyring: source.keyring(),
            source,
            drill,
            fingerprints: Fingerprints::default(),
            version: None,
            changed_ns: 0,
        };
        keys.refresh(0);
        keys
    }

    fn refresh(&mut self, now_ns: u64) {
        let version = Some(self.source.version());
        if version == self.version {
            return;
        }
        self.keyring = match &self.drill {
            Some(drill) => self.source.keyring().map(|key| drill.key(key)),
            None => self.source.keyring(),
        };
        self.fingerprints = self.keyring.fingerprints();
        (self.version, self.changed_ns) = (version, now_ns);
    }
}

impl LinkKeys {
    pub fn new(used: Fingerprint, is_initiator: bool) -> Self {
        Self { used, theirs: None, reported: None, is_initiator }
    }

    /// Whether this node must open a new connection, because a handshake would choose another key now.
    fn needs_renewal(&self, ours: &Fingerprints) -> bool {
        let Some(theirs) = self.theirs.filter(|_| self.is_initiator) else {
            return false;
        };
        let mut common = ours.iter().flatten().filter(|key| theirs.contains(&Some(**key)));
        common.next().is_some_and(|key| *key != self.used)
    }
}

impl Peers {
    /// The keys that this node accepts.
    pub fn accepted_keys(&self) -> Fingerprints {
        self.keys.fingerprints
    }

    /// Handles a peer's refusal of this node's keys, on a connection that this node made at `dialed_ns`.
    pub(super) fn handle_other_key(&mut self, at: usize, dialed_ns: u64) {
        if dialed_ns < self.keys.changed_ns {
            return;
        }
        let last_error = self.last_error_of(&self.peers[at]);
        let peer = &mut self.peers[at];
        let is_known = peer.has_other_key && last_error.is_some_and(|why| why.is_other_key());
        peer.has_other_key = true;
        if peer.is_fenced && !is_known {
            let node = peer.node;
            tracing::error!(
                "cluster: node {node} CANNOT BE FENCED: an unauthenticated response from its address claims another cluster key. If that \
                 node runs, both sites may acknowledge orders. Copy its key to this node as `cluster.key.new`; no restart is needed \
                 (docs/how-to/disaster.md)"
            );
        }
    }

    /// Takes over changed keys. If the old key is gone, logs each member that may have no other.
    fn refresh_keys(&mut self) {
        let before = self.keys.fingerprints;
        self.keys.refresh(self.now_ns);
        let ours = self.keys.fingerprints;
        if ours == before {
            return;
        }
        // The key in `cluster.key_file` is the last one.
        let old = before.into_iter().flatten().last();
        for peer in &mut self.peers {
            peer.has_other_key = false;
            let is_shared = |key: Option<Fingerprint>| key.is_some() && peer.last_keys.contains(&key);
            if !ours.contains(&old)
                && !ours.into_iter().any(is_shared)
                && members::is_member(&self.identity.membership, peer.node)
            {
                let node = peer.node;
                tracing::error!(
                    "cluster: this node has dropped its old key, but node {node} has not reported the new one. Without it, that node \
                     cannot connect, and neither can fence the other after a promotion: copy the key to node {node} (docs/how-to/cluster.md)"
                );
            }
        }
    }

    /// Reports changed keys, and replaces or closes the connections that they affect.
    pub(super) fn rotate_keys(&mut self, driver: &mut impl Driver) {
        self.refresh_keys();
        let ours = self.keys.fingerprints;
        for at in 0..self.peers.len() {
            let peer = &mut self.peers[at];
            let (Some(keys), Some(id)) = (peer.keys, peer.connection) else {
                continue;
            };
            peer.last_keys = keys.theirs.unwrap_or(peer.last_keys);
            if keys.reported != Some(ours)
                && let Some((outbox, mut wire)) = peer.wire(driver.connections())
                && outbox.send_control(&ControlMessage::Keys(ours), &mut wire)
            {
                let reported = Some(ours);
                peer.keys = Some(LinkKeys { reported, ..keys });
            }
            let is_expired =
                !ours.contains(&Some(keys.used)) && self.now_ns > self.keys.changed_ns + REMOVED_KEY_NS_MAX;
            if is_expired && driver.connections().is_open(id) {
                driver.close(id, Close::Now);
                let node = self.node(at);
                self.record_error(at, HandshakeError::OtherKey);
                self.log_refusal(format_args!("node {node}"), HandshakeError::OtherKey);
            } else if keys.needs_renewal(&ours)
                && self.now_ns >= peer.retry_ns
                && !self.connections.iter().any(|c| c.peer == Some(at) && c.id != id)
            {
                self.connect(at, driver);
            }
        }
    }
}
