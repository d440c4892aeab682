//! Collects what a new node needs from the cluster, so that only the key has to be copied to it.

use crate::admin::context::CommandContext;
use lockstep_admin_api::protocol::{JoinPeer, JoinView};
use lockstep_cluster::ClusterStatus;
use lockstep_config::values::units::{Bytes, Milliseconds, Unit};
use lockstep_config::{ClusterConfig, JournalConfig};
use lockstep_raft::{AcknowledgePolicy, NodeId};

impl CommandContext {
    /// The arguments of `lockstep join` for node `new`, which may replace node `old`.
    pub(super) fn join_arguments(&self, status: &ClusterStatus, new: u64, old: Option<u64>) -> JoinView {
        let membership = &status.consensus.membership;
        let mut known = self.status.addresses.all();
        known.retain(|it| membership.is_member(NodeId(it.node)) && it.node != new && Some(it.node) != old);
        known.sort_by_key(|it| (!membership.is_voter(NodeId(it.node)), it.node));
        let peers = known.iter().map(|it| JoinPeer {
            node: it.node,
            address: it.peer.to_string(),
            clients: it.clients.to_string(),
        });
        JoinView {
            cluster: status.ids.to_string(),
            timeline: membership.timeline_id,
            peers: peers.collect(),
            settings: self.shared_settings(status),
        }
    }

    fn shared_settings(&self, status: &ClusterStatus) -> Vec<String> {
        let mut settings = Vec::new();
        if status.consensus.membership.policy == AcknowledgePolicy::Replicated {
            settings.push("acknowledge.policy=replicated".to_owned());
        }
        if !self.config.cluster.encryption {
            settings.push("cluster.encryption=false".to_owned());
        }
        let mut add = |key: &str, value: u64, default: u64, format: fn(u64) -> String| {
            if value != default {
                settings.push(format!("{key}={}", format(value)));
            }
        };
        let ours = &self.config.journal;
        let default = JournalConfig::default();
        add("journal.segment_bytes", status.segment_bytes, default.segment_bytes, Bytes::format);
        add("journal.log_buffer_bytes", ours.log_buffer_bytes, default.log_buffer_bytes, Bytes::format);
        add("journal.batch_bytes_max", ours.batch_bytes_max.into(), default.batch_bytes_max.into(), Bytes::format);
        let ours = &self.config.cluster;
        let default = ClusterConfig::default();
        add("cluster.partition", ours.partition.into(), 0, |partition| partition.to_string());
        add("cluster.heartbeat", ours.heartbeat_ms, default.heartbeat_ms, Milliseconds::format);
        add("cluster.election_timeout", ours.election_timeout_ms, default.election_timeout_ms, Milliseconds::format);
        settings
    }
}
