//! The membership of a new cluster, and the checks that keep a node from bootstrapping a second cluster.

use crate::protocol::members;
use lockstep_api::config::{AcknowledgementPolicy, Config, JOURNAL_DIRECTORY};
use lockstep_journal::folder::{HardStateLoad, read_meta};
use lockstep_journal::storage::Storage;
use lockstep_raft::{Membership, NodeId};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// In the data folder of a node that `cluster rejoin` has prepared: the number that it had.
pub const REJOINED_NAME: &str = "rejoined";

/// What the configuration says of a new group.
pub fn configured_membership(config: &Config) -> Membership {
    let members = config.cluster.nodes.iter();
    let members: Vec<_> = members.map(|member| NodeId(member.node)).collect();
    let Some(membership) = Membership::with_voters(&members) else {
        unreachable!("the configuration was checked");
    };
    membership.with_policy(match config.acknowledge.policy {
        AcknowledgementPolicy::Durable => lockstep_raft::AcknowledgePolicy::Durable,
        _ => lockstep_raft::AcknowledgePolicy::Replicated,
    })
}

/// Refuses to start a member of a group without its group. It may lack acknowledged orders, and the others may go on without it.
pub fn refuse_to_run_alone<S: Storage>(data: &S) -> Result<(), Fatal> {
    // Recovery reports what cannot be read.
    let read = || {
        let journal = data.open_folder(JOURNAL_DIRECTORY).ok()?;
        let meta = read_meta(&journal).ok()?;
        let load = HardStateLoad::read(&journal, &meta).ok()?;
        members::of_stored(&load.state.group)
    };
    match read().filter(|group| group.voters.len() > 1) {
        Some(group) => {
            let what = format!(
                "this journal belongs to a group with the nodes {:?}. Alone it may lack acknowledged orders: put the section \
                 `[cluster]` back into the configuration",
                group.voters
            );
            Err(Fatal::new(ExitCode::Configuration, what))
        }
        None => Ok(()),
    }
}

/// The number that this machine had before `cluster rejoin`.
#[expect(
    clippy::disallowed_methods,
    reason = "`cluster rejoin` writes this marker while the node is stopped"
)]
pub fn previous_node_id(config: &Config) -> Option<NodeId> {
    let old = std::fs::read_to_string(config.data.directory.join(REJOINED_NAME)).ok()?;
    // Whatever it says, the machine was a node of a lost site.
    Some(NodeId(old.trim().parse().unwrap_or_default()))
}

/// Refuses to fill the empty journal of a node that still has the number of a lost site.
pub fn refuse_previous_node_id(config: &Config) -> Result<(), Fatal> {
    may_bootstrap(config, previous_node_id(config), false).map(drop)
}

/// Whether this node may begin a new group. One of a lost site may only join the group that has gone on, and under a new number:
/// otherwise the nodes of that site would begin a second, empty venue.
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
                "cluster.node = {node}: this machine comes from a site that was lost, and needs a new number. `lockstep cluster add` on \
                 the leader of the group names it (docs/disaster.md)"
            );
            Err(Fatal::new(ExitCode::Configuration, what))
        }
    }
}
