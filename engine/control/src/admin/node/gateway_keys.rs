//! Compares the gateway keys that the nodes accept. A gateway disconnects its clients if the leader lacks its key.
//!
//! A node that is not connected has reported no keys, and is left out.

use lockstep_admin_api::protocol::{MemberView, Problem, ProblemCode};
use lockstep_cluster::ClusterStatus;
use lockstep_cluster::keys::Fingerprint;
use lockstep_raft::NodeId;
use std::collections::BTreeSet;

fn keys_of(status: &ClusterStatus, node: NodeId) -> Option<&[Fingerprint]> {
    if node == status.consensus.node {
        return Some(&status.gateway_keys);
    }
    let link = status.links.iter().find(|link| link.node == node)?;
    link.gateway_keys.as_deref()
}

/// Names the keys that one of `others` accepts and `node` does not.
fn missing(status: &ClusterStatus, node: NodeId, others: &[NodeId]) -> Option<String> {
    let own = keys_of(status, node)?;
    let all = others.iter().filter_map(|other| keys_of(status, *other)).flatten();
    let missing = BTreeSet::from_iter(all.filter(|key| !own.contains(key)).map(ToString::to_string));
    let names = Vec::from_iter(missing).join(" and ");
    (!names.is_empty()).then(|| format!("{} {names}", MemberView::LACKS_GATEWAY_KEY))
}

/// The entry of [`MemberView::problems`] for a node that lacks a key of any other node.
pub(crate) fn problem(status: &ClusterStatus, node: NodeId) -> Option<String> {
    missing(status, node, &status.consensus.membership.nodes())
}

/// Why leadership must not pass from this node to `successors`. Only this node's keys count: no other gateway has
/// clients.
fn obstacle(status: &ClusterStatus, successors: impl Iterator<Item = NodeId>) -> Option<String> {
    let leader = status.consensus.node;
    if status.consensus.leader != Some(leader) {
        return None;
    }
    let describe = |node| Some(format!("node {node} {}", missing(status, node, &[leader])?));
    let lacking = Vec::from_iter(successors.filter_map(describe)).join(", ");
    (!lacking.is_empty()).then(|| {
        format!(
            "{lacking}, which node {leader} accepts, so that gateway would disconnect its clients. {}",
            MemberView::GATEWAY_KEY_REMEDY
        )
    })
}

/// Any standby may lead after a site switch.
pub(super) fn switch_obstacle(status: &ClusterStatus) -> Option<String> {
    obstacle(status, status.consensus.membership.standbys.iter())
}

pub(super) fn check_switch(status: &ClusterStatus, to: u64) -> Result<(), Problem> {
    let is_standby = status.consensus.membership.standbys.contains(NodeId(to));
    let why = switch_obstacle(status).filter(|_| is_standby);
    refuse(why, &format!("switch-site {to}"))
}

/// `None`: to the best successor.
pub(super) fn check_transfer(status: &ClusterStatus, to: Option<u64>) -> Result<(), Problem> {
    let is_voter = |node: &NodeId| status.consensus.membership.voters.contains(*node);
    let Some(to) = to.map(NodeId).or(status.successor).filter(is_voter) else {
        return Ok(());
    };
    refuse(obstacle(status, [to].into_iter()), &format!("transfer {to}"))
}

fn refuse(why: Option<String>, command: &str) -> Result<(), Problem> {
    why.map_or(Ok(()), |why| {
        let what = format!("{why}. To proceed without it, run `lockstep cluster {command} --force`; nothing was done");
        Err(Problem::new(ProblemCode::Refused, what))
    })
}
