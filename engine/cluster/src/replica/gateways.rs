//! Moves the leadership from a node that no gateway reaches to one that a gateway does reach.
//!
//! This is no [`lockstep_raft::Health`] condition: a venue may have no gateway, and version 0 of the cluster protocol
//! refuses unknown health bits.

use super::Replica;
use crate::keys::Fingerprint;
use lockstep_net::Driver;
use lockstep_raft::PeerStatus;

/// How long only followers may have a gateway. One that starts or is upgraded reaches all nodes within a fraction of
/// this, and the default `gateway.grace` is much longer.
const MISSING_NS_MAX: u64 = 2_000_000_000;
/// How long a node reports no gateway after it has handed over. Otherwise the leadership would follow a flapping link.
const HOLD_DOWN_NS: u64 = 10_000_000_000;

#[derive(Debug, Default)]
pub(super) struct GatewayLoss {
    /// Since when this node has led without a gateway, while a possible successor has one.
    since_ns: Option<u64>,
    hold_down_until_ns: u64,
}

impl<D: Driver> Replica<D> {
    pub(super) fn check_gateways(&mut self, now_ns: u64) {
        let loss = &mut self.gateway_loss;
        let raft = &mut self.log.raft;
        let own = Fingerprint::decode(self.host.status.gateway());
        self.peers.report_gateway(own.filter(|_| now_ns >= loss.hold_down_until_ns), self.driver.connections());
        // An unhealthy successor would hand the leadership back.
        let may_succeed = |peer: &PeerStatus| {
            self.peers.has_gateway(peer.node)
                && raft.membership().voters.contains(peer.node)
                && peer.is_healthy()
                && raft.is_caught_up(peer.node)
        };
        let is_restarting =
            |peer: &PeerStatus| self.health.peer_reports.restarting(raft.membership().voters).contains(peer.node);
        let rank = |peer: &PeerStatus| (is_restarting(peer), raft.timeout_ns(peer.node));
        let successor = if own.is_none() { raft.peer_statuses().filter(may_succeed).min_by_key(rank) } else { None };
        let Some(PeerStatus { node, .. }) = successor else {
            loss.since_ns = None;
            return;
        };
        if now_ns.saturating_sub(*loss.since_ns.get_or_insert(now_ns)) >= MISSING_NS_MAX
            && raft.transfer(Some(node)).is_ok()
        {
            tracing::warn!(
                "cluster: no gateway reaches this node, so it transfers leadership to node {node}, which has one. Check the network \
                 between the gateways and this node"
            );
            *loss = GatewayLoss { since_ns: None, hold_down_until_ns: now_ns + HOLD_DOWN_NS };
        }
    }
}
