//! Chooses the links that may bypass the kernel: those between two voters.
//!
//! No order waits for another link, and it may be long or carry a whole journal, which needs the kernel's congestion
//! control. The driver itself returns a voter's link to the kernel if it is distant, lossy or too busy.

use super::Peers;
use crate::replication::log::ReplicatedLog;
use lockstep_net::{BypassLabel, Connections};
use lockstep_raft::NodeId;

impl Peers {
    /// `node` is this node.
    pub fn choose_bypassed_links(&self, node: NodeId, log: &ReplicatedLog, connections: &mut Connections) {
        let members = log.raft.membership();
        for peer in self.peers.iter().filter(|peer| peer.is_up) {
            let Some(id) = peer.connection else { continue };
            if members.is_voter(node) && members.is_voter(peer.node) {
                connections.allow_bypass(id, BypassLabel::Link(peer.node.0));
            } else {
                connections.forbid_bypass(id);
            }
        }
    }
}
