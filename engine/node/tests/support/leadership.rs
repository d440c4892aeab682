//! Waits for a leader, and moves the leadership to another node.

use super::harness::Cluster;
use lockstep_admin_api::protocol::{Command, SwitchSite};
use lockstep_pipeline::status::Status;
use std::time::Duration;

/// Longer than any election.
pub const LONG: Duration = Duration::from_secs(2);

pub fn serves(cluster: &Cluster, at: usize) -> bool {
    cluster.nodes[at].status().is_some_and(Status::is_serving)
}

/// Waits until the node at index `at` is the serving leader.
pub fn leads(cluster: &mut Cluster, at: usize) {
    cluster.run("its leadership", |cluster| serves(cluster, at));
}

pub fn switch_to(to: u64) -> Command {
    Command::SwitchSite(SwitchSite { to, force: false })
}

/// Kills the leader, and waits until its successor serves clients.
pub fn fail_over(cluster: &mut Cluster) -> usize {
    let dead = cluster.await_leader();
    cluster.nodes[dead].running = None;
    cluster.await_leader()
}
