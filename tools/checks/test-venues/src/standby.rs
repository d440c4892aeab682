//! Adds a standby to a test cluster, and waits for it.

use crate::cluster::Cluster;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::ChangeState;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::standby::{StandbyError, add_until};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(5);

pub fn operator(cluster: &Cluster, at: usize) -> Result<AdminClient, StandbyError> {
    let socket = cluster.nodes[at].directory.admin_socket();
    Ok(AdminClient::connect(&socket)?)
}

/// Adds a new node to the cluster and waits until it has caught up. Returns its index in
/// [`Cluster::nodes`].
pub fn add(cluster: &mut Cluster, leader: usize, number: usize, standby: bool) -> Result<usize, StandbyError> {
    add_until(&mut operator(cluster, leader)?, number as u64, standby, ChangeState::AwaitingNode)?;
    let at = cluster.create_additional(number)?;
    cluster.start(at)?;
    add_until(&mut operator(cluster, leader)?, number as u64, standby, ChangeState::Done)?;
    Ok(at)
}

/// Waits until node `other` has the leader's applied index. The clients must be idle.
pub fn await_caught_up(cluster: &Cluster, leader: usize, other: usize) -> Result<(), StandbyError> {
    let applied = |at: usize| cluster.nodes[at].counter(CounterId::AppliedIndex);
    let until = Instant::now() + TIMEOUT;
    while applied(other) != applied(leader) {
        if Instant::now() >= until {
            let what = "the standby's last batch";
            return Err(StandbyError::Timeout { what });
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}
