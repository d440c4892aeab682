//! The `[cluster]` section.

use super::cluster_ids::ClusterIds;
use crate::error::SettingError;
use crate::values::units::{Milliseconds, Unit};
use crate::values::validate;
use lockstep_journal::directory::AcknowledgementPolicy;
use lockstep_raft::VOTERS_MAX;
use lockstep_runtime::host_port::HostPort;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Replication. The section is the same on all nodes, except for `node`. Without it, the node is standalone.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// The id of this node, which must be listed in `nodes`; 0 for a standalone node.
    pub node: u64,
    /// The number of this cluster in a venue of several, 0 to 127 ([partitions.md](../how-to/partitions.md)). It is
    /// stored in the log at the first start, and can never change.
    pub partition: u8,
    /// This node and its peers; at most 7 voters: `[{ node = 1, address = "node1:9501", clients = "10.1.0.1:9001" }]`.
    /// A new cluster lists all its nodes. Later, only this node's own entry must be kept up to date, because the node
    /// learns and stores the addresses of its peers.
    pub nodes: Vec<ClusterNode>,
    /// The entries of `nodes` that begin as standbys; at most 7. Used only at bootstrap.
    pub standbys: Vec<u64>,
    /// Set by `lockstep join`: the identity of the cluster that this node joins. Such a node never bootstraps a
    /// cluster.
    #[cfg_attr(any(test, feature = "schema"), schemars(with = "Option<String>"))]
    pub join: Option<ClusterIds>,
    /// Set by `lockstep join`: the old node that this one replaces. If the old node is fenced, `cluster status` stops
    /// listing it.
    pub previous_node: Option<u64>,
    /// Listen address for peers, if it differs from this node's `address`, as behind NAT. By default that `address`; if
    /// it is a host name, its port on all interfaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// File with the shared key that authenticates peers: at least 32 random bytes. Required in a cluster. During a key
    /// rotation the node also accepts the key in a file of the same name with the suffix `.new`. Both are read again
    /// without a restart.
    pub key_file: Option<PathBuf>,
    /// Encrypt and authenticate all traffic between nodes. Set it to `false` only on a trusted network: the handshake
    /// still needs the key, but later traffic can be read and altered. A connection is in cleartext only if both of its
    /// nodes allow that.
    pub encryption: bool,
    /// Kernel bypass for the links to nearby voters, on this NIC ([bypass.md](../how-to/bypass.md#between-voters)). It
    /// may be the clients' NIC. By default, and if the host does not support it, these links use the kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bypass_interface: Option<String>,
    /// Interval between the leader's heartbeats.
    #[serde(rename = "heartbeat", with = "Milliseconds")]
    pub heartbeat_ms: u64,
    /// A follower starts an election after one to two times this period without contact with the leader. At least
    /// three heartbeats. A node that is far from the other voters waits longer, so distance needs no change here.
    #[serde(rename = "election_timeout", with = "Milliseconds")]
    pub election_timeout_ms: u64,
    /// The total time that a node waits after a power loss for absent voters, standbys and its backup. If a faulty disk
    /// has lost confirmed writes, they may have the only copy. Set it to the longest time by which one of your hosts
    /// may finish booting after the others.
    #[serde(rename = "peer_wait", with = "Milliseconds")]
    pub peer_wait_ms: u64,
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ClusterNode {
    /// Node id, from 1. A node that has lost its disk rejoins under a new id.
    pub node: u64,
    /// Advertised address for connections from peers: a host name or IP address, and a port.
    pub address: HostPort,
    /// Advertised address for clients, to which other nodes redirect them while this node is the leader.
    pub clients: HostPort,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            node: 0,
            partition: 0,
            nodes: Vec::new(),
            standbys: Vec::new(),
            join: None,
            previous_node: None,
            listen: None,
            key_file: None,
            encryption: true,
            bypass_interface: None,
            heartbeat_ms: 10,
            election_timeout_ms: 100,
            peer_wait_ms: 10_000,
        }
    }
}

