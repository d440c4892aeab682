//! Moves connections to another cluster key while they carry traffic.
//!
//! Each node reports its keys on every connection. If both sides prefer another key than the one in use, the side that
//! has connected opens a second connection, which replaces the first. So Raft never sees a peer fail.

use super::{MS, Peers};
use crate::handshake::retired_keys::RetiredKeys;
use crate::handshake::{HandshakeError, HandshakeKey};
use crate::keys::{ClusterKeys, Fingerprint, Fingerprints};
use crate::protocol::control::ControlMessage;
use crate::protocol::members;
use lockstep_net::{Close, Driver};
use lockstep_raft::NodeId;
use lockstep_storage::drill::Drill;

/// How long a connection outlives the removal of its key, so that it can be replaced first.
const REMOVED_KEY_NS_MAX: u64 = 3_000 * MS;

/// The replica's copy of this node's keys.
#[derive(Debug)]
pub struct LocalKeys {
    source: ClusterKeys,
    /// A drill uses derived keys, which production does not accept.
    drill: Option<Drill>,
    /// The keys in the key files: the preferred one first, and the one in `cluster.key_file` last.
    accepted: Vec<HandshakeKey>,
    fingerprints: Fingerprints,
    /// A key enters this list when a rotation begins, so that it is on disk before the key files lose it.
    retired: RetiredKeys,
    /// The [`ClusterKeys::version`] of `accepted`.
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
    pub fn new(source: ClusterKeys, retired: RetiredKeys, drill: Option<Drill>) -> Self {
        let mut keys = Self {
            accepted: Vec::new(),
            retired,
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
        let keyring = match &self.drill {
            Some(drill) => self.source.keyring().map(|key| drill.key(key)),
            None => self.source.keyring(),
        };
        (self.accepted, self.fingerprints) = (HandshakeKey::all(&keyring), keyring.fingerprints());
        self.version = version;
        self.changed_ns = now_ns;
    }

    /// Whether `key` may establish a connection.
    pub(super) fn accepts(&self, key: Fingerprint) -> bool {
        self.fingerprints.contains(&Some(key))
    }

    fn retired_for(&self, node: NodeId) -> Option<HandshakeKey> {
        self.retired.get().iter().find(|(other, _)| *other == node).map(|(_, key)| key.clone())
    }

    /// The keys of an opening for `node`.
    pub(super) fn offered_to(&self, node: NodeId) -> Vec<HandshakeKey> {
        match self.retired_for(node) {
            Some(key) if !self.accepts(key.fingerprint) => vec![self.accepted[0].clone(), key],
            _ => self.accepted.clone(),
        }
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

    pub fn retired_keys_version(&self) -> u64 {
        self.keys.retired.version()
    }

    /// The keys under which an opening is read. The key of a fenced node is not among them: its machine may be in other
    /// hands, and this node dials it anyway.
    pub(super) fn keys_for_openings(&self) -> Vec<HandshakeKey> {
        let retired = self.keys.retired.get();
        let of_members = retired.iter().filter(|(node, _)| members::is_member(&self.identity.membership, *node));
        self.keys.accepted.iter().chain(of_members.map(|(_, key)| key)).cloned().collect()
    }

    /// Keeps the shared key of each member and each unresolved fenced node, unless it is this node's preferred key.
    #[cold]
    pub(super) fn update_retired_keys(&mut self) {
        let keys = &self.keys;
        let mut retired = Vec::new();
        for peer in &mut self.peers {
            let reported = keys.accepted.iter().find(|key| peer.last_keys.contains(&Some(key.fingerprint)));
            let known = reported.cloned().or(peer.shared_key.take()).or_else(|| keys.retired_for(peer.node));
            let key = peer.shared_key.insert(known.unwrap_or_else(|| keys.accepted[keys.accepted.len() - 1].clone()));
            let is_needed = peer.is_unresolved || members::is_member(&self.identity.membership, peer.node);
            if is_needed && *key != keys.accepted[0] {
                retired.push((peer.node, key.clone()));
            }
        }
        keys.retired.set(retired);
    }

    /// Handles an unauthenticated refusal of this node's keys, on a connection that this node made at `dialed_ns`.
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

    /// Takes over changed keys. If the old key is gone, logs each peer that may have no other.
    fn refresh_keys(&mut self) {
        let before = self.keys.fingerprints;
        self.keys.refresh(self.now_ns);
        let ours = self.keys.fingerprints;
        if ours == before {
            return;
        }
        self.peers.iter_mut().for_each(|peer| peer.has_other_key = false);
        self.update_retired_keys();
        for (node, key) in self.keys.retired.get().iter() {
            if before.contains(&Some(key.fingerprint)) && !self.keys.accepts(key.fingerprint) {
                tracing::error!(
                    "cluster: this node has dropped its old key, but node {node} has not reported the new one. Until that node has it or \
                     is removed, it cannot connect, and the old key can still fence this node (docs/how-to/rotate-key.md)"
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
