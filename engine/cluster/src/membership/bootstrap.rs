//! The membership of a new cluster, and the checks that keep a node from bootstrapping a second cluster.

use crate::protocol::members;
use lockstep_api::config::{AcknowledgementPolicy, Config, JOURNAL_DIRECTORY};
use lockstep_journal::directory::{HardStateLoad, read_meta};
use lockstep_journal::storage::Storage;
use lockstep_raft::{Membership, NodeId};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// The file in the data directory in which `cluster rejoin` records the node's previous id.
pub const REJOINED_NAME: &str = "rejoined";

/// The membership of a new cluster, from the configuration.
pub fn configured_membership(config: &Config) -> Membership {
    let members = config.cluster.nodes.iter();
    let members: Vec<_> = members.map(|member| NodeId(member.node)).collect();
    let Some(membership) = Membership::with_voters(&members) else {
        unreachable!("the configuration was validated");
    };
    membership.with_policy(match config.acknowledge.policy {
        AcknowledgementPolicy::Durable => lockstep_raft::AcknowledgePolicy::Durable,
        _ => lockstep_raft::AcknowledgePolicy::Replicated,
    })
}

/// Refuses to start a cluster's journal as a single node. It may be missing acknowledged orders,
/// and its peers may continue without it.
pub fn refuse_single_node_start<S: Storage>(data: &S) -> Result<(), Fatal> {
    // Recovery reports what cannot be read.
    let read = || {
        let journal = data.open_directory(JOURNAL_DIRECTORY).ok()?;
        let meta = read_meta(&journal).ok()?;
        let load = HardStateLoad::read(&journal, &meta).ok()?;
        members::of_stored(&load.state.membership)
    };
    match read().filter(|cluster| cluster.voters.len() > 1) {
        Some(cluster) => {
            let what = format!(
                "this journal belongs to a cluster with the nodes {:?}. As a single node it may be missing acknowledged orders: restore the \
                section `[cluster]` in the configuration",
                cluster.voters
            );
            Err(Fatal::new(ExitCode::Configuration, what))
        }
        None => Ok(()),
    }
}

/// The id that this machine had before `cluster rejoin`.
#[expect(
    clippy::disallowed_methods,
    reason = "`cluster rejoin` writes this marker while the node is stopped"
)]
pub fn previous_node_id(config: &Config) -> Option<NodeId> {
    let old = std::fs::read_to_string(config.data.directory.join(REJOINED_NAME)).ok()?;
    // Whatever the file contains, the machine was a node of a lost site.
    Some(NodeId(old.trim().parse().unwrap_or_default()))
}

/// Refuses a state sync for a node that still has its id from a lost site.
pub fn refuse_previous_node_id(config: &Config) -> Result<(), Fatal> {
    may_bootstrap(config, previous_node_id(config), false).map(drop)
}

/// Whether this node may bootstrap a new cluster. A node of a lost site may only join the promoted
/// cluster, under a new id: otherwise the nodes of that site would start a second, empty venue.
pub fn may_bootstrap(
    config: &Config,
    was: Option<NodeId>,
    knows_membership: bool,
) -> Result<bool, Fatal> {
    let node = config.cluster.node;
    match was {
        None => Ok(true),
        Some(was) if was.0 != node || knows_membership => Ok(false),
        Some(_) => {
            let what = format!(
                "cluster.node = {node}: this machine comes from a site that was lost, and needs a new id. `lockstep cluster add` on the \
                leader proposes one (docs/disaster.md)"
            );
            Err(Fatal::new(ExitCode::Configuration, what))
        }
    }
}