impl ClusterConfig {
    /// Returns whether this node belongs to a cluster.
    pub fn is_enabled(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// `None` for a standalone node.
    pub fn this_node(&self) -> Option<&ClusterNode> {
        self.nodes.iter().find(|entry| entry.node == self.node)
    }

    /// The address on which this node listens for peers. `None` if only a host name gives it, and for a standalone
    /// node.
    pub fn listen_address(&self) -> Option<SocketAddr> {
        self.listen.or_else(|| self.this_node()?.address.socket_addr())
    }

    /// The entries of `nodes` that vote at bootstrap.
    pub fn voters(&self) -> impl Iterator<Item = u64> {
        let nodes = self.nodes.iter().map(|entry| entry.node);
        nodes.filter(|node| !self.standbys.contains(node))
    }

    fn check_roles(&self) -> Result<(), SettingError> {
        validate::unique("cluster.standbys: node", self.standbys.iter())?;
        let is_listed = |node: u64| self.nodes.iter().any(|entry| entry.node == node);
        if let Some(node) = self.standbys.iter().find(|node| !is_listed(**node)) {
            return Err(SettingError::UnlistedStandby { node: *node });
        }
        let voters = self.voters().count();
        let standbys = self.standbys.len();
        if !(1..=VOTERS_MAX).contains(&voters) || standbys > VOTERS_MAX {
            return Err(SettingError::NodeCount { voters, standbys, max: VOTERS_MAX });
        }
        if self.previous_node == Some(self.node) {
            return Err(SettingError::ReusedNodeId { node: self.node });
        }
        Ok(())
    }

    pub(crate) fn check(&self, policy: AcknowledgementPolicy) -> Result<(), SettingError> {
        validate::range("cluster.partition", self.partition, 0..=lockstep_record::PARTITION_MAX)?;
        if !self.is_enabled() {
            return match (self.node, policy) {
                (0, AcknowledgementPolicy::Replicated) => Err(SettingError::ReplicatedWithoutCluster),
                (0, _) if self.bypass_interface.is_some() => Err(SettingError::BypassWithoutPeers),
                (0, _) => Ok(()),
                (node, _) => Err(SettingError::NodeWithoutCluster { node }),
            };
        }
        if policy == AcknowledgementPolicy::Local {
            return Err(SettingError::LocalInCluster);
        }
        self.check_roles()?;
        if self.nodes.iter().any(|entry| entry.node == 0) {
            return Err(SettingError::NodeIdZero);
        }
        validate::unique("cluster.nodes: node", self.nodes.iter().map(|entry| entry.node))?;
        validate::unique("cluster.nodes: address", self.nodes.iter().map(|entry| &entry.address))?;
        self.nodes.iter().try_for_each(ClusterNode::check)?;
        if self.this_node().is_none() {
            return Err(SettingError::UnlistedNode { node: self.node });
        }
        if self.key_file.is_none() {
            return Err(SettingError::MissingKeyFile);
        }
        validate::nonzero("cluster.heartbeat", self.heartbeat_ms)?;
        if self.election_timeout_ms < 3 * self.heartbeat_ms {
            let [timeout, heartbeat] = [self.election_timeout_ms, self.heartbeat_ms].map(Milliseconds::format);
            return Err(SettingError::ElectionTimeout { timeout, heartbeat });
        }
        Ok(())
    }
}

impl ClusterNode {
    fn check(&self) -> Result<(), SettingError> {
        for (key, address, listen) in
            [("address", &self.address, "cluster.listen"), ("clients", &self.clients, "network.listen")]
        {
            let is_wildcard = address.socket_addr().is_some_and(|address| address.ip().is_unspecified());
            if is_wildcard || address.port() == 0 {
                return Err(SettingError::UnreachableAddress {
                    node: self.node,
                    key,
                    address: address.to_string(),
                    listen,
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;

    fn parse(cluster: &str, policy: &str) -> Result<Config, crate::FileError> {
        Config::parse(&format!(
            "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n\
             [acknowledge]\npolicy = \"{policy}\"\n[cluster]\n{cluster}\n"
        ))
    }

    const NODES: &str = "nodes = [{ node = 1, address = \"10.0.0.1:7\", clients = \"a:1\" }, \
        { node = 2, address = \"10.0.0.2:7\", clients = \"b:1\" }]\n";

    #[test]
    fn sections_differ_only_in_the_node_id() {
        for node in [1, 2] {
            let text = format!("node = {node}\nkey_file = \"k\"\n{NODES}");
            let config = parse(&text, "durable").unwrap();
            assert_eq!(config.cluster.this_node().unwrap().node, node);
            assert!(parse(&text, "replicated").is_ok());
            assert_eq!(Config::parse(&config.effective()).unwrap(), config);
        }
    }

    /// Regression: only `network.listen` was changed for a move, and clients were redirected to the old address.
    #[test]
    fn warns_if_clients_are_redirected_to_another_ip_address() {
        for (listen, clients, warns) in [
            ("127.0.0.33:1", "127.0.0.3:1", true),
            ("127.0.0.3:1", "127.0.0.3:1", false),
            ("0.0.0.0:1", "127.0.0.3:1", false),
            ("[::]:1", "127.0.0.3:1", false),
            ("127.0.0.33:1", "a:1", false),
        ] {
            let text = format!("node = 1\nkey_file = \"k\"\n{NODES}").replace("a:1", clients);
            let mut config = parse(&text, "durable").unwrap();
            config.network.listen = listen.parse().unwrap();
            assert_eq!(config.redirect_warning().is_some(), warns, "{listen} {clients}");
        }
    }

    #[test]
    fn rejects_invalid_clusters() {
        let key = "key_file = \"k\"\n";
        let with = |more: &str| format!("{key}{NODES}{more}");
        let cases = [
            (with("node = 3"), "durable", "must be one of"),
            (with("node = 1"), "local", "replicated"),
            (with("node = 1\nheartbeat = \"50ms\""), "durable", "three times"),
            (with("node = 1\nstandbys = [3]"), "durable", "node 3 must be"),
            (with("node = 1\nstandbys = [1, 2]"), "durable", "0 voters"),
            (with("node = 1\njoin = \"1f\""), "durable", "64 hexadecimal"),
            (with("node = 1\nprevious_node = 1"), "durable", "never reused"),
            (format!("node = 1\n{NODES}"), "durable", "key_file"),
            (with("node = 1").replace("10.0.0.2", "0.0.0.0"), "durable", "set cluster.listen"),
            (with("node = 1").replace("b:1", "b"), "durable", "HOST:PORT"),
            ("node = 1".to_owned(), "durable", "nodes is empty"),
            ("bypass_interface = \"eth1\"".to_owned(), "durable", "has no peers"),
            (String::new(), "replicated", "needs cluster.nodes"),
            (with("node = 1").replace("node = 2", "node = 1"), "durable", "node 1 is defined twice"),
        ];
        for (text, policy, why) in cases {
            let refused = parse(&text, policy).unwrap_err().to_string();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }
}
