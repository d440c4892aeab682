//! The section `cluster`: the nodes that hold one log together. Without members this node runs alone.

use super::AcknowledgePolicy;
use super::written::{self, Notation};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Nodes of a group.
const MEMBERS_MAX: usize = lockstep_raft::VOTERS_MAX;

/// `[cluster]` of the configuration. All nodes have the same section but for `node`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// Which of the members this node is; 0: it runs alone.
    pub node: u64,
    /// All nodes of the group, this one too.
    pub members: Vec<ClusterMember>,
    /// The key by which the nodes know each other: 16 bytes or more, the same file on all of them.
    pub key_file: Option<PathBuf>,
    /// From one sign of the leader to the next.
    #[serde(rename = "heartbeat", with = "written::Milliseconds")]
    pub heartbeat_ms: u64,
    /// Silence of the leader after which the others choose a new one.
    #[serde(rename = "election_timeout", with = "written::Milliseconds")]
    pub election_timeout_ms: u64,
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ClusterMember {
    /// From 1. A node whose disk was lost comes back under a new number.
    pub node: u64,
    /// Where the other nodes connect.
    pub address: SocketAddr,
    /// Where clients connect, as they are told by nodes that do not lead.
    pub clients: String,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            node: 0,
            members: Vec::new(),
            key_file: None,
            heartbeat_ms: 10,
            election_timeout_ms: 100,
        }
    }
}

impl ClusterConfig {
    /// Whether this node is a member of a group.
    pub fn is_group(&self) -> bool {
        !self.members.is_empty()
    }

    /// Only in a group.
    pub fn this_member(&self) -> Option<&ClusterMember> {
        self.members.iter().find(|member| member.node == self.node)
    }

    pub(super) fn check(&self, policy: AcknowledgePolicy) -> Result<(), String> {
        if !self.is_group() {
            return match (self.node, policy) {
                (0, AcknowledgePolicy::Replicated) => {
                    Err("acknowledge.policy = \"replicated\" needs cluster.members".into())
                }
                (0, _) => Ok(()),
                _ => Err("cluster.node is set, and cluster.members is empty".into()),
            };
        }
        if policy == AcknowledgePolicy::Local {
            return Err(
                "acknowledge.policy = \"local\": a group's name for it is \"replicated\"".into(),
            );
        }
        if self.members.len() > MEMBERS_MAX {
            return Err(format!("cluster.members: at most {MEMBERS_MAX}"));
        }
        let nodes: Vec<_> = self.members.iter().map(|member| member.node).collect();
        let addresses: Vec<_> = self.members.iter().map(|member| member.address).collect();
        if nodes.contains(&0) || has_twins(&nodes) || has_twins(&addresses) {
            return Err(
                "cluster.members: each needs a node number of its own, from 1, and an address of its own"
                    .into(),
            );
        }
        if !nodes.contains(&self.node) {
            return Err(format!(
                "cluster.node = {}: must be one of cluster.members",
                self.node
            ));
        }
        if self.key_file.is_none() {
            return Err("cluster.key_file: the nodes need a key of 32 random bytes or more".into());
        }
        if self.heartbeat_ms == 0 || self.election_timeout_ms < 3 * self.heartbeat_ms {
            return Err(
                "cluster.election_timeout: must be at least three times cluster.heartbeat".into(),
            );
        }
        Ok(())
    }
}

fn has_twins<T: PartialEq>(all: &[T]) -> bool {
    all.iter()
        .enumerate()
        .any(|(at, one)| all[..at].contains(one))
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    fn parse(cluster: &str, policy: &str) -> Result<Config, String> {
        Config::parse(&format!(
            "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n\
             [acknowledge]\npolicy = \"{policy}\"\n[cluster]\n{cluster}\n"
        ))
    }

    const MEMBERS: &str = "members = [{ node = 1, address = \"10.0.0.1:7\", clients = \"a:1\" }, \
        { node = 2, address = \"10.0.0.2:7\", clients = \"b:1\" }]\n";

    #[test]
    fn a_group_is_configured_alike_everywhere_but_for_the_node() {
        for node in [1, 2] {
            let text = format!("node = {node}\nkey_file = \"k\"\n{MEMBERS}");
            let config = parse(&text, "durable").unwrap();
            assert_eq!(config.cluster.this_member().unwrap().node, node);
            assert!(parse(&text, "replicated").is_ok());
            assert_eq!(Config::parse(&config.effective()).unwrap(), config);
        }
    }

    #[test]
    fn what_cannot_be_a_group_is_refused_by_name() {
        let key = "key_file = \"k\"\n";
        let with = |more: &str| format!("{key}{MEMBERS}{more}");
        let cases = [
            (with("node = 3"), "durable", "must be one of"),
            (with("node = 1"), "local", "replicated"),
            (
                with("node = 1\nheartbeat = \"50ms\""),
                "durable",
                "three times",
            ),
            (format!("node = 1\n{MEMBERS}"), "durable", "key_file"),
            ("node = 1".to_owned(), "durable", "members is empty"),
            (String::new(), "replicated", "needs cluster.members"),
            (
                with("node = 1").replace("node = 2", "node = 1"),
                "durable",
                "of its own",
            ),
        ];
        for (text, policy, why) in cases {
            let refused = parse(&text, policy).unwrap_err();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }
}
