//! The membership of a new cluster, and the check that keeps a cluster's journal from starting as a single node.

use crate::protocol::members;
use lockstep_config::{AcknowledgementPolicy, Config, JOURNAL_DIRECTORY};
use lockstep_journal::directory::{HardStateLoad, read_meta};
use lockstep_journal::storage::Storage;
use lockstep_raft::{Membership, MembershipChange, NodeId};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// The membership of a new cluster, from the configuration.
pub fn configured_membership(config: &Config) -> Membership {
    let voters: Vec<_> = config.cluster.voters().map(NodeId).collect();
    let add_standby = |membership: Membership, node: &u64| {
        let change = MembershipChange::AddStandby(NodeId(*node));
        membership.with(change).ok()
    };
    let mut standbys = config.cluster.standbys.iter();
    let membership = Membership::with_voters(&voters);
    let Some(membership) = membership.and_then(|it| standbys.try_fold(it, add_standby)) else {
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
