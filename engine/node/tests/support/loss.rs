//! A cluster that has traded, and whether it trades again after a possible loss of data.

use super::client::Client;
use super::disks::has_in;
use super::harness::Cluster;
use std::time::Duration;

/// Longer than any election, and than the time until peers have stored an acknowledgement.
pub const LONG: Duration = Duration::from_secs(2);

pub fn trading(mut cluster: Cluster) -> (Cluster, [Client; 2], [usize; 3]) {
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    (cluster, clients, [0, 1, 2].map(|after| (leader + after) % 3))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trading {
    Continues,
    Suspended,
}

/// Waits for a leader, and returns what it does. Also returns whether its log has `batch`.
#[track_caller]
pub fn outcome(cluster: &mut Cluster, batch: &[u8]) -> (Trading, bool) {
    cluster.await_leader();
    cluster.run_for(LONG);
    let leader = cluster.await_leader();
    let leader = &cluster.nodes[leader];
    let is_suspended = leader.status().unwrap().suspension.is_suspended();
    (if is_suspended { Trading::Suspended } else { Trading::Continues }, has_in(leader, ".segment", batch))
}

/// Runs the only node for a while, and returns what it does then.
#[track_caller]
pub fn trading_after(cluster: &mut Cluster, time: Duration) -> Trading {
    cluster.run_for(time);
    let running = cluster.nodes[0].running.as_ref().expect("the node runs");
    assert!(!running.stop.is_requested(), "the node stops");
    if running.status.suspension.is_suspended() { Trading::Suspended } else { Trading::Continues }
}
