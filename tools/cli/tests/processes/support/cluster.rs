//! Starts a cluster, and runs `lockstep cluster` on its nodes.

use crate::cluster::{Cluster, ClusterNode};
use crate::support::fixture::{LAYOUT, plan};
use crate::support::process::{assert_succeeds, binary};
use crate::support::raw::{Raw, bid};
use crate::support::wait::{wait_for, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_admin_api::protocol::ClusterView;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::{Running, WithDeadline};
use std::path::Path;
use std::process::Command;

pub const NODES: usize = 3;
/// The election timeout outlasts a pause of the host. A killed leader is still replaced at once, because its
/// connections are reset.
pub const CLUSTER: &str = "heartbeat = \"50ms\"\nelection_timeout = \"10s\"";
/// Replaces [`CLUSTER`] only in tests of failure detection by timeout, or of the absence of elections.
pub const SHORT_TIMEOUT: &str = "heartbeat = \"50ms\"\nelection_timeout = \"1s\"";

/// [`CLUSTER`] as arguments for `lockstep init --hosts`.
pub fn cluster_settings() -> String {
    let argument = |line: &str| format!("--set cluster.{}", line.replace([' ', '"'], ""));
    Vec::from_iter(CLUSTER.lines().map(argument)).join(" ")
}

pub fn cluster_command(directory: &VenueDir, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.arg("cluster").args(arguments);
    command.arg("--config").arg(directory.config());
    command
}

pub fn status(directory: &VenueDir) -> ClusterView {
    let output = cluster_command(directory, &["status", "--json"]).output_in_time();
    let output = output.expect("the binary runs");
    serde_json::from_slice(&output.stdout).expect("the status")
}

/// Waits until a node accepts logins, and returns its index. An elected leader refuses them until it has taken over.
pub fn await_leader(cluster: &Cluster) -> usize {
    let serves = |node: &ClusterNode| node.process.is_some() && status(&node.directory).serving;
    wait_for("a leader that serves", || cluster.nodes.iter().position(serves))
}

/// The node that serves now. The lookup queries the running nodes, so none of them may be frozen.
pub fn leader(cluster: &Cluster) -> &ClusterNode {
    &cluster.nodes[await_leader(cluster)]
}

/// Returns the index of one of the first [`NODES`] nodes that is not the leader now.
pub fn await_follower(cluster: &Cluster) -> usize {
    (await_leader(cluster) + 1) % NODES
}

/// Kills the current leader, and returns its index.
pub fn kill_leader(cluster: &mut Cluster) -> usize {
    let at = await_leader(cluster);
    cluster.kill(at).expect("an exit");
    at
}

/// Logs in at the current leader, and requests the messages from number `from`.
pub fn leader_client(cluster: &Cluster, session: u32, from: u64) -> Raw {
    let node = leader(cluster);
    Raw::logged_in(node.clients, &node.directory, session, from)
}

/// Creates and starts [`NODES`] nodes, without waiting for a leader.
pub fn start_cluster(path: &Path, plan: &VenueOptions) -> Cluster {
    start_cluster_with(path, plan, CLUSTER)
}

/// Like [`start_cluster`]. `timeouts` is [`CLUSTER`] or [`SHORT_TIMEOUT`].
pub fn start_cluster_with(path: &Path, plan: &VenueOptions, timeouts: &str) -> Cluster {
    let mut cluster = Cluster::create(binary(), path, NODES, plan, timeouts).expect("three nodes");
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    cluster
}

/// A venue with a continuous backup in the directory `copy`.
pub fn with_backup() -> VenueOptions {
    VenueOptions { more: format!("{LAYOUT}\n[archive]\ndirectory = \"copy\"\ncontinuous = true\n"), ..plan() }
}

/// Starts three nodes with a continuous backup, and waits for a leader.
pub fn backed_up_cluster(path: &Path) -> Cluster {
    let cluster = start_cluster(path, &with_backup());
    await_leader(&cluster);
    cluster
}

/// Enters the orders 1 to 50, and waits until the backup has them.
pub fn trade_and_back_up(node: &ClusterNode) {
    let mut client = Raw::logged_in(node.clients, &node.directory, 1, 1);
    for user_ref in 1..=50 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    let applied = node.counter(CounterId::AppliedSequence);
    wait_until("the backup has caught up", || node.counter(CounterId::BackupSequence) >= applied);
}

pub fn loss(old: &Path) -> Command {
    let mut command = Command::new(binary());
    command.args(["cluster", "loss"]).arg(old);
    command
}

/// Starts three nodes, and waits for a leader.
pub fn three_nodes(path: &Path) -> Cluster {
    let cluster = start_cluster(path, &plan());
    await_leader(&cluster);
    cluster
}

/// Force-promotes the node at index `at`, and resumes trading.
pub fn promote(cluster: &Cluster, at: usize) {
    let directory = &cluster.nodes[at].directory;
    let arguments = ["promote", "--force", "--yes", "--fenced-by", "it burned", "--accept-loss", "unknown"];
    wait_until("its promotion", || {
        let promoted = cluster_command(directory, &arguments).arg("--enable-venue").output_in_time();
        promoted.expect("the binary runs").status.success()
    });
}

pub fn add_standby(cluster: &mut Cluster, number: usize) -> usize {
    let arguments = ["add", "--standby", &number.to_string()];
    let adding = cluster_command(&leader(cluster).directory, &arguments).start();
    let adding = adding.expect("the binary runs");
    wait_until("the standby is added", || {
        let members = status(&leader(cluster).directory).members;
        members.iter().any(|member| member.node == number as u64)
    });
    let at = cluster.create_additional(number).expect("a new node");
    cluster.start(at).expect("the node listens");
    assert_succeeds(adding);
    at
}

/// Returns the `lockstep join` command for `node`, once `adding` has printed it.
#[track_caller]
pub fn join_command(adding: &mut Running, node: u64) -> String {
    let prefix = format!("lockstep join {node} ");
    prefix.clone() + &adding.wait_for_line(&prefix).expect("the command")
}
