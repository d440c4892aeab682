//! Each node reports the gateway keys that it accepts, so that a node which lacks one is noticed before it leads. It
//! also reports whether a gateway is connected to it.

use super::Peers;
use crate::keys::Fingerprint;
use crate::protocol::control::{ControlMessage, GatewayKeysFragment};
use lockstep_net::Connections;
use lockstep_pipeline::secrets::gateway_keys::{GatewayKey, GatewayKeys};
use lockstep_raft::{NodeId, NodeSet};

/// What was sent and received on the current connection to a peer.
#[derive(Debug, Default)]
pub(super) struct LinkGatewayKeys {
    /// The [`GatewayKeys::version`] of the last list that was sent completely.
    reported: Option<u64>,
    /// The beginning of the peer's next list.
    partial: Vec<Fingerprint>,
    /// The peer's last complete list.
    pub theirs: Option<Vec<Fingerprint>>,
    /// The key of a gateway that is connected to the peer.
    pub connected: Option<Fingerprint>,
    /// The same, as this node has last reported it.
    reported_connected: Option<Fingerprint>,
}

impl LinkGatewayKeys {
    pub fn handle_fragment(&mut self, fragment: &GatewayKeysFragment) {
        let offset = usize::from(fragment.index) * GatewayKeysFragment::KEYS;
        self.partial.truncate(offset);
        self.partial.extend(fragment.keys.iter().flatten());
        if fragment.keys.contains(&None) {
            self.theirs = Some(std::mem::take(&mut self.partial));
        }
    }
}

fn fragments(keys: &[Fingerprint]) -> impl Iterator<Item = GatewayKeysFragment> {
    const KEYS: usize = GatewayKeysFragment::KEYS;
    (0..=keys.len() / KEYS).map(|index| GatewayKeysFragment {
        index: index as u8,
        keys: std::array::from_fn(|at| keys.get(index * KEYS + at).copied()),
    })
}

impl Peers {
    /// Sends this node's list to each peer that does not have it yet. Without a change, it neither locks nor allocates.
    pub fn report_gateway_keys(&mut self, keys: &GatewayKeys, connections: &mut Connections) {
        let (version, ours) = &mut self.gateway_keys;
        if *version != keys.version() {
            *version = keys.version();
            *ours = keys.all().iter().map(GatewayKey::name).collect();
        }
        for peer in &mut self.peers {
            if peer.gateway_keys.reported != Some(*version)
                && let Some((outbox, mut wire)) = peer.wire(connections)
                && fragments(ours).all(|it| outbox.send_control(&ControlMessage::GatewayKeys(it), &mut wire))
            {
                peer.gateway_keys.reported = Some(*version);
            }
        }
    }

    /// Sends the key of a connected gateway to each peer that does not have it yet.
    pub fn report_gateway(&mut self, key: Option<Fingerprint>, connections: &mut Connections) {
        for peer in &mut self.peers {
            if peer.gateway_keys.reported_connected != key
                && let Some((outbox, mut wire)) = peer.wire(connections)
                && outbox.send_control(&ControlMessage::Gateway(key), &mut wire)
            {
                peer.gateway_keys.reported_connected = key;
            }
        }
    }

    /// Whether `node` has a gateway that this node would accept too. A revoked gateway must not attract the leadership.
    pub fn has_gateway(&self, node: NodeId) -> bool {
        let key = self.index_of(node).and_then(|at| self.peers[at].gateway_keys.connected);
        key.is_some_and(|key| self.gateway_keys().contains(&key))
    }

    /// The gateway keys that this node accepts.
    pub fn gateway_keys(&self) -> &[Fingerprint] {
        &self.gateway_keys.1
    }

    /// The subset of `nodes` that have reported their gateway keys without one of this node's.
    pub fn lacking_gateway_keys(&self, mut nodes: NodeSet) -> NodeSet {
        let ours = self.gateway_keys();
        let has_all = |theirs: &Vec<Fingerprint>| theirs == ours || ours.iter().all(|key| theirs.contains(key));
        nodes.remove(self.identity.node);
        for peer in &self.peers {
            if peer.gateway_keys.theirs.as_ref().is_none_or(has_all) {
                nodes.remove(peer.node);
            }
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_pipeline::secrets::gateway_keys::GATEWAY_KEYS_MAX;

    #[test]
    fn a_list_of_any_length_arrives_also_after_an_interrupted_one() {
        let all = Vec::from_iter((1..=GATEWAY_KEYS_MAX as u64).filter_map(Fingerprint::decode));
        let mut link = LinkGatewayKeys::default();
        for length in 0..=all.len() {
            let before = link.theirs.clone();
            fragments(&all[1..]).take(2).for_each(|it| link.handle_fragment(&it));
            assert_eq!(link.theirs, before);
            fragments(&all[..length]).for_each(|it| link.handle_fragment(&it));
            assert_eq!(link.theirs.as_deref(), Some(&all[..length]));
        }
    }
}
